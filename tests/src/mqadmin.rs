//! Runs commands of RocketMQ's own `mqadmin` one after another in a single JVM and reads their
//! output. The exit code is useless: it is 0 even on failure. The first build downloads `mqadmin`
//! from Maven Central.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::cluster::PATIENCE;
use crate::java::{NEWEST, QUICK_START, built_by_maven};
use crate::user::User;

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/mqadmin");

/// Heap limit of the JVM; small because it runs next to a cluster.
const HEAP: &str = "-Xmx256m";

/// Pause between two runs of a command whose output is being polled.
const PAUSE: Duration = Duration::from_millis(200);

/// A JVM that runs `mqadmin` commands. It exits when its stdin closes, so it cannot outlive the
/// test.
#[derive(Debug)]
pub struct Mqadmin {
    namesrv: String,
    /// The folder with `tools.yml`, from which each `mqadmin` command reads its user's credentials.
    conf: PathBuf,
    child: Child,
    commands: ChildStdin,
    printed: BufReader<ChildStdout>,
}

impl Mqadmin {
    /// Starts the JVM for the cluster behind `namesrv`, with its logs in `dir`. Returns once a
    /// first command has succeeded, because on a busy machine class loading can exceed a command's
    /// timeout. In a secure cluster, the commands sign as the Super user.
    ///
    /// # Errors
    /// When `mqadmin` cannot be built or started, or never gets a response.
    pub fn start(namesrv: &str, dir: &Path) -> Result<Mqadmin> {
        Mqadmin::start_of(NEWEST, namesrv, dir)
    }

    /// Like [`Mqadmin::start`], with the `mqadmin` of this RocketMQ release.
    ///
    /// # Errors
    /// As for [`Mqadmin::start`].
    pub fn start_of(release: &str, namesrv: &str, dir: &Path) -> Result<Mqadmin> {
        let built = built(release)?;
        let mut child = Command::new("java")
            .env("LC_ALL", "C.UTF-8")
            .arg(HEAP)
            .args(QUICK_START)
            .arg(format!("-Duser.home={}", dir.display()))
            .arg(format!("-Drocketmq.log.root={}", dir.display()))
            .arg(format!("-Drocketmq.home.dir={}", dir.display()))
            .arg("-cp")
            .arg(format!("{}/classes:{}/lib/*", built.display(), built.display()))
            .arg("io.ledgermq.mqadmin.Run")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start java")?;
        let commands = child.stdin.take().context("no pipe to java")?;
        let printed = BufReader::new(child.stdout.take().context("no pipe from java")?);
        let mut mqadmin = Mqadmin { namesrv: namesrv.to_owned(), conf: dir.join("conf"), child, commands, printed };
        if let Some(user) = User::super_at(namesrv) {
            mqadmin.sign_as(&user)?;
        }
        mqadmin.run_until(&["clusterList"], "answered", |printed| !printed.contains("Exception"))?;
        Ok(mqadmin)
    }

    /// Makes the next commands sign as this user.
    ///
    /// # Errors
    /// When `tools.yml` cannot be written.
    pub fn sign_as(&self, user: &User) -> Result<()> {
        std::fs::create_dir_all(&self.conf)?;
        let text = format!("accessKey: '{}'\nsecretKey: '{}'\n", user.name, user.password);
        Ok(std::fs::write(self.conf.join("tools.yml"), text)?)
    }

    /// Runs a command and returns its output, even if the command failed.
    ///
    /// # Errors
    /// When the JVM has ended.
    pub fn print(&mut self, words: &[&str]) -> Result<String> {
        let words = if words[0].starts_with('@') {
            [&words[..1], &[&self.namesrv], &words[1..]].concat()
        } else {
            [words, &["-n", &self.namesrv]].concat()
        };
        writeln!(self.commands, "{}", words.join("\t")).context("cannot send a command to the JVM of mqadmin")?;
        self.commands.flush()?;
        let mut len = String::new();
        self.printed.read_line(&mut len)?;
        let len = len.trim().parse().with_context(|| format!("{words:?} was not answered: {len:?}"))?;
        let mut bytes = vec![0; len];
        self.printed.read_exact(&mut bytes)?;
        String::from_utf8(bytes).with_context(|| format!("the output of {words:?} is not UTF-8"))
    }

    /// Runs a command that must not fail.
    ///
    /// # Errors
    /// Fails if `mqadmin` printed the stack trace of an exception.
    pub fn run(&mut self, words: &[&str]) -> Result<String> {
        let printed = self.print(words)?;
        ensure!(!printed.contains("Exception"), "mqadmin {words:?} failed:\n{printed}");
        Ok(printed)
    }

    /// Repeats a command until its output satisfies `done`, ignoring earlier failures.
    ///
    /// # Errors
    /// When that does not happen within `PATIENCE`.
    pub fn run_until(&mut self, words: &[&str], what: &str, done: impl Fn(&str) -> bool) -> Result<String> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let printed = self.print(words)?;
            if done(&printed) {
                return Ok(printed);
            }
            ensure!(Instant::now() < deadline, "mqadmin {words:?}: not {what} within {PATIENCE:?}:\n{printed}");
            std::thread::sleep(PAUSE);
        }
    }

    /// Waits until the broker knows the group member whose client id contains `process`, and
    /// returns that id.
    ///
    /// # Errors
    /// When the member does not appear within `PATIENCE`.
    pub fn client_of(&mut self, group: &str, process: &str) -> Result<String> {
        let words = ["consumerConnection", "-g", group];
        let printed = self.run_until(&words, "connected", |printed| printed.contains(process))?;
        let id = printed.split_whitespace().find(|word| word.contains(process));
        Ok(id.with_context(|| format!("no client id of {process}: {printed}"))?.to_owned())
    }
}

impl Drop for Mqadmin {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Builds the `mqadmin` of this RocketMQ release, and returns its folder.
pub(crate) fn built(release: &str) -> Result<PathBuf> {
    built_by_maven(&format!("mqadmin-{release}"), PROJECT, &[format!("-Dclient.version={release}")])
}

/// Returns the words of each line whose first word is `first`.
pub fn rows<'a>(printed: &'a str, first: &str) -> Vec<Vec<&'a str>> {
    let lines = printed.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    lines.filter(|words| words.first() == Some(&first)).collect()
}

/// Returns the value after "name:". Spaces before the colon are allowed.
pub fn value<'a>(printed: &'a str, name: &str) -> Option<&'a str> {
    printed.lines().find_map(|line| line.trim_start().strip_prefix(name)?.trim_start().strip_prefix(':')).map(str::trim)
}
