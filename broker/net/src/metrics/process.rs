//! The release and the resource use of this process, from Linux's `/proc`. The names are those of
//! Prometheus' client libraries, so that generic dashboards work.

use std::fs::{read_dir, read_to_string};

use ledgermq_dledger::log::meta::LEVEL;
use rustix::process::{Resource, getrlimit};

use super::Metrics;

/// Clock ticks per second in `/proc` (USER_HZ). It is the same on all supported Linux platforms.
const TICKS_PER_SECOND: f64 = 100.0;

/// Numbers of fields in `/proc/<pid>/stat`, see proc_pid_stat(5).
const USER_TICKS: usize = 14;
const SYSTEM_TICKS: usize = 15;
const THREADS: usize = 20;
const START_TICKS: usize = 22;
const VIRTUAL_BYTES: usize = 23;

/// Memory of a process in KiB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Memory {
    /// Resident memory, including mapped files.
    pub resident_kib: u64,
    /// Resident anonymous memory, which excludes mapped files.
    pub anonymous_kib: u64,
}

/// Parses a process's memory use from `/proc/<pid>/status`.
pub fn memory(status: &str) -> Option<Memory> {
    let kib = |name: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(name))?;
        value.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()
    };
    Some(Memory { resident_kib: kib("VmRSS:")?, anonymous_kib: kib("RssAnon:")? })
}

/// Parses the user plus system CPU seconds of a process from `/proc/<pid>/stat`.
pub fn cpu_seconds(stat: &str) -> Option<f64> {
    Some((field(stat, USER_TICKS)? + field(stat, SYSTEM_TICKS)?) / TICKS_PER_SECOND)
}

fn field(stat: &str, number: usize) -> Option<f64> {
    // The process name is field 2. It may contain spaces and parentheses, so count from its end.
    let (_, behind_name) = stat.rsplit_once(')')?;
    behind_name.split_ascii_whitespace().nth(number - 3)?.parse().ok()
}

fn start_seconds(stat: &str) -> Option<f64> {
    let machine = read_to_string("/proc/stat").ok()?;
    let boot_seconds: f64 = machine.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()?;
    Some(boot_seconds + field(stat, START_TICKS)? / TICKS_PER_SECOND)
}

/// Returns the metrics that every server has. A figure that `/proc` does not show is left out.
pub fn metrics() -> Metrics {
    let mut metrics = Metrics::default();
    let help = "Always 1. The labels show the release of the program, and the highest format level that it supports.";
    let labels = [("version", env!("CARGO_PKG_VERSION")), ("level", &LEVEL.to_string())];
    metrics.add("ledgermq_build_info", help).put(&labels, true);

    let stat = read_to_string("/proc/self/stat").unwrap_or_default();
    let memory = read_to_string("/proc/self/status").ok().and_then(|status| memory(&status));
    let figures = [
        ("process_cpu_seconds_total", "Processor time of this process, in user and system mode.", cpu_seconds(&stat)),
        ("process_start_time_seconds", "Start time of this process, in seconds since 1970.", start_seconds(&stat)),
        ("process_threads", "Number of threads of this process.", field(&stat, THREADS)),
        ("process_virtual_memory_bytes", "Size of this process's address space.", field(&stat, VIRTUAL_BYTES)),
        (
            "process_resident_memory_bytes",
            "Resident memory of this process. It includes the mapped parts of the log, which the kernel can reclaim.",
            memory.map(|memory| (memory.resident_kib << 10) as f64),
        ),
        (
            "ledgermq_anonymous_memory_bytes",
            "Resident memory of this process without mapped files. Compare this value with a memory limit.",
            memory.map(|memory| (memory.anonymous_kib << 10) as f64),
        ),
        (
            "process_open_fds",
            "Number of open file descriptors of this process.",
            read_dir("/proc/self/fd").ok().map(|files| files.count() as f64),
        ),
        (
            "process_max_fds",
            "Limit on the open file descriptors of this process.",
            getrlimit(Resource::Nofile).current.map(|limit| limit as f64),
        ),
    ];
    for (name, help, value) in figures {
        if let Some(value) = value {
            metrics.add_single(name, help, value);
        }
    }
    metrics
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fields must parse correctly even if the process name looks like further fields.
    #[test]
    fn fields_are_counted_behind_the_name() {
        let stat = "4242 (a ) b (c) S 1 4242 4242 0 -1 4194560 900 0 0 0 1234 66 7 8 20 0 11 0 99 4096 2 3";
        assert_eq!(cpu_seconds(stat), Some(13.0));
        assert_eq!([THREADS, START_TICKS, VIRTUAL_BYTES].map(|it| field(stat, it)), [11.0, 99.0, 4096.0].map(Some));
        assert_eq!(cpu_seconds("4242 (x) S 1"), None);
    }

    /// Resident and anonymous memory must be read from the right lines.
    #[test]
    fn memory_is_found() {
        let status = "Name:\tx\nVmRSS:\t   51200 kB\nRssAnon:\t   10240 kB\nRssFile:\t 1 kB\n";
        assert_eq!(memory(status), Some(Memory { resident_kib: 51_200, anonymous_kib: 10_240 }));
    }
}
