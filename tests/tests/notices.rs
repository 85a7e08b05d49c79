//! Tests of the third-party notices that the packages and the image carry.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::repository::in_repository;

fn notices(workspace: &Path) -> Result<String, String> {
    text_of(Command::new(in_repository("scripts/notices.py")).arg(workspace).output().unwrap())
}

/// Returns a program's output, or its errors if it failed.
fn text_of(output: Output) -> Result<String, String> {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Returns the licence texts that the entry with this start cites.
fn cited(notices: &str, start: &str) -> String {
    let entry = notices.split("\n\n").find(|entry| entry.starts_with(start)).unwrap_or_else(|| panic!("no {start}"));
    let text = |number: &str| {
        let (_, rest) = notices.split_once(&format!("= Text {number} =")).unwrap();
        rest.split("= Text ").next().unwrap()
    };
    entry.rsplit_once("Texts: ").unwrap().1.split(", ").map(text).collect()
}

/// Returns the notices of a program with one dependency, which has these manifest lines and files.
fn notices_with(manifest_lines: &str, files: &[(&str, &str)]) -> Result<String, String> {
    let dir = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    let package = |name: &str| format!("[package]\nname = '{name}'\nversion = '1.0.0'\nedition = '2024'\n");
    write("program/Cargo.toml", &(package("ledgermq") + "[workspace]\n[dependencies]\nsample.path = '../sample'"));
    write("program/src/main.rs", "");
    write("sample/Cargo.toml", &(package("sample") + manifest_lines));
    write("sample/src/lib.rs", "");
    for (path, text) in files {
        write(&format!("sample/{path}"), text);
    }
    let workspace = dir.path().join("program");
    let mut lock = Command::new("cargo");
    text_of(lock.args(["generate-lockfile", "--offline"]).current_dir(&workspace).output().unwrap()).unwrap();
    notices(&workspace)
}

/// Every linked crate must have a text, and so must the C and C++ projects inside the crates.
#[test]
fn the_notices_cover_what_the_program_links() {
    let notices = notices(&in_repository("")).unwrap();
    for (entry, words) in [
        ("tokio ", "Tokio Contributors"),
        ("librocksdb-sys ", "The LevelDB Authors"),
        ("librocksdb-sys ", "Yann Collet"),
        ("lz4-sys ", "Yann Collet"),
        ("tikv-jemalloc-sys ", "Jason Evans"),
        ("ring ", "Brian Smith"),
        ("Apache RocketMQ", "Apache License"),
        ("The Rust standard library", "Apache License"),
    ] {
        assert!(cited(&notices, entry).contains(words), "the texts of {entry} lack `{words}`");
    }
    for unlinked in ["proptest ", "bindgen ", "ledgermq"] {
        assert!(!notices.lines().any(|line| line.starts_with(unlinked)), "{unlinked} is listed");
    }
}

#[test]
fn a_crate_without_a_licence_text_fails_the_notices() {
    let own = notices_with("license = 'MIT'", &[("LICENSE-MIT", "the sample's terms")]).unwrap();
    assert!(cited(&own, "sample 1.0.0").contains("the sample's terms"));
    let standard = notices_with("license = 'MIT OR Apache-2.0'", &[]).unwrap();
    assert!(cited(&standard, "sample 1.0.0").contains("Apache License"));

    let other_files = [("LICENSE", ""), ("NOTICE", "a name"), ("vendor/LICENSE", "other terms")];
    for (licence, files) in [("MIT", &[][..]), ("MIT", &other_files), ("MIT AND Apache-2.0", &[])] {
        let error = notices_with(&format!("license = '{licence}'"), files).unwrap_err();
        assert!(error.contains("sample 1.0.0 has no licence text"), "{error}");
    }
}

/// A crate's own licence says nothing about the C library that it bundles.
#[test]
fn unknown_native_code_fails_the_notices() {
    let error = notices_with("license = 'MIT'\nlinks = 'z'", &[("LICENSE", "terms"), ("build.rs", "")]).unwrap_err();
    assert!(error.contains("sample links native code"), "{error}");
}

/// The image must carry the notices, and on Debian the copyright files of its system libraries.
#[test]
fn the_image_carries_its_licences() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = Command::new(in_repository("docker/files.sh"));
    text_of(files.arg("/bin/sh").arg(dir.path()).output().unwrap()).unwrap();
    let read = |path: &str| fs::read_to_string(dir.path().join("files/usr/share").join(path)).unwrap();
    assert!(read("doc/ledgermq/LICENSE").contains("Apache License"));
    assert!(cited(&read("doc/ledgermq/THIRD-PARTY-NOTICES"), "librocksdb-sys ").contains("LevelDB"));
    if Path::new("/etc/debian_version").is_file() {
        assert!(read("doc/ledgermq/SYSTEM-LIBRARIES").contains("source package glibc"));
        assert!(read("../../etc/ssl/certs/ca-certificates.crt").contains("BEGIN CERTIFICATE"));
        assert!(read("doc/libc6/copyright").contains("Free Software Foundation"));
        assert!(read("common-licenses/LGPL-2.1").contains("LESSER GENERAL PUBLIC LICENSE"));
    }
}

/// The releases made an image of an existing program on machines without Rust.
#[test]
fn an_image_without_notices_is_made_with_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = Command::new(in_repository("docker/files.sh"));
    // The path holds the system's programs, except cargo.
    let programs = tempfile::tempdir().unwrap();
    for entry in ["/usr/bin", "/bin"].into_iter().flat_map(|folder| fs::read_dir(folder).unwrap()) {
        let entry = entry.unwrap();
        let link = programs.path().join(entry.file_name());
        if entry.file_name() != "cargo" && !link.is_symlink() {
            std::os::unix::fs::symlink(entry.path(), link).unwrap();
        }
    }
    let output = files.arg("/bin/sh").arg(dir.path()).env("PATH", programs.path()).output().unwrap();
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && warnings.contains("add the output of scripts/notices.py"), "{warnings}");
    assert!(dir.path().join("files/usr/local/bin/ledgermq").try_exists().unwrap());
    assert!(!dir.path().join("files/usr/share/doc/ledgermq/THIRD-PARTY-NOTICES").try_exists().unwrap());
}

#[test]
fn a_failure_of_cargo_fails_the_image() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = Command::new(in_repository("docker/files.sh"));
    let error = text_of(files.arg("/bin/sh").arg(dir.path()).env("RUSTC", "/nonexistent").output().unwrap());
    assert!(error.unwrap_err().contains("the notices need the sources of the crates"));
}
