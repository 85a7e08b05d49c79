//! A node reports a wrong store at once, and serves without a store that it has reached before.

use std::net::TcpListener;
use std::process::Command;

use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that, http_get};
use ledgermq_tests::load::lone_send;
use ledgermq_tests::program;
use ledgermq_tests::store::{SECRET, TestStore};
use ledgermq_tests::wire::Connection;
use serde_json::{Value, json};

/// Runs `ledgermq broker` with the config of node 1 and these keys of `[store]`. Returns whether
/// the command has succeeded, and its output.
fn broker(cluster: &Cluster, store: &toml::Table, option: Option<&str>) -> (bool, String) {
    let mut command = Command::new("timeout");
    command.arg(PATIENCE.as_secs().to_string()).arg(program::ledgermq().unwrap());
    command.args(["broker", "--config"]).arg(cluster.dir().join("node-1/broker.toml")).args(option);
    for (key, value) in store {
        command.env(format!("LEDGERMQ_STORE_{}", key.to_uppercase()), value.as_str().unwrap());
    }
    let output = program::output(&mut command).unwrap();
    let words = program::words(&output);
    assert!(!words.contains(SECRET) && !words.contains("broker node started"), "{words}");
    (output.status.success(), words)
}

fn admin(cluster: &Cluster, words: &[&str]) -> String {
    program::words(&program::output(&mut cluster.admin(words).unwrap()).unwrap())
}

fn await_health(cluster: &Cluster, finding: &str) {
    await_that(finding, 2 * PATIENCE, || Ok(admin(cluster, &["health"]).contains(finding))).unwrap();
}

/// Checks that each mistake, and then another cluster's claim, fails both the check and the start.
/// A mistake is a config key, its wrong value, and the expected reason.
fn assert_refusals(store: &TestStore, mistakes: &[(&str, &str, &str)]) {
    let mut cluster = Cluster::start().unwrap();
    cluster.stop().unwrap();
    let assert_refused = |table: &toml::Table, reason: &str| {
        for option in [Some("--check-config"), None] {
            let (passes, words) = broker(&cluster, table, option);
            assert!(!passes && words.contains(reason), "{reason}: {words}");
        }
    };
    for (key, value, reason) in mistakes {
        let mut table = store.table();
        table.insert((*key).to_owned(), (*value).into());
        assert_refused(&table, reason);
    }
    let (passes, words) = broker(&cluster, &store.table(), Some("--check-config"));
    assert!(passes, "{words}");
    // This cluster starts only if the check has claimed nothing.
    let owner = Cluster::builder().options(&store.options(&[])).start().unwrap();
    assert_refused(&store.table(), "belongs to another cluster");
    for shown in [owner.log(1).unwrap(), admin(&owner, &["config", "--json"])] {
        assert!(shown.contains(store.url()) && !shown.contains(SECRET), "{shown}");
    }
}

/// A typing error must not leave a cluster without backups.
#[test]
#[ignore = "drill: waits for the store's retries"]
fn a_wrong_key_bucket_or_endpoint_is_refused_with_the_reason_of_seaweedfs() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mistakes = [
        ("secret_access_key", "wrong", "SignatureDoesNotMatch"),
        ("access_key_id", "wrong", "InvalidAccessKeyId"),
        ("url", "s3://absent/test", "NoSuchBucket"),
        ("endpoint", &format!("http://{}", silent.local_addr().unwrap()), "no answer within"),
        ("endpoint", "http://127.0.0.1:99999", "invalid port"),
        ("ca_file", "/dev/null", "found no PEM certificate"),
    ];
    assert_refusals(&TestStore::bucket().unwrap(), &mistakes);
}

/// A real server must accept the signature of an upload with `Content-MD5`, and a key from a file.
#[test]
fn seaweedfs_takes_a_backup_with_each_checksum_and_a_key_file() {
    let (store, file) = (TestStore::bucket().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let key = json!({ "AccessKeyId": store.table()["access_key_id"], "SecretAccessKey": SECRET });
    std::fs::write(&file, key.to_string()).unwrap();
    for checksum in ["md5", "sha256"] {
        let options = [
            format!("--store={}/{checksum}", store.url()),
            format!("--set=store.endpoint={}", store.table()["endpoint"].as_str().unwrap()),
            format!("--set=store.access_key_file={}", file.path().display()),
            format!("--set=store.checksum={checksum}"),
        ];
        let options = options.each_ref().map(String::as_str);
        let reason = "one node's uploads show whether the server accepts them";
        let cluster = Cluster::builder().nodes(1, reason).options(&options).start().unwrap();
        let is_backed_up = || Ok(admin(&cluster, &["backup", "verify"]).contains("a restore would work"));
        await_that("a backup is made", 2 * PATIENCE, is_backed_up).unwrap();
        assert!(!cluster.log(1).unwrap().contains(SECRET));
    }
}

/// A node must not create a folder whose file system is not mounted.
#[test]
fn a_missing_or_foreign_folder_is_refused() {
    let store = TestStore::folder().unwrap();
    assert_refusals(&store, &[("url", &format!("{}/absent", store.url()), "No such file or directory")]);
}

/// An outage of the store must not become an outage of the cluster.
#[test]
fn a_node_restarts_and_serves_while_its_store_is_away() {
    for store in [TestStore::folder().unwrap(), TestStore::start().unwrap()] {
        let cluster = Cluster::builder()
            .nodes(1, "the restarted node itself must serve")
            .options(&store.options(&[]))
            .start()
            .unwrap();
        cluster.kill(1).unwrap();
        store.stall().unwrap();
        // systemd starts the node only if this check passes.
        let (passes, words) = broker(&cluster, &store.table(), Some("--check-config"));
        assert!(passes && words.contains("the object store is unusable"), "{words}");
        cluster.restart(1).unwrap();
        let leader = cluster.await_leader(None).unwrap();
        lone_send(&mut Connection::open(leader.address()).unwrap(), "orders", "1").unwrap();
        await_that("the node warns", PATIENCE, || Ok(cluster.log(1)?.contains("the object store is unusable")))
            .unwrap();
        assert_eq!(std::fs::read_dir(store.url()).map_or(0, Iterator::count), 0, "the mount point has objects");
    }
}

/// A node with a store of its own would write history that no other node can read.
#[test]
fn health_names_a_node_with_another_store() {
    let (store, other) = (TestStore::folder().unwrap(), TestStore::folder().unwrap());
    let cluster = Cluster::builder().options(&store.options(&[])).start().unwrap();
    await_health(&cluster, "all is well");
    cluster.kill(3).unwrap();
    cluster.configure(3, store.url(), other.url()).unwrap();
    await_health(&cluster, &format!("{} has {}", cluster.restart(3).unwrap().raft, other.url()));
}

/// Returns the age of the group's backup in seconds, as the alert computes it.
fn backup_age(cluster: &Cluster) -> f64 {
    let pages = [1, 2, 3].map(|node| cluster.metrics_page(node).unwrap()).concat();
    let series = pages.lines().filter(|line| line.starts_with("ledgermq_backup_age_seconds{"));
    series.map(|line| line.rsplit_once(' ').unwrap().1.parse().unwrap()).min_by(f64::total_cmp).unwrap()
}

/// An operator must see a failing backup, also under a leader that has just started.
#[test]
fn a_failing_backup_shows_until_the_store_returns() {
    let store = TestStore::folder().unwrap();
    let reason = "the test reads a page of the console without signing in";
    let cluster = Cluster::builder().without_users(reason).options(&store.options(&[])).start().unwrap();
    await_that("a backup is made", PATIENCE, || Ok(backup_age(&cluster).is_finite())).unwrap();
    store.cut_off().unwrap();
    for node in 1..=3 {
        cluster.kill(node).and_then(|()| cluster.restart(node)).unwrap();
    }
    await_health(&cluster, "mount the folder");
    assert_eq!(backup_age(&cluster), f64::INFINITY);
    assert!(cluster.total("ledgermq_archive_failures_total").unwrap() > 0);

    store.bring_back().unwrap();
    await_that("the backup continues", 2 * PATIENCE, || Ok(backup_age(&cluster).is_finite())).unwrap();
    await_health(&cluster, "all is well");
    let file: Value = serde_json::from_slice(&std::fs::read(cluster.dir().join("cluster.json")).unwrap()).unwrap();
    let console = file["console"].as_str().unwrap().trim_start_matches("http://").trim_end_matches('/');
    let shows_age = || Ok(http_get(console, "/cluster")?.contains("Age of the backup"));
    await_that("the console shows the backup", PATIENCE, shows_age).unwrap();
}
