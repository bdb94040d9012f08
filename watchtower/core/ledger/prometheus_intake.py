"""What is stored of an alert that was received, and under which subject."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from watchtower.core.formatting import clean, redact
from watchtower.core.model import State
from watchtower.core.records.prometheus import SHORT_MAX, Alert, alert_subject, fingerprint, shortened
from watchtower.core.schema import passwords
from watchtower.core.schema.prometheus import alert_summary, shown_labels

LABELS_MAX: Final = 100
ALERT_BYTES_MAX: Final = 32_768


class Reception:
    """Prepares the alerts of one request for storage.

    New hashes use the first of `keys`, and existing hashes are recognized under any of them.
    """

    def __init__(self, state: State, keys: Sequence[bytes]) -> None:
        self._known, self._keys = state.alerts or {}, keys

    def stored(self, sent: Alert) -> tuple[str, Alert]:
        """The alert's subject and stored form. It exceeds ALERT_BYTES_MAX only if cutting does not help."""
        names = sorted(sent.annotations)[:LABELS_MAX]
        annotations = {name: passwords.masked(sent.annotations[name]) for name in names}
        labels = {name: passwords.masked(value) for name, value in sorted(sent.labels.items())}
        alert = replace(sent, labels=labels, annotations=annotations)
        # Releases before command version 13 hash the password too, and their alerts may still be firing.
        named = {name: _in_subject(sent.labels[name]) for name in ("alertname", "instance") if name in labels}
        unkeyed = alert_subject(replace(sent, labels=named), fingerprint(sent.labels))
        if replace(alert, annotations={}).size_bytes > ALERT_BYTES_MAX - SHORT_MAX:
            alert = replace(alert, labels=shortened(labels, SHORT_MAX))
        changed = {name: value for name, value in sent.labels.items() if value != alert.labels[name]}
        hashes = [
            {name: passwords.keyed_hash(key, changed[name]) for name in sorted(changed)} for key in self._keys
        ]
        alert = _fitted(replace(alert, keyed_hashes=hashes[0], reason=alert_summary(alert)))
        return unkeyed if not changed or unkeyed in self._known else self._keyed_subject(alert, hashes), alert

    def _keyed_subject(self, alert: Alert, hashes: list[dict[str, str]]) -> str:
        """The subject of a masked alert. It survives a change of the secret, even if the old one is gone."""
        alike = self._masked.get(fingerprint(alert.labels), {})
        own = [_joined(one) for one in hashes]
        if subject := next(filter(None, map(alike.get, own)), ""):
            return subject
        # Alerts that were hashed with a removed key come first.
        first = next(iter(alike), "")
        if first and not any(passwords.differ(first, one) for one in own):
            alike[own[0]] = alike.pop(first)
            return alike[own[0]]
        return alert_subject(
            replace(alert, labels=shown_labels(alert)), fingerprint(alert.labels | hashes[0])
        )

    @cached_property
    def _masked(self) -> dict[str, dict[str, str]]:
        """The subjects of the stored alerts that have a mask, by their labels and then by their hashes."""
        current = [passwords.keyed_hash(key, "") for key in self._keys]
        rows = [(_joined(one.keyed_hashes), name) for name, one in self._known.items() if one.keyed_hashes]
        rows.sort(key=lambda row: (any(passwords.differ(row[0], one) for one in current), row))
        found: dict[str, dict[str, str]] = {}
        for hashes, subject in rows:
            found.setdefault(fingerprint(self._known[subject].labels), {}).setdefault(hashes, subject)
        return found


def _joined(hashes: Mapping[str, str]) -> str:
    return " ".join(value for _, value in sorted(hashes.items()))


def _in_subject(text: str) -> str:
    """Clean a label for use in a subject.

    Every release must choose the same subject, and earlier ones mistake `api:1@sha256:…` for credentials.
    """
    return redact(clean(text, SHORT_MAX).replace("@sha", "@\0sha")).replace("\0", "")


def _fitted(alert: Alert) -> Alert:
    """Cut the alert's annotations, the longest first, until it fits."""
    limit = ALERT_BYTES_MAX
    while alert.size_bytes > ALERT_BYTES_MAX and alert.annotations:
        limit = limit * 3 // 4
        alert = replace(alert, annotations=shortened(alert.annotations, limit) if limit else {})
    return alert
