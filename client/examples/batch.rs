//! Sends a batch in one request. Either all messages are stored, consecutively in one queue, or
//! none.
//!
//! `cargo run -p ledgermq-client --example batch -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::time::Duration;

use ledgermq_client::{Client, ClientConfig, Message, NewTopic, ProducerConfig, PullConsumerConfig};

#[path = "shared/demo.rs"]
mod demo;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(ClientConfig::new([demo::namesrv()]))?;
    let topic = demo::new_name("batch");
    client.admin().create_topic(&NewTopic::new(&topic, 4)).await?;

    // A batch has one topic and no delayed messages. By default, brokers accept up to 4 MiB.
    let batch: Vec<Message> = (0..10).map(|n| Message::new(&topic, format!("line {n}")).with_tag("line")).collect();
    let producer = client.producer(ProducerConfig::new("orders"))?;
    let receipt = producer.send_batch(&batch).await?;
    println!("stored {} messages from offset {} on", batch.len(), receipt.queue_offset);

    let consumer = client.pull_consumer(PullConsumerConfig::new("audit"))?;
    let mut messages = consumer.stream(&receipt.queue, receipt.queue_offset);
    for _ in &batch {
        let message = tokio::time::timeout(Duration::from_secs(30), messages.next()).await?;
        println!("{}", String::from_utf8_lossy(&message.ok_or("the stream has ended")??.body()?));
    }
    println!("read {} messages again", batch.len());
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
