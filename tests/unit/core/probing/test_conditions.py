"""Evaluating conditions against facts, and the messages for those that fail.

Conditions are written in the grammar of config/conditions.py, as people write them.
"""

from __future__ import annotations

import pytest

from watchtower.config.conditions import parse_condition
from watchtower.core.probing import conditions
from watchtower.core.probing.conditions import SHOWN_MAX, Clause, Condition


def judge(condition: Condition, facts: dict[str, object]) -> str | None:
    """The message for a condition that does not hold."""
    unmet = conditions.judge(condition, facts)
    return unmet.text if unmet else None


FACTS: dict[str, object] = {
    "status": 503,
    "time": 2.314,
    "time.dns": 0.0042,
    "time.connect": 0.0312,
    "time.tls": 0.8,
    "body": "<h1>Service down</h1>",
    "json": {
        "db": "down",
        "n": 5,
        "pi": 3.25,
        "yes": True,
        "nil": None,
        "text": "5",
        "tags": ["a", 2, True],
        "items": [{"name": "x"}, {"name": "y"}],
        "deep": {"er": {"est": "here"}},
        "a.b c": {"[0]": 7},
    },
    "header.content-type": "text/html; charset=utf-8",
    "header.x-depth": "12",
    "cert.expires": 12.4 * 86_400,
    "cert.issuer": "Example CA",
    "ip": "192.0.2.7",
}
DNS_FACTS: dict[str, object] = {
    "time": 0.05,
    "dns.rcode": "NOERROR",
    "answers": ("192.0.2.10", "192.0.2.11"),
    "ttl": 300,
}


@pytest.mark.parametrize(
    "line",
    [
        "status == 503",
        "status != 200",
        "status == 5xx",
        "status in 200 503",
        "status in 2xx, 5xx",
        "status >= 500",
        "not status == 200",
        "status == 200 or status == 503",
        "status == 200 or time < 3s",
        "time < 3s",
        "time <= 2314ms",
        "time > 800ms",
        "time.dns < 5ms",
        "time.tls == 800ms",
        "body contains Service down",
        'body contains "Service down"',
        "body ~ Serv.ce",
        "body ~ (?i)SERVICE",
        "not body contains up",
        "body != up",
        "body exists",
        "json.db == down",
        'json["a.b c"]["[0]"] == 7',
        'json["deep"].er["est"] == here',
        'not json["a.b c"][0] exists',
        "ip in 192.0.2.0/24",
        "ip in 10.0.0.0/8 192.0.2.7",
        "not ip in 192.0.3.0/24 2001:db8::/32",
        "json.db in up down",
        "json.db ~ ^d",
        "json.db contains ow",
        "json.n == 5",
        "json.n > 4.5",
        "json.n != 6",
        "json.text == 5",
        'json.text == "5"',
        "json.text < 6",
        "json.pi == 3.25",
        "json.yes == true",
        "json.nil == null",
        "json.nil exists",
        "json.tags contains a",
        "json.tags contains 2",
        "json.tags contains true",
        "json.tags ~ ^a$",
        "json.tags[1] == 2",
        "json.items[1].name == y",
        "json.deep.er.est == here",
        "not json.nowhere exists",
        "not json.nowhere == up",
        "header.content-type contains text/html",
        "header.Content-Type ~ ^text/",
        "header.x-depth < 100",
        "header.x-depth == 12",
        "not header.x-missing exists",
        "cert.expires > 12d",
        "cert.expires < 13d",
        "cert.issuer == Example CA",
        "ip == 192.0.2.7",
        "ip in 192.0.2.6 192.0.2.7",
    ],
)
def test_conditions_that_hold(line: str) -> None:
    assert judge(parse_condition(line, "http"), FACTS) is None


@pytest.mark.parametrize(
    "line",
    [
        "dns.rcode == NOERROR",
        "dns.rcode == noerror",
        "dns.rcode in NXDOMAIN NOERROR",
        "answers contains 192.0.2.10",
        "answers in 192.0.2.10 192.0.2.11 192.0.2.12",
        "answers == 192.0.2.11 192.0.2.10",
        "answers != 192.0.2.10",
        "answers ~ ^192\\.0\\.2\\.",
        "answers exists",
        "ttl >= 60",
        "ttl < 10m",
        "time < 100ms",
    ],
)
def test_dns_conditions_that_hold(line: str) -> None:
    """Answers are a set: their order, case and final dots mean nothing."""
    assert judge(parse_condition(line, "dns"), DNS_FACTS) is None


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("status == 200", "status 503 (expected 200)"),
        ("status == 2xx", "status 503 (expected 2xx)"),
        ("status in 200 204", "status 503 (expected one of 200 204)"),
        ("not status == 5xx", "status 503 (expected anything but 5xx)"),
        ("status == 200 or status == 204", "status 503 (expected 200 or 204)"),
        ("status == 200 or json.db == up", 'status 503 (expected 200) and json.db is "down" (expected up)'),
        ("time < 800ms", "answered in 2.31 s (limit 800 ms)"),
        ("time.tls < 500ms", "TLS set up in 800 ms (limit 500 ms)"),
        ("time.dns < 1ms", "name resolved in 4.2 ms (limit 1 ms)"),
        ("body contains ok", 'body is "<h1>Service down</h1>" (expected to contain ok)'),
        ("json.db == up", 'json.db is "down" (expected up)'),
        ("json.n == 6", "json.n is 5 (expected 6)"),
        ('json.n == "5"', 'json.n is 5 (expected "5")'),
        ('json.yes == "true"', 'json.yes is true (expected "true")'),
        ('json.n in "5" 6 up', 'json.n is 5 (expected one of "5" 6 up)'),
        ("json.yes == false", "json.yes is true (expected false)"),
        ("json.yes > 0", "json.yes is true (minimum 0)"),
        ("json.nil == up", "json.nil is null (expected up)"),
        ("json.db > 5", 'json.db is "down" (minimum 5)'),
        ("json.nowhere == up", "json.nowhere is missing (expected up)"),
        ("json.nowhere exists", "json.nowhere is missing"),
        ("json.nowhere != up", "json.nowhere is missing (expected anything but up)"),
        ("json.items[7].name == y", "json.items[7].name is missing (expected y)"),
        ("json.items.name == y", "json.items.name is missing (expected y)"),
        ("json.deep == y", "json.deep is an object, which cannot be compared (expected y)"),
        ("json.items == y", "json.items is a list of 2, which cannot be compared (expected y)"),
        ("not json.db exists", 'json.db is "down" (expected to be absent)'),
        ("header.x-missing == 1", "header.x-missing is missing (expected 1)"),
        ("cert.expires > 21d", "certificate expires in 12.4 days (minimum 21 days)"),
        ("ip == 10.0.0.1", 'ip is 192.0.2.7 (expected "10.0.0.1")'),
    ],
)
def test_a_failure_says_what_was_found(line: str, found: str) -> None:
    """The text is the condition as written, a colon and the actual value."""
    assert judge(parse_condition(line, "http"), FACTS) == found


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("dns.rcode == NXDOMAIN", "dns.rcode is NOERROR (expected NXDOMAIN)"),
        ("answers in 192.0.2.10", "answers 192.0.2.10 192.0.2.11 (expected 192.0.2.10)"),
        ("answers == 192.0.2.10", "answers 192.0.2.10 192.0.2.11 (expected 192.0.2.10)"),
        ("answers contains 10.0.0.1", 'answers 192.0.2.10 192.0.2.11 (expected to contain "10.0.0.1")'),
        ("ttl < 60", "ttl is 300 (limit 60)"),
    ],
)
def test_a_dns_failure_says_what_was_found(line: str, found: str) -> None:
    """DNS facts are shown as dig would show them."""
    assert judge(parse_condition(line, "dns"), DNS_FACTS) == found


def test_no_answers_are_not_a_subset() -> None:
    """An empty answer is no match for `in`, `contains` and `exists`; the message says why it is empty."""
    for line in ("answers in 192.0.2.10", "answers contains 192.0.2.10", "answers exists"):
        text = judge(parse_condition(line, "dns"), {"answers": ()})
        assert str(text).startswith("answers no answers (expected "), text
        facts = {"answers": (), "answers.error": "NXDOMAIN"}
        assert str(judge(parse_condition(line, "dns"), facts)).startswith("NXDOMAIN (expected "), line
    not_listed = parse_condition("not answers contains 192.0.2.10", "dns")
    assert judge(not_listed, {"answers": (), "answers.error": "NXDOMAIN"}) is None
    refused = judge(not_listed, {"answers.error": "REFUSED"})
    assert refused == 'REFUSED (expected without "192.0.2.10")'


@pytest.mark.parametrize(
    ("line", "facts", "found"),
    [
        ("json.db == up", {}, "not JSON (expected up)"),
        ("not json.db == up", {}, "not JSON (expected anything but up)"),
        ("json.db == up", {"json.error": "line 1\x1b[31m: bad"}, "not JSON (line 1?[31m: bad) (expected up)"),
        ("cert.expires > 21d", {}, "no certificate (minimum 21 days)"),
        ("not cert.expires > 21d", {}, "no certificate (expected not > 21 days)"),
        ("time.tls < 1s", {}, "time.tls is not known (limit 1 s)"),
        ("not time.tls < 1s", {"time.tls": None}, "time.tls is not known (expected not < 1 s)"),
    ],
)
def test_a_condition_on_an_unknown_fact_never_holds(line: str, facts: dict[str, object], found: str) -> None:
    """This is so even with `not`."""
    assert judge(parse_condition(line, "http"), facts) == found


@pytest.mark.parametrize(
    ("line", "is_certain"),
    [
        ("body contains late", False),
        ("not body contains late", False),
        ("body ~ late$", False),
        ("body ~ early$", False),
        ("body ~ (?i)EARLY", None),
        ("body contains early", None),
        ("not body contains early", True),
        ("body == early", False),
        ("body != early", False),
        ("body == other", True),
        ("body contains late or status == 200", None),
        ("body contains late or status == 500", False),
        ("perf.load < 5", False),
        ("json newer 5m", False),
    ],
)
def test_what_was_cut_off_is_not_absent(line: str, is_certain: bool | None) -> None:
    """A match is certain, but a missing match may be in the part that was not read."""
    facts = {"status": 200, "body": "early", "body.cut": "64 KiB were read", "perf.load.unclear": "1,5,3"}
    facts |= {"json": "noon of 1.1.2026", "now": 1767226200.0}
    kind = "exec" if line.startswith("perf") else "http"
    unmet = conditions.judge(parse_condition(line, kind), facts)
    assert (unmet.is_certain if unmet else None) is is_certain, unmet


@pytest.mark.parametrize(
    ("line", "kind", "fact"),
    [
        # Numbers are compared exactly, text as text.
        ("json == 9007199254740993", "http", 9007199254740993),
        ("not json == 9007199254740993", "http", 9007199254740992),
        ("json == 1.10", "http", "1.10"),
        ("not json == 1.10", "http", "1.1"),
        ("value == 3", "postgres", "3.00"),
        # Databases spell booleans in several ways; JSON has one.
        ("value == false", "postgres", "f"),
        ("value == true", "mysql", "1"),
        ("not value != false", "postgres", "f"),
        ("not json == true", "http", 1),
        # `in` compares each value as `==` would.
        ("json in true 1", "http", True),
        ('not json in "true"', "http", True),
        ("not json in 1.1 1.2", "http", "1.10"),
        ("json in 1.1 1.10", "http", "1.10"),
        ("not json in 9007199254740992", "http", 9007199254740993),
        ("value in true", "redis", "1"),
        ("value in 3 4", "postgres", "3.00"),
        ("body in FINE OK", "http", "OK\r\n"),
        # Records of DNS: as a whole, in part, in any form.
        ("answers == 10 mx.shop.example", "dns", ("10 MX.shop.example.",)),
        ("answers == 10 a.example 20 b.example", "dns", ("20 b.example.", "10 a.example.")),
        ("not answers == 10 a.example", "dns", ("20 b.example.", "10 a.example.")),
        ("answers contains include:_spf.example.com", "dns", ("v=spf1 include:_spf.example.com -all",)),
        ("answers contains mx.shop.example", "dns", ("10 mx.shop.example.",)),
        ("not answers contains 192.0.2.1", "dns", ("192.0.2.10",)),
        ("answers == 2001:db8:0:0:0:0:0:1", "dns", ("2001:db8::1",)),
        ("answers in 10 a.example 20 b.example 30 c.example", "dns", ("20 b.example.", "10 a.example.")),
        ("not answers in 10 a.example 20 b.example", "dns", ("20 a.example.",)),
        ("answers in 10.0.0.0/8 192.0.2.1", "dns", ("10.1.2.3", "192.0.2.1")),
        ("not answers in 10.0.0.0/8", "dns", ("10.1.2.3", "192.0.2.1")),
        ("answers contains letsencrypt.org", "dns", ('0 issue "letsencrypt.org"',)),
        ("answers == 0 issue letsencrypt.org", "dns", ('0 issue "letsencrypt.org"',)),
        ("""answers == '0 issue "letsencrypt.org"'""", "dns", ('0 issue "letsencrypt.org"',)),
        ("answers contains p=reject", "dns", ("v=DMARC1; p=reject; rua=mailto:dmarc@shop.example",)),
        # A document may be a single value, and a time has an age.
        ("json contains ready", "http", "ready to serve"),
        ("json newer 5m", "http", "2026-01-01T00:08:00Z"),
        ("json newer 5m", "http", "2026-01-01T01:08:00+01:00"),
        ("json newer 5m", "http", 1767226080),
        ("json newer 5m", "http", 1767226080000),
        ("not json newer 1m", "http", "2026-01-01T00:08:00Z"),
        ("ip == 10.0.0.1", "http", "::ffff:10.0.0.1"),
        ("ip in 10.0.0.0/8", "http", "::ffff:10.0.0.1"),
        ("json older 1m", "http", "2026-01-01 00:08:00"),
        ("header.last-modified newer 5m", "http", "Thu, 01 Jan 2026 00:08:00 GMT"),
        ("json newer 5m", "http", 1767226080000000),
        ("json newer 5m", "http", 1767226080000000000),
        ("json newer 5m", "http", "2026-01-01 00:08:00 UTC"),
        ("json newer 5m", "http", "2026-01-01 00:08:00 +0000 UTC"),
        ("json newer 5m", "http", "2026-01-01 01:08:00.123456789 +0100 CET m=+0.5"),
        ("json newer 5m", "http", "2026-01-01t00:08:00z"),
        ("json newer 5m", "http", "2026/01/01 00:08:00"),
        ("json newer 5m", "http", "Thu Jan  1 00:08:00 UTC 2026"),
        ("body == OK", "http", "OK\r\n"),
        ("body ~ ^OK$", "http", "OK\r\n"),
        (r"body ~ ^OK\Z", "http", "OK\n"),
        ("not body ~ ^OK$", "http", "not OK\r\n"),
    ],
)
def test_values_are_compared_by_their_type(line: str, kind: str, fact: object) -> None:
    """The current time is 00:10 on 1 January 2026."""
    condition = parse_condition(line, kind)
    facts = {condition.clauses[0].field: fact, "now": 1767226200.0}
    assert judge(condition, facts) is None


def test_what_is_just_over_the_limit_says_by_how_much() -> None:
    """A message like "answered in 2 s (limit 2 s)" would look like a bug."""
    found = judge(parse_condition("time < 2s", "http"), {"time": 2.0004})
    assert found == "answered in 2000.4 ms (limit 2 s)"


@pytest.mark.parametrize("at", ["infinity", "1e400", float("inf"), float("nan"), 10**400])
def test_a_date_outside_the_calendar_is_not_a_time(at: object) -> None:
    """PostgreSQL has such times."""
    found = judge(parse_condition("value newer 5m", "postgres"), {"value": at, "now": 1767226200.0})
    assert "which is not a time" in str(found)


def test_the_age_of_a_time_is_shown() -> None:
    newer = parse_condition("json.at newer 5m", "http")
    found = [judge(newer, {"json": {"at": at}, "now": 1767226200.0}) for at in ("2026-01-01", "soon")]
    assert found == [
        "json.at is 10 min old (limit 5 min)",
        'json.at is "soon", which is not a time (limit 5 min)',
    ]
    just_over = judge(parse_condition("json newer 10m", "http"), {"json": 1767225599, "now": 1767226200.0})
    assert just_over == "json is 601.0 s old (limit 10 min)"


@pytest.mark.parametrize(
    ("seconds", "shown"),
    [
        (86_400 * 2.0, "expires in 2 days"),
        (86_400 * 20.99, "expires in 20.9 days"),
        (3600 * 5.0, "expires in 5 hours"),
        (-3600 * 3.0, "expired 3 hours ago"),
        (-86_400 * 9.0, "expired 9 days ago"),
    ],
)
def test_lifetimes_are_shown_in_days_or_hours(seconds: float, shown: str) -> None:
    """A certificate's remaining lifetime is readable, also after expiry, and never rounded up."""
    text = judge(parse_condition("cert.expires > 21d", "http"), {"cert.expires": seconds})
    assert text == f"certificate {shown} (minimum 21 days)"


def test_hostile_values_are_cleaned_and_cut() -> None:
    """Control characters do not survive and nothing is repeated at length."""
    body = "\x1b]0;owned\x07 line\r\nnext\u202e " + "x" * 100_000
    text = judge(parse_condition("body == up", "http"), {"body": body})
    assert text is not None
    shown = text.removeprefix('body is "').removesuffix('" (expected up)')
    assert shown.isprintable()
    assert shown.startswith("?]0;owned? line next? xxx")
    assert shown.endswith("…")
    assert len(shown) == SHOWN_MAX


@pytest.mark.parametrize("pattern", ["(", "a" * 5000])
def test_an_unusable_pattern_fails_instead_of_raising(pattern: str) -> None:
    """The grammar refuses such patterns; if one comes by another way, it matches nothing."""
    condition = Condition(text="body ~ ?", clauses=(Clause(field="body", op="~", value=pattern),))
    assert judge(condition, {"body": "a" * 6000}) is not None


def test_huge_integers_do_no_harm() -> None:
    """A JSON number of thousands of digits cannot be printed, and need not be."""
    facts = {"json": {"n": 10**6000}}
    assert judge(parse_condition("json.n < 5", "http"), facts) == "json.n is a huge number (limit 5)"
    assert judge(parse_condition("json.n == 5", "http"), facts) == "json.n is a huge number (expected 5)"


@pytest.mark.parametrize(
    ("line", "holds"),
    [
        ("answers contains h3", True),
        ("answers contains h", False),
        ("answers contains alpn=h2,h3", True),
        ("answers contains port=443", False),
        ("answers contains 2001:DB8:0::1", True),
        ("answers == 1 . alpn=h2,h3 port=8443 ipv6hint=2001:db8::1", True),
        ("answers in 1 . alpn=h2,h3 port=8443 ipv6hint=2001:db8::1", True),
        ("answers == 1 . alpn=h2 port=8443 ipv6hint=2001:db8::1", False),
    ],
)
def test_the_parameters_of_an_https_record(line: str, holds: bool) -> None:
    """Zone files leave out the quotes that dig prints."""
    facts = {"answers": ('1 . alpn="h2,h3" port="8443" ipv6hint="2001:db8::1"',)}
    assert (judge(parse_condition(line, "dns"), facts) is None) == holds


SPF = "v=spf1 +ip4:192.0.2.100/32 ip6:2001:db8::1:5 include:_spf.login.mail.example -all"
DMARC = "v=DMARC1;p=none;sp=reject;rua=mailto:a@shop.example,mailto:b@shop.example"


@pytest.mark.parametrize(
    ("record", "found", "missing"),
    [
        (DMARC, ["p=none", "P=None;", "v=DMARC1; p=none", "a@shop.example", "rua="], ["p=reject", "p=no"]),
        ("v=DMARC1; p = none", ["p=none", "v=DMARC1;p=none"], []),
        (SPF, ["_spf.login.mail.example", "-all"], ["in.mail.example", "mail.example", "~all", "all"]),
        (SPF, ["192.0.2.100", "ip4:192.0.2.100/32"], ["192.0.2.10", "2.100", "192.0.2.100/3"]),
        (SPF, ["2001:db8::1:5", "ip6:2001:DB8:0::1:5"], ["2001:db8::1", "db8"]),
        ("site-verification=Ab_3-x", ["Ab_3-x", "site-verification"], ["Ab_3", "verification"]),
        ("v=DKIM1; p=", ["p=;"], []),
        ("v=DKIM1; p=MIGf", ["p="], ["p=;"]),
    ],
)
def test_a_part_of_a_record_cuts_no_word(record: str, found: list[str], missing: list[str]) -> None:
    def holds(part: str) -> bool:
        return judge(parse_condition(f'answers contains "{part}"', "dns"), {"answers": (record,)}) is None

    assert list(filter(holds, found + missing)) == found


def test_the_reason_says_when_a_part_is_only_within_a_word() -> None:
    unmet = judge(parse_condition("answers contains p=reject", "dns"), {"answers": ("sp=reject",)})
    assert unmet is not None
    assert "only within a word; `~` finds that" in unmet
