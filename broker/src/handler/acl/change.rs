//! The requests that change users, policies, quotas or the access control mode. Any node accepts
//! them, and forwards them to the leader of the one Raft group that makes such changes.
//!
//! A change to the access table succeeds even if it is already in effect. So it can be retried when
//! its outcome is unknown.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::acl::{AclInfo, MoveOrdering, SetMode, UserInfo};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::acl::{AclSubject, DeleteAcl, DeleteAclConfig, UpdateAclConfig, UserName};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::Change;
use ledgermq_state::command::{ACCESS_LEVEL, QUOTA_LEVEL};
use ledgermq_state::stamp::{Refusal, check_level};
use tokio::time::{Instant, sleep, timeout};

use super::required;
use crate::access::{Author, Keeper, Ordered};
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::handler::parse::{body, header};
use crate::members::{ANSWER_MAX, header_is_full, on_behalf};

/// Maximum time spent retrying to reach the leader that changes the access table. It is long enough
/// for an election, and shorter than the clients' timeout of 3 s.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(2);

/// Pause between two attempts to reach the leader that changes the access table.
const PAUSE: Duration = Duration::from_millis(50);

/// Changes the access table, and responds once the change is in force on all reachable nodes.
pub async fn change(keeper: Arc<Keeper>, request: RemotingCommand, responder: &Responder) -> Handled {
    let made = async {
        let change = parse(&request)?;
        check_cluster(&keeper, &change)?;
        make(&keeper, &change, &request, responder).await
    };
    // An earlier attempt at this change may have replaced the sender's own password. A failed
    // authentication is therefore reported as an unknown outcome. After a plain refusal, the
    // sender's tool would discard the only copy of the new password.
    let is_in_doubt =
        |remark: &str| responder.caller().name().is_some() && ledgermq_security::Refusal::is_about_identity(remark);
    match made.await {
        Ok(response) if !response.remark.as_deref().is_some_and(is_in_doubt) => Ok(response),
        Err(refusal) if !is_in_doubt(&refusal.remark) => Err(refusal),
        _ => {
            Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, "the sender's user has changed meanwhile: try again"))
        }
    }
}

fn parse(request: &RemotingCommand) -> Result<Change, Refusal> {
    let user_name = || required(header::<UserName>(request)?.username, "username");
    let user = || Ok::<_, Refusal>(UserInfo { username: user_name()?, ..body(request)? });
    Ok(match request.code {
        RequestCode::AUTH_CREATE_USER => Change::CreateUser(user()?),
        RequestCode::AUTH_UPDATE_USER => Change::UpdateUser(user()?),
        RequestCode::AUTH_DELETE_USER => Change::DeleteUser(user_name()?),
        RequestCode::AUTH_CREATE_ACL | RequestCode::AUTH_UPDATE_ACL => {
            let mut acl: AclInfo = body(request)?;
            if acl.subject.is_empty() {
                acl.subject = required(header::<AclSubject>(request)?.subject, "subject")?;
            }
            Change::PutAcl(acl)
        }
        RequestCode::AUTH_DELETE_ACL => {
            let mut entry: DeleteAcl = header(request)?;
            entry.resource.take_if(|resource| resource.trim().is_empty());
            Change::DeleteAcl(entry)
        }
        RequestCode::UPDATE_AND_CREATE_ACL_CONFIG => Change::PutAccount(header::<UpdateAclConfig>(request)?.into()),
        RequestCode::DELETE_ACL_CONFIG => Change::DeleteUser(header::<DeleteAclConfig>(request)?.access_key),
        RequestCode::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG => {
            let remark = "globalWhiteRemoteAddresses is not supported, because no address skips the checks: give \
                those clients a user, and limit its entries to their addresses";
            return Err(Refusal::new(ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark));
        }
        code::LEDGER_ACL_SET_MODE => Change::SetMode(body::<SetMode>(request)?.mode),
        code::LEDGER_ACL_MOVE => Change::Move(body::<MoveOrdering>(request)?.group),
        code::LEDGER_ACL_RESEAL => Change::Reseal,
        code::LEDGER_ACL_IMPORT => Change::Import(body(request)?),
        code::LEDGER_QUOTA_SET => Change::SetQuota(body(request)?),
        other => unreachable!("the table of requests sends code {other} to the wrong handler"),
    })
}

/// Refuses changes to the access table if the data format level is too low to store it, or if this
/// node has no mutual TLS keys to share it.
fn check_cluster(keeper: &Keeper, change: &Change) -> Result<(), Refusal> {
    let level = if matches!(change, Change::SetQuota(_)) { QUOTA_LEVEL } else { ACCESS_LEVEL };
    // A replica knows its data format level only once it has applied the command that created its
    // Raft group.
    let mut states = keeper.replicas().iter().map(|replica| replica.tables()).filter(|state| state.genesis().is_some());
    states.try_for_each(|state| check_level(state, level))?;
    if keeper.peers().has_keys() {
        return Ok(());
    }
    let remark = "nodes share users and quotas only over mutual TLS, and this node has no keys for it: give all nodes \
        the same cluster_secret (`openssl rand -base64 32` makes one), and restart them one by one";
    Err(Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark))
}

/// Changes the access table if this node leads the responsible Raft group, and else forwards the
/// request. Retries until a leader responds or the time is up.
async fn make(keeper: &Keeper, change: &Change, request: &RemotingCommand, responder: &Responder) -> Handled {
    let author = Author { caller: responder.caller().clone(), address: responder.client().ip(), code: request.code };
    let deadline = Instant::now() + LEADER_WAIT_MAX;
    loop {
        let group = match change {
            Change::Move(group) => group.clone(),
            _ => keeper.ordering_group(),
        };
        let is_forwarded = responder.forwarded().is_some();
        if let Some(replica) = keeper.leader_of(&group) {
            if keeper.order(replica, change, &author).await? == Ordered::Done {
                return Ok(success());
            }
        } else if !is_forwarded && let Some(response) = pass_on(keeper, &group, request, responder, deadline).await {
            return Ok(response);
        }
        // A forwarded request is not forwarded or retried here: the node that forwarded it looks
        // for the leader again.
        if is_forwarded || Instant::now() >= deadline {
            return Err(no_leader(keeper, &group, change));
        }
        sleep(PAUSE).await;
        keeper.peers().look_up().await;
    }
}

/// Forwards the request to the members of `group` in turn, and returns the leader's response.
async fn pass_on(
    keeper: &Keeper,
    group: &str,
    request: &RemotingCommand,
    responder: &Responder,
    deadline: Instant,
) -> Option<RemotingCommand> {
    let members = keeper.peers().known().groups.remove(group).filter(|_| !keeper.exchange().is_cut_off())?;
    let mut marked = match on_behalf(request, responder, 0, 0) {
        Ok(marked) => marked,
        Err(limit) => return Some(header_is_full(responder, limit)),
    };
    // Clear the one-way flag: this node needs the response even if the client does not.
    marked.flag = 0;
    for address in members.leader_first() {
        // Stop at the deadline: the client may have timed out and made further changes, which a
        // late attempt would undo.
        if Instant::now() >= deadline {
            break;
        }
        if let Ok(Ok(response)) = timeout(ANSWER_MAX, keeper.peers().link(address).ask_node(marked.clone())).await
            && response.code != ResponseCode::SERVICE_NOT_AVAILABLE
        {
            return Some(response);
        }
    }
    None
}

fn no_leader(keeper: &Keeper, group: &str, change: &Change) -> Refusal {
    let is_move = matches!(change, Change::Move(_));
    if is_move && !keeper.peers().known().groups.contains_key(group) {
        return Refusal::new(ResponseCode::INVALID_PARAMETER, format!("no name server lists a group {group:.127}"));
    }
    let advice = if is_move {
        "; that leader must reach all groups except the present ordering group"
    } else {
        "; if the group is lost, replace it with `ledgermq admin acl move`"
    };
    let remark = format!(
        "changes of users and rights need the leader of {group}, and this node cannot reach one over mutual TLS: try \
         again{advice}"
    );
    Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark)
}
