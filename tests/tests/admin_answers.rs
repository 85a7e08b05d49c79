//! Tests the CLI's output when something is wrong: a dead cluster, a wrong name, output that cannot
//! be written.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that, claim_ports, report};
use ledgermq_tests::program;
use ledgermq_tests::wire::Connection;

/// Builds a `ledgermq` command from space-separated arguments.
fn ledgermq(line: &str) -> Command {
    let mut command = Command::new(program::ledgermq().unwrap());
    command.args(line.split(' ')).env_remove("NAMESRV_ADDR");
    command
}

/// Like [`ledgermq`], for this cluster and its Super user.
fn signed(cluster: &Cluster, line: &str) -> Command {
    let mut command = ledgermq(line);
    command.envs(cluster.environment());
    command
}

/// `ledgermq admin` for this cluster.
fn admin(cluster: &Cluster, line: &str) -> Command {
    signed(cluster, &format!("admin {line}"))
}

/// Runs a command and returns its exit status and output.
fn answer(command: &mut Command) -> (i32, String) {
    let output = program::output(command).unwrap();
    (output.status.code().unwrap(), program::words(&output))
}

/// Checks the exit status and that the output contains `part`. Returns the output.
#[track_caller]
fn expect(command: &mut Command, status: i32, part: &str) -> String {
    let (found, words) = answer(command);
    assert!(found == status && words.contains(part), "{command:?} ended with {found}: {words}");
    words
}

/// Repeats a command until it exits with `status` and its output contains all `parts`.
#[track_caller]
fn await_answer(command: &mut Command, status: i32, parts: &[&str]) -> String {
    let mut last = (0, String::new());
    let waited = await_that("the answer comes", PATIENCE, || {
        last = answer(command);
        Ok(last.0 == status && parts.iter().all(|part| last.1.contains(part)))
    });
    assert!(waited.is_ok(), "{command:?} does not say {parts:?}: {last:?}");
    report(&last.1);
    last.1
}

/// A command must fail if its output cannot be written; otherwise a script would take an empty file
/// for the result. A closed pipe is not an error.
#[test]
fn lost_output_fails_a_command_and_a_closed_pipe_does_not() {
    for line in ["completions bash", "--help"] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        expect(ledgermq(line).stdout(full), 1, "cannot write to standard output");
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        assert_eq!(answer(ledgermq(line).stdout(writer)), (0, String::new()));
    }
}

/// A script that asks for JSON must be able to read a failure, and not take it for a result.
#[test]
fn an_error_is_also_a_line_of_json() {
    for line in ["admin cluster -n no-port", "produce -t T x -n no-port", "consume -t T -n no-port"] {
        let output = program::output(ledgermq(line).arg("--json")).unwrap();
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{line}");
        let lines = output.stderr.split(|byte| *byte == b'\n');
        let errors = Vec::from_iter(lines.filter_map(|line| serde_json::from_slice::<serde_json::Value>(line).ok()));
        assert!(matches!(&errors[..], [it] if it["error"].is_string() && it["exit_status"] == 1), "{line}: {errors:?}");
    }
}

/// A mistyped config key must get a suggestion, in every kind of config.
#[test]
fn a_wrong_key_gets_a_suggestion_wherever_it_stands() {
    let dir = tempfile::tempdir().unwrap();
    for (line, text, meant) in [
        ("broker -c wrong.toml", "retension_ms = 1", "retention_ms"),
        ("namesrv -c wrong.toml", "lisen = 1", "listen"),
        ("admin birth wrong.toml", "group = []", "groups"),
        ("dev --dir cluster --set retension_ms=1", "", "retention_ms"),
    ] {
        std::fs::write(dir.path().join("wrong.toml"), text).unwrap();
        let (base_port, _ports) = claim_ports().unwrap();
        let mut command = ledgermq(line);
        if line.starts_with("dev") {
            command.args(["--base-port", &base_port.to_string()]);
        }
        expect(command.current_dir(dir.path()), 1, &format!("did you mean `{meant}`?"));
    }
}

/// A mistyped name must not look like success or like an empty list.
#[test]
fn wrong_names_are_called_wrong() {
    let cluster = Cluster::start().unwrap();
    let leader = cluster.await_leader(None).unwrap();
    let check = |line: &str, status: i32, part: &str| expect(&mut admin(&cluster, line), status, part);

    check("config retension_ms=1", 1, "unknown setting retension_ms: did you mean retention_ms?");
    check("config foo=1", 1, "unknown setting foo. These settings can be changed: auto_create_groups");
    for key in ["flush", "limits.idle_ms", "peer_tls.cert", "vip_channel", "limits.answer_bytes_max"] {
        check(&format!("config {key}=1"), 1, &format!("reads {key} from its broker.toml"));
    }
    let mut broker = Connection::open(leader.address()).unwrap();
    let refusal = broker.call(RequestCode::UPDATE_BROKER_CONFIG, &[], b"ledgermq.foo=1\n").unwrap();
    assert!(refusal.remark.starts_with("unknown setting foo"), "{refusal:?}");

    check("topic create Orders --queues 0", 2, "--queues");
    check("topic create Orders", 0, "Orders has 8 queues");
    check("subscription set billing", 0, "billing is set");
    check("topic delete Ordrs --yes", 1, "topic Ordrs does not exist");
    check("topic show Ordrs", 1, "error: topic Ordrs does not exist");
    check("subscription delete nope --with-messages --yes", 1, "consumer group nope does not exist");
    check("dlq list -g nope", 1, "consumer group nope does not exist");
    check("offset show -g nope", 1, "group nope does not exist or has not consumed anything");
    check("raft history --group nope", 1, "no name server knows the Raft group nope");
    check("message resend nope -t Orders", 1, "topic Orders has no message with the ID nope");
    expect(ledgermq("inspect verify").arg(cluster.dir()), 1, "has no log. Name the folder of a group");

    check("dlq list -g billing", 0, "billing has no dead letters");
    check("message find nope -t Orders", 0, "no message matches");
    check("message trace nope --trace-topic Orders", 0, "no trace of nope");
    check("transaction list", 0, "no undecided message");

    // The retry and dead-letter topics of a consumer group outlive it, and a second command deletes
    // them.
    check("topic create %DLQ%billing", 0, "");
    check("subscription delete billing --yes", 0, "billing is deleted");
    check("subscription delete billing --yes", 1, "does not exist");
    check("subscription delete billing --with-messages --yes", 0, "billing is deleted");
    let words = check("topic delete A Orders B --yes", 1, "topics A, B do not exist");
    assert!(words.contains("Orders is deleted"), "{words}");
}

/// A part of the matches must not look like all of them.
#[test]
fn a_search_by_key_warns_when_it_leaves_messages_out() {
    let cluster = Cluster::start().unwrap();
    expect(&mut admin(&cluster, "topic create Traces --broker broker-a"), 0, "Traces has 8 queues");
    for (key, count) in [("few", 3), ("many", 70)] {
        let mut produce = signed(&cluster, &format!("produce -t Traces --key {key}"));
        expect(produce.args(vec![format!("Pub\u{1}1\u{1}\u{1}shop\u{1}Orders\u{1}{key}\u{2}"); count]), 0, "");
    }
    for (search, in_row) in [("find --max 100 -t Traces", "broker-a"), ("trace --trace-topic Traces", "shop")] {
        let search = |key: &str| admin(&cluster, &format!("message {search} {key}"));
        await_answer(&mut search("many"), 0, &["warning", "ends after 64 messages"]);
        let complete = expect(&mut search("few"), 0, in_row);
        assert!(!complete.contains("warning"), "{complete}");
    }
}

/// No command may report a failing cluster as healthy, because alerts rely on `admin health`.
#[test]
fn no_command_calls_a_dead_cluster_well() {
    let cluster = Cluster::builder().options(&["--namesrvs", "2"]).start().unwrap();
    let says = |line: &str, status: i32, parts: &[&str]| await_answer(&mut admin(&cluster, line), status, parts);
    says("health", 0, &["all is well (Raft groups: 3, replicas: 9, name servers: 2)"]);
    says("health --all-members --wait 1m --json", 0, &[r#""allMembers":true"#]);
    says("topic create Orders", 0, &[]);
    let [first, second, third] = [1, 2, 3].map(|id| cluster.node(id).unwrap());
    says(&format!("health {}", first.http), 0, &[]);
    says(&format!("health {}", first.http.replace("127.0.0.1", "localhost")), 0, &[]);
    says(&format!("health {}", first.address()), 1, &["there is no health page at"]);

    cluster.kill_namesrv(2).unwrap();
    cluster.kill(3).unwrap();
    let dead_member = format!("warning: broker-a: member 3 at {} does not answer", third.address());
    says("health", 0, &[&dead_member, "warning: cannot reach the name server", "has a leader that serves"]);
    says("health --json", 0, &["broker-a has no voter to spare", r#""allMembers":false"#]);
    says("health --all-members", 1, &["the cluster is not healthy", "member 3"]);
    says(&format!("health {}", third.http), 1, &["does not answer"]);

    cluster.kill(second.id).unwrap();
    let no_majority = "broker-a has no majority";
    says(
        "health --json",
        1,
        &[no_majority, "broker-b has no majority", "broker-c has no majority", r#""healthy":false"#],
    );
    says(&format!("health {}", first.http), 1, &["is not ready"]);
    let shown = says("cluster --json", 0, &[no_majority, second.address(), third.address()]);
    assert!(!shown.contains(r#""role":"leader""#), "{shown}");
    says("topic show Orders --json", 0, &[no_majority, r#""leader":null"#]);
    says("stats", 0, &[no_majority, second.address(), third.address()]);
    says("topic list", 0, &[no_majority]);

    cluster.kill(first.id).unwrap();
    says("health", 1, &["the cluster is not healthy"]);
}

/// A command must report an unreachable name server while it is still retrying.
#[test]
fn a_dead_name_server_is_named_before_the_command_gives_up() {
    let (port, _ports) = claim_ports().unwrap();
    let namesrv = format!("127.0.0.1:{port}");
    let problem = format!("cannot reach the name server {namesrv} (connection refused)");
    expect(&mut ledgermq(&format!("admin health -n {namesrv}")), 1, &problem);
    let mut command = ledgermq(&format!("admin topic list -n {namesrv}")).stderr(Stdio::piped()).spawn().unwrap();
    let first_line = BufReader::new(command.stderr.take().unwrap()).lines().next();
    command.kill().unwrap();
    command.wait().unwrap();
    assert_eq!(first_line.unwrap().unwrap(), format!("warning: {problem}"));
    expect(&mut ledgermq("admin cluster -n localhost"), 1, "--namesrv localhost has no port: write localhost:9876");
}

/// Tables must fit an 80-column terminal, and `--wide` must show the omitted columns.
#[test]
fn tables_fit_80_columns_and_wide_shows_the_rest() {
    let cluster = Cluster::start().unwrap();
    cluster.await_leader(None).unwrap();
    program::run(&mut admin(&cluster, "topic create Orders")).unwrap();
    let body = "x".repeat(100);
    program::run(&mut signed(&cluster, &format!("produce --topic Orders --key order-42 {body}"))).unwrap();
    program::run(&mut signed(&cluster, "consume --topic Orders --group billing")).unwrap();
    let printed = |line: &str| String::from_utf8(program::run(&mut admin(&cluster, line)).unwrap().stdout).unwrap();
    for line in [
        "cluster",
        "stats",
        "config",
        "raft status",
        "subscription list",
        "offset show -g billing",
        "message print -t Orders",
    ] {
        let table = printed(line);
        report(&table);
        assert!(table.lines().all(|line| line.chars().count() <= 80), "{table}");
    }
    assert!(printed("stats").contains("(--wide adds"));
    let wide = printed("stats --wide");
    assert!(wide.lines().next().unwrap().contains("OLDEST") && !wide.contains("--wide"), "{wide}");
}

/// `NAMESRV_ADDR` must select the cluster, and a command-line option must override it.
#[test]
fn an_option_goes_before_the_name_server_of_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    // First check that the program reads `NAMESRV_ADDR`. Otherwise the next commands would contact
    // whatever listens at the default address.
    expect(ledgermq("admin --help").env("NAMESRV_ADDR", "from-env"), 0, "[env: NAMESRV_ADDR=from-env]");
    // Use addresses without a port: the error then shows which address the command chose, and no
    // connection is made.
    for (line, part) in [
        ("admin cluster", "from-env has no port"),
        ("admin -n from-option topic list", "from-option has no port"),
        ("admin topic list -n from-option", "from-option has no port"),
        ("bench produce", "from-env has no port"),
        ("bench produce -n from-option -t T", "from-option has no port"),
        ("bench produce --dir elsewhere", "elsewhere"),
        ("bench failover", "ledgermq-dev"),
    ] {
        expect(ledgermq(line).env("NAMESRV_ADDR", "from-env").current_dir(dir.path()), 1, part);
    }
}
