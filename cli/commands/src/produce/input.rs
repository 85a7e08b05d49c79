//! Turns the arguments or the lines of standard input into messages.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use ledgermq_client::{Message, MessageError};
use ledgermq_protocol::message::record::MAX_BODY_LEN;
use ledgermq_security::encoding::Lines;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::ProduceArgs;
use crate::message_line::{self, Origin};

/// Maximum number of messages read ahead.
const READ_AHEAD_MAX: usize = 1_024;

/// Maximum total size of the bodies that are read ahead or in flight. A larger body is sent alone.
const BYTES_MAX: usize = 4 << 20;

/// Maximum length of a line of JSON. One byte of a body takes up to six bytes as escaped text, and
/// two more as Base64.
const JSON_BYTES_MAX: usize = 9 * MAX_BODY_LEN;

/// The common mark of messages that must stay in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Order {
    /// An ordering key, which selects the queue.
    Key(String),
    /// The queue of the originals.
    Queue(Origin),
}

/// One message from the input.
pub(super) struct Entry {
    /// Number of the message's input line or argument, from 1.
    pub(super) number: u64,
    pub(super) message: Message,
    pub(super) order: Option<Order>,
    /// Semaphore permit for this message's body size. It keeps the bodies in memory within
    /// [`BYTES_MAX`] until the message has been sent.
    pub(super) room: OwnedSemaphorePermit,
}

/// A line that cannot be turned into a message. It ends the input.
pub(super) struct BadLine {
    pub(super) number: u64,
    pub(super) error: anyhow::Error,
}

/// Reads the input on a separate thread. The thread is never joined, because it may block on
/// standard input indefinitely.
pub(super) fn start(args: ProduceArgs, runtime: Handle) -> mpsc::Receiver<Result<Entry, BadLine>> {
    let (entries, receiver) = mpsc::channel(READ_AHEAD_MAX);
    std::thread::spawn(move || {
        let room = Arc::new(Semaphore::new(BYTES_MAX));
        let lines: Box<dyn Iterator<Item = Result<Vec<u8>>>> = if args.bodies.is_empty() {
            standard_input(args.binary, if args.from_json { JSON_BYTES_MAX } else { MAX_BODY_LEN })
        } else {
            Box::new(args.bodies.iter().map(|body| Ok(body.clone().into_bytes())))
        };
        for (number, line) in (1..).zip(lines) {
            let is_named = args.skip_lines.as_ref().is_some_and(|skipped| skipped.contains(number));
            if line.as_ref().is_ok_and(|line| is_named || args.skip_empty && line.is_empty()) {
                continue;
            }
            let entry = line.and_then(|line| message_of(&args, line)).map(|(message, order)| {
                let bytes = message.body().len().min(BYTES_MAX) as u32;
                let room = runtime.block_on(Arc::clone(&room).acquire_many_owned(bytes));
                Entry { number, message, order, room: room.expect("the semaphore is never closed") }
            });
            let is_bad = entry.is_err();
            if entries.blocking_send(entry.map_err(|error| BadLine { number, error })).is_err() || is_bad {
                return;
            }
        }
    });
    receiver
}

/// Returns the lines of standard input, without their ends.
fn standard_input(is_binary: bool, line_bytes_max: usize) -> Box<dyn Iterator<Item = Result<Vec<u8>>>> {
    let explain = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::InvalidData => anyhow::Error::new(error),
        _ => anyhow::Error::new(error).context("cannot read standard input"),
    };
    let stdin = std::io::stdin().lock();
    let lines = if is_binary { Ok(Lines::binary(stdin)) } else { Lines::decoding(stdin) };
    match lines {
        Ok(mut lines) => Box::new(std::iter::from_fn(move || lines.read(line_bytes_max).map_err(explain).transpose())),
        Err(error) => Box::new(std::iter::once(Err(explain(error)))),
    }
}

/// Builds the message for a line and returns it with its order.
fn message_of(args: &ProduceArgs, mut body: Vec<u8>) -> Result<(Message, Option<Order>)> {
    ensure!(!body.is_empty(), "{}. --skip-empty skips such lines", MessageError::EmptyBody);
    if args.from_json {
        return message_line::copy_of(&body, args.topic.as_deref())
            .map(|(copy, origin)| (copy, origin.map(Order::Queue)));
    }
    let own_key = args.key_separator.as_deref().map(|separator| take_key(&mut body, separator)).transpose()?;
    ensure!(!body.is_empty(), MessageError::EmptyBody);
    let mut message = Message::new(args.topic.clone().expect("only --from-json needs no topic"), body);
    if let Some(tag) = &args.tag {
        message = message.with_tag(tag);
    }
    for key in args.key.iter().chain(&own_key) {
        message = message.with_key(key);
    }
    for (name, value) in &args.properties {
        message = message.with_property(name, value);
    }
    if let Some(delay) = args.delay {
        message = message.with_delay(delay);
    }
    if let Some(level) = args.delay_level {
        message = message.with_delay_level(level);
    }
    Ok((message, args.order.clone().or(own_key).map(Order::Key)))
}

/// Removes the key and the first separator from the line, and returns the key.
fn take_key(line: &mut Vec<u8>, separator: &str) -> Result<String> {
    let at = line.windows(separator.len()).position(|window| window == separator.as_bytes());
    let at = at.with_context(|| format!("the key separator {separator:?} is missing"))?;
    ensure!(at > 0, "the key is empty");
    let key = std::str::from_utf8(&line[..at]).context("the key is not UTF-8")?.to_owned();
    line.drain(..at + separator.len());
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_separator_ends_the_key() {
        let mut line = b"42::a::b".to_vec();
        assert_eq!((take_key(&mut line, "::").unwrap().as_str(), &line[..]), ("42", &b"a::b"[..]));
        for bad in [&b"42:a"[..], b"::a", b"\xff::a"] {
            take_key(&mut bad.to_vec(), "::").unwrap_err();
        }
    }
}
