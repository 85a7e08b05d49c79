//! Chooses which executable each process of a [`Cluster`] runs, for rolling upgrade tests.
//!
//! The old release's `ledgermq dev` creates and supervises the cluster, so configs and data folders
//! are those of that release. It starts each node through a script that follows the node's symbolic
//! link. Name servers have no such hook: their replacements are children of the test.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::cluster::{Cluster, NODES, PATIENCE, alive, await_that, leading_address, signal};
use crate::program;

/// The script for `ledgermq dev --under`. Its arguments are a link, the supervisor's program, and
/// the node's arguments. A file beside the link can hold the node's gRPC address.
const LAUNCHER: &str = r#"link=$1; shift 2
[ ! -e "$link.grpc" ] || export LEDGERMQ_GRPC_LISTEN="$(cat "$link.grpc")"
exec "$link" "$@"
"#;

/// Controls which release's executable each process of a test cluster runs.
#[derive(Debug)]
pub struct Rollout {
    links: tempfile::TempDir,
    /// Name server processes that the test has started in place of those of `ledgermq dev`, by name
    /// server number.
    namesrvs: BTreeMap<usize, Child>,
}

impl Rollout {
    /// Starts a cluster of three nodes in which every process runs `old`.
    pub fn start(old: &Path, options: &[&str]) -> Result<(Rollout, Cluster)> {
        let rollout = Rollout { links: tempfile::tempdir()?, namesrvs: BTreeMap::new() };
        std::fs::write(rollout.links.path().join("launch"), LAUNCHER)?;
        for node in 1..=NODES {
            symlink(old.canonicalize()?, rollout.link(node))?;
        }
        let under = format!("sh {0}/launch {0}/ledgermq-{{node}}", rollout.links.path().display());
        let cluster = Cluster::legacy(&[options, &["--under", &under]].concat()).program(old).start()?;
        for node in 1..=NODES {
            std::fs::write(rollout.link(node).with_extension("grpc"), grpc_address(&cluster, node))?;
        }
        Ok((rollout, cluster))
    }

    fn link(&self, node: u64) -> PathBuf {
        self.links.path().join(format!("ledgermq-{node}"))
    }

    /// Chooses the program for a node's next start.
    pub fn install(&self, node: u64, ledgermq: &Path) -> Result<()> {
        std::fs::remove_file(self.link(node))?;
        Ok(symlink(ledgermq.canonicalize()?, self.link(node))?)
    }

    /// Starts a stopped node with this program.
    pub fn restart(&self, cluster: &Cluster, node: u64, ledgermq: &Path) -> Result<()> {
        self.install(node, ledgermq)?;
        let running = std::fs::read_link(format!("/proc/{}/exe", cluster.restart(node)?.pid))?;
        ensure!(running == ledgermq.canonicalize()?, "node {node} runs {}", running.display());
        Ok(())
    }

    /// Stops a name server, counted from 1, and starts this program with these options at its
    /// address. Returns when the leaders of all groups have registered there.
    pub fn replace_namesrv(&mut self, cluster: &Cluster, n: usize, ledgermq: &Path, options: &[&str]) -> Result<()> {
        let address =
            cluster.namesrv().split(';').nth(n - 1).with_context(|| format!("there is no name server {n}"))?;
        let pid = self.namesrvs.get(&n).map_or(cluster.namesrv_pids()?[n - 1], Child::id);
        signal(pid, Signal::TERM)?;
        await_that(&format!("name server {n} ends"), PATIENCE, || Ok(!alive(pid)?))?;
        let log = File::create(cluster.dir().join(format!("namesrv-{n}-replaced.log")))?;
        let mut command = program::tied(ledgermq)?;
        command.args(["namesrv", "--listen", address]).args(options);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        if let Some(mut ended) = self.namesrvs.insert(n, command.spawn().context("cannot start a name server")?) {
            ended.wait()?;
        }
        await_same_routes(cluster)
    }
}

impl Drop for Rollout {
    fn drop(&mut self) {
        for namesrv in self.namesrvs.values_mut() {
            let _ = namesrv.kill();
            let _ = namesrv.wait();
        }
    }
}

/// Returns the gRPC address of an upgraded node, on a port that the old `ledgermq dev` leaves free.
/// With the default port, the nodes of all test clusters would clash.
pub fn grpc_address(cluster: &Cluster, node: u64) -> String {
    format!("127.0.0.1:{}", u64::from(cluster.base_port()) + 90 + node)
}

/// Waits until all name servers report the same leader for each group.
pub fn await_same_routes(cluster: &Cluster) -> Result<()> {
    for broker in cluster.brokers()? {
        await_that(&format!("all name servers name one leader of {broker}"), PATIENCE, || {
            let leaders: Result<Vec<String>> =
                cluster.namesrv().split(';').map(|namesrv| leading_address(namesrv, &broker)).collect();
            Ok(leaders.is_ok_and(|leaders| leaders.windows(2).all(|pair| pair[0] == pair[1])))
        })?;
    }
    Ok(())
}
