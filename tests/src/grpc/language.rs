//! The languages of the official gRPC clients: what each client can do, and how its test program
//! is built and started. Only the first build downloads the client's locked version.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::built_once::built_once;
use crate::{go, java, program};

const PROJECTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/grpc");

/// An official gRPC client. docs/grpc.md names the versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// The official Java gRPC client: `rocketmq-client-java` from Maven Central.
    Java,
    /// The official Go gRPC client: the module `rocketmq-clients/golang`.
    Go,
    /// The official Python gRPC client: `rocketmq-python-client` from PyPI.
    Python,
    /// The official Node.js gRPC client: `rocketmq-client-nodejs` from npm.
    Node,
    /// The official Rust gRPC client: the crate `rocketmq`.
    Rust,
}

impl Language {
    /// Whether the client takes a list of addresses, and uses the next address when a node dies.
    pub(super) fn fails_over(self) -> bool {
        matches!(self, Language::Java | Language::Go | Language::Python)
    }

    /// Whether the client soon reopens a broken telemetry stream, which carries transaction checks.
    /// Go and Python reopen it only with their next settings, which they send every five minutes.
    pub(super) fn reopens_telemetry(self) -> bool {
        matches!(self, Language::Java | Language::Node)
    }

    /// Whether a simple consumer's start waits until a node has accepted its subscription. Python
    /// does not wait, and Rust names its topic only in its first receive.
    pub(super) fn subscribes_at_start(self) -> bool {
        matches!(self, Language::Java | Language::Go | Language::Node)
    }

    /// Whether the client library supports all of these: push consumers, recalls, priorities and
    /// changes of invisible time.
    pub fn is_complete(self) -> bool {
        self != Language::Rust
    }

    /// Returns the command that starts the test program. The client writes its logs below `logs`.
    pub(super) fn command(self, logs: &Path) -> Result<Command> {
        let built = self.built()?;
        let mut command = Command::new(match self {
            Language::Java => "java".into(),
            Language::Go => built.clone(),
            Language::Python => "python3".into(),
            Language::Node => "node".into(),
            Language::Rust => built.join("target/debug/grpc-peer"),
        });
        match self {
            Language::Java => command
                .args(java::QUICK_START)
                .arg(java::MANY_WORKERS)
                .arg("-Xmx512m")
                .arg(format!("-Drocketmq.log.root={}", logs.display()))
                .arg("-cp")
                .arg(format!("{0}/classes:{0}/lib/*", built.display()))
                .arg("io.ledgermq.grpc.Peer"),
            Language::Go => command.env("rocketmq.client.logRoot", logs),
            Language::Python => command.arg(self.project().join("peer.py")).env("PYTHONPATH", built),
            Language::Node => command.arg(built.join("peer.js")),
            Language::Rust => &mut command,
        };
        // Several clients sign their local time as if it were UTC. A distant time zone shows that
        // the broker accepts such signatures.
        command.env("TZ", "Asia/Shanghai").env("HOME", logs);
        Ok(command)
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn project(self) -> PathBuf {
        Path::new(PROJECTS).join(self.name())
    }

    /// Builds the test program. Returns its folder, or for Go its executable.
    fn built(self) -> Result<PathBuf> {
        let (name, project) = (format!("grpc-{}", self.name()), self.project());
        match self {
            Language::Java => java::built_by_maven(&name, &project.to_string_lossy(), &[]),
            Language::Go => go::built(&name, &project),
            Language::Python => built_once(&name, &project, |dir| install_python_client(&project, dir)),
            Language::Node => built_once(&name, &project, |dir| build_node_peer(&project, dir)),
            Language::Rust => built_once(&name, &project, |dir| build_rust_peer(&project, dir)),
        }
    }
}

fn install_python_client(project: &Path, dir: &Path) -> Result<()> {
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "install", "--upgrade", "--no-deps", "--only-binary", ":all:"]);
    pip.args(["-r", "requirements.txt", "--target"]).arg(dir).current_dir(project);
    program::run(&mut pip).map(drop).context("pip cannot install the client (the first run needs PyPI)")
}

fn build_node_peer(project: &Path, dir: &Path) -> Result<()> {
    // npm installs next to package.json. A copy of the project keeps the packages out of the
    // repository.
    for file in std::fs::read_dir(project)? {
        let file = file?;
        std::fs::copy(file.path(), dir.join(file.file_name()))?;
    }
    let mut npm = Command::new("npm");
    npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(dir);
    program::run(&mut npm).context("npm cannot install the client (the first run needs the npm registry)")?;
    program::run(Command::new(dir.join("node_modules/.bin/tsc")).current_dir(dir)).map(drop)
}

fn build_rust_peer(project: &Path, dir: &Path) -> Result<()> {
    // Cargo cleans only a folder that it has created.
    let dir = &dir.join("target");
    let mut cargo = Command::new("cargo");
    // Clean first: Cargo compares file times, and would keep a program that was built from another
    // clone of the repository.
    program::run(cargo.args(["clean", "--package", "grpc-peer", "--target-dir"]).arg(dir).current_dir(project))?;
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--locked", "--quiet", "--target-dir"]).arg(dir).current_dir(project);
    program::run(&mut cargo).map(drop).context("cargo cannot build the peer (the first build needs crates.io)")
}

/// These tests build the client test programs ahead of the scenarios, so that a slow first build
/// does not count against a scenario's time limit.
#[cfg(test)]
mod tests {
    use super::Language;

    #[test]
    fn the_rust_peer_can_be_built() {
        Language::Rust.built().unwrap();
    }

    #[test]
    fn the_other_peers_can_be_built() {
        for language in [Language::Java, Language::Go, Language::Python, Language::Node] {
            language.built().unwrap();
        }
    }
}
