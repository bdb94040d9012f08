"""The order of the steps of a resize, and the checks of a new peer."""

from __future__ import annotations

from typing import Any

import pytest

from watchtower.cli.client import NoAnswerError, Peers
from watchtower.cli.cluster import AdminClient, Resize, plan


def doc(members: str, alive: str, leader: str) -> dict[str, Any]:
    """The cluster as a peer shows it; every letter is a peer."""
    return {
        "members": list(members),
        "leader": leader,
        "peers": [{"name": name, "live": name in alive} for name in "abcdefgh"],
    }


@pytest.mark.parametrize(
    ("members", "alive", "target", "steps"),
    [
        ("abc", "abc", "abc", []),
        ("abc", "abc", "abcde", ["add d", "add e"]),
        ("abcde", "abcde", "abc", ["remove d", "remove e"]),
        ("abc", "ab", "abd", ["remove c", "add d"]),
        ("abc", "abc", "abd", ["add d", "remove c"]),
        ("abc", "abc", "bcd", ["add d", "remove a"]),
        ("abcde", "abc", "abf", ["remove d", "remove e", "add f", "remove c"]),
        ("abc", "abc", "def", ["add d", "add e", "add f", "remove b", "remove c", "remove a"]),
    ],
)
def test_plan_removes_dead_then_adds_then_removes_live_members(
    members: str, alive: str, target: str, steps: list[str]
) -> None:
    assert [step.text for step in plan(doc(members, alive, "a"), list(target))] == steps


class FakePeers(Peers):
    """Peers with fixed responses, by address."""

    def __init__(self, answers: dict[str, dict[str, Any]], urls: tuple[str, ...] = ("//a",)) -> None:
        super().__init__(urls)
        self._answers = answers

    def only(self, url: str) -> Peers:
        """The one at `url`."""
        return FakePeers(self._answers, (url,))

    def get(self, path: str) -> Any:
        """Its answer."""
        if self.urls[0] not in self._answers:
            raise NoAnswerError("connection refused")
        return self._answers[self.urls[0]]


def newcomer(**changes: Any) -> dict[str, Any]:
    """The cluster document of a new, empty peer d that is connected to a."""
    linked = [{"name": "a", "http": "//a", "linked": True}]
    doc_of_d = {
        "peer": "d",
        "cluster": "x",
        "counted": ["a", "d"],
        "quarantine": "its data folder is empty",
        "peers": linked,
    }
    return {**doc_of_d, "members": [], "members_gen": 0, "can_write": False, "index": 1, **changes}


def missing(answer: dict[str, Any] | None) -> str:
    """What prevents adding d, given its response."""
    peers = [{"name": name, "http": f"//{name}", "live": name == "a", "linked": None} for name in "ad"]
    leader = {"peer": "a", "cluster": "x", "leader": "a", "members": ["a"], "members_gen": 2, "peers": peers}
    answers = {"//a": {**leader, "can_write": True, "index": 9, "file_peers": ["a", "d"]}}
    if answer is not None:
        answers["//d"] = answer
    return Resize(AdminClient(FakePeers(answers), None), 1.0)._check_new_peer("d")


def test_a_new_peer_must_answer_and_be_linked() -> None:
    """Otherwise it would enlarge the majority without voting."""
    assert missing(newcomer()) == ""
    assert missing(None).startswith("d to answer: start it with an empty data folder")
    assert missing(newcomer(peers=[])) == "d to connect to the leader a"
    assert missing(newcomer(counted=[], quarantine="")) == "d to finish starting", (
        "it has not read its disk yet"
    )


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"quarantine": "", "members": ["a", "b", "d"]}, "d has data from another cluster"),
        ({"quarantine": ""}, "d has data from another cluster"),
        ({"peer": "e"}, "the address of d belongs to peer e"),
        ({"cluster": "y"}, "belongs to peer d of cluster y"),
    ],
)
def test_peer_with_other_data_or_identity_is_refused(changes: dict[str, Any], words: str) -> None:
    with pytest.raises(NoAnswerError, match=words):
        missing(newcomer(**changes))
