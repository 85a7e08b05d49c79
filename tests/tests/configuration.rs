//! Configs as operators bring them: `--check-config`, variables and units.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use ledgermq_tests::cluster::Cluster;
use ledgermq_tests::program;
use serde_json::{Value, json};

const SECRET: &str = "a-secret-of-more-than-24-bytes";

/// Builds a `ledgermq` command from space-separated arguments, to run in `dir`.
fn ledgermq(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(program::ledgermq().unwrap());
    command.args(line.split(' ')).current_dir(dir).env_clear();
    command
}

/// Runs a command that must exit with `status`, and returns its output.
#[track_caller]
fn words(command: &mut Command, status: i32) -> String {
    let output = program::output(command).unwrap();
    let words = program::words(&output);
    assert_eq!(output.status.code(), Some(status), "{command:?}: {words}");
    words
}

fn settings(command: &mut Command) -> Value {
    serde_json::from_slice::<Value>(&program::run(command).unwrap().stdout).unwrap()["settings"].take()
}

/// The check runs beside a running node and before a first start, so it must not touch anything.
#[test]
fn a_check_shows_each_origin_and_changes_nothing() {
    let (dir, taken) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let text = format!(
        "\u{feff}seeds = [\"mq-1.invalid\"]\r\ndata_dir = \"data\"\r\nretentionMs = \"48h\"\r\nhttp_listen = \"{}\"\r\n\
         acl.first_password = \"271828\"\r\nflush = \"sync\"\r\n",
        taken.local_addr().unwrap()
    );
    std::fs::write(dir.path().join("node.toml"), text).unwrap();
    let check = |options: &str| {
        let mut command = ledgermq(dir.path(), &format!("broker -c node.toml --insecure --check-config{options}"));
        command.env("LEDGERMQ_FLUSH", "async").env("LEDGERMQ_CLUSTER_SECRET", SECRET).env("LEDGERMQ_IDLE_MS", "1s");
        command
    };

    let shown = settings(&mut check(" --json"));
    assert_eq!(shown["retention_ms"], json!({"value": 172_800_000, "source": "file", "file": "node.toml", "line": 3}));
    assert_eq!(shown["flush"], json!({"value": "async", "source": "variable", "variable": "LEDGERMQ_FLUSH"}));
    assert_eq!(shown["insecure"], json!({"value": true, "source": "flag", "flag": "--insecure"}));
    assert_eq!(shown["namesrv"], json!({"value": ["mq-1.invalid:9876"], "source": "default"}));
    let table = words(&mut check(""), 0);
    for part in ["node.toml line 3", "172800000 (2d)", "did you mean LEDGERMQ_LIMITS_IDLE_MS?"] {
        assert!(table.contains(part), "{table}");
    }
    assert!([table, shown.to_string()].iter().all(|text| !text.contains(SECRET) && !text.contains("271828")));

    let error = words(check("").env("LEDGERMQ_CLUSTER_SECRET_FILE", "/no/secret"), 1);
    assert!(
        error.contains("cannot use the secret") && error.contains("variable LEDGERMQ_CLUSTER_SECRET_FILE"),
        "{error}"
    );
    assert_eq!(dir.path().read_dir().unwrap().count(), 1, "the check has created a file");
}

#[test]
fn a_name_server_checks_its_config() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("namesrv.toml"), "idle_ms = '5m'\nexpiry_ms = '20m'\n").unwrap();
    let check = || ledgermq(dir.path(), "namesrv -c namesrv.toml --listener far=[::1]:1 --check-config --json");
    assert!(words(&mut check(), 1).contains("expiry_ms: namesrv.toml line 2"));
    let shown = settings(check().env("LEDGERMQ_NAMESRV_EXPIRY_MS", "20s").env("LEDGERMQ_LISTEN", "127.0.0.1:1"));
    assert_eq!([&shown["idle_ms"]["value"], &shown["expiry_ms"]["value"]], [300_000, 20_000]);
    assert_eq!([&shown["listen"]["source"], &shown["listeners.far"]["source"]], ["default", "flag"]);
}

/// A start without any config must stay a usage error, as in the release.
#[test]
fn a_broker_without_a_config_exits_with_2() {
    let dir = tempfile::tempdir().unwrap();
    assert!(words(&mut ledgermq(dir.path(), "broker"), 2).contains("--config"));
}

#[test]
fn live_settings_take_units() {
    let cluster = Cluster::start().unwrap();
    cluster.await_leader(None).unwrap();
    let change = |setting: &str| cluster.admin(&["config", setting, "--yes"]).unwrap();
    assert!(words(&mut change("retention_ms=48h"), 0).contains("172800000"));
    assert!(words(&mut change("messageMaxBytes=2MiB"), 0).contains("2097152"));
    assert!(words(&mut change("retention_bytes=10G"), 1).contains("write GiB"));
}

/// An operator must learn that a command does not run as the user of the credentials file.
#[test]
fn two_users_in_the_environment_get_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let text = "\u{feff}user = \"orders\"\r\npassword = \"271828\"\r\n";
    std::fs::write(dir.path().join("orders.toml"), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
        .unwrap();
    let mut command = ledgermq(dir.path(), "admin topic list");
    let said = words(command.env("LEDGERMQ_CREDENTIALS", "orders.toml").env("LEDGERMQ_USER", "admin"), 1);
    assert!(said.contains("LEDGERMQ_USER names the user admin, and overrides the user orders"), "{said}");
}

/// A password with an invisible character is refused as a wrong one, so the tool must name the
/// cause.
#[test]
fn invisible_characters_in_a_password_get_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let said_for = |password: &str| {
        std::fs::write(dir.path().join("password"), password).unwrap();
        // Without a user the command fails before it connects.
        words(&mut ledgermq(dir.path(), "admin topic list --password-file password"), 1)
    };
    for (password, finding) in [
        ("271828 \r\n", "white space"),
        ("\u{a0}271828", "white space"),
        ("\u{feff}271828", "byte order mark"),
        ("271828\r\n\u{1a}", "control character"),
    ] {
        let said = said_for(password);
        assert!(said.contains(finding) && !said.contains("271828"), "{said}");
    }
    assert!(!said_for("2718 28\r\n").contains("counts as part of the secret"));
}

/// A server starts with a certificate that is marked as a CA. It must warn that the tools refuse
/// it.
#[test]
fn a_server_certificate_that_is_a_ca_gets_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let ca = ledgermq_security::tls::Authority::generate("self-signed").unwrap();
    let issued = ca.issue("server", &["localhost"]).unwrap();
    for (cert, key, is_ca) in [(ca.cert_pem(), ca.key_pem(), true), (issued.cert_pem, issued.key_pem, false)] {
        for (name, text) in [("c", cert.as_str()), ("k", &key), ("namesrv.toml", "tls = { cert = 'c', key = 'k' }")] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let said = words(&mut ledgermq(dir.path(), "namesrv -c namesrv.toml --check-config"), 0);
        assert_eq!(said.contains("basicConstraints=CA:FALSE"), is_ca, "{said}");
    }
}
