//! Tests the commands of `ledgermq` on a cluster that requires users and TLS on every port.

mod tenants;

use std::process::Command;

use ledgermq_tests::cluster::Cluster;
use ledgermq_tests::program;
use serde_json::{Value, json};

const PLAIN_ACL: &str = "\
accounts:
- accessKey: legacy-shop
  secretKey: 27182818
  whiteRemoteAddress: 10.0.0.*
  defaultTopicPerm: DENY
  topicPerms:
  - Orders=PUB
";

/// Runs commands in the cluster's folder, where each user's credentials are in `NAME.toml`.
struct Shell(Cluster);

/// The name of the Super user's credentials file.
const ADMIN: &str = "credentials";

impl Shell {
    fn command(&self, user: &str, line: &str) -> Command {
        let mut command = Command::new(program::ledgermq().unwrap());
        command.args(line.split(' ')).current_dir(self.0.dir()).env("NAMESRV_ADDR", self.0.namesrv());
        command.env("LEDGERMQ_CREDENTIALS", if user.is_empty() { String::new() } else { format!("{user}.toml") });
        command
    }

    /// Returns the standard output of a command that must succeed.
    fn ok(&self, user: &str, line: &str) -> String {
        String::from_utf8(program::run(&mut self.command(user, line)).unwrap().stdout).unwrap()
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(ADMIN, &format!("{line} --json"))).unwrap()
    }

    /// Runs a command that must end with status 1 and say `words`.
    fn fails(&self, user: &str, line: &str, words: &str) {
        let output = program::output(&mut self.command(user, line)).unwrap();
        let said = program::words(&output);
        assert!(output.status.code() == Some(1) && said.contains(words), "{line}: {}\n{said}", output.status);
    }
}

/// An operator must be able to manage users and rights, and each user must be told at once what it
/// may not do.
#[test]
fn every_command_signs_in_and_shows_what_is_denied() {
    let shell = Shell(Cluster::builder().options(&["--require-tls"]).start().unwrap());
    shell.ok(ADMIN, "admin topic create Orders --queues 1");
    users_get_only_the_rights_that_they_are_granted(&shell);
    strangers_are_told_how_to_sign_in(&shell);
    a_changed_user_is_refused_at_once(&shell);
    observe_lists_what_enforce_would_refuse(&shell);
    imported_accounts_work(&shell);
    let status = shell.json("admin acl status");
    assert_eq!((&status["mode"], &status["ordering_group"]), (&json!("enforce"), &json!("broker-a")), "{status}");
    let nodes = status["servers"].as_array().unwrap().iter().filter(|server| server["kind"] == "node");
    assert_eq!(nodes.count(), 3, "a node with three groups is listed once: {status}");
    shell.ok(ADMIN, "admin acl move broker-b --yes");
    shell.ok(ADMIN, "admin acl reseal");
    assert_eq!(shell.json("admin acl status")["ordering_group"], "broker-b");
    shell.ok(ADMIN, "admin health");
    shell.ok(ADMIN, "admin delayed");
    let namesrv_config = std::fs::read_to_string(shell.0.dir().join("namesrv.toml")).unwrap();
    assert!(namesrv_config.contains("cluster_id"), "a restarted name server would not know its cluster");
    a_node_s_files_replace_a_lost_password(&shell);
}

fn users_get_only_the_rights_that_they_are_granted(shell: &Shell) {
    for name in ["orders", "billing"] {
        shell.ok(ADMIN, &format!("admin user create {name} --out {name}.toml"));
    }
    shell.fails(ADMIN, "admin user create orders --out again.toml", "The user is existed");
    let is_left = shell.0.dir().join("again.toml").try_exists().unwrap();
    assert!(!is_left, "a file with a password that does not work is misleading");
    shell.fails("orders", "produce -t Orders first", "User:orders has no permission to access Topic:Orders");
    shell.fails("orders", "produce -t Orders first", "acl allow orders Pub Topic:Orders");

    shell.ok(ADMIN, "admin acl allow orders Pub Topic:Orders --from 127.0.0.0/8");
    shell.ok(ADMIN, "admin acl allow billing Sub Topic:Orders");
    shell.ok("orders", "produce -t Orders --order k paid");
    let as_member = "consume -t Orders -g billing --follow --max 1";
    shell.fails("billing", as_member, "no permission to access Group:billing");
    shell.fails("billing", "consume -t Orders -g billing", "acl allow billing Sub Group:billing");
    shell.fails("billing", "admin topic purge Orders --yes", "acl allow billing Sub,Delete,Get Topic:Orders");
    shell.ok(ADMIN, "admin acl allow billing Sub Group:billing");
    assert!(shell.ok("billing", as_member).contains("paid"));
    assert!(shell.ok("billing", "consume -t Orders").contains("paid"));
    shell.fails("orders", "consume -t Orders --follow", "User:orders has no permission");
    shell.fails("billing", "produce -t Orders forged", "no permission to access Topic:Orders");
    shell.fails("billing", "bench produce -t Orders --no-limits", "no permission to access Topic:Orders");
    for line in ["admin health", "admin raft status", "admin user list", "admin acl status", "drill transfer"] {
        shell.fails("orders", line, "User:orders has no permission");
    }

    assert_eq!(shell.json("admin acl test orders Pub Topic:Orders")["entry"]["from"], json!(["127.0.0.0/8"]));
    shell.fails(ADMIN, "admin acl test orders Pub Topic:Orders --from 10.1.2.3", "no entry matches");
    shell.fails(ADMIN, "admin acl test orders Sub Topic:%RETRY%billing", "the rights of Group:billing");
    shell.fails(ADMIN, "admin acl remove billing Topic:Order", "has no entry for Topic:Order");
    shell.ok(ADMIN, "admin acl remove billing group:billing");
    assert_eq!(shell.json("admin acl list billing").as_array().unwrap().len(), 1);
}

fn strangers_are_told_how_to_sign_in(shell: &Shell) {
    shell.fails("", "admin topic list --tls-ca tls/ca.pem", "This cluster needs a user");
    std::fs::write(shell.0.dir().join("guess"), "guess\n").unwrap();
    shell.fails(ADMIN, "produce -t Orders m --user orders --password-file guess", "Check the name and the password");
    shell.fails(ADMIN, "admin health --no-tls", "--tls-ca");
    shell.fails(ADMIN, "admin health --tls-server-name other.example", "the TLS handshake failed");
}

fn a_changed_user_is_refused_at_once(shell: &Shell) {
    shell.ok(ADMIN, "admin user set orders --draw-password --out rotated.toml");
    shell.fails("orders", "produce -t Orders m", "check signature failed");
    shell.ok("rotated", "produce -t Orders m");
    shell.ok(ADMIN, "admin user set orders --disable");
    shell.fails("rotated", "produce -t Orders m", "check signature failed");
    let shown = shell.json("admin user show orders");
    assert_eq!((&shown["enabled"], shown.get("password")), (&json!(false), None), "{shown}");
    shell.ok(ADMIN, "admin user delete orders --yes");
    shell.fails(ADMIN, "admin user delete orders --yes", "does not exist");
    shell.fails(ADMIN, "admin user delete admin --yes", "last enabled super user");
}

fn observe_lists_what_enforce_would_refuse(shell: &Shell) {
    shell.fails(ADMIN, "admin acl mode observe", "Add --yes");
    shell.ok(ADMIN, "admin acl mode observe --yes");
    shell.ok("billing", "produce -t Orders one two three");
    let observed = shell.json("admin acl observed");
    let mut refusals = observed["refusals"].as_array().unwrap().iter();
    let sends = refusals.find(|it| it["user"] == "billing" && it["right"] == "Pub on Topic:Orders");
    assert_eq!(sends.map(|it| &it["count"]), Some(&json!(3)), "{observed}");
    shell.ok(ADMIN, "admin acl mode enforce");
}

fn imported_accounts_work(shell: &Shell) {
    std::fs::write(shell.0.dir().join("plain_acl.yml"), PLAIN_ACL).unwrap();
    let planned = shell.ok("", "admin acl import plain_acl.yml --dry-run");
    assert!(planned.contains("whiteRemoteAddress") && !planned.contains("27182818"), "{planned}");
    shell.fails(ADMIN, "admin user show legacy-shop", "does not exist");
    shell.ok(ADMIN, "admin acl import plain_acl.yml");
    let mut send = shell.command("", "produce -t Orders m --tls-ca tls/ca.pem");
    program::run(send.env("LEDGERMQ_USER", "legacy-shop").env("LEDGERMQ_PASSWORD", "27182818")).unwrap();

    let again = shell.ok(ADMIN, "admin acl import plain_acl.yml --dry-run");
    assert!(again.contains("legacy-shop exists already: the import only adds"), "{again}");
    std::fs::write(shell.0.dir().join("clash.yml"), PLAIN_ACL.replace("legacy-shop", "admin")).unwrap();
    let clash = shell.ok(ADMIN, "admin acl import clash.yml --dry-run");
    assert!(clash.contains("admin exists already: it differs"), "{clash}");
    shell.fails(ADMIN, "admin acl import clash.yml", "The user is existed");
}

/// Checks that `--as-node` replaces a lost password at two nodes. At most one of them leads the
/// Raft group that orders changes of users, so forwarding is tested too.
fn a_node_s_files_replace_a_lost_password(shell: &Shell) {
    for node in 1..=2 {
        shell.ok(
            "",
            &format!("admin user set admin --draw-password --out {node}.toml --as-node node-{node}/broker.toml"),
        );
        shell.ok(&node.to_string(), "admin user list --tls-ca tls/ca.pem");
    }
    shell.fails(ADMIN, "admin user list", "check signature failed");
    shell.ok("", "admin user create rescuer --super --out rescuer.toml --as-node node-3/broker.toml");
    shell.ok("rescuer", "admin acl reseal --tls-ca tls/ca.pem");

    let config = std::fs::read_to_string(shell.0.dir().join("node-1/broker.toml")).unwrap();
    std::fs::write(shell.0.dir().join("cluster-secret-guessed"), "a guess at the secret of the cluster").unwrap();
    std::fs::write(shell.0.dir().join("guessed.toml"), config.replace("/cluster-secret", "/cluster-secret-guessed"))
        .unwrap();
    shell.fails("", "admin user set admin --draw-password --as-node guessed.toml", "mutual TLS");
}

/// `ledgermq bench` and `ledgermq drill` must work with access control and TLS. They open many
/// connections, and each must use the user's credentials.
#[test]
#[ignore = "drill: runs benchmarks and drills"]
fn benchmarks_and_drills_use_the_credentials_of_their_folder() {
    let shell = Shell(Cluster::legacy(&["--secure", "--require-tls"]).start().unwrap());
    for line in [
        "bench produce --count 2000 --warm-up 0.2 --no-limits",
        "bench consume --count 2000 --no-limits",
        "bench topics --topics 20",
        "drill failover --messages 2000",
        "drill partition --repeat 1",
    ] {
        shell.ok("", &format!("{line} --dir ."));
    }
}
