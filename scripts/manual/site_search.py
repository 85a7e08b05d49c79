"""Cuts the pages into the sections that scripts/manual/static/search.js searches."""

import json

from docutils import nodes
from site_map import CHINESE_INDEX, INDEX, entries_of, place_of
from site_pages import Pages


def weight_of(source: str) -> float:
    """Most readers ask how to do something. Lists, internals and the changelog name the same words in passing."""
    if source in (INDEX, CHINESE_INDEX):
        return 0.3
    return 0.6 if source in ("CHANGELOG.md", "docs/commands.md") or source.startswith("docs/internals/") else 1


def text_of(section: nodes.section) -> str:
    """Returns the text below the heading, without the subsections."""
    blocks = [block for block in section.children[1:] if not isinstance(block, nodes.section | nodes.raw)]
    return " ".join(" ".join(block.astext() for block in blocks).split())


def sections_script(pages: Pages) -> str:
    """Returns a script, because a page that is opened as a file may not fetch JSON."""
    entries = [entry for navigation in pages.navigations.values() for entry in entries_of(navigation)]
    data = [
        {
            "place": place_of(source),
            "title": pages.title_of(source),
            "contents": ". ".join(f"{entry.title}. {entry.contents}" for entry in entries if entry.source == source),
            "weight": weight_of(source),
            "sections": [
                {"anchor": section["ids"][0], "heading": section[0].astext(), "text": text_of(section)}
                for section in document.findall(nodes.section)
            ],
        }
        for source, document in sorted(pages.documents.items())
    ]
    return f"const PAGES = {json.dumps(data, ensure_ascii=False, separators=(',', ':'))};\n"
