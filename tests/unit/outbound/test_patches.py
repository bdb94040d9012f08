"""outbound/patches.py: only `install` changes other libraries, and only as its table says.

conftest.py has installed the patches in this process, so most tests start another.
"""

from __future__ import annotations

import json
import pkgutil
import re
import socket
import subprocess
import sys
import threading

import pytest
import urllib3.connection
from support.notify.builders import MESSAGE, settings
from support.ports import free_port
from support.repo.source import ROOT

from watchtower.core.model import Outcome
from watchtower.errors import DeliveryError
from watchtower.notify.delivery import hooks, transport
from watchtower.notify.delivery.recorder import Recorder
from watchtower.outbound import patches
from watchtower.outbound.patches import CALLED, HookPoint, Patch

POINTS = [*(patch.value for patch in Patch), *CALLED]
REPLACED = sorted(f"{patch.value.owner}.{patch.value.name}" for patch in Patch)

CHANGES = (ROOT / "tests" / "support" / "repo" / "library_changes.py").read_text()


def run(program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", program, *arguments], capture_output=True, text=True, check=False
    )


def output(program: str, *arguments: str) -> str:
    done = run(program, *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def changes() -> dict[str, list[str]]:
    """One process finds the libraries that watchtower imports. A second loads them first, and compares."""
    libraries = output(CHANGES)
    assert {"socket", "ssl", "requests", "urllib3", "apprise", "pysyncobj", "aiohttp", "dns"} <= {
        *json.loads(libraries)
    }
    return json.loads(output(CHANGES, libraries))


@pytest.mark.slow
def test_importing_every_module_changes_no_library(changes) -> None:
    assert changes["import"] == []


def test_install_changes_what_the_table_lists_and_only_once(changes) -> None:
    assert changes["install"] == REPLACED
    assert changes["again"] == []


def test_each_patch_has_a_hook_during_an_attempt_and_only_the_proxy_elsewhere() -> None:
    elsewhere = []
    other = threading.Thread(target=lambda: elsewhere.append({*patches._hooks.get()}))
    with hooks.recording(Recorder(lambda: True)):
        assert {*patches._hooks.get()} == {*Patch}
        other.start()
        other.join()
    assert elsewhere == [{Patch.SEND}]
    assert {*patches._hooks.get()} == {Patch.SEND}


def refusal(point: HookPoint) -> str:
    library = point.owner.partition(".")[0].replace("socket", "Python")
    name = f"{point.owner.rpartition('.')[2]}.{point.name}"
    return (
        rf"^{library} [0-9]\S+ has no {name} with the expected signature, so delivery outcomes cannot be "
        rf"determined; install a {library} release that has it$"
    )


@pytest.fixture
def uninstalled(monkeypatch) -> list[Patch]:
    """`install` runs as if for the first time. What it would replace is only listed."""
    replaced: list[Patch] = []
    monkeypatch.setattr(patches, "_installed", threading.Event())
    monkeypatch.setattr(patches, "_replace", replaced.append)
    return replaced


@pytest.mark.parametrize("point", POINTS, ids=lambda point: f"{point.owner}.{point.name}")
def test_a_missing_hook_point_is_refused_before_anything_is_replaced(point, uninstalled) -> None:
    owner = pkgutil.resolve_name(point.owner)
    with pytest.MonkeyPatch.context() as library:
        if point.is_inherited:
            library.setattr(owner, point.name, None)
        else:
            library.delattr(owner, point.name)
        with pytest.raises(DeliveryError, match=refusal(point)):
            patches.install()
    assert uninstalled == []


@pytest.mark.parametrize("point", POINTS, ids=lambda point: f"{point.owner}.{point.name}")
def test_a_changed_hook_point_is_refused(point, uninstalled) -> None:
    """It has other parameters or, in the standard library, is no function."""
    changed = (lambda other: other) if point.parameter else "a constant"
    with pytest.MonkeyPatch.context() as library:
        library.setattr(pkgutil.resolve_name(point.owner), point.name, changed)
        with pytest.raises(DeliveryError, match=refusal(point)):
            patches.install()


def test_a_missing_class_is_refused(uninstalled, monkeypatch) -> None:
    monkeypatch.delattr(urllib3.connection, "HTTPSConnection")
    with pytest.raises(DeliveryError, match=refusal(Patch.TLS_CONNECT.value)):
        patches.install()


def test_https_that_bypasses_the_fence_is_refused(uninstalled, monkeypatch) -> None:
    monkeypatch.setattr(urllib3.connection.HTTPSConnection, "request", lambda *_: None, raising=False)
    with pytest.raises(DeliveryError, match=r"^urllib3 \S+ sends HTTPS requests past the fence"):
        patches.install()


@pytest.mark.slow
def test_a_peer_does_not_start_without_a_hook_point(tmp_path) -> None:
    config = tmp_path / "watchtower.yaml"
    config.write_text("not: [read\n")
    program = (
        "import urllib3.connection; del urllib3.connection.HTTPConnection.request\n"
        "from watchtower.cli.main import main; main()"
    )
    done = run(program, "run", "--config", str(config))
    assert done.returncode == 1
    assert "has no HTTPConnection.request with the expected signature" in done.stderr
    assert "Traceback" not in done.stderr


def test_nothing_is_sent_without_the_patches(uninstalled) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        (channel,) = settings({"hook": f"json://127.0.0.1:{server.getsockname()[1]}/"}).channels.values()
        ending = transport.attempt(channel, MESSAGE, Recorder(lambda: True))
        assert (ending.outcome, ending.detail) == (
            Outcome.NOT_SENT,
            "watchtower itself failed (RuntimeError)",
        )
        with pytest.raises(RuntimeError, match="install"):
            transport.rehearse(channel, MESSAGE)
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


USERS = """
from support.notify.builders import settings
from watchtower.aws.client import AwsClient
from watchtower.clock import SystemClock
from watchtower.notify import cautions
from watchtower.notify import destinations
from watchtower.notify.delivery import transport
configured = settings({{"hook": "json://127.0.0.1:{port}/"}})
{call}
from watchtower.outbound import patches
print(patches._installed.is_set())
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("call", "is_installed"),
    [
        ("transport.ThreadTransport()", True),
        ("cautions.warnings(configured)", True),
        ("cautions.is_slack(configured.channels['hook'])", True),
        ("destinations.prepare(configured)", True),
        ("destinations.try_connection(configured, configured.channels['hook'], 1.0)", True),
        ("AwsClient(SystemClock())", True),
        ("AwsClient(SystemClock(), is_probe=True)", False),
    ],
)
def test_whatever_a_command_connects_with_installs_the_patches(call, is_installed, monkeypatch) -> None:
    monkeypatch.setenv("PYTHONPATH", f"{ROOT}:{ROOT / 'tests'}")
    assert output(USERS.format(call=call, port=free_port())) == f"{is_installed}\n"


def test_a_plugin_whose_own_socket_does_not_connect_has_sent_nothing() -> None:
    """The function in C has no frame, so only the name of its hook shows where the error arose."""
    recorder = Recorder(lambda: True)
    with hooks.recording(recorder), socket.socket() as sock:
        recorder.begin_unseen()
        with pytest.raises(ConnectionRefusedError) as refused:
            sock.connect(("127.0.0.1", free_port()))
    recorder.note_logged_error(refused.value)
    assert recorder.ending(is_accepted=False).outcome is Outcome.NOT_SENT


def test_the_manual_lists_each_patch_with_its_reason() -> None:
    page = (ROOT / "docs" / "internals" / "patches.md").read_text()
    rows = re.findall(r"^\| `(\S+)` \| (.+) \|$", page, re.MULTILINE)
    assert rows == [(f"{patch.value.owner}.{patch.value.name}", patch.value.reason) for patch in Patch]
