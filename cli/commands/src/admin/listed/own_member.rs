//! Finds this node among the members of a new Raft group, by its Raft address.
//!
//! Two nodes that create the same member's replica would share one vote.

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};

use anyhow::{Result, bail};
use ledgermq_bootstrap::config::{BrokerConfig, HostPort, MemberConfig, RAFT_PORT};

use crate::terminal::note;

/// Returns the Raft id of the node with `config` among the `members` of the new group `name`.
/// `given` is the value of `--raft-id`, which is needed only where the addresses do not decide.
pub(super) fn raft_id(config: &BrokerConfig, name: &str, members: &[MemberConfig], given: Option<u64>) -> Result<u64> {
    let known = config.groups.iter().filter_map(|group| group.member(group.raft_id));
    choose(&Vec::from_iter(known.map(|own| own.raft.as_str())), config.raft_listen, name, members, given)
}

/// `known` has the node's Raft addresses in its other groups, and `listen` is its `raft_listen`.
fn choose(known: &[&str], listen: SocketAddr, name: &str, members: &[MemberConfig], given: Option<u64>) -> Result<u64> {
    let spelled = |address: &str| HostPort::parse(address).map(|address| address.or_port(RAFT_PORT));
    let is_known = |member: &&MemberConfig| known.iter().any(|own| spelled(own) == spelled(&member.raft));
    let mut own: Vec<&MemberConfig> = members.iter().filter(is_known).collect();
    if own.is_empty() {
        let aliases: Vec<SocketAddr> = known.iter().flat_map(|own| resolved(own)).collect();
        let leads_here = |address: &SocketAddr| aliases.contains(address) || reaches(*address, listen);
        own = members.iter().filter(|member| resolved(&member.raft).iter().any(leads_here)).collect();
    }
    let address = known.first().map_or_else(|| listen.to_string(), |own| (*own).to_owned());
    let listed =
        Vec::from_iter(members.iter().map(|member| format!("{} at {}", member.raft_id, member.raft))).join(", ");
    match (&own[..], given) {
        ([only], None) => Ok(only.raft_id),
        (_, Some(id)) if own.iter().any(|member| member.raft_id == id) => Ok(id),
        ([member, ..], Some(id)) => bail!(
            "--raft-id {id} is wrong: this node is member {} of {name}, at {}. Leave the option out",
            member.raft_id,
            member.raft
        ),
        ([], _) if !known.is_empty() => bail!(
            "this node has the Raft address {address}, and is no member of {name}: its members are {listed}. Run the \
             command on those nodes, or draw the group again"
        ),
        (_, None) => bail!(
            "the address {address} does not show which member of {name} this node is: pass --raft-id for one of {listed}"
        ),
        // A new node behind an address translation cannot know the address at which it is reached.
        ([], Some(id)) => {
            note(format_args!(
                "warning: no member's address leads to {address}: check --raft-id {id} against {listed}"
            ));
            Ok(id)
        }
    }
}

fn resolved(address: &str) -> Vec<SocketAddr> {
    address.to_socket_addrs().map(Iterator::collect).unwrap_or_default()
}

/// Whether a connection to `address` arrives at this machine's listener `listen`.
fn reaches(address: SocketAddr, listen: SocketAddr) -> bool {
    // A socket can be bound only to an address of this machine.
    let is_local = || UdpSocket::bind((address.ip(), 0)).is_ok();
    address == listen || (listen.ip().is_unspecified() && address.port() == listen.port() && is_local())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn chosen(known: &[&str], listen: &str, given: Option<u64>) -> Result<u64, String> {
        let member = |(raft_id, raft): (u64, &str)| MemberConfig {
            raft_id,
            replica: Uuid::nil(),
            raft: raft.to_owned(),
            broker: String::new(),
        };
        let members = Vec::from_iter((1..).zip(["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.2:7002"]).map(member));
        choose(known, listen.parse().unwrap(), "d", &members, given).map_err(|error| error.to_string())
    }

    #[test]
    fn a_node_of_the_cluster_is_found_by_its_address() {
        let second = |given| chosen(&["127.0.0.1:7002"], "0.0.0.0:7002", given);
        assert_eq!((second(None), second(Some(2))), (Ok(2), Ok(2)));
        for wrong in [1, 3, 4] {
            assert!(second(Some(wrong)).unwrap_err().contains("this node is member 2"));
        }
        assert!(chosen(&["127.0.0.1:7004"], "127.0.0.1:7004", Some(1)).unwrap_err().contains("is no member"));
    }

    #[test]
    fn a_new_node_is_found_by_its_listener() {
        assert_eq!((chosen(&[], "127.0.0.2:7002", None), chosen(&[], "0.0.0.0:7001", None)), (Ok(3), Ok(1)));
        assert!(chosen(&[], "127.0.0.2:7002", Some(1)).unwrap_err().contains("is wrong"));
        for undecided in ["0.0.0.0:7002", "127.0.0.1:7004"] {
            assert!(chosen(&[], undecided, None).unwrap_err().contains("pass --raft-id"));
            assert_eq!(chosen(&[], undecided, Some(3)), Ok(3));
        }
    }
}
