"""Slack: posting and amending a message, and searching the channel's history.

apprise's plugin parses the URL; the requests are ours. `?server=https://chat.example.com` on a slack:// URL
selects a Slack-compatible server, as the tests and the demo do. Plain HTTP is allowed only to loopback.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterator
from typing import Any, Final
from urllib.parse import unquote, urlsplit

import requests
from apprise.plugins.slack import NotifySlack, SlackMode
from apprise.utils.parse import parse_list
from msgspec.structs import replace

from watchtower.core.alerting.mentions import EVERYBODY
from watchtower.core.formatting import clean
from watchtower.core.model import Outcome
from watchtower.errors import DeliveryError
from watchtower.notify.delivery.claims import Found, Trace
from watchtower.notify.delivery.failures import phrase
from watchtower.notify.delivery.hooks import current
from watchtower.notify.delivery.recorder import Ending, Proof, Recorder
from watchtower.notify.delivery.responses import read
from watchtower.notify.message import ACKNOWLEDGED, Message, has_delivery_id
from watchtower.notify.providers.plugin import Plugin
from watchtower.notify.providers.slack.blocks import SLACK_EVENT, Json, slack_bare, slack_payload
from watchtower.notify.providers.slack.errors import CLASSES, CODE, UNKNOWN, Course, ErrorClass, Scope
from watchtower.notify.providers.slack.targets import Form, Target, target_of
from watchtower.outbound.proxies import is_loopback

SERVER_OPTION: Final = "server"
_RECEIPT: Final = re.compile(r"(?P<channel>[CGD][A-Z0-9]{7,})/(?P<ts>\d{1,12}\.\d{1,9})")
_SCOPES: Final = re.compile(r"[a-z:.,_]{1,70}")
_TO: Final = re.compile(r"[?&;]to=([^&;]+)", re.IGNORECASE)
_TOKEN: Final = re.compile(r"xox[a-z][.-].*")
_TOO_LARGE: Final = 413
_LOOKUP: Final = "users.lookupByEmail"

PAGES_MAX: Final = 5
HISTORY_PAGE: Final = 100
CHANNELS_PAGE: Final = 999
CLOCK_ERROR_S: Final = 7_200.0
"""Allowance for the clock of the peer that created the notification."""


class SlackError(Exception):
    """A request has failed. `code` and `kind` are set if Slack has said why."""

    def __init__(self, why: str, code: str = "", kind: ErrorClass | None = None) -> None:
        super().__init__(why)
        self.code = code
        self.kind = kind

    def concerns(self, *scopes: Scope) -> bool:
        """True if Slack has refused the request because of one of these."""
        return self.kind is not None and self.kind.scope in scopes

    def ending(self, recorder: Recorder) -> Ending:
        """The result of the attempt that this error has ended."""
        seen = recorder.ending(is_accepted=False)
        kind = self.kind
        is_lookup = recorder.last.is_preparation
        if kind is None or seen.outcome is not Outcome.REJECTED:
            return seen
        if kind.course is not Course.UNCERTAIN:
            return replace(
                seen,
                detail=str(self),
                is_permanent=kind.course is Course.LASTING,
                is_about_content=self.concerns(Scope.MESSAGE, Scope.THREAD) and not is_lookup,
            )
        if is_lookup:
            return Ending(outcome=Outcome.NOT_SENT, detail=str(self))
        return Ending(outcome=Outcome.AMBIGUOUS, detail=f"sent, then {self}")


# Posting


class Slack(Plugin, NotifySlack):  # type: ignore[no-untyped-call] # apprise is untyped
    """Posts one Message to a Slack webhook or bot channel.

    A bot posts later messages about an incident as replies to the first.
    """

    request_rate_per_sec = 0
    own_options = (SERVER_OPTION,)

    def __init__(self, *, has_lost_target: bool = False, **arguments: Any) -> None:
        super().__init__(**arguments)  # type: ignore[no-untyped-call] # apprise is untyped
        self.target = target_of(self.channels[0] or "")
        self._is_named = bool(parse_list(arguments.get("targets")))  # type: ignore[no-untyped-call] # apprise is untyped
        self._has_lost_target = has_lost_target
        self._is_elsewhere = False
        self._error: SlackError | None = None
        if server := arguments["qsd"].get(SERVER_OPTION):
            self._direct_at(server)

    @staticmethod
    def parse_url(url: str) -> Any:  # type: ignore[override] # as in apprise's plugin
        """Parse the URL as apprise does, and note if a recipient is lost: only the last `to=` is kept."""
        arguments = NotifySlack.parse_url(url)  # type: ignore[no-untyped-call] # apprise is untyped
        return arguments and arguments | {"has_lost_target": len(set(_TO.findall(url))) > 1}

    @staticmethod
    def parse_native_url(url: str) -> Any:
        """Parse a webhook URL. apprise mistakes a GovSlack webhook with options for one at slack.com."""
        address, _, options = url.partition("?")
        hook = NotifySlack.parse_native_url(address)  # type: ignore[no-untyped-call] # apprise is untyped
        if not hook or not hook.get("token_a"):
            return hook
        mode = f"&mode={hook['mode']}" if "mode" in hook else ""
        query = f"{options}{mode}".removeprefix("&")
        return Slack.parse_url(
            f"slack://{hook['token_a']}/{hook['token_b']}/{hook['token_c']}/?{query}".removesuffix("?")
        )

    @property
    def is_bot(self) -> bool:
        """True for a bot token. Responses to a bot include the channel and timestamp of the message."""
        return self.mode == SlackMode.BOT

    @property
    def connections_url(self) -> str:
        """The method that opens a connection for Socket Mode."""
        is_gov = self.mode == SlackMode.WEBHOOK_GOV and not self._is_elsewhere
        return ("https://slack-gov.com/api/{}" if is_gov else self.api_url).format("apps.connections.open")

    def _direct_at(self, server: str) -> None:
        """Talk to a Slack-compatible server instead of Slack. Raises DeliveryError for an unusable one."""
        server = unquote(server)
        split = urlsplit(server)
        if split.scheme not in ("http", "https") or not split.hostname:
            raise DeliveryError(f"{SERVER_OPTION}= needs a URL like https://chat.example.com")
        if split.scheme == "http" and not is_loopback(split.hostname):
            raise DeliveryError(
                f"{SERVER_OPTION}= over plain http would send the token unencrypted; use https"
            )
        base = server.rstrip("/")
        self.webhook_url = f"{base}/services"
        self.webhook_gov_url = f"{base}/services"
        self.api_url = f"{base}/api/{{}}"
        self._is_elsewhere = True

    def check(self) -> None:
        """Refuse a workflow, and a bot without a recipient."""
        if self.workflow_path:
            raise DeliveryError("Slack workflows cannot confirm a delivery; use a webhook or a bot")
        if self.is_bot and not self._is_named:
            raise DeliveryError(
                f"the URL names no Slack channel, so everybody in {self.target.text} would get the alerts; "
                "add /#name after the token"
            )

    def cautions(self) -> Iterator[str]:
        """Warn about anything that may keep the message from its intended recipient."""
        if self._has_lost_target:
            yield "only the last to= is used; make one channel per recipient and list them in `alert:`"
        if self.is_bot:
            yield from self.target.cautions()
        elif self.target.form is Form.ADDRESS:
            yield "a Slack webhook cannot look up a mail address; use a bot token (xoxb-...)"
        if (self.user or self._is_named) and not (self.is_bot or self._is_elsewhere):
            yield (
                "a Slack webhook ignores the channel and the user name in this URL: it uses those that it "
                "was created with; create one webhook for each channel, or use a bot token (xoxb-...)"
            )

    def addressing(self) -> str:
        """Who gets the message, and from whom. Slack's own webhooks ignore what the URL says about that."""
        target = self.target
        is_heeded = self.is_bot or self._is_elsewhere
        to = target.text if is_heeded and self._can_address(target) else "the channel of the webhook"
        thread = f" in thread {target.thread_ts}" if target.thread_ts else ""
        sender = self.user if self.user and is_heeded else "the Slack app"
        return clean(f"to {_TOKEN.sub('***', to)}{thread}, from {_TOKEN.sub('***', sender)}", 300)

    def _can_address(self, target: Target) -> bool:
        return self.is_bot or (self._is_named and target.form is not Form.ADDRESS)

    def send(self, *arguments: Any, **options: Any) -> bool:
        """Post `message`, in place of the text that apprise passes.

        `check` refuses workflows and several recipients, but a peer that is started with them delivers.
        """
        if self.workflow_path:
            return bool(NotifySlack.send(self, *arguments, **options))  # type: ignore[no-untyped-call] # apprise is untyped
        recorder = current()
        if recorder is None or self.message is None:
            raise DeliveryError("a Slack message is sent only within an attempt")
        answers = []
        message = self.message
        for written in self.channels:
            try:
                answers.append(self._deliver(target_of(written or ""), message, recorder))
            except SlackError as error:
                self._error = error
            message = replace(message, opened=None)  # the thread is that of the first recipient
        if self._error is not None:
            return False
        answer = answers[0]
        receipt = f"{answer.get('channel', '')}/{answer['ts']}" if answer.get("ts") else ""
        recorder.settled = Ending(outcome=Outcome.ACCEPTED, detail="HTTP 200", receipt=receipt)
        return True

    def ending(self, recorder: Recorder, *, is_accepted: bool, proof: Proof) -> Ending:
        """The result of the attempt, by the class of Slack's error."""
        if self._error is not None:
            return self._error.ending(recorder)
        return super().ending(recorder, is_accepted=is_accepted, proof=proof)

    def _deliver(self, target: Target, message: Message, recorder: Recorder) -> Json:
        """Post into the thread of the URL or of the incident, and outside if that is refused."""
        channel, ts = _place(message)
        thread = Json()
        if target.thread_ts:
            thread = self._recipient(target, recorder) | {"thread_ts": target.thread_ts}
        # In a thread, @here and @channel notify nobody.
        elif self.is_bot and ts and set(EVERYBODY).isdisjoint(message.mentions):
            thread = {"channel": channel, "thread_ts": ts}
            thread |= {"reply_broadcast": True} if message.is_broadcast else {}
        try:
            if thread:
                return self._post(thread, message)
        except SlackError as error:
            # The URL may name another recipient by now.
            if not error.concerns(Scope.THREAD, Scope.RECIPIENT) and error.kind is not UNKNOWN:
                raise
        return self._post(self._recipient(target, recorder), message)

    def _recipient(self, target: Target, recorder: Recorder) -> Json:
        if not self._can_address(target):
            return {}
        if target.form is not Form.ADDRESS:
            return {"channel": target.text}
        with recorder.preparing():
            match self.get(_LOOKUP, {"email": target.text}):
                case {"user": {"id": str(user)}}:
                    return {"channel": user}
        raise SlackError(f"{_LOOKUP}: the response contains no user")

    def _post(self, address: Json, message: Message) -> Json:
        sender = {"username": self.user} if self.user else {}
        return self._write(
            "chat.postMessage", address | sender, slack_payload(message, is_bot=self.is_bot), message
        )

    def _write(self, method: str, address: Json, payload: Json, message: Message) -> Json:
        """Send `payload`, or `message` as text if Slack refuses that."""
        base = self.webhook_gov_url if self.mode == SlackMode.WEBHOOK_GOV else self.webhook_url
        url = (
            self.api_url.format(method)
            if self.is_bot
            else f"{base}/{self.token_a}/{self.token_b}/{self.token_c}"
        )
        try:
            return self._request(url, body=address | payload)
        except SlackError as error:
            if not (error.kind and error.kind.course is Course.LASTING and error.concerns(Scope.MESSAGE)):
                raise
            kept = {"metadata": payload["metadata"]} if self.is_bot and "metadata" not in error.code else {}
        return self._request(url, body=address | slack_bare(message, is_bot=False) | kept)

    def amend(self, message: Message, recorder: Recorder, *, may_exist: bool) -> Ending:
        """Post `message` as a reply to `message.opened`, or replace that message with it."""
        channel, ts = _place(message)
        is_reply = message.kind == ACKNOWLEDGED
        thread_ts = self.target.thread_ts or ts
        try:
            with recorder.preparing():
                if may_exist and _is_amended(self, message, channel, thread_ts):
                    return Ending(outcome=Outcome.ACCEPTED, detail="found in the thread")
        except SlackError as error:
            if is_reply or recorder.last.retry_after_s:  # a second edit does no harm
                return error.ending(recorder)
        recorder.start_over()
        try:
            if is_reply:
                self._post({"channel": channel, "thread_ts": thread_ts}, message)
            else:
                payload = slack_payload(message, is_bot=True)
                payload["metadata"]["event_payload"] |= _mark_of_edit(message)
                # An edit that has only text must remove the old blocks.
                self._write("chat.update", {"channel": channel, "ts": ts, "blocks": []}, payload, message)
        except SlackError as error:
            return error.ending(recorder)
        return Ending(outcome=Outcome.ACCEPTED, detail="HTTP 200")

    def get(self, method: str, query: Json) -> Json:
        """The answer of a method that only reads. Raises SlackError."""
        try:
            return self._request(self.api_url.format(method), query=query)
        except SlackError as error:
            raise SlackError(f"{method}: {error}", error.code, error.kind) from None

    def _request(self, url: str, *, query: Json | None = None, body: Json | None = None) -> Json:
        headers = {"User-Agent": self.app_id, "Accept": "application/json"}
        headers |= {"Authorization": f"Bearer {self.access_token}"} if self.is_bot else {}
        headers |= {"Content-Type": "application/json; charset=utf-8"} if body else {}
        try:
            response = requests.request(
                "POST" if body else "GET",
                url,
                params=query,
                data=json.dumps(body) if body else None,
                headers=headers,
                verify=self.verify_certificate,
                timeout=self.request_timeout,
                allow_redirects=False,
            )
        except requests.RequestException as error:
            raise SlackError(phrase(error)) from None
        answer = read(response.content)
        if response.status_code == 200 and (
            answer.get("ok") is True if self.is_bot else response.content == b"ok"
        ):
            return answer
        raise _refusal(response.status_code, answer, response.content)


def _refusal(status: int, answer: Json, body: bytes) -> SlackError:
    """The error in a response. The API sends its code in JSON; a webhook sends it as the whole body.

    The API mostly does so with status 200.
    """
    code = str(answer.get("error", "")) if answer else body[:100].decode("ascii", "replace").strip()
    if status == _TOO_LARGE and code not in CLASSES:
        kind = CLASSES["msg_too_long"]
        return SlackError(f"HTTP {status}; {kind.remedy}", kind=kind)
    # Any other status says more than a code that we do not know.
    is_new = CODE.fullmatch(code) and (status == 400 or (status == 200 and answer))
    if code not in CLASSES and not is_new:
        return SlackError(f"HTTP {status}")
    kind = CLASSES.get(code, UNKNOWN)
    needed = str(answer.get("needed", ""))
    said = f"Slack says {code}" if status == 200 else f"HTTP {status}: {code}"
    scopes = f" ({needed})" if _SCOPES.fullmatch(needed) else ""
    return SlackError(f"{said}{scopes}; {kind.remedy}", code, kind)


def is_receipt(receipt: str) -> bool:
    """True for the receipt of a bot's message."""
    return _RECEIPT.fullmatch(receipt) is not None


def _place(message: Message) -> tuple[str, str]:
    """Channel and time of the incident's first message, as Slack's answer named them; "" where unknown."""
    match = _RECEIPT.fullmatch(message.opened.receipt if message.opened else "")
    return (match["channel"], match["ts"]) if match else ("", "")


# Searching


def search_history(plugin: Slack, delivery_id: str, since_wall: float, thread: str = "") -> Found:
    """Search the channel, back to `since_wall`, for a message with this delivery id in its metadata.

    Replies are not in the history, so those to the receipt `thread` are read too. The bot needs the scope
    `channels:history`, and `channels:read` to resolve a channel's name (`groups:*` for a private channel).
    """
    try:
        channel = _channel_id(plugin, plugin.target)
        thread = f"{channel}/{plugin.target.thread_ts}" if plugin.target.thread_ts else thread
        for place, message in _messages(plugin, channel, thread, since_wall - CLOCK_ERROR_S):
            if _has_delivery_id(message, delivery_id):
                return Found(trace=Trace.PRESENT, receipt=f"{place}/{message.get('ts', '')}")
    except SlackError as why:
        return Found(trace=Trace.UNKNOWN, detail=str(why))
    return Found(trace=Trace.ABSENT, detail="not in the channel's history")


def _is_amended(plugin: Slack, message: Message, channel: str, thread_ts: str) -> bool:
    """True if the thread has this reply, or shows this edit."""
    query = {"channel": channel, "ts": thread_ts, "limit": HISTORY_PAGE, "include_all_metadata": "true"}
    for posted in _items(plugin, "conversations.replies", "messages", query):
        if _has_delivery_id(posted, message.delivery_id):
            return message.kind == ACKNOWLEDGED or _mark_of_edit(message).items() <= _metadata(posted).items()
    return False


def _mark_of_edit(message: Message) -> Json:
    """The metadata by which any peer can tell which state a message shows."""
    if message.is_resolved:
        return {"ended": True}
    return {"state": hashlib.sha256(ascii(message.notes).encode()).hexdigest()[:16]}


def _channel_id(plugin: Slack, target: Target) -> str:
    if target.form is Form.ID and not target.text.startswith(("U", "W")):
        return target.text
    if target.form is not Form.NAME:
        raise SlackError("only a channel can be searched")
    try:
        found = _find_channel_id(plugin, target, "public_channel,private_channel")
    except SlackError as why:
        if why.code not in ("missing_scope", "invalid_types"):
            raise
        # Private channels need a scope of their own, which a bot in a public one may lack.
        found = _find_channel_id(plugin, target, "public_channel")
    if not found:
        raise SlackError("the bot cannot see the channel")
    return found


def _find_channel_id(plugin: Slack, target: Target, kinds: str) -> str:
    """The id of the channel; "" if it is not among those of these kinds."""
    query = {"limit": CHANNELS_PAGE, "exclude_archived": "true", "types": kinds}
    channels = _items(plugin, "conversations.list", "channels", query)
    return next(
        (str(channel.get("id", "")) for channel in channels if target.is_called(str(channel.get("name")))), ""
    )


def _messages(plugin: Slack, channel: str, thread: str, oldest_wall: float) -> Iterator[tuple[str, Json]]:
    """The history of `channel`, then the replies in `thread`, each with its channel id."""
    query = {"oldest": f"{max(0.0, oldest_wall):.6f}", "limit": HISTORY_PAGE, "include_all_metadata": "true"}
    for message in _items(plugin, "conversations.history", "messages", {"channel": channel, **query}):
        yield channel, message
    channel, _, ts = thread.partition("/")
    if not ts:
        return
    query = {"channel": channel, "ts": ts, **query}
    try:
        for message in _items(plugin, "conversations.replies", "messages", query):
            yield channel, message
    except SlackError as why:
        # A deleted message has no replies.
        if why.code not in ("thread_not_found", "message_not_found"):
            raise


def _items(plugin: Slack, method: str, field: str, query: Json) -> Iterator[Json]:
    """The objects in `field` on all pages.

    Raises SlackError after PAGES_MAX pages, because the wanted object may be on an unread page.
    """
    cursor = ""
    for _ in range(PAGES_MAX):
        page = plugin.get(method, query | ({"cursor": cursor} if cursor else {}))
        if isinstance(items := page.get(field), list):
            yield from (item for item in items if isinstance(item, dict))
        metadata = page.get("response_metadata")
        cursor = str(metadata.get("next_cursor", "")) if isinstance(metadata, dict) else ""
        if not cursor:
            if page.get("has_more"):
                break
            return
    raise SlackError(f"{method}: too many pages to read")


def _has_delivery_id(posted: Json, delivery_id: str) -> bool:
    if metadata := _metadata(posted):
        return metadata.get("delivery_id") == delivery_id
    # A server that refuses metadata was sent the id in the footer of the text alone.
    return has_delivery_id(str(posted.get("text", "")), delivery_id)


def _metadata(posted: Json) -> Json:
    """What we have attached to the message."""
    match posted:
        case {"metadata": {"event_type": kind, "event_payload": dict(payload)}} if kind == SLACK_EVENT:
            return payload
    return {}
