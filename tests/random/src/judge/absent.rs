//! Checks the accounts of the absent consumer group. It has committed the offset 0, and then reads
//! nothing. So each of its messages must still wait, or lie in exactly one recorded range.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::history::queue_number;

use crate::accounts::{Account, Accounts};
use crate::item::Item;
use crate::model::{ABSENT, Fact};
use crate::play::changes::PRESENT;
use crate::reading::Stored;
use crate::scene::Scene;
use crate::workload::{ABSENT_GROUP, BACKLOGS, Backlog, PAYMENTS, QUEUES, SCRATCH};

/// Compares the accounts with a reading of all topics.
pub(crate) fn check(scene: &Scene, stored: &[Stored]) -> Result<()> {
    // The last release keeps no record of what the group has missed.
    if scene.shape.begins_on_release {
        return Ok(());
    }
    let accounts = Accounts::read(scene, ABSENT_GROUP)?;
    for backlog in &BACKLOGS {
        let (topic, fact) = (backlog.topic, Fact::Account(backlog.topic.to_owned()));
        let [may_exist, may_be_removed] = [PRESENT, ABSENT].map(|value| scene.model.lock().allows(&fact, value));
        let Some(account) = accounts.of(topic) else {
            // A deleted topic leaves no account if it had no message.
            ensure!(may_be_removed || topic == SCRATCH, "{ABSENT_GROUP} has no account in {topic}");
            continue;
        };
        ensure!(may_exist, "{ABSENT_GROUP} still has the removed account {account:?}");
        let is_resize = |item: &Item| matches!(item, Item::CreateTopic { queues } if *queues != QUEUES);
        let has_other_queues = topic == SCRATCH && scene.board.lock().was_near(0, u64::MAX, is_resize);
        let mut checked = check_ranges(backlog, account);
        if !may_be_removed && !has_other_queues {
            let noted = scene.model.lock().noted.get(topic).copied().unwrap_or(0);
            checked = checked.and_then(|()| check_counts(backlog, &accounts, account, stored, noted));
        }
        checked.with_context(|| format!("{ABSENT_GROUP} has the account {account:?}"))?;
        scene.journal.note(format_args!("{ABSENT_GROUP} has the account {account:?}"));
    }
    Ok(())
}

/// Checks that the ranges of each queue begin at the offset 0, and leave no gap.
fn check_ranges(backlog: &Backlog, account: &Account) -> Result<()> {
    let mut ends = BTreeMap::new();
    for range in &account.missed {
        ensure!(backlog.causes.contains(&range.cause.as_str()), "{range:?} has an impossible cause");
        let earlier_end = ends.insert((&range.broker_name, range.queue), range.end_offset);
        // The account begins later in an added queue, and in a further Raft group.
        let is_added = range.queue.unsigned_abs() >= QUEUES;
        let is_late = earlier_end.is_none() && !backlog.groups.contains(&range.broker_name.as_str());
        let end = earlier_end.unwrap_or(0);
        ensure!(range.first_offset == end || is_added || is_late, "a range of {} does not begin at {end}", range.cause);
    }
    let listed: u64 = account.missed.iter().map(|range| range.end_offset - range.first_offset).sum();
    ensure!(listed == account.deleted() + account.skipped, "the ranges have {listed} messages");
    Ok(())
}

fn check_counts(
    backlog: &Backlog,
    accounts: &Accounts,
    account: &Account,
    stored: &[Stored],
    noted: u64,
) -> Result<()> {
    let counts_in = |group: &str| backlog.groups.contains(&group) || accounts.is_open_in(backlog.topic, group);
    let is_owed = |message: &&Stored| message.topic == backlog.topic && counts_in(&message.group);
    let waits = |message: &&Stored| !account.has_missed(queue_number(&message.group, message.queue), message.offset);
    let waiting = if account.is_closed { 0 } else { stored.iter().filter(is_owed).filter(waits).count() as u64 };
    ensure!(account.waiting == waiting, "{waiting} messages wait");
    ensure!(account.passed == 0, "the group has read nothing");
    ensure!(account.uncounted == 0 || backlog.topic != PAYMENTS, "the account began before the first message");
    ensure!(account.unnoted + noted <= account.deleted(), "the operator has noted {noted} losses");
    Ok(())
}
