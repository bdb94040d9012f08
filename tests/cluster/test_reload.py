"""A real peer that runs a revision, and whose file is edited and reloaded as systemd does it."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from secrets import token_hex

from support.children import started
from support.cluster.processes import wait_for
from support.ports import free_port
from support.repo.source import ROOT

from watchtower import reload_socket

COMMAND = (sys.executable, "-m", "watchtower")
OPS, JANE, NEW = (f"{name}-0123456789abcdef" for name in ("ops", "jane", "new"))
JANES = f"    jane: {{scope: admin, token: {JANE}}}\n"
FILE = f"""\
cluster:
  name: test
  secret: {token_hex(32)}
  peers: {{a: {{raft: '127.0.0.1:RAFT', http: 'http://127.0.0.1:HTTP'}}}}
storage: {{path: data}}
http:
  listen: 127.0.0.1:HTTP
  tokens:
{JANES}    ops: {{scope: admin, token: {OPS}}}
services:
  web: tcp://127.0.0.1:HTTP
"""


def test_a_reload_fails_for_what_it_cannot_use_and_still_ends_tokens(tmp_path: Path) -> None:
    port, file = free_port(), tmp_path / "watchtower.yaml"
    environ = os.environ | {reload_socket.VARIABLE: "reload.sock"}
    file.write_text(text := FILE.replace("RAFT", str(free_port())).replace("HTTP", str(port)))

    def run(line: str, code: int | None = 0) -> str:
        done = subprocess.run(
            [*COMMAND, *line.split()], cwd=tmp_path, env=environ, capture_output=True, text=True, check=False
        )
        assert code in (None, done.returncode), done.stdout + done.stderr
        return done.stdout + done.stderr

    def charts_hook() -> subprocess.CompletedProcess[str]:
        given = {
            "WATCHTOWER_CONFIG": str(file),
            "WATCHTOWER_URL": f"http://127.0.0.1:{port}",
            "WATCHTOWER_TOKEN": OPS,
        }
        command = [sys.executable, ROOT / "deploy/helm/watchtower/files/overridden.py"]
        return subprocess.run(command, env=environ | given, capture_output=True, text=True, check=False)

    def ask(line: str, **headers: str) -> tuple[int, str]:
        with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            try:
                connection.request(*line.split(), headers=headers)
            except ConnectionError:
                return 0, ""
            answer = connection.getresponse()
            return answer.status, answer.read().decode()

    def status_with(token: str, line: str = "GET /api/v1/config") -> int:
        return ask(line, Authorization=f"Bearer {token}")[0]

    def log_in(token: str) -> str:
        with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            form = {"Content-Type": "application/x-www-form-urlencoded"}
            connection.request("POST", "/login", f"token={token}", form)
            return connection.getresponse().headers["Set-Cookie"].partition(";")[0]

    @contextmanager
    def peer() -> Iterator[None]:
        with started([*COMMAND, "run"], cwd=tmp_path, env=environ):
            wait_for(lambda: ask("GET /readyz")[0] == 200, 60, "the peer")
            yield

    with peer():
        run(f"service add shop tcp://127.0.0.1:{port}")
        cookie = log_in(JANE)
        assert ask("GET /api/v1/config", Cookie=cookie)[0] == 200
        file.write_text(text := f"{text}  shop: tcp://127.0.0.1:{port}\nprobe: {{after_boot: 1s}}\n")
        assert run("config reload") == "Reloaded.\n"
        assert charts_hook().returncode == 0

        file.write_text(text := text.replace(JANES, ""))
        assert "revision 1 overrides http" in charts_hook().stderr
        assert "local file: http. Run `watchtower apply FILE`" in run("config reload", 1)
        assert (status_with(JANE), ask("GET /api/v1/config", Cookie=cookie)[0]) == (401, 401)
        assert status_with(OPS, "POST /-/reload") == 422
        assert "last_reload_successful 0" in ask("GET /metrics", Authorization=f"Bearer {OPS}")[1]
    with peer():
        run("service pause web")
        assert (status_with(JANE), status_with(OPS)) == (401, 200)

        file.write_text((text := text.replace(OPS, NEW)) + "notify: [\n")
        run("config reload", 1)
        assert (status_with(OPS), ask("GET /api/v1/status")[0]) == (401, 401)
        file.write_text(text)
        assert "services.web undoes revision 2" in run("apply watchtower.yaml --yes", 1)
        run("apply watchtower.yaml --yes --overwrite")
        wait_for(lambda: status_with(NEW, "POST /-/reload") == 200, 30, "the new token")
