//! Tests of connections over real loopback sockets, with well-behaved and misbehaving peers.

use std::net::SocketAddr;

use bytes::Bytes;
use ledgermq_protocol::remoting::command::SerializeType;
use ledgermq_protocol::remoting::request_code::RequestCode;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::*;
use crate::connection::accept::{ServerSettings, serve};
use crate::connection::places::{Places, SPARE_MIN};

/// Request code that is answered at once with the request's body.
pub(super) const ECHO: i32 = 1;
/// Request code that is held until a `RELEASE` arrives.
pub(super) const HOLD: i32 = 2;
/// Request code that answers all held requests, newest first, and then itself.
const RELEASE: i32 = 3;
/// Request code that is answered with 256 KiB in several slices.
pub(super) const PIECES: i32 = 4;
/// Request code whose handler panics.
const PANIC: i32 = 5;
/// Request code whose response is deferred until the reader ends a burst of requests by calling
/// `taken_in`.
const PUT_OFF: i32 = 6;

const PIECE: &[u8] = &[7; 64 * 1024];

#[derive(Default)]
pub(super) struct Fake {
    pub(super) held: Mutex<Vec<(RemotingCommand, Responder)>>,
    put_off: Mutex<Vec<Responder>>,
    /// Number of deferred requests that each call of `taken_in` answered.
    together: Mutex<Vec<usize>>,
    closed: Mutex<Vec<u64>>,
}

impl Service for Fake {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        match request.code {
            HOLD => self.held.lock().push((request, responder)),
            RELEASE => {
                for (held, waiting) in self.held.lock().drain(..).rev() {
                    let answer = waiting.command(0).with_body(held.body);
                    waiting.send(answer);
                }
                let answer = responder.command(0);
                responder.send(answer);
            }
            PUT_OFF => self.put_off.lock().push(responder),
            PANIC => panic!("a handler with a bug"),
            PIECES => {
                let answer = responder.command(0);
                responder.send_slices(answer, vec![Bytes::from_static(PIECE); 4]);
            }
            _ => {
                let answer = responder.command(0).with_body(request.body);
                responder.send(answer);
            }
        }
    }

    fn rank(request_code: i32) -> Rank {
        match request_code {
            RequestCode::HEART_BEAT | RequestCode::SEND_MESSAGE => Rank::Client,
            _ => Rank::Operator,
        }
    }

    fn taken_in(&self) {
        let put_off = std::mem::take(&mut *self.put_off.lock());
        if !put_off.is_empty() {
            self.together.lock().push(put_off.len());
        }
        for responder in put_off {
            let answer = responder.command(0);
            responder.send(answer);
        }
    }

    fn closed(&self, connection: &Arc<Connection>) {
        let mut closed = self.closed.lock();
        if !closed.contains(&connection.id()) {
            closed.push(connection.id());
        }
    }
}

pub(super) struct Server {
    pub(super) address: SocketAddr,
    pub(super) service: Arc<Fake>,
    budget: Arc<RequestBudget>,
    pub(super) stop: watch::Sender<bool>,
    pub(super) task: JoinHandle<()>,
}

pub(super) async fn start(change: impl FnOnce(&mut ConnectionSettings, &mut usize)) -> Server {
    let mut connection = ConnectionSettings {
        frame: FrameLimits::default(),
        idle: Duration::from_secs(60),
        first_frame: Duration::from_secs(30),
        tls: Acceptor::default(),
        proxies: Default::default(),
        unread_bytes_max: 8 << 20,
        requests: RequestBudget::new(64 << 20),
        answers: AnswerBudget::new(96 << 20),
        started: Instant::now(),
        names_leaders: true,
        is_stable_address: false,
    };
    let mut connections_max = 1000;
    change(&mut connection, &mut connections_max);
    let budget = Arc::clone(&connection.requests);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = Arc::new(Fake::default());
    let (stop, stopped) = watch::channel(false);
    let settings = ServerSettings { connection, places: Places::new(connections_max) };
    let task = tokio::spawn(serve(listener, settings, Arc::clone(&service), stopped));
    Server { address, service, budget, stop, task }
}

pub(super) struct Client {
    socket: TcpStream,
    buffer: BytesMut,
}

impl Client {
    pub(super) async fn connect(server: &Server) -> Self {
        Self { socket: TcpStream::connect(server.address).await.unwrap(), buffer: BytesMut::new() }
    }

    pub(super) async fn send(&mut self, command: &RemotingCommand) {
        let mut frame = BytesMut::new();
        frame::encode(command, &mut frame).unwrap();
        self.socket.write_all(&frame).await.unwrap();
    }

    /// Returns the next response, or `None` if the server has closed the connection.
    async fn answer(&mut self) -> Option<RemotingCommand> {
        loop {
            if let Some(command) = frame::decode(&mut self.buffer, &FrameLimits::default()).unwrap() {
                return Some(command);
            }
            match self.socket.read_buf(&mut self.buffer).await {
                Ok(n) if n > 0 => {}
                _ => return None,
            }
        }
    }

    pub(super) async fn ask(&mut self, code: i32, opaque: i32, body: &[u8]) -> Option<RemotingCommand> {
        self.send(&RemotingCommand::request(code, opaque).with_body(body.to_vec())).await;
        self.answer().await
    }

    pub(super) async fn is_closed(&mut self) -> bool {
        self.answer().await.is_none()
    }
}

/// Bytes that are not a valid frame must close their own connection and no other.
#[tokio::test]
async fn lost_framing_closes_only_its_own_connection() {
    let server = start(|_, _| {}).await;
    let mut good = Client::connect(&server).await;
    assert_eq!(good.ask(ECHO, 1, b"x").await.unwrap().opaque, 1);
    let broken: [&[u8]; 5] = [
        b"GET / HTTP/1.1\r\n\r\n",
        &[0xFF; 64],
        &[0, 0, 0, 3, 0, 0, 0, 0],
        &[0x7F, 0xFF, 0xFF, 0xFF, 0, 0, 0, 1],
        &[0, 0, 0, 8, 0, 0, 0, 200, 1, 1, 1, 1],
    ];
    for bytes in broken {
        let mut bad = Client::connect(&server).await;
        bad.socket.write_all(bytes).await.unwrap();
        assert!(bad.is_closed().await, "{bytes:?}");
    }
    for seed in 0..50u64 {
        let mut bad = Client::connect(&server).await;
        let noise: Vec<u8> =
            (0..1000).map(|n| ((seed * 1000 + n).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 56) as u8).collect();
        // Ignore a write error: the server may close the connection before all the invalid bytes
        // are written.
        let _ = bad.socket.write_all(&noise).await;
        let _ = bad.socket.shutdown().await;
        assert!(bad.is_closed().await, "noise {seed}");
    }
    assert_eq!(good.ask(ECHO, 2, b"y").await.unwrap().body, b"y"[..]);
    drop(good);
    server.stop.send(true).unwrap();
    server.task.await.unwrap();
    assert_eq!(server.service.closed.lock().len(), 56);
    assert_eq!(server.budget.used_bytes(), 0, "every claim must be released");
}

/// A complete frame with an undecodable header must get an error that names the field, and the
/// connection must stay open.
#[tokio::test]
async fn a_bad_header_is_answered_by_name() {
    let server = start(|_, _| {}).await;
    let mut client = Client::connect(&server).await;
    let header = br#"{"code":10,"opaque":77,"flag":0,"version":"many","language":"JAVA"}"#;
    let mut frame = BytesMut::new();
    frame.extend_from_slice(&(4 + header.len() as u32).to_be_bytes());
    frame.extend_from_slice(&(header.len() as u32).to_be_bytes());
    frame.extend_from_slice(header);
    client.socket.write_all(&frame).await.unwrap();
    let answer = client.answer().await.unwrap();
    assert_eq!((answer.code, answer.opaque), (ResponseCode::SYSTEM_ERROR, 77));
    assert!(answer.remark.unwrap().contains("version"));
    assert_eq!(client.ask(ECHO, 78, b"").await.unwrap().opaque, 78);
}

/// One message with a huge property must not close the connection, which carries all requests of
/// its process.
#[tokio::test]
async fn a_huge_header_is_refused_and_its_connection_stays() {
    let server = start(|_, _| {}).await;
    let mut client = Client::connect(&server).await;
    client.send(&RemotingCommand::request(HOLD, 1)).await;
    let property = "x".repeat(2 << 20);
    for serialize in [SerializeType::Json, SerializeType::RocketMq] {
        for request in [RemotingCommand::oneway(ECHO, 2), RemotingCommand::request(ECHO, 3)] {
            client.send(&request.with_serialize(serialize).with_ext("i", &property).with_body(vec![1; 300_000])).await;
        }
        let answer = client.answer().await.unwrap();
        assert_eq!((answer.code, answer.opaque, answer.serialize), (ResponseCode::MESSAGE_ILLEGAL, 3, serialize));
        assert!(answer.remark.unwrap().contains("properties"));
    }
    assert_eq!(client.ask(RELEASE, 4, b"").await.unwrap().opaque, 1, "the request in flight is still answered");
}

/// Responses may come in any order and use their request's encoding. One-way requests get none.
#[tokio::test]
async fn answers_carry_the_id_and_encoding_of_their_request() {
    let server = start(|_, _| {}).await;
    let mut client = Client::connect(&server).await;
    client.send(&RemotingCommand::request(HOLD, 1).with_body(&b"first"[..])).await;
    client.send(&RemotingCommand::oneway(HOLD, 2)).await;
    client.send(&RemotingCommand::request(HOLD, 3).with_serialize(SerializeType::RocketMq)).await;
    client.send(&RemotingCommand::request(RELEASE, 4)).await;
    let mut answers = Vec::new();
    for _ in 0..3 {
        answers.push(client.answer().await.unwrap());
    }
    assert_eq!(answers.iter().map(|answer| answer.opaque).collect::<Vec<_>>(), [3, 1, 4]);
    assert_eq!(answers[0].serialize, SerializeType::RocketMq);
    assert_eq!(answers[1].body, b"first"[..]);
    assert!(answers.iter().all(RemotingCommand::is_response));
    // A response from a client must not be handled as a request.
    client.send(&RemotingCommand::response(0, 9, SerializeType::Json)).await;
    assert_eq!(client.ask(ECHO, 5, b"").await.unwrap().opaque, 5);
}

/// A peer that half-closes after its last request must still get its responses. Scripts and old
/// clients do this.
#[tokio::test]
async fn what_is_under_way_is_answered_after_the_end_of_the_stream() {
    let server = start(|_, _| {}).await;
    let mut client = Client::connect(&server).await;
    client.send(&RemotingCommand::request(HOLD, 1)).await;
    client.send(&RemotingCommand::request(PIECES, 2)).await;
    client.socket.shutdown().await.unwrap();
    assert_eq!(client.answer().await.unwrap().opaque, 2);
    let (held, responder) = loop {
        if let Some(held) = server.service.held.lock().pop() {
            break held;
        }
        tokio::task::yield_now().await;
    };
    responder.send(RemotingCommand::response_to(&held, 0));
    assert_eq!(client.answer().await.unwrap().opaque, 1);
    assert!(client.is_closed().await);
}

/// A response made of slices must arrive complete, even between other responses in one batch.
#[tokio::test]
async fn slices_arrive_in_order_and_whole() {
    let server = start(|_, _| {}).await;
    let mut client = Client::connect(&server).await;
    for opaque in 0..20 {
        client.send(&RemotingCommand::request(if opaque % 2 == 0 { PIECES } else { ECHO }, opaque)).await;
    }
    for opaque in 0..20 {
        let answer = client.answer().await.unwrap();
        assert_eq!(answer.opaque, opaque);
        assert_eq!(answer.body.len(), if opaque % 2 == 0 { 4 * PIECE.len() } else { 0 });
        assert!(answer.body.iter().all(|byte| *byte == 7));
    }
}

/// Peers that announce large frames and send nothing must not hold the node's request memory for
/// the announced size.
#[tokio::test]
async fn an_announced_length_holds_no_memory() {
    let server = start(|_, _| {}).await;
    let mut slow = Vec::new();
    for _ in 0..100 {
        let mut client = Client::connect(&server).await;
        client.socket.write_all(&(16u32 << 20).saturating_sub(4).to_be_bytes()).await.unwrap();
        client.socket.write_all(&[0, 0, 0, 50, b'{']).await.unwrap();
        slow.push(client);
    }
    let mut good = Client::connect(&server).await;
    assert_eq!(good.ask(ECHO, 1, &vec![1; 4 << 20]).await.unwrap().body.len(), 4 << 20);
    assert_eq!(server.budget.used_bytes(), 0);
}

/// With the memory budget for requests exhausted, a request must get SYSTEM_BUSY promptly, and the
/// connection must stay usable.
#[tokio::test]
async fn a_spent_budget_is_answered_busy() {
    let server = start(|settings, _| settings.requests = RequestBudget::new(1 << 20)).await;
    let mut holder = Client::connect(&server).await;
    holder.send(&RemotingCommand::request(HOLD, 1).with_body(vec![1; 700 << 10])).await;
    let mut client = Client::connect(&server).await;
    while server.service.held.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    let answer = client.ask(ECHO, 2, &vec![2; 3 << 20]).await.unwrap();
    assert_eq!((answer.code, answer.opaque), (ResponseCode::SYSTEM_BUSY, 2));
    assert!(answer.remark.unwrap().starts_with("[TIMEOUT_CLEAN_QUEUE]"));
    assert_eq!(client.ask(ECHO, 3, b"small").await.unwrap().body, b"small"[..]);
    client.ask(RELEASE, 4, b"").await.unwrap();
    assert_eq!(holder.answer().await.unwrap().opaque, 1);
    assert_eq!(server.budget.used_bytes(), 0);
}

/// A client that sends many requests and reads nothing must be disconnected, and its queued
/// responses must stay within its limit.
#[tokio::test]
async fn a_client_that_does_not_read_is_given_up() {
    let server = start(|settings, _| settings.unread_bytes_max = 1 << 20).await;
    let mut client = Client::connect(&server).await;
    for opaque in 0..200 {
        client.send(&RemotingCommand::request(HOLD, opaque)).await;
    }
    while server.service.held.lock().len() < 200 {
        tokio::task::yield_now().await;
    }
    let connection = Arc::clone(server.service.held.lock()[0].1.connection());
    let held: Vec<_> = server.service.held.lock().drain(..).collect();
    for (_, responder) in held {
        let answer = responder.command(0);
        responder.send_slices(answer, vec![Bytes::from_static(PIECE); 4]);
        // The unread bytes may exceed the 1 MiB limit, because the response that crosses it is
        // still queued.
        assert!(connection.unread_bytes() <= (1 << 20) + (512 << 10));
    }
    connection.closed().await;
    assert_eq!(connection.close_reason(), Some(CloseReason::NotReading));
}

/// A connection that never sends a complete frame, or becomes idle, must be closed.
#[tokio::test]
async fn silent_and_slow_connections_are_closed() {
    let server = start(|settings, _| settings.first_frame = Duration::from_millis(100)).await;
    let mut silent = Client::connect(&server).await;
    let mut half = Client::connect(&server).await;
    half.socket.write_all(&[0, 0, 1]).await.unwrap();
    assert!(silent.is_closed().await);
    assert!(half.is_closed().await);
    // Start a second server to test the idle timeout alone: its timeout for the first frame stays
    // long.
    let server = start(|settings, _| settings.idle = Duration::from_millis(100)).await;
    let mut idle = Client::connect(&server).await;
    assert!(idle.ask(ECHO, 1, b"").await.is_some());
    assert!(idle.is_closed().await);
}

/// A client beyond the connection limit must get the reason for its rejection, and must be admitted
/// once another connection closes.
#[tokio::test]
async fn connections_are_counted() {
    let server = start(|_, connections_max| *connections_max = 1).await;
    let (mut first, mut second) = (Client::connect(&server).await, Client::connect(&server).await);
    assert_eq!(first.ask(RequestCode::HEART_BEAT, 1, b"").await.unwrap().code, 0);
    let refusal = second.ask(RequestCode::HEART_BEAT, 1, b"").await.unwrap();
    assert!(refusal.remark.unwrap().contains("limits.connections_max"));
    drop(first);
    // Retry until the second client is admitted: the server may not have noticed yet that the first
    // connection closed.
    while second.ask(RequestCode::HEART_BEAT, 2, b"").await.unwrap().code != 0 {}
    let mut third = Client::connect(&server).await;
    third.send(&RemotingCommand::oneway(RequestCode::SEND_MESSAGE, 1)).await;
    assert!(third.is_closed().await);
}

/// Connections that send nothing must not use up the few extra slots allowed beyond the connection
/// limit, nor displace an operator's connection.
#[tokio::test]
async fn operators_get_in_beside_a_flood() {
    let server = start(|_, connections_max| *connections_max = 1).await;
    let _client = Client::connect(&server).await;
    let (mut operators, mut silent) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        for _ in 0..SPARE_MIN {
            silent.push(Client::connect(&server).await);
        }
        operators.push(Client::connect(&server).await);
        for operator in &mut operators {
            assert_eq!(operator.ask(RequestCode::GET_BROKER_RUNTIME_INFO, 1, b"").await.unwrap().code, 0);
        }
    }
    for displaced in &mut silent[..2 * SPARE_MIN] {
        assert!(displaced.is_closed().await);
    }
}

/// A producer that stalls or trickles in the middle of a message must release the request memory
/// that other clients need.
#[tokio::test]
async fn a_stalled_frame_loses_its_room_and_keeps_its_connection() {
    let server = start(|settings, _| settings.requests = RequestBudget::new(4 << 20)).await;
    let mut client = Client::connect(&server).await;
    // In the last test case the arrival rate would suffice for a small frame, but this frame holds
    // most of the node's request memory.
    for (first_bytes, trickled_bytes) in [(1_500_000, 0), (1_500_000, 1), (2_500_000, 4 << 10)] {
        let mut frame = BytesMut::new();
        frame::encode(&RemotingCommand::request(ECHO, 1).with_body(vec![1; 4 << 20]), &mut frame).unwrap();
        client.socket.write_all(&frame.split_to(first_bytes)).await.unwrap();
        let refusal = loop {
            match tokio::time::timeout(PACE_TIME / 10, client.answer()).await {
                Ok(answer) => break answer.unwrap(),
                Err(_) => client.socket.write_all(&frame.split_to(trickled_bytes)).await.unwrap(),
            }
        };
        assert_eq!((refusal.code, refusal.remark.as_deref()), (ResponseCode::SYSTEM_BUSY, Some(STALLED)));
        assert_eq!(server.budget.used_bytes(), 0);
        client.socket.write_all(&frame).await.unwrap();
        assert_eq!(client.ask(ECHO, 2, b"next").await.unwrap().body, b"next"[..]);
    }
}

/// A panic in a handler must fully close its own connection and affect no other.
#[tokio::test]
async fn a_panicking_handler_ends_its_connection_only() {
    let server = start(|_, _| {}).await;
    let mut good = Client::connect(&server).await;
    assert!(good.ask(ECHO, 1, b"").await.is_some());
    let mut bad = Client::connect(&server).await;
    assert!(bad.ask(ECHO, 1, b"").await.is_some());
    bad.send(&RemotingCommand::request(PANIC, 2)).await;
    assert!(bad.is_closed().await);
    assert!(good.ask(ECHO, 2, b"").await.is_some());
    let deadline = Instant::now() + Duration::from_secs(10);
    while server.service.closed.lock().is_empty() {
        assert!(Instant::now() < deadline, "the service was not notified of the closed connection");
        tokio::task::yield_now().await;
    }
}

/// Stopping the server must end all connections, whatever they are doing.
#[tokio::test]
async fn stopping_closes_everything() {
    let server = start(|_, _| {}).await;
    let mut client = Client::connect(&server).await;
    client.send(&RemotingCommand::request(HOLD, 1)).await;
    while server.service.held.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    server.stop.send(true).unwrap();
    server.task.await.unwrap();
    assert!(client.is_closed().await);
    assert!(TcpStream::connect(server.address).await.is_err());
}

/// Sends that arrive together must start together and at once, without waiting for the Raft loop's
/// next tick.
#[tokio::test]
async fn requests_that_came_together_are_begun_together_and_at_once() {
    let server = start(|_, _| {}).await;
    let mut client = Client::connect(&server).await;
    let mut frames = BytesMut::new();
    for opaque in 0..5 {
        frame::encode(&RemotingCommand::request(PUT_OFF, opaque), &mut frames).unwrap();
    }
    client.socket.write_all(&frames).await.unwrap();
    for opaque in 0..5 {
        assert_eq!(client.answer().await.unwrap().opaque, opaque);
    }
    assert_eq!(*server.service.together.lock(), [5]);
}

/// A connection's deferred requests must start before its reader waits for request memory.
/// Otherwise the reader would wait for memory that only those requests can release.
#[tokio::test]
async fn what_is_put_off_is_begun_before_the_reader_waits_for_room() {
    let server = start(|settings, _| settings.requests = RequestBudget::new(30 * 1024)).await;
    let mut client = Client::connect(&server).await;
    let mut frames = BytesMut::new();
    for opaque in 0..2 {
        let request = RemotingCommand::request(PUT_OFF, opaque).with_body(vec![0u8; 20 * 1024]);
        frame::encode(&request, &mut frames).unwrap();
    }
    client.socket.write_all(&frames).await.unwrap();
    for opaque in 0..2 {
        let answer = client.answer().await.unwrap();
        assert_eq!((answer.opaque, answer.code), (opaque, 0), "{:?}", answer.remark);
    }
}

/// A large request must wait until its client has read earlier responses. Otherwise a consumer that
/// also sends would be disconnected, and would send its message twice.
#[tokio::test]
async fn a_large_request_waits_until_its_client_has_read() {
    let server = start(|settings, _| settings.unread_bytes_max = 10_000).await;
    let mut client = Client::connect(&server).await;
    for opaque in 0..4 {
        client.send(&RemotingCommand::request(ECHO, opaque).with_body(vec![7; ALLOWANCE_BYTES + 1])).await;
    }
    for opaque in 0..4 {
        assert_eq!(client.answer().await.map(|answer| answer.opaque), Some(opaque));
    }
}

/// Each rejected one-way request must slow its sender. Otherwise an overloaded node would drop
/// messages as fast as they are written.
#[tokio::test]
async fn each_refused_one_way_request_slows_its_sender() {
    let server = start(|settings, _| settings.requests = RequestBudget::new(ALLOWANCE_BYTES)).await;
    let (mut client, began) = (Client::connect(&server).await, Instant::now());
    for opaque in 0..3 {
        client.send(&RemotingCommand::oneway(ECHO, opaque).with_body(vec![7; ALLOWANCE_BYTES])).await;
    }
    assert_eq!(client.ask(ECHO, 3, b"").await.unwrap().code, 0);
    assert!(began.elapsed() >= 3 * crate::connection::budget::ADMISSION_WAIT);
}
