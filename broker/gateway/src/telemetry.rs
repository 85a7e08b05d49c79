//! Telemetry: the stream on which a client sends its settings, and gets the node's answer and its
//! transaction checks.
//!
//! A telemetry stream has no task and no queue of its own. HTTP/2 polls the stream only while the
//! client reads, so the node stops processing the settings of a client that reads nothing.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use ledgermq_broker_clients::grpc_report::TransactionCheck;
use ledgermq_grpc::pb::telemetry_command::Command;
use ledgermq_grpc::pb::{self, Code, TelemetryCommand};
use ledgermq_protocol::remoting::command::Language;
use ledgermq_protocol::remoting::request_code::RequestCode;
use tokio::time::{Instant, sleep_until};
use tokio_stream::{Stream, StreamExt};
use tonic::Status;

use super::call::Call;
use super::delivery;
use super::failure::Failure;
use super::gateway::Gateway;
use super::sessions::StreamId;
use super::settings::{Agreement, agree};

/// Time within which a new stream must bring the client's settings.
const SETTINGS_WAIT: Duration = Duration::from_secs(60);

/// Pause before the node repeats its first settings to a Node.js client. That client ignores
/// settings until it has all its routes, and would then wait five minutes for the next ones.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

type Item = Result<TelemetryCommand, Status>;

/// The future that produces a stream's next command. It owns the stream's state meanwhile.
type Step = Pin<Box<dyn Future<Output = Option<(Item, Box<Telemetry>)>> + Send>>;

/// The commands that a node sends on one telemetry stream.
pub(crate) struct Commands(Option<Step>);

/// Serves a telemetry stream whose commands from the client are `incoming`.
pub(super) fn telemetry(
    gateway: Arc<Gateway>,
    call: Call,
    incoming: impl Stream<Item = Item> + Send + 'static,
) -> Commands {
    let alarm = Some((Instant::now() + SETTINGS_WAIT, Alarm::NoSettings));
    let (incoming, id) = (Box::pin(incoming), StreamId::new());
    Commands(Some(Box::new(Telemetry { gateway, call, incoming, id, session: None, alarm, end: None }).step()))
}

impl Stream for Commands {
    type Item = Item;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Item>> {
        let Some(step) = &mut self.0 else { return Poll::Ready(None) };
        let (item, telemetry) = ready!(step.as_mut().poll(context)).unzip();
        self.0 = telemetry.filter(|_| matches!(item, Some(Ok(_)))).map(Telemetry::step);
        Poll::Ready(item)
    }
}

/// The state of one telemetry stream.
struct Telemetry {
    gateway: Arc<Gateway>,
    call: Call,
    incoming: Pin<Box<dyn Stream<Item = Item> + Send>>,
    id: StreamId,
    /// The id of the client's session, once its settings are accepted.
    session: Option<u64>,
    alarm: Option<(Instant, Alarm)>,
    /// The error that ends the stream, after a command with the reason has been sent to the client.
    end: Option<Status>,
}

/// The action that a telemetry stream takes at a set time.
enum Alarm {
    NoSettings,
    Repeat(Box<TelemetryCommand>),
}

impl Telemetry {
    fn step(mut self: Box<Self>) -> Step {
        Box::pin(async move { Some((self.next().await?, self)) })
    }

    /// Waits for the next command to send. Returns `None` when the client has ended the stream.
    async fn next(&mut self) -> Option<Item> {
        if let Some(end) = self.end.take() {
            return Some(Err(end));
        }
        loop {
            let (sessions, id, session) = (&self.gateway.sessions, self.id, self.session);
            let check = poll_fn(|context| session.map_or(Poll::Pending, |it| sessions.poll_check(it, id, context)));
            let alarm_at = self.alarm.as_ref().map(|(at, _)| *at);
            // The futures that answer settings and convert transaction checks are boxed, so that an
            // idle stream uses little memory.
            let working: Pin<Box<dyn Future<Output = Option<Item>> + Send>> = tokio::select! {
                received = self.incoming.next() => match received? {
                    Ok(TelemetryCommand { command: Some(Command::Settings(settings)), .. }) => {
                        Box::pin(self.answer(settings))
                    }
                    // Commands other than settings are ignored: they are replies to requests that
                    // the node never sends.
                    Ok(_) => continue,
                    Err(status) => return Some(Err(status)),
                },
                check = check => Box::pin(command_for(check)),
                () = sleep_until(alarm_at.unwrap_or_else(Instant::now)), if alarm_at.is_some() => {
                    return Some(match self.alarm.take()?.1 {
                        Alarm::Repeat(command) => Ok(*command),
                        Alarm::NoSettings => Err(Status::deadline_exceeded("the client has sent no settings")),
                    });
                }
            };
            if let Some(item) = working.await {
                return Some(item);
            }
        }
    }

    /// Accepts a client's settings and returns the answer. If the settings are refused, begins to
    /// end the stream.
    async fn answer(&mut self, settings: pb::Settings) -> Option<Item> {
        let is_first = matches!(self.alarm, Some((_, Alarm::NoSettings)));
        let answer = match self.accept(settings).await {
            Ok(answer) => TelemetryCommand { status: Some(pb::Status::ok()), command: Some(Command::Settings(answer)) },
            // A temporary failure becomes gRPC's UNAVAILABLE, after which clients open a new
            // stream. A RocketMQ error status would abort the startup of a Node.js client.
            Err(failure) if failure.code == Code::HaNotAvailable => {
                return Some(Err(Status::unavailable(failure.text)));
            }
            Err(failure) => {
                let text = format!("process client telemetryCommand failed. {}", failure.text);
                self.end = Some(Status::invalid_argument(text));
                return Some(Ok(TelemetryCommand { status: Some(failure.status()), command: None }));
            }
        };
        let is_repeated = is_first && self.call.language == Language::NodeJs;
        self.alarm = is_repeated.then(|| (Instant::now() + REPEAT_PAUSE, Alarm::Repeat(Box::new(answer.clone()))));
        Some(Ok(answer))
    }

    async fn accept(&mut self, settings: pb::Settings) -> Result<pb::Settings, Failure> {
        // Identify the caller again: a stream can last for years, and its user's rights or password
        // may have changed meanwhile.
        let (guard, address) = (self.gateway.guard(), self.call.client.ip());
        self.call.caller = guard.confirm(&self.call.caller, address, RequestCode::HEART_BEAT)?;
        let Agreement { role, groups, answer } = agree(&self.gateway, &self.call, settings).await?;
        let sessions = &self.gateway.sessions;
        // The stream changes its session if the client has ended the former one, or if a user has
        // taken over the anonymous session.
        if let Some(entered) = sessions.enter(&self.call, role, groups, Some(self.id))
            && let Some(former) = self.session.replace(entered).filter(|former| *former != entered)
        {
            sessions.end_stream(former, self.id);
        }
        Ok(answer)
    }
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        if let Some(session) = self.session {
            self.gateway.sessions.end_stream(session, self.id);
        }
    }
}

/// Converts a transaction check to its command. Returns `None` if the message cannot be read.
async fn command_for(check: TransactionCheck) -> Option<Item> {
    let TransactionCheck { transaction_id, topic, record, .. } = check;
    let message = delivery::stored(&Bytes::from(record), pb::Resource::named(topic)).ok()?;
    let unfinished = pb::RecoverOrphanedTransactionCommand { message: Some(message), transaction_id };
    let finished = std::pin::pin!(delivery::finished(vec![unfinished])).next().await?;
    let command = Some(Command::RecoverOrphanedTransactionCommand(finished));
    Some(Ok(TelemetryCommand { status: Some(pb::Status::ok()), command }))
}

impl delivery::Frame for pb::RecoverOrphanedTransactionCommand {
    fn message(&mut self) -> Option<&mut pb::Message> {
        self.message.as_mut()
    }
}
