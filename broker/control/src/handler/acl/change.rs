//! The requests that change users, policies, quotas or the access control mode. Any node accepts
//! them, and forwards them to the leader of the one Raft group that makes such changes.
//!
//! A change to the access table succeeds even if it is already in effect. So it can be retried when
//! its outcome is unknown. Any other change must name a version of the table after which its
//! subject has not changed. A node supplies the version for a client that names none.

use std::sync::Arc;

use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::answer::{Handled, success};
use ledgermq_broker::handler::parse::{body, header};
use ledgermq_broker::replica::Replica;
use ledgermq_protocol::acl::{AclInfo, MoveOrdering, SetMode, TableVersion, UserInfo};
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::acl::{AclSubject, DeleteAcl, DeleteAclConfig, UpdateAclConfig, UserName};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::{Change, Source};
use ledgermq_state::command::{ACCESS_LEVEL, CATALOGUE_LEVEL, QUOTA_LEVEL};
use ledgermq_state::stamp::{Refusal, check_level};

use super::required;
use crate::handler::planned::outdated;
use crate::ordering::{Author, Errand, Keeper, Ordered};

/// Number of versions that a node tries for a client that names none. Its own may lag behind.
const SUPPLIED_VERSIONS_MAX: usize = 3;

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
    // Raft group. An arriving replica may still be replaying the times of an earlier level.
    let replicas = keeper.replicas();
    let current = replicas.iter().filter(|replica| replica.is_in_service());
    let mut states = current.map(|replica| replica.tables()).filter(|state| state.genesis().is_some());
    states.try_for_each(|state| check_level(state, level))?;
    // A cluster without a secret has no users, but its catalogue needs an ordering group too.
    let may_move = |replica: &Arc<Replica>| replica.private_requests && replica.tables().level() >= CATALOGUE_LEVEL;
    let moves_catalogue =
        matches!(change, Change::Move(_)) && keeper.guard().table().is_none() && keeper.replicas().iter().all(may_move);
    if keeper.peers().has_keys() || moves_catalogue {
        return Ok(());
    }
    let remark = "nodes share users and quotas only over mutual TLS, and this node has no keys for it: give all nodes \
        the same cluster_secret (`openssl rand -base64 32` makes one), and restart them one by one";
    Err(Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark))
}

/// Makes a change on the version that its request names, or else on this node's.
async fn make(keeper: &Keeper, change: &Change, request: &RemotingCommand, responder: &Responder) -> Handled {
    if let Some(named) = request.ext.get(field::PLANNED_TABLE) {
        let malformed = |_| Refusal::new(ResponseCode::INVALID_PARAMETER, "the planned version is malformed");
        return make_on(keeper, change, request, responder, Some(named.parse().map_err(malformed)?)).await;
    }
    if responder.forwarded().is_some() {
        // A node of release 0.3.0 supplies no version.
        return make_on(keeper, change, request, responder, None).await;
    }
    let mut response = success();
    for _ in 0..SUPPLIED_VERSIONS_MAX {
        let (mut planned, version) = (request.clone(), keeper.guard().table().map(|table| table.version().clone()));
        if let Some(version) = &version {
            // A full header is refused when the request is passed on.
            let _ = planned.ext.try_insert(field::PLANNED_TABLE, &version.to_string());
        }
        response = make_on(keeper, change, &planned, responder, version).await?;
        if response.ext.get(field::OUTDATED).is_none() {
            break;
        }
        // The client still waits, so its change is the later one.
        keeper.exchange().with_all(keeper.peers().known()).await;
        keeper.check_awake()?;
    }
    Ok(response)
}

/// Changes the access table at the leader of the ordering group, or of the group that takes over.
async fn make_on(
    keeper: &Keeper,
    change: &Change,
    request: &RemotingCommand,
    responder: &Responder,
    planned: Option<TableVersion>,
) -> Handled {
    let (caller, source) = (responder.caller().clone(), Source::of(request, responder.client().ip()));
    let author = &Author { caller, source, code: request.code, planned };
    let successor = if let Change::Move(group) = change { Some(group.as_str()) } else { None };
    let has_keys = keeper.peers().has_keys();
    let serve = |replica: Arc<Replica>| async move {
        if successor.is_some() && replica.is_retiring() {
            let remark = "that Raft group is being retired: choose another, or run `ledgermq admin group keep` first";
            return Err(Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark));
        }
        if !has_keys {
            keeper.move_catalogue(&replica).await?;
        } else {
            match keeper.order(&replica, change, author).await? {
                Ordered::Done => {}
                Ordered::Repeat => return Ok(None),
                Ordered::Outdated => return Ok(Some(outdated("the user, right or quota"))),
            }
        }
        // After a move, the catalogue follows the table of users to the new ordering group.
        replica.catalogue.call();
        Ok(Some(success()))
    };
    let errand = Errand { request, client: Some(responder), successor, is_secret: has_keys };
    let response = keeper.reach(&errand, serve).await?;
    response.ok_or_else(|| no_leader(keeper, &successor.map_or_else(|| keeper.ordering_group(), str::to_owned), change))
}

fn no_leader(keeper: &Keeper, group: &str, change: &Change) -> Refusal {
    let is_move = matches!(change, Change::Move(_));
    if is_move && !keeper.peers().known().groups.contains_key(group) {
        return Refusal::new(
            ResponseCode::INVALID_PARAMETER,
            format!("no name server lists a Raft group {group:.127}"),
        );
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
