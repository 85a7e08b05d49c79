//! The requests that show users, policies, quotas and a node's access control status. They read
//! this node's copy of the access table, and so need no leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::answer::{Handled, answer_from_disk, success};
use ledgermq_broker::handler::parse::{body, header};
use ledgermq_broker::handler::permission::refusal;
use ledgermq_broker::identity::Identity;
use ledgermq_broker::replica::Replica;
use ledgermq_protocol::acl::{AclList, QuotaList, TestRequest, UserList};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::acl::{AclConfigVersion, AclSubject, ListAcls, ListUsers, UserName};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::topic::DataVersion;
use ledgermq_security::{AccessTable, Action, Caller, Guard, Need};
use ledgermq_state::stamp::Refusal;

use super::required;
use crate::ordering::Keeper;

/// The file name under which RocketMQ's ACL 1.0 tools show the access table's version.
const ACL_FILE: &str = "plain_acl.yml";

/// Responds to a read-only request about users or policies. It runs on a blocking thread, because
/// listing users may decrypt thousands of passwords.
pub async fn read(
    keeper: Arc<Keeper>,
    replica: Arc<Replica>,
    request: RemotingCommand,
    responder: &Responder,
) -> Handled {
    let (caller, address) = (responder.caller().clone(), responder.client().ip());
    answer_from_disk(move || {
        let guard = keeper.guard();
        if !matches!(request.code, code::LEDGER_ACL_STATUS | code::LEDGER_ACL_OBSERVED) {
            let need = Need::cluster(&replica.identity().cluster, &[Action::Get]);
            let checked = guard.authorize_in_every_mode(&caller, need, address, request.code);
            checked.map_err(refusal)?;
        }
        let body = match request.code {
            RequestCode::GET_BROKER_CLUSTER_ACL_INFO => {
                return Ok(success().with_header(&config_version(guard, replica.identity())));
            }
            code::LEDGER_ACL_STATUS => Some(guard.status(keeper.peers().has_keys()).to_json()),
            code::LEDGER_ACL_OBSERVED => Some(guard.observed().to_json()),
            code::LEDGER_QUOTA_LIST => {
                Some(QuotaList(guard.table().iter().flat_map(|table| table.quotas()).cloned().collect()).to_json())
            }
            code::LEDGER_ACL_TEST => {
                let tested = guard.test(&body::<TestRequest>(&request)?);
                Some(tested.map_err(|error| Refusal::new(error.code(), error.remark()))?.to_json())
            }
            _ => look_up(guard, &caller, &request)?,
        };
        Ok(success().with_body(body.unwrap_or_default()))
    })
    .await
}

/// Returns the response body for an ACL 2.0 query, or `None` if nothing was found. RocketMQ's tools
/// expect a missing body in that case, and fail on an error or an empty list.
fn look_up(guard: &Guard, caller: &Caller, request: &RemotingCommand) -> Result<Option<bytes::Bytes>, Refusal> {
    let table = guard.table();
    Ok(match request.code {
        RequestCode::AUTH_GET_USER => {
            let name = required(header::<UserName>(request)?.username, "username")?;
            table.and_then(|table| table.user(&name, caller, guard.keys())).map(|user| user.to_json())
        }
        RequestCode::AUTH_LIST_USER => {
            let filter = header::<ListUsers>(request)?.filter.unwrap_or_default();
            let users = table.map(|table| table.users(&filter, caller, guard.keys()));
            users.filter(|users| !users.is_empty()).map(|users| UserList(users).to_json())
        }
        RequestCode::AUTH_GET_ACL => {
            let subject = required(header::<AclSubject>(request)?.subject, "subject")?;
            let known = table.zip(AccessTable::subject_name(&subject)).filter(|(table, name)| table.has_user(name));
            let unknown = || Refusal::new(ResponseCode::NO_PERMISSION, "The subject is not exist.");
            let (table, name) = known.ok_or_else(unknown)?;
            table.acl(name).map(|acl| acl.to_json())
        }
        RequestCode::AUTH_LIST_ACL => {
            let ListAcls { subject_filter, resource_filter } = header(request)?;
            let (subject, resource) = (subject_filter.unwrap_or_default(), resource_filter.unwrap_or_default());
            let acls = table.map(|table| table.acls(&subject, &resource));
            acls.filter(|acls| !acls.is_empty()).map(|acls| AclList(acls).to_json())
        }
        other => unreachable!("the table of requests sends code {other} to the wrong handler"),
    })
}

/// Returns the access table's version in the format of RocketMQ's ACL 1.0, as the version of a
/// single ACL file.
fn config_version(guard: &Guard, identity: &Identity) -> AclConfigVersion {
    let version = guard.version();
    let version = DataVersion { counter: version.number as i64, state_version: version.epoch as i64, timestamp: 0 };
    AclConfigVersion {
        version: serde_json::to_string(&version).expect("numbers serialize to JSON"),
        all_file_versions: serde_json::to_string(&BTreeMap::from([(ACL_FILE, version)])).expect("as above"),
        broker_name: identity.broker_name.clone(),
        broker_addr: identity.advertised.clone(),
        cluster_name: identity.cluster.clone(),
    }
}
