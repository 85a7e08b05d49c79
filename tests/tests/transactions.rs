//! Tests transactional messages with the official clients while producers and leaders are killed.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::{Cluster, PATIENCE, POLL, report};
use ledgermq_tests::history::{Event, History};
use ledgermq_tests::mqadmin::Mqadmin;
use ledgermq_tests::peer::{Library, Peer};
use ledgermq_tests::stage::Stage;
use ledgermq_tests::transactions::{Settled, acknowledged, await_settled, by_unique_key, check, is_committed};
use ledgermq_tests::{drill, program, replicas};

/// Number of transactions that each surviving producer sends per leader kill, in the short version
/// of the test. The producers that are killed send many more.
const SHORT: usize = 150;
const LONG: usize = 400;

/// A number of transactions that no producer reaches before it is killed.
const ENDLESS: usize = 1 << 30;

const LIBRARIES: [Library; 3] = [Library::Java5, Library::Java4, Library::Go];

/// Time in seconds before which the broker must not check the surviving producers' transactions
/// (`CHECK_IMMUNITY_TIME_IN_SECONDS`). It is longer than the broker's own timeout.
const IMMUNE_S: u64 = 3;

/// Options for a cluster that checks open transactions within seconds.
pub(crate) const ASKING_SOON: [&str; 4] =
    ["--set", "transaction_timeout_ms=1000", "--set", "transaction_check_interval_ms=2000"];

/// Without faults, consumers must see exactly the committed messages. The producer commits or rolls
/// back some at once, and the others when the broker checks them.
pub(crate) fn consumers_see_what_was_committed(stage: &Stage) -> Result<()> {
    let topic = stage.name("transactions");
    stage.create_everywhere(&topic)?;
    let mut producer = stage.transact(&topic, &topic, 50, &[])?;
    producer.await_done()?;
    await_settled(&stage.cluster)?;
    let settled = check(&stage.cluster, &topic, &[producer.stop()?])?;
    ensure!(settled.asked > 0 && (1..settled.half).contains(&settled.visible), "{topic}: {settled:?}");
    Ok(())
}

/// A committed message must arrive exactly once, and a rolled-back one never. Each round kills the
/// leader and one producer per library; another producer of its group decides its transactions.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn consumers_see_what_producers_have_committed_whoever_dies() {
    transactions(drill::rounds(1).unwrap(), if drill::long() { LONG } else { SHORT }).unwrap();
}

fn transactions(rounds: usize, count: usize) -> Result<()> {
    let options = ASKING_SOON;
    let mut stage = Stage::over(LIBRARIES[0], Cluster::legacy(&options).start()?)?;
    let mut files = LIBRARIES.map(|_| Vec::new());
    let immune = IMMUNE_S.to_string();
    let mut topics = Vec::new();
    for library in LIBRARIES {
        stage.play_on(library);
        topics.push(stage.name("transactions"));
        stage.create_everywhere(&stage.name("transactions"))?;
    }
    for round in 1..=rounds {
        let (mut victims, mut survivors) = (Vec::new(), Vec::new());
        for (library, topic) in LIBRARIES.iter().zip(&topics) {
            stage.play_on(*library);
            let process = stage.name(&format!("victim-{round}"));
            victims.push(stage.transact(&process, topic, ENDLESS, &[("pause-ms", "5")])?);
        }
        // Slow down the producers that are not killed, so that they are still sending when the
        // leader dies.
        for (library, topic) in LIBRARIES.iter().zip(&topics) {
            stage.play_on(*library);
            let process = stage.name(&format!("survivor-{round}"));
            survivors.push(stage.transact(&process, topic, count, &[("pause-ms", "50"), ("immune-s", &immune)])?);
        }
        for (victim, files) in victims.into_iter().zip(&mut files) {
            files.push(end_victim(victim, count)?);
        }
        // Restart the killed node at once: the Go client keeps using that node's address for half a
        // minute, and cannot get transaction checks while the node is down.
        stage.cluster.fail_over()?;
        for survivor in &mut survivors {
            survivor.await_done()?;
        }
        await_settled(&stage.cluster)?;
        for (survivor, files) in survivors.into_iter().zip(&mut files) {
            files.push(survivor.stop()?);
        }
    }
    let mut all = Settled::default();
    for (topic, files) in topics.iter().zip(&files) {
        let settled = check(&stage.cluster, topic, files)?;
        check_immunity(files).with_context(|| topic.clone())?;
        report(&format!("{topic}: {settled:?}"));
        all.half += settled.half;
        all.asked += settled.asked;
        all.visible += settled.visible;
        ensure!(settled.asked > count / 10, "{topic}: the broker sent too few transaction checks");
    }
    replicas::judge(&mut stage.cluster)?;
    report(&format!(
        "drill: transactions, {} faults, {} half messages, {} asked about, {} visible, all as decided, replicas equal",
        rounds * (LIBRARIES.len() + 1),
        all.half,
        all.asked,
        all.visible
    ));
    Ok(())
}

/// Checks that the broker sent no transaction check for a surviving producer's message within that
/// message's check immunity time.
fn check_immunity(files: &[PathBuf]) -> Result<()> {
    let history = History::read(files)?;
    let ages = history.events.iter().filter_map(|event| {
        let Event::Mark { what, .. } = event else { return None };
        let (id, age_ms) = what.strip_prefix("asked ")?.split_once(' ')?;
        if id.contains("survivor") { age_ms.parse::<u64>().ok() } else { None }
    });
    let youngest = ages.min().context("no survivor's message got a transaction check")?;
    ensure!(youngest >= 1_000 * IMMUNE_S, "a check came {youngest} ms after a send with {IMMUNE_S} s of immunity");
    Ok(())
}

/// Kills a producer in the middle of its work.
fn end_victim(mut victim: Peer, count: usize) -> Result<PathBuf> {
    victim.await_count("some of its transactions", count, acknowledged)?;
    victim.kill()
}

/// The broker must park an undecided half message (stop checking it) and keep it across a failover.
/// An operator can resume its checks, through RocketMQ's library or our CLI, or decide it directly.
/// Consumers must then get exactly the committed messages.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn what_nobody_decides_is_parked_until_an_operator_ends_it_or_has_it_asked_about_again() {
    parked_and_ended().unwrap();
}

fn parked_and_ended() -> Result<()> {
    const COUNT: usize = 20;
    // With these options the broker stops checking a half message two seconds after its second
    // check. That is enough time for a producer's answer to arrive.
    let options = [
        "--set",
        "transaction_timeout_ms=500",
        "--set",
        "transaction_check_interval_ms=2000",
        "--set",
        "transaction_check_max=2",
    ];
    let mut stage = Stage::over(LIBRARIES[0], Cluster::legacy(&options).start()?)?;
    let mut producers = Vec::new();
    for library in LIBRARIES {
        stage.play_on(library);
        let topic = stage.name("undecided");
        stage.create_everywhere(&topic)?;
        let producer = stage.transact(&stage.name("hesitant"), &topic, COUNT, &[("undecided", "2")])?;
        producers.push((topic, producer));
    }
    let dir = tempfile::tempdir()?;
    let mut mqadmin = Mqadmin::start(stage.cluster.namesrv(), dir.path())?;
    let mut stored = 0;
    for (_, producer) in &mut producers {
        producer.await_done()?;
        stored += acknowledged(&producer.history()?);
    }
    await_parked(&stage.cluster, stored..)?;

    // Resume the transaction checks of every second half message that the broker has stopped
    // checking. That includes some from each client library.
    let ids = parked(&stage.cluster)?;
    let again: Vec<&str> = ids.iter().step_by(2).map(|(id, _)| id.as_str()).collect();
    let printed = mqadmin.run(&[&["@resume", producers[0].0.as_str()], &again[..]].concat())?;
    let resumed = printed.lines().filter(|line| *line == "true").count();
    ensure!(resumed == again.len(), "{resumed} of {} are resumed: {printed}", again.len());
    await_parked(&stage.cluster, ..=ids.len() - again.len())?;

    let leader = stage.cluster.await_leader(None)?;
    stage.cluster.kill(leader.id)?;
    stage.cluster.await_leader(Some(leader.id))?;
    let left = parked(&stage.cluster)?;
    ensure!(left.len() == ids.len() - again.len(), "{} of {} are parked at the next leader", left.len(), ids.len());
    for (max, is_cut) in [(left.len(), false), (left.len() - 1, true)] {
        let notes = admin(&stage.cluster, &["list", "--parked", "--max", &max.to_string()])?.stderr;
        ensure!(
            String::from_utf8(notes)?.contains("raise --max") == is_cut,
            "only a truncated list may suggest raising --max"
        );
    }
    for (word, ids) in by_hand(&left, &producers)? {
        admin(&stage.cluster, &[&[word], &ids[..]].concat())?;
    }
    stage.cluster.restart(leader.id)?;
    let mut readers = Vec::new();
    for (library, (topic, _)) in LIBRARIES.into_iter().zip(&producers) {
        stage.play_on(library);
        readers.push(stage.consume(&stage.name("reader"), topic, &stage.name("readers"), &[])?);
    }
    // Wait until all half messages are decided. This can take 30 s, because the new leader cannot
    // check with the Go client before its next heartbeat.
    await_settled(&stage.cluster)?;
    for ((topic, producer), mut reader) in producers.into_iter().zip(readers) {
        let settled = check(&stage.cluster, &topic, &[producer.stop()?])?;
        report(&format!("{topic}, parked and ended: {settled:?}"));
        ensure!(settled.asked >= settled.half && settled.visible > 0, "{topic}: {settled:?}");
        reader.await_history("what is visible", PATIENCE, |h| h.delivered_ids().len() == settled.visible)?;
        reader.stop()?;
    }
    replicas::judge(&mut stage.cluster)
}

/// Chooses the operator's action for each parked (no longer checked) half message: the decision
/// that its producer would make, or resuming its checks. Returns the ids by subcommand.
fn by_hand<'a>(
    parked: &'a [(String, String)],
    producers: &[(String, Peer)],
) -> Result<BTreeMap<&'a str, Vec<&'a str>>> {
    let mut names = BTreeMap::new();
    for (_, producer) in producers {
        names.extend(by_unique_key(&producer.history()?));
    }
    let mut words = BTreeMap::<&str, Vec<&str>>::new();
    for (n, (id, unique_key)) in parked.iter().enumerate() {
        let name = names.get(unique_key).with_context(|| format!("nobody has sent {unique_key}"))?;
        let word = match is_committed(name) {
            true if n % 2 == 0 => "resume",
            true => "commit",
            false => "rollback",
        };
        words.entry(word).or_default().push(id);
    }
    ensure!(words.len() == 3, "too few messages are parked: {words:?}");
    Ok(words)
}

/// Waits until all undecided half messages are parked (no longer checked) and their number is in
/// `wanted`.
fn await_parked(cluster: &Cluster, wanted: impl RangeBounds<usize>) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let leader = cluster.await_leader(None)?;
        let figure = |name| cluster.figure(leader.id, name);
        let (waiting, parked) = (figure("ledgermq_half_messages{")?, figure("ledgermq_half_messages_parked")?);
        if waiting == parked && wanted.contains(&(parked as usize)) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{waiting} half messages wait, {parked} of them are parked");
        std::thread::sleep(POLL);
    }
}

/// Returns the ids and unique keys of the half messages that are parked (no longer checked), the
/// oldest first.
fn parked(cluster: &Cluster) -> Result<Vec<(String, String)>> {
    let output = admin(cluster, &["list", "--parked"])?;
    let listed: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout)?;
    let names = |message: &serde_json::Value| {
        Some((message["id"].as_str()?.to_owned(), message["uniqueKey"].as_str()?.to_owned()))
    };
    listed.iter().map(|message| names(message).with_context(|| format!("no id, or no key: {message}"))).collect()
}

/// Runs `ledgermq admin --yes --json transaction …`.
fn admin(cluster: &Cluster, words: &[&str]) -> Result<Output> {
    let mut command = Command::new(program::ledgermq()?);
    command.args(["admin", "--yes", "--json", "--namesrv", cluster.namesrv(), "transaction"]).args(words);
    program::run(&mut command)
}
