"""The declared routes: all are in the reference, and each has the intended scope."""

from __future__ import annotations

import re
from pathlib import Path

from support.web.world import world

from watchtower.web.auth import Scope
from watchtower.web.routes import NAME, Route

DOC = Path(__file__).parents[3] / "docs" / "reference" / "http.md"


def _routes() -> list[Route]:
    return world().web_server().routes()


def test_every_path_is_documented_and_every_documented_path_exists() -> None:
    documented = set(
        re.findall(r"^\| (GET|POST|PUT|PATCH|DELETE) \| `([^`?]+)[^`]*`", DOC.read_text(), re.MULTILINE)
    )
    served = {(route.method, route.path.replace(NAME, "{name}")) for route in _routes()}
    assert documented == served


def test_what_is_open_is_exactly_what_the_reference_says() -> None:
    """Adding a path without a scope by mistake fails here."""
    open_paths = {route.path.replace(NAME, "{name}") for route in _routes() if route.scope is None}
    assert open_paths == {
        "/-/healthy", "/-/ready",
        "/livez", "/readyz", "/leader", "/alerter", "/quorum", "/writable", "/ping/{ping_key}/{name}",
        "/ping/{ping_key}/{name}/{signal}",
        "/login", "/logout", "/static/{file}", "/a/{number}/{code}", "/a/digest/{id}/{code}",
        "/route53/{name}/failed",
        "/peer/history", "/peer/doctor", "/status/{page}", "/status/{page}/", "/status/{page}/status.json",
        "/status/{page}/feed.atom", "/status/{page}/{file:.+}",
    }  # fmt: skip
    acts = {route.path for route in _routes() if route.scope is Scope.WRITE}
    assert acts == {
        "/api/v2/alerts",
        "/api/v2/silences",
        "/api/v2/silence/{id}",
        "/-/reload", f"/api/v1/services/{NAME}/probe",
        "/api/v1/incidents/{number}/ack", "/api/v1/silences", "/api/v1/silences/{id}", "/api/v1/maintenance",
        "/api/v1/maintenance/{id}", "/api/v1/channels/test", "/channels", "/api/v1/drills",
        "/incidents/{number}/ack", "/silences", "/silences/{id}/end", "/silences/{id}/extend",
        "/api/v1/incidents/{number}/notes", "/incidents/{number}/notes",
        "/api/v1/status-pages/{page}/posts", "/api/v1/status-pages/{page}/posts/{id}",
        "/status-pages/{page}/posts", "/status-pages/{page}/posts/{id}/delete",
        "/status-pages/{page}/posts/{id}/edit",
        "/api/v1/oncall/{rotation}/swaps", "/api/v1/swaps/{id}",
        "/oncall/{rotation}/swaps", "/swaps/{id}/end",
        "/api/v1/chaos/runs/{id}/abort", "/api/v1/cluster/doctor",
    }  # fmt: skip
    assert {route.path for route in _routes() if route.scope is Scope.ADMIN} == {
        "/api/v1/cluster/backup", "/api/v1/cluster/transfer", "/api/v1/cluster/resize",
        "/-/drain", "/-/undrain",
        "/api/v1/config", "/api/v1/config/check", "/api/v1/config/compare", "/api/v1/config/revisions",
        "/api/v1/config/revisions/{number}/diff", "/api/v1/config/audit", "/config/revisions/{number}",
        "/config", "/config/file", "/config/service", "/api/v1/config/services/{name}",
        "/config/services",
        "/config/channel", "/config/status-page", "/config/timezone", "/api/v1/config/sources/{name}",
        "/api/v1/chaos/runs", "/api/v1/chaos/runs/{id}", "/api/v1/chaos/runs/{id}/restored",
        "/api/v1/chaos/runs/{id}/compare", "/api/v1/chaos/runs/{id}/probes",
    }  # fmt: skip
