"""The default reference: when the silence of the channels' hosts excuses failures, and when it must not."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.probes.vantage import DOWN, UNKNOWN, UP, Watch, result

from watchtower.core.model import Opinion, ResultKind

ADDRESSES = {"shop": "198.51.100.7", "blog": "198.51.100.8", "db": "10.0.0.5"}
ENDS = {
    "answers": (UP, ResultKind.OK, ("connect", "first_byte")),
    "is silent": (DOWN, ResultKind.TIMEOUT, ("connect",)),
    "hangs": (DOWN, ResultKind.TIMEOUT, ("connect", "first_byte")),
    "refuses": (DOWN, ResultKind.REFUSED, ("connect",)),
}


def play(script: str, *, alone: bool) -> Watch:
    """All services answer. Then one step happens each second: `chat answers`, `shop is silent` and so on."""
    watch = Watch(*ADDRESSES, alone=alone)
    for step in (*(f"{name} answers" for name in ADDRESSES), *script.split(", ")):
        name, _, end = step.partition(" ")
        watch.pass_s(1)
        if name == "chat":
            watch.vantage.note_uplink_check(watch.boot, watch.now, is_reached=end == "answers")
            continue
        opinion, kind, phases = ENDS[end]
        seen = result(name, opinion, kind=kind, at_boot=watch.boot)
        seen = replace(seen, facts={"ip": ADDRESSES[name]}, phases_ms=dict.fromkeys(phases, 1.0))
        for _ in range(3):
            watch.vantage.take(seen, watch.now)
    watch.pass_s(0.1)
    if not alone:
        watch.checked()
    return watch


@pytest.mark.parametrize("alone", [True, False])
@pytest.mark.parametrize(
    ("script", "service", "opinion", "is_healthy"),
    [
        ("chat answers, shop is silent, chat is silent", "shop", UNKNOWN, False),
        ("chat answers, chat is silent, shop is silent, db answers", "shop", UNKNOWN, False),
        ("chat answers, shop is silent, db is silent, chat is silent", "db", DOWN, False),
        ("chat answers, shop is silent, chat answers", "shop", DOWN, True),
        # It waits for the check.
        ("chat answers, shop is silent", "shop", UP, True),
        # A host that never answered counts for nothing.
        ("chat is silent, shop is silent, chat is silent", "shop", DOWN, True),
        # Only the provider is down.
        ("chat answers, chat is silent", "shop", UP, True),
        ("chat answers, db is silent, chat is silent", "db", DOWN, True),
        ("chat answers, chat is silent, shop hangs", "shop", DOWN, True),
        ("chat answers, chat is silent, shop refuses", "shop", DOWN, True),
        ("chat answers, chat is silent, shop answers, shop is silent, chat is silent", "shop", DOWN, True),
        ("chat answers, shop is silent, chat is silent, blog answers, shop is silent", "shop", DOWN, True),
        ("chat answers, shop is silent, chat answers, chat is silent, shop is silent", "shop", DOWN, True),
        # A failure from the time without the uplink has to be seen again.
        ("chat answers, shop is silent, chat is silent, chat answers", "shop", UNKNOWN, True),
        ("chat answers, shop is silent, chat is silent, blog answers", "shop", UNKNOWN, True),
    ],
)
def test_what_counts(script: str, service: str, opinion: Opinion, *, is_healthy: bool, alone: bool) -> None:
    watch = play(script, alone=alone)
    assert watch.vote(service).opinion is opinion
    assert (not watch.vantage.unhealthy_reason(watch.now)) is is_healthy


def test_other_public_services_are_probed_at_once_when_the_hosts_fall_silent() -> None:
    watch = play("chat answers, shop is silent, chat is silent", alone=True)
    assert watch.vantage.unproven(watch.now) == ("blog",)


def test_only_a_new_failure_asks_for_a_check() -> None:
    assert play("chat answers, shop is silent", alone=True).vantage.uplink.is_check_due
    lasting = play("chat answers, shop is silent, chat answers, shop is silent", alone=True)
    assert not lasting.vantage.uplink.is_check_due


@pytest.mark.parametrize(("service", "is_due"), [("shop", True), ("db", False)])
def test_only_a_failure_at_a_public_address_asks_for_a_check(service: str, *, is_due: bool) -> None:
    assert play(f"chat answers, {service} is silent", alone=True).vantage.uplink.is_check_due is is_due
