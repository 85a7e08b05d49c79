//! Runs the official Java clients through HAProxy and nginx, with the configs that
//! docs/load-balancers.md prints.

use ledgermq_tests::balancer::Balancer;
use ledgermq_tests::cluster::{Cluster, PATIENCE};
use ledgermq_tests::grpc::{self, Language, Scenario, consuming, producing};
use ledgermq_tests::peer::Library;
use ledgermq_tests::stage::Stage;

const SCENARIOS: [Scenario; 5] = [
    ("receipts", consuming::a_receipt_stays_valid),
    ("push", consuming::a_listener_gets_every_message),
    ("renewal", consuming::a_slow_listener_keeps_its_message),
    ("checks", producing::undecided_transactions_are_checked),
    ("listing", consuming::operators_see_the_clients),
];

#[test]
#[ignore = "release: a listener works for longer than the invisible time"]
fn the_java_grpc_client_works_through_nginx() {
    grpc::Stage::behind(Language::Java, "nginx for gRPC", false).unwrap().play(&SCENARIOS);
}

#[test]
#[ignore = "release: a listener works for longer than the invisible time"]
fn the_java_grpc_client_works_through_haproxy() {
    grpc::Stage::behind(Language::Java, "HAProxy for gRPC", true).unwrap().play(&SCENARIOS);
}

#[test]
#[ignore = "release: needs HAProxy"]
fn the_java_remoting_client_works_through_haproxy() {
    const COUNT: usize = 48;
    const PRINTED: [&str; 4] = ["10.0.0.5:9876", "10.0.0.1:19876", "10.0.0.5:10911", "10.0.0.1:20911"];
    // The last ports of the cluster's range are free. The step leaves room for a VIP port.
    let real = |base_port: u16| [80, 84, 88, 92].map(|offset| format!("127.0.0.1:{}", base_port + offset));
    let variables = |base_port| {
        let [_, namesrv, advertised, broker] = real(base_port);
        vec![
            ("LEDGERMQ_NAMESRV_LISTENERS_EXTERNAL", namesrv),
            ("LEDGERMQ_NAMESRV_PROXY_PROTOCOL_FROM", "127.0.0.1".to_owned()),
            ("LEDGERMQ_LISTENERS_EXTERNAL_LISTEN", broker),
            ("LEDGERMQ_LISTENERS_EXTERNAL_ADVERTISE", advertised),
            ("LEDGERMQ_PROXY_PROTOCOL_FROM", "127.0.0.1".to_owned()),
        ]
    };
    let cluster = Cluster::legacy(&["--nodes", "1"]).variables(variables).start().unwrap();
    let addresses: Vec<_> = PRINTED.map(str::to_owned).into_iter().zip(real(cluster.base_port())).collect();
    let balancer = Balancer::start("HAProxy for Remoting", &addresses, cluster.dir()).unwrap();
    let stage = Stage::over(Library::Java5, cluster).unwrap();
    stage.create_everywhere("behind").unwrap();

    let namesrv = ("namesrv", balancer.address.as_str());
    let mut producer = stage.produce("producer", "behind", "sync", &[namesrv, ("count", &COUNT.to_string())]).unwrap();
    let mut member = stage.consume("member", "behind", "readers", &[namesrv]).unwrap();
    producer.await_done().unwrap();
    member.await_history("every message", PATIENCE, |history| history.delivered_ids().len() == COUNT).unwrap();
    let files = [producer.stop().unwrap(), member.stop().unwrap()];
    assert_eq!(stage.judge("behind", &["readers"], &files, Vec::new()).unwrap().stored, COUNT);
}
