//! A push consumer of the official Java gRPC client, which reads a topic in order from its start.

use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex, Weak};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::Language;
use super::peer::{Peer, lock};
use super::stage::CLIENT_LOGS;
use crate::cluster::Cluster;
use crate::user::User;
use crate::{payload, program};

/// The client's default request timeout.
const DEFAULT_TIMEOUT_MS: u64 = 3_000;

/// Number of attempts to start a Java client. A cold JVM can miss the default timeout.
pub const STARTS_MAX: usize = 5;

/// A running consumer with the client's default settings.
pub struct Replay {
    _peer: Arc<Peer>,
    deliveries: Arc<Mutex<Vec<(String, String)>>>,
}

impl Replay {
    /// Creates an ordered consumer group that starts at the topic's first message. A gRPC client
    /// can choose neither its order nor its start.
    pub fn prepare(cluster: &Cluster, topic: &str, group: &str) -> Result<()> {
        program::run(&mut cluster.admin(&["subscription", "set", group, "--ordered", "true"])?)?;
        let reset = ["offset", "reset", "--yes", "-g", group, "-t", topic, "--time", "first"];
        program::run(&mut cluster.admin(&reset)?).map(drop)
    }

    /// Starts the consumer of a prepared group.
    pub fn start(cluster: &Cluster, topic: &str, group: &str, user: &User) -> Result<Replay> {
        let peer = Arc::new(Peer::start(Language::Java, &cluster.dir().join(CLIENT_LOGS), &cluster.authority())?);
        let command = json!({
            "endpoints": Vec::from_iter(cluster.nodes()?.into_iter().filter_map(|node| node.grpc)).join(";"),
            "tls": true,
            "user": user.name,
            "password": user.password,
            "timeout_ms": DEFAULT_TIMEOUT_MS,
            "topic": topic,
            "group": group,
            "filter": "*",
        });
        let (client, lines) = peer.mailbox()?;
        let start = || peer.call(client, "push", command.clone());
        (1..STARTS_MAX).fold(start(), |started, _| started.or_else(|_| start()))?;
        let deliveries = Arc::default();
        let (program, noted) = (Arc::downgrade(&peer), Arc::clone(&deliveries));
        std::thread::spawn(move || listen(&program, client, &lines, &noted));
        Ok(Replay { _peer: peer, deliveries })
    }

    /// Returns the [`payload::id`] and [`payload::hash`] of each delivery so far, in their order.
    pub fn deliveries(&self) -> Vec<(String, String)> {
        lock(&self.deliveries).clone()
    }
}

/// Notes and accepts each message, until the program ends.
fn listen(peer: &Weak<Peer>, client: u64, lines: &Receiver<Value>, noted: &Mutex<Vec<(String, String)>>) -> Result<()> {
    for line in lines {
        let body = line["message"]["body"].as_str().unwrap_or_default().as_bytes();
        lock(noted).push((payload::id(body), payload::hash(body)));
        let answer = json!({ "receipt": line["message"]["receipt"], "verdict": "yes" });
        peer.upgrade().context("the replay has ended")?.call(client, "answer", answer)?;
    }
    Ok(())
}
