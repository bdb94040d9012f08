"""The pure rules that turn the evidence into the findings of `watchtower doctor`.

Each cause gets one line. The rules for causes therefore run first, and the rules for symptoms skip whatever
those explain. A symptom that a busy or starting peer can show is never more than a warning.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from watchtower.core.diagnostics.doctor import HIDDEN_NAME, Kind, PeerReport, Why
from watchtower.core.formatting import clean, joined, listed, plural, rounded_duration, span
from watchtower.core.probing.local_problems import Cause
from watchtower.core.status import SLOW_SYNC_S
from watchtower.core.view import CLOCK_OFFSET_MAX_S
from watchtower.doctor import network_rules
from watchtower.doctor.evidence import HERE, LOG, Evidence, Finding, Status, grouped, with_verb

CLOCK_WARN_S: Final = 1.0
FULL_BYTES: Final = 2**20
NEARLY_FULL_BYTES: Final = 100 * 2**20
HANGING_S: Final = 10.0
STARTING_S: Final = 30.0
TEXT_MAX: Final = 600
_BLOCKING_CHECKS: Final = ("peers", "cluster", "secret", "port", "packets", "namesake", "disk", "resolver")
"""The checks whose failure can cost a link or the majority."""
_ALLOW_WEBSOCKETS: Final = "If this lasts, allow HTTPS and WebSockets to slack.com and its subdomains."
_OWN_APP: Final = "Give each cluster an app of its own. Connections that a crash has left behind expire."
_OTHER_TOKEN: Final = "If this lasts, set `app_token` to an app-level token with the scope connections:write."  # noqa: S105 - not a secret
_SLACK_STEPS: Final = {
    "": _ALLOW_WEBSOCKETS,
    "link_disabled": "Turn on Socket Mode in the app's settings.",
    "too_many_websockets": _OWN_APP,
    "ratelimited": _OWN_APP,
}
"""By Slack's error code."""
_FULL_DISK: Final = ("no space", "quota")
"""Words of the operating system's messages for ENOSPC and EDQUOT."""


class _Offset(NamedTuple):
    """How far a clock is ahead of this machine's. The most precise reading sorts first."""

    error_s: float
    ahead_s: float

    def gap_s(self, other: _Offset) -> float:
        """The minimum difference between the two clocks."""
        return abs(self.ahead_s - other.ahead_s) - self.error_s - other.error_s


def judge(seen: Evidence) -> list[Finding]:
    """The findings: first the summary, then the failures, then the warnings."""
    offsets, resolvers = _offsets(seen), [*_resolvers(seen)]
    found = [
        *network_rules.absent_peers(seen),
        *network_rules.secrets(seen),
        *network_rules.split_clusters(seen, STARTING_S),
        *_secret_files(seen),
        *network_rules.ports(seen, _peers_with_finding(resolvers, "resolver")),
        *network_rules.packets(seen),
        *network_rules.duplicate_names(seen),
        *resolvers,
        *_clocks(offsets),
        *_versions(seen),
        *_slack_buttons(seen),
        *_unacknowledged_pages(seen),
    ]
    for rule in (_disks, _channels, _names, _configurations, _majority, _health, _unexamined):
        found += [*rule(seen, found)]
    if seen.reports and not seen.has_quorum and (cause := next(_blocking_failures(found), None)):
        is_sure = len(seen.reports) * 2 >= len(seen.peers)
        effect = "There is no majority now." if is_sure else "No peer that answers has a majority."
        found[found.index(cause)] = replace(cause, next_step=f"{cause.next_step} {effect}")
    found = sorted((*_summary(seen, found, offsets), *found), key=lambda one: [*Status].index(one.status))
    return [
        replace(one, text=clean(one.text, TEXT_MAX), next_step=clean(one.next_step, TEXT_MAX))
        for one in found
    ]


def _peers_with_finding(found: Sequence[Finding], *checks: str) -> set[str]:
    return {peer for one in found if one.check in checks for peer in one.peers}


def _blocking_failures(found: Sequence[Finding]) -> Iterator[Finding]:
    return (one for one in found if one.status is Status.FAIL and one.check in _BLOCKING_CHECKS)


def _summary(seen: Evidence, found: Sequence[Finding], offsets: Mapping[str, _Offset]) -> Iterator[Finding]:
    """The OK line, which states only what is known about all running peers."""
    count, is_whole = len(seen.running), seen.running == seen.peers
    if not count or not (is_whole or seen.has_quorum) or _peers_with_finding(found, "cluster"):
        return
    parts = [f"{count} of {plural(len(seen.peers), 'peer')}{'' if is_whole else ' have a majority'}"]
    if not seen.examined and not any(one.links for one in seen.reports.values()):
        parts = [with_verb(seen.running, "answers", "answer")]
    if len(seen.reports) == count and not _peers_with_finding(found, "version"):
        parts.append("one version" if count > 1 else f"version {seen.reports[seen.running[0]].version}")
    if len(offsets) == count > 1 and not _peers_with_finding(found, "clock"):
        parts.append(f"clocks within {span(round(_spread_s(seen, offsets), 3))}")
    yield Finding(Status.OK, "summary", tuple(seen.running), ", ".join(parts))


def _spread_s(seen: Evidence, offsets: Mapping[str, _Offset]) -> float:
    """How far the clocks are apart. A peer often reads them more exactly than this machine can."""
    readers = {HERE: [*offsets.values()]}
    for by, one in seen.visits:
        if by != HERE and one.offset_s is not None:
            readers.setdefault(by, [_Offset(0.0, 0.0)]).append(_Offset(one.error_s, one.offset_s))
    best = min((read for read in readers.values() if len(read) == len(offsets)), key=max)
    ahead = [one.ahead_s for one in best]
    return max(max(ahead) - min(ahead), max(best).error_s, 0.001)


# Causes on one host


def _disks(seen: Evidence, found: Sequence[Finding]) -> Iterator[Finding]:
    is_stalled = not seen.has_quorum and not any(_blocking_failures(found))
    for name, report in seen.reports.items():
        folder, free = (
            report.folder or "its data folder",
            NEARLY_FULL_BYTES if report.free_bytes is None else report.free_bytes,
        )
        status, step = Status.FAIL, f"Free up space for {folder}."
        if free < FULL_BYTES or any(words in report.disk_error for words in _FULL_DISK):
            text = "is full"
        elif report.disk_error:
            text, step = (
                f"cannot be written ({report.disk_error})",
                f"Check the mount and the owner of {folder}.",
            )
        elif report.sync_s >= HANGING_S:
            text, step = (
                f"hangs: a write has been waiting for {report.sync_s:.0f} s",
                f"Check the mount of {folder}.",
            )
        elif report.sync_s >= SLOW_SYNC_S:
            status = Status.FAIL if is_stalled and not seen.is_younger(name, STARTING_S) else Status.WARN
            text = f"is slow: a sync takes {report.sync_s:.1f} s"
            step = f"Move {folder} to a faster disk, or stop what keeps this one busy."
        elif free < NEARLY_FULL_BYTES:
            status, text = Status.WARN, f"is nearly full: {free >> 20} MiB are free"
        else:
            continue
        yield Finding(status, "disk", (name,), f"the disk of {name} {text}", step)


def _secret_files(seen: Evidence) -> Iterator[Finding]:
    changed = grouped((key, name) for name, one in seen.reports.items() for key in one.changed_secrets)
    alike = grouped(((names, key.startswith("cluster.secret")), key) for key, names in changed.items())
    for (names, needs_restart), keys in alike.items():
        text = f"on {joined(names)}, the secret of {listed(keys, 5)} has changed on disk but is not in force"
        step = "It takes effect after a restart." if needs_restart else "Run `watchtower apply FILE` there."
        yield Finding(Status.WARN, "configuration", names, text, step)
    unusable = grouped(
        (pair, name) for name, one in seen.reports.items() for pair in one.unusable_secrets.items()
    )
    for (names, why), keys in grouped(((names, why), key) for (key, why), names in unusable.items()).items():
        text = f"on {joined(names)}, the secret of {listed(keys, 5)} is only in memory: {why}"
        yield Finding(Status.WARN, "configuration", names, text, "Restore the file before the next restart.")


def _resolvers(seen: Evidence) -> Iterator[Finding]:
    faults = ((_resolver_fault(seen, one), name) for name, one in seen.reports.items())
    for fault, names in grouped(pair for pair in faults if pair[0]).items():
        tests = [test for name in names for test in seen.reports[name].tests]
        is_cut = any(test.kind != Kind.NAME and test.why == Why.RESOLVER for test in tests)
        took_s = max((test.took_s for test in tests), default=0.0)
        text = f"the resolver of {joined(names)} {fault}" + (
            f": a lookup takes {took_s:.1f} s" if took_s else ""
        )
        step = "Check each nameserver in /etc/resolv.conf there."
        yield Finding(Status.FAIL if is_cut else Status.WARN, "resolver", names, text, step)


def _resolver_fault(seen: Evidence, report: PeerReport) -> str:
    """What is wrong with the peer's resolver, or "".

    If one name is slow on every peer while others are fast, its zone is at fault, not the resolver.
    """
    names = [one for one in report.tests if one.kind == Kind.NAME]
    bad = [one for one in names if one.why in (Why.SLOW, Why.RESOLVER)]
    quick = {one.subject for peer, one in seen.tests(Kind.NAME) if peer != report.peer and not one.trouble}
    if len(bad) * 2 > len(names) or (len(bad) > 1 and all(one.subject in quick for one in bad)):
        return "is slow" if any(one.why == Why.SLOW for one in bad) else "is very slow or fails"
    return "is slow or fails" if report.unhealthy_cause == Cause.RESOLVER else ""


def _offsets(seen: Evidence) -> dict[str, _Offset]:
    read = [
        (by, one.peer, _Offset(one.error_s, one.offset_s))
        for by, one in seen.visits
        if one.offset_s is not None
    ]
    direct = {peer: offset for by, peer, offset in read if by == HERE}
    best = dict(direct)
    for by, peer, offset in read:
        if by in direct:
            through = _Offset(direct[by].error_s + offset.error_s, direct[by].ahead_s + offset.ahead_s)
            best[peer] = min(through, best.get(peer, through))
    return dict(sorted(best.items()))


def _clocks(offsets: Mapping[str, _Offset]) -> Iterator[Finding]:
    """Report clocks that differ from those of most peers. This machine's clock breaks a tie."""

    def unreliability(offset: _Offset) -> tuple[bool, int, float]:
        against = sum(offset.gap_s(other) > CLOCK_WARN_S for other in offsets.values())
        return offset.error_s > CLOCK_WARN_S, against, abs(offset.ahead_s)

    if not offsets:
        return
    right, step = (
        min(offsets.values(), key=unreliability),
        "Synchronize the clock that is off: `timedatectl set-ntp true`.",
    )
    wrong = {name: one for name, one in offsets.items() if one.gap_s(right) > CLOCK_WARN_S}
    if not wrong and right.gap_s(_Offset(0.0, 0.0)) > CLOCK_OFFSET_MAX_S:
        wrong = {HERE: _Offset(0.0, 0.0)}
    for name, one in wrong.items():
        by_s, others = one.ahead_s - right.ahead_s, joined(peer for peer in offsets if peer not in wrong)
        side = "ahead of" if by_s > 0 else "behind"
        text = f"the clock of {name} is {rounded_duration(abs(by_s))} {side} {others}"
        status = Status.FAIL if name != HERE and one.gap_s(right) > CLOCK_OFFSET_MAX_S else Status.WARN
        yield Finding(status, "clock", () if name == HERE else (name,), text, step)


def _versions(seen: Evidence) -> Iterator[Finding]:
    versions = grouped((one.version, name) for name, one in seen.reports.items())
    if len(versions) > 1:
        text = "; ".join(f"{with_verb(names, 'runs', 'run')} {one}" for one, names in versions.items())
        step = "Upgrade the older peers, one at a time."
        yield Finding(Status.WARN, "version", tuple(seen.reports), f"mixed versions: {text}", step)


# Symptoms that those causes may explain


def _channels(seen: Evidence, found: Sequence[Finding]) -> Iterator[Finding]:
    tests, resolvers, clocks = (
        [*seen.tests(Kind.CHANNEL)],
        _peers_with_finding(found, "resolver"),
        _peers_with_finding(found, "clock"),
    )
    troubles = {
        (one.subject, name): one
        for name, one in tests
        if one.trouble
        and not (name in resolvers and one.why == Why.RESOLVER)
        and not (name in clocks and one.why == Why.CERTIFICATE)
    }
    able, unable = grouped((one.subject, name) for name, one in tests if one.ok), grouped(troubles.keys())
    for (names, others), channels in grouped(
        ((names, able.get(one, ())), one) for one, names in unable.items()
    ).items():
        failed = [troubles[one, name] for one in channels for name in names]
        why = "; ".join(dict.fromkeys(one.trouble for one in failed))
        noun = "channels" if channels[1:] else "channel"
        text = f"{joined(names)} cannot connect to the {noun} {listed(channels, 5)}"
        text += f"; {joined(others)} can" if others else ""
        is_untrusted = any(one.why == Why.CERTIFICATE for one in failed)
        what = "certificate authorities" if is_untrusted else "firewall, proxy and DNS"
        step = (
            f"Check {'' if others else 'the URL under `notify:`, and '}the {what} of {joined(names)} ({why})."
        )
        yield Finding(
            Status.FAIL if len(names) == len(seen.running) else Status.WARN, "channel", names, text, step
        )
    current = (one for one in seen.reports.values() if one.has_quorum)
    for channel, why in dict(pair for one in current for pair in one.rejections.items()).items():
        step = "Correct its URL under `notify:`, and run `watchtower notify test`."
        yield Finding(Status.FAIL, "channel", (), f"the channel {channel} rejects all messages ({why})", step)
    for why, names in grouped(
        (one.trouble, name) for name, one in seen.tests(Kind.AWS) if one.trouble
    ).items():
        step = "Run `watchtower check --connect` there; `watchtower route53 policy` lists the permissions."
        yield Finding(Status.WARN, "aws", names, f"{joined(names)} cannot read from AWS: {why}", step)


def _unacknowledged_pages(seen: Evidence) -> Iterator[Finding]:
    step = "Acknowledge it at the on-call service, and check that the channel's key may update alerts."
    for name, report in seen.reports.items():
        for channel, why in report.unacknowledged.items():
            text = f"{name} cannot acknowledge a page of the channel {channel} ({why}), so it may escalate"
            yield Finding(Status.WARN, "channel", (name,), text, step)


def _slack_buttons(seen: Evidence) -> Iterator[Finding]:
    """These are only warnings, because alerts and their links work without the buttons."""
    sockets = [(name, one) for name, report in seen.reports.items() for one in report.slack_sockets]
    able = grouped((one.channel, name) for name, one in sockets if not one.trouble)
    unable = grouped(
        ((one.channel, one.trouble, one.slack_error), name) for name, one in sockets if one.trouble
    )
    for (channel, why, code), names in unable.items():
        text = (
            f"{with_verb(names, 'has', 'have')} no Socket Mode connection for the channel {channel} ({why})"
        )
        text += (
            f"; clicks go to {joined(able[channel])}" if channel in able else ", so its buttons do not work"
        )
        step = _SLACK_STEPS.get(code, _OTHER_TOKEN)
        yield Finding(Status.WARN, "slack", names, text, step)
    for channel, names in grouped((one.channel, name) for name, one in sockets if one.surplus).items():
        text = f"the Slack app of the channel {channel} has more connections than this cluster makes"
        yield Finding(Status.WARN, "slack", names, f"{text}, so clicks may be lost", _OWN_APP)


def _names(seen: Evidence, found: Sequence[Finding]) -> Iterator[Finding]:
    """Report names that resolve slowly or not at all, unless a peer's or channel's finding covers them."""
    failed = ((name, one) for name, one in seen.tests(Kind.RAFT, Kind.HTTP) if one.trouble)
    shown = {(name, one.address.rpartition(":")[0]) for name, one in failed}
    resolvers, channels = _peers_with_finding(found, "resolver"), _peers_with_finding(found, "channel")
    by_host = grouped(
        ((one.subject, one.why == Why.SLOW), name)
        for name, one in seen.tests(Kind.NAME)
        if one.trouble and name not in resolvers and (name, one.subject) not in shown
        if not (one.subject == HIDDEN_NAME and name in channels)
    )
    for (names, is_slow), hosts in grouped(
        ((names, slow), host) for (host, slow), names in by_host.items()
    ).items():
        fault = "is slow" if is_slow else "has no address"
        text = f"the resolver of {joined(names)} {fault} for {listed(hosts, 3)}"
        step = "Check the name, its zone, and the nameservers in /etc/resolv.conf there."
        yield Finding(Status.WARN, "name", names, text, step)


def _configurations(seen: Evidence, found: Sequence[Finding]) -> Iterator[Finding]:
    if _peers_with_finding(found, "cluster"):  # their members and revisions differ for that reason
        return
    for text, names in grouped(
        (text, name) for name, one in seen.reports.items() for text in one.warnings
    ).items():
        step = f"Fix it there; see {LOG} for details."
        yield Finding(Status.WARN, "configuration", names, f"on {joined(names)}, {text.rstrip('.')}", step)
    # A peer without the ledger cannot know the revision in force.
    cut_off = {
        name for one in _blocking_failures(found) for name in one.peers if seen.has_quorum
    } | _peers_with_finding(found, "secret")
    hashes = grouped(
        (one.config_hash, name)
        for name, one in seen.examined.items()
        if one.has_quorum or name not in cut_off
    )
    groups = sorted(hashes.values(), key=len, reverse=True)
    for names in groups[1:]:
        usual, own = seen.reports[groups[0][0]].sections, seen.reports[names[0]].sections
        sections = listed(sorted({key for key, _ in usual.items() ^ own.items()}), 5)
        text = f"{with_verb(names, 'has', 'have')} a different configuration from {joined(groups[0])}"
        text += sections and f", in {sections}"
        step = "Give all peers the same file and reload them, or run `watchtower apply FILE`."
        yield Finding(Status.WARN, "configuration", names, text, step)


def _majority(seen: Evidence, found: Sequence[Finding]) -> Iterator[Finding]:
    """The peers that do not take part for a reason that no other line gives."""
    causes = {name for one in _blocking_failures(found) for name in one.peers}
    if causes and not seen.has_quorum:
        return
    causes |= {name for name, one in seen.reports.items() if one.sync_s >= SLOW_SYNC_S}
    reasons = {
        name: why
        for name, one in seen.reports.items()
        if name not in causes and (why := _unready_reason(one, causes))
    }
    young = tuple(name for name in seen.reports if seen.is_younger(name, STARTING_S))
    if reasons and young:
        text = f"{with_verb(young, 'has', 'have')} just started, and the cluster is not ready yet"
        yield Finding(Status.WARN, "majority", young, text, "Run this again in half a minute.")
        return
    for why, names in grouped((why, name) for name, why in reasons.items()).items():
        text = f"{with_verb(names, 'is', 'are')} not ready: {why}"
        step = f"Check `watchtower cluster members`, and {LOG} there."
        yield Finding(Status.WARN if seen.has_quorum else Status.FAIL, "majority", names, text, step)


def _unready_reason(report: PeerReport, causes: Collection[str]) -> str:
    if report.is_drained:
        return ""
    unlinked = joined(name for name, is_up in report.links.items() if not is_up and name not in causes)
    return (
        report.unready
        or (unlinked and f"no link to {unlinked}")
        or ("" if report.has_quorum else "no majority")
    )


def _health(seen: Evidence, found: Sequence[Finding]) -> Iterator[Finding]:
    if drained := tuple(name for name, one in seen.reports.items() if one.is_drained):
        step = "After the maintenance, run `watchtower drain --undo --peer NAME`."
        yield Finding(Status.WARN, "health", drained, f"{with_verb(drained, 'is', 'are')} drained", step)
    # Unless `cluster.reference` is set, a peer that reaches no other suspects its own network.
    alone = set(seen.running if seen.peers[1:] else ())
    cut_off = _peers_with_finding(found, "port") if seen.running[1:] else alone
    resolvers = _peers_with_finding(found, "resolver")
    unexamined = seen.reports.keys() - seen.examined.keys()  # these also show a momentary lag
    explained: dict[str, set[str]] = {
        Cause.RESOLVER: resolvers,
        Cause.CLOCK: _peers_with_finding(found, "clock"),
        Cause.NETWORK: cut_off,
        Cause.REFERENCE_NAMES: cut_off | resolvers,
        Cause.LAG: unexamined,
        Cause.PAUSE: unexamined,
    }
    reasons = (
        (one.unhealthy, name)
        for name, one in seen.reports.items()
        if one.unhealthy and name not in explained.get(one.unhealthy_cause, ())
    )
    for why, names in grouped(reasons).items():
        text = f"{with_verb(names, 'is', 'are')} unhealthy: {why}"
        yield Finding(Status.WARN, "health", names, text, f"Check the load, the network and {LOG} there.")


def _unexamined(seen: Evidence, found: Sequence[Finding]) -> Iterator[Finding]:
    """Report the peers that ran no tests, so that missing results are not mistaken for health."""
    reasons = []
    for name in sorted(
        {*seen.running} - seen.examined.keys() - _peers_with_finding(found, "secret", "access", "port")
    ):
        # A peer that only others know of was left out for the same reason as they were.
        by_caller = {by: one for by, one in seen.visits if one.peer == name and one.trouble}
        last = [*(by_caller or seen.direct).values()][-1]
        if last.why != Why.SECRET or not _peers_with_finding(found, "secret"):
            reasons.append(((last.why, last.trouble), name))
    for (why, trouble), names in grouped(reasons).items():
        if why == Why.TOKEN:
            step = "Use the file with the secret (on a host: sudo), or a write token in WATCHTOWER_TOKEN."
        else:
            step = "Run `sudo watchtower doctor` there."
        yield Finding(
            Status.WARN, "access", names, f"nothing was tested from {joined(names)} ({trouble})", step
        )
