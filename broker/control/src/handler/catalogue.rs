//! The requests that copy and read the catalogue, and that report to it
//! (docs/internals/catalogue.md).

use std::collections::BTreeSet;
use std::sync::Arc;

use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::admin::items::illegal;
use ledgermq_broker::handler::answer::{Handled, success};
use ledgermq_broker::handler::parse::header;
use ledgermq_broker::handler::raft::status::answer;
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{Draft, Item, Report, Rows};
use ledgermq_placement::GroupState;
use ledgermq_protocol::extension::field;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::TopicOnly;
use ledgermq_state::stamp::Refusal;
use serde::de::DeserializeOwned;

use crate::balancer::StoredLayout;
use crate::ordering::{Awaited, Keeper};

/// A page of rows is full once it has this many bytes.
const ROWS_PAGE_BYTES: usize = 512 << 10;

/// Maximum size of the body of an order or a report. Parsing needs several times this memory.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Responds with the head of this group's copy, and with the rows that the sender asks for.
pub async fn copy(keeper: Arc<Keeper>, replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    Ok(success().with_body(keeper.answer_poll(&replica, &request).await?))
}

/// Parses the JSON body of an order or a report.
pub fn parse<T: DeserializeOwned>(request: &RemotingCommand) -> Result<T, Refusal> {
    if request.body.len() > BODY_BYTES_MAX {
        return Err(illegal(format!("the body has {} bytes, the limit is {BODY_BYTES_MAX}", request.body.len())));
    }
    serde_json::from_slice(&request.body)
        .map_err(|error| illegal(format!("the body cannot be read: {:.200}", error.to_string())))
}

/// Responds with a topic's settings in all Raft groups, once the reachable groups have reported.
/// The tools ask so in a cluster with nodes of release 0.3.0.
pub async fn topic(keeper: Arc<Keeper>, request: RemotingCommand, responder: &Responder) -> Handled {
    let (keeper, item) = (&keeper, &Item::Topic(header::<TopicOnly>(&request)?.topic));
    let serve = |replica: Arc<Replica>| async move {
        keeper.await_groups(&replica, &Awaited::default(), |_| true).await;
        Ok(answer(&StoredRows(replica.tables()).entry(item).topics()))
    };
    keeper.at_ordering_leader(&request, responder, serve).await
}

/// Responds with a page of this replica's rows.
pub fn rows(replica: &Replica, request: &RemotingCommand, _: &Responder) -> Handled {
    let (mut body, mut response) = (Vec::new(), success());
    replica.tables().with_catalogue(|catalogue| {
        for (key, row) in catalogue.rows_after(request.ext.get(field::AFTER).unwrap_or_default()) {
            if Item::of_key(key).is_some() {
                body.extend([key.as_bytes(), b"\t", row, b"\n"].concat());
            }
            if body.len() >= ROWS_PAGE_BYTES {
                response.ext.insert(field::AFTER, key);
                break;
            }
        }
    });
    Ok(response.with_body(body))
}

/// Takes another node's report.
pub async fn report(keeper: Arc<Keeper>, request: RemotingCommand, _: &Responder) -> Handled {
    take_report(&keeper, &*keeper.ordering_leader_for(&request)?, &parse(&request)?).await
}

/// Takes a Raft group's report, as the leader of the ordering group.
///
/// # Errors
/// As [`Keeper::edit_catalogue`].
pub async fn take_report(keeper: &Keeper, replica: &Replica, report: &Report) -> Handled {
    let take = |draft: &mut Draft<'_>| {
        draft.report(report, replica.config().file_retention().ms);
        Ok(())
    };
    change(keeper, replica, take).await.map(|()| success())
}

/// Commits what `edit` does to the catalogue's items, as the leader of the ordering group.
///
/// # Errors
/// As [`Keeper::edit_catalogue`].
pub async fn change(
    keeper: &Keeper,
    replica: &Replica,
    edit: impl FnOnce(&mut Draft<'_>) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let edited = keeper.edit_catalogue(replica, |tables| {
        let rows = StoredRows(tables);
        let groups = StoredLayout::of(tables).group_states().into_iter();
        let closed =
            BTreeSet::from_iter(groups.filter(|(_, state)| *state != GroupState::Active).map(|(name, _)| name));
        let mut draft = Draft::new(&rows, keeper.known_groups(), replica.log.time_ms()).with_closed(closed);
        edit(&mut draft).map(|()| draft.into_changes())
    });
    edited.await
}
