//! Judges the messages. The checker of all tests does that, from the run's history.

use std::time::{Duration, Instant};

use anyhow::Result;
use ledgermq_tests::checker::{self, Anomaly, Expect, Report};
use ledgermq_tests::cluster::PATIENCE;
use ledgermq_tests::history::{Deletion, Event, Reach, monotonic_ns};

use super::books;
use crate::finding::Rule;
use crate::model::Fact;
use crate::play::orders::RETIRING;
use crate::reading::{self, Stored};
use crate::scene::{Scene, persist};
use crate::workload::{CLICKS, GROUPS, TOPICS};

/// Maximum wait for the next missing delivery. An official client may need two of its 30 s timers,
/// and the lock of an ordered queue lasts a minute.
pub(super) const DELIVERY_PATIENCE: Duration = Duration::from_secs(100);

/// Time in which a running leader that has missed a longer retention stops deleting.
const LENGTHENING_NS: u64 = 5_000_000_000;

/// Waits until the consumers have received all messages that no account explains, or make no more
/// progress.
pub(crate) fn await_consumers(scene: &Scene) {
    let mut fewest = usize::MAX;
    let mut deadline = Instant::now() + DELIVERY_PATIENCE;
    while fewest > 0 && Instant::now() < deadline {
        std::thread::sleep(Duration::from_secs(1));
        let owed = checker::count_owed(&scene.journal.history());
        if owed < fewest {
            scene.journal.note(format_args!("the consumers lack {owed} messages"));
            fewest = owed;
            deadline = Instant::now() + DELIVERY_PATIENCE;
        } else if let Err(error) = books::record_missed(scene) {
            scene.journal.note(format_args!("the accounts explain nothing yet: {error:#}"));
        }
    }
}

/// Reads the topics with a short retention, while their last messages must still be there.
pub(crate) fn read_expiring(scene: &Scene) -> Result<()> {
    read(scene, |topic| scene.shape.retention_s(topic).is_some())?;
    let read_at = monotonic_ns();
    for topic in TOPICS.iter().map(|topic| topic.name) {
        let Some(retention_s) = scene.shape.retention_s(topic) else { continue };
        let lengthened_at = scene.model.lock().lengthened_at.filter(|_| topic == CLICKS);
        let last_expiry = lengthened_at.map_or(read_at, |at| read_at.min(at + LENGTHENING_NS));
        scene.journal.record([Event::Deletion(Deletion {
            t: 0,
            until: last_expiry - retention_s * 1_000_000_000,
            topic: topic.to_owned(),
            broker: None,
            // Only a recorded range excuses an unread message.
            reach: Reach::Consumed,
        })]);
    }
    Ok(())
}

/// Reads all other topics.
pub(crate) fn read_lasting(scene: &Scene) -> Result<Vec<Stored>> {
    read(scene, |topic| scene.shape.retention_s(topic).is_none())
}

/// Adds the stored messages of the wanted topics to the history, and returns them.
fn read(scene: &Scene, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Stored>> {
    let stored = persist(PATIENCE / 2, || reading::of(&scene.site, &is_wanted))?;
    scene.journal.record(stored.iter().map(Stored::to_event));
    Ok(stored)
}

/// Checks the history, once all topics are read.
pub(crate) fn check(scene: &Scene) -> Report {
    let report = checker::check(&scene.journal.history(), &Expect::default());
    for (anomaly, (count, examples)) in &report.anomalies {
        let rule = match anomaly {
            Anomaly::Lost => Rule::Lost,
            Anomaly::Undelivered => Rule::Undelivered,
            Anomaly::Undeleted => Rule::Undeleted,
            Anomaly::Duplicate => Rule::Duplicate,
            _ => Rule::Messages,
        };
        scene.find(rule, format!("{count} times {}: {}", anomaly.name(), examples.join("; ")));
    }
    report
}

/// Records that a retiring Raft group may delete the consumed messages of the topics that it has. A
/// history must outlive its consumption.
pub(crate) fn record_retirements(scene: &Scene) {
    let model = scene.model.lock();
    for group in GROUPS.iter().filter(|group| model.allows(&Fact::Group((**group).to_owned()), RETIRING)) {
        let may_go = |topic: &&str| model.may_exist(&Fact::topic(topic, group)) && !scene.shape.keeps_for_ever(topic);
        for topic in TOPICS.iter().map(|topic| topic.name).filter(may_go) {
            scene.journal.record([Event::Deletion(Deletion {
                t: 0,
                until: u64::MAX,
                topic: topic.to_owned(),
                broker: Some((*group).to_owned()),
                reach: Reach::Consumed,
            })]);
        }
    }
}
