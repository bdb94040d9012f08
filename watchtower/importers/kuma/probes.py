"""Converts each type of Uptime Kuma monitor to the probe settings of one or more services."""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from contextlib import suppress
from importlib.util import find_spec
from typing import Any, Final
from urllib.parse import parse_qsl, quote, urlencode, urlsplit

from watchtower.config.loader import service_from_url
from watchtower.errors import ConfigError
from watchtower.importers.http_differences import REDIRECTS
from watchtower.importers.kuma import conditions
from watchtower.importers.kuma.database import Database, Row
from watchtower.importers.limits import DURATIONS_S, TIMEOUT_S, changed
from watchtower.importers.logic import UNREACHABLE, either, negated
from watchtower.importers.result import CannotImport
from watchtower.importers.text import host_port, slug, user_info
from watchtower.probes.kinds.mqtt import ANY_MESSAGE

Probe = dict[str, Any]

_CONTENT_TYPES: Final = {"xml": "text/xml; charset=utf-8", "form": "application/x-www-form-urlencoded"}
_ACCEPT: Final = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"
"""Kuma's header without its image types. Some servers have a page only for those who ask for HTML."""
_OPTIONS_MAX: Final = 30
_FILES: Final = "the connection string names certificate files; copy them to each peer"
WAIT_SHARE: Final = 0.8
"""The share of the interval that Kuma waits by default."""
_FORM_TIMEOUT_S: Final = 48
_NTP_REQUEST: Final = r"\x1b" + r"\0" * 47
_STRATUM_LIMIT, _UNSYNCHRONIZED = 5, 16
_VALVE_QUERY: Final = r"\xff\xff\xff\xffTSource Engine Query\0"
_VALVE_GAMES: Final = (
    "abioticfactor", "arkse", "arma3", "armareforger", "ase", "ats", "avorion", "barotrauma", "conanexiles",
    "corekeeper", "counterstrike16", "counterstrike2", "cs16", "cs2", "cscz", "csgo", "css", "dod", "dods",
    "dst", "enshrouded", "ets2", "garrysmod", "hl2d", "hl2dm", "hll", "icarus", "insurgency",
    "insurgencysandstorm", "killingfloor2", "l4d", "l4d2", "left4dead", "left4dead2", "mordhau",
    "projectzomboid", "przomboid", "rust", "sonsoftheforest", "sotf", "soulmask", "spaceengineers",
    "starbound", "svencoop", "teamfortress2", "tf2", "theforest", "unturned", "valheim", "vrising",
)  # fmt: skip
"""Common games that answer Valve's query, by their present and former names in GameDig."""
_UNSUPPORTED: Final = {
    "radius": "there is no RADIUS probe; use `exec` with check_radius",
    "steam": "there is no probe for Steam's API",
    "system-service": "it checks a unit on Kuma's own machine; let that machine send heartbeats",
    "manual": "its status is set by hand, so nothing is probed",
}


def probes_of(monitor: Row, database: Database, lost: list[str]) -> list[Probe]:
    """The probes for a monitor. What they do not check is added to `lost`. Raises CannotImport."""
    kind = monitor.text("type")
    if kind in ("http", "keyword", "json-query"):
        return [_http(monitor, lost) | _proxy(monitor, database) | _expiry(monitor, database)]
    probes = _other_probes(kind, monitor, database, lost)
    if not monitor["upside_down"]:
        return probes
    if kind == "push":
        raise CannotImport(
            "it is upside down, so a ping means a failure; add a service with `heartbeat: 366d`, "
            "and let the job call its /fail"
        )
    # The opposite of a weaker check is a stricter one, which may never pass.
    if lost and kind != "tailscale-ping":
        raise CannotImport(f"it is upside down, and {lost[0]}")
    return [probe | {"expect": _upside_down(probe, lost)} for probe in probes]


def timeout_of(monitor: Row, changes: list[str]) -> float:
    """The timeout in seconds. A difference from Kuma's is added to `changes`."""
    interval_s = int(monitor["interval"])
    # Kuma fills in 80% of the interval by itself. So long a wait would delay every alert about a hung server.
    timeout_s = float(monitor["timeout"] or 0) or WAIT_SHARE * interval_s
    is_default = timeout_s == _FORM_TIMEOUT_S or abs(timeout_s - WAIT_SHARE * interval_s) < 1
    if is_default and min(timeout_s, interval_s) > TIMEOUT_S:
        changes.append(changed("timeout", TIMEOUT_S, timeout_s, "the default") + ", Kuma's default")
        return TIMEOUT_S
    return timeout_s


def _upside_down(probe: Probe, lost: list[str]) -> list[str]:
    """The conditions that hold while the probe would fail."""
    expect = probe.get("expect")
    if "exec" in probe:
        return negated(probe["expect"])
    if probe.get("url", "").startswith(("mqtt", "udp")):
        raise CannotImport("it is upside down, and silence cannot count as up")
    if "dns" in probe:
        lost.append("it is down if the server fails or does not answer, whereas in Kuma it was up")
        return negated(["answers exists", *(expect or ())])
    if expect:
        return either([UNREACHABLE], negated(expect))
    if probe.get("query") or probe["url"].startswith("grpc"):
        raise CannotImport("it is upside down, and an error from a server that answers cannot count as up")
    return [UNREACHABLE]


def _other_probes(kind: str, monitor: Row, database: Database, lost: list[str]) -> list[Probe]:
    if kind == "port":
        probe = _port(monitor, lost)
        return [probe | _expiry(monitor, database) if probe["url"].startswith("tls:") else probe]
    if kind == "docker":
        return [_docker(monitor, database.row("docker_host", monitor["docker_host"]), lost)]
    if kind in _CLUSTERS:
        if not (probes := _CLUSTERS[kind](monitor, lost)):
            raise CannotImport("it names no server")
        if len(probes) > 1:
            lost.append(
                "each server becomes a service that alerts, whereas in Kuma one working server was enough"
            )
        return probes
    if kind not in _SINGLE:
        raise CannotImport(_UNSUPPORTED.get(kind, f"there is no probe for the type `{kind}`"))
    return [_SINGLE[kind](monitor, lost)]


def _url(monitor: Row) -> str:
    return monitor.required("url").partition("#")[0].replace(" ", "%20")


def _address(monitor: Row) -> str:
    return host_port(monitor.required("hostname"), monitor["port"])


def _verify(monitor: Row, *, is_tls: bool) -> Probe:
    return {"verify": False} if monitor["ignore_tls"] and is_tls else {}


def _headers(monitor: Row) -> dict[str, Any]:
    return {name: value for name, value in monitor.decoded("headers", {}).items() if value is not None}


def _http(monitor: Row, lost: list[str]) -> Probe:
    expect, headers = conditions.http_conditions(monitor, lost), _headers(monitor)
    names = {name.lower() for name in headers}
    body = monitor.text("body") if monitor.text("body").strip() else None
    if body and "content-type" not in names:
        headers["Content-Type"] = _CONTENT_TYPES.get(monitor["http_body_encoding"], "application/json")
    if "accept" not in map(str.lower, monitor.decoded("headers", {})):
        headers["Accept"] = _ACCEPT
    if monitor["cache_bust"]:
        lost.append("no cache-busting parameter is added")
    if monitor["retry_only_on_status_code_failure"] and monitor["maxretries"]:
        lost.append("every failure is retried, not only a wrong status")
    method, redirects = monitor.text("method").upper(), monitor["maxredirects"]
    probe = {
        "url": _url(monitor),
        "method": None if method in ("", "GET") else method,
        "headers": headers or None,
        "body": body,
        "expect": expect,
        "follow_redirects": REDIRECTS if redirects is None else int(redirects),
        "ip": {"ipv4": 4, "ipv6": 6}.get(monitor["ip_family"]),
        **_verify(monitor, is_tls=True),
        **_login(monitor, lost),
    }
    # In Kuma the header takes precedence.
    return probe | {"auth": None} if "authorization" in names else probe


def _login(monitor: Row, lost: list[str]) -> Probe:
    # Old versions have no column for the method.
    method = monitor.get("auth_method", "basic" if monitor["basic_auth_user"] else None)
    if method == "basic":
        login = {"user": monitor.text("basic_auth_user"), "password": monitor.text("basic_auth_pass")}
        return {"auth": {"basic": login}}
    if method == "bearer":
        return {"auth": {"bearer": monitor.required("bearer_token")}}
    if method == "oauth2-cc":
        return {"auth": {"oauth2": _oauth2(monitor)}}
    if method == "mtls":
        stem = f"/etc/watchtower/{slug(monitor.text('name')) or 'monitor'}-{monitor['id']}"
        files = {key: f"{stem}-{key}.pem" for key in ("ca", "cert", "key") if monitor[f"tls_{key}"]}
        lost.append(f"save the PEM texts from Kuma's form on each peer as {', '.join(files.values())}")
        return files
    if method and monitor["upside_down"]:
        raise CannotImport(f"it is upside down, and {str(method).upper()} login is not supported")
    if method:
        lost.append(f"{str(method).upper()} login is not supported: the probe only checks for status 401")
        return {"expect": ["status == 401"]}
    return {}


def _oauth2(monitor: Row) -> dict[str, str]:
    client = {key: monitor.required(f"oauth_{key}") for key in ("token_url", "client_id", "client_secret")}
    columns = {"scope": "oauth_scopes", "audience": "oauth_audience", "auth_method": "oauth_auth_method"}
    return client | {key: monitor.text(column) for key, column in columns.items() if monitor[column]}


def _proxy(monitor: Row, database: Database) -> Probe:
    proxy = database.row("proxy", monitor["proxy_id"])
    if not proxy["active"]:
        return {}
    scheme = "socks5" if proxy["protocol"] in ("socks", "socks5h") else proxy["protocol"]
    login = user_info(proxy.text("username"), proxy.text("password")) if proxy["auth"] else ""
    return {"proxy": f"{scheme}://{login}{host_port(proxy.required('host'), proxy['port'])}"}


def _expiry(monitor: Row, database: Database) -> Probe:
    is_tls = monitor["type"] == "port" or _url(monitor).lower().startswith("https:")
    if not monitor["expiry_notification"] or monitor["ignore_tls"] or not is_tls:
        return {}
    return {"warn": f"cert.expires > {max(map(int, database.setting('tlsExpiryNotifyDays', [21])))}d"}


def _port(monitor: Row, lost: list[str]) -> Probe:
    if monitor["expected_tls_alert"] not in (None, "", "none"):
        lost.append("the expected TLS alert is not checked, only the connection")
    elif monitor["expiry_notification"] and monitor["smtp_security"] == "secure":
        return {"url": f"tls://{_address(monitor)}", **_verify(monitor, is_tls=True)}
    elif monitor["expiry_notification"] and monitor["smtp_security"] == "starttls":
        lost.append("the certificate is not checked; use tls:// with `starttls:` and the protocol")
    return {"url": f"tcp://{_address(monitor)}"}


def _ping(monitor: Row, lost: list[str]) -> Probe:
    if monitor["type"] == "tailscale-ping":
        lost.append("it is an ordinary ping, so every peer must be in the tailnet")
    size = int(monitor["packet_size"] or 56)
    return {"url": f"icmp://{host_port(monitor.required('hostname'))}", "size": None if size == 56 else size}


def _dns(monitor: Row, lost: list[str]) -> Probe:
    port = None if monitor["port"] == 53 else monitor["port"]
    servers = monitor.text("dns_resolve_server").replace(",", " ").split()
    return {
        "dns": monitor.required("hostname"),
        "type": monitor["dns_resolve_type"],
        "servers": [host_port(server, port) for server in servers] or None,
        "expect": conditions.monitor_conditions(monitor, "answers", lost),
    }


def _push(monitor: Row, _lost: list[str]) -> Probe:
    return {"heartbeat": int(monitor["interval"])}


def _docker(monitor: Row, host: Row, lost: list[str]) -> Probe:
    if host["docker_type"] != "tcp":
        raise CannotImport(
            "it uses the Docker socket of Kuma's machine, which the peers cannot reach; "
            'follow "Docker containers" in the guide "Monitor services"'
        )
    daemon = re.sub("^tcp:", "http:", host.required("docker_daemon")).rstrip("/")
    if daemon.startswith("https:"):
        lost.append("certificates in Kuma's folder docker-tls are not read; set `ca`, `cert` and `key`")
    warn = [
        "not json.State.Health.Status == starting",
        # A container that crashes after some seconds is `running` nearly all the time.
        "json.RestartCount == 0 or json.State.StartedAt older 1m",
    ]
    return {
        "url": f"{daemon}/containers/{quote(monitor.required('docker_container'), safe='')}/json",
        "expect": [
            "status == 200",
            # `Running` is also true while a container is paused, or waits for its next restart.
            "json.State.Status == running",
            "not json.State.Health.Status == unhealthy",
        ],
        "warn": None if monitor["upside_down"] else warn,
    }


def _snmp(monitor: Row, lost: list[str]) -> Probe:
    oid, version = monitor.required("snmp_oid"), monitor.text("snmp_version") or "2c"
    if not re.fullmatch(r"\.?[0-9]+(?:\.[0-9]+)+", oid) or version not in ("1", "2c", "3"):
        raise CannotImport("its OID or its SNMP version is not valid")
    if version == "3":
        login = ["-l", "noAuthNoPriv", "-u", monitor.required("snmp_v3_username")]
    else:
        # Kuma keeps the community in this column.
        login = ["-c", monitor.text("radius_password") or "public"]
    address = host_port(monitor.required("hostname"), monitor["port"] or 161)
    # With its transport, no host name can be taken for an option.
    agent = f"{'udp6' if address.startswith('[') else 'udp'}:{address}"
    # snmpget tries once a second, and must give up before the timeout in order to say why.
    timeout_s = min(timeout_of(monitor, []), int(monitor["interval"]), DURATIONS_S["timeout"][1])
    retries = max(0, math.floor(timeout_s) - 2)
    return {
        "exec": ["/usr/bin/snmpget", f"-v{version}", *login, "-m", "", "-Oqvtan", f"-r{retries}", agent, oid],
        "expect": conditions.snmp_conditions(monitor, lost),
    }


def _database(monitor: Row, lost: list[str]) -> Probe:
    url, _, query = monitor.required("database_connection_string").partition("?")
    options = dict(parse_qsl(query))
    probe: Probe = {"url": url, **_verify(monitor, is_tls=url.startswith("rediss:"))}
    if monitor["type"] != "redis":
        if mode := options.pop("sslmode", options.pop("ssl", "")):
            is_libpq = options.pop("uselibpqcompat", "") == "true"
            options = {"sslmode": mode if is_libpq else _ssl_mode(mode), **options}
        statement = monitor.text("database_query").strip()
        probe["query"] = None if statement.lower() in ("", "select 1") else statement
        probe["expect"] = conditions.monitor_conditions(monitor, "value", lost)
    if monitor["type"] == "mysql" and monitor["radius_password"]:
        # Kuma keeps MySQL's password in this column, and prefers it to that of the URL.
        url, probe["password"] = re.sub(r"(://[^:@/]*):.*@", r"\1@", url), monitor.text("radius_password")
        options.pop("password", None)
    return probe | {"url": _with_options(url, options, lost)}


def _ssl_mode(mode: str) -> str:
    """Unlike libpq, Kuma's drivers verify the certificate in every mode, unless they are told not to."""
    if mode in ("disable", "false", "0"):
        return "disable"
    is_unverified = mode == "no-verify" or re.search(r'rejectUnauthorized"\s*:\s*false', mode)
    return "require" if is_unverified else "verify-full"


def _with_options(url: str, options: dict[str, str], lost: list[str]) -> str:
    """`url` with the options that the probe supports.

    The report does not name the rest, which may be secret.
    """
    kept, has_files = 0, False
    # No URL is valid without its host, and no key without its certificate.
    for option in sorted(options.items(), key=lambda one: (one[0] != "host", "key" in one[0]))[:_OPTIONS_MAX]:
        longer = url + ("&" if kept else "?") + urlencode([option], safe="/,:", quote_via=quote)
        with suppress(ConfigError):
            target = service_from_url(longer).target
            url, kept = longer, kept + 1
            has_files = any(getattr(target, name, "") for name in ("ca", "cert"))
    if kept < len(options):
        lost.append("unsupported options after `?` in the connection string are left out")
    if has_files:
        lost.append(_FILES)
    return url


def _connection(address: str, missing: str, lost: list[str]) -> Probe:
    if (remark := f"only the TCP connection is checked, not {missing}") not in lost:
        lost.append(remark)
    return {"url": f"tcp://{address}"}


def _with_port(address: str, port: int) -> str:
    parts = urlsplit(address if "://" in address else f"//{address}")
    return host_port(parts.hostname or "", parts.port or port)


def _mongodb(monitor: Row, lost: list[str]) -> list[Probe]:
    written = monitor.required("database_connection_string")
    try:
        url = _mongodb_url(written, lost)
    except CannotImport as error:
        if not (found := re.match(r"mongodb://(?:.*@)?([^/?]+)", written)):
            raise
        missing = f"login and command: {error}"
        return [_connection(_with_port(one, 27017), missing, lost) for one in found[1].split(",")]
    is_ping = re.fullmatch(r'\s*(\{\s*"ping"\s*:\s*1\s*\}\s*)?', monitor.text("database_query"))
    # Kuma's form fills in `$`.
    if not is_ping or monitor["expected_value"] or monitor.text("json_path").strip() not in ("", "$"):
        lost.append("its command and the result are not checked, only the login at a writable primary")
    if re.search("(?i)[?&]readPreference=(?!primary(?:&|$))", written):
        lost.append("it needs a writable primary, whereas in Kuma a secondary was enough")
    return [{"url": url}]


def _mongodb_url(written: str, lost: list[str]) -> str:
    """Raises CannotImport if the MongoDB probe cannot take the place of Kuma's client."""
    if find_spec("pymongo") is None:
        raise CannotImport(
            "the MongoDB probe needs `pip install 'watchtower-ha[mongodb]'`; then import again"
        )
    if re.search("(?i)[?&]directConnection=true", written):
        raise CannotImport(
            "with `directConnection` it may be a secondary, which the MongoDB probe calls down"
        )
    if _is_valid(written, {}):
        if re.search("(?i)[?&]tls(?:CA|CertificateKey)File=", written):
            lost.append(_FILES)
        return written
    url, _, query = written.partition("?")
    # Without one of these options the probe would log in differently, or connect differently.
    if not _is_valid(url, {}) or re.search("(?i)authMechanism=(?!SCRAM|DEFAULT)|proxyHost=", query):
        raise CannotImport("the MongoDB probe does not support its connection string")
    return _with_options(url, dict(parse_qsl(query)), lost)


def _sqlserver(monitor: Row, lost: list[str]) -> Probe:
    pattern = r"(?i)(?:^|;)\s*(?:server|data source)\s*=\s*(?:tcp:)?([\w.-]+)\s*(?:,\s*(\d+))?\s*(?:;|$)"
    if not (found := re.search(pattern, monitor.required("database_connection_string"))):
        raise CannotImport("there is no SQL Server probe, and the connection string names no host and port")
    return _connection(host_port(found[1], found[2] or 1433), "login and query", lost)


def _mqtt(monitor: Row, lost: list[str]) -> Probe:
    host = monitor.required("hostname")
    scheme = host.partition("://")[0] if host.startswith(("mqtts://", "ws://", "wss://")) else "mqtt"
    address = _with_port(host, monitor["port"] or {"mqtts": 8883, "ws": 80, "wss": 443}.get(scheme, 1883))
    if scheme.startswith("ws"):
        lost.append("only the WebSocket is checked, not the MQTT login and the message of the topic")
        path = quote(monitor.text("mqtt_websocket_path").removeprefix("/"), safe="/?&=%")
        return {"url": f"{scheme}://{address}/{path}", "headers": {"Sec-WebSocket-Protocol": "mqtt"}}
    url = f"{scheme}://{address}"
    login = {key: monitor.text(f"mqtt_{column}") for key, column in (("user", "username"), ("password",) * 2)}
    login = {key: value for key, value in login.items() if value}
    if not _is_valid(url, login):
        return _connection(address, "the MQTT login, which is not valid, and the message of the topic", lost)
    topic = re.sub(r"^\$(?:share/[^/]+|queue)/", "", monitor.text("mqtt_topic"))
    if not _is_valid(url, {"topic": topic}):
        lost.append("only the login is checked, because the topic is missing or not valid")
        return {"url": url, **login}
    if topic != monitor["mqtt_topic"]:
        lost.append("its subscription is not shared, so that it takes no message from other subscribers")
    # Kuma does not tell a retained message from a live one.
    expect = [*(conditions.mqtt_conditions(monitor, lost) or ()), ANY_MESSAGE]
    return {"url": url, **login, "topic": topic, "expect": expect}


def _is_valid(url: str, keys: Probe) -> bool:
    try:
        service_from_url(url, options=keys)
    except ConfigError:
        return False
    return True


def _game(monitor: Row, lost: list[str]) -> Probe:
    if monitor["game"] == "minecraft":
        return _connection(_address(monitor), "the game", lost)
    if monitor["game"] not in _VALVE_GAMES:
        raise CannotImport("the query of this game is not known; add a udp:// service that sends it")
    if not (monitor["port"] and monitor.get("gamedig_given_port_only", True)):
        raise CannotImport(
            f"Kuma guesses its query port; add a udp:// service for that port with `send: '{_VALVE_QUERY}'`"
        )
    # The answer is the server's description, in its present or old form or in parts, or a challenge.
    answers = "hex ~ ^(ffffffff(49|6d|41)|feffffff)"
    return {"url": f"udp://{_address(monitor)}", "send": _VALVE_QUERY, "expect": [answers]}


def _ntp(monitor: Row, lost: list[str]) -> Probe:
    lost.append("the offset and the root dispersion are not checked; for the offset, `exec` check_ntp_time")
    limit = min(int(monitor["ntp_stratum_threshold"] or _STRATUM_LIMIT), _UNSYNCHRONIZED)
    # The stratum is the second of 48 bytes. 0 means that the server has no time, or refuses to give it.
    strata = "".join(f"{stratum:x}" for stratum in range(1, max(limit, 2)))
    return {
        "url": f"udp://{host_port(monitor.required('hostname'), monitor['port'] or 123)}",
        "send": _NTP_REQUEST,
        "expect": [f"hex ~ ^..0[{strata}].{{92}}"],
    }


def _kafka(monitor: Row, lost: list[str]) -> list[Probe]:
    brokers = monitor.decoded("kafka_producer_brokers", [])
    return [_connection(_with_port(str(one), 9092), "that a message is accepted", lost) for one in brokers]


def _rabbitmq(monitor: Row, _lost: list[str]) -> list[Probe]:
    login = {"user": monitor.text("rabbitmq_username"), "password": monitor.text("rabbitmq_password")}
    urls = [
        f"{str(one).rstrip('/')}/api/health/checks/alarms" for one in monitor.decoded("rabbitmq_nodes", [])
    ]
    return [{"url": url, "auth": {"basic": login}, "expect": ["status == 200"]} for url in urls]


def _grpc(monitor: Row, lost: list[str]) -> Probe:
    address, is_tls = _with_port(monitor.required("grpc_url"), 443), monitor["grpc_enable_tls"]
    is_health = (
        "grpc.health.v1" in monitor.text("grpc_protobuf") and monitor.text("grpc_method").lower() == "check"
    )
    if not is_health or monitor["keyword"] != "SERVING" or monitor["invert_keyword"]:
        lost.append("only the connection is checked, not the gRPC method and its keyword")
        return {"url": f"{'tls' if is_tls else 'tcp'}://{address}"}
    if monitor["grpc_metadata"]:
        lost.append("the gRPC metadata is not sent")
    service = monitor.decoded("grpc_body", {}).get("service") or ""
    return {"url": f"{'grpcs' if is_tls else 'grpc'}://{address}/{service}".rstrip("/")}


def _browser(monitor: Row, lost: list[str]) -> Probe:
    lost.append("the page is fetched, not rendered in a browser")
    return {"url": _url(monitor), "headers": {"Accept": _ACCEPT}, "follow_redirects": REDIRECTS}


def _smtp(monitor: Row, _lost: list[str]) -> Probe:
    security = monitor["smtp_security"]
    return {
        "url": f"{'smtps' if security == 'secure' else 'smtp'}://{_address(monitor)}",
        "starttls": security == "starttls" or None,
        **_verify(monitor, is_tls=security in ("secure", "starttls")),
    }


def _websocket(monitor: Row, lost: list[str]) -> Probe:
    url, headers = _url(monitor), _headers(monitor)
    if monitor["ws_subprotocol"]:
        headers["Sec-WebSocket-Protocol"] = monitor["ws_subprotocol"]
    if monitor["auth_method"]:
        lost.append("its login is left out; set the header Authorization, or `cert`")
    if monitor["ws_ignore_sec_websocket_accept_header"]:
        lost.append("the header Sec-WebSocket-Accept is required")
    if monitor.decoded("accepted_statuscodes_json", ["1000"]) != ["1000"]:
        lost.append("the accepted close codes are left out")
    return {"url": url, "headers": headers or None, **_verify(monitor, is_tls=url.startswith("wss:"))}


_SINGLE: Final[dict[str, Callable[[Row, list[str]], Probe]]] = {
    "ping": _ping,
    "tailscale-ping": _ping,
    "dns": _dns,
    "push": _push,
    "postgres": _database,
    "mysql": _database,
    "redis": _database,
    "sqlserver": _sqlserver,
    "mqtt": _mqtt,
    "snmp": _snmp,
    "ntp": _ntp,
    "gamedig": _game,
    "grpc-keyword": _grpc,
    "real-browser": _browser,
    "smtp": _smtp,
    "websocket-upgrade": _websocket,
}
_CLUSTERS: Final[dict[str, Callable[[Row, list[str]], list[Probe]]]] = {
    "mongodb": _mongodb,
    "kafka-producer": _kafka,
    "rabbitmq": _rabbitmq,
}
