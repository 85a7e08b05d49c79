//! What one round of answers and the calls show: who has answered, which seed this node is, and
//! whether the nodes are fit to form a cluster together.

use uuid::Uuid;

use super::answer::{Calls, Heard, Round, Silence, Standing};
use super::plant::{self, Bug};
use super::record::{Promise, Record};
use super::settings::Settings;
use super::wait::Wait;

/// Maximum difference between the clocks of two new members. A cluster stamps its first messages
/// and timers with these clocks, and cannot take a time back.
const CLOCK_SPREAD_MAX_MS: u64 = 5 * 60_000;

/// One node's view after a round.
pub(super) struct View<'a> {
    pub(super) settings: &'a Settings,
    /// Id of this process.
    pub(super) run: Uuid,
    pub(super) round: &'a Round,
    /// The calls of running nodes. `None` until this node has listened long enough.
    pub(super) calls: Option<&'a Calls>,
}

/// A running member of some cluster: a seed that has answered, or a node that has called.
pub(super) struct Living<'a> {
    /// The seed's entry in `seeds`, or the caller's client address.
    pub(super) address: String,
    pub(super) is_seed: bool,
    pub(super) name: Option<&'a str>,
    pub(super) cluster: &'a str,
    pub(super) cluster_id: Uuid,
    pub(super) client: Option<&'a str>,
    pub(super) founded_by_seeds: bool,
    clock_ahead_ms: i64,
}

impl<'a> Living<'a> {
    fn of(heard: &'a Heard, seed: Option<String>) -> Option<Living<'a>> {
        let Standing::Living { name, cluster, cluster_id, client, founded_by_seeds, .. } = &heard.answer.standing
        else {
            return None;
        };
        Some(Living {
            is_seed: seed.is_some(),
            address: seed.or_else(|| Some(client.as_ref()?.escape_debug().to_string())).unwrap_or_default(),
            name: name.as_deref(),
            cluster,
            cluster_id: *cluster_id,
            client: client.as_deref(),
            founded_by_seeds: *founded_by_seeds,
            clock_ahead_ms: heard.clock_ahead_ms,
        })
    }

    /// Returns words such as "seed a:10912".
    pub(super) fn title(&self) -> String {
        format!("{} {}", if self.is_seed { "seed" } else { "member" }, self.address)
    }
}

impl View<'_> {
    /// Checks that the founders are different nodes whose clocks agree.
    pub(super) fn check_founders(&self, record: &Record, all: &[&Heard]) -> Result<(), Wait> {
        let (seeds, promises) = (&record.terms.seeds, &record.promises);
        for (a, b) in pairs(promises.len()) {
            if promises[a].id == promises[b].id {
                return Err(Wait::SameFolder(self.seed(a), self.seed(b)));
            }
            if promises[a].name == promises[b].name {
                return Err(Wait::SameName(self.seed(a), self.seed(b), promises[a].name.clone()));
            }
            let clients = |at: usize| promises[at].clients.iter().map(move |client| client.at(&seeds[at]));
            if let Some(address) = clients(a).find(|ours| clients(b).any(|theirs| theirs == *ours)) {
                return Err(Wait::SameClientAddress(self.seed(a), self.seed(b), address));
            }
        }
        self.check_clocks(promises, all)
    }

    fn check_clocks(&self, promises: &[Promise], all: &[&Heard]) -> Result<(), Wait> {
        let mut clocks: Vec<(i64, usize)> = all.iter().map(|heard| heard.clock_ahead_ms).zip(0..).collect();
        clocks.sort_unstable();
        let (first, median, last) = (clocks[0], clocks[clocks.len() / 2], clocks[clocks.len() - 1]);
        if last.0.abs_diff(first.0) <= CLOCK_SPREAD_MAX_MS {
            return Ok(());
        }
        // Blame the clock that is farthest from the median, so that all nodes name the same seed.
        let is_ahead = last.0.abs_diff(median.0) > median.0.abs_diff(first.0);
        let (wrong, others) = if is_ahead { (last, &clocks[..clocks.len() - 1]) } else { (first, &clocks[1..]) };
        let other = others.iter().min_by_key(|(_, at)| *at).expect("two clocks differ");
        Err(Wait::Clock {
            seed: self.seed(wrong.1),
            name: promises[wrong.1].name.clone(),
            offset: clock_offset(wrong.0.abs_diff(other.0), is_ahead),
            other: self.seed(other.1),
        })
    }

    /// Checks this node's name and clock against the running members of the cluster to join.
    pub(super) fn check_newcomer(&self, cluster_id: Uuid) -> Result<(), Wait> {
        let mut clocks = Vec::new();
        for member in self.living().into_iter().filter(|it| it.cluster_id == cluster_id) {
            if member.name == Some(self.settings.home.name.as_str()) {
                return Err(Wait::NameTaken { member: member.title(), name: self.settings.home.name.clone() });
            }
            clocks.push((member.title(), member.clock_ahead_ms));
        }
        // One member with a wrong clock must not keep a good node out.
        match clocks.first() {
            Some((member, ahead_ms)) if clocks.iter().all(|(_, ms)| ms.unsigned_abs() > CLOCK_SPREAD_MAX_MS) => {
                let offset = clock_offset(ahead_ms.unsigned_abs(), *ahead_ms < 0);
                Err(Wait::OwnClock { offset, member: member.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Returns the answers of all seeds, if each seed has answered and is a process of its own.
    pub(super) fn all_seeds(&self) -> Result<Vec<&Heard>, Wait> {
        let silent = self.round.iter().enumerate().filter_map(|(at, it)| Some((self.seed(at), it.clone().err()?)));
        let silent: Vec<(String, Silence)> = silent.collect();
        if silent.len() == self.round.len() {
            return Err(Wait::AllSilent(silent));
        }
        if !silent.is_empty() {
            return Err(Wait::Silent(silent));
        }
        let all: Vec<&Heard> = self.round.iter().flatten().collect();
        match pairs(all.len()).find(|(a, b)| all[*a].answer.run == all[*b].answer.run) {
            Some((a, b)) => Err(Wait::OneNode(self.seed(a), self.seed(b))),
            None => Ok(all),
        }
    }

    /// Returns the first position in `seeds` at which this process has answered.
    pub(super) fn found_at(&self) -> Option<usize> {
        self.heard().find(|(_, heard)| heard.answer.run == self.run).map(|(at, _)| at)
    }

    /// Returns the living seeds, and then the members that have called.
    pub(super) fn living(&self) -> Vec<Living<'_>> {
        let calls = self.calls.filter(|_| !plant::on(Bug::CallsIgnored));
        let callers = calls.into_iter().flat_map(|calls| &calls.members).filter_map(|heard| Living::of(heard, None));
        let mut callers: Vec<Living<'_>> = callers.collect();
        // A fixed order keeps the node's sentence the same.
        callers.sort_by(|a, b| a.address.cmp(&b.address));
        self.heard().filter_map(|(at, heard)| Living::of(heard, Some(self.seed(at)))).chain(callers).collect()
    }

    /// Returns the calls, once every running member has had the time to call (invariant B4).
    pub(super) fn all_calls(&self) -> Result<&Calls, Wait> {
        static NONE: Calls = Calls { members: Vec::new(), stranger: None };
        self.calls.or(plant::on(Bug::NoListening).then_some(&NONE)).ok_or(Wait::Listening)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = (usize, &Standing)> {
        self.heard().filter(|(_, heard)| heard.answer.run != self.run).map(|(at, heard)| (at, &heard.answer.standing))
    }

    pub(super) fn answers(&self) -> impl Iterator<Item = (usize, &Standing)> {
        self.heard().map(|(at, heard)| (at, &heard.answer.standing))
    }

    pub(super) fn heard(&self) -> impl Iterator<Item = (usize, &Heard)> {
        self.round.iter().enumerate().filter_map(|(at, result)| Some((at, result.as_ref().ok()?)))
    }

    pub(super) fn standing(&self, at: usize) -> Option<&Standing> {
        self.round[at].as_ref().ok().map(|heard| &heard.answer.standing)
    }

    pub(super) fn seed(&self, at: usize) -> String {
        self.settings.terms.seeds[at].clone()
    }
}

/// Returns words such as "24 hours ahead of". They are rounded, so that they stay the same from
/// round to round.
fn clock_offset(distance_ms: u64, is_ahead: bool) -> String {
    let minutes = distance_ms.saturating_add(30_000) / 60_000;
    let direction = if is_ahead { "ahead of" } else { "behind" };
    if minutes < 120 {
        format!("{minutes} minutes {direction}")
    } else {
        format!("{} hours {direction}", (minutes + 30) / 60)
    }
}

/// Returns each pair of positions below `count` once.
fn pairs(count: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..count).flat_map(move |a| (a + 1..count).map(move |b| (a, b)))
}
