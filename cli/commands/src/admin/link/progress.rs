//! Prints how far the links have got.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ledgermq_admin::moment;
use ledgermq_protocol::link::{LinkState, Progress, RelayState, Stage};

use crate::admin::moves::size;
use crate::terminal::{grouped, note, say, show_table};

/// Minimum time between two lines about one broker name.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Returns a function that prints the progress of a running copy now and then.
pub(super) fn printer(broker_name: &str) -> impl Fn(&Progress) {
    let told_at = Cell::new(Instant::now());
    move |progress| {
        if told_at.get().elapsed() >= LINE_INTERVAL {
            told_at.set(Instant::now());
            let [messages, copied, left, lag, time] = figures(progress);
            note(format_args!("{broker_name}: {messages} messages, {copied}; {lag} behind; {left} left, about {time}"));
        }
    }
}

pub(super) fn show(states: &BTreeMap<String, LinkState>) {
    if states.is_empty() {
        return say("No Raft group has a link. `ledgermq admin link create` makes one.");
    }
    let row = |(name, state): (&String, &LinkState)| {
        let mut figures = figures(&state.progress);
        let has_stopped = state.stage.copies() && state.progress.problem.is_some();
        match state.stage {
            Stage::Aborting | Stage::Aborted => figures.fill("-".to_owned()),
            // The rest is unknown before the first copied message.
            stage if stage.copies() && !has_stopped && state.progress.copied_until_ms.is_some() => {}
            _ => figures[2..].fill("-".to_owned()),
        }
        let stage = if has_stopped && state.stage == Stage::Mirror { "stopped" } else { state.stage.name() };
        [name.clone(), stage.to_owned()].into_iter().chain(figures).collect()
    };
    let heading = ["BROKER", "STAGE", "MESSAGES", "COPIED", "LEFT", "BEHIND", "DONE IN"];
    show_table(&heading, &Vec::from_iter(states.iter().map(row)));
    for (name, LinkState { progress, .. }) in states.iter().filter(|(_, state)| state.stage.copies()) {
        if progress.raised_times > 0 {
            let count = grouped(progress.raised_times);
            say(format_args!("{name}: {count} store times were raised, because they fell in the source's log"));
        }
        progress.problem.iter().for_each(|problem| say(format_args!("{name} has stopped: {problem}")));
    }
    for (name, state) in states {
        state.progress.relay.iter().for_each(|relay| say(format_args!("{name}: {}", described(state, relay))));
    }
}

fn described(state: &LinkState, relay: &RelayState) -> String {
    let is_silent = state.progress.is_silent(moment::now_ms().unsigned_abs());
    let RelayState { address, bypassing, bypassing_addresses, .. } = relay;
    match state.stage {
        Stage::Promoted if relay.has_ended => "the nodes also register at RocketMQ's name servers".to_owned(),
        Stage::Promoted => format!("the relay at {address} has not reported its end"),
        Stage::Aborting => "RocketMQ may keep settings of the relay".to_owned(),
        _ if is_silent => format!("the relay at {address} is silent: if its process has ended, run it again"),
        _ if relay.is_ready => format!("all clients use the relay at {address}"),
        _ if *bypassing == 0 => format!("the clients are moving to the relay at {address}"),
        _ => format!(
            "clients that bypass the relay at {address}: {bypassing}, such as {}",
            bypassing_addresses.join(", ")
        ),
    }
}

/// Returns the messages, the copied and the remaining bytes, the lag and the remaining time.
fn figures(progress: &Progress) -> [String; 5] {
    let time = |seconds| humantime::format_duration(Duration::from_secs(seconds)).to_string();
    let lag = progress.lag_seconds(moment::now_ms().unsigned_abs()).map_or_else(|| "-".to_owned(), time);
    let (copied, left) = (size(progress.bytes), size(progress.remaining_bytes));
    [grouped(progress.messages), copied, left, lag, time(progress.remaining_seconds)]
}
