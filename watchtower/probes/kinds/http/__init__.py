"""HTTP and HTTPS: the target and its keys.

The probe is in probe.py, because it needs libcurl.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Final, Self
from urllib.parse import unquote, urlsplit

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.addresses import checked_host, parse_endpoint, parse_http_url, split_url
from watchtower.core.keys import InvalidValue, Key, MapOf, Section, Value
from watchtower.core.model import Opinion
from watchtower.core.probing.conditions import Clause
from watchtower.core.probing.health import component_name
from watchtower.core.secret import Secret
from watchtower.core.targets import Conflict, Keys, PemFiles, Trusting, url_endpoint
from watchtower.core.values import (
    DNS_SERVER,
    HEADER_VALUE,
    PEM_FILE,
    count,
    duration,
    line,
    one_of,
    parse_flag,
    read_file,
    read_header_name,
)
from watchtower.probes.kind import BODY, CERTIFICATE, IP, JSON, REACHABLE, STATUS, Field, ProbeKind, times
from watchtower.probes.kinds.http.steps import Step, names_in

HEADERS: Final = MapOf(HEADER_VALUE, 50, check_name=read_header_name)
Headers = Annotated[tuple[tuple[str, Secret], ...], Key(HEADERS, "request headers; values are never shown")]
METHOD: Final = one_of("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")

_PROXIES: Final = {"http": "http", "https": "https", "socks5": "socks5h", "socks5h": "socks5h"}
"""Proxy schemes and their names in libcurl. The proxy always resolves host names."""
_FEATURES: Final = {"2": 1 << 16, "3": 1 << 25}
"""CURL_VERSION_HTTP2 and CURL_VERSION_HTTP3."""
_PUBLIC_HEADERS: Final = frozenset(
    (
        "accept", "accept-charset", "accept-encoding", "accept-language", "access-control-request-headers",
        "access-control-request-method", "cache-control", "connection", "content-encoding",
        "content-language", "content-type", "host", "origin", "pragma", "range", "sec-fetch-dest",
        "sec-fetch-mode", "sec-fetch-site", "te", "upgrade", "user-agent", "x-forwarded-for",
        "x-forwarded-host", "x-forwarded-prefix", "x-forwarded-proto", "x-forwarded-scheme",
        "x-forwarded-server", "x-http-method-override", "x-original-host", "x-real-ip", "x-requested-with",
    )
)  # fmt: skip
"""Their values are not masked in results, where the same names, addresses and words occur."""
_PUBLIC_PARTS: Final = {
    "forwarded": re.compile(r"\b(?:for|host|proto)=[^;,]*", re.IGNORECASE),
    "referer": re.compile(r"^https?://[^?#@]*$", re.IGNORECASE),
}
"""Other values of these headers can be passwords: S3 accepts one in Referer, and Sanic in Forwarded."""
_HEADER: Final = re.compile(r"header\.[A-Za-z0-9!#$%&'*+.^_`|-]{1,80}")
_HEALTH_STATES: Final = "[`up`, `degraded`, `down`, `unknown`](health-endpoints.md#conditions)"
_WITH_USER: Final = ("basic", "digest")
_PASSWORD: Final = Key(HEADER_VALUE, "never shown", name="password", required=True, secret=True)
NO_BODY: Final = "a response to HEAD has no body"
SYSTEM_CA: Final = "system"
SERVER_ERRORS: Final = range(500, 600)


class OAuth2(Struct, frozen=True, kw_only=True):
    """Client credentials (RFC 6749, 4.4)."""

    token_url: Annotated[
        str,
        Key(
            Value(read_token_url, "http(s) URL"),
            "where to get a token with client credentials ([how](probes.md#http))",
        ),
    ]
    client_id: Annotated[str, Key(line(), "client identifier", secret=True)]
    client_secret: Annotated[
        Secret | None, Key(HEADER_VALUE, "never shown; required unless the method is `tls_client_auth`")
    ] = None
    scope: Annotated[str, Key(line(), "scope to request")] = ""
    audience: Annotated[str, Key(line(), "API that the token is for, as Auth0 requires it")] = ""
    resource: Annotated[str, Key(line(), "URI of the API that the token is for (RFC 8707)")] = ""
    auth_method: Annotated[
        str,
        Key(
            one_of("client_secret_basic", "client_secret_post", "tls_client_auth"),
            "whether the secret is sent in a header or in the body, or `cert` takes its place (RFC 8705)",
        ),
    ] = "client_secret_basic"
    ca: Annotated[
        str,
        Key(
            OTHER_CA,
            "PEM file with the authorities to trust for `token_url`",
            unset="the service's",
            secret=True,
        ),
    ] = ""
    cert: Annotated[
        str,
        Key(
            PEM_FILE,
            "PEM file with the client certificate for `token_url`",
            unset="the service's if the origin is the same",
            secret=True,
        ),
    ] = ""
    key: Annotated[
        str, Key(PEM_FILE, "private key of that certificate", unset="the one in `cert`", secret=True)
    ] = ""

    def conflicts(self) -> Iterator[tuple[str, str]]:
        """What is wrong with the keys of a `token_client`, each with its fix."""
        if self.key and not self.cert:
            yield "a key without its certificate", "add `cert:` beside it"
        if self.cert and not self.token_url.startswith("https:"):
            yield "`cert` needs TLS, which `token_url` does not use", "write https://"
        if self.auth_method != "tls_client_auth":
            if self.client_secret is None:
                yield "`client_secret` is missing", "add it, or `auth_method: tls_client_auth` and `cert`"
        elif self.client_secret is not None:
            yield "`tls_client_auth` sends no secret", "remove `client_secret`, or choose another method"
        elif not self.cert:
            yield "`tls_client_auth` needs a client certificate", "add `cert:` beside it"


# Each probe looks its target up in several caches, and it has many fields.
class HttpTarget(Trusting, frozen=True, kw_only=True, tag="http", cache_hash=True):
    """A request to an http:// or https:// URL. Port 0 in `address` means the port of the URL."""

    url: str
    method: Annotated[str, Key(METHOD, "request method")] = "GET"
    headers: Headers = ()
    body: Annotated[str, Key(Value(read_body, "text, up to 64 KiB"), "request body", secret=True)] = ""
    follow_redirects: Annotated[
        int, Key(REDIRECT_COUNT, "how many redirects to follow; `true` is 5, `false` is 0")
    ] = 5
    before: tuple[Step, ...] = ()
    login_reuse_s: Annotated[float, Key(duration(0, 86_400), "how long the login of `before` is reused")] = (
        300.0
    )
    login_retry_s: Annotated[float, Key(duration(1, 86_400), "longest pause after a refusal")] = 600.0
    login_page: Annotated[
        str,
        Key(
            one_of("up", "unknown"),
            "result at [another host's login](probes.md#logins)",
            unset="`unknown` if synced, else up, but saying that only a login was seen",
        ),
    ] = ""
    connection: Annotated[
        str,
        Key(
            one_of("fresh", "reuse"),
            "`fresh`: every probe opens a new connection; `reuse`: one in ten does, and those that "
            "[need the certificate](probes.md#certificates)",
        ),
    ] = "fresh"
    oauth2: OAuth2 | None = None
    bearer_file: str = ""
    digest: tuple[str, Secret] | None = None
    proxy: Proxy = None
    address: Annotated[
        tuple[str, int],
        Key(
            Value(read_address, "host or host:port"),
            "connect to this address instead; Host, SNI and the certificate stay those of the URL",
            unset="the URL's",
        ),
    ] = ("", 0)
    ip: Annotated[str, Key(one_of("4", "6"), "IP version to use", unset="either")] = ""
    resolver: Annotated[str, Key(DNS_SERVER, "DNS server to use", unset="the system's")] = ""
    http_version: Annotated[
        str,
        Key(
            one_of("1.1", "2", "3"),
            "version that the server must speak; 2 over http:// is without an upgrade",
        ),
    ] = "1.1"
    hidden: tuple[Secret, ...] = ()

    def with_keys(self, keys: Keys) -> Self:
        """Apply the keys. Basic and bearer authentication become a header."""
        fields = dict(keys)
        auth, headers = fields.pop("auth", {}), list(self.headers)
        if "bearer" in auth:
            headers.append(("Authorization", Secret(f"Bearer {auth['bearer'].reveal()}")))
        elif "basic" in auth:
            user, password = auth["basic"]
            encoded = base64.b64encode(f"{user}:{password.reveal()}".encode()).decode()
            headers.append(("Authorization", Secret(f"Basic {encoded}")))
        fields["headers"] = (*headers, *keys.get("headers", ()))
        return replace(
            self,
            digest=auth.get("digest"),
            oauth2=auth.get("oauth2"),
            bearer_file=auth.get("bearer_file", ""),
            **fields,
        )

    def conflicts(self, keys: Keys) -> Iterator[Conflict]:
        """Report multiple sources of credentials, and keys that do not work with a proxy or HTTP/3."""
        methods, headers = list(keys.get("auth", ())), list(authorization_conflicts(keys))
        if "auth" in keys and not methods:
            yield (
                "auth",
                "the authentication method is missing",
                "write basic, digest, bearer, bearer_file or oauth2 below it",
            )
        if len(methods) > 1:
            yield f"auth.{methods[1]}", "only one authentication method is possible", "keep one"
        if methods and (self.headers or headers):
            other = "the user info in the URL" if self.headers else "a header"
            yield f"auth.{methods[0]}", f"{other} and this both set Authorization", "keep one of the two"
        elif self.headers:
            yield from headers[:1]
        yield from super().conflicts(keys)
        if "oauth2" in methods and (client := self.with_keys(keys).token_client()):
            yield from (("auth.oauth2", what, fix) for what, fix in client.conflicts())
        if "address" in keys and "proxy" in keys:
            yield "address", "`address` cannot be combined with `proxy`", "remove one of the two"
        if keys.get("http_version") == "3" and not self.uses_tls():
            yield "http_version", "HTTP/3 is always over TLS", "write https://"
        if keys.get("http_version") == "3" and "proxy" in keys:
            yield "http_version", "HTTP/3 does not work through a proxy", "remove one of the two"
        yield from self._step_conflicts(keys)

    def _step_conflicts(self, keys: Keys) -> Iterator[Conflict]:
        if "before" not in keys:
            for name in ("login_reuse", "login_retry"):
                if f"{name}_s" in keys:
                    yield name, "this key needs `before`", "add the steps of the login, or remove the key"
            return
        auth = keys.get("auth", {})
        texts = {"url": self.url, "body": keys.get("body", "")}
        texts |= {f"headers.{name}": value.reveal() for name, value in keys.get("headers", ())}
        if "bearer" in auth:
            texts["auth.bearer"] = auth["bearer"].reveal()
        yield from placeholder_conflicts(texts, keys["before"])
        logins = {f"auth.{how}": (auth[how][0], auth[how][1].reveal()) for how in auth.keys() & _WITH_USER}
        for key, parts in (logins | {"url": tuple(header_secrets(self.headers))}).items():
            if any(map(names_in, parts)):
                yield key, "a kept value cannot be a user or a password", "put it into a header"

    def endpoint(self) -> tuple[str, int] | None:
        """The host and port to connect to. `address` overrides the URL."""
        of_url, (host, port) = url_endpoint(self.url), self.address
        return (host, port or of_url[1]) if host and of_url else of_url

    def secrets(self) -> Iterator[str]:
        """Header values, the client secret, and the passwords for digest authentication and the proxy."""
        yield from header_secrets(self.headers)
        if self.digest is not None:
            yield self.digest[1].reveal()
        if self.oauth2 is not None and self.oauth2.client_secret is not None:
            yield self.oauth2.client_secret.reveal()
        yield proxy_password(self.proxy)

    def token_client(self) -> OAuth2 | None:
        """`oauth2` with the files that its requests use. An empty `ca` stands for the system's authorities.

        The service's `ca` is not widened, because it decides who can receive the client secret. Its `cert`
        goes to no other origin.
        """
        client = self.oauth2
        if client is None:
            return None
        is_own = self.uses_tls() and client.token_url.startswith("https:")
        if (
            is_own
            and not (client.cert or client.key)
            and url_endpoint(client.token_url) == url_endpoint(self.url)
        ):
            client = replace(client, cert=self.cert, key=self.key)
        return replace(client, ca="" if client.ca == SYSTEM_CA else client.ca or self.ca)

    def pem_files(self) -> Iterator[PemFiles]:
        """The files for the service, and those for its token endpoint and its steps."""
        yield from super().pem_files()
        if (client := self.oauth2) is not None:
            yield PemFiles(
                ("auth", "oauth2"), "" if client.ca == SYSTEM_CA else client.ca, client.cert, client.key
            )
        for index, step in enumerate(self.before):
            if step.ca not in ("", SYSTEM_CA):
                yield PemFiles(("before", index), step.ca, "", "")

    def shared_login(self) -> str:
        """The URL of the first step, without its query."""
        return self.before[0].url.partition("?")[0] if self.before else ""

    def token_file(self) -> str:
        """The value of `auth.bearer_file`."""
        return self.bearer_file

    def uses_tls(self) -> bool:
        """Whether the scheme is https."""
        return self.url.startswith("https:")

    def is_proxied(self) -> bool:
        """Whether `proxy` is set."""
        return self.proxy is not None

    def is_resolved_elsewhere(self) -> bool:
        """Whether the proxy or the configured `resolver` resolves the host."""
        return self.proxy is not None or bool(self.resolver)

    def unsupported(self) -> tuple[str, str] | None:
        """The error and its fix if libcurl was built without the configured HTTP version."""
        if self.http_version not in _FEATURES:
            return None
        import pycurl  # noqa: PLC0415 - six megabytes, which a peer with workers needs only for this

        if pycurl.version_info()[4] & _FEATURES[self.http_version]:
            return None
        return (
            f"the libcurl of this installation does not speak HTTP/{self.http_version}",
            "install pycurl from its wheel, or choose another `http_version`",
        )


def reads_body(clause: Clause) -> bool:
    """Whether the clause tests the body of the response."""
    return clause.field == "body" or clause.field.startswith(("json", "health"))


def placeholder_conflicts(texts: Mapping[str, str], earlier: Sequence[Step]) -> Iterator[Conflict]:
    """The keys in `texts` that use a value which no `earlier` step keeps, or use one as the host."""
    kept = sorted({name for step in earlier for name, _ in step.keep})
    fix = f"the kept values are: {', '.join(kept)}" if kept else "add `keep:` to an earlier step"
    for key, text in texts.items():
        if names_in(text).difference(kept):
            yield key, "no earlier step keeps the value in {{}}", fix
        elif key.lower() == "headers.host" and names_in(text):
            yield key, "a kept value cannot be a host", "write the name"


def authorization_conflicts(keys: Keys) -> Iterator[Conflict]:
    """The headers that cannot be set when the URL has user info."""
    what = "the user info in the URL and this header both set Authorization"
    for name, _ in keys.get("headers", ()):
        if name.lower() == "authorization":
            yield f"headers.{name}", what, "keep one of the two"


def header_secrets(headers: Headers) -> Iterator[str]:
    """The secret parts of request headers."""
    for name, value in headers:
        if name.lower() not in _PUBLIC_HEADERS:
            yield from _secret_parts(name, value.reveal())


def _secret_parts(name: str, value: str) -> Iterator[str]:
    """The secrets in one header: its value, the password of basic authentication, or the cookie values."""
    if name.lower() == "cookie":
        yield from (pair.partition("=")[2] for pair in value.split(";"))
        return
    if public := _PUBLIC_PARTS.get(name.lower()):
        yield public.sub("", value)
        return
    scheme, _, rest = value.partition(" ")
    yield rest if rest and scheme.lower() in ("basic", "bearer") else value
    if scheme.lower() == "basic":
        with contextlib.suppress(binascii.Error):
            yield base64.b64decode(rest).decode("utf-8", "replace").partition(":")[2]


def parse_http_target(text: str) -> HttpTarget:
    """Parse an http(s) URL; user info becomes an Authorization header."""
    url, credentials = parse_http_url(text)
    headers = (("Authorization", credentials),) if credentials is not None else ()
    return HttpTarget(url=url, headers=headers)


def read_body(text: str) -> str:
    """A request body."""
    if len(text) > 65_536:
        raise InvalidValue("too long", "at most 64 KiB")
    return text


def read_redirects(text: str) -> int:
    """How many redirects are followed."""
    if text.lower() in {"true", "false"}:
        return 5 if parse_flag(text) else 0
    return int(count(0, 20).convert(text))


def read_user(text: str) -> str:
    """A user of basic authentication."""
    if not text or ":" in text or not text.isprintable() or len(text) > 200:
        raise InvalidValue("not a valid user name", "at most 200 characters, without a colon")
    return text


def read_token_url(text: str) -> str:
    """The URL of an OAuth2 token endpoint."""
    url, credentials = parse_http_url(text)
    if credentials is not None:
        raise InvalidValue("user info is not allowed in this URL", "write `client_id:` and `client_secret:`")
    return url


def read_token_ca(text: str) -> str:
    """The authorities of a token endpoint or a step."""
    try:
        return text if text == SYSTEM_CA else read_file(text)
    except InvalidValue as error:
        raise InvalidValue(error.what, f"name a PEM file, or write {SYSTEM_CA}") from None


REDIRECT_COUNT: Final = Value(read_redirects, "0 to 20, or true, false")
OTHER_CA: Final = Value(read_token_ca, f"absolute path, or {SYSTEM_CA}")


def read_proxy(text: str) -> Secret:
    """The URL of a proxy, as libcurl takes it."""
    parts = split_url(text)
    if parts.scheme not in _PROXIES:
        raise InvalidValue(
            "unsupported proxy scheme", f"one of {' '.join(_PROXIES)}, as in http://proxy.example.com:3128"
        )
    checked_host(parts)
    if parts.port is None:
        raise InvalidValue("the port is missing", "write it like http://proxy.example.com:3128")
    if parts.path not in {"", "/"} or parts.query or parts.fragment:
        raise InvalidValue("expected only a host and a port", "write it like http://proxy.example.com:3128")
    return Secret(f"{_PROXIES[parts.scheme]}://{parts.netloc}")


Proxy = Annotated[
    Secret | None,
    Key(
        Value(read_proxy, "http, https or socks5 URL with a port"),
        "proxy to use; it also resolves the names; user info is never shown",
    ),
]


def proxy_password(proxy: Secret | None) -> str:
    """The password in the URL of a proxy, or ""."""
    return unquote(urlsplit(proxy.reveal()).password or "") if proxy is not None else ""


def read_address(text: str) -> tuple[str, int]:
    """Host and port to connect to; the port is 0 when the URL's is meant."""
    if not text or re.search(r"[/@]", text):
        raise InvalidValue(
            "not a valid address", "write host or host:port; IPv6 with a port goes in brackets"
        )
    if text.count(":") > 1 and not text.startswith("["):
        text = f"[{text}]"
    return parse_endpoint(text, default_port=0)


def _read_header_field(name: str) -> str:
    if not _HEADER.fullmatch(name):
        raise InvalidValue("not a valid header", "write it like header.content-type")
    return name.lower()


def _read_component_field(field: str) -> str:
    if not component_name(field):
        raise InvalidValue("not a valid component", 'write it like health.redis or health["disk space"]')
    return field


def _read_health_state(text: str) -> str:
    word = text.strip("\"'").lower()
    if word not in tuple(Opinion):
        raise InvalidValue(
            "unknown state", "one of up degraded down unknown, whatever words the service uses"
        )
    return word


def _read_token_path(text: str) -> str:
    try:
        return read_file(text)
    except InvalidValue as error:
        raise InvalidValue(error.what, "name the file, as in /run/secrets/token, without ${file:}") from None


def _credentials(doc: str) -> Section:
    user = Key(Value(read_user, "text, without a colon"), doc, name="user", required=True, secret=True)
    return Section(None, user, _PASSWORD, build=lambda user, password: (user, password))


_AUTH: Final = Section(
    None,
    Key(_credentials("user name for basic authentication"), name="basic"),
    Key(
        _credentials("user name for digest authentication, which cameras and other devices use"),
        name="digest",
    ),
    Key(HEADER_VALUE, "bearer token; never shown", name="bearer", secret=True),
    Key(
        Value(_read_token_path, "absolute path"),
        "file with a bearer token, [read for each probe](probes.md#token-files)",
        name="bearer_file",
        secret=True,
    ),
    Key(Section(OAuth2), name="oauth2"),
)

KIND: Final = ProbeKind(
    target=HttpTarget,
    probe=f"{__name__}.probe",
    schemes=("http", "https"),
    parse_url=parse_http_target,
    keys=(Key(_AUTH, name="auth"),),
    fields=(
        STATUS,
        *times("dns", "connect", "tls", "first_byte", "transfer"),
        BODY,
        JSON,
        Field("health", "enum", _HEALTH_STATES, _read_health_state),
        Field("health.<name>", "enum", _HEALTH_STATES, _read_health_state, _read_component_field),
        Field("header.<name>", "loose", "text, number", read_name=_read_header_field),
        Field("url", "text", "the URL after all redirects"),
        Field("redirects", "number", "number of redirects followed"),
        *CERTIFICATE,
        IP,
        REACHABLE,
    ),
    cost_ms=0.25,
    tls_cost=("https", 0.81),
    syntax=("http://host/path", "https://host/path"),
    succeeds="status 2xx or 3xx, a valid certificate, and no health document that says down",
    article="an",
)
