"""Which tokens of a revision a peer still accepts after its local file was edited."""

from __future__ import annotations

from pathlib import Path

import pytest

from watchtower.cluster.storage.revisions import Current
from watchtower.core.settings import Settings
from watchtower.revisions.host_file import HostFile

JANE = "    jane: {scope: admin, token: jane-0123456789abcdef}\n"
CI = "    ci:\n      scope: admin\n      token: ${file:ci}\n"
BOB = "    bob: {scope: read, token: bob-0123456789abcdef}\n"
SERVICES = "services:\n  db: tcp://127.0.0.1:5\n"
LOCAL = f"http:\n  tokens:\n{JANE}{CI}{SERVICES}"
REVISION = LOCAL.replace(JANE, JANE + BOB)
ALL = "bob:read ci:admin jane:admin"


@pytest.fixture
def host(tmp_path: Path) -> HostFile:
    (tmp_path / "ci").write_text("ci-0123456789abcdef")
    (tmp_path / "watchtower.yaml").write_text(LOCAL)
    return HostFile(path=tmp_path / "watchtower.yaml", peer=None, environ={})


def grants(settings: Settings) -> str:
    return " ".join(sorted(f"{one.name}:{one.scope}" for one in settings.http.tokens))


def restarted(host: HostFile, **stored) -> Settings:
    texts = {"revision": REVISION.encode(), "local": LOCAL.encode()}
    current = Current(number=1, text_hash="revision", **stored)
    start = HostFile(path=host.path, peer=None, environ={}).start(lambda _: (current, texts.get))
    assert start.text == REVISION
    return start.settings


@pytest.mark.parametrize(
    ("edited", "left"),
    [
        (LOCAL.replace(JANE, ""), "bob:read ci:admin"),
        (LOCAL.replace(JANE, f"#{JANE}"), "bob:read ci:admin"),
        (LOCAL.replace("jane-", "other-"), "bob:read ci:admin"),
        (LOCAL.replace("jane: {scope: admin", "jane: {scope: read"), "bob:read ci:admin jane:read"),
        (LOCAL.replace(JANE, "") + "  broken: [\n", "bob:read ci:admin"),
        (LOCAL.replace("jane-", "other-") + "notify: {\n", "bob:read ci:admin"),
        (LOCAL.replace(JANE, "").replace("tokens:", "tokens: ["), "bob:read ci:admin"),
        (LOCAL.replace(JANE, "") + "include: missing.yaml\n", "bob:read ci:admin"),
        (SERVICES, "bob:read"),
        (LOCAL.replace("jane:", "janet:"), ALL),
        (LOCAL.replace("tokens:", "tokns:"), ALL),
        (LOCAL.replace("  tokens:", "tokens:"), ALL),
        (LOCAL.replace("${file:ci}", "${file:mistyped}"), ALL),
        ("services: [", ALL),
        ("", ALL),
    ],
)
def test_only_what_has_left_the_file_ends(host: HostFile, edited: str, left: str) -> None:
    running = host.load(REVISION)
    host.path.write_text(edited)
    host.end_removed_tokens()
    assert grants(host.without_ended_tokens(running)) == left


def test_a_token_stays_ended_until_the_file_has_it_again(host: HostFile) -> None:
    """The revision still runs, although the host no longer allows it to read the token's file."""
    host.load(REVISION)
    host.path.write_text(SERVICES)
    host.end_removed_tokens()
    for settings in (host.load(REVISION + "  new: tcp://db:1\n"), restarted(host, file_tokens=host.tokens)):
        assert (grants(settings), settings.http.has_local_read) == ("bob:read", False)
    host.path.write_text(LOCAL)
    assert grants(host.load(REVISION)) == ALL


def test_a_value_that_came_with_a_revision_ends_too(host: HostFile) -> None:
    host.load(REVISION)
    host.path.with_name("ci").write_text("rotated-0123456789abcdef")
    running = host.load(REVISION)
    host.path.write_text(LOCAL.replace(CI, ""))
    host.end_removed_tokens()
    assert grants(host.without_ended_tokens(running)) == "bob:read jane:admin"


def test_a_start_notices_a_removal_from_the_copy_that_an_earlier_release_stored(host: HostFile) -> None:
    host.path.write_text(LOCAL.replace(JANE, ""))
    assert grants(restarted(host, local_hash="local")) == "bob:read ci:admin"
