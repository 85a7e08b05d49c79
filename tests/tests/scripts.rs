//! Runs the user-facing scripts as tests, so that they are retried, repeated and listed like all
//! other tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{self, Cluster, report};
use ledgermq_tests::{alone, program};

fn path(script: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts").join(script)
}

/// Runs a script to completion. Returns whether it succeeded, and its output.
fn run(script: &str, ledgermq: &Path, options: &[&str]) -> (bool, String) {
    let output = program::output(Command::new(path(script)).args(options).env("LEDGERMQ_BIN", ledgermq)).unwrap();
    (output.status.success(), program::words(&output))
}

fn quickstart(ledgermq: &Path, options: &[&str]) -> (bool, String) {
    let _alone = alone::share().unwrap();
    let (port, _ports) = cluster::claim_ports().unwrap();
    let dir = tempfile::Builder::new().prefix("ledgermq-test-").tempdir().unwrap();
    let place = ["--base-port", &port.to_string(), "--dir", dir.path().to_str().unwrap()];
    run("quickstart.sh", ledgermq, &[&place, options].concat())
}

/// The quickstart must work and lose nothing while leaders, and then all nodes, are killed under
/// load.
#[test]
fn the_quickstart_loses_nothing() {
    let (is_green, words) = quickstart(&program::ledgermq().unwrap(), &["--messages", "6000"]);
    assert!(is_green, "{words}");
}

/// The quickstart must also work and lose nothing with users, rights and TLS on every port.
/// Its script also checks that new leaders refuse what the old ones refused.
#[test]
#[ignore = "drill: repeats the quickstart"]
fn the_secure_quickstart_loses_nothing() {
    let (is_green, words) = quickstart(&program::ledgermq().unwrap(), &["--secure", "--messages", "3000"]);
    assert!(is_green, "{words}");
}

/// The quickstart must also lose nothing when its load uses gRPC, with signatures and TLS.
#[test]
#[ignore = "drill: repeats the quickstart"]
fn the_quickstart_loses_nothing_over_grpc() {
    let (is_green, words) = quickstart(&program::ledgermq().unwrap(), &["--grpc", "--secure", "--messages", "3000"]);
    assert!(is_green && words.contains("over gRPC"), "{words}");
}

/// Checks that `ledgermq drill` fails with this finding in its verdict. A failed start does not
/// count.
#[cfg(feature = "planted-bugs")]
fn is_found(finding: &str, options: &[&str]) {
    let (is_green, words) = quickstart(&program::planted().unwrap(), options);
    let names_it = |line: &str| line.starts_with("verdict ") && line.contains("RED: ") && line.contains(finding);
    assert!(!is_green && words.lines().any(names_it), "{words}");
}

/// `ledgermq drill` must catch a broker that acknowledges before a quorum has the message.
/// Otherwise a passing drill would prove nothing.
#[cfg(feature = "planted-bugs")]
#[test]
fn a_drill_finds_planted_early_acknowledgements() {
    is_found("lost", &["--plant", "early-ack", "--messages", "4000"]);
}

/// `ledgermq drill` must catch a broker that forgets consumer offsets.
#[cfg(feature = "planted-bugs")]
#[test]
#[ignore = "drill: a second planted bug of its kind"]
fn a_drill_finds_planted_forgetting_of_offsets() {
    is_found("offset gone back", &["--plant", "offsets-forgotten", "--drill", "rolling-restart"]);
}

/// `docker compose up` must give a working cluster for clients inside and outside its network.
#[test]
#[ignore = "release: a series of faults on a Docker engine"]
fn the_compose_cluster_loses_nothing() {
    let _alone = alone::share().unwrap();
    let (is_green, words) = run("compose-test.sh", &program::ledgermq().unwrap(), &[]);
    assert!(is_green, "{words}");
    report(&format!("drill: {}", words.lines().rfind(|line| line.ends_with(" lost")).unwrap()));
}

/// The manual's container for tests must work with Testcontainers, with a volume, and in compose.
#[test]
#[ignore = "drill: starts a Docker engine"]
fn the_standalone_container_serves_mapped_ports() {
    let _alone = alone::share().unwrap();
    let (is_green, words) = run("standalone-test.sh", &program::ledgermq().unwrap(), &[]);
    assert!(is_green, "{words}");
    words.lines().filter(|line| line.starts_with("first send")).for_each(|line| report(&format!("drill: {line}")));
}

/// The manual's commands must turn three fresh Debian machines into a cluster, even if a node dies
/// during the birth. The cluster must then survive an upgrade, a power cut and a lost machine.
#[test]
#[ignore = "release: boots Debian machines with systemd"]
fn the_packaged_cluster_loses_nothing() {
    let _alone = alone::share().unwrap();
    let (is_green, words) = run("package-test.sh", &program::ledgermq().unwrap(), &["--kill", "--late", "20"]);
    assert!(is_green, "{words}");
    report(&format!("drill: {}", words.lines().rfind(|line| line.ends_with(" lost")).unwrap()));
}

/// A user with only the folder of a release must get a cluster from its tarball, its package and
/// its image.
#[test]
#[ignore = "release: packs the release build, and starts a Docker engine"]
fn the_files_of_a_release_run_the_main_job() {
    let _alone = alone::share().unwrap();
    let program = program::ledgermq().unwrap();
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("a release");
    let folder = folder.to_str().unwrap();
    let (is_made, words) = run("release.sh", &program, &["--program", program.to_str().unwrap(), "--out", folder]);
    assert!(is_made, "{words}");
    let (is_green, words) = run("release-test.sh", &program, &[folder]);
    assert!(is_green, "{words}");
}

/// A second run would mix two releases in one folder, under one list of checksums.
#[test]
fn a_release_refuses_a_folder_with_files() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("old.deb"), "old").unwrap();
    let (is_made, words) =
        run("release.sh", &program::ledgermq().unwrap(), &["--out", folder.path().to_str().unwrap()]);
    assert!(!is_made && words.contains("is not empty"), "{words}");
    assert_eq!(folder.path().read_dir().unwrap().count(), 1);
}

/// The Helm chart must found, upgrade and repair a cluster on a real Kubernetes.
#[test]
#[ignore = "release: runs a Kubernetes cluster for some minutes"]
fn the_helm_chart_loses_nothing() {
    let _alone = alone::hold().unwrap();
    let (is_green, words) = run("helm-test.sh", &program::ledgermq().unwrap(), &[]);
    assert!(is_green, "{words}");
    report(&format!("drill: {}", words.lines().find(|line| line.ends_with(" lost")).unwrap()));
}

/// A real Prometheus with the shipped rules must report each fault of `ledgermq drill all`, and
/// nothing else.
#[test]
#[ignore = "release: holds each fault for half a minute"]
fn every_fault_raises_its_alert() {
    let _alone = alone::hold().unwrap();
    let (port, _ports) = cluster::claim_ports().unwrap();
    let (is_green, words) = run("alerts-test.sh", &program::ledgermq().unwrap(), &["--base-port", &port.to_string()]);
    assert!(is_green, "{words}");
    report(&format!("drill: {}", words.lines().rfind(|line| line.ends_with(" no false alarm")).unwrap()));
}

/// The decoders must survive fuzzed input beyond the stored seeds.
#[test]
#[ignore = "release: needs a build of its own; the tests replay the seeds"]
fn fuzzing_finds_nothing() {
    let _alone = alone::hold().unwrap();
    let (is_green, words) = run("fuzz.sh", &program::ledgermq().unwrap(), &["5"]);
    assert!(!words.contains("found something"), "{BROKEN_PROMISE}: {words}");
    assert!(is_green, "{words}");
}

/// `scripts/results.awk` must list retried tests, fail on a broken guarantee even if the retry
/// passes, and print the table of failure tests. It parses nextest's output, which a new version
/// may change.
#[test]
fn second_tries_are_reported_and_forgive_no_broken_promise() {
    const TESTS: &str = r#"
        fn is_first() -> bool { std::env::var("NEXTEST_ATTEMPT").unwrap() == "1" }
        #[test] fn steady() { println!("drill: 7 faults"); }
        #[test] fn flaky() { assert!(!is_first(), "the first words"); }
        #[test] fn lossy() { assert!(!is_first(), "PROMISE"); }
        #[test] fn disorderly() { assert!(!is_first(), "verdict   RED: out of order"); }
        #[test] fn anomalous() { assert!(!is_first(), "{}", "{\"anomalies\":{\"lost\":3},\"green\":false}"); }
        #[test] fn incomplete() { assert!(!is_first(), "{}", "{\"anomalies\":{},\"green\":false}"); }
        #[test] fn red() { std::process::abort(); }
    "#;
    let dir = tempfile::tempdir().unwrap();
    let manifest = "[package]\nname = 'sample'\nedition = '2024'\n[lib]\npath = 'lib.rs'\n[workspace]\n";
    std::fs::write(dir.path().join("Cargo.toml"), manifest).unwrap();
    std::fs::write(dir.path().join("lib.rs"), TESTS.replace("PROMISE", BROKEN_PROMISE)).unwrap();
    let results = |show: &str, tests: &str| {
        let nextest =
            "cargo nextest run --target-dir target --profile default --color never --no-fail-fast --retries 1";
        let line = format!("{nextest} --success-output immediate {tests} 2>&1 | awk -v show={show} -f \"$0\"");
        let mut shell = Command::new("sh");
        let output = program::output(shell.args(["-c", &line]).arg(path("results.awk")).current_dir(&dir)).unwrap();
        (output.status.success(), program::words(&output))
    };
    let (is_green, words) = results("second-tries", "steady flaky");
    assert!(is_green && words.contains("sample flaky") && words.contains("the first words"), "{words}");
    assert!(!words.contains("steady"), "{words}");
    assert!(!results("second-tries", "lossy").0 && !results("second-tries", "disorderly").0);
    assert!(!results("second-tries", "anomalous").0 && results("second-tries", "incomplete").0);
    let (is_green, words) = results("table", "steady red");
    assert!(!is_green && words.contains("7 faults") && words.contains("1 passed, 1 failed"), "{words}");
}

/// A node that is down has the pid 0, and a signal to that pid would kill the script's whole
/// process group. The test replaces `os.kill`, so it sends no signal.
#[test]
fn the_failover_script_signals_only_running_nodes() {
    const PROBE: &str = "import os, runpy, sys
os.kill = lambda pid, signal: print('signalled', pid)
kill_process = runpy.run_path(sys.argv[1])['kill_process']
kill_process(7)
kill_process(0)";
    let output = program::output(Command::new("python3").args(["-c", PROBE]).arg(path("clusters.py"))).unwrap();
    let words = program::words(&output);
    assert!(output.stdout == b"signalled 7\n" && words.contains("is not running"), "{words}");
}

/// A node's panic must fail the test, even if the test itself noticed nothing.
#[test]
#[should_panic = "BROKEN PROMISE: thread 'apply' panicked"]
fn the_panic_of_a_node_fails_its_test() {
    let mut cluster = Cluster::start().unwrap();
    cluster.stop().unwrap();
    std::fs::write(cluster.dir().join("node-1/broker.log"), "thread 'apply' panicked").unwrap();
}

/// A checkout by Git for Windows must give scripts that run, and test data with its exact bytes.
#[test]
fn a_checkout_on_windows_changes_no_byte() {
    program::require("git", "git").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let git = |line: &str| {
        let mut command = Command::new("git");
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).current_dir(&dir);
        program::run(command.args(["-c", "core.autocrlf=true"]).args(line.split(' '))).unwrap();
    };
    std::fs::copy(crate::repository::in_repository(".gitattributes"), dir.path().join(".gitattributes")).unwrap();
    let files = [
        ("scripts/env.sh", "a\nb\n"),
        ("Dockerfile", "a\nb\n"),
        ("fuzz/seeds/http2/preface", "a\r\nb\n"),
        ("protocol/tests/vectors/frames.json", "a\r\nb\n"),
        ("tests/data/interfaces/config.toml", "a\r\nb\n"),
    ];
    for (name, text) in files {
        std::fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    for line in ["init", "add .", "checkout-index --all --prefix=copy/"] {
        git(line);
    }
    for (name, text) in files {
        assert_eq!(std::fs::read_to_string(dir.path().join("copy").join(name)).unwrap(), text, "{name}");
    }
}

/// The program cannot compile on a Mac, so the scripts must not begin the long build there.
#[test]
fn a_build_on_a_mac_stops_at_once_and_names_the_image() {
    const ON_A_MAC: &str = r#"uname() { echo Darwin; }; setup_rust() { exit 0; }; setup_build"#;
    let mut shell = Command::new("bash");
    let output =
        program::output(shell.args(["-c", &format!(". \"$0\"; {ON_A_MAC}")]).arg(path("lib/setup.sh"))).unwrap();
    let words = program::words(&output);
    assert!(!output.status.success() && words.contains("docker compose up"), "{words}");
}

/// Each way from sources to a program must give the changed program, although all share one target
/// folder. Two crates stand in for LedgerMQ's.
#[test]
fn a_second_install_gives_the_changed_program() {
    const FILES: [(&str, &str); 4] = [
        ("Cargo.toml", "[workspace]\nmembers = ['cli', 'lib']\nresolver = '3'"),
        (
            "cli/Cargo.toml",
            "[package]\nname = 'ledgermq'\nedition = '2024'\n[dependencies]\nledgermq-lib.path = '../lib'",
        ),
        ("lib/Cargo.toml", "[package]\nname = 'ledgermq-lib'\nedition = '2024'"),
        ("cli/src/main.rs", r#"fn main() { print!("{}{}", ledgermq_lib::number(), env!("GENERATED")) }"#),
    ];
    const COMMIT: &str = "git init -q; git add .; git -c user.name=a -c user.email=a@example.com commit -qm change";
    let ways = [
        ("a clone", COMMIT, "--path cli"),
        ("a commit", COMMIT, r#"--git "file://$PWD" ledgermq"#),
        ("an archive", "touch -d 2020-01-01 lib/src/lib.rs cli/build.rs", "--path cli"),
    ];
    for (way, update, source) in ways {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let file = dir.path().join("sources").join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        };
        FILES.iter().for_each(|(name, text)| write(name, text));
        for number in ["1", "2"] {
            write("lib/src/lib.rs", &format!("pub fn number() -> u8 {{ {number} }}"));
            write("cli/build.rs", &format!(r#"fn main() {{ println!("cargo::rustc-env=GENERATED={number}") }}"#));
            let steps = format!(r#"set -e; . "$0"; {update}; setup_clone; cargo install -q {source}"#);
            let mut shell = Command::new("bash");
            shell.args(["-c", &steps]).arg(path("lib/setup.sh")).current_dir(dir.path().join("sources"));
            shell.env("CARGO_HOME", dir.path().join("cargo")).env("CARGO_TARGET_DIR", dir.path().join("target"));
            program::run(&mut shell).unwrap();
            let printed = program::run(&mut Command::new(dir.path().join("cargo/bin/ledgermq"))).unwrap();
            assert_eq!(printed.stdout, number.repeat(2).as_bytes(), "{way}");
        }
    }
}
