"""What the votes of the other peers mean for this one: services to probe early, and lone dissent. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, TypeGuard

from watchtower.core.alerting import problems
from watchtower.core.alerting.muting import Silences
from watchtower.core.changes import changed, with_changed_incidents
from watchtower.core.model import (
    Incident,
    Instant,
    Level,
    Opinion,
    PeerRow,
    State,
    Vote,
)
from watchtower.core.rules import matching
from watchtower.core.rules.switching import is_switching
from watchtower.core.settings import Service, Settings
from watchtower.probes.queues import PacedQueue, Priorities
from watchtower.probes.track import Track

SUSPECTS_PER_S: Final = 50
SPARED_FROM: Final = 3
"""After this many separate failures of its own, a peer follows only the confirmed failures of others."""
DISSENT_AT_LEAST: Final = 3
BACKLOG_FROM: Final = 25
"""A peer whose report has this many new down votes may have more that did not fit into it."""


class Others:
    """Follows the applied state, and looks only at the votes and incidents that have changed."""

    def __init__(self, tracks: Mapping[str, Track], priorities: Priorities) -> None:
        self._settings = priorities.settings
        self._tracks = tracks
        self._state = State()
        self._rows: dict[str, PeerRow] = {}
        # The default of each peer that can contradict this one.
        self._defaults: dict[str, Opinion] = {}
        self._seen_alone: set[str] = set()
        self._backlogged: set[str] = set()
        # The silences of one second of the wall clock. A mass failure asks for them thousands of times.
        self._silences: tuple[int, Silences] | None = None
        self.suspects = PacedQueue(priorities, per_s=SUSPECTS_PER_S, burst=SUSPECTS_PER_S)
        """Services on which a new vote of another peer contradicts our latest result."""
        self.elsewhere: dict[str, bool] = {}
        """Whether services that this peer does not probe have begun to fail, or else to recover."""

    def reload(self, settings: Settings, redefined: Iterable[str]) -> None:
        """Apply new settings, in which the `redefined` services are new, gone or probed otherwise."""
        self._settings = settings
        for name in redefined:
            self._seen_alone.discard(name)
            self.suspects.discard(name)
            for row in self._rows.values():
                self._note_vote(name, None, row.votes.get(name))

    def follow(self, state: State, now: Instant) -> list[str]:
        """Record a new state, and return the services that it may affect."""
        before, self._state = self._state, state
        if before.policy_rev != state.policy_rev:
            self._silences = None
        names = with_changed_incidents(before, state)
        for name in names:
            self._note_incident(name, before.open_incident(name), state.open_incident(name), now)
        rows = {peer: row for peer, row in state.peers.items() if peer != self._settings.me}
        for peer in self._rows | rows:
            old, new = before.row(peer).votes, state.row(peer).votes
            failed = 0
            for name in changed(old, new):
                names.append(name)
                self._note_vote(name, old.get(name), vote := new.get(name))
                failed += vote is not None and vote.opinion is Opinion.DOWN
            if before.row(peer).report_seq != state.row(peer).report_seq:
                (self._backlogged.add if failed >= BACKLOG_FROM else self._backlogged.discard)(peer)
        config_hash = self._settings.config_hash
        defaults = {
            peer: row.default
            for peer, row in rows.items()
            if row.boot_id and not row.leaving_until_wall
            if row.config_hash == config_hash or (row.config_hash and is_switching(state, peer, now))
        }
        if defaults != self._defaults:
            names += [name for name, track in self._tracks.items() if track.opinion is Opinion.DOWN]
        self._rows, self._defaults = rows, defaults
        return names

    def _note_incident(self, name: str, old: Incident | None, new: Incident | None, now: Instant) -> None:
        """A confirmed outage accounts for its failed probes. After its end, the next one starts afresh."""
        if track := self._tracks.get(name):
            is_down = new is not None and problems.is_down(new)
            track.failed.follow_outage(track.service.interval_s, now.boot, is_down=is_down)
            if old and old.outage_number and not (new and new.outage_number):
                track.failed.forget()

    def _note_vote(self, name: str, old: Vote | None, new: Vote | None) -> None:
        if name not in self._tracks:
            was_failing, is_failing = (vote is not None and sees_trouble(vote) for vote in (old, new))
            if was_failing is not is_failing:
                self.elsewhere[name] = is_failing
            return
        # With `recover.successes: 1`, a vote recovers without ever being suspect.
        had_failed = old is not None and old.opinion in (Opinion.DOWN, Opinion.DEGRADED)
        has_recovered = had_failed and new is not None and is_plainly_up(new)
        if new is None or not (_is_trouble(new) or has_recovered):
            return
        is_failing = sees_trouble(new)
        is_known = _is_trouble(old) and sees_trouble(old) is is_failing
        # Each extra probe of a service that fails some requests may fail, and cause two more.
        recent = self._tracks[name].failed.recent
        if is_failing and recent and recent.count >= SPARED_FROM:
            is_known = new.opinion is not Opinion.DOWN or (old is not None and old.opinion is Opinion.DOWN)
        # The suspicion on a dependent may have meant no more than a pending probe.
        is_known = is_known and not (has_recovered and name in self._settings.graph.needs)
        if not is_known and self._tracks[name].is_failing is not is_failing:
            self.suspects.put(name, can_wait=not is_failing)

    def is_muted(self, service: Service, now_wall: float) -> bool:
        """Whether a silence, maintenance or an experiment covers a failure of the service now."""
        state, settings = self._state, self._settings
        if self._silences is None or self._silences[0] != int(now_wall):
            self._silences = int(now_wall), Silences(state, settings, now_wall)
        facts = matching.facts(service.name, Level.DOWN, service.severity, settings)
        return bool(self._silences[1].of_facts(facts)) or problems.is_experiment_running(state, now_wall)

    def is_in_trouble(self, name: str) -> bool:
        """Whether the service has an open incident, or another peer sees it failing."""
        is_open = self._state.service(name).open
        return is_open or any(_is_trouble(row.votes.get(name)) for row in self._rows.values())

    def compare(self, track: Track) -> None:
        """Update the dissent after a change of any peer's vote on this service."""
        name = track.service.name
        self._seen_alone.discard(name)
        if track.opinion is Opinion.DOWN:
            # Count only peers that probe the service: a witness never sees anything fail.
            votes = [self._rows[peer].vote(name) for peer in track.service.voters if peer in self._defaults]
            if 2 * sum(map(is_plainly_up, votes)) > len(votes):
                self._seen_alone.add(name)

    @property
    def dissent(self) -> str:
        """A reason if this peer sees most of its services down while most other peers see them up.

        A peer that is still writing a burst of failures to the log may already agree, although its row does
        not show that yet.
        """
        is_open = not self._backlogged.isdisjoint(self._defaults)
        if is_open or len(self._seen_alone) < max(DISSENT_AT_LEAST, len(self._tracks) / 2):
            return ""
        return f"it alone sees {len(self._seen_alone)} of {len(self._tracks)} services down"


def is_plainly_up(vote: Vote) -> bool:
    """Whether the vote is up and not suspect. A peer still confirming a failure does not contradict us."""
    return vote.opinion is Opinion.UP and not vote.suspect


def _is_trouble(vote: Vote | None) -> TypeGuard[Vote]:
    return vote is not None and (vote.suspect or vote.opinion in (Opinion.DOWN, Opinion.DEGRADED))


def sees_trouble(vote: Vote) -> bool:
    """Whether the peer's latest probe failed.

    A suspect degraded vote is read as improving. If it is getting worse, the cost is one extra probe.
    """
    return vote.suspect is not (vote.opinion in (Opinion.DOWN, Opinion.DEGRADED))
