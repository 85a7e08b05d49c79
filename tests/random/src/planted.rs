//! Proves that the random test finds bugs: each planted bug must fail one of a few seeds.

use std::process::Command;

use anyhow::{Result, ensure};
use ledgermq_tests::program;

use crate::draw::{self, Wishes};
use crate::finding::{Rule, Symptom};
use crate::runner::Runner;
use crate::say;
use crate::workload::{PAYMENTS, SCRATCH};

/// Number of seeds in which a bug must show. A seed does not fix the timing, so one is not enough.
const SEEDS_MAX: u64 = 6;

/// A bug of `broker/state/src/plant.rs` or `dledger/src/plant.rs`.
struct Planted {
    name: &'static str,
    /// The crate that has the faulty code.
    in_crate: &'static str,
    /// The first seed to try. It only saves time: the bug is found by ordinary schedules.
    first_seed: u64,
    /// The findings that the bug causes. Any other finding proves nothing.
    symptoms: &'static [Symptom],
}

const PLANTED: [Planted; 15] = [
    Planted { name: "early-ack", in_crate: "dledger", first_seed: 13, symptoms: &[(Rule::Lost, "")] },
    Planted { name: "timers-early", in_crate: "state", first_seed: 7, symptoms: &[(Rule::Messages, "too early")] },
    Planted {
        name: "offsets-forgotten",
        in_crate: "state",
        first_seed: 6,
        symptoms: &[(Rule::Model, "Offset"), (Rule::Replicas, "digests differ")],
    },
    Planted {
        name: "dedup-not-restored",
        in_crate: "state",
        first_seed: 6,
        symptoms: &[(Rule::Duplicate, PAYMENTS), (Rule::Replicas, "digests differ")],
    },
    Planted {
        name: "incarnation-ignored",
        in_crate: "state",
        first_seed: 11,
        symptoms: &[(Rule::Undeleted, SCRATCH), (Rule::Lost, SCRATCH), (Rule::Crash, "panicked")],
    },
    Planted {
        name: "restore-ends-early",
        in_crate: "archive",
        first_seed: 20,
        symptoms: &[(Rule::Restore, "but lacks")],
    },
    Planted {
        name: "rollback-commits",
        in_crate: "gateway",
        first_seed: 23,
        symptoms: &[(Rule::Messages, "failed-appeared")],
    },
    Planted {
        name: "stale-projection",
        in_crate: "state",
        first_seed: 15,
        symptoms: &[(Rule::Crash, "panicked"), (Rule::Messages, "divergent")],
    },
    Planted {
        name: "retention-bytes-miscounted",
        in_crate: "state",
        first_seed: 9,
        symptoms: &[(Rule::Books, "a range of retention_bytes ")],
    },
    Planted {
        name: "full-disk-miscounted",
        in_crate: "state",
        first_seed: 9,
        symptoms: &[(Rule::Books, "a range of full_disk ")],
    },
    Planted {
        name: "retention-ms-miscounted",
        in_crate: "state",
        first_seed: 1,
        symptoms: &[(Rule::Books, "a range of retention_ms ")],
    },
    Planted {
        name: "topic-retention-miscounted",
        in_crate: "state",
        first_seed: 2,
        symptoms: &[(Rule::Books, "a range of topic_retention ")],
    },
    Planted {
        name: "purge-miscounted",
        in_crate: "state",
        first_seed: 4,
        symptoms: &[(Rule::Books, "a range of purge ")],
    },
    Planted {
        name: "topic-deletion-miscounted",
        in_crate: "state",
        first_seed: 20,
        symptoms: &[(Rule::Books, "a range of topic_deletion ")],
    },
    Planted {
        name: "reset-miscounted",
        in_crate: "state",
        first_seed: 3,
        symptoms: &[(Rule::Books, "a range of reset ")],
    },
];

/// Fails unless the program has a planted bug of this name.
pub(crate) fn check_name(name: &str) -> Result<()> {
    let output = program::output(Command::new(program::ledgermq()?).args(["broker", "--plant", name, "--help"]))?;
    ensure!(output.status.success(), "{}", program::words(&output));
    Ok(())
}

/// Returns whether all bugs are found.
pub(crate) fn find_all(runner: &Runner) -> Result<bool> {
    let seeds = runner.each(&PLANTED, |bug| find(runner, bug))?;
    for (Planted { name, in_crate, .. }, seed) in PLANTED.iter().zip(&seeds) {
        let result = seed.map_or_else(|| "NOT FOUND".to_owned(), |seed| format!("found by seed {seed}"));
        say(&format!("{name:28} in {in_crate:8} {result}"));
    }
    Ok(seeds.iter().all(Option::is_some))
}

/// Returns the seed that has found the bug.
fn find(runner: &Runner, bug: &Planted) -> Result<Option<u64>> {
    let wishes = Wishes { planted_bug: Some(bug.name.to_owned()), ..Wishes::default() };
    for seed in bug.first_seed..bug.first_seed + SEEDS_MAX {
        let verdict = runner.run(&draw::schedule(seed, &wishes), &format!("seed-{seed}-{}", bug.name))?;
        if verdict.findings.iter().any(|finding| finding.is_among(bug.symptoms)) {
            return Ok(Some(seed));
        }
    }
    Ok(None)
}
