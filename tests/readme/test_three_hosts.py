"""Type the commands that install, upgrade, repair and replace a host, on hosts with a real systemd.

`pytest -s` shows the transcript.
"""

from __future__ import annotations

import json
import re
import time

import pytest
from support.cluster.manual import OWN, check_out, installed, lines, recipe, section, steps
from support.cluster.processes import PEERS, wait_for
from support.repo.releases import TOO_OLD, previous_commit

from watchtower import __version__
from watchtower.core.model import COMMAND_VERSION

PROCESS = "systemctl show --property=MainPID watchtower"
INSTALL = "sudo watchtower install prod.bundle"
INSTALLER = "watchtower/deploy/install.sh watchtower_ha-*.whl"
RUNBOOK = "operations/replace-a-host.md"
RESTARTS = "operations/restarts.md"
CUT_OFF = "[prod] MONITORING IS BLIND on peer a: it is cut off"
SUBJECT = r"(?m)^\[(\w+)\]"
ALL_CLEAR = "[RECOVERED] Monitoring has a majority again"


def test_the_recipe_is_short():
    """At most five commands, and none hides another."""
    assert 0 < len(recipe()) <= 5
    assert not re.search("[;&|]", "".join(recipe()))


@pytest.mark.full
def test_from_nothing_to_an_alert(tmp_path, measured):
    """The upgrades that follow must not report a peer as down."""
    with installed(tmp_path) as site:
        hosts, alerts = site.hosts, site.alerts
        site.shop.status = 503
        wait_for(lambda: "[DOWN]" in alerts.read_text(), 60, "the alert")
        measured(f"{len(recipe())} commands, and {time.monotonic() - site.began:.0f} s to the alert")
        assert "ok    3 of 3 peers" in hosts.output(OWN, "venv/bin/watchtower doctor")
        for name in PEERS:
            assert not hosts.output(
                name, "sudo find ~ /tmp -name '*bundle' -o -name '*watchtower*.*' -type f"
            )

        _upgrade(hosts)
        site.shop.status = 200
        wait_for(lambda: "[RECOVERED] http-" in alerts.read_text(), 90, "the recovery")
        assert re.findall(SUBJECT, alerts.read_text()) == ["DOWN", "RECOVERED"]


@pytest.mark.full
def test_the_other_uses_of_the_installer(tmp_path):
    """Only the peer that is given a wrong secret may be reported as down."""
    with installed(tmp_path) as site:
        hosts, alerts = site.hosts, site.alerts
        hosts.output(OWN, "scp -r watchtower.* secrets prod.bundle host-a:")
        _change_python(hosts)
        _use_a_checkout(hosts)
        _install_bundles(hosts)
        assert re.findall(SUBJECT, alerts.read_text()) == []

        _install_a_wrong_secret(hosts)
        wait_for(lambda: ALL_CLEAR in alerts.read_text().rpartition(CUT_OFF)[2], 420, "the all-clear")
        text = alerts.read_text()
        assert text.count(CUT_OFF) in (1, 2), "once for each time that it is kept out for 30 s"
        down = re.findall(r"(?m)^\[DOWN\] (\S+ \S+)", text)
        assert set(down) <= {"peer a"}, "if it is kept out for longer than the minute that a restart may take"
        wait_for(lambda: alerts.read_text().count("[RECOVERED] peer a") == len(down), 90, "its recovery")


def _upgrade(hosts):
    upgrades = steps(section(RESTARTS, "Upgrades"))
    hosts.output(OWN, "touch watchtower/watchtower/newer.py")
    for line in lines(upgrades[3] + upgrades[4]):
        printed = hosts.output(OWN, line.replace("host-a host-b host-c", "host-b"))
    assert "has joined" in printed
    hosts.output("b", "/opt/watchtower/bin/python -Ic 'import watchtower.newer'")

    # A bundle that the new program refuses leaves the old program, and the next host is not touched.
    hosts.output(OWN, f"rm watchtower/watchtower/newer.py; {'; '.join(lines(upgrades[3])[:3])}")
    process = hosts.output("c", PROCESS)
    printed = hosts.output(OWN, f"echo no > bad.bundle; ! {INSTALLER} bad.bundle --hosts host-b host-c")
    assert re.search(
        "not a bundle.*previous program is back.*Nothing was done on: host-c", printed, re.DOTALL
    )
    hosts.output("b", "/opt/watchtower/bin/python -Ic 'import watchtower.newer'")
    assert hosts.output("c", PROCESS) == process
    assert "has joined" in hosts.output(OWN, f"{INSTALLER} --hosts host-b")
    hosts.output("b", "! /opt/watchtower/bin/python -Ic 'import watchtower.newer'")


def _change_python(hosts):
    """To the environment, another minor version is one that looks for its packages in another folder."""
    hosts.output("c", "sudo watchtower drain --for 5m")
    hosts.output("c", "sudo systemctl stop watchtower; sudo mv /opt/watchtower/lib/python3.{11,10}")
    hosts.output("c", "sudo systemctl start watchtower")
    runbook = section(RESTARTS, "After Python has changed")
    assert hosts.output("c", "! watchtower --version").splitlines()[-1] in runbook
    assert "has joined" in hosts.output("c", *lines(runbook))
    assert hosts.output("c", "ls /opt/watchtower/lib").split() == ["python3.11"]


def _use_a_checkout(hosts):
    """As earlier releases have documented it."""
    hosts.output(OWN, "scp -r watchtower watchtower.* secrets prod.bundle host-b:")
    for doctor in ("sudo watchtower doctor", "watchtower doctor"):
        assert "3 of 3 peers" in hosts.output("b", doctor)
    process = hosts.output("b", PROCESS)
    assert "has joined" in hosts.output("b", INSTALL)
    assert hosts.output("b", PROCESS) == process
    hosts.output(
        "b", "echo 'NEWER = 1' >> watchtower/watchtower/__init__.py; sudo watchtower/deploy/install.sh"
    )
    hosts.output("b", "/opt/watchtower/bin/python -Ic 'from watchtower import NEWER'")
    assert "has joined" in hosts.output("b", "sudo watchtower install")
    assert (upgraded := hosts.output("b", PROCESS)) != process
    hosts.output("b", "echo | sudo tee -a /etc/watchtower/secrets/chat; sudo watchtower install")
    assert hosts.output("b", PROCESS) != upgraded

    broken = (
        "echo 'raise SystemExit(9)' >> watchtower/watchtower/__init__.py; sudo watchtower/deploy/install.sh"
    )
    assert hosts.run("b", broken).returncode == 9
    assert "has joined" in hosts.output("b", "sudo watchtower install")


def _install_a_wrong_secret(hosts):
    """Round two of a rotation, without round one."""
    rotate = (
        """sed -i.old -E '/^  secret:/s/: (.*)/: ["${file:watchtower.ping-key}x", "\\1"]/' watchtower.yaml"""
    )
    hosts.output("a", f"{rotate}; watchtower bundle --output rotated.bundle")
    hosts.output("a", "mv watchtower.yaml.old watchtower.yaml; watchtower bundle")
    hosts.output(OWN, "scp host-a:rotated.bundle .")
    assert "was ready before. Do not go on" in hosts.output("a", "! sudo watchtower install rotated.bundle")
    assert "is not ready. Do not go on" in hosts.output("a", "! sudo watchtower install --require-ready")
    assert "has joined" in hosts.output("a", INSTALL)
    printed = hosts.output(OWN, f"! {INSTALLER} rotated.bundle --hosts host-a host-b")
    assert re.search("Do not go on.*Nothing was done on: host-b", printed, re.DOTALL)
    assert "has joined" in hosts.output("a", INSTALL)


def _install_bundles(hosts):
    # A file for other peers is not applied to the installed ones; a copy without its secrets is.
    other = "sed s/:8080/:8081/ watchtower.yaml > other.yaml; cp watchtower.yaml /tmp/copy.yaml; cd /"
    assert ":8081" in hosts.output("a", f"{other}; ! sudo watchtower apply --dry-run ~/other.yaml")
    assert "can run it" in hosts.output("a", "cd /; sudo watchtower apply --dry-run /tmp/copy.yaml")

    hosts.output("a", "sed -i.old '/listen:/s/8080/80/' watchtower.yaml; watchtower bundle")
    refused = hosts.run("a", INSTALL)
    hosts.output("a", "mv watchtower.yaml.old watchtower.yaml")
    assert refused.returncode == 1
    assert re.search(r"cannot listen for HTTP.*previous files were restored", refused.stdout, re.DOTALL)
    assert "has joined" in hosts.output("a", "sudo watchtower install")

    # Commands find the installed file, peer and data, also from a folder that is closed to them.
    assert "Only c accepts it" in hosts.output(
        "c", "chmod 700 .; sudo -u watchtower watchtower cluster token"
    )
    assert "--peer c" in hosts.output("c", "sudo watchtower drain --for 5m")
    hosts.shut_down("c")
    hosts.boot("c")
    wait_for(
        lambda: "3 of 3 peers active" in hosts.run("c", "sudo watchtower status").stdout,
        30,
        "c after its boot",
    )


@pytest.mark.full
@pytest.mark.timeout(1200)
def test_the_previous_release_is_upgraded_host_by_host(tmp_path):
    """The witness is named last. An outage begins as the command starts, and no peer is reported as down."""
    with installed(tmp_path, commit=previous_commit()) as site:
        hosts = site.hosts
        witness = "sudo sed -i '/^    c: {raft/s/}$/, witness: true}/' /etc/watchtower/watchtower.yaml"
        for name in PEERS:
            hosts.output(name, f"{witness}; sudo watchtower install")
        (command,) = lines(steps(section(RESTARTS, "Upgrades"))[4])
        _update_the_checkout(hosts)
        site.shop.status = 503
        printed = hosts.output(OWN, command)
        assert re.findall(r"Peer (\w) is running and has joined", printed) == ["c", "a", "b"]
        _assert_upgraded_and_alerting(site)
        assert re.findall(SUBJECT, site.alerts.read_text()) == ["DOWN", "RECOVERED"]

        process = hosts.output("a", PROCESS)
        hosts.output("b", "sudo systemctl stop watchtower")
        assert "Stopping a would end the majority. Not ready: b" in hosts.output(OWN, f"! {command}")
        assert hosts.output("a", PROCESS) == process


@pytest.mark.full
@pytest.mark.timeout(1200)
def test_an_older_release_is_refused_until_all_peers_are_stopped(tmp_path):
    with installed(tmp_path, commit=TOO_OLD) as site:
        hosts = site.hosts
        stop, command = lines(section(RESTARTS, "Upgrade from an older release"))
        _update_the_checkout(hosts)
        state = f"{PROCESS}; watchtower --version; ls /opt/watchtower"
        before = hosts.output("a", state)
        printed = hosts.output(OWN, f"! {command}")
        assert re.search("a runs 0.19.0.*systemctl stop.*Nothing was done on: host-b", printed, re.DOTALL)
        assert hosts.output("a", state) == before

        hosts.output(OWN, stop)
        assert "Peer a is running but not ready: no majority" in hosts.output(OWN, command)
        site.shop.status = 503
        _assert_upgraded_and_alerting(site)


def _update_the_checkout(hosts):
    """Step 3 of the manual."""
    check_out(hosts, "HEAD")
    for line in lines(steps(section(RESTARTS, "Upgrades"))[3]):
        hosts.output(OWN, line)


def _assert_upgraded_and_alerting(site):
    cluster = json.loads(site.hosts.output("a", "sudo watchtower cluster members --json"))
    assert cluster["cluster"]["gate"] == COMMAND_VERSION
    assert [peer["version"] for peer in cluster["peers"]] == [__version__] * 3
    wait_for(lambda: "[DOWN] http-" in site.alerts.read_text(), 90, "the alert about the shop")
    site.shop.status = 200
    wait_for(lambda: "[RECOVERED] http-" in site.alerts.read_text(), 90, "its recovery")


@pytest.mark.full
def test_a_dead_host_is_replaced(tmp_path):
    """Peer c moves to d, which takes over its DNS name, and then to e, which has another address."""
    with installed(tmp_path, spare=("d", "e")) as site:
        hosts, alerts = site.hosts, site.alerts
        hosts.output(
            OWN, f"venv/bin/watchtower service add added {site.shop.url.replace('//', '//bob:hunter2@')}"
        )
        hosts.output(OWN, "venv/bin/watchtower silence add added --reason outlasts-the-host")
        # What is pulled does not count as an edit, which would keep a later bundle out.
        hosts.output("b", "sudo watchtower config pull")

        for name in "abd":
            hosts.output(name, "sudo sed -i '/host-c/d; s/host-d/& host-c/' /etc/hosts")
        _replace(hosts, alerts, dead="c", new="d", address="host-c")
        hosts.output("a", "scp prod.bundle host-b:")
        assert "Kept" not in hosts.output("b", INSTALL)
        _replace(hosts, alerts, dead="d", new="e", address="host-e")

        for line in lines(section(RUNBOOK, "Clean up")):
            hosts.output("a", line)
        assert "3 of 3 peers" in hosts.output("e", "sudo watchtower doctor")
        # The files that were edited by hand can be updated again.
        hosts.output(OWN, "sed -i 's/host-c/host-e/g; $a# newer' watchtower.yaml; venv/bin/watchtower bundle")
        hosts.output(OWN, f"{INSTALLER} prod.bundle --hosts host-a")
        hosts.output("a", "sudo grep newer /etc/watchtower/watchtower.yaml")


def _replace(hosts, alerts, *, dead, new, address):
    runbook, seen = steps(section(RUNBOOK, "Steps")), len(alerts.read_text())

    def follow(step, host):
        editor = f"export SUDO_EDITOR='sed -i s/host-c/{address}/g'"
        commands = lines(runbook[step].replace("host-c", address))
        return "".join(hosts.output(host, f"{editor}; {line}") for line in commands)

    processes = [hosts.output(name, PROCESS) for name in "ab"]
    hosts.output(dead, "sudo systemctl kill --signal=KILL watchtower")
    hosts.shut_down(dead)
    wait_for(lambda: alerts.read_text()[seen:], 180, "the alert about c")

    assert "leader" in follow(1, "a")
    if address != "host-c":
        follow(4, "a")
        follow(4, "b")
    follow(5, "a")
    assert follow(6, "a").rstrip().endswith(re.search("ends with `(.*?)`", runbook[6])[1])
    assert "ok    3 of 3 peers" in follow(7, new)
    wait_for(lambda: "[RECOVERED]" in alerts.read_text()[seen:], 90, "the recovery of c")

    assert [hosts.output(name, PROCESS) for name in "ab"] == processes
    own = f"--url http://{address}:8080 --token $(sudo cat /etc/watchtower/watchtower.admin-token)"
    assert "outlasts-the-host" in hosts.output(new, f"sudo watchtower silence {own}")
    hosts.output(new, f"sudo watchtower status added {own}")
    log = hosts.output(new, "sudo journalctl --unit watchtower")
    assert lines(section(RUNBOOK, "If the peer does not join"), "text")[-1] in log
