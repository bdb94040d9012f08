"""Variations in how users, editors and programs write files: each is accepted, or refused with a hint."""

from __future__ import annotations

import json
from contextlib import nullcontext
from pathlib import Path

import pytest
from support.cli.config_files import load_text

from watchtower.config.loader import load
from watchtower.core.addresses import parse_listen
from watchtower.core.keys import InvalidValue
from watchtower.core.probing.conditions import judge
from watchtower.core.settings import Service
from watchtower.core.values import read_timezone
from watchtower.errors import ConfigError
from watchtower.probes.kinds.heartbeat import read_rhythm, read_times
from watchtower.probes.kinds.http import HttpTarget


def one(folder: Path, *lines: str) -> Service:
    """The service of a file with these lines below it."""
    text = "services:\n  shop:\n    url: https://127.0.0.1/\n" + "".join(f"    {line}\n" for line in lines)
    return load_text(folder, text).services["shop"]


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("verify: True", "verify: true"),
        ("verify: FALSE", "verify: false"),
        ("interval: 10 s", "interval: 10s"),
        ("interval: 1h 30m", "interval: 1h30m"),
        ("jitter: 10 %", "jitter: 10%"),
        ("method: post", "method: POST"),
        ("severity: Critical", "severity: critical"),
        ("follow_redirects: False", "follow_redirects: false"),
        ("expect:\tstatus == 200\t# fine", "expect: status == 200"),
        ("title: a\tb\t", 'title: "a\\tb"'),
    ],
)
def test_spellings_with_one_meaning(tmp_path: Path, typed: str, meant: str) -> None:
    if "\\t" in meant:
        with pytest.raises(ConfigError, match="line breaks or control characters"):
            one(tmp_path, typed)
        return
    assert one(tmp_path, typed) == one(tmp_path, meant)


@pytest.mark.parametrize(
    "text",
    [
        "services:\n  a:\thttps://127.0.0.1/\n",
        "services:\t# all of them\n  a: https://127.0.0.1/\n",
        "services:\n\t\n  a: https://127.0.0.1/\t\n\t# the end\n",
        "services: {a:\t{url:\thttps://127.0.0.1/}}\n",
        "services:\n  a:\n    url: https://127.0.0.1/\n    expect:\n    -\tstatus == 200\n",
    ],
)
def test_tabs_that_yaml_allows(tmp_path: Path, text: str) -> None:
    assert set(load_text(tmp_path, text).services) == {"a"}


@pytest.mark.parametrize("text", ["services:\n\ta: https://127.0.0.1/\n", "services:\n  a:\n  \turl: x\n"])
def test_tabs_that_indent(tmp_path: Path, text: str) -> None:
    with pytest.raises(ConfigError, match="YAML does not allow tabs in indentation"):
        load_text(tmp_path, text)


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ("services:\n  a:\u00a0https://127.0.0.1/\n  b: https://127.0.0.1/\n", "2:5"),
        ("services:\n  a:\n\u00a0   url: x\n", "3:1"),
    ],
)
def test_no_break_spaces_are_located(tmp_path: Path, text: str, place: str) -> None:
    with pytest.raises(ConfigError, match=f":{place}: .*requires a plain space here; .*NO-BREAK SPACE"):
        load_text(tmp_path, text)


def test_a_file_that_a_program_wrote(tmp_path: Path) -> None:
    """`json.dumps` writes an emoji as two escapes. One of them alone is invalid."""
    content = {"services": {"a": {"url": "http://127.0.0.1/", "method": "POST", "body": "\U0001f600 x"}}}
    target = load_text(tmp_path, json.dumps(content)).services["a"].target
    assert isinstance(target, HttpTarget)
    assert target.body == "\U0001f600 x"
    with pytest.raises(ConfigError, match="incomplete surrogate pair"):
        load_text(tmp_path, json.dumps(content).replace("\\ude00", ""))


@pytest.mark.parametrize(
    ("title", "is_fine"),
    [
        ("\U0001f469\u200d\U0001f4bb team", True),
        ("Boutique\u00a0: ventes", True),
        ("\u0645\u06cc\u200c\u062e\u0648\u0627\u0647\u0645", True),
        ("new emoji \U0001faea", True),
        ("a\u2028b", False),
        ("a\u202eb", False),
        ("a\x1b[31mb", False),
    ],
)
def test_titles_in_every_language(tmp_path: Path, title: str, is_fine: bool) -> None:
    line = f"title: {json.dumps(title)}"
    if is_fine:
        assert one(tmp_path, line).title == title
    else:
        with pytest.raises(ConfigError, match="line breaks or control characters"):
            one(tmp_path, line)


@pytest.mark.parametrize(
    ("condition", "why"),
    [
        ("json.state != \u201cfailed\u201d", "these quotes are read as part of the text"),
        ("not body contains `failed`", "these quotes"),
        ('not body contains \u201cfailed"', "these quotes"),
        (
            "json.state != failed, status == 200",
            "a second condition is read as part of the value of the first",
        ),
        ("not body contains failed\nstatus == 200", "a second condition"),
        ("json.state != failed status == 200", "a second condition"),
        ("not body ~ /failed/", "the slashes are read as part of the expression"),
        ("json.error != None", "`None` is read as text"),
        ("json.state != failed,", "the `,` is read as part of the text"),
        ("json.state != failed", ""),
        ("body contains a, b", ""),
        ('json.state != "failed, status == 200"', ""),
        ("body contains no status in sight", ""),
    ],
)
def test_conditions_that_check_nothing(tmp_path: Path, condition: str, why: str) -> None:
    """They always or never hold. A new text is refused, and one in force gets a warning with the line."""
    path = tmp_path / "watchtower.yaml"
    path.write_text(
        f"services:\n  shop:\n    url: https://127.0.0.1/\n    expect: [{json.dumps(condition)}]\n"
    )
    cautions = load(path, peer=None, environ={}, is_in_force=True).cautions
    assert len(cautions) == bool(why)
    assert all(one.startswith(f"{path}:4: services.shop.expect[0]: {why}") for one in cautions)
    with pytest.raises(ConfigError, match=why) if why else nullcontext():
        load(path, peer=None, environ={})


@pytest.mark.parametrize(
    ("keys", "path"),
    [
        ("warn: body != None", "warn"),
        ("expect: body != None, enabled: false", "expect"),
        (
            "before: [{url: 'https://a.test/', expect: [status == 200, body != None]}]",
            "before[0].expect[1]",
        ),
    ],
)
def test_a_mistake_is_refused_wherever_conditions_stand(tmp_path: Path, keys: str, path: str) -> None:
    with pytest.raises(ConfigError) as refused:
        load_text(tmp_path, f"services:\n  shop: {{url: 'https://127.0.0.1/', {keys}}}\n")
    assert f"services.shop.{path}: `None` is read as text" in str(refused.value)


@pytest.mark.parametrize(
    ("condition", "document", "holds"),
    [
        ("json.ok == True", {"ok": True}, True),
        ("json.failed != True", {"failed": True}, False),
        ("json.failed != TRUE", {"failed": False}, True),
        ("json.ok == True", {"ok": "True"}, True),
        ("json.ok == true", {"ok": "true"}, False),
        ("json.items.0.name == a", {"items": [{"name": "a"}]}, True),
        ("not json.errors.0.code exists", {"errors": [{"code": 1}]}, False),
        ("json.by.0 == a", {"by": {"0": "a"}}, True),
    ],
)
def test_booleans_and_paths_as_other_tools_write_them(
    tmp_path: Path, condition: str, document: object, holds: bool
) -> None:
    """Python's `True` matches the boolean, and the text `True`."""
    (read,) = one(tmp_path, f"expect: [{json.dumps(condition)}]").expect
    assert (judge(read, {"json": document}) is None) is holds


def test_secrets_as_editors_and_pipes_leave_them(tmp_path: Path) -> None:
    """A byte order mark and trailing line breaks are removed; an empty value gets a warning."""
    (tmp_path / "token").write_bytes(b"\xef\xbb\xbfs3cret-0123\r\n")
    text = """
        services:
          a:
            url: https://127.0.0.1/
            headers: {One: "${file:token}", Two: "${TOKEN}", Three: "x${NONE}", Four: "y${NONE:-}"}
    """
    settings = load_text(tmp_path, text, environ={"TOKEN": "s3cret-0123\n", "NONE": ""})
    target = settings.services["a"].target
    assert isinstance(target, HttpTarget)
    found = {name: value.reveal() for name, value in target.headers}
    assert found == {"One": "s3cret-0123", "Two": "s3cret-0123", "Three": "x", "Four": "y"}
    (caution,) = settings.cautions
    assert caution == f"{tmp_path}/watchtower.yaml:5: services.a.headers.Three: ${{NONE}} is empty"


@pytest.mark.parametrize(
    ("typed", "zone"), [("europe/berlin", "Europe/Berlin"), ("utc", "UTC"), ("Z", "UTC"), ("CET", "CET")]
)
def test_time_zones(typed: str, zone: str) -> None:
    assert read_timezone(typed) == zone


@pytest.mark.parametrize(
    ("typed", "advice"),
    [
        ("CEST", "write Europe/Berlin"),
        ("PST", "write America/Los_Angeles"),
        ("Tokyo", "did you mean `Asia/Tokyo`?"),
        ("UTC+1", "or Etc/GMT-1 for this offset all year"),
        ("+05:30", "write a place like Europe/Berlin"),
        ("Europe/Berlim", "did you mean `Europe/Berlin`?"),
    ],
)
def test_invalid_time_zones_are_refused(typed: str, advice: str) -> None:
    """A zone with a similar name may be hours away, so it is not suggested."""
    with pytest.raises(InvalidValue, match="unknown time zone") as caught:
        read_timezone(typed)
    assert advice in caught.value.fix


def test_times_and_addresses() -> None:
    assert read_times("02:00") == "0 2 * * *"
    assert read_rhythm("day 03:15").cron == "15 3 * * *"
    assert {parse_listen(text) for text in ("8080", ":8080", "*:8080")} == {("0.0.0.0", 8080)}


def test_a_service_that_is_paused(tmp_path: Path) -> None:
    text = """
        services:
          db: {url: "tcp://127.0.0.1:5432", enabled: false}
          cache: tcp://127.0.0.1:6379
          shop: {url: "https://127.0.0.1/", needs: [db, {any_of: [db, cache]}]}
    """
    settings = load_text(tmp_path, text)
    assert (set(settings.services), settings.paused) == ({"cache", "shop"}, ("db",))
    assert [need.names for need in settings.services["shop"].needs] == [("cache",)]


class TestSeveralFiles:
    """`include:`: one configuration in several files."""

    MAIN = "include: [services/*.yaml, more.yaml]\nnotify: {chat: 'json://127.0.0.1/'}\nservices: {a: 'tcp://127.0.0.1:1'}\n"

    def write(self, folder: Path, **files: str) -> Path:
        """The main file, and others by name."""
        (folder / "services").mkdir()
        path = folder / "watchtower.yaml"
        path.write_text(self.MAIN)
        for name, text in {"services/.#b": "- broken", **files}.items():
            (folder / f"{name}.yaml").write_text(text)
        return path

    def test_are_one_configuration(self, tmp_path: Path) -> None:
        """In the order of their names, and with the hash of a single file that says the same."""
        (tmp_path / "services").mkdir()
        (tmp_path / "services" / "key").write_text("beside-it")
        (tmp_path / "services").joinpath("key").rename(tmp_path / "key")
        (tmp_path / "services").rmdir()
        routes = "routes: [{match: {service: %s}, notify: chat}]\n"
        path = self.write(
            tmp_path,
            **{
                "services/c": "services: {c: 'tcp://127.0.0.1:3'}\n" + routes % "c",
                "services/b": "services: {b: 'tcp://127.0.0.1:2'}\n" + routes % "b",
                "more": "services:\n",
            },
        )
        settings = load(path, peer=None, environ={})
        assert list(settings.services) == ["a", "b", "c"]
        assert [route.match[0].patterns for route in settings.routes] == [("b",), ("c",)]
        whole = load_text(
            tmp_path,
            """
            notify: {chat: 'json://127.0.0.1/'}
            services: {a: 'tcp://127.0.0.1:1', b: 'tcp://127.0.0.1:2', c: 'tcp://127.0.0.1:3'}
            routes: [{match: {service: b}, notify: chat}, {match: {service: c}, notify: chat}]
            """,
            peer=None,
        )
        assert settings.config_hash == whole.config_hash

    def test_are_validated_each_with_its_name(self, tmp_path: Path) -> None:
        """Errors in several files come in one report."""
        path = self.write(
            tmp_path,
            **{
                "services/b": "services:\n  a: tcp://127.0.0.1:2\n  b: nothing\n",
                "more": "http: {listen: 8080}\n",
            },
        )
        with pytest.raises(ConfigError) as caught:
            load(path, peer=None, environ={})
        text = str(caught.value)
        assert f"{tmp_path}/services/b.yaml:2:3: services.a: `a` is defined twice: first in {path}:3" in text
        assert f"{tmp_path}/services/b.yaml:3:6: services.b:" in text
        assert f"{tmp_path}/more.yaml:1:1: http: `http` is not allowed in an included file" in text

    def test_must_be_there(self, tmp_path: Path) -> None:
        """An empty folder may be one that is not mounted."""
        path = self.write(tmp_path, more="services: {}\n")
        with pytest.raises(ConfigError, match="there is no such file"):
            load(path, peer=None, environ={})


@pytest.mark.parametrize(
    ("entry", "advice"),
    [
        ("dns: a.test, resolver: 192.0.2.1", "use `servers` here"),
        ("dns_zone: a.test, resolver: 192.0.2.1", "use `servers` here"),
        ("url: 'https://a.test', servers: [192.0.2.1]", "use `resolver` here"),
        ("url: 'https://a.test', user: ann", "use `auth` here"),
        ("url: 'wss://a.test', body: ping", "use `send` here"),
        ("url: 'tcp://a.test:1', tls: true", "for TLS, write tls://"),
        ("url: 'tls://a.test', address: 192.0.2.1", "write that address in the URL"),
    ],
)
def test_a_key_of_another_kind_points_to_its_counterpart(tmp_path: Path, entry: str, advice: str) -> None:
    """Without the key the file would be valid, and probe something else."""
    with pytest.raises(ConfigError, match=advice):
        load_text(tmp_path, f"services:\n  shop: {{{entry}}}\n")
