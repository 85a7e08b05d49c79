//! The index that a follower must apply before it counts as caught up.
//!
//! A follower's own commit index never exceeds its own log, so it says nothing about the entries
//! that the follower lacks. Appends carry the leader's commit index. A leader sends an append or a
//! snapshot to every follower that has restarted, even in an idle group.

use raft::eraftpb::{Message, MessageType};

/// Number of entries by which a follower may fall behind before it must catch up again.
const LAG_MAX: u64 = 10_000;

/// A follower's goal. The goal stands still while the follower is near its leader, so that the
/// follower reaches the goal under any load.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    index: Option<u64>,
}

impl CatchUp {
    /// Returns the goal, or `None` while no leader has told its commit index.
    pub(super) fn index(&self) -> Option<u64> {
        self.index
    }

    /// Learns from a message of the current term or a later one. `last_index` ends the own log.
    pub(super) fn note(&mut self, message: &Message, last_index: u64) {
        let commit = match message.get_msg_type() {
            MessageType::MsgAppend => message.commit,
            MessageType::MsgSnapshot => message.get_snapshot().get_metadata().index,
            _ => return,
        };
        let is_near = commit.saturating_sub(last_index) <= LAG_MAX;
        // The commit index falls if an operator has recovered the group from a shorter log.
        self.index = Some(self.index.filter(|_| is_near).map_or(commit, |index| index.min(commit)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_goal_moves_only_while_the_follower_is_far_behind() {
        let mut goal = CatchUp::default();
        let mut hear = |kind, commit, last_index| {
            let mut message = Message { commit, ..Message::default() };
            message.set_msg_type(kind);
            goal.note(&message, last_index);
            goal.index()
        };
        assert_eq!(hear(MessageType::MsgHeartbeat, 0, 10), None);
        assert_eq!(hear(MessageType::MsgAppend, 500, 10), Some(500));
        assert_eq!(hear(MessageType::MsgAppend, 900, 400), Some(500));
        assert_eq!(hear(MessageType::MsgAppend, 50_000, 900), Some(50_000));
        assert_eq!(hear(MessageType::MsgAppend, 51_000, 45_000), Some(50_000));
        assert_eq!(hear(MessageType::MsgAppend, 46_000, 45_000), Some(46_000));
    }
}
