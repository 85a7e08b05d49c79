//! A running cluster as an empty node sees it, and the ways of joining that are safe.
//!
//! A member's Raft address names its node in all groups. A *token* is the fingerprint of the
//! replicas at one address. Every join at that address changes the replicas, so a token works once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ledgermq_admin::as_node::{NodeClient, without_timing};
use ledgermq_admin::invitation::{Invitation, ReportedMember};
use ledgermq_admin::members::Seat;
use ledgermq_admin::nodes::Asker;
use ledgermq_bootstrap::config::{GROUPS_MAX, JoinWord, MEMBERS_MAX, SeededConfig, canonical, slots_of};
use ledgermq_bootstrap::join_order::Order;
use ledgermq_placement::GroupState::Retired;
use ledgermq_placement::{
    Balancing, DEFAULT_SITE, LAYOUT_LEVEL, Layout, Member, Overview, Reports, SILENT_AFTER_MS, is_made_by_hand,
    is_ordered,
};
use uuid::Uuid;

use crate::plan::{Plan, PlannedReplica};

/// Maximum number of addresses that one survey asks.
const ASKED_MAX: usize = 2_048;

/// Longest wait for the layout. A new cluster makes its first one within 8 s.
const LAYOUT_WAIT_MAX: Duration = Duration::from_secs(10);
const LAYOUT_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The groups of a cluster, as their leaders report them.
pub(crate) struct Survey {
    /// The Raft address of the empty node.
    own: String,
    groups: BTreeMap<String, Invitation>,
    /// The replicas that have answered, each with its present client address.
    answered: BTreeMap<Uuid, String>,
    /// The cluster's layout, if the balancer is to give this node its replicas.
    layout: Option<Layout>,
    /// What the balancer has heard.
    reports: Reports,
}

/// Returns the fingerprint of a node's replicas, which does not depend on their order.
pub(crate) fn fingerprint(replicas: impl Iterator<Item = Uuid>) -> u32 {
    replicas.fold(0, |sum, replica| sum ^ replica.as_fields().0)
}

/// Refuses a further member in a full group.
fn check_room(group: &Invitation) -> Result<()> {
    ensure!(
        group.members.len() < MEMBERS_MAX,
        "{} has {MEMBERS_MAX} members, which is the limit: run `ledgermq admin balance resume`, so that a node \
             joins without a replica of every group",
        group.broker_name
    );
    Ok(())
}

impl Survey {
    /// Asks the client's contacts, and then every member that an answer or the layout names. Fails
    /// unless every group has a serving leader.
    pub(crate) async fn take(
        client: &NodeClient,
        seeded: &SeededConfig,
        cluster_id: Uuid,
        own: String,
    ) -> Result<Survey> {
        let mut first = Survey::of_members(client, client.contacts().to_vec(), cluster_id, &own).await;
        if first.is_err() {
            // The seeds may hold no replica any more, and then have no client port.
            let listed = client.listed_leaders(&seeded.shared.namesrv, &seeded.shared.cluster).await;
            first = Survey::of_members(client, listed, cluster_id, &own).await.or(first);
        }
        let mut survey = first?;
        let Some(Overview { layout, reports, .. }) = survey.read_overview(client).await? else { return Ok(survey) };
        // Some groups may share no node with those that were found.
        let lacking =
            layout.groups.iter().filter(|(name, it)| !survey.groups.contains_key(*name) && it.state != Retired);
        let lacking = Vec::from_iter(lacking.flat_map(|(_, group)| &group.members).map(|member| member.client.clone()));
        if !lacking.is_empty() {
            let contacts = survey.answered.into_values().chain(lacking).collect();
            survey = Survey::of_members(client, contacts, cluster_id, &own).await?;
        }
        survey.groups.retain(|name, _| layout.groups.get(name).is_none_or(|group| group.state != Retired));
        let site = seeded.site.as_deref().unwrap_or(DEFAULT_SITE);
        let is_elsewhere = |it: &Member| it.votes && layout.site_of(&it.node).is_some_and(|other| other != site);
        ensure!(
            layout.balancing != Balancing::Off || !layout.groups.values().flat_map(|it| &it.members).any(is_elsewhere),
            "this node is at another site than the voters, and only the balancer gives it standbys: run `ledgermq \
             admin balance resume` first"
        );
        let is_balanced = layout.balancing != Balancing::Off && !seeded.fixed_replicas;
        Ok(Survey { layout: is_balanced.then_some(layout), reports, ..survey })
    }

    /// Returns what the balancer knows, or `None` if the cluster's format level has no balancer.
    async fn read_overview(&self, client: &NodeClient) -> Result<Option<Overview>> {
        let is_too_old = self.groups.values().any(|group| group.level() < LAYOUT_LEVEL);
        let Some(address) = self.answered.values().next().filter(|_| !is_too_old) else { return Ok(None) };
        let until = Instant::now() + LAYOUT_WAIT_MAX;
        loop {
            match client.overview(address).await {
                Ok(overview) => return Ok(Some(overview)),
                Err(error) if Instant::now() >= until => {
                    bail!("the balancer does not answer: {}", without_timing(error))
                }
                Err(_) => tokio::time::sleep(LAYOUT_RETRY_INTERVAL).await,
            }
        }
    }

    async fn of_members(client: &NodeClient, contacts: Vec<String>, cluster_id: Uuid, own: &str) -> Result<Survey> {
        let (own, groups, answered) = (canonical(own), BTreeMap::new(), BTreeMap::new());
        let mut survey = Survey { own, groups, answered, layout: None, reports: Reports::default() };
        let (mut names, mut nodes) = (BTreeSet::new(), BTreeSet::from([survey.own.clone()]));
        let (mut addresses, mut failure) = (contacts, None);
        for n in 0..ASKED_MAX {
            let Some(address) = addresses.get(n) else { break };
            let node = match client.node_status(address).await {
                Ok(node) => node,
                Err(error) => {
                    failure.get_or_insert_with(|| without_timing(error));
                    continue;
                }
            };
            for status in node.groups {
                names.insert(status.broker_name.clone());
                let Some(group) = Invitation::of(&status) else { continue };
                ensure!(group.cluster().0 == cluster_id, "a member's address leads to another cluster");
                let replica = status.replica.parse::<Uuid>().ok();
                survey.answered.extend(replica.map(|replica| (replica, status.client_address.clone())));
                let new = group.members.iter().filter(|member| nodes.insert(canonical(&member.peer)));
                addresses.extend(new.map(|member| member.client.clone()));
                if status.is_leader() {
                    survey.groups.insert(group.broker_name.clone(), group);
                }
            }
        }
        if names.is_empty() {
            bail!("no member answers on its client port{}", failure.map(|it| format!(" ({it})")).unwrap_or_default());
        }
        if let Some(name) = names.iter().find(|name| !survey.groups.contains_key(*name)) {
            bail!("{name} has no leader: start its other members, or see docs/lost-majority.md");
        }
        Ok(survey)
    }

    fn members(&self) -> impl Iterator<Item = &ReportedMember> {
        self.groups.values().flat_map(|group| &group.members)
    }

    fn nodes(&self) -> BTreeSet<String> {
        self.members().map(|member| canonical(&member.peer)).collect()
    }

    /// Returns the Raft addresses of the nodes that have answered, as the groups record them. The
    /// address that a node reports itself can differ while the node moves.
    fn running(&self) -> BTreeSet<String> {
        self.members().filter(|it| self.answered.contains_key(&it.replica)).map(|it| canonical(&it.peer)).collect()
    }

    /// Returns the names of the groups in which a member at the address `node` votes.
    fn votes_of(&self, node: &str) -> BTreeSet<&str> {
        let votes = |group: &Invitation| {
            group.members.iter().any(|it| canonical(&it.peer) == node && !group.learners.contains(&it.raft_id))
        };
        self.groups.iter().filter(|(_, group)| votes(group)).map(|(name, _)| name.as_str()).collect()
    }

    fn token(&self, node: &str) -> JoinWord {
        let there = self.members().filter(|member| canonical(&member.peer) == node);
        JoinWord::Replace(fingerprint(there.map(|member| member.replica)))
    }

    /// Says how the empty node can join.
    pub(crate) fn advice(&self) -> String {
        let nodes = self.nodes();
        let is_learner = |group: &Invitation| {
            group.members.iter().any(|it| canonical(&it.peer) == self.own && group.learners.contains(&it.raft_id))
        };
        let is_unfinished = self.groups.values().any(is_learner);
        if is_unfinished && self.votes_of(&self.own).is_empty() {
            return "An earlier join at this address has not finished. If its data is lost for good, run \
                    `ledgermq admin join add -c CONFIG` beside this node, or `replace:HOST` as in that join"
                .to_owned();
        }
        if nodes.contains(&self.own) {
            let again = if is_unfinished { ". To repeat an unfinished `replace:HOST`, use that word" } else { "" };
            return format!(
                "If the data is lost for good, run `ledgermq admin join replace -c CONFIG` beside this node, or \
                 restart it with join = \"{}\" (variable LEDGERMQ_JOIN){again}",
                self.token(&self.own)
            );
        }
        let instead = |node: &String| format!(". To replace the silent node {node}, use {} for add", self.token(node));
        let others: String = nodes.difference(&self.running()).map(instead).collect();
        format!(
            "To add this node, run `ledgermq admin join add -c CONFIG` beside it, or restart it with join = \"add\" \
             (variable LEDGERMQ_JOIN){others}"
        )
    }

    /// Returns the Raft address of the node that `order` replaces, if it replaces one.
    fn lost_node(&self, order: &Order, is_command: bool) -> Result<Option<String>> {
        let (nodes, running, own) = (self.nodes(), self.running(), &self.own);
        let lost = match order {
            Order::Word(JoinWord::Add) => None,
            Order::Word(token) => {
                let node = nodes.iter().find(|node| self.token(node) == *token);
                let node = node.with_context(|| format!("the token {token} has been used, or is mistyped"))?;
                ensure!(!running.contains(node), "the token {token} names the node {node}, which is running");
                Some(node.clone())
            }
            Order::ReplaceSelf => Some(own.clone()),
            Order::ReplaceAt(address) => Some(address.clone()),
        };
        ensure!(!running.contains(own), "a running member has this node's address {own}");
        if let Some(lost) = &lost {
            let known = Vec::from_iter(nodes.iter().map(String::as_str)).join(", ");
            ensure!(nodes.contains(lost), "no member has the Raft address {lost}: the members are at {known}");
        }
        // A command may repeat a join that has lost its disk, unless that costs a group a further
        // voter. A config key may not, because the disk of that join may only be late.
        let own_votes = self.votes_of(own);
        let repeats = lost.as_ref().map_or(own_votes.is_empty(), |lost| own_votes.is_disjoint(&self.votes_of(lost)));
        ensure!(
            !nodes.contains(own) || lost.as_ref() == Some(own) || (is_command && repeats),
            "a member has this node's address {own}, so this node can only replace that member"
        );
        Ok(lost)
    }

    /// Whether balancing is paused, or pauses as soon as the balancer sees a group that an operator
    /// has recovered by hand, or has created with few voters.
    fn pauses(&self, layout: &Layout) -> bool {
        let is_operators = |group: &Invitation| match layout.groups.get(&group.broker_name) {
            Some(known) => known.id != group.group,
            None => {
                group.members.len().saturating_sub(group.learners.len())
                    < layout.settings.voters.min(layout.nodes.len())
            }
        };
        let mut by_hand = self.groups.values().filter(|group| is_made_by_hand(group.group));
        layout.balancing != Balancing::On || by_hand.any(is_operators)
    }

    /// Returns the time until the balancer counts the node that `plan` replaces as silent. Before
    /// that, the balancer would take the replacement for an operator's change, and would pause.
    pub(crate) fn time_to_silence(&self, plan: &Plan) -> Duration {
        let has_died = |node: &&String| **node != self.own && !self.running().contains(*node);
        let heard = plan.replaces.as_ref().filter(has_died).and_then(|node| self.reports.nodes.get(node));
        Duration::from_millis(heard.map_or(0, |heard| SILENT_AFTER_MS.saturating_sub(heard.age_ms)))
    }

    /// Returns the place of a new replica in `group`. The members at the node `lost` leave, and so
    /// do those at this node's own address.
    fn seat_in(&self, group: &Invitation, lost: Option<&String>) -> Seat {
        let votes = |member: &ReportedMember| !group.learners.contains(&member.raft_id);
        let planned = self.layout.as_ref().and_then(|layout| layout.groups.get(&group.broker_name));
        let leaves = |member: &&ReportedMember| {
            let node = canonical(&member.peer);
            // The balancer removes its own learners, and pauses if another hand does.
            let is_standby = planned.is_some_and(|planned| planned.standbys.contains_key(&member.replica));
            let is_balancers = !votes(member) && (is_ordered(member.replica) || is_standby);
            (node == self.own || Some(&node) == lost) && !is_balancers
        };
        let leavers = Vec::from_iter(group.members.iter().filter(leaves));
        let voters = group.members.iter().filter(|member| votes(member)).count();
        let voters_max = match &self.layout {
            Some(layout) if self.pauses(layout) => Some(voters.max(layout.settings.voters)),
            // The balancer removes a surplus voter, and prefers the lost one.
            Some(layout) => Some(layout.settings.voters),
            None if leavers.iter().any(|member| votes(member)) => Some(voters),
            // Without a balancer, a further node is a further voter.
            None => None,
        };
        Seat { replaces: leavers.iter().map(|member| member.raft_id).collect(), voters_max }
    }

    /// Draws new replicas for `order`: one for each group of the lost node. A further node gets one
    /// for each group, or none if the cluster balances.
    /// Members at this node's own address leave in any case. `is_command` is false for the config
    /// key `join`.
    pub(crate) fn plan(&self, order: &Order, is_command: bool, founded_by_seeds: bool) -> Result<Plan> {
        let lost = self.lost_node(order, is_command)?;
        // A group with few voters must not wait for a paused balancer.
        let is_wanted = |group: &Invitation| {
            self.layout.as_ref().is_none_or(|it| self.pauses(it) && group.members.len() < it.settings.voters)
        };
        let replaces_in = |group: &Invitation| !self.seat_in(group, lost.as_ref()).replaces.is_empty();
        let groups = self.groups.values().filter(|group| replaces_in(group) || (lost.is_none() && is_wanted(group)));
        let groups: Vec<&Invitation> = groups.collect();
        groups.iter().filter(|group| !replaces_in(group)).try_for_each(|group| check_room(group))?;
        let names: Vec<&str> = groups.iter().map(|group| group.broker_name.as_str()).collect();
        let slots = slots_of(&names).with_context(|| {
            format!("a node holds at most {GROUPS_MAX} groups: choose them with `ledgermq admin group join`")
        })?;
        let replicas = groups.iter().zip(slots).map(|(group, slot)| {
            // Silent members come last, because each costs a timeout.
            let mut members: Vec<&ReportedMember> = group.members.iter().collect();
            members.sort_by_key(|member| !self.answered.contains_key(&member.replica));
            let contact =
                |member: &&ReportedMember| self.answered.get(&member.replica).unwrap_or(&member.client).clone();
            PlannedReplica {
                group: group.broker_name.clone(),
                slot,
                replica: Uuid::new_v4(),
                seat: self.seat_in(group, lost.as_ref()),
                contacts: members.iter().map(contact).collect(),
            }
        });
        let cluster_id = self.groups.values().next().context("the cluster has no group")?.cluster().0;
        Ok(Plan {
            cluster_id,
            founded_by_seeds,
            raft: self.own.clone(),
            node_id: self.layout.as_ref().map_or(0, |layout| layout.nodes.len()) as u64 + 1,
            replaces: lost.clone(),
            replicas: replicas.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_placement::{Group, Heard};
    use serde_json::{Value, json};

    use super::*;

    /// A cluster of one group with members on the hosts `a`, `b` and `c`, of which `c` is silent.
    fn survey(own: &str, replica_at_c: Uuid) -> Survey {
        let replicas = [Uuid::from_u128(1 << 100), Uuid::from_u128(2 << 100), replica_at_c];
        let member = |((id, host), replica)| json!({ "raftId": id, "replica": replica, "peer": format!("{host}:10912"), "client": format!("{host}:1") });
        let members: Vec<Value> = (1..).zip(["a", "b", "C"]).zip(replicas).map(member).collect();
        let birth =
            json!({ "cluster": "c", "clusterId": Uuid::nil(), "segmentSize": 1, "logFormat": 1, "members": [] });
        let group = json!({
            "group": Uuid::nil(), "brokerName": "broker-a", "highestRaftId": 3, "members": members, "birth": birth,
        });
        let groups = [("broker-a".to_owned(), Invitation::of(&serde_json::from_value(group).unwrap()).unwrap())].into();
        let answered = [(replicas[0], "a:1".to_owned()), (replicas[1], "moved:1".to_owned())].into();
        Survey { own: canonical(own), groups, answered, layout: None, reports: Reports::default() }
    }

    fn replaced(survey: &Survey, order: Order) -> Result<Vec<u64>, String> {
        let plan = survey.plan(&order, true, true).map_err(|error| error.to_string())?;
        Ok(plan.replicas[0].seat.replaces.clone())
    }

    /// A `join` that is left in a config must not replace a member whose disk is only late.
    #[test]
    fn a_token_works_once_and_add_never_replaces() {
        let lost = survey("c", Uuid::from_u128(3 << 100));
        let token = lost.token("c:10912");
        assert!(lost.advice().contains(&token.to_string()));
        assert_eq!(replaced(&lost, Order::Word(token)), Ok(vec![3]));
        assert_eq!(replaced(&lost, Order::ReplaceSelf), Ok(vec![3]));
        assert!(replaced(&lost, Order::Word(JoinWord::Add)).unwrap_err().contains("only replace"));
        assert!(replaced(&lost, Order::ReplaceAt("a:10912".to_owned())).unwrap_err().contains("only replace"));
        let late = survey("c", Uuid::from_u128(4 << 100));
        assert!(replaced(&late, Order::Word(token)).unwrap_err().contains("has been used"));
    }

    /// A node that has lost its disk during a join must be able to repeat that join.
    #[test]
    fn a_command_repeats_an_unfinished_join() {
        let mut wiped = survey("d", Uuid::from_u128(3 << 100));
        let group = wiped.groups.get_mut("broker-a").unwrap();
        let (replica, peer) = (Uuid::from_u128(4 << 100), "d:10912".to_owned());
        let learner = ReportedMember { raft_id: 4, replica, peer, ..group.members[0].clone() };
        (group.members, group.learners) = ([&group.members[..], &[learner]].concat(), vec![4]);
        assert!(wiped.advice().contains("has not finished"));
        assert_eq!(replaced(&wiped, Order::Word(JoinWord::Add)), Ok(vec![4]));
        assert_eq!(replaced(&wiped, Order::ReplaceAt("c:10912".to_owned())), Ok(vec![3, 4]));
        assert!(wiped.plan(&Order::Word(JoinWord::Add), false, true).is_err(), "the disk may only be late");
        wiped.own = canonical("c");
        wiped.groups.get_mut("broker-a").unwrap().members[3].peer = canonical("c");
        assert!(wiped.advice().contains(&wiped.token("c:10912").to_string()), "a token must stay available");
    }

    #[test]
    fn only_a_further_node_without_a_balancer_may_enlarge_a_group() {
        let mut new = survey("d", Uuid::from_u128(3 << 100));
        let voters_max = |survey: &Survey, order| survey.plan(&order, true, true).unwrap().replicas[0].seat.voters_max;
        assert_eq!(voters_max(&new, Order::Word(JoinWord::Add)), None);
        assert_eq!(voters_max(&new, Order::ReplaceAt("c:10912".to_owned())), Some(3));

        let group = new.groups.get_mut("broker-a").unwrap();
        let replica = uuid::Builder::from_custom_bytes([4; 16]).into_uuid();
        group.members.push(ReportedMember { raft_id: 4, replica, peer: canonical("d"), ..group.members[0].clone() });
        group.learners = vec![4];
        new.layout = Some(Layout { balancing: Balancing::On, ..Layout::default() });
        let plan = new.plan(&Order::ReplaceSelf, true, true).unwrap();
        assert!(plan.replicas.is_empty(), "the target of a move has had no vote");

        new.groups.get_mut("broker-a").unwrap().learners.clear();
        assert_eq!(voters_max(&new, Order::ReplaceSelf), Some(3), "the balancer shrinks a group of four");
        new.layout = Some(Layout { balancing: Balancing::Paused(String::new()), ..Layout::default() });
        assert_eq!(voters_max(&new, Order::ReplaceSelf), Some(4));
    }

    #[test]
    fn a_replacement_waits_until_the_balancer_misses_the_dead_node() {
        let mut new = survey("d", Uuid::from_u128(3 << 100));
        let heard = Heard { age_ms: 3_000, ..Heard::default() };
        new.reports.nodes = ["a", "c"].map(|host| (canonical(host), heard.clone())).into();
        for (lost, wait_s) in [("c", 7), ("a", 0)] {
            let plan = new.plan(&Order::ReplaceAt(canonical(lost)), true, true).unwrap();
            assert_eq!(new.time_to_silence(&plan), Duration::from_secs(wait_s), "{lost}");
        }
    }

    /// Release 0.3.0 writes no limit of voters.
    #[test]
    fn a_stored_plan_is_read_with_and_without_its_limit() {
        let plan = survey("c", Uuid::from_u128(3 << 100)).plan(&Order::ReplaceSelf, true, true).unwrap();
        let text = toml::to_string(&plan).unwrap();
        for (text, voters_max) in [(text.replace("voters_max = 3\n", ""), None), (text, Some(3))] {
            let seat = toml::from_str::<Plan>(&text).unwrap().replicas.remove(0).seat;
            assert_eq!((seat.replaces, seat.voters_max), (vec![3], voters_max));
        }
    }

    /// A tenth member was once admitted, and then could not start.
    #[test]
    fn a_full_group_takes_only_a_replacement_and_a_balancing_cluster_takes_any_node() {
        let (mut full, add) = (survey("z", Uuid::from_u128(3 << 100)), Order::Word(JoinWord::Add));
        let members = &mut full.groups.get_mut("broker-a").unwrap().members;
        members.extend((4..=9).map(|raft_id| ReportedMember { raft_id, ..members[0].clone() }).collect::<Vec<_>>());
        assert!(replaced(&full, add.clone()).unwrap_err().contains("has 9 members"));
        assert_eq!(replaced(&full, Order::ReplaceAt("c:10912".to_owned())), Ok(vec![3]));
        let balancing = Balancing::Paused(String::new());
        full.layout = Some(Layout { balancing, ..Layout::default() });
        assert!(full.plan(&add, true, true).unwrap().replicas.is_empty());
        full.groups.get_mut("broker-a").unwrap().members.truncate(1);
        assert_eq!(replaced(&full, add), Ok(vec![]), "a recovered group needs voters while balancing is paused");
    }

    /// A join can be quicker than the balancer's next look at the groups.
    #[test]
    fn a_join_foresees_a_pause_of_balancing() {
        let mut survey = survey("z", Uuid::from_u128(3 << 100));
        survey.groups.get_mut("broker-a").unwrap().members.truncate(1);
        let mut extra = survey.groups["broker-a"].clone();
        extra.broker_name = "extra".into();
        survey.groups.insert("extra".into(), extra);
        let (same, former) = (Some(Uuid::nil()), Some(Uuid::max()));
        for (known_ids, replicas) in [([same, same], 0), ([same, None], 2), ([former, same], 2), ([former, None], 2)] {
            let known = ["broker-a", "extra"].into_iter().zip(known_ids);
            let groups = known.filter_map(|(name, id)| Some((name.into(), Group { id: id?, ..Group::default() })));
            let nodes = ["a", "b", "c"].map(|name| (name.into(), Default::default())).into();
            let balancing = Balancing::On;
            survey.layout = Some(Layout { balancing, groups: groups.collect(), nodes, ..Layout::default() });
            let plan = survey.plan(&Order::Word(JoinWord::Add), true, true).unwrap();
            assert_eq!(plan.replicas.len(), replicas, "{known_ids:?}");
        }

        // These groups pause nothing. A join that took a place in them would cause a pause.
        for id in [ledgermq_placement::rejoined_id, ledgermq_placement::restored_id] {
            survey.groups.values_mut().for_each(|group| group.group = id(Uuid::nil()));
            assert!(survey.plan(&Order::Word(JoinWord::Add), true, true).unwrap().replicas.is_empty());
        }
    }

    #[test]
    fn a_new_address_is_added_or_takes_a_named_place() {
        let new = survey("d", Uuid::from_u128(3 << 100));
        let (silent, running) = (new.token("c:10912"), new.token("a:10912"));
        assert!(new.advice().contains(&silent.to_string()) && !new.advice().contains(&running.to_string()));
        assert_eq!(replaced(&new, Order::Word(JoinWord::Add)), Ok(vec![]));
        let plan = new.plan(&Order::Word(JoinWord::Add), true, true).unwrap();
        assert_eq!(plan.replicas[0].contacts, ["a:1", "moved:1", "C:1"]);
        assert_eq!(replaced(&new, Order::Word(silent)), Ok(vec![3]));
        assert_eq!(replaced(&new, Order::ReplaceAt("a:10912".to_owned())), Ok(vec![1]));
        assert!(replaced(&new, Order::Word(running)).unwrap_err().contains("is running"));
        assert!(replaced(&new, Order::ReplaceSelf).unwrap_err().contains("no member has"));
        assert!(replaced(&survey("a", Uuid::nil()), Order::ReplaceSelf).unwrap_err().contains("running member"));
    }
}
