//! The rules of RFC 9113: errors, flow control, and the ends of streams and connections.

use std::task::Poll;

use crate::client::*;
use crate::http2::ErrorCode::*;
use crate::http2::Event::*;
use crate::http2::{STREAMS_MAX, WINDOW_BYTES};
use crate::law::GREETING;

const U31_MAX: u32 = u32::MAX >> 1;

#[test]
fn a_connection_error_ends_with_its_code() {
    let begun = frame(HEADERS, 0, 5, POST);
    for (bytes, code) in [
        (frame(DATA, 0, 3, &[0; 16_385])[..9].to_vec(), FrameSize),
        (frame(DATA, 0, 0, b"x"), Protocol),
        (frame(DATA, 0, 5, b"x"), Protocol),
        (frame(DATA, PADDED, 3, &[2, 0]), Protocol),
        (open(1), Protocol),
        (open(4), Protocol),
        (frame(HEADERS, END_HEADERS | HAS_PRIORITY, 5, POST), FrameSize),
        (frame(HEADERS, END_HEADERS, 5, b"\x80"), Compression),
        (frame(CONTINUATION, END_HEADERS, 3, &[]), Protocol),
        ([&begun[..], &frame(CONTINUATION, END_HEADERS, 3, &[])].concat(), Protocol),
        ([&begun[..], &frame(PING, 0, 0, &[0; 8])].concat(), Protocol),
        (frame(PRIORITY, 0, 3, &[0, 0, 0, 3, 9]), Protocol),
        (frame(PRIORITY, 0, 3, &[0; 4]), FrameSize),
        (cancel(5), Protocol),
        (frame(RST_STREAM, 0, 3, &[0; 3]), FrameSize),
        (frame(SETTINGS, ACK, 0, &[0; 6]), FrameSize),
        (frame(SETTINGS, 0, 0, &[0; 5]), FrameSize),
        (frame(SETTINGS, 0, 3, &[]), Protocol),
        (setting(2, 2), Protocol),
        (setting(5, 16_383), Protocol),
        (initial_window(U31_MAX + 1), FlowControl),
        ([widen(3, 1), initial_window(U31_MAX)].concat(), FlowControl),
        (frame(PUSH_PROMISE, END_HEADERS, 3, &[0; 4]), Protocol),
        (frame(PING, 0, 0, &[0; 7]), FrameSize),
        (frame(GOAWAY, 0, 0, &[0; 7]), FrameSize),
        (widen(0, 0), Protocol),
        (widen(0, U31_MAX), FlowControl),
        (widen(5, 1), Protocol),
        (frame(DATA, 0, 3, &[0; 16_384]).repeat(33), FlowControl),
    ] {
        let mut client = Client::with_streams(&[3]);
        assert_eq!(client.send(&bytes), Err(code), "{:x?}", &bytes[..9]);
        let (kind, _, _, payload) = client.read().pop().unwrap();
        assert_eq!((kind, &payload[..8]), (GOAWAY, &[0, 0, 0, 3, 0, 0, 0, code as u8][..]));
    }
    assert_eq!(Client::default().send(b"GET /"), Err(Protocol));
    assert_eq!(Client::default().send(&[&GREETING[..24], &open(1)].concat()), Err(Protocol));
}

#[test]
fn a_stream_error_resets_only_its_stream() {
    let with = |name: &str, value: &str| frame(HEADERS, END_HEADERS, 3, &[POST, &field(name, value)].concat());
    let after_open = |bytes: Vec<u8>| [open(3), bytes].concat();
    for (bytes, code) in [
        (with("Upper", "x"), Protocol),
        (with("line", "a\nb"), Protocol),
        (with("connection", "close"), Protocol),
        (with("te", "gzip"), Protocol),
        (with(":status", "200"), Protocol),
        (with(":path", "/twice"), Protocol),
        (frame(HEADERS, END_HEADERS, 3, &[&field("a", "b"), POST].concat()), Protocol),
        (frame(HEADERS, END_HEADERS, 3, &POST[..2]), Protocol),
        (frame(HEADERS, END_HEADERS | HAS_PRIORITY, 3, &[&[0, 0, 0, 3, 9], POST].concat()), Protocol),
        ([with("content-length", "1"), frame(DATA, 0, 3, b"xx")].concat(), Protocol),
        ([with("content-length", "3"), frame(DATA, END_STREAM, 3, b"xx")].concat(), Protocol),
        (after_open(frame(HEADERS, END_HEADERS, 3, &[])), Protocol),
        (after_open(frame(DATA, END_STREAM, 3, b"x").repeat(2)), StreamClosed),
        (after_open([cancel(3), frame(DATA, 0, 3, b"x")].concat()), StreamClosed),
        (after_open(widen(3, 0)), Protocol),
        (after_open(widen(3, U31_MAX)), FlowControl),
    ] {
        let mut client = Client::with_streams(&[1]);
        let events = client.send(&bytes).unwrap();
        assert!(events.is_empty() || events.last() == Some(&Reset(3)), "{bytes:x?}: {events:?}");
        assert_eq!(client.read(), [reset(3, code)], "{bytes:x?}");
        let late = [frame(DATA, 0, 3, b"late"), widen(3, 1), cancel(3), frame(DATA, 0, 1, b"x")].concat();
        assert_eq!((client.send(&late), client.read()), (Ok(vec![Readable(1)]), vec![]));
    }
}

/// The Go and Python clients send their list of addresses as the authority.
#[test]
fn padding_priorities_continuations_trailers_and_any_authority_are_accepted() {
    let mut client = Client::with_streams(&[]);
    let authority = field(":authority", "10.0.0.1:8081,10.0.0.2:8081");
    let bytes = [
        frame(PRIORITY, 0, 9, &[0; 5]),
        frame(0x42, 0xff, 7, b"an unknown type"),
        frame(HEADERS, PADDED | HAS_PRIORITY, 1, &[&[2, 0, 0, 0, 0, 9], POST, &authority[..5], &[0, 0]].concat()),
        frame(CONTINUATION, END_HEADERS, 1, &[&authority[5..], &field("text", "é")].concat()),
        frame(DATA, PADDED, 1 | 1 << 31, b"\x01ab\0"),
    ];
    assert_eq!(client.send(&bytes.concat()), Ok(vec![Opened(1), Readable(1)]));
    assert_eq!((client.head.get(":authority"), client.head.get("text")), (Some("10.0.0.1:8081,10.0.0.2:8081"), None));
    assert_eq!([(); 2].map(|()| client.session.take_data(1)), [Poll::Ready(Some(b"ab".to_vec())), Poll::Pending]);
    assert_eq!(client.send(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &field("a", "b"))), Ok(vec![Readable(1)]));
    assert_eq!((client.session.take_data(1), client.read()), (Poll::Ready(None), vec![]));
}

#[test]
fn responses_take_turns_within_both_windows() {
    let mut client = Client::with_streams(&[1, 3, 5]);
    client.session.send_data(1, vec![0; 100_000].into());
    client.session.send_data(3, vec![0; 20_000].into());
    assert_eq!(client.released_by(&[]), [(1, 16_384), (3, 16_384), (1, 16_384), (3, 3_616), (1, 12_767)]);
    // Headers and trailers need no window.
    client.session.finish(5, 12, "");
    assert_eq!(client.read()[0].2, 5);
    assert_eq!(client.released_by(&widen(0, 10)), [(1, 10)]);
    // Stream 1 has sent 45,545 bytes, so these settings make its window negative.
    assert_eq!(client.released_by(&[initial_window(45_000), widen(0, 1 << 20), widen(1, 545)].concat()), []);
    assert_eq!(client.released_by(&widen(1, 7)), [(1, 7)]);
    assert_eq!(client.released_by(&initial_window(46_000)), [(1, 1_000)]);
    assert_eq!(client.released_by(&[widen(1, 1_000), cancel(1)].concat()), []);
}

/// A stream that nobody reads must not stop the other streams while the connection's window has
/// any space. Its bytes must return to that window when the stream ends.
#[test]
fn the_window_for_requests_reopens_as_calls_read() {
    let mut client = Client::with_streams(&[1, 3]);
    let full = |stream| frame(DATA, 0, stream, &[0; 16_384]);
    let update = |bytes: u32| (WINDOW_UPDATE, 0, 0, bytes.to_be_bytes().to_vec());
    client.send(&full(1).repeat(31)).unwrap();
    for _ in 0..3 {
        client.send(&full(3)).unwrap();
        assert_eq!(client.read(), []);
        assert!(client.session.take_data(3).is_ready());
        assert_eq!(client.read(), [update(16_384)]);
    }
    client.send(&cancel(1)).unwrap();
    assert_eq!(client.read(), [update(WINDOW_BYTES - 16_384)]);
    client.session.stop_reading(3);
    assert_eq!(client.send(&full(3).repeat(100)), Ok(vec![]));
}

#[test]
fn a_finished_stream_is_reset_unless_the_client_has_ended_it_or_it_is_spared() {
    let mut client = Client::with_streams(&[1, 3, 5, 7]);
    client.send(&frame(DATA, END_STREAM, 1, &[])).unwrap();
    client.session.spare_from_reset(5);
    [1, 3, 5].into_iter().for_each(|stream| client.session.finish(stream, 0, ""));
    let resets = |client: &mut Client| client.read().into_iter().filter(|it| it.0 == RST_STREAM).collect::<Vec<_>>();
    assert_eq!(resets(&mut client), [reset(3, NoError)]);
    assert_eq!((client.send(&frame(DATA, 0, 5, b"x")), resets(&mut client)), (Ok(vec![]), vec![]));
    client.session.spare_from_reset(7);
    assert_eq!(resets(&mut client), [reset(5, NoError)]);
}

#[test]
fn streams_beyond_the_limit_are_refused() {
    let streams: Vec<u32> = (1..).step_by(2).take(STREAMS_MAX).collect();
    let mut client = Client::with_streams(&streams);
    assert_eq!(client.send(&[open(9_001), cancel(7), open(9_003)].concat()), Ok(vec![Reset(7), Opened(9_003)]));
    assert_eq!(client.read(), [reset(9_001, RefusedStream)]);
}

#[test]
fn an_orderly_close_serves_the_calls_that_were_in_transit() {
    let mut client = Client::with_streams(&[]);
    client.session.go_away();
    let [(GOAWAY, _, _, first), (PING, 0, _, ping)] = &client.read()[..] else { panic!("no GOAWAY and PING") };
    assert_eq!(first[..4], U31_MAX.to_be_bytes());
    assert_eq!(client.send(&[open(1), frame(PING, ACK, 0, ping), open(3)].concat()), Ok(vec![Opened(1)]));
    assert_eq!(client.read(), [(GOAWAY, 0, 0, vec![0, 0, 0, 1, 0, 0, 0, 0]), reset(3, RefusedStream)]);
    client.session.finish(1, 0, "");
    assert!(!client.session.is_done());
    client.read();
    assert!(client.session.is_done());
}

#[test]
fn only_the_answer_to_a_ping_allows_the_next_ping() {
    let mut client = Client::with_streams(&[]);
    assert!(client.session.ping());
    let ping = client.read().remove(0).3;
    client.send(&frame(PING, ACK, 0, &[0; 8])).unwrap();
    assert!(!client.session.ping());
    client.send(&frame(PING, ACK, 0, &ping)).unwrap();
    assert!(client.session.ping());
}
