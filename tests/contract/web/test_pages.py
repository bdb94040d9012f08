"""The pages as HTML: readable without a script, and inert whatever a service, a peer or a config says.

Pages are read back with an HTML parser: what it takes for a tag, a browser would too.
"""

from __future__ import annotations

import asyncio
import html
import re
from html.parser import HTMLParser
from urllib.parse import urlsplit

import pytest
from msgspec.structs import replace
from support.web.fleet import break_redis, fleet
from support.web.world import NOW, World, http_service, serving, settings, world

from watchtower.core.history.uptime import Status, Uptime, sample_spans
from watchtower.core.ledger import outbox
from watchtower.core.meanings import AttemptCause
from watchtower.core.model import (
    Acknowledgement,
    Attempt,
    ChannelRow,
    Level,
    Matcher,
    Muted,
    MuteReason,
    Note,
    Opinion,
    Outcome,
    Silence,
    SilenceKind,
    Stage,
    Step,
)
from watchtower.notify.messages.wording import links as message_links
from watchtower.notify.messages.wording import overview

HOSTILE = "<script>alert(1)</script>\"'><img src=x onerror=alert(2)>{{ 7*191 }}</title>"


class _Reader(HTMLParser):
    """Tags, attributes and text of a page."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.words = html.unescape(re.sub("<[^>]*>", "", page))
        self.feed(page)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))


def _page(made: World, path: str, status: int = 200) -> _Reader:
    async def main() -> str:
        async with serving(made) as (_, http), http.get(path) as answer:
            assert answer.status == status
            assert answer.content_type == "text/html"
            return await answer.text()

    return _Reader(asyncio.run(main()))


def _troubled() -> World:
    made = world()
    made.vote("a", "shop", Opinion.DOWN, "timeout after 10 s")
    made.vote("b", "shop", Opinion.DOWN, "connection refused")
    made.judge("shop", Level.DOWN, "2 of 3 peers see it down", down=2, up=1)
    made.open("shop", 17)
    made.notify(17)
    return made


def test_the_overview_shows_problems_evidence_and_notifications() -> None:
    page = _page(_troubled(), "/")
    for words in (
        "Shop is down",
        "timeout after 10 s",
        "connection refused",
        "incident #17",
        "sent by",
    ):
        assert words in page.words, words
    assert "slack: ok" not in page.words
    assert "slack: ok" in _page(_troubled(), "/notifications").words
    assert ("meta", {"http-equiv": "refresh", "content": "15"}) in page.tags


def test_every_page_answers_in_every_state() -> None:
    blind = _troubled()
    blind.lose_quorum()
    undecided = world()
    undecided.turn(view=replace(undecided.snap.view, held_verdicts={}))
    for made in (world(), _troubled(), blind, undecided, World(settings())):
        for path in ("/", "/fragment/overview", "/incidents", "/login"):
            assert _page(made, path).words
    for path in ("/services/shop", "/services/peer/b", "/services/nightly", "/incidents/17"):
        assert _page(_troubled(), path).words
    for path in ("/services/nope", "/incidents/99", "/incidents/x", "/incidents?cursor=zz"):
        assert "Not found" in _page(world(), path, 404).words


def test_a_service_has_uptime_latency_certificate_and_recipients() -> None:
    page = _page(break_redis(fleet(3)), "/services/shop")
    for words in ("98.61 %", "99.98 %", "53 % left", "in 39.9 days", "192.0.2.1", "the first channel"):
        assert words in page.words, words
    drawn = {attrs.get("class"): attrs for tag, attrs in page.tags if tag in ("rect", "path")}
    assert (drawn["band down"]["x"], drawn["band down"]["width"]) == ("652.8", "13.9")
    assert {"line line-0", "line line-1", "line line-2"} <= drawn.keys()


def test_a_new_service_has_a_short_bar_and_a_percentage_so_far() -> None:
    """Five minutes, three of them down, do not stand for an hour. Sample history is called so."""
    made = world()
    spans = sample_spans({"shop": [(Status.DOWN, NOW - 180, NOW)]}, NOW - 300, NOW)
    made.turn(uptime=Uptime(spans, NOW))
    for path in ("/", "/services/shop", "/?window=nonsense"):
        words = _page(made, path).words
        assert words.count("%") == words.count("40.00 % so far") > 0
        assert ("1 hour ago" in words, "sample history" in words) == (True, True)


def test_an_incident_has_one_timeline() -> None:
    made = break_redis(fleet(3))
    state = made.snap.state
    steps = (*state.incidents[1].timeline, Step(at_wall=NOW, level=Level.UP, reason="up again"))
    made.turn(state=replace(state, incidents={1: replace(state.incidents[1], timeline=steps)}))
    made.close(1)
    order = "First failed probe.*Incident opened: down.*slack: ok.*Out of memory.*Resolved"
    assert re.search(order, _page(made, "/incidents/1").words, re.DOTALL)


def test_a_tab_gets_at_most_one_event_a_second() -> None:
    """Each event is answered with a hundred changes, so the next one is due at once."""

    async def main() -> None:
        made, clock = fleet(100), asyncio.get_running_loop().time
        async with serving(made) as (made.server, http), http.get("/fragment/events") as answer:
            await answer.content.readuntil(b"\n\n")
            began = clock()
            for level in (Level.DOWN, Level.UP, Level.DOWN):
                for name in made.snap.settings.services:
                    made.judge(name, level, "why")
                    made.apply()
                assert await answer.content.readuntil(b"\n\n") == b"data: changed\n\n"
            assert clock() - began >= 2

    asyncio.run(main())


def test_a_lost_quorum_is_shown_first() -> None:
    made = _troubled()
    made.lose_quorum(age_s=134)
    page = _page(made, "/")
    assert "Status unknown: no majority" in page.words
    assert "2 min 14 s old" in page.words


def _poisoned() -> World:
    """Hostile text wherever text from outside can come from."""
    service = http_service(
        "shop", title=HOSTILE, group=HOSTILE, labels=((HOSTILE, HOSTILE),), url=f"https://h/{HOSTILE}",
        runbook="javascript:alert(3)", dashboard="https://ok.example.com/x", alert=(HOSTILE,),
    )  # fmt: skip
    made = world(service)
    made.result("shop", text=HOSTILE, opinion=Opinion.DOWN)
    made.vote("a", "shop", Opinion.DOWN, HOSTILE)
    made.judge("shop", Level.DOWN, HOSTILE, down=2)
    made.open("shop", 17, reason=HOSTILE)
    made.notify(17, Stage.DELIVERED, receipt=HOSTILE)
    row = replace(made.snap.state.row("c"), unhealthy_reason=HOSTILE, version=HOSTILE, config_hash=HOSTILE)
    state = replace(made.snap.state, peers={**made.snap.state.peers, "c": row})
    made.turn(state=state, unhealthy_reason=HOSTILE, reload_error=HOSTILE, ready_reason=HOSTILE)
    return made


@pytest.mark.parametrize(
    "path",
    [
        "/",
        f"/?q={HOSTILE}&label={HOSTILE}",
        "/?q=shop",
        "/cluster",
        "/services/shop",
        "/incidents",
        "/incidents/17",
    ],
)
def test_hostile_text_is_text(path: str) -> None:
    page = _page(_poisoned(), path)
    assert "<script>alert(1)</script>" in page.words
    assert "1337" not in page.words
    scripts = [attributes for tag, attributes in page.tags if tag == "script"]
    assert all(attributes == {"src": "/static/live.js", "defer": None} for attributes in scripts)
    assert not [tag for tag, _ in page.tags if tag in {"img", "iframe", "object", "style"}]
    for tag, attributes in page.tags:
        assert not [name for name in attributes if name.startswith("on") or name == "style"], tag
        assert not (attributes.get("href") or "").startswith("javascript:")


def test_nothing_comes_from_elsewhere() -> None:
    page = _page(_troubled(), "/")
    for tag, attributes in page.tags:
        source = attributes.get("src") or (attributes.get("href") if tag == "link" else None)
        assert source is None or source.startswith("/static/"), (tag, source)


def test_no_secret_is_in_any_page() -> None:
    made = _troubled()
    for path in ("/", "/services/shop", "/incidents/17"):
        page = _page(made, path)
        text = page.words + repr(page.tags)
        for secret in ("hunter2", "s3cret", "slack://", "-token-", "ping-key"):
            assert secret not in text


def test_only_the_listed_files_are_served() -> None:
    async def main() -> None:
        async with serving(world()) as (_, http):
            for path in ("/static/../server.py", "/static/%2e%2e%2fserver.py", "/static/nope", "/static/"):
                async with http.get(path) as answer:
                    assert answer.status == 404, path
            async with http.get("/static/style.css") as answer:
                assert (answer.status, answer.content_type) == (200, "text/css")

    asyncio.run(main())


def test_text_from_users_and_providers_is_escaped_on_every_page() -> None:
    made = _troubled()
    state = made.snap.state
    silence = Silence(
        id="s1",
        kind=SilenceKind.SILENCE,
        matchers=(Matcher(label="service", patterns=("shop",)),),
        author=HOSTILE,
        reason=HOSTILE,
        starts_wall=NOW,
        ends_wall=NOW + 3600,
        created_wall=NOW,
    )
    told = replace(
        state.incidents[17],
        reason=HOSTILE,
        ack=Acknowledgement(by=HOSTILE, note=HOSTILE, at_wall=NOW),
        notes=(Note(by=HOSTILE, text=HOSTILE, at_wall=NOW),),
        muted=Muted(why=MuteReason.SILENCED, text=HOSTILE, root=18),
    )
    items = {
        key: replace(item, receipt=HOSTILE, dropped=HOSTILE, stage=Stage.DEAD)
        for key, item in state.notifications.items()
    }
    made.turn(
        state=replace(
            state,
            silences={"s1": silence},
            incidents={17: told},
            notifications=items,
            channels={"chat": ChannelRow(trouble=HOSTILE)},
        )
    )
    link = f"/a/17/{made.link_code(17)}"
    key = next(iter(items))
    for path in (
        "/",
        "/incidents/17",
        "/incidents",
        "/channels",
        "/notifications",
        f"/notifications/{key}",
        "/silences",
        link,
    ):
        page = _page(made, path)
        assert "script" not in [tag for tag, attrs in page.tags if "src" not in attrs], path
        assert not [tag for tag, _ in page.tags if tag == "img"], path
        assert not [attrs for _, attrs in page.tags if any(name.startswith("on") for name in attrs)], path
        assert "{{ 7*191 }}" in page.words, path


@pytest.mark.parametrize("subject", ["shop", "peer/b", "channel/chat", "drill/chat", "cluster"])
def test_every_link_of_a_message_leads_somewhere(subject: str) -> None:
    made = _troubled()
    made.open(subject, 18)
    mark = outbox.ledger_mark_of(made.snap.state, 18)
    wanted = [
        *message_links(subject, made.snap.settings, incident=18, mark=mark),
        *overview(made.snap.settings),
    ]
    paths = {urlsplit(link.url) for link in wanted}
    assert len(paths) >= 3
    for url in paths:
        page = _page(made, url.path)
        ids = {attrs.get("id") for _, attrs in page.tags}
        assert not url.fragment or url.fragment in ids, (subject, url)


def test_what_explains_a_stage_comes_before_a_long_answer() -> None:
    """Answers are cut after two lines; why it was withdrawn, or waits, must not be."""
    made = _troubled()
    refused = Attempt(
        number=1, peer="b", outcome=Outcome.REJECTED, detail="HTTP 404: " + "x" * 150, at_wall=NOW
    )
    dropped = {"dropped": "acknowledged by Jane", "attempts": (refused,)}
    made.notify(17, Stage.CANCELLED, "mail", **dropped)
    made.notify(17, Stage.CANCELLED, "chat", dropped="acknowledged by Joe")
    words = " ".join(_page(made, "/notifications").words.split())
    assert "withdrawn: acknowledged by Jane; rejected: HTTP 404: xxx" in words
    assert "withdrawn: acknowledged by Joe " in words


def test_a_delivered_mail_shows_its_message_id_only_under_that_name() -> None:
    """In a list, it would read like a wrong recipient."""
    made, receipt = _troubled(), "<1f@prod.watchtower.invalid>"
    made.notify(17, Stage.DELIVERED, "mail", receipt=receipt)
    (key,) = (one.id for one in made.snap.state.notifications.values() if one.receipt == receipt)
    listed = _page(made, "/notifications").words
    assert ("accepted by the mail server" in listed, receipt in listed) == (True, False)
    assert f"Message-ID{receipt}" in "".join(_page(made, f"/notifications/{key}").words.split())


@pytest.mark.parametrize("is_partial", [True, False])
def test_a_mail_that_missed_a_recipient_is_shown_as_partial(*, is_partial: bool) -> None:
    made, cause = world(), AttemptCause(is_partial=is_partial)
    made.open("shop", 17)
    attempt = Attempt(
        number=1,
        peer="b",
        outcome=Outcome.ACCEPTED,
        detail="jane is unknown",
        at_wall=NOW,
        stored_cause=cause,
    )
    made.notify(17, Stage.DELIVERED, "mail", receipt="<1f@prod.watchtower.invalid>", attempts=(attempt,))
    words = _page(made, "/notifications").words
    assert ("partial" in words, "jane is unknown" in words) == (is_partial, is_partial)


def test_a_resolved_incident_of_several_levels_says_that_it_shows_the_worst() -> None:
    """It was not down for all of its time."""
    made = world()
    made.open("shop", 1)
    incident = made.snap.state.incidents[1]
    steps = [replace(incident.timeline[0], level=level) for level in (Level.DOWN, Level.DEGRADED, Level.UP)]
    made.turn(state=replace(made.snap.state, incidents={1: replace(incident, timeline=tuple(steps))}))
    made.close(1)
    assert "down for 3 s, open for" in _page(made, "/incidents").words
    assert "Probe results at its worst" in _page(made, "/incidents/1").words
