//! Sends delayed messages, and recalls one of them before it is due.
//!
//! `cargo run -p ledgermq-client --example delayed_and_recalled -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::time::{Duration, Instant};

use ledgermq_client::{
    Client, ClientConfig, Delivery, Message, NewTopic, ProducerConfig, PushConsumerConfig, StartAt, Verdict,
};
use tokio::sync::mpsc;

#[path = "shared/demo.rs"]
mod demo;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(ClientConfig::new([demo::namesrv()]))?;
    let topic = demo::new_name("delayed");
    client.admin().create_topic(&NewTopic::new(&topic, 4)).await?;
    let config = PushConsumerConfig::new(&topic).with_subscription(&topic, "*").with_start_at(StartAt::Begin);
    let (done, mut consumed) = mpsc::unbounded_channel();
    let consumer = client.push_consumer(config, move |message: Delivery| {
        let done = done.clone();
        async move {
            // This channel send fails only when `main` has stopped receiving, so its error is
            // ignored.
            let _ = done.send(message);
            Verdict::Consumed
        }
    })?;

    let producer = client.producer(ProducerConfig::new("orders"))?;
    let started = Instant::now();
    let too_early = Message::new(&topic, "order 41: remind the customer").with_delay(Duration::from_secs(2));
    let receipt = producer.send(&too_early).await?;
    let reminder = Message::new(&topic, "order 42: remind the customer").with_delay(Duration::from_secs(3));
    producer.send(&reminder).await?;

    // Order 41 is paid in the meantime, so its reminder is recalled. The recall handle is a string,
    // so it can be stored with the order.
    let handle = receipt.recall_handle.ok_or("this broker cannot recall messages")?;
    producer.recall(&handle).await?;
    println!("recalled the reminder of order 41");

    let message = consumed.recv().await.ok_or("the consumer has ended")?;
    let body = String::from_utf8(message.body()?.into_owned())?;
    println!("after {:.1} s came: {body}", started.elapsed().as_secs_f64());
    consumer.shutdown(Duration::from_secs(5)).await;
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
