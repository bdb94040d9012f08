"""Asking the other peers whether they have a majority: their answers count, and nothing else does."""

from __future__ import annotations

import asyncio
import gzip

import pytest
from msgspec.structs import replace
from support.ports import free_port
from support.probes.probing import PATIENCE_S
from support.servers.targets import Handler, HttpServer, hang, http
from support.web.world import http_service, serving, settings, world

from watchtower.core.settings import Settings
from watchtower.core.status import QuorumDoc, UnconfirmedAlert
from watchtower.peer.other_peers import ANSWER_BYTES_MAX, OtherPeers
from watchtower.peer.seal import Seal

PATH = "/quorum?alerts=1&posted=1"
FAIL = b'{"status": "fail", "output": "this peer is not in a majority"}'
PASS = FAIL.replace(b"fail", b"pass")


def at(port: int) -> Settings:
    """Settings of peer a; b answers at this port, and c is dead."""
    wanted = settings(http_service("web"))
    urls = {
        "a": "http://127.0.0.1:1",
        "b": f"http://127.0.0.1:{port}/",
        "c": f"http://127.0.0.1:{free_port()}",
    }
    peers = tuple(replace(peer, http_url=urls[peer.name]) for peer in wanted.cluster.peers)
    return replace(wanted, cluster=replace(wanted.cluster, peers=peers))


def test_a_peer_reports_its_quorum_and_its_alerts() -> None:
    """The sealed alerts are returned on request, and only a peer of the cluster can read them."""
    alert = UnconfirmedAlert(id="m1", by="b", channel="chat", subjects=("web",), at_wall=1.0, taken_by="chat")
    made = world(anonymous_read=False)
    seal = Seal(made.snap.settings.cluster)
    made.turn(
        settings=replace(made.snap.settings, me="b"),
        cluster=replace(made.snap.cluster, leader=""),
        can_notify=True,
        alerts=seal.encrypt((alert,)),
    )

    async def main() -> tuple[dict[str, QuorumDoc], dict[str, object]]:
        async with serving(made) as (server, http):
            async with http.get("/quorum") as answer:
                plain = await answer.json()
            return await OtherPeers().ask(at(server.port)), plain

    answers, plain = asyncio.run(main())
    assert plain == {
        "status": "fail",
        "output": "this peer is not in a majority",
        "can_speak": True,
        "sync_s": 0.0,
    }
    assert list(answers) == ["b"]
    assert (answers["b"].status, answers["b"].can_notify) == ("fail", True)
    assert "web" not in answers["b"].alerts
    assert seal.decrypt(answers["b"].alerts) == (alert,)


async def _endless(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"HTTP/1.1 503 X\r\nX-Watchtower-Peer: b\r\n\r\n")
    while not reader.at_eof():
        writer.write(b" " * 65_536)
        await writer.drain()


@pytest.mark.parametrize(
    ("answer", "status"),
    [
        (http(200, PASS, X_Watchtower_Peer="b"), "pass"),
        (http(503, FAIL, X_Watchtower_Peer="b"), "fail"),
        (http(200, PASS), None),
        (http(200, PASS, X_Watchtower_Peer="c"), None),
        (http(200, b"<html>Please log in</html>", X_Watchtower_Peer="b"), None),
        (http(200, FAIL, X_Watchtower_Peer="b"), None),
        (http(404, PASS, X_Watchtower_Peer="b"), None),
        (http(200, b'{"status": "pass", "can_speak": 7}', X_Watchtower_Peer="b"), None),
        (http(200, b"[" * 100_000, X_Watchtower_Peer="b"), None),
        (http(200, gzip.compress(PASS), X_Watchtower_Peer="b", Content_Encoding="gzip"), None),
        (http(302, PASS, X_Watchtower_Peer="b", Location="/quorum"), None),
        (http(503, FAIL + b" " * ANSWER_BYTES_MAX, X_Watchtower_Peer="b"), None),
        (_endless, None),
        (hang, None),
    ],
)
def test_only_the_answer_of_that_peer_counts(
    monkeypatch: pytest.MonkeyPatch, answer: bytes | Handler, status: str | None
) -> None:
    if answer is not hang:
        monkeypatch.setattr(f"{OtherPeers.__module__}.TIMEOUT_S", 600.0)

    async def main() -> dict[str, QuorumDoc]:
        async with HttpServer({PATH: answer}) as server:
            return await asyncio.wait_for(OtherPeers().ask(at(server.port)), PATIENCE_S)

    answers = asyncio.run(main())
    assert (answers["b"].status if answers else None) == status


def test_no_proxy_of_the_environment_is_asked(monkeypatch: pytest.MonkeyPatch) -> None:

    async def main() -> tuple[dict[str, QuorumDoc], list[str]]:
        async with (
            HttpServer({}) as proxy,
            HttpServer({PATH: http(200, PASS, X_Watchtower_Peer="b")}) as peer,
        ):
            monkeypatch.setenv("http_proxy", proxy.url())
            return await OtherPeers().ask(at(peer.port)), proxy.heads

    answers, proxied = asyncio.run(main())
    assert (list(answers), proxied) == (["b"], [])


def test_alerts_sealed_by_another_cluster_are_not_opened() -> None:
    """During a rotation, both secrets of the own cluster are accepted."""
    cluster = settings().cluster
    alert = UnconfirmedAlert(id="m1", by="b", channel="chat", subjects=("web",), at_wall=1.0)
    sealed = Seal(cluster).encrypt((alert,))
    (old,) = cluster.secrets
    new = type(old)("n" * 32)
    assert Seal(replace(cluster, secrets=(new, old))).decrypt(sealed) == (alert,)
    assert Seal(replace(cluster, secrets=(new,))).decrypt(sealed) == ()
    assert Seal(replace(cluster, name="other")).decrypt(sealed) == ()
    assert Seal(cluster).decrypt(sealed[:-3]) == Seal(cluster).decrypt("nonsense \N{SNOWMAN}") == ()
