//! Our client with our broker and with Apache's: the same scenarios, so that neither side of ours is right only by the other.

use ledgermq_tests::cluster::Cluster;
use ledgermq_tests::conformance;
use ledgermq_tests::rocketmq::Rocketmq;

/// Would break: our client with our own brokers.
#[test]
fn our_client_does_all_of_it_with_ledgermq() {
    let options = [&["--groups", "3", "--segment-mib", "16"][..], &crate::transactions::ASKING_SOON].concat();
    let cluster = Cluster::start_with(&options).unwrap();
    conformance::judge(cluster.namesrv()).unwrap();
}

/// Would break: our client for users of Apache RocketMQ; and whatever both sides of ours take for the protocol, and is not.
#[test]
#[ignore = "drill: starts Apache's brokers"]
fn our_client_does_all_of_it_with_apache_rocketmq() {
    let rocketmq = Rocketmq::start().unwrap();
    conformance::judge(rocketmq.namesrv()).unwrap();
}
