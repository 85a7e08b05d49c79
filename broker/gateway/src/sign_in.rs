//! Makes a [`Call`] from the headers of a gRPC request. The sender is identified before any byte of
//! the request is read, so that a stranger cannot take request budget.

use std::sync::Arc;

use ledgermq_broker::connection::Connection;
use ledgermq_grpc::header;
use ledgermq_grpc::http2::Head;
use ledgermq_grpc::pb::Code;
use ledgermq_grpc::signature::Authorization;
use ledgermq_protocol::remoting::command::Language;
use ledgermq_protocol::remoting::signature::SigningKey;
use ledgermq_security::Guard;
use tokio::time::Instant;

use super::call::Call;
use super::failure::Failure;
use super::rpc::Rpc;

const CLIENT_ID_BYTES_MAX: usize = 255;

/// Maximum length in bytes of a client library's version string. A longer one is ignored.
const VERSION_BYTES_MAX: usize = 32;

/// Identifies the sender of a call on a client's connection.
///
/// # Errors
/// Fails if a header is missing or malformed, the deadline has passed, or access control refuses
/// the sender.
pub(super) fn sign_in(guard: &Guard, rpc: &Rpc, head: &Head, connection: &Arc<Connection>) -> Result<Call, Failure> {
    let text = |name: &str| head.get(name);
    let client_id = text(header::CLIENT_ID).filter(|id| !id.trim().is_empty());
    let client_id = client_id.ok_or_else(|| Failure::new(Code::ClientIdRequired, "client id cannot be empty"))?;
    if client_id.len() > CLIENT_ID_BYTES_MAX {
        let problem = format!("the client id has {} characters, the limit is {CLIENT_ID_BYTES_MAX}", client_id.len());
        return Err(Failure::new(Code::BadRequest, problem));
    }
    let deadline = text(header::TIMEOUT).map(deadline).transpose()?;

    let authorization = text(header::AUTHORIZATION).and_then(Authorization::parse);
    let date_time = text(header::DATE_TIME).unwrap_or_default().as_bytes();
    let verifies = |key: &SigningKey| authorization.as_ref().is_some_and(|signed| signed.is_signed_by(key, date_time));
    let user = authorization.as_ref().map(|signed| signed.user);
    let client = connection.peer();
    let caller = guard.identify_by(user, verifies, connection.origin(), client.ip(), rpc.request_code)?;

    let version = text(header::CLIENT_VERSION).filter(|version| version.len() <= VERSION_BYTES_MAX);
    Ok(Call {
        client_id: client_id.into(),
        language: language(text(header::LANGUAGE).unwrap_or_default()),
        version: version.unwrap_or_default().into(),
        client,
        caller,
        deadline,
        connection: Arc::clone(connection),
        claim: Arc::default(),
        is_passed_on: false,
        is_external: false,
    })
}

/// Returns the deadline for the value of a `grpc-timeout` header.
fn deadline(timeout: &str) -> Result<Instant, Failure> {
    match header::parse_timeout(timeout) {
        None => Err(Failure::new(Code::BadRequest, "grpc-timeout must be 1 to 8 digits and one of H M S m u n")),
        // A timeout below 1 ms counts as expired: for a deadline in the past, clients send the
        // shortest timeout that they can encode.
        Some(timeout) if timeout.as_millis() == 0 => {
            Err(Failure::new(Code::RequestTimeout, "the deadline had passed when the call arrived"))
        }
        Some(timeout) => Ok(Instant::now() + timeout),
    }
}

fn language(name: &str) -> Language {
    match name {
        "JAVA" => Language::Java,
        "GO" | "GOLANG" => Language::Go,
        "PYTHON" => Language::Python,
        "HTTP" | "NODE_JS" => Language::NodeJs,
        "RUST" => Language::Rust,
        "CPP" => Language::Cpp,
        "DOTNET" | "DOT_NET" => Language::Dotnet,
        "PHP" => Language::Php,
        _ => Language::Other,
    }
}
