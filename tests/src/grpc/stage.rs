//! A cluster and one test program, on which all scenarios of a language run concurrently.
//!
//! Each scenario pauses once, at its "intermission", while it has open receipts, transactions or
//! delays. When all scenarios have paused, a node is killed.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::peer::Peer;
use super::topics::create_topic;
use super::{Language, Scene};
use crate::balancer::Balancer;
use crate::cluster::{Builder, Cluster, LARGE_MESSAGES, NODES, PATIENCE, await_that, http_get, report, tail};
use crate::replicas;
use crate::together;
use crate::trimmed::create_trimmed;
use crate::user::User;

/// A scenario's name and function. The name is also the prefix of the scenario's topics and groups.
pub type Scenario = (&'static str, fn(&Scene<'_>) -> Result<()>);

/// The folder with the logs of the test program, inside the cluster's folder.
pub(super) const CLIENT_LOGS: &str = "client";

/// The node that leads the first Raft group whenever it runs. Routes name this node first.
const PREFERRED: u64 = 1;

/// The node that clients start with, if they take only one address.
const ACCESS_NODE: u64 = 2;

/// Timeout of every wait in a scenario. After a node's death, a client may need 30 s to refresh its
/// route, and a push consumer's message may stay invisible for 60 s.
const WAIT_MAX: Duration = Duration::from_secs(180);

/// The clients' request timeout in drills in which polls may find no message. In the Go and Rust
/// clients, such a poll lasts for the whole timeout.
const BRISK_TIMEOUT: Duration = Duration::from_secs(10);

/// The request timeout that most tests give their clients. With the clients' default of 3 s, a
/// client on a busy machine would send its message twice.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Pause before a failed call is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The node that the test kills once all scenarios are ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The test kills the leader, and the clients are connected to it.
    Leader,
    /// The test kills the follower to which the clients are connected.
    Follower,
    /// The test kills the leader, while the clients are connected to a follower.
    LeaderBehindFollower,
}

/// A running cluster with a running test program.
#[derive(Debug)]
pub struct Stage {
    pub(super) peer: Peer,
    pub(super) cluster: Cluster,
    pub(super) language: Language,
    pub(super) fault: Option<Fault>,
    /// The user that the clients sign as, in a secure cluster.
    pub(super) user: Option<User>,
    /// The timeout of the clients' requests. Go and Rust also wait this long in each empty poll.
    pub(super) request_timeout: Duration,
    /// Whether retention has trimmed the scenarios' topics.
    pub(super) is_trimmed: bool,
    /// The load balancer through which the clients connect, and whether it takes TLS.
    balancer: Option<(Balancer, bool)>,
    /// Whether the killed node stays down until the scenarios have ended.
    stays_down: bool,
    /// Number of scenarios that are ready for a node to be killed, or have already ended.
    arrived: AtomicUsize,
    is_killed: AtomicBool,
    is_recovered: AtomicBool,
}

/// The Node client gives TLS the host of each address as the server's name, and Node.js refuses an
/// IP address there.
fn needs_host_names(language: Language, uses_tls: bool) -> bool {
    language == Language::Node && uses_tls
}

fn with_host_name(addresses: &str) -> String {
    addresses.replace("127.0.0.1", "localhost")
}

/// Kills a node, adds a table `[grpc]` with one key to its config, and waits for its return.
fn restart_with_grpc_key(cluster: &Cluster, id: u64, key: &str, value: &str) -> Result<()> {
    cluster.kill(id)?;
    cluster.configure(id, "\n[", &format!("\n[grpc]\n{key} = '{value}'\n["))?;
    cluster.restart(id)?;
    await_that("the node is ready", PATIENCE, || {
        Ok(http_get(&cluster.node(id)?.http, "/readyz").is_ok_and(|page| page.starts_with("HTTP/1.1 200")))
    })?;
    Ok(())
}

impl Stage {
    /// Starts a cluster with this number of Raft groups, in which no node will be killed.
    pub fn calm(language: Language, groups: usize) -> Result<Stage> {
        Stage::start(language, Cluster::legacy(&["--groups", &groups.to_string()]))
    }

    /// Starts the usual cluster, in which retention has already trimmed the topics of these
    /// scenarios. The scenarios' consumer groups have no offsets.
    pub fn trimmed(language: Language, scenarios: &[Scenario]) -> Result<Stage> {
        let stage = Stage { is_trimmed: true, ..Stage::start(language, Cluster::builder())? };
        stage.cluster.await_led(&[(1, 1), (2, 1), (3, 1)])?;
        create_trimmed(&stage.cluster, &Vec::from_iter(scenarios.iter().map(|(name, _)| (*name).to_owned())))?;
        Ok(stage)
    }

    /// Starts a calm cluster behind the load balancer whose config has this heading in the manual.
    pub fn behind(language: Language, heading: &str, takes_tls: bool) -> Result<Stage> {
        let stage =
            Stage::start(language, Cluster::legacy(&["--groups", "2", "--set", "proxy_protocol_from=['127.0.0.1']"]))?;
        let (cluster, mut addresses) = (&stage.cluster, Vec::new());
        // The last ports of the cluster's range are free.
        let spare = |n: u64| format!("127.0.0.1:{}", u64::from(cluster.base_port()) + 90 + n);
        addresses.push(("10.0.0.5:8081".to_owned(), spare(0)));
        for id in 1..=NODES {
            restart_with_grpc_key(cluster, id, "external_listen", &spare(id))?;
            addresses.push((format!("10.0.0.{id}:8082"), spare(id)));
        }
        cluster.await_led(&[(1, 1), (2, 1)])?;
        let balancer = Balancer::start(heading, &addresses, cluster.dir())?;
        Ok(Stage { balancer: Some((balancer, takes_tls)), ..stage })
    }

    /// Starts the usual cluster. The clients may send and consume, and have no other right.
    pub fn secure(language: Language) -> Result<Stage> {
        let (mut stage, user) = (Stage::start(language, Cluster::builder())?, User::named("application"));
        stage.cluster.await_led(&[(1, 1), (2, 1), (3, 1)])?;
        stage.cluster.create_user(&user)?;
        stage.cluster.allow(&user, "Pub,Sub", &["Topic:*"])?;
        stage.cluster.allow(&user, "Sub", &["Group:*"])?;
        stage.user = Some(user);
        Ok(stage)
    }

    /// Starts a cluster in which a node will die. For a client that knows only one address, the
    /// node is restarted as soon as the Raft group has a leader.
    pub fn with_fault(language: Language, fault: Fault) -> Result<Stage> {
        let stage = Stage {
            fault: Some(fault),
            request_timeout: BRISK_TIMEOUT,
            stays_down: language.fails_over(),
            ..Stage::calm(language, 1)?
        };
        if fault != Fault::Leader {
            // Create a topic first, because that waits until the nodes' gRPC addresses are in the
            // Raft log. A node that stopped before then would be missing from routes.
            create_topic(&stage.cluster, "stage", "normal")?;
            // The preferred leader is down while the clients start, so they connect to another
            // node. They stay connected to that node after the preferred leader returns and takes
            // over.
            stage.cluster.terminate(PREFERRED)?;
            stage.cluster.await_leader(Some(PREFERRED))?;
        }
        Ok(stage)
    }

    /// Keeps the killed node down, even for a client that knows only one address.
    pub fn without_restart(self) -> Stage {
        Stage { stays_down: true, ..self }
    }

    fn start(language: Language, shape: Builder<'_>) -> Result<Stage> {
        let checks = ["--set", "transaction_timeout_ms=1000", "--set", "transaction_check_interval_ms=2000"];
        // A scenario may leave transaction checks unanswered for minutes, and the broker must not
        // give up on the transaction.
        let patient = ["--set", "transaction_check_max=1000"];
        let cluster = shape.options(&LARGE_MESSAGES).options(&checks).options(&patient).start()?;
        if needs_host_names(language, cluster.super_user().is_some()) {
            for node in cluster.nodes()? {
                let address = node.grpc.context("cluster.json names no gRPC address")?;
                restart_with_grpc_key(&cluster, node.id, "advertise", &with_host_name(&address))?;
            }
        }
        Ok(Stage {
            peer: Peer::start(language, &cluster.dir().join(CLIENT_LOGS), &cluster.authority())?,
            user: cluster.super_user(),
            cluster,
            language,
            fault: None,
            request_timeout: PATIENT_TIMEOUT,
            is_trimmed: false,
            balancer: None,
            stays_down: true,
            arrived: AtomicUsize::new(0),
            is_killed: AtomicBool::new(false),
            is_recovered: AtomicBool::new(false),
        })
    }

    /// Runs the scenarios concurrently, and then compares the replicas. Panics if anything fails,
    /// so that the cluster prints its logs.
    pub fn play(self, scenarios: &[Scenario]) {
        if let Err(error) = self.play_all(scenarios) {
            report(&format!(
                "--- the client's stderr\n{}",
                tail(&self.cluster.dir().join(CLIENT_LOGS).join("stderr.log"), 30)
            ));
            panic!("{:?}: {error:#}", self.language);
        }
        let Stage { peer, mut cluster, .. } = self;
        drop(peer);
        restart_dead_nodes(&cluster).and_then(|()| replicas::judge(&mut cluster)).expect("the replicas agree");
    }

    fn play_all(&self, scenarios: &[Scenario]) -> Result<()> {
        let chosen = together::chosen(scenarios)?;
        let plays: Vec<_> = chosen.iter().map(|(name, play)| (*name, || play(&Scene::new(self, name)))).collect();
        let plays: Vec<_> = plays.iter().map(|(name, play)| -> together::Scenario<'_> { (name, play) }).collect();
        std::thread::scope(|scope| {
            let played = scope.spawn(|| together::play_at_a_time(plays.len(), &plays));
            let injected = self.fault.map_or(Ok(()), |fault| self.inject(fault, plays.len()));
            self.is_killed.store(true, Ordering::Relaxed);
            self.is_recovered.store(true, Ordering::Relaxed);
            let played = played.join().expect("panics of scenarios are caught");
            injected.context("cannot inject the fault").and(played)
        })
    }

    fn inject(&self, fault: Fault, scenario_count: usize) -> Result<()> {
        let have_arrived = || Ok(self.arrived.load(Ordering::Relaxed) == scenario_count);
        await_that("all scenarios reach their intermission", 2 * WAIT_MAX, have_arrived)?;
        restart_dead_nodes(&self.cluster)?;
        let leads = || Ok(self.cluster.leader().is_ok_and(|node| node.id == PREFERRED));
        await_that("the preferred node leads", PATIENCE, leads)?;
        let victim = if fault == Fault::Follower { ACCESS_NODE } else { PREFERRED };
        self.cluster.kill(victim)?;
        self.is_killed.store(true, Ordering::Relaxed);
        self.cluster.await_leader(Some(victim))?;
        if !self.stays_down {
            self.cluster.restart(victim)?;
            // The route of a new topic shows that the restarted node serves gRPC again.
            self.retry(|| create_topic(&self.cluster, "recovered", "normal"))?;
        }
        Ok(())
    }

    pub(super) fn arrive(&self) {
        self.arrived.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the test has already killed the node that it plans to kill. Also true if it kills
    /// none.
    pub(super) fn is_past_fault(&self) -> bool {
        self.fault.is_none() || self.is_killed.load(Ordering::Relaxed)
    }

    /// Waits until the killed node has been restarted, unless it stays down.
    pub(super) fn await_recovery(&self) -> Result<()> {
        self.await_that("the cluster recovers", || Ok(self.is_recovered.load(Ordering::Relaxed)))
    }

    /// Whether the clients use TLS. Java and Go use TLS by default, and trust any certificate.
    /// Python and Node need a certificate authority, which only a secure cluster has.
    pub(super) fn uses_tls(&self) -> bool {
        match self.language {
            _ if matches!(self.balancer, Some((_, false))) => false,
            Language::Java => true,
            Language::Go => self.fault.is_none(),
            Language::Python | Language::Node => self.user.is_some(),
            Language::Rust => false,
        }
    }

    /// Returns the addresses that a new client starts with.
    pub(super) fn access_point(&self) -> Result<String> {
        if let Some((balancer, _)) = &self.balancer {
            return Ok(balancer.address.clone());
        }
        let nodes = self.cluster.nodes()?.into_iter();
        // Only the Java client can combine TLS with a list of addresses.
        let is_list = self.language == Language::Java || self.language.fails_over() && !self.uses_tls();
        let nodes = nodes.filter(|node| is_list || node.id == ACCESS_NODE);
        let addresses: Option<Vec<String>> = nodes.map(|node| node.grpc).collect();
        let addresses = addresses.context("cluster.json names no gRPC address")?.join(";");
        Ok(if needs_host_names(self.language, self.uses_tls()) { with_host_name(&addresses) } else { addresses })
    }

    pub(super) fn await_that(&self, what: &str, holds: impl FnMut() -> Result<bool>) -> Result<()> {
        await_that(what, WAIT_MAX, holds).map(drop)
    }

    /// Repeats `call` until it succeeds. In a test that kills no node, returns the first error
    /// instead.
    pub(super) fn retry<T>(&self, mut call: impl FnMut() -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            match call() {
                Err(_) if self.fault.is_some() && Instant::now() < deadline => std::thread::sleep(RETRY_PAUSE),
                outcome => return outcome,
            }
        }
    }
}

fn restart_dead_nodes(cluster: &Cluster) -> Result<()> {
    cluster.nodes()?.iter().filter(|node| node.pid == 0).try_for_each(|node| cluster.restart(node.id).map(drop))
}
