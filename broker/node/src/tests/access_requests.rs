//! Tests of the requests that change and show users, policies and the access control mode,
//! including refused changes.

use std::fs::File;
use std::io::Read;

use ledgermq_broker::members::MemberLinks;
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_protocol::acl::{AclList, AclStatus, UserInfo, UserList};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::tls::{Authority, PeerTlsConfig};
use ledgermq_security::{Mode, Secret};
use uuid::Uuid;

use super::fixture::*;
use super::*;

const PASSWORD: &str = "the password of orders";

fn request(code: i32, fields: &[(&str, &str)]) -> RemotingCommand {
    fields.iter().fold(RemotingCommand::request(code, 0), |request, (name, value)| request.with_ext(name, value))
}

#[track_caller]
fn assert_refused(answer: &RemotingCommand, code: i32, words: &str) {
    assert!(answer.code == code && answer.remark.as_ref().unwrap().contains(words), "{answer:?}");
}

/// Whether any file under `path` contains `text` in its first MiB.
fn is_on_disk(path: &Path, text: &str) -> bool {
    if path.is_dir() {
        return std::fs::read_dir(path).unwrap().any(|entry| is_on_disk(&entry.unwrap().path(), text));
    }
    let mut bytes = Vec::new();
    File::open(path).unwrap().take(1 << 20).read_to_end(&mut bytes).unwrap();
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Stops a node and starts it with a changed config.
async fn restart(cluster: &mut Cluster, node: usize, change: impl FnOnce(&mut BrokerConfig)) {
    cluster.nodes.remove(node).stop().await.unwrap();
    change(&mut cluster.configs[node]);
    cluster.nodes.insert(node, BrokerNode::start(cluster.configs[node].clone()).await.unwrap());
    cluster.leader().await;
}

/// A change of users sent to any member is made once and takes effect on all, because `mqadmin -c`
/// sends it to every member. The audit trail must name the client, and no file may hold a password.
#[tokio::test]
async fn a_change_at_any_member_is_made_once_and_holds_on_all() {
    let cluster = Cluster::start_secured(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let versions = || cluster.nodes.iter().map(|node| node.replicas[0].guard.version().number).collect::<Vec<_>>();
    // A repeat changes no user. Its version outdates the older changes that are still on their way.
    for (version, node) in (2..).zip([follower, 0, 1, 2]) {
        cluster.admin(node).await.change(create_user_request("orders", PASSWORD, "Normal")).await;
        assert_eq!(versions(), [version; 3]);
    }
    let mut orders = cluster.client(leader).await.signing_as("orders", PASSWORD);
    assert_eq!(orders.ask(send_request("T", 0, b"m", "")).await.code, ResponseCode::NO_PERMISSION);
    cluster.admin(follower).await.change(allow_request("orders", &[("Topic:T", "Pub")])).await;
    orders.produce("T", 0, "m", "").await;

    // Only a Super user may create another. For a forwarded request, that rule must apply to the
    // original client, not to the forwarding member.
    cluster.add_user("operator", PASSWORD, &[("Cluster:*", "Update")]).await;
    let mut operator = cluster.client(follower).await.signing_as("operator", PASSWORD);
    let answer = operator.try_change(create_user_request("mine", PASSWORD, "Super")).await;
    assert_refused(&answer, ResponseCode::SYSTEM_ERROR, "only be create by super user");
    operator.change(user_request(RequestCode::AUTH_DELETE_USER, "orders")).await;
    assert_eq!(orders.ask(send_request("T", 0, b"m", "")).await.code, ResponseCode::NO_PERMISSION);

    let trail = cluster.configs[leader].data_dir.join("audit/changes.jsonl");
    let is_recorded = |line: &str| line.contains("\"user\":\"operator\"") && line.contains("1.9@broker-a");
    await_that("the deletion is in the audit trail", || {
        std::fs::read_to_string(&trail).is_ok_and(|lines| lines.lines().any(is_recorded))
    })
    .await;
    for node in cluster.nodes {
        node.stop().await.unwrap();
    }
    let data_dir = &cluster.configs[leader].data_dir;
    assert!(is_on_disk(&data_dir.join("broker-a/log"), "operator"));
    assert!([PASSWORD, ADMIN_PASSWORD, CLUSTER_SECRET].iter().all(|secret| !is_on_disk(data_dir, secret)));
}

/// Users and policies must be shown as RocketMQ shows them. Its tools read a missing body as "not
/// found", and fail on an error or an empty list.
#[tokio::test]
async fn users_and_policies_are_shown_as_rocketmq_shows_them() {
    let cluster = Cluster::start_secured(1).await;
    cluster.add_user("orders", PASSWORD, &[("Topic:T", "Pub"), ("Cluster:*", "Get")]).await;
    let mut admin = cluster.admin(0).await;
    for nothing in [
        user_request(RequestCode::AUTH_GET_USER, "nobody"),
        request(RequestCode::AUTH_LIST_USER, &[("filter", "nobody")]),
        request(RequestCode::AUTH_GET_ACL, &[("subject", "User:admin")]),
        request(RequestCode::AUTH_LIST_ACL, &[("resourceFilter", "Group")]),
    ] {
        let answer = admin.ask(nothing).await;
        assert!(answer.code == 0 && answer.body.is_empty(), "{answer:?}");
    }
    let answer = admin.ask(request(RequestCode::AUTH_GET_ACL, &[("subject", "User:nobody")])).await;
    assert_refused(&answer, ResponseCode::NO_PERMISSION, "The subject is not exist.");
    for code in [RequestCode::AUTH_CREATE_USER, RequestCode::AUTH_DELETE_USER, RequestCode::AUTH_GET_USER] {
        assert_refused(&admin.ask(user_request(code, " ")).await, 29, "The username is blank");
    }
    let answer = admin.try_change(user_request(RequestCode::AUTH_DELETE_USER, ADMIN)).await;
    assert_refused(&answer, ResponseCode::NO_PERMISSION, "last enabled super user");

    let shown = admin.ask(user_request(RequestCode::AUTH_GET_USER, "orders")).await;
    assert_eq!(UserInfo::from_json(&shown.body).unwrap().password, Some(Secret::new(PASSWORD)));
    let mut orders = cluster.client(0).await.signing_as("orders", PASSWORD);
    let users = UserList::from_json(&orders.ask(request(RequestCode::AUTH_LIST_USER, &[])).await.body).unwrap().0;
    assert!(users.len() == 2 && users.iter().all(|user| user.password.is_none()), "{users:?}");

    // An account created through ACL 1.0 must appear as an ordinary ACL 2.0 user.
    let account = [("accessKey", "legacy"), ("secretKey", PASSWORD), ("topicPerms", "T=PUB")];
    admin.change(request(RequestCode::UPDATE_AND_CREATE_ACL_CONFIG, &account)).await;
    cluster.client(0).await.signing_as("legacy", PASSWORD).produce("T", 0, "m", "").await;
    admin.change(request(RequestCode::DELETE_ACL_CONFIG, &account[..1])).await;
    admin.change(request(RequestCode::AUTH_DELETE_ACL, &[("subject", "User:orders"), ("resource", "Topic:T")])).await;
    let acls = AclList::from_json(&admin.ask(request(RequestCode::AUTH_LIST_ACL, &[])).await.body).unwrap().0;
    assert!(acls.len() == 1 && acls[0].policies[0].entries.len() == 1, "{acls:?}");
    let version = admin.ask(request(RequestCode::GET_BROKER_CLUSTER_ACL_INFO, &[])).await;
    assert!(version.ext.get("version").unwrap().contains("\"counter\":6"), "{version:?}");
    let answer = admin.ask(request(RequestCode::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG, &[])).await;
    assert_refused(&answer, ResponseCode::REQUEST_CODE_NOT_SUPPORTED, "no address skips the checks");
    cluster.stop().await;
}

/// A cluster at data format level 1 must refuse to store users, because a member of the previous
/// release could not apply that command. It must keep serving, and get its first user after the
/// upgrade without a restart.
#[tokio::test]
async fn a_cluster_at_level_1_is_told_to_finish_its_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = born_group(dir.path(), Uuid::new_v4(), "broker-a", 1, 1).remove(0);
    config.cluster_secret = Some(Secret::new(CLUSTER_SECRET));
    let node = BrokerNode::start(config.clone()).await.unwrap();
    let replica = &node.replicas[0];
    await_that("the node serves", || replica.tables().genesis().is_some() && replica.guard.is_ready()).await;
    let mut client = Client::connect(config.groups[0].listen).await;
    let create = create_user_request(ADMIN, ADMIN_PASSWORD, "Super");
    let answer = client.ask(create.clone()).await;
    assert_refused(&answer, ResponseCode::ILLEGAL_OPERATION, "ledgermq admin upgrade finish");
    assert!(replica.guard.table().is_none());

    replica.log.handle.raise_level(LEVEL).await.unwrap();
    await_that("the level is raised", || replica.tables().level() == LEVEL).await;
    client.change(create).await;
    assert_eq!(client.produce("T", 0, "users alone refuse nobody", "").await, 0);
    node.stop().await.unwrap();
}

/// Switching access control to `enforce` must be refused while a running node has no mutual TLS
/// keys, because that node would be cut off from its Raft group.
#[tokio::test]
async fn enforce_waits_until_every_running_member_has_keys() {
    let mut cluster = Cluster::start(3).await;
    let create = create_user_request(ADMIN, ADMIN_PASSWORD, "Super");
    let answer = cluster.leader_client().await.ask(create.clone()).await;
    assert_refused(&answer, ResponseCode::ILLEGAL_OPERATION, "cluster_secret");

    let give_keys = |config: &mut BrokerConfig| config.cluster_secret = Some(Secret::new(CLUSTER_SECRET));
    restart(&mut cluster, 0, give_keys).await;
    restart(&mut cluster, 1, give_keys).await;
    while cluster.leader().await == 2 {
        restart(&mut cluster, 2, |_| {}).await;
    }
    let mut admin = cluster.admin(0).await;
    admin.change(create).await;
    cluster.await_same_table().await;
    let keyless = cluster.configs[2].groups[0].listen.to_string();
    assert_refused(&admin.try_change(mode_request("enforce")).await, ResponseCode::ILLEGAL_OPERATION, &keyless);

    restart(&mut cluster, 2, give_keys).await;
    cluster.set_mode("enforce").await;
    assert!(cluster.nodes.iter().all(|node| node.replicas[0].guard.mode() == Mode::Enforce));
    cluster.stop().await;
}

/// A new password encryption key may be used only once all nodes have it. A node that can decrypt
/// no password must not lead, because it would refuse every send of its Raft group.
#[tokio::test]
async fn a_password_key_is_used_once_all_have_it_and_a_node_without_it_steps_aside() {
    let mut cluster = Cluster::start_secured(3).await;
    let dir = tempfile::tempdir().unwrap();
    let key_file = dir.path().join("keys");
    std::fs::write(&key_file, "a new key for the passwords of the tests\n").unwrap();
    let give_key = |config: &mut BrokerConfig| config.acl.password_key_file = Some(key_file.clone());
    restart(&mut cluster, 0, give_key).await;
    restart(&mut cluster, 1, give_key).await;
    while cluster.leader().await == 2 {
        restart(&mut cluster, 2, |_| {}).await;
    }
    let reseal = RemotingCommand::request(code::LEDGER_ACL_RESEAL, 0);
    let answer = cluster.admin(0).await.try_change(reseal.clone()).await;
    assert_refused(&answer, ResponseCode::ILLEGAL_OPERATION, &cluster.configs[2].groups[0].listen.to_string());

    restart(&mut cluster, 2, give_key).await;
    cluster.admin(0).await.change(reseal).await;
    restart(&mut cluster, 2, |config| config.acl.password_key_file = None).await;
    let status = RemotingCommand::request(code::LEDGER_ACL_STATUS, 0);
    assert_eq!(cluster.admin(2).await.ask(status.clone()).await.code, ResponseCode::NO_PERMISSION);
    assert_eq!(AclStatus::from_json(&cluster.admin(0).await.ask(status).await.body).unwrap().unreadable_passwords, 0);

    let replica = |node: usize| Arc::clone(&cluster.nodes[node].replicas[0]);
    assert!(ledgermq_broker::handler::raft::may_lead::lockout(&replica(2).guard).unwrap().contains("cannot decrypt"));
    let leader = replica(cluster.leader().await);
    assert!(!MemberLinks::new(Arc::clone(&leader)).may_lead(3).await);
    await_that("the node without the key leads", || {
        leader.log.handle.transfer_leader(3);
        replica(2).serves()
    })
    .await;
    await_that("it has stepped aside", || !replica(2).serves() && (replica(0).serves() || replica(1).serves())).await;
    drop(leader);
    cluster.stop().await;
}

/// Once a Super user exists, changes of users need authentication in every access control mode.
/// Otherwise anybody could become a Super user before the switch to `enforce`, and read every
/// password.
#[tokio::test]
async fn the_first_super_user_protects_the_users_in_every_mode() {
    let cluster = Cluster::start_with(3, |config| config.cluster_secret = Some(Secret::new(CLUSTER_SECRET))).await;
    let follower = cluster.follower().await;
    let mut stranger = cluster.client(follower).await;
    for _repeat in 0..2 {
        stranger.change(create_user_request(ADMIN, ADMIN_PASSWORD, "Super")).await;
    }
    cluster.await_same_table().await;
    cluster.add_user("orders", PASSWORD, &[("Topic:T", "Pub")]).await;
    let mut orders = cluster.client(follower).await.signing_as("orders", PASSWORD);
    let mut admin = cluster.admin(follower).await;
    for mode in ["off", "observe"] {
        admin.change(mode_request(mode)).await;
        for refused in [
            create_user_request("mine", PASSWORD, "Super"),
            create_user_request(ADMIN, PASSWORD, "Super"),
            allow_request("orders", &[("*", "All")]),
            mode_request("enforce"),
            user_request(RequestCode::AUTH_GET_USER, ADMIN),
            request(RequestCode::AUTH_LIST_ACL, &[]),
        ] {
            assert_refused(&stranger.try_change(refused.clone()).await, 16, "username cannot be null");
            assert_refused(&orders.try_change(refused).await, 16, "User:orders has no permission");
        }
        assert_eq!(admin.ask(user_request(RequestCode::AUTH_GET_USER, ADMIN)).await.code, 0);
        stranger.produce("T", 0, "m", "").await;
    }
    cluster.stop().await;
}

/// Nodes must keep committing together after each step of a rolling switch to `peer_tls`.
#[tokio::test]
async fn peer_tls_is_switched_on_node_by_node() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::generate("nodes").unwrap());
    let mut cluster = Cluster::start(3).await;
    let hosts = Vec::from_iter(cluster.configs.iter().map(|config| config.raft_listen.ip().to_string()));
    let issued = authority.issue("node", &Vec::from_iter(hosts.iter().map(String::as_str))).unwrap();
    let files = [("cert", issued.cert_pem), ("key", issued.key_pem), ("ca", authority.cert_pem())];
    let [cert, key, ca] = files.map(|(name, pem)| {
        std::fs::write(dir.path().join(name), pem).unwrap();
        dir.path().join(name)
    });
    for allow_plain in [true, false] {
        for node in 0..3 {
            let peer_tls = PeerTlsConfig { cert: cert.clone(), key: key.clone(), ca: ca.clone(), allow_plain };
            restart(&mut cluster, node, |config| config.peer_tls = Some(peer_tls)).await;
            cluster.client(node).await.change(send_request("T", 0, b"m", "")).await;
            cluster.await_applied().await;
        }
    }
    cluster.stop().await;
}

/// A user sends two policy changes at once, each of which revokes the user's own right to make
/// changes. Only one may succeed.
#[tokio::test]
async fn a_waiting_change_cannot_use_a_revoked_right() {
    let cluster = Cluster::start_secured(1).await;
    cluster.add_user("operator", PASSWORD, &[("Cluster:*", "Update")]).await;
    let mut operator = cluster.client(0).await.signing_as("operator", PASSWORD);
    let resign = |topic| allow_request("operator", &[("Cluster:*", "Get"), (topic, "Pub")]);
    operator.send_together(vec![resign("Topic:A"), resign("Topic:B")]).await;
    let mut codes = [operator.pushed().await.code, operator.pushed().await.code];
    codes.sort_unstable();
    assert_eq!(codes, [ResponseCode::SUCCESS, ResponseCode::NO_PERMISSION]);
    cluster.stop().await;
}
