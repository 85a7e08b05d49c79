//! Remembers when each user, right and quota was last changed, so that no change takes effect after
//! a later one on the same thing (C3).
//!
//! The table has one version for all of them. So the journal lives in the ordering leader's memory,
//! and anything may have changed in the versions before it.

use std::collections::VecDeque;

use ledgermq_protocol::acl::{QuotaSubject, TableVersion};
use ledgermq_security::{AccessTable, Change};

/// Number of versions that the journal remembers.
const VERSIONS_MAX: usize = 1_024;

/// What one change touches.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Subject {
    /// A user with its rights and its quota.
    User(String),
    /// A user's right on one resource.
    Right(String, String),
    Quota(QuotaSubject),
    Mode,
    OrderingGroup,
}

impl Subject {
    fn all_of(change: &Change) -> Vec<Subject> {
        let user_in = |subject: &str| AccessTable::subject_name(subject).unwrap_or(subject).to_owned();
        match change {
            Change::CreateUser(user) | Change::UpdateUser(user) => vec![Subject::User(user.username.clone())],
            Change::DeleteUser(name) => vec![Subject::User(name.clone())],
            Change::PutAccount(account) => vec![Subject::User(account.access_key.clone())],
            Change::PutAcl(acl) => {
                let entries = acl.policies.iter().flat_map(|policy| &policy.entries);
                entries.map(|entry| Subject::Right(user_in(&acl.subject), entry.resource.to_lowercase())).collect()
            }
            Change::DeleteAcl(header) => {
                let user = user_in(header.subject.as_deref().unwrap_or_default());
                match &header.resource {
                    Some(resource) => vec![Subject::Right(user, resource.to_lowercase())],
                    None => vec![Subject::User(user)],
                }
            }
            Change::Import(import) => {
                let users = import.users.iter().map(|user| user.username.clone());
                users.chain(import.acls.iter().map(|acl| user_in(&acl.subject))).map(Subject::User).collect()
            }
            Change::SetQuota(quota) => vec![Subject::Quota(quota.subject.clone())],
            Change::SetMode(_) => vec![Subject::Mode],
            Change::Move(_) => vec![Subject::OrderingGroup],
            // No password changes.
            Change::Reseal => Vec::new(),
        }
    }

    fn overlaps(&self, other: &Subject) -> bool {
        let includes = |whole: &Subject, part: &Subject| match (whole, part) {
            (Subject::User(name), Subject::Right(user, _) | Subject::Quota(QuotaSubject::User(user))) => name == user,
            _ => whole == part,
        };
        includes(self, other) || includes(other, self)
    }
}

/// The last versions that this node has made without a gap, each with the subjects of its change.
#[derive(Debug, Default)]
pub(in crate::ordering) struct Journal {
    versions: VecDeque<(TableVersion, Vec<Subject>)>,
}

impl Journal {
    /// Records that `change` has made this version.
    pub(super) fn record(&mut self, version: &TableVersion, change: &Change) {
        let follows = |last: &TableVersion| last.epoch == version.epoch && last.number + 1 == version.number;
        if !self.versions.back().is_some_and(|(last, _)| follows(last)) {
            self.versions.clear();
        } else if self.versions.len() == VERSIONS_MAX {
            self.versions.pop_front();
        }
        self.versions.push_back((version.clone(), Subject::all_of(change)));
    }

    /// Whether something that `change` touches may have changed between `planned` and `now`.
    pub(super) fn is_outdated(&self, change: &Change, planned: &TableVersion, now: &TableVersion) -> bool {
        if planned >= now {
            return false;
        }
        let is_later = |(version, _): &&(TableVersion, Vec<Subject>)| version > planned;
        let later = Vec::from_iter(self.versions.iter().filter(is_later));
        let is_complete = planned.epoch == now.epoch
            && later.last().is_some_and(|(last, _)| last == now)
            && later.len() as u64 == now.number - planned.number;
        let own = Subject::all_of(change);
        !is_complete || later.iter().flat_map(|(_, subjects)| subjects).any(|it| own.iter().any(|own| own.overlaps(it)))
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_protocol::remoting::headers::acl::DeleteAcl;

    use super::*;

    fn version(number: u64) -> TableVersion {
        TableVersion { epoch: 1, number, ordering_group: "a".to_owned() }
    }

    fn removal(user: &str, resource: &str) -> Change {
        let (subject, resource) = (Some(format!("User:{user}")), Some(resource.to_owned()));
        Change::DeleteAcl(DeleteAcl { subject, policy_type: None, resource })
    }

    /// A change of another right must refuse nothing. A version that the journal lacks must.
    #[test]
    fn only_a_change_of_the_same_thing_makes_a_plan_outdated() {
        let mut journal = Journal::default();
        journal.record(&version(5), &removal("ann", "Topic:A"));
        journal.record(&version(6), &Change::DeleteUser("bob".to_owned()));
        for (change, planned, now, is_outdated) in [
            (removal("ann", "Topic:A"), 4, 6, true),
            (removal("ann", "Topic:A"), 5, 6, false),
            (removal("ann", "Topic:B"), 4, 6, false),
            (Change::DeleteUser("ann".to_owned()), 4, 6, true),
            (removal("bob", "Topic:B"), 5, 6, true),
            (removal("cy", "Topic:B"), 3, 6, true),
            (removal("cy", "Topic:B"), 6, 7, true),
            (removal("bob", "Topic:B"), 7, 7, false),
        ] {
            assert_eq!(journal.is_outdated(&change, &version(planned), &version(now)), is_outdated, "{change:?}");
        }
    }
}
