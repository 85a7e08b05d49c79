//! What differs at a name server of Apache RocketMQ.
//!
//! Release 4 never answers a heartbeat. No release knows Raft groups: a registration with a higher
//! term, or just a later one, takes a broker name from the master that has it.

use ledgermq_broker::identity::Identity;
use ledgermq_broker::namesrv::session::{NameServerError, Session};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::register::{QueryDataVersion, QueryDataVersionResponse};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::route::{BrokerData, ClusterInfo};
use ledgermq_protocol::settings_text;

use super::request::Statement;

/// A setting that each name server of Apache RocketMQ shows, and none of LedgerMQ.
const APACHE_SETTING: &str = "kvConfigPath";

/// Finds out whether the name server of a new session is Apache's.
pub(super) async fn is_apache(session: &mut Session) -> Result<bool, NameServerError> {
    if session.is_node() {
        return Ok(false);
    }
    let answer = session.ask(RemotingCommand::request(RequestCode::GET_NAMESRV_CONFIG, 0)).await?;
    Ok(settings_text::read(&answer.body).is_ok_and(|settings| settings.contains_key(APACHE_SETTING)))
}

/// Returns the request that keeps a registration alive, in place of a heartbeat.
pub(super) fn keep_alive(identity: &Identity, statement: Statement) -> RemotingCommand {
    let header = QueryDataVersion {
        broker_name: identity.broker_name.clone(),
        broker_addr: identity.advertised.clone(),
        cluster_name: identity.cluster.clone(),
        broker_id: statement.broker_id,
    };
    let request = RemotingCommand::request(RequestCode::QUERY_DATA_VERSION, 0);
    request.with_header(&header).with_body(statement.version.to_json())
}

/// Whether the answer to [`keep_alive`] says that the name server has the registration.
pub(super) fn is_registered(answer: &RemotingCommand) -> bool {
    answer.header().is_ok_and(|QueryDataVersionResponse { changed }| !changed)
}

/// Fails if the answer to GET_BROKER_CLUSTER_INFO shows that other brokers have this broker name.
pub(super) fn check_name_is_free(identity: &Identity, answer: &RemotingCommand) -> Result<(), NameServerError> {
    match stranger(&listed(identity, answer)?, &members(identity)) {
        Some(address) => Err(NameServerError::NameTaken { address: address.to_owned() }),
        None => Ok(()),
    }
}

/// Whether that answer shows a member under `broker_id`. Release 4 gives an id to the broker that
/// has registered last, and does not tell the one before.
pub(super) fn lists_member_as(
    broker_id: i64,
    identity: &Identity,
    answer: &RemotingCommand,
) -> Result<bool, NameServerError> {
    Ok(listed(identity, answer)?.broker_addrs.get(&broker_id).is_some_and(|it| members(identity).contains(it)))
}

fn listed(identity: &Identity, answer: &RemotingCommand) -> Result<BrokerData, NameServerError> {
    let mut info =
        ClusterInfo::from_json(&answer.body).map_err(|error| NameServerError::Malformed(error.to_string()))?;
    Ok(info.broker_addr_table.remove(&identity.broker_name).unwrap_or_default())
}

fn members(identity: &Identity) -> Vec<String> {
    let members = identity.members.ids().into_iter().filter_map(|raft_id| identity.address_of(raft_id));
    members.chain([identity.advertised.clone()]).collect()
}

/// Returns a broker that holds the name, and is none of the `members`. A former member may linger
/// beside the present ones, and must not keep a new leader out.
fn stranger<'a>(listed: &'a BrokerData, members: &[String]) -> Option<&'a str> {
    let is_member = |address: &str| members.iter().any(|member| member == address);
    let mut all = listed.broker_addrs.values().map(String::as_str);
    match listed.leader_addr() {
        Some(master) => Some(master).filter(|master| !is_member(master)),
        None if all.clone().any(is_member) => None,
        None => all.next(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The slaves of a dead master still serve its messages, and would copy a new master's log.
    #[test]
    fn a_name_belongs_to_its_master_or_else_to_its_slaves() {
        let holder = |listed: &[(i64, &str)]| {
            let broker_addrs = listed.iter().map(|(id, address)| (*id, (*address).to_owned())).collect();
            stranger(&BrokerData { broker_addrs, ..BrokerData::default() }, &["own".to_owned()]).map(str::to_owned)
        };
        assert_eq!(holder(&[(0, "master"), (1, "own")]).as_deref(), Some("master"));
        assert_eq!(holder(&[(1, "slave")]).as_deref(), Some("slave"));
        for free in [&[][..], &[(0, "own"), (1, "former")], &[(1, "former"), (2, "own")]] {
            assert_eq!(holder(free), None, "{free:?}");
        }
    }
}
