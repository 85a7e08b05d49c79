//! `ledgermq consume`: prints a topic's messages, from a chosen position or from a group's offsets.
//! It can also join a group and share the queues with the other members. Offsets are committed only
//! for messages that were written to the output.

mod output;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use ledgermq_admin::moment::{self, Reading};
use ledgermq_client::{
    AckConsumer, CallError, Client, Filter, MessageQueue, PullConsumer, PullConsumerConfig, PullError, PushConsumer,
    PushConsumerConfig, StartAt, TopicStream,
};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use self::output::{Output, ReaderGone};
use crate::identity::{IdentityArgs, client_config};
use crate::interrupt::Interrupt;
use crate::{json_error, times};

/// Interval between offset commits when reading for a group without `--follow`.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum time that `ledgermq consume`, as a member of a consumer group, waits for its last offset
/// commits at shutdown.
const GRACE: Duration = Duration::from_secs(5);

/// Pause between attempts to have a broker validate the filter.
const FILTER_CHECK_PAUSE: Duration = Duration::from_secs(1);

/// Maximum time that the process keeps running after SIGINT or SIGTERM if a write to standard
/// output is blocked.
const OUTPUT_GRACE: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
Examples:
  ledgermq consume -t Orders                        all that is stored now
  ledgermq consume -t Orders --from now --follow    only new messages
  ledgermq consume -t Orders --time 10m             the last ten minutes
  ledgermq consume -t Orders --broker broker-a --queue 3 --offset 42 --max 1
  ledgermq consume -t Orders -g billing --follow    in a consumer group

A consumer group commits each printed message. A pipe buffers more lines than
its reader may want, so limit the command by `--max 2` and not by `| head -2`.
`ledgermq admin offset reset` changes a consumer group's offsets.

A user needs the right Sub on the topic and on the consumer group. Without
--group, that is TOOLS_CONSUMER.";

/// Arguments of `ledgermq consume`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ConsumeArgs {
    /// Addresses (host:port) of the name servers
    #[arg(short = 'n', long, env = "NAMESRV_ADDR", value_delimiter = ',', default_value = "127.0.0.1:9876")]
    namesrv: Vec<String>,
    /// Topic to read
    #[arg(short, long)]
    topic: String,
    /// Read only messages that have one of these tags. Separate the tags with ||, as in "paid ||
    /// shipped"
    #[arg(long, default_value = "*")]
    tags: String,
    /// Filter by this SQL92 expression over message properties instead of by tags, such as "price >
    /// 5 AND TAGS = 'paid'"
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "tags")]
    filter_sql: Option<String>,
    /// Read as this consumer group: start at the group's offsets, and commit the offset of each
    /// printed message
    #[arg(short, long, visible_alias = "consumer-group")]
    #[arg(conflicts_with_all = ["from", "time", "offset", "queue", "broker"])]
    group: Option<String>,
    /// Where in each queue to start reading when --group is not given
    #[arg(long, value_enum, default_value_t = Place::First, conflicts_with_all = ["time", "offset"])]
    from: Place,
    /// Start with the messages stored at or after this time: ms since 1970, a time ago (90s, 10m,
    /// 2h, 3d), UTC (2026-12-18T16:00:00), or a time with its UTC offset
    /// (2026-12-18T18:00:00+02:00)
    #[arg(long, value_parser = time, conflicts_with = "offset")]
    time: Option<Reading>,
    /// Start at this offset in the queue given with --queue
    #[arg(long, requires = "queue", value_parser = clap::value_parser!(i64).range(0..))]
    offset: Option<i64>,
    /// Read only the queue with this id, on each broker name
    #[arg(long)]
    queue: Option<i32>,
    /// Read only the queues of this broker name
    #[arg(long)]
    broker: Option<String>,
    /// Keep waiting for new messages until Ctrl-C. With --group, also join the consumer group, so
    /// that several running `consume` commands divide the queues among themselves
    #[arg(long, required_if_eq("from", "now"))]
    follow: bool,
    /// Read in order: only one member of the consumer group reads a queue at a time
    #[arg(long, requires_all = ["group", "follow"])]
    ordered: bool,
    /// Stop after N messages
    #[arg(long, value_name = "N")]
    max: Option<u64>,
    /// Skip damaged messages with a warning, instead of stopping at the first one
    #[arg(long)]
    skip_damaged: bool,
    /// Print JSON, one object per line. A body that is not UTF-8 is also given as body_base64
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    identity: IdentityArgs,
}

/// Start position: the first stored message, or the next one that is sent.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Place {
    First,
    Now,
}

fn time(text: &str) -> Result<Reading> {
    Ok(Reading::of_past(text, moment::now_ms())?)
}

impl ConsumeArgs {
    fn filter(&self) -> Filter {
        match &self.filter_sql {
            Some(expression) => Filter::Sql(expression.clone()),
            None => Filter::Tags(self.tags.clone()),
        }
    }

    fn start_at(&self) -> StartAt {
        match (&self.time, self.from) {
            (Some(time), _) => StartAt::Time(time.ms),
            (None, Place::First) => StartAt::Begin,
            (None, Place::Now) => StartAt::End,
        }
    }

    fn max(&self) -> u64 {
        self.max.unwrap_or(u64::MAX)
    }
}

/// The offset after the last printed message of each queue, kept until it is committed.
type Uncommitted = BTreeMap<MessageQueue, i64>;

/// Runs the subcommand.
pub fn run(args: ConsumeArgs) -> Result<()> {
    if let Some(time) = &args.time {
        times::show_for_look_up("--time", time, args.json);
    }
    let json = args.json;
    json_error::reported(consume(args), json)
}

fn consume(args: ConsumeArgs) -> Result<()> {
    args.identity.adopt(None)?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")?;
    let mut output = Output::stdout(args.json)?;
    // Only this thread writes the output, so a slow reader of the pipe does not block the client's
    // tasks.
    let ended = runtime.block_on(async {
        let client = Client::new(client_config(args.namesrv.clone()))?;
        match &args.group {
            Some(group) if args.follow => consume_as_member(&client, group, &args, &mut output).await,
            _ => read(&client, &args, &mut output).await,
        }
    });
    match ended {
        Err(error) if error.is::<ReaderGone>() => Ok(()),
        ended => ended,
    }
}

/// Waits for the first SIGINT or SIGTERM. A blocked write to standard output can keep this future
/// from being polled. In that case the process exits with status 1 once `OUTPUT_GRACE` has passed
/// since the signal, without committing further offsets.
async fn wait_for_signal() -> Result<()> {
    let mut interrupt = Interrupt::watch(OUTPUT_GRACE, 1)?;
    interrupt.wait().await;
    Ok(())
}

/// Joins the group and prints this member's share of the topic, each queue in order, until a signal
/// or `--max`.
async fn consume_as_member(client: &Client, group: &str, args: &ConsumeArgs, output: &mut Output) -> Result<()> {
    let config = PushConsumerConfig::new(group)
        .with_filtered(args.topic.clone(), args.filter())
        .with_start_at(StartAt::Begin)
        .with_ordered(args.ordered)
        .with_skip_damaged(args.skip_damaged)
        .with_concurrency_per_queue(1);
    let mut consumer = client.ack_consumer(config)?;
    let ended = tokio::select! {
        biased;
        stopped = wait_for_signal() => stopped,
        Some(denial) = first_denial(consumer.push_consumer().clone()) => Err(denial.into()),
        Err(refusal) = Box::pin(check_filter(client, args)), if args.filter_sql.is_some() => Err(refusal),
        done = print_share(&mut consumer, args, output) => done,
    };
    consumer.shutdown(GRACE).await;
    client.shutdown(GRACE).await;
    ended
}

/// Waits until a broker denies `consumer` access, and returns that error. The consumer does not
/// fail by itself: it would silently keep retrying.
async fn first_denial(consumer: PushConsumer) -> Option<CallError> {
    consumer.denial().wait_for(Option::is_some).await.ok()?.clone()
}

/// Fails if a broker rejects the message filter. The filter is tested with a separate pull, because
/// the push consumer would retry a rejected pull endlessly instead of failing.
async fn check_filter(client: &Client, args: &ConsumeArgs) -> Result<()> {
    let config = PullConsumerConfig::new(names::TOOLS_CONSUMER_GROUP).with_filter(args.filter());
    let consumer = client.pull_consumer(config)?;
    loop {
        // Treat a failed lookup as "no queues" and try again later: the topic or its broker may not
        // exist yet.
        let queues = consumer.queues(&args.topic).await.unwrap_or_default();
        if let Some(queue) = queues.first() {
            match consumer.pull(queue, 0, 1, Duration::ZERO).await {
                Err(error) if is_bad_filter(&error) => return Err(error.into()),
                Err(PullError::Call(CallError::GaveUp { .. } | CallError::NoRoute(_))) => {}
                _ => return Ok(()),
            }
        }
        tokio::time::sleep(FILTER_CHECK_PAUSE).await;
    }
}

fn is_bad_filter(error: &PullError) -> bool {
    matches!(error, PullError::Call(call) if call.code() == Some(ResponseCode::SUBSCRIPTION_PARSE_FAILED))
}

async fn print_share(consumer: &mut AckConsumer, args: &ConsumeArgs, output: &mut Output) -> Result<()> {
    for _ in 0..args.max() {
        let message = consumer.next().await.context("the consumer has ended unexpectedly")?;
        if let Err(error) = output.write(&message) {
            message.release();
            return Err(error);
        }
        message.ack();
    }
    Ok(())
}

/// Prints the topic without joining a group, until its end, a signal or `--max`.
async fn read(client: &Client, args: &ConsumeArgs, output: &mut Output) -> Result<()> {
    // Default to RocketMQ's tools consumer group, which every broker has. Any other name would
    // create a group and a retry topic.
    let group = args.group.as_deref().unwrap_or(names::TOOLS_CONSUMER_GROUP);
    let config = PullConsumerConfig::new(group).with_filter(args.filter()).with_skip_damaged(args.skip_damaged);
    let consumer = client.pull_consumer(config)?;
    let mut uncommitted = Uncommitted::new();
    let ended = tokio::select! {
        biased;
        stopped = wait_for_signal() => stopped,
        done = print_all(&consumer, args, output, &mut uncommitted) => done,
    };
    commit(&consumer, &mut uncommitted).await?;
    ended
}

async fn print_all(
    consumer: &PullConsumer,
    args: &ConsumeArgs,
    output: &mut Output,
    uncommitted: &mut Uncommitted,
) -> Result<()> {
    let messages = open(consumer, args).await?;
    let mut messages = if args.follow { messages } else { messages.until_now().await? };
    let (mut left, mut committed_at) = (args.max(), Instant::now());
    while left > 0 {
        let message = match messages.next().await {
            None => break,
            // A quota only slows the reading down.
            Some(Err(PullError::Call(error))) if error.code() == Some(ResponseCode::FLOW_CONTROL) => continue,
            Some(Err(error)) if args.follow && !is_bad_filter(&error) && !error.is_denied() => {
                tracing::warn!(%error, "a pull failed and will be retried");
                continue;
            }
            Some(message) => message?,
        };
        output.write(&message)?;
        left -= 1;
        if args.group.is_some() {
            uncommitted.insert(message.message_queue().clone(), message.queue_offset() + 1);
            if committed_at.elapsed() >= COMMIT_INTERVAL {
                commit(consumer, uncommitted).await?;
                committed_at = Instant::now();
            }
        }
    }
    Ok(())
}

/// Opens a stream over the selected queues, each at its start position.
async fn open(consumer: &PullConsumer, args: &ConsumeArgs) -> Result<TopicStream> {
    let topic = &args.topic;
    if args.group.is_some() {
        return Ok(consumer.stream_of_queues(group_offsets(consumer, topic).await?));
    }
    if args.broker.is_none() && args.queue.is_none() {
        return Ok(consumer.topic_stream(topic, args.start_at()).await?);
    }
    let mut queues = consumer.queues(topic).await?;
    queues.retain(|queue| args.broker.as_ref().is_none_or(|broker| *broker == queue.broker_name));
    queues.retain(|queue| args.queue.is_none_or(|id| id == queue.queue_id));
    ensure!(
        !queues.is_empty(),
        "topic {topic} has no such queue: `ledgermq admin topic status {topic}` lists its \
        queues"
    );
    let mut starts = Vec::new();
    for queue in queues {
        let offset = match args.offset {
            Some(offset) => offset,
            None => consumer.start_offset(&queue, args.start_at()).await?,
        };
        starts.push((queue, offset));
    }
    Ok(consumer.stream_of_queues(starts))
}

/// Returns the group's offset in each queue, and stores the first offset where it has none. A Raft
/// group without any offset would keep no account of what the group misses later.
async fn group_offsets(consumer: &PullConsumer, topic: &str) -> Result<Vec<(MessageQueue, i64)>> {
    let mut offsets = Vec::new();
    for queue in consumer.queues(topic).await? {
        let offset = match consumer.committed_offset(&queue).await? {
            Some(offset) => offset,
            None => start_group(consumer, &queue).await?,
        };
        offsets.push((queue, offset));
    }
    Ok(offsets)
}

async fn start_group(consumer: &PullConsumer, queue: &MessageQueue) -> Result<i64> {
    let (first, end) = (consumer.min_offset(queue).await?, consumer.max_offset(queue).await?);
    // Only a pull creates the group. If this one fails, the reading reports why.
    if consumer.pull(queue, end, 1, Duration::ZERO).await.is_ok() {
        consumer.commit_offset(queue, first).await?;
    }
    Ok(first)
}

/// Commits the pending offsets. Cancel safe: an offset is removed only after the broker has stored
/// it.
async fn commit(consumer: &PullConsumer, uncommitted: &mut Uncommitted) -> Result<()> {
    while let Some(first) = uncommitted.first_entry() {
        let committed = consumer.commit_offset(first.key(), *first.get()).await;
        committed.context("cannot commit the offsets, so the consumer group will get some of these messages again")?;
        first.remove();
    }
    Ok(())
}
