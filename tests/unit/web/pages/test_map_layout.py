"""The places of the parts on the map page."""

from __future__ import annotations

from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from watchtower.core.dependencies.dependency_map import DependencyMap
from watchtower.core.schema.parts import Need, Part
from watchtower.web.pages.map_layout import draw

_NAMES = list("abcdefgh")


@given(st.sets(st.tuples(st.sampled_from(_NAMES), st.sampled_from(_NAMES))), st.booleans())
def test_everything_is_drawn_and_nothing_overlaps(edges: set[tuple[str, str]], has_cycles: bool) -> None:
    edges = {(name, needed) for name, needed in edges if has_cycles or name < needed}
    parts = (
        Part(name=name, needs=tuple(Need(names=(b,)) for a, b in sorted(edges) if a == name))
        for name in _NAMES
    )
    drawing = draw(DependencyMap(parts), _NAMES)
    boxes, width, height = drawing.boxes, drawing.box_width_px, drawing.box_height_px
    assert sorted(boxes) == _NAMES
    assert {(line.dependent, line.needed) for line in drawing.lines} == edges
    assert all(
        0 < x < drawing.width_px - width and 0 < y < drawing.height_px - height for x, y in boxes.values()
    )
    assert all(
        abs(a[0] - b[0]) > width or abs(a[1] - b[1]) > height for a, b in combinations(boxes.values(), 2)
    )
    assert has_cycles or all(boxes[name][0] > boxes[needed][0] for name, needed in edges)
