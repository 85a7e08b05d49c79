//! Tracks, per broker name, how many messages a drill has sent and how many it may send so far (its
//! budget). The code that injects the faults raises the budget, and the senders use it up.
//!
//! Each broker name has its own budget of messages that the drill may send. If the budget were
//! shared and one broker name had no leader, the others would use it up. No messages would then be
//! left to show that the broker name has recovered.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use ledgermq_client::MessageQueue;
use tokio::sync::Semaphore;

use crate::dev::watched::wait_for;

/// Counts the messages that a drill has sent, and limits how many it may send so far.
pub(crate) struct Load {
    /// Number of acknowledged messages over all broker names.
    pub(crate) acknowledged: AtomicU64,
    /// The counts of sent and permitted messages for each broker name that the drill sends to,
    /// sorted by name.
    pub(crate) parts: Vec<Part>,
}

/// Counts the messages that a drill has sent to one broker name, and holds their limit, which rises
/// as the drill proceeds.
pub(crate) struct Part {
    /// The broker name whose sends are counted.
    pub(crate) broker_name: String,
    /// Number of messages for this broker name in the whole run.
    pub(crate) messages: u64,
    acknowledged: AtomicU64,
    /// Number of messages that the drill may send to this broker name so far. It is raised as the
    /// drill proceeds.
    allowed: AtomicU64,
    budget: Semaphore,
}

/// Returns the number of messages that `key` gets when `messages` are distributed round-robin over
/// `keys`.
pub(crate) fn messages_of(key: u32, keys: u32, messages: u64) -> u64 {
    messages / u64::from(keys) + u64::from(u64::from(key) < messages % u64::from(keys))
}

impl Load {
    /// Creates the limits on how many messages may be sent to each broker name. Ordering keys are
    /// assigned to `queues` round-robin. Initially `percent` of the messages may be sent.
    pub(crate) fn new(queues: &[MessageQueue], keys: u32, messages: u64, percent: u64) -> Load {
        let mut names: Vec<&str> = queues.iter().map(|queue| queue.broker_name.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        let part = |name: &str| {
            let own = (0..keys).filter(|key| queues[*key as usize % queues.len()].broker_name == name);
            let messages = own.map(|key| messages_of(key, keys, messages)).sum();
            Part {
                broker_name: name.to_owned(),
                messages,
                acknowledged: AtomicU64::new(0),
                allowed: AtomicU64::new(messages * percent / 100),
                budget: Semaphore::new(permits(messages * percent / 100)),
            }
        };
        let parts = names.into_iter().map(part).filter(|part| part.messages > 0).collect();
        Load { acknowledged: AtomicU64::new(0), parts }
    }

    /// Returns the progress of the sends to a broker name, and the number of messages that may be
    /// sent to it so far.
    pub(crate) fn part(&self, broker_name: &str) -> Option<&Part> {
        self.parts.iter().find(|part| part.broker_name == broker_name)
    }

    /// Counts an acknowledged message for the broker name that `part` tracks.
    pub(crate) fn count(&self, part: &Part) {
        part.acknowledged.fetch_add(1, Ordering::Relaxed);
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
    }

    /// Raises every broker name's send budget to `percent` of its messages. The percentage must not
    /// be lower than before.
    pub(crate) fn allow(&self, percent: u64) {
        self.allow_each(|part| part.share(percent));
    }

    /// Raises the total number of messages that may be sent to each broker name to the value that
    /// `allowed` returns for it. The total must not be lower than before.
    pub(crate) fn allow_each(&self, allowed: impl Fn(&Part) -> u64) {
        for part in &self.parts {
            let allowed = allowed(part);
            let before = part.allowed.swap(allowed, Ordering::Relaxed);
            part.budget.add_permits(permits(allowed - before));
        }
    }

    /// Waits until each broker name has acknowledged another 5 % of its planned messages, or all
    /// that may be sent so far. This shows that the broker name serves again after a fault.
    pub(crate) async fn until_service_is_back(&self) -> Result<()> {
        let wanted: Vec<u64> = self.parts.iter().map(|part| part.acknowledged() + part.messages / 20).collect();
        for (part, wanted) in self.parts.iter().zip(wanted) {
            until_acknowledged(part, wanted.min(part.allowed())).await?;
        }
        Ok(())
    }

    /// Waits until each broker name has acknowledged `messages` more messages.
    pub(crate) async fn until_more(&self, messages: u64) -> Result<()> {
        let wanted: Vec<u64> = self.parts.iter().map(|part| part.acknowledged() + messages).collect();
        for (part, wanted) in self.parts.iter().zip(wanted) {
            until_acknowledged(part, wanted).await?;
        }
        Ok(())
    }

    /// Stops sending gracefully: sends in flight complete, and no new ones start.
    pub(crate) fn end(&self) {
        self.parts.iter().for_each(|part| part.budget.close());
    }
}

impl Part {
    /// Returns the number of messages acknowledged so far.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns the number of messages that may be sent so far.
    pub(crate) fn allowed(&self) -> u64 {
        self.allowed.load(Ordering::Relaxed)
    }

    /// Returns `percent` of the number of messages planned for this broker name.
    pub(crate) fn share(&self, percent: u64) -> u64 {
        self.messages * percent / 100
    }

    /// Waits for permission to send one message. Returns false once sending has ended.
    pub(crate) async fn may_send(&self) -> bool {
        self.budget.acquire().await.map(|permit| permit.forget()).is_ok()
    }
}

/// Waits until `count` messages to one broker name are acknowledged. Fails if there is no progress
/// for a long time.
pub(crate) async fn until_acknowledged(part: &Part, count: u64) -> Result<()> {
    let mut seen = 0;
    let mut wait = wait_for(format!("the next acknowledgement of {}", part.broker_name));
    loop {
        let now = part.acknowledged();
        if now >= count {
            return Ok(());
        }
        if now > seen {
            seen = now;
            wait.restart();
        }
        wait.pause().await?;
    }
}

fn permits(messages: u64) -> usize {
    usize::try_from(messages).unwrap_or(Semaphore::MAX_PERMITS).min(Semaphore::MAX_PERMITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(names: &[&str]) -> Vec<MessageQueue> {
        let queue = |name: &&str| MessageQueue { topic: "t".into(), broker_name: (*name).to_owned(), queue_id: 0 };
        names.iter().map(queue).collect()
    }

    /// The send budgets of the broker names must add up exactly. Otherwise a drill would wait for
    /// messages that are never sent, or inject faults without load.
    #[test]
    fn every_message_belongs_to_one_part_and_has_a_permit_in_time() {
        let load = Load::new(&queues(&["b", "a", "c", "b"]), 6, 1_003, 60);
        let messages: Vec<_> = load.parts.iter().map(|part| (part.broker_name.as_str(), part.messages)).collect();
        // The six ordering keys are spread over the broker names: keys 0, 3 and 4 go to b, keys 1
        // and 5 to a, and key 2 to c. Each key has 167 messages, except key 0 with 168.
        assert_eq!(messages, [("a", 334), ("b", 502), ("c", 167)]);
        load.allow(75);
        load.allow(100);
        for part in &load.parts {
            assert_eq!(part.budget.available_permits() as u64, part.messages, "{}", part.broker_name);
        }
        let few = Load::new(&queues(&["a", "b", "c"]), 2, 10, 60);
        assert_eq!(few.parts.len(), 2, "a broker name without a key gets no part");
    }
}
