//! A cluster of real processes, started by `ledgermq dev` on free loopback ports with its data in a
//! folder of its own. [`Builder`] chooses its shape. A test that needs machines of its own uses a
//! [`Site`](crate::site::Site).
//!
//! Everything dies with the test, also when it panics or is killed: `dev` is started through
//! `setpriv --pdeathsig`, and the nodes die with `dev`.

mod builder;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ledgermq_client::ClientConfig;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;

pub use self::builder::Builder;
use crate::alone::{self, Alone};
use crate::checker::BROKEN_PROMISE;
use crate::gauge::Gauge;
use crate::program;
use crate::user::{Registration, User};
use crate::wire::{Connection, code};

/// Broker name of the first Raft group.
pub const GROUP: &str = "broker-a";

/// Number of nodes in a test cluster.
pub const NODES: u64 = 3;

/// Number of ports reserved for each test cluster. The ranges of all clusters lie below the
/// kernel's ephemeral ports.
const PORT_SPAN: u16 = 100;
/// Number of such ranges for a cluster with `--balance`, which may grow to 16 nodes.
const BALANCING_SPANS: u16 = 6;
const RUNS: u16 = 100;
const LOWEST_PORT: u16 = 20_000;

/// Options of `ledgermq dev` for the default size of log segments.
pub const USUAL_SEGMENTS: [&str; 2] = ["--segment-mib", "64"];

/// Options for a cluster that accepts 4 MiB messages. A message may fill at most a quarter of a
/// segment.
pub const LARGE_MESSAGES: [&str; 2] = ["--segment-mib", "32"];

/// Maximum wait for a cluster to serve, a node to restart, or a cluster to stop.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Polling interval for conditions that have no event to wait for (another process's file, a
/// route).
pub const POLL: Duration = Duration::from_millis(20);

/// Polls until `holds` returns true. Returns how long that took.
///
/// # Errors
/// When `holds` fails, or is still false after `patience`.
pub fn await_that(what: &str, patience: Duration, mut holds: impl FnMut() -> Result<bool>) -> Result<Duration> {
    let began = Instant::now();
    while !holds()? {
        ensure!(began.elapsed() < patience, "timed out after {patience:?} waiting until: {what}");
        std::thread::sleep(POLL);
    }
    Ok(began.elapsed())
}

/// Reserves the ports of a new cluster. Returns the base port and the lock on the range.
pub fn claim_ports() -> Result<(u16, Alone)> {
    alone::claim_ports(LOWEST_PORT, PORT_SPAN, RUNS)
}

/// Like [`claim_ports`], for `count` adjacent ranges.
pub fn claim_port_ranges(count: u16) -> Result<(u16, Vec<Alone>)> {
    alone::claim_adjacent_ports(LOWEST_PORT, PORT_SPAN, RUNS, count)
}

/// The names and values of environment variables.
pub type Variables = Vec<(&'static str, String)>;

/// Returns the answer to `GET path`, with its HTTP header.
pub fn http_get(address: &str, path: &str) -> Result<String> {
    let mut stream = std::net::TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

/// A node's entry in `cluster.json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Node {
    /// Node id, starting at 1.
    pub id: u64,
    /// Process id; 0 while the node is not running.
    pub pid: u32,
    /// The node's data folder.
    pub data_dir: PathBuf,
    /// Address at which the node accepts Raft traffic.
    pub raft: String,
    /// Address of `/healthz` and `/readyz`.
    pub http: String,
    /// The node's address for gRPC clients. `None` if the cluster runs an older release without
    /// gRPC.
    pub grpc: Option<String>,
    /// The node's zone, in a cluster with `--zones`.
    pub zone: Option<String>,
    /// Address for clients, by broker name. With `--balance`, the map follows the node's replicas.
    pub groups: BTreeMap<String, String>,
}

impl Node {
    /// Returns the number of the first group's state folder (`gen-N`), or `None` if there is none.
    /// The number increases whenever the node discards its state or installs a snapshot.
    pub fn generation(&self) -> Option<u64> {
        let names = std::fs::read_dir(self.data_dir.join(GROUP)).ok()?;
        let names = names.filter_map(|entry| Some(entry.ok()?.file_name().to_string_lossy().into_owned()));
        names.filter_map(|name| name.strip_prefix("gen-")?.parse().ok()).max()
    }
}

impl Node {
    /// Returns the address for clients of the first group.
    pub fn address(&self) -> &str {
        &self.groups[GROUP]
    }
}

#[derive(Debug, Deserialize)]
struct ClusterFile {
    namesrv: String,
    namesrv_pids: Vec<u32>,
    nodes: Vec<Node>,
}

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    dir: PathBuf,
    /// The `ledgermq` executable that runs `ledgermq dev`, which supervises the nodes.
    program: PathBuf,
    dev: Child,
    namesrv: String,
    base_port: u16,
    gauge: Gauge,
    super_user: Option<Registration>,
    /// One lock for each [`PORT_SPAN`] of the cluster's ports.
    ports: Vec<Alone>,
    /// The connection by which the test counts as a drill, so that killed servers stay down.
    drill: Option<UnixStream>,
    _folder: Option<tempfile::TempDir>,
    _alone: Option<Alone>,
}

impl Cluster {
    fn spawn(ledgermq: &Path, dir: &Path, options: &[&str], variables: &dyn Fn(u16) -> Variables) -> Result<Cluster> {
        let balances = options.contains(&"--balance");
        let spans = if balances { BALANCING_SPANS } else { 1 };
        let (base_port, ports) = claim_port_ranges(spans)?;
        let log = File::options().create(true).append(true).open(dir.join("dev.log"))?;
        // Remove a `cluster.json` left by an earlier cluster in this folder, which would be
        // mistaken for the new one's.
        let _ = std::fs::remove_file(dir.join("cluster.json"));
        let is_new = !dir.join("node-1/broker.toml").try_exists()?;
        let dev = program::tied(ledgermq)?
            .envs(variables(base_port))
            .args(["dev", "--base-port", &base_port.to_string()])
            .args(options)
            .arg("--dir")
            .arg(dir)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("cannot start ledgermq dev")?;
        let mut cluster = Cluster {
            dir: dir.to_owned(),
            program: ledgermq.to_owned(),
            dev,
            namesrv: String::new(),
            base_port,
            gauge: Gauge::start()?,
            super_user: None,
            ports,
            drill: None,
            _folder: None,
            _alone: None,
        };
        let deadline = Instant::now() + PATIENCE;
        while !dir.join("cluster.json").try_exists()? {
            if let Some(status) = cluster.dev.try_wait()? {
                bail!("ledgermq dev ended with {status}: {}", tail(&dir.join("dev.log"), 20));
            }
            ensure!(Instant::now() < deadline, "no cluster.json within {PATIENCE:?}");
            std::thread::sleep(POLL);
        }
        cluster.namesrv = cluster.file()?.namesrv;
        cluster.drill = Some(begin_drill(dir)?);
        if cluster.credentials().try_exists()? {
            cluster.sign_in()?;
        }
        if is_new {
            // `ledgermq dev` reports ready once a majority of the nodes runs. On a busy machine the
            // last node refuses clients for a few more seconds.
            for node in cluster.nodes()? {
                await_that("each node has started", PATIENCE, || {
                    Ok(cluster.log(node.id)?.contains("broker node started"))
                })?;
            }
            if balances {
                // `cluster.json` follows the replicas of such a cluster with a delay.
                program::run(&mut cluster.admin(&["health", "--all-members", "--wait", "2m"])?)?;
                await_that("cluster.json has all replicas", PATIENCE, || cluster.knows_all_replicas())?;
            }
            // Wait until the preferred node leads. On a busy machine another node can win the first
            // election, and would then transfer leadership in the middle of the test. Skipped if
            // TLS is required, because the harness asks for the leader in plain text.
            if !options.contains(&"--require-tls") {
                let leads = || Ok(cluster.leader().is_ok_and(|node| node.id == 1));
                await_that("the preferred node leads", PATIENCE, leads)?;
            }
        }
        Ok(cluster)
    }

    /// Whether each node of a new cluster has its replicas in `cluster.json`. A node gets all
    /// groups of its birth at once.
    fn knows_all_replicas(&self) -> Result<bool> {
        Ok(self.nodes()?.iter().all(|node| !node.groups.is_empty()))
    }

    /// Lets `ledgermq dev` restart crashed servers by itself, as it does outside of tests.
    pub fn allow_restarts(&mut self) -> Result<()> {
        let mut drill = self.drill.take().context("restarts are allowed already")?;
        drill.write_all(b"\n")?;
        Ok(drill.read_to_end(&mut Vec::new()).map(drop)?)
    }

    /// Path of the Super user's credentials file, which only a secure cluster has.
    pub fn credentials(&self) -> PathBuf {
        self.dir.join("credentials.toml")
    }

    /// Path of the certificate of a secure cluster's CA.
    pub fn authority(&self) -> String {
        self.dir.join("tls/ca.pem").display().to_string()
    }

    /// Makes the harness sign its requests as the user in [`Cluster::credentials`] from now on.
    pub fn sign_in(&mut self) -> Result<()> {
        self.super_user = None;
        let ports = self.base_port..self.base_port + PORT_SPAN * u16::try_from(self.ports.len())?;
        self.super_user = Some(Registration::new(ports, User::read(&self.credentials())?));
        Ok(())
    }

    /// Returns the Super user, if the cluster has users.
    pub fn super_user(&self) -> Option<User> {
        User::super_at(&self.namesrv)
    }

    /// Returns the variables that make `ledgermq` use this cluster, as its Super user.
    pub fn environment(&self) -> Variables {
        let mut variables = vec![("NAMESRV_ADDR", self.namesrv.clone())];
        if let Some(user) = self.super_user() {
            variables.extend([("LEDGERMQ_USER", user.name), ("LEDGERMQ_PASSWORD", user.password)]);
        }
        variables
    }

    /// Builds a command of the executable under test, with [`Cluster::environment`].
    pub fn command(&self) -> Result<Command> {
        let mut command = Command::new(program::ledgermq()?);
        command.envs(self.environment());
        Ok(command)
    }

    /// Returns the config of a Rust client that acts as the Super user.
    pub fn client_config(&self) -> ClientConfig {
        let config = ClientConfig::new(self.namesrv.split(';'));
        match self.super_user() {
            Some(user) => config.with_user(&user.name, &user.password),
            None => config,
        }
    }

    /// Builds a `ledgermq admin` command for this cluster and its Super user, using the executable
    /// under test.
    pub fn admin(&self, words: &[&str]) -> Result<Command> {
        let mut command = Command::new(program::ledgermq()?);
        command.args(["admin", "--namesrv", &self.namesrv]);
        if self.super_user.is_some() {
            command.arg("--credentials").arg(self.credentials());
        }
        command.args(words);
        Ok(command)
    }

    /// Creates a Normal user without rights.
    pub fn create_user(&self, user: &User) -> Result<()> {
        let mut password = tempfile::NamedTempFile::new()?;
        password.write_all(user.password.as_bytes())?;
        program::run(self.admin(&["user", "create", &user.name, "--new-password-file"])?.arg(password.path())).map(drop)
    }

    /// Allows a user these actions on each of the resources, and no other actions on them.
    pub fn allow(&self, user: &User, actions: &str, resources: &[&str]) -> Result<()> {
        program::run(self.admin(&["acl", "allow", &user.name, actions])?.args(resources)).map(drop)
    }

    /// Replaces `from` by `to` in a node's config file. Takes effect at the node's next start.
    pub fn configure(&self, node: u64, from: &str, to: &str) -> Result<()> {
        let path = self.dir.join(format!("node-{node}/broker.toml"));
        let text = std::fs::read_to_string(&path)?;
        ensure!(text.contains(from), "{from:?} is not in {}", path.display());
        Ok(std::fs::write(&path, text.replacen(from, to, 1))?)
    }

    /// Returns the first value of a metric on a node's `/metrics` page.
    pub fn figure(&self, node: u64, name: &str) -> Result<u64> {
        Ok(self.figures(node, name)?[0])
    }

    /// Returns the sum of a metric over all groups of all nodes.
    pub fn total(&self, name: &str) -> Result<u64> {
        self.nodes()?.iter().filter(|node| !node.groups.is_empty()).map(|node| self.sum(node.id, name)).sum()
    }

    /// Returns the sum of a metric over all groups of one node.
    pub fn sum(&self, node: u64, name: &str) -> Result<u64> {
        Ok(self.figures(node, name)?.iter().sum())
    }

    /// A node's answer to `GET /metrics`, with its HTTP header.
    pub fn metrics_page(&self, node: u64) -> Result<String> {
        http_get(&self.node(node)?.http, "/metrics")
    }

    /// Returns the values of a node's metric lines that start with `name`. Fails if there are none.
    fn figures(&self, node: u64, name: &str) -> Result<Vec<u64>> {
        let text = self.metrics_page(node)?;
        let lines = text.lines().filter(|line| line.starts_with(name));
        let values: Vec<u64> = lines.map_while(|line| line.rsplit(' ').next()?.parse().ok()).collect();
        ensure!(!values.is_empty(), "no {name} in {text}");
        Ok(values)
    }

    /// Returns a time limit, [extended](Gauge::stretch) for this machine's stalls since the cluster
    /// started.
    pub fn stretch(&self, bound: Duration) -> Duration {
        self.gauge.stretch(bound)
    }

    /// Address of the name server.
    pub fn namesrv(&self) -> &str {
        &self.namesrv
    }

    /// The cluster's folder.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// First of the ports that this cluster uses.
    pub fn base_port(&self) -> u16 {
        self.base_port
    }

    fn file(&self) -> Result<ClusterFile> {
        let path = self.dir.join("cluster.json");
        let text = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("cannot parse {}", path.display()))
    }

    /// Returns the current state of all nodes, as reported by their supervisor, `ledgermq dev`.
    pub fn nodes(&self) -> Result<Vec<Node>> {
        Ok(self.file()?.nodes)
    }

    /// Returns the current state of one node, as reported by its supervisor, `ledgermq dev`.
    pub fn node(&self, id: u64) -> Result<Node> {
        self.nodes()?.into_iter().find(|n| n.id == id).with_context(|| format!("the cluster has no node {id}"))
    }

    /// Returns the leader of the first group according to the name server (brokerId 0).
    pub fn leader(&self) -> Result<Node> {
        let address = leader_address(&self.namesrv)?;
        let found = self.nodes()?.into_iter().find(|n| n.groups.get(GROUP) == Some(&address));
        found.with_context(|| format!("the route names {address}, which is not a node of the cluster"))
    }

    /// A node that does not lead.
    pub fn follower(&self) -> Result<Node> {
        let leader = self.leader()?.id;
        self.nodes()?.into_iter().find(|n| n.id != leader).context("a cluster of one node has no follower")
    }

    /// Returns, by node id, the broker names that each node leads according to the name server.
    pub fn led(&self) -> Result<BTreeMap<u64, Vec<String>>> {
        let info = cluster_info(&self.namesrv)?;
        let mut led = BTreeMap::new();
        for node in self.nodes()? {
            let own = node.groups.iter().filter(|(name, address)| {
                info["brokerAddrTable"][name.as_str()]["brokerAddrs"]["0"].as_str() == Some(address.as_str())
            });
            led.insert(node.id, own.map(|(name, _)| name.clone()).collect());
        }
        Ok(led)
    }

    /// Waits until each node leads the given number of groups. `wanted` holds (node id, count).
    pub fn await_led(&self, wanted: &[(u64, usize)]) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let led = self.led()?;
            if wanted.iter().all(|(node, count)| led.get(node).is_some_and(|names| names.len() == *count)) {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "leaders are {led:?} after {PATIENCE:?}, wanted {wanted:?}");
            std::thread::sleep(POLL);
        }
    }

    /// Returns the pids of the name servers; 0 for one that is not running.
    pub fn namesrv_pids(&self) -> Result<Vec<u32>> {
        Ok(self.file()?.namesrv_pids)
    }

    /// Kills name server `n` (counted from 1) with SIGKILL and waits until its process is gone.
    pub fn kill_namesrv(&self, n: usize) -> Result<()> {
        let pid = *self.namesrv_pids()?.get(n - 1).with_context(|| format!("there is no name server {n}"))?;
        signal(pid, Signal::KILL)?;
        await_that(&format!("name server {n} (pid {pid}) ends"), PATIENCE, || Ok(!alive(pid)?)).map(drop)
    }

    /// Restarts the stopped name server `n`.
    pub fn restart_namesrv(&self, n: usize) -> Result<()> {
        let mut command = Command::new(&self.program);
        let command = command.args(["dev", "restart-namesrv", &n.to_string(), "--dir"]).arg(&self.dir);
        let output = program::output(command)?;
        ensure!(output.status.success(), "cannot restart name server {n}: {}", program::words(&output));
        Ok(())
    }

    /// Broker names of all groups.
    pub fn brokers(&self) -> Result<Vec<String>> {
        let names: BTreeSet<String> = self.nodes()?.into_iter().flat_map(|node| node.groups.into_keys()).collect();
        Ok(names.into_iter().collect())
    }

    /// Waits until this broker name has a leader that serves requests, and returns its address.
    pub fn await_leading(&self, broker: &str) -> Result<String> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match leading_address(&self.namesrv, broker).and_then(|address| serves(&address).map(|()| address)) {
                Ok(address) => return Ok(address),
                Err(e) => ensure!(Instant::now() < deadline, "no leader of {broker} within {PATIENCE:?}: {e:#}"),
            }
            std::thread::sleep(POLL);
        }
    }

    /// Waits until the first group has a serving leader other than node `not`.
    pub fn await_leader(&self, not: Option<u64>) -> Result<Node> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let why = match self.leader() {
                Ok(node) if Some(node.id) == not => format!("node {} still leads by the route", node.id),
                Ok(node) => match serves(node.address()) {
                    Ok(()) => return Ok(node),
                    Err(e) => format!("node {}: {e:#}", node.id),
                },
                Err(e) => format!("{e:#}"),
            };
            ensure!(Instant::now() < deadline, "no leader within {PATIENCE:?}: {why}");
            std::thread::sleep(POLL);
        }
    }

    /// Kills a node with SIGKILL and waits until its process is gone.
    pub fn kill(&self, id: u64) -> Result<()> {
        let node = self.node(id)?;
        signal(node.pid, Signal::KILL)?;
        self.await_end(&node)
    }

    /// Sends SIGTERM to a node and waits until its process is gone.
    pub fn terminate(&self, id: u64) -> Result<()> {
        let node = self.node(id)?;
        signal(node.pid, Signal::TERM)?;
        self.await_end(&node)
    }

    /// Kills the leader with SIGKILL, waits for a new leader, and restarts the killed node.
    pub fn fail_over(&self) -> Result<()> {
        let dead = self.await_leader(None)?;
        self.kill(dead.id)?;
        self.await_leader(Some(dead.id))?;
        self.restart(dead.id).map(drop)
    }

    /// Waits until the process `node.pid` is gone.
    pub fn await_end(&self, node: &Node) -> Result<()> {
        let what = format!("node {} (pid {}) ends", node.id, node.pid);
        await_that(&what, PATIENCE, || Ok(!alive(node.pid)?)).map(drop)
    }

    /// Restarts a stopped node.
    pub fn restart(&self, id: u64) -> Result<Node> {
        let output = self.restart_output(id)?;
        ensure!(output.status.success(), "cannot restart node {id}: {}", program::words(&output));
        self.node(id)
    }

    /// Tries to start a stopped node and returns the command's output.
    pub fn restart_output(&self, id: u64) -> Result<Output> {
        let mut command = Command::new(&self.program);
        program::output(command.args(["dev", "restart-node", &id.to_string(), "--dir"]).arg(&self.dir))
    }

    /// Adds a node and waits until it runs. A cluster with `--balance` then moves replicas to it.
    pub fn add_node(&self) -> Result<Node> {
        program::run(Command::new(&self.program).args(["dev", "add-node", "--dir"]).arg(&self.dir))?;
        self.nodes()?.pop().context("the cluster has no node")
    }

    /// Stops a node permanently. A cluster with `--balance` first moves the node's replicas away.
    pub fn remove_node(&self, id: u64) -> Result<()> {
        let mut command = Command::new(&self.program);
        program::run(command.args(["dev", "remove-node", &id.to_string(), "--dir"]).arg(&self.dir)).map(drop)
    }

    /// Stops the cluster by SIGTERM and waits; an exit status other than 0 is an error. The data
    /// stays.
    pub fn stop(&mut self) -> Result<()> {
        signal(self.dev.id(), Signal::TERM)?;
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.dev.try_wait()? {
                ensure!(status.success(), "ledgermq dev ended with {status} on SIGTERM");
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "ledgermq dev did not stop within {PATIENCE:?} of SIGTERM");
            std::thread::sleep(POLL);
        }
    }

    /// Returns the log output of a node's process.
    pub fn log(&self, id: u64) -> Result<String> {
        let path = self.dir.join(format!("node-{id}/broker.log"));
        let bytes = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Kill the supervisor `ledgermq dev`, which also kills the nodes. No clean stop is needed:
        // a test that did not stop its cluster has failed.
        let _ = self.dev.kill();
        let _ = self.dev.wait();
        let nodes = (1..).map(|id| self.dir.join(format!("node-{id}/broker.log"))).take_while(|log| log.is_file());
        let logs: Vec<PathBuf> = std::iter::once(self.dir.join("dev.log")).chain(nodes).collect();
        let panic_in =
            |log: &PathBuf| Some(tail(log, usize::MAX).lines().find(|it| it.contains("panicked"))?.to_owned());
        if let Some(line) = logs.iter().find_map(panic_in) {
            // A node has panicked. Fail the test here, because the other nodes may have masked it.
            // If the test is already panicking, only report it: a second panic would abort the
            // process.
            assert!(std::thread::panicking(), "{BROKEN_PROMISE}: {line}");
            report(&format!("{BROKEN_PROMISE}: {line}"));
        }
        if std::thread::panicking() {
            report(&format!("the longest stall of this machine was {:?}", self.gauge.worst_stall()));
            for log in &logs {
                report(&format!("--- {}\n{}", log.display(), tail(log, 30)));
            }
            if std::env::var_os("LEDGERMQ_TEST_KEEP").is_some()
                && let Some(folder) = self._folder.take()
            {
                report(&format!("kept {}", folder.keep().display()));
            }
        }
    }
}

/// Announces a drill to the `ledgermq dev` in `dir`. Every release knows this request.
fn begin_drill(dir: &Path) -> Result<UnixStream> {
    // The path of a socket has at most 107 bytes.
    let folder = File::open(dir)?;
    let mut stream = UnixStream::connect(format!("/proc/self/fd/{}/dev.sock", folder.as_raw_fd()))?;
    stream.write_all(b"{\"op\":\"drill\"}\n")?;
    let mut reply = [0; 7];
    stream.read_exact(&mut reply)?;
    ensure!(reply == *b"\"done\"\n", "ledgermq dev refuses a drill");
    Ok(stream)
}

/// Prints a line to the test's output (stderr).
#[allow(clippy::print_stderr, reason = "a test's output is its report")]
pub fn report(words: &str) {
    eprintln!("{words}");
}

/// Returns the last lines of a file, or the error from reading it.
pub(crate) fn tail(path: &Path, lines: usize) -> String {
    match std::fs::read(path) {
        Ok(bytes) => {
            let text = String::from_utf8_lossy(&bytes);
            let all: Vec<&str> = text.lines().collect();
            all[all.len().saturating_sub(lines)..].join("\n")
        }
        Err(e) => format!("{}: {e}", path.display()),
    }
}

/// Address of the leader of the first group, as the name server gives it to every client.
pub fn leader_address(namesrv: &str) -> Result<String> {
    leading_address(namesrv, GROUP)
}

/// Like [`leader_address`], for any broker name.
pub fn leading_address(namesrv: &str, broker: &str) -> Result<String> {
    let info = cluster_info(namesrv)?;
    let address = &info["brokerAddrTable"][broker]["brokerAddrs"]["0"];
    Ok(address.as_str().with_context(|| format!("{broker} has no broker 0 in {info}"))?.to_owned())
}

/// Returns the cluster info from the first name server in the list that responds.
pub(crate) fn cluster_info(namesrvs: &str) -> Result<serde_json::Value> {
    cluster_info_by(namesrvs, Connection::open)
}

/// Returns the cluster info, asked on connections that `open` makes. They decide the time limit.
pub fn cluster_info_by(namesrvs: &str, open: fn(&str) -> Result<Connection>) -> Result<serde_json::Value> {
    let mut last = anyhow::anyhow!("no name server was given");
    for namesrv in namesrvs.split(';') {
        match open(namesrv).and_then(ask_cluster_info) {
            Ok(info) => return Ok(info),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn ask_cluster_info(mut namesrv: Connection) -> Result<serde_json::Value> {
    let answer = namesrv.call(code::CLUSTER_INFO, &[], &[])?.success("cluster info")?;
    // RocketMQ's own name server writes broker ids without quotes; these tests can be run against
    // it too.
    let mut text = String::from_utf8(answer.body).context("the cluster info is not UTF-8")?;
    for id in 0..10 {
        for before in ['{', ','] {
            text = text.replace(&format!("{before}{id}:\""), &format!("{before}\"{id}\":\""));
        }
    }
    serde_json::from_str(&text).context("the cluster info is not JSON")
}

/// Checks that the broker at `address` is a serving leader, using a read that only a leader
/// answers.
pub(crate) fn serves(address: &str) -> Result<()> {
    let fields = [("topic", "TBW102".to_owned()), ("queueId", "0".to_owned())];
    let answer = Connection::open_impatient(address)?.call(code::MAX_OFFSET, &fields, &[])?;
    ensure!(answer.code == 0, "code {}, {}", answer.code, answer.remark);
    Ok(())
}

/// Sends a signal to a process that this test started.
pub fn signal(pid: u32, signal: Signal) -> Result<()> {
    let pid = Pid::from_raw(pid as i32).context("a process that does not run has no pid")?;
    kill_process(pid, signal).with_context(|| format!("cannot signal pid {}", pid.as_raw_nonzero()))
}

/// Whether a process is running. A zombie does not count.
pub fn alive(pid: u32) -> Result<bool> {
    match std::fs::read_to_string(format!("/proc/{pid}/stat")) {
        Ok(stat) => {
            // In `/proc/<pid>/stat`, the process name, in parentheses, may contain anything. The
            // state follows it, and the thread count is the 17th field after that. A process whose
            // main thread has exited keeps its files and locks while any other thread remains.
            let mut fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
            let ended = fields.next() == Some("Z");
            let threads: Option<u32> = fields.nth(16).and_then(|n| n.parse().ok());
            Ok(!(ended && threads.is_some_and(|threads| threads <= 1)))
        }
        Err(e) if matches!(e.kind(), std::io::ErrorKind::NotFound) => Ok(false),
        // The process ended between opening and reading its file in `/proc`.
        Err(e) if e.raw_os_error() == Some(3) => Ok(false),
        Err(e) => Err(e).with_context(|| format!("cannot look at pid {pid}")),
    }
}
