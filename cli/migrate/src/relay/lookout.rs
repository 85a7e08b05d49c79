//! Watches the source's master, topics and clients while a relay runs.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::route::{PERM_READ, PERM_WRITE};
use ledgermq_protocol::topic::TopicConfigSerializeWrapper;
use tokio::sync::watch;

use super::board::Board;
use super::route::{Claim, Master};
use crate::error::{LinkError, Result};
use crate::fence::Members;
use crate::link::Link;
use crate::side::{REQUESTS_AT_ONCE, plain};

const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Finds the master, and sends the link's own requests there. The routes lead to the relay.
pub(super) async fn master(link: &Link, members: &Members, known: &str) -> Result<Master> {
    let (address, settings) = members.master(known).await?;
    link.source.admin.pin_leader(link.broker_name(), &address);
    let setting = |key: &str| settings.get(key).map_or("", String::as_str);
    let mut topics: TopicConfigSerializeWrapper = link.source.body(plain(RequestCode::GET_ALL_TOPIC_CONFIG)).await?;
    let denied = !setting("brokerPermission").parse().unwrap_or(!0) & (PERM_READ | PERM_WRITE);
    topics.topic_config_table.values_mut().for_each(|topic| topic.perm &= !denied);
    Ok(Master {
        broker_name: link.broker_name().to_owned(),
        cluster: setting("brokerClusterName").to_owned(),
        ha_address: format!("{}:{}", setting("brokerIP2"), setting("haListenPort")),
        is_four: members.are_silenced(),
        address,
        topics,
    })
}

/// Keeps the relay's course and its claim on the source's master, for ever.
pub(super) async fn follow(link: &Link, members: &Members, board: &Board, claims: &watch::Sender<Claim>) {
    loop {
        tokio::time::sleep(LOOK_PAUSE).await;
        let known = Arc::clone(&claims.borrow().master);
        // After a failure, the last master is the best guess.
        let Ok(master) = master(link, members, &known.address).await else { continue };
        board.steer(|course| {
            if !course.is_promoted {
                course.broker.clone_from(&master.address);
            }
        });
        if master != *known {
            claims.send_modify(|claim| claim.master = Arc::new(master));
        }
    }
}

/// Returns the addresses of the clients that a cut-over would leave behind. Tells the board which
/// consumers the source lists without the relay.
pub(super) async fn bypassing(link: &Link, board: &Board) -> Result<Vec<String>> {
    let (admin, name) = (&link.source.admin, link.broker_name());
    let groups = admin.subscription_groups(name).await.map_err(LinkError::Source)?;
    let of_group = async |group: String| {
        let connections = admin.consumers(name, &group).await?.into_iter().flat_map(|it| it.connection_set);
        Ok(Vec::from_iter(connections.map(|it| (group.clone(), it.client_id, it.client_addr))))
    };
    let consumers = stream::iter(groups.into_keys()).map(of_group).buffer_unordered(REQUESTS_AT_ONCE).try_concat();
    let mut consumers: Vec<_> = consumers.await.map_err(LinkError::Source)?;
    let producers = match admin.producers(name).await {
        Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => BTreeMap::new(),
        listed => listed.map_err(LinkError::Source)?.data,
    };

    let own = HashSet::<String>::from_iter(board.each(|view| Some(view.alias?.to_string())));
    consumers.retain(|(.., address)| !own.contains(address));
    board.set_direct(consumers.iter().map(|(group, id, _)| (group.clone(), id.clone())).collect());

    let producers = producers.into_values().flatten().map(|it| (it.client_id, it.remote_addr.replace('/', "")));
    let (listed, heard) =
        (consumers.into_iter().map(|(_, id, address)| (id, address)).chain(producers), board.heartbeats());
    let strangers = listed.filter(|(id, address)| !heard.contains_key(id) && !own.contains(address));
    let encrypted = board.each(|view| view.is_opaque.then(|| format!("{} (TLS)", view.client)));
    Ok(BTreeSet::from_iter(strangers.map(|(_, address)| address).chain(encrypted)).into_iter().collect())
}
