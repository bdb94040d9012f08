"""Turns a Gatus endpoint into the keys of a service: its target, client and conditions."""

from __future__ import annotations

import json
import math
import re
from typing import Any, Final

from watchtower.importers.foreign_yaml import mapping
from watchtower.importers.gatus.conditions import Inverted, may_be_unreachable, status_lines, translate
from watchtower.importers.gatus.source import GatusSection
from watchtower.importers.http_differences import OAUTH2_IN_HEADER, REDIRECTS
from watchtower.importers.logic import UNREACHABLE
from watchtower.importers.result import CannotImport
from watchtower.importers.variables import MARKER
from watchtower.probes.kinds.domain import registered_domain

_KINDS: Final = {"https": "http", "wss": "ws", "grpcs": "grpc", "starttls": "smtp"} | {
    kind: kind for kind in ("http", "ws", "grpc", "tcp", "udp", "tls", "icmp", "ssh")
}
_INTERVAL_S: Final = 60
_TIMEOUT_S: Final = 10
_LOCAL: Final = re.compile(r"\w+://(?:localhost|127\.0\.0\.1|\[::1\])(?:[:/]|$)")


class Endpoint:
    """The conversion of one endpoint. `lost`, `changes` and `notes` are for the report."""

    def __init__(self, source: GatusSection) -> None:
        self._source = source
        self._client = source.section("client")
        self.settings: dict[str, Any] = {}
        self.domain: dict[str, Any] = {}
        """The target and conditions of a second service, for `[DOMAIN_EXPIRATION]`."""
        self.is_only_domain = False
        self.interval_s: float = _INTERVAL_S
        self.is_hidden = False
        self.is_http = False
        self.lost: list[str] = []
        self.changes: list[str] = []
        self.notes: list[str] = []

    def convert_external(self) -> None:
        """Convert an endpoint that pushes its results to a heartbeat."""
        self._source.take("token")
        if period_s := self._source.section("heartbeat").seconds("interval"):
            # Gatus looks once in each period, so on average it notices a missing ping half a period late.
            self.settings |= {"heartbeat": period_s, "grace": math.ceil(period_s / 2)}
            self.notes.append("a ping may be late by half the period, as on average in Gatus: see `grace`")
        else:
            self.settings["heartbeat"] = "366d"
            self.notes.append(
                "it has no heartbeat interval: it is down when it fails, or after 366d without a ping"
            )

    def convert_probed(self) -> None:
        """Convert a probed endpoint. Raises CannotImport if there is no equivalent service."""
        if self._client.take("tunnel"):
            raise CannotImport(
                "SSH tunnels are not supported; run `ssh -D` on each peer and set `proxy: socks5://...`"
            )
        if self._client.take("identity-aware-proxy"):
            raise CannotImport("the login to Google's Identity-Aware Proxy is not supported")
        kind = self._target()
        self.is_http = kind == "http"
        self._timing()
        if kind in ("http", "ws", "grpc", "tls", "smtp"):
            self._tls()
        if kind in ("http", "ws"):
            headers = self._source.section("headers")
            self.settings["headers"] = {name: headers.text(name).strip() for name in headers.content}
        if kind == "http":
            self._request()
            self._connection()
        elif kind == "ws":
            self.settings["send"] = self._body()
        elif kind in ("tcp", "udp"):
            self.settings["send"] = self._body().translate(
                {92: r"\\", 10: r"\n", 13: r"\r", 9: r"\t", 0: r"\0"}
            )
        elif kind == "ssh" and any(mapping(self._source.take("ssh")).values()):
            self._source.take("body")
            self.lost.append("the SSH login, the command and its exit status: only the greeting is read")
        self._conditions(kind)
        ui = self._source.section("ui")
        if hidden := [key for key in ui.content if key.startswith("hide-") and ui.flag(key)]:
            self.is_hidden = True
            self.lost.append(f"`ui` ({', '.join(hidden)}): only status pages hide addresses and errors")

    def _target(self) -> str:
        url = self._source.required("url")
        if (dns := self._source.section("dns")).content:
            name, record = dns.required("query-name"), dns.required("query-type")
            self.settings |= {"dns": name, "type": record, "servers": [url]}
            return "dns"
        scheme, _, rest = url.partition("://")
        if MARKER.match(scheme):
            self.notes.append("its URL begins with a variable and is assumed to be HTTP")
            scheme = "https"
        if scheme == "sctp":
            raise CannotImport("there is no probe for SCTP; a program in `exec:` can check it")
        if scheme == "udp" and not self._source.text("body"):
            raise CannotImport(
                "without a body Gatus sends nothing, and is up even if nothing listens; "
                "add a udp:// service with a `send` that the server answers"
            )
        if scheme not in _KINDS:
            raise CannotImport("its URL has no known scheme")
        if _LOCAL.match(url):
            self.notes.append("localhost is a different machine on each peer")
        self.settings["url"] = url.replace(" ", "%20")
        if scheme == "starttls":
            self.settings |= {"url": f"smtp://{rest}", "starttls": True}
        elif scheme == "icmp" and rest.count(":") > 1 and "[" not in rest:
            self.settings["url"] = f"icmp://[{rest}]"
        return _KINDS[scheme]

    def _timing(self) -> None:
        if MARKER.search(interval := self._source.text("interval")):
            self.notes.append("its interval is a variable: the times of its alerts assume 1m")
            self.settings["interval"] = interval
        else:
            self.settings["interval"] = self.interval_s = self._source.seconds("interval") or _INTERVAL_S
        if MARKER.search(timeout := self._client.text("timeout")):
            self.settings["timeout"] = timeout
        else:
            self.settings["timeout"] = self._client.seconds("timeout") or _TIMEOUT_S

    def _tls(self) -> None:
        is_insecure = self._client.flag("insecure") | self._source.flag("insecure")
        if self.settings["url"].startswith(("ws://", "grpc://")):
            return
        if is_insecure:
            self.settings["verify"] = False
        tls = self._client.section("tls")
        tls.take("renegotiation")  # Go must be told to allow it
        for key, name in (("cert", "certificate-file"), ("key", "private-key-file")):
            path = tls.text(name)
            if path and not path.startswith("/") and not MARKER.match(path):
                path = "/" + path.removeprefix("./")
                self.notes.append(f"`{key}` must be an absolute path: check {path}")
            self.settings[key] = path

    def _body(self) -> str:
        body = self._source.text("body")
        for key in ("name", "group", "url"):
            body = body.replace(f"[ENDPOINT_{key.upper()}]", self._source.text(key))
        if match := re.search(r"\[(?:RANDOM_STRING_\d+|LOCAL_ADDRESS)\]", body):
            self.lost.append(f"{match[0]} in the body is sent literally")
        return body

    def _request(self) -> None:
        body, headers = self._body(), self.settings["headers"]
        if self._source.flag("graphql"):
            body = json.dumps({"query": body}, ensure_ascii=False)
            if "content-type" not in map(str.lower, headers):
                headers["Content-Type"] = "application/json"
        method = self._source.text("method")
        self.settings |= {"method": "" if method == "GET" else method, "body": body}
        if (oauth2 := self._client.section("oauth2")).content:
            login = {
                key.replace("-", "_"): oauth2.required(key)
                for key in ("token-url", "client-id", "client-secret")
            }
            if scope := " ".join(oauth2.texts("scopes")):
                login["scope"] = scope
            if not login["token_url"].startswith("http:"):  # Gatus requests the token with the same client
                login |= {key: self.settings[key] for key in ("cert", "key") if self.settings.get(key)}
            self.settings["auth"] = {"oauth2": login}
            self.notes.append(OAUTH2_IN_HEADER)

    def _connection(self) -> None:
        self.settings["follow_redirects"] = not self._client.flag("ignore-redirect") and REDIRECTS
        if proxy := self._client.text("proxy-url"):
            self.settings["proxy"] = proxy
            return
        protocol, _, resolver = self._client.text("dns-resolver").rpartition("://")
        if protocol == "tcp":
            self.notes.append("its resolver is queried over UDP first, not TCP")
        elif not protocol and MARKER.match(resolver):
            self.notes.append(f"{resolver} must be host:port, without tcp:// or udp://")
        self.settings |= {"resolver": resolver, "ip": {"ip4": 4, "ip6": 6}.get(self._client.text("network"))}

    def _conditions(self, kind: str) -> None:
        written = self._source.texts("conditions")
        of_domain = [one for one in written if "[DOMAIN_EXPIRATION]" in one.upper()]
        conditions = [one for one in written if one not in of_domain]
        if of_domain:
            self._domain(of_domain)
            self.is_only_domain = not conditions
        if self.is_only_domain:
            if not self.domain:
                raise CannotImport(self.lost[-1])
            self.notes.append("its interval, timeout and thresholds are the defaults of a `domain` service")
        else:
            self._expect(conditions, kind)

    def _expect(self, conditions: list[str], kind: str) -> None:
        lost_before = len(self.lost)
        try:
            lines = self._translated(conditions, kind)
            lines += status_lines(conditions, kind, is_complete=len(self.lost) == lost_before)
        except Inverted:
            if kind == "dns":
                raise CannotImport("it expects no answer, but a silent DNS server is always down") from None
            if kind == "udp":
                raise CannotImport(
                    "it expects no answer, but silence does not show that a UDP port is closed"
                ) from None
            if conditions[1:]:
                self.lost.append("it must be unreachable, so its other conditions are left out")
            lines = [UNREACHABLE]
        else:
            if kind == "http" and may_be_unreachable(conditions):
                lines = [f"{UNREACHABLE} or {one}" for one in lines]
        if any(re.search(r"(?i)\[BODY\][.\[]", one) for one in conditions) and kind != "grpc":
            self.notes.append("a path through a list needs an index or `[*]`; Gatus stopped at the list")
        if not lines and kind in ("http", "dns", "grpc"):
            wanted = {"http": "status 2xx or 3xx", "dns": "an answer", "grpc": "SERVING"}[kind]
            self.notes.append(f"without a condition it expects {wanted}")
        self.settings["expect"] = list(dict.fromkeys(lines))

    def _domain(self, conditions: list[str]) -> None:
        host = self.settings.get("dns") or re.sub(
            r"^\w+://(?:[^/?#]*@)?|(?::\d+)?(?:[/?#].*)?$", "", self.settings["url"]
        )
        has_variable = MARKER.search(host) and not MARKER.match(self.settings.get("url", ""))
        if name := host if has_variable else registered_domain(host):
            self.domain = {
                "domain": name,
                "expect": self._translated(conditions, "domain"),
                "proxy": self.settings.get("proxy"),
            }
        else:
            self.lost.append(
                "`[DOMAIN_EXPIRATION]`: its URL contains no domain; add a service with `domain:`"
            )

    def _translated(self, conditions: list[str], kind: str) -> list[str]:
        lines = []
        for condition in conditions:
            remarks: list[str] = []
            try:
                lines += translate(condition, kind, remarks)
            except CannotImport as error:
                self.lost.append(f"`{condition[:100]}` is not checked: {error}")
            else:
                self.lost += (f"`{condition[:100]}`: {one}" for one in remarks)
        return lines
