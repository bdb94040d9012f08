"""A status page on three real peers, with every internal name planted, through the loss of two of them."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from support.cli.commands import in_process
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, running, wait_for
from support.sinks.http import HttpSink
from support.sinks.mail import MailSink

pytestmark = pytest.mark.timeout(300)

PAGE = "/status/customers"
PAGES = """
status_pages:
  customers:
    title: Example Shop
    services: {planted-shop: Checkout}
    groups: {planted-group: API}
    notify: [planted-hook, planted-list]
  planted-page: {title: planted}
maintenance:
  - {match: {service: planted-batch}, cron: '0 3 * * *', for: 1m, reason: planted}
"""


def _cluster(folder: Path, target: Target, sink: HttpSink, mail: MailSink) -> Cluster:
    """The customers' channels come first, where alerts go by default."""
    url = target.url.replace("//", "//planted:planted-password@") + "?token=planted"
    common = f"url: '{url}', interval: 1s, title: planted, runbook: 'https://planted.example'"
    cluster = Cluster(
        folder,
        names=("planted-a", "planted-b", "planted-c"),
        services=f"planted-shop: {{{common}}}\nplanted-api: {{{common}, group: planted-group}}\n"
        "planted-batch: {heartbeat: 1d, group: planted-group}",
        notify=f"planted-hook: json://127.0.0.1:{sink.port}/customers\n"
        f"planted-list: mailto://127.0.0.1:{mail.port}?from=status@shop.test&to=all@shop.test&mode=insecure\n"
        f"planted-ops: json://127.0.0.1:{sink.port}/ops",
        cluster_extra="without_quorum: {after: 5s}",
        extra=PAGES,
    )
    for file in map(cluster.file, cluster.names):
        text = file.read_text().replace("name: test", "name: planted-cluster")
        file.write_text(text.replace("anonymous_read: true", "anonymous_read: false"))
    return cluster


def _response(cluster: Cluster, peer: str, path: str, method: str = "GET") -> str:
    """Status, headers and body, as a browser without a token gets them."""
    request = urllib.request.Request(f"http://127.0.0.1:{cluster.http[peer]}{path}", method=method)
    request.add_header("Accept", "text/html")
    try:
        answer = urllib.request.urlopen(request, timeout=20)  # noqa: S310 - a peer on loopback
    except urllib.error.HTTPError as error:
        answer = error
    with answer:
        return f"{answer.status}\n{answer.headers}{answer.read().decode()}"


def _run(cluster: Cluster, *arguments: str) -> str:
    urls = [f"--url=http://127.0.0.1:{port}" for port in cluster.http.values()]
    done = in_process(*arguments, *urls, WATCHTOWER_TOKEN=ADMIN_TOKEN, SUDO_USER="planted")
    assert done.returncode == 0, done.stderr
    return done.stdout


def _public(cluster: Cluster, peer: str) -> dict[str, str]:
    """Every exported file, the same from the peer, and errors; none may hold anything internal."""
    site = cluster.folder / "site"
    _run(cluster, "statuspage", "export", "customers", str(site))
    texts = {str(file.relative_to(site)): file.read_text() for file in site.rglob("*.*")}
    served = {path: _response(cluster, peer, path) for path in (PAGE, *(f"{PAGE}/{name}" for name in texts))}
    assert {text[:3] for text in served.values()} == {"200"}
    wrong = (
        "/status",
        "/status/plante-page",
        f"{PAGE}/badge/planted-shop/status.svg",
        "/badge/planted-shop/status.svg",
    )
    errors = {path: _response(cluster, peer, path) for path in wrong}
    errors["POST"] = _response(cluster, peer, PAGE, "POST")
    assert [text[:3] for text in errors.values()] == ["404", "404", "404", "401", "405"]
    for name, text in (texts | served | errors).items():
        for word in ("planted", "127.0.0.1", "healthz", "http 503", "x-watchtower", ADMIN_TOKEN):
            assert word not in text.lower(), name
    return texts | served


@pytest.mark.parametrize("mode", ["ok", pytest.param("refuse", marks=pytest.mark.full)])
def test_customers_get_posts_once_and_nothing_internal(tmp_path: Path, mode: str) -> None:
    """During an outage, after the alerter was killed, and without a majority."""
    with ExitStack() as stack:
        sink, mail = stack.enter_context(HttpSink()), stack.enter_context(MailSink())
        target = stack.enter_context(closing(Target()))
        target.status = 503
        cluster = stack.enter_context(running(_cluster(tmp_path, target, sink, mail), timeout_s=90))
        alerter = cluster.alerter()
        second, last = (name for name in cluster.names if name != alerter)

        def bodies(path: str) -> list[str]:
            return [one.body for one in sink.received if one.path == path]

        def is_shown(*parts: str, path: str = PAGE) -> bool:
            texts = [_response(cluster, peer, path) for peer in cluster.processes]
            return all(part in text for part in parts for text in texts)

        def is_delivered(count: int) -> bool:
            items = json.loads(_run(cluster, "notifications", "--stage=delivered", "--json"))["notifications"]
            return sum(item["kind"] == "post" for item in items) == count

        wait_for(lambda: is_shown("Checkout: outage", "API: outage", path=f"{PAGE}/feed.atom"), 60, "outages")
        _run(cluster, "statuspage", "post", "customers", "Checkout is slow, we are on it")
        wait_for(lambda: is_shown("we are on it") and is_delivered(2), 60, "the post everywhere")
        (first,) = json.loads(_run(cluster, "statuspage", "list", "--json"))["posts"]
        _run(cluster, "statuspage", "edit", "customers", first["id"], "--affects", "planted-shop")
        wait_for(lambda: is_shown("Affected: Checkout", "(edited"), 60, "the edit everywhere")
        texts = _public(cluster, last)
        assert "Affected: Checkout" in texts["index.html"]
        for name in ("index.html", PAGE, "feed.atom", "badge/checkout/status.svg"):
            assert "Checkout: outage" in texts[name]
        assert "aintenance: API" in texts["feed.atom"]

        # If the channels refuse it, the second post waits in the outbox while its sender dies.
        sink.set_mode(mode)
        mail.set_mode(mode)
        _run(
            cluster,
            "statuspage",
            "post",
            "customers",
            "Fixed: https://shop.test/report",
            "--status",
            "resolved",
        )
        if mode == "ok":
            wait_for(lambda: is_delivered(4) and is_shown("Fixed"), 60, "the second post everywhere")
        cluster.kill(alerter)
        sink.set_mode("ok")
        mail.set_mode("ok")
        wait_for(lambda: len(bodies("/customers")) >= 2 and len(mail.mails) >= 2, 120, "the second post")

        cluster.kill(second)
        wait_for(
            lambda: any('"kind": "notice"' in body for body in bodies("/ops")), 120, "the loss of quorum"
        )
        wait_for(lambda: is_shown("cannot be confirmed", "Fixed"), 60, "no data, and still the posts")
        assert "no data" in _public(cluster, last)["badge.svg"]

        subjects = [
            f"[Example Shop] {status}: Checkout is slow, we are on it"
            for status in ("Investigating", "Resolved")
        ]
        hooks = [one for one in sink.received if one.path == "/customers"]
        assert [one.json["title"] for one in hooks] == [one["Subject"] for one in mail.mails] == subjects
        assert "https://shop.test/report" in hooks[1].json["message"]
        for one in (*hooks, *mail.received):
            body = one.body.replace("=\r\n", "")
            assert "planted" not in f"{one.headers}{body}"
            assert "127.0.0.1" not in body
