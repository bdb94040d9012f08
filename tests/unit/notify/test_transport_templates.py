"""Channel templates: the same text in every format, inert, and never the cause of a lost alert."""

from __future__ import annotations

import logging

import pytest
from msgspec.structs import replace
from support.notify import builders as made
from support.notify import digests as storms
from support.notify.formats import markdown
from support.notify.injection import (
    HOSTILE,
    assert_inert_html,
    assert_inert_markdown,
    assert_inert_slack,
    assert_inert_text,
    hostile_messages,
)

from watchtower import templating
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel, ChannelTemplate
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.transport import apply_template, values_of
from watchtower.notify.formats.text_formats import plain, short
from watchtower.notify.message import Message
from watchtower.notify.messages.render import render
from watchtower.notify.providers.mail.body import mail_parts
from watchtower.notify.providers.slack.blocks import slack_bare, slack_payload

OWN = ChannelTemplate(
    subject="{{ severity|upper }}: {{ title }} is {{ level }}",
    body="""\
{{ summary }}
{% for look in evidence %}
  {{ look.peer }} ({{ look.zone }}): {{ look.text }}
{% endfor %}

{% for group in groups %}
{{ group.title }}: {{ group.lines|join("; ") }}
{% endfor %}
{% for fact in facts %}
{{ fact.label }} = {{ fact.value }}
{% endfor %}
{% if runbook %}
Runbook: {{ runbook }}
{% endif %}
Acknowledge: {{ acknowledge }}
{{ reason }} {{ since }} {{ duration }} {{ service }}
{% for note in notes %}{{ note.text }}{% endfor %}
""",
)


def channel(template: ChannelTemplate | None) -> Channel:
    """A channel with that template."""
    return Channel(name="chat", url=Secret("json://127.0.0.1"), schema="json", template=template)


@pytest.mark.parametrize("body", ["{{ title }}: {{ summary }}", "{{ standard }}", OWN.body])
def test_a_digest_names_its_services_whatever_the_template(body: str) -> None:
    digest = next(message for case in storms.CASES.values() if len((message := case()).members) > 1)
    chat = replace(channel(ChannelTemplate(body=body)), schema="slack")
    name = digest.groups[-1].names[0]
    assert apply_template(digest, chat).body.count(name) == plain(digest).count(name) > 0


def test_a_message_reads_as_its_template_says_in_every_format() -> None:
    message = render(
        made.notification(), made.state(), made.settings(public_url="https://status.example.com")
    )
    own = apply_template(replace(message, notes=("a caution",)), channel(OWN))
    assert own.subject == "CRITICAL: Checkout is down"
    lines = own.body.splitlines()
    assert lines[0] == "Checkout is down: HTTP 503."
    assert lines[1] == "a (eu-west-1a): HTTP 503"
    assert "Runbook: https://runbooks.example.com/checkout?from=alert&x=1" in lines
    text = plain(own)
    assert "https://runbooks.example.com/checkout?from=alert&x=1" in text
    assert "a caution" in text
    assert "delivery 0123456789abcdef" in text
    assert "Since: " not in text
    slack = slack_payload(own, is_bot=True)
    assert slack["text"].endswith("CRITICAL: Checkout is down")
    assert "<https://runbooks.example.com/checkout?from=alert&amp;x=1>" in slack["blocks"][1]["text"]["text"]
    html = mail_parts(own).html
    assert '<a href="https://runbooks.example.com/checkout?from=alert&amp;x=1" ' in html
    assert "https://runbooks.example.com/checkout?from=alert&x=1" in markdown(own)
    assert short(own).startswith("CRITICAL: Checkout is down")


def test_half_a_template_leaves_the_other_half_standard() -> None:
    message = render(made.notification(), made.state(), made.settings())
    assert apply_template(message, channel(ChannelTemplate(subject="x {{ state }}"))).body == ""
    assert apply_template(message, channel(ChannelTemplate(body="{{ standard }}"))).subject == message.subject
    assert apply_template(message, channel(None)) is message


def test_every_kind_of_message_fills_every_variable() -> None:
    everything = "".join(f"{{{{ {name} }}}}" for name in templating.VARIABLES) + "".join(
        f"{{% for x in {name} %}}" + "".join(f"{{{{ x.{field} }}}}" for field in fields) + "{% endfor %}"
        for name, fields in templating.LISTS.items()
    )
    templating.check(everything)
    for message in [*hostile_messages("x"), *(case() for case in storms.CASES.values())]:
        values = values_of(message)
        assert set(values) == {*templating.VARIABLES, *templating.LISTS}
        assert templating.render(everything, values)


@pytest.mark.slow
@pytest.mark.parametrize("hostile", HOSTILE)
def test_hostile_text_is_inert_through_a_template(hostile: str) -> None:
    for message in hostile_messages(HOSTILE[hostile]):
        own = apply_template(message, channel(OWN))
        assert own.body
        assert_inert_text(plain(own))
        assert_inert_text(mail_parts(own).text)
        assert_inert_html(mail_parts(own).html)
        assert_inert_markdown(markdown(own, 4_000))
        assert_inert_slack(slack_payload(own, is_bot=True))
        assert_inert_slack(slack_bare(own, is_bot=True))
        assert "\n" not in own.subject
        assert len(own.subject) <= 150


@pytest.mark.parametrize(
    "body",
    [
        "{{ nothing_of_the_kind }}",
        "{{ 1 // 0 }}",
        "{{ title",
        "{% for a in facts %}{{ standard }}{% endfor %}",
    ],
)
def test_a_template_that_fails_falls_back_to_the_standard_text(
    body: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If a checked template fails anyway, the alert is sent and the log names the channel."""
    monkeypatch.setattr(templating, "OUTPUT_MAX", 300)
    message = render(made.notification(), made.state(), made.settings())
    with caplog.at_level(logging.WARNING, transport.__name__):
        assert apply_template(message, channel(ChannelTemplate(subject="x", body=body))) == message
    assert "template of channel chat failed" in caplog.text


def test_what_a_template_says_itself_is_no_markup_either() -> None:
    template = ChannelTemplate(body="<!channel> <b>x</b> @everyone [x](https://evil.example)")
    own: Message = apply_template(
        render(made.notification(), made.state(), made.settings()), channel(template)
    )
    assert_inert_slack(slack_payload(own, is_bot=True))
    assert_inert_html(mail_parts(own).html)
    assert_inert_markdown(markdown(own))
