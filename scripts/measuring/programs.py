"""Builds or downloads the servers and the load generator, into the cache folders of the other scripts."""

import argparse
import hashlib
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path

import clusters

# The cargo profile of the packages.
PROFILE = "packaged"

NATS_VERSION = "2.15.3"
ROCKETMQ_PROJECT = "tests/rocketmq-proxy"


def build_folder(name: str) -> Path:
    return Path(os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/ledgermq/target")) / name


@cache
def maven_build(project: str, name: str, *options: str) -> Path:
    """Builds the Maven project in a folder of the repository, and returns the folder of the build."""
    build = build_folder(name)
    maven = ["mvn", "--batch-mode", "--quiet", "--file", f"{clusters.REPO / project}/pom.xml", f"-Dpeers.build={build}"]
    subprocess.run([*maven, *options, "process-classes"], check=True, stdout=sys.stderr)
    return build


def shell(script: str) -> str:
    """Runs commands with the functions of the shell scripts, and returns their output."""
    prelude = "set -e; . scripts/lib/setup.sh; . scripts/lib/release.sh"
    done = subprocess.run(
        ["bash", "-c", f"{prelude}; {script}"], cwd=clusters.REPO, stdout=subprocess.PIPE, check=False
    )
    if done.returncode != 0:
        sys.exit("error: a build has failed; its output is above")
    return os.fsdecode(done.stdout).strip()


def executable(text: str) -> Path:
    """Checks an option that names a program."""
    if not (found := shutil.which(os.path.abspath(text)) or shutil.which(text)):
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return Path(found)


@cache
def current_ledgermq() -> Path:
    build = f"setup_build >&2; cargo build --locked --profile {PROFILE} -p ledgermq"
    return Path(shell(f'{build}; say "$CARGO_TARGET_DIR/{PROFILE}/ledgermq"'))


@cache
def system_tests() -> Path:
    """Builds the tests and their clients as scripts/drills.sh does, and returns the executable of tests/tests."""
    build = "set +e -o pipefail; . scripts/lib/suite.sh; . scripts/lib/runs.sh; begin_run >&2"
    listing = shell(f'{build}; cargo nextest list "${{everything[@]}}" --list-type binaries-only --message-format json')
    return Path(json.loads(listing)["rust-binaries"]["ledgermq-tests::system"]["binary-path"])


def released_ledgermq() -> Path:
    return Path(shell('setup_build >&2; release_program "$RELEASED_COMMIT" release'))


def current_profile() -> str:
    """Describes the settings with which `current_ledgermq` builds."""
    prefixes = ("RUSTFLAGS", "CARGO_PROFILE_RELEASE_", "CARGO_PROFILE_PACKAGED_")
    overrides = [f"`{name}={value}`" for name, value in sorted(os.environ.items()) if name.startswith(prefixes)]
    return ", ".join([f"`{PROFILE}`", *overrides])


def checksum(program: Path) -> str:
    with program.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def version(program: Path) -> str:
    return subprocess.check_output([program, "--version"], text=True).split()[1]


def is_optimised(program: Path) -> bool:
    with tempfile.TemporaryDirectory() as empty:
        # The bench warns about its build before it finds that the folder holds no cluster.
        bench = [str(program), "bench", "produce", "--dir", empty]
        done = subprocess.run(bench, env={}, capture_output=True, text=True, check=False)
    return "not optimised" not in done.stdout + done.stderr


def bare_server() -> Path:
    program = build_folder("compare-bare")
    program.parent.mkdir(parents=True, exist_ok=True)
    shell(f"rustc --edition 2024 -O -o {shlex.quote(str(program))} tests/compare/bare.rs")
    return program


def slow_syncs() -> Path:
    require_commands("cc")
    library, source = build_folder("slow_syncs.so"), clusters.REPO / "tests/compare/slow_syncs.c"
    library.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cc", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, source], check=True)
    return library


def nats_server() -> Path:
    folder = Path(shell('say "$LEDGERMQ_TOOLS"')).resolve() / f"nats-server-{NATS_VERSION}"
    if not (folder / "nats-server").exists():
        require_commands("go")
        install = ["go", "install", f"github.com/nats-io/nats-server/v2@v{NATS_VERSION}"]
        subprocess.run(install, env=os.environ | {"GOBIN": str(folder)}, check=True)
    return folder / "nats-server"


@cache
def rocketmq() -> Path:
    build = maven_build(ROCKETMQ_PROJECT, "rocketmq-proxy")
    source = clusters.REPO / ROCKETMQ_PROJECT / "bind.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", build / "bind.so", source], check=True)
    return build


def kafka() -> Path:
    return built_once("compare-kafka", "tests/compare/kafka")


def generator() -> Path:
    return built_once("compare-generator", "tests/compare/generator", "tests/grpc/bench/src")


def built_once(name: str, project: str, *other_sources: str) -> Path:
    """Builds a Maven project unless its sources are unchanged. Even an idle Maven would delay a short run by seconds."""
    paths = (path for folder in (project, *other_sources) for path in (clusters.REPO / folder).rglob("*"))
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sorted(paths) if path.is_file())).hexdigest()
    stamp = build_folder(name) / "stamp"
    if not stamp.exists() or stamp.read_text() != digest:
        # Maven would leave an earlier version of a library on the class path.
        shutil.rmtree(stamp.parent, ignore_errors=True)
        maven_build(project, name)
        stamp.write_text(digest)
    return stamp.parent


def jar_version(build: Path, artifact: str) -> str:
    """Returns the version of a library in a Maven build."""
    jars = list(build.glob(f"lib/{artifact}-[0-9]*.jar"))
    if len(jars) != 1:
        sys.exit(f"error: {build} has {len(jars)} versions of {artifact}: delete that folder, and run again")
    return jars[0].stem.removeprefix(f"{artifact}-")


def require_commands(*commands: str) -> None:
    if missing := [command for command in commands if not shutil.which(command)]:
        sys.exit(f"error: these commands are missing: {', '.join(missing)}; scripts/test.sh installs them on Debian")
