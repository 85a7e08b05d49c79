//! Forwards a whole gRPC call to a member of a Raft group of which this node has no replica. Only a
//! member has the key that signs and verifies the group's receipt handles.
//!
//! The call travels as LEDGER_GRPC_CALL, with its deadline, its caller and the client's address.
//! [`super::passed`] serves it on the member.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ledgermq_broker::connection::responder::NO_ROOM_FOR_ANSWER;
use ledgermq_broker::members::ANSWER_MAX;
use ledgermq_broker_clients::parked::HOLD_MAX;
use ledgermq_grpc::pb::Code;
use ledgermq_net::link::Link;
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::frame::{DEFAULT_MAX_FRAME_LEN, DEFAULT_MAX_HEADER_LEN};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use prost::Message;

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::remote_groups::RemoteError;

/// Maximum size of a call that fits into one Remoting frame.
const CALL_BYTES_MAX: usize = DEFAULT_MAX_FRAME_LEN - DEFAULT_MAX_HEADER_LEN;

/// A gRPC request that a node can forward to another node. The table in [`super::passed`] lists all
/// such requests.
pub(super) trait Passable: Message + Default {
    /// The response: one message, or the list of messages of a stream.
    type Response;
    /// The name that identifies this type of request between nodes. It must be the same in all
    /// releases.
    const NAME: &'static str;
    /// Whether the request may wait for messages.
    const IS_LONG_POLL: bool;
    /// The status code to return if the request's Raft group does not exist.
    const NO_GROUP: Code;

    /// Decodes the messages of the response. Returns `None` if they are malformed.
    fn response(messages: Vec<Bytes>) -> Option<Self::Response>;
}

/// The body of LEDGER_GRPC_CALL.
#[derive(Clone, PartialEq, Message)]
pub(super) struct PassedCall {
    /// A number that is unique among the calls of the sending process.
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    /// [`Passable::NAME`] of the request. An empty name cancels the long poll with the same id.
    #[prost(string, tag = "2")]
    pub(super) name: String,
    /// The encoded request.
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) request: Bytes,
    /// Time until the client's deadline, in ms.
    #[prost(uint64, tag = "4")]
    pub(super) timeout_ms: u64,
    /// The client's `ip:port`.
    #[prost(string, tag = "5")]
    pub(super) client: String,
    #[prost(string, tag = "6")]
    pub(super) client_id: String,
    /// The name of the client's language in a Remoting header.
    #[prost(string, tag = "7")]
    pub(super) language: String,
    #[prost(string, tag = "8")]
    pub(super) version: String,
    #[prost(bool, tag = "9")]
    pub(super) is_external: bool,
}

/// The body of the response to LEDGER_GRPC_CALL.
#[derive(Clone, PartialEq, Message)]
pub(super) struct PassedAnswer {
    /// The gRPC code of the call's failure. Absent if the call has a response.
    #[prost(int32, optional, tag = "1")]
    pub(super) failure_code: Option<i32>,
    #[prost(string, tag = "2")]
    pub(super) failure_text: String,
    /// The encoded messages of the response.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(super) messages: Vec<Bytes>,
}

/// Returns the longest time for which a member serves a call.
pub(super) fn time_limit(is_long_poll: bool) -> Duration {
    if is_long_poll { HOLD_MAX + ANSWER_MAX } else { ANSWER_MAX }
}

impl Gateway {
    /// Lets a member of another Raft group serve a call, and returns that member's result.
    pub(super) async fn pass_on<R: Passable>(
        &self,
        group: &str,
        call: &Call,
        request: R,
    ) -> Result<R::Response, Failure> {
        // Boxing this future keeps the futures of calls that are not forwarded small.
        let asked = Box::pin(self.ask_member(group, call, R::NAME, R::IS_LONG_POLL, request.encode_to_vec().into()));
        drop(request);
        let answer = asked.await?.map_err(|error| failure(error, group, R::NO_GROUP))?;
        if answer.code != ResponseCode::SUCCESS {
            return Err(Failure::of_response(&answer));
        }
        let malformed = || Failure::internal(format!("a member of {group} has sent a malformed response"));
        let account = &call.connection.answers;
        // Only the response to a long poll can be large. Dropping it for lack of memory is safe,
        // because its messages will be delivered again.
        if R::IS_LONG_POLL && !account.admits(answer.body.len()) {
            return Err(Failure::new(Code::TooManyRequests, NO_ROOM_FOR_ANSWER));
        }
        let answer =
            PassedAnswer::decode(account.charge(answer.body.len()).attach(answer.body)).map_err(|_| malformed())?;
        match answer.failure_code {
            Some(code) => Err(Failure::new(code.try_into().unwrap_or(Code::InternalServerError), answer.failure_text)),
            None => R::response(answer.messages).ok_or_else(malformed),
        }
    }

    async fn ask_member(
        &self,
        group: &str,
        call: &Call,
        name: &str,
        is_long_poll: bool,
        request: Bytes,
    ) -> Result<Result<RemotingCommand, RemoteError>, Failure> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        // A call is forwarded only once. Two nodes with different routes could otherwise pass it
        // back and forth.
        if call.is_passed_on {
            return Ok(Err(RemoteError::Unreachable));
        }
        let timeout = call.time_left().unwrap_or(Duration::MAX).min(time_limit(is_long_poll));
        let passed = PassedCall {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            name: name.to_owned(),
            request,
            timeout_ms: timeout.as_millis() as u64,
            client: call.client.to_string(),
            client_id: call.client_id.to_string(),
            language: call.language.name().to_owned(),
            version: call.version.to_string(),
            is_external: call.is_external,
        };
        if passed.encoded_len() > CALL_BYTES_MAX {
            let text = format!("a request for {group} may have at most {CALL_BYTES_MAX} bytes at this node");
            return Err(Failure::new(Code::PayloadTooLarge, text));
        }
        let mut cancel = Cancel { id: passed.id, link: None };
        let mut command = RemotingCommand::request(code::LEDGER_GRPC_CALL, 0).with_body(passed.encode_to_vec());
        drop(passed);
        if let Some(credential) = call.caller.credential() {
            command.ext.insert(field::FORWARDED_USER, credential);
        }
        let asked = self.remote.ask_noting(group, command, |link| cancel.link = is_long_poll.then(|| Arc::clone(link)));
        let Ok(answer) = tokio::time::timeout(timeout, asked).await else { return Ok(Err(RemoteError::Lost)) };
        cancel.link = None;
        Ok(answer)
    }
}

fn failure(error: RemoteError, group: &str, no_group: Code) -> Failure {
    let group = format!("{group:.127}");
    match error {
        RemoteError::NoGroup => Failure::new(no_group, format!("this cluster has no broker {group:?}")),
        RemoteError::Unreachable => {
            Failure::new(Code::HaNotAvailable, format!("this node cannot reach broker {group:?}, try again"))
        }
        RemoteError::Lost => Failure::internal(format!(
            "the call was passed on to broker {group:?}, and no response arrived: the outcome is unknown"
        )),
    }
}

/// Guard that cancels a forwarded long poll on the serving node when the client leaves. The poll
/// would otherwise pop the next message for nobody, and that message would stay invisible.
struct Cancel {
    id: u64,
    /// The connection on which the long poll is waiting.
    link: Option<Arc<Link>>,
}

impl Drop for Cancel {
    fn drop(&mut self) {
        let (Some(link), Ok(runtime)) = (self.link.take(), tokio::runtime::Handle::try_current()) else { return };
        let body = PassedCall { id: self.id, ..PassedCall::default() }.encode_to_vec();
        // If the connection to the serving node has broken, that node cancels the long poll by
        // itself.
        runtime
            .spawn(async move { link.tell(RemotingCommand::oneway(code::LEDGER_GRPC_CALL, 0).with_body(body)).await });
    }
}
