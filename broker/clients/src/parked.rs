//! The parts of a pull or a pop that the node keeps while the request waits for messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_connection::connection::responder::Responder;
use ledgermq_protocol::extension::field;
use ledgermq_protocol::message::tags::TagFilter;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pop::PopMessage;
use ledgermq_protocol::remoting::headers::pull::PullMessage;
use ledgermq_state::apply::Unit;
use ledgermq_state::filter::Filter;
use ledgermq_state::tables::GroupQueue;

use super::long_poll::PopKind;

/// A pull that is waiting for new messages.
#[derive(Debug)]
pub struct ParkedPull {
    /// The request's header.
    pub pull: PullMessage,
    /// The filter that a new message must pass.
    pub filter: Arc<Filter>,
    /// Where the response goes.
    pub responder: Responder,
    /// The end of the wait.
    pub until: Instant,
}

impl ParkedPull {
    /// Whether any new message may match this pull. `units` describes the new messages, starting at
    /// queue offset `first`.
    pub fn wants(&self, first: u64, mut units: impl Iterator<Item = Unit>) -> bool {
        let mut offset = first;
        units.any(|unit| {
            let wanted = offset as i64 >= self.pull.queue_offset && self.filter.passes_unit(unit.tags_code);
            offset += 1;
            wanted
        })
    }

    /// Returns the pull's consumer group.
    pub fn group(&self) -> &str {
        &self.pull.consumer_group
    }

    /// Returns the responder through which the pull is answered.
    pub fn responder(&self) -> &Responder {
        &self.responder
    }

    /// Makes the parked pull time out now.
    pub fn end_wait(&mut self) {
        self.until = Instant::now();
    }
}

/// Maximum time that a pop stays parked. The Java client requests 15 s and times out 10 s after
/// that.
pub const HOLD_MAX: Duration = Duration::from_secs(60);

/// Maximum time that a forwarded pop stays parked. The forwarding replica waits 10 s for the
/// response.
pub const HOLD_FORWARDED_MAX: Duration = Duration::from_secs(5);

/// How a pop or a NOTIFICATION is served, beyond what RocketMQ's header says. All options are off
/// for a Remoting consumer.
#[derive(Debug, Clone, Copy)]
pub struct PopOptions {
    /// Whether popped messages become visible again soon if their consumer has left before the
    /// response. Otherwise they wait for their whole invisible time.
    pub gives_back: bool,
    /// Whether tags are compared by their text too. Otherwise only their hashes are, and the client
    /// compares the text.
    pub compares_tag_text: bool,
    /// Whether the pop is ordered if its consumer group's settings say so.
    pub follows_group_order: bool,
    /// Whether a message gets all of its group's retries, however many they are.
    pub uses_all_retries: bool,
    /// Whether a message wakes only one of a group's waiting NOTIFICATIONs, as it does with pops. A
    /// follower sends one for each waiting consumer. Waking them all would make every message cost
    /// three requests for each idle consumer.
    pub notifies_one: bool,
    /// Whether the pop also takes its topic's messages from the consumer group's retry topic.
    pub reads_retries: bool,
    /// Whether an ordered response must hold the messages of one queue.
    pub wants_one_queue: bool,
}

impl PopOptions {
    /// Reads the options from the fields that the gRPC gateway adds to a request.
    pub fn of(request: &RemotingCommand) -> Self {
        let is_grpc = request.ext.contains(field::GRPC_CONSUMER);
        Self {
            gives_back: is_grpc,
            compares_tag_text: is_grpc,
            follows_group_order: is_grpc,
            uses_all_retries: is_grpc,
            notifies_one: is_grpc,
            reads_retries: is_grpc && request.ext.contains(field::WITH_RETRIES),
            wants_one_queue: request.ext.contains(field::ONE_QUEUE),
        }
    }
}

/// A pop request that is being served or is parked.
#[derive(Debug)]
pub struct ParkedPop {
    /// The request's header.
    pub pop: PopMessage,
    /// Whether this is RocketMQ's NOTIFICATION request, which only asks whether messages are
    /// available.
    pub tells: bool,
    /// Whether this is a NOTIFICATION with which a node waits for all its consumers of a
    /// subscription.
    pub is_watch: bool,
    /// The options that a gRPC consumer adds to that header.
    pub options: PopOptions,
    /// Set when the pop is parked, like `filter`.
    pub kind: PopKind,
    /// The filter that a new message must pass.
    pub filter: Arc<Filter>,
    /// Where the response goes.
    pub responder: Responder,
    /// The end of the wait.
    pub until: Instant,
    /// The queue whose new message woke this pop. None of its rivals was woken for that message.
    pub woken_for: Option<GroupQueue>,
}

impl ParkedPop {
    /// Wraps a pop that has just arrived. If `tells` is set, it only reports whether messages are
    /// available.
    ///
    /// The pop's waiting time starts now. The timestamp in the request is ignored, because the
    /// client's clock may differ from the broker's.
    pub fn new(pop: PopMessage, tells: bool, request: &RemotingCommand, responder: Responder) -> Self {
        let most = if responder.forwarded().is_some() { HOLD_FORWARDED_MAX } else { HOLD_MAX };
        let hold = Duration::from_millis(u64::try_from(pop.poll_ms).unwrap_or(0)).min(most);
        let until = Instant::now() + if responder.is_oneway() { Duration::ZERO } else { hold };
        let filter = Arc::new(Filter::Tags(TagFilter::All));
        let is_watch = tells && request.ext.get(field::WATCH).is_some();
        let (options, kind) = (PopOptions::of(request), PopKind::default());
        Self { pop, tells, is_watch, options, kind, filter, responder, until, woken_for: None }
    }

    /// Whether any of the new messages may match this pop's filter.
    pub fn wants(&self, mut units: impl Iterator<Item = Unit>) -> bool {
        units.any(|unit| self.filter.passes_unit(unit.tags_code))
    }

    /// Returns the pop's consumer group.
    pub fn group(&self) -> &str {
        &self.pop.consumer_group
    }

    /// Returns the responder through which the pop is answered.
    pub fn responder(&self) -> &Responder {
        &self.responder
    }
}

/// The most urgent messages that a consumer group can pop from a priority topic in one Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Urgent {
    /// The priority of these messages.
    pub priority: u32,
    /// Number of these messages, up to one full pop. A filter may match fewer.
    pub count: u32,
}

impl Urgent {
    /// Reads the response to a NOTIFICATION.
    pub fn of(answer: &RemotingCommand) -> Option<Self> {
        let (priority, count) = answer.ext.get(field::URGENT)?.split_once(':')?;
        Some(Self { priority: priority.parse().ok()?, count: count.parse().ok()? })
    }

    /// Adds these figures to the response to a NOTIFICATION.
    pub fn added_to(self, answer: RemotingCommand) -> RemotingCommand {
        answer.with_ext(field::URGENT, &format!("{}:{}", self.priority, self.count))
    }
}
