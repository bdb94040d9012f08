"""Output and exit codes of `watchtower init` and `watchtower check`."""

from __future__ import annotations

import json
import socket
from pathlib import Path

import pytest
from support.cli.commands import in_process, refusing_address, watchtower
from support.sinks.http import HttpSink

from watchtower.config.estimate import OVERHEAD_S

ANSWERS = ("--name", "prod", "--watch", "http://127.0.0.1:1/healthz")


@pytest.fixture(autouse=True)
def public_roots(monkeypatch: pytest.MonkeyPatch) -> None:
    """Contract tests replace the public authorities, of which `check` would warn."""
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A folder with a good file for three peers and a channel on loopback that nobody serves."""
    peers = "127.0.0.1:7701,127.0.0.1:7702,127.0.0.1:7703"
    done = in_process(
        "init", *ANSWERS, "--peers", peers, "--alert", "json://127.0.0.1:1/", "--no-test", cwd=tmp_path
    )
    assert done.returncode == 0, done.stderr
    return tmp_path


def test_a_good_file_is_described(folder: Path) -> None:
    done = in_process("check", cwd=folder)
    assert (done.returncode, done.stderr) == (0, "")
    assert "valid. Cluster prod" in done.stdout
    assert "127.0.0.1:7703" in done.stdout
    doc = json.loads(in_process("check", "--json", cwd=folder).stdout)
    services = {service["name"]: service for service in doc["services"]}
    assert services["http-1"]["alert"] == ["chat"]
    assert services["http-1"]["detection_s"] > 30
    assert services["http-1"]["refusal_s"] < services["http-1"]["detection_s"]
    assert set(services) == {"http-1", "peer/a", "peer/b", "peer/c"}
    assert [load["looks_per_s"] for load in doc["load"]] == [{"http": 0.033, "peer": 0.4}] * 3
    (lone,) = doc["warnings"]
    assert lone.startswith("notify.chat is the only channel")
    assert doc["changed"] == []
    assert "peer 0.4, http 0.033" in done.stdout


def test_recipients_and_watchdog_are_shown(folder: Path) -> None:
    (folder / "watchtower.yaml").write_text(
        "notify: {chat: 'json://127.0.0.1:1/', mail: 'json://127.0.0.1:2/'}\n"
        "escalation:\n  oncall: [{after: 0m, notify: chat}, {after: 10m, notify: mail}]\n"
        "routes: [{match: {team: shop}, notify: oncall}, {match: {team: none}, notify: []}]\n"
        "services:\n"
        "  shop: {url: 'http://127.0.0.1:1/', labels: {team: shop}}\n"
        "  own: {url: 'http://127.0.0.1:1/', alert: oncall}\n"
        "  other: http://127.0.0.1:1/\n"
        "  quiet: {url: 'http://127.0.0.1:1/', labels: {team: none}}\n"
        "watchdog:\n"
        "  ping: https://hc.example.com/a-secret-of-many-signs\n"
        "  drill: {every: monday 10:00, channel: chat}\n"
    )
    done = in_process("check", cwd=folder)
    assert (done.returncode, done.stderr) == (0, "")
    lines = [line for line in done.stdout.splitlines() if line]
    rows = {line.split()[0]: line.rpartition("  ")[2] for line in lines}
    assert rows["shop"] == "oncall: chat, 10m mail (by route)"
    assert rows["own"] == "oncall: chat, 10m mail"
    assert (rows["other"], rows["quiet"]) == ("chat (no route)", "none")
    assert "hc.example.com is pinged every 1m" in done.stdout
    assert "Fire drill on chat: 0 10 * * mon UTC, to be acknowledged within 15m." in done.stdout
    assert "a-secret" not in done.stdout
    shop = json.loads(in_process("check", "--json", cwd=folder).stdout)["services"][0]
    assert (shop["alert"], shop["later"]) == (["chat"], [{"channel": "mail", "after_s": 600.0}])
    assert shop["alert_reason"].startswith("route 1")


def test_overload_is_a_warning(folder: Path) -> None:
    """It names the setting, and the file is still valid."""
    file = folder / "watchtower.yaml"
    lines = "".join(f"  s{n}: {{url: 'http://127.0.0.1:1/', interval: 10s}}\n" for n in range(600))
    text = file.read_text(encoding="utf-8").replace("services:\n", f"services:\n{lines}")
    file.write_text(text, encoding="utf-8")
    done = in_process("check", cwd=folder)
    assert (done.returncode, done.stderr) == (0, "")
    assert "Set `probe: {concurrency: " in done.stdout
    assert "set `probe: {per_host: 16}`" in done.stdout
    report = json.loads(in_process("check", "--json", cwd=folder).stdout)
    about_load = [warning for warning in report["warnings"] if "`probe: {" in warning]
    assert (report["ok"], len(about_load)) == (True, 2)


def test_all_errors_are_reported_with_their_lines(folder: Path) -> None:
    file = folder / "watchtower.yaml"
    wrong = (
        file.read_text(encoding="utf-8")
        .replace("storage:", "storge:")
        .replace("cluster:", "cluster:\n  nme: x")
    )
    file.write_text(wrong, encoding="utf-8")
    done = in_process("check", cwd=folder)
    assert done.returncode == 1
    assert "did you mean `storage`?" in done.stderr
    assert "did you mean `name`?" in done.stderr
    assert done.stderr.rstrip().endswith("watchtower.yaml: 2 errors")
    started = watchtower("run", "--peer", "a", cwd=folder)
    assert (started.returncode, started.stderr) == (1, done.stderr)
    assert json.loads(in_process("check", "--json", cwd=folder).stdout)["ok"] is False


@pytest.mark.usefixtures("invalid_names")
def test_connect_tests_ports_names_and_channels(folder: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as running:
        port = running.getsockname()[1]
        file = folder / "watchtower.yaml"
        text = file.read_text(encoding="utf-8").replace("127.0.0.1:7702", f"127.0.0.1:{port}")
        file.write_text(
            text.replace("listen: 127.0.0.1:${HTTP_PORT:-8080}", f"listen: 127.0.0.1:{port}"),
            encoding="utf-8",
        )
        done = in_process("check", "--connect", "--peer", "a", "--json", cwd=folder)
        found = {test["what"]: test for test in json.loads(done.stdout)["findings"]}
        assert found["peer b raft"]["ok"] is True
        assert "in use" in found["peer a http (this machine)"]["text"]
        assert found["channel chat"]["ok"] is True
        assert found["connection to chat"]["text"] == "connection refused"
        file.write_text(text.replace("http://127.0.0.1:1/", "http://nowhere.invalid/"), encoding="utf-8")
        done = in_process("check", "--connect", "--json", cwd=folder)
    assert done.returncode == 1
    found = {test["what"]: test for test in json.loads(done.stdout)["findings"]}
    assert found["name nowhere.invalid"]["ok"] is False


def test_a_test_message_arrives_and_says_that_it_is_one(tmp_path: Path) -> None:
    with HttpSink() as sink:
        alert = f"json://127.0.0.1:{sink.port}/"
        done = in_process("init", *ANSWERS, "--peers", "127.0.0.1", "--alert", alert, cwd=tmp_path)
        assert done.returncode == 0, done.stderr
        assert "A test message was accepted" in done.stdout
        assert in_process("check", "--send", cwd=tmp_path).returncode == 0
        assert len(sink.received) == 2
        assert all("Test message" in received.json["title"] for received in sink.received)


def test_a_channel_that_can_be_searched_is_searched_for_the_test_message(tmp_path: Path) -> None:
    """The search passes if the receiver has the message, and fails if it does not answer."""
    with HttpSink() as sink:
        alert = f"json://127.0.0.1:{sink.port}/"
        (tmp_path / "watchtower.yaml").write_text(
            f"notify:\n  hook: {{url: '{alert}', search: true}}\nservices:\n  web: http://127.0.0.1:1/\n",
            encoding="utf-8",
        )
        good = in_process("check", "--send", "--json", cwd=tmp_path)
        sink.set_search_mode("500")
        bad = in_process("check", "--send", "--json", cwd=tmp_path)
    for done, is_well in ((good, True), (bad, False)):
        found = {test["what"]: test for test in json.loads(done.stdout)["findings"]}
        assert found["search on hook"]["ok"] is is_well, found
    assert (good.returncode, bad.returncode) == (0, 1)


def test_a_test_message_that_fails_is_explained(tmp_path: Path) -> None:
    """The files are still valid, so `init` exits with 0. `check --send` exits with 1."""
    done = watchtower(
        "init",
        *ANSWERS,
        "--peers",
        "127.0.0.1",
        "--alert",
        f"json://{refusing_address()}/secret-path",
        cwd=tmp_path,
    )
    assert done.returncode == 0
    assert "was not delivered" in done.stdout
    assert "connection refused" in done.stdout
    assert "secret-path" not in done.stdout + done.stderr
    assert watchtower("check", "--send", cwd=tmp_path).returncode == 1


def test_programs_and_schedules_are_reported(tmp_path: Path) -> None:
    """A missing program is a warning. A schedule is shown as written, with its detection time."""
    (tmp_path / "watchtower.yaml").write_text(
        "services:\n"
        "  disk: {exec: [/nowhere/check_disk]}\n"
        "  backup: {heartbeat: 15 3 * * *, tz: Europe/Berlin, grace: 30m}\n"
        "http: {ping_key: abcdefabcdefabcdef}\n"
    )
    done = in_process("check", cwd=tmp_path)
    assert (done.returncode, done.stderr) == (0, "")
    assert "Warning: services.disk: /nowhere/check_disk does not exist here" in done.stdout
    assert "15 3 * * * Europe/Berlin" in " ".join(done.stdout.split())
    doc = json.loads(in_process("check", "--json", cwd=tmp_path).stdout)
    assert [service["detection_s"] for service in doc["services"]][1] == 25 * 3600 + 1800 + OVERHEAD_S
    listed = in_process("heartbeat", "list", cwd=tmp_path).stdout
    assert "# backup: 15 3 * * * Europe/Berlin, down when a ping is 30m late" in listed
    (call,) = json.loads(in_process("heartbeat", "list", "--json", cwd=tmp_path).stdout)
    assert (call["cron"], call["tz"], call["period_s"]) == ("15 3 * * *", "Europe/Berlin", None)


def test_a_channel_that_cannot_work_is_an_error_with_its_line(folder: Path) -> None:
    file = folder / "watchtower.yaml"
    file.write_text(
        "notify:\n"
        "  chat: {url: 'foo://bar-secret'}\n"
        "  team: slack://T1JJ3T3L2\n"
        "  good: json://127.0.0.1:1/\n"
        "  mail: mailto://nohost\n"
        "  talk:\n"
        "    url: discord://webhook\n"
        "services: {web: 'http://127.0.0.1:1/'}\n"
    )
    done = in_process("check", cwd=folder)
    assert done.returncode == 1
    for place in (":2:3: notify.chat: ", ":3:3: notify.team: ", ":5:3: notify.mail: ", ":6:3: notify.talk: "):
        assert f"watchtower.yaml{place}" in done.stderr
    assert done.stderr.rstrip().endswith("watchtower.yaml: 4 errors")
    assert "bar-secret" not in done.stderr + done.stdout
    assert json.loads(in_process("check", "--json", cwd=folder).stdout)["ok"] is False


def test_a_condition_on_the_body_of_head_is_a_warning(folder: Path) -> None:
    (folder / "watchtower.yaml").write_text(
        "services:\n"
        "  web: {url: 'http://127.0.0.1:1/', method: HEAD, warn: [not body contains Fatal, health == up]}\n"
        "  bare: {url: 'http://127.0.0.1:1/', method: HEAD, warn: header.etag exists}\n"
        "  whole: {url: 'http://127.0.0.1:1/', warn: not body contains Fatal}\n"
    )
    warnings = json.loads(in_process("check", "--json", cwd=folder).stdout)["warnings"]
    (warning,) = (one for one in warnings if "HEAD" in one)
    assert warning.startswith("services.web: body, health cannot be tested")


def test_settings_without_effect_are_warnings(folder: Path) -> None:
    """Each may be intended, so the file is still valid."""
    (folder / "watchtower.yaml").write_text(
        "notify:\n"
        "  chat: {url: 'json://127.0.0.1:1/', rate: {hour: 50}}\n"
        "  pager: {url: 'json://127.0.0.1:2/', rate: {hour: 50}, fallback: chat}\n"
        "  mail: {url: 'json://127.0.0.1:3/', rate: {every: 2s}}\n"
        "routes: [{match: {service: lost}, notify: []}, {match: {service: 'nope-*'}, notify: chat}]\n"
        "maintenance: [{match: {service: web}, start: 2024-01-01 10:00, end: 2024-01-01 11:00}]\n"
        "services:\n"
        "  web: {url: 'http://127.0.0.1:1/', expect: [status == 301, status in 200 302]}\n"
        "  kept: {url: 'http://127.0.0.1:1/', expect: status == 301, follow_redirects: false}\n"
        "  lost: 'http://127.0.0.1:1/'\n"
    )
    done = in_process("check", "--json", cwd=folder)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["warnings"] == [
        "services.web: `status == 301` fails while redirects are followed: add `follow_redirects: false`.",
        "no channel is notified when lost is down, although that is critical: see `routes` and `alert`.",
        (
            "notify.chat.rate.hour: after 50 messages in an hour no more are sent until the next hour. "
            "Name a `fallback`, or remove `hour`: then the channel is only slowed down."
        ),
        "maintenance[0] (service=web) has ended: remove it.",
        "routes[1] (service=nope-*) matches no service of this file.",
    ]


def test_the_file_can_be_an_argument(tmp_path: Path) -> None:
    """It wins over the variable, and cannot be named twice."""
    (tmp_path / "new.yaml").write_text("services: {db: 'tcp://127.0.0.1:1'}")
    assert "new.yaml: valid" in in_process("check", "new.yaml", cwd=tmp_path, WATCHTOWER_CONFIG="x").stdout
    assert in_process("check", "new.yaml", "--config", "x", cwd=tmp_path).returncode == 2
