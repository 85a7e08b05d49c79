//! Sends transactional messages, which consumers receive only if the local transaction succeeds.
//!
//! `cargo run -p ledgermq-client --example transaction -- --namesrv 127.0.0.1:9876`

#![allow(clippy::print_stdout, reason = "an example says what happens")]

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ledgermq_client::{
    Client, ClientConfig, Decision, Message, NewTopic, ProducerConfig, PullConsumerConfig, ReceivedMessage,
};

#[path = "shared/demo.rs"]
mod demo;

/// Stand-in for a database: whether each order is paid, by message id.
type Payments = Arc<Mutex<HashMap<String, bool>>>;

fn decision(payments: &Payments, id: &str) -> Decision {
    match payments.lock().expect("the lock is not poisoned").get(id) {
        Some(true) => Decision::Commit,
        Some(false) => Decision::Rollback,
        // No result is recorded: the local transaction is still running or never started. The
        // broker asks again later, a limited number of times.
        None => Decision::Open,
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(ClientConfig::new([demo::namesrv()]))?;
    let topic = demo::new_name("transaction");
    client.admin().create_topic(&NewTopic::new(&topic, 1)).await?;

    // If a decision is lost or this process dies, the broker asks a producer of the group for the
    // decision.
    let payments = Payments::default();
    let remembered = Arc::clone(&payments);
    let remember = move |message: ReceivedMessage| {
        let decision = decision(&remembered, &message.id());
        async move { decision }
    };
    let producer = client.transaction_producer(ProducerConfig::new(&topic), remember)?;

    for (order, has_money) in [(41, false), (42, true)] {
        let message = Message::new(&topic, format!("order {order} paid"));
        // The local transaction. It runs once the half message is stored durably. Consumers cannot
        // see the message yet.
        let work = async {
            payments.lock().expect("the lock is not poisoned").insert(message.unique_key().to_owned(), has_money);
            decision(&payments, message.unique_key())
        };
        let (_, decision) = producer.send(&message, work).await?;
        println!("order {order}: {decision:?}");
    }

    let consumer = client.pull_consumer(PullConsumerConfig::new("audit"))?;
    for queue in consumer.queues(&topic).await? {
        let mut messages = consumer.stream(&queue, 0);
        // Only one message was committed, so the other queues stay empty and time out.
        if let Ok(Some(message)) = tokio::time::timeout(Duration::from_secs(1), messages.next()).await {
            println!("consumers get: {}", String::from_utf8_lossy(&message?.body()?));
        }
    }
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
