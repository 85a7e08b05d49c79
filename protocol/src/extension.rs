//! LedgerMQ's extensions to the protocol: private request codes, and fields that official peers
//! ignore.
//!
//! Official clients must never depend on any of them. The codes do not fit the 16 bits of a binary
//! header, so these requests always use JSON headers.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

/// Private request codes, outside of all ranges in use by RocketMQ.
pub mod code {
    /// Requests the status of the Raft groups on a broker's node. No fields; the response body is
    /// JSON.
    pub const LEDGER_RAFT_STATUS: i32 = 91001;
    /// Requests a digest (hash) of a broker's replicated state, for comparing replicas. No fields;
    /// the response body is JSON.
    pub const LEDGER_STATE_DIGEST: i32 = 91002;
    /// Sent by a group's leader to check whether a member can take over leadership. No fields.
    /// SUCCESS means yes; SERVICE_NOT_AVAILABLE means that the member is stopping or not ready.
    pub const LEDGER_MAY_LEAD: i32 = 91003;
    /// Asks a group's leader to change the membership. The JSON body has `learners` and `moves`
    /// (objects with `raftId`, `replica`, `peer`, `client`), `promote` and `remove` (Raft ids), and
    /// `twoVoters`; together they form one change. The response lists the voters and learners once
    /// the change is applied.
    pub const LEDGER_CHANGE_MEMBERS: i32 = 91004;
    /// Asks a group's leader to transfer leadership. The JSON body has `to`, a Raft id; without it
    /// the leader picks the best member.
    pub const LEDGER_TRANSFER: i32 = 91005;
    /// Asks a Raft group's leader to reset a consumer group's offsets in a topic. The JSON body has
    /// `topic`, `group`, `dryRun` (only report the changes), and `timeMs` or `queue` or both.
    ///
    /// `timeMs` moves all queues to the first message stored at or after that time; a negative
    /// value means the end. `queue` has an `id` and an `offset`, and sets that one queue. The
    /// response has `queues`, each with `queue`, `from`, `to` and `end`. From release 0.3.0 on, a
    /// queue with unacknowledged pops also has `firstUnconsumed`, `dropped` and `kept`.
    pub const LEDGER_RESET_OFFSETS: i32 = 91006;
    /// Asks a Raft group's leader which consumer groups have consumed a message. The JSON body has
    /// `topic`, `queue` and `offset`. The response body maps each group of the topic to a boolean.
    pub const LEDGER_CONSUMED_BY: i32 = 91100;
    /// Asks a Raft group's leader what has become of a message for some consumer groups. The bodies
    /// are [`crate::fate::FateQuery`] and [`crate::fate::FateReport`].
    pub const LEDGER_MESSAGE_FATE: i32 = 91162;
    /// Asks a Raft group's leader how far the consumer groups of a topic have got. Fields:
    /// [`super::field::TOPIC`] and [`super::field::WITH_WAITING`]. The response body is
    /// [`crate::readers::TopicReaders`].
    pub const LEDGER_TOPIC_READERS: i32 = 91110;
    /// Asks a Raft group's leader to give each consumer group of a topic the offsets that it lacks
    /// there. The field [`super::field::TOPIC`] names the topic.
    pub const LEDGER_START_READERS: i32 = 91111;
    /// Sent by another Raft group: asks a member when the consumer groups of a topic have started.
    /// Fields: [`super::field::TOPIC`], and `consumerGroup` to ask for one group only. The response
    /// body is [`crate::readers::ConsumerStarts`].
    pub const LEDGER_CONSUMER_STARTS: i32 = 91112;
    /// Sent by a member that has got a pull before any heartbeat of its consumer group. The request
    /// has the header of that pull. The response has the fields `subscription` and
    /// `expressionType`.
    pub const LEDGER_SUBSCRIPTION: i32 = 91113;
    /// Asks a Raft group's leader for a page of its users' topics. The field
    /// [`super::field::AFTER`] names the last topic of the previous page. The rows are
    /// [`crate::census::TopicRow`].
    pub const LEDGER_TOPIC_CENSUS: i32 = 91120;
    /// Like [`LEDGER_TOPIC_CENSUS`], for consumer groups. The rows are
    /// [`crate::census::GroupRow`].
    pub const LEDGER_GROUP_CENSUS: i32 = 91121;
    /// Asks a Raft group's leader about the topic in the field [`super::field::TOPIC`]. The
    /// response body is [`crate::census::TopicDetails`].
    pub const LEDGER_TOPIC_DETAILS: i32 = 91122;
    /// Asks a Raft group's leader about the consumer group in the field `consumerGroup`. The
    /// response body is [`crate::census::GroupDetails`].
    pub const LEDGER_GROUP_DETAILS: i32 = 91123;
    /// Asks a Raft group's leader for delayed messages. The bodies are
    /// [`crate::census::DelayedQuery`] and [`crate::census::DelayedList`].
    pub const LEDGER_DELAYED_MESSAGES: i32 = 91124;
    /// Reads a delayed or half message that still waits. The body is
    /// [`crate::waiting::WaitingPlace`], and the response body is the record.
    pub const LEDGER_WAITING_MESSAGE: i32 = 91125;
    /// Asks which dead letters of the group in the field `consumerGroup` are closed. The response
    /// body lists [`crate::letters::LetterQueue`].
    pub const LEDGER_LETTER_STATES: i32 = 91126;
    /// Records that dead letters are delivered or discarded. The body is
    /// [`crate::letters::Closing`]. The Raft group needs data format level 4.
    pub const LEDGER_CLOSE_LETTERS: i32 = 91127;
    /// Asks a Raft group's leader about its link to RocketMQ. No fields; the response body is
    /// [`crate::link::LinkStatus`].
    pub const LEDGER_LINK_STATUS: i32 = 91130;
    /// Changes the stage of a Raft group's link. The body is a [`crate::link::Step`] without
    /// records. The Raft group needs data format level 3.
    pub const LEDGER_LINK_STAGE: i32 = 91131;
    /// Copies progress and offsets into a mirror. The body is a [`crate::link::Step`] without
    /// records.
    pub const LEDGER_LINK_COPY: i32 = 91132;
    /// Copies messages into a mirror. The body is a [`crate::link::Step::to`] with records. A
    /// process may send the next such step before the response.
    pub const LEDGER_LINK_RECORDS: i32 = 91133;
    /// Asks what a mirror would refuse, and changes nothing. The body is a [`crate::link::Trial`]
    /// with records, and the response body is [`crate::link::Refused`].
    pub const LEDGER_LINK_TRIAL: i32 = 91139;
    /// Counts the old messages of a topic. The body is [`crate::retention::OldMessagesQuery`], and
    /// the response body is [`crate::retention::OldMessages`] in a [`crate::loss::WithLosses`].
    pub const LEDGER_OLD_MESSAGES: i32 = 91140;
    /// Deletes the first messages of a topic's queues. The body is [`crate::retention::Purge`]. The
    /// Raft group needs data format level 3.
    pub const LEDGER_PURGE_TOPIC: i32 = 91141;
    /// Asks what other retention settings would delete. The body is
    /// [`crate::retention::ForecastQuery`], and the response body is
    /// [`crate::retention::Forecast`] in a [`crate::loss::WithLosses`].
    pub const LEDGER_RETENTION_FORECAST: i32 = 91142;
    /// Checks a Raft group's backup. The body is [`crate::backup::BackupQuery`], and the response
    /// body is [`crate::backup::BackupReport`].
    pub const LEDGER_BACKUP_CHECK: i32 = 91150;
    /// Makes the cluster the owner of its store. The body is [`crate::backup::TakeOver`].
    pub const LEDGER_BACKUP_TAKE_OVER: i32 = 91151;
    /// Reads messages of the topic in the field [`super::field::TOPIC`] from a Raft group's backup.
    /// The body is [`crate::extract::ExtractQuery`], and the response body has the records.
    pub const LEDGER_BACKUP_EXTRACT: i32 = 91152;
    /// Gives up the messages that a restore could not put back, and has left in the store for an
    /// extraction. The request has no body.
    pub const LEDGER_DROP_STRANDED: i32 = 91153;
    /// Notes the losses of a consumer group in a topic, or removes its offsets there. The body is
    /// [`crate::account::AccountChange`]. The Raft group needs data format level 4.
    pub const LEDGER_CHANGE_ACCOUNT: i32 = 91160;
    /// Sent by a leader: asks a member how far its readers without offsets have pulled.
    /// The field [`super::field::TOPIC`] selects one topic. The response body is JSON.
    pub const LEDGER_PULL_POSITIONS: i32 = 91161;
    /// Sent by a retiring Raft group to the leader of the ordering group, which keeps its accounts.
    /// The body is an encoded command of the log.
    pub const LEDGER_INHERIT_BOOKS: i32 = 91163;
    /// Sent by a member to its group's stable address, to learn who answers there. No fields. The
    /// response has [`super::field::GROUP`], and the broker name as its remark.
    pub const LEDGER_WHICH_GROUP: i32 = 91082;
    /// Asks a Raft group's leader for a page of the undecided half messages. The JSON body has
    /// `from` (the position after the previous page) and `max`. The request can filter by
    /// `producerGroup`, and by `parked` (no longer checked with producers). The response body is
    /// JSON.
    pub const LEDGER_HALF_MESSAGES: i32 = 91020;
    /// Asks a group's leader to decide a half message on behalf of its producer. The JSON body has
    /// `id` (the offset id) and `decision`: "commit", "rollback" or "resume" (check with the
    /// producer again). QUERY_NOT_FOUND means that no such half message is pending there.
    pub const LEDGER_DECIDE_HALF_MESSAGE: i32 = 91021;
    /// Sent by a group's leader to check whether a member has disk space for messages. The response
    /// has [`super::field::MISSING_BYTES`]. SERVICE_NOT_AVAILABLE means that the member has no
    /// space, and its remark gives the cause.
    pub const LEDGER_ROOM: i32 = 91007;
    /// Asks a group's leader to raise the group's data format level. The JSON body has `level`. The
    /// response comes before the commit; [`LEDGER_RAFT_STATUS`] shows the applied level.
    pub const LEDGER_RAISE_LEVEL: i32 = 91008;
    /// Sets a Raft group's store times back to its clocks, if they are ahead. No fields. The
    /// response has [`super::field::SET_BACK_MS`]. The Raft group needs data format level 4.
    pub const LEDGER_RESET_TIME: i32 = 91170;
    /// Asks a Raft group's leader to list or delete unused consumer groups. The bodies are defined
    /// in [`crate::prune`]. The Raft group needs data format level 2.
    pub const LEDGER_PRUNE_GROUPS: i32 = 91009;
    /// A node's report to the leader of the ordering group, which responds with the layout. The
    /// bodies are defined in the crate `placement`.
    pub const LEDGER_NODE_REPORT: i32 = 91080;
    /// Reads the layout with the nodes' reports, after carrying out an operator's order if the
    /// request has one. Any node passes the request on to the leader of the ordering group.
    pub const LEDGER_PLACEMENT: i32 = 91081;
    /// Compares two Raft groups' copies of the catalogue, and fetches the rows that the sender
    /// lacks. The field [`super::field::CLUSTER_ID`] names the cluster. The bodies are protobuf.
    pub const LEDGER_CATALOGUE_COPY: i32 = 91090;
    /// Changes settings, consumer groups or topics in all Raft groups. The JSON bodies are `Order`
    /// and `Outcome` of the crate `catalogue`, and [`super::field::PLANNED`] names the version. The
    /// cluster needs data format level 3.
    pub const LEDGER_CATALOGUE_ORDER: i32 = 91091;
    /// Reads the catalogue's entry of the topic in the field `topic`. The response is a JSON object
    /// with the topic's settings by broker name.
    pub const LEDGER_CATALOGUE_TOPIC: i32 = 91092;
    /// A Raft group's report of its own changes to the leader of the ordering group. The JSON body
    /// is `Report` of the crate `catalogue`.
    pub const LEDGER_CATALOGUE_REPORT: i32 = 91093;
    /// Asks which Raft groups are up, and for the version that an order names. The body is a JSON
    /// array of topics whose settings are wanted. The response is `Survey` of the crate
    /// `catalogue`.
    pub const LEDGER_SURVEY: i32 = 91094;
    /// Brings an order to one Raft group's leader while the ordering group is down. The request and
    /// the response are those of [`LEDGER_CATALOGUE_ORDER`].
    pub const LEDGER_GROUP_ORDER: i32 = 91095;
    /// Reads a page of a replica's copy of the catalogue, after the key in [`super::field::AFTER`].
    /// Each line of the response has a key, a tab and a row.
    pub const LEDGER_CATALOGUE_ROWS: i32 = 91096;
    /// Asks a broker to simulate a fault, for a drill (failure test). The JSON body has `fault`
    /// ("mute", "deaf", "slow-disk", "bad-disk", "full-disk", "clock", or "none" to end all),
    /// `forMs`, `delayMs` (for "slow-disk") and `aheadMs` (for "clock"). Fails with NO_PERMISSION
    /// unless the broker allows drills.
    pub const LEDGER_PLAY_FAULT: i32 = 91030;
    /// A long poll to a name server, which responds once a topic's route differs from the given
    /// version. Fields: [`super::field::TOPIC`] and [`super::field::ROUTE_VERSION`]. See
    /// [`super::WATCH_HOLD_MS`].
    pub const LEDGER_WATCH_ROUTE: i32 = 91010;
    /// Exchanges the access table (all users and their rights) between nodes, or with a name server
    /// that checks rights. Request and response have their sender's table version in
    /// [`super::field::ACL_VERSION`]. The body holds the sender's encoded table if that table may
    /// be newer than the receiver's, and is otherwise empty.
    pub const LEDGER_ACL_SYNC: i32 = 91040;
    /// Asks a node or name server for its access control mode and the state of its table of users.
    /// No fields; the response body is [`crate::acl::AclStatus`].
    pub const LEDGER_ACL_STATUS: i32 = 91041;
    /// Changes the cluster's access control mode. The body is [`crate::acl::SetMode`].
    pub const LEDGER_ACL_SET_MODE: i32 = 91042;
    /// Makes another Raft group the one that commits all changes of users and rights. The body is
    /// [`crate::acl::MoveOrdering`].
    pub const LEDGER_ACL_MOVE: i32 = 91043;
    /// Asks whether a user's rights would allow one access if they were enforced. The bodies are
    /// [`crate::acl::TestRequest`] and [`crate::acl::TestAnswer`].
    pub const LEDGER_ACL_TEST: i32 = 91044;
    /// Asks a node or name server for the requests that it served only because the access control
    /// mode is `observe`, not `enforce`. No fields; the response body is [`crate::acl::Observed`].
    pub const LEDGER_ACL_OBSERVED: i32 = 91045;
    /// Encrypts all stored passwords again with the first of the configured password keys, so that
    /// older keys can be removed. No fields and no body.
    pub const LEDGER_ACL_RESEAL: i32 = 91046;
    /// Adds users and policies in one change. The body is [`crate::acl::Import`].
    pub const LEDGER_ACL_IMPORT: i32 = 91047;
    /// Changes the limits of a user or a topic. The body is [`crate::acl::Quota`]. The cluster
    /// needs data format level 3.
    pub const LEDGER_QUOTA_SET: i32 = 91048;
    /// Asks a node for all quotas. No fields; the response body is [`crate::acl::QuotaList`].
    pub const LEDGER_QUOTA_LIST: i32 = 91049;
    /// Sent by a node to a group's leader: the changes among the gRPC clients that are connected to
    /// the node. The response has the transaction checks for those clients.
    pub const LEDGER_GRPC_REPORT: i32 = 91070;
    /// Asks a group's leader for its gRPC clients. No fields; the response body is a JSON array of
    /// client ids.
    pub const LEDGER_GRPC_CLIENTS: i32 = 91071;
    /// Acknowledges messages that a gRPC consumer has received. Fields: `consumerGroup` and
    /// `topic`. The body lists the receipts, and the response has one byte for each receipt.
    pub const LEDGER_ACK_POPS: i32 = 91060;
    /// Gives popped messages a new invisible time, and keeps their receipts valid. Fields and
    /// bodies are those of [`LEDGER_ACK_POPS`].
    pub const LEDGER_RENEW_POPS: i32 = 91061;
    /// Moves popped messages to their consumer group's dead-letter topic. Fields and the request's
    /// body are those of [`LEDGER_ACK_POPS`].
    pub const LEDGER_DEAD_LETTER: i32 = 91062;
    /// A pull that only the leader serves. Its fields and responses are those of PULL_MESSAGE.
    pub const LEDGER_PULL_AT_LEADER: i32 = 91063;
    /// Ends the wait of a client's parked pops. A follower sends it for a client that has left. Its
    /// fields are those of NOTIFICATION.
    pub const LEDGER_END_POP_WAIT: i32 = 91064;
    /// Sent by a node that has no replica of a group, to let a member serve a gRPC call. The body
    /// is protobuf, and holds the call. [`super::field::FORWARDED_USER`] identifies the caller.
    pub const LEDGER_GRPC_CALL: i32 = 91050;
    /// Asks a member for its group's gRPC addresses, its leader and the type of a topic. The field
    /// [`super::field::TOPIC`] names the topic; the response body is protobuf.
    pub const LEDGER_GRPC_GROUP: i32 = 91051;
    /// Sent by a group's leader to ask a member for its own gRPC address. No fields. The response
    /// body is `host:port`, or empty if the member has no gRPC port.
    pub const LEDGER_GRPC_ADDRESS: i32 = 91052;

    /// Returns the name of one of LedgerMQ's own request codes, or `None` for any other code.
    pub fn name(code: i32) -> Option<&'static str> {
        match code {
            LEDGER_RAFT_STATUS => Some("LEDGER_RAFT_STATUS"),
            LEDGER_STATE_DIGEST => Some("LEDGER_STATE_DIGEST"),
            LEDGER_MAY_LEAD => Some("LEDGER_MAY_LEAD"),
            LEDGER_CHANGE_MEMBERS => Some("LEDGER_CHANGE_MEMBERS"),
            LEDGER_TRANSFER => Some("LEDGER_TRANSFER"),
            LEDGER_RESET_OFFSETS => Some("LEDGER_RESET_OFFSETS"),
            LEDGER_CONSUMED_BY => Some("LEDGER_CONSUMED_BY"),
            LEDGER_MESSAGE_FATE => Some("LEDGER_MESSAGE_FATE"),
            LEDGER_TOPIC_READERS => Some("LEDGER_TOPIC_READERS"),
            LEDGER_START_READERS => Some("LEDGER_START_READERS"),
            LEDGER_CONSUMER_STARTS => Some("LEDGER_CONSUMER_STARTS"),
            LEDGER_SUBSCRIPTION => Some("LEDGER_SUBSCRIPTION"),
            LEDGER_TOPIC_CENSUS => Some("LEDGER_TOPIC_CENSUS"),
            LEDGER_GROUP_CENSUS => Some("LEDGER_GROUP_CENSUS"),
            LEDGER_TOPIC_DETAILS => Some("LEDGER_TOPIC_DETAILS"),
            LEDGER_GROUP_DETAILS => Some("LEDGER_GROUP_DETAILS"),
            LEDGER_DELAYED_MESSAGES => Some("LEDGER_DELAYED_MESSAGES"),
            LEDGER_WAITING_MESSAGE => Some("LEDGER_WAITING_MESSAGE"),
            LEDGER_LETTER_STATES => Some("LEDGER_LETTER_STATES"),
            LEDGER_CLOSE_LETTERS => Some("LEDGER_CLOSE_LETTERS"),
            LEDGER_CHANGE_ACCOUNT => Some("LEDGER_CHANGE_ACCOUNT"),
            LEDGER_PULL_POSITIONS => Some("LEDGER_PULL_POSITIONS"),
            LEDGER_INHERIT_BOOKS => Some("LEDGER_INHERIT_BOOKS"),
            LEDGER_LINK_STATUS => Some("LEDGER_LINK_STATUS"),
            LEDGER_LINK_STAGE => Some("LEDGER_LINK_STAGE"),
            LEDGER_LINK_COPY => Some("LEDGER_LINK_COPY"),
            LEDGER_LINK_RECORDS => Some("LEDGER_LINK_RECORDS"),
            LEDGER_LINK_TRIAL => Some("LEDGER_LINK_TRIAL"),
            LEDGER_BACKUP_CHECK => Some("LEDGER_BACKUP_CHECK"),
            LEDGER_BACKUP_TAKE_OVER => Some("LEDGER_BACKUP_TAKE_OVER"),
            LEDGER_BACKUP_EXTRACT => Some("LEDGER_BACKUP_EXTRACT"),
            LEDGER_DROP_STRANDED => Some("LEDGER_DROP_STRANDED"),
            LEDGER_OLD_MESSAGES => Some("LEDGER_OLD_MESSAGES"),
            LEDGER_PURGE_TOPIC => Some("LEDGER_PURGE_TOPIC"),
            LEDGER_RETENTION_FORECAST => Some("LEDGER_RETENTION_FORECAST"),
            LEDGER_WHICH_GROUP => Some("LEDGER_WHICH_GROUP"),
            LEDGER_WATCH_ROUTE => Some("LEDGER_WATCH_ROUTE"),
            LEDGER_HALF_MESSAGES => Some("LEDGER_HALF_MESSAGES"),
            LEDGER_DECIDE_HALF_MESSAGE => Some("LEDGER_DECIDE_HALF_MESSAGE"),
            LEDGER_ROOM => Some("LEDGER_ROOM"),
            LEDGER_RAISE_LEVEL => Some("LEDGER_RAISE_LEVEL"),
            LEDGER_RESET_TIME => Some("LEDGER_RESET_TIME"),
            LEDGER_PRUNE_GROUPS => Some("LEDGER_PRUNE_GROUPS"),
            LEDGER_NODE_REPORT => Some("LEDGER_NODE_REPORT"),
            LEDGER_PLACEMENT => Some("LEDGER_PLACEMENT"),
            LEDGER_CATALOGUE_COPY => Some("LEDGER_CATALOGUE_COPY"),
            LEDGER_CATALOGUE_ORDER => Some("LEDGER_CATALOGUE_ORDER"),
            LEDGER_CATALOGUE_TOPIC => Some("LEDGER_CATALOGUE_TOPIC"),
            LEDGER_CATALOGUE_REPORT => Some("LEDGER_CATALOGUE_REPORT"),
            LEDGER_SURVEY => Some("LEDGER_SURVEY"),
            LEDGER_GROUP_ORDER => Some("LEDGER_GROUP_ORDER"),
            LEDGER_CATALOGUE_ROWS => Some("LEDGER_CATALOGUE_ROWS"),
            LEDGER_PLAY_FAULT => Some("LEDGER_PLAY_FAULT"),
            LEDGER_ACL_SYNC => Some("LEDGER_ACL_SYNC"),
            LEDGER_ACL_STATUS => Some("LEDGER_ACL_STATUS"),
            LEDGER_ACL_SET_MODE => Some("LEDGER_ACL_SET_MODE"),
            LEDGER_ACL_MOVE => Some("LEDGER_ACL_MOVE"),
            LEDGER_ACL_TEST => Some("LEDGER_ACL_TEST"),
            LEDGER_ACL_OBSERVED => Some("LEDGER_ACL_OBSERVED"),
            LEDGER_ACL_RESEAL => Some("LEDGER_ACL_RESEAL"),
            LEDGER_ACL_IMPORT => Some("LEDGER_ACL_IMPORT"),
            LEDGER_QUOTA_SET => Some("LEDGER_QUOTA_SET"),
            LEDGER_QUOTA_LIST => Some("LEDGER_QUOTA_LIST"),
            LEDGER_ACK_POPS => Some("LEDGER_ACK_POPS"),
            LEDGER_RENEW_POPS => Some("LEDGER_RENEW_POPS"),
            LEDGER_DEAD_LETTER => Some("LEDGER_DEAD_LETTER"),
            LEDGER_PULL_AT_LEADER => Some("LEDGER_PULL_AT_LEADER"),
            LEDGER_END_POP_WAIT => Some("LEDGER_END_POP_WAIT"),
            LEDGER_GRPC_REPORT => Some("LEDGER_GRPC_REPORT"),
            LEDGER_GRPC_CLIENTS => Some("LEDGER_GRPC_CLIENTS"),
            LEDGER_GRPC_CALL => Some("LEDGER_GRPC_CALL"),
            LEDGER_GRPC_GROUP => Some("LEDGER_GRPC_GROUP"),
            LEDGER_GRPC_ADDRESS => Some("LEDGER_GRPC_ADDRESS"),
            _ => None,
        }
    }
}

/// LedgerMQ's own bit in `topicSysFlag`: the topic deduplicates messages, so only this Raft group
/// may accept them. Name servers show the topic as read-only in all other Raft groups.
pub const TOPIC_IN_ONE_GROUP: i32 = 1 << 8;

/// Maximum time for which a name server holds a route watch (a long poll for route changes), in
/// milliseconds. It then responds with the unchanged version.
pub const WATCH_HOLD_MS: u64 = 15_000;

/// JSON keys that a LedgerMQ broker adds to RocketMQ's response bodies.
pub mod key {
    /// Key in a consumer group's connection list, present if its members' subscriptions differ:
    /// each member's topics and expressions, by address.
    pub const MEMBER_SUBSCRIPTIONS: &str = "ledgermqMemberSubscriptions";
    /// Prefix of the keys under which a leader's runtime statistics list its current problems. In
    /// each key, a number counting from 0 follows the prefix.
    pub const PROBLEM_PREFIX: &str = "ledgermqProblem.";
    /// Key in the runtime statistics: the number of batches that this replica has committed as
    /// leader.
    pub const COMMITS: &str = "ledgermq.commits";
    /// Key in the runtime statistics: the sum of those batches' times from send to commit, in µs.
    pub const COMMITS_US: &str = "ledgermq.commitsMicros";
}

/// Names of the header fields that the extensions use.
pub mod field {
    /// How far a Raft group's store times were set back, in ms. 0 if they were not ahead.
    pub const SET_BACK_MS: &str = "ledgermqSetBackMs";
    /// In an order: its id and the version on which it was planned, as JSON. That is `Planned` of
    /// the crate `catalogue`. A node adds the field to a request that has none.
    pub const PLANNED: &str = "ledgermq_planned";
    /// Like [`PLANNED`], in a change of users, rights or quotas: the [`crate::acl::TableVersion`].
    pub const PLANNED_TABLE: &str = "ledgermq_planned_table";
    /// In UPDATE_AND_CREATE_TOPIC: "true" if a producer creates the topic for its first send. The
    /// rules of automatic creation then apply.
    pub const FOR_SEND: &str = "ledgermq_for_send";
    /// In a refusal: "true" if the order's subject has changed since the order was planned.
    pub const OUTDATED: &str = "ledgermq_outdated";
    /// Topic of a route watch (a long poll for route changes).
    pub const TOPIC: &str = "topic";
    /// The header field with a route's version: an opaque, non-zero 64-bit number in decimal. A
    /// route watch (long poll) sends the version that the client has, or 0 for none. Its response
    /// has the version of the returned route. A GET_ROUTEINFO_BY_TOPIC response has it only if
    /// [`ROUTE_TERMS`] was requested.
    pub const ROUTE_VERSION: &str = "ledgermq_route_version";
    /// In a route response: the Raft term in which each leader registered, as
    /// "broker-a:7,broker-b:9". In a route request: "true" to get this field.
    pub const ROUTE_TERMS: &str = "ledgermq_route_terms";
    /// In a route response: the comma-separated broker names whose leader has lost its connection
    /// to the name server. Their addresses stay in the route until a successor registers.
    pub const ROUTE_SUSPECTS: &str = "ledgermq_route_suspects";
    /// The leader's address. A follower adds it when it rejects a request (code 14) or relays the
    /// leader's response.
    pub const LEADER: &str = "ledgermq_leader";
    /// In a registration or heartbeat: the uuid of the Raft group.
    pub const GROUP: &str = "ledgermq_group";
    /// In a registration or heartbeat: the sender's Raft term, in decimal. In a message that also
    /// has the [`LEADER`] field: the term of the leader named there.
    pub const TERM: &str = "ledgermq_term";
    /// Paging cursor of GET_ALL_SUBSCRIPTIONGROUP_CONFIG and GET_BROKER_CONSUME_STATS. A request
    /// gets the groups whose names sort after the value, which is empty for the first page. The
    /// response has the value for the next page, unless it is the last.
    pub const AFTER: &str = "ledgermq_after";
    /// In a request for half messages: lists only those with this id or key.
    pub const KEY: &str = "ledgermq_key";
    /// In an operator's change: the IP address of the person for whom the sender acts. Only the
    /// audit trail uses it, because no server can verify it.
    pub const VISITOR: &str = "ledgermq_visitor";
    /// In a request that another member forwards to the leader: see [`super::Forwarded`].
    pub const FORWARDED: &str = "ledgermq_forwarded";
    /// Accompanies [`FORWARDED`], and names the user that the forwarding node has identified. The
    /// value is the user's name, a colon, and a hash of the password or certificate name. It is
    /// "node" for a node's own request, and absent for an anonymous client. The field is trusted
    /// only on a connection between nodes.
    pub const FORWARDED_USER: &str = "ledgermq_forwarded_user";
    /// In the refusal of a [`FORWARDED`] request: the cause that the response code does not name.
    /// It is "access_denied", "body_too_large", "delay_too_long" or "other", and an unknown value
    /// counts as "other". The forwarding member chooses a gRPC client's code by it, and removes it
    /// for a Remoting client. Older releases omit the field.
    pub const REASON: &str = "ledgermq_reason";
    /// The [`crate::acl::TableVersion`] of the sender's table of users. It appears in
    /// [`super::code::LEDGER_ACL_SYNC`]. A name server that checks rights also adds it to its
    /// responses to heartbeats and registrations.
    pub const ACL_VERSION: &str = "ledgermq_acl_version";
    /// Accompanies a node's [`ACL_VERSION`]: the id of its cluster, which keeps two clusters from
    /// replacing each other's users.
    pub const ACL_CLUSTER_ID: &str = "ledgermq_acl_cluster_id";
    /// In [`super::code::LEDGER_NODE_REPORT`]: the checksum of the layout that the node has.
    pub const LAYOUT_CHECKSUM: &str = "ledgermq_layout_checksum";
    /// In a response to [`super::code::LEDGER_ACL_SYNC`]: "true" if the node has no table of users,
    /// and does not know whether its cluster has one.
    pub const ACL_UNSURE: &str = "ledgermq_acl_unsure";
    /// In a heartbeat: the data version with which its sender registered, as JSON.
    pub const DATA_VERSION: &str = "ledgermq_data_version";
    /// In a heartbeat response: "true" if the name server's entry is missing or differs from the
    /// heartbeat, so the broker must register in full.
    pub const MUST_REGISTER: &str = "ledgermq_must_register";
    /// The number of Raft groups, which tells a restarted name server how many registrations to
    /// wait for. A name server sends it in heartbeat responses once all groups have registered. A
    /// broker repeats the last such number when it registers there.
    pub const GROUPS: &str = "ledgermq_groups";
    /// In a registration: the id of the broker's cluster.
    pub const CLUSTER_ID: &str = "ledgermq_cluster_id";
    /// In a registration: `true` if no other cluster may use the broker's cluster name or broker
    /// name at this name server.
    pub const CLAIMS_NAMES: &str = "ledgermq_claims_names";
    /// In a registration: `true` if the name server has refused this broker as a second cluster.
    pub const WAS_REFUSED: &str = "ledgermq_was_refused";
    /// In a registration or heartbeat: the comma-separated ids that the Raft group had before
    /// forced recoveries, oldest first.
    pub const REPLACES: &str = "ledgermq_replaces";
    /// Accompanies [`REPLACES`]: the time of the last recovery, in ms since 1970.
    pub const RECOVERED_MS: &str = "ledgermq_recovered_ms";
    /// Accompanies [`REPLACES`]: the time since the last recovery, in ms.
    pub const RECOVERED_AGO_MS: &str = "ledgermq_recovered_ago_ms";
    /// Accompanies [`REPLACES`]: "true" if the group is a copy, which replaces no other group.
    pub const IS_COPY: &str = "ledgermq_is_copy";
    /// Accompanies [`REPLACES`]: "true" if an operator has declared the former group lost, so that
    /// it must stop even if it still serves.
    pub const TAKES_OVER: &str = "ledgermq_takes_over";
    /// In a registration or heartbeat: the time in ms for which the sender has known a leader.
    /// Absent while it knows none.
    pub const LED_FOR_MS: &str = "ledgermq_led_for_ms";
    /// The id of the Raft group that has replaced the broker's. In a name server's refusal it tells
    /// the broker to stop serving. In a heartbeat it says that the broker has stopped.
    pub const REPLACED_BY: &str = "ledgermq_replaced_by";
    /// In a heartbeat response: the brokers that run under the same broker name in another Raft
    /// group, as "host:port=KIND,host:port=KIND". [`super::rival`] has the kinds.
    pub const RIVALS: &str = "ledgermq_rivals";
    /// In a registration: "true" if it lists only the changed topics. Other topics stay as they
    /// are.
    pub const PARTIAL: &str = "ledgermq_partial";
    /// In the response to [`super::code::LEDGER_MAY_LEAD`]: "true" if a name server lists the
    /// member, otherwise "false". Older releases omit the field.
    pub const LISTED: &str = "ledgermq_listed";
    /// In [`super::code::LEDGER_MAY_LEAD`]: asks only about the member's folder. The response has
    /// "false" if that folder is known to be no copy. Older releases omit the field.
    pub const COPIED: &str = "ledgermq_copied";
    /// In the response to [`super::code::LEDGER_ROOM`]: the number of bytes that retention should
    /// free on the responding member's disk, in decimal.
    pub const MISSING_BYTES: &str = "ledgermq_missing_bytes";
    /// In [`super::code::LEDGER_ROOM`]: "true" if the group's running majority lacks space, and the
    /// leader deletes what its members want. Older releases omit the field.
    pub const CALLS_FOR_ROOM: &str = "ledgermq_calls_for_room";
    /// In the response to [`super::code::LEDGER_ROOM`]: the log position at which the member wants
    /// the log to start, in decimal. A member with room omits the field, as older releases do.
    pub const WANTED_START: &str = "ledgermq_wanted_start";
    /// In the response to [`super::code::LEDGER_ROOM`]: the member's `retention_ms`,
    /// `retention_bytes` and `retention_forced`, separated by spaces. Older releases omit the
    /// field.
    pub const RETENTION: &str = "ledgermq_retention";
    /// In a broker's registration: its addresses for clients that use one of the name server's
    /// additional, named listen addresses. See [`super::ListenerAddresses`].
    pub const LISTENERS: &str = "ledgermq_listeners";
    /// In a registration or heartbeat: the group's stable address, which the sender has reached.
    pub const STABLE_ADDRESS: &str = "ledgermq_stable_address";
    /// Accompanies [`STABLE_ADDRESS`]: the stable addresses of named listeners, like [`LISTENERS`].
    pub const STABLE_LISTENERS: &str = "ledgermq_stable_listeners";
    /// In a registration or heartbeat: "true" while the routes must not have the stable address.
    pub const STABLE_PAUSE: &str = "ledgermq_stable_pause";
    /// In a client's heartbeat: the release of LedgerMQ's client, such as "0.2.0". See
    /// [`super::release_number`].
    pub const RELEASE: &str = "ledgermq_release";
    /// In a pop or notification: "true" if the consumer is a gRPC client. The consumer group's
    /// settings then decide whether the pop is ordered.
    pub const GRPC_CONSUMER: &str = "ledgermq_grpc_consumer";
    /// In a gRPC consumer's pop or notification: "true" if the response may have messages of the
    /// consumer group's retry topic. An older node would sign wrong receipts for such messages.
    pub const WITH_RETRIES: &str = "ledgermq_with_retries";
    /// In a gRPC consumer's pop: "true" if an ordered response must hold the messages of one queue.
    pub const ONE_QUEUE: &str = "ledgermq_one_queue";
    /// In a notification: "true" if a node waits for all its consumers of a subscription. The
    /// request then has the header of a pop. A leader that knows this field repeats it.
    pub const WATCH: &str = "ledgermq_watch";
    /// In the response to a [`WATCH`] of a priority topic: the highest priority that has messages,
    /// and their number up to one full pop, as "7:12".
    pub const URGENT: &str = "ledgermq_urgent";
    /// In a RECALL_MESSAGE that one Raft group sends to another: describes the copies of a repeated
    /// send that are to be dropped. In the response: "none", "dropped" or "delivered".
    pub const RECALLED_COPIES: &str = "ledgermq_recalled_copies";
    /// In [`super::code::LEDGER_TOPIC_READERS`]: "true" to count the topic's delayed and half
    /// messages, which reads them from the disk.
    pub const WITH_WAITING: &str = "ledgermq_with_waiting";
    /// In UPDATE_AND_CREATE_TOPIC: the change is meant for all Raft groups that have the topic.
    pub const FOR_ALL_GROUPS: &str = "ledgermq_for_all_groups";
    /// In UPDATE_AND_CREATE_TOPIC, beside [`FOR_ALL_GROUPS`]: the operator has chosen the topic's
    /// retention. A Raft group that is down takes it later, unless it is shorter than its own.
    pub const RETENTION_FOR_ALL: &str = "ledgermq_retention_for_all";
    /// In a change of the invisible time: when the receipt expires, in ms since 1970. The leader
    /// refuses the change from then on.
    pub const RECEIPT_EXPIRY: &str = "ledgermq_receipt_expiry";
    /// In CONSUMER_SEND_MSG_BACK: the wanted delay of the retry in ms. The broker rounds it up to
    /// one of its delay levels, and ignores the level in the header.
    pub const RETRY_AFTER_MS: &str = "ledgermq_retry_after_ms";
    /// In END_TRANSACTION, next to the topic and the message's unique key: "true" if the request
    /// must also succeed when the same decision was made earlier.
    pub const IDEMPOTENT: &str = "ledgermq_idempotent";
}

/// The version number of LedgerMQ release 0.0.0, far above RocketMQ's numbers. RocketMQ's tools
/// show such a number as HIGHER_VERSION.
const RELEASE_ZERO: i32 = 1_000_000_000;

/// Converts a release of LedgerMQ's client, such as "0.2.0", to the version number under which
/// brokers list that client. Returns `None` unless the release starts with three numbers below
/// 1,000. Request headers keep RocketMQ's version number, because brokers choose their behaviour by
/// it.
pub fn release_number(release: &str) -> Option<i32> {
    let mut parts = release.split(['.', '-', '+']).map(|part| part.parse().ok().filter(|n: &i32| *n < 1_000));
    let (major, minor, patch) = (parts.next()??, parts.next()??, parts.next()??);
    Some(RELEASE_ZERO + major * 1_000_000 + minor * 1_000 + patch)
}

/// Converts a number from `release_number` back to its release. Returns `None` for a RocketMQ
/// version.
pub fn release_name(number: i32) -> Option<String> {
    let n = number.checked_sub(RELEASE_ZERO).filter(|n| *n >= 0)?;
    Some(format!("{}.{}.{}", n / 1_000_000, n / 1_000 % 1_000, n % 1_000))
}

/// The kinds of brokers in [`field::RIVALS`].
pub mod rival {
    /// A forced recovery has replaced the broker's group, and the broker has not stopped yet.
    pub const REPLACED: &str = "replaced";
    /// A forced recovery has replaced the broker's group, and the broker has stopped serving.
    pub const STOPPED: &str = "stopped";
    /// The broker's group comes from an earlier recovery of the same group.
    pub const OLDER: &str = "older";
    /// The broker's group is a copy.
    pub const COPY: &str = "copy";
}

/// The words by which a broker recognises that a name server has given its names to another
/// cluster.
pub const SECOND_CLUSTER: &str = "a second cluster";

/// Maximum number of additional, named listen addresses (listeners) of a name server. A broker can
/// register one address of its own for each.
pub const LISTENERS_MAX: usize = 4;

/// Maximum length of the name of a listener (an additional listen address), in bytes.
const LISTENER_NAME_LEN_MAX: usize = 32;

/// A broker's addresses by listener name, for clients that cannot reach its registered address,
/// such as those outside a container network. Encoded in [`field::LISTENERS`] as
/// "external=10.0.0.7:10911,other=b.example:10911".
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerAddresses(pub BTreeMap<String, String>);

impl ListenerAddresses {
    /// Whether `name` is valid for a listener (an additional listen address): 1 to 32 of
    /// `A-Z a-z 0-9 _ -`.
    pub fn is_name(name: &str) -> bool {
        (1..=LISTENER_NAME_LEN_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'))
    }
}

impl fmt::Display for ListenerAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, (name, address)) in self.0.iter().enumerate() {
            write!(f, "{}{name}={address}", if n == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

impl FromStr for ListenerAddresses {
    type Err = NotListeners;

    fn from_str(text: &str) -> Result<Self, NotListeners> {
        let mut addresses = BTreeMap::new();
        for part in text.split(',') {
            let (name, address) = part.split_once('=').ok_or(NotListeners)?;
            let known = addresses.insert(name.to_owned(), address.to_owned()).is_some();
            if known || !Self::is_name(name) || address.is_empty() || addresses.len() > LISTENERS_MAX {
                return Err(NotListeners);
            }
        }
        Ok(Self(addresses))
    }
}

/// The text of [`field::LISTENERS`] is not "name=address,…".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{} must be 1 to {LISTENERS_MAX} comma-separated \"name=address\" pairs", field::LISTENERS)]
pub struct NotListeners;

/// The context that a member adds to a request that it forwards to the leader. Encoded in
/// [`field::FORWARDED`] as "term wait_ms client".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Forwarded {
    /// The term in which the forwarding member believes the receiver to be leader. The receiver
    /// refuses the request in any other term.
    pub term: u64,
    /// Milliseconds for which the forwarded request may still wait until a leader is ready to serve
    /// it.
    pub wait_ms: u64,
    /// The client's address as the forwarding member sees it. Becomes the BORNHOST of the client's
    /// messages.
    pub client: SocketAddr,
}

impl fmt::Display for Forwarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.term, self.wait_ms, self.client)
    }
}

impl FromStr for Forwarded {
    type Err = NotForwarded;

    fn from_str(text: &str) -> Result<Self, NotForwarded> {
        let mut words = text.split(' ');
        let mut next = || words.next().ok_or(NotForwarded);
        let term = next()?.parse().map_err(|_| NotForwarded)?;
        let wait_ms = next()?.parse().map_err(|_| NotForwarded)?;
        let client = next()?.parse().map_err(|_| NotForwarded)?;
        if words.next().is_some() { Err(NotForwarded) } else { Ok(Self { term, wait_ms, client }) }
    }
}

/// The text of [`field::FORWARDED`] is not "term wait_ms client".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("field {} does not have the form \"term wait_ms client\"", field::FORWARDED)]
pub struct NotForwarded;

#[cfg(test)]
mod tests {
    use super::*;

    /// The `Forwarded` field of a request relayed to the leader must survive a round trip, and
    /// malformed text must be rejected.
    #[test]
    fn a_forwarded_mark_is_read_back() {
        for client in ["10.0.0.1:4711", "[::1]:9"] {
            let mark = Forwarded { term: 7, wait_ms: 1_000, client: client.parse().unwrap() };
            assert_eq!(mark.to_string().parse(), Ok(mark));
        }
        for bad in ["", "7", "7 1000", "7 1000 nobody", "-1 0 10.0.0.1:1", "7 1000 10.0.0.1:1 x", "7  1000 10.0.0.1:1"]
        {
            assert_eq!(bad.parse::<Forwarded>(), Err(NotForwarded), "{bad:?}");
        }
    }

    /// A client's release name, such as "0.2.0", must survive the conversion to a version number
    /// and back. No text from a client may overflow or map to another release.
    #[test]
    fn releases_are_read_back_from_their_numbers() {
        for (release, name) in [("0.2.0", "0.2.0"), ("999.999.999", "999.999.999"), ("1.20.3-rc.1", "1.20.3")] {
            assert_eq!(release_number(release).and_then(release_name).as_deref(), Some(name));
        }
        for bad in ["", "1.2", "1000.0.0", "-1.0.0", "1.-2.3", "a.b.c"] {
            assert_eq!(release_number(bad), None, "{bad:?}");
        }
        assert_eq!([493, -1, i32::MIN].map(release_name), [None, None, None]);
    }

    /// A broker's list of "name=address" pairs must survive a round trip. Malformed or too many
    /// pairs must be rejected.
    #[test]
    fn addresses_at_listeners_are_read_back() {
        let addresses = [("external", "127.0.0.1:10911"), ("x", "b.example:1")];
        let addresses = ListenerAddresses(addresses.map(|(name, it)| (name.to_owned(), it.to_owned())).into());
        assert_eq!(addresses.to_string(), "external=127.0.0.1:10911,x=b.example:1");
        assert_eq!(addresses.to_string().parse(), Ok(addresses));
        for bad in ["", "external", "=a:1", "a=", "a=b:1,", "a=b:1,a=c:1", "a b=c:1", "a=b:1,c=b:1,d=b:1,e=b:1,f=b:1"] {
            assert_eq!(bad.parse::<ListenerAddresses>(), Err(NotListeners), "{bad:?}");
        }
    }
}
