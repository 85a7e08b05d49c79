//! Streams of a queue and of a topic against a fake broker.

use std::time::Duration;

use ledgermq_client::{MessageQueue, MessageStream, PullConsumerConfig, StartAt, TopicStream};

use crate::fake::group::Broker;
use crate::fake::listeners::with_queues;
use crate::fake::{Routes, SOON, client, namesrv};

async fn next_offset_of(stream: &mut MessageStream) -> i64 {
    tokio::time::timeout(SOON, stream.next()).await.unwrap().unwrap().unwrap().queue_offset()
}

/// A stream returns every message once and in order, even if a call is cancelled. A commit covers
/// the returned messages, not the prefetched ones.
#[tokio::test]
async fn every_message_comes_once_and_in_order() {
    let broker = Broker::new();
    (0..100).for_each(|_| broker.append(0, "A"));
    broker.truncate(10);
    let fake = broker.serve().await;
    let namesrv = namesrv(&Routes::new(&fake.addr, &[], true)).await;
    let client = client(&[&namesrv]);
    let queue = MessageQueue { broker_name: "broker-a".to_owned(), queue_id: 0, topic: "TopicTest".to_owned() };
    let mut stream = client.pull_consumer(PullConsumerConfig::new("CG")).unwrap().stream(&queue, 0);
    for offset in 10..50 {
        assert_eq!(next_offset_of(&mut stream).await, offset);
        assert_eq!(stream.next_offset(), offset + 1);
    }
    stream.commit().await.unwrap();
    assert_eq!(broker.commits(|commits| !commits.is_empty()).await, [(0, 50)]);
    stream.seek(95);
    for offset in 95..100 {
        assert_eq!(next_offset_of(&mut stream).await, offset);
    }
    // Cancel a call before the next message arrives.
    assert!(tokio::time::timeout(Duration::from_millis(50), stream.next()).await.is_err());
    broker.append(0, "A");
    assert_eq!(next_offset_of(&mut stream).await, 100);

    let ending = tokio::spawn(async move { stream.next().await });
    tokio::task::yield_now().await;
    tokio::time::timeout(SOON / 2, client.shutdown(SOON)).await.expect("a stream must not delay the shutdown");
    assert!(ending.await.unwrap().is_none());
}

/// Returns the queue and offset of the next message, or `None` at the end.
async fn next_place_of(stream: &mut TopicStream) -> Option<(i32, i64)> {
    let message = tokio::time::timeout(SOON, stream.next()).await.unwrap()?.unwrap();
    Some((message.message_queue().queue_id, message.queue_offset()))
}

/// A stream ends at its end offset, even if the last messages do not match the filter.
#[tokio::test]
async fn a_stream_ends_at_its_offset() {
    let (broker, _fake, _routes, namesrv) = with_queues(1, 2).await;
    (0..100).for_each(|_| broker.append(0, "B"));
    broker.append(0, "A");
    let client = client(&[&namesrv]);
    let consumer = client.pull_consumer(PullConsumerConfig::new("CG").with_tags("A")).unwrap();
    let queue = consumer.queues("TopicTest").await.unwrap().remove(0);
    let mut stream = consumer.stream(&queue, 0).until(102);
    assert_eq!([next_offset_of(&mut stream).await, next_offset_of(&mut stream).await], [0, 1]);
    assert!(tokio::time::timeout(SOON, stream.next()).await.unwrap().is_none());
    assert_eq!(stream.next_offset(), 102);
}

/// A topic stream can be read in several sessions. `until_now` ends a session, a commit covers the
/// returned messages, and the next session resumes after them.
#[tokio::test]
async fn a_topic_is_read_up_to_now_and_resumed() {
    let (broker, _fake, _routes, namesrv) = with_queues(3, 50).await;
    let client = client(&[&namesrv]);
    let consumer = client.pull_consumer(PullConsumerConfig::new("CG")).unwrap();
    let mut first = consumer.topic_stream("TopicTest", StartAt::Begin).await.unwrap();
    let mut seen = Vec::new();
    for _ in 0..40 {
        seen.push(next_place_of(&mut first).await.unwrap());
    }
    first.commit().await.unwrap();
    let second = consumer.resume_topic_stream("TopicTest", StartAt::End).await.unwrap();
    let mut second = second.until_now().await.unwrap();
    broker.append(1, "A");
    while let Some(place) = next_place_of(&mut second).await {
        seen.push(place);
    }
    for queue_id in 0..3 {
        let offsets: Vec<i64> = seen.iter().filter(|seen| seen.0 == queue_id).map(|seen| seen.1).collect();
        assert_eq!(offsets, (0..50).collect::<Vec<_>>());
    }
}

/// The new topic will never be as long as the old one was at the start of the stream.
#[tokio::test]
async fn a_stream_until_now_ends_with_a_recreated_topic() {
    let (broker, _fake, _routes, namesrv) = with_queues(1, 100).await;
    let client = client(&[&namesrv]);
    let consumer = client.pull_consumer(PullConsumerConfig::new("CG")).unwrap();
    let mut stream = consumer.topic_stream("TopicTest", StartAt::Begin).await.unwrap().until_now().await.unwrap();
    broker.make_anew();
    (0..3).for_each(|_| broker.append(0, "A"));
    let mut offsets = Vec::new();
    while let Some(next) = tokio::time::timeout(SOON, stream.next()).await.unwrap() {
        // One pull finds no topic.
        offsets.extend(next.ok().map(|delivery| delivery.queue_offset()));
    }
    assert_eq!(offsets, [0, 1, 2]);
}

/// A new queue joins a topic stream, and the client's shutdown ends the stream.
#[tokio::test]
async fn a_topic_stream_takes_new_queues() {
    let (broker, fake, routes, namesrv) = with_queues(1, 1).await;
    let client = client(&[&namesrv]);
    let consumer = client.pull_consumer(PullConsumerConfig::new("CG")).unwrap();
    let mut stream = consumer.topic_stream("TopicTest", StartAt::Begin).await.unwrap();
    assert_eq!(next_place_of(&mut stream).await, Some((0, 0)));
    assert!(tokio::time::timeout(Duration::from_millis(50), stream.next()).await.is_err());
    broker.append(1, "A");
    routes.set_queue_nums(2);
    routes.elect(&fake.addr, &[]);
    assert_eq!(next_place_of(&mut stream).await, Some((1, 0)));
    tokio::time::timeout(SOON / 2, client.shutdown(SOON)).await.expect("a stream must not delay the shutdown");
    assert_eq!(next_place_of(&mut stream).await, None);
}
