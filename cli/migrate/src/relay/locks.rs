//! Carries the queue locks of orderly consumers over the cut-over. No request lists a broker's
//! locks, so the relay repeats the clients' recent requests at LedgerMQ.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::lock::LockBatchRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::wire::{Frame, Line};

/// A client stops using a lock 30 s after its last renewal.
const KEPT_FOR: Duration = Duration::from_secs(35);

/// Maximum number of remembered requests.
const KEPT_MAX: usize = 100_000;

/// Number of consumer groups whose requests are repeated at a time.
const GROUPS_AT_ONCE: usize = 64;

/// The recent requests that have taken or released locks, each with its consumer group.
#[derive(Debug, Default)]
pub(super) struct Locks(Mutex<VecDeque<(Instant, String, Frame)>>);

impl Locks {
    pub(super) fn note(&self, request: Frame) {
        let Ok(LockBatchRequest { consumer_group, .. }) = LockBatchRequest::from_json(&request.command.body) else {
            return;
        };
        let mut recent = self.0.lock();
        while recent.len() >= KEPT_MAX || recent.front().is_some_and(|(at, ..)| at.elapsed() > KEPT_FOR) {
            recent.pop_front();
        }
        recent.push_back((Instant::now(), consumer_group, request));
    }

    /// Repeats the requests at `broker`, in their order within each consumer group.
    pub(super) async fn repeat_at(&self, broker: &str) -> io::Result<()> {
        let mut by_group = BTreeMap::<_, Vec<_>>::new();
        for (_, group, request) in self.0.lock().iter().filter(|(at, ..)| at.elapsed() <= KEPT_FOR) {
            by_group.entry(group.clone()).or_default().push(request.clone());
        }
        let repeat = async |requests: Vec<Frame>| {
            let mut line = Line::to(broker);
            for Frame { mut command, .. } in requests {
                // A one-way unlock must end before the next lock. No signature covers the flag.
                command.flag = 0;
                line.ask(&Frame::of(command)?).await?;
            }
            Ok(())
        };
        stream::iter(by_group.into_values()).map(repeat).buffer_unordered(GROUPS_AT_ONCE).try_collect().await
    }
}
