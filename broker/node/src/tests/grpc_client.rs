//! Test fixture: tonic's generated client, with the headers that RocketMQ's clients send.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ledgermq_grpc::{MessagingServiceClient, header, signature};
use ledgermq_protocol::remoting::signature::SigningKey;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::fixture::{Cluster, PATIENCE, await_that};

/// A client of the gRPC port. Clones share its connection.
pub(super) type GrpcClient = MessagingServiceClient<InterceptedService<Channel, Headers>>;

/// The headers that are added to each call of a test client. A header that a request already has is
/// kept.
#[derive(Debug, Clone)]
pub(super) struct Headers(Vec<(&'static str, String)>);

impl Headers {
    /// Returns the headers of a Java client with this id, which waits [`PATIENCE`] for each call.
    pub(super) fn of(client_id: &str) -> Self {
        let timeout = format!("{}S", PATIENCE.as_secs());
        let headers = Self(Vec::new()).with(header::CLIENT_ID, client_id).with(header::TIMEOUT, &timeout);
        headers.with(header::LANGUAGE, "JAVA").with(header::CLIENT_VERSION, "5.2.1")
    }

    /// Adds or replaces a header.
    pub(super) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.0.retain(|(other, _)| *other != name);
        self.0.push((name, value.to_owned()));
        self
    }

    /// Signs all calls as this user.
    pub(super) fn signing_as(self, user: &str, password: &str) -> Self {
        let date_time = "20260101T000000Z";
        let authorization = signature::authorization(user, &SigningKey::new(password), date_time);
        self.with(header::DATE_TIME, date_time).with(header::AUTHORIZATION, &authorization)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(name, value)| (*name, value.as_str()))
    }
}

impl Interceptor for Headers {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        for (name, value) in self.iter() {
            request.metadata_mut().entry(name).unwrap().or_insert(value.parse().unwrap());
        }
        Ok(request)
    }
}

/// Connects a client, as soon as the port is open.
pub(super) async fn connect(address: SocketAddr, headers: Headers) -> GrpcClient {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let deadline = Instant::now() + PATIENCE;
    loop {
        match endpoint.connect().await {
            Ok(channel) => {
                return MessagingServiceClient::with_interceptor(channel, headers)
                    .max_decoding_message_size(usize::MAX);
            }
            Err(error) => assert!(Instant::now() < deadline, "cannot connect to {address}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

impl Cluster {
    /// Returns the address of a node's gRPC port.
    pub(super) fn grpc_address(&self, node: usize) -> SocketAddr {
        self.configs[node].grpc_listen().unwrap()
    }

    /// Connects a gRPC client with the id `client` to a node.
    pub(super) async fn grpc(&self, node: usize) -> GrpcClient {
        self.grpc_with(node, Headers::of("client")).await
    }

    /// Connects a gRPC client to a node, once that node has its Raft group's key for signing
    /// handles.
    pub(super) async fn grpc_with(&self, node: usize, headers: Headers) -> GrpcClient {
        let tables = self.nodes[node].replicas[0].tables();
        await_that("the group is ready for gRPC", || tables.grpc().is_some()).await;
        connect(self.grpc_address(node), headers).await
    }
}
