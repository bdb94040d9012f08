"""A peer of this release is understood by its fields, and one of 0.20.0 by its words."""

from __future__ import annotations

import pytest

from watchtower.cli.client import RefusedError
from watchtower.cli.previous_release import attempt_cause
from watchtower.cli.revisions_client import is_unknown_token

NO_LEDGER = "this peer accepts no token until it has the cluster's state, which says which ones are revoked"


@pytest.mark.parametrize(
    ("doc", "is_unknown"),
    [
        ({"detail": "other words", "is_undecided": True}, False),
        ({"detail": NO_LEDGER, "is_undecided": False}, True),
        ({"detail": NO_LEDGER}, False),
        ({"detail": "unknown token"}, True),
    ],
)
def test_a_peer_that_cannot_check_a_token_has_not_refused_it(doc, is_unknown) -> None:
    assert is_unknown_token(RefusedError(401, doc["detail"], doc)) is is_unknown


@pytest.mark.parametrize(
    ("attempt", "is_partial"),
    [
        ({"detail": "other words", "cause": {"is_partial": True}}, True),
        ({"detail": "not delivered to jane@example.com", "cause": {}}, False),
        ({"detail": "not delivered to jane@example.com"}, True),
        ({"detail": "accepted"}, False),
    ],
)
def test_a_mail_that_has_missed_a_recipient_is_partial(attempt, is_partial) -> None:
    assert attempt_cause(attempt).get("is_partial", False) is is_partial
