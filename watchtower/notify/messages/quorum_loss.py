"""The messages that a peer sends without a majority: majority lost, down, recovered and missed.

An unconfirmed alert is the ordinary alert (quorum_loss_body.py), marked. It has the subject line, the page
key and the webhook fields of a `notice`, because it belongs to no incident of the ledger.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import mentions
from watchtower.core.formatting import listed, utc_and_local
from watchtower.core.meanings import CLOSE_REASONS, PLAIN, CloseCause, Meaning
from watchtower.core.model import Incident, Level, NoticeKind, Severity, Step
from watchtower.core.quorum_loss.flapping import STABLE_S
from watchtower.core.records.prometheus import is_posted
from watchtower.core.schema.prometheus import shown_labels
from watchtower.core.settings import CLUSTER_SUBJECT, Settings
from watchtower.core.status import Content, Outgoing
from watchtower.notify.formats.layout import layout_of
from watchtower.notify.message import (
    BEGAN,
    LINE_MAX,
    NOTICE,
    OTHER_PEERS_NOTE,
    OUTAGE_ENDED,
    SUBJECT_MAX,
    UNCONFIRMED,
    UNSEEN_ACKS,
    WHY,
    Fact,
    Group,
    GroupedAlert,
    Link,
    Member,
    Message,
    Outline,
    Tone,
    clean,
    direct_footer,
    filled,
    marked,
)
from watchtower.notify.messages import digests
from watchtower.notify.messages.facts import has_later_warning
from watchtower.notify.messages.quorum_loss_body import MEMBERS_MAX, body_of, leaves_warning
from watchtower.notify.messages.render import UNDELIVERED_NOTE, fallback_note
from watchtower.notify.messages.wording import (
    NAMED_MAX,
    TONES,
    ending,
    first_and_others,
    in_one_line,
    level_word,
    listing,
    name_of,
    on_this_peer,
    overview,
    short_reason,
    subject_line,
)
from watchtower.notify.providers import alertmanager

LISTED_WHEN_CUT_OFF_MAX: Final = 3
"""If every probe fails, the peer's own network is the likely cause, and a long list would mislead."""
HINDERING_SYNC_S: Final = 0.4
"""With faster syncs a write is still confirmed in time."""
REPEAT_NOTE: Final = "This may be a repeat: the first attempt was not confirmed."
UNSTABLE_NOTE: Final = (
    "The majority comes and goes. Further losses are not reported until it has been stable for "
    f"{STABLE_S / 60:.0f} minutes."
)
_MEMBER_KINDS: Final = {Content.RESOLVED: NoticeKind.RESOLVED, Content.MISSED: NoticeKind.MISSED}
_HEADINGS: Final = {
    "FIRING": "Firing",
    "EXPIRED": "Expired",
    "RESOLVED": "Recovered",
    "RECOVERED": "Up again",
}


def describe(
    outgoing: Outgoing, settings: Settings, at_wall: float, *, may_repeat: bool, channel: str = ""
) -> Message:
    """The message for `outgoing` on `channel`, which is by default its first. Never raises."""
    channel = channel or outgoing.channels[0]
    message = _content(outgoing, settings, at_wall)
    if outgoing.incidents and settings.traits(channel).lists_whole_group:
        alerts = [
            _grouped_alert(incident, message, settings) for incident in outgoing.incidents + outgoing.rest
        ]
        if channel == outgoing.channels[0]:
            alerts += _warnings(outgoing, settings)
        message = replace(message, alert_group=alertmanager.group_of(outgoing.group, alerts, settings))
    message = _with_working_links(message, outgoing, settings)
    return replace(
        message,
        notes=(*_notes(outgoing, channel, may_repeat=may_repeat), *message.notes, OTHER_PEERS_NOTE),
        mentions=_mentions(outgoing, channel, settings, at_wall),
        footer=direct_footer(outgoing.id, settings),
        delivery_id=outgoing.id,
        is_repeat=may_repeat,
        cluster=settings.cluster.name,
        peer=settings.me,
        kind=NOTICE,
        title=message.title or message.subject,
        at_wall=at_wall,
        root=_thread(outgoing, channel, settings),
        # A peer that takes over does not know the Slack thread, and searches only the channel for a repeat.
        is_broadcast=True,
        timezone=settings.alerting.timezone,
    )


def _content(outgoing: Outgoing, settings: Settings, at_wall: float) -> Message:
    """What the message says: its subject, summary, outline and facts."""
    if outgoing.content is Content.NO_MAJORITY:
        return _no_majority(outgoing, settings)
    if outgoing.is_removed:
        return _removed(outgoing, settings)
    if outgoing.incidents or outgoing.content is not Content.RESOLVED:
        return _of_incidents(outgoing, settings, at_wall)
    if CLUSTER_SUBJECT in outgoing.subjects:
        return _majority_is_back(settings)
    return _taken_over(outgoing, settings)


def _thread(outgoing: Outgoing, channel: str, settings: Settings) -> str:
    """A mail may continue the thread of an earlier alert, but a page always has the alert's own key."""
    if outgoing.thread and not settings.traits(channel).has_pages:
        return outgoing.thread
    return outgoing.alerts[0].thread


def in_place_of_alert(end: Outgoing, settings: Settings, at_wall: float) -> Message:
    """The recovery that replaces an alert. For the loss of the majority, it keeps the cause."""
    message = describe(end, settings, at_wall, may_repeat=False)
    if message.outline is None or CLUSTER_SUBJECT not in end.subjects:
        return message
    facts = (
        ("Was", clean(_causes(end, settings)[0].brief, LINE_MAX)),
        ("Ended", utc_and_local(at_wall, settings.alerting.timezone)),
    )
    return replace(message, outline=replace(message.outline, facts=facts))


def _of_incidents(outgoing: Outgoing, settings: Settings, at_wall: float) -> Message:
    """The ordinary message about the incidents, with the subject line and the fields of a notice."""
    if outgoing.content is Content.MISSED:
        outages = tuple(_as_missed(incident, outgoing) for incident in outgoing.incidents)
        outgoing = replace(outgoing, incidents=outages)
    body = body_of(outgoing, settings, at_wall)
    message = _as_notice(outgoing, body, settings)
    if outgoing.is_escalation:
        message = replace(_with_sentence(message, UNSEEN_ACKS), caveat=UNSEEN_ACKS)
    needs_no_majority = message.state == "CLOSED" or CLUSTER_SUBJECT in outgoing.subjects
    if not (outgoing.is_confirmed or needs_no_majority):
        message = _with_mark(message)
    return replace(message, members=_members(outgoing, body, settings))


def _as_notice(outgoing: Outgoing, body: Message, settings: Settings) -> Message:
    """All but the alert about a single service also link to the list of incidents."""
    if outgoing.content is Content.MISSED:
        message = _missed(outgoing, body, settings)
    elif any(is_posted(incident.service) for incident in outgoing.incidents):
        message = _posted(outgoing, body, settings)
    elif outgoing.content is Content.RESOLVED:
        message = _resolved(outgoing, body, settings)
    else:
        message = _down(outgoing, body, settings)
        if len(outgoing.incidents) == 1:
            return message
    return replace(message, links=(*body.links, *overview(settings)))


def _with_mark(message: Message) -> Message:
    """Mark the headline too, as Slack shows the subject only in its preview."""
    message = replace(message, is_unconfirmed=True)
    outline = message.outline
    if outline is not None:
        outline = replace(outline, headline=marked(outline.headline, message, LINE_MAX))
    return replace(message, outline=outline)


def _as_missed(incident: Incident, outgoing: Outgoing) -> Incident:
    """The outage that a summary is about. Its subject may be failing again."""
    since_wall, until_wall = outgoing.periods[incident.service]
    has_expired = bool(incident.alert and not incident.alert.is_resolved) and not incident.is_open
    end = Step(at_wall=until_wall, level=Level.UP, reason="", stored_meaning=PLAIN)
    if has_expired:
        end = replace(
            end,
            reason=CLOSE_REASONS[CloseCause.EXPIRED],
            stored_meaning=Meaning(close_cause=CloseCause.EXPIRED),
        )
    return replace(incident, since_wall=since_wall, closed_wall=until_wall, timeline=(end,))


def _grouped_alert(incident: Incident, message: Message, settings: Settings) -> GroupedAlert:
    """The incident for Alertmanager's JSON. The mark is an annotation, as labels identify an alert.

    A posted alert does not rest on this peer's probes, and is passed on unchanged unless there is a caveat.
    """
    alert = alertmanager.alert_of(incident, incident.alert or None, settings)
    if not message.is_unconfirmed or (incident.alert and not message.caveat):
        return alert
    mark = f"Sent by peer {settings.me} alone. {message.caveat}".rstrip()
    return replace(alert, annotations={UNCONFIRMED: f"{mark} {OTHER_PEERS_NOTE}"} | alert.annotations)


def _warnings(outgoing: Outgoing, settings: Settings) -> Iterator[GroupedAlert]:
    """The ledger's warnings in a recovery. Each fires only if the ledger will resolve it.

    It keeps the fingerprint that the ledger has given it, as the ledger may never learn of this message.
    """
    ends = {incident.service: incident for incident in outgoing.incidents if not incident.is_open}
    for incident in outgoing.warnings:
        end = ends.get(incident.service)
        if end is None:
            continue
        is_later = has_later_warning(incident, outgoing.channels[0], outgoing.state)
        if leaves_warning(end) and incident.number in outgoing.warned:
            degraded = replace(
                incident,
                level=Level.DEGRADED,
                reason=end.timeline[-1].reason,
                stored_meaning=PLAIN,
                evidence=(),
            )
            yield alertmanager.warning_of(degraded, settings, is_later=is_later)
        elif is_later and not leaves_warning(end):  # or else it ends under the fingerprint of the outage
            ended = replace(incident, closed_wall=end.closed_wall)
            yield alertmanager.warning_of(ended, settings, is_later=True)


def _with_working_links(message: Message, outgoing: Outgoing, settings: Settings) -> Message:
    outline = message.outline
    if outline and outline.links:
        outline = replace(outline, links=_working(outline.links, outgoing, settings))
    return replace(message, links=_working(message.links, outgoing, settings), outline=outline)


def _working(links: tuple[Link, ...], outgoing: Outgoing, settings: Settings) -> tuple[Link, ...]:
    """Leave out lost peers, and add the sender: a load balancer shuns a peer that has no majority."""
    reachable = tuple(link for link in links if link.peer not in outgoing.obstacles.missing)
    return reachable if outgoing.is_confirmed else (*reachable, *on_this_peer(links, settings))


def _notes(outgoing: Outgoing, channel: str, *, may_repeat: bool) -> Iterator[str]:
    if may_repeat:
        yield REPEAT_NOTE
    if outgoing.content is Content.RESOLVED and all(alert.copy_of for alert in outgoing.alerts):
        yield UNDELIVERED_NOTE
    if channel != outgoing.channels[0]:
        yield fallback_note(outgoing.channels[0])


def _mentions(outgoing: Outgoing, channel: str, settings: Settings, at_wall: float) -> tuple[str, ...]:
    # If a majority continues elsewhere, it mentions people in its own alert about this peer.
    is_blind = outgoing.content is Content.NO_MAJORITY and not outgoing.elsewhere
    if not (is_blind or outgoing.content is Content.DOWN):
        return ()
    return mentions.of_unconfirmed(
        channel, outgoing.subjects, settings, at_wall, outgoing.state.swaps, posted=outgoing.posted
    )


# The loss of the majority


class _Cause(Struct, frozen=True):
    """Why there is no majority: a phrase for the subject line, a full sentence, and advice."""

    brief: str
    sentence: str
    advice: str


def _no_majority(outgoing: Outgoing, settings: Settings) -> Message:
    cause, *further_causes = _causes(outgoing, settings)
    notes = [further.sentence for further in further_causes]
    notes += _consequences(outgoing, settings)
    notes.append(f"What to do: {cause.advice}")
    where = f" on peer {settings.me}" if outgoing.elsewhere else ""
    missing = outgoing.obstacles.missing
    return Message(
        state=NOTICE.upper(),
        tone=Tone.WARNING,
        subject=clean(f"[{settings.cluster.name}] MONITORING IS BLIND{where}: {cause.brief}", SUBJECT_MAX),
        summary=clean(cause.sentence, LINE_MAX),
        notes=tuple(clean(note, LINE_MAX) for note in notes),
        facts=(("Not reachable", _hosts(missing, settings)),) if missing else (),
        links=overview(settings),
    ).headed(f"Monitoring is blind{where}")


def _consequences(outgoing: Outgoing, settings: Settings) -> Iterator[str]:
    """Which alerts can still be expected."""
    if unhealthy_reason := outgoing.obstacles.unhealthy_reason:
        yield f"Peer {settings.me} is unhealthy: {unhealthy_reason}."
    yield _who_alerts(outgoing, settings)
    if outgoing.unprobed and not outgoing.elsewhere:
        yield f"No peer that may probe {_named(outgoing.unprobed, settings)} can be reached."
    if outgoing.is_unstable:
        yield UNSTABLE_NOTE


def _who_alerts(outgoing: Outgoing, settings: Settings) -> str:
    me = settings.me
    alerts_alone = settings.cluster.without_quorum.policy == "alert"
    if outgoing.elsewhere:
        text = f"The other peers continue: alerts come from {_listed(outgoing.elsewhere)}, not from {me}."
        stranded = sorted(set(outgoing.stranded).difference(outgoing.unprobed))
        if stranded and alerts_alone:
            text += (
                f" They may not probe {_named(stranded, settings)}, for which {me} sends unconfirmed alerts."
            )
        return text
    if alerts_alone:
        return f"Alerts continue, but are unconfirmed: they rely on the probes of peer {me} alone."
    return "No service alert is sent without a majority (`cluster.without_quorum.policy: hold`)."


def _removed(outgoing: Outgoing, settings: Settings) -> Message:
    headline = f"Peer {settings.me} was removed from the cluster, and closes its alerts"
    closed = [name_of(subject, settings) for subject in outgoing.subjects if subject != CLUSTER_SUBJECT]
    if CLUSTER_SUBJECT in outgoing.subjects:
        closed.insert(0, "MONITORING IS BLIND")
    first, others = first_and_others(closed)
    summary = "This is not a recovery. The remaining peers alert of whatever they see down."
    return Message(
        state="CLOSED",
        tone=Tone.SUCCESS,
        subject=subject_line([f"[CLOSED] {headline}"], settings),
        summary=summary,
        facts=(("Closed", in_one_line(closed)),),
        outline=Outline(
            headline=headline, text=summary, facts=(("Closed", first),), details=(("Also closed", others),)
        ),
        level=Level.UP.value,
    )


def _causes(outgoing: Outgoing, settings: Settings) -> list[_Cause]:
    """The measured problems that can explain the loss of the majority, or else the loss itself."""
    measured = [
        *_disk_errors(outgoing, settings),
        *_slow_disks(outgoing, settings),
        *_foreign_data(outgoing),
        *_bad_links(outgoing, settings),
    ]
    return measured or [_lack_of_majority(outgoing, settings)]


def _may_be_to_blame(peer: str, outgoing: Outgoing, settings: Settings) -> bool:
    """If other peers have a majority, their disks are good enough."""
    return peer == settings.me or not outgoing.elsewhere


def _disk_errors(outgoing: Outgoing, settings: Settings) -> Iterator[_Cause]:
    for peer, error in outgoing.obstacles.disk_errors.items():
        if _may_be_to_blame(peer, outgoing, settings):
            yield _Cause(
                f"peer {peer} cannot write to its disk ({error})",
                f"Peer {peer} cannot write its data: {error}.",
                f"make sure that the data folder of peer {peer} is writable and has free space.",
            )


def _slow_disks(outgoing: Outgoing, settings: Settings) -> Iterator[_Cause]:
    sync_s = outgoing.obstacles.slow_disks
    peers = sorted(peer for peer in sync_s if _may_be_to_blame(peer, outgoing, settings))
    longest_s = max((sync_s[peer] for peer in peers), default=0.0)
    # A slow disk does not explain failed links.
    is_linked = len(settings.cluster.peers) - len(outgoing.obstacles.missing) >= settings.majority
    if is_linked and longest_s >= HINDERING_SYNC_S:
        names = _listed(peers)
        whose = f"disks of peers {names} are" if len(peers) > 1 else f"disk of peer {names} is"
        times = ", ".join(f"{sync_s[peer]:.1f} s on {peer}" for peer in peers)
        yield _Cause(
            f"the {whose} slow ({longest_s:.1f} s for a sync)",
            f"The {whose} too slow to confirm outages: a sync takes {times}.",
            "check the storage under the data folder. A sync should take a few milliseconds.",
        )


def _foreign_data(outgoing: Outgoing) -> Iterator[_Cause]:
    reports = outgoing.obstacles.foreign_data
    if reports and not outgoing.elsewhere:
        peers = sorted(reports)
        yield _Cause(
            f"the data of another peer is on the volume of {_listed(peers)}",
            " ".join(f"Peer {peer}: {reports[peer].partition('. ')[0]}." for peer in peers),
            "stop these peers, give each its own volume again, and start them.",
        )


def _bad_links(outgoing: Outgoing, settings: Settings) -> Iterator[_Cause]:
    me = settings.me
    obstacles = outgoing.obstacles
    if obstacles.small_packets:
        peers = _listed(obstacles.small_packets)
        yield _Cause(
            f"peer {me} reaches {peers} only with small packets",
            f"Peer {me} reaches {peers} with small packets, but large ones are lost.",
            "check the MTU of that path (tunnel, VPN), and that ICMP is not filtered on it.",
        )
    if obstacles.slow_answers:
        peers = _listed([*obstacles.slow_answers])
        took = f"{max(obstacles.slow_answers.values()):.1f} s for an answer"
        yield _Cause(
            f"slow link from peer {me} to {peers} ({took})",
            f"Peer {me} waits {took} from {peers}: a link is slow, or a host is overloaded.",
            "check the latency between these hosts, and their load.",
        )


def _lack_of_majority(outgoing: Outgoing, settings: Settings) -> _Cause:
    me = settings.me
    stall = outgoing.obstacles.stall
    missing = _listed(outgoing.obstacles.missing)
    if stall:
        return _Cause(
            f"no progress on peer {me}, {stall}",
            f"Peer {me} is connected to a majority, but {stall}.",
            "read the logs of the peers, and check their load and the latency between them.",
        )
    if missing and outgoing.elsewhere:
        return _Cause(
            f"it is cut off from {missing}",
            f"Peer {me} has no link to {missing}, and is cut off from the majority.",
            f"check whether peer {me} and {missing} can reach each other's raft ports.",
        )
    total = len(settings.cluster.peers)
    return _Cause(
        f"no majority, peer {me} cannot reach {missing}" if missing else f"no majority on peer {me}",
        f"{settings.majority} of the {total} peers must reach each other to confirm outages.",
        f"check whether the hosts of {missing or 'all peers'} are up and can reach peer {me}.",
    )


# Outages and their ends


def _down(outgoing: Outgoing, body: Message, settings: Settings) -> Message:
    """Services that the probes of one peer find down."""
    subjects = outgoing.subjects
    first = subjects[0]
    errors = {subject: vote.text for subject, vote in outgoing.seen.items()}
    who = _seen_by(outgoing, settings)
    since = ("Since", utc_and_local(body.since_wall, settings.alerting.timezone))

    lists: tuple[Group, ...] = ()
    if outgoing.is_cut_off and len(subjects) > LISTED_WHEN_CUT_OFF_MAX:
        headline = f"Peer {settings.me} cannot reach {len(subjects)} services"
        body = replace(body, summary="", facts=(since,), groups=()).headed(headline)
        title = f"[DOWN] {headline},"
    else:
        title = f"[DOWN] {name_of(first, settings)}"
        if cause := short_reason(errors.get(first, "")):
            title += f" ({cause})"
        if len(subjects) > 1:
            title += f" and {len(subjects) - 1} more,"
            lines = [_line(name_of(name, settings), errors.get(name, "")) for name in subjects[:NAMED_MAX]]
            lists = _listing(f"Down as seen by {who}", lines, len(subjects))

    if outgoing.is_cut_off:
        source = (
            f"No probe from peer {settings.me} gets a response: either its network or every service is down."
        )
    else:
        source = f"Seen by {who} alone: there is no majority that could confirm it."
    evidence = [replace(vote, text=clean(errors.get(first, vote.text), LINE_MAX)) for vote in body.evidence]
    return replace(
        _with_webhook_parts(_with_sentence(body, source), (since,), lists),
        state="DOWN",
        tone=Tone.FAILURE,
        subject=subject_line([title, _unconfirmed(first, settings)], settings),
        evidence=tuple(evidence),
        level=Level.DOWN.value,
    )


def _resolved(outgoing: Outgoing, body: Message, settings: Settings) -> Message:
    """The recovery of services, perhaps with the majority. A removed or paused service is only closed."""
    ended = [incident.service for incident in outgoing.incidents]
    eased = [incident.service for incident in outgoing.incidents if leaves_warning(incident)]
    gone = [
        incident.service
        for incident in outgoing.incidents
        if incident.service not in settings.services or incident.close_cause is CloseCause.BEHIND_LOGIN
    ]
    up = [subject for subject in ended if subject not in gone and subject not in eased]
    lists = (
        *_list_of_names("Up again", up, settings),
        *_list_of_names("Outage ended", eased, settings),
        *_list_of_names("No longer monitored", gone, settings),
    )
    if CLUSTER_SUBJECT in outgoing.subjects:
        ended_groups = body.outline.groups if body.outline else ()
        return replace(_majority_is_back(settings, ended_groups), groups=lists)

    body = _with_webhook_parts(body, (), lists if len(ended) > 1 else ())
    if eased and not up:
        message = _ended(OUTAGE_ENDED, eased, _with_witness(body, outgoing, settings), outgoing, settings)
        return replace(message, level=Level.DEGRADED.value, severity=Severity.INFO.value)
    if up:
        return _ended("RECOVERED", up, _with_witness(body, outgoing, settings), outgoing, settings)
    return _ended("CLOSED", gone, body, outgoing, settings)


def _with_witness(body: Message, outgoing: Outgoing, settings: Settings) -> Message:
    who = "a majority of the peers" if outgoing.is_confirmed else f"{_seen_by(outgoing, settings)} alone"
    return _with_sentence(body, f"Seen by {who}.")


def _ended(state: str, subjects: list[str], body: Message, outgoing: Outgoing, settings: Settings) -> Message:
    first, *others = subjects
    title = f"[{state}] {name_of(first, settings)}"
    if others:
        title += f" and {len(others)} more"
    if state != "CLOSED" and not outgoing.is_confirmed:
        title += ", " if others else " "
        title += _unconfirmed(first, settings)
    return replace(body, state=state, subject=subject_line([title], settings), level=Level.UP.value)


def _majority_is_back(settings: Settings, ended: tuple[Group, ...] = ()) -> Message:
    headline = "Monitoring has a majority again"
    return Message(
        state="RECOVERED",
        tone=Tone.SUCCESS,
        subject=subject_line([f"[RECOVERED] {headline}"], settings),
        summary="A majority of the peers is connected again: alerts are confirmed again.",
        outline=Outline(headline=headline, text="Alerts are confirmed again.", groups=ended),
        links=overview(settings),
        level=Level.UP.value,
    )


def _taken_over(outgoing: Outgoing, settings: Settings) -> Message:
    headline = f"{_named(outgoing.goes_on, settings)}: a confirmed alert has taken over"
    return Message(
        state=NOTICE.upper(),
        tone=Tone.SUCCESS,
        subject=subject_line([f"[CLOSED] {headline}"], settings),
        summary="The unconfirmed alert of one peer is replaced by a confirmed one.",
        outline=Outline(headline=headline),
        links=overview(settings),
        level=Level.UP.value,
    )


def _missed(outgoing: Outgoing, body: Message, settings: Settings) -> Message:
    """Outages that ended while their alert waited for the channel."""
    names = outgoing.subjects
    headline = layout_of(body).headline
    source = f"Seen by {_seen_by(outgoing, settings)} alone: there was no majority that could confirm it."
    return replace(
        _with_sentence(body, source),
        subject=subject_line([f"[MISSED] {headline},", _unconfirmed(names[0], settings)], settings),
        groups=(replace(body.groups[0], title=f"Outages ({len(names)})"),),
        level=Level.UP.value,
        severity=Severity.INFO.value,
    )


def _posted(outgoing: Outgoing, body: Message, settings: Settings) -> Message:
    """Alerts from Prometheus that fire, are resolved or have expired. The most severe is in the subject."""
    incidents = sorted(outgoing.incidents, key=lambda incident: incident.severity.rank)
    lead, *others = incidents
    names = _names_apart([*incidents, *outgoing.rest], settings)
    state = _state(lead, settings)
    level = lead.level if lead.is_open else Level.UP
    why = clean(lead.reason, LINE_MAX) if lead.is_open else ""

    title = f"[{state}] {names[lead.service] if others else name_of(lead.service, settings)}"
    if why:
        title += f" ({short_reason(why)})"
    if others:
        title += f" and {len(others)} more"
    if not outgoing.is_confirmed:
        title += f", {UNCONFIRMED}"
        body = _with_sentence(body, f"Sent by peer {settings.me} alone: there is no majority.")

    began = utc_and_local(lead.since_wall, settings.alerting.timezone) if lead.since_wall else ""
    facts = filled(
        (WHY, why),
        ("Since" if lead.is_open else BEGAN, began),
        ("Expired", digests.EXPIRY if state == "EXPIRED" else ""),
    )
    lists = _lists_of_posted(incidents if others else [], outgoing.rest, names, settings)
    return replace(
        _with_webhook_parts(body, facts, lists),
        state=state,
        tone=TONES[level],
        subject=subject_line([title], settings),
        level=level.value,
        reason=body.reason or why,
    )


def _lists_of_posted(
    incidents: Sequence[Incident], rest: Sequence[Incident], names: dict[str, str], settings: Settings
) -> tuple[Group, ...]:
    """A list for each state of the incidents, and one for the `rest` of their group."""
    lines_by_heading: dict[str, list[str]] = {}
    for incident in incidents:
        heading = _HEADINGS.get(_state(incident, settings), "Ended")
        line = _line(names[incident.service], incident.reason if incident.is_open else "")
        lines_by_heading.setdefault(heading, []).append(line)
    lines_by_heading[digests.REST] = [_line(names[incident.service], incident.reason) for incident in rest]
    lists: list[Group] = []
    for heading, lines in lines_by_heading.items():
        lists += _listing(heading, lines, len(lines))
    return tuple(lists)


def _names_apart(incidents: Sequence[Incident], settings: Settings) -> dict[str, str]:
    """The name of each subject, with the labels that distinguish it from the other alerts."""
    names = {one.service: name_of(one.service, settings) for one in incidents}
    apart = digests.labels_apart(
        {one.service: (names[one.service], one.alert.labels) for one in incidents if one.alert}
    )
    return {subject: " ".join((name, *apart.get(subject, ()))) for subject, name in names.items()}


def _with_sentence(body: Message, sentence: str) -> Message:
    """Add a sentence to the text below the headline, and to the summary."""
    outline = body.outline and replace(body.outline, text=f"{body.outline.text} {sentence}".lstrip())
    summary = f"{clean(body.summary, LINE_MAX - len(sentence) - 1)} {sentence}"
    return replace(body, outline=outline, summary=clean(summary, LINE_MAX))


def _with_webhook_parts(body: Message, facts: tuple[Fact, ...], lists: tuple[Group, ...]) -> Message:
    """Set the facts and lists on which the receivers of a `notice` rely. People read the outline.

    The lists take the place of the ordinary ones with the same members.
    """
    titles = {group.title for group in lists}
    kept = [group for group in body.groups if not body.members or group.is_rest_of_group]
    return replace(
        body,
        facts=tuple((dict(body.facts) | dict(facts)).items()),
        groups=(*lists, *(group for group in kept if group.title not in titles)),
    )


def _unconfirmed(name: str, settings: Settings) -> str:
    """The text that replaces the `3/3 peers` of a confirmed alert."""
    voters = settings.services[name].voters if name in settings.services else settings.cluster.voter_names
    return f"1/{len(voters)} peers, {UNCONFIRMED}"


def _list_of_names(title: str, subjects: list[str], settings: Settings) -> tuple[Group, ...]:
    return _listing(title, [name_of(subject, settings) for subject in subjects[:NAMED_MAX]], len(subjects))


def _listing(title: str, lines: list[str], count: int) -> tuple[Group, ...]:
    return (listing(f"{title} ({count})", lines, count),) if count else ()


def _line(name: str, cause: str) -> str:
    return f"{name}: {cause}" if cause else name


def _seen_by(outgoing: Outgoing, settings: Settings) -> str:
    """Whose probes the message relies on: `peer a`, or `peer a or c` if that differs between services."""
    peers = {outgoing.seen_by.get(name, settings.me) for name in outgoing.subjects}
    return f"peer {' or '.join(sorted(peers))}"


def _state(incident: Incident, settings: Settings) -> str:
    if incident.is_open:
        return level_word(incident.service, incident.level)
    if leaves_warning(incident):
        return OUTAGE_ENDED
    state, _ = ending(incident.service, incident.close_cause, settings)
    return "CLOSED" if state == "ENDED" else state


def _members(outgoing: Outgoing, body: Message, settings: Settings) -> tuple[Member, ...]:
    """The machine-readable list of subjects, which a notice has even if there is only one."""
    kind = _MEMBER_KINDS.get(outgoing.content, NoticeKind.FIRING)
    causes = {member.service: member.cause for member in body.members}
    incidents = list(outgoing.incidents)
    if outgoing.posted and kind is not NoticeKind.MISSED:
        incidents.sort(key=lambda one: one.severity.rank)
    members = []
    for incident in incidents[:MEMBERS_MAX]:
        subject = incident.service
        if incident.alert:
            labels = shown_labels(incident.alert)
        else:
            labels = dict(digests.labels_of_subject(subject, incident, settings))
        member = Member(
            incident=0,
            service=clean(subject, LINE_MAX),
            kind=kind.value,
            level=(incident.level if incident.is_open else Level.UP).value,
            severity=incident.severity.value if incident.alert or subject in settings.services else "",
            cause=causes.get(subject, ""),
            state=_state(incident, settings),
            labels=labels,
        )
        if leaves_warning(incident):
            member = replace(
                member, kind=NoticeKind.EASED.value, level=Level.DEGRADED.value, severity=Severity.INFO.value
            )
        members.append(member)
    return tuple(members)


def _hosts(peers: Sequence[str], settings: Settings) -> str:
    """The peers with their hosts, such as `b (10.0.2.10), c (10.9.0.10)`."""
    hosts = {peer.name: peer.raft_host for peer in settings.cluster.peers}
    return clean(", ".join(f"{one} ({hosts[one]})" if hosts.get(one) else one for one in peers), LINE_MAX)


def _named(subjects: Sequence[str], settings: Settings) -> str:
    return _listed([name_of(subject, settings) for subject in subjects])


def _listed(names: Sequence[str]) -> str:
    """The names as text: `b`, `b and c`, or `b, c and 3 more`."""
    if len(names) > 3:
        return listed(names, 2)
    return " and ".join(part for part in (", ".join(names[:-1]), *names[-1:]) if part)
