//! Judges the messages. The checker of all tests does that, from the run's history.

use std::time::{Duration, Instant};

use anyhow::Result;
use ledgermq_tests::checker::{self, Anomaly, Expect, Report};
use ledgermq_tests::history::{Deletion, Event, Reach, monotonic_ns};

use crate::finding::Rule;
use crate::reading::Stored;
use crate::scene::Scene;
use crate::schedule::LOG_RETENTION_S;
use crate::workload::{CLICKS, CLICKS_RETENTION_S, SCRATCH, Service};

/// Maximum wait for the next missing delivery. An official client may need two of its 30 s timers,
/// and the lock of an ordered queue lasts a minute.
const DELIVERY_PATIENCE: Duration = Duration::from_secs(100);

/// Waits until the consumers have received all messages, or make no more progress.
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
        }
    }
}

/// Checks the history against the final reading, which has just ended.
pub(crate) fn check(scene: &Scene, stored: &[Stored]) -> Result<Report> {
    record_expiry(scene, CLICKS, CLICKS_RETENTION_S)?;
    if scene.shape.trims_logs {
        record_expiry(scene, SCRATCH, LOG_RETENTION_S)?;
    }
    scene.journal.record(stored.iter().map(Stored::to_event));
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
    Ok(report)
}

/// Records what a retention may have deleted. It may delete unread messages only if `health` names
/// the consumer group that has missed them.
fn record_expiry(scene: &Scene, topic: &str, retention_s: u64) -> Result<()> {
    let health = scene.ask("health")?.words();
    let mut readers = Service::all(scene.shape.reads_clicks).filter(|service| service.topics.contains(&topic));
    let is_announced = readers.all(|service| health.contains(service.group));
    scene.journal.record([Event::Deletion(Deletion {
        t: 0,
        until: monotonic_ns() - retention_s * 1_000_000_000,
        topic: topic.to_owned(),
        broker: None,
        reach: if is_announced { Reach::Any } else { Reach::Consumed },
    })]);
    Ok(())
}
