//! Clients that cause work without making calls are closed. Busy clients are not.

use crate::client::*;
use crate::http2::ErrorCode::EnhanceYourCalm;
use crate::http2::Event;

/// Repeats a round with a new stream id, and reads all output. Returns whether the session closes.
fn is_closed_by(mut client: Client, mut round: impl FnMut(&mut Client, u32) -> Vec<u8>) -> bool {
    (3..).step_by(2).take(30_000).any(|stream| {
        let bytes = round(&mut client, stream);
        let sent = client.send(&bytes).inspect_err(|code| assert_eq!(*code, EnhanceYourCalm));
        client.read();
        sent.is_err()
    })
}

#[test]
fn each_kind_of_flood_closes_the_connection() {
    let floods: [fn(u32) -> Vec<u8>; 11] = [
        |stream| [open(stream), cancel(stream)].concat(),
        |stream| frame(HEADERS, END_HEADERS, stream, &[]),
        |_| frame(PING, 0, 0, &[0; 8]),
        |_| frame(SETTINGS, 0, 0, &[]),
        |_| frame(DATA, 0, 1, &[]),
        |_| frame(DATA, 0, 1, b"x"),
        |_| frame(PRIORITY, 0, 1, &[0; 5]),
        |_| frame(0x42, 0, 0, &[]),
        |_| widen(0, 1),
        |stream| if stream == 3 { frame(HEADERS, 0, 3, POST) } else { frame(CONTINUATION, 0, 3, &[]) },
        |stream| frame(HEADERS, END_HEADERS, stream, &[POST, &[0x90; 200]].concat()),
    ];
    for (number, flood) in floods.into_iter().enumerate() {
        assert!(is_closed_by(Client::with_streams(&[1]), |_, stream| flood(stream)), "flood {number}");
    }
}

/// A client must not try passwords without limit, even if it reads every refusal.
#[test]
fn penalized_calls_close_the_connection() {
    let refused = |client: &mut Client, stream| {
        client.session.penalize(stream - 2);
        client.session.send_data(stream - 2, vec![0; 300].into());
        client.session.finish(stream - 2, 0, "");
        open(stream)
    };
    assert!(is_closed_by(Client::with_streams(&[1]), refused));
}

/// One small SETTINGS frame can release one byte on each of many streams.
#[test]
fn dribbled_windows_close_the_connection() {
    let streams: Vec<u32> = (1..2_000).step_by(2).collect();
    let mut client = Client::with_streams(&streams);
    client.send(&initial_window(0)).unwrap();
    streams.iter().for_each(|stream| client.session.send_data(*stream, vec![0; 100].into()));
    let is_closed = (1..20).any(|bytes| {
        client.read();
        client.send(&initial_window(bytes)) == Err(EnhanceYourCalm)
    });
    assert!(is_closed);
}

#[test]
fn acknowledgements_that_are_never_read_close_a_slow_flood_too() {
    let mut client = Client::with_streams(&[]);
    let is_closed = (0..5_000).any(|second| {
        client.session.set_time(second * 1_000);
        client.send(&frame(PING, 0, 0, &[0; 8])) == Err(EnhanceYourCalm)
    });
    assert!(is_closed);
}

#[test]
fn large_headers_fail_their_call_and_a_header_bomb_closes_the_connection() {
    let mut client = Client::with_streams(&[]);
    // This field has 4,000 bytes, and enters the dynamic table at index 62.
    let large = [b"\x40\x01a\x7f\xa1\x1e", &[b'x'; 4_000][..]].concat();
    assert_eq!(client.send(&frame(HEADERS, END_HEADERS, 1, &[POST, &large].concat())), Ok(vec![Event::Opened(1)]));
    assert_eq!(client.send(&frame(HEADERS, END_HEADERS, 3, &[POST, &[0xbe; 3]].concat())), Ok(vec![]));
    let response = client.read().remove(0).3.escape_ascii().to_string();
    assert!(response.contains("grpc-status\\x018") && response.ends_with("the limit is 8192"), "{response}");
    assert_eq!(client.send(&frame(HEADERS, END_HEADERS, 5, &[POST, &[0xbe; 16_000]].concat())), Err(EnhanceYourCalm));

    let endless = [frame(HEADERS, 0, 1, &[0; 16_384]), frame(CONTINUATION, 0, 1, &[0])].concat();
    assert_eq!(Client::with_streams(&[]).send(&endless), Err(EnhanceYourCalm));
}

/// gRPC libraries may send a ping, two window updates and a reset for each response. They also
/// ping an idle connection for months.
#[test]
fn a_chatty_client_stays_connected() {
    let ping = frame(PING, 0, 0, &[0; 8]);
    let busy = |client: &mut Client, stream| {
        client.send(&[open(stream), frame(DATA, 0, stream, b"request")].concat()).unwrap();
        client.session.send_data(stream, "response".into());
        client.session.finish(stream, 0, "");
        client.read();
        [frame(DATA, END_STREAM, stream, &[]), widen(0, 8), widen(stream, 8), ping.clone(), cancel(stream)].concat()
    };
    assert!(!is_closed_by(Client::with_streams(&[]), busy));
    let idle = |client: &mut Client, stream| {
        client.session.set_time(u64::from(stream));
        ping.clone()
    };
    assert!(!is_closed_by(Client::with_streams(&[]), idle));
}
