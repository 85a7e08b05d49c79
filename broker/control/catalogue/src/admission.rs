//! Decides whether an order may still take effect: at most once (C2), and never after a change that
//! its plan has not seen (C3).

use std::cmp::Ordering;

use crate::generation::Window;
use crate::item::Item;
use crate::note::Note;
use crate::order::Order;
use crate::plant::{self, Bug};
use crate::rows::Rows;
use crate::version::Planned;

/// What an order may do to one thing. A greater verdict decides for an order on several things.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The thing is as the plan has seen it.
    Fresh,
    /// The thing has changed since the plan. The order changes nothing.
    Outdated,
    /// The order has taken effect already, and changes nothing more.
    Repeated,
}

/// Decides for the row `key` of the ordering group. `last_id` is the id of the row's last order.
pub fn admit_row(rows: &dyn Rows, key: &str, last_id: Option<u64>, planned: &Planned) -> Verdict {
    // The numbers of two histories cannot be compared.
    let is_same_history = rows.version().history() == planned.basis.version.history();
    verdict(last_id == Some(planned.id), !is_same_history || rows.number_of(key) > planned.basis.version.number)
}

/// Decides for an item in the catalogue.
pub(crate) fn admit(rows: &dyn Rows, item: &Item, planned: &Planned) -> Verdict {
    admit_row(rows, &item.key(), rows.entry(item).order_id(), planned)
}

/// Decides for a single order that comes to one Raft group directly, at the moment `now`. `note_of`
/// returns the group's note about an item.
pub fn admit_in_group(
    rows: &dyn Rows,
    group: &str,
    note_of: impl Fn(&Item) -> Option<Note>,
    order: &Order,
    planned: &Planned,
    now: Window,
) -> Verdict {
    let is_too_late = order.deletes() && !planned.windows.get(group).is_some_and(|window| window.is_open_at(now));
    let of_item = |item: Item| admit_item(rows, group, &item, note_of(&item), planned);
    order.items().into_iter().map(of_item).fold(verdict(false, is_too_late), Verdict::max)
}

/// The group's copy of the catalogue may be older than the plan's.
fn admit_item(rows: &dyn Rows, group: &str, item: &Item, note: Option<Note>, planned: &Planned) -> Verdict {
    let basis = &planned.basis;
    // A row with the order's id may come from another group's report, so only the note counts.
    let is_repeated = note.is_some_and(|note| note.order_id == planned.id);
    let has_newer_row = match rows.version().history().cmp(&basis.version.history()) {
        Ordering::Less => false,
        Ordering::Equal => rows.number_of(&item.key()) > basis.version.number,
        Ordering::Greater => true,
    };
    let seen_index = basis.indexes.get(group).copied().unwrap_or(0);
    verdict(is_repeated, has_newer_row || note.is_some_and(|note| note.asked_index > seen_index))
}

fn verdict(is_repeated: bool, has_changed: bool) -> Verdict {
    if plant::on(Bug::OldOrderRuns) {
        Verdict::Fresh
    } else if is_repeated {
        Verdict::Repeated
    } else if has_changed {
        Verdict::Outdated
    } else {
        Verdict::Fresh
    }
}
