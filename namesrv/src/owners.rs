//! Keeps two clusters from sharing a cluster name or a broker name at this name server.
//!
//! A cluster that was founded by seeds claims its names for as long as the name server runs, also
//! while all its nodes are down. Otherwise an outage would hand its clients to the other cluster.
//! Clusters with listed configs claim nothing, and may share a cluster name with each other.
//!
//! A restart erases the claims. Two things then keep the first cluster first: the config key
//! `cluster_ids`, and a head start over every broker that reports an earlier refusal.

use std::collections::BTreeMap;

use ledgermq_protocol::extension::SECOND_CLUSTER;
use uuid::Uuid;

use crate::NamesrvConfig;

/// What a registration says about the broker's cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Applicant<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) broker_name: &'a str,
    pub(crate) cluster_id: Uuid,
    /// Whether the cluster claims its names.
    pub(crate) claims: bool,
    /// Whether a name server at this address has refused the broker as a second cluster.
    pub(crate) was_refused: bool,
}

/// Why a cluster may not use a name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NameTaken {
    #[error(
        "{SECOND_CLUSTER} (id {applicant}) wants the {kind} name {name}, which belongs to the cluster with id {owner}: \
         give each cluster name servers of its own. If you have founded the cluster anew, stop the old nodes and \
         restart this name server, without the old id in its config"
    )]
    Owned { kind: &'static str, name: String, owner: Uuid, applicant: Uuid },
    #[error(
        "{SECOND_CLUSTER} must wait until the first cluster has had time to register at this restarted name server"
    )]
    HeadStart,
}

#[derive(Debug, Clone, Copy)]
struct Owner {
    cluster_id: Uuid,
    claims: bool,
}

/// The cluster that uses each name.
#[derive(Debug)]
pub(crate) struct Owners {
    /// The owners, by kind of name and name.
    names: BTreeMap<(&'static str, String), Owner>,
    names_max: usize,
    head_start_ms: u64,
}

impl Applicant<'_> {
    fn names(&self) -> [(&'static str, String); 2] {
        [("cluster", self.cluster.to_owned()), ("broker", self.broker_name.to_owned())]
    }
}

impl Owners {
    pub(crate) fn new(config: &NamesrvConfig) -> Self {
        let reserved = config.cluster_ids.iter();
        let names = reserved.map(|(name, id)| (("cluster", name.clone()), Owner { cluster_id: *id, claims: true }));
        Self { names: names.collect(), names_max: 2 * config.members_max, head_start_ms: config.expiry_ms }
    }

    /// Checks that the applicant may use its names, `now_ms` after the name server's start.
    pub(crate) fn check(&self, applicant: &Applicant<'_>, now_ms: u64) -> Result<(), NameTaken> {
        let mut is_known = false;
        for key in applicant.names() {
            let Some(owner) = self.names.get(&key) else { continue };
            is_known |= owner.cluster_id == applicant.cluster_id;
            if owner.cluster_id != applicant.cluster_id && (owner.claims || applicant.claims) {
                let (kind, name) = key;
                return Err(NameTaken::Owned { kind, name, owner: owner.cluster_id, applicant: applicant.cluster_id });
            }
        }
        if applicant.was_refused && !is_known && now_ms < self.head_start_ms {
            return Err(NameTaken::HeadStart);
        }
        Ok(())
    }

    /// Records the names of an accepted registration. A full table records no further name.
    pub(crate) fn record(&mut self, applicant: &Applicant<'_>) {
        for key in applicant.names() {
            let known = self.names.get(&key);
            if known.map_or(self.names.len() < self.names_max, |owner| !owner.claims) {
                self.names.insert(key, Owner { cluster_id: applicant.cluster_id, claims: applicant.claims });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seeded(id: u128, cluster: &'static str, broker_name: &'static str) -> Applicant<'static> {
        Applicant { cluster, broker_name, cluster_id: Uuid::from_u128(id), claims: true, was_refused: false }
    }

    fn listed(id: u128, cluster: &'static str, broker_name: &'static str) -> Applicant<'static> {
        Applicant { claims: false, ..seeded(id, cluster, broker_name) }
    }

    #[test]
    fn a_seeded_cluster_keeps_its_names() {
        let mut owners = Owners::new(&NamesrvConfig::default());
        owners.record(&seeded(1, "prod", "a"));
        // A node of the same cluster that still has a listed config must not end the claim.
        owners.record(&listed(1, "prod", "a"));
        for second in [seeded(2, "prod", "b"), seeded(2, "test", "a"), listed(2, "prod", "b")] {
            let refusal = owners.check(&second, u64::MAX).unwrap_err().to_string();
            assert!(refusal.contains(SECOND_CLUSTER) && refusal.contains("restart this name server"), "{refusal}");
        }
        assert_eq!(owners.check(&seeded(1, "prod", "b"), 0), Ok(()));
        assert_eq!(owners.check(&seeded(2, "test", "b"), 0), Ok(()));
    }

    /// An upgrade must not lock out one of two clusters that have shared a name so far.
    #[test]
    fn listed_clusters_may_share_a_name() {
        let mut owners = Owners::new(&NamesrvConfig::default());
        owners.record(&listed(1, "prod", "a"));
        assert_eq!(owners.check(&listed(2, "prod", "b"), 0), Ok(()));
        assert!(owners.check(&seeded(2, "prod", "b"), 0).is_err());
    }

    #[test]
    fn a_restart_does_not_favour_the_second_cluster() {
        let mut config = NamesrvConfig::default();
        let second = Applicant { was_refused: true, ..seeded(2, "prod", "a") };
        assert_eq!(Owners::new(&config).check(&second, config.expiry_ms - 1), Err(NameTaken::HeadStart));
        assert_eq!(Owners::new(&config).check(&second, config.expiry_ms), Ok(()));
        config.cluster_ids.insert("prod".to_owned(), Uuid::from_u128(1));
        assert!(Owners::new(&config).check(&second, u64::MAX).is_err());
        config.cluster_ids.insert("prod".to_owned(), second.cluster_id);
        assert_eq!(Owners::new(&config).check(&second, 0), Ok(()));
    }
}
