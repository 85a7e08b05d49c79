//! Reads, checks and writes one file of the record of released interfaces. An unindented line is a
//! probe (a command or request to try) or a comment. The indented words below a probe are the facts
//! that the release showed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use ledgermq_tests::cluster::await_that;

pub(super) type Facts = BTreeSet<String>;

/// Prefix of a recorded fact about an interface that is a requirement on the user, such as a
/// mandatory option. The current program may drop these, but not add any.
pub(super) const NEEDS: &str = "needs:";

/// Suffix for the path of a JSON value whose type is unknown (null or empty).
pub(super) const ANY: &str = ":any";

const LINE_WIDTH: usize = 130;

/// The released commits, oldest first. Each names the folder of its record.
const RELEASES: [&str; 3] = ["5cd83a7", "ea079aa", "fca4aeb"];

/// Returns the folders of the records to check, or only the latest one while it is being recorded.
pub(super) fn folders() -> impl Iterator<Item = PathBuf> {
    let first = if released_sources().is_some() { RELEASES.len() - 1 } else { 0 };
    RELEASES[first..].iter().map(|commit| Path::new(env!("CARGO_MANIFEST_DIR")).join("data/interfaces").join(commit))
}

/// Returns the source folder of the release while its interfaces are being recorded; `None` in
/// normal test runs.
pub(super) fn released_sources() -> Option<PathBuf> {
    std::env::var_os("LEDGERMQ_RECORD_INTERFACES").map(PathBuf::from)
}

pub(super) struct Record {
    path: PathBuf,
    lines: Vec<(String, Facts)>,
}

impl Record {
    pub(super) fn read(folder: &Path, name: &str) -> Record {
        let path = folder.join(name);
        let mut lines: Vec<(String, Facts)> = Vec::new();
        for line in std::fs::read_to_string(&path).unwrap().lines() {
            match lines.last_mut() {
                Some((_, facts)) if line.starts_with(' ') => facts.extend(line.split_whitespace().map(str::to_owned)),
                _ => lines.push((line.to_owned(), Facts::new())),
            }
        }
        Record { path, lines }
    }

    pub(super) fn add(&mut self, probe: &str) {
        if self.lines.iter().all(|(line, _)| line != probe) {
            self.lines.push((probe.to_owned(), Facts::new()));
        }
    }

    /// Repeats each probe (a command or request) for up to `patience`, until its output shows the
    /// facts recorded for the release. While recording, writes the facts instead.
    pub(super) fn check(&self, patience: Duration, mut observe: impl FnMut(&str) -> Result<Facts>) {
        if released_sources().is_some() {
            return self.write(patience.min(Duration::from_millis(500)), observe);
        }
        let file = self.path.display();
        for (probe, released) in self.lines.iter().filter(|(line, _)| is_probe(line)) {
            assert!(!released.is_empty(), "{file}: `{probe}` has no facts: run scripts/record-interfaces.sh");
            let mut findings = BTreeSet::new();
            let kept = await_that(probe, patience, || {
                let finding =
                    observe(probe).map_or_else(|error| format!("{error:#}"), |today| breaks(released, &today));
                let is_kept = finding.is_empty();
                findings.insert(finding);
                Ok(is_kept)
            });
            assert!(kept.is_ok(), "{file}: `{probe}` differs from the release: {findings:#?}");
        }
    }

    /// Records what each probe (a command or request to try) shows of the release's interface.
    /// There is no expected result to wait for yet, so it sleeps for `pause` before each.
    fn write(&self, pause: Duration, mut observe: impl FnMut(&str) -> Result<Facts>) {
        let mut text = String::new();
        for (line, _) in &self.lines {
            text += line;
            if is_probe(line) {
                std::thread::sleep(pause);
                let mut width = LINE_WIDTH;
                for fact in observe(line).unwrap() {
                    if width + fact.len() >= LINE_WIDTH {
                        text += "\n   ";
                        width = 0;
                    }
                    text += &format!(" {fact}");
                    width += fact.len() + 1;
                }
            }
            text.push('\n');
        }
        std::fs::write(&self.path, text).unwrap();
    }
}

fn is_probe(line: &str) -> bool {
    !line.is_empty() && !line.starts_with('#')
}

/// Describes the differences that would break a user of the release; empty if there are none.
fn breaks(released: &Facts, today: &Facts) -> String {
    let has_path = |path| today.iter().filter_map(|it| it.strip_prefix(path)).any(|it| it.starts_with([':', '.', '[']));
    let gone = released.difference(today);
    let gone = gone.filter(|fact| !fact.starts_with(NEEDS) && !fact.strip_suffix(ANY).is_some_and(has_path));
    let demands = today.difference(released).filter(|fact| fact.starts_with(NEEDS)).cloned();
    gone.map(|fact| format!("lacks {fact}")).chain(demands).collect::<Vec<_>>().join(", ")
}

/// The comparison with a released interface must accept additions, and reject removals and new
/// requirements.
#[test]
fn additions_pass_and_losses_do_not() {
    let facts = |words: &str| words.split(' ').map(str::to_owned).collect::<Facts>();
    let released = facts(".a:int .b:any needs:--old");
    assert_eq!(breaks(&released, &facts(".a:int .b.c:int .d:int")), "");
    assert_eq!(breaks(&released, &facts(".a:string .bc:any needs:--new")), "lacks .a:int, lacks .b:any, needs:--new");
}
