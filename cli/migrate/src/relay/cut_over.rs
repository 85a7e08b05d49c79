//! The pause in which a Raft group takes its source's place.
//!
//! ```text
//! stage fenced ─► hold ─► fence ─► copy the rest ─► stage promoted ─► turn over ─► release
//!                  └────── too slow, or failed ──────┴─► lift the fence ─────────► release
//! ```
//! The fence is lifted only if no promotion can reach the log any more. So the two sides never both
//! take messages.

use std::time::Duration;

use futures_util::future::join;
use futures_util::{StreamExt, TryStreamExt, stream};
use ledgermq_protocol::link::Stage;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::board::Board;
use super::wire::{Frame, Line};
use crate::error::{LinkError, Result};
use crate::fence::{self, Members};
use crate::link::Link;
use crate::mirror::Mirror;
use crate::pending::Moved;
use crate::side::REQUESTS_AT_ONCE;
use crate::steps::Steps;
use crate::twin::Twin;

/// Maximum number of rounds in which the copy may get close to the source.
const CATCH_UP_ROUNDS_MAX: u32 = 10;

/// Time in which the source stores a one-way request and its notes of decided transactions. After
/// the fence, it ends the appends that have begun.
const GRACE: Duration = Duration::from_millis(50);

/// Time after the stage fenced in which no other relay can have reached its own cut-over.
const LEASE: Duration = Duration::from_secs(30);

/// Time by which the turn to LedgerMQ may exceed the pause. Clients mend what is missing after it.
const TURN_PATIENCE: Duration = Duration::from_millis(400);

const LIFT_PATIENCE: Duration = Duration::from_secs(10);

const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(super) struct CutOver<'a> {
    pub(super) link: &'a Link,
    pub(super) members: &'a Members,
    pub(super) board: &'a Board,
    pub(super) owner: u64,
    pub(super) pause_max: Duration,
    pub(super) tell: &'a dyn Fn(&str),
}

/// Returns the address of the Raft group's leader.
pub(super) async fn leader(link: &Link) -> Result<String> {
    let brokers = link.target.admin.cluster().await.map_err(LinkError::Target)?.broker_addr_table;
    let leader = brokers.get(link.broker_name()).and_then(|members| members.leader_addr());
    leader.map(str::to_owned).ok_or_else(|| link.target.malformed(&"the Raft group has no leader"))
}

impl CutOver<'_> {
    /// Promotes the Raft group, or leaves the source serving. `hindrance` has the last word before
    /// the pause. The mirror must not be used afterwards.
    pub(super) async fn run(
        &self,
        mirror: &mut Mirror<'_>,
        hindrance: impl AsyncFn() -> Result<Option<String>>,
    ) -> Result<Moved> {
        let leader = leader(self.link).await?;
        self.rehearse(&leader).await?;
        let mut twin = Twin::begin(mirror, &self.link.source_facts().await?).await?;
        twin.advance().await?;
        let mut last_round = Duration::MAX;
        for _ in 0..CATCH_UP_ROUNDS_MAX {
            if let Some(why) = hindrance().await? {
                return Err(LinkError::stopped(why, "wait for that"));
            }
            let began = Instant::now();
            twin.advance().await?;
            // A round that is no shorter than the last one has got as close as the load allows.
            let round = began.elapsed();
            if round < self.pause_max / 5 || round >= std::mem::replace(&mut last_round, round) {
                break;
            }
        }

        let (leased_at, master) = (Instant::now(), self.board.course().broker.clone());
        let relay = twin.mirror.steps.progress.relay.as_mut().expect("the link has this relay");
        relay.unsettled_pops = twin.unsettled.clone().expect("a round has ended");
        twin.mirror.steps.enter(Stage::Fenced).await?;
        let held_at = Instant::now();
        self.board.steer(|course| course.is_held = true);
        let (ended, may_lift) = match self.close(&mut twin, &master, held_at + self.pause_max).await {
            Ok(moved) => {
                let (promoted, is_own) = self.promote(&mut twin.mirror.steps).await;
                (promoted.map(|()| moved), is_own)
            }
            Err(error) => (Err(error), leased_at.elapsed() < LEASE),
        };
        if ended.is_ok() {
            self.turn_over(leader, Instant::now().max(held_at + self.pause_max) + TURN_PATIENCE).await;
        } else if may_lift {
            self.lift().await;
        }
        self.board.steer(|course| course.is_held = false);
        let moved = ended?;

        let pause_ms = held_at.elapsed().as_millis() as u64;
        (self.tell)(&format!("promoted, with a pause of {pause_ms} ms"));
        let steps = &mut twin.mirror.steps;
        steps.progress.relay.iter_mut().for_each(|relay| relay.pause_ms = Some(pause_ms));
        // The figure is only for the operator, and the clients must not wait for it.
        let _ = timeout(3 * TURN_PATIENCE, steps.enter(Stage::Promoted)).await;
        Ok(moved)
    }

    /// Fails if LedgerMQ would turn a client away. After the promotion, that news would come too
    /// late.
    async fn rehearse(&self, leader: &str) -> Result<()> {
        let rehearse = async |(client_id, heartbeat): (String, Frame)| match Line::to(leader).ask(&heartbeat).await {
            Ok(answer) if answer.code != ResponseCode::NO_PERMISSION => Ok(()),
            Ok(answer) => {
                let problem =
                    format!("LedgerMQ refuses the client {client_id:?}: {}", answer.remark.unwrap_or_default());
                Err(LinkError::stopped(problem, "give its user the rights (docs/rights.md)"))
            }
            Err(error) => {
                let problem = format!("the relay cannot pass clients on to {leader}: {error}");
                Err(LinkError::stopped(problem, "let that node take connections without TLS"))
            }
        };
        stream::iter(self.board.heartbeats()).map(rehearse).buffer_unordered(REQUESTS_AT_ONCE).try_collect().await
    }

    /// Fences the source once the open requests have their answers, and copies the rest.
    async fn close(&self, twin: &mut Twin<'_, '_>, master: &str, deadline: Instant) -> Result<Moved> {
        let too_slow = |what: &str| {
            let problem = format!("{what} within {} ms", self.pause_max.as_millis());
            LinkError::stopped(problem, "choose a quieter time, or a longer --pause-max-ms")
        };
        timeout_at(deadline, self.board.settled()).await.map_err(|_| too_slow("the open requests have not ended"))?;
        sleep(GRACE).await;
        // This request has no deadline, because it could otherwise arrive after the fence is
        // lifted.
        self.members.fence(master).await?;
        let copy = async {
            sleep(GRACE).await;
            let moved = twin.complete().await?;
            let (settings, (end, _)) = tokio::try_join!(self.members.settings(master), self.link.log_end())?;
            if fence::is_fenced(&settings) && self.board.course().broker == master && Some(end) == twin.mirror.cut {
                return Ok(moved);
            }
            Err(LinkError::stopped("RocketMQ has moved on behind its fence", "wait until it has a steady master"))
        };
        timeout_at(deadline, copy).await.map_err(|_| too_slow("the rest was not copied"))?
    }

    /// Tries to lift the fence for a while. Held requests are better off than refused ones, because
    /// Go's client drops a message whose send-back is refused. The relay's next round tries again.
    async fn lift(&self) {
        let lift = async {
            while self.members.prepare(&self.board.course().broker).await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        };
        let _ = timeout(LIFT_PATIENCE, lift).await;
    }

    /// Returns only when the log has decided. Also returns whether this process may lift the fence.
    async fn promote(&self, steps: &mut Steps) -> (Result<()>, bool) {
        let Err(error) = steps.enter(Stage::Promoted).await else { return (Ok(()), false) };
        (self.tell)(&format!("RocketMQ stays fenced until LedgerMQ tells whether it is promoted: {}", error.brief()));
        loop {
            if let Ok(reopened) = Steps::open(&self.link.target).await {
                *steps = reopened;
                if steps.stage == Some(Stage::Promoted) {
                    return (Ok(()), false);
                }
                let is_own = steps.progress.relay.as_ref().is_some_and(|relay| relay.owner == self.owner);
                // The next step takes the number that a late promotion would need.
                if !is_own || steps.stage != Some(Stage::Fenced) || steps.enter(Stage::Relay).await.is_ok() {
                    return (Err(error), is_own);
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Tells LedgerMQ the members and the locks, before any client can ask for them.
    async fn turn_over(&self, known_leader: String, deadline: Instant) {
        let leader = timeout(RETRY_PAUSE, leader(self.link)).await.ok().and_then(Result::ok).unwrap_or(known_leader);
        self.board.steer(|course| (course.broker, course.is_promoted) = (leader.clone(), true));
        let _ = timeout_at(deadline, join(self.board.settled(), self.board.locks.repeat_at(&leader))).await;
    }
}
