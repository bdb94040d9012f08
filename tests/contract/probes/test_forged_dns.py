"""Late or forged DNS answers that do not match the query must not decide a probe."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import dns.message
import dns.rrset
import pytest
from support.probes.probing import DEADLINES_S, PATIENCE_S, at_deadline, probe_once

from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.probes.kinds.dns import DnsTarget

Reply = Callable[[dns.message.Message], list[bytes]]


class Server(asyncio.DatagramProtocol):
    """Sends whatever `reply` makes of a question; `asked` holds number and port of each."""

    def __init__(self, reply: Reply) -> None:
        self._reply = reply
        self.asked: list[tuple[int, int]] = []

    def connection_made(self, transport: asyncio.DatagramTransport) -> None:  # type: ignore[override] # a datagram transport is what UDP gets
        """Store the transport."""
        self._transport = transport

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        """A question."""
        question = dns.message.from_wire(data)
        self.asked.append((question.id, addr[1]))
        for datagram in self._reply(question):
            self._transport.sendto(datagram, addr)


def see(reply: Reply, timeout_s: float = PATIENCE_S, probes: int = 1) -> tuple[Result, Server]:
    """The last of so many probes of a server that replies like that."""

    async def run() -> tuple[Result, Server]:
        loop = asyncio.get_running_loop()
        transport, server = await loop.create_datagram_endpoint(
            lambda: Server(reply), local_addr=("127.0.0.1", 0)
        )
        try:
            port = transport.get_extra_info("sockname")[1]
            for _ in range(probes):
                target = DnsTarget(name="www.example", servers=(f"127.0.0.1:{port}",))
                result = await probe_once(target, timeout_s=timeout_s)
            return result, server
        finally:
            transport.close()

    return asyncio.run(run())


def answer(question: dns.message.Message, address: str, name: str = "", number: int = 0) -> bytes:
    """An answer with this address, to this question or to another one."""
    if name:
        question = dns.message.make_query(name, "A", id=question.id)
    made = dns.message.make_response(question)
    made.id = (question.id + number) % 65_536
    owner = question.question[0].name
    made.answer.append(dns.rrset.from_text(owner, 60, "IN", "A", address))
    return made.to_wire()


@pytest.mark.parametrize(
    "forge",
    [
        lambda question: answer(question, "192.0.2.66", number=1),
        lambda question: answer(question, "192.0.2.66", name="www.example.net"),
        lambda question: question.to_wire(),
    ],
    ids=["another number", "another name", "the question itself"],
)
def test_a_datagram_that_matches_no_query_is_ignored(
    forge: Callable[[dns.message.Message], bytes],
) -> None:
    """A late or forged datagram before the true answer changes nothing; alone it is reported as no answer."""
    result, _ = see(lambda question: [forge(question), answer(question, "192.0.2.1")])
    assert (result.opinion, result.text.partition(" in ")[0]) == (Opinion.UP, "1 answer: 192.0.2.1")
    for timeout_s in DEADLINES_S:  # a busy machine can miss the moment for the second try
        result, server = see(lambda question: [forge(question)], timeout_s)
        if len(server.asked) > 1 and result.kind is not ResultKind.TIMEOUT:
            break
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.PROTOCOL)
    assert result.text == "invalid DNS response from 127.0.0.1 (BadResponse)"
    assert len(server.asked) == 2, "a lost answer is asked for again"


def test_a_flood_of_forged_answers_ends_with_the_deadline() -> None:
    result = at_deadline(
        lambda timeout_s: see(lambda question: [answer(question, "192.0.2.66", number=7)] * 500, timeout_s)[0]
    )
    assert result.kind is ResultKind.PROTOCOL


def test_every_query_has_its_own_id_and_port() -> None:
    """One query does not reveal the id or port of the next."""
    _, server = see(lambda question: [answer(question, "192.0.2.1")], probes=20)
    numbers, ports = ({one[i] for one in server.asked} for i in (0, 1))
    assert len(server.asked) == 20
    assert min(len(numbers), len(ports)) > 15


def test_a_changed_answer_is_parsed_again() -> None:
    addresses = iter(("192.0.2.1", "192.0.2.1", "192.0.2.2"))
    result, _ = see(lambda question: [answer(question, next(addresses))], probes=3)
    assert result.text.partition(" in ")[0] == "1 answer: 192.0.2.2"
