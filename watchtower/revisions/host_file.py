"""Validates a configuration on this host, and determines what a peer starts with.

`check`, a start, a reload, a revision, `restore` and `rescue` all use `HostFile`, so they find the same
errors. They differ only in whether they refuse those of config/tolerated.py.
"""

from __future__ import annotations

import logging
import threading
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.cluster.storage.folder import located
from watchtower.cluster.storage.revisions import Current, TextStore
from watchtower.config.access import load_rules, read_tokens, token_names
from watchtower.config.document import Parse, TreeCache
from watchtower.config.loader import Loader
from watchtower.config.sources import FILE_BYTES_MAX, Source
from watchtower.core.formatting import clean, listed
from watchtower.core.keys import Fault, InvalidValue
from watchtower.core.records.revisions import LACKS_MAX
from watchtower.core.rules.access import AccessRules, recalled, under_rules
from watchtower.core.rules.file_tokens import FileTokens
from watchtower.core.settings import HistorySettings, Settings, Token
from watchtower.errors import ConfigError, DeliveryError
from watchtower.notify import channels
from watchtower.probes.permissions import check_permissions
from watchtower.revisions.flatten import flatten_files, with_pulled_secrets

log = logging.getLogger(__name__)

_LOADED_KEPT: Final = 3
"""Keep three versions, because after a refused reload an older one still runs."""
_NAMES_MAX: Final = 10
_NO_SERVICES: Final = "services: {}\n"

Stored = tuple[Current, Callable[[str], bytes | None]]
"""What a peer ran last, and how to get a text by its hash."""


class Start(Struct, frozen=True, kw_only=True):
    """What a peer starts with. `text` is None for the local file; `trouble` as in RunningRevision.

    `rules` are the access rules of a revision that the peer cannot run. `settings` already includes them.
    """

    settings: Settings
    current: Current = Current()
    text: str | None = None
    trouble: str = ""
    rules: AccessRules | None = None


def _in_data_folder(local: Settings) -> Stored:
    store = TextStore(local)
    return store.current(), store.read


class HostFile:
    """This host's configuration file and environment. Every method blocks, and raises ConfigError.

    Without `is_peer` the first peer will do if none is named. Without `will_probe` the permissions of this
    process do not matter.
    """

    def __init__(
        self,
        *,
        path: Path,
        peer: str | None,
        environ: Mapping[str, str],
        keep_history: bool = True,
        listen: tuple[str, int] | None = None,
        is_peer: bool = True,
        will_probe: bool = True,
    ) -> None:
        self.path = path
        self.parse: Parse = TreeCache().parse
        self._environ = environ
        self._keep_history = keep_history
        self._listen = listen
        self._will_probe = will_probe
        self._loader = Loader(
            path, peer=peer, environ=environ, is_peer=is_peer, parse=self.parse, inspect=_unusable_channels
        )
        self._loading = threading.Lock()
        self._loaded: dict[str, tuple[Source, ...]] = {}
        self._flattened = lru_cache(maxsize=1)(self._flatten)
        self._changing_tokens = threading.Lock()
        self.tokens = FileTokens()

    def validate(
        self, text: str | None, *, is_in_force: bool = False, running: Settings | None = None
    ) -> Settings:
        """The settings of a revision's text on this host, or with None those of the local file.

        In a text that is in force, the errors that can be tolerated become `Settings.errors`. An empty or
        unreadable secret file keeps the value that it has in `running`. A new revision may keep the errors
        of `running`.
        """
        kept = running.secret_files() if running else None
        errors = running.errors if running and text is not None else ()
        try:
            with self._loading:
                self._loader.ended_tokens = self.tokens.ended_names
                loaded, files = self._loader.load(
                    text, is_in_force=is_in_force, running=kept, running_errors=errors
                )
        except ConfigError:
            raise
        except Exception as error:  # noqa: BLE001 - a text that trips a bug is refused like any other
            # Omit the message of the exception, which may quote a secret that no filter knows yet.
            where = traceback.extract_tb(error.__traceback__)[-1]
            raise ConfigError(
                f"internal error while reading the configuration: {type(error).__name__} in "
                f"{Path(where.filename).name}, line {where.lineno}"
            ) from None
        if self._will_probe:
            check_permissions(loaded)
        if text is None:
            self._loaded.pop(loaded.config_hash, None)
            self._loaded[loaded.config_hash] = _texts(files)
            for old in list(self._loaded)[:-_LOADED_KEPT]:
                self._loaded.pop(old, None)
        return loaded

    def load(
        self, text: str | None, *, is_in_force: bool = False, running: Settings | None = None
    ) -> Settings:
        """Like `validate`, with the data folder of this peer, and without its ended tokens."""
        self.note_added_tokens()
        loaded = located(self.validate(text, is_in_force=is_in_force, running=running), self.path)
        loaded = self.without_ended_tokens(loaded)
        if self._listen:
            host, port = self._listen
            loaded = replace(loaded, http=replace(loaded.http, listen_host=host, listen_port=port))
        return loaded if self._keep_history else replace(loaded, history=HistorySettings(is_on=False))

    def reload(self, text: str | None, running: Settings) -> Settings:
        """As `load`. An error that the peer has started with does not block other changes of its file."""
        new = self.load(text, is_in_force=True)
        # An unreadable file has refused the reload by now, but an empty password is valid.
        if not all(value.removeprefix("\ufeff").strip() for value in new.secret_files().values()):
            new = self.load(text, is_in_force=True, running=running)
        return new if text is not None or set(new.errors) <= set(running.errors) else self.load(None)

    def note_added_tokens(self) -> None:
        """Remember the tokens that the file has now, so that their removal is noticed. Never raises."""
        with self._changing_tokens:
            self.tokens = self.tokens.with_added(self._tokens_in(self._main_text()) or ())

    def end_removed_tokens(self) -> None:
        """End the tokens that have left the file, even if it has errors. Never raises."""
        with self._changing_tokens:
            if (tokens := self._tokens_in(text := self._main_text())) is not None:
                unreadable = token_names(text) - {one.name for one in tokens}
                self.tokens = self.tokens.after_reload(tokens, unreadable)

    def without_ended_tokens(self, settings: Settings) -> Settings:
        """`settings` with what the file has left of their tokens. Does not block."""
        tokens = self.tokens.limited(settings.http.tokens)
        if tokens == settings.http.tokens:
            return settings
        names = listed([one.name for one in settings.http.tokens if one not in tokens], _NAMES_MAX)
        caution = f"tokens that are ended or restricted on this peer, as in {self.path}: {names}"
        cautions = (*settings.cautions, caution)
        return replace(settings, http=replace(settings.http, tokens=tokens), cautions=cautions)

    def _main_text(self) -> str:
        with suppress(OSError), self.path.open("rb") as file:  # loading it reports that
            return file.read(FILE_BYTES_MAX).decode(errors="replace")
        return ""

    def _tokens_in(self, text: str) -> tuple[Token, ...] | None:
        return read_tokens(text, self.path.parent, self._environ)

    def _recall_tokens(self, current: Current, read: Callable[[str], bytes | None]) -> None:
        """The file may have been edited while the peer was stopped."""
        self.tokens = current.file_tokens
        # An earlier release has stored only a copy of the file.
        if self.tokens == FileTokens() and current.local_hash and (copy := read(current.local_hash)):
            self.tokens = self.tokens.with_added(self._tokens_in(copy.decode()) or ())
        self.end_removed_tokens()

    def local_keys(self) -> Settings:
        """Settings in which only the keys that a revision cannot change are those of the file."""
        with suppress(ConfigError):
            return self.load(_NO_SERVICES, is_in_force=True)
        return self.load(None)  # raises, with all errors of the file

    def text(self) -> str:
        """The local file with its includes."""
        return self._flattened(_texts(self._loader.files()))

    def text_as_loaded(self, settings: Settings | None = None) -> str:
        """The local file as it was when it gave `settings`, or was last loaded; else as it is now."""
        files = self._loaded.get(settings.config_hash if settings else ["", *self._loaded][-1])
        return self.text() if files is None else self._flattened(files)

    def _flatten(self, files: tuple[Source, ...]) -> str:
        return flatten_files(
            [replace(one, tree=self.parse(one.text, at)[0]) for at, one in enumerate(files)], self.parse
        )

    def rules(self, current: Current, text: str | None, instead: Settings) -> AccessRules:
        """The access rules of the latest revision in `current`. `text` is None if that is not at hand."""
        with suppress(ConfigError):
            if text is not None or not current.latest[1]:
                rules = load_rules(self.path, self._environ, text)
                return replace(rules, tokens=self.tokens.limited(rules.tokens))
        return recalled(instead.http, () if current.newer else current.token_hashes or ())

    def start(self, stored: Callable[[Settings], Stored] = _in_data_folder) -> Start:
        """The revision that this peer ran last, which needs no majority; else the local file.

        A peer that cannot run its revision any more still starts: the others may need it for their majority.
        """
        try:
            local = self.load(None, is_in_force=True)
        except ConfigError as error:
            # The error may be in a part that the revision replaces, such as a variable that is gone.
            with suppress(ConfigError):
                local = self.local_keys()
                start = self._start(local, *stored(local))
                if start.text is not None:
                    caution = f"{self.path} has an error that the revision overrides: {in_one_line(error)}"
                    cautions = (*start.settings.cautions, caution)
                    return replace(start, settings=replace(start.settings, cautions=cautions))
                if start.trouble:
                    log.warning("%s", start.trouble)
            raise
        return self._start(local, *stored(local))

    def _start(self, local: Settings, current: Current, read: Callable[[str], bytes | None]) -> Start:
        self._recall_tokens(current, read)
        start, why = Start(settings=local, current=current), ""
        if current.text_hash and (raw := read(current.text_hash)) is not None:
            try:
                start = replace(start, settings=self.load(raw.decode(), is_in_force=True), text=raw.decode())
            except ConfigError as error:
                why = in_one_line(error)
        elif current.text_hash:
            why = f"its text is missing or damaged in {TextStore(local).path}"
        if current.newer:
            why = "it could not run it before its restart either"
        if not why:
            return start
        number, text_hash = current.latest
        raw = read(text_hash)
        rules = self.rules(current, None if raw is None else raw.decode(), start.settings)
        settings = under_rules(start.settings, rules)
        return replace(start, settings=settings, trouble=cannot_run(number, why), rules=rules)


def _texts(files: Sequence[Source]) -> tuple[Source, ...]:
    return tuple(replace(one, tree=None) for one in with_pulled_secrets(files))


def _unusable_channels(settings: Settings) -> Iterator[Fault]:
    for name, channel in settings.channels.items():
        try:
            channels.validate(channel)
        except DeliveryError as error:
            yield Fault(("notify", name), InvalidValue(error.why, ""), at_key=True)


def in_one_line(error: ConfigError) -> str:
    """The first problem of a report, short enough for the ledger."""
    return clean(error.summary, LACKS_MAX)


def cannot_run(number: int, why: str) -> str:
    """The warning of a peer that cannot run the revision in force."""
    return f"this peer cannot run revision {number}: {why}"
