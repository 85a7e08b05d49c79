//! Inspects and changes a cluster: lists brokers, creates a topic and resets a group's offsets.
//!
//! `cargo run -p ledgermq-client --example admin -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::time::Duration;

use ledgermq_client::{Client, ClientConfig, Message, NewTopic, ProducerConfig, PullConsumerConfig, ResetTo};

#[path = "shared/demo.rs"]
mod demo;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(ClientConfig::new([demo::namesrv()]))?;
    let admin = client.admin();
    for (name, broker) in admin.cluster().await?.broker_addr_table {
        println!("{name} has {} members", broker.broker_addrs.len());
    }

    let topic = demo::new_name("admin");
    admin.create_topic(&NewTopic::new(&topic, 2)).await?;
    println!("created {topic}, one of {} topics", admin.topics().await?.len());

    // Set up a group that has consumed and committed every message.
    let producer = client.producer(ProducerConfig::new("orders"))?;
    let consumer = client.pull_consumer(PullConsumerConfig::new(&topic))?;
    for queue in producer.queues(&topic).await? {
        producer.send_to(&Message::new(&topic, "order 42 paid"), &queue).await?;
        let mut messages = consumer.stream(&queue, 0);
        messages.next().await.ok_or("the client has ended")??;
        messages.commit().await?;
    }
    // Reset the group to the start of the topic. The dry run changes nothing.
    for dry_run in [true, false] {
        let resets = admin.reset_offsets(&topic, &topic, &ResetTo::Time(0), dry_run).await?;
        let again: u64 = resets.iter().map(|reset| reset.again()).sum();
        println!("{} {again} messages again", if dry_run { "the group would get" } else { "the group gets" });
    }
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
