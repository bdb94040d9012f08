"""With the services of earlier texts folded, loads and edits give what they give when all is parsed."""

import hashlib
import json
import tempfile
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import astuple, replace

from watchtower.config import document, folding, services
from watchtower.config.document import Table, as_content, content_to_hash, fingerprint, parse
from watchtower.config.folding import FoldingParser
from watchtower.config.loader import Loader, Parser
from watchtower.config.placeholders import mask, unmask
from watchtower.config.rewriting import scalars
from watchtower.errors import ConfigError
from watchtower.revisions.changes import changes
from watchtower.revisions.host_file import HostFile
from watchtower.revisions.service_edits import service_entry, with_services

SECRET = "8f3a1c5e7b9d2f4a6c8e0b1d3f5a7c9e"
CLUSTER = f"cluster: {{name: c, secret: {SECRET}, peers: {{a: {{raft: 'h:1', http: 'http://h:2'}}}}}}\n"
VALID = (
    " tcp://db:1",
    " https://u:${WORD}@shop/?key=1",
    " https://u:hunter2@shop/ # a comment\n\n# and another",
    "\n    url: https://shop\n    title: Café ☕\n    headers: {X-Key: hunter2}\n     # indented",
    "\n    url: https://shop\n    method: POST\n    body: |+\n      one\n\n      two\n",
    " {url: 'https://shop', expect: [' body contains ${file:word} '], warn: ' status == 200 '}",
    " {url: 'https://shop', title: 'T${WORD}', expect: 'body contains a and b'}",
    " {url: 'tcp://db:1', title: \"T\\x24{WORD}\",\n  }",
    " {url: 'tcp://db:1', needs: last}",
    " {url: 'tcp://db:1', needed_by: all}",
    " {url: 'tcp://db:1', enabled: false}",
    " {url: 'tcp://db:1', interval: &every 7s}",
    " {url: 'tcp://db:1', interval: &every 9s}",
    " {url: 'tcp://db:1', interval: *every}",
    " {url: 'https://shop', headers: {X-Key: *every}}",
    " {url: 'https://shop', headers: {X-Key: *every}, title: Other}",
    " {dns: example.com}",
)
ODD = (
    "",
    " [a]",
    "\n    url: tcp://db:1\n    title:",
    " {url: 'tcp://db:1', intervall: 1s}",
    " {url: 'tcp://db:1', timeout: 8s, needs: s1}",
    " {url: 'tcp://db:1', interval: &every hunter2}",
    " {url: 'tcp://db:1', title: '${MISSING}'}",
    " {exec: [/bin/true]}",
    f" {{url: 'https://shop', title: {SECRET}}}",
    " https://u:__secret_0123456789ab__@shop/",
    ' {url: "tcp://db:1", title: "opens',
    ' closes"}',
    " tcp://db:1\n  s0: tcp://db:1",
    " tcp://db:1\n  included: tcp://db:1",
    " tcp://db:1\ncomponents:",
    " tcp://db:1\n shallow: x",
)
HEADS = (
    "defaults: {interval: &every 30s}\n",
    "defaults: {interval: &every 20s}\n",
    "\n\ndefaults: {interval: &every 30s, severity: info}\ndns: {port: 54}\n",
    "%YAML 1.1\n---\ndefaults: {interval: &every 30s}\n",
)
ENDS = (" tcp://db:2\n", " {url: 'tcp://db:2', enabled: false}", " tcp://db:2\nalerting: {repeat: 2h}\n")
NAMES = [f"s{number}" for number in range(6)]
START = st.fixed_dictionaries(dict.fromkeys(NAMES, st.sampled_from(VALID)))
STEP = st.one_of(
    st.tuples(st.sampled_from(NAMES), st.sampled_from((*VALID, None))),
    st.tuples(st.sampled_from(NAMES), st.sampled_from(ODD)),
    st.tuples(st.just("head"), st.sampled_from(HEADS)),
    st.tuples(st.just("end"), st.sampled_from(ENDS)),
    st.tuples(st.sampled_from(("file", "variable")), st.sampled_from(("one", "two", ""))),
)
EDITS = (None, {"title": "New"}, {"interval": "5s"}, {"url": "tcp://db:3", "headers": ""})


def written(now):
    entries = "".join(f"  {name}:{now[name]}\n" for name in NAMES if now[name] is not None)
    return f"{now.get('head', HEADS[0])}{CLUSTER}services:\n{entries}  last:{now.get('end', ENDS[0])}"


def outcome(work, *arguments, **options):
    """The result, or the report."""
    try:
        return work(*arguments, **options)
    except ConfigError as error:
        return str(error)


@pytest.mark.slow
@settings(max_examples=40, derandomize=True, deadline=None)
@given(START, st.lists(st.tuples(STEP, st.booleans(), st.booleans()), min_size=4, max_size=8))
def test_a_load_gives_the_same_settings_hashes_warnings_and_errors(now, steps):
    with tempfile.TemporaryDirectory() as folder:
        path, environ = Path(folder, "main.yaml"), {"WORD": "one"}
        local_keys = "\nallow: {files: .}\ninclude: more.yaml\n"
        path.write_text(written(now) + local_keys)
        path.with_name("more.yaml").write_text("services:\n  included: tcp://db:1\n  more: tcp://db:1\n")
        used = Loader(path, peer=None, environ=environ, parser=Parser())
        path.with_name("word").write_text("one")
        assert used.load()[0].services["last"]
        for (key, value), is_revision, is_in_force in steps:
            changed = now | {key: value}
            path.with_name("word").write_text(changed.get("file", "one"))
            environ["WORD"] = changed.get("variable", "one")
            path.write_text(written(now if is_revision else changed) + local_keys)
            revision = written(changed) if is_revision else None
            found, wanted = (
                outcome(one.load, revision, is_in_force=is_in_force)
                for one in (used, Loader(path, peer=None, environ=environ))
            )
            assert found == wanted
            now = now if isinstance(found, str) else changed


@pytest.mark.slow
@settings(max_examples=100, derandomize=True, deadline=None)
@given(START, st.lists(STEP, min_size=4, max_size=8))
def test_a_tree_has_the_same_content_and_problems(now, steps):
    parser = FoldingParser()
    for key, value in steps:
        now[key] = value
        (found, problems), (wanted, expected) = parser.folded(written(now), unfolded=()), parse(written(now))
        assert (repr(found and as_content(found)), problems) == (
            repr(wanted and as_content(wanted)),
            expected,
        )
        if found and wanted:
            plain = json.dumps([as_content(wanted), ""], sort_keys=True, separators=(",", ":"))
            assert fingerprint(content_to_hash(found)) == hashlib.sha256(plain.encode()).hexdigest()[:16]
            for text in (None, "${", "hunter2", "Café ☕", "one\n", ""):
                assert values(found, text, containing=[text]) == values(wanted, text)
            assert values(found, "") == values(wanted, "")


def values(tree, text, **options):
    """The values that contain `text`, or for None the empty ones."""
    found = [(path, scalar.written) for path, scalar in scalars(tree, **options)]
    if text is None:
        return [path for path, value in found if value is None]
    return [(path, value) for path, value in found if text in (value or "")]


@pytest.mark.slow
@settings(max_examples=100, derandomize=True, deadline=None)
@given(START, st.lists(STEP, min_size=4, max_size=8), st.sampled_from((0, 1)))
def test_outside_the_loader_a_tree_has_all_positions(now, steps, file):
    parser = Parser()
    for key, value in steps:
        now[key] = value
        found, problems = parser.parse(written(now), file)
        wanted, expected = parse(written(now), file)
        assert problems == expected
        assert repr(found and as_content(found)) == repr(wanted and as_content(wanted))
        assert fields(found) == fields(wanted)


def fields(tree):
    """All that a reader can see of a tree, without the classes of its tables."""
    if not isinstance(tree, Table):
        return tree
    return [(name, entry.key, fields(entry.value)) for name, entry in tree.entries.items()], astuple(tree)[1:]


def test_a_copy_of_the_services_has_the_content_of_its_own_entries():
    tree, _ = Parser().parse("services:\n  a: x\n  z: x\n")
    section = tree.entries["services"].value
    assert as_content(replace(section, entries={"z": section.entries["z"]})) == {"z": "x"}


@pytest.mark.slow
@settings(max_examples=60, derandomize=True, deadline=None)
@given(START, st.sampled_from((*NAMES, "last", "new")), st.sampled_from(EDITS), st.sampled_from(NAMES))
def test_an_edit_gives_the_same_text_and_shows_the_same(now, name, keys, copied):
    parser, old = Parser(), written(now)
    assert service_entry(parser.excerpt(old, {name}), name, "") == service_entry(old, name, "")
    assert outcome(parser.unmask, mask(old), old) == outcome(unmask, mask(old), old)
    assert mask(old, parser.parse) == mask(old)
    for edit in (keys, service_entry(old, copied, "").keys):
        found = outcome(lambda edit: parser.unmask(with_services(old, {name: edit}, parser), old), edit)
        wanted = outcome(lambda edit: unmask(with_services(old, {name: edit}), old), edit)
        # An edit of an alias masks all that it reads, which puts a secret block text in quotes.
        assert found == wanted or ("|+" in found and "*" in now[name] and not changes(found, wanted))
        assert outcome(changes, old, found, parser.parse) == outcome(changes, old, found)


def test_a_value_stays_hidden_that_only_other_services_use_as_a_secret(tmp_path):
    public, secret = "{url: 'https://shop', title: *word}", "{url: 'https://shop', headers: {X: *word}}"
    entries = "".join(f"  s{at}: {one}\n" for at, one in enumerate((public, public, secret, secret, public)))
    (path := tmp_path / "w.yaml").write_text(f"defaults: {{interval: &word hunter2}}\nservices:\n{entries}")
    file = HostFile(path=path, peer=None, environ={})
    assert "defaults.interval" in (report := outcome(file.load, None))
    assert "hunter2" not in report + str(service_entry(file.parser.excerpt(file.text(), {"s1"}), "s1", ""))


def test_a_whole_tree_comes_back_from_its_parts(monkeypatch):
    monkeypatch.setattr(document, "_PACKED_AT_ONCE", 4)
    parser, text = FoldingParser(), "\n" * 1000 + written(dict(zip(NAMES, VALID, strict=False)))
    assert repr(parser.whole(text)) == repr(parser.whole(text)) == repr(parse(text))


def test_known_services_within_a_quoted_value_are_text():
    parser, known = FoldingParser(), "  b: x\n  c: x\n"
    parser.folded(f"services:\n{known}  z: x\n")
    text = f"services:\n  a: 'opens\n{known}  closes'\n  z: x\n"
    assert parser.folded(text) == parse(text)


@pytest.mark.parametrize("limit", ["ENTRIES_MAX", "VALUES_MAX", "ALIASED_MAX"])
def test_folded_services_count_towards_the_limits(monkeypatch, limit):
    monkeypatch.setattr(document, limit, 30)
    parser, text = FoldingParser(), f"a: {'&x' * (limit == 'ALIASED_MAX')} x\nservices:\n"
    for number in range(32):
        text += f"  s{number}: {'*' * (limit == 'ALIASED_MAX')}x\n"
        assert parser.folded(text)[1] == parse(text)[1]
    assert parse(text)[1]


def test_the_services_of_old_texts_are_forgotten_but_not_those_of_the_local_file(monkeypatch):
    monkeypatch.setattr(folding, "_CHARACTERS_KEPT_MIN", 0)
    parser = FoldingParser()
    parser.folded("services:\n  a: in\n  z: x\n", 1)
    for number in range(10, 40):
        parser.folded(f"services:\n  a: {number}\n  z: x\n")
    assert sorted(parser._pieces) == [f"  a: {one}" for one in (35, 36, 37, 38, 39, "in")]


@pytest.mark.parametrize("entry", [VALID[at] for at in (0, 1, 3, 8, 13)])
def test_an_added_service_is_the_only_one_that_is_built_and_few_are_parsed(tmp_path, entry):
    entries = "".join(f"  s{number}:{entry}\n" for number in range(300))
    (path := tmp_path / "w.yaml").write_text(old := f"{HEADS[0]}services:\n{entries}  last: tcp://db:2\n")
    file = HostFile(path=path, peer=None, environ={"WORD": "one"})
    before = file.load(None)
    with (
        patch.object(document, "_key_error", wraps=document._key_error) as parsed_keys,
        patch.object(services, "build_service", wraps=services.build_service) as built,
    ):
        new = with_services(old, {"new": {"url": "tcp://db:3"}}, file.parser)
        assert [one.path for one in changes(old, new, file.parser.parse)] == ["services.new"]
        after = file.load(new)
    assert (built.call_count, parsed_keys.call_count < 100) == (1, True)
    assert after.services["last"] is before.services["last"]
