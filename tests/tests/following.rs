//! Tests how fast unchanged official clients follow a new leader, in each set-up of
//! docs/failover.md. The drills fail if a gap is much longer than docs/failover-gaps.md says.
//! `scripts/measure.py gaps stable-gaps` gives the page's figures.

mod applications;
mod published;

use std::collections::BTreeMap;
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::{PATIENCE, await_that, report};
use ledgermq_tests::drill::rounds;
use ledgermq_tests::gauge::Gauge;
use ledgermq_tests::history::monotonic_ns;
use ledgermq_tests::machines::{Machines, Setup};
use ledgermq_tests::network::{Cut, address};
use ledgermq_tests::peer::{Library, START_PATIENCE};
use ledgermq_tests::wire::{Connection, code};
use rustix::process::Signal;

use self::applications::{Application, Applications, ROLES};
use self::published::Published;

const LIBRARIES: [Library; 3] = [Library::Java5, Library::Java4, Library::Go];

/// Time after a fault in which a success may still stem from before the fault.
const IN_FLIGHT_NS: u64 = 2_000_000_000;

/// Time after which every official client has polled its routes. No event shows that poll.
const ROUTE_POLL: Duration = Duration::from_secs(31);

/// Time in which a preferred leader takes its leadership back.
const HAND_BACK: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// The leader's process gets SIGKILL, and its supervisor starts it again.
    Kill,
    /// The leader's machine loses its power.
    Vanish,
    /// The leader reaches its clients, but no other machine.
    CutOff,
    /// The leader's process gets SIGSTOP.
    Freeze,
    /// The leader's process gets SIGTERM, and starts again once it has ended.
    Terminate,
    /// An operator moves the leadership.
    HandOver,
}

/// The observations of one program during all faults of one kind.
struct Outcome<'a> {
    name: String,
    fault: Fault,
    published: Option<Published>,
    median: Duration,
    worst: Duration,
    /// The errors of the failed calls.
    failures: Vec<&'a str>,
}

struct Scene {
    applications: Applications,
    machines: Machines,
    setup: Setup,
    /// The time of each played fault, until the cluster was whole again.
    spans: BTreeMap<Fault, Vec<Range<u64>>>,
}

impl Scene {
    fn start(setup: Setup, libraries: &[Library], changes: &[(&str, &str)]) -> Result<Scene> {
        let machines = Machines::start(setup)?;
        let applications = Applications::start(&machines, libraries, changes)?;
        let mut scene = Scene { applications, machines, setup, spans: BTreeMap::new() };
        scene.await_flow(monotonic_ns())?;
        Ok(scene)
    }

    fn await_flow(&mut self, since: u64) -> Result<()> {
        while let Some(position) = self.applications.await_flow(self.machines.brokers().len(), since)? {
            let Application { library, role, .. } = self.applications.0.remove(position);
            let stall = format!("{:?}, {} {role}: stalled for {START_PATIENCE:?}", self.setup, library.name());
            // With Apache RocketMQ, Go's orderly consumer sometimes stalls. That is a result of the
            // comparison, and no fault of LedgerMQ.
            ensure!(self.setup == Setup::Apache && role != ROLES[0], "{stall}");
            report(&format!("drill: {stall}"));
        }
        Ok(())
    }

    /// Strikes the leader of `broker`. The fault lasts until all clients get on without that
    /// leader, so its end helps none of them. Returns the time until the cluster is whole again.
    fn strike(&mut self, fault: Fault, broker: &str) -> Result<Range<u64>> {
        let (machine, began) = (self.machines.leader(broker)?, monotonic_ns());
        let machines = &mut self.machines;
        match fault {
            Fault::Kill => machines.restart_broker(machine, Signal::KILL)?,
            Fault::Vanish => machines.power_off(machine)?,
            Fault::CutOff => machines.network.cut_from_nodes(machine.into(), Cut::Both)?,
            Fault::Freeze => machines.signal_broker(machine, Signal::STOP)?,
            Fault::Terminate => machines.restart_broker(machine, Signal::TERM)?,
            Fault::HandOver => {
                _ = machines.admin(&["raft", "transfer", &address(machine % 3 + 1).to_string(), "-g", broker])?
            }
        }
        self.await_flow(monotonic_ns() + IN_FLIGHT_NS)?;
        match fault {
            Fault::Vanish => self.machines.power_on(machine)?,
            Fault::CutOff => self.machines.network.heal()?,
            Fault::Freeze => self.machines.signal_broker(machine, Signal::CONT)?,
            Fault::Kill | Fault::Terminate | Fault::HandOver => {}
        }
        self.machines.await_whole()?;
        // The clients must be back at the stable addresses, or the next fault would not test those.
        let has_paused = fault == Fault::Terminate && self.setup != Setup::Direct;
        std::thread::sleep(if has_paused { ROUTE_POLL } else { HAND_BACK });
        self.await_flow(monotonic_ns())?;
        Ok(began..monotonic_ns())
    }

    /// Injects `faults` in turn, `count` in all. All clients wait through the same faults.
    fn play(&mut self, faults: &[Fault], count: usize) -> Result<()> {
        for (fault, broker) in faults.iter().cycle().zip(self.machines.brokers().iter().cycle()).take(count) {
            let span = self.strike(*fault, broker)?;
            let gaps = Vec::from_iter(self.applications.0.iter().map(|it| it.gap(&span).as_secs_f64()));
            report(&format!("{fault:?} of {broker} from {} to {} ns: gaps {gaps:.1?}", span.start, span.end));
            self.spans.entry(*fault).or_default().push(span);
        }
        Ok(())
    }

    /// Returns what each program has seen of each kind of fault.
    fn outcomes(&self) -> Vec<Outcome<'_>> {
        let mut outcomes = Vec::new();
        for (&fault, spans) in &self.spans {
            for application in &self.applications.0 {
                let mut gaps = Vec::from_iter(spans.iter().map(|span| application.gap(span)));
                gaps.sort();
                outcomes.push(Outcome {
                    name: format!("{} × {fault:?}, {} {}", spans.len(), application.library.name(), application.role),
                    fault,
                    published: Published::of(self.setup, fault, application.library, application.role),
                    median: gaps[gaps.len() / 2],
                    worst: gaps[gaps.len() - 1],
                    failures: spans.iter().flat_map(|span| application.failures(span)).collect(),
                });
            }
        }
        outcomes
    }

    fn report_gaps(&self) {
        for Outcome { name, median, worst, failures, .. } in self.outcomes() {
            let figures = format!("gap median {median:.2?}, worst {worst:.2?}, {} failed calls", failures.len());
            report(&format!("drill: {:?}, {name}: {figures}", self.setup));
        }
    }

    /// Describes each median gap that exceeds the bound of its published figure.
    fn long_gaps(&self, gauge: &Gauge) -> Vec<String> {
        let mut findings = Vec::new();
        for Outcome { name, published, median, .. } in self.outcomes() {
            if let Some(bound) = published.and_then(|published| published.bound(gauge))
                && median > bound
            {
                findings.push(format!("{name}: the median gap of {median:.1?} exceeds {bound:.1?}"));
            }
        }
        findings
    }

    /// Describes each call that has failed during a planned change.
    fn failures_in_planned_changes(&self) -> Vec<String> {
        let mut findings = Vec::new();
        for Outcome { name, fault, failures, .. } in self.outcomes() {
            if matches!(fault, Fault::Terminate | Fault::HandOver) {
                findings.extend(failures.iter().map(|error| format!("{name}: a call has failed: {error}")));
            }
        }
        findings
    }

    /// Checks that nothing acknowledged is lost or out of order.
    fn check(self) -> Result<()> {
        self.machines.check_logs()?;
        for checked in self.applications.check(&self.machines)? {
            report(&format!("{:?}: {checked}", self.setup));
            ensure!(checked.clean(), "{checked}");
        }
        Ok(())
    }
}

/// Injects one fault for each round, but each of `faults` at least once. No median gap may exceed
/// the bound of its published figure, and a planned change may fail no call.
fn drill(setup: Setup, faults: &[Fault]) -> Result<()> {
    let gauge = Gauge::start()?;
    let count = rounds(1)?.max(faults.len());
    let mut scene = Scene::start(setup, &LIBRARIES, &[])?;
    scene.play(faults, count)?;
    // One long gap proves nothing. The Java client can miss the end of a connection that it has
    // just replaced, and then waits for its timer. Only further faults show the median.
    if !scene.long_gaps(&gauge).is_empty() {
        scene.play(faults, 2 * count)?;
    }
    scene.report_gaps();
    let findings = [scene.long_gaps(&gauge), scene.failures_in_planned_changes()].concat();
    scene.check()?;
    ensure!(findings.is_empty(), "{setup:?} does worse than docs/failover.md says: {findings:#?}");
    Ok(())
}

/// Measures the gaps of `count` faults for the manual's table.
fn measure(setup: Setup, faults: &[Fault], count: usize) -> Result<()> {
    let mut scene = Scene::start(setup, &LIBRARIES, &[])?;
    scene.play(faults, count)?;
    scene.report_gaps();
    // Apache RocketMQ is here for its gaps alone.
    if setup == Setup::Apache { Ok(()) } else { scene.check() }
}

/// These clients never get a second route, so only the stable address can lead them on.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn a_client_follows_a_vanished_leader_through_haproxy_without_a_new_route() {
    // The default timeouts are too short for a busy machine.
    let changes = [("poll-ms", "3600000"), ("defaults", "0")];
    let mut scene = Scene::start(Setup::Haproxy, &[Library::Java5], &changes).unwrap();
    scene.strike(Fault::Vanish, "broker-a").unwrap();
    scene.check().unwrap();
}

/// Passes the connections of `from` on to `to`, until the test ends.
fn relay(from: &str, to: &'static str) {
    let listener = TcpListener::bind(from).unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(to).unwrap();
            for (mut input, mut output) in
                [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)]
            {
                std::thread::spawn(move || std::io::copy(&mut input, &mut output));
            }
        }
    });
}

/// The balancer sends broker-a to another group, lacks broker-b, and is right about broker-c.
#[test]
fn clients_get_only_the_stable_addresses_that_work() {
    let machines = Machines::start(Setup::Direct).unwrap();
    machines.create_topic("T").unwrap();
    relay("10.86.0.254:13911", "10.86.0.1:10921");
    relay("10.86.0.254:13931", "10.86.0.1:10931");
    machines.admin(&["stable-address", "set", "10.86.0.254"]).unwrap();
    let await_health = |faults: &[&str]| {
        await_that(&format!("health says {faults:?}"), PATIENCE, || {
            std::thread::sleep(Duration::from_millis(500));
            machines.admin(&["health"]).map(|said| faults.iter().all(|fault| said.contains(fault)))
        })
    };
    await_health(&["13911 of broker-a leads to broker-b", "13921 of broker-b leads to no member"]).unwrap();
    let await_stable = |ports: &[&str]| {
        await_that(&format!("the route has the stable ports {ports:?}"), PATIENCE, || {
            let route = Connection::open("10.86.0.1:9876")?.call(code::ROUTE, &[("topic", "T".to_owned())], &[])?;
            Ok(String::from_utf8(route.body)?
                .split("10.86.0.254:")
                .skip(1)
                .map(|rest| &rest[..5])
                .eq(ports.iter().copied()))
        })
    };
    await_stable(&["13931"]).unwrap();
    machines.admin(&["stable-address", "off"]).unwrap();
    await_stable(&[]).unwrap();

    // Each machine reaches this address, as it reaches a floating one that the network ignores.
    machines.admin(&["stable-address", "set", "127.0.0.1"]).unwrap();
    await_health(&["13911 of broker-a works only on the machine that has it"]).unwrap();
    assert!(!machines.admin(&["stable-address"]).unwrap().contains("in use"));
}

#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn a_killed_process_is_back_at_once() {
    drill(Setup::Direct, &[Fault::Kill]).unwrap();
}

#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn a_machine_vanishes_behind_haproxy() {
    drill(Setup::Haproxy, &[Fault::Vanish]).unwrap();
}

#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn a_machine_vanishes_with_keepalived() {
    drill(Setup::Keepalived, &[Fault::Vanish]).unwrap();
}

#[test]
#[ignore = "release: waits for the timers of official clients"]
fn a_leader_is_killed_cut_off_and_frozen_behind_haproxy() {
    drill(Setup::Haproxy, &[Fault::Kill, Fault::CutOff, Fault::Freeze]).unwrap();
}

#[test]
#[ignore = "release: waits for the timers of official clients"]
fn a_leader_meets_each_fault_with_keepalived() {
    drill(Setup::Keepalived, &[Fault::Kill, Fault::Terminate, Fault::HandOver, Fault::CutOff, Fault::Freeze]).unwrap();
}

#[test]
#[ignore = "release: waits for the timers of official clients"]
fn planned_changes_fail_no_call_without_stable_addresses() {
    drill(Setup::Direct, &[Fault::Terminate, Fault::HandOver]).unwrap();
}

#[test]
#[ignore = "release: waits for the timers of official clients"]
fn planned_changes_fail_no_call_behind_haproxy() {
    drill(Setup::Haproxy, &[Fault::Terminate, Fault::HandOver]).unwrap();
}

#[test]
#[ignore = "measurement: a row of the manual's table"]
fn gaps_after_kills() {
    measure(Setup::Direct, &[Fault::Kill], rounds(2).unwrap()).unwrap();
}

#[test]
#[ignore = "measurement: a row of the manual's table"]
fn a_machine_vanishes_without_stable_addresses() {
    measure(Setup::Direct, &[Fault::Vanish], rounds(1).unwrap()).unwrap();
}

#[test]
#[ignore = "measurement: a row of the manual's table"]
fn gaps_after_vanished_machines_behind_haproxy() {
    measure(Setup::Haproxy, &[Fault::Vanish], rounds(2).unwrap()).unwrap();
}

#[test]
#[ignore = "measurement: a row of the manual's table"]
fn gaps_after_vanished_machines_with_keepalived() {
    measure(Setup::Keepalived, &[Fault::Vanish], rounds(2).unwrap()).unwrap();
}

#[test]
#[ignore = "measurement: a row of the manual's table"]
fn gaps_after_planned_changes_without_stable_addresses() {
    measure(Setup::Direct, &[Fault::Terminate, Fault::HandOver], rounds(2).unwrap()).unwrap();
}

#[test]
#[ignore = "measurement: a row of the manual's table"]
fn gaps_after_planned_changes_behind_haproxy() {
    measure(Setup::Haproxy, &[Fault::Terminate, Fault::HandOver], rounds(2).unwrap()).unwrap();
}

#[test]
#[ignore = "measurement: runs Apache RocketMQ"]
fn the_same_faults_with_apache_rocketmq() {
    let each = rounds(1).unwrap().div_ceil(2);
    measure(Setup::Apache, &[Fault::Kill, Fault::Vanish, Fault::Terminate], 3 * each).unwrap();
}
