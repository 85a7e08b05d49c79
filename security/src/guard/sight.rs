//! The entries of a list that a caller may see, and the users to which a topic or consumer group
//! belongs.

use std::net::IpAddr;
use std::sync::Arc;

use ledgermq_protocol::acl::Mode;

use super::Guard;
use crate::caller::{Account, Caller};
use crate::need::Need;
use crate::words::Action::{Get, List, Pub, Sub};
use crate::words::{ResourceKind, UserStatus};

/// Filters the rows of one list. Nothing is logged, because a hidden row is no refusal.
#[derive(Debug, Clone)]
pub struct Sight {
    caller: Caller,
    address: IpAddr,
    is_enforced: bool,
    is_whole: bool,
}

impl Sight {
    /// Whether the caller sees every name, because it may watch the cluster.
    pub fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Whether the caller may send to a topic, consume it or watch it.
    pub fn has_topic(&self, name: &str) -> bool {
        self.is_whole || [&[Get, List][..], &[Sub], &[Pub]].iter().any(|actions| self.holds(Need::topic(name, actions)))
    }

    /// Whether the caller may consume as a consumer group, or watch the group.
    pub fn has_group(&self, name: &str) -> bool {
        self.is_whole || [&[Get, List][..], &[Sub]].iter().any(|actions| self.holds(Need::group(name, actions)))
    }

    /// Whether the caller may see the keys and bodies of a topic's messages.
    pub fn reads(&self, topic: &str) -> bool {
        self.holds(Need::topic(topic, &[Sub, Get]))
    }

    /// Whether the caller may see a client that has signed in as `owner`.
    pub fn has_client_of(&self, owner: &Caller) -> bool {
        self.is_whole || owner.name() == self.caller.name()
    }

    /// Whether the caller has a right, or needs none in the present mode.
    pub fn holds(&self, need: Need<'_>) -> bool {
        !self.is_enforced || self.caller.holds(need, self.address)
    }
}

impl Guard {
    /// Returns what a caller may see in the lists of these clusters.
    pub fn sight<'a>(&self, caller: &Caller, address: IpAddr, clusters: impl IntoIterator<Item = &'a str>) -> Sight {
        let is_enforced = !self.ready().is_ok_and(|in_force| in_force.mode != Mode::Enforce);
        let mut sight = Sight { caller: caller.clone(), address, is_enforced, is_whole: false };
        sight.is_whole = clusters.into_iter().all(|cluster| sight.holds(Need::cluster(cluster, &[Get, List])));
        sight
    }

    /// Returns the enabled users whose entries let them create a topic or a consumer group.
    pub fn owners_of(&self, kind: ResourceKind, name: &str) -> Vec<Arc<Account>> {
        let in_force = self.in_force.load();
        let enabled = in_force.by_name.values().filter(|account| account.status == UserStatus::Enabled);
        enabled.filter(|account| account.owns(kind, name)).cloned().collect()
    }
}
