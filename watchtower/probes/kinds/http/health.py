"""Reads the health document in an HTTP response.

Parsing would make a probe half again as expensive, so the last reading is reused while no component fails
and the document keeps its fingerprint.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import groupby
from typing import Final
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.model import Opinion, ResultKind
from watchtower.core.probing import health, health_formats
from watchtower.core.probing.conditions import Clause, Condition, is_negative
from watchtower.core.probing.excerpts import masked_name
from watchtower.core.probing.health import Component, HealthDocument
from watchtower.core.settings import SERVICES_MAX
from watchtower.probes.kinds.http import NO_BODY, HttpTarget, reads_body
from watchtower.probes.net.body import Body
from watchtower.probes.net.charsets import text_of
from watchtower.probes.net.curl import Headers
from watchtower.probes.probe import Failure, ProbeRun, json_facts

REUSED_MAX: Final = 50
"""After this many probes a document is parsed anyway, because a component may have been renamed."""
_ITEMS_MAX: Final = 10_000
"""Objects or lines of `readyz` in one document. So many block the other probes for about 0.1 s."""
_BEGINNING_BYTES: Final = 1_024
_START_BYTES: Final = 16
_POSSIBLE_START: Final = re.compile(rb"(?:\xef\xbb\xbf)?\s{0,64}(?:[{\[]|(?i:healthy|degraded|unhealthy))")
_STATE_WORDS: Final = re.compile(rb'tat(?:us|e)"\s*:\s*"(\w+)')
_INDICATORS: Final = re.compile(rb'indicator"\s*:\s*"(\w+)')
_FLAGS: Final = re.compile(rb'healthy?"\s*:\s*"?(\w+)')
"""Three patterns that begin with a literal are faster than one with alternatives."""
_CONSUL_HEALTH: Final = re.compile(
    r"/v1/health/(?:(?P<failing>state/(?:critical|warning)/?$)|(?P<instances>service/)|\w+/)"
)
_CONSUL_TOKEN_HEADERS: Final = ("authorization", "x-consul-token")
_SAYS_DOWN: Final = "its health document says down"
_MEDIA_TYPES: Final = ("application/health+json", "application/vnd.spring-boot.actuator")


class Reading(Struct, frozen=True):
    """What a response adds to an Observation. `cause` names the failing components.

    `warnings` has one if the document says that the service is down, and no condition decides.
    """

    facts: Mapping[str, str] = {}
    kept: Mapping[str, float | str] = {}
    cause: Failure | None = None
    warnings: tuple[str, ...] = ()


_NOTHING: Final = Reading()


class _Previous(Struct, gc=False):
    """The last reading of a target, what it was read for, and how many more probes may reuse it."""

    reading: Reading = _NOTHING
    conditions: tuple[Condition, ...] = ()
    fingerprint_of: Callable[[bytes], int] = hash
    fingerprint: int = 0
    uses_left: int = 0


@lru_cache(maxsize=SERVICES_MAX)
def _previous(_target: HttpTarget) -> _Previous:
    return _Previous()


def read(target: HttpTarget, status: int, headers: Headers, body: Body, run: ProbeRun) -> Reading:
    """The reading of a response, with the facts that the conditions test."""
    previous, is_sound = _previous(target), status < 400 and not body.cut
    may_reuse = is_sound and previous.uses_left and previous.conditions == run.conditions
    if may_reuse and previous.fingerprint == previous.fingerprint_of(body.raw):
        previous.uses_left -= 1
        return previous.reading
    clauses = [one for line in run.conditions for one in line.clauses if one.field.startswith("health")]
    if clauses and target.method == "HEAD":
        return _no_document(NO_BODY, clauses)
    of_consul = _empty_list(target, headers, clauses) if is_sound and body.raw.strip() == b"[]" else None
    reading = of_consul or _parse(target, status, headers, body, clauses=clauses, secrets=run.secrets)
    if any(reads_body(one) for line in run.conditions for one in line.clauses):
        reading = replace(reading, warnings=())
    if of_consul:  # its meaning depends on headers, which the fingerprint does not cover
        return reading
    was_in_vain = bool(may_reuse) and reading == previous.reading
    previous.reading, previous.conditions = reading, run.conditions
    previous.uses_left = REUSED_MAX if is_sound and not reading.cause else 0
    previous.fingerprint_of = _fingerprint_for(body.raw, reading, clauses, was_in_vain=was_in_vain)
    previous.fingerprint = previous.fingerprint_of(body.raw)
    return reading


def _fingerprint_for(
    raw: bytes, reading: Reading, clauses: Sequence[Clause], *, was_in_vain: bool
) -> Callable[[bytes], int]:
    """The cheapest hash that changes with all that the conditions test or, without any, with the states.

    `was_in_vain`: the last fingerprint changed although the reading did not, as it does with a request id.
    """
    if clauses:
        return _without_digits if all(one.field == "health" for one in clauses) else hash
    if not _POSSIBLE_START.match(raw):
        return _first_bytes
    if not reading.kept and len(raw) > _BEGINNING_BYTES:
        return _first_states
    return _states if was_in_vain and raw.startswith((b"{", b"[{")) else _without_digits


def _without_digits(raw: bytes) -> int:
    """Durations, sizes and times differ in each document."""
    return hash(raw.translate(None, b"0123456789"))


def _states(raw: bytes) -> int:
    return hash((raw[:2], *_STATE_WORDS.findall(raw), *_INDICATORS.findall(raw), *_FLAGS.findall(raw)))


def _first_states(raw: bytes) -> int:
    """JSON that is no health document may be the answer of any API, in any size."""
    return _states(raw[:_BEGINNING_BYTES])


def _first_bytes(raw: bytes) -> int:
    return hash(raw[:_START_BYTES])


def _parse(
    target: HttpTarget,
    status: int,
    headers: Headers,
    body: Body,
    *,
    clauses: Sequence[Clause],
    secrets: Sequence[str],
) -> Reading:
    # After an error status, a state that cannot be read fails: an unknown result would hide the outage.
    unreadable = "error" if status >= 400 else "unclear"
    is_health_url = health.is_health_url(target.url)
    may_be_word = is_health_url and len(body.raw) < _START_BYTES
    if not (clauses or may_be_word or _POSSIBLE_START.match(body.raw)):
        return _NOTHING
    if _POSSIBLE_START.match(body.raw) and (problem := body.cut or _excess(body.raw)):
        return Reading({f"{one.field}.{unreadable}": problem for one in clauses})
    content_type = headers.get("content-type").lower()
    text = text_of(body.raw, content_type)
    is_declared = bool(clauses) or is_health_url or content_type.startswith(_MEDIA_TYPES)
    value = json_facts(text).get("json", text)
    if isinstance(value, str):
        document = health_formats.of_text(value, is_declared=is_declared)
    else:
        document = health_formats.of_json(value, is_declared=is_declared)
    if document is None:
        return _no_document("the response is not a health document", clauses)
    return _reading(document, clauses, unreadable, secrets)


def _no_document(why: str, clauses: Sequence[Clause]) -> Reading:
    return Reading({f"{name}.error": why for one in clauses for name in ("health", one.field)})


def _reading(
    document: HealthDocument, clauses: Sequence[Clause], unreadable: str, secrets: Sequence[str]
) -> Reading:
    fields = {one.field for one in clauses}
    shown = document.narrowed(fields)
    components = list(_masked(shown.worst_first(), secrets))
    # A provider's other products do not explain why a name is missing.
    is_unrelated = shown.is_status_page and fields and "health" not in fields
    summary = "" if is_unrelated else health.summary(components)
    is_down = document.state is Opinion.DOWN and not document.may_be_other_api
    return Reading(
        dict(_fact(document, one, unreadable) for one in clauses),
        health.kept_facts(shown.state, components),
        Failure(shown.state, ResultKind.CONDITION, summary) if summary else None,
        (_SAYS_DOWN + (f": {summary}" if summary else ""),) if is_down else (),
    )


def _masked(worst_first: Sequence[Component], secrets: Sequence[str]) -> Iterator[Component]:
    """Masking thousands of names would block the other probes, so those that are only counted get none."""
    for state, alike in groupby(worst_first, key=lambda component: component.state):
        for place, component in enumerate(alike):
            yield Component(
                masked_name(component.name, secrets) if place < health.COMPONENTS_MAX else "", state
            )


def _empty_list(target: HttpTarget, headers: Headers, clauses: Sequence[Clause]) -> Reading | None:
    """The reading of `[]` if it comes from Consul, where its meaning depends on what was asked.

    No failing check is good news. No instance of a service is not, and Consul also leaves out whatever the
    token may not read.
    """
    url = urlsplit(target.url)
    if (asked := _CONSUL_HEALTH.search(url.path)) is None:
        return None
    if not asked["failing"]:
        why = "Consul lists no instance or check"
        return replace(_no_document(why, clauses), warnings=(why,) if asked["instances"] else ())
    has_token = target.bearer_file or "token=" in url.query
    has_token = has_token or any(name.lower() in _CONSUL_TOKEN_HEADERS for name, _ in target.headers)
    # Consul does not tell a request without a token that it has left something out.
    may_be_filtered = not has_token and headers.get("x-consul-default-acl-policy") == "deny"
    if may_be_filtered or headers.get("x-consul-results-filtered-by-acls") == "true":
        why = "Consul's ACLs may hide checks: send a token that reads all"
        return Reading({f"{one.field}.unclear": why for one in clauses})
    return _reading(HealthDocument(Opinion.UP), clauses, "unclear", ())


def _excess(raw: bytes) -> str:
    items = raw.count(b"{") + raw.count(b"\n[")
    return f"it has more than {_ITEMS_MAX:,} items" if items > _ITEMS_MAX else ""


def _fact(document: HealthDocument, clause: Clause, unreadable: str) -> tuple[str, str]:
    field, state = clause.field, document.state_of(clause.field)
    if state is None:
        return f"{field}.error", f"{field} is missing"
    # A state that nobody knows is no evidence for `!= down`.
    if state is Opinion.UNKNOWN and is_negative(clause) and state.value not in str(clause.value):
        return f"{field}.{unreadable}", "the reported state is not up, degraded or down"
    return field, state.value
