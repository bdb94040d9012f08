"""What the installer asks the peers. It needs no token."""

from __future__ import annotations

from typing import Any, Final

from watchtower.cli.client import NoAnswerError, Peers, RefusedError, peer_url
from watchtower.core.formatting import endpoint_text
from watchtower.core.settings import Settings

_LOOPBACK: Final = dict.fromkeys(("0.0.0.0", "::"), "127.0.0.1")  # noqa: S104 - only compared


def readiness(settings: Settings, other: str = "", *, voted: bool = False) -> dict[str, Any]:
    """The `/readyz` of the peer on this host, or of the `other` one; {} if there is no answer."""
    http = settings.http
    address = endpoint_text(_LOOPBACK.get(http.listen_host, http.listen_host), http.listen_port)
    url = peer_url(settings, other) if other else f"http://{address}{http.base_path}"
    try:
        doc = Peers([url], base_path=http.base_path).get("/readyz?voted=1" if voted else "/readyz")
    except NoAnswerError as error:
        return error.doc if isinstance(error, RefusedError) else {}
    return doc if isinstance(doc, dict) else {}


def is_ready(doc: dict[str, Any]) -> bool:
    """Whether that answer is a ready peer's."""
    return doc.get("status") in ("pass", "warn")
