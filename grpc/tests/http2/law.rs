//! The checks that any byte stream must pass. The fuzz target `http2` shares them.

use std::collections::HashMap;
use std::task::Poll;

use bytes::Bytes;

use crate::http2::{Error, Event, Head, Session};

/// The preface and empty settings.
pub(crate) const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// A frame's type, flags, stream and payload.
pub(crate) type Frame = (u8, u8, u32, Vec<u8>);

/// Splits a server's output into frames.
pub(crate) fn frames(mut bytes: &[u8]) -> Vec<Frame> {
    let mut frames = Vec::new();
    while let Some((&[a, b, c, kind, flags, stream @ ..], rest)) = bytes.split_first_chunk::<9>() {
        let (payload, rest) = rest.split_at(u32::from_be_bytes([0, a, b, c]) as usize);
        assert!(payload.len() <= 16_384);
        frames.push((kind, flags, u32::from_be_bytes(stream), payload.to_vec()));
        bytes = rest;
    }
    assert!(bytes.is_empty(), "the output ends inside a frame");
    frames
}

/// Feeds the bytes after a greeting to a server. The server must not panic, must not depend on how
/// the bytes are split, and must write each response's frames in their order.
pub(crate) fn check(after_greeting: &[u8]) {
    let input = [GREETING, after_greeting].concat();
    let (output, error) = serve(&input, input.len());
    assert_eq!(serve(&input, 1 + input.len() % 23), (output.clone(), error));

    // For each stream with output: whether its response has ended.
    let mut has_ended = HashMap::new();
    let frames = frames(&output);
    for &(kind, flags, stream, _) in &frames {
        match kind {
            0 => assert_eq!(has_ended.get(&stream), Some(&false), "DATA outside a response"),
            1 => assert_ne!(has_ended.insert(stream, flags & 1 == 1), Some(true), "HEADERS after the end"),
            3 => drop(has_ended.insert(stream, true)),
            _ => {}
        }
    }
    assert!(error.is_none() || frames.last().is_some_and(|frame| frame.0 == 7), "an error must end with GOAWAY");
}

/// Runs a server whose calls behave in several ways, chosen by their stream ids.
fn serve(input: &[u8], piece_bytes: usize) -> (Vec<u8>, Option<Error>) {
    let (mut session, mut head, mut output) = (Session::<Bytes>::default(), Head::default(), Vec::new());
    for mut piece in input.chunks(piece_bytes) {
        while let Some(event) = session.receive(&mut piece, &mut head).transpose() {
            match event {
                Ok(Event::Opened(id)) => match id / 2 % 8 {
                    1 => session.send_data(id, Bytes::from_static(&[7; 40_000])),
                    2 => session.finish(id, 12, &format!("{:?}", head.fields().last())),
                    3 => {
                        session.spare_from_reset(id);
                        session.finish(id, 0, head.get(":path").unwrap_or_default());
                    }
                    4 => session.stop_reading(id),
                    7 => session.go_away(),
                    _ => {}
                },
                Ok(Event::Readable(id)) if id / 2 % 8 != 5 => {
                    while let Poll::Ready(data) = session.take_data(id) {
                        let Some(data) = data else {
                            session.finish(id, 0, "");
                            break;
                        };
                        session.send_data(id, data.into());
                    }
                }
                Ok(_) => {}
                Err(error) => {
                    session.write(&mut output, usize::MAX);
                    return (output, Some(error));
                }
            }
            let enough_bytes = output.len() + 100;
            session.write(&mut output, enough_bytes);
        }
    }
    session.write(&mut output, usize::MAX);
    (output, None)
}
