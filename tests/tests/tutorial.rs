//! Runs the blocks of docs/getting-started.md as they stand, in an empty folder and network.
//!
//! | Block | What the test does |
//! |---|---|
//! | `sh` | runs the block, which must succeed |
//! | `console` | runs each `$ ` line, and compares its output with the lines below by [`shape`] |
//! | `sh` below [`KEEPS_RUNNING`] | starts the block, and stops it with Ctrl-C after the last block |
//! | `text` after such a block | waits until that block has printed these lines |
//!
//! The test waits for nothing else, and repeats no command. It thus meets every race that a quick
//! reader meets.

mod shape;

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::await_that;
use ledgermq_tests::network::Network;
use ledgermq_tests::{alone, program};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag, TagEnd};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::NamedTempFile;

use crate::repository::in_repository;

const KEEPS_RUNNING: &str = "<!-- keeps running -->";
/// The time for one step. The slowest one takes about a minute on an idle machine.
const STEP_PATIENCE: Duration = Duration::from_secs(300);

/// Something that the reader types.
#[derive(Debug, Default)]
struct Step {
    script: String,
    /// The output that the page shows.
    example: Option<String>,
    keeps_running: bool,
}

fn console_steps(block: &str) -> Vec<Step> {
    let mut steps = Vec::<Step>::new();
    for line in block.split_inclusive('\n') {
        match (line.strip_prefix("$ "), steps.last_mut()) {
            (Some(typed), _) => {
                steps.push(Step { script: typed.to_owned(), example: Some(String::new()), keeps_running: false });
            }
            (None, Some(step)) if step.script.ends_with("\\\n") => step.script += line,
            (None, Some(step)) => step.example.get_or_insert_default().push_str(line),
            (None, None) => panic!("a console block must start with a command:\n{block}"),
        }
    }
    steps
}

fn steps(page: &str) -> Vec<Step> {
    let (mut steps, mut language, mut text, mut keeps_running) = (Vec::new(), String::new(), String::new(), false);
    for event in Parser::new(page) {
        match event {
            Event::Html(html) => keeps_running |= html.trim() == KEEPS_RUNNING,
            Event::Start(Tag::CodeBlock(kind)) => {
                let CodeBlockKind::Fenced(name) = kind else { panic!("a block of the tutorial lacks its fences") };
                (language, text) = (name.into_string(), String::new());
            }
            Event::Text(part) => text += &part,
            Event::End(TagEnd::CodeBlock) => {
                match (language.as_str(), steps.last_mut()) {
                    ("sh", _) => steps.push(Step { script: text.clone(), example: None, keeps_running }),
                    ("console", _) => steps.extend(console_steps(&text)),
                    ("text", Some(Step { keeps_running: true, example: example @ None, .. })) => {
                        *example = Some(format!("…\n{text}…"));
                    }
                    _ => assert!(!text.contains("ledgermq "), "the test would not run this block:\n{text}"),
                }
                keeps_running = false;
            }
            _ => {}
        }
    }
    steps
}

/// The shell of one step. Dropping this value kills all that the step has started.
struct Terminal {
    shell: Child,
    output: NamedTempFile,
}

impl Terminal {
    fn open(script: &str, folder: &Path, programs: &Path) -> Result<Terminal> {
        let output = NamedTempFile::new()?;
        let path = format!("{}:{}", programs.display(), std::env::var("PATH")?);
        let mut command = program::tied(Path::new("bash"))?;
        command.args(["-e", "-o", "pipefail", "-c", script.trim_end()]).current_dir(folder).process_group(0);
        command.env_clear().env("PATH", path).env("HOME", folder).stdin(Stdio::null());
        command.stdout(output.as_file().try_clone()?).stderr(output.as_file().try_clone()?);
        Ok(Terminal { shell: command.spawn()?, output })
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.output.path()).unwrap()).into_owned()
    }

    fn await_success(&mut self) -> Result<()> {
        await_that("the command ends", STEP_PATIENCE, || Ok(self.shell.try_wait()?.is_some()))?;
        let status = self.shell.wait()?;
        ensure!(status.success(), "the command ended with {status}");
        Ok(())
    }

    /// Waits as long as the page tells its reader to wait, and checks the output.
    fn follow(&mut self, step: &Step) -> Result<()> {
        let fits = |output: &str| step.example.as_ref().is_none_or(|example| shape::fits(example, output));
        if step.keeps_running {
            return await_that("the output has the page's lines", STEP_PATIENCE, || {
                ensure!(self.shell.try_wait()?.is_none(), "the command has ended");
                Ok(fits(&self.output()))
            })
            .map(drop);
        }
        self.await_success()?;
        ensure!(fits(&self.output()), "the page shows other output:\n{}", step.example.as_deref().unwrap_or_default());
        Ok(())
    }

    fn press_ctrl_c(&mut self) -> Result<()> {
        ensure!(self.shell.try_wait()?.is_none(), "the command has ended before Ctrl-C");
        kill_process_group(Pid::from_child(&self.shell), Signal::INT)?;
        self.await_success()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if matches!(self.shell.try_wait(), Ok(None)) {
            let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
            let _ = self.shell.wait();
        }
    }
}

fn run(steps: &[Step]) -> Result<()> {
    let (folder, programs) = (tempfile::tempdir()?, tempfile::tempdir()?);
    std::os::unix::fs::symlink(program::ledgermq()?.canonicalize()?, programs.path().join("ledgermq"))?;
    let transcript = |step: &Step, terminal: &Terminal| format!("$ {}{}", step.script, terminal.output());
    let mut running = Vec::new();
    for step in steps {
        let mut terminal = Terminal::open(&step.script, folder.path(), programs.path())?;
        terminal.follow(step).with_context(|| transcript(step, &terminal))?;
        print!("{}", transcript(step, &terminal));
        running.extend(step.keeps_running.then_some((step, terminal)));
    }
    for (step, mut terminal) in running {
        terminal.press_ctrl_c().with_context(|| transcript(step, &terminal))?;
    }
    Ok(())
}

/// The tutorial is the first thing that a newcomer tries.
#[test]
fn the_tutorial_runs_as_it_stands() -> Result<()> {
    let steps = steps(&fs::read_to_string(in_repository("docs/getting-started.md"))?);
    assert!(steps.len() >= 10 && steps[0].keeps_running, "the tutorial's blocks were not found: {steps:?}");
    let _machine = alone::share()?;
    // The tutorial uses the default ports.
    let _network = Network::new(0)?;
    run(&steps)
}

#[test]
fn a_broken_tutorial_is_found() {
    let failure = |page: &str| format!("{:#}", run(&steps(page)).unwrap_err());
    assert!(failure("```sh\nledgermq no-such-command | cat\ntrue\n```").contains("ended with exit status: 2"));
    assert!(failure("```console\n$ echo \\\n  new\nold\n```").contains("new\n: the page shows other output:\nold"));
    assert!(failure(&format!("{KEEPS_RUNNING}\n```sh\ntrue\n```\n```text\nready\n```")).contains("has ended"));
}
