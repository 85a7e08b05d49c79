"""Says which files of the repository the site has, where they stand on it, and how its navigation lists them.

A *source* is a path from the repository's root. A *place* is a path from the site's root.
"""

import posixpath
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode

ROOT = Path(__file__).resolve().parents[2]
INDEX = "docs/README.md"
CHINESE_INDEX = "docs/zh/manual.md"

# A translation's place is that of its English page, below zh/. These two have other names than their English pages.
RENAMED = {CHINESE_INDEX: "zh/index.html", "docs/zh/README.md": "zh/repository/index.html"}

# Browsers show or save files of these kinds. Other files, such as LICENSE, get the suffix of plain text.
KNOWN_SUFFIXES = (".json", ".png", ".svg", ".txt", ".yaml", ".yml")


@dataclass
class Entry:
    """A row of a table in an index."""

    title: str
    source: str
    contents: str


@dataclass
class Group:
    """A `###` heading of an index. The rows directly below a `##` heading form a group without a title."""

    title: str
    entries: list[Entry] = field(default_factory=list)


@dataclass
class Part:
    """A `##` heading of an index."""

    title: str
    groups: list[Group]


def is_page(source: str) -> bool:
    return source.endswith(".md")


def place_of(source: str) -> str:
    if source in RENAMED:
        return RENAMED[source]
    place = source.removeprefix("docs/") if source.startswith("docs/") else f"repository/{source}"
    if is_page(source):
        folder, name = posixpath.split(place.removesuffix(".md"))
        return posixpath.join(folder, "index.html" if name == "README" else f"{name}.html")
    return place if place.endswith(KNOWN_SUFFIXES) else f"{place}.txt"


def target_of(source: str, link: str) -> tuple[str, str] | None:
    """Returns the source and the anchor that a link on a page names, or nothing for a web address."""
    parts = urlsplit(link)
    if parts.scheme or parts.netloc:
        return None
    path = posixpath.join(posixpath.dirname(source), unquote(parts.path)) if parts.path else source
    return posixpath.normpath(path), unquote(parts.fragment)


def is_file(source: str) -> bool:
    return not source.startswith(("../", "/")) and (ROOT / source).is_file()


def parse(source: str) -> SyntaxTreeNode:
    return SyntaxTreeNode(MarkdownIt().enable("table").parse((ROOT / source).read_text(encoding="utf-8")))


def text_of(node: SyntaxTreeNode) -> str:
    return "".join(leaf.content for leaf in node.walk() if leaf.type in ("text", "code_inline"))


def linked_files(source: str, node: SyntaxTreeNode) -> list[str]:
    targets = [target_of(source, str(link.attrs["href"])) for link in node.walk() if link.type == "link"]
    return [target[0] for target in targets if target and is_file(target[0])]


def find_sources() -> list[str]:
    """Returns the manual's pages, and each file that a chain of links leads to."""
    sources = {"README.md", "CHANGELOG.md", "LICENSE"}
    sources.update(path.relative_to(ROOT).as_posix() for path in (ROOT / "docs").rglob("*.md"))
    unread = list(filter(is_page, sources))
    while unread:
        page = unread.pop()
        found = set(linked_files(page, parse(page))) - sources
        sources |= found
        unread += filter(is_page, found)
    return sorted(sources)


def read_navigation(index: str) -> list[Part]:
    parts: list[Part] = []
    for node in parse(index).walk():
        if node.type == "heading" and node.tag == "h2":
            parts.append(Part(text_of(node), [Group("")]))
        elif node.type == "heading" and node.tag == "h3" and parts:
            parts[-1].groups.append(Group(text_of(node)))
        elif node.type == "tr" and parts:
            first, *others = node.children
            for page in filter(is_page, linked_files(index, first)[:1]):
                parts[-1].groups[-1].entries.append(Entry(text_of(first), page, " ".join(map(text_of, others))))
    for part in parts:
        part.groups = [group for group in part.groups if group.entries]
    return [part for part in parts if part.groups]


def entries_of(parts: list[Part]) -> list[Entry]:
    return [entry for part in parts for group in part.groups for entry in group.entries]
