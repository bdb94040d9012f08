"""Which peer serves the pages without a majority. tests/cluster/test_last_resort.py has real peers."""

from __future__ import annotations

import pytest

from watchtower.peer.last_resort import is_last_resort


@pytest.mark.parametrize(
    ("majorities", "ready", "is_chosen"),
    [
        pytest.param({}, "", True, id="the others have failed"),
        pytest.param({}, "c", True, id="one silent peer is no majority"),
        pytest.param({}, "ac", False, id="cut off from the ready peers"),
        pytest.param({"c": True}, "", False, id="a majority that is not ready yet"),
        pytest.param({"a": False}, "a", False, id="an earlier peer serves"),
        pytest.param({"a": False}, "", True, id="an earlier peer cannot serve"),
        pytest.param({"c": False, "d": False}, "cd", True, id="later peers give way"),
        pytest.param({"c": False}, "ade", False, id="cut off together with another"),
    ],
)
def test_peer_b(majorities: dict[str, bool], ready: str, is_chosen: bool) -> None:
    assert is_last_resort("b", majorities, set(ready)) is is_chosen
