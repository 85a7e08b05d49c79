//! Runs a drill (failure test): puts ordered load on a cluster, injects faults in rounds, and
//! measures the longest gap in acknowledgements per fault. At the end it checks what the clients
//! sent and read.
//!
//! ```text
//! partitions, clocks, durability --> Drill --> Load, checker, replicas
//!                                      |
//!                        scripts/drills.sh reads its line
//! ```

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::checker::{Expect, Report, check};
use crate::cluster::{Cluster, report};
use crate::history::monotonic_ns;
use crate::load::{self, Load, Plan};
use crate::replicas;

/// Number of messages that must be acknowledged before and after each fault.
pub const BETWEEN_FAULTS: u64 = 400;

/// Longest gap in acknowledgements that a fault may cause on an idle machine. The slowest fault is
/// an election on disks that need 1 s for a sync, which may take 15 s.
const GAP_MAX: Duration = Duration::from_secs(20);

/// The same on a busy machine. A timer of 30 s must still exceed the bound.
const STRETCHED_GAP_MAX: Duration = Duration::from_secs(28);

/// Returns the number of rounds of faults in a drill (failure test): `short` times
/// `LEDGERMQ_DRILL_ROUNDS`, which `scripts/drills.sh` sets.
///
/// # Errors
/// When the variable is not a positive number, because a drill without rounds would always pass.
pub fn rounds(short: usize) -> Result<usize> {
    let Ok(text) = std::env::var("LEDGERMQ_DRILL_ROUNDS") else { return Ok(short) };
    let times: usize = text.parse().ok().filter(|times| *times > 0).with_context(|| {
        format!("LEDGERMQ_DRILL_ROUNDS is {text:?}: expected a multiplier for the number of rounds, 1 or more")
    })?;
    Ok(short * times)
}

/// Whether the long failure tests are enabled (`LEDGERMQ_DRILL_ROUNDS` is set).
pub fn long() -> bool {
    std::env::var_os("LEDGERMQ_DRILL_ROUNDS").is_some()
}

/// A failure test: a cluster under load, into which faults are injected and their outages measured.
#[derive(Debug)]
pub struct Drill {
    name: &'static str,
    /// The cluster into which the faults are injected.
    pub cluster: Cluster,
    load: Load,
    windows: Vec<(u64, u64)>,
    folder: tempfile::TempDir,
}

impl Drill {
    /// Puts `cluster` under load. `name` is also the topic's name.
    ///
    /// # Errors
    /// When no message is acknowledged.
    pub fn start(name: &'static str, cluster: Cluster) -> Result<Drill> {
        let folder = tempfile::tempdir()?;
        let plan = Plan { topic: name.to_owned(), producers: 4, size: 1024 };
        let load = Load::start(cluster.namesrv(), folder.path(), &plan)?;
        let drill = Drill { name, cluster, load, windows: Vec::new(), folder };
        drill.calm()?;
        Ok(drill)
    }

    /// Waits until `BETWEEN_FAULTS` more messages are acknowledged.
    ///
    /// # Errors
    /// When the load makes no progress.
    pub fn calm(&self) -> Result<()> {
        self.load.await_acked(BETWEEN_FAULTS)
    }

    /// Messages acknowledged so far.
    pub fn acked(&self) -> u64 {
        self.load.acked()
    }

    /// Injects one fault and waits until the load makes progress again. The longest gap in
    /// acknowledgements is measured over that whole period.
    ///
    /// # Errors
    /// When `fault` fails, or the load makes no progress.
    pub fn fault(&mut self, fault: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
        let from = monotonic_ns();
        fault(&self.cluster)?;
        self.calm()?;
        self.windows.push((from, monotonic_ns()));
        Ok(())
    }

    /// Checks that no acknowledged message is lost, that all replicas are equal, and that no fault
    /// has stopped the acknowledgements for long. Prints the line that `scripts/drills.sh`
    /// collects.
    ///
    /// # Errors
    /// When a check fails, or no fault was injected.
    pub fn judge(self) -> Result<Report> {
        let Drill { name, mut cluster, load, windows, folder } = self;
        ensure!(!windows.is_empty(), "{name}: no fault was injected, so the drill proves nothing");
        let files: Vec<PathBuf> = load.stop()?;
        let history = load::history(&cluster, name, &files)?;
        let result = check(&history, &Expect::default());
        let gaps = windows.iter().map(|(from, until)| history.longest_silence(*from, *until) / 1_000_000);
        let longest = gaps.max().unwrap_or(0);
        ensure!(result.clean(), "{name}: {result}");
        replicas::judge(&mut cluster)?;
        let bound = cluster.stretch(GAP_MAX).min(STRETCHED_GAP_MAX);
        ensure!(Duration::from_millis(longest) <= bound, "{name}: a gap of {longest} ms exceeds {bound:?}");
        report(&format!(
            "drill: {name}, {} faults, longest gap {longest} ms, {} acknowledged of {} sends, 0 lost, replicas equal",
            windows.len(),
            result.acked,
            result.sends
        ));
        drop(folder);
        Ok(result)
    }
}
