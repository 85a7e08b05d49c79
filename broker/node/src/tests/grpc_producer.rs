//! Test fixture: the requests of a gRPC producer, and the telemetry stream of any gRPC client.

use ledgermq_grpc::pb::settings::PubSub;
use ledgermq_grpc::pb::telemetry_command::Command;
use ledgermq_grpc::pb::{self, ClientType, Code, TelemetryCommand};
use ledgermq_protocol::remoting::command::RemotingCommand;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::fixture::*;
use super::grpc_client::GrpcClient;
use super::grpc_consumer::named;
use super::system_topics::create_topic;

/// Returns the request that creates a topic with two queues and this `message.type`.
pub(super) fn typed_topic(topic: &str, message_type: &str) -> RemotingCommand {
    create_topic(topic).with_ext("attributes", &format!("+message.type={message_type}"))
}

/// Creates a topic, and waits until all nodes have it.
pub(super) async fn add_topic(cluster: &Cluster, topic: &str, message_type: &str) {
    cluster.admin(cluster.leader().await).await.change(typed_topic(topic, message_type)).await;
    let has_topic = || cluster.nodes.iter().all(|node| node.replicas[0].tables().topic(topic).is_some());
    await_that("all nodes have the topic", has_topic).await;
}

/// Returns a message whose id is also its body, with changes to its system properties.
pub(super) fn message(topic: &str, id: &str, change: impl FnOnce(&mut pb::SystemProperties)) -> pb::Message {
    let mut system = pb::SystemProperties { message_id: id.into(), ..Default::default() };
    change(&mut system);
    pb::Message {
        topic: named(topic),
        system_properties: Some(system),
        body: id.to_owned().into(),
        ..Default::default()
    }
}

pub(super) async fn try_send(
    client: &GrpcClient,
    messages: Vec<pb::Message>,
) -> Result<Vec<pb::SendResultEntry>, pb::Status> {
    let response = client.clone().send_message(pb::SendMessageRequest { messages }).await.unwrap().into_inner();
    let status = response.status.unwrap();
    if status.is_ok() { Ok(response.entries) } else { Err(status) }
}

/// Sends one message, and expects success.
pub(super) async fn send(client: &GrpcClient, message: pb::Message) -> pb::SendResultEntry {
    let [entry] = try_send(client, vec![message]).await.unwrap().try_into().unwrap();
    assert!(entry.status.as_ref().unwrap().is_ok());
    entry
}

/// Returns the code with which a send fails.
pub(super) async fn refusal(client: &GrpcClient, messages: Vec<pb::Message>) -> Code {
    try_send(client, messages).await.unwrap_err().code()
}

pub(super) fn producer_settings(topics: &[&str]) -> pb::Settings {
    let publishing =
        pb::Publishing { topics: topics.iter().filter_map(|it| named(it)).collect(), ..Default::default() };
    let client_type = Some(ClientType::Producer.into());
    pb::Settings { client_type, pub_sub: Some(PubSub::Publishing(publishing)), ..Default::default() }
}

/// A client's telemetry stream. Dropping the value ends the stream.
pub(super) struct Telemetry {
    to_node: mpsc::Sender<TelemetryCommand>,
    pub(super) from_node: Streaming<TelemetryCommand>,
}

impl Telemetry {
    /// Opens a stream. The response headers must arrive before the client has sent anything.
    pub(super) async fn open(client: &GrpcClient) -> Self {
        let (to_node, commands) = mpsc::channel(1);
        let mut request = tonic::Request::new(ReceiverStream::new(commands));
        request.set_timeout(PATIENCE * 100);
        Self { to_node, from_node: client.clone().telemetry(request).await.unwrap().into_inner() }
    }

    /// Opens a stream whose settings must be accepted, and returns the node's settings too.
    pub(super) async fn start(client: &GrpcClient, settings: pb::Settings) -> (Self, pb::Settings) {
        let mut telemetry = Self::open(client).await;
        let answer = telemetry.offer(settings).await.unwrap();
        (telemetry, answer)
    }

    /// Sends settings, and returns the node's settings or the code of its refusal.
    pub(super) async fn offer(&mut self, settings: pb::Settings) -> Result<pb::Settings, Code> {
        self.to_node.send(TelemetryCommand { status: None, command: Some(Command::Settings(settings)) }).await.unwrap();
        match self.next().await {
            TelemetryCommand { status: Some(status), command: Some(Command::Settings(answer)) } if status.is_ok() => {
                Ok(answer)
            }
            TelemetryCommand { status: Some(status), command: None } => {
                assert_eq!(self.from_node.message().await.unwrap_err().code(), tonic::Code::InvalidArgument);
                Err(status.code())
            }
            other => panic!("{other:?}"),
        }
    }

    pub(super) async fn next(&mut self) -> TelemetryCommand {
        let next = tokio::time::timeout(PATIENCE, self.from_node.message()).await.expect("a command");
        next.unwrap().expect("an open stream")
    }

    /// Waits for a transaction check, and returns its message and its transaction id.
    pub(super) async fn check(&mut self) -> (pb::Message, String) {
        match self.next().await.command {
            Some(Command::RecoverOrphanedTransactionCommand(check)) => (check.message.unwrap(), check.transaction_id),
            other => panic!("{other:?}"),
        }
    }
}
