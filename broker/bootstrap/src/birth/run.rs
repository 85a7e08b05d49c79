//! Runs a birth on the real disk and network: rounds of questions, with a step after each round.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_dledger::fs::OsFs;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::answer::{Answer, Heard, Silence};
use super::calls::CallLog;
use super::error::BirthError;
use super::exchange::{self, Fetched, Key};
use super::files::{Stage, StateFile};
use super::seed::{self, Progress, Seed};
use super::settings::{Home, Outcome, Settings};
use super::wait::Wait;

/// Shortest and longest pause between two rounds. The pause grows while nothing changes.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Maximum time for which a settled member waits for the answer of its own address.
const TWIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Time after which the log names the seeds whose confirmation is missing. Every birth has such
/// waits, for up to the second in which the last seed listens for calls.
const CONFIRMATION_PATIENCE: Duration = Duration::from_secs(2);

/// Founds the cluster together with the other seeds, or checks the data folder of a node that is a
/// member already. A seeded node calls this function at each start, before it opens any replica.
///
/// The caller holds the data folder's lock. The function uses the Raft port until it returns. While
/// it waits, `status` and the log say for whom. It returns [`Outcome::Stopped`] once `stop` is true
/// or closed.
///
/// # Errors
/// [`BirthError`], whose message says how to fix the problem.
pub async fn found(
    settings: Settings,
    status: &watch::Sender<String>,
    mut stop: watch::Receiver<bool>,
) -> Result<Outcome, BirthError> {
    let key = Key::new(settings.secret.as_ref());
    // Bind first, so that a node that was started twice changes no file.
    let listener = exchange::bind(settings.raft_listen).await?;
    loop {
        let opened = settings.clone();
        let seed = blocking(move || Seed::open(Arc::new(OsFs), opened, Uuid::new_v4(), Uuid::new_v4())).await?;
        let (answer, answers) = watch::channel(Arc::new(seed.answer()));
        let calls = CallLog::default();
        let rounds = Rounds { seeds: &settings.terms.seeds, key: &key, answer, calls: calls.clone(), status };
        let note_call = move |from, answer: Option<Fetched>| calls.note(from, answer.and_then(|it| it.heard().ok()));
        let ended = tokio::select! {
            ended = rounds.run(seed, &mut stop) => ended?,
            never = exchange::serve(&listener, &settings.terms.cluster, &key, answers, note_call) => never,
            never = rounds.calls.listen(settings.is_alone) => never,
        };
        match ended {
            Some(outcome) => return Ok(outcome),
            None => tracing::info!("the data folder or the mark has changed, and is read again"),
        }
    }
}

/// Records that the data folder has entered an existing cluster, by joining or by adoption, and
/// writes the mark. Does nothing if the folder belongs to that cluster already. Blocks on the disk.
///
/// # Errors
/// A file cannot be written, or the folder belongs to another cluster.
pub fn enrol(home: &Home, cluster: &str, cluster_id: Uuid, founded_by_seeds: bool) -> Result<(), BirthError> {
    seed::enrol(&OsFs, home, cluster, cluster_id, founded_by_seeds)
}

/// Whether the data folder is a member of a cluster that seeds have founded.
pub fn is_founded_by_seeds(data_dir: &Path) -> bool {
    StateFile::birth(data_dir).read(&OsFs).ok().flatten().is_some_and(|state| state.stage.is_founded_by_seeds())
}

/// Returns [`Outcome::Founder`] or [`Outcome::Member`] if the data folder belongs to a member. Does
/// not check the mark, and changes nothing.
///
/// # Errors
/// The birth file cannot be read.
pub fn peek(data_dir: &Path) -> Result<Option<Outcome>, BirthError> {
    Ok(StateFile::birth(data_dir).read(&OsFs)?.and_then(|state| match state.stage {
        Stage::Born(record) => record.place_of(state.id).map(|place| Outcome::Founder { record, place }),
        Stage::Enrolled { cluster_id, .. } => Some(Outcome::Member { cluster_id }),
        Stage::Promised | Stage::Accepted(_) | Stage::Decided(_) => None,
    }))
}

/// Returns the id of the cluster that a node's mark names, or `None` if there is no mark.
///
/// # Errors
/// The mark cannot be read.
pub fn marked_cluster(mark_file: &Path) -> Result<Option<Uuid>, BirthError> {
    let mark = StateFile::mark(mark_file).read(&OsFs)?;
    Ok(mark.and_then(|mark| mark.stage.cluster().map(|(_, id)| id)))
}

/// The rounds of one opened node.
struct Rounds<'a> {
    seeds: &'a [String],
    key: &'a Key,
    /// The answer that the Raft port gives.
    answer: watch::Sender<Arc<Answer>>,
    calls: CallLog,
    status: &'a watch::Sender<String>,
}

impl Rounds<'_> {
    /// Runs until the birth ends. Returns `None` if the node must be opened again.
    async fn run(&self, mut seed: Seed, stop: &mut watch::Receiver<bool>) -> Result<Option<Outcome>, BirthError> {
        let (mut pause, mut last_wait, mut changed) = (Duration::ZERO, None, Instant::now());
        loop {
            let next_round = async {
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                self.ask_all(&seed).await
            };
            // A stop never interrupts a step, so no write outlasts the caller's lock.
            let round = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return Ok(Some(Outcome::Stopped)),
                round = next_round => round,
            };
            let calls = self.calls.calls();
            let has_listened = calls.is_some();
            let progress;
            (progress, seed) = blocking(move || (seed.advance(&round, calls.as_ref()), seed)).await;
            match progress? {
                Progress::Ended(outcome) => return Ok(Some(outcome)),
                Progress::FilesChanged => return Ok(None),
                Progress::Stepped => {
                    self.answer.send_replace(Arc::new(seed.answer()));
                    (pause, last_wait) = (Duration::ZERO, None);
                }
                Progress::Waits(wait) => {
                    if last_wait.as_ref() != Some(&wait) {
                        changed = Instant::now();
                    }
                    let is_brief = matches!(wait, Wait::Unconfirmed(_)) && changed.elapsed() < CONFIRMATION_PATIENCE;
                    // A call that is still to come can make the sentence wrong.
                    if has_listened && !is_brief {
                        self.tell(&wait);
                    }
                    (pause, last_wait) = ((changed.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX), Some(wait));
                }
            }
        }
    }

    /// Asks the seeds at the same time.
    async fn ask_all(&self, seed: &Seed) -> Vec<Result<Heard, Silence>> {
        let mut round = vec![Err(Silence::NotAsked); self.seeds.len()];
        let mut questions = JoinSet::new();
        for (at, address) in self.seeds.iter().enumerate().filter(|(at, _)| seed.asks(*at)) {
            let (address, key) = (address.clone(), self.key.clone());
            questions.spawn(async move { (at, exchange::ask(&address, &key).await) });
        }
        let collect = async {
            while let Some(asked) = questions.join_next().await {
                let (at, result) = asked.expect("a question does not panic");
                round[at] = result;
            }
        };
        if seed.is_settled() {
            let _ = timeout(TWIN_TIMEOUT, collect).await;
        } else {
            collect.await;
        }
        round
    }

    fn tell(&self, wait: &Wait) {
        let sentence = wait.to_string();
        if *self.status.borrow() != sentence {
            match wait {
                Wait::Silent(_) | Wait::Unconfirmed(_) => tracing::info!("this node waits: {sentence}"),
                _ => tracing::warn!("this node waits: {sentence}"),
            }
            self.status.send_replace(sentence);
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("a step of the birth does not panic")
}
