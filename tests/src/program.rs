//! Finds and runs the programs that tests need: the built `ledgermq` and system tools. A missing
//! program fails the test with an explanation; no test is skipped.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;

use anyhow::{Context, Result, bail};

use crate::alone::build_dir;

/// Returns the `ledgermq` executable: `LEDGERMQ_BIN` if set, otherwise the one in the build folder,
/// rebuilt if stale.
pub fn ledgermq() -> Result<PathBuf> {
    static BUILT: OnceLock<std::result::Result<PathBuf, String>> = OnceLock::new();
    BUILT.get_or_init(|| build().map_err(|e| format!("{e:#}"))).clone().map_err(anyhow::Error::msg)
}

/// Returns a `ledgermq` executable with deliberate bugs, which the tests must detect:
/// `LEDGERMQ_PLANTED_BIN` if set, otherwise [`ledgermq`].
pub fn planted() -> Result<PathBuf> {
    std::env::var_os("LEDGERMQ_PLANTED_BIN").map_or_else(ledgermq, |path| Ok(path.into()))
}

/// The executable of an earlier release: `LEDGERMQ_RELEASED_BIN`, or that of the latest release,
/// built first if it is missing.
pub fn released() -> Result<PathBuf> {
    std::env::var_os("LEDGERMQ_RELEASED_BIN").map_or_else(|| build_release(-1), |path| Ok(path.into()))
}

/// The executable of release 0.1.0, built first if it is missing.
pub fn first_release() -> Result<PathBuf> {
    build_release(0)
}

/// Builds the release at this place in the list of `scripts/lib/release.sh`.
fn build_release(place: i32) -> Result<PathBuf> {
    let build =
        format!(". scripts/lib/setup.sh && . scripts/lib/release.sh && release_program ${{RELEASED_COMMITS[{place}]}}");
    let built = run(Command::new("bash").args(["-c", &build]).current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")))?;
    Ok(String::from_utf8(built.stdout)?.trim_end().into())
}

/// Returns a command whose process is killed when the thread that started it exits.
pub fn tied(program: &Path) -> Result<Command> {
    require("setpriv", "util-linux")?;
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    Ok(command)
}

fn build() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("LEDGERMQ_BIN") {
        return Ok(path.into());
    }
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    // Select the same packages and features as the scripts; otherwise cargo would rebuild.
    command.args(["build", "--quiet", "--workspace", "--bins", "--examples"]);
    command.args(cfg!(feature = "planted-bugs").then_some("--all-features")).arg("--manifest-path");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml"));
    run(&mut command).context("cannot build ledgermq")?;
    Ok(build_dir()?.join("ledgermq"))
}

/// Fails with an installation hint unless the program `name` is installed.
pub fn require(name: &str, package: &str) -> Result<()> {
    let found = std::env::var_os("PATH").is_some_and(|path| {
        std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]).any(|dir| dir.join(name).is_file())
    });
    anyhow::ensure!(
        found,
        "this test needs `{name}`: install the Debian package {package} (scripts/lib/setup.sh does it)"
    );
    Ok(())
}

/// Fails unless the test runs as root, which mounting and tracing require.
pub fn require_root() -> Result<()> {
    anyhow::ensure!(
        rustix::process::geteuid().is_root(),
        "this test mounts file systems and traces processes: run it as root"
    );
    Ok(())
}

/// Runs a command to completion. A failure status becomes an error that includes the command's
/// output.
pub fn run(command: &mut Command) -> Result<Output> {
    let output = output(command)?;
    if !output.status.success() {
        bail!("{command:?} ended with {}: {}", output.status, words(&output));
    }
    Ok(output)
}

/// Runs a command to its end, whatever its status.
pub fn output(command: &mut Command) -> Result<Output> {
    command.stdin(Stdio::null()).output().with_context(|| format!("cannot run {command:?}"))
}

/// Returns a command's stdout and stderr as one trimmed string.
pub fn words(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr)).trim().to_owned()
}
