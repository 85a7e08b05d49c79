//! Announced deletions. They decide which messages may be missing, and which must be.

use super::{Anomaly, Outcome, Positions, Report, Send};
use crate::history::{Deletion, Event, History, Reach, queue_number};

/// What the announced deletions allow for one message. A later case allows more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Excuse {
    /// The message must be stored at the end.
    None,
    /// The message may be gone, but every subscriber must have received it.
    GoneOnceConsumed,
    /// The message may be gone unread.
    Gone,
}

/// Returns the deletions of a history.
pub(super) fn of(history: &History) -> impl Iterator<Item = &Deletion> {
    history.events.iter().filter_map(|event| if let Event::Deletion(deletion) = event { Some(deletion) } else { None })
}

/// Gives each send its excuse. An excused send loses its position, because a topic that is created
/// again gives that position to another message.
pub(super) fn excuse(history: &History, sends: &mut [Send<'_>]) {
    let deletions = Vec::from_iter(of(history));
    for send in sends {
        let excuses =
            deletions.iter().filter(|deletion| may_take(deletion, send)).map(|deletion| match deletion.reach {
                Reach::Consumed => Excuse::GoneOnceConsumed,
                Reach::Any | Reach::All => Excuse::Gone,
            });
        send.excuse = excuses.max().unwrap_or(Excuse::None);
        if let Outcome::Acked { t, .. } = send.outcome
            && send.excuse != Excuse::None
        {
            send.outcome = Outcome::Accepted { t };
        }
    }
}

fn may_take(deletion: &Deletion, send: &Send<'_>) -> bool {
    let is_elsewhere = match (&deletion.broker, send.outcome) {
        (Some(broker), Outcome::Acked { queue, .. }) => queue_number(broker, queue % 1_000) != queue,
        _ => false,
    };
    deletion.topic == send.topic && send.t < deletion.until && !is_elsewhere
}

/// Checks that a successful deletion has taken all earlier messages.
pub(super) fn check_undeleted(history: &History, sends: &[Send<'_>], positions: &Positions<'_>, report: &mut Report) {
    let complete = Vec::from_iter(of(history).filter(|deletion| deletion.reach == Reach::All));
    // A stalled attempt of a repeated send can store its copy after the deletion.
    for send in sends.iter().filter(|send| send.attempts == 1) {
        let Some(acked_at) = send.acked_at() else { continue };
        let is_deleted = complete.iter().any(|deletion| deletion.topic == send.topic && acked_at < deletion.t);
        if let Some(places) = positions.by_id.get(send.id).filter(|_| is_deleted) {
            report.add(Anomaly::Undeleted, || format!("{} is still at {places:?}", send.id));
        }
    }
}
