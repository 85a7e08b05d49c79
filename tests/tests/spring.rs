//! Tests RocketMQ's Spring Boot starter and OpenTelemetry's Java agent, with the application in
//! `tests/spring`. It has the starter's defaults, and a user with only the rights Pub and Sub.

use std::collections::BTreeSet;
use std::fs::{File, read_to_string};
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use anyhow::ensure;
use ledgermq_tests::cluster::{Cluster, await_that};
use ledgermq_tests::user::User;
use ledgermq_tests::{java, program};

use crate::repository::in_repository;

/// Three minutes for the start of the JVM, and two for the client's timers.
const PATIENCE: Duration = Duration::from_secs(300);

const STARTS_MAX: u32 = 3;

const ORDERS: [&str; 4] = ["order-2001", "order-2002", "order-2003", "order-2004"];

/// The messages that each listener must get, except for the ordered ones.
const EXPECTED: [(&str, &str); 7] = [
    ("billing", "plain tagged large small retried one-way async delayed batch-1 batch-2 batch-3 committed checked"),
    ("failed", "retried"),
    ("express", "tagged"),
    ("audit", "large"),
    ("pricing", "tea"),
    ("reply", "price-of-tea"),
    ("end", "sending"),
];

/// One line of the application's output.
#[derive(Debug)]
struct Event {
    who: String,
    body: String,
    trace_id: String,
}

/// The application's process, which ends with this value.
struct Shop(Child);

impl Drop for Shop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Shop {
    fn start(cluster: &Cluster, user: &User, with_agent: bool, output: &Path) -> Shop {
        let (built, output) = (java::spring().unwrap(), File::create(output).unwrap());
        let mut command = program::tied(Path::new("java")).unwrap();
        command.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
        command.arg(format!("-Drocketmq.log.root={}", cluster.dir().display()));
        if with_agent {
            command.arg(format!("-javaagent:{}", built.join("opentelemetry-javaagent.jar").display()));
            command.envs(["TRACES", "METRICS", "LOGS"].map(|signal| (format!("OTEL_{signal}_EXPORTER"), "none")));
        }
        command.arg("-cp").arg(format!("{0}/classes:{0}/lib/*", built.display())).arg("io.ledgermq.spring.Shop");
        command.env("NAMESRV_ADDR", cluster.namesrv()).envs(user.variables());
        Shop(command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap())
    }
}

/// The client's first call also loads its classes, which can outlast its 3 s on a busy machine.
fn has_missed_its_first_call(output: &str) -> bool {
    output.contains("Started container failed") && output.contains("remoting.exception") && events_in(output).is_empty()
}

fn events_in(output: &str) -> Vec<Event> {
    let whole_lines = output.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    let event = |line: &str| match *Vec::from_iter(line.split(' ')) {
        ["event", who, body, trace_id] => Some(Event { who: who.into(), body: body.into(), trace_id: trace_id.into() }),
        _ => None,
    };
    whole_lines.filter_map(event).collect()
}

fn bodies<'a>(events: &'a [Event], who: &'a str) -> impl Iterator<Item = &'a str> {
    events.iter().filter(move |event| event.who == who).map(|event| event.body.as_str())
}

/// Runs the application until each listener has its messages. Returns what it has printed.
fn run_shop(with_agent: bool) -> Vec<Event> {
    let (cluster, user) = (Cluster::start().unwrap(), User::named("shop"));
    for topic in ["Orders", "Quotes"] {
        program::run(&mut cluster.admin(&["topic", "create", topic]).unwrap()).unwrap();
    }
    cluster.create_user(&user).unwrap();
    cluster.allow(&user, "Pub,Sub", &["Topic:Orders", "Topic:Steps", "Topic:Quotes"]).unwrap();
    cluster.allow(&user, "Pub", &["Topic:DefaultCluster_REPLY_TOPIC"]).unwrap();
    let groups = ["Group:billing", "Group:express", "Group:audit", "Group:shipping", "Group:pricing"];
    cluster.allow(&user, "Sub", &groups).unwrap();

    let file = cluster.dir().join("shop.log");
    let start = || Shop::start(&cluster, &user, with_agent, &file);
    let (mut shop, mut starts, mut output) = (start(), 1, String::new());
    let is_done = || {
        let status = shop.0.try_wait()?;
        output = read_to_string(&file)?;
        if status.is_some() && starts < STARTS_MAX && has_missed_its_first_call(&output) {
            (shop, starts) = (start(), starts + 1);
            return Ok(false);
        }
        ensure!(status.is_none(), "the application has ended with {status:?}");
        let events = events_in(&output);
        let count = |who| BTreeSet::from_iter(bodies(&events, who)).len();
        let has_all = |(who, expected): &(&'static str, &str)| count(who) >= expected.split(' ').count();
        Ok(EXPECTED.iter().all(has_all) && count("shipping") >= 2 * ORDERS.len())
    };
    if let Err(error) = await_that("each listener has its messages", PATIENCE, is_done) {
        panic!("{error:#}\n{output}");
    }
    events_in(&output)
}

/// Checks who got which message. A rebalance may repeat a message, so repeats do not count.
fn check_deliveries(events: &[Event]) {
    for (who, expected) in EXPECTED {
        assert_eq!(BTreeSet::from_iter(bodies(events, who)), BTreeSet::from_iter(expected.split(' ')), "{who}");
    }
    for order in ORDERS {
        let queues = BTreeSet::from_iter(bodies(events, "queue").filter_map(|body| body.strip_prefix(order)));
        assert_eq!(queues.len(), 1, "{order} has moved with the topic's first route: {queues:?}");
        let mut steps = Vec::from_iter(bodies(events, "shipping").filter_map(|body| body.strip_prefix(order)));
        steps.dedup();
        assert_eq!(steps[..2], ["/created", "/paid"], "{order}");
    }
}

/// Each way of sending must reach the right listeners. Ordered messages must keep their queue in a
/// topic that their first send creates.
#[test]
fn an_application_on_the_spring_boot_starter_works() {
    check_deliveries(&run_shop(false));
}

/// Each listener must run in the trace of its message's sender: also for a batch, a delay, a retry
/// and a transaction.
#[test]
#[ignore = "drill: repeats the application with an agent"]
fn the_java_agent_of_opentelemetry_follows_every_message() {
    let events = run_shop(true);
    check_deliveries(&events);
    let is_listener = |event: &&Event| !["sent", "queue", "reply", "end"].contains(&event.who.as_str());
    for got in events.iter().filter(is_listener) {
        let sent = events.iter().find(|sent| sent.who == "sent" && sent.body == got.body).unwrap();
        assert!(sent.trace_id.contains(|digit| digit != '0'), "the agent does not run: {sent:?}");
        assert_eq!(got.trace_id, sent.trace_id, "{got:?}");
    }
}

/// The manual's recipe must be the config that these tests run.
#[test]
fn the_manual_shows_the_tested_properties() {
    let read = |path| read_to_string(in_repository(path)).unwrap();
    assert!(read("docs/integrations.md").contains(&read("tests/spring/src/main/resources/application.properties")));
}
