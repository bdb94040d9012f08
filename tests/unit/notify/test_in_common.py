"""A digest says what most of its members share, and no trivia."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.notify import builders
from support.notify import digests as made

from watchtower.core.model import Evidence, NoticeKind, Opinion
from watchtower.core.schema.parts import Need
from watchtower.core.settings import Service
from watchtower.notify.formats.text_formats import plain, short
from watchtower.notify.message import Message
from watchtower.notify.messages.render import render
from watchtower.notify.providers.webhook import webhook_body
from watchtower.probes.kinds.http import HttpTarget


def service(name: str, host: str = "", needs: str = "", **labels: str) -> Service:
    return Service(
        name=name,
        target=HttpTarget(url=f"https://{host or name + '.test'}/{name}?key=hunter2"),
        voters=("a", "b", "c"),
        labels=tuple(labels.items()),
        needs=(Need(names=(needs,)),) if needs else (),
    )


def digest(
    members: list[Service],
    others: list[Service] | None = None,
    errors: list[str] | None = None,
    *,
    also_failing: int = 0,
    kind: NoticeKind = NoticeKind.FIRING,
) -> Message:
    """By default, each member has an error of its own, and one other service works."""
    others = [service("well")] if others is None else others
    items = []
    for number, member in enumerate(members, 1):
        text = errors[number - 1] if errors else f"HTTP {500 + number}"
        evidence = (Evidence(peer="a", opinion=Opinion.DOWN, text=text),)
        items.append(made.member(number, member.name, kind, evidence=evidence))
    failing = [*members, *others[:also_failing]]
    state = made.state([made.incident(number, one.name) for number, one in enumerate(failing, 1)], items)
    settings = replace(builders.settings(), services={one.name: one for one in (*members, *others)})
    ids = tuple(item.id for item in items)
    return render(
        builders.notification(NoticeKind.DIGEST, service="*", incident=0, members=ids), state, settings
    )


def shared(message: Message) -> str:
    return webhook_body(message)["facts"].get("In common", "")


def on(host: str, count: int, prefix: str = "s") -> list[Service]:
    return [service(f"{prefix}{number}", host) for number in range(count)]


@pytest.mark.parametrize(
    ("count", "total", "expected"),
    [
        (2, 2, "both are on db1.test"),
        (3, 3, "all 3 are on db1.test"),
        (11, 12, "11 of 12 are on db1.test"),
        (6, 12, ""),
        (1, 1, ""),
        (999, 1_000, "999 of 1000 are on db1.test"),
    ],
)
def test_most_is_more_than_half(count: int, total: int, expected: str) -> None:
    assert shared(digest([*on("db1.test", count), *on("", total - count, "x")])) == expected


def test_it_stands_first_and_no_heading_contradicts_it() -> None:
    message = digest(on("db1.test", 12))
    assert plain(message).split("\n\n")[1].startswith("In common: all 12 are on db1.test\n")
    assert "common cause" not in plain(message)
    assert " - all 12 are on db1.test" in short(message)


def test_a_host_is_shown_without_credentials_port_or_query() -> None:
    members = [service("one", "jane:hunter2@DB1.test:8080"), service("two", "db1.test")]
    assert shared(digest(members)) == "both are on db1.test"


def test_what_all_share_is_one_statement() -> None:
    members = [service("a", "h.test", "db", team="web"), service("b", "h.test", "db", team="web")]
    members.append(service("c", "", "db"))
    assert shared(digest(members, [service("db")], ["HTTP 503"] * 3)) == (
        'all 3 need db and report "HTTP 503"; 2 of 3 are on h.test; 2 of 3 have team=web'
    )


@pytest.mark.parametrize(
    ("having", "without", "also_failing", "is_said"),
    [
        (0, 0, 0, False),
        (9, 0, 0, False),
        (9, 0, 9, False),
        (9, 1, 0, False),
        (5, 5, 0, True),
        (9, 1, 9, True),
    ],
)
def test_what_working_services_have_too_is_left_out(
    having: int, without: int, also_failing: int, is_said: bool
) -> None:
    members = [service(name, "h.test", env="prod") for name in "ab"]
    others = [
        *(service(f"s{number}", "h.test", env="prod") for number in range(having)),
        *on("", without, "x"),
    ]
    expected = "both are on h.test and have env=prod" if is_said else ""
    assert shared(digest(members, others, also_failing=also_failing)) == expected


def test_the_nearest_need_of_the_most_is_named_also_down_a_chain() -> None:
    members = [service("a", needs="api"), service("b", needs="api"), service("c", needs="db")]
    others = [service("api", needs="db"), service("db", needs="disk"), service("disk")]
    assert shared(digest(members, others)) == "all 3 need db"


def test_a_need_that_is_the_cause_is_not_repeated() -> None:
    members = [service(name, needs="db") for name in "ab"]
    assert shared(digest(members, [service("db")], also_failing=1)) == ""


@pytest.mark.parametrize(
    ("errors", "expected"),
    [
        (["HTTP 503", "HTTP 503"], 'both report "HTTP 503"'),
        (["HTTP 503", "HTTP 404"], ""),
        (
            ["timeout after 10.0 s while connecting", "timeout after 3.0 s while connecting"],
            'both report "timeout after … while connecting"',
        ),
        (
            ["answered in 2.31 s (limit 1 s)", "answered in 1200 ms (limit 1 s)"],
            'both report "answered in … (limit 1 s)"',
        ),
        (
            ["certificate is not for a.test", "certificate is not for b.test"],
            'both report "certificate is not for …"',
        ),
        (
            ["connection refused by 192.0.2.1:80", "connection refused by [2001:db8::1]:443"],
            'both report "connection refused"',
        ),
        (
            ["connection refused by 192.0.2.1:80", "connection refused by 192.0.2.1:443"],
            'both are on 192.0.2.1 and report "connection refused"',
        ),
        (["upstream 192.0.2.1:80 failed"] * 2, 'both report "upstream 192.0.2.1:80 failed"'),
    ],
)
def test_errors_are_compared_without_what_differs_by_service(errors: list[str], expected: str) -> None:
    assert shared(digest([service("a"), service("b")], errors=errors)) == expected


def test_an_error_stays_text() -> None:
    message = digest([service("a"), service("b")], errors=["@here <!channel> https://evil.test\nx"] * 2)
    (line,) = (line for line in plain(message).splitlines() if line.startswith("In common"))
    assert line.endswith(' x"')
    assert not any(markup in line + short(message) for markup in ("@here", "<!", "https://evil"))


def test_recoveries_say_where_they_are_but_report_no_error() -> None:
    message = digest(on("db1.test", 3), errors=["HTTP 503"] * 3, kind=NoticeKind.RESOLVED)
    assert "In common: all 3 are on db1.test\n" in plain(message)
