#!/usr/bin/env python3
"""Prints the licence texts of all third-party code that the program ledgermq links.

    scripts/notices.py [--target TUPLE] [WORKSPACE]

The texts come from the sources that cargo has fetched. Exit status 1 if a crate has no text, and
127 if Rust is missing. The shell gives 127 too, if Python is missing.
"""

import argparse
import html
import json
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

REPO = Path(__file__).resolve().parent.parent

LICENCE_FILE = re.compile(r"licen[cs]e|^copying|^copyright|^notice", re.IGNORECASE)
SOURCE_SUFFIXES = {".rs", ".c", ".h", ".toml", ".json", ".yml", ".py", ".sh"}
UNLINKED_FOLDERS = {".github", "benches", "examples", "tests"}

# The crates that bundle C or C++, with the project inside and the texts of the linked parts. A search
# would also find the GPL, which covers only tools, or is the choice that LedgerMQ does not take.
NATIVE = {
    "librocksdb-sys": (
        "RocksDB, under its Apache-2.0 option, with parts of LevelDB and xxHash",
        ["rocksdb/LICENSE.Apache", "rocksdb/LICENSE.leveldb", "rocksdb/util/xxhash.h", "rocksdb/util/xxph3.h"],
    ),
    "lz4-sys": ("LZ4", ["LICENSE", "liblz4/lib/LICENSE"]),
    "tikv-jemalloc-sys": ("jemalloc", ["LICENSE-APACHE", "LICENSE-MIT", "jemalloc/COPYING"]),
    "ring": (
        "parts of BoringSSL, fiat-crypto and once_cell",
        [
            "LICENSE",
            "LICENSE-BoringSSL",
            "LICENSE-other-bits",
            "third_party/fiat/LICENSE",
            "src/polyfill/once_cell/LICENSE-MIT",
        ],
    ),
}

# Crates that are published without a text, with a crate of the same repository that has it.
SIBLINGS = {"tonic-prost": "tonic"}

ROCKETMQ = """Apache RocketMQ's gRPC protocol (rocketmq-apis)
    Licence: Apache-2.0
    The program's gRPC messages are a rewritten form of this protocol's definitions.
    Apache RocketMQ, Copyright 2016-2022 The Apache Software Foundation.
    This product includes software developed at The Apache Software Foundation."""


class NoticeError(Exception):
    """The notices would be incomplete."""

    exit_status = 1


class ToolError(NoticeError):
    """This machine has no Rust."""

    exit_status = 127


@dataclass(frozen=True)
class Crate:
    name: str
    version: str
    licence: str
    authors: list[str]
    repository: str
    folder: Path
    has_native_code: bool


def run(workspace: Path, *command: str) -> str:
    try:
        return subprocess.run(command, cwd=workspace, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout
    except OSError as error:
        raise ToolError(f"the notices need Rust: {error}") from error
    except subprocess.CalledProcessError as error:
        raise NoticeError(f"the notices need the sources of the crates: {error}") from error


def linked_crates(workspace: Path, target: str | None) -> list[Crate]:
    """Asks `cargo tree`, because `cargo metadata` also counts the features that only tests turn on."""
    tree = "cargo tree --locked --package ledgermq --edges normal,no-proc-macro --prefix none --color never"
    target = target or run(workspace, "rustc", "--print", "host-tuple").strip()
    linked = {tuple(line.split()[:2]) for line in run(workspace, *tree.split(), "--target", target).splitlines()}
    metadata = json.loads(
        run(workspace, "cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", target)
    )
    return [
        Crate(
            name=package["name"],
            version=package["version"],
            licence=package["license"] or "see its text",
            authors=package["authors"],
            repository=package["repository"] or "",
            folder=Path(package["manifest_path"]).parent,
            has_native_code=package["links"] is not None,
        )
        for package in sorted(metadata["packages"], key=lambda package: (package["name"], package["version"]))
        if (package["name"], "v" + package["version"]) in linked and package["id"] not in metadata["workspace_members"]
    ]


def read_licence(path: Path) -> str:
    """Returns a file's text. Of a C header, it returns only the comment with the licence."""
    try:
        text = path.read_text(encoding="utf-8", errors="replace")
    except OSError as error:
        raise NoticeError(f"{error}: correct NATIVE in scripts/notices.py") from error
    if path.suffix != ".h":
        return text
    for comment in re.finditer(r"/\*.*?\*/", text, re.DOTALL):
        if "Redistribution" in comment[0]:
            return comment[0]
    raise NoticeError(f"{path} has no licence comment: correct NATIVE in scripts/notices.py")


def licence_files(folder: Path) -> list[Path]:
    return sorted(
        path
        for path in folder.rglob("*")
        if LICENCE_FILE.search(path.name)
        and path.suffix not in SOURCE_SUFFIXES
        and UNLINKED_FOLDERS.isdisjoint(path.relative_to(folder).parts)
        and path.is_file()
        and path.stat().st_size > 0
    )


def offers_apache(licence: str) -> bool:
    """Whether Apache-2.0 alone is a choice. Its text, unlike MIT's, names no copyright holder."""
    return " AND " not in licence and "Apache-2.0" in re.split(r"\s*/\s*| OR ", licence)


def licence_texts(crate: Crate, crates: list[Crate]) -> list[str]:
    if crate.name in NATIVE:
        return [read_licence(crate.folder / file) for file in NATIVE[crate.name][1]]
    if crate.has_native_code:
        raise NoticeError(f"{crate.name} links native code: add its texts to NATIVE in scripts/notices.py")
    files = licence_files(crate.folder)
    texts = [read_licence(file) for file in files]
    # A text in a subfolder covers only that subfolder, and a NOTICE file grants nothing.
    if any(file.parent == crate.folder and not file.name.upper().startswith("NOTICE") for file in files):
        return texts
    if offers_apache(crate.licence):
        return [read_licence(REPO / "LICENSE"), *texts]
    for sibling in crates:
        if sibling.name == SIBLINGS.get(crate.name) and sibling.licence == crate.licence:
            return licence_texts(sibling, crates) + texts
    raise NoticeError(
        f"{crate.name} {crate.version} has no licence text: replace the crate, "
        "or name a crate with its text in SIBLINGS in scripts/notices.py"
    )


def describe(crate: Crate) -> str:
    facts = {
        "Licence": crate.licence,
        "Bundles": NATIVE[crate.name][0] if crate.name in NATIVE else "",
        "Authors": ", ".join(crate.authors),
        "Source": crate.repository,
    }
    return "\n    ".join([f"{crate.name} {crate.version}", *(f"{key}: {fact}" for key, fact in facts.items() if fact)])


def standard_library_texts(workspace: Path) -> list[str]:
    """A toolchain from rustup also has the notices of the standard library's own dependencies."""
    texts = [read_licence(REPO / "LICENSE")]
    page = Path(run(workspace, "rustc", "--print", "sysroot").strip()) / "share/doc/rust/COPYRIGHT-library.html"
    if page.is_file():
        lines = html.unescape(re.sub(r"<[^>]*>", "", page.read_text(encoding="utf-8"))).splitlines()
        texts.append("\n".join(line.strip() for line in lines if line.strip()))
    return texts


def notices(workspace: Path, target: str | None) -> str:
    crates = linked_crates(workspace, target)
    parts = [(describe(crate), licence_texts(crate, crates)) for crate in crates]
    parts.append((ROCKETMQ, [read_licence(REPO / "LICENSE")]))
    parts.append(("The Rust standard library\n    Licence: MIT OR Apache-2.0", standard_library_texts(workspace)))

    # Most crates share a few texts, so each text is printed once, under a number.
    numbers: dict[str, int] = {}
    entries, appendix = [], []
    for description, texts in parts:
        cited = set()
        for text in texts:
            words = " ".join(text.split())
            if words not in numbers:
                numbers[words] = len(numbers) + 1
                appendix.append(f"{'=' * 30} Text {numbers[words]} {'=' * 30}\n\n{text.rstrip()}")
            cited.add(numbers[words])
        entries.append(f"{description}\n    Texts: {', '.join(map(str, sorted(cited)))}")
    title = "LedgerMQ contains the following third-party software. The numbered licence texts follow the list."
    return "\n\n".join([title, *entries, *appendix]) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("workspace", nargs="?", type=Path, default=REPO, help="the folder of the Cargo workspace")
    parser.add_argument("--target", metavar="TUPLE", help="Rust's name of the program's platform (this machine's)")
    options = parser.parse_args()
    try:
        sys.stdout.buffer.write(notices(options.workspace, options.target).encode())
    except NoticeError as error:
        print(f"error: {error}", file=sys.stderr)
        sys.exit(error.exit_status)


if __name__ == "__main__":
    main()
