"""`watchtower cluster` and `drain` against the real web server with a fake cluster."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.cli.commands import Done, asked, in_process, refusing_address
from support.web.world import ADMIN, READ, World, serving, world


def alone() -> World:
    """A cluster whose other peers refuse connections; some commands ask each of them."""
    made = world()
    cluster = made.snap.settings.cluster
    peers = tuple(replace(peer, http_url=f"http://{refusing_address()}") for peer in cluster.peers)
    made.turn(settings=replace(made.snap.settings, cluster=replace(cluster, peers=peers)))
    return made


def test_leader_is_printed_or_the_exit_code_is_1() -> None:
    made = alone()
    there, as_json = asked(
        made,
        lambda url: ("cluster", "leader", "--url", url),
        lambda url: ("cluster", "leader", "--url", url, "--json"),
    )
    assert (there.returncode, there.stdout) == (0, "b (term 12)\n")
    assert json.loads(as_json.stdout) == {"leader": "b", "term": 12, "asked": "a"}
    made.lose_quorum()
    (nobody,) = asked(made, lambda url: ("cluster", "leader", "--url", url))
    assert (nobody.returncode, nobody.stdout.startswith("none")) == (1, True)


def test_members_shows_problems() -> None:
    made = alone()
    made.turn(
        state=replace(made.snap.state, members=("a", "b", "z")),
        mismatch="the file names a, b, c, the cluster has a, b, z",
        cluster=replace(made.snap.cluster, quarantine="its data folder is empty", trouble="no space left"),
    )
    (done,) = asked(made, lambda url: ("cluster", "members", "--url", url))
    assert done.returncode == 0
    for words in (
        "Members that are not in the configuration file of a: z.",
        "a: the file names a, b, c, the cluster has a, b, z",
        "a: cannot vote yet: its data folder is empty",
        "a: disk: no space left",
    ):
        assert words in done.stdout


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("drain",), "give either --for DURATION"),
        (("drain", "--for", "1m", "--undo"), "give either --for DURATION"),
        (
            ("drain", "--for", "1m", "--url", "http://127.0.0.1:1", "--url", "http://127.0.0.1:2"),
            "which peer",
        ),
    ],
)
def test_ambiguous_call_is_a_usage_error(arguments: tuple[str, ...], words: str) -> None:
    done = in_process(*arguments)
    assert (done.returncode, words in done.stderr) == (2, True), done.stderr


def test_acting_needs_the_right_token(tmp_path: Path) -> None:
    made = alone()
    file = str(tmp_path / "kept")
    without, low, good, spoilt = asked(
        made,
        lambda url: ("drain", "--for", "10m", "--url", url),
        lambda url: ("drain", "--for", "10m", "--url", url, "--token", READ),
        lambda url: ("drain", "--for", "10m", "--url", url, "--token", ADMIN),
        lambda url: ("cluster", "backup", file, "--url", url, "--token", ADMIN),
    )
    assert (without.returncode, low.returncode, good.returncode) == (1, 1, 0)
    assert "not drained: this needs a token of scope admin (http.tokens in the config)" in without.stderr
    assert "yours has a lower scope" in low.stderr
    assert made.acts[0] == ("drain", 600.0)
    assert (spoilt.returncode, "not a watchtower backup" in spoilt.stderr) == (1, True)
    assert not (tmp_path / "kept").exists()


def test_the_peer_that_is_named_is_drained() -> None:
    made = alone()

    async def ask() -> list[Done]:
        async with serving(made) as (server, _):
            words = ("drain", "--for", "10m", "--url", f"http://127.0.0.1:{server.port}", "--token", ADMIN)
            return [
                await asyncio.to_thread(in_process, *words, "--peer", "z"),
                await asyncio.to_thread(in_process, *words, "--peer", "a"),
                await asyncio.to_thread(partial(in_process, *words, WATCHTOWER_PEER="z")),
            ]

    unknown, named, own = asyncio.run(ask())
    assert unknown.returncode == 2
    assert "the cluster has no peer called z; known: a, b, c" in unknown.stderr
    assert (named.returncode, own.returncode, len(made.acts)) == (0, 0, 2)


def test_refusal_is_shown_with_its_reason() -> None:
    """The request is not retried at another peer."""
    made = alone()
    made.act_says = "no other peer is fit to watch and alert meanwhile"
    (done,) = asked(made, lambda url: ("drain", "--for", "10m", "--url", url, "--token", ADMIN))
    assert done.returncode == 1
    assert done.stderr == "not drained: no other peer is fit to watch and alert meanwhile\n"
    assert len(made.acts) == 1


def test_a_resize_with_nothing_to_do_says_so() -> None:
    """Repeating it is safe; a cluster that is not founded has nothing to resize."""
    made = alone()
    (done,) = asked(made, lambda url: ("cluster", "resize", "--url", url))
    assert (done.returncode, done.stdout) == (0, "The members are a, b, c, as in the file.\n")
    made.turn(state=replace(made.snap.state, members=(), cluster=""))
    (done,) = asked(made, lambda url: ("cluster", "resize", "--url", url))
    assert (done.returncode, "not formed yet" in done.stderr) == (1, True)


@pytest.mark.parametrize("verb", [("bootstrap",), ("rescue",), ("restore", "no-such-file")])
def test_a_folder_is_changed_by_a_named_peer_only(tmp_path: Path, verb: tuple[str, ...]) -> None:
    """The first peer of the file is not assumed."""
    secret = "0123456789abcdef0123456789abcdef"
    peers = "".join(
        f"    {name}: {{raft: '127.0.0.1:770{n}', http: 'http://127.0.0.1:808{n}'}}\n"
        for n, name in enumerate("abc")
    )
    file = tmp_path / "watchtower.yaml"
    file.write_text(f"cluster:\n  name: x\n  secret: {secret}\n  peers:\n{peers}services: {{}}\n")
    done = in_process("cluster", *verb, "--yes", "--config", str(file), cwd=tmp_path)
    assert done.returncode == 1
    assert "--peer NAME" in done.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["watchtower.yaml"]
