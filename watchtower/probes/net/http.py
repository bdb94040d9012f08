"""HTTP requests as libcurl options, with redirects, cookies and error translation.

Options are computed once per target. Redirects are followed here and not by libcurl, so that configured
headers, bodies and client certificates never reach another origin. libcurl ignores proxy variables and is
restricted to http and https.
"""

from __future__ import annotations

import _ssl
import errno
import os
import re
import socket
import ssl
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, unquote, urljoin, urlsplit

import msgspec
import pycurl
from msgspec import Struct
from yarl import URL

from watchtower.core.addresses import is_address
from watchtower.core.formatting import without_secrets
from watchtower.core.secret import Secret
from watchtower.probes.failures import LocalError, ProtocolError, TruncatedError, headers_too_large
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.net.body import Body
from watchtower.probes.net.certificates import CIPHERS, LEGACY_CIPHERS, Certificate, Roots
from watchtower.probes.net.curl import ENOUGH, Easy, Headers, Option
from watchtower.probes.probe import format_address

if TYPE_CHECKING:
    from http.cookiejar import CookieJar

_COOKIES_MAX: Final = 180
_COOKIE_BYTES_MAX: Final = 8_192
"""Browsers ignore a cookie that is this large, and most servers would refuse a request with it."""

FRESH_EVERY: Final = 10
"""With `connection: reuse`, every tenth probe reconnects, to notice when new connections fail."""
REDIRECTS: Final = (301, 302, 303, 307, 308)
_CROSS_ORIGIN_HEADERS: Final = ("User-Agent", "Accept-Encoding", "Accept", "Accept-Language")
"""Headers that hold no secret and are also sent to other origins."""
_AS_WRITTEN: Final = "".join(map(chr, range(0x21, 0x7F)))
_TARGETS_MAX: Final = 32_768
_CA_CACHE_TIMEOUT: Final = 321
_SUPPRESS_CONNECT_HEADERS: Final = 265
"""CURLOPT_* for which pycurl has no names; the numbers are libcurl's ABI."""
_CA_KEPT_S: Final = 600
"""How long libcurl caches a CA file."""
_CURVES: Final = "X25519:P-256:P-384:P-521"
"""Post-quantum key shares are left out, because they make every handshake a tenth more expensive."""
_VERSIONS: Final = {
    "1.1": pycurl.CURL_HTTP_VERSION_1_1,
    "2": pycurl.CURL_HTTP_VERSION_2TLS,
    "3": pycurl.CURL_HTTP_VERSION_3ONLY,
}
_NEW_CONNECTION: Final[Option] = (pycurl.FRESH_CONNECT, 1)
_ALWAYS: Final[tuple[Option, ...]] = (
    (pycurl.NOSIGNAL, 1),
    (pycurl.PROTOCOLS, pycurl.PROTO_HTTP | pycurl.PROTO_HTTPS),
    (pycurl.NOPROXY, ""),
    (pycurl.HTTP_CONTENT_DECODING, 0),
    (pycurl.HTTP200ALIASES, ["ICY 200 OK"]),  # Shoutcast's status line
)

_LOCAL_ERRORS: Final = {
    pycurl.E_SSL_CACERT_BADFILE: "this peer cannot read its trusted CA certificates",
    pycurl.E_SSL_CERTPROBLEM: "this peer cannot use its client certificate",
    pycurl.E_BAD_FUNCTION_ARGUMENT: "this peer cannot use its client certificate",
    pycurl.E_OUT_OF_MEMORY: "this peer has no memory left",
    pycurl.E_FAILED_INIT: "this peer cannot begin a transfer",
}
_E_PROXY: Final = 97
_E_SSL_CLIENTCERT: Final = 98
_E_TOO_LARGE: Final = 100
"""CURLE_* for which pycurl has no names."""
_HANDSHAKES: Final = (pycurl.E_SSL_CONNECT_ERROR, _E_SSL_CLIENTCERT)
_CONNECTED: Final = (*_HANDSHAKES, pycurl.E_SEND_ERROR, pycurl.E_RECV_ERROR, _E_PROXY)
"""Codes of an established connection. Their errno may be left over from another address."""
_RESETS: Final = (errno.ECONNRESET, errno.EPIPE, errno.ECONNABORTED)
_OPENSSL: Final = re.compile(r"error:(?P<number>[0-9A-Fa-f]{8}):[^:]*:[^:]*:(?P<reason>[^:,]+)")
"""An OpenSSL error string. libcurl exposes the error number nowhere else."""
_REASON_BITS: Final = 0xFFF
_LIB_SSL: Final = 20
_CLIENT_CERT_EXPIRED: Final = 1045
"""SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED."""
_HEADER_LIMITS: Final = re.compile("Too large response headers|Too many CONTINUATION|COMPRESSION_ERROR")
"""Limits without a code of their own. The last is how nghttp2 refuses a field of more than 64 KiB."""
_NO_CLOSE_NOTIFY: Final = re.compile("missing close_notify|unexpected eof while reading")


class HttpRequest:
    """One request. It has no repr because its options hold secrets."""

    __slots__ = (
        "body",
        "endpoint",
        "fragment",
        "has_address",
        "headers",
        "hops",
        "is_own",
        "is_tls",
        "mark",
        "method",
        "options",
        "roots",
        "target",
        "url",
        "uses",
    )  # fmt: skip

    def __init__(
        self,
        target: HttpTarget,
        roots: Roots,
        *,
        url: URL,
        method: str,
        headers: tuple[tuple[str, str], ...],
        body: bytes,
        is_own: bool,
        mark: str = "",
    ) -> None:
        self.target = target
        self.roots = roots
        self.url = url
        self.is_tls = url.scheme == "https"
        self.mark = mark
        """The `?` of an empty query, which yarl drops."""
        self.hops: tuple[URL, ...] = ()
        """Where each redirect so far has led."""
        self.fragment = ""
        """The last fragment that a redirect has named, with its `#`. It is not sent."""
        self.method = method
        self.headers = headers
        self.body = body
        self.is_own = is_own
        """The URL has the configured origin, so credentials may be sent."""
        self.endpoint = _endpoint(self)
        """The host and port to connect to."""
        self.has_address = is_address(self.endpoint[0])
        self.uses = 0
        self.options: tuple[Option, ...] = (
            *_ALWAYS,
            *_request_options(self),
            *_connection_options(self),
            *_tls_options(self),
        )

    def next_options(self) -> tuple[Option, ...]:
        """The options for the next probe; see FRESH_EVERY."""
        self.uses += 1
        is_turn = self.target.connection == "reuse" and self.uses % FRESH_EVERY == 1
        return (*self.options, _NEW_CONNECTION) if is_turn else self.options

    def as_bearer(self, token: Secret) -> HttpRequest:
        """A copy with a bearer token, for one probe."""
        copy = self._with((*self.headers, ("Authorization", f"Bearer {token.reveal()}")))
        self.uses += 1
        return copy

    def with_cookies(self, cookies: Cookies) -> HttpRequest:
        """A copy with the cookies that earlier responses have set, for one probe."""
        configured = "; ".join(value for name, value in self.headers if name == "Cookie")
        wanted = cookies.header(str(self.url), configured)
        if wanted == configured:
            return self
        copy = self._with(
            (*((name, value) for name, value in self.headers if name != "Cookie"), ("Cookie", wanted))
        )
        self.uses += 1
        return copy

    def _with(self, headers: tuple[tuple[str, str], ...]) -> HttpRequest:
        copy = HttpRequest(
            self.target,
            self.roots,
            url=self.url,
            method=self.method,
            headers=headers,
            body=self.body,
            is_own=self.is_own,
            mark=self.mark,
        )
        copy.uses, copy.hops, copy.fragment = self.uses, self.hops, self.fragment
        return copy

    @property
    def host(self) -> str:
        """The host for DNS and certificate checks: lowercase IDNA, without brackets."""
        return self.url.raw_host or ""

    @property
    def port(self) -> int:
        """The port of the URL."""
        return self.url.port or 0

    @property
    def ca_file(self) -> str:
        """The CA file to verify the server with, or ""."""
        return self.target.ca or self.roots.file


class HttpResponse(Struct, frozen=True, kw_only=True):
    """The last response of a redirect chain, with a decompressed, bounded body.

    `logins` are the authentication schemes that a 401 offers.
    `certificate` is the last one presented; its `weakest` is the first to expire on any hop.
    """

    status: int
    version: str
    headers: Headers
    body: Body
    certificate: Certificate | None
    request: HttpRequest
    logins: tuple[str, ...] = ()


class Visit(Struct, frozen=True):
    """A request in a session, which has these cookies and `kept` values for the service at `host`."""

    request: HttpRequest
    cookies: Cookies
    kept: Sequence[str]
    host: str

    def check_redirect(self, step: HttpRequest) -> None:
        """Raise ProtocolError if the URL of a redirect would carry a kept value to another host."""
        url = str(step.url)
        # A URL to return to is encoded once more.
        forms = (url, unquote(url), unquote(unquote(url)))
        if step.host not in (self.request.host, self.host) and any(
            value in form for value in self.kept for form in forms
        ):
            raise ProtocolError(
                f"redirects to {step.host} with a kept value in the URL, which is not followed"
            )


def new_request(target: HttpTarget, roots: Roots, user_agent: str) -> HttpRequest:
    """The request that a probe of `target` starts with."""
    named = {"User-Agent": user_agent, "Accept-Encoding": "identity"}
    named |= {"Content-Type": _content_type(target.body)} if target.body and target.method != "HEAD" else {}
    named |= {name.title(): value.reveal() for name, value in target.headers}
    return HttpRequest(
        target,
        roots,
        url=parse_url_verbatim(target.url),
        method=target.method,
        headers=tuple(named.items()),
        body=target.body.encode(),
        is_own=True,
        mark=_empty_query_mark(target.url),
    )


first_request: Final = lru_cache(maxsize=_TARGETS_MAX)(new_request)


def _content_type(body: str) -> str:
    """The default Content-Type. Many servers insist on the right one for JSON."""
    if body.lstrip()[:1] in ("{", "["):
        with suppress(ValueError, RecursionError):
            msgspec.json.decode(body)
            return "application/json"
    return "application/octet-stream"


def parse_url_verbatim(text: str) -> URL:
    """Parse a URL without normalizing it, which would break signed URLs. Raises ValueError.

    Only bytes that are invalid in a request line are percent-encoded.
    """
    parts = urlsplit(text)
    origin = URL(f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}/").origin()
    path = quote(parts.path or "/", _AS_WRITTEN, errors="surrogateescape")
    query = quote(parts.query, _AS_WRITTEN, errors="surrogateescape")
    return URL(f"{origin}{path}{'?' if query else ''}{query}", encoded=True)


def _empty_query_mark(text: str) -> str:
    written = text.partition("#")[0]
    return "?" if written.endswith("?") and written.count("?") == 1 else ""


def redirected(
    request: HttpRequest, status: int, location: str, *, stays_on_host: bool = False
) -> HttpRequest | None:
    """The request that a redirect leads to (RFC 9110, 15.4); None if the response is final.

    With `stays_on_host`, a redirect to another host is final, and an upgrade to HTTPS keeps the credentials.
    """
    if status not in REDIRECTS or not location:
        return None
    try:
        joined = urljoin(str(request.url), location)
        known = urlsplit(joined).scheme in ("http", "https") and bool(urlsplit(joined).hostname)
        url = parse_url_verbatim(joined) if known else request.url
        known = known and bool(url.port)
    except ValueError as error:
        raise ProtocolError(f"redirects to an invalid URL: {_display_location(location, request)}") from error
    if not known:
        raise ProtocolError(f"redirects to {_display_location(location, request)}")
    if stays_on_host and url.raw_host != request.host:
        return None
    rewritten = status == 303 or (status in (301, 302) and request.method == "POST")
    method, body = (
        ("HEAD" if request.method == "HEAD" else "GET", b"") if rewritten else (request.method, request.body)
    )
    is_upgrade = stays_on_host and not request.is_tls and url.scheme == "https"
    is_own = request.is_own and (is_upgrade or url.origin() == request.url.origin())
    headers = request.headers
    if not is_own:
        body = b""
        headers = tuple((name, value) for name, value in headers if name in _CROSS_ORIGIN_HEADERS)
    step = HttpRequest(
        request.target,
        request.roots,
        url=url,
        method=method,
        headers=headers,
        body=body,
        is_own=is_own,
        mark=_empty_query_mark(location),
    )
    step.uses, step.hops = request.uses - 1, (*request.hops, url)
    fragment = "".join(location.partition("#")[1:])
    step.fragment = quote(fragment, _AS_WRITTEN, errors="surrogateescape") or request.fragment
    return step


def _display_location(location: str, request: HttpRequest) -> str:
    """A redirect target for display, without its query and the tokens in its path."""
    text = location.partition("?")[0].encode("utf-8", "surrogateescape").decode("utf-8", "replace")
    return without_secrets(text, (one.reveal() for one in request.target.hidden))


def _endpoint(request: HttpRequest) -> tuple[str, int]:
    """The proxy, the configured `address`, or the host and port of the URL."""
    target = request.target
    if target.proxy is not None:
        proxy = URL(target.proxy.reveal())
        return proxy.raw_host or "", proxy.port or 0
    own, (host, port) = URL(target.url), target.address
    if host and request.host == own.raw_host:
        return host, port if port and request.port == own.port else request.port
    return request.host, request.port


def _request_options(request: HttpRequest) -> list[Option]:
    """Method, URL, header fields and body."""
    # To libcurl, `Name:` means remove and `Name;` means empty.
    lines = [f"{name}: {value}".encode() if value else f"{name};".encode() for name, value in request.headers]
    target = request.target
    options: list[Option] = [(pycurl.URL, f"{request.url}{request.mark}")]
    if "/." not in request.url.raw_path and (target.proxy is None or request.is_tls):
        # libcurl would convert the percent escapes of a URL to upper case.
        options.append((pycurl.REQUEST_TARGET, request.url.raw_path_qs + request.mark))
    if target.http_version == "2" and not request.is_tls:
        options.append((pycurl.HTTP_VERSION, pycurl.CURL_HTTP_VERSION_2_PRIOR_KNOWLEDGE))
    else:
        options.append((pycurl.HTTP_VERSION, _VERSIONS[target.http_version]))
    if target.http_version == "1.1" and target.connection == "fresh":
        # The side that closes first holds the port in TIME_WAIT; let that be the server.
        lines.append(b"Connection: close")
    if request.method == "HEAD":
        options.append((pycurl.NOBODY, 1))
    elif request.body or request.method in ("POST", "PUT", "PATCH"):
        options += [(pycurl.POSTFIELDS, request.body), (pycurl.CUSTOMREQUEST, request.method)]
        lines += [] if request.body else [b"Content-Type:"]
    elif request.method != "GET":
        options.append((pycurl.CUSTOMREQUEST, request.method))
    options.append((pycurl.HTTPHEADER, lines))
    if target.digest is not None and request.is_own:
        user, password = target.digest
        options += [
            (pycurl.HTTPAUTH, pycurl.HTTPAUTH_DIGEST),
            (pycurl.USERNAME, user),
            (pycurl.PASSWORD, password.reveal()),
        ]
    return options


def _connection_options(request: HttpRequest) -> list[Option]:
    target = request.target
    options: list[Option] = [(pycurl.PROXY, target.proxy.reveal() if target.proxy is not None else "")]
    host, port = request.endpoint
    if target.proxy is not None:
        options.append((_SUPPRESS_CONNECT_HEADERS, 1))
    elif (host, port) != (request.host, request.port):
        options.append((pycurl.CONNECT_TO, [f"::{format_address((host, port))}"]))
    is_fresh = int(target.connection == "fresh")
    return [*options, (pycurl.FORBID_REUSE, is_fresh), (pycurl.FRESH_CONNECT, is_fresh)]


def _tls_options(request: HttpRequest) -> list[Option]:
    target = request.target
    if not request.is_tls and target.proxy is None:
        return []
    options: list[Option] = [
        (pycurl.SSL_VERIFYPEER, int(target.verify)),
        (pycurl.SSL_VERIFYHOST, 2 * target.verify),
        (pycurl.SSL_SESSIONID_CACHE, 0),
        (pycurl.OPT_CERTINFO, 1),
        (_CA_CACHE_TIMEOUT, _CA_KEPT_S),
    ]
    if _uses_openssl():
        ciphers = LEGACY_CIPHERS if target.legacy_tls else CIPHERS
        options += [(pycurl.SSL_EC_CURVES, _CURVES), (pycurl.SSL_CIPHER_LIST, ciphers)]
    if target.legacy_tls:
        options.append((pycurl.SSLVERSION, pycurl.SSLVERSION_TLSv1_0))
    ca_file, ca_folder = request.ca_file, "" if target.ca else request.roots.folder
    if ca_file:
        options += [(pycurl.CAINFO, ca_file), (pycurl.PROXY_CAINFO, ca_file)]
    if ca_folder:
        options += [(pycurl.CAPATH, ca_folder), (pycurl.PROXY_CAPATH, ca_folder)]
    if target.cert and request.is_own:
        options += [(pycurl.SSLCERT, target.cert), (pycurl.SSLKEY, target.key or target.cert)]
    return options


@lru_cache(maxsize=1)
def _uses_openssl() -> bool:
    """Whether libcurl uses OpenSSL; other backends name curves and ciphers differently."""
    return str(pycurl.version_info()[5]).startswith("OpenSSL")


# ---- Cookies


class Cookies:
    """The cookies of one probe, or of one session. The jar is imported on first use, which is rare."""

    def __init__(self) -> None:
        self._jar: CookieJar | None = None

    def take(self, url: str, lines: Sequence[str]) -> None:
        """Store the `Set-Cookie` values of a response from `url`."""
        if not lines:
            return
        if self._jar is None:
            from http.cookiejar import CookieJar, DefaultCookiePolicy  # noqa: PLC0415 - few probes need it

            # A cookie without a domain is returned to its exact host only.
            exact = DefaultCookiePolicy.DomainStrictNonDomain
            self._jar = CookieJar(DefaultCookiePolicy(strict_ns_domain=exact))
        request, host = _jar_request(url), urlsplit(url).hostname or ""
        # One at a time, or the jar would apply all deletions first.
        for line in lines[:_COOKIES_MAX]:
            if len(line) <= _COOKIE_BYTES_MAX:
                answer: Any = _JarResponse(_without_idle_attributes(line, host))
                self._jar.extract_cookies(answer, request)

    def items(self) -> list[tuple[str, str]]:
        """The name and value of every cookie."""
        return [(one.name, one.value or "") for one in self._jar or ()]

    def secrets(self) -> Iterator[str]:
        """The values, also decoded. A short word is a setting, and masking it would garble reasons."""
        for value in (one.value or "" for one in self._jar or ()):
            if not re.fullmatch("[A-Za-z]{0,11}", value):
                yield from (value, unquote(value.strip('"')))

    def is_full(self) -> bool:
        """Whether there are more cookies than a browser keeps for a site."""
        return len(self._jar or ()) > _COOKIES_MAX

    def header(self, url: str, configured: str) -> str:
        """The `Cookie` header for `url`: the configured cookies merged with the stored ones."""
        if self._jar is None:
            return configured
        request = _jar_request(url)
        self._jar.add_cookie_header(request)
        stored = [pair.strip() for pair in request.get_header("Cookie", "").split(";")]
        replaced = {pair.partition("=")[0] for pair in stored}
        own = (
            pair.strip() for pair in configured.split(";") if pair.partition("=")[0].strip() not in replaced
        )
        return "; ".join(filter(None, (*own, *stored)))


def _without_idle_attributes(line: str, host: str) -> str:
    """Drop the attributes that have no effect in browsers (RFC 6265, 5.2), but make the jar lose a cookie."""
    pair, *attributes = line.split(";")
    kept = [pair]
    for attribute in attributes:
        name, _, value = (part.strip().lower() for part in attribute.partition("="))
        is_idle_domain = name == "domain" and "." not in value and value in ("", host)
        if not (is_idle_domain or (name == "max-age" and not re.fullmatch("-?[0-9]{1,18}", value))):
            kept.append(attribute)
    return ";".join(kept)


class _JarResponse:
    """The part of a urllib response that CookieJar uses."""

    def __init__(self, line: str) -> None:
        from email.message import Message  # noqa: PLC0415 - as above

        self._head = Message()
        self._head["Set-Cookie"] = line

    def info(self) -> Any:
        return self._head


def _jar_request(url: str) -> Any:
    """A urllib request that only carries the URL to CookieJar."""
    from urllib.request import Request  # noqa: PLC0415 - as above

    return Request(url)  # noqa: S310 - never opened


# ---- Errors


class VerificationError(ssl.SSLCertVerificationError):
    """The certificate of `request`, or with `is_of_proxy` of its proxy, was rejected.

    `verify_code` is UNSPECIFIED for a name mismatch, which libcurl checks itself. Only then does libcurl keep
    the certificate, which is in `seen`.
    """

    request: HttpRequest
    seen: Certificate | None
    is_of_proxy: bool


class HandshakeError(ssl.SSLError):
    """TLS failed for a reason other than verification of the server's certificate."""

    request: HttpRequest | None = None


class HungUpError(ConnectionResetError):
    """The server reset the connection, and no TLS alert was received."""

    request: HttpRequest | None = None


def error_of(code: int, message: str, easy: Easy) -> Exception | None:
    """Translate the result of a transfer into an exception for probes/failures.py; None on success.

    libcurl's messages change between versions, so they are interpreted only where the code is ambiguous.
    """
    response = easy.response
    if code and (response.too_long or code == _E_TOO_LARGE or _HEADER_LIMITS.search(message)):
        return headers_too_large(easy.getinfo(pycurl.RESPONSE_CODE))
    is_closed = code == pycurl.E_RECV_ERROR and _NO_CLOSE_NOTIFY.search(message) and not response.is_untouched
    if code in (0, ENOUGH) or is_closed or (code == pycurl.E_WRITE_ERROR and response.is_full):
        # libcurl reports success if the server closes in the middle of the headers.
        is_usable = response.may_end_by_closing if is_closed else response.has_head
        return None if is_usable else TruncatedError("the response was truncated")
    if code in _LOCAL_ERRORS:
        return LocalError(_LOCAL_ERRORS[code])
    if code == pycurl.E_PEER_FAILED_VERIFICATION:
        return _verification_error(message, easy)
    if code == pycurl.E_COULDNT_CONNECT:
        return _not_connected(easy)
    return _connection_error(code, message, easy) if code in _CONNECTED else _response_error(code, message)


def _not_connected(easy: Easy) -> Exception:
    refusal = easy.getinfo(pycurl.HTTP_CONNECTCODE)
    if refusal:
        return ProtocolError(f"the proxy refused the request: HTTP {refusal}")
    number = easy.getinfo(pycurl.OS_ERRNO)
    if number:
        return OSError(number, os.strerror(number))
    # QUIC reports a closed port without an errno.
    return ConnectionRefusedError() if easy.sockets else _no_socket()


def _no_socket() -> Exception:
    """Find out why no socket could be created; libcurl gives no errno for that."""
    try:
        socket.socket().close()
    except OSError as error:
        return error
    return LocalError("this peer could not open a socket")


def _connection_error(code: int, message: str, easy: Easy) -> Exception:
    """Translate a socket or TLS error on an established connection."""
    if easy.getinfo(pycurl.OS_ERRNO) in _RESETS:
        return HungUpError()
    found = _OPENSSL.search(message)
    if found is not None:
        return _handshake_error(int(found["number"], 16) & _REASON_BITS, found["reason"])
    if code in _HANDSHAKES:
        return _handshake_error(0, message)
    if code == pycurl.E_RECV_ERROR and easy.response.is_untouched:
        return EOFError()  # an empty response over TLS or through a proxy
    return _response_error(code, message)


def _handshake_error(reason: int, message: str) -> HandshakeError:
    """Build the error that the ssl module would have raised."""
    error = HandshakeError(1, message)
    error.reason = _ssl.err_codes_to_names.get((_LIB_SSL, reason)) or message.strip().upper().replace(
        " ", "_"
    )
    return error


def _verification_error(message: str, easy: Easy) -> VerificationError:
    of_proxy = easy.getinfo(pycurl.PROXY_SSL_VERIFYRESULT)
    error = VerificationError(1, message)
    error.is_of_proxy = bool(of_proxy)
    error.verify_code = of_proxy or easy.getinfo(pycurl.SSL_VERIFYRESULT)
    error.verify_message = message.rpartition(": ")[2]
    return error


def client_cert_expired() -> ssl.SSLError:
    """The server's alert that our certificate expired, which libcurl reports as a verification failure."""
    return _handshake_error(_CLIENT_CERT_EXPIRED, "")


def _response_error(code: int, message: str) -> Exception:
    match code:
        case pycurl.E_OPERATION_TIMEDOUT:
            found: Exception = TimeoutError()
        case pycurl.E_COULDNT_RESOLVE_HOST | pycurl.E_COULDNT_RESOLVE_PROXY:
            found = socket.gaierror(socket.EAI_AGAIN, message)
        case pycurl.E_GOT_NOTHING:
            found = EOFError()
        case pycurl.E_PARTIAL_FILE:
            found = TruncatedError("the response was truncated")
        case pycurl.E_UNSUPPORTED_PROTOCOL:
            found = ProtocolError("invalid HTTP response: it has no status line")
        case _ if code == _E_PROXY:
            found = ProtocolError(f"the proxy refused the request: {message}")
        case _:
            found = ProtocolError(f"invalid HTTP response: {message or code}")
    return found
