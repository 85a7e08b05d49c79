//! A process of SeaweedFS, an S3 server. `scripts/lib/seaweedfs.sh` has its options and its key.

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context, Result, ensure};

use crate::alone::Alone;
use crate::cluster::{PATIENCE, await_that, claim_ports, tail};
use crate::program;

/// Name of the server's bucket.
pub const BUCKET: &str = "ledgermq";
/// The id of the server's made-up access key.
pub const KEY_ID: &str = "testkey";
/// The secret of the server's made-up access key.
pub const SECRET: &str = "testsecret";

/// A running server.
pub(super) struct Seaweed {
    process: Child,
    port: u16,
    _ports: Alone,
}

impl Seaweed {
    /// Starts a server with its data in `dir`, and waits until its bucket takes objects.
    pub(super) fn start(dir: &Path) -> Result<Seaweed> {
        program::require("curl", "curl")?;
        let ((port, _ports), log_path) = (claim_ports()?, dir.join("weed.log"));
        let log = File::create(&log_path)?;
        let mut command = program::tied(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/lib/seaweedfs.sh").as_ref())?;
        command.arg(dir).arg(port.to_string()).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut server = Seaweed { process: command.spawn()?, port, _ports };
        let is_ready = || {
            ensure!(server.process.try_wait()?.is_none(), "SeaweedFS, which scripts/test.sh installs, does not run");
            Ok(dir.join("ready").try_exists()?)
        };
        await_that("SeaweedFS takes objects", 2 * PATIENCE, is_ready).with_context(|| tail(&log_path, 20))?;
        Ok(server)
    }

    pub(super) fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port).into()
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
