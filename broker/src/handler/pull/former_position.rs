//! Judges a consumer group's first pull in a queue whose topic was deleted and created again.
//! `broker/state/src/apply/former_positions.rs` has the rule.

use std::sync::Arc;

use ledgermq_state::stamp::Refusal;

use super::{Pull, PullOutcome, PullSource, Step, follow_reset, resume};
use crate::handler::admin::reset_offset::take_up;
use crate::replica::Replica;

/// What a pull means for its consumer group's former position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstPull {
    /// The offset may come from the deleted topic. The pull must get no message.
    Suspect,
    /// The offset belongs to the new topic. The log must record that, or a later pull of this
    /// consumer would look suspect.
    Innocent,
}

impl FirstPull {
    /// Returns `None` for a pull that needs no judgement, as nearly all do.
    pub(super) fn of(replica: &Replica, group: &str, checked: &PullSource, offset: i64) -> Option<Self> {
        let former = replica.tables().former_position(group, checked.topic.name(), checked.queue)?;
        let offset = u64::try_from(offset).ok()?;
        if former.includes(offset) {
            return Some(FirstPull::Suspect);
        }
        (replica.serves() && offset <= checked.topic.next_offset(checked.queue)).then_some(FirstPull::Innocent)
    }
}

/// Writes the pull's offset to the log. The pull then follows the resulting reset, or is served.
pub(super) async fn judge(replica: Arc<Replica>, pull: Pull, checked: PullSource, first_pull: FirstPull) {
    let (group, offset) = (pull.header.consumer_group.as_str(), pull.header.queue_offset.unsigned_abs());
    // The log takes no offset beyond the end.
    if offset > checked.topic.next_offset(checked.queue) {
        return resume(&replica, pull, Step::Answer(checked, Ok(PullOutcome::Beyond))).await;
    }
    let recorded = record(&replica, group, &checked, offset).await;
    match recorded {
        _ if checked.has_reset(&replica, group) => follow_reset(replica, pull, checked).await,
        Err(refusal) if first_pull == FirstPull::Suspect => pull.responder.refuse(refusal),
        _ => resume(&replica, pull, Step::Look(checked)).await,
    }
}

async fn record(replica: &Arc<Replica>, group: &str, checked: &PullSource, offset: u64) -> Result<(), Refusal> {
    if replica.serves() {
        replica.wait_for_group(group).await;
    }
    take_up(replica, (group, &checked.topic, checked.queue), offset).await
}
