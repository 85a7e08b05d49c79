//! Sends a single message, many messages concurrently, and a one-way message. Also shows how to
//! handle errors.
//!
//! `cargo run -p ledgermq-client --example produce -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::time::Duration;

use ledgermq_client::{Client, ClientConfig, Message, NewTopic, ProducerConfig};

#[path = "shared/demo.rs"]
mod demo;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // All producers and consumers of a client share its connections, routes and known leaders.
    let client = Client::new(ClientConfig::new([demo::namesrv()]))?;
    let topic = demo::new_name("produce");
    client.admin().create_topic(&NewTopic::new(&topic, 4)).await?;
    let producer = client.producer(ProducerConfig::new("orders"))?;

    let message = Message::new(&topic, "order 42 paid").with_tag("paid").with_key("42");
    match producer.send(&message).await {
        // The message is now durable: only the loss of a majority of the disks can lose it.
        Ok(receipt) => println!("stored in queue {} at {}", receipt.queue.queue_id, receipt.queue_offset),
        // The message may or may not be stored. Send it again if a duplicate is better than a loss.
        Err(error) if error.outcome_unknown() => return Err(error.into()),
        // The message was definitely not stored.
        Err(error) => return Err(error.into()),
    }

    // A producer is cheap to clone, and many tasks can send concurrently.
    let mut sending = tokio::task::JoinSet::new();
    for order in 0..100 {
        let (producer, message) = (producer.clone(), Message::new(&topic, format!("order {order} paid")));
        sending.spawn(async move { producer.send(&message).await });
    }
    let mut stored = 0;
    while let Some(sent) = sending.join_next().await {
        sent??;
        stored += 1;
    }
    println!("stored {stored} more");

    // A one-way send is not acknowledged. Use it only for messages that may get lost.
    producer.send_oneway(&Message::new(&topic, "somebody looks at order 42")).await?;
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
