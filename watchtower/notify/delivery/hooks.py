"""Shows a Recorder what a plugin does, through hooks in requests, urllib3 and apprise.

A request of a plugin passes them in this order:

1. `_send` chooses the proxy and the certificate authorities, and begins an exchange.
2. `_connect_tls` connects with those authorities, or takes a connection that was late for an earlier attempt.
3. `_request` checks the fence. This is the last moment at which it can refuse.
4. `_send` records the response or the error.

Of a plugin that does not use HTTP, only the exceptions that it logs are seen. outbound/patches.py says why
each hook is needed.
"""

from __future__ import annotations

import contextlib
import json
import os
import ssl
import sys
import time
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from functools import partial
from importlib.util import find_spec
from typing import Any, Final
from urllib.parse import urlsplit

import requests.utils
import urllib3.exceptions
from requests.adapters import HTTPAdapter
from urllib3.connection import HTTPConnection, HTTPSConnection

from watchtower.notify.delivery import late, logins
from watchtower.notify.delivery.failures import (
    Fenced,
    ProxyFailedError,
    is_raised_in,
    phrase_through_proxy,
)
from watchtower.notify.delivery.recorder import DETAIL_MAX, Exchange, Recorder, Rehearsal
from watchtower.notify.delivery.responses import RETRY_AFTER_MAX_S, Refusal, delay_s, refusal_of
from watchtower.outbound import files, patches
from watchtower.outbound.blocking import dialling
from watchtower.outbound.failures import CaFileError, retry_after_s, why_failed
from watchtower.outbound.patches import Patch
from watchtower.outbound.proxies import SOCKS_PORT, choose_proxy, is_socks, proxy_name

NOBODY: Final = "nobody is logged in to read it"
_REASON_SHOWN: Final = DETAIL_MAX - len("HTTP 400: ")
_DEFAULT_CA: Final = requests.utils.DEFAULT_CA_BUNDLE_PATH
_BUFFERING: Final = frozenset(("putrequest", "putheader"))
"""Functions of http.client that only fill its buffer."""

_recorder: ContextVar[Recorder | None] = ContextVar("watchtower_recorder", default=None)


@contextlib.contextmanager
def recording(recorder: Recorder) -> Iterator[None]:
    """Within the block, `recorder` sees what this thread sends. It needs `patches.install`."""
    hooks: dict[Patch, patches.Hook] = {
        Patch.SEND: partial(_send, recorder),
        Patch.TLS_CONNECT: partial(_connect_tls, recorder),
        Patch.REQUEST: partial(_request, recorder),
        Patch.CERT_VERIFY: partial(_cert_verify, recorder),
        Patch.NETRC: _netrc_login,
        Patch.LOG_LEVEL: partial(_is_logged, recorder),
        Patch.XMPP_ADAPTER: partial(_xmpp_adapter, recorder),
    }
    token = _recorder.set(recorder)
    try:
        with patches.hooked(hooks), dialling(recorder.dialler):
            yield
    finally:
        _recorder.reset(token)


def current() -> Recorder | None:
    """The recorder of the calling context, if any."""
    return _recorder.get()


# Requests and responses


def _send(
    recorder: Recorder,
    original: Callable[..., requests.Response],
    adapter: HTTPAdapter,
    request: requests.PreparedRequest,
    *args: Any,
    **options: Any,
) -> requests.Response:
    url = request.url or ""
    proxy = choose_proxy(request, options)
    recorder.admit_request(url)
    _rewrite(recorder, url, request)

    exchange = recorder.begin()
    exchange.is_preparation |= logins.is_preparation(request.body)
    exchange.proxy = proxy_name(proxy) if proxy else ""
    try:
        _choose_authorities(recorder, url, options)
        _resolve_socks_proxy(recorder, proxy, options)
        response = original(adapter, request, *args, **options)
        _note_response(recorder, exchange, url, response)
    except (OSError, urllib3.exceptions.HTTPError) as error:
        has_connected = exchange.has_left or exchange.is_fenced
        if exchange.proxy and not has_connected and not isinstance(error, CaFileError):
            exchange.error = phrase_through_proxy(exchange.proxy, error)
            exchange.why = why_failed(error)
            raise ProxyFailedError(exchange.error) from None
        exchange.note_error(error)
        raise
    return response


def _rewrite(recorder: Recorder, url: str, request: requests.PreparedRequest) -> None:
    """Add to the query and the body what the plugin has no option for."""
    if query := recorder.provider.errors.query:
        request.prepare_url(url, query)
    if recorder.rewrite and isinstance(request.body, str):
        document = recorder.rewrite(json.loads(request.body))
        request.prepare_body(json.dumps(document), None)


def _resolve_socks_proxy(recorder: Recorder, proxy: str | None, options: dict[str, Any]) -> None:
    """Replace the name of a SOCKS proxy by its address, so that PySocks does not ask the resolver."""
    if not (proxy and is_socks(proxy) and find_spec("socks")):
        return
    try:
        parts = urllib3.util.parse_url(proxy)
    except ValueError:
        return  # requests reports the error
    address = recorder.dialler.reachable(parts.host or "", parts.port or SOCKS_PORT)
    host = f"[{address}]" if ":" in address else address
    options["proxies"] = {"all": parts._replace(host=host).url}


def _note_response(recorder: Recorder, exchange: Exchange, url: str, response: requests.Response) -> None:
    exchange.status = response.status_code
    wait = response.headers.get("Retry-After", "")
    # Discord's header may have a fraction, which HTTP does not allow.
    exchange.retry_after_s = retry_after_s(wait, time.time(), RETRY_AFTER_MAX_S) or delay_s(wait)
    body = _read(response, recorder.body_max)
    refusal = refusal_of(recorder.provider, exchange.status, body)
    # Emby or Jellyfin without sessions: the plugin sends nothing and reports success.
    if urlsplit(url).path.endswith("/Sessions") and body.strip() == b"[]":
        refusal = Refusal(reason=NOBODY)
    if refusal is None:
        exchange.body = recorder.shown(body)
        return
    exchange.body = recorder.shown(refusal.reason.encode(errors="replace") or body, _REASON_SHOWN)
    exchange.is_refusal = True
    exchange.is_temporary = refusal.is_temporary
    exchange.retry_after_s = exchange.retry_after_s or refusal.wait_s


def _read(response: requests.Response, body_max: int) -> bytes:
    """The body, at most `body_max` bytes of it, left in the response for the plugin to read."""
    body = b""
    for chunk in response.iter_content(16_384):
        body += chunk
        if len(body) > body_max:
            response.close()
            break
    response._content = body[:body_max]  # noqa: SLF001 - requests has no public way to bound a body
    response._content_consumed = True  # noqa: SLF001 - the hook point is private
    return body


# Connections


def _request(
    recorder: Recorder, original: Callable[..., None], connection: HTTPConnection, *args: Any, **kwargs: Any
) -> None:
    if connection.sock is None:
        # Plain HTTP would connect only while sending; a refused connection must stay "not sent".
        connection.connect()
    try:
        recorder.pass_fence(connection.sock)
    except Fenced:
        if recorder.last.has_connected_late:
            _keep_for_next_attempt(connection)
        raise
    try:
        original(connection, *args, **kwargs)
    except ValueError as error:
        # A path or header that cannot be encoded is found before the first byte is written.
        if is_raised_in(error, _BUFFERING):
            recorder.last.has_left = False
        raise


def _keep_for_next_attempt(connection: HTTPConnection) -> None:
    if isinstance(connection.sock, ssl.SSLSocket):
        route = _route(connection)
        late.note_slow(route)
        late.keep(route, connection.sock)
        connection.sock = None


def _connect_tls(recorder: Recorder, original: Callable[..., None], connection: HTTPSConnection) -> None:
    """Connect with the authorities that are kept in memory, or use a connection that was late."""
    if recorder.authorities is None or connection.ssl_context is not None:
        original(connection)
        return
    _trust(connection, recorder.authorities)
    route = _route(connection)
    began_s = time.monotonic()
    kept = late.take(route)
    if kept is not None:
        connection.sock = kept
        connection.is_verified = True
        connection._has_connected_to_proxy = bool(connection.proxy)  # noqa: SLF001 - as its own connect does
        return
    if late.is_slow(route):
        connection.timeout = late.PATIENT_S
    try:
        original(connection)
    except TimeoutError:
        late.note_slow(route)
        raise
    recorder.last.connect_s = time.monotonic() - began_s


def _route(connection: Any) -> tuple[object, ...]:
    """Where a TLS connection leads, by which proxy, and whom it trusts."""
    tunnel = connection._tunnel_host, connection._tunnel_port  # noqa: SLF001 - http.client has no public way
    return connection.host, connection.port, tunnel, connection.ssl_context, connection.cert_file


def _trust(connection: HTTPSConnection, context: ssl.SSLContext) -> None:
    connection.ca_certs = connection.ca_cert_dir = None
    if connection.cert_file:  # urllib3 would load the client's certificate into a context that others share
        connection.ca_cert_data = b"".join(context.get_ca_certs(binary_form=True))
    else:
        connection.ssl_context = context
    if connection.proxy_config is not None:
        connection.proxy_config = connection.proxy_config._replace(ssl_context=context)


# Files are read by outbound/files.py, which does not wait for a disk that hangs.


def load_authorities(ca_file: str = "") -> ssl.SSLContext:
    """What HTTPS channels trust. The files are kept once they are read. Raises CaFileError."""
    bundle = os.environ.get("REQUESTS_CA_BUNDLE") or os.environ.get("CURL_CA_BUNDLE")
    return files.authorities(bundle or _DEFAULT_CA, ca_file)


def _choose_authorities(recorder: Recorder, url: str, options: dict[str, Any]) -> None:
    """Give the recorder the authorities of this request, and take their file out of its options."""
    recorder.authorities = None
    verify = options.get("verify", True)
    if verify and url.lower().startswith("https:"):
        bundle = verify if isinstance(verify, str) else _DEFAULT_CA
        recorder.authorities = files.authorities(bundle, recorder.ca_file)
        options["verify"] = True


def _cert_verify(  # noqa: PLR0917 - the signature is that of requests
    recorder: Recorder,
    original: Callable[..., None],
    adapter: HTTPAdapter,
    conn: Any,
    url: str,
    verify: Any,
    cert: Any,
) -> None:
    if recorder.authorities is None or cert:
        original(adapter, conn, url, verify, cert)


def _netrc_login(_original: object, url: str) -> tuple[str, str] | None:
    return files.netrc_login(url)


# Plugins that do not use HTTP


def _is_logged(recorder: Recorder, original: Callable[[int], bool], level: int) -> bool:
    """Record the exception that a plugin has caught and is about to log, mostly at a disabled level."""
    if isinstance(recorder, Rehearsal):
        return False
    error = sys.exception()
    if error is not None:
        recorder.note_logged_error(error)
    return original(level)


def _xmpp_adapter(recorder: Recorder, _original: object, **arguments: Any) -> object:
    from watchtower.notify.providers import xmpp  # noqa: PLC0415 - plugins are loaded when they are used

    return xmpp.Adapter(recorder, **arguments)
