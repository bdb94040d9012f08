"""The HTTP client of the command line, and the options that select the peers.

Reads go to the first peer that answers. A write goes to one peer and is not retried here, because
it may have been applied. A token or a body goes only to an address that has answered as a peer. Responses
are untrusted: their size is limited, and redirects, which would carry the token, are not followed.
urllib is used because it is fast to import.

A command reads a response in one of two ways, depending on what it does with it:

- A response that the command only prints or picks fields from stays plain JSON. Its Struct in `web/` would
  drop a newer peer's fields from `--json`, reject an older peer's response for one missing field, and import
  the web server, which doubles the start-up time of `watchtower status`. Read a field with `get` if the
  previous release does not send it.
- A response that goes to code shared with the peers (experiments, audits, routing, status pages) is converted
  to the Struct that the peer encoded. That Struct is declared once, outside `web/`.
"""

from __future__ import annotations

import copy
import functools
import getpass
import http.client
import json
import os
import socket
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode, urlsplit

import click
import msgspec
from click.core import ParameterSource

from watchtower import __version__, installed
from watchtower.cli.demo_socket import Access, find_demo
from watchtower.cli.options import (
    CONFIG_VARIABLE,
    DEFAULT_CONFIG,
    FILE,
    URL_VARIABLE,
    Callback,
    combine,
    config_option,
    json_option,
    or_installed,
)
from watchtower.cli.output import fail
from watchtower.core.formatting import clean
from watchtower.core.rules.access import PEER_HEADER, SEND_TOKEN
from watchtower.core.settings import Settings
from watchtower.errors import ConfigError
from watchtower.outbound import sockets

LOCAL_PEER: Final = "http://127.0.0.1:8080"
READ_TIMEOUT_S: Final = 4.0
WRITE_TIMEOUT_S: Final = 15.0
"""Long enough for a drain, which waits for a successor and for notifications in flight."""
BACKUP_TIMEOUT_S: Final = 120.0
RESPONSE_BYTES_MAX: Final = 128 * 2**20
BACKUP_BYTES_MAX: Final = 512 * 2**20
POLL_S: Final = 0.2
_IDENTIFYING_PATHS: Final = ("/livez", "/api/v1/cluster")
"""The second is for a proxy that passes on only the API."""

_url_option = click.option(
    "--url",
    "urls",
    multiple=True,
    envvar=URL_VARIABLE,
    is_eager=True,
    show_envvar=True,
    help="HTTP address of a peer. Repeat it to name more; they are tried in order.",
)
_peers_file_option = click.option(
    "--config",
    "config_path",
    type=FILE,
    envvar=CONFIG_VARIABLE,
    is_eager=True,
    callback=or_installed,
    show_envvar=True,
    help=f"Connect to the peers in this file.  [default: {DEFAULT_CONFIG}, if it exists]",
)
_token_option = click.option(
    "--token",
    envvar="WATCHTOWER_TOKEN",
    show_envvar=True,
    help="Bearer token. Set it in the variable to keep it out of the process list.",
)


class NoAnswerError(Exception):
    """No peer gave a usable response. The message lists each peer with its error."""


class NotPeerError(NoAnswerError):
    """Another server has answered, so trying again does not help."""


class RefusedError(NoAnswerError):
    """A peer answered with an error; the text is its reason, `status` the HTTP status, `doc` the body."""

    def __init__(self, status: int, text: str, doc: dict[str, Any] | None = None) -> None:
        super().__init__(text)
        self.status = status
        self.doc = doc or {}


def client_options(callback: Callback) -> Callback:
    """Add the options of a command that contacts running peers. It receives `client` and `as_json`."""
    return combine(_url_option, _peers_file_option, _token_option, json_option)(_with_client(callback))


def file_or_client_options(callback: Callback) -> Callback:
    """Like `client_options`, for a command that can also work from the file alone."""
    return combine(config_option, _url_option, _token_option, json_option)(_with_client(callback))


def _with_client(callback: Callback) -> Callback:
    @functools.wraps(callback)
    def with_client(*, urls: Sequence[str], config_path: Path | None, token: str | None, **rest: Any) -> Any:
        is_default = (
            click.get_current_context().get_parameter_source("config_path") is ParameterSource.DEFAULT
        )
        uses_installed = is_default and config_path == installed.CONFIG
        client = Client(urls, None if is_default and not uses_installed else config_path, token or "")
        client.uses_installed = uses_installed
        # A script or a Nagios check means the peer on this machine, even while a demo runs beside it.
        command = click.get_current_context().find_root().invoked_subcommand
        client.may_use_demo = sys.stdout.isatty() or command in ("audit", "chaos", "statuspage", "uptime")
        return callback(client=client, **rest)

    return with_client


class Client:
    """Access to the peers of `--url`, else to those in the file, else to a demo or a peer on this machine.

    The options are evaluated on first use, which raises ConfigError or click.UsageError if they are invalid.
    """

    def __init__(self, urls: Sequence[str], config_path: Path | None, token: str) -> None:
        self.urls = urls
        self.may_use_demo = self.uses_installed = False
        self._config_path = config_path
        self._token = token

    @functools.cached_property
    def settings(self) -> Settings | None:
        """How to reach the peers, without services or channels; None with `--url`, or without a file."""
        if self.urls or (path := self.file) is None:
            return None
        from watchtower.cli.revisions_stored import running_access  # noqa: PLC0415 - slow; --url needs none

        return running_access(path)

    @functools.cached_property
    def file_settings(self) -> Settings | None:
        """The whole configuration, even if `--url` is given."""
        if (path := self.file) is None:
            return None
        from watchtower.cli.revisions_stored import running_settings  # noqa: PLC0415 - as above

        return running_settings(path)

    @property
    def names_peers(self) -> bool:
        """Whether there is any sign of a cluster: an address, a demo, a token, or a second peer."""
        if (access := self.settings) is None:
            return bool(self.urls or self._demo)
        return bool(self._token or access.http.tokens or access.cluster.peers[1:])

    @property
    def has_only_file(self) -> bool:
        """Whether neither an address nor a token was given."""
        return not (self.urls or self._token)

    @property
    def file(self) -> Path | None:
        """The file that is named, or the default one if it exists."""
        return self._config_path or (Path(DEFAULT_CONFIG) if os.access(DEFAULT_CONFIG, os.F_OK) else None)

    def fall_back_to(self, path: Path, *, names_cluster: bool) -> None:
        """Use the peers in the file at `path` if there is no other file, or only the installed one.

        If the secrets of `path` are missing, the installed file is still used, provided that the cluster's
        name can be compared.
        """
        from watchtower.cli.revisions_stored import running_access  # noqa: PLC0415 - as above

        if self.file is None or (self.uses_installed and not names_cluster):
            self._config_path = path
        elif self.uses_installed:
            with suppress(ConfigError):
                running_access(path)
                self._config_path = path

    @functools.cached_property
    def _demo(self) -> Access | None:
        """The running demo, unless an address or a token shows that real peers are meant."""
        demo = find_demo() if self.may_use_demo and not self.urls and not self._token else None
        if demo:
            click.echo(f"Using the running demo at {demo.url} (no --url, no configuration).", err=True)
        return demo

    def peers(self, *scopes: str) -> Peers:
        """The selected peers, with `--token` or else the file's token for the first of `scopes` that has one.

        That grants nothing new, since the user can read the secrets of the file.
        """
        settings = self.settings
        if settings is None:
            if self._demo:
                return Peers([self._demo.url], self._demo.token)
            return Peers([_checked_url(url) for url in self.urls] or [LOCAL_PEER], self._token)
        tokens = (
            one.token.reveal() for scope in scopes for one in settings.http.tokens if one.scope == scope
        )
        own = os.environ.get("WATCHTOWER_PEER") if self.file == installed.CONFIG else None
        names = sorted(settings.cluster.peer_names, key=lambda name: name != own)
        urls = [peer_url(settings, name) for name in names]
        return Peers(urls, self._token or next(tokens, ""), base_path=settings.http.base_path)

    @functools.cached_property
    def reader(self) -> Peers:
        """The peers, for reading.

        The file's token is sent only when a peer asks for one: it may be an admin's, or have been revoked.
        """
        peers = self.peers()
        with suppress(click.UsageError):  # a token that no header can carry
            peers.token_if_asked = self.peers("read", "write", "admin").token
        return peers

    @functools.cached_property
    def writer(self) -> Peers:
        """The peers with a write token, starting with one that has a majority. Exits with 1 if none has."""
        peers = self.peers("write", "admin")
        try:
            peers.find_quorum()
        except NoAnswerError as error:
            fail(f"no peer accepts changes now: {error}")
        return peers

    def read(self, path: str, resource: str = "", **filters: object) -> Any:
        """GET `path` with those `filters` that are set. Exits with 1 on failure.

        `resource` describes what the user has named; with it, a 404 is a usage error.
        """
        query = urlencode({key: value for key, value in filters.items() if value})
        try:
            return self.reader.get(f"{path}?{query}" if query else path)
        except NoAnswerError as error:
            if resource and isinstance(error, RefusedError) and error.status == 404:
                raise click.UsageError(f"{resource} not found") from None
            fail(failure_text(error))

    def write(self, path: str, body: object = None, *, method: str = "POST") -> Any:
        """Send a change to a peer that has a majority. Exits with 1 on failure."""
        try:
            return self.writer.post(path, body, method=method)
        except NoAnswerError as error:
            fail(str(error) if isinstance(error, RefusedError) else f"no answer: {error}")


class _Handler(urllib.request.HTTPHandler, urllib.request.HTTPSHandler):
    """HTTP and HTTPS over the first address of a name that answers."""

    def do_open(
        self, http_class: Any, req: urllib.request.Request, **options: Any
    ) -> http.client.HTTPResponse:
        def connection(*args: Any, **kwargs: Any) -> Any:
            made = http_class(*args, **kwargs)
            made._create_connection = _connect  # noqa: SLF001 - http.client has no public way
            return made

        return super().do_open(connection, req, **options)


def _connect(goal: tuple[str, int], timeout_s: float, _source: object = None) -> socket.socket:
    return sockets.connect(sockets.addresses_of(goal[0]), goal[1], timeout_s)


class Peers:
    """HTTP requests to an ordered list of peers. A request that fails raises NoAnswerError.

    `base_path` is the suffix of `urls` that comes from the file. If it has been changed, a peer serves the
    old one until it restarts.
    """

    def __init__(self, urls: Sequence[str], token: str = "", *, base_path: str | None = None) -> None:
        self._base_path = base_path and base_path.rstrip("/")
        self.urls = [url.rstrip("/") for url in urls]
        self._token = _checked_token(token)
        self.token_if_asked = ""
        self._identified: set[str] = set()
        """The addresses whose latest response came from a peer."""
        # No handlers for redirects and proxies: requests go to the peers and nowhere else.
        self._opener = urllib.request.OpenerDirector()
        self._opener.add_handler(_Handler())

    @property
    def token(self) -> str:
        """The token that requests carry, or ""."""
        return self._token

    def only(self, url: str) -> Peers:
        """The one peer at `url`, with the same token."""
        peer = copy.copy(self)
        peer.urls = [url.rstrip("/")]
        return peer

    def without_token(self) -> Peers:
        """The same addresses for public pages, which a proxy or a cache may serve alone."""
        return Peers(self.urls, base_path=self._base_path)

    def get(self, path: str, *, timeout_s: float = READ_TIMEOUT_S) -> Any:
        """The JSON document at `path` from the first peer that returns it. That peer moves to the front."""
        reasons, refused = [], None
        for url in self.urls:
            try:
                doc = self._get(url, path, timeout_s)
            except RefusedError as error:
                refused = error
                if error.status == 400:  # the other peers would answer the same
                    break
            except NoAnswerError as error:
                reasons.append(f"{clean(url)}: {error}")
            else:
                self._prefer(url)
                return doc
        raise refused or NoAnswerError("; ".join(reasons))

    def find_quorum(self) -> None:
        """Move the first peer that has a majority to the front, so that `post` goes to it."""
        reasons, has_peer = [], False
        for url in self.urls:
            try:
                self._identify(url, READ_TIMEOUT_S)
                self._get(url, "/quorum", READ_TIMEOUT_S)
            except NoAnswerError as error:
                reasons.append(f"{clean(url)}: {'no majority' if isinstance(error, RefusedError) else error}")
                has_peer |= not isinstance(error, NotPeerError)
            else:
                self._prefer(url)
                return
        raise (NoAnswerError if has_peer else NotPeerError)("; ".join(reasons))

    def get_bytes(self, path: str) -> bytes:
        """Download `path` from the first peer only."""
        url = self.urls[0]
        return self._send(url, _request(url + path, self._token), BACKUP_BYTES_MAX, BACKUP_TIMEOUT_S)

    def post(
        self,
        path: str,
        body: object = None,
        *,
        method: str = "POST",
        timeout_s: float = WRITE_TIMEOUT_S,
        headers: dict[str, str] | None = None,
    ) -> Any:
        """Send `body` as JSON to the first peer only."""
        url = self.urls[0]
        request = _request(url + path, self._token)
        request.method = method
        request.data = b"" if body is None else json.dumps(body).encode()
        for name, value in {"Content-Type": "application/json", **(headers or {})}.items():
            request.add_header(name, value)
        return _json(self._send(url, request, RESPONSE_BYTES_MAX, timeout_s))

    def _prefer(self, url: str) -> None:
        self.urls = [url, *(other for other in self.urls if other != url)]

    def _get(self, url: str, path: str, timeout_s: float) -> Any:
        try:
            return _json(self._send(url, _request(url + path, self._token), RESPONSE_BYTES_MAX, timeout_s))
        except RefusedError as error:
            if error.status != 401 or self._token or not self.token_if_asked:
                raise
        request = _request(url + path, self.token_if_asked)
        return _json(self._send(url, request, RESPONSE_BYTES_MAX, timeout_s))

    def _send(self, url: str, request: urllib.request.Request, bytes_max: int, timeout_s: float) -> bytes:
        if _is_private(request):
            self._identify(url, min(timeout_s, WRITE_TIMEOUT_S))
        with self._response(url, request, timeout_s) as response:
            if response.status >= 300:
                raise _refusal(response)
            body = response.read(bytes_max + 1)
        if len(body) > bytes_max:
            raise NoAnswerError(f"the response is larger than {bytes_max // 2**20} MiB")
        return body

    def _identify(self, url: str, timeout_s: float) -> None:
        """Return only if `url` answers as a peer. A refusal from a peer counts."""
        if url in self._identified:
            return
        for path in _IDENTIFYING_PATHS:
            with self._response(url, _request(url + path), timeout_s) as response:
                if PEER_HEADER in response.headers:
                    return
        if response.status >= 500:  # a proxy, whose peers may come back
            raise NoAnswerError(f"HTTP {response.status}")
        is_guarded = 300 <= response.status < 400 or response.status in (401, 403)
        hint = ", or one behind a redirect or a login: connect to it directly" if is_guarded else ""
        raise NotPeerError(f"not a watchtower peer (HTTP {response.status}){hint}")

    @contextmanager
    def _response(
        self, url: str, request: urllib.request.Request, timeout_s: float
    ) -> Iterator[http.client.HTTPResponse]:
        """The response to `request`, with any status. Notes whether a peer has sent it."""
        self._identified.discard(url)  # if the peer has stopped, another program may take its port
        try:
            with self._open(url, request, timeout_s) as response:
                if PEER_HEADER in response.headers:
                    self._identified.add(url)
                yield response
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise NoAnswerError(network_error_text(error, timeout_s)) from None

    def _open(self, url: str, request: urllib.request.Request, timeout_s: float) -> Any:
        response = self._opener.open(request, timeout=timeout_s)
        served, assumed = response.headers.get("X-Watchtower-Base-Path", ""), self._base_path
        if response.status != 404 or assumed is None or served[:1] != "/" or served.rstrip("/") == assumed:
            return response
        response.close()
        moved = url.removesuffix(assumed) + served.rstrip("/")
        if _is_private(request):  # behind a proxy, another path may be another server
            self._identify(moved, timeout_s)
        request.full_url = moved + request.full_url.removeprefix(url)
        return self._opener.open(request, timeout=timeout_s)


def _request(url: str, token: str = "") -> urllib.request.Request:
    headers = {"Accept": "application/json", "User-Agent": f"watchtower-cli/{__version__}"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    return urllib.request.Request(url, headers=headers)  # noqa: S310 - the opener handles http(s) only


def _is_private(request: urllib.request.Request) -> bool:
    """Whether it has a token, or a body, which may hold secrets too."""
    return request.has_header("Authorization") or bool(request.data)


def peer_url(settings: Settings, name: str) -> str:
    """The HTTP address of peer `name`, including the base path."""
    return settings.cluster.peer(name).http_url.rstrip("/") + settings.http.base_path.rstrip("/")


def user_name() -> str:
    """The user's name on this machine, even under sudo. It is recorded with the name of the token."""
    try:
        return os.environ.get("SUDO_USER") or getpass.getuser()
    except (KeyError, OSError):
        return ""


author_option = click.option(
    "--author", "--by", default=user_name, help="Your name, for the record.  [default: your user name]"
)


def failure_text(error: NoAnswerError) -> str:
    """The reason of a peer that refused, or the message that none answered."""
    return str(error) if isinstance(error, RefusedError) else f"no peer answers: {error}"


def network_error_text(error: Exception, timeout_s: float) -> str:
    """Why a connection failed, in a few words."""
    cause = error.reason if isinstance(error, urllib.error.URLError) else error
    if isinstance(cause, TimeoutError):
        return f"no answer within {timeout_s:.0f} s"
    return clean(str(getattr(cause, "strerror", None) or cause).lower())


def _refusal(response: http.client.HTTPResponse) -> RefusedError:
    """Why a peer refused: its `detail`, or the HTTP status when it sent none."""
    try:
        doc = dict(json.loads(response.read(65_536)))
    except (OSError, ValueError, TypeError):
        doc = {}
    detail = str(doc.get("detail", "")).replace(SEND_TOKEN, "give it in --token or WATCHTOWER_TOKEN")
    return RefusedError(response.status, clean(detail) or f"HTTP {response.status}", doc)


def _json(body: bytes) -> Any:
    try:
        return msgspec.json.decode(body)
    except (msgspec.DecodeError, ValueError):
        raise NoAnswerError("the response is not JSON; is this a watchtower peer?") from None


def _checked_url(url: str) -> str:
    """`url` when it is an http(s) address. Raises click.UsageError."""
    url = url.strip()
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        is_address = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
        is_address &= "@" not in parts.netloc  # an error would show the password
    except ValueError:
        is_address = False
    if not is_address:
        raise click.UsageError(
            f"--url takes an address like {LOCAL_PEER} (or set {CONFIG_VARIABLE} to a configuration file)"
        )
    return parts.geturl()


def _checked_token(token: str) -> str:
    """Strip the whitespace and byte-order mark that a file may have added. Errors never show the token."""
    token = token.removeprefix("\ufeff").strip()
    if not all("!" <= char <= "~" for char in token):
        raise click.UsageError(
            "the token contains a space, a control character or a non-ASCII character; "
            "check --token or WATCHTOWER_TOKEN"
        )
    return token
