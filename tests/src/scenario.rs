//! Everyday scenarios as unmodified clients see them. Each runs with any client library and ends by
//! checking the records of what each client sent and read.

use std::collections::{BTreeSet, HashSet};
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};

use crate::cluster::{Cluster, PATIENCE, POLL, report};
use crate::history::{Event, History, monotonic_ns};
use crate::peer::{Library, Peer};
use crate::stage::{Stage, fault, judge};
use crate::wire::{self, Compression, Connection, code};
use crate::{load, words};

/// Maximum time for a queue to move from one live member of a consumer group to another.
const HAND_OVER: Duration = Duration::from_secs(2);

/// How long after a fault redelivery is allowed. Clients persist offsets every 5 s, notice
/// membership changes within 20 s, and wait 3 s per request to a dead broker (30 s for a pull of
/// the Go client).
const REDELIVERY: Duration = Duration::from_secs(40);

/// Maximum gap in acknowledgements after a leader's death, for a producer that polls routes every
/// second. It covers an election (under a second), one send timeout and one poll.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Number of messages sent in a phase of a scenario, where the exact number does not matter.
const PHASE: usize = 300;

/// A body size, in bytes, that every client library compresses (they compress from 4 KiB on).
const LONG: &str = "5000";

/// A body size just below the 4 MiB limit, with room for compression to make the body longer.
const LARGE: &str = "4100000";

/// Name of the kind of pull consumer that assigns its queues itself; see `Pull.java`.
const ASSIGN: &str = "assign";

/// Queue allocation strategies that [`every_way_of_consuming_goes_on_when_a_leader_dies`] tests.
/// Each test consumer joins one consumer group per strategy; see `Consume.java`.
const STRATEGIES: [&str; 2] = ["circle", "hash"];

/// Option that triggers flow control constantly: the consumer buffers at most 8 messages per queue,
/// while one pull returns up to 32.
const SMALL_BUFFER: (&str, &str) = ("threshold", "8");

/// Lease of an orderly consumer's queue locks.
const LEASE: Duration = Duration::from_secs(60);
const RENEWAL: Duration = Duration::from_secs(20);

/// Number of message priorities; more than a topic has queues.
pub const PRIORITIES: u64 = 6;

/// Each message must be stored unchanged at the position in its acknowledgement, and a batch must
/// be stored completely.
///
/// # Errors
/// When a check fails or a step times out.
pub fn sends_are_stored_as_acknowledged(stage: &Stage, modes: &[(&str, u64)]) -> Result<()> {
    for (mode, count) in modes {
        let topic = stage.name(mode);
        let file = stage.send(&topic, &topic, mode, *count)?;
        let result = stage.judge(&topic, &[], &[file], Vec::new())?;
        let acked = if *mode == "oneway" { 0 } else { *count as usize };
        ensure!((result.stored, result.acked) == (*count as usize, acked), "{mode}: {result}");
    }
    Ok(())
}

/// A push consumer group must receive every message once, with its tag, keys and user property
/// (non-ASCII too). A group that filters by tag must receive exactly the matching messages. This
/// covers messages sent while the group waits, including batches of maximum size. A namespace must
/// isolate a topic and group with the same names.
///
/// # Errors
/// When a check fails or a step times out.
pub fn push_consumers_get_every_message(stage: &Stage) -> Result<()> {
    const COUNT: u64 = 300;
    const LARGE_COUNT: u64 = 20;
    let topic = stage.name("push");
    let (all, even) = (stage.name("all"), stage.name("even"));
    let mut files = vec![stage.send(&stage.name("seed"), &topic, "sync", 1)?];
    let mut all_member = stage.consume(&all, &topic, &all, &[])?;
    let mut even_member = stage.consume(&even, &topic, &even, &[("tags", words::EVEN_ONLY)])?;
    files.push(stage.send(&stage.name("single"), &topic, "sync", COUNT)?);
    files.push(stage.send(&stage.name("list"), &topic, "batch", COUNT)?);
    // Clients do not compress batches, so these two batches arrive as 4 MB frames.
    let count = LARGE_COUNT.to_string();
    let large = [("count", count.as_str()), ("size", "400000"), ("words", "1")];
    let mut large = stage.produce(&stage.name("large-list"), &topic, "batch", &large)?;
    large.await_done()?;
    files.push(large.stop()?);
    let total = (1 + 2 * COUNT + LARGE_COUNT) as usize;
    all_member.await_history("every message", PATIENCE, |h| h.delivered_ids().len() == total)?;
    even_member.await_history("every even message", PATIENCE, |h| h.delivered_ids().len() == total / 2 + 1)?;
    // Keep the consumers outside the namespace running during this step: the checker reports any
    // message that leaks to them as never sent.
    a_namespace_has_its_own_messages(stage, &topic, &all)?;
    files.extend([all_member.stop()?, even_member.stop()?]);
    stage.judge(&topic, &[&all], &files, Vec::new())?;
    for event in &History::read(&files)?.events {
        words::check(event)?;
        if let Event::Deliver { group, id, .. } = event {
            ensure!(*group != even || words::is_even(id), "a message came that was filtered out: {event:?}");
        }
    }
    Ok(())
}

/// Sends and consumes inside a namespace, and checks that no message of the same topic outside the
/// namespace appears there.
fn a_namespace_has_its_own_messages(stage: &Stage, topic: &str, group: &str) -> Result<()> {
    const COUNT: usize = 100;
    let inside = ("namespace", "inside");
    let count = COUNT.to_string();
    let sends = [("count", count.as_str()), ("words", "1"), inside];
    let mut producer = stage.produce(&stage.name("inside-producer"), topic, "sync", &sends)?;
    producer.await_done()?;
    let mut member = stage.consume(&stage.name("inside-member"), topic, group, &[inside])?;
    member.await_count("every message inside", COUNT, |h| h.delivered_ids().len())?;
    let files = [producer.stop()?, member.stop()?];
    let mut history = load::history(&stage.cluster, &format!("inside%{topic}"), &files)?;
    for event in &mut history.events {
        words::check(event)?;
        // The Java client strips the namespace from the topic; the Go client does not.
        if let Event::Deliver { topic: named, .. } | Event::Final { topic: named, .. } = event {
            *named = topic.to_owned();
        }
    }
    let result = judge(&history, topic, &[group])?;
    ensure!(result.stored == COUNT, "{topic} in a namespace: {result}");
    Ok(())
}

/// In a broadcasting group, every member must receive every message once.
///
/// # Errors
/// When a check fails or a step times out.
pub fn broadcast_reaches_every_member(stage: &Stage) -> Result<()> {
    const COUNT: u64 = 100;
    let topic = stage.name("broadcast");
    let mut files = vec![stage.send(&stage.name("broadcast-seed"), &topic, "sync", 1)?];
    let members = [stage.name("listener-1"), stage.name("listener-2")];
    let mut peers = Vec::new();
    for member in &members {
        peers.push(stage.consume(member, &topic, &stage.name("listeners"), &[("model", "broadcasting")])?);
    }
    files.push(stage.send(&stage.name("broadcaster"), &topic, "sync", COUNT)?);
    for mut peer in peers {
        peer.await_history("every message", PATIENCE, |h| h.delivered_ids().len() == 1 + COUNT as usize)?;
        files.push(peer.stop()?);
    }
    let mut history = load::history(&stage.cluster, &topic, &files)?;
    // Record each member of the broadcasting group as a group of its own, so that the checker
    // requires every message at every member.
    for event in &mut history.events {
        if let Event::Deliver { group, process, .. } = event {
            group.clone_from(process);
        }
    }
    stage.judge_history(&history, &topic, &[&members[0], &members[1]])?;
    Ok(())
}

/// A pull consumer that stops gracefully and its successor must together receive every message
/// exactly once, using their committed offsets. A consumer that assigns its own queues starts at a
/// timestamp and must receive nothing older.
///
/// # Errors
/// When a check fails or a step times out.
pub fn pulling_goes_on_where_it_stopped(stage: &Stage, kinds: &[&str]) -> Result<()> {
    let topic = stage.name("pull");
    stage.create_everywhere(&topic)?;
    let mut files = vec![stage.send(&stage.name("pull-seed"), &topic, "sync", 8)?];
    // Pause, so that the messages that were sent to create the topic are older than the consumer's
    // start timestamp.
    std::thread::sleep(POLL);
    let since = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis().to_string();
    let groups: Vec<String> = kinds.iter().map(|kind| stage.name(kind)).collect();
    let start = |turn: u32, more: &[(&str, &str)]| -> Result<Vec<Peer>> {
        let member = |kind, group: &String| stage.pull(&format!("{group}-{turn}"), &topic, group, kind, more);
        kinds.iter().zip(&groups).map(|(kind, group)| member(kind, group)).collect()
    };
    let producer =
        stage.produce(&stage.name("pull-producer"), &topic, "sync", &[("pause-ms", "20"), ("words", "1")])?;
    let mut first = start(1, &[("since", &since)])?;
    // Wait for messages from every queue: an unread queue has no committed offset, so the successor
    // would start at its first message. After a seek, the Java client reads some queues a second
    // later than others.
    let queue_count = load::QUEUES as usize * stage.cluster.brokers()?.len();
    let has_begun = |h: &History| h.delivered_ids().len() > 100 && queues_after(h, 0).len() == queue_count;
    for peer in &mut first {
        peer.await_history("messages of every queue", PATIENCE, has_begun)?;
    }
    for peer in first {
        files.push(peer.stop()?);
    }
    let mut second = start(2, &[])?;
    for peer in &mut second {
        peer.await_history("messages", PATIENCE, |h| h.delivered_ids().len() > 100)?;
    }
    files.push(producer.stop()?);
    let (seed, so_far) = (History::read(&files[..1])?, History::read(&files)?);
    let (old, sent) = (seed.acked_ids(), so_far.acked_ids());
    let mut complete = Vec::new();
    for ((mut peer, group), kind) in second.into_iter().zip(&groups).zip(kinds) {
        let before = so_far.delivered_to(group);
        let is_unwanted = |id: &str| *kind == ASSIGN && old.contains(id);
        peer.await_history("the rest", PATIENCE, |h| {
            let now = h.delivered_ids();
            sent.iter().all(|id| before.contains(id) || now.contains(id) || is_unwanted(id))
        })?;
        let file = peer.stop()?;
        let got = History::read(&[&file])?;
        let unwanted = before.union(&got.delivered_to(group)).find(|id| is_unwanted(id)).copied();
        ensure!(unwanted.is_none(), "{group} started at {since}, but received the older message {unwanted:?}");
        files.push(file);
        if *kind != ASSIGN {
            complete.push(group.as_str());
        }
    }
    stage.judge(&topic, &complete, &files, Vec::new())?;
    History::read(&files)?.events.iter().try_for_each(words::check)
}

/// Starts a cluster whose brokers close idle connections after six seconds instead of two minutes,
/// so hung clients are detected quickly. Healthy but idle clients are disconnected too.
///
/// # Errors
/// When the cluster does not start.
pub fn impatient_stage(library: Library) -> Result<Stage> {
    Stage::over(library, Cluster::legacy(&["--set", "limits={idle_ms=6000}"]).start()?)
}

/// Three members must share a topic's queues, and take over when one is killed and when another
/// hangs with its connection open. Runs one library at a time on an [`impatient_stage`]; the steady
/// traffic keeps healthy clients connected.
///
/// # Errors
/// When a check fails or a step times out.
pub fn a_group_of_three_takes_over_from_a_dead_member(stage: &mut Stage, libraries: &[Library]) -> Result<()> {
    for library in libraries {
        stage.play_on(*library);
        three_become_one(stage)?;
    }
    Ok(())
}

fn three_become_one(stage: &Stage) -> Result<()> {
    const COUNT: usize = 400;
    // Time limit for taking over a consumer's queues after its connection has closed.
    const DEAD: Duration = Duration::from_secs(15);
    const HANGING: Duration = PATIENCE;
    let (topic, group) = (stage.name("share"), stage.name("sharers"));
    let mut files = vec![stage.send(&stage.name("share-seed"), &topic, "sync", 1)?];
    // Keep sending until every consumer has its share of the queues; the broker notifies the group
    // of each join.
    let mut producer = stage.produce(&stage.name("share-producer"), &topic, "sync", &[("pause-ms", "5")])?;
    let began = monotonic_ns();
    let mut members = Vec::new();
    for member in ["one", "two", "three"] {
        members.push(stage.consume(&stage.name(member), &topic, &group, &[])?);
    }
    for member in &mut members {
        member.await_history("messages", PATIENCE, |h| h.delivered_ids().len() > 20)?;
    }
    // Allow time for the queues to be rebalanced, because the group's last consumer may have only
    // just joined.
    let settled = monotonic_ns() + 2 * stage.cluster.stretch(HAND_OVER).as_nanos() as u64;
    // Messages that a member was processing when its queue moved may be redelivered to another
    // member.
    let joined = Event::Fault { t: began, until: settled, what: "members joined".into() };
    producer.await_count("more messages", COUNT, |h| h.acked_after(settled))?;
    let shares =
        members.iter().map(|member| Ok(queues_after(&member.history()?, settled))).collect::<Result<Vec<_>>>()?;
    ensure_disjoint(&shares)?;

    let killed = monotonic_ns();
    files.push(members.remove(1).kill()?);
    producer.await_count("messages after the kill", COUNT, |h| h.acked_after(killed))?;
    await_taken_over(&producer.history()?, &group, &members, &files, stage.cluster.stretch(DEAD))?;
    report(&format!("{group}: takeover after {} ms at most", (monotonic_ns() - killed) / 1_000_000));

    let hung = monotonic_ns();
    members[0].hang()?;
    producer.await_count("messages after a member hung", COUNT, |h| h.acked_after(hung))?;
    await_taken_over(&producer.history()?, &group, &members, &files, HANGING)?;
    report(&format!("{group}: takeover from a member that hung after {} ms", (monotonic_ns() - hung) / 1_000_000));
    files.push(producer.stop()?);
    await_taken_over(&History::read(&files)?, &group, &members, &files, stage.cluster.stretch(DEAD))?;
    files.push(members.remove(0).kill()?);
    for member in members {
        files.push(member.stop()?);
    }
    let faults = vec![joined, fault("a member was killed", killed, REDELIVERY), fault("a member hung", hung, HANGING)];
    stage.judge(&topic, &[&group], &files, faults)?;
    Ok(())
}

/// Waits until every message acknowledged in `sent` was delivered to a live member of the group, or
/// to a dead one whose deliveries are recorded in `files`.
fn await_taken_over(
    sent: &History,
    group: &str,
    members: &[Peer],
    files: &[PathBuf],
    patience: Duration,
) -> Result<()> {
    let dead = History::read(files)?;
    let (sent, seen_by_dead) = (sent.acked_ids(), dead.delivered_to(group));
    let deadline = Instant::now() + patience;
    loop {
        let histories = members.iter().map(Peer::history).collect::<Result<Vec<_>>>()?;
        let seen: HashSet<&str> = histories.iter().flat_map(|h| h.delivered_to(group)).collect();
        let missing = sent.iter().filter(|id| !seen.contains(*id) && !seen_by_dead.contains(*id)).count();
        if missing == 0 {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{group}: {missing} messages of another member were not taken over");
        std::thread::sleep(POLL);
    }
}

/// Returns the queues from which a member received messages after `since`.
fn queues_after(member: &History, since: u64) -> BTreeSet<i32> {
    let queue = |event: &Event| match event {
        Event::Deliver { t, queue, .. } if *t > since => Some(*queue),
        _ => None,
    };
    member.events.iter().filter_map(queue).collect()
}

/// Checks that no queue is shared and that each member has at least one.
fn ensure_disjoint(shares: &[BTreeSet<i32>]) -> Result<()> {
    let all: BTreeSet<&i32> = shares.iter().flatten().collect();
    let disjoint = all.len() == shares.iter().map(BTreeSet::len).sum::<usize>();
    ensure!(
        disjoint && shares.iter().all(|share| !share.is_empty()),
        "the members' queues after a rebalance: {shares:?}"
    );
    Ok(())
}

/// Orderly consumers must get each queue in order, and one member at a time. This must hold when
/// the leader that keeps the queue locks dies, when a member leaves, when a listener suspends its
/// queue, and under flow control. The topic exists in every Raft group of the cluster.
///
/// Without `second_from_the_start`, the second member joins after the first has left. The Go client
/// needs this: it releases locks only at shutdown, so other members would wait a minute for the
/// lease.
///
/// # Errors
/// When a check fails or a step times out.
pub fn ordered_consumers_keep_the_order(stage: &Stage, second_from_the_start: bool) -> Result<()> {
    let (topic, group) = (stage.name("order"), stage.name("orderly"));
    stage.create_everywhere(&topic)?;
    let poll = ("poll-ms", "1000");
    // The listener fails its first try at every 50th message of a queue, which suspends the queue.
    // No later message may overtake the failed one.
    let ordered = [("order", "1"), ("suspend-each", "50"), SMALL_BUFFER, poll];
    let member = |name: &str| stage.consume(&stage.name(name), &topic, &group, &ordered);
    let mut files = vec![stage.send(&stage.name("order-seed"), &topic, "ordered", 16)?];
    let joining = monotonic_ns();
    let mut members = vec![member("order-one")?];
    if second_from_the_start {
        members.push(member("order-two")?);
    }
    let began = monotonic_ns();
    let paced = [("pause-ms", "3"), poll, ("timeout-ms", "1000")];
    let mut producer = stage.produce(&stage.name("order-producer"), &topic, "ordered", &paced)?;
    for member in &mut members {
        member.await_history("its share", PATIENCE, |h| !queues_after(h, began).is_empty())?;
    }
    // A Java client does not commit the message that it is processing when its queue moves, so the
    // next member receives it too.
    let settled = monotonic_ns() + stage.cluster.stretch(HAND_OVER).as_nanos() as u64;
    let joined = Event::Fault { t: joining, until: settled, what: "a member joined".into() };
    producer.await_count("messages in the steady state", PHASE, |h| h.acked_after(settled))?;

    let leader = stage.cluster.await_leader(None)?;
    let killed = monotonic_ns();
    stage.cluster.kill(leader.id)?;
    producer.await_count("messages after the kill", PHASE, |h| h.acked_after(killed))?;
    stage.cluster.restart(leader.id)?;
    let left = monotonic_ns();
    files.push(members.pop().expect("at least one member is running").stop()?);
    let mut last = match members.pop() {
        Some(first) => first,
        None => member("order-two")?,
    };
    producer.await_count("messages after a member left", PHASE, |h| h.acked_after(left))?;
    files.push(producer.stop()?);
    let so_far = History::read(&files)?;
    let (sent, seen) = (so_far.acked_ids(), so_far.delivered_ids());
    last.await_history("all that was acknowledged", PATIENCE, |h| {
        let now = h.delivered_ids();
        sent.iter().all(|id| seen.contains(id) || now.contains(id))
    })?;
    files.push(last.stop()?);

    let suspends = |event: &Event| matches!(event, Event::Mark { what, .. } if what == "suspended");
    ensure!(History::read(&files)?.events.iter().any(suspends), "{topic}: no queue was suspended");
    let mut faults = vec![
        fault("the leader was killed", killed, REDELIVERY),
        fault("a member left", left, stage.cluster.stretch(HAND_OVER)),
    ];
    faults.extend(second_from_the_start.then_some(joined));
    judge_order(stage, &topic, &group, &files, &faults)
}

/// Without faults, a single orderly member must lock all queues and receive compressed messages
/// intact and in order.
///
/// # Errors
/// When a message is missing, altered or out of order.
pub fn compressed_messages_come_in_order(stage: &Stage) -> Result<()> {
    const COUNT: usize = 100;
    let (topic, group, count) = (stage.name("in-order"), stage.name("in-turn"), COUNT.to_string());
    stage.create_everywhere(&topic)?;
    let mut producer = stage.produce(&topic, &topic, "ordered", &[("count", &count), ("size", LONG)])?;
    let mut member = stage.consume(&group, &topic, &group, &[("order", "1")])?;
    producer.await_done()?;
    member.await_history("every message", PATIENCE, |h| h.delivered_ids().len() == COUNT)?;
    let found = packings(stage, &topic)?;
    ensure!(found == BTreeSet::from([Some(Compression::Zlib)]), "{topic}: bodies are stored as {found:?}");
    judge_order(stage, &topic, &group, &[producer.stop()?, member.stop()?], &[])
}

/// Checks the order across the whole group, by presenting all its members to the checker as one
/// consumer.
fn judge_order(stage: &Stage, topic: &str, group: &str, files: &[PathBuf], faults: &[Event]) -> Result<()> {
    let mut history = load::history(&stage.cluster, topic, files)?;
    history.events.extend_from_slice(faults);
    for event in &mut history.events {
        if let Event::Deliver { group, process, .. } = event {
            process.clone_from(group);
        }
    }
    stage.judge_history(&history, topic, &[group])?;
    Ok(())
}

/// Test fixture: an orderly consumer group whose member died without releasing its queue locks. The
/// broker keeps the locks, because the member might only be partitioned. The next member therefore
/// receives nothing for a minute, then everything in order. A test can do other work meanwhile.
#[derive(Debug)]
pub struct Heirs {
    topic: String,
    group: String,
    killed: u64,
    next: Peer,
    files: Vec<PathBuf>,
}

impl Heirs {
    /// Kills an orderly consumer while messages arrive, and starts its successor.
    ///
    /// # Errors
    /// When a test client does not start, or the first consumer receives nothing.
    pub fn wait(stage: &Stage) -> Result<Heirs> {
        let (topic, group) = (stage.name("heritage"), stage.name("heirs"));
        stage.create_everywhere(&topic)?;
        let ordered = [("order", "1")];
        let mut first = stage.consume(&stage.name("heir-one"), &topic, &group, &ordered)?;
        let paced = [("pause-ms", "3")];
        let mut producer = stage.produce(&stage.name("heritage-producer"), &topic, "ordered", &paced)?;
        first.await_history("messages", PATIENCE, |h| h.delivered_ids().len() > 100)?;
        let killed = monotonic_ns();
        let dead = first.kill()?;
        let next = stage.consume(&stage.name("heir-two"), &topic, &group, &ordered)?;
        producer.await_count("messages after the kill", PHASE, |h| h.acked_after(killed))?;
        Ok(Heirs { topic, group, killed, next, files: vec![dead, producer.stop()?] })
    }

    /// Checks that the successor of a killed orderly consumer receives all remaining messages in
    /// order, and none before the killed consumer's queue locks expire.
    ///
    /// # Errors
    /// When a check fails or a step times out.
    pub fn inherit(mut self, stage: &Stage) -> Result<()> {
        let sent = History::read(&self.files)?;
        await_taken_over(&sent, &self.group, std::slice::from_ref(&self.next), &self.files, PATIENCE)?;
        self.files.push(self.next.stop()?);
        let time = |event: &Event| if let Event::Deliver { t, .. } = event { Some(*t) } else { None };
        let heir = History::read(&self.files[2..])?;
        let first = heir.events.iter().find_map(time).unwrap_or(self.killed);
        let waited = Duration::from_nanos(first - self.killed);
        report(&format!("{}: the locks of a dead member were free after {} ms", self.group, waited.as_millis()));
        ensure!(
            waited > LEASE - RENEWAL,
            "{}: a queue was reassigned while a dead member still held its lock",
            self.group
        );
        let died = fault("a member was killed", self.killed, LEASE + REDELIVERY);
        judge_order(stage, &self.topic, &self.group, &self.files, &[died])
    }
}

/// The main guarantee, as unmodified clients see it: ordered producers and push consumers of
/// several libraries must survive leader deaths. No acknowledged message may be lost, the order per
/// key must hold, and gaps in acknowledgements must be short; the longest are reported. Compressed
/// bodies, including those of maximum size, must arrive unchanged.
///
/// # Errors
/// When a check fails or a step times out.
pub fn lives_through_the_death_of_leaders(stage: &mut Stage, libraries: &[Library], kills: usize) -> Result<()> {
    // Make the clients poll routes every second. The Go client ignores this option and polls every
    // 30 s.
    let poll = ("poll-ms", "1000");
    let (mut producers, mut consumers) = (Vec::new(), Vec::new());
    for library in libraries {
        stage.play_on(*library);
        let (topic, group) = (stage.name("failover"), stage.name("survivors"));
        let mut paced = vec![("pause-ms", "1"), ("timeout-ms", "1000"), ("size", LONG), poll];
        // Test the other compression types only with Java, because the Go client supports only
        // zlib.
        if *library != Library::Go {
            paced.push(("compress", "zlib,lz4,zstd"));
        }
        let mut producer = stage.produce(&stage.name("failover-producer"), &topic, "ordered", &paced)?;
        producer.await_count("messages", PHASE, History::acked)?;
        let mut consumer = stage.consume(&stage.name("failover-consumer"), &topic, &group, &[poll])?;
        consumer.await_count("messages", PHASE, |h| h.delivered_ids().len())?;
        producers.push((*library, topic, producer));
        consumers.push((group, consumer));
    }

    let mut large = Vec::new();
    // Start in reverse order: the Go client starts fastest, and all producers must still be sending
    // when the leader dies.
    for (library, topic, _) in producers.iter().rev() {
        stage.play_on(*library);
        let paced = [("count", "6"), ("pause-ms", "1000"), ("size", LARGE), ("noise", "1"), poll];
        let mut producer = stage.produce(&stage.name("large-producer"), topic, "ordered", &paced)?;
        producer.await_history("a large message", PATIENCE, |h| h.acked() > 0)?;
        large.push(producer);
    }

    let mut faults = Vec::new();
    for _ in 0..kills {
        let leader = stage.cluster.await_leader(None)?;
        let killed = monotonic_ns();
        stage.cluster.kill(leader.id)?;
        for (library, topic, producer) in &mut producers {
            producer.await_count("messages after a kill", PHASE, |h| h.acked_after(killed))?;
            let silence = Duration::from_nanos(producer.history()?.longest_silence(killed, monotonic_ns()));
            report(&format!("{topic}: longest silence after kill -9 of a leader {} ms", silence.as_millis()));
            let polls_fast = *library != Library::Go;
            ensure!(
                !polls_fast || silence < stage.cluster.stretch(SILENCE_MAX),
                "{topic}: no acknowledgement for {silence:?} after a kill"
            );
        }
        faults.push(fault("a leader was killed", killed, REDELIVERY));
        stage.cluster.restart(leader.id)?;
    }
    let last = monotonic_ns();
    for ((library, topic, mut producer), (group, mut consumer)) in producers.into_iter().zip(consumers) {
        producer.await_count("the last messages", PHASE, |h| h.acked_after(last))?;
        let mut large = large.pop().expect("each topic has a producer of large messages");
        large.await_done()?;
        let mut files = vec![producer.stop()?, large.stop()?];
        let sent = History::read(&files)?;
        let acked = sent.acked_ids();
        consumer.await_history("all that was acknowledged", PATIENCE, |h| acked.is_subset(&h.delivered_ids()))?;
        files.push(consumer.stop()?);
        stage.judge(&topic, &[&group], &files, faults.clone())?;
        let all = [Compression::Zlib, Compression::Lz4, Compression::Zstd];
        let wanted = if library == Library::Go { &all[..1] } else { &all[..] };
        let found = packings(stage, &topic)?;
        let wanted: BTreeSet<Option<Compression>> = wanted.iter().copied().map(Some).collect();
        ensure!(found == wanted, "{topic}: bodies are stored as {found:?}, not as {wanted:?}");
    }
    Ok(())
}

/// Returns the compression types of the first stored bodies of each queue.
fn packings(stage: &Stage, topic: &str) -> Result<BTreeSet<Option<Compression>>> {
    let mut found = BTreeSet::new();
    for broker in stage.cluster.brokers()? {
        let mut leader = Connection::open(&stage.cluster.await_leading(&broker)?)?;
        for queue in 0..load::QUEUES {
            let first = load::min_offset(&mut leader, topic, queue)?;
            // Ignore the response code: a queue that no key maps to returns an error code and no
            // records.
            let answer = leader.call(code::PULL, &load::pull_fields(topic, queue, first), &[])?;
            found.extend(wire::records(&answer.body)?.into_iter().map(|record| record.packing));
        }
    }
    Ok(found)
}

/// Counts the sends that the first Raft group acknowledged after `since`. Its queues have numbers
/// below 1,000 in the clients' records.
fn acked_by_first_group(history: &History, since: u64) -> usize {
    let is_its = |event: &&Event| matches!(event, Event::Ok { t, queue, .. } if *t > since && *queue < 1_000);
    history.events.iter().filter(is_its).count()
}

/// Every kind of consumer must receive all messages when the leader of one Raft group dies, and
/// then one member of each three-member consumer group. Only in-flight messages may be redelivered.
/// The topic exists in every Raft group and gets batches with non-ASCII text.
///
/// # Errors
/// When a check fails or a step times out.
pub fn every_way_of_consuming_goes_on_when_a_leader_dies(stage: &mut Stage, libraries: &[Library]) -> Result<()> {
    let poll = ("poll-ms", "1000");
    let mut plays = Vec::new();
    let joining = monotonic_ns();
    for library in libraries {
        stage.play_on(*library);
        let topic = stage.name("ways");
        stage.create_everywhere(&topic)?;
        let seed = stage.send(&stage.name("ways-seed"), &topic, "sync", 8)?;
        let (sharers, listeners) = (stage.name("ways-sharers"), stage.name("ways-listeners"));
        let sharing = STRATEGIES.map(|strategy| format!("{sharers}-{strategy}"));
        let mut groups = sharing.to_vec();
        let mut members = Vec::new();
        let strategies = STRATEGIES.join(",");
        let shares = [("strategies", strategies.as_str()), SMALL_BUFFER, poll];
        for member in ["one", "two", "three"] {
            members.push(stage.consume(&stage.name(&format!("ways-{member}")), &topic, &sharers, &shares)?);
        }
        let mut others = Vec::new();
        for n in 1..=2 {
            let listener = stage.name(&format!("ways-listener-{n}"));
            others.push(stage.consume(&listener, &topic, &listeners, &[("model", "broadcasting"), poll])?);
            groups.push(listener);
        }
        // The Go client has no consumer with manually assigned queues.
        let kinds: &[&str] = if *library == Library::Go { &["pull", "lite"] } else { &["pull", "lite", ASSIGN] };
        let brokers = stage.cluster.brokers()?.join(",");
        for kind in kinds {
            let group = stage.name(&format!("ways-{kind}"));
            others.push(stage.pull(&group, &topic, &group, kind, &[("brokers", &brokers), poll])?);
            groups.push(group);
        }
        // Batches are not compressed, so these arrive as large frames.
        let paced = [("pause-ms", "40"), ("timeout-ms", "1000"), ("words", "1"), ("size", "2000"), poll];
        let producer = stage.produce(&stage.name("ways-producer"), &topic, "batch", &paced)?;
        plays.push(LibraryPeers { topic, sharing, listeners, groups, producer, members, others, files: vec![seed] });
    }
    let began = monotonic_ns();
    for play in &mut plays {
        // Wait until every consumer has received messages. The circle allocation strategy ensures
        // that each gets some queues; consistent hashing alone might leave one without any.
        for peer in play.members.iter_mut().chain(&mut play.others) {
            peer.await_history("messages", PATIENCE, |h| h.delivered_ids().len() > 20)?;
        }
    }
    let killed = monotonic_ns();
    let leader = stage.cluster.await_leader(None)?;
    stage.cluster.kill(leader.id)?;
    let its_share = PHASE / stage.cluster.brokers()?.len();
    for play in &mut plays {
        let is_back = |h: &History| acked_by_first_group(h, killed) >= its_share;
        play.producer.await_history("messages in the dead node's group", PATIENCE, is_back)?;
    }
    stage.cluster.restart(leader.id)?;
    let left = monotonic_ns();
    for play in &mut plays {
        play.files.push(play.members.remove(1).kill()?);
    }
    for play in plays {
        let faults = vec![
            Event::Fault { t: joining, until: began, what: "members joined".into() },
            fault("the leader was killed", killed, REDELIVERY),
            fault("a member was killed", left, REDELIVERY),
        ];
        play.end(stage, left, faults)?;
    }
    Ok(())
}

/// The test clients and files of one library in
/// [`every_way_of_consuming_goes_on_when_a_leader_dies`].
struct LibraryPeers {
    topic: String,
    /// The three-member consumer groups, one per allocation strategy.
    sharing: [String; 2],
    listeners: String,
    groups: Vec<String>,
    producer: Peer,
    members: Vec<Peer>,
    others: Vec<Peer>,
    files: Vec<PathBuf>,
}

impl LibraryPeers {
    fn end(mut self, stage: &Stage, left: u64, faults: Vec<Event>) -> Result<()> {
        self.producer.await_count("the last messages", PHASE, |h| h.acked_after(left))?;
        self.files.push(self.producer.stop()?);
        let so_far = History::read(&self.files)?;
        let sent = so_far.acked_ids();
        for peer in &mut self.others {
            peer.await_history("all that was acknowledged", PATIENCE, |h| sent.is_subset(&h.delivered_ids()))?;
        }
        for group in &self.sharing {
            await_taken_over(&so_far, group, &self.members, &self.files, PATIENCE)?;
        }
        for peer in self.members.into_iter().chain(self.others) {
            self.files.push(peer.stop()?);
        }
        let mut history = load::history(&stage.cluster, &self.topic, &self.files)?;
        history.events.extend(faults);
        for event in &mut history.events {
            words::check(event)?;
            // Record each member of a broadcasting group as a group of its own, so that the checker
            // requires every message at every member.
            if let Event::Deliver { group, process, .. } = event
                && *group == self.listeners
            {
                group.clone_from(process);
            }
        }
        judge(&history, &self.topic, &self.groups.iter().map(String::as_str).collect::<Vec<_>>())?;
        Ok(())
    }
}

/// With several Raft groups, no send of a producer with default settings may fail when a node dies,
/// because the client retries at another broker name. Each message must still go to the queue of
/// its priority. Reports the longest gap in acknowledgements, overall and for the dead node's Raft
/// group.
///
/// # Errors
/// When a check fails or a step times out.
pub fn no_call_fails_when_one_of_several_leaders_dies(stage: &Stage) -> Result<()> {
    let topic = stage.name("groups");
    stage.create_everywhere(&topic)?;
    // The producer keeps its default settings: two retries within the 3 s of a call, and a route
    // poll every 30 s.
    let priorities = PRIORITIES.to_string();
    let defaults = [("retries", "2"), ("timeout-ms", "3000"), ("pause-ms", "2"), ("priorities", priorities.as_str())];
    let mut producer = stage.produce(&stage.name("groups-producer"), &topic, "sync", &defaults)?;
    producer.await_count("messages", PHASE, History::acked)?;
    let brokers = stage.cluster.brokers()?;
    let dead = stage.cluster.await_leader(None)?;
    let killed = monotonic_ns();
    stage.cluster.kill(dead.id)?;
    producer.await_count("messages in the other groups", PHASE, |h| {
        h.acked_after(killed) - acked_by_first_group(h, killed)
    })?;
    stage.cluster.restart(dead.id)?;
    // Wait until the producer sends to the dead node's Raft group again. It learns of the new
    // leader only at its next route poll.
    producer
        .await_count("messages in the dead node's group", PHASE / brokers.len(), |h| acked_by_first_group(h, killed))?;
    let until = monotonic_ns();
    let file = producer.stop()?;
    let mut history = History::read(&[&file])?;
    let failed: Vec<&Event> =
        history.events.iter().filter(|e| matches!(e, Event::Fail { .. } | Event::Info { .. })).take(3).collect();
    ensure!(failed.is_empty(), "calls failed: {failed:?}");
    check_priorities(&history)?;
    let all = history.longest_silence(killed, until) / 1_000_000;
    history.events.retain(|e| matches!(e, Event::Ok { queue, .. } if *queue < 1_000));
    let its = history.longest_silence(killed, until) / 1_000_000;
    report(&format!("{topic}: longest silence after kill -9 of a leader {all} ms, in its group {its} ms"));
    stage.judge(&topic, &[], &[file], Vec::new())?;
    Ok(())
}

/// Checks that each message of a producer that cycles through all [`PRIORITIES`] went to the queue
/// of its priority.
///
/// # Errors
/// When a message is in another queue.
pub fn check_priorities(history: &History) -> Result<()> {
    for event in &history.events {
        // A message's priority follows from its number, which equals the call number `op`.
        // Priorities beyond the number of queues go to the last queue.
        if let Event::Ok { op, queue, .. } = event {
            let wanted = (*op % PRIORITIES).min(load::QUEUES as u64 - 1);
            ensure!(*queue as u64 % 1_000 == wanted, "message {op} is not in queue {wanted}: {event:?}");
        }
    }
    Ok(())
}
