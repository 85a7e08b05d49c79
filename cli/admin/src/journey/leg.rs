//! One consumer group's part of a journey, with the words that all tools use for it.

use ledgermq_protocol::account::Cause;
use ledgermq_protocol::fate::{self, Fate, FateReport, Station, StationKind};

use crate::moment;

/// The fate of a message in one consumer group.
#[derive(Debug, Clone)]
pub struct Leg {
    /// Name of the consumer group.
    pub group: String,
    /// The copies in the group's retry and dead-letter topics, oldest first.
    pub copies: Vec<Station>,
    /// Where the message is now.
    pub fate: Fate,
    /// Whether the group has consumed the message, as far as the brokers have told.
    pub is_consumed: bool,
    /// Why the fate is unknown.
    doubt: Option<String>,
}

impl Leg {
    /// Joins the reports of the Raft groups. `old_verdict` is all that a leader before 0.4.0
    /// tells. `doubt` says why a report is missing.
    pub(super) fn of(group: &str, reports: &[FateReport], old_verdict: Option<bool>, doubt: Option<&str>) -> Leg {
        let mut stations = Vec::from_iter(reports.iter().flat_map(|it| &it.stations).filter(|it| it.group == group));
        stations.sort_by_key(|station| station.stored_ms);
        let told = fate::decide(stations.iter().copied());
        let is_consumed = told.map_or(old_verdict == Some(true), Fate::is_consumed);
        let has_unsubscribed = reports.iter().flat_map(|report| &report.unsubscribed).any(|name| name == group);
        let fate = match told {
            // The missing report may have a retry.
            Some(_) if is_consumed && doubt.is_some() => Fate::Unknown,
            // A member connects only to the Raft groups of its topics.
            Some(Fate::Unattended) if has_unsubscribed => Fate::Unsubscribed,
            Some(fate) => fate.clone(),
            None => Fate::Unknown,
        };
        stations.retain(|station| !matches!(station.kind, StationKind::Original | StationKind::Delayed));
        let copies = stations.into_iter().cloned().collect();
        Leg { group: group.to_owned(), copies, fate, is_consumed, doubt: doubt.map(str::to_owned) }
    }

    /// Returns the name of the fate in JSON.
    pub fn name(&self) -> &'static str {
        match self.fate {
            Fate::Queued { .. } | Fate::Unattended | Fate::Disabled => "waiting",
            Fate::Unsubscribed => "unsubscribed",
            Fate::InFlight { .. } => "in_flight",
            Fate::Retrying { .. } => "retrying",
            Fate::Dead => "dead",
            Fate::Passed { .. } => "passed",
            Fate::Filtered { .. } => "filtered",
            Fate::Missed { cause: Cause::Reset, .. } => "skipped",
            Fate::Missed { .. } => "deleted",
            Fate::Untraceable | Fate::Broadcast => "untracked",
            _ => "unknown",
        }
    }

    /// Returns the number of deliveries of a message that is in flight, in a retry or dead.
    pub fn tries(&self) -> Option<u32> {
        match self.fate {
            Fate::InFlight { .. } => Some(1),
            Fate::Retrying { tries, .. } => Some(tries),
            Fate::Dead => self.copies.last().map(|letter| letter.tries),
            _ => None,
        }
    }

    /// Returns the time from which on the message can come again, in ms since 1970.
    pub fn due_ms(&self) -> Option<u64> {
        match self.fate {
            Fate::InFlight { due_ms } | Fate::Retrying { due_ms, .. } => Some(due_ms),
            _ => None,
        }
    }

    /// Explains the fate.
    pub fn why(&self) -> String {
        let time = |ms: &u64| moment::written(ms.cast_signed());
        match &self.fate {
            Fate::Queued { ahead: 0 } => "It is the next message of its queue, and is not acknowledged yet.".into(),
            Fate::Queued { ahead } => format!("Messages before it in its queue: {ahead}."),
            Fate::Unattended => {
                "No consumer of the group is connected. The message comes as soon as one starts.".into()
            }
            Fate::Unsubscribed => "The members now subscribe to other topics. The message waits until one \
                                   subscribes again, or the group's offsets are removed."
                .into(),
            Fate::Disabled => "An operator has stopped all deliveries to the group.".into(),
            Fate::InFlight { due_ms } => {
                format!("A consumer has got it. Without an acknowledgement, it is due again at {} UTC.", time(due_ms))
            }
            Fate::Retrying { tries, due_ms } => {
                format!("Tries so far: {tries}, and none has succeeded. It is due again at {} UTC.", time(due_ms))
            }
            Fate::Dead => {
                "A consumer has failed to process it, and no try is left. The consumer's log has the cause.".into()
            }
            Fate::Passed { may_be_skipped } => self.why_passed(*may_be_skipped).into(),
            Fate::Untraceable => {
                "The group is past it, but a failure cannot be looked up. The message has no id or key of its own, \
                 or a topic of retries or dead letters was deleted."
                    .into()
            }
            Fate::Filtered { filters } => {
                format!("No filter of the group's members matches it: {}", filters.join("; "))
            }
            Fate::Missed { cause: Cause::Reset, at_ms } => format!("A reset skipped it at {} UTC.", time(at_ms)),
            Fate::Missed { cause, at_ms } => {
                format!("The group's copy was deleted unread by {} at {} UTC.", cause.text(), time(at_ms))
            }
            Fate::Broadcast => "Each member gets all messages, and keeps its offsets itself.".into(),
            _ => {
                let known = if self.is_consumed { "The group is past it" } else { "The group has not consumed it" };
                format!("{known}, but {}.", self.doubt.as_deref().unwrap_or("this release cannot tell more"))
            }
        }
    }

    fn why_passed(&self, may_be_skipped: bool) -> &'static str {
        match (self.copies.is_empty(), may_be_skipped) {
            (false, false) => "The last delivery has not failed. The group has consumed it.",
            (false, true) => "The last delivery has not failed. The group has consumed it, unless a reset skipped it.",
            (true, false) => {
                "No failure is recorded. The group has consumed it, unless a late start or an earlier filter skipped it."
            }
            (true, true) => {
                "No failure is recorded. \
                 The group has consumed it, unless a reset, a late start or an earlier filter skipped it."
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(kind: StationKind, fate: Fate) -> FateReport {
        let (mut report, mut station) = (FateReport::default(), Station::default());
        (station.group, station.kind, station.fate) = ("g".to_owned(), kind, fate);
        report.stations.push(station);
        report
    }

    fn told(reports: &[FateReport], old_verdict: Option<bool>, doubt: Option<&str>) -> (&'static str, bool) {
        let leg = Leg::of("g", reports, old_verdict, doubt);
        (leg.name(), leg.is_consumed)
    }

    /// A dead letter in another Raft group must count, and so must the chance of one.
    #[test]
    fn a_passed_message_needs_the_reports_of_all_raft_groups() {
        let passed = report(StationKind::Original, Fate::Passed { may_be_skipped: false });
        let reports = [passed, report(StationKind::DeadLetter, Fate::Dead)];
        assert_eq!(told(&reports, None, None), ("dead", false));
        assert_eq!(told(&reports, None, Some("c is down")), ("dead", false));
        assert_eq!(told(&reports[..1], None, None), ("passed", true));
        assert_eq!(told(&reports[..1], None, Some("b is down")), ("unknown", true));
    }

    /// The released field `consumed` must keep its value while a leader runs release 0.3.0.
    #[test]
    fn an_old_leader_still_gives_its_verdict() {
        assert_eq!(told(&[], Some(true), Some("a is old")), ("unknown", true));
        assert_eq!(told(&[], Some(false), Some("a is old")), ("unknown", false));
    }

    #[test]
    fn members_in_another_raft_group_tell_of_a_changed_subscription() {
        let mut elsewhere = FateReport::default();
        elsewhere.unsubscribed.push("g".to_owned());
        let reports = [report(StationKind::Original, Fate::Unattended), elsewhere];
        assert_eq!(told(&reports, None, None), ("unsubscribed", false));
    }
}
