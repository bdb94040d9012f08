"""The same outages with a majority and on the last peer, and what each kind of channel is sent for them."""

from __future__ import annotations

import html
import json
import re
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.parse import parse_qsl

import requests
from msgspec.structs import replace
from support.core.alerter import STEP_S, Alerter
from support.core.builders import WALL

from watchtower.core.alerting.context import Context
from watchtower.core.model import Instant, Opinion, Vote
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.records.prometheus import Alert, alert_subject, fingerprint
from watchtower.core.settings import Channel
from watchtower.core.status import ClusterStatus, Outgoing, OwnVotes
from watchtower.notify import channels
from watchtower.notify.delivery import transport
from watchtower.notify.message import Message
from watchtower.notify.messages.quorum_loss import describe
from watchtower.notify.providers.mail.body import mail_parts
from watchtower.notify.providers.mail.headers import header_lines
from watchtower.templating import VARIABLES

KEY = "0123456789abcdef" * 2
EVERY_VARIABLE = "\n".join(f"{name}: {{{{ {name} }}}}" for name in VARIABLES if name != "standard")
CHANNELS: dict[str, dict[str, Any]] = {
    "slack": {"url": f"slack://T0123ABCD/B0123ABCD/{KEY[:24]}", "mention": {"critical": "@here"}},
    "mail": {"url": "mailto://mail.test?from=watchtower@example.com&to=ops@example.com"},
    "markdown": {"url": f"discord://4174216298/{KEY}?ping=@everyone"},
    "push": {"url": "ntfy://push.test/topic?priority=urgent&tags=fire"},
    "sms": {"url": f"twilio://AC{KEY}:{KEY}@15551230000/15551230001"},
    "pagerduty": {"url": f"pagerduty://{KEY}"},
    "jira": {"url": f"jira://{KEY}?tags=shop"},
    "webhook": {"url": "json://hook.test?+X-Team=shop&:site=eu"},
    "alertmanager": {"url": "json://am.test", "format": "alertmanager", "receiver": "team", "max_alerts": 5},
    "template": {
        "url": f"gotify://push.test/{KEY}",
        "template": {"subject": "{{ severity }} in {{ cluster }}", "body": EVERY_VARIABLE},
    },
}
FILE = """
notify: CHANNELS
escalation:
  steps: [{notify: ALL}, {after: 40s, notify: ALL}]
http: {public_url: "https://watchtower.example.com"}
alerting: {timezone: Europe/Berlin}
routes:
  - {match: {team: grouped}, notify: steps, group_by: [team], group_wait: 5s, group_interval: 10s}
  - {notify: steps, mention: {critical: U012ABCDEF, warning: S012ABCDEF}}
services:
  db:
    url: https://db.test/health
    title: Orders DB
    labels: {team: shop}
    runbook: https://wiki.test/db
    dashboard: https://graphs.test/db
  shop: {url: "https://shop.test", needs: [db, {any_of: [pay-a, pay-b]}]}
  login: {url: "https://login.test", needs: [db]}
  pay-a: {url: "https://pay-a.test", severity: warning}
  pay-b: https://pay-b.test
  cache: {url: "https://cache.test", labels: {team: grouped}, runbook: "https://wiki.test/cache"}
  queue: {url: "https://queue.test", labels: {team: grouped}}
  search: {url: "https://search.test", labels: {team: grouped}, needs: [cache]}
  worker: {url: "https://worker.test", labels: {team: grouped}, needs: [queue]}
""".replace("ALL", json.dumps([*CHANNELS])).replace("CHANNELS", json.dumps(CHANNELS))
ALONE = ClusterStatus(links={"b": False, "c": False}, had_quorum=True)
WELL = ClusterStatus(leader="a", links={"b": True, "c": True}, had_quorum=True)


class Cluster(Alerter):
    """Three peers that see the same, or peer a alone. `outgoing` has what a has sent outside the ledger."""

    def __init__(self, folder: Path, text: str = FILE) -> None:
        super().__init__(folder, text)
        cluster = self.settings.cluster
        soon = replace(cluster.without_quorum, after_s=5.0)
        self.settings = replace(self.settings, cluster=replace(cluster, without_quorum=soon))
        self.sender = QuorumLossSender("a", (f"{number:016x}" for number in count(1)).__next__)
        self.has_majority = True
        self.outgoing: list[Outgoing] = []
        self._confirmed: dict[str, Vote] = {}
        self._posted: dict[str, Alert] = {}

    def fail(self, *names: str, **fields: Any) -> Cluster:
        """These services fail from now on, and no others."""
        vote = Vote(opinion=Opinion.DOWN, text="HTTP 503", since_wall=WALL + self.now_s)
        self.votes = {name: replace(self.votes.get(name, vote), **fields) for name in names}
        return self

    def fire(self, *pods: str, lasts_s: float = 9_999, **labels: str) -> Cluster:
        """Prometheus sends an alert for each pod. It ends one with `lasts_s=0`."""
        self.annotations = {
            "summary": "Disk full",
            "description": "97 %",
            "runbook_url": "https://wiki.test/disk",
        }
        wall = WALL + self.now_s
        for pod in pods:
            if self.has_majority:
                self.post("Disk", lasts_s=lasts_s, age_s=self.now_s, pod=pod, **labels)
                continue
            own = {"alertname": "Disk", "pod": pod, **labels}
            alert = Alert(
                labels=own,
                annotations=self.annotations,
                starts_wall=WALL,
                ends_wall=wall + lasts_s,
                received_wall=wall,
            )
            self._posted[alert_subject(alert, fingerprint(own))] = alert
        return self

    def lose_majority(self) -> Cluster:
        """Peers b and c die."""
        self.has_majority = False
        return self

    def wait(self, seconds: float) -> Cluster:
        """Let time pass."""
        for _ in range(int(seconds / STEP_S)):
            self._step(Instant(wall=WALL + self.now_s, boot=self.now_s))
            if self.has_majority:
                self.until(self.now_s + STEP_S)
            else:
                self.view = replace(self.view, alone_boot=self.now_s)
                self.now_s += STEP_S
        return self

    def _step(self, now: Instant) -> None:
        # Votes and alerts are one step late, as a majority's status is, so that both report the same times.
        votes, self._confirmed = self._confirmed, self.votes
        down = {name: vote for name, vote in votes.items() if vote.opinion is Opinion.DOWN}
        own = OwnVotes(down=down, up=frozenset(self.settings.services.keys() - votes.keys()))
        context = Context(self.book.state, self.settings, self.view, now)
        for one in self.sender.step(context, WELL if self.has_majority else ALONE, own):
            channel = "" if one.channels[0] in self.broken else one.channels[0]
            if channel:
                self.outgoing.append(one)
                self.got.append((now.boot, channel, describe(one, self.settings, now.wall, may_repeat=False)))
            self.sender.sending.record_outcome(one, channel, now)
        if self._posted:
            assert self.sender.posted.receive(self._posted, self.book.state, now.wall)
            self._posted = {}
        if self.sender.start_poll_if_due(now):
            self.sender.on_answers({}, now)


def sent_lines(channel: Channel, message: Message) -> list[str]:
    """All that the channel's plugin would send, as `field> line`, without markup. No request is made."""
    message = transport.apply_template(message, channel)
    return list(
        _lines("", _mail(channel, message) if channel.schema == "mailto" else _request(channel, message))
    )


def _mail(channel: Channel, message: Message) -> dict[str, Any]:
    parts = mail_parts(message)
    headers = header_lines(message, message.subject, channels.build(channel).addresses).decode()
    page = parts.html.partition("</head>")[2]
    page = re.sub(r'<a [^>]*href="([^"]*)"[^>]*>([^<]*)', r"\2: \1", re.sub(r"</td>\n<td", ": <td", page))
    return {
        "header": dict(line.split(": ", 1) for line in headers.replace("\r\n ", " ").splitlines()),
        "text": parts.text,
        "html": html.unescape(re.sub(r"<[^>]*>", "", page)),
    }


def _request(channel: Channel, message: Message) -> dict[str, Any]:
    with patch.object(requests.Session, "send", side_effect=requests.ConnectionError) as send:
        transport.rehearse(channel, message)
    request = send.call_args_list[0].args[0]
    del request.headers["Content-Length"]
    is_json = "json" in request.headers["Content-Type"]
    body = json.loads(request.body) if is_json else dict(parse_qsl(request.body))
    return {"url": request.url, "header": dict(request.headers), **body}


def _lines(field: str, value: Any) -> Iterator[str]:
    if isinstance(value, dict):
        for name, part in value.items():
            yield from _lines(f"{field}.{name}".lstrip("."), part)
    elif isinstance(value, list):
        for part in value:
            yield from _lines(field, part)
    else:
        text = re.sub(r"<(http[^|]*)\|([^>]*)>(?: · )?", r"\2: \1\n", str(value))
        text = re.sub(r"\[([\w =]+)\]\((http[^)]*)\)(?: \| )?", r"\1: \2\n", text)
        lines = (line.strip() for line in re.sub(r"[*\\`]", "", text).splitlines())
        yield from (f"{field}> {line}" for line in lines if line)
