//! The limit on open files of a server process, and how many connections fit under it.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Allows this process as many open files as the system lets it have, and returns how many: most systems begin with 1,024, which some
/// hundred clients and queues use up.
pub(crate) fn raise_files_max() -> u64 {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Lowers `connections_max`, with a warning, so that a flood of clients leaves `reserved` files to the process. Connections may
/// always have half of all files.
pub(crate) fn fit_connections(connections_max: usize, reserved: u64, files_max: u64) -> usize {
    let wanted = reserved.saturating_add(connections_max as u64);
    if wanted <= files_max {
        return connections_max;
    }
    let connections_max = connections_max.min(files_max.saturating_sub(reserved).max(files_max / 2) as usize);
    tracing::warn!(
        files_max,
        wanted,
        connections_max,
        "this node may need more open files than the system allows, so it takes no more than connections_max connections: \
         raise the hard limit (ulimit -Hn, LimitNOFILE= of systemd, --ulimit nofile= of Docker)"
    );
    connections_max
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Would break: a server whose clients take the files that its log or its brokers need, or that takes no clients at all.
    #[test]
    fn connections_leave_the_reserved_files() {
        assert_eq!(fit_connections(10_000, 5_000, 524_288), 10_000);
        assert_eq!(fit_connections(10_000, 5_000, 12_000), 7_000);
        assert_eq!(fit_connections(10_000, 5_000, 4_096), 2_048);
    }
}
