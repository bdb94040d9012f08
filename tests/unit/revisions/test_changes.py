"""The text of a revision: local keys, what a host allows, includes, the list of changes, placeholders."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from watchtower.config.document import as_content
from watchtower.config.loader import load
from watchtower.config.masking import InvalidConfig, parsed
from watchtower.config.placeholders import mask, unmask
from watchtower.core.revisions.service_keys import replacing
from watchtower.core.settings import Settings
from watchtower.revisions.changes import changes, ignored
from watchtower.revisions.flatten import flatten

LOCAL = """\
cluster:
  name: prod
  secret: ${file:cluster.secret}
  peers:
    a: {raft: "127.0.0.1:1", http: "http://127.0.0.1:2"}
http: {listen: "127.0.0.1:2"}
allow: {exec: [bin], files: [open], env: [PGUSER]}
services:
  job: {exec: [/bin/sh, -c, "true"]}
  shop: {url: "https://shop.test/${file:named}", ca: HERE/ca.pem}
"""
SECRETS = """\
notify:
  ops: slack://hunter2/b/c   # on call
services:
  shop:
    url: https://jane:hunter2@shop.test/cart?key=hunter2
    headers: {A: &key 'hunter2''s', B: *key, C: "Bearer ${TOKEN}", D: "${X:-hunter2}", E: 4711}
  job: {exec: [/bin/check, --password, hunter2]}
"""
CHAOS = "services: {s: 'tcp://s.test:1'}\nchaos: {x: {expect: s is down, %s}}"


def revised(folder: Path, text: str | None) -> Settings:
    """Load `text` on a host with LOCAL, its files, and links that lead out of the allowed folders."""
    for name in ("bin/check", "open/token", "opener/token", "named", "ca.pem", "cluster.secret"):
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text("5f1c9a0be7d24c83a6b1f09e8d7c3b2a41d6" if "secret" in name else "other")
    for name in ("bin/link", "open/link"):
        (folder / name).unlink(missing_ok=True)
        (folder / name).symlink_to(folder / "opener/token")
    (folder / "w.yaml").write_text(LOCAL.replace("HERE", str(folder)))
    return load(folder / "w.yaml", peer="a", environ={}, revision=text and text.replace("HERE", str(folder)))


def test_the_local_file_as_a_revision_gives_the_same_settings(tmp_path: Path) -> None:
    assert revised(tmp_path, "\ufeff" + LOCAL.replace("\n", "\r\n")) == revised(tmp_path, None)


def test_local_keys_come_from_the_host(tmp_path: Path) -> None:
    """Those of the revision are not even expanded."""
    text = "cluster: {name: other, secret: '${NONE}'}\nhttp: {listen: ':9'}\nstorage: {path: /x}"
    settings = revised(tmp_path, text)
    assert (settings.cluster.name, settings.http.listen_port, settings.storage_path) == ("prod", 2, "data")
    assert settings.watched == []
    assert ignored(LOCAL, text) == ["cluster.name", "cluster.secret", "http.listen", "storage"]


@pytest.mark.parametrize(
    "text",
    [
        "services: {s: 'exec:/bin/sh -c true'}",
        "services: {s: {exec: [HERE/bin/check, -w, 5], env: {PGUSER: x}}}",
        "services: {s: 'https://s.test/${file:open/token}${file:named}'}",
        "services: {s: {url: 'https://s.test', ca: HERE/ca.pem}}",
        "services: {s: 'postgres://a.test,b.test?sslrootcert=HERE/ca.pem'}",
        "notify: {n: 'slack://a/b/c?template=HERE/open/token'}",
        "notify: {n: 'sendgrid://key:a@b.test?template=d-1'}",
        CHAOS % "action: HERE/bin/check 1, restore: HERE/bin/check 2",
    ],
)
def test_allowed(tmp_path: Path, text: str) -> None:
    """What the local file does itself, and what it lists."""
    assert revised(tmp_path, text).me == "a"


@pytest.mark.parametrize(
    "text",
    [
        "services: {s: 'exec:/bin/sh -c false'}\nallow: {exec: [/]}",
        "services: {s: {exec: [/bin/sh, -c, 'true'], env: {ENV: x}}}",
        "services: {s: {exec: HERE/bin/check, env: {LD_PRELOAD: x}}}",
        "services: {s: {exec: HERE/bin/link}}",
        "services: {s: {exec: HERE/bin/../named}}",
        "services: {s: '${NONE:-exec}:/bin/true'}",
        *(
            f"services: {{s: 'https://s.test/${{file:{name}}}'}}"
            for name in ("open/link", "open/../ca.pem", "opener/token", "cluster.secret", "absent")
        ),
        "services: {s: {url: 'https://s.test', cert: HERE/named}}",
        "services: {s: 'postgres://a.test,b.test?sslrootcert=HERE/open/%2e%2e/named'}",
        "services: {s: {url: 'postgres://a.test?sslcert=HERE/ca.pem&SSL_KEY=HERE/named'}}",
        "services: {s: 'mysql://a.test?ssl-ca=HERE/ca.pem&ssl-ca=HERE/open/link'}",
        "services: {s: 'rediss://a.test?ssl_certfile=HERE/named'}",
        "services: {s: 'mongodb://a.test/?tlsCAFile=HERE/named'}",
        "services: {s: 'amqps://a.test?cacertfile=HERE/named'}",
        "notify: {n: 'slack://a/b/c?x=1;%54emplate=HERE/named'}",
        "notify: {n: 'slack://a/b/c?template=HERE/open/%252e%252e/named'}",
        "notify: {n: {url: 'fcm://p/d?keyfile=HERE/named'}}",
        "status_pages: {p: {logo: named}}",
        CHAOS % "action: HERE/bin/check, restore: {shell: 'true'}",
        CHAOS % "action: stop process redis",
    ],
)
def test_not_allowed(tmp_path: Path, text: str) -> None:
    """Other arguments, variables, links, `..` and every key that names a file."""
    with pytest.raises(InvalidConfig, match=r"revision:\d.*this host does not allow"):
        revised(tmp_path, text)


@pytest.mark.parametrize(
    "text",
    [
        "services: {s: 'https://s.test/${NEW}'}",
        "services: {s: 'https://s.test/${NEW:-x}'}",
        "services: {s: 'https://s.test/${file:HERE/old}'}",
        "notify: {n: 'slack://a/b/c?template=HERE/old'}",
    ],
)
def test_the_secret_of_the_cluster_is_not_allowed(tmp_path: Path, text: str) -> None:
    """Neither of two during a rotation, and not from a listed folder."""
    local = LOCAL.replace("${file:cluster.secret}", "['${NEW}', '${file:old}']").replace("[open]", "[.]")
    file, environ = tmp_path / "w.yaml", {"NEW": "5f1c9a0be7d24c83a6b1f09e8d7c3b2a41d6"}
    file.write_text(local)
    (tmp_path / "old").write_text(environ["NEW"][::-1])
    assert load(file, peer="a", environ=environ, revision="cluster: {secret: '${NEW}'}").me == "a"
    with pytest.raises(InvalidConfig, match="does not allow using the secret of the cluster"):
        load(file, peer="a", environ=environ, revision=text.replace("HERE", str(tmp_path)))


def test_a_revision_includes_nothing(tmp_path: Path) -> None:
    """It would read files of the host."""
    with pytest.raises(InvalidConfig, match="cannot include"):
        revised(tmp_path, "include: named")


def test_included_files_are_joined_with_their_comments(tmp_path: Path) -> None:
    """Indentation and relative paths are adjusted."""
    (tmp_path / "d").mkdir()
    (tmp_path / "d/port").write_text("2")
    (tmp_path / "d/b.yaml").write_text("---\n# team\nservices:\n    b: tcp://b.test:${file:port} # why\n")
    (tmp_path / "d/c.yaml").write_text("{services: {c: 'tcp://c.test:3'}}")
    main = tmp_path / "w.yaml"
    main.write_text("# top\ninclude: d/*.yaml\nservices:\n  a: tcp://a.test:1\n")
    text = flatten(main, {})
    assert re.findall("# (.*)", text) == ["top", "team", "why"]
    from_files = load(main, peer=None, environ={})
    assert load(main, peer=None, environ={}, revision=text).services == from_files.services


def test_changes_are_listed_without_secrets() -> None:
    """Local keys are no change."""
    old = "notify: {n: 'slack://one'}\nservices: {a: {url: 'http://a', interval: 30s}, b: 'http://b'}"
    new = "notify: {n: 'slack://two'}\nservices: {a: {url: 'http://a', interval: 10s}, c: 'http://u:p@c'}"
    assert [change.text for change in changes(old, new + "\nhttp: {listen: ':1'}")] == [
        "- services.b  http://b",
        "+ services.c  http://***@c",
        "~ notify.n  url changed",
        "~ services.a  interval 30s -> 10s",
    ]
    assert "hunter2" not in str(changes("", SECRETS))
    (added,) = changes("routes: [{notify: a}]", "routes: [{notify: b}, {notify: a}]")
    assert added.text == "~ routes  [0] (unset) -> {notify: b}"


def test_a_whole_difference_cuts_nothing() -> None:
    """A removed key comes first, too."""
    labels = ", ".join(f"l{number}: {'x' * 150}" for number in range(9))
    old, new = (
        f"services: {{a: {{url: 'http://a', {keys}}}}}" for keys in ("alert: x", f"labels: {{{labels}}}")
    )
    assert changes(old, new)[0].detail.startswith("alert x -> (unset)")
    for before in (old, ""):
        assert str(changes(before, new, is_whole=True)).count("x" * 150) == 9
    assert "hunter2" not in str(changes("", SECRETS, is_whole=True))
    assert [one.text for one in changes("prometheus: {}", "")] == ["- prometheus  {}"]


def test_secrets_come_back_unchanged_after_an_edit() -> None:
    masked = mask(SECRETS)
    assert not re.search(r"hunter2|\b4711", masked)
    assert all(part in masked for part in ("# on call", "${TOKEN}", "@shop.test/cart?", "/bin/check"))
    for old, new in (("", ""), ("shop:", "store:"), ("/cart", "/")):
        assert unmask(masked.replace(old, new), SECRETS) == SECRETS.replace(old, new)


@given(st.text(), st.sampled_from(["%s", "| # note\n        %s\n        more\n"]))
def test_any_secret_comes_back(secret: str, form: str) -> None:
    text = f"services:\n  s:\n    body: {form % json.dumps('hunter2 ' + secret)}\n    title: t\n"
    assert "hunter2" not in mask(text)
    assert as_content(parsed(unmask(mask(text), text))) == as_content(parsed(text))


def test_a_placeholder_does_not_get_the_argument_that_took_its_position() -> None:
    edited = mask(SECRETS).replace("/bin/check,", "/bin/check, -v,")
    applied = unmask(edited, SECRETS)
    assert "-v, --password, hunter2" in applied
    with pytest.raises(InvalidConfig, match="no secret for this placeholder"):
        unmask(edited, applied)


def test_a_placeholder_needs_its_secret_and_a_masked_key() -> None:
    """Moving one must not reveal the secret."""
    name = re.findall(r"__secret_\w+", mask(SECRETS))[0]
    with pytest.raises(InvalidConfig, match="would be visible"):
        unmask(f"services: {{s: {{title: {name}}}}}", SECRETS)
    with pytest.raises(InvalidConfig, match="no secret for this placeholder"):
        unmask(mask(SECRETS), "")


@pytest.mark.parametrize(
    ("was", "now", "is_same"),
    [
        ({"needs": "db"}, {"needs": ["db"]}, True),
        ({"alert": ["ops"]}, {"alert": "ops"}, True),
        ({"needs": "db"}, {"needs": ["db", "cache"]}, False),
        ({"needs": "db"}, {}, False),
        ({"exec": "true"}, {"exec": ["true"]}, False),
    ],
)
def test_apply_and_the_service_api_agree_on_what_is_a_change(
    was: dict[str, object], now: dict[str, object], is_same: bool
) -> None:
    old, new = (json.dumps({"services": {"web": {"url": "u", **keys}}}) for keys in (was, now))
    assert (changes(old, new) == []) is is_same
    assert (replacing(was, now) == {}) is is_same
