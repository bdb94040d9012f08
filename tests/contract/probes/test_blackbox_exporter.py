"""Generated modules go to Debian's blackbox_exporter and, imported, to our probes. Both must judge alike.

docs/reference/import.md lists the intended differences. Each of them is named in the report.
"""

from __future__ import annotations

import asyncio
import json
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from random import Random
from socketserver import BaseRequestHandler, StreamRequestHandler, ThreadingTCPServer
from typing import Any

import pytest
import requests
from support.servers.prometheus import serving

from watchtower.config.loader import load
from watchtower.core.model import Opinion
from watchtower.importers.prometheus import blackbox
from watchtower.importers.validation import remove_invalid
from watchtower.importers.writer import write
from watchtower.probes.once import probe_once

BODIES = ("", "ok", "ok\n", "OK\r\nready\r\n", "it's a or b", '{"up": true}', "Größe ٣", "v 12\nerror\n")
PATTERNS = (
    *(
        "ok",
        "^ok$",
        r"ok\z",
        "(?i)^ok",
        "(?m)^ready",
        "(?m)^error$",
        "error$",
        "a or b",
        "it's",
        '"up": ?true',
    ),
    *(
        r"\d",
        r"^\w+ ",
        r"Gr\b",
        "[[:upper:]]{2}",
        r'\Q{"up\E',
        "12.error",
        "(?s)12.error",
        "^$",
        ".+",
        "ok|ready",
    ),
    *(r"12\serror", r"^[^e]+$", "ok$|12$", r"[\d,]+", r"\D$"),
)
ECHOES = (
    "(?m)^Host: app.test$",
    "Host: app.test:81",
    "X-Probe: yes",
    "Basic dTpw",
    "Bearer t",
    "POST",
    "sent",
)


class Site(BaseHTTPRequestHandler):
    """Answers /REDIRECTS/STATUS/BODY. The body `echo` is the request."""

    def do_GET(self) -> None:
        """Answer any method."""
        sent = self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
        hops, status, name = self.path[1:].split("/")
        body = (f"{self.command}\n{self.headers}{sent}" if name == "echo" else BODIES[int(name)]).encode()
        self.send_response((307, 302, 303)[int(hops) % 3] if int(hops) else int(status))
        self.send_header("Location", f"/{int(hops) - 1}/{status}/{name}")
        for value in {"1": ["ok"], "2": ["bad"], "3": ["bad", "ok"], "4": [""]}.get(name, ()):
            self.send_header("X-State", value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body * (self.command != "HEAD"))

    do_POST = do_PUT = do_HEAD = do_GET  # noqa: N815 - the names of http.server

    def log_message(self, *_args: Any) -> None:
        """Log nothing."""


class Lines(StreamRequestHandler):
    """Answers the number of a body with that body."""

    def handle(self) -> None:
        """A client may also leave without a word."""
        with suppress(OSError, ValueError):
            self.wfile.write(BODIES[int(self.rfile.readline())].encode())


@contextmanager
def listening(handler: type[BaseRequestHandler]) -> Iterator[str]:
    """The address of a server."""
    with ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def generated(random: Random, site: str, lines: str) -> tuple[dict[str, Any], str]:
    """A module and its target."""
    pick, body = random.choice, str(random.randrange(len(BODIES)))
    if random.random() < 0.2:
        return {
            "prober": "tcp",
            "tcp": {"query_response": [{"send": body}, {"expect": pick(PATTERNS)}]},
        }, lines
    body = pick((body, body, "echo"))
    request = {
        "method": pick(("POST", "PUT", "HEAD")),
        "headers": pick(({"Host": "app.test"}, {"host": "app.test:81"}, {"X-Probe": "yes"})),
        "body": "sent",
        **pick(({"bearer_token": "t"}, {"basic_auth": {"username": "u", "password": "p"}})),
    }
    header = {
        "header": "X-State",
        "regexp": pick(("ok", "^ok$", ".*", ".+")),
        "allow_missing": pick((True, False)),
    }
    patterns = [pick(ECHOES if body == "echo" else PATTERNS)]
    checks = [
        *[("fail_if_body_matches_regexp", patterns), ("fail_if_body_not_matches_regexp", patterns)] * 4,
        ("fail_if_header_matches", [header]),
        ("fail_if_header_not_matches", [header]),
        ("valid_status_codes", random.sample((200, 302, 307, 404, 503, 999), 3)),
        pick((("follow_redirects", False), ("no_follow_redirects", True), ("fail_if_not_ssl", True))),
    ]
    options = random.sample(list(request.items()), random.randrange(4)) + random.sample(
        checks, pick((1, 1, 2))
    )
    path = f"{pick((0,) * 9 + (1, 2, 3, 6, 10, 11))}/{pick((200,) * 9 + (201, 404, 503, 999))}/{body}"
    return {"prober": "http", "http": dict(options)}, f"{pick(('', 'http://'))}{site}/{path}"


@pytest.mark.parametrize("seed", [1, *(pytest.param(one, marks=pytest.mark.full) for one in range(2, 8))])
def test_the_probe_agrees_with_blackbox_exporter(tmp_path: Path, seed: int) -> None:
    """Only a service that the report lists as converted in part may differ."""
    random = Random(seed)  # noqa: S311 - test data
    with listening(Site) as site, listening(Lines) as lines:
        cases = {f"m{number}": generated(random, site, lines) for number in range(500)}
        groups = [
            {"targets": [target], "labels": {"__param_module": name}} for name, (_, target) in cases.items()
        ]
        rule = {"source_labels": ["__address__"], "target_label": "__param_target"}
        job = {"job_name": "j", "metrics_path": "/probe", "static_configs": groups, "relabel_configs": [rule]}
        (tmp_path / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
        modules = json.dumps({"modules": {name: module for name, (module, _) in cases.items()}})
        with serving("prometheus-blackbox-exporter", tmp_path, modules) as exporter:
            result = blackbox.convert([tmp_path])
            remove_invalid(result)
            assert result.skipped == []
            (tmp_path / "out").write_text(write(result))
            settings = load(tmp_path / "out", peer=None, environ={}, is_peer=False)
            named, agreed, different = {one.name for one in result.lost}, Counter[bool](), []
            for key, (name, (module, target)) in zip(result.services, cases.items(), strict=True):
                answer = requests.get(f"{exporter.url}/probe", {"module": name, "target": target}, timeout=30)
                is_up, ours = (
                    "\nprobe_success 1" in answer.text,
                    asyncio.run(probe_once(settings.services[key])),
                )
                if ours.opinion is (Opinion.UP if is_up else Opinion.DOWN):
                    agreed[is_up] += 1
                elif key not in named:
                    different.append(f"{module} {target}: {ours.opinion}, {ours.text}")
    assert not different, "\n".join(different)
    assert min(agreed[True], agreed[False]) > 100
    assert agreed.total() > 480
