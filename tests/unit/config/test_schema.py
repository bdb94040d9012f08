"""What derives from the declarations of keys: the JSON Schema, defaults and masking."""

from __future__ import annotations

import json
import re
import textwrap
from pathlib import Path
from typing import Annotated

import pytest
from click.testing import CliRunner
from jsonschema import Draft7Validator
from msgspec import Struct
from ruamel.yaml import YAML

from watchtower.cli.main import main
from watchtower.config.schema import FILE, json_schema
from watchtower.config.services import DEFAULTS, forms
from watchtower.core.keys import Key, Section
from watchtower.core.secret import Secret
from watchtower.core.values import HEADER_VALUE, duration

ROOT = Path(__file__).parents[3]
VALIDATOR = Draft7Validator(json_schema())


def examples():
    """The YAML blocks and files in the documentation and deploy/ that are configurations of watchtower."""
    for path in sorted([ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("deploy/**/*.md")]):
        for number, block in enumerate(re.findall(r"(?s)```ya?ml\n(.*?)```", path.read_text())):
            text = textwrap.dedent(block)
            if set(re.findall(r"(?m)^(\w+):", text)) & FILE.keys.keys():
                yield pytest.param(text, id=f"{path.name}-{number}")
    for path in sorted(ROOT.glob("deploy/**/watchtower*.y*ml")):
        text = path.read_text()
        if path.parent.name == "kubernetes":
            (found,) = (one for one in YAML(typ="safe").load_all(text) if one["kind"] == "ConfigMap")
            text = found["data"]["watchtower.yaml"]
        yield pytest.param(text, id=str(path.relative_to(ROOT)))


def errors(text: str):
    """The schema's errors for `text`, typed as an editor would."""
    return list(VALIDATOR.iter_errors(json.loads(json.dumps(YAML(typ="safe").load(text), default=str))))


def test_the_command_prints_a_valid_schema() -> None:
    schema = json.loads(CliRunner().invoke(main, ["config", "schema"]).stdout)
    Draft7Validator.check_schema(schema)
    assert schema == VALIDATOR.schema


@pytest.mark.parametrize("text", list(examples()))
def test_examples_are_accepted(text: str) -> None:
    """A fragment may lack required keys, and nothing else."""
    is_fragment = text.startswith("# fragment")
    assert not [error for error in errors(text) if not (is_fragment and error.validator == "required")]


@pytest.mark.parametrize(
    "text",
    [
        "services:\nroutes:",
        "services: {a: 'HTTPS://h', b: '${URL}', c: {url: '${URL}', query: x}, d: 'dns:h'}",
        "services: {a: {url: 'http://h', method: post, ip: 4, http_version: 1.1, verify: '${V}', needs: b}}",
        "probe: {workers: '${WORKERS:-2}', per_host: '8', after_boot: 1 min 30 s}",
        "http: {listen: 8080, anonymous_read: 'False'}",
    ],
)
def test_short_forms_and_variables_are_accepted(text: str) -> None:
    assert not errors(text)


@pytest.mark.parametrize(
    "text",
    [
        "servics: {}",
        "probe: {worker: 1}",
        "probe: {workers: 65}",
        "defaults: {interval: 30}",
        "notify: {a: {url: 'json://h', rate: {day: 1}}}",
        "routes: [{match: {a: b}}]",
        "services: {a: 'gopher://h'}",
        "services: {a: {url: 'http://h', intervall: 1s}}",
        "services: {a: {url: 'tcp://h:1', method: GET}}",
        "services: {a: {url: 'http://h', dns: h}}",
        "services: {a: {heartbeat: 1d, interval: 1s}}",
        "services: {a: {dns: h, needs: {all_of: [b]}}}",
    ],
)
def test_mistakes_are_refused(text: str) -> None:
    assert errors(text)


def test_every_key_of_defaults_is_one_of_services() -> None:
    assert all(DEFAULTS.keys.keys() <= form.keys.keys() for form in forms() if form.kind.probe)


class Example(Struct):
    """A section with two keys."""

    token: Annotated[Secret, Key(HEADER_VALUE, "a token")]
    pause_s: Annotated[float, Key(duration(0, 600), "a pause")] = 120.0


def test_an_annotation_is_the_whole_declaration() -> None:
    """Name, parsing, default, masking and schema follow from the field."""
    section = Section(Example)
    assert section.read({"token": "x", "pause": "5s"}, (), []) == Example(Secret("x"), 5.0)
    assert section.keys["pause"].unset == "`2m`"
    assert [section.is_public([name]) for name in ("pause", "token", "other")] == [True, False, False]
    assert section.json_schema()["required"] == ["token"]


def test_watchdog_peers_are_sorted_by_name() -> None:
    """Their order in the file cannot reach the settings."""
    values = FILE.read({"watchdog": {"peers": {"b": "https://h/b", "a": "https://h/a"}}}, (), [])
    assert list(values["watchdog"].peer_pings) == ["a", "b"]
