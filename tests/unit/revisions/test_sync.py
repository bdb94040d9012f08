"""What a sync does to the text of a configuration."""

from __future__ import annotations

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from watchtower.config.document import parse
from watchtower.config.loader import load
from watchtower.config.placeholders import mask_for_backup
from watchtower.core.revisions.editing import SyncRequest
from watchtower.errors import ConfigError
from watchtower.revisions.discovered import Discovered
from watchtower.revisions.service_edits import with_services
from watchtower.revisions.sync import dropped, synced, with_synced

FILE = "services:\n  mine:   https://mine.test/  # ask Ann\ncomponents: {vpn: {}}\n"
URL = "https://a.test"


def sync(text, wanted, source="inventory", *, prune=False):
    return synced(text, SyncRequest(source, wanted, prune=prune), parse)


def services(text):
    return yaml.safe_load(text)["services"]


_ENTRIES = st.builds(
    Discovered,
    st.sampled_from([URL, f"{URL}/x?y=*&z"]),
    st.sampled_from([(), ("401",), ("200", "302")]),
    st.dictionaries(st.sampled_from(["team", "status"]), st.sampled_from(["a", "b: #c", "null"])),
).map(Discovered.entry)


@pytest.mark.slow
@given(
    st.sampled_from([FILE, "services: {}\n", "services: {mine: 'tcp://h:1'}\n", "notify: {}\n"]),
    st.lists(st.dictionaries(st.sampled_from("abc"), _ENTRIES, min_size=1), min_size=1, max_size=4),
)
def test_the_result_depends_only_on_the_last_input(file, inputs):
    text = file
    for wanted in inputs:
        text, _ = sync(text, wanted, prune=True)
        again, report = sync(text, dict(reversed(wanted.items())), prune=True)
        assert (again, report.unchanged) == (text, len(wanted))
    assert services(text) == services(sync(file, inputs[-1])[0])


def test_other_services_are_not_touched():
    text, _ = sync(FILE, {"theirs": "tcp://h:1"}, "other")
    wanted = {"mine": URL, "theirs": URL, "vpn": URL, "twin": "https://mine.test"}
    after, report = sync(text, wanted, prune=True)
    assert after == text
    assert FILE.splitlines()[1] in after
    assert (list(report.skipped), report.monitored_by) == (["mine", "theirs", "vpn"], {"twin": "mine"})


def test_what_was_added_by_hand_survives():
    text, _ = sync(FILE, {"a": {"url": URL, "expect": "status == 401", "labels": {"env": "test"}}})
    assert services(text)["a"]["severity"] == "warning"
    by_hand = {"enabled": "false", "severity": "", "needs": "mine", "expect": ["status == 401", "time < 1s"]}
    text = with_services(text, {"a": by_hand | {"labels": services(text)["a"]["labels"] | {"team": "web"}}})
    text, _ = sync(text, {"a": {"url": f"{URL}/up", "expect": "status == 204", "labels": {"team": "db"}}})
    entry = services(text)["a"]
    assert entry["labels"].pop("synced_keys").endswith(" status=204")
    assert entry == {
        "url": f"{URL}/up",
        "enabled": False,
        "needs": "mine",
        "expect": ["status == 204", "time < 1s"],
        "labels": {"team": "web", "synced_from": "inventory"},
    }


def test_a_url_by_hand_stays_until_the_source_agrees():
    text = with_services(sync(FILE, {"a": URL})[0], {"a": {"url": f"{URL}/up"}})
    after, report = sync(text, {"a": {"url": URL, "expect": "status == 401"}})
    assert (after, report.unchanged) == (text, 1)
    for url in (f"{URL}/up", f"{URL}/next"):
        text, _ = sync(text, {"a": url})
        assert services(text)["a"]["url"] == url


def test_the_status_of_a_source_comes_and_goes_beside_conditions_by_hand():
    text = with_services(
        sync(FILE, {"a": URL})[0], {"a": {"expect": "body contains ok", "follow_redirects": "0"}}
    )
    for given_status, checked in (("status == 302", ["status == 302"]), (None, [])):
        text, _ = sync(text, {"a": {"url": URL, "expect": given_status}})
        assert services(text)["a"]["expect"] == [*checked, "body contains ok"]
        assert services(text)["a"]["follow_redirects"] == 0
    text = with_services(text, {"a": {"expect": "body contains ok"}})
    assert sync(text, {"a": URL})[0] == text


def test_a_sync_brings_back_what_a_backup_lacks():
    wanted = {"a": {"url": f"{URL}/?key=hunter2", "labels": {"owner": "hunter2@a.test"}}}
    text, _ = sync(FILE, wanted)
    restored = mask_for_backup(text, "id")
    assert "hunter2" not in restored
    assert services(sync(restored, wanted)[0]) == services(text)


def test_no_second_service_probes_the_same():
    text, _ = sync(FILE.replace("mine.test/", "a.test/api/up"), {"old": f"{URL}/x", "gone": f"{URL}/y"})
    after, report = sync(text, {"root": URL, "api": f"{URL}/api", "renamed": f"{URL}/x"})
    assert report.monitored_by == {"api": "mine", "renamed": "old"}
    assert services(after).keys() - services(text).keys() == {"root"}


@pytest.mark.parametrize(
    ("other", "source", "url", "is_covered"),
    [
        (f"{URL}/x/api", "", f"{URL}/x", True),
        (f"{URL}/x/api", "other", f"{URL}/x", False),
        (f"{URL}/x/", "other", f"{URL}/x", True),
        (URL, "", "http://a.test", True),
        ("http://a.test", "", URL, False),
        ("tcp://a.test:81", "", "http://a.test:81/up", False),
    ],
)
def test_only_an_equal_or_better_probe_covers_an_entry(other, source, url, is_covered):
    text = sync(FILE, {"b": other}, source)[0] if source else with_services(FILE, {"b": {"url": other}})
    after, report = sync(text, {"a": url})
    assert ("a" in report.monitored_by, "a" in services(after)) == (is_covered, not is_covered)


def test_a_name_covers_an_entry_only_on_its_server_or_if_it_was_taken_over():
    text = with_services(FILE, {"a": {"url": "tcp://a.test:81"}, "b": {"url": "https://b.test/up"}})
    _, report = sync(text, {"a": "http://a.test:81", "b": "https://b.test/ready"})
    assert (list(report.skipped), list(report.monitored_by)) == (["a"], ["b"])
    text = sync(FILE, {"a": URL})[0].replace("synced_from", "once_from").replace(URL, "https://b.test")
    after, report = sync(text, {"a": URL}, prune=True)
    assert (after, report.skipped) == (text, {})


def test_unchanged_input_undoes_no_edit():
    labels = {"team": "web", "env": "test", "tier": "gold"}
    wanted = {"a": {"url": URL, "expect": "status == 302", "labels": labels}}
    text = sync(FILE, wanted)[0].replace("team: web", "team: pay").replace("env: test", "stage: test")
    text = with_services(text, {"a": {"expect": "", "follow_redirects": ""}})
    assert sync(text, wanted)[0] == text
    text, _ = sync(text, {"a": wanted["a"] | {"labels": labels | {"team": "db", "tier": "tin"}}})
    assert services(text)["a"]["labels"].items() >= {"team": "pay", "tier": "tin"}.items()
    assert "env" not in services(text)["a"]["labels"]


def test_the_largest_record_loads_and_is_no_label(tmp_path):
    labels = {f"a_long_name_of_a_label_{number}": "x" for number in range(10)}
    expect = "status in " + " ".join(map(str, range(300, 310)))
    text, _ = sync("services: {}\n", {"a": {"url": URL, "expect": expect, "labels": labels}})
    (file := tmp_path / "w.yaml").write_text(text)
    service = load(file, peer=None, environ={}, is_peer=False).services["a"]
    assert dict(service.labels) == labels | {"synced_from": "inventory"}


def test_a_status_by_hand_wins():
    text = with_services(sync(FILE, {"a": URL})[0], {"a": {"expect": ["status == 403"]}})
    for expect in ("status == 302", "status == 403", None):
        text, _ = sync(text, {"a": {"url": URL, "expect": expect}})
        assert services(text)["a"]["expect"] == ["status == 403"]
        assert "follow_redirects" not in text


@pytest.mark.parametrize(
    ("by_hand", "url", "moves"),
    [
        ({"auth": {"bearer": "${KEY}"}}, f"{URL}/up", True),
        ({"auth": {"bearer": "${KEY}"}}, "https://b.test", False),
        ({"headers": {"X-Key": "k"}}, "http://a.test", False),
        ({"url": "https://ann:pw@a.test"}, f"{URL}/up", False),
        ({"url": "", "heartbeat": "1d"}, f"{URL}/up", False),
        ({}, "tcp://a.test:443", False),
        ({"method": "DELETE"}, f"{URL}/other", False),
        ({"method": "HEAD"}, f"{URL}/other", True),
        ({"interval": "1m"}, "https://b.test", True),
    ],
)
def test_credentials_stay_with_their_server(by_hand, url, moves):
    text = with_services(sync(FILE, {"a": URL})[0], {"a": by_hand})
    after, report = sync(text, {"a": url}, prune=True)
    assert (after != text, "a" not in report.skipped) == (moves, moves)


def test_only_prune_removes_and_not_what_is_needed():
    text, _ = sync(FILE, dict.fromkeys("abcde", URL))
    text = with_services(text, {"mine": {"needs": "b"}, "b": {"needs": "c"}, "d": {"needs": "e"}})
    after, report = sync(text, {"a": URL})
    assert (after, report.gone) == (text, tuple("bcde"))
    after, report = sync(text, {"a": URL}, prune=True)
    assert (list(services(after)), report.gone) == (["mine", *"abc"], tuple("bc"))
    assert report.skipped["c"].startswith("b needs it")


def sync_backend(text, paths, *, prune=False):
    """The rules of one backend, each named after its path. The first is probed."""
    first, *others = paths.split()
    alternatives = {first: {name: f"{URL}/{name}" for name in others}}
    request = SyncRequest("inventory", {first: f"{URL}/{first}"}, ("a.test",), prune, alternatives)
    return synced(text, request, parse)


def test_a_service_keeps_its_name_when_another_rule_of_its_backend_is_probed():
    text, _ = sync_backend(FILE, "long")
    for paths in ("x long", "y x long"):
        text, report = sync_backend(text, paths, prune=True)
        assert (list(services(text)), report.gone) == (["mine", "long"], ())
        assert services(text)["long"]["url"] == f"{URL}/{paths[0]}"


def test_the_other_services_of_a_backend_go_with_prune_unless_its_probe_is_paused():
    text, _ = sync(FILE, {name: f"{URL}/{name}" for name in "abc"})
    after, report = sync_backend(text, "b a c")
    assert (after, report.gone) == (text, ("a", "c"))
    assert list(services(sync_backend(text, "b a c", prune=True)[0])) == ["mine", "b"]
    text = with_services(text, {name: {"enabled": "false"} for name in "bc"})
    after, report = sync_backend(text, "b a c", prune=True)
    assert (list(services(after)), list(report.skipped)) == (["mine", "a", "b"], ["a"])


def test_a_service_by_hand_covers_the_backend_that_it_reaches():
    text = with_services(FILE, {"core": {"url": f"{URL}/api/up"}})
    request = SyncRequest(
        "inventory", {"portal": URL, "c": f"{URL}/c"}, alternatives={"c": {"api": f"{URL}/api"}}
    )
    assert synced(text, request, parse)[1].monitored_by == {"c": "core"}


def test_a_login_page_is_unknown_without_a_key_that_earlier_releases_refuse(tmp_path):
    text, _ = sync("services: {mine: 'https://mine.test'}\n", {"a": Discovered(URL).file_entry(), "b": URL})
    assert "login_page" not in text
    (file := tmp_path / "w.yaml").write_text(with_services(text, {"b": {"login_page": "up"}}))
    loaded = load(file, peer=None, environ={}, is_peer=False).services
    assert [loaded[name].target.login_page for name in ("mine", "a", "b")] == ["", "unknown", "up"]


def test_a_service_that_was_renamed_by_hand_is_still_synced():
    text = sync(FILE, {"a": URL})[0].replace("  a:\n", "  nice:\n    formerly: a\n")
    after = services(sync(text, {"a": f"{URL}/up"}, prune=True)[0])
    assert (list(after), after["nice"]["url"]) == (["mine", "nice"], f"{URL}/up")


@pytest.mark.parametrize("order", [1, -1])
def test_a_former_name_takes_the_place_of_no_other_entry(order):
    text = sync(FILE, {"a": URL})[0].replace("  a:\n", "  a:\n    formerly: b\n")
    after, report = sync(text, dict([("a", URL), ("b", "https://b.test")][::order]))
    assert (after, list(report.skipped)) == (text, ["b"])


@pytest.mark.parametrize(
    ("entry", "cause"),
    [
        ({"exec": ["/bin/true"]}, "no `url`"),
        ("exec:///bin/true", "kind of probe"),
        (URL + "/${hunter2}", "a variable"),
        (URL + "/?x=__secret_0123456789ab__", "a placeholder"),
        ({"url": URL, "labels": {"x": "${file:hunter2}"}}, "a variable"),
        ({"url": URL, "labels": {"synced_keys": "team"}}, "reserved"),
        ({"url": URL, "labels": ["x"]}, "not a mapping"),
        ({"url": URL, "labels": dict.fromkeys("abcdefghijk", "x")}, "too many"),
        ({"url": URL, "ca": "hunter2"}, "cannot choose `ca`"),
        ({"url": URL, "severity": "critical"}, "cannot choose `severity`"),
        ({"url": URL, "expect": ["status == 200", "body contains x"]}, "only a status"),
    ],
)
def test_the_input_is_data(entry, cause):
    with pytest.raises(ConfigError, match=f"services.a: .*{cause}") as raised:
        sync(FILE, {"a": entry})
    assert "hunter2" not in str(raised.value)


def test_a_file_drops_or_keeps_the_synced_services():
    new = FILE.replace("mine", "next")
    old = with_services(sync(FILE, {"a": URL})[0], {"a": {"headers": {"X-Key": "k"}, "enabled": "false"}})
    assert dropped(old, new, parse) == {"services.a": "inventory"}
    kept = with_synced(new, old, parse)
    assert services(kept) == services(new) | {"a": services(old)["a"]}
    assert dropped(old, kept, parse) == {}


@given(_ENTRIES)
def test_a_pulled_copy_undoes_no_later_sync(entry):
    pulled, _ = sync(FILE, {"a": entry, "b": "https://b.test"})
    in_force, _ = sync(pulled, {"a": "https://moved.test"}, prune=True)
    assert services(with_synced(pulled, in_force, parse)) == services(in_force)
    assert with_synced(pulled, FILE, parse) == pulled
    edited = with_services(pulled, {"a": {"title": "Mine"}})
    assert services(with_synced(edited, in_force, parse))["a"]["title"] == "Mine"
