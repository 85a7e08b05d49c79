"""Builds the manual's site in WORK/site. scripts/site.sh runs this program."""

import argparse
import io
import json
import posixpath
import re
import shutil
import sys
from importlib import metadata
from pathlib import Path

import sphinx
from site_map import ROOT, find_sources, is_page, place_of
from site_pages import Pages
from site_search import sections_script
from sphinx.application import Sphinx
from sphinx.util.console import nocolor

HERE = Path(__file__).resolve().parent
STEMMERS = Path(sphinx.__file__).parent / "search/minified-js"

SETTINGS = {
    "project": "LedgerMQ",
    "extensions": ["myst_parser"],
    # GitHub changes no quotes or dashes, and knows none of MyST's own syntax.
    "smartquotes": False,
    "myst_enable_extensions": ["strikethrough"],
    "myst_disable_syntax": ["myst_line_comment", "myst_block_break", "myst_target", "myst_role"],
    # site_pages.py resolves the links, and builds the navigation without a toctree.
    "myst_all_links_external": True,
    "highlight_language": "text",
    "suppress_warnings": ["toc.not_included", "misc.highlighting_failure", "myst.strikethrough"],
    "templates_path": [str(HERE / "templates")],
    "html_static_path": [str(HERE / "static")],
    "html_theme": "furo",
    "html_title": "LedgerMQ manual",
    "html_favicon": str(ROOT / "cli/console/assets/icon.svg"),
    "html_css_files": ["manual.css"],
    "html_copy_source": False,
    "html_use_index": False,
    "html_sidebars": {
        "**": [f"sidebar/{name}.html" for name in ("brand", "search", "scroll-start", "navigation", "scroll-end")]
    },
}

# The files of Sphinx and Furo that the templates load. The others are left out of the site.
BORROWED = {"furo.css", "furo-extensions.css", "pygments.css", "furo.js", "icon.svg"}


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")


def generate(pages: Pages, work: Path) -> str:
    """Runs Sphinx, and returns its warnings."""
    for name, source in pages.sources.items():
        write(work / f"pages/{name}.md", (ROOT / source).read_text(encoding="utf-8"))
    searches = {f"{folder}search": "search.html" for folder in ("", "zh/")}
    settings = SETTINGS | {"html_additional_pages": searches}
    nocolor()
    warnings = io.StringIO()
    app = Sphinx(work / "pages", None, work / "site", work / "cache", "html", settings, status=None, warning=warnings)
    # Sphinx's search wants every word of a question on the page, and finds no word inside a Chinese sentence.
    app.builder.search = False
    pages.connect(app)
    app.build()
    pages.warn_of_gaps()
    return warnings.getvalue()


def without_source_map(path: Path) -> str:
    return re.sub(r"/[/*]# sourceMappingURL=.*", "", path.read_text(encoding="utf-8"))


def prune(site: Path) -> None:
    kept = BORROWED | {path.name for path in (HERE / "static").iterdir()}
    for path in [site / ".buildinfo", site / "objects.inv", *(site / "_static").rglob("*.*")]:
        if path.name not in kept:
            path.unlink()
        elif path.name in BORROWED:
            write(path, without_source_map(path))


def write_forwarders(pages: Pages, site: Path) -> None:
    """Makes the repository's paths work, which alerts and errors name. A web server answers each with its index."""
    template = (HERE / "templates/forward.html").read_text(encoding="utf-8")
    for source in pages.sources.values():
        if source.startswith("docs/"):
            page = template.format(root=posixpath.relpath(".", source), place=place_of(source))
            write(site / source / "index.html", page)


def licences(minisearch: Path) -> str:
    texts = [(HERE / "licences.txt").read_text(encoding="utf-8")]
    for package in ("furo", "sphinx", "snowballstemmer", "pygments", "accessible-pygments"):
        files = [file for file in metadata.files(package) or [] if file.name.startswith(("LICENSE", "COPYING"))]
        texts.append(f"== {package} {metadata.version(package)} ==\n\n{files[0].read_text(encoding='utf-8')}")
    version = json.loads((minisearch / "package.json").read_bytes())["version"]
    texts.append(f"== minisearch {version} ==\n\n{(minisearch / 'LICENSE.txt').read_text(encoding='utf-8')}")
    return "\n\n".join(texts)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--strict", action="store_true")
    parser.add_argument("minisearch", type=Path, help="the folder of the npm package")
    parser.add_argument("work", type=Path)
    arguments = parser.parse_args()
    site, sources = arguments.work / "site", find_sources()
    pages = Pages(sources)
    warnings = generate(pages, arguments.work)
    sys.stderr.write(warnings)
    prune(site)
    for source in sources:
        if not is_page(source):
            (site / place_of(source)).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(ROOT / source, site / place_of(source))
    write_forwarders(pages, site)
    stemmer = [(STEMMERS / f"{name}-stemmer.js").read_text(encoding="utf-8") for name in ("base", "english")]
    write(site / "_static/stemmer.js", "\n".join(stemmer))
    write(site / "_static/minisearch.js", without_source_map(arguments.minisearch / "dist/umd/index.js"))
    write(site / "_static/search-sections.js", sections_script(pages))
    write(site / "licences.txt", licences(arguments.minisearch))
    if arguments.strict and warnings:
        sys.exit("error: the site has warnings: mend the pages that they name")


if __name__ == "__main__":
    main()
