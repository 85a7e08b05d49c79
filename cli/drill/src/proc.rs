//! Parses Linux statistics about processes, disks and the machine: `/proc/<pid>/{stat,io,status}`,
//! `/proc/stat` and `/sys/dev/block/<number>/stat`.

pub(crate) use ledgermq_net::metrics::process::{Memory, cpu_seconds, memory};

/// CPU time of the whole machine since boot, in ticks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct MachineTicks {
    /// Total CPU time of all processors, in clock ticks.
    pub(crate) total: u64,
    /// Time spent idle or waiting for I/O.
    pub(crate) idle: u64,
    /// CPU time that the hypervisor gave to other virtual machines, in clock ticks.
    pub(crate) stolen: u64,
}

/// Parses the bytes of page cache that a process has dirtied from `/proc/<pid>/io`. With large
/// folios the kernel counts a whole folio for one changed byte, so this can far exceed what reaches
/// the disk.
pub(crate) fn dirtied_bytes(io: &str) -> Option<u64> {
    io.lines().find_map(|line| line.strip_prefix("write_bytes:"))?.trim().parse().ok()
}

/// Parses the bytes that all processes have written to a block device since boot from
/// `/sys/dev/block/<number>/stat`.
pub(crate) fn device_bytes(stat: &str) -> Option<u64> {
    // The unit is always 512-byte sectors, regardless of the device (Documentation/block/stat.rst,
    // field 7).
    stat.split_ascii_whitespace().nth(6)?.parse::<u64>().ok()?.checked_mul(512)
}

/// Parses the machine's total CPU times from the first line of `/proc/stat`.
pub(crate) fn machine_ticks(stat: &str) -> Option<MachineTicks> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let ticks: Vec<u64> = line.split_ascii_whitespace().map_while(|field| field.parse().ok()).collect();
    // Use only the first eight fields of the `cpu` line in `/proc/stat`. The remaining ones, the
    // time spent running virtual machines, are already included in `user` and `nice`.
    let [user, nice, system, idle, iowait, irq, softirq, steal] = *ticks.first_chunk::<8>()?;
    let total = user + nice + system + idle + iowait + irq + softirq + steal;
    Some(MachineTicks { total, idle: idle + iowait, stolen: steal })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Dirtied and written bytes must be read from the right fields.
    #[test]
    fn bytes_are_found() {
        let io =
            "rchar: 1\nwchar: 2\nsyscr: 3\nsyscw: 4\nread_bytes: 5\nwrite_bytes: 40960\ncancelled_write_bytes: 7\n";
        assert_eq!(dirtied_bytes(io), Some(40_960));
        assert_eq!(dirtied_bytes("wchar: 2\n"), None);
        assert_eq!(device_bytes("    1 2 3 4 5 6 1000 8 0 10 11\n"), Some(512_000));
        assert_eq!(device_bytes("1 2"), None);
    }

    /// When `/proc/stat` is parsed, I/O wait must count as idle time, and the time spent running
    /// virtual machines (`guest`) must not count twice.
    #[test]
    fn waiting_for_a_disk_is_idle_and_guests_count_once() {
        let stat = "cpu  100 10 50 700 40 5 5 90 33 3\ncpu0 1 1 1 1 1 1 1 1 1 1\nintr 5\n";
        assert_eq!(machine_ticks(stat), Some(MachineTicks { total: 1_000, idle: 740, stolen: 90 }));
        assert_eq!(machine_ticks("cpu 1 2"), None);
        assert!(machine_ticks(&std::fs::read_to_string("/proc/stat").unwrap()).is_some());
    }
}
