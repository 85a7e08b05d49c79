//! Decides whether a broker name's routes have its stable address, from what the members claim.
//!
//! Any member can vouch for the address, so the routes do not change when the leader does. One
//! member's pause outweighs all others. Only the leader can declare that nobody vouches any more,
//! because a name server that is cut off from the group hears no claims either.

use std::collections::BTreeMap;

use ledgermq_protocol::stable_claim::StableClaim;
use uuid::Uuid;

use super::{MEMBERS_PER_NAME_MAX, RouteTable};
use crate::liveness::MemberKey;

/// Time for which a claim counts. Members repeat their claims every second.
const CLAIM_LIFETIME_MS: u64 = 5_000;

/// The claims of one broker name's members.
#[derive(Debug, Default)]
pub(super) struct StableClaims {
    /// Each claim with its expiry, by the member's address. A removed member is no longer listed,
    /// but may still have clients.
    by_member: BTreeMap<String, (StableClaim, u64)>,
    /// The address that was last vouched for.
    last_works: Option<StableClaim>,
}

impl StableClaims {
    /// Returns the stable address for the clients of a listener, if their routes have one.
    pub(super) fn address_at(&self, listener: Option<&str>) -> Option<&str> {
        let StableClaim::Works(address, listeners) = self.decisive()? else { return None };
        listener.map_or(Some(address), |name| listeners.0.get(name)).map(String::as_str)
    }

    fn decisive(&self) -> Option<&StableClaim> {
        let claims = || self.by_member.values().map(|(claim, _)| claim);
        claims().find(|claim| **claim == StableClaim::Pause).or_else(|| claims().next()).or(self.last_works.as_ref())
    }

    /// Replaces a member's claim. Returns whether the routes have changed.
    fn note(&mut self, member: &str, leads: bool, claim: Option<StableClaim>, now_ms: u64) -> bool {
        let before = self.decisive().cloned();
        self.by_member.retain(|address, (_, expiry_ms)| address != member && *expiry_ms > now_ms);
        if let Some(claim) = claim.filter(|_| self.by_member.len() < MEMBERS_PER_NAME_MAX) {
            self.by_member.insert(member.to_owned(), (claim, now_ms + CLAIM_LIFETIME_MS));
        }
        let works = self.by_member.values().map(|(claim, _)| claim).find(|claim| **claim != StableClaim::Pause);
        if (works.is_some() || leads) && works != self.last_works.as_ref() {
            self.last_works = works.cloned();
        }
        self.decisive() != before.as_ref()
    }
}

impl RouteTable {
    /// Records what a member of the Raft group `group` says about the stable address. The claim of
    /// a group that does not hold the broker name is ignored.
    pub fn note_stable(&mut self, key: &MemberKey, group: Uuid, claim: Option<StableClaim>, now_ms: u64) {
        let Some(broker) = self.brokers.get_mut(&key.broker_name) else { return };
        let is_holder = broker.members.values().any(|member| member.group == Some(group));
        let leads = broker.leader.is_held_by(&key.addr) && !broker.retiring;
        if is_holder && broker.stable.note(&key.addr, leads, claim, now_ms) {
            self.broker_changed(&key.broker_name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_member_vouches_for_the_address_and_one_pauses_it() {
        let works = || Some(StableClaim::Works("lb:1".to_owned(), "out=public:1".parse().unwrap()));
        let mut claims = StableClaims::default();
        assert!(claims.note("a:1", false, works(), 0));
        assert!(!claims.note("b:1", false, works(), 0) && !claims.note("a:1", false, None, 0));
        let shown = [None, Some("out"), Some("other")].map(|listener| claims.address_at(listener));
        assert_eq!(shown, [Some("lb:1"), Some("public:1"), None]);

        assert!(claims.note("c:1", false, Some(StableClaim::Pause), 0));
        assert!(!claims.note("b:1", false, works(), CLAIM_LIFETIME_MS - 1));
        assert_eq!(claims.address_at(None), None);
        assert!(claims.note("b:1", false, works(), CLAIM_LIFETIME_MS), "the pause of a dead member must end");
        assert_eq!(claims.address_at(None), Some("lb:1"));

        assert!(!claims.note("b:1", false, None, 9 * CLAIM_LIFETIME_MS), "a cut-off member knows nothing");
        assert!(claims.note("a:1", true, None, 9 * CLAIM_LIFETIME_MS));
        assert_eq!(claims.address_at(None), None);
    }
}
