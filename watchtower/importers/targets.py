"""`import targets`: a service for each target in the format of Prometheus' `file_sd` and `http_sd`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from watchtower.core.addresses import is_address, split_url
from watchtower.core.keys import InvalidValue
from watchtower.core.rules.matching import BUILT_IN
from watchtower.core.values import read_name
from watchtower.importers.coverage import PORTS, Coverage, canonical_host, host_name
from watchtower.importers.foreign_yaml import inputs
from watchtower.importers.inventory import (
    Endpoint,
    Options,
    add_services,
    note_ignored,
    note_unconverted,
    read_options,
    reason_of,
    stable_name,
)
from watchtower.importers.result import CannotImport, Result, check_monitor_count
from watchtower.importers.section import Section
from watchtower.importers.text import host_port, without_login
from watchtower.revisions.discovered import check_label, check_literal, check_url

_OPTIONS: Final = "__meta_watchtower_"
"""Prometheus drops such labels after relabeling, so they change none of its series."""
_NAME: Final = _OPTIONS + "name"
_FORMAT: Final = 'expected a list like [{"targets": ["db:5432"], "labels": {"team": "shop"}}]'


def convert(paths: Sequence[Path], coverage: Coverage, scheme: str | None) -> Result:
    """Convert files of target groups. `scheme` is for the targets that have none."""
    result = Result("Prometheus targets")
    targets = [(target.strip(), labels) for group, labels in _groups(paths) for target in group]
    if not targets:
        raise CannotImport("found no targets")
    check_monitor_count(len(targets))
    endpoints, ignored = [], []
    for target, labels in targets:
        origin = ("target", without_login(target))
        given = {name: value for name, value in labels.items() if name != _NAME}
        options = read_options(given, _OPTIONS, origin, result)
        if options.is_ignored:
            ignored.append(origin[1])
            continue
        try:
            endpoints.append(_endpoint(_url(target, scheme), origin, options, labels, result))
        except (CannotImport, InvalidValue) as error:
            result.skip(*origin, reason_of(error), is_unmonitored=not coverage.has(origin[1]))
            note_unconverted(host_name(origin[1]), "", result)
    note_ignored(ignored, result)
    add_services(endpoints, coverage, result)
    return result


def _groups(paths: Sequence[Path]) -> Iterator[tuple[list[str], dict[str, str]]]:
    """A malformed group refuses the whole input: its targets would otherwise look as if they were gone."""
    for where, document in inputs(paths):
        if not isinstance(document, list):
            raise CannotImport(f"{where}: {_FORMAT}")
        for number, entry in enumerate(document, 1):
            try:
                group = Section(entry)
                found = group.texts("targets"), group.pairs("labels")
            except CannotImport as error:
                raise CannotImport(f"{where}, group {number}: {error}; {_FORMAT}") from None
            if any(group.unread()):
                raise CannotImport(f"{where}, group {number}: an unknown key; {_FORMAT}")
            yield found


def _url(target: str, scheme: str | None) -> str:
    """A port alone does not say what listens there, so without a scheme it is only connected to."""
    check_literal(target)
    if any(separator in target.partition("?")[0] for separator in ";| "):
        raise CannotImport("it has several fields for relabeling; use `import prometheus`")
    given, has_scheme, rest = target.partition("://")
    if has_scheme:
        return f"{given.lower()}://{rest}"
    url = f"{scheme or 'tcp'}://{host_port(target) if is_address(target) else target}"
    parts = split_url(url)
    if not scheme and (parts.port is None or parts.path):
        raise CannotImport("it is neither a URL nor host:port; if it is a website, use --scheme")
    return url


def _endpoint(
    url: str, origin: tuple[str, str], options: Options, labels: Mapping[str, str], result: Result
) -> Endpoint:
    check_url(url)
    parts = split_url(url)
    host, port = canonical_host(parts.hostname or ""), parts.port or PORTS[parts.scheme]
    path = parts.path + (f"?{parts.query}" if parts.query else "")
    if parts.scheme == "tcp" and options != Options():
        result.lose(*origin, "a path or a status needs a URL, or --scheme")
        options = Options()
    if labels.get("__param_target"):
        result.lose(*origin, "`__param_target` is not probed; use `import prometheus`")
    name = labels.get(_NAME) or stable_name(host, path, None if port == PORTS["https"] else port)
    check_literal(read_name(name))
    return Endpoint(
        origin=origin,
        name=name,
        scheme=parts.scheme,
        host=host,
        port=port,
        path=path,
        options=options,
        labels=_service_labels(labels, origin, result),
    )


def _service_labels(labels: Mapping[str, str], origin: tuple[str, str], result: Result) -> dict[str, str]:
    """As in Prometheus, empty labels and those with `__` are dropped, and reserved ones are renamed."""
    kept: dict[str, str] = {}
    for name, value in sorted(labels.items()):
        if not value or name.startswith("__"):
            continue
        label = f"exported_{name}" if name in BUILT_IN else name
        try:
            check_label(label, value, kept)
        except InvalidValue as error:
            result.lose(*origin, f"the label `{name}` is dropped: {reason_of(error)}")
        else:
            kept[label] = value
    return kept
