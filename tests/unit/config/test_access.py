"""Commands find addresses and tokens without reading the services."""

import pytest

from watchtower.config.access import load_access
from watchtower.config.loader import load
from watchtower.errors import ConfigError

HTTP = "http:\n  listen: 127.0.0.1:81\n  tokens: {ops: {scope: admin, token: '${TOKEN}'}}\n"
ENVIRON = {"TOKEN": "0123456789abcdefgh"}


@pytest.mark.parametrize(
    "text",
    [
        f"services: # all\n  a: tcp://db:1\n# comment\n\n  b: tcp://db:2\n{HTTP}",
        f"{HTTP}services:\n  a: tcp://db:1",
        "{services: {a: 'tcp://db:1'}, http: {listen: ':81'}}",
        f"services:\n  a: {{url: 'tcp://db:1',\ntitle: b}}\n{HTTP}",
        "storage: {path: &x /a}\nservices:\n  a: {url: 'tcp://db:1', title: &x /b}\nhttp: {base_path: *x}",
        "storage:\n  path: 'a\nservices:\n  b\nc'",
    ],
)
def test_access_settings_agree_with_the_whole_file(tmp_path, text):
    (path := tmp_path / "w.yaml").write_text(text)
    short, whole = load_access(path, ENVIRON), load(path, peer=None, environ=ENVIRON)
    assert (short.cluster, short.http, short.storage_path) == (whole.cluster, whole.http, whole.storage_path)
    assert bool(short.services) == ("\ntitle" in text)  # what looks like an error loads the whole file


@pytest.mark.parametrize("rest", ["services:\n  a: b: c\n", "notify: {a: '${UNSET}'}\n", "include: absent\n"])
def test_the_other_sections_are_not_read(tmp_path, rest):
    (path := tmp_path / "w.yaml").write_text(rest + HTTP)
    assert load_access(path, ENVIRON).http.listen_port == 81
    assert load_access(path, ENVIRON, rest + HTTP.replace("ops", "new")).http.tokens[0].name == "new"


@pytest.mark.parametrize("wrong", ["clustr: {}", "http: {listen: nowhere}", "http: a: b", "storage:"])
def test_an_error_in_what_is_needed_is_reported(tmp_path, wrong):
    (path := tmp_path / "w.yaml").write_text(f"services:\n  a: tcp://db:1\n{wrong}\n")
    with pytest.raises(ConfigError, match=r"w\.yaml:3:"):
        load_access(path, ENVIRON)
