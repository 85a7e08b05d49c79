//! Reads what clients have recorded about a message in a trace topic.
//!
//! A trace is text that lists steps, such as sending or consuming a message. Each step ends with
//! U+0002, and U+0001 separates its fields. The field order is that of Java's `TraceDataEncoder`;
//! some client releases omit the last fields.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::cluster::Cluster;
use crate::error::Result;

/// Maximum number of trace messages to read. Each may cover many messages.
const TRACES_MAX: u32 = 1_024;

/// One traced event in the life of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Step {
    /// "sent", "delivered", "consumed", "transaction ended" or "recalled".
    pub what: &'static str,
    /// Time of the traced event by the client's clock, in ms since 1970.
    pub at_ms: i64,
    /// Producer or consumer group of the client that recorded the event.
    pub group: String,
    /// Id of the client that recorded the event, or empty if the trace has none.
    pub client: String,
    /// Duration of the traced operation, such as a send, in ms.
    pub took_ms: Option<i64>,
    /// Result of the traced operation, such as "success", if the trace has one.
    pub outcome: Option<String>,
    /// Request id in a message trace. It links the event "delivered" to the matching event
    /// "consumed".
    #[serde(skip)]
    request: String,
}

/// Returns the traced events of the message with the unique key `id`, in time order. Also returns
/// each reason why further events may exist.
pub async fn steps(cluster: &Cluster, trace_topic: &str, id: &str) -> Result<(Vec<Step>, Vec<String>)> {
    let (found, omissions) = cluster.admin.search_key(trace_topic, id, 0..=i64::MAX, TRACES_MAX).await?;
    let mut traces = Vec::new();
    for trace in &found {
        traces.push(String::from_utf8_lossy(&trace.message.body()?).into_owned());
    }
    Ok((steps_of(id, traces.iter().map(String::as_str)), omissions))
}

impl Step {
    /// Parses one step of a message trace and returns it with its message's id, or `None` if the
    /// text is not a known step.
    fn read(text: &str) -> Option<(&str, Step)> {
        let fields: Vec<&str> = text.split('\u{1}').collect();
        // The Java client writes missing values as "null".
        let field = |at: usize| fields.get(at).copied().filter(|field| *field != "null").unwrap_or_default();
        let number = |at: usize| field(at).parse::<i64>().ok();
        let success = |at: usize| match field(at) {
            "true" => Some("success".to_owned()),
            "false" => Some("failed".to_owned()),
            _ => None,
        };
        let step = |what, at: usize, group: usize| Step {
            what,
            at_ms: number(at).unwrap_or_default(),
            group: field(group).to_owned(),
            ..Step::default()
        };
        let (id, step) = match field(0) {
            "Pub" => {
                // In the trace of a send, old clients omit the offset id, so the success flag is
                // one field earlier.
                let outcome = if fields.len() == 13 { success(12) } else { success(13) };
                (5, Step { client: field(14).to_owned(), took_ms: number(10), outcome, ..step("sent", 1, 3) })
            }
            "SubBefore" => {
                let (client, request) = (field(8).to_owned(), field(4).to_owned());
                (5, Step { client, request, ..step("delivered", 1, 3) })
            }
            "SubAfter" => {
                let (took_ms, outcome, request) = (number(3), success(4), field(1).to_owned());
                (2, Step { took_ms, outcome, request, ..step("consumed", 7, 8) })
            }
            "EndTransaction" => {
                let outcome = Some(field(11).to_owned()).filter(|state| !state.is_empty());
                (5, Step { outcome, ..step("transaction ended", 1, 3) })
            }
            "Recall" => (5, Step { outcome: success(6), ..step("recalled", 1, 3) }),
            _ => return None,
        };
        Some((field(id), step))
    }
}

/// Extracts the traced events of message `id`, in time order. The `traces` may cover other messages
/// too.
fn steps_of<'a>(id: &str, traces: impl Iterator<Item = &'a str>) -> Vec<Step> {
    let read = traces.flat_map(|trace| trace.split('\u{2}')).filter_map(Step::read);
    let mut steps: Vec<Step> = read.filter(|(of, _)| *of == id).map(|(_, step)| step).collect();
    // Some clients record their id and the time only in the trace event "delivered". Copy both to
    // the matching event "consumed".
    let delivered = steps.iter().filter(|step| step.what == "delivered");
    let delivered: BTreeMap<String, Step> = delivered.map(|step| (step.request.clone(), step.clone())).collect();
    for step in steps.iter_mut().filter(|step| step.what == "consumed") {
        if let Some(before) = delivered.get(&step.request) {
            step.client.clone_from(&before.client);
            if step.group.is_empty() {
                step.group.clone_from(&before.group);
            }
            if step.at_ms == 0 {
                step.at_ms = before.at_ms.saturating_add(step.took_ms.unwrap_or_default());
            }
        }
    }
    steps.sort_by_key(|step| step.at_ms);
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The traced events of a message must be parsed from the trace formats of both new and old
    /// RocketMQ clients.
    #[test]
    fn the_way_of_a_message_is_put_together() {
        let trace = |fields: &[&str]| fields.join("\u{1}") + "\u{2}";
        let sent = ["Pub", "1000", "r", "P", "T", "ID", "tag", "k", "h:1", "9", "3", "0", "OFF", "true", "10.0.0.1@7"];
        let old = ["Pub", "900", "r", "P", "T", "OTHER", "tag", "k", "h:1", "9", "3", "0", "true"];
        let before = ["SubBefore", "1010", "null", "C", "REQ", "ID", "0", "k", "10.0.0.2@8"];
        let after = ["SubAfter", "REQ", "ID", "20", "false", "k", "1"];
        let first = trace(&after) + &trace(&sent) + &trace(&old);
        let second = trace(&before) + "nonsense\u{2}";
        let steps = steps_of("ID", [first.as_str(), &second].into_iter());
        let words: Vec<String> = steps
            .iter()
            .map(|it| format!("{} {} {} {} {:?} {:?}", it.at_ms, it.what, it.group, it.client, it.took_ms, it.outcome))
            .collect();
        assert_eq!(
            words,
            [
                r#"1000 sent P 10.0.0.1@7 Some(3) Some("success")"#,
                "1010 delivered C 10.0.0.2@8 None None",
                r#"1030 consumed C 10.0.0.2@8 Some(20) Some("failed")"#,
            ]
        );
        let steps = steps_of("OTHER", [first.as_str()].into_iter());
        assert_eq!((steps.len(), steps[0].outcome.as_deref()), (1, Some("success")));

        let late = trace(&["SubBefore", &i64::MAX.to_string(), "null", "C", "REQ", "ID", "0", "k"]) + &trace(&after);
        assert!(steps_of("ID", [late.as_str()].into_iter()).iter().map(|step| step.at_ms).eq([i64::MAX; 2]));
    }
}
