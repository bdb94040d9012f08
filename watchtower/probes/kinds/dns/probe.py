"""The DNS probe: one query to the configured servers or the system's, over UDP and, if truncated, TCP.

NODATA is reported apart from NXDOMAIN, and a refused query apart from a timeout: the socket is connected, so
ICMP errors arrive. When a server fails the next one is queried, and the last reply counts.
With `servers: authoritative` all nameservers are queried instead, and their answers compared.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

import dns.exception
import dns.rdatatype
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.addresses import is_address
from watchtower.core.formatting import clean, milliseconds, plural, span
from watchtower.core.model import Opinion, ResultKind
from watchtower.probes.failures import FAILURES, failure
from watchtower.probes.kinds.dns import DnsTarget
from watchtower.probes.kinds.dns.comparison import AnswerHistory, Content, difference_text, disagreement
from watchtower.probes.net import authoritative
from watchtower.probes.net.connection import AddressInfo
from watchtower.probes.net.dns import (
    CONCLUSIVE,
    DnsAnswer,
    Question,
    TcpBlockedError,
    ask,
    host_and_port,
    name_text,
    question,
    system_servers,
)
from watchtower.probes.net.nameservers import ALIASES_MAX, TOO_MANY_ALIASES, DiscoveryError, UnresolvableError
from watchtower.probes.probe import Failure, Observation, ProbeRun, format_address, unmet
from watchtower.probes.tools import Tools

ROUNDS: Final = 2
"""Attempts per server: one lost datagram is not an outage."""
SAMPLES_MAX: Final = 12
"""Queries to each nameserver while they seem to disagree: weighted records differ by chance."""
_BOGUS: Final = {
    6: "validation failed",
    7: "a signature has expired",
    8: "a signature is not valid yet",
    9: "no valid DNSKEY for the DS record",
    10: "signatures are missing",
    11: "no DNSKEY is a zone key",
    12: "the proof of absence is missing",
}
"""Explanations by extended error code (RFC 8914)."""


class SourcedAnswer(Struct, frozen=True, kw_only=True):
    """An answer and the server that sent it."""

    server: str
    answer: DnsAnswer
    bogus: str = ""
    """Why the server's DNSSEC validation failed, if it did."""


async def probe(target: DnsTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Send the query. By default, NOERROR with at least one record succeeds."""
    try:
        query = question(target.name, target.type)
    except (dns.exception.DNSException, UnicodeError) as error:
        invalid = Failure(Opinion.DOWN, ResultKind.DNS, clean(f"cannot query DNS for {target.name}: {error}"))
        return Observation(text=invalid.text, failure=invalid)
    if target.is_authoritative:
        return await _probe_nameservers(target, name_text(query.message.question[0].name), tools, run)
    servers = [host_and_port(server) for server in target.servers] or system_servers()
    reply = await first_reply(query, servers, tools, run)
    run.enter("")
    if not target.servers:  # the whole probe is a lookup at this machine's nameservers
        run.lookup_s = run.elapsed_s()
        run.is_lookup_unanswered = isinstance(reply, Failure) or not (
            reply.answer.rcode in CONCLUSIVE or reply.bogus
        )
    if isinstance(reply, Failure):
        return Observation(text=reply.text, failure=reply)
    observed = _observation(reply, target.type, run)
    return replace(observed, kept={**observed.kept, **_steady_answer_fact(target, reply.answer, tools)})


def _steady_answer_fact(target: DnsTarget, answer: DnsAnswer, tools: Tools) -> dict[str, str]:
    """The fact by which peers compare their answers."""
    steady = target.compare and tools.memory(target, AnswerHistory).steady(_content(answer, target.type))
    return {"steady_answer": steady} if steady else {}


def _content(answer: DnsAnswer, rdtype: str) -> Content:
    """The part of an answer that is compared.

    For a CNAME this is only the target, because some servers add the target's records and others do not.
    """
    if answer.alias and (answer.rrsets or not answer.records):
        first = next((rrset for rrset in answer.rrsets if rrset.rdtype == dns.rdatatype.CNAME), None)
        return frozenset({f"CNAME {name_text(first[0].target) if first else answer.alias}"})
    records = answer.records if rdtype in ("TXT", "CAA") else map(str.lower, answer.records)
    return frozenset(records) or frozenset({"NODATA" if answer.rcode == "NOERROR" else answer.rcode})


def _observation(reply: SourcedAnswer, rdtype: str, run: ProbeRun) -> Observation:
    rcode, answers = reply.answer.rcode, reply.answer.records
    found = f"{plural(len(answers), 'answer')}: {reply.answer.shown}"
    kept: dict[str, float | str] = {"dns.rcode": rcode, "ip": reply.server}
    if answers:
        kept["ttl"] = reply.answer.ttl
    default = None if answers else _empty_answer(reply, rdtype)
    facts: dict[str, Any] = {**kept, **run.times()}
    if rcode in CONCLUSIVE:
        facts["answers"] = answers
    if default is not None:
        facts |= {"answers.error": default.text, "ttl.error": default.text}
        kept["finding"] = "bogus" if reply.bogus else "NODATA" if rcode == "NOERROR" else rcode
    return Observation(
        text=f"{rcode if default else found} in {milliseconds(run.elapsed_s())}",
        facts=facts,
        kept={**kept, "answers": float(len(answers))},
        default=default,
        is_server_error=rcode not in CONCLUSIVE,
        # A forwarder that has lost its uplink answers like this, which says nothing about the records.
        unmet_kind=ResultKind.CONDITION if rcode in CONCLUSIVE or reply.bogus else ResultKind.DNS,
    )


def _empty_answer(reply: SourcedAnswer, rdtype: str) -> Failure:
    texts = {
        "NOERROR": f"the name exists, but has no {rdtype} record",
        "NXDOMAIN": "name does not exist (NXDOMAIN)",
        "SERVFAIL": f"SERVFAIL from {reply.server}: the server failed",
        "REFUSED": f"REFUSED from {reply.server}: the server will not answer",
    }
    if reply.bogus:
        texts["SERVFAIL"] = f"DNSSEC is bogus: {reply.bogus} (SERVFAIL from {reply.server})"
    answer = reply.answer
    text = texts.get(answer.rcode, f"{answer.rcode} from {reply.server}")
    # A bare CNAME says nothing about its target.
    is_of_alias = bool(answer.alias and (answer.rcode == "NXDOMAIN" or answer.authority))
    return Failure(Opinion.DOWN, ResultKind.DNS, f"CNAME {answer.alias}: {text}" if is_of_alias else text)


async def first_reply(
    query: Question, servers: Sequence[tuple[str, int]], tools: Tools, run: ProbeRun
) -> SourcedAnswer | Failure:
    """The first conclusive reply. Failing that, the last reply, or the reason why there was none."""
    share_s = 0.95 * run.left_s() / (ROUNDS * max(len(servers), 1))
    outcome: SourcedAnswer | Failure = Failure(
        Opinion.DOWN, ResultKind.DNS, "this machine has no DNS server configured"
    )
    without_edns, failed, was_truncated = tools.without_edns, set(), False
    for number, server in enumerate((*servers,) * ROUNDS):
        # Some old servers and firewalls drop queries with EDNS, so the second round switches it.
        has_edns = (number < len(servers)) != (server in without_edns)
        variant = query if has_edns else question(query.name, query.kind, has_edns=False)
        try:
            reply = await _exchange(variant, server, share_s, tools, run)
            if reply.answer.rcode in CONCLUSIVE or not (isinstance(outcome, SourcedAnswer) and outcome.bogus):
                outcome = reply
            if server in failed:  # the next probe starts with the variant that worked
                without_edns.symmetric_difference_update({server})
        except (*FAILURES, dns.exception.DNSException) as error:
            failed.add(server)
            if not isinstance(outcome, SourcedAnswer) and not was_truncated:
                outcome, was_truncated = _no_reply(error, server[0], run), isinstance(error, TcpBlockedError)
        if isinstance(outcome, SourcedAnswer) and outcome.answer.rcode in CONCLUSIVE:
            break
    return outcome


async def _exchange(
    query: Question, server: tuple[str, int], within_s: float, tools: Tools, run: ProbeRun
) -> SourcedAnswer:
    """Send one query to one server. Raises FAILURES and DNSException."""
    until_s = run.elapsed_s() + within_s
    found = await _address(server, within_s, tools)
    run.address = format_address(found[4])
    run.enter("first_byte")
    answer = await ask(query, found, until_s - run.elapsed_s())
    bogus = await _why_bogus(query, answer, found, until_s - run.elapsed_s())
    return SourcedAnswer(server=run.ip, answer=answer, bogus=bogus)


async def _why_bogus(query: Question, answer: DnsAnswer, server: AddressInfo, within_s: float) -> str:
    """Why the resolver's DNSSEC validation failed, or "".

    A resolver either reports the reason, or reveals it by answering once validation is turned off.
    """
    if answer.rcode != "SERVFAIL" or not query.has_edns:
        return ""
    if said := next((_BOGUS[code] for code in answer.errors if code in _BOGUS), ""):
        return said
    with contextlib.suppress(*FAILURES, dns.exception.DNSException):
        unchecked = await ask(question(query.name, query.kind, mode="unchecked"), server, min(within_s, 1.0))
        if unchecked.rcode in CONCLUSIVE:
            return "it resolves only without validation"
    return ""


async def _address(server: tuple[str, int], within_s: float, tools: Tools) -> AddressInfo:
    if is_address(server[0]):
        return (await tools.resolver.lookup(*server))[0]
    async with asyncio.timeout(within_s):
        return (await tools.resolver.lookup(*server))[0]


def _no_reply(error: BaseException, host: str, run: ProbeRun) -> Failure:
    if isinstance(error, (TimeoutError, dns.exception.Timeout)):
        return Failure(
            Opinion.DOWN, ResultKind.TIMEOUT, f"timeout after {run.elapsed_s():.1f} s, no answer from {host}"
        )
    if isinstance(error, dns.exception.DNSException):
        return Failure(
            Opinion.DOWN, ResultKind.PROTOCOL, f"invalid DNS response from {host} ({type(error).__name__})"
        )
    if isinstance(error, TcpBlockedError) and error.__cause__:
        return replace(_no_reply(error.__cause__, host, run), text=f"{host}: {error}")
    return failure(error, run)


# ---- All nameservers of the zone


async def _probe_nameservers(target: DnsTarget, name: str, tools: Tools, run: ProbeRun) -> Observation:
    finder = tools.finder(target.dns)
    if target.nameservers:
        zone, servers = ".", await finder.named(target.nameservers, run.left_s() / 2)
    else:
        found = await finder.find(name, run.left_s() / 2)
        zone, servers = found.name, found.servers
    replies = await authoritative.ask_all(servers, name, target.type, run.left_s() * 0.6)
    if failed := authoritative.outage(replies):
        return Observation(text=failed.text, failure=failed, kept={"nameservers": 0.0})
    answers = {reply.server: reply.answer.within(zone) for reply in replies if reply.answer}
    seen = await _disagreement(answers, name, target.type, run) if target.compare else {}
    lasted_s = tools.memory(target, AnswerHistory).lasted_s(seen.items(), run.begun.boot)
    chosen = _most_common_answer(answers, target.type, run)
    observed = await _observe_cname_target(chosen, target, replies, tools, run)

    differs = f"nameservers disagree: {difference_text(seen)}" if seen else ""
    is_overdue = bool(seen) and lasted_s >= target.grace_s
    unasked = authoritative.skipped_servers_text(replies)
    notes = (
        f"{differs} (a warning after {span(target.grace_s)})"
        if seen
        else f"{observed.text} from {plural(len(answers), 'nameserver')}",
        unasked and f"not checked: {unasked}",
    )
    failing = authoritative.failing_servers_text(replies)
    warnings = tuple(filter(None, (failing, differs if is_overdue else "")))
    finding = f"{len(answers)}-answer disagreement" if is_overdue else f"{len(answers)}-answer"
    cause = {"finding": finding} if warnings else {}
    count = {"nameservers": float(len(answers))}
    return replace(
        observed,
        text="; ".join(filter(None, notes)),
        facts={**observed.facts, **count},
        kept={**cause, **observed.kept, **count, **_steady_answer_fact(target, chosen.answer, tools)},
        warnings=warnings,
    )


async def _disagreement(
    answers: dict[authoritative.Nameserver, DnsAnswer], name: str, rdtype: str, run: ProbeRun
) -> dict[str, Content]:
    samples = {server.label: [_content(answer, rdtype)] for server, answer in answers.items()}
    spare_s = run.left_s() / 2
    for _ in range(SAMPLES_MAX - 1):
        if not disagreement(samples) or run.left_s() <= spare_s:
            break
        for reply in await authoritative.ask_all([*answers], name, rdtype, run.left_s() - spare_s):
            if reply.answer:
                samples[reply.server.label].append(_content(reply.answer, rdtype))
    return disagreement(samples)


def _most_common_answer(
    answers: dict[authoritative.Nameserver, DnsAnswer], rdtype: str, run: ProbeRun
) -> SourcedAnswer:
    """The most frequent answer. The best one wins a tie, because a half-finished change is not an outage."""
    replies = {
        _content(answer, rdtype): SourcedAnswer(server=at.address, answer=answer)
        for at, answer in answers.items()
    }
    counts = Counter(_content(answer, rdtype) for answer in answers.values())
    tied = [reply for content, reply in replies.items() if counts[content] == max(counts.values())]

    def faults(reply: SourcedAnswer) -> tuple[int, bool]:
        return len(unmet(run.conditions, _observation(reply, rdtype, run).facts)), not reply.answer.records

    return min(tied, key=faults) if len(tied) > 1 else tied[0]


async def _observe_cname_target(
    reply: SourcedAnswer,
    target: DnsTarget,
    replies: Sequence[authoritative.NameserverReply],
    tools: Tools,
    run: ProbeRun,
) -> Observation:
    """The observation at the end of a CNAME into another zone, as a resolver would make it."""
    answer, unclear = reply.answer, ""
    try:
        reply = replace(reply, answer=await _resolve(answer, target, replies, tools, run))
    except UnresolvableError as error:
        text = f"CNAME {answer.aliases[0]}: {error}"
        return Observation(text=text, failure=Failure(Opinion.DOWN, error.kind, text))
    except DiscoveryError as error:
        unclear = str(error)
    authoritative.time_by_slowest(replies, run)
    observed = _observation(reply, target.type, run)
    if unclear:
        facts = {**observed.facts, "ttl": answer.ttl, "answers.unclear": unclear}
        text = f"CNAME {answer.alias} not followed: {unclear}"
        return Observation(
            text=text, facts=facts, default=Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, text)
        )
    return observed


async def _resolve(
    answer: DnsAnswer,
    target: DnsTarget,
    replies: Sequence[authoritative.NameserverReply],
    tools: Tools,
    run: ProbeRun,
) -> DnsAnswer:
    """Follow the CNAMEs. Configured nameservers come first: the roots do not know their private zones."""
    named = [reply.server for reply in replies if reply.answer] if target.nameservers else []
    is_open = bool(answer.alias) and not answer.records
    while is_open and len(answer.aliases) <= ALIASES_MAX:
        query = question(answer.alias, target.type, mode="direct")
        step = (await authoritative.ask_first(named, query, run.left_s() / 3)).answer if named else None
        is_open = step is not None and bool(step.alias) and not step.records
        step = step or await tools.finder(target.dns).resolve(answer.alias, target.type, run.left_s() * 0.9)
        answer = replace(step, aliases=answer.aliases + step.aliases, ttl=min(answer.ttl, step.ttl))
    if len(answer.aliases) > ALIASES_MAX:
        raise UnresolvableError(TOO_MANY_ALIASES)
    return answer
