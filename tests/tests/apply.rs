//! Tests `ledgermq admin export`, `admin apply` and `dev --apply`.

use std::process::Output;

use ledgermq_tests::cluster::Cluster;
use ledgermq_tests::program;
use serde_json::{Value, json};

/// A file as `export` writes it.
const FILE: &str = r#"[settings]
auto_create_topics = false

[topics.orders]
queues = 4
retention = "1h"
send_messages = 1000
type = "fifo"

[topics.orders.on.broker-b]
queues = 2

[topics.payments]
brokers = ["broker-c"]
dedup = true

[consumer_groups.audit]

[consumer_groups.billing]
tries = 3

[users.admin]
password_env = "PASSWORD_OF_ADMIN"
type = "super"

[users.shop]
password_env = "PASSWORD_OF_SHOP"
rights = [
  { allow = ["Pub"], resource = "Topic:orders" },
]
"#;

fn apply(cluster: &Cluster, text: &str, options: &[&str]) -> Output {
    let path = cluster.dir().join("wanted.toml");
    std::fs::write(&path, text).unwrap();
    let mut command = cluster.admin(&["apply"]).unwrap();
    program::output(command.arg(path).args(options).env("PASSWORD_OF_SHOP", "password-of-shop")).unwrap()
}

/// Applies a file, and checks the exit status and some words of the output.
fn expect(cluster: &Cluster, text: &str, options: &[&str], status: i32, words: &str) {
    let output = apply(cluster, text, options);
    let said = program::words(&output);
    assert!(output.status.code() == Some(status) && said.contains(words), "{options:?}: {}\n{said}", output.status);
}

fn export(cluster: &Cluster) -> String {
    String::from_utf8(program::run(&mut cluster.admin(&["export"]).unwrap()).unwrap().stdout).unwrap()
}

/// A file must give the cluster that it describes. Nothing may change unasked, after a mistake, or
/// at a second run, and nothing may be deleted without `--prune`.
#[test]
fn a_file_describes_the_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let first = folder.path().join("first.toml");
    std::fs::write(&first, "[consumer_groups.audit]\n").unwrap();
    let cluster = &Cluster::builder().options(&["--apply", first.to_str().unwrap()]).start().unwrap();
    let at_start = export(cluster);
    assert!(at_start.contains("[consumer_groups.audit]"), "{at_start}");

    expect(cluster, &FILE.replace("tries", "trys"), &["--yes"], 1, "line 20: unknown key trys");
    expect(cluster, &FILE.replace("OF_SHOP", "OF_NOBODY"), &["--yes"], 1, "set the variable PASSWORD_OF_NOBODY");
    expect(cluster, FILE, &["--dry-run"], 0, "consumer group billing: created, tries = 3");
    expect(cluster, FILE, &[], 1, "Add --yes");
    assert_eq!(export(cluster), at_start);

    expect(cluster, FILE, &["--yes"], 0, "user shop: created");
    assert_eq!(export(cluster), FILE);
    let again: Value = serde_json::from_slice(&apply(cluster, FILE, &["--json", "--prune"]).stdout).unwrap();
    assert_eq!(again["changes"], json!([]));
    expect(cluster, &FILE.replace("queues = 4", "queues = 6"), &["--yes"], 0, "queues 4 -> 6 on broker-a");

    let mut produce = cluster.command().unwrap();
    program::run(produce.args(["produce", "--namesrv", cluster.namesrv(), "--topic", "payments", "paid"])).unwrap();
    let less = "[topics.orders]\n[users]\n";
    expect(cluster, less, &["--yes"], 0, "the file lacks topic payments, user shop");
    expect(cluster, less, &["--yes", "--prune"], 1, "--discard-unread");
    expect(cluster, less, &["--yes", "--prune", "--discard-unread"], 0, "topic payments: deleted");
    let left = export(cluster);
    assert!(!left.contains("payments") && !left.contains("shop"), "{left}");
    assert!(left.contains("[users.admin]") && left.contains("[consumer_groups.billing]"), "{left}");
}
