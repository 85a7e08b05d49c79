//! Prints the report of `ledgermq admin link check`.

use ledgermq_migrate::{BrokerReport, Carried, Obstacle, Report};

use crate::admin::moves::size;
use crate::terminal::{grouped, say, show_table};

pub(super) fn show(Report { brokers, obstacles, settings, log_bytes, free_bytes_min }: &Report) {
    if !brokers.is_empty() {
        let heading = ["BROKER", "RELEASE", "MEMBERS", "TOPICS", "CONSUMER GROUPS", "LOG", "READ IN"];
        show_table(&heading, &Vec::from_iter(brokers.iter().map(broker_row)));
        let free = free_bytes_min.map_or_else(|| "an unknown space".to_owned(), size);
        say(format_args!("\nA node with all logs needs {}. The fullest node has {free} free.", size(*log_bytes)));
    }
    if !settings.is_empty() {
        say("\nCarry these settings over:");
    }
    for Carried { broker_names, source_key, key, now, wanted } in settings {
        say(format_args!("  {key} = {wanted}    ({source_key} of {}; now {now})", broker_names.join(", ")));
    }
    if obstacles.is_empty() {
        say("\nNo obstacle was found.");
    }
    for Obstacle { broker_name, blocks, problem, remedy, .. } in obstacles {
        let (kind, place) = (if *blocks { "obstacle" } else { "warning" }, broker_name.as_deref().unwrap_or("all"));
        say(format_args!("\n{kind}: {place}: {problem}\n  remedy: {remedy}"));
    }
}

fn broker_row(broker: &BrokerReport) -> Vec<String> {
    let [members, topics, groups] =
        [broker.members, broker.topics, broker.consumer_groups].map(|it| grouped(it as u64));
    let read_in = broker.read_seconds.map_or_else(
        || "-".to_owned(),
        |seconds| if seconds < 120 { format!("{seconds} s") } else { format!("{} min", grouped(seconds.div_ceil(60))) },
    );
    vec![broker.broker_name.clone(), broker.release.clone(), members, topics, groups, size(broker.log_bytes), read_in]
}
