//! Producers and consumers inside a client test program, as a scenario uses them. If the test kills
//! a node, a failed call is repeated, as an application would repeat it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Stage;
use crate::checker::BROKEN_PROMISE;
use crate::user::User;

/// An invisible time that outlasts every scenario.
pub(super) const LONG: Duration = Duration::from_secs(3600);

/// The shortest invisible time that a receive may ask for.
pub(super) const SHORT: Duration = Duration::from_secs(10);

/// A message to send. Scenarios tell messages apart by their bodies.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Draft {
    pub(super) topic: String,
    pub(super) body: String,
    pub(super) tag: Option<String>,
    pub(super) keys: Vec<String>,
    pub(super) properties: BTreeMap<String, String>,
    pub(super) group: Option<String>,
    /// The delivery time of a delayed message, in ms since 1970. The Python and Rust clients round
    /// it down to whole seconds.
    pub(super) deliver_at_ms: Option<u64>,
    pub(super) priority: Option<u32>,
}

impl Draft {
    pub(super) fn new(topic: &str, body: impl ToString) -> Draft {
        Draft { topic: topic.to_owned(), body: body.to_string(), ..Draft::default() }
    }

    pub(super) fn with_property(mut self, name: &str, value: impl ToString) -> Draft {
        self.properties.insert(name.to_owned(), value.to_string());
        self
    }
}

/// The result of a send.
#[derive(Debug, Deserialize)]
pub(super) struct Sent {
    pub(super) id: String,
    /// The handle for a recall.
    pub(super) handle: Option<String>,
}

/// A message as a consumer or a transaction checker sees it.
#[derive(Debug, Deserialize)]
pub(super) struct Delivery {
    receipt: u64,
    pub(super) id: String,
    pub(super) topic: String,
    pub(super) body: String,
    pub(super) tag: Option<String>,
    pub(super) keys: BTreeSet<String>,
    #[serde(default)]
    pub(super) properties: BTreeMap<String, String>,
    pub(super) group: Option<String>,
    pub(super) attempt: u32,
}

/// What a listener or a transaction checker returns for a message.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    /// A listener reports the message as consumed, or a transaction checker commits it.
    Yes,
    /// A listener reports a failure to consume the message, or a transaction checker rolls it back.
    No,
    /// The checker does not know the transaction's outcome yet.
    Unknown,
}

/// The kind of a client. The command that starts a client has the kind's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Producer,
    Simple,
    Push,
}

/// The settings of a new client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options<'a> {
    pub(super) kind: Kind,
    pub(super) topic: &'a str,
    pub(super) group: &'a str,
    pub(super) filter: &'a str,
    pub(super) is_sql: bool,
    /// The polling time of a simple consumer in Java or Python.
    pub(super) poll: Duration,
    pub(super) user: Option<&'a User>,
}

/// A started producer or consumer.
#[derive(Debug, Clone)]
pub(super) struct Client<'a> {
    stage: &'a Stage,
    kind: Kind,
    number: u64,
    callbacks: Arc<Mutex<Receiver<Value>>>,
    repeats_calls: bool,
}

impl<'a> Client<'a> {
    pub(super) fn start(stage: &'a Stage, options: Options<'_>) -> Result<Client<'a>> {
        let Options { kind, topic, group, filter, is_sql, poll, user } = options;
        let command = json!({
            "endpoints": stage.access_point()?,
            "tls": stage.uses_tls(),
            "user": user.map(|user| &user.name),
            "password": user.map(|user| &user.password),
            "timeout_ms": stage.request_timeout.as_millis(),
            "topic": topic,
            "group": group,
            "filter": filter,
            "sql": is_sql,
            "poll_ms": poll.as_millis(),
        });
        stage.retry(|| {
            let (number, callbacks) = stage.peer.mailbox()?;
            stage.peer.call(number, &format!("{kind:?}").to_lowercase(), command.clone())?;
            Ok(Client { stage, kind, number, callbacks: Arc::new(Mutex::new(callbacks)), repeats_calls: true })
        })
    }

    /// Returns the same client, which does not repeat a failed call.
    pub(super) fn once(&self) -> Client<'a> {
        Client { repeats_calls: false, ..self.clone() }
    }

    fn call<T: DeserializeOwned>(&self, op: &str, fields: &Value) -> Result<T> {
        let call = || self.stage.peer.call(self.number, op, fields.clone());
        let result = if self.repeats_calls { self.stage.retry(call) } else { call() }?;
        serde_json::from_value(result).with_context(|| format!("cannot parse the result of {op}"))
    }

    fn run(&self, op: &str, fields: &Value) -> Result<()> {
        self.call::<Value>(op, fields).map(drop)
    }

    pub(super) fn close(self) -> Result<()> {
        self.run("close", &json!({}))
    }

    pub(super) fn send(&self, message: &Draft) -> Result<Sent> {
        self.call("send", &json!({ "message": message }))
    }

    pub(super) fn send_batch(&self, messages: &[Draft]) -> Result<Vec<Sent>> {
        self.call("batch", &json!({ "messages": messages }))
    }

    /// Sends a half message, and returns the number of its transaction.
    pub(super) fn begin(&self, message: &Draft) -> Result<u64> {
        let transaction = self.stage.peer.number();
        self.run("begin", &json!({ "message": message, "transaction": transaction }))?;
        Ok(transaction)
    }

    pub(super) fn commit(&self, transaction: u64) -> Result<()> {
        self.run("commit", &json!({ "transaction": transaction }))
    }

    pub(super) fn roll_back(&self, transaction: u64) -> Result<()> {
        self.run("rollback", &json!({ "transaction": transaction }))
    }

    pub(super) fn recall(&self, topic: &str, sent: &Sent) -> Result<()> {
        self.run("recall", &json!({ "topic": topic, "handle": sent.handle }))
    }

    /// Polls once with a simple consumer.
    pub(super) fn receive(&self, invisible: Duration) -> Result<Vec<Delivery>> {
        self.call("receive", &json!({ "invisible_ms": invisible.as_millis() }))
    }

    /// Changes the invisible time of a simple consumer's message.
    pub(super) fn defer(&self, message: &Delivery, invisible: Duration) -> Result<()> {
        self.run("defer", &json!({ "receipt": message.receipt, "invisible_ms": invisible.as_millis() }))
    }

    /// Makes the listener or transaction checker that is blocked on `message` return `verdict`.
    pub(super) fn answer(&self, message: &Delivery, verdict: Verdict) -> Result<()> {
        self.run("answer", &json!({ "receipt": message.receipt, "verdict": verdict }))
    }

    /// Acknowledges a message: a simple consumer makes an ack call, and a push consumer's listener
    /// returns success.
    pub(super) fn ack(&self, message: &Delivery) -> Result<()> {
        match self.kind {
            Kind::Simple => self.run("ack", &json!({ "receipt": message.receipt })),
            Kind::Push | Kind::Producer => self.answer(message, Verdict::Yes),
        }
    }

    /// Returns the next message that the client's listener or transaction checker has received, or
    /// `None` after `wait`.
    pub(super) fn callback(&self, wait: Duration) -> Result<Option<Delivery>> {
        let callbacks = self.callbacks.lock().map_err(|_| anyhow!("another thread of the scenario has panicked"))?;
        match callbacks.recv_timeout(wait) {
            Ok(mut line) => Ok(Some(serde_json::from_value(line["message"].take())?)),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => Err(anyhow!("the test program has ended")),
        }
    }

    /// Returns the messages that arrive within about a second.
    pub(super) fn poll(&self, invisible: Duration) -> Result<Vec<Delivery>> {
        match self.kind {
            Kind::Simple => self.receive(invisible),
            Kind::Push | Kind::Producer => Ok(Vec::from_iter(self.callback(Duration::from_secs(1))?)),
        }
    }

    /// Waits for at least `count` messages, and leaves them unacknowledged.
    pub(super) fn take(&self, count: usize, invisible: Duration) -> Result<Vec<Delivery>> {
        let mut taken = Vec::new();
        let outcome = self.stage.await_that("messages arrive", || {
            taken.extend(self.poll(invisible)?);
            Ok(taken.len() >= count)
        });
        outcome.with_context(|| format!("{} of {count} messages have arrived", taken.len()))?;
        Ok(taken)
    }

    /// Receives and acknowledges messages until each of the bodies `wanted` has arrived. Returns
    /// the messages in their order of arrival. Fails on any other body, and on a duplicate unless
    /// the test kills a node.
    pub(super) fn consume<T: ToString>(&self, wanted: impl IntoIterator<Item = T>) -> Result<Vec<Delivery>> {
        let wanted: BTreeSet<String> = wanted.into_iter().map(|body| body.to_string()).collect();
        let (mut missing, mut consumed) = (wanted.clone(), Vec::new());
        let outcome = self.stage.await_that("all messages arrive", || {
            for message in self.poll(LONG)? {
                ensure!(wanted.contains(&message.body), "{BROKEN_PROMISE}: nobody expects {:.200}", message.body);
                let is_first = missing.remove(&message.body);
                ensure!(is_first || self.stage.fault.is_some(), "{:.200} has come twice", message.body);
                self.ack(&message)?;
                consumed.push(message);
            }
            Ok(missing.is_empty())
        });
        let first = missing.first().map_or("", String::as_str);
        outcome.with_context(|| format!("{} messages are missing, first {first:.200}", missing.len()))?;
        Ok(consumed)
    }
}
