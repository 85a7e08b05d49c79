//! Runs the official clients as users with few rights. The module `main_paths` tests all their ways
//! of sending and consuming with access control.

use std::process::Command;

use anyhow::{Result, ensure};
use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{Cluster, NODES, PATIENCE, await_that};
use ledgermq_tests::history::{Event, History, monotonic_ns};
use ledgermq_tests::load::create_everywhere;
use ledgermq_tests::peer::{Library, Peer};
use ledgermq_tests::user::User;
use ledgermq_tests::{load, program, replicas, together};
use serde_json::Value;

use crate::security_mqadmin;

const LIBRARIES: [Library; 3] = [Library::Java5, Library::Java4, Library::Go];

/// Text in a broker's response to a user who lacks an access right.
const NO_RIGHT: &str = "has no permission to access";

/// Number of messages in each phase of a test.
const FEW: usize = 20;

/// Test fixture: a topic and a consumer group of the same name, with a user who may send and a user
/// who may consume.
struct Application {
    library: Library,
    topic: String,
    writer: User,
    reader: User,
}

impl Application {
    fn create(cluster: &Cluster, library: Library) -> Result<Application> {
        let topic = library.name().to_owned();
        let [writer, reader] = ["writer", "reader"].map(|role| User::named(&format!("{topic}-{role}")));
        let application = Application { library, topic, writer, reader };
        create_everywhere(cluster, &application.topic)?;
        cluster.create_user(&application.writer)?;
        cluster.create_user(&application.reader)?;
        application.set_rights(cluster, &application.writer, "Pub")?;
        application.set_rights(cluster, &application.reader, "Sub")?;
        Ok(application)
    }

    /// Replaces a user's rights on the topic and the group.
    fn set_rights(&self, cluster: &Cluster, user: &User, actions: &str) -> Result<()> {
        cluster.allow(user, actions, &[&format!("Topic:{}", self.topic), &format!("Group:{}", self.topic)])
    }

    /// Starts a test client, which uses TLS if its library can. Without a user, it does not sign
    /// its requests.
    fn start(&self, cluster: &Cluster, program: &str, user: Option<&User>, more: &[(&str, &str)]) -> Result<Peer> {
        let mut options = vec![("namesrv", cluster.namesrv()), ("topic", &self.topic), ("group", &self.topic)];
        options.extend([("mode", "sync"), ("poll-ms", "1000")]);
        options.extend(user.into_iter().flat_map(User::options));
        let authority = cluster.authority();
        options.extend((self.library != Library::Go).then_some(("tls-ca", authority.as_str())));
        options.extend(more);
        let process = format!("{}-{program}-{}", self.topic, monotonic_ns());
        Peer::start(self.library, program, &process, cluster.dir(), &options)
    }

    /// Tries to send [`FEW`] messages, and returns the producer's record of its calls.
    fn send(&self, cluster: &Cluster, user: Option<&User>) -> Result<History> {
        let mut producer = self.start(cluster, "Produce", user, &[("count", &FEW.to_string())])?;
        producer.await_done()?;
        History::read(&[producer.stop()?])
    }

    fn stored(&self, cluster: &Cluster) -> Result<usize> {
        Ok(load::drain(cluster, &self.topic)?.len())
    }
}

/// Counts the sends after `since` that were refused for lack of a right.
fn refusals(history: &History, since: u64) -> usize {
    let is_refusal = |event: &&Event| match event {
        Event::Fail { t, error, .. } => *t > since && error.contains(NO_RIGHT),
        _ => false,
    };
    history.events.iter().filter(is_refusal).count()
}

/// Waits until one of these nodes has refused this user a consumer's request. A refused push
/// consumer reports nothing itself.
fn await_refused_consumer(cluster: &Cluster, nodes: &[u64], user: &User) -> Result<()> {
    let is_refusal = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap_or_default();
        line["user"] == *user.name && line["right"].as_str().is_some_and(|right| right.starts_with("Sub"))
    };
    await_that(&format!("the audit trail shows that {} may not consume", user.name), PATIENCE, || {
        let mut trails = String::new();
        for node in nodes {
            // The audit file may not exist yet: a node creates it when it first refuses a request.
            let path = cluster.node(*node)?.data_dir.join("audit/refusals.jsonl");
            trails += &std::fs::read_to_string(path).unwrap_or_default();
        }
        Ok(trails.lines().any(is_refusal))
    })
    .map(drop)
}

/// Checks that the user with the right to send can send, and the one with the right to consume can
/// consume. Neither may do the other's work.
fn each_user_does_only_its_own_work(cluster: &Cluster, library: Library) -> Result<()> {
    let application = Application::create(cluster, library)?;
    let Application { writer, reader, .. } = &application;
    let sent = application.send(cluster, Some(writer))?;
    ensure!(sent.acked() == FEW, "the writer cannot send: {:?}", sent.events);

    let intruder = application.start(cluster, "Consume", Some(writer), &[])?;
    await_refused_consumer(cluster, &Vec::from_iter(1..=NODES), writer)?;
    let mut consumer = application.start(cluster, "Consume", Some(reader), &[])?;
    consumer.await_history("every message", PATIENCE, |got| got.delivered_ids() == sent.acked_ids())?;
    ensure!(intruder.history()?.delivered_ids().is_empty(), "{BROKEN_PROMISE}: the writer has consumed");
    drop((intruder, consumer));

    let refused = application.send(cluster, Some(reader))?;
    ensure!(refusals(&refused, 0) == FEW, "the reader's sends were not refused: {:?}", refused.events);
    ensure!(application.stored(cluster)? == FEW, "{BROKEN_PROMISE}: a refused message is stored");
    Ok(())
}

/// Each official client and `mqadmin` must work unchanged with access control, and get refusals in
/// a form that it understands.
#[test]
fn official_clients_and_mqadmin_work_within_their_rights() {
    let mut cluster = Cluster::start().unwrap();
    together::play(&[
        ("mqadmin", &|| security_mqadmin::every_command_prints_what_rocketmq_prints(&cluster)),
        ("java 5", &|| each_user_does_only_its_own_work(&cluster, Library::Java5)),
        ("java 4", &|| each_user_does_only_its_own_work(&cluster, Library::Java4)),
        ("go", &|| each_user_does_only_its_own_work(&cluster, Library::Go)),
    ])
    .unwrap();
    replicas::judge(&mut cluster).unwrap();
}

/// A client without a user, or with a wrong password, must store nothing. A secured name server
/// refuses it the route, so the client's error does not name the cause.
#[test]
#[ignore = "release: a rare combination"]
fn no_official_client_sends_without_its_password() {
    let cluster = Cluster::legacy(&["--secure"]).start().unwrap();
    for library in LIBRARIES {
        let application = Application::create(&cluster, library).unwrap();
        for user in [None, Some(&User::new(&application.writer.name, "a wrong password"))] {
            let history = application.send(&cluster, user).unwrap();
            assert_eq!(history.acked(), 0, "{BROKEN_PROMISE}: {library:?} has sent as {user:?}");
        }
        assert_eq!(application.send(&cluster, Some(&application.writer)).unwrap().acked(), FEW);
        assert_eq!(application.stored(&cluster).unwrap(), FEW, "{BROKEN_PROMISE}: {library:?}");
    }
}

/// The producer and the consumer of an [`Application`], both running.
struct Running {
    application: Application,
    producer: Peer,
    consumer: Peer,
}

impl Running {
    fn start(cluster: &Cluster, library: Library) -> Result<Running> {
        let application = Application::create(cluster, library)?;
        let paced = [("pause-ms", "50"), ("timeout-ms", "3000")];
        let producer = application.start(cluster, "Produce", Some(&application.writer), &paced)?;
        let mut consumer = application.start(cluster, "Consume", Some(&application.reader), &[])?;
        consumer.await_count("messages", FEW, |got| got.delivered_ids().len())?;
        Ok(Running { application, producer, consumer })
    }
}

/// Changes the rights of all sending and consuming users, and then kills the leader at once.
/// Returns the new leader's node id, and a time after both steps.
fn change_and_kill(cluster: &Cluster, all: &[Running], [of_writer, of_reader]: [&str; 2]) -> Result<(u64, u64)> {
    let leader = cluster.await_leader(None)?;
    for Running { application, .. } in all {
        application.set_rights(cluster, &application.reader, of_reader)?;
        application.set_rights(cluster, &application.writer, of_writer)?;
    }
    cluster.kill(leader.id)?;
    let successor = cluster.await_leader(Some(leader.id))?;
    Ok((successor.id, monotonic_ns()))
}

/// Sends one message with our own client as this user. Returns the error message if it fails.
fn send_by_ledgermq(cluster: &Cluster, user: &User, topic: &str) -> Result<Option<String>> {
    let mut command = Command::new(program::ledgermq()?);
    command.args(["produce", "--namesrv", cluster.namesrv(), "--topic", topic, "hello"]).envs(user.variables());
    let output = program::output(command.arg("--tls-ca").arg(cluster.authority()))?;
    Ok((!output.status.success()).then(|| program::words(&output)))
}

/// An acknowledged change of rights must be enforced by the next leader, also for clients that are
/// already running. A restored right must work without a restart of the client.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn a_change_of_rights_survives_the_leader() {
    let mut cluster = Cluster::legacy(&["--secure"]).start().unwrap();
    change_rights_and_kill_leaders(&cluster).unwrap();
    replicas::judge(&mut cluster).unwrap();
}

fn change_rights_and_kill_leaders(cluster: &Cluster) -> Result<()> {
    let mut all = LIBRARIES.into_iter().map(|library| Running::start(cluster, library)).collect::<Result<Vec<_>>>()?;
    let restart_the_dead = || {
        let is_dead = |id: &u64| cluster.node(*id).is_ok_and(|node| node.pid == 0);
        (1..=NODES).filter(is_dead).try_for_each(|id| cluster.restart(id).map(drop))?;
        // Wait until the preferred node has taken the leadership back, so that this does not
        // disturb the next phase of the test.
        await_that("the preferred node leads", PATIENCE, || Ok(cluster.leader().is_ok_and(|node| node.id == 1)))
    };

    // Reduce the sending user's rights to Get. The producer then still gets the route, so it is the
    // new leader, not the name server, that must refuse its sends.
    let (_, since) = change_and_kill(cluster, &all, ["Get", "Sub"])?;
    for Running { application, producer, .. } in &mut all {
        producer.await_count("refusals", FEW, |history| refusals(history, since))?;
        ensure!(producer.history()?.acked_after(since) == 0, "{BROKEN_PROMISE}: {} still sends", application.topic);
        let words = send_by_ledgermq(cluster, &application.writer, &application.topic)?;
        ensure!(words.as_ref().is_some_and(|words| words.contains(NO_RIGHT)), "our client got {words:?}");
    }
    restart_the_dead()?;

    let (leader, since) = change_and_kill(cluster, &all, ["Pub", "Get"])?;
    for Running { application, producer, consumer } in &mut all {
        producer.await_count("acknowledgements", FEW, |history| history.acked_after(since))?;
        await_refused_consumer(cluster, &[leader], &application.reader)?;
        let is_late = |event: &Event| matches!(event, Event::Deliver { t, .. } if *t > since);
        let topic = &application.topic;
        ensure!(!consumer.history()?.events.iter().any(is_late), "{BROKEN_PROMISE}: {topic} still consumes");
    }
    restart_the_dead()?;

    change_and_kill(cluster, &all, ["Pub", "Sub"])?;
    for Running { application, producer, mut consumer } in all {
        let sent = History::read(&[producer.stop()?])?;
        consumer
            .await_history("every message", 2 * PATIENCE, |got| sent.acked_ids().is_subset(&got.delivered_ids()))?;
        drop(consumer);
        let words = send_by_ledgermq(cluster, &application.writer, &application.topic)?;
        ensure!(words.is_none(), "our client got {words:?}");
    }
    restart_the_dead().map(drop)
}

/// The Go client must send and consume over TLS. The test builds the client from a commit after
/// release 2.1.2, which has no TLS.
#[test]
#[ignore = "release: builds a second version of the Go client"]
fn a_later_go_client_sends_and_consumes_over_tls() {
    let mut peer = ledgermq_tests::go::with_tls().unwrap();
    let cluster = Cluster::legacy(&["--secure", "--require-tls"]).start().unwrap();
    let user = User::named("go");
    program::run(&mut cluster.admin(&["topic", "create", "Tls"]).unwrap()).unwrap();
    cluster.create_user(&user).unwrap();
    cluster.allow(&user, "Pub,Sub", &["Topic:Tls", "Group:Tls"]).unwrap();
    program::run(peer.args([cluster.namesrv(), "Tls", &user.name, &user.password])).unwrap();
}
