//! Finds what stands in the way of a move, each with its remedy.

use ledgermq_protocol::link::{Refused, Stage, Trial};
use ledgermq_protocol::names;
use ledgermq_protocol::topic::{MESSAGE_TYPE, QUEUES_PER_TOPIC_MAX, TopicConfig};
use serde::Serialize;

use crate::fence::KEEPS_TIMERS;
use crate::source::Broker;
use crate::target::Target;

/// The oldest release whose brokers change their name servers without a restart.
const VERSION_MIN: [u32; 3] = [4, 9, 4];

/// Something that prevents a move, or that needs work by hand.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Obstacle {
    /// The source's broker name. Absent if the obstacle concerns all of them.
    pub broker_name: Option<String>,
    /// Whether the move is impossible until the remedy is applied.
    pub blocks: bool,
    /// Whether a copy can begin, but a move through the relay needs the remedy.
    pub blocks_relay: bool,
    /// Whether the check could not judge a part of the source, which may hide further obstacles.
    pub is_unknown: bool,
    /// What is the matter.
    pub problem: String,
    /// What to do.
    pub remedy: String,
}

impl Obstacle {
    pub(crate) fn blocking(broker_name: &str, problem: impl Into<String>, remedy: &str) -> Obstacle {
        Obstacle { blocks: true, ..Obstacle::warning(broker_name, problem, remedy) }
    }

    pub(crate) fn warning(broker_name: &str, problem: impl Into<String>, remedy: &str) -> Obstacle {
        let (broker_name, problem, remedy) = (Some(broker_name.to_owned()), problem.into(), remedy.to_owned());
        Obstacle { broker_name, problem, remedy, ..Obstacle::default() }
    }

    pub(crate) fn unknown(broker_name: &str, problem: impl Into<String>, remedy: &str) -> Obstacle {
        Obstacle { is_unknown: true, ..Obstacle::warning(broker_name, problem, remedy) }
    }
}

/// A setting of the source, whether it blocks when it is on, what that means, and the remedy.
const SWITCHES: [(&str, bool, &str, &str); 7] = [
    ("enableLmq", true, "LedgerMQ has no light message queues", "consume their topic with a filter, and turn it off"),
    (
        "messageStorePlugIn",
        true,
        "messages may lie outside the CommitLog, as in a tiered store",
        "let the consumers finish those messages, and remove the plug-in",
    ),
    ("timerRocksDBEnable", true, "no request reads such timers", "turn it off, and wait until they have fired"),
    (
        "transRocksDBEnable",
        true,
        "no request reads such transactions",
        "turn it off, and let the producers decide them",
    ),
    (
        "popConsumerKVServiceEnable",
        true,
        "no request reads such pops",
        "let the consumers acknowledge them, and turn it off",
    ),
    (
        "aclEnable",
        false,
        "no request reads the accounts of ACL 1.0, and LedgerMQ has no whitelists",
        "run `ledgermq admin acl import plain_acl.yml --dry-run`, and read its notes",
    ),
    (
        "authenticationWhitelist",
        false,
        "some requests need no user, but LedgerMQ asks for one in each",
        "give every client a user",
    ),
];

/// A topic attribute, a value, and the remedy if the target refuses a topic with that value.
const ATTRIBUTES: [(&str, &str, &str); 3] = [
    ("cleanup.policy", "COMPACTION", "let its readers do without compaction"),
    ("queue.type", "BatchCQ", "send the batches to an ordinary topic"),
    (MESSAGE_TYPE, "LITE", "use a FIFO topic with message groups"),
];

/// Returns the obstacles of one broker name.
pub(crate) fn of_broker(name: &str, broker: &Broker, target: &Target) -> Vec<Obstacle> {
    let Some(version) = broker.version() else {
        let problem = format!("the broker runs {:?}, which is no release of RocketMQ", broker.release);
        return vec![Obstacle::blocking(name, problem, "give --source the name servers of RocketMQ")];
    };
    let mut found = Vec::new();
    let mut block = |problem: String, remedy: &str| found.push(Obstacle::blocking(name, problem, remedy));
    if version < VERSION_MIN {
        block(format!("release {} is too old", broker.release), "upgrade the broker to 4.9.4 or later");
    }
    if !names::is_broker_name(name) {
        block(
            "no Raft group can have this name".to_owned(),
            &format!("rename the broker: {}", names::BROKER_NAME_RULE),
        );
    }
    let group = target.groups.get(name);
    if let Some(group) = group.filter(|group| group.messages > 0 && group.copied_bytes.is_none()) {
        let problem = format!("the Raft group of this name already holds messages: {}", group.messages);
        block(
            problem,
            &format!(
                "the offsets of both sides would collide, so take each topic out of the Raft group with `ledgermq \
                 admin topic leave TOPIC --broker {name}`, or use a new LedgerMQ cluster"
            ),
        );
    }
    let missing_bytes = broker.log_bytes.saturating_sub(group.and_then(|group| group.copied_bytes).unwrap_or(0));
    if let Some(free_bytes) = target.free_bytes_min.filter(|free_bytes| *free_bytes < missing_bytes) {
        let (log_mib, free_mib) = (broker.log_bytes.div_ceil(1 << 20), free_bytes >> 20);
        block(format!("the log has {log_mib} MiB, and a node has {free_mib} MiB free"), "give each node a larger disk");
    }
    for topic in &broker.static_topics {
        found.push(of_topic(
            name,
            topic,
            format!("topic {topic:?} is static"),
            "send its messages to an ordinary topic",
        ));
    }
    for (key, blocks, meaning, remedy) in SWITCHES {
        if !matches!(broker.setting(key), "" | "false") {
            found.push(Obstacle { blocks, ..Obstacle::blocking(name, format!("{key} is set: {meaning}"), remedy) });
        }
    }
    found
}

/// Returns what prevents only a move through the relay. The name servers list `members` brokers
/// under the name, and the link knows `namesrvs` name servers.
pub(crate) fn of_relay(name: &str, broker: &Broker, members: usize, namesrvs: usize) -> Vec<Obstacle> {
    let (mut found, is_on) = (Vec::new(), |key| broker.setting(key) == "true");
    let mut block = |problem: String, remedy: &str| {
        let obstacle = Obstacle::blocking(name, format!("the relay cannot run: {problem}"), remedy);
        found.push(Obstacle { blocks: false, blocks_relay: true, ..obstacle });
    };
    let count = |key| broker.setting(key).split(';').filter(|item| !item.trim().is_empty()).count();
    match count("namesrvAddr") {
        0 => block("namesrvAddr is not set, so the old brokers would stay in the routes".to_owned(), "set it"),
        count if count > namesrvs => {
            block(format!("the broker has {count} name servers, and --source names {namesrvs}"), "name them all");
        }
        _ => {}
    }
    if is_on("enableDLegerCommitLog") && count("dLegerPeers") > members {
        let problem = format!("only {members} of {} DLedger members are up to be fenced", count("dLegerPeers"));
        block(problem, "start the others");
    }
    if is_on("timerWheelEnable") && !broker.settings.contains_key(KEEPS_TIMERS) {
        let problem = format!("release {} drops the timers that fall due behind a fence", broker.release);
        block(problem, "upgrade the broker to 5.3.2 or later");
    }
    if is_on("enablePopBufferMerge") {
        block("enablePopBufferMerge keeps open pops where no request reads them".to_owned(), "turn it off");
    }
    found
}

/// Returns why a broker name needs no further look: its link has left the stage of a mirror.
pub(crate) fn of_stage(name: &str, target: &Target) -> Option<Obstacle> {
    match target.groups.get(name)?.stage? {
        Stage::Promoted => {
            Some(Obstacle::warning(name, "it is promoted already, and is left out", "stop its old brokers"))
        }
        Stage::Aborting => {
            Some(Obstacle::blocking(name, "its copy is half deleted", "run `ledgermq admin link abort`"))
        }
        _ => None,
    }
}

/// Returns the refusals that are known of release 0.3.0, which cannot be asked.
pub(crate) fn surely_refused(trial: &Trial) -> Refused {
    let mut refused = Refused::default();
    for config in &trial.topics {
        let is_set = |(key, value, _): &(&str, &str, _)| config.attributes.get(*key).is_some_and(|set| set == value);
        let reason = if ATTRIBUTES.iter().any(is_set) {
            Some("an attribute is not supported".to_owned())
        } else if i64::from(config.read_queue_nums.max(config.write_queue_nums)) > i64::from(QUEUES_PER_TOPIC_MAX) {
            Some(format!("it has more than {QUEUES_PER_TOPIC_MAX} queues"))
        } else {
            names::check_topic(&config.topic_name).err().map(|error| error.to_string())
        };
        refused.topics.extend(reason.map(|reason| (config.topic_name.clone(), reason)));
    }
    for group in trial.groups.iter().map(|config| &config.group_name) {
        refused.groups.extend(names::check_group(group).err().map(|error| (group.clone(), error.to_string())));
    }
    refused
}

/// Returns the obstacle of a topic that cannot move. `remedy` must leave the topic movable.
pub(crate) fn of_topic(name: &str, topic: &str, problem: impl Into<String>, remedy: &str) -> Obstacle {
    Obstacle::blocking(name, problem, &format!("{remedy}, or add --leave-topic {topic}"))
}

/// Returns the obstacle of a topic whose settings the target refuses for this `reason`.
pub(crate) fn of_refused_topic(name: &str, config: &TopicConfig, reason: &str) -> Obstacle {
    let topic = &config.topic_name;
    let is_set = |(key, value, _): &(&str, &str, _)| config.attributes.get(*key).is_some_and(|set| set == value);
    match ATTRIBUTES.into_iter().find(is_set) {
        Some((key, value, remedy)) => of_topic(name, topic, format!("topic {topic:?} has {key}={value}"), remedy),
        None => {
            let problem = format!("LedgerMQ refuses topic {topic:?}: {reason}");
            of_topic(name, topic, problem, "change or delete the topic at the source")
        }
    }
}

/// Warns of a `brokerPermission` that denies these bits, of which the copied topics lose `omitted`.
pub(crate) fn of_permission(name: &str, broker: &Broker, denied: i32, omitted: i32) -> Option<Obstacle> {
    let (effect, remedy) = match denied {
        0 => return None,
        _ if denied == omitted => (
            "so its topics arrive with that permission",
            "to open them, set brokerPermission=6 before the promotion, or use updateTopicPerm after it",
        ),
        _ => (
            "and no other one is open. LedgerMQ has no such setting, so the promotion opens the topics",
            "give each topic that must stay closed a permission of its own, with updateTopicPerm",
        ),
    };
    let problem = format!("brokerPermission={} closes the broker name, {effect}", broker.setting("brokerPermission"));
    Some(Obstacle::warning(name, problem, remedy))
}

/// Warns if the logs fit only when no node holds all of them.
pub(crate) fn of_disks(log_bytes: u64, target: &Target) -> Option<Obstacle> {
    let free_mib = target.free_bytes_min.filter(|free_bytes| *free_bytes < log_bytes)? >> 20;
    Some(Obstacle {
        problem: format!("all logs have {} MiB, and a node has {free_mib} MiB free", log_bytes.div_ceil(1 << 20)),
        remedy: "give each node a larger disk, or add nodes so that each holds only some Raft groups".to_owned(),
        ..Obstacle::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::Group;

    type Change = fn(&mut Broker);

    fn plain() -> Broker {
        let settings = [("enableLmq", "false"), ("messageStorePlugIn", "")];
        Broker {
            release: "V5_4_0".to_owned(),
            settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            topics: [("T".to_owned(), TopicConfig::new("T", 4_096, 6))].into(),
            groups: [("g".to_owned(), Default::default())].into(),
            log_bytes: 1 << 20,
            ..Broker::default()
        }
    }

    /// A missed obstacle would lose messages in a move. A false one would prevent the move.
    #[test]
    fn each_obstacle_is_found_by_itself() {
        let groups = [("empty".to_owned(), Group::default())].into();
        let target = Target { groups, free_bytes_min: Some(1 << 20), is_upgrading: false };
        assert_eq!(of_broker("empty", &plain(), &target), []);
        assert_eq!(of_broker("a.b", &plain(), &target).len(), 1);
        let cases: [(Change, &str); 6] = [
            (|it| it.release = "V4_9_3".to_owned(), "too old"),
            (|it| it.release = "LedgerMQ-0.3.0".to_owned(), "no release of RocketMQ"),
            (|it| it.log_bytes += 1, "the log has 2 MiB, and a node has 1 MiB free"),
            (|it| it.static_topics = ["T".to_owned()].into(), "is static"),
            (|it| drop(it.settings.insert("enableLmq".to_owned(), "true".to_owned())), "enableLmq is set"),
            (|it| drop(it.settings.insert("messageStorePlugIn".to_owned(), "a.Tiered".to_owned())), "tiered"),
        ];
        for (change, words) in cases {
            let mut broker = plain();
            change(&mut broker);
            let found = of_broker("empty", &broker, &target);
            assert!(matches!(&found[..], [only] if only.blocks && only.problem.contains(words)), "{words}: {found:?}");
        }
        let blocks_in = |stage| {
            let groups = [("a".to_owned(), Group { stage: Some(stage), ..Group::default() })].into();
            of_stage("a", &Target { groups, free_bytes_min: None, is_upgrading: false }).map(|it| it.blocks)
        };
        assert_eq!([Stage::Mirror, Stage::Promoted, Stage::Aborting].map(blocks_in), [None, Some(false), Some(true)]);
        assert_eq!([1 << 20, 2 << 20].map(|bytes| of_disks(bytes, &target).map(|it| it.blocks)), [None, Some(false)]);
    }

    /// Each of these would lose messages, or leave an unfenced broker in the routes.
    #[test]
    fn each_obstacle_of_the_relay_is_found_by_itself() {
        let found = |settings: &str| {
            let mut broker = plain();
            let pairs = ["namesrvAddr=a:1;"].into_iter().chain(settings.split(' ')).filter_map(|it| it.split_once('='));
            broker.settings.extend(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
            Vec::from_iter(of_relay("a", &broker, 2, 1).into_iter().map(|obstacle| obstacle.problem))
        };
        assert_eq!(found("timerWheelEnable=true timerEnableRetryUntilSuccess=false dLegerPeers=a;b;c"), [""; 0]);
        for (settings, words) in [
            ("namesrvAddr=", "is not set"),
            ("namesrvAddr=a:1;b:1", "has 2 name servers"),
            ("enableDLegerCommitLog=true dLegerPeers=a;b;c", "only 2 of 3"),
            ("timerWheelEnable=true", "drops the timers"),
            ("enablePopBufferMerge=true", "open pops"),
        ] {
            assert!(matches!(&found(settings)[..], [only] if only.contains(words)), "{settings}");
        }
    }

    /// A script that tests the exit status of `check` must keep working against older nodes.
    #[test]
    fn the_known_refusals_of_an_older_target_are_found_without_it() {
        let mut compacted = TopicConfig::new("compacted", 1, 6);
        compacted.attributes.insert("cleanup.policy".to_owned(), "COMPACTION".to_owned());
        let others =
            [("plain", 4_096), ("wide", 4_097), ("a b", 1)].map(|(name, queues)| TopicConfig::new(name, queues, 6));
        let refused = surely_refused(&Trial { topics: [&others[..], &[compacted]].concat(), groups: Vec::new() });
        assert_eq!(Vec::from_iter(refused.topics.keys()), ["a b", "compacted", "wide"]);
    }
}
