"""A stand-in for MongoDB. tests/contract/probes/test_mongodb.py checks it with pymongo's client."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import hmac
import struct
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import bson
from pymongo.saslprep import saslprep
from support.servers.targets import Listener

PASSWORD: Final = "mongo-hunter2"
NOW: Final = datetime(2026, 1, 1, tzinfo=UTC)
Document = dict[str, Any]


def error(code: int, text: str = "refused") -> Document:
    return {"ok": 0.0, "code": code, "errmsg": text}


def message(document: Document, answered: int = 1) -> bytes:
    body = bytes(5) + bson.encode(document)
    return struct.pack("<iiii", 16 + len(body), 7, answered, 2013) + body


class StandIn(Listener):
    """A standalone server with one user. `replies` overrides commands; bytes are sent as they are."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(self._answer, *arguments, **options)
        self.address = f"127.0.0.1:{self.port}"
        self.user, self.password, self.source = "probe", PASSWORD, "admin"
        self.mechanisms = ["SCRAM-SHA-1", "SCRAM-SHA-256"]
        self.rounds = 4096
        self.hello: Document = {"ismaster": True}
        self.replies: dict[str, Document | bytes | list[Document]] = {}
        """A list is answered in turn, and its last reply stays."""
        self.is_hanging = False
        self.commands: list[Document] = []

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        session: Document = {}
        while True:
            length, number, _, opcode = struct.unpack("<iiii", await reader.readexactly(16))
            if opcode != 2013:
                return
            command = bson.decode((await reader.readexactly(length - 16))[5:])
            self.commands.append(command)
            if not self.is_hanging:
                reply = self._reply(command, session)
                writer.write(reply if isinstance(reply, bytes) else message({"ok": 1.0, **reply}, number))

    def _reply(self, command: Document, session: Document) -> Document | bytes:
        name = next(iter(command))
        if given := self.replies.get(name):
            if isinstance(given, list):
                return given.pop(0) if given[1:] else given[0]
            return given
        if name.lower() in ("ismaster", "hello"):
            return {"maxWireVersion": 21, "saslSupportedMechs": self.mechanisms, **self.hello}
        if name.startswith("sasl"):
            return self._sasl(command, session)
        return {"version": "8.0.1", "databases": []} if session.get("is_logged_in") else error(13)

    def _sasl(self, command: Document, session: Document) -> Document:
        step, said = {"conversationId": 1, "done": False}, command["payload"].decode()
        if "saslStart" in command:
            bare = said.removeprefix("n,,")
            fields = dict(field.split("=", 1) for field in bare.split(","))
            user = fields["n"].replace("=2C", ",").replace("=3D", "=")
            if (user, command["$db"]) != (self.user, self.source) or command[
                "mechanism"
            ] not in self.mechanisms:
                return error(18)
            challenge = f"r={fields['r']}ours,s={base64.b64encode(b'salt').decode()},i={self.rounds}"
            session |= {"mechanism": command["mechanism"], "said": f"{bare},{challenge}"}
            return {**step, "payload": challenge.encode()}
        if not said:  # as servers before 4.4, it wants an empty step
            session["is_logged_in"] = session["is_proven"]
            return {**step, "done": True, "payload": b""}
        digest, password = "sha256", saslprep(self.password)
        if session["mechanism"] == "SCRAM-SHA-1":
            digest = "sha1"
            password = hashlib.md5(f"{self.user}:mongo:{self.password}".encode()).hexdigest()  # noqa: S324 - the protocol
        salted = hashlib.pbkdf2_hmac(digest, password.encode(), b"salt", self.rounds)
        last, _, proof = said.partition(",p=")
        whole, key = f"{session['said']},{last}".encode(), hmac.digest(salted, b"Client Key", digest)
        mask = hmac.digest(hashlib.new(digest, key).digest(), whole, digest)
        if base64.b64decode(proof) != bytes(left ^ right for left, right in zip(key, mask, strict=True)):
            return error(18)
        session["is_proven"] = True
        signature = hmac.digest(hmac.digest(salted, b"Server Key", digest), whole, digest)
        return {**step, "payload": b"v=" + base64.b64encode(signature)}

    def join(self, names: list[str], me: int, primary: int | None) -> None:
        """Be the member `me` of the set rs0, whose members announce these names."""
        role = {"ismaster": me == primary, "secondary": me != primary}
        self.hello = {**role, "setName": "rs0", "hosts": names, "me": names[me]}
        if primary is not None:
            self.hello["primary"] = names[primary]

    def lead(self, *others: Document) -> None:
        """Be the primary `m0` of members with these fields of status and configuration, and `behind_s`."""
        self.join([self.address], 0, 0)
        members = [{"state": 1}, *({"state": 2, **member} for member in others)]
        for at, member in enumerate(members):
            applied = NOW - timedelta(seconds=member.get("behind_s", 0))
            member |= {"name": f"m{at}", "host": f"m{at}", "optimeDate": applied}
        self.replies["replSetGetStatus"] = {"members": members}
        self.replies["replSetGetConfig"] = {"config": {"members": members}}
