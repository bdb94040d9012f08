"""Three peers log in to a real Django, by its form and by a token, until somebody changes the password."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path
from urllib.parse import quote_plus
from urllib.request import urlopen

import pytest
from support.cluster.processes import Cluster, running, wait_for
from support.servers.django_site import PASSWORD, django_site
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(1500)

QUICK = {"interval": "1s", "timeout": "1s", "login_reuse": "2s", "login_retry": "25s"}
PAGES = (
    "/",
    "/services/shop",
    "/services/api",
    "/incidents",
    "/metrics",
    "/api/v1/services/shop",
    "/api/v1/incidents",
)


@pytest.mark.parametrize(
    "timers", [QUICK, pytest.param({}, marks=pytest.mark.full)], ids=["quick", "default"]
)
def test_a_changed_password_is_one_alert_that_names_the_step(tmp_path: Path, timers: dict[str, str]) -> None:
    with contextlib.ExitStack() as stack:
        (tmp_path / "site").mkdir()
        (folder := tmp_path / "peers").mkdir()
        site = stack.enter_context(django_site(tmp_path / "site"))
        rest, shop, api = (stack.enter_context(HttpSink()) for _ in range(3))
        services = {"shop": site.form_service(), "api": site.api_service()}
        cluster = Cluster(
            folder,
            services="\n".join(
                f"{name}: {json.dumps(one | timers | {'alert': name})}" for name, one in services.items()
            ),
            notify="\n".join(
                f"{name}: json://127.0.0.1:{sink.port}/"
                for name, sink in (("rest", rest), ("shop", shop), ("api", api))
            ),
            extra="probe: {workers: 2}",
        )
        cluster.environ = {peer: {"PASSWORD": PASSWORD} for peer in cluster.names}
        stack.enter_context(running(cluster, timeout_s=90))
        for name in services:
            cluster.wait_verdict(name, "up", timeout_s=90)

        site.control(password="another")
        wait_for(lambda: shop.received and api.received, 400, "both alerts")
        for name in services:
            cluster.wait_verdict(name, "down", timeout_s=60)
        shown = [_page(cluster, peer, path) for peer in cluster.names for path in PAGES]
        assert "<dt>step 2</dt><dd>POST /accounts/login/: shows" in _page(cluster, "a", "/services/shop")
        seen = site.control(password=PASSWORD)
        assert max(map(seen["refused"].count, seen["refused"])) <= len(cluster.names)
        wait_for(lambda: shop.received[1:] and api.received[1:], 800, "both recoveries")

        for sink, step in ((shop, "step 2, POST /accounts/login/"), (api, "step 1, POST /api/token/")):
            alert, recovery = (one.json for one in sink.received)
            assert "[DOWN]" in alert["title"]
            assert step in alert["title"]
            assert "[RECOVERED]" in recovery["title"]
        cluster.stop(*cluster.names)

        shown += (json.dumps(one.json) for sink in (rest, shop, api) for one in sink.received)
        shown += (file.read_bytes().decode("latin-1") for file in folder.rglob("*") if file.is_file())
        secrets = [PASSWORD, quote_plus(PASSWORD), "c0rrect", *site.control()["secrets"]]
        assert len(secrets) > 3 + len(cluster.names)
        assert [secret for secret in secrets if any(secret in text for text in shown)] == []


def _page(cluster: Cluster, peer: str, path: str) -> str:
    with urlopen(f"http://127.0.0.1:{cluster.http[peer]}{path}", timeout=30) as answer:
        return answer.read().decode()
