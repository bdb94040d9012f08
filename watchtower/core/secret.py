"""Secret values, which never show in a log, an exception, a page or a snapshot."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec import Struct


class Secret:
    """A value that must not appear in logs, metrics, API answers, replicated state or exceptions.

    `repr`, `str` and formatting show `***`; only `reveal()` gives the value. Equality and hash
    work on the value so that Settings stay comparable.
    """

    __slots__ = ("_value",)

    def __init__(self, value: str) -> None:
        self._value = value

    def reveal(self) -> str:
        """The value itself. Call it only at the place of use."""
        return self._value

    def __repr__(self) -> str:
        return "***"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and other._value == self._value

    def __hash__(self) -> int:
        return hash(("Secret", self._value))


def encode_secret(value: object) -> str:
    """The `enc_hook` of msgspec for what is sent to a worker."""
    if isinstance(value, Secret):
        return value.reveal()
    raise TypeError(f"a {type(value).__name__} cannot be sent to a worker")


def decode_secret(wanted: type, value: object) -> Secret:
    """The `dec_hook` that reverses `encode_secret`."""
    if wanted is Secret and isinstance(value, str):
        return Secret(value)
    raise TypeError(f"cannot decode a {wanted.__name__} from a {type(value).__name__}")


class Insertion(Struct, frozen=True):
    """What `${}` has read from a `file`, or from a variable if that is "". `key` is the first to use it.

    With `trouble`, the file was empty or unreadable, and `value` is the one that ran before.
    """

    key: str
    file: str
    value: Secret
    trouble: str = ""


def secrets_in(value: object) -> Iterator[Secret]:
    """Every secret in `value`: in Structs, mappings and sequences, however deep."""
    if isinstance(value, Secret):
        yield value
    elif isinstance(value, Struct):
        for name in value.__struct_fields__:
            yield from secrets_in(getattr(value, name))
    elif isinstance(value, Mapping):
        for inner in value.values():
            yield from secrets_in(inner)
    elif isinstance(value, list | tuple):
        for inner in value:
            yield from secrets_in(inner)
