//! Tracks which version of a Raft group's topics each name server has. A topic creation responds
//! only after waiting for the name servers, because its client may request the route next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::mapped::MappedAddress;
use super::rivals::Rivals;

/// Maximum wait for the name servers. Clients time out after 3 s.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// What a replica knows of its registration at each name server.
pub struct Listings {
    /// The version of the group's topic table that each name server has, by address. `None` means
    /// that the last report to it failed.
    versions: watch::Sender<BTreeMap<String, Option<u64>>>,
    /// The name servers that this node cannot connect to, or that deny it access.
    closed: Mutex<BTreeSet<String>>,
    /// The error of the last report to each inherited name server at which that report failed.
    inherited_errors: Mutex<BTreeMap<String, String>>,
    /// The brokers of other Raft groups that use this group's broker name.
    pub rivals: Rivals,
    /// The address of a standalone broker's mapped port.
    pub mapped: MappedAddress,
}

impl Listings {
    /// Creates the record of which topic table version each name server has. Initially none has
    /// received any.
    pub fn new(namesrvs: &[String]) -> Self {
        let versions = namesrvs.iter().map(|namesrv| (namesrv.clone(), Some(0))).collect();
        Self {
            versions: watch::Sender::new(versions),
            closed: Mutex::default(),
            inherited_errors: Mutex::default(),
            rivals: Rivals::default(),
            mapped: MappedAddress::default(),
        }
    }

    /// Records the version of the topic table that a name server acknowledged, or `None` after a
    /// failed registration.
    pub fn note(&self, namesrv: &str, version: Option<u64>) {
        self.versions.send_if_modified(|all| {
            all.get_mut(namesrv).is_some_and(|listed| std::mem::replace(listed, version) != version)
        });
    }

    /// Whether clients can find this replica: false if the last report to every name server failed.
    pub fn is_listed(&self) -> bool {
        let all = self.versions.borrow();
        all.is_empty() || all.values().any(Option::is_some)
    }

    /// Returns the number of name servers to which the last report failed.
    pub fn failed_count(&self) -> usize {
        self.versions.borrow().values().filter(|version| version.is_none()).count()
    }

    /// Records whether this node can connect to a name server, and has access there.
    pub fn note_access(&self, namesrv: &str, has_access: bool) {
        let mut closed = self.closed.lock();
        if has_access {
            closed.remove(namesrv)
        } else {
            closed.insert(namesrv.to_owned())
        };
    }

    /// Records the error of the last report to a name server that the cluster has inherited from
    /// RocketMQ. `None` forgets the error.
    pub fn note_inherited(&self, namesrv: &str, error: Option<String>) {
        let mut errors = self.inherited_errors.lock();
        match error {
            Some(error) => errors.insert(namesrv.to_owned(), error),
            None => errors.remove(namesrv),
        };
    }

    /// Describes each inherited name server that does not list this replica, for `admin health`.
    pub(crate) fn inherited_problems(&self) -> Vec<String> {
        let describe = |(namesrv, error)| {
            format!(
                "clients that ask RocketMQ's name server {namesrv} miss this Raft group's queues ({error}): mend that, \
                 or give all clients LedgerMQ's name servers and run `ledgermq admin link finish`"
            )
        };
        self.inherited_errors.lock().iter().map(describe).collect()
    }

    /// Whether this node has access to no name server. Another leader would help only then: a name
    /// server that refuses a leader's term or topics would refuse every leader.
    pub fn is_shut_out(&self) -> bool {
        let count = self.versions.borrow().len();
        count > 0 && self.closed.lock().len() == count
    }

    /// Waits at most [`WAIT_MAX`] until all reachable name servers have this version of the topic
    /// table or a later one.
    pub(crate) async fn reach(&self, version: u64) {
        let mut listings = self.versions.subscribe();
        let reached = listings.wait_for(|all| all.values().flatten().all(|listed| *listed >= version));
        // Ignore the timeout: the topic exists even if a name server is slow.
        let _ = tokio::time::timeout(WAIT_MAX, reached).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// A topic creation waits only briefly for a name server that does not respond, and not at all
    /// for one that has failed.
    #[tokio::test(start_paused = true)]
    async fn a_silent_name_server_delays_briefly_and_a_failed_one_not_at_all() {
        let listings = Listings::new(&["well".to_owned(), "ill".to_owned()]);
        listings.note("well", Some(7));
        let began = Instant::now();
        listings.reach(7).await;
        assert_eq!(began.elapsed(), WAIT_MAX);
        listings.note("ill", None);
        listings.reach(7).await;
        assert_eq!(began.elapsed(), WAIT_MAX);
    }

    /// An alert reads this count, so it must follow each name server's last report.
    #[test]
    fn only_name_servers_whose_last_report_failed_are_counted() {
        let listings = Listings::new(&["well".to_owned(), "ill".to_owned()]);
        assert_eq!(listings.failed_count(), 0);
        listings.note("ill", None);
        assert_eq!(listings.failed_count(), 1);
        listings.note("ill", Some(1));
        assert_eq!(listings.failed_count(), 0);
    }
}
