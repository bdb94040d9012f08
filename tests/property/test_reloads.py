"""A Loader that has seen earlier texts gives what a new one gives, and validates only what has changed."""

import tempfile
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from watchtower.config import loader, services
from watchtower.config.document import TreeCache, parse
from watchtower.config.loader import Loader
from watchtower.core.settings import sharing_services
from watchtower.errors import ConfigError
from watchtower.revisions.host_file import HostFile

ENTRIES = (
    "tcp://db:1",
    "'https://u:${WORD}@shop/'",
    "{url: 'https://shop', expect: 'body contains ${file:word}'}",
    "{url: 'https://shop', expect: 'body contains one'}",
    "{url: 'tcp://db:1', needs: included, timeout: 8s}",
    "{url: 'tcp://db:1', needed_by: all}",
    "{url: 'tcp://db:1', enabled: false}",
    "{exec: [/bin/true, '${WORD}']}",
    "{dns: example.com}",
    "{url: 'tcp://db:1', intervall: 1s}",
)
CHOICES = {
    "local": ENTRIES,
    "included": ENTRIES,
    "revised": ENTRIES,
    "word": ("one", "two", ""),
    "variable": ("one", "two", ""),
    "rest": (
        "",
        "defaults: {interval: 5s}",
        "defaults: {severity: info}",
        "dns: {port: 54}",
        "allow: {files: .}",
    ),
}
CHANGES = st.one_of(st.tuples(st.just(key), st.sampled_from(values)) for key, values in CHOICES.items())


def outcome(one: Loader, revision):
    """The settings, or the report."""
    try:
        return one.load(revision)[0]
    except ConfigError as error:
        return str(error)


@pytest.mark.slow
@settings(max_examples=50, derandomize=True, deadline=None)
@given(st.lists(st.tuples(CHANGES, st.booleans()), min_size=6, max_size=12))
def test_nothing_goes_stale(steps):
    """This covers changes to the file, includes, revisions, defaults, variables and secret files."""
    now = {key: values[0] for key, values in CHOICES.items()} | {"local": ENTRIES[2], "included": ENTRIES[1]}
    with tempfile.TemporaryDirectory() as folder:
        path, environ = Path(folder, "main.yaml"), {}
        used = Loader(path, peer=None, environ=environ, parse=TreeCache().parse)
        for (key, value), has_revision in steps:
            now[key] = value
            head = f"{'#' * 1000}\n{now['rest']}\nservices:\n"
            included = f"  included: {now['included']}\n"
            path.write_text(f"{head}  own: {now['local']}\ninclude: more.yaml\n")
            path.with_name("more.yaml").write_text(f"services:\n{included}")
            path.with_name("word").write_text(now["word"])
            environ["WORD"] = now["variable"]
            revision = f"{head}  own: {now['revised']}\n{included}" if has_revision else None
            assert outcome(used, revision) == outcome(Loader(path, peer=None, environ=environ), revision)


def test_a_change_of_one_service_validates_it_once_and_keeps_the_others(tmp_path):
    """A peer loads a text for the plan, the dry run, the proposal and its answer."""
    text = (
        "services:\n"
        + "".join(f"  s{n}: {{exec: [/bin/true, a{n}]}}\n" for n in range(9))
        + "  db: tcp://db:1"
    )
    (path := tmp_path / "main.yaml").write_text(text)
    file = HostFile(path=path, peer=None, environ={})
    old = file.load(text)
    with (
        patch.object(services, "_select", wraps=services._select) as read,
        patch.object(loader, "check_references", wraps=loader.check_references) as checked,
    ):
        for _ in range(4):
            new = sharing_services(old, file.load(text + "2"))
    assert (read.call_count, checked.call_count) == (1, 1)
    assert [name for name, one in new.services.items() if one is not old.services[name]] == ["db"]


def test_unchanged_texts_are_not_read_again_but_their_variables_are(tmp_path):
    """This also holds if the local file allows a program by running it."""
    text = "services: {a: {exec: [/bin/true]}, b: 'tcp://db:${PORT}', c: 'tcp://db:1'}"
    (path := tmp_path / "main.yaml").write_text(text)
    environ = {"PORT": "1"}
    used = Loader(path, peer=None, environ=environ, parse=(parsed := Mock(wraps=parse)))
    assert used.load(text) == used.load(text)
    assert parsed.call_count == 2
    environ["PORT"] = "2"
    assert used.load(text)[0].services["b"].target.port == 2


def test_what_the_host_allows_is_checked_every_time(tmp_path):
    """No text changes when a symlink is pointed at another program."""
    (path := tmp_path / "main.yaml").write_text("allow: {exec: .}")
    used, revision = Loader(path, peer=None, environ={}), f"services: {{a: {{exec: [{tmp_path}/plugin]}}}}"
    used.load(revision)
    (tmp_path / "plugin").symlink_to("/bin/true")
    with pytest.raises(ConfigError, match="does not allow this command"):
        used.load(revision)


def test_a_logo_is_read_every_time(tmp_path):
    """It is not part of any text."""
    path = tmp_path / "main.yaml"
    path.write_text(
        "services: {a: 'tcp://db:1'}\nstatus_pages: {p: {title: P, services: {a: A}, logo: l.png}}"
    )
    used = Loader(path, peer=None, environ={})
    assert used.load()[0].cautions
    (tmp_path / "l.png").write_bytes(b"\x89PNG\r\n\x1a\n")
    assert not used.load()[0].cautions


def test_a_secret_file_is_relative_to_the_included_file_that_names_it(tmp_path: Path) -> None:
    (tmp_path / "team").mkdir()
    text = "services:\n  shop: {url: 'https://shop', headers: {X-Key: '${file:token}'}}\n  db: tcp://db:1\n"
    files = {
        "main.yaml": "include: team/own.yaml",
        "team/own.yaml": text,
        "team/token": "right",
        "token": "wrong",
    }
    for name, content in files.items():
        (tmp_path / name).write_text(content)
    used = Loader(tmp_path / "main.yaml", peer=None, environ={}, parse=TreeCache().parse)
    for revision in (None, text.replace("shop:", "store:").replace("file:", "file:team/")):
        assert [one.value.reveal() for one in used.load(revision)[0].insertions] == ["right"]
    with pytest.raises(ConfigError, match="does not allow"):
        used.load(text)
