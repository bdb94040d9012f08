"""What `check`, `route test` and the plan of `apply` say about recipients, `ca` and `mention`."""

from __future__ import annotations

import json

import pytest
from support.cli.commands import in_process
from support.cli.config_files import load_text

from watchtower.config.loader import load
from watchtower.errors import ConfigError
from watchtower.notify import cautions
from watchtower.revisions.changes import changes

FILE = """\
notify:
  chat: {url: "slack://T0/B0/CANARYhook", mention: {critical: "@here"}}
  mail: {url: "sendgrid://CANARYkey:wt@example.com/ops@example.com/ann@", ca: /nowhere/ca.pem}
services: {shop: "tcp://127.0.0.1:1"}
routes: [{notify: [chat, mail], mention: {critical: "<@U012ABCDEF>"}}]
"""


def test_check(tmp_path):
    load_text(tmp_path, FILE)
    table = in_process("check", cwd=tmp_path, SSL_CERT_FILE="/nowhere", SSL_CERT_DIR="")
    as_json = in_process("check", "--json", cwd=tmp_path)
    for done in (table, as_json):
        assert done.returncode == 0
        assert "CANARY" not in done.stdout + done.stderr
        assert "notify.mail.ca: the CA file cannot be read (no such file or directory)" in done.stdout
        assert "notify.mail: ann@ cannot be used as written" in done.stdout
    assert "critical mentions @here" in table.stdout
    assert "SSL_CERT_FILE replaces" in table.stdout
    chat, mail = json.loads(as_json.stdout)["channels"]
    assert chat["mention"] == {"critical": ["@here"]}
    assert mail["addressing"] == "to ops@example.com, from wt@example.com"


def test_route_test(tmp_path):
    load_text(tmp_path, FILE)
    assert "@here U012ABCDEF" in in_process("route", "test", cwd=tmp_path).stdout
    notified = json.loads(in_process("route", "test", "--json", cwd=tmp_path).stdout)["told"]
    assert [one["mentions"] for one in notified] == [["@here", "U012ABCDEF"], []]


def test_route_test_takes_any_severity_that_the_file_allows(tmp_path):
    load_text(tmp_path, FILE + "prometheus: {labels: [severity]}\n")
    done = in_process("route", "test", "shop", "severity=page", "--json", cwd=tmp_path)
    assert [one["channel"] for one in json.loads(done.stdout)["told"]] == ["chat", "mail"]


def test_a_mentioned_rotation(tmp_path):
    rotation = "rotations: {duty: {people: [mail], every: 'day 09:00', start: 2026-01-01}}\n"
    load_text(tmp_path, FILE.replace('"@here"', "duty") + rotation)
    assert "mail cannot be mentioned while on call in duty" in in_process("check", cwd=tmp_path).stdout
    notes = in_process("route", "test", cwd=tmp_path).stderr
    assert "mail is on call in duty, but is not mentioned" in notes
    assert "the file has no swaps" in notes


def test_the_plan_shows_mentions_and_paths():
    new = FILE.replace("@here", "@channel").replace("nowhere", "etc").replace("U012", "U345")
    new = new.replace("services:", '  team: {url: "slack://a/b/c", mention: {info: "@here"}}\nservices:')
    text = "\n".join(one.text for one in changes(FILE, new))
    for words in ("@here -> @channel", "/etc/ca.pem", "<@U345ABCDEF>", "mention {info: @here}"):
        assert words in text


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("notify: {a: {url: 'json://h.test', ca: /c}}", "notify.a.ca: it has no effect, because"),
        ("notify: {a: {url: 'mailto://h.test?from=a@h.test', ca: /c}}", "does not use TLS"),
        ("notify: {a: {url: 'ircs://h.test/#ops', ca: /c}}", "no effect on IRC"),
        ("watchdog: {ping: 'http://h.test', ca: /c}", "watchdog.ca: it has no effect"),
        ("notify: {a: {url: 'json://h.test', mention: {info: here}}}", "a.mention: it reaches no Slack"),
        ("routes: [{notify: [], mention: {info: here}}]", "routes[0].mention: it reaches no Slack"),
        ("notify: {a: 'ntfy://h.test?mode=private'}", "sends nothing with this URL"),
        ("notify: {a: 'nothing://h.test'}", "notify.a: this channel cannot be used"),
    ],
)
def test_keys_without_effect_are_named(tmp_path, text, words):
    assert words in "\n".join(cautions.warnings(load_text(tmp_path, text)))


def test_a_mention_may_be_for_the_fallback(tmp_path):
    text = """
    notify:
      a: {url: 'jsons://h.test', ca: /c, mention: {info: here}, fallback: b}
      b: https://hooks.slack.com/services/T0/B0/hook
    """
    assert cautions.warnings(load_text(tmp_path, text)) == []


@pytest.mark.parametrize(
    "text",
    [
        "notify: {a: {url: 'jsons://h.test', ca: /c/a}}",
        "watchdog: {ca: /c/a}",
        "services: {a: {url: 'http://h.test', auth: {bearer_file: /c/a}}}",
        *(
            "services: {a: {url: 'http://h.test', auth: {oauth2: {token_url: 'https://i.test', client_id: a, "
            f"auth_method: tls_client_auth, {keys}}}}}}}}}"
            for keys in ("ca: /c/a, cert: /c/b", "ca: system, cert: /c/a", "cert: /c/b, key: /c/a")
        ),
    ],
)
def test_a_revision_reads_only_a_file_that_the_host_allows(tmp_path, text):
    path = tmp_path / "watchtower.yaml"
    for local in (text, "allow: {files: /c}"):
        path.write_text(local)
        load(path, peer=None, environ={}, revision=text)
        with pytest.raises(ConfigError, match="does not allow reading"):
            load(path, peer=None, environ={}, revision=text.replace("/c/a", "/c/../a"))
