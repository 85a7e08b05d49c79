//! How a Raft group that is being retired stops taking new messages.
//!
//! The group first leaves the producers' routes, and still stores the sends of producers with older
//! routes. Then it refuses sends. The topics' permissions in the log do not change, so retries,
//! commits of half messages and due delayed messages go on. Retries end once the group holds
//! nothing, because it is then deleted.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;
use tokio::time::Instant;

use super::Replica;

/// Time for which a retiring group still stores sends. Clients fetch their routes every 30 s.
pub const SEND_GRACE: Duration = Duration::from_secs(40);

/// Time for the last accepted sends to be committed and applied.
pub const SETTLE: Duration = Duration::from_secs(2);

impl Replica {
    /// Whether the group is being retired.
    pub fn is_retiring(&self) -> bool {
        !self.takes_new_sends.load(Ordering::Relaxed)
    }

    /// Whether routes may send producers of `topic` to this group. A consumer's retries and dead
    /// letters stay in the group of their message.
    pub fn invites_sends(&self, topic: &str) -> bool {
        !self.is_retiring() || names::is_group_topic(topic)
    }

    /// Whether the group has refused new sends for so long that its applied state has all messages.
    pub fn is_drained(&self) -> bool {
        self.retiring_for().is_some_and(|time| time >= SEND_GRACE + SETTLE)
    }

    /// Returns the time since the retirement began, as far as this replica knows. The first call
    /// after a change of [`Replica::takes_new_sends`] starts or resets that clock.
    pub fn retiring_for(&self) -> Option<Duration> {
        let mut since = self.retiring_since.lock();
        *since = self.is_retiring().then(|| since.unwrap_or_else(Instant::now));
        since.map(|since| since.elapsed())
    }

    /// Says whether this leader stores retries and dead letters after the grace period. A new
    /// leader stores none at first, because its predecessor may have reported the group as empty.
    pub fn keep_retries(&self, keeps: bool) {
        self.retries_term.store(if keeps { self.role().term } else { 0 }, Ordering::Release);
    }

    /// Refuses a producer's send once the grace period is over. All RocketMQ producers try another
    /// broker on code 14.
    pub(crate) fn admit_send(&self, topic: &str) -> Result<(), Refusal> {
        if self.is_retiring() { self.admit_while_retiring(names::is_group_topic(topic)) } else { Ok(()) }
    }

    /// Like [`Self::admit_send`], for a message that a consumer sends back.
    pub(crate) fn admit_retry(&self) -> Result<(), Refusal> {
        if self.is_retiring() { self.admit_while_retiring(true) } else { Ok(()) }
    }

    fn admit_while_retiring(&self, is_retry: bool) -> Result<(), Refusal> {
        let is_kept = is_retry && self.retries_term.load(Ordering::Acquire) == self.role().term;
        if is_kept || self.retiring_for().is_none_or(|time| time < SEND_GRACE) {
            return Ok(());
        }
        let remark = format!(
            "{} is being retired, and takes no new messages: ask the name server for the route again",
            self.identity.broker_name
        );
        Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark))
    }
}
