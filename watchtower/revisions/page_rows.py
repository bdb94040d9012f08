"""Keeps the rows of status pages in step with the titles of their services, in a configuration as written.

Invariant: only a name that a row took from its service's title changes, and no rows merge or split.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from watchtower.config.document import as_keys
from watchtower.core.revisions.editing import SERVICES, STATUS_PAGES, ServiceKeys
from watchtower.core.revisions.service_keys import with_renamed_rows


def with_new_titles(content: dict[str, Any], edits: Mapping[str, ServiceKeys | None]) -> dict[str, Any]:
    """`content`, before these edits of services, with the rows that follow their new titles.

    A row keeps its name when a title is removed, because the name of a service is not for customers.
    """
    services, pages = content.get(SERVICES) or {}, content.get(STATUS_PAGES) or {}
    for name, keys in edits.items():
        title = (keys or {}).get("title")
        if name in services and isinstance(title, str) and title.strip():
            old = as_keys(services[name]).get("title") or name
            pages = {page: _retitled(one, name, old.strip(), title.strip()) for page, one in pages.items()}
    return content | {STATUS_PAGES: pages} if pages else content


def _retitled(page: dict[str, Any], service: str, old: str, new: str) -> dict[str, Any]:
    rows = page.get("services") or {}
    names = [one.strip() for one in (*rows.values(), *(page.get("groups") or {}).values())]
    if rows.get(service, "").strip() != old or names.count(old) > 1 or new in names:
        return page
    changed = {"services": rows | {service: new}}
    if headings := page.get("headings"):
        changed["headings"] = with_renamed_rows(headings, {old: new}, {*names, new} - {old})
    return page | changed
