//! The faults of a failover drill on a cluster whose processes it cannot kill or pause, such as
//! containers. Every leader transfers its leadership while messages are in flight. With
//! `--kill-by-hand`, the drill then names a leader for the user to kill, keeps sending until it is
//! gone, and waits for the others to serve.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ledgermq_admin::members::hand_over;
use ledgermq_admin::nodes::leader;
use ledgermq_net::wait::Wait;

use super::history::{Event, FaultAction, RecorderHandle};
use super::load;
use super::session::Stage;

/// Time over which the drill sends the messages that it reserved for one leadership transfer. The
/// transfer itself takes about a tenth of this time.
const HAND_OVER_SPAN: Duration = Duration::from_secs(1);

/// Time that the user has to kill a leader by hand. The drill spreads the messages that it reserved
/// for the kill over this time.
const KILL_SPAN: Duration = Duration::from_secs(60);

/// Interval at which the drill raises the number of messages that its senders may send.
const STEP: Duration = Duration::from_millis(2);

/// Number of consecutive unanswered checks after which a process counts as gone.
const UNANSWERED_MIN: u32 = 2;

/// The sequence of leadership transfers for a remote cluster.
pub(crate) struct HandOverScript {
    /// Whether the user is asked to kill a leader.
    pub(crate) kill_by_hand: bool,
    /// The load, clock and clients shared with the rest of the drill.
    pub(crate) stage: Stage,
}

impl HandOverScript {
    /// The percentage of all its messages that the drill has sent at three points: before the first
    /// leadership transfer, after the last transfer, and after the user has killed a leader.
    pub(crate) const SHARES: [u64; 3] = [20, 60, 90];

    /// Runs all transfers, then the optional kill, and records them in `history`.
    pub(crate) async fn run(self, history: RecorderHandle<Event>) -> Result<()> {
        let [before, between, after] = HandOverScript::SHARES;
        let parts = &self.stage.load.parts;
        for part in parts {
            load::until_acknowledged(part, part.share(before)).await?;
        }
        let share = |n: usize| before + (between - before) * n as u64 / parts.len() as u64;
        for (n, part) in parts.iter().enumerate() {
            let name = &part.broker_name;
            let (_, before) = leader(&self.stage.admin, name).await?;
            let old = before.raft_id;
            self.note(FaultAction::HandOver, old, vec![name.clone()], &history).await?;
            let handing_over = hand_over(&self.stage.admin, name, None);
            let new = self.under_load((share(n), share(n + 1)), HAND_OVER_SPAN, handing_over).await?;
            self.stage.progress.say(format_args!("{name}: member {old} has handed over to member {}", new.raft_id));
            self.stage.expect_election(&before, &history).await?;
        }
        if self.kill_by_hand {
            self.have_killed((between, after), &history).await?;
        }
        self.stage.load.allow(100);
        Ok(())
    }

    /// Asks the user to kill the leader of the first broker name, and waits for the failover.
    async fn have_killed(&self, shares: (u64, u64), history: &RecorderHandle<Event>) -> Result<()> {
        let mut leaders = Vec::new();
        for part in &self.stage.load.parts {
            let (address, status) = leader(&self.stage.admin, &part.broker_name).await?;
            leaders.push((part.broker_name.clone(), address, status));
        }
        let (_, address, before) =
            leaders.first().context("the drill sends to no broker name, so there is no leader to kill")?;
        let host = host_of(address);
        let led: Vec<String> =
            leaders.iter().filter(|(_, other, _)| host_of(other) == host).map(|(name, ..)| name.clone()).collect();
        let seconds = KILL_SPAN.as_secs();
        self.stage.progress.say(format_args!("kill {host} now: it leads {} (waiting for {seconds} s)", led.join(", ")));
        self.note(FaultAction::Kill, before.raft_id, led, history).await?;
        self.under_load(shares, KILL_SPAN, self.until_gone(address)).await?;
        self.stage.progress.say(format_args!("{host} is gone"));
        self.stage.expect_election(before, history).await?;
        self.stage.load.until_service_is_back().await
    }

    async fn until_gone(&self, address: &str) -> Result<()> {
        // The kill is noticed only after several looks, so their pauses are short.
        let mut wait = Wait::up_to(KILL_SPAN, "the kill of the leader").every(Duration::from_millis(50));
        let mut unanswered = 0;
        while unanswered < UNANSWERED_MIN {
            ensure!(wait.pause().await.is_ok(), "the leader at {address} still answers: it was not killed in time");
            unanswered = if self.stage.admin.raft_status(address).await.is_ok() { 0 } else { unanswered + 1 };
        }
        Ok(())
    }

    /// Runs `what` while messages are being sent. Over the time `span`, the share of the drill's
    /// messages that may be sent rises evenly from `shares.0` to `shares.1` percent.
    async fn under_load<T>(&self, shares: (u64, u64), span: Duration, what: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let mut steps = tokio::time::interval(STEP);
        let mut what = std::pin::pin!(what);
        let done = loop {
            tokio::select! {
                done = &mut what => break done,
                _ = steps.tick() => {
                    let passed = began.elapsed().min(span).as_micros() as u64;
                    self.stage.load.allow_each(|part| {
                        let (from, to) = (part.share(shares.0), part.share(shares.1));
                        from + (to - from) * passed / span.as_micros() as u64
                    });
                }
            }
        };
        self.stage.load.allow(shares.1);
        done
    }

    async fn note(
        &self,
        action: FaultAction,
        node: u64,
        led: Vec<String>,
        history: &RecorderHandle<Event>,
    ) -> Result<()> {
        history
            .record(Event::Fault { run: self.stage.run, at_ns: self.stage.clock.now_ns(), action, node, pid: 0, led })
            .await
    }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}
