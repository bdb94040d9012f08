"""The fields of the form for maintenance: what they show of existing maintenance, and what they change.

What is sent back as it was shown stays as it is written. So an edit loses nothing that the form cannot
express, such as a regular expression or a schedule with steps.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from watchtower.core.formatting import clean, duration, duration_text, rfc3339, to_datetime
from watchtower.core.keys import InvalidValue
from watchtower.core.model import MATCHERS_MAX, PUBLIC_TEXT_MAX, REASON_MAX, Matcher, Silence, SilenceKind
from watchtower.core.revisions.editing import ServiceKeys
from watchtower.core.rules import matching, schedules
from watchtower.core.rules.recurrence import MONTH_DAYS, Recurrence, recurrence_of
from watchtower.core.schema import label_matchers
from watchtower.core.settings import Settings, Window
from watchtower.core.status import Snapshot
from watchtower.core.statuspage.post_text import clean_line
from watchtower.core.values import read_timezone
from watchtower.web.api.maintenance import MaintenanceChange, changed
from watchtower.web.api.silences import (
    for_services,
    form_time,
    parse_matchers,
    parse_seconds,
    silence_from_form,
    timed_silence,
    window_key,
)
from watchtower.web.pages.entry_form import literal
from watchtower.web.routes import BadBody

KEPT: Final = "kept"
"""The value of `repeats` for a schedule that stays as it is written."""
_CLOCK: Final = re.compile(r"([01]?\d|2[0-3]):([0-5]\d)(?::00)?", re.ASCII)
Form = Mapping[str, str]
"""The fields by name. The ticked `services` and `days` are separated by spaces."""


def fields_of(known: Silence | Window, settings: Settings) -> dict[str, str]:
    """The form for editing `known`."""
    names, others = _split(_matchers_of(known, settings), settings)
    fields = {
        "kind": SilenceKind.MAINTENANCE.value,
        "services": " ".join(names),
        "matchers": matching.shown(others) if others else "",
        "reason": known.reason,
        "public_text": known.public_text or "",
    }
    return fields | (_of_window(known) if isinstance(known, Window) else _of_silence(known, settings))


def _of_silence(known: Silence, settings: Settings) -> dict[str, str]:
    """The fields for a schedule are filled in too, so that one choice makes it recurring."""
    start = datetime.fromtimestamp(known.starts_wall, schedules.zone(settings.alerting.timezone))
    return {
        "edit": known.id,
        "seen": version_of(known),
        "starts": rfc3339(known.starts_wall) or "",
        "until": rfc3339(known.ends_wall) or "",
        "days": schedules.DAYS[start.weekday()],
        "month_day": str(start.day),
        "at": f"{start:%H:%M}",
        "length": duration_text(max(1, round((known.ends_wall - known.starts_wall) / 60)) * 60),
    }


def _of_window(known: Window) -> dict[str, str]:
    fields = {"edit": window_key(known), "repeats": KEPT, "tz": known.timezone}
    if known.cron:
        fields["length"] = duration_text(known.for_s)
    if rule := recurrence_of(known.cron):
        days = " ".join(schedules.DAYS[day] for day in rule.days)
        fields |= {"repeats": rule.repeats, "days": days, "month_day": rule.month_day, "at": rule.clock}
    return fields


def version_of(known: Silence) -> str:
    """A text that changes with the maintenance, so that a form does not undo what it has not shown."""
    return hashlib.sha256(msgspec.json.encode(known)).hexdigest()[:12]


def edited_silences(form: Form, known: Silence, by: str, snap: Snapshot) -> list[Silence]:
    """The maintenance after an edit, and then further ones if its services need them. Raises HttpError."""
    first, *others = _matcher_rows(form, _matchers_of(known, snap.settings), snap)
    body = silence_from_form({key: form.get(key, "") for key in ("kind", "reason", "public_text")})
    until = _edited_time(form, "until", known.ends_wall)
    if until is None and form.get("until"):  # a new start does not move the end that the form shows
        until = to_datetime(known.ends_wall)
    change = MaintenanceChange(
        starts=_edited_time(form, "starts", known.starts_wall),
        until=until,
        reason=body.reason if "reason" in form else None,
        public_text=body.public_text if "public_text" in form else None,
    )
    silence = changed(known, change, first, by, snap)
    body = replace(body, starts=to_datetime(silence.starts_wall), until=to_datetime(silence.ends_wall))
    return [silence, *(timed_silence(body, one, known.kind, by, snap) for one in others)]


def _edited_time(form: Form, key: str, known_wall: float) -> datetime | None:
    """The time in a field; None if it is as it was shown, which is without its seconds."""
    at = form_time(form[key].strip(), key) if form.get(key, "").strip() else None
    return None if at is None or at.timestamp() // 60 == known_wall // 60 else at


def windows_from(form: Form, known: Silence | Window | None, snap: Snapshot) -> list[Window]:
    """The windows that a form describes: one, or more if its services need them. Raises BadBody."""
    old = known if isinstance(known, Window) else Window(match=())
    texts = {key: form.get(key, getattr(old, key)).strip() for key in ("reason", "public_text")}
    if texts["reason"] != old.reason:
        texts["reason"] = clean(texts["reason"], REASON_MAX)
    if texts["public_text"] != old.public_text:
        texts["public_text"] = clean_line(texts["public_text"], PUBLIC_TEXT_MAX)
    window = replace(old, **texts)
    if form.get("repeats") != KEPT or known is not old:
        rule = _recurrence(form)
        cron = old.cron if rule == recurrence_of(old.cron) else rule.cron
        window = replace(window, cron=cron, start_wall=0.0, end_wall=0.0)
    if window.cron:
        for_s = parse_seconds(form.get("length", "").strip(), "length")
        window = replace(window, for_s=for_s, timezone=_timezone(form, snap.settings))
        # The file allows `24h` every day in a zone whose longest day has 25 hours.
        is_new = (window.cron, for_s) != (old.cron, old.for_s)
        if is_new and for_s >= (pause_s := schedules.longest_pause_s(window.cron, "UTC")):
            raise BadBody(f"length: it recurs every {duration(pause_s)}, so it would never end; shorten it")
    rows = _matcher_rows(form, _matchers_of(known, snap.settings) if known else (), snap)
    return [replace(window, match=row) for row in rows]


def keys_of(window: Window, old: Window | None) -> ServiceKeys:
    """The keys to set in the entry of `old`, or in a new one. An empty text removes a key. Raises BadBody."""
    keys: ServiceKeys = {}
    if old is None or window.match != old.match:
        keys["match"] = _written(window.match)
    if old is None or window.cron != old.cron:
        keys |= {"cron": window.cron, "start": "", "end": ""}
    if old is None or window.for_s != old.for_s:
        keys["for"] = duration_text(window.for_s)
    for key, name in (("tz", "timezone"), ("reason", "reason"), ("public_text", "public_text")):
        if old is None or getattr(window, name) != getattr(old, name):
            keys[key] = literal(getattr(window, name))
    return keys


def _recurrence(form: Form) -> Recurrence:
    clock = _CLOCK.fullmatch(form.get("at", "").strip())
    if clock is None:
        raise BadBody("write the time at which it begins, like 02:00")
    daily = Recurrence(repeats="daily", hour=int(clock[1]), minute=int(clock[2]))
    ticked = form.get("days", "").split()
    days = tuple(at for at, name in enumerate(schedules.DAYS) if name in ticked)
    match form.get("repeats"):
        case "daily":
            return daily
        case "weekly" if not days:
            raise BadBody("tick at least one day of the week")
        case "weekly":
            return daily if days == schedules.EVERY_DAY else replace(daily, repeats="weekly", days=days)
        case "monthly" if form.get("month_day") in MONTH_DAYS:
            return replace(daily, repeats="monthly", month_day=form["month_day"])
    raise BadBody("choose daily, weekly, or monthly with a day of the month")


def _timezone(form: Form, settings: Settings) -> str:
    try:
        return read_timezone(form.get("tz", "").strip()[:100] or settings.alerting.timezone)
    except InvalidValue as error:
        raise BadBody(f"{error.what}; {error.fix}") from None


def _matchers_of(known: Silence | Window, settings: Settings) -> tuple[Matcher, ...]:
    return known.match if isinstance(known, Window) else matching.with_current_names(known.matchers, settings)


def _split(matchers: tuple[Matcher, ...], settings: Settings) -> tuple[Sequence[str], tuple[Matcher, ...]]:
    """The services that are shown as ticks, and the other matchers."""
    for at, one in enumerate(matchers):
        are_names = all(
            name in settings.services or name in settings.paused_services for name in one.patterns
        )
        if one.label == "service" and are_names and not (one.is_not or one.syntax):
            return one.patterns, matchers[:at] + matchers[at + 1 :]
    return (), matchers


def _matcher_rows(form: Form, known: tuple[Matcher, ...], snap: Snapshot) -> list[tuple[Matcher, ...]]:
    """The matchers of each maintenance that the ticks need."""
    names, kept = _split(known, snap.settings)
    ticked, text = form.get("services", "").split(), form.get("matchers", "").strip()
    if text == (matching.shown(kept) if kept else ""):
        if known and set(ticked) == set(names):
            return [known]
        text = ""
    else:
        kept = ()
    bodies = for_services(silence_from_form({"matchers": text}), ticked)
    rows = [(parse_matchers(one.matchers, snap) if one.matchers else ()) + kept for one in bodies]
    if not 1 <= len(rows[0]) <= MATCHERS_MAX:
        raise BadBody(f"tick a service, or write 1 to {MATCHERS_MAX} matchers like team=shop")
    return rows


def _written(matchers: tuple[Matcher, ...]) -> Any:
    """The value of `match`, which has either globs or Alertmanager's matchers."""
    if all(one.syntax for one in matchers):
        return [literal(label_matchers.text_of(one)) for one in matchers]
    globs: dict[str, list[str]] = {}
    for one in matchers:
        if one.syntax:
            raise BadBody("recurring maintenance cannot mix ticks or globs with matchers as in Prometheus")
        known = globs.setdefault(one.label, [])
        if not one.is_not and any(not pattern.startswith("!") for pattern in known):
            raise BadBody(f"recurring maintenance takes one list of values for `{one.label}`, not two")
        known += (literal(f"!{pattern}" if one.is_not else pattern) for pattern in one.patterns)
    return {label: patterns if patterns[1:] else patterns[0] for label, patterns in globs.items()}
