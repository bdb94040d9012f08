"""Messages and pings to real servers, while the resolver, an address, a file or a limit of the host fails."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
import requests.certs
from apprise.plugins.xmpp.adapter import SlixmppAdapter
from apprise.plugins.xmpp.base import NotifyXMPP
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from msgspec.structs import replace
from support.aws.account import stand_in
from support.cluster.processes import Target, wait_for
from support.notify.builders import MESSAGE, settings
from support.notify.resolver import Nameserver, as_resolver
from support.ports import free_port
from support.servers.proxies import Proxy, in_thread, pump
from support.servers.targets import Listener
from support.sinks.authority import make_ca
from support.sinks.http import HttpSink
from support.sinks.mail import MailSink

from watchtower.aws.client import AwsClient, AwsError
from watchtower.cli.client import Peers
from watchtower.clock import SystemClock
from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel, WatchdogSettings
from watchtower.notify import channels, destinations, watchdog
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.hooks import recording
from watchtower.notify.delivery.recorder import Recorder
from watchtower.outbound import sockets
from watchtower.outbound.names import FAILS, NAMES, SLOW
from watchtower.peer import lookahead
from watchtower.probes.tools import Tools

HERE = ("127.0.0.1",)
MAIL = "?from=watchtower@example.test&to=ops@example.test"
HEX = "0123456789abcdef0123456789abcdef"


@pytest.fixture(autouse=True)
def dns():
    """The nameserver of this process."""
    with as_resolver(Nameserver(hook=HERE, other=HERE, proxy=HERE)) as server:
        yield server


@pytest.fixture
def ca(tmp_path, monkeypatch):
    """A trusted authority that vouches for hook.test."""
    made = make_ca(tmp_path, "hook.test")
    for name in ("REQUESTS_CA_BUNDLE", "SSL_CERT_FILE"):
        monkeypatch.setenv(name, str(made.ca_file))
    return made


def untrusted(kind: str) -> str:
    """What is said of a certificate from an unknown authority."""
    remedy = "" if kind == "jsons" else "; name a private CA in the channel's `ca`"
    return f"the certificate is not trusted{remedy}"


def send(url, fence=lambda: True, timeout_s=0.0):
    """The detail of one attempt; "" if it was accepted."""
    channel = Channel(name="hook", url=Secret(url), schema=url.partition(":")[0], timeout_s=timeout_s)
    ending = transport.attempt(channel, MESSAGE, Recorder(fence))
    return "" if ending.outcome is Outcome.ACCEPTED else ending.detail


def ping(url):
    """Why one ping of the watchdog failed, or ""."""
    return asyncio.run(watchdog._request(Secret(url)))


def reach(url):
    """A ping for an http URL, else a message."""
    return ping(url) if url.startswith("http") else send(url)


@contextlib.contextmanager
def receiver(kind, ca):
    """The URL of a receiver of that kind at hook.test."""
    if kind == "ping":
        with contextlib.closing(Target()) as target:
            yield f"http://hook.test:{target.port}/"
    elif kind.startswith("json"):
        with HttpSink(tls=ca.context if kind == "jsons" else None) as sink:
            yield f"{kind}://hook.test:{sink.port}/"
    else:
        with MailSink(tls=None if kind == "insecure" else ca.context, implicit=kind == "ssl") as sink:
            yield f"mailto{'' if kind == 'insecure' else 's'}://hook.test:{sink.port}{MAIL}&mode={kind}"


@contextlib.contextmanager
def black_hole(address, port):
    """An address at which connections hang: its queue is full, so the kernel drops their first packet."""
    with socket.create_server((address, port), backlog=0), socket.socket() as filler:
        filler.connect((address, port))
        yield


def port_of(url):
    """The port in a URL of `receiver`."""
    return int(url.split(":")[2].replace("?", "/").partition("/")[0])


KINDS = {"json": False, "jsons": True, "insecure": False, "starttls": True, "ssl": True, "ping": False}


# The resolver


@pytest.mark.parametrize(("kind", "has_tls"), KINDS.items())
def test_the_last_known_address_is_used(dns, ca, kind, has_tls):
    """It is used while the resolver fails or hangs, after a day only with TLS, and never after NXDOMAIN."""
    with receiver(kind, ca) as url:
        assert reach(url) == ""
        dns.is_failing = True
        assert reach(url) == ""
        for key, known in NAMES._known.items():
            NAMES._known[key] = replace(known, at_boot=known.at_boot - 90_000)
        assert reach(url) == ("" if has_tls else FAILS)
        dns.is_failing = False
        assert reach(url) == ""
        del dns.zone["hook.test"]
        assert reach(url) == "the name does not resolve"
        dns.zone["hook.test"] = HERE
        assert reach(url) == ""
        dns.hang()
        assert reach(url) == ""


@pytest.mark.parametrize("kind", ["jsons", "starttls", "ssl"])
def test_tls_verifies_the_name_at_the_last_address(dns, ca, kind):
    """The address now belongs to somebody with a certificate for another name."""
    NAMES.resolve("other.test", is_verified=True)
    dns.is_failing = True
    with receiver(kind, ca) as url:
        why = send(url.replace("hook.test", "other.test"))
    remedy = "" if kind == "jsons" else "; write the server's name as it appears in the certificate"
    assert why == f"the certificate is not trusted{remedy}, at the last known address: {FAILS}"


def test_a_slow_resolver_is_named_and_does_not_move_the_fence(dns, monkeypatch):
    """Nothing leaves when the answer comes at last; the next attempt has its address."""
    monkeypatch.setattr(watchdog, "TIMEOUT_S", 0.2)
    dns.hang()
    with HttpSink() as sink:
        url, until_s = f"json://hook.test:{sink.port}/", time.monotonic() + 0.5
        assert send(url, lambda: time.monotonic() < until_s) == SLOW
        assert ping(f"http://hook.test:{sink.port}/") == SLOW
        dns.answer()
        assert send(url) == ""
        assert len(sink.received) == 1


def test_only_the_name_of_a_proxy_is_resolved(dns, monkeypatch):
    """Its last address serves too. Without one nothing goes around it, and both causes are named."""
    with HttpSink() as sink, contextlib.closing(Target()) as target, in_thread(Proxy()) as proxy:
        monkeypatch.setenv("http_proxy", f"http://proxy.test:{proxy.port}")
        urls = (f"json://hook.test:{sink.port}/", f"http://hook.test:{target.port}/")
        dns.is_failing = True
        assert {reach(url) for url in urls} == {f"{FAILS} for the name of the proxy proxy.test:{proxy.port}"}
        for dns.is_failing in (False, True):
            assert {reach(url) for url in urls} == {""}
        assert (len(proxy.heads), len(sink.received), target.hits) == (4, 2, 2)
    assert set(dns.asked) == {"proxy.test"}


def test_plugins_without_http_use_the_last_address(dns):
    """Syslog over UDP hands the name to the kernel's sendto."""
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.settimeout(10)
        for dns.is_failing in (False, True):
            assert send(f"rsyslog://hook.test:{server.getsockname()[1]}") == ""
            assert server.recv(4096)


@pytest.mark.parametrize("where", ["hook.test/ops", "chat.test/ops?xmpp=hook.test"])
def test_xmpp_is_given_the_last_address(dns, monkeypatch, where):
    """The account keeps its domain, which TLS verifies. slixmpp is optional, so its caller is replaced."""
    given = []

    def process(adapter):
        given.append(adapter.config)
        adapter.before_message()
        return True

    monkeypatch.setattr(NotifyXMPP, "enabled", True)
    monkeypatch.setattr(SlixmppAdapter, "process", process)
    for dns.is_failing in (False, True):
        assert send(f"xmpps://bot:password@{where}") == ""
    assert [(one.host, one.jid) for one in given] == [("127.0.0.1", f"bot@{where.partition('/')[0]}")] * 2


def test_an_xmpp_session_without_a_message_is_no_delivery(monkeypatch):
    """After a failed TLS handshake, apprise's adapter returns True."""
    monkeypatch.setattr(NotifyXMPP, "enabled", True)
    monkeypatch.setattr(SlixmppAdapter, "process", lambda _: True)
    assert send("xmpps://bot:password@hook.test/ops").startswith("the connection ended before the login")


def test_a_name_that_is_passed_to_connect_has_its_last_address():
    """The libraries for SMPP and Growl connect in this way. Nothing listens at the first address."""
    answers = [("127.0.0.8", "127.0.0.9")]
    NAMES._lookup = lambda _: answers.pop()
    with socket.create_server(("127.0.0.9", 0)) as server:
        for _ in ("answered", "failed"):
            with recording(Recorder(lambda: True)), socket.socket() as sock:
                sock.connect(("localhost", server.getsockname()[1]))
                assert sock.getpeername() == server.getsockname()


def test_messages_travel_in_segments_that_fit_through_tunnels():
    """The server keeps to that size too. After an attempt without an answer it is the smallest."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        for size_bytes in (1_200, 536):
            with sockets.connect(HERE, port, 10), server.accept()[0] as accepted:
                assert (
                    size_bytes - 40
                    <= accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)
                    <= size_bytes
                )
            sockets.note_failure(*HERE, port)


def test_an_aws_probe_uses_no_stored_address(monkeypatch):
    """The stored address is dead. The probe asks the system's resolver, as a client would."""
    answers = [("127.0.0.9",)]
    NAMES._lookup = lambda _: answers.pop()
    NAMES.resolve("localhost", is_verified=False)

    async def read():
        tools = Tools(SystemClock(), "a", lambda _: True)
        try:
            return await tools.region("")._client.call("route53", "ListHostedZones")
        finally:
            await tools.close()

    with stand_in() as account:
        for name, value in account.environ.items():
            monkeypatch.setenv(name, value.replace("//127.0.0.1", "//localhost"))
        with pytest.raises(AwsError, match="refused"):
            asyncio.run(AwsClient(SystemClock()).call("route53", "ListHostedZones"))
        assert asyncio.run(read())["HostedZones"] == []


def test_other_code_in_the_process_sees_the_real_resolver(dns):
    """Probes may run here. The hooks act only within an attempt."""
    dns.zone["localhost"] = ("127.0.0.9",)
    NAMES._lookup = lambda name: dns.zone[name]
    with recording(Recorder(lambda: True)):
        assert socket.gethostbyname("localhost") == "127.0.0.9"
        assert {one[4][0] for one in socket.getaddrinfo("localhost", 1)} == {"127.0.0.9"}
    assert "127.0.0.9" not in {one[4][0] for one in socket.getaddrinfo("localhost", 1)}


# Trying a channel


def tried(url):
    """Why no connection can be made."""
    made = settings({"chat": url})
    trouble = destinations.try_connection(made, made.channels["chat"], 4.0)
    return None if trouble is None else trouble.text


def test_a_channel_is_tried_without_a_message(ca, caplog):
    with HttpSink(tls=ca.context) as hook, MailSink() as relay:
        for scheme in ("jsons", "ntfys", "gotifys", "mmosts"):
            assert tried(f"{scheme}://hook.test:{hook.port}/{HEX}") == ""
        assert tried(f"jsons://other.test:{hook.port}/") == untrusted("jsons")
        assert tried(f"mailto://hook.test:{relay.port}{MAIL}") == ""
        assert tried(f"mailto://hook.test:{free_port()}{MAIL}") == "connection refused"
        assert tried(f"irc://hook.test:{relay.port}/#ops") is None
        assert (len(hook.received), len(relay.received)) == (0, 0)
    assert HEX not in caplog.text


# Looking ahead


@pytest.mark.parametrize(
    ("url", "hosts"),
    [
        ("jsons://user:password@hook.test:8443/x", {"hook.test"}),
        (f"slack://T1JJ3T3L2/A1BRTD4JD/{HEX[:24]}", {"hooks.slack.com"}),
        ("slack://xoxb-1234-1234-4ddbc191d40ee098cbaae6f3523ada2d/#ops", {"slack.com"}),
        (f"pagerduty://{HEX}?region=eu", {"events.eu.pagerduty.com"}),
        (f"tgram://123456789:{HEX}/42", {"api.telegram.org"}),
        ("ntfys://hook.test/alerts", {"hook.test"}),
        (
            f"o365://ops@example.test/tenant/{HEX}/{HEX}/to@example.test",
            {"login.microsoftonline.com", "graph.microsoft.com"},
        ),
        (f"mailtos://example.test{MAIL}&smtp=relay.test", {"relay.test"}),
        ("irc://chat.test/#ops", {"chat.test"}),
        ("aprs://N0CALL:12345@N1CALL", {"euro.aprs2.net"}),
        ("syslog://", set()),
    ],
)
def test_the_hosts_of_a_channel_are_known_ahead(dns, caplog, url, hosts):
    """Finding them out asks no resolver, connects nowhere and logs nothing."""
    assert destinations.prepare(settings({"chat": url})) == hosts
    assert (dns.asked, caplog.text) == ([], "")


def test_both_hosts_of_fcm_are_known_ahead(tmp_path):
    """Its key file names the host of the login, which comes first."""
    key = rsa.generate_private_key(65_537, 2048).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    account = dict.fromkeys(("project_id", "private_key_id", "client_email"), "shop")
    account |= {"type": "service_account", "private_key": key.decode(), "token_uri": "https://login.test/t"}
    (tmp_path / "key.json").write_text(json.dumps(account))
    url = f"fcm://shop/device?keyfile={tmp_path}/key.json"
    assert destinations.prepare(settings({"chat": url})) == {"login.test", "fcm.googleapis.com"}


@pytest.mark.parametrize(
    ("proxy", "hosts"),
    [
        ("http://proxy.test:3128", {"proxy.test"}),
        ("socks5h://proxy.test", {"proxy.test"}),
        ("socks5://proxy.test", {"proxy.test", "hook.test", "switch.test"}),
        ("http://jane:12/password@proxy.test:3128", set()),
    ],
)
def test_behind_a_proxy_its_name_is_looked_up_ahead(monkeypatch, proxy, hosts):
    """The names that it resolves for us are not shown to our resolver, nor is a part of its login."""
    monkeypatch.setenv("all_proxy", proxy)
    pings = WatchdogSettings(ping=Secret("https://switch.test/x"))
    assert destinations.prepare(replace(settings({"chat": "jsons://hook.test/"}), watchdog=pings)) == hosts


def test_a_peer_looks_ahead_and_remembers_across_a_restart(dns, tmp_path, caplog):
    """A channel that a reload has added was never used, and is reached by a process without a resolver."""
    file = tmp_path / "a" / lookahead.FILE
    file.parent.mkdir()
    file.write_text("{damaged")
    with HttpSink() as sink:
        url = f"json://hook.test:{sink.port}/"
        running = [replace(settings({"chat": "json://other.test/"}), storage_path=str(tmp_path))]

        async def run():
            await lookahead.restore_addresses(running[-1])
            async with lookahead.looking_ahead(lambda: running[-1]):
                await asyncio.to_thread(wait_for, lambda: "other.test" in dns.asked, 30, "a lookup")
                running.append(replace(running[0], channels=settings({"chat": url}).channels))
                await asyncio.to_thread(
                    wait_for, lambda: file.read_text().count("127.0.0.1") == 2, 30, "the file"
                )

        asyncio.run(run())
        assert "is ignored: it is damaged" in caplog.text
        assert sink.received == []
        with as_resolver(Nameserver()) as after:
            after.is_failing = True
            asyncio.run(lookahead.restore_addresses(running[-1]))
            assert send(url) == ""


# Addresses


@pytest.mark.parametrize("kind", KINDS)
def test_all_addresses_are_tried_side_by_side(dns, ca, kind):
    """Two hang and one refuses, before the one that works."""
    dns.zone["hook.test"] = ("127.0.0.2", "127.0.0.3", "127.0.0.4", *HERE)
    with (
        receiver(kind, ca) as url,
        black_hole("127.0.0.2", port_of(url)),
        black_hole("127.0.0.3", port_of(url)),
    ):
        until_s = time.monotonic() + 4
        assert (ping(url) if kind == "ping" else send(url, lambda: time.monotonic() < until_s)) == ""


def test_a_plugin_that_tries_addresses_in_turn_is_given_one_that_answers(dns):
    dns.zone["hook.test"] = ("127.0.0.2", *HERE)
    record, port = Recorder(lambda: True), free_port()
    record.dialler.is_direct = True
    with socket.create_server(("127.0.0.1", port)), black_hole("127.0.0.2", port), recording(record):
        found = socket.getaddrinfo("hook.test", port, 0, socket.SOCK_STREAM)
        socket.create_connection(("hook.test", port), 2).close()
    assert [one[4] for one in found] == [("127.0.0.1", port)]


def test_aws_and_the_command_line_try_all_addresses(dns, monkeypatch):
    """They wait longer for one address than a person would."""
    dns.zone["hook.test"] = ("127.0.0.2", *HERE)
    with stand_in() as account:
        for name, value in account.environ.items():
            monkeypatch.setenv(name, value.replace("//127.0.0.1", "//hook.test"))
        with black_hole("127.0.0.2", port_of(os.environ["AWS_ENDPOINT_URL"])):
            client = AwsClient(SystemClock())
            assert asyncio.run(client.call("route53", "ListHostedZones"))["HostedZones"] == []
            client.close()
    monkeypatch.setattr(sockets, "addresses_of", dns)
    with contextlib.closing(Target()) as target, black_hole("127.0.0.2", target.port):
        assert Peers([f"http://hook.test:{target.port}"]).get("/") == {"db": "up"}


@pytest.mark.parametrize("kind", ["json", "ping"])
def test_an_address_that_accepts_and_hangs_goes_last(dns, ca, kind, monkeypatch):
    """It wins every race, as IPv6 does on a path that drops large packets."""
    monkeypatch.setattr(watchdog, "TIMEOUT_S", 2.0)
    dns.zone["hook.test"] = ("127.0.0.2", *HERE)
    with receiver(kind, ca) as url, socket.create_server(("127.0.0.2", port_of(url))):
        once = ping if kind == "ping" else lambda url: send(url, timeout_s=2.0)
        assert once(url).endswith("no answer in time")
        assert once(url) == ""


def test_the_error_that_says_most_is_named(dns):
    """An address that this host cannot use at all does not hide the refusal at another."""
    dns.zone["hook.test"] = ("::ffff:127.0.0.1", "127.0.0.1")
    port = free_port()
    with black_hole("127.0.0.2", port):
        with pytest.raises(ConnectionRefusedError):
            sockets.connect(["127.0.0.2", "127.0.0.1"], port, 0.3)
        with pytest.raises(TimeoutError):
            sockets.connect(["127.0.0.2"], port, 0.1)
    assert {send(f"json://hook.test:{port}/"), ping(f"http://hook.test:{port}/")} == {"connection refused"}


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_late_connection_serves_the_next_attempt(ca, monkeypatch, is_closed):
    """The proxy is slower than the fence allows. A connection that was closed meanwhile is not used."""
    monkeypatch.setattr(channels, "CONNECT_TIMEOUT_S", 1.0)
    tunnels = []

    async def slow(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        tunnels.append(writer.get_extra_info("socket"))
        await asyncio.sleep(1.5)  # noqa: TID251 - this proxy is slow
        onward_reader, onward_writer = await asyncio.open_connection("127.0.0.1", sink.port)
        writer.write(b"HTTP/1.1 200 Connected\r\n\r\n")
        with contextlib.closing(onward_writer):
            await asyncio.gather(pump(reader, onward_writer), pump(onward_reader, writer))

    def attempt():
        count = len(tunnels)
        return send("jsons://hook.test/", lambda: len(tunnels) == count)

    with HttpSink(tls=ca.context) as sink, in_thread(Listener(slow)) as proxy:
        monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{proxy.port}")
        through = f"through the proxy 127.0.0.1:{proxy.port}"
        assert attempt() == f"no answer in time, {through}"
        assert attempt().startswith(f"its time to send had run out: connecting {through} took ")
        assert sink.received == []
        if is_closed:
            tunnels[-1].shutdown(socket.SHUT_RDWR)
        assert (send("jsons://hook.test/") if is_closed else attempt()) == ""
        assert (len(sink.received), len(tunnels)) == (1, 2 + is_closed)


# SOCKS


@pytest.mark.parametrize("scheme", ["socks5h", "socks5"])
@pytest.mark.parametrize("tls", ["", "s"])
def test_a_ping_goes_through_a_socks_proxy(dns, ca, monkeypatch, scheme, tls):
    goals = []

    async def socks(reader, writer):
        await reader.readexactly((await reader.readexactly(2))[1])
        writer.write(b"\5\0")
        is_name = (await reader.readexactly(4))[3] == 3
        goals.append(await reader.readexactly((await reader.readexactly(1))[0] if is_name else 4))
        port = int.from_bytes(await reader.readexactly(2))
        onward_reader, onward_writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"\5\0\0\1" + bytes(6))
        with contextlib.closing(onward_writer):
            await asyncio.gather(pump(reader, onward_writer), pump(onward_reader, writer))

    async def switch(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    with in_thread(Listener(switch, ca.context if tls else None)) as target:
        url = f"http{tls}://hook.test:{target.port}/"
        with in_thread(Listener(socks)) as proxy:
            monkeypatch.setenv("all_proxy", f"{scheme}://proxy.test:{proxy.port}")
            for dns.is_failing in (False, True):
                assert ping(url) == ""
            monkeypatch.delenv("SSL_CERT_FILE")
            assert asyncio.run(watchdog._request(Secret(url), str(ca.ca_file))) == ""
        dns.is_failing = False
        assert ping(url) == f"no connection, through the proxy proxy.test:{proxy.port}"
    assert goals == [b"hook.test" if scheme == "socks5h" else bytes([127, 0, 0, 1])] * 3


# The host


def _hanging(file: Path):
    file.unlink()
    os.mkfifo(file)


@pytest.mark.parametrize("kind", ["jsons", "starttls"])
@pytest.mark.parametrize(
    "fault",
    [Path.unlink, lambda file: file.write_text("damaged"), _hanging],
    ids=["gone", "damaged", "hangs"],
)
def test_a_ca_file_that_fails_after_the_start(ca, kind, fault):
    """What was read ahead serves. A new file counts at once, so an authority can be withdrawn."""
    with receiver(kind, ca) as url:
        destinations.prepare(settings({"chat": url}))
        fault(ca.ca_file)
        assert send(url) == ""
        if ca.ca_file.is_fifo():
            # Its reader may open it a second time, so it goes before the reader is set free.
            with ca.ca_file.open("wb"):
                ca.ca_file.unlink()
        make_ca(ca.ca_file.parent)
        wait_for(lambda: send(url) == untrusted(kind), 10, "the new file")


@pytest.fixture
def folder(ca, tmp_path):
    """A CA folder that holds the authority `ca`."""
    made = tmp_path / "authorities"
    made.mkdir()
    (made / "ca.pem").write_bytes(ca.ca_file.read_bytes())
    subprocess.run(["openssl", "rehash", str(made)], check=True)
    return made


@pytest.mark.parametrize(
    "fault",
    [lambda entry: entry.write_text("damaged"), Path.mkdir, lambda entry: entry.symlink_to("/proc/self/mem")],
    ids=["damaged", "a folder", "input/output error"],
)
def test_a_bad_entry_of_a_ca_folder_is_skipped(ca, folder, monkeypatch, fault):
    """It hides no other authority, and keeps none from being withdrawn. One that was good keeps serving."""
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(folder))
    fault(folder / "00000000.0")
    with receiver("jsons", ca) as url:
        assert send(url) == ""
        (folder / "ca.pem").write_text("damaged")
        assert send(url) == ""
        (folder / "ca.pem").unlink()
        wait_for(lambda: send(url) == untrusted("jsons"), 10, "the removal")


@pytest.mark.parametrize(
    ("kind", "variable", "has_file"),
    [
        ("starttls", "SSL_CERT_DIR", True),
        ("starttls", "SSL_CERT_DIR", False),
        ("jsons", "REQUESTS_CA_BUNDLE", False),
    ],
)
def test_an_authority_that_leaves_its_folder_is_not_trusted(
    ca, folder, monkeypatch, *, kind, variable, has_file
):
    monkeypatch.setenv(variable, str(folder))
    monkeypatch.setenv("SSL_CERT_FILE", requests.certs.where() if has_file else str(folder / "missing"))
    with receiver(kind, ca) as url:
        assert send(url) == ""
        (folder / "ca.pem").unlink()
        wait_for(lambda: send(url) == untrusted(kind), 10, "the removal")


def _output(*command):
    """The lines that a new process prints."""
    done = subprocess.run(
        command,
        env=os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


FIRST_READ = """
import contextlib, os, resource, sys
from watchtower.outbound import files
from watchtower.outbound.failures import CaFileError

os.environ["SSL_CERT_DIR"] = os.devnull  # so that the file is the first thing to be opened
limits = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
with contextlib.suppress(CaFileError):
    files.authorities(*sys.argv[1:])
resource.setrlimit(resource.RLIMIT_NOFILE, limits)
print(len(files.authorities(*sys.argv[1:]).get_ca_certs()))
"""


@pytest.mark.parametrize("is_folder", [False, True])
def test_authorities_are_read_again_after_a_first_read_that_failed(folder, is_folder):
    """The process had no descriptor. The file itself never changes."""
    assert _output(sys.executable, "-c", FIRST_READ, *[folder] * is_folder) == ["1"]


def test_a_ca_file_that_was_never_there_is_named(tmp_path, monkeypatch):
    """The proxy is not blamed, and the message is not sent without verification."""
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "missing.pem"))
    monkeypatch.setenv("https_proxy", "http://proxy.test:1")
    assert send("jsons://hook.test/") == "the CA file cannot be read"


def test_a_hanging_netrc_falls_back_to_its_last_login(tmp_path, monkeypatch):
    file = tmp_path / "netrc"
    file.write_text("machine hook.test login a password b")
    monkeypatch.setenv("NETRC", str(file))
    with HttpSink() as sink:
        url = f"json://hook.test:{sink.port}/"
        assert send(url) == ""
        _hanging(file)
        assert send(url) == ""
        file.write_text("")
        assert [one.headers["Authorization"] for one in sink.received] == ["Basic YTpi"] * 2


def test_a_login_that_leaves_netrc_is_not_sent(tmp_path, monkeypatch):
    """A file that is damaged or gone withdraws nothing."""
    file = tmp_path / "netrc"
    monkeypatch.setenv("NETRC", str(file))
    with HttpSink() as sink:
        for content in (
            "machine hook.test login a password b",
            "damaged",
            None,
            "machine other.test login a",
        ):
            file.unlink(missing_ok=True)
            if content:
                file.write_text(content)
            assert send(f"json://hook.test:{sink.port}/") == ""
        assert [one.headers.get("Authorization") for one in sink.received] == [*["Basic YTpi"] * 3, None]


SLOW_IMPORT = """
import sys, threading
from support.notify.builders import MESSAGE, settings
from watchtower.notify import channels
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.recorder import Recorder
from watchtower.outbound import patches

patches.install()
loaded, added = settings({"loaded": sys.argv[1], "added": sys.argv[2]}).channels.values()
channels.warm([loaded])
hangs = threading.Event()

def disk(event, arguments):
    if event == "open" and "pushover" in str(arguments[0]):
        hangs.set()
        threading.Event().wait()

sys.addaudithook(disk)
threading.Thread(target=channels.warm, args=([added],), daemon=True).start()
assert hangs.wait(60)

def send():
    print(transport.attempt(loaded, MESSAGE, Recorder(lambda: True)).outcome.value)

alert = threading.Thread(target=send, daemon=True)
alert.start()
alert.join(10)
"""


@pytest.mark.parametrize("added", [f"pover://{HEX[:30]}@{HEX[:30]}", "syslog://"], ids=["one", "all"])
def test_a_loaded_channel_does_not_wait_for_other_plugins(added):
    """The disk hangs while the plugin of a new channel is imported, alone or with all others."""
    with HttpSink() as sink:
        url = f"json://127.0.0.1:{sink.port}/"
        assert _output(sys.executable, "-c", SLOW_IMPORT, url, added) == ["accepted"]


EXHAUSTED = """
import asyncio, contextlib, json, os, resource, sys, threading
from support.notify.builders import MESSAGE, settings
from watchtower.peer import lookahead
from watchtower.notify.delivery.recorder import Recorder
from watchtower.notify.delivery.transport import ThreadTransport
from watchtower.outbound.names import NAMES

async def main():
    running, transport = settings(json.loads(sys.argv[2])), ThreadTransport()
    await transport.warm(running.channels.values())
    async with lookahead.looking_ahead(lambda: running):
        while not NAMES.knows(["localhost"]):
            await asyncio.sleep(0.05)
        if sys.argv[1] == "threads":
            threading.stack_size(2**50)
        else:
            resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
            with contextlib.suppress(OSError):
                while True:
                    os.dup(0)
        for channel in [*running.channels.values()] * 3:
            print((await transport.post(channel, lambda: MESSAGE, Recorder(lambda: True))).outcome.value)

asyncio.run(main())
"""


@pytest.mark.parametrize("limit", ["threads", "descriptors"])
def test_a_process_at_its_limit_still_sends(ca, tmp_path, limit):
    """Its first messages come when it can start no thread, or open no file."""
    with receiver("jsons", ca) as hook, receiver("starttls", ca) as mail:
        urls = {
            "hook": hook.replace("hook.test", "localhost"),
            "mail": mail.replace("hook.test", "localhost"),
        }
        done = subprocess.run(
            [sys.executable, "-c", EXHAUSTED, limit, json.dumps(urls)],
            env=os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            cwd=tmp_path,
            timeout=120,
            check=False,
        )
    assert done.stdout.split() == ["accepted"] * 6, done.stderr


NSSWITCH = """
import asyncio, socket, subprocess, sys, threading
from pathlib import Path
import dns.message, dns.rcode, dns.rrset
from watchtower.clock import SystemClock
from watchtower.outbound.names import Names
from watchtower.probes.lookups import responds
from watchtower.probes.net.connection import Resolver

def configure(name, content):
    file = Path(sys.argv[1], name)
    file.write_text(content)
    subprocess.run(["mount", "--bind", file, f"/etc/{name}"], check=True)

def serve():
    while True:
        wire, client = server.recvfrom(512)
        reply = dns.message.make_response(dns.message.from_wire(wire), recursion_available=True)
        asked = reply.question[0]
        # One state for both questions, or `A,AAAA`.
        does = state.replace("works", "127.0.0.7,NOERROR").split(",")[0 if asked.rdtype == 1 else -1]
        if does == "silent":
            continue
        if does.isupper():
            reply.set_rcode(dns.rcode.from_text(does))
        else:
            reply.answer.append(dns.rrset.from_text(asked.name, 0, "IN", asked.rdtype, does))
        server.sendto(reply.to_wire(), client)

subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
configure("nsswitch.conf", f"hosts: {sys.argv[2]}\\n")
configure("resolv.conf", "nameserver 127.0.0.1\\noptions timeout:1 attempts:1")
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("127.0.0.1", 53))
threading.Thread(target=serve, daemon=True).start()
names = Names(SystemClock())
for state in sys.argv[3:]:
    if state == "unreachable":
        subprocess.run(["ip", "address", "flush", "lo"], check=True)
    names._jobs.join("hook.test").future.exception()
    try:
        print(*names.resolve("hook.test", is_verified=True).addresses)
    except OSError as error:
        print(error.strerror)
print(asyncio.run(responds(Resolver(), "hook.test")))
"""


@pytest.mark.parametrize(
    ("states", "last"),
    [
        ("works silent", "127.0.0.7"),
        ("works SERVFAIL", "127.0.0.7"),
        ("works unreachable", "127.0.0.7"),
        ("works NXDOMAIN", "the name does not resolve"),
        ("works NOERROR", "the name does not resolve"),
        ("works NXDOMAIN SERVFAIL", FAILS),
    ],
)
def test_only_a_nameserver_can_say_that_a_name_is_gone(tmp_path, states, last):
    """A source after `dns` in nsswitch.conf makes getaddrinfo report each failure as an unknown name."""
    lines = _looked_up(tmp_path, "dns files", states)
    assert (lines[0], lines[-2]) == ("127.0.0.7", last)
    assert lines[-1] == str(states.endswith(("NXDOMAIN", "NOERROR"))), "probes must tell them apart, too"


@pytest.mark.parametrize(
    ("states", "last", "responds"),
    [
        ("works SERVFAIL,NOERROR", "127.0.0.7", False),
        ("works NOERROR", "the name does not resolve", True),
        ("127.0.0.7,2001:db8::1 SERVFAIL,2001:db8::2", "2001:db8::2 127.0.0.7", False),
        ("127.0.0.7,::1 SERVFAIL,::1", "::1 127.0.0.7", True),
        ("127.0.0.7,2001:db8::1 NOERROR,2001:db8::2", "2001:db8::2", True),
    ],
)
def test_a_failure_for_one_family_erases_no_address(tmp_path, states, last, responds):
    """A cache without its upstream still has the answer for AAAA, and getaddrinfo reports only that."""
    assert _looked_up(tmp_path, "files dns", states)[-2:] == [last, str(responds)]


def _looked_up(folder, sources, states):
    alone = ("unshare", "--map-root-user", "--net", "--mount")
    return _output(*alone, sys.executable, "-c", NSSWITCH, folder, sources, *states.split())
