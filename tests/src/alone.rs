//! Who may run a cluster on this machine: clusters on two cores disturb each other, and some tests measure time. Those have the
//! machine for themselves; others, which mostly wait for clients, elections and disks, run beside each other.
//! The lock works across test processes and threads, whatever runs the tests.

use std::fs::File;
use std::net::TcpListener;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// The right to run a cluster; given back when dropped, or when the process dies.
#[derive(Debug)]
pub struct Alone {
    _file: File,
}

/// Waits for the right to run a cluster with nothing beside it.
pub fn hold() -> Result<Alone> {
    lock(FlockOperation::LockExclusive)
}

/// Waits for the right to run a cluster beside others that do not mind either. How many there are is up to whoever runs the tests.
pub fn share() -> Result<Alone> {
    lock(FlockOperation::LockShared)
}

fn lock(how: FlockOperation) -> Result<Alone> {
    let path = build_dir()?.join("ledgermq-tests.lock");
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    flock(&file, how).with_context(|| format!("cannot lock {}", path.display()))?;
    Ok(Alone { _file: file })
}

/// The first of `span` free ports in a row, and the right to them: one of `runs` such rows from `lowest` on.
pub fn claim_ports(lowest: u16, span: u16, runs: u16) -> Result<(u16, Alone)> {
    let first = (std::process::id() % u32::from(runs)) as u16;
    for n in 0..runs {
        let base = lowest + (first + n) % runs * span;
        let Some(claim) = claim_from(base)? else { continue };
        if (base..base + span).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            return Ok((base, claim));
        }
    }
    bail!("no {span} free ports in a row between {lowest} and {}", lowest + runs * span)
}

/// The right to the ports from `base` on; `None` when somebody has it. That nobody listens there says little: whoever takes ports only
/// listens some time later.
fn claim_from(base: u16) -> Result<Option<Alone>> {
    // Ports belong to the machine, not to one build folder.
    let path = std::env::temp_dir().join(format!("ledgermq-tests-{base}.lock"));
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(Alone { _file: file })),
        Err(Errno::WOULDBLOCK) => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot lock {}", path.display())),
    }
}

/// The folder that holds the built executables: this test's own is in its `deps`.
pub fn build_dir() -> Result<PathBuf> {
    let own = std::env::current_exe().context("the test does not know its own executable")?;
    let dir = own.parent().and_then(|deps| deps.parent());
    Ok(dir.with_context(|| format!("{} lies in no build folder", own.display()))?.to_owned())
}
