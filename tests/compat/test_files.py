"""The recorded files hold what test_data.py relies on, and today's code reads every field of them.

Decoders skip fields that they do not know, so a renamed field is lost without an error.
"""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from compat.release import RELEASES, Release
from compat.shop import without_fingerprint
from compat.stored import differences

from watchtower.cluster.storage import snapshot
from watchtower.core.history.archive import Record
from watchtower.core.model import Stage, State
from watchtower.peer.quorum_loss import parse_alert_file


@pytest.fixture(params=[one for one in RELEASES if one.has_placement], ids=str)
def folder(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """The data folder of peer a."""
    request.param.unpack_data(tmp_path)
    return tmp_path / "disk-a" / "a"


@pytest.fixture
def state(folder: Path) -> State:
    return snapshot.decode((folder / "snapshot").read_bytes(), "shop").state


def unread(written: object, read: object) -> list[str]:
    """What is in the JSON value `written`, and not in what was read from it."""
    return list(differences(written, json.loads(msgspec.json.encode(read)), ""))


def test_the_snapshot_is_read_whole(folder: Path, state: State) -> None:
    _, _, body = (folder / "snapshot").read_bytes().partition(b"\n")
    assert unread(json.loads(body)["state"], state) == []


def test_the_history_has_an_incident_that_has_left_the_ledger(folder: Path, state: State) -> None:
    with closing(sqlite3.connect(folder / "history" / "incidents.sqlite3")) as db:
        rows = [row for (row,) in db.execute("SELECT record FROM incident")]
    records = [msgspec.json.decode(row, type=Record) for row in rows]
    assert unread([json.loads(row) for row in rows], records) == []
    (search,) = (one for one in records if one.incident.service == "search")
    assert search.incident.number not in state.incidents
    assert [note.text for note in search.incident.notes] == ["the index was full"]
    assert [one.kind for one in search.notifications] == ["firing", "resolved"]


def test_a_group_has_two_sent_alerts_and_a_waiting_one(state: State) -> None:
    (waiting,) = state.held()
    assert without_fingerprint(waiting.service) == "alert/JobLate"
    (digest,) = (one for one in state.notifications.values() if one.members and one.channel == "batch")
    assert digest.stage is Stage.DELIVERED
    sent = [state.notifications[member] for member in digest.members]
    assert sorted(without_fingerprint(one.service) for one in sent) == ["alert/JobSlow", "alert/JobStuck"]
    assert {one.notice.group for one in sent} == {waiting.notice.group}
    assert len(state.groups) == 1


def test_a_peer_is_replaced_and_one_peer_has_confirmed_an_outage(state: State) -> None:
    assert state.replaced == ("c",)
    assert [one.peer for one in state.open_incident("intranet").evidence] == ["a"]


def test_a_post_is_edited(state: State) -> None:
    (post,) = (one for one in state.posts if one.text == "Checkout is slow: corrected")
    assert (post.author, post.edited_by) == ("Jane (ops)", "Joe (ops)")
    assert post.edited_wall > post.at_wall
    assert len(state.posts[-1].affected) == 1


def test_alerts_without_a_majority_are_saved(folder: Path, state: State) -> None:
    written = (folder / "unconfirmed.json").read_bytes()
    saved = parse_alert_file(written, "shop")
    assert unread(json.loads(written), saved) == []
    delivered = [one for one in (*saved.alerts, *saved.posted.alerts) if one.taken_by == "ops"]
    subjects = {subject for one in delivered for subject in one.subjects}
    assert set(map(without_fingerprint, subjects)) == {"cluster", "login", "wiki", "alert/LinkDown"}
    assert not any(map(state.open_incident, subjects))


@pytest.mark.parametrize("release", [one for one in RELEASES if one.has_revisions], ids=str)
def test_open_and_ended_alerts_without_a_majority_are_read_whole(release: Release) -> None:
    written = release.unconfirmed.read_bytes()
    saved = parse_alert_file(written, "test")
    assert unread(json.loads(written), saved) == []
    subjects = {subject for one in saved.alerts if one.taken_by == "ops" for subject in one.subjects}
    assert subjects - {"web1"} == {"cluster", "web2"}  # the recovery of web1 may be under way
