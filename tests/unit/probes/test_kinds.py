"""The registry of kinds: complete declarations, lazy imports, and a kind added by one module."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from types import ModuleType

import pytest

from watchtower.clock import SystemClock
from watchtower.config.loader import load
from watchtower.config.schema import json_schema
from watchtower.probes import kinds
from watchtower.probes.prober import Prober
from watchtower.probes.worker import Frames, Start, decode_request, frame


@pytest.mark.parametrize("name", kinds.REGISTRY)
def test_a_kind_is_complete(name: str) -> None:
    """A file can select it, the reference describes it, and it has a probe unless it is the heartbeat."""
    kind = kinds.get(name)
    assert kind.name == name
    assert kind.selector or kind.schemes
    assert bool(kind.schemes) == bool(kind.parse_url)
    assert all(kinds.by_scheme(scheme) is kind for scheme in kind.schemes)
    assert kind.syntax
    assert kind.succeeds
    probe = import_module(kind.probe).probe if isinstance(kind.probe, str) else kind.probe
    assert callable(probe) == (name != "heartbeat")


def test_declarations_import_no_large_library() -> None:
    """A peer with workers reads the configuration without the libraries of the probes."""
    program = "import sys, watchtower.config.schema as s; s.json_schema(); print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert not {"pycurl", "dns", "h2", "pamqp", "bson", "aiohttp"} & set(done.stdout.split())


@pytest.mark.slow
def test_a_peer_leaves_the_libraries_of_probes_to_its_workers() -> None:
    program = """
import sys, watchtower.cli.run, watchtower.app
from watchtower.probes import kinds
kinds.get("peer")
print(*sys.modules)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert not {"pycurl", "dns", "h2", "pamqp", "bson", "botocore"} & set(done.stdout.split())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("url", "library"),
    [("ws://127.0.0.1:1/", "aiohttp"), ("grpc://127.0.0.1:1", "h2"), ("amqp://127.0.0.1:1", "pamqp")],
)
def test_rare_libraries_are_imported_late_and_not_timed(url: str, library: str) -> None:
    program = f"""
import asyncio, sys
from watchtower.config.loader import service_from_url
from watchtower.core.model import Instant
from watchtower.probes import prober

class Watched(prober.ProbeRun):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        print({library!r} in sys.modules, round(self.budget_s, 2))

class Clock:
    def now(self):  # the import takes three seconds, and nothing else any time
        return Instant(wall=0.0, boot=3.0 * ({library!r} in sys.modules))

async def run():
    probing = prober.Prober(Clock(), "a", lambda peer: False)
    print({library!r} in sys.modules)
    await probing.probe(service_from_url({url!r}), 5.0)
    await probing.close()

prober.ProbeRun = Watched
asyncio.run(run())
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["False", "True", "5.0"]


def test_the_documented_kind_works_as_a_built_in_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """One module and one registry entry suffice from the file through the worker's pipe to the result."""
    page = (Path(__file__).parents[3] / "docs/internals/extending.md").read_text()
    module = ModuleType(f"{kinds.__name__}.spool")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(re.findall(r"(?s)```python\n(.*?)```", page)[-1], vars(module))  # noqa: S102 - our own example
    monkeypatch.setitem(kinds.REGISTRY, "spool", "spool.KIND")
    path = tmp_path / "watchtower.yaml"
    path.write_text(f"services: {{mail: {{spool: '{tmp_path}', pattern: '*.yaml', expect: files == 0}}}}")
    (body,) = Frames().feed(frame(Start(load(path, peer=None, environ={}))))

    async def probe():
        clock = SystemClock()
        prober = Prober(clock, "a", lambda _peer: False)
        try:
            return await prober.probe(decode_request(body).settings.services["mail"], clock.now().boot + 30)
        finally:
            await prober.close()

    assert asyncio.run(probe()).text == "files is 1 (expected 0)"
    assert "which files to count" in str(json_schema())
