//! Computes the outage caused by each kill of a node: the longest time without an acknowledgement
//! in any queue that the node led.
//!
//! Queues that the killed node did not lead are reported separately, because their acknowledgements
//! would hide the outage.

use serde::Serialize;

use crate::drill::history::Event;
use crate::drill::silence;

/// One kill of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Kill {
    /// Id of the killed node.
    pub(crate) node: u64,
    /// Broker names that the killed node led.
    pub(crate) led: Vec<String>,
    /// The kill as an event, to be merged with the recorded sends and acknowledgements.
    pub(crate) fault: Event,
}

/// The record of what a client sent to one queue and when it was acknowledged.
#[derive(Debug)]
pub(crate) struct QueueHistory {
    /// Broker name of the queue.
    pub(crate) broker_name: String,
    /// The client's sends to one queue and their acknowledgements, in time order.
    pub(crate) events: Vec<Event>,
}

/// The outage that was measured after one kill of a node.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct KillReport {
    /// Id of the killed node.
    pub(crate) node: u64,
    /// Broker names that the killed node led.
    pub(crate) led: Vec<String>,
    /// Longest time without an acknowledgement in a queue that the killed node led, in ms.
    pub(crate) silence_ms: f64,
    /// Longest time without an acknowledgement in a queue that the killed node did not lead, in ms.
    pub(crate) others_ms: f64,
}

/// Returns the longest times without an acknowledgement around each kill, in the order of the
/// kills.
pub(crate) fn of_kills(kills: &[Kill], queues: &[QueueHistory]) -> Vec<KillReport> {
    let mut reports: Vec<KillReport> = kills
        .iter()
        .map(|kill| KillReport { node: kill.node, led: kill.led.clone(), silence_ms: 0.0, others_ms: 0.0 })
        .collect();
    for queue in queues {
        let events: Vec<Event> =
            queue.events.iter().cloned().chain(kills.iter().map(|kill| kill.fault.clone())).collect();
        for (report, kill) in reports.iter_mut().zip(silence::after_strikes(&events)) {
            let own = report.led.contains(&queue.broker_name);
            let longest = if own { &mut report.silence_ms } else { &mut report.others_ms };
            *longest = longest.max(kill.silence_ns as f64 / 1e6);
        }
    }
    reports
}

/// Returns the median (for an even count, the mean of the middle two) and the maximum, or `None` if
/// there are no values.
pub(crate) fn median_and_worst(values: impl Iterator<Item = f64>) -> Option<(f64, f64)> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let worst = *values.last()?;
    let (low, high) = (values[(values.len() - 1) / 2], values[values.len() / 2]);
    Some(((low + high) / 2.0, worst))
}

/// Returns the 99th percentile by nearest rank, which is the maximum for fewer than 100 values.
/// `None` if there are no values.
pub(crate) fn percentile_99(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let rank = (values.len() * 99).div_ceil(100);
    values.get(rank.checked_sub(1)?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::history::FaultAction;

    const MS: u64 = 1_000_000;

    fn kill(at_ms: u64, node: u64, led: &str) -> Kill {
        let fault =
            Event::Fault { run: 1, at_ns: at_ms * MS, action: FaultAction::Kill, node, pid: 1, led: Vec::new() };
        Kill { node, led: vec![led.into()], fault }
    }

    /// Builds the record of a queue whose sends are acknowledged after the given `gaps`, in ms.
    fn queue(broker_name: &str, gaps: &[u64]) -> QueueHistory {
        let mut events = Vec::new();
        let mut at_ns = 0;
        for (seq, gap) in gaps.iter().enumerate() {
            let seq = seq as u64;
            events.push(Event::Invoke { run: 1, at_ns, key: 0, seq, attempt: 0, queue: 0 });
            at_ns += gap * MS;
            let (queue_offset, msg_id) = (seq, String::new());
            events.push(Event::Ok { run: 1, at_ns, key: 0, seq, attempt: 0, queue: 0, queue_offset, msg_id });
        }
        QueueHistory { broker_name: broker_name.into(), events }
    }

    /// The outage reported for a killed node must be that of the slowest queue that the node led.
    /// Other groups and faster queues must not hide it.
    #[test]
    fn the_slowest_queue_of_the_killed_node_counts() {
        let kills = [kill(15, 1, "broker-a"), kill(900, 2, "broker-b")];
        let queues = [
            queue("broker-a", &[10, 400, 10, 600, 10]),
            queue("broker-a", &[10, 700, 200, 10, 10]),
            queue("broker-b", &[10, 20, 30, 830, 800]),
        ];
        let reports = of_kills(&kills, &queues);
        assert_eq!((reports[0].silence_ms, reports[0].others_ms), (700.0, 830.0));
        assert_eq!((reports[1].silence_ms, reports[1].others_ms), (800.0, 600.0));
    }

    /// The reported median and worst outage must be computed over all kills of a node.
    #[test]
    fn median_and_worst_are_over_all_kills() {
        assert_eq!(median_and_worst([3.0, 1.0, 2.0].into_iter()), Some((2.0, 3.0)));
        assert_eq!(median_and_worst([4.0, 1.0, 2.0, 3.0].into_iter()), Some((2.5, 4.0)));
        assert_eq!(median_and_worst(std::iter::empty()), None);
    }

    /// The 99th percentile must be an observed value. Out of 100 values, one may exceed it.
    #[test]
    fn the_99th_percentile_is_a_value_that_was_seen() {
        assert_eq!(percentile_99((1..=100).map(f64::from)), Some(99.0));
        assert_eq!(percentile_99((1..=50).map(f64::from)), Some(50.0));
        assert_eq!(percentile_99(std::iter::empty()), None);
    }
}
