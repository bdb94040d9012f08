"""The commands that act on alerts, against the real web server with a fake cluster."""

from __future__ import annotations

import asyncio
import json
from datetime import datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace
from support.cli.commands import Done, in_process, refusing_address, watchtower
from support.core import records
from support.web.world import NOW, READ, WRITE, World, held_verdict, serving, world

from watchtower.core.commands import (
    Acknowledge,
    Answer,
    Command,
    EndSilence,
    SetSilence,
    StartDrill,
    TryChannels,
)
from watchtower.core.ledger.outbox import queue_test_messages, start_drill
from watchtower.core.model import (
    Acknowledgement,
    Attempt,
    ChannelRow,
    Course,
    Drill,
    Level,
    Matcher,
    Muted,
    MuteReason,
    Outcome,
    Silence,
    SilenceKind,
    Stage,
)

UNREACHABLE = f"http://{refusing_address()}"


def run(made: World, *verb: str, token: str = WRITE) -> Done:
    """Run one command, with an unreachable peer listed first."""

    async def call() -> Done:
        async with serving(made) as (server, _):
            urls = ("--url", UNREACHABLE, "--url", f"http://127.0.0.1:{server.port}")
            return await asyncio.to_thread(in_process, *verb, *urls, "--token", token)

    return asyncio.run(call())


def busy_cluster() -> World:
    """A shop that is down and silenced, and a database whose incident is acknowledged."""
    made = world()
    made.open("shop", 17, reason="2 of 3 peers see it down")
    made.open("orders-db", 18)
    made.notify(18)
    state = made.snap.state
    why = Muted(why=MuteReason.SILENCED, text="silenced by Jane until 14:00 UTC: deploying", until_wall=NOW)
    silence = Silence(
        id="s1",
        kind=SilenceKind.SILENCE,
        matchers=(Matcher(label="team", patterns=("shop",)),),
        author="Jane",
        reason="deploying",
        starts_wall=NOW - 60,
        ends_wall=NOW + 3600,
        created_wall=NOW - 60,
    )
    ack = Acknowledgement(by="Joe", note="disk is full", at_wall=NOW)
    made.turn(
        state=replace(
            state,
            silences={"s1": silence},
            incidents={
                17: replace(state.incidents[17], muted=why),
                18: replace(state.incidents[18], ack=ack),
            },
            channels={"mail": ChannelRow(trouble="550 no such user")},
        )
    )
    return made


def test_ack_records_the_user() -> None:
    made = busy_cluster()
    done = run(made, "ack", "17", "--note", "on it", "--by", "Jane")
    assert done.returncode == 0, done.stderr
    (command,) = made.submitted
    assert isinstance(command, Acknowledge)
    assert command.ack is not None
    assert (command.ack.by, command.ack.note) == ("Jane (ops-lead)", "on it")
    done = run(made, "ack", "18", "--withdraw")
    assert done.returncode == 0, done.stderr
    done = run(made, "ack", "99")
    assert (done.returncode, "open incidents: 18, 17" in done.stderr) == (1, True)
    assert "scope write" in run(made, "ack", "17", token=READ).stderr
    made.lose_quorum()
    done = run(made, "ack", "17")
    assert (done.returncode, "no majority" in done.stderr) == (1, True)
    assert len(made.submitted) == 2


def test_a_silence_is_set_shown_and_ended() -> None:
    made = busy_cluster()
    done = run(made, "silence", "add", "team=shop", "severity!=info", "--for", "2h", "--reason", "deploying")
    assert done.returncode == 0, done.stderr
    (command,) = made.submitted
    assert isinstance(command, SetSilence)
    assert command.silence.ends_wall - command.silence.starts_wall == 7200
    assert f"watchtower silence end {command.silence.id}" in done.stdout
    assert "#17 Shop (down)" in done.stdout
    listed = run(made, "silence", "list")
    assert all(word in listed.stdout for word in ("s1", "team=shop", "active", "Jane", "deploying"))
    assert run(made, "silence", "end", "s1").returncode == 0
    ended = made.submitted[-1]
    assert isinstance(ended, EndSilence)
    for verb, says in (
        (("silence", "add", "team=shap", "--for", "2h"), "did you mean `shop`?"),
        (("silence", "add", "team=shop", "--for", "a while"), "write it like 800ms"),
        (("silence", "preview", "taem=shop"), "did you mean `team`?"),
        (("maintenance", "end", "s1"), "s1 is a silence, not a maintenance"),
    ):
        done = run(made, *verb)
        assert (done.returncode, says in done.stderr) == (1, True), done
    assert run(made, "silence", "add", "team=shop", "--for=1h", "--until=23:00").returncode == 2
    assert run(made, "maintenance", "list").stdout.strip() == "No maintenance."
    assert run(made, "maintenance", "add", "group=data", "--for", "1h").returncode == 0
    assert len(made.submitted) == 3


def test_silence_takes_start_and_end_times() -> None:
    made = busy_cluster()
    zone = ZoneInfo("Europe/Berlin")
    begin, end = (datetime.fromtimestamp(NOW + later_s, zone) for later_s in (3600, 7200))
    times = [f"{at:%Y-%m-%d %H:%M} Europe/Berlin" for at in (begin, end)]
    done = run(made, "silence", "add", "team=shop", "--starts", times[0], "--until", times[1])
    assert done.returncode == 0, done.stderr
    assert "--reason" in done.stderr
    (command,) = made.submitted
    assert isinstance(command, SetSilence)
    assert command.silence.starts_wall == begin.replace(second=0, microsecond=0).timestamp()
    assert command.silence.ends_wall == end.replace(second=0, microsecond=0).timestamp()
    done = run(made, "silence", "add", "team=shop", "--until", "next week")
    assert (done.returncode, "--until: 'next week' is not a valid time; write it like" in done.stderr) == (
        2,
        True,
    )


def test_incidents_show_muting_and_acknowledgement() -> None:
    made = busy_cluster()
    listed = run(made, "incidents").stdout
    assert "muted: silence" in listed
    assert "acknowledged by Joe" in listed
    detail = run(made, "incidents", "17").stdout
    assert "muted: silenced by Jane until 14:00 UTC: deploying" in detail
    assert "Notifications\n  none" in detail
    detail = run(made, "incidents", "18").stdout
    assert "acknowledged by Joe" in detail
    assert "firing to chat: delivered by b, slack: ok" in detail


def test_an_incident_says_that_a_relapse_needs_another_acknowledgement() -> None:
    made = busy_cluster()
    assert "watchtower ack 18" not in run(made, "incidents", "18").stdout
    state, relapse = made.snap.state, records.problem(1, failures=2, failed_wall=NOW)
    incident = replace(state.incidents[18], course=Course(outage=relapse))
    made.turn(state=replace(state, incidents={**state.incidents, 18: incident}))
    assert "rings if that lasts, unless: watchtower ack 18" in run(made, "incidents", "18").stdout


def test_unknown_id_is_a_usage_error() -> None:
    """It is not reported as a failure of the peers."""
    made = busy_cluster()
    for words in (("incidents", "99"), ("notifications", "nothing-like-it")):
        done = run(made, *words)
        assert (done.returncode, "no peer answers" in done.stderr) == (2, False)
        assert f"{words[0][:-1]} {words[1]} not found" in done.stderr


def test_notifications_are_filtered_and_shown_in_detail() -> None:
    made = busy_cluster()
    key = next(iter(made.snap.state.notifications))
    assert key in run(made, "notifications", "--channel", "chat", "--stage", "delivered").stdout
    assert "No notifications." in run(made, "notifications", "--channel", "mail").stdout
    done = run(made, "notifications", "--stage", "delivred")
    assert "did you mean `delivered`?" in done.stderr
    assert "1 at " in run(made, "notifications", key).stdout
    assert "failing: 550 no such user" in run(made, "channels").stdout


def test_a_notification_says_until_when_it_waits() -> None:
    made = busy_cluster()
    state = made.snap.state
    item = replace(next(iter(state.notifications.values())), stage=Stage.PENDING, is_held=True)
    made.snap = replace(made.snap, state=replace(state, notifications={item.id: item}))
    assert "its group; next attempt at " in " ".join(run(made, "notifications").stdout.split())


class Sending(World):
    """A cluster that applies tests and drills to the ledger, and settles each with a preset outcome."""

    outcomes: dict[str, tuple[Stage, str]] = {}

    async def submit(self, command: Command, *, timeout_s: float = 2.0) -> Answer | None:
        """Apply it, and have it delivered at once."""
        await super().submit(command, timeout_s=timeout_s)
        state = self.snap.state
        if isinstance(command, TryChannels):
            state, answer = queue_test_messages(state, command)
            rows = {key: self._settled(item) for key, item in state.notifications.items()}
            self.turn(state=replace(state, notifications=rows))
            return answer
        if isinstance(command, StartDrill):
            state, answer = start_drill(state, command)
            arrived = replace(state.drill, arrived_wall=command.at_wall + 7)
            self.turn(state=replace(state, drill=arrived))
            return answer
        return self.answer

    def _settled(self, item: Any) -> Any:
        stage, response = self.outcomes.get(item.channel, (Stage.DELIVERED, "250 ok"))
        outcome = Outcome.ACCEPTED if stage is Stage.DELIVERED else Outcome.DEAD
        attempt = Attempt(
            number=1, peer=item.sender, outcome=outcome, detail=response, at_wall=item.created_wall
        )
        settled_wall = item.created_wall + 1.2
        return replace(item, stage=stage, attempts=(attempt,), settled_wall=settled_wall, receipt=response)


def test_every_peer_tries_every_channel_and_each_answer_is_a_line() -> None:
    made = Sending(world().snap.settings)
    done = run(made, "notify", "test", "mail", "--from", "c", "--from", "a")
    assert (done.returncode, done.stderr) == (0, "")
    lines = done.stdout.splitlines()
    assert lines[0].split() == ["mail", "from", "c", "accepted", "1.2", "s", "250", "ok"]
    assert lines[-1].startswith("2 of 2 accepted.")
    made.outcomes = {"chat": (Stage.DEAD, "404 no_service")}
    done = run(made, "notify", "test", "--json")
    doc = json.loads(done.stdout)
    assert (done.returncode, doc["accepted"], len(doc["tests"])) == (2, 3, 6)
    assert {one["outcome"] for one in doc["tests"] if one["channel"] == "chat"} == {"refused"}
    assert run(made, "notify", "test", "chap").returncode == 1


def test_a_drill_is_waited_for() -> None:
    made = Sending(world().snap.settings)
    done = run(made, "drill", "--channel", "mail")
    assert (done.returncode, done.stderr) == (0, "")
    assert "Acknowledged after 7 s." in done.stdout
    late = busy_cluster()
    missed = Drill(channel="chat", started_wall=NOW - 5000)
    late.turn(state=replace(late.snap.state, drill=missed))
    assert run(late, "drill").returncode == 2


def test_the_token_of_the_file_is_taken(tmp_path: Path) -> None:
    """A user who can read the file needs no --token."""
    made = busy_cluster()

    async def call() -> Done:
        async with serving(made) as (server, _):
            file = tmp_path / "watchtower.yaml"
            file.write_text(
                "http:\n"
                f"  listen: 127.0.0.1:{server.port}\n"
                "  tokens:\n"
                f"    ops-lead: {{scope: write, token: {WRITE}}}\n"
                "services:\n"
                "  shop: https://shop.example.com\n"
            )
            return await asyncio.to_thread(watchtower, "ack", "17", "--config", str(file))

    done = asyncio.run(call())
    assert done.returncode == 0, done.stderr
    assert len(made.submitted) == 1


@pytest.mark.parametrize(
    ("guess", "spelled_out"),
    [
        ("incidents list", "incidents"),
        ("incidents --open --limit 1 list", "incidents --open --limit 1"),
        ("incident #17", "incidents 17"),
        ("incidents shop", "incidents --service shop"),
        ("notifications list --stage Waiting", "notifications --stage pending"),
        ("channels list", "channels"),
        ("silence", "silence list"),
        ("silence delete s1", "silence end s1"),
        ("silence preview shop orders-db", "silence preview service=shop,orders-db"),
        ("ack shop --author Jane", "ack 17 --by Jane"),
        ("ack orders-db --undo", "ack 18 --withdraw"),
    ],
)
def test_aliases_give_the_same_output(guess: str, spelled_out: str) -> None:
    one, other = (run(busy_cluster(), *line.split()) for line in (guess, spelled_out))
    assert (one.returncode, other.returncode, one.stdout) == (0, 0, other.stdout), one.stderr


def test_a_silence_needs_only_a_service() -> None:
    made = world(applies=True)
    assert run(made, "silence", "add", "shop").returncode == 0
    (silence,) = made.snap.state.silences.values()
    assert silence.matchers == (Matcher(label="service", patterns=("shop",)),)
    assert silence.ends_wall - silence.starts_wall == 3600


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (("ack", "shopp"), "did you mean `shop`"),
        (("ack", "orders-db"), "has no open incident"),
        (("ack", ""), "Invalid value"),
        (("silence", "add", "shopp"), "did you mean `shop`"),
        (("silence", "add", "", "severity=critical"), "an empty argument"),
    ],
)
def test_a_wrong_name_changes_nothing(words: tuple[str, ...], says: str) -> None:
    made = world(applies=True)
    made.open("shop", 17)
    before, done = made.snap.state, run(made, *words)
    assert (done.returncode != 0, made.snap.state) == (True, before)
    assert says in done.stderr


@pytest.mark.parametrize(
    ("words", "code", "says"),
    [
        ("shop", 2, "shop down, incident 17"),
        ("orders-db", 0, "orders-db up"),
        ("orders-* shop", 2, "1 of 2 services not up"),
        ("shopp", 3, "did you mean `shop`"),
        ("orders-db shopp", 3, "shopp"),
        ("nosuch=x", 3, "nosuch"),
    ],
)
def test_the_status_of_some_services(words: str, code: int, says: str) -> None:
    made = world()
    made.open("shop", 17)
    made.held_verdicts["shop"] = held_verdict(Level.DOWN)
    done = run(made, "status", *words.split())
    assert done.returncode == code
    assert says in done.stdout.splitlines()[0]


def test_a_missing_token_error_names_the_option_not_the_header() -> None:
    assert "--token or WATCHTOWER_TOKEN" in run(world(), "silence", "add", "shop", token="").stderr
