"""Recipients and senders of apprise's own plugins are used as written, or named."""

from __future__ import annotations

import pytest
from support.notify.builders import settings

from watchtower.notify import channels

GRID = "sendgrid://CANARY:wt@example.com/"
GUN = "mailgun://wt@example.com/CANARY/"
SES = "ses://wt@example.com/CANARY/CANARY/us-east-1/"
SMS = f"twilio://AC{'a' * 32}:{'b' * 32}@15551230000/"
TELEGRAM = "tgram://123456789:CANARY/"


@pytest.mark.parametrize(
    ("url", "addressing"),
    [
        *(
            (f"{url}?to={address}", f"to {address}, from wt@example.com")
            for url in (GRID, GUN, SES)
            for address in ("pat.o'neill@example.com", "ops+db@example.com")
        ),
        (f"{GUN}ops@example.com?from=d'arcy@example.com", "to ops@example.com, from d'arcy@example.com"),
        (f"{GUN}?to=Ops <ops@example.com>&from=Alerts", "to ops@example.com, from wt@example.com"),
        (f"{SMS}?to=+1 (555) 123-0001", "to +15551230001, from +15551230000"),
        (f"{TELEGRAM}-1001234567890:7", "to -1001234567890:7"),
        ("matrixs://me:CANARY@chat.example.com/#ops:example.com", "to #ops:example.com"),
        ("jsons://me:CANARY@hooks.example.com/CANARY?+key=CANARY", "to hooks.example.com"),
        ("jsons://eo1canary2canary.example.com", "to the destination in its URL"),
        ("ntfy://CANARY", "to the destination in its URL"),
        ("ntfys://ntfy.example.com/15551230001", "to the destination in its URL"),
        ("bark://bark.example.com/CANARY", "to bark.example.com"),
    ],
)
def test_a_valid_recipient_is_used_without_a_warning(url, addressing):
    channel = settings({"chat": url}).channels["chat"]
    assert (channels.addressing(channel), [*channels.cautions(channel)]) == (addressing, [])


@pytest.mark.parametrize(
    ("url", "words"),
    [
        (f"{GRID}?to=ann@example.com&To=bob@example.com", "to= more than once"),
        (f"{GUN}?to=ann@example.com,ann.example.com", "so messages go to ann@example.com"),
        (f"{GUN}?to=ann@example.xn--p1ai", "ann@example.xn--p1ai cannot be used"),
        (f"{GUN}?from=alerts@corp", "come from wt@example.com"),
        (f"{SES}?to=jörg@example.com", "no valid recipient; write one address in ASCII"),
        (f"{GRID}ann@example.com/CANARY", "a recipient in the URL cannot be used"),
        (f"{SMS}15551230001/1555123", "1555123 cannot be used"),
        (f"{SMS}?to=15551230001,1555123OOO2", "with its country code"),
        (SMS, "names no valid recipient"),
        (f"{TELEGRAM}123/ops.team", "ops.team cannot be used"),
        (TELEGRAM, "whoever has recently written to the bot"),
    ],
)
def test_an_unusable_recipient_is_named_with_a_remedy(url, words):
    channel = settings({"chat": url}).channels["chat"]
    channels.validate(channel)
    (caution,) = channels.cautions(channel)
    assert words in caution
    assert "CANARY" not in caution
