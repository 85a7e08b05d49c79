//! `ledgermq produce`: sends messages from the command line or from the lines of standard input.
//!
//! ```text
//! input thread --> pipeline (sends in flight) --> printing thread (receipts in input order)
//!                                             --> tally (what is stored, for the error report)
//! ```

mod input;
mod pipeline;
mod ranges;
mod tally;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use ledgermq_admin::moment;
use ledgermq_client::{Client, ProducerConfig, SendReceipt};
use tokio::sync::mpsc;

use self::ranges::Ranges;
use crate::admin::IN_DOUBT;
use crate::identity::{IdentityArgs, client_config};
use crate::interrupt::Interrupt;
use crate::json_error;
use crate::terminal::{note, say};

/// Maximum number of receipts waiting to be printed.
const RECEIPTS_MAX: usize = 1_024;

const AFTER_HELP: &str = "\
Examples:
  ledgermq produce -t Orders --tag paid --key order-42 'order 42 paid'
  ledgermq produce -t Orders -p price=120 -p country=CH 'order 43 paid'
  ledgermq produce -t Reminders --delay 10m 'order 44 is not paid'
  ledgermq produce -t Events --order import < events.txt
  printf '42:paid\\n42:sent\\n' | ledgermq produce -t Orders --key-separator :
  ledgermq produce -t Orders --from-json < orders.jsonl

Ctrl-C waits for the sends in flight and reports what is stored (status 1 or 3).
A second Ctrl-C ends the command at once (status 3).

Exit status:
  0  all messages are stored
  1  a message is not stored, or the receipts cannot be written; see the error
  2  the command line is wrong
  3  a message may or may not be stored. Check before you send it again";

/// Arguments of `ledgermq produce`.
#[derive(Debug, Clone, Args)]
#[command(after_help = AFTER_HELP)]
pub struct ProduceArgs {
    /// Addresses (host:port) of the name servers
    #[arg(short = 'n', long, env = "NAMESRV_ADDR", value_delimiter = ',', default_value = "127.0.0.1:9876")]
    namesrv: Vec<String>,
    /// Topic to send to. A missing topic is created if the nodes allow that. With --from-json, the
    /// default is the topic that each line names
    #[arg(short, long, required_unless_present = "from_json")]
    topic: Option<String>,
    /// Tag to set on every message
    #[arg(long)]
    tag: Option<String>,
    /// Key to set on every message, so that `admin message find` can find the messages by this key
    #[arg(long)]
    key: Option<String>,
    /// Separator at which each line is split into a key and a body. Lines with the same key are
    /// delivered in order
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    key_separator: Option<String>,
    /// Ordering key for all messages: they are sent in order, to the one queue that this key
    /// selects
    #[arg(long, value_name = "KEY")]
    order: Option<String>,
    /// Property to set on every message; the option may be repeated
    #[arg(short, long = "property", value_name = "NAME=VALUE", value_parser = property)]
    properties: Vec<(String, String)>,
    /// Deliver the messages after this delay, such as 500ms, 90s, 10m, 2h or 3d
    #[arg(long, value_name = "TIME", value_parser = delay)]
    delay: Option<Duration>,
    /// Deliver the messages after the delay of this delay level, by default from 1 (1 s) to 18 (2
    /// h)
    #[arg(long, value_name = "LEVEL", conflicts_with = "delay", value_parser = clap::value_parser!(u32).range(1..))]
    delay_level: Option<u32>,
    /// Skip empty input lines. Without this option, an empty line is an error
    #[arg(long)]
    skip_empty: bool,
    /// Leave out these lines of standard input, such as 1-800,802. After a failure, the error names
    /// the lines that are stored
    #[arg(long, value_name = "LINES", conflicts_with = "bodies")]
    skip_lines: Option<Ranges>,
    /// Never decode standard input. Without this option, a text that starts with a byte order mark
    /// (UTF-8 or UTF-16) is sent as UTF-8 without the mark
    #[arg(long)]
    binary: bool,
    /// Read each line as a message in JSON, as in the output of `consume --json` or in a file of
    /// lost messages. Tags, keys, properties and the order within each queue stay
    #[arg(long, conflicts_with_all = ["tag", "key", "key_separator", "order", "properties"])]
    #[arg(conflicts_with_all = ["delay", "delay_level"])]
    from_json: bool,
    /// Maximum number of concurrent send requests. With 1, sending stops at the first message that
    /// fails
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    in_flight: u16,
    /// Producer group to send as
    #[arg(short, long, default_value = "ledgermq-produce")]
    group: String,
    /// Print the result of each send as JSON, one object per line
    #[arg(long)]
    json: bool,
    /// Message bodies; each argument is sent as one message. If omitted, each line of standard
    /// input is a message
    #[arg(value_name = "BODY")]
    bodies: Vec<String>,
    #[command(flatten)]
    identity: IdentityArgs,
}

fn property(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}

fn delay(text: &str) -> Result<Duration, &'static str> {
    let ms = match text.strip_suffix("ms") {
        Some(number) => number.parse().ok(),
        None => moment::ago_ms(text).map(i64::unsigned_abs),
    };
    ms.map(Duration::from_millis).ok_or("expected a number and its unit, such as 500ms, 90s, 10m, 2h or 3d")
}

/// Runs the subcommand.
pub fn run(args: ProduceArgs) -> Result<ExitCode> {
    let json = args.json;
    json_error::reported(produce(args), json)
}

fn produce(args: ProduceArgs) -> Result<ExitCode> {
    args.identity.adopt(None)?;
    // Use a single-threaded runtime, so that the sends start in input order. Messages without an
    // ordering key then also mostly reach their queue in that order.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the async runtime")?;
    let client = Client::new(client_config(args.namesrv.clone()))?;
    let producer = client.producer(ProducerConfig::new(args.group.clone()))?;
    let (json, in_flight_max) = (args.json, usize::from(args.in_flight));
    let noun = if args.bodies.is_empty() { "line" } else { "message" };
    // Set no time limit for finishing after a signal: the send receipts must be printed, even to a
    // slow reader of the output.
    let interrupt = runtime.block_on(async { Interrupt::watch(Duration::MAX, IN_DOUBT) })?;
    let (is_file, skipped) = (args.from_json || args.skip_lines.is_some(), args.skip_lines.clone().unwrap_or_default());
    let entries = input::start(args, runtime.handle().clone());
    // Print the send receipts on another thread. Otherwise a slow reader of standard output would
    // block the sends in flight, which would time out and be retried.
    let (receipts, mut to_print) = mpsc::channel(RECEIPTS_MAX);
    let printing = runtime.spawn_blocking(move || {
        while let Some(receipt) = to_print.blocking_recv() {
            print(&receipt, json);
        }
    });
    let tally = runtime.block_on(pipeline::send_all(&producer, entries, in_flight_max, receipts, interrupt))?;
    runtime.block_on(printing).context("cannot print the send results")?;
    let Some(failure) = tally.failure(noun) else { return Ok(ExitCode::SUCCESS) };
    let exit_status = if tally.is_in_doubt() { IN_DOUBT } else { json_error::FAILED };
    note(format_args!("error: {failure}"));
    if is_file && tally.has_stored() {
        let done = tally.into_stored().union(&skipped);
        note(format_args!("to send the rest, repeat the command with --skip-lines {done}"));
    }
    if json {
        json_error::print(&failure, exit_status);
    }
    Ok(ExitCode::from(exit_status))
}

fn print(receipt: &SendReceipt, json: bool) {
    if !json {
        return say(format_args!(
            "{} queue {} offset {} id {}",
            receipt.queue.broker_name, receipt.queue.queue_id, receipt.queue_offset, receipt.unique_key
        ));
    }
    let mut object = serde_json::json!({
        "topic": receipt.queue.topic,
        "broker_name": receipt.queue.broker_name,
        "queue": receipt.queue.queue_id,
        "queue_offset": receipt.queue_offset,
        "unique_key": receipt.unique_key,
        "offset_id": receipt.offset_id,
        "status": format!("{:?}", receipt.status),
    });
    if let Some(handle) = &receipt.recall_handle {
        object["recall_handle"] = handle.as_str().into();
    }
    say(object);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_need_a_unit_and_properties_a_value() {
        assert_eq!(["500ms", "10m"].map(delay), [500, 600_000].map(|ms| Ok(Duration::from_millis(ms))));
        assert!(["10", "ms", "-1s", "-1ms", ""].map(delay).iter().all(Result::is_err));
        assert_eq!(property("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert!(["a", "a=", "=b"].map(property).iter().all(Result::is_err));
    }
}
