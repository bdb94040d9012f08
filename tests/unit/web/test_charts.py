"""The geometry of bars and lines."""

from __future__ import annotations

import pytest

from watchtower.web import charts
from watchtower.web.charts import Band, Cell


def test_equal_neighbours_are_one_element_and_titles_are_text() -> None:
    """The third cell begins after two cells and their gaps."""
    drawn = charts.bar([Cell("up"), Cell("up"), Cell("down", "<b>")], '"')
    assert drawn.count("<path") == 2
    assert '<path class="down" d="M8 0h3v1h-3z"><title>&lt;b&gt;</title>' in drawn
    assert 'aria-label="&#34;"' in drawn


def test_a_line_is_not_drawn_across_a_gap() -> None:
    """A failed probe has no latency."""
    assert 'd="M0 50h0L333 50M1000 0h0"' in charts.sparkline([50, 50, None, 100], "")
    assert 'd=""' in charts.sparkline([None], "")
    assert '"dots line-0" d="M1000 0h0"' in charts.chart([[50, 50, None, 100]], [], [], "")


def test_a_band_stays_inside_and_visible() -> None:
    """One began before the chart, the other a moment ago."""
    drawn = charts.chart([[1]], [Band(-1, 0.5, "down", ""), Band(1, 1.1, "down", "")], [""], "")
    assert 'x="0.0" width="500.0"' in drawn
    assert 'x="997.0" width="3.0"' in drawn


@pytest.mark.parametrize(("highest", "top"), [(None, 1), (0.2, 1), (81, 100), (100, 100), (4_100, 6_000)])
def test_the_axis_ends_at_a_round_number(highest: float | None, top: float) -> None:
    assert charts.axis_top([[highest]]) == top
