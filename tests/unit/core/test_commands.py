"""The wire form of entries: the same bytes for equal entries, strict reading, newer versions, limits.

One sample of every command is here; arbitrary ones are in tests/property.
"""

from __future__ import annotations

import json

import msgspec
import pytest
from support.core.builders import WALL, Book, down, notice

from watchtower.core import commands as c
from watchtower.core.commands import ENTRY_BYTES_MAX, Command, Entry, NewerVersion, decode, encode
from watchtower.core.model import (
    COMMAND_VERSION,
    Acknowledgement,
    Checkpoint,
    Level,
    Matcher,
    Muted,
    MuteReason,
    Note,
    NoticeKind,
    Opinion,
    Outcome,
    Reading,
    Silence,
    SilenceKind,
)
from watchtower.core.records.audit import SentAudit
from watchtower.core.records.certificates import CertificateChange, Validity
from watchtower.core.records.chaos import Run, RunOutcome, RunUpdate
from watchtower.core.records.oncall import Swap
from watchtower.core.records.prometheus import Alert
from watchtower.core.records.revisions import PeerAnswer
from watchtower.core.records.statuspage import Post, PostStatus

BOOK = Book()
QUIET = Silence(
    id="s1",
    kind=SilenceKind.MAINTENANCE,
    matchers=(Matcher(label="team", patterns=("shop", "pay-*"), is_not=True),),
    author="ops-lead",
    reason="deploying",
    starts_wall=WALL,
    ends_wall=WALL + 60,
    created_wall=WALL,
)
CERTIFICATE = Validity(fingerprint="f00", name="*.test", issuer="CN=Test", begins_wall=1.0, expires_wall=9.0)
SAMPLES: list[Command] = [
    c.Mute(epoch=1, incident=2, muted=Muted(why=MuteReason.SILENCED, text="silenced"), at_wall=WALL),
    c.Drop(epoch=1, id="x", reason="silenced"),
    c.Retract(ids=("x",), at_wall=WALL, ended_wall=((1, WALL),)),
    c.Coalesce(
        epoch=1,
        draft=c.Draft(id="d", channel="chat", kind=NoticeKind.DIGEST, sender="a", notice=notice(Level.DOWN)),
        members=("x", "y"),
        at_wall=WALL,
    ),
    c.Flush(epoch=1, members=("n",), at_wall=1.0),
    c.Split(epoch=1, id="d", parts=()),
    c.Batch(commands=(c.Assign(epoch=1, id="d", sender="b"),)),
    c.SetSilence(silence=QUIET),
    c.EndSilence(id="s1", by="ops-lead", at_wall=WALL),
    c.Sweep(epoch=1, silences=("s1",)),
    c.AcknowledgeDigest(id="d1", ack=Acknowledgement(by="x", note="on it", at_wall=WALL)),
    c.Acknowledge(incident=1, ack=Acknowledgement(by="x", note="on it", at_wall=WALL), by="x", at_wall=WALL),
    c.TryChannels(id="t1", channels=("chat",), senders=("a", "b"), by="x", at_wall=WALL),
    c.StartDrill(channel="chat", by="schedule", at_wall=WALL),
    c.Found(cluster="x", members=("a", "b"), at_wall=WALL),
    c.Join(boot_id="b1", version="1", command_version=1, at_wall=WALL),
    c.Gone(epoch=1, peer="b", peer_session=2),
    c.Replace(epoch=1, seen=(), peers=("b",)),
    c.Report(
        seq=3,
        full=False,
        config_hash="h",
        at_wall=WALL,
        votes={"web": down(), "api": None},
        members_gen=1,
        checkpoint=Checkpoint(entries=512, hash="f00d"),
    ),
    c.Activate(epoch=1, gen=2, config_hash="h", at_wall=WALL),
    c.ClaimLease(epoch=1, renewals=2, length_ms=3, id="i"),
    c.Renew(epoch=1, length_ms=3, id="i"),
    c.Release(epoch=1),
    BOOK.opening(),
    BOOK.shifting(Level.DEGRADED),
    BOOK.closing(),
    c.Enqueue(epoch=1, incident=2, draft=BOOK.draft("chat", "web", "1"), at_wall=WALL),
    c.Assign(epoch=1, id="n", sender="b"),
    c.Claim(id="n", attempt=0, hold_ms=15_000, claim_id="k"),
    c.Settle(id="n", attempt=1, outcome=Outcome.AMBIGUOUS, at_wall=WALL, detail="timeout"),
    c.Ping(service="job", at_wall=WALL),
    c.Leaving(for_s=60.0, at_wall=WALL),
    c.Resize(members=("a", "b", "c", "d"), members_gen=1),
    c.AddPost(
        post=Post(
            id="1",
            page="p",
            incident="1",
            status=PostStatus.NOTICE,
            title="t",
            text="t",
            author="",
            at_wall=1.0,
        ),
        channels=("list",),
    ),
    c.PutAlerts(
        alerts={"alert/A/1": Alert(labels={"a": "b"}, starts_wall=1.0, ends_wall=3.0, received_wall=2.0)}
    ),
    c.SweepAlerts(epoch=1, before_wall=WALL),
    c.SendAudit(epoch=1, seen_wall=0.0, channel="chat", audit=SentAudit(at_wall=WALL, summary="s")),
    c.ProposeRevision(id="1", base=0, text_hash="f00", by="jane", summary="+ services.shop", at_wall=WALL),
    c.AnswerRevision(number=1, answer=PeerAnswer(notify=("chat",))),
    c.AcceptRevision(epoch=1, number=1, away=("c",), channels=("chat",), at_wall=WALL),
    c.EnactRevision(epoch=1, number=1, at_wall=WALL),
    c.NotifyNewcomers(epoch=1, number=1, channels=("cy",), at_wall=WALL),
    c.RefuseRevision(epoch=1, number=1, reason="b cannot run it", at_wall=WALL),
    c.RecordPage(epoch=1, gen=1, page="pub", basis="1", feed_base="Shop/pub", row_ids={"title/A": "a"}),
    c.AddSwap(swap=Swap(id="1", rotation="web", person="bob", starts_wall=1.0, ends_wall=2.0), at_wall=WALL),
    c.EndSwap(id="1", at_wall=WALL),
    c.EditPost(id="1", by="jane", at_wall=WALL, text="t", affected=("k",)),
    c.DeletePost(id="1"),
    c.StartRun(run=Run(id="1", experiment="redis-down", deadline_s=60.0)),
    c.UpdateRun(id="1", update=RunUpdate(rev=1, outcome=RunOutcome.HELD), at_wall=WALL),
    c.AbortRun(id="1", by="jane"),
    c.InterruptRun(epoch=1, id="1", rev=1, at_wall=WALL),
    c.SetRestored(id="1", is_restored=True, detail="checked"),
    c.Gate(epoch=1, version=2),
    c.Upgrade(version=2),
    c.Forget(epoch=1, gen=1, services=("old",)),
    c.AddNote(incident=1, note=Note(by="jane", text="rolled back", at_wall=1.0)),
    c.Arm(epoch=1, gen=1, at_wall=1.0, armed=("a",), paused=("b",), renamed={"new": "old"}),
    c.SetReadings(epoch=1, readings={"api.example.com": Reading(error="throttled"), "old": None}),
    c.ReportCertificates(
        changes=(CertificateChange(validity=CERTIFICATE, added=("web",), withdrawn=(("api", "b"),)),),
        at_wall=WALL,
    ),
]


def entry(command: Command, **fields: int) -> Entry:
    """An entry of peer a."""
    return Entry(**{"v": 1, "by": "a", "boot": "a-1", "seq": 7, "session": 1, "command": command, **fields})  # type: ignore[arg-type] # a mixed bag by intention


def test_there_is_a_sample_of_every_command() -> None:
    """Whoever adds a command adds it here."""
    assert {type(sample) for sample in SAMPLES} == set(Command.__args__)


@pytest.mark.parametrize("command", SAMPLES, ids=lambda command: type(command).__name__)
def test_round_trip(command: Command) -> None:
    text = encode(entry(command))
    assert decode(text) == entry(command)
    assert encode(decode(text)) == text


def test_equal_entries_have_the_same_bytes() -> None:
    """The order in which votes were added to a report does not show."""
    one, two = ({"a": down(), "b": None}, {"b": None, "a": down()})
    texts = {
        encode(entry(c.Report(seq=1, full=True, config_hash="h", at_wall=WALL, votes=votes)))
        for votes in (one, two)
    }
    assert len(texts) == 1


def test_the_wire_form_is_plain_json() -> None:
    """The text is JSON with the command's name in it, for whoever reads a journal with other tools."""
    text = encode(entry(c.Release(epoch=4)))
    assert json.loads(text) == {
        "v": 1, "by": "a", "boot": "a-1", "seq": 7, "session": 1, "command": {"type": "release", "epoch": 4},
    }  # fmt: skip


def test_an_entry_that_is_too_long_is_refused() -> None:
    """The proposer must split it. Entries up to the limit are accepted."""
    fits = c.Forget(epoch=1, gen=1, services=("x" * 1000,) * 65)
    assert len(encode(entry(fits))) <= ENTRY_BYTES_MAX
    with pytest.raises(ValueError, match="over the limit of 65536"):
        encode(entry(c.Forget(epoch=1, gen=1, services=("x" * 1000,) * 66)))


@pytest.mark.parametrize(
    "text",
    [
        "",
        "{}",
        "null",
        "[]",
        '{"v":1}',
        '{"v":"1"}',
        '{"v":1,"by":"a","boot":"","seq":1,"session":1,"command":{"type":"no such"}}',
        '{"v":1,"by":"a","boot":"","seq":1,"session":1,"command":{"type":"release"}}',
        '{"v":1,"by":"a","boot":"","seq":1,"session":1,"command":{"type":"release","epoch":"1"}}',
        '{"v":1,"by":"a","boot":"","seq":1,"session":1,"command":{"type":"release","epoch":1}} x',
        '{"v":1,"by":"a","boot":"","seq":1,"session":1,"command":{"type":"beat","service":"x","at_wall":null}}',
    ],
)
def test_an_invalid_entry_is_refused(text: str) -> None:
    """Anything that is not an entry raises a DecodeError, never something else."""
    with pytest.raises(msgspec.DecodeError):
        decode(text)


def test_a_newer_version_is_not_skipped() -> None:
    """An entry of a newer command version is not mistaken for garbage, even if its command is unknown."""
    text = f'{{"v":{COMMAND_VERSION + 1},"command":{{"type":"of the future"}}}}'
    with pytest.raises(NewerVersion, match=f"command version {COMMAND_VERSION + 1}, this peer knows"):
        decode(text)


def test_an_unknown_field_is_ignored() -> None:
    """A newer release may add fields under the same version; this one reads what it knows."""
    text = encode(entry(c.Release(epoch=4))).replace('"epoch":4', '"epoch":4,"why":"because"')
    assert decode(text) == entry(c.Release(epoch=4))


def test_an_opinion_is_encoded_as_text() -> None:
    """An entry with an unknown opinion is invalid."""
    command = c.Report(seq=1, full=True, config_hash="h", at_wall=WALL, default=Opinion.DOWN)
    with pytest.raises(msgspec.DecodeError, match="broken"):
        decode(encode(entry(command)).replace('"default":"down"', '"default":"broken"'))
