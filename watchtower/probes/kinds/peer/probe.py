"""Another peer: whether its HTTP server responds, and whether the cluster link to it is up.

Without a valid response the peer is down; with a response but no link it is degraded. A peer that responds
"not ready" is alive, so the result is unknown: its reports show whether it works. The response is untrusted
like any other.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

import msgspec

from watchtower.core.formatting import clean, milliseconds
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.targets import PeerTarget
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.http import probe as http
from watchtower.probes.net.http import HttpResponse
from watchtower.probes.probe import Failure, Observation, ProbeRun
from watchtower.probes.tools import Tools

SECTIONS_MAX: Final = 40
NAMESAKES_MAX: Final = 9
_NAMESAKE: Final = re.compile(r"[a-z0-9._-]{1,63}=[0-9A-Za-z.:%]{1,64}")
_SECTION: Final = re.compile(r"[a-z_]{1,40}=[0-9a-f]{8}")


async def probe(target: PeerTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Request `/readyz` and check the link."""
    url = f"{target.url.rstrip('/')}/readyz"
    answer = await http.fetch(HttpTarget(url=url, follow_redirects=0), tools, run)
    kept: dict[str, float | str] = {"status": float(answer.status), "ip": run.ip}
    if answer.status != 200:
        return Observation(text="", kept=kept, failure=_unready(answer))
    if not tools.link_up(target.peer):
        text = f"cluster link to {target.peer} is down"
        return Observation(
            text=text, kept=kept, failure=Failure(Opinion.DEGRADED, ResultKind.UNREACHABLE, text)
        )
    document = _document(answer)
    # The hashes of the sections of the peer's file: `notify=1f0c9a7e services=...`.
    kept |= _pairs(document, "config", _SECTION, SECTIONS_MAX)
    # Peer names that two processes use: `c=10.0.0.9`.
    kept |= _pairs(document, "namesakes", _NAMESAKE, NAMESAKES_MAX)
    facts = {"status": answer.status, "ip": run.ip, **run.times()}
    return Observation(text=f"ready in {milliseconds(run.elapsed_s())}", facts=facts, kept=kept)


def _document(answer: HttpResponse) -> dict[object, object]:
    """The JSON object in the response, or {}."""
    try:
        document = msgspec.json.decode(answer.body.raw)
    except (ValueError, RecursionError):
        return {}
    return document if isinstance(document, dict) else {}


def _pairs(document: Mapping[object, object], key: str, valid: re.Pattern[str], limit: int) -> dict[str, str]:
    """The mapping under `key` as one fact of `name=value` pairs; no fact if it is empty or invalid."""
    mapping = document.get(key)
    if not isinstance(mapping, dict) or not 0 < len(mapping) <= limit:
        return {}
    pairs = [f"{name}={value}" for name, value in mapping.items()]
    return {key: " ".join(pairs)} if all(map(valid.fullmatch, pairs)) else {}


def _unready(answer: HttpResponse) -> Failure:
    """The failure for a status other than 200. Only a health document shows that the peer is alive."""
    document = _document(answer)
    if answer.status != 503 or document.get("status") != "fail":
        return Failure(Opinion.DOWN, ResultKind.STATUS, f"answers HTTP {answer.status}")
    reason = document.get("output")
    shown = clean(reason) if isinstance(reason, str) and reason else "no reason given"
    return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, clean(f"not ready: {shown}"))
