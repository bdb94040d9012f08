"""A GoAlert that opens and closes pages by key."""

from __future__ import annotations

from support.sinks.http import HttpSink

INTEGRATION_KEY = "11111111-2222-4333-8444-555555555555"


class Pager(HttpSink):
    """A sink that knows what its requests have done to the pages."""

    @property
    def channel_url(self) -> str:
        """The URL of a channel that sends here."""
        return f"goalert://127.0.0.1:{self.port}/{INTEGRATION_KEY}"

    def open_pages(self) -> list[str]:
        """The subjects of the pages that are open."""
        return list(self._replayed()[0].values())

    def rings(self) -> list[str]:
        """The subjects of all pages that were opened. A request with the key of an open page wakes nobody."""
        return self._replayed()[1]

    def _replayed(self) -> tuple[dict[str, str], list[str]]:
        pages: dict[str, str] = {}
        rings = []
        for event in (request.json for request in self.received):
            if event.get("action") == "close":
                pages.pop(event["dedup"], None)
            elif event["dedup"] not in pages:
                pages[event["dedup"]] = event["summary"]
                rings.append(event["summary"])
        return pages, rings
