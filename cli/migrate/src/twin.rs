//! Gives a mirror all that it needs to take its source's place: the waiting messages, the consumer
//! offsets and the request modes.

use bytes::BytesMut;
use ledgermq_protocol::link::QueueOffset;

use crate::error::{LinkError, Result};
use crate::metadata::Modes;
use crate::mirror::Mirror;
use crate::pending::{Found, Marks, Moved, Pending};
use crate::pops::{self, Unsettled};
use crate::record::Queue;
use crate::source::Broker;
use crate::target::Target;
use crate::waiting::Waiting;
use crate::{obstacles, steps};

/// A mirror that also follows the waiting messages. It must not be used after an error.
pub(crate) struct Twin<'m, 'l> {
    pub(crate) mirror: &'m mut Mirror<'l>,
    pub(crate) found: Found,
    /// From the last round before the one that moves the pops, and so from before a fence.
    pub(crate) unsettled: Option<Unsettled>,
    modes: Modes,
}

impl<'m, 'l> Twin<'m, 'l> {
    /// Fails if `broker`, the source, has an obstacle.
    pub(crate) async fn begin(mirror: &'m mut Mirror<'l>, broker: &Broker) -> Result<Self> {
        let found = obstacles::of_broker(mirror.link.broker_name(), broker, &Target::default());
        if let Some(obstacle) = found.into_iter().find(|obstacle| obstacle.blocks) {
            return Err(LinkError::stopped(obstacle.problem, &obstacle.remedy));
        }
        // The source may have delivered what an earlier attempt has moved.
        let mut found = Found::default();
        found.waiting = Waiting::new(&mirror.steps.drop_waiting().await?);
        mirror.arrivals = None;
        Ok(Twin { mirror, found, unsettled: None, modes: Modes::new() })
    }

    /// Copies a round with its waiting messages. Only the first call reads them all.
    pub(crate) async fn advance(&mut self) -> Result<()> {
        self.round(false).await.map(drop)
    }

    /// Copies a last round, and then the open pops and the consumer offsets.
    pub(crate) async fn complete(&mut self) -> Result<Moved> {
        // A new topic or setting does not move the cut.
        self.mirror.cut = None;
        let marks = self.round(true).await?;
        let offsets = consumer_offsets(&marks, self.mirror).await?;
        self.mirror.steps.set_offsets(&offsets).await?;

        let Found { waiting: Waiting { delayed, transactions, .. }, pops, without_topic, .. } = self.found;
        let (counted, stored) = (delayed + transactions + pops, steps::ask(&self.mirror.link.target).await?.waiting);
        if stored != counted {
            let problem = format!("{stored} messages wait in LedgerMQ, but {counted} at the source");
            return Err(LinkError::stopped(problem, "repeat the command"));
        }
        Ok(Moved { delayed, transactions, pops, without_topic })
    }

    async fn round(&mut self, moves_pops: bool) -> Result<Marks> {
        // A consumer sends a failed message back before it commits. So offsets from before the cut
        // skip no message whose retry is missing.
        let marks = Marks::ask(self.mirror.link).await?;
        self.mirror.round(&|_| {}).await?;
        let Mirror { link, steps, broker, cut, arrivals, .. } = &mut *self.mirror;
        let (cut, arrivals, found) = (cut.expect("a round has ended"), arrivals.replace(Vec::new()), &mut self.found);
        let mut pending =
            Pending { link, broker, marks: &marks, cut, steps, found, arrivals, records: BytesMut::new() };
        pending.pass().await?;
        let unsettled = pops::unsettled(broker, &marks);
        if moves_pops {
            pending.move_pops(self.unsettled.as_ref().unwrap_or(&unsettled)).await?;
        }
        self.unsettled = Some(unsettled);
        link.copy_request_modes(broker, &mut self.modes).await?;
        Ok(marks)
    }
}

/// Returns the offsets of the users' consumer groups. None lies beyond the copy.
async fn consumer_offsets(marks: &Marks, mirror: &Mirror<'_>) -> Result<Vec<(String, QueueOffset)>> {
    let (mut all, Broker { groups, topics, .. }) = (Vec::new(), &mirror.broker);
    for (pair, offsets) in &marks.offsets.offset_table {
        let is_copied = |(topic, group): &(&str, &str)| topics.contains_key(*topic) && groups.contains_key(*group);
        let Some((topic, group)) = pair.split_once('@').filter(is_copied) else { continue };
        for (id, offset) in offsets.0.iter().filter_map(|(id, offset)| Some((*id, u64::try_from(*offset).ok()?))) {
            let queue = Queue::new(topic, id);
            match mirror.cursors.get(&queue).map(|cursor| offset.min(cursor.next)) {
                Some(offset) => all.push((group.to_owned(), QueueOffset { topic: queue.topic, queue: id, offset })),
                // No request lists the queues that a topic has lost, but the offsets name them.
                None => _ = mirror.link.source.check_removed(&queue).await?,
            }
        }
    }
    Ok(all)
}
