//! Runs HAProxy or nginx with a config that docs/load-balancers.md prints.

use std::fs::File;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context, Result, ensure};

use crate::cluster::{PATIENCE, await_that, tail};
use crate::program;

const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/load-balancers.md");

/// The settings that the manual's nginx config expects around it. They keep nginx in one process,
/// and its files in its own folder.
const NGINX_FRAME: &str = "daemon off; master_process off; pid nginx.pid; events {}
    http { access_log off; client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi; scgi_temp_path scgi;";

/// A running load balancer. Dropping it ends the process.
#[derive(Debug)]
pub struct Balancer {
    child: Child,
    /// The address at which clients begin.
    pub address: String,
}

impl Balancer {
    /// Starts the config below the manual's `heading`, with its files in `dir`. `addresses` pairs
    /// the manual's addresses with the real ones. Clients begin at the first pair.
    pub fn start(heading: &str, addresses: &[(String, String)], dir: &Path) -> Result<Balancer> {
        let manual = std::fs::read_to_string(MANUAL)?;
        let section = manual.split_once(&format!("# {heading}\n")).context("the manual lacks the heading")?.1;
        let block = section.split("```").nth(1).and_then(|block| block.split_once('\n'));
        let (name, printed) = block.context("the manual has no config below the heading")?;
        let config = addresses.iter().fold(printed.to_owned(), |config, (printed, real)| config.replace(printed, real));
        ensure!(!config.contains("10.0.0."), "the config has an address outside this machine:\n{config}");

        program::require(name, name)?;
        let (file, log) = (dir.join("balancer.conf"), dir.join("balancer.log"));
        let mut command = program::tied(Path::new(name))?;
        if name == "nginx" {
            std::fs::write(&file, format!("{NGINX_FRAME}\n{config}}}\n"))?;
            command.args(["-e", "stderr", "-p"]).arg(dir).arg("-c").arg(&file);
        } else {
            std::fs::write(&file, config)?;
            command.args(["-db", "-n", "1000", "-f"]).arg(&file);
        }
        let child = command.stdin(Stdio::null()).stderr(File::create(&log)?).spawn()?;
        let mut balancer = Balancer { child, address: addresses[0].1.clone() };
        await_that("the balancer listens", PATIENCE, || {
            ensure!(balancer.child.try_wait()?.is_none(), "{name} has ended: {}", tail(&log, 20));
            Ok(TcpStream::connect(&balancer.address).is_ok())
        })?;
        Ok(balancer)
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
