"""Revisions: configurations that are applied to all peers at once, as the ledger records them.

The ledger names a revision's text by its hash. The text itself never enters the log.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from enum import StrEnum
from itertools import takewhile
from typing import Final

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

APPLIED_KEPT: Final = 50
SUMMARY_MAX: Final = 500
LACKS_MAX: Final = 500
NOTIFIED_MAX: Final = 100
SHARES_MAX: Final = 50
SHARE_TEXT_MAX: Final = 110
FILE_ID_PREFIX: Final = "file-"
"""Marks a revision that was sent as a whole file. Unlike a new field, an id passes through every release."""


class RevisionStage(StrEnum):
    """The stage of a revision. ANNOUNCING: accepted, and its notice is being sent on the old channels."""

    CHECKING = "checking"
    ANNOUNCING = "announcing"
    APPLIED = "applied"
    REFUSED = "refused"


class PeerAnswer(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A peer's check of a revision. `lacks`: why it cannot run it, or "".

    `notify`: its channels that must learn of the change.
    """

    lacks: str = ""
    notify: tuple[str, ...] = ()


class Handovers(Struct, frozen=True):
    """Who comes on call through a revision. `newcomers`: its new channels that still wait for the notice."""

    text: str
    newcomers: tuple[str, ...] = ()


class Share(Struct, frozen=True):
    """One of several changes in a revision: what the user `by` did to a service."""

    by: str
    service: str
    summary: str


class Revision(Struct, frozen=True, kw_only=True):
    """A configuration that the user `by` proposed through `peer`.

    `away`: the members that had not answered when it was accepted. `decided_wall`: when it was applied or
    refused. `unnotified`: the old channels that had not accepted its notice by then. `local_hash`: the hash
    of the local file of `peer`, if the revision replaces it or goes back to it. `shares`: the requests that
    it combines, if there are several; `by` then lists as many of their authors as fit.
    """

    number: int
    id: str
    text_hash: str
    by: str
    peer: str
    summary: str
    at_wall: float
    stage: RevisionStage = RevisionStage.CHECKING
    answers: dict[str, PeerAnswer] = {}
    away: tuple[str, ...] = ()
    refusal: str = ""
    decided_wall: float = 0.0
    unnotified: tuple[str, ...] = ()
    local_hash: str | UnsetType = UNSET
    handovers: Handovers | UnsetType = UNSET
    shares: tuple[Share, ...] | UnsetType = UNSET

    @property
    def local_file(self) -> Revision | None:
        """A placeholder revision for the text of `local_hash`, which is stored and fetched like any other."""
        return replace(self, text_hash=self.local_hash) if self.local_hash else None

    @property
    def is_release(self) -> bool:
        """True if it has no text: every peer goes back to its local file."""
        return not self.text_hash

    @property
    def is_from_file(self) -> bool:
        """True if its author has the text in a file, unlike after an edit on the peers or a rollback."""
        return self.id.startswith(FILE_ID_PREFIX)

    def has_file_name(self, file: str) -> bool:
        """Whether its file had this name. Texts that were sent without a name count as one file."""
        return self.id.startswith(file_id_prefix(file)) and bool(file) == ("/" in self.id)

    @property
    def subject(self) -> str:
        """The subject of its notifications."""
        return f"revision/{self.number}"


Revisions = tuple[Revision, ...] | UnsetType


def _last_applied(revisions: Revisions) -> Revision | None:
    return next((one for one in reversed(revisions or ()) if one.stage is RevisionStage.APPLIED), None)


def predecessor(revisions: Revisions, number: int) -> Revision | None:
    """The last revision or release that was applied before this number, if it is in the history."""
    return _last_applied(tuple(one for one in revisions or () if one.number < number))


def in_force(revisions: Revisions) -> Revision | None:
    """The revision that the peers should run; None if they should run their local files."""
    last = _last_applied(revisions)
    return None if last is None or last.is_release else last


def since_local_files(revisions: Revisions) -> list[Revision]:
    """The revisions that were applied since the peers last ran their local files, newest first."""
    applied = (one for one in reversed(revisions or ()) if one.stage is RevisionStage.APPLIED)
    return list(takewhile(lambda one: not one.is_release, applied))


def last_file(revisions: Revisions) -> Revision | None:
    """The last revision that came from a file or replaced the local ones."""
    return next((one for one in since_local_files(revisions) if one.is_from_file or one.local_hash), None)


def is_behind(revisions: Revisions, running: int | UnsetType) -> bool:
    """True if a revision is in force and `running` is not its number."""
    wanted = in_force(revisions)
    return wanted is not None and wanted.number != running


def base_of(revisions: Revisions) -> int:
    """The number that the next proposal is based on: the last applied revision or release, or 0."""
    last = _last_applied(revisions)
    return last.number if last else 0


def pending(revisions: Revisions) -> Revision | None:
    """The revision that is neither applied nor refused yet. There is at most one."""
    if revisions and revisions[-1].stage in (RevisionStage.CHECKING, RevisionStage.ANNOUNCING):
        return revisions[-1]
    return None


def to_answer(revisions: Revisions, peer: str) -> Revision | None:
    """The revision that waits for the answer of `peer`."""
    one = pending(revisions)
    return one if one and one.stage is RevisionStage.CHECKING and peer not in one.answers else None


def with_newcomers(revisions: Revisions) -> Iterator[tuple[Revision, Handovers]]:
    """The applied revisions whose new channels have not received the notice."""
    for one in revisions or ():
        if one.handovers and one.handovers.newcomers and one.stage is RevisionStage.APPLIED:
            yield one, one.handovers


def by_id(revisions: Revisions, proposal_id: str) -> Revision | None:
    """The revision that a proposal has made, if it is in the history."""
    return next((one for one in revisions or () if one.id == proposal_id), None)


def by_number(revisions: Revisions, number: int) -> Revision | None:
    """The revision with this number, if it is in the history."""
    return next((one for one in revisions or () if one.number == number), None)


def file_id_prefix(name: str) -> str:
    """How the id of a revision begins that was sent as a file of this name, or of none."""
    digest = hashlib.sha256(name.encode(errors="replace")).hexdigest()
    return f"{FILE_ID_PREFIX}{digest[:8]}/" if name else FILE_ID_PREFIX
