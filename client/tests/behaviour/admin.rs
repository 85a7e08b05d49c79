//! Admin calls and the client's life cycle: concurrent requests on one connection, requests from
//! servers, and shutdown.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_client::{CallError, Cause, Client, Message, NewTopic, ProducerConfig, RequestError, SendError};
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::message::id::offset_id;
use ledgermq_protocol::message::record;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::CreateTopic;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::UNSEARCHED_REMARK;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::fake::{Fake, Reply, Routes, SOON, answer, client, config, dead_addr, namesrv, not_leader, stored};

/// `create_topic` follows redirects to the leader, and returns only once the topic has its route.
#[tokio::test]
async fn a_created_topic_has_its_route() {
    let routes = Routes::new("unset:1", &[], true);
    routes.set_queue_nums(4);
    let leader = {
        let routes = routes.clone();
        Fake::start(move |_| {
            // Add the topic to the name server's routes only after a delay, so that `create_topic`
            // has to wait for it.
            let routes = routes.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(100)).await;
                routes.add_topic("NewTopic");
            });
            Reply::Answer(answer(ResponseCode::SUCCESS))
        })
        .await
    };
    let hint = leader.addr.clone();
    let old = Fake::start(move |_| Reply::Answer(not_leader(Some((&hint, 3))))).await;
    routes.elect(&old.addr, &[&leader.addr]);
    let namesrv = namesrv(&routes).await;
    let client = client(&[&namesrv]);
    let admin = client.admin();
    assert!(matches!(admin.route("NewTopic").await, Err(CallError::NoRoute(_))));
    admin.create_topic(&NewTopic::new("NewTopic", 4)).await.unwrap();
    assert_eq!(admin.route("NewTopic").await.unwrap().write_queues().len(), 4);
    let header: CreateTopic = leader.requests()[0].header().unwrap();
    assert_eq!((header.topic.as_str(), header.write_queue_nums, header.perm), ("NewTopic", 4, 6));
    let info = admin.cluster().await.unwrap();
    assert_eq!(info.broker_addr_table["broker-a"].leader_addr(), Some(old.addr.as_str()));
}

/// The error for a refused topic creation contains the broker's reason.
#[tokio::test]
async fn a_refused_creation_says_why() {
    let broker = Fake::start(|_| Reply::Answer(answer(ResponseCode::INVALID_PARAMETER).with_remark("bad name"))).await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], true)).await;
    let error = client(&[&namesrv]).admin().create_topic(&NewTopic::new("x y", 4)).await.unwrap_err();
    assert!(error.to_string().contains("bad name") && error.code() == Some(29), "{error}");
}

/// Consumer groups are listed in pages, because they may not fit in one frame. A broker that
/// repeats a page causes an error, not an endless loop.
#[tokio::test]
async fn groups_are_listed_page_by_page() {
    for repeats in [false, true] {
        let broker = Fake::start(move |request| {
            let page = |group| {
                answer(ResponseCode::SUCCESS).with_body(format!(r#"{{"subscriptionGroupTable":{{"{group}":{{}}}}}}"#))
            };
            Reply::Answer(match request.ext.get(field::AFTER).unwrap() {
                "a" if !repeats => page("b"),
                _ => page("a").with_ext(field::AFTER, "a"),
            })
        })
        .await;
        let namesrv = namesrv(&Routes::new(&broker.addr, &[], true)).await;
        let listed = client(&[&namesrv]).admin().subscription_groups("broker-a").await;
        if repeats {
            assert!(matches!(listed, Err(CallError::Malformed { .. })), "{listed:?}");
        } else {
            assert_eq!(listed.unwrap().into_keys().collect::<Vec<_>>(), ["a", "b"]);
        }
    }
}

/// LedgerMQ's own requests return their JSON unchanged. A broker that does not support them causes
/// an error.
#[tokio::test]
async fn raft_status_is_json() {
    let ours = Fake::start(|request| {
        assert!(matches!(request.code, code::LEDGER_RAFT_STATUS | code::LEDGER_STATE_DIGEST));
        Reply::Answer(answer(ResponseCode::SUCCESS).with_body(r#"{"groups":[{"name":"broker-a","term":3}]}"#))
    })
    .await;
    let official = Fake::start(|_| Reply::Answer(answer(ResponseCode::REQUEST_CODE_NOT_SUPPORTED))).await;
    let broken = Fake::start(|_| Reply::Answer(answer(ResponseCode::SUCCESS).with_body("{"))).await;
    let client = Client::new(config(&[&ours])).unwrap();
    let admin = client.admin();
    assert_eq!(admin.raft_status(&ours.addr).await.unwrap()["groups"][0]["term"], 3);
    admin.state_digest(&ours.addr).await.unwrap();
    assert_eq!(admin.raft_status(&official.addr).await.unwrap_err().code(), Some(3));
    assert!(matches!(admin.raft_status(&broken.addr).await, Err(CallError::Malformed { .. })));
    let error = admin.raft_status(&dead_addr()).await.unwrap_err();
    assert!(matches!(error, CallError::GaveUp { cause: Cause::Request(RequestError::Connect { .. }), .. }), "{error}");
}

/// A lookup of a missing message fails immediately, without using up its retries.
#[tokio::test]
async fn a_message_is_found_or_is_not_there() {
    let broker =
        Fake::start(|request| match request.ext.get("key").or(request.ext.get("offset").filter(|it| *it == "9")) {
            Some("ID" | "9") => {
                let host = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
                let message = record::Message {
                    topic: "TopicTest",
                    queue_id: 3,
                    flag: 0,
                    sys_flag: 0,
                    born_timestamp_ms: 0,
                    born_host: host,
                    store_host: host,
                    reconsume_times: 0,
                    prepared_transaction_offset: 0,
                    body: b"m",
                    properties: "UNIQ_KEY\u{1}ID\u{2}",
                };
                let mut body = bytes::BytesMut::new();
                record::encode(&message, &mut body).unwrap();
                Reply::Answer(answer(ResponseCode::SUCCESS).with_body(body.freeze()))
            }
            Some(_) => Reply::Answer(answer(ResponseCode::QUERY_NOT_FOUND)),
            None => Reply::Answer(answer(ResponseCode::SYSTEM_ERROR).with_remark("no message there")),
        })
        .await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], false)).await;
    let client = client(&[&namesrv]);
    let admin = client.admin();
    let found = admin.message("TopicTest", "ID").await.unwrap();
    assert_eq!((found.broker_name.as_str(), found.message.queue_id(), &*found.message.id()), ("broker-a", 3, "ID"));
    assert_eq!(admin.messages_with_key("TopicTest", "ID", 0..=i64::MAX, 9).await.unwrap(), [found]);
    assert!(admin.messages_with_key("TopicTest", "other", 0..=i64::MAX, 9).await.unwrap().is_empty());
    let error = admin.message("TopicTest", "other").await.unwrap_err();
    assert_eq!((error.code(), error.outcome_unknown()), (Some(ResponseCode::QUERY_NOT_FOUND), false), "{error}");
    let asked = broker.requests().len();
    let error = admin.message("TopicTest", &offset_id(broker.addr.parse().unwrap(), 7)).await.unwrap_err();
    assert!(error.to_string().contains("no message there"), "{error}");
    assert_eq!(broker.requests().len(), asked + 2, "one lookup by key, one by position, and no retry");
    // No member has these addresses any more. Only the first has stored the message.
    let [moved, foreign] = [1, 2].map(|port| offset_id(([127, 0, 0, 1], port).into(), 9));
    assert_eq!(&*admin.message("TopicTest", &moved).await.unwrap().message.id(), "ID");
    assert_eq!(admin.message("TopicTest", &foreign).await.unwrap_err().code(), Some(ResponseCode::QUERY_NOT_FOUND));
}

/// A request and the channel for its response.
type Parked = (RemotingCommand, oneshot::Sender<RemotingCommand>);

/// Responses may arrive in any order on one connection. Each must reach the caller of its request.
#[tokio::test]
async fn answers_out_of_order_reach_their_callers() {
    let parked: Arc<Mutex<Vec<Parked>>> = Arc::default();
    let broker = {
        let parked = Arc::clone(&parked);
        Fake::start(move |request| {
            let (sender, later) = oneshot::channel();
            parked.lock().push((request.clone(), sender));
            Reply::Later(later)
        })
        .await
    };
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], true)).await;
    let client = Client::new(config(&[&namesrv]).with_attempt_timeout(SOON).with_deadline(SOON)).unwrap();
    let producer = client.producer(ProducerConfig::new("PG")).unwrap();
    let mut sending = tokio::task::JoinSet::new();
    for n in 0..100i64 {
        let producer = producer.clone();
        sending.spawn(async move {
            let receipt = producer.send(&Message::new("TopicTest", n.to_string())).await.unwrap();
            assert_eq!(receipt.queue_offset, n);
        });
    }
    broker.until(100).await;
    for (request, sender) in parked.lock().drain(..).rev() {
        let n = std::str::from_utf8(&request.body).unwrap().parse().unwrap();
        sender.send(stored(&request, n)).unwrap();
    }
    while let Some(joined) = sending.join_next().await {
        joined.unwrap();
    }
}

/// A shutdown lets running requests finish, and nothing is sent afterwards.
#[tokio::test]
async fn shutdown_waits_for_what_is_under_way() {
    let (sender, later) = oneshot::channel();
    let later = Mutex::new(Some(later));
    let broker = Fake::start(move |_| Reply::Later(later.lock().take().expect("one request only"))).await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], true)).await;
    let client = Client::new(config(&[&namesrv]).with_attempt_timeout(SOON).with_deadline(SOON)).unwrap();
    let producer = client.producer(ProducerConfig::new("PG")).unwrap();
    let sending = tokio::spawn({
        let producer = producer.clone();
        async move { producer.send(&Message::new("TopicTest", "m")).await }
    });
    let request = broker.until(1).await.remove(0);
    let stopping = tokio::spawn({
        let client = client.clone();
        async move { client.shutdown(SOON).await }
    });
    tokio::task::yield_now().await;
    assert!(!stopping.is_finished());
    sender.send(stored(&request, 1)).unwrap();
    sending.await.unwrap().unwrap();
    tokio::time::timeout(SOON, stopping).await.unwrap().unwrap();
    let error = producer.send(&Message::new("TopicTest", "m")).await.unwrap_err();
    assert!(!error.outcome_unknown());
    assert!(matches!(error, SendError::Call(CallError::GaveUp { .. })), "{error}");
    assert_eq!(broker.requests().len(), 1);
}

/// When the grace period of a shutdown ends, running requests fail with an unknown outcome.
#[tokio::test]
async fn shutdown_ends_with_its_grace() {
    let broker = Fake::start(|_| Reply::Silence).await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], true)).await;
    let client = Client::new(config(&[&namesrv]).with_attempt_timeout(SOON).with_deadline(SOON)).unwrap();
    let producer = client.producer(ProducerConfig::new("PG")).unwrap();
    let sending = tokio::spawn(async move { producer.send(&Message::new("TopicTest", "m")).await });
    broker.until(1).await;
    client.shutdown(Duration::from_millis(20)).await;
    let error = tokio::time::timeout(Duration::from_secs(2), sending).await.unwrap().unwrap().unwrap_err();
    assert!(error.outcome_unknown(), "{error}");
}

/// The client refuses a broker's request that it does not support, so that the broker need not
/// wait.
#[tokio::test]
async fn requests_of_a_broker_are_declined() {
    let broker = Fake::start(|request| {
        if request.is_response() {
            return Reply::Silence;
        }
        // Answer the send with a request instead of a response. The client must treat it as the
        // broker's request, although it gets the send's opaque number.
        Reply::Answer(RemotingCommand::request(RequestCode::GET_CONSUMER_RUNNING_INFO, 0))
    })
    .await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], true)).await;
    let client = client(&[&namesrv]);
    let producer = client.producer(ProducerConfig::new("PG")).unwrap();
    let sending = tokio::spawn(async move { producer.send(&Message::new("TopicTest", "m")).await });
    let declined = broker.until(2).await.remove(1);
    assert!(declined.is_response());
    assert_eq!(declined.code, ResponseCode::REQUEST_CODE_NOT_SUPPORTED);
    sending.abort();
}

/// If the deadline passes while a name server is asked for another leader, the error must still
/// name the broker that hangs.
#[tokio::test]
async fn a_broker_that_hangs_stays_the_cause() {
    let broker = Fake::start(|_| Reply::Silence).await;
    let routes = Mutex::new(Some(Routes::new(&broker.addr, &[], true)));
    let namesrv = Fake::start(move |request| routes.lock().take().map_or(Reply::Silence, |it| it.reply(request))).await;
    let client = Client::new(config(&[&namesrv]).with_deadline(Duration::from_secs(1))).unwrap();
    let error = client.admin().settings("broker-a").await.unwrap_err();
    assert_eq!(error.addr(), Some(broker.addr.as_str()), "{error}");
}

/// If no broker confirms a change of users, the error must report an unknown outcome. It must also
/// keep the remark of an earlier refusal, although the last attempt only timed out.
#[tokio::test]
async fn an_unconfirmed_change_of_users_is_in_doubt_and_says_why() {
    let unavailable = Mutex::new(Some(answer(ResponseCode::SERVICE_NOT_AVAILABLE).with_remark("no leader orders")));
    let broker = Fake::start(move |request| match request.code {
        ledgermq_protocol::extension::code::LEDGER_ACL_STATUS => Reply::Answer(answer(ResponseCode::NO_PERMISSION)),
        _ => unavailable.lock().take().map_or(Reply::Silence, Reply::Answer),
    })
    .await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], true)).await;
    let admin = Client::new(config(&[&namesrv]).with_attempt_timeout(SOON)).unwrap().admin();
    let deadline_passes = async {
        broker.until(3).await;
        tokio::time::advance(SOON).await;
    };
    let error = tokio::join!(admin.delete_user("orders"), deadline_passes).0.unwrap_err();
    assert!(error.outcome_unknown() && error.to_string().contains("no leader orders"), "{error}");
}

/// A broker searches a long history in parts, which overlap by a millisecond.
#[tokio::test]
async fn a_search_goes_on_where_the_broker_has_stopped() {
    let broker = Fake::start(|request| {
        let found = answer(ResponseCode::SUCCESS).with_body(crate::transactions::record_with("", 5, 0, b"old"));
        Reply::Answer(match request.ext.get("endTimestamp") {
            Some("10") => found,
            Some("20") => found.with_remark(format!("{UNSEARCHED_REMARK}10")),
            _ => answer(ResponseCode::QUERY_NOT_FOUND).with_remark(format!("{UNSEARCHED_REMARK}20")),
        })
    })
    .await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], false)).await;
    let client = client(&[&namesrv]);
    let (found, omissions) = client.admin().search_key("TopicTest", "k", 0..=99, 9).await.unwrap();
    assert_eq!((found, omissions), (vec![client.admin().message("TopicTest", "id").await.unwrap()], vec![]));
}

/// An operator must not conclude that the older messages do not exist.
#[tokio::test]
async fn a_search_gives_the_brokers_reason_for_an_omission() {
    let broker = Fake::start(|_| {
        let found = answer(ResponseCode::SUCCESS).with_body(crate::transactions::record_with("", 5, 0, b"new"));
        Reply::Answer(found.with_remark("the store is away"))
    })
    .await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], false)).await;
    let (found, omissions) = client(&[&namesrv]).admin().search_key("TopicTest", "k", 0..=99, 9).await.unwrap();
    assert_eq!(omissions, [format!("{}: the store is away", found[0].broker_name)]);
}

#[tokio::test]
async fn a_search_names_the_brokers_limit_if_the_caller_wants_more() {
    let broker = Fake::start(|_| {
        let records = Vec::from_iter((0..64).flat_map(|at| crate::transactions::record_with("", at, 0, b"m")));
        Reply::Answer(answer(ResponseCode::SUCCESS).with_body(records))
    })
    .await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], false)).await;
    let (found, omissions) = client(&[&namesrv]).admin().search_key("TopicTest", "k", 0..=99, 100).await.unwrap();
    assert_eq!(omissions, [format!("{}: a search ends after 64 messages", found[0].broker_name)]);
}
