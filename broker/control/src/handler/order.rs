//! LEDGER_CATALOGUE_ORDER: the one way of a change of settings, consumer groups and topics. The
//! node that gets the order carries it out, and answers for each Raft group.
//!
//! ```text
//! tool --> any node --+--> ordering leader --> catalogue --> each group follows      (`recorded`)
//!                     +--> each group's leader, while the ordering group is down     (`direct`)
//! ```

mod checks;
mod direct;
mod recorded;

use std::sync::Arc;

use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::answer::Handled;
use ledgermq_broker::handler::raft::status::answer;
use ledgermq_broker::replica::Replica;
use ledgermq_catalogue::{Order, Planned};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::CATALOGUE_LEVEL;
use ledgermq_state::stamp::check_level;

pub use self::direct::in_group;
use super::catalogue::parse;
use super::{planned, survey};
use crate::ordering::Keeper;

/// Carries out an operator's order, and responds once the reachable Raft groups have followed it.
pub async fn order(
    keeper: Arc<Keeper>,
    replica: Arc<Replica>,
    request: RemotingCommand,
    responder: &Responder,
) -> Handled {
    let order = &parse::<Order>(&request)?;
    check_level(replica.tables(), CATALOGUE_LEVEL)?;
    let planned = &match planned::read(&request)? {
        Some(planned) => planned,
        // The tools and nodes of release 0.3.0 name no version.
        None => {
            let survey = survey::take(&keeper, &replica, &[]).await;
            Planned { id: planned::new_id(), basis: survey.basis.unwrap_or_default(), windows: survey.windows }
        }
    };
    let is_forwarded = responder.forwarded().is_some();
    // A frozen leader would keep the order for longer than the tool waits.
    let has_orderer = planned.windows.contains_key(&keeper.ordering_group()) || keeper.ordering_leader().is_some();
    if is_forwarded || (has_orderer && !changes_group_topic(order)) {
        let keeper = &*keeper;
        let serve = |leader: Arc<Replica>| async move {
            Ok(answer(&recorded::carry_out(keeper, &leader, order, planned).await?))
        };
        match keeper.at_ordering_leader(&planned::add(&request, planned)?, responder, serve).await {
            Err(refusal) if refusal.code == ResponseCode::SERVICE_NOT_AVAILABLE && !is_forwarded => {}
            handled => return handled,
        }
    }
    responder.check_client_waits()?;
    Ok(answer(&direct::carry_out(&keeper, &replica, order, planned).await?))
}

/// Whether an order changes a retry or dead-letter topic. The catalogue keeps none of them.
fn changes_group_topic(order: &Order) -> bool {
    matches!(order, Order::PutTopic { topic, .. } if names::is_group_topic(topic))
}
