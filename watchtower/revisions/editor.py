"""Turns an admin's change into a plan or a revision. Texts are masked for display and parsed in threads."""

from __future__ import annotations

from asyncio import create_task, gather, to_thread
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from typing import Final

from msgspec.structs import replace

from watchtower.config.access import parse_short_sections
from watchtower.config.masking import PRINTED_MAX, InvalidConfig, parsed
from watchtower.config.placeholders import mask, unmask, without_cluster_secret
from watchtower.config.sources import normalized
from watchtower.core.commands import ProposeRevision
from watchtower.core.formatting import clean, joined, listed, plural, with_more
from watchtower.core.keys import path_text
from watchtower.core.ledger.revisions import proposal_refusal
from watchtower.core.model import Result, State
from watchtower.core.records.revisions import (
    LACKS_MAX,
    SHARES_MAX,
    SUMMARY_MAX,
    Handovers,
    Revision,
    Revisions,
    RevisionStage,
    Share,
    base_of,
    by_number,
    in_force,
    predecessor,
)
from watchtower.core.revisions import rerouting
from watchtower.core.revisions.editing import (
    CHANNELS,
    SERVICES,
    STATUS_PAGES,
    Alerts,
    ChangeBody,
    ChannelTest,
    Difference,
    FileComparison,
    FileOrigin,
    KindForm,
    Overwrite,
    Plan,
    ServiceDraft,
    ServiceEntry,
    ServiceKeys,
    SyncReport,
    SyncRequest,
    TextProblem,
    editor_secret,
)
from watchtower.core.settings import Channel, Settings
from watchtower.core.status import Snapshot
from watchtower.errors import ConfigError
from watchtower.notify import cautions
from watchtower.revisions import secret_files, sync
from watchtower.revisions.changes import Change, changes, ignored, is_same
from watchtower.revisions.channel_edits import (
    mail_url,
    pasted_url,
    shown_mail_fields,
    with_alerts,
    written_url,
)
from watchtower.revisions.checks import DryRun, RevisionChecks
from watchtower.revisions.comparison import compare
from watchtower.revisions.domains import unlisted_warnings
from watchtower.revisions.flatten import PULLED, with_running_secrets
from watchtower.revisions.overwrites import last_from_file, overwrites
from watchtower.revisions.proposals import Proposer
from watchtower.revisions.service_edits import (
    Content,
    dependents,
    edited,
    service_entry,
    with_entries,
    with_services,
    with_windows,
)
from watchtower.revisions.service_forms import channel_forms, kind_forms, page_forms
from watchtower.revisions.texts import MissingTextError, RevisionTexts

_SUMMARY_LINES: Final = 4
_SUMMARY_LINE_MAX: Final = 110
_UNCHANGED: Final = "no setting changed"
_REREAD: Final = f"{_UNCHANGED}; secret files were read again"
_KEPT: Final = f"the file in {PULLED} is empty or unreadable. The running value is kept"
_BEGINS_TO_OVERRIDE: Final = (
    "this makes a revision, which overrides the local files until `watchtower config use-files`. "
    "To read only the secret files again, reload each peer"
)
_WARNINGS_MAX: Final = 20
_OVERWRITES_MAX: Final = 5


class ConfigEditor:
    """Implements `Editor` of core/revisions/editing.py on a running peer."""

    def __init__(
        self,
        me: str,
        state: Callable[[], State],
        snapshot: Callable[[], Snapshot],
        *,
        texts: RevisionTexts,
        checks: RevisionChecks,
        proposer: Proposer,
        send_test: Callable[[Channel], Awaitable[ChannelTest]],
    ) -> None:
        self._me = me
        self._state = state
        self._snapshot = snapshot
        self._texts = texts
        self._checks = checks
        self._proposer = proposer
        self._send_test = send_test
        self._parse = texts.parse
        # A change is planned and then proposed, with the same texts.
        self._mask = lru_cache(maxsize=1)(partial(mask, parse=self._parse))
        self._unmask = lru_cache(maxsize=1)(partial(unmask, parse=self._parse))
        self._with_synced = lru_cache(maxsize=1)(partial(sync.with_synced, parse=self._parse))
        self._changes = lru_cache(maxsize=1)(partial(changes, parse=self._parse))

    async def text(self, revision: Revision | None = None) -> str:
        """The text of a revision; by default the current one."""
        return await to_thread(self._mask, await self._text(revision))

    async def difference(self, revision: Revision, since: Revision | None) -> Difference:
        """What a revision changes against another; by default against what it replaced."""
        warnings: list[str] = []
        new, to = await self._side(revision, warnings)
        earlier = since or predecessor(self._state().revisions, revision.number)
        was_local = earlier.is_release if earlier else revision.number == 1
        if since is None and not revision.is_release and (revision.local_hash or was_local):
            earlier = replace(revision, text_hash="")
        old, title = "", f"All of {to}"
        if earlier:
            with suppress(MissingTextError):
                old, name = await self._side(earlier, warnings)
                title = f"From {name} to {to}"
        if not old:
            warnings.append(
                f"The text to compare it with is no longer kept. The history says: {revision.summary}"
            )
        found = await to_thread(changes, old, new, self._parse, is_whole=True)
        return Difference(revision.number, title, tuple(one.text for one in found), tuple(warnings))

    async def compare(self, given: str, since: int) -> FileComparison:
        """How the text of a file differs from the one in force."""
        revision = in_force(self._state().revisions)
        current, local = await self._text(revision), await self._texts.loaded_text()
        found = await compare(given, current, self._texts.earlier(since), local=local, parse=self._parse)
        _, kept = await to_thread(with_running_secrets, given, current, self._parse)
        lost = {*kept, *(f"{key}.url" for key in kept)}  # a secret file that is gone is not an edit
        edits = tuple(one for one in found.edits if one not in lost)
        number, overridden = revision.number if revision else 0, await self._texts.overridden(given)
        return replace(found, edits=edits, overridden=overridden, peer=self._me, revision=number)

    async def plan(self, change: ChangeBody, by: str = "", file: FileOrigin | None = None) -> Plan:
        """Ask every peer whether it could run the change. Without a `file`, a text edits the one in force.

        A plan changes nothing. Its warnings begin with what would be lost.
        """
        revisions = self._state().revisions
        base = self._base(change)
        if refusal := self._refusal(change):
            return Plan(base=base, refusal=refusal)
        old = await self._current()
        try:
            given, kept = await self._new_text(change, old, file)
            new = await to_thread(_as_stored, given)
            settings, answers = await self._load_everywhere(None if change.release else new)
        except InvalidConfig as error:
            refusal = f"{self._me} cannot run it: {error.summary}"
            return Plan(base=base, error=str(error), problems=_problems(error), refusal=refusal)
        summary, refusal = summarize_answers(_lacks_by_peer(answers))
        local_keys = await to_thread(ignored, await self._texts.text(None), given)
        changed = await to_thread(self._changes, old, new)
        lines = _change_lines(changed, answers)
        runs_files = in_force(revisions) is None

        overwritten, unmarked = await self._overwrites(by, old, new, file)
        dropped = await self._dropped(change, old, new, file)
        refusal = refusal or _overwrite_refusal(overwritten, dropped, file)
        overwritten = _with_dropped(overwritten, dropped)
        kept_synced = await self._kept_synced(change, old, file)

        warnings = [*unmarked, *_dropped_warnings(dropped)]
        warnings += _undone_shares(revisions, change, changed)
        only_rereads_secrets = lines and not changed
        if file and file.name and runs_files and only_rereads_secrets:
            warnings.append(_BEGINS_TO_OVERRIDE)
        warnings += _secret_warnings(settings, answers, kept)
        warnings += _effects(answers, is_return=change.text is None)
        warnings += (f"{key} is not applied: each peer takes it from its local file" for key in local_keys)
        warnings += await to_thread(_channel_cautions, settings, changed)
        names = (one.path.removeprefix(f"{SERVICES}.") for one in changed)
        warnings += await unlisted_warnings(filter(None, map(settings.services.get, names)))

        is_needed = any((change.release, lines, runs_files, _is_needed_by_a_peer(answers)))
        if not is_needed:
            is_pulled = file is not None and file.pulled == base
            is_needed = not await to_thread(is_same, old, new, self._parse, with_comments=not is_pulled)
        has_new_edits = False
        if file and not is_needed and base not in (file.pulled, file.applied):  # the command remembers those
            has_new_edits = await self._has_new_edits(file, by, old, kept_synced)
        plan = Plan(
            base=base,
            changes=lines,
            overwrites=overwritten,
            may_overwrite=bool(overwritten or unmarked),
            kept_synced=len(kept_synced),
            warnings=tuple(warnings),
            refusal=refusal,
            summary=summary,
            is_needed=is_needed,
            has_new_edits=has_new_edits,
        )
        return await to_thread(_with_recipients, plan, self._latest(), settings)

    async def propose(
        self, change: ChangeBody, by: str, *, file: FileOrigin | None = None, shares: tuple[Share, ...] = ()
    ) -> Revision:
        """Begin a revision, which the peers then accept or refuse."""
        # Check before any await: the caller was authorized under the current revision, not a later one.
        if refusal := self._refusal(change):
            raise ConfigError(refusal)
        base, old = self._base(change), await self._current()
        given, _ = await self._new_text(change, old, file)
        new = await to_thread(_as_stored, given)
        settings, snap = await self._load(None if change.release else new), self._latest()
        if file and not file.may_overwrite:
            overwritten, _ = await self._overwrites(by, old, new, file)
            if refusal := _overwrite_refusal(overwritten, await self._dropped(change, old, new, file), file):
                raise ConfigError(refusal)
        local = new if change.release else None
        if in_force(snap.state.revisions) is None:
            local = await to_thread(_as_stored, old)
        return await self._proposer.propose(
            None if change.release else new,
            base=base,
            by=by,
            summary=_summary(change, await to_thread(self._changes, old, new))
            or (_REREAD if settings.secret_files() else _UNCHANGED),
            local=local,
            file=file.name if file else None,
            shares=shares,
            handovers=await to_thread(_handovers, snap, settings),
        )

    async def entry(self, name: str, section: str = SERVICES) -> ServiceEntry | None:
        """The keys of an entry in the current text; None if there is none."""
        return await self._entry(await self._text(), name, section)

    async def forms(self, section: str, picked: str = "") -> tuple[KindForm, ...]:
        """The keys of every kind of entry in a section. That of another package is imported if `picked`."""
        if section != SERVICES:
            return channel_forms() if section == CHANNELS else page_forms()
        return await to_thread(kind_forms, await self._text(), self._parse, picked)

    async def dependents(self, name: str, after: ServiceDraft | None = None) -> list[str]:
        """The services and components, paused or not, whose entries say that they need this one."""
        return await to_thread(dependents, after.text if after else await self._text(), name, self._parse)

    async def with_service(
        self, name: str, keys: ServiceKeys | None, after: ServiceDraft | None = None
    ) -> ServiceDraft:
        """The current text, or that `after` a draft, with these keys set or for None without the service."""
        old = after.text if after else await self._text()
        draft = await self._draft(old, await to_thread(with_services, old, {name: keys}, self._parse))
        return replace(draft, entry=await self._entry(draft.text, name))

    async def with_services(self, edits: Mapping[str, ServiceKeys | None]) -> ServiceDraft:
        """Like `with_service`, for several at once."""
        old = await self._text()
        return await self._draft(old, await to_thread(with_services, old, edits, self._parse))

    async def with_source(self, request: SyncRequest) -> tuple[ServiceDraft, SyncReport]:
        """The current text, in which a source has these services."""
        old = await self._text()
        text, report = await to_thread(sync.synced, old, request, self._parse)
        draft = await self._draft(old, text)
        try:
            if any(not line.startswith("+") for line in draft.changes):
                await self._load(draft.text)
        except InvalidConfig as error:
            # A route or a page may name what is changed or pruned. New services must not wait for that.
            text, report = await to_thread(sync.synced, old, request, self._parse, clean(error.summary))
            draft = await self._draft(old, text)
        return draft, report

    async def with_channel(self, name: str, keys: ServiceKeys | None, alerts: Alerts | None) -> str:
        """The current text with these keys set and these alerts sent there, or without the channel."""
        settings = self._snapshot().settings

        def edit(content: Content) -> Content:
            content = with_entries(content, CHANNELS, {name: keys})
            return with_alerts(content, name, alerts, settings) if alerts else content

        return await self._edited(edit)

    async def with_page(self, name: str, keys: ServiceKeys | None) -> str:
        """The current text with these keys set, or for None without the status page."""
        edit = partial(with_entries, section=STATUS_PAGES, edits={name: keys})
        return await self._edited(edit)

    async def with_timezone(self, name: str) -> str:
        """The current text with this `alerting.timezone`."""
        return await self._edited(
            lambda content: content | {"alerting": (content.get("alerting") or {}) | {"timezone": name}}
        )

    async def with_windows(self, index: int | None, entries: list[ServiceKeys]) -> ServiceDraft:
        """The current text with new maintenance windows, or with these changes of the one at `index`."""
        text = await self._edited(partial(with_windows, index=index, entries=entries))
        return await self._draft(await self._text(), text)

    async def mail_fields(self, name: str) -> dict[str, str]:
        """The mail server and addresses of a channel, if it was made of such fields."""
        return shown_mail_fields(await to_thread(written_url, await self._text(), name, self._parse))

    async def channel_url(self, name: str, changed: Mapping[str, str]) -> str:
        """The URL, not masked, for a pasted `url` or for changed fields of a mail channel."""
        if "url" in changed:
            return await to_thread(pasted_url, changed["url"])
        return mail_url(await to_thread(written_url, await self._text(), name, self._parse), changed)

    async def try_channel(self, text: str, name: str) -> ChannelTest:
        """Send a test message from this peer, if it could run `text`."""
        settings = await self._load(await to_thread(self._unmask, text, await self._current()))
        return await self._send_test(settings.channels[name])

    async def warnings_about(self, name: str) -> tuple[str, ...]:
        """Why a service that is in force cannot be checked, where that shows without a probe."""
        service = self._snapshot().settings.services.get(name)
        return await unlisted_warnings([service] if service else [])

    async def try_service(self, text: str, name: str) -> dict[str, Result | str]:
        """One probe from each peer, or why there is none."""
        return await self._checks.try_service(
            await to_thread(self._unmask, text, await self._current()), name
        )

    async def _overwrites(
        self, by: str, old: str, new: str, file: FileOrigin | None
    ) -> tuple[tuple[Overwrite, ...], tuple[str, ...]]:
        if file is None:
            return (), ()
        revisions, read = self._state().revisions, self._texts.text
        return await overwrites(
            revisions,
            by,
            old,
            new,
            file=file.name,
            pulled=file.pulled,
            applied=file.applied,
            read=read,
            parse=self._parse,
        )

    async def _kept_synced(self, change: ChangeBody, old: str, file: FileOrigin | None) -> dict[str, str]:
        if file is None or change.text is None or not change.keep_synced:
            return {}
        return await to_thread(sync.dropped, old, normalized(change.text), self._parse)

    async def _has_new_edits(
        self, file: FileOrigin, by: str, text: str, kept_synced: Collection[str]
    ) -> bool:
        """Whether a file that equals the `text` in force has taken over edits since it was last applied."""
        with suppress(MissingTextError):
            if last := last_from_file(self._state().revisions, file.name, by):
                before = await self._texts.text(last)
                since = await to_thread(changes, before, text, self._parse)
                pruned = await to_thread(sync.dropped, before, text, self._parse)
                return any(one.path not in kept_synced and one.path not in pruned for one in since)
        return True

    async def _dropped(
        self, change: ChangeBody, old: str, new: str, file: FileOrigin | None
    ) -> dict[str, str]:
        """The synced services that a change removes unseen. Whoever edits the text in force has seen them."""
        if change.text is not None and file is None:
            return {}
        return await to_thread(sync.dropped, old, new, self._parse)

    async def _draft(self, old: str, text: str) -> ServiceDraft:
        try:
            new = await to_thread(self._unmask, text, old)
        except InvalidConfig:  # the plan and the proposal report where the placeholder is wrong
            new = text
        changed = await to_thread(self._changes, old, new)
        return ServiceDraft(new, None, tuple(one.text for one in changed))

    async def _entry(self, text: str, name: str, section: str = SERVICES) -> ServiceEntry | None:
        secret = editor_secret(self._snapshot().settings)
        return await to_thread(service_entry, text, name, secret, self._parse, section)

    async def _edited(self, edit: Callable[[Content], Content]) -> str:
        return await to_thread(edited, await self._text(), edit, self._parse)

    async def _side(self, revision: Revision, warnings: list[str]) -> tuple[str, str]:
        """The text that a revision or release put in force, and what to call it."""
        if not revision.is_release:
            return await self._texts.text(revision), f"revision {revision.number}"
        with suppress(MissingTextError):
            if local := revision.local_file:
                return await self._texts.text(local), f"the local file of peer {revision.peer} at that time"
        warnings.append("The local file of that time is not kept, and may have been edited since")
        return await self._texts.text(None), f"today's local file of peer {self._me}"

    def _latest(self) -> Snapshot:
        """A snapshot with the newest state, so that it includes a swap that was just made."""
        return replace(self._snapshot(), state=self._state())

    def _base(self, change: ChangeBody) -> int:
        return base_of(self._state().revisions) if change.base is None else change.base

    def _refusal(self, change: ChangeBody) -> str:
        text_hash = "" if change.release else "plan"
        trial = ProposeRevision(
            id="plan", base=self._base(change), text_hash=text_hash, by="", summary="", at_wall=0.0
        )
        return proposal_refusal(self._state(), trial)

    async def _text(self, revision: Revision | None = None) -> str:
        revision = revision or in_force(self._state().revisions)
        text = await (self._texts.text(revision) if revision else self._texts.running_text())
        return normalized(text)

    async def _current(self) -> str:
        """What a change is compared with. A revision whose text is lost can still be replaced."""
        if revision := in_force(self._state().revisions):
            with suppress(MissingTextError):
                return await self._texts.text(revision)
        return await self._texts.running_text()

    async def _new_text(self, change: ChangeBody, old: str, file: FileOrigin | None) -> tuple[str, list[str]]:
        """The text that the change would put in force, and the keys that keep a pulled secret of `old`."""
        if change.text is not None:
            text = await to_thread(self._unmask, normalized(change.text), old)
            if file and change.keep_synced:
                text = await to_thread(self._with_synced, text, old)
            if file and file.name:
                return await to_thread(with_running_secrets, text, old, self._parse)
            return text, []
        if change.release:
            return await self._texts.text(None), []
        if revision := by_number(self._state().revisions, change.rollback or 0):
            return await self._texts.text(revision), []
        raise ConfigError(f"revision {change.rollback} is not in the history")

    async def _load(self, text: str | None) -> Settings:
        """Raises InvalidConfig if it cannot run here."""
        settings = await self._checks.load(text)
        if text is not None and all(token.scope != "admin" for token in settings.http.tokens):
            raise ConfigError("http.tokens needs a token of scope admin, or nobody could undo this revision")
        return settings

    async def _load_everywhere(self, text: str | None) -> tuple[Settings, dict[str, DryRun | None]]:
        """As `_load`, with the answers of all peers. A large text takes seconds, so they begin together."""
        answers = create_task(self._checks.check(text))
        try:
            return await self._load(text), await answers
        finally:
            answers.cancel()
            await gather(answers, return_exceptions=True)


def _summary(change: ChangeBody, changed: Sequence[Change]) -> str:
    """The summary for the history. Removals come first, and those that do not fit are counted."""
    lines = [f"back to revision {change.rollback}"] if change.rollback else []
    lines += ["back to the local files"] if change.release else []
    lines += (one.text for one in changed)
    shown = [clean(line, _SUMMARY_LINE_MAX) for line in lines[:_SUMMARY_LINES]]
    summary = "; ".join(with_more(shown, len(lines)))
    removed = sum(line.startswith("-") for line in lines[_SUMMARY_LINES:])
    return f"{summary} ({removed} removed)" if removed else summary


def _with_dropped(overwritten: Sequence[Overwrite], dropped: Mapping[str, str]) -> tuple[Overwrite, ...]:
    """Synced services are marked whatever the history has, since frequent syncs soon fill it."""
    marks = {one.path: one for one in overwritten}
    for path, source in dropped.items():
        revisions = marks[path].revisions if path in marks else ()
        marks[path] = Overwrite(path, revisions, f"synced from {source}", source)
    return tuple(marks.values())


def _dropped_warnings(dropped: Mapping[str, str]) -> Iterator[str]:
    if dropped:
        sources = listed(sorted(set(dropped.values())), _WARNINGS_MAX)
        yield f"this drops {plural(len(dropped), 'service')} synced from {sources}"


def _overwrite_refusal(
    overwritten: Sequence[Overwrite], dropped: Collection[str], file: FileOrigin | None
) -> str:
    """Why the file must not be applied, or "". Synced services are `dropped` only on request."""
    lost = [f"{one.path} {one.text}" for one in overwritten if one.path not in dropped]
    if not lost or file is None or file.may_overwrite:
        return ""
    return (
        f"the file lacks changes that were made meanwhile: {listed(lost, _OVERWRITES_MAX)}. "
        "To keep them, run `watchtower config pull --discard-edits` and repeat your edits. "
        "To undo them, use `watchtower apply --overwrite`, or `?overwrite=true` in the API"
    )


def _lacks_by_peer(answers: dict[str, DryRun | None]) -> dict[str, str | None]:
    """Why each peer cannot run a text: "" if it can, and None if it has not answered."""
    return {peer: clean(answer.lacks, LACKS_MAX) if answer else None for peer, answer in answers.items()}


def _secrets_by_peer(answers: dict[str, DryRun | None]) -> dict[str, secret_files.SecretsReport]:
    return {peer: answer.secrets for peer, answer in answers.items() if answer and answer.secrets}


def _change_lines(changed: Sequence[Change], answers: dict[str, DryRun | None]) -> tuple[str, ...]:
    """Secret files count: a new revision makes every peer read them again, even one that is away or older."""
    return (*(one.text for one in changed), *secret_files.change_lines(_secrets_by_peer(answers)))


def _secret_warnings(settings: Settings, answers: dict[str, DryRun | None], kept: list[str]) -> Iterator[str]:
    if kept:
        yield f"{listed(kept, _WARNINGS_MAX)}: {_KEPT}"
    yield from secret_files.warnings(_secrets_by_peer(answers))
    if settings.secret_files():
        yield from _uncompared(answers)


def _is_needed_by_a_peer(answers: dict[str, DryRun | None]) -> bool:
    """Whether a revision has an effect on some peer, although no setting changes."""
    return any(answer.grants or answer.is_outdated for answer in answers.values() if answer)


def _undone_shares(revisions: Revisions, change: ChangeBody, changed: Sequence[Change]) -> tuple[str, ...]:
    """Whoever goes back to undo their own change may not know that others have shared its revision."""
    if change.text is not None:
        return ()
    paths = {one.path for one in changed}
    warnings = [
        f"this undoes the change of {share.service} by {share.by}, a part of revision {revision.number}"
        for revision in reversed(revisions or ())
        if revision.stage is RevisionStage.APPLIED and revision.number > (change.rollback or 0)
        for share in revision.shares or ()
        if path_text((SERVICES, share.service)) in paths
    ]
    return with_more(warnings[:SHARES_MAX], len(warnings))


def _with_recipients(plan: Plan, snap: Snapshot, new: Settings) -> Plan:
    old, swaps, at_wall = snap.settings, snap.state.swaps, snap.now.wall
    steps = list(rerouting.rerouted(old, new))
    return replace(
        plan,
        on_call=tuple(rerouting.on_call(old, new, swaps, at_wall)),
        rerouted=rerouting.lines(steps),
        notified=rerouting.channels_to_notify(old, new, swaps, at_wall, steps)
        + rerouting.newcomers(old, new, swaps, at_wall),
    )


def _handovers(snap: Snapshot, new: Settings) -> Handovers:
    sentences = []
    for shift in rerouting.on_call(snap.settings, new, snap.state.swaps, snap.now.wall):
        if shift.after not in ("", shift.before):
            instead = f" instead of {shift.before}" if shift.before else ""
            sentences.append(f"{shift.after} is now on call in {shift.rotation}{instead}")
    text = "; ".join(sentences)
    return Handovers(
        text[:SUMMARY_MAX], rerouting.newcomers(snap.settings, new, snap.state.swaps, snap.now.wall)
    )


def _as_stored(text: str) -> str:
    """A text that is not YAML stays as it is: loading it reports all of its errors."""
    try:
        return without_cluster_secret(text, parsed(text, parse_short_sections))
    except InvalidConfig:
        return text


def _effects(answers: dict[str, DryRun | None], *, is_return: bool) -> Iterator[str]:
    """Describe new access and needed restarts for each peer, since each has its own file and variables."""
    grants: dict[str, list[str]] = {}
    restarts: dict[str, list[str]] = {}
    for peer, answer in sorted(answers.items()):
        for found, names in ((grants, answer.grants), (restarts, answer.restart)) if answer else ():
            for name in names or ():
                found.setdefault(clean(name), []).append(peer)
    for name, peers in grants.items():
        yield f"this {'revives' if is_return else 'allows'} {name} on {joined(peers)}"
    untold = sorted(peer for peer, one in answers.items() if not one)
    if untold and is_return:
        yield f"it is not known which tokens this revives on {joined(untold)}"
    for key, peers in restarts.items():
        yield f"{key} takes effect only after a restart of {joined(peers)}"


def _uncompared(answers: dict[str, DryRun | None]) -> Iterator[str]:
    """Name the peers whose secret files are unknown."""
    if silent := sorted(peer for peer, one in answers.items() if one is None):
        yield f"the secret files on {joined(silent)} were not compared (no answer): apply again later"


def _channel_cautions(settings: Settings, changed: Sequence[Change]) -> tuple[str, ...]:
    """Warn about all channels, since the alerts of any change go there. Changed channels come first."""
    paths = tuple(one.path for one in changed)
    warnings = sorted(cautions.warnings(settings), key=lambda warning: not warning.startswith(paths))
    return with_more(warnings[:_WARNINGS_MAX], len(warnings))


def _problems(error: InvalidConfig) -> tuple[TextProblem, ...]:
    own = sorted((one for one in error.problems if one.file == 0), key=lambda one: (one.line, one.column))
    return tuple(
        TextProblem(one.line, one.column, one.width, one.path, one.what, one.fix) for one in own[:PRINTED_MAX]
    )


def summarize_answers(answers: dict[str, str | None]) -> tuple[str, str]:
    """The summary of the peers' answers, and the refusal or ""."""
    able = sorted(peer for peer, lacks in answers.items() if lacks == "")
    silent = sorted(peer for peer, lacks in answers.items() if lacks is None)
    summary = f"{joined(able)} can run it." if able else ""
    if 2 * len(silent) >= len(answers):
        summary += f" No answer from {joined(silent)} in time: it is refused unless a majority answers."
    elif silent:
        summary += f" No answer from {joined(silent)}: a peer that is away gets it when it is back."
    refusals = (f"{peer} cannot run it: {lacks}" for peer, lacks in sorted(answers.items()) if lacks)
    return summary.strip(), "; ".join(refusals)
