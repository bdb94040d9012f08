"""Which channels learn of a revision. The rollout's timing is shown in tests/scenarios/revisions."""

from __future__ import annotations

import pytest
from scenarios.world import configured
from support.core.builders import PEERS

from watchtower.core.rollout import channels_to_notify

FILE = """\
notify:
  chat: json://chat.example
  pager: json://pager.example
  boss: json://boss.example
  day: json://day.example
  spare: json://spare.example
escalation:
  oncall: [{notify: pager}, {after: 10m, notify: boss}]
routes:
  - {match: {team: shop}, notify: oncall}
  - {match: {team: wiki}, notify: day, active: [mon-fri 09:00-17:00 UTC]}
services:
  shop: {url: "https://shop.example", labels: {team: shop}}
  wiki: {url: "https://wiki.example", labels: {team: wiki}}
  blog: {url: "https://blog.example", interval: 30s}
"""


@pytest.mark.parametrize(
    ("old", "new", "notified"),
    [
        ("30s", "20s", ""),
        ("  blog:", "  news:", ""),
        ("interval: 30s", "enabled: false", ""),
        ("escalation:", "  more: json://more.example\nescalation:", ""),
        ("pager.example", "other.example", "pager"),
        ("  spare: json://spare.example\n", "", "spare"),
        ("notify:\n", "notify:\n  first: json://first.example\n", "chat day"),
        ("interval: 30s", "alert: []", "chat"),
        ("interval: 30s", "alert: [chat]", ""),
        ("interval: 30s", "alert: [chat, spare]", "chat"),
        ("interval: 30s", "labels: {team: shop}", "chat"),
        ("10m", "50m", "pager boss"),
        ("17:00", "10:00", "chat day"),
    ],
)
def test_the_old_recipients_are_notified(old: str, new: str, notified: str) -> None:
    """Only those whom the edit concerns."""
    assert old in FILE
    before, after = (configured(text, "a", PEERS, "h") for text in (FILE, FILE.replace(old, new)))
    assert channels_to_notify(before, after) == tuple(notified.split())


@pytest.mark.parametrize("name", ["s0", "s1", "s2"])
def test_services_that_differ_only_in_their_name(name: str) -> None:
    """One of them is compared for all, unless a route tells them apart."""
    text = FILE + "".join(f"  s{number}: https://blog.example\n" for number in range(3))
    routed = text.replace("routes:\n", f"routes:\n  - {{match: {{service: {name}}}, notify: spare}}\n")
    assert channels_to_notify(*(configured(one, "a", PEERS, "h") for one in (text, routed))) == ("chat",)
