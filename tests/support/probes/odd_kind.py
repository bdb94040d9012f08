"""The module of a package whose probe runs the Python in the key `does`, to behave in any way."""

import ast
import asyncio
import sys
import threading
from typing import Annotated

from watchtower.core.addresses import host_and_port
from watchtower.core.keys import Key, Value
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.secret import Secret
from watchtower.core.targets import Trusting
from watchtower.probes.failures import LocalError, RefusalError
from watchtower.probes.kind import Field, ProbeKind, times
from watchtower.probes.net import tls
from watchtower.probes.net.certificates import pems_of
from watchtower.probes.probe import Failure, Observation

RELEASE = threading.Event()
"""Ends what blocks."""
_NAMES = (asyncio, sys, Opinion, ResultKind, LocalError, RefusalError, Failure, Observation)


class OddTarget(Trusting, frozen=True, kw_only=True, tag="odd"):
    host: str
    port: int
    tls: bool = False
    does: Annotated[str, Key(Value(str, "Python"), "what the probe does")] = "pass"
    token: Annotated[Secret | None, Key(Value(Secret, "text"))] = None
    pin: Annotated[str, Key(Value(str, "text"), secret=True)] = ""


def parse(text):
    host, port = host_and_port(text, 1)
    return OddTarget(host=host, port=port, tls=text.startswith("odds:"))


async def probe(target, tools, run):
    opened = []

    async def connect():
        server = tls.TlsEndpoint(host=target.host, port=target.port, name=target.host, pems=pems_of(target))
        connection, _ = await tls.connect(server, tools, run, over_tls=target.tls, verify=target.verify)
        opened.append(connection)
        return connection

    names = {one.__name__: one for one in _NAMES} | {"RELEASE": RELEASE, "connect": connect}
    names |= {"target": target, "run": run, "seen": Observation(text="fine", facts={"level": 1})}
    code = compile(target.does, "does.py", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    try:
        if waiting := eval(code, names):  # noqa: S307 - written by the test
            await waiting
    finally:
        for connection in opened:
            connection.hang_up()
    return names["seen"]


KIND = ProbeKind(
    target=OddTarget,
    probe=probe,
    schemes=("odd", "odds"),
    parse_url=parse,
    fields=(*times(), Field("level", "number")),
    syntax=("odd://host[:1]",),
    succeeds="anything",
)
