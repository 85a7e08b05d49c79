//! The senders of a benchmark: a fixed number of tasks, each with one send in flight, spread over
//! dedicated connections.
//!
//! A sender does little work per message: it slices a prepared body, encodes the request, reads the
//! clock twice and records one latency. All tasks on one connection share their counters and
//! latency histogram, so that a thousand tasks do not need a thousand histograms.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ledgermq_client::{Client, Message, ProducerConfig};
use tokio::task::JoinSet;

use super::load::Load;
use super::payload::Bodies;
use super::schedule::{Allowance, DRAIN_MAX, Pacer, Place, Windows};
use super::tally::Tally;
use super::target::{GROUP, Target};
use crate::failure::{Failure, Outcome};
use crate::sender::Sender;

/// Timeout for closing the connections.
const CLOSE_MAX: Duration = Duration::from_secs(2);

/// Pause after a failed send, so that senders do not spin while the cluster is down.
const FAILED_PAUSE: Duration = Duration::from_millis(10);

/// All sender tasks of a benchmark.
pub(crate) struct Senders {
    tasks: JoinSet<Result<(), Failure>>,
    lanes: Vec<Arc<Lane>>,
    shared: Arc<Shared>,
}

/// State shared by all senders.
struct Shared {
    topic: String,
    load: Load,
    windows: Windows,
    pacer: Pacer,
    allowance: Allowance,
    bodies: Bodies,
}

/// A client connection of the benchmark, with the counters and latencies of the sender tasks that
/// use it.
struct Lane {
    client: Client,
    sender: Sender,
    tally: Mutex<Tally>,
}

impl Senders {
    /// Starts the benchmark's sender tasks. The warm-up period of the measurement schedule
    /// `windows` has already begun.
    pub(crate) async fn start(target: &Target, load: &Load, windows: Windows, bodies: Bodies) -> Result<Senders> {
        let mut lanes = Vec::new();
        for _ in 0..load.connections {
            let client = target.client()?;
            let config = ProducerConfig::new(GROUP).with_in_flight_max(load.in_flight);
            let sender = target.sender(&client, config).await?;
            lanes.push(Arc::new(Lane { client, sender, tally: Mutex::new(Tally::new(windows.count())) }));
        }
        let shared = Arc::new(Shared {
            topic: target.topic.clone(),
            load: load.clone(),
            windows,
            pacer: Pacer::start(load.calls_per_second()),
            allowance: Allowance::new(load.count),
            bodies,
        });
        let mut tasks = JoinSet::new();
        for n in 0..load.in_flight {
            tasks.spawn(send_all(Arc::clone(&lanes[n % lanes.len()]), Arc::clone(&shared)));
        }
        Ok(Senders { tasks, lanes, shared })
    }

    /// Waits until `time`. Fails earlier if a sender is denied access.
    pub(crate) async fn run_until(&mut self, time: Instant) -> Result<()> {
        tokio::time::timeout_at(time.into(), self.join_all()).await.unwrap_or(Ok(()))?;
        tokio::time::sleep_until(time.into()).await;
        Ok(())
    }

    async fn join_all(&mut self) -> Result<()> {
        while let Some(ended) = self.tasks.join_next().await {
            ended.context("a sender task failed")??;
        }
        Ok(())
    }

    /// Waits for all senders to finish, after the last measurement window or the last message, and
    /// returns their merged counts.
    pub(crate) async fn finish(mut self) -> Result<Tally> {
        let end = self.shared.windows.border(self.shared.windows.count());
        let pacer = self.shared.pacer.clone();
        let stopper = end.map(|end| {
            tokio::spawn(async move {
                tokio::time::sleep_until((end + DRAIN_MAX).into()).await;
                pacer.stop();
            })
        });
        self.join_all().await?;
        if let Some(stopper) = stopper {
            stopper.abort();
        }
        self.shared.pacer.stop();
        let mut all = Tally::new(self.shared.windows.count());
        for lane in self.lanes {
            all.merge(lane.tally.lock().unwrap_or_else(PoisonError::into_inner).clone());
            lane.client.shutdown(CLOSE_MAX).await;
        }
        if let Some(end) = end {
            all.totals.unsent = self.shared.pacer.untaken(end) * self.shared.load.batch as u64;
        }
        Ok(all)
    }
}

/// Sends until the load is over. Fails only if access is denied; other errors are counted.
async fn send_all(lane: Arc<Lane>, shared: Arc<Shared>) -> Result<(), Failure> {
    let batch = shared.load.batch as u64;
    let is_open = matches!(shared.pacer, Pacer::Open(_));
    while let Some(due) = shared.pacer.next().await {
        let now = Instant::now();
        match shared.windows.place(if is_open { due } else { now }) {
            Place::Over => break,
            // Stop a while after the last measurement window: if the cluster cannot keep up, the
            // overdue sends could take arbitrarily long.
            _ if shared.windows.border(shared.windows.count()).is_some_and(|end| now > end + DRAIN_MAX) => break,
            _ => {}
        }
        let wanted = match shared.windows.place(now) {
            Place::WarmUp => batch,
            _ => shared.allowance.take(batch),
        };
        if wanted == 0 {
            break;
        }
        let sent = send(&lane.sender, &shared, due, wanted).await;
        let acked = Instant::now();
        let failed = sent.is_err();
        {
            let mut tally = lane.tally.lock().unwrap_or_else(PoisonError::into_inner);
            match sent {
                Ok(attempts) => {
                    tally.totals.retried_calls += u64::from(attempts > 1);
                    tally.acknowledge(&shared.windows, is_open.then_some(due), acked, wanted, acked - due);
                }
                Err(failure) if failure.outcome == Outcome::Denied => return Err(failure),
                Err(failure) => tally.totals.fail(&failure, wanted),
            }
        }
        if failed {
            tokio::time::sleep(FAILED_PAUSE).await;
        }
    }
    Ok(())
}

/// Makes one send call with `count` messages and returns the number of attempts it took.
async fn send(sender: &Sender, shared: &Shared, due: Instant, count: u64) -> Result<u32, Failure> {
    let message = || Message::new(shared.topic.as_str(), shared.bodies.next(due));
    if shared.load.batch == 1 {
        sender.send(&message()).await
    } else {
        let messages: Vec<Message> = (0..count).map(|_| message()).collect();
        sender.send_batch(&messages).await
    }
}
