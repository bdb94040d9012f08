"""The recipients and the sender of a channel that apprise addresses: what the URL says, and what is used.

apprise drops what it cannot parse, and mistakes the start of some mail addresses for a name. Its plugins have
no common interface for the recipients that they kept, but they store them under a few conventional attribute
names.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final
from urllib.parse import unquote

from apprise.utils.parse import is_email

from watchtower.core.formatting import clean, listed

_RECIPIENTS: Final = (
    "targets", "target_phones", "target_groups", "target_contacts", "phone", "channels", "channel_ids",
    "rooms", "users", "_users", "dm_users", "groups", "topics", "_topics", "devices", "members", "friends",
    "departments", "tag_ids", "subreddits", "events",
)  # fmt: skip
_SENDERS: Final = ("from_addr", "from_email", "source", "sender")
_NAMES_ARE_PUBLIC: Final = frozenset(
    ("tgram", "matrix", "rocket", "mmost", "zulip", "opsgenie", "jira", "xmpp", "irc", "reddit", "twitter",
     "mastodon", "ncloud", "twist", "pover", "sns", "mqtt", "flock", "dapnet", "aprs")
)  # fmt: skip
"""In other services, the name of a topic or device may be enough to read from it or write to it."""
_TOKEN: Final = re.compile(r"(?=[a-z]*[0-9])(?=[0-9]*[a-z])[a-z0-9]{12}|[a-z0-9]{24}", re.IGNORECASE)
"""Text that may be a secret that was written in the wrong place."""
_ADDRESS: Final = re.compile(r"""[^\s<>,;:"'@][^\s<>,;:"@]{0,63}@[^\s<>,;"']{1,255}""")
_MAILBOX: Final = re.compile(r"[\w.!#$%&'*+/=?^`{|}~-]+@[\w.-]+")
_PHONE: Final = re.compile(r"[+(]*[0-9][0-9 ()./-]{2,22}")
_ITEM: Final = re.compile(r'(?:"[^"]*"|[^,;])+')
_WORD: Final = re.compile(r"\w+")
_GUESSED: Final = "whoever has recently written to the bot"
_SHOWN_MAX: Final = 5
_NAME_MAX: Final = 100
_ONE_EACH: Final = "make one channel per recipient and list the channels in `alert:`"


def restore(plugin: Any, arguments: dict[str, Any]) -> None:
    """Restore the mail addresses that apprise has truncated, such as `pat.o'neill@` to `neill@`."""
    for names, written in (
        (("targets",), _written(arguments)),
        (_SENDERS, _written_senders(arguments)),
        (("reply_to",), _texts(arguments.get("reply_to"))),
    ):
        meant = [address for text in written for address in _ADDRESS.findall(text)]
        for address in filter(_MAILBOX.fullmatch, meant):
            read = is_email(address)  # type: ignore[no-untyped-call] # apprise is untyped
            if read and read["full_email"] not in meant:
                changes = {read["full_email"]: address, read["name"]: ""}
                for name in vars(plugin).keys() & names:
                    setattr(plugin, name, _replaced(getattr(plugin, name), changes))


def addressing(plugin: Any, arguments: dict[str, Any]) -> str:
    """Who gets the message, and from whom: `to +15551230001, from +15551230000`."""
    names = [name for one in _kept(plugin) if (name := _shown(plugin, one))]
    if _has_nobody(plugin, arguments):
        return "to no valid recipient"
    unnamed = _GUESSED if _guesses_chat(plugin) else _server(plugin) or "the destination in its URL"
    sender = _sender(plugin)
    return f"to {listed(names, _SHOWN_MAX) or unnamed}" + (f", from {sender}" if sender else "")


def cautions(plugin: Any, arguments: dict[str, Any], url: str) -> Iterator[str]:
    """A warning for each recipient or sender that is not used as `url` has it."""
    yield from _repeated_options(plugin, url)
    yield from _recipient_cautions(plugin, arguments)
    yield from _sender_cautions(plugin, arguments)


def _recipient_cautions(plugin: Any, arguments: dict[str, Any]) -> Iterator[str]:
    if dropped := [one for one in _written(arguments) if not _is_kept(plugin, one)]:
        names = dict.fromkeys(_shown(plugin, one) or "a recipient in the URL" for one in dropped)
        yield (
            f"{listed([*names], _SHOWN_MAX)} cannot be used as written, so messages go "
            f"{addressing(plugin, arguments)}; {_remedy(plugin)}"
        )
    elif _has_nobody(plugin, arguments):
        yield f"the URL names no valid recipient; {_remedy(plugin)}"
    elif _guesses_chat(plugin):
        yield f"the URL names no chat, so messages go to {_GUESSED}; add the ID of the chat after the token"


def _sender_cautions(plugin: Any, arguments: dict[str, Any]) -> Iterator[str]:
    used = _senders(plugin)
    # In the place of a mail address, a text without @ is the sender's name.
    senders = (one for one in _written_senders(arguments) if "@" in one or not _takes(plugin, "mail"))
    if used and not all(_is_among(plugin, one, used) for one in senders):
        yield (
            "the sender cannot be used as written, so messages come from "
            f"{_sender(plugin) or 'another one'}; for the format, see {plugin.setup_url}"
        )


# What the URL says


def _written(arguments: dict[str, Any]) -> list[str]:
    """The recipients. Some parsers have already left a part of `to=` out of `targets`."""
    option = _texts(arguments["qsd"].get("to"))
    others = [one for one in _texts(arguments.get("targets")) if not any(one in to for to in option)]
    if arguments.get("schema") == "sendpulse":  # with from=, it takes the domain of the login for a recipient
        others = [one for one in others if one != arguments["host"]]
    items = (item.strip() for text in (*others, *option) for item in _ITEM.findall(text))
    return [*dict.fromkeys(filter(None, items))]


def _written_senders(arguments: dict[str, Any]) -> list[str]:
    return _texts(arguments["qsd"].get("from") or [arguments.get(name) for name in _SENDERS])


def _repeated_options(plugin: Any, url: str) -> Iterator[str]:
    values = defaultdict[str, set[str]](set)
    for option in re.split("[&;]", url.partition("?")[2]):
        name, _, value = option.partition("=")
        values[unquote(name).strip().lower()].add(unquote(value))
    for name in (one for one in plugin.template_args if len(values[one]) > 1):
        remedy = _ONE_EACH if name == "to" else "remove the others"
        yield f"the URL has {name}= more than once, and only the last counts; {remedy}"


# What the plugin uses


def _recipient_attributes(plugin: Any) -> list[object]:
    """The attributes that hold recipients; none if the plugin has a single destination."""
    return [value for name, value in vars(plugin).items() if name in _RECIPIENTS]


def _kept(plugin: Any) -> list[str]:
    """One text for each recipient. A pair ends with the address; at Telegram it is chat and topic."""
    entries = (
        one
        for held in _recipient_attributes(plugin)
        for one in (held if isinstance(held, list | set) else [held])
    )
    return [":".join(parts) if _is_telegram(plugin) else parts[-1] for parts in map(_texts, entries) if parts]


def _is_kept(plugin: Any, written: str) -> bool:
    return not _recipient_attributes(plugin) or _is_among(
        plugin, written, _texts(_recipient_attributes(plugin))
    )


def _is_among(plugin: Any, written: str, used: list[str]) -> bool:
    """True if `written` is in `used`, ignoring `+`, `#`, `user:` and the North American prefix 1.

    Plugins add and remove these marks.
    """
    written = written.lower()
    used = [one.lower() for one in used]
    if _takes(plugin, "mail"):
        if addresses := _ADDRESS.findall(written):
            return set(addresses) <= set(_ADDRESS.findall(" ".join(used)))
        used = [one for one in used if not _ADDRESS.search(one)]
    words = _WORD.findall(re.sub(r"^[a-z]+:", "", written))
    known = {word for one in used for word in _WORD.findall(one)}
    return known.issuperset(words) or not known.isdisjoint(("".join(words), "".join(words).removeprefix("1")))


def _has_nobody(plugin: Any, arguments: dict[str, Any]) -> bool:
    # DingTalk posts to its group in any case: the numbers are mentioned there.
    if (
        _kept(plugin)
        or not _recipient_attributes(plugin)
        or _guesses_chat(plugin)
        or "dingtalk" in plugin.schemas()
    ):
        return False
    is_sms = _takes(plugin, "phone") and _senders(plugin)
    return bool(is_sms or _written(arguments)) or all("{targets}" in one for one in plugin.templates)


def _is_telegram(plugin: Any) -> bool:
    return "tgram" in plugin.schemas()


def _guesses_chat(plugin: Any) -> bool:
    return _is_telegram(plugin) and not plugin.targets and bool(plugin.detect_owner)


def _takes(plugin: Any, kind: str) -> bool:
    """Whether the plugin has mail addresses (`mail`) or phone numbers (`phone`) in its URL."""
    return any(kind in f"{name} {token['name']}".lower() for name, token in plugin.template_tokens.items())


def _shown(plugin: Any, name: str) -> str:
    """A recipient for display; "" if it may be a secret."""
    is_public = (
        ("@" in name and _takes(plugin, "mail"))
        or (_PHONE.fullmatch(name) and _takes(plugin, "phone"))
        or plugin.schemas() & _NAMES_ARE_PUBLIC
    )
    return clean(name, _NAME_MAX) if is_public and not _TOKEN.search(name) else ""


def _server(plugin: Any) -> str:
    """The host, unless it may be a token or contain one."""
    host = str(plugin.host or "")
    is_host = "." in host and all("{host}" in one for one in plugin.templates or [""])
    return clean(host, _NAME_MAX) if is_host and not _TOKEN.search(host.replace("-", "")) else ""


def _senders(plugin: Any) -> list[str]:
    """The sender addresses, without display names."""
    return [texts[-1] for name in _SENDERS if (texts := _texts(vars(plugin).get(name)))]


def _sender(plugin: Any) -> str:
    sender = next(iter(_senders(plugin)), "")
    is_sender = _takes(plugin, "mail") or _takes(plugin, "phone")
    return clean(sender, _NAME_MAX) if is_sender and not _TOKEN.search(sender) else ""


def _remedy(plugin: Any) -> str:
    if _takes(plugin, "phone"):
        return "write one number with its country code, as in +15551230001"
    if _takes(plugin, "mail"):
        return "write one address in ASCII and without a name, as in to=ops@example.com"
    return f"write one recipient as described at {plugin.setup_url}"


def _texts(value: object) -> list[str]:
    """The texts and numbers in any nesting of collections."""
    if isinstance(value, dict):
        value = [part for key, part in value.items() if key != "invalid"]
    if isinstance(value, list | tuple | set):
        return [text for part in value for text in _texts(part)]
    return [str(value)] if value and isinstance(value, str | int) and value is not True else []


def _replaced(value: Any, changes: dict[str, str]) -> Any:
    if isinstance(value, dict):
        return {key: _replaced(part, changes) for key, part in value.items()}
    if isinstance(value, list | tuple | set):
        return type(value)(_replaced(part, changes) for part in value)
    return changes.get(value, value) if isinstance(value, str) else value
