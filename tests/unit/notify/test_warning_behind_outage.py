"""The alert of a warning that begins while a flapping outage awaits its end."""

from __future__ import annotations

from support.core.day import Day


def test_it_has_neither_the_acknowledgement_nor_the_history_of_the_outage() -> None:
    day = Day()
    for status in ("down", "up", "down"):
        day.be(status, 10)
    day.acknowledge("shop")
    day.be("cert", 40)
    warning = day.last()
    assert warning.subject.startswith("[DEGRADED]")
    assert not warning.outline.is_acknowledged
    assert not {"Acknowledged", "Before"} & dict(warning.facts).keys()
