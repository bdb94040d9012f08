"""From `init` to a mail about an outage and a public status page, in a real Chromium, without an editor."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, Target, running, wait_for
from support.sinks.authority import make_ca
from support.sinks.http import HttpSink
from support.sinks.mail import MailSink
from support.web.chromium import Tab, chromium, chromium_path
from support.web.forms import WITHIN_S, check_page, press

pytestmark = [pytest.mark.skipif(chromium_path() is None, reason="needs chromium"), pytest.mark.timeout(300)]

LOGIN = ("ann+x@gmail.com", " hunter@:/#%41%2F ${HOME}$${ &;?+ü ")


def _command(folder: Path, *words: str) -> str:
    command = [sys.executable, "-m", "watchtower", *words]
    done = subprocess.run(command, cwd=folder, input="\n\n", capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


class _Initialized(Cluster):
    def file(self, _peer: str) -> Path:
        return self.folder / "watchtower.yaml"


@contextmanager
def _installation(folder: Path, watched: str, ca_file: Path) -> Iterator[Cluster]:
    """The answers to `init` are the default ones, except that the peer and the service are on loopback."""
    cluster = _Initialized(folder, services="", notify="", names=("a",))
    peers = f"127.0.0.1:{cluster.raft['a']}"
    _command(folder, "init", "--force", "--peers", peers, "--watch", watched)
    file = cluster.file("a")
    file.write_text(file.read_text().replace(":8080", f":{cluster.http['a']}"))
    cluster.command_version = 0  # a user does not wait for it
    cluster.environ["a"] = {"SSL_CERT_FILE": str(ca_file)}
    with running(cluster, timeout_s=WITHIN_S):
        yield cluster


async def _press(tab: Tab, label: str, then: str, **fields: str) -> None:
    await press(tab, label, then, **fields)
    assert "hunter" not in await tab.evaluate("document.documentElement.outerHTML")


async def _add_mail(tab: Tab, sink: MailSink) -> None:
    await _press(tab, "Add a channel", "watchtower config pull")
    await _press(tab, "Mail", "Password", name="Ops mail")
    server = {"server": "127.0.0.1", "port": str(sink.port), "user": LOGIN[0]}
    await _press(tab, "Test", "one mail address", to="ops", password="hunter2", **server)
    await _press(tab, "Test", "was not delivered", to="ops+a@example.com")
    await check_page(tab)
    await _press(tab, "Test", "was accepted", password=LOGIN[1])
    await _press(tab, "Save", "ops-mail is notified when any service")
    await _press(tab, "Edit it", "your only channel")
    await _press(tab, "Test", "was accepted", to="other@example.com")
    await _press(tab, "Test", "type it again", server="localhost")
    assert [one.path for one in sink.received] == ["ops+a@example.com", "other@example.com"]
    await _press(tab, "Cancel", "Where alerts are sent")
    await _add_recipients(tab, sink)


async def _add_recipients(tab: Tab, sink: MailSink) -> None:
    sink.refused["gone@example.com"] = "550 no such user"
    await _press(tab, "Edit", "your only channel")
    await _press(tab, "Test", "ecipient 2 is not valid", to="ops+a@example.com, jane")
    typed = "ops+a@example.com; Doe, Jane <jane@example.com>\ngone@example.com b@example.com"
    await _press(tab, "Test", "did not reach everybody", to=typed)
    await _press(tab, "Save", "ops-mail is notified when any service")
    await _press(tab, "Test", "last message not delivered to gone@example.com")
    assert sink.received[-1].path == "ops+a@example.com,jane@example.com,b@example.com"
    await check_page(tab)
    await _press(tab, "Edit", "your only channel")
    assert await tab.evaluate("document.getElementById('to').value") == (
        "ops+a@example.com, Doe, Jane <jane@example.com>, gone@example.com, b@example.com"
    )
    await tab.evaluate("location.assign('/notifications#channels')")
    await tab.wait("location.pathname == '/channels' && document.readyState == 'complete'", WITHIN_S)


async def _add_webhook(tab: Tab, sink: HttpSink, folder: Path) -> None:
    url = f"http://127.0.0.1:{sink.port}/hunter-hook"
    (folder / "unlisted").write_text(url.replace("http", "json"))
    await _press(tab, "Add a channel", "Which alerts")
    await _press(tab, "Test", "does not allow reading", name="Hook", url="${file:unlisted}")
    assert sink.received == []
    await _press(tab, "Test", "as a JSON webhook", url=url)
    await _press(tab, "Save", "hook is notified when any service")


async def _tick(tab: Tab, service: str) -> None:
    await tab.evaluate(f"document.querySelector('[name=services][value={service}]').click()")


@pytest.mark.filterwarnings("ignore:Session.login_data:DeprecationWarning")
def test_from_init_to_a_mail_and_a_status_page(tmp_path: Path) -> None:
    async def browse() -> None:
        async with chromium() as tab:
            await tab.open(f"{url}/login")
            await _press(tab, "Log in", "Next steps", token=(tmp_path / "watchtower.admin-token").read_text())
            await _add_mail(tab, mail)
            await _add_webhook(tab, hook, tmp_path)
            await tab.open(f"{url}/config")
            await _press(tab, "Add a service", "What to watch")
            await _press(tab, "Try it now", "a: up", name="My Blog", url=blog.url, interval="2s")
            await _press(tab, "Save", "Notified when it is down")
            await _press(tab, "Status pages", "Add a status page")
            await _press(tab, "Add a status page", "What customers see")
            await _press(tab, "Save", "tick at least one", name="Büro")
            await _tick(tab, "my-blog")
            await check_page(tab)
            await _press(tab, "Save", "open the public page")

            blog.status = 503
            wait_for(
                lambda: any("[DOWN] My Blog" in one["Subject"] for one in mail.mails), WITHIN_S, "a mail"
            )
            wait_for(lambda: any("HTTP 503" in one.body for one in hook.received), WITHIN_S, "a webhook")
            async with chromium() as customer:
                await customer.open(f"{url}/status/buro")
                await customer.wait("/Büro.*My Blog.*Outage/s.test(document.body.innerText)", WITHIN_S)

            await tab.open(f"{url}/silences")
            await _tick(tab, "my-blog")
            await _press(tab, "Preview", "1 open incident")
            await _press(tab, "Silence", "service=my-blog")
            await tab.open(f"{url}/config/channel?name=hook")
            await _press(tab, "Remove", "- notify.hook")
            await _press(tab, "Remove hook", "Where alerts are sent")
            await _press(tab, "Configuration", "Revision 6 overrides")
            await _press(tab, "All changes", "- notify.hook")

    ca = make_ca(tmp_path)
    with (
        closing(Target()) as first,
        closing(Target()) as blog,
        MailSink(tls=ca.context, login=LOGIN) as mail,
        HttpSink() as hook,
        _installation(tmp_path, first.url, ca.ca_file) as cluster,
    ):
        url = f"http://127.0.0.1:{cluster.http['a']}"
        asyncio.run(browse())
        pulled = _command(tmp_path, "config", "pull")
        assert "My Blog" in cluster.file("a").read_text()
        assert "Nothing to change" in _command(tmp_path, "apply", "watchtower.yaml", "--yes")
        token = (tmp_path / "watchtower.prometheus-token").read_text().strip()
        assert cluster.get("a", "/api/v1/status", token=token)["config"]["revision"] == 6
        assert cluster.log("a").count("channel hook tried by") == 1
        assert "hunter" not in pulled + cluster.log("a")
