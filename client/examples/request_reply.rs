//! Sends a request to a service that consumes a topic, and waits for the reply.
//!
//! `cargo run -p ledgermq-client --example request_reply -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::time::Duration;

use ledgermq_client::{
    Client, ClientConfig, Delivery, Message, NewTopic, ProducerConfig, PushConsumerConfig, StartAt, Verdict,
};

#[path = "shared/demo.rs"]
mod demo;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let config = ClientConfig::new([demo::namesrv()]);
    let topic = demo::new_name("prices");

    // Start the service that answers requests. Any number of instances may run: each request goes
    // to one of them.
    let service = Client::new(config.clone())?;
    service.admin().create_topic(&NewTopic::new(&topic, 4)).await?;
    let replies = service.producer(ProducerConfig::new("price-service"))?;
    let requests = PushConsumerConfig::new(&topic).with_subscription(&topic, "*").with_start_at(StartAt::Begin);
    let consumer = service.push_consumer(requests, move |request: Delivery| {
        let replies = replies.clone();
        async move {
            if request.wants_reply() {
                let item = request.body().map(|body| String::from_utf8_lossy(&body).into_owned()).unwrap_or_default();
                // A reply fails if the requester has disconnected. Only the requester retries, by
                // sending its request again.
                if let Err(error) = replies.reply(&request, format!("{item}: 12.50")).await {
                    println!("not replied: {error}");
                }
            }
            Verdict::Consumed
        }
    })?;

    let client = Client::new(config)?;
    let producer = client.producer(ProducerConfig::new("shop"))?;
    for item in ["umbrella", "lantern"] {
        let reply = producer.request(&Message::new(&topic, item), Duration::from_secs(15)).await?;
        println!("{}", String::from_utf8_lossy(&reply.body()?));
    }
    client.shutdown(Duration::from_secs(5)).await;
    consumer.shutdown(Duration::from_secs(5)).await;
    service.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
