//! Batches acknowledgements of popped messages: those that arrive while one log entry is being
//! committed share the next entry.
//!
//! Consumers acknowledge each message separately, and one entry each would cost more than the
//! messages themselves. Batching adds no delay: the first acknowledgement is proposed at once. Each
//! request is answered when its entry is committed.

use std::sync::Arc;

use ledgermq_dledger::Outcome;
use ledgermq_state::command::{ACKS_PER_COMMAND_MAX, AckMessages, Command, HandOut};
use ledgermq_state::stamp::Answer;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Replica;
use super::log::outcome;

/// Maximum number of acknowledgement requests that wait for the next log entry.
const WAITING_MAX: usize = 65_536;

/// The acknowledgements that one replica has not proposed yet.
#[derive(Debug, Default)]
pub(crate) struct Acks {
    waiting: Mutex<AckQueue>,
}

#[derive(Debug, Default)]
struct AckQueue {
    requests: Vec<Request>,
    /// Whether a task is running that proposes the waiting acknowledgements.
    is_driven: bool,
}

#[derive(Debug)]
struct Request {
    acks: Vec<HandOut>,
    answer: Waiter,
}

type Waiter = oneshot::Sender<Outcome<Answer>>;

impl Replica {
    /// Acknowledges at most [`ACKS_PER_COMMAND_MAX`] popped messages, and waits until the log entry
    /// is committed.
    pub(crate) async fn acknowledge(self: &Arc<Self>, acks: Vec<HandOut>) -> Outcome<Answer> {
        assert!(acks.len() <= ACKS_PER_COMMAND_MAX, "the acknowledgements must fit into one log entry");
        let (answer, waiting) = oneshot::channel();
        {
            let mut all = self.log.acks.waiting.lock();
            if all.requests.len() >= WAITING_MAX {
                return Outcome::Busy("too many acknowledgements are waiting to be committed");
            }
            all.requests.push(Request { acks, answer });
            if !std::mem::replace(&mut all.is_driven, true) {
                tokio::spawn(drive(Arc::clone(self)));
            }
        }
        outcome(waiting).await
    }
}

/// Proposes the waiting acknowledgements, one log entry at a time, until none is left.
async fn drive(replica: Arc<Replica>) {
    while let Some((acks, answers)) = replica.log.acks.next() {
        let outcome = replica.log.call(Command::AckMessages(AckMessages { acks })).await;
        for answer in answers {
            // Ignore a failed channel send: the caller may have stopped waiting for the outcome.
            let _ = answer.send(outcome.clone());
        }
    }
}

impl Acks {
    /// Takes the waiting acknowledgement requests that fit into the next log entry. Returns `None`
    /// if none is waiting; the proposing task must then end.
    fn next(&self) -> Option<(Vec<HandOut>, Vec<Waiter>)> {
        let mut all = self.waiting.lock();
        let mut count = 0;
        let fits = all.requests.iter().take_while(|request| {
            count += request.acks.len();
            count <= ACKS_PER_COMMAND_MAX
        });
        let fitting = fits.count();
        if fitting == 0 {
            all.is_driven = false;
            return None;
        }
        let (mut acks, mut answers) = (Vec::new(), Vec::new());
        for request in all.requests.drain(..fitting) {
            acks.extend(request.acks);
            answers.push(request.answer);
        }
        Some((acks, answers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waiting acknowledgement requests must be proposed in order, without being split, and within
    /// the size limit of a log entry.
    #[test]
    fn requests_share_an_entry_as_far_as_they_fit() {
        let acks = Acks::default();
        let hand_out = |offset| HandOut { offset, ..HandOut::default() };
        let put = |offset, count: usize| {
            let (answer, waiting) = oneshot::channel();
            acks.waiting.lock().requests.push(Request { acks: vec![hand_out(offset); count], answer });
            waiting
        };
        let _waiting = [put(1, 1), put(2, ACKS_PER_COMMAND_MAX - 1), put(3, 1), put(4, ACKS_PER_COMMAND_MAX)];
        acks.waiting.lock().is_driven = true;
        for expected in [(ACKS_PER_COMMAND_MAX, 2), (1, 1), (ACKS_PER_COMMAND_MAX, 1)] {
            let (taken, answers) = acks.next().unwrap();
            assert_eq!((taken.len(), answers.len()), expected);
        }
        assert!(acks.next().is_none() && !acks.waiting.lock().is_driven);
    }
}
