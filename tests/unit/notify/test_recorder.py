"""notify/delivery/recorder.py: what an attempt's exchanges add up to."""

from __future__ import annotations

import socket
import ssl

import pytest
import requests
import urllib3.exceptions

from watchtower.core.model import Outcome
from watchtower.notify.delivery.failures import Fenced, phrase
from watchtower.notify.delivery.recorder import Exchange, Recorder

GONE = Exchange(has_left=True, error="the connection was reset")
ANSWERED = Exchange(has_left=True, status=200)
CUT = Exchange(has_left=True, status=200, error="the connection broke off")


def recorded(*exchanges: Exchange) -> Recorder:
    """A recorder that saw these exchanges."""
    recorder = Recorder(lambda: True)
    recorder.exchanges.extend(exchanges)
    return recorder


@pytest.mark.parametrize(
    ("exchanges", "outcome", "is_permanent"),
    [
        ((), Outcome.NOT_SENT, False),
        ((Exchange(error="connection refused"),), Outcome.NOT_SENT, False),
        ((GONE,), Outcome.AMBIGUOUS, False),
        ((CUT,), Outcome.AMBIGUOUS, False),
        ((Exchange(has_left=True, status=500),), Outcome.REJECTED, False),
        ((Exchange(has_left=True, status=500, error="cut"),), Outcome.REJECTED, False),
        ((Exchange(has_left=True, status=404),), Outcome.REJECTED, True),
        ((Exchange(has_left=True, status=429),), Outcome.REJECTED, False),
        ((Exchange(has_left=True, status=408),), Outcome.REJECTED, False),
        ((Exchange(has_left=True, status=425),), Outcome.REJECTED, False),
        ((ANSWERED, Exchange(has_left=True, status=404)), Outcome.REJECTED, True),
        ((GONE, Exchange(has_left=True, status=404)), Outcome.AMBIGUOUS, False),
        ((ANSWERED, Exchange(is_fenced=True)), Outcome.NOT_SENT, False),
        ((ANSWERED, Exchange(has_left=True, status=403), ANSWERED), Outcome.REJECTED, True),
    ],
)
def test_the_last_failed_exchange_decides_the_outcome(
    exchanges: tuple[Exchange, ...], outcome: Outcome, is_permanent: bool
) -> None:
    ending = recorded(*exchanges).ending(is_accepted=False)
    assert (ending.outcome, ending.is_permanent) == (outcome, is_permanent)


def test_abandoning_before_the_first_byte_closes_the_fence_for_good() -> None:
    """A thread that gets its connection later must not send after its attempt was given up."""
    recorder = recorded()
    assert recorder.abandon().outcome is Outcome.NOT_SENT
    with pytest.raises(Fenced):
        recorder.pass_fence(None)


def test_abandoning_after_the_first_byte_is_ambiguous_and_ends_the_connection() -> None:
    """The hanging thread's socket is shut down, so that the thread ends."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        recorder = recorded()
        recorder.pass_fence(ours)
        assert recorder.abandon().outcome is Outcome.AMBIGUOUS
        assert theirs.recv(1) == b""


def test_a_fence_that_refuses_raises_and_marks_the_exchange() -> None:
    recorder = Recorder(lambda: False)
    with pytest.raises(Fenced):
        recorder.pass_fence(None)
    ending = recorder.ending(is_accepted=False)
    assert (ending.outcome, ending.is_fenced) == (Outcome.NOT_SENT, True)


@pytest.mark.parametrize(
    ("error", "words"),
    [
        (ConnectionRefusedError(111, "https://token@x"), "connection refused"),
        (ssl.SSLCertVerificationError("https://token@x"), "the certificate is not trusted"),
        (socket.gaierror("token"), "the name does not resolve"),
        (
            requests.ConnectionError(urllib3.exceptions.ProtocolError("x", ConnectionResetError())),
            "was reset",
        ),
        (RuntimeError("token"), "an unexpected error"),
    ],
)
def test_causes_are_reported_as_fixed_phrases(error: Exception, words: str) -> None:
    """Exception texts hold URLs, so none of their text is used."""
    assert words in phrase(error)
    assert "token" not in phrase(error)
