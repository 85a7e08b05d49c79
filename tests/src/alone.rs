//! A machine-wide lock for running test clusters. Clusters disturb each other on two cores, so
//! tests that measure time take the lock exclusively. Tests that mostly wait for clients, elections
//! and disks share it. The lock works across processes and threads, with any test runner.

use std::fs::File;
use std::net::TcpListener;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// A held file lock; released on drop or when the process dies.
#[derive(Debug)]
pub struct Alone {
    _file: File,
}

/// Waits for the machine-wide test lock and takes it exclusively: no other test runs a cluster
/// while it is held. Among the drills the lock is only shared, because `.config/nextest.toml`
/// decides which drills run beside each other.
pub fn hold() -> Result<Alone> {
    if std::env::var("NEXTEST_PROFILE").is_ok_and(|profile| profile == "drills") {
        return share();
    }
    lock(FlockOperation::LockExclusive)
}

/// Waits for the machine-wide test lock and takes it in shared mode, so that the clusters of
/// several tests can run side by side. The test runner decides how many run at once.
pub fn share() -> Result<Alone> {
    lock(FlockOperation::LockShared)
}

fn lock(how: FlockOperation) -> Result<Alone> {
    let path = build_dir()?.join("ledgermq-tests.lock");
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    flock(&file, how).with_context(|| format!("cannot lock {}", path.display()))?;
    Ok(Alone { _file: file })
}

/// Reserves `span` consecutive free ports, choosing among `runs` such ranges starting at `lowest`.
/// Returns the first port and the lock on the range.
pub fn claim_ports(lowest: u16, span: u16, runs: u16) -> Result<(u16, Alone)> {
    claim_adjacent_ports(lowest, span, runs, 1).map(|(base, mut claims)| (base, claims.remove(0)))
}

/// Like [`claim_ports`], for `count` adjacent ranges.
///
/// # Errors
/// When no such ranges are free.
pub fn claim_adjacent_ports(lowest: u16, span: u16, runs: u16, count: u16) -> Result<(u16, Vec<Alone>)> {
    let starts = runs - count + 1;
    let first = (std::process::id() % u32::from(starts)) as u16;
    for n in 0..starts {
        let base = lowest + (first + n) % starts * span;
        let claims: Result<Option<Vec<Alone>>> = (0..count).map(|n| claim_from(base + n * span)).collect();
        let Some(claims) = claims? else { continue };
        if (base..base + count * span).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            return Ok((base, claims));
        }
    }
    bail!("no {} free ports in a row between {lowest} and {}", count * span, lowest + runs * span)
}

/// Locks the port range that starts at `base`; `None` if another test holds it. Probing the ports
/// is not enough, because a test starts listening some time after it reserves them.
fn claim_from(base: u16) -> Result<Option<Alone>> {
    // Put the port range's lock file into the system's temp folder: ports belong to the machine,
    // not to one build folder.
    let path = std::env::temp_dir().join(format!("ledgermq-tests-{base}.lock"));
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(Alone { _file: file })),
        Err(Errno::WOULDBLOCK) => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot lock {}", path.display())),
    }
}

/// Returns the folder of the built executables. Cargo keeps its lock there, and a test some levels
/// below. For a copy of a test, the result is the copy's folder.
pub fn build_dir() -> Result<PathBuf> {
    let own = std::env::current_exe().context("cannot find the path of the test executable")?;
    let dir = own.ancestors().find(|folder| folder.join(".cargo-lock").is_file()).or(own.parent());
    Ok(dir.with_context(|| format!("{} is not in a build folder", own.display()))?.to_owned())
}
