"""Converts a blackbox_exporter module and one target to the keys of a service."""

from __future__ import annotations

import re
from base64 import b64encode
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import urlsplit

from watchtower.importers.http_differences import OAUTH2_IN_HEADER, REDIRECTS
from watchtower.importers.logic import matching
from watchtower.importers.prometheus.patterns import python_pattern
from watchtower.importers.prometheus.values import authorization, bearer_file, header_values, secret
from watchtower.importers.result import CannotImport
from watchtower.importers.section import Section, key_list
from watchtower.importers.text import operand
from watchtower.importers.variables import MARKER
from watchtower.probes.kinds.http import SYSTEM_CA

_STARTTLS: Final = {
    r"^STARTTLS": "smtp",
    r"^\S+ STARTTLS": "imap",
    r"^STLS": "pop3",
    r"^AUTH TLS": "ftp",
    r"^\x00\x00\x00\x08\x04": "postgres",
    r"xmpp-tls": "xmpp",
}
"""Patterns for the commands in a dialogue, and the protocol that each one indicates."""
_CEL: Final = re.compile(
    r"""body(?P<path>(?:\.\w+|\[\d+\])+)(?:\s*(?P<op>[=!<>]=|[<>])\s*|\.(?P<call>\w+)\()"""
    r"""(?:(?P<quote>['"])(?P<text>[^'"\\]*)(?P=quote)|(?P<plain>true|false|-?\d+(?:\.\d+)?))(?(call)\))"""
)
_CEL_CALLS: Final = {"startsWith": "^{}", "endsWith": "{}$", "contains": "{}"}


@dataclass
class Probe:
    """The keys of a service, and the exporter's checks that it does not perform."""

    target: str
    hostname: str
    keys: dict[str, Any] = field(default_factory=dict)
    expect: list[str] = field(default_factory=list)
    lost: list[str] = field(default_factory=list)


def convert_module(module: Section, target: str, hostname: str) -> Probe:
    """The probe of `target`; `hostname` is the exporter's parameter of that name."""
    probers = {"http": _http, "tcp": _tcp, "icmp": _icmp, "dns": _dns, "grpc": _grpc, "websocket": _websocket}
    prober = module.text("prober")
    if prober not in probers:
        raise CannotImport(f"there is no equivalent of the prober `{prober}`; `exec` can run a program")
    probe, options = Probe(target, hostname), module.section(prober)
    module.ignore(*probers)
    probers[prober](probe, options)
    version = 4 if options.text("preferred_ip_protocol") == "ip4" else 6
    if not options.flag("ip_protocol_fallback", default=True):
        if prober == "http":
            probe.keys["ip"] = version
        else:
            probe.lost.append(f"the probe is not limited to IPv{version}")
    if unread := key_list(module.unread()):
        probe.lost.append(f"no equivalent of {unread}")
    return probe


def _matches(name: str, pattern: str) -> str:
    """A regex condition. Characters that would be parsed as a quote, an `or` or padding are escaped."""
    pattern = python_pattern(pattern) or "^"
    if re.search(r"\\[dDwWbBsS]", pattern) and (pattern.isascii() or "(?i" not in pattern):
        pattern = f"(?a){pattern}"  # In Go these classes have only ASCII.
    if re.fullmatch(r"[^'\",/&|]*", pattern) and not re.search(r"(?i)^\s|\s$|\s(or|and)\b", pattern):
        return matching(name, pattern)
    quoted = re.sub(r"\\.|'", lambda found: r"\x27" if found[0][-1] == "'" else found[0], pattern)
    return f"{name} ~ '{quoted}'"


def _tls(probe: Probe, client: Section) -> Section:
    tls = client.section("tls_config")
    if tls.flag("insecure_skip_verify"):
        probe.keys["verify"] = False
        tls.ignore("ca_file")
    else:
        probe.keys["ca"] = tls.text("ca_file") or None
    probe.keys.update(cert=tls.text("cert_file") or None, key=tls.text("key_file") or None)
    oldest = tls.text("min_version")
    if oldest in {"TLS10", "TLS11"}:
        probe.keys["legacy_tls"] = True
    elif oldest == "TLS13":
        probe.lost.append("TLS 1.2 is accepted too")
    return tls


def _headers(probe: Probe, options: Section, client: Section) -> dict[str, str]:
    headers = {}
    for given in (options.section("headers"), client.section("http_headers")):
        for name in given.content:
            values = header_values(given, name)
            if values:
                headers[name] = values[0]
            if values[1:]:
                probe.lost.append(f"only the first value of the header {name} is sent")
    if token := authorization(client):
        headers["Authorization"] = token
    return headers


def _http(probe: Probe, http: Section) -> None:
    if is_variable := MARKER.fullmatch(probe.target):
        probe.lost.append(f"{probe.target} must begin with http:// or https://")
    url = (
        probe.target if is_variable or re.match(r"(?i)https?://", probe.target) else f"http://{probe.target}"
    )
    if http.flag("enable_http3"):
        url = re.sub(r"(?i)^http:", "https:", url)  # as the exporter does
    probe.keys["url"] = url
    headers = _headers(probe, http, http)
    _host(probe, http, headers)
    if bearer_file(http):
        headers = {name: value for name, value in headers.items() if name.lower() != "authorization"}
    method = http.text("method").upper()
    probe.keys.update(
        method=None if method in {"", "GET"} else method,
        headers=headers or None,
        body=secret(http, "body") or None,
        proxy=http.text("proxy_url") or None,
        auth=_login(probe, http),
    )
    is_followed = http.flag("follow_redirects", default=True)
    probe.keys["follow_redirects"] = not http.flag("no_follow_redirects") and is_followed and REDIRECTS
    http.ignore("skip_resolve_phase_with_proxy", "enable_http2")
    if http.text("compression") not in {"", "identity", "gzip", "deflate"}:
        probe.lost.append("only gzip and deflate are decompressed")
    versions = http.texts("valid_http_versions")
    if http.flag("enable_http3"):
        probe.keys["http_version"] = 3
    elif "HTTP/1.1" not in versions and any(version.startswith("HTTP/2") for version in versions):
        probe.keys["http_version"] = 2
    elif versions and "HTTP/1.1" not in versions:
        probe.lost.append("`valid_http_versions` is not checked")
    _http_conditions(probe, http)


def _host(probe: Probe, http: Section, headers: dict[str, str]) -> None:
    """The header Host becomes the host of the URL, with or without a port as it is written."""
    parts = urlsplit(probe.keys["url"])
    hosts = [headers.pop(name) for name in list(headers) if name.lower() == "host"]
    named = probe.hostname or "".join(hosts[:1])
    host, (login, at, address) = urlsplit(f"//{named}").hostname, parts.netloc.rpartition("@")
    if named and http.text("proxy_url"):
        headers["Host"] = named
    elif named and named != address:
        if not parts.port and urlsplit(f"//{named}").port:
            address += ":443" if parts.scheme == "https" else ":80"
        probe.keys.update(url=parts._replace(netloc=login + at + named).geturl(), address=address)
    if _tls(probe, http).text("server_name") not in {"", host or parts.hostname}:
        probe.lost.append("the certificate must be valid for the host of the URL, not for `server_name`")


def _login(probe: Probe, http: Section) -> dict[str, Any] | None:
    basic, oauth = http.section("basic_auth"), http.section("oauth2")
    if basic.content:
        return {"basic": {"user": secret(basic, "username"), "password": secret(basic, "password")}}
    if path := bearer_file(http):
        return {"bearer_file": path}
    if not oauth.content:
        return None
    keys = {key: secret(oauth, key) for key in ("token_url", "client_id", "client_secret")}
    if scopes := oauth.texts("scopes"):
        keys["scope"] = " ".join(scopes)
    params = oauth.section("endpoint_params")
    keys |= {key: params.text(key) for key in ("scope", "audience", "resource") if params.text(key)}
    # The `tls_config` of the target does not apply to the token request.
    tls = oauth.section("tls_config")
    keys |= {key: tls.text(f"{key}_file") for key in ("ca", "cert", "key") if tls.text(f"{key}_file")}
    if http.section("tls_config").text("ca_file"):
        keys.setdefault("ca", SYSTEM_CA)
    probe.lost.append(OAUTH2_IN_HEADER)
    if params.text("grant_type") not in {"", "client_credentials"}:
        probe.lost.append("the token is requested with the grant type client_credentials")
    return {"oauth2": keys}


def _http_conditions(probe: Probe, http: Section) -> None:
    codes, expect = http.texts("valid_status_codes") or ["2xx"], probe.expect
    expect.append(f"status {'in' if codes[1:] else '=='} {' '.join(codes)}")
    if probe.keys["follow_redirects"] and any(code.startswith("30") for code in codes):
        probe.lost.append(f"more than {REDIRECTS} redirects are a failure, even with a valid status")
    _body_conditions(probe, http)
    for rule in http.sections("fail_if_header_matches"):
        name, pattern = f"header.{rule.text('header').lower()}", rule.text("regexp")
        if not rule.flag("allow_missing"):
            expect.append(f"{name} exists")
        expect.append(f"not {name} exists" if pattern == ".*" else _matches(f"not {name}", pattern))
    for rule in http.sections("fail_if_header_not_matches"):
        name = f"header.{rule.text('header').lower()}"
        missing = f"not {name} exists or " if rule.flag("allow_missing") else ""
        expect.append(missing + _matches(name, rule.text("regexp")))
    if http.flag("fail_if_ssl"):
        expect.append("url ~ ^http://")
    if http.flag("fail_if_not_ssl"):
        expect.append("url ~ ^https://")


def _body_conditions(probe: Probe, http: Section) -> None:
    unwanted = http.texts("fail_if_body_matches_regexp", "fail_if_matches_regexp")
    wanted = http.texts("fail_if_body_not_matches_regexp", "fail_if_not_matches_regexp")
    if unwanted and probe.keys.get("method") == "HEAD":
        probe.lost.append("the forbidden patterns are left out: a response to HEAD has no body")
        unwanted = []
    probe.expect += [_matches("not body", pattern) for pattern in unwanted]
    probe.expect += [_matches("body", pattern) for pattern in wanted]
    if any(re.search(r"(?<!\\)\$|\\z", one) and not one.startswith("(?m)") for one in (*unwanted, *wanted)):
        probe.lost.append("`$` also matches before line breaks at the end of the body")
    if expression := http.text("fail_if_body_json_not_matches_cel"):
        terms = [_cel_term(term.strip()) for term in expression.split("&&")]
        if all(terms):
            probe.expect += terms
        else:
            probe.lost.append(
                "the CEL expression is not checked: only comparisons joined by `&&` are supported"
            )


def _cel_term(term: str) -> str:
    """One comparison of CEL as a condition, or ""."""
    found = _CEL.fullmatch(term)
    if found is None:
        return ""
    name = f"json{found['path']}"
    if found["op"]:
        return f"{name} {found['op']} {found['plain'] or operand(found['text'])}"
    if found["call"] in _CEL_CALLS and found["text"]:
        return _matches(name, _CEL_CALLS[found["call"]].format(re.escape(found["text"])))
    return ""


def _tcp(probe: Probe, tcp: Section) -> None:
    steps = tcp.sections("query_response")
    probe.keys["url"] = f"tcp://{probe.target}"
    sent = "\n".join(step.text("send") for step in steps)
    protocol = next((name for sign, name in _STARTTLS.items() if re.search(f"(?im){sign}", sent)), "")
    if tcp.flag("tls"):
        probe.keys["url"] = f"tls://{probe.target}"
        if steps:
            probe.lost.append("`query_response`: only the handshake and the certificate are checked")
    elif protocol and any(step.flag("starttls") for step in steps):
        is_kind = protocol in {"smtp", "imap"}
        probe.keys.update(
            url=f"{protocol if is_kind else 'tls'}://{probe.target}", starttls=is_kind or protocol
        )
        if any(step.text("expect") for step in steps):
            probe.lost.append(f"the standard {protocol} dialogue replaces the patterns of `query_response`")
    else:
        tcp.ignore("tls_config")
        if lines := _exchange(probe, steps, "banner"):
            data = "".join(f"{line}\n" for line in lines).encode(errors="surrogateescape")
            probe.keys["send"] = data.decode("latin-1").encode("unicode_escape").decode()
        return
    probe.keys["server_name"] = _tls(probe, tcp).text("server_name") or probe.hostname or None


def _exchange(probe: Probe, steps: list[Section], name: str) -> list[str]:
    """Expect the first answer of a dialogue, and return what is sent before it."""
    sent: list[str] = []
    for position, step in enumerate(steps):
        pattern = step.text("expect") or re.escape(step.text("expect_bytes"))
        if pattern:
            if step.text("send") or step.flag("starttls") or steps[position + 1 :]:
                probe.lost.append("`query_response` ends after the first answer")
            if name == "banner" and re.search(r"\(\?\w*s|\\[sDWnrAz]|\[\^|\^\$", pattern):
                probe.lost.append("`expect` is matched against the whole answer, not against each line")
            if name == "banner" and re.search(r"\^|\$", pattern):
                # The exporter matches each line, without its line break.
                pattern = "(?m)" + re.sub(r"(?<!\\)\$$", r"\\r?$", python_pattern(pattern))
            probe.expect.append(_matches(name, pattern))
            return sent
        if step.flag("starttls"):
            break
        sent += step.texts("send")
    if steps:
        probe.lost.append("`query_response` has no equivalent: only the connection is checked")
    return []


def _icmp(probe: Probe, icmp: Section) -> None:
    host = probe.target.strip("[]")
    probe.keys["url"] = f"icmp://[{host}]" if host.count(":") > 1 else f"icmp://{host}"
    size = icmp.text("payload_size")
    if size.isdecimal() and int(size):
        probe.keys["size"] = int(size)


def _dns(probe: Probe, dns: Section) -> None:
    if dns.flag("dns_over_tls") or dns.text("query_class").upper() not in {"", "IN"}:
        raise CannotImport("DNS over TLS and classes other than IN are not supported")
    record = dns.text("query_type").upper()
    if record in {"", "ANY"}:
        record = "A"
        probe.lost.append("the query is for A records, not ANY")
    if dns.text("transport_protocol") == "tcp":
        probe.lost.append("the query is sent over UDP first, not TCP")
    if not dns.flag("recursion_desired", default=True):
        probe.lost.append("the query asks for recursion")
    probe.keys.update(dns=dns.text("query_name"), type=record, servers=[probe.target])
    codes = dns.texts("valid_rcodes") or ["NOERROR"]
    probe.expect.append(f"dns.rcode {'in' if codes[1:] else '=='} {' '.join(codes)}")
    rules = dns.section("validate_answer_rrs")
    refused: set[str] = set()
    for key in ("fail_if_matches_regexp", "fail_if_not_matches_regexp", "fail_if_none_matches_regexp"):
        for pattern in rules.texts(key):
            # The exporter matches whole records. Only an address at the end is certain to be their data.
            found = re.fullmatch(r"(?:[^|]*(?:\.\*|\t|\\t|\\s[+*]?))?((?:\d+\\?\.){3}\d+)\$?", pattern)
            address = found[1].replace("\\", "") if found and record == "A" else ""
            if not address or address in refused:
                why = "contradicts another rule" if address else "is a pattern for whole records"
                probe.lost.append(f"`{key}` {why} and is not checked")
                continue
            if key == "fail_if_matches_regexp":
                refused.add(address)
                anchor = "$" if pattern.endswith("$") else ""
                probe.expect.append(_matches("not answers", re.escape(address) + anchor))
            else:
                probe.expect.append(f"answers {'contains' if 'none' in key else 'in'} {address}")
            if found and pattern[: found.start(1)] not in {"", ".*"}:
                probe.lost.append(f"only the address in `{key}` is checked")


def _grpc(probe: Probe, grpc: Section) -> None:
    is_tls, address = grpc.flag("tls"), probe.target.split("://")[-1].rstrip("/")
    if not is_tls and not re.search(r":\d+$", address):
        address += ":80"
    probe.keys["url"] = f"{'grpcs' if is_tls else 'grpc'}://{address}/{grpc.text('service')}".rstrip("/")
    if is_tls:
        probe.keys["server_name"] = _tls(probe, grpc).text("server_name") or None


def _websocket(probe: Probe, websocket: Section) -> None:
    probe.keys["url"] = probe.target if "://" in probe.target else f"ws://{probe.target}"
    client = websocket.section("http_config")
    headers, basic = _headers(probe, websocket, client), client.section("basic_auth")
    if basic.content:
        login = (secret(basic, "username"), secret(basic, "password"))
        if any(MARKER.search(part) for part in login):
            raise CannotImport("its login is in a file or variable; write it into the URL with `${...}`")
        headers["Authorization"] = "Basic " + b64encode(":".join(login).encode()).decode()
    if probe.target.startswith("wss:"):
        _tls(probe, client)
    sent = _exchange(probe, websocket.sections("query_response"), "message")
    if sent[1:]:
        probe.expect.clear()
        probe.lost.append("only the first message is sent, and any answer is accepted")
    probe.keys.update(headers=headers or None, send=sent[0] if sent else None)
