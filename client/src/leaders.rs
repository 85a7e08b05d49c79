//! Tracks the leader of each broker name, from routes and from the leader hints in brokers'
//! responses.
//!
//! When both sources carry a Raft term, the higher term wins, so that a lagging name server cannot
//! send the client back to a dead leader. An address that has just failed is marked as suspect.
//! Requests then go to other members, which name the new leader or forward the request. Apache
//! RocketMQ has no terms, and its slaves do neither.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use ledgermq_protocol::route::{BrokerData, LEADER_ID};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long an address is avoided after a request to it has failed, provided that another address
/// is available.
const SUSPECT_FOR: Duration = Duration::from_millis(300);

/// How long a leader with a higher Raft term is preferred to one with a lower term, counted from
/// when the higher term was last reported. This exceeds a name server's maximum lag of 10 s. After
/// that time a lower term is accepted, because the cluster may have been recreated.
const TERM_HOLDS_FOR: Duration = Duration::from_secs(15);

/// Maximum number of recently failed addresses that are remembered.
const SUSPECTS_MAX: usize = 1_024;

/// The address and Raft term of a broker name's leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) addr: String,
    /// The leader's Raft term, if it was reported.
    pub(crate) term: Option<u64>,
}

#[derive(Debug)]
struct KnownGroup {
    leader: Option<Leader>,
    confirmed_at: Instant,
    /// The addresses of all members of the broker name, ordered by broker id, from the last route.
    members: Vec<String>,
    /// Whether the caller has chosen the leader, so that routes do not count.
    is_pinned: bool,
}

/// The known leader and members of each broker name. Tasks can subscribe to changes.
#[derive(Debug)]
pub(crate) struct Leaders {
    known: Mutex<HashMap<String, KnownGroup>>,
    suspects: Mutex<HashMap<String, Instant>>,
    changes: watch::Sender<u64>,
}

impl Leaders {
    pub(crate) fn new() -> Self {
        Self { known: Mutex::default(), suspects: Mutex::default(), changes: watch::Sender::new(0) }
    }

    /// Returns a watch that changes whenever a leader or a member list changes.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Returns the known leader of a broker name.
    pub(crate) fn leader(&self, broker_name: &str) -> Option<Leader> {
        self.known.lock().get(broker_name)?.leader.clone()
    }

    /// Records the members and the leader from a route. `term` is the term in which that leader
    /// registered.
    pub(crate) fn learn_route(&self, broker: &BrokerData, term: Option<u64>) {
        let addr = broker.broker_addrs.get(&LEADER_ID).cloned();
        let leader = addr.map(|addr| Leader { addr, term });
        let mut known = self.known.lock();
        let now = Instant::now();
        let entry = known.entry(broker.broker_name.clone()).or_insert_with(|| KnownGroup {
            leader: None,
            confirmed_at: now,
            members: Vec::new(),
            is_pinned: false,
        });
        if entry.is_pinned {
            return;
        }
        let members: Vec<String> = broker.broker_addrs.values().cloned().collect();
        if entry.members != members {
            entry.members = members;
            self.changed();
        }
        // If the route names no leader, keep the known leader, which is still the best guess.
        let Some(leader) = leader else { return };
        let outdated = match (&entry.leader, leader.term) {
            (Some(Leader { term: Some(held), .. }), Some(told)) => told < *held,
            // A name server's cluster info has no Raft terms. If it names the known leader, keep
            // that leader's term.
            (Some(Leader { term: Some(_), addr }), None) if *addr == leader.addr => return,
            // A leader that is reported without a Raft term counts as older than a known leader
            // with a term, until `TERM_HOLDS_FOR` has passed.
            (Some(Leader { term: Some(_), .. }), None) => true,
            _ => false,
        };
        if outdated && now.duration_since(entry.confirmed_at) < TERM_HOLDS_FOR {
            return;
        }
        entry.confirmed_at = now;
        self.replace(entry, leader);
    }

    /// Makes `addr` the leader and only member of a broker name, whatever later routes say.
    pub(crate) fn pin(&self, broker_name: &str, addr: &str) {
        let (leader, members) = (Some(Leader { addr: addr.to_owned(), term: None }), vec![addr.to_owned()]);
        let pinned = KnownGroup { leader: leader.clone(), confirmed_at: Instant::now(), members, is_pinned: true };
        if self.known.lock().insert(broker_name.to_owned(), pinned).is_none_or(|before| before.leader != leader) {
            self.changed();
        }
    }

    /// Records the leader that a follower's response names. Returns whether the leader's address
    /// has changed. A leader with an older Raft term is ignored. So is a leader whose address has
    /// just failed, unless its term is newer.
    pub(crate) fn learn_hint(&self, broker_name: &str, leader: Leader) -> bool {
        let mut known = self.known.lock();
        let Some(entry) = known.get_mut(broker_name) else { return false };
        let held_term = entry.leader.as_ref().and_then(|held| held.term);
        let is_older = matches!((held_term, leader.term), (Some(held), Some(told)) if told < held);
        let is_news = leader.term > held_term;
        if is_older || (!is_news && self.is_suspect(&leader.addr)) {
            return false;
        }
        if is_news {
            self.suspects.lock().remove(&leader.addr);
        }
        entry.confirmed_at = Instant::now();
        // If the follower reports a leader without a Raft term, keep the known term. A route with
        // that term can then still correct the leader.
        let term = leader.term.or(held_term);
        self.replace(entry, Leader { addr: leader.addr, term })
    }

    fn replace(&self, entry: &mut KnownGroup, leader: Leader) -> bool {
        let moved = entry.leader.as_ref().is_none_or(|held| held.addr != leader.addr);
        if entry.leader.as_ref() != Some(&leader) {
            entry.leader = Some(leader);
            self.changed();
        }
        moved
    }

    fn changed(&self) {
        self.changes.send_modify(|generation| *generation += 1);
    }

    /// Returns the addresses of all known leaders or, with `all_members`, of all known members.
    pub(crate) fn addresses(&self, all_members: bool) -> BTreeSet<String> {
        let known = self.known.lock();
        let mut addresses = BTreeSet::new();
        for entry in known.values() {
            addresses.extend(entry.leader.iter().map(|leader| leader.addr.clone()));
            if all_members {
                addresses.extend(entry.members.iter().cloned());
            }
        }
        addresses
    }

    /// Chooses the address for the next attempt: the leader, or another member if a request to the
    /// leader has just failed. `attempt` rotates through the other members.
    ///
    /// Apache RocketMQ's slaves are used only for pulls: they would answer other requests from
    /// their lagging copy, with wrong offsets and locks. An Apache RocketMQ master is recognised by
    /// having no Raft term. It gets all requests other than pulls, even right after a failure.
    pub(crate) fn choose(&self, broker_name: &str, attempt: u32, is_pull: bool) -> Option<String> {
        let known = self.known.lock();
        let entry = known.get(broker_name)?;
        let others_help = is_pull || entry.leader.as_ref().is_none_or(|leader| leader.term.is_some());
        let leader = entry.leader.as_ref().map(|leader| leader.addr.as_str());
        if let Some(leader) = leader
            && !(others_help && self.is_suspect(leader))
        {
            return Some(leader.to_owned());
        }
        let others: Vec<&str> = entry
            .members
            .iter()
            .map(String::as_str)
            .filter(|addr| Some(*addr) != leader && !self.is_suspect(addr))
            .collect();
        if others.is_empty() {
            return leader.or(entry.members.first().map(String::as_str)).map(str::to_owned);
        }
        Some(others[attempt as usize % others.len()].to_owned())
    }

    /// Marks `addr` to be avoided for a while, because a request to it got no response.
    pub(crate) fn suspect(&self, addr: &str) {
        let mut suspects = self.suspects.lock();
        let now = Instant::now();
        if suspects.len() >= SUSPECTS_MAX {
            suspects.retain(|_, until| *until > now);
        }
        if suspects.len() < SUSPECTS_MAX {
            suspects.insert(addr.to_owned(), now + SUSPECT_FOR);
        }
    }

    /// Stops avoiding `addr`, because it has responded.
    pub(crate) fn trust(&self, addr: &str) {
        let mut suspects = self.suspects.lock();
        if !suspects.is_empty() {
            suspects.remove(addr);
        }
    }

    fn is_suspect(&self, addr: &str) -> bool {
        self.suspects.lock().get(addr).is_some_and(|until| *until > Instant::now())
    }

    /// Waits until the broker name's known leader is not `addr`.
    pub(crate) async fn moved_away(&self, broker_name: &str, addr: &str) {
        let mut changes = self.changes();
        loop {
            changes.mark_unchanged();
            if self.leader(broker_name).is_some_and(|leader| leader.addr != addr) {
                return;
            }
            // `changed` cannot fail here, because `self` owns the watch's sender.
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(leader: Option<&str>, others: &[&str]) -> BrokerData {
        let mut broker = BrokerData { broker_name: "broker-a".to_owned(), ..BrokerData::default() };
        broker.broker_addrs.extend(leader.map(|addr| (0, addr.to_owned())));
        broker.broker_addrs.extend(others.iter().zip(1..).map(|(addr, id)| (id, (*addr).to_owned())));
        broker
    }

    fn hint(addr: &str, term: u64) -> Leader {
        Leader { addr: addr.to_owned(), term: Some(term) }
    }

    fn addr(leaders: &Leaders) -> Option<String> {
        leaders.leader("broker-a").map(|leader| leader.addr)
    }

    /// A lagging name server must not send the client back to the former leader that the client has
    /// just left.
    #[tokio::test(start_paused = true)]
    async fn terms_decide_between_route_and_hint() {
        let leaders = Leaders::new();
        leaders.learn_route(&route(Some("a:1"), &["b:1", "c:1"]), Some(4));
        assert!(leaders.learn_hint("broker-a", hint("b:1", 5)));
        leaders.learn_route(&route(Some("a:1"), &["b:1", "c:1"]), Some(4));
        assert_eq!(addr(&leaders).as_deref(), Some("b:1"));
        leaders.learn_route(&route(Some("a:1"), &[]), None);
        assert_eq!(addr(&leaders).as_deref(), Some("b:1"));
        assert!(!leaders.learn_hint("broker-a", hint("a:1", 4)), "a lagging broker's hint is ignored too");
        leaders.learn_route(&route(Some("c:1"), &["b:1"]), Some(6));
        assert_eq!(addr(&leaders).as_deref(), Some("c:1"));
    }

    /// A recreated cluster starts at term 1, so the old cluster's term must expire.
    #[tokio::test(start_paused = true)]
    async fn an_unconfirmed_term_fades() {
        let leaders = Leaders::new();
        leaders.learn_route(&route(Some("a:1"), &[]), Some(40));
        leaders.learn_route(&route(Some("b:1"), &[]), Some(1));
        assert_eq!(addr(&leaders).as_deref(), Some("a:1"));
        tokio::time::advance(TERM_HOLDS_FOR).await;
        leaders.learn_route(&route(Some("b:1"), &[]), Some(1));
        assert_eq!(addr(&leaders).as_deref(), Some("b:1"));
    }

    /// After a request to the leader has failed, requests go to other members, and responses that
    /// still name that leader are ignored.
    #[tokio::test(start_paused = true)]
    async fn the_others_are_asked_while_the_leader_is_suspected() {
        let leaders = Leaders::new();
        leaders.learn_route(&route(Some("a:1"), &["b:1", "c:1"]), Some(4));
        assert_eq!(leaders.choose("broker-a", 0, false).as_deref(), Some("a:1"));
        leaders.suspect("a:1");
        assert_eq!(leaders.choose("broker-a", 0, false).as_deref(), Some("b:1"));
        assert_eq!(leaders.choose("broker-a", 1, false).as_deref(), Some("c:1"));
        assert!(!leaders.learn_hint("broker-a", hint("a:1", 4)));
        leaders.suspect("b:1");
        leaders.suspect("c:1");
        assert_eq!(
            leaders.choose("broker-a", 0, false).as_deref(),
            Some("a:1"),
            "the leader is tried again when all members have failed"
        );
        assert!(leaders.learn_hint("broker-a", hint("b:1", 5)), "a hint with a newer term is followed immediately");
        assert_eq!(leaders.choose("broker-a", 0, false).as_deref(), Some("b:1"));
    }

    /// A route without broker id 0 (Apache RocketMQ during a failover) must not make the client
    /// forget the leader.
    #[tokio::test(start_paused = true)]
    async fn a_route_without_a_leader_keeps_the_known_one() {
        let leaders = Leaders::new();
        assert_eq!(leaders.choose("broker-a", 0, false), None);
        leaders.learn_route(&route(Some("a:1"), &[]), None);
        leaders.learn_route(&route(None, &["b:1"]), None);
        assert_eq!(leaders.choose("broker-a", 0, false).as_deref(), Some("a:1"));
        leaders.learn_route(&route(Some("b:1"), &[]), None);
        assert_eq!(leaders.choose("broker-a", 0, false).as_deref(), Some("b:1"));
    }

    /// After a failed attempt, only pulls may go to an Apache RocketMQ slave, whose offsets and
    /// locks may be stale.
    #[tokio::test(start_paused = true)]
    async fn slaves_without_terms_are_asked_for_messages_alone() {
        let leaders = Leaders::new();
        leaders.learn_route(&route(Some("a:1"), &["b:1"]), None);
        leaders.suspect("a:1");
        assert_eq!(leaders.choose("broker-a", 0, false).as_deref(), Some("a:1"));
        assert_eq!(leaders.choose("broker-a", 0, true).as_deref(), Some("b:1"));
        leaders.learn_route(&route(Some("a:1"), &["b:1"]), Some(4));
        assert_eq!(leaders.choose("broker-a", 0, false).as_deref(), Some("b:1"), "a follower, which forwards");
        leaders.learn_route(&route(Some("a:1"), &["b:1"]), None);
        assert_eq!(
            leaders.choose("broker-a", 0, false).as_deref(),
            Some("b:1"),
            "a route without a term keeps the known term"
        );
    }
}
