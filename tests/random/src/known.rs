//! The combinations that are known to fail. Daily seeds leave them out, and `--known-failures` puts
//! them in. The repair of a failure deletes its row.

use std::collections::BTreeSet;

use crate::finding::{Rule, Symptom};
use crate::item::{Item, Object};
use crate::schedule::Shape;
use crate::workload::{PAYMENTS, SCRATCH};

/// One fault of the product, or of its last release.
pub(crate) struct Known {
    pub(crate) name: &'static str,
    scope: Scope,
    /// Whether these items form the combination.
    is_formed: fn(&Shape, &[&Item]) -> bool,
    /// The findings that the failure causes.
    pub(crate) symptoms: &'static [Symptom],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// The items are anywhere in one schedule. A daily seed draws another step.
    Run,
    /// The items overlap. In a daily seed, the later one waits.
    Moment,
}

/// The faults of the program under test.
const UNREPAIRED: [Known; 0] = [];

/// The faults of release 0.3.0. A cluster has them until its upgrade is finished.
const OF_LAST_RELEASE: [Known; 9] = [
    Known {
        name: "a stalled node carries out an old order",
        scope: Scope::Moment,
        is_formed: |_, items| {
            any(items, Item::stalls_requests) && (any(items, deletes_queues) || repeat_a_subject(items))
        },
        symptoms: &[(Rule::Lost, SCRATCH), (Rule::Model, "Setting"), (Rule::Model, "User"), (Rule::Model, "Right")],
    },
    Known {
        name: "a command stays half done while the ordering group lacks a majority",
        scope: Scope::Moment,
        is_formed: |_, items| any(items, changes_all_groups) && hindered_per_group(items) >= 2,
        symptoms: &[(Rule::Model, "Setting"), (Rule::Model, "Tries")],
    },
    Known {
        name: "a send creates a topic anew while its Raft groups are down",
        scope: Scope::Moment,
        is_formed: |shape, items| shape.creates_topics && hindered_per_group(items) >= 3,
        symptoms: &[(Rule::Model, PAYMENTS), (Rule::Duplicate, PAYMENTS)],
    },
    Known {
        name: "a removed node that boots is a member again",
        scope: Scope::Run,
        is_formed: |_, items| any(items, |item| matches!(item, Item::BootRemovedNode | Item::ReturnRemovedNode { .. })),
        symptoms: &[(Rule::Model, "removed")],
    },
    Known {
        name: "a Raft group that learns late of a deletion keeps the topic",
        scope: Scope::Moment,
        is_formed: |_, items| items.contains(&&Item::DeleteTopic) && hindered_per_group(items) >= 2,
        symptoms: &[(Rule::Undeleted, SCRATCH)],
    },
    Known {
        name: "one damaged piece of the log prevents a restore",
        scope: Scope::Run,
        is_formed: |_, items| any(items, |item| matches!(item, Item::DamageObject { object: Object::Piece, .. })),
        symptoms: &[(Rule::Restore, "lacks the entries")],
    },
    Known {
        name: "a Raft group that a rehearsal adds writes into the real backup",
        scope: Scope::Run,
        is_formed: |_, items| any(items, Item::rehearses_a_new_group),
        symptoms: &[(Rule::Restore, "has written into the store")],
    },
    Known {
        name: "the log deletes the last copy of a damaged pack",
        scope: Scope::Run,
        is_formed: |_, items| any(items, |item| matches!(item, Item::DamageObject { object: Object::Pack, .. })),
        symptoms: &[(Rule::Unreadable, "packs/"), (Rule::Restore, "packs/")],
    },
    Known {
        name: "a consumer keeps its old offsets when a topic returns to a Raft group",
        scope: Scope::Run,
        is_formed: |_, items| any(items, |item| matches!(item, Item::SpreadTopic { topic } if leaves(items, topic))),
        symptoms: &[(Rule::Undelivered, "remoting")],
    },
];

fn any(items: &[&Item], holds: impl Fn(&Item) -> bool) -> bool {
    items.iter().any(|item| holds(item))
}

fn leaves(items: &[&Item], wanted: &str) -> bool {
    any(items, |item| matches!(item, Item::LeaveGroup { topic, .. } if topic == wanted))
}

fn deletes_queues(item: &Item) -> bool {
    matches!(item, Item::DeleteTopic | Item::LeaveGroup { .. })
}

fn changes_all_groups(item: &Item) -> bool {
    matches!(item, Item::SetSetting { .. } | Item::SetTries { .. })
}

fn repeat_a_subject(items: &[&Item]) -> bool {
    let mut seen = BTreeSet::new();
    items.iter().filter_map(|item| item.subject()).any(|subject| !seen.insert(subject))
}

fn hindered_per_group(items: &[&Item]) -> usize {
    items.iter().map(|item| item.hindered_per_group()).sum()
}

/// Returns the known failures of a cluster. `is_old` says that its upgrade is not finished.
pub(crate) fn all(is_old: bool) -> impl Iterator<Item = &'static Known> {
    UNREPAIRED.iter().chain(OF_LAST_RELEASE.iter().filter(move |_| is_old))
}

/// Returns the known failures that the items of a whole schedule invite.
pub(crate) fn in_run<'a>(shape: &'a Shape, items: &'a [&Item]) -> impl Iterator<Item = &'static Known> + 'a {
    all(shape.begins_on_release).filter(move |known| known.scope == Scope::Run && (known.is_formed)(shape, items))
}

/// Returns the known failures that these items invite if they overlap. `is_old` is as for [`all`].
pub(crate) fn in_moment<'a>(
    shape: &'a Shape,
    is_old: bool,
    items: &'a [&Item],
) -> impl Iterator<Item = &'static Known> + 'a {
    all(is_old).filter(move |known| known.scope == Scope::Moment && (known.is_formed)(shape, items))
}
