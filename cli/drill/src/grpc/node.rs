//! The gRPC connection to one node, with this process's TLS and signature.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use hyper_util::rt::TokioIo;
use ledgermq_admin::moment;
use ledgermq_commands::identity;
use ledgermq_grpc::{MessagingServiceClient, header, pb, signature};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::failure::{Failure, Outcome};

/// The generated client of RocketMQ's messaging service.
pub(super) type Stub = MessagingServiceClient<Channel>;

/// Largest frame of a response, in bytes. tonic's default would refuse a body of 4 MiB.
const FRAME_BYTES_MAX: usize = 16 << 20;

/// A node's gRPC port. The connection opens with the first call, and again after it breaks.
pub(super) struct Node {
    pub(super) address: String,
    stub: Stub,
    headers: MetadataMap,
}

impl Node {
    pub(super) fn new(address: &str, client_id: &str) -> Result<Node> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        let endpoint = endpoint.with_context(|| format!("{address:?} is not a gRPC address: expected HOST:PORT"))?;
        let own: Arc<str> = address.into();
        let channel = endpoint.connect_with_connector_lazy(tower::service_fn(move |_| connect(Arc::clone(&own))));
        let stub = Stub::new(channel).max_decoding_message_size(FRAME_BYTES_MAX);
        Ok(Node { address: address.to_owned(), stub, headers: headers(client_id)? })
    }

    /// Makes one call. `run` sends the request, and returns the response's status and content.
    pub(super) async fn call<Q, T, F>(
        &self,
        request: Q,
        timeout: Duration,
        run: impl FnOnce(Stub, Request<Q>) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<(Option<pb::Status>, T), Status>>,
    {
        let mut request = Request::from_parts(self.headers.clone(), Default::default(), request);
        request.set_timeout(timeout);
        let fail = |outcome, why: String| Failure::new(outcome, anyhow!("gRPC call to {}: {why}", self.address));
        match tokio::time::timeout(timeout, run(self.stub.clone(), request)).await {
            Ok(Ok((Some(status), content))) => match outcome_of(status.code()) {
                None => Ok(content),
                Some(outcome) => Err(fail(outcome, format!("{}: {}", status.code().as_str_name(), status.message))),
            },
            Ok(Ok((None, _))) => Err(fail(Outcome::Unknown, "the response has no status".to_owned())),
            Ok(Err(status)) => {
                let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
                let is_unsent = causes.any(|cause| cause.is::<tonic::ConnectError>());
                Err(fail(if is_unsent { Outcome::Refused } else { Outcome::Unknown }, status.message().to_owned()))
            }
            Err(_) => Err(fail(Outcome::Unknown, format!("no response within {} ms", timeout.as_millis()))),
        }
    }
}

/// Returns the outcome of a call that ended with `code`, or `None` if the call succeeded.
fn outcome_of(code: pb::Code) -> Option<Outcome> {
    match code {
        pb::Code::Ok | pb::Code::MessageNotFound => None,
        pb::Code::Unauthorized => Some(Outcome::Denied),
        pb::Code::RequestTimeout => Some(Outcome::Unknown),
        // RocketMQ's five-digit codes follow HTTP's classes: a leading 4 means that the request was
        // not carried out.
        _ if code as i32 / 10_000 == 4 => Some(Outcome::Refused),
        _ => Some(Outcome::Unknown),
    }
}

/// Returns the headers for all gRPC calls of a client. The signature covers only a timestamp, not
/// the request, so all calls can share it.
fn headers(client_id: &str) -> Result<MetadataMap> {
    let date_time = moment::now_ms().to_string();
    let signed = identity::signing_key().map(|(user, key)| signature::authorization(user, &key, &date_time));
    let fixed = [
        (header::CLIENT_ID, client_id),
        // This client poses as Java to get the addresses of all members of a Raft group. A node
        // gives a Rust client only the leader's address.
        (header::LANGUAGE, "JAVA"),
        (header::CLIENT_VERSION, env!("CARGO_PKG_VERSION")),
        (header::DATE_TIME, &date_time),
    ];
    let mut headers = MetadataMap::new();
    for (name, value) in fixed.into_iter().chain(signed.as_deref().map(|value| (header::AUTHORIZATION, value))) {
        headers.insert(name, value.parse().with_context(|| format!("the gRPC header {name} must be ASCII text"))?);
    }
    Ok(headers)
}

/// A TCP connection, with or without TLS.
trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

async fn connect(address: Arc<str>) -> io::Result<TokioIo<Box<dyn Socket>>> {
    let socket = TcpStream::connect(&*address).await?;
    socket.set_nodelay(true)?;
    Ok(TokioIo::new(match identity::tls() {
        Some(tls) => Box::new(tls.connect(&address, socket).await?),
        None => Box::new(socket),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A send that times out must count as having an unknown outcome. If it counted as refused but
    /// was stored, a drill would report a message that should not exist.
    #[test]
    fn only_a_refusal_is_certain() {
        for code in [pb::Code::RequestTimeout, pb::Code::ProxyTimeout, pb::Code::HaNotAvailable] {
            assert_eq!(outcome_of(code), Some(Outcome::Unknown), "{code:?}");
        }
        assert_eq!(outcome_of(pb::Code::TooManyRequests), Some(Outcome::Refused));
        assert_eq!(outcome_of(pb::Code::Unauthorized), Some(Outcome::Denied));
    }
}
