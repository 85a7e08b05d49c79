//! Runs the same client scenarios against our broker and Apache's, so that our client and broker
//! cannot share a protocol mistake unnoticed.

use ledgermq_client::{ClientConfig, Tls};
use ledgermq_tests::cluster::Cluster;
use ledgermq_tests::conformance;
use ledgermq_tests::rocketmq::{Release, Rocketmq};
use ledgermq_tests::user::User;

/// Our client must pass all scenarios against our brokers.
#[test]
fn our_client_does_all_of_it_with_ledgermq() {
    let cluster = Cluster::builder()
        .options(&["--segment-mib", "16"])
        .options(&crate::transactions::ASKING_SOON)
        .start()
        .unwrap();
    conformance::judge_with(cluster.client_config()).unwrap();
}

/// Our client must sign every request, and must work for a user who is not a Super user.
#[test]
#[ignore = "release: repeats the scenarios"]
fn our_client_does_all_of_it_as_a_user_over_tls() {
    let cluster = Cluster::builder()
        .options(&["--segment-mib", "16"])
        .options(&crate::transactions::ASKING_SOON)
        .start()
        .unwrap();
    let user = User::named("application");
    cluster.create_user(&user).unwrap();
    cluster.allow(&user, "Pub,Sub,Create,Get", &["Topic:*", "Group:*"]).unwrap();
    // The user also needs the right to inspect clusters: the scenarios list the Raft groups to
    // create their topics in each.
    cluster.allow(&user, "Get", &["Cluster:*"]).unwrap();
    let tls = Tls::trusting(std::fs::read(cluster.authority()).unwrap()).unwrap();
    let config = ClientConfig::new([cluster.namesrv()]).with_user(&user.name, &user.password).with_tls(tls);
    conformance::judge_with(config).unwrap();
}

/// Our client must pass all scenarios against Apache RocketMQ. This also catches protocol mistakes
/// that our client and broker share.
#[test]
#[ignore = "release: starts Apache's brokers"]
fn our_client_does_all_of_it_with_apache_rocketmq() {
    let rocketmq = Rocketmq::start(Release::Five).unwrap();
    conformance::judge(rocketmq.namesrv()).unwrap();
}
