//! Consumes in a group: the members share the queues, retry failed messages and shut down
//! gracefully.
//!
//! `cargo run -p ledgermq-client --example push_consumer -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::collections::HashSet;
use std::time::Duration;

use ledgermq_client::{
    Client, ClientConfig, Delivery, Message, NewTopic, ProducerConfig, PushConsumer, PushConsumerConfig, StartAt,
    Verdict,
};
use tokio::sync::mpsc;

#[path = "shared/demo.rs"]
mod demo;

const MESSAGES: usize = 100;

/// Starts a member of the group. Members usually run in separate processes; a client can join a
/// group only once.
fn member(
    client: &Client,
    topic: &str,
    done: mpsc::UnboundedSender<Delivery>,
) -> Result<PushConsumer, ledgermq_client::ConfigError> {
    let config = PushConsumerConfig::new(topic)
        .with_subscription(topic, "paid || refunded")
        // The start position applies only to a group without committed offsets. By default, such a
        // group gets only new messages.
        .with_start_at(StartAt::Begin)
        .with_concurrency(16)
        .with_retry_delays(Duration::from_millis(100), Duration::from_secs(10));
    client.push_consumer(config, move |message: Delivery| {
        let done = done.clone();
        async move {
            // Simulate work that fails at the first attempt.
            if message.queue_offset() % 10 == 0 && message.attempt() == 1 {
                return Verdict::Later;
            }
            // This channel send fails only when `main` has stopped receiving, so its error is
            // ignored.
            let _ = done.send(message);
            Verdict::Consumed
        }
    })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let config = ClientConfig::new([demo::namesrv()]);
    let clients = [Client::new(config.clone())?, Client::new(config)?];
    let topic = demo::new_name("push");
    clients[0].admin().create_topic(&NewTopic::new(&topic, 4)).await?;
    let producer = clients[0].producer(ProducerConfig::new("orders"))?;
    for order in 0..MESSAGES {
        producer.send(&Message::new(&topic, format!("order {order} paid")).with_tag("paid")).await?;
    }

    let (done, mut consumed) = mpsc::unbounded_channel();
    let members = [member(&clients[0], &topic, done.clone())?, member(&clients[1], &topic, done)?];
    let (mut seen, mut again) = (HashSet::new(), 0);
    while seen.len() < MESSAGES {
        let message = consumed.recv().await.ok_or("the consumers have ended")?;
        // Some messages arrive twice when queues move to the second member. Deduplicate by id.
        if seen.insert(message.id().into_owned()) {
            again += usize::from(message.attempt() > 1);
        }
    }
    println!("consumed {MESSAGES} messages, {again} of them at the second attempt");

    for member in members {
        // The shutdown waits for running listeners, commits the offsets and leaves the group.
        member.shutdown(Duration::from_secs(10)).await;
    }
    for client in clients {
        client.shutdown(Duration::from_secs(5)).await;
    }
    Ok(())
}
