//! The examples shown in `--help`. Each appears in the help of the command that it calls.

use clap::Command;

/// Maximum number of examples in one help text. A command with subcommands shows the first few
/// examples of those subcommands.
const SHOWN_MAX: usize = 5;

const EXAMPLES: &[&str] = &[
    "ledgermq admin health -n 10.0.0.1:9876,10.0.0.2:9876",
    "ledgermq admin cluster --watch 2",
    "ledgermq admin topic create Orders --queues 16",
    "ledgermq admin offset show -g billing",
    "ledgermq admin message find order-42 -t Orders --from 2h",
    "ledgermq admin health 127.0.0.1:5557",
    "ledgermq admin birth cluster.toml",
    "ledgermq admin secrets secrets --hosts mq.example.com,192.0.2.7",
    "ledgermq admin namesrv -n 10.0.0.1:9876,10.0.0.2:9876",
    "ledgermq admin stats --wide",
    "ledgermq admin config retention_ms=24h",
    "ledgermq admin config retention_ms= -g broker-a",
    "ledgermq admin export",
    "ledgermq admin apply cluster.toml --dry-run",
    "ledgermq admin topic list",
    "ledgermq admin topic set Orders --retention 7d",
    "ledgermq admin topic show Orders",
    "ledgermq admin topic status Orders",
    "ledgermq admin topic delete Orders",
    "ledgermq admin message show 7F00000100002A9F0000000000001F40 -t Orders",
    "ledgermq admin message print -t Orders --time 10m",
    "ledgermq admin message trace 7F0000012E5C18B4AAC2000000000001",
    "ledgermq admin message resend 7F00000100002A9F0000000000001F40 -t Orders",
    "ledgermq admin dlq list -g billing",
    "ledgermq admin dlq replay -g billing --max 100",
    "ledgermq admin dlq discard -g billing --all --until 7d",
    "ledgermq admin offset reset -g billing -t Orders --time 2h --dry-run",
    "ledgermq admin offset set -g billing -t Orders broker-a:0=1500",
    "ledgermq admin offset clone --from billing -g audit -t Orders",
    "ledgermq admin offset note -g billing",
    "ledgermq admin offset remove -g billing -t Refunds",
    "ledgermq admin subscription list",
    "ledgermq admin subscription set billing --tries 5",
    "ledgermq admin subscription delete billing --with-messages",
    "ledgermq admin subscription prune --unused-for 30d --dry-run",
    "ledgermq admin client list -g billing",
    "ledgermq admin stable-address set 10.0.0.5",
    "ledgermq admin stable-address haproxy --output /etc/haproxy/haproxy.cfg",
    "ledgermq admin stable-address set 10.0.0.201-10.0.0.216",
    "ledgermq admin stable-address keepalived --interface eth0",
    "ledgermq admin stable-address off",
    "ledgermq admin delayed",
    "ledgermq standalone --apply cluster.toml",
    "ledgermq standalone advertise localhost:32768",
    "ledgermq admin backup status",
    "ledgermq admin backup extract -t Orders --from 3h --to 2h --file orders.jsonl",
    "ledgermq admin backup verify --history --json",
    "ledgermq recover -c node.toml --survivors 10.0.0.1,10.0.0.2 --take-over",
    "ledgermq recover -c node.toml --survivors 10.0.1.1 --rehearsal",
    "ledgermq fail-over -c node.toml",
    "ledgermq admin site",
    "ledgermq admin site switch west",
    "ledgermq admin site set --standbys 3 --lag-max 10s",
    "ledgermq admin backup take-over",
    "ledgermq admin backup drop-stranded --broker broker-a",
    "ledgermq restore -c node.toml --dry-run",
    "ledgermq restore -c node.toml --take-over --group broker-b",
    "ledgermq restore -c node.toml --take-over",
    "ledgermq restore -c node.toml --rehearsal --time 2026-12-18T16:00:00",
    "ledgermq admin transaction list --parked",
    "ledgermq admin transaction resume 7F00000100002A9F0000000000001F40",
    "ledgermq admin transaction commit 7F00000100002A9F0000000000001F40",
    "ledgermq admin transaction rollback 7F00000100002A9F0000000000001F40",
    "ledgermq admin user create orders --out orders.toml --credentials admin.toml",
    "ledgermq admin user list",
    "ledgermq admin user show orders",
    "ledgermq admin user set orders --disable",
    "ledgermq admin user set admin --draw-password --as-node broker.toml",
    "ledgermq admin user delete orders",
    "ledgermq admin acl allow orders Pub Topic:Orders --from 10.1.0.0/16",
    "ledgermq admin acl allow billing Sub Topic:Orders Group:billing",
    "ledgermq admin acl test orders Pub Topic:Payments --from 10.1.2.3",
    "ledgermq admin acl mode observe",
    "ledgermq admin acl observed",
    "ledgermq admin acl deny orders All Topic:Payments",
    "ledgermq admin acl remove orders Topic:Payments",
    "ledgermq admin acl list orders",
    "ledgermq admin acl status",
    "ledgermq admin acl import plain_acl.yml --dry-run",
    "ledgermq admin acl import --source old-namesrv:9876 --source-credentials rocketmq.toml",
    "ledgermq admin link check --source old-namesrv:9876",
    "ledgermq admin link create --source old-namesrv:9876 --follow",
    "ledgermq admin link status --watch 5",
    "ledgermq admin link verify",
    "ledgermq admin link relay --relay-host 10.0.0.9 --relay-port 10911",
    "ledgermq admin link promote",
    "ledgermq admin link finish",
    "ledgermq migrate --source old-namesrv:9876",
    "ledgermq admin link promote --force --source-credentials rocketmq.toml",
    "ledgermq admin link abort --broker broker-a",
    "ledgermq admin acl move broker-b",
    "ledgermq admin acl reseal",
    "ledgermq admin quota set User:orders --send-messages 2000 --send-bytes 10MiB",
    "ledgermq admin quota list",
    "ledgermq admin quota remove Topic:Clicks",
    "ledgermq admin node list",
    "ledgermq admin node remove mq-2",
    "ledgermq admin node keep mq-2",
    "ledgermq admin balance --wait",
    "ledgermq admin balance pause",
    "ledgermq admin balance resume",
    "ledgermq admin balance set --copy-rate 200MiB",
    "ledgermq admin group list",
    "ledgermq admin group add",
    "ledgermq admin group retire broker-d --drain",
    "ledgermq admin group keep broker-d",
    "ledgermq admin topic spread Orders",
    "ledgermq admin topic leave Orders --broker broker-d",
    "ledgermq admin topic create Clicks --retention 1h",
    "ledgermq admin topic purge Clicks --before 10m --dry-run",
    "ledgermq admin group draw -g broker-d --member n1:10912,n1:10941 --out d.json",
    "ledgermq admin group create --birth d.json -c broker.toml",
    "ledgermq admin group join -g broker-a -c broker.toml --listen 127.0.0.1:10911",
    "ledgermq admin join replace -c ledgermq.toml",
    "ledgermq admin raft status",
    "ledgermq admin raft transfer 10.0.0.2 -g broker-a",
    "ledgermq admin raft replace 10.0.0.1 10.0.0.4:10911 -g broker-a",
    "ledgermq admin raft add-learner 10.0.0.4:10911 -g broker-a",
    "ledgermq admin raft promote 10.0.0.4 -g broker-a",
    "ledgermq admin raft remove 10.0.0.1 -g broker-a",
    "ledgermq admin raft move 10.0.0.2 --client 10.0.0.9:10911 -g broker-a",
    "ledgermq admin raft reset-time",
    "ledgermq admin raft history -g broker-a",
    "ledgermq admin raft unsafe-recover -g broker-a -c broker.toml",
    "ledgermq admin upgrade finish",
    "ledgermq bench produce --dir my-cluster --matrix",
    "ledgermq bench produce --dir my-cluster -t Orders --credentials orders.toml",
    "ledgermq bench produce --dir my-cluster --grpc",
    "ledgermq bench consume -n 10.0.0.1:9876 -t Orders",
    "ledgermq bench end-to-end --dir my-cluster --rate 500",
    "ledgermq bench failover --dir my-cluster --kills 20",
    "ledgermq bench backlog --dir my-cluster --gib 4",
    "ledgermq bench delay --dir my-cluster --messages 100000",
    "ledgermq bench topics --dir my-cluster --topics 10000",
    "ledgermq inspect verify my-cluster/node-1/data/broker-a",
    "ledgermq inspect compare node-1/data/broker-a node-2/data/broker-a",
    "ledgermq inspect dump my-cluster/node-1/data/broker-a --from 100 --limit 10",
    "ledgermq namesrv --listen 127.0.0.1:9876",
    "ledgermq console -n 10.0.0.1:9876",
    "ledgermq console --node-config broker.toml --host mq.example.com",
    "ledgermq broker -c broker.toml",
    "ledgermq broker -c broker.toml --check-config",
    "ledgermq dev --dir my-cluster",
    "ledgermq dev restart-node 2 --dir my-cluster",
    "ledgermq dev --sites 2 --dir two-sites",
    "ledgermq drill failover --dir my-cluster",
    "ledgermq drill switch --dir two-sites",
    "ledgermq drill lose-site --dir two-sites",
    "ledgermq produce --topic Orders --tag paid --key order-42 hello",
    "ledgermq consume --topic Orders --group billing --follow",
    "ledgermq completions bash",
];

/// Getting-started examples for the top-level help.
const FIRST_STEPS: &[&str] = &[
    "ledgermq dev --dir my-cluster",
    "ledgermq produce --topic Orders hello",
    "ledgermq consume --topic Orders",
    "ledgermq admin health",
];

/// Adds the examples to `command` and all its subcommands. `path` is the command line that calls
/// `command`.
pub(crate) fn added(command: Command, path: &str) -> Command {
    let all = if path.contains(' ') { EXAMPLES } else { FIRST_STEPS };
    let calls_it = |line: &&&str| line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let lines: String = all.iter().filter(calls_it).take(SHOWN_MAX).map(|line| format!("\n  {line}")).collect();
    let own = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    // Leave a command alone if it already has its own examples.
    let command = if lines.is_empty() || own.contains("Example") {
        command
    } else {
        command.after_help(format!("Examples:{lines}\n\n{own}").trim_end().to_owned())
    };
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        added(subcommand, &path)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use clap::{CommandFactory, Parser};

    /// Every example must parse, because users copy them.
    #[test]
    fn each_example_is_a_valid_command_line() {
        for line in EXAMPLES.iter().chain(FIRST_STEPS) {
            Cli::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    /// Every `ledgermq` command must have an example in its `--help`.
    #[test]
    fn each_command_of_admin_bench_and_inspect_has_an_example() {
        let cli = added(Cli::command(), "ledgermq");
        let mut commands = ["admin", "bench", "inspect"].map(|name| cli.find_subcommand(name).unwrap()).to_vec();
        assert!(commands[0].get_after_help().unwrap().to_string().contains("Exit status:"));
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands());
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.starts_with("Examples:\n  ledgermq "), "{} has no example", command.get_name());
        }
    }
}
