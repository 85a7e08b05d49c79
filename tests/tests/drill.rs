//! Tests `ledgermq drill`, the operator's failure test, against a real cluster: faults that a node
//! simulates, faults that kill it, and faults that are unavailable. Also compares its measurements
//! with an independent client's.

use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};
use std::time::Duration;

use ledgermq_client::{Client, ClientConfig, ResponseCode};
use ledgermq_tests::cluster::{Cluster, GROUP, PATIENCE, await_that, report, signal};
use ledgermq_tests::history::{Event, monotonic_ns};
use ledgermq_tests::mqadmin::{Mqadmin, rows};
use ledgermq_tests::peer::Library;
use ledgermq_tests::program;
use ledgermq_tests::stage::Stage;
use rustix::process::Signal;
use serde_json::{Value, json};

/// Duration of a fault, long enough to replace a partitioned leader.
const SECONDS: &str = "2.5";

fn drill(cluster: &Cluster, kind: &str) -> Command {
    let mut command = Command::new(program::ledgermq().unwrap());
    command.args(["drill", kind, "--json", "--repeat", "1", "--for", SECONDS]).arg("--dir").arg(cluster.dir());
    command
}

/// A single-node cluster must refuse drills (failure tests) that need more nodes, instead of
/// passing without a fault or leaving its only node dead.
#[test]
fn one_node_refuses_the_drills_that_need_more() {
    let reason = "the drills must refuse a cluster of one node, and one that does not balance";
    let cluster = Cluster::builder().nodes(1, reason).listed(reason).start().unwrap();
    let node = cluster.node(1).unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let is_refused = |kind: &str, command: &mut Command| {
        let output = program::output(command.current_dir(elsewhere.path())).unwrap();
        let words = program::words(&output);
        assert_eq!(output.status.code(), Some(1), "{words}");
        assert!(
            words.contains(&format!("cannot run drill {kind} on this cluster: ")) && words.contains("broker-a has 1."),
            "{words}"
        );
    };
    let command = |kind| {
        let mut command = cluster.command().unwrap();
        command.args(["drill", kind]);
        command
    };
    for kind in ["failover", "kill", "transfer", "partition", "one-way", "bad-disk", "clock", "soak"] {
        is_refused(kind, command(kind).arg("--dir").arg(cluster.dir()).env("NAMESRV_ADDR", "ignored"));
    }
    let words = program::words(&program::output(command("grow").arg("--dir").arg(cluster.dir())).unwrap());
    assert!(words.contains("cannot run drill grow on this cluster") && words.contains("--balance"), "{words}");
    is_refused("transfer", command("transfer").args(["-n", cluster.namesrv()]));
    is_refused("failover", command("failover").env("NAMESRV_ADDR", cluster.namesrv()));
    assert_eq!(cluster.node(1).unwrap().pid, node.pid);
}

/// When `ledgermq drill` inspects the cluster before it starts, it must not end the faults of
/// another drill that is running.
#[test]
fn the_survey_before_a_drill_ends_no_fault() {
    let cluster = Cluster::builder().nodes(1, "the drill must end after its survey").start().unwrap();
    let node = cluster.node(1).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let admin = Client::new(cluster.client_config()).unwrap().admin();
    let harmless = json!({ "fault": "clock", "aheadMs": 0, "forMs": 600_000 });
    // A node simulates only a few faults at a time. So its refusal of one more shows that the
    // earlier faults are still active.
    let refuses_one_more = || {
        let played = runtime.block_on(admin.play_fault(node.address(), &harmless));
        played.is_err_and(|error| error.code() == Some(ResponseCode::SYSTEM_BUSY))
    };
    await_that("the node refuses a further fault", PATIENCE, || Ok(refuses_one_more())).unwrap();

    let words = program::words(&program::output(&mut drill(&cluster, "partition")).unwrap());
    assert!(words.contains("broker-a has 1."), "{words}");
    assert!(refuses_one_more(), "the faults have ended");
}

/// A `ledgermq drill` that is stopped early, such as a long soak test, must still write its report.
#[test]
fn a_drill_that_is_stopped_still_reports() {
    let cluster = Cluster::builder().start().unwrap();
    let page = cluster.dir().join("report.html");
    let mut command = program::tied(&program::ledgermq().unwrap()).unwrap();
    command.args(["drill", "slow-disk", "--json", "--repeat", "1000", "--rate", "100", "--dir"]).arg(cluster.dir());
    let mut child = command.arg("--report").arg(&page).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut progress = BufReader::new(child.stderr.take().unwrap());
    assert!(progress.by_ref().lines().any(|line| line.unwrap().ends_with("disk hangs")));
    signal(child.id(), Signal::TERM).unwrap();
    let output = child.wait_with_output().unwrap();
    let (reason, mut words) = ("the drill was stopped by SIGTERM", String::new());
    progress.read_to_string(&mut words).unwrap();
    assert!(output.status.code() == Some(1) && words.contains(&format!("error: {reason}")), "{words}");
    let found: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&found["green"], &found["error"], &found["lost"]), (&json!(false), &json!(reason), &Value::Null));
    assert!(found["acknowledged"].as_u64() > Some(0) && found["faults"][0]["fault"] == "slow_disk", "{found}");
    assert!(std::fs::read_to_string(page).unwrap().contains(reason));
}

/// `ledgermq drill` must repeat a fault that was too short to have an effect, instead of failing.
/// Its last progress line must show the final counts.
#[test]
#[ignore = "drill: a series of faults"]
fn a_fault_is_repeated_until_it_has_its_effect() {
    let cluster = Cluster::legacy(&["--nodes", "1", "--groups", "3"]).start().unwrap();
    for (kind, effect) in [("slow-disk", "disk_hangs"), ("pause", "stall"), ("full-disk", "stall")] {
        let mut command = Command::new(program::ledgermq().unwrap());
        command.args(["drill", kind, "--json", "--repeat", "1", "--for", "0.1", "--rate", "200", "--dir"]);
        let output = program::run(command.arg(cluster.dir())).unwrap();
        let found: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(found["effects"], json!([{ "expected": effect, "seen": true }]), "{found}");
        let progress = String::from_utf8_lossy(&output.stderr).replace(',', "");
        let last = progress.lines().rfind(|line| line.starts_with("consumed: "));
        assert_eq!(last, Some(&*format!("consumed: {} of {}", found["consumed"], found["acknowledged"])));
    }
}

/// `ledgermq drill` must fail if its fault has no effect. The test cancels each fault as soon as it
/// starts.
#[test]
#[ignore = "drill: a series of faults"]
fn a_drill_whose_fault_does_nothing_is_red() {
    let cluster = Cluster::legacy(&["--nodes", "1", "--groups", "3"]).alone().start().unwrap();
    let node = cluster.node(1).unwrap();
    let output = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let admin = Client::new(ClientConfig::new([cluster.namesrv()])).unwrap().admin();
        let mut command = drill(&cluster, "slow-disk");
        let running = std::thread::spawn(move || program::output(command.args(["--rate", "100"])));
        while !running.is_finished() {
            admin.play_fault(node.address(), &json!({ "fault": "none" })).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        running.join().unwrap().unwrap()
    });
    let found: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(found["effects"], json!([{ "expected": "disk_hangs", "seen": false }]), "{found}");
    assert!(output.status.code() == Some(1) && found["green"] == false && found["lost"] == 0, "{found}");
}

/// `ledgermq drill` must inject each fault, end it and report a verdict, because operators use it
/// to verify the cluster's guarantees.
#[test]
#[ignore = "drill: a series of faults"]
fn drills_strike_heal_and_judge() {
    let cluster = Cluster::legacy(&["--groups", "3", "--namesrvs", "3"]).alone().start().unwrap();
    for (kind, fault) in [("partition", "cut_off"), ("vanish", "vanish"), ("bad-disk", "bad_disk")] {
        let page = cluster.dir().join(format!("{kind}.html"));
        let output = program::run(drill(&cluster, kind).arg("--report").arg(&page)).unwrap();
        let found: Value = serde_json::from_slice(&output.stdout).unwrap();
        report(&format!("{kind}: {}\n", found["faults"]));
        assert_eq!(found["green"], true, "{found}");
        assert_eq!(found["faults"][0]["fault"], fault, "{found}");
        assert_eq!(found["effects"], json!([{ "expected": "election", "seen": true }]), "{found}");
        // Check in the report's timeline that the fault had an effect: another node took over the
        // leadership.
        let noticed = found["timeline"].as_array().unwrap();
        assert!(noticed.iter().any(|line| line.as_str().unwrap().contains("is leader")), "{found}");
        for tried in ["acknowledged", "later", "offset_commits"] {
            assert!(found[tried].as_u64() > Some(0), "no {tried}: {found}");
        }
        assert!(std::fs::read_to_string(page).unwrap().contains("What happened when"));
    }
    let refused = program::output(&mut drill(&cluster, "power-loss")).unwrap();
    assert!(!refused.status.success());
    assert!(program::words(&refused).contains("power cannot be cut"), "{}", program::words(&refused));
}

/// Runs a short soak, which must pass. Returns its seed, and the lines that name its faults.
fn soak(cluster: &Cluster, options: &[&str]) -> (u64, Vec<String>) {
    let mut command = drill(cluster, "soak");
    let output = program::run(command.args(["--minutes", "0.3", "--rate", "200"]).args(options)).unwrap();
    let found: Value = serde_json::from_slice(&output.stdout).unwrap();
    let progress = String::from_utf8_lossy(&output.stderr);
    let seed = found["seed"].as_u64().unwrap_or_else(|| panic!("no seed: {found}"));
    assert!(progress.contains(&format!("--seed {seed} repeats")), "{progress}");
    let faults = Vec::from_iter(progress.lines().filter(|line| line.contains(" of the soak: ")).map(str::to_owned));
    report(&format!("drill: soak with the seed {seed}: {faults:?}"));
    assert_eq!(found["green"], true, "{found}");
    assert_eq!(found["effects"].as_array().unwrap().len(), faults.len(), "{found}");
    (seed, faults)
}

/// An operator must be able to repeat the faults of a soak with the seed that it has printed.
#[test]
#[ignore = "drill: a series of faults"]
fn the_seed_of_a_soak_repeats_its_faults() {
    let cluster = Cluster::legacy(&["--groups", "3"]).start().unwrap();
    let (seed, faults) = soak(&cluster, &[]);
    let (repeated_seed, repeated_faults) = soak(&cluster, &["--seed", &seed.to_string()]);
    assert_eq!(repeated_seed, seed);
    // A soak ends by the clock, so the machine's speed decides the number of its faults.
    let count = faults.len().min(repeated_faults.len());
    assert_eq!(faults[..count], repeated_faults[..count]);
}

/// The queue, in the Raft group that the fault hits, to which an independent observing client
/// sends.
const QUEUE: &str = "3";

/// Number of faults of each kind. The test compares the median gap in acknowledgements, because
/// single gaps vary: the observing client polls routes on its own schedule.
const STRIKES: usize = 3;

/// The observing client and `ledgermq drill` each measure the gap in acknowledgements. Their
/// results may differ by this duration or by a fifth of the gap, whichever is greater.
const DIFFERENCE_MAX: Duration = Duration::from_millis(200);

/// The measurements of `ledgermq drill` must agree with an independent observer. RocketMQ's client
/// sends without retries to one queue of the Raft group that the fault hits, and must see the same
/// gap in acknowledgements. RocketMQ's tools must show the same new leader.
#[test]
#[ignore = "release: compares two measurements of each of six faults"]
fn the_client_and_the_tools_of_rocketmq_see_what_a_drill_sees() {
    let stage = Stage::over(Library::Java5, Cluster::legacy(&[]).alone().start().unwrap()).unwrap();
    let cluster = &stage.cluster;
    let topic = stage.name("observed");
    stage.create_everywhere(&topic).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut mqadmin = Mqadmin::start(cluster.namesrv(), dir.path()).unwrap();
    let options = [("queue", QUEUE), ("poll-ms", "100"), ("pause-ms", "5"), ("timeout-ms", "3000")];
    let mut observer = stage.produce("observer", &topic, "pinned", &options).unwrap();
    let mut heard_since = |from: u64| {
        let heard = |event: &Event| matches!(event, Event::Ok { t, .. } if *t > from);
        observer.await_history("acknowledgement", PATIENCE, |history| history.events.iter().any(heard)).unwrap();
        observer.history().unwrap()
    };
    heard_since(0);
    for (kind, figures) in [("kill", "silences"), ("partition", "faults")] {
        let (mut told, mut seen) = (Vec::new(), Vec::new());
        for _ in 0..STRIKES {
            let struck = cluster.await_leader(None).unwrap();
            let from = monotonic_ns();
            let output = std::thread::scope(|scope| {
                let running = scope.spawn(|| program::run(&mut drill(cluster, kind)));
                cluster.await_leader(Some(struck.id)).unwrap();
                // Wait for the observing client's next acknowledgement first: running another JVM
                // would lengthen the gap that it measures.
                heard_since(monotonic_ns());
                let names_the_leader = |printed: &str| {
                    let leader = cluster.leader().map(|node| node.address().to_owned()).unwrap_or_default();
                    rows(printed, "DefaultCluster").iter().any(|row| row[1..4] == [GROUP, "0", &leader])
                };
                mqadmin.run_until(&["clusterList"], "naming the new leader", names_the_leader).unwrap();
                running.join().unwrap().unwrap()
            });
            let found: Value = serde_json::from_slice(&output.stdout).unwrap();
            assert_eq!(found["green"], true, "{found}");
            told.push(found[figures][0]["silence_ms"].as_f64().unwrap_or_else(|| panic!("no silence: {found}")));
            let until = monotonic_ns();
            seen.push(heard_since(until).longest_silence(from, until) as f64 / 1e6);
        }
        report(&format!("drill: {kind}: silent for {told:.0?} ms by the drill, {seen:.0?} ms by RocketMQ's client"));
        let (told, seen) = (median(told), median(seen));
        let difference_max_ms = cluster.stretch(DIFFERENCE_MAX).as_millis() as f64;
        assert!((seen - told).abs() <= difference_max_ms.max(told / 5.0), "{kind}: {seen} and {told}");
    }
    observer.stop().unwrap();
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

/// Killed replicas abstain with an asynchronous flush, as on a file system without direct reads.
/// The drill must not call such a cluster broken because two of three nodes elect no leader.
#[test]
#[ignore = "drill: a second run of the quickstart's drill"]
fn the_failover_drill_starts_all_nodes_if_replicas_abstain() {
    let cluster = Cluster::builder().options(&["--set", "flush=async"]).start().unwrap();
    let mut command = cluster.command().unwrap();
    command.args(["drill", "failover", "--messages", "4000", "--dir"]).arg(cluster.dir());
    let output = program::output(&mut command).unwrap();
    let words = program::words(&output);
    assert!(output.status.success() && words.contains("a replica abstains"), "{words}");
}
