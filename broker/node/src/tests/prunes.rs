//! Pruning of consumer groups that are no longer used.

use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::prune::{MAX_DELETED_GROUPS, MAX_LISTED_GROUPS, PruneAnswer, PruneRequest};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, FLAG_SUSPEND};
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::budget::fill;
use super::fixture::*;

fn request(body: &PruneRequest) -> RemotingCommand {
    RemotingCommand::request(code::LEDGER_PRUNE_GROUPS, 0).with_body(body.to_json())
}

async fn ask(client: &mut Client, body: PruneRequest) -> PruneAnswer {
    let answer = client.ask(request(&body)).await;
    assert_eq!(answer.code, 0, "{answer:?}");
    PruneAnswer::from_json(&answer.body).unwrap()
}

async fn unused(client: &mut Client, unused_for_ms: u64) -> Vec<String> {
    let (mut unused, mut after) = (Vec::new(), String::new());
    loop {
        let page = ask(client, PruneRequest { unused_for_ms, after, ..PruneRequest::default() }).await.groups;
        let Some((last, _)) = page.last_key_value() else { return unused };
        after = last.clone();
        unused.extend(page.into_iter().filter_map(|(group, since_ms)| since_ms.map(|_| group)));
    }
}

/// Requests the deletion of groups, and returns those that were kept.
async fn delete(client: &mut Client, delete: Vec<String>) -> Vec<String> {
    ask(client, PruneRequest { delete, ..PruneRequest::default() }).await.groups.into_keys().collect()
}

#[tokio::test]
async fn only_an_abandoned_group_is_pruned() {
    let cluster = Cluster::start(3).await;
    let tables = cluster.nodes[cluster.leader().await].replicas[0].tables();
    let (mut client, mut leaving) = (cluster.leader_client().await, cluster.leader_client().await);
    client.produce("T", 0, "m", "").await;
    let groups = ["back", "gone", "member", "polling", "retrying"];
    for group in groups {
        leaving.beat("c", group, "T", "*", 1).await;
        leaving.group_exists(&cluster, group).await;
    }
    client.beat("d", "member", "T", "*", 1).await;
    client.send(pull_request(&pull_header("polling", "T", 0, 1, FLAG_SUBSCRIPTION | FLAG_SUSPEND))).await;
    assert_eq!(client.ask(send_request("%RETRY%retrying", 0, b"m", "DELAY\u{1}16\u{2}")).await.code, 0);
    drop(leaving);
    let is_marked = |group| tables.unused_since_ms(group).is_some();
    await_that("silent groups are marked", || ["back", "gone", "retrying"].into_iter().all(is_marked)).await;
    assert!(!is_marked("member") && !is_marked("polling"));
    assert!(unused(&mut client, 3_600_000).await.is_empty());
    assert_eq!(unused(&mut client, 0).await, ["back", "gone"]);

    client.beat("d", "back", "T", "*", 1).await;
    assert_eq!(delete(&mut client, groups.map(str::to_owned).into()).await, ["back", "member", "polling", "retrying"]);
    assert!(tables.topic("%RETRY%gone").is_none());
    await_that("the mark is cleared", || !is_marked("back")).await;
    let mark = tables.unused_since_ms("retrying");
    assert_eq!(client.ask(send_request("%RETRY%retrying", 0, b"m", "DELAY\u{1}18\u{2}")).await.code, 0);
    await_that("a new retry ends the mark", || tables.unused_since_ms("retrying") != mark).await;

    let mut follower = cluster.client(cluster.follower().await).await;
    assert_eq!(follower.ask(request(&PruneRequest::default())).await.code, ResponseCode::SERVICE_NOT_AVAILABLE);
    cluster.stop().await;
}

/// A new leader still knows which consumer groups are unused. But a group that pulled from it while
/// it was a follower must count as used, although the old leader never saw that pull.
#[tokio::test]
async fn a_new_leader_keeps_the_marks_but_for_the_uses_that_it_saw() {
    let cluster = Cluster::start(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let mut client = cluster.leader_client().await;
    client.produce("T", 0, "m", "").await;
    let pull = |group| pull_request(&pull_header(group, "T", 0, 0, FLAG_SUBSCRIPTION));
    let next = &cluster.nodes[follower].replicas[0];
    let marks = || ["idle", "used"].map(|group| next.tables().unused_since_ms(group));
    client.ask(pull("idle")).await;
    client.ask(pull("used")).await;
    await_that("both are marked", || marks().iter().all(|mark| mark.is_some_and(|ms| ms < next.log.time_ms()))).await;
    let [idle, used] = marks();
    assert_eq!(bodies(&cluster.client(follower).await.ask(pull("used")).await), ["m"]);
    let unused_for_ms = 3_600_000;
    let asked = PruneRequest { unused_for_ms, used_here: true, ..PruneRequest::default() };
    assert_eq!(ask(&mut cluster.client(follower).await, asked).await.groups, [("used".to_owned(), None)].into());
    assert!(cluster.nodes[leader].replicas[0].log.handle.transfer_leader(next.identity().raft_id));
    await_that("the use is recorded", || marks()[1] != used).await;
    assert_eq!(marks()[0], idle);
    cluster.stop().await;
}

#[tokio::test]
async fn many_groups_are_marked_listed_and_deleted_in_batches() {
    let cluster = Cluster::start(1).await;
    let replica = &cluster.nodes[0].replicas[0];
    let (tables, count) = (replica.tables(), MAX_LISTED_GROUPS + 100);
    let (system, first) = (tables.group_count(), tables.applied_index());
    fill(replica, system + count).await;
    await_that("all are marked", || tables.unmarked_groups().len() == system).await;
    let mut client = cluster.leader_client().await;
    let groups = unused(&mut client, 0).await;
    let too_many = PruneRequest { delete: groups.clone(), ..PruneRequest::default() };
    assert_ne!(client.ask(request(&too_many)).await.code, 0);
    for batch in groups.chunks(MAX_DELETED_GROUPS) {
        assert!(delete(&mut client, batch.to_vec()).await.is_empty());
    }
    assert_eq!(tables.group_count(), system);
    assert!(tables.applied_index() - first < count as u64 + 100, "the creations, and few more entries");
    cluster.stop().await;
}
