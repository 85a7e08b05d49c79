//! Tests of a broker that has reached its maximum number of consumer groups.

use ledgermq_broker::replica::Replica;
use ledgermq_dledger::Outcome;
use ledgermq_protocol::extension::field::AFTER;
use ledgermq_protocol::heartbeat::HeartbeatData;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, FLAG_SUSPEND};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::stats::ConsumeStatsList;
use ledgermq_protocol::subscription_group::{SubscriptionGroupConfig, SubscriptionGroupWrapper};
use ledgermq_state::command::{Command, GroupSettings, PutSubscriptionGroup};
use ledgermq_state::stamp::{Answer, SUBSCRIPTION_GROUPS_MAX};

use super::deletion::delete_group;
use super::fixture::*;

/// Creates consumer groups named `pod-N` until there are `count` groups.
pub(super) async fn fill(replica: &Replica, count: usize) {
    let numbers: Vec<usize> = (replica.tables().group_count()..count).collect();
    let put =
        |n| PutSubscriptionGroup { group: format!("pod-{n}"), settings: GroupSettings::standard(), replace: false };
    for some in numbers.chunks(1_024) {
        let proposed: Vec<_> =
            some.iter().map(|n| replica.log.propose(Command::PutSubscriptionGroup(put(n)))).collect();
        for outcome in proposed {
            let outcome = outcome.await.unwrap();
            assert!(matches!(outcome, Outcome::Answered(Answer::Done { .. })), "{outcome:?}");
        }
        replica.log.read_barrier().await.unwrap();
    }
}

/// Every request of a consumer group beyond the limit on groups must be refused. The group could
/// not commit offsets, and would read the same messages endlessly.
#[tokio::test]
async fn a_group_beyond_the_budget_is_refused_until_another_one_is_deleted() {
    let cluster = Cluster::start(1).await;
    let replica = &cluster.nodes[0].replicas[0];
    fill(replica, SUBSCRIPTION_GROUPS_MAX).await;
    let mut client = cluster.leader_client().await;
    client.produce("T", 0, "m", "").await;
    let pull = |group| pull_request(&pull_header(group, "T", 0, 0, FLAG_SUBSCRIPTION | FLAG_SUSPEND));
    let beat = |group| heartbeat_request("c", group, "T", "*", 1);
    assert_eq!(bodies(&client.ask(pull("pod-7")).await), ["m"]);
    let create = RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, 0);
    for request in [
        beat("g"),
        pull("g"),
        RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&pop_header(1, 1_000, 0)),
        update_request("g", "T", 0, 1),
        create.with_body(SubscriptionGroupConfig::new("g").to_json()),
    ] {
        let answer = client.ask(request).await;
        assert_eq!(answer.code, ResponseCode::ILLEGAL_OPERATION, "{answer:?}");
        assert!(answer.remark.unwrap().contains("65536 groups"));
    }

    // A heartbeat with an existing and a new group still registers the existing one.
    let [mut both, old] = ["g", "pod-7"].map(|group| HeartbeatData::from_json(&beat(group).body).unwrap());
    both.consumer_data_set.extend(old.consumer_data_set);
    assert_eq!(client.ask(beat("g").with_body(both.to_json())).await.code, 0);
    client.group_exists(&cluster, "pod-7").await;
    assert_eq!(client.ask(update_request("pod-7", "T", 0, 1)).await.code, 0);
    assert!(replica.tables().topic("%RETRY%g").is_none());

    assert_eq!(client.ask(delete_group("pod-8", true)).await.code, 0);
    assert_eq!(bodies(&client.ask(pull("g")).await), ["m"]);
    client.group_exists(&cluster, "g").await;
    cluster.stop().await;
}

/// The paged listing of consumer groups returns each group once, even while groups are being
/// deleted.
#[tokio::test]
async fn groups_come_in_pages() {
    let cluster = Cluster::start(1).await;
    fill(&cluster.nodes[0].replicas[0], 2_500).await;
    let mut client = cluster.leader_client().await;
    let (mut pages, mut next) = (Vec::new(), Some(String::new()));
    while let Some(after) = next {
        let request = RemotingCommand::request(RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, 0);
        let answer = client.ask(request.with_ext(AFTER, &after)).await;
        pages.push(SubscriptionGroupWrapper::from_json(&answer.body).unwrap().subscription_group_table.len());
        next = answer.ext.get(AFTER).map(str::to_owned);
        assert_eq!(client.ask(delete_group("pod-1", true)).await.code, 0);
    }
    assert_eq!(pages, [1_024, 1_024, 452]);
    cluster.stop().await;
}

/// The consumption progress of all groups is returned in pages, because a single response could
/// take hundreds of megabytes or exceed a frame.
#[tokio::test]
async fn the_progress_of_all_groups_comes_in_pages() {
    let cluster = Cluster::start(1).await;
    fill(&cluster.nodes[0].replicas[0], 1_030).await;
    let mut client = cluster.leader_client().await;
    let request = || RemotingCommand::request(RequestCode::GET_BROKER_CONSUME_STATS, 0);
    let groups = |answer: &RemotingCommand| ConsumeStatsList::from_json(&answer.body).unwrap().consume_stats_list;
    let first = client.ask(request().with_ext(AFTER, "")).await;
    let last = client.ask(request().with_ext(AFTER, first.ext.get(AFTER).unwrap())).await;
    assert_eq!((groups(&last).len(), last.ext.get(AFTER)), (6, None));
    assert_eq!([groups(&first), groups(&last)].concat(), groups(&client.ask(request()).await));
    cluster.stop().await;
}
