//! Aliases that let `mqadmin` users call admin commands by their RocketMQ names. The options remain
//! LedgerMQ's; `-n`, `-g` and `-t` are the same in both tools.

use std::ffi::OsString;

use crate::identity;

/// Each `mqadmin` command name with the equivalent `ledgermq admin` subcommand.
const NAMES: &[(&str, &[&str])] = &[
    ("brokerConsumeStats", &["offset", "show"]),
    ("brokerStatus", &["stats"]),
    ("cloneGroupOffset", &["offset", "clone"]),
    ("clusterList", &["cluster"]),
    ("consumerConnection", &["client", "list"]),
    ("consumerProgress", &["offset", "show"]),
    ("createUser", &["user", "create"]),
    ("deleteAcl", &["acl", "remove"]),
    ("deleteSubGroup", &["subscription", "delete"]),
    ("deleteTopic", &["topic", "delete"]),
    ("deleteUser", &["user", "delete"]),
    ("electMaster", &["raft", "transfer"]),
    ("getAcl", &["acl", "list"]),
    ("getBrokerConfig", &["config"]),
    ("getBrokerEpoch", &["raft", "history"]),
    ("getConsumerConfig", &["subscription", "list"]),
    ("getUser", &["user", "show"]),
    ("haStatus", &["raft", "status"]),
    ("listAcl", &["acl", "list"]),
    ("listUser", &["user", "list"]),
    ("printMsg", &["message", "print"]),
    ("printMsgByQueue", &["message", "print"]),
    ("producer", &["client", "list"]),
    ("producerConnection", &["client", "list"]),
    ("queryMsgById", &["message", "show"]),
    ("queryMsgByKey", &["message", "find"]),
    ("queryMsgByUniqueKey", &["message", "show"]),
    ("queryMsgTraceById", &["message", "trace"]),
    ("resetOffsetByTime", &["offset", "reset"]),
    ("skipAccumulatedMessage", &["offset", "reset", "--time", "now"]),
    ("topicList", &["topic", "list"]),
    ("topicRoute", &["topic", "show"]),
    ("topicStatus", &["topic", "status"]),
    ("updateBrokerConfig", &["config"]),
    ("updateSubGroup", &["subscription", "set"]),
    ("updateTopic", &["topic", "create"]),
    ("updateUser", &["user", "set"]),
];

/// The options of `admin` itself that may precede the subcommand and take a value.
const WITH_VALUE: [&str; 3] = ["--namesrv", "-n", "--watch"];

/// Returns the command line with an `mqadmin` command name replaced by its LedgerMQ equivalent.
pub fn resolved(words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<OsString> = words.into_iter().collect();
    if words.get(1).is_none_or(|word| word != "admin") {
        return words;
    }
    // Only the first argument after the options is a command: a later one may be a topic name.
    let mut at = 2;
    while let Some(word) = words.get(at).and_then(|word| word.to_str()).filter(|word| word.starts_with('-')) {
        at += if WITH_VALUE.contains(&word) || identity::OPTIONS_WITH_VALUE.contains(&word) { 2 } else { 1 };
    }
    let ours = words.get(at).and_then(|word| NAMES.iter().find(|(name, _)| word == name));
    if let Some((_, ours)) = ours {
        drop(words.splice(at..=at, ours.iter().map(OsString::from)));
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An alias must be resolved as the command, but not as an argument such as a topic name.
    #[test]
    fn only_the_command_itself_is_renamed() {
        let resolve = |line: &str| {
            let words = resolved(line.split(' ').map(OsString::from));
            words.iter().map(|word| word.to_str().unwrap()).collect::<Vec<_>>().join(" ")
        };
        for (line, ours) in [
            ("ledgermq admin consumerProgress -g g", "ledgermq admin offset show -g g"),
            ("ledgermq admin --json -n topicList clusterList", "ledgermq admin --json -n topicList cluster"),
            ("ledgermq admin --user producer listUser", "ledgermq admin --user producer user list"),
            ("ledgermq admin topic show topicList", "ledgermq admin topic show topicList"),
            ("ledgermq produce topicList", "ledgermq produce topicList"),
            ("ledgermq admin", "ledgermq admin"),
            ("ledgermq admin --watch", "ledgermq admin --watch"),
        ] {
            assert_eq!(resolve(line), ours);
        }
    }
}
