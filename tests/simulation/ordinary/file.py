"""The file of an ordinary installation, read by the real loader. It sets no timer.

A version is the first one and the edits that people have applied, such as `v1+pause:blog+rename`.
"""

from __future__ import annotations

import tempfile
from collections.abc import Collection
from functools import cache
from pathlib import Path
from typing import Final

import yaml
from msgspec.structs import replace

from watchtower.config.loader import load
from watchtower.core.settings import Settings

WEBHOOK: Final = "webhook"
"""The only simulated channel that is a plain webhook. The other `json://` channels have grouped routes."""
CHANNELS: Final = ("chat", "pager", "standby", WEBHOOK)
HISTORY_CHANNELS: Final = ("chat", "pager")
DEPENDENTS: Final = {
    "database": tuple(f"app{number}" for number in range(1, 9)),
    "broker": ("mailer", "billing"),
}
"""Each need, and the services that have it."""
SINGLES: Final = ("shop", "blog", "forum", "portal", "images", "checkout", "status")
SITES: Final = tuple(f"site{number}" for number in range(1, 25))
"""They share a host, which the file does not say."""
OLD_NAME: Final = "wiki"
NEW_NAME: Final = "handbook"
SERVICES: Final = (*DEPENDENTS, *sum(DEPENDENTS.values(), ()), *SINGLES, *SITES, OLD_NAME)
EVERY_NAME: Final = "v1+both"
"""A version with the old and the new name, from which the rules learn who is notified of each."""
_SECRET: Final = "9f2c41d7a8b35e60c7194fd2e8a06b53d41c7f928e5a3b06c2d9f147a85e3b60"
_PAGER: Final = "goalert://{}.example/00000000-0000-0000-0000-000000000000"


def version_of(edits: Collection[str]) -> str:
    """The name of the version with these edits."""
    return "+".join(("v1", *sorted(edits)))


def numbered(count: int) -> list[str]:
    """The names of the services of a history."""
    return [f"service{number}" for number in range(1, count + 1)]


@cache
def settings(me: str, peers: tuple[str, ...], version: str, of_history: int = 0) -> Settings:
    """What `me` reads from that version, or from the file for so many services `of_history`."""
    document = _document(peers, version.split("+")[1:])
    if of_history:
        document = _for_history(document, of_history)
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "watchtower.yaml"
        path.write_text(yaml.safe_dump(document, sort_keys=False))
        loaded = load(path, peer=me, environ={"SECRET": _SECRET})
    # A simulated text is its own hash (texts.py).
    return replace(loaded, config_hash=version, storage_path="data")


def _document(peers: tuple[str, ...], edits: list[str]) -> dict:
    services = _services(edits)
    addresses = {peer: {"raft": f"{peer}.example:7701", "http": f"http://{peer}.example"} for peer in peers}
    return {
        "cluster": {"name": "simulated", "secret": "${SECRET}", "peers": addresses},
        "notify": {
            "chat": "slack://xoxb-1234-1234-abcdefgh/#ops",
            "pager": _PAGER.format("pager"),
            "standby": _PAGER.format("standby"),
            WEBHOOK: "json://restarter.example/",
        },
        "escalation": {
            "on-call": [{"notify": ["chat", "pager", WEBHOOK]}, {"after": "5m", "notify": "standby"}]
        },
        "routes": [{"match": {"severity": "critical"}, "notify": "on-call"}, {"notify": "chat"}],
        "services": services,
        "status_pages": {"public": {"title": "Shop", "services": {name: name for name in services}}},
    }


def _for_history(document: dict, count: int) -> dict:
    """A history says nothing of needs, and nobody in it acknowledges, so nothing escalates."""
    return {
        "cluster": document["cluster"],
        "notify": {name: document["notify"][name] for name in HISTORY_CHANNELS},
        "routes": [{"match": {"severity": "critical"}, "notify": [*HISTORY_CHANNELS]}, {"notify": "chat"}],
        "services": {
            name: {"url": f"https://{name}.example/", "warn": ["time < 1s"]} for name in numbered(count)
        },
    }


def _services(edits: list[str]) -> dict[str, dict]:
    warnings = ["cert.expires > 21d", "time < 1s"]
    services = {name: {"url": f"https://{name}.example/", "warn": [*warnings]} for name in SERVICES}
    for name in SITES:  # their certificate warns by itself
        del services[name]["warn"][0]
    for need, dependents in DEPENDENTS.items():
        for name in dependents:
            services[name]["needs"] = [need]
    for kind, _, name in (edit.partition(":") for edit in edits):
        if kind == "pause":
            services[name]["enabled"] = False
        elif kind == "label":
            services[name]["labels"] = {"team": "web"}
        elif kind == "limit":
            services[name]["warn"][-1] = "time < 900ms"
        elif kind == "rename":
            services[NEW_NAME] = services.pop(OLD_NAME) | {"formerly": OLD_NAME}
        else:
            services[NEW_NAME] = {"url": services[OLD_NAME]["url"]}
    return services
