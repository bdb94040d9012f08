"""A row of a status page follows the title of its service."""

from __future__ import annotations

import pytest

from watchtower.config.document import as_content
from watchtower.config.masking import parsed
from watchtower.revisions.service_edits import with_services

FILE = """\
services:
  shop: {url: 'tcp://shop.test:1', title: Shop}
  blog: tcp://blog.test:1
  api: {url: 'tcp://api.test:1', title: API, group: all}
status_pages:
  one:
    title: One
    services:
      shop: Shop  # sells
      blog: blog
    headings: {Main: [Shop, blog]}
  own: {title: Two, services: {shop: Checkout, api: API}, groups: {all: API}}
"""


def _pages(text: str) -> dict:
    return as_content(parsed(text))["status_pages"]


@pytest.mark.parametrize(("name", "rows"), [("shop", ["New", "blog"]), ("blog", ["Shop", "New"])])
def test_a_row_and_its_heading_follow(name: str, rows: list[str]) -> None:
    text = with_services(FILE, {name: {"title": "New"}})
    pages = _pages(text)
    assert list(pages["one"]["services"].values()) == pages["one"]["headings"]["Main"] == rows
    assert pages["own"] == _pages(FILE)["own"]
    assert "# sells" in text


@pytest.mark.parametrize(
    ("name", "title"),
    [("api", "New"), ("shop", "blog"), ("shop", ""), ("shop", "Shop")],
    ids=["shared row", "would merge", "no title", "same title"],
)
def test_other_rows_stay(name: str, title: str) -> None:
    assert _pages(with_services(FILE, {name: {"title": title}})) == _pages(FILE)
