"""Single values: durations, URLs, secrets, one-shot services, detection times."""

from __future__ import annotations

from base64 import urlsafe_b64encode
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from watchtower.config.estimate import OVERHEAD_S, detection_s, refusal_s
from watchtower.config.loader import service_from_url
from watchtower.config.urls import parse_channel_url
from watchtower.config.values import check_secret
from watchtower.core.addresses import parse_server
from watchtower.core.formatting import duration_text
from watchtower.core.keys import InvalidValue
from watchtower.core.secret import Secret
from watchtower.core.settings import Confirm, Service
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.values import parse_duration
from watchtower.errors import ConfigError
from watchtower.probes.kinds.dns import DnsTarget
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.tcp import TcpTarget
from watchtower.probes.kinds.tls import TlsTarget


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("800ms", 0.8),
        ("30s", 30),
        ("2m", 120),
        ("1h", 3600),
        ("21d", 1_814_400),
        ("1h30m", 5400),
        ("1.5s", 1.5),
        ("10 s", 10),
        ("10\u00a0s", 10),
        ("1h 30m", 5400),
        ("5min", 300),
        ("90 Seconds", 90),
        ("1 hour 5 mins", 3900),
    ],
)
def test_durations_carry_units(text: str, seconds: float) -> None:
    assert parse_duration(text) == pytest.approx(seconds)


@pytest.mark.parametrize(
    "text", ["30", "", "s", "-5s", "1e3s", "5 x", "23:00", "1y", "٣s", "5 s and", "99999999999s"]
)
def test_invalid_durations_are_refused(text: str) -> None:
    with pytest.raises(InvalidValue):
        parse_duration(text)


@given(st.integers(min_value=0, max_value=10**9))
def test_durations_read_back(milliseconds: int) -> None:
    text = duration_text(milliseconds / 1000)
    if len(text) < 10:
        assert parse_duration(text) == pytest.approx(milliseconds / 1000)


def test_random_secrets_are_strong_enough() -> None:
    check_secret("789fccde14065bbc6c3d6ded01287776")
    random = Random(0)  # noqa: S311 - a test repeats itself
    for _ in range(500):
        check_secret(random.randbytes(16).hex())
        check_secret(urlsafe_b64encode(random.randbytes(24)).decode())


@pytest.mark.parametrize(
    "secret",
    [
        "",
        "short",
        "a" * 64,
        "0123456789abcdef" * 4,
        "00112233445566778899aabbccddeeff",
        "abcdefghijklmnopqrstuvwxyz0123456789",
        "correct horse battery staple correct horse",
        "14d491fde5a040bd61465c677b463f",
        "changeme14d491fde5a040bd61465c677b463f7a",
        "12345678901234567890123456789012",
    ],
)
def test_weak_secrets_are_refused(secret: str) -> None:
    with pytest.raises(InvalidValue) as caught:
        check_secret(secret)
    assert "watchtower init" in caught.value.fix
    assert not secret or secret not in caught.value.what


@pytest.mark.parametrize(
    "option", ["retry=3", "RETRY=0", "re%74ry=1", "a=b;wait=5", "x=1&optional=yes", "overflow=split"]
)
def test_channel_options_that_break_delivery_are_refused(option: str) -> None:
    with pytest.raises(InvalidValue):
        parse_channel_url(f"slack://a/b/c?{option}")


@pytest.mark.parametrize("url", ["json://h?+retry=3", "json://h?overflow=truncate", "mailto://u:p@h?to=a@b"])
def test_other_channel_options_pass(url: str) -> None:
    """Custom headers (+name) and harmless options are left to apprise."""
    assert parse_channel_url(url)[1] == Secret(url)


@pytest.mark.parametrize("url", ["", "slack", "://x", "slack://", "slack:/x", "sl ack://x", "slack://a\nb"])
def test_invalid_channel_urls_are_refused(url: str) -> None:
    with pytest.raises(InvalidValue):
        parse_channel_url(url)


@pytest.mark.parametrize(
    ("text", "server"),
    [("8.8.8.8", "8.8.8.8"), ("8.8.8.8:54", "8.8.8.8:54"), ("8.8.8.8:53", "8.8.8.8"), ("::1", "::1"),
     ("[::1]:54", "[::1]:54"), ("ns1.example.com", "ns1.example.com")],
)  # fmt: skip
def test_dns_servers(text: str, server: str) -> None:
    assert parse_server(text) == server


@pytest.mark.parametrize(
    ("url", "target"),
    [
        ("https://shop.example.com/healthz", HttpTarget(url="https://shop.example.com/healthz")),
        ("HTTP://127.0.0.1:8080", HttpTarget(url="http://127.0.0.1:8080")),
        ("http://127.0.0.1/x?#top", HttpTarget(url="http://127.0.0.1/x?")),
        ("tcp://db:5432", TcpTarget(host="db", port=5432)),
        ("tls://[::1]:8443", TlsTarget(host="::1", port=8443)),
        ("dns:www.example.com", DnsTarget(name="www.example.com")),
        ("dns:///www.example.com", DnsTarget(name="www.example.com")),
        ("dns:192.0.2.7", DnsTarget(name="192.0.2.7", type="PTR")),
        ("dns:2001:db8::1", DnsTarget(name="2001:db8::1", type="PTR")),
        (
            "dns://8.8.8.8/www.example.com?type=AAAA",
            DnsTarget(name="www.example.com", type="AAAA", servers=("8.8.8.8",)),
        ),
        ("dns://[::1]:5353/example.com", DnsTarget(name="example.com", servers=("[::1]:5353",))),
    ],
)
def test_a_url_is_a_service_for_one_probe(url: str, target: object) -> None:
    service = service_from_url(url)
    assert service.target == target
    assert (service.name, service.interval_s, service.timeout_s) == ("probe", 30.0, 10.0)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("htps://shop.example.com", "did you mean `https`"),
        ("shop.example.com", "must start with a scheme"),
        ("redundancy://u:hunter2@h/db", "unsupported URL scheme"),
        ("https://u:hunter2@h:99999/", "port is out of range"),
        ("https://u:hunter2@h:port/", "not a valid URL"),
        ("https://u:p@hunter2/x@h/", "an @ after the host"),
        ("wss://u:p@h#hunter2@h/", "an @ after the host"),
        ("mysql://u:12/hunter2@h", "an @ after the host"),
        ("Heartbeat:1h", "a heartbeat has no URL"),
        ("https://h /?token=hunter2", "spaces"),
        ("dns:exa mple", "not a valid DNS name"),
        ("tcp://u:hunter2@h:1", "only a host and a port"),
    ],
)
def test_a_bad_url_says_what_is_wrong(url: str, expected: str) -> None:
    with pytest.raises(ConfigError, match=expected) as caught:
        service_from_url(url)
    assert "hunter2" not in str(caught.value)


PROBED = Service(
    name="x",
    target=TcpTarget(host="h", port=1),
    voters=("a", "b", "c"),
    interval_s=30,
    timeout_s=10,
    jitter=0.1,
    confirm=Confirm(failures=2, recheck_s=1),
)


@pytest.mark.parametrize(
    ("change", "voters", "everybody", "hangs_s", "refuses_s"),
    [
        # The gap and the jitter, a second without an answer, then the confirming probes.
        ({}, "abc", "", 10 + 3 + 1 + 20 + 1, 10 + 3 + 1),
        ({}, "abc", "abc", 35, 14),
        ({"timeout_s": 0.4}, "abc", "", 10 + 3 + 0.4 + 0.8 + 1, 10 + 3 + 1),
        # A lone peer has nobody to wait for.
        ({}, "a", "", 30 + 3 + 20 + 1, 30 + 3 + 1),
        # The second peer's own probe is due before the first has waited that long.
        ({"interval_s": 1.5, "jitter": 0.0}, "abc", "", 0.5 + 0.5 + 20 + 1, 0.5 + 1),
        ({"interval_s": 10, "jitter": 0.0}, "abcde", "", 2 + 1 + 20 + 1, 2 + 1),
        # The turn of the peer that does not probe passes unused.
        ({"jitter": 0.0}, "ab", "abc", 20 + 1 + 20 + 1, 20 + 1),
        ({"jitter": 0.0}, "a", "abc", 30 + 20 + 1, 30 + 1),
        ({"jitter": 0.0}, "abd", "abcde", 12 + 1 + 20 + 1, 12 + 1),
        # An early probe and a late one: half the interval at most.
        ({"jitter": 0.9}, "abc", "", 10 + 15 + 1 + 20 + 1, 10 + 15 + 1),
        ({"confirm": Confirm(failures=1)}, "abc", "", 10 + 3 + 1 + 10, 10 + 3),
    ],
)
def test_detection_time_of_a_probed_service(
    change: dict[str, Any], voters: str, everybody: str, hangs_s: float, refuses_s: float
) -> None:
    service = replace(PROBED, **change)
    assert detection_s(service, voters, everybody) == pytest.approx(hangs_s + OVERHEAD_S)
    assert refusal_s(service, voters, everybody) == pytest.approx(refuses_s + OVERHEAD_S)


def test_detection_time_of_a_heartbeat() -> None:
    """A ping is missed after period and grace, however many peers there are."""
    service = Service(name="x", target=HeartbeatTarget(period_s=60, grace_s=30), voters=("a",))
    assert detection_s(service, service.voters) == 90 + OVERHEAD_S
    assert refusal_s(service, service.voters) == 90 + OVERHEAD_S
