//! The metrics that say whether a Raft group has all its members, and what each replica is fit for.

use ledgermq_broker::handler::raft::status::standing_name;
use ledgermq_broker::replica::Replica;
use ledgermq_dledger::{GroupStatus, PeerStatus, Standing, Unfit};
use ledgermq_net::metrics::Metrics;

/// The values of the label `cause`.
const CAUSES: [(Unfit, &str); 5] = [
    (Unfit::DiskHangs, "disk_hangs"),
    (Unfit::ClockOff, "clock"),
    (Unfit::InDoubt, "abstains"),
    (Unfit::Damaged, "damaged_log"),
    (Unfit::Stateless, "lost_state"),
];

/// A count that a leader reports: its name, its help text, and a function that reads it.
type Count = (&'static str, &'static str, fn(&GroupStatus) -> usize);

const COUNTS: [Count; 4] = [
    ("ledgermq_group_members", "Number of voters and learners in the Raft group. Exported by the leader.", |status| {
        status.membership.ids().len()
    }),
    (
        "ledgermq_group_members_up",
        "Number of voters and learners that the leader hears, including the leader. Exported by the leader.",
        |status| status.membership.ids().into_iter().filter(|id| is_up(status, *id)).count(),
    ),
    ("ledgermq_group_voters", "Number of voters in the Raft group. Exported by the leader.", |status| {
        status.membership.voters.len()
    }),
    (
        "ledgermq_group_voters_up",
        "Number of voters that the leader hears, including the leader. The group needs more than half of its voters. \
         Exported by the leader.",
        |status| status.membership.voters.iter().filter(|id| is_up(status, **id)).count(),
    ),
];

/// A figure that a leader reports for each other member.
type OfPeer = (&'static str, &'static str, fn(&PeerStatus) -> u64);

const OF_PEERS: [OfPeer; 3] = [
    (
        "ledgermq_member_up",
        "1 if the leader has heard the replica `member` within about half a second, otherwise 0. Exported by the \
         leader.",
        |peer| u64::from(peer.active),
    ),
    (
        "ledgermq_member_lag_bytes",
        "Bytes of the leader's log that the replica `member` lacks. Exported by the leader.",
        |peer| peer.lag_bytes,
    ),
    (
        "ledgermq_member_clock_wrong",
        "1 if the wall clock of the replica `member` is more than 2 seconds from the median of the Raft group, \
         otherwise 0. Exported by the leader.",
        |peer| u64::from(peer.clock_off),
    ),
];

fn is_up(status: &GroupStatus, id: u64) -> bool {
    id == status.raft_id || status.peers.iter().any(|peer| peer.raft_id == id && peer.active)
}

/// Adds the metrics that come from the replicas' Raft status.
pub(super) fn add(statuses: &[(&Replica, GroupStatus)], metrics: &mut Metrics) {
    let named = || statuses.iter().map(|(replica, status)| (replica.identity().broker_name.as_str(), status));
    let leading = || named().filter(|(_, status)| status.role.serves());

    let help = "Always 1. The labels show this replica's Raft id, and whether it is a voter, a learner, joining, \
        removed or replaced.";
    let family = metrics.add("ledgermq_replica_info", help);
    for (name, status) in named() {
        let (member, standing) = (status.raft_id.to_string(), standing_name(status.standing));
        family.put(&[("broker_name", name), ("member", &member), ("standing", standing)], true);
    }

    let help = "1 if this replica knows the leader of its group, otherwise 0. Only voters and learners export it.";
    let family = metrics.add("ledgermq_leader_known", help);
    for (name, status) in named().filter(|(_, it)| matches!(it.standing, Standing::Voter | Standing::Learner)) {
        family.put(&[("broker_name", name)], status.role.leader.is_some());
    }

    let help = "1 if a name server lists this replica, otherwise 0. Only voters export it.";
    let family = metrics.add("ledgermq_listed", help);
    for (replica, _) in statuses.iter().filter(|(_, status)| status.standing == Standing::Voter) {
        family.put(&[("broker_name", replica.identity().broker_name.as_str())], replica.listings.is_listed());
    }

    let help = "Number of the configured name servers at which this replica cannot register. Only voters export it.";
    let family = metrics.add("ledgermq_unreached_namesrvs", help);
    for (replica, _) in statuses.iter().filter(|(_, status)| status.standing == Standing::Voter) {
        family.put(&[("broker_name", replica.identity().broker_name.as_str())], replica.listings.failed_count());
    }

    let help = "1 for the cause for which this replica should not lead, and 0 for the other causes: disk_hangs, \
        clock, abstains, damaged_log and lost_state. A replica shows one cause at a time.";
    let family = metrics.add("ledgermq_replica_unfit", help);
    for (name, status) in named() {
        for (unfit, cause) in CAUSES {
            family.put(&[("broker_name", name), ("cause", cause)], status.unfit == Some(unfit));
        }
    }

    let standbys = || leading().filter_map(|(name, status)| Some((name, status.standby?)));
    let help = "Age of the newest log that the standby site has confirmed. A new leader counts from its election until \
        the first confirmation. Exported by the leader, if the cluster has two sites.";
    let family = metrics.add("ledgermq_standby_lag_seconds", help);
    standbys().for_each(|(name, standby)| family.put(&[("broker_name", name)], standby.lag.as_secs_f64()));

    let help = "1 if the leader refuses sends because the standby site lags by more than the bound, otherwise 0. \
        Exported by the leader, if the cluster has two sites.";
    let family = metrics.add("ledgermq_standby_bound_exceeded", help);
    standbys().for_each(|(name, standby)| family.put(&[("broker_name", name)], standby.refuses));

    for (metric, help, count) in COUNTS {
        let family = metrics.add(metric, help);
        leading().for_each(|(name, status)| family.put(&[("broker_name", name)], count(status)));
    }
    for (metric, help, read) in OF_PEERS {
        let family = metrics.add(metric, help);
        for (name, status) in leading() {
            for peer in &status.peers {
                family.put(&[("broker_name", name), ("member", &peer.raft_id.to_string())], read(peer));
            }
        }
    }
}
