//! The reasons for which a birth waits. Each sentence names a seed, and the way out.
//!
//! A sentence stays the same as long as its cause does, because the node logs each change.

use std::net::IpAddr;
use std::path::PathBuf;

use thiserror::Error;
use uuid::Uuid;

use super::answer::Silence;
use super::record::Difference;

/// Why a node takes no step after a round.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(super) enum Wait {
    #[error("founding needs every seed, and {}", silent_seeds(.0))]
    Silent(Vec<(String, Silence)>),
    #[error(
        "no seed answers: {}. If the seeds are gone and their cluster runs, add the Raft address of a running member \
         to `seeds`, and restart this node", silent_seeds(.0)
    )]
    AllSilent(Vec<(String, Silence)>),
    #[error("this node listens for the members of a running cluster")]
    Listening,
    #[error(
        "a running node at {0} counts this node's address as part of its cluster, so this node founds nothing. To \
         join that cluster, give this node its name and secret, and add the Raft address of a running member to \
         `seeds`. To found a new cluster, stop the old nodes, and restart this node"
    )]
    Claimed(IpAddr),
    #[error(
        "members of the running cluster {cluster_id} have called this node, but none calls now: start those members, \
         and this node can then join them. To found a new cluster and give up the old one, empty {} on every seed",
        .data_dir.display()
    )]
    CallersSilent { data_dir: PathBuf, cluster_id: Uuid },
    #[error(
        "the seeds have decided on a new cluster, but {member} runs the older cluster {cluster_id}: to join that \
         cluster, delete the data folder and the mark on every seed. To give it up, stop its nodes"
    )]
    OlderCluster { member: String, cluster_id: Uuid },
    #[error("{} must still confirm the founding; if this lasts, the log there says why", .0.join(" and "))]
    Unconfirmed(Vec<String>),
    #[error(
        "seed {seed} has {key} = {theirs}, but this node has {key} = {ours}: set the same value on all seeds, and \
         restart the node that you change",
        key = .difference.key, theirs = .difference.theirs, ours = .difference.ours
    )]
    Differs { seed: String, difference: Difference },
    #[error(
        "the founding was decided with {key} = {theirs}, but this node now has {key} = {ours}: put the earlier value \
         back, and restart this node",
        key = .0.key, theirs = .0.theirs, ours = .0.ours
    )]
    Changed(Difference),
    #[error("the seeds {0} and {1} are one node: list each node once in `seeds`")]
    OneNode(String, String),
    #[error("the seeds {0} and {1} both have the name {2:?}: give each node its own `name`")]
    SameName(String, String, String),
    #[error("the seeds {0} and {1} both advertise {2} to clients: give each node its own `advertise`")]
    SameClientAddress(String, String, String),
    #[error(
        "the data folders of the seeds {0} and {1} are copies of one folder: stop one of the two nodes, empty its \
         `data_dir`, and start it again"
    )]
    SameFolder(String, String),
    #[error(
        "no entry of `seeds` leads to this node, so it founds nothing and can join once the seeds have founded the \
         cluster; if this node is meant to be a seed, correct `seeds` or `raft_listen`"
    )]
    NoSeed,
    #[error(
        "the clock of seed {seed} ({name}) is about {offset} the clock of seed {other}: set all clocks right, for \
         example with NTP"
    )]
    Clock { seed: String, name: String, offset: String, other: String },
    #[error("its clock is about {offset} the clock of {member}: set all clocks right, for example with NTP")]
    OwnClock { offset: String, member: String },
    #[error("the running {member} has the name {name:?} too: give this node its own `name`")]
    NameTaken { member: String, name: String },
    #[error(
        "{} holds no data, but the mark {} says that this node belongs to cluster {cluster:?} ({cluster_id}): mount \
         the data disk. If the disk is lost, start the other nodes, and this node can then join them. To found a new \
         cluster and give up the old one, delete the data folder and the mark on every seed",
        .data_dir.display(), .mark_file.display()
    )]
    OwnDiskMissing { data_dir: PathBuf, mark_file: PathBuf, cluster: String, cluster_id: Uuid },
    #[error(
        "seed {seed} has an empty data folder, but its mark says that it belongs to cluster {cluster:?} \
         ({cluster_id}): mount that seed's data disk. To found a new cluster and give up the old one, delete the data \
         folder and the mark on every seed"
    )]
    DiskMissing { seed: String, cluster: String, cluster_id: Uuid },
    #[error(
        "seed {seed} belongs to another cluster, {cluster:?} ({cluster_id}), and no node founds two: correct `seeds` \
         or `cluster`. If that cluster is no longer needed, delete the data folder and the mark on {seed}"
    )]
    OtherCluster { seed: String, cluster: String, cluster_id: Uuid },
    #[error(
        "the nodes {0} and {1} belong to two different clusters: list only the nodes of one cluster in `seeds`, and \
         give each cluster its own name"
    )]
    TwoClusters(String, String),
    #[error(
        "seed {seed} has decided on a founding without this node's present data folder: if this node's data disk is \
         not mounted, mount it. Otherwise this node can join as soon as the other seeds run"
    )]
    DecidedWithout { seed: String },
    #[error(
        "the cluster would have no majority, because {} lost the data folder during the founding: mount the missing \
         disks. To found a new cluster instead, delete the data folder and the mark on every seed",
        .0.join(" and ")
    )]
    NoMajority(Vec<String>),
    #[error(
        "{} was made by node {maker:?} at {seed}, and that address does not lead to this node. If the folder is a \
         copy, empty it. If the node has moved, put its new address in place of {seed} in `seeds`",
        .data_dir.display()
    )]
    OwnAddress { data_dir: PathBuf, maker: String, seed: String },
}

fn silent_seeds(seeds: &[(String, Silence)]) -> String {
    let sentences: Vec<String> = seeds.iter().map(|(seed, silence)| format!("seed {seed} {silence}")).collect();
    sentences.join("; ")
}
