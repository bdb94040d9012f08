"""What is stored of an alert: no password, the same subject every time, and the latest annotations."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from watchtower.core.commands import PutAlerts
from watchtower.core.ledger import prometheus as ledger
from watchtower.core.ledger.prometheus_intake import ALERT_BYTES_MAX, Reception
from watchtower.core.model import State
from watchtower.core.records.prometheus import Alert, alert_title, fingerprint
from watchtower.core.schema.passwords import masked
from watchtower.core.schema.prometheus import shown_labels
from watchtower.core.versions import ORIGINAL_LABELS_SINCE

EMPTY = State(gate=ORIGINAL_LABELS_SINCE)


def _alert(instance: str, **annotations: str) -> Alert:
    return Alert(
        labels={"instance": instance}, annotations=annotations, starts_wall=1, ends_wall=99, received_wall=1
    )


def _put(state: State, keys: list[bytes], *alerts: Alert) -> State:
    return ledger.put(state, PutAlerts(alerts=dict(map(Reception(state, keys).stored, alerts))))[0]


@pytest.mark.parametrize(
    "text",
    [
        "pg://u:{}@db/x",
        "redis://:{}@db",
        "u:{}@tcp(db:3306)/",
        "http://a/?x=1&password={}&y",
        'dsn="u:{}@tcp(db:3306)/"',
        '{{"dsn":"u:{}@db:3306"}}',
        "no login (u:{}@/shop)",
        "http://a:80?to=b@c",
        "http://[::1]:80?to=b@c",
        "docker://api:1.4@sha256:0a",
        "http://a/?code=EUR",
        "mailto:a@b.example",
        "ssh://git@a:22/b@c",
    ],
)
def test_only_passwords_are_masked(text: str) -> None:
    """Images, users and other parameters stay."""
    assert masked(text.format("p@ss")) == text.format("***")


@pytest.mark.parametrize("keys", [[b"old"], [b"new", b"old"], [b"new"]])
def test_subjects_outlast_a_new_secret(keys: list[bytes]) -> None:
    """Alerts that differ only in a password stay apart, and a new fingerprint does not help to guess it."""
    sent = _alert("pg://u:hunter1@db"), _alert("pg://u:hunter2@db"), _alert("api:1@sha256:0a  b")
    before = _put(EMPTY, [b"old"], *sent)
    after = _put(before, keys, *sent)
    assert len(before.alerts) == 3
    assert after.alerts.keys() == before.alerts.keys()
    assert {one.labels["instance"] for one in after.alerts.values()} == {
        "pg://u:***@db",
        "api:1@sha256:0a  b",
    }
    assert "hunter" not in repr((before, after))
    assert fingerprint(sent[0].labels) not in repr(after)
    assert any(one.keyed_hashes for one in before.alerts.values())


def test_a_subject_that_was_stored_with_the_hash_of_its_password_stays() -> None:
    """Releases before command version 13 chose it, and its alert may still be firing."""
    sent = _alert("pg://u:hunter1@db")
    masked = replace(sent, labels=sent.labels | {"instance": "pg://u:***@db"})
    subject = f"alert/unnamed/pg://_db/{fingerprint(sent.labels)}"
    assert _put(replace(EMPTY, alerts={subject: masked}), [b"k"], sent).alerts.keys() == {subject}


@pytest.mark.parametrize(("gate", "text"), [(ORIGINAL_LABELS_SINCE - 1, "81"), (ORIGINAL_LABELS_SINCE, "99")])
def test_new_annotations_are_written_once(gate: int, text: str) -> None:
    """A copy that comes late, or from another replica, changes nothing."""
    first, later = _alert("a", used="81"), replace(_alert("a", used="99"), received_wall=2)
    state = _put(_put(State(gate=gate), [b"k"], first), [b"k"], later)
    assert [(one.annotations["used"], one.expires_wall) for one in state.alerts.values()] == [(text, 99)]
    assert all(_put(state, [b"k"], one) is state for one in (first, replace(later, url="http://b")))


def test_long_annotations_cost_no_alert_its_place() -> None:
    """They are cut to the size of one alert, and further when the ledger is full."""
    many = [_alert(str(n), description="x" * 99_999, summary="short") for n in range(300)]
    (one,) = _put(EMPTY, [b"k"], many[0]).alerts.values()
    assert 20_000 < one.size_bytes <= ALERT_BYTES_MAX
    assert one.annotations["summary"] == "short"
    assert len(_put(EMPTY, [b"k"], *many).alerts) == 300


def test_the_title_of_an_ipv6_instance() -> None:
    """The subject cannot have brackets."""
    (subject,) = _put(EMPTY, [b"k"], _alert("[2001:db8::1]:9100")).alerts
    assert alert_title(subject) == "unnamed on [2001:db8::1]:9100"


def test_other_forms_of_secrets() -> None:
    """These include an unescaped password, and a key that is too long to be a word."""
    assert masked("pg://u:p#s?s@db/x") == "pg://u:***@db/x"
    assert masked("http://a/?key=0123456789abcdef&code=EUR") == "http://a/?key=***&code=EUR"


def test_an_image_is_shown_and_keeps_its_released_subject() -> None:
    """With another subject, an older peer would make a second incident of it."""
    ((subject, alert),) = _put(EMPTY, [b"k"], _alert("docker://api:1.4@sha256:0a")).alerts.items()
    assert shown_labels(alert) == {"instance": "docker://api:1.4@sha256:0a"}
    assert subject.startswith("alert/unnamed/docker://_sha256:0a/")


def test_the_receiving_peer_cleans_the_reason() -> None:
    sent = _alert("a", summary="full\x1b.")
    assert Reception(EMPTY, [b"k"]).stored(sent)[1].reason == "full"


@pytest.mark.parametrize(("gate", "last"), [(ORIGINAL_LABELS_SINCE - 1, 10), (ORIGINAL_LABELS_SINCE, 30)])
def test_a_later_end_brings_the_last_texts(gate: int, last: int) -> None:
    state = _put(State(gate=gate), [b"k"], _alert("a"))
    for wall in (10, 30, 50):
        state = _put(state, [b"k"], replace(_alert("a", at=str(wall)), ends_wall=wall, received_wall=wall))
    (one,) = state.alerts.values()
    assert (one.is_resolved, one.ends_wall, one.annotations) == (True, last, {"at": str(last)})
