"""Makes Sphinx treat a page as GitHub does, and gives the templates the page's language and navigation."""

import posixpath
import re
from collections import Counter
from typing import Any
from urllib.parse import quote

from docutils import nodes
from site_map import CHINESE_INDEX, INDEX, ROOT, entries_of, is_file, is_page, place_of, read_navigation, target_of
from sphinx.application import Sphinx
from sphinx.util import logging

log = logging.getLogger(__name__)

# The words of the templates and of the theme. Sphinx itself knows only one language for a whole site.
CHINESE = {
    "LedgerMQ manual": "LedgerMQ 手册",
    "Search": "搜索",
    "On this page": "本页目录",
    "Back to top": "返回顶部",
    "Skip to content": "跳到正文",
    "Licences": "许可证",
    "The search needs JavaScript.": "搜索需要启用 JavaScript。",
    "The best matches:": "最相关的页面：",
    "No page has these words. Try other words.": "没有页面包含这些词。大部分页面只有英文版，请试试英文关键词。",
}

# A browser shows a line break as a space, but Chinese has no space between its words.
BREAK_IN_CHINESE = re.compile(r"(?<=[\u3000-\u9fff\uff00-\uffef])\n(?=[\u3000-\u9fff\uff00-\uffef])")


def name_of(source: str) -> str:
    """Returns Sphinx's name for a page."""
    return place_of(source).removesuffix(".html")


def is_chinese(name: str) -> bool:
    return name.startswith("zh/")


def set_anchors(document: nodes.document) -> set[str]:
    """Gives each section GitHub's anchor. Those of docutils lack Chinese, underscores and leading digits."""
    uses: Counter[str] = Counter()
    anchors = set()
    for section in document.findall(nodes.section):
        words = re.sub(r"[^\w\- ]", "", section[0].astext().lower()).replace(" ", "-")
        anchor = f"{words}-{uses[words]}" if uses[words] else words
        uses[words] += 1
        section["ids"] = [anchor]
        anchors.add(anchor)
    return anchors


def tidy_text(document: nodes.document) -> None:
    for raw in list(document.findall(nodes.raw)):
        if not re.sub(r"<!--.*?-->", "", raw.astext(), flags=re.DOTALL).strip():
            raw.parent.remove(raw)
    for paragraph in document.findall(nodes.paragraph):
        texts = list(paragraph.findall(nodes.Text))
        for before, text, after in zip(texts, texts[1:], texts[2:], strict=False):
            if text == "\n" and BREAK_IN_CHINESE.search(f"{before[-1:]}\n{after[:1]}"):
                text.parent.replace(text, nodes.Text(""))


class Pages:
    """The handlers of Sphinx's events, and what they have learnt about the pages."""

    def __init__(self, sources: list[str]) -> None:
        self.sources = {name_of(source): source for source in sources if is_page(source)}
        self.navigations = {index: read_navigation(index) for index in (INDEX, CHINESE_INDEX)}
        self.documents: dict[str, nodes.document] = {}
        self.anchors: dict[str, set[str]] = {}
        self.links: list[tuple[str, str, str]] = []

    def connect(self, app: Sphinx) -> None:
        # Sphinx collects headings and pictures at priority 500.
        app.connect("doctree-read", self.adapt, priority=100)
        app.connect("html-page-context", self.fill_template, priority=900)

    def adapt(self, app: Sphinx, document: nodes.document) -> None:
        source = self.sources[app.env.docname]
        self.anchors[source] = set_anchors(document)
        tidy_text(document)
        for link in document.findall(nodes.reference):
            if target := target_of(source, link.get("refuri", "")):
                self.links.append((source, *target))
                path = posixpath.relpath(place_of(target[0]), posixpath.dirname(place_of(source)) or ".")
                link["refuri"] = quote(path) + (f"#{quote(target[1])}" if target[1] else "")
                link["internal"] = True
        for picture in document.findall(nodes.image):
            if target := target_of(source, picture["uri"]):
                picture["uri"] = "/" + posixpath.relpath(ROOT / target[0], app.srcdir)
            else:
                log.warning(f"{source}: the site loads nothing from outside: put {picture['uri']} into docs/")
        self.documents[source] = document.deepcopy()

    def title_of(self, source: str) -> str:
        title = self.documents[source].next_node(nodes.title)
        return str(title.astext()) if title else source

    def warn_of_gaps(self) -> None:
        for source, target, anchor in self.links:
            if not is_file(target):
                log.warning(f"{source}: a link names {target}, which is no file")
            elif anchor and anchor not in self.anchors.get(target, ()):
                log.warning(f"{source}: a link names #{anchor}, which is no heading of {target}")
        listed = {entry.source for entry in entries_of(self.navigations[INDEX])}
        for name, source in self.sources.items():
            if source.startswith("docs/") and source not in listed and name != "index" and not is_chinese(name):
                log.warning(f"{source}: add the page to a table of docs/README.md")

    def fill_template(self, _app: Sphinx, name: str, _template: str, context: dict[str, Any], _tree: object) -> None:
        context.update(navigation=self.navigations[INDEX], name_of=name_of, source=self.sources.get(name), folder="")
        if is_chinese(name):
            context.update(navigation=self.navigations[CHINESE_INDEX], language="zh-CN", folder="zh/")
            context["_"] = context["gettext"] = lambda words: CHINESE.get(words, words)
            context.update(docstitle=CHINESE[context["docstitle"]], master_doc="zh/index")
        twin, start = (name.removeprefix("zh/"), "index") if is_chinese(name) else (f"zh/{name}", "zh/index")
        context["translation"] = twin if twin in self.sources else start
