//! Where the readers that store no offsets have last pulled, such as broadcasting consumers. No
//! account knows them, so a deletion asks here.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Maximum number of positions on one replica. Further ones are not recorded.
const POSITIONS_MAX: usize = 65_536;

/// Time without a pull after which a position is forgotten. An idle consumer pulls every 30 s.
const POSITION_EXPIRY: Duration = Duration::from_secs(5 * 60);

/// The last pull of one reader in one queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastPull {
    /// The Raft index that created the topic.
    pub incarnation: u64,
    /// The id of the queue.
    pub queue: u32,
    /// The offset that the pull asked for. The reader needs no message before it.
    pub offset: u64,
    /// When the pull arrived.
    pub at: Instant,
}

/// The last pulls on one replica.
#[derive(Debug, Default)]
pub struct PullPositions(Mutex<Table>);

/// One reader's last pulls, by the topic's incarnation and the queue id.
type Pulls = HashMap<(u64, u32), LastPull>;

#[derive(Debug, Default)]
struct Table {
    /// The readers, by connection id and then by consumer group.
    readers: HashMap<u64, HashMap<String, Pulls>>,
    /// Number of all their positions.
    len: usize,
}

impl PullPositions {
    /// Records a pull.
    pub fn note(&self, connection: u64, group: &str, pull: LastPull) {
        let (Table { readers, len }, key) = (&mut *self.0.lock(), (pull.incarnation, pull.queue));
        if let Some(known) = readers.get_mut(&connection).and_then(|groups| groups.get_mut(group)?.get_mut(&key)) {
            *known = pull;
        } else if *len < POSITIONS_MAX {
            readers.entry(connection).or_default().entry(group.to_owned()).or_default().insert(key, pull);
            *len += 1;
        }
    }

    /// Visits each last pull with its connection id and its consumer group.
    pub fn each(&self, mut visit: impl FnMut(u64, &str, &LastPull)) {
        for (connection, groups) in &self.0.lock().readers {
            for (group, pulls) in groups {
                pulls.values().for_each(|pull| visit(*connection, group, pull));
            }
        }
    }

    /// Forgets the readers of a closed connection.
    pub fn drop_connection(&self, connection: u64) {
        let Table { readers, len } = &mut *self.0.lock();
        *len -= readers.remove(&connection).map_or(0, |groups| groups.values().map(HashMap::len).sum());
    }

    /// Forgets the positions that no pull has confirmed for a long time.
    pub fn expire(&self, now: Instant) {
        let Table { readers, len } = &mut *self.0.lock();
        *len = 0;
        for groups in readers.values_mut() {
            for pulls in groups.values_mut() {
                pulls.retain(|_, pull| now.saturating_duration_since(pull.at) < POSITION_EXPIRY);
                *len += pulls.len();
            }
            groups.retain(|_, pulls| !pulls.is_empty());
        }
        readers.retain(|_, groups| !groups.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader that has gone, or has stopped pulling, must not hold up a deletion for ever.
    #[test]
    fn a_position_ends_with_its_reader() {
        let (positions, start) = (PullPositions::default(), Instant::now());
        let offsets = || {
            let mut offsets = Vec::new();
            positions.each(|_, _, pull| offsets.push(pull.offset));
            assert_eq!(positions.0.lock().len, offsets.len());
            offsets.sort_unstable();
            offsets
        };
        let later = start + POSITION_EXPIRY;
        for (connection, offset, at) in [(1, 10, start), (2, 20, start), (2, 21, later), (3, 30, later)] {
            positions.note(connection, "g", LastPull { incarnation: 7, queue: 0, offset, at });
        }
        assert_eq!(offsets(), [10, 21, 30]);
        positions.expire(later);
        positions.drop_connection(3);
        assert_eq!(offsets(), [21]);
    }
}
