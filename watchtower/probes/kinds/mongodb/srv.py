"""The hosts and options of a mongodb+srv URL, from its SRV and TXT records."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl

import dns.exception
from msgspec.structs import replace

from watchtower.core.addresses import parse_endpoint
from watchtower.core.formatting import clean
from watchtower.core.keys import InvalidValue
from watchtower.core.model import Opinion, ResultKind
from watchtower.probes.failures import RefusalError
from watchtower.probes.kinds.dns.probe import first_reply
from watchtower.probes.kinds.login import Endpoint
from watchtower.probes.kinds.login_urls import HOSTS_MAX
from watchtower.probes.kinds.mongodb import MongoTarget
from watchtower.probes.net.connection import excerpt
from watchtower.probes.net.dns import CONCLUSIVE, question, system_servers
from watchtower.probes.probe import Failure, ProbeRun, auxiliary_run

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

_TXT_OPTIONS: Final = {"authsource", "replicaset", "loadbalanced"}


async def with_records(target: MongoTarget, tools: Tools, run: ProbeRun) -> MongoTarget | Failure:
    """The target with the hosts and options from DNS. Raises RefusalError for records that drivers refuse."""
    domain = target.host.lower().removesuffix(".")
    name = f"_{target.srv_service}._tcp.{domain}"
    servers = await _records(name, "SRV", tools, run)
    if isinstance(servers, Failure):
        return servers
    if not servers:
        return Failure(Opinion.DOWN, ResultKind.DNS, clean(f"there is no SRV record {name}"))
    texts = await _records(domain, "TXT", tools, run)
    if isinstance(texts, Failure):
        return texts
    options = _options(texts)
    first, *more = sorted({_endpoint(record, domain) for record in servers})[:HOSTS_MAX]
    is_load_balanced = target.is_load_balanced
    return replace(
        target,
        host=first[0],
        port=first[1],
        more_hosts=tuple(more),
        auth_source=target.auth_source or options.get("authsource", ""),
        replica_set=target.replica_set or options.get("replicaset", ""),
        is_load_balanced=options.get("loadbalanced") == "true"
        if is_load_balanced is None
        else is_load_balanced,
    )


async def _records(name: str, kind: str, tools: Tools, run: ProbeRun) -> tuple[str, ...] | Failure:
    try:
        query = question(name, kind)
    except dns.exception.DNSException as error:
        raise UnicodeError from error
    run.enter("resolve")
    # A run of its own, so that the nameserver does not pass for the service.
    with auxiliary_run(tools.clock, run.left_s()) as auxiliary:
        reply = await first_reply(query, system_servers(), tools, auxiliary)
    run.enter("")
    run.lookup_s += auxiliary.elapsed_s()
    run.local_error = auxiliary.local_error
    if not isinstance(reply, Failure):
        if reply.answer.rcode in CONCLUSIVE:
            return reply.answer.records
        reply = Failure(Opinion.DOWN, ResultKind.DNS, f"{reply.answer.rcode} from {reply.server}")
    run.is_lookup_unanswered = True
    result_kind = ResultKind.DNS if reply.opinion is Opinion.DOWN else reply.kind
    return Failure(reply.opinion, result_kind, clean(f"{kind} record: {reply.text}"))


def _endpoint(record: str, domain: str) -> Endpoint:
    """The host of an SRV record. Its certificate is checked against this name, so DNS must not choose any."""
    *_, port, host = record.lower().split(" ", 3)
    parent = domain.partition(".")[2] if domain.count(".") >= 2 else domain
    if not host.endswith(f".{parent}"):
        raise RefusalError(f"the SRV record names {excerpt(host)}, which is outside {parent}")
    try:
        return parse_endpoint(f"{host}:{port}")
    except InvalidValue:
        raise RefusalError(f"invalid SRV record: {excerpt(record)}") from None


def _options(texts: tuple[str, ...]) -> dict[str, str]:
    if len(texts) > 1:
        raise RefusalError(f"the name has {len(texts)} TXT records, and drivers accept only one")
    options = {name.lower(): value for name, value in parse_qsl("".join(texts), keep_blank_values=True)}
    if not options.keys() <= _TXT_OPTIONS:
        raise RefusalError("the TXT record may set only authSource, replicaSet and loadBalanced")
    return options
