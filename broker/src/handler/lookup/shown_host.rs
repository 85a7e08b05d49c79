//! Chooses the store host that is shown in responses to lookups by id and by key.
//!
//! RocketMQ's Java tools report a message as consumed only if its store host is the current
//! master's address. A record names the leader that stored it, so Java clients are shown the
//! current leader instead. Pulls and other clients get records as stored.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ledgermq_protocol::message::record::{self, RecordRef};
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use tokio::sync::Semaphore;

use crate::identity::resolve;
use crate::replica::Replica;

/// One host name is resolved at a time, so a hanging resolver blocks only one thread.
static RESOLVER: Semaphore = Semaphore::const_new(1);

const RESOLVER_WAIT: Duration = Duration::from_secs(1);

/// Returns the store host to show in the response to a request, or `None` to leave the records
/// unchanged.
pub(crate) async fn shown_host(replica: &Replica, request: &RemotingCommand) -> Option<SocketAddr> {
    let identity = replica.identity();
    let leader = replica.role().leader.filter(|_| request.language == Language::Java)?;
    if leader == identity.raft_id {
        return Some(identity.store_host.get());
    }
    let address = identity.address_of(leader)?;
    let _turn = tokio::time::timeout(RESOLVER_WAIT, RESOLVER.acquire()).await.ok()?;
    resolve(&address).await.ok()
}

/// Returns the record with its store host replaced by `host`, if one is given.
pub(crate) fn with_host(record: Bytes, host: Option<SocketAddr>) -> Bytes {
    let differs = |host: &SocketAddr| RecordRef::decode(&record).is_ok_and(|record| record.store_host() != *host);
    let Some(host) = host.filter(differs) else { return record };
    let mut shown = BytesMut::from(record);
    record::set_store_host(&mut shown, host);
    shown.freeze()
}
