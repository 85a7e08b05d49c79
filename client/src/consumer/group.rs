//! Group consumer: a [member](super::member) of a group whose caller polls for messages at its own
//! pace.
//!
//! It prefetches like a push consumer, but has no listener: messages are processed concurrently
//! only if the caller arranges that.

mod config;
mod polls;

use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::heartbeat::ConsumeType;
use ledgermq_protocol::json::object_map::MessageQueue;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::polls::Polls;
use super::delivery::Delivery;
use super::member::Member;
use crate::core::Core;
use crate::error::{CallError, ConfigError, NotAssigned};
use crate::retry::WAIT_MAX;

pub use self::config::GroupConsumerConfig;

/// A group member whose caller polls for messages. It runs until it is shut down or dropped.
///
/// Every message of the subscribed topics is returned at least once by a poll of some member, in
/// order within each queue. Duplicates occur when a member dies or queues move between members: the
/// next member may also receive the messages of the last poll.
///
/// Dropping the consumer leaves the group in the background. The messages of the last poll then do
/// not count as consumed.
#[derive(Debug)]
pub struct GroupConsumer {
    member: Member,
    polls: Arc<Polls>,
    poll_max: usize,
}

impl GroupConsumer {
    pub(crate) fn start(core: Arc<Core>, config: GroupConsumerConfig) -> Result<Self, ConfigError> {
        let (poll_max, auto_commit) = (config.poll_max, config.auto_commit);
        let polls = Arc::new(Polls::default());
        let member = Member::join(core, config.into_member()?, ConsumeType::Actively, |shared| {
            let (shared, polls) = (Arc::clone(shared), Arc::clone(&polls));
            Box::new(move |taken, stop| {
                Box::pin(Arc::clone(&polls).keep_filled(Arc::clone(&shared), taken, auto_commit, stop))
            })
        })?;
        Ok(Self { member, polls, poll_max })
    }

    /// Returns the next messages of this member's queues, up to
    /// [`poll_max`](GroupConsumerConfig::poll_max) of them. Returns immediately if any are
    /// available. Otherwise waits up to `timeout`, and returns an empty list if none arrives.
    ///
    /// The call marks the messages of all earlier polls as consumed, so their offsets may be
    /// committed. Cancel safe: no message is lost when this future is dropped.
    pub async fn poll(&mut self, timeout: Duration) -> Vec<Delivery> {
        let deadline = Instant::now() + timeout.min(WAIT_MAX);
        self.polls.finish_given();
        loop {
            let taken = self.polls.take(self.poll_max);
            if !taken.is_empty() || tokio::time::timeout_at(deadline, self.polls.arrived()).await.is_err() {
                return taken;
            }
        }
    }

    /// Commits all messages that polls have returned so far, including the last poll. Returns once
    /// the brokers have the offsets. Skips queues that moved to another member more than
    /// [`hand_over_wait`](GroupConsumerConfig::hand_over_wait) ago: that member may receive their
    /// messages again.
    ///
    /// When this future is dropped, only some queues may be committed. The next commit covers the
    /// others.
    ///
    /// # Errors
    /// [`CallError`] of a queue whose offset could not be committed after all retries. The other
    /// queues are still committed.
    pub async fn commit(&mut self) -> Result<(), CallError> {
        self.polls.finish_given();
        let mut committing: JoinSet<Result<(), CallError>> = JoinSet::new();
        for (queue, offset) in self.polls.to_commit() {
            let (shared, polls) = (Arc::clone(self.member.shared()), Arc::clone(&self.polls));
            committing.spawn(async move {
                shared.commit(&queue, offset).await?;
                polls.committed(&queue, offset);
                Ok(())
            });
        }
        committing.join_all().await.into_iter().collect()
    }

    /// Moves forward or back to `offset` in one of this member's queues. Prefetched messages of
    /// that queue are discarded.
    ///
    /// # Errors
    /// [`NotAssigned`] when the queue is not currently assigned to this member.
    pub fn seek(&self, queue: &MessageQueue, offset: i64) -> Result<(), NotAssigned> {
        self.polls.seek(queue, offset).then_some(()).ok_or_else(|| NotAssigned(queue.clone()))
    }

    /// Excludes these queues from polls until [`Self::resume`], even if they move to another member
    /// and back. They stay assigned to this member, so no other member consumes them meanwhile.
    pub fn pause(&self, queues: &[MessageQueue]) {
        self.polls.pause(queues, true);
    }

    /// Ends [`Self::pause`] for these queues.
    pub fn resume(&self, queues: &[MessageQueue]) {
        self.polls.pause(queues, false);
    }

    /// Returns a watch of the queues currently assigned to this member, sorted. The receiver
    /// reports an error once the consumer has stopped, which also happens when its client shuts
    /// down. Polls return nothing from then on.
    pub fn assignment(&self) -> watch::Receiver<Vec<MessageQueue>> {
        self.member.assignment()
    }

    /// Returns a watch of the latest access denial (wrong user, wrong password or missing right),
    /// as [`PushConsumer::denial`](crate::PushConsumer::denial). Polls return nothing while the
    /// member is denied access.
    pub fn denial(&self) -> watch::Receiver<Option<CallError>> {
        self.member.shared().denials.watch()
    }

    /// Shuts down gracefully. All polled messages count as consumed, and are committed if
    /// [`auto_commit`](GroupConsumerConfig::auto_commit) is set. Leaves the group, and returns once
    /// all tasks have ended.
    ///
    /// If this future is dropped after it was first polled, the shutdown completes in the
    /// background.
    pub async fn shutdown(self) {
        self.polls.finish_given();
        self.member.shutdown(Duration::ZERO).await;
    }
}
