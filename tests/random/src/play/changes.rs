//! The operator's changes of topics, settings, users and offsets. Each function runs one command,
//! and then notes what that command has promised.

use anyhow::Result;
use ledgermq_tests::history::{Deletion, Event, Reach};

use crate::finding::Effect;
use crate::model::{ABSENT, Fact, topic_value};
use crate::operator::{Reply, list, text};
use crate::scene::{APP, GUEST, IDLE_GROUP, PARTNER, Scene};
use crate::set_up::{FOR_EVER_MS, allow_automatic_topic, usual_value};
use crate::workload::{ABSENT_GROUP, CLICKS, GROUPS, ORDERS, PAYMENTS, PAYMENTS_GROUP, QUEUES, SCRATCH, Service};

/// The value of a user or a right that exists.
pub(crate) const PRESENT: &str = "present";

/// The words of a deletion that has found nothing, and so has ordered nothing.
const NO_SUCH_TOPIC: &str = "does not exist";

/// The words of a command that a Raft group will carry out when it returns.
const GROUP_IS_DOWN: &str = "is down";

/// Below level 4, a Raft group that is down during a deletion takes this time's messages along.
const LATE_DELETION_NS: u64 = 5_000_000_000;

/// Runs a command that gives one fact a value.
fn set(scene: &Scene, words: &str, fact: Fact, value: impl ToString) -> Result<Effect> {
    let reply = scene.order(words)?;
    scene.model.lock().order(fact, value, reply.is_certain());
    Ok(reply.effect())
}

pub(super) fn set_setting(scene: &Scene, key: &str, value: &str) -> Result<Effect> {
    set(scene, &format!("config {key}={value}"), Fact::Setting(key.to_owned()), value)
}

pub(super) fn set_tries(scene: &Scene, tries: u32) -> Result<Effect> {
    set(scene, &format!("subscription set {IDLE_GROUP} --tries {tries}"), Fact::Tries, tries)
}

pub(super) fn toggle_user(scene: &Scene) -> Result<Effect> {
    if scene.model.lock().was_last_ordered(&Fact::User, PRESENT) {
        return set(scene, &format!("user delete {GUEST}"), Fact::User, ABSENT);
    }
    set(scene, &format!("user create {GUEST}"), Fact::User, PRESENT)
}

pub(super) fn toggle_right(scene: &Scene) -> Result<Effect> {
    if scene.model.lock().was_last_ordered(&Fact::Right, PRESENT) {
        return set(scene, &format!("acl remove {PARTNER} Topic:{ORDERS}"), Fact::Right, ABSENT);
    }
    set(scene, &format!("acl allow {PARTNER} Pub Topic:{ORDERS}"), Fact::Right, PRESENT)
}

pub(super) fn set_quota(scene: &Scene, rate: u64) -> Result<Effect> {
    set(scene, &format!("quota set User:{APP} --send-messages {rate}"), Fact::Quota, rate)
}

pub(crate) fn set_offset(scene: &Scene, offset: u64) -> Result<Effect> {
    set(scene, &format!("offset set -g {IDLE_GROUP} -t {PAYMENTS} {PAYMENTS_GROUP}:0={offset}"), Fact::Offset, offset)
}

pub(super) fn skip_messages(scene: &Scene, offset: u64) -> Result<Effect> {
    Ok(scene.order(&format!("offset set -g {ABSENT_GROUP} -t {PAYMENTS} {PAYMENTS_GROUP}:0={offset}"))?.effect())
}

pub(super) fn note_losses(scene: &Scene, topic: &str) -> Result<Effect> {
    let reply = scene.order(&format!("offset note -g {ABSENT_GROUP} -t {topic}"))?;
    if let Some(noted) = reply.json()["noted"].as_u64() {
        scene.model.lock().noted.insert(topic.to_owned(), noted);
    }
    Ok(reply.effect())
}

pub(super) fn remove_offsets(scene: &Scene, topic: &str) -> Result<Effect> {
    set(scene, &format!("offset remove -g {ABSENT_GROUP} -t {topic}"), Fact::Account(topic.to_owned()), ABSENT)
}

pub(super) fn reset_offsets(scene: &Scene, service: &Service, topic: &str) -> Result<Effect> {
    let reply = scene.order(&format!("offset reset -g {} -t {topic} --time first", service.group))?;
    // The reply lists the queues that were reset. An unlisted Raft group is missing there.
    let is_whole = scene.board.lock().is_calm(reply.began, reply.ended) || resets_all_groups(scene, &reply, topic);
    if reply.is_success() && is_whole {
        scene.journal.record([Event::Rewind {
            t: reply.began,
            group: service.group.to_owned(),
            topic: topic.to_owned(),
        }]);
    }
    Ok(reply.effect())
}

fn resets_all_groups(scene: &Scene, reply: &Reply, topic: &str) -> bool {
    let json = reply.json();
    let is_reset = |group: &str| list(&json["queues"]).iter().any(|queue| queue["broker_name"] == group);
    let value = usual_value(scene, topic, QUEUES);
    GROUPS.iter().all(|group| is_reset(group) || !scene.model.lock().allows(&Fact::topic(topic, group), &value))
}

pub(super) fn create_topic(scene: &Scene, queues: u32) -> Result<Effect> {
    let retention = if scene.shape.keeps_for_ever(SCRATCH) { " --retention forever" } else { "" };
    let reply = scene.order(&format!("topic create {SCRATCH} --queues {queues}{retention}"))?;
    let mut groups = names(&reply, "brokers");
    // An empty list stands for all Raft groups. An added one may be younger than the command.
    if groups.is_empty() {
        groups.extend(scene.shape.groups().iter().map(|group| (*group).to_owned()));
    }
    note_queues(scene, SCRATCH, queues, &reply, &groups);
    Ok(reply.effect())
}

pub(super) fn spread_topic(scene: &Scene, topic: &str) -> Result<Effect> {
    let reply = scene.order(&format!("topic spread {topic}"))?;
    note_queues(scene, topic, QUEUES, &reply, &names(&reply, "added"));
    Ok(reply.effect())
}

fn names(reply: &Reply, field: &str) -> Vec<String> {
    list(&reply.json()[field]).iter().map(text).collect()
}

/// Notes that the `named` Raft groups have the topic. Any other group may have it.
fn note_queues(scene: &Scene, topic: &str, queues: u32, reply: &Reply, named: &[String]) {
    for group in GROUPS {
        let is_certain = reply.is_certain() && named.iter().any(|name| name == group);
        scene.model.lock().order(Fact::topic(topic, group), usual_value(scene, topic, queues), is_certain);
    }
}

pub(super) fn delete_topic(scene: &Scene) -> Result<Effect> {
    let is_old = scene.board.lock().is_old();
    let reply = scene.order(&format!("topic delete {SCRATCH}"))?;
    if reply.is_refusal() && reply.remarks.contains(NO_SUCH_TOPIC) {
        return Ok(Effect::Skipped);
    }
    // A returning group keeps the topic for the messages that it takes before it learns of this.
    let is_late = reply.remarks.contains(GROUP_IS_DOWN);
    for group in GROUPS {
        scene.model.lock().order(Fact::topic(SCRATCH, group), ABSENT, reply.is_certain() && !is_late);
    }
    allow_automatic_topic(scene, SCRATCH, &GROUPS);
    let until = match reply.exit_code {
        Some(0) if !(is_late && is_old) => reply.ended,
        Some(0 | 1) => reply.ended + LATE_DELETION_NS,
        // A command without an answer may happen at any time.
        _ => u64::MAX,
    };
    let reach = if reply.is_certain() && !is_late { Reach::All } else { Reach::Any };
    record_deletion(scene, SCRATCH, None, &reply, until, reach);
    if reply.is_certain() && is_late {
        // A late deletion spares the messages that a group has taken without a lease.
        let t = scene.board.lock().last_leased(reply.began);
        let deletion = Deletion { t, until, topic: SCRATCH.to_owned(), broker: None, reach: Reach::All };
        scene.journal.record([Event::Deletion(deletion)]);
    }
    Ok(reply.effect())
}

pub(super) fn lengthen_retention(scene: &Scene) -> Result<Effect> {
    let reply = scene.order(&format!("topic create {CLICKS} --retention forever"))?;
    // A Raft group takes a longer retention even if the command says that it has missed the change.
    // The last release does not promise that.
    let is_promised = reply.is_success() && !scene.shape.begins_on_release;
    let is_certain = is_promised || reply.is_certain();
    let (mut model, value) = (scene.model.lock(), topic_value(QUEUES.into(), "normal", Some(FOR_EVER_MS), false));
    for group in GROUPS {
        let fact = Fact::topic(CLICKS, group);
        let has_topic = !model.allows(&fact, ABSENT);
        model.order(fact, &value, is_certain && has_topic);
    }
    if is_promised {
        model.lengthened_at.get_or_insert(reply.ended);
    }
    Ok(reply.effect())
}

pub(super) fn purge_topic(scene: &Scene, topic: &str) -> Result<Effect> {
    let reply = scene.order(&format!("topic purge {topic}"))?;
    // A purge deletes only the messages that it has counted, however late it arrives.
    let reach = if reply.is_success() { Reach::All } else { Reach::Any };
    record_deletion(scene, topic, None, &reply, reply.ended, reach);
    Ok(reply.effect())
}

pub(super) fn leave_group(scene: &Scene, topic: &str, group: &str) -> Result<Effect> {
    let is_old = scene.board.lock().is_old();
    let reply = scene.order(&format!("topic leave {topic} --broker {group} --wait 20s"))?;
    if reply.is_refusal() {
        return Ok(Effect::Failed);
    }
    scene.model.lock().order(Fact::topic(topic, group), ABSENT, reply.is_certain());
    if is_old {
        allow_automatic_topic(scene, topic, &[group]);
    }
    // The command may delete consumed messages. It may delete a history only if it says so.
    if !scene.shape.keeps_for_ever(topic) || reply.remarks.contains("history") {
        let until = if reply.is_success() { reply.ended } else { u64::MAX };
        record_deletion(scene, topic, Some(group), &reply, until, Reach::Consumed);
    }
    Ok(reply.effect())
}

fn record_deletion(scene: &Scene, topic: &str, group: Option<&str>, reply: &Reply, until: u64, reach: Reach) {
    let broker = group.map(str::to_owned);
    scene.journal.record([Event::Deletion(Deletion { t: reply.began, until, topic: topic.to_owned(), broker, reach })]);
}
