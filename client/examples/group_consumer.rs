//! Polls batches of messages as a member of a group, and commits each batch after processing it.
//!
//! `cargo run -p ledgermq-client --example group_consumer -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::time::Duration;

use ledgermq_client::{Client, ClientConfig, GroupConsumerConfig, Message, NewTopic, ProducerConfig, StartAt};

#[path = "shared/demo.rs"]
mod demo;

const MESSAGES: usize = 100;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(ClientConfig::new([demo::namesrv()]))?;
    let topic = demo::new_name("group");
    client.admin().create_topic(&NewTopic::new(&topic, 4)).await?;
    let producer = client.producer(ProducerConfig::new("orders"))?;
    for order in 0..MESSAGES {
        producer.send(&Message::new(&topic, format!("order {order} paid"))).await?;
    }

    // Other members of the group would get a share of the queues. With auto-commit, the default,
    // the next poll would commit the previous batch.
    let config = GroupConsumerConfig::new(&topic)
        .with_subscription(&topic, "*")
        .with_start_at(StartAt::Begin)
        .with_poll_max(30)
        .with_auto_commit(false);
    let mut consumer = client.group_consumer(config)?;
    let mut archived = Vec::new();
    while archived.len() < MESSAGES {
        let portion = consumer.poll(Duration::from_secs(5)).await;
        for message in &portion {
            archived.push(message.body()?.into_owned());
        }
        // After this commit the batch is not delivered again, even if the process crashes.
        consumer.commit().await?;
        println!("archived a portion of {}", portion.len());
    }
    println!("archived {} messages", archived.len());

    // Rewind this member's queues, to read all messages again from the first one.
    let mine = consumer.assignment().borrow().clone();
    for queue in &mine {
        consumer.seek(queue, 0)?;
    }
    let mut again = 0;
    while again < MESSAGES {
        again += consumer.poll(Duration::from_secs(5)).await.len();
    }
    println!("read {again} messages again");
    consumer.shutdown().await;
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
