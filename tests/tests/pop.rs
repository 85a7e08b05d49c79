//! Tests the official Java client in POP mode, where the broker assigns individual messages, while
//! members, modes and leaders change.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::{GROUP, PATIENCE, report};
use ledgermq_tests::filtering::stop_with_what_matches;
use ledgermq_tests::history::{Event, History, monotonic_ns};
use ledgermq_tests::later::{Notes, await_dead_letters};
use ledgermq_tests::mqadmin::{Mqadmin, rows, value};
use ledgermq_tests::peer::Library;
use ledgermq_tests::stage::{Stage, fault, judge};
use ledgermq_tests::{load, replicas, words};

/// Invisible time of popped messages: slightly above the client's minimum.
const INVISIBLE_MS: &str = "6000";

/// Time after a fault during which redeliveries are allowed. In-flight messages return after their
/// invisible time. But a client waits 25 s on a pop to a killed broker, and 30 s on a pull, before
/// it tries another broker.
const REDELIVERY: Duration = Duration::from_secs(50);

/// Number of messages sent in each phase.
const PHASE: usize = 400;

/// Number of messages whose consumption fails.
const FAILING: usize = 20;

/// Number of message priorities that the test uses; equally many messages are sent with each.
const PRIORITIES: usize = 4;
const OF_EACH: usize = 64;

/// Invisible time of the messages with priorities. It outlasts the consumer's start, and a
/// redelivery still comes within [`PATIENCE`].
const URGENT_INVISIBLE_MS: u64 = 45_000;

/// Retry delay that the client requests after a message's first failure.
const FIRST_RETRY_MS: u64 = 10_000;

/// Sets a group's consume mode (POP or PULL) for a topic.
fn set_mode(mqadmin: &mut Mqadmin, group: &str, topic: &str, mode: &str) -> Result<()> {
    let command = ["setConsumeMode", "-c", "DefaultCluster", "-g", group, "-t", topic, "-q", "0", "-m", mode];
    let printed = mqadmin.run(&command)?;
    ensure!(printed.contains("success") && printed.contains(&format!("consume mode[{mode}]")), "{printed}");
    Ok(())
}

/// Waits until a member reports that it pops or pulls a topic. A popping member is assigned queue
/// -1, which means the whole broker.
fn await_mode(mqadmin: &mut Mqadmin, (group, process): (&str, &str), topic: &str, pops: bool) -> Result<()> {
    let client_id = mqadmin.client_of(group, process)?;
    let is_so = |printed: &str| {
        let shares: Vec<Vec<&str>> = rows(printed, topic).into_iter().filter(|row| row[1] == GROUP).collect();
        !shares.is_empty() && shares.iter().all(|row| (row[2] == "-1") == pops)
    };
    let what = if pops { "popping" } else { "pulling" };
    mqadmin.run_until(&["consumerStatus", "-g", group, "-i", &client_id], what, is_so)?;
    Ok(())
}

/// Rewrites deliveries after `since` to the original queue and offset of their messages, found by
/// id. When a group switches back to pulling, its in-flight messages arrive through the retry
/// topic, with that topic's offsets.
fn restore_original_offsets(history: &mut History, since: u64) {
    let place = |event: &Event| match event {
        Event::Final { id, queue, offset, .. } => Some((id.clone(), (*queue, *offset))),
        _ => None,
    };
    let places: HashMap<String, (i32, u64)> = history.events.iter().filter_map(place).collect();
    for event in &mut history.events {
        if let Event::Deliver { t, id, queue, offset, .. } = event
            && *t > since
            && let Some(place) = places.get(id.as_str())
        {
            (*queue, *offset) = *place;
        }
    }
}

/// Creates a priority topic, sets `groups` to POP mode on it, and sends messages of all priorities
/// in turn.
fn send_by_priority(stage: &Stage, mqadmin: &mut Mqadmin, topic: &str, groups: &[&str]) -> Result<()> {
    let queues = PRIORITIES.to_string();
    let by_priority = ["-r", &queues, "-w", &queues, "-a", "+message.type=PRIORITY"];
    mqadmin.run(&[&["updateTopic", "-c", "DefaultCluster", "-t", topic], &by_priority[..]].concat())?;
    for group in groups {
        mqadmin.run(&["updateSubGroup", "-c", "DefaultCluster", "-g", group])?;
        set_mode(mqadmin, group, topic, "POP")?;
    }
    let count = (PRIORITIES * OF_EACH * stage.cluster.brokers()?.len()).to_string();
    let in_turn = [("count", count.as_str()), ("priorities", queues.as_str())];
    let mut producer = stage.produce(&stage.name("urgent-producer"), topic, "sync", &in_turn)?;
    producer.await_done()?;
    producer.stop().map(drop)
}

/// Checks that the messages with the highest priority are popped first.
fn what_is_urgent_comes_first(stage: &Stage, topic: &str, group: &str) -> Result<()> {
    // A timeout or a closed connection loses a pop's response. Its messages come again after their
    // invisible time, behind less urgent ones. The check therefore ends at the first redelivery.
    let is_redelivery = |event: &Event| matches!(event, Event::Mark { what, .. } if what == "redelivery");
    let invisible_ms = URGENT_INVISIBLE_MS.to_string();
    let mut popper = stage.consume(group, topic, group, &[("pop-ms", &invisible_ms), ("threads", "1")])?;
    let count = PRIORITIES * OF_EACH * stage.cluster.brokers()?.len();
    popper.await_count("all of them", count, |h| h.delivered_ids().len())?;
    let history = History::read(&[popper.stop()?])?;
    // The client pops from all Raft groups at once, so priorities hold within each of them.
    let mut by_raft_group = std::collections::BTreeMap::<_, Vec<usize>>::new();
    for event in history.events.iter().take_while(|event| !is_redelivery(event)) {
        if let Event::Deliver { id, queue, .. } = event {
            let number: usize = id.rsplit('-').next().context("an id without a number")?.parse()?;
            by_raft_group.entry(queue / 1_000).or_default().push(number % PRIORITIES);
        }
    }
    let judged: usize = by_raft_group.values().map(Vec::len).sum();
    ensure!(judged > 0, "{group}: none of {count} messages came early enough for a check of their order");
    // The client has one pop open in each Raft group, and one thread consumes all responses.
    for priorities in by_raft_group.values() {
        ensure!(priorities.iter().rev().is_sorted(), "the priorities came in the order {priorities:?}");
    }
    Ok(())
}

/// Without faults, a group that `mqadmin` sets to POP mode must receive every message, highest
/// priority first.
pub(crate) fn urgent_messages_are_popped_first(stage: &Stage) -> Result<()> {
    let (topic, group, dir) = (stage.name("urgent"), stage.name("urgent-poppers"), tempfile::tempdir()?);
    send_by_priority(stage, &mut Mqadmin::start(stage.cluster.namesrv(), dir.path())?, &topic, &[&group])?;
    what_is_urgent_comes_first(stage, &topic, &group)
}

/// POP must deliver every message while members, modes and leaders change, and redeliver only
/// in-flight messages.
///
/// Two running members of a consumer group switch from pull to pop, and one is killed. The other
/// switches back, and the leader is killed right after that change.
///
/// Meanwhile a second group pops by tag and must get exactly its matches. A third group fails on
/// every message, and its messages must become dead letters after two deliveries, across the
/// failover.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn java_5_pops_while_members_leaders_and_modes_change() {
    let mut stage = Stage::legacy(Library::Java5, 1).unwrap();
    let (topic, group) = (stage.name("popped"), stage.name("poppers"));
    stage.create_everywhere(&topic).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut mqadmin = Mqadmin::start(stage.cluster.namesrv(), dir.path()).unwrap();
    let picky = stage.name("pickers");
    mqadmin.run(&["updateSubGroup", "-c", "DefaultCluster", "-g", &picky]).unwrap();
    set_mode(&mut mqadmin, &picky, &topic, "POP").unwrap();

    // Set up a consumer group that fails on every message and allows one retry. The retry comes
    // after 10 s, and the message becomes a dead letter 30 s later.
    let (poison, failing) = (stage.name("pop-poison"), stage.name("pop-failing"));
    stage.create_everywhere(&poison).unwrap();
    mqadmin.run(&["updateSubGroup", "-c", "DefaultCluster", "-g", &failing, "-r", "1"]).unwrap();
    set_mode(&mut mqadmin, &failing, &poison, "POP").unwrap();
    let (plan, fails) = (format!("ms=10*{FAILING}"), [("fail", "9"), ("pop-ms", INVISIBLE_MS)]);
    let mut failer = stage.later(&stage.name("pop-failer"), &poison, &failing, &plan, &fails).unwrap();

    // Test message priorities meanwhile. The consumer group `late` starts only after the leader
    // that stored the messages has died.
    let (urgent, calm, late) = (stage.name("urgent"), stage.name("urgent-poppers"), stage.name("late-urgent-poppers"));
    send_by_priority(&stage, &mut mqadmin, &urgent, &[&calm, &late]).unwrap();
    what_is_urgent_comes_first(&stage, &urgent, &calm).unwrap();

    let poll = ("poll-ms", "1000");
    let pops = [poll, ("pop-ms", INVISIBLE_MS), ("work-ms", "20"), ("persist-ms", "200")];
    let member = |name: &str| stage.consume(&stage.name(name), &topic, &group, &pops).unwrap();
    let begun = monotonic_ns();
    let (mut one, mut two) = (member("pop-one"), member("pop-two"));
    let by_tag = [&pops[..], &[("tags", words::EVEN_ONLY)]].concat();
    let picker = stage.consume(&stage.name("pop-picker"), &topic, &picky, &by_tag).unwrap();
    let paced = [("pause-ms", "3"), ("timeout-ms", "1000"), ("words", "1"), poll];
    let mut producer = stage.produce(&stage.name("pop-producer"), &topic, "sync", &paced).unwrap();
    for member in [&mut one, &mut two] {
        member.await_history("messages", PATIENCE, |h| h.delivered_ids().len() > 50).unwrap();
    }
    set_mode(&mut mqadmin, &group, &topic, "POP").unwrap();
    for name in ["pop-one", "pop-two"] {
        await_mode(&mut mqadmin, (&group, &stage.name(name)), &topic, true).unwrap();
    }
    let acked = producer.history().unwrap().acked();
    producer.await_count("messages to pop", acked + PHASE, History::acked).unwrap();

    let killed = monotonic_ns();
    let mut files = vec![one.kill().unwrap()];
    producer.await_count("messages after a kill", PHASE, |h| h.acked_after(killed)).unwrap();
    let is_handed_twice = |h: &History| {
        let notes = Notes::of(h).unwrap_or_default();
        notes.got.len() == FAILING && notes.got.values().all(|got| got.len() == 2)
    };
    failer.await_history("second tries", PATIENCE, is_handed_twice).unwrap();
    let leader = stage.cluster.await_leader(None).unwrap();
    let deposed = monotonic_ns();
    set_mode(&mut mqadmin, &group, &topic, "PULL").unwrap();
    stage.cluster.kill(leader.id).unwrap();
    producer.await_count("messages after the leader's death", PHASE, |h| h.acked_after(deposed)).unwrap();
    stage.cluster.restart(leader.id).unwrap();
    files.push(producer.stop().unwrap());
    let dead = History::read(&files[..1]).unwrap();
    let sent = History::read(&files[1..]).unwrap();
    let came = |h: &History| {
        let (now, before) = (h.delivered_ids(), dead.delivered_ids());
        sent.acked_ids().iter().all(|id| now.contains(id) || before.contains(id))
    };
    two.await_history("all that was sent", PATIENCE, came).unwrap();
    report(&format!("back to pulling, and all consumed after {} ms", (monotonic_ns() - deposed) / 1_000_000));
    // The in-flight messages are redelivered through the retry topic; then the lag must be 0.
    let progress = ["consumerProgress", "-g", &group];
    let is_done = |printed: &str| {
        ["Diff", "Inflight"].iter().all(|what| value(printed, &format!("Consume {what} Total")) == Some("0"))
    };
    mqadmin.run_until(&progress, "all consumed", is_done).unwrap();
    await_mode(&mut mqadmin, (&group, &stage.name("pop-two")), &topic, false).unwrap();
    files.push(stop_with_what_matches(picker, &sent.acked_ids(), words::is_even).unwrap());
    files.push(two.stop().unwrap());
    let mut history = load::history(&stage.cluster, &topic, &files).unwrap();
    restore_original_offsets(&mut history, deposed);
    let windows = [
        ("two members shared out the queues, and were told to pop", begun),
        ("a member was killed", killed),
        ("the other one was told to pull, and the leader was killed", deposed),
    ];
    history.events.extend(windows.map(|(what, from)| fault(what, from, REDELIVERY)));
    let result = judge(&history, &topic, &[&group]).unwrap();
    report(&format!("POP by Java 5: {result}"));
    what_is_urgent_comes_first(&stage, &urgent, &late).unwrap();

    let dead = await_dead_letters(&stage.cluster, &failing, &failer, PATIENCE).unwrap();
    assert!(dead.len() == FAILING && dead.values().all(|count| *count == 1), "{dead:?}");
    let notes = Notes::of(&History::read(&[failer.stop().unwrap()]).unwrap()).unwrap();
    for (id, got) in &notes.got {
        let &[(0, first), (1, second)] = &got[..] else { panic!("{id} was not delivered exactly twice: {got:?}") };
        assert!(second >= first + FIRST_RETRY_MS, "{id} came again after {} ms", second - first);
    }
    replicas::judge(&mut stage.cluster).unwrap();
}
