"""The host names that a configuration monitors, and the service names that it has taken.

This reads the entries as they are written, because the text from a peer cannot be loaded here: its secrets
are masked, and its variables and files are those of another host.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from watchtower.aws.inventory import ADDRESS_TYPES
from watchtower.config.document import as_content, parse
from watchtower.config.loader import expand
from watchtower.config.services import kind_of_url
from watchtower.config.sources import Sources
from watchtower.core.addresses import parse_dns_name
from watchtower.core.keys import InvalidValue
from watchtower.importers.result import CannotImport
from watchtower.probes.kinds.dns import DnsTarget
from watchtower.probes.kinds.login import LoginTarget
from watchtower.probes.kinds.route53 import Route53Target

_HOST_KEYS: Final = ("address", "server_name", "sentinels", "primary", "secondary")
_HOSTLESS_KINDS: Final = ("dns_zone", "domain", "exec", "heartbeat", "rds", "elasticache", "nat")
"""These may be named like a host, but do not notice when it fails."""


@dataclass
class Coverage:
    """`failovers` are the `hosts` that have a `route53:` service. Paused services count."""

    hosts: set[str] = field(default_factory=set)
    failovers: set[str] = field(default_factory=set)
    taken: set[str] = field(default_factory=set)
    services: int = 0


def of_file(path: Path, environ: Mapping[str, str]) -> Coverage:
    """The coverage of a valid file, with the files that it includes."""
    tree, _, _ = expand(Sources(path, environ), environ)
    return _coverage(as_content(tree, expanded=True), {})


def of_peer(text: str, running: Mapping[str, tuple[str, str]]) -> Coverage:
    """The coverage of a masked text. `running` has each service's kind and address, with `${}` expanded."""
    tree, _ = parse(text)
    if tree is None:
        raise CannotImport("the configuration that the peer has sent is not YAML")
    return _coverage(_mapping(as_content(tree)), running)


def host_name(address: str) -> str:
    """The host of `host[:port]` or of a URL, as Route 53 lists it; "" if that is not a DNS name."""
    try:
        return parse_dns_name(re.split("[:/]", address.split("://", 1)[-1])[0]).lower().rstrip(".")
    except InvalidValue:
        return ""


def _coverage(content: Mapping[str, Any], running: Mapping[str, tuple[str, str]]) -> Coverage:
    services = _mapping(content.get("services"))
    found = Coverage(taken={*services, *_mapping(content.get("components"))}, services=len(services))
    for name, written in services.items():
        entry = written if isinstance(written, dict) else {"url": written}
        found.taken.update(_texts(entry.get("formerly")))
        found.hosts.update(host_name(one) for key in _HOST_KEYS for one in _texts(entry.get(key)))
        for kind, address in _targets(entry, running.get(name)):
            if kind not in _HOSTLESS_KINDS and str(entry.get("type", "A")).upper() in ADDRESS_TYPES:
                found.hosts.add(host_name(address))
            if kind == "route53":
                found.failovers.add(host_name(address))
    peers = _mapping(_mapping(content.get("cluster")).get("peers"))
    for peer in map(_mapping, peers.values()):
        found.hosts.update(host_name(one) for key in ("raft", "http") for one in _texts(peer.get(key)))
    found.hosts.update(host_name(address) for kind, address in running.values() if kind == "peer")
    return found


def _targets(entry: Mapping[str, Any], running: tuple[str, str] | None) -> Iterator[tuple[str, str]]:
    """The kind and address of everything that the URL or the selecting key names."""
    urls = [f"{kind}:{name}" for kind in ("dns", "route53") for name in _texts(entry.get(kind))]
    for url in (*urls, *_texts(entry.get("url"))):
        if url.lower().startswith("dns:") and "?" in url:
            return  # peers mask the record type, and a name is better listed than missed
        for attempt in (url, url.partition("?")[0]):  # a masked query may be invalid
            with suppress(InvalidValue):
                yield from _url_targets(attempt)
                break
    if running:
        yield running


def _url_targets(url: str) -> list[tuple[str, str]]:
    kind = kind_of_url(url)
    target = kind.parse_url(url) if kind.parse_url and kind.name not in _HOSTLESS_KINDS else None
    match target:
        case None:
            hosts = []
        case DnsTarget() | Route53Target():
            hosts = [target.name]
        case LoginTarget():
            hosts = [host for host, _ in target.endpoints()]
        case _:
            hosts = [target.hostname()]
    return [(kind.name, host) for host in hosts]


def _mapping(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _texts(value: object) -> list[str]:
    return [one for one in (value if isinstance(value, list) else [value]) if isinstance(one, str)]
