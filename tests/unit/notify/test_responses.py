"""Which responses report a rejection, and which retry delay they request.

The responses are from each provider's documentation; their plugins check only the status.
"""

from __future__ import annotations

import json

import pytest

from watchtower.notify.delivery import responses
from watchtower.notify.providers import catalog
from watchtower.outbound.failures import retry_after_s

REFUSED = {
    "Vonage": '{"message-count": "1", "messages": [{"status": "4", "error-text": "Bad Credentials"}]}',
    "seven": '{"success": "900", "messages": []}',
    "OneSignal": '{"id": "", "errors": ["All included players are not subscribed"]}',
    "MSG91": '{"type": "error", "message": "authentication failure"}',
    "Splunk On-Call": '{"result": "failure", "message": "x"}',
    "Clickatell": '{"messages": [{"apiMessageId": null, "accepted": false, "to": "1", "error": null}]}',
    "ClickSend": '{"response_code": "SUCCESS", "data": {"messages": [{"status": "INVALID_RECIPIENT"}]}}',
    "SMTP2GO": '{"data": {"succeeded": 0, "failed": 1, "failures": ["no such sender"]}}',
    "FCM": '{"success": 0, "failure": 1, "results": [{"error": "NotRegistered"}]}',
    "Kodi": '{"error": {"code": -32601, "message": "Method not found."}, "id": 1}',
    "PushDeer": '{"code": 80403, "error": "the key is wrong"}',
    "Spug": '{"code": 404, "msg": "no such template"}',
    "Slack": '{"ok": false, "error": "invalid_auth"}',
    "DingTalk": '{"errcode": 310000, "errmsg": "keywords not in content"}',
}
TAKEN = {
    "Vonage": '{"message-count": "1", "messages": [{"status": "0", "message-id": "0C"}]}',
    "seven": '{"success": "100", "messages": [{"success": true, "error": null, "error_text": null}]}',
    "OneSignal": '{"id": "b98881cc", "external_id": null, "errors": {"invalid_aliases": {}}}',
    "MSG91": '{"type": "success", "message": "3763646c3058373530393938"}',
    "Splunk On-Call": '{"result": "success", "entity_id": "x"}',
    "Clickatell": '{"messages": [{"apiMessageId": "7", "accepted": true, "error": null}], "error": null}',
    "ClickSend": '{"response_code": "SUCCESS", "data": {"messages": [{"status": "SUCCESS"}]}}',
    "SMTP2GO": '{"data": {"succeeded": 1, "failed": 0, "failures": []}}',
    "Burst SMS": '{"message_id": 1, "error": {"code": "SUCCESS", "description": "OK"}}',
    "WxPusher": '{"code": 1000, "success": true, "data": [{"code": 1000, "status": "x"}]}',
    "Bark": '{"code": 200, "message": "success"}',
    "Apprise": '{"error": ""}',
    "LaMetric": '{"success": {"id": "1", "path": "/api/v2/device/notifications/1"}}',
    "Twilio": '{"status": "queued", "error_code": null, "error_message": null}',
    "a page": "<html>OK</html>",
    "a list": "[]",
    "nonsense": "{" * 5_000,
}


@pytest.mark.parametrize(
    ("said", "is_refusal"),
    [*((one, True) for one in REFUSED.values()), *((one, False) for one in TAKEN.values())],
)
def test_a_rejection_is_recognized_in_the_body(said: str, is_refusal: bool) -> None:
    assert (responses.refusal_of(catalog.UNKNOWN, 200, said.encode()) is not None) is is_refusal


@pytest.mark.parametrize(
    ("said", "seconds"),
    [
        ({"retry-after": "1.5"}, 1.5),
        ({"retry_after": 4200}, 4.2),
        ({"retryAfterSeconds": 30}, 30.0),
        ({"retry_after": "soon"}, 0.0),
        ({"retry_after": -1}, 0.0),
        ({"retry_after": 10**400}, 0.0),
        ({}, 0.0),
    ],
)
def test_the_retry_delay_is_read_from_the_response(said: dict[str, object], seconds: float) -> None:
    """Each provider has its own name for it, and some count milliseconds."""
    refusal = responses.refusal_of(catalog.UNKNOWN, 429, json.dumps(said).encode())
    assert refusal.wait_s == pytest.approx(seconds)


@pytest.mark.parametrize(
    ("value", "seconds"),
    [
        ("", 0.0),
        ("7", 7.0),
        ("0", 1.0),
        ("99999999999", 900.0),
        ("Thu, 01 Jan 2026 00:00:30 GMT", 30.0),
        ("Thu, 01 Jan 2025 00:00:00 GMT", 1.0),
        ("soon", 0.0),
        ("-5", 0.0),
        ("7.5", 0.0),
        ("²", 0.0),
        ("9" * 5_000, 900.0),
    ],
)
def test_retry_after_in_seconds_or_as_a_date(value: str, seconds: float) -> None:
    """RFC 9110 section 10.2.3, clamped between 1 second and 15 minutes; invalid values are ignored."""
    assert retry_after_s(value, 1_767_225_600.0, responses.RETRY_AFTER_MAX_S) == pytest.approx(seconds)
