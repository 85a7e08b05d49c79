//! Why a file cannot be applied, or a cluster cannot be exported.

use std::path::PathBuf;

use crate::error::Error;

/// Maximum number of mistakes, refusals or names that one message lists.
const LISTED_MAX: usize = 20;

/// A failed `apply` or `export`.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the text of each variant describes it and its fields")]
pub enum ApplyError {
    #[error("cannot read {}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error(
        "nothing was changed, because the file has mistakes:{}",
        listed(mistakes.iter().map(|it| format!("{}, line {}: {}", path.display(), it.line, it.text)))
    )]
    Mistakes { path: PathBuf, mistakes: Vec<Mistake> },
    #[error("this needs level 4 of the data format: upgrade all nodes, then run `ledgermq admin upgrade finish`")]
    LevelTooLow,
    #[error(
        "nothing was changed, because the ordering group {0} is down, and no other group keeps changes for those that \
         are down: run the command again when it has returned"
    )]
    NoOrderingGroup(String),
    #[error(
        "nothing was changed, because a shorter retention may delete messages. Add --prune to allow that:{}",
        listed(.0.iter().cloned())
    )]
    NeedsPrune(Vec<String>),
    #[error("nothing was changed, because --prune would lose {0}. Add --discard-unread to delete them")]
    WouldLose(String),
    #[error("the cluster has not taken these changes:{}", listed(.0.iter().cloned()))]
    NotTaken(Vec<String>),
    #[error("cannot read the cluster")]
    Reading(#[from] Error),
    #[error("cannot change {what}")]
    Changing { what: String, source: Box<Error> },
}

/// One thing that is wrong in a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mistake {
    /// The line, counted from 1.
    pub line: usize,
    /// The description of the mistake. It never has a password.
    pub text: String,
}

/// Writes the first items, each on its own line.
fn listed(items: impl ExactSizeIterator<Item = String>) -> String {
    let rest = items.len().checked_sub(LISTED_MAX).filter(|rest| *rest > 0).map(|rest| format!("and {rest} more"));
    items.take(LISTED_MAX).chain(rest).map(|item| format!("\n  {item}")).collect()
}
