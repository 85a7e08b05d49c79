//! Notices when clients of several namespaces use one topic.
//!
//! A namespace is a label beside the names: `setNamespaceV2` of a Remoting client, or
//! `setNamespace` of a gRPC client. RocketMQ ignores the label, so such clients consume each
//! other's messages. Keeping them apart would separate clients that talk to each other today.
//!
//! With `one_namespace_per_topic`, a topic refuses all namespaces but its owner. The owner is an
//! attribute of the topic, so a change of leader cannot hand the topic to another namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_catalogue::{Item, Rows};
use ledgermq_net::log_gate::LogGate;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{Command, PutTopic};
use ledgermq_state::stamp::Refusal;
use parking_lot::Mutex;

use super::Replica;
use super::catalogue::StoredRows;

/// The header field in which a Remoting request names its namespace.
pub const NAMESPACE_FIELD: &str = "ns";

/// The topic attribute that names the owning namespace.
pub(crate) const OWNER: &str = "namespace";

/// Time after its last request at which a namespace no longer counts as using a topic.
const USED_FOR: Duration = Duration::from_secs(3_600);

/// Minimum time between two log lines about the same topic.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// Limits of the table, which takes at most 12 MiB. Further topics and namespaces go unreported.
const TOPICS_MAX: usize = 10_000;
const NAMESPACES_PER_TOPIC_MAX: usize = 3;

/// How often, and at which interval, a claim looks for a topic that its request creates.
const CREATION_LOOKS: u32 = 20;
const CREATION_PAUSE: Duration = Duration::from_millis(50);

/// Number of leading bytes by which namespaces are told apart.
pub const NAMESPACE_LEN_MAX: usize = 255;

/// The namespaces that have recently used each topic on this replica.
#[derive(Debug, Default)]
pub(crate) struct Namespaces {
    table: Mutex<Table>,
    /// The topics whose owners are being written to the log, at most [`TOPICS_MAX`].
    claims: Mutex<BTreeSet<String>>,
}

#[derive(Debug, Default)]
struct Table {
    topics: BTreeMap<String, Users>,
    swept_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Users {
    /// Each namespace with the time of its last request, in the order of their first requests.
    namespaces: Vec<(Arc<str>, Instant)>,
    logged_at: Option<Instant>,
}

/// What the table knows about a topic after a request.
struct Noted {
    /// The namespace that used the topic first.
    first: Arc<str>,
    /// The topic's namespaces as text, if there are several and a log line is due.
    for_log: Option<String>,
}

impl Users {
    fn forget_idle(&mut self, now: Instant) {
        self.namespaces.retain(|(_, at)| now.saturating_duration_since(*at) < USED_FOR);
    }

    /// Lists the namespaces if there are several. They are sorted, so that `health` can merge the
    /// reports of all Raft groups.
    fn shared_by(&self) -> Option<String> {
        let mut names: Vec<_> = self.namespaces.iter().map(|(name, _)| quoted(name)).collect();
        names.sort();
        (names.len() > 1).then(|| names.join(" and "))
    }
}

impl Namespaces {
    fn note(&self, topic: &str, namespace: &str, now: Instant) -> Noted {
        let is_due = |last: Option<Instant>| last.is_none_or(|at| now.saturating_duration_since(at) >= LOG_PAUSE);
        let mut table = self.table.lock();
        if !table.topics.contains_key(topic) {
            if table.topics.len() == TOPICS_MAX && is_due(table.swept_at) {
                table.sweep(now);
            }
            if table.topics.len() == TOPICS_MAX {
                return Noted { first: namespace.into(), for_log: None };
            }
            table.topics.insert(topic.to_owned(), Users::default());
        }
        let users = table.topics.get_mut(topic).expect("the topic was just entered");
        users.forget_idle(now);
        match users.namespaces.iter().position(|(name, _)| **name == *namespace) {
            Some(known) => users.namespaces[known].1 = now,
            None if users.namespaces.len() < NAMESPACES_PER_TOPIC_MAX => users.namespaces.push((namespace.into(), now)),
            None => {}
        }
        let is_for_log = users.namespaces.len() > 1 && is_due(users.logged_at);
        if is_for_log {
            users.logged_at = Some(now);
        }
        Noted { first: Arc::clone(&users.namespaces[0].0), for_log: is_for_log.then(|| users.shared_by()).flatten() }
    }

    /// Returns at most `max` topics that several namespaces use, each with the list of those.
    fn shared(&self, max: usize, now: Instant) -> Vec<(String, String)> {
        let mut table = self.table.lock();
        table.sweep(now);
        let shared = table.topics.iter().filter(|(_, users)| users.namespaces.len() > 1);
        shared.filter_map(|(topic, users)| Some((topic.clone(), users.shared_by()?))).take(max).collect()
    }
}

impl Table {
    fn sweep(&mut self, now: Instant) {
        self.swept_at = Some(now);
        self.topics.retain(|_, users| {
            users.forget_idle(now);
            !users.namespaces.is_empty()
        });
    }
}

impl Replica {
    /// Records that a client of `namespace` sends to or consumes `topic`. Refuses the client if the
    /// topic belongs to another namespace.
    pub fn admit_namespace(self: &Arc<Self>, topic: &str, namespace: &str) -> Result<(), Refusal> {
        static LINES: LogGate = LogGate::new();
        // All clients share the system's topics, such as the one for traces. Retry and dead-letter
        // topics follow their consumer group. The handler refuses an invalid name.
        if names::is_system_topic(topic) || names::is_group_topic(topic) || names::check_topic(topic).is_err() {
            return Ok(());
        }
        let namespace = &namespace[..namespace.floor_char_boundary(NAMESPACE_LEN_MAX)];
        let Noted { first, for_log } = self.clients.namespaces.note(topic, namespace, Instant::now());
        let verdict = match self.config().rules().one_namespace_per_topic {
            true => self.check_owner(topic, namespace, &first),
            false => Ok(()),
        };
        if let Some(namespaces) = for_log
            && let Some(held_back) = LINES.pass()
        {
            let problem = self.describe_sharing(topic, &namespaces);
            tracing::warn!(broker_name = %self.identity().broker_name, held_back, "{problem}");
        }
        verdict
    }

    fn check_owner(self: &Arc<Self>, topic: &str, namespace: &str, first: &str) -> Result<(), Refusal> {
        let owner = match self.owner_of(topic) {
            Some(owner) => owner,
            // Only the leader chooses an owner. A follower may have seen other clients first.
            None if !self.serves() => return Ok(()),
            None => {
                // Follow the topic's other Raft groups, so that one namespace gets all its queues.
                let others = self.neighbours.now();
                let copies = StoredRows(self.tables()).entry(&Item::Topic(topic.to_owned())).topics();
                let elsewhere = copies.iter().filter(|(group, _)| **group != self.identity().broker_name);
                let recorded = elsewhere.filter_map(|(_, copy)| copy.attributes.get(OWNER).cloned());
                // A claim reaches this node's other replicas before it reaches the catalogue.
                let unreported = others.iter().filter(|it| it.is_in_service()).filter_map(|it| it.owner_of(topic));
                let owner = unreported.chain(recorded).next();
                let owner = owner.unwrap_or_else(|| first.to_owned());
                self.claim(topic, &owner);
                owner
            }
        };
        if owner == namespace {
            return Ok(());
        }
        let remark = format!(
            "topic {topic} belongs to the namespace {}, so one_namespace_per_topic refuses the namespace {}: give each \
             namespace a topic of its own",
            quoted(&owner),
            quoted(namespace)
        );
        Err(Refusal::new(ResponseCode::NO_PERMISSION, remark))
    }

    fn owner_of(&self, topic: &str) -> Option<String> {
        self.tables().topic(topic)?.settings().attributes.get(OWNER).cloned()
    }

    /// Starts to store `owner` in the topic's attributes. If that fails, a later request tries
    /// again.
    fn claim(self: &Arc<Self>, topic: &str, owner: &str) {
        let mut claims = self.clients.namespaces.claims.lock();
        if claims.len() == TOPICS_MAX || !claims.insert(topic.to_owned()) {
            return;
        }
        drop(claims);
        let (replica, topic, owner) = (Arc::clone(self), topic.to_owned(), owner.to_owned());
        tokio::spawn(async move {
            for _ in 0..CREATION_LOOKS {
                if replica.tables().topic(&topic).is_some() {
                    break;
                }
                tokio::time::sleep(CREATION_PAUSE).await;
            }
            let _change = replica.topic_locks.lock(&[topic.as_str()]).await;
            replica.catch_up().await;
            let settings = replica.tables().topic(&topic).map(|topic| topic.settings().clone());
            if let Some(mut settings) = settings.filter(|settings| !settings.attributes.contains_key(OWNER)) {
                settings.attributes.insert(OWNER.to_owned(), owner);
                let put = Command::PutTopic(PutTopic { topic: topic.clone(), settings, replace: true });
                replica.log.call(replica.noted(put, Default::default())).await;
                // The topic's next change reads the applied state, and would drop the owner.
                replica.catch_up().await;
            }
            replica.clients.namespaces.claims.lock().remove(&topic);
        });
    }

    /// Describes at most `max` topics that several namespaces have used in the last hour.
    pub(crate) fn shared_topics(&self, max: usize) -> Vec<String> {
        let shared = self.clients.namespaces.shared(max, Instant::now());
        shared.iter().map(|(topic, namespaces)| self.describe_sharing(topic, namespaces)).collect()
    }

    fn describe_sharing(&self, topic: &str, namespaces: &str) -> String {
        let effect = match (self.config().rules().one_namespace_per_topic, self.owner_of(topic)) {
            (true, Some(owner)) => format!("only {} is served", quoted(&owner)),
            (true, None) => "only the first of them is served".to_owned(),
            (false, _) => "they get each other's messages unless one_namespace_per_topic is set".to_owned(),
        };
        format!("the namespaces {namespaces} use topic {topic}, and {effect}: give each namespace a topic of its own")
    }
}

/// Quotes a client's text for a log line or a terminal.
fn quoted(namespace: &str) -> String {
    format!("{:?}", format!("{namespace:.64}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_that_has_left_is_forgotten() {
        let (namespaces, start) = (Namespaces::default(), Instant::now());
        let logged = |namespace, after| namespaces.note("T", namespace, start + after).for_log;
        assert_eq!([logged("test", Duration::ZERO), logged("test", Duration::ZERO)], [None, None]);
        assert_eq!(logged("prod\n", Duration::ZERO).unwrap(), r#""prod\n" and "test""#);
        assert_eq!([logged("test", LOG_PAUSE / 2).is_some(), logged("test", LOG_PAUSE).is_some()], [false, true]);
        assert_eq!(namespaces.shared(9, start + LOG_PAUSE).len(), 1);
        assert_eq!(namespaces.shared(9, start + USED_FOR), []);
    }

    /// Clients choose both names, so the table must not grow with them.
    #[test]
    fn the_table_is_bounded() {
        let (namespaces, start) = (Namespaces::default(), Instant::now());
        for n in 0..TOPICS_MAX + 9 {
            namespaces.note("T", &n.to_string(), start);
            namespaces.note(&n.to_string(), "prod", start);
        }
        let sizes = || {
            let table = namespaces.table.lock();
            (table.topics.len(), table.topics.values().map(|users| users.namespaces.len()).max())
        };
        assert_eq!(sizes(), (TOPICS_MAX, Some(NAMESPACES_PER_TOPIC_MAX)));
        namespaces.note("Later", "prod", start + USED_FOR);
        assert_eq!(sizes(), (1, Some(1)));
    }
}
