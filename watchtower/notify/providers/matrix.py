"""Matrix: corrections to apprise's plugin, which is built anew for each attempt and so remembers nothing.

On its own, it would replace the encryption keys of its session and log in for every message, add a host to
the ID of a room that has none, and create the room or the account that a typing error names.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import secrets
from contextlib import nullcontext
from typing import Any, Final
from urllib.parse import quote

from apprise.plugins.matrix.base import MatrixWebhookMode, NotifyMatrix
from apprise.plugins.matrix.e2ee import MatrixOlmAccount

from watchtower.core.model import Outcome
from watchtower.errors import DeliveryError
from watchtower.notify.delivery.hooks import current
from watchtower.notify.delivery.recorder import Ending, with_remedy

DEVICE: Final = "WATCHTOWER"
"""All logins by password share this device, so that the account does not get one for each."""
SHARED_SESSION: Final = (
    "another client has the keys of this token's session, and cannot read the message; use a password, or a "
    "token that only watchtower uses"
)
_SEED_TYPE: Final = "watchtower.device_seed"
_HASHED_ID: Final = re.compile(r"![A-Za-z0-9_-]{43}")
"""The ID of a room of version 12 or later. It has no host."""
_ROOM: Final = re.compile(r"[^\s:]+(:\S+)?")
_NO_ROOM: Final = "add the room after the host, as in /!ROOM_ID or /#ALIAS:SERVER"
_LOGINS_MAX: Final = 200
_tokens: Final[dict[bytes, str]] = {}
"""The token of each login by password. After five logins, Synapse allows one in five minutes."""


class _RequestFailedError(Exception):
    """The message cannot be sent. The recorder has the reason."""


class Matrix(NotifyMatrix):  # type: ignore[no-untyped-call] # apprise is untyped
    """Sends to one room or user. The constructor may raise DeliveryError."""

    access_token: Any
    transaction_id: Any
    user_id: Any
    _e2ee_account: Any

    def __init__(self, **arguments: Any) -> None:
        self.access_token = None
        # apprise takes the host of a URL without a room for the token of a webhook.
        if arguments["mode"] == MatrixWebhookMode.T2BOT and "." in arguments["password"]:
            raise DeliveryError(f"the URL names no room; {_NO_ROOM}")
        # A verification would wait for a person for longer than an attempt may take.
        super().__init__(**arguments | {"autoverify": False})  # type: ignore[no-untyped-call] # apprise is untyped
        self._must_encrypt = bool(self.e2ee and (arguments.get("e2ee") or arguments.get("autoverify")))
        self._unreadable_in = ""
        """The room, if the message is encrypted there in a session that has another client's keys."""

    def __del__(self) -> None:
        """Do not log out: the next message uses the same session."""

    def _send_server_notification(self, *arguments: Any, **options: Any) -> bool:
        try:
            is_sent = bool(super()._send_server_notification(*arguments, **options))  # type: ignore[no-untyped-call] # apprise is untyped
        except _RequestFailedError:
            return False
        recorder = current()
        if is_sent and self._unreadable_in and recorder and recorder.last.is_good:
            recorder.settled = Ending(outcome=Outcome.ACCEPTED, detail=SHARED_SESSION)
            # That client's user may be the only reader. This wakes them, and reveals nothing.
            notice = {"msgtype": "m.text", "body": f"watchtower has sent a message, but {SHARED_SESSION}."}
            path = f"/rooms/{quote(self._unreadable_in, safe='')}/send/m.room.message/{secrets.randbits(96)}"
            with recorder.preparing():
                self._fetch(path, notice, method="PUT")
        return is_sent

    # Requests

    def _fetch(self, path: str | None, payload: Any = None, *arguments: Any, **options: Any) -> Any:
        recorder = current()
        is_message = path is not None and path.startswith("/rooms/") and "/send/" in path
        if path == "/createRoom":
            payload = self._direct_chat(payload)
        with recorder.preparing() if recorder and not is_message else nullcontext():
            is_ok, answer, status = super()._fetch(path, payload, *arguments, **options)  # type: ignore[no-untyped-call] # apprise is untyped
        answer = answer if isinstance(answer, dict) else {}
        # apprise would send nothing while that server, which it never uses, cannot be reached.
        answer.pop("m.identity_server", None)
        return is_ok, answer, status

    def _ask(self, path: str, payload: Any = None, method: str = "GET", **remedies: str) -> dict[str, Any]:
        """The answer to a request that must succeed. `remedies` are by Matrix's error code."""
        is_ok, answer, _ = self._fetch(path, payload, method=method, credentials=True)
        if is_ok:
            return dict(answer)
        if (recorder := current()) and (remedy := remedies.get(str(answer.get("errcode")))):
            recorder.last.body = with_remedy(recorder.last.body, remedy, beside="HTTP 400: ")
            if recorder.last.is_lost:  # HTTP 502: the room's server has not answered ours
                recorder.last.error = recorder.last.body
        raise _RequestFailedError

    def _look_up(self, path: str) -> dict[str, Any]:
        """Like `_ask`, but empty if there is no such thing."""
        is_ok, answer, status = self._fetch(path, method="GET", ok_status={404}, credentials=True)
        if not is_ok and status != 404:
            raise _RequestFailedError
        return dict(answer) if is_ok else {}

    # The session

    def _login(self) -> bool:
        if not (self.user and self.password):
            raise DeliveryError("the URL has neither a token nor a user with a password")
        login = repr((self.secure, self.host, self.port, self.user, self.password))
        key = hashlib.sha256(login.encode()).digest()
        self.access_token = _tokens.get(key)
        if self.access_token and not self._is_token_known():
            self.access_token = None
        if not self.access_token:
            payload = {
                "type": "m.login.password",
                "identifier": {"type": "m.id.user", "user": self.user},
                "password": self.password,
                "device_id": DEVICE,
                "initial_device_display_name": self.app_id,
            }
            answer = self._ask("/login", payload, "POST", M_FORBIDDEN="check the user and the password")
            self._note_session(answer)
            self.access_token = answer.get("access_token")
            if len(_tokens) >= _LOGINS_MAX:
                _tokens.clear()
            _tokens[key] = self.access_token
        return bool(self.access_token)

    def _is_token_known(self) -> bool:
        """False if the session was logged out."""
        is_ok, answer, status = self._fetch("/account/whoami", method="GET", ok_status={401})
        if not is_ok and status != 401:
            raise _RequestFailedError
        self._note_session(answer)
        return bool(is_ok)

    def _whoami(self) -> bool:
        remedy = "the token is wrong, has expired, or its session was logged out"
        self._note_session(self._ask("/account/whoami", M_UNKNOWN_TOKEN=remedy))
        return True

    def _note_session(self, answer: dict[str, Any]) -> None:
        self.user_id = str(answer.get("user_id") or "")
        self.device_id = str(answer.get("device_id") or "")
        self.home_server = self.user_id.partition(":")[2]
        # The server drops a message whose ID this device has used before, and reports success.
        self.transaction_id = secrets.randbits(96)

    def _register(self) -> bool:
        """A login that has failed creates no account."""
        return False

    # Rooms

    def _room_join(self, room: str) -> str:
        """The ID of a room, which is joined unless the account is in it already."""
        if not _ROOM.fullmatch(room):
            raise DeliveryError(f"the room is neither an ID nor an alias; {_NO_ROOM}")
        name, _, server = room.partition(":")
        with_host = f"{name}:{server or self.home_server}"
        if not room.startswith("!"):
            return self._join(f"#{with_host.removeprefix('#')}")
        likely = name if _HASHED_ID.fullmatch(name) or not (server or self.hsreq) else with_host
        joined = self._look_up("/joined_rooms").get("joined_rooms") or ()
        return next((one for one in (likely, with_host, name) if one in joined), "") or self._join(
            likely, via=server
        )

    def _join(self, room: str, via: str = "") -> str:
        unknown = "check the room in the URL" + ("" if room[0] == "#" else ", and invite the account")
        answer = self._ask(
            f"/join/{quote(room, safe='')}" + (f"?server_name={quote(via, safe='')}" if via else ""),
            {},
            "POST",
            M_NOT_FOUND=unknown,
            M_UNKNOWN=unknown,
            M_FORBIDDEN="invite the account to the room",
        )
        return str(answer.get("room_id") or room)

    def _direct_chat(self, payload: dict[str, Any]) -> dict[str, Any]:
        """What creates the first chat with a user, who must exist. A server may hide its profiles."""
        _, answer, status = self._fetch(f"/profile/{quote(payload['invite'][0], safe='')}", method="GET")
        if status not in (200, 403):
            if status == 404 and (recorder := current()):
                recorder.last.body = f"the user in the URL does not exist ({answer.get('errcode', '')!s:.30})"
            raise _RequestFailedError
        # Nobody could read what was encrypted before they accepted the invitation.
        return payload if self._must_encrypt else payload | {"initial_state": []}

    # Encryption

    def _e2ee_setup(self) -> bool:
        """Keys are needed only once the room is known to be encrypted."""
        return True

    def _e2ee_room_encrypted(self, room_id: str) -> bool:
        """True for an encrypted room, whose messages are never sent in clear."""
        if "algorithm" not in self._look_up(f"/rooms/{quote(room_id, safe='')}/state/m.room.encryption"):
            return False
        if not self._publish_keys() and not self._must_encrypt:
            self._unreadable_in = room_id
        return True

    def _publish_keys(self) -> bool:
        """Give the session our keys, unless it has those of another client. True if it now has ours."""
        seed = self._seed().encode()
        self._e2ee_account = account = MatrixOlmAccount(  # type: ignore[no-untyped-call] # apprise is untyped
            *(base64.b64encode(hmac.digest(seed, use, "sha256")).decode() for use in (b"curve", b"ed"))
        )
        if not self.device_id:  # the token of an application service
            return False
        found = self._ask("/keys/query", {"device_keys": {self.user_id: [self.device_id]}}, "POST")
        keys = found.get("device_keys", {}).get(self.user_id, {}).get(self.device_id, {}).get("keys")
        if keys and keys.get(f"ed25519:{self.device_id}") == account.signing_key:
            return True
        if keys and not self.user:
            return False
        if not self._e2ee_upload_keys():  # type: ignore[no-untyped-call] # apprise is untyped
            raise _RequestFailedError
        return True

    def _seed(self) -> str:
        """What the keys are derived from, so that they are the same on every peer and after a restart.

        The public keys would let anybody test guesses of a password. So such a login keeps a random seed in
        the data of its account, where the server knows it as it knows a token.
        """
        if not self.user:
            return str(self.password)
        path = f"/user/{quote(self.user_id, safe='')}/account_data/{_SEED_TYPE}"
        seed = self._look_up(path).get("seed")
        if not seed:
            seed = secrets.token_hex(32)
            self._ask(path, {"seed": seed}, "PUT")
        return str(seed)
