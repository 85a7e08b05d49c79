//! Decides which inherited accounts count. A retirement can be cancelled after its hand-over, and
//! the Raft group then goes on keeping its own accounts.

use ledgermq_placement::{GroupState, LAYOUT_KEY, Layout};
use ledgermq_state::tables::Statement;

use crate::replica::Replica;

/// Whether an account is this Raft group's own, or comes from a group that is retired.
pub(super) fn counts(replica: &Replica, statement: &Statement) -> bool {
    let Some(handed_by) = &statement.book.handed_by else { return true };
    // A retirement is final, so the layout is read only until it shows one.
    let mut retired = replica.catalogue.retired.lock();
    if !retired.contains(handed_by) && !still_serves(replica, handed_by) {
        retired.insert(handed_by.clone());
    }
    retired.contains(handed_by)
}

fn still_serves(replica: &Replica, broker_name: &str) -> bool {
    let layout = replica.tables().catalogue_row(LAYOUT_KEY);
    let layout = layout.and_then(|row| serde_json::from_slice::<Layout>(&row.value).ok());
    layout.is_some_and(|layout| layout.groups.get(broker_name).is_some_and(|group| group.state != GroupState::Retired))
}
