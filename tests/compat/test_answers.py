"""A running peer of today answers programs as each release did."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest
from compat.answers import lived
from compat.facts import merged
from compat.promised import about, keep, offered, unexpected
from compat.release import RELEASES
from support.cluster.processes import wait_for

LATER = {"webhook": {"kind=reminder", "state=STILL", "kind=digest", "state=DIGEST"}}
"""A restore announces everything anew, so the next reminder and a group's next digest are due only later."""


@pytest.mark.timeout(600)
def test_a_running_peer(tmp_path: Path) -> None:
    """Paths, fields of JSON, metrics, webhooks, events and exit codes are there, and of the same type."""
    answers = about("answers", offered())
    later = LATER | {"webhook members[]": answers.get("webhook members[]", set())}
    with (
        lived(tmp_path, RELEASES[-1]) as peer,
        contextlib.suppress(AssertionError),
    ):  # `keep` says what is missing
        wait_for(lambda: not unexpected(answers, merged(peer.look(), later)), 60, "most answers", every_s=1)
        if unexpected(answers, peer.facts):
            peer.restart_later(5 * 3_600)
        wait_for(lambda: not unexpected(answers, peer.look()), 60, "all answers", every_s=1)
    keep(answers, peer.facts)
