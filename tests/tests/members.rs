//! Tests consumer group members as separate processes. Each runs
//! `ledgermq consume --group --follow`, which uses the Rust client's push consumer.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::checker::{Expect, check};
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that, report, signal};
use ledgermq_tests::history::{Event, History, monotonic_ns};
use ledgermq_tests::load::{self, Load, Plan, QUEUES};
use ledgermq_tests::wire::{Connection, code};
use ledgermq_tests::{payload, program, replicas};
use rustix::process::Signal;
use serde::Deserialize;

const TOPIC: &str = "members";
const GROUP: &str = "sharers";

/// Maximum number of times a queue may change owner in the orderly test: once or twice per member
/// that joins or leaves.
const HAND_OVERS_MAX: usize = 6;

/// Messages that must be acknowledged between two faults.
const BETWEEN_FAULTS: u64 = 500;

/// Maximum time until other members consume a dead member's queues. The broker notifies them when
/// its connection closes, so they need not wait for the 20 s rebalance timer.
const TAKEOVER_MAX: Duration = Duration::from_secs(10);

/// A consumer group member that runs as a separate process and prints what it consumes.
struct Member {
    name: String,
    child: Child,
    printed: File,
    errors: PathBuf,
    /// An incomplete last line: the member is still writing it, or was killed.
    partial_line: Vec<u8>,
    /// The deliveries that this consumer process has printed so far.
    deliveries: Vec<Event>,
    places: HashSet<(i32, u64)>,
}

/// The JSON line that a member prints for a message.
#[derive(Deserialize)]
struct Line {
    topic: String,
    queue: i32,
    queue_offset: u64,
    body: String,
}

impl Member {
    fn start(cluster: &Cluster, dir: &Path, number: usize, options: &[&str]) -> Result<Member> {
        let name = format!("member-{number}");
        let (out, errors) = (dir.join(format!("{name}.out")), dir.join(format!("{name}.err")));
        program::require("setpriv", "util-linux")?;
        // Start the consumer through `setpriv`, so that it is killed when this test exits.
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--"])
            .arg(program::ledgermq()?)
            .args(["consume", "--topic", TOPIC, "--group", GROUP, "--follow", "--json"])
            .args(options)
            .envs(cluster.environment())
            .stdin(Stdio::null())
            .stdout(File::create_new(&out)?)
            .stderr(File::create_new(&errors)?)
            .spawn()
            .context("cannot start a member")?;
        let (partial_line, deliveries, places) = (Vec::new(), Vec::new(), HashSet::new());
        Ok(Member { name, child, printed: File::open(&out)?, errors, partial_line, deliveries, places })
    }

    /// Reads the member's new output.
    fn read_output(&mut self) -> Result<()> {
        self.printed.read_to_end(&mut self.partial_line)?;
        let Some(end) = self.partial_line.iter().rposition(|byte| *byte == b'\n') else { return Ok(()) };
        let partial_line = self.partial_line.split_off(end + 1);
        let whole = String::from_utf8(std::mem::replace(&mut self.partial_line, partial_line))?;
        for line in whole.lines() {
            let line: Line = serde_json::from_str(line).with_context(|| format!("{}: {line}", self.name))?;
            self.places.insert((line.queue, line.queue_offset));
            self.deliveries.push(Event::Deliver {
                t: monotonic_ns(),
                process: self.name.clone(),
                group: GROUP.to_owned(),
                topic: line.topic,
                queue: line.queue,
                offset: line.queue_offset,
                id: payload::id(line.body.as_bytes()),
                hash: payload::hash(line.body.as_bytes()),
                tag: None,
                keys: None,
                user: None,
                ordered: true,
            });
        }
        Ok(())
    }

    fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Stops the member gracefully.
    fn stop(&mut self) -> Result<()> {
        signal(self.child.id(), Signal::TERM)?;
        let status = self.child.wait()?;
        let errors = std::fs::read_to_string(&self.errors)?;
        ensure!(status.success(), "{} ended with {status}: {errors}", self.name);
        Ok(())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            report(&format!("--- {}\n{}", self.name, std::fs::read_to_string(&self.errors).unwrap_or_default()));
        }
    }
}

/// Returns the number of group members that the leader lists.
fn members_by_broker(cluster: &Cluster) -> Result<usize> {
    let mut connection = Connection::open(cluster.await_leader(None)?.address())?;
    let fields = [("consumerGroup", GROUP.to_owned())];
    let answer = connection.call(code::CONSUMER_CONNECTIONS, &fields, b"")?.success("the list of members")?;
    let list: serde_json::Value = serde_json::from_slice(&answer.body)?;
    Ok(list["connectionSet"].as_array().map_or(0, Vec::len))
}

/// Waits until some member has consumed every stored message.
fn await_all_consumed(history: &History, members: &mut [Member]) -> Result<Duration> {
    let stored = |event: &Event| match event {
        Event::Final { queue, offset, .. } => Some((*queue, *offset)),
        _ => None,
    };
    let stored: HashSet<(i32, u64)> = history.events.iter().filter_map(stored).collect();
    await_that("all is consumed", PATIENCE, || {
        members.iter_mut().try_for_each(Member::read_output)?;
        Ok(stored.iter().all(|place| members.iter().any(|member| member.places.contains(place))))
    })
}

/// Three members of the Rust client share a topic; one is killed, then the leader. Every
/// acknowledged message must be consumed, in queue order except for redeliveries. A graceful stop
/// of a member must lose nothing.
#[test]
fn members_take_over_from_each_other_and_follow_the_leader() {
    let mut cluster = Cluster::start().unwrap();
    // The load goes to one Raft group, and each member must get some of its queues.
    load::create_at(cluster.await_leader(None).unwrap().address(), TOPIC, QUEUES).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let load =
        Load::start(cluster.namesrv(), dir.path(), &Plan { topic: TOPIC.into(), producers: 4, size: 256 }).unwrap();
    load.await_acked(20).unwrap();
    let mut members: Vec<Member> = (0..3).map(|n| Member::start(&cluster, dir.path(), n, &[]).unwrap()).collect();
    await_that("each member consumes", PATIENCE, || {
        members.iter_mut().try_for_each(Member::read_output)?;
        Ok(members.iter().all(|member| member.places.len() > 100))
    })
    .unwrap();
    assert_eq!(members_by_broker(&cluster).unwrap(), 3);
    load.await_acked(BETWEEN_FAULTS).unwrap();

    members[0].kill().unwrap();
    members[0].read_output().unwrap();
    let last = |queue| members[0].places.iter().filter(|(of, _)| *of == queue).map(|(_, at)| *at).max();
    let left: Vec<(i32, u64)> = (0..QUEUES).filter_map(|queue| Some((queue, last(queue)?))).collect();
    assert!(!left.is_empty());
    load.await_acked(BETWEEN_FAULTS).unwrap();
    let took = await_that("the others take over", PATIENCE, || {
        members.iter_mut().try_for_each(Member::read_output)?;
        let others = || members[1..].iter().flat_map(|member| &member.places);
        Ok(left.iter().all(|(queue, last)| others().any(|(of, at)| of == queue && at > last)))
    })
    .unwrap();
    assert!(took < cluster.stretch(TAKEOVER_MAX), "the others took over after {took:?}");
    report(&format!("every queue is consumed again, {took:?} after {BETWEEN_FAULTS} further messages"));

    let leader = cluster.await_leader(None).unwrap();
    cluster.kill(leader.id).unwrap();
    load.await_acked(BETWEEN_FAULTS).unwrap();
    cluster.restart(leader.id).unwrap();
    load.await_acked(BETWEEN_FAULTS).unwrap();

    // Stop one member gracefully; the last one receives all further messages.
    members[1].stop().unwrap();
    load.await_acked(BETWEEN_FAULTS).unwrap();
    let mut history = load::history(&cluster, TOPIC, &load.stop().unwrap()).unwrap();
    let took = await_all_consumed(&history, &mut members).unwrap();
    members[2].stop().unwrap();
    for member in &mut members {
        member.read_output().unwrap();
        history.events.append(&mut member.deliveries);
    }
    let expect = Expect { complete_groups: vec![(GROUP.into(), TOPIC.into())], ..Expect::default() };
    let result = check(&history, &expect);
    report(&format!("{result}\nthe last message was consumed {took:?} after the end of the load"));
    assert!(result.clean(), "{result}");
    replicas::judge(&mut cluster).unwrap();
}

/// Orderly members must hand queues over cleanly while members join and leave and the leader dies.
/// Each continues exactly where the previous one stopped, so no message arrives twice. A queue
/// changes owner only a few times.
#[test]
#[ignore = "drill: a rare combination"]
fn ordered_members_hand_queues_over_without_a_message_twice() {
    let cluster = Cluster::legacy(&[]).start().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let load =
        Load::start(cluster.namesrv(), dir.path(), &Plan { topic: TOPIC.into(), producers: 4, size: 256 }).unwrap();
    load.await_acked(20).unwrap();
    let mut members = Vec::new();
    for number in 0..3 {
        members.push(Member::start(&cluster, dir.path(), number, &["--ordered"]).unwrap());
        await_that("the new member consumes", PATIENCE, || {
            members[number].read_output()?;
            Ok(members[number].places.len() > 100)
        })
        .unwrap();
    }
    let leader = cluster.await_leader(None).unwrap();
    cluster.kill(leader.id).unwrap();
    load.await_acked(BETWEEN_FAULTS).unwrap();
    cluster.restart(leader.id).unwrap();
    load.await_acked(BETWEEN_FAULTS).unwrap();
    members[0].stop().unwrap();
    load.await_acked(BETWEEN_FAULTS).unwrap();
    let mut history = load::history(&cluster, TOPIC, &load.stop().unwrap()).unwrap();
    await_all_consumed(&history, &mut members).unwrap();
    members[1..].iter_mut().try_for_each(Member::stop).unwrap();

    let mut readers: BTreeMap<(i32, u64), usize> = BTreeMap::new();
    for (number, member) in members.iter_mut().enumerate() {
        member.read_output().unwrap();
        readers.extend(member.places.iter().map(|place| (*place, number)));
        history.events.append(&mut member.deliveries);
    }
    let expect = Expect {
        complete_groups: vec![(GROUP.into(), TOPIC.into())],
        redelivery_only_in_faults: true,
        first_offset: 0,
    };
    let result = check(&history, &expect);
    report(&format!("{result}"));
    assert!(result.clean(), "{result}");
    for queue in 0..QUEUES {
        let of_queue: Vec<usize> =
            readers.iter().filter(|((of, _), _)| *of == queue).map(|(_, number)| *number).collect();
        let hand_overs = of_queue.windows(2).filter(|pair| pair[0] != pair[1]).count();
        assert!(hand_overs <= HAND_OVERS_MAX, "queue {queue} changed hands {hand_overs} times");
    }
}
