"""One installation through the runbooks, typed word for word on hosts with a real systemd, nginx and cron.

`pytest -s` shows the transcript.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import re
import time

import pytest
from support.cluster.manual import OWN, blocks, channel, installed, lines, recipe, section, steps
from support.cluster.processes import PEERS, Target, wait_for
from support.web import chromium
from support.web.forms import press

NAME = "watch.example.com"
PROXY = "operations/nginx.md"
BACKUP = "operations/backup.md"
WATCHTOWER = "venv/bin/watchtower"
PINGS_EVERY_S = 3
JOB_LIMIT_S = 40
"""The job's period and grace together."""


@pytest.mark.full
def test_nothing_is_lost_with_all_disks(tmp_path, monkeypatch, measured):
    with contextlib.ExitStack() as stack:
        site = stack.enter_context(installed(tmp_path))
        hosts, networks, team = site.hosts, site.networks, tmp_path / "team"
        blog = stack.enter_context(contextlib.closing(Target(networks.gateway)))
        team_url = stack.enter_context(channel(networks, team)) + "/hunter-hook"
        _use_own_browser(stack, monkeypatch, networks.address[OWN])

        _set_up_proxy(hosts, networks)
        asyncio.run(_add_in_browser(hosts, team_url, blog.url.replace("//", "//bob:hunter2@")))
        _start_job(hosts)
        _back_up_from_cron(hosts)
        cut_off = _cut_off_the_peer_in_use(site)
        _lose_all_disks(hosts)
        began = time.monotonic()
        _restore(hosts)
        measured(f"{time.monotonic() - began:.0f} s from empty hosts to three restored peers")

        wait_for(lambda: "3 of 3 peers active" in _status(hosts), 90, "the restored peers")
        blog.status = 503
        wait_for(lambda: "[DOWN] My Blog" in team.read_text(), 180, "the alert in the browser's channel")
        assert "Outage" in _public_page(hosts)
        blog.status = 200
        wait_for(lambda: "[RECOVERED] My Blog" in team.read_text(), 180, "the recovery")
        assert _status(hosts).startswith("WATCHTOWER OK - 4 services up")
        for file in (team, site.alerts):
            # The others are about revisions, and the notices of the peer that was cut off.
            subjects = re.findall(
                r"(?m)^\[(?!CONFIG|prod)(\w+)\] (?!Monitoring)(peer \w|My Blog|.*)", file.read_text()
            )
            expected = [f"peer {cut_off}", "My Blog"]
            assert subjects == [(word, one) for one in expected for word in ("DOWN", "RECOVERED")]
        _pull(hosts)


def _status(hosts):
    return hosts.run("a", "sudo watchtower status").stdout


def _public_page(hosts):
    """The row of the browser's service, as a customer sees it."""
    page = hosts.run(OWN, f"curl -fsS https://{NAME}/status/public").stdout
    return page.partition(">My Blog<")[2][:300]


def _use_own_browser(stack, monkeypatch, proxy_address):
    rules = f"--host-resolver-rules=MAP {NAME} {proxy_address}, MAP * ~NOTFOUND"
    flags = [one for one in chromium.FLAGS if not one.startswith("--host-resolver-rules")]
    chromium.end_browser()
    monkeypatch.setattr(chromium, "FLAGS", (*flags, rules, "--ignore-certificate-errors"))
    stack.callback(chromium.end_browser)


def _set_up_proxy(hosts, networks):
    """It runs on the operator's machine. Only the addresses differ from the page."""
    login = section(PROXY, "A login in nginx")
    [plain], [locations], [keys] = (
        blocks(section(PROXY, "nginx"), "nginx"),
        blocks(login, "nginx"),
        blocks(login, "yaml"),
    )
    text, count = re.subn(r"(?ms)^  location / \{.*?^  \}\n", lambda _: "\n" + locations, plain)
    assert count == 1
    for name, address in zip(PEERS, ("10.0.1.10", "10.0.2.10", "10.9.0.10"), strict=True):
        text = text.replace(f"{address}:", f"{networks.address[name]}:")
    hosts.output(OWN, "sudo tee /etc/nginx/conf.d/watchtower.conf", text)
    files = "-keyout /etc/nginx/watch.key -out /etc/nginx/watch.crt"
    hosts.output(
        OWN, f"sudo openssl req -x509 -newkey ec -pkeyopt group:P-256 -nodes -subj /CN={NAME} {files}"
    )
    hosts.output(OWN, "sudo cat /etc/nginx/watch.crt | sudo tee -a /etc/ssl/certs/ca-certificates.crt")
    hosts.output(OWN, "sudo tee -a /etc/hosts", f"{networks.address[OWN]} {NAME}\n")
    hosts.output(OWN, blocks(login)[0], "open-sesame\n" * 2)
    hosts.output(OWN, "sudo systemctl start nginx")

    added = keys.partition("http:\n")[2].replace("10.0.1.5", networks.address[OWN])
    hosts.output(OWN, "cp watchtower.yaml first.yaml; sed -i '/^http:/r /dev/stdin' watchtower.yaml", added)
    hosts.output(OWN, f"{WATCHTOWER} apply --yes watchtower.yaml")
    assert "401" in hosts.output(OWN, f"! curl -fsS https://{NAME}/")
    jane = "curl -sS --user jane:open-sesame"
    hosts.output(OWN, f"{jane} -f -o /dev/null https://{NAME}/login")
    assert "reading needs a token" in hosts.output(OWN, f"{jane} https://{NAME}/api/v1/services")


@contextlib.asynccontextmanager
async def _logged_in(hosts):
    async with chromium.chromium() as tab:
        await tab.call("Network.enable")
        basic = base64.b64encode(b"jane:open-sesame").decode()
        await tab.call("Network.setExtraHTTPHeaders", headers={"Authorization": f"Basic {basic}"})
        await tab.open(f"https://{NAME}/login")
        await press(
            tab, "Log in", "Overview", token=hosts.run(OWN, "cat watchtower.admin-token").stdout.strip()
        )
        yield tab


async def _add_in_browser(hosts, channel_url, blog_url):
    async with _logged_in(hosts) as tab:
        await tab.open(f"https://{NAME}/config/channel")
        await press(tab, "Save", "team is notified when any service", name="Team", url=channel_url)
        await press(tab, "Overview", "Add a service")
        await press(tab, "Add a service", "What to watch")
        await press(tab, "Save", "Notified when it is down", name="My Blog", url=blog_url)
        await press(tab, "Overview", "Add a service")
        await press(tab, "Add a service", "What to watch")
        await press(tab, "Heartbeat", "Period or schedule")
        await press(tab, "Save", "Ping address", name="Job", heartbeat="10s", grace=f"{JOB_LIMIT_S - 10}s")
        await press(tab, "Status pages", "Add a status page")
        await press(tab, "Add a status page", "What customers see")
        await tab.evaluate("document.querySelector('[name=services][value=my-blog]').click()")
        await press(tab, "Save", "open the public page", name="Public")


def _start_job(hosts):
    [ping] = re.findall(r"(?m)^curl .*", hosts.output(OWN, f"{WATCHTOWER} heartbeat list"))
    assert NAME in ping
    hosts.output(OWN, "cat > job", f"while sleep {PINGS_EVERY_S}; do {ping}; echo $? >> ~ops/pings; done\n")
    hosts.output(OWN, "sudo systemd-run --uid=ops sh ~ops/job")
    wait_for(lambda: _status(hosts).startswith("WATCHTOWER OK - 3 services up"), 90, "the first ping")


def _back_up_from_cron(hosts):
    runbook = steps(section(BACKUP, "Take a backup"))
    for line in lines(runbook[1] + runbook[2]):
        hosts.output("a", line)
    file = re.search(r"/var/backups/\S+\.backup", runbook[2])[0]
    hosts.output("a", f"sudo rm {file}")
    [crontab], path = blocks(runbook[3], "text"), re.search("`(/etc/cron.d/.*?)`", runbook[3])[1]
    hosts.output("a", f"sudo tee {path}", crontab)

    # In this time zone, the job is due at the next minute that is far enough away.
    minute, hour = map(int, re.search(r"(?m)^(\d+) (\d+) \* \* \*", crontab).groups())
    ahead_min = (hour * 60 + minute - int(time.time() + 75) // 60) % 1440
    hosts.output("a", "/usr/sbin/zic -d . -", f"Zone zone {ahead_min // 60}:{ahead_min % 60:02} - TEST\n")
    hosts.output("a", "sudo install zone /etc/localtime && sudo systemctl restart cron")

    def last_ping():
        curl = "curl -fsS --oauth2-bearer $(cat watchtower.admin-token)"
        answer = hosts.run(OWN, f"{curl} http://host-a:8080/api/v1/services/watchtower-backup")
        return json.loads(answer.stdout)["last_beat_at"]

    before = wait_for(last_ping, 30, "the ping by hand")
    wait_for(lambda: last_ping() != before, 150, "the ping of the job in cron", every_s=2)
    assert "Wrote" in hosts.output("a", "sudo journalctl -t watchtower-backup")
    on_host, on_own_machine = blocks(runbook[4])
    hosts.output("a", on_host)
    hosts.output(OWN, on_own_machine)


def _cut_off_the_peer_in_use(site):
    """The proxy still reaches it. Pings, a change and the public page go on."""
    hosts = site.hosts
    name = re.search(
        r"(?i)X-Watchtower-Peer: (\w)",
        hosts.run(OWN, f"curl -sS -i --user jane:open-sesame https://{NAME}/livez").stdout,
    )[1]
    for other in set(PEERS) - {name}:
        site.networks.cut(name, other)
        site.networks.cut(other, name)

    def pings():
        return hosts.run(OWN, "cat pings").stdout.split()

    enough = len(pings()) + 2 * JOB_LIMIT_S // PINGS_EVERY_S
    wait_for(lambda: len(pings()) >= enough, 300, "pings for twice the job's limit", every_s=2)
    assert set(pings()) == {"0"}
    assert "Operational" in _public_page(hosts)

    async def silence():
        async with _logged_in(hosts) as tab:
            await tab.open(f"https://{NAME}/silences")
            await tab.evaluate("document.querySelector('[name=services][value=job]').click()")
            await press(tab, "Preview", "open incident")
            await press(tab, "Silence", "service=job")

    asyncio.run(silence())
    wait_for(lambda: "[DOWN]" in site.alerts.read_text(), 120, "the alert about the peer")
    site.networks.repair()
    wait_for(lambda: "[RECOVERED]" in site.alerts.read_text(), 120, "its recovery")
    wait_for(lambda: _status(hosts).startswith("WATCHTOWER OK"), 60, "all peers")
    return name


def _lose_all_disks(hosts):
    """The operator has kept no more than what `init` wrote, the backup and its key."""
    hosts.lose_disks(*PEERS)
    hosts.output(OWN, f"mv first.yaml watchtower.yaml; {WATCHTOWER} bundle")


def _restore(hosts):
    hosts.output(OWN, recipe()[-1])
    runbook = steps(section(BACKUP, "Restore a backup"))
    for step, names in enumerate((PEERS, OWN, "a", "bc", "a"), start=1):
        for name in names:
            for line in lines(runbook[step]):
                asks = "cluster restore" in line
                hosts.output(name, line, "y\n" * asks, terminal=asks)


def _pull(hosts):
    """On a host as root, and from the operator's machine as docs/install.md says."""
    hosts.output(OWN, "scp -r watchtower.yaml watchtower.secret watchtower.*-* secrets host-b:")
    assert "add sudo" in hosts.output("b", "! watchtower config pull --discard-edits")
    hosts.output("b", "sudo watchtower config pull --discard-edits && grep -r hunter-hook secrets/pulled")

    assert "ssh HOST" in hosts.output(OWN, f"! {WATCHTOWER} config pull --discard-edits")
    commands = blocks(section("install.md", "Log in and add services"))[0]
    assert "Nothing to change" in hosts.output(OWN, f"set -e -o pipefail\n{commands}")
    hosts.output(OWN, "grep 'My Blog' watchtower.yaml && ! grep hunter watchtower.yaml")
