"""How a result names the `warn` conditions that fail."""

from __future__ import annotations

from support.core.builders import service

from watchtower.config.conditions import parse_condition
from watchtower.probes.evaluation import failure_of
from watchtower.probes.probe import Observation


def failing(*warn: str, warnings: tuple[str, ...] = ()) -> set[str]:
    watched = service("web", warn=tuple(parse_condition(text, "http") for text in warn))
    observed = Observation(text="", facts={"time": 2.0, "status": 202}, warnings=warnings)
    failure = failure_of(watched, observed, 0.0, ())
    return set(failure.conditions) if failure else set()


def test_each_failing_condition_has_a_name_of_its_own() -> None:
    assert failing("time < 5s") == set()
    assert len(failing("time < 1s", "time < 1500ms", "status == 200", warnings=("a record differs",))) == 4
    assert failing("time < 1s", "time < 5s") < failing("time < 1s", "time < 1500ms")


def test_the_name_outlasts_an_edit_of_the_limit_and_of_other_conditions() -> None:
    assert failing("time < 1s") == failing("status < 500", "time < 900ms")
