"""Where commands find a token, and which addresses receive it."""

from __future__ import annotations

import http.client
import json
import secrets
import threading
from contextlib import ExitStack, closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pytest
from support.cli.commands import asked, in_process
from support.web.proxies import documented_proxy
from support.web.world import ADMIN, READ, http_service, world

from watchtower.cli.client import NoAnswerError, Peers

HEALTH = json.dumps({"status": "pass", "serviceId": "a", "version": "1"}).encode()
"""What any service may answer that follows the same draft as a peer."""
COMMANDS = [
    "status",
    "status shop",
    "incidents",
    "notifications",
    "channels",
    "uptime",
    "oncall",
    "ack 1",
    "silence add shop --for 1h",
    "service change shop --interval 5s",
    "service show shop",
    "config show",
    "config rollback --yes",
    "cluster members",
    "cluster backup saved",
    "drain --for 1h",
    "chaos list",
    "route test shop",
    "audit",
    "heartbeat list",
    "statuspage export shop folder",
    "doctor",
]


@contextmanager
def site(answer):
    """A server that answers with `answer(request)`. Yields its URL, and the text of each request."""
    seen = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            seen.append(f"{self.requestline}\n{self.headers}{body}")
            status, headers, content = answer(self)
            self.send_response(status)
            for header in headers:
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(content)

        do_POST = do_PUT = do_PATCH = do_DELETE = do_GET  # noqa: N815 - the names that http.server calls

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", seen
        finally:
            server.shutdown()


def proxy(url, prefix="/"):
    def answer(request):
        if not request.path.startswith(prefix):
            return 404, (), b""
        with closing(http.client.HTTPConnection(url.removeprefix("http://"))) as peer:
            peer.request("GET", request.path, headers=request.headers)
            response = peer.getresponse()
            return response.status, response.getheaders(), response.read()

    return site(answer)


def config(folder, url, **tokens):
    peers = {"a": {"raft": "127.0.0.1:7400", "http": url}}
    listed = {scope: {"scope": scope, "token": token} for scope, token in tokens.items()}
    path = folder / "watchtower.yaml"
    path.write_text(
        json.dumps(
            {
                "cluster": {"name": "t", "secret": secrets.token_hex(32), "peers": peers},
                "http": {"tokens": listed},
            }
        )
    )
    return str(path)


@pytest.mark.parametrize("command", COMMANDS)
def test_another_server_gets_no_token(command, tmp_path, monkeypatch):
    monkeypatch.setattr("watchtower.cli.doctor.WITHIN_S", 5.0)
    with site(lambda _: (200, (), HEALTH)) as (url, seen):
        done = in_process(*command.split(), "--url", url, cwd=tmp_path, WATCHTOWER_TOKEN=ADMIN)
    assert seen, done.stderr
    assert done.returncode != 0
    assert ADMIN not in "".join(seen)


@pytest.mark.parametrize("status", [200, 302, 401, 404, 502])
@pytest.mark.parametrize("command", ["status", "ack 1", "config show"])
def test_a_wrong_address_in_the_file_gets_no_token(command, status, tmp_path):
    with site(lambda _: (status, (), HEALTH)) as (url, seen):
        done = in_process(*command.split(), "--config", config(tmp_path, url, admin=ADMIN))
    assert seen, done.stderr
    assert done.returncode != 0
    assert ADMIN not in "".join(seen)


def test_a_target_given_as_url_is_refused_at_once_and_gets_no_body():
    with site(lambda _: (200, (), HEALTH)) as (url, seen):
        done = in_process("service", "change", "shop", "--url", url, "--set", "auth.bearer=hunter2")
    assert "the URL to probe goes after the name" in done.stderr
    assert [request.split()[0] for request in seen] == ["GET", "GET"]


def test_an_address_is_checked_again_after_its_peer_has_gone():
    headers = [("X-Watchtower-Peer", "a")]
    with site(lambda _: (200, headers, b"{}")) as (url, seen):
        peers = Peers([url], ADMIN)
        peers.get("/x")
        headers.clear()
        peers.get("/x")
        with pytest.raises(NoAnswerError, match="not a watchtower peer"):
            peers.get("/x")
    assert [ADMIN in request for request in seen] == [False, True, True, False, False]


def test_another_base_path_is_checked_too():
    of_peer = [("X-Watchtower-Peer", "a"), ("X-Watchtower-Base-Path", "/")]

    def answer(request):
        status = 200 if request.path.endswith("/livez") else 404
        return status, of_peer if request.path.startswith("/watch/") else (), b"{}"

    with site(answer) as (url, seen), pytest.raises(NoAnswerError, match="not a watchtower peer"):
        Peers([f"{url}/watch"], ADMIN, base_path="/watch").get("/x")
    assert [request.split()[1] for request in seen if ADMIN in request] == ["/watch/x"]


@pytest.mark.system
@pytest.mark.parametrize("program", ["nginx", "haproxy"])
def test_the_proxies_of_the_manual_work(program, tmp_path, monkeypatch):
    def arguments(url):
        address = stack.enter_context(documented_proxy(program, tmp_path, [urlsplit(url).port] * 3))
        return ("silence", "add", "shop", "--token", ADMIN, "--url", address)

    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority.pem"))
    with ExitStack() as stack:
        (done,) = asked(world(applies=True, anonymous_read=False), arguments)
    assert (done.returncode, "matches 1 service" in done.stdout) == (0, True), done.stderr


def test_a_proxy_that_passes_on_only_the_api_works():
    with ExitStack() as stack:
        (done,) = asked(
            world(http_service("api"), anonymous_read=False),
            lambda url: ("status", "--token", READ, "--url", stack.enter_context(proxy(url, "/api/"))[0]),
        )
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize("command", ["status", "incidents", "uptime", "channels", "silence list"])
@pytest.mark.parametrize("anonymous_read", [True, False])
def test_reading_uses_the_lowest_token_of_the_file_if_it_needs_one(command, anonymous_read, tmp_path):
    requests = []

    def arguments(url):
        address, seen = stack.enter_context(proxy(url))
        requests.append(seen)
        return (*command.split(), "--config", config(tmp_path, address, admin=ADMIN, read=READ))

    with ExitStack() as stack:
        (done,) = asked(world(http_service("api"), anonymous_read=anonymous_read), arguments)
    sent = "".join(requests[0])
    assert (done.returncode, READ in sent, ADMIN in sent) == (0, not anonymous_read, False), done.stderr
