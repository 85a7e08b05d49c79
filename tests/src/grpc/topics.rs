//! Creates a scenario's topic and consumer groups, and reads their state over Remoting.

use anyhow::{Context, Result};
use ledgermq_grpc::{MessagingServiceClient, header, pb, signature};
use ledgermq_protocol::remoting::signature::SigningKey;
use serde_json::{Value, json};

use super::Scene;
use crate::cluster::{Cluster, PATIENCE, await_that};
use crate::load::{self, QUEUES};
use crate::program;
use crate::user::User;
use crate::wire::{self, Connection, Record, code};

/// Delay before each retry of a failed message.
const BACKOFF_MS: u64 = 1000;

/// The settings of a consumer group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Group<'a> {
    pub(super) name: &'a str,
    pub(super) is_ordered: bool,
    pub(super) retries: u32,
}

impl<'a> Group<'a> {
    pub(super) fn named(name: &'a str) -> Group<'a> {
        Group { name, is_ordered: false, retries: 16 }
    }
}

impl Scene<'_> {
    /// Creates the scenario's topic with this message type, and a consumer group of the same name.
    pub(super) fn create(&self, message_type: &str) -> Result<()> {
        self.create_with(message_type, &[Group::named(self.name)])
    }

    /// Creates the scenario's topic, and consumer groups that start at the topic's first message.
    /// On a trimmed topic, a group starts with its first consumer.
    pub(super) fn create_with(&self, message_type: &str, groups: &[Group<'_>]) -> Result<()> {
        // The consumer groups are created before the topic, so a node that knows the topic also
        // knows their settings.
        groups.iter().try_for_each(|group| self.create_group(group))?;
        create_topic(&self.stage.cluster, self.name, message_type)?;
        groups.iter().try_for_each(|group| match (self.stage.is_trimmed, self.stage.language.subscribes_at_start()) {
            (false, _) => self.rewind(group.name),
            // The group could start at its first receive, and would skip the sends before it.
            (true, false) => self
                .admin(&["offset", "reset", "--yes", "-g", group.name, "-t", self.name, "--time", "first"])
                .map(drop),
            (true, true) => Ok(()),
        })
    }

    fn create_group(&self, group: &Group<'_>) -> Result<()> {
        let config = json!({
            "groupName": group.name,
            "consumeMessageOrderly": group.is_ordered,
            "retryMaxTimes": group.retries,
            "groupRetryPolicy": { "type": "CUSTOMIZED", "customizedRetryPolicy": { "next": vec![BACKOFF_MS; 18] } },
        });
        let body = config.to_string();
        self.at_each_leader(|leader| leader.call(code::CREATE_GROUP, &[], body.as_bytes())?.success("creating a group"))
            .map(drop)
    }

    /// Sets a consumer group's offsets to 0. A new group would start at the end of each queue.
    fn rewind(&self, group: &str) -> Result<()> {
        let brokers = self.stage.cluster.brokers()?;
        let offsets = brokers.iter().flat_map(|broker| (0..QUEUES).map(move |queue| format!("{broker}:{queue}=0")));
        let offsets: Vec<String> = offsets.collect();
        let command = ["offset", "set", "--yes", "-g", group, "-t", self.name].into_iter();
        self.admin(&command.chain(offsets.iter().map(String::as_str)).collect::<Vec<_>>()).map(drop)
    }

    /// Runs `ledgermq admin`, and returns its JSON output.
    pub(super) fn admin(&self, words: &[&str]) -> Result<Value> {
        let output = self.stage.retry(|| program::run(self.stage.cluster.admin(words)?.arg("--json")))?;
        serde_json::from_slice(&output.stdout).with_context(|| format!("admin {words:?} has printed no JSON"))
    }

    /// Runs `ask` on a Remoting connection to the leader of each Raft group.
    pub(super) fn at_each_leader<T>(&self, ask: impl Fn(&mut Connection) -> Result<T>) -> Result<Vec<T>> {
        let cluster = &self.stage.cluster;
        let at = |broker: &String| self.stage.retry(|| ask(&mut Connection::open(&cluster.await_leading(broker)?)?));
        cluster.brokers()?.iter().map(at).collect()
    }

    /// Returns the records of the scenario's topic, as a Remoting consumer reads them.
    pub(super) fn stored(&self) -> Result<Vec<Record>> {
        Ok(self.at_each_leader(|leader| read(leader, self.name, QUEUES))?.concat())
    }

    /// Waits until the scenario's consumer group has a dead letter, and returns all dead letters.
    /// Calls `between` between two polls of the dead-letter topic.
    pub(super) fn await_dead_letters(&self, mut between: impl FnMut() -> Result<()>) -> Result<Vec<Record>> {
        let (topic, mut letters) = (format!("%DLQ%{}", self.name), Vec::new());
        self.stage.await_that("a dead letter is stored", || {
            between()?;
            // The dead-letter topic is created with its first message, so an error only means "not
            // yet".
            letters = self.at_each_leader(|leader| Ok(read(leader, &topic, 1).unwrap_or_default()))?.concat();
            Ok(!letters.is_empty())
        })?;
        Ok(letters)
    }

    /// Whether the scenario's consumer group has acknowledged every message of the topic.
    pub(super) fn is_all_acknowledged(&self) -> Result<bool> {
        let progress = self.admin(&["offset", "show", "-g", self.name, "-t", self.name])?;
        Ok(progress["lag"].as_i64().with_context(|| format!("no lag in {progress}"))? == 0)
    }
}

/// Creates a topic, and waits until each running node has the topic's whole route. A node applies
/// the log after the leader's answer, and a client that starts without a route fails.
pub(super) fn create_topic(cluster: &Cluster, topic: &str, message_type: &str) -> Result<()> {
    let options = ["--queues", &QUEUES.to_string(), "--type", message_type];
    program::run(cluster.admin(&["topic", "create", topic])?.args(options))?;
    let (nodes, queue_count) = (cluster.nodes()?, cluster.brokers()?.len() * QUEUES as usize);
    let names_all_nodes = |queue: &pb::MessageQueue| {
        let endpoints = queue.broker.as_ref().and_then(|broker| broker.endpoints.as_ref());
        // A route with a host name has only the leader.
        endpoints.is_some_and(|it| it.addresses.len() == nodes.len() || it.scheme() == pb::AddressScheme::DomainName)
    };
    // The topic may have existed with another type. A mixed topic has several.
    let wanted_type = pb::MessageType::from_str_name(&message_type.to_uppercase());
    let has_type =
        |queue: &pb::MessageQueue| wanted_type.is_none_or(|it| queue.accept_message_types.contains(&it.into()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    for node in nodes.iter().filter(|node| node.pid != 0) {
        let address = node.grpc.as_deref().context("cluster.json names no gRPC address")?;
        let mut last = Ok(pb::QueryRouteResponse::default());
        let outcome = await_that("the topic has a route", PATIENCE, || {
            last = runtime.block_on(query_route(address, topic));
            let queues = last.as_ref().map_or(&[][..], |route| &route.message_queues);
            Ok(queues.len() == queue_count && queues.iter().all(|queue| names_all_nodes(queue) && has_type(queue)))
        });
        outcome.with_context(|| format!("node {} answers {last:?}", node.id))?;
    }
    Ok(())
}

fn read(leader: &mut Connection, topic: &str, queues: i32) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    for queue in 0..queues {
        let (mut next, end) = (load::min_offset(leader, topic, queue)?, load::max_offset(leader, topic, queue)?);
        while next < end {
            let answer = leader.call(code::PULL, &load::pull_fields(topic, queue, next), &[])?.success("a pull")?;
            records.extend(wire::records(&answer.body)?);
            next = answer.number("nextBeginOffset")? as u64;
        }
    }
    Ok(records)
}

/// Asks a node for the route that a Java client would get.
async fn query_route(address: &str, topic: &str) -> Result<pb::QueryRouteResponse> {
    const DATE: &str = "20260101T000000Z";
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}"))?.connect().await?;
    let mut request =
        tonic::Request::new(pb::QueryRouteRequest { topic: Some(pb::Resource::named(topic)), endpoints: None });
    request.metadata_mut().insert(header::CLIENT_ID, "harness".parse()?);
    request.metadata_mut().insert(header::LANGUAGE, "JAVA".parse()?);
    if let Some(user) = User::super_at(address) {
        let authorization = signature::authorization(&user.name, &SigningKey::new(&user.password), DATE);
        request.metadata_mut().insert(header::DATE_TIME, DATE.parse()?);
        request.metadata_mut().insert(header::AUTHORIZATION, authorization.parse()?);
    }
    Ok(MessagingServiceClient::new(channel).query_route(request).await?.into_inner())
}
