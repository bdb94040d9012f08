"""Three peers whose routes to Slack can be cut one by one: a proxy for each of them, Slack's own host names.

The proxy and the CA are configured as an operator would; the plugin is not redirected. Behind the proxies are
a mock Slack server with TLS and a mail server.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.cluster.processes import PEERS, Cluster
from support.servers.proxies import Proxy, in_thread
from support.sinks.authority import make_ca
from support.sinks.http import HttpSink
from support.sinks.mail import MailSink
from support.sinks.records import Received

SLACK_HOSTS = ("hooks.slack.com", "slack.com")


@dataclass(frozen=True)
class SlackProxies:
    """The proxies and the servers behind them."""

    slack: HttpSink
    mail: MailSink
    proxies: dict[str, Proxy]
    environ: dict[str, dict[str, str]]

    @property
    def mailbox(self) -> str:
        """A channel for the mail server."""
        return f"mailto://127.0.0.1:{self.mail.port}?from=watchtower@example.test&to=ops@example.test"

    def cut(self, peer: str, how: str) -> None:
        """Set one peer's proxy to `refused` or `silent`. An empty string repairs it."""
        self.proxies[peer].is_cut = how

    def arrived(self, name: str) -> list[Received]:
        """The requests that the named webhook accepted."""
        return [item for item in self.asked(name) if item.mode == "ok"]

    def asked(self, name: str) -> list[Received]:
        """All requests to the named webhook, including rejected ones."""
        return [item for item in self.slack.received if token(name) in item.path]


def token(name: str) -> str:
    """The last part of the webhook's path: 24 characters, as Slack has them."""
    return (name * 24)[:24]


def webhook(name: str) -> str:
    """A channel for a Slack webhook, with Slack's real host name."""
    return f"slack://T00000000/B00000000/{token(name)}/"


@contextlib.contextmanager
def slack_proxies(folder: Path) -> Iterator[SlackProxies]:
    ca = make_ca(folder, *SLACK_HOSTS)
    with contextlib.ExitStack() as stack:
        slack = stack.enter_context(HttpSink(tls=ca.context))
        mail = stack.enter_context(MailSink())
        onward = {f"{host}:443": slack.port for host in SLACK_HOSTS}
        proxies = {peer: stack.enter_context(in_thread(Proxy(onward=onward))) for peer in PEERS}
        environ = {
            peer: {"HTTPS_PROXY": f"http://127.0.0.1:{proxy.port}", "REQUESTS_CA_BUNDLE": str(ca.ca_file)}
            for peer, proxy in proxies.items()
        }
        yield SlackProxies(slack, mail, proxies, environ)


def deliveries(cluster: Cluster, service: str, kind: str = "firing") -> list[dict[str, Any]]:
    """What the ledger says of the notifications about a service, as any living peer shows it."""
    for peer in tuple(cluster.processes):
        answer = cluster.get(peer, "/api/v1/notifications?limit=200")
        if isinstance(answer, dict) and "notifications" in answer:
            items = answer["notifications"]
            return [item for item in items if (item["service"], item["kind"]) == (service, kind)]
    return []
