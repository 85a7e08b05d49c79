//! Tests the VIP channel, two ports below the routed address. Java clients up to 4.5.0 use it by
//! default, later ones on request.

use ledgermq_tests::cluster::{Cluster, PATIENCE};
use ledgermq_tests::load;
use ledgermq_tests::peer::Library;
use ledgermq_tests::stage::Stage;
use ledgermq_tests::wire::{self, Connection, code};
use serde_json::{Map, Value, json};

/// Each group of `ledgermq dev` must be reachable at its VIP port. Otherwise old clients' sends
/// would fail or reach another group.
#[test]
fn the_java_client_reaches_each_group_at_its_vip_port() {
    const COUNT: usize = 48;
    let reason = "from the fifth listed group on, `ledgermq dev` gives a node a larger port range";
    let cluster = Cluster::builder().groups(5, reason).listed(reason).start().unwrap();
    let stage = Stage::over(Library::Java4, cluster).unwrap();
    stage.create_everywhere("vip").unwrap();
    let vip = ("vip", "1");
    let mut producer = stage.produce("producer", "vip", "sync", &[vip, ("count", &COUNT.to_string())]).unwrap();
    let mut member = stage.consume("member", "vip", "readers", &[vip]).unwrap();
    producer.await_done().unwrap();
    assert_eq!(producer.history().unwrap().acked(), COUNT);
    member.await_history("every message", PATIENCE, |history| history.delivered_ids().len() == COUNT).unwrap();
    let files = [producer.stop().unwrap(), member.stop().unwrap()];
    assert_eq!(stage.judge("vip", &["readers"], &files, Vec::new()).unwrap().stored, COUNT);
}

/// A Java send must be stored by the group that it names, even if it arrives at another group's
/// port, as the retry of an asynchronous send can.
#[test]
fn a_java_send_goes_to_the_group_that_it_names() {
    let cluster = Cluster::start().unwrap();
    let mut leaders = ["broker-a", "broker-b"].map(|name| {
        let mut leader = Connection::open(&cluster.await_leading(name).unwrap()).unwrap();
        leader.call(code::SEND_V2, &wire::send_fields("P", "T", 0, ""), b"first").unwrap().success("a send").unwrap();
        leader
    });
    let fields = Vec::from_iter(wire::send_fields("P", "T", 0, "").into_iter().chain([("n", "broker-b".to_owned())]));
    let fields = cluster.super_user().unwrap().sign(&fields, b"second try").into_iter();
    let fields: Map<String, Value> = fields.map(|(name, value)| (name.to_owned(), value.into())).collect();
    let header = json!({"code": code::SEND_V2, "language": "JAVA", "opaque": 7, "flag": 0, "extFields": fields});
    // Send through every node: one leads the Raft group that the send names, and the others must
    // forward it.
    for node in cluster.nodes().unwrap() {
        let mut client = Connection::open(&node.groups["broker-a"]).unwrap();
        client.write(&wire::frame_of(header.to_string().as_bytes(), b"second try")).unwrap();
        client.answer_to(7).unwrap().success("a send for broker-b").unwrap();
    }
    assert_eq!(leaders.each_mut().map(|leader| load::max_offset(leader, "T", 0).unwrap()), [1, 4]);
}
