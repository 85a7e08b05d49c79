//! The life of a relay: it takes the route, copies until an operator wants the promotion, and stays
//! until its clients have left for one side or the other.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::link::{RelayState, Stage};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::board::{Board, Course};
use super::cut_over::{CutOver, leader};
use super::route::{Aim, Claim, Listed, Route};
use super::{Ending, Operator, Relay, lookout};
use crate::error::{LinkError, Result};
use crate::fence::{Members, Moment};
use crate::link::Link;
use crate::mirror::{Mirror, ROUND_PAUSE};
use crate::pending::Moved;
use crate::steps::Steps;

/// Clients ask for their routes every 30 s, and send a heartbeat as often.
const CLIENT_PERIOD: Duration = Duration::from_secs(33);

/// Time for which the relay must have had the route. After a client's next look at the route, its
/// locks are renewed within 20 s, and its long polls at the source end.
const MOVING_IN: Duration = Duration::from_secs(53);

/// Time for which a wanted promotion waits for all clients. The source lists a dead one for 120 s.
const READY_PATIENCE: Duration = Duration::from_secs(180);

/// Time after which the relay ends although somebody still uses its address.
const LEAVING_PATIENCE: Duration = Duration::from_secs(300);

/// Time between two lines about a wait.
const TELL_PAUSE: Duration = Duration::from_secs(15);

const LEADER_PAUSE: Duration = Duration::from_millis(200);

/// Number of cut-overs that are tried for one wish.
const ATTEMPTS_MAX: u32 = 3;

/// Number of bypassing clients whose addresses the log stores.
const NAMED_MAX: usize = 8;

/// Time in ms after which a broker takes up another `namesrvAddr`, if it does not tell.
const NAMESRV_PERIOD_MS: u64 = 120_000;

/// Why the stage relay has ended.
enum Turn {
    Promoted(Moved),
    /// The relay restores the source's settings, and the clients return to the source.
    Back,
    /// Another process owns the link, and so the source's settings.
    Replaced,
}

struct Run<'a> {
    link: &'a Link,
    operator: Operator<'a>,
    owner: u64,
    address: String,
    members: Members,
    board: Arc<Board>,
    /// The source's name servers, each with the master that it lists.
    routes: Vec<(String, watch::Receiver<Listed>)>,
    /// When the present wish for a promotion was first seen, and how many cut-overs it has had.
    wish: Cell<Option<(Instant, u32)>>,
    told_at: Cell<Instant>,
}

impl Relay<'_> {
    /// Relays until the Raft group is promoted or the operator stops, and then until the clients
    /// have left. A dropped call leaves the link in its stage, for a later relay or an abort.
    ///
    /// # Errors
    /// [`LinkError`] if the move cannot go on. The source then has its settings and its clients
    /// back, unless the error says otherwise.
    pub async fn run(self, operator: Operator<'_>) -> Result<Ending> {
        let Relay { link, port, mut state, resumed, .. } = self;
        state.wanted_pause_ms = operator.pause_max.map(|pause| pause.as_millis() as u64);
        let members = Members::new(&link.source, &state);
        let is_promoted = Steps::open(&link.target).await?.stage == Some(Stage::Promoted);
        let master = if is_promoted { None } else { Some(Arc::new(lookout::master(link, &members, "").await?)) };
        let broker = match &master {
            Some(master) => master.address.clone(),
            None => leader(link).await?,
        };
        let take_turn = |steps: &mut Steps| {
            let owner = |relay: &Option<RelayState>| relay.as_ref().map(|relay| relay.owner);
            if owner(&steps.progress.relay.replace(state.clone())) != owner(&resumed) {
                return Err(LinkError::stopped("another process has changed the link", "repeat the command"));
            }
            if is_promoted { Ok(Stage::Promoted) } else { steps.require_copy().map(|()| Stage::Relay) }
        };
        let namesrvs = Steps::interject(&link.target, take_turn).await?.progress.source;

        let board = Arc::new(Board::new(Course { broker, is_held: false, is_promoted, is_retreat: false }));
        let mut tasks = JoinSet::new();
        port.serve(&board, &mut tasks);
        let (RelayState { owner, address, .. }, wish, told_at) = (state, Cell::new(None), Cell::new(Instant::now()));
        let mut run = Run { link, operator, owner, address, members, board, routes: Vec::new(), wish, told_at };
        let Some(master) = master else { return run.hand_over().await.map(|()| Ending::Promoted(None)) };
        if let Err(error) = run.members.prepare(&master.address).await {
            return run.withdraw().await.and(Err(error));
        }
        let claims = watch::Sender::new(Claim { master, aim: Aim::Relay });
        for namesrv in namesrvs {
            let (listed, seen) = watch::channel(None);
            tasks.spawn(Route::new(&namesrv, &run.address).keep(claims.subscribe(), listed));
            run.routes.push((namesrv, seen));
        }
        tokio::select! {
            () = lookout::follow(link, &run.members, &run.board, &claims) => unreachable!("the lookout never ends"),
            ending = run.relay_and_leave(&claims) => ending,
        }
    }
}

impl Run<'_> {
    async fn relay_and_leave(&self, claims: &watch::Sender<Claim>) -> Result<Ending> {
        self.tell(&format!("the relay listens at {}, and the clients move there within a minute", self.address));
        let turn = self.relay().await;
        if let Ok(Turn::Promoted(moved)) = turn {
            claims.send_modify(|claim| claim.aim = Aim::Target);
            return self.hand_over().await.map(|()| Ending::Promoted(Some(moved)));
        }
        turn.as_ref().err().iter().for_each(|error| self.tell(&error.brief()));
        self.tell("the clients go back to RocketMQ, which takes about a minute");
        claims.send_modify(|claim| claim.aim = Aim::Source);
        self.board.steer(|course| course.is_retreat = true);
        let withdrawn = if matches!(turn, Ok(Turn::Replaced)) { Ok(()) } else { self.withdraw().await };
        let look = async || drop(lookout::bypassing(self.link, &self.board).await);
        self.await_leaving(|listed| listed != self.address, Instant::now(), look).await;
        withdrawn.and(turn).map(|_| Ending::Withdrawn)
    }

    /// Serves the clients whatever happens to LedgerMQ. Fails only if the copy cannot go on.
    async fn relay(&self) -> Result<Turn> {
        let mut failed_at: Option<Instant> = None;
        while !*self.operator.stop.borrow() {
            match self.relay_until_failure().await {
                Err(error @ LinkError::Stopped { .. }) => return Err(error),
                // A single failure is no news: each order of an operator costs the relay a step.
                Err(_) if failed_at.replace(Instant::now()).is_none_or(|at| at.elapsed() > READY_PATIENCE) => {}
                Err(error) => self.tell_now_and_then(&error.brief()),
                Ok(Some(turn)) => return Ok(turn),
                Ok(None) => continue,
            }
            sleep(LEADER_PAUSE).await;
        }
        Ok(Turn::Back)
    }

    /// Returns `None` if the link must be opened anew.
    async fn relay_until_failure(&self) -> Result<Option<Turn>> {
        let mut steps = Steps::open(&self.link.target).await?;
        match (steps.stage, steps.progress.relay.as_ref().map(|relay| relay.owner)) {
            (Some(Stage::Relay), Some(owner)) if owner == self.owner => {}
            (Some(Stage::Fenced), Some(owner)) if owner == self.owner => steps.enter(Stage::Relay).await?,
            (Some(Stage::Relay | Stage::Fenced | Stage::Promoted), _) => return Ok(Some(Turn::Replaced)),
            _ => return Ok(Some(Turn::Back)),
        }
        let mut mirror = Mirror::new(self.link, steps);
        while !*self.operator.stop.borrow() {
            // The step proves that no other process has fenced the source.
            mirror.steps.report().await?;
            // A fence may have arrived late, or at a member that was silent when it was lifted.
            self.members.prepare(&self.board.course().broker).await?;
            mirror.round(&|_| {}).await?;
            let relay = mirror.steps.progress.relay.as_mut().expect("the link has this relay");
            if !relay.unsettled_pops.is_empty() {
                // The source may still be settling a pop whose retry the fence has refused.
                sleep(ROUND_PAUSE).await;
                self.link.renew_pops(&relay.unsettled_pops).await?;
                relay.unsettled_pops.clear();
            }
            let hindrance = self.survey(relay).await?;
            let Some(pause_max) = relay.wanted_pause_ms.map(Duration::from_millis) else {
                self.wish.set(None);
                sleep(ROUND_PAUSE).await;
                continue;
            };
            let (wished_at, attempts) = self.wish.get().unwrap_or((Instant::now(), 0));
            self.wish.set(Some((wished_at, attempts + u32::from(hindrance.is_none()))));
            match hindrance {
                Some(why) if wished_at.elapsed() > READY_PATIENCE => return self.refuse(why).await.map(|()| None),
                Some(_) => sleep(ROUND_PAUSE).await,
                None => return self.cut_over(&mut mirror, pause_max, attempts + 1).await,
            }
        }
        Ok(None)
    }

    async fn cut_over(&self, mirror: &mut Mirror<'_>, pause_max: Duration, attempt: u32) -> Result<Option<Turn>> {
        self.tell("all clients use the relay. The cut-over follows once the waiting messages are read");
        let Run { link, members, board, owner, .. } = self;
        let may_go_on = async || {
            let hindrance = self.survey(&mut RelayState::default()).await?;
            Ok(hindrance.or_else(|| self.operator.stop.borrow().then(|| "the relay was stopped".to_owned())))
        };
        let cut_over = CutOver { link, members, board, owner: *owner, pause_max, tell: self.operator.tell };
        match cut_over.run(mirror, may_go_on).await {
            Ok(moved) => return Ok(Some(Turn::Promoted(moved))),
            Err(error) if attempt >= ATTEMPTS_MAX => self.refuse(error.brief()).await?,
            Err(error) => self.tell(&format!(
                "try {attempt} of {ATTEMPTS_MAX} has failed, and the next one follows. RocketMQ goes on serving: {}",
                error.brief()
            )),
        }
        // The clients catch up before the next pause.
        sleep(2 * pause_max.min(TELL_PAUSE)).await;
        Ok(None)
    }

    /// Gives the wish for a promotion up.
    async fn refuse(&self, why: String) -> Result<()> {
        let why = format!("the cut-over is given up: {why}");
        if self.operator.pause_max.is_some() {
            return Err(LinkError::stopped(why, "RocketMQ goes on serving"));
        }
        self.tell(&why);
        self.amend(|relay| (relay.wanted_pause_ms, relay.refusal) = (None, Some(why.clone()))).await?;
        self.wish.set(None);
        Ok(())
    }

    /// Notes how far the clients have moved in. Returns what keeps a cut-over from beginning.
    async fn survey(&self, relay: &mut RelayState) -> Result<Option<String>> {
        let bypassing = lookout::bypassing(self.link, &self.board).await?;
        (relay.bypassing, relay.bypassing_addresses) =
            (bypassing.len(), bypassing.into_iter().take(NAMED_MAX).collect());
        let held_for =
            |listed: &Listed| listed.as_ref().filter(|(it, _)| *it == self.address).map(|(_, at)| at.elapsed());
        let shortest = self.routes.iter().map(|(namesrv, listed)| (held_for(&listed.borrow()), namesrv)).min();
        let hindrance = match shortest.expect("a source has a name server") {
            (None, namesrv) => Some(format!("the name server {namesrv} does not list the relay")),
            (Some(held_for), _) if held_for < MOVING_IN => {
                Some(format!("the clients have {} s more to move to the relay", (MOVING_IN - held_for).as_secs() + 1))
            }
            _ if relay.bypassing == 0 => None,
            _ if self.board.each(|_| Some(())).is_empty() && self.board.unused_for() > MOVING_IN + CLIENT_PERIOD => {
                return Err(lookout::unreached(&self.address, &relay.bypassing_addresses));
            }
            _ => {
                let (count, named) = (relay.bypassing, relay.bypassing_addresses.join(", "));
                Some(format!("clients that bypass the relay: {count}, such as {named}"))
            }
        };
        match &hindrance {
            Some(why) => self.tell_now_and_then(why),
            None if !relay.is_ready && relay.address == self.address && relay.wanted_pause_ms.is_none() => {
                self.tell("all clients use the relay: run `ledgermq admin link promote` in another terminal");
            }
            None => {}
        }
        relay.is_ready = hindrance.is_none();
        Ok(hindrance)
    }

    /// Puts the source's settings back, and makes the link a plain mirror again.
    async fn withdraw(&self) -> Result<()> {
        let unfinished = |error: LinkError| {
            let problem = format!("RocketMQ may keep settings of the relay: {}", error.brief());
            LinkError::stopped(problem, "run `ledgermq admin link abort` or `link relay` once both sides answer")
        };
        let mut steps = match Steps::open(&self.link.target).await {
            Ok(steps) => steps,
            // Only the log tells whether another process has fenced the source.
            Err(error) => return self.members.put_back(&[Moment::Relay]).await.and(Err(error)).map_err(unfinished),
        };
        match steps.progress.relay.take() {
            _ if steps.stage == Some(Stage::Promoted) => Ok(()),
            Some(relay) if relay.owner != self.owner => Ok(()),
            Some(relay) if steps.require_copy().is_ok() => {
                self.link.undo_relay(&relay).await.map_err(unfinished)?;
                steps.enter(Stage::Mirror).await
            }
            // The brokers have registered during the abort, but the relay has still outbid them.
            _ => self.members.restore().await.map_err(unfinished),
        }
    }

    /// Passes the clients on to the promoted Raft group, until they use it directly.
    async fn hand_over(&self) -> Result<()> {
        let follow_leader = async {
            loop {
                if let Ok(leader) = leader(self.link).await {
                    self.board.steer(|course| course.broker = leader);
                }
                sleep(LEADER_PAUSE).await;
            }
        };
        let leave = async {
            self.tell("the clients move on to LedgerMQ. Let this process run: that takes about two minutes");
            let retire = async || {
                if let Err(error) = self.members.retire().await {
                    self.tell_now_and_then(&format!("stop the old brokers by hand: {}", error.brief()));
                }
            };
            retire().await;
            let (_, settings) = self.members.master("").await.unwrap_or_default();
            let period_ms = settings.get("updateNameServerAddrPeriod").and_then(|it| it.parse().ok());
            let diverted_at =
                Instant::now() + Duration::from_millis(period_ms.unwrap_or(NAMESRV_PERIOD_MS)) + ROUND_PAUSE;
            // An election at the source lifts its fence.
            self.await_leaving(|it| it != self.address && !self.members.contains(it), diverted_at, retire).await;
            self.amend(|relay| relay.has_ended = true).await
        };
        tokio::select! {
            never = follow_leader => never,
            left = leave => left,
        }
    }

    /// Waits until the routes have been `right` for so long that no client needs the relay. Calls
    /// `look` every second.
    async fn await_leaving(&self, right: impl Fn(&str) -> bool, earliest: Instant, look: impl AsyncFn()) {
        let (began, mut right_since) = (Instant::now(), Instant::now());
        loop {
            let is_wrong = |listed: &Listed| listed.as_ref().is_some_and(|(address, _)| !right(address));
            if let Some((namesrv, _)) = self.routes.iter().find(|(_, listed)| is_wrong(&listed.borrow())) {
                if began.elapsed() > CLIENT_PERIOD {
                    self.tell_now_and_then(&format!(
                        "the relay goes on until the brokers register at the name server {namesrv}: their logs say why \
                         they do not"
                    ));
                }
                right_since = Instant::now();
            }
            // A client's first heartbeat to its new broker may come a whole period after its move.
            let has_left = right_since.elapsed().min(self.board.unused_for()) > CLIENT_PERIOD;
            if has_left && earliest <= Instant::now() || right_since.elapsed() > LEAVING_PATIENCE {
                return;
            }
            tokio::join!(look(), sleep(ROUND_PAUSE));
        }
    }

    /// Changes the relay's state in the log, unless an operator has ended the link meanwhile.
    async fn amend(&self, change: impl Fn(&mut RelayState)) -> Result<()> {
        let amend = |steps: &mut Steps| {
            steps.progress.relay.iter_mut().filter(|relay| relay.owner == self.owner).for_each(&change);
            let aborted = || LinkError::stopped("the link is aborted", "create it again");
            steps.stage.filter(|stage| *stage != Stage::Aborted).ok_or_else(aborted)
        };
        Steps::interject(&self.link.target, amend).await.map(drop)
    }

    fn tell(&self, line: &str) {
        self.told_at.set(Instant::now());
        (self.operator.tell)(line);
    }

    fn tell_now_and_then(&self, line: &str) {
        if self.told_at.get().elapsed() >= TELL_PAUSE {
            self.tell(line);
        }
    }
}
