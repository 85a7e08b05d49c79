//! Tests delayed messages, retries and traces with the official clients, while leaders die and
//! retention deletes the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::{Cluster, PATIENCE, POLL, await_that, report};
use ledgermq_tests::history::{Event, History};
use ledgermq_tests::later::{Notes, Sent, await_complete, await_dead_letters, check_stored};
use ledgermq_tests::load::{self, Load, Plan, QUEUES};
use ledgermq_tests::peer::{Library, Peer};
use ledgermq_tests::stage::Stage;
use ledgermq_tests::wire::Connection;
use ledgermq_tests::{drill, program, replicas, transactions};
use serde_json::Value;

/// Maximum lateness of a delayed message.
const LATE_MAX: Duration = Duration::from_secs(3);

const LIBRARIES: [Library; 3] = [Library::Java5, Library::Java4, Library::Go];

/// Maximum time until a failing message becomes a dead letter. Clients discover the retry topic
/// late, and keep using dead addresses.
const DEAD_LETTER_TIMEOUT: Duration = Duration::from_secs(120);

/// The request code UPDATE_BROKER_CONFIG.
const UPDATE_CONFIG: i32 = 25;

/// Send plan that uses every way to specify a delay, with short and longer delays.
const PLAN: &str = "level=1*10,level=2*5,ms=700*10,sec=2*5,at=1500*10";

/// Checks that messages with a delay level or a delay time never arrive early and are stored once.
/// Returns the greatest lateness.
pub(crate) fn messages_come_at_their_time(stage: &Stage) -> Result<Duration> {
    let (topic, group) = (stage.name("later"), stage.name("waiters"));
    stage.create_everywhere(&topic)?;
    let mut peer = stage.later(&stage.name("all-ways"), &topic, &group, PLAN, &[])?;
    await_complete(&mut peer, PATIENCE)?;
    let files = [peer.stop()?];
    let notes = Notes::of(&History::read(&files)?)?;
    let latest = notes.check_times()?;
    report(&format!(
        "drill: {}: {} delayed messages, the latest {latest} ms late",
        stage.library().name(),
        notes.sent.len()
    ));
    check_stored(stage, &topic, &files)?;
    Ok(Duration::from_millis(latest))
}

/// A message that always fails must be delivered three times and then become a dead letter.
pub(crate) fn failures_end_as_dead_letters(stage: &Stage) -> Result<()> {
    let (topic, group) = (stage.name("poison"), stage.name("failing"));
    stage.create_everywhere(&topic)?;
    // Create the retry topic first: a running client needs 20 to 30 s to discover it.
    stage.create_everywhere(&format!("%RETRY%{group}"))?;
    let fails = [("fail", "9"), ("max-times", "2"), ("retry-level", "1")];
    let mut peer = stage.later(&group, &topic, &group, "ms=10*3", &fails)?;
    peer.await_done()?;
    ensure!(await_dead_letters(&stage.cluster, &group, &peer, DEAD_LETTER_TIMEOUT)?.len() == 3);
    let notes = Notes::of(&History::read(&[peer.stop()?])?)?;
    for id in notes.sent.keys() {
        let tries: BTreeSet<u32> = notes.got[id].iter().map(|(tries, _)| *tries).collect();
        ensure!(tries == BTreeSet::from([0, 1, 2]), "{id} came after {tries:?} tries");
    }
    Ok(())
}

/// A consumer in a namespace starts right after the send that created its topic. A message that it
/// sends back must be redelivered.
pub(crate) fn a_message_of_a_new_topic_comes_again_in_a_namespace(stage: &Stage) -> Result<()> {
    let (topic, group) = (stage.name("brand-new"), stage.name("hasty"));
    stage.create_everywhere(&format!("%RETRY%inside%{group}"))?;
    let options = [("namespace", "inside"), ("send-first", "1"), ("fail", "1"), ("retry-level", "1")];
    let mut peer = stage.later(&group, &topic, &group, "ms=10*1", &options)?;
    let has_come_again = |notes: Notes| notes.got.values().flatten().any(|(tries, _)| *tries == 1);
    peer.await_history("the second try", DEAD_LETTER_TIMEOUT, |history| Notes::of(history).is_ok_and(has_come_again))?;
    peer.stop().map(drop)
}

/// A recalled message must stop waiting, and its recall handle must carry its due time.
pub(crate) fn recalled_messages_wait_no_more(stage: &Stage) -> Result<()> {
    let (topic, group) = (stage.name("recalled"), stage.name("recalling"));
    stage.create_everywhere(&topic)?;
    let mut peer = stage.later(&group, &topic, &group, "at=3600000*5,level=18*5", &[("recall", "1")])?;
    peer.await_done()?;
    let notes = Notes::of(&History::read(&[peer.stop()?])?)?;
    ensure!(notes.recalled.len() == 10, "{notes:?}");
    notes.check_times()?;
    // The cluster's count of pending delayed messages must reach 0. Concurrent scenarios do not
    // prevent that, because their messages wait only seconds.
    let waiting = || stage.cluster.total("ledgermq_delayed_messages{");
    await_that("no message waits", PATIENCE, || Ok(waiting()? == 0)).map(drop)
}

/// Delayed messages must not arrive late, whichever client library is used.
#[test]
#[ignore = "release: bounds a latency"]
fn no_client_gets_delayed_messages_late() {
    let mut stage = Stage::legacy(LIBRARIES[0], 1).unwrap();
    for library in LIBRARIES {
        stage.play_on(library);
        let latest = messages_come_at_their_time(&stage).unwrap();
        assert!(latest < stage.cluster.stretch(LATE_MAX), "{library:?}: {latest:?} late");
    }
}

/// A recalled message must never be delivered. Only the 5.x client supports recall.
#[test]
#[ignore = "drill: each recall must beat a delay of seconds"]
fn what_java_5_recalls_never_comes() {
    let stage = Stage::legacy(Library::Java5, 1).unwrap();
    let (topic, group) = (stage.name("recalled"), stage.name("recalling"));
    stage.create_everywhere(&topic).unwrap();
    // The higher delay levels take too long to wait for, so check their due times through the
    // recall handles.
    let levels: Vec<String> = (3..=18).map(|level| format!("level={level}*1")).collect();
    let plan = format!("at=4000*10,level=2*5,{}", levels.join(","));
    let mut peer = stage.later(&stage.name("recaller"), &topic, &group, &plan, &[("recall", "1")]).unwrap();
    peer.await_done().unwrap();
    let others = stage.name("others");
    let mut other = stage.later(&others, &topic, &others, "ms=7000*1", &[]).unwrap();
    // Wait for a message that is due later than the recalled ones with short delays. Any of those
    // whose recall failed would have arrived by then.
    await_complete(&mut other, PATIENCE).unwrap();
    let files = [peer.stop().unwrap(), other.stop().unwrap()];
    let notes = Notes::of(&History::read(&files).unwrap()).unwrap();
    assert_eq!((notes.recalled.len(), notes.sent.len()), (31, 32));
    notes.check_times().unwrap();
    assert_eq!(check_stored(&stage, &topic, &files).unwrap(), 1);
    let leader = stage.cluster.await_leader(None).unwrap();
    let waiting = stage.cluster.figure(leader.id, "ledgermq_delayed_messages").unwrap();
    assert_eq!(waiting, 0, "recalled messages are still waiting");
}

/// Runs `ledgermq admin …` and returns its JSON output.
fn admin(cluster: &Cluster, words: &[&str]) -> Result<Value> {
    let mut command = cluster.command()?;
    command.args(["admin", "--json", "--yes"]).args(words);
    Ok(serde_json::from_slice(&program::run(&mut command)?.stdout)?)
}

/// For each client, orderly or not, a failing message must be retried with growing delays and
/// become a dead letter. An operator must be able to replay it, also after a failover. The broker's
/// retry delays are long, so all clients run concurrently on one cluster.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn what_fails_comes_again_later_and_later_and_ends_as_a_dead_letter() {
    let mut stage = Stage::legacy(LIBRARIES[0], 1).unwrap();
    let fails = [("fail", "9"), ("max-times", "2"), ("dead", "1"), ("ordered", "1")];
    let peers = LIBRARIES.map(|library| {
        stage.play_on(library);
        let (topic, group) = (stage.name("poison"), stage.name("failing"));
        stage.create_everywhere(&topic).unwrap();
        let peer = stage.later(&stage.name("failer"), &topic, &group, "ms=10*3", &fails).unwrap();
        (library, group, peer)
    });
    for (library, group, peer) in peers {
        stage.play_on(library);
        check_tries(&stage, &group, peer).unwrap();
    }

    // Kill the leader before the orderly groups' dead letters are replayed, to test replay after a
    // failover.
    stage.cluster.fail_over().unwrap();
    for library in LIBRARIES {
        stage.play_on(library);
        let (topic, group) = (stage.name("poison"), in_order(&stage.name("failing")));
        assert_eq!(admin(&stage.cluster, &["dlq", "replay", "--group", &group]).unwrap()["replayed"], 3);
        let mut member = stage.consume(&stage.name("replayed"), &topic, &group, &[]).unwrap();
        member.await_history("the dead letters again", PATIENCE, |h| h.delivered_ids().len() == 3).unwrap();
        member.stop().unwrap();
    }
}

/// Waits until every message of a test client is a dead letter, replays them, and checks the retry
/// delays.
fn check_tries(stage: &Stage, group: &str, mut peer: Peer) -> Result<()> {
    let (cluster, library) = (&stage.cluster, stage.library());
    let done = |history: &History| {
        Notes::of(history).is_ok_and(|notes| {
            let tried_out = |got: &Vec<(u32, u64)>| got.iter().any(|(tries, _)| *tries == 2);
            let dead = library == Library::Go || notes.dead.len() == 3;
            notes.got.len() == 3 && notes.got.values().all(tried_out) && dead
        })
    };
    peer.await_history("dead letters", DEAD_LETTER_TIMEOUT, done)?;
    let sent = Notes::of(&peer.history()?)?.sent;
    for group in [group, &in_order(group)] {
        // The Go test client does not read dead letters itself, and may still be sending back its
        // last message.
        let stored = await_dead_letters(cluster, group, &peer, PATIENCE)?;
        assert!(stored.len() == 3 && stored.values().all(|count| *count == 1), "{group}: {stored:?}");
    }
    read_dead_letters(stage, group, &sent)?;
    assert_eq!(admin(cluster, &["dlq", "replay", "--group", group])?["replayed"], 3);
    // After three attempts, the replayed message arrives with its attempt count reset to 0.
    let again = |history: &History| {
        let is_again = |got: &Vec<(u32, u64)>| got.get(3).is_some_and(|(tries, _)| *tries == 0);
        Notes::of(history).is_ok_and(|notes| notes.got.values().all(is_again))
    };
    peer.await_history("the dead letters again", PATIENCE, again)?;
    let notes = Notes::of(&History::read(&[peer.stop()?])?)?;
    // Extra lateness in ms that is allowed because the retry topic is new. Clients find it only at
    // their next route poll and rebalance, every 20 to 30 s.
    let polls = 36_000;
    let late = if library == Library::Go { polls } else { 4_000 };
    for (id, got) in &notes.got {
        let first: BTreeMap<u32, u64> = got.iter().rev().copied().collect();
        let gaps: Vec<u64> = (0..2).map(|tries| first[&(tries + 1)] - first[&tries]).collect();
        let stalls = cluster.stretch(Duration::ZERO).as_millis() as u64;
        let fits = |gap: u64, delay: u64, late: u64| (delay..delay + late + stalls).contains(&gap);
        assert!(fits(gaps[0], 10_000, polls) && fits(gaps[1], 30_000, late), "{id}: {gaps:?} ms");
        assert_eq!(got.len(), 4, "{id}: {got:?}");
    }
    if library != Library::Go {
        assert!(notes.dead.values().all(|dead| dead.len() == 1 && dead[0].0 == 3), "{:?}", notes.dead);
    }
    // An orderly consumer counts attempts locally and blocks the queue meanwhile. The Go client
    // makes one more attempt.
    let last = if library == Library::Go { 3 } else { 2 };
    assert_eq!(notes.ordered.len(), 3);
    for (id, got) in &notes.ordered {
        let tries: Vec<u32> = got.iter().map(|(tries, _)| *tries).collect();
        assert_eq!(tries, (0..=last).collect::<Vec<u32>>(), "{id}, in order");
    }
    Ok(())
}

/// Reads all dead letters of a group with a new consumer. That consumer cannot start before the
/// first dead letter, because the Go client requires the topic to exist.
fn read_dead_letters(stage: &Stage, group: &str, sent: &BTreeMap<String, Sent>) -> Result<()> {
    let readers = stage.name("undertakers");
    let mut reader = stage.consume(&readers, &format!("%DLQ%{group}"), &readers, &[])?;
    let has_all = |history: &History| {
        let got = history.delivered_ids();
        sent.keys().all(|id| got.contains(id.as_str()))
    };
    reader.await_history("every dead letter", PATIENCE, has_all)?;
    reader.stop().map(drop)
}

/// Returns the name of the test clients' second consumer group, which consumes in order.
fn in_order(group: &str) -> String {
    format!("{group}-ordered")
}

/// Messages that are sent back for retry while no leader accepts them must still become dead
/// letters, and not before their third attempt.
///
/// After a failed send-back, the Java client resends the message or keeps it for a while, and the
/// Go client keeps it. Orderly consumers count attempts themselves. After the last attempt, Java
/// resends the message, and Go sends it back to the dead node that stored it.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn what_fails_while_the_leader_dies_ends_as_a_dead_letter_all_the_same() {
    let mut stage = Stage::legacy(LIBRARIES[0], 1).unwrap();
    // Make the listener slow, so that every client is still sending messages back when the leader
    // dies. Make every attempt fail, because orderly consumers keep counting attempts while no
    // leader accepts the message.
    let fails = [("fail", "9999"), ("max-times", "2"), ("retry-level", "1"), ("work-ms", "1000"), ("ordered", "1")];
    let mut peers = LIBRARIES.map(|library| {
        stage.play_on(library);
        // Use a namespace to test how each client wraps retry and dead-letter topic names. Java 4
        // runs without one.
        let (space, inside): (&str, &[(&str, &str)]) =
            if library == Library::Java4 { ("", &[]) } else { ("inside%", &[("namespace", "inside")]) };
        let (topic, group) = (stage.name("doomed"), stage.name("giving-up"));
        stage.create_everywhere(&format!("{space}{topic}")).unwrap();
        let options = [&fails[..], inside].concat();
        let peer = stage.later(&stage.name("giver"), &topic, &group, "ms=10*150", &options).unwrap();
        (library, format!("{space}{group}"), peer)
    });
    for (_, _, peer) in &mut peers {
        peer.await_done().unwrap();
    }
    // The Go client treats any response to a send-back as success, so a restarted node must not
    // respond until it knows the leader.
    stage.cluster.fail_over().unwrap();
    let failed_over_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    for (library, group, peer) in peers {
        let sent = Notes::of(&peer.history().unwrap()).unwrap().sent;
        assert_eq!(sent.len(), 150);
        let dead = await_dead_letters(&stage.cluster, &group, &peer, DEAD_LETTER_TIMEOUT).unwrap();
        await_dead_letters(&stage.cluster, &in_order(&group), &peer, DEAD_LETTER_TIMEOUT).unwrap();
        stage.play_on(library);
        read_dead_letters(&stage, &group, &sent).unwrap();
        let notes = Notes::of(&History::read(&[peer.stop().unwrap()]).unwrap()).unwrap();
        for (id, count) in &dead {
            let (got, ordered) = (&notes.got[id], &notes.ordered[id]);
            let last_tries = Vec::from_iter(got.iter().filter(|(tries, _)| *tries >= 2));
            // A dying leader may store a send-back and not answer. Java then resends the message.
            let resends_max = last_tries.iter().filter(|(_, tried_ms)| *tried_ms <= failed_over_ms).count();
            let count_max = last_tries.len() + resends_max;
            assert!(got.len() >= 3 && *count <= count_max, "{id} is a dead letter {count} times: {got:?}");
            assert!(ordered.len() >= 3, "{id} became a dead letter of the orderly group too early: {ordered:?}");
        }
        let more = notes.got.values().filter(|got| got.len() > 3).count();
        report(&format!("{}: {} dead letters, {more} were tried more than three times", library.name(), dead.len()));
    }
    replicas::judge(&mut stage.cluster).unwrap();
}

/// Kills the leader while delayed messages wait and some are being delivered. `first` is prepended
/// to the send plan.
fn survive_a_leader(stage: &mut Stage, libraries: &[Library], first: &str) -> Result<()> {
    let plan = format!("{first}ms=2000*200,level=2*200,at=4000*200,ms=9000*50");
    let mut peers = Vec::new();
    for library in libraries {
        stage.play_on(*library);
        let (topic, group) = (stage.name("outlived"), stage.name("survivors"));
        // Only Java 4 uses a namespace here; the test of messages sent back during a failover
        // covers namespaces for the other libraries.
        let (space, inside): (&str, &[(&str, &str)]) =
            if *library == Library::Java4 { ("inside%", &[("namespace", "inside")]) } else { ("", &[]) };
        let stored = format!("{space}{topic}");
        stage.create_everywhere(&stored)?;
        let peer = stage.later(&stage.name("survivor"), &topic, &group, &plan, inside)?;
        peers.push((*library, stored, peer));
    }
    let sent = |count: usize| move |history: &History| Notes::of(history).is_ok_and(|notes| notes.sent.len() >= count);
    for (_, _, peer) in &mut peers {
        peer.await_history("half of the sends", PATIENCE, sent(300))?;
    }
    stage.cluster.fail_over()?;
    for (library, topic, mut peer) in peers {
        await_complete(&mut peer, Duration::from_secs(120))?;
        let files = [peer.stop()?];
        let notes = Notes::of(&History::read(&files)?)?;
        let latest = notes.check_times()?;
        let stored = check_stored(stage, &topic, &files)?;
        report(&format!(
            "{}: {} delayed messages over the death of a leader, {} with a failed send; {stored} are stored, the \
             latest came {latest} ms late",
            library.name(),
            notes.sent.len(),
            notes.failed.len()
        ));
    }
    Ok(())
}

/// Across a failover, each delayed message must be delivered exactly once, and the new leader must
/// not deliver a recalled one.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn java_5_gets_each_delayed_message_once_and_none_that_it_recalled_when_the_leader_dies() {
    let mut stage = Stage::legacy(Library::Java5, 1).unwrap();
    let (topic, group) = (stage.name("recalled"), stage.name("recalling"));
    stage.create_everywhere(&topic).unwrap();
    let recalled = [("recall", "1")];
    let mut recaller = stage.later(&stage.name("recaller"), &topic, &group, "ms=9000*50", &recalled).unwrap();
    recaller.await_done().unwrap();
    // This step sends further messages with the same delay as the recalled ones and waits for them.
    // Any message whose recall failed would have arrived by then.
    survive_a_leader(&mut stage, &[Library::Java5], "").unwrap();
    let files = [recaller.stop().unwrap()];
    let notes = Notes::of(&History::read(&files).unwrap()).unwrap();
    assert_eq!((notes.recalled.len(), notes.got.len()), (50, 0));
    assert_eq!(check_stored(&stage, &topic, &files).unwrap(), 0);
    replicas::judge(&mut stage.cluster).unwrap();
}

/// Go and Java 4 clients must get each delayed message once across a failover.
///
/// Both keep waiting on a pull for 30 s after its connection is gone, so they share one test, which
/// is also long enough for the delay levels of 10 and 30 s. Go starts fastest and is started last,
/// so that both are sending when the leader dies.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn go_and_java_4_get_each_delayed_message_once_when_the_leader_dies() {
    let mut stage = Stage::legacy(Library::Go, 1).unwrap();
    survive_a_leader(&mut stage, &[Library::Java4, Library::Go], "level=4*25,level=3*25,").unwrap();
    replicas::judge(&mut stage.cluster).unwrap();
}

/// Delayed and half messages must survive when retention deletes the log that they were written to.
/// New groups must start correctly on a topic whose first messages are deleted. The messages wait
/// 40 s, plus 20 s for each further leader kill in the long failure tests.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn messages_that_wait_outlive_the_log_that_they_were_sent_into() {
    /// Number of half messages of a producer that dies before it has decided.
    const HALVES: usize = 50;
    /// Time between two leader kills. The first messages are due after the last kill.
    const ROUND: Duration = Duration::from_secs(20);
    let rounds = drill::rounds(1).unwrap();
    let settings = [
        "retention_ms=2000",
        "retention_forced=false",
        "transaction_timeout_ms=1000",
        "transaction_check_interval_ms=2000",
    ];
    let mut options = vec!["--segment-mib", "1"];
    options.extend(settings.into_iter().flat_map(|setting| ["--set", setting]));
    let mut stage = Stage::over(Library::Java5, Cluster::legacy(&options).start().unwrap()).unwrap();
    let undecided = stage.name("undecided");
    stage.create_everywhere(&undecided).unwrap();
    let mut victim = stage.transact(&stage.name("victim"), &undecided, HALVES, &[("undecided", "99")]).unwrap();
    victim.await_done().unwrap();
    let victim = victim.kill().unwrap();
    let all_rounds = ROUND * rounds as u32;
    let plan = format!("sec={}*50,ms={}*50", all_rounds.as_secs() + 20, all_rounds.as_millis() + 10_000);
    let last_due = Instant::now() + all_rounds + Duration::from_secs(20);
    let mut peers = LIBRARIES.map(|library| {
        stage.play_on(library);
        let (topic, group) = (stage.name("kept"), stage.name("patient"));
        stage.create_everywhere(&topic).unwrap();
        (library, stage.later(&group, &topic, &group, &plan, &[]).unwrap())
    });
    for (_, peer) in &mut peers {
        peer.await_done().unwrap();
    }
    let began = Instant::now();
    let leader = stage.cluster.await_leader(None).unwrap();
    let mut behind = stage.cluster.figure(leader.id, "ledgermq_log_end_bytes").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let filling = Plan { topic: "filling".into(), producers: 4, size: 1024 };
    let load = Load::start(stage.cluster.namesrv(), dir.path(), &filling).unwrap();
    // Retention advances the log's start past the pending delayed and half messages, and each new
    // leader must keep copying them forward to the log's end.
    let begin = |node: u64| {
        let log = stage.cluster.node(node).unwrap().data_dir.join("broker-a/log");
        let names = std::fs::read_dir(log).unwrap().filter_map(|entry| entry.unwrap().file_name().into_string().ok());
        names.filter_map(|name| name.split('.').next()?.parse::<u64>().ok()).min().unwrap_or(0)
    };
    let await_begin = |node: u64, behind: u64| {
        let what = format!("the log of node {node} starts after {behind}");
        await_that(&what, PATIENCE, || Ok(begin(node) > behind)).unwrap();
    };
    for round in 0..rounds {
        std::thread::sleep((ROUND * round as u32).saturating_sub(began.elapsed()));
        let leader = stage.cluster.await_leader(None).unwrap();
        await_begin(leader.id, behind);
        stage.cluster.kill(leader.id).unwrap();
        let next = stage.cluster.await_leader(Some(leader.id)).unwrap();
        stage.cluster.restart(leader.id).unwrap();
        behind = begin(next.id) + (4 << 20);
        await_begin(next.id, behind);
    }
    let leader = stage.cluster.await_leader(None).unwrap();
    let waiting = |name| stage.cluster.figure(leader.id, name).unwrap();
    // The delayed messages must still be pending, unless the machine is so busy that the leader
    // kills took longer than their delay.
    assert!(
        waiting("ledgermq_delayed_messages") > 0 || Instant::now() >= last_due,
        "the delayed messages must still be waiting"
    );
    assert_eq!(waiting("ledgermq_half_messages{"), HALVES as u64, "the half messages must still be undecided");
    load.stop().unwrap();

    // Turn retention off, so that even slow readers find all messages.
    let mut leader = Connection::open(stage.cluster.await_leader(None).unwrap().address()).unwrap();
    let kept = leader.call(UPDATE_CONFIG, &[], b"ledgermq.retention_ms=0").unwrap();
    kept.success("UPDATE_BROKER_CONFIG").unwrap();
    let retention_end_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    // Start another producer of the dead producer's group, to commit or roll back its half
    // messages. The new producer's own send registers it with the broker.
    stage.play_on(Library::Java5);
    let decider = stage.transact(&stage.name("decider"), &undecided, 1, &[]).unwrap();
    transactions::await_settled(&stage.cluster).unwrap();
    let settled = transactions::check(&stage.cluster, &undecided, &[victim, decider.stop().unwrap()]).unwrap();
    assert!(settled.half == HALVES + 1 && settled.asked >= HALVES && settled.visible < HALVES, "{settled:?}");
    let mut latest = 0;
    // On a busy machine, messages fall due before the last kill. Retention can then delete them
    // before their consumer has found the new leader.
    let is_kept = |sent: &Sent| sent.before + sent.delay > retention_end_ms;
    let has_all_kept = |notes: Notes| notes.sent.iter().all(|(id, sent)| notes.got.contains_key(id) || !is_kept(sent));
    for (library, mut peer) in peers {
        stage.play_on(library);
        let has_all = |history: &History| Notes::of(history).is_ok_and(has_all_kept);
        peer.await_history("every delayed message", PATIENCE + all_rounds, has_all).unwrap();
        let have_arrived = || Ok(count_ever_stored(&stage.cluster, &stage.name("kept"))? >= 100);
        await_that("the topic has got every delayed message", PATIENCE, have_arrived).unwrap();
        let notes = Notes::of(&History::read(&[peer.stop().unwrap()]).unwrap()).unwrap();
        assert_eq!(notes.sent.len(), 100);
        report(&format!("{}: {} of 100 delayed messages are consumed", library.name(), notes.got.len()));
        let late = notes.check_times().unwrap();
        // Check lateness only for Java 5: the other clients keep waiting on a pull for 30 s after
        // its connection is gone. A message that falls due during a kill is late too.
        if library == Library::Java5 && notes.sent.values().all(is_kept) {
            latest = late;
        }
    }
    assert!(Duration::from_millis(latest) < stage.cluster.stretch(LATE_MAX), "{latest} ms late");
    new_groups_begin_where_they_want(&mut stage, "filling").unwrap();
    // Check that all replicas have the same state, which includes each queue's minimum offset after
    // retention.
    replicas::judge(&mut stage.cluster).unwrap();
    report(&format!(
        "drill: waiting, {rounds} faults, 300 delayed and {HALVES} half messages outlived their log for {} s, 0 lost, 0 early, the latest \
         {latest} ms late, replicas equal",
        all_rounds.as_secs()
    ));
}

/// Returns how many messages a topic has got in the first Raft group, including deleted ones.
fn count_ever_stored(cluster: &Cluster, topic: &str) -> Result<u64> {
    let mut leader = Connection::open(cluster.await_leader(None)?.address())?;
    (0..QUEUES).map(|queue| load::max_offset(&mut leader, topic, queue)).sum()
}

/// Checks that new consumer groups can start at the end, or at a timestamp, of a topic whose first
/// messages are deleted. (While a topic still has its first message, the broker starts every group
/// there.) The leader is killed right after the groups start, when they have barely committed
/// offsets.
fn new_groups_begin_where_they_want(stage: &mut Stage, topic: &str) -> Result<()> {
    // Clients give the start time in whole seconds. Wait for the next second, so that all existing
    // messages are older.
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let since = Duration::from_secs((now + 10 * POLL).as_secs() + 1);
    std::thread::sleep(since - now + POLL);
    let since = since.as_millis().to_string();

    stage.play_on(Library::Go);
    let steady = stage.produce("steady", topic, "sync", &[("pause-ms", "10")])?;
    let mut members = Vec::new();
    for library in LIBRARIES {
        stage.play_on(library);
        for from in ["last", since.as_str()] {
            let group = stage.name(&format!("from-{from}"));
            let options = [("from", from), ("poll-ms", "1000")];
            members.push((from, stage.consume(&group, topic, &group, &options)?));
        }
    }
    // Wait until each consumer group has received a message from every queue, so that it has a
    // position in each.
    let queues = |history: &History| {
        let queue = |event: &Event| if let Event::Deliver { queue, .. } = event { Some(*queue) } else { None };
        history.events.iter().filter_map(queue).collect::<BTreeSet<i32>>().len()
    };
    for (_, member) in &mut members {
        member.await_history("messages of every queue", PATIENCE, |h| queues(h) == QUEUES as usize)?;
    }
    stage.cluster.fail_over()?;
    stage.play_on(Library::Go);
    let steady = History::read(&[steady.stop()?])?;
    let closing = History::read(&[stage.send("closing", topic, "sync", 40)?])?;
    let (steady, closing) = (steady.acked_ids(), closing.acked_ids());
    for (from, mut member) in members {
        let all = |h: &History| {
            let got = h.delivered_ids();
            closing.is_subset(&got) && (from == "last" || steady.is_subset(&got))
        };
        member.await_history("all that is new", PATIENCE, all)?;
        let history = History::read(&[member.stop()?])?;
        // The new consumer group must get no message from before its start. The ids of those
        // messages start with the topic's name.
        let old = history.delivered_ids().into_iter().find(|id| id.starts_with(topic));
        ensure!(old.is_none(), "a group that starts from {from} received {old:?}");
    }
    Ok(())
}

/// Message traces must show a message's path from producer to consumer. A new leader must keep the
/// old leader's traces and accept new ones. No client runs during the failover, because clients
/// send traces only once and would lose some.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn messages_are_traced_from_producer_to_consumer_whoever_leads() {
    let mut stage = Stage::legacy(LIBRARIES[0], 1).unwrap();
    let mut ids = BTreeSet::new();
    for round in ["early", "late"] {
        let peers = LIBRARIES.map(|library| {
            stage.play_on(library);
            let (topic, group) = (stage.name("traced"), stage.name("tracers"));
            stage.create_everywhere(&topic).unwrap();
            stage.later(&stage.name(round), &topic, &group, "ms=10*20", &[("trace", "1")]).unwrap()
        });
        let peers = peers.map(|mut peer| {
            await_complete(&mut peer, PATIENCE).unwrap();
            ids.extend(Notes::of(&peer.history().unwrap()).unwrap().sent.into_keys());
            peer
        });
        let keys = await_traced(&stage.cluster, &ids).unwrap();
        for library in LIBRARIES {
            let (id, key) = keys.iter().find(|(id, _)| id.starts_with(library.name())).unwrap();
            let way = admin(&stage.cluster, &["message", "trace", key]).unwrap();
            let steps = way.as_array().unwrap().iter().filter_map(|step| step["what"].as_str());
            assert_eq!(
                steps.collect::<BTreeSet<_>>(),
                BTreeSet::from(["sent", "delivered", "consumed"]),
                "{id}: {way}"
            );
        }
        for peer in peers {
            peer.stop().unwrap();
        }
        if round == "early" {
            stage.cluster.fail_over().unwrap();
        }
    }
    assert_eq!(ids.len(), 2 * 3 * 20);
    replicas::judge(&mut stage.cluster).unwrap();
}

/// Waits until the traces show each message as sent, delivered and consumed. Returns the unique
/// keys by message id.
fn await_traced(cluster: &Cluster, ids: &BTreeSet<String>) -> Result<BTreeMap<String, String>> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let (mut steps, mut keys) = (BTreeSet::new(), BTreeMap::new());
        for event in load::drain(cluster, "RMQ_SYS_TRACE_TOPIC")? {
            // `drain` takes the first line of a body as the message's id. A trace has only one
            // line, so `id` is the whole trace.
            let Event::Final { id: trace, .. } = event else { continue };
            for step in trace.split('\u{2}') {
                let fields: Vec<&str> = step.split('\u{1}').collect();
                // The test clients use each message's id as its key.
                let Some(id) = fields.iter().find(|field| ids.contains(**field)) else { continue };
                steps.insert((fields[0].to_owned(), (*id).to_owned()));
                if fields[0] == "Pub" {
                    keys.insert((*id).to_owned(), fields[5].to_owned());
                }
            }
        }
        let missing: Vec<&String> = ids
            .iter()
            .filter(|id| {
                let is_told = |step: &str| steps.contains(&(step.to_owned(), (*id).clone()));
                !["Pub", "SubBefore", "SubAfter"].into_iter().all(is_told)
            })
            .collect();
        if missing.is_empty() {
            return Ok(keys);
        }
        ensure!(Instant::now() < deadline, "the traces leave out {missing:?}");
        std::thread::sleep(POLL);
    }
}
