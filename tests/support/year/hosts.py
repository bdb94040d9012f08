"""The environment of the walk: hosts, configuration texts, and a shop to monitor."""

from __future__ import annotations

import http.client
import http.server
import socketserver
import threading
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.cluster.operating import Operated, new_secret
from support.cluster.processes import ADMIN_TOKEN

HOSTS = tuple("abcdefg")
FAILING = ("web", "api", "login", "search")
"""The services that take turns to fail."""
LASTING = "legacy"
"""The service that is down all year."""
ALERTED = (*FAILING, LASTING)

_TEXT = """\
cluster:
  name: test
  secret: [{secrets}]
  peers: {{{peers}}}
storage: {{path: '${{WT_DISK}}'}}
http:
  listen: ${{WT_HTTP}}
  anonymous_read: {anonymous_read}
  tokens: {{{tokens}}}
notify:
  hook: {{url: 'json://127.0.0.1:{sink_port}/', rate: {{every: 0s, hour: 10000}}}}
prometheus: {{}}
routes: [{{match: {{severity: info}}, notify: []}}]
alerting: {{flap: {{window: 60, high: 100%}}}}
defaults:
  interval: 2s
  timeout: 2s
  confirm: {{failures: 3, recheck: 200ms}}
  recover: {{successes: 2, recheck: 200ms}}
services: {{{services}, legacy: {{url: '{url}/legacy', severity: warning}}}}
status_pages:
  customers: {{title: Shop {title}, services: {{web: Web {title}, login: Login, legacy: Legacy}}}}
chaos:
  brief: {{{experiment}, for: 5s}}
  lasting: {{{experiment}, for: 10m}}
"""
_EXPERIMENT = (
    "action: 'POST {url}/cache', restore: 'DELETE {url}/cache', breaks: cache, expect: web is up, pause: 0s"
)


@dataclass(frozen=True)
class Content:
    """What differs between the texts. `tokens` has the values by name, without the operator's own."""

    tokens: dict[str, str]
    anonymous_read: bool
    services: tuple[str, ...] = (*FAILING, "cache")
    title: int = 0


class Shop(socketserver.ThreadingTCPServer):
    """Each path is a service. It fails while it is in `broken`: POST adds it, and DELETE removes it."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Service)
        self.broken: set[str] = set()
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()

    def handle_error(self, *_: object) -> None:
        """Peers are killed in the middle of a probe."""

    def close(self) -> None:
        """Stop listening."""
        self.shutdown()
        self.server_close()


class _Service(http.server.BaseHTTPRequestHandler):
    server: Shop

    def do_GET(self) -> None:
        self._answer(500 if self.path[1:] in (LASTING, *self.server.broken) else 200)

    def do_POST(self) -> None:
        self.server.broken.add(self.path[1:])
        self._answer(200)

    def do_DELETE(self) -> None:
        self.server.broken.discard(self.path[1:])
        self._answer(200)

    def _answer(self, status: int) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Hosts(Operated):
    """Only peers and secrets are ever edited in the local files, so they keep every revoked token."""

    def __init__(self, folder: Path, shop: Shop, sink_port: int, local: Content, *, is_literal: bool) -> None:
        super().__init__(folder, url=shop.url, sink_port=sink_port, names=HOSTS)
        self.shop = shop
        self.local = local
        self.secrets = [new_secret()]
        self._sink_port = sink_port
        self._is_literal = is_literal
        self.write(*HOSTS[:3])

    def write(self, *named: str) -> None:
        """From now on the files name these peers."""
        self.names = tuple(sorted(named))
        for peer in named:
            # Running peers read their file at any time, and must not find half of it.
            draft = self.folder / "draft.yaml"
            draft.write_text(self.text(self.local))
            draft.replace(self.file(peer))

    def text(self, content: Content) -> str:
        """A whole file with the present peers and secrets."""
        # The operator's token is the last, so a command that trusts the local file takes a revoked one.
        tokens = {**content.tokens, "ops": ADMIN_TOKEN}
        return _TEXT.format(
            secrets=", ".join(f"'{self._written(one)}'" for one in self.secrets),
            peers=", ".join(
                f"{name}: {{raft: '127.0.0.1:{self.raft[name]}', http: 'http://127.0.0.1:{self.http[name]}'}}"
                for name in self.names
            ),
            anonymous_read=str(content.anonymous_read).lower(),
            tokens=", ".join(f"{name}: {{scope: admin, token: {value}}}" for name, value in tokens.items()),
            sink_port=self._sink_port,
            services=", ".join(f"{name}: '{self.shop.url}/{name}'" for name in content.services),
            url=self.shop.url,
            title=content.title,
            experiment=_EXPERIMENT.format(url=self.shop.url),
        )

    def _written(self, secret: str) -> str:
        if self._is_literal:
            return secret
        file = self.folder / f"secret-{secret[:8]}"
        if not file.exists():
            file.write_text(secret)
        return f"${{file:{file}}}"

    def get(self, peer: str, path: str, *, timeout_s: float = 30.0, token: str = ADMIN_TOKEN) -> Any:
        """With the operator's token."""
        return super().get(peer, path, timeout_s=timeout_s, token=token)

    def fetch(self, peer: str, path: str, token: str = "") -> tuple[int, str]:
        """The status and the text of an answer; status 0 if there is none."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.http[peer], timeout=30)) as connection:
            try:
                connection.request("GET", path, headers={"Authorization": f"Bearer {token}"} if token else {})
                with connection.getresponse() as answer:
                    return answer.status, answer.read().decode()
            except (OSError, http.client.HTTPException):
                return 0, ""
