"""Queries the peers about the configuration in force, or notes that a command reads only a file.

Nothing that the peers send is expanded, probed or run here.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final, TypeVar

import click
import msgspec

from watchtower.cli.client import Client, NoAnswerError, Peers, RefusedError, failure_text
from watchtower.cli.options import DEFAULT_CONFIG, is_typed
from watchtower.cli.output import note
from watchtower.core.rules.outline import Outline, key_hash
from watchtower.core.secret import Secret
from watchtower.core.settings import Settings
from watchtower.errors import ConfigError

_CONFIG: Final = "/api/v1/config"
_OUTLINE_TIMEOUT_S: Final = 2.0
_ANSWER_TIMEOUT_S: Final = 60.0
_T = TypeVar("_T")


class InForce:
    """One command's queries to the peers. When a method returns None, `why_not` holds the reason."""

    def __init__(self, client: Client, peers: Peers | None = None, *, ping_key: Secret | None = None) -> None:
        self._ping_key = ping_key
        self._client = client
        self._is_refused = False
        self._peers = peers or Peers(())
        self.why_not = "use --url to query a peer"

    @cached_property
    def outline(self) -> Outline | None:
        """The outline from the first peer that runs the configuration in force."""
        try:
            access = self._client.settings
            if not self._peers.urls and not self._client.names_peers:
                return None
            peers = self._peers if self._peers.urls else self._client.peers("admin", "write", "read")
        except (ConfigError, click.UsageError):
            if self._client.urls:
                raise
            self.why_not = "the peers cannot be queried with this file and token"
            return None
        found = self._converted(lambda: self._get_outline(peers), Outline)
        if found and access and found.cluster != access.cluster.name:
            self.why_not = f"the peer that answers belongs to cluster {found.cluster}"
            return None
        return found

    def unless_draft(self) -> Outline | None:
        """The outline, or None if the user has named a file or the peers run their local files."""
        if is_typed("urls") or self._client.file is None:
            return self.outline
        if is_typed("config_path"):
            return None
        if self.outline and not self.outline.revision:
            self.why_not = "each peer runs its own file (use --url to query one)"
            return None
        return self.outline

    def answer(self, path: str, kind: type[_T], body: object = None) -> _T | None:
        """Query the peer that sent the outline. Raises ConfigError if the request is invalid."""
        found = self._converted(lambda: self._ask(f"{_CONFIG}/{path}", body), kind)
        if found is not None:
            self.note_source(". Use --config FILE to examine a file")
        return found

    def beside_file(self, path: str, kind: type[_T], body: object) -> _T | None:
        """Like `answer`, for what a file cannot know. None if the user has named the file."""
        if is_typed("config_path") or not self.outline:
            return None
        try:
            return self._converted(lambda: self._ask(f"{_CONFIG}/{path}", body), kind)
        except ConfigError:  # the file has something that the peers do not know yet
            return None

    def read(self, path: str, kind: type[_T]) -> _T | None:
        """GET any path of the API from the peer that sent the outline."""
        return self._converted(lambda: self._ask(path, None), kind)

    def file_instead(self) -> Path:
        """The file to read if no peer has answered. Raises ConfigError if the user meant only the peers."""
        if self._client.urls and (is_typed("urls") or self._client.file is None):
            raise ConfigError(self.why_not)
        return self._client.file or Path(DEFAULT_CONFIG)

    def note_source(self, hint: str = "") -> None:
        """Say whose configuration the output is about."""
        if outline := self.outline:
            what = f"revision {outline.revision}" if outline.revision else "the file"
            caveat = "" if outline.quorum else "; it has no majority, so there may be a newer revision"
            note(f"using {what} on peer {outline.peer}{caveat}{hint}")

    def local_experiments(self) -> Settings | None:
        """The local settings, the only ones whose actions are run. Prints a note if the peers' differ."""
        local = self._client.file_settings
        if local and self.outline and self.outline.config_hash != local.config_hash:
            other = f"revision {self.outline.revision}" if self.outline.revision else "a different file"
            note(f"experiments are read only from the file on this machine, but the peers run {other}")
        elif local and self._is_refused:  # without any answer, the command itself fails
            note(f"experiments are read only from the file on this machine; {self.why_not}")
        return local

    def timezone(self) -> str:
        """`alerting.timezone`, for times that name no zone."""
        if self.outline:
            return self.outline.timezone
        access = self._client.settings
        zone = access.alerting.timezone if access else "UTC"
        origin = ", as in the local file" if access else ""
        note(f"a time without a zone is in {zone}{origin}; {self.why_not}")
        return zone

    def _get_outline(self, peers: Peers) -> object:
        key = self._ping_key
        path = f"{_CONFIG}/outline" + (f"?ping_key_sha256={key_hash(key)}" if key else "")
        self._peers = peers
        try:
            return peers.get(path, timeout_s=_OUTLINE_TIMEOUT_S)
        except RefusedError as error:
            if error.status == 401:  # an outdated file has a revoked token, but reading may need none
                self._peers = self._client.reader
                with suppress(NoAnswerError):
                    return self._peers.get(path, timeout_s=_OUTLINE_TIMEOUT_S)
            raise

    def _ask(self, path: str, body: object) -> object:
        if body is None:
            return self._peers.only(self._peers.urls[0]).get(path, timeout_s=_ANSWER_TIMEOUT_S)
        try:
            return self._peers.post(path, body, timeout_s=_ANSWER_TIMEOUT_S)
        except RefusedError as error:
            if error.status == 400:
                raise ConfigError(str(error)) from None
            raise

    def _converted(self, ask: Callable[[], object], kind: type[_T]) -> _T | None:
        try:
            return msgspec.convert(ask(), kind)
        except NoAnswerError as error:
            status = error.status if isinstance(error, RefusedError) else 0
            self.why_not, self._is_refused = failure_text(error), bool(status)
            if status in (401, 403):
                self.why_not = f"the peers require a different token in --token or WATCHTOWER_TOKEN ({error})"
        except msgspec.ValidationError:
            self.why_not = "the peer's response has an unexpected format"
        return None
