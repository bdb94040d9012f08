"""The form of one status page: the services that it shows, and what customers read for each."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from watchtower.core.alerting import routing
from watchtower.core.revisions.editing import STATUS_PAGES, Editor, FormKey, ServiceKeys
from watchtower.core.revisions.service_keys import with_renamed_rows
from watchtower.core.rules.channels import first_channel
from watchtower.core.schema.statuspage import ROWS_MAX
from watchtower.web.pages.entry_form import EntryForm, lines_of, literal
from watchtower.web.pages.service_picker import Picker, picker, title_of
from watchtower.web.routes import BadBody


class StatusPageForm(EntryForm):
    """The form of a status page. The field `row-SERVICE` has a new public name for that service."""

    section, noun, template = STATUS_PAGES, "status page", "revisions_statuspage.html"

    @property
    def rows(self) -> dict[str, str]:
        """The written public name of each service."""
        return self._written.get("services") or {}

    def picker(self) -> Picker:
        """The services to tick."""
        ticked = lines_of(self._field(self.kind.keys["services"]).text)
        room = ROWS_MAX if self._sent.get("pick") == "all" else 0
        return picker(self._settings, ticked, self._sent.get("find", ""), tick_up_to=room)

    def changes(self) -> ServiceKeys:
        """The keys to set or remove. Raises BadBody."""
        keys: ServiceKeys = ({} if self.name else {"title": literal(self._typed_name)}) | super().changes()
        rows, groups = self._new_rows(), keys.get("groups", self._written.get("groups")) or {}
        if not rows and not groups:
            raise BadBody("services: tick at least one")
        if rows != self.rows:
            keys["services"] = rows or ""
        if self._written.get("headings") and keys.keys() & {"services", "groups"}:
            keys["headings"] = self._headings(rows, {*rows.values(), *groups.values()}) or ""
        return keys

    async def edited(self, editor: Editor, name: str, keys: ServiceKeys | None) -> str:
        """The whole text with these keys set, or for None without the page. Raises BadBody."""
        if keys is None or "notify" in keys:
            self._check_channels(name, tuple(keys["notify"]) if keys else ())
        return await editor.with_page(name, keys)

    def _check_channels(self, name: str, notify: tuple[str, ...]) -> None:
        """The first channel that no page has gets alerts without being named, so a page can divert them."""
        before = self._settings
        if taken := [one for one in routing.by_default(before) if one in notify]:
            raise BadBody(f"notify: {taken[0]} would get no more alerts; add another channel for customers")
        if page := before.status_pages.get(name):
            after = replace(before, status_pages=before.status_pages | {name: replace(page, notify=notify)})
            if freed := [one for one in first_channel(after) if one in page.notify]:
                raise BadBody(
                    f"customers would get your alerts on {freed[0]}, which is the first channel; "
                    "edit the file to remove that channel too"
                )

    def _new_rows(self) -> dict[str, str]:
        """Only the ticks that were changed count, so that those of others in the meantime stay."""
        ticked, was = (
            dict.fromkeys(lines_of(self._sent.get(key, ""))) for key in ("services", "was-services")
        )
        rows = {name: row for name, row in self.rows.items() if name in ticked or name not in was}
        for name in ticked:
            if typed := self._sent.get(f"row-{name}", "").strip():
                rows[name] = literal(typed)
            elif name not in was:
                rows.setdefault(name, literal(title_of(name, self._settings)))
        return rows

    def _headings(self, rows: Mapping[str, str], shown: set[str]) -> dict[str, Any]:
        before = set(self.rows.values())
        renamed = {old: rows[name] for name, old in self.rows.items() if rows.get(name, old) not in before}
        return with_renamed_rows(self._written["headings"], renamed, shown)

    def _layout(self) -> Mapping[str, Sequence[str]]:
        return {"title": ("title",), "services": ("services",), "more": tuple(self.kind.keys)}

    def _titles(self) -> Mapping[str, str]:
        return {name: page.title for name, page in self._settings.status_pages.items()}

    def _is_changed(self, key: FormKey) -> bool:
        return key.name != "services" and super()._is_changed(key)

    def _original(self, key: FormKey) -> str | None:
        return "\n".join(self.rows) if key.name == "services" else super()._original(key)
