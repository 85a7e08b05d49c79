//! A cluster with sample data for every listing, and the shell that runs the commands under test
//! against it.

use std::io::Read;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that, report};
use ledgermq_tests::program;
use ledgermq_tests::store::TestStore;
use ledgermq_tests::wire::{Answer, Connection, code, send_fields};

use super::facts;
use super::record::Facts;

const FUNCTIONS: &str = r#"
    ledgermq() { "$LEDGERMQ" "$@"; }
    admin() { ledgermq admin --json --yes --namesrv "$NAMESRV" "$@"; }
"#;

pub(super) struct Session {
    pub(super) cluster: Cluster,
    /// Address of a server that reads a request and closes the connection.
    mute: SocketAddr,
    consumer: Option<Child>,
    _store: Option<TestStore>,
}

impl Session {
    /// Starts a cluster, with a copy of the sample configs in the folder of a release's `record`.
    pub(super) fn start(record: &Path) -> Result<Session> {
        // Users need a cluster secret.
        let secret = |_| vec![("LEDGERMQ_CLUSTER_SECRET", "the secret of a cluster in a test".to_owned())];
        let reason = "the records of the first releases were made on this shape";
        let cluster =
            Cluster::builder().groups(1, reason).listed(reason).without_users(reason).variables(secret).start()?;
        Session::over(cluster, None, record)
    }

    /// Like [`Session::start`], for a cluster with seeds, zones, users and a store. The shell acts
    /// as its Super user.
    pub(super) fn start_seeded(record: &Path) -> Result<Session> {
        let store = TestStore::folder()?;
        let options = store.options(&["--zones", "3"]);
        let shape = Cluster::builder().groups(1, "the probes add the second Raft group");
        Session::over(shape.options(&options).start()?, Some(store), record)
    }

    fn over(cluster: Cluster, store: Option<TestStore>, record: &Path) -> Result<Session> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let mut session = Session { cluster, mute: listener.local_addr()?, consumer: None, _store: store };
        std::thread::spawn(move || listener.incoming().flatten().for_each(|mut it| drop(it.read(&mut [0; 4096]))));
        program::run(Command::new("cp").arg("-r").arg(record.join("configs")).arg(session.cluster.dir()))?;
        await_that("the cluster takes the samples", PATIENCE, || {
            Ok(session.fill().inspect_err(|error| report(&format!("{error:#}"))).is_ok())
        })?;
        let follow = "consume --namesrv $NAMESRV --topic orders --group live --follow";
        let mut consumer = session.shell(&format!("exec setpriv --pdeathsig KILL -- \"$LEDGERMQ\" {follow}"))?;
        session.consumer = Some(consumer.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        Ok(session)
    }

    /// Stores samples that no CLI command can create: chosen ids, half and delayed messages, and a
    /// dead letter.
    fn fill(&self) -> Result<()> {
        let create = "admin topic create orders --queues 1 && admin subscription set billing";
        program::run(&mut self.shell(&format!("{create} && admin topic show orders"))?)?;
        let mut leader = Connection::open(self.cluster.await_leader(None)?.address())?;
        let mut send = |properties: &str, sys_flag: &str| -> Result<Answer> {
            let properties = properties.replace('=', "\u{1}").replace(' ', "\u{2}");
            let mut fields = send_fields("shop", "orders", 0, &properties);
            fields.retain(|(name, _)| *name != "f");
            fields.push(("f", sys_flag.to_owned()));
            leader.call(code::SEND_V2, &fields, b"body")?.success("send")
        };
        let plain = send("UNIQ_KEY=PLAIN TAGS=paid KEYS=order-42", "0")?;
        send("UNIQ_KEY=DELAYED DELAY=18", "0")?;
        send("UNIQ_KEY=HALF1 TRAN_MSG=true PGROUP=shop", "4")?;
        send("UNIQ_KEY=HALF2 TRAN_MSG=true PGROUP=shop", "4")?;
        let offset =
            plain.fields.get("msgId").and_then(|id| id.as_str()?.get(16..)).context("the receipt has no offset id")?;
        let offset = u64::from_str_radix(offset, 16)?.to_string();
        let fields = [("offset", offset), ("group", "billing".to_owned()), ("delayLevel", "-1".to_owned())];
        leader.call(RequestCode::CONSUMER_SEND_MSG_BACK, &fields, &[])?.success("send back").map(drop)
    }

    fn shell(&self, line: &str) -> Result<Command> {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{FUNCTIONS}{line}")]).current_dir(self.cluster.dir());
        shell.env("LEDGERMQ", std::path::absolute(program::ledgermq()?)?);
        shell.env("NAMESRV", self.cluster.namesrv()).env("MUTE", self.mute.to_string());
        if self.cluster.credentials().try_exists()? {
            shell.env("LEDGERMQ_CREDENTIALS", self.cluster.credentials());
        }
        // Give the shell the addresses of the nodes. A stopped cluster has none, which is not an
        // error.
        for node in self.cluster.nodes().unwrap_or_default() {
            shell.env(format!("BROKER{}", node.id), node.address()).env(format!("HTTP{}", node.id), &node.http);
        }
        Ok(shell)
    }

    /// Runs a shell line. Returns its exit code, and the shape of its output if that is all JSON.
    pub(super) fn observe(&self, line: &str) -> Result<Facts> {
        let output = program::output(&mut self.shell(line)?)?;
        let values: Result<Vec<serde_json::Value>, _> =
            serde_json::Deserializer::from_slice(&output.stdout).into_iter().collect();
        let mut facts: Facts = values.iter().flatten().flat_map(|value| facts::of_json("", value)).collect();
        facts.insert(format!("exit={}", output.status.code().context("a signal ended the shell")?));
        if !output.status.success() {
            report(&format!("{line}: {}", program::words(&output).lines().next().unwrap_or_default()));
        }
        Ok(facts)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(consumer) = &mut self.consumer {
            let _ = consumer.kill();
            let _ = consumer.wait();
        }
    }
}
