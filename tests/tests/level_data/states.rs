//! Creates every kind of state in one Raft group through client requests, with the questions
//! (requests and expected responses) that verify it.
//!
//! When a data format level adds a kind of state, add it here. The requests must also work against
//! released programs.

mod level_3;

use std::io::Write;

use anyhow::{Context, Result, ensure};
use ledgermq_protocol::extension::code::{
    LEDGER_HALF_MESSAGES, LEDGER_PRUNE_GROUPS, LEDGER_RAFT_STATUS, LEDGER_RENEW_POPS, LEDGER_RESET_OFFSETS,
};
use ledgermq_protocol::message::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_ROLLBACK};
use ledgermq_protocol::remoting::request_code::RequestCode as Code;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that};
use ledgermq_tests::load::pull_fields;
use ledgermq_tests::wire::{Connection, send_fields};
use serde_json::{Value, json};

use super::expected::When::{self, AtOnce, TenDaysLater};
use super::expected::{Question, Request, show_body};

const PRODUCERS: &str = "producers";
const DAY_MS: u64 = 86_400_000;

/// A client that writes state to one Raft group's leader, and collects the requests and expected
/// responses that verify it.
pub(super) struct Author<'a> {
    group: &'a str,
    leader: Connection,
    questions: &'a mut Vec<Question>,
}

impl<'a> Author<'a> {
    pub(super) fn of(cluster: &Cluster, group: &'a str, questions: &'a mut Vec<Question>) -> Result<Author<'a>> {
        Ok(Author { group, leader: Connection::open(&cluster.await_leading(group)?)?, questions })
    }

    /// Sends a request, expects success, and returns the response.
    fn call(&mut self, request: Request) -> Result<Value> {
        self.call_with(&request, request.body.as_bytes())
    }

    fn call_with(&mut self, request: &Request, body: &[u8]) -> Result<Value> {
        let answer = request.call(&mut self.leader, body)?;
        ensure!(answer["code"] == 0, "{}: request {} {:?}: {answer}", self.group, request.code, request.fields);
        Ok(answer)
    }

    fn expect(&mut self, when: When, what: &str, request: Request, answer: Value) -> &mut Question {
        let (group, what) = (self.group.to_owned(), what.to_owned());
        self.questions.push(Question { group, when, what, answer, request, eventually: false });
        self.questions.last_mut().unwrap()
    }

    /// Waits until the broker's background work produces `answer`, and records it as the expected
    /// response to `request`.
    fn await_and_expect(&mut self, what: &str, request: Request, answer: Value) -> Result<()> {
        let leader = self.leader.address().to_owned();
        let question = self.expect(AtOnce, what, request, answer);
        question.eventually = true;
        question.ask(|| Ok(leader.clone()))?;
        question.eventually = false;
        Ok(())
    }

    /// Makes a topic of one queue with these messages.
    fn topic(&mut self, topic: &str, bodies: &[&str]) -> Result<()> {
        self.call(create(topic))?;
        bodies.iter().try_for_each(|body| self.call(send(topic, body, "")).map(drop))?;
        let end = Request::new(Code::GET_MAX_OFFSET, queue("", topic));
        let is_applied = || Ok(self.call(end.clone())?["fields"]["offset"] == json!(bodies.len().to_string()));
        await_that("the messages can be read", PATIENCE, is_applied).map(drop)
    }

    fn consumer_group(&mut self, name: &str) -> Result<()> {
        let config = json!({"groupName": name, "retryMaxTimes": 5});
        self.call(Request::of_body(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, config)).map(drop)
    }

    fn configure(&mut self, setting: &str) -> Result<()> {
        self.call(Request::of_body(Code::UPDATE_BROKER_CONFIG, format!("ledgermq.{setting}"))).map(drop)
    }

    pub(super) fn settings(&mut self) -> Result<()> {
        self.configure("retention_ms=0")?;
        self.configure("auto_create_topics=false")?;
        let refused = code(ResponseCode::TOPIC_NOT_EXIST);
        self.expect(AtOnce, "a setting changed at run time", send("unknown", "refused", ""), refused);
        Ok(())
    }

    pub(super) fn delayed_messages(&mut self) -> Result<()> {
        let delayed = |body, ms: u64| send("delayed", body, &format!("TIMER_DELAY_MS={ms};"));
        let recall = |sent: Value| {
            let fields = json!({"topic": "delayed", "recallHandle": sent["fields"]["recallHandle"]});
            Request::new(Code::RECALL_MESSAGE, fields)
        };
        self.topic("delayed", &[])?;
        self.call(delayed("in five days", 5 * DAY_MS))?;
        self.call(send("delayed", "in two hours", "DELAY=18;"))?;
        let recalled = self.call(delayed("recalled", DAY_MS))?;
        self.call(recall(recalled))?;
        let distant = self.call(delayed("in thirty days", 30 * DAY_MS))?;
        let due = messages(&["delivered", "in two hours", "in five days"]);
        self.expect(TenDaysLater, "delayed messages come when due", pull("delayed", 0), due).eventually = true;
        self.expect(TenDaysLater, "an old handle recalls its message", recall(distant), code(0));
        Ok(())
    }

    /// Sends a half message and returns the request that commits it.
    fn half(&mut self, body: &str, immune_s: u64) -> Result<Request> {
        let properties = format!("TRAN_MSG=true;PGROUP={PRODUCERS};CHECK_IMMUNITY_TIME_IN_SECONDS={immune_s};");
        let sent = self.call(send("halves", body, &properties).with(json!({"f": 4})))?;
        let fields = json!({
            "producerGroup": PRODUCERS, "tranStateTableOffset": sent["fields"]["queueOffset"],
            "commitLogOffset": position(&sent)?, "commitOrRollback": TRANSACTION_COMMIT,
        });
        Ok(Request::new(Code::END_TRANSACTION, fields))
    }

    pub(super) fn half_messages(&mut self) -> Result<()> {
        self.topic("halves", &[])?;
        // Send two half messages whose transaction checks are never answered. One is not checked
        // for a day; the other soon reaches the check limit.
        let (open, parked) = (self.half("open", 86_400)?, self.half("parked", 1)?);
        let waiting = json!({"json": {"messages": [
            {"uniqueKey": unique_key("open"), "producerGroup": PRODUCERS, "checks": 0},
            {"uniqueKey": unique_key("parked"), "checks": 2, "nextCheckMs": null},
        ]}});
        let list = Request::of_body(LEDGER_HALF_MESSAGES, json!({"max": 9}));
        self.await_and_expect("an open and a parked half message", list, waiting)?;
        self.expect(TenDaysLater, "the open half message is committed", open, code(0));
        self.expect(TenDaysLater, "the parked half message is committed", parked, code(0));
        self.expect(TenDaysLater, "both are visible", pull("halves", 0), messages(&["committed", "open", "parked"]));
        Ok(())
    }

    /// Creates delayed and half messages that are no longer pending. Call this method after
    /// [`Self::truncated_log`], or retention would delete them.
    pub(super) fn ended_waits(&mut self) -> Result<()> {
        self.call(send("delayed", "delivered", "TIMER_DELAY_MS=100;"))?;
        self.await_and_expect("delayed messages wait", pull("delayed", 0), messages(&["delivered"]))?;
        let (committed, rolled_back) = (self.half("committed", 86_400)?, self.half("rolled back", 86_400)?);
        self.call(committed)?;
        self.call(rolled_back.with(json!({"commitOrRollback": TRANSACTION_ROLLBACK})))?;
        self.expect(AtOnce, "only the committed message is visible", pull("halves", 0), messages(&["committed"]));
        Ok(())
    }

    /// Writes four log segments of 1 MiB and lets retention delete two. This copies the pending
    /// delayed and half messages to the log's end, and makes the key index store a batch of keys.
    pub(super) fn truncated_log(&mut self) -> Result<()> {
        let body = |n: u8| vec![b'a' + n; 200_000];
        self.topic("large", &[])?;
        for n in 0..16 {
            self.call_with(&send("large", &n.to_string(), &format!("KEYS=large-{n};")), &body(n))?;
        }
        self.configure("retention_bytes=2097152")?;
        self.await_and_expect("a queue that begins later", pull("large", 0), moved_to(10))?;
        self.configure("retention_bytes=0")?;
        let (first, kept) = (pull("large", 10).with(json!({"maxMsgNums": 1})), |n| messages(&[&show_body(&body(n))]));
        self.expect(AtOnce, "the first message that is kept", first.clone(), kept(10));
        self.expect(AtOnce, "a key in a stored run of the index", query("large", "large-14"), kept(14));
        self.expect(TenDaysLater, "nothing goes by age", first, kept(10));
        Ok(())
    }

    pub(super) fn membership(&mut self, voters: &[u64]) {
        let status = json!({"json": {"groups": vec![json!({"voters": voters, "learners": [], "joint": false}); 2]}});
        self.expect(AtOnce, "a replaced member in both groups", Request::of_body(LEDGER_RAFT_STATUS, ""), status);
    }

    pub(super) fn plain_messages(&mut self) -> Result<()> {
        self.topic("plain", &["plain"])?;
        let tagged = self.call(send("plain", "tagged ☃", "TAGS=偶数;KEYS=ключ other;n=7;").with(json!({"h": 42})))?;
        let binary: Vec<u8> = (0..=255).collect();
        self.call_with(&send("plain", "binary", ""), &binary)?;
        let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::default());
        zlib.write_all(b"compressed")?;
        self.call_with(&send("plain", "compressed", "").with(json!({"f": 0x301})), &zlib.finish()?)?;
        let batch = Request { code: Code::SEND_BATCH_MESSAGE, ..send("plain", "batch", "") }.with(json!({"m": true}));
        self.call_with(&batch, &["batch 1", "batch 2"].map(batch_element).concat())?;
        let all = messages(&["plain", "tagged ☃", &show_body(&binary), "compressed", "batch 1", "batch 2"]);
        self.expect(AtOnce, "messages of all sorts", pull("plain", 0), all);
        for (by, request) in [
            ("tag", pull("plain", 0).with(json!({"subscription": "偶数"}))),
            ("property", pull("plain", 0).with(json!({"subscription": "n = 7", "expressionType": "SQL92"}))),
            ("key", query("plain", "ключ")),
            ("unique key", query("plain", &unique_key("tagged ☃")).with(json!({"_UNIQUE_KEY_QUERY": true}))),
            ("id", Request::new(Code::VIEW_MESSAGE_BY_ID, json!({"offset": position(&tagged)?}))),
        ] {
            self.expect(AtOnce, &format!("a message by its {by}"), request, messages(&["tagged ☃"]));
        }
        self.expect(TenDaysLater, "a queue goes on at its end", send("plain", "new", ""), field("queueOffset", 6));

        let settings = json!({"readQueueNums": 3, "writeQueueNums": 3, "attributes": "+message.type=PRIORITY"});
        self.call(create("urgent").with(settings))?;
        self.call(send("urgent", "urgent", "_SYS_MSG_PRIORITY_=2;"))?;
        let last_queue = pull("urgent", 0).with(json!({"queueId": 2}));
        self.expect(AtOnce, "a message with a priority", last_queue, messages(&["urgent"]));
        let settings = json!({"json": {"readQueueNums": 3, "attributes": {"message.type": "PRIORITY"}}});
        let config = Request::new(Code::GET_TOPIC_CONFIG, json!({"topic": "urgent"}));
        self.expect(AtOnce, "the settings of a topic", config, settings);
        Ok(())
    }

    pub(super) fn dedup(&mut self) -> Result<()> {
        // Give each Raft group its own topic name, because a deduplicating topic can exist in only
        // one group.
        let topic = format!("once-{}", self.group);
        self.call(create(&topic).with(json!({"attributes": format!("+dedup=true,+dedup.window.ms={DAY_MS}")})))?;
        self.call(send(&topic, "first", ""))?;
        self.call(send(&topic, "second", ""))?;
        self.expect(AtOnce, "a repeated send gets its old offset", send(&topic, "second", ""), field("queueOffset", 1));
        self.expect(AtOnce, "a repeated send stores nothing", pull(&topic, 0), messages(&["first", "second"]));
        Ok(())
    }

    pub(super) fn deletions(&mut self) -> Result<()> {
        self.consumer_group("readers")?;
        for topic in ["deleted", "recreated"] {
            self.topic(topic, &["old 1", "old 2"])?;
            self.call(commit("readers", topic, 2))?;
            self.call(Request::new(Code::DELETE_TOPIC_IN_BROKER, json!({"topic": topic})))?;
        }
        self.topic("recreated", &["new"])?;
        self.expect(AtOnce, "a deleted topic", pull("deleted", 0), code(ResponseCode::TOPIC_NOT_EXIST));
        self.expect(AtOnce, "a recreated topic", pull("recreated", 0), messages(&["new"]));
        let none = code(ResponseCode::QUERY_NOT_FOUND);
        self.expect(AtOnce, "offsets went with the old topic", committed("readers", "recreated"), none);
        self.consumer_group("gone")?;
        self.call(Request::new(Code::DELETE_SUBSCRIPTIONGROUP, json!({"groupName": "gone", "cleanOffset": true})))?;
        self.consumer_group("kept")?;
        let groups = json!({"json": {"subscriptionGroupTable": {"gone": null, "kept": {"retryMaxTimes": 5}}}});
        let list = Request::of_body(Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "");
        self.expect(AtOnce, "a consumer group's settings, and a deleted group", list, groups);
        Ok(())
    }

    pub(super) fn offsets(&mut self) -> Result<()> {
        self.topic("read", &["0", "1", "2", "3"])?;
        for group in ["readers", "reset", "resumed"] {
            self.consumer_group(group)?;
            self.call(commit(group, "read", 3))?;
        }
        for group in ["reset", "resumed"] {
            let reset = json!({"topic": "read", "group": group, "queue": {"id": 0, "offset": 1}, "dryRun": false});
            self.call(Request::of_body(LEDGER_RESET_OFFSETS, reset))?;
        }
        let pull_as = |group, from| pull("read", from).with(queue(group, "read"));
        self.call(committed("resumed", "read"))?;
        self.call(pull_as("resumed", 1))?;
        self.expect(AtOnce, "a committed offset", committed("readers", "read"), field("offset", 3));
        self.expect(AtOnce, "a reset that waits", pull_as("reset", 3), moved_to(1));
        self.expect(AtOnce, "a reset that was taken up", pull_as("resumed", 3), messages(&["3"]));
        Ok(())
    }

    pub(super) fn failed_messages(&mut self) -> Result<()> {
        self.topic("failed", &[])?;
        self.consumer_group("failing")?;
        for (body, level) in [("dead", -1), ("retried", 18)] {
            let sent = self.call(send("failed", body, ""))?;
            let fields = json!({"group": "failing", "offset": position(&sent)?, "delayLevel": level});
            self.call(Request::new(Code::CONSUMER_SEND_MSG_BACK, fields))?;
        }
        self.expect(AtOnce, "a dead letter", pull("%DLQ%failing", 0), tried_once("dead"));
        let retries = pull("%RETRY%failing", 0);
        self.expect(AtOnce, "a retry waits", retries.clone(), code(ResponseCode::PULL_NOT_FOUND));
        self.expect(TenDaysLater, "the retry comes", retries, tried_once("retried")).eventually = true;
        Ok(())
    }

    pub(super) fn popped_messages(&mut self) -> Result<()> {
        self.topic("popped", &["acknowledged", "acknowledged late", "prolonged"])?;
        for group in ["poppers", "in-order"] {
            self.consumer_group(group)?;
            let mode = json!({"topic": "popped", "consumerGroup": group, "mode": "POP", "popShareQueueNum": 0});
            self.call(Request::of_body(Code::SET_MESSAGE_REQUEST_MODE, mode))?;
        }
        let pop = Request::new(Code::POP_MESSAGE, queue("poppers", "popped"))
            .with(json!({"maxMsgNums": 32, "invisibleTime": DAY_MS, "pollTime": 0, "initMode": 0}));
        let (popped, broker) = (self.call(pop.clone())?, self.group);
        let popped_ms = popped["fields"]["popTime"].as_str().context("a pop without a time")?;
        let with_receipt = |code, offset: u64| {
            let receipt = format!("0 {popped_ms} {DAY_MS} 0 0 {broker} 0 {offset}");
            Request::new(code, queue("poppers", "popped")).with(json!({"offset": offset, "extraInfo": receipt}))
        };
        self.call(with_receipt(Code::ACK_MESSAGE, 0))?;
        self.call(with_receipt(Code::CHANGE_MESSAGE_INVISIBLETIME, 2).with(json!({"invisibleTime": 2 * DAY_MS})))?;
        let ordered = pop.clone().with(json!({"consumerGroup": "in-order", "order": true, "maxMsgNums": 1}));
        self.call(ordered.clone().with(json!({"attemptId": "first"})))?;
        self.expect(AtOnce, "popped messages are invisible", pop.clone(), code(ResponseCode::POLLING_TIMEOUT));
        self.expect(AtOnce, "an ordered pop holds its queue", ordered, code(ResponseCode::POLLING_TIMEOUT));
        self.expect(TenDaysLater, "an old receipt counts", with_receipt(Code::ACK_MESSAGE, 1), code(0));
        // This request also waits until earlier entries are applied: a POP acknowledgement gets its
        // response before it is applied.
        self.expect(TenDaysLater, "the offset of a popping group", committed("poppers", "popped"), field("offset", 3));
        self.expect(TenDaysLater, "the unacknowledged message comes again", pop, tried_once("prolonged"));

        let asker = json!({
            "topic": "popped", "consumerGroup": "poppers", "clientId": "c", "strategyName": "AVG",
            "messageModel": "BROADCASTING",
        });
        let modes = json!({"json": {"messageQueueAssignments": [{"mode": "POP"}, {"mode": "POP"}]}});
        self.expect(AtOnce, "a group pops", Request::of_body(Code::QUERY_ASSIGNMENT, asker), modes).eventually = true;
        Ok(())
    }

    pub(super) fn users(&mut self) -> Result<()> {
        let user = |code| Request::new(code, json!({"username": "billing"}));
        let info = json!({"username": "billing", "password": "the password of billing", "userType": "Normal"});
        let create = Request { body: info.to_string(), ..user(Code::AUTH_CREATE_USER) };
        // The nodes have just started, and first agree on the group that orders changes of users.
        await_that("a user is created", PATIENCE, || Ok(self.call(create.clone()).is_ok()))?;
        let entries = json!([{"resource": "Topic:plain", "actions": ["Sub"], "decision": "Allow"}]);
        let rights = json!({"subject": "User:billing", "policies": [{"entries": entries}]});
        let subject = json!({"subject": "User:billing"});
        self.call(Request::of_body(Code::AUTH_CREATE_ACL, &rights).with(subject.clone()))?;
        let shown = json!({"json": {"username": "billing", "userType": "Normal"}});
        self.expect(AtOnce, "a user", user(Code::AUTH_GET_USER), shown).eventually = true;
        let shown = json!({"json": rights});
        self.expect(AtOnce, "a user's rights", Request::new(Code::AUTH_GET_ACL, subject), shown).eventually = true;
        Ok(())
    }

    pub(super) fn pruned_groups(&mut self) -> Result<()> {
        // Only a group with the default settings can be pruned.
        self.call(Request::of_body(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, json!({"groupName": "pruned"})))?;
        let prune = Request::of_body(LEDGER_PRUNE_GROUPS, json!({"unusedForMs": 1, "delete": ["pruned"]}));
        let list = Request::of_body(Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "");
        await_that("an unused group is pruned", PATIENCE, || {
            self.call(prune.clone())?;
            Ok(self.call(list.clone())?["json"]["subscriptionGroupTable"]["pruned"].is_null())
        })?;
        self.expect(AtOnce, "a pruned group", list, json!({"json": {"subscriptionGroupTable": {"pruned": null}}}));
        Ok(())
    }

    pub(super) fn renewed_pops(&mut self) -> Result<()> {
        self.topic("renewed", &["renewed"])?;
        self.consumer_group("renewers")?;
        let pop = Request::new(Code::POP_MESSAGE, queue("renewers", "renewed"))
            .with(json!({"maxMsgNums": 1, "invisibleTime": 5_000, "pollTime": 0, "initMode": 0}));
        let popped = self.call(pop.clone())?;
        let popped_ms = popped["fields"]["popTime"].as_str().context("a pop without a time")?.parse()?;
        // The body is protobuf: one receipt for offset 0 of queue 0, and the new invisible time.
        let receipt = [&[0x18][..], &varint(popped_ms)].concat();
        let body = [&[0x0A, receipt.len() as u8][..], &receipt, &[0x10], &varint(DAY_MS / 2)].concat();
        let fields = [("consumerGroup", "renewers".to_owned()), ("topic", "renewed".to_owned())];
        ensure!(self.leader.call(LEDGER_RENEW_POPS, &fields, &body)?.success("a renewal")?.body == [0]);
        self.expect(TenDaysLater, "a renewed message comes again", pop, tried_once("renewed"));
        Ok(())
    }

    pub(super) fn locks(&mut self) -> Result<()> {
        self.topic("locked", &[])?;
        self.call(send("locked", "ordered", "__SHARDINGKEY=k;"))?;
        self.expect(AtOnce, "an ordered message", pull("locked", 0), messages(&["ordered"]));
        let queues = json!([{"topic": "locked", "brokerName": self.group, "queueId": 0}]);
        let by = |client: &str, code| {
            Request::of_body(code, json!({"consumerGroup": "readers", "clientId": client, "mqSet": queues}))
        };
        let rival = by("rival", Code::LOCK_BATCH_MQ);
        self.call(rival.clone())?;
        self.call(by("rival", Code::UNLOCK_BATCH_MQ))?;
        self.call(by("holder", Code::LOCK_BATCH_MQ))?;
        self.expect(TenDaysLater, "the lease has ended", rival.clone(), json!({"json": {"lockOKMQSet": queues}}));
        self.expect(AtOnce, "a lock keeps a rival out", rival, json!({"json": {"lockOKMQSet": []}}));
        // A queue lock's lease lasts only a minute, so move the request that checks the lock to the
        // front of the list of requests.
        self.questions.rotate_right(1);
        Ok(())
    }
}

fn queue(group: &str, topic: &str) -> Value {
    json!({"consumerGroup": group, "topic": topic, "queueId": 0})
}

fn create(topic: &str) -> Request {
    let fields = json!({"topic": topic, "readQueueNums": 1, "writeQueueNums": 1, "perm": 6});
    Request::new(Code::UPDATE_AND_CREATE_TOPIC, fields)
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

fn unique_key(body: &str) -> String {
    format!("{:032X}", crc32fast::hash(body.as_bytes()))
}

/// The properties of a message; `more` is written as `NAME=value;`.
fn properties(body: &str, more: &str) -> String {
    format!("UNIQ_KEY={};{more}", unique_key(body)).replace('=', "\u{1}").replace(';', "\u{2}")
}

fn send(topic: &str, body: &str, more: &str) -> Request {
    let fields = send_fields(PRODUCERS, topic, 0, &properties(body, more));
    Request::of_body(Code::SEND_MESSAGE_V2, body).with(Value::from_iter(fields))
}

fn batch_element(body: &str) -> Vec<u8> {
    let properties = properties(body, "");
    let head = [22 + body.len() + properties.len(), 0, 0, 0, body.len()].map(|word| (word as u32).to_be_bytes());
    [head.as_flattened(), body.as_bytes(), &(properties.len() as u16).to_be_bytes(), properties.as_bytes()].concat()
}

/// Returns the physical offset from the response to a send.
fn position(sent: &Value) -> Result<u64> {
    let hex = sent["fields"]["msgId"].as_str().and_then(|id| id.get(16..)).context("a send without an id")?;
    Ok(u64::from_str_radix(hex, 16)?)
}

fn pull(topic: &str, from: u64) -> Request {
    Request::new(Code::PULL_MESSAGE, Value::from_iter(pull_fields(topic, 0, from)))
}

fn query(topic: &str, key: &str) -> Request {
    let fields = json!({"topic": topic, "key": key, "maxNum": 32, "beginTimestamp": 0, "endTimestamp": i64::MAX});
    Request::new(Code::QUERY_MESSAGE, fields)
}

fn commit(group: &str, topic: &str, offset: u64) -> Request {
    Request::new(Code::UPDATE_CONSUMER_OFFSET, queue(group, topic)).with(json!({"commitOffset": offset}))
}

fn committed(group: &str, topic: &str) -> Request {
    Request::new(Code::QUERY_CONSUMER_OFFSET, queue(group, topic)).with(json!({"setZeroIfNotFound": false}))
}

fn code(code: i32) -> Value {
    json!({"code": code})
}

fn field(name: &str, value: u64) -> Value {
    json!({"code": 0, "fields": {name: value.to_string()}})
}

fn moved_to(offset: u64) -> Value {
    json!({"code": ResponseCode::PULL_OFFSET_MOVED, "fields": {"nextBeginOffset": offset.to_string()}})
}

fn messages(bodies: &[&str]) -> Value {
    json!({"messages": bodies.iter().map(|body| json!({"body": body})).collect::<Value>()})
}

fn tried_once(body: &str) -> Value {
    json!({"messages": [{"body": body, "tries": 1}]})
}
