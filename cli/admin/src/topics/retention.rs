//! A topic's own retention, and the messages that a shorter one deletes.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::{Cutoff, FOREVER_MS, RETENTION_MS, RETENTION_MS_MIN, topic_retention_ms};

use super::copies::Copies;
use super::purge::Loss;
use crate::cluster::Cluster;
use crate::moment;

/// The time for which a topic keeps its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retention {
    /// The topic has no retention of its own.
    OfGroup,
    /// The topic keeps its messages for this time, in ms.
    Ms(u64),
    /// The topic keeps its messages forever.
    Forever,
}

impl FromStr for Retention {
    type Err = &'static str;

    /// Parses a time with its unit. A bare number is refused: a wrong unit deletes messages.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "default" => Ok(Retention::OfGroup),
            "forever" => Ok(Retention::Forever),
            _ => {
                let ms = moment::ago_ms(text).map(i64::unsigned_abs).filter(|ms| *ms >= RETENTION_MS_MIN);
                ms.map(Retention::Ms)
                    .ok_or("expected a time from 1s up, such as 90s, 10m, 2h or 3d, `forever` or `default`")
            }
        }
    }
}

impl Retention {
    /// Changes a topic's attributes to this retention.
    pub(super) fn apply(self, attributes: &mut BTreeMap<String, String>) {
        match self {
            Retention::OfGroup => attributes.remove(RETENTION_MS),
            Retention::Ms(ms) => attributes.insert(RETENTION_MS.to_owned(), ms.to_string()),
            Retention::Forever => attributes.insert(RETENTION_MS.to_owned(), "-1".to_owned()),
        };
    }
}

/// The messages that a shorter retention deletes at once.
#[derive(Debug, Clone)]
pub struct Expiry {
    /// The messages on the broker names that have counted them.
    pub loss: Loss,
    /// The broker names that could not count theirs.
    pub uncounted: Vec<String>,
}

impl Expiry {
    /// Asks the Raft groups in which a topic's retention gets shorter. Returns `None` if the change
    /// deletes no message at once.
    pub(super) async fn of(cluster: &Cluster, topic: &str, before: &Copies, after: &Copies) -> Option<Expiry> {
        let (mut reports, mut uncounted) = (Vec::new(), Vec::new());
        for (broker, old) in before {
            let Some(new_ms) = after.get(broker).and_then(|new| topic_retention_ms(&new.attributes)) else { continue };
            if new_ms >= topic_retention_ms(&old.attributes).unwrap_or(FOREVER_MS) {
                continue;
            }
            match cluster.admin.old_messages(broker, topic, Cutoff::OlderThanMs(new_ms)).await {
                Ok(report) => reports.push(report),
                Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => {}
                // The topic belongs to the system, so the change itself will be refused.
                Err(error) if error.code() == Some(ResponseCode::INVALID_PARAMETER) => {}
                Err(_) => uncounted.push(broker.clone()),
            }
        }
        Some(Expiry { loss: Loss::of(&reports), uncounted })
            .filter(|it| it.loss.messages > 0 || !it.uncounted.is_empty())
    }
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the new retention deletes {}", self.loss)?;
        if self.uncounted.is_empty() {
            return Ok(());
        }
        write!(f, ", and an unknown number in {}", self.uncounted.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An operator who writes 72 may mean hours, and 72 ms would delete every message.
    #[test]
    fn a_retention_needs_its_unit() {
        assert_eq!("72h".parse(), Ok(Retention::Ms(72 * 3_600_000)));
        for bad in ["72", "", "0s", "-1", "500ms", "never", "999999999999999999d"] {
            assert!(bad.parse::<Retention>().is_err(), "{bad}");
        }
    }
}
