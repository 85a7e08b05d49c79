//! What a group's leader remembers between two reports. A drained group is deleted as soon as a
//! report says that it holds nothing, so this module makes sure of that first.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_broker::account::connected::ConnectedReaders;
use ledgermq_broker::account::loss::OtherReaders;
use ledgermq_broker::handler::admin::readers;
use ledgermq_broker::members::MemberLinks;
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::retirement::SETTLE;
use ledgermq_placement::{GroupView, TARGET_PATIENCE_MS};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant};
use uuid::Uuid;

use super::accounts::HandOver;
use super::holdings::{bound_topics, histories, holds, own_topics};
use crate::ordering::Keeper;

/// A look at what a group holds visits all its queues, so the next one waits this many times as
/// long as the look took.
const REST_PER_LOOK: u32 = 200;

/// The longest such wait. `group retire` waits for a new look, and gives up after two minutes.
const REST_MAX: Duration = Duration::from_secs(60);

/// One leadership of one group.
#[derive(Default)]
pub struct Leading {
    term: u64,
    last_look: Option<Look>,
    /// The task that runs [`close`].
    closing: JoinSet<Result<(), String>>,
    /// The outcome of the last such task, if the group has held nothing since.
    closed: Option<Result<(), String>>,
    accounts: HandOver,
    /// Since when each learner has not answered.
    silent_learners: BTreeMap<Uuid, Instant>,
}

/// What a group held at a look.
struct Look {
    /// The applied index before the look. An active group that applies nothing needs no new one.
    index: u64,
    was_retiring: bool,
    was_drained: bool,
    next: Instant,
    holds: Vec<String>,
    bound_topics: Vec<String>,
    histories: BTreeMap<String, u64>,
}

impl Leading {
    /// Adds to `view` what takes time to find out. `orders` says whether the group is the ordering
    /// group.
    pub async fn complete(&mut self, links: &MemberLinks, view: &mut GroupView, orders: bool) {
        let replica = links.replica();
        if self.term != replica.role().term {
            *self = Self { term: replica.role().term, ..Self::default() };
        }
        self.add_unreached(view);
        // The outcome is taken before the look, which must see all that the closing has stored.
        if let Some(outcome) = self.closing.try_join_next() {
            self.closed = Some(outcome.expect("closing a group does not panic"));
        }
        self.add_holdings(links, view).await;
        if view.is_drained && orders {
            view.holds.push("the role of the ordering group, which `ledgermq admin acl move` hands on".to_owned());
        }
        let is_ending = view.is_drained && view.holds.is_empty();
        replica.keep_retries(!is_ending);
        if !is_ending {
            (self.closing, self.closed) = (JoinSet::new(), None);
        } else if self.closed != Some(Ok(())) {
            let doubt = self.closed.clone().and_then(Result::err);
            view.holds.push(doubt.unwrap_or_else(|| "whatever its last check finds".to_owned()));
            if self.closing.is_empty() {
                self.closing.spawn(close(Arc::clone(replica)));
            }
        }
    }

    /// Follows [`Self::complete`]. A drained group that holds nothing else still holds its
    /// accounts.
    pub fn hand_accounts_over(&mut self, keeper: &Arc<Keeper>, replica: &Arc<Replica>, view: &mut GroupView) {
        self.accounts.hold(keeper, replica, view);
    }

    fn add_unreached(&mut self, view: &mut GroupView) {
        let silent = view.members.iter().filter(|member| !member.votes && !view.hears(member.raft_id));
        let since = |replica| (replica, self.silent_learners.get(&replica).copied().unwrap_or_else(Instant::now));
        self.silent_learners = silent.map(|member| since(member.replica)).collect();
        let overdue = |(replica, since): (&Uuid, &Instant)| {
            (since.elapsed() >= Duration::from_millis(TARGET_PATIENCE_MS)).then_some(*replica)
        };
        view.unreached = self.silent_learners.iter().filter_map(overdue).collect();
    }

    /// Adds what would be lost with the group. An older "nothing" is never used for a drained one.
    async fn add_holdings(&mut self, links: &MemberLinks, view: &mut GroupView) {
        // Only a retiring group asks for the readers without offsets. Their pulls change no index.
        let (replica, is_retiring) = (links.replica(), links.replica().is_retiring());
        let (is_drained, index) = (view.is_drained, replica.tables().applied_index());
        let is_usable = |last: &Look| {
            let is_recent = (last.index == index && !is_retiring) || Instant::now() < last.next;
            let is_same_stage = (last.was_retiring, last.was_drained) == (is_retiring, is_drained);
            is_same_stage && is_recent && !(is_drained && last.holds.is_empty())
        };
        let look = match self.last_look.take().filter(is_usable) {
            Some(last) => last,
            None if is_drained && replica.log.read_barrier().await.is_err() => {
                return view.holds.push("whatever a newer leader has stored".to_owned());
            }
            None => {
                let mut others = OtherReaders::default();
                if is_retiring {
                    others.connected = ConnectedReaders::ask(links, None).await;
                }
                let (began, replica) = (Instant::now(), Arc::clone(replica));
                let find = move || (holds(&replica, &others), bound_topics(&replica), histories(&replica));
                let found = tokio::task::spawn_blocking(find).await;
                let (holds, bound_topics, histories) = found.expect("a look at the state does not panic");
                let next = Instant::now() + (began.elapsed() * REST_PER_LOOK).min(REST_MAX);
                Look { index, was_retiring: is_retiring, was_drained: is_drained, next, holds, bound_topics, histories }
            }
        };
        (view.holds, view.bound_topics, view.holds_index) = (look.holds.clone(), look.bound_topics.clone(), look.index);
        view.histories.clone_from(&look.histories);
        self.last_look = Some(look);
    }
}

/// Prepares the last look at a group that seems empty, and that stores no more retries. A consumer
/// group may so far have read a topic only in other Raft groups. Such a consumer group gets offsets
/// in this Raft group, so that the look counts its unread messages. The error says what may still
/// be lost.
async fn close(replica: Arc<Replica>) -> Result<(), String> {
    tokio::time::sleep(SETTLE).await;
    for topic in own_topics(&replica) {
        let has_messages = (0..topic.queue_count()).any(|queue| topic.min_offset(queue) < topic.next_offset(queue));
        if has_messages && !readers::start_all(&replica, &topic).await.unwrap_or(false) {
            return Err(format!("messages of topic {}, whose other Raft groups do not all answer", topic.name()));
        }
    }
    Ok(())
}
