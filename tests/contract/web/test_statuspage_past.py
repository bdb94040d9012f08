"""What a status page has published stays true when the configuration changes."""

from __future__ import annotations

import asyncio
import uuid
from datetime import datetime
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import msgspec
import pytest
from msgspec.structs import replace
from support.history.incidents import ended
from support.web.world import NOW, World, http_service, serving, settings

from watchtower.config.loader import load
from watchtower.core.alerting import muting
from watchtower.core.alerting.context import Context
from watchtower.core.commands import RecordPage
from watchtower.core.formatting import utc
from watchtower.core.history.archive import Archive, Record
from watchtower.core.history.spans import DAY_S
from watchtower.core.history.uptime import Status, Uptime, sample_spans
from watchtower.core.ledger.batches import BATCH_BYTES_MAX
from watchtower.core.ledger.statuspage import record_page
from watchtower.core.model import ConfigInForce, Muted, MuteReason, Silence, SilenceKind
from watchtower.core.rules.matching import read_text
from watchtower.core.statuspage import history
from watchtower.core.statuspage.recording import page_records, record_of
from watchtower.errors import ConfigError
from watchtower.web.statuspage import render
from watchtower.web.statuspage.document import PublicPage
from watchtower.web.statuspage.publish import Publisher

PAUSED = {"eu": {"enabled": False}, "us": {}}
RENAMED = {"europe": {"formerly": "eu"}, "us": {}}
DOWN = (Status.DOWN, -900, -600)


class Site(World):
    """A page whose record is kept as the alerter keeps it. Times are seconds from NOW."""

    def __init__(self, folder: Path) -> None:
        super().__init__(settings(*map(http_service, ("eu", "us", "europe"))))
        self._file, self._spans = folder / "watchtower.yaml", sample_spans({}, 0, 0)

    def configure(self, entries: Any = None, work: tuple[int, int] | None = None, **page: Any) -> None:
        """Put a file in force. All services are of the group `internal`, and `work` is for `eu`."""
        common = {"url": "https://a.test", "group": "internal"}
        times = {key: utc(NOW + at)[:-4] for key, at in zip(("start", "end"), work or (), strict=False)}
        content = {
            "notify": {"ops": "json://ops.test"},
            "services": {name: common | keys for name, keys in (entries or {"eu": {}, "us": {}}).items()},
            "status_pages": {"pub": {"title": "Shop", **(page or {"groups": {"internal": "API"}})}},
            "maintenance": [{"match": {"group": "internal", "service": "eu*"}, **times}] if work else [],
        }
        self._file.write_bytes(msgspec.json.format(msgspec.json.encode(content)))
        new = load(self._file, peer=None, environ={})
        self.turn(
            settings=replace(new, me="a", cluster=self.snap.settings.cluster, http=self.snap.settings.http),
            uptime=Uptime(self._spans, NOW, former_names=new.former_names),
        )
        self.record(config=ConfigInForce(hash=new.config_hash, at_wall=self.snap.now.wall))

    def had(self, **troubles: list[tuple[Status, int, int]]) -> None:
        """The history, from the next `configure` on."""
        walls = {name: [(one, NOW + a, NOW + b) for one, a, b in some] for name, some in troubles.items()}
        self._spans = sample_spans({"us": [], **walls}, NOW - DAY_S, NOW)

    def plan(self, start: float, end: float) -> None:
        """Set or change maintenance of `eu` by a command."""
        times = {"starts_wall": NOW + start, "ends_wall": NOW + end, "created_wall": NOW}
        match = read_text("service=eu")
        one = Silence(id="1", kind=SilenceKind.MAINTENANCE, matchers=match, author="", reason="", **times)
        self.record(silences={"1": one})

    def record(self, **changes: Any) -> None:
        """Change the state, and bring the record up to date."""
        snap, state = self.snap, replace(self.snap.state, **changes)
        while command := next(page_records(Context(state, snap.settings, snap.view, snap.now)), None):
            assert isinstance(command, RecordPage)
            assert len(msgspec.json.encode(command)) < BATCH_BYTES_MAX
            state, answer = record_page(state, command)
            assert answer.ok
        self.turn(state=state)

    def doc(self) -> PublicPage:
        """As an export reads it."""
        raw = msgspec.json.encode(Publisher(self.snap.settings.status_pages["pub"]).document(self.snap))
        assert b"internal" not in raw
        return msgspec.json.decode(raw, type=PublicPage)

    def feed(self, tag: str = "title") -> dict[str, str]:
        """One element of each entry, by its id."""
        tree = ET.fromstring(render.file(self.doc(), render.FEED))  # noqa: S314 - our own output
        entries = tree.iterfind("{*}entry")
        return {one.findtext("{*}id", ""): one.findtext(f"{{*}}{tag}", "") for one in entries}

    def get(self, path: str) -> Any:
        """The JSON at a path, or the status of an error."""

        async def main() -> Any:
            async with serving(self) as (_, http), http.get(path) as answer:
                return await answer.json() if answer.ok else answer.status

        return asyncio.run(main())


@pytest.fixture
def site(tmp_path: Path) -> Site:
    """Without a file yet."""
    return Site(tmp_path)


@pytest.mark.parametrize("entries", [None, PAUSED, RENAMED], ids=["retitled", "paused", "renamed"])
def test_history_and_feed_outlast_a_change(site: Site, entries: Any) -> None:
    site.had(eu=[DOWN])
    site.configure(work=(600, 900), services={"eu": "Europe"}, groups={"internal": "API"})
    feed, rows = site.feed("updated"), [(one.id, one.days) for one in site.doc().components]
    page = {"services": {next(iter(entries or ["eu"])): "EMEA"}, "groups": {"internal": "REST"}}
    site.configure(entries, (600, 900), title="Store", url="https://status.test", **page)
    assert (site.feed("updated"), len(feed)) == (feed, 3)
    assert [(one.id, one.days) for one in site.doc().components] == rows


@pytest.mark.parametrize(
    ("before", "after", "labels"),
    [
        ({"eu": "支付 API", "us": "登录 API"}, {"us": "登录 API", "eu": "支付 API"}, {"api": "支付 API"}),
        ({"eu": "支付 API"}, {"us": "登录 API"}, {"api": 404}),
        ({"eu": "A", "us": "B"}, {"eu": "B", "us": "A"}, {"a": "B", "b": "A"}),
        ({"eu": "A", "us": "B"}, {"eu": "C", "us": "C"}, {"a": "C", "b": "C"}),
        ({"eu": "B", "us": "B"}, {"eu": "A", "us": "B"}, {"a": "A", "b": "B"}),
        ({"eu": "A"}, {"us": "A", "eu": "B"}, {"a": "B"}),
        ({"eu": "A"}, {"us": "A"}, {"a": "A"}),
    ],
    ids=["reordered", "removed", "swapped", "merged", "split", "title reused", "service replaced"],
)
def test_a_badge_keeps_its_row(site: Site, before: Any, after: Any, labels: dict[str, object]) -> None:
    site.configure(services=before)
    site.configure(services=after)
    badges = {id_: site.get(f"/status/pub/badge/{id_}/status.json") for id_ in labels}
    assert {id_: one if one == 404 else one["label"] for id_, one in badges.items()} == labels


def test_the_ids_of_earlier_releases_stay(tmp_path: Path) -> None:
    site = Site(tmp_path)
    site.had(eu=[DOWN])
    site.configure(work=(600, 900))
    names = ("api-1789999100", "Planned maintenance: APIFrom 2026-09-21 14:23 UTC to 2026-09-21 14:28 UTC.")
    assert set(site.feed()) == {uuid.uuid5(uuid.NAMESPACE_URL, f"Shop/pub/{name}").urn for name in names}
    assert site.snap.state.page_records
    site.plan(DAY_S, 1)
    assert "Maintenance cancelled: API" in site.feed().values()


@pytest.mark.parametrize("is_in_file", [True, False])
@pytest.mark.parametrize(
    ("start", "after", "news"),
    [
        (600, None, ["Maintenance cancelled"]),
        (-60, None, ["Maintenance ended early"]),
        (600, (1_200, 1_500), ["Maintenance rescheduled", "Planned maintenance"]),
        (-60, (-60, 1_500), ["Planned maintenance"]),
        (600, (20 * DAY_S, 21 * DAY_S), ["Maintenance cancelled"]),
    ],
    ids=["cancelled", "ended early", "moved", "extended", "postponed for weeks"],
)
def test_changed_maintenance_is_told(
    site: Site, start: int, after: Any, news: list[str], *, is_in_file: bool
) -> None:
    site.configure()
    seen, found = dict[str, str](), []
    for work in ((start, 900), after, (start, 900)):
        if is_in_file:
            site.configure(work=work)
        else:
            site.plan(*(work or (start, site.snap.now.wall - NOW + 1)))
        found.append(sorted(title[: -len(": API")] for id_, title in site.feed().items() if id_ not in seen))
        seen |= site.feed()
    is_recorded = "Maintenance ended early" in news and not is_in_file  # the history has it then
    assert found[:2] == [["Planned maintenance"], ["Maintenance completed"] * is_recorded + news]
    assert "Planned maintenance" in found[2]


class Past(Site):
    """A site that records the history of its rows Europe and America."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.reconfigure(None)

    def reconfigure(self, work: tuple[int, int] | None) -> None:
        """Put a file with this maintenance of `eu` in force."""
        self.configure(work=work, services={"eu": "Europe", "us": "America"})

    def at(self, seconds: float, **changes: Any) -> None:
        """Go to this time, and edit the maintenance of `plan`."""
        self.turn(now=replace(self.snap.now, wall=NOW + seconds))
        silences = self.snap.state.silences
        if changes:
            silences = {"1": replace(silences["1"], edited_wall=NOW + seconds, **changes)}
        self.record(silences=silences)

    def past(self) -> list[tuple[str, int, int]]:
        """The rows, start and end of each entry, to the nearest 10 s."""

        def seconds(at: datetime) -> int:
            return round(int(at.timestamp() - NOW), -1)

        entries = self.doc().past_maintenance
        return [(" ".join(one.components), seconds(one.starts_at), seconds(one.ends_at)) for one in entries]


@pytest.mark.parametrize(
    ("edits", "past"),
    [
        ({700: {}}, [("Europe", 600, 900)]),
        ({}, [("Europe", 600, 900)]),
        ({100: {"ends_wall": NOW + 100}}, []),
        ({650: {}, 700: {"ends_wall": NOW + 700}}, [("Europe", 600, 700)]),
        ({650: {}, 700: {"ends_wall": NOW + 1500}}, [("Europe", 600, 1500)]),
        (
            {650: {}, 700: {"matchers": read_text("service=us")}, 800: {"matchers": read_text("service=eu")}},
            [("Europe", 800, 900), ("America", 700, 800), ("Europe", 600, 700)],
        ),
    ],
    ids=["held", "no peer ran", "cancelled", "ended early", "extended", "other services"],
)
def test_the_history_has_what_took_place(tmp_path: Path, edits: Any, past: Any) -> None:
    site = Past(tmp_path)
    site.plan(600, 900)
    for seconds, changes in edits.items():
        site.at(seconds, **changes)
    site.at(2_000)
    site.record(silences={})
    assert site.past() == past
    site.at(history.KEPT_S + 2_000)
    assert site.past() == []


def test_a_changed_window_neither_rewrites_nor_invents_history(tmp_path: Path) -> None:
    site = Past(tmp_path)
    site.reconfigure((600, 900))
    for seconds, work in ((700, (600, 900)), (1_000, (100, 500)), (1_200, (100, 2_000)), (1_300, None)):
        site.at(seconds)
        site.reconfigure(work)
    site.at(3_000)
    assert site.past() == [("Europe", 1_200, 1_300), ("Europe", 600, 900)]
    site.configure(services={"us": "America"})
    assert site.past() == []


def test_the_history_is_bounded(tmp_path: Path) -> None:
    site = Past(tmp_path)
    for start in range(100, 100 * (history.KEPT_MAX + 5), 100):
        site.at(start)
        site.plan(start, start + 50)
    site.at(DAY_S)
    assert (len(site.past()), site.past()[0][1]) == (history.KEPT_MAX, 100 * (history.KEPT_MAX + 4))


def test_the_text_for_customers_stays_text(tmp_path: Path) -> None:
    site, text = Past(tmp_path), "<b>New</b> & {start}"
    site.plan(600, 900)
    for seconds, changes in ((10, {"public_text": text, "reason": "internal"}), (700, {}), (1_000, {})):
        site.at(seconds, **changes)
        assert b"&lt;b&gt;New&lt;/b&gt; &amp; {start}" in render.html(site.doc(), "")
        assert [one.splitlines()[-1] for one in site.feed("content").values()] == [text]
    assert list(site.feed().values()) == ["Maintenance completed: Europe"]


def test_the_entry_of_a_paused_outage_outlasts_its_incident_in_the_ledger(site: Site) -> None:
    """The incident began before the history did, and has given the entry its id."""
    site.had(eu=[DOWN, (Status.NO_DATA, -600, 0)])
    site.configure(PAUSED)
    incident, archive = ended(1, "eu", NOW - 600, 307), Archive()
    archive.merge([Record(incident)])
    site.turn(state=replace(site.snap.state, incidents={1: incident}), archive=archive)
    feed = site.feed()
    site.turn(state=replace(site.snap.state, incidents={}))
    assert (site.feed(), list(feed.values())) == (feed, ["API: outage"])


def test_announced_maintenance_goes_on_under_a_new_name(site: Site) -> None:
    site.configure()
    site.plan(-60, 900)
    feed = site.feed()
    site.configure(RENAMED)
    rules = muting.maintenance_rules(site.snap.state, site.snap.settings, NOW)
    assert (site.feed(), muting.muted_if_down(rules, site.snap.settings)) == (feed, ["europe"])


CHAIN: dict[str, Any] = {"eu": {}, "api": {"needs": ["eu"]}, "us": {"needs": ["api"]}}


@pytest.mark.parametrize("paused", CHAIN)
def test_a_pause_withdraws_no_maintenance_of_a_dependency(site: Site, paused: str) -> None:
    site.configure(CHAIN, (600, 900), services={"us": "Shop"})
    feed = site.feed()
    site.configure(CHAIN | {paused: CHAIN[paused] | {"enabled": False}}, (600, 900), services={"us": "Shop"})
    assert (site.feed(), list(feed.values())) == (feed, ["Planned maintenance: Shop"])
    assert [one.components for one in site.doc().maintenance] == [("Shop",)]
    site.configure(CHAIN, services={"us": "Shop"})
    assert list(site.feed().values()) == ["Maintenance cancelled: Shop"]


def test_older_alerters_neither_withdraw_nor_delay_maintenance_of_a_dependency(site: Site) -> None:
    """They withdraw any row whose key they know, and their basis is a bare digest."""
    site.configure(CHAIN, (600, 900), services={"eu": "Data", "us": "Shop"})
    record = record_of(site.snap.state, site.snap.settings.status_pages["pub"])
    assert [key.isalnum() for one in record.announcements.values() for key in one.rows] == [True, False]
    older = {id_: replace(one, rows=one.rows[:1]) for id_, one in record.announcements.items()}
    site.record(page_records={"pub": replace(record, basis=record.basis[:16], announcements=older)})
    assert sorted(site.feed().values()) == ["Planned maintenance: Data", "Planned maintenance: Shop"]


def test_the_recovery_of_a_dependent_does_not_end_maintenance_early(site: Site) -> None:
    entries = CHAIN | {"api": {"needs": [{"any_of": ["eu", "asia"]}]}, "asia": {}}
    site.configure(entries, (-60, 900), services={"us": "Shop"})
    records, why = site.snap.state.page_records, Muted(why=MuteReason.MAINTENANCE, text="", root=1)
    cause = replace(ended(1, "eu", NOW, 30), closed_wall=0.0)
    site.record(incidents={1: cause, 2: replace(cause, number=2, service="us", muted=why)})
    assert [one.components for one in site.doc().maintenance] == [("Shop",)]
    site.record(incidents={})
    assert (site.snap.state.page_records, site.doc().maintenance) == (records, ())


def test_maintenance_for_ever_is_shown(site: Site) -> None:
    """Its end is beyond the dates of the API."""
    site.configure(work=(-60, 7_000 * 365 * DAY_S))

    async def page() -> str:
        async with serving(site) as (_, http), http.get("/silences") as answer:
            return await answer.text()

    assert "until further notice" in asyncio.run(page())
    assert list(site.feed().values()) == ["Planned maintenance: API"]


def test_the_longest_page_is_recorded_in_parts(site: Site) -> None:
    """Each fits into an entry of the log."""
    rows = {f"eu{n}": f"Region {n}" for n in range(2_000)}
    for work in ((600, 900), None):
        site.configure({name: {} for name in rows}, work, services=rows)
    assert [(one.kind, len(one.components)) for one in site.doc().announcements] == [("cancelled", 2_000)]


@pytest.mark.parametrize("hidden_by", [Status.MAINTENANCE, Status.NO_DATA, Status.UNKNOWN])
def test_an_outage_ends_only_when_its_service_works(site: Site, hidden_by: Status) -> None:
    site.configure()
    site.open("eu", 1)
    announced = site.feed()
    site.close(1)
    site.had(eu=[(Status.DOWN, -58, -30), (hidden_by, -30, 0)])
    site.configure(PAUSED)
    assert (site.feed(), list(announced.values())) == (announced, ["API: outage"])
    assert b"API: outage, recovery not confirmed" in render.html(site.doc(), "")
    site.had(eu=[DOWN, (hidden_by, -600, -300)])
    site.configure()
    assert list(site.feed().values()) == ["API: outage, ended after at least 5 min"]


def test_being_up_before_the_first_probe_is_no_recovery(site: Site) -> None:
    site.had(eu=[DOWN, (Status.NO_DATA, -600, -5)])
    site.configure()
    assert list(site.feed().values()) == ["API: outage"]
    site.had(
        eu=[DOWN, (Status.NO_DATA, -600, 0)],
        europe=[(Status.NO_DATA, -DAY_S, -600), (Status.DOWN, -590, -300)],
    )
    site.configure(RENAMED)
    assert list(site.feed().values()) == ["API: outage, ended after 10 min"]


def test_uptime_and_budget_follow_a_former_name(site: Site) -> None:
    site.had(eu=[DOWN])
    site.configure({"europe": {"formerly": ["eu", "west"], "slo": "99% over 1d"}})
    doc = site.get("/api/v1/uptime/eu")
    assert (doc["service"], doc["windows"]["24h"]["down_s"], doc["slo"]["left_s"]) == ("europe", 300, 564)
    assert site.get("/badge/eu/uptime.json")["message"] == "99.65 %"


@pytest.mark.parametrize(
    ("former", "error"),
    [("us", "still has"), ("europe", "still has"), ("eu", "already"), ("peer/a", "not a valid name")],
)
def test_a_former_name_belongs_to_one_service(site: Site, former: str, error: str) -> None:
    """Otherwise two services would share a history."""
    with pytest.raises(ConfigError, match=error):
        site.configure({**RENAMED, "us": {"formerly": former}})


def test_uptime_is_paged_on_request(site: Site) -> None:
    """A reload between two pages skips nothing."""

    def page(query: str) -> tuple[str, str | None]:
        doc = site.get(f"/api/v1/uptime?{query}")
        return "".join(one["service"] for one in doc["services"]), doc["next"]

    site.configure({name: {} for name in "dbca"})
    assert (page(""), page("limit=2")) == (("dbca", None), ("ab", "b"))
    site.configure({name: {} for name in "dc"})
    assert page("limit=2&cursor=b") == ("cd", None)
    assert {site.get(f"/api/v1/uptime?{query}") for query in ("limit=0", "limit=x", "cursor=!")} == {400}
