//! Test fixture: nodes in a temporary folder, and a Remoting client for them.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr, TcpListener as StdListener};
use std::sync::atomic::{AtomicU8, Ordering};

use bytes::BytesMut;
use ledgermq_bootstrap::config::{FlushMode, GrpcConfig, Limits, MemberConfig};
use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_dledger::log::{GroupFormat, Identity as LogIdentity, Member as LogMember};
use ledgermq_dledger::{FAULT_TIME_MAX, Fault, GroupId, replica};
use ledgermq_protocol::acl::{AclInfo, EntryInfo, PolicyInfo, SetMode, UserInfo};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::heartbeat::{ConsumerData, HeartbeatData, SubscriptionData};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::ext_fields::ExtFields;
use ledgermq_protocol::remoting::frame;
use ledgermq_protocol::remoting::headers::offset::{QueryConsumerOffset, UpdateConsumerOffset};
use ledgermq_protocol::remoting::headers::pop::{ANY_QUEUE, PopMessage};
use ledgermq_protocol::remoting::headers::pull::PullMessage;
use ledgermq_protocol::remoting::headers::send::SendMessage;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::remoting::signature::Credentials;
use ledgermq_security::{AclConfig, AuditConfig, Mode, Secret};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use uuid::Uuid;

use super::patience::{self, Pace};
use super::*;

/// Timeout for everything that these tests wait for.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// Long-poll timeout in ms. It exceeds [`PATIENCE`], so a response proves that the request was
/// woken.
pub(super) const HELD_MS: i64 = 60_000;

/// Each replica fills a spare segment with zeros at its start, so large segments slow every test.
pub(super) const SMALL_SEGMENT_BYTES: u64 = 4 << 20;

/// Segment size for tests with large messages. A message may fill at most a quarter of a segment.
pub(super) const LARGE_SEGMENT_BYTES: u64 = 64 << 20;

/// The cluster secret that [`secure`] gives to every node.
pub(super) const CLUSTER_SECRET: &str = "the secret of the tests' cluster";

/// Name of the first user, a Super user, in test clusters with access control.
pub(super) const ADMIN: &str = "admin";
pub(super) const ADMIN_PASSWORD: &str = "the password of admin";

/// Enables access control in a node's config: sets the cluster secret, the mode `enforce` and the
/// first user.
pub(super) fn secure(config: &mut BrokerConfig) {
    config.cluster_secret = Some(Secret::new(CLUSTER_SECRET));
    config.acl.initial_mode = Mode::Enforce;
    config.acl.first_password = Some(Secret::new(ADMIN_PASSWORD));
}

/// Polls until `holds` is true, for conditions that have no notification.
pub(super) async fn await_that(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting until: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Nodes of one cluster with one group, `broker-a`.
pub(super) struct Cluster {
    pub(super) nodes: Vec<BrokerNode>,
    pub(super) configs: Vec<BrokerConfig>,
    pace: Pace,
    _dir: TempDir,
}

/// Returns free ports on a loopback address that is unique to this process and call, so that no
/// other test can take them first.
pub(super) fn free_addresses(count: usize) -> Vec<SocketAddr> {
    static CALLS: AtomicU8 = AtomicU8::new(1);
    let [_, _, pid_high, pid_low] = std::process::id().to_be_bytes();
    let host = Ipv4Addr::new(127, pid_high | 0x80, pid_low, CALLS.fetch_add(1, Ordering::Relaxed));
    let held: Vec<_> = (0..count).map(|_| StdListener::bind((host, 0)).unwrap()).collect();
    held.iter().map(|listener| listener.local_addr().unwrap()).collect()
}

/// Creates a new cluster in `dir` and returns its configs.
pub(super) fn born(dir: &Path, members: usize) -> Vec<BrokerConfig> {
    born_group(dir, Uuid::new_v4(), "broker-a", members, LEVEL)
}

/// Creates a Raft group at data format level `level`, on nodes of its own, and returns their
/// configs.
pub(super) fn born_group(dir: &Path, cluster_id: Uuid, name: &str, members: usize, level: u32) -> Vec<BrokerConfig> {
    born_in_format(dir, cluster_id, name, members, GroupFormat { segment_size: SMALL_SEGMENT_BYTES, level })
}

fn born_in_format(dir: &Path, cluster_id: Uuid, name: &str, members: usize, format: GroupFormat) -> Vec<BrokerConfig> {
    let (addresses, group_id) = (free_addresses(members * 4), Uuid::new_v4());
    let member = |n: usize| MemberConfig {
        raft_id: n as u64 + 1,
        replica: Uuid::new_v4(),
        raft: addresses[n * 3].to_string(),
        broker: addresses[n * 3 + 1].to_string(),
    };
    let all: Vec<MemberConfig> = (0..members).map(member).collect();
    let config = |n: usize| BrokerConfig {
        cluster: "TestCluster".into(),
        cluster_id,
        node_id: n as u64 + 1,
        data_dir: dir.join(format!("node-{n}")),
        raft_listen: addresses[n * 3],
        http_listen: addresses[n * 3 + 2],
        namesrv: Vec::new(),
        flush: FlushMode::Sync,
        auto_create_topics: true,
        auto_create_groups: true,
        disk_keep_bytes: 0,
        retention_ms: 0,
        retention_bytes: 0,
        retention_forced: false,
        delay_max_ms: 3_600_000,
        delay_levels: ledgermq_protocol::delay_levels::DEFAULT_DELAY_LEVELS.to_owned(),
        one_namespace_per_topic: false,
        message_max_bytes: 4 << 20,
        transaction_timeout_ms: 6_000,
        transaction_check_interval_ms: 30_000,
        transaction_check_max: 15,
        lag_hold_bytes: 20 << 30,
        lag_hold_ms: 3_600_000,
        snapshot_linger_ms: 30_000,
        drain_linger_ms: 35_000,
        insecure: false,
        drills: false,
        // Disable the VIP port (client port minus 2): with random ports it could collide with
        // another node's port.
        vip_channel: false,
        proxy_protocol_from: Default::default(),
        cluster_secret: None,
        cluster_secret_file: None,
        peer_tls: None,
        acl: AclConfig::default(),
        tls: None,
        audit: AuditConfig::default(),
        grpc: GrpcConfig { listen: Some(addresses[members * 3 + n]), ..GrpcConfig::default() },
        store: None,
        limits: Limits::default(),
        groups: vec![GroupConfig {
            name: name.into(),
            id: group_id,
            raft_id: n as u64 + 1,
            listen: addresses[n * 3 + 1],
            advertise: None,
            preferred_leader: None,
            flush: None,
            listeners: BTreeMap::new(),
            members: all.clone(),
        }],
        raft_address: String::new(),
        first_slot: None,
    };
    let configs: Vec<BrokerConfig> = (0..members).map(config).collect();
    for config in &configs {
        create_replica(config, format);
    }
    configs
}

/// Turns a node's config into that of a seeded node without replicas.
pub(super) fn without_groups(mut config: BrokerConfig) -> BrokerConfig {
    (config.raft_address, config.first_slot) = (config.own_raft_address(), config.first_listener());
    config.groups.clear();
    config
}

/// Creates the folder of the config's first replica, as that of a founder.
pub(super) fn create_replica(config: &BrokerConfig, format: GroupFormat) {
    let group = &config.groups[0];
    let identity = LogIdentity {
        cluster_id: config.cluster_id,
        group: GroupId(group.id),
        replica: group.member(group.raft_id).unwrap().replica,
        raft_id: group.raft_id,
    };
    let members =
        group.members.iter().map(|member| LogMember { raft_id: member.raft_id, replica: member.replica }).collect();
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    std::fs::create_dir_all(&config.data_dir).unwrap();
    replica::create(&fs, &config.data_dir.join(&group.name), identity, format, members).unwrap();
}

impl Cluster {
    /// Starts `members` nodes. Waits until a leader serves and all nodes have the system topics.
    pub(super) async fn start(members: usize) -> Self {
        Self::start_with(members, |_| {}).await
    }

    /// As [`Self::start`], with changes to each config.
    pub(super) async fn start_with(members: usize, change: impl Fn(&mut BrokerConfig)) -> Self {
        Self::start_in_format(members, GroupFormat { segment_size: SMALL_SEGMENT_BYTES, level: LEVEL }, change).await
    }

    /// As [`Self::start`], with segments of [`LARGE_SEGMENT_BYTES`].
    pub(super) async fn start_large(members: usize) -> Self {
        Self::start_large_with(members, |_| {}).await
    }

    /// As [`Self::start_large`], with changes to each config.
    pub(super) async fn start_large_with(members: usize, change: impl Fn(&mut BrokerConfig)) -> Self {
        Self::start_in_format(members, GroupFormat { segment_size: LARGE_SEGMENT_BYTES, level: LEVEL }, change).await
    }

    /// As [`Self::start`], with a Raft group at an earlier data format level.
    pub(super) async fn start_at_level(members: usize, level: u32) -> Self {
        Self::start_in_format(members, GroupFormat { segment_size: SMALL_SEGMENT_BYTES, level }, |_| {}).await
    }

    async fn start_in_format(members: usize, format: GroupFormat, change: impl Fn(&mut BrokerConfig)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut configs = born_in_format(dir.path(), Uuid::new_v4(), "broker-a", members, format);
        configs.iter_mut().for_each(change);
        let mut nodes = Vec::new();
        for config in &configs {
            nodes.push(BrokerNode::start(config.clone()).await.unwrap());
        }
        let cluster = Self { nodes, configs, pace: Pace::default(), _dir: dir };
        cluster.leader().await;
        cluster.await_applied().await;
        patience::take_clock_over(cluster.pace.clone());
        cluster
    }

    /// Starts a cluster with access control enforced, and waits until all nodes have the first
    /// access table.
    pub(super) async fn start_secured(members: usize) -> Self {
        Self::start_secured_with(members, |_| {}).await
    }

    /// As [`Self::start_secured`], with further changes to each config.
    pub(super) async fn start_secured_with(members: usize, change: impl Fn(&mut BrokerConfig)) -> Self {
        let secured = |config: &mut BrokerConfig| {
            secure(config);
            change(config);
        };
        let cluster = Self::start_with(members, secured).await;
        cluster.await_same_table().await;
        cluster
    }

    /// Waits until all nodes have applied every entry that was committed before the call.
    ///
    /// A send is acknowledged before it is applied. Without this wait, a pull or a read of the
    /// applied state may miss an acknowledged message.
    pub(super) async fn await_applied(&self) {
        let replicas = || self.nodes.iter().map(|node| &node.replicas[0]);
        let committed = replicas().map(|replica| replica.log.handle.commit_index()).max().unwrap();
        await_that("all nodes have applied the committed entries", || {
            replicas().all(|replica| replica.tables().applied_index() >= committed)
        })
        .await;
    }

    /// Waits until all nodes have the same access table in force.
    pub(super) async fn await_same_table(&self) {
        let tables = || self.nodes.iter().map(|node| node.replicas[0].guard.table()).collect::<Vec<_>>();
        await_that("all nodes have the same table of users", || {
            let tables = tables();
            tables.iter().all(|table| table.is_some() && *table == tables[0])
        })
        .await;
    }

    /// Connects a client that signs as [`ADMIN`].
    pub(super) async fn admin(&self, node: usize) -> Client {
        self.client(node).await.signing_as(ADMIN, ADMIN_PASSWORD)
    }

    /// Creates a user with these rights, each a resource and its actions. Returns once all nodes
    /// have them in force.
    pub(super) async fn add_user(&self, name: &str, password: &str, rights: &[(&str, &str)]) {
        let mut admin = self.admin(self.leader().await).await;
        admin.change(create_user_request(name, password, "Normal")).await;
        if !rights.is_empty() {
            admin.change(allow_request(name, rights)).await;
        }
        self.await_same_table().await;
    }

    /// Sets the access control mode, and returns once all nodes have it in force.
    pub(super) async fn set_mode(&self, mode: &str) {
        self.admin(self.leader().await).await.change(mode_request(mode)).await;
        self.await_same_table().await;
    }

    /// Shifts the wall clocks of all nodes by `ahead_ms` from the machine's, and waits until they
    /// use the new time.
    pub(super) async fn set_clocks(&self, ahead_ms: i64) {
        for replica in self.nodes.iter().map(|node| &node.replicas[0]) {
            replica.faults.end();
            assert!(replica.faults.play(Fault::ClockOff(ahead_ms), FAULT_TIME_MAX));
            let off_ms = || replica.log.time_ms() as i64 - wall_clock_ms() - ahead_ms;
            await_that("somebody looks at the clock", || off_ms().abs() <= 1_000).await;
        }
    }

    /// Waits for a serving leader that all nodes know, and returns its index.
    pub(super) async fn leader(&self) -> usize {
        // The tests' clock must follow the current replicas, because the test may have restarted a
        // node.
        self.pace.follow(self.nodes.iter().map(|node| &node.replicas[0]));
        let deadline = Instant::now() + PATIENCE;
        loop {
            let leader = self.nodes.iter().position(|node| {
                node.replicas[0].serves() && node.replicas[0].tables().genesis().is_some() && !node.replicas[0].is_new()
            });
            if let Some(leader) = leader {
                let id = self.nodes[leader].replicas[0].identity().raft_id;
                if self.nodes.iter().all(|node| node.replicas[0].role().leader == Some(id)) {
                    return leader;
                }
            }
            assert!(Instant::now() < deadline, "no leader");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Returns the index of a follower.
    pub(super) async fn follower(&self) -> usize {
        let leader = self.leader().await;
        (leader + 1) % self.nodes.len()
    }

    /// Connects a client to a node.
    pub(super) async fn client(&self, node: usize) -> Client {
        Client::connect(self.configs[node].groups[0].listen).await
    }

    /// Connects a client to the leader.
    pub(super) async fn leader_client(&self) -> Client {
        self.client(self.leader().await).await
    }

    pub(super) async fn stop(self) {
        for node in self.nodes {
            node.stop().await.unwrap();
        }
    }
}

/// A connection to a broker.
pub(super) struct Client {
    socket: TcpStream,
    buffer: BytesMut,
    opaque: i32,
    credentials: Option<Credentials>,
    /// Commands that arrived from the broker while the client waited for something else.
    pub(super) pushed: VecDeque<RemotingCommand>,
}

impl Client {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        Self::over(TcpStream::connect(address).await.unwrap())
    }

    pub(super) fn over(socket: TcpStream) -> Self {
        Self { socket, buffer: BytesMut::new(), opaque: 0, credentials: None, pushed: VecDeque::new() }
    }

    /// Signs all later requests as this user.
    pub(super) fn signing_as(self, user: &str, password: &str) -> Self {
        Self { credentials: Some(Credentials::new(user, password)), ..self }
    }

    /// Sends a request that changes users or policies, and repeats it while the broker responds
    /// "try again". Returns the final response.
    pub(super) async fn try_change(&mut self, request: RemotingCommand) -> RemotingCommand {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let answer = self.ask(request.clone()).await;
            if answer.code != ResponseCode::SERVICE_NOT_AVAILABLE || Instant::now() >= deadline {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Sends a request that changes users or policies, retrying as [`Self::try_change`] does, and
    /// expects success.
    pub(super) async fn change(&mut self, request: RemotingCommand) {
        let answer = self.try_change(request).await;
        assert_eq!(answer.code, 0, "{answer:?}");
    }

    /// Returns the client's address as the broker sees it.
    pub(super) fn address(&self) -> SocketAddr {
        self.socket.local_addr().unwrap()
    }

    /// Sends without waiting; returns the request's id.
    pub(super) async fn send(&mut self, request: RemotingCommand) -> i32 {
        self.send_together(vec![request]).await
    }

    /// Sends the requests in a single write. Returns the last request's id.
    pub(super) async fn send_together(&mut self, requests: Vec<RemotingCommand>) -> i32 {
        let mut bytes = BytesMut::new();
        for mut request in requests {
            self.opaque += 1;
            request.opaque = self.opaque;
            if let Some(credentials) = &self.credentials {
                credentials.sign(&mut request).unwrap();
            }
            frame::encode(&request, &mut bytes).unwrap();
        }
        self.socket.write_all(&bytes).await.unwrap();
        self.opaque
    }

    /// Waits for the next command from the broker.
    pub(super) async fn next(&mut self) -> RemotingCommand {
        loop {
            if let Some(command) = frame::decode(&mut self.buffer, &FrameLimits::for_answers()).unwrap() {
                return command;
            }
            let read = tokio::time::timeout(PATIENCE, self.socket.read_buf(&mut self.buffer)).await;
            assert_ne!(read.expect("an answer").unwrap(), 0, "the broker closed the connection");
        }
    }

    /// Waits for the response to the request with this id.
    pub(super) async fn answer(&mut self, opaque: i32) -> RemotingCommand {
        loop {
            let command = self.next().await;
            if command.is_response() && command.opaque == opaque {
                return command;
            }
            self.pushed.push_back(command);
        }
    }

    /// Answers a request that the broker sent.
    pub(super) async fn respond(&mut self, to: &RemotingCommand, code: i32, body: &[u8]) {
        let mut bytes = BytesMut::new();
        frame::encode(&RemotingCommand::response_to(to, code).with_body(body.to_vec()), &mut bytes).unwrap();
        self.socket.write_all(&bytes).await.unwrap();
    }

    pub(super) async fn ask(&mut self, request: RemotingCommand) -> RemotingCommand {
        let opaque = self.send(request).await;
        self.answer(opaque).await
    }

    /// Returns the next command from the broker that was not the response to a call of this client.
    pub(super) async fn pushed(&mut self) -> RemotingCommand {
        match self.pushed.pop_front() {
            Some(command) => command,
            None => self.next().await,
        }
    }

    /// Returns the next request from the broker with this code, and drops the commands before it.
    pub(super) async fn called(&mut self, code: i32) -> RemotingCommand {
        loop {
            let pushed = self.pushed().await;
            if pushed.code == code && !pushed.is_response() {
                return pushed;
            }
        }
    }

    /// Sends a message and expects success.
    pub(super) async fn produce(&mut self, topic: &str, queue: i32, body: &str, tag: &str) -> i64 {
        let properties = if tag.is_empty() { String::new() } else { format!("TAGS\u{1}{tag}\u{2}") };
        let answer = self.ask(send_request(topic, queue, body.as_bytes(), &properties)).await;
        assert_eq!(answer.code, 0, "{answer:?}");
        answer.ext.get("queueOffset").unwrap().parse().unwrap()
    }

    pub(super) async fn beat(&mut self, client_id: &str, group: &str, topic: &str, expression: &str, version: i64) {
        let answer = self.ask(heartbeat_request(client_id, group, topic, expression, version)).await;
        assert_eq!(answer.code, 0, "{answer:?}");
    }

    pub(super) async fn offset(&mut self, group: &str, topic: &str, queue: i32) -> RemotingCommand {
        let header = QueryConsumerOffset {
            consumer_group: group.into(),
            topic: topic.into(),
            queue_id: queue,
            set_zero_if_not_found: None,
        };
        self.ask(RemotingCommand::request(RequestCode::QUERY_CONSUMER_OFFSET, 0).with_header(&header)).await
    }

    /// Waits until a group and its retry topic exist. They are created asynchronously through the
    /// log.
    pub(super) async fn group_exists(&mut self, cluster: &Cluster, group: &str) {
        let leader = cluster.leader().await;
        let tables = cluster.nodes[leader].replicas[0].tables();
        let retry = format!("%RETRY%{group}");
        await_that(&format!("group {group} is there"), || {
            tables.group(group).is_some() && tables.topic(&retry).is_some()
        })
        .await;
    }
}

pub(super) fn send_header<'a>(topic: &'a str, queue_id: i32, properties: &'a str) -> SendMessage<'a> {
    SendMessage {
        producer_group: "PG",
        topic,
        default_topic: "TBW102",
        default_topic_queue_nums: 4,
        queue_id,
        sys_flag: 0,
        born_timestamp_ms: 1_700_000_000_000,
        flag: 7,
        properties: Some(properties),
        reconsume_times: Some(0),
        unit_mode: Some(false),
        batch: Some(false),
        max_reconsume_times: None,
        broker_name: None,
    }
}

pub(super) fn request_with(code: i32, header: &SendMessage<'_>, body: &[u8]) -> RemotingCommand {
    let mut request = RemotingCommand::request(code, 0).with_body(body.to_vec());
    let mut ext = ExtFields::new();
    header.to_ext(code, &mut ext);
    request.ext = ext;
    request
}

pub(super) fn send_request(topic: &str, queue: i32, body: &[u8], properties: &str) -> RemotingCommand {
    request_with(RequestCode::SEND_MESSAGE_V2, &send_header(topic, queue, properties), body)
}

pub(super) fn pull_header(group: &str, topic: &str, queue: i32, offset: i64, sys_flag: i32) -> PullMessage {
    PullMessage {
        consumer_group: group.into(),
        topic: topic.into(),
        queue_id: queue,
        queue_offset: offset,
        max_msg_nums: 32,
        sys_flag,
        commit_offset: 0,
        suspend_timeout_ms: HELD_MS,
        subscription: Some("*".into()),
        sub_version: 0,
        expression_type: Some("TAG".into()),
        max_msg_bytes: None,
    }
}

pub(super) fn pop_header(max_msg_nums: i32, invisible_ms: i64, poll_ms: i64) -> PopMessage {
    PopMessage {
        consumer_group: "g".into(),
        topic: "T".into(),
        queue_id: ANY_QUEUE,
        max_msg_nums,
        invisible_ms,
        poll_ms,
        born_ms: Some(1),
        init_mode: Some(0),
        expression_type: None,
        expression: None,
        order: None,
        attempt_id: None,
    }
}

pub(super) fn pull_request(header: &PullMessage) -> RemotingCommand {
    RemotingCommand::request(RequestCode::PULL_MESSAGE, 0).with_header(header)
}

pub(super) fn update_request(group: &str, topic: &str, queue: i32, offset: i64) -> RemotingCommand {
    let header = UpdateConsumerOffset {
        consumer_group: group.into(),
        topic: topic.into(),
        queue_id: queue,
        commit_offset: offset,
    };
    RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, 0).with_header(&header)
}

pub(super) fn heartbeat_request(
    client_id: &str,
    group: &str,
    topic: &str,
    expression: &str,
    version: i64,
) -> RemotingCommand {
    let data = HeartbeatData {
        client_id: client_id.into(),
        consumer_data_set: vec![ConsumerData {
            group_name: group.into(),
            subscription_data_set: vec![SubscriptionData::by_tags(topic, expression, version).unwrap()],
            ..ConsumerData::default()
        }],
        ..HeartbeatData::default()
    };
    RemotingCommand::request(RequestCode::HEART_BEAT, 0).with_body(data.to_json())
}

/// Returns a request of ACL 2.0 that names a user in its header.
pub(super) fn user_request(code: i32, name: &str) -> RemotingCommand {
    RemotingCommand::request(code, 0).with_ext("username", name)
}

pub(super) fn create_user_request(name: &str, password: &str, user_type: &str) -> RemotingCommand {
    let (password, user_type) = (Some(Secret::new(password)), Some(user_type.to_owned()));
    let user = UserInfo { username: name.to_owned(), password, user_type, ..UserInfo::default() };
    user_request(RequestCode::AUTH_CREATE_USER, name).with_body(user.to_json())
}

/// Returns the request that gives a user these rights, such as `("Topic:T", "Pub,Sub")`.
pub(super) fn allow_request(name: &str, rights: &[(&str, &str)]) -> RemotingCommand {
    let entry = |(resource, actions): &(&str, &str)| EntryInfo {
        actions: actions.split(',').map(str::to_owned).collect(),
        decision: "Allow".to_owned(),
        resource: (*resource).to_owned(),
        source_ips: Vec::new(),
    };
    let policy = PolicyInfo { entries: rights.iter().map(entry).collect(), policy_type: None };
    let acl = AclInfo { policies: vec![policy], subject: format!("User:{name}") };
    RemotingCommand::request(RequestCode::AUTH_CREATE_ACL, 0).with_ext("subject", &acl.subject).with_body(acl.to_json())
}

pub(super) fn mode_request(mode: &str) -> RemotingCommand {
    RemotingCommand::request(code::LEDGER_ACL_SET_MODE, 0).with_body(SetMode { mode: mode.parse().unwrap() }.to_json())
}

/// Returns the bodies of the records in a pull response.
pub(super) fn bodies(answer: &RemotingCommand) -> Vec<String> {
    records(answer).iter().map(|record| String::from_utf8(record.body().to_vec()).unwrap()).collect()
}

pub(super) fn records(answer: &RemotingCommand) -> Vec<RecordRef<'_>> {
    let mut rest = &answer.body[..];
    let mut records = Vec::new();
    while !rest.is_empty() {
        let record = RecordRef::decode(rest).unwrap();
        rest = &rest[record.len()..];
        records.push(record);
    }
    records
}

pub(super) fn field(answer: &RemotingCommand, name: &str) -> i64 {
    let text = answer.ext.get(name).unwrap_or_else(|| panic!("no {name} in {answer:?}"));
    text.parse().unwrap()
}
