//! gRPC clients that misbehave at the level of HTTP/2: malformed and oversized requests, stalled
//! uploads, unread responses, silence and floods. Other clients must be served meanwhile.

use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use ledgermq_grpc::header;
use ledgermq_grpc::pb::{self, Code};
use ledgermq_security::tls::connect_unverified;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::fixture::*;
use super::grpc_client::Headers;
use super::grpc_consumer::{
    at_once, await_parked, code_of, fill, group, named, queue, receive, waiting, with_messages,
};
use super::grpc_port::{await_figure, beat, producer_heartbeat};
use super::measures::{figure, page};

const MIB: usize = 1 << 20;

/// The bytes with which a client begins HTTP/2: the preface and empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// A plain HTTP/2 client, which can send requests that break gRPC's rules.
struct RawClient {
    calls: SendRequest<Bytes>,
    headers: Headers,
    /// The task that ends when the connection does.
    connection: JoinHandle<()>,
}

impl RawClient {
    async fn connect(cluster: &Cluster) -> Self {
        Self::over(socket(cluster).await).await
    }

    async fn over(socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Self {
        Self::with(&h2::client::Builder::new(), socket).await
    }

    async fn with(options: &h2::client::Builder, socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Self {
        let (calls, connection) = options.handshake(socket).await.unwrap();
        let connection = tokio::spawn(async move { drop(connection.await) });
        Self { calls, headers: Headers::of("raw").with(header::TIMEOUT, "1H"), connection }
    }

    /// Sends the headers of a call and these bytes, and leaves the stream open.
    async fn begin(&self, method: &str, bytes: impl Into<Bytes>) -> (ResponseFuture, SendStream<Bytes>) {
        let request = http::Request::post(format!("http://node/apache.rocketmq.v2.MessagingService/{method}"));
        self.begin_request(request.header("content-type", "application/grpc"), bytes).await
    }

    async fn begin_request(
        &self,
        request: http::request::Builder,
        bytes: impl Into<Bytes>,
    ) -> (ResponseFuture, SendStream<Bytes>) {
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let mut calls = self.calls.clone().ready().await.unwrap();
        let (response, mut stream) = calls.send_request(request.body(()).unwrap(), false).unwrap();
        stream.send_data(bytes.into(), false).unwrap();
        (response, stream)
    }

    /// Makes a whole call, and returns the result of [`outcome`].
    async fn call(&self, method: &str, bytes: impl Into<Bytes>) -> Result<Code, tonic::Code> {
        let (response, mut stream) = self.begin(method, bytes).await;
        let _ = stream.send_data(Bytes::new(), true);
        outcome(response).await
    }
}

/// Returns the status code in a call's only response, or the error of gRPC itself.
async fn outcome(response: ResponseFuture) -> Result<Code, tonic::Code> {
    let response = timeout(PATIENCE, response).await.unwrap().unwrap();
    if let Some(status) = tonic::Status::from_header_map(response.headers()) {
        return Err(status.code());
    }
    let bytes = response.into_body().data().await.unwrap().unwrap();
    Ok(code_of(pb::HeartbeatResponse::decode(&bytes[5..]).unwrap().status))
}

async fn socket(cluster: &Cluster) -> TcpStream {
    drop(cluster.grpc(0).await);
    TcpStream::connect(cluster.grpc_address(0)).await.unwrap()
}

fn prefix(len: usize) -> Vec<u8> {
    [&[0][..], &(len as u32).to_be_bytes()].concat()
}

fn framed(message: &impl Message) -> Vec<u8> {
    [prefix(message.encoded_len()), message.encode_to_vec()].concat()
}

fn send(body_bytes: usize) -> pb::SendMessageRequest {
    let system_properties = Some(pb::SystemProperties { message_id: "id".into(), ..Default::default() });
    let body = vec![7; body_bytes].into();
    pb::SendMessageRequest {
        messages: vec![pb::Message { topic: named("T"), system_properties, body, ..Default::default() }],
    }
}

/// Reads until the node closes the connection.
async fn await_closed(socket: &mut (impl AsyncRead + Unpin)) {
    let _ = timeout(PATIENCE, socket.read_to_end(&mut Vec::new())).await.expect("the node closes the connection");
}

#[tokio::test]
async fn a_bad_request_gets_its_code_and_leaves_the_connection_usable() {
    let (cluster, _) = fill(Cluster::start_large(1).await, 1, group()).await;
    let mut raw = RawClient::connect(&cluster).await;
    let empty_messages = [0x0a, 0].repeat(MIB);
    for (method, bytes, expected) in [
        ("SendMessage", prefix(16 * MIB + 1), Ok(Code::MessageBodyTooLarge)),
        ("SendMessage", prefix(u32::MAX as usize), Ok(Code::MessageBodyTooLarge)),
        ("SendMessage", framed(&send(4 * MIB + 1)), Ok(Code::MessageBodyTooLarge)),
        ("SendMessage", [prefix(empty_messages.len()), empty_messages].concat(), Ok(Code::PayloadTooLarge)),
        ("AckMessage", prefix(MIB), Ok(Code::PayloadTooLarge)),
        ("Heartbeat", Vec::new(), Ok(Code::BadRequest)),
        ("Heartbeat", vec![0, 0], Ok(Code::BadRequest)),
        ("Heartbeat", prefix(9), Ok(Code::BadRequest)),
        ("Heartbeat", vec![1, 0, 0, 0, 0], Err(tonic::Code::Unimplemented)),
        ("Heartbeat", [prefix(1), vec![0xff]].concat(), Err(tonic::Code::Internal)),
        ("Unknown", Vec::new(), Err(tonic::Code::Unimplemented)),
        ("SendMessage", framed(&send(4 * MIB)), Ok(Code::Ok)),
    ] {
        let len = bytes.len();
        assert_eq!(raw.call(method, bytes).await, expected, "{method} of {len} bytes");
    }
    let (response, mut stream) = raw.begin("Heartbeat", Bytes::new()).await;
    for byte in framed(&producer_heartbeat()) {
        stream.send_data(vec![byte].into(), false).unwrap();
    }
    assert_eq!(outcome(response).await, Ok(Code::Ok), "a request may arrive byte by byte");

    raw.headers = raw.headers.with(header::TIMEOUT, "1n");
    assert_eq!(raw.call("SendMessage", framed(&send(1))).await, Ok(Code::RequestTimeout));
    raw.headers = raw.headers.with(header::TIMEOUT, "20m");
    let (response, _stream) = raw.begin("SendMessage", prefix(9)).await;
    assert_eq!(outcome(response).await, Ok(Code::ProxyTimeout));
    await_figure(&cluster, "ledgermq_request_bytes ", |bytes| bytes == 0).await;
    cluster.stop().await;
}

/// The gRPC port must accept TLS without any setup, because the Java and Go clients use TLS by
/// default. They trust any certificate.
#[tokio::test]
async fn a_node_without_a_certificate_accepts_tls() {
    let (cluster, _) = fill(Cluster::start_large(1).await, 1, group()).await;
    let raw = RawClient::over(connect_unverified(socket(&cluster).await).await.unwrap()).await;
    assert_eq!(raw.call("SendMessage", framed(&send(MIB))).await, Ok(Code::Ok));
    cluster.stop().await;
}

#[tokio::test]
async fn stalled_uploads_lose_their_budget_to_other_clients() {
    let cluster = Cluster::start_large_with(1, |config| config.limits.inflight_bytes_max = 32 * MIB).await;
    cluster.leader_client().await.produce("T", 0, "creates the topic", "").await;
    let raw = RawClient::connect(&cluster).await;
    let begun = Bytes::from([prefix(4 * MIB), vec![0; 3 * MIB]].concat());
    let mut uploads = Vec::new();
    for _ in 0..12 {
        uploads.push(raw.begin("SendMessage", begun.clone()).await);
    }
    await_figure(&cluster, "ledgermq_stalled_requests_total", |stalled| stalled > 0).await;
    await_figure(&cluster, "ledgermq_request_bytes ", |bytes| bytes <= 8 * MIB as u64).await;
    let sent = cluster.grpc(0).await.send_message(send(4 * MIB)).await.unwrap();
    assert_eq!(code_of(sent.into_inner().status), Code::Ok);
    drop(uploads);
    await_figure(&cluster, "ledgermq_request_bytes ", |bytes| bytes == 0).await;
    cluster.stop().await;
}

#[tokio::test]
async fn clients_that_never_read_are_closed_and_hold_bounded_memory() {
    let cluster = Cluster::start_large_with(1, |config| config.limits.answer_bytes_max = 32 * MIB).await;
    cluster.leader_client().await.produce("T", 0, &"x".repeat(3 * MIB), "").await;
    cluster.await_applied().await;
    let pull =
        pb::PullMessageRequest { group: named("g"), message_queue: queue("T", 0), batch_size: 1, ..Default::default() };
    let mut unread = Vec::new();
    for _ in 0..8 {
        let raw = RawClient::connect(&cluster).await;
        for _ in 0..20 {
            unread.push(raw.begin("PullMessage", framed(&pull)).await);
        }
    }
    let mut other = cluster.grpc(0).await;
    assert_eq!(beat(&mut other).await, Code::Ok);
    assert!(figure(&page(&cluster).await, "ledgermq_answer_bytes ") < 40 * MIB as u64);
    await_figure(&cluster, "ledgermq_stalled_readers_total", |closed| closed > 0).await;
    assert_eq!(beat(&mut other).await, Code::Ok);
    drop(unread);
    await_figure(&cluster, "ledgermq_answer_bytes ", |bytes| bytes == 0).await;
    cluster.stop().await;
}

/// A large response must not wait for response memory that its own messages occupy.
#[tokio::test]
async fn a_response_larger_than_the_limit_of_unread_bytes_is_delivered() {
    let cluster = Cluster::start_large_with(1, |config| config.limits.unread_bytes_max = MIB).await;
    let mut producer = cluster.leader_client().await;
    producer.produce("T", 0, "creates the topic", "").await;
    let client = cluster.grpc(0).await;
    receive(&client, at_once(32)).await;
    for _ in 0..3 {
        producer.produce("T", 0, &"x".repeat(4 * MIB), "").await;
    }
    let mut large = 0;
    while large < 3 {
        large += receive(&client, waiting(32)).await.iter().filter(|message| message.body.len() == 4 * MIB).count();
    }
    cluster.stop().await;
}

#[tokio::test]
async fn silent_clients_are_closed_unless_they_have_a_call_and_answer_pings() {
    let cluster =
        Cluster::start_with(1, |config| (config.limits.idle_ms, config.limits.first_frame_ms) = (1_000, 1_000)).await;
    let listening = RawClient::connect(&cluster).await;
    let _telemetry = listening.begin("Telemetry", Bytes::new()).await;
    let (mut mute, idle) = (socket(&cluster).await, RawClient::connect(&cluster).await);

    // The test relays this client's bytes only until its call is open. That simulates a network
    // that loses the client.
    let (near, mut far) = tokio::io::duplex(MIB);
    let mut lost = socket(&cluster).await;
    let opening = async {
        let raw = RawClient::over(near).await;
        let (response, stream) = raw.begin("Telemetry", Bytes::new()).await;
        (response.await.unwrap(), stream, raw)
    };
    let _open = tokio::select! {
        open = opening => open,
        relayed = tokio::io::copy_bidirectional(&mut far, &mut lost) => panic!("{relayed:?}"),
    };

    await_closed(&mut mute).await;
    timeout(PATIENCE, idle.connection).await.expect("the node closes an idle connection").unwrap();
    await_closed(&mut lost).await;
    assert_eq!(listening.call("Heartbeat", framed(&producer_heartbeat())).await, Ok(Code::Ok));
    cluster.stop().await;
}

#[tokio::test]
async fn a_thousand_long_polls_share_a_connection_and_end_with_it() {
    let (cluster, _) = with_messages(1, 1, group()).await;
    receive(&cluster.grpc(0).await, at_once(32)).await;
    let raw = RawClient::connect(&cluster).await;
    let mut polls = Vec::new();
    for _ in 0..1_000 {
        polls.push(raw.begin("ReceiveMessage", framed(&waiting(1))).await);
    }
    await_parked(&cluster, 1_000).await;
    assert_eq!(figure(&page(&cluster).await, "ledgermq_request_bytes "), 0);
    assert_eq!(raw.call("Heartbeat", framed(&producer_heartbeat())).await, Ok(Code::Ok));
    polls.truncate(500);
    await_parked(&cluster, 500).await;
    raw.connection.abort();
    await_parked(&cluster, 0).await;
    let cancelled = "ledgermq_grpc_calls_total{call=\"ReceiveMessage\",code=\"CANCELLED\"}";
    await_figure(&cluster, cancelled, |count| count == 1_000).await;
    cluster.stop().await;
}

/// Returns an HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns the frames of a whole call. Its authority is a list, as the Go client sends it.
fn call_frames(stream: u32, method: &str, request: &impl Message) -> Vec<u8> {
    let path = format!("/apache.rocketmq.v2.MessagingService/{method}");
    let (authority, kind) = ("10.0.0.1:8081,10.0.0.2:8081", "application/grpc+proto");
    let fields = [(":path", &*path), (":authority", authority), ("content-type", kind), (header::CLIENT_ID, "raw")];
    let fields = fields.map(|(name, value)| {
        [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
    });
    let block = [vec![0x83, 0x86], fields.concat()].concat();
    [frame(1, 4, stream, &block), frame(0, 1, stream, &framed(request))].concat()
}

/// Reads the type, the flags and the payload of the next frame.
async fn next_frame(socket: &mut TcpStream) -> (u8, u8, Vec<u8>) {
    let mut head = [0; 9];
    timeout(PATIENCE, socket.read_exact(&mut head)).await.unwrap().unwrap();
    let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
    timeout(PATIENCE, socket.read_exact(&mut payload)).await.unwrap().unwrap();
    (head[3], head[4], payload)
}

/// With wide windows, only the socket holds responses back. A late reader must get every byte, and
/// a client that never reads must be closed.
#[tokio::test]
async fn a_full_socket_keeps_its_responses_within_the_budget() {
    let cluster = Cluster::start_large_with(1, |config| config.limits.answer_bytes_max = 32 * MIB).await;
    let body: String = (0..3 * MIB).map(|index| char::from(b'a' + (index % 23) as u8)).collect();
    cluster.leader_client().await.produce("T", 0, &body, "").await;
    cluster.await_applied().await;
    let pull =
        pb::PullMessageRequest { group: named("g"), message_queue: queue("T", 0), batch_size: 1, ..Default::default() };
    let wide_windows = [frame(4, 0, 0, &[0, 4, 0x40, 0, 0, 0]), frame(8, 0, 0, &[0x40, 0, 0, 0])].concat();
    let pulling = async || {
        let mut socket = socket(&cluster).await;
        socket.write_all(&[PREFACE, &wide_windows, &call_frames(1, "PullMessage", &pull)].concat()).await.unwrap();
        socket
    };

    let (mut late, mut response) = (pulling().await, Vec::new());
    await_figure(&cluster, "ledgermq_answer_bytes ", |bytes| bytes > MIB as u64).await;
    loop {
        match next_frame(&mut late).await {
            (0, _, data) => response.extend(data),
            (1, 5, _trailers) => break,
            _ => {}
        }
    }
    let start = response.windows(23).position(|window| window == &body.as_bytes()[..23]).unwrap();
    assert!(response[start..].starts_with(body.as_bytes()));

    let mut deaf = Vec::new();
    for _ in 0..8 {
        deaf.push(pulling().await);
    }
    await_figure(&cluster, "ledgermq_stalled_readers_total", |closed| closed > 0).await;
    drop(deaf);
    await_figure(&cluster, "ledgermq_answer_bytes ", |bytes| bytes == 0).await;
    cluster.stop().await;
}

#[tokio::test]
async fn floods_and_other_protocols_close_only_their_own_connection() {
    let (headers, reset, continuation, end_of_headers) = (1, 3, 9, 4);
    // In HPACK's static table these are POST, http and the path "/".
    let post = [0x83, 0x86, 0x84];
    let resets = (0..100_000).flat_map(|n| {
        let stream = 2 * n + 1;
        [frame(headers, end_of_headers, stream, &post), frame(reset, 0, stream, &[0, 0, 0, 8])].concat()
    });
    let endless_headers = [frame(headers, 0, 1, &post), frame(continuation, 0, 1, &[]).repeat(1_000)].concat();
    let cluster = Cluster::start(1).await;
    let mut other = cluster.grpc(0).await;
    for flood in [
        [PREFACE.to_vec(), resets.collect()].concat(),
        [PREFACE.to_vec(), endless_headers].concat(),
        [PREFACE.to_vec(), frame(headers, 0, 1, &vec![0; MIB])].concat(),
        b"GET /metrics HTTP/1.1\r\nHost: node\r\n\r\n".to_vec(),
    ] {
        let (mut reader, mut writer) = socket(&cluster).await.into_split();
        let (_, (), code) = tokio::join!(writer.write_all(&flood), await_closed(&mut reader), beat(&mut other));
        assert_eq!(code, Code::Ok);
    }
    await_figure(&cluster, "ledgermq_grpc_connections", |connections| connections == 1).await;
    cluster.stop().await;
}

/// Clients without a password must not spend the response budget of the users, over either
/// protocol.
#[tokio::test]
async fn unread_refusals_hold_none_of_the_response_budget() {
    let cluster = Cluster::start_secured(1).await;
    let (no_window, reset) = (frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]), 3);
    let calls = (0..1_000).flat_map(|n| call_frames(2 * n + 1, "Heartbeat", &producer_heartbeat()));
    let mut stranger = socket(&cluster).await;
    stranger.write_all(&[PREFACE.to_vec(), no_window, calls.collect()].concat()).await.unwrap();
    let mut resets = 0;
    while resets < 1_000 - 8 {
        let (kind, _, code) = next_frame(&mut stranger).await;
        resets += usize::from(kind == reset && code == [0, 0, 0, 7]);
    }
    assert_eq!(figure(&page(&cluster).await, "ledgermq_answer_bytes "), 0);

    let mut requests = bytes::BytesMut::new();
    for _ in 0..1_000 {
        ledgermq_protocol::remoting::frame::encode(&send_request("T", 0, b"m", ""), &mut requests).unwrap();
    }
    let mut stranger = TcpStream::connect(cluster.configs[0].groups[0].listen).await.unwrap();
    let flooding = async { while stranger.write_all(&requests).await.is_ok() {} };
    let watching = async {
        loop {
            assert_eq!(figure(&page(&cluster).await, "ledgermq_answer_bytes "), 0);
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        closed = timeout(PATIENCE, flooding) => closed.expect("the node closes the connection"),
        () = watching => {}
    }
    cluster.stop().await;
}

/// A proxy puts many clients on one connection. A client that stops reading must lose only its own
/// call, and the call's messages must go to another consumer.
#[tokio::test]
async fn an_unread_response_is_reset_and_its_connection_serves_on() {
    let cluster = Cluster::start_large_with(1, |config| config.limits.unread_bytes_max = MIB).await;
    let (cluster, mut producer) = fill(cluster, 0, group()).await;
    producer.produce("T", 0, &"x".repeat(3 * MIB), "").await;
    cluster.await_applied().await;
    let mut shared = h2::client::Builder::new();
    let raw = RawClient::with(shared.initial_connection_window_size(1 << 30), socket(&cluster).await).await;
    let receive = async || {
        let (response, mut stream) = raw.begin("ReceiveMessage", framed(&waiting(1))).await;
        stream.send_data(Bytes::new(), true).unwrap();
        timeout(PATIENCE, response).await.expect("the call begins its response").unwrap().into_body()
    };
    let (mut frozen, mut begun_bytes) = (receive().await, 0);
    // The status may come ahead of the message.
    while begun_bytes < 1_000 {
        begun_bytes += frozen.data().await.unwrap().unwrap().len();
    }

    let (mut calm, mut read_bytes) = (receive().await, 0);
    while let Some(data) = calm.data().await {
        let len = data.unwrap().len();
        calm.flow_control().release_capacity(len).unwrap();
        read_bytes += len;
    }
    assert!(read_bytes > 3 * MIB, "the message is given back");
    let reset = loop {
        if let Err(error) = frozen.data().await.expect("the response does not end normally") {
            break error;
        }
    };
    assert_eq!(reset.reason(), Some(h2::Reason::CANCEL));
    cluster.stop().await;
}

/// An HTTP check of the port must be able to fail, and only a gRPC call may store a message.
#[tokio::test]
async fn a_request_that_is_no_grpc_call_gets_an_http_error() {
    let (cluster, _) = fill(Cluster::start(1).await, 1, group()).await;
    let raw = RawClient::connect(&cluster).await;
    for (method, kind, status) in [("GET", "application/grpc", 405), ("HEAD", "", 405), ("POST", "text/plain", 415)] {
        let request = http::Request::builder().uri("http://node/apache.rocketmq.v2.MessagingService/SendMessage");
        let request = request.method(method).header("content-type", kind);
        let (response, _stream) = raw.begin_request(request, framed(&send(1))).await;
        let response = timeout(PATIENCE, response).await.unwrap().unwrap();
        assert_eq!(response.status(), status);
        assert_eq!(response.headers().get("allow").is_some_and(|allowed| allowed == "POST"), status == 405);
    }
    assert_eq!(receive(&cluster.grpc(0).await, at_once(32)).await.len(), 1);
    cluster.stop().await;
}

/// Kubernetes and load balancers send gRPC's health check without a user.
#[tokio::test]
async fn the_health_check_follows_the_readiness_of_the_node() {
    let cluster = Cluster::start_secured(1).await;
    let raw = RawClient::connect(&cluster).await;
    let check = async |request: &[u8]| {
        let head = http::Request::post("http://node/grpc.health.v1.Health/Check");
        let bytes = [&prefix(request.len()), request].concat();
        let (response, mut stream) = raw.begin_request(head.header("content-type", "application/grpc"), bytes).await;
        let _ = stream.send_data(Bytes::new(), true);
        let response = timeout(PATIENCE, response).await.unwrap().unwrap();
        match tonic::Status::from_header_map(response.headers()) {
            Some(status) => Err(status.code()),
            None => Ok(response.into_body().data().await.unwrap().unwrap()[5..].to_vec()),
        }
    };
    let (serving, not_serving) = (Ok(vec![8, 1]), Ok(vec![8, 2]));
    assert_eq!(check(b"").await, serving);
    assert_eq!(check(b"\x0a\x23apache.rocketmq.v2.MessagingService").await, serving);
    assert_eq!(check(b"\x0a\x05other").await, Err(tonic::Code::NotFound));
    assert_eq!(check(&[0; 2_000]).await, Err(tonic::Code::ResourceExhausted));
    cluster.nodes[0].replicas[0].draining.store(true, std::sync::atomic::Ordering::Release);
    assert_eq!(check(b"").await, not_serving);
    cluster.stop().await;
}

/// A client must not take a call for stored if the node has dropped its second request. A client
/// that compresses must learn what the node accepts.
#[tokio::test]
async fn a_second_request_and_compression_fail_the_call() {
    let (cluster, _) = fill(Cluster::start(1).await, 1, group()).await;
    let raw = RawClient::connect(&cluster).await;
    assert_eq!(raw.call("SendMessage", framed(&send(1)).repeat(2)).await, Err(tonic::Code::Internal));
    assert_eq!(receive(&cluster.grpc(0).await, at_once(32)).await.len(), 1);
    let (response, _stream) = raw.begin("SendMessage", vec![1, 0, 0, 0, 0]).await;
    let response = timeout(PATIENCE, response).await.unwrap().unwrap();
    assert_eq!(["grpc-status", "grpc-accept-encoding"].map(|name| &response.headers()[name]), ["12", "identity"]);
    cluster.stop().await;
}
