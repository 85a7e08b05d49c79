//! Records an order in the catalogue, and waits until each Raft group has followed it or is down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{Draft, Entry, Item, LEASE_WAIT, Loser, Order, Outcome, Planned, Refused, Rows, Verdict};
use ledgermq_state::stamp::Refusal;
use tokio::time::{Instant, sleep};

use super::checks::checked;
use crate::handler::catalogue::change;
use crate::handler::survey::all_groups;
use crate::ordering::{Awaited, CatalogueAnswer, Keeper};

/// Maximum wait for a Raft group that has a leader. The tool waits for 13 s.
const FOLLOW_WAIT_MAX: Duration = Duration::from_secs(6);

/// Pause between two questions to the groups that have not followed yet.
const PAUSE: Duration = Duration::from_millis(50);

/// A single order that the catalogue has.
struct Recorded {
    order: Order,
    /// The entry of the order's first item before the order. `None` if an earlier attempt has
    /// recorded the order.
    before: Option<Entry>,
}

/// What the ordering leader has learned of one Raft group.
enum Progress {
    Followed,
    /// The group has followed all but these items. Each key has its reason.
    Refuses(BTreeMap<String, String>),
    /// The group is too old to say. The tool must ask it with RocketMQ's requests.
    Unknown,
    Silent,
}

/// Carries out an order at the ordering group's `leader`.
pub(super) async fn carry_out(
    keeper: &Keeper,
    leader: &Replica,
    order: &Order,
    planned: &Planned,
) -> Result<Outcome, Refusal> {
    // The groups' changes since the plan must be in the catalogue, so that they refuse this order.
    keeper.await_groups(leader, &Awaited::default(), |_| true).await;
    let (mut recorded, mut outcome) = (Vec::new(), Outcome::default());
    let edit = |draft: &mut Draft<'_>| {
        for part in order.parts() {
            match draft.admit(part, planned) {
                Verdict::Outdated => outcome.outdated.extend(part.items()),
                Verdict::Repeated => recorded.push(Recorded { order: part.clone(), before: None }),
                Verdict::Fresh => {
                    let order = checked(leader, draft, part)?;
                    let before = order.items().first().map(|item| draft.entry(item));
                    draft.order(&order, planned);
                    recorded.push(Recorded { order, before });
                }
            }
        }
        Ok(())
    };
    change(keeper, leader, edit).await?;
    for (group, progress) in await_progress(keeper, leader, &recorded).await {
        answer_for(&mut outcome, &StoredRows(leader.tables()), &recorded, group, progress);
    }
    if !outcome.refused.is_empty() {
        // If this fails, `admin health` reports that the group has not converged.
        let _ = change(keeper, leader, |draft| withdraw(draft, &recorded, &outcome.refused, planned)).await;
    }
    outcome.outdated.sort();
    outcome.outdated.dedup();
    Ok(outcome)
}

/// Waits for the Raft groups that the orders concern. A deletion also waits until a silent group
/// has lost its lease (C5).
async fn await_progress(keeper: &Keeper, leader: &Replica, recorded: &[Recorded]) -> BTreeMap<String, Progress> {
    let (began, rows) = (Instant::now(), StoredRows(leader.tables()));
    let items = Vec::from_iter(recorded.iter().flat_map(|it| it.order.items()));
    let mut silent = all_groups(keeper, leader);
    silent.retain(|group| recorded.iter().any(|it| it.order.concerns(group)));
    let ends_pause = |group: &&String| recorded.iter().any(|it| it.order.ends_pause_in(group));
    let ends_pause_in = silent.iter().filter(ends_pause).cloned().collect();
    let awaited = Awaited { keys: items.iter().map(Item::key).collect(), ends_pause_in };
    let mut progress = BTreeMap::new();
    while !silent.is_empty() {
        let answers = keeper.await_groups(leader, &awaited, |group| silent.contains(group)).await;
        for (group, answer) in &answers {
            if let Some(learned) = progress_of(answer, awaited.ends_pause_in.contains(group)) {
                silent.remove(group);
                progress.insert(group.clone(), learned);
            }
        }
        let is_led = silent.iter().any(|group| answers.get(group).is_some_and(|answer| answer.knows_leader));
        let patience = match is_led {
            true => FOLLOW_WAIT_MAX,
            false if owes_deletion(&rows, &items, &silent) => LEASE_WAIT,
            false => Duration::ZERO,
        };
        if began.elapsed() >= patience {
            break;
        }
        sleep(PAUSE).await;
    }
    progress.extend(silent.into_iter().map(|group| (group, Progress::Silent)));
    progress
}

fn owes_deletion(rows: &StoredRows<'_>, items: &[Item], groups: &BTreeSet<String>) -> bool {
    groups.iter().any(|group| items.iter().any(|item| rows.entry(item).deletion_in(group).is_some()))
}

/// Returns `None` while the group may still follow.
fn progress_of(answer: &CatalogueAnswer, ends_pause: bool) -> Option<Progress> {
    match answer {
        _ if answer.is_opaque => Some(Progress::Unknown),
        _ if !answer.leads => None,
        // Release 0.3.0 does not say why it has not followed, and ends no pause.
        _ if answer.is_of_older_release() && (ends_pause || !answer.has_followed) => Some(Progress::Unknown),
        _ if answer.has_followed => Some(Progress::Followed),
        _ if !answer.refused.is_empty() => Some(Progress::Refuses(answer.refused.clone())),
        _ if !answer.has_catalogue_level => Some(Progress::Unknown),
        _ => None,
    }
}

/// Adds one Raft group to the outcome.
fn answer_for(outcome: &mut Outcome, rows: &StoredRows<'_>, recorded: &[Recorded], group: String, progress: Progress) {
    let is_heard = !matches!(progress, Progress::Silent);
    // These items do not have the order's result in this group, and will not get it.
    let mut lost = Vec::new();
    for Recorded { order, before } in recorded.iter().filter(|it| it.order.concerns(&group)) {
        for item in order.items() {
            let entry = rows.entry(&item);
            let is_overruled = matches!(entry.loser_in(&group), Some(Loser::Order | Loser::Deletion));
            if is_overruled || (before.is_none() && !entry.is_bound_for(order, &group, is_heard)) {
                lost.push(item);
            }
        }
    }
    match progress {
        Progress::Unknown => {}
        Progress::Silent if lost.is_empty() => outcome.down.push(group),
        Progress::Silent => outcome.missed.push(group),
        Progress::Followed => {
            outcome.outdated.extend(lost);
            outcome.done.push(group);
        }
        Progress::Refuses(reasons) => {
            let refusal =
                |(key, remark): (String, _)| Some(Refused { group: group.clone(), item: Item::of_key(&key)?, remark });
            outcome.refused.extend(reasons.into_iter().filter_map(refusal));
        }
    }
}

/// Resets each refused topic to the copy that its group has. The change would otherwise take effect
/// once the group has room, and move keys without a warning.
fn withdraw(
    draft: &mut Draft<'_>,
    recorded: &[Recorded],
    refused: &[Refused],
    planned: &Planned,
) -> Result<(), Refusal> {
    for Recorded { order, before } in recorded {
        let (Order::PutTopic { topic, .. }, Some(before)) = (order, before) else { continue };
        let item = Item::Topic(topic.clone());
        for Refused { group, .. } in refused.iter().filter(|refused| refused.item == item) {
            if draft.entry(&item).order_id() == Some(planned.id) {
                draft.withdraw(topic, group, before.topic_in(group));
            }
        }
    }
    Ok(())
}
