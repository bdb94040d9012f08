"""Builds the manual as a site: `sphinx-build -W -c docs . build/manual`.

The source folder is the repository, so that the README and the changelog are pages too, and links to source
files work. The pages contain no Sphinx markup: the navigation is made from the lists in docs/README.md.
"""

import re
from pathlib import Path

from sphinx.application import Sphinx

project = html_title = "watchtower"
extensions = ["myst_parser"]
root_doc = "docs/README"
include_patterns = ["*.md", "docs/**.md", "tests/**.md"]
# Without this, Sphinx walks through virtual environments.
exclude_patterns = [".*", "build", "dist"]

myst_heading_anchors = 4
# Options such as --json must keep their hyphens.
smartquotes = False
# Pygments has no lexer for HAProxy, and examples contain placeholders.
suppress_warnings = ["misc.highlighting_failure"]
highlight_language = "none"

html_theme = "furo"
html_static_path = ["site.css"]
html_css_files = ["site.css"]
html_search_scorer = str(Path(__file__).with_name("search.js"))
html_show_copyright = False
html_copy_source = False


def add_navigation(_app: Sphinx, name: str, source: list[str]) -> None:
    """Give the index a table of contents for each of its sections. Sphinx warns of a page that is in none."""
    if name != root_doc:
        return
    for section in source[0].split("\n## ")[1:]:
        caption = section.partition("\n")[0]
        links = re.findall(r"^- \[(.+?)\]\((\S+?)\.md\)", section, re.MULTILINE)
        entries = "".join(f"{title} <{page}>\n" for title, page in links)
        source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{entries}```\n"


def add_start_page(app: Sphinx, _error: Exception | None) -> None:
    """Redirect from the root of the site to the index."""
    redirect = f'<!doctype html><meta http-equiv="refresh" content="0; url={root_doc}.html">\n'
    Path(app.outdir, "index.html").write_text(redirect, encoding="utf-8")


def setup(app: Sphinx) -> None:
    """Register the two hooks."""
    app.connect("source-read", add_navigation)
    app.connect("build-finished", add_start_page)
