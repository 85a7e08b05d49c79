//! Runs RocketMQ's official gRPC clients through one table of scenarios: without faults as users
//! of the usual cluster, and while a node dies. docs/grpc.md shows the result for each language.

use ledgermq_tests::grpc::{Fault, Language, Scenario, Stage, consuming, producing, refusals};

/// The kinds of test runs that include a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Runs {
    /// The scenario runs in the ordinary test suite and in all drills, because it waits for no long
    /// timer.
    All,
    /// The scenario runs in all drills, but not in the ordinary test suite.
    Drills,
    /// The scenario runs only in the drills that kill no node.
    CalmDrills,
}

/// The clients that can play a scenario.
#[derive(Debug, Clone, Copy)]
enum Clients {
    Any,
    /// The scenario runs with every official client except the Rust client.
    Complete,
    Rust,
}

const NEXT_LEADER: Scenario = ("next-leader", producing::a_new_producer_reaches_the_next_leader);
const RENEWAL: Scenario = ("renewal", consuming::a_slow_listener_keeps_its_message);
const RIGHTS: Scenario = ("rights", refusals::users_stay_within_their_rights);

const SCENARIOS: [(Runs, Clients, Scenario); 20] = [
    (Runs::All, Clients::Any, ("receipts", consuming::a_receipt_stays_valid)),
    (Runs::All, Clients::Complete, ("push", consuming::a_listener_gets_every_message)),
    (Runs::All, Clients::Any, ("fifo-simple", consuming::a_simple_consumer_keeps_the_order)),
    (Runs::All, Clients::Any, ("delays", producing::delayed_messages_come_at_their_time)),
    (Runs::All, Clients::Any, ("transactions", producing::only_committed_messages_arrive)),
    (Runs::Drills, Clients::Any, ("flow", producing::no_message_is_lost)),
    (Runs::Drills, Clients::Any, ("checks", producing::undecided_transactions_are_checked)),
    (Runs::Drills, Clients::Any, ("invisible", consuming::an_unacknowledged_message_comes_again)),
    (Runs::Drills, Clients::Any, ("filters", consuming::filters_select_messages)),
    (Runs::Drills, Clients::Any, ("crossing", producing::messages_cross_between_protocols)),
    (Runs::Drills, Clients::Complete, ("retries", consuming::a_failed_message_ends_as_a_dead_letter)),
    (Runs::Drills, Clients::Complete, ("fifo-push", consuming::a_push_consumer_keeps_the_order)),
    (Runs::Drills, Clients::Complete, ("fifo-poison", consuming::an_ordered_dead_letter_frees_its_successor)),
    (Runs::Drills, Clients::Complete, ("recall", producing::a_recalled_message_waits_no_more)),
    (Runs::Drills, Clients::Complete, ("priorities", producing::urgent_messages_come_first)),
    (Runs::Drills, Clients::Rust, ("batch", producing::a_batch_is_stored_in_order)),
    (Runs::CalmDrills, Clients::Any, ("successor", producing::a_successor_answers_the_checks)),
    (Runs::CalmDrills, Clients::Any, ("resend", consuming::a_resent_message_reaches_its_group)),
    (Runs::CalmDrills, Clients::Any, ("listing", consuming::operators_see_the_clients)),
    (Runs::CalmDrills, Clients::Any, ("mistakes", refusals::mistakes_are_named)),
];

/// Returns the scenarios of these runs that the client of `language` can play.
fn scenarios(language: Language, runs: &[Runs]) -> Vec<Scenario> {
    let can_play = |clients: &Clients| match clients {
        Clients::Any => true,
        Clients::Complete => language.is_complete(),
        Clients::Rust => language == Language::Rust,
    };
    let rows = SCENARIOS.iter().filter(|(run, clients, _)| runs.contains(run) && can_play(clients));
    rows.map(|(_, _, scenario)| *scenario).collect()
}

fn play_main_path(language: Language) {
    let scenarios = scenarios(language, &[Runs::All]);
    Stage::trimmed(language, &scenarios).unwrap().play(&scenarios);
}

fn play_as_user(language: Language) {
    let mut scenarios = scenarios(language, &[Runs::All, Runs::Drills, Runs::CalmDrills]);
    scenarios.push(RIGHTS);
    scenarios.extend(language.is_complete().then_some(RENEWAL));
    Stage::secure(language).unwrap().play(&scenarios);
}

fn play_with(language: Language, fault: Fault) {
    Stage::with_fault(language, fault).unwrap().play(&scenarios(language, &[Runs::All, Runs::Drills]));
}

/// Declares a module with the tests of one language.
macro_rules! tests_of {
    ($module:ident, $language:expr) => {
        mod $module {
            use super::*;

            #[test]
            fn main_path() {
                play_main_path($language);
            }

            #[test]
            #[ignore = "release: waits for the timers of official clients"]
            fn everything_as_a_user() {
                play_as_user($language);
            }

            #[test]
            #[ignore = "release: waits for the timers of official clients"]
            fn the_leader_dies() {
                play_with($language, Fault::Leader);
            }

            #[test]
            #[ignore = "release: waits for the timers of official clients"]
            fn the_follower_in_use_dies() {
                play_with($language, Fault::Follower);
            }

            #[test]
            #[ignore = "release: waits for the timers of official clients"]
            fn the_leader_dies_behind_a_follower() {
                play_with($language, Fault::LeaderBehindFollower);
            }
        }
    };
}

tests_of!(java, Language::Java);
tests_of!(go, Language::Go);
tests_of!(python, Language::Python);
tests_of!(node, Language::Node);
tests_of!(rust, Language::Rust);

/// The Node client's route names only the leader. Its consumer must find the next leader by a route
/// refresh, while the old leader stays down.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn node_finds_the_next_leader() {
    Stage::with_fault(Language::Node, Fault::Leader).unwrap().without_restart().play(&[NEXT_LEADER]);
}
