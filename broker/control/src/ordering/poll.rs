//! Sends and serves LEDGER_CATALOGUE_COPY: a group's leader compares its copy of the catalogue with
//! those of other groups, and fetches rows. Rows travel only in responses, so no sender can push
//! any.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ledgermq_broker::handler::admin::broker_config;
use ledgermq_broker::replica::Replica;
use ledgermq_catalogue::{Former, Window};
use ledgermq_net::link::Link;
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{CATALOGUE_LEVEL, CatalogueHead, SetCatalogue};
use ledgermq_state::stamp::Refusal;
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Keeper;
use super::peers::Directory;
use super::users::exchange::WAIT_MAX;

/// Maximum wait for the heads of other groups. A new leader creates no topic meanwhile, and a
/// request waits at most a second for it.
const POLL_WAIT_MAX: Duration = Duration::from_millis(400);

/// Maximum wait of a leader for its own pass. Its answer must come before the sender gives up.
const PASS_WAIT_MAX: Duration = Duration::from_millis(600);

/// Maximum wait of the ordering leader for the quorum that confirms a lease.
const QUORUM_WAIT_MAX: Duration = Duration::from_millis(200);

/// Head start of the member that probably leads. The other members are rarely asked.
const LEADER_HEAD_START: Duration = Duration::from_millis(50);

/// Time after which the list of groups is fetched from the name servers again.
const LISTING_LIFETIME: Duration = Duration::from_millis(500);

/// Maximum size of a page, not counting its last row.
pub(super) const PAGE_BYTES_MAX: usize = 256 << 10;

/// The body of a request.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Question {
    /// The head of the sender's copy.
    #[prost(message, optional, tag = "1")]
    pub(super) head: Option<CatalogueHead>,
    /// Size of the page that the sender wants, or 0 for none.
    #[prost(uint32, tag = "2")]
    pub(super) page_bytes: u32,
    /// If set, a leader first follows the catalogue. It then tells whether it has this item.
    #[prost(string, optional, tag = "3")]
    pub(super) awaited_item: Option<String>,
    /// Further awaited items. Release 0.3.0 ignores this field and the next two.
    #[prost(string, repeated, tag = "4")]
    pub(super) more_items: Vec<String>,
    /// The Raft groups whose pause after a restore ends, once they have the awaited items.
    #[prost(string, repeated, tag = "5")]
    pub(super) ends_pause_in: Vec<String>,
    /// Whether the sender asks the ordering leader for a lease.
    #[prost(bool, tag = "6")]
    pub(super) wants_lease: bool,
}

/// The body of a response.
#[derive(Clone, PartialEq, Message)]
pub struct Answer {
    /// The head of the member's copy.
    #[prost(message, optional, tag = "1")]
    pub head: Option<CatalogueHead>,
    #[prost(message, optional, tag = "2")]
    pub(super) page: Option<SetCatalogue>,
    #[prost(bool, tag = "3")]
    pub(crate) leads: bool,
    #[prost(bool, tag = "4")]
    pub(crate) knows_leader: bool,
    /// Whether a missing head means that the group has none. A learner may still replay the past.
    #[prost(bool, tag = "5")]
    pub(super) is_sure: bool,
    /// Whether the group has the awaited items as the sender's copy has them.
    #[prost(bool, tag = "6")]
    pub(crate) has_followed: bool,
    /// Whether the member belongs to another cluster.
    #[prost(bool, tag = "7")]
    pub(super) is_foreign: bool,
    /// The result of [`Replica::unreported_retentions`], if the member leads.
    #[prost(btree_map = "string, string", tag = "8")]
    pub unreported_retentions: BTreeMap<String, String>,
    /// Whether the member leads, and knows the cluster's retentions.
    #[prost(bool, tag = "9")]
    pub may_delete: bool,
    /// Whether the member has retentions of a replaced history that its copy may lack.
    #[prost(bool, tag = "10")]
    pub is_handing_over: bool,
    /// Whether the member has just confirmed that it leads the ordering group. Release 0.3.0 sends
    /// neither this field nor the next ones.
    #[prost(bool, tag = "11")]
    pub(super) grants_lease: bool,
    /// The member's applied Raft index.
    #[prost(uint64, tag = "12")]
    pub(crate) applied_index: u64,
    #[prost(uint64, tag = "13")]
    term: u64,
    #[prost(uint64, tag = "14")]
    uptime_ms: u64,
    /// Why the group refuses awaited items, by their keys.
    #[prost(btree_map = "string, string", tag = "15")]
    pub(crate) refused: BTreeMap<String, String>,
    /// Whether the group's format level has a catalogue.
    #[prost(bool, tag = "17")]
    pub(crate) has_catalogue_level: bool,
    /// Whether the member knows no catalogue, or shares none. It is never sent.
    #[prost(bool, tag = "16")]
    pub(crate) is_opaque: bool,
}

impl Answer {
    /// Returns the window that the answer opens.
    pub(crate) fn window(&self) -> Window {
        Window { term: self.term, uptime_ms: self.uptime_ms }
    }

    /// Whether the member runs release 0.3.0 or an earlier one.
    pub(crate) fn is_of_older_release(&self) -> bool {
        self.term == 0
    }

    /// Whether the member knows its group's latest changes. A group without a catalogue has none.
    pub(super) fn speaks_for_group(&self) -> bool {
        self.leads || (self.head.is_none() && self.is_sure)
    }
}

/// A member that can be asked.
#[derive(Clone)]
pub(super) enum Source {
    Here(Arc<Replica>),
    /// A member on another node, with the id of this node's cluster, and whether that is a copy.
    There(Arc<Link>, Arc<str>, Option<bool>),
}

/// The members' answers, by the name of their group. Each group that was asked has an entry.
pub(super) type Answers = BTreeMap<String, Vec<(Source, Answer)>>;

/// What a node has heard from other nodes.
#[derive(Default)]
pub(super) struct Hearsay {
    /// The newest head of any whole copy.
    head: Option<Arc<CatalogueHead>>,
    /// The listed groups that belong to another cluster of the same name.
    foreign: BTreeSet<String>,
    /// The end of the last look-up at the name servers.
    looked_up: Option<Instant>,
    /// Whether that look-up took longer than its result lasts. A silent name server causes that.
    is_look_up_slow: bool,
}

impl Keeper {
    /// Returns the newest head that this node has or has heard of.
    pub(crate) fn newest_head(&self) -> Option<Arc<CatalogueHead>> {
        let mut heads: Vec<_> = self.replicas().iter().filter_map(|it| it.tables().catalogue_head()).collect();
        heads.extend(self.hearsay.lock().head.clone());
        heads.into_iter().max_by(|a, b| a.cmp_progress(b))
    }

    /// Like [`Self::newest_head`], after asking the ordering group.
    pub(crate) async fn current_head(&self) -> Option<Arc<CatalogueHead>> {
        let ordering_group = self.ordering_group();
        self.poll(&Question::default(), |group| group == ordering_group).await;
        self.newest_head()
    }

    /// Returns the Raft groups of this cluster, as last seen.
    pub(super) fn directory(&self) -> Directory {
        let (mut directory, hearsay) = (self.peers().known(), self.hearsay.lock());
        directory.groups.retain(|name, _| !hearsay.foreign.contains(name));
        directory
    }

    /// Returns the names of this cluster's groups that this node holds or a name server lists.
    pub fn known_groups(&self) -> BTreeSet<String> {
        self.directory().groups.into_keys().collect()
    }

    /// Fetches the list of groups, unless another task has just done so.
    pub(crate) async fn refresh_listing(&self) {
        if self.hearsay.lock().looked_up.is_none_or(|at| at.elapsed() >= LISTING_LIFETIME) {
            self.fetch_listing().await;
        }
    }

    /// Fetches the list of groups even if it is fresh, because an operator may have just seen a new
    /// group. While a name server is silent, a fresh list must do: a command takes many surveys.
    pub(crate) async fn renew_listing(&self) {
        let is_slow = self.hearsay.lock().is_look_up_slow;
        if is_slow { self.refresh_listing().await } else { self.fetch_listing().await }
    }

    async fn fetch_listing(&self) {
        let began = Instant::now();
        self.peers().look_up().await;
        let mut hearsay = self.hearsay.lock();
        (hearsay.looked_up, hearsay.is_look_up_slow) = (Some(Instant::now()), began.elapsed() >= LISTING_LIFETIME);
    }

    /// Learns where the ordering group is, after it could not be reached. A node with a replica in
    /// service also learns its name from the log.
    pub(super) async fn look_around(&self) {
        self.peers().look_up().await;
        if self.replicas.find(Replica::is_in_service).is_none() {
            self.poll(&Question::default(), |_| true).await;
        }
    }

    /// Puts a question to the chosen groups, until each leader has answered or the time is up.
    pub(super) async fn poll(&self, question: &Question, is_chosen: impl Fn(&str) -> bool) -> Answers {
        let wait = if question.awaited_item.is_some() { WAIT_MAX } else { POLL_WAIT_MAX };
        let (deadline, cluster_id) = (Instant::now() + wait, Arc::<str>::from(self.cluster_id()));
        let (mut polls, is_copy) = (JoinSet::new(), self.is_copy());
        for (name, group) in self.peers().known().groups.into_iter().filter(|(name, _)| is_chosen(name)) {
            let own = self.replicas.find(|replica| replica.identity().broker_name == name && !replica.is_removed());
            let leader = own.as_ref().and_then(|own| own.identity().address_of(own.role().leader?));
            let mut others: Vec<_> = group.leader_first().filter(|_| !self.exchange.is_cut_off()).collect();
            others.sort_by_key(|address| Some(*address) != leader.as_deref());
            let there = |address| Source::There(self.peers().link(address), Arc::clone(&cluster_id), is_copy);
            let polled = poll_group(own, others.into_iter().map(there).collect(), question.clone(), deadline);
            polls.spawn(async move { (name, polled.await) });
        }
        let mut answers: Answers = polls.join_all().await.into_iter().collect();
        let mut hearsay = self.hearsay.lock();
        for (name, of_group) in answers.iter().filter(|(_, of_group)| !of_group.is_empty()) {
            if of_group.iter().all(|(_, answer)| answer.is_foreign) {
                hearsay.foreign.insert(name.clone());
            } else {
                hearsay.foreign.remove(name);
            }
            for head in of_group.iter().filter_map(|(_, answer)| answer.head.as_ref()) {
                if head.is_ahead_of(hearsay.head.as_deref()) {
                    hearsay.head = Some(Arc::new(head.clone()));
                }
            }
        }
        answers.retain(|name, _| !hearsay.foreign.contains(name));
        answers
    }

    /// Serves another node's LEDGER_CATALOGUE_COPY, and returns the body of the response.
    ///
    /// # Errors
    /// The request is malformed.
    pub(crate) async fn answer_poll(&self, replica: &Replica, request: &RemotingCommand) -> Result<Bytes, Refusal> {
        if self.exchange.is_cut_off() {
            return Err(Refusal::new(
                ResponseCode::SERVICE_NOT_AVAILABLE,
                "a drill has cut this node off from the others",
            ));
        }
        let answer = if self.check_sender(request).is_ok() {
            let malformed =
                |error| Refusal::new(ResponseCode::INVALID_PARAMETER, format!("the body is malformed: {error}"));
            answer(replica, &Question::decode(request.body.clone()).map_err(malformed)?).await
        } else {
            Answer { is_foreign: true, ..Answer::default() }
        };
        Ok(answer.encode_to_vec().into())
    }
}

impl Source {
    /// Returns the member's answer, if any. The caller limits the wait.
    pub(super) async fn ask(&self, question: &Question) -> Option<Answer> {
        let (link, cluster_id, is_copy) = match self {
            Source::Here(replica) => return Some(answer(replica, question).await),
            Source::There(link, cluster_id, is_copy) => (link, cluster_id, is_copy),
        };
        let mut request =
            RemotingCommand::request(code::LEDGER_CATALOGUE_COPY, 0).with_ext(field::CLUSTER_ID, cluster_id);
        is_copy.iter().for_each(|is_copy| request.ext.insert_display(field::IS_COPY, is_copy));
        let response = link.ask(request.with_body(question.encode_to_vec())).await.ok()?;
        match response.code {
            ResponseCode::SUCCESS => Answer::decode(response.body).ok(),
            // An older release has no catalogue, and a node that refuses private requests shares
            // none. Waiting for either would stop a group that the release lets serve.
            ResponseCode::REQUEST_CODE_NOT_SUPPORTED | ResponseCode::NO_PERMISSION => {
                Some(Answer { knows_leader: true, is_sure: true, is_opaque: true, ..Answer::default() })
            }
            _ => None,
        }
    }
}

/// Asks this node's member of a group and then the `others`, until the leader has answered.
async fn poll_group(
    own: Option<Arc<Replica>>,
    others: Vec<Source>,
    question: Question,
    deadline: Instant,
) -> Vec<(Source, Answer)> {
    let first_choices = usize::from(own.is_some()) + usize::from(!own.as_ref().is_some_and(|own| own.serves()));
    let mut asked = JoinSet::new();
    for (rank, source) in own.map(Source::Here).into_iter().chain(others).enumerate() {
        let question = question.clone();
        asked.spawn(async move {
            if rank >= first_choices {
                sleep(LEADER_HEAD_START).await;
            }
            source.ask(&question).await.map(|answer| (source, answer))
        });
    }
    let mut answers: Vec<(Source, Answer)> = Vec::new();
    while !answers.iter().any(|(_, answer)| answer.leads)
        && let Ok(Some(ended)) = timeout_at(deadline, asked.join_next()).await
    {
        answers.extend(ended.ok().flatten());
    }
    answers
}

async fn answer(replica: &Replica, question: &Question) -> Answer {
    let (tables, progress, leads) = (replica.tables(), &replica.catalogue, replica.serves());
    let (mut has_followed, mut refused) = (false, BTreeMap::new());
    if let (Some(theirs), true) = (&question.head, leads && tables.level() >= CATALOGUE_LEVEL) {
        if question.awaited_item.is_some() {
            (has_followed, refused) = follow(replica, theirs, question).await;
        } else if theirs.is_ahead_of(tables.catalogue_head().as_deref()) {
            progress.call();
        }
    }
    // The head is read afterwards, so it has each deletion that was recorded before the question.
    let grants_lease = question.wants_lease && leads && confirms_ordering(replica).await;
    let bytes = PAGE_BYTES_MAX.min(question.page_bytes as usize);
    // Read before the head, which must have each change that these take for reported.
    let (round, has_former) = (tables.catalogue_head().map(|head| head.round), tables.has_note_under(Former::PREFIX));
    let unreported_retentions = if leads { replica.unreported_retentions() } else { BTreeMap::new() };
    let (may_delete, head) = (progress.may_delete(), tables.catalogue_head().as_deref().cloned());
    Answer {
        // A copy that has just been replaced may have left notes since they were read.
        is_handing_over: has_former || round != head.as_ref().map(|head| head.round),
        head,
        page: tables.with_catalogue(|own| (bytes > 0).then(|| own.page_for(question.head.clone(), bytes)).flatten()),
        leads,
        knows_leader: replica.role().leader.is_some(),
        is_sure: leads || replica.log.handle.membership().voters.contains(&replica.identity().raft_id),
        has_followed,
        is_foreign: false,
        unreported_retentions,
        may_delete,
        grants_lease,
        applied_index: tables.applied_index(),
        term: replica.role().term,
        uptime_ms: replica.now_ms(),
        refused,
        has_catalogue_level: tables.level() >= CATALOGUE_LEVEL,
        is_opaque: false,
    }
}

/// Lets a leader follow the catalogue up to `theirs`. Returns whether the group has the awaited
/// items, and why it refuses some.
async fn follow(replica: &Replica, theirs: &CatalogueHead, question: &Question) -> (bool, BTreeMap<String, String>) {
    let progress = &replica.catalogue;
    let has_passed = timeout(PASS_WAIT_MAX, progress.await_pass()).await.is_ok();
    if !has_passed || *progress.followed.lock() < (theirs.epoch, theirs.number) {
        return (false, BTreeMap::new());
    }
    let awaited = BTreeSet::from_iter(question.awaited_item.iter().chain(&question.more_items));
    let mut refused = progress.refused.lock().clone();
    refused.retain(|key, _| awaited.contains(key));
    let is_reported = replica
        .tables()
        .with_notes(|notes| awaited.iter().all(|key| notes.get(key.as_str()).is_none_or(|note| note.asked_index == 0)));
    let mut has_followed = is_reported && refused.is_empty();
    if has_followed && question.ends_pause_in.contains(&replica.identity().broker_name) {
        has_followed = broker_config::end_pause(replica).await.is_ok();
    }
    (has_followed, refused)
}

/// Whether a quorum confirms that `replica` leads the group which numbers its own copy.
async fn confirms_ordering(replica: &Replica) -> bool {
    let id = replica.log.handle.group();
    replica.tables().catalogue_head().is_some_and(|head| head.ordering_group_id == id.0.as_bytes())
        && matches!(timeout(QUORUM_WAIT_MAX, replica.log.read_barrier()).await, Ok(Ok(())))
}
