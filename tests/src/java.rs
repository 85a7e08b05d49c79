//! Builds and runs the test programs that use the official Java client (`tests/java`). The same
//! sources are compiled against each client version. Only the first build downloads the client from
//! Maven Central.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::built_once::built_once;
use crate::program;

/// The newest tested release of RocketMQ's Java client and `mqadmin`.
pub const NEWEST: &str = "5.5.1";

/// The release before [`NEWEST`]. Drills repeat the main paths with its client and its `mqadmin`.
pub const PREVIOUS: &str = "5.4.0";

/// Heap limit of one Java test client; small because several run next to a cluster.
const HEAP: &str = "-Xmx160m";

/// Options for a short-lived JVM. They save a third of the CPU time of its startup.
pub(crate) const QUICK_START: [&str; 7] = [
    "-XX:+UseSerialGC",
    "-Xmn8m",
    "-XX:TieredStopAtLevel=1",
    "-XX:CompileThresholdScaling=10",
    "-XX:-UsePerfData",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
];

/// Gives the gRPC client eight workers instead of one for each processor. A transaction check can
/// block a worker until another one is free, so two checks at once would halt a client with two.
pub const MANY_WORKERS: &str = "-XX:ActiveProcessorCount=8";

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/java");

/// Builds the Java test programs against this client version and returns their folder.
fn built(version: &str) -> Result<PathBuf> {
    built_by_maven(&format!("java-peers-{version}"), PROJECT, &[format!("-Dclient.version={version}")])
}

/// Builds the application on the Spring Boot starter (`tests/spring`), and returns its folder. The
/// folder also has `opentelemetry-javaagent.jar`.
pub fn spring() -> Result<PathBuf> {
    built_by_maven("spring", concat!(env!("CARGO_MANIFEST_DIR"), "/spring"), &[])
}

/// Builds a Maven project once, with its libraries next to its classes, and returns the folder.
pub fn built_by_maven(name: &str, project: &str, options: &[String]) -> Result<PathBuf> {
    built_once(name, Path::new(project), |dir| {
        // Delete the old classes: Maven compares file times, and would keep them in a folder that
        // was copied.
        let _ = std::fs::remove_dir_all(dir.join("classes"));
        let mut maven = Command::new("mvn");
        maven.args(["--batch-mode", "--quiet", "--file"]).arg(Path::new(project).join("pom.xml")).args(options);
        maven.arg(format!("-Dpeers.build={}", dir.display())).arg("process-classes");
        maven.env("JDK_JAVA_OPTIONS", "-XX:+UseSerialGC -XX:TieredStopAtLevel=1");
        let cannot = || format!("Maven cannot build {name} (the first build needs Maven Central)");
        program::run(&mut maven).with_context(cannot)?;
        Ok(())
    })
}

/// Returns the command that runs `io.ledgermq.peer.<program>` with this client version, without
/// options. The client stores its logs and the offsets of broadcasting groups in `scratch`.
pub(crate) fn command(version: &str, program: &str, scratch: &Path) -> Result<Command> {
    let built = built(version)?;
    let mut command = Command::new("java");
    // The test programs use non-ASCII text, whatever the locale of the test runner.
    command.env("LC_ALL", "C.UTF-8");
    command
        .arg(HEAP)
        .args(QUICK_START)
        // The first logging option is for the 5.x client, the second for 4.x.
        .arg(format!("-Drocketmq.log.root={}", scratch.display()))
        .arg(format!("-Drocketmq.client.logRoot={}", scratch.display()))
        .arg(format!("-Drocketmq.client.localOffsetStoreDir={}", scratch.join("offsets").display()))
        .arg("-cp")
        .arg(format!("{}/classes:{}/lib/*", built.display(), built.display()))
        .arg(format!("io.ledgermq.peer.{program}"));
    Ok(command)
}

#[cfg(test)]
mod tests {
    /// Builds the Java test programs ahead of the tests that need them, so that the slow first
    /// build does not count against their time.
    #[test]
    fn the_peers_on_both_java_clients_can_be_built() {
        for version in [super::NEWEST, "4.9.8"] {
            super::built(version).unwrap();
        }
    }

    /// Builds the application on the Spring Boot starter ahead of the tests that need it.
    #[test]
    fn the_spring_application_can_be_built() {
        super::spring().unwrap();
    }

    /// Builds `mqadmin` and RocketMQ's SQL92 filter engine ahead of the tests that need them.
    #[test]
    fn the_tools_of_rocketmq_can_be_built() {
        crate::mqadmin::built(super::NEWEST).unwrap();
        super::built_by_maven("sql92", concat!(env!("CARGO_MANIFEST_DIR"), "/sql92"), &[]).unwrap();
    }
}
