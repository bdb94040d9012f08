"""The URLs of databases and brokers as applications write them, with several hosts and driver options.

An option becomes a field of the target, so a file that it names goes through `allow` like that of a key.
An unknown one is refused, because a misspelled `sslmode` would switch verification off. Errors quote nothing:
any part of a malformed URL may be a password.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from difflib import get_close_matches
from typing import Any, Final
from urllib.parse import unquote

from watchtower.core.addresses import checked_host, split_url
from watchtower.core.keys import InvalidValue
from watchtower.core.values import read_file
from watchtower.probes.kinds.login import read_identifier, read_password

HOSTS_MAX: Final = 32
Fields = dict[str, Any]
Option = Callable[[str], Fields]
"""Turns the value of an option into fields of the target. Raises InvalidValue."""

_URL: Final = re.compile(r"(?P<before>[^/?#]*//(?:[^/?#]*@)?)(?P<hosts>[^/?#]*)(?P<after>.*)", re.DOTALL)
_IGNORED: Final = re.compile(
    r"""(?!ssl|tls).*(timeout|pool|keepalive|cache|retry|retries|reconnect|prep|batch|encoding|timezone
        |datetime|lifetime|idle|compress|buffer|backoff).*
    |(fallback)?applicationname|(client|connection|program)?name|lib(name|version)|connectionattributes
    |connection(limit|attempts)|max(conn|open|allowedpacket).*|pgbouncer|schema|supa|serverversion
    |loadbalancehosts|hostrecheckseconds|(min|max)protocolversion|binaryparameters|defaultqueryexecmode
    |stringtype|krbsrvname|gsslib|gssdelegation|ssl(sni|compression|negotiation|(min|max)protocolversion)
    |charset|charactersetresults|(connection)?collation|useunicode|parsetime|loc|autocommit|binaryprefix
    |interpolateparams|multi(ple)?statements|allowmultiqueries|tinyint1isbit|datestrings|supportbignumbers
    |allow(publickeyretrieval|nativepasswords|cleartextpasswords)|getserverpublickey|authplugin|localinfile
    |tlsversions?|enabledtlsprotocols|protocol|decoderesponses|healthcheckinterval|family|tcpnodelay
    |heartbeat|channelmax|framemax|locale|uselibpqcompat|sqlmode""",
    re.VERBOSE,
)
"""Options that tune a driver, and change neither which server is reached nor who is trusted."""
_FILES: Final = re.compile(r"passfile|service(file)?|ssl(crl.*|capath|keylogfile)|readdefault.*|.*keypath")


def field(name: str, read: Callable[[str], Any]) -> Option:
    """An option that sets one field."""
    return lambda text: {name: read(text)}


def choice(name: str, values: Mapping[str, Any]) -> Option:
    """An option with fixed values, each of which stands for a value of the field `name`."""
    by_word = {_plain(word): value for word, value in values.items()}

    def read(text: str) -> Any:
        if _plain(text) not in by_word:
            raise InvalidValue("this value is not supported", f"one of {' '.join(values)}")
        return by_word[_plain(text)]

    return field(name, read)


def flag(name: str, yes: object, no: object) -> Option:
    """An option that is true or false."""
    return choice(name, {"true": yes, "false": no, "1": yes, "0": no, "yes": yes, "no": no})


CA, CERT, KEY = (field(name, read_file) for name in ("ca", "cert", "key"))
_LOGIN: Final = {
    **dict.fromkeys(("user", "username"), field("user", read_identifier)),
    "password": field("password", read_password),
}
SSL_MODES: Final = {
    **{mode: mode for mode in ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")},
    **dict.fromkeys(("disabled", "false", "0"), "disable"),
    "preferred": "prefer",
    **dict.fromkeys(("required", "no-verify", "skip-verify"), "require"),
    **dict.fromkeys(("verify_identity", "true", "1"), "verify-full"),
}
"""The TLS modes of all drivers, each mapped to its name in libpq."""


def parse_login_url(text: str, port: int, example: str, options: Mapping[str, Option]) -> tuple[Fields, str]:
    """The fields that a URL sets, and its path without the slash.

    Options may set `hosts` and `ports`, for a URL that has none before its path.
    """
    url = _URL.fullmatch(text)
    if url is None:
        raise InvalidValue("the host is missing", f"write it like {example}")
    parts = split_url(url["before"] + url["hosts"].partition(",")[0] + url["after"])
    if parts.fragment:
        raise InvalidValue("this URL contains a #", "write it as %23")
    if "@" in parts.path:
        raise InvalidValue(
            "there is an @ after the host; the password may contain a /", "write / as %2F, and @ as %40"
        )
    password = _unquoted(parts.password or "")
    fields = {
        "user": read_identifier(_unquoted(parts.username)) if parts.username else "",
        "password": read_password(password) if password else None,
        **_read_options(parts.query, {**_LOGIN, **options}),
    }
    if "hosts" in fields and url["hosts"]:
        raise InvalidValue("this URL has a host, and another one in its options", "keep one of the two")
    first, *more = _endpoints(fields.pop("hosts", url["hosts"]), fields.pop("ports", str(port)), example)
    path = parts.path.removeprefix("/")
    if "/" in path and path != "/":  # Celery writes the default virtual host as amqp://host//
        raise InvalidValue("only one name may follow the host", f"write it like {example}")
    return {**fields, "host": first[0], "port": first[1], "more_hosts": tuple(more)}, _unquoted(path)


def with_ssl_mode(fields: Fields, default: str) -> Fields:
    """`fields` with what their `ssl_mode` implies. As in libpq, a CA is verified in every mode."""
    mode = fields.get("ssl_mode", default)
    if mode in ("", "disable"):
        return {**fields, "ssl_mode": mode, "ca": "", "cert": "", "key": ""}
    return {
        **fields,
        "ssl_mode": mode,
        "tls": mode not in ("allow", "prefer"),
        "verify": mode.startswith("verify") or bool(fields.get("ca")),
    }


def with_tls_scheme(fields: Fields, scheme: str, *, over_tls: bool) -> Fields:
    """`fields` of a kind that uses TLS if its URL has this `scheme`."""
    if not over_tls and any(map(fields.get, ("ca", "cert", "verify"))):
        raise InvalidValue("the options of this URL need TLS", f"write {scheme}://")
    return {**fields, "tls": over_tls, "ca": fields.get("ca", "") if fields.get("verify", True) else ""}


def _endpoints(hosts: str, ports: str, example: str) -> list[tuple[str, int]]:
    names, numbers = hosts.split(","), ports.split(",")
    if len(names) > HOSTS_MAX:
        raise InvalidValue(f"more than {HOSTS_MAX} hosts in a URL", "leave some out")
    if len(numbers) not in (1, len(names)):
        raise InvalidValue("hosts and ports differ in number", "write one port, or one for each host")
    found = []
    for name, number in zip(names, numbers * len(names), strict=False):
        if unquote(name).startswith("/"):
            raise InvalidValue("a Unix socket cannot be probed", f"write it like {example}")
        is_bare_ipv6 = name.count(":") > 1 and "[" not in name
        parts = split_url(f"//[{name}]" if is_bare_ipv6 else f"//{name}")
        default = split_url(f"//host:{number}").port
        if not default:
            raise InvalidValue("the port is out of range", "use a port from 1 to 65535")
        found.append((checked_host(parts), parts.port or default))
    return list(dict.fromkeys(found))


def _read_options(query: str, options: Mapping[str, Option]) -> Fields:
    names = {_plain(name): name for name in options}
    fields: Fields = {}
    for number, pair in enumerate(filter(None, query.split("&")), 1):
        written, equals, value = pair.partition("=")
        word = _plain(_unquoted(written))
        if not equals or not word.isalnum() or not (word in names or _IGNORED.fullmatch(word)):
            raise _unknown(number, word, names)
        if word not in names or not value:
            continue
        try:
            found = options[names[word]](_unquoted(value))
        except InvalidValue as error:
            raise InvalidValue(f"the option `{names[word]}`: {error.what}", error.fix) from None
        if "hosts" in found and "hosts" in fields:  # SQLAlchemy repeats the option
            found["hosts"] = f"{fields['hosts']},{found['hosts']}"
        fields |= found
    return fields


def _unknown(number: int, word: str, names: Mapping[str, str]) -> InvalidValue:
    if _FILES.fullmatch(word):
        fix = "remove it; for a password in a file, write `password: ${file:...}`"
        return InvalidValue(f"option {number} of this URL names a file that is not read", fix)
    meant = get_close_matches(word, names, 1, 0.85)
    fix = f"did you mean `{names[meant[0]]}=`?" if meant else "remove it; in a password, write ? & as %3F %26"
    return InvalidValue(f"option {number} of this URL is not supported", fix)


def _plain(word: str) -> str:
    """Normalize an option, because drivers write `ssl-mode`, `ssl_mode` and `sslMode`."""
    return re.sub("[-_ ]", "", word.lower())


def _unquoted(text: str) -> str:
    try:
        return unquote(text, errors="strict")
    except UnicodeDecodeError:
        raise InvalidValue("a %-escape in this URL is not UTF-8", "check the percent-encoding") from None
