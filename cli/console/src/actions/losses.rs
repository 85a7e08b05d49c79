//! The warning that each deleting action shows with its question.

use ledgermq_admin::losses::{self, Loss, Purpose};

use crate::words::{Words, words};

/// Says in the command line's words what an action loses, unless that is only consumed messages.
pub(super) fn warning(losses: &[Loss]) -> Option<Words> {
    let text = losses::text(losses, Purpose::Preview);
    (!text.is_empty()).then(|| words!("This loses {text}.", "此操作将丢失：{text}。"))
}
