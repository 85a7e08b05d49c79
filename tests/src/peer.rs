//! Runs peers: test programs in `tests/java` and `tests/go` that use the official client libraries.
//! They share one command line (`Produce`, `Consume`, `Pull`, `Request`, `Respond`, `Later`,
//! `Transact`, `Admin`) and one history format.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;

use crate::cluster::{PATIENCE, POLL, signal};
use crate::history::{Event, History};
use crate::{go, java};

/// Startup timeout of a Java or Go program. A JVM that shares two processors with many others needs
/// tens of seconds.
pub const START_PATIENCE: Duration = Duration::from_secs(180);

/// Which official client library a test program is built on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Library {
    /// The test program uses RocketMQ's Java client 5.5.1.
    Java5,
    /// The test program uses RocketMQ's Java client 5.4.0.
    PreviousJava5,
    /// The test program uses RocketMQ's Java client 4.9.8, which most installations still run.
    Java4,
    /// The test program uses RocketMQ's Go client v2.1.2.
    Go,
}

impl Library {
    /// Returns the library's name as used in topic and group names.
    pub fn name(self) -> &'static str {
        match self {
            Library::Java5 => "java5",
            Library::PreviousJava5 => "previous-java5",
            Library::Java4 => "java4",
            Library::Go => "go",
        }
    }

    /// The command that runs `program`, without its options; `scratch` is for the library's own
    /// files.
    fn command(self, program: &str, scratch: &Path) -> Result<Command> {
        match self {
            Library::Java5 => java::command(java::NEWEST, program, scratch),
            Library::PreviousJava5 => java::command(java::PREVIOUS, program, scratch),
            Library::Java4 => java::command("4.9.8", program, scratch),
            Library::Go => go::command(program, scratch),
        }
    }
}

/// A running test program that uses an official client library. It exits when its stdin closes, so
/// it cannot outlive the test.
#[derive(Debug)]
pub struct Peer {
    process: String,
    child: Child,
    stdin_pipe: Option<ChildStdin>,
    history: PathBuf,
    errors: PathBuf,
}

impl Peer {
    /// Starts `program` with `library` under the name `process`. Its recorded events and its stderr
    /// go to `dir`. Returns once its client has started.
    ///
    /// # Errors
    /// When the program cannot be built or started, or ends early.
    pub fn start(library: Library, program: &str, process: &str, dir: &Path, options: &[(&str, &str)]) -> Result<Peer> {
        let history = dir.join(format!("{process}.jsonl"));
        let errors = dir.join(format!("{process}.err"));
        let scratch = dir.join(format!("{process}-files"));
        let mut child = library
            .command(program, &scratch)?
            .args(["--process", process])
            .args(options.iter().flat_map(|(name, value)| [format!("--{name}"), (*value).to_owned()]))
            .stdin(Stdio::piped())
            .stdout(File::create_new(&history)?)
            .stderr(File::create(&errors)?)
            .spawn()
            .with_context(|| format!("cannot start {program} on {library:?}"))?;
        let stdin_pipe = child.stdin.take();
        let mut peer = Peer { process: process.to_owned(), child, stdin_pipe, history, errors };
        peer.await_mark("started", START_PATIENCE)?;
        Ok(peer)
    }

    /// Like [`Self::start`], but starts the program again if its client's first call fails.
    ///
    /// # Errors
    /// As [`Self::start`], after `starts_max` starts at most.
    pub fn start_up_to(
        starts_max: usize,
        library: Library,
        program: &str,
        process: &str,
        dir: &Path,
        options: &[(&str, &str)],
    ) -> Result<Peer> {
        let start = || Peer::start(library, program, process, dir, options);
        (1..starts_max).fold(start(), |started, _| match started {
            Err(error) if format!("{error:#}").contains("remoting.exception") => {
                std::fs::remove_file(dir.join(format!("{process}.jsonl")))?;
                start()
            }
            started => started,
        })
    }

    /// Returns the events that the program has recorded so far.
    ///
    /// # Errors
    /// When the file with the program's recorded events cannot be read or parsed.
    pub fn history(&self) -> Result<History> {
        History::read(&[&self.history])
    }

    /// Waits until the test client records the note `mark` (a `Mark` event).
    ///
    /// # Errors
    /// When `patience` expires or the program exits.
    pub fn await_mark(&mut self, mark: &str, patience: Duration) -> Result<()> {
        let found = |event: &Event| matches!(event, Event::Mark { what, .. } if what == mark);
        self.await_history(&format!("the note '{mark}'"), patience, |h| h.events.iter().any(found))
    }

    /// Waits until a producer records the note `done`. A busy machine may take any time for that,
    /// as long as sends are acknowledged.
    ///
    /// # Errors
    /// Fails when no send is acknowledged for [`PATIENCE`], or the program ends.
    pub fn await_done(&mut self) -> Result<()> {
        let is_done = |event: &Event| matches!(event, Event::Mark { what, .. } if what == "done");
        // The programs `Later` and `Transact` record an acknowledgement as a note.
        let is_acknowledgement = |event: &&Event| match event {
            Event::Mark { what, .. } => what.starts_with("sent ") || what.starts_with("half "),
            other => matches!(other, Event::Ok { .. }),
        };
        let progress = |history: &History| match history.events.iter().any(is_done) {
            true => usize::MAX,
            false => history.events.iter().filter(is_acknowledgement).count(),
        };
        self.await_count("the note 'done'", usize::MAX, progress)
    }

    /// Waits until the program's recorded events satisfy `done`.
    ///
    /// # Errors
    /// When `patience` expires or the program exits.
    pub fn await_history(&mut self, what: &str, patience: Duration, done: impl Fn(&History) -> bool) -> Result<()> {
        self.await_goal(what, patience, 1, |history| usize::from(done(history)))
    }

    /// Waits until `count`, computed from the program's recorded events, reaches `goal`. A busy
    /// machine may take any time for that, as long as the count grows.
    ///
    /// # Errors
    /// Fails when the count does not grow for [`PATIENCE`], or the program ends.
    pub fn await_count(&mut self, what: &str, goal: usize, count: impl Fn(&History) -> usize) -> Result<()> {
        self.await_goal(what, PATIENCE, goal, count)
    }

    /// Waits until `count` reaches `goal`. The timeout starts again each time that the count grows.
    fn await_goal(
        &mut self,
        what: &str,
        patience: Duration,
        goal: usize,
        count: impl Fn(&History) -> usize,
    ) -> Result<()> {
        let mut deadline = Instant::now() + patience;
        let (mut history, mut judged, mut reached) = (History::default(), None, 0);
        loop {
            let ended = self.child.try_wait()?;
            // Read only new events, and call `done` only if there are any. Rereading all events
            // would take CPU from the programs under test.
            let end = history.read_on(&self.history, judged.unwrap_or(0))?;
            if judged.replace(end) != Some(end) {
                let counted = count(&history);
                if counted >= goal {
                    return Ok(());
                }
                if counted > reached {
                    (reached, deadline) = (counted, Instant::now() + patience);
                }
            }
            if let Some(status) = ended {
                bail!("{} ended with {status} before {what}: {}", self.process, self.errors());
            }
            ensure!(
                Instant::now() < deadline,
                "{}: no {what} within {patience:?}; last events {:?}; {}",
                self.process,
                &history.events[history.events.len().saturating_sub(3)..],
                self.errors()
            );
            std::thread::sleep(POLL);
        }
    }

    /// Tells the program to send no further message. It goes on consuming and answering checks.
    ///
    /// # Errors
    /// When the program has ended.
    pub fn stop_sending(&mut self) -> Result<()> {
        let written = self.stdin_pipe.as_mut().context("the program has no input")?.write_all(b"\n");
        written.with_context(|| format!("{} has ended: {}", self.process, self.errors()))
    }

    /// Stops the program gracefully and returns the file with its recorded events.
    ///
    /// # Errors
    /// When the program does not stop, or exits with a failure.
    pub fn stop(mut self) -> Result<PathBuf> {
        self.stdin_pipe = None;
        self.await_mark("stopped", PATIENCE)?;
        let status = self.child.wait()?;
        ensure!(status.success(), "{} ended with {status}: {}", self.process, self.errors());
        Ok(self.history.clone())
    }

    /// Kills the program with SIGKILL and returns the file with its recorded events.
    ///
    /// # Errors
    /// When it cannot be killed.
    pub fn kill(mut self) -> Result<PathBuf> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(self.history.clone())
    }

    /// Suspends the program with SIGSTOP: its connections stay open but unresponsive. It can still
    /// be killed.
    ///
    /// # Errors
    /// Fails if the program is no longer running.
    pub fn hang(&self) -> Result<()> {
        signal(self.child.id(), Signal::STOP)
    }

    /// Lets a suspended program go on.
    ///
    /// # Errors
    /// Fails if the program is no longer running.
    pub fn resume(&self) -> Result<()> {
        signal(self.child.id(), Signal::CONT)
    }

    fn errors(&self) -> String {
        std::fs::read_to_string(&self.errors).unwrap_or_default()
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
