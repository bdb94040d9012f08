"""Proxy variables: loopback goes past the proxy, and a proxy that fails is named, without its password."""

from __future__ import annotations

import asyncio
import os
import threading

import pytest
import requests
from support.aws.account import stand_in
from support.cluster.processes import Target, wait_for
from support.notify.builders import MESSAGE
from support.ports import free_port
from support.servers.proxies import Proxy, in_thread
from support.sinks.http import HttpSink

from watchtower.aws.client import AwsClient
from watchtower.clock import SystemClock
from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify import watchdog
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.recorder import Recorder
from watchtower.outbound.proxies import is_loopback, proxy_name

LOGIN = "jane:CANARY@"
VARIABLES = ("http_proxy", "https_proxy", "all_proxy")


@pytest.fixture
def use_proxy(monkeypatch):
    """A function that sets all proxy variables to a text. There is no `no_proxy`."""
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)

    def use(text):
        for name in VARIABLES:
            monkeypatch.setenv(name, text)

    return use


def send(url, record=None):
    """One attempt at a webhook."""
    channel = Channel(name="hook", url=Secret(url), schema=url.partition(":")[0])
    return transport.attempt(channel, MESSAGE, record or Recorder(lambda: True))


def ping(url):
    """Why one ping of the watchdog failed, or ""."""
    return asyncio.run(watchdog._request(Secret(url)))


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        *((host, True) for host in ("LocalHost.", "127.8.9.10", "127.1", "::1", "::ffff:7f00:1")),
        *((host, False) for host in ("", "127.example.com", "localhost.example.com", "128.0.0.1", "::2")),
    ],
)
def test_what_is_loopback(host, expected):
    """A name that merely begins like loopback is somebody else's."""
    assert is_loopback(host) is expected


@pytest.mark.parametrize("password", ["CANARY", "CAN@ARY", "12/CANARY", "CANARY#x", "a://CANARY"])
def test_the_name_of_a_proxy_has_no_password(password):
    assert proxy_name(f"http://jane:{password}@proxy.test:3128/") == "the proxy proxy.test:3128"


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
@pytest.mark.parametrize("scheme", ["http://", "socks5://", ""])
def test_messages_and_pings_to_loopback_go_past_the_proxy(use_proxy, host, scheme):
    target = Target()
    with HttpSink() as sink, in_thread(Proxy(status=502)) as proxy:
        use_proxy(f"{scheme}{LOGIN}127.0.0.1:{proxy.port}")
        assert send(f"json://{host}:{sink.port}/").outcome is Outcome.ACCEPTED
        assert ping(f"http://{host}:{target.port}/") == ""
    target.close()
    assert proxy.heads == []
    assert "Proxy-Authorization" not in sink.received[0].headers


def test_a_logout_after_the_attempt_goes_past_the_proxy_too(use_proxy):
    """The plugins for Matrix and Emby send it, with their token, when they are collected."""
    with HttpSink() as sink, in_thread(Proxy(status=502)) as proxy:
        use_proxy(f"http://127.0.0.1:{proxy.port}")
        requests.post(f"http://127.0.0.1:{sink.port}/logout", json={}, timeout=30)
    assert (proxy.heads, len(sink.received)) == ([], 1)


def test_a_stand_in_for_aws_on_loopback_is_asked_directly(use_proxy, monkeypatch):
    with stand_in() as account, in_thread(Proxy(status=502)) as proxy:
        for name, value in account.environ.items():
            monkeypatch.setenv(name, value)
        monkeypatch.delenv("NO_PROXY", raising=False)
        use_proxy(f"http://127.0.0.1:{proxy.port}")
        answer = asyncio.run(AwsClient(SystemClock()).call("route53", "ListHostedZones"))
    assert (answer["HostedZones"], proxy.heads) == ([], [])


@pytest.mark.parametrize("scheme", ["http://", ""])
def test_other_hosts_go_through_the_proxy(use_proxy, scheme):
    """People write the variable with and without a scheme."""
    target = Target()
    with HttpSink() as sink, in_thread(Proxy()) as proxy:
        use_proxy(f"{scheme}{LOGIN}127.0.0.1:{proxy.port}")
        assert send(f"json://hook.test:{sink.port}/").outcome is Outcome.ACCEPTED
        assert ping(f"http://switch.test:{target.port}/") == ""
    target.close()
    assert ["Proxy-Authorization: Basic" in head for head in proxy.heads] == [True, True]


@pytest.mark.parametrize("url", ["json://hook.test/", "jsons://hook.test/"])
@pytest.mark.parametrize(
    ("text", "detail"),
    [
        ("http://{login}{address}", "the proxy {address} refuses the connection"),
        ("http://jane:CAN/ARY@{address}", "the URL of the proxy {address} is not valid"),
        ("ftp://{login}{address}", "the URL of the proxy {address} is not valid"),
        (
            "socks5://{login}{address}",
            "the proxy {address} needs SOCKS, which is not installed: pip install PySocks",
        ),
    ],
)
def test_a_proxy_that_cannot_be_used_is_the_cause(use_proxy, url, text, detail):
    address = f"127.0.0.1:{free_port()}"
    use_proxy(text.format(login=LOGIN, address=address))
    ending = send(url)
    expected = (Outcome.NOT_SENT, detail.format(address=address), False)
    assert (ending.outcome, ending.detail, ending.is_permanent) == expected


@pytest.mark.parametrize("tls", ["", "s"])
def test_a_proxy_that_wants_a_login_is_no_refusal_of_the_channel(use_proxy, tls):
    """A 4xx of the channel itself would be permanent."""
    with in_thread(Proxy(status=407)) as proxy:
        use_proxy(f"http://{LOGIN}127.0.0.1:{proxy.port}")
        ending, why = send(f"json{tls}://hook.test/"), ping(f"http{tls}://switch.test/")
    name = f"the proxy 127.0.0.1:{proxy.port}"
    expected = (Outcome.NOT_SENT, f"{name} answers HTTP 407", False)
    assert (ending.outcome, ending.detail, ending.is_permanent) == expected
    assert why == f"HTTP 407, through {name}"


def test_a_silent_proxy_is_named_when_the_attempt_is_given_up(use_proxy):
    """It takes CONNECT and never answers."""
    record = Recorder(lambda: True)
    sender = threading.Thread(target=send, args=("jsons://hook.test/", record))
    with in_thread(Proxy()) as proxy:
        proxy.is_cut = "silent"
        use_proxy(f"http://{LOGIN}127.0.0.1:{proxy.port}")
        sender.start()
        wait_for(lambda: proxy.heads, 30, "CONNECT at the proxy")
        ending = record.abandon()
    sender.join()
    assert ending.detail == f"no connection through the proxy 127.0.0.1:{proxy.port} within the time budget"


def test_a_ping_logs_in_by_netrc(use_proxy, tmp_path, monkeypatch):
    (tmp_path / "netrc").write_text(
        "machine switch.test login a password b\nmachine localhost login c password d"
    )
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    with in_thread(Proxy(status=204)) as proxy:
        use_proxy(f"http://localhost:{proxy.port}")
        assert ping("http://switch.test/") == ""
    assert {"Authorization: Basic YTpi", "Proxy-Authorization: Basic Yzpk"} <= set(
        proxy.heads[0].splitlines()
    )
