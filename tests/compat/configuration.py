"""The configuration file as facts: which keys take which values, for which services, and the defaults.

Nothing is read from the code: a file with the key is loaded. A value is a default when the file means the
same without the key.
"""

from __future__ import annotations

import re
import sys
from collections import Counter
from collections.abc import Iterator
from copy import deepcopy
from functools import lru_cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec
from compat.facts import Facts

from watchtower.config.loader import load
from watchtower.errors import ConfigError

DEFAULT = " (default)"
SERVICE = "services.<service>."
KINDS = {
    **{
        scheme: {"url": f"{scheme}://192.0.2.1"}
        for scheme in ("http", "tls", "smtp", "smtps", "imaps", "ssh")
    },
    **{scheme: {"url": f"{scheme}://192.0.2.1"} for scheme in ("icmp", "grpcs", "wss", "rediss", "amqps")},
    "tcp": {"url": "tcp://192.0.2.1:7"},
    "udp": {"url": "udp://192.0.2.1:7", "send": "x"},
    "mqtt": {"url": "mqtts://192.0.2.1"},
    "postgres": {"url": "postgres://192.0.2.1/shop", "tls": "true"},
    "mysql": {"url": "mysql://192.0.2.1", "tls": "true"},
    "mongodb": {"url": "mongodb://192.0.2.1/?tls=true"},
    "dns": {"dns": "example.com"},
    "dns_zone": {"dns_zone": "example.com"},
    "domain": {"domain": "example.com"},
    "route53": {"route53": "api.example.com"},
    "rds": {"rds": "shop-orders"},
    "elasticache": {"elasticache": "shop-sessions"},
    "nat": {"nat": "vpc-0a1b2c3d"},
    "exec": {"exec": "/bin/true"},
    "heartbeat": {"heartbeat": "1d"},
}
"""What makes a service one of its kind."""
BESIDE: dict[str, dict[str, Any]] = {
    "services.<service>.key": {"cert": "/etc/shop.pem"},
    "services.<service>.tz": {"heartbeat": "15 3 * * *"},
    "services.<service>.auth.basic.user": {"auth": {"basic": {"password": "open"}}},
    "services.<service>.auth.basic.password": {"auth": {"basic": {"user": "jane"}}},
    "services.<service>.auth.digest.user": {"auth": {"digest": {"password": "open"}}},
    "services.<service>.auth.digest.password": {"auth": {"digest": {"user": "jane"}}},
    "services.<service>.primary": {"secondary": "192.0.2.2"},
    "services.<service>.secondary": {"primary": "192.0.2.3"},
    **{f"services.<service>.{key}": {"master": "shop"} for key in ("sentinels", "sentinel_password")},
    "services.<service>.sentinel_user": {"master": "shop", "sentinel_password": "open"},
    "services.<service>.sentinel_renames": {"master": "shop"},
    "notify.<channel>.app_token": {"notify": {"chat": {"url": "slack://xoxb-1234-5678-abcdefgh/%23alerts"}}},
    "notify.<channel>.slack_id": {"rotations": {"duty": {"every": "monday 09:00", "people": "chat"}}},
    "chaos.<experiment>.tz": {"chaos": {"trial": {"every": "month"}}},
    "status_pages.<page>.groups": {"services": {"db": {"group": "db"}}},
    "chaos.<experiment>.on": {"chaos": {"trial": {"action": "/bin/false", "restore": "/bin/true"}}},
    "chaos.<experiment>.at_most": {"chaos": {"trial": {"breaks": "db"}}},
    "audit.every": {"audit": {"notify": "chat"}},
    "audit.tz": {"audit": {"notify": "chat"}},
    "maintenance.start": {"maintenance": {"cron": None, "for": None, "end": "2030-12-01 23:00"}},
    "maintenance.end": {"maintenance": {"cron": None, "for": None, "start": "2026-12-01 21:00"}},
}
OAUTH2 = {"token_url": "https://example.com/token", "client_id": "shop", "client_secret": "open"}
BESIDE |= {
    f"services.<service>.auth.oauth2.{key}": {"auth": {"oauth2": OAUTH2}}
    for key in (*OAUTH2, "scope", "audience", "resource", "auth_method", "ca", "cert")
}
BESIDE["services.<service>.auth.oauth2.key"] = {"auth": {"oauth2": OAUTH2 | {"cert": "/etc/shop.pem"}}}
BESIDE |= {
    f"routes.group_{key}": {"routes": {"group_by": "team"}} for key in ("wait", "interval", "name", "probes")
}
STEP_KEYS = ("url", "method", "headers", "body", "form", "follow_redirects", "ca", "expect", "keep")
BESIDE |= {
    SERVICE + key: {"before": {"url": "https://192.0.2.1/login"}}
    for key in ("login_reuse", "login_retry", *(f"before.{key}" for key in STEP_KEYS))
}
LOGIN = {
    "user_header": "X-User",
    "trusted_proxies": "192.0.2.1",
    "groups": {"header": "X-Groups", "scopes": "{web: read}"},
}
BESIDE |= {f"http.groups.{key}": {"http": LOGIN} for key in ("header", "scopes", "separator", "logout_url")}
"""What a key needs beside it; None takes a key away."""
FILE: dict[str, Any] = {
    "notify": {"chat": {"url": "json://192.0.2.9/"}, "mail": {"url": "json://192.0.2.8/"}},
    "services": {"db": {"url": "tcp://192.0.2.7:5432", "labels": {"team": "web"}}},
    "escalation": {"oncall": {"notify": "chat"}},
    "http": {
        "ping_key": "ping-me-0123456789",
        "tokens": {"ops": {"scope": "read", "token": "0123456789abcdef"}},
    },
}
"""What every key finds beside it."""
SECTIONS: dict[str, dict[str, Any]] = {
    "cluster": {
        "name": "shop",
        "secret": "Vb7QzT2mK9xLr4NcW8yHs3JfPd6GuE5a",
        "peers": {
            name: {"raft": f"192.0.2.{number}:7700", "http": f"http://192.0.2.{number}:8080"}
            for number, name in enumerate("abc", 1)
        },
    },
    "routes": {"notify": "chat"},
    "maintenance": {"match": {"team": "web"}, "cron": "sunday 02:00", "for": "1h"},
    "watchdog": {"drill": {"every": "monday 10:00", "channel": "chat"}},
    "inhibitions": {"source": "{service: db}", "target": "{team: web}"},
    "components": {"cache": {"needed_by": "db"}},
    "rotations": {"duty": {"every": "monday 09:00", "people": "chat"}},
    "status_pages": {"public": {"title": "Shop", "services": {"db": "Database"}}},
    "audit": {"accepted": {"part": "db", "owner": "Jane", "until": "2099-01-01"}},
    "chaos": {
        "trial": {
            "action": "POST http://192.0.2.1/off",
            "restore": "POST http://192.0.2.1/on",
            "expect": "db is up",
        }
    },
}
"""What only the keys of the same section need."""
LISTS = ("routes", "inhibitions", "maintenance", "escalation.oncall", "audit.accepted")
"""Where a list of one stands in place of the mapping."""
NAMED = {"<peer>": "b", "<channel>": "chat", "<escalation>": "oncall", "<token>": "ops", "<service>": "web"}
NAMED |= {"<component>": "cache", "<rotation>": "duty", "<page>": "public", "<experiment>": "trial"}


def configuration(record: Facts) -> Facts:
    """Those facts of `record` that are true of the watchtower that runs this."""
    return true_of([(subject, kind) for subject, kinds in record.items() for kind in kinds or {""}])


def true_of(asked: list[tuple[str, str]]) -> Facts:
    """Which of these hold: pairs of a subject and a kind of service, "" for keys of other sections."""
    services = {f"s{number}": one for number, one in enumerate(asked) if one[1]}
    known, _ = _services({name: _content(*one) for name, one in services.items()})
    defaults = {name: one for name, one in services.items() if one[0].endswith(DEFAULT)}
    without, _ = _services({name: _content(_key(one[0]), one[1]) for name, one in defaults.items()})
    true = [
        one
        for name, one in services.items()
        if name in known and (name not in defaults or known[name] == without.get(name))
    ]
    facts: Facts = {}
    for subject, kind in (*true, *((subject, "") for subject, kind in asked if not kind and _holds(subject))):
        facts.setdefault(subject, set()).update({kind} - {""})
    return facts


def _services(services: dict[str, Any]) -> tuple[dict[str, Any], dict[str, str]]:
    """What files make of each of them, and of the others what is wrong."""
    known: dict[str, Any] = {}
    wrong: dict[str, str] = {}
    left = dict(services)
    while left:
        # Two services cannot have the same former name, so each that has one gets a file of its own.
        renamed = [item for item in left.items() if "formerly" in item[1]]
        some = dict(renamed[:1] or list(left.items())[:AT_ONCE])
        try:
            made = _load({**FILE, "services": {**FILE["services"], **some}}).services
            done = {name: made.get(name) for name in some}  # a paused one is not there
            known |= done
        except ConfigError as error:
            done = dict(WRONG.findall(str(error)))
            wrong |= done
            if not done:
                raise
        left = {name: content for name, content in left.items() if name not in done}
    return known, wrong


AT_ONCE = 200
WRONG = re.compile(r": services\.(s\d+)[^:]*: (.*)")


def _holds(subject: str) -> bool:
    """Whether a file may say so; of a default, whether it means the same without."""
    meaning = _meaning(subject.removesuffix(DEFAULT))
    return meaning is not None and (not subject.endswith(DEFAULT) or meaning == _meaning(_key(subject)))


def _key(subject: str) -> str:
    return subject.partition(": ")[0]


@lru_cache(maxsize=1_000)
def _meaning(subject: str) -> Any:
    """What a file with this key means, apart from its hashes; None when it is refused."""
    key, _, value = subject.partition(": ")
    section = key.partition(".")[0]
    more = {section: SECTIONS[section]} if section in SECTIONS else {}
    tree = _beside(deepcopy({**FILE, **more}), key)
    _put(tree, key, value)
    try:
        settings = _load(tree)
    except ConfigError:
        return None
    hashes = {name: type(getattr(settings, name))() for name in settings.__struct_fields__ if "hash" in name}
    return msgspec.structs.replace(settings, **hashes)


def _content(subject: str, kind: str) -> dict[str, Any]:
    """A service of this kind with the key; without the key when there is no value."""
    key, _, value = subject.removesuffix(DEFAULT).partition(": ")
    tree = _beside(deepcopy(KINDS[kind]), key)
    _put(tree, key.removeprefix(SERVICE), value)
    return tree


def _beside(tree: dict[str, Any], key: str) -> dict[str, Any]:
    def join(tree: dict[str, Any], more: dict[str, Any]) -> None:
        for name, value in more.items():
            if isinstance(value, dict):
                join(tree.setdefault(name, {}), value)
            elif value is None:
                del tree[name]
            else:
                tree[name] = value

    join(tree, BESIDE.get(key, {}))
    return tree


def _put(tree: dict[str, Any], key: str, value: str) -> None:
    *way, last = (NAMED.get(part, part) for part in key.split("."))
    if value:
        for part in way:
            tree = tree.setdefault(part, {})
        tree[last] = value
        return
    for part in way:
        tree = tree.get(part, {})
    tree.pop(last, None)


def _load(tree: dict[str, Any]) -> Any:
    with TemporaryDirectory() as folder:
        path = Path(folder) / "watchtower.yaml"
        path.write_text("\n".join(_lines(tree, "")))
        return load(path, peer="a", environ={})


def _lines(tree: dict[str, Any], place: str) -> Iterator[str]:
    for key, value in tree.items():
        here = f"{place}.{key}".lstrip(".")
        if not isinstance(value, dict):
            yield f"{key}: {value}"
            continue
        below = list(_lines(value, here))
        yield f"{key}:" if below else f"{key}: {{}}"
        first = "- " if here in LISTS or key == "before" else "  "
        yield from (f"{first if number == 0 else '  '}{line}" for number, line in enumerate(below))


# ---- for a new record

ROW = re.compile(r"\| `(?P<key>[^`]+)` \| (?P<type>[^|]+) \| (?P<default>[^|]*) \|")
FIELD = re.compile(r"^\| `(?P<field>[\w.<>]+)` \| (?P<kinds>[a-z\d_ ]+) \|", re.MULTILINE)
COMPARISONS = ("> 1", "> 1s", "contains a", "exists")
FILLER = re.compile(
    r"`all` or name|or list of up to \d+|one of url, .*|\b(?:duration|percentage|to|or|and|the|of)\b"
)
"""Words of the tables that are no values, and `needed_by: all`, which changes the other services."""
NOT_OF_KIND = re.compile("unknown key|belongs to|exclude each other")
FEW = 6
ANY = "any words"
TYPICAL = (
    "chat", "db", "a", "1", "30s", "5m", "1h", "[]", "{team: web}", "/etc/shop.pem", "/watchtower", ":8080",
    "192.0.2.1:53", "https://example.com/a", "http://192.0.2.1:3128", "tcp://192.0.2.1:53", "json://192.0.2.9/",
    "example.com", "Europe/Berlin", "mon-fri 08:00-18:00", "monday 10:00", "15 3 * * *", "2026-12-01 22:00",
    "select 1", "ping-me-0123456789", "one-secret-of-more-than-128-bits-4XkP", "{a: https://example.com/a}",
    "[/bin/true, -w, 5]", "status == 200", "time < 1s", "exit == 0",
    "mail", "192.0.2.1", "shop-orders", "vpc-0a1b2c3d", "eu-west-1", "2024-01-01", "99.9% over 30d",
    "'#0b6bcb'", "{db: Orders}", "POST http://192.0.2.1/a", "ssh://deploy@192.0.2.1", "db is up", "1 down",
    "team", "jane:open", "'@here'", "{web: read}", "https://example.com", "';'",
    "xapp-1-A0123456789-0123456789-abcdef", "U012AB3CD", "{Shop: [Database]}", "{token: json.token}",
)  # fmt: skip


def recorded(manual: str, earlier: Facts) -> Facts:
    """Every key of the manual's tables, with values that it takes and the kinds of service it is for.

    What the `earlier` records have is not tried again.
    """
    keys = {
        row["key"]: re.findall(r"[\w.%][\w.%:/-]*(?<!:)", FILLER.sub("", f"{row['type']} {row['default']}"))
        for row in ROW.finditer(manual.partition("\n## Kinds\n")[0])
    }
    pairs = [(key, kind) for key in keys for kind in (KINDS if key.startswith(SERVICE) else [""])]
    new = _without(pairs, earlier)
    _, wrong = _services(
        {f"s{number}": _content(f"{key}: {ANY}", kind) for number, (key, kind) in enumerate(new) if kind}
    )
    refused = {one for number, one in enumerate(new) if NOT_OF_KIND.search(wrong.get(f"s{number}", ""))}
    left = [one for number, one in enumerate(new) if f"s{number}" not in wrong]
    facts = true_of([(f"{key}: {ANY}", kind) for key, kind in left])
    free = {_key(subject) for subject in (*facts, *earlier) if subject.endswith(ANY)}
    listed = [
        (f"{key}: {value}", kind)
        for key, kind in pairs
        for value in dict.fromkeys(keys[key])
        if key not in free and (key, kind) not in refused
        if (key, kind) in new or f"{key}: {value}" not in earlier
    ]
    # Loading is slow, so a value that is for many kinds is tried with one of them first.
    count = Counter(subject for subject, _ in listed)
    taken = true_of(list({subject: kind for subject, kind in listed[::-1] if count[subject] > FEW}.items()))
    facts |= true_of([one for one in listed if count[one[0]] <= FEW or one[0] in taken])
    left = _without([one for one in new if one not in refused], facts)
    pilots = list(dict(reversed(left)).items())
    for value in TYPICAL:
        found = true_of([(f"{key}: {value}", kind) for key, kind in pilots])
        pilots = _without(pilots, found)
        facts |= true_of([(f"{key}: {value}", kind) for key, kind in left if f"{key}: {value}" in found])
    shown = {f"{_key(subject)}." for subject in (*facts, *earlier)}
    if unknown := [key for key in keys if not any(one.startswith(f"{key}.") for one in shown)]:
        sys.stderr.write(f"no example in TYPICAL for: {', '.join(unknown)}\n")
    # A default of an earlier release may have been changed on purpose, to a value that it took already.
    values = {subject: kinds for subject, kinds in earlier.items() if not kinds and _key(subject) in keys}
    values = {subject: kinds for subject, kinds in values.items() if not subject.endswith(DEFAULT)} | facts
    defaults = [(f"{subject}{DEFAULT}", kind) for subject, kinds in values.items() for kind in kinds or {""}]
    # Keys of the dependency map are not kept in the service, so there every value would pass for the default.
    stated = {row["key"]: row["default"] for row in ROW.finditer(manual)}
    defaults = [one for one in defaults if not one[1] or stated[_key(one[0])] != "none"]
    return facts | true_of(defaults) | _conditions(manual)


def _conditions(manual: str) -> Facts:
    """For each field in the manual's table of conditions, one condition with the kinds that take it."""
    facts: Facts = {}
    table = manual.partition("<!-- generated: fields -->")[2].partition("<!-- end generated -->")[0]
    assert table, "the manual has no table of fields"
    for row in FIELD.finditer(table):
        field = re.sub(r"<\w+>", "a", row["field"])
        values = (f"== {value}" for value in re.findall(r"`(\w+)`", table[row.end() :].partition("|")[0]))
        kinds = [kind for kind in KINDS if {kind, kind.removesuffix("s")} & set(row["kinds"].split())]
        for comparison in (*values, *COMPARISONS):
            if found := true_of([(f"{SERVICE}expect: {field} {comparison}", kind) for kind in kinds]):
                facts |= found
                break
    return facts


def _without(pairs: list[tuple[str, str]], facts: Facts) -> list[tuple[str, str]]:
    """The pairs of key and kind for which `facts` have no value."""
    done = {(_key(subject), kind) for subject, kinds in facts.items() for kind in kinds or {""}}
    return [one for one in pairs if one not in done]
