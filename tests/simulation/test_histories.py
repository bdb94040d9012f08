"""Histories: how their tables are read, that skipping changes no alert, and that the rules notice faults."""

from __future__ import annotations

import argparse
import re
import sys
from operator import attrgetter
from pathlib import Path

import pytest
from simulation import command
from simulation.histories import judging, playing, table
from simulation.histories.table import Change

HEADING = "second\tservice\tstatus\n"
DAY_S = 86_400


def changes(*rows: tuple[int, str, str]) -> list[Change]:
    return [Change(second=second, service=service, status=status) for second, service, status in sorted(rows)]


def outages(service: str, *seconds: int, lasting_s: int = 60) -> list[tuple[int, str, str]]:
    return [(at, service, "down") for at in seconds] + [(at + lasting_s, service, "up") for at in seconds]


def run_command(monkeypatch: pytest.MonkeyPatch, path: Path, *options: str) -> int:
    monkeypatch.setattr(sys, "argv", ["simulation", "--history", str(path), *options])
    return command.main(argparse.ArgumentParser())


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_table_is_read_as_people_save_it(tmp_path: Path, encoding: str) -> None:
    text = f"\n{HEADING}0\tblog\tup\n5\tMy shöp\tdown\t\n\n6\tMy shöp\tdown\n 9\tMy shöp\tDegraded"
    path = tmp_path / "history.tsv"
    path.write_bytes(text.replace("\n", "\r\n").encode(encoding))
    assert table.load(path) == changes((5, "My shöp", "down"), (9, "My shöp", "degraded"))


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "line 1: expected the heading"),
        ("5\tshop\tdown\n", "line 1: expected the heading"),
        (f"{HEADING}\n5 shop down\n", "line 3: expected 3 columns"),
        (f"{HEADING}-5\tshop\tdown\n", "line 2: the second '-5' is not a whole number"),
        (f"{HEADING}5\tshop\tdown\n4\tshop\tup\n", "line 3: the second 4 is earlier than 5"),
        (f"{HEADING}5\t\tdown\n", "line 2: the service has no name"),
        (f"{HEADING}5\tshop\tgone\n", "line 2: the status 'gone' is not one of"),
        (f"{HEADING}5\tshöp\tdown\n", "line 2: the text is not UTF-8"),
    ],
)
def test_a_malformed_table_is_refused_with_line_and_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], text: str, cause: str
) -> None:
    path = tmp_path / "history.tsv"
    path.write_bytes(text.encode("latin-1"))
    with pytest.raises(SystemExit, match="2"):
        run_command(monkeypatch, path)
    assert cause in capsys.readouterr().err


@pytest.mark.slow
def test_the_command_counts_outages_and_pages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    rows = [*outages("Peer shop", 0, DAY_S), (DAY_S, "blog", "degraded"), (30 * DAY_S, "blog", "down")]
    rows += [(400 * DAY_S, "blog", "degraded"), (500 * DAY_S, "blog", "down")]
    path = tmp_path / "history.tsv"
    path.write_text(HEADING + "".join(f"{at}\t{name}\t{status}\n" for at, name, status in sorted(rows)))
    assert run_command(monkeypatch, path) == 0
    *_, moments, last = capsys.readouterr().out.splitlines()
    assert moments == "4 moments at which outages began, 1.00 pages per moment"
    assert re.fullmatch(r"4 outages, 4 pages, \d+ messages, 0 violations", last)


@pytest.mark.slow
def test_a_planted_fault_is_reported_with_the_second_and_name_of_the_table(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "history.tsv"
    path.write_text(f"{HEADING}1000\tMy shop\tdown\n9000000\tMy shop\tdegraded\n")
    assert run_command(monkeypatch, path, "--without", "outage-never-eases") == 1
    first = capsys.readouterr().out.splitlines()[0]
    assert re.match(r"second 900000\d: closed: chat still shows .*My shop.* from 900000\d to 9002\d+", first)


@pytest.mark.full
def test_skipping_changes_no_page_and_no_alert() -> None:
    rows = [*outages("shop", 10, 300, 600, 850), (150, "blog", "down"), (2_100, "blog", "degraded")]
    skipped, full = (playing.play(changes(*rows), skips=skips) for skips in (True, False))
    assert skipped.violations == full.violations == []
    assert len(skipped.pages) == len(full.pages)
    tags = set()
    receipts = (sorted(result.history.receipts, key=attrgetter("channel")) for result in (skipped, full))
    for one, other in zip(*receipts, strict=True):
        assert one.about == other.about
        assert one.at == pytest.approx(other.at, abs=30)
        tags.update(kind for _, kind in one.about)
    assert tags >= {"flapping", "reminder"}


@pytest.mark.slow
@pytest.mark.parametrize(("apart_s", "pages"), [(300, 3), (DAY_S, 5)])
def test_only_outages_that_are_minutes_apart_are_one_problem(apart_s: int, pages: int) -> None:
    result = playing.play(changes(*outages("shop", *range(0, 5 * apart_s, apart_s))))
    assert (len(result.pages), result.violations) == (pages, [])


@pytest.mark.slow
def test_a_doubled_wait_counts_in_later_excerpts() -> None:
    history = changes(*outages("shop", 0, 300, 600, 1_500, 2_500, *range(4_000, 14_000, 1_500)))
    assert playing.play(history).violations == []


@pytest.mark.slow
def test_the_rules_notice_a_wait_that_is_too_long_although_it_is_skipped() -> None:
    late = playing.play(changes(*outages("shop", 0, 300, 600)), without=["flapping-never-ends"])
    assert {violation.checker for _, violation in late.violations} == {"closed"}


@pytest.mark.slow
def test_the_rules_notice_each_lost_message() -> None:
    played = playing.play(changes(*outages("shop", 100, DAY_S, lasting_s=1_000))).history
    deliveries = played.deliveries
    for lost in deliveries:
        played.deliveries = [delivery for delivery in deliveries if delivery is not lost]
        assert list(judging.violations(played)), lost.subject
