//! Shortens the schedule of a failed run. It leaves steps out while the same rule still breaks.

use std::path::Path;

use anyhow::{Context, Result};

use crate::finding::Verdict;
use crate::runner::{Runner, SCHEDULE_FILE};
use crate::say;
use crate::schedule::{Schedule, Step};

/// Maximum number of runs. The timing differs in each, so the result may not be the shortest.
const RUNS_MAX: usize = 24;

/// Shortens the schedule in the folder of a failed run, and writes `shortened.json` there.
pub(crate) fn shorten(runner: &Runner, folder: &Path) -> Result<()> {
    let schedule = Schedule::read(&folder.join(SCHEDULE_FILE))?;
    let rule = Verdict::read(folder)?.findings.first().context("that run has not failed")?.rule;
    let shortened = folder.join("shortened.json");
    let mut run_count = 0;
    let steps = reduce(schedule.steps.clone(), |steps| {
        run_count += 1;
        let candidate = Schedule { steps: steps.to_vec(), ..schedule.clone() };
        let verdict = runner.run(&candidate, &format!("seed-{}-shortened-{run_count}", schedule.seed))?;
        let still_fails = verdict.findings.iter().any(|finding| finding.rule == rule);
        // Each success is written at once, so that an interrupted search leaves its result.
        if still_fails {
            std::fs::write(&shortened, candidate.to_text()?)?;
        }
        Ok(still_fails)
    })?;
    say(&format!("{} of {} steps still break the rule {rule:?}", steps.len(), schedule.steps.len()));
    std::fs::write(&shortened, Schedule { steps, ..schedule }.to_text()?)?;
    say(&format!("repeat them with: scripts/random.sh --replay {}", shortened.display()));
    Ok(())
}

/// Leaves out ever smaller parts of `steps`, as long as the rest `fails`.
fn reduce(mut steps: Vec<Step>, mut fails: impl FnMut(&[Step]) -> Result<bool>) -> Result<Vec<Step>> {
    let mut part_length = steps.len().div_ceil(2);
    let mut start = 0;
    for _ in 0..RUNS_MAX {
        if start >= steps.len() {
            if part_length <= 1 {
                break;
            }
            part_length = part_length.div_ceil(2);
            start = 0;
        }
        let end = steps.len().min(start + part_length);
        let rest = [&steps[..start], &steps[end..]].concat();
        if fails(&rest)? {
            steps = rest;
        } else {
            start = end;
        }
    }
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::item::Item;

    #[test]
    fn only_the_two_guilty_steps_remain() {
        let steps = Vec::from_iter((0..37).map(|at_ms| Step { at_ms, for_ms: 0, item: Item::AddNode }));
        let has_both = |steps: &[Step]| Ok([5, 30].iter().all(|at_ms| steps.iter().any(|step| step.at_ms == *at_ms)));
        assert_eq!(Vec::from_iter(reduce(steps, has_both).unwrap().iter().map(|step| step.at_ms)), [5, 30]);
    }
}
