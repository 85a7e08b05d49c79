//! Shows a drill's progress on standard error: a bar on a terminal, plain lines otherwise.

use std::fmt::Display;
use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use ledgermq_commands::terminal::{grouped, note};

/// Interval between updates of the bar.
const BAR_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between plain progress lines.
const LINE_INTERVAL: Duration = Duration::from_secs(2);

/// Displays the progress of one phase at a time. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Progress {
    bar: Option<ProgressBar>,
}

/// The phase whose progress is being displayed.
struct Phase<'a> {
    bar: Option<&'a ProgressBar>,
    name: &'static str,
    done: &'a AtomicU64,
    total: u64,
}

impl Phase<'_> {
    fn show(&self) {
        let done = self.done.load(Ordering::Relaxed);
        match self.bar {
            Some(bar) => bar.set_position(done),
            None => note(format_args!("{}: {} of {}", self.name, grouped(done), grouped(self.total))),
        }
    }
}

impl Drop for Phase<'_> {
    fn drop(&mut self) {
        self.show();
    }
}

impl Progress {
    /// Creates a display for a phase of `total` steps.
    pub(crate) fn new(total: u64) -> Progress {
        let bar = std::io::stderr().is_terminal().then(|| {
            let style = ProgressStyle::with_template("{msg:18} [{bar:40}] {pos}/{len}  {per_sec}  {elapsed}")
                .expect("the template is a constant that parses")
                .progress_chars("=> ");
            ProgressBar::new(total).with_style(style)
        });
        Progress { bar }
    }

    /// Prints a line without disturbing the bar.
    pub(crate) fn say(&self, line: impl Display) {
        match &self.bar {
            Some(bar) => bar.println(line.to_string()),
            None => note(line),
        }
    }

    /// Runs `work` and displays the counter `done` periodically, and once more when the work ends
    /// or is dropped.
    pub(crate) async fn follow<T>(
        &self,
        name: &'static str,
        done: &AtomicU64,
        total: u64,
        work: impl Future<Output = T>,
    ) -> T {
        if let Some(bar) = &self.bar {
            bar.reset();
            bar.set_length(total);
            bar.set_message(name);
        }
        let phase = Phase { bar: self.bar.as_ref(), name, done, total };
        let interval = if self.bar.is_some() { BAR_INTERVAL } else { LINE_INTERVAL };
        let mut work = Box::pin(work);
        loop {
            match tokio::time::timeout(interval, &mut work).await {
                Ok(ended) => return ended,
                Err(_) => phase.show(),
            }
        }
    }

    /// Removes the bar, before the result table is printed.
    pub(crate) fn clear(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
