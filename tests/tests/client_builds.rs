//! Builds the Rust client as other people's programs do: packed, with their features, for their
//! systems, and with an older compiler.

use std::path::{Path, PathBuf};
use std::process::Command;

use ledgermq_tests::cluster::Cluster;
use ledgermq_tests::user::User;
use ledgermq_tests::{alone, program};

use crate::repository::in_repository;

const WITHOUT_DEFAULTS: &str = "default-features = false";
const WITH_TLS_ALONE: &str = r#"default-features = false, features = ["tls"]"#;

/// Runs a command that must succeed, and returns its standard output.
fn run(command: &mut Command) -> String {
    String::from_utf8(program::run(command).unwrap().stdout).unwrap()
}

/// A package outside the workspace, beside the unpacked crates of the client and the protocol.
struct Package {
    dir: PathBuf,
}

impl Package {
    /// Packs and unpacks both crates as docs/rust-client.md says. The folder `name` keeps the
    /// built dependencies for the next run.
    fn beside_the_packed_client(name: &str) -> Package {
        let dir = alone::build_dir().unwrap().join(name);
        let mut pack = Command::new("cargo");
        pack.args(["package", "--no-verify", "--exclude-lockfile", "--allow-dirty", "--target-dir"]).arg(&dir);
        run(pack.args(["-p", "ledgermq-protocol", "-p", "ledgermq-client"]).current_dir(in_repository("")));
        for name in ["protocol", "client"] {
            let _ = std::fs::remove_dir_all(dir.join(name));
            std::fs::create_dir(dir.join(name)).unwrap();
            let packed = format!("package/ledgermq-{name}-{}.crate", env!("CARGO_PKG_VERSION"));
            // Packed files have a fixed time. Without `--touch`, cargo would miss their changes.
            run(Command::new("tar")
                .args(["-xf", &packed, "--touch", "--strip-components=1", "-C", name])
                .current_dir(&dir));
        }
        Package { dir }
    }

    /// Writes the package, with these options for the client and these further dependencies.
    fn write(&self, options: &str, dependencies: &str, source: &str) {
        let manifest = format!(
            r#"package = {{ name = "program", edition = "2024" }}
            bin = [{{ name = "program", path = "main.rs" }}]
            workspace = {{ exclude = ["client", "protocol"] }}
            profile.dev.debug = false
            patch.crates-io.ledgermq-protocol.path = "protocol"
            [dependencies]
            ledgermq-client = {{ path = "client", {options} }}
            tokio = "1"
            {dependencies}"#
        );
        std::fs::write(self.dir.join("Cargo.toml"), manifest).unwrap();
        std::fs::write(self.dir.join("main.rs"), source).unwrap();
        std::fs::copy(in_repository("Cargo.lock"), self.dir.join("Cargo.lock")).unwrap();
    }

    /// Prepares a command in the package's folder, with a target folder of its own.
    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(name);
        command.current_dir(&self.dir).env("CARGO_TARGET_DIR", self.dir.join("target"));
        command
    }

    /// Returns a line for each linked crate, with its name, its version and its features.
    fn crates(&self) -> String {
        run(self.command("cargo").args(["tree", "--edges", "normal", "--prefix", "none", "--format", "{p} ,{f},"]))
    }
}

/// The defaults must keep what the released client turned on in a program. Without the defaults,
/// the client must turn on no provider of rustls, and only the parts of tokio that it needs.
#[test]
fn the_packed_client_forces_nothing_but_its_defaults() {
    let package = Package::beside_the_packed_client("client-features");
    for file in ["client/README.md", "client/LICENSE", "protocol/LICENSE"] {
        assert!(std::fs::read_to_string(package.dir.join(file)).unwrap().contains("Apache License"), "{file}");
    }
    let features = [
        ("rustls", "tls12"),
        ("rustls", "ring"),
        ("tokio", "fs"),
        ("tokio", "process"),
        ("tokio", "rt-multi-thread"),
        ("tokio", "signal"),
    ];
    for (options, expected) in
        [("version = '*'", &features[..]), (WITH_TLS_ALONE, &features[..1]), (WITHOUT_DEFAULTS, &[])]
    {
        package.write(options, "", "fn main() {}");
        let crates = package.crates();
        let is_on = |(name, feature): &(&str, &str)| {
            crates.lines().any(|line| line.starts_with(&format!("{name} v")) && line.contains(&format!(",{feature},")))
        };
        assert_eq!(Vec::from_iter(features.into_iter().filter(is_on)), expected, "{options}");
    }
}

/// A program with either provider must reach a cluster over TLS, and its own use of rustls must not
/// panic.
#[test]
#[ignore = "release: compiles aws-lc"]
fn programs_with_either_provider_work() {
    let package = Package::beside_the_packed_client("client-programs");
    let cluster = Cluster::legacy(&["--nodes", "1", "--secure"]).start().unwrap();
    let user = User::read(&cluster.credentials()).unwrap();
    for (options, dependencies, source) in [
        ("version = '*'", "", include_str!("../client-programs/released.rs")),
        (WITH_TLS_ALONE, "rustls = '0.23'", include_str!("../client-programs/aws_lc.rs")),
    ] {
        package.write(options, dependencies, source);
        let arguments = [cluster.namesrv(), &cluster.authority(), &user.name, &user.password];
        run(package.command("cargo").args(["run", "--quiet", "--"]).args(arguments));
    }
}

/// Installs a Rust release from conda-forge, with the standard libraries of these further targets.
/// Returns the folder of its programs.
fn install_rust(version: &str, targets: &[&str]) -> PathBuf {
    let prefix = alone::build_dir().unwrap().join(format!("rust-{version}"));
    // An interrupted installation leaves no such file, and is repeated.
    let complete = prefix.join("complete");
    if !complete.try_exists().unwrap() {
        let _ = std::fs::remove_dir_all(&prefix);
        let mut install = Command::new("micromamba");
        install.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]).arg(&prefix);
        install.arg(format!("rust={version}"));
        run(install.args(targets.iter().map(|target| format!("rust-std-{target}={version}"))));
        std::fs::write(complete, "").unwrap();
    }
    prefix.join("bin")
}

/// Checks the client without `ring`, because its C code needs each system's own compiler.
fn check_client(package: &Package, rust: &Path, cargo_options: &[&str]) {
    let path = format!("{}:{}", rust.display(), std::env::var("PATH").unwrap());
    for options in [WITH_TLS_ALONE, WITHOUT_DEFAULTS] {
        package.write(options, "", "fn main() {}");
        let checked = program::run(package.command("cargo").env("PATH", &path).arg("check").args(cargo_options));
        let words = program::words(&checked.unwrap());
        assert!(!words.contains("warning"), "{words}");
    }
}

/// The client must compile with the oldest Rust that it names, and for macOS and Windows.
#[test]
#[ignore = "release: downloads two compilers, and the libraries of other systems"]
fn the_client_compiles_for_other_systems_and_its_oldest_rust() {
    const SYSTEMS: [&str; 2] = ["aarch64-apple-darwin", "x86_64-pc-windows-msvc"];
    /// A release for which conda-forge has the libraries of both systems.
    const RUST_OF_SYSTEMS: &str = "1.94.0";

    let manifest: toml::Table = std::fs::read_to_string(in_repository("client/Cargo.toml")).unwrap().parse().unwrap();
    let oldest = format!("{}.0", manifest["package"]["rust-version"].as_str().unwrap());
    let package = Package::beside_the_packed_client("client-systems");
    check_client(&package, &install_rust(&oldest, &[]), &[]);
    let rust = install_rust(RUST_OF_SYSTEMS, &SYSTEMS);
    for system in SYSTEMS {
        check_client(&package, &rust, &["--target", system]);
    }
}
