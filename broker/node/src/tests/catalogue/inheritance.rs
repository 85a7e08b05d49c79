//! All Raft groups inherit the name servers of a promoted link.

use ledgermq_broker_control::placement::holdings;
use ledgermq_protocol::link::{RelayState, Stage};

use super::super::promoted::Link;
use super::super::tools::problems;
use super::*;

/// A client of the old name servers must see the queues of each Raft group, also of a later one. A
/// group must not take the name of a broker that is still to move, even while that broker is down.
#[tokio::test]
async fn all_groups_are_listed_at_the_old_name_servers_until_the_finish() {
    let listen = free_addresses(1)[0];
    let config = NamesrvConfig { listen, ready_min_ms: 0, ready_max_ms: 0, ..NamesrvConfig::default() };
    let old_namesrv = Namesrv::start(config).await.unwrap();
    let old = ledgermq_admin::Cluster::new(&ClientConfig::new([listen.to_string()])).unwrap();
    let await_listed = async |names: &[&str]| {
        let is_listed = async || old.admin.cluster().await.unwrap().broker_addr_table.keys().eq(names);
        eventually(&format!("the old name server lists {names:?}"), is_listed).await;
    };
    let promote = async |client| {
        let (mut link, mut relay) = (Link::begin(client).await, RelayState::default());
        relay.source_names = vec!["c".to_owned(), "d".to_owned()];
        (link.progress.source, link.progress.relay) = (vec![listen.to_string()], Some(relay));
        link.enter(Stage::Promoted).await;
        link
    };
    let mut groups = Groups::start(LEVEL, false).await;
    let mut of_c = promote(groups.client("c").await).await;
    groups.found("e", LEVEL, Some("b"));
    groups.up("e").await;
    await_listed(&["b", "c", "e"]).await;

    assert_eq!(Vec::from_iter(StoredRows(groups.replica("b").tables()).unmoved_groups()), ["d"]);
    let holds = |group| holdings::holds(&groups.replica(group), &Default::default()).concat();
    assert!(holds("c").contains("link finish") && holds("b").is_empty(), "only the promoted group must stay");

    let mut at_d = groups.client("d").await;
    at_d.change(super::super::trims::put_topic("Refunds", "")).await;
    let reported = problems(&mut at_d).await;
    assert!(
        reported.iter().any(|it| it.contains("miss this Raft group's queues, as those of topic Refunds")),
        "{reported:?}"
    );
    await_listed(&["b", "c", "e"]).await;

    let mut of_d = promote(at_d).await;
    await_listed(&["b", "c", "d", "e"]).await;
    let finish = async |link: &mut Link| {
        link.progress.relay = None;
        link.enter(Stage::Promoted).await;
    };
    let knows_of = |group| StoredRows(groups.replica("c").tables()).group_row(group).unwrap().inheritance.is_some();
    await_that("c knows of the second link", || knows_of("d")).await;
    finish(&mut of_c).await;
    assert!(groups.replica("c").is_heir() && !groups.replica("c").inherited_namesrvs().is_empty());
    finish(&mut of_d).await;
    await_listed(&[]).await;

    // A relay of release 0.3.0 names no old broker, so only its own group may register.
    of_c.progress.relay = Some(RelayState::default());
    of_c.enter(Stage::Promoted).await;
    let row_of_c = || StoredRows(groups.replica("b").tables()).group_row("c").unwrap();
    await_that("b knows of that link", || row_of_c().inheritance.is_some_and(|it| it.source_names.is_empty())).await;
    assert!(groups.replica("b").inherited_namesrvs().is_empty());
    await_listed(&["c"]).await;

    old_namesrv.shutdown().await;
    let is_reported = async || {
        let reported = problems(&mut groups.client("c").await).await;
        reported.iter().any(|it| it.contains(&format!("RocketMQ's name server {listen} miss")))
    };
    eventually("health names the stopped name server", is_reported).await;
    groups.stop().await;
}
