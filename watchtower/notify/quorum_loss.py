"""The messages that a peer sends without a majority: majority lost, down, recovered and missed.

They are rare, so each one explains that it is unconfirmed and why.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import listed, plural, utc_and_local
from watchtower.core.model import Level, NoticeKind, Severity, State, Vote
from watchtower.core.quorum_loss.flapping import STABLE_S
from watchtower.core.records.prometheus import Alert, is_posted
from watchtower.core.schema.prometheus import shown_labels
from watchtower.core.settings import CLUSTER_SUBJECT, Settings
from watchtower.core.status import Content, Outgoing
from watchtower.notify import alertmanager
from watchtower.notify.layout import WHY
from watchtower.notify.message import (
    LINE_MAX,
    SUBJECT_MAX,
    Fact,
    Group,
    Member,
    Message,
    Outline,
    PeerEvidence,
    Tone,
    clean,
)
from watchtower.notify.quorum_loss_prometheus import MEMBERS_MAX, names_of, posted_alerts_message
from watchtower.notify.render import UNDELIVERED_NOTE
from watchtower.notify.wording import (
    NAME_MAX,
    NAMED_MAX,
    address_of,
    affected_by,
    and_more,
    ending,
    level_word,
    links,
    name_of,
    overview,
    period,
    short_reason,
    subject_line,
)

NOTICE: Final = "notice"
LISTED_WHEN_CUT_OFF_MAX: Final = 3
"""If every probe fails, the peer's own network is the likely cause, and a long list would mislead."""
HINDERING_SYNC_S: Final = 0.4
"""With faster syncs a write is still confirmed in time."""
REPEAT_NOTE: Final = "This may be a repeat: the first attempt was not confirmed."
AGAIN_NOTE: Final = "This may be a repeat: this peer does not know what was last sent about it."
UNSTABLE_NOTE: Final = (
    "The majority comes and goes. Further losses are not reported until it has been stable for "
    f"{STABLE_S / 60:.0f} minutes."
)


def describe(outgoing: Outgoing, settings: Settings, at_wall: float, *, may_repeat: bool) -> Message:
    """The message for `outgoing`. Never raises."""
    end = _removed if outgoing.is_removed else _resolved
    builders = {Content.NO_MAJORITY: _no_majority, Content.MISSED: _missed, Content.RESOLVED: end}
    is_of_alerts = outgoing.content is not Content.MISSED and any(
        is_posted(one.service) for one in outgoing.incidents
    )
    message = (posted_alerts_message if is_of_alerts else builders.get(outgoing.content, _down))(
        outgoing, settings
    )
    channels = filter(None, map(settings.channels.get, outgoing.channels))
    if outgoing.incidents and any(channel.is_alertmanager for channel in channels):
        alerts = [alertmanager.alert_of(one, State(), settings) for one in outgoing.incidents + outgoing.rest]
        message = replace(message, alert_group=alertmanager.group_of(outgoing.group, alerts, settings))
    repeat = (REPEAT_NOTE,) if may_repeat else (AGAIN_NOTE,) if outgoing.is_again else ()
    me, cluster = settings.me, settings.cluster.name
    return replace(
        message,
        links=tuple(link for link in message.links if link.peer not in outgoing.obstacles.missing),
        notes=(*repeat, *message.notes),
        footer=clean(f"sent by peer {me} | cluster {cluster} | delivery {outgoing.id}", LINE_MAX),
        delivery_id=outgoing.id,
        is_repeat=bool(repeat),
        cluster=cluster,
        peer=me,
        kind=NOTICE,
        title=message.subject,
        at_wall=at_wall,
        root=outgoing.alerts[0].thread,
        timezone=settings.alerting.timezone,
    )


def in_place_of_alert(end: Outgoing, settings: Settings, at_wall: float) -> Message:
    """The recovery that replaces an alert. It keeps the cause and start time from the evidence in `end`."""
    message = describe(end, settings, at_wall, may_repeat=False)
    outline, names = message.outline or Outline(headline=message.subject), end.subjects
    was = end.seen[names[0]].text if len(names) == 1 and end.seen else ""
    if CLUSTER_SUBJECT in names:
        was = _causes(end, settings)[0].brief
    elif len(names) > 1 and not end.posted:
        lines = [_line(one, end, settings) for one in names]
        outline = replace(outline, groups=_listing("Were down", names, lines, settings))
    began = [vote.since_wall for vote in end.seen.values()]
    zone = settings.alerting.timezone
    facts = (
        ("Was", clean(was, LINE_MAX)),
        ("Began", utc_and_local(min(began), zone) if began else ""),
        ("Ended", utc_and_local(at_wall, zone)),
    )
    return replace(message, outline=replace(outline, facts=facts))


class _Cause(Struct, frozen=True):
    """Why there is no majority: a phrase for the subject line, a full sentence, and advice."""

    brief: str
    sentence: str
    advice: str


def _no_majority(outgoing: Outgoing, settings: Settings) -> Message:
    me, others, missing = settings.me, _listed(outgoing.elsewhere), outgoing.obstacles.missing
    cause, *further = _causes(outgoing, settings)
    meanwhile = f"Alerts continue, but are unconfirmed: they rely on the probes of peer {me} alone."
    if others:
        meanwhile = f"The other peers continue: alerts come from {others}, not from {me}."
        stranded = sorted(set(outgoing.stranded).difference(outgoing.unprobed))
        if stranded and settings.cluster.without_quorum.policy == "alert":
            own = _listed([name_of(one, settings) for one in stranded])
            meanwhile += f" They may not probe {own}, for which {me} sends unconfirmed alerts."
    elif settings.cluster.without_quorum.policy != "alert":
        meanwhile = "No service alert is sent without a majority (`cluster.without_quorum.policy: hold`)."
    where = f" on peer {me}" if others else ""
    unhealthy = [f"Peer {me} is unhealthy: {why}."] if (why := outgoing.obstacles.unhealthy_reason) else []
    names = _listed([name_of(one, settings) for one in outgoing.unprobed])
    unprobed = [f"No peer that may probe {names} can be reached."] if names and not others else []
    notes = (
        *(one.sentence for one in further),
        *unhealthy,
        meanwhile,
        *unprobed,
        *[UNSTABLE_NOTE] * outgoing.is_unstable,
        f"What to do: {cause.advice}",
    )
    return Message(
        state=NOTICE.upper(),
        tone=Tone.WARNING,
        subject=clean(f"[{settings.cluster.name}] MONITORING IS BLIND{where}: {cause.brief}", SUBJECT_MAX),
        summary=clean(cause.sentence, LINE_MAX),
        notes=tuple(clean(note, LINE_MAX) for note in notes),
        facts=(("Not reachable", _hosts(missing, settings)),) if missing else (),
        links=overview(settings),
    ).headed(f"Monitoring is blind{where}")


def _removed(outgoing: Outgoing, settings: Settings) -> Message:
    headline = f"Peer {settings.me} was removed from the cluster, and closes its alerts"
    names = [name_of(one, settings) for one in outgoing.subjects if one != CLUSTER_SUBJECT]
    closed = ["MONITORING IS BLIND"] * (CLUSTER_SUBJECT in outgoing.subjects) + names
    return Message(
        state="CLOSED",
        tone=Tone.SUCCESS,
        subject=subject_line([f"[CLOSED] {headline}"], settings),
        summary="This is not a recovery. The remaining peers alert of whatever they see down.",
        facts=(("Closed", clean(listed(closed, NAMED_MAX), LINE_MAX)),),
        level=Level.UP.value,
    ).headed(headline)


def _causes(outgoing: Outgoing, settings: Settings) -> list[_Cause]:
    return [*_named_causes(outgoing, settings)] or [_lack_of_majority(outgoing, settings)]


def _named_causes(outgoing: Outgoing, settings: Settings) -> Iterator[_Cause]:
    """The measured problems that can explain the loss of the majority."""
    me, obstacles = settings.me, outgoing.obstacles
    # If other peers have a majority, their disks are good enough. A slow disk does not explain failed links.
    for peer, error in obstacles.disk_errors.items():
        if peer == me or not outgoing.elsewhere:
            yield _Cause(
                f"peer {peer} cannot write to its disk ({error})",
                f"Peer {peer} cannot write its data: {error}.",
                f"make sure that the data folder of peer {peer} is writable and has free space.",
            )
    slow = {peer: s for peer, s in obstacles.slow_disks.items() if peer == me or not outgoing.elsewhere}
    longest_s = max(slow.values(), default=0.0)
    is_linked = len(settings.cluster.peers) - len(obstacles.missing) >= settings.majority
    if is_linked and longest_s >= HINDERING_SYNC_S:
        names = _listed(sorted(slow))
        whose = f"disks of peers {names} are" if len(slow) > 1 else f"disk of peer {names} is"
        times = ", ".join(f"{slow[peer]:.1f} s on {peer}" for peer in sorted(slow))
        yield _Cause(
            f"the {whose} slow ({longest_s:.1f} s for a sync)",
            f"The {whose} too slow to confirm outages: a sync takes {times}.",
            "check the storage under the data folder. A sync should take a few milliseconds.",
        )
    if foreign := {} if outgoing.elsewhere else obstacles.foreign_data:
        yield _Cause(
            f"the data of another peer is on the volume of {_listed(sorted(foreign))}",
            " ".join(f"Peer {peer}: {foreign[peer].partition('. ')[0]}." for peer in sorted(foreign)),
            "stop these peers, give each its own volume again, and start them.",
        )
    if small := _listed(obstacles.small_packets):
        yield _Cause(
            f"peer {me} reaches {small} only with small packets",
            f"Peer {me} reaches {small} with small packets, but large ones are lost.",
            "check the MTU of that path (tunnel, VPN), and that ICMP is not filtered on it.",
        )
    if late := _listed([*obstacles.slow_answers]):
        took = f"{max(obstacles.slow_answers.values()):.1f} s for an answer"
        yield _Cause(
            f"slow link from peer {me} to {late} ({took})",
            f"Peer {me} waits {took} from {late}: a link is slow, or a host is overloaded.",
            "check the latency between these hosts, and their load.",
        )


def _lack_of_majority(outgoing: Outgoing, settings: Settings) -> _Cause:
    me, stall, missing = settings.me, outgoing.obstacles.stall, _listed(outgoing.obstacles.missing)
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


def _down(outgoing: Outgoing, settings: Settings) -> Message:
    me, names = settings.me, outgoing.subjects
    first, count = outgoing.seen.get(names[0]), len(names)
    cause = short_reason(first.text) if first else ""
    parts = [f"[DOWN] {name_of(names[0], settings)}", f"({cause})" if cause else "", _and_more(count)]
    groups = _listing(
        f"Down as seen by {_seen_by(outgoing, settings)}",
        names,
        [_line(one, outgoing, settings) for one in names],
        settings,
    )
    summary = f"Seen by {_seen_by(outgoing, settings)} alone: there is no majority that could confirm it."
    if outgoing.is_cut_off:
        summary = f"No probe from peer {me} gets a response: either its network or every service is down."
    since_wall = min((vote.since_wall for vote in outgoing.seen.values()), default=0.0)
    since: tuple[Fact, ...] = (
        (("Since", utc_and_local(since_wall, settings.alerting.timezone)),) if since_wall else ()
    )
    since = (*since, *affected_by(names, outgoing.state, settings).values())
    outline = Outline(
        headline=f"{count} services are down, unconfirmed", text=summary, facts=since, groups=groups
    )
    if count == 1:
        outline = Outline(
            headline=f"{name_of(names[0], settings)} is down, unconfirmed",
            address=address_of(names[0], settings),
            text=summary,
            facts=((WHY, clean(first.text, LINE_MAX) if first else ""), *since),
        )
    if outgoing.is_cut_off and count > LISTED_WHEN_CUT_OFF_MAX:
        outline = Outline(headline=f"Peer {me} cannot reach {count} services", text=summary, facts=since)
        parts = [f"[DOWN] {outline.headline},"]
    severities = [settings.services[one].severity for one in names if one in settings.services]
    return Message(
        state="DOWN",
        tone=Tone.FAILURE,
        subject=subject_line([*parts, _unconfirmed(names[0], settings)], settings),
        summary=clean(summary, LINE_MAX),
        outline=outline,
        facts=since,
        groups=outline.groups,
        evidence=(_evidence(first, outgoing.seen_by.get(names[0], me), settings),)
        if first and count == 1
        else (),
        members=_members(names, NoticeKind.FIRING, Level.DOWN, settings),
        links=links(names[0], settings) if count == 1 else overview(settings),
        level=Level.DOWN.value,
        severity=min(severities, key=lambda one: one.rank, default=Severity.CRITICAL).value,
        since_wall=since_wall,
    )


def _resolved(outgoing: Outgoing, settings: Settings) -> Message:
    """The recovery of services, of the majority, or of both. A removed or paused service is only closed."""
    others = {CLUSTER_SUBJECT, *outgoing.goes_on}
    ended = [one for one in outgoing.subjects if one not in others]
    names = tuple(one for one in ended if one in settings.services)
    gone = tuple(one for one in ended if one not in settings.services)
    shown = [name_of(one, settings) for one in names]
    is_back = CLUSTER_SUBJECT in outgoing.subjects
    if is_back:
        subject = subject_line(["[RECOVERED] Monitoring has a majority again"], settings)
        summary = "A majority of the peers is connected again: alerts are confirmed again."
        outline = Outline(headline="Monitoring has a majority again", text="Alerts are confirmed again.")
    elif names:
        score = "" if outgoing.is_confirmed else _unconfirmed(names[0], settings)
        more = _and_more(len(names)) if score else _and_more(len(names)).removesuffix(",")
        subject = subject_line([f"[RECOVERED] {shown[0]}", more, score], settings)
        who = "a majority of the peers" if outgoing.is_confirmed else f"{_seen_by(outgoing, settings)} alone"
        outline = Outline(
            headline=f"{_listed(shown)} {'are' if len(names) > 1 else 'is'} up again",
            address=address_of(names[0], settings) if len(ended) == 1 else "",
            text=f"Seen by {who}.",
        )
        summary = f"{outline.headline}, seen by {who}."
    elif gone:
        more = _and_more(len(gone)).removesuffix(",")
        subject = subject_line([f"[CLOSED] {name_of(gone[0], settings)}", more], settings)
        summary = f"{_listed(gone)} {'are' if len(gone) > 1 else 'is'} no longer monitored."
        outline = Outline(headline=clean(summary.removesuffix("."), LINE_MAX))
    else:
        going = _listed([name_of(one, settings) for one in outgoing.goes_on])
        subject = subject_line([f"[CLOSED] {going}: a confirmed alert has taken over"], settings)
        summary = "The unconfirmed alert of one peer is replaced by a confirmed one."
        outline = Outline(headline=f"{going}: a confirmed alert has taken over")
    groups = (
        *_listing("Up again", names, shown, settings),
        *_listing("No longer monitored", gone, [name_of(one, settings) for one in gone], settings),
    )
    outline = replace(outline, groups=groups if is_back or len(ended) > 1 else ())
    return Message(
        state="RECOVERED" if names or is_back else "CLOSED" if gone else NOTICE.upper(),
        tone=Tone.SUCCESS,
        subject=subject,
        summary=clean(summary, LINE_MAX),
        notes=(UNDELIVERED_NOTE,) if all(alert.copy_of for alert in outgoing.alerts) else (),
        outline=outline,
        groups=outline.groups,
        members=_members(ended, NoticeKind.RESOLVED, Level.UP, settings),
        links=overview(settings),
        level=Level.UP.value,
    )


def _missed(outgoing: Outgoing, settings: Settings) -> Message:
    """Outages that ended while their alert waited for the channel."""
    names, much = outgoing.subjects, plural(len(outgoing.subjects), "outage")
    shown, posted, who = names_of(outgoing, settings), outgoing.posted, _seen_by(outgoing, settings)
    lines = [
        f"{shown[name]} {level_word(name, Level.DOWN)} {period(*outgoing.periods[name], settings)}"
        + ", and is failing again now" * (name in outgoing.seen)
        for name in names
    ]
    headline = f"{much} ended before {'their alerts were' if len(names) > 1 else 'its alert was'} sent"
    return Message(
        state="MISSED",
        tone=Tone.INFO,
        subject=subject_line([f"[MISSED] {headline},", _unconfirmed(names[0], settings)], settings),
        summary=f"All of these have ended. Seen by {who} alone: there was no majority.",
        groups=_listing("Outages", names, lines, settings),
        members=tuple(
            _with_posted(name, posted.get(name.service))
            for name in _members(names, NoticeKind.MISSED, Level.UP, settings)
        ),
        links=overview(settings),
        level=Level.UP.value,
        severity=Severity.INFO.value,
    ).headed(headline)


def _with_posted(member: Member, alert: Alert | None) -> Member:
    if alert is None:
        return member
    return replace(member, labels=shown_labels(alert), state="RESOLVED" if alert.is_resolved else "EXPIRED")


def _unconfirmed(name: str, settings: Settings) -> str:
    """The text that replaces the `3/3 peers` of a confirmed alert."""
    voters = settings.services[name].voters if name in settings.services else settings.cluster.voter_names
    return f"1/{len(voters)} peers, unconfirmed"


def _and_more(count: int) -> str:
    return f"and {count - 1} more," if count > 1 else ""


def _listing(title: str, names: Sequence[str], lines: list[str], settings: Settings) -> tuple[Group, ...]:
    unlisted = tuple(name_of(one, settings) for one in names[NAMED_MAX:]) if len(names) <= MEMBERS_MAX else ()
    group = Group(
        title=f"{title} ({len(lines)})",
        lines=and_more(lines, len(lines)),
        unlisted=unlisted,
        addresses=tuple(address_of(one, settings) for one in names[:NAMED_MAX]),
    )
    return (group,) if lines else ()


def _line(name: str, outgoing: Outgoing, settings: Settings) -> str:
    vote = outgoing.seen.get(name)
    return f"{name_of(name, settings)}: {vote.text}" if vote and vote.text else name_of(name, settings)


def _seen_by(outgoing: Outgoing, settings: Settings) -> str:
    """Whose probes the message relies on: `peer a`, or `peer a or c` if that differs between services."""
    peers = {outgoing.seen_by.get(name, settings.me) for name in outgoing.subjects}
    return f"peer {' or '.join(sorted(peers))}"


def _evidence(vote: Vote, peer: str, settings: Settings) -> PeerEvidence:
    zone = next((one.zone for one in settings.cluster.peers if one.name == peer), "")
    return PeerEvidence(
        peer=peer,
        zone=clean(zone, NAME_MAX),
        opinion=vote.opinion.value,
        text=clean(vote.text, LINE_MAX),
        latency_ms=vote.latency_ms,
    )


def _members(names: Sequence[str], kind: NoticeKind, level: Level, settings: Settings) -> tuple[Member, ...]:
    """The machine-readable list of services. There is no incident, so its number is 0."""
    return tuple(
        Member(
            incident=0,
            service=clean(name, LINE_MAX),
            kind=kind.value,
            level=level.value,
            severity=settings.services[name].severity.value if name in settings.services else "",
            state=Level.DOWN.upper() if level is Level.DOWN else ending(name, "", settings)[0],
            labels=dict(settings.services[name].labels) if name in settings.services else {},
        )
        for name in names[:MEMBERS_MAX]
    )


def _hosts(peers: Sequence[str], settings: Settings) -> str:
    """The peers with their hosts, such as `b (10.0.2.10), c (10.9.0.10)`."""
    hosts = {peer.name: peer.raft_host for peer in settings.cluster.peers}
    return clean(", ".join(f"{one} ({hosts[one]})" if hosts.get(one) else one for one in peers), LINE_MAX)


def _listed(names: Sequence[str]) -> str:
    """The names as text: `b`, `b and c`, or `b, c and 3 more`."""
    if len(names) > 3:
        return listed(names, 2)
    return " and ".join(part for part in (", ".join(names[:-1]), *names[-1:]) if part)
