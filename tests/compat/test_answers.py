"""A running peer of today answers programs as each release did."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest
from compat.answers import lived
from compat.facts import Facts, merged
from compat.promised import about, keep, offered, unexpected
from compat.release import RELEASES
from support.cluster.processes import wait_for

LATER = {"webhook": {"kind=reminder", "state=STILL", "kind=digest", "state=DIGEST"}}
"""A restore announces everything anew, so the next reminder and a group's next digest are due only later."""


@pytest.mark.timeout(600)
def test_a_running_peer(tmp_path: Path) -> None:
    """Paths, fields of JSON, metrics, webhooks, events and exit codes are there, and of the same type.

    The data of the first release and of the latest show different parts of them.
    """
    answers = about("answers", offered())
    later = LATER | {"webhook members[]": answers["webhook members[]"]}
    with contextlib.ExitStack() as stack:
        releases = RELEASES[0], RELEASES[-1]
        peers = [stack.enter_context(lived(tmp_path / one.name, one)) for one in releases]

        def has_answered(*given: Facts) -> bool:
            return not unexpected(answers, merged(*(peer.look() for peer in peers), *given))

        with contextlib.suppress(AssertionError):  # `keep` says what is missing
            wait_for(lambda: has_answered(later), 60, "most answers", every_s=1)
            for peer in () if has_answered() else peers:
                peer.restart_later(5 * 3_600)
            wait_for(has_answered, 60, "all answers", every_s=1)
    keep(answers, merged(*(peer.facts for peer in peers)))
