//! Builds and runs the test program that uses the official Go client (`tests/go`). Only the first
//! build downloads the modules of `go.sum`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::built_once::built_once;
use crate::program;

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/go");

/// Builds the program in the folder `project`, and returns its path.
pub(crate) fn built(name: &str, project: &Path) -> Result<PathBuf> {
    let dir = built_once(name, project, |dir| {
        let peer = dir.join("peer").display().to_string();
        for arguments in [&["vet", "."][..], &["build", "-o", &peer, "."]] {
            let mut go = Command::new("go");
            go.args(arguments).current_dir(project);
            // Use only the modules in go.sum, no C compiler and no other toolchain.
            go.env("GOFLAGS", "-mod=readonly -buildvcs=false").env("CGO_ENABLED", "0").env("GOTOOLCHAIN", "local");
            program::run(&mut go).context("Go cannot build the peer (the first build needs the Go module proxy)")?;
        }
        Ok(())
    })?;
    Ok(dir.join("peer"))
}

fn built_peer() -> Result<PathBuf> {
    built("go-peer", Path::new(PROJECT))
}

/// Returns the command that runs `tests/go/tls`, without arguments.
pub fn with_tls() -> Result<Command> {
    built("go-tls", &Path::new(PROJECT).join("tls")).map(Command::new)
}

/// Returns the command that runs `tests/go/h2spec`, without arguments.
pub fn h2spec() -> Result<Command> {
    built("go-h2spec", &Path::new(PROJECT).join("h2spec")).map(Command::new)
}

/// Returns the command that runs the Go test client's `program`, without options. The client stores
/// the offsets of broadcasting groups in `scratch`.
pub(crate) fn command(program: &str, scratch: &Path) -> Result<Command> {
    let mut command = Command::new(built_peer()?);
    command.arg(program).env("rocketmq.client.localOffsetStoreDir", scratch.join("offsets"));
    Ok(command)
}

#[cfg(test)]
mod tests {
    /// Builds the Go test client ahead of the tests that need it, so that the slow first build does
    /// not count against their time.
    #[test]
    fn the_peer_on_the_go_client_can_be_built() {
        super::built_peer().unwrap();
    }
}
