"""What a restore makes of a backup whose secrets are encrypted, in the local file, or nowhere."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.cli.commands import in_process

from watchtower.cluster.storage import snapshot
from watchtower.cluster.storage.revisions import hash_of_text
from watchtower.config.placeholders import mask, mask_for_backup
from watchtower.core.model import State
from watchtower.core.records.revisions import Revision
from watchtower.core.settings import Settings
from watchtower.errors import ConfigError
from watchtower.revisions.backup_secrets import (
    Secrets,
    collected,
    decrypted,
    encrypted,
    read_key,
    with_values,
)
from watchtower.revisions.host_file import HostFile
from watchtower.revisions.restored import restored_text

KEY = b"correct horse battery staple"
CHAT = "  chat: json://127.0.0.1/hunter1\n"
LOCAL = f"""\
cluster:
  name: prod
  secret: 7c1d0a93be5f48e2a6b1c0d94e7f2a385b6c9d01e2f3a4b5
  peers: {{a: {{raft: '127.0.0.1:1', http: 'http://127.0.0.1:2'}}}}
allow: {{files: [secrets], exec: [/bin/true]}}
notify:
{CHAT}services:
  web: tcp://127.0.0.1:6
"""


@pytest.fixture
def host(tmp_path: Path) -> HostFile:
    (tmp_path / "watchtower.yaml").write_text(LOCAL)
    return HostFile(path=tmp_path / "watchtower.yaml", peer="a", environ={})


def after_restore(host: HostFile, text: str, secrets: Secrets | None = None) -> tuple[str, Settings]:
    """The text that the peers run, and its settings."""
    revision = Revision(
        number=1, id="salt", text_hash=hash_of_text(text.encode()), by="", peer="a", summary="", at_wall=0.0
    )
    found = restored_text(revision, mask_for_backup(text, "salt"), secrets or Secrets(), host, {})
    return found.text, host.load(found.text, is_in_force=True)


@pytest.mark.parametrize(
    "channel",
    [
        "slack://xoxb-1-hunter2/#ops",
        "https://hooks.slack.com/services/T0/B0/hunter2",
        "mailtos://u:hunter2@mail.test/?from=a@b.test&to=c@d.test",
        "{url: 'pagerduty://hunter2@hunter2', acknowledge: true}",
        "{url: 'json://127.0.0.1/hunter2', login: 'u:p', headers: {X-Key: k}, search: true}",
        "{url: 'http://127.0.0.1/hunter2', format: alertmanager}",
        "${GONE}",
        "${file:secrets/gone}",
    ],
)
def test_a_channel_without_its_secret_gets_a_fallback(host: HostFile, channel: str) -> None:
    """It is the first channel, and so the default one."""
    _, settings = after_restore(host, LOCAL.replace(CHAT, f"  team: {channel}\n{CHAT}"))
    found = [(one.name, one.lacks_secret, one.fallback) for one in settings.channels.values()]
    assert found == [("team", True, "chat"), ("chat", False, "")]
    assert (settings.paused, settings.missing_secrets) == ((), ())


def test_fallbacks_skip_disabled_channels(host: HostFile) -> None:
    """Also in an escalation. A status page's posts and a switch's pings are not for another channel."""
    channels = (
        "  chat: {url: 'json://127.0.0.1/hunter1', fallback: one}\n"
        "  one: {url: 'json://127.0.0.1/1', fallback: two}\n  two: json://127.0.0.1/2\n"
        "  fans: json://127.0.0.1/3\n  switch: json://127.0.0.1/4\n"
    )
    host.path.write_text(LOCAL.replace(CHAT, "  chat: {url: 'json://127.0.0.1/hunter1'}\n"))
    more = "escalation: {up: [{notify: one}]}\n"
    more += "status_pages: {p: {title: P, services: {web: Web}, notify: fans}}\n"
    more += "prometheus: {}\nroutes: [{match: {alertname: Watchdog}, notify: switch}]\n"
    _, settings = after_restore(host, LOCAL.replace(CHAT, channels) + more)
    fallbacks = {name: one.fallback for name, one in settings.channels.items()}
    assert fallbacks == {"chat": "", "one": "chat", "two": "chat", "fans": "", "switch": ""}


@pytest.mark.parametrize(("name", "added"), [("team", "chat"), ("chat", "local-1")])
def test_the_local_channel_stands_in_if_no_other_works(host: HostFile, name: str, added: str) -> None:
    _, settings = after_restore(host, LOCAL.replace(CHAT, f"  {name}: slack://xoxb-1-hunter2/#ops\n"))
    assert settings.channels[name].fallback == added
    assert settings.channels[added].url.reveal().endswith("hunter1")


@pytest.mark.parametrize("more", [CHAT, ""])
def test_a_channel_that_an_import_left_open_is_no_fallback(host: HostFile, more: str) -> None:
    todo = "  sms: todo://sms\n"
    host.path.write_text(LOCAL.replace(CHAT, todo + CHAT))
    _, settings = after_restore(
        host, LOCAL.replace(CHAT, f"  team: slack://xoxb-1-hunter2/#ops\n{todo}{more}")
    )
    assert settings.channels["team"].fallback == "chat"


@pytest.mark.parametrize(
    ("service", "kind"),
    [
        ("http://u:hunter2@127.0.0.1/", "http"),
        ("postgres://u:hunter2@127.0.0.1/db?sslmode=require", "postgres"),
        ("redis://:hunter2@127.0.0.1", "redis"),
        ("{exec: [/bin/true, hunter2]}", "tcp"),
        ("{url: '${GONE}', labels: {team: shop}}", "tcp"),
    ],
)
def test_a_service_without_its_secret_is_paused(host: HostFile, service: str, kind: str) -> None:
    _, settings = after_restore(
        host, f"{LOCAL}  db: {service}\n  app: {{url: 'tcp://127.0.0.1:7', needs: db}}\n"
    )
    assert (list(settings.services), settings.missing_secrets) == (["web", "app"], ("services.db",))
    assert settings.paused_services["db"].kind == kind


@pytest.mark.parametrize("grows", [True, False])
def test_a_secret_is_found_in_the_short_and_the_long_form(host: HostFile, *, grows: bool) -> None:
    """A form makes a mapping of a bare URL when it adds a key."""
    short = LOCAL + "  db: redis://:hunter2@127.0.0.1\n"
    long = LOCAL.replace(CHAT, "  chat: {url: 'json://127.0.0.1/hunter1', resolved: false}\n")
    long += "  db: {url: 'redis://:hunter2@127.0.0.1', interval: 9s}\n"
    host.path.write_text(short if grows else long)
    _, settings = after_restore(host, long if grows else short)
    assert (settings.errors, list(settings.channels)) == ((), ["chat"])


def test_the_watchdog_and_the_reference_are_left_out(host: HostFile) -> None:
    text = LOCAL.replace("allow:", "  reference: ['http://127.0.0.1/?k=1', 'tcp://127.0.0.1:1']\nallow:")
    text += "watchdog: {ping: 'http://127.0.0.1/1', peers: {a: 'http://127.0.0.1/2'}}\n"
    _, settings = after_restore(host, text)
    assert (settings.cluster.reference, settings.watchdog.ping, settings.watchdog.peer_pings) == (
        (),
        None,
        {},
    )
    assert settings.missing_secrets == ("cluster.reference", "watchdog.peers.a", "watchdog.ping")


def test_secrets_are_entered_one_at_a_time(host: HostFile) -> None:
    """Once all are back, a text with a placeholder is refused again."""
    text, running = after_restore(host, LOCAL + "  db: redis://:hunter2@127.0.0.1\n")
    assert "new" in host.load(text + "  new: tcp://127.0.0.1:7\n", running=running).services
    with pytest.raises(ConfigError, match="unknown key") as refused:
        host.load(text + "  new: {urll: x}\n", running=running)
    assert "placeholder" not in str(refused.value)
    with pytest.raises(ConfigError, match="placeholder"):
        host.load(text, running=host.load(None))


def test_the_key_brings_back_files_and_variables(host: HostFile) -> None:
    """But none that `config show` would then print, and no file that the host does not allow."""
    (file := host.path.parent / "secrets/team").parent.mkdir()
    file.write_text("json://127.0.0.1/hunter2\n")
    text = LOCAL.replace(CHAT, CHAT + "  team: ${file:secrets/team}\n")
    text += "  db: redis://:${PW}@127.0.0.1\n  open: http://127.0.0.1/${PART}?q=1\n"
    text += "  other: redis://:${file:watchtower.yaml}@127.0.0.1\n"
    secrets, unreadable = collected(text, host.path, {"PW": "hunter/${3}", "PART": "hunter4"})
    assert unreadable == [("services", "other")]
    assert after_restore(host, text, secrets)[0].count("${file:secrets/team}") == 1
    file.unlink()
    restored, settings = after_restore(host, text, decrypted(encrypted(secrets, KEY), KEY))
    assert settings.channels["team"].url.reveal() == "json://127.0.0.1/hunter2"
    assert settings.paused == ("open", "other")
    assert "hunter" not in mask(restored)


def test_a_value_that_masking_would_show_is_in_the_draft(host: HostFile) -> None:
    text = LOCAL + "  bot: https://${HOST}/${TOKEN}\n"
    secrets, _ = collected(text, host.path, {"HOST": "h.test", "TOKEN": "hunter2"})
    found = with_values(text, decrypted(encrypted(secrets, KEY), KEY), host.path, {})
    assert (found.exposed, "hunter2" in found.text) == (("services.bot",), False)
    assert "https://h.test/hunter2" in found.draft
    assert "bot" in host.load(found.draft).services


def test_the_key_brings_back_plain_settings(host: HostFile) -> None:
    """Without it, no route is left that leads nowhere."""
    text = LOCAL + "routes: [{notify: '${TO}'}]\n"
    with pytest.raises(ConfigError, match="no variable TO"):
        after_restore(host, text)
    text += "defaults: {interval: '${EVERY}'}\n"
    secrets, _ = collected(text, host.path, {"TO": "chat", "EVERY": "7s"})
    _, settings = after_restore(host, text, secrets)
    assert (settings.routes[0].notify, settings.services["web"].interval_s) == (("chat",), 7)


def test_the_key_makes_up_for_a_variable_of_the_local_file(host: HostFile) -> None:
    host.path.write_text(text := LOCAL.replace(CHAT, "  chat: ${CHAT}\n"))
    secrets, _ = collected(text, host.path, {"CHAT": "json://127.0.0.1/hunter2"})
    assert after_restore(host, text, secrets)[1].channels["chat"].url.reveal().endswith("hunter2")


@pytest.mark.parametrize("content", [KEY + b"\n", b"\xef\xbb\xbf" + KEY + b"\r\n", b" " + KEY])
def test_an_editor_does_not_change_the_key(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "key").write_bytes(content)
    assert read_key(tmp_path / "key") == KEY


@pytest.mark.parametrize(
    ("key", "damage", "said"),
    [
        (KEY[::-1], 0, "is not the key of this backup"),
        (KEY, 1, "is not the key of this backup"),
        (b"", 0, "is not a key"),
        (KEY * 200, 0, "is not a key"),
        (None, 0, "cannot be read"),
    ],
    ids=("another", "changed backup", "empty", "long", "absent"),
)
def test_a_wrong_key_restores_nothing(host: HostFile, key: bytes | None, damage: int, said: str) -> None:
    folder, secrets = host.path.parent, encrypted(Secrets(), KEY)
    raw = snapshot.encode_backup(State(cluster="prod", members=("a",)))
    (folder / "backup").write_bytes(snapshot.with_secrets(raw, secrets[damage:]))
    if key is not None:
        (folder / "key").write_bytes(key)
    done = in_process("cluster", "restore", "backup", "--yes", "--secrets-key", "key", cwd=folder)
    assert (done.returncode, said in done.stderr, (folder / "data").exists()) == (1, True, False)
    done = in_process("cluster", "restore", "backup", "--yes", cwd=folder)
    assert (done.returncode, "add --secrets-key" in done.stderr) == (0, True)
