"""Label matchers, as used by routes, silences, maintenance windows and filters.

A matcher is a label with globs: `team=payments`, `service=shop-*`, `severity!=info`. The facts of an incident
are the labels of its service and the BUILT_IN ones. Parsing rejects what could never match, with a
suggestion. A matcher with a `syntax` is Alertmanager's, and sees only the labels that an alert was sent with.
"""

from __future__ import annotations

import fnmatch
import re
import unicodedata
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import product
from typing import Final

from msgspec.structs import replace

from watchtower.core.formatting import HIDDEN, is_line, shown_key, suggestion
from watchtower.core.model import DRILL_PREFIX, Incident, Level, Matcher, Severity, Syntax
from watchtower.core.records.certificates import is_certificate
from watchtower.core.records.chaos import EXPERIMENT_PREFIX, RESTORE_PREFIX
from watchtower.core.records.prometheus import Alert, is_posted
from watchtower.core.schema import label_matchers
from watchtower.core.schema.label_matchers import NoMatcher
from watchtower.core.schema.passwords import masked
from watchtower.core.schema.prometheus import USUAL_LABELS, shown_labels
from watchtower.core.settings import CHANNEL_PREFIX, CLUSTER_SUBJECT, Service, Settings

Facts = Mapping[str, str]
"""Values by label."""
Known = Mapping[str, Iterable[str]]
"""Every label in use, with its values."""
_Suggest = Callable[[str, Iterable[str]], str]
BUILT_IN: Final = ("service", "severity", "level", "group")
"""Facts that every subject has; no label of a service may carry one of these names."""
ANY: Final = "*"
"""A known value that allows any value. It is used for the labels of Prometheus alerts."""
_OF_ALERT: Final = {label: f"prometheus_{label}" for label in ("service", "severity", "level")}
"""The facts under which an alert's own labels with built-in names are kept. A matcher tests both values."""
_OF_CERTIFICATE: Final = "service/certificate"
"""The fact with the subject of a certificate's warning. No label can have this name."""
PATTERNS_MAX: Final = 20
PATTERN_MAX: Final = 200
_LEVELS: Final = (Level.DEGRADED, Level.PARTIAL, Level.DOWN)
_WILD: Final = re.compile(r"[*?]")


class AlertFacts(dict[str, str]):
    """The facts of a posted alert, fit to be shown. `alert` has the labels as they were sent."""

    __slots__ = ("alert",)
    alert: Alert


def facts(
    subject: str, level: Level, severity: Severity, settings: Settings, alert: Alert | None = None
) -> dict[str, str]:
    """The labels of an incident of `subject`."""
    service = settings.services.get(subject)
    found = labels_of(service) if service else {}
    if alert:
        found = AlertFacts({"source": "prometheus", **shown_labels(alert)})
        found.alert = alert
        found |= {other: found[label] for label, other in _OF_ALERT.items() if label in found}
    found.update(service=subject, severity=severity.value, level=level.value)
    return found


def incident_facts(incident: Incident, settings: Settings) -> dict[str, str]:
    """The `facts` of an incident."""
    return facts(incident.service, incident.level, incident.severity, settings, incident.alert or None)


def certificate_facts(subject: str, service: Service) -> dict[str, str]:
    """The facts of a warning of `service`, which also match a `service` pattern for this certificate."""
    own = {"service": service.name, "severity": service.severity.milder.value, "level": Level.DEGRADED.value}
    return {**labels_of(service), **own, _OF_CERTIFICATE: subject}


def facts_by_service(subject: str, services: Iterable[str], settings: Settings) -> Iterator[dict[str, str]]:
    """The `certificate_facts` of each of these services that is still configured."""
    return (certificate_facts(subject, one) for one in filter(None, map(settings.service_called, services)))


def certificate_patterns(matchers: Iterable[Matcher]) -> list[str]:
    """The patterns by which the matchers ask for the warnings of certificates."""
    wanted = (one for one in matchers if one.label == "service" and not (one.is_not or one.syntax))
    return [pattern for one in wanted for pattern in one.patterns if is_certificate(pattern)]


def names_certificate(matchers: Iterable[Matcher], subject: str) -> bool:
    """True if one of the `certificate_patterns` matches this certificate."""
    return any(pattern == subject or _is_like(subject, pattern) for pattern in certificate_patterns(matchers))


def labels_of(service: Service) -> dict[str, str]:
    """The labels of a service, including its group."""
    return dict(service.labels, group=service.group) if service.group else dict(service.labels)


def value_of(label: str, found: Facts) -> str:
    """The value by which `group_by` and `equal` compare: an alert's as it was sent, "" if it has none."""
    return "\0".join(filter(None, as_sent(label, found)))


def as_sent(label: str, found: Facts) -> tuple[str, str]:
    """The value that Alertmanager's matchers test, and its keyed hash if a password in it is masked."""
    if isinstance(found, AlertFacts):
        return found.alert.labels.get(label, ""), found.alert.keyed_hashes.get(label, "")
    return masked(found.get(label, "")), ""


def fits(matchers: Iterable[Matcher], found: Facts) -> bool:
    """True if all matchers match, or there are none."""
    return all(_fits(matcher, found) for matcher in matchers)


def after_renames(matchers: tuple[Matcher, ...], settings: Settings) -> tuple[Matcher, ...]:
    """Extend stored matchers so that a former name also matches its service. Wildcards are not extended."""

    def followed(matcher: Matcher) -> Matcher:
        names = [one.name for one in map(settings.service_called, label_matchers.examples(matcher)) if one]
        if matcher.syntax:
            own = matcher.patterns[0] if matcher.syntax is Syntax.REGEX else re.escape(matcher.patterns[0])
            either = "|".join((*map(re.escape, names), own))
            return replace(matcher, patterns=(either,), syntax=Syntax.REGEX) if names else matcher
        return replace(matcher, patterns=tuple(dict.fromkeys((*matcher.patterns, *names))))

    if not settings.former_names:
        return matchers
    return tuple(followed(one) if one.label == "service" else one for one in matchers)


def with_current_names(matchers: tuple[Matcher, ...], settings: Settings) -> tuple[Matcher, ...]:
    """Stored matchers as they would be written today: each former name among globs is replaced."""

    def current(matcher: Matcher) -> Matcher:
        names = (one.name if (one := settings.service_called(name)) else name for name in matcher.patterns)
        return replace(matcher, patterns=tuple(names))

    if not settings.former_names:
        return matchers
    return tuple(current(one) if one.label == "service" and not one.syntax else one for one in matchers)


def misfit(matchers: Iterable[Matcher], found: Facts) -> Matcher | None:
    """The first matcher that does not match."""
    return next((matcher for matcher in matchers if not _fits(matcher, found)), None)


def _fits(matcher: Matcher, found: Facts) -> bool:
    """True if the matcher matches. A missing label matches only negated globs, not even `team=*`."""
    if matcher.syntax:
        return label_matchers.accepts(matcher, *as_sent(matcher.label, found))
    for value in _values(matcher.label, found):
        is_like = _is_like_subject if matcher.label == "service" and value == found["service"] else _is_like
        if matcher.label == "service" and is_certificate(value):
            is_like = _is_like_certificate
        if value in matcher.patterns or any(is_like(value, pattern) for pattern in matcher.patterns):
            return not matcher.is_not
    return matcher.is_not


def _values(label: str, found: Facts) -> tuple[str, ...]:
    """All that a glob is tested against: a label as it is shown, and as it was sent."""
    values: tuple[str, ...] = (found[label],) if label in found else ()
    if (other := _OF_ALERT.get(label)) and other in found:
        values += (found[other],)
    if label == "service" and _OF_CERTIFICATE in found:
        values += (found[_OF_CERTIFICATE],)
    sent = found.alert.labels.get(label) if isinstance(found, AlertFacts) else None
    return (*values, sent) if sent and sent not in values else values


def _is_like_subject(subject: str, pattern: str) -> bool:
    """Match a subject against a glob, so that `*db*` does not match by chance in an alert's fingerprint."""
    if not _is_like(subject, pattern):
        return False
    if not is_posted(subject):
        return True
    name, _, digits = subject.rpartition("/")
    return digits[:6] in pattern or _is_like(f"{name}/{'#' * len(digits)}", pattern)


def _is_like_certificate(subject: str, pattern: str) -> bool:
    """A pattern for services, such as `*shop*`, must not match the name in a certificate."""
    return is_certificate(pattern) and _is_like(subject, pattern)


def _is_like(value: str, pattern: str) -> bool:
    return (is_glob(pattern) or not pattern.isascii()) and _glob(pattern).match(value) is not None


@lru_cache(maxsize=4096)
def _glob(pattern: str) -> re.Pattern[str]:
    """Compile a glob, normalized to NFC. Only `*` and `?` are special."""
    return re.compile(fnmatch.translate(unicodedata.normalize("NFC", pattern).replace("[", "[[]")))


def values_like(pattern: str, values: Collection[str]) -> Iterator[str]:
    """The `values` that match the pattern. Only a wildcard needs to scan them all."""
    if is_glob(pattern):
        yield from filter(_glob(pattern).match, values)
    elif pattern in values:
        yield pattern


def is_glob(pattern: str) -> bool:
    """True if the pattern has a wildcard."""
    return "*" in pattern or "?" in pattern


def shown(matchers: Iterable[Matcher]) -> str:
    """The matchers as text: `team=payments severity!=info`, or "everything"."""
    texts = (
        label_matchers.text_of(matcher)
        if matcher.syntax
        else f"{matcher.label}{'!=' if matcher.is_not else '='}{','.join(matcher.patterns)}"
        for matcher in matchers
    )
    return " ".join(texts) or "everything"


class Index:
    """Rows of matchers, indexed by prefix or suffix: each pass tests thousands of incidents against them.

    `_edges`: label -> length (negative for a suffix) -> prefix or suffix -> row positions.
    `_inner`: for patterns like `*db*`, label -> a text within -> row positions.
    `_regexes`: label -> regular expression -> row positions.
    """

    def __init__(self, rows: Iterable[tuple[Matcher, ...]]) -> None:
        self._rows = tuple(rows)
        self._always: list[int] = []
        self._edges: dict[str, dict[int, dict[str, list[int]]]] = {}
        self._inner: dict[str, dict[str, list[int]]] = {}
        self._regexes: dict[str, dict[str, list[int]]] = {}
        for position, row in enumerate(self._rows):
            self._put(position, row)
        self._sieves = {label: label_matchers.sieve(tuple(some)) for label, some in self._regexes.items()}

    def fitting(self, found: Facts) -> list[int]:
        """The positions of the matching rows, in order."""
        return [position for position in self.candidates(found) if fits(self._rows[position], found)]

    def candidates(self, found: Facts) -> list[int]:
        """The positions of the rows that may match, in order."""
        candidates = set(self._always)
        for label, edges in self._edges.items():
            for value, (length, rows) in product(_values(label, found), edges.items()):
                edge = value[:length] if length > 0 else value[length:]
                if edge in rows:
                    candidates.update(rows[edge])
        for label, rows in self._inner.items():
            for value in _values(label, found):
                candidates.update(*(rows[text] for text in rows if text in value))
        for label, sieve in self._sieves.items():
            if value := as_sent(label, found)[0]:
                candidates.update(*(self._regexes[label][one] for one in sieve(value)))
        return sorted(candidates)

    def _put(self, position: int, row: tuple[Matcher, ...]) -> None:
        """Index the row by a positive matcher: an expression, or patterns with a prefix or suffix."""
        positive = [one for one in row if _can_be_indexed(one)]
        if regex := next((one for one in positive if one.syntax is Syntax.REGEX), None):
            self._regexes.setdefault(regex.label, {}).setdefault(regex.patterns[0], []).append(position)
            return
        for matcher in positive:
            edges = [_edge(pattern) for pattern in matcher.patterns]
            if not edges or any(length == 0 for length, _ in edges):
                continue
            known = self._edges.setdefault(matcher.label, {})
            for length, edge in edges:
                known.setdefault(length, {}).setdefault(edge, []).append(position)
            return
        wanted = next(iter(positive), None)
        if wanted is None:
            self._always.append(position)
            return
        for pattern in wanted.patterns:
            text = max(_WILD.split(pattern), key=len)
            self._inner.setdefault(wanted.label, {}).setdefault(text * text.isascii(), []).append(position)


def _can_be_indexed(matcher: Matcher) -> bool:
    """False if the matcher matches a missing label, or a masked value, which a service's facts never have."""
    is_masked = matcher.syntax is Syntax.TEXT and HIDDEN in matcher.patterns[0]
    return not (matcher.is_not or is_masked or _fits(matcher, {}))


def _edge(pattern: str) -> tuple[int, str]:
    """The length and text of the literal prefix, or else (negative) suffix; 0 if it has neither."""
    parts = _WILD.split(pattern)
    if parts[0]:
        return len(parts[0]), parts[0]
    return -len(parts[-1]), parts[-1]


# Parsing


def known(settings: Settings) -> dict[str, set[str]]:
    """Every label that some subject has, with its values."""
    found = known_of(settings.services.values(), settings.channels, settings.chaos)
    if settings.prometheus:
        add_alert_labels(found, alert_labels(settings))
    return found


def alert_labels(settings: Settings) -> tuple[str, ...]:
    """The labels of alerts that the file names, in `prometheus.labels` or in the list of a route."""
    routed = (one.label for route in settings.routes for one in route.match if one.syntax)
    own = (label for label in routed if label not in BUILT_IN)
    return (*settings.prometheus.labels, *own) if settings.prometheus else ()


def add_alert_labels(known: dict[str, set[str]], labels: Iterable[str]) -> None:
    """Allow any value for these labels, and for those that nearly every alert has."""
    for label in (*USUAL_LABELS, *labels):
        known.setdefault(label, set()).add(ANY)


def known_of(
    services: Iterable[Service], channels: Iterable[str], experiments: Iterable[str]
) -> dict[str, set[str]]:
    """Like `known`, for use before the Settings exist."""
    found: dict[str, set[str]] = {
        "service": {
            CLUSTER_SUBJECT,
            *(prefix + name for name in channels for prefix in (CHANNEL_PREFIX, DRILL_PREFIX)),
            *(prefix + name for name in experiments for prefix in (EXPERIMENT_PREFIX, RESTORE_PREFIX)),
        },
        "severity": {severity.value for severity in Severity},
        "level": {level.value for level in _LEVELS},
        "group": set(),
    }
    for service in services:
        found["service"].add(service.name)
        if service.group:
            found["group"].add(service.group)
        for label, value in service.labels:
            found.setdefault(label, set()).add(value)
    return found


def read(
    label: str,
    values: Iterable[str],
    known: Known | None = None,
    suggest: _Suggest = suggestion,
) -> tuple[Matcher, ...]:
    """The matchers of one key of a `match:`: one of the values, and none of those that begin with `!`.

    With `known`, unknown labels and values are rejected. Raises NoMatcher.
    """
    patterns = tuple(masked(unicodedata.normalize("NFC", value)) for value in values)
    if not 1 <= len(patterns) <= PATTERNS_MAX:
        raise NoMatcher(f"expected 1 to {PATTERNS_MAX} values", "write one, or [one, another]")
    wanted = tuple(pattern for pattern in patterns if not pattern.startswith("!"))
    unwanted = tuple(pattern[1:] for pattern in patterns if pattern.startswith("!"))
    for pattern in (*wanted, *unwanted):
        if not pattern or len(pattern) > PATTERN_MAX or not is_line(pattern):
            what = f"a value must have 1 to {PATTERN_MAX} printable characters"
            raise NoMatcher(what, "`*` matches any value")
        if pattern.startswith("!"):
            raise NoMatcher("a value is negated twice", "write one `!`, or none")
    if known is not None:
        _check_known(label, (*wanted, *unwanted), known, suggest)
    made = (Matcher(label=label, patterns=wanted), Matcher(label=label, patterns=unwanted, is_not=True))
    return tuple(matcher for matcher in made if matcher.patterns)


def is_name(text: str) -> bool:
    """True if a text compares nothing, and so stands for a service."""
    return bool(text.strip()) and not re.search("[={]|!~", text)


def with_names_joined(texts: Collection[str]) -> list[str]:
    """The texts with one matcher in place of all names of services, since nothing has two names."""
    names = ",".join(filter(is_name, texts))
    matchers = [text for text in texts if not is_name(text)]
    return [f"service={names}", *matchers] if names else matchers


def read_text(text: str, known: Known | None = None, key: bytes = b"") -> tuple[Matcher, ...]:
    """The matchers of `label=value`, `label!=one,another` or `label=~regex`. Raises NoMatcher."""
    if label_matchers.is_alertmanager_syntax(text):
        return _checked(label_matchers.parse_typed(text, key), known)
    label, equals, value = text.partition("=")
    is_not = label.endswith("!")
    label = label.removesuffix("!").strip()
    if not equals or not label:
        raise NoMatcher(
            "not a valid matcher", "write it like team=payments, service=shop-* or severity!=info"
        )
    if masked(value) != value and not re.search("[*,]|^!", value):
        return _checked((label_matchers.make(label, "!=" if is_not else "=", value.strip(), key),), known)
    patterns = [pattern.strip() for pattern in masked(value).split(",")]
    return read(label, [f"!{pattern}" for pattern in patterns] if is_not else patterns, known)


def _checked(matchers: tuple[Matcher, ...], known: Known | None) -> tuple[Matcher, ...]:
    """Reject unknown labels, unless Prometheus alerts are accepted: a future alert may have any label."""
    if known is not None and ANY not in known.get("alertname", ()):
        for one in matchers:
            _check_known(
                one.label, filter(None, one.patterns) if one.syntax is Syntax.TEXT else (), known, suggestion
            )
    return matchers


def read_match(match: Mapping[str, Iterable[str]], known: Known | None = None) -> tuple[Matcher, ...]:
    """The matchers of a whole `match:`. Raises NoMatcher."""
    return tuple(matcher for label, values in match.items() for matcher in read(label, values, known))


def _check_known(label: str, patterns: Iterable[str], known: Known, suggest: _Suggest) -> None:
    """Reject an unknown label, and an unknown value that is not a glob."""
    if label not in known:
        raise unknown_label(label, known, suggest)
    values = known[label]
    for pattern in patterns:
        if not is_glob(pattern) and pattern not in values and ANY not in values:
            raise unknown_value(label, pattern, values, suggest)


def unknown_label(label: str, labels: Iterable[str], suggest: _Suggest = suggestion) -> NoMatcher:
    """The error for a label that is not among `labels`."""
    return NoMatcher(f"nothing has a label `{shown_key(label)}`", suggest(label, labels))


def unknown_value(label: str, value: str, values: Iterable[str], suggest: _Suggest = suggestion) -> NoMatcher:
    """The error for a value that is not among `values`."""
    what = f"nothing has the {shown_key(label)} `{shown_key(value)}`"
    return NoMatcher(what, suggest(value, sorted(values)))
