//! Keeps the members that have lost their rights out of their consumer groups.
//!
//! A heartbeat proves a member's rights only for that moment. Without these checks, a disabled user
//! would keep its share of the queues, and would get the broker's requests.

use std::sync::Arc;

use ledgermq_connection::connection::Connection;
use ledgermq_protocol::names;
use ledgermq_security::{Action, Guard, Mode, Need};

use super::{ClientInfo, ConsumerGroups, Group, Member};

impl ConsumerGroups {
    /// Returns the members of a group that still have their rights, in the order in which they
    /// connected. Returns an empty list for an unknown group.
    pub fn members(&self, name: &str, guard: &Guard) -> Vec<(ClientInfo, Arc<Connection>)> {
        let inner = self.inner.lock();
        let Some(group) = inner.groups.get(name) else { return Vec::new() };
        let entitled = group.members.values().filter(|member| group.is_entitled(name, member, guard));
        let mut members: Vec<_> =
            entitled.map(|member| (member.client.clone(), Arc::clone(&member.connection))).collect();
        members.sort_by_key(|(_, connection)| connection.id());
        members
    }

    /// Removes the members that have lost their rights, so that the others take over their queues.
    pub fn remove_unentitled(&self, guard: &Guard) {
        if guard.mode() != Mode::Enforce {
            return;
        }
        let mut inner = self.inner.lock();
        let mut unentitled = Vec::new();
        for (name, group) in &inner.groups {
            let members = group.members.iter().filter(|(_, member)| !group.is_entitled(name, member, guard));
            unentitled.extend(members.map(|(connection, _)| (name.clone(), *connection)));
        }
        for (name, connection) in unentitled {
            inner.joined.forget(connection, &name);
            self.remove(&mut inner, &name, connection);
        }
    }
}

impl Group {
    /// Whether the latest heartbeat of a member would be served again.
    fn is_entitled(&self, name: &str, member: &Member, guard: &Guard) -> bool {
        let (caller, address) = (guard.refreshed(&member.caller), member.connection.peer().ip());
        let allows = |need| guard.allows(&caller, need, address);
        // A gRPC member can have the subscriptions of other members, so only its group counts.
        let cohort = self.cohorts.get(member.cohort).filter(|_| !member.client.is_grpc);
        let topics = cohort.into_iter().flat_map(|cohort| cohort.subscriptions.keys());
        allows(Need::group(name, &[Action::Sub]))
            && topics
                .filter(|topic| !names::is_retry_topic(topic))
                .all(|topic| allows(Need::topic(topic, &[Action::Sub])))
    }
}
