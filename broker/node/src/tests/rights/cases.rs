//! One test request for every supported request code, with the minimal access rights that it needs.
//!
//! Each test request must get the same response however often it is sent. So a request that would
//! change the cluster either sets the state that already exists, or asks for something that its
//! handler refuses.

use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode as Code;
use ledgermq_protocol::remoting::response_code::ResponseCode as Answer;
use serde_json::{Value, json};

use super::super::fixture::{pop_header, pull_header, pull_request, request_with, send_header, send_request};
use super::super::transactions::{end_request, place};

/// The least privileged kind of sender that is allowed to make a request.
pub(super) enum Sender {
    /// A user who has, for each listed resource, one of the listed actions, as in
    /// `("Topic:T", "Sub|Get")`.
    User(Vec<(&'static str, &'static str)>),
    /// Any user. The response lists only what that user may see, which `teams` tests.
    AnyUser,
    Super,
    Node,
}

/// A test request, with the minimal rights that it needs and the response code expected with those
/// rights.
pub(super) struct Case {
    pub(super) request: RemotingCommand,
    pub(super) sender: Sender,
    pub(super) answer: i32,
}

impl Case {
    fn answered(self, answer: i32) -> Self {
        Self { answer, ..self }
    }
}

const CONSUME: &str = "Topic:T=Sub Group:g=Sub";
const GET_BOTH: &str = "Topic:T=Get|List Group:g=Get|List";
const FIGURES: &str = "Topic:T=Sub|Get|List Group:g=Sub|Get|List";
const RESET: &str = "Topic:T=Update Group:reset=Update";
const CLUSTER_GET: &str = "Cluster:TestCluster=Get|List";
const READ_USERS: &str = "Cluster:TestCluster=Get";
const CLUSTER_UPDATE: &str = "Cluster:TestCluster=Update";

const QUEUE: &str = "topic=T consumerGroup=g queueId=0";

/// Splits a text of the form `name=value name=value`.
fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split_whitespace().map(|pair| pair.split_once('=').unwrap())
}

fn case(needs: &'static str, request: RemotingCommand) -> Case {
    let sender = match needs {
        "AnyUser" => Sender::AnyUser,
        "Super" => Sender::Super,
        "Node" => Sender::Node,
        needs => Sender::User(pairs(needs).collect()),
    };
    Case { request, sender, answer: Answer::SUCCESS }
}

fn fields(code: i32, text: &str) -> RemotingCommand {
    RemotingCommand { ext: pairs(text).collect(), ..RemotingCommand::request(code, 0) }
}

fn body(code: i32, body: Value) -> RemotingCommand {
    fields(code, "").with_body(body.to_string().into_bytes())
}

/// Returns all test cases. `message` and `half` are the responses to sending an ordinary message
/// and a half message to the topic T.
pub(super) fn cases(message: &RemotingCommand, half: &RemotingCommand) -> Vec<Case> {
    let groups = [producers(half), consumers(message), offsets(), clients(message), topics(), look_ups(message)];
    groups.into_iter().chain([cluster(), users()]).flatten().collect()
}

fn producers(half: &RemotingCommand) -> Vec<Case> {
    let send = |code, topic, given| request_with(code, &send_header(topic, 3, given), b"m");
    let reply = |code| send(code, "TestCluster_REPLY_TOPIC", "REPLY_TO_CLIENT\u{1}nobody\u{2}");
    // A batch body with one message: its size, three zero words, and the body `m` without
    // properties.
    let batch = [&23_u32.to_be_bytes()[..], &[0; 12], &1_u32.to_be_bytes(), b"m", &[0; 2]].concat();
    let (id, (physical_offset, queue_offset)) = (half.ext.get("msgId").unwrap(), place(half));
    let decide = body(code::LEDGER_DECIDE_HALF_MESSAGE, json!({"id": id, "decision": "resume"}));
    vec![
        case("Topic:T=Pub", send(Code::SEND_MESSAGE, "T", "")),
        case("Topic:T=Pub", send(Code::SEND_MESSAGE_V2, "T", "")),
        case("Topic:T=Pub", send(Code::SEND_BATCH_MESSAGE, "T", "").with_body(batch)),
        case("Topic:New=Pub", send_request("New", 0, b"m", "")),
        case("Group:h=Sub", send_request("%RETRY%h", 0, b"m", "")),
        case("Topic:T=Pub", fields(Code::RECALL_MESSAGE, "topic=T recallHandle=x")).answered(Answer::ILLEGAL_OPERATION),
        case("Topic:TestCluster_REPLY_TOPIC=Pub", reply(Code::SEND_REPLY_MESSAGE)).answered(Answer::SYSTEM_ERROR),
        case("Topic:TestCluster_REPLY_TOPIC=Pub", reply(Code::SEND_REPLY_MESSAGE_V2)).answered(Answer::SYSTEM_ERROR),
        case("Node", fields(Code::PUSH_REPLY_MESSAGE_TO_CLIENT, "")).answered(Answer::INVALID_PARAMETER),
        case("Topic:T=Pub", end_request(physical_offset, queue_offset + 1, 8)).answered(Answer::SYSTEM_ERROR),
        case("Topic:T=Update", fields(Code::RESUME_CHECK_HALF_MESSAGE, &format!("msgId={id}"))),
        case("AnyUser", body(code::LEDGER_HALF_MESSAGES, json!({"max": 1}))),
        case(CLUSTER_UPDATE, decide.clone()),
        case("Topic:T=Update,Pub", decide.with_ext(field::TOPIC, "T")),
        case("Topic:T=Sub|Get", body(code::LEDGER_WAITING_MESSAGE, json!({"position": physical_offset}))),
    ]
}

fn consumers(message: &RemotingCommand) -> Vec<Case> {
    let pull = |code, topic| RemotingCommand::request(code, 0).with_header(&pull_header("g", topic, 0, 0, 4));
    let pop = RemotingCommand::request(Code::POP_MESSAGE, 0).with_header(&pop_header(1, 1_000, 0));
    let receipt = |code| {
        fields(code, &format!("{QUEUE} offset=0 invisibleTime=1")).with_ext("extraInfo", "0 1 1 0 0 broker-a 0 0")
    };
    let acks = json!({"acks": [{"t": "T", "c": "g", "b": "AQ=="}, {"topic": "U", "consumerGroup": "h", "b": "AQ=="}]});
    let back = format!("group=g offset={} delayLevel=-1", place(message).0);
    let as_tool = |flags| pull_request(&pull_header("TOOLS_CONSUMER", "T", 0, 0, flags));
    let closing = json!({"group": "g", "queue": 99, "offsets": [], "isDiscarded": true});
    vec![
        case(CONSUME, pull(Code::PULL_MESSAGE, "T")),
        // The tools' group needs a right only for a pull that commits an offset.
        case("Topic:T=Sub", as_tool(4)),
        case("Topic:T=Sub Group:TOOLS_CONSUMER=Sub", as_tool(4 | 1)),
        case(CONSUME, pull(Code::LITE_PULL_MESSAGE, "T")),
        case(CONSUME, pull(code::LEDGER_PULL_AT_LEADER, "T")),
        case("Group:g=Sub Group:h=Sub", pull(Code::PULL_MESSAGE, "%RETRY%h")),
        case(CONSUME, fields(Code::CONSUMER_SEND_MSG_BACK, &back)),
        case("Group:g=Sub|Get|List", fields(code::LEDGER_LETTER_STATES, "consumerGroup=g")),
        case("Topic:%DLQ%g=Sub|Update|Get Group:g=Sub|Update", body(code::LEDGER_CLOSE_LETTERS, closing))
            .answered(Answer::INVALID_PARAMETER),
        case(CONSUME, fields(Code::PEEK_MESSAGE, &format!("{QUEUE} maxMsgNums=1"))),
        case(CONSUME, pop.with_ext("queueId", "1")).answered(Answer::POLLING_TIMEOUT),
        case(CONSUME, receipt(Code::ACK_MESSAGE)),
        case(CONSUME, fields(code::LEDGER_ACK_POPS, QUEUE)),
        case(CONSUME, fields(code::LEDGER_RENEW_POPS, QUEUE)),
        case(CONSUME, fields(code::LEDGER_DEAD_LETTER, QUEUE)),
        case(CONSUME, receipt(Code::CHANGE_MESSAGE_INVISIBLETIME)).answered(Answer::NO_MESSAGE),
        case("Topic:T=Sub Group:g=Sub Topic:U=Sub Group:h=Sub", body(Code::BATCH_ACK_MESSAGE, acks)),
        case(CONSUME, fields(Code::NOTIFICATION, &format!("{QUEUE} pollTime=0"))),
        case(CONSUME, fields(code::LEDGER_END_POP_WAIT, &format!("{QUEUE} pollTime=0"))),
        case("Topic:T=Sub|Get|List Group:g=Sub|Get|List", fields(Code::POLLING_INFO, QUEUE)),
        case(CONSUME, body(Code::QUERY_ASSIGNMENT, json!({"topic": "T", "consumerGroup": "g"}))),
        case("Group:g=Sub", body(Code::QUERY_ASSIGNMENT, json!({"topic": "%RETRY%g_T", "consumerGroup": "g"}))),
        case("Group:h=Update", body(Code::SET_MESSAGE_REQUEST_MODE, json!({"topic": "T", "consumerGroup": "h"}))),
    ]
}

fn offsets() -> Vec<Case> {
    let ends = |code| case("Topic:T=Sub|Get|List", fields(code, "topic=T queueId=0 timestamp=0"));
    let commit = fields(Code::UPDATE_CONSUMER_OFFSET, &format!("{QUEUE} commitOffset=0"));
    let rewind = json!({"topic": "T", "group": "reset", "timeMs": 0, "dryRun": true});
    let clone = |topic| fields(Code::CLONE_GROUP_OFFSET, &format!("srcGroup=g destGroup=reset topic={topic}"));
    let as_tool = |request: RemotingCommand| request.with_ext("consumerGroup", "TOOLS_CONSUMER");
    let cloning = "Group:g=Get|Update Group:reset=Update Topic:T=Update";
    vec![
        case("Topic:T=Sub|Get|List Group:g=Sub|Get|List", fields(Code::QUERY_CONSUMER_OFFSET, QUEUE)),
        case("Topic:T=Sub|Get|List", as_tool(fields(Code::QUERY_CONSUMER_OFFSET, QUEUE))),
        case("Topic:T=Sub|Update Group:TOOLS_CONSUMER=Sub|Update", as_tool(commit.clone())),
        case("Topic:T=Sub|Update Group:g=Sub|Update", commit),
        ends(Code::GET_MAX_OFFSET),
        ends(Code::GET_MIN_OFFSET),
        ends(Code::GET_EARLIEST_MSG_STORETIME),
        ends(Code::SEARCH_OFFSET_BY_TIMESTAMP),
        case(RESET, fields(Code::INVOKE_BROKER_TO_RESET_OFFSET, "topic=T group=reset timestamp=0")),
        case(RESET, body(code::LEDGER_RESET_OFFSETS, rewind)),
        case(RESET, body(code::LEDGER_CHANGE_ACCOUNT, json!({"group": "reset", "topic": "T", "action": "note"}))),
        case(cloning, clone("T")),
        case(cloning, clone("")),
        case(GET_BOTH, fields(Code::QUERY_CORRECTION_OFFSET, "topic=T compareGroup=g")),
    ]
}

/// Returns the test cases for requests about connected clients. When they are sent, the only client
/// online is the one that sends the heartbeat.
fn clients(message: &RemotingCommand) -> Vec<Case> {
    let subscription = |topic| json!({"topic": topic, "subString": "*"});
    let heartbeat = json!({"clientID": "c", "producerDataSet": [{"groupName": "P"}], "consumerDataSet": [
        {"groupName": "one", "subscriptionDataSet": [subscription("T"), subscription("%RETRY%one")]},
        {"groupName": "two", "subscriptionDataSet": [subscription("U"), subscription("%RETRY%two_U")]},
    ]});
    let queue = |topic| json!({"topic": topic, "brokerName": "broker-a", "queueId": 0});
    let lock = |code| {
        let locks = json!({"clientId": "c", "consumerGroup": "g", "mqSet": [queue("T"), queue("U")]});
        case("Group:g=Sub Topic:T=Sub Topic:U=Sub", body(code, locks))
    };
    let config = json!({"group": "g", "subscriptionData": subscription("T")});
    let offline = |needs, code, text: &str| case(needs, fields(code, text)).answered(Answer::SYSTEM_ERROR);
    let directly = format!("consumerGroup=g topic=U msgId={}", message.ext.get("msgId").unwrap());
    vec![
        case("Group:one=Sub Topic:T=Sub Group:two=Sub Topic:U=Sub", body(Code::HEART_BEAT, heartbeat)),
        case("Group:g=Sub", fields(Code::UNREGISTER_CLIENT, "clientID=c consumerGroup=g")),
        lock(Code::LOCK_BATCH_MQ),
        lock(Code::UNLOCK_BATCH_MQ),
        case("Group:one=Sub|Get|List", fields(Code::GET_CONSUMER_LIST_BY_GROUP, "consumerGroup=one")),
        case(CONSUME, body(Code::CHECK_CLIENT_CONFIG, config)),
        offline(GET_BOTH, Code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS, "topic=T group=g"),
        offline("Group:g=Get|List", Code::GET_CONSUMER_RUNNING_INFO, "consumerGroup=g clientId=c"),
        offline(CONSUME, Code::CONSUME_MESSAGE_DIRECTLY, &directly),
        case("Group:one=Sub|Get|List", fields(Code::GET_CONSUMER_CONNECTION_LIST, "consumerGroup=one")),
        case(CLUSTER_GET, fields(Code::GET_PRODUCER_CONNECTION_LIST, "producerGroup=P")),
        case(GET_BOTH, fields(Code::QUERY_SUBSCRIPTION_BY_CONSUMER, "topic=T group=g")),
        case("Topic:T=Get|List", fields(Code::QUERY_TOPIC_CONSUME_BY_WHO, "topic=T")),
        case("Group:g=Get|List", fields(Code::QUERY_TOPICS_BY_CONSUMER, "group=g")),
    ]
}

fn topics() -> Vec<Case> {
    let topic = |name| json!({"topicName": name, "readQueueNums": 1, "writeQueueNums": 1, "perm": 6});
    let topics = json!({"topicConfigList": [topic("A"), topic("B")]});
    let with_retention = "topic=A readQueueNums=1 writeQueueNums=1 perm=6 attributes=+retention.ms=1000";
    let with_retention = fields(Code::UPDATE_AND_CREATE_TOPIC, with_retention);
    let mut list_with_retention = json!({"topicConfigList": [topic("A")]});
    list_with_retention["topicConfigList"][0]["attributes"] = json!({"+reserve.time": "0,+retention.ms=1000"});
    let purge = json!({"topic": "T", "incarnation": 0, "firstOffsets": []});
    let groups = json!({"groupConfigList": [{"groupName": "a"}, {"groupName": "b"}]});
    vec![
        case(
            "Topic:A=Create",
            fields(Code::UPDATE_AND_CREATE_TOPIC, "topic=A readQueueNums=1 writeQueueNums=1 perm=6"),
        ),
        case("Topic:A=Create Topic:B=Create", body(Code::UPDATE_AND_CREATE_TOPIC_LIST, topics)),
        case("Topic:A=Create,Delete", with_retention),
        case("Topic:A=Create,Delete", body(Code::UPDATE_AND_CREATE_TOPIC_LIST, list_with_retention)),
        case("Topic:T=Get|List", body(code::LEDGER_OLD_MESSAGES, json!({"topic": "T", "cutoff": "all"}))),
        case("Topic:T=Delete", body(code::LEDGER_PURGE_TOPIC, purge)).answered(Answer::TOPIC_NOT_EXIST),
        case(CLUSTER_GET, body(code::LEDGER_RETENTION_FORECAST, json!({"values": {"retention_ms": "1000"}}))),
        case("Topic:T=Sub|Get|List", fields(Code::GET_TOPIC_CONFIG, "topic=T")),
        case("Topic:A=Delete", fields(Code::DELETE_TOPIC_IN_BROKER, "topic=A")),
        case("Group:a=Create", body(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, json!({"groupName": "a"}))),
        case("Group:a=Create Group:b=Create", body(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, groups)),
        case("Group:g=Sub|Get|List", fields(Code::GET_SUBSCRIPTIONGROUP_CONFIG, "group=g")),
        case("Group:a=Delete", fields(Code::DELETE_SUBSCRIPTIONGROUP, "groupName=a")),
        case("Group:a=Delete", fields(Code::DELETE_TOPIC_IN_BROKER, "topic=%RETRY%a")),
        case(
            "Topic:A=Delete Topic:B=Delete Group:a=Delete",
            body(Code::DELETE_TOPIC_IN_BROKER_LIST, json!({"topicList": ["A", "B", "%RETRY%a"]})),
        ),
        case(
            "Group:a=Delete Group:b=Delete",
            body(Code::DELETE_SUBSCRIPTION_GROUP_LIST, json!({"groupNameList": ["a", "b"]})),
        ),
    ]
}

fn look_ups(message: &RemotingCommand) -> Vec<Case> {
    let query = |topic| {
        let range = format!("beginTimestamp=0 endTimestamp={}", i64::MAX);
        fields(Code::QUERY_MESSAGE, &format!("topic={topic} key=k maxNum=1 {range}"))
    };
    let extract = |topic| body(code::LEDGER_BACKUP_EXTRACT, json!({})).with_ext("topic", topic);
    let stats = |text| fields(Code::GET_CONSUME_STATS, text);
    vec![
        case("Topic:T=Sub|Get|List", fields(Code::GET_TOPIC_STATS_INFO, "topic=T")),
        case("Group:g=Sub|Get|List", stats("consumerGroup=g")),
        case(FIGURES, stats("consumerGroup=g topic=T")),
        case("Group:g=Sub|Get|List Topic:T=Sub|Get|List Topic:U=Sub|Get|List", stats("consumerGroup=g topicList=T;U;")),
        case("AnyUser", body(code::LEDGER_MESSAGE_FATE, json!({"trail": {"topic": "T"}}))),
        case(CLUSTER_GET, body(code::LEDGER_CONSUMED_BY, json!({"topic": "T", "queue": 0, "offset": 0}))),
        case("Topic:T=Get|List", fields(code::LEDGER_TOPIC_READERS, "topic=T")),
        case("AnyUser", fields(code::LEDGER_TOPIC_CENSUS, "")),
        case("AnyUser", fields(code::LEDGER_GROUP_CENSUS, "")),
        case("Topic:T=Sub|Get|List", fields(code::LEDGER_TOPIC_DETAILS, "topic=T")),
        case("Group:g=Sub|Get|List", fields(code::LEDGER_GROUP_DETAILS, "consumerGroup=g")),
        case("AnyUser", body(code::LEDGER_DELAYED_MESSAGES, json!({"max": 1}))),
        case("Topic:T=Create", fields(code::LEDGER_START_READERS, "topic=T")),
        case("Node", fields(code::LEDGER_PULL_POSITIONS, "")),
        case("Node", fields(code::LEDGER_CONSUMER_STARTS, "topic=T")),
        case(FIGURES, fields(Code::QUERY_CONSUME_TIME_SPAN, "topic=T group=g")),
        case(GET_BOTH, fields(Code::QUERY_CONSUME_QUEUE, &format!("{QUEUE} index=0 count=1"))),
        case(CLUSTER_GET, fields(Code::VIEW_BROKER_STATS_DATA, "statsName=TOPIC_PUT_NUMS statsKey=T")),
        // The test's cluster has no store.
        case("Cluster:TestCluster=Update Topic:T=Sub|Get", extract("T")).answered(Answer::INVALID_PARAMETER),
        case(CLUSTER_UPDATE, extract("RMQ_SYS_TRANS_HALF_TOPIC")).answered(Answer::INVALID_PARAMETER),
        case("Topic:T=Sub|Get", fields(Code::VIEW_MESSAGE_BY_ID, &format!("offset={}", place(message).0))),
        case("Topic:T=Sub|Get", query("T")),
        case(CLUSTER_UPDATE, query("rmq_sys_wheel_timer")).answered(Answer::QUERY_NOT_FOUND),
    ]
}

fn cluster() -> Vec<Case> {
    let lists = [Code::GET_ALL_PRODUCER_INFO, Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, Code::GET_BROKER_CONSUME_STATS];
    let reads = [
        Code::GET_ALL_TOPIC_CONFIG,
        Code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER,
        Code::GET_ALL_CONSUMER_OFFSET,
        Code::GET_BROKER_RUNTIME_INFO,
        Code::GET_BROKER_CONFIG,
        Code::GET_BROKER_HA_STATUS,
        Code::GET_BROKER_EPOCH_CACHE,
        Code::CONTROLLER_GET_METADATA_INFO,
        code::LEDGER_RAFT_STATUS,
        code::LEDGER_STATE_DIGEST,
    ];
    let clean_ups = [Code::CLEAN_EXPIRED_CONSUMEQUEUE, Code::CLEAN_UNUSED_TOPIC, Code::DELETE_EXPIRED_COMMITLOG];
    let invalid = |request| case(CLUSTER_UPDATE, request).answered(Answer::INVALID_PARAMETER);
    let prune = json!({"unusedForMs": 1, "after": "", "usedHere": true});
    let mut cases = vec![
        case(CLUSTER_GET, body(Code::CONTROLLER_GET_SYNC_STATE_DATA, json!(["broker-a"]))),
        case(CLUSTER_UPDATE, fields(Code::UPDATE_BROKER_CONFIG, "").with_body(&b"autoCreateTopicEnable=true\n"[..])),
        case(CLUSTER_UPDATE, body(code::LEDGER_PRUNE_GROUPS, prune)),
        case(CLUSTER_GET, body(code::LEDGER_BACKUP_CHECK, json!({}))),
        case(CLUSTER_UPDATE, body(code::LEDGER_BACKUP_TAKE_OVER, json!({}))).answered(Answer::SYSTEM_ERROR),
        case(CLUSTER_UPDATE, body(code::LEDGER_DROP_STRANDED, json!({}))),
        case(CLUSTER_GET, fields(code::LEDGER_LINK_STATUS, "")),
        case(CLUSTER_GET, fields(code::LEDGER_LINK_TRIAL, "")).answered(Answer::SYSTEM_ERROR),
        case("Super", fields(code::LEDGER_LINK_STAGE, "")).answered(Answer::SYSTEM_ERROR),
        case("Super", fields(code::LEDGER_LINK_COPY, "")).answered(Answer::SYSTEM_ERROR),
        case("Super", fields(code::LEDGER_LINK_RECORDS, "")).answered(Answer::SYSTEM_ERROR),
        case(CLUSTER_UPDATE, body(code::LEDGER_RAISE_LEVEL, json!({"level": LEVEL}))),
        case(CLUSTER_UPDATE, body(code::LEDGER_RESET_TIME, json!({}))),
        case(CLUSTER_UPDATE, body(code::LEDGER_PLAY_FAULT, json!({"fault": "none"}))),
        // No node of these tests reports, so no layout exists.
        case(CLUSTER_GET, body(code::LEDGER_PLACEMENT, json!({}))).answered(Answer::SERVICE_NOT_AVAILABLE),
        case(CLUSTER_UPDATE, body(code::LEDGER_PLACEMENT, json!({"order": "pause"})))
            .answered(Answer::SERVICE_NOT_AVAILABLE),
        invalid(fields(Code::CONTROLLER_ELECT_MASTER, "brokerName=broker-z")),
        invalid(fields(code::LEDGER_TRANSFER, "")),
        invalid(fields(code::LEDGER_CHANGE_MEMBERS, "")),
        case("Node", fields(code::LEDGER_MAY_LEAD, "")),
        case("Node", fields(code::LEDGER_NODE_REPORT, "")).answered(Answer::INVALID_PARAMETER),
        case("Node", fields(code::LEDGER_ROOM, "")),
        case("Node", fields(code::LEDGER_SUBSCRIPTION, "")).answered(Answer::INVALID_PARAMETER),
        case("Node", fields(code::LEDGER_WHICH_GROUP, "")),
        case("Node", fields(code::LEDGER_GRPC_REPORT, "")).answered(Answer::INVALID_PARAMETER),
        case("AnyUser", fields(code::LEDGER_GRPC_CLIENTS, "")),
        case("Node", fields(code::LEDGER_GRPC_CALL, "")),
        case("Node", fields(code::LEDGER_GRPC_GROUP, "")),
        case("Node", fields(code::LEDGER_GRPC_ADDRESS, "")),
    ];
    cases.extend(lists.map(|code| case("AnyUser", fields(code, ""))));
    cases.extend(reads.map(|code| case(CLUSTER_GET, fields(code, ""))));
    cases.extend(clean_ups.map(|code| case(CLUSTER_UPDATE, fields(code, ""))));
    cases
}

fn users() -> Vec<Case> {
    let user = |code| body(code, json!({"username": "made", "password": "a password"})).with_ext("username", "made");
    let entry = json!({"resource": "Topic:T", "actions": ["Get"], "decision": "Allow"});
    let policy = json!({"subject": "User:target", "policies": [{"entries": [entry]}]});
    let acl = |code| body(code, policy.clone()).with_ext("subject", "User:target");
    let test = json!({"user": "target", "action": "Get", "resource": "Topic:T", "address": "127.0.0.1"});
    let short = json!({"topicName": "Ordered", "attributes": {"retention.ms": "1000"}});
    let order = |order| body(code::LEDGER_CATALOGUE_ORDER, order);
    let sync = fields(code::LEDGER_ACL_SYNC, "").with_ext(field::ACL_VERSION, "1.1@broker-a");
    vec![
        case(CLUSTER_UPDATE, user(Code::AUTH_CREATE_USER)),
        case(CLUSTER_UPDATE, user(Code::AUTH_UPDATE_USER)),
        case(CLUSTER_UPDATE, fields(Code::AUTH_DELETE_USER, "username=made")),
        case(READ_USERS, fields(Code::AUTH_GET_USER, "username=target")),
        case(READ_USERS, fields(Code::AUTH_LIST_USER, "")),
        case(CLUSTER_UPDATE, acl(Code::AUTH_CREATE_ACL)),
        case(CLUSTER_UPDATE, acl(Code::AUTH_UPDATE_ACL)),
        case(CLUSTER_UPDATE, fields(Code::AUTH_DELETE_ACL, "subject=User:target resource=Topic:U")),
        case(READ_USERS, fields(Code::AUTH_GET_ACL, "subject=User:target")),
        case(READ_USERS, fields(Code::AUTH_LIST_ACL, "")),
        case(CLUSTER_UPDATE, fields(Code::UPDATE_AND_CREATE_ACL_CONFIG, "accessKey=account secretKey=a-password")),
        case(CLUSTER_UPDATE, fields(Code::DELETE_ACL_CONFIG, "accessKey=account")),
        case(CLUSTER_UPDATE, fields(Code::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG, ""))
            .answered(Answer::REQUEST_CODE_NOT_SUPPORTED),
        case(READ_USERS, fields(Code::GET_BROKER_CLUSTER_ACL_INFO, "")),
        case(CLUSTER_GET, fields(code::LEDGER_ACL_STATUS, "")),
        case(READ_USERS, body(code::LEDGER_ACL_TEST, test)),
        case(CLUSTER_GET, fields(code::LEDGER_ACL_OBSERVED, "")),
        case("Super", body(code::LEDGER_ACL_SET_MODE, json!({"mode": "enforce"}))),
        case("Super", body(code::LEDGER_ACL_MOVE, json!({"group": "broker-a"}))),
        case("Super", fields(code::LEDGER_ACL_RESEAL, "")),
        case("Super", body(code::LEDGER_ACL_IMPORT, json!({"users": [], "acls": []}))),
        case(CLUSTER_UPDATE, body(code::LEDGER_QUOTA_SET, json!({"subject": "User:target"}))),
        case(READ_USERS, fields(code::LEDGER_QUOTA_LIST, "")),
        case("Node", sync),
        case("Node", fields(code::LEDGER_CATALOGUE_COPY, "")),
        case("Node", fields(code::LEDGER_INHERIT_BOOKS, "")).answered(Answer::INVALID_PARAMETER),
        case("Node", fields(code::LEDGER_CATALOGUE_REPORT, "")).answered(Answer::INVALID_PARAMETER),
        case("Node", fields(code::LEDGER_GROUP_ORDER, "")).answered(Answer::INVALID_PARAMETER),
        case("Topic:T=Get|List", fields(code::LEDGER_CATALOGUE_TOPIC, "topic=T")),
        case("Topic:T=Get|List", body(code::LEDGER_SURVEY, json!(["T"]))),
        case(CLUSTER_GET, fields(code::LEDGER_CATALOGUE_ROWS, "")),
        case(CLUSTER_UPDATE, order(json!({"settings": {"values": {"retention_ms": ""}}}))),
        case("Group:ordered=Create", order(json!({"putConsumerGroup": {"group": "ordered", "change": {}}}))),
        case("Group:ordered=Delete", order(json!({"deleteConsumerGroup": {"group": "ordered"}}))),
        case("Topic:Ordered=Create", order(json!({"putTopic": {"topic": "Ordered", "groups": {}}}))),
        case(
            "Topic:Ordered=Create,Delete",
            order(json!({"putTopic": {"topic": "Ordered", "groups": {"none": short}}})),
        )
        .answered(Answer::INVALID_PARAMETER),
        case("Topic:Ordered=Delete", order(json!({"deleteTopic": {"topic": "Ordered", "groups": []}}))),
    ]
}
