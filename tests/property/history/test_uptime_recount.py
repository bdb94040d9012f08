"""Uptime equals a recount by the second, over random histories with blindness, wipes and clock changes."""

from __future__ import annotations

from collections import Counter, defaultdict
from contextlib import closing
from datetime import datetime
from itertools import groupby, permutations
from pathlib import Path
from random import Random
from zoneinfo import ZoneInfo

import pytest
from support.history.builders import START, history_settings

from watchtower.core.history.spans import DAY_S, Cursor, Layer, Spans
from watchtower.core.history.uptime import Period, Status, Uptime, sample_spans
from watchtower.history.files import SpanFile
from watchtower.history.recording import Recorder

NAMES = ("shop", "db", "www")
TROUBLES = ("maintenance", "down", "degraded", "partial", "unknown")
OF_PEERS = ("no_data", *TROUBLES, "up")
OF_SERVICES = ("down", "degraded", "partial", "maintenance", "up", "unknown", "no_data")
SEEDS = [*range(25), *(pytest.param(seed, marks=pytest.mark.full) for seed in range(25, 500))]
Seen = dict[tuple[str, int], set[str]]


class Peer:
    """The real recorder, beside a plain list of what it was shown for each second."""

    def __init__(self, seen: Seen, skew_s: int) -> None:
        self.spans = Spans()
        self.recorder = Recorder(self.spans)
        self.cursors: dict[Peer, Cursor] = defaultdict(Cursor)
        self.blind_for = 0
        self._seen, self._skew_s = seen, skew_s
        self._before: tuple[int, dict[str, str]] = (0, {})

    def observe(self, true_second: int, services: tuple[str, ...], statuses: dict[str, str]) -> None:
        """One observation, which holds until the next if that comes within ten seconds."""
        second, (last, held) = true_second + self._skew_s, self._before
        troubled = {name: Layer[statuses[name].upper()] for name in services if statuses[name] != "up"}
        self.recorder.record(second, services, troubled)
        for passed in range(last, second) if second - last <= 10 else ():
            for name, status in held.items():
                self._seen[name, passed].add(status)
        self._before = (second, {name: statuses[name] if name in services else "no_data" for name in NAMES})

    def pull(self, other: Peer, limit: int, *, pages: int = 10_000) -> None:
        """Some pages of the other's changes."""
        for _ in range(pages):
            rows, self.cursors[other] = other.spans.page(self.cursors[other], limit)
            assert sum(len(row.spans) for row in rows) <= limit
            self.spans.merge(rows)
            if self.cursors[other] == Cursor(other.spans.version):
                return


def exchange(peers: list[Peer]) -> None:
    """Every peer pulls from every other, in two steps."""
    for one, other in 2 * list(permutations(peers, 2)):
        other.recorder.flush()
        one.pull(other, 7)


def counts(period: Period) -> Counter[str]:
    """The seconds of each status."""
    return Counter({status.value: getattr(period, f"{status}_s") for status in Status})


def live(random: Random, file: SpanFile) -> tuple[list[Spans], Seen]:  # noqa: C901, PLR0912 - one for each fault
    """Ten minutes around midnight; the histories of three peers and of a file, and what was observed."""
    seen: Seen = defaultdict(set)
    # A service is removed at one moment of the log; with wrong clocks that is no single second to recount.
    has_clock_faults = random.random() < 0.5
    peers = [Peer(seen, random.randint(-2, 2) * has_clock_faults) for _ in range(3)]
    second, services, statuses, saved = int(START) - 300, NAMES, dict.fromkeys(NAMES, "up"), Cursor()
    for _ in range(600):
        second, luck = second + 1, random.random()
        if luck < 0.15:
            statuses[random.choice(NAMES)] = random.choice((*TROUBLES, "up", "up", "up"))
        elif luck < 0.18:
            for peer in random.sample(peers, random.randint(1, 3)):
                peer.blind_for = max(peer.blind_for, random.randint(1 if has_clock_faults else 11, 25))
        elif luck < 0.19 and has_clock_faults:
            second += random.randint(-100, 100)
        elif luck < 0.20 and not has_clock_faults:
            services = tuple(random.sample(NAMES, random.randint(1, 3)))
        elif luck < 0.205:
            exchange(peers)
            peers[random.randint(1, 2)] = Peer(seen, 0)
        elif luck < 0.3:
            rows, saved = peers[0].spans.page(saved, 9)
            file.write(rows)
        elif luck < 0.7:
            Peer.pull(*random.sample(peers, 2), random.randint(1, 5), pages=1)
        for peer in peers:
            if peer.blind_for:
                peer.blind_for -= 1
            else:
                peer.observe(second, services, statuses)
    exchange(peers)
    while saved != Cursor(peers[0].spans.version):
        rows, saved = peers[0].spans.page(saved, 50)
        file.write(rows)
    return [*(peer.spans for peer in peers), file.read()], seen


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_every_peer_has_the_recounted_figures(seed: int, tmp_path: Path) -> None:
    """Windows, bars, days and outages, of single services and of a group."""
    random = Random(seed)  # noqa: S311 - the same in every run
    with closing(SpanFile(history_settings(tmp_path))) as file:
        histories, seen = live(random, file)
    end = int(START) + random.randint(100, 400)
    seconds = range(end - 2_000, end)
    for names in (*NAMES, NAMES[:2]):
        members = (names,) if isinstance(names, str) else names
        truth = [
            min(
                (min(seen.get((name, at), ["no_data"]), key=OF_PEERS.index) for name in members),
                key=OF_SERVICES.index,
            )
            for at in seconds
        ]
        runs = [(status, len(list(run))) for status, run in groupby(truth) if status in OF_SERVICES[:3]]
        for uptime in (Uptime(spans, end) for spans in histories):
            window = uptime.window(names, random.randint(1, 900))
            for period in (window, *uptime.recent(names, 20, 37), *uptime.days(names, 2)):
                expected = Counter(truth[max(0, period.from_wall - seconds[0]) : period.to_wall - seconds[0]])
                expected["no_data"] += max(0, seconds[0] - period.from_wall)
                assert counts(period) == expected
            outages = reversed(uptime.outages(names, limit=1_000))
            assert [(one.status, one.to_wall - one.from_wall) for one in outages] == runs


@pytest.mark.parametrize(
    ("timezone", "until", "odd_hours"),
    [
        ("Europe/Berlin", "2026-04-15", 23),
        ("Europe/Berlin", "2026-11-15", 25),
        ("America/Santiago", "2026-10-01", 23),  # a day without a midnight
        ("America/Havana", "2026-11-15", 25),  # and one with two
        ("Australia/Lord_Howe", "2026-11-01", 23.5),
    ],
)
def test_ninety_days_over_a_change_to_or_from_summer_time(
    timezone: str, until: str, odd_hours: float
) -> None:
    """Each quarter of an hour is counted on the local date that it has."""
    random = Random(timezone)  # noqa: S311 - the same in every run
    end = int(datetime.fromisoformat(f"{until}T12:15Z").timestamp())
    truth = {at: random.choice(list(Status)) for at in range(end - 91 * DAY_S, end, 900)}
    troubles = [(status, at, at + 900) for at, status in truth.items() if status is not Status.UP]
    by_date: dict[object, Counter[str]] = defaultdict(Counter)
    for at, status in truth.items():
        by_date[datetime.fromtimestamp(at, ZoneInfo(timezone)).date()][status.value] += 900
    days = Uptime(sample_spans({"shop": troubles}, min(truth), end), end, timezone).days("shop")
    assert [counts(day) for day in days] == list(by_date.values())[-90:]
    assert {(day.to_wall - day.from_wall) / 3_600 for day in days[:-1]} == {24, odd_hours}
