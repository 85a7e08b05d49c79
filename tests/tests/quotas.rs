//! Tests and measures a tenant that sends as fast as it can under a quota, beside a calm tenant.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ledgermq_tests::cluster::{Cluster, report};
use ledgermq_tests::program;
use ledgermq_tests::user::User;
use ledgermq_tests::wire::{Connection, code, frame, send_fields};

/// The greedy tenant's quota at each of the three nodes, in messages per second.
const QUOTA: u64 = 500;

/// Sends that the greedy tenant keeps in flight at each node. Only a second's quota may wait, so
/// the others are refused.
const IN_FLIGHT: usize = 2_000;

/// Length of one turn of the measurement.
const TURN: Duration = Duration::from_secs(30);

/// Pause of the calm tenant after each send.
const CALM_PAUSE: Duration = Duration::from_millis(5);

/// Interval between two batches of a tenant that keeps to its quota.
const BATCH_INTERVAL: Duration = Duration::from_millis(25);

const SYSTEM_BUSY: i32 = 2;
const BODY: [u8; 256] = [b'm'; 256];

/// Sends to one leader until `is_over`. Returns the numbers of stored and of refused messages.
fn flood(leader: &str, user: &User, is_over: &AtomicBool) -> (u64, u64) {
    let mut connection = Connection::open(leader).unwrap();
    let send = frame(code::SEND_V2, 1, &user.sign(&send_fields("p", "Clicks", 0, ""), &BODY), &BODY);
    connection.write(&send.repeat(IN_FLIGHT)).unwrap();
    let (mut stored, mut refused) = (0, 0);
    while !is_over.load(Ordering::Relaxed) {
        match connection.read().unwrap().unwrap().code {
            0 => stored += 1,
            SYSTEM_BUSY => refused += 1,
            other => panic!("a send got the code {other}"),
        }
        connection.write(&send).unwrap();
    }
    (stored, refused)
}

/// Sends a little less than the quota to one leader, in the batches in which a node releases
/// waiting sends. No limit could make the same messages cost much less.
fn keep_to_quota(leader: &str, user: &User, is_over: &AtomicBool) -> (u64, u64) {
    let mut connection = Connection::open(leader).unwrap();
    let send = frame(code::SEND_V2, 1, &user.sign(&send_fields("p", "Clicks", 0, ""), &BODY), &BODY);
    let (batch, started, mut batches) = (QUOTA * BATCH_INTERVAL.as_millis() as u64 / 1_000, Instant::now(), 0);
    while !is_over.load(Ordering::Relaxed) {
        connection.write(&send.repeat(batch as usize)).unwrap();
        (0..batch).for_each(|_| assert_eq!(connection.read().unwrap().unwrap().code, 0));
        batches += 1;
        thread::sleep((BATCH_INTERVAL * batches).saturating_sub(started.elapsed()));
    }
    (batch * u64::from(batches), 0)
}

/// Sends to the leaders in turn, and returns the 99th percentile of the latencies.
fn calm_p99(leaders: &[String], user: &User) -> Duration {
    let open = |leader: &String| Connection::open(leader).unwrap().signed_by(Some(user.clone()));
    let (mut connections, mut latencies) = (Vec::from_iter(leaders.iter().map(open)), Vec::new());
    let started = Instant::now();
    while started.elapsed() < TURN {
        for connection in &mut connections {
            let sent = Instant::now();
            connection.call(code::SEND_V2, &send_fields("p", "Orders", 0, ""), &BODY).unwrap().success("send").unwrap();
            latencies.push(sent.elapsed());
            thread::sleep(CALM_PAUSE);
        }
    }
    latencies.sort();
    latencies[latencies.len() * 99 / 100]
}

/// A function that sends the greedy tenant's messages to one leader, such as [`flood`].
type Load = fn(&str, &User, &AtomicBool) -> (u64, u64);

/// Returns the calm tenant's p99 beside the load, and the load's stored and refused sends per
/// second and node.
fn measure(load: Load, tenants: &Tenants) -> (Duration, f64, f64) {
    let Tenants { leaders, calm, greedy, .. } = tenants;
    let is_over = &AtomicBool::new(false);
    let started = Instant::now();
    thread::scope(|scope| {
        let loads = Vec::from_iter(leaders.iter().map(|leader| scope.spawn(move || load(leader, greedy, is_over))));
        let p99 = calm_p99(leaders, calm);
        is_over.store(true, Ordering::Relaxed);
        let counts = Vec::from_iter(loads.into_iter().map(|load| load.join().unwrap()));
        let rate = |count: u64| count as f64 / started.elapsed().as_secs_f64() / leaders.len() as f64;
        (p99, rate(counts.iter().map(|it| it.0).sum()), rate(counts.iter().map(|it| it.1).sum()))
    })
}

/// A cluster with two tenants, of which the greedy one has a quota.
struct Tenants {
    cluster: Cluster,
    /// The address of each group's leader. Each node leads one group.
    leaders: Vec<String>,
    calm: User,
    greedy: User,
}

impl Tenants {
    fn start() -> Tenants {
        let cluster = Cluster::legacy(&["--groups", "3", "--secure"]).start().unwrap();
        let [calm, greedy] = [("calm", "Orders"), ("greedy", "Clicks")].map(|(name, topic)| {
            let user = User::named(name);
            admin(&cluster, &format!("topic create {topic} --queues 1"));
            cluster.create_user(&user).unwrap();
            cluster.allow(&user, "Pub", &[&format!("Topic:{topic}")]).unwrap();
            user
        });
        admin(&cluster, &format!("quota set User:greedy --send-messages {QUOTA}"));
        cluster.await_led(&[(1, 1), (2, 1), (3, 1)]).unwrap();
        let leaders =
            Vec::from_iter(cluster.brokers().unwrap().iter().map(|name| cluster.await_leading(name).unwrap()));
        Tenants { cluster, leaders, calm, greedy }
    }
}

fn admin(cluster: &Cluster, line: &str) {
    program::run(&mut cluster.admin(&Vec::from_iter(line.split(' '))).unwrap()).unwrap();
}

/// A quota must hold a tenant back, but must not starve it.
#[test]
#[ignore = "drill: judges a rate, and needs a quiet machine"]
fn a_greedy_tenant_gets_its_quota_beside_a_calm_one() {
    let tenants = Tenants::start();
    let (_, stored, refused) = measure(flood, &tenants);
    report(&format!("drill: under a quota of {QUOTA}/s a node stored {stored:.0}/s and refused {refused:.0}/s"));
    assert!(stored <= QUOTA as f64 * 1.1, "the tenant got more than its quota");
    assert!(stored >= QUOTA as f64 / 2.0, "the tenant got less than half of its quota");
    for counter in ["slowed", "refused"] {
        let series = format!("ledgermq_quota_{counter}_total{{direction=\"send\",subject=\"User:greedy\"}}");
        assert!(tenants.cluster.total(&series).unwrap() > 0, "{series}");
    }
}

#[test]
#[ignore = "measurement: latencies beside a greedy tenant"]
fn latencies_of_a_calm_tenant_beside_a_greedy_one() {
    let tenants = Tenants::start();
    for turn in 1..=3 {
        let alone = calm_p99(&tenants.leaders, &tenants.calm);
        let (bound, ..) = measure(keep_to_quota, &tenants);
        let (beside, stored, refused) = measure(flood, &tenants);
        report(&format!(
            "drill: turn {turn}: under a quota of {QUOTA}/s a node stored {stored:.0}/s and refused {refused:.0}/s; \
             the calm p99 was {alone:.1?} alone, {beside:.1?} beside it, and {bound:.1?} beside a tenant that keeps \
             to the quota"
        ));
    }
    admin(&tenants.cluster, "quota remove User:greedy");
    let (beside, stored, _) = measure(flood, &tenants);
    report(&format!("drill: without the quota a node stored {stored:.0}/s, and the calm p99 was {beside:.1?}"));
}
