"""Mosquitto for tests, with users and an ACL, and paho-mqtt as the client that stands for devices."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from paho.mqtt.client import Client, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion
from support.cluster.processes import wait_for
from support.ports import free_ports
from support.servers.databases import running
from support.servers.targets import Authority

PASSWORD = "battery-stäple"
_ACL = """
user probe
topic readwrite #
topic read $SYS/#
user reader
topic read #
user writer
topic write #
user tenant
topic readwrite tenants/7/#
"""


@dataclass
class Mosquitto:
    """A broker's files and ports. The listener on `mutual_port` requires a client certificate."""

    folder: Path
    port: int
    tls_port: int
    mutual_port: int
    websocket_port: int
    pid: int = 0

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with running(["/usr/sbin/mosquitto", "-c", f"{self.folder}/mosquitto.conf"], self.folder) as self.pid:
            wait_for(
                lambda: self.log().count(" running\n") > self.log().count(" terminating\n"), 20, "it runs"
            )
            yield

    def url(self, user: str = "probe") -> str:
        return f"mqtt://{user}:{PASSWORD}@127.0.0.1:{self.port}"

    def log(self) -> str:
        return (self.folder / "log").read_text()

    def set_password(self, user: str, password: str) -> None:
        subprocess.run(["mosquitto_passwd", "-b", self.folder / "passwords", user, password], check=True)
        if self.pid:
            os.kill(self.pid, signal.SIGHUP)

    @contextlib.contextmanager
    def device(self) -> Iterator[Device]:
        client = Client(CallbackAPIVersion.VERSION2)
        client.username_pw_set("probe", PASSWORD)
        client.connect("127.0.0.1", self.port)
        client.loop_start()
        try:
            yield Device(client)
        finally:
            client.disconnect()
            client.loop_stop()


class Device:
    """A client of paho-mqtt that may read and write every topic."""

    def __init__(self, client: Client) -> None:
        self.client = client

    def retain(self, topic: str, payload: str | bytes) -> None:
        self.client.publish(topic, payload, qos=1, retain=True).wait_for_publish(20)

    def subscribe(self, topic: str) -> list[MQTTMessage]:
        """A list that grows as messages arrive."""
        messages: list[MQTTMessage] = []
        subscribed = threading.Event()
        self.client.on_message = lambda _client, _data, message: messages.append(message)
        self.client.on_subscribe = lambda *_: subscribed.set()
        self.client.subscribe(topic, qos=1)
        assert subscribed.wait(20)
        return messages

    @contextlib.contextmanager
    def repeating(self, topic: str, *payloads: str) -> Iterator[None]:
        """Publish these in turn, about twenty times a second."""
        ended = threading.Event()

        def repeat() -> None:
            while not ended.wait(0.05):
                for payload in payloads:
                    self.client.publish(topic, payload)

        thread = threading.Thread(target=repeat)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()


def mosquitto(folder: Path, authority: Authority) -> Mosquitto:
    """A broker that is yet to be started. Its certificate is good for localhost."""
    broker = Mosquitto(folder, *free_ports(4))
    pem = authority.pem("localhost")
    (folder / "acl").write_text(_ACL)
    (folder / "passwords").touch()
    for user in ("probe", "reader", "writer", "tenant"):
        broker.set_password(user, PASSWORD)
    (folder / "mosquitto.conf").write_text(f"""
user root
password_file {folder}/passwords
acl_file {folder}/acl
max_queued_messages 0
listener {broker.port} 127.0.0.1
listener {broker.tls_port} 127.0.0.1
certfile {pem}
keyfile {pem}
listener {broker.mutual_port} 127.0.0.1
certfile {pem}
keyfile {pem}
cafile {authority.ca_file}
require_certificate true
use_identity_as_username true
listener {broker.websocket_port} 127.0.0.1
protocol websockets
socket_domain ipv4
""")
    return broker
