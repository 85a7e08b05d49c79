//! A site of "machines" on loopback. Each machine has a folder with a seeded config, and a node
//! that the test starts and kills by hand.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result, ensure};
use ledgermq_tests::alone::{self, Alone};
use ledgermq_tests::cluster::{PATIENCE, await_that, claim_port_ranges, claim_ports, http_get, signal};
use ledgermq_tests::program;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

/// The number under which the name server is started and logged.
pub(super) const NAMESRV: u16 = 0;

/// The password of the first user, `admin`.
pub(super) const PASSWORD: &str = "the first password";

/// The highest number of a machine.
pub(super) const MACHINES_MAX: u16 = 12;

pub(super) struct Site {
    /// The running processes, by machine.
    processes: BTreeMap<u16, Child>,
    base_port: u16,
    /// Whether each machine has an IP address of its own. Otherwise its ports tell it from others.
    has_hosts: bool,
    dir: TempDir,
    _claims: Vec<Alone>,
}

impl Site {
    /// Creates a site with a cluster secret and a first password, and no machine.
    pub(super) fn new() -> Result<Site> {
        let (shared, (base_port, ports)) = (alone::share()?, claim_ports()?);
        Site::create(base_port, false, vec![shared, ports])
    }

    /// Creates a site for up to [`MACHINES_MAX`] machines with 16 replicas each. No other test runs
    /// a cluster meanwhile.
    pub(super) fn large() -> Result<Site> {
        let (held, (base_port, mut claims)) = (alone::hold()?, claim_port_ranges(2)?);
        claims.push(held);
        Site::create(base_port, true, claims)
    }

    /// Creates a further site of a test that has one: the same secret, and other ports.
    pub(super) fn another() -> Result<Site> {
        let (base_port, ports) = claim_ports()?;
        Site::create(base_port, false, vec![ports])
    }

    fn create(base_port: u16, has_hosts: bool, claims: Vec<Alone>) -> Result<Site> {
        let dir = tempfile::Builder::new().prefix("ledgermq-test-").tempdir()?;
        fs::write(dir.path().join("secret"), "a secret of more than twenty-four bytes\n")?;
        fs::write(dir.path().join("password"), format!("{PASSWORD}\n"))?;
        Ok(Site { processes: BTreeMap::new(), base_port, has_hosts, dir, _claims: claims })
    }

    /// Creates a site on which the machines 1 to 3 have founded a cluster with these further
    /// config `lines`.
    pub(super) fn founded(lines: &str) -> Result<Site> {
        let mut site = Site::new()?;
        for machine in 1..=3 {
            site.configure(machine, &[1, 2, 3], lines)?;
            site.start(machine)?;
        }
        site.start_namesrv(Some(1))?;
        site.await_whole()?;
        Ok(site)
    }

    pub(super) fn path(&self, machine: u16, name: &str) -> PathBuf {
        self.dir.path().join(machine.to_string()).join(name)
    }

    pub(super) fn config(&self, machine: u16) -> String {
        self.path(machine, "node.toml").display().to_string()
    }

    pub(super) fn client(&self, machine: u16, group: u16) -> String {
        self.address_on(machine, 10 * group, 0)
    }

    pub(super) fn raft(&self, machine: u16) -> String {
        self.address_on(machine, 50, 1)
    }

    pub(super) fn http(&self, machine: u16) -> String {
        self.address_on(machine, 60, 1)
    }

    pub(super) fn host(&self, machine: u16) -> String {
        if self.has_hosts { format!("127.0.1.{machine}") } else { "127.0.0.1".to_owned() }
    }

    pub(super) fn namesrv(&self) -> String {
        self.address(70)
    }

    /// A machine's number is the last digit of its ports. On a host of its own, `digit` is.
    fn address_on(&self, machine: u16, offset: u16, digit: u16) -> String {
        let shift = if self.has_hosts { digit } else { machine };
        format!("{}:{}", self.host(machine), self.base_port + offset + shift)
    }

    fn address(&self, offset: u16) -> String {
        format!("127.0.0.1:{}", self.base_port + offset)
    }

    /// Writes a machine's config: the six lines, the ports that machines on one address need, and
    /// `lines`, whose top-level keys replace the others.
    pub(super) fn configure(&self, machine: u16, seeds: &[u16], lines: &str) -> Result<()> {
        let seeds: Vec<String> = seeds.iter().map(|seed| self.raft(*seed)).collect();
        let (root, namesrv) = (self.dir.path().display(), self.namesrv());
        let (listen, raft, http) = (self.client(machine, 0), self.raft(machine), self.http(machine));
        let mut keys: toml::Table = format!(
            "name = 'mq-{machine}'\ncluster = 'prod'\nseeds = {seeds:?}\ndata_dir = '{root}/{machine}/data'\n\
             cluster_secret_file = '{root}/secret'\nacl.first_password_file = '{root}/password'\n\
             listen = '{listen}'\nraft_listen = '{raft}'\nhttp_listen = '{http}'\nnamesrv = ['{namesrv}']\n\
             grpc.enabled = false\nvip_channel = false\nsegment_bytes = '1MiB'\ndrain_linger_ms = 0"
        )
        .parse()?;
        keys.extend(lines.parse::<toml::Table>()?);
        fs::create_dir_all(self.path(machine, ""))?;
        Ok(fs::write(self.config(machine), keys.to_string())?)
    }

    pub(super) fn start(&mut self, machine: u16) -> Result<()> {
        self.start_with(machine, &[])
    }

    /// Starts a machine's node with these environment variables, and with an empty log.
    pub(super) fn start_with(&mut self, machine: u16, variables: &[(&str, &str)]) -> Result<()> {
        let mut command = program::tied(&program::ledgermq()?)?;
        self.spawn(machine, command.args(["broker", "-c", &self.config(machine)]).envs(variables.iter().copied()))
    }

    /// Starts the name server, with the settings of a machine's node if one is named.
    pub(super) fn start_namesrv(&mut self, beside: Option<u16>) -> Result<()> {
        let mut command = program::tied(&program::ledgermq()?)?;
        command.args(["namesrv", "--listen", &self.namesrv(), "--http-listen", &self.address(71)]);
        command.args(beside.map(|machine| format!("--node-config={}", self.config(machine))));
        fs::create_dir_all(self.path(NAMESRV, ""))?;
        self.spawn(NAMESRV, &mut command)
    }

    fn spawn(&mut self, machine: u16, command: &mut Command) -> Result<()> {
        ensure!(!self.processes.contains_key(&machine), "machine {machine} runs already");
        let log = File::create(self.path(machine, "log"))?;
        let child = command.env("NO_COLOR", "1").stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        self.processes.insert(machine, child);
        Ok(())
    }

    pub(super) fn kill(&mut self, machine: u16) -> Result<()> {
        self.end(machine, Signal::KILL).map(drop)
    }

    pub(super) fn end(&mut self, machine: u16, with: Signal) -> Result<ExitStatus> {
        signal(self.processes.get(&machine).context("the machine does not run")?.id(), with)?;
        self.await_exit(machine)
    }

    fn await_exit(&mut self, machine: u16) -> Result<ExitStatus> {
        let child = self.processes.get_mut(&machine).context("the machine does not run")?;
        await_that("the process ends", PATIENCE, || Ok(child.try_wait()?.is_some()))?;
        Ok(self.processes.remove(&machine).expect("just seen").wait()?)
    }

    /// Starts a node that must refuse to run, in a sentence with these `words`.
    pub(super) fn expect_refusal(&mut self, machine: u16, words: &str) -> Result<()> {
        self.start(machine)?;
        let (status, log) = (self.await_exit(machine)?, self.log(machine));
        ensure!(status.code() == Some(1) && log.contains(words), "expected {words:?}, got {status}: {log}");
        Ok(())
    }

    /// Kills a machine's node as soon as the file `name` of that machine exists.
    pub(super) fn kill_at(&mut self, machine: u16, name: &str) -> Result<()> {
        await_that(name, PATIENCE, || {
            // A step of the birth takes less time than the pause between two polls.
            Ok((0..10_000).any(|_| self.has(machine, name)))
        })?;
        self.kill(machine)
    }

    pub(super) fn has(&self, machine: u16, name: &str) -> bool {
        self.path(machine, name).metadata().is_ok()
    }

    pub(super) fn log(&self, machine: u16) -> String {
        fs::read_to_string(self.path(machine, "log")).unwrap_or_default()
    }

    pub(super) fn await_log(&self, machine: u16, words: &str) -> Result<()> {
        await_that(&format!("{machine} logs {words:?}"), PATIENCE, || Ok(self.log(machine).contains(words))).map(drop)
    }

    /// Waits until a node logs `words` as its reason to wait, and shows them on `/readyz`. Checks
    /// that the node is alive and in no cluster. Returns the page.
    pub(super) fn await_waiting(&self, machine: u16, words: &str) -> Result<String> {
        self.await_log(machine, words)?;
        let mut page = String::new();
        await_that(&format!("/readyz of {machine} says {words:?}"), PATIENCE, || {
            page = self.page(machine, "/readyz")?;
            Ok(page.contains(words))
        })?;
        ensure!(page.starts_with("HTTP/1.1 503"), "{page}");
        ensure!(self.page(machine, "/healthz")?.starts_with("HTTP/1.1 200"), "a waiting node must count as alive");
        ensure!(
            !self.has(machine, "data/identity.toml") && !self.has(machine, "data/broker-a"),
            "{machine} has a replica"
        );
        Ok(page)
    }

    /// Waits until the name server lists these groups at the same time.
    pub(super) fn await_listed(&self, groups: &[&str]) -> Result<()> {
        let lists_all = |page: String| groups.iter().all(|group| page.contains(&format!("broker_name=\"{group}\"")));
        let is_listed = || Ok(http_get(&self.address(71), "/metrics").is_ok_and(lists_all));
        await_that(&format!("the name server lists {groups:?}"), PATIENCE, is_listed).map(drop)
    }

    fn page(&self, machine: u16, path: &str) -> Result<String> {
        http_get(&self.http(machine), path)
    }

    /// Returns a command of the program that acts as the first user.
    pub(super) fn command(&self, words: &[&str]) -> Result<Command> {
        let mut command = Command::new(program::ledgermq()?);
        command.args(words).env("NAMESRV_ADDR", self.namesrv()).current_dir(self.dir.path());
        command.env("LEDGERMQ_USER", "admin").env("LEDGERMQ_PASSWORD_FILE", self.dir.path().join("password"));
        Ok(command)
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(super) fn run(&self, words: &[&str]) -> Result<String> {
        Ok(String::from_utf8(program::run(&mut self.command(words)?)?.stdout)?)
    }

    /// Runs a command that must fail, and returns all its output.
    pub(super) fn fail(&self, words: &[&str]) -> Result<String> {
        let output = program::output(&mut self.command(words)?)?;
        ensure!(output.status.code() == Some(1), "{words:?} ended with {}: {}", output.status, program::words(&output));
        Ok(program::words(&output))
    }

    /// Waits until every member of every group runs and has caught up.
    pub(super) fn await_whole(&self) -> Result<()> {
        self.run(&["admin", "health", "--all-members", "--wait", &PATIENCE.as_secs().to_string()]).map(drop)
    }

    /// Returns the status of each group's leader, by group.
    pub(super) fn leaders(&self) -> Result<BTreeMap<String, Value>> {
        let replicas: Vec<Value> = serde_json::from_str(&self.run(&["admin", "raft", "status", "--json"])?)?;
        let leaders = replicas.into_iter().filter(|replica| replica["role"] == "leader");
        Ok(leaders.map(|leader| (leader["brokerName"].as_str().unwrap().to_owned(), leader)).collect())
    }

    /// Waits until the `key` of the leaders' status has these values, in the order of the groups.
    pub(super) fn await_leaders(&self, key: &str, expected: Value) -> Result<()> {
        let now = || self.leaders().map(|leaders| Value::from_iter(leaders.values().map(|it| it[key].clone())));
        let seen = await_that(&format!("{key} is {expected}"), PATIENCE, || Ok(now().is_ok_and(|now| now == expected)));
        seen.map(drop).with_context(|| format!("it is {:?}", now()))
    }

    pub(super) fn send(&self, body: &str) -> Result<()> {
        self.run(&["produce", "-t", "Orders", body]).map(drop)
    }

    /// Waits until a consumer gets all these messages.
    pub(super) fn await_stored(&self, bodies: &[&str]) -> Result<()> {
        let has_all = |read: String| bodies.iter().all(|body| read.contains(body));
        await_that("all messages are read", PATIENCE, || Ok(self.run(&["consume", "-t", "Orders"]).is_ok_and(has_all)))
            .map(drop)
    }

    pub(super) fn cluster_id(&self, machine: u16) -> Result<String> {
        let identity: toml::Table = fs::read_to_string(self.path(machine, "data/identity.toml"))?.parse()?;
        Ok(identity["cluster_id"].as_str().context("the id is no text")?.to_owned())
    }

    /// Kills a node, and deletes its data folder.
    pub(super) fn lose_disk(&mut self, machine: u16) -> Result<()> {
        self.kill(machine)?;
        Ok(fs::remove_dir_all(self.path(machine, "data"))?)
    }

    /// Kills a node, and deletes its data folder and its mark.
    pub(super) fn lose_machine(&mut self, machine: u16) -> Result<()> {
        self.lose_disk(machine)?;
        Ok(fs::remove_file(self.path(machine, "node.toml.born"))?)
    }

    /// Hides a stopped node's data folder.
    pub(super) fn unmount(&self, machine: u16) -> Result<()> {
        Ok(fs::rename(self.path(machine, "data"), self.path(machine, "disk"))?)
    }

    /// Puts the hidden data folder in the place of the present one in one step, as a mount does.
    pub(super) fn mount(&self, machine: u16) -> Result<()> {
        use rustix::fs::{CWD, RenameFlags, renameat_with};
        renameat_with(CWD, self.path(machine, "disk"), CWD, self.path(machine, "data"), RenameFlags::EXCHANGE)?;
        Ok(fs::remove_dir_all(self.path(machine, "disk"))?)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for child in self.processes.values_mut() {
            let _ = (child.kill(), child.wait());
        }
        // The test runner shows this output only if the test has failed.
        for machine in (0..=MACHINES_MAX).filter(|machine| self.has(*machine, "log")) {
            println!("--- log of machine {machine}:\n{}", self.log(machine));
        }
    }
}
