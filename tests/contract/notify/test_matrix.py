"""Matrix channels against a real Synapse."""

from __future__ import annotations

from urllib.parse import quote

import pytest
from apprise.plugins.matrix.e2ee import MatrixOlmAccount
from support.notify.builders import MESSAGE
from support.servers.synapse import PASSWORD, SERVER, synapse

from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify import channels
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.recorder import Recorder
from watchtower.notify.providers import matrix
from watchtower.outbound import patches

pytestmark = pytest.mark.system

ENCRYPTED = [{"type": "m.room.encryption", "content": {"algorithm": "m.megolm.v1.aes-sha2"}}]


class Chat:
    """A homeserver with Jane, who makes the rooms, and a bot."""

    def __init__(self, server):
        self.server = server
        self.jane = server.register("jane")
        self.bot = server.register("bot")

    def ask(self, who, method, path, body=None):
        return self.server.ask(who["access_token"], method, path, body)

    def room(self, **options):
        made = self.ask(self.jane, "POST", "/createRoom", {"invite": [self.bot["user_id"]]} | options)
        return made["room_id"]

    def send(self, login, target):
        url = f"matrixs://{login}@127.0.0.1:{self.server.port}/{target}"
        channel = Channel(name="chat", url=Secret(url), schema="matrixs", ca_file=str(self.server.ca_file))
        channels.validate(channel)
        return transport.attempt(channel, MESSAGE, Recorder(lambda: True))

    def delivers(self, login, target):
        ending = self.send(login, target)
        assert ending.outcome is Outcome.ACCEPTED, ending.detail
        return ending.detail

    def refusal(self, login, target):
        ending = self.send(login, target)
        assert (ending.outcome, ending.is_permanent) == (Outcome.REJECTED, True), ending.detail
        return ending.detail

    def messages(self, room):
        """The type of each message in the room, oldest first."""
        events = self.ask(self.jane, "GET", f"/rooms/{quote(room)}/messages?dir=f&limit=100")["chunk"]
        return [one["type"].removeprefix("m.room.") for one in events if "state_key" not in one]

    def keys(self, who):
        """The public keys of each device."""
        found = self.ask(who, "POST", "/keys/query", {"device_keys": {who["user_id"]: []}})
        return {name: one["keys"] for name, one in found["device_keys"][who["user_id"]].items()}


def test_alerts_arrive_and_nothing_else_changes(tmp_path):
    """One test, because Synapse takes seconds to start."""
    patches.install()
    with synapse(tmp_path) as server:
        chat = Chat(server)
        _every_spelling_of_a_room_works(chat)
        _typing_errors_create_nothing(chat)
        _a_password_makes_one_session(chat)
        _keys_are_never_replaced(chat)


def _every_spelling_of_a_room_works(chat):
    token = chat.bot["access_token"]
    new = chat.room(room_version="12", room_alias_name="ops")
    old = chat.room(room_version="10")
    assert (":" in new, ":" in old) == (False, True)
    spellings = (f"{new}:{SERVER}", new, f"{new}?hsreq=no", f"#ops:{SERVER}", "%23ops", "ops", "?to=%23ops")
    for target in spellings * 3:  # more than the ten joins that Synapse allows at once
        chat.delivers(token, target)
    for target in (old.partition(":")[0], old):
        chat.delivers(token, target)
    assert (chat.messages(new), chat.messages(old)) == (["message"] * 21, ["message"] * 2)
    assert chat.keys(chat.bot) == {}


def _typing_errors_create_nothing(chat):
    token = chat.bot["access_token"]
    rooms = chat.ask(chat.bot, "GET", "/joined_rooms")
    for login, target, words in (
        (token, f"#opps:{SERVER}", "not found (M_NOT_FOUND); check the room"),
        (token, f"!{'x' * 43}", "check the room"),
        (token, f"!nosuchroom:{SERVER}", "check the room"),
        (token, chat.room(invite=[]), "invite the account"),
        (token, "@jame", "the user in the URL does not exist"),
        (f"{token}x", "#ops", "the token is wrong"),
        (f"bott:{PASSWORD}", "#ops", "check the user and the password"),
    ):
        assert words in chat.refusal(login, target)
    elsewhere = chat.send(token, "#ops:chat.tset")
    assert (elsewhere.outcome, "check the room" in elsewhere.detail) == (Outcome.NOT_SENT, True)
    assert chat.ask(chat.bot, "GET", "/joined_rooms") == rooms
    assert chat.server.ask("", "GET", "/register/available?username=bott") == {"available": True}
    for _ in range(2):
        chat.delivers(token, "@jane")
    assert len(chat.ask(chat.bot, "GET", "/joined_rooms")["joined_rooms"]) == len(rooms["joined_rooms"]) + 1


def _a_password_makes_one_session(chat):
    room = chat.room()
    for _ in range(8):  # more than the five logins that Synapse allows at once
        chat.delivers(f"bot:{PASSWORD}", room)
    (session,) = matrix._tokens.values()
    chat.server.ask(session, "POST", "/logout", {})
    chat.delivers(f"bot:{PASSWORD}", room)
    assert chat.messages(room) == ["message"] * 9
    devices = {one["device_id"] for one in chat.ask(chat.bot, "GET", "/devices")["devices"]}
    assert devices == {chat.bot["device_id"], matrix.DEVICE}


def _keys_are_never_replaced(chat):
    jane, room = chat.jane, chat.room(initial_state=ENCRYPTED)
    client, ids = MatrixOlmAccount(), (jane["user_id"], jane["device_id"])
    upload = {
        "device_keys": client.device_keys_payload(*ids),
        "fallback_keys": client.fallback_keys_payload(*ids),
    }
    chat.ask(jane, "POST", "/keys/upload", upload)
    before = chat.keys(jane)
    assert chat.delivers(jane["access_token"], room) == matrix.SHARED_SESSION
    chat.delivers(jane["access_token"], f"{room}?e2ee=yes")
    assert chat.keys(jane) == before

    seen = []
    for _ in range(2):
        matrix._tokens.clear()  # as on another peer
        for login in (chat.bot["access_token"], f"bot:{PASSWORD}"):
            assert chat.delivers(login, room) == "HTTP 200"
        seen.append(chat.keys(chat.bot))
    assert seen[0] == seen[1]
    assert seen[0].keys() == {chat.bot["device_id"], matrix.DEVICE}
    assert chat.messages(room) == ["encrypted", "message", *["encrypted"] * 5]  # the plain one has no details
