//! Measures the resources that a cluster uses: CPU time, bytes written to disk and syncs. Counters
//! are read at the start and end of each window.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use ledgermq_commands::probe;
use serde::Serialize;

use crate::dev::cluster_file::{ClusterFile, NodeEntry};
use crate::proc::{self, MachineTicks, Memory};

/// All resource counters at one moment. If the cluster's processes are unknown, they cover only
/// this process and the machine.
#[derive(Debug, Clone)]
pub(crate) struct Reading {
    at: Instant,
    client_cpu_s: f64,
    machine: MachineTicks,
    servers: Option<Servers>,
}

/// Resource counters, summed over the nodes of a cluster.
#[derive(Debug, Clone, Default, PartialEq)]
struct Servers {
    nodes: u64,
    cpu_s: f64,
    dirtied_bytes: u64,
    /// Bytes written to the disk that holds the data folders, if the kernel reports them.
    device_bytes: Option<u64>,
    log: LogCounts,
    memory: Vec<Memory>,
}

/// Write and sync counters of the Raft logs, summed over all replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct LogCounts {
    jobs: u64,
    frame_bytes: u64,
    syncs: u64,
    meta_syncs: u64,
}

/// Resources used between two readings of the counters.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Costs {
    /// Time between the two counter readings, in seconds.
    pub(crate) seconds: f64,
    /// CPU seconds used by this process.
    pub(crate) client_cpu_s: f64,
    /// Fraction of the machine's CPU time that was idle, 0 to 1.
    pub(crate) idle_share: f64,
    /// Fraction of CPU time stolen by the hypervisor, 0 to 1.
    pub(crate) stolen_share: f64,
    /// Resources used by the servers, or `None` if their processes are unknown.
    pub(crate) servers: Option<ServerCosts>,
}

/// Resources used by all nodes together between two readings of the counters.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ServerCosts {
    /// Number of nodes. Each stores a replica of every message.
    pub(crate) nodes: u64,
    /// CPU seconds used by all broker nodes together.
    pub(crate) cpu_s: f64,
    /// Bytes that any process wrote to the disk of the data folders, including log, state and
    /// preallocated segments.
    pub(crate) device_bytes: Option<u64>,
    /// Bytes of page cache that the nodes dirtied, as counted by the kernel.
    pub(crate) dirtied_bytes: u64,
    /// Number of batched writes to the log that contained entries.
    pub(crate) jobs: u64,
    /// Bytes of encoded entries (frames) written to the logs.
    pub(crate) frame_bytes: u64,
    /// Number of `fdatasync` calls on logs and their meta files.
    pub(crate) syncs: u64,
    /// Resident memory of each node at the end of the measurement, in MiB, as `[total, anonymous]`.
    pub(crate) resident_mib: Vec<[u64; 2]>,
}

impl Reading {
    /// Reads all resource counters (CPU time, disk writes, syncs) now.
    pub(crate) async fn take(cluster: Option<&ClusterFile>) -> Result<Reading> {
        let machine = proc::machine_ticks(&read("/proc/stat")?).context("cannot parse /proc/stat")?;
        let client_cpu_s = proc::cpu_seconds(&read("/proc/self/stat")?).context("cannot parse /proc/self/stat")?;
        let at = Instant::now();
        let servers = match cluster {
            Some(cluster) => Some(Servers::read(cluster).await?),
            None => None,
        };
        Ok(Reading { at, client_cpu_s, machine, servers })
    }

    /// Returns the resources used between `earlier` and this reading.
    pub(crate) fn since(&self, earlier: &Reading) -> Costs {
        let ticks = self.machine.total.saturating_sub(earlier.machine.total).max(1) as f64;
        let share = |now: u64, before: u64| now.saturating_sub(before) as f64 / ticks;
        Costs {
            seconds: (self.at - earlier.at).max(Duration::from_nanos(1)).as_secs_f64(),
            client_cpu_s: (self.client_cpu_s - earlier.client_cpu_s).max(0.0),
            idle_share: share(self.machine.idle, earlier.machine.idle),
            stolen_share: share(self.machine.stolen, earlier.machine.stolen),
            servers: self.servers.as_ref().zip(earlier.servers.as_ref()).map(|(now, before)| now.since(before)),
        }
    }
}

/// Number of requests for a node's metrics. A bench may overload the node on purpose.
const METRICS_TRIES: usize = 5;

async fn metrics_of(NodeEntry { id, http, .. }: &NodeEntry) -> Result<String> {
    for _ in 0..METRICS_TRIES {
        if let Some(text) = probe::http_text(http, "/metrics").await {
            return Ok(text);
        }
    }
    bail!("node {id} does not answer /metrics on {http}. If the node runs, it is overloaded: lower the load")
}

impl Servers {
    async fn read(cluster: &ClusterFile) -> Result<Servers> {
        let mut sum = Servers::default();
        for node in cluster.nodes.iter().filter(|node| node.pid != 0) {
            let file = |name: &str| read(&format!("/proc/{}/{name}", node.pid));
            let odd = |name: &str| format!("cannot parse /proc/{}/{name} of node {}", node.pid, node.id);
            sum.nodes += 1;
            sum.cpu_s += proc::cpu_seconds(&file("stat")?).with_context(|| odd("stat"))?;
            sum.dirtied_bytes += proc::dirtied_bytes(&file("io")?).with_context(|| odd("io"))?;
            sum.memory.push(proc::memory(&file("status")?).with_context(|| odd("status"))?);
            sum.log.add(&metrics_of(node).await?);
        }
        sum.device_bytes = cluster.nodes.first().and_then(|node| device_bytes(&node.data_dir));
        Ok(sum)
    }

    fn since(&self, earlier: &Servers) -> ServerCosts {
        let (now, before) = (&self.log, &earlier.log);
        let mib = |kib: u64| kib.div_ceil(1_024);
        ServerCosts {
            nodes: self.nodes,
            cpu_s: (self.cpu_s - earlier.cpu_s).max(0.0),
            device_bytes: self.device_bytes.zip(earlier.device_bytes).map(|(now, before)| now.saturating_sub(before)),
            dirtied_bytes: self.dirtied_bytes.saturating_sub(earlier.dirtied_bytes),
            jobs: now.jobs.saturating_sub(before.jobs),
            frame_bytes: now.frame_bytes.saturating_sub(before.frame_bytes),
            syncs: (now.syncs + now.meta_syncs).saturating_sub(before.syncs + before.meta_syncs),
            resident_mib: self.memory.iter().map(|it| [mib(it.resident_kib), mib(it.anonymous_kib)]).collect(),
        }
    }
}

impl LogCounts {
    /// Adds the log counters from a node's `/metrics` text, summed over its groups.
    fn add(&mut self, text: &str) {
        self.jobs += counter(text, "ledgermq_log_jobs_total");
        self.frame_bytes += counter(text, "ledgermq_log_frame_bytes_total");
        self.syncs += counter(text, "ledgermq_log_syncs_total");
        self.meta_syncs += counter(text, "ledgermq_log_meta_syncs_total");
    }
}

/// Returns a counter from Prometheus text, summed over all labels, or 0 if it is missing.
fn counter(text: &str, name: &str) -> u64 {
    let value = |line: &str| {
        let rest = line.strip_prefix(name)?;
        let (label, value) = rest.rsplit_once(' ')?;
        (label.is_empty() || label.starts_with('{')).then(|| value.parse::<u64>().ok())?
    };
    text.lines().filter_map(value).sum()
}

/// Returns the bytes written so far to the disk that holds `folder`, or `None` if the file system
/// has no block device.
fn device_bytes(folder: &Path) -> Option<u64> {
    let device = std::fs::metadata(folder).ok()?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    proc::device_bytes(&std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?)
}

fn read(path: &str) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A counter in a node's `/metrics` text must be summed over all Raft groups. Counters with
    /// similar names must not be included.
    #[test]
    fn a_counter_is_summed_over_its_labels_and_no_other_name() {
        let text = "# HELP a_total things\n# TYPE a_total counter\na_total{broker_name=\"broker-a\"} 5\n\
                    a_total{broker_name=\"broker-b\"} 7\na_total_more{x=\"y\"} 100\nb_total 3\n";
        assert_eq!(counter(text, "a_total"), 12);
        assert_eq!(counter(text, "b_total"), 3);
        assert_eq!(counter(text, "c_total"), 0);
    }

    /// Each resource figure must be the difference between two readings of its counter.
    #[test]
    fn costs_are_differences_between_two_readings() {
        let at = Instant::now();
        let servers = |n: u64| Servers {
            nodes: 3,
            cpu_s: n as f64,
            dirtied_bytes: n * 1_000,
            device_bytes: Some(n * 700),
            log: LogCounts { jobs: n * 2, frame_bytes: n * 500, syncs: n * 3, meta_syncs: n },
            memory: vec![Memory { resident_kib: 2_049, anonymous_kib: 1_024 }],
        };
        let reading = |n: u64| Reading {
            at: at + Duration::from_secs(n),
            client_cpu_s: n as f64 / 2.0,
            machine: MachineTicks { total: n * 200, idle: n * 50, stolen: n * 2 },
            servers: Some(servers(n)),
        };
        let costs = reading(6).since(&reading(2));
        assert_eq!((costs.seconds, costs.client_cpu_s), (4.0, 2.0));
        assert_eq!((costs.idle_share, costs.stolen_share), (0.25, 0.01));
        let servers = costs.servers.unwrap();
        assert_eq!((servers.cpu_s, servers.dirtied_bytes, servers.jobs, servers.syncs), (4.0, 4_000, 8, 16));
        assert_eq!(servers.device_bytes, Some(2_800));
        assert_eq!((servers.frame_bytes, servers.resident_mib), (2_000, vec![[3, 1]]));
    }
}
