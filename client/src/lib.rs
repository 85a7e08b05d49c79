//! LedgerMQ's client library. It speaks RocketMQ's Remoting protocol, so it also works with Apache
//! RocketMQ.
//!
//! A [`Client`] holds the connections and routes, and creates everything else. A [`Producer`] sends
//! messages. A [`PushConsumer`] shares the queues of its topics with the other members of its
//! group, and passes every message to a listener. A [`GroupConsumer`] shares queues in the same
//! way, but returns messages when polled. A [`PullConsumer`] pulls from queues that its caller
//! chooses. [`Admin`] inspects and changes the cluster.
//!
//! Requests follow leader changes automatically, using hints from brokers, route watches at the
//! name servers, and polling. Every error says whether its outcome is unknown.
//!
//! Brokers also speak RocketMQ's gRPC protocol, for which Apache has its own Rust client, the crate
//! `rocketmq`. Choose that crate if a program can reach only a gRPC port, as behind a proxy or at a
//! hosted RocketMQ. Choose it also if consumers must share queues message by message. Otherwise
//! choose this crate: version 5.0.0 of `rocketmq` does not follow a change of leader, and has no
//! push consumer and no TLS. docs/grpc.md compares the gRPC clients.
//!
//! | Cargo feature | Default | Effect |
//! |---|---|---|
//! | `tls` | yes | Adds [`Tls`], on rustls. [`Tls::trusting_with`] takes any cryptography provider |
//! | `ring` | yes | Adds `tls` and [`Tls::trusting`], and turns on rustls's provider `ring` |
//! | `tokio-extras` | yes | Turns on tokio's `fs`, `process`, `rt-multi-thread` and `signal` for the program |
//!
//! **A program that uses rustls with `aws-lc-rs` must set `default-features = false`**, and add
//! `tls` if needed. With two providers, rustls's `ClientConfig::builder()` panics unless the
//! program has installed one.
//!
//! The `examples` folder has a small program for each feature: `cargo run -p ledgermq-client
//! --example produce`.
//!
//! ```no_run
//! use std::time::Duration;
//! use ledgermq_client::{Client, ClientConfig, Message, ProducerConfig, PushConsumerConfig, Verdict};
//!
//! # async fn bill(order: &[u8]) -> Result<(), std::io::Error> { Ok(()) }
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::new(ClientConfig::new(["127.0.0.1:9876"]))?;
//!
//! let producer = client.producer(ProducerConfig::new("orders"))?;
//! let message = Message::new("OrderTopic", "order 42 paid").with_tag("paid").with_key("42");
//! producer.send_ordered(&message, "42").await?;
//!
//! let config = PushConsumerConfig::new("billing").with_subscription("OrderTopic", "paid || refunded");
//! let consumer = client.push_consumer(config, |message| async move {
//!     // No further attempt can read this body: it goes to the dead letters.
//!     let Ok(order) = message.body() else { return message.reject() };
//!     match bill(&order).await {
//!         Ok(()) => Verdict::Consumed,
//!         Err(_) => Verdict::Later,
//!     }
//! })?;
//!
//! tokio::signal::ctrl_c().await?;
//! consumer.shutdown(Duration::from_secs(10)).await;
//! client.shutdown(Duration::from_secs(5)).await;
//! # Ok(())
//! # }
//! ```
//!
//! Consumers receive a transactional message only if the local transaction commits. If the decision
//! gets lost, the broker asks for it:
//!
//! ```no_run
//! # use ledgermq_client::{Client, Decision, Message, ProducerConfig};
//! # async fn pay(order: u64) -> bool { true }
//! # async fn is_paid(message: &str) -> Option<bool> { None }
//! # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//! let producer = client.transaction_producer(ProducerConfig::new("payers"), |message| async move {
//!     match is_paid(&message.id()).await {
//!         Some(true) => Decision::Commit,
//!         Some(false) => Decision::Rollback,
//!         // Nothing is known yet: another process of the group may be at work on it. The broker asks again.
//!         None => Decision::Open,
//!     }
//! })?;
//! let message = Message::new("OrderTopic", "order 42 paid");
//! let work = async { if pay(42).await { Decision::Commit } else { Decision::Rollback } };
//! let (_receipt, _decision) = producer.send(&message, work).await?;
//! # Ok(())
//! # }
//! ```
//!
//! A delayed message can be recalled before it is due:
//!
//! ```no_run
//! # use std::time::Duration;
//! # use ledgermq_client::{Message, Producer};
//! # async fn example(producer: Producer) -> Result<(), Box<dyn std::error::Error>> {
//! let reminder = Message::new("ReminderTopic", "order 42 is not paid").with_delay(Duration::from_secs(3 * 24 * 3600));
//! let receipt = producer.send(&reminder).await?;
//! if let Some(handle) = receipt.recall_handle {
//!     producer.recall(&handle).await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A request waits for a reply, which the topic's consumer sends with [`Producer::reply`]:
//!
//! ```no_run
//! # use std::time::Duration;
//! # use ledgermq_client::{Message, Producer};
//! # async fn example(producer: Producer) -> Result<(), Box<dyn std::error::Error>> {
//! let reply = producer.request(&Message::new("PriceTopic", "umbrella"), Duration::from_secs(3)).await?;
//! println!("{}", String::from_utf8_lossy(&reply.body()?));
//! # Ok(())
//! # }
//! ```
//!
//! An [`AckConsumer`] lets any task acknowledge a message, at any time. A group member can also
//! poll for batches of messages:
//!
//! ```no_run
//! # use std::time::Duration;
//! # use ledgermq_client::{Client, GroupConsumerConfig};
//! # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//! let config = GroupConsumerConfig::new("archive").with_subscription("OrderTopic", "*").with_poll_max(500);
//! let mut consumer = client.group_consumer(config)?;
//! loop {
//!     // To ask for more says that the former ones are done with: their offsets are committed from then on.
//!     for message in consumer.poll(Duration::from_secs(5)).await {
//!         println!("{}: {} bytes", message.id(), message.body()?.len());
//!     }
//! }
//! # }
//! ```
//!
//! A pull consumer reads a queue of its choice as a stream, without joining the group:
//!
//! ```no_run
//! # use ledgermq_client::{Client, MessageQueue, PullConsumerConfig};
//! # async fn example(client: Client, queue: MessageQueue) -> Result<(), Box<dyn std::error::Error>> {
//! let consumer = client.pull_consumer(PullConsumerConfig::new("audit"))?;
//! let offset = consumer.committed_offset(&queue).await?.unwrap_or(0);
//! let mut messages = consumer.stream(&queue, offset);
//! while let Some(message) = messages.next().await {
//!     let message = message?;
//!     println!("{}: {} bytes", message.id(), message.body()?.len());
//!     messages.commit().await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! It can also read all queues of a topic as one stream, up to their current end:
//!
//! ```no_run
//! # use ledgermq_client::{Client, PullConsumerConfig, StartAt};
//! # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//! let consumer = client.pull_consumer(PullConsumerConfig::new("export"))?;
//! let mut messages = consumer.topic_stream("OrderTopic", StartAt::Begin).await?.until_now().await?;
//! while let Some(message) = messages.next().await {
//!     println!("{}", message?.id());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A secured cluster needs a user, and often TLS. A call without the necessary right fails at once
//! ([`CallError::is_denied`]). A group member reports that through [`PushConsumer::denial`].
//!
//! ```no_run
//! # use ledgermq_client::{Client, ClientConfig, Tls};
//! # fn example(password: &str) -> Result<(), Box<dyn std::error::Error>> {
//! let tls = Tls::trusting(std::fs::read("ca.pem")?)?;
//! let client = Client::new(ClientConfig::new(["127.0.0.1:9876"]).with_user("orders", password).with_tls(tls))?;
//! # Ok(())
//! # }
//! ```
//!
//! The next example reads the client's counters. The same counters go to the recorder of the
//! `metrics` crate, if the program has installed one ([`Metrics`] lists their names). Each send and
//! each listener call is also a `tracing` span.
//!
//! ```no_run
//! # fn example(client: ledgermq_client::Client) {
//! println!("{} sent, {} failed", client.metrics().messages_sent, client.metrics().sends_failed);
//! # }
//! ```
//!
//! How to handle a failed send:
//!
//! ```no_run
//! # use ledgermq_client::{Message, Producer};
//! # async fn example(producer: Producer) {
//! let message = Message::new("OrderTopic", "order 42 paid");
//! match producer.send(&message).await {
//!     Ok(receipt) => println!("stored at {}", receipt.queue_offset),
//!     // It may be there or not: send it again if twice is better than never.
//!     Err(error) if error.outcome_unknown() => println!("unknown: {error}"),
//!     Err(error) if error.retry_is_safe() => println!("not stored, may be sent again later: {error}"),
//!     Err(error) => println!("certainly not stored: {error}"),
//! }
//! # }
//! ```
//!
//! # Layers
//!
//! This section is for contributors. A module imports only from its own line and the lines below.
//!
//! ```text
//! client                         the handle that creates everything else
//! transaction, ping              transactional sends; the readiness check
//! producer                       sends messages, and creates missing topics through `admin`
//! admin, types                   queries and changes for operators; the protocol types that they
//!                                use
//! consumer                       pull consumers, streams, and the members of consumer groups
//! core                           the shared state, and the attempts of a request to a leader
//! membership, route_cache        heartbeats to the brokers; routes from the name servers
//! connections, connection        the pool of connections; one connection with its requests
//! inbound, leaders, route        requests from brokers; the known leaders; a topic's queues
//! config, message                the client's settings; messages as sent and as received
//! tls, signature, retry, denial  encryption; signed requests; retry budgets; denied access
//! error, decision                the error types; the outcome of a transaction
//! metrics, unique_key, unpack    counters; message keys; decompression
//! clock, race                    the wall clock; hedged requests
//! ```

#![forbid(unsafe_code)]

mod admin;
mod client;
mod clock;
mod config;
mod connection;
mod connections;
mod consumer;
mod core;
mod decision;
mod denial;
mod error;
mod inbound;
mod leaders;
mod membership;
mod message;
mod metrics;
mod ping;
mod producer;
mod race;
mod retry;
mod route;
mod route_cache;
mod signature;
#[cfg(feature = "tls")]
mod tls;
mod transaction;
pub mod types;
mod unique_key;
mod unpack;

pub use self::metrics::{Metrics, SEND_TIME_BOUNDS_MS};
pub use admin::{
    Admin, FoundMessage, NamesrvView, NewTopic, QueueReset, ReplicaRole, ReplicaStatus, ResetEffect, ResetTo,
};
pub use client::Client;
pub use config::{ClientConfig, NAMESRV_MAX};
pub use consumer::{
    AckConsumer, ConsumeMode, Delivery, Filter, GroupConsumer, GroupConsumerConfig, HandOverHook, MessageStream,
    PullConsumer, PullConsumerConfig, PullResult, PullStatus, PushConsumer, PushConsumerConfig, StartAt, Subscription,
    TopicStream, Unacked, Verdict,
};
pub use decision::Decision;
pub use error::{
    CallError, Cause, ConfigError, MessageError, NotAssigned, PullError, RecallError, ReplyError, RequestError,
    RouteProblem, SendError,
};
pub use ledgermq_protocol::json::object_map::MessageQueue;
pub use ledgermq_protocol::remoting::response_code::ResponseCode;
pub use message::{Message, ReceivedMessage};
pub use ping::Ping;
pub use producer::{Producer, ProducerConfig, SendReceipt, SendStatus};
pub use route::TopicRoute;
#[cfg(feature = "tls")]
pub use rustls;
pub use signature::{AccessKey, RequestSigner, Unsigned};
#[cfg(feature = "tls")]
pub use tls::Tls;
pub use transaction::TransactionProducer;
pub use unpack::UnpackError;
