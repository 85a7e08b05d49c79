//! The leader's side of the simplest application: every record is appended unchanged, and each
//! caller waits on a channel. Such an application writes only its
//! [`StateMachine`](crate::StateMachine).

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;

use crate::seam::{Completions, Outcome, Stamper, Verdict};
use crate::types::{FrameKind, LogPos};

/// A [`Stamper`] that accepts every record unchanged.
///
/// Records that are proposed together share a frame, with nothing between them. The state machine
/// must be able to tell where a record ends, for example by a fixed size.
#[derive(Debug)]
pub struct Plain;

impl Stamper for Plain {
    type Item = Bytes;
    type Ticket = oneshot::Sender<Outcome<()>>;
    type Answer = ();

    fn kind(&self, _item: &Bytes) -> FrameKind {
        FrameKind::Messages
    }
    fn admit(&mut self, item: &mut Bytes, _index: u64, _now_ms: u64) -> Verdict<()> {
        Verdict::Take { len: item.len(), records: 1 }
    }
    fn precede(&mut self, _item: &mut Bytes, _index: u64, _now_ms: u64) -> Bytes {
        unreachable!("`admit` never requests a preceding entry")
    }
    fn write(&mut self, item: &mut Bytes, _at: LogPos, out: &mut BytesMut) {
        out.extend_from_slice(item);
    }
    fn answer(&mut self, _item: Bytes, _index: u64) {}
    fn begin(&mut self, _term: u64) -> Option<Bytes> {
        None
    }
    fn end(&mut self) {}
}

/// Sends the outcome of each proposal into the channel that is the proposal's ticket.
#[derive(Debug)]
pub struct Answers;

impl Completions<Plain> for Answers {
    fn complete(&mut self, done: &mut Vec<(oneshot::Sender<Outcome<()>>, Outcome<()>)>) {
        for (ticket, outcome) in done.drain(..) {
            // The send fails only if the caller has stopped waiting.
            let _ = ticket.send(outcome);
        }
    }
}
