"""What a host makes of a revision: the cluster's secret, peers that have left, backups, rules of access."""

from __future__ import annotations

import pytest
from support.cli.commands import in_process

from watchtower.cluster.storage.revisions import Current
from watchtower.config.masking import InvalidConfig, parsed
from watchtower.config.placeholders import (
    PLACEHOLDER,
    mask,
    mask_for_backup,
    restored,
    unmask,
    without_cluster_secret,
)
from watchtower.core.rules.access import grant_hashes
from watchtower.errors import ConfigError
from watchtower.revisions.host_file import HostFile

SECRET = "7c1d0a93be5f48e2a6b1c0d94e7f2a385b6c9d01e2f3a4b5"
OLD, NEW, OPS = (f"{name}-0123456789abcdef" for name in ("old", "new", "ops"))
LOCAL = f"""\
cluster:
  name: prod
  secret: {SECRET}
  peers:
    a: {{raft: '127.0.0.1:1', http: 'http://127.0.0.1:2'}}
    c: {{raft: '127.0.0.1:3', http: 'http://127.0.0.1:4', zone: west}}
allow: {{files: [.]}}
notify: {{chat: 'json://127.0.0.1/hook'}}
status_pages: {{shop: {{title: Shop, services: {{db: Database, web: Web}}}}}}
http:
  ping_key: ping-0123456789abcdef
  tokens: {{jane: {{scope: admin, token: {OLD}}}, ops: {{scope: admin, token: {OPS}}}}}
services:
  db: tcp://127.0.0.1:5
  web: tcp://127.0.0.1:6
"""
UNRUNNABLE = "  needy: http://127.0.0.1/${GONE}\n"


@pytest.fixture
def host(tmp_path) -> HostFile:
    """Peer a, which has the secret in a second variable too."""
    (tmp_path / "watchtower.yaml").write_text(LOCAL)
    return HostFile(path=tmp_path / "watchtower.yaml", peer="a", environ={"COPY": SECRET})


def started(host: HostFile, text: str | None, **current):
    """The start with this text stored as revision 7."""
    return host.start(
        lambda _: (Current(number=7, text_hash="7", **current), lambda _: text and text.encode())
    )


def tokens(start) -> list[str]:
    """What it accepts."""
    return [one.token.reveal() for one in start.settings.http.tokens]


@pytest.mark.parametrize(
    "body", ["${COPY}", "${file:watchtower.yaml}", PLACEHOLDER.search(mask(LOCAL))[0], "*s"]
)
def test_no_revision_reaches_the_secret(host, body) -> None:
    """Not by another variable, a file that holds it, its placeholder or an alias."""
    shown = mask(LOCAL).replace("secret: ", "secret: &s ")
    edited = f"{shown}  leak:\n    url: http://127.0.0.1/\n    method: POST\n    body: {body}\n"
    with pytest.raises(ConfigError, match=r"secret of the cluster|no secret for this") as refused:
        host.load(unmask(edited, LOCAL))
    assert SECRET not in str(refused.value)


def test_a_secret_that_has_left_the_file_is_protected_until_the_restart(host) -> None:
    """The links still use it."""
    host.load(None)
    host.path.write_text(LOCAL.replace(SECRET, SECRET[::-1]))
    with pytest.raises(ConfigError, match="secret of the cluster"):
        host.load(LOCAL + "  leak: http://127.0.0.1/${COPY}\n")


@pytest.mark.parametrize(
    "more",
    [
        "watchdog: {peers: {c: 'http://127.0.0.1/dog'}}",
        "routes: [{match: {service: peer/c}, notify: chat}]",
        "routes: [{match: {zone: west}, notify: chat}]",
        "maintenance: [{match: {service: peer/c}, cron: '0 2 * * 0', for: 1h}]",
        "chaos: {kill-peer: {action: kill-peer c}}",
    ],
)
def test_a_revision_in_force_outlives_the_peers_that_it_names(host, more) -> None:
    """The same text is refused as a new revision."""
    text = f"{LOCAL}  added: tcp://127.0.0.1:7\n{more}\n"
    assert host.load(text).errors == ()
    host.path.write_text(LOCAL.replace("    c:", "    d:").replace(", zone: west", ""))
    start = started(host, text)
    assert ("added" in start.settings.services, len(start.settings.errors)) == (True, 1)
    with pytest.raises(ConfigError, match="1 error"):
        host.load(text)


def test_a_peer_that_cannot_run_a_revision_has_its_rules(host) -> None:
    """Its new token works, and what it closes is closed: reading, the old ping key, a row of a page."""
    text = (
        LOCAL.replace(OLD, NEW)
        .replace(OPS, "'${GONE}'")
        .replace("ping-", "pong-")
        .replace("db: Database, ", "")
    )
    start = started(host, text.replace("http:\n", "http:\n  anonymous_read: false\n"))
    http = start.settings.http
    assert (start.text, tokens(start), http.anonymous_read, http.hidden_pages) == (
        None,
        [NEW],
        False,
        ("shop",),
    )
    assert http.ping_key.reveal().startswith("pong-")
    assert started(host, LOCAL + UNRUNNABLE).settings.http == host.load(None).http


def test_without_the_text_only_what_was_recorded_is_granted(host) -> None:
    """The record is of the revision that ran, and says nothing of a newer one."""
    hashes = grant_hashes(host.load(LOCAL.replace(OLD, NEW)).http)
    assert tokens(started(host, None, token_hashes=hashes)) == [OPS]
    for start in (started(host, None), started(host, None, token_hashes=hashes, newer=(8, "8"))):
        http = start.settings.http
        assert (http.tokens, http.anonymous_read, http.ping_key) == ((), False, None)


def after_restore(host: HostFile, backed_up: str, original: str):
    """The start after a restore on a host whose secret was rotated."""
    assert not any(secret in backed_up for secret in (SECRET, OLD, NEW, OPS))
    host.path.write_text(LOCAL.replace(SECRET, SECRET[::-1]))
    return started(host, restored(backed_up, "salt", host.text(), original.__eq__))


def test_a_backup_restores_the_very_text_after_a_rotation(host) -> None:
    """A revision is stored without the cluster's secret."""
    text = without_cluster_secret(LOCAL, parsed(LOCAL))
    assert SECRET not in text
    assert after_restore(host, mask_for_backup(text, "salt"), text).text == text


def test_a_restore_runs_what_it_has_the_secrets_for(host) -> None:
    """The local file has a revoked token under the name of the new one, and lacks a password."""
    text = LOCAL.replace(OLD, NEW) + "  private: http://u:pw@127.0.0.1/\n"
    text += "  added: {url: 'tcp://127.0.0.1:7', runbook: 'https://wiki.test/db#down'}\n"
    start = after_restore(host, mask_for_backup(text, "salt"), text)
    assert (tokens(start), start.settings.paused, "added" in start.settings.services) == (
        [OPS],
        ("private",),
        True,
    )
    assert sorted(one.partition(":")[0] for one in start.settings.errors) == [
        "http.tokens.jane.token",
        "services.added.runbook",
        "services.private",
    ]


def test_a_backup_of_an_earlier_release_proves_all_of_its_tokens_or_none(host) -> None:
    """It has only the hash of the whole text."""
    assert restored(mask(LOCAL), "salt", LOCAL, LOCAL.__eq__) == LOCAL
    text = LOCAL.replace(OLD, NEW)
    start = after_restore(host, mask(text), text)
    assert (start.trouble, tokens(start)) == ("", [])


def test_a_placeholder_is_never_a_token(host) -> None:
    host.path.write_text(mask(LOCAL[LOCAL.index("notify:") :]))
    start = host.start()
    assert (tokens(start), start.settings.http.ping_key, len(start.settings.errors)) == ([], None, 4)


@pytest.mark.parametrize("zone", ["America/New_York", "Pacific/Kiritimati"])
def test_maintenance_for_ever_is_valid_in_every_zone(host, zone) -> None:
    """The first and the last day of the calendar."""
    window = f"match: {{service: db}}, start: 0001-01-01 00:00, end: 9999-12-31 23:59, tz: {zone}"
    (found,) = host.load(f"{LOCAL}maintenance: [{{{window}}}]\n").maintenance
    assert found.start_wall < 0 < 2**37 < found.end_wall


def test_a_restore_sends_no_password_to_another_host(host) -> None:
    """The revision has moved the service, and the local file has the login for the old place."""
    text = LOCAL + "  api: http://u:second@new.test/\n"
    local = LOCAL + "  api: http://u:first@old.test/\n"
    start = started(host, restored(mask_for_backup(text, "salt"), "salt", local, text.__eq__))
    assert ("first" in start.text, start.settings.paused) == (False, ("api",))


def test_the_secret_is_not_sent_by_a_peer_that_was_away_when_the_revision_came(host) -> None:
    """The others had something else in that variable."""
    assert "secret of the cluster" in started(host, LOCAL + "  leak: http://127.0.0.1/${COPY}\n").trouble


def test_a_misspelled_key_closes_reading(host) -> None:
    """The local files are in force again, and this one is invalid."""
    running = host.load(None)
    host.path.write_text(LOCAL.replace("http:\n", "http:\n  anonymous_raed: false\n"))
    rules = host.rules(Current(newer=(8, "")), None, running)
    assert (rules.anonymous_read, rules.tokens) == (False, running.http.tokens)


def test_the_way_back_in_needs_no_secret(host) -> None:
    """Those are in the environment of the service, not in the operator's shell."""
    host.path.write_text(LOCAL.replace(SECRET, "${GONE}") + UNRUNNABLE)
    (folder := host.path.parent / "data" / "a").mkdir(parents=True)
    done = in_process("cluster", "token", "--peer", "a", cwd=host.path.parent)
    assert done.stdout.startswith("host-")
    assert done.stdout.strip() in (folder / "host-token.json").read_text()
    assert (folder / "host-token.json").stat().st_mode & 0o077 == 0


@pytest.mark.parametrize(("expected", "kept"), [("db", ["flag"]), ("web", [])])
def test_a_restore_does_not_mix_two_versions_of_an_experiment(host, expected, kept) -> None:
    """With a token that the local file lacks, the hash proves nothing about the actions."""
    entry = "chaos:\n  flag:\n    action: POST http://127.0.0.1/off\n"
    entry += "    restore: POST http://127.0.0.1/on\n    expect: %s is up\n"
    text = LOCAL.replace(OLD, NEW) + entry % expected
    assert list(host.load(text).chaos) == ["flag"]
    start = started(host, restored(mask_for_backup(text, "salt"), "salt", LOCAL + entry % "db", text.__eq__))
    assert (start.trouble, list(start.settings.chaos)) == ("", kept)


@pytest.mark.parametrize(("more", "code"), [("", 0), ("  typo: {urll: x}\n", 1)])
def test_check_takes_what_config_show_prints(host, more, code) -> None:
    host.path.write_text(mask(LOCAL) + more)
    done = in_process("check", cwd=host.path.parent)
    assert (done.returncode, "a peer must not start with it" in done.stdout) == (code, not code)


MISTAKE = "  old: {url: 'http://127.0.0.1/', expect: [body != None]}\n"


@pytest.mark.parametrize(
    ("services", "refusal"),
    [
        (MISTAKE + "  new: tcp://127.0.0.1:7\n", ""),
        (MISTAKE.replace("]}", "], enabled: false}"), ""),
        (MISTAKE.replace("[", "[status == 200, "), ""),
        (MISTAKE.replace("[", "[json.a != None, "), "services.old.expect[1]"),
        (MISTAKE + MISTAKE.replace("old", "new"), "services.new.expect[0]"),
        (MISTAKE + "  new: nonsense\n", "services.new"),
    ],
)
def test_an_error_of_the_running_text_blocks_no_other_change(host, services, refusal) -> None:
    running = started(host, LOCAL + MISTAKE).settings
    assert len(running.errors) == 1
    if refusal:
        with pytest.raises(InvalidConfig) as refused:
            host.load(LOCAL + services, running=running)
        assert [one.path for one in refused.value.problems] == [refusal]
    else:
        assert len(host.load(LOCAL + services, running=running).errors) == 1
