//! The launcher of test clusters. A site is a set of machines in network namespaces, with the
//! configs and the ports of docs/deployment.md.
//!
//! [`Site::start`] gives what users run: three seeds with a name server each, three Raft groups and
//! users. All methods take `&self`, so several threads can strike one site at the same time.

mod starter;
mod steps;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use self::starter::Starter;
pub use self::steps::{client_address, http_address, raft_address};
use crate::alone::{self, Alone};
use crate::checker::BROKEN_PROMISE;
use crate::cluster::{await_that, report, signal, tail};
use crate::network::{self, Network};
use crate::peer::START_PATIENCE;
use crate::program;
use crate::user::{Registration, User};

/// The seeds of a site, unless the test chooses others.
pub const SEEDS: [u8; 3] = [1, 2, 3];

/// The name of the first user. [`User::named`] has the password.
pub const ADMIN: &str = "admin";

/// The default port of a name server.
const NAMESRV_PORT: u16 = 9_876;

/// The first port above all default ports of a node.
const PORTS_END: u16 = 14_000;

/// A program of one machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// `ledgermq namesrv`.
    Namesrv,
    /// `ledgermq broker`.
    Node,
    /// Another program, such as HAProxy, with the name of its log.
    Other(&'static str),
}

impl Service {
    fn name(self) -> &'static str {
        match self {
            Service::Namesrv => "namesrv",
            Service::Node => "node",
            Service::Other(name) => name,
        }
    }
}

/// The parts that the sites of one test share.
#[derive(Debug)]
struct Ground {
    network: Arc<Network>,
    starter: Starter,
    _super_user: Registration,
    _alone: Alone,
}

/// The machines of one cluster. The first site of a test moves the calling thread to the clients'
/// machine.
#[derive(Debug)]
pub struct Site {
    seeds: Vec<u8>,
    processes: Mutex<BTreeMap<(u8, Service), Child>>,
    /// The length of each service's log at its latest start.
    log_starts: Mutex<BTreeMap<(u8, Service), usize>>,
    /// Whether the end of the site prints the logs also without a panic.
    shows_logs: bool,
    folder: TempDir,
    ground: Arc<Ground>,
}

impl Site {
    /// Founds the usual cluster, and waits until it is whole.
    pub fn start() -> Result<Site> {
        let site = Site::empty(3)?;
        site.found("")?;
        Ok(site)
    }

    /// Lets the seeds of an empty site found a cluster, and waits until it is whole. Each config
    /// gets these further `lines`.
    pub fn found(&self, lines: &str) -> Result<()> {
        for &seed in &self.seeds {
            self.configure(seed, lines)?;
            self.start_node(seed)?;
        }
        self.start_namesrvs()?;
        self.await_whole()
    }

    /// Creates the machines 1 to `machine_count`, without configs and processes.
    pub fn empty(machine_count: u8) -> Result<Site> {
        // A first build may download, which the namespaces cannot.
        program::ledgermq()?;
        let alone = alone::share()?;
        let network = Arc::new(Network::new(machine_count)?);
        let ground = Ground {
            network,
            starter: Starter::new(),
            _super_user: Registration::new(NAMESRV_PORT..PORTS_END, User::named(ADMIN)),
            _alone: alone,
        };
        Site::on(Arc::new(ground), &SEEDS)
    }

    /// Creates an empty site with other seeds in the same network, and with the same secret.
    pub fn beside(&self, seeds: &[u8]) -> Result<Site> {
        let mut site = Site::on(Arc::clone(&self.ground), seeds)?;
        site.shows_logs = self.shows_logs;
        Ok(site)
    }

    /// Gives an empty site other seeds.
    pub fn with_seeds(mut self, seeds: &[u8]) -> Site {
        self.seeds = seeds.to_vec();
        self
    }

    /// Makes the site print its logs at its end. A test that returns its error needs this, because
    /// the site notices only a panic.
    pub fn with_logs_shown(mut self) -> Site {
        self.shows_logs = true;
        self
    }

    fn on(ground: Arc<Ground>, seeds: &[u8]) -> Result<Site> {
        let folder = tempfile::Builder::new().prefix("ledgermq-test-").tempdir()?;
        fs::write(folder.path().join("cluster-secret"), "the secret of all test machines")?;
        fs::write(folder.path().join("admin-password"), User::named(ADMIN).password)?;
        Ok(Site {
            seeds: seeds.to_vec(),
            processes: Mutex::default(),
            log_starts: Mutex::default(),
            shows_logs: false,
            folder,
            ground,
        })
    }

    /// Returns the network between the machines.
    pub fn network(&self) -> &Network {
        &self.ground.network
    }

    pub(crate) fn shared_network(&self) -> Arc<Network> {
        Arc::clone(&self.ground.network)
    }

    /// Returns the machines that found the cluster and run its name servers.
    pub fn seeds(&self) -> &[u8] {
        &self.seeds
    }

    /// Returns the folder of all files, which the clients may use too.
    pub fn dir(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the path of a machine's file.
    pub fn path(&self, machine: u8, name: &str) -> PathBuf {
        self.dir().join(format!("machine-{machine}")).join(name)
    }

    /// Returns the path of a machine's config.
    pub fn config(&self, machine: u8) -> String {
        self.path(machine, "node.toml").display().to_string()
    }

    /// Returns the name servers, as official clients write them.
    pub fn namesrvs(&self) -> String {
        let addresses = self.seeds.iter().map(|seed| format!("{}:{NAMESRV_PORT}", network::address(*seed)));
        Vec::from_iter(addresses).join(";")
    }

    /// Writes a machine's config: the manual's lines, small segments, and `lines`. A top-level key
    /// of `lines` replaces the usual value.
    pub fn configure(&self, machine: u8, lines: &str) -> Result<()> {
        self.configure_with_seeds(machine, &self.seeds, lines)
    }

    /// Like [`Site::configure`], for a node with seeds of its own. The node still registers with
    /// the site's name servers.
    pub fn configure_with_seeds(&self, machine: u8, seeds: &[u8], lines: &str) -> Result<()> {
        let hosts = Vec::from_iter(seeds.iter().map(|seed| network::address(*seed).to_string()));
        let dir = self.dir().display();
        let data = self.path(machine, "data");
        let mut keys: toml::Table = format!(
            "name = 'mq-{machine}'\ncluster = 'prod'\nseeds = {hosts:?}\ndata_dir = {data:?}\n\
             cluster_secret_file = '{dir}/cluster-secret'\nacl.first_password_file = '{dir}/admin-password'\n\
             segment_bytes = '4MiB'"
        )
        .parse()?;
        if seeds != self.seeds {
            keys.insert("namesrv".to_owned(), Vec::from_iter(self.namesrvs().split(';')).into());
        }
        if !seeds.contains(&machine) {
            keys.insert("advertise".to_owned(), network::address(machine).to_string().into());
        }
        keys.extend(lines.parse::<toml::Table>()?);
        fs::create_dir_all(self.path(machine, ""))?;
        Ok(fs::write(self.config(machine), keys.to_string())?)
    }

    /// Starts a machine's node with the program under test.
    pub fn start_node(&self, machine: u8) -> Result<()> {
        self.start_node_of(machine, &program::ledgermq()?, &[])
    }

    /// Starts a machine's node with the program `ledgermq`, and with further options.
    pub fn start_node_of(&self, machine: u8, ledgermq: &Path, options: &[&str]) -> Result<()> {
        let mut command = program::tied(ledgermq)?;
        self.start_service(machine, Service::Node, command.args(["broker", "-c", &self.config(machine)]).args(options))
    }

    /// Starts a machine's node with these environment variables.
    pub fn start_node_with(&self, machine: u8, variables: &[(&str, &str)]) -> Result<()> {
        let mut command = program::tied(&program::ledgermq()?)?;
        command.args(["broker", "-c", &self.config(machine)]).envs(variables.iter().copied());
        self.start_service(machine, Service::Node, &command)
    }

    /// Starts the name server of each seed, with that seed's config.
    pub fn start_namesrvs(&self) -> Result<()> {
        self.seeds.iter().try_for_each(|seed| self.start_namesrv(*seed))
    }

    /// Starts the name server of each seed, with these options in place of the seed's config.
    pub fn start_namesrvs_with(&self, options: &[&str]) -> Result<()> {
        let mut command = program::tied(&program::ledgermq()?)?;
        command.arg("namesrv").args(options);
        self.seeds.iter().try_for_each(|seed| self.start_service(*seed, Service::Namesrv, &command))
    }

    /// Starts a machine's name server with the program under test.
    pub fn start_namesrv(&self, machine: u8) -> Result<()> {
        self.start_namesrv_of(machine, &program::ledgermq()?)
    }

    /// Starts a machine's name server with the program `ledgermq`.
    pub fn start_namesrv_of(&self, machine: u8, ledgermq: &Path) -> Result<()> {
        let mut command = program::tied(ledgermq)?;
        self.start_service(machine, Service::Namesrv, command.args(["namesrv", "--node-config", &self.config(machine)]))
    }

    /// Runs a [tied](program::tied) command on a machine, and appends its output to the service's
    /// log.
    pub fn start_service(&self, machine: u8, service: Service, command: &Command) -> Result<()> {
        let mut processes = self.processes();
        ensure!(!processes.contains_key(&(machine, service)), "the {} of machine {machine} runs", service.name());
        fs::create_dir_all(self.path(machine, ""))?;
        let log = File::options().create(true).append(true).open(self.log_path(machine, service))?;
        let log_start = usize::try_from(log.metadata()?.len())?;
        self.log_starts.lock().unwrap_or_else(PoisonError::into_inner).insert((machine, service), log_start);
        let mut command = self.network().on(machine, command);
        command.env("NO_COLOR", "1").stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        processes.insert((machine, service), self.ground.starter.spawn(command)?);
        Ok(())
    }

    /// Whether a service was started, and its end has not been [collected](Site::collect) yet.
    pub fn is_started(&self, machine: u8, service: Service) -> bool {
        self.processes().contains_key(&(machine, service))
    }

    /// Sends a signal to a service. Returns false if the service is not started.
    pub fn signal(&self, machine: u8, service: Service, with: Signal) -> Result<bool> {
        // The lock keeps other threads from collecting the process, which would free its pid.
        match self.processes().get(&(machine, service)) {
            Some(child) => signal(child.id(), with).map(|()| true),
            None => Ok(false),
        }
    }

    /// Returns the status of a service that has ended, once. The service can then start again.
    pub fn collect(&self, machine: u8, service: Service) -> Result<Option<ExitStatus>> {
        let mut processes = self.processes();
        let Some(child) = processes.get_mut(&(machine, service)) else { return Ok(None) };
        let status = child.try_wait()?;
        if status.is_some() {
            processes.remove(&(machine, service));
        }
        Ok(status)
    }

    /// Waits until a service has ended. Returns its status, unless another thread has collected it.
    pub fn await_end(&self, machine: u8, service: Service) -> Result<Option<ExitStatus>> {
        let mut status = None;
        await_that(&format!("the {} of machine {machine} ends", service.name()), START_PATIENCE, || {
            status = self.collect(machine, service)?;
            Ok(status.is_some() || !self.is_started(machine, service))
        })?;
        Ok(status)
    }

    /// Ends a service with a signal. Returns its status as [`Site::await_end`] does.
    pub fn end(&self, machine: u8, service: Service, with: Signal) -> Result<Option<ExitStatus>> {
        self.signal(machine, service, with)?;
        self.await_end(machine, service)
    }

    /// Returns a command of the program under test, which acts as the first user in the site's
    /// folder.
    pub fn command(&self, words: &[&str]) -> Result<Command> {
        let mut command = program::tied(&program::ledgermq()?)?;
        command.args(words).env("NAMESRV_ADDR", self.namesrvs()).envs(User::named(ADMIN).variables());
        command.env("NO_COLOR", "1").current_dir(self.dir());
        Ok(command)
    }

    /// Runs `ledgermq admin`, which must succeed. Returns its standard output.
    pub fn admin(&self, words: &[&str]) -> Result<String> {
        self.run(&[&["admin"], words].concat())
    }

    /// Like [`Site::admin`], with `--json`.
    pub fn admin_json(&self, words: &[&str]) -> Result<Value> {
        let text = self.admin(&[words, &["--json"]].concat())?;
        serde_json::from_str(&text).with_context(|| format!("{words:?} prints no JSON: {text}"))
    }

    /// Creates a Normal user who may use all topics and consumer groups.
    pub fn create_user(&self, user: &User) -> Result<()> {
        let file = self.dir().join(format!("password-of-{}", user.name)).display().to_string();
        fs::write(&file, &user.password)?;
        self.admin(&["user", "create", &user.name, "--new-password-file", &file])?;
        self.admin(&["acl", "allow", &user.name, "Pub,Sub", "Topic:*", "Group:*"]).map(drop)
    }

    /// Waits until every member of every group runs and has caught up.
    pub fn await_whole(&self) -> Result<()> {
        self.admin(&["health", "--all-members", "--wait", "2m"]).map(drop)
    }

    /// Returns the path of the log that all starts of a service have written.
    pub fn log_path(&self, machine: u8, service: Service) -> PathBuf {
        self.path(machine, &format!("{}.log", service.name()))
    }

    /// Returns what a service has logged since its latest start.
    pub fn log(&self, machine: u8, service: Service) -> String {
        let start = self.log_starts.lock().unwrap_or_else(PoisonError::into_inner).get(&(machine, service)).copied();
        let bytes = fs::read(self.log_path(machine, service)).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(start.unwrap_or(0)..).unwrap_or_default()).into_owned()
    }

    /// Returns the last lines of a service's log.
    pub fn log_tail(&self, machine: u8, service: Service, lines: usize) -> String {
        tail(&self.log_path(machine, service), lines)
    }

    /// Returns the paths of all services' logs.
    pub fn logs(&self) -> Result<Vec<PathBuf>> {
        let mut logs = Vec::new();
        for home in fs::read_dir(self.dir())?.flatten().filter(|entry| entry.path().is_dir()) {
            let files = fs::read_dir(home.path())?.flatten().map(|entry| entry.path());
            logs.extend(files.filter(|path| path.extension().is_some_and(|extension| extension == "log")));
        }
        logs.sort();
        Ok(logs)
    }

    /// Fails if a server has panicked, which the other servers may have hidden.
    pub fn check_logs(&self) -> Result<()> {
        for log in self.logs()? {
            let text = tail(&log, usize::MAX);
            let panic = text.lines().find(|line| line.contains("panicked"));
            ensure!(panic.is_none(), "{BROKEN_PROMISE}: {}: {}", log.display(), panic.unwrap_or_default());
        }
        Ok(())
    }

    /// Kills all services.
    pub fn kill_all(&self) {
        for ((_, service), mut child) in std::mem::take(&mut *self.processes()) {
            // A killed keepalived would leave its child process behind.
            let with = if matches!(service, Service::Other(_)) { Signal::TERM } else { Signal::KILL };
            let _ = signal(child.id(), with);
            let _ = child.wait();
        }
    }

    fn processes(&self) -> MutexGuard<'_, BTreeMap<(u8, Service), Child>> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.kill_all();
        if self.shows_logs || std::thread::panicking() {
            for log in self.logs().unwrap_or_default() {
                report(&format!("--- {}\n{}", log.display(), tail(&log, 30)));
            }
        }
        if std::env::var_os("LEDGERMQ_TEST_KEEP").is_some() {
            self.folder.disable_cleanup(true);
            report(&format!("kept {}", self.dir().display()));
        }
    }
}
