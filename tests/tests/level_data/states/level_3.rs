//! The kinds of state that data format level 3 has added.

use std::time::Duration;

use anyhow::Result;
use ledgermq_protocol::extension::code::{
    LEDGER_CATALOGUE_TOPIC, LEDGER_LINK_STAGE, LEDGER_LINK_STATUS, LEDGER_OLD_MESSAGES, LEDGER_PLACEMENT,
    LEDGER_PURGE_TOPIC, LEDGER_QUOTA_LIST, LEDGER_QUOTA_SET, LEDGER_RESET_OFFSETS,
};
use ledgermq_protocol::link::{LinkState, Progress, Stage, Step};
use ledgermq_protocol::remoting::request_code::RequestCode as Code;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_tests::wire::Connection;
use serde_json::{Value, json};

use super::{
    Author, DAY_MS, code, create, field, messages, moved_to, position, pull, query, queue, send, tried_once, unique_key,
};
use crate::level_data::expected::When::{AtOnce, TenDaysLater};
use crate::level_data::expected::{Request, show_body};

/// Time in which a leader stores the differing filters of a consumer group. No request shows them.
const FILTERS_STORED: Duration = Duration::from_secs(2);

impl Author<'_> {
    /// Begins a link to RocketMQ and aborts it. The Raft group must still be empty.
    pub(in crate::level_data) fn aborted_link(&mut self) -> Result<()> {
        for (step, stage) in (1..).zip([Stage::Mirror, Stage::Aborting, Stage::Aborted]) {
            let state = LinkState { stage, run: 1, step, progress: Progress::default() };
            self.call_with(&Request::of_body(LEDGER_LINK_STAGE, ""), &Step::to(state).encode([].into_iter()))?;
        }
        let aborted = json!({"json": {"state": {"stage": "aborted", "run": 1, "step": 3}}});
        self.await_and_expect("an aborted link", Request::of_body(LEDGER_LINK_STATUS, ""), aborted)
    }

    pub(in crate::level_data) fn quotas(&mut self) -> Result<()> {
        let of_user = json!({"subject": "User:billing", "read": {"bytesPerSecond": 1 << 20}});
        let of_topic = json!({"subject": "Topic:plain", "send": {"messagesPerSecond": 2_000}});
        self.call(Request::of_body(LEDGER_QUOTA_SET, &of_user))?;
        self.call(Request::of_body(LEDGER_QUOTA_SET, &of_topic))?;
        let both = json!({"json": [of_user, of_topic]});
        self.expect(AtOnce, "quotas", Request::of_body(LEDGER_QUOTA_LIST, ""), both).eventually = true;
        Ok(())
    }

    pub(in crate::level_data) fn catalogued_topic(&mut self) -> Result<()> {
        self.call(create("catalogued"))?;
        let entry = Request::new(LEDGER_CATALOGUE_TOPIC, json!({"topic": "catalogued"}));
        let listed = json!({"json": {self.group: {}}});
        self.expect(AtOnce, "a topic in the catalogue", entry, listed).eventually = true;
        Ok(())
    }

    /// Checks that an added Raft group has taken a setting and a consumer group from the catalogue.
    pub(in crate::level_data) fn inherited_settings(&mut self) -> Result<()> {
        let groups = json!({"json": {"subscriptionGroupTable": {"everywhere": {}}}});
        let list = Request::of_body(Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "");
        self.await_and_expect("a consumer group from the catalogue", list, groups)?;
        let refused = code(ResponseCode::TOPIC_NOT_EXIST);
        self.expect(AtOnce, "a setting from the catalogue", send("unknown", "refused", ""), refused);
        Ok(())
    }

    pub(in crate::level_data) fn layout(&mut self, groups: &[&str]) {
        let active = json!({"state": "active", "members": vec![json!({"votes": true}); 3]});
        let groups = Value::from_iter(groups.iter().map(|name| (*name, active.clone())));
        let layout = json!({
            "balancing": {"paused": "an operator has asked for a pause"},
            "settings": {"copyBytesPerSecond": 7 << 20},
            "groups": groups,
        });
        let request = Request::of_body(LEDGER_PLACEMENT, "");
        self.expect(AtOnce, "the layout", request, json!({"json": {"layout": layout}})).eventually = true;
    }

    pub(in crate::level_data) fn expiring_messages(&mut self) -> Result<()> {
        self.call(create("expiring").with(json!({"attributes": format!("+retention.ms={DAY_MS}")})))?;
        self.call(send("expiring", "for a day", ""))?;
        self.expect(AtOnce, "a message within its topic's retention", pull("expiring", 0), messages(&["for a day"]));
        let first_offset = Request::new(Code::GET_MIN_OFFSET, queue("", "expiring"));
        self.expect(TenDaysLater, "a topic's retention deletes", first_offset, field("offset", 1)).eventually = true;
        Ok(())
    }

    pub(in crate::level_data) fn purged_messages(&mut self) -> Result<()> {
        self.topic("purged", &["purged 0", "purged 1", "spared"])?;
        let count = Request::of_body(LEDGER_OLD_MESSAGES, json!({"topic": "purged", "cutoff": "all"}));
        let mut purge = self.call(count)?["json"]["purge"].take();
        purge["firstOffsets"] = json!([2]);
        self.call(Request::of_body(LEDGER_PURGE_TOPIC, purge))?;
        self.expect(AtOnce, "a purged queue begins later", pull("purged", 0), moved_to(2));
        self.expect(AtOnce, "the message after a purge", pull("purged", 2), messages(&["spared"]));
        Ok(())
    }

    /// Lets a new consumer group pop from a topic's end. The state digest covers the stored start.
    pub(in crate::level_data) fn consumer_start(&mut self) -> Result<()> {
        self.topic("started", &[])?;
        self.consumer_group("starters")?;
        let pop = Request::new(Code::POP_MESSAGE, queue("starters", "started"))
            .with(json!({"maxMsgNums": 1, "invisibleTime": DAY_MS, "pollTime": 0, "initMode": 1}));
        self.await_and_expect("a consumer group that has started at the end", pop, code(ResponseCode::POLLING_TIMEOUT))
    }

    pub(in crate::level_data) fn reset_with_unacknowledged_message(&mut self) -> Result<()> {
        self.topic("rewound", &["unacknowledged"])?;
        self.consumer_group("rewinders")?;
        let pop = Request::new(Code::POP_MESSAGE, queue("rewinders", "rewound"))
            .with(json!({"maxMsgNums": 1, "invisibleTime": DAY_MS, "pollTime": 0, "initMode": 0}));
        self.call(pop.clone())?;
        // From level 4 on, only a reset by time is a replay at the queue's end.
        let reset = json!({"topic": "rewound", "group": "rewinders", "timeMs": 1_u64 << 42, "dryRun": false});
        self.call(Request::of_body(LEDGER_RESET_OFFSETS, reset))?;
        self.expect(TenDaysLater, "a reset keeps an unacknowledged message", pop, tried_once("unacknowledged"));
        Ok(())
    }

    /// Lets two members of a consumer group subscribe to different tags. The state digest covers
    /// the stored filters.
    pub(in crate::level_data) fn member_filters(&mut self) -> Result<()> {
        self.topic("filtered", &[])?;
        self.consumer_group("differing")?;
        let mut members = Vec::new();
        for tag in ["paid", "shipped"] {
            let subscription = json!({"topic": "filtered", "subString": tag, "subVersion": 1, "expressionType": "TAG"});
            let consumer = json!({
                "groupName": "differing", "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
                "subscriptionDataSet": [subscription],
            });
            let heartbeat = json!({"clientID": tag, "consumerDataSet": [consumer]}).to_string();
            let mut member = Connection::open(self.leader.address())?;
            member.call(Code::HEART_BEAT, &[], heartbeat.as_bytes())?.success("a heartbeat")?;
            members.push(member);
        }
        std::thread::sleep(FILTERS_STORED);
        Ok(())
    }

    /// Writes four log segments of 1 MiB for a topic that is kept for ever, and lets the log keep
    /// two. The first messages then exist only in the store.
    pub(in crate::level_data) fn history(&mut self) -> Result<()> {
        let body = |n: u8| vec![b'a' + n; 200_000];
        self.call(create("audit").with(json!({"attributes": "+retention.ms=-1"})))?;
        let mut receipts = Vec::new();
        for n in 0..16 {
            receipts.push(self.call_with(&send("audit", &n.to_string(), &format!("KEYS=audit-{n};")), &body(n))?);
        }
        self.configure("retention_bytes=2097152")?;
        let message = |n: u8| messages(&[&show_body(&body(n))]);
        let pull_one = |n: u8| pull("audit", u64::from(n)).with(json!({"maxMsgNums": 1}));
        for n in 0..16 {
            self.expect(AtOnce, &format!("message {n} of a topic with a history"), pull_one(n), message(n));
        }
        for (by, request) in [
            ("key", query("audit", "audit-3")),
            ("unique key", query("audit", &unique_key("3")).with(json!({"_UNIQUE_KEY_QUERY": true}))),
            ("id", Request::new(Code::VIEW_MESSAGE_BY_ID, json!({"offset": position(&receipts[3])?}))),
        ] {
            self.expect(AtOnce, &format!("a message of the history by its {by}"), request, message(3));
        }
        let first_offset = Request::new(Code::GET_MIN_OFFSET, queue("", "audit"));
        self.expect(AtOnce, "the first offset of a history", first_offset, field("offset", 0));
        self.expect(TenDaysLater, "the history stays", pull_one(0), message(0));
        Ok(())
    }
}
