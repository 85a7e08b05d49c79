//! A topic's own retention, and the messages that a shorter one deletes.

use std::collections::BTreeMap;
use std::str::FromStr;

use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::{Cutoff, FOREVER_MS, RETENTION_MS, RETENTION_MS_MIN, topic_retention_ms};

use super::copies::Copies;
use super::purge;
use crate::cluster::Cluster;
use crate::losses::Loss;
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

/// Returns what a shorter retention deletes at once, in the Raft groups in which it gets shorter.
/// Returns `None` if the change deletes no message at once.
pub(super) async fn expiry(cluster: &Cluster, topic: &str, before: &Copies, after: &Copies) -> Option<Loss> {
    let mut loss = Loss::new(topic);
    for (broker, old) in before {
        let Some(new_ms) = after.get(broker).and_then(|new| topic_retention_ms(&new.attributes)) else { continue };
        if new_ms >= topic_retention_ms(&old.attributes).unwrap_or(FOREVER_MS) {
            continue;
        }
        match purge::count(cluster, broker, topic, Cutoff::OlderThanMs(new_ms)).await {
            Ok((_, lost)) => loss.add(lost),
            Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => {}
            // The topic belongs to the system, so the change itself will be refused.
            Err(error) if error.code() == Some(ResponseCode::INVALID_PARAMETER) => {}
            Err(_) => loss.silent.push(broker.clone()),
        }
    }
    Some(loss).filter(|loss| loss.messages > 0 || !loss.silent.is_empty())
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
