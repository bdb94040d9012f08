"""Every proxy of the manual, as a real nginx or HAProxy, before three real peers of which one or two fail."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import pytest
from support.cluster.networks import Networks
from support.cluster.processes import ADMIN_TOKEN, PEERS, Cluster, running, wait_for
from support.servers.daemons import nginx, stopped
from support.web.proxies import GUIDE, MANUAL, blocks, haproxy, localized, with_locations

from watchtower.core.rules.heartbeat import curl_line

pytestmark = pytest.mark.timeout(600)

WITHIN_S = 60
_TEXTS = map("post-{}".format, count())
POSTS = "/status-pages/customers/posts"
SIGNED_IN = """server {
  listen {1};
  add_header X-Auth-Request-Email jane; add_header Remote-User jane; add_header Set-Cookie session=2;
  if ($http_cookie) { return 204; }
  add_header Location /sign-in always;
  return 401;
}"""
"""It stands in for oauth2-proxy and Authelia: whoever has a cookie is Jane."""


@dataclass
class Proxy:
    """A proxy as curl sees it. `url` ends in the base path."""

    name: str
    url: str
    folder: Path

    def ask(self, path: str, *options: str, is_user: bool = True) -> tuple[int, str]:
        """Status and body; the status is 0 if there is no answer."""
        jar = str(self.folder / "cookies")
        login = ("--user", "jane:s3cret", "--cookie", jar, "--cookie", "session=1") if is_user else ()
        words = ["curl", "-sk", "-m", "15", "-w", "%{http_code}", *login, *options, self.url + path]
        answer = subprocess.run(words, capture_output=True, text=True, check=False).stdout
        return int(answer[-3:]), answer[:-3]

    def log_in(self) -> None:
        jar = str(self.folder / "cookies")
        assert self.ask("/login", "-d", f"token={ADMIN_TOKEN}", "--cookie-jar", jar)[0] == 303

    def peer(self) -> str:
        status, text = self.ask("/livez")
        return json.loads(text)["serviceId"] if status == 200 else ""

    def ping(self, options: str = "") -> None:
        """Run the line that `heartbeat list` prints, once."""
        line = f"{curl_line([f'{self.url}/ping/ping-me-0123456789abcdef/job'])} {options}"
        environ = {"CURL_CA_BUNDLE": str(self.folder / "authority.pem")}
        done = subprocess.run(
            ["/bin/sh", "-c", line], env=environ, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, (self.name, done.stderr)

    def post_by_api(self) -> bool:
        body = {"text": next(_TEXTS), "incident": "new", "status": "notice"}
        return self.ask(f"/api/v1{POSTS}", "--json", json.dumps(body))[0] == 201

    def post_by_form(self) -> bool:
        return self.ask(POSTS, "-d", f"text={next(_TEXTS)}&incident=new&status=notice")[0] == 303

    def public_page(self) -> tuple[int, str]:
        return self.ask("/" if self.name == "public" else "/status/customers/", is_user=False)


def _nginx_recipes(base: str) -> dict[str, str]:
    """Each `location /` of the manual. Below a path, it is changed as the manual says."""
    plain, password = blocks("nginx")
    oauth2, authelia = (
        re.sub(r"127.0.0.1:\d+", "{1}", one) for one in blocks("nginx", MANUAL.with_name("login.md"))
    )
    recipes = {"password": password, "oauth2-proxy": oauth2, "authelia": authelia}
    recipes = {"nginx": plain} | {name: with_locations(text) for name, text in recipes.items()}
    (public,) = blocks("nginx", GUIDE)
    if base:
        changes = re.findall(r"`(location [^`]+)`", MANUAL.read_text().partition("## Below a path")[2])
        _, pages, pings = changes
        for name, text in recipes.items():
            below = text.replace("location / {", f"{pages} {{")
            recipes[name] = below.replace("location ~ ^/(ping|status)/", pings)
    return recipes | {"public": with_locations(public.replace(" /status/", f" {base}/status/", 1))}


@contextmanager
def _proxy(name: str, folder: Path, cluster: Cluster, base: str) -> Iterator[Proxy]:
    """A proxy that prefers peer a. HAProxy takes its first server, and nginx hashes loopback to its last."""
    folder.mkdir()
    (folder / "watch.users").write_text("jane:{PLAIN}s3cret\n")
    order = PEERS if name == "haproxy" else PEERS[::-1]
    text = blocks("haproxy")[0] if name == "haproxy" else _nginx_recipes(base)[name]
    text = localized(text, folder, [cluster.http[one] for one in order], [cluster.host[one] for one in order])
    if name == "haproxy":
        with haproxy(folder, text) as url:
            yield Proxy(name, url + base, folder)
        return
    with nginx(folder, text + SIGNED_IN, 2) as ((port, _), _process):
        yield Proxy(name, f"https://127.0.0.1:{port}{'' if name == 'public' else base}", folder)


@contextmanager
def _failed(fault: str, cluster: Cluster, networks: Networks) -> Iterator[None]:
    if fault == "frozen":
        with stopped(cluster.processes["a"].pid):
            yield
    elif fault == "dead":
        cluster.kill("a")
        yield
        cluster.start("a")
    else:
        networks.isolate("a")
        yield
        networks.repair()


def _passes_requests_on(proxy: Proxy) -> None:
    """Logins, escapes, event streams and large bodies survive the choice of a peer."""
    proxy.log_in()
    assert (proxy.ask("/", is_user=False)[0] == 200) is (proxy.name in ("haproxy", "nginx")), proxy.name
    # nginx takes this for a ping, which needs no login.
    assert "Overview" not in proxy.ask("/services/..%2fping%2fx", is_user=False)[1], proxy.name
    assert ("session=2" in proxy.ask("/", "--head")[1]) is (proxy.name == "oauth2-proxy")
    assert proxy.ask("", "--location")[0] == 200
    assert [proxy.ask(f"/api/v1/services/shop{end}")[0] for end in ("?a=b", "%3Fa=b")] == [200, 404]
    status, events = proxy.ask("/api/v1/events", "-m", "2")
    assert (status, bool(events)) == (200, True), proxy.name
    (large := proxy.folder / "large").write_text("x" * 45_000_000)
    proxy.ping(f"--data-binary @{large}")
    proxy.ping(f"--data-binary @{large} -H 'Transfer-Encoding: chunked'")


def _shows_only_the_page(proxy: Proxy) -> None:
    assert proxy.ask("/status.json", is_user=False)[0] == 200
    for path in ("/api/v1/services/a%0Ab", "/x/../api/v1/status", "/.watchtower-any"):
        status, text = proxy.ask(path, "--path-as-is", is_user=False)
        assert (status, "status page" in text or "nginx" in text) == (404, True), (path, text)


def _shows_current_data(proxy: Proxy) -> bool:
    status, page = proxy.public_page()
    return status == 200 and "All systems operational" in page


def _write_goes_on(proxy: Proxy, post: Callable[[], bool]) -> None:
    """A write may be refused during the election, or be lost with the peer that had it."""
    wait_for(post, WITHIN_S, f"a write through {proxy.name}", 0.5)


def _goes_on(cluster: Cluster, proxies: list[Proxy], fault: str, base: str) -> None:
    """Pings never fail, not even at the moment of the fault. Once that is noticed, nothing else does."""
    users = [one for one in proxies if one.name != "public"]
    with ThreadPoolExecutor(4 * len(users)) as pool:
        begun = [pool.submit(one.ping, options) for one in users for options in ("", "-d done")]
        begun += [
            pool.submit(_write_goes_on, one, post)
            for one in users
            for post in (one.post_by_api, one.post_by_form)
        ]
        for one in begun:
            one.result()
    if fault == "cut off":
        page = f"{base}/status/customers/status.json"
        wait_for(lambda: cluster.get("a", page)["status"] == "no_data", WITHIN_S, "a's data is old")
    for proxy in proxies:
        assert _shows_current_data(proxy), (proxy.name, proxy.public_page())
    for proxy in users:
        proxy.ping()
        assert (proxy.peer() in ("b", "c"), proxy.post_by_api(), proxy.post_by_form()) == (True,) * 3, (
            proxy.name
        )


def _pages_answer(proxy: Proxy) -> bool:
    return proxy.public_page()[0] == 200 and (proxy.name == "public" or proxy.ask("/")[0] == 200)


ALL = ("haproxy", "nginx", "password", "oauth2-proxy", "authelia", "public")
FAULTS = ("cut off", "frozen", "dead")


@pytest.mark.parametrize(
    ("names", "faults", "base"),
    [
        pytest.param(("haproxy", "password"), ("cut off",), "", id="short"),
        pytest.param(ALL, FAULTS, "", marks=pytest.mark.full, id="all"),
        pytest.param(ALL, FAULTS, "/watchtower", marks=pytest.mark.full, id="below-a-path"),
    ],
)
def test_any_one_peer_may_fail_and_pages_outlast_the_majority(
    tmp_path: Path,
    names: tuple[str, ...],
    faults: tuple[str, ...],
    base: str,
    measured: Callable[[str], None],
) -> None:
    with ExitStack() as stack:
        networks = stack.enter_context(Networks(PEERS))
        shop = stack.enter_context(closing(networks.outside(tmp_path)))
        services = f"shop: {{url: {shop.url}, interval: 2s}}\njob: {{heartbeat: 1h}}"
        cluster = networks.cluster(tmp_path, services=services, notify="", reference=shop.url)
        cluster.command_version = 0  # its query knows no base path
        for file in map(cluster.file, PEERS):
            text = file.read_text().replace("listen:", f"base_path: {base or '/'}\n  listen:")
            file.write_text(text + "status_pages: {customers: {title: Shop, services: {shop: Shop}}}\n")
        stack.enter_context(running(cluster, timeout_s=WITHIN_S))
        proxies = [stack.enter_context(_proxy(name, tmp_path / name, cluster, base)) for name in names]
        users = [one for one in proxies if one.name != "public"]
        for proxy in proxies:
            (_shows_only_the_page if proxy.name == "public" else _passes_requests_on)(proxy)

        for fault in faults:
            wait_for(lambda: all(one.peer() == "a" for one in users), WITHIN_S, "all prefer a")
            wait_for(lambda: all(map(_shows_current_data, proxies)), WITHIN_S, "current data")
            with _failed(fault, cluster, networks):
                began = time.monotonic()
                _goes_on(cluster, proxies, fault, base)
                measured(f"{fault}: all checks passed after {time.monotonic() - began:.0f} s")
            wait_for(lambda: cluster.is_true("a", "/writable"), WITHIN_S, "a is back")

        posts = Counter(one["text"] for one in cluster.get("a", f"{base}/api/v1/status-pages")["posts"])
        assert set(posts.values()) == {1}

        cluster.signal("a", signal.SIGSTOP)
        cluster.kill("b")
        wait_for(lambda: not cluster.is_true("c", "/quorum"), WITHIN_S, "the majority is lost")
        for proxy in proxies:
            wait_for(lambda one=proxy: _pages_answer(one), WITHIN_S, f"pages through {proxy.name}")
        for proxy in users:
            status, text = proxy.ask("/api/v1/health")
            assert (status, json.loads(text)["status"]) == (503, "unknown"), proxy.name
            assert _pages_answer(proxy), proxy.name
