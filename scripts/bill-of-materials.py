#!/usr/bin/env python3
"""Prints the bill of materials of the program and its image, as CycloneDX 1.6 JSON.

    scripts/bill-of-materials.py [--target TUPLE] FILES

FILES is the image's root, as docker/files.sh makes it. The crates are those of the third-party notices.
The tools that read Cargo.lock would also list the crates of the tests.
"""

import argparse
import hashlib
import json
import os
import re
import sys
import tomllib
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import quote

from notices import REPO, Crate, NoticeError, linked_crates

Component = dict[str, object]

# The C and C++ libraries that are compiled into the program, with their licences, by the crate that
# bundles them. Advisories name the library, not the crate.
BUNDLED = {
    "librocksdb-sys": ("rocksdb", "Apache-2.0"),
    "lz4-sys": ("lz4", "BSD-2-Clause"),
    "tikv-jemalloc-sys": ("jemalloc", "BSD-2-Clause"),
}

COMPILER_NOTE = re.compile(rb"GCC: \([^)]*\) (\d+\.\d+\.\d+)")
SYSTEM_LIBRARY = re.compile(r": package (?P<name>\S+), source package (?P<source>\S+) (?P<version>\S+)$", re.MULTILINE)


def component(kind: str, name: str, version: str, licence: str | None = None) -> Component:
    """Describes a library. `kind` is the part of its package URL before the name."""
    url = f"pkg:{kind}/{quote(name, safe='')}@{quote(version, safe='')}"
    described: Component = {"type": "library", "bom-ref": url, "name": name, "version": version, "purl": url}
    if licence:
        described["licenses"] = [{"expression": licence}]
    return described


def sha256(digest: str) -> list[dict[str, str]]:
    return [{"alg": "SHA-256", "content": digest}]


def crate_components(crates: list[Crate]) -> list[Component]:
    locked = tomllib.loads((REPO / "Cargo.lock").read_text(encoding="utf-8"))["package"]
    checksums = {(package["name"], package["version"]): package.get("checksum") for package in locked}
    components = []
    for crate in crates:
        # Old manifests write "MIT/Apache-2.0".
        described = component("cargo", crate.name, crate.version, re.sub(r"\s*/\s*", " OR ", crate.licence))
        if checksum := checksums[crate.name, crate.version]:
            described["hashes"] = sha256(checksum)
        components.append(described)
        if crate.name in BUNDLED:
            components.append(bundled_component(crate))
    return components


def bundled_component(crate: Crate) -> Component:
    """Such a crate has the library's version behind a plus sign, as in 1.11.1+lz4-1.10.0."""
    name, licence = BUNDLED[crate.name]
    version = re.search(r"\+.*?(\d+\.\d+\.\d+)", crate.version)
    if not version:
        raise NoticeError(f"{crate.name} {crate.version} names no version of {name}: correct {Path(__file__).name}")
    return component("generic", name, version[1], licence)


def cpp_library(executable: bytes) -> Component:
    """The program holds its compiler's C++ library. An older GCC may have built the system's start-up code."""
    versions = [found.decode() for found in COMPILER_NOTE.findall(executable)]
    if not versions:
        raise NoticeError("the program names no version of GCC: pack a program that scripts/release.sh has built")
    newest = max(versions, key=lambda version: int(version.split(".")[0]))
    return component("generic", "libstdc++", newest, "GPL-3.0-or-later WITH GCC-exception-3.1")


def system_components(files: Path) -> list[Component]:
    """Lists the Debian packages whose libraries the image holds. The package and the tarball use the machine's."""
    listing = (files / "usr/share/doc/ledgermq/SYSTEM-LIBRARIES").read_text(encoding="utf-8")
    sources = sorted({(match["source"], match["version"]) for match in SYSTEM_LIBRARY.finditer(listing)})
    return [{**component("deb/debian", *source), "description": "Only in the image"} for source in sources]


def bill(files: Path, target: str | None) -> Component:
    version = tomllib.loads((REPO / "Cargo.toml").read_text(encoding="utf-8"))["workspace"]["package"]["version"]
    program = component("generic", "ledgermq", version, "Apache-2.0")
    program["type"] = "application"
    executable = (files / "usr/local/bin/ledgermq").read_bytes()
    program["hashes"] = sha256(hashlib.sha256(executable).hexdigest())
    components = [*crate_components(linked_crates(REPO, target)), cpp_library(executable), *system_components(files)]
    epoch = os.environ.get("SOURCE_DATE_EPOCH")
    time = datetime.fromtimestamp(int(epoch), UTC) if epoch else datetime.now(UTC)
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"timestamp": time.isoformat(timespec="seconds"), "component": program},
        "components": components,
        "dependencies": [{"ref": program["bom-ref"], "dependsOn": [each["bom-ref"] for each in components]}],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("files", type=Path, metavar="FILES", help="the root of the image")
    parser.add_argument("--target", metavar="TUPLE", help="Rust's name of the program's platform (this machine's)")
    options = parser.parse_args()
    try:
        print(json.dumps(bill(options.files, options.target), indent=1))
    except (NoticeError, OSError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
