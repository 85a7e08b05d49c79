//! How an operator names a member: by its Raft id, or by an address of its node. A node's Raft
//! ids can differ between groups, but its addresses are known to the operator.

use std::fmt;
use std::str::FromStr;

use ledgermq_bootstrap::config::HostPort;
use ledgermq_protocol::raft_status::{Member, RaftStatus};

use crate::error::{Error, Result};

/// A member of a Raft group, as the operator has named it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberName {
    /// The member's Raft id.
    Id(u64),
    /// The member's Raft address or client address. The port may be left out after an IP address.
    At(HostPort),
}

impl FromStr for MemberName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let address = || HostPort::parse(text).filter(|address| address.port.is_some() || address.ip().is_some());
        let name = text.parse().ok().map(MemberName::Id).or_else(|| address().map(MemberName::At));
        name.ok_or("expected a Raft id, HOST:PORT or an IP address")
    }
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MemberName::Id(id) => write!(f, "{id}"),
            MemberName::At(HostPort { host, port: Some(port) }) => write!(f, "{host}:{port}"),
            MemberName::At(HostPort { host, port: None }) => f.write_str(host),
        }
    }
}

impl MemberName {
    /// Returns the Raft id of the member in a leader's `status`.
    pub fn id(&self, status: &RaftStatus) -> Result<u64> {
        self.id_except(status, None)?.ok_or_else(|| Error::NoMemberAt(self.to_string()))
    }

    /// Like [`Self::id`], but an address never means the member `other`, and may have no member.
    pub fn id_except(&self, status: &RaftStatus, other: Option<u64>) -> Result<Option<u64>> {
        let wanted = match self {
            MemberName::Id(id) => return Ok(Some(*id)),
            MemberName::At(wanted) => wanted,
        };
        let is_wanted = |it: HostPort| it.host == wanted.host && (wanted.port.is_none() || it.port == wanted.port);
        let is_there = |member: &&Member| {
            [&member.peer, &member.client].iter().filter_map(|it| HostPort::parse(it)).any(is_wanted)
        };
        let there = status.members.iter().filter(is_there);
        let ids: Vec<u64> = there.map(|member| member.raft_id).filter(|id| Some(*id) != other).collect();
        if ids.len() > 1 {
            return Err(Error::SeveralMembersAt { address: self.to_string(), ids });
        }
        Ok(ids.first().copied())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An address must select exactly one member, because a removal cannot be undone.
    #[test]
    fn an_address_names_one_member_or_fails() {
        let member = |(id, host)| json!({"raftId": id, "peer": format!("{host}:1"), "client": format!("{host}:2")});
        let status = json!({"members": ([(1, "MQ-1"), (2, "10.0.0.2"), (4, "10.0.0.3"), (5, "10.0.0.3")].map(member))});
        let status = serde_json::from_value(status).unwrap();
        let name = |text: &str| text.parse::<MemberName>().unwrap();
        let id = |text: &str| name(text).id(&status).map_err(|error| error.to_string());
        assert_eq!(["7", "mq-1:1", "mq-1:2", "10.0.0.2"].map(id), [Ok(7), Ok(1), Ok(1), Ok(2)]);
        assert!(id("10.0.0.2:3").unwrap_err().contains("no member is at 10.0.0.2:3"));
        assert!(id("10.0.0.3").unwrap_err().contains("[4, 5]"));
        assert_eq!(name("10.0.0.3:2").id_except(&status, Some(5)).unwrap(), Some(4));
        assert!("two".parse::<MemberName>().is_err());
    }
}
