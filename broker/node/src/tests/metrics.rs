//! The metrics of messages, consumers and members.

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::FLAG_SUBSCRIPTION;
use ledgermq_protocol::remoting::request_code::RequestCode;

use super::delays::back_request;
use super::fixture::*;
use super::listing::with_messages;
use super::measures::{figure, get, page};

/// Returns the value of a metric of `broker-a` that has these further labels.
fn of(page: &str, name: &str, labels: &str) -> u64 {
    figure(page, &format!("ledgermq_{name}{{broker_name=\"broker-a\"{labels}}}"))
}

/// Each figure must count what the clients did: three messages stored and pulled, two committed,
/// and one given up.
#[tokio::test]
async fn messages_lag_and_dead_letters_are_counted() {
    let (cluster, mut client) = with_messages().await;
    cluster.await_applied().await;
    let (topic, group, both) = (r#",topic="T""#, r#",consumer_group="g""#, r#",consumer_group="g",topic="T""#);
    let before = page(&cluster).await;
    assert_eq!((of(&before, "stored_messages_total", ""), of(&before, "topic_stored_messages_total", topic)), (3, 3));
    assert_eq!(of(&before, "delivered_messages_total", ""), 3);
    assert_eq!(of(&before, "consumer_delivered_messages_total", both), 3);
    assert_eq!(of(&before, "consumer_lag_messages", both), 1);
    assert_eq!(of(&before, "consumer_dead_letters_total", group), 0);

    let pulled = client.ask(pull_request(&pull_header("g", "T", 0, 0, FLAG_SUBSCRIPTION))).await;
    let bytes = [("stored", ""), ("topic_stored", topic), ("delivered", ""), ("consumer_delivered", both)];
    for (name, labels) in bytes {
        assert_eq!(of(&before, &format!("{name}_bytes_total"), labels), pulled.body.len() as u64, "{name}");
    }

    let last = records(&pulled)[2].physical_offset();
    assert_eq!(client.ask(back_request("g", last, -1, None)).await.code, 0);
    cluster.await_applied().await;
    assert_eq!(of(&page(&cluster).await, "consumer_dead_letters_total", group), 1);
    cluster.stop().await;
}

/// A popped message is lag until it is acknowledged, although the group's offset has passed it.
#[tokio::test]
async fn popped_messages_are_lag() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let pop = pop_header(2, 600_000, 0);
    for _ in 0..3 {
        client.produce(&pop.topic, 0, "m", "").await;
    }
    cluster.await_applied().await;
    let request = RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&pop);
    assert_eq!(records(&client.ask(request).await).len(), 2);
    cluster.await_applied().await;
    let labels = format!(r#",consumer_group="{}",topic="{}""#, pop.consumer_group, pop.topic);
    assert_eq!(of(&page(&cluster).await, "consumer_lag_messages", &labels), 3);
    cluster.stop().await;
}

/// Beyond the limit, the page must keep the busiest topics, say how many it omits, and still count
/// every message in the total.
#[tokio::test]
async fn many_topics_do_not_make_many_series() {
    let cluster = Cluster::start_with(1, |config| config.limits.metric_series_max = 2).await;
    let mut client = cluster.leader_client().await;
    for topic in ["A", "B", "B", "B", "C", "D", "D", "E"] {
        client.produce(topic, 0, "m", "").await;
    }
    cluster.await_applied().await;
    let page = page(&cluster).await;
    assert_eq!(page.lines().filter(|line| line.starts_with("ledgermq_topic_stored_messages_total{")).count(), 2);
    assert_eq!([r#",topic="B""#, r#",topic="D""#].map(|topic| of(&page, "topic_stored_messages_total", topic)), [3, 2]);
    assert_eq!((of(&page, "omitted_series", r#",list="topics""#), of(&page, "stored_messages_total", "")), (3, 8));
    cluster.stop().await;
}

/// The leader must count the members that it hears, and so show a stopped one.
#[tokio::test]
async fn the_leader_counts_its_members() {
    let mut cluster = Cluster::start(3).await;
    for up in [3, 2] {
        let wanted = format!("ledgermq_group_voters_up{{broker_name=\"broker-a\"}} {up}\n");
        let shown = async {
            loop {
                let page = get(cluster.nodes[cluster.leader().await].http(), "/metrics").await;
                if page.contains(&wanted) {
                    return page;
                }
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        let page = tokio::time::timeout(PATIENCE, shown).await.expect("the leader shows the count");
        assert_eq!(["voters", "members", "members_up"].map(|it| of(&page, &format!("group_{it}"), "")), [3, 3, up]);
        if up == 3 {
            let follower = cluster.follower().await;
            cluster.nodes.remove(follower).stop().await.unwrap();
        }
    }
    cluster.stop().await;
}
