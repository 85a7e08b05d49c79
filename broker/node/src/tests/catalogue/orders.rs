//! Orders take effect at most once and never late, however a Raft group is down. The catalogue
//! alone says where a topic lives.

use ledgermq_catalogue::Planned;
use ledgermq_protocol::acl::{Quota, QuotaSubject, Rates};
use ledgermq_protocol::extension::field;

use super::*;

/// The ways in which a Raft group can be down.
#[derive(Debug, Clone, Copy)]
enum Outage {
    Unlisted,
    Leaderless,
    Frozen,
}

impl Groups {
    /// Adds the group `e` with three members, and returns the two that the other helpers ignore.
    async fn add_group_of_three(&mut self) -> Vec<BrokerNode> {
        let mut others = Vec::new();
        for (member, mut config) in
            born_group(&self.dir.path().join("e"), self.cluster_id, "e", 3, LEVEL).into_iter().enumerate()
        {
            config.namesrv = vec![self.namesrv.local_addr().to_string()];
            config.acl.ordering_group = Some("b".to_owned());
            match member {
                0 => drop(self.configs.insert("e", config)),
                _ => others.push(BrokerNode::start(config).await.unwrap()),
            }
        }
        self.up("e").await;
        self.await_imported().await;
        others
    }

    async fn plan(&self, id: u64) -> Planned {
        let survey = catalogue::survey(&self.cluster, &[]).await.unwrap();
        Planned { id, basis: survey.basis.clone().unwrap(), windows: survey.windows.clone() }
    }

    /// Sends an order to `c`, as a socket that has kept it would.
    async fn deliver(&self, order: &Order, planned: &Planned) -> catalogue::Outcome {
        let request = RemotingCommand::request(code::LEDGER_CATALOGUE_ORDER, 0)
            .with_ext(field::PLANNED, &serde_json::to_string(planned).unwrap())
            .with_body(serde_json::to_vec(order).unwrap());
        let response = self.client("c").await.ask(request).await;
        assert_eq!(response.code, ResponseCode::SUCCESS, "{:?}", response.remark);
        serde_json::from_slice(&response.body).unwrap()
    }

    /// Runs each kind of command, and returns what they report.
    async fn run_commands(&self) -> Vec<String> {
        let (cluster, mut results) = (&self.cluster, Vec::new());
        results.push(format!("config {:?}", self.keep_days(None, 90).await));
        results.push(format!("settings {:?}", settings::list(cluster, None).await.unwrap().into_keys()));
        for (topic, queues) in [("New", 2), ("Old", 3)] {
            let change = topics::Change { queues: Some(queues), ..Default::default() };
            let saved = topics::Plan::save(cluster, topic, &change).await.unwrap().execute(cluster).await.unwrap();
            results.push(format!("create {:?} {:?}", saved.brokers, saved.unreached.down));
        }
        let saved = consumer_groups::save(cluster, "shipping", &Change::default()).await.unwrap();
        results.push(format!("set {:?} {:?}", saved.done, saved.down));
        results.push(format!("list {:?}", consumer_groups::list(cluster, Some("shipping"), &[]).await.unwrap()[0].0));
        let deletion = Deletion::plan(cluster, &["shipping".to_owned()], false).await.unwrap();
        deletion.execute(cluster, |group| results.push(format!("deleted {group}"))).await.unwrap();
        let deletion = topics::Deletion::plan(cluster, &["Old".to_owned(), "Typo".to_owned()]).await.unwrap();
        let on_deleted =
            |topic: &str, left: &topics::Unreached| results.push(format!("deleted {topic} {:?}", left.down));
        let error = deletion.execute(cluster, on_deleted).await.unwrap_err();
        results.push(error.to_string());
        results
    }
}

async fn commands_during(outage: Outage) {
    let mut groups = Groups::start(LEVEL, false).await;
    let mut others = groups.add_group_of_three().await;
    let placed = Group { state: GroupState::Active, ..Group::default() };
    let layout = Layout {
        groups: ["b", "c", "d", "e"].map(|name| (name.to_owned(), placed.clone())).into(),
        ..Layout::default()
    };
    let rows = vec![("layout".to_owned(), Some(serde_json::to_vec(&layout).unwrap().into()))];
    groups.nodes["b"].host().keeper().edit_catalogue(&groups.replica("b"), |_| Ok(rows)).await.unwrap();
    groups.order(put_topic("Old", 1, &["b", "c", "d", "e"])).await;
    match outage {
        Outage::Frozen => {
            for node in others.iter().chain([&groups.nodes["e"]]) {
                assert!(node.replicas()[0].faults.play(Fault::Mute, FAULT_TIME_MAX));
            }
        }
        Outage::Unlisted | Outage::Leaderless => {
            for node in others.drain(..) {
                node.stop().await.unwrap();
            }
            await_that("the group has no leader", || groups.replica("e").role().leader.is_none()).await;
        }
    }
    if let Outage::Unlisted = outage {
        groups.down("e").await;
    }
    let expected = [
        r#"config ["e"]"#,
        r#"settings ["b", "c", "d"]"#,
        r#"create [] ["e"]"#,
        r#"create [] ["e"]"#,
        r#"set ["b", "c", "d"] ["e"]"#,
        r#"list ["b", "c", "d"]"#,
        "deleted shipping",
        r#"deleted Old ["e"]"#,
        "topic Typo does not exist",
    ];
    assert_eq!(groups.run_commands().await, expected, "{outage:?}");
    for node in others {
        node.stop().await.unwrap();
    }
    groups.stop().await;
}

/// An operator must not need to know in which way a Raft group is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_do_the_same_however_a_group_is_down() {
    tokio::join!(
        commands_during(Outage::Unlisted),
        commands_during(Outage::Leaderless),
        commands_during(Outage::Frozen)
    );
}

/// A deletion that a socket has kept must not hit the next topic of that name, with the ordering
/// group or without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_order_changes_nothing() {
    for has_orderer in [true, false] {
        let mut groups = Groups::start(LEVEL, false).await;
        groups.order(put_topic("T", 1, &["c"])).await;
        groups.await_rest().await;
        if !has_orderer {
            groups.down("b").await;
        }
        let (deletion, kept) =
            (Order::DeleteTopic { topic: "T".to_owned(), groups: vec!["c".to_owned()] }, groups.plan(7).await);
        for order in [&deletion, &put_topic("T", 2, &["c"])] {
            assert_eq!(catalogue::order(&groups.cluster, order).await.unwrap().done, ["c"]);
        }
        groups.client("c").await.produce("T", 0, "acknowledged", "").await;
        for order in [&deletion, &put_topic("T", 5, &["c"])] {
            let late = Planned { windows: groups.plan(7).await.windows, ..kept.clone() };
            assert_eq!(groups.deliver(order, &late).await.outdated, [Item::Topic("T".to_owned())]);
        }
        assert_eq!(
            (groups.queues("c", "T"), groups.replica("c").tables().topic("T").unwrap().messages()),
            (Some(2), 1)
        );
        groups.stop().await;
    }
}

/// A send to a group that lacks a topic must not give the topic a second home.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_send_creates_no_topic_that_lives_elsewhere() {
    let mut groups = Groups::start(LEVEL, false).await;
    groups.order(put_topic("T", 1, &["d"])).await;
    groups.await_rest().await;
    groups.down("d").await;
    let refused = groups.client("c").await.ask(send_request("T", 0, b"payment", "")).await;
    assert_ne!(refused.code, ResponseCode::SUCCESS);
    assert_eq!(groups.queues("c", "T"), None);
    groups.stop().await;
}

/// The route of a new topic must not grow by one group at a time, because each growth moves keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_send_creates_its_topic_in_all_groups() {
    let groups = Groups::start(LEVEL, false).await;
    groups.client("c").await.produce("T", 0, "created", "").await;
    let has_all = || ["b", "d"].iter().all(|name| groups.queues(name, "T") == groups.queues("c", "T"));
    await_that("all groups have the topic", has_all).await;
    groups.stop().await;
}

/// No request of a consumer with a misspelt group may create that group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_consumer_group_can_be_refused() {
    let groups = Groups::start(LEVEL, false).await;
    groups.order(put_topic("T", 1, &["c"])).await;
    groups
        .order(Order::Settings {
            values: [("auto_create_groups".to_owned(), "false".to_owned())].into(),
            keeps_pause: false,
        })
        .await;
    groups.client("c").await.produce("T", 0, "payment", "").await;
    let about = |code| {
        let request = RemotingCommand::request(code, 0).with_ext("consumerGroup", "biling");
        request.with_ext("topic", "T").with_ext("queueId", "0")
    };
    let mut pull = about(RequestCode::PULL_MESSAGE).with_ext("maxMsgNums", "1").with_ext("sysFlag", "0");
    for field in ["queueOffset", "commitOffset", "suspendTimeoutMillis", "subVersion"] {
        pull = pull.with_ext(field, "0");
    }
    let mut client = groups.client("c").await;
    client.ask(about(RequestCode::QUERY_CONSUMER_OFFSET)).await;
    assert_eq!(client.ask(pull).await.code, ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST);
    assert_eq!(groups.is_ordered("c", "biling"), None);
    groups.stop().await;
}

/// A send that a deduplicating topic confirms as a repeat must stay readable after a late deletion.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_deletion_takes_no_message_that_a_repeat_relies_on() {
    let mut groups = Groups::start(LEVEL, false).await;
    let dedup = topics::Change { brokers: vec!["d".to_owned()], dedup: true, queues: Some(2), ..Default::default() };
    topics::Plan::save(&groups.cluster, "T", &dedup).await.unwrap().execute(&groups.cluster).await.unwrap();
    let pay = async |groups: &Groups, id: &str| {
        let properties = format!("UNIQ_KEY\u{1}{id}\u{2}KEYS\u{1}{id}\u{2}");
        groups.client("d").await.change(send_request("T", 0, b"payment", &properties)).await;
    };
    pay(&groups, "old").await;
    groups.await_rest().await;
    groups.recreate_topic_unseen().await;
    pay(&groups, "old").await;
    assert_eq!(groups.replica("d").tables().topic("T").unwrap().messages(), 1, "the send is a repeat");
    ["b", "c"].into_iter().for_each(|name| groups.replica(name).faults.end());
    let is_pending = || StoredRows(groups.replica("b").tables()).entry(&Item::Topic("T".to_owned())).deletion_in("d");
    await_that("the group has followed", || is_pending().is_none()).await;
    assert_eq!(groups.replica("d").tables().topic("T").unwrap().messages(), 1);
    groups.stop().await;
}

/// A deletion whose preview was shown for an earlier generation must fail, however young it is. One
/// whose topic is gone has its result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planned_deletion_spares_the_next_generation() {
    let (groups, names) = (Groups::start(LEVEL, false).await, ["T".to_owned()]);
    groups.order(put_topic("T", 1, &["c"])).await;
    let deletion = topics::Deletion::plan(&groups.cluster, &names).await.unwrap();
    groups.order(delete_topic("T")).await;
    deletion.execute(&groups.cluster, |_, _| {}).await.unwrap();
    groups.order(put_topic("T", 1, &["c"])).await;
    let refusal = deletion.execute(&groups.cluster, |_, _| panic!("nothing is deleted")).await.unwrap_err();
    assert!(matches!(refusal, ledgermq_admin::Error::ChangedMeanwhile(_)), "{refusal}");
    assert_eq!(groups.queues("c", "T"), Some(1));
    groups.stop().await;
}

/// An operator who revokes a right to be safe must also stop a grant that is still on its way.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_without_effect_stops_an_older_one() {
    let groups = Groups::start(LEVEL, true).await;
    let version = || groups.replica("b").guard.table().unwrap().version().to_string();
    let quota = |limit| Quota { subject: QuotaSubject::Topic("T".to_owned()), send: limit, read: Rates::UNLIMITED };
    let mut limit = Rates::UNLIMITED;
    limit.messages_per_second = Some(5);
    let older = RemotingCommand::request(code::LEDGER_QUOTA_SET, 0).with_body(quota(limit).to_json());
    let older = older.with_ext(field::PLANNED_TABLE, &version());
    groups.cluster.admin.set_quota(&quota(Rates::UNLIMITED)).await.unwrap();
    assert!(groups.client("b").await.ask(older).await.ext.get(field::OUTDATED).is_some());
    assert_eq!(groups.cluster.admin.quotas().await.unwrap(), []);
    groups.stop().await;
}
