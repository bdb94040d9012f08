"""Loading: `load` reads a file, `service_from_url` a single URL.

The steps are files, YAML, `${}`, keys, references, Settings. All errors are reported at once, and a file with
any is refused as a whole, so a reload never applies in part.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from watchtower.config import tolerated
from watchtower.config.allow import SECRET_NOT_ALLOWED, Allowance, Use, uses
from watchtower.config.capacity import capacity_faults
from watchtower.config.chaos import build_experiment, with_variables
from watchtower.config.document import (
    Parse,
    Problem,
    Scalar,
    Sequence,
    Table,
    Tree,
    as_content,
    find,
    fingerprint,
    parse,
    section_hashes,
)
from watchtower.config.masking import InvalidConfig, mask_url, mask_value
from watchtower.config.placement import affects_placement, unknown_names
from watchtower.config.references import check_references
from watchtower.config.schema import DEFAULT_PEER, FILE, build_settings, file_content
from watchtower.config.services import ServiceBuilder, ServiceReader, ServiceType, build_service, digest
from watchtower.config.sources import Expansion, Faults, Source, Sources, is_local
from watchtower.config.statuspage import read_logo
from watchtower.config.values import read_service_name
from watchtower.core.chaos.safety import refusals_by_file
from watchtower.core.formatting import invisible, shown_key, suggestion
from watchtower.core.keys import Fault, InvalidValue, KeyPath, Value, path_text
from watchtower.core.probing.conditions import Condition
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.secret import Insertion, Secret
from watchtower.core.settings import HOST_KEYS, Service, Settings
from watchtower.core.targets import Keys
from watchtower.core.values import NAME
from watchtower.errors import ConfigError

PEER_VARIABLE: Final = "WATCHTOWER_PEER"
INVALID_SERVICES_MAX: Final = 500
_OUTLINED_MAX: Final = 1_000
_REFERENCE: Final = re.compile(r"\$\{[^{}]*\}")

_Refusals = Callable[[list[Problem], set[Problem]], list[Problem]]


def load(
    path: str | Path,
    *,
    peer: str | None,
    environ: Mapping[str, str],
    is_peer: bool = True,
    revision: str | None = None,
    is_in_force: bool = False,
) -> Settings:
    """The Settings in the file at `path` for `peer`, else `WATCHTOWER_PEER`, else the only peer.

    Without `is_peer`, for commands that only inspect the file, the first peer will do. Raises ConfigError,
    whose text lists every error with its position and contains no value that came from `${}`.

    With the text of a `revision`, the file gives only its local keys and what it allows.
    With `is_in_force`, the errors of tolerated.py are only warnings.
    """
    loader = Loader(Path(path), peer=peer, environ=environ, is_peer=is_peer)
    return loader.load(revision, is_in_force=is_in_force)[0]


class _Valid(Struct, frozen=True):
    """The result that depends only on the texts and the values of their `${}`, which are its `inputs`."""

    inputs: object
    settings: Settings
    uses: tuple[Use, ...]
    outlines: dict[tuple[str, int], Table]
    """The trees by text and number of their file, without the services that are the same on every host."""


class Loader:
    """Loads one file repeatedly, and validates only what has changed. It is not thread-safe.

    Whatever depends on the host is read every time: the files, the values of `${}`, logos, and what the host
    allows. `inspect` finds errors in the finished settings, which are tolerated in a text that is in force.
    """

    def __init__(
        self,
        path: Path,
        *,
        peer: str | None,
        environ: Mapping[str, str],
        is_peer: bool = True,
        parse: Parse = parse,
        invalid_services_max: int = INVALID_SERVICES_MAX,
        inspect: Callable[[Settings], Iterable[Fault]] = lambda _: (),
    ) -> None:
        self._inspect = inspect
        self.ended_tokens: Collection[str] = ()
        """The names of the tokens that were removed from the file."""
        self._secrets: set[str] = set()
        """The cluster's secrets, including former ones: the peer uses them until it restarts."""
        self._path = path
        self._peer = peer or (environ.get(PEER_VARIABLE) if is_peer else None)
        self._environ = environ
        self._is_peer = is_peer
        self._parse = parse
        self._builder = ServiceBuilder()
        self._invalid_max = invalid_services_max
        self._services = ServiceReader()
        self._last: _Valid | None = None
        self._local_uses: tuple[bytes, tuple[Use, ...]] = (b"", ())

    def load(
        self,
        revision: str | None = None,
        *,
        is_in_force: bool = False,
        running: Mapping[str, str] | None = None,
        running_errors: Collection[str] = (),
    ) -> tuple[Settings, tuple[Source, ...]]:
        """Like the function `load`; also returns the texts that were read, without their large trees.

        `running` has the values that stand in for empty or unreadable secret files. A new text may keep
        those of the `running_errors` that are tolerated.
        """
        refusals = partial(tolerated.refusals, is_in_force=is_in_force, running_errors=running_errors)
        valid, sources = self._unchanged(revision, running) or self._read(revision, running, refusals)
        files = tuple(replace(one, tree=None) for one in sources.files)
        return _with_logos(valid.settings, sources, self._path.parent), files

    def files(self) -> list[Source]:
        """The local file and its includes, without trees. Any thread may call this. Raises ConfigError."""
        sources = Sources(self._path, self._environ, None, self._parse)
        if sources.problems:
            raise InvalidConfig(sources.files, sources.problems)
        return [replace(file, tree=None) for file in sources.files]

    def _unchanged(
        self, revision: str | None, running: Mapping[str, str] | None
    ) -> tuple[_Valid, Sources] | None:
        """The last result if its outlines show that it still holds. One change loads a text four times."""
        if (valid := self._last) is None:
            return None
        sources = Sources(
            self._path,
            self._environ,
            revision,
            lambda text, file: (valid.outlines.get((text, file)), []),
        )
        if sources.tree is None or sources.problems:
            return None
        _, expansion, allowance = expand(sources, self._environ, running)
        if expansion.problems or _inputs(sources, expansion) != valid.inputs:
            return None
        return None if allowance and allowance.faults(valid.uses, self._uses_of) else (valid, sources)

    def _read(
        self, revision: str | None, running: Mapping[str, str] | None, refusals: _Refusals
    ) -> tuple[_Valid, Sources]:
        sources = Sources(self._path, self._environ, revision, self._parse)
        tree, expansion, allowance = expand(sources, self._environ, running)
        inputs, last = _inputs(sources, expansion), self._last
        is_same = last and last.inputs == inputs and not (sources.problems or expansion.problems)
        if last and is_same and not self._forbidden(last.uses, allowance):
            return last, sources
        settings, used = self._validate(sources, tree, expansion, allowance, refusals)
        paths = [*(at for at, _ in expansion.values), *(use.at for use in used)]
        valid = _Valid(inputs, settings, used, _outlines(sources.files, paths))
        self._last = None if settings.errors else valid
        return valid, sources

    def _validate(
        self,
        sources: Sources,
        tree: Table,
        expansion: Expansion,
        allowance: Allowance | None,
        refusals: _Refusals,
    ) -> tuple[Settings, tuple[Use, ...]]:
        """The settings, and what they need the host to allow. Raises InvalidConfig."""
        faults = Faults(tree, expansion.failed)
        content = file_content(tree, faults)
        tolerated.excuse_ended_tokens(self.ended_tokens, sources, expansion, content)
        needed = tolerated.check_placeholders(sources, tree, content, faults)
        read = self._services.read(content, invalid_max=self._invalid_max)
        if len(read.get("services", ())) < len(content.get("services", ())):
            what = f"{self._invalid_max} services are invalid, so the later ones were not checked"
            faults.at(("services",), InvalidValue(what, "correct these first"), at_key=True)
        used = tuple(uses(read, self._path.parent)) if allowance else ()
        invalid: list[Fault] = []
        values = FILE.read(read, (), invalid)
        invalid += unknown_names(values) if values else ()
        forbidden = self._forbidden(used, allowance)
        for fault in invalid + forbidden:
            faults.at(fault.path, fault.error, at_key=fault.at_key)
        check_references(content, faults)
        me = own_name(content, self._peer, faults, is_peer=self._is_peer)
        if values and "cluster" in values:
            self._secrets.update(one.reveal().strip() for one in values["cluster"].secrets)
        ignored = self._check_revision(sources, tree, expansion, faults) if sources.has_revision else []

        def problems() -> list[Problem]:
            return sources.problems + expansion.problems + faults.problems + ignored

        def is_runnable() -> bool:
            return faults.tolerated.issuperset(problems())

        if values is None or forbidden or not is_runnable():
            raise InvalidConfig(sources.files, refusals(problems(), faults.tolerated) or problems())
        settings = _settings(values, me, sources, tree, expansion, faults=faults, builder=self._builder)
        settings = tolerated.with_missing_secrets(settings, needed)
        lacking = {at[:2] for at in faults.paths}  # a URL with a placeholder cannot be validated
        mistakes = tolerated.mistaken_conditions(content, settings)
        for fault in (*capacity_faults(settings), *mistakes, *self._inspect(settings)):
            if fault.path not in lacking:
                faults.at(fault.path, fault.error, at_key=fault.at_key, is_tolerated=True)
        if refused := refusals(problems(), faults.tolerated):
            raise InvalidConfig(sources.files, refused)
        cautions = _cautions(sources, _warnings(settings, expansion))
        return _with_errors(replace(settings, cautions=cautions), sources, problems()), used

    def _check_revision(
        self, sources: Sources, tree: Table, expansion: Expansion, faults: Faults
    ) -> list[Problem]:
        """Adds to `faults`, and returns the errors in the keys that `tree` has from the local file."""
        found = zip(faults.paths, faults.problems, strict=True)
        faults.tolerated.update(problem for at, problem in found if at and tolerated.depends_on_peers(at))
        for path in tolerated.uses_of_secrets(tree, expansion, self._secrets):
            # As a token it does not leave the peer.
            faults.at(path, InvalidValue(*SECRET_NOT_ALLOWED), is_tolerated=path[:2] == ("http", "tokens"))
        ignored = tolerated.errors_in_local_keys(sources)
        faults.tolerated.update(ignored)
        return ignored

    def _forbidden(self, used: tuple[Use, ...], allowance: Allowance | None) -> list[Fault]:
        return allowance.faults(used, self._uses_of_local) if allowance else []

    def _uses_of_local(self, content: dict[str, Any]) -> tuple[Use, ...]:
        if (key := digest(content)) != self._local_uses[0]:
            self._local_uses = key, self._uses_of(content)
        return self._local_uses[1]

    def _uses_of(self, content: dict[str, Any]) -> tuple[Use, ...]:
        return tuple(uses(self._services.read(content, remember=False), self._path.parent))


def _inputs(sources: Sources, expansion: Expansion) -> object:
    troubles = [one.trouble for one in expansion.files.values()]
    return [(file.name, file.text) for file in sources.files], digest([expansion.values, troubles])


def _outlines(files: list[Source], paths: list[KeyPath]) -> dict[tuple[str, int], Table]:
    """The trees with only the services at `paths`; none if those are too many to keep."""
    names = {at[1] for at in paths if at[0] == "services"}
    outlines = {}
    for number, file in enumerate(files if len(names) <= _OUTLINED_MAX else ()):
        if isinstance(file.tree, Table):
            entries = dict(file.tree.entries)
            if (section := entries.get("services")) and isinstance(section.value, Table):
                kept = {name: one for name, one in section.value.entries.items() if name in names}
                entries["services"] = replace(section, value=replace(section.value, entries=kept))
            outlines[file.text, number] = replace(file.tree, entries=entries)
    return outlines


def expand(
    sources: Sources, environ: Mapping[str, str], running: Mapping[str, str] | None = None
) -> tuple[Table, Expansion, Allowance | None]:
    """The tree with the values of `${}`, and for a revision what the host allows. Raises InvalidConfig."""
    if sources.tree is None:
        raise InvalidConfig(sources.files, sources.problems)
    folders = [file.folder for file in sources.files]
    allowance = (
        Allowance(sources.local, environ, folders, running)
        if sources.local and sources.has_revision
        else None
    )
    expansion = Expansion(environ, folders, allowance.check_insertion if allowance else None, running)
    return expansion.expand_table(sources.tree), expansion, allowance


def _settings(
    values: Keys,
    me: str,
    sources: Sources,
    tree: Table,
    expansion: Expansion,
    *,
    faults: Faults,
    builder: ServiceBuilder,
) -> Settings:
    """Build the Settings. An experiment that conflicts with them is left out, and reported in `faults`."""
    written, invalid = as_content(tree), list[Fault]()
    settings = build_settings(values, me, fingerprint(written, without=HOST_KEYS), builder)
    placing = sorted((path_text(at), value) for at, value in expansion.values if affects_placement(at))
    if placing and (settings.spread or settings.pinned):
        # Hosts on which these variables differ would count the votes of peers that do not probe.
        settings = replace(settings, config_hash=fingerprint({settings.config_hash: placing}))
    chaos = {
        name: with_variables(build_experiment(name, entry, settings, invalid), _action_variables(tree, name))
        for name, entry in values["chaos"].items()
    }
    for fault in invalid:
        faults.at(fault.path, fault.error, at_key=len(fault.path) == 2, is_tolerated=sources.has_revision)
        chaos.pop(fault.path[1], None)
    secret = settings.cluster.secrets[0].reveal() if settings.cluster.secrets else ""
    insertions = (*expansion.files.values(), *_secret_variables(tree, expansion))
    with_references = {str(at[1]) for at, _ in expansion.values if at[0] == "services"}

    def hiding(services: dict[str, Service]) -> dict[str, Service]:
        names = with_references.intersection(services)
        return services | {name: _hide_variables(services[name], tree) for name in names}

    return replace(
        settings,
        http=tolerated.without_placeholders(settings.http),
        chaos=chaos,
        services=hiding(settings.services),
        paused_services=hiding(settings.paused_services),
        section_hashes=section_hashes(written, secret, without=HOST_KEYS) if secret else {},
        insertions=tuple(sorted(insertions, key=lambda one: one.key)),
    )


def _warnings(settings: Settings, expansion: Expansion) -> list[tuple[KeyPath, str]]:
    return [
        *_other_prefix(settings),
        *((at, f"{written} is empty") for at, written in expansion.empty),
        *(
            (("chaos", name), f"every run is refused: {refusal.text}")
            for name, experiment in settings.chaos.items()
            for refusal in refusals_by_file(experiment, settings)
        ),
    ]


def _other_prefix(settings: Settings) -> Iterator[tuple[KeyPath, str]]:
    """A peer cannot see that a proxy has removed a prefix that it was never told of."""
    http = settings.http
    if http.public_url and urlsplit(http.public_url).path.rstrip("/") != http.base_path.rstrip("/"):
        hint = "give both the same path, and let the proxy keep it"
        yield ("http", "public_url"), f"its path differs from http.base_path, so links will not work; {hint}"


def _secret_variables(tree: Table, expansion: Expansion) -> Iterator[Insertion]:
    """The variables that stand for secrets. Others, such as a port or a zone, are meant to differ."""
    for at, value in expansion.variables.values():
        node = find(tree, at)
        if isinstance(node, Scalar) and not is_local(at) and value not in mask_value(at, node.text or ""):
            yield Insertion(path_text(at), "", Secret(value))


def service_from_url(url: str, name: str = "probe", options: Mapping[str, Any] | None = None) -> Service:
    """A service for one probe without a file; `options` are its other keys. Raises ConfigError."""
    faults: list[Fault] = []
    Value(read_service_name, "name").read(name, (), faults)
    values = ServiceType().read({**(options or {}), "url": url}, (), faults)
    if faults:
        error = faults[0].error
        shown = "".join(char for char in mask_url(url)[:200] if char.isprintable())
        note = f"; the URL has {found}" if (found := invisible(url)) else ""
        raise ConfigError(f"{shown}: {error.what}{note}" + (f" ({error.fix})" if error.fix else ""))
    return build_service(name, values, {}, (DEFAULT_PEER,))


def _cautions(sources: Sources, warnings: list[tuple[KeyPath, str]]) -> tuple[str, ...]:
    return tuple(f"{sources.place(at)}: {path_text(at)}: {what}" for at, what in warnings)


def _with_errors(settings: Settings, sources: Sources, problems: list[Problem]) -> Settings:
    cautions = (
        f"{sources.files[problem.file].name}:{problem.line}: {problem.summary}" for problem in problems
    )
    errors = tuple(map(tolerated.error_text, problems))
    return replace(settings, errors=errors, cautions=(*cautions, *settings.cautions))


def _with_logos(settings: Settings, sources: Sources, folder: Path) -> Settings:
    warnings: list[tuple[KeyPath, str]] = []
    pages = {name: _with_logo(page, folder, warnings) for name, page in settings.status_pages.items()}
    return replace(settings, status_pages=pages, cautions=settings.cautions + _cautions(sources, warnings))


def _with_logo(page: StatusPage, folder: Path, warnings: list[tuple[KeyPath, str]]) -> StatusPage:
    try:
        return replace(page, logo=read_logo(folder / page.logo_path)) if page.logo_path else page
    except InvalidValue as error:
        warnings.append((("status_pages", page.name, "logo"), f"{error.what}; the page has no logo"))
        return page


def own_name(content: Mapping[str, Any], peer: str | None, faults: Faults, *, is_peer: bool) -> str:
    """Which of the peers this process is."""
    cluster = content.get("cluster")
    peers = cluster.get("peers") if isinstance(cluster, dict) else None
    how = f"start with `--peer NAME` or set {PEER_VARIABLE}"
    if not isinstance(peers, dict):
        if peer and cluster is None and not NAME.fullmatch(peer):
            faults.at((), InvalidValue("--peer is not a valid peer name", f"as in `--peer a`; {how}"))
    elif not peer and len(peers) > 1 and is_peer:
        fix = f"{how}; {suggestion('', peers)}"
        faults.at(("cluster", "peers"), InvalidValue("cannot determine which of these peers this is", fix))
    elif peer and peer not in peers:
        what = f"none of these peers is called `{shown_key(peer)}` (from --peer or {PEER_VARIABLE})"
        faults.at(("cluster", "peers"), InvalidValue(what, suggestion(peer, peers)))
    return peer or next(iter(peers or ()), DEFAULT_PEER)


def _hide_variables(service: Service, tree: Tree) -> Service:
    """Keeps the values of `${}` out of condition texts and program output, which end up in notifications."""
    entry = find(tree, ("services", service.name))
    selector = find(entry, ("url" if isinstance(entry, Table) and "url" in entry.entries else service.kind,))
    nodes = selector.items if isinstance(selector, Sequence) else (selector,)
    nodes += tuple(
        find(entry, ("before", at, "url")) for at in range(len(getattr(service.target, "before", ())))
    )
    return replace(
        service,
        target=service.target.with_variables(value for node in nodes for value in _inserted(node)),
        expect=_unexpanded(service.expect, entry, ("expect",)),
        warn=_unexpanded(service.warn, entry, ("warn",)),
    )


def _action_variables(tree: Tree, experiment: str) -> Iterator[str]:
    """What `${}` has put into the action, restore and check of an experiment."""
    entry = find(tree, ("chaos", experiment))
    nodes = [node for key in ("action", "restore", "check") if (node := find(entry, (key,))) is not entry]
    while nodes:
        node = nodes.pop()
        yield from _inserted(node)
        if isinstance(node, Table):
            nodes += (one.value for one in node.entries.values())
        elif isinstance(node, Sequence):
            nodes += node.items


def _inserted(node: Tree) -> tuple[str, ...]:
    """The parts of a value that came from `${}`; all of it if they cannot be separated."""
    if not isinstance(node, Scalar) or not node.text or not _REFERENCE.search(node.written or ""):
        return ()
    around = map(re.escape, _REFERENCE.split(node.written or ""))
    match = re.fullmatch("(.*)".join(around), node.text, re.DOTALL)
    return match.groups() if match else (node.text,)


def _unexpanded(conditions: tuple[Condition, ...], tree: Tree, path: KeyPath) -> tuple[Condition, ...]:
    nodes = (find(tree, (*path, index)) for index in range(len(conditions)))
    return tuple(
        replace(condition, text=(node.written or "").strip()) if isinstance(node, Scalar) else condition
        for condition, node in zip(conditions, nodes, strict=True)
    )
