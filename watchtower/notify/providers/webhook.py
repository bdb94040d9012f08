"""json:// and jsons:// webhooks. docs/reference/messages.md documents the body.

`X-Watchtower-Delivery-Id` is the same for every attempt and `X-Watchtower-Attempt` increases, so a receiver
can drop repeats and late requests. With `search: true` it must answer a GET with `?delivery_id=`: 200 and the
id if it has the delivery, else 404.
"""

from __future__ import annotations

import json
from typing import Any, Final

import requests
from apprise.plugins.custom_json import NotifyJSON
from msgspec import to_builtins

from watchtower.core.formatting import rfc3339
from watchtower.core.records.prometheus import is_posted
from watchtower.core.schema.prometheus import shown_annotations, shown_labels
from watchtower.core.settings import Channel
from watchtower.notify.delivery.claims import Found, Trace
from watchtower.notify.delivery.failures import phrase
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.message import NOTICE, Message, Tone
from watchtower.notify.providers.alertmanager import alertmanager_body

WEBHOOK_VERSION: Final = 1


Json = dict[str, Any]


def webhook_body(message: Message) -> Json:
    """The JSON object of version 1. Fields may be added within a version; none changes its meaning."""
    return {
        "version": WEBHOOK_VERSION,
        "kind": message.kind,
        "state": message.state,
        "severity": _severity(message),
        "tone": message.tone.value,
        "delivery": {
            "id": message.delivery_id,
            "attempt": message.attempt,
            "may_repeat": message.is_repeat,
            "peer": message.peer,
        },
        "cluster": message.cluster,
        "incident": _incident(message),
        "evidence": [
            {
                "peer": vote.peer,
                "zone": vote.zone,
                "opinion": vote.opinion,
                "text": vote.text,
                "latency_ms": vote.latency_ms,
                "suspect": vote.suspect,
            }
            for vote in message.evidence
        ],
        "facts": dict(message.facts),
        "groups": [{"title": group.title, "lines": list(group.lines)} for group in message.groups],
        "members": [to_builtins(member) for member in message.members],
        "links": {link.label: link.url for link in message.links},
        "notes": list(message.notes),
        "title": message.subject,
        "message": plain(message),
    }


def _severity(message: Message) -> str:
    """A notice has one `kind` for outages and recoveries, so receivers may tell them apart by this field."""
    is_recovery = message.kind == NOTICE and message.tone is Tone.SUCCESS
    is_of_services = not any(is_posted(member.service) for member in message.members)
    return "" if is_recovery and is_of_services else message.severity


def _incident(message: Message) -> Json | None:
    if not message.incident:
        return None
    alert = message.alert
    return {
        "number": message.incident,
        "service": message.service,
        "title": message.title,
        "level": message.level,
        "reason": message.reason,
        "since": rfc3339(message.since_wall),
        "at": rfc3339(message.at_wall),
        **({"outage_since": rfc3339(message.outage_since_wall)} if message.outage_since_wall else {}),
        **({"outage_until": rfc3339(message.outage_until_wall)} if message.outage_until_wall else {}),
        **({"labels": shown_labels(alert), "annotations": shown_annotations(alert)} if alert else {}),
    }


class Webhook(NotifyJSON):  # type: ignore[no-untyped-call] # apprise is untyped
    """One HTTP endpoint that receives one Message as JSON."""

    request_rate_per_sec = 0
    message: Message | None = None
    channel: Channel | None = None

    def send(self, *_args: Any, **_kwargs: Any) -> bool:
        """Make one request. True for a 2xx response; receiver failures never raise."""
        if self.message is None:
            return False
        try:
            # The fencing token: the same id on every attempt, and a number that grows.
            token = {
                "X-Watchtower-Delivery-Id": self.message.delivery_id,
                "X-Watchtower-Attempt": str(self.message.attempt),
            }
            response = self._request(
                str(self.method),
                data=json.dumps(self._body(self.message)),
                params=self.params,
                headers=self._headers(token),
            )
        except requests.RequestException:
            return False
        return 200 <= response.status_code < 300

    def search(self, delivery_id: str) -> Found:
        """Query the receiver. The response must contain the id, since some pages return 200 for anything."""
        try:
            response = self._request(
                "GET", params=self.params | {"delivery_id": delivery_id}, headers=self._headers({})
            )
        except requests.RequestException as error:
            return Found(trace=Trace.UNKNOWN, detail=phrase(error))
        if response.status_code == 200 and delivery_id in response.text:
            return Found(trace=Trace.PRESENT, detail="the receiver has it")
        is_absent = response.status_code == 404
        trace = Trace.ABSENT if is_absent else Trace.UNKNOWN
        return Found(trace=trace, detail=f"HTTP {response.status_code}")

    def _request(self, method: str, **what: Any) -> requests.Response:
        return requests.request(
            method,
            self.request_url,
            auth=(self.user, self.password or "") if self.user else None,
            verify=self.verify_certificate,
            timeout=self.request_timeout,
            allow_redirects=False,
            **what,
        )

    def _headers(self, ours: dict[str, str]) -> dict[str, str]:
        return {"User-Agent": self.app_id, "Content-Type": "application/json", **self.headers, **ours}

    def _body(self, message: Message) -> dict[str, Any]:
        """The body, with `:name=value` options of the URL: renamed, removed (empty) or added fields."""
        channel = self.channel
        body = (
            alertmanager_body(message, channel)
            if channel and channel.is_alertmanager
            else webhook_body(message)
        )
        for name, value in self.payload_extras.items():
            if name not in body:
                body[name] = value
            else:
                kept = body.pop(name)
                body |= {value: kept} if value else {}
        return body
