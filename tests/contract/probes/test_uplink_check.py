"""The check of the channels' hosts, against listeners on loopback."""

from __future__ import annotations

import asyncio
import math
from pathlib import Path

import pytest
from support.cli.config_files import THREE_PEERS, load_text
from support.servers.targets import Listener
from support.web.world import eventually

from watchtower.clock import SystemClock
from watchtower.core.settings import Settings
from watchtower.notify.destinations import Destination, direct_destinations
from watchtower.peer import uplink_check
from watchtower.probes.uplink import Scope
from watchtower.probes.votes import Vantage


def with_channels(folder: Path, *urls: str) -> Settings:
    channels = "".join(f"  c{number}: '{url}'\n" for number, url in enumerate(urls))
    return load_text(folder, f"{THREE_PEERS}notify:\n{channels}services: {{shop: 'http://127.0.0.1:1'}}\n")


def test_the_hosts_are_those_that_need_no_proxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("https_proxy", "http://127.0.0.1:1")
    monkeypatch.setenv("no_proxy", "chat.test")
    settings = with_channels(
        tmp_path,
        "jsons://chat.test/a",
        "jsons://chat.test/b",
        "jsons://proxied.test/",
        "mailtos://mail.test?from=a@example.com&to=b@example.com",
    )
    assert direct_destinations(settings) == [
        Destination("chat.test", 443, is_http=True),
        Destination("mail.test", 587, is_http=False),
    ]


def test_nothing_is_sent_and_the_mail_server_is_spared(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(uplink_check, "scope_of", lambda _address: Scope.PUBLIC)
    monkeypatch.setattr(uplink_check, "HTTP_FIRST_S", 600.0)
    received: list[tuple[int, bytes]] = []

    async def record(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.append((writer.get_extra_info("sockname")[1], await reader.read()))

    async def main() -> None:
        async with Listener(record) as chat, Listener(record) as mail:
            settings = with_channels(
                tmp_path,
                f"mailto://127.0.0.1:{mail.port}?from=a@example.com&to=b@example.com",
                f"json://127.0.0.1:{chat.port}/secret",
            )
            vantage = Vantage(settings, SystemClock().now())
            check = uplink_check.UplinkCheck(lambda: settings, SystemClock(), vantage)
            task = asyncio.create_task(check.run())
            await eventually(lambda: bool(received) and vantage.uplink.known_boot < math.inf)
            assert received == [(chat.port, b"")]

            settings = with_channels(tmp_path, "json://unknown.test/")
            await eventually(lambda: vantage.uplink.known_boot == math.inf)
            task.cancel()

    asyncio.run(main())
