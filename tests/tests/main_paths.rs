//! Runs the main paths of every official client once. The scenarios of one client share a cluster
//! without faults. It has three Raft groups, and retention has already trimmed most topics.
//!
//! The failure tests cover the same client features while leaders and consumers die: see `java`,
//! `go`, `delays`, `transactions`, `pop` and `resets`.

use ledgermq_tests::cluster::{Cluster, LARGE_MESSAGES};
use ledgermq_tests::peer::Library;
use ledgermq_tests::stage::Stage;
use ledgermq_tests::together::{self, Scenario};
use ledgermq_tests::user::User;
use ledgermq_tests::{cohorts, filtering, replicas, scenario};

use crate::{delays, pop, replies, transactions};

/// The name and function of a scenario that runs only with some clients.
type Special = (&'static str, fn(&Stage) -> anyhow::Result<()>);

/// Send modes, each with its number of messages.
const MODES: [(&str, u64); 4] = [("sync", 200), ("async", 1000), ("oneway", 300), ("batch", 200)];

/// The topics that are trimmed before the scenarios begin. Scenarios create their other topics
/// themselves, some by the first send.
const TRIMMED: [&str; 13] = [
    "sync",
    "batch",
    "oneway",
    "push",
    "pull",
    "broadcast",
    "in-order",
    "filtered",
    "cohorts",
    "later",
    "recalled",
    "poison",
    "transactions",
];

/// Starts a cluster whose test clients may send and consume but have no other right.
fn start_stage(library: Library) -> Stage {
    let cluster = Cluster::builder().options(&LARGE_MESSAGES).options(&transactions::ASKING_SOON).start().unwrap();
    let mut stage = Stage::over(library, cluster).unwrap();
    stage.cluster.await_led(&[(1, 1), (2, 1), (3, 1)]).unwrap();
    stage.create_trimmed(&TRIMMED).unwrap();
    let user = User::named("application");
    stage.cluster.create_user(&user).unwrap();
    stage.cluster.allow(&user, "Pub,Sub", &["Topic:*"]).unwrap();
    stage.cluster.allow(&user, "Sub", &["Group:*"]).unwrap();
    stage.play_as(user);
    stage
}

/// Returns the kinds of pull consumers that a client has, and the scenarios that only it runs.
fn abilities(library: Library) -> (&'static [&'static str], &'static [Special]) {
    const COHORTS: Special = ("cohorts", cohorts::members_with_other_tags_lose_nothing);
    const OF_JAVA_5: [Special; 4] = [
        COHORTS,
        ("pop", pop::urgent_messages_are_popped_first),
        ("recall", delays::recalled_messages_wait_no_more),
        ("bad expression", filtering::a_bad_expression_is_refused_at_the_start),
    ];
    const OF_GO: [Special; 2] = [("new topic", delays::a_message_of_a_new_topic_comes_again_in_a_namespace), COHORTS];
    match library {
        Library::Java5 | Library::PreviousJava5 => (&["pull", "lite", "assign"], &OF_JAVA_5),
        Library::Java4 => (&["lite", "assign"], &[]),
        Library::Go => (&["lite"], &OF_GO),
    }
}

fn main_paths(library: Library) {
    let mut stage = start_stage(library);
    let (pulls, specials) = abilities(library);
    let common: [Scenario<'_>; 10] = [
        ("push", &|| scenario::push_consumers_get_every_message(&stage)),
        ("pull", &|| scenario::pulling_goes_on_where_it_stopped(&stage, pulls)),
        ("retries", &|| delays::failures_end_as_dead_letters(&stage)),
        ("filters", &|| filtering::groups_get_exactly_what_matches(&stage)),
        ("delays", &|| delays::messages_come_at_their_time(&stage).map(drop)),
        ("transactions", &|| transactions::consumers_see_what_was_committed(&stage)),
        ("sends", &|| scenario::sends_are_stored_as_acknowledged(&stage, &MODES)),
        ("broadcast", &|| scenario::broadcast_reaches_every_member(&stage)),
        ("order", &|| scenario::compressed_messages_come_in_order(&stage)),
        ("replies", &|| replies::every_request_is_answered(&stage)),
    ];
    let specials: Vec<_> = specials.iter().map(|(name, play)| (*name, || play(&stage))).collect();
    let specials = specials.iter().map(|(name, play)| -> Scenario<'_> { (name, play) });
    together::play(&specials.chain(common).collect::<Vec<_>>()).unwrap();
    replicas::judge(&mut stage.cluster).unwrap();
}

/// The main paths must work with RocketMQ's 5.x Java client.
#[test]
fn java_5() {
    main_paths(Library::Java5);
}

/// The main paths must also work with the release before the newest Java client.
#[test]
#[ignore = "release: repeats the main paths"]
fn previous_release_of_java() {
    main_paths(Library::PreviousJava5);
}

/// The main paths must work with the 4.x Java client, which most installations still run. Its
/// frames, JSON and signing code differ from those of 5.x.
#[test]
fn java_4() {
    main_paths(Library::Java4);
}

/// The main paths must work with the Go client. It has its own implementations of frames,
/// signatures and the tag hash, and sends batches without unique keys.
#[test]
fn go() {
    main_paths(Library::Go);
}
