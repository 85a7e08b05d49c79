//! Reads files, and compares them with a cluster in memory.

use std::path::Path;

use ledgermq_catalogue::{Order, Survey};
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_security::PolicyType;
use ledgermq_security::encoding::Text;

use super::execution::request_len;
use super::export::written;
use super::state::{Shared, State};
use super::step::{Step, Work};
use super::*;

const FILE: &str = r#"[settings]
auto_create_topics = false
retention_ms = 604800000

[topics.orders]
queues = 4
retention = "3d"
send_bytes = 1048576
type = "fifo"

[topics.orders.on.b]
retention = "default"

[topics.payments]
brokers = ["c"]
dedup = true

[consumer_groups."billing%eu"]
tries = 3

[users.shop]
password_env = "PASSWORD_OF_SHOP"
rights = [
  { allow = ["Pub", "Get"], from = ["10.0.0.0/8"], resource = "Topic:orders" },
  { deny = ["All"], policy = "default", resource = "*" },
]
"#;

fn parse(bytes: impl Into<Vec<u8>>) -> Result<Description, ApplyError> {
    let variable = |name: &str| (name == "PASSWORD_OF_SHOP").then(|| "s3cret".to_owned());
    Description::parse(Path::new("cluster.toml"), &Text::new(bytes), &variable)
}

fn empty() -> State {
    let open = ["a", "b", "c"].map(str::to_owned).into();
    State::of(Survey { open, ..Survey::default() }.into(), [].into())
}

fn plan(text: &str, state: &State, options: Options<'_>) -> Result<Plan, ApplyError> {
    Plan::between(&parse(text)?, state.clone(), options)
}

fn differences(text: &str, state: &State) -> Vec<String> {
    plan(text, state, Options::default()).unwrap().differences().map(ToString::to_string).collect()
}

fn mistaken_lines(text: &str, state: &State) -> Vec<usize> {
    match plan(text, state, Options::default()) {
        Err(ApplyError::Mistakes { mistakes, .. }) => mistakes.iter().map(|mistake| mistake.line).collect(),
        other => panic!("{text} gives {other:?}"),
    }
}

/// Returns an empty cluster after it has taken a file.
fn applied(file: &Description) -> State {
    let mut state = empty();
    for step in Plan::between(file, empty(), Options::default()).unwrap().steps {
        let name = step.difference.name;
        match step.work {
            Work::Order(Order::Settings { values, .. }) => {
                let shared = |(key, text)| (key, Shared { common: Some(text), ..Shared::default() });
                state.settings.extend(values.into_iter().map(shared));
            }
            Work::Order(Order::PutTopic { groups, .. }) => _ = state.topics.insert(name, groups),
            Work::Order(Order::PutConsumerGroup { change, .. }) => {
                let mut config = SubscriptionGroupConfig::new(&name);
                change.apply(&mut config);
                state.consumer_groups.insert(name, Shared { common: Some(config), ..Shared::default() });
            }
            Work::CreateUser(user) => _ = state.users.insert(name, user),
            Work::Quota(quota) => _ = state.quotas.insert(quota.subject.clone(), quota),
            Work::Rights { put, .. } => {
                for policy in put {
                    let kind = PolicyType::from_word(&policy.policy_type.unwrap()).unwrap();
                    let entries = policy.entries.into_iter().map(|entry| ((kind, entry.resource.clone()), entry));
                    state.rights.entry(name.clone()).or_default().extend(entries);
                }
            }
            other => panic!("an empty cluster needs no {other:?}"),
        }
    }
    state
}

/// An export must give the applied file back, and a second `apply` must find nothing to do.
#[test]
fn a_file_survives_the_round_trip() {
    let state = applied(&parse(FILE).unwrap());
    assert_eq!(written(&state), FILE);
    assert_eq!(differences(FILE, &state), [""; 0]);
}

#[test]
fn every_spelling_gives_the_same_cluster() {
    let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let respelt = r#"
        settings = { retention_ms = "7d", auto_create_topics = false }
        topics.payments = { dedup = true, brokers = ['c'] }
        topics.'orders' = { queues = 0x4, type = 'FIFO', retention = '72h', send_bytes = '1MiB', on.b = {
            retention = 'default' } }
        consumer_groups."billing%eu".tries = +3
        [users.shop]
        password_env = """PASSWORD_OF_SHOP"""
        [[users.shop.rights]]
        deny = ["all"]
        resource = "*"
        policy = "Default"
        [[users.shop.rights]]
        allow = ["get", "pub"]
        resource = "topic:orders"
        from = ["10.0.0.0/8"]
    "#;
    for bytes in [windows.into_bytes(), utf16, respelt.into()] {
        assert_eq!(written(&applied(&parse(bytes).unwrap())), FILE);
    }
}

#[test]
fn each_mistake_has_its_line() {
    let files: [(&str, &[usize]); 9] = [
        ("[topics.a]\nqueus = 4\nretention = 5\n[topics.'b c']\nqueues = 0\n[topic.d]", &[2, 3, 4, 5, 6]),
        ("[topics.a]\n\n[topics.a]", &[3]),
        ("topics = 3\n[settings]\nretention_ms = 'soon'\nlisten = 'x'\ndelay_levels = 5", &[1, 3, 4, 5]),
        ("[topics.TBW102]\n[consumer_groups.TOOLS_CONSUMER]\ntries = 1.5", &[1, 2, 3]),
        ("[users.a]\nrights = [\n{ allow = ['Pup'], resource = '*' },\n{ deny = ['Pub'] },\n]", &[3, 4]),
        ("[users.a]\n[users.b]\npassword_env = 'UNSET'", &[1, 3]),
        ("[users.a]\npassword_file = 'no such file'", &[2]),
        ("[topics.t]\nbrokers = ['z']\n[topics.u.on.z]", &[2, 3]),
        ("[topics.t]\nbrokers = ['a', 'b']\ndedup = true", &[3]),
    ];
    for (text, lines) in files {
        assert_eq!(mistaken_lines(text, &empty()), lines, "{text}");
    }
    for text in ["[users.a]\npassword = 's3cret'", "[users.a]\npassword = s3cret"] {
        assert!(!parse(text).unwrap_err().to_string().contains("s3cret"));
    }
}

#[test]
fn only_named_keys_change() {
    let mut state = applied(&parse(FILE).unwrap());
    assert_eq!(differences("[topics.orders]\n[users.shop]\npassword_env = 'UNSET'", &state), [""; 0]);
    let fewer = "[topics.orders]\nqueues = 2\nretention = '3d'";
    assert_eq!(differences(fewer, &state), [r#"topic orders: queues 4 -> 2, retention "default" -> "3d" on b"#]);
    let steps = plan(fewer, &state, Options::default()).unwrap().steps;
    let Work::Order(Order::PutTopic { groups, .. }) = &steps[0].work else { panic!("{steps:?}") };
    assert!(groups.values().all(|copy| (copy.write_queue_nums, copy.read_queue_nums) == (2, 4)));
    assert_eq!(mistaken_lines("[topics.orders]\nbrokers = ['a']", &state), [2], "only `topic leave` deletes a copy");
    state.users.get_mut("shop").unwrap().password = Some(ledgermq_protocol::acl::Password::new("old"));
    assert_eq!(differences(FILE, &state), ["user shop: new password"]);
}

/// Nothing may go without `--prune`. The caller must stay, and so must a kind without a section.
#[test]
fn pruning_keeps_to_the_sections_of_the_file() {
    let state = applied(&parse(FILE).unwrap());
    let pruned = |text, caller| {
        let plan = plan(text, &state, Options { prunes: true, caller, ..Options::default() }).unwrap();
        Vec::from_iter(plan.differences().map(Difference::subject))
    };
    let text = "[topics.orders]\n[users]";
    let unpruned = plan(text, &state, Options::default()).unwrap();
    assert!(unpruned.steps.is_empty() && unpruned.kept == ["topic payments", "user shop"], "{unpruned:?}");
    assert_eq!(pruned(text, None), ["topic payments", "user shop"]);
    assert_eq!(pruned(text, Some("shop")), ["topic payments"]);
    assert_eq!(pruned("", None), [""; 0]);
    assert_eq!(pruned("[users.shop]\nrights = []", None), ["rights of shop"]);
    assert_eq!(differences("[users.shop]\nrights = []", &state), [""; 0]);
}

#[test]
fn ten_thousand_topics_take_few_requests() {
    let text: String = (0..10_000).map(|n| format!("[topics.t{n}]\nqueues = 4\n")).collect();
    let steps = plan(&text, &empty(), Options::default()).unwrap().steps;
    assert!((300..1_000).contains(&request_len(&steps)));
    assert_eq!(differences(&text, &applied(&parse(text.as_str()).unwrap())), [""; 0]);
}

/// The cluster would refuse these only after the settings have changed.
#[test]
fn the_limits_of_the_cluster_are_checked_first() {
    let mut state = empty();
    state.system_topics.insert("prod".to_owned());
    state.log_retentions_ms.insert("b".to_owned(), 86_400_000);
    assert_eq!(mistaken_lines("[topics.prod]\n[topics.long]\nretention = '2d'", &state), [1, 3]);
    let capacity = Some(ledgermq_catalogue::Capacity { topics: 2, queues: 100, dedup_bytes: 0 });
    let small = State::of(Survey { capacity, ..Survey::clone(&state.survey) }.into(), [].into());
    for (text, line) in [("[topics.t]\n[topics.u]\n[topics.v]\n[topics.w]", 3), ("[topics.t]\ndedup = true", 1)] {
        assert_eq!(mistaken_lines(text, &small), [line], "{text}");
    }
    assert_eq!(differences("[settings]\nretention_ms = '3d'\n[topics.long]\nretention = '2d'", &state).len(), 2);
}

/// The log must not give up the messages that the file keeps in a history.
#[test]
fn a_longer_retention_of_a_topic_precedes_the_settings() {
    let mut state = applied(&parse(FILE).unwrap());
    let text = "[settings]\nretention_ms = '1d'\n[topics.new]\nretention = '1d'\n[topics.payments]\nretention = '1d'";
    let steps = |state: &State| plan(text, state, Options::default()).unwrap().steps;
    let names = |steps: &[Step]| Vec::from_iter(steps.iter().map(|step| step.difference.name.clone()));
    let with_store = steps(&state);
    assert_eq!(names(&with_store), ["payments", "", "new"]);
    assert_eq!([0, 1].map(|first| request_len(&with_store[first..])), [1, 1]);
    state.log_retentions_ms.insert("c".to_owned(), 3_600_000);
    assert_eq!(names(&steps(&state)), ["", "new", "payments"], "without a store, the topic needs the settings");
}
