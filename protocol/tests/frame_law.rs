//! Invariants for arbitrary bytes on a connection. Used by the fuzzer (`fuzz/`), the property tests
//! and the corpus replay.

use bytes::BytesMut;
use ledgermq_protocol::remoting::command::{RemotingCommand, SerializeType};
use ledgermq_protocol::remoting::frame::{self, EncodeError, FrameError, FrameLimits};

/// Maximum chunk size when the stream is fed to the decoder in pieces.
const MAX_CHUNK: usize = 13;

/// Checks that decoding `stream` does not panic, gives the same commands however it is split, and
/// that each command survives a round trip.
pub(crate) fn check(stream: &[u8]) {
    let at_once = read(stream, stream.len().max(1));
    let chunk = 1 + usize::from(stream.first().copied().unwrap_or(0)) % MAX_CHUNK;
    let in_pieces = read(stream, chunk);
    assert_eq!(at_once, in_pieces, "splitting the stream into chunks of {chunk} bytes changed the result");
    for command in at_once.iter().filter_map(|read| read.as_ref().ok()) {
        round_trip(command);
    }
}

/// Decodes `stream` in chunks of `chunk` bytes. Returns the commands and the errors as text,
/// stopping after an error that loses the framing.
fn read(stream: &[u8], chunk: usize) -> Vec<Result<RemotingCommand, String>> {
    let limits = FrameLimits::default();
    let mut buf = BytesMut::new();
    let mut out = Vec::new();
    for delivery in stream.chunks(chunk) {
        buf.extend_from_slice(delivery);
        loop {
            match frame::decode(&mut buf, &limits) {
                Ok(Some(command)) => out.push(Ok(command)),
                Ok(None) => break,
                Err(error) => {
                    check_stub(&error);
                    out.push(Err(format!("{error:?}")));
                    if error.framing_is_lost() {
                        return out;
                    }
                }
            }
        }
    }
    out
}

/// Checks the partial command that the error for a bad header may carry. It must be a request that
/// expects a response, without fields or body.
fn check_stub(error: &FrameError) {
    if let FrameError::BadHeader { stub: Some(stub), .. } = error {
        assert!(!stub.is_response() && !stub.is_oneway() && stub.ext.is_empty() && stub.body.is_empty());
    }
}

fn round_trip(command: &RemotingCommand) {
    let limits = FrameLimits::for_answers();
    let mut buf = BytesMut::from(&b"before"[..]);
    match frame::encode(command, &mut buf) {
        Ok(()) => {
            let mut frame = buf.split_off(6);
            let again = frame::decode(&mut frame, &limits).expect("what we write we can read");
            assert_eq!(again.as_ref(), Some(command));
            assert!(frame.is_empty());
        }
        // A decoded command may be too long to encode again, because LedgerMQ's encoding of the
        // same values can be longer than the sender's.
        Err(EncodeError::FrameTooLong { .. } | EncodeError::HeaderTooLong { .. }) => {}
        Err(error) => panic!("a decoded command cannot be written: {error}"),
    }
    assert_eq!(buf, b"before"[..]);

    // Switch between the JSON and the binary header encoding. The values must stay the same, except
    // for those that a binary header cannot express.
    let other = match command.serialize {
        SerializeType::Json => SerializeType::RocketMq,
        SerializeType::RocketMq => SerializeType::Json,
    };
    let translated = command.clone().with_serialize(other);
    buf.clear();
    if frame::encode(&translated, &mut buf).is_err() {
        return;
    }
    let again = frame::decode(&mut buf, &limits).expect("what we write we can read").expect("a whole frame");
    assert_eq!((again.code, again.opaque, again.flag), (command.code, command.opaque, command.flag));
    assert_eq!((again.language, &again.body), (command.language, &command.body));
    assert_eq!(again.remark.unwrap_or_default(), command.remark.clone().unwrap_or_default());
    for (name, value) in command.ext.iter().filter(|(name, value)| !name.is_empty() && !value.is_empty()) {
        assert_eq!(again.ext.get(name), Some(value));
    }
}
