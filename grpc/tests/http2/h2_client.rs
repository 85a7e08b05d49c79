//! An independent implementation, the client of the `h2` crate, calls a session that echoes. `h2`
//! checks the session's frames and windows, and encodes headers with Huffman codes and both tables.

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use proptest::prelude::*;
use proptest::sample::select;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::http2::{Event, Head, Session};

/// Time after which a test counts as hanging.
const PATIENCE: Duration = Duration::from_secs(120);

/// The names of HPACK's static table that a request may have, and two others.
const NAMES: &str = "accept-charset accept-encoding accept-language accept-ranges accept access-control-allow-origin \
    age allow authorization cache-control content-disposition content-encoding content-language content-location \
    content-range content-type cookie date etag expect expires from host if-match if-modified-since if-none-match \
    if-range if-unmodified-since last-modified link location max-forwards proxy-authenticate proxy-authorization \
    range referer refresh retry-after server set-cookie strict-transport-security user-agent vary via \
    www-authenticate grpc-timeout x-mq-client-id";

#[derive(Debug, Clone)]
struct Call {
    headers: Vec<(&'static str, Vec<u8>)>,
    body_bytes: usize,
    is_cancelled: bool,
}

fn call() -> impl Strategy<Value = Call> {
    let byte = prop_oneof![b' '..=b'~', 0x80..=0xff_u8];
    let value = prop_oneof![Just(b"repeated".to_vec()), prop::collection::vec(byte, 0..200)];
    let headers = prop::collection::vec((select(NAMES.split(' ').collect::<Vec<_>>()), value), 0..12);
    let body_bytes = prop_oneof![5 => 0..300_usize, 2 => 16_000..17_000_usize, 1 => 500_000..700_000_usize];
    (headers, body_bytes, prop::bool::weighted(0.1)).prop_map(|(headers, body_bytes, is_cancelled)| Call {
        headers,
        body_bytes,
        is_cancelled,
    })
}

fn listing<'a>(fields: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Vec<u8> {
    fields.flat_map(|(name, value)| [name, b"=", value, b"\n"].concat()).collect()
}

/// Responds to each call with a listing of its headers, followed by its body.
async fn echo(socket: DuplexStream, read_bytes: usize) {
    let (mut reader, mut writer) = tokio::io::split(socket);
    let (mut session, mut head) = (Session::<Bytes>::default(), Head::default());
    let (mut input, mut output) = (vec![0; read_bytes], Vec::new());
    while let Ok(len @ 1..) = reader.read(&mut input).await {
        let mut input = &input[..len];
        while let Some(event) = session.receive(&mut input, &mut head).unwrap() {
            match event {
                Event::Opened(id) => session.send_data(id, listing(head.fields().skip(4)).into()),
                Event::Readable(id) => loop {
                    match session.take_data(id) {
                        Poll::Ready(Some(data)) => session.send_data(id, data.into()),
                        Poll::Ready(None) => break session.finish(id, 3, &format!("100% é{}", "x".repeat(9_000))),
                        Poll::Pending => break,
                    }
                },
                Event::Reset(_) => {}
            }
        }
        session.write(&mut output, usize::MAX);
        if writer.write_all(&std::mem::take(&mut output)).await.is_err() {
            return;
        }
    }
}

async fn make(call: Call, client: h2::client::SendRequest<Bytes>) {
    let mut request = http::Request::post("http://node/path").body(()).unwrap();
    for (name, value) in call.headers {
        request.headers_mut().append(HeaderName::from_static(name), HeaderValue::from_bytes(&value).unwrap());
    }
    let mut expected = listing(request.headers().iter().map(|(name, value)| (name.as_ref(), value.as_bytes())));
    let body: Vec<u8> = (0..call.body_bytes).map(|index| (index % 251) as u8).collect();
    expected.extend(&body);

    let (response, mut stream) = client.ready().await.unwrap().send_request(request, false).unwrap();
    stream.send_data(body.into(), true).unwrap();
    let (head, mut body) = response.await.unwrap().into_parts();
    assert_eq!((head.status.as_u16(), head.headers["content-type"].as_bytes()), (200, &b"application/grpc"[..]));
    if call.is_cancelled {
        return;
    }
    let mut received = Vec::new();
    while let Some(data) = body.data().await.transpose().unwrap() {
        body.flow_control().release_capacity(data.len()).unwrap();
        received.extend(data);
    }
    assert!(received == expected);
    let status = tonic::Status::from_header_map(&body.trailers().await.unwrap().unwrap()).unwrap();
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
    assert!(status.message().starts_with("100% éxxx") && status.message().len() < 3_000);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// The first calls are encoded before the client has read the server's settings, so they use
    /// the dynamic table. The second round follows its removal.
    #[test]
    fn concurrent_calls_are_echoed_exactly(
        calls in prop::collection::vec(call(), 1..16),
        window_bytes in select(vec![2_000, 65_535, 1 << 20]),
        table_bytes in select(vec![0, 100, 4_096]),
        read_bytes in select(vec![61, 5_000, 1 << 16]),
    ) {
        let test = async {
            let (near, far) = tokio::io::duplex(1 << 24);
            let mut builder = h2::client::Builder::new();
            builder.initial_window_size(window_bytes).header_table_size(table_bytes);
            let (client, connection) = builder.handshake(near).await.unwrap();
            let server = tokio::spawn(echo(far, read_bytes));
            let mut connection = Some(connection);
            for _ in 0..2 {
                let round: Vec<_> = calls.iter().map(|call| tokio::spawn(make(call.clone(), client.clone()))).collect();
                connection.take().map(tokio::spawn);
                for call in round {
                    call.await.unwrap();
                }
            }
            drop(client);
            server.await.unwrap();
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async { tokio::time::timeout(PATIENCE, test).await }).unwrap();
    }
}
