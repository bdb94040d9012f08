"""What plugins write, as the guidelines of the Monitoring Plugins have it, and what they should not."""

from __future__ import annotations

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from watchtower.probes.kinds.exec import LABEL_MAX, METRICS_MAX, Metric, parse_metrics, parse_output


@pytest.mark.parametrize(
    ("text", "label", "value"),
    [
        ("/=2643MB;5948;5958;0;5968", "/", 2643.0),
        ("load1=0.260;5.000;10.000;0;", "load1", 0.26),
        ("time=0.009505s;;;0.000000;10.000000", "time", 0.009505),
        ("size=613B;;;0", "size", 613.0),
        ("pl=0%;80;100;;", "pl", 0.0),
        ("'Disk C: used'=12.5GB", "Disk C: used", 12.5),
        ("'it''s'=1c", "it's", 1.0),
        ("temp=-5;@-10:0;~:30", "temp", -5.0),
        ("users=U", "users", None),
        ("r=.5;10:;:20", "r", 0.5),
        ("t=21.5°C", "t", 21.5),
        ("time=0,034s;1,5;2,5", "time", 0.034),
        ("time=1.5e-05s;;;0", "time", 1.5e-05),
        ("n=+2E3", "n", 2000.0),
        ("t=0\u066b5s", "t", 0.5),
        ("a=1;", "a", 1.0),
        ("a=1;;;;", "a", 1.0),
    ],
)
def test_valid_performance_data_is_parsed(text: str, label: str, value: float | None) -> None:
    assert parse_metrics(text) == ((Metric(label=label, value=value),), [])


@pytest.mark.parametrize(
    "text",
    [
        "load",
        "load=",
        "=5",
        "load=abc",
        "load=1.234,5",
        "load=1,5,2",
        "load=0x10",
        "load=nan",
        "load=inf",
        "load=--1",
        "load=1;2;3;4;5;6",
        "load=1;a",
        "load=1;;;U",
        "'open=1",
        "''=1",
        "load==1",
        f"{'x' * (LABEL_MAX + 1)}=1",
        f"x={'9' * 40}",
        "a=1MB2",
        "perf.a=1'x'",
    ],
)
def test_invalid_performance_data_is_refused(text: str) -> None:
    """Nothing is guessed, and the metric beside the wrong one is read all the same."""
    metrics, refused = parse_metrics(text)
    assert (metrics, len(refused)) == ((), 1)
    metrics, refused = parse_metrics(f"before=1 {text} after=2")
    assert metrics[0] == Metric(label="before", value=1.0)
    assert len(refused) >= 1


def test_several_lines_have_two_places_for_metrics() -> None:
    said = parse_output(
        "DISK OK - free | /=1MB;2;3\n/ 15272 MB (77%)\n/boot 68 MB | /boot=68MB\n/home=69357MB\n"
    )
    assert (said.line, said.more) == ("DISK OK - free", "/ 15272 MB (77%)\n/boot 68 MB")
    assert [(metric.label, metric.value) for metric in said.metrics] == [
        ("/", 1.0),
        ("/boot", 68.0),
        ("/home", 69357.0),
    ]


def test_a_label_counts_once_and_there_are_not_too_many() -> None:
    metrics, refused = parse_metrics("a=1 a=2 " + " ".join(f"m{n}=1" for n in range(METRICS_MAX)))
    assert len(metrics) == METRICS_MAX
    assert (metrics[0].value, len(refused)) == (1.0, 2)


@given(st.text(max_size=400))
def test_no_text_breaks_the_reader(text: str) -> None:
    said = parse_output(text)
    assert len(said.metrics) <= METRICS_MAX
    for metric in said.metrics:
        assert metric.label.replace("'", "''") in text
    assert "\n" not in said.line


@given(
    st.dictionaries(
        st.text("abcXYZ/ :'%", min_size=1, max_size=12).filter(lambda label: label == label.strip()),
        st.floats(-1e9, 1e9).map(lambda value: round(value, 3)),
        max_size=20,
    )
)
def test_what_is_written_properly_is_read_back(values: dict[str, float]) -> None:
    """Quoted as the guidelines say, every label and value comes back."""
    written = " ".join(
        f"'{label.replace(chr(39), chr(39) * 2)}'={value:.3f}" for label, value in values.items()
    )
    metrics, refused = parse_metrics(written)
    assert {metric.label: metric.value for metric in metrics} == values
    assert len(refused) == 0


@pytest.mark.parametrize("piece", ["'", "' ", "a=", "a=1;", "a=1;1", "1"])
def test_hostile_text_costs_little(piece: str) -> None:
    """No pattern backtracks over it."""
    begun = time.thread_time()
    parse_output("|a=" + piece * (16_384 // len(piece)))
    assert time.thread_time() - begun < 0.5


@pytest.mark.parametrize("value", ["1 234,5", "1\u202f234;5", "1\u00a0234s"])
def test_a_number_with_a_space_is_unreadable(value: str) -> None:
    """Some locales separate thousands with a space, and `1 000` must not be read as 1."""
    said = parse_output(f"OK | load={value} after=2")
    assert (said.unread, [metric.label for metric in said.metrics]) == (("load",), ["after"])
