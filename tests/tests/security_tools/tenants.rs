//! Tenants on three Raft groups: none may reach another's topic, or mislead the operator.

use std::path::Path;
use std::process::Command;

use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::user::User;
use ledgermq_tests::wire::{Answer, Connection, code, send_fields};
use serde_json::json;

use super::{ADMIN, Shell};

const SEND_BACK: i32 = 36;

#[test]
fn tenants_stay_apart() {
    let keys = tempfile::tempdir().unwrap();
    issue_client_certificate(keys.path());
    let client_ca = format!("tls.client_ca={}", keys.path().join("ca.pem").display());
    let shell = Shell(Cluster::builder().options(&["--set", &client_ca]).start().unwrap());
    for line in ["topic create Shop --queues 1", "topic create Payments --queues 1", "subscription set shop"] {
        shell.ok(ADMIN, &format!("admin {line}"));
    }
    let user = User::named("shop");
    shell.0.create_user(&user).unwrap();
    shell.0.allow(&user, "Pub,Sub", &["Topic:Shop", "Group:shop"]).unwrap();
    let mut tenant = Connection::open(&shell.0.await_leading("broker-b").unwrap()).unwrap().signed_by(Some(user));

    a_resend_reaches_no_foreign_topic(&shell, &mut tenant);
    a_watcher_reads_no_message(&shell);
    a_quota_limits_a_certificate_in_every_mode(&shell, keys.path());
    consume_outlasts_a_long_debt(&shell);
}

fn issue_client_certificate(dir: &Path) {
    program::require("openssl", "openssl").unwrap();
    let common = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 30";
    let client = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth";
    for own in [
        "-subj /CN=ca -keyout ca.key -out ca.pem".to_owned(),
        format!("-subj /CN=shop.example -keyout shop.key -out shop.pem {client}"),
    ] {
        program::run(Command::new("openssl").args(common.split(' ').chain(own.split(' '))).current_dir(dir)).unwrap();
    }
}

/// Sends a message, and makes it a dead letter of the group `shop`.
fn give_up(shell: &Shell, tenant: &mut Connection, topic: &str, id: &str, property: (&str, &str)) {
    let properties = format!("UNIQ_KEY\u{1}{id}\u{2}{}\u{1}{}\u{2}", property.0, property.1);
    let sent: Answer = tenant.call(code::SEND_V2, &send_fields("p", topic, 0, &properties), b"m").unwrap();
    let offset_id = sent.success("send").unwrap().fields["msgId"].as_str().unwrap().to_owned();
    let position = u64::from_str_radix(&offset_id[16..], 16).unwrap().to_string();
    let back = [("group", "shop".to_owned()), ("offset", position), ("delayLevel", "-1".to_owned())];
    await_that("the broker finds the message", PATIENCE, || Ok(tenant.call(SEND_BACK, &back, &[])?.code == 0)).unwrap();
    let is_listed = || {
        Ok(program::words(&program::output(&mut shell.command(ADMIN, "admin dlq list -g shop --json"))?).contains(id))
    };
    await_that("the dead letter is listed", PATIENCE, is_listed).unwrap();
}

fn a_resend_reaches_no_foreign_topic(shell: &Shell, tenant: &mut Connection) {
    give_up(shell, tenant, "Shop", "HONEST", ("KEYS", "a\x1b[31m\nFORGED-LINE"));
    assert!(shell.ok(ADMIN, "admin message resend HONEST -t %DLQ%shop").contains("to topic Shop"));
    for line in ["admin dlq list -g shop --wide", "admin message show HONEST -t Shop"] {
        let shown = shell.ok(ADMIN, line);
        assert!(shown.contains("FORGED-LINE") && !shown.contains('\x1b') && !shown.contains("\nFORGED"), "{shown}");
    }
    give_up(shell, tenant, "%RETRY%shop", "FORGED", ("RETRY_TOPIC", "Payments"));
    shell.fails(ADMIN, "admin message resend FORGED -t %DLQ%shop", "no original was found");
    assert_eq!(shell.ok(ADMIN, "consume -t Payments"), "");
}

fn a_watcher_reads_no_message(shell: &Shell) {
    shell.ok(ADMIN, "consume -t Shop -g shop");
    shell.ok(ADMIN, "admin user create watcher --out watcher.toml");
    shell.ok(ADMIN, "admin acl allow watcher List *");
    for line in ["health", "stats", "cluster", "raft status", "topic list", "topic show Shop", "offset show -g shop"] {
        shell.ok("watcher", &format!("admin {line}"));
    }
    for line in ["admin message show HONEST -t Shop", "admin user list", "consume -t Shop"] {
        shell.fails("watcher", line, "User:watcher has no permission");
    }
}

fn a_quota_limits_a_certificate_in_every_mode(shell: &Shell, keys: &Path) {
    shell.ok(ADMIN, "admin user set shop --certificate-name shop.example");
    shell.fails(ADMIN, "admin quota set User:nobody --send-bytes 1", "nobody");
    shell.fails(ADMIN, "admin quota remove Topic:Shop", "Topic:Shop has no quota");
    shell.ok(ADMIN, "admin quota set User:shop --read-bytes 1MiB");
    let (ca, keys) = (shell.0.authority(), keys.display());
    let produce = format!("produce --tls-ca {ca} --tls-cert {keys}/shop.pem --tls-key {keys}/shop.key");
    shell.fails("", &format!("{produce} -t Payments m"), "User:shop has no permission");
    let charged = || shell.0.total("ledgermq_quota_messages_total{direction=\"send\",subject=\"User:shop\"}").unwrap();
    shell.ok(ADMIN, "admin quota set User:shop --send-messages 1000");
    for (count, mode) in (1..).zip(["enforce", "observe", "off"]) {
        shell.ok(ADMIN, &format!("admin acl mode {mode} --yes"));
        shell.ok("", &format!("{produce} -t Shop m"));
        assert_eq!(charged(), count, "{mode}");
    }
    shell.0.kill(1).unwrap();
    shell.0.restart(1).unwrap();
    let quota = json!({
        "subject": "User:shop", "send_messages": 1000, "send_bytes": null, "read_messages": null, "read_bytes": 1 << 20,
    });
    assert_eq!(shell.json("admin quota list"), json!([quota]));
    assert_eq!(shell.0.sum(1, "ledgermq_quota_refused_total{").unwrap(), 0, "the restarted node has the quota");
    assert_eq!(shell.json("admin quota remove User:shop"), quota);
}

/// The first message leaves a debt that lasts longer than the attempts of one call.
fn consume_outlasts_a_long_debt(shell: &Shell) {
    shell.ok(ADMIN, "admin topic create Slow --queues 1");
    shell.ok(ADMIN, &format!("produce -t Slow --order one {}", "m".repeat(12_000)));
    shell.ok(ADMIN, "admin quota set Topic:Slow --read-bytes 1000");
    for _ in 0..2 {
        assert_eq!(shell.ok(ADMIN, "consume -t Slow").lines().count(), 1);
    }
}
