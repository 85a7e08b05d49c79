//! Clusters on IPv6, and host names that resolve late or change their address.
//!
//! Each test has a private network with only a loopback device, and a private `/etc/hosts`. The
//! nodes get their whole config from the environment.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};

use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_tests::cluster::{PATIENCE, await_that, signal};
use ledgermq_tests::program;
use rustix::process::Signal;
use tempfile::TempDir;

const PASSWORD: &str = "the-first-password";

/// A private network and mount namespace, with the servers that run in it.
struct Machine {
    dir: TempDir,
    /// The process that keeps the namespaces alive.
    keeper: Child,
    namesrv: &'static str,
    servers: BTreeMap<String, Child>,
}

impl Machine {
    /// Creates the machine. Its commands use the name server at `namesrv`.
    fn new(namesrv: &'static str) -> Machine {
        const SETUP: &str = "mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf && \
                             ip link set lo up && touch ready && exec sleep infinity";
        program::require_root().unwrap();
        program::require("ip", "iproute2").unwrap();
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("hosts"), "").unwrap();
        fs::write(dir.path().join("nsswitch.conf"), "hosts: files\n").unwrap();
        let mut command = program::tied(Path::new("unshare")).unwrap();
        let keeper = command.args(["--net", "--mount", "sh", "-c", SETUP]).current_dir(&dir).spawn().unwrap();
        await_that("the namespaces exist", PATIENCE, || Ok(dir.path().join("ready").try_exists()?)).unwrap();
        Machine { dir, keeper, namesrv, servers: BTreeMap::new() }
    }

    fn command(&self, program: &Path, line: &str) -> Command {
        let mut command = program::tied(Path::new("nsenter")).unwrap();
        command
            .args(["--net", "--mount", "--target", &self.keeper.id().to_string()])
            .arg(program)
            .args(line.split(' '));
        command.env("NAMESRV_ADDR", self.namesrv).env("LEDGERMQ_USER", "admin").env("LEDGERMQ_PASSWORD", PASSWORD);
        command
    }

    fn ip(&self, line: &str) {
        program::run(&mut self.command(Path::new("ip"), line)).unwrap();
    }

    /// Overwrites `/etc/hosts`. The mount follows the file, so the file must not be replaced.
    fn set_hosts(&self, lines: &str) {
        fs::write(self.dir.path().join("hosts"), lines).unwrap();
    }

    /// Starts a server with `settings`, each as a variable's name without `LEDGERMQ_`.
    fn start(&mut self, name: &str, line: &str, settings: &[(&str, &str)]) {
        let mut command = self.command(&program::ledgermq().unwrap(), line);
        command.env("LEDGERMQ_CLUSTER_SECRET", "a-secret-of-more-than-24-bytes");
        command.envs(settings.iter().map(|(name, value)| (format!("LEDGERMQ_{name}"), value)));
        command.stderr(File::create(self.dir.path().join(format!("{name}.log"))).unwrap());
        assert!(self.servers.insert(name.to_owned(), command.spawn().unwrap()).is_none(), "{name} runs already");
    }

    fn start_namesrv(&mut self, listen: &str) {
        self.start("namesrv", "namesrv", &[("NAMESRV_LISTEN", listen), ("NAMESRV_ACL_SECURED", "true")]);
    }

    fn start_node(&mut self, name: &str, seeds: &str, settings: &[(&str, &str)]) {
        let data_dir = self.dir.path().join(name).display().to_string();
        let mark = format!("{data_dir}.born");
        let common = [
            ("NAME", name),
            ("SEEDS", seeds),
            ("NAMESRV", self.namesrv),
            ("DATA_DIR", &data_dir),
            ("BIRTH_MARK_FILE", &mark),
            ("ACL_FIRST_PASSWORD", PASSWORD),
            ("GROUP_COUNT", "1"),
            ("SEGMENT_BYTES", "1MiB"),
        ];
        self.start(name, "broker", &[&common, settings].concat());
    }

    /// Sends a signal to a server. Returns whether the server then exits with success.
    fn end(&mut self, name: &str, how: Signal) -> bool {
        let mut server = self.servers.remove(name).unwrap();
        signal(server.id(), how).unwrap();
        await_that("the server exits", PATIENCE, || Ok(server.try_wait()?.is_some())).unwrap();
        server.wait().unwrap().success()
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(format!("{name}.log"))).unwrap()
    }

    #[track_caller]
    fn await_log(&self, name: &str, part: &str) {
        let logged = await_that(part, PATIENCE, || Ok(self.log(name).contains(part)));
        assert!(logged.is_ok(), "{name} does not log {part:?}:\n{}", self.log(name));
    }

    /// Repeats a `ledgermq` command until it succeeds, and returns its standard output.
    #[track_caller]
    fn ledgermq(&self, line: &str) -> String {
        let (mut command, mut last) = (self.command(&program::ledgermq().unwrap(), line), None);
        let waited = await_that(line, PATIENCE, || Ok(last.insert(program::output(&mut command)?).status.success()));
        let last = last.unwrap();
        let logs = || self.servers.keys().map(|name| format!("{name}:\n{}", self.log(name))).collect::<String>();
        assert!(waited.is_ok(), "{}\n`ledgermq {line}` fails: {}", logs(), program::words(&last));
        String::from_utf8(last.stdout).unwrap()
    }

    /// Sends a message, and returns its offset id with the address in that id.
    fn send(&self, body: &str) -> (String, String) {
        let receipt = self.ledgermq(&format!("produce -t Orders --json {body}"));
        let receipt: serde_json::Value = serde_json::from_str(&receipt).unwrap();
        let id = receipt["offset_id"].as_str().unwrap();
        (id.to_owned(), parse_offset_id(id).unwrap().0.to_string())
    }

    /// Sends messages along the route that the gRPC port at `address` gives.
    fn send_by_grpc(&self, address: &str) {
        self.ledgermq(&format!("bench produce -n {} --grpc={address} -t Grpc --count 9 --no-limits", self.namesrv));
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for process in self.servers.values_mut().chain([&mut self.keeper]) {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

#[test]
fn a_secured_cluster_works_without_ipv4() {
    const SEEDS: &str = "::1,[::1]:11912,[::1]:12912";
    let mut machine = Machine::new("[::1]:9876");
    machine.ip("address delete 127.0.0.1/8 dev lo");
    machine.start_namesrv("[::]:9876");
    for (n, ip) in [(0, "[::1]"), (1, "[::]"), (2, "[::]")] {
        let [clients, raft, http, grpc] = [911, 912, 557, 81].map(|port| format!("{ip}:1{n}{port:03}"));
        let ports = [("LISTEN", &*clients), ("RAFT_LISTEN", &raft), ("HTTP_LISTEN", &http), ("GRPC_LISTEN", &grpc)];
        machine.start_node(&format!("mq-{n}"), SEEDS, &ports);
    }
    machine.ledgermq("admin health --all-members");
    machine.ledgermq("admin health [::1]:11557");
    let (id, host) = machine.send("first");
    assert!(host.starts_with("[::1]:"), "{host}");
    assert!(machine.ledgermq(&format!("admin message show {id} -t Orders")).contains("first"));
    machine.send_by_grpc("[::1]:12081");

    machine.end("mq-0", Signal::KILL);
    assert_ne!(machine.send("second").1, "[::1]:10911");
    let read = machine.ledgermq("consume -t Orders");
    assert!(read.contains("first") && read.contains("second"), "{read}");
}

/// As in Kubernetes, two restarted nodes get each other's address, and their names follow later.
#[test]
fn a_cluster_follows_names_that_resolve_late_and_then_swap() {
    let mut machine = Machine::new("names:9876");
    let start = |machine: &mut Machine, name: &str, host: u8| {
        machine.start_node(name, "mq-1,mq-2,mq-3", &[("LISTEN", &format!("127.0.0.{host}:10911"))]);
    };
    machine.start_namesrv("127.0.0.9:9876");
    for (name, host) in [("mq-1", 11), ("mq-2", 12), ("mq-3", 13)] {
        start(&mut machine, name, host);
    }
    machine.await_log("mq-1", "mq-2:10912");
    machine.set_hosts("127.0.0.11 mq-1\n127.0.0.12 mq-2\n127.0.0.13 mq-3\n");
    machine.await_log("mq-1", "not registered");
    machine.set_hosts("127.0.0.9 names\n127.0.0.11 mq-1\n127.0.0.12 mq-2\n127.0.0.13 mq-3\n");
    machine.ledgermq("admin health --all-members");
    machine.send("first");

    machine.end("mq-2", Signal::KILL);
    machine.end("mq-3", Signal::KILL);
    machine.set_hosts("127.0.0.9 names\n127.0.0.11 mq-1\n");
    machine.await_log("mq-1", "the peer's name does not resolve");
    machine.set_hosts("127.0.0.9 names\n127.0.0.11 mq-1\n127.0.0.12 mq-2\n127.0.0.13 mq-3\n");
    start(&mut machine, "mq-2", 13);
    start(&mut machine, "mq-3", 12);
    machine.await_log("mq-2", "broker node started");
    machine.await_log("mq-3", "broker node started");
    // Wait until both connections of node 1 to each name lead to the wrong node.
    await_that("node 1 has dialled the old addresses", PATIENCE, || {
        let open = program::run(&mut machine.command(Path::new("ss"), "-Htnp state established dport = :10912"))?;
        Ok(program::words(&open).matches(&format!("pid={},", machine.servers["mq-1"].id())).count() >= 4)
    })
    .unwrap();
    machine.set_hosts("127.0.0.9 names\n127.0.0.11 mq-1\n127.0.0.13 mq-2\n127.0.0.12 mq-3\n");
    machine.await_log("mq-1", "the host name has a new address");
    machine.ledgermq("admin health --all-members");
    machine.send("second");
    let read = machine.ledgermq("consume -t Orders");
    assert!(read.contains("first") && read.contains("second"), "{read}");
}

#[test]
fn a_node_waits_for_its_own_name_and_follows_it() {
    let mut machine = Machine::new("127.0.0.1:9876");
    let settings = [("LISTEN", "0.0.0.0:10911"), ("ADVERTISE", "mq-1")];
    machine.start_namesrv("127.0.0.1:9876");
    machine.start_node("mq-1", "127.0.0.1", &settings);
    machine.await_log("mq-1", "waits until its advertised address mq-1:10911 resolves");
    assert!(machine.end("mq-1", Signal::TERM), "{}", machine.log("mq-1"));

    machine.start_node("mq-1", "127.0.0.1", &settings);
    machine.await_log("mq-1", "waits until its advertised address");
    machine.ip("address add 192.0.2.1/32 dev lo");
    machine.set_hosts("192.0.2.1 mq-1\n");
    assert_eq!(machine.send("first").1, "192.0.2.1:10911");

    machine.ip("address add 192.0.2.2/32 dev lo");
    machine.ip("address delete 192.0.2.1/32 dev lo");
    machine.set_hosts("192.0.2.2 mq-1\n");
    machine.await_log("mq-1", "now resolves to 192.0.2.2:10911");
    assert_eq!(machine.send("second").1, "192.0.2.2:10911");
    machine.send_by_grpc("127.0.0.1:8081");
}
