"""The files that `watchtower init` writes, read back by the real loader."""

from __future__ import annotations

import stat
import subprocess
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st

from watchtower.cli.changed_meanings import changed_meanings
from watchtower.cli.init import Answers, _quoted, _service_name, explain, write
from watchtower.cli.main import main
from watchtower.config.loader import load
from watchtower.errors import ConfigError
from watchtower.probes.kinds.http import HttpTarget

CHANNEL = "slack://T0000AAAA/B0000AAAA/abcdefghijklmnopqrstuvwx/#ops"


def answers(**other: object) -> Answers:
    """Usual answers, with some of them different."""
    usual = {
        "name": "prod",
        "peers": "10.0.1.10, 10.0.2.10 10.0.3.10:7777",
        "watch": "https://shop.example.com/healthz",
        "alert": CHANNEL,
    }
    return Answers(**(usual | other))


def test_the_file_loads_on_every_peer(tmp_path: Path) -> None:
    write(answers(), tmp_path / "watchtower.yaml", force=False)
    for peer in ("a", "b", "c"):
        settings = load(tmp_path / "watchtower.yaml", peer=peer, environ={})
        assert settings.me == peer
    assert [p.raft_port for p in settings.cluster.peers] == [7700, 7700, 7777]
    assert settings.cluster.peer("b").http_url == "http://10.0.2.10:8080"
    assert settings.services["shop"].target == HttpTarget(url="https://shop.example.com/healthz")
    assert settings.channels["chat"].url.reveal() == CHANNEL
    assert settings.http.ping_key is not None


def test_peers_on_one_machine_get_ports_of_their_own(tmp_path: Path) -> None:
    peers = "127.0.0.1:7701,127.0.0.1:7702,127.0.0.1:7703"
    written = write(answers(peers=peers), tmp_path / "watchtower.yaml", force=False)
    urls = [peer.http_url for peer in written.settings.cluster.peers]
    assert urls == ["http://127.0.0.1:8080", "http://127.0.0.1:8081", "http://127.0.0.1:8082"]
    second = load(written.config, peer="b", environ={"HTTP_PORT": "8081"})
    assert second.http.listen_port == 8081
    assert f"watchtower run --all --config {written.config}" in explain(
        written, None, as_json=False, test_skipped=True
    )


@pytest.mark.parametrize(
    ("peers", "host"),
    [
        ("127.0.0.1", "127.0.0.1"),
        ("localhost", "localhost"),
        ("::1,::1,::1", "::1"),
        ("127.0.1.10,127.0.2.10,127.0.3.10", "127.0.1.10"),
        ("10.0.1.10,10.0.2.10,10.0.3.10", "0.0.0.0"),
    ],
)
def test_peers_on_loopback_listen_on_loopback(tmp_path: Path, peers: str, host: str) -> None:
    written = write(answers(peers=peers, port_base=9100), tmp_path / "watchtower.yaml", force=False)
    http = load(written.config, peer="a", environ={}).http
    assert (http.listen_host, http.listen_port) == (host, 9100)


def test_prometheus_gets_a_token_that_only_reads(tmp_path: Path) -> None:
    written = write(answers(), tmp_path / "watchtower.yaml", force=False)
    scopes = {one.token.reveal(): one.scope for one in written.settings.http.tokens}
    assert scopes[(tmp_path / "watchtower.prometheus-token").read_text().strip()] == "read"
    assert changed_meanings(written.settings) == []


@pytest.mark.system
@pytest.mark.parametrize("present", [None, b"*.log", b"# caf\xe9\r\n*.log\r\n"])
def test_git_takes_no_secret(tmp_path: Path, present: bytes | None) -> None:
    def git(*words: str) -> str:
        return subprocess.check_output(["git", *words], cwd=tmp_path, text=True)

    git("init", "-q")
    if present:
        (tmp_path / ".gitignore").write_bytes(present)
        (tmp_path / "own.log").touch()
    for _ in range(2):
        write(answers(), tmp_path / "watchtower.yaml", force=True)
    (tmp_path / "data/a").mkdir(parents=True)
    (tmp_path / "data/a/journal").touch()
    git("add", "-A")
    assert git("ls-files").split() == [".gitignore", "watchtower.yaml"]
    assert (tmp_path / ".gitignore").read_bytes().count(b"/watchtower.secret\n") == 1


def test_secrets_are_apart_and_private(tmp_path: Path) -> None:
    written = write(answers(), tmp_path / "watchtower.yaml", force=False)
    text = written.config.read_text(encoding="utf-8")
    assert len(written.secret_files) == 5
    for file in written.secret_files:
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        assert file.read_text(encoding="utf-8").strip() not in text


def test_file_without_a_channel_is_valid(tmp_path: Path) -> None:
    written = write(answers(alert=""), tmp_path / "watchtower.yaml", force=False)
    assert written.settings.channels == {}
    assert "# chat: ${file:secrets/chat}" in written.config.read_text(encoding="utf-8")


def test_nothing_is_overwritten_without_force(tmp_path: Path) -> None:
    written = write(answers(), tmp_path / "watchtower.yaml", force=False)
    before = {file: file.read_text(encoding="utf-8") for file in written.secret_files}
    with pytest.raises(ConfigError, match="--force"):
        write(answers(name="other"), tmp_path / "watchtower.yaml", force=False)
    assert {file: file.read_text(encoding="utf-8") for file in written.secret_files} == before
    again = write(answers(name="other"), tmp_path / "watchtower.yaml", force=True)
    assert again.settings.cluster.name == "other"


@pytest.mark.parametrize(
    ("wrong", "says"),
    [
        ({"peers": "10.0.1.10, 10.0.2.10"}, "odd number"),
        ({"peers": ""}, "peer address"),
        ({"peers": "10.0.1.10:0"}, "port"),
        ({"watch": "gopher://x"}, "scheme"),
        ({"alert": "http://hooks.example.com/x"}, "write json://"),
        ({"alert": "not a url"}, "notification URL"),
        ({"alert": "nosuch://x"}, "no notification service"),
    ],
)
def test_an_answer_that_cannot_be_used_writes_nothing(
    tmp_path: Path, wrong: dict[str, str], says: str
) -> None:
    """The mistake is named, and the folder stays empty."""
    with pytest.raises(ConfigError, match=says):
        write(answers(**wrong), tmp_path / "watchtower.yaml", force=False)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("name", ["Not A Name", "", "a: b", "x\ny: z"])
def test_a_name_that_the_loader_refuses_leaves_nothing_behind(tmp_path: Path, name: str) -> None:
    """An invalid cluster name is reported, and a second attempt needs no --force."""
    with pytest.raises(ConfigError):
        write(answers(name=name), tmp_path / "watchtower.yaml", force=False)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("url", "name"),
    [
        ("https://shop.example.com/healthz", "shop"),
        ("https://www.shop.example.com", "shop"),
        ("https://user:pw@API.example.com:8443/x", "api"),
        ("tcp://10.0.0.5:5432", "tcp-5432"),
        ("dns:www.example.com", "example"),
        ("https://cluster.example.com", "first"),
        ("http://[::1]:8080", "http-8080"),
        ("http://localhost/", "http"),
    ],
)
def test_a_service_is_named_after_its_host(url: str, name: str) -> None:
    assert _service_name(url) == name


@given(st.text(max_size=60))
def test_answers_are_quoted(text: str) -> None:
    """No answer can add a key to the file or ask for expansion."""
    quoted = _quoted(text)
    assert "\n" not in quoted
    assert "${" not in quoted.replace("$${", "")


@pytest.mark.parametrize(
    ("peers", "base", "ports"),
    [
        ("127.0.0.1,127.0.0.1,127.0.0.1", None, [(7700, 8080), (7701, 8081), (7702, 8082)]),
        ("127.0.0.1:7701,127.0.0.1:7702,127.0.0.1:7703", 9000, [(9003, 9000), (9004, 9001), (9005, 9002)]),
        ("10.0.0.1,10.0.0.2,10.0.0.3", 9000, [(9001, 9000)] * 3),
        ("10.0.0.1", 9000, [(9001, 9000)]),
    ],
)
def test_one_option_moves_all_ports(
    tmp_path: Path, peers: str, base: int | None, ports: list[tuple[int, int]]
) -> None:
    made = Answers(name="prod", peers=peers, watch="tcp://10.0.0.9:1", alert="", port_base=base)
    settings = write(made, tmp_path / "watchtower.yaml", force=False).settings
    addresses = [(peer.raft_port, urlsplit(peer.http_url).port) for peer in settings.cluster.peers]
    assert addresses == ports
    assert settings.http.listen_port == ports[0][1]


@pytest.mark.parametrize(
    ("peers", "copies"), [("127.0.0.1,127.0.0.1,127.0.0.1", False), ("10.0.0.1,10.0.0.2,10.0.0.3", True)]
)
def test_files_are_copied_only_to_other_hosts(tmp_path: Path, peers: str, copies: bool) -> None:
    written = write(answers(peers=peers), tmp_path / "watchtower.yaml", force=False)
    output = explain(written, None, as_json=False, test_skipped=True)
    assert ("sudo watchtower install prod.bundle" in output) is copies
    assert "log in with the token in" in output
    assert "and 5 files with secrets" in output


def test_each_answer_is_checked_when_it_is_given(tmp_path: Path) -> None:
    """The error is shown, the question is repeated, and a valid name is suggested."""
    typed = ["my team", "", "10.0.0.1, 10.0.0.2", "10.0.0.1", "my shop", "shop.example.com"]
    file = tmp_path / "watchtower.yaml"
    done = CliRunner().invoke(
        main, ["init", "--no-test", "--output", str(file)], input="\n".join([*typed, "no url", "", ""])
    )
    assert done.exit_code == 0, done.output
    for words in ("try `my-team`", "[my-team]", "use an odd number of peers", "spaces or control"):
        assert words in done.output
    assert load(file, peer="a", environ={}).cluster.name == "my-team"
    again = CliRunner().invoke(main, ["init", "--output", str(file)])
    assert (again.exit_code, "already exist" in again.output, "Name of" in again.output) == (1, True, False)


@pytest.mark.parametrize(
    ("typed", "url"),
    [
        (" Shop.example.com/Cart ", "https://shop.example.com/Cart"),
        ("shop.example.com:8443", "https://shop.example.com:8443"),
        ("shop.example.com:80", "http://shop.example.com:80"),
        ("10.0.0.5:8080/health", "http://10.0.0.5:8080/health"),
        ("db.example.com:5432", "tcp://db.example.com:5432"),
        ("db.example.com:1433", "tcp://db.example.com:1433"),
        ("mail.example.com:587", "tcp://mail.example.com:587"),
        ("2001:db8::1", "https://[2001:db8::1]"),
        ("dns:example.com", "dns:example.com"),
    ],
)
def test_a_host_is_enough(tmp_path: Path, typed: str, url: str) -> None:
    assert f': "{url}"' in write(answers(watch=typed), tmp_path / "w.yaml", force=False).config.read_text()


@pytest.mark.parametrize(
    ("machine", "options", "typed", "wanted"),
    [
        ("Pacific/Auckland", (), "\n\n", "Pacific/Auckland"),
        ("Pacific/Auckland", (), "\n", "Pacific/Auckland"),
        ("Pacific/Auckland", (), "\nBerlin\neurope/berlin\n", "Europe/Berlin"),
        (":/usr/share/zoneinfo/Asia/Tokyo", ("--alert", ""), "Europe/Berlin\n", "Asia/Tokyo"),
        ("CET-1CEST", ("--alert", ""), "", "UTC"),
        ("Asia/Tokyo", ("--timezone", "UTC"), "\n", "UTC"),
    ],
)
def test_the_time_zone_is_offered(
    tmp_path: Path, machine: str, options: tuple[str, ...], typed: str, wanted: str
) -> None:
    """A script that answers only the other questions, or gives them as options, gets the machine's."""
    file, given = tmp_path / "w.yaml", ("--name", "a", "--peers", "127.0.0.1", "--watch", "shop.test")
    done = CliRunner().invoke(
        main, ["init", *given, *options, "--output", str(file)], input=typed, env={"TZ": machine}
    )
    assert f"The time zone is {wanted}" in done.output
    assert load(file, peer="a", environ={}).alerting.timezone == wanted


@pytest.mark.parametrize("peers", ["[2001:db8::1]", "2001:db8::1 2001:db8::2 2001:db8::3", "a.example.com"])
def test_peers_that_may_use_ipv6_listen_there(tmp_path: Path, peers: str) -> None:
    """Otherwise each would report the others as down."""
    assert write(answers(peers=peers), tmp_path / "w.yaml", force=False).settings.http.listen_host == "::"
