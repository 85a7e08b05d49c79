//! The part of a replica that knows its clients. Nothing in it survives a restart.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use ledgermq_broker_clients::filter_uses::FilterUses;
use ledgermq_broker_clients::group::ConsumerGroups;
use ledgermq_broker_clients::grpc_clients::GrpcClients;
use ledgermq_broker_clients::long_poll::ParkedRequests;
use ledgermq_broker_clients::parked::{ParkedPop, ParkedPull};
use ledgermq_broker_clients::pop_alarms::PopAlarms;
use ledgermq_broker_clients::producers::ProducerGroups;
use ledgermq_broker_clients::pull_positions::PullPositions;
use ledgermq_broker_clients::requesters::Requesters;
use ledgermq_broker_clients::reset_notices::ResetNotices;
use ledgermq_broker_clients::retry_index::RetryIndexes;
use ledgermq_broker_clients::stuck_messages::StuckMessages;
use ledgermq_broker_clients::trusted_readers::TrustedReaders;
use ledgermq_broker_clients::turns::QueueTurns;
use ledgermq_broker_clients::unfinished_recalls::UnfinishedRecalls;
use ledgermq_broker_clients::unordered::UnorderedGroups;
use ledgermq_state::last_use::LastUses;
use parking_lot::Mutex;

use super::namespaces::Namespaces;
use super::starts::AskForStarts;
use super::surprises::Surprises;
use crate::connection::Connection;

/// The consumers, producers and parked requests of one replica.
pub struct Clients {
    /// The connected consumers, by group.
    pub consumers: ConsumerGroups,
    /// Where the readers without offsets have last pulled.
    pub pull_positions: PullPositions,
    /// The connected producers, by group.
    pub producers: ProducerGroups,
    /// The gRPC clients that nodes have reported. The tables of consumers and producers list these
    /// clients too.
    pub grpc: GrpcClients,
    /// The connections to which request-reply messaging delivers replies.
    pub requesters: Requesters,
    /// The recalls that their producers must repeat.
    pub(crate) unfinished_recalls: UnfinishedRecalls,
    /// When each consumer group was last used on this replica.
    pub last_uses: LastUses,
    /// When the stored filters of consumer groups were last in use.
    pub(crate) filter_uses: FilterUses,
    /// The connections that this replica has notified of pending offset resets.
    pub(crate) reset_notices: ResetNotices,
    /// The consumers that have started properly in a recreated topic.
    pub(crate) trusted_readers: TrustedReaders,
    /// Long-polling pulls that are waiting for messages.
    pub pulls: Arc<ParkedRequests<ParkedPull>>,
    /// Long-polling pops that are waiting for messages.
    pub pops: Arc<ParkedRequests<ParkedPop>>,
    /// When the leader must next review each queue with popped messages.
    pub alarms: PopAlarms,
    /// Locks that let one pop at a time select messages, per consumer group and queue.
    pub turns: QueueTurns,
    /// Popped messages that could not be moved to the dead-letter or retry topic.
    pub stuck: StuckMessages,
    /// The first topics of the popped messages in retry queues.
    pub(crate) retries: RetryIndexes,
    /// The namespaces whose clients use each topic.
    pub(crate) namespaces: Namespaces,
    /// The sends that did something else than their producers expect.
    pub surprises: Surprises,
    /// The consumer groups that receive a FIFO topic without being ordered.
    pub(crate) unordered: UnorderedGroups,
    /// Asks other Raft groups when a consumer group has started. The gateway sets it.
    pub ask_for_starts: OnceLock<AskForStarts>,
    /// Consumer groups that are being created because a heartbeat or pull named them.
    pub(crate) in_creation: Mutex<HashSet<String>>,
}

impl Clients {
    /// Creates the state of a replica without clients.
    pub fn new(pulls: Arc<ParkedRequests<ParkedPull>>, pops: Arc<ParkedRequests<ParkedPop>>) -> Self {
        Self {
            consumers: ConsumerGroups::default(),
            pull_positions: PullPositions::default(),
            producers: ProducerGroups::default(),
            grpc: GrpcClients::default(),
            requesters: Requesters::default(),
            unfinished_recalls: UnfinishedRecalls::default(),
            last_uses: LastUses::default(),
            filter_uses: FilterUses::default(),
            reset_notices: ResetNotices::default(),
            trusted_readers: TrustedReaders::default(),
            pulls,
            pops,
            alarms: PopAlarms::default(),
            turns: QueueTurns::default(),
            stuck: StuckMessages::default(),
            retries: RetryIndexes::default(),
            namespaces: Namespaces::default(),
            surprises: Surprises::default(),
            unordered: UnorderedGroups::default(),
            ask_for_starts: OnceLock::new(),
            in_creation: Mutex::default(),
        }
    }

    /// Forgets everything that was kept for a connection which has ended.
    pub fn drop_connection(&self, connection: &Connection) {
        self.consumers.drop_connection(connection.id());
        self.pull_positions.drop_connection(connection.id());
        self.producers.drop_connection(connection.id());
        self.requesters.drop_connection(connection.id());
        if connection.has_parked.load(Ordering::Relaxed) {
            self.pulls.drop_connection(connection.id());
            self.pops.drop_connection(connection.id());
        }
    }

    /// Forgets the gRPC clients that no node reports any more. `led_term` is `None` unless this
    /// replica leads.
    pub fn expire_grpc(&self, led_term: Option<u64>, now: Instant) {
        for connection in self.grpc.expire(led_term, now) {
            self.drop_connection(&connection);
        }
    }

    /// Returns the groups with a parked pull or pop. Such a consumer may never have sent a
    /// heartbeat.
    pub fn polling_groups(&self) -> HashSet<String> {
        let mut groups = HashSet::new();
        let mut add = |group: &str| {
            if !groups.contains(group) {
                groups.insert(group.to_owned());
            }
        };
        self.pulls.each(|pull| add(pull.group()));
        self.pops.each(|pop| add(pop.group()));
        groups
    }
}
