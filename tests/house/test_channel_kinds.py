"""The rules ask for a property of a channel, and not for its kind."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from support.repo.source import python_files, refuse, tree_of, where

QUESTIONS = ("is_pager", "is_switch", "is_alertmanager")
FIELDS = ("dead_mans_switch", "schema", "written_schema")
TABLES = ("PAGERS", "WEBHOOKS", "traits_of")
MAY_KNOW_THE_KIND = {
    "watchtower/core/schema/channel_kinds.py": "the table",
    "watchtower/core/settings.py Channel": "looks itself up in the table",
    "watchtower/core/settings.py Settings": "has released methods that name kinds",
    "watchtower/core/rules/channels.py with_switches": "finds out which channels are switches",
    "watchtower/core/rules/channels.py read_by_people": "guesses which may be switches",
    "watchtower/core/rules/channels.py misused_switches": "words a warning about switches",
    "watchtower/core/alerting/pagers.py _may_share_account": "compares the providers of two channels",
}


def questions_for_the_kind(path: Path) -> Iterator[str]:
    """The places in a file that read the kind of a channel, and may not."""
    for statement in tree_of(path).body:
        if f"{where(path)} {getattr(statement, 'name', '')}" in MAY_KNOW_THE_KIND:
            continue
        for node in ast.walk(statement):
            is_attribute = isinstance(node, ast.Attribute) and node.attr in QUESTIONS + FIELDS + TABLES
            is_name = isinstance(node, ast.Name) and node.id in TABLES
            if is_attribute or is_name:
                yield f"{where(path, node.lineno)}: {ast.unparse(node)}"


def test_no_rule_asks_for_the_kind_of_a_channel() -> None:
    files = python_files("watchtower/core", "watchtower/peer")
    rules = (path for path in files if where(path) not in MAY_KNOW_THE_KIND)
    refuse(
        (place for path in rules for place in questions_for_the_kind(path)),
        "a rule asks for the kind of a channel (ask its `traits`: see core/schema/channel_kinds.py)",
    )
