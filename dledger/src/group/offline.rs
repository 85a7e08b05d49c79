//! Applies a membership change without a running group.

use raft::storage::MemStorage;
use raft::{Config, RawNode};

use super::members::{self, conf_state_membership};
use crate::entry;
use crate::log::manifest::conf_state;
use crate::log::meta::IMPORTED_ID;
use crate::seam::Membership;
use crate::types::Frame;

/// Returns the membership that a running replica has after the change in `frame`.
pub fn membership_after(before: Membership, frame: &Frame) -> Result<Membership, String> {
    let entry = entry::entry_of_frame(frame).map_err(|error| error.to_string())?;
    let (change, told) = (entry::conf_change(&entry)?, members::decode(&entry.context)?);
    let storage = MemStorage::new_with_conf_state(conf_state(&before));
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let state = RawNode::new(&Config::new(IMPORTED_ID), storage, &logger)
        .and_then(|mut raft| raft.apply_conf_change(&change))
        .map_err(|error| error.to_string())?;
    let mut after = Membership { members: before.members, highest: before.highest, ..conf_state_membership(&state) };
    members::take_in(&mut after, told)?;
    Ok(after)
}

#[cfg(test)]
mod tests {
    use protobuf::Message as _;
    use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType};
    use uuid::Uuid;

    use super::*;
    use crate::log::Member;
    use crate::seam::MemberInfo;
    use crate::types::{FramePos, RaftId};

    fn frame(steps: &[(ConfChangeType, RaftId)], added: &[(RaftId, MemberInfo)]) -> Frame {
        let mut change = ConfChangeV2::default();
        for (kind, node_id) in steps {
            let mut step = ConfChangeSingle { node_id: *node_id, ..ConfChangeSingle::default() };
            step.set_change_type(*kind);
            change.changes.push(step);
        }
        let (data, context) = (change.write_to_bytes().unwrap().into(), members::encode(added).into());
        let mut entry = Entry { data, context, ..Entry::default() };
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        let content = entry::content(&entry).unwrap();
        Frame { at: FramePos::ORIGIN, kind: content.kind, records: 0, payload: content.payload }
    }

    /// A restored log without gaps is replayed by new members, so both ways must agree.
    #[test]
    fn a_learner_replaces_a_voter_through_a_joint_configuration() {
        let birth = members::at_birth(&[1, 2].map(|raft_id| Member { raft_id, replica: Uuid::nil() }));
        let learner = frame(&[(ConfChangeType::AddLearnerNode, 3)], &[(3, MemberInfo::default())]);
        let swap = frame(&[(ConfChangeType::AddNode, 3), (ConfChangeType::RemoveNode, 1)], &[]);
        let joint = membership_after(membership_after(birth, &learner).unwrap(), &swap).unwrap();
        assert_eq!((&joint.voters, &joint.voters_outgoing, joint.auto_leave), (&vec![2, 3], &vec![1, 2], true));
        let left = membership_after(joint, &frame(&[], &[])).unwrap();
        assert_eq!((Vec::from_iter(left.members.keys().copied()), left.highest), (vec![2, 3], 3));
        assert!(membership_after(left, &frame(&[], &[])).is_err());
    }
}
