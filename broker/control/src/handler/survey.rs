//! LEDGER_SURVEY: what a tool needs to plan an order. A Raft group counts as down unless its leader
//! answers, so a command does the same whether the group is unlisted, leaderless or frozen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::answer::Handled;
use ledgermq_broker::handler::raft::status::answer;
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{Basis, Capacity, Item, Rows, Survey};
use ledgermq_placement::GroupState;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::CATALOGUE_LEVEL;
use ledgermq_state::stamp::{DEDUP_BYTES_MAX, QUEUES_MAX, Refusal, TOPICS_MAX};
use tokio::time::{Instant, sleep, timeout};

use super::catalogue::parse;
use crate::balancer::StoredLayout;
use crate::ordering::{Awaited, CatalogueAnswer, Keeper};

/// Time for which a survey waits for the leader of a listed group. An election takes less.
const ELECTION_WAIT_MAX: Duration = Duration::from_secs(2);

/// Pause between two questions during that time.
const PAUSE: Duration = Duration::from_millis(100);

/// Maximum wait until this group's copy has the reports that the survey has caused.
const COPY_WAIT_MAX: Duration = Duration::from_millis(500);

/// Responds with the survey. Only a member of a group that is up has a current copy.
pub async fn survey(keeper: Arc<Keeper>, replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let (topics, role) = (parse::<Vec<String>>(&request)?, replica.role());
    if role.leader.is_some() {
        let survey = take(&keeper, &replica, &topics).await;
        if survey.up.contains(&replica.identity().broker_name) {
            return Ok(answer(&survey));
        }
    }
    let remark = format!("{} has no leader: ask a member of another group", replica.identity().broker_name);
    Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark))
}

/// Surveys the cluster from `replica`, with the settings of these topics.
pub(super) async fn take(keeper: &Keeper, replica: &Replica, topics: &[String]) -> Survey {
    let leaders = ask_leaders(keeper, replica).await;
    await_copy(keeper, replica).await;
    let (tables, states) = (replica.tables(), StoredLayout::of(replica.tables()).group_states());
    let has_state = |group: &String, has: fn(&GroupState) -> bool| states.get(group).is_some_and(has);
    let mut groups = all_groups(keeper, replica);
    groups.retain(|group| {
        !has_state(group, |state| matches!(state, GroupState::Founding(_))) || is_listed(&leaders, group)
    });
    let (up, down): (BTreeSet<_>, BTreeSet<_>) = groups.iter().cloned().partition(|group| leaders.contains_key(group));

    let is_closed = |group: &String| has_state(group, |it| matches!(it, GroupState::Draining | GroupState::Retired));
    let closed = BTreeSet::from_iter(states.keys().filter(|group| is_closed(group)).cloned());
    let has_catalogue = tables.level() >= CATALOGUE_LEVEL && tables.catalogue_head().is_some_and(|head| head.is_whole);
    let missing_orderer = Some(keeper.ordering_group()).filter(|group| has_catalogue && !up.contains(group));
    // A group that the layout lacks may be gone for good.
    let gets_changes = |group: &&String| has_catalogue && missing_orderer.is_none() && states.contains_key(*group);
    let open =
        up.iter().chain(down.iter().filter(gets_changes)).filter(|group| !closed.contains(*group)).cloned().collect();

    // The version comes before the rows, so that it is never the newer of the two.
    let rows = StoredRows(tables);
    let indexes = leaders.iter().map(|(group, answer)| (group.clone(), answer.applied_index)).collect();
    let basis = Some(Basis { version: rows.version(), indexes, time_ms: replica.log.time_ms() });
    let copies_of = |topic: &String| (topic.clone(), rows.entry(&Item::Topic(topic.clone())).topics());
    let topics = has_catalogue.then(|| topics.iter().map(copies_of).collect());
    let windows = leaders.iter().map(|(group, answer)| (group.clone(), answer.window())).collect();
    let capacity =
        Some(Capacity { topics: TOPICS_MAX as u64, queues: QUEUES_MAX as u64, dedup_bytes: DEDUP_BYTES_MAX });
    let (level, unmoved) = (tables.level(), rows.unmoved_groups());
    Survey { capacity, basis, windows, level, up, down, open, closed, unmoved, missing_orderer, topics }
}

/// Whether a group that is being founded serves already.
fn is_listed(leaders: &BTreeMap<String, CatalogueAnswer>, group: &str) -> bool {
    leaders.get(group).is_some_and(|answer| answer.has_followed)
}

/// Returns the Raft groups that a name server, the catalogue or the layout knows, unless they are
/// retired.
pub(super) fn all_groups(keeper: &Keeper, replica: &Replica) -> BTreeSet<String> {
    let mut groups = &keeper.known_groups() | &StoredRows(replica.tables()).groups();
    for (group, state) in StoredLayout::of(replica.tables()).group_states() {
        match state {
            GroupState::Active | GroupState::Draining => _ = groups.insert(group),
            GroupState::Retired => _ = groups.remove(&group),
            GroupState::Founding(_) => {}
        }
    }
    groups
}

/// Lets the leaders report their changes, and returns their answers.
async fn ask_leaders(keeper: &Keeper, replica: &Replica) -> BTreeMap<String, CatalogueAnswer> {
    let began = Instant::now();
    keeper.renew_listing().await;
    loop {
        let mut answers = keeper.await_groups(replica, &Awaited::default(), |_| true).await;
        answers.retain(|_, answer| answer.leads || answer.is_opaque);
        if keeper.known_groups().iter().all(|group| answers.contains_key(group)) || began.elapsed() >= ELECTION_WAIT_MAX
        {
            return answers;
        }
        sleep(PAUSE).await;
    }
}

async fn await_copy(keeper: &Keeper, replica: &Replica) {
    let Some(newest) = keeper.newest_head().filter(|_| replica.tables().level() >= CATALOGUE_LEVEL) else { return };
    let mut own = replica.tables().watch_catalogue();
    if newest.is_ahead_of(own.borrow().as_deref()) {
        replica.catalogue.call();
    }
    // An order on an older copy is refused as outdated, and the tool plans again.
    let _ = timeout(COPY_WAIT_MAX, own.wait_for(|own| !newest.is_ahead_of(own.as_deref()))).await;
}
