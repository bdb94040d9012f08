"""The list of services on the overview: search, filters, groups and pages.

The server filters and cuts the list, so a page has the same size with 100 services as with 10,000.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final
from urllib.parse import urlencode

from msgspec import Struct
from msgspec.structs import asdict

from watchtower.core.model import Level
from watchtower.core.rules.urgency import FAILING
from watchtower.core.settings import Service
from watchtower.web.api.services import ServiceDoc
from watchtower.web.routes import whole_number

ROWS_MAX: Final = 100
CHOICES_MAX: Final = 200
"""The maximum number of choices in a menu. The search finds the other labels and groups."""


class Filter(Struct, frozen=True, kw_only=True):
    """The overview's query. `q` has search words, `state` is a status or `failing`, `label` is `a=b`.

    With `select`, each service has a check box.
    """

    q: str = ""
    state: str = ""
    group: str = ""
    label: str = ""
    window: str = ""
    select: str = ""
    page: int = 1

    @classmethod
    def of(cls, query: Mapping[str, str]) -> Filter:
        """Read a query. An invalid page is the first."""
        texts = {key: query.get(key, "")[:300].strip() for key in cls.__struct_fields__ if key != "page"}
        return cls(**texts, page=whole_number(query.get("page", "")) or 1)

    @property
    def is_set(self) -> bool:
        """True if it can leave services out."""
        return bool(self.q or self.state or self.group or self.label)

    def query(self, page: int, **changed: str) -> str:
        """The query of another page, or with other values."""
        values = {**asdict(self), **changed, "page": page if page > 1 else 0}
        return urlencode({key: value for key, value in values.items() if value})

    def matches(self, doc: ServiceDoc) -> bool:
        """True if the service meets every part."""
        has_state = doc.verdict in FAILING if self.state == "failing" else self.state in ("", doc.verdict)
        return has_state and self._describes(doc, doc.instance)

    def paused(self, services: Iterable[Service]) -> list[Service]:
        """Those of the paused services that meet every part. They have no status."""
        if not self.is_set:
            return list(services)
        return [one for one in services if not self.state and self._describes(one, one.target.instance())]

    def _describes(self, service: ServiceDoc | Service, instance: str) -> bool:
        labels = _labels(service)
        text = " ".join((service.name, service.title, service.group, service.kind, instance, *labels))
        text = text.casefold()
        return (
            self.group in ("", service.group)
            and self.label in ("", *labels)
            and all(word in text for word in self.q.casefold().split())
        )


class Group(Struct, frozen=True, kw_only=True):
    """The `services` of a group on this page. Of its `total`, `up` are up and `above` are under Problems."""

    name: str
    services: list[ServiceDoc]
    total: int
    up: int
    above: int


class ServiceListPage(Struct, frozen=True, kw_only=True):
    """One page of the `found` services, and the choices of the filters."""

    groups: list[Group]
    found: int
    page: int
    pages: int
    group_names: list[str]
    labels: list[str]


def service_page(
    services: list[ServiceDoc], wanted: Filter, urgent: Sequence[str], above: Collection[str]
) -> ServiceListPage:
    """A page of services by group: the `urgent` ones in that order, then the others as they are configured.

    Only a search and a selection repeat those shown `above`.
    """
    names = list(dict.fromkeys(doc.group for doc in services if doc.group))
    position = {name: at for at, name in enumerate((*names, ""))}
    matching = list(filter(wanted.matches, services)) if wanted.is_set else services
    found = [doc for doc in matching if wanted.is_set or wanted.select or doc.name not in above]
    ranks = {name: at for at, name in enumerate(urgent)}
    found.sort(key=lambda doc: (ranks.get(doc.name, len(ranks)), position[doc.group]))
    pages = max(1, math.ceil(len(found) / ROWS_MAX))
    page = min(wanted.page, pages)
    total, listed = Counter(doc.group for doc in matching), Counter(doc.group for doc in found)
    up = Counter(doc.group for doc in matching if doc.verdict is Level.UP)
    by_group: dict[str, list[ServiceDoc]] = {}
    for doc in found[(page - 1) * ROWS_MAX : page * ROWS_MAX]:
        by_group.setdefault(doc.group, []).append(doc)
    groups = [
        Group(name=name, services=docs, total=total[name], up=up[name], above=total[name] - listed[name])
        for name, docs in by_group.items()
    ]
    labels = Counter(label for doc in services for label in _labels(doc))
    return ServiceListPage(
        groups=groups,
        found=len(found),
        page=page,
        pages=pages,
        group_names=names[:CHOICES_MAX],
        labels=sorted(label for label, _ in labels.most_common(CHOICES_MAX)),
    )


def _labels(service: ServiceDoc | Service) -> list[str]:
    return [f"{key}={value}" for key, value in dict(service.labels).items()]
