"""One entry of `services:`: which kind it is, which keys it has, and the Service that it becomes.

The keys are those of its kind, and the common ones declared on core.settings.Service.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache, cached_property
from importlib.util import find_spec
from math import inf
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.config.conditions import condition_list
from watchtower.config.parts import PART_FIELDS, SERVICE_KEYS
from watchtower.config.placement import PeersType, placed
from watchtower.config.steps import BEFORE
from watchtower.core.formatting import suggestion
from watchtower.core.keys import (
    SYNONYMS,
    Fault,
    InvalidValue,
    JsonSchema,
    Key,
    KeyPath,
    KnownValues,
    Section,
    Type,
    Value,
)
from watchtower.core.revisions.service_keys import KEYS_LABEL, SOURCE_LABEL
from watchtower.core.schema.parts import Need
from watchtower.core.settings import ClusterSettings, Confirm, DnsSettings, Recover, Service
from watchtower.core.targets import HeartbeatTarget, Keys, Target
from watchtower.core.values import FLAG, any_case
from watchtower.probes import kinds
from watchtower.probes.kind import ProbeKind
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.packages import INSTALLED, KIND_NAME, check_target, described

_RESERVED_KEYS: Final = (
    "criticality",
    "external",
    "profile",
)
_PROBED_ONLY: Final = ("interval", "timeout", "jitter", "confirm", "recover", "certificate_warning")
_COUNTERPARTS: Final = {
    "resolver": ("servers",),
    "servers": ("resolver",),
    "nameservers": ("servers", "resolver"),
    "body": ("send",),
    "send": ("body", "query"),
    "query": ("send",),
    "user": ("auth", "headers"),
    "password": ("auth", "headers"),
    "auth": ("password", "headers"),
    "queue": ("topic",),
    "topic": ("queue",),
    "starttls": ("tls",),
    "interval": ("heartbeat",),
    "timeout": ("grace",),
}
"""For a key of some kinds, the keys that have its job in others."""
_OF_TLS: Final = ("tls", "starttls", "verify", "ca", "cert", "key")
_TLS_SCHEMES: Final = {"tcp": "tls"} | {
    name: f"{name}s" for name in ("http", "ws", "grpc", "smtp", "imap", "redis", "amqp", "mqtt")
}
_STORED_INTERVAL_S: Final = 60.0
_KINDS_NAMED_MAX: Final = 3
_URL_DOC: Final = (
    "what to probe, see [kinds](#kinds); user info in an http(s) or ws(s) URL is sent as a header; "
    "passwords in URLs are not shown"
)
_CONFIRM: Final = Section(
    Confirm,
    Key(
        PeersType(),
        "[which peers probe](placement.md): any so many, or the named ones",
        name="peers",
        unset="`all`",
    ),
    build=dict,
    reserved=("quorum",),
)
_COMMON: Final = Section(
    Service,
    Key(
        FLAG,
        "`false` pauses the service: it is not probed, its open incident is closed, and the "
        "`needs:` of other services ignore it",
        name="enabled",
        unset="`true`",
    ),
    Key(_CONFIRM, name="confirm"),
    Key(Section(Recover, build=dict), name="recover"),
    SERVICE_KEYS["needs"],
).keys

DEFAULTS: Final = Section(
    None,
    replace(
        _COMMON["alert"],
        doc="channels or escalations to notify when the service names none and no route matches",
        unset="the first channel",
    ),
    *(_COMMON[name] for name in ("severity", *_PROBED_ONLY)),
)

_COMMON_NAMES: Final = frozenset(("url", "expect", "warn", *_RESERVED_KEYS, *_COMMON, *SERVICE_KEYS))


class ValidService(Struct, frozen=True):
    """Replaces an entry of the content that has already been validated."""

    values: Keys


class ServiceReader:
    """Reads each entry of `services:` once. What an entry means depends on its expanded content alone."""

    def __init__(self) -> None:
        self._valid: dict[bytes, ValidService] = {}
        self._digests: dict[str, tuple[object, bytes]] = {}
        """The last content of each service, with its digest. The same object needs no new digest."""

    def read(
        self, content: dict[str, Any], *, invalid_max: float = inf, remember: bool = True
    ) -> dict[str, Any]:
        """The content of a file with a ValidService for each valid entry. The last file is remembered.

        The entries after `invalid_max` invalid ones are left out: hints take long, and nobody reads so many.
        """
        if not isinstance(content.get("services"), dict):
            return content
        services, valid, invalid = {}, dict[bytes, ValidService](), 0
        service_type, digests = ServiceType(known={}), {}
        for name, entry in content["services"].items():
            if invalid >= invalid_max:
                break
            last = self._digests.get(name)
            _, key = digests[name] = last if last and last[0] is entry else (entry, digest(entry))
            known = self._valid.get(key) or valid.get(key)
            if known is None and (values := service_type.read(entry, (), [])):
                known = ValidService(values)
            if known is None:
                services[name] = entry
                invalid += 1
            else:
                services[name] = valid[key] = known
        if remember:
            self._valid, self._digests = valid, digests
        return content | {"services": services}


def digest(content: object) -> bytes:
    """Identifies dicts, lists and text, including their order."""
    return hashlib.sha256(repr(content).encode()).digest()


class ServiceType(Type):
    """A service of any kind. Its value is the arguments of a Service, as far as the entry gives them."""

    label = "URL or mapping"

    def __init__(self, known: KnownValues | None = None) -> None:
        self._known = known

    def parse(self, content: object, path: KeyPath, faults: list[Fault]) -> Any:
        """Reads the entry as the kind that its URL or selecting key names."""
        if isinstance(content, ValidService):
            return content.values
        given = {"url": content} if isinstance(content, str) else content
        if not isinstance(given, dict):
            raise InvalidValue("a service must be a URL or a mapping", "write `name: https://...`")
        try:
            form = _select(given)
        except InvalidValue as error:
            faults.append(Fault((*path, "url") if "url" in given else path, error))
            return None
        return form.parse(given, path, faults, self._known)

    def is_public(self, path: Sequence[str]) -> bool:
        """The kind itself may be wrong, so the key must be public in every kind that has it."""
        key = path[0] if path else "url"
        if key not in self._forms_by_key:
            having = [form for form in loaded_forms() if key in form.keys]
            return bool(having) and all(form.is_public(path) for form in having)
        if len(path) <= 1:
            return key in self._public_keys
        return all(form.is_public(path) for form in self._forms_by_key[key])

    @cached_property
    def _forms_by_key(self) -> dict[str, list[Form]]:
        found: dict[str, list[Form]] = {}
        for form in forms():
            for key in form.keys:
                found.setdefault(key, []).append(form)
        return found

    @cached_property
    def _public_keys(self) -> set[str]:
        return {
            key for key, having in self._forms_by_key.items() if all(one.is_public([key]) for one in having)
        }

    def json_schema(self) -> JsonSchema:
        """Any form of any kind that is built in or loaded."""
        return {"anyOf": [form.json_schema() for form in (*forms(), *loaded_forms())]}


class Form(Section):
    """The keys of a service of one kind, selected either by `url` or by the kind's own key."""

    project = "watchtower-ha"

    def __init__(self, kind: ProbeKind, selector: str) -> None:
        self.kind, self.selector = kind, selector
        is_url = selector == "url"
        own = (
            {}
            if is_url and kind.selector and not kind.url_takes_keys
            else Section(kind.target, *kind.keys, *([BEFORE] if kind.target is HttpTarget else [])).keys
        )
        self._target_fields = [key.field for key in own.values()]
        schemes = any_case(kind.schemes + kind.driver_schemes, then=":")
        url = Key(Value(kind.parse_url or str, "URL", schemes), _URL_DOC)
        target = replace(
            url if is_url else kind.selector or url, name=selector, field="target", required=True
        )
        # The list of allowed keys in an error is cut short, so the keys that every service has come last.
        base = kind.target.__bases__[0]
        inherited = Section(base).keys if issubclass(base, Target) else {}
        keys = [*(own[name] for name in own if name in inherited), target]
        keys += (own[name] for name in own if name not in inherited)
        if kind.probe:
            conditions = condition_list(kind.name)
            keys += [
                Key(
                    conditions,
                    "when one fails, the probe is *down*",
                    name="expect",
                    unset="see [kinds](#kinds)",
                ),
                Key(conditions, "when one fails, the probe is *degraded*", name="warn"),
            ]
        keys += (
            key
            for name, key in (DEFAULTS.keys | _COMMON | SERVICE_KEYS).items()
            if kind.probe or name not in _PROBED_ONLY
        )
        super().__init__(None, *keys, short="url" if is_url else "", reserved=_RESERVED_KEYS)

    def parse(
        self, content: object, path: KeyPath, faults: list[Fault], known: KnownValues | None = None
    ) -> dict[str, Any]:
        """The common values, and `target` with the keys of the kind applied."""
        before = len(faults)
        if self.kind.requires and find_spec(self.kind.requires[1]) is None:
            extra, module = self.kind.requires
            what = f"{self.kind.name} services need the package `{module}`, which is not installed here"
            fix = f"pip install '{self.project}[{extra}]', for the user that runs the peer"
            faults.append(Fault((*path, self.selector), InvalidValue(what, fix)))
        values = super().parse(content, path, faults, known)
        if len(faults) == before:
            keys = {name: values.pop(name) for name in self._target_fields if name in values}
            for name, what, fix in values["target"].conflicts(keys):
                faults.append(Fault((*path, *name.split(".", 1)), InvalidValue(what, fix), at_key=True))
            values["target"] = values["target"].with_keys(keys)
        return values

    def unknown(self, name: str) -> InvalidValue:
        """Names the kinds that have this key, if there are any."""
        kind = self.kind
        owners = list(dict.fromkeys(form.kind.name for form in forms() if name in form.keys))
        if kind.name in owners:
            what = f"`{name}` cannot be used with {kind.article} {kind.name}: URL"
            return InvalidValue(what, f"write {{{kind.name}: ..., {name}: ...}} instead")
        if owners:
            which = "all other" if len(owners) == len(kinds.REGISTRY) - 1 else ", ".join(owners)
            what = f"`{name}` belongs to {which} services, but this one is {kind.name}"
            return InvalidValue(what, self._instead_of(name))
        error = super().unknown(name)
        if kinds.is_built_in(kind.name) and INSTALLED.has(kind.name):
            return InvalidValue(
                f"{error.what}; the built-in kind {kind.name} hides that of a package", error.fix
            )
        return _exclusion([self.selector, name]) if name != kind.name and INSTALLED.has(name) else error

    def _instead_of(self, name: str) -> str:
        """What does here what `name` does for another kind. Only removing it would probe something else."""
        if other := next((one for one in _COUNTERPARTS.get(name, ()) if one in self.keys), None):
            return f"use `{other}` here"
        if name == "server_name" and "address" in self.keys:
            return "write that name in the URL, and the host to connect to in `address`"
        if name == "address" and "server_name" in self.keys:
            return "write that address in the URL, and the name in `server_name`"
        if name in _OF_TLS and (scheme := _TLS_SCHEMES.get(self.kind.name)):
            return f"for TLS, write {scheme}://"
        return "choose such a kind; or remove the key, and the probe does without it"


class PackageForm(Form):
    """The form of a kind from another package, whose bugs become errors of the service."""

    def __init__(self, kind: ProbeKind, selector: str) -> None:
        super().__init__(kind, selector)
        self._entry = INSTALLED.entry(kind.name)
        self.project = self._entry.project

    def parse(
        self, content: object, path: KeyPath, faults: list[Fault], known: KnownValues | None = None
    ) -> dict[str, Any]:
        """As in Form."""
        before = len(faults)
        try:
            values = super().parse(content, path, faults, known)
            if len(faults) == before:
                check_target(values["target"], self.kind)
        except InvalidValue:
            raise
        except (Exception, SystemExit) as error:  # noqa: BLE001 - a bug of the package
            raise self._entry.error(f"cannot read this service: {described(error)}") from None
        return values


_form = cache(Form)


def forms() -> Iterator[Form]:
    """Every form of every built-in kind."""
    for kind in kinds.every():
        yield from (_form(kind, selector) for selector in _selectors(kind))


def _selectors(kind: ProbeKind) -> Iterator[str]:
    if kind.schemes:
        yield "url"
    if kind.selector:
        yield kind.name


def loaded_forms() -> Iterator[Form]:
    """The forms of the kinds from other packages that are in use. This imports none."""
    for name in sorted(INSTALLED.loaded):
        with suppress(InvalidValue):
            yield from package_forms(name).values()


def package_forms(name: str) -> dict[str, Form]:
    """Import a kind from another package, and return its forms by selector. Raises InvalidValue."""
    if kinds.is_built_in(name):
        raise INSTALLED.entry(name).error("has the name of a built-in kind")
    if name in _COMMON_NAMES:
        raise INSTALLED.entry(name).error("has the name of a key that every service has")
    return _package_forms(INSTALLED.load(name))


@cache
def _package_forms(kind: ProbeKind) -> dict[str, Form]:
    entry = INSTALLED.entry(kind.name)
    try:
        found: dict[str, Form] = {selector: PackageForm(kind, selector) for selector in _selectors(kind)}
        for form in found.values():
            form.json_schema()
        clash = next(_clashes(kind, found), "")
    except Exception as error:  # noqa: BLE001 - a bug of the package
        raise entry.error(f"has invalid keys: {described(error)}") from None
    if clash:
        raise entry.error(clash)
    return found


def _clashes(kind: ProbeKind, own_forms: Mapping[str, Form]) -> Iterator[str]:
    """What a kind from another package must not share with the built-in kinds."""
    for name in Section(kind.target, *kind.keys).keys:
        if name in _COMMON_NAMES:
            yield f"has the key `{name}`, which every service has"
        if name == kind.name or (name in kinds.REGISTRY and kinds.get(name).selector):
            yield f"has the key `{name}`, which selects a kind"
    # Masking goes by the name of a key, also on a peer that lacks the package.
    shown = {name for form in forms() for name in form.keys if form.is_public([name])}
    hidden = {name for form in forms() for name in form.keys if not form.is_public([name])}
    for form in own_forms.values():
        for name in form.keys:
            if name in shown - hidden and not form.is_public([name]):
                yield f"has the secret key `{name}`, which is not secret in a built-in kind"
    yield from (f"has the built-in scheme {one}" for one in kind.schemes if kinds.by_scheme(one))


def _select(given: Mapping[str, Any]) -> Form:
    selectors = [
        name
        for name in ("url", *kinds.REGISTRY)
        if name in given and (name == "url" or kinds.get(name).selector)
    ]
    if len(selectors) > 1:
        raise _exclusion(selectors)
    if not selectors:
        if form := _select_package(given):
            return form
        _explain_missing_selector(given)
    elif selectors != ["url"]:
        return _form(kinds.get(selectors[0]), selectors[0])
    url = given.get("url")
    kind = kind_of_url(url) if isinstance(url, str) else kinds.get("http")
    return _form(kind, "url") if kinds.is_built_in(kind.name) else package_forms(kind.name)["url"]


def import_kind(keys: Sequence[str], scheme: str) -> None:
    """Import the package that the scheme of a service selects, or else one of its keys, if any."""
    with suppress(InvalidValue):
        if scheme:
            kind_of_url(f"{scheme}://")
        elif not any(name in kinds.REGISTRY and kinds.get(name).selector for name in keys):
            _select_package(dict.fromkeys(keys))


def _exclusion(selectors: Sequence[str]) -> InvalidValue:
    return InvalidValue(
        f"`{'` and `'.join(selectors)}` exclude each other", "keep one, and make the other a separate service"
    )


def _select_package(given: Mapping[str, Any]) -> Form | None:
    """The form that a key selects. The name of another package may be just one of its keys."""
    errors, fitting = [], []
    for name in filter(INSTALLED.has, sorted(given, key=_COMMON_NAMES.__contains__)):
        try:
            form = package_forms(name).get(name)
        except InvalidValue as error:
            errors.append(error)
            continue
        if form and given.keys() <= form.keys.keys():
            return form
        fitting += [form] if form else []
    if errors and not fitting:
        raise errors[0]
    return next(iter(fitting), None)


def _explain_missing_selector(given: Mapping[str, Any]) -> None:
    """Raises InvalidValue, unless a selector is misspelled: that is better reported as an unknown key."""
    examples = {"url": "url: https://..."} | {
        kind.name: kind.syntax[0] for kind in kinds.every() if kind.selector
    }
    if name := next((name for name in given if SYNONYMS.get(name) in examples), None):
        raise InvalidValue(f"`{name}` is called `{SYNONYMS[name]}` here", f"write `{SYNONYMS[name]}:`")
    _reject_unknown_kind(given, examples)
    if any(suggestion(name, examples).startswith("did") for name in given):
        return
    *others, last = examples.values()
    raise InvalidValue("the service has nothing to probe", f"add `{'`, `'.join(others)}` or `{last}`")


def _reject_unknown_kind(given: Mapping[str, Any], selectors: Collection[str]) -> None:
    """Raises InvalidValue if a key may select a kind whose package is missing. Any of several may."""
    known = {name for form in forms() for name in form.keys}
    unknown = [name for name in given if name not in known and KIND_NAME.fullmatch(name)]
    hints = [hint for name in unknown if (hint := suggestion(name, selectors)).startswith("did")]
    if unknown and not any("`url`" in hint for hint in hints):
        what = f"no kind `{'` or `'.join(unknown[:_KINDS_NAMED_MAX])}` is built in or installed"
        fix = f"{hints[0]} If not, install its package" if hints else "install its package, or add `url:`"
        raise InvalidValue(what, fix)


def kind_of_url(url: str) -> ProbeKind:
    """The kind that the scheme selects. Raises InvalidValue."""
    if url.lower().startswith("heartbeat:"):
        raise InvalidValue("a heartbeat has no URL", "write {heartbeat: 1d, grace: 30m}")
    match = re.match(r"([A-Za-z][A-Za-z0-9+._-]*):(?=//|[^\d]|\w+[.:])", url)  # not host:port
    if match is None:
        raise InvalidValue(
            "a URL must start with a scheme", "write it like https://shop.example.com or tcp://host:port"
        )
    scheme = match[1].lower()
    if found := kinds.by_scheme(scheme):
        return found
    for name in INSTALLED.owners(scheme):
        if (
            form := package_forms(name).get("url")
        ) and scheme in form.kind.schemes + form.kind.driver_schemes:
            return form.kind
    known = [name for kind in kinds.every() for name in kind.schemes or (kind.name,)]
    meant = next((kind.name for kind in kinds.every() if scheme in kind.mistaken_schemes), scheme)
    what = "unsupported URL scheme: it is neither built in nor from an installed package"
    raise InvalidValue(what, suggestion(meant, (*known, *INSTALLED.names())))


class ServiceBuilder:
    """Builds the services of a file, and remembers those of the last one.

    Invariant: a Service depends on nothing but its name and the arguments of `build`.
    """

    def __init__(self) -> None:
        self._shared: object = None
        self._built: dict[str, tuple[Keys, Service]] = {}

    def build(
        self,
        entries: Mapping[str, Keys],
        needs: Mapping[str, tuple[Need, ...]],
        defaults: Keys,
        cluster: ClusterSettings,
        dns: DnsSettings,
    ) -> dict[str, Service]:
        """The Service of each entry. `needs` has those that are not paused."""

        def new(name: str, entry: Keys) -> Service:
            if name not in needs:
                return build_service(name, entry, defaults, ())
            service = build_service(name, entry, defaults, cluster.voter_names)
            return replace(dns.applied_to(placed(service, entry, defaults, cluster)), needs=needs[name])

        known = self._built if self._shared == (defaults, cluster, dns) else {}
        built = {}
        for name, entry in entries.items():
            last = known.get(name)
            if last and last[0] is entry and last[1].needs == needs.get(name, ()):
                built[name] = last
            else:
                built[name] = entry, new(name, entry)
        self._shared, self._built = (defaults, cluster, dns), built
        return {name: service for name, (_, service) in built.items()}


def build_service(name: str, values: Keys, defaults: Keys, voters: tuple[str, ...]) -> Service:
    """The service with the `values` of its entry, and those of `defaults:` for the rest."""
    if isinstance(values["target"], HeartbeatTarget):
        defaults = {field: value for field, value in defaults.items() if field == "severity"}
    # `defaults.alert` is not inherited: it applies after the routes.
    fields = {**defaults, "alert": None, **values}
    for field in ("enabled", *PART_FIELDS):
        fields.pop(field, None)
    if "labels" in fields:
        # The record of a sync differs for each service, so as a label it would make each a team of its own.
        fields["labels"] = tuple(label for label in fields["labels"] if label[0] != KEYS_LABEL)
        # A sync implies this key, so stored revisions lack it.
        if SOURCE_LABEL in dict(fields["labels"]) and isinstance(target := fields["target"], HttpTarget):
            fields["target"] = replace(target, login_page=target.login_page or "unknown")
    for field, struct in (("confirm", Confirm), ("recover", Recover)):
        merged = defaults.get(field, {}) | values.get(field, {})
        merged.pop("peers", None)  # see placement.py
        fields[field] = struct(**merged)
    service = Service(name=name, voters=voters, **fields)
    if kinds.get(service.kind).stores_answers:
        service = replace(
            service, interval_s=min(service.interval_s, max(_STORED_INTERVAL_S, service.timeout_s))
        )
    if "timeout_s" in values:
        return service
    return replace(service, timeout_s=min(service.timeout_s, service.interval_s))
