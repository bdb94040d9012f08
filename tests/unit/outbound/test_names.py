"""When a fresh answer counts, when the last good one serves, and what survives a restart."""

from __future__ import annotations

import asyncio
import json
import socket
import threading

import pytest
from support.cluster.processes import wait_for
from support.notify.resolver import Nameserver

from watchtower.core.model import Instant
from watchtower.outbound.names import FAILS, NAMES_MAX, SLOW, UNVERIFIED_S, Answer, Names, ResolverError

OLD, NEW = ("127.0.0.7",), ("192.0.2.2", "2001:db8::2")


class Clock:
    """Stands still until it is set."""

    def __init__(self, wall=1e9, boot=100.0):
        self.wall, self.boot = wall, boot

    def now(self):
        """Wall and boot time."""
        return Instant(wall=self.wall, boot=self.boot)


@pytest.fixture
def server():
    """A nameserver that knows hook.test."""
    made = Nameserver(hook=OLD)
    yield made
    made.answer()


def knowing(server, clock=None):
    """Names that have had an answer for hook.test."""
    names = Names(clock or Clock(), server)
    assert names.resolve("hook.test", is_verified=False) == Answer(OLD)
    return names


def saved(names):
    """The content of the file."""
    written = []
    names.save(written.append)
    return written[0]


def test_a_fresh_answer_wins(server):
    """Nothing is cached while the resolver works, and the case of a name does not matter."""
    names = knowing(server)
    server.zone["hook.test"] = NEW
    assert names.resolve("HOOK.test", is_verified=True) == Answer(NEW)


def test_the_last_address_serves_after_a_failure_or_a_timeout(server):
    """This holds in a thread and on an event loop. Only one lookup hangs, however many callers wait."""
    names = knowing(server)
    server.is_failing = True
    assert names.resolve("hook.test", is_verified=False) == Answer(OLD, FAILS)
    server.hang()
    server.asked.clear()

    async def many():
        return await asyncio.gather(*(names.resolve_async("hook.test", is_verified=False) for _ in range(50)))

    assert set(asyncio.run(many())) == {Answer(OLD, SLOW)}
    assert names.resolve("hook.test", is_verified=False) == Answer(OLD, SLOW)
    assert server.asked == ["hook.test"]


def test_a_name_that_does_not_exist_is_forgotten(server):
    """Its address serves neither when the resolver fails later, nor after a restart."""
    names = knowing(server)
    before = saved(names)
    del server.zone["hook.test"]
    with pytest.raises(socket.gaierror, match="does not resolve"):
        names.resolve("hook.test", is_verified=True)
    assert not names.is_saved
    names.restore(before)
    server.is_failing = True
    with pytest.raises(ResolverError):
        names.resolve("hook.test", is_verified=True)
    assert saved(names) == b"{}"


@pytest.mark.parametrize(
    ("nameservers_say", "age_s", "is_kept"),
    [(None, 0, True), (True, 0, True), (False, 0, False), (None, UNVERIFIED_S, False)],
)
def test_a_missing_family_is_kept_until_it_is_denied(server, monkeypatch, nameservers_say, age_s, is_kept):
    """The C library does not ask the second nameserver for A if the first has answered for AAAA."""
    monkeypatch.setattr("watchtower.outbound.names.has_address", lambda *_: nameservers_say)
    names = knowing(server, clock := Clock())
    server.zone["hook.test"], clock.boot = ("::1",), clock.boot + age_s
    assert names.resolve("hook.test", is_verified=False).addresses == ("::1", *(OLD if is_kept else ()))


def test_a_slow_answer_is_waited_for_and_kept(server):
    """Without an address there is nothing else. A caller that gives up leaves the answer to the next."""
    names = Names(Clock(), server)
    server.hang()
    with pytest.raises(ResolverError, match=SLOW):
        names.resolve("hook.test", is_verified=True, is_wanted=lambda: False)
    assert names.resolve("hook.test", is_verified=True, is_wanted=lambda: not server.answer()) == Answer(OLD)
    assert server.asked == ["hook.test"]


def test_a_lookup_that_hangs_delays_no_other_name():
    """There is no pool to use up."""
    release = threading.Event()
    names = Names(Clock(), lambda name: OLD if name == "hook.test" or release.wait(60) else ())
    names.look_ahead(f"hangs-{number}.test" for number in range(40))
    try:
        assert names.resolve("hook.test", is_verified=True) == Answer(OLD)
    finally:
        release.set()


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize(
    ("age_s", "is_verified", "serves"),
    [(UNVERIFIED_S - 1, False, True), (UNVERIFIED_S, False, False), (100 * UNVERIFIED_S, True, True)],
)
def test_without_tls_an_address_serves_for_a_day(server, age_s, is_verified, serves, is_restarted):
    """A restart does not make it younger."""
    clock = Clock()
    names = knowing(server, clock)
    clock.wall, clock.boot = clock.wall + age_s, clock.boot + age_s
    if is_restarted:
        content, names = saved(names), Names(Clock(clock.wall, 3.0), server)
        names.restore(content)
    server.is_failing = True
    if serves:
        assert names.resolve("hook.test", is_verified=is_verified).addresses == OLD
    else:
        with pytest.raises(ResolverError):
            names.resolve("hook.test", is_verified=is_verified)


def test_an_address_from_the_future_serves_only_with_tls(server):
    """A host without a battery starts in 1970."""
    names = Names(Clock(wall=5.0), server)
    names.restore(saved(knowing(server)))
    server.is_failing = True
    assert names.resolve("hook.test", is_verified=True).addresses == OLD
    with pytest.raises(ResolverError):
        names.resolve("hook.test", is_verified=False)


def test_what_is_saved_and_when(server):
    """Names may be secrets, so they are not saved. An unchanged answer is saved only to renew its date."""
    clock = Clock()
    names = knowing(server, clock)
    assert not names.is_saved
    assert b"hook" not in saved(names)
    for later_s, is_saved in ((60, True), (3_600, False)):
        clock.boot += later_s
        names.resolve("hook.test", is_verified=True)
        assert names.is_saved is is_saved


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"\0" * 100,
        b'{"a": {"addresses": ["192.0.2.1"], "at_w',
        b'{"a": {"addresses": ["elsewhere.test"], "at_wall": 1}}',
        b'{"a": {"addresses": ["192.0.2.1"], "at_wall": 1e999}}',
        b'{"a": {"other": ' + b"[" * 100_000,
        b'{"\xff": 1}',
        json.dumps({n: {"addresses": OLD, "at_wall": 1} for n in range(NAMES_MAX + 1)}).encode(),
    ],
    ids=range(8),
)
def test_a_damaged_file_is_refused(server, content):
    names = Names(Clock(), server)
    with pytest.raises(ValueError, match=r"."):
        names.restore(content)
    assert saved(names) == b"{}"


def test_only_names_are_looked_up_ahead(server):
    """`knows` waits for them alone."""
    names, hosts = Names(Clock(), server), ["hook.test", "192.0.2.7", "::1", ""]
    assert not names.knows(hosts)
    names.look_ahead(hosts)
    wait_for(lambda: names.knows(hosts), 10, "the answer")
    assert server.asked == ["hook.test"]
