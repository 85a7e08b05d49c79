//! Pauses deletion by age in a group that continues from a backup. Otherwise the first start would
//! delete all messages that have expired while they lay in the backup.
//!
//! A mark in the group's folder tells the node of the restore. The leader writes the pause into the
//! log, so that it holds for later leaders too, and the mark is then removed.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use ledgermq_broker::live_config::Rules;
use ledgermq_broker::replica::{Replica, wall_clock_ms};
use ledgermq_dledger::Outcome;
use ledgermq_protocol::names;
use ledgermq_protocol::retention::FOREVER_MS;
use ledgermq_state::command::Command;
use ledgermq_state::stamp::Answer;

/// Name of the mark in the group's folder. It is empty, except for [`Pause::UntilChosen`].
const FILE: &str = "restored";

/// Shortest pause, in which an operator can change the retention.
const PAUSE_MIN_MS: u64 = 3_600_000;

/// How a pause ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pause {
    /// The pause ends by itself.
    Timed,
    /// A gap in the backup may hide a longer retention, so an operator must choose the retention.
    UntilChosen,
}

/// Durably marks the replica in `group_dir` as restored. A second mark never shortens the pause.
pub(super) fn mark(group_dir: &Path, pause: Pause) -> io::Result<()> {
    let mut file = File::options().create(true).append(true).open(group_dir.join(FILE))?;
    if pause == Pause::UntilChosen {
        file.write_all(b"until chosen\n")?;
    }
    file.set_modified(SystemTime::now())?;
    file.sync_all()?;
    File::open(group_dir)?.sync_all()
}

/// A restore whose pause is not yet in the log.
pub(super) struct Restored {
    mark: PathBuf,
    pause: Pause,
    /// When the mark was made, in ms since 1970.
    marked_ms: u64,
    /// Store time of the backup's last message. A message that is stored before the pause, such as
    /// a delayed one that has come due, must not shorten the pause.
    last_store_ms: u64,
}

impl Restored {
    /// Reads the mark in `group_dir`, if there is one.
    pub(super) fn find(group_dir: &Path, last_store_ms: u64) -> Option<Restored> {
        let mark = group_dir.join(FILE);
        let metadata = std::fs::metadata(&mark).ok()?;
        let pause = if metadata.len() == 0 { Pause::Timed } else { Pause::UntilChosen };
        let modified = metadata.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        let marked_ms = modified.map_or(u128::MAX, |it| it.as_millis()).min(wall_clock_ms().unsigned_abs().into());
        Some(Restored { mark, pause, marked_ms: marked_ms as u64, last_store_ms })
    }

    /// Proposes the pause if this replica leads. Returns whether the pause is in the log.
    pub(super) async fn settle(&self, replica: &Replica) -> bool {
        let earliest_end_ms = match self.pause {
            Pause::Timed => self.marked_ms + PAUSE_MIN_MS,
            Pause::UntilChosen => Rules::UNTIL_CHOSEN_MS,
        };
        let has_ended = || replica.config().pause_ended_ms() > Some(self.marked_ms);
        let is_in_log = || replica.config().rules().paused_until_ms >= earliest_end_ms || has_ended();
        if !is_in_log() && replica.serves() {
            let _change = replica.topic_locks.lock(&[names::AUTO_CREATE_TOPIC]).await;
            let now_ms = replica.log.time_ms().max(self.marked_ms);
            let pause_ms = pause_ms(now_ms, self.last_store_ms, longest_retention_ms(replica));
            let until_ms = earliest_end_ms.max(now_ms + pause_ms);
            if let Some(put) = replica.config().pause_retention(until_ms)
                && let Outcome::Answered(Answer::Done { index }) = replica.log.call(Command::PutTopic(put)).await
            {
                let broker_name = &replica.identity().broker_name;
                let minutes = (self.pause == Pause::Timed).then_some(pause_ms / 60_000);
                tracing::warn!(%broker_name, minutes, "the group is restored, so deletion by age is paused");
                replica.applied.reach(index).await;
            }
        }
        if !is_in_log() {
            return false;
        }
        if let Err(error) = std::fs::remove_file(&self.mark) {
            tracing::warn!(file = %self.mark.display(), %error, "cannot remove the mark of a restore: delete the file");
        }
        true
    }
}

/// Returns the Raft group's limit of age. Without one, returns the longest limit of a topic.
fn longest_retention_ms(replica: &Replica) -> u64 {
    let of_topics = replica.tables().topics_with_retention().into_iter().map(|(_, ms)| ms);
    match replica.config().rules().retention.ms {
        0 => of_topics.filter(|ms| *ms != FOREVER_MS).max().unwrap_or(0),
        ms => ms,
    }
}

/// Returns the length of the pause: the time that the group has stood still. So a short outage
/// needs little more disk space, and an old backup gets a whole retention period.
fn pause_ms(now_ms: u64, last_store_ms: u64, retention_ms: u64) -> u64 {
    now_ms.saturating_sub(last_store_ms).min(retention_ms).max(PAUSE_MIN_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_gives_back_the_time_in_the_backup() {
        let hours = |idle: u64| pause_ms(1_000 * PAUSE_MIN_MS, (1_000 - idle) * PAUSE_MIN_MS, 72 * PAUSE_MIN_MS);
        assert_eq!([0, 5, 500].map(|idle| hours(idle) / PAUSE_MIN_MS), [1, 5, 72]);
    }

    #[test]
    fn a_recovery_keeps_the_open_end_of_a_restores_pause() {
        let dir = tempfile::tempdir().unwrap();
        let pause_after = |pause| {
            mark(dir.path(), pause).unwrap();
            Restored::find(dir.path(), 0).unwrap().pause
        };
        let pauses = [Pause::Timed, Pause::UntilChosen, Pause::Timed].map(pause_after);
        assert_eq!(pauses, [Pause::Timed, Pause::UntilChosen, Pause::UntilChosen]);
    }
}
