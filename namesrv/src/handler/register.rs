//! Requests from brokers: REGISTER_BROKER, UNREGISTER_BROKER, BROKER_HEARTBEAT and
//! QUERY_DATA_VERSION.
//!
//! The handlers parse and validate a request, then pass it to the route table. Apache RocketMQ
//! brokers send the same requests without a group and a term, and RocketMQ's own rules apply to
//! them.

use std::sync::atomic::Ordering;

use ledgermq_protocol::extension::{ListenerAddresses, field};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::names;
use ledgermq_protocol::register::RegisterBrokerBody;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::register::{
    BrokerHeartbeat, QueryDataVersion, QueryDataVersionResponse, RegisterBroker, RegisterBrokerResponse,
    UnregisterBroker,
};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::route::LEADER_ID;
use ledgermq_protocol::stable_claim::StableClaim;
use ledgermq_protocol::topic::{DataVersion, TopicConfig};
use tracing::{info, warn};
use uuid::Uuid;

use super::lineage::{self, Lineage};
use super::refusal::Refusal;
use crate::leader::Epoch;
use crate::liveness::MemberKey;
use crate::owners::Applicant;
use crate::route_table::{HeartbeatResult, Queues, Registrant, Registration};
use crate::server::{Peer, Server};

/// Heartbeat timeout of an Apache RocketMQ broker that requests none: RocketMQ's own default. Such
/// a broker reports every 30 s.
const OFFICIAL_TIMEOUT_MS: i64 = 120_000;

/// Smallest heartbeat timeout in ms that an Apache RocketMQ broker may request.
const OFFICIAL_TIMEOUT_MIN_MS: i64 = 1_000;
const OFFICIAL_TIMEOUT_MAX_MS: i64 = 600_000;

/// Maximum length of a broker or cluster name.
const NAME_LEN_MAX: usize = 127;
const ADDR_LEN_MAX: usize = 255;

pub(super) fn register(server: &Server, peer: &Peer, request: &RemotingCommand) -> Result<RemotingCommand, Refusal> {
    let header: RegisterBroker = request.header()?;
    let key = member_key(&header.broker_name, &header.broker_addr)?;
    check_name("clusterName", &header.cluster_name)?;
    if header.broker_id < 0 {
        return Err(Refusal::invalid(format!("field brokerId is negative: {}", header.broker_id)));
    }
    let compressed = header.compressed.unwrap_or(false);
    let body = RegisterBrokerBody::decode(&request.body, compressed, header.body_crc32.unwrap_or(0))
        .map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, format!("cannot read the registration: {error}")))?;
    let wrapper = body.topic_config_serialize_wrapper;
    let data_version = wrapper.data_version;
    let epoch = epoch(header.group_uuid.as_deref(), header.term)?;
    // An Apache RocketMQ broker sends no Raft term, so the `stateVersion` of its data version
    // serves as one. Its registration may list only the topics that changed.
    let official = epoch.is_none();
    let epoch = epoch.unwrap_or(Epoch { group: None, term: data_version.state_version.max(0) as u64 });
    let listeners = match request.ext.get(field::LISTENERS) {
        Some(text) => listener_addresses(text)?,
        None => ListenerAddresses::default(),
    };
    let groups: usize = match request.ext.get(field::GROUPS) {
        Some(text) => text.parse().map_err(|_| Refusal::invalid(format!("field {} is not a number", field::GROUPS)))?,
        None => 0,
    };
    let registration = Registration {
        registrant: Registrant {
            broker_name: key.broker_name.clone(),
            addr: key.addr.clone(),
            broker_id: header.broker_id,
            epoch,
            connection: peer.id,
            timeout_ms: timeout_ms(server, official, header.heartbeat_timeout_ms),
        },
        listeners,
        cluster: header.cluster_name.clone(),
        data_version,
        topics: wrapper.topic_config_table.into_values().filter_map(topic_queues).collect(),
        partial: official || request.ext.get(field::PARTIAL) == Some("true"),
        groups,
    };
    peer.is_broker.store(true, Ordering::Release);
    let leads = header.broker_id == LEADER_ID;
    let applicant = applicant(request, &header.cluster_name, &key.broker_name)?;
    let lineage = Lineage::read(server, peer, request, epoch.group)?;
    let stable = stable_claim(request)?;
    let judged = server.change(|table, now_ms| {
        let before = table.leader_of(&key.broker_name).map(str::to_owned);
        let mut owners = server.owners.lock();
        if let Some(Err(taken)) = applicant.map(|applicant| owners.check(&applicant, now_ms)) {
            return Ok((before, Err(taken.to_string())));
        }
        lineage.map_or(Ok(()), |lineage| lineage.judge(server, table, &key, now_ms))?;
        let outcome = table.register(registration, now_ms).map_err(|refused| refused.to_string());
        if let (Some(applicant), Ok(_)) = (applicant, &outcome) {
            owners.record(&applicant);
        }
        if let (Some(group), Ok(_)) = (epoch.group, &outcome) {
            table.note_stable(&key, group, stable, now_ms);
        }
        Ok((before, outcome))
    });
    let (before, outcome) = match judged {
        Ok(judged) => judged,
        Err(outranked) => {
            warn!(broker_name = key.broker_name, addr = key.addr, refused = %outranked, "registration refused");
            return Ok(lineage::refusal(request, &key, outranked));
        }
    };
    match outcome {
        Ok(leader) => {
            if before != leader {
                let new = leader.as_deref().unwrap_or("(none)");
                info!(broker_name = key.broker_name, leader = new, term = epoch.term, by = key.addr, "leader changed");
            }
            let master_addr = leader.filter(|_| !leads);
            let response = RegisterBrokerResponse { ha_server_addr: None, master_addr };
            Ok(RemotingCommand::response_to(request, ResponseCode::SUCCESS).with_header(&response))
        }
        Err(refused) => {
            warn!(broker_name = key.broker_name, addr = key.addr, term = epoch.term, %refused, "registration refused");
            let what = format!("registration of {} as broker {} refused: {refused}", key.addr, key.broker_name);
            Err(Refusal::new(ResponseCode::SYSTEM_ERROR, what))
        }
    }
}

/// Reads what a registration says about its cluster. Returns `None` for a broker that sends no
/// cluster id, such as Apache RocketMQ's.
fn applicant<'a>(
    request: &RemotingCommand,
    cluster: &'a str,
    broker_name: &'a str,
) -> Result<Option<Applicant<'a>>, Refusal> {
    let Some(id) = request.ext.get(field::CLUSTER_ID) else { return Ok(None) };
    let cluster_id = Uuid::parse_str(id)
        .map_err(|error| Refusal::invalid(format!("field {} is not a uuid: {error}", field::CLUSTER_ID)))?;
    let [claims, was_refused] = [field::CLAIMS_NAMES, field::WAS_REFUSED].map(|it| request.ext.get(it) == Some("true"));
    Ok(Some(Applicant { cluster, broker_name, cluster_id, claims, was_refused }))
}

pub(super) fn unregister(server: &Server, _: &Peer, request: &RemotingCommand) -> Result<RemotingCommand, Refusal> {
    let header: UnregisterBroker = request.header()?;
    let key = member_key(&header.broker_name, &header.broker_addr)?;
    server.change(|table, now_ms| table.unregister(&key, now_ms));
    if let Some(group) = header.group_uuid.and_then(|group| group.parse().ok()) {
        server.succession.lock().forget_rival(&key.broker_name, &key.addr, group);
    }
    info!(broker_name = key.broker_name, addr = key.addr, "broker unregistered");
    Ok(RemotingCommand::response_to(request, ResponseCode::SUCCESS))
}

pub(super) fn heartbeat(server: &Server, peer: &Peer, request: &RemotingCommand) -> Result<RemotingCommand, Refusal> {
    let header: BrokerHeartbeat = request.header()?;
    let key = member_key(&header.broker_name, &header.broker_addr)?;
    let epoch = epoch(header.group_uuid.as_deref(), header.term)?;
    let role = epoch.zip(header.broker_id).map(|(epoch, broker_id)| (broker_id, epoch));
    let data_version = match request.ext.get(field::DATA_VERSION) {
        Some(text) => Some(data_version(text.as_bytes())?),
        None => None,
    };
    peer.is_broker.store(true, Ordering::Release);
    let group = epoch.and_then(|epoch| epoch.group);
    let lineage = Lineage::read(server, peer, request, group)?;
    let stable = stable_claim(request)?;
    let judged = server.change(|table, now_ms| {
        lineage.map_or(Ok(()), |lineage| lineage.judge(server, table, &key, now_ms))?;
        let sign = table.heartbeat(&key, role, peer.id, now_ms);
        if let Some(group) = group {
            table.note_stable(&key, group, stable, now_ms);
        }
        let rivals = group.map(|group| server.succession.lock().rivals(&key.broker_name, group, now_ms));
        Ok((sign, table.is_complete().then(|| table.groups()), rivals))
    });
    let (sign, groups, rivals) = match judged {
        Ok(judged) => judged,
        Err(outranked) => return Ok(lineage::refusal(request, &key, outranked)),
    };
    let must_register = match sign {
        HeartbeatResult::Known(held) => data_version.is_some_and(|theirs| theirs != held),
        HeartbeatResult::Unknown => true,
    };
    let flag = if must_register { "true" } else { "false" };
    let mut answer = RemotingCommand::response_to(request, ResponseCode::SUCCESS).with_ext(field::MUST_REGISTER, flag);
    if let Some(groups) = groups {
        answer.ext.insert_display(field::GROUPS, groups);
    }
    if let Some(rivals) = rivals.filter(|rivals| !rivals.is_empty()) {
        answer.ext.insert_display(field::RIVALS, rivals);
    }
    Ok(answer)
}

pub(super) fn query_data_version(
    server: &Server,
    peer: &Peer,
    request: &RemotingCommand,
) -> Result<RemotingCommand, Refusal> {
    let header: QueryDataVersion = request.header()?;
    let key = member_key(&header.broker_name, &header.broker_addr)?;
    let theirs = data_version(&request.body)?;
    peer.is_broker.store(true, Ordering::Release);
    let (leads, sign) = server.change(|table, now_ms| {
        let sign = table.heartbeat(&key, None, peer.id, now_ms);
        (table.leader_of(&key.broker_name) == Some(&key.addr), sign)
    });
    let answer = RemotingCommand::response_to(request, ResponseCode::SUCCESS);
    // A broker whose role differs from the registered one must register again, even if its data
    // version is unchanged.
    let held = match sign {
        HeartbeatResult::Known(held) if leads == (header.broker_id == LEADER_ID) => Some(held),
        HeartbeatResult::Known(_) | HeartbeatResult::Unknown => None,
    };
    let response = QueryDataVersionResponse { changed: held != Some(theirs) };
    let answer = answer.with_header(&response);
    Ok(match held {
        Some(held) => answer.with_body(held.to_json()),
        None => answer,
    })
}

fn data_version(json: &[u8]) -> Result<DataVersion, Refusal> {
    DataVersion::from_json(json).map_err(|error| Refusal::invalid(format!("cannot read the data version: {error}")))
}

/// Parses the group and term of a LedgerMQ broker. Returns `None` for an Apache RocketMQ broker.
fn epoch(group: Option<&str>, term: Option<i64>) -> Result<Option<Epoch>, Refusal> {
    let Some(group) = group else { return Ok(None) };
    let group = Uuid::parse_str(group)
        .map_err(|error| Refusal::invalid(format!("field {} is not a uuid: {error}", field::GROUP)))?;
    let Some(Ok(term)) = term.map(u64::try_from) else {
        return Err(Refusal::invalid(format!(
            "field {} must come with {} and be at least 0",
            field::TERM,
            field::GROUP
        )));
    };
    Ok(Some(Epoch { group: Some(group), term }))
}

fn timeout_ms(server: &Server, official: bool, asked_ms: Option<i64>) -> u64 {
    if !official {
        return server.config.expiry_ms;
    }
    let asked_ms = asked_ms.unwrap_or(OFFICIAL_TIMEOUT_MS);
    asked_ms.clamp(OFFICIAL_TIMEOUT_MIN_MS, OFFICIAL_TIMEOUT_MAX_MS) as u64
}

/// Extracts a topic's routing data. A topic with an invalid name is skipped with a warning, and the
/// rest of the registration still counts.
fn topic_queues(topic: TopicConfig) -> Option<(String, Queues)> {
    if let Err(error) = names::check_topic(&topic.topic_name) {
        warn!(topic = topic.topic_name, %error, "a registered topic was left out");
        return None;
    }
    let queues = Queues {
        read: topic.read_queue_nums.max(0),
        write: topic.write_queue_nums.max(0),
        perm: topic.perm,
        topic_sys_flag: topic.topic_sys_flag,
    };
    Some((topic.topic_name, queues))
}

fn member_key(broker_name: &str, addr: &str) -> Result<MemberKey, Refusal> {
    check_name("brokerName", broker_name)?;
    check_addr("brokerAddr", addr)?;
    Ok(MemberKey { broker_name: broker_name.to_owned(), addr: addr.to_owned() })
}

/// Validates a broker or cluster name. Few characters are allowed, because names appear in JSON
/// that the Go client splits by hand, and in lists separated by commas and colons.
fn check_name(field: &str, name: &str) -> Result<(), Refusal> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | '%' | '|' | '#' | '@');
    if name.is_empty() || name.len() > NAME_LEN_MAX || !name.chars().all(fits) {
        let shown: String = name.chars().take(NAME_LEN_MAX).collect();
        let what = format!("field {field} is {shown:?}: give 1 to {NAME_LEN_MAX} letters, digits or _-.%|#@");
        return Err(Refusal::invalid(what));
    }
    Ok(())
}

fn listener_addresses(text: &str) -> Result<ListenerAddresses, Refusal> {
    let addresses: ListenerAddresses = text.parse().map_err(|error| Refusal::invalid(format!("{error}")))?;
    addresses.0.values().try_for_each(|addr| check_addr(field::LISTENERS, addr))?;
    Ok(addresses)
}

fn stable_claim(request: &RemotingCommand) -> Result<Option<StableClaim>, Refusal> {
    let claim = StableClaim::read(&request.ext).map_err(|error| Refusal::invalid(error.to_string()))?;
    if let Some(StableClaim::Works(address, listeners)) = &claim {
        listeners.0.values().chain([address]).try_for_each(|addr| check_addr(field::STABLE_ADDRESS, addr))?;
    }
    Ok(claim)
}

fn check_addr(field: &str, addr: &str) -> Result<(), Refusal> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '[' | ']' | '%');
    let parts = addr.rsplit_once(':').filter(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if addr.len() > ADDR_LEN_MAX || !addr.chars().all(fits) || parts.is_none() {
        let shown: String = addr.chars().take(ADDR_LEN_MAX).collect();
        return Err(Refusal::invalid(format!("field {field} is {shown:?}: give host:port")));
    }
    Ok(())
}
