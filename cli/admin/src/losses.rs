//! The loss that a command would cause. Each leader counts the lost messages in its accounts.
//! [`text`] describes the loss to the operator.

use std::time::Duration;

pub use ledgermq_protocol::loss::{Loss, Purpose, several, text};
use tokio::time::{Instant, timeout_at};

use crate::concurrent;
use crate::error::Result;

/// Maximum time for a preview that only informs. A Raft group that is down must not hold up a
/// deletion that it can carry out later.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(5);

/// The losses of a command with several topics or consumer groups.
#[derive(Debug, Clone, Default)]
pub struct Preview {
    /// The losses that are known.
    pub losses: Vec<Loss>,
    /// The names whose losses are unknown, for lack of time, of a right or of a leader.
    pub uncounted: Vec<String>,
}

impl Preview {
    /// Calls `count` for each of the `names`. A failure must not stop the command.
    pub(crate) async fn of<'a, F: Future<Output = Result<Vec<Loss>>>>(
        names: &'a [String],
        count: impl Fn(&'a str) -> F,
    ) -> Preview {
        let (deadline, mut preview) = (Instant::now() + PREVIEW_TIMEOUT, Preview::default());
        let calls = Vec::from_iter(names.iter().map(|name| timeout_at(deadline, count(name))));
        for (name, counted) in names.iter().zip(concurrent::all(calls).await) {
            match counted {
                Ok(Ok(losses)) => preview.losses.extend(losses),
                Ok(Err(_)) | Err(_) => preview.uncounted.push(name.clone()),
            }
        }
        preview
    }
}
