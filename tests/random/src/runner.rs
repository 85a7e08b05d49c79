//! Runs schedules, each in a process of its own. A run owns the network namespace of its process.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ledgermq_tests::program;
use parking_lot::Mutex;

use crate::finding::{Finding, Rule, Verdict};
use crate::schedule::Schedule;
use crate::{known, run, say};

pub(crate) const SCHEDULE_FILE: &str = "schedule.json";

/// Maximum time of one run.
const RUN_PATIENCE: Duration = Duration::from_secs(20 * 60);

/// Maximum length of a finding on the terminal. The verdict's file has all of it.
const FINDING_CHARS_MAX: usize = 700;

#[derive(Debug)]
pub(crate) struct Runner {
    /// The folder that gets a subfolder for each failed run.
    pub(crate) out: PathBuf,
    /// The program of the last release.
    pub(crate) release: Option<PathBuf>,
    /// Number of runs at the same time.
    pub(crate) jobs: usize,
}

impl Runner {
    /// Runs a schedule in the subfolder `name`, and prints the result. Only a failed run's folder
    /// stays.
    pub(crate) fn run(&self, schedule: &Schedule, name: &str) -> Result<Verdict> {
        let folder = self.out.join(name);
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(SCHEDULE_FILE), schedule.to_text()?)?;
        let began = Instant::now();
        // This path still works after a build has replaced the program.
        let own_program = PathBuf::from(format!("/proc/{}/exe", std::process::id()));
        let mut command = program::tied(&own_program)?;
        command.arg("--run-in").arg(&folder).args(self.release.iter().flat_map(|path| [Path::new("--release"), path]));
        // A run that hangs or panics then leaves its site, with the servers' logs, in its folder.
        command.env("TMPDIR", &folder);
        let output = program::output(&mut command)?;
        let verdict = Verdict::read(&folder).unwrap_or_else(|_| {
            let finding = Finding { rule: Rule::Harness, text: program::words(&output) };
            Verdict { findings: vec![finding], ..Verdict::default() }
        });
        say(&describe(name, &verdict, began.elapsed().as_secs(), &folder));
        if verdict.findings.is_empty() && std::env::var_os("LEDGERMQ_TEST_KEEP").is_none() {
            fs::remove_dir_all(&folder)?;
        }
        Ok(verdict)
    }

    /// Calls `work` for each task, on [`Runner::jobs`] threads. Returns the results in their order.
    pub(crate) fn each<T: Sync, R: Send>(&self, tasks: &[T], work: impl Fn(&T) -> Result<R> + Sync) -> Result<Vec<R>> {
        let open = Mutex::new(tasks.iter().enumerate());
        let results = Mutex::new(Vec::new());
        let next = || open.lock().next();
        std::thread::scope(|scope| {
            for _ in 0..self.jobs {
                scope.spawn(|| {
                    while let Some((index, task)) = next() {
                        let result = work(task);
                        results.lock().push((index, result));
                    }
                });
            }
        });
        let mut results = results.into_inner();
        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }
}

/// Runs the schedule in `folder` in this process, and writes the verdict beside it.
pub(crate) fn run_in(folder: &Path, release: Option<PathBuf>) -> Result<()> {
    let schedule = Schedule::read(&folder.join(SCHEDULE_FILE))?;
    ensure!(release.is_some() || !schedule.shape.begins_on_release, "this schedule needs the last release");
    // The other threads would wait for a failed one for ever. The servers die with this process.
    std::panic::set_hook(Box::new(|panic| {
        say(&panic.to_string());
        std::process::exit(101);
    }));
    std::thread::spawn(|| {
        std::thread::sleep(RUN_PATIENCE);
        panic!("the run has not ended within {RUN_PATIENCE:?}");
    });
    run::run(&schedule, folder, release)
}

/// Returns the known failures that a run has invited, and that can explain `finding`.
pub(crate) fn suspects(verdict: &Verdict, finding: &Finding) -> Vec<&'static str> {
    let invited = known::all(true).filter(|known| verdict.invited.contains(known.name));
    invited.filter(|known| finding.is_among(known.symptoms)).map(|known| known.name).collect()
}

fn describe(name: &str, verdict: &Verdict, seconds: u64, folder: &Path) -> String {
    let result = if verdict.findings.is_empty() { "ok" } else { "FAILED" };
    let mut text = format!("{name}: {result} after {seconds} s, {} steps, {}", verdict.played.len(), verdict.summary);
    for finding in &verdict.findings {
        text += &format!("\n  {}", String::from_iter(finding.to_string().chars().take(FINDING_CHARS_MAX)));
        for suspect in suspects(verdict, finding) {
            text += &format!("\n    this fits the known failure: {suspect}");
        }
    }
    if !verdict.findings.is_empty() {
        text += &format!("\n  the schedule, the history and the logs are in {}", folder.display());
    }
    text
}
