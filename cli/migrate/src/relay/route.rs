//! Keeps the relay in the routes of one of the source's name servers, as the master of its broker
//! name. The registration ends with the connection, so a dead relay's source takes the route back.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::json::Body;
use ledgermq_protocol::link::RELAY_STATE_VERSION;
use ledgermq_protocol::register::RegisterBrokerBody;
use ledgermq_protocol::remoting::headers::register::RegisterBroker;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::route::{ClusterInfo, LEADER_ID};
use ledgermq_protocol::topic::TopicConfigSerializeWrapper;
use tokio::sync::watch;
use tokio::time::Instant;

use super::wire::{Frame, Line};
use crate::side::plain;

const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// Time after which a registration is renewed.
const RENEWAL: Duration = Duration::from_secs(5);

/// Time after which a name server of release 5 drops a relay whose machine has vanished.
const LIFETIME_MS: i64 = 20_000;

/// The source's master, as it would register itself.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Master {
    pub(super) broker_name: String,
    pub(super) cluster: String,
    pub(super) address: String,
    /// The address from which its slaves copy the log.
    pub(super) ha_address: String,
    pub(super) topics: TopicConfigSerializeWrapper,
    pub(super) is_four: bool,
}

/// What the relay wants of a name server.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Claim {
    pub(super) master: Arc<Master>,
    pub(super) aim: Aim,
}

/// The side that should have the route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    Relay,
    /// The relay yields to its source.
    Source,
    /// The relay yields to anybody but its source.
    Target,
}

/// The master that a name server lists, and since when. `None` if it lists none, or is silent.
pub(super) type Listed = Option<(String, Instant)>;

/// The relay's connections to one name server.
#[derive(Debug)]
pub(super) struct Route {
    relay: String,
    own: Line,
    /// A name server of release 4 ends only one registration with each connection.
    proxy: Line,
    told: Option<(Claim, Instant)>,
}

impl Route {
    pub(super) fn new(namesrv: &str, relay: &str) -> Route {
        Route { relay: relay.to_owned(), own: Line::to(namesrv), proxy: Line::to(namesrv), told: None }
    }

    /// Follows `claims` for ever.
    pub(super) async fn keep(mut self, claims: watch::Receiver<Claim>, listed: watch::Sender<Listed>) {
        loop {
            let claim = claims.borrow().clone();
            let master = self.look(claim).await.unwrap_or_default();
            if listed.borrow().as_ref().map(|(address, _)| address) != master.as_ref() {
                listed.send_replace(master.map(|address| (address, Instant::now())));
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }

    /// Registers if that is needed. Returns the master that was listed before.
    async fn look(&mut self, claim: Claim) -> io::Result<Option<String>> {
        let stands_in = claim.master.is_four && claim.aim != Aim::Source;
        if !stands_in {
            self.proxy.close();
        }
        // A name server closes an idle connection, and drops its registration.
        let line = if stands_in { &mut self.proxy } else { &mut self.own };
        let answer = line.ask(&Frame::of(plain(RequestCode::GET_BROKER_CLUSTER_INFO))?).await?;
        let brokers = ClusterInfo::from_json(&answer.body).map_err(io::Error::other)?.broker_addr_table;
        let (master, listed) = (&claim.master, brokers.get(&claim.master.broker_name).and_then(|it| it.leader_addr()));
        let is_told = self.told.as_ref().is_some_and(|(told, at)| *told == claim && at.elapsed() < RENEWAL);
        let is_wanted = match (claim.aim, listed) {
            (_, None) => true,
            (_, Some(listed)) if listed == self.relay => !is_told,
            (Aim::Relay, _) => true,
            (Aim::Target, Some(listed)) => listed == master.address,
            (Aim::Source, _) => false,
        };
        if is_wanted {
            // A broker of release 4 stays away while a name server knows its version. That
            // knowledge must end with this process, so it is tied to a connection of the relay.
            if stands_in && listed != Some(&self.relay) {
                register(&mut self.proxy, master, &master.address, master.topics.data_version.state_version).await?;
            }
            let state_version = if claim.aim == Aim::Source { 0 } else { RELAY_STATE_VERSION };
            register(&mut self.own, master, &self.relay, state_version).await?;
            self.told = Some((claim.clone(), Instant::now()));
        }
        Ok(listed.map(str::to_owned))
    }
}

async fn register(line: &mut Line, master: &Master, address: &str, state_version: i64) -> io::Result<()> {
    let mut topics = master.topics.clone();
    topics.data_version.state_version = state_version;
    let (body, body_crc32) =
        RegisterBrokerBody { filter_server_list: Vec::new(), topic_config_serialize_wrapper: topics }.encode(false);
    let header = RegisterBroker {
        broker_name: master.broker_name.clone(),
        broker_addr: address.to_owned(),
        cluster_name: master.cluster.clone(),
        ha_server_addr: Some(master.ha_address.clone()),
        broker_id: LEADER_ID,
        heartbeat_timeout_ms: Some(LIFETIME_MS),
        enable_acting_master: Some(false),
        compressed: Some(false),
        body_crc32: Some(body_crc32),
        group_uuid: None,
        term: None,
    };
    let answer =
        line.ask(&Frame::of(plain(RequestCode::REGISTER_BROKER).with_header(&header).with_body(body))?).await?;
    if answer.code == ResponseCode::SUCCESS { Ok(()) } else { Err(io::Error::other(answer.remark.unwrap_or_default())) }
}
