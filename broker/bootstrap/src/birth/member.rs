//! What a member does for the births of other nodes: it answers their questions, and calls them. A
//! member also asks itself, to find the address at which it is reached.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::Lineage;
use ledgermq_dledger::{GroupId, SideProtocol};
use ledgermq_security::Secret;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use uuid::Uuid;

use super::answer::{Answer, Standing};
use super::calls::call_all;
use super::error::BirthError;
use super::exchange::{self, Key, QUESTION_MAGIC};
use super::files::StateFile;
use super::settings::Settings;
use crate::config::BrokerConfig;

/// Maximum time for which a member waits for the answer of an address that may be its own.
const OWN_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

fn answer_of(config: &BrokerConfig) -> Answer {
    // A config that lists its groups must start without a readable birth file.
    let state = StateFile::birth(&config.data_dir).read(&OsFs).ok().flatten();
    let founded_by_seeds = state.as_ref().is_some_and(|state| state.stage.is_founded_by_seeds());
    let (id, name) = state.map(|state| (state.id, state.name)).unzip();
    // A node that starts without replicas is likely to get one in its first slot.
    let first_slot = || config.first_slot.as_ref().map(|slot| slot.advertise.clone());
    let client = config.groups.first().map(|group| group.advertised()).or_else(first_slot);
    let (cluster, cluster_id) = (config.cluster.clone(), config.cluster_id);
    let standing = Standing::Living { id, name, cluster, cluster_id, client, founded_by_seeds };
    Answer { run: Uuid::new_v4(), standing }
}

/// Returns the service with which a running node tells the seeds that its cluster lives.
pub fn answers_of_running_node(config: &BrokerConfig, secret: Option<&Secret>) -> SideProtocol {
    let (answer, key) = (Arc::new(answer_of(config)), Key::new(secret));
    SideProtocol::new(QUESTION_MAGIC[0], move |stream| {
        let (answer, key) = (Arc::clone(&answer), key.clone());
        async move { exchange::reply(stream, &key, answer).await }
    })
}

/// Tells every empty node at the address of a seed or a member that the cluster lives. Such a node
/// then founds nothing, and can join (invariant B4). `members` returns the members' present Raft
/// addresses. Runs until the future is dropped.
pub async fn call_seeds(settings: Settings, config: BrokerConfig, members: impl Fn() -> Vec<String> + Send + Sync) {
    let addresses = || -> BTreeSet<String> {
        let all = settings.terms.seeds.iter().cloned().chain(members());
        all.filter(|address| !address.is_empty() && *address != config.raft_address).collect()
    };
    call_all(&config.cluster, &Key::new(settings.secret.as_ref()), answer_of(&config), addresses).await
}

/// Whether `unsafe-recover` has made each of the node's replicas a copy. Such a node has its
/// original's birth file, but shares no vote with it.
fn holds_only_copies(config: &BrokerConfig) -> bool {
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    !config.groups.is_empty()
        && config.groups.iter().all(|group| {
            let lineage = Lineage::open(&fs, &config.data_dir.join(&group.name), GroupId(group.id));
            lineage.is_ok_and(|lineage| lineage.is_copy())
        })
}

/// Returns the first of `candidates` that leads to this process. Uses the Raft port meanwhile.
///
/// # Errors
/// The port is taken, or an earlier candidate leads to a copy of this node (invariant B3).
pub async fn find_own_address(
    settings: &Settings,
    config: &BrokerConfig,
    candidates: &[String],
) -> Result<Option<String>, BirthError> {
    let listener = exchange::bind(settings.raft_listen).await?;
    let (own, key) = (Arc::new(answer_of(config)), Key::new(settings.secret.as_ref()));
    let mut questions = JoinSet::new();
    for (at, address) in candidates.iter().cloned().enumerate() {
        let key = key.clone();
        questions.spawn(async move { (at, timeout(OWN_ANSWER_TIMEOUT, exchange::ask(&address, &key)).await) });
    }
    let search = async {
        let mut results = vec![None; candidates.len()];
        for (at, address) in candidates.iter().enumerate() {
            while results[at].is_none() {
                let asked = questions.join_next().await.expect("each candidate has a question");
                let (done, result) = asked.expect("a question does not panic");
                results[done] = Some(result.ok().and_then(Result::ok));
            }
            let Some(Some(heard)) = &results[at] else { continue };
            if heard.answer.run == own.run {
                return Ok(Some(address.clone()));
            }
            let has_own_id = own.standing.id().is_some() && heard.answer.standing.id() == own.standing.id();
            if has_own_id && !holds_only_copies(config) {
                let (data_dir, maker) = (settings.home.data_dir.clone(), settings.home.name.clone());
                return Err(BirthError::Twin { data_dir, maker, seed: address.clone() });
            }
        }
        Ok(None)
    };
    let (_answer, answers) = watch::channel(Arc::clone(&own));
    tokio::select! {
        found = search => found,
        never = exchange::serve(&listener, &config.cluster, &key, answers, |_, _| {}) => never,
    }
}
