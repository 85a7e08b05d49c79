//! Times the official simple consumers on the default cluster, whose topics span three Raft groups.

use ledgermq_tests::grpc::{Language, Scenario, Stage, spanning};

const SINGLES: Scenario = ("singles", spanning::single_messages_come_within_a_second);
const BACKLOG: Scenario = ("backlog", spanning::a_backlog_in_one_raft_group_needs_no_empty_poll);

fn play(language: Language, scenario: Scenario) {
    Stage::calm(language, 3).unwrap().play(&[scenario]);
}

#[test]
#[ignore = "release: needs a quiet machine"]
fn java_gets_single_messages_within_a_second() {
    play(Language::Java, SINGLES);
}

#[test]
#[ignore = "release: needs a quiet machine"]
fn python_gets_single_messages_within_a_second() {
    play(Language::Python, SINGLES);
}

#[test]
#[ignore = "release: 10,000 messages"]
fn java_drains_one_raft_group_without_an_empty_poll() {
    play(Language::Java, BACKLOG);
}
