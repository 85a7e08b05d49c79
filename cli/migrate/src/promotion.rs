//! Lets a mirror take its source's place, without a fence at the source.

use std::collections::HashSet;
use std::time::Duration;

use ledgermq_protocol::link::Stage;
use ledgermq_protocol::message::properties::name;
use ledgermq_protocol::names;
use tokio::time::Instant;

use crate::error::{LinkError, Result};
use crate::link::Link;
use crate::mirror::Mirror;
use crate::pending::{Moved, waiting_queues};
use crate::record::{Queue, Record};
use crate::steps::Steps;
use crate::twin::Twin;

/// Time after the cut for which the source must take no send.
const QUIET: Duration = Duration::from_secs(3);

/// A mirror that has everything up to one cut, and still serves no client.
pub struct Promotion<'a> {
    mirror: Mirror<'a>,
    cut_at: Instant,
    /// The queues in which messages wait, each with an offset from before the cut.
    waiting_queues: Vec<(Queue, u64)>,
    /// The sends that have waited at the cut, each with whether it is a transaction.
    sends: HashSet<(u128, bool)>,
    /// What has moved besides the stored messages.
    pub moved: Moved,
}

impl Link {
    /// Copies the rest, the waiting messages and the consumer offsets. The Raft group stays a
    /// mirror, and a later call starts afresh.
    ///
    /// # Errors
    /// As [`Link::copy`].
    pub async fn prepare_promotion(&self) -> Result<Promotion<'_>> {
        let steps = Steps::open(&self.target).await?;
        steps.require_mirror()?;
        let (mut mirror, before) = (Mirror::new(self, steps), self.source_facts().await?);
        let mut queue_ends = Vec::new();
        for queue in waiting_queues(&before)? {
            let end = self.source.span(&queue).await?.end;
            queue_ends.push((queue, end));
        }
        let mut twin = Twin::begin(&mut mirror, &before).await?;
        let moved = twin.complete().await?;
        let sends = twin.found.sends.into_iter().map(|(send, due_ms)| (send, due_ms == 0)).collect();
        Ok(Promotion { mirror, cut_at: Instant::now(), waiting_queues: queue_ends, sends, moved })
    }
}

impl Promotion<'_> {
    /// Checks that no producer has reached the source since the cut. The source's own deliveries
    /// do not count, and neither do retries: the target repeats both.
    ///
    /// # Errors
    /// [`LinkError`] names a queue with such a message.
    pub async fn check_quiet(&self) -> Result<()> {
        tokio::time::sleep_until(self.cut_at + QUIET).await;
        let (link, cut) = (self.mirror.link, self.mirror.cut.expect("a round has ended"));
        link.cut().await?;
        let (source, broker) = (&link.source, link.source_tables().await?);
        let is_users = |topic: &str| broker.topics.contains_key(topic) && !names::is_group_topic(topic);
        let mut later = source.all_spans(&broker.topics).await?;
        later.retain(|(queue, _)| is_users(&queue.topic));
        for (queue, span) in &mut later {
            span.start = self.mirror.cursors.get(queue).map_or(span.start, |cursor| cursor.next);
        }
        for (queue, from) in &self.waiting_queues {
            later.push((queue.clone(), *from..source.span(queue).await?.end));
        }
        for (queue, offsets) in later {
            let check = async |record: Record| {
                let waits = !broker.topics.contains_key(&queue.topic);
                let topic = if waits { record.property(name::REAL_TOPIC).unwrap_or_default() } else { &queue.topic };
                // The source repeats a half message, but only a producer commits it.
                if record.position < cut
                    || !is_users(topic)
                    || waits && record.is_rolled()
                    || self.sends.contains(&(record.send_id(), queue.topic == names::HALF_TOPIC))
                {
                    return Ok(());
                }
                let problem =
                    format!("a producer at {} still sends to topic {topic:?}", record.view().born_host().ip());
                Err(LinkError::stopped(problem, "stop all producers, and repeat the command"))
            };
            source.scan(&queue, offsets, u64::MAX, check).await?;
        }
        Ok(())
    }

    /// Lets the Raft group serve clients. This cannot be undone.
    ///
    /// # Errors
    /// [`LinkError`] if the target refuses or stays silent.
    pub async fn finish(&mut self) -> Result<()> {
        self.mirror.steps.enter(Stage::Promoted).await
    }
}
