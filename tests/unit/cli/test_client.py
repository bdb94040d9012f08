"""The order in which peers are tried, the text of errors, and the secrecy of the token."""

from __future__ import annotations

from typing import Any

import click
import pytest
from click.testing import CliRunner
from support.cli.commands import refusing_address

from watchtower.cli.client import NoAnswerError, Peers, RefusedError, failure_text
from watchtower.cli.main import main

TOKEN = "abcdefghijklmnop0123456789"
UNREACHABLE = ("--url", f"http://{refusing_address()}")


@pytest.mark.parametrize("around", ["{}\r", "{}\n", "{}\r\n", " {} ", "\ufeff{}\n"])
def test_token_is_stripped(around: str) -> None:
    assert Peers(["http://a"], around.format(TOKEN))._token == TOKEN


@pytest.mark.parametrize("token", [f"{TOKEN} x", f"{TOKEN}\rx", f"{TOKEN}é", f"{TOKEN}\x00"])
def test_invalid_token_is_refused_without_being_shown(token: str) -> None:
    with pytest.raises(click.UsageError) as caught:
        Peers(["http://a"], token)
    assert "WATCHTOWER_TOKEN" in str(caught.value)
    assert TOKEN not in str(caught.value)


@pytest.mark.parametrize("verb", [("status",), ("incidents",), ("status", "--json"), ("ack", "1")])
@pytest.mark.parametrize("token", [f"{TOKEN}\r", f"{TOKEN}\rx"])
def test_no_command_prints_the_token(verb: tuple[str, ...], token: str) -> None:
    runner = CliRunner()
    for done in (
        runner.invoke(main, [*verb, *UNREACHABLE], env={"WATCHTOWER_TOKEN": token}),
        runner.invoke(main, [*verb, *UNREACHABLE, "--token", token]),
    ):
        assert done.exit_code != 0
        assert TOKEN not in done.output


class Scripted(Peers):
    """Peers with fixed responses; records which were asked."""

    def __init__(self, answers: dict[str, object]) -> None:
        super().__init__([*answers])
        self.asked: list[str] = []
        self._answers = answers

    def _get(self, name: str, _path: str, _timeout_s: float) -> Any:
        self.asked.append(name)
        answer = self._answers[name]
        if isinstance(answer, Exception):
            raise answer
        return answer


def test_peer_that_answered_is_tried_first() -> None:
    """A host that is gone costs its timeout once."""
    peers = Scripted({"a": NoAnswerError("no answer within 4 s"), "b": "yes", "c": "yes"})
    assert (peers.get("/x"), peers.get("/x")) == ("yes", "yes")
    assert peers.asked == ["a", "b", "b"]


@pytest.mark.parametrize(
    ("answers", "says", "asked"),
    [
        (
            (NoAnswerError("refused"), NoAnswerError("late")),
            "no peer answers: a: refused; b: late",
            ["a", "b"],
        ),
        ((RefusedError(400, "no such stage"), "yes"), "no such stage", ["a"]),
        ((RefusedError(401, "a token, please"), NoAnswerError("late")), "a token, please", ["a", "b"]),
    ],
)
def test_a_refusal_is_an_answer(answers: tuple[object, ...], says: str, asked: list[str]) -> None:
    """It is not reported as "no peer answers", and a 400 is not retried at other peers."""
    peers = Scripted(dict(zip("ab", answers, strict=True)))
    with pytest.raises(NoAnswerError) as caught:
        peers.get("/x")
    assert (failure_text(caught.value), peers.asked) == (says, asked)
