//! Consumes only the messages whose properties match an SQL92 expression. The brokers filter, so
//! other messages are never transferred.
//!
//! `cargo run -p ledgermq-client --example sql_filter -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::time::Duration;

use ledgermq_client::{
    Client, ClientConfig, Delivery, Filter, Message, NewTopic, ProducerConfig, PushConsumerConfig, StartAt, Verdict,
};
use tokio::sync::mpsc;

#[path = "shared/demo.rs"]
mod demo;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(ClientConfig::new([demo::namesrv()]))?;
    let topic = demo::new_name("sql");
    client.admin().create_topic(&NewTopic::new(&topic, 4)).await?;
    let producer = client.producer(ProducerConfig::new("orders"))?;
    for (price, country) in [(50, "CH"), (150, "CH"), (250, "NO"), (350, "JP")] {
        let message = Message::new(&topic, format!("an order of {price} from {country}"))
            .with_property("price", price.to_string())
            .with_property("country", country);
        producer.send(&message).await?;
    }

    let filter = Filter::Sql("price > 100 AND country IN ('CH', 'NO')".to_owned());
    let config = PushConsumerConfig::new(&topic).with_filtered(&topic, filter).with_start_at(StartAt::Begin);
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
    let mut bodies = Vec::new();
    for _ in 0..2 {
        let message = consumed.recv().await.ok_or("the consumer has ended")?;
        bodies.push(String::from_utf8(message.body()?.into_owned())?);
    }
    bodies.sort();
    println!("{}", bodies.join("\n"));
    consumer.shutdown(Duration::from_secs(5)).await;
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
