"""Acting on an alert in a real Chromium: by a form after logging in, by the link of a message, on a phone.

The server is real, the cluster behind it made up; skipped on machines without Chromium.
"""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace
from support.web.chromium import Tab, chromium, chromium_path
from support.web.fleet import break_redis, fail, fleet
from support.web.world import NOW, WRITE, World, serving, world

from watchtower.core.formatting import utc
from watchtower.core.model import ChannelRow, Level, Muted, MuteReason, NoticeKind, Opinion, Stage

pytestmark = [
    pytest.mark.skipif(chromium_path() is None, reason="needs chromium"),
    pytest.mark.timeout(600),
]


def _broken() -> World:
    """A shop that is down, with votes and a notification on chat."""
    made = world(applies=True)
    for peer in ("a", "b"):
        made.vote(peer, "shop", Opinion.DOWN, "timeout after 10 s")
    made.judge("shop", Level.DOWN, "2 of 3 peers see it down", down=2, up=1)
    made.open("shop", 17)
    made.notify(17)
    return made


async def _log_in(tab: Tab, base: str, onward: str) -> None:
    await tab.open(f"{base}/login?next={onward}")
    await tab.evaluate(f"document.getElementById('token').value = '{WRITE}'; document.forms[0].submit()")
    await tab.wait(f"location.pathname === '{onward}'")


async def _submit(tab: Tab, form: str, **values: str) -> None:
    """Fill in fields of a form and press its button, as a person does."""
    for name, value in values.items():
        await tab.evaluate(f"document.querySelector('{form} [name={name}]').value = '{value}'")
    await tab.evaluate(f"document.querySelector('{form} button').click()")


def test_an_undeliverable_alert_is_shown_on_every_page() -> None:
    async def main() -> None:
        made = _broken()
        made.turn(settings=replace(made.snap.settings, channels={}))
        code = made.link_code(17)
        (told,) = made.snap.state.notifications
        paths = ["", "services/shop", "incidents", "incidents/17", "notifications", f"notifications/{told}"]
        paths += ["silences", "login", "incidents/99", f"a/17/{code}", "a/17/nonsense"]
        async with serving(made) as (server, _), chromium() as tab:
            for path in paths:
                await tab.open(f"http://127.0.0.1:{server.port}/{path}")
                said = await tab.evaluate("document.body.innerText")
                assert said.count("No channel is configured: no alert can be delivered.") == 1, path

    asyncio.run(main())


def test_an_incident_is_acknowledged_and_silenced_from_its_page() -> None:
    async def main() -> None:
        made = _broken()
        async with serving(made) as (server, _), chromium() as tab:
            made.server, base = server, f"http://127.0.0.1:{server.port}"
            await tab.open(f"{base}/incidents/17")
            await tab.wait("document.body.innerText.includes('log in')")
            assert await tab.evaluate("document.querySelectorAll('main form').length") == 0
            await _log_in(tab, base, "/incidents/17")
            await _submit(tab, "#ack", by="Jane", note="on it")
            await tab.wait("document.body.innerText.includes('by Jane (ops-lead)')")
            ack = made.snap.state.incidents[17].ack
            assert ack is not None
            assert (ack.by, ack.note) == ("Jane (ops-lead)", "on it")
            await _submit(tab, "#silence", reason="known")
            await tab.wait("document.querySelector('[data-hold] h1').textContent === 'Preview'")
            assert made.snap.state.silences == {}
            await tab.evaluate("document.querySelector('[data-hold] button').click()")
            await tab.wait("location.pathname === '/silences' && !document.querySelector('[data-hold]')")
            (silence,) = made.snap.state.silences.values()
            assert (silence.author, silence.reason) == ("ops-lead", "known")
            await tab.wait("document.body.innerText.includes('service=shop')")
            await tab.evaluate("document.querySelector('.quiet-row button').click()")
            await tab.wait("document.querySelector('.quiet-row.over') !== null")
            assert tab.complaints == []

    asyncio.run(main())


def test_the_link_of_a_message_acts_without_logging_in() -> None:
    async def main() -> None:
        made = _broken()
        made.turn(
            settings=replace(made.snap.settings, http=replace(made.snap.settings.http, anonymous_read=False))
        )
        async with serving(made) as (server, _), chromium() as tab:
            path = f"/a/17/{made.link_code(17)}"
            await tab.call(
                "Emulation.setDeviceMetricsOverride", width=360, height=800, deviceScaleFactor=1, mobile=True
            )
            await tab.open(f"http://127.0.0.1:{server.port}{path}")
            assert made.submitted == []
            assert await tab.evaluate("document.documentElement.scrollWidth") <= 360
            await _submit(tab, "main form", by="Jane")
            await tab.wait("document.body.innerText.includes('by Jane (by link)')")
            await tab.evaluate("document.querySelector('#silence button[value=\"4h\"]').click()")
            await tab.wait("document.body.innerText.includes('Silenced until')")
            (silence,) = made.snap.state.silences.values()
            assert silence.ends_wall - silence.starts_wall == 4 * 3600
            assert tab.complaints == []

    asyncio.run(main())


def test_a_live_update_does_not_discard_input() -> None:
    """The page changes around a form that is being filled in, and pauses if the form would go."""

    async def main() -> None:
        made = _broken()
        async with serving(made) as (server, _), chromium() as tab:
            made.server, base = server, f"http://127.0.0.1:{server.port}"
            await _log_in(tab, base, "/incidents/17")
            await tab.wait("document.getElementById('link-state').textContent === 'live'")
            await tab.evaluate(
                "const note = document.getElementById('note'); note.focus(); note.value = 'on it';"
                "note.dispatchEvent(new Event('input', {bubbles: true})); note.blur(); window.same = note"
            )
            made.notify(17, channel="mail", kind=NoticeKind.ESCALATION)
            made.apply()
            await tab.wait("document.querySelector('.timeline').innerText.includes('escalation')")
            still_open = made.snap.state
            made.close(17)
            made.apply()
            await tab.wait("document.getElementById('link-state').textContent === 'paused while you edit'")
            assert await tab.evaluate("window.same.isConnected && window.same.value") == "on it"
            made.apply(still_open)
            await _submit(tab, "#ack")
            await tab.wait("document.body.innerText.includes('by ops-lead')")
            assert "escalation" in await tab.evaluate("document.body.innerText")

    asyncio.run(main())


def test_times_are_shown_and_entered_in_the_zone_of_the_browser() -> None:
    async def main() -> None:
        made = break_redis(fleet(3))
        async with serving(made) as (server, _), chromium() as tab:
            await tab.call("Emulation.setTimezoneOverride", timezoneId="Asia/Kathmandu")
            await _log_in(tab, f"http://127.0.0.1:{server.port}", "/incidents/1")
            await _submit(tab, "#add-note", text="rolled back")
            await tab.wait("document.querySelector('.timeline').innerText.includes('rolled back')")
            assert (
                await tab.evaluate("document.querySelector('.timeline time').textContent")
                == "19:57:19 GMT+5:45"
            )
            await _submit(tab, "#silence", until="2026-09-22T08:00")
            await tab.wait("document.querySelector('[data-hold] h1').textContent === 'Preview'")
            await _submit(tab, "[data-hold]")
            await tab.wait("document.querySelector('.quiet-row') !== null")
            (silence,) = made.snap.state.silences.values()
            assert utc(silence.ends_wall) == "2026-09-22 02:15:00 UTC"

    asyncio.run(main())


def test_a_filter_and_a_refusal_outlive_events() -> None:
    async def main() -> None:
        made = _broken()
        async with serving(made) as (server, _), chromium() as tab:
            made.server, base = server, f"http://127.0.0.1:{server.port}"
            await _log_in(tab, base, "/silences")
            await tab.open(f"{base}/silences?matchers=service=shop")
            await tab.wait("document.getElementById('link-state').textContent === 'live'")
            assert await tab.evaluate("document.getElementById('matchers').value") == "service=shop"
            await _submit(tab, "#new", matchers="team=shap", reason="known")
            await tab.wait("document.body.innerText.includes('did you mean')")
            made.apply()
            await tab.wait("document.getElementById('link-state').textContent === 'paused while you edit'")
            assert await tab.evaluate("document.getElementById('reason').value") == "known"
            made.notify(17, channel="mail", kind=NoticeKind.ESCALATION)
            await tab.open(f"{base}/notifications?channel=mail")
            await tab.evaluate("window.before = document.querySelector('.ledger')")
            made.notify(17, Stage.DEAD, "mail", kind=NoticeKind.REMINDER)
            made.apply()
            await tab.wait("document.querySelector('.ledger').innerText.includes('reminder')")
            assert "firing" not in await tab.evaluate("document.querySelector('.ledger').innerText")

    asyncio.run(main())


def test_a_failing_channel_shows_on_every_page_without_a_reload() -> None:
    async def main() -> None:
        made = _broken()
        async with serving(made) as (server, _), chromium() as tab:
            made.server, base = server, f"http://127.0.0.1:{server.port}"
            for path in ("/", "/notifications", "/incidents/17"):
                made.apply(replace(made.snap.state, channels={}))
                await tab.open(base + path)
                await tab.wait("document.getElementById('link-state').textContent === 'live'")
                assert await tab.evaluate("document.querySelector('.alarms')") is None
                sick = {"chat": ChannelRow(trouble="404 no_service", trouble_wall=NOW)}
                made.apply(replace(made.snap.state, channels=sick))
                await tab.wait(
                    "document.querySelector('.alarms')?.innerText.includes('Channel chat does not work')"
                )
            assert tab.complaints == []

    asyncio.run(main())


def test_pages_with_forms_need_no_sideways_scrolling_on_a_phone() -> None:
    async def main() -> None:
        made = _broken()
        state = made.snap.state
        why = Muted(why=MuteReason.SILENCED, text="silenced by " + "x" * 150)
        made.turn(state=replace(state, incidents={17: replace(state.incidents[17], muted=why)}))
        made.notify(17, Stage.DEAD, "mail", receipt="y" * 160)
        digest = next(iter(made.snap.state.notifications))
        async with serving(made) as (server, _), chromium() as tab:
            await tab.call(
                "Emulation.setDeviceMetricsOverride", width=360, height=800, deviceScaleFactor=1, mobile=True
            )
            base = f"http://127.0.0.1:{server.port}"
            await _log_in(tab, base, "/silences")
            for path in ("/", "/incidents/17", "/notifications", f"/notifications/{digest}", "/silences"):
                await tab.open(base + path)
                width = await tab.evaluate("document.documentElement.scrollWidth")
                assert width <= 360, (path, width)

    asyncio.run(main())


def test_a_visitor_acknowledges_on_the_card() -> None:
    async def main() -> None:
        made = world(applies=True, base_path="/watch")
        fail(made, "orders-db", "refused")
        async with serving(made) as (server, _), chromium() as tab:
            made.server, url = server, f"http://127.0.0.1:{server.port}/watch/?group=data&q=a%26b"
            await tab.emulate(320)
            await tab.open(url)
            assert await tab.evaluate("document.querySelector('.top').offsetHeight") < 60
            assert await tab.evaluate("document.documentElement.scrollWidth") <= 320
            await tab.evaluate("document.getElementById('ack-1').click()")
            await tab.wait("location.pathname === '/watch/login'")
            await _submit(tab, "form", token=WRITE)
            await tab.wait("document.getElementById('link-state').textContent === 'live'")
            await tab.evaluate("document.querySelector('#ack-1 button').focus()")
            fail(made, "shop", "timeout")
            made.apply()
            await tab.wait("document.getElementById('ack-2') !== null")
            await tab.evaluate("document.activeElement.click()")
            await tab.wait("document.getElementById('problem-orders-db').innerText.includes('by ops-lead')")
            assert [one.number for one in made.snap.state.incidents.values() if one.ack] == [1]
            assert await tab.evaluate("location.pathname + location.search") == "/watch/?q=a%26b&group=data"

    asyncio.run(main())


@pytest.mark.parametrize(("has_script", "zone", "hour"), [(True, "Europe/Berlin", 21), (False, "UTC", 22)])
def test_maintenance_starts_in_the_zone_that_is_shown(has_script: bool, zone: str, hour: int) -> None:
    async def main() -> None:
        made = world(applies=True)
        async with serving(made) as (server, _), chromium() as tab:
            await tab.call("Emulation.setTimezoneOverride", timezoneId="Europe/Berlin")
            await tab.call("Emulation.setScriptExecutionDisabled", value=not has_script)
            await _log_in(tab, f"http://127.0.0.1:{server.port}", "/silences")
            assert zone in await tab.evaluate("document.querySelector('[for=new-starts]').innerText")
            await tab.evaluate("document.querySelector('[value=maintenance]').click()")
            await _submit(
                tab, "#new", matchers="service=shop", starts="2026-10-24T22:00", until="2026-10-25T22:00"
            )
            for button in ("[name=back]", "#new button", "[data-hold] button"):
                await tab.wait(f"document.querySelector('{button}') !== null")
                if has_script:  # an update must not empty the form
                    await tab.wait("/live|paused/.test(document.getElementById('link-state').textContent)")
                await tab.evaluate(f"document.querySelector('{button}').click()")
            await tab.wait("document.querySelector('.quiet-row.waits') !== null")
            (planned,) = made.snap.state.silences.values()
            assert planned.kind == "maintenance"
            assert utc(planned.starts_wall) == f"2026-10-24 {hour - has_script}:00:00 UTC"
            assert utc(planned.ends_wall) == f"2026-10-25 {hour}:00:00 UTC"

    asyncio.run(main())
