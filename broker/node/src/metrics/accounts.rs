//! The metrics of the consumer groups' accounts, which the leader exports.
//!
//! Each list keeps its `limits.metric_series_max` worst values. Only the lag has series with the
//! value 0, so a group that keeps up costs one series for each topic.

use std::collections::BTreeMap;

use ledgermq_broker::account::{self, Standing};
use ledgermq_broker::replica::Replica;
use ledgermq_net::metrics::Metrics;
use ledgermq_protocol::names;
use ledgermq_state::tables::Statement;

use super::highest::keep_highest;

/// One metric by consumer group and topic.
struct List {
    metric: &'static str,
    help: &'static str,
    /// The list's label in `ledgermq_omitted_series`.
    name: &'static str,
    /// The name of a third label, if the metric has one.
    label: Option<&'static str>,
    /// Returns an account's values, each with its third label.
    values: fn(&Standing) -> Vec<(&'static str, u64)>,
    /// Whether the lowest values are the worst ones.
    keeps_lowest: bool,
    /// Whether only an account that [`is_eventful`] has a value.
    is_rare: bool,
}

const LISTS: [List; 7] = [
    List {
        metric: "ledgermq_consumer_lag_messages",
        help: "Number of messages in the topic that the consumer group has not committed or acknowledged yet. A \
            group appears with its first committed offset. Exported by the leader.",
        name: "lags",
        label: None,
        values: lag,
        keeps_lowest: false,
        is_rare: false,
    },
    List {
        metric: "ledgermq_consumer_unfinished_messages",
        help: "Number of delivered messages that the consumer group is not done with. The state is in_flight or \
            in_retry. Exported by the leader.",
        name: "unfinished",
        label: Some("state"),
        values: unfinished,
        keeps_lowest: false,
        is_rare: true,
    },
    List {
        metric: "ledgermq_consumer_oldest_message_seconds",
        help: "Age of the oldest message that the consumer group has not consumed. The kind is waiting or popped. \
            Exported by the leader.",
        name: "ages",
        label: Some("kind"),
        values: ages,
        keeps_lowest: false,
        is_rare: false,
    },
    List {
        metric: "ledgermq_consumer_expiry_seconds",
        help: "Time until retention deletes the oldest message that the consumer group has not consumed. Present \
            once half of that message's time is over. Exported by the leader.",
        name: "expiries",
        label: None,
        values: expiry,
        keeps_lowest: true,
        is_rare: true,
    },
    List {
        metric: "ledgermq_consumer_deleted_unread_messages_total",
        help: "Number of messages that were deleted before the consumer group had consumed them, by cause. Exported \
            by the leader.",
        name: "deletions",
        label: Some("cause"),
        values: deleted,
        keeps_lowest: false,
        is_rare: true,
    },
    List {
        metric: "ledgermq_consumer_unnoted_losses_messages",
        help: "Number of messages that were deleted unread, and that no operator has noted with `admin offset \
            note`. Exported by the leader.",
        name: "losses",
        label: None,
        values: |it| positive([("", it.statement.account.unnoted)]),
        keeps_lowest: false,
        is_rare: true,
    },
    List {
        metric: "ledgermq_consumer_skipped_messages",
        help: "Number of messages that resets have skipped for the consumer group. Exported by the leader.",
        name: "skips",
        label: None,
        values: |it| positive([("", it.statement.account.skipped)]),
        keeps_lowest: false,
        is_rare: true,
    },
];

fn is_eventful(standing: &Standing) -> bool {
    let account = &standing.statement.account;
    let is_plain =
        account.passed + account.waiting + account.uncounted == account.stored && account.delayed_retries == 0;
    !is_plain || standing.expires_in_ms().is_some()
}

fn positive(values: impl IntoIterator<Item = (&'static str, u64)>) -> Vec<(&'static str, u64)> {
    values.into_iter().filter(|(_, value)| *value > 0).collect()
}

fn lag(standing: &Standing) -> Vec<(&'static str, u64)> {
    let Statement { account, is_lag, has_offset, .. } = &standing.statement;
    let is_unused_retry_topic = account.stored == 0 && !has_offset;
    Vec::from_iter((*is_lag && !is_unused_retry_topic).then(|| ("", account.lag())))
}

fn unfinished(standing: &Standing) -> Vec<(&'static str, u64)> {
    let account = &standing.statement.account;
    positive([("in_flight", account.in_flight), ("in_retry", account.in_retry + account.delayed_retries)])
}

fn ages(standing: &Standing) -> Vec<(&'static str, u64)> {
    let ages = [("waiting", standing.waiting_age_ms), ("popped", standing.popped_age_ms)];
    ages.into_iter().filter_map(|(kind, age_ms)| Some((kind, age_ms? / 1_000))).collect()
}

fn expiry(standing: &Standing) -> Vec<(&'static str, u64)> {
    let left_ms = standing.expires_in_ms().filter(|_| !names::is_system_group(&standing.statement.key.group));
    Vec::from_iter(left_ms.map(|left_ms| ("", left_ms / 1_000)))
}

fn deleted(standing: &Standing) -> Vec<(&'static str, u64)> {
    positive(standing.statement.account.deleted.iter().map(|(cause, count)| (cause.name(), *count)))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Series<Name> {
    group: Name,
    topic: Name,
    label: &'static str,
    value: u64,
}

impl Series<&str> {
    fn owned(&self) -> Series<String> {
        Series { group: self.group.to_owned(), topic: self.topic.to_owned(), label: self.label, value: self.value }
    }
}

/// The series of one leader, in the order of [`LISTS`].
pub(super) struct AccountSeries(Vec<Vec<Series<String>>>);

impl AccountSeries {
    /// Reads the accounts. Adds each list's name to `omitted`, with the number of its cut series.
    pub(super) fn read(replica: &Replica, max: usize, omitted: &mut Vec<(&'static str, usize)>) -> Self {
        let standings = account::of_all(replica);
        // Most accounts have only a lag and an age, so the other lists need not visit them.
        let all = Vec::from_iter(&standings);
        let eventful = Vec::from_iter(standings.iter().filter(|standing| is_eventful(standing)));
        let cut = |list: &List| {
            let mut all = series(list, if list.is_rare { &eventful } else { &all });
            let worst = |it: &Series<&str>| if list.keeps_lowest { u64::MAX - it.value } else { it.value };
            omitted.push((list.name, keep_highest(&mut all, max, |it| (worst(it), it.group, it.topic, it.label))));
            all.sort_unstable();
            all.iter().map(Series::owned).collect()
        };
        AccountSeries(LISTS.iter().map(cut).collect())
    }

    /// Adds the series of these leaders, each with its broker name.
    pub(super) fn add(led: &[(&str, &AccountSeries)], metrics: &mut Metrics) {
        for (at, list) in LISTS.iter().enumerate() {
            let family = metrics.add(list.metric, list.help);
            for (broker_name, Series { group, topic, label, value }) in
                led.iter().flat_map(|(name, all)| all.0[at].iter().map(move |series| (*name, series)))
            {
                let mut labels = vec![("broker_name", broker_name), ("consumer_group", group), ("topic", topic)];
                labels.extend(list.label.map(|name| (name, *label)));
                family.put(&labels, *value);
            }
        }
    }
}

/// Returns a list's series. A deleted topic and a new one of its name share theirs.
fn series<'a>(list: &List, standings: &[&'a Standing]) -> Vec<Series<&'a str>> {
    let (mut open, mut closed) = (Vec::new(), BTreeMap::<_, u64>::new());
    for standing in standings {
        for (label, value) in (list.values)(standing) {
            let (group, topic) = (&*standing.statement.key.group, &*standing.statement.key.topic.name);
            if standing.statement.account.is_closed {
                *closed.entry((group, topic, label)).or_default() += value;
            } else {
                open.push(Series { group, topic, label, value });
            }
        }
    }
    for series in &mut open {
        series.value += closed.remove(&(series.group, series.topic, series.label)).unwrap_or(0);
    }
    open.extend(closed.into_iter().map(|((group, topic, label), value)| Series { group, topic, label, value }));
    open
}
