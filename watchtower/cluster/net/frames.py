"""Raft messages on the wire: JSON of an allow-list of types, validated before pysyncobj sees them.

Bytes are base64 and tuples are arrays. Anything that could make pysyncobj raise, unpickle or change its
membership is rejected. `hello`, `pre_vote` and `pre_vote_answer` are our additions, handled in raft/guard.py.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal, NotRequired, TypedDict

import msgspec
from msgspec import Meta, Struct

from watchtower.core.commands import ENTRY_BYTES_MAX

BATCH_BYTES_MAX: Final = 8 * 2**20
"""The limit for the commands in one append_entries. It exceeds the whole log, so one batch is enough."""
FRAME_BYTES_MAX: Final = 12 * 2**20
"""A full batch in base64, with its indexes."""
CHUNK_BYTES_MAX: Final = 2**20
"""Snapshot bytes in one append_entries."""
CALL_BYTES_MAX: Final = 64 * 2**10
"""The body of a call or a reply (calls.py)."""

Message = dict[str, Any]
Number = Annotated[int, Meta(ge=0, le=2**53)]
LogEntry = tuple[bytes, Number, Number]

_REGULAR: Final = 0
_NO_OP: Final = 1

Name = Annotated[str, Meta(max_length=64)]
Disks = Annotated[dict[Name, Name], Meta(max_length=64)]
"""The disk id of each peer, as the sender knows it."""


class FrameError(ValueError):
    """A frame that a correct peer would never send."""


class _RequestVote(TypedDict):
    type: Literal["request_vote"]
    term: Number
    last_log_index: Number
    last_log_term: Annotated[int, Meta(ge=-1, le=2**53)]


class _ResponseVote(TypedDict):
    type: Literal["response_vote"]
    term: Number
    disks: NotRequired[Disks]


class _AppendEntries(TypedDict):
    type: Literal["append_entries"]
    term: Number
    commit_index: Number
    entries: NotRequired[list[LogEntry]]
    prevLogIdx: NotRequired[Number | None]
    prevLogTerm: NotRequired[Number | None]
    serialized: NotRequired[tuple[bytes, bool, bool] | None]


class _NextNodeIdx(TypedDict):
    type: Literal["next_node_idx"]
    next_node_idx: Number
    reset: bool
    success: bool
    term: Number


class _ApplyCommand(TypedDict):
    type: Literal["apply_command"]
    command: bytes
    request_id: Number


class _ApplyCommandResponse(TypedDict):
    type: Literal["apply_command_response"]
    request_id: Number
    log_idx: NotRequired[Number]
    log_term: NotRequired[Number]
    error: NotRequired[Number]


class _TimeoutNow(TypedDict):
    type: Literal["timeout_now"]
    term: Number


class _HelloFrame(TypedDict):
    """The first message on every link, repeated when its content changes."""

    type: Literal["hello"]
    disk: Name
    term: Number
    is_blank: bool
    votes: bool
    members: Annotated[list[Name], Meta(max_length=64)]
    members_gen: Number
    is_resizing: bool
    disks: Disks


class _PreVoteFrame(TypedDict):
    """Asks whether the receiver would vote for the sender (Raft dissertation, section 9.6)."""

    type: Literal["pre_vote"]
    round: Number
    term: Number
    last_log_index: Number
    last_log_term: Annotated[int, Meta(ge=-1, le=2**53)]


class _PreVoteAnswer(TypedDict):
    type: Literal["pre_vote_answer"]
    round: Number
    term: Number
    granted: bool


class _Call(TypedDict):
    type: Literal["call", "reply"]
    id: Name
    body: Annotated[bytes, Meta(max_length=CALL_BYTES_MAX)]


class _Header(Struct, frozen=True):
    type: str


_header: Final = msgspec.json.Decoder(_Header)
_decoders: Final[dict[str, msgspec.json.Decoder[Any]]] = {
    "request_vote": msgspec.json.Decoder(_RequestVote),
    "response_vote": msgspec.json.Decoder(_ResponseVote),
    "append_entries": msgspec.json.Decoder(_AppendEntries),
    "next_node_idx": msgspec.json.Decoder(_NextNodeIdx),
    "apply_command": msgspec.json.Decoder(_ApplyCommand),
    "apply_command_response": msgspec.json.Decoder(_ApplyCommandResponse),
    "timeout_now": msgspec.json.Decoder(_TimeoutNow),
    "hello": msgspec.json.Decoder(_HelloFrame),
    "pre_vote": msgspec.json.Decoder(_PreVoteFrame),
    "pre_vote_answer": msgspec.json.Decoder(_PreVoteAnswer),
    "call": msgspec.json.Decoder(_Call),
    "reply": msgspec.json.Decoder(_Call),
}


def encode(message: Message) -> bytes:
    """The frame of one pysyncobj message."""
    return msgspec.json.encode(message)


def decode(frame: bytes) -> Message:
    """The pysyncobj message of one frame. Raises FrameError for anything outside the allow-list."""
    try:
        kind = _header.decode(frame).type
        decoder = _decoders.get(kind)
        if decoder is None:
            raise FrameError("a message of unknown type")
        message: Message = decoder.decode(frame)
    except (msgspec.DecodeError, RecursionError, UnicodeDecodeError) as error:
        raise FrameError("a malformed message") from error
    if kind == "append_entries":
        _check_append(message)
    elif kind == "apply_command":
        _check_command(message["command"], (_REGULAR,))
    elif kind == "apply_command_response":
        names_entry = "log_idx" in message and "log_term" in message
        if not names_entry and "error" not in message:
            raise FrameError("a response that names no entry")
    return message


def data_bytes(message: Message) -> int:
    """The size of the commands, or the part of a snapshot, in a message. The rest is small."""
    entries = sum(len(command) for command, _, _ in message.get("entries", ()))
    return entries + len(message.get("command", b"")) + len((message.get("serialized") or (b"",))[0])


def _check_append(message: Message) -> None:
    entries = message.get("entries", [])
    if "prevLogIdx" in message and ("entries" not in message or "prevLogTerm" not in message):
        raise FrameError("an append without entries")
    for command, _, _ in entries:
        _check_command(command, (_REGULAR, _NO_OP))
    indexes = [index for _, index, _ in entries]
    first = message.get("prevLogIdx")
    if indexes and (first is None or indexes != list(range(first + 1, first + 1 + len(indexes)))):
        raise FrameError("entries that are not consecutive")
    terms = [message.get("prevLogTerm") or 0, *(term for _, _, term in entries), message["term"]]
    if entries and terms != sorted(terms):
        # In a journal it would read as damage at the next start.
        raise FrameError("entries with an invalid term")


def _check_command(command: bytes, allowed: tuple[int, ...]) -> None:
    """Reject pysyncobj's membership and version commands, and empty ones, which would stop every peer."""
    if not command or command[0] not in allowed or len(command) > ENTRY_BYTES_MAX + 1:
        raise FrameError("an unsupported command")
