//! Keeps related messages in order: messages with the same key go to one queue and are consumed one
//! at a time.
//!
//! `cargo run -p ledgermq-client --example ordered -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::time::Duration;

use ledgermq_client::{
    Client, ClientConfig, Delivery, Message, NewTopic, ProducerConfig, PushConsumerConfig, StartAt, Verdict,
};
use tokio::sync::mpsc;

#[path = "shared/demo.rs"]
mod demo;

const STEPS: [&str; 4] = ["created", "paid", "packed", "shipped"];

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(ClientConfig::new([demo::namesrv()]))?;
    let topic = demo::new_name("ordered");
    client.admin().create_topic(&NewTopic::new(&topic, 4)).await?;

    let producer = client.producer(ProducerConfig::new("orders"))?;
    for step in STEPS {
        for order in ["41", "42", "43"] {
            // Await each send before the next one with the same key, to keep their order.
            producer.send_ordered(&Message::new(&topic, step).with_key(order), order).await?;
        }
    }

    // An ordered consumer locks its queues, and retries a failed message before any later message
    // of the queue.
    let config = PushConsumerConfig::new(&topic).with_subscription(&topic, "*");
    let (done, mut consumed) = mpsc::unbounded_channel();
    let consumer = client.push_consumer(config.with_ordered(true).with_start_at(StartAt::Begin), {
        move |message: Delivery| {
            let done = done.clone();
            async move {
                // This channel send fails only when `main` has stopped receiving, so its error is
                // ignored.
                let _ = done.send(message);
                Verdict::Consumed
            }
        }
    })?;
    let mut steps_of_42 = Vec::new();
    for _ in 0..3 * STEPS.len() {
        let message = consumed.recv().await.ok_or("the consumer has ended")?;
        if message.keys().any(|key| key == "42") {
            steps_of_42.push(String::from_utf8(message.body()?.into_owned())?);
        }
    }
    println!("order 42: {}", steps_of_42.join(", "));
    consumer.shutdown(Duration::from_secs(5)).await;
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
