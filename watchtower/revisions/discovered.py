"""All that a source can say about a service: a URL, the statuses that count as up, and labels.

Whoever can create an Ingress is not an admin of the peers. The importers write nothing else, and a peer
checks each entry again before it becomes a part of a revision. Errors never quote a value.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from msgspec import Struct

from watchtower.config.document import as_keys
from watchtower.config.placeholders import PLACEHOLDER
from watchtower.core.addresses import host_and_port, parse_http_url, split_url
from watchtower.core.formatting import shown_key
from watchtower.core.keys import InvalidValue
from watchtower.core.model import Severity
from watchtower.core.revisions.editing import ServiceKeys
from watchtower.core.revisions.service_keys import KEYS_LABEL, SOURCE_LABEL
from watchtower.core.rules.matching import BUILT_IN
from watchtower.core.values import line, read_label_name

LABELS_MAX: Final = 10
"""This leaves room for labels that are added by hand."""
STATUSES_MAX: Final = 10
_LABEL_VALUE: Final = line()
_STATUS: Final = re.compile(r"[1-5](?:[0-9]{2}|xx)")
_LOGIN_PAGE: Final = ("login_page", "unknown")
_BY_HAND: Final = "set it with `watchtower service change` after the sync"


class Discovered(Struct, frozen=True):
    """A service as its source describes it. Without `statuses`, the default check applies."""

    url: str
    statuses: tuple[str, ...] = ()
    labels: dict[str, str] = {}

    @property
    def condition(self) -> str:
        """The line of `expect` for the statuses, or ""."""
        operator = "in" if self.statuses[1:] else "=="
        return f"status {operator} {' '.join(self.statuses)}" if self.statuses else ""

    @property
    def expects_redirect(self) -> bool:
        """A probe sees the status of a redirect only if it does not follow it."""
        return any(status.startswith("3") for status in self.statuses)

    def entry(self) -> ServiceKeys:
        """The keys of a new service. It is a warning, because nobody has confirmed that the URL is right."""
        keys: ServiceKeys = {"url": self.url, "severity": Severity.WARNING.value}
        if self.statuses:
            keys["expect"] = [self.condition]
        if self.expects_redirect:
            keys["follow_redirects"] = "0"
        if self.labels:
            keys["labels"] = self.labels
        return keys

    def file_entry(self) -> ServiceKeys:
        """The keys for a file, which lacks the label that makes a login page unknown for a synced service."""
        if self.expects_redirect or self.url.startswith("tcp:"):
            return self.entry()
        return self.entry() | dict([_LOGIN_PAGE])


def as_synced(entry: object) -> object:
    """A `file_entry` without the key that a sync implies."""
    if not isinstance(entry, dict):
        return entry
    return {key: value for key, value in entry.items() if (key, value) != _LOGIN_PAGE}


def read_entry(entry: object) -> Discovered:
    """A URL, or the keys that `Discovered.file_entry` writes. Raises InvalidValue."""
    keys = as_keys(entry)
    url, labels = keys.get("url"), keys.get("labels") or {}
    if not isinstance(url, str):
        raise InvalidValue("it has no `url`", "add other kinds with `watchtower service add`")
    check_url(url)
    if not isinstance(labels, dict):
        raise InvalidValue("`labels` is not a mapping", "write it like {team: shop}")
    checked: dict[str, str] = {}
    for name, value in labels.items():
        check_label(name, value, checked)
        checked[name] = value
    found = Discovered(url, _expected_statuses(keys.get("expect")), checked)
    if found.statuses and url.startswith("tcp:"):
        raise InvalidValue("a TCP connection has no status", "remove `expect`")
    allowed = found.file_entry()
    for key, value in keys.items():
        if key not in ("expect", "labels") and allowed.get(key) != str(value):
            raise InvalidValue(f"a source cannot choose `{shown_key(key)}`", _BY_HAND)
    return found


def check_url(url: str) -> None:
    """Raises InvalidValue unless probing `url` only connects, or sends a GET without credentials."""
    check_literal(url)
    if not url.startswith(("http://", "https://", "tcp://")):
        raise InvalidValue("a source cannot choose this kind of probe", "use `watchtower service add`")
    if split_url(url).username is not None:
        raise InvalidValue("the URL has a login", "remove it, and give the service `auth`")
    if url.startswith("tcp:"):
        host_and_port(url, None)
    else:
        parse_http_url(url)


def check_label(name: str, value: object, others: Mapping[str, str]) -> None:
    """Raises InvalidValue unless a source can set this label beside the `others`."""
    check_literal(read_label_name(name))
    if name in (*BUILT_IN, SOURCE_LABEL, KEYS_LABEL):
        raise InvalidValue(f"the label `{name}` is reserved", "choose another name")
    if not isinstance(value, str) or not value:
        raise InvalidValue(f"the label `{name}` has no text", "give it one, or remove it")
    check_literal(_LABEL_VALUE.convert(value))
    if len(others) >= LABELS_MAX:
        raise InvalidValue("too many labels", f"a source can set {LABELS_MAX}")


def check_literal(text: str) -> None:
    """Raises InvalidValue if a peer would replace a part of `text` by a variable, a file or a secret."""
    if "${" in text or PLACEHOLDER.search(text):
        raise InvalidValue("it has a variable or a placeholder", "substitute it first")


def read_statuses(text: str) -> tuple[str, ...]:
    """The codes and classes in a text like `2xx, 401`. Raises InvalidValue."""
    statuses = sorted(set(text.lower().replace(",", " ").split()))
    if not 1 <= len(statuses) <= STATUSES_MAX or not all(map(_STATUS.fullmatch, statuses)):
        raise InvalidValue(f"expected 1 to {STATUSES_MAX} HTTP statuses", "write them like 2xx, 401")
    return tuple(statuses)


def paths_above(path: str) -> Iterator[str]:
    """The prefixes that match `path`, the longest first: `/a/b`, `/a` and ""."""
    yield path
    while path:
        path = path.rpartition("/")[0]
        yield path


def _expected_statuses(expect: object) -> tuple[str, ...]:
    match expect:
        case None | []:
            return ()
        case str(condition) | [str(condition)] if found := re.fullmatch("status (?:==|in) (.*)", condition):
            return read_statuses(found[1])
    raise InvalidValue("a source can expect only a status", _BY_HAND)
