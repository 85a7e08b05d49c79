//! Computes the per-message figures of a measurement window, for the table and the JSON report.

use serde::Serialize;

use super::costs::Costs;
use super::tally::{Percentiles, WindowTally};

/// The figures of one measurement window of a benchmark.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Figures {
    /// Number of messages acknowledged or read.
    pub(crate) messages: u64,
    /// Length of the measurement window in seconds.
    pub(crate) seconds: f64,
    /// Messages per second.
    pub(crate) per_second: f64,
    /// Latency percentiles of the send or read calls in the measurement window.
    pub(crate) latency: Option<Percentiles>,
    /// CPU time of this process, in microseconds per message.
    pub(crate) client_cpu_us: f64,
    /// Fraction of the machine's CPU time that was idle, 0 to 1.
    pub(crate) idle_share: f64,
    /// Fraction of CPU time stolen by the hypervisor, 0 to 1.
    pub(crate) stolen_share: f64,
    /// Resources that the brokers used, or `None` if their processes are unknown.
    pub(crate) servers: Option<ServerFigures>,
}

/// Resources that the servers used in one measurement window.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ServerFigures {
    /// CPU time of all nodes together, in microseconds per message.
    pub(crate) cpu_us: f64,
    /// `fdatasync` calls for logs, per message and replica.
    pub(crate) syncs_per_message: f64,
    /// `fdatasync` calls for logs per second, over all replicas.
    pub(crate) syncs_per_second: f64,
    /// Average number of messages per batched write to the log. Such a write holds one or more
    /// entries.
    pub(crate) messages_per_job: f64,
    /// Bytes of log per message and replica.
    pub(crate) log_bytes_per_message: f64,
    /// Bytes written to the disk by any process, per message and replica, if the kernel reports
    /// them.
    pub(crate) disk_bytes_per_message: Option<f64>,
    /// Bytes of page cache dirtied, as counted by the kernel, per message and replica.
    pub(crate) dirtied_bytes_per_message: f64,
    /// Resident memory of each node in MiB: total and anonymous.
    pub(crate) resident_mib: Vec<[u64; 2]>,
}

impl Figures {
    /// Computes the figures of a finished load that took `seconds`. All resource use in `costs` is
    /// attributed to that load.
    pub(crate) fn whole(tally: &WindowTally, seconds: f64, costs: &Costs) -> Figures {
        Figures::new(tally, seconds, &Costs { seconds, ..costs.clone() })
    }

    /// Computes the figures of a measurement window of `seconds` within a running load. The
    /// resource use in `costs` is scaled to that length.
    pub(crate) fn new(tally: &WindowTally, seconds: f64, costs: &Costs) -> Figures {
        let messages = tally.messages;
        // The resource counters are not read exactly at the measurement window's start and end, so
        // scale them to the window's length.
        let per_message = |spent: f64| per(spent / costs.seconds * seconds, messages);
        Figures {
            messages,
            seconds,
            per_second: if seconds > 0.0 { messages as f64 / seconds } else { 0.0 },
            latency: tally.latencies.percentiles(),
            client_cpu_us: per_message(costs.client_cpu_s * 1e6),
            idle_share: costs.idle_share,
            stolen_share: costs.stolen_share,
            servers: costs.servers.as_ref().map(|servers| {
                let per_replica = |spent: u64| per_message(spent as f64 / servers.nodes.max(1) as f64);
                let jobs = per_replica(servers.jobs);
                ServerFigures {
                    cpu_us: per_message(servers.cpu_s * 1e6),
                    syncs_per_message: per_replica(servers.syncs),
                    syncs_per_second: servers.syncs as f64 / costs.seconds,
                    messages_per_job: if jobs > 0.0 { 1.0 / jobs } else { 0.0 },
                    log_bytes_per_message: per_replica(servers.frame_bytes),
                    disk_bytes_per_message: servers.device_bytes.map(per_replica),
                    dirtied_bytes_per_message: per_replica(servers.dirtied_bytes),
                    resident_mib: servers.resident_mib.clone(),
                }
            }),
        }
    }
}

fn per(spent: f64, messages: u64) -> f64 {
    if messages == 0 { 0.0 } else { spent / messages as f64 }
}

/// Returns the measurement window with the median rate; for an even count, the lower of the middle
/// two.
pub(crate) fn median(windows: &[Figures]) -> Option<&Figures> {
    let mut sorted: Vec<&Figures> = windows.iter().collect();
    sorted.sort_by(|a, b| a.per_second.total_cmp(&b.per_second));
    sorted.get(sorted.len().saturating_sub(1) / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::costs::ServerCosts;
    use crate::bench::tally::Latencies;

    fn tally(messages: u64) -> WindowTally {
        WindowTally { messages, latencies: Latencies::new() }
    }

    fn costs(seconds: f64) -> Costs {
        let servers = ServerCosts {
            nodes: 3,
            cpu_s: 5.0,
            device_bytes: Some(900_000_000),
            dirtied_bytes: 1_200_000_000,
            jobs: 30_000,
            frame_bytes: 360_000_000,
            syncs: 15_000,
            resident_mib: vec![[50, 20]; 3],
        };
        Costs { seconds, client_cpu_s: 1.0, idle_share: 0.1, stolen_share: 0.0, servers: Some(servers) }
    }

    /// A benchmark's resource use must be divided by the number of messages. Syncs and written
    /// bytes must also be divided by the number of replicas.
    #[test]
    fn costs_are_given_per_message_and_replica() {
        let figures = Figures::new(&tally(100_000), 5.0, &costs(5.0));
        assert_eq!((figures.per_second, figures.client_cpu_us), (20_000.0, 10.0));
        let servers = figures.servers.unwrap();
        assert_eq!((servers.cpu_us, servers.syncs_per_message, servers.syncs_per_second), (50.0, 0.05, 3_000.0));
        assert_eq!((servers.log_bytes_per_message, servers.disk_bytes_per_message), (1_200.0, Some(3_000.0)));
        assert_eq!(servers.dirtied_bytes_per_message, 4_000.0);
        assert!((servers.messages_per_job - 10.0).abs() < 1e-9);
    }

    /// Resource use measured over a longer time than the measurement window must be scaled down, or
    /// short windows look too expensive.
    #[test]
    fn costs_are_taken_for_the_length_of_the_window() {
        let figures = Figures::new(&tally(100_000), 5.0, &costs(10.0));
        assert_eq!(figures.client_cpu_us, 5.0);
        assert_eq!(figures.servers.unwrap().cpu_us, 25.0);
        let nothing = Figures::new(&tally(0), 5.0, &costs(5.0));
        assert_eq!((nothing.per_second, nothing.client_cpu_us), (0.0, 0.0));
    }

    /// A benchmark with a fixed message count may end before the resource counters are read. All
    /// the resource use still belongs to its messages, so it must not be scaled down to the
    /// benchmark's duration.
    #[test]
    fn a_load_that_is_over_bears_all_of_its_costs() {
        let figures = Figures::whole(&tally(100_000), 1.0, &costs(5.0));
        assert_eq!((figures.per_second, figures.client_cpu_us), (100_000.0, 10.0));
        assert_eq!(figures.servers.unwrap().cpu_us, 50.0);
    }

    /// The measurement window shown must be a real one with the median rate, not an average.
    #[test]
    fn the_median_window_is_one_of_them() {
        let windows: Vec<Figures> =
            [300, 100, 200].map(|messages| Figures::new(&tally(messages), 1.0, &costs(1.0))).into();
        assert_eq!(median(&windows).unwrap().messages, 200);
        assert_eq!(median(&windows[..2]).unwrap().messages, 100);
        assert!(median(&[]).is_none());
    }
}
