//! The table of requests: for each code, the member that serves it, the right that it needs, and
//! its handler.
//!
//! To support a new request, add a row to this table and a file in `handler/`. If the request names
//! topics or groups, also add a function to `rights` that lists the access rights it needs.

use ledgermq_broker::connection::places::Rank;
use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::admin::{
    backup, broker_config, broker_stats, census, clean_up, client_calls, clone_offset, connections, consume_stats,
    letters, link, link_trial, old_messages, prune, reset_offset, reset_time, rewind, runtime_info, subscription_group,
    topic, topic_stats,
};
use ledgermq_broker::handler::client::{client_config, grpc_report, heartbeat};
use ledgermq_broker::handler::lookup::{delayed, query_message, queue_units, view_message, waiting};
use ledgermq_broker::handler::pop::{ack, assignment, notification, peek, receipts, request_mode};
use ledgermq_broker::handler::pull::{lent_subscription, lock, offset, queue_ends, send_back};
use ledgermq_broker::handler::raft::{
    controller, epochs, faults, ha_status, may_lead, members, room, status, upgrade, which_group,
};
use ledgermq_broker::handler::send::{recall, reply, transaction};
use ledgermq_broker::handler::{pop, send};
use ledgermq_broker_control::handler::{acl, catalogue, order, placement, survey};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode as Code;

use super::local::{LocalHandlers, spawn};
use super::rights;
use super::rights::Right::{self, ClusterGet, ClusterUpdate, Named, Node, OfMessage, OfRows, Super, User};

/// Which members of a Raft group serve a kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServedBy {
    /// Only the Raft group's leader serves the request. Any other member forwards it to the leader.
    Leader,
    /// Whichever member of the Raft group receives the request serves it. Its handler may still
    /// refuse, or ask the leader. A removed replica forwards it to the leader.
    AnyMember,
    /// Even a removed replica serves the request, because it is about the node, this very replica
    /// or the clients that are connected to it.
    AnyReplica,
    /// Whichever member of the Raft group receives the request serves it, except a follower whose
    /// disk hangs and a removed replica. Those forward it to the leader.
    AnyHealthyMember,
}

/// The function, or the rejection, that answers a request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Handler {
    /// This function handles the request. It must not block.
    Function(fn(&LocalHandlers, RemotingCommand, Responder)),
    /// The request is refused as unsupported. The text says what to use instead, and may be empty.
    Unsupported(&'static str),
}

/// Everything that the server knows about one request code.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) served_by: ServedBy,
    pub(super) right: Right,
    /// The kind of peer that sends this request. A node at its connection limit rejects only
    /// requests of kind `Client`.
    pub(super) rank: Rank,
    /// Whether only operators may send the request. It is then served only on a loopback address,
    /// with `insecure` in the config, or to a Super user or a node. Ignored when access control is
    /// enforced, because rights decide then.
    pub(super) is_private: bool,
    /// The request is an operator's change, so the audit trail records it.
    pub(super) is_audited: bool,
    /// The request can be an operator's change, and its handler writes the audit trail.
    pub(super) audits_itself: bool,
    /// Whether a member may forward the request again when the leader's response is lost.
    pub(super) is_repeatable: bool,
    /// Whether the request stores messages, and so is rejected when the disk is full.
    pub(super) stores_messages: bool,
    /// Whether the request has the header of a producer's send.
    pub(super) is_send: bool,
    /// Whether the request has the header of a pull, which says how long the leader may hold it.
    pub(super) is_pull: bool,
    /// Whether the header carries a broker name. If so, only the Raft group of that name may serve
    /// the request.
    pub(super) names_broker: bool,
    /// Whether the fields of the header have one-letter names.
    pub(super) has_short_header: bool,
    pub(super) handler: Handler,
}

impl Row {
    /// Whether the request can change the cluster for an operator.
    pub(super) fn is_change(&self) -> bool {
        self.is_audited || self.audits_itself
    }
}

/// The table row for a request code that the protocol does not define. Other rows take their
/// defaults from it.
const UNKNOWN: Row = Row {
    served_by: ServedBy::AnyReplica,
    right: User,
    rank: Rank::Operator,
    is_private: false,
    is_audited: false,
    audits_itself: false,
    is_repeatable: false,
    stores_messages: false,
    is_send: false,
    is_pull: false,
    names_broker: false,
    has_short_header: false,
    handler: Handler::Unsupported(""),
};

/// Returns the row for a request code from the table of requests.
pub(super) fn row(request_code: i32) -> &'static Row {
    find(request_code).unwrap_or(&UNKNOWN)
}

/// Runs a handler `fn(&replica, &request, &responder)` in the task of the connection, and sends its
/// result. Such requests take effect in the order of their arrival.
macro_rules! at_once {
    ($handler:path) => {
        |local, request, responder| {
            let result = $handler(&local.replica, &request, &responder);
            responder.respond(result);
        }
    };
}

/// Runs a handler `async fn(replica, request, &responder)` as its own task, and sends its result.
/// Optional further arguments name methods of [`LocalHandlers`], whose results are passed to the
/// handler instead of `replica`.
macro_rules! task {
    ($handler:path) => {
        task!($handler, replica)
    };
    ($handler:path, $($part:ident),+) => {
        |local, request, responder| {
            $(let $part = local.$part();)+
            spawn(responder, |responder| async move {
                let result = $handler($($part,)+ request, &responder).await;
                responder.respond(result);
            });
        }
    };
}

/// Like `at_once!`, for a handler that owns the responder and responds itself.
macro_rules! at_once_with_responder {
    ($handler:path) => {
        |local, request, responder| $handler(&local.replica, &request, responder)
    };
}

/// Like `task!`, for a handler that owns the responder and responds itself.
macro_rules! task_with_responder {
    ($handler:path) => {
        |local, request, responder| spawn(responder, |responder| $handler(local.replica(), request, responder))
    };
}

/// Turns the table of request codes into one `match`. Listing a code twice triggers the lint for
/// unreachable patterns.
macro_rules! requests {
    (
        supported { $($code:pat => $served_by:ident, $right:expr, $rank:ident, [$($flag:ident),*], $handler:expr;)+ }
        unsupported { $($unsupported:pat => $instead:literal;)+ }
    ) => {
        fn find(request_code: i32) -> Option<&'static Row> {
            Some(match request_code {
                $($code => const {
                    &Row {
                        served_by: ServedBy::$served_by,
                        right: $right,
                        rank: Rank::$rank,
                        $($flag: true,)*
                        handler: Handler::Function($handler),
                        ..UNKNOWN
                    }
                },)+
                $($unsupported => &Row { handler: Handler::Unsupported($instead), ..UNKNOWN },)+
                _ => return None,
            })
        }
    };
}

requests! {
    // Format of a row: request code => served by, right needed, kind of peer,
    // [the flags of `Row` that are true], handler
    supported {
        // Requests from producers.
        Code::SEND_MESSAGE => Leader, Named(rights::send), Client, [stores_messages, is_send, names_broker],
            at_once_with_responder!(send::send);
        Code::SEND_MESSAGE_V2 => Leader, Named(rights::send), Client,
            [stores_messages, is_send, names_broker, has_short_header], at_once_with_responder!(send::send);
        Code::SEND_BATCH_MESSAGE => Leader, Named(rights::send), Client,
            [stores_messages, is_send, names_broker, has_short_header], at_once_with_responder!(send::send);
        Code::CONSUMER_SEND_MSG_BACK => Leader, Named(rights::send_back), Client, [stores_messages, names_broker],
            task!(send_back::send_back);
        Code::RECALL_MESSAGE => Leader, Named(rights::recall), Operator, [names_broker],
            task!(recall::recall, replica, other_groups);
        Code::SEND_REPLY_MESSAGE => AnyReplica, Named(rights::reply), Client, [],
            task!(reply::send_reply, replica, replicas, links);
        Code::SEND_REPLY_MESSAGE_V2 => AnyReplica, Named(rights::reply), Client, [],
            task!(reply::send_reply, replica, replicas, links);
        Code::PUSH_REPLY_MESSAGE_TO_CLIENT => AnyReplica, Node, Peer, [], task!(reply::push_reply, replicas);

        // Requests about transactional messages.
        Code::END_TRANSACTION => Leader, OfMessage, Operator, [names_broker], task!(transaction::end);
        Code::RESUME_CHECK_HALF_MESSAGE => Leader, OfMessage, Operator, [], task!(transaction::resume_check);
        code::LEDGER_HALF_MESSAGES => AnyMember, OfRows, Operator, [is_private], task!(transaction::of_operator);
        code::LEDGER_DECIDE_HALF_MESSAGE => AnyMember, Named(rights::decide), Operator, [is_private, is_audited],
            task!(transaction::of_operator);

        // Requests that pull or pop messages.
        Code::PULL_MESSAGE => AnyHealthyMember, Named(rights::pull), Client, [is_repeatable, is_pull, names_broker],
            LocalHandlers::pull;
        Code::LITE_PULL_MESSAGE => AnyHealthyMember, Named(rights::pull), Client,
            [is_repeatable, is_pull, names_broker], LocalHandlers::pull;
        code::LEDGER_PULL_AT_LEADER => Leader, Named(rights::pull), Client, [is_repeatable, is_pull],
            LocalHandlers::pull;
        code::LEDGER_SUBSCRIPTION => AnyReplica, Node, Peer, [], at_once!(lent_subscription::lend);
        Code::POP_MESSAGE => Leader, Named(rights::consume), Client, [names_broker], task_with_responder!(pop::pop);
        Code::ACK_MESSAGE => Leader, Named(rights::consume), Operator, [names_broker], task!(ack::ack);
        Code::BATCH_ACK_MESSAGE => Leader, Named(rights::batch_ack), Operator, [], task!(ack::batch_ack);
        Code::CHANGE_MESSAGE_INVISIBLETIME => Leader, Named(rights::consume), Operator, [names_broker],
            task!(ack::change_invisible_time);
        code::LEDGER_ACK_POPS => Leader, Named(rights::consume), Operator, [is_repeatable],
            task_with_responder!(receipts::ack);
        code::LEDGER_RENEW_POPS => Leader, Named(rights::consume), Operator, [is_repeatable], task!(receipts::renew);
        code::LEDGER_DEAD_LETTER => Leader, Named(rights::consume), Operator, [stores_messages],
            task!(receipts::dead_letter);
        Code::NOTIFICATION => Leader, Named(rights::consume), Client, [is_repeatable],
            task_with_responder!(notification::notification);
        code::LEDGER_END_POP_WAIT => Leader, Named(rights::consume), Operator, [is_repeatable],
            at_once!(notification::end_pop_wait);
        Code::POLLING_INFO => Leader, Named(rights::polling_info), Operator, [is_repeatable],
            at_once!(notification::polling_info);
        Code::PEEK_MESSAGE => Leader, Named(rights::consume), Operator, [is_repeatable],
            task_with_responder!(peek::peek);
        Code::QUERY_ASSIGNMENT => AnyMember, Named(rights::assignment), Operator, [], task!(assignment::query);
        Code::SET_MESSAGE_REQUEST_MODE => Leader, Named(rights::request_mode), Operator, [is_audited],
            task!(request_mode::set_request_mode);

        // Requests about consumer and queue offsets.
        Code::QUERY_CONSUMER_OFFSET => Leader, Named(rights::query_offset), Operator, [is_repeatable, names_broker],
            task!(offset::query);
        Code::UPDATE_CONSUMER_OFFSET => Leader, Named(rights::commit_offset), Operator, [names_broker],
            at_once_with_responder!(offset::update);
        Code::GET_MAX_OFFSET => Leader, Named(rights::queue_ends), Operator, [is_repeatable],
            task!(queue_ends::queue_ends);
        Code::GET_MIN_OFFSET => Leader, Named(rights::queue_ends), Operator, [is_repeatable],
            task!(queue_ends::queue_ends);
        Code::GET_EARLIEST_MSG_STORETIME => Leader, Named(rights::queue_ends), Operator, [is_repeatable],
            task!(queue_ends::queue_ends);
        Code::SEARCH_OFFSET_BY_TIMESTAMP => Leader, Named(rights::queue_ends), Operator, [is_repeatable],
            task!(queue_ends::queue_ends);
        Code::INVOKE_BROKER_TO_RESET_OFFSET => Leader, Named(rights::reset_offset), Operator, [is_audited],
            task!(reset_offset::reset_offset);
        Code::CLONE_GROUP_OFFSET => Leader, Named(rights::clone_offset), Operator, [is_audited],
            task!(clone_offset::clone_offset);
        Code::QUERY_CORRECTION_OFFSET => Leader, Named(rights::compare_offsets), Operator, [is_repeatable],
            task!(clone_offset::correction_offset);
        code::LEDGER_RESET_OFFSETS => AnyMember, Named(rights::rewind), Operator, [is_audited],
            task!(rewind::reset_offsets);
        code::LEDGER_CHANGE_ACCOUNT => Leader, Named(rights::change_account), Operator, [is_audited, is_repeatable],
            task!(ledgermq_broker::handler::admin::change_account::change);

        // Requests about clients and their groups.
        Code::HEART_BEAT => AnyReplica, Named(rights::heartbeat), Client, [], at_once!(heartbeat::heartbeat);
        Code::UNREGISTER_CLIENT => AnyReplica, Named(rights::unregister), Operator, [], at_once!(heartbeat::unregister);
        code::LEDGER_GRPC_REPORT => AnyMember, Node, Peer, [], at_once!(grpc_report::report);
        code::LEDGER_GRPC_CLIENTS => Leader, OfRows, Operator, [is_repeatable], at_once!(grpc_report::clients);
        Code::LOCK_BATCH_MQ => Leader, Named(rights::lock), Client, [], task!(lock::lock);
        Code::UNLOCK_BATCH_MQ => Leader, Named(rights::lock), Operator, [], task!(lock::unlock);
        Code::GET_CONSUMER_LIST_BY_GROUP => AnyReplica, Named(rights::consumer_list), Operator, [],
            LocalHandlers::consumer_list;
        Code::CHECK_CLIENT_CONFIG => AnyReplica, Named(rights::client_config), Operator, [],
            at_once!(client_config::check_client_config);
        Code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => AnyMember, Named(rights::get_topic_and_group), Operator, [],
            task!(client_calls::consumer_status);
        Code::GET_CONSUMER_RUNNING_INFO => AnyMember, Named(rights::get_consumers), Operator, [],
            task!(client_calls::running_info);
        Code::CONSUME_MESSAGE_DIRECTLY => AnyMember, Named(rights::consume_directly), Operator, [],
            task!(client_calls::consume_directly);
        Code::GET_CONSUMER_CONNECTION_LIST => AnyMember, Named(rights::consumer_connections), Operator, [],
            at_once!(connections::connections);
        Code::GET_PRODUCER_CONNECTION_LIST => AnyMember, ClusterGet, Operator, [], at_once!(connections::connections);
        Code::GET_ALL_PRODUCER_INFO => AnyMember, OfRows, Operator, [], at_once!(connections::connections);
        Code::QUERY_SUBSCRIPTION_BY_CONSUMER => AnyMember, Named(rights::get_topic_and_group), Operator, [],
            at_once!(connections::connections);
        Code::QUERY_TOPIC_CONSUME_BY_WHO => AnyMember, Named(rights::get_topic), Operator, [],
            task!(connections::who_consumes);
        Code::QUERY_TOPICS_BY_CONSUMER => AnyMember, Named(rights::get_group), Operator, [],
            task!(connections::who_consumes);

        // Requests about topics and subscription groups.
        Code::UPDATE_AND_CREATE_TOPIC => Leader, Named(rights::create_topic), Operator, [is_audited],
            task!(topic::create);
        Code::UPDATE_AND_CREATE_TOPIC_LIST => Leader, Named(rights::create_topics), Operator, [is_audited],
            task!(topic::create_all);
        Code::GET_ALL_TOPIC_CONFIG => AnyMember, ClusterGet, Operator, [], at_once!(topic::all_topics);
        Code::DELETE_TOPIC_IN_BROKER => Leader, Named(rights::delete_topic), Operator, [is_audited],
            task!(topic::delete);
        Code::DELETE_TOPIC_IN_BROKER_LIST => Leader, Named(rights::delete_topics), Operator, [is_audited],
            task!(topic::delete_all);
        code::LEDGER_OLD_MESSAGES => Leader, Named(rights::count_old_messages), Operator, [is_repeatable],
            task!(old_messages::count, links);
        code::LEDGER_PURGE_TOPIC => Leader, Named(rights::purge_topic), Operator, [is_audited, is_repeatable],
            task!(old_messages::purge);
        code::LEDGER_RETENTION_FORECAST => Leader, ClusterGet, Operator, [is_repeatable],
            task!(old_messages::forecast, links);
        Code::GET_TOPIC_CONFIG => AnyMember, Named(rights::topic_figures), Operator, [], task!(topic::config);
        Code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => AnyMember, ClusterGet, Operator, [], at_once!(topic::system_topics);
        Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => Leader, Named(rights::create_group), Operator, [is_audited],
            task!(subscription_group::create);
        Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => Leader, Named(rights::create_groups), Operator, [is_audited],
            task!(subscription_group::create_all);
        Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => AnyMember, OfRows, Operator, [],
            at_once!(subscription_group::all_groups);
        Code::DELETE_SUBSCRIPTIONGROUP => Leader, Named(rights::delete_group), Operator, [is_audited],
            task!(subscription_group::delete);
        Code::DELETE_SUBSCRIPTION_GROUP_LIST => Leader, Named(rights::delete_groups), Operator, [is_audited],
            task!(subscription_group::delete_all);
        Code::GET_SUBSCRIPTIONGROUP_CONFIG => AnyMember, Named(rights::group_config), Operator, [],
            task!(subscription_group::config);
        code::LEDGER_PRUNE_GROUPS => AnyMember, ClusterUpdate, Operator, [is_private, is_audited], task!(prune::prune);

        // Requests for statistics, and message lookups.
        Code::GET_TOPIC_STATS_INFO => Leader, Named(rights::topic_figures), Operator, [is_repeatable],
            task!(topic_stats::topic_stats);
        Code::GET_CONSUME_STATS => Leader, Named(rights::consume_stats), Operator, [is_repeatable],
            task!(consume_stats::consume_stats);
        Code::GET_BROKER_CONSUME_STATS => Leader, OfRows, Operator, [is_repeatable],
            task!(consume_stats::of_broker);
        code::LEDGER_CONSUMED_BY => Leader, ClusterGet, Operator, [is_repeatable],
            task!(ledgermq_broker::handler::lookup::fate::consumed_by);
        code::LEDGER_MESSAGE_FATE => Leader, OfRows, Operator, [is_repeatable],
            task!(ledgermq_broker::handler::lookup::fate::report);
        code::LEDGER_TOPIC_READERS => Leader, Named(rights::get_topic), Operator, [is_repeatable],
            task!(ledgermq_broker::handler::admin::readers::list, links);
        code::LEDGER_PULL_POSITIONS => AnyReplica, Node, Peer, [],
            at_once!(ledgermq_broker::handler::admin::readers::pull_positions);
        code::LEDGER_TOPIC_CENSUS => Leader, OfRows, Operator, [is_repeatable], task!(census::topics);
        code::LEDGER_GROUP_CENSUS => Leader, OfRows, Operator, [is_repeatable], task!(census::groups);
        code::LEDGER_TOPIC_DETAILS => Leader, Named(rights::topic_figures), Operator, [is_repeatable],
            task!(census::topic);
        code::LEDGER_GROUP_DETAILS => Leader, Named(rights::consumer_connections), Operator, [is_repeatable],
            task!(census::group);
        code::LEDGER_DELAYED_MESSAGES => Leader, OfRows, Operator, [is_repeatable], task!(delayed::list);
        code::LEDGER_WAITING_MESSAGE => Leader, OfMessage, Operator, [is_repeatable], task!(waiting::read);
        code::LEDGER_LETTER_STATES => Leader, Named(rights::letter_states), Operator, [is_repeatable],
            task!(letters::states);
        code::LEDGER_CLOSE_LETTERS => Leader, Named(rights::close_letters), Operator, [is_audited, is_repeatable],
            task!(letters::close);
        code::LEDGER_START_READERS => Leader, Named(rights::create_topic), Operator, [],
            task!(ledgermq_broker::handler::admin::readers::start);
        code::LEDGER_CONSUMER_STARTS => AnyMember, Node, Peer, [], at_once!(ledgermq_broker::handler::admin::readers::starts);
        Code::QUERY_CONSUME_TIME_SPAN => Leader, Named(rights::time_spans), Operator, [is_repeatable],
            task!(consume_stats::time_spans);
        Code::GET_ALL_CONSUMER_OFFSET => Leader, ClusterGet, Operator, [is_repeatable],
            task!(consume_stats::all_offsets);
        Code::VIEW_BROKER_STATS_DATA => AnyMember, ClusterGet, Operator, [], task!(broker_stats::broker_stats);
        Code::GET_BROKER_RUNTIME_INFO => AnyMember, ClusterGet, Operator, [], task!(runtime_info::runtime_info);
        Code::QUERY_CONSUME_QUEUE => AnyMember, Named(rights::queue_units), Operator, [],
            task!(queue_units::queue_units);
        Code::VIEW_MESSAGE_BY_ID => AnyMember, OfMessage, Operator, [],
            task_with_responder!(view_message::view_message);
        Code::QUERY_MESSAGE => AnyMember, Named(rights::query_message), Operator, [],
            task_with_responder!(query_message::query_message);

        // Requests about the broker and the members of its Raft group.
        Code::GET_BROKER_CONFIG => AnyMember, ClusterGet, Operator, [], task!(broker_config::show);
        Code::UPDATE_BROKER_CONFIG => Leader, ClusterUpdate, Operator, [is_audited], task!(broker_config::update);
        Code::CLEAN_EXPIRED_CONSUMEQUEUE => AnyMember, ClusterUpdate, Operator, [], at_once!(clean_up::clean_up);
        Code::CLEAN_UNUSED_TOPIC => AnyMember, ClusterUpdate, Operator, [], at_once!(clean_up::clean_up);
        Code::DELETE_EXPIRED_COMMITLOG => AnyMember, ClusterUpdate, Operator, [], at_once!(clean_up::clean_up);
        Code::GET_BROKER_HA_STATUS => AnyMember, ClusterGet, Operator, [], task!(ha_status::ha_status);
        Code::GET_BROKER_EPOCH_CACHE => AnyMember, ClusterGet, Operator, [], task!(epochs::epochs);
        Code::CONTROLLER_GET_METADATA_INFO => AnyMember, ClusterGet, Operator, [], at_once!(controller::metadata);
        Code::CONTROLLER_GET_SYNC_STATE_DATA => AnyMember, ClusterGet, Operator, [],
            task!(controller::sync_states, all_links);
        Code::CONTROLLER_ELECT_MASTER => AnyMember, ClusterUpdate, Operator, [is_private, is_audited],
            task!(controller::elect, all_links);
        code::LEDGER_RAFT_STATUS => AnyReplica, ClusterGet, Operator, [is_private],
            task!(status::raft_status, replicas);
        code::LEDGER_BACKUP_CHECK => Leader, ClusterGet, Operator, [is_private, is_repeatable], task!(backup::check);
        code::LEDGER_BACKUP_TAKE_OVER => Leader, ClusterUpdate, Operator, [is_private, is_audited],
            task!(backup::take_over);
        code::LEDGER_BACKUP_EXTRACT => Leader, Named(rights::extract), Operator,
            [is_private, is_repeatable, is_audited], task!(ledgermq_broker::handler::admin::extract::extract);
        code::LEDGER_DROP_STRANDED => Leader, ClusterUpdate, Operator, [is_private, is_repeatable, is_audited],
            task!(backup::drop_stranded);
        code::LEDGER_STATE_DIGEST => AnyReplica, ClusterGet, Operator, [is_private], task!(status::state_digest);
        code::LEDGER_TRANSFER => AnyMember, ClusterUpdate, Operator, [is_private, is_audited],
            task!(members::transfer, replica, links);
        code::LEDGER_CHANGE_MEMBERS => AnyMember, ClusterUpdate, Operator, [is_private, is_audited],
            task!(members::change, replica, links);
        code::LEDGER_RAISE_LEVEL => AnyMember, ClusterUpdate, Operator, [is_private, is_audited],
            task!(upgrade::raise_level);
        code::LEDGER_RESET_TIME => Leader, ClusterUpdate, Operator, [is_private, is_audited, is_repeatable],
            task!(reset_time::reset_time);
        code::LEDGER_NODE_REPORT => AnyReplica, Node, Peer, [is_private], task!(placement::node_report, keeper);
        code::LEDGER_PLACEMENT => AnyReplica, Named(rights::placement), Operator, [is_private, audits_itself],
            task!(placement::placement, replica, keeper);
        code::LEDGER_MAY_LEAD => AnyMember, Node, Peer, [], at_once!(may_lead::may_lead);
        code::LEDGER_WHICH_GROUP => AnyReplica, Node, Peer, [], at_once!(which_group::which_group);
        code::LEDGER_ROOM => AnyMember, Node, Peer, [], at_once!(room::room);
        code::LEDGER_GRPC_CALL | code::LEDGER_GRPC_GROUP | code::LEDGER_GRPC_ADDRESS =>
            AnyMember, Node, Peer, [names_broker], LocalHandlers::to_gateway;
        code::LEDGER_PLAY_FAULT => AnyReplica, ClusterUpdate, Operator, [is_private, is_audited], at_once!(faults::play);

        // Requests about users, access rights and quotas.
        Code::AUTH_CREATE_USER | Code::AUTH_UPDATE_USER | Code::AUTH_DELETE_USER
        | Code::AUTH_CREATE_ACL | Code::AUTH_UPDATE_ACL | Code::AUTH_DELETE_ACL
        | Code::UPDATE_AND_CREATE_ACL_CONFIG | Code::DELETE_ACL_CONFIG | Code::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG
        | code::LEDGER_QUOTA_SET => AnyReplica, ClusterUpdate, Operator, [audits_itself], task!(acl::change, keeper);
        code::LEDGER_ACL_SET_MODE | code::LEDGER_ACL_MOVE | code::LEDGER_ACL_RESEAL | code::LEDGER_ACL_IMPORT =>
            AnyReplica, Super, Operator, [audits_itself], task!(acl::change, keeper);
        Code::AUTH_GET_USER | Code::AUTH_LIST_USER | Code::AUTH_GET_ACL | Code::AUTH_LIST_ACL
        | Code::GET_BROKER_CLUSTER_ACL_INFO | code::LEDGER_ACL_STATUS | code::LEDGER_ACL_TEST
        | code::LEDGER_ACL_OBSERVED | code::LEDGER_QUOTA_LIST =>
            AnyReplica, ClusterGet, Operator, [], task!(acl::read, keeper, replica);
        code::LEDGER_ACL_SYNC => AnyReplica, Node, Peer, [], task!(acl::sync, keeper);

        // Requests of the link that copies a broker name of RocketMQ. A copied record may name any
        // topic, sender and time, so only a Super user may store one.
        code::LEDGER_LINK_STATUS => Leader, ClusterGet, Operator, [is_repeatable], task!(link::status);
        code::LEDGER_LINK_TRIAL => Leader, ClusterGet, Operator, [is_repeatable], at_once!(link_trial::judge);
        code::LEDGER_LINK_STAGE => Leader, Super, Operator, [is_private, is_audited], task!(link::step);
        code::LEDGER_LINK_COPY => Leader, Super, Operator, [is_private, stores_messages], task!(link::step);
        code::LEDGER_LINK_RECORDS => Leader, Super, Operator, [is_private, stores_messages],
            task_with_responder!(link::records);

        // Requests about the catalogue.
        code::LEDGER_CATALOGUE_COPY => AnyMember, Node, Peer, [is_private], task!(catalogue::copy, keeper, replica);
        code::LEDGER_INHERIT_BOOKS => AnyMember, Node, Peer, [is_private],
            task!(ledgermq_broker_control::handler::accounts::inherit, keeper);
        code::LEDGER_CATALOGUE_REPORT => AnyMember, Node, Peer, [is_private], task!(catalogue::report, keeper);
        code::LEDGER_CATALOGUE_ORDER => AnyMember, Named(rights::catalogue_order), Operator, [is_audited],
            task!(order::order, keeper, replica);
        code::LEDGER_GROUP_ORDER => AnyMember, Node, Peer, [is_private, audits_itself],
            task!(order::in_group, keeper, replica);
        code::LEDGER_SURVEY => AnyMember, Named(rights::survey), Operator, [], task!(survey::survey, keeper, replica);
        code::LEDGER_CATALOGUE_ROWS => AnyMember, ClusterGet, Operator, [], at_once!(catalogue::rows);
        code::LEDGER_CATALOGUE_TOPIC => AnyMember, Named(rights::get_topic), Operator, [],
            task!(catalogue::topic, keeper);
    }

    // Format of a row: request codes => advice on what to use instead
    unsupported {
        Code::UPDATE_AND_CREATE_STATIC_TOPIC =>
            "static topics are not needed, because a Raft group keeps its queues when a node dies: use updateTopic";
        Code::ADD_BROKER | Code::REMOVE_BROKER =>
            "a node runs the groups listed in its broker.toml: use `ledgermq admin group create`, `group join` or \
             `admin raft remove`";
        Code::CLEAN_BROKER_DATA =>
            "the members of a group are recorded in its log: use `ledgermq admin raft remove`";
        Code::RESET_MASTER_FLUSH_OFFSET =>
            "Raft keeps the logs of a group identical: there is nothing to set";
        Code::GET_CONTROLLER_CONFIG | Code::UPDATE_CONTROLLER_CONFIG =>
            "there is no controller: use getBrokerConfig and updateBrokerConfig";
        Code::UPDATE_COLD_DATA_FLOW_CTR_CONFIG | Code::REMOVE_COLD_DATA_FLOW_CTR_CONFIG
        | Code::GET_COLD_DATA_FLOW_CTR_INFO | Code::SET_COMMITLOG_READ_MODE =>
            "reads of cold messages run on separate threads and do not slow other clients: there is nothing to set";
        Code::CHECK_ROCKSDB_CQ_WRITE_PROGRESS | Code::EXPORT_ROCKSDB_CONFIG_TO_JSON =>
            "use exportMetadata, and `ledgermq inspect` on a stopped node";
        Code::SWITCH_TIMER_ENGINE =>
            "there is only one timer engine, and it has millisecond precision";
        Code::POP_LITE_MESSAGE | Code::LITE_SUBSCRIPTION_CTL | Code::ACK_LITE_MESSAGE | Code::GET_BROKER_LITE_INFO
        | Code::GET_PARENT_TOPIC_INFO | Code::GET_LITE_TOPIC_INFO | Code::GET_LITE_CLIENT_INFO
        | Code::GET_LITE_GROUP_INFO | Code::TRIGGER_LITE_DISPATCH =>
            "there are no lite topics: use a FIFO topic with message groups";
        // Requests that a broker sends to its clients, and never serves.
        Code::CHECK_TRANSACTION_STATE | Code::NOTIFY_CONSUMER_IDS_CHANGED | Code::RESET_CONSUMER_CLIENT_OFFSET
        | Code::GET_CONSUMER_STATUS_FROM_CLIENT | Code::NOTIFY_UNSUBSCRIBE_LITE => "";
        // Requests that only a name server serves.
        Code::PUT_KV_CONFIG | Code::GET_KV_CONFIG | Code::DELETE_KV_CONFIG | Code::REGISTER_BROKER
        | Code::UNREGISTER_BROKER | Code::GET_ROUTEINFO_BY_TOPIC | Code::GET_BROKER_CLUSTER_INFO
        | Code::WIPE_WRITE_PERM_OF_BROKER | Code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER
        | Code::DELETE_TOPIC_IN_NAMESRV | Code::REGISTER_TOPIC_IN_NAMESRV | Code::GET_KVLIST_BY_NAMESPACE
        | Code::GET_TOPICS_BY_CLUSTER | Code::GET_SYSTEM_TOPIC_LIST_FROM_NS | Code::GET_UNIT_TOPIC_LIST
        | Code::GET_HAS_UNIT_SUB_TOPIC_LIST | Code::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST
        | Code::UPDATE_NAMESRV_CONFIG | Code::GET_NAMESRV_CONFIG | Code::QUERY_DATA_VERSION
        | Code::ADD_WRITE_PERM_OF_BROKER | Code::GET_BROKER_MEMBER_GROUP | Code::BROKER_HEARTBEAT
        | code::LEDGER_WATCH_ROUTE => "";
        // Requests for other RocketMQ features that LedgerMQ does not have.
        Code::GET_ALL_DELAY_OFFSET | Code::GET_TIMER_CHECK_POINT | Code::GET_TIMER_METRICS
        | Code::UPDATE_AND_GET_GROUP_FORBIDDEN | Code::GET_ALL_MESSAGE_REQUEST_MODE
        | Code::NOTIFY_MIN_BROKER_ID_CHANGE | Code::EXCHANGE_BROKER_HA_INFO | Code::NOTIFY_BROKER_ROLE_CHANGED
        | Code::POP_ROLLBACK => "";
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every code of the protocol, with its name. LedgerMQ's own codes lie between 91,000 and
    /// 92,000.
    fn named_codes() -> impl Iterator<Item = (i32, &'static str)> {
        let own = (91_000..92_000).filter_map(|number| Some((number, code::name(number)?)));
        Code::ALL.iter().copied().chain(own)
    }

    /// Every request code of the protocol must have a row in the table. Otherwise a new code would
    /// be rejected without anyone having decided that.
    #[test]
    fn every_code_of_the_protocol_has_a_row() {
        let missing: Vec<_> = named_codes().filter(|(number, _)| find(*number).is_none()).collect();
        assert!(missing.is_empty(), "add rows to the table of requests for {missing:?}");
    }

    /// Every supported request must require a specific access right. Otherwise any authenticated
    /// user could reach its handler by accident.
    #[test]
    fn every_supported_request_needs_more_than_a_user() {
        for (number, name) in named_codes() {
            let row = row(number);
            assert_eq!(matches!(row.right, User), matches!(row.handler, Handler::Unsupported(_)), "{name}");
        }
    }

    /// Requests that store messages must be leader-only and not repeatable: a follower cannot store
    /// messages, and a repeat would store them twice.
    #[test]
    fn only_the_leader_stores_messages_and_only_once() {
        for (number, name) in named_codes() {
            let row = row(number);
            assert!(!row.stores_messages || (row.served_by == ServedBy::Leader && !row.is_repeatable), "{name}");
        }
    }
}
