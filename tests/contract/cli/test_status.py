"""The commands that read, against the real web server with a fake cluster."""

from __future__ import annotations

import json

import pytest
from support.cli.commands import asked, in_process, refusing_address, watchtower
from support.web.world import READ, World, http_service, world

from watchtower.core.model import Level, Opinion

UNREACHABLE = f"http://{refusing_address()}"


def troubled() -> World:
    """A cluster whose shop is down, with a notification sent by peer b."""
    made = world()
    made.vote("a", "shop", Opinion.DOWN, "timeout after 10 s")
    made.vote("b", "shop", Opinion.DOWN, "timeout after 10 s")
    made.judge("shop", Level.DOWN, "2 of 3 peers see it down", down=2, up=1)
    made.open("shop", 7)
    made.notify(7)
    return made


def test_unreachable_peer_is_skipped() -> None:
    (done,) = asked(world(http_service("api")), lambda url: ("status", "--url", UNREACHABLE, "--url", url))
    assert (done.returncode, done.stderr) == (0, "")
    first = done.stdout.splitlines()[0]
    assert first.startswith("WATCHTOWER OK - 1 service up, 3 of 3 peers active | up=1;;;0;1 ")


def test_failure_is_shown_with_its_evidence() -> None:
    plain, as_json = asked(
        troubled(), lambda url: ("status", "--url", url), lambda url: ("status", "--url", url, "--json")
    )
    assert plain.returncode == as_json.returncode == 2
    assert plain.stdout.startswith("WATCHTOWER CRITICAL - 1 of 3 services not up: shop down")
    assert "timeout after 10 s" in plain.stdout
    assert "orders-db" not in plain.stdout
    doc = json.loads(as_json.stdout)
    assert (doc["state"], doc["status"]["summary"]["down"]) == ("CRITICAL", 1)


def test_unknown_status_is_shown_with_its_reason() -> None:
    made, reason = world(), "not up yet, 12 s after this machine has booted: HTTP 503"
    made.vote("a", "shop", Opinion.UNKNOWN, reason)
    made.judge("shop", Level.UNKNOWN, "no 2 of 3 peers agree: 0 up, 0 degraded, 0 down")
    (done,) = asked(made, lambda url: ("status", "--url", url))
    assert reason in done.stdout


def test_incidents_notifications_and_members_are_listed() -> None:
    made = troubled()
    verbs = (("incidents", "--open"), ("notifications", "--incident", "7"), ("cluster", "members"))
    for done, words in zip(
        asked(made, *(lambda url, verb=verb: (*verb, "--url", url) for verb in verbs)),
        (
            ("7", "shop", "down", "open"),
            ("firing", "delivered", "chat"),
            ("alerter", "counted", "in force"),
        ),
        strict=True,
    ):
        assert (done.returncode, done.stderr) == (0, "")
        assert "\x1b" not in done.stdout
        assert all(word in done.stdout for word in words), done.stdout


@pytest.mark.parametrize("verb", [("incidents",), ("notifications",), ("cluster", "members")])
def test_without_an_answer_a_list_fails(verb: tuple[str, ...]) -> None:
    done = in_process(*verb, "--url", UNREACHABLE)
    assert (done.returncode, done.stdout) == (1, "")
    assert f"no peer answers: {UNREACHABLE}: connection refused" in done.stderr


def test_without_an_answer_the_status_is_unknown() -> None:
    done = watchtower("status", "--url", UNREACHABLE)
    assert done.returncode == 3
    assert done.stdout.startswith("WATCHTOWER UNKNOWN - no peer answers: ")


def test_token_grants_read_access() -> None:
    without, with_one = asked(
        world(http_service("api"), anonymous_read=False),
        lambda url: ("status", "--url", url),
        lambda url: ("status", "--url", url, "--token", READ),
    )
    assert (without.returncode, with_one.returncode) == (3, 0)
    assert "UNKNOWN - reading needs a token" in without.stdout


def test_a_server_that_is_no_peer_is_unknown() -> None:
    """A page, a redirect or a foreign JSON never becomes an OK."""
    (done,) = asked(world(), lambda url: ("status", "--url", f"{url}/nowhere"))
    assert done.returncode == 3
