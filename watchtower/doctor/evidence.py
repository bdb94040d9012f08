"""The evidence that one run of `watchtower doctor` has gathered, and the type of its findings."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Final, TypeVar

from msgspec import Struct

from watchtower.core.diagnostics.doctor import Kind, PeerReport, Tried, Visit, Why
from watchtower.core.formatting import joined

HERE: Final = "this machine"
LOG: Final = "`journalctl -u watchtower`"
_Key = TypeVar("_Key")


class Status(StrEnum):
    """The status of a finding, in the order in which findings are printed."""

    OK = "ok"
    FAIL = "fail"
    WARN = "warn"


class Finding(Struct, frozen=True):
    """One line. `check` names its rule, and `peers` are those that it is about."""

    status: Status
    check: str
    peers: tuple[str, ...]
    text: str
    next_step: str = ""


class Evidence:
    """The results of all visits, indexed for the rules.

    `visits` is keyed by the peer that made them, or HERE. `full_folders` maps a peer to its data folder on
    this machine, if that disk is full.
    """

    def __init__(
        self, visits: Mapping[str, Sequence[Visit]], full_folders: Mapping[str, str] | None = None
    ) -> None:
        self.visits = [(caller, visit) for caller, made in visits.items() for visit in made]
        self.direct = {visit.peer: visit for visit in visits[HERE] if visit.peer}
        self.full_folders = full_folders or {}
        reports = [visit.report for _, visit in self.visits if visit.report]
        reports.sort(key=lambda one: (one.peer, one.is_examined, bool(one.links), one.running_s or 0.0))
        self.reports = {one.peer: one for one in reports}
        self.examined = {name: one for name, one in self.reports.items() if one.is_examined}
        # The peers' own lists take precedence over the local file, which may be outdated.
        named = {name for one in reports for name in (one.peer, *one.links)}
        self.peers = sorted(named if self.examined else named | self.direct.keys())
        self.running = sorted(
            {*self.reports}
            | {name for one in self.reports.values() for name, is_up in one.links.items() if is_up}
            | {test.subject for _, test in self.tests(Kind.RAFT) if test.why in ("", Why.SECRET)}
        )
        self.has_quorum = any(one.has_quorum for one in self.reports.values())

    def tests(self, *kinds: Kind) -> Iterator[tuple[str, Tried]]:
        """The tests of these kinds, each with the peer that has run it."""
        return (
            (name, test) for name, one in self.reports.items() for test in one.tests if test.kind in kinds
        )

    def is_younger(self, peer: str, age_s: float) -> bool:
        """Whether the peer is known to have started less than `age_s` ago."""
        report: PeerReport | None = self.reports.get(peer)
        return report is not None and report.running_s is not None and report.running_s < age_s


def grouped(pairs: Iterable[tuple[_Key, str]]) -> dict[_Key, tuple[str, ...]]:
    """The names that come with each key, so that they share a line."""
    groups: dict[_Key, dict[str, None]] = {}
    for key, name in pairs:
        groups.setdefault(key, {})[name] = None
    return {key: tuple(names) for key, names in groups.items()}


def with_verb(names: Sequence[str], singular: str, plural: str) -> str:
    """The names followed by the matching verb form: `a does`, `a and b do`."""
    return f"{joined(names)} {plural if names[1:] else singular}"
