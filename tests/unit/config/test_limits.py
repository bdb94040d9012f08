"""An input beyond a limit is refused before the rest is read: a mistake after that point is never seen."""

import json
from unittest.mock import patch

import pytest

from watchtower.audit.map_file import read_map
from watchtower.config import document, sources
from watchtower.config.loader import load
from watchtower.errors import ConfigError
from watchtower.importers import foreign_yaml, gatus, result
from watchtower.importers.prometheus import alertmanager, blackbox


def services(numbers, entry="tcp://db:1"):
    """A section with these services."""
    return "services:\n" + "".join(f"  s{number}: {entry}\n" for number in numbers)


def report(folder, text):
    """The errors of a file."""
    (folder / "w.yaml").write_text(text)
    with pytest.raises(ConfigError) as caught:
        load(folder / "w.yaml", peer=None, environ={})
    return str(caught.value)


def test_too_many_services(tmp_path):
    wanted = "w.yaml:1:1: services: more than 25000 entries"
    assert wanted in report(tmp_path, services(range(25_005)) + "@")
    (tmp_path / "more.yaml").write_text(services(range(1, 25_001)))
    found = report(tmp_path, services([0]) + "include: [more.yaml, absent.yaml]")
    assert wanted in found
    assert found.endswith("1 error")


@pytest.mark.parametrize(
    ("limit", "wanted"),
    [("VALUES_MAX", "more than 9 values"), ("ALIASED_CHARACTERS_MAX", "too many aliases")],
)
def test_too_many_values(tmp_path, monkeypatch, limit, wanted):
    monkeypatch.setattr(document, limit, 9)
    assert wanted in report(tmp_path, "a: &x abcd\nb:\n" + "- [*x, c]\n" * 9 + "@")


def test_one_mistake_in_every_service(tmp_path):
    """Each hint compares a name with all others."""
    with patch.object(sources, "suggestion", return_value="") as hints:
        found = report(tmp_path, services(range(1_001), "{url: 'db', needs: other}"))
    assert "500 services are invalid, so the later ones were not checked" in found
    assert hints.call_count == 25


def test_too_many_parts_in_a_map(tmp_path):
    (path := tmp_path / "map.json").write_text(json.dumps(dict.fromkeys(range(25_001))))
    with pytest.raises(ConfigError, match="more than 25000 parts"):
        read_map(path)


@pytest.mark.parametrize("text", ["a:\n" + "- b\n" * 20, services(range(20))], ids=["list", "mapping"])
def test_a_wide_file_of_another_program(tmp_path, monkeypatch, text):
    monkeypatch.setattr(foreign_yaml, "ENTRIES_MAX", 9)
    (path := tmp_path / "a.yaml").write_text(text + "@")
    with pytest.raises(result.CannotImport, match="a list or mapping has more than"):
        foreign_yaml.documents(path)


@pytest.mark.parametrize("importer", [gatus, blackbox])
def test_too_many_monitors(tmp_path, monkeypatch, importer):
    monkeypatch.setattr(result, "MONITORS_MAX", 3)
    job = "{metrics_path: /probe, static_configs: [{targets: [a, b]}]}"
    for name in ("a.yaml", "b.yaml"):
        (tmp_path / name).write_text(f"endpoints: [a, b]\nmodules: {{m: {{}}}}\nscrape_configs: [{job}]")
    with pytest.raises(result.CannotImport, match="more than 3 monitors"):
        importer.convert([tmp_path])


def test_too_many_receivers(tmp_path):
    (path := tmp_path / "a.yaml").write_text("route: {}\nreceivers:\n" + "- name: a\n" * 2_001)
    with pytest.raises(result.CannotImport, match="more than 2,000 receivers"):
        alertmanager.convert([path])
