//! The statistics that rocketmq-exporter and the dashboard read.

use ledgermq_protocol::account::{AccountAction, AccountChange};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::kv_table::KvTable;
use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, FLAG_SUSPEND};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::stats::{BrokerStatsData, ConsumeStats, ConsumeStatsList};

use super::delays::back_request;
use super::fixture::*;
use super::listing::{ask, read, with_messages};

/// The keys that rocketmq-exporter reads as integers.
const INTEGER_KEYS: &str = "bootTimestamp brokerVersion commitLogMaxOffset commitLogMinOffset dispatchBehindBytes \
    dispatchMaxBuffer earliestMessageTimeStamp getMessageEntireTimeMax msgGetTotalTodayMorning msgGetTotalTodayNow \
    msgGetTotalYesterdayMorning msgPutTotalTodayMorning msgPutTotalTodayNow msgPutTotalYesterdayMorning \
    pageCacheLockTimeMills pullThreadPoolQueueCapacity pullThreadPoolQueueHeadWaitTimeMills pullThreadPoolQueueSize \
    putMessageEntireTimeMax putMessageSizeTotal putMessageTimesTotal queryThreadPoolQueueCapacity \
    queryThreadPoolQueueHeadWaitTimeMills queryThreadPoolQueueSize remainTransientStoreBufferNumbs \
    sendThreadPoolQueueCapacity sendThreadPoolQueueHeadWaitTimeMills sendThreadPoolQueueSize \
    startAcceptSendRequestTimeStamp";

/// Every value that the exporter parses must be present and well-formed. One bad value makes it
/// drop all metrics of the broker.
#[tokio::test]
async fn the_runtime_table_has_all_that_the_exporter_parses() {
    let (cluster, mut client) = with_messages().await;
    let request = ask(RequestCode::GET_BROKER_RUNTIME_INFO, &[]);
    let table = read::<KvTable>(&client.ask(request.clone()).await).table;
    let words = |key: &str| table.get(key).unwrap_or_else(|| panic!("no {key}")).split(' ').collect::<Vec<_>>();
    let is_number = |word: &str| word.parse::<f64>().is_ok_and(f64::is_finite);
    for key in INTEGER_KEYS.split(' ') {
        assert!(matches!(words(key)[..], [word] if word.parse::<i64>().is_ok()), "{key}");
    }
    for key in ["commitLogDiskRatio", "consumeQueueDiskRatio", "putMessageAverageSize", "putLatency99", "putLatency999"]
    {
        assert!(matches!(words(key)[..], [word] if is_number(word)), "{key}");
    }
    for key in ["putTps", "getFoundTps", "getMissTps", "getTotalTps", "getTransferredTps", "getTransferedTps"] {
        assert_eq!(words(key).into_iter().map(is_number).collect::<Vec<_>>(), [true; 3], "{key}");
    }
    let capacity = words("commitLogDirCapacity");
    assert!(matches!(capacity[..], [_, _, total, "MiB,", _, _, free, "MiB."] if is_number(total) && is_number(free)));
    assert_eq!(words("remainHowManyDataToFlush"), ["0", "B"]);
    let buckets = "<=0ms 0~10ms 10~50ms 50~100ms 100~200ms 200~500ms 500ms~1s 1~2s 2~3s 3~4s 4~5s 5~10s 10s~";
    let buckets: Vec<String> = buckets.split(' ').map(|bucket| format!("[{bucket}]:0")).collect();
    assert_eq!(words("putMessageDistributeTime"), buckets);
    assert_eq!(words("brokerVersionDesc").len(), 1, "a column of clusterList");
    for _ in 0..50 {
        let again = read::<KvTable>(&client.ask(request.clone()).await).table;
        assert_eq!(again["bootTimestamp"], table["bootTimestamp"], "a label of every metric");
    }
    cluster.stop().await;
}

async fn day_sum(client: &mut Client, name: &str, key: &str) -> usize {
    let request = ask(RequestCode::VIEW_BROKER_STATS_DATA, &[("statsName", name), ("statsKey", key)]);
    read::<BrokerStatsData>(&client.ask(request).await).stats_day.sum as usize
}

#[tokio::test]
async fn bytes_and_send_backs_are_counted() {
    let (cluster, mut client) = with_messages().await;
    let pulled = client.ask(pull_request(&pull_header("g", "T", 0, 0, FLAG_SUBSCRIPTION))).await;
    let bytes = pulled.body.len();
    assert_eq!(day_sum(&mut client, "TOPIC_PUT_SIZE", "T").await, bytes);
    assert_eq!(day_sum(&mut client, "GROUP_GET_SIZE", "T@g").await, 2 * bytes, "pulled twice");
    assert_eq!(day_sum(&mut client, "SNDBCK_PUT_NUMS", "T@g").await, 0);
    let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&pop_header(9, 60_000, HELD_MS));
    let popped = client.ask(pop).await;
    assert_eq!(bodies(&popped), ["m2"]);
    assert_eq!(day_sum(&mut client, "GROUP_GET_SIZE", "T@g").await, 2 * bytes + popped.body.len());

    // Send the message back, and then send its dead-letter copy back too. Each must count for the
    // topic from which the group has consumed it.
    assert_eq!(client.ask(back_request("g", records(&pulled)[0].physical_offset(), -1, None)).await.code, 0);
    let copy = client.ask(pull_request(&pull_header("g", "%DLQ%g", 0, 0, FLAG_SUBSCRIPTION | FLAG_SUSPEND))).await;
    assert_eq!(client.ask(back_request("g", records(&copy)[0].physical_offset(), -1, None)).await.code, 0);
    assert_eq!(day_sum(&mut client, "SNDBCK_PUT_NUMS", "T@g").await, 1);
    assert_eq!(day_sum(&mut client, "SNDBCK_PUT_NUMS", "%DLQ%g@g").await, 1);
    cluster.stop().await;
}

/// Returns the total lag and the total number of messages in flight over all groups.
async fn totals(client: &mut Client) -> (i64, i64) {
    let all: ConsumeStatsList = read(&client.ask(ask(RequestCode::GET_BROKER_CONSUME_STATS, &[])).await);
    (all.total_diff, all.total_inflight_diff)
}

#[tokio::test]
async fn pulled_messages_are_in_flight_while_a_consumer_holds_them() {
    let (cluster, mut client) = with_messages().await;
    client.produce("T", 0, "not pulled", "").await;
    assert_eq!(totals(&mut client).await, (2, 1));
    let leave = ask(RequestCode::UNREGISTER_CLIENT, &[("clientID", "c"), ("consumerGroup", "g")]);
    assert_eq!(client.ask(leave).await.code, 0);
    assert_eq!(totals(&mut client).await, (2, 0));
    let reset = [("topic", "T"), ("group", "g"), ("timestamp", "0"), ("isForce", "true")];
    assert_eq!(client.ask(ask(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &reset)).await.code, 0);
    client.beat("c", "g", "T", "*", 8).await;
    assert_eq!(totals(&mut client).await, (4, 0));
    cluster.stop().await;
}

/// Two services may share a consumer group. The lag of a stopped one must not vanish.
#[tokio::test]
async fn a_topic_shows_its_lag_until_the_offsets_are_removed() {
    let (cluster, mut client) = with_messages().await;
    client.beat("c", "g", "Other", "*", 8).await;
    let request = ask(RequestCode::GET_CONSUME_STATS, &[("consumerGroup", "g")]);
    assert_eq!(read::<ConsumeStats>(&client.ask(request).await).offset_table.len(), 4);
    assert_eq!(totals(&mut client).await.0, 1);

    let removal = AccountChange { group: "g".into(), topic: "T".into(), action: AccountAction::Remove };
    client.change(ask(code::LEDGER_CHANGE_ACCOUNT, &[]).with_body(removal.to_json())).await;
    assert_eq!(totals(&mut client).await.0, 0);
    cluster.stop().await;
}

/// Java tools see the current leader as store host. Otherwise the dashboard shows every message of
/// a former leader as NOT_CONSUME_YET.
#[tokio::test]
async fn java_tools_are_shown_the_present_leader_as_store_host() {
    let mut cluster = Cluster::start(3).await;
    let former = cluster.leader().await;
    let sent = cluster.client(former).await.ask(send_request("T", 0, b"m", "KEYS\u{1}k\u{2}")).await;
    let (stored_by, position) = parse_offset_id(sent.ext.get("msgId").unwrap()).unwrap();
    cluster.nodes.remove(former).stop().await.unwrap();
    cluster.configs.remove(former);
    let leader = cluster.configs[cluster.leader().await].groups[0].listen;
    let by_key =
        [("topic", "T"), ("key", "k"), ("maxNum", "1"), ("beginTimestamp", "0"), ("endTimestamp", "9000000000000")];
    let by_id = ask(RequestCode::VIEW_MESSAGE_BY_ID, &[("offset", &position.to_string())]);
    for node in 0..2 {
        let tables = cluster.nodes[node].replicas[0].tables();
        await_that("the node has the message", || tables.applied().end().0 > position as u64).await;
        let mut client = cluster.client(node).await;
        for request in [by_id.clone(), ask(RequestCode::QUERY_MESSAGE, &by_key)] {
            for (language, host) in [(Language::Java, leader), (Language::Rust, stored_by)] {
                let answer = client.ask(RemotingCommand { language, ..request.clone() }).await;
                let shown: Vec<_> = records(&answer).iter().map(|record| record.store_host()).collect();
                assert_eq!(shown, [host], "node {node}, {language:?}: {answer:?}");
            }
        }
    }
    cluster.stop().await;
}
