//! Resets the offsets of official clients' consumer groups with `mqadmin`, online and offline,
//! against a real cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use ledgermq_tests::cluster::{Cluster, GROUP, PATIENCE};
use ledgermq_tests::history::{Event, History};
use ledgermq_tests::mqadmin::{Mqadmin, rows, value};
use ledgermq_tests::peer::{Library, Peer};
use ledgermq_tests::stage::Stage;
use ledgermq_tests::{program, replicas};

/// Number of messages in each of the two halves that a test sends.
const HALF: u64 = 40;

/// Test client option that commits offsets so often that every reset races with a commit of
/// in-flight messages.
const PERSIST: (&str, &str) = ("persist-ms", "200");

/// A consumption mode with its own group: the group's name and its members' options.
type ConsumeMode = (&'static str, &'static [(&'static str, &'static str)]);

const PULLING: ConsumeMode = ("rewinders", &[PERSIST]);
const ORDERED: ConsumeMode = ("ordered-rewinders", &[PERSIST, ("order", "1")]);

/// A consumer group in POP mode, which only the Java 5 client supports. The long invisible time
/// prevents redelivery even on a slow machine.
const POPPING: ConsumeMode = ("popping-rewinders", &[("pop-ms", "60000")]);

/// A consumer group, and the files in which members that have left recorded their deliveries.
struct Group {
    name: String,
    options: &'static [(&'static str, &'static str)],
    files: Vec<PathBuf>,
}

impl Group {
    /// Creates a consumer group for the client library that `stage` currently uses. A popping group
    /// is set to POP mode before its first member starts.
    fn make(stage: &Stage, mqadmin: &mut Mqadmin, topic: &str, (name, options): ConsumeMode) -> Group {
        let name = stage.name(name);
        if options.iter().any(|(option, _)| *option == "pop-ms") {
            let group = ["-c", "DefaultCluster", "-g", &name];
            mqadmin.run(&[&["updateSubGroup"], &group[..]].concat()).unwrap();
            let pop = [&["setConsumeMode"], &group[..], &["-t", topic, "-q", "0", "-m", "POP"]].concat();
            let printed = mqadmin.run(&pop).unwrap();
            assert!(printed.contains("consume mode[POP]"), "{printed}");
        }
        Group { name, options, files: Vec::new() }
    }

    /// Starts a member; `number` distinguishes it from earlier ones.
    fn member(&self, stage: &Stage, topic: &str, number: u32, more: &[(&str, &str)]) -> Peer {
        let options = [self.options, more].concat();
        stage.consume(&format!("{}-{number}", self.name), topic, &self.name, &options).unwrap()
    }

    /// Resets the group to the first messages stored at or after `at` (ms since 1970).
    fn reset(&self, mqadmin: &mut Mqadmin, topic: &str, at: &str, sum: u64) {
        reset(mqadmin, &["resetOffsetByTime", "-g", &self.name, "-t", topic, "-s", at], sum);
    }

    /// Resets the consumer group to the first message. A plain pulling group is reset by message id
    /// with `ledgermq admin`, any other group by time with `mqadmin`.
    fn rewind(&self, stage: &Stage, mqadmin: &mut Mqadmin, topic: &str) {
        if self.options == PULLING.1 {
            let first = admin(stage, &["message", "print", "--topic", topic, "--max", "1"]);
            let id = first[0]["id"].as_str().unwrap();
            admin(stage, &["offset", "reset", "--group", &self.name, "--topic", topic, "--message-id", id]);
        } else {
            self.reset(mqadmin, topic, "1000", 0);
        }
    }

    /// Waits until the group has committed everything, then stops its member.
    fn end(&mut self, mqadmin: &mut Mqadmin, member: Peer) {
        await_caught_up(mqadmin, &self.name);
        self.files.push(member.stop().unwrap());
    }
}

/// Waits until a consumer group has committed everything.
fn await_caught_up(mqadmin: &mut Mqadmin, group: &str) {
    let caught_up = |printed: &str| behind(printed) == Some("0");
    mqadmin.run_until(&["consumerProgress", "-g", group], "caught up", caught_up).unwrap();
}

fn behind(printed: &str) -> Option<&str> {
    value(printed, "Consume Diff Total")
}

fn now_ms() -> String {
    // Sleep before and after, so that no message is stored in the returned millisecond.
    std::thread::sleep(std::time::Duration::from_millis(5));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    std::thread::sleep(std::time::Duration::from_millis(5));
    now.to_string()
}

/// Creates a topic with four queues and waits until it has a route.
fn create(mqadmin: &mut Mqadmin, topic: &str) {
    mqadmin.run(&["updateTopic", "-c", "DefaultCluster", "-t", topic, "-r", "4", "-w", "4"]).unwrap();
    mqadmin.run_until(&["topicRoute", "-t", topic], "routable", |printed| printed.contains(GROUP)).unwrap();
}

/// Counts how often each message was delivered, over the records of several consumers.
fn deliveries(files: &[PathBuf], more: Option<&Peer>) -> BTreeMap<String, usize> {
    let mut events = History::read(files).unwrap().events;
    events.extend(more.into_iter().flat_map(|peer| peer.history().unwrap().events));
    let mut counts = BTreeMap::new();
    for event in events {
        if let Event::Deliver { id, .. } = event {
            *counts.entry(id).or_default() += 1;
        }
    }
    counts
}

fn total(history: &History) -> usize {
    history.events.iter().filter(|e| matches!(e, Event::Deliver { .. })).count()
}

/// Resets a group and checks what is printed: a row per queue, whose offsets add up to `sum`.
fn reset(mqadmin: &mut Mqadmin, words: &[&str], sum: u64) {
    let printed = mqadmin.run(words).unwrap();
    let queues = rows(&printed, GROUP);
    assert_eq!(queues.len(), 4, "{printed}");
    assert_eq!(queues.iter().map(|row| row[2].parse::<u64>().unwrap()).sum::<u64>(), sum, "{printed}");
}

/// Resets groups backwards while they run, backwards while they are stopped, and forwards over a
/// backlog. Each time they must receive exactly the messages after the new offset.
fn groups_go_where_they_are_put(library: Library, ways: &[ConsumeMode]) {
    let mut stage = Stage::legacy(library, 1).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut mqadmin = Mqadmin::start(stage.cluster.namesrv(), dir.path()).unwrap();
    let topic = stage.name("rewound");
    create(&mut mqadmin, &topic);
    let mut groups: Vec<Group> = ways.iter().map(|way| Group::make(&stage, &mut mqadmin, &topic, *way)).collect();
    let members = |stage: &Stage, groups: &[Group], number: u32| -> Vec<Peer> {
        groups.iter().map(|group| group.member(stage, &topic, number, &[])).collect()
    };
    let send = |stage: &Stage, what: &str| stage.send(&stage.name(what), &topic, "sync", HALF).unwrap();
    let half = HALF as usize;

    send(&stage, "first");
    let middle = now_ms();
    send(&stage, "second");
    let mut running = members(&stage, &groups, 1);
    for member in &mut running {
        member.await_history("everything", PATIENCE, |h| total(h) == 2 * half).unwrap();
    }
    // Reset the offsets while the consumer groups are running.
    for group in &groups {
        group.reset(&mut mqadmin, &topic, &middle, HALF);
    }
    for member in &mut running {
        member.await_history("the second half again", PATIENCE, |h| total(h) == 3 * half).unwrap();
        for (id, count) in deliveries(&[], Some(&*member)) {
            let again = id.contains("second");
            assert_eq!(count, if again { 2 } else { 1 }, "{id}");
        }
    }
    for (group, member) in groups.iter_mut().zip(running) {
        group.end(&mut mqadmin, member);
    }

    // Reset the offsets while the consumer groups are stopped.
    for group in &groups {
        group.rewind(&stage, &mut mqadmin, &topic);
        let printed = mqadmin.run(&["consumerProgress", "-g", &group.name]).unwrap();
        assert_eq!(behind(&printed), Some(&*(2 * HALF).to_string()), "{printed}");
    }
    let running = members(&stage, &groups, 2);
    for (group, mut member) in groups.iter_mut().zip(running) {
        member.await_history("everything again", PATIENCE, |h| total(h) == 2 * half).unwrap();
        group.end(&mut mqadmin, member);
    }

    // Send a backlog, which the consumer groups must then skip by a forward reset.
    send(&stage, "skipped");
    for group in &groups {
        reset(&mut mqadmin, &["skipAccumulatedMessage", "-g", &group.name, "-t", &topic], 3 * HALF);
    }
    let running = members(&stage, &groups, 3);
    send(&stage, "last");
    for (group, mut member) in groups.iter_mut().zip(running) {
        member.await_history("the last messages", PATIENCE, |h| h.delivered_ids().len() == half).unwrap();
        group.end(&mut mqadmin, member);
        for (id, count) in deliveries(&group.files, None) {
            let expected = [("first", 2), ("second", 3), ("last", 1)].into_iter().find(|(part, _)| id.contains(part));
            assert_eq!(Some(count), expected.map(|(_, count)| count), "{}: {id}", group.name);
        }
    }
    replicas::judge(&mut stage.cluster).unwrap();
}

/// Offset resets with RocketMQ's own tools must work for Java 5 groups.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn a_group_of_java_5_goes_where_it_is_put() {
    groups_go_where_they_are_put(Library::Java5, &[PULLING, ORDERED, POPPING]);
}

/// Offset resets must work for Java 4 groups. That client keeps committing its old offsets for ten
/// seconds after the reset.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn a_group_of_java_4_goes_where_it_is_put() {
    groups_go_where_they_are_put(Library::Java4, &[PULLING, ORDERED]);
}

/// Offset resets must work for Go groups.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn a_group_of_go_goes_where_it_is_put() {
    groups_go_where_they_are_put(Library::Go, &[PULLING, ORDERED]);
}

/// Runs `ledgermq admin --yes --json …` and returns its output.
fn admin(stage: &Stage, words: &[&str]) -> serde_json::Value {
    let mut command = stage.cluster.command().unwrap();
    command.args(["admin", "--yes", "--json"]).args(words);
    serde_json::from_slice(&program::run(&mut command).unwrap().stdout).unwrap()
}

/// `ledgermq admin offset reset` must move a running group to an offset or to a message id. The
/// group must receive exactly the messages from there on again, and nothing after a dry run.
#[test]
fn a_group_at_work_goes_where_our_own_command_puts_it() {
    let cluster = Cluster::builder().groups(1, "the test names each queue by its number alone").start().unwrap();
    let mut stage = Stage::over(Library::Java5, cluster).unwrap();
    let (topic, group) = (stage.name("rewound-by-hand"), stage.name("rewinders"));
    stage.create_everywhere(&topic).unwrap();
    // Send slowly, so that no two messages have the same store time.
    let (count, pause) = (HALF.to_string(), ("pause-ms", "3"));
    let mut producer = stage.produce(&stage.name("sender"), &topic, "sync", &[("count", &count), pause]).unwrap();
    producer.await_done().unwrap();
    producer.stop().unwrap();
    let mut member = stage.consume(&stage.name("member"), &topic, &group, &[PERSIST]).unwrap();
    member.await_history("everything", PATIENCE, |h| total(h) == HALF as usize).unwrap();

    // Record for each message, by its number: its queue, its offset, and how often it must be
    // delivered.
    let number = |id: &str| id.rsplit('-').next().unwrap().parse::<usize>().unwrap();
    let mut expected = BTreeMap::new();
    for event in member.history().unwrap().events {
        if let Event::Deliver { id, queue, offset, .. } = event {
            expected.insert(number(&id), ((queue, offset), 1));
        }
    }
    let reset = ["offset", "reset", "--group", &group, "--topic", &topic];
    let planned = admin(&stage, &[&reset[..], &["--queue", "0", "--offset", "0", "--dry-run"]].concat());
    assert_eq!((&planned["dry_run"], &planned["queues"][0]["to"]), (&true.into(), &0.into()), "{planned}");

    let mut await_again = |expected: &BTreeMap<usize, ((i32, u64), usize)>| {
        let is_so = |h: &History| {
            let mut counts = BTreeMap::<usize, usize>::new();
            for event in &h.events {
                if let Event::Deliver { id, .. } = event {
                    *counts.entry(number(id)).or_default() += 1;
                }
            }
            counts.into_iter().eq(expected.iter().map(|(number, (_, count))| (*number, *count)))
        };
        member.await_history("redelivery from the new offset", PATIENCE, is_so).unwrap();
    };
    admin(&stage, &[&reset[..], &["--queue", "1", "--offset", "3"]].concat());
    for (place, count) in expected.values_mut() {
        *count += usize::from(place.0 == 1 && place.1 >= 3);
    }
    await_again(&expected);

    let named = admin(&stage, &["message", "print", "--topic", &topic, "--queue", "2", "--offset", "4", "--max", "1"]);
    admin(&stage, &[&reset[..], &["--message-id", named[0]["id"].as_str().unwrap()]].concat());
    let first = *expected.iter().find(|(_, (place, _))| *place == (2, 4)).unwrap().0;
    for (_, (_, count)) in expected.range_mut(first..) {
        *count += 1;
    }
    await_again(&expected);
    member.stop().unwrap();
    replicas::judge(&mut stage.cluster).unwrap();
}

/// Offset resets to a time or a message must survive a failover; the leader is killed right after
/// the last reset. Java 5 resumes consuming at once, so its groups are reset last; the other
/// clients take ten seconds. One consumer group per library is offline during the reset and returns
/// later.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn a_reset_outlives_the_leader_that_made_it() {
    // Use a short invisible time, so that messages popped from the dead leader return soon.
    const POPPING_SOON: ConsumeMode = (POPPING.0, &[("pop-ms", "6000")]);
    const LEAVING: ConsumeMode = ("leaving-rewinders", &[PERSIST]);
    let plays = [
        (Library::Go, PULLING),
        (Library::Go, ORDERED),
        (Library::Java4, PULLING),
        (Library::Java4, ORDERED),
        (Library::Java5, ORDERED),
        (Library::Java5, POPPING_SOON),
        (Library::Java5, PULLING),
    ];
    let mut stage = Stage::legacy(Library::Java5, 1).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut mqadmin = Mqadmin::start(stage.cluster.namesrv(), dir.path()).unwrap();
    let topic = "failed-over";
    create(&mut mqadmin, topic);
    let half = HALF as usize;
    stage.send("only", topic, "sync", HALF).unwrap();
    // Start the consumers of the groups that will be offline during the reset. They leave once they
    // have committed, while the other groups start.
    let leaving = [Library::Go, Library::Java4, Library::Java5].map(|library| {
        stage.play_on(library);
        let group = Group::make(&stage, &mut mqadmin, topic, LEAVING);
        let member = group.member(&stage, topic, 1, &[]);
        (library, group, member)
    });
    let mut running = Vec::new();
    for (library, way) in plays {
        stage.play_on(library);
        let group = Group::make(&stage, &mut mqadmin, topic, way);
        let member = group.member(&stage, topic, 1, &[("poll-ms", "1000")]);
        running.push((group, member));
    }
    let left = leaving.map(|(library, mut group, mut member)| {
        member.await_history("everything", PATIENCE, |h| total(h) == half).unwrap();
        group.end(&mut mqadmin, member);
        (library, group)
    });
    for (_, member) in &mut running {
        member.await_history("everything", PATIENCE, |h| total(h) == half).unwrap();
    }
    let leader = stage.cluster.await_leader(None).unwrap();
    for (_, group) in &left {
        group.reset(&mut mqadmin, topic, "1000", 0);
    }
    for (group, _) in &running {
        group.rewind(&stage, &mut mqadmin, topic);
    }
    stage.cluster.kill(leader.id).unwrap();
    stage.cluster.await_leader(Some(leader.id)).unwrap();
    // Restart the killed leader at once: the Go client knows no other address for up to half a
    // minute.
    stage.cluster.restart(leader.id).unwrap();
    let back = left.map(|(library, group)| {
        stage.play_on(library);
        group.member(&stage, topic, 2, &[])
    });
    for (_, member) in &mut running {
        let again = |h: &History| {
            let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
            for event in &h.events {
                if let Event::Deliver { id, .. } = event {
                    *counts.entry(id).or_default() += 1;
                }
            }
            counts.len() == half && counts.values().all(|count| *count >= 2)
        };
        // Allow extra time. A client that missed the notice of the offset reset waits 30 s for a
        // response that never comes, 10 s for its buffered messages, and up to 20 s for a
        // rebalance.
        member.await_history("everything again", PATIENCE + PATIENCE, again).unwrap();
    }
    for mut member in back {
        member.await_history("everything again", PATIENCE, |h| h.delivered_ids().len() == half).unwrap();
        member.stop().unwrap();
    }
    for (_, member) in running {
        member.stop().unwrap();
    }
    replicas::judge(&mut stage.cluster).unwrap();
}

/// A suspended consumer misses two deletions, and every connection ends before it pulls again. Each
/// new queue is longer than the old one, so the consumer's old offsets look right.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn a_running_consumer_skips_nothing_in_a_recreated_topic() -> anyhow::Result<()> {
    let (mut stage, dir) = (Stage::start(Library::Java5)?, tempfile::tempdir()?);
    let mut mqadmin = Mqadmin::start(stage.cluster.namesrv(), dir.path())?;
    let (topic, group) = (stage.name("recreated"), stage.name("stayers"));
    stage.create_everywhere(&topic)?;
    stage.send("old", &topic, "sync", HALF)?;
    let mut consumer = stage.consume("stayer", &topic, &group, &[])?;
    consumer.await_count("the old messages", HALF as usize, |history| history.delivered_ids().len())?;
    await_caught_up(&mut mqadmin, &group);

    consumer.hang()?;
    admin(&stage, &["topic", "delete", &topic]);
    stage.create_everywhere(&topic)?;
    // The consumer misses this reset too, which then goes with its topic.
    admin(&stage, &["offset", "reset", "--group", &group, "--topic", &topic, "--time", "first"]);
    admin(&stage, &["topic", "delete", &topic]);
    stage.create_everywhere(&topic)?;
    stage.send("new", &topic, "sync", 3 * HALF)?;
    for node in stage.cluster.nodes()? {
        stage.cluster.kill(node.id)?;
        stage.cluster.restart(node.id)?;
        stage.cluster.await_led(&[(1, 1), (2, 1), (3, 1)])?;
    }
    consumer.resume()?;
    consumer.await_count("the new messages", 4 * HALF as usize, |history| history.delivered_ids().len())?;
    consumer.stop()?;
    replicas::judge(&mut stage.cluster)
}
