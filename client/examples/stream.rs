//! Reads all queues of a topic as one stream, up to their current end, and commits the position.
//!
//! `cargo run -p ledgermq-client --example stream -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::time::Duration;

use ledgermq_client::{Client, ClientConfig, Message, NewTopic, ProducerConfig, PullConsumerConfig, StartAt};

#[path = "shared/demo.rs"]
mod demo;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(ClientConfig::new([demo::namesrv()]))?;
    let topic = demo::new_name("stream");
    client.admin().create_topic(&NewTopic::new(&topic, 2)).await?;
    let producer = client.producer(ProducerConfig::new("orders"))?;
    for order in 0..100 {
        producer.send(&Message::new(&topic, format!("order {order} paid"))).await?;
    }

    let consumer = client.pull_consumer(PullConsumerConfig::new(&topic))?;
    let messages = consumer.resume_topic_stream(&topic, StartAt::Begin).await?;
    // Without `until_now` the stream would keep waiting for new messages.
    let mut messages = messages.until_now().await?;
    let mut read = 0;
    while let Some(message) = messages.next().await {
        read += usize::from(!message?.body()?.is_empty());
    }
    messages.commit().await?;
    println!("read {read} messages");
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
