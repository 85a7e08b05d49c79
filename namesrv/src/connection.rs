//! One connection: does the TLS handshake if the peer begins one, reads frames, passes requests to
//! the handlers and queues responses in the outbox.
//!
//! Reading pauses while the peer leaves responses unread. The connection is closed if the peer is
//! idle, stalls inside a frame or does not speak Remoting. An unreadable request gets an error
//! response if its id is readable. Other connections are not affected.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::frame::{self, FrameError, FrameLimits};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::tls::{ReadHalf, Stream};
use tokio::net::TcpStream;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout_at};
use tracing::{debug, warn};

use crate::handler;
use crate::liveness::ConnectionId;
use crate::route_table::ListenerId;
use crate::server::admission::Slot;
use crate::server::outbox::{self, Outbox};
use crate::server::{BUDGET_UNIT, Peer, Server};

/// Maximum time from a frame's first byte to its last, including a large frame's wait for the
/// memory budget.
const FRAME_TIME_MAX: Duration = Duration::from_secs(30);

/// Maximum time that a request waits for the peer to read earlier responses. After that the
/// connection is closed.
const OUTBOX_WAIT_MAX: Duration = Duration::from_secs(30);

/// Maximum time to keep writing responses after the peer has closed its sending side.
const LINGER: Duration = Duration::from_secs(3);

/// Frames up to this size, in bytes, need no share of the memory budget for large requests:
/// `connections_max` bounds their sum well enough.
const SMALL_FRAME_LEN: usize = 64 * 1024;

/// Serves one accepted socket until either side ends it.
pub(crate) async fn serve(server: Arc<Server>, id: ConnectionId, listener: ListenerId, slot: Slot, socket: TcpStream) {
    // Disable Nagle's algorithm, because latency matters more than the number of packets. The
    // socket is still usable if this fails.
    let _ = socket.set_nodelay(true);
    let (outbox, queued) = outbox::outbox(server.config.unread_bytes_max);
    let Some((stream, address)) = handshake(&server, &slot, &outbox, socket).await else {
        return debug!(connection = id, "connection ended before its first request");
    };
    let (reader, writer, origin) = stream.into_parts();
    let (is_broker, watches) = (false.into(), 0.into());
    let peer = Arc::new(Peer { id, address, origin, listener, slot, outbox, is_broker, watches });
    let writing = tokio::spawn(queued.drain_into(writer));
    let finished = tokio::select! {
        end = read_requests(&server, &peer, reader) => {
            debug!(connection = id, %end, "connection ended");
            matches!(end, End::Peer)
        }
        () = peer.outbox.closed() => {
            debug!(connection = id, "connection closed");
            false
        }
        () = server.admission.evicted(&peer.slot, &peer.outbox) => {
            debug!(connection = id, "closed a connection beyond connections_max to admit a newer one");
            false
        }
        () = server.stopped() => false,
    };
    if finished {
        // The peer may have closed only its sending side and still be waiting for responses.
        let _ = tokio::time::timeout(LINGER, peer.outbox.quiet()).await;
    }
    peer.outbox.close();
    // Wait for the writer task, which ends once the connection's response queue is closed. The task
    // has no error to report.
    let _ = writing.await;
    if peer.is_broker.load(Ordering::Acquire) {
        server.lose_connection(id);
    }
}

/// Reads a PROXY header and does the TLS handshake, if the peer begins them. Returns the stream and
/// the client's address. Returns `None` after a failure, a timeout, an eviction or a stop.
async fn handshake(
    server: &Server,
    slot: &Slot,
    outbox: &Outbox,
    mut socket: TcpStream,
) -> Option<(Stream, SocketAddr)> {
    let accepting = async {
        let peer = socket.peer_addr().ok()?;
        let client = server.config.proxy_protocol_from.read_client(&mut socket).await.ok()?;
        Some((server.tls.accept(socket).await.ok()?, client.unwrap_or(peer)))
    };
    tokio::select! {
        accepted = accepting => accepted,
        () = tokio::time::sleep(Duration::from_millis(server.config.idle_ms)) => None,
        () = server.admission.evicted(slot, outbox) => None,
        () = server.stopped() => None,
    }
}

/// Why the name server stopped reading from a connection.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error("the peer closed the connection")]
    Peer,
    #[error("the socket failed: {0}")]
    Socket(#[from] std::io::Error),
    #[error("the peer sent nothing for the time set by idle_ms")]
    Idle,
    #[error("the peer began a Remoting frame but did not send the rest in time")]
    SlowFrame,
    #[error("the peer does not read the responses sent to it")]
    NotReading,
    #[error(transparent)]
    Framing(#[from] FrameError),
}

async fn read_requests(server: &Arc<Server>, peer: &Arc<Peer>, mut socket: ReadHalf) -> End {
    let idle = Duration::from_millis(server.config.idle_ms);
    let limits = FrameLimits::default();
    let mut buf = BytesMut::new();
    let mut claim: Option<SemaphorePermit<'_>> = None;
    let mut frame_deadline: Option<Instant> = None;
    loop {
        match next_request(&mut buf, &limits, &peer.outbox) {
            Ok(Some(request)) => {
                frame_deadline = None;
                if let Some(request) = request {
                    if tokio::time::timeout(OUTBOX_WAIT_MAX, peer.outbox.room()).await.is_err() {
                        return End::NotReading;
                    }
                    handler::handle(server, peer, request);
                    server.admission.after_request(&peer.slot, peer.is_broker.load(Ordering::Acquire));
                }
                claim = None;
                continue;
            }
            Ok(None) => {}
            Err(error) => return error.into(),
        }
        if !buf.is_empty() {
            let deadline = *frame_deadline.get_or_insert_with(|| Instant::now() + FRAME_TIME_MAX);
            match frame::peek(&buf, &limits) {
                Ok(Some(head)) if head.frame_len > SMALL_FRAME_LEN && claim.is_none() => {
                    let units = head.frame_len.div_ceil(BUDGET_UNIT) as u32;
                    match timeout_at(deadline, server.large_requests.acquire_many(units)).await {
                        Ok(Ok(permit)) => claim = Some(permit),
                        Ok(Err(_)) | Err(_) => return End::SlowFrame,
                    }
                }
                Ok(_) => {}
                Err(error) => return error.into(),
            }
        }
        let deadline = frame_deadline.unwrap_or_else(|| Instant::now() + idle);
        match timeout_at(deadline, socket.read_buf(&mut buf)).await {
            Ok(Ok(0)) => return End::Peer,
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return error.into(),
            Err(_) if frame_deadline.is_some() => return End::SlowFrame,
            Err(_) => return End::Idle,
        }
    }
}

/// Takes the next request from `buf`. Returns `None` if its frame is incomplete, and `Some(None)`
/// if the frame needs no handler because this function has rejected or dropped it.
fn next_request(
    buf: &mut BytesMut,
    limits: &FrameLimits,
    outbox: &Outbox,
) -> Result<Option<Option<RemotingCommand>>, FrameError> {
    let len_before = buf.len();
    let decoded = frame::decode(buf, limits);
    if len_before - buf.len() > SMALL_FRAME_LEN {
        // Copy the remaining bytes: they share the large frame's allocation and would keep it alive
        // as long as the connection.
        *buf = BytesMut::from(&buf[..]);
    }
    match decoded {
        Ok(None) => Ok(None),
        // The name server sends no requests, so drop any response.
        Ok(Some(command)) if command.is_response() => Ok(Some(None)),
        Ok(Some(command)) => Ok(Some(Some(command))),
        Err(FrameError::BadHeader { error, stub }) => {
            if let Some(stub) = stub {
                let answer = RemotingCommand::response_to(&stub, ResponseCode::SYSTEM_ERROR);
                outbox.send(&answer.with_remark(format!("cannot read the request's header: {error}")));
            } else {
                warn!(%error, "a frame without a readable header was dropped");
            }
            Ok(Some(None))
        }
        Err(lost) => Err(lost),
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_protocol::extension::{code, field};
    use ledgermq_security::tls::Origin;

    use super::*;
    use crate::NamesrvConfig;

    /// A large request's memory must be freed once it is handled. Otherwise each parked watch and
    /// idle connection could hold 16 MiB.
    #[tokio::test]
    async fn nothing_keeps_a_large_request_after_it_was_handled() {
        let server = Arc::new(Server::new(
            NamesrvConfig::default(),
            Default::default(),
            Default::default(),
            tokio::sync::watch::channel(false).1,
        ));
        let (outbox, _queued) = outbox::outbox(1 << 20);
        let (id, listener, slot) = (1, ListenerId::USUAL, server.admission.admit().await);
        let (address, origin) = (([127, 0, 0, 1], 1).into(), Origin::Plain);
        let (is_broker, watches) = (false.into(), 0.into());
        let peer = Arc::new(Peer { id, address, origin, listener, slot, outbox, is_broker, watches });
        let watch = RemotingCommand::request(code::LEDGER_WATCH_ROUTE, 1).with_ext(field::TOPIC, "T");
        let mut buf = BytesMut::new();
        frame::encode(&watch.with_body(vec![0; 1 << 20]), &mut buf).unwrap();
        buf.extend_from_slice(b"next");

        let request = next_request(&mut buf, &FrameLimits::default(), &peer.outbox).unwrap().flatten().unwrap();
        let body = request.body.clone();
        handler::handle(&server, &peer, request);
        assert_eq!(peer.watches.load(Ordering::Acquire), 1, "the watch is parked");
        assert!(body.is_unique(), "the watch or the read buffer keeps the frame");
        assert_eq!(&buf[..], b"next");
    }
}
