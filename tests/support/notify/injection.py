"""Hostile text that a monitored service could return, and checks that messages render it harmlessly.

Unit tests apply the checks to each format, and contract tests to messages at real sinks. The checks know the
rules of each format, but not how the product renders it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from html.parser import HTMLParser
from typing import Any

from msgspec.structs import replace
from slack_sdk.models.blocks import Block, RichTextElementParts
from support.notify import builders as made

from watchtower.core.model import Acknowledgement, Arrival, Evidence, NoticeKind, Opinion
from watchtower.notify.message import Message
from watchtower.notify.messages.render import render

HOSTILE = {
    "slack mentions": "<!channel> <!here> <!everyone> <@U123> <#C123> <!subteam^S1>",
    "slack link": "<https://evil.example|click here> &lt;!channel&gt;",
    "mass mentions": "@everyone @here @channel @all x@everyone",
    "discord mentions": "<@123456> <@!123456> <@&98765> <#4711> <:a:1> <t:1:R>",
    "a person": "ask @ops-lead or (@admin), mail ops@example.com",
    "html": "<script>alert(1)</script><img src=x onerror=alert(1)><b>bold</b>",
    "html ends": "</title><style>*{display:none}</style></pre></p></body>",
    "markdown link": "[Runbook](https://evil.example/login) ![x](https://evil.example/x.png)",
    "markdown reference": "[a][b]\n\n[b]: https://evil.example",
    "markdown autolink": "<https://evil.example> https://evil.example www.evil.example",
    "markdown marks": "# heading\n> quote\n* item\n**bold** _it_ ~~no~~ `code` ||spoiler|| ```\nblock",
    "markdown escapes": "\\[a\\](https://evil.example) \\\\*x*",
    "template": "{{ 7 * 7 }} {% raw %} ${HOME} {{ cycler.__init__.__globals__ }}",
    "mail header": "line one\r\nBcc: victim@example.com\r\n\r\nbody\n.\n",
    "control": "\x00\x1b[31mred\x07\x9b \u202egnp.exe \u200bzero\u2066width\u2069 \u2028next\u2029",
    "quotes": '"; DROP TABLE incidents; -- " \' `backtick`',
    "credentials": "postgres://probe:hunter2@db.internal/orders refused",
    "flood": "x" * 1_000_000,
    "flood of marks": "&<>*_`[" * 150_000,
    "emoji": "\U0001f525" * 200,
    "nothing": "",
}

_INVISIBLE = re.compile(
    r"[\x00-\x09\x0b-\x1f\x7f-\x9f\u200b-\u200f\u2028-\u202e\u2066-\u2069]".replace("\\n", "")
)
_TAGS = {"html", "head", "meta", "title", "body", "div", "p", "strong", "span", "br", "a", "h1", "h2"}
_TAGS |= {"style", "table", "tr", "td"}
_ATTRIBUTES = {"lang", "charset", "name", "content", "style", "href", "class", "dir", "role"}
_ATTRIBUTES |= {"width", "align", "valign", "cellpadding", "cellspacing"}
OURS = re.compile(r"https?://(runbooks|grafana|status|shop)\.example\.com|http://10\.0\.0\.\d:8080")
"""The addresses in the settings of builders.py. Only these may become links."""


def hostile_message(text: str) -> Message:
    """A message in which everything that could come from outside is `text`."""
    evidence = tuple(
        Evidence(peer=peer, opinion=opinion, text=text, latency_ms=3)
        for peer, opinion in (("a", Opinion.DOWN), ("b", Opinion.DEGRADED), ("c", Opinion.UP))
    )
    item = made.notification(
        notice_evidence=evidence,
        notice_reason=text,
        notice_instead_of=text,
        notice_instead_because=text,
        arrival=Arrival.MAYBE,
    )
    settings = made.settings()
    titled = replace(settings.services["shop"], title=text[:120] or "shop")
    return render(item, made.state(), replace(settings, services={"shop": titled}))


@cache
def hostile_messages(text: str) -> list[Message]:
    """Like `hostile_message`, for every kind of message."""
    evidence = (Evidence(peer="a", opinion=Opinion.DOWN, text=text),)
    settings = made.settings()
    titled = replace(settings.services["shop"], title=text[:120] or "shop")
    settings = replace(settings, services={"shop": titled})
    messages = [hostile_message(text)]
    for kind in NoticeKind:
        item = made.notification(kind, notice_evidence=evidence, notice_reason=text, channel=text[:60] or "c")
        state = made.state(replace(item, order=1, id="aa", kind=NoticeKind.FIRING))
        ack = Acknowledgement(by=text[:60], note=text[:200], at_wall=1.0)
        incident = replace(state.incidents[42], reason=text, evidence=evidence, ack=ack)
        state = replace(state, incidents={42: incident})
        messages.append(render(replace(item, members=("aa", "gone")), state, settings))
    messages += [
        render(made.notification(service=f"{what}/{text[:80]}", notice_reason=text), made.state(), settings)
        for what in ("channel", "drill")
    ]
    return messages


def assert_inert_text(text: str) -> None:
    """Check text that a channel may search for links and mentions by itself."""
    assert not _INVISIBLE.search(text), _INVISIBLE.search(text)
    assert not re.search(r"@(everyone|here|channel|all|room)\b", text)
    assert not re.search(r"(?<![\w.+-])@\w", text)
    assert not re.search(r"<[!@#&/?a-zA-Z]", OURS.sub("", text))
    assert "hunter2" not in text
    for link in re.findall(r"\w+://\S*", text):
        assert OURS.match(link), link
    assert "www.evil" not in text


def assert_inert_markdown(text: str) -> None:
    """Assert that only our own markup and links take effect, under CommonMark's escaping rules."""
    bare = re.sub(r"\\[\\`*_\[\]#|~<>+.)=-]", "x", text)
    for link in re.findall(r"\[[^\]]*\]\(([^)]*)\)", bare):
        assert OURS.match(link), link
    bare = re.sub(r"\[[^\]]*\]\([^)]*\)", "", bare)
    bare = re.sub(r"`(https://shop\.example\.com/health|192\.0\.2\.9:5432)`", "", bare)
    assert not re.search(r"[\[\]`~|<>]", bare.replace(" | ", "")), bare
    assert not re.search(r"(?m)^\s*(#|\d+\.|[*+]\s)", bare), bare
    assert_inert_text(re.sub(r"\[[^\]]*\]\(", "(", re.sub(r"\\(.)", r"\1", text)))


def assert_inert_slack(payload: dict[str, Any]) -> None:
    """Assert that only our own links have angle brackets, and that Slack's limits are met."""
    parsed = [block for block in payload.get("blocks", ()) if block["type"] != "rich_text"]
    for text in slack_texts(payload | {"blocks": parsed}):
        for control in re.findall(r"<[^>]*>?", text):
            assert re.fullmatch(r"<https?://[^|>\s]+(\|[^<>|]+)?>", control), control
            assert OURS.match(control[1:]), control
        assert not re.search(r"&(?!amp;|lt;|gt;)", text)
    for text in slack_texts(payload):
        assert not re.search(r"@(everyone|here|channel|all)\b", text)
        assert not _INVISIBLE.search(text)
    assert 0 < len(payload["text"]) <= 4_000
    assert len(payload.get("blocks", ())) <= 50
    for block in payload.get("blocks", ()):
        _assert_slack_limits(block)
        assert_valid_block(block)


def assert_valid_block(block: dict[str, Any]) -> None:
    """Validate with Slack's own library. It drops what it does not know, so the block must come back."""
    parsed = Block.parse(block)
    assert parsed is not None
    assert parsed.to_dict() == block
    if block["type"] == "rich_text":  # the library does not look at the innermost elements by itself
        (section,) = block["elements"]
        assert section["type"] == "rich_text_section"
        for element in section["elements"]:
            kind = {"text": RichTextElementParts.Text, "link": RichTextElementParts.Link}[element["type"]]
            assert kind(**{key: element[key] for key in element if key != "type"}).to_dict() == element


def _assert_slack_limits(block: dict[str, Any]) -> None:
    """See https://docs.slack.dev/reference/block-kit/blocks for the figures."""
    if block["type"] == "header":
        assert 0 < len(block["text"]["text"]) <= 150
    elif block["type"] == "rich_text":
        for element in block["elements"][0]["elements"]:
            assert OURS.match(element["url"]) if "url" in element else 0 < len(element["text"]) <= 3_000
    elif block["type"] == "context":
        assert 0 < len(block["elements"]) <= 10
        assert all(0 < len(element["text"]) <= 2_000 for element in block["elements"])
    elif block["type"] == "actions":
        (button,) = block["elements"]
        assert 0 < len(button["text"]["text"]) <= 75
        assert OURS.match(button["url"])
        assert len(button["url"]) <= 3_000
    else:
        assert block["type"] == "section"
        assert 0 < len(block["text"]["text"]) <= 3_000
        assert block["text"]["verbatim"] is True


def slack_texts(node: Any) -> Iterator[str]:
    """Every text of a payload."""
    if isinstance(node, dict):
        for key, value in node.items():
            if key == "text" and isinstance(value, str):
                yield value
            else:
                yield from slack_texts(value)
    elif isinstance(node, list):
        for value in node:
            yield from slack_texts(value)


class _Tags(HTMLParser):
    """Collects tags, attributes, addresses and visible text of a page."""

    def __init__(self) -> None:
        super().__init__()
        self.tags: list[str] = []
        self.attributes: list[str] = []
        self.addresses: list[str] = []
        self.text = ""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        self.attributes += [name for name, _ in attrs]
        self.addresses += [value or "" for name, value in attrs if name in ("href", "src")]

    def handle_data(self, data: str) -> None:
        self.text += data


def assert_inert_html(html: str) -> None:
    """Assert that the page has only our own tags, attributes and addresses."""
    page = _Tags()
    page.feed(html)
    assert set(page.tags) <= _TAGS
    assert set(page.attributes) <= _ATTRIBUTES
    assert page.tags.count("style") == page.tags.count("head") <= 1
    assert all(OURS.match(address) for address in page.addresses)
    for link in re.findall(r"\w+://\S*", page.text):
        assert OURS.match(link), link
