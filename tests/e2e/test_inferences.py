"""Three real peers with a past: what they infer reaches the command, the channel and the map."""

from __future__ import annotations

import asyncio
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest
from support.cli.commands import watchtower
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, running, wait_for
from support.core.outage_histories import always_up, store
from support.sinks.http import HttpSink
from support.web.chromium import chromium, chromium_path
from support.web.forms import WITHIN_S, check_page, press

from watchtower.core.history.spans import DAY_S, Layer

pytestmark = [pytest.mark.skipif(chromium_path() is None, reason="needs chromium"), pytest.mark.timeout(400)]

DAYS_AGO = {"cache": (40, 30, 20, 10), "login": (40, 30, 20, 10, 5, 4), "blog": (9, 8, 3), "wiki": (9, 8, 3)}
EXPECT = "expect: [cache is down, login is up]"
GUESS = (
    "cache and login failed together 4 times. They share one host or address. "
    "Perhaps login depends on cache, but a shared host or deployment looks the same."
)
SHOWN = "undeclared single point of failure: login was down in the experiment cache-off"
LINES = "document.querySelectorAll('.graph .need.inferred').length"
BUTTONS = "document.querySelectorAll('#inferred button').length"


class Switched(Target):
    """Fails while a file exists, which an experiment can create."""

    def __init__(self, flag: Path) -> None:
        self.flag = flag
        super().__init__()

    status = property(lambda self: 503 if self.flag.exists() else 200, lambda *_: None)


def _cluster(folder: Path, cache: Switched, other: Target, sink: HttpSink) -> Cluster:
    needs = {"login": "needs: [nat, {service: blog, degraded: no news}]"}
    urls = dict.fromkeys(DAYS_AGO, other.url) | dict.fromkeys(("cache", "login"), cache.url)
    experiment = f"{{action: touch {cache.flag}, restore: rm -f {cache.flag}, {EXPECT}}}"
    cluster = Cluster(
        folder,
        services="\n".join(f"{name}: {{url: '{url}', {needs.get(name, '')}}}" for name, url in urls.items()),
        notify=f"hook: json://127.0.0.1:{sink.port}/",
        extra="components: {nat: {kind: nat_gateway}}\naudit: {notify: hook}\ndefaults: {interval: 2s}\n"
        f"chaos: {{cache-off: {experiment}}}",
    )
    now = int(time.time()) - 600
    spans = always_up(DAYS_AGO, now)
    for name, days in DAYS_AGO.items():
        spans.add(Layer.DOWN, name, [(now - ago * DAY_S, now - ago * DAY_S + 300) for ago in days])
    store(spans, cluster)
    return cluster


def test_a_guess_is_decided_by_its_experiment_and_then_accepted(tmp_path: Path) -> None:
    def rules(token: str = "") -> list[str]:
        return [one["rule"] for one in cluster.get("b", "/api/v1/inferences", token=token)["inferences"]]

    def output(*arguments: str) -> str:
        environ = dict.fromkeys(("WT_DISK", "XDG_STATE_HOME", "TMPDIR"), str(tmp_path))
        environ |= {"WT_HTTP": url.removeprefix("http://"), "WATCHTOWER_CONFIG": str(cluster.file("b"))}
        done = watchtower(*arguments, "--url", url, "--token", ADMIN_TOKEN, cwd=tmp_path, **environ)
        sys.stdout.write(done.stderr + done.stdout)
        return done.stdout

    async def browse() -> None:
        async with chromium() as tab:
            await tab.open(f"{url}/login?next=/map")
            await press(tab, "Log in", GUESS, token=ADMIN_TOKEN)
            assert await tab.evaluate(BUTTONS) == 0
            await check_page(tab)
            await asyncio.to_thread(output, "chaos", "run", "cache-off", "--yes")
            await tab.wait(f"{BUTTONS} === 1", WITHIN_S)
            assert SHOWN in output("audit")
            assert "not by the map: login" in output("audit", "--without", "cache")
            assert rules() == ["undeclared-dependency", "fail-together"]
            await check_page(tab)
            await press(tab, "Accept: login needs cache", "Not applied yet")
            await press(tab, "Save", "Notified when it is down")

    async def browse_without_a_token() -> None:
        async with chromium() as tab:
            await tab.open(f"{url}/map")
            await tab.wait(f"{LINES} === 4", WITHIN_S)
            assert "address" not in await tab.evaluate("document.querySelector('#inferred').innerText")

    with (
        closing(Switched(tmp_path / "off")) as cache,
        closing(Target()) as other,
        HttpSink() as sink,
        running(_cluster(tmp_path, cache, other, sink), timeout_s=WITHIN_S) as cluster,
    ):
        url = f"http://127.0.0.1:{cluster.http['b']}"
        wait_for(
            lambda: rules(ADMIN_TOKEN) == ["fail-together"] * 2 + ["shared-address"], WITHIN_S, "all three"
        )
        assert rules() == ["fail-together"] * 2
        sent = wait_for(lambda: [one.body for one in sink.log.items if "AUDIT" in one.body], WITHIN_S, "it")
        audit = output("audit")
        assert GUESS in audit
        for text in (*sent, audit):
            assert "Perhaps login depends on cache" in text
            assert EXPECT in text
            assert "undeclared" not in text
        assert cluster.get("b", "/api/v1/risk/cache")["down"] == []
        wait_for(lambda: "could run now" in output("chaos", "plan", "cache-off"), WITHIN_S, "all to be up")

        asyncio.run(browse_without_a_token())
        asyncio.run(browse())
        wait_for(
            lambda: cluster.get("b", "/api/v1/risk/cache")["down"] == ["login"], WITHIN_S, "the new need"
        )
        assert cluster.get("b", "/api/v1/risk/nat")["down"] == ["login"]
        assert cluster.get("b", "/api/v1/risk/blog")["degraded"] == {"login": "no news"}
        assert rules() == ["fail-together"]
