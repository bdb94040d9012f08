"""MQTT probes against a real Mosquitto, with paho-mqtt on the other side, and against misbehaving brokers."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion
from support.cli.config_files import load_text
from support.cluster.processes import wait_for
from support.ports import free_port
from support.probes.probing import probe_all, probe_once, probe_url
from support.servers.mosquitto import PASSWORD, Device, Mosquitto, mosquitto
from support.servers.targets import Authority, Handler, Listener, after_words, endless, hang, hang_up, say

from watchtower.config.loader import service_from_url
from watchtower.core.model import Result
from watchtower.errors import ConfigError
from watchtower.probes.kinds.mqtt import ANY_MESSAGE, client
from watchtower.probes.kinds.mqtt import probe as mqtt

SHORT = "1.5s"
"""The timeout of a probe that waits in vain."""
CONNACK, SUBACK = b"\x20\2\0\0", b"\x90\3\0\1\0"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory, authority: Authority) -> Iterator[Mosquitto]:
    broker = mosquitto(tmp_path_factory.mktemp("mosquitto"), authority)
    with broker.running():
        yield broker


@pytest.fixture
def device(broker: Mosquitto) -> Iterator[Device]:
    with broker.device() as device:
        yield device


def check(result: Result, opinion: str, pattern: str) -> None:
    assert result.opinion == opinion, result.text
    assert re.fullmatch(pattern, result.text), result.text


def scripted(handler: Handler, **keys: Any) -> Result:
    async def run() -> Result:
        async with Listener(handler) as server:
            one = service_from_url(f"mqtt://127.0.0.1:{server.port}", options=keys)
            return await probe_once(one.target, expect=one.expect, timeout_s=one.timeout_s)

    return asyncio.run(run())


def subscribed(then: Handler) -> Handler:
    return after_words(say(CONNACK, after_words(then)))


def test_a_bare_url_logs_in_and_publishes_nothing(broker: Mosquitto, device: Device) -> None:
    seen = device.subscribe("watchtower/#")
    result = probe_url(broker.url())
    check(result, "up", r"logged in in .*, MQTT 3\.1\.1")
    assert list(result.phases_ms) == ["connect", "login"]
    device.client.publish("watchtower/last", "x")
    wait_for(lambda: seen, 20, "the device's own message arrives")
    assert [message.topic for message in seen] == ["watchtower/last"]
    check(probe_url(broker.url(), expect="body == x"), "unknown", "body cannot be read: .* no `topic`.*")


def test_refused_logins(broker: Mosquitto) -> None:
    url = f"mqtt://127.0.0.1:{broker.port}"
    check(
        probe_url(url, user="probe", password="outdated"),
        "down",
        "login refused: wrong user name or password.*",
    )
    check(probe_url(url), "down", r"login refused: not authorized without a user \(code 5\)")


def test_the_next_host_is_tried(broker: Mosquitto) -> None:
    url = broker.url().replace("@", f"@127.0.0.1:{free_port()},")
    check(
        probe_url(url, publish="true"), "up", f"published message came back from 127.0.0.1:{broker.port} .*"
    )


def test_many_probes_get_their_own_message_and_leave_nothing(broker: Mosquitto, device: Device) -> None:
    seen, logged = device.subscribe("watchtower/#"), len(broker.log())
    target = service_from_url(broker.url(), options={"publish": "true"}).target
    for result in asyncio.run(probe_all(dict.fromkeys(range(36), target))).values():
        check(result, "up", "published message came back in .*")
    wait_for(lambda: len(seen) == 36, 20, "paho has read every message")
    assert len({message.topic for message in seen}) == 36
    # Without a DISCONNECT the line is "closed its connection", and c1 is the clean session.
    for line in (r"as watchtower\w{12} \(p2, c1,", r"Client watchtower\w{12} disconnected\."):
        wait_for(lambda line=line: len(re.findall(line, broker.log()[logged:])) == 36, 20, line)
    check(probe_url(broker.url(), topic="watchtower/+", timeout=SHORT), "down", "no message on .*")


def test_an_acl_that_forbids_writing(broker: Mosquitto) -> None:
    """Whether Mosquitto closes the connection or only drops the message depends on its version."""
    result = probe_url(broker.url("reader"), publish="true", timeout=SHORT)
    check(result, "down", "the .*published message.*; the user may lack .*permission.*")


def test_an_acl_that_drops_the_message(broker: Mosquitto) -> None:
    result = probe_url(broker.url("writer"), publish="true", timeout=SHORT)
    assert (result.opinion, result.kind) == ("down", "timeout")
    assert result.text == (
        "the published message did not come back within the timeout of 1.5 s; "
        "the user may lack permission to write or read watchtower/+"
    )


def test_publishing_below_a_topic(broker: Mosquitto) -> None:
    check(probe_url(broker.url("tenant"), publish="true", topic="tenants/7"), "up", "published message .*")


def test_a_retained_message(broker: Mosquitto, device: Device) -> None:
    device.retain("küche/state", '{"state": "online", "place": "private"}')
    result = probe_url(broker.url(), topic="küche/state", expect=["json.state == online", "retained == true"])
    check(result, "up", r"retained message on küche/state \(39 bytes\) in .*")
    assert "private" not in repr(result)
    hidden = probe_url(broker.url("writer"), topic="küche/state", timeout=SHORT)
    check(
        hidden, "down", "no message on küche/state within .*; none was published, or the user may not read it"
    )
    check(probe_url(broker.url(), topic="$SYS/broker/version", expect="body ~ ^mosquitto"), "up", ".*")


@pytest.mark.parametrize("live", ["retained == false", "not retained == true"])
def test_a_live_message_is_awaited(broker: Mosquitto, device: Device, live: str) -> None:
    device.retain("pump/state", "on")
    stale = probe_url(broker.url(), topic="pump/state", expect=live, timeout=SHORT)
    check(
        stale,
        "down",
        "no live message within the timeout; retained message on pump/state: retained is true.*",
    )
    with device.repeating("pump/state", "starting", "on"):
        check(probe_url(broker.url(), topic="pump/state", expect=live), "up", "message on pump/state .*")
        check(
            probe_url(broker.url(), topic="pump/+", expect=[live, "body == on"]),
            "up",
            "message on pump/state .*",
        )


def test_a_later_message_does_not_turn_a_warning_into_an_outage(broker: Mosquitto, device: Device) -> None:
    keys = {"expect": "json.battery exists", "warn": "json.battery > 20", "timeout": SHORT}
    with device.repeating("door", '{"battery": 5}', '{"event": "open"}'):
        check(
            probe_url(broker.url(), topic="door", **keys), "degraded", "message on door: json.battery is 5 .*"
        )


@pytest.mark.parametrize("keys", [{}, {"expect": "json.celsius < 30"}, {"expect": "not json.error exists"}])
def test_a_retained_message_keeps_no_dead_device_up(broker: Mosquitto, device: Device, keys: Any) -> None:
    device.retain("sensor", '{"celsius": 21}')
    dead = probe_url(broker.url(), topic="sensor", timeout=SHORT, **keys)
    check(dead, "down", f"only a retained message on sensor, .*; to accept it, expect `{ANY_MESSAGE}`")
    with device.repeating("sensor", '{"celsius": 22}'):
        check(probe_url(broker.url(), topic="sensor", **keys), "up", "message on sensor .*")


@pytest.mark.parametrize(
    "expect", ["json.state == online", "json.state != Offline", "json.connected == true"]
)
def test_the_retained_state_of_a_last_will_counts(broker: Mosquitto, device: Device, expect: str) -> None:
    device.retain("door/availability", '{"state": "online", "connected": true}')
    check(probe_url(broker.url(), topic="door/availability", expect=expect), "up", "retained message .*")


def test_time_ends_with_the_message(broker: Mosquitto, device: Device) -> None:
    device.retain("lamp", "dim")
    result = probe_url(
        broker.url(), topic="lamp", expect=["time < 1s", ANY_MESSAGE], warn="body == on", timeout=SHORT
    )
    check(result, "degraded", '.*retained message on lamp: body is "dim".*')
    assert result.duration_ms > 1000, "the next probe would seem overdue"


def test_the_age_of_a_retained_message(broker: Mosquitto, device: Device) -> None:
    device.retain("meter", f'{{"at": "{datetime.now(UTC).isoformat()}"}}')
    check(probe_url(broker.url(), topic="meter", expect="json.at newer 5m"), "up", ".*")


def test_a_negative_condition_applies_to_every_retained_message(broker: Mosquitto, device: Device) -> None:
    for number in range(9):
        device.retain(f"fleet/{number}/state", "online")
    keys = {"topic": "fleet/+/state", "expect": "body != offline"}
    check(probe_url(broker.url(), **keys), "up", ".*")
    device.retain("fleet/4/state", "offline")
    for more in ({}, {"warn": "body exists"}):
        check(
            probe_url(broker.url(), **keys, **more),
            "down",
            'retained message on fleet/4/state: body is "offl.*',
        )
    check(probe_url(broker.url(), topic="fleet/#", expect="body == offline"), "up", ".* fleet/4/state .*")


@pytest.mark.parametrize("size_bytes", [1, 121, 122, 16_377, 16_378, 2_100_000])
def test_sizes_around_each_length_of_the_header(broker: Mosquitto, device: Device, size_bytes: int) -> None:
    device.retain("blob", b"\xff" * size_bytes)
    result = probe_url(broker.url(), topic="blob", expect=ANY_MESSAGE)
    assert f"({size_bytes}" in result.text.replace(",", ""), result.text


def test_a_large_message_is_cut_and_skipped(broker: Mosquitto, device: Device) -> None:
    device.retain("map", f'{{"tiles": "{"x" * 600_000}", "ok": true}}')
    check(probe_url(broker.url(), topic="map", expect=["body contains tiles", ANY_MESSAGE]), "up", ".*")
    check(
        probe_url(broker.url(), topic="map", expect=["json.ok == true", ANY_MESSAGE], timeout=SHORT),
        "unknown",
        ".*256 KiB.*",
    )
    with device.repeating("map", '{"ok": true}'):
        check(probe_url(broker.url(), topic="map", expect="json.ok == true"), "up", "message on map .*")


def test_tls(broker: Mosquitto, authority: Authority, tmp_path: Path) -> None:
    url, ca = f"mqtts://probe:{PASSWORD}@localhost:{broker.tls_port}", str(authority.ca_file)
    check(probe_url(url, ca=ca, publish="true"), "up", ".*, TLSv1.3, certificate valid for .*")
    check(probe_url(url, ca=ca, warn="cert.expires > 60d"), "degraded", "certificate expires in .*")
    assert probe_url(url).kind == "tls"
    assert probe_url(url.replace("localhost", "127.0.0.1"), ca=ca).kind == "tls"
    url = f"mqtts://localhost:{broker.mutual_port}"
    check(probe_url(url, ca=ca, cert=str(authority.pem("probe")), publish="true"), "up", ".*")
    check(probe_url(url, ca=ca), "down", "TLS failed: the server requires a client certificate")
    foreign = str(Authority(tmp_path, "Other").pem("probe"))
    check(probe_url(url, ca=ca, cert=foreign), "down", "TLS failed: the server does not accept our client .*")


def test_the_packets_are_those_of_paho() -> None:
    topic, password = "ü/" * 100, "p" * 200

    async def sent_by(talk: Any) -> bytes:
        chunks = []

        async def record(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.write(CONNACK + SUBACK + b"\x30\3\0\1a")
            chunks.append(await reader.read())

        async with Listener(record) as server:
            await talk(server.port)
            await server.settled()
        return chunks[0]

    async def ours(port: int) -> None:
        keys = {"user": "probe", "password": password, "topic": topic}
        await probe_once(service_from_url(f"mqtt://127.0.0.1:{port}", options=keys).target, timeout_s=9.5)

    def paho(port: int, client_id: str, keep_alive_s: int) -> None:
        theirs = Client(CallbackAPIVersion.VERSION2, client_id)
        theirs.username_pw_set("probe", password)
        theirs.connect("127.0.0.1", port, keep_alive_s)
        theirs.on_connect = lambda *_: theirs.subscribe(topic)
        theirs.on_message = lambda *_: theirs.disconnect()
        theirs.loop_forever()

    sent = asyncio.run(sent_by(ours))
    assert sent == asyncio.run(
        sent_by(lambda port: asyncio.to_thread(paho, port, sent[15:37].decode(), sent[12]))
    )


@pytest.mark.parametrize(
    ("handler", "pattern"),
    [
        (after_words(say(b"HTTP/1.1 400 Bad Request\r\n")), 'not MQTT: received "HTTP/1.1 400 Bad Request"'),
        (after_words(say(b"\x20\2\0\3")), r"login refused: the broker is unavailable \(code 3\)"),
        (subscribed(say(b"\x90\3\0\1\x80")), "the broker refuses the subscription; .*"),
        (subscribed(hang_up), "the broker closed the connection after the subscription; .*"),
        (
            subscribed(say(SUBACK, after_words(hang_up))),
            ".* closed the connection after the published message.*",
        ),
        (subscribed(say(SUBACK, after_words(say(SUBACK * 2)))), "unexpected MQTT packet of type 9"),
        (subscribed(say(b"\x30\xff\xff\xff\xff\1")), "malformed MQTT packet: invalid length"),
        (subscribed(say(b"\x30\3\0\7a")), "malformed MQTT packet: the topic is longer than the message"),
    ],
)
def test_misbehaving_brokers(handler: Handler, pattern: str) -> None:
    check(scripted(handler, publish="true"), "down", pattern)


def test_a_broker_that_hangs_after_the_login() -> None:
    text = "the broker did not acknowledge the {} within .*"
    check(scripted(subscribed(hang), topic="a", timeout=SHORT), "down", text.format("subscription"))
    foreign = subscribed(say(SUBACK + b"\x30\4\0\1ax"))
    check(scripted(foreign, publish="true", timeout=SHORT), "down", text.format("published message"))


def test_a_message_before_the_acknowledgement() -> None:
    check(scripted(subscribed(say(b"\x32\6\0\1a\0\7x")), topic="a", expect="body == x"), "up", ".*")


def test_a_flood_ends_at_the_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "PACKETS_MAX", 50)
    flood = subscribed(say(SUBACK, endless(b"\x30\4\0\1ax" * 100)))
    check(scripted(flood, topic="a", expect="body == y"), "down", 'message on a: body is "x".*')
    check(
        scripted(flood, topic="#", expect="body == y"), "unknown", ".* at most 50 messages .*narrow the topic"
    )
    huge = subscribed(say(b"\x30\xff\xff\xff\x7f\0\1a", endless(b"x" * 65_536)))
    check(scripted(huge, topic="#", expect="body contains y"), "unknown", ".* or 8 MiB.*")
    monkeypatch.setattr(mqtt, "_RATING_MAX_S", 0.0)
    check(
        scripted(flood, topic="#", expect="body == y"), "unknown", "the probe tests messages for at most .*"
    )


def test_the_password_in_a_message_is_masked(broker: Mosquitto, device: Device) -> None:
    device.retain(f"leak/{PASSWORD}", f"login with {PASSWORD}")
    result = probe_url(broker.url(), topic="leak/+", expect="not body contains login")
    assert result.opinion == "down"
    assert "battery" not in repr(result)


def test_a_variable_in_the_option_for_the_password_is_escaped(tmp_path: Path) -> None:
    text = "services:\n  mq: mqtt://probe@mq?password=${PW}\n"
    target = load_text(tmp_path, text, peer=None, environ={"PW": "a&user=b #"}).services["mq"].target
    assert tuple(target.secrets()) == ("a&user=b #",)


@pytest.mark.parametrize(
    ("url", "keys", "error"),
    [
        ("mqtt://mq/shop/state", {}, "with the topic in `topic:`"),
        ("mqtt://mq/shop", {}, "with the topic in `topic:`"),
        ("mqtt://:hunter2@mq", {}, "a password needs a user"),
        ("mqtt://mq", {"password": "hunter2"}, "a password needs a user"),
        ("mqtt://mq", {"topic": "a/#/b"}, "a wildcard must be a whole level"),
        ("mqtt://mq", {"topic": "a+"}, "a wildcard must be a whole level"),
        ("mqtt://mq", {"topic": "$share/workers/jobs"}, "would take messages from its consumers"),
        ("mqtt://mq", {"topic": "a/+", "publish": "true"}, "without wildcards"),
        ("mqtt://mq", {"server_name": "mq.test"}, "write mqtts://"),
    ],
)
def test_refused_configurations(url: str, keys: dict[str, str], error: str) -> None:
    with pytest.raises(ConfigError, match=error) as refused:
        service_from_url(url, options=keys)
    assert "hunter2" not in str(refused.value)
