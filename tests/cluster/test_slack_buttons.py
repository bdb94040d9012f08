"""Clicks in Slack at three real peers, which reach Slack's own host names through a proxy, with TLS."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys

import pytest
from support.cluster.networks import Networks
from support.cluster.processes import PEERS, Cluster, running, wait_for
from support.servers.proxies import Proxy, in_thread
from support.sinks.authority import make_ca
from support.sinks.socket_mode import APP_TOKEN, HOSTS, SlackApp, buttons

NOTIFY = f"chat: {{url: 'slack://xoxb-1-2-abc/#ops', app_token: {APP_TOKEN}}}"
SERVICES = ("shop", "cart", "login", "search")
NODES = [f"node-{number}" for number in range(30)]


class Rig:
    """The peers, Slack, and a target for each of the SERVICES and one for all NODES."""

    def __init__(self, stack, folder, options):
        self._stack, self._ca = stack, make_ca(folder, *HOSTS)
        self.slack = stack.enter_context(SlackApp(tls=self._ca.context))
        self.proxies = {peer: self._proxy(peer) for peer in PEERS}
        self.networks = stack.enter_context(Networks(PEERS))
        self.targets = {name: self.networks.outside(folder) for name in (*SERVICES, "node", "reference")}
        for target in self.targets.values():
            stack.callback(target.close)
        services = "\n".join(
            f"{name}: {{url: '{self.targets[name.partition('-')[0]].url}'{options}}}"
            for name in (*SERVICES, *NODES)
        )
        self.cluster = self.networks.cluster(
            folder, services=services, notify=NOTIFY, reference=self.targets["reference"].url
        )
        self.cluster.environ = {peer: self._environ(self.proxies[peer]) for peer in PEERS}
        stack.enter_context(running(self.cluster))

    def _proxy(self, peer):
        port = self.slack.entrance(peer)
        return self._stack.enter_context(in_thread(Proxy(onward={f"{host}:443": port for host in HOSTS})))

    def _environ(self, proxy):
        url = f"http://{self.networks.gateway}:{self.networks.forward(proxy.port)}"
        return {"https_proxy": url, "no_proxy": "", "REQUESTS_CA_BUNDLE": str(self._ca.ca_file)}

    def other_cluster(self):
        """A single peer with the same app and cluster name, whose first incident is about `blog`."""
        (folder := self.cluster.folder / "other").mkdir()
        services = f"blog: {{url: '{self.targets['shop'].url}', interval: 1s}}"
        other = Cluster(folder, services=services, notify=NOTIFY, names=("x",))
        other.environ = {"x": self._environ(self._proxy("x"))}
        return running(other)

    def message(self, text):
        """The first message with this text in its preview. Edits change it in place."""
        messages = self.slack.memory.messages
        return wait_for(lambda: [one for one in messages if text in one["text"]], 90, text)[-1]

    def outage(self, name):
        """Break a service, and return the buttons of its alert."""
        self.targets[name].status = 503
        return buttons(self.message(f"[DOWN] {name}"))

    def click(self, peer, button, name="jane"):
        return self.slack.click(self.slack.connection(peer), button, name)

    def leader(self):
        return wait_for(
            lambda: [one for one in PEERS if self.cluster.is_true(one, "/leader")], 20, "a leader"
        )[0]

    def acknowledged(self, peer):
        """By service, who has acknowledged its incident."""
        incidents = self.cluster.get(peer, "/api/v1/incidents?limit=100")["incidents"]
        return {one["service"]: one["ack"]["by"] for one in incidents if one["ack"]}

    def doctor(self):
        command = [sys.executable, "-m", "watchtower", "doctor", "--config", str(self.cluster.file("a"))]
        environ = os.environ | {"WT_HTTP": "127.0.0.1:1", "WT_DISK": str(self.cluster.disk("a"))}
        return " ".join(
            subprocess.run(command, env=environ, capture_output=True, text=True, check=False).stdout.split()
        )


@pytest.fixture
def rig(tmp_path, full):
    """With --full, all settings have their defaults."""
    with contextlib.ExitStack() as stack:
        made = Rig(stack, tmp_path, "" if full else ", interval: 3s")
        yield made
        logs = "".join(map(made.cluster.log, PEERS))
        assert not [word for word in ("xapp-", "ticket=", "internal error") if word in logs]


def shows(message, text):
    wait_for(lambda: text in json.dumps(message["blocks"], ensure_ascii=False), 20, f"{text} in the message")


@pytest.mark.timeout(600)
def test_clicks_in_a_healthy_cluster(rig, measured):
    shop, first, leader = rig.outage("shop"), rig.message("[DOWN] shop"), rig.leader()
    follower = next(peer for peer in PEERS if peer != leader)
    assert "Slack" not in rig.doctor()

    with rig.other_cluster():
        foreign = buttons(rig.message("[DOWN] blog"))["Acknowledge"]
        assert "comes from another cluster" in rig.click(follower, foreign).response()
        assert rig.acknowledged(follower) == {}

        old = rig.slack.connection(follower)
        rig.slack.connection("x")
        rig.slack.open_answer = {"status": 503}  # the renewal lasts until the click is answered
        rig.slack.disconnect(old, "refresh_requested")
        click = rig.slack.click(old, shop["Acknowledge"])
        assert click.response() == "Incident 1 (shop, now down) is acknowledged by jane (in Slack)."
        rig.slack.open_answer = None
        wait_for(lambda: old not in rig.slack.connections, 20, "the end of the renewed connection")
        assert "has more connections than this cluster makes" in rig.doctor()
    shows(first, "jane (in Slack)")
    assert "Acknowledge" not in buttons(first)

    for peer, name in ((follower, "jane"), (leader, "omar")):
        assert rig.click(peer, shop["Acknowledge"], name).response() == click.response()
    timeline = json.dumps(rig.cluster.get(leader, "/api/v1/incidents/1")["timeline"])
    assert timeline.count("acknowledged by") == 1

    for peer in (follower, leader):
        assert "is silenced until" in rig.click(peer, buttons(first)["Silence 4 h"], "omar").response()
    (silence,) = rig.cluster.get(leader, "/api/v1/silences")["silences"]
    assert (silence["text"], silence["author"]) == ("service=shop", "omar (in Slack)")
    shows(first, "omar (in Slack)")

    rig.targets["shop"].status = 200
    wait_for(lambda: not buttons(first), 90, "the recovery in the first message")
    assert rig.click(leader, shop["Acknowledge"]).response() == "Not done: incident 1 is already resolved."

    rig.targets["node"].status = 503
    label, button = next(iter(buttons(rig.message("[DIGEST]")).items()))
    count = int(label.removeprefix("Acknowledge all "))
    for peer in (leader, follower):
        assert rig.click(peer, button).response() == f"{count} alerts are acknowledged by jane (in Slack)."
    assert len(rig.acknowledged(follower).keys() & NODES) == count
    measured(
        f"a click was accepted after {click.accepted_after_s:.3f} s; one click acknowledged {count} alerts"
    )


@pytest.mark.timeout(600)
def test_clicks_while_peers_and_connections_fail(rig):
    cluster, slack = rig.cluster, rig.slack
    slack.open_answer = {"data": {"ok": False, "error": "token_revoked"}}
    slack.hang_up()
    shop = rig.outage("shop")
    warning = "a, b and c have no Socket Mode connection for the channel chat (Slack says token_revoked)"
    wait_for(lambda: warning in rig.doctor(), 20, "the doctor's warning")
    slack.open_answer = None
    cart, login, search = (rig.outage(name) for name in ("cart", "login", "search"))
    for peer in PEERS:  # a peer that is the only one connected would stay
        slack.connection(peer)

    rig.networks.isolate("c")
    assert "peer c has no majority." in rig.click("c", shop["Acknowledge"]).response()
    wait_for(
        lambda: {one.peer for one in slack.connections} == {"a", "b"}, 20, "c to leave the clicks to a and b"
    )
    assert "is acknowledged by omar" in rig.click("a", shop["Acknowledge"], "omar").response()
    rig.networks.repair()

    for button, fault in ((cart, signal.SIGSTOP), (login, signal.SIGKILL)):
        cluster.wait_ready()
        leader = rig.leader()
        one, other = (slack.connection(peer) for peer in PEERS if peer != leader)
        cluster.signal(leader, fault)
        assert "is acknowledged by jane" in slack.click(one, button["Acknowledge"]).response()
        cluster.signal(leader, signal.SIGCONT)
    shows(rig.message("login"), "jane (in Slack)")

    cluster.kill(leader, other.peer)
    for _ in range(2):
        assert f"peer {one.peer} has no majority" in rig.click(one.peer, search["Acknowledge"]).response()
    assert rig.acknowledged(one.peer) == {
        "shop": "omar (in Slack)",
        "cart": "jane (in Slack)",
        "login": "jane (in Slack)",
    }
