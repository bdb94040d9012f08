"""Finds the zone of a name and its nameservers, by following referrals from the root servers.

The zone's parent is queried every time. Only the path to the parent and the addresses of nameservers without
glue are cached, which reduces the load on the root servers. A server is trusted only for names in its own
zone.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final, TypeVar

import dns.name
from dns.name import Name
from dns.rdatatype import AAAA, NS, SOA, A
from dns.rrset import RRset
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.addresses import is_address
from watchtower.core.model import ResultKind
from watchtower.core.settings import SERVICES_MAX, DnsSettings
from watchtower.core.status import Clock
from watchtower.probes.failures import LocalError
from watchtower.probes.net.authoritative import Nameserver, NameserverReply, ask_first, main_failure
from watchtower.probes.net.connection import Resolver
from watchtower.probes.net.dns import DnsAnswer, host_and_port, name_text, question, system_servers
from watchtower.probes.probe import auxiliary_run

ROOTS: Final = (
    "198.41.0.4", "2001:503:ba3e::2:30", "193.0.14.129", "2001:7fd::1", "192.5.5.241", "2001:500:2f::f",
    "199.7.83.42", "192.58.128.30", "192.36.148.17", "199.7.91.13", "192.203.230.10", "202.12.27.33",
    "192.33.4.12", "170.247.170.2", "198.97.190.53", "192.112.36.4",
)  # fmt: skip
"""The addresses from IANA's root hints."""
REMEMBERED_MAX_S: Final = 300.0
SERVERS_MAX: Final = 64
ALIASES_MAX: Final = 11
"""Unbound's default for `max-query-restarts`."""
TOO_MANY_ALIASES: Final = f"a loop, or more than {ALIASES_MAX} CNAMEs in a row"
_SILENCE_MIN_S: Final = 0.3
"""A timeout after a shorter wait does not prove that a nameserver is down."""
_STEP_MAX_S: Final = 2.0
_STEPS_MAX: Final = 400
"""Without a limit, referrals could keep naming new nameservers whose addresses need further referrals."""
_NESTING_MAX: Final = 3
_REMEMBERED_MAX: Final = SERVICES_MAX

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


class DiscoveryError(LocalError):
    """The nameservers cannot be found from this peer."""


class UnresolvableError(DiscoveryError):
    """No resolver can get an answer: all nameservers of a zone on the path fail, or the CNAMEs never end."""

    def __init__(self, reason: str, kind: ResultKind = ResultKind.DNS) -> None:
        super().__init__(reason)
        self.kind = kind


class Cut(Struct, frozen=True):
    """A zone on the way down from the root, with its nameservers as the zone `above` names them."""

    name: Name
    hosts: tuple[str, ...]
    glue: tuple[Nameserver, ...]
    above: Cut | None = None


class Zone(Struct, frozen=True, kw_only=True):
    """A zone, and every address of the nameservers that it or its parent names."""

    name: str
    servers: tuple[Nameserver, ...]
    parent: str = ""
    delegated: tuple[str, ...] = ()
    """The NS records at the parent; empty if no referral was seen, and `note` then says why."""
    listed: tuple[str, ...] = ()
    """The NS records in the zone; empty if none of its servers answers."""
    note: str = ""


class _SearchBudget:
    """The time and the queries that are left for one search."""

    def __init__(self, clock: Clock, within_s: float) -> None:
        self._clock, self._until_boot, self._steps = clock, clock.now().boot + within_s, 0
        self.last_step_s = 0.0

    def step_s(self) -> float:
        """The time for one more query. Raises DiscoveryError if there is none."""
        self._steps += 1
        left_s = self._until_boot - self._clock.now().boot
        if self._steps > _STEPS_MAX:
            raise DiscoveryError(f"finding the nameservers takes more than {_STEPS_MAX} queries")
        if left_s < 0.05:
            raise DiscoveryError("the timeout is too short to find the nameservers")
        self.last_step_s = min(_STEP_MAX_S, left_s * 0.6)
        return self.last_step_s


class Finder:
    """Finds nameservers below one set of root servers."""

    def __init__(self, settings: DnsSettings, resolver: Resolver, clock: Clock) -> None:
        self._settings, self._resolver, self._clock = settings, resolver, clock
        roots = [host_and_port(root, settings.port or 53) for root in settings.roots or ROOTS]
        self._port = settings.port or roots[0][1]
        self._root = Cut(dns.name.root, (), tuple(Nameserver("", *root) for root in roots))
        self._cuts: dict[Name, tuple[Cut, float]] = {}
        self._hosts: dict[str, tuple[list[Nameserver], float]] = {}
        self._signed: dict[tuple[Name, str], tuple[DnsAnswer, float]] = {}
        self._last: dict[Name, Zone] = {}
        self._answered: dict[Name, Nameserver] = {}

    async def find(self, name: str, within_s: float) -> Zone:
        """The zone that holds `name`, or the first on the way whose servers all fail.

        Raises DiscoveryError.
        """
        search, wanted = _SearchBudget(self._clock, within_s), dns.name.from_text(name)
        last = self._last.get(wanted)
        try:
            zone = await self._from_roots(wanted, search)
        except DiscoveryError as error:
            found = await self._from_system(wanted, search) or last
            if found is None:
                raise DiscoveryError(f"{error}; set `dns.roots` or name the nameservers") from None
            zone = replace(found, delegated=(), note=str(error))
        if last and not zone.listed and len(last.name) > len(zone.name):
            return replace(last, delegated=(), note=f"no nameserver of {zone.name} answers")
        if len(zone.servers) > SERVERS_MAX:
            raise DiscoveryError(f"{zone.name} has more than {SERVERS_MAX} nameserver addresses")
        _remember(self._last, wanted, zone)
        return zone

    async def named(self, servers: Iterable[str], within_s: float) -> tuple[Nameserver, ...]:
        """Every address of servers written as `host` or `host:port`."""
        search = _SearchBudget(self._clock, within_s)

        async def addresses(host: str, port: int) -> list[Nameserver]:
            if is_address(host):
                return [Nameserver("", host, port)]
            lookup = self._addresses if self._settings.roots else self._system_addresses
            return [replace(server, port=port) for server in await lookup(host.rstrip("."), search)]

        found = await asyncio.gather(
            *(addresses(*host_and_port(endpoint, self._port)) for endpoint in servers)
        )
        return tuple(dict.fromkeys(server for some in found for server in some))

    async def resolve(self, name: str, kind: str, within_s: float) -> DnsAnswer:
        """The answer of one authoritative server, at the end of all CNAMEs. Raises DiscoveryError."""
        search = _SearchBudget(self._clock, within_s)
        try:
            reply = await self._follow(name, kind, search, ())
        except DiscoveryError:
            if answer := await self._ask_system(name, kind, search):
                return answer
            raise
        if reply.answer is None:
            if reply.kind is ResultKind.TIMEOUT and search.last_step_s < _SILENCE_MIN_S:
                raise DiscoveryError(f"the timeout is too short to resolve {name}")
            raise UnresolvableError(reply.problem, reply.kind)
        return reply.answer

    async def signed(self, name: Name, kind: str, within_s: float, *, may_remember: bool) -> DnsAnswer:
        """Records with their signatures; DS records come from the parent. Raises DiscoveryError."""
        known = self._signed.get((name, kind))
        if may_remember and known and self._clock.now().boot < known[1]:
            return known[0]
        search = _SearchBudget(self._clock, within_s)
        start = self._nearest(name.parent() if kind == "DS" else name)
        _, reply = await self._descend(start, name, kind, search, ())
        if reply.answer is None:
            raise DiscoveryError(f"no {kind} of {name_text(name)}: {reply.server.label}: {reply.problem}")
        _remember(self._signed, (name, kind), (reply.answer, self._expiry_boot(reply.answer.ttl)))
        return reply.answer

    async def _from_roots(self, name: Name, search: _SearchBudget) -> Zone:
        nearest = self._nearest(name)
        self._cuts.pop(nearest.name, None)  # the parent may have withdrawn it
        cut, reply = await self._descend(self._nearest(name), name, "SOA", search, ())
        while reply.answer and reply.answer.alias and name != cut.name:
            name = name.parent()  # the SOA beside a CNAME is that of its target
            cut, reply = await self._descend(cut, name, "SOA", search, ())
        apex, own = cut.name, None
        if reply.answer:
            apex = max(_apex(reply.answer, name) or apex, apex, key=len)
            query = question(name_text(apex), "NS", mode="direct")
            own = (await ask_first([reply.server], query, search.step_s())).answer
        listed = _host_names(own)
        above = cut.above if apex == cut.name else None
        delegated = cut.hosts if above else ()
        glue = (*cut.glue, *(self._glue(own, apex) if own else ()))
        servers = await self._servers({*delegated, *listed}, glue, search, ())
        if not above and not any(server.address for server in servers):
            servers = cut.glue or (reply.server,)
        return Zone(
            name=name_text(apex),
            servers=servers,
            parent=name_text(above.name) if above else "",
            delegated=delegated,
            listed=listed,
            note="" if above else f"{reply.server.label} answers for the zone without a referral",
        )

    def _nearest(self, name: Name) -> Cut:
        """The deepest remembered zone that `name` is in."""
        while name != dns.name.root:
            known = self._cuts.get(name)
            if known and self._clock.now().boot < known[1]:
                return known[0]
            name = name.parent()
        return self._root

    async def _descend(
        self, cut: Cut, name: Name, kind: str, search: _SearchBudget, pending: tuple[str, ...]
    ) -> tuple[Cut, NameserverReply]:
        """Follow referrals to an answer or a failure. `pending` are the hosts whose lookup led here."""
        query = question(name_text(name), kind, mode="signed" if kind in ("DS", "DNSKEY") else "direct")
        while True:
            is_usable, reply = partial(_is_answer_or_referral, cut.name, name), None
            if cut.glue:
                reply = await ask_first(self._in_order(cut, cut.glue), query, search.step_s(), is_usable)
            glueless = set(cut.hosts) - {server.name for server in cut.glue}
            if reply is None or (reply.answer is None and glueless):
                servers = await self._servers(glueless, (), search, pending)
                other = await ask_first(self._in_order(cut, servers), query, search.step_s(), is_usable)
                reply = other if reply is None or other.answer else main_failure([other, reply])
            if reply.answer is None:
                if cut is self._root or reply.is_skipped:
                    whose = "root servers" if cut is self._root else f"nameservers of {name_text(cut.name)}"
                    raise DiscoveryError(f"cannot query the {whose} ({reply.server.label}: {reply.problem})")
                return cut, reply
            _remember(self._answered, cut.name, reply.server)
            referral = _referral(cut.name, name, reply.answer)
            if referral is None:
                return cut, reply
            hosts = tuple(sorted(name_text(record.target) for record in referral))
            glue = tuple(server for server in self._glue(reply.answer, cut.name) if server.name in hosts)
            cut = Cut(referral.name, hosts, glue[: SERVERS_MAX + 1], cut)
            _remember(self._cuts, cut.name, (cut, self._expiry_boot(referral.ttl)))

    def _in_order(self, cut: Cut, servers: Sequence[Nameserver]) -> list[Nameserver]:
        """The server that answered last comes first, so that a dead one delays only one search."""
        return sorted(servers, key=lambda server: server != self._answered.get(cut.name))

    def _expiry_boot(self, ttl_s: float) -> float:
        return self._clock.now().boot + min(ttl_s, REMEMBERED_MAX_S)

    def _glue(self, answer: DnsAnswer, zone: Name) -> list[Nameserver]:
        return [
            Nameserver(name_text(rrset.name), record.address, self._port)
            for rrset in answer.additional
            if rrset.rdtype in (A, AAAA) and rrset.name.is_subdomain(zone)
            for record in rrset
        ]

    async def _servers(
        self, hosts: set[str], glue: Sequence[Nameserver], search: _SearchBudget, pending: tuple[str, ...]
    ) -> tuple[Nameserver, ...]:
        if len(hosts) > SERVERS_MAX:
            raise DiscoveryError(f"a zone has more than {SERVERS_MAX} nameservers")
        known = {server for server in glue if server.name in hosts}
        missing = hosts - {server.name for server in known}
        found = await asyncio.gather(*(self._addresses(host, search, pending) for host in missing))
        return tuple(sorted(known.union(*found)))

    async def _addresses(
        self, host: str, search: _SearchBudget, pending: tuple[str, ...] = ()
    ) -> list[Nameserver]:
        """The addresses of a nameserver, or a single Nameserver that says why there are none."""
        known = self._hosts.get(host)
        if known and self._clock.now().boot < known[1]:
            return known[0]
        if host in pending or len(pending) > _NESTING_MAX:
            return [Nameserver(host, "", problem="its name cannot be resolved")]
        try:
            first = (await self._follow(host, "A", search, (*pending, host))).answer
            second = first and (await self._follow(host, "AAAA", search, (*pending, host))).answer
        except DiscoveryError as error:
            return known[0] if known else [Nameserver(host, "", problem=str(error), is_skipped=True)]
        answers = [answer for answer in (first, second) if answer and answer.records]
        if not answers:
            return [
                Nameserver(
                    host, "", problem=f"its name {'has no address' if first else 'cannot be resolved'}"
                )
            ]
        servers = [
            Nameserver(host, address, self._port)
            for answer in answers
            for address in answer.records[:SERVERS_MAX]
        ]
        _remember(self._hosts, host, (servers, self._expiry_boot(min(answer.ttl for answer in answers))))
        return servers

    async def _follow(
        self, name: str, kind: str, search: _SearchBudget, pending: tuple[str, ...]
    ) -> NameserverReply:
        """The answer at the end of the CNAMEs, with all of them and the lowest TTL."""
        aliases: tuple[str, ...] = ()
        ttl = math.inf
        while True:
            wanted = dns.name.from_text(name)
            cut, reply = await self._descend(self._nearest(wanted), wanted, kind, search, pending)
            zone = name_text(cut.name)
            if reply.answer is None:
                return replace(
                    reply, problem=f"all nameservers of {zone} fail: {reply.server.label}: {reply.problem}"
                )
            answer = reply.answer.within(zone)
            aliases, ttl, name = aliases + answer.aliases, min(ttl, answer.ttl), answer.alias
            if len(aliases) > ALIASES_MAX:
                return NameserverReply(reply.server, problem=TOO_MANY_ALIASES)
            if answer.records or not name:
                return replace(reply, answer=replace(answer, aliases=aliases, ttl=ttl))

    # ---- Closed networks, where only the system's resolver can find the nameservers

    async def _from_system(self, name: Name, search: _SearchBudget) -> Zone | None:
        answer = await self._ask_system(name_text(name), "SOA", search)
        while answer and answer.alias and name != dns.name.root:
            name = name.parent()
            answer = await self._ask_system(name_text(name), "SOA", search)
        apex = _apex(answer, name) if answer else None
        if apex is None or apex == dns.name.root:
            return None
        hosts = _host_names(await self._ask_system(name_text(apex), "NS", search))[:SERVERS_MAX]
        found = await asyncio.gather(*(self._system_addresses(host, search) for host in hosts))
        servers = tuple(server for some in found for server in some)
        # A firewall that blocks the root servers may block these servers too, which is not an outage.
        with contextlib.suppress(DiscoveryError):
            query = question(name_text(apex), "SOA", mode="direct")
            if servers and (await ask_first(servers, query, search.step_s())).answer:
                return Zone(name=name_text(apex), servers=servers, listed=hosts)
        return None

    async def _ask_system(self, name: str, kind: str, search: _SearchBudget) -> DnsAnswer | None:
        """The answer of the system's resolver, or None if it fails.

        The resolver is not used if root servers are configured, so that names are sent only to those.
        """
        servers = [] if self._settings.roots else [Nameserver("", *server) for server in system_servers()]
        with contextlib.suppress(DiscoveryError):
            if servers:
                query = question(name, kind, mode="unchecked")
                return (await ask_first(servers, query, search.step_s(), lambda _: True)).answer
        return None

    async def _system_addresses(self, host: str, search: _SearchBudget) -> list[Nameserver]:
        try:
            with auxiliary_run(self._clock, search.step_s()) as run:
                async with asyncio.timeout(run.budget_s):
                    found = await self._resolver.lookup(host, self._port)
        except (OSError, UnicodeError, DiscoveryError):
            return [Nameserver(host, "", problem="this peer cannot resolve its name", is_skipped=True)]
        return sorted(Nameserver(host, str(info[4][0]), self._port) for info in found)


def _remember(memory: dict[_Key, _Value], key: _Key, value: _Value) -> None:
    memory[key] = value
    if len(memory) > _REMEMBERED_MAX:
        del memory[next(iter(memory))]


def _host_names(answer: DnsAnswer | None) -> tuple[str, ...]:
    rrsets = [rrset for rrset in answer.rrsets if rrset.rdtype == NS] if answer else []
    return tuple(sorted({name_text(record.target) for rrset in rrsets for record in rrset}))


def _apex(answer: DnsAnswer, name: Name) -> Name | None:
    """The zone of `name`, by the SOA record in a positive or negative answer."""
    rrsets = (*answer.rrsets, *answer.authority)
    return next(
        (rrset.name for rrset in rrsets if rrset.rdtype == SOA and name.is_subdomain(rrset.name)), None
    )


def _referral(zone: Name, name: Name, answer: DnsAnswer) -> RRset | None:
    """The NS records of a zone below `zone` that holds `name`."""
    if answer.is_authoritative or answer.rrsets:
        return None
    below = (rrset for rrset in answer.authority if rrset.rdtype == NS and len(rrset.name) > len(zone))
    return next((rrset for rrset in below if rrset and name.is_subdomain(rrset.name)), None)


def _is_answer_or_referral(zone: Name, name: Name, answer: DnsAnswer) -> bool:
    return answer.is_authoritative or _referral(zone, name, answer) is not None
