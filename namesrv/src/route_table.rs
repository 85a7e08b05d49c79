//! The route table: the cluster and members of each broker name, the queues of each topic, and the
//! routes derived from them.
//!
//! Handlers pass in registrations, heartbeats, unregistrations and lost connections, and read
//! routes. A periodic sweep expires dead brokers. Each topic's response is cached ([`snapshot`])
//! until its content changes, so reads need only a shared lock. The table does no I/O and has no
//! clock: callers pass the time, in milliseconds since any fixed moment.
//!
//! ```text
//!  topic ──▶ broker name ──▶ queues, permission          as the leader registered them
//!                │
//!                ├──▶ leader slot ──▶ address of brokerId 0     (leader.rs: at most one)
//!                └──▶ members: address ──▶ id, group, version   (liveness.rs: how long)
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use ledgermq_protocol::extension::ListenerAddresses;
use ledgermq_protocol::topic::DataVersion;
use uuid::Uuid;

use crate::leader::{ClaimRefused, Epoch, GroupName, LeaderSlot};
use crate::liveness::{ConnectionId, LiveTable, MemberKey};
use crate::readiness::Readiness;
use restored::LowerClaims;
use snapshot::RouteSnapshot;
use stable::StableClaims;
use watchers::{TopicWatch, Watchers};

mod restored;
pub mod snapshot;
mod stable;
mod watchers;

/// Maximum number of members of one broker name, far more than any Raft group has.
const MEMBERS_PER_NAME_MAX: usize = 64;

/// The queues of a topic at one broker name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Queues {
    /// Number of readable queues.
    pub read: i32,
    /// Number of writable queues.
    pub write: i32,
    /// Permission bits: 4 read, 2 write, 1 inherit.
    pub perm: i32,
    /// The topic's system flag bits, passed on to clients.
    pub topic_sys_flag: i32,
}

/// The listener on which a request arrived, which selects the broker addresses in the response. 0
/// is the default listener; the named ones follow in the order passed to `RouteTable::new`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenerId(pub usize);

impl ListenerId {
    /// The default listener. Its clients are given the addresses with which the brokers have
    /// registered.
    pub const USUAL: ListenerId = ListenerId(0);
}

/// Which address a route has under brokerId 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderAddress {
    /// The leader's own address, for clients that watch their routes.
    Own,
    /// The group's stable address, if it has one. Clients that poll their routes get this.
    Stable,
}

/// The broker that sends a registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registrant {
    /// The broker name under which the broker registers.
    pub broker_name: String,
    /// The address that the registering broker advertises to clients.
    pub addr: String,
    /// The broker id; 0 claims leadership.
    pub broker_id: i64,
    /// The Raft group and term that the registering broker reports.
    pub epoch: Epoch,
    /// The connection on which the registration arrived.
    pub connection: ConnectionId,
    /// Time without further contact after which the broker expires, in milliseconds.
    pub timeout_ms: u64,
}

impl Registrant {
    fn key(&self) -> MemberKey {
        MemberKey { broker_name: self.broker_name.clone(), addr: self.addr.clone() }
    }
}

/// A broker's registration, parsed and validated.
#[derive(Debug, Clone)]
pub struct Registration {
    /// The registering broker.
    pub registrant: Registrant,
    /// The broker's alternative addresses, by listener name. A client that uses the name server's
    /// listener of that name is given that address.
    pub listeners: ListenerAddresses,
    /// Name of the RocketMQ cluster that the registering broker belongs to.
    pub cluster: String,
    /// RocketMQ's data version of the broker's topics, which changes whenever they do.
    pub data_version: DataVersion,
    /// The broker's topics. Ignored unless it is the leader.
    pub topics: Vec<(String, Queues)>,
    /// Whether the registration lists only changed topics, so that the broker's other topics are
    /// kept. Otherwise unlisted topics are removed.
    pub partial: bool,
    /// Number of Raft groups that the broker knows of; 0 if unknown.
    pub groups: usize,
}

/// The reason why a registration was refused. The routes are then unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegisterRefused {
    /// The registration as brokerId 0 was refused.
    #[error(transparent)]
    Claim(#[from] ClaimRefused),
    /// The registering follower belongs to a different Raft group than the one that owns the broker
    /// name.
    #[error(
        "the broker name belongs to group {held}, but the registering broker is in group {claimed}: give each Raft \
         group a name of its own"
    )]
    OtherGroup {
        /// The group that owns the broker name.
        held: GroupName,
        /// The registering broker's group.
        claimed: GroupName,
    },
    /// The broker name belongs to another cluster.
    #[error(
        "the broker name belongs to cluster {held}, not {claimed}: give the registering broker another broker \
        name or cluster name"
    )]
    OtherCluster {
        /// The cluster to which the broker name already belongs.
        held: String,
        /// The cluster named in the registration.
        claimed: String,
    },
    /// A leader registered only its changed topics, but the route table does not have the leader's
    /// other topics.
    #[error(
        "{addr} sent only its changed topics, but is not registered here as the leader of term {term}, so its other \
         topics are unknown: register all topics"
    )]
    PartialUnknown {
        /// Address of the leader whose partial registration is refused.
        addr: String,
        /// Raft term in the refused registration.
        term: u64,
    },
    /// A limit of this name server is reached.
    #[error("this name server holds at most {max} {what}: raise {key} in its config")]
    Full {
        /// What the name server has too many of, for example "broker addresses".
        what: &'static str,
        /// Maximum number of the items named by `what` that the name server holds.
        max: usize,
        /// The config key or quantity that the operator should raise.
        key: &'static str,
    },
}

/// The result of a heartbeat or data version query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeartbeatResult {
    /// The broker matches its entry in the route table, and its expiry was postponed. Holds the
    /// registered data version.
    Known(DataVersion),
    /// The broker's entry in the route table is missing or differs, so the broker must register
    /// again.
    Unknown,
}

#[derive(Debug)]
struct Member {
    broker_id: i64,
    group: Option<Uuid>,
    data_version: DataVersion,
    listeners: ListenerAddresses,
}

#[derive(Debug, Default)]
struct Broker {
    cluster: String,
    leader: LeaderSlot,
    /// Whether the holder of brokerId 0 has stepped down and no successor has registered yet. It
    /// stays in the route and forwards requests, because official clients drop the queues of a
    /// broker name without id 0.
    retiring: bool,
    members: BTreeMap<String, Member>,
    stable: StableClaims,
    topics: BTreeSet<String>,
    /// Whether topics of this broker name were removed from the routes although its leader may
    /// still have them. Only a registration of all topics clears this flag.
    incomplete: bool,
}

impl Broker {
    /// Adds or updates a member and returns its previous broker id. Keeps its addresses for named
    /// listeners.
    fn enter(&mut self, addr: String, broker_id: i64, group: Option<Uuid>, data_version: DataVersion) -> Option<i64> {
        let old = self.members.remove(&addr);
        let old_id = old.as_ref().map(|old| old.broker_id);
        let listeners = old.map(|old| old.listeners).unwrap_or_default();
        self.members.insert(addr, Member { broker_id, group, data_version, listeners });
        old_id
    }
}

#[derive(Debug)]
struct Topic {
    queues: BTreeMap<String, Queues>,
    /// The topic's cached routes, for each of the name server's listeners and each
    /// [`LeaderAddress`].
    snapshots: Box<[[OnceLock<Arc<RouteSnapshot>>; 2]]>,
}

impl Topic {
    fn new(listeners: usize) -> Self {
        Self { queues: BTreeMap::new(), snapshots: (0..listeners).map(|_| Default::default()).collect() }
    }

    /// Drops the cached routes after a change.
    fn invalidate(&mut self) {
        for snapshot in self.snapshots.as_flattened_mut() {
            snapshot.take();
        }
    }
}

/// Limits of the route table.
#[derive(Debug, Clone, Copy)]
pub struct TableLimits {
    /// Maximum number of broker addresses over all broker names.
    pub members_max: usize,
    /// Maximum number of topics.
    pub topics_max: usize,
    /// Maximum wait for all groups to register, in milliseconds from the first registration; 0
    /// disables the wait.
    pub ready_max_ms: u64,
}

/// A name server's registered brokers and topics, from which it builds routes.
#[derive(Debug)]
pub struct RouteTable {
    limits: TableLimits,
    /// Names of the additional addresses that this name server listens on (`listeners` in its
    /// config).
    listeners: Vec<String>,
    brokers: BTreeMap<String, Broker>,
    topics: HashMap<String, Topic>,
    live: LiveTable,
    /// Broker names whose write permission an operator has removed. An entry survives leader
    /// changes and the expiry of all members. At most `members_max` entries.
    read_only: BTreeSet<String>,
    /// The last Raft group and highest term of each broker name that has no live member. Used to
    /// refuse a deposed leader even after its successors have expired. Holds at most `members_max`
    /// entries; beyond that, one is evicted.
    last_terms: BTreeMap<String, (Uuid, u64)>,
    lower_claims: LowerClaims,
    readiness: Readiness,
    watchers: Watchers,
}

impl RouteTable {
    /// An empty table, for a name server with these named listeners.
    pub fn new(limits: TableLimits, listeners: Vec<String>) -> Self {
        Self {
            limits,
            listeners,
            brokers: BTreeMap::new(),
            topics: HashMap::new(),
            live: LiveTable::default(),
            read_only: BTreeSet::new(),
            last_terms: BTreeMap::new(),
            lower_claims: LowerClaims::default(),
            readiness: Readiness::new(limits.ready_max_ms),
            watchers: Watchers::default(),
        }
    }

    /// Starts watching the route of a topic, which need not exist yet.
    pub(crate) fn watch(&self, topic: &str) -> TopicWatch {
        self.watchers.watch(topic)
    }

    /// Applies a registration and returns the address of the broker name's leader afterwards.
    ///
    /// # Errors
    /// [`RegisterRefused`]; the routes are then unchanged, except that expired members were
    /// removed.
    pub fn register(&mut self, registration: Registration, now_ms: u64) -> Result<Option<String>, RegisterRefused> {
        self.expire(now_ms);
        self.lower_claims.dispute(&registration.registrant.broker_name, registration.registrant.epoch);
        self.check_bounds(&registration)?;
        let Registration { registrant, listeners, cluster, data_version, topics, partial, groups } = registration;
        let broker = self.brokers.get(&registrant.broker_name);
        if let Some(broker) = broker
            && broker.cluster != cluster
        {
            return Err(RegisterRefused::OtherCluster { held: broker.cluster.clone(), claimed: cluster });
        }
        let leads = registrant.broker_id == 0;
        // Accept a leader's partial registration only if its other topics are known. Apache
        // RocketMQ brokers are exempt: their registrations always count as partial, and they cannot
        // be asked for a full one.
        if leads && partial && registrant.epoch.group.is_some() {
            let holder = broker.filter(|broker| !broker.incomplete).and_then(|broker| broker.leader.holder());
            if holder.is_none_or(|holder| holder.addr != registrant.addr || holder.epoch != registrant.epoch) {
                return Err(RegisterRefused::PartialUnknown { addr: registrant.addr, term: registrant.epoch.term });
            }
        }
        let key = registrant.key();
        let timeout_ms = registrant.timeout_ms;
        let connection = registrant.connection;
        let name = registrant.broker_name.clone();
        let mut changed = if leads {
            self.rewind_if_restored(&registrant, now_ms);
            self.enter_leader(registrant, cluster, data_version)?
        } else {
            self.enter_follower(registrant, cluster, data_version)?
        };
        let member = self.brokers.get_mut(&name).and_then(|broker| broker.members.get_mut(&key.addr));
        let member = member.expect("just entered");
        changed |= member.listeners != listeners;
        member.listeners = listeners;
        if leads {
            self.replace_topics(&name, topics, partial);
        }
        // A leader that is back on a new connection is no longer reported to clients as possibly
        // down.
        changed |= self.live.touch(key, connection, timeout_ms, now_ms);
        if changed {
            self.broker_changed(&name);
        }
        self.readiness.expect(groups);
        self.check_readiness(now_ms);
        Ok(self.leader_of(&name).map(str::to_owned))
    }

    /// Handles a registered broker's heartbeat. It postpones expiry only if `role` matches the
    /// table, so a deposed leader cannot stay alive through heartbeats.
    pub fn heartbeat(
        &mut self,
        key: &MemberKey,
        role: Option<(i64, Epoch)>,
        connection: ConnectionId,
        now_ms: u64,
    ) -> HeartbeatResult {
        self.expire(now_ms);
        if let Some((_, epoch)) = role {
            self.lower_claims.dispute(&key.broker_name, epoch);
        }
        let Some(broker) = self.brokers.get(&key.broker_name) else { return HeartbeatResult::Unknown };
        let Some(member) = broker.members.get(&key.addr) else { return HeartbeatResult::Unknown };
        if let Some((broker_id, epoch)) = role {
            let holder = broker.leader.holder().filter(|holder| holder.addr == key.addr);
            let fits = match holder {
                Some(holder) => broker_id == 0 && holder.epoch == epoch,
                None => broker_id == member.broker_id && member.group == epoch.group,
            };
            if !fits {
                return HeartbeatResult::Unknown;
            }
        }
        let data_version = member.data_version;
        let needs_full_registration = broker.incomplete && broker.leader.is_held_by(&key.addr);
        let Some(timeout_ms) = self.live.timeout_ms(key) else { return HeartbeatResult::Unknown };
        if self.live.touch(key.clone(), connection, timeout_ms, now_ms) {
            self.broker_changed(&key.broker_name);
        }
        if needs_full_registration { HeartbeatResult::Unknown } else { HeartbeatResult::Known(data_version) }
    }

    /// Removes a broker that unregisters. Other members of its broker name are not affected.
    pub fn unregister(&mut self, key: &MemberKey, now_ms: u64) {
        self.expire(now_ms);
        if self.live.contains(key) {
            self.live.remove(key);
            self.drop_member(key);
            self.check_readiness(now_ms);
        }
    }

    /// Removes and returns the members of a broker name whose Raft group `must_go`.
    pub(crate) fn evict(&mut self, broker_name: &str, must_go: impl Fn(Uuid) -> bool) -> Vec<MemberKey> {
        let members = self.brokers.get(broker_name).into_iter().flat_map(|broker| &broker.members);
        let gone = members.filter(|(_, member)| member.group.is_some_and(&must_go));
        let gone: Vec<MemberKey> =
            gone.map(|(addr, _)| MemberKey { broker_name: broker_name.to_owned(), addr: addr.clone() }).collect();
        for key in &gone {
            self.live.remove(key);
            self.drop_member(key);
        }
        gone
    }

    /// Removes and returns the members whose timeout has passed without contact.
    pub fn expire(&mut self, now_ms: u64) -> Vec<MemberKey> {
        self.lower_claims.expire(now_ms);
        let expired = self.live.take_expired(now_ms);
        for key in &expired {
            self.drop_member(key);
        }
        self.check_readiness(now_ms);
        expired
    }

    /// Handles a closed broker connection and returns the brokers that used it. A leader among them
    /// is marked as possibly down. The brokers stay in the routes until they expire or are
    /// replaced, because official clients drop the queues of a broker name without a leader.
    pub fn lose_connection(&mut self, connection: ConnectionId) -> Vec<MemberKey> {
        let lost = self.live.lose_connection(connection);
        for key in &lost {
            if self.brokers.get(&key.broker_name).is_some_and(|broker| broker.leader.is_held_by(&key.addr)) {
                self.broker_changed(&key.broker_name);
            }
        }
        lost
    }

    /// Whether any broker is registered.
    pub fn is_empty(&self) -> bool {
        self.brokers.is_empty()
    }

    /// Whether every broker name has a leader.
    pub fn all_have_leaders(&self) -> bool {
        self.brokers.values().all(|broker| broker.leader.holder().is_some())
    }

    /// Whether the wait for all groups to register is over. Until then a route may be incomplete
    /// and must not be served.
    pub fn is_complete(&self) -> bool {
        self.readiness.is_ready()
    }

    /// Returns the number of broker names that belong to a Raft group. Apache RocketMQ brokers are
    /// not counted: they take up to 30 s to register.
    pub fn groups(&self) -> usize {
        self.brokers.values().filter(|broker| broker.leader.highest().is_some()).count()
    }

    /// Returns each broker name with the number of its registered addresses.
    pub(crate) fn member_counts(&self) -> impl Iterator<Item = (&str, usize)> {
        self.brokers.iter().map(|(name, broker)| (name.as_str(), broker.members.len()))
    }

    /// Returns the number of topics that have a route.
    pub(crate) fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// The address of brokerId 0 of a broker name.
    pub fn leader_of(&self, broker_name: &str) -> Option<&str> {
        self.brokers.get(broker_name)?.leader.holder().map(|holder| holder.addr.as_str())
    }

    /// Returns the cached route of a topic for clients of listener `at`, or `None` if no broker has
    /// the topic.
    pub fn route(&self, topic: &str, at: ListenerId) -> Option<Arc<RouteSnapshot>> {
        self.route_with(topic, at, LeaderAddress::Own)
    }

    /// Like [`Self::route`], with a choice of the leaders' addresses.
    pub fn route_with(&self, topic: &str, at: ListenerId, leaders: LeaderAddress) -> Option<Arc<RouteSnapshot>> {
        let topic = self.topics.get(topic)?;
        let cached = &topic.snapshots[at.0][leaders as usize];
        Some(Arc::clone(cached.get_or_init(|| Arc::new(self.snapshot(topic, at, leaders)))))
    }

    /// All topics, sorted.
    pub fn topic_names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.topics.keys().cloned().collect();
        names.sort();
        names
    }

    /// The clusters of the registered brokers.
    pub fn cluster_names(&self) -> BTreeSet<String> {
        self.brokers.values().map(|broker| broker.cluster.clone()).collect()
    }

    /// The topics of a cluster, sorted.
    pub fn topics_of_cluster(&self, cluster: &str) -> Vec<String> {
        let brokers = self.brokers.values().filter(|broker| broker.cluster == cluster);
        let topics: BTreeSet<&String> = brokers.flat_map(|broker| &broker.topics).collect();
        topics.into_iter().cloned().collect()
    }

    /// Removes a topic from the routes of one cluster or of all. The affected leaders must then
    /// register in full, which restores the topic if they still have it.
    pub fn forget_topic(&mut self, topic: &str, cluster: Option<&str>) {
        let Some(known) = self.topics.get(topic) else { return };
        let names: Vec<String> = known.queues.keys().cloned().collect();
        for name in names {
            let Some(broker) = self.brokers.get_mut(&name) else { continue };
            if cluster.is_none_or(|cluster| cluster == broker.cluster) {
                broker.topics.remove(topic);
                broker.incomplete = true;
                self.drop_queues(topic, &name);
            }
        }
    }

    /// Removes or restores the write permission of all queues of a broker name in the routes.
    /// Returns the number of its topics.
    ///
    /// # Errors
    /// [`RegisterRefused::Full`] if too many broker names are already read-only.
    pub fn set_read_only(&mut self, broker_name: &str, read_only: bool) -> Result<usize, RegisterRefused> {
        let Some(broker) = self.brokers.get(broker_name) else {
            // The read-only flag stays after all members of a broker name are gone, so clearing it
            // must work without any member.
            if !read_only {
                self.read_only.remove(broker_name);
            }
            return Ok(0);
        };
        let topics = broker.topics.len();
        let changed = if !read_only {
            self.read_only.remove(broker_name)
        } else if self.read_only.len() < self.limits.members_max || self.read_only.contains(broker_name) {
            self.read_only.insert(broker_name.to_owned())
        } else {
            let what = "read-only broker names";
            return Err(RegisterRefused::Full { what, max: self.limits.members_max, key: "members_max" });
        };
        if changed {
            self.broker_changed(broker_name);
        }
        Ok(topics)
    }

    fn check_bounds(&self, registration: &Registration) -> Result<(), RegisterRefused> {
        let key = registration.registrant.key();
        if !self.live.contains(&key) {
            if self.live.len() >= self.limits.members_max {
                let max = self.limits.members_max;
                return Err(RegisterRefused::Full { what: "broker addresses", max, key: "members_max" });
            }
            let members = self.brokers.get(&key.broker_name).map_or(0, |broker| broker.members.len());
            if members >= MEMBERS_PER_NAME_MAX {
                let max = MEMBERS_PER_NAME_MAX;
                return Err(RegisterRefused::Full {
                    what: "addresses of one broker name",
                    max,
                    key: "the number of names",
                });
            }
        }
        if registration.registrant.broker_id == 0 {
            let new = registration.topics.iter().filter(|(topic, _)| !self.topics.contains_key(topic)).count();
            if self.topics.len() + new > self.limits.topics_max {
                return Err(RegisterRefused::Full { what: "topics", max: self.limits.topics_max, key: "topics_max" });
            }
        }
        Ok(())
    }

    /// Lowers the remembered term of a Raft group to the registering leader's, once the group has
    /// turned out to be [`restored`] from an older copy.
    fn rewind_if_restored(&mut self, registrant: &Registrant, now_ms: u64) {
        let highest = match self.brokers.get_mut(&registrant.broker_name) {
            Some(broker) => broker.leader.highest_mut(),
            None => self.last_terms.get_mut(&registrant.broker_name),
        };
        if let Some((group, term)) = highest
            && registrant.epoch.group == Some(*group)
            && registrant.epoch.term < *term
            && self.lower_claims.has_lasted(registrant, now_ms)
        {
            *term = registrant.epoch.term;
        }
    }

    fn enter_leader(
        &mut self,
        registrant: Registrant,
        cluster: String,
        data_version: DataVersion,
    ) -> Result<bool, RegisterRefused> {
        let new = !self.brokers.contains_key(&registrant.broker_name);
        if new {
            // Try the registration as brokerId 0 on a copy of the leader record first, so that a
            // refusal leaves no empty broker name in the table.
            self.remembered(&registrant.broker_name).claim(&registrant.addr, registrant.epoch)?;
        }
        self.ensure_broker(&registrant.broker_name);
        let broker = self.brokers.get_mut(&registrant.broker_name).expect("just ensured");
        let taken = broker.leader.claim(&registrant.addr, registrant.epoch)?;
        let mut changed = new | taken.changed | std::mem::take(&mut broker.retiring);
        broker.cluster = cluster;
        let group = registrant.epoch.group;
        // Remove two kinds of brokers under this broker name: the previous leader, which has no
        // broker id until it registers again, and all brokers of other Raft groups.
        let gone: Vec<String> = broker
            .members
            .iter()
            .filter(|(addr, member)| taken.deposed.as_ref() == Some(*addr) || member.group != group)
            .map(|(addr, _)| addr.clone())
            .filter(|addr| *addr != registrant.addr)
            .collect();
        for addr in gone {
            broker.members.remove(&addr);
            self.live.remove(&MemberKey { broker_name: registrant.broker_name.clone(), addr });
            changed = true;
        }
        broker.enter(registrant.addr, 0, group, data_version);
        Ok(changed)
    }

    fn enter_follower(
        &mut self,
        registrant: Registrant,
        cluster: String,
        data_version: DataVersion,
    ) -> Result<bool, RegisterRefused> {
        let group = registrant.epoch.group;
        if let Some(broker) = self.brokers.get(&registrant.broker_name) {
            let owner = match broker.leader.holder() {
                Some(holder) => Some(holder.epoch.group),
                None => broker.members.values().next().map(|member| member.group),
            };
            let alone = broker.members.keys().all(|addr| *addr == registrant.addr);
            if let Some(held) = owner
                && held != group
                && !alone
            {
                return Err(RegisterRefused::OtherGroup { held: GroupName(held), claimed: GroupName(group) });
            }
        }
        if group.is_some()
            && let Some(broker) = self.brokers.get_mut(&registrant.broker_name)
            && broker
                .leader
                .holder()
                .is_some_and(|holder| holder.addr == registrant.addr && holder.epoch.group == group)
        {
            return Ok(!std::mem::replace(&mut broker.retiring, true));
        }
        let new = !self.brokers.contains_key(&registrant.broker_name);
        self.ensure_broker(&registrant.broker_name);
        let broker = self.brokers.get_mut(&registrant.broker_name).expect("just ensured");
        broker.cluster = cluster;
        let mut changed = new | broker.leader.release(&registrant.addr);
        // A broker id maps to one address, so a follower with a new address replaces its old entry.
        // This never removes the leader, whose id is 0.
        let replaced = broker
            .members
            .iter()
            .find(|(addr, member)| member.broker_id == registrant.broker_id && **addr != registrant.addr)
            .map(|(addr, _)| addr.clone());
        if let Some(addr) = replaced {
            broker.members.remove(&addr);
            self.live.remove(&MemberKey { broker_name: registrant.broker_name.clone(), addr });
            changed = true;
        }
        let old_id = broker.enter(registrant.addr, registrant.broker_id, group, data_version);
        Ok(changed || old_id != Some(registrant.broker_id))
    }

    fn remembered(&self, broker_name: &str) -> LeaderSlot {
        LeaderSlot::remembering(self.last_terms.get(broker_name).copied())
    }

    fn ensure_broker(&mut self, broker_name: &str) {
        if !self.brokers.contains_key(broker_name) {
            let leader = self.remembered(broker_name);
            self.last_terms.remove(broker_name);
            self.brokers.insert(broker_name.to_owned(), Broker { leader, ..Broker::default() });
        }
    }

    fn replace_topics(&mut self, broker_name: &str, topics: Vec<(String, Queues)>, partial: bool) {
        let mut gone = BTreeSet::new();
        if let Some(broker) = self.brokers.get_mut(broker_name) {
            // The broker name's topics are complete again. While they are incomplete, `register`
            // accepts only registrations that list all topics, as those of Apache RocketMQ brokers
            // do.
            broker.incomplete = false;
            if !partial {
                gone = std::mem::take(&mut broker.topics);
            }
        }
        for (name, queues) in topics {
            gone.remove(&name);
            let listeners = self.listeners.len() + 1;
            let topic = self.topics.entry(name.clone()).or_insert_with(|| Topic::new(listeners));
            if topic.queues.insert(broker_name.to_owned(), queues) != Some(queues) {
                topic.invalidate();
                self.watchers.wake(&name);
            }
            if let Some(broker) = self.brokers.get_mut(broker_name) {
                broker.topics.insert(name);
            }
        }
        for name in gone {
            self.drop_queues(&name, broker_name);
        }
    }

    fn drop_queues(&mut self, topic_name: &str, broker_name: &str) {
        let Some(topic) = self.topics.get_mut(topic_name) else { return };
        if topic.queues.remove(broker_name).is_some() {
            topic.invalidate();
            self.watchers.wake(topic_name);
        }
        if topic.queues.is_empty() {
            self.topics.remove(topic_name);
        }
    }

    /// Removes a member from its broker name, and the broker name itself if that was its last
    /// member.
    fn drop_member(&mut self, key: &MemberKey) {
        let Some(broker) = self.brokers.get_mut(&key.broker_name) else { return };
        broker.members.remove(&key.addr);
        if broker.leader.release(&key.addr) {
            broker.retiring = false;
        }
        if broker.members.is_empty() {
            let topics = std::mem::take(&mut broker.topics);
            let highest = broker.leader.highest();
            for topic in topics {
                self.drop_queues(&topic, &key.broker_name);
            }
            self.brokers.remove(&key.broker_name);
            if let Some(highest) = highest {
                if self.last_terms.len() >= self.limits.members_max {
                    self.last_terms.pop_first();
                }
                self.last_terms.insert(key.broker_name.clone(), highest);
            }
        } else {
            self.broker_changed(&key.broker_name);
        }
    }

    /// Checks whether the wait for all Raft groups to register has ended, and if so wakes all route
    /// watches (long polls).
    fn check_readiness(&mut self, now_ms: u64) {
        if self.brokers.is_empty() {
            // No broker is left, so wait for all Raft groups to register again, as after a start.
            // The brokers may only be unreachable, and will then return one by one.
            self.readiness = Readiness::new(self.limits.ready_max_ms);
        } else if !self.is_complete() && self.readiness.look(self.groups(), self.all_have_leaders(), now_ms) {
            self.watchers.wake_all();
        }
    }

    /// Drops the cached routes of all topics of this broker name and wakes their watches.
    fn broker_changed(&mut self, broker_name: &str) {
        let Some(broker) = self.brokers.get(broker_name) else { return };
        for topic in &broker.topics {
            self.watchers.wake(topic);
            if let Some(topic) = self.topics.get_mut(topic) {
                topic.invalidate();
            }
        }
    }
}

#[cfg(test)]
mod tests;
