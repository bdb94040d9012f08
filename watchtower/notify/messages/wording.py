"""The parts that messages share: names, subject line, evidence, links and dependencies.

All text is cleaned and truncated here. Escaping is left to the channel's format.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from itertools import accumulate
from typing import Final
from urllib.parse import quote

from msgspec.structs import replace

from watchtower.core.alerting.flapping import gets_each_failure
from watchtower.core.alerting.incidents import Ending
from watchtower.core.dependencies.causes import AffectedServices
from watchtower.core.dependencies.risk import Threat
from watchtower.core.formatting import listed, plural, rounded_duration, utc_and_local, with_more
from watchtower.core.meanings import CloseCause, Meaning, StatusCause
from watchtower.core.model import (
    DRILL_PREFIX,
    EVIDENCE_TEXT_MAX,
    Evidence,
    Incident,
    Level,
    Muted,
    Notice,
    Notification,
    Opinion,
    finding_of,
)
from watchtower.core.probing import health
from watchtower.core.probing.route53 import Finding
from watchtower.core.records.certificates import certificate_title, is_certificate
from watchtower.core.records.chaos import EXPERIMENT_PREFIX, RESTORE_PREFIX
from watchtower.core.records.prometheus import SHORT_MAX, Alert, alert_title, is_posted
from watchtower.core.rules import action_links
from watchtower.core.rules.chaos_builtin import TEST_OUTAGE
from watchtower.core.schema.prometheus import alert_links, shown_labels
from watchtower.core.settings import CHANNEL_PREFIX, CLUSTER_SUBJECT, PEER_PREFIX, PeerSettings, Settings
from watchtower.core.verdicts.quorum import failed_probes_text
from watchtower.notify.message import (
    LINE_MAX,
    MARK,
    SUBJECT_MAX,
    Fact,
    Group,
    Link,
    LinkKind,
    Message,
    PeerEvidence,
    Tone,
    clean,
    clean_lines,
    filled,
)
from watchtower.notify.messages.facts import RootCause

TONES: Final = {
    Level.DOWN: Tone.FAILURE,
    Level.DEGRADED: Tone.WARNING,
    Level.PARTIAL: Tone.WARNING,
    Level.UNKNOWN: Tone.WARNING,
    Level.UP: Tone.SUCCESS,
}
NAME_MAX: Final = 60

CAUSE_MAX: Final = 48
EVIDENCE_MAX: Final = 9
_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)
_MEASURED: Final = re.compile(
    r"""(?P<code>\b(?:HTTP|SMTP|status|code|error)\ \d+)  # a number that names the error
    | \b(?:[0-9a-f]{0,4}:){2,7}[0-9a-f]{1,4}\b  # an IPv6 address
    | \b\d[\d.,]*(?:\ (?:ms|s|min|h|hours?|days?|bytes?|[kKMGT]i?B)\b)?""",
    re.VERBOSE,
)
"""What differs between peers that see the same error: numbers with their units, and addresses."""

_ENDS_LINK: Final = re.compile(r'[\s<>"|]')
NAMED_MAX: Final = 10
ADDRESS_MAX: Final = 120
AFFECTS_MAX: Final = 100
"""The maximum length of the list of affected services above the button."""
NOBODY: Final = "Nobody has acknowledged it."
_ALERT_LINK_KINDS: Final = {
    "Runbook": LinkKind.RUNBOOK,
    "Dashboard": LinkKind.DASHBOARD,
    "Graph": LinkKind.GRAPH,
}
_PHRASE: Final = {
    Level.DOWN: "is down",
    Level.DEGRADED: "is degraded",
    Level.PARTIAL: "fails from some locations",
    Level.UNKNOWN: "has an unknown status",
    Level.UP: "is up",
}
_MARKUP: Final = str.maketrans({mark: quote(mark) for mark in "<>`@ "})


def name_of(subject: str, settings: Settings) -> str:
    """The display name of an incident's subject."""
    if subject.startswith(TEST_OUTAGE):
        return "test outage"
    if is_posted(subject):
        return clean(alert_title(subject), 2 * NAME_MAX)
    if is_certificate(subject):
        return clean(certificate_title(subject), 2 * NAME_MAX)
    if subject == CLUSTER_SUBJECT:
        return "the cluster"
    for prefix, name in (
        (PEER_PREFIX, "peer"),
        (CHANNEL_PREFIX, "channel"),
        (DRILL_PREFIX, "fire drill on"),
        (EXPERIMENT_PREFIX, "experiment"),
        (RESTORE_PREFIX, "restore of"),
    ):
        if subject.startswith(prefix):
            return clean(f"{name} {subject.removeprefix(prefix)}", NAME_MAX)
    service = settings.services.get(subject)
    return clean(service.shown_as if service else subject, NAME_MAX)


def address_of(subject: str, settings: Settings) -> str:
    """The address at which a service is probed, without secrets or characters that could be markup."""
    service = settings.services.get(subject)
    return clean(service.target.public_address().translate(_MARKUP), ADDRESS_MAX) if service else ""


def opening(subject: str, name: str) -> str:
    """The name at the start of a sentence: `Peer b`. Service names keep their spelling."""
    return name if is_service(subject) else name[:1].upper() + name[1:]


def phrase(subject: str, level: Level, adverb: str = "", *, is_intermittent: bool = False) -> str:
    """The status as a predicate: `is down`, `is still down`, `still fails from some locations`."""
    text = "fails some of its requests" if is_intermittent else _phrase(subject, level)
    verb, _, rest = text.partition(" ")
    return " ".join(filter(None, (verb, adverb, rest) if verb in ("is", "does") else (adverb, verb, rest)))


def is_intermittent(record: Notice | Incident) -> bool:
    """True for a partial outage of a service that fails some of its requests."""
    is_by_turns = record.meaning.status is StatusCause.SOME_REQUESTS or failed_probes(record.evidence)
    return record.level is Level.PARTIAL and bool(is_by_turns)


def _phrase(subject: str, level: Level) -> str:
    if subject == CLUSTER_SUBJECT:
        return "has a problem"
    if subject.startswith(CHANNEL_PREFIX):
        return "may not work" if level is Level.DEGRADED else "does not work"
    if subject.startswith((EXPERIMENT_PREFIX, RESTORE_PREFIX)):
        return "needs attention"
    if is_certificate(subject):
        return "needs to be renewed"
    return "is firing" if is_posted(subject) else _PHRASE[level]


def is_service(subject: str) -> bool:
    """False for watchtower's own subjects: peers, channels, drills and the cluster."""
    return subject != CLUSTER_SUBJECT and "/" not in subject


def ending(subject: str, cause: CloseCause, settings: Settings) -> tuple[str, str]:
    """The state and phrase for an incident that was closed. A removed service has not recovered."""
    if cause is CloseCause.UNKNOWN:
        return "ENDED", "has ended"
    if cause is CloseCause.BEHIND_LOGIN:
        return "CLOSED", "is behind a login"
    how = Ending.of(cause)
    if how is Ending.CLOSED and subject in settings.services:  # resumed since, or of another kind now
        return "CLOSED", "has been reconfigured"
    if is_posted(subject) and how is not Ending.CLOSED:
        return ("EXPIRED", "has expired") if how is Ending.EXPIRED else ("RESOLVED", "is resolved")
    if recovery := _recovery_phrase(subject, how, settings):
        return "RECOVERED", recovery
    return "CLOSED", "is no longer monitored"


def _recovery_phrase(subject: str, how: Ending, settings: Settings) -> str:
    """How the subject has recovered; "" if it is no longer configured."""
    if subject.startswith(RESTORE_PREFIX):
        return "is complete"
    if is_certificate(subject):
        return "has been renewed" if how is Ending.RESOLVED else ""
    if subject.startswith(EXPERIMENT_PREFIX) and how is Ending.RESOLVED:
        return "has a new result"
    if subject.startswith(CHANNEL_PREFIX) and subject.removeprefix(CHANNEL_PREFIX) in settings.channels:
        return "works again"
    if subject in settings.services or subject == CLUSTER_SUBJECT or subject.startswith(DRILL_PREFIX):
        return "is up again"
    return "has ended" if subject.startswith(TEST_OUTAGE) else ""


def period(since_wall: float, until_wall: float, settings: Settings) -> str:
    """A period as text: `from 2026-10-01 14:00:00 UTC to 2026-10-01 14:00:40 UTC, 40 s`."""
    began, ended = (utc_and_local(wall, settings.alerting.timezone) for wall in (since_wall, until_wall))
    return f"from {began} to {ended}, {rounded_duration(until_wall - since_wall)}"


def subject_line(parts: list[str], settings: Settings) -> str:
    """Join the parts and append the cluster's name. Neither that nor a final MARK is cut off."""
    tail = clean(f" - {settings.cluster.name}", NAME_MAX)
    text = " ".join(part for part in parts if part)
    mark = MARK if text.endswith(MARK) else ""
    room = SUBJECT_MAX - len(mark) - len(tail) - 1
    return f"{clean(text.removesuffix(mark), room)}{mark} {tail}"


# Lists


def listing(title: str, lines: Sequence[str], total: int) -> Group:
    """A group with the first NAMED_MAX lines of `total` entries, and a line that counts the others."""
    shown = [clean(line, LINE_MAX) for line in lines[:NAMED_MAX]]
    return Group(title=title, lines=with_more(shown, total), omitted=max(total - len(shown), 0))


def share(count: int, total: int) -> str:
    """So many of the members of a digest: `both`, `all 12` or `11 of 12`."""
    if count < total:
        return f"{count} of {total}"
    return "both" if total == 2 else f"all {total}"


def label(name: str, value: str) -> str:
    """Format a label. A long value keeps its suffix, where the names of pods and hosts differ."""
    half = NAME_MAX // 2
    value = clean(value, SHORT_MAX)  # half a secret would not be recognized
    start = value[: half - 1].partition("@")[0]  # and `api:1@sh…` would be mistaken for a secret
    short = value if len(value) <= NAME_MAX else f"{start}…{value[-half:]}"
    return f"{clean(name, half)}={clean(short, NAME_MAX)}"


def stored_listing(title: str, lines: Sequence[str], omitted: int) -> tuple[Group, ...]:
    """A group of lines from the ledger, and one that counts the `omitted` entries. None for an empty list."""
    if not lines and not omitted:
        return ()
    cleaned = [clean(line, LINE_MAX) for line in lines]
    return (Group(title=title, lines=with_more(cleaned, len(cleaned) + omitted), omitted=omitted),)


# Evidence


def cause(evidence: tuple[Evidence, ...]) -> str:
    """The error that most of the failing peers saw. The first one wins a tie."""
    finding = finding_of(evidence)
    failing = (item for item in evidence if item.opinion in _FAILING and (item.finding or "") == finding)
    texts = [_error_text(item) for item in failing]
    if len(set(texts)) == 1:  # This is the fast path for nearly all rows of a large digest.
        return clean(texts[0], LINE_MAX)
    texts = [clean(text, LINE_MAX) for text in texts]
    counts = Counter(_error_key(text) for text in texts if text)
    if not counts:
        return ""
    most_common, _ = counts.most_common(1)[0]
    return next(text for text in texts if _error_key(text) == most_common)


def _error_text(vote: Evidence) -> str:
    return vote.meaning.last_failure if vote.meaning.is_last else vote.text


def _error_key(text: str) -> str:
    """Equal for texts of the same error, such as `answered in 2.31 s` and `answered in 950 ms`."""
    return short_reason(_MEASURED.sub(lambda found: found["code"] or "#", clean(text, LINE_MAX)))


def cause_or_reason(subject: str, evidence: tuple[Evidence, ...], reason: str, meaning: Meaning) -> str:
    """What the peers saw, or else `reason`, except for a probed service, where it only counts votes."""
    if seen := cause(evidence):
        return seen + last_report(subject, meaning)
    if meaning.status is StatusCause.SOME_REQUESTS:  # the last probe of each peer may have succeeded
        return clean(meaning.detail, LINE_MAX)
    return "" if evidence and is_service(subject) else clean(reason, LINE_MAX)


def last_report(subject: str, meaning: Meaning) -> str:
    """The clause of a reason in which a failing peer names its own problem, which no probe shows; or ""."""
    if meaning.status is not StatusCause.PEER_PROBLEM or not subject.startswith(PEER_PREFIX):
        return ""
    return "; it last reported: " + clean(meaning.detail, LINE_MAX)


def headline_cause(evidence: tuple[Evidence, ...], text: str) -> str:
    """The cause for a subject line. For a failed standby, `text` would begin with the part that works."""
    return "the standby is down" if finding_of(evidence) == Finding.STANDBY_DOWN else short_reason(text)


def short_reason(text: str) -> str:
    """Shorten a reason for the subject line: drop further reasons, then details."""
    text = health.abridged(text, CAUSE_MAX)
    for mark in ("; ", " ("):
        text = text if len(text) <= CAUSE_MAX else text.partition(mark)[0]
    return clean(text, CAUSE_MAX)


def score(evidence: tuple[Evidence, ...], news: tuple[Evidence, ...] = ()) -> str:
    """The share of peers that saw the `cause` of the `news`, or else of all votes, such as `2/3 peers`."""
    news = news or evidence
    failing = [item for item in evidence if item.opinion in _FAILING]
    if finding_of(news) == Finding.STANDBY_DOWN:  # the subject line names that in place of an error
        failing = [item for item in failing if item.finding == Finding.STANDBY_DOWN]
    elif key := _error_key(cause(news)):
        failing = [item for item in failing if _error_key(_error_text(item)) == key]
    return f"{len(failing)}/{len(evidence)} peers" if evidence else ""


def failed_probes(evidence: tuple[Evidence, ...]) -> str:
    """`4 of the last 10 probes failed` for a service that fails some of its requests, or ""."""
    counted = max((item.failed_probes for item in evidence if item.failed_probes), default=None)
    return failed_probes_text(counted) if counted else ""


def flapping_remark(alert: Notification, settings: Settings) -> str:
    """The note on an alert whose end will wait because its problem is flapping; or ""."""
    problem = alert.notice.problem
    if not (problem and problem.is_flapping):
        return ""
    if alert.outage_number and gets_each_failure(alert.channel, alert.notice, settings):
        return "It keeps failing."
    wait = rounded_duration(problem.wait_s)
    return f"It keeps failing, so its end will be reported after {wait} without a failure."


def still_muted(why: Muted) -> str:
    """The silence or maintenance that would mute the next failure, for a recovery."""
    return clean(why.text, LINE_MAX)


def unconfirmed(notice: Notice, *, is_alone: bool = False) -> str:
    """The mark of a status that one peer reports alone, or for which too few named peers were left; or ""."""
    has_too_few_peers = bool(notice.evidence) and notice.meaning.is_unconfirmed
    return MARK if is_alone or has_too_few_peers else ""


def votes(evidence: tuple[Evidence, ...]) -> str:
    """The votes as text: `a, b: down; others: c up`, or `c up (probing again)` after a failed probe."""
    peers_by_vote: dict[tuple[Opinion, bool], list[str]] = {}
    for item in evidence:
        is_probing_again = item.suspect and item.opinion not in _FAILING
        peers_by_vote.setdefault((item.opinion, is_probing_again), []).append(clean(item.peer, NAME_MAX))
    agreeing = []
    dissent = []
    for (opinion, is_probing_again), peers in peers_by_vote.items():
        names = ", ".join(peers)
        if opinion in _FAILING:
            agreeing.append(f"{names}: {opinion}")
        elif is_probing_again:
            dissent.append(f"{names} {opinion} (probing again)")
        else:
            dissent.append(f"{names} {opinion}")
    tail = [f"others: {', '.join(dissent)}"] if agreeing and dissent else dissent
    return clean("; ".join([*agreeing, *tail]), LINE_MAX)


def peer_evidence(evidence: tuple[Evidence, ...], settings: Settings) -> tuple[PeerEvidence, ...]:
    """What each peer saw, and from where."""
    zones = {peer.name: peer.zone for peer in settings.cluster.peers}
    return tuple(
        PeerEvidence(
            peer=clean(item.peer, NAME_MAX),
            zone=clean(zones.get(item.peer, ""), NAME_MAX),
            opinion=item.opinion.value,
            text=clean(item.text, EVIDENCE_TEXT_MAX),
            latency_ms=item.latency_ms,
            suspect=item.suspect,
        )
        for item in evidence[:EVIDENCE_MAX]
    )


# Alerts from Prometheus


def level_word(subject: str, level: Level) -> str:
    """The status in capitals, such as `DOWN`, or `FIRING` for a Prometheus alert."""
    if is_certificate(subject):
        return "EXPIRING"
    return "FIRING" if is_posted(subject) else level.value.upper()


def with_alert(message: Message, incident: Incident | None) -> Message:
    """Add the description, labels and links of the alert that opened `incident`, if one did."""
    if incident is None or not incident.alert:
        return message
    alert = incident.alert
    facts = _facts_of_alert(alert, message)
    outline = message.outline
    if outline is not None:
        already_shown = {text for _, text in outline.facts}
        details = [(label, text) for label, text in facts if text not in already_shown]
        outline = replace(outline, details=(*details, *outline.details))
    return replace(
        message,
        outline=outline,
        facts=(*facts, *message.facts),
        links=(*message.links, *links_of_alert(alert)),
        alert=alert,
    )


def _facts_of_alert(alert: Alert, message: Message) -> tuple[Fact, ...]:
    labels = (f"{name}={value}" for name, value in shown_labels(alert).items() if name != "alertname")
    summary = alert.annotations.get("summary") or alert.annotations.get("message", "")
    # The reason is the start of the summary, as it was when the message was queued.
    already_said = {message.reason, *(text for _, text in message.facts)}
    facts = filled(
        ("Summary", "" if clean(summary, LINE_MAX).rstrip(".") in already_said else summary),
        ("Description", alert.annotations.get("description", "")),
        ("Labels", ", ".join(labels)),
    )
    return tuple((label, clean_lines(text)) for label, text in facts)


# Links


def links_of_alert(alert: Alert) -> tuple[Link, ...]:
    """The links to the alert's runbook, dashboard and graph."""
    return _web_links(
        Link(kind=_ALERT_LINK_KINDS[name], name=name, url=_encoded(url))
        for name, url in alert_links(alert).items()
    )


def unresponsive_peers(evidence: tuple[Evidence, ...], settings: Settings) -> set[str]:
    """The other peers that had stopped responding when the evidence was taken."""
    return {vote.peer for vote in evidence if vote.meaning.is_last} - {settings.me}


def links(
    subject: str, settings: Settings, *, incident: int = 0, mark: str = "", absent: Collection[str] = ()
) -> tuple[Link, ...]:
    """The links of a message: actions on `incident` if given, runbook, dashboard, the subject's page.

    They avoid the `absent` peers, and a peer that is the subject itself.
    """
    if subject.startswith(PEER_PREFIX) and subject != PEER_PREFIX + settings.me:
        absent = {*absent, subject.removeprefix(PEER_PREFIX)}
    wanted = _action_links(subject, incident, mark, settings, absent) if incident else []
    if service := settings.services.get(subject):
        wanted.append(Link(kind=LinkKind.RUNBOOK, name="Runbook", url=_encoded(service.runbook)))
        wanted.append(Link(kind=LinkKind.DASHBOARD, name="Dashboard", url=_encoded(service.dashboard)))
    wanted += _pages(LinkKind.STATUS, "Status", _page_of(subject, incident, settings), settings, absent)
    return _web_links(wanted)


def _page_of(subject: str, incident: int, settings: Settings) -> str:
    if incident and is_posted(subject):
        return f"incidents/{incident}"
    if is_certificate(subject):
        return "certificates"
    if subject.startswith(PEER_PREFIX):
        return "#peers"
    return f"services/{quote(subject)}" if subject in settings.services else ""


def overview(settings: Settings, page: str = "incidents", absent: Collection[str] = ()) -> tuple[Link, ...]:
    """Links to a page about all incidents."""
    return _web_links(_pages(LinkKind.INCIDENTS, "All incidents", page, settings, absent))


def map_links(settings: Settings, absent: Collection[str]) -> tuple[Link, ...]:
    """Links to the dependency map."""
    return _web_links(_pages(LinkKind.MAP, "Map", "map", settings, absent))


def acknowledge_all(digest: str, count: int, settings: Settings, absent: Collection[str]) -> tuple[Link, ...]:
    """Links that acknowledge the `count` alerts of the digest with this id."""
    subject = action_links.of_digest(digest)
    code = action_links.code(settings, subject, "")
    if not code:
        return ()
    pages = _pages(
        LinkKind.ACKNOWLEDGE_ALL, f"Acknowledge all {count}", f"a/{subject}/{code}", settings, absent
    )
    return _web_links(replace(link, alert_count=count) for link in pages)


def _web_links(given: Iterable[Link]) -> tuple[Link, ...]:
    return tuple(link for link in given if is_web(link.url))


def is_web(url: str) -> bool:
    """Only web addresses become links, and only if nothing in them could end the link."""
    return url.startswith(("http://", "https://")) and not _ENDS_LINK.search(url)


def _encoded(url: str) -> str:
    """`url` with its spaces and bars percent-encoded, and in its query all else that could end a link."""
    query = re.sub(r"^[^?#]*", "", url)
    page = url.removesuffix(query).replace(" ", "%20").replace("|", "%7C")
    return page + _ENDS_LINK.sub(lambda found: quote(found[0]), query)


def _action_links(
    subject: str, incident: int, mark: str, settings: Settings, absent: Collection[str]
) -> list[Link]:
    """The links to acknowledge and silence. A second peer may be reachable when the sender is not."""
    code = action_links.code(settings, incident, mark)
    if not code:
        return []
    first, *spare = _pages(LinkKind.ACKNOWLEDGE, "Acknowledge", f"a/{incident}/{code}", settings, absent)
    if action_links.may_silence(subject):
        return [first, first.to_silence(), *spare]
    return [first, *spare]


def _pages(kind: LinkKind, name: str, page: str, settings: Settings, absent: Collection[str]) -> list[Link]:
    """Links to `page` at the public URL, or else on two peers that answer, beginning with this one."""
    if settings.http.public_url:
        return [Link(kind=kind, name=name, url=_public_root(settings) + page)]
    peers = sorted(settings.cluster.peers, key=lambda peer: peer.name != settings.me)
    answering = [peer for peer in peers if peer.name not in absent]
    return [
        Link(kind=kind, name=name, url=_root_on(peer, settings) + page, peer=peer.name)
        for peer in answering[:2] or peers[:1]
    ]


def on_this_peer(given: Iterable[Link], settings: Settings) -> tuple[Link, ...]:
    """For each link to a status or the incidents at the public URL, one to the same page on this peer."""
    me = next((peer for peer in settings.cluster.peers if peer.name == settings.me), None)
    if me is None or not settings.http.public_url:
        return ()
    public_root = _public_root(settings)
    own_root = _root_on(me, settings)
    if own_root == public_root:
        return ()
    return _web_links(
        replace(link, url=own_root + link.url.removeprefix(public_root), peer=me.name)
        for link in given
        if link.kind in (LinkKind.STATUS, LinkKind.INCIDENTS)
    )


def _public_root(settings: Settings) -> str:
    return f"{settings.http.public_url.rstrip('/')}/"


def _root_on(peer: PeerSettings, settings: Settings) -> str:
    parts = (peer.http_url.rstrip("/"), settings.http.base_path.strip("/"))
    return "/".join(filter(None, parts)) + "/"


# Dependencies


def number_of(incident: Incident | None) -> str:
    """The text that follows a name: ` (incident 7)`, or "" if the ledger has no such incident."""
    return f" (incident {incident.number})" if incident and incident.number else ""


def root_cause(roots: Iterable[RootCause], settings: Settings) -> str:
    """The root cause, such as `Orders DB is down (incident 7)`, or "" if no dependency explains it."""
    texts = []
    for root in roots:
        level = root.incident.level if root.incident else Level.DOWN
        texts.append(f"{name_of(root.subject, settings)} is {level.value}{number_of(root.incident)}")
    return clean(", ".join(texts), LINE_MAX)


def first_and_others(names: list[str]) -> tuple[str, str]:
    """The names that fit above the button, as in `shop, login and 3 more`, and the others."""
    count = max(1, sum(size <= AFFECTS_MAX for size in accumulate(len(name) + 2 for name in names)))
    return listed(names, count), ", ".join(names[count:])


def in_one_line(names: list[str]) -> str:
    """The first NAMED_MAX names, and how many more there are."""
    return clean(listed(names, NAMED_MAX), LINE_MAX)


def dependents(affected: AffectedServices) -> list[str]:
    """The affected services, such as `shop (failing)`."""
    names = []
    for row in affected.rows:
        name = clean(row.title, NAME_MAX)
        effects = ("failing" if row.is_failing else "", clean(row.degraded, NAME_MAX))
        effect = ", ".join(filter(None, effects))
        names.append(f"{name} ({effect})" if effect else name)
    return names


def risk_phrase(threat: Threat | None) -> str:
    """A phrase like `one failure away from losing 4 services`, for a service that has lost its replicas.

    Services are counted in the same way as in the audit.
    """
    if threat is None:
        return ""
    others_down = len(threat.down) - 1
    count = others_down + len(threat.degraded)
    if not count:
        return "one failure away from an outage"
    return f"one failure away from {'losing' if others_down > 0 else 'degrading'} {plural(count, 'service')}"
