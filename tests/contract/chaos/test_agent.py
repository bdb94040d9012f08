"""`watchtower chaos agent` as a process, and its client."""

from __future__ import annotations

import asyncio
import os
import secrets
import signal
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from support.children import kill_group
from support.cli.commands import in_process
from support.cluster.processes import wait_for
from support.ports import free_ports
from support.raft.peers import until
from support.servers.daemons import running

from watchtower.chaos.agent import Agent, agent_keys
from watchtower.chaos.faults import FaultError, direct_fault, fault_of, undo
from watchtower.config.loader import load
from watchtower.core.secret import Secret


@pytest.fixture
def host(tmp_path: Path, monkeypatch) -> Iterator[SimpleNamespace]:
    """An agent whose experiment makes the file `broken`. A second restore would fail."""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    (port, raft, http), broken, file = free_ports(3), tmp_path / "broken", tmp_path / "agent.yaml"
    steps = f"action: touch {broken}, restore: rm {broken}, expect: [no alerts]"
    file.write_text(f"""
cluster:
  name: prod
  secret: {secrets.token_urlsafe(32)!r}
  peers: {{a: {{raft: "127.0.0.1:{raft}", http: "http://127.0.0.1:{http}"}}}}
chaos:
  own: {{on: "agent://127.0.0.1:{port}", {steps}}}
  elsewhere: {{{steps}}}
  hang: {{on: "agent://127.0.0.1:{port}", action: stop process {tmp_path}/pid, expect: [no alerts]}}
""")
    settings = load(file, peer=None, environ={}, is_peer=False)
    words = [sys.executable, "-m", "watchtower", "chaos", "agent", f"127.0.0.1:{port}", f"--config={file}"]
    key = in_process(*words[3:], "--print-key", cwd=tmp_path).stdout.strip()
    file.write_text(file.read_text().replace(settings.cluster.secrets[0].reveal(), key))
    with running(words, port) as process:
        yield SimpleNamespace(settings=settings, own=settings.chaos["own"], broken=broken, process=process)


def test_the_fault_ends_whichever_process_exits(host) -> None:
    """It is ended by the runner, by another peer, by the runner's exit, by the deadline, or after kill -9."""

    async def injected(run_id: str, deadline_s: float = 100):
        fault = fault_of(host.own, host.settings, run_id)
        await fault.arm(deadline_s)
        await fault.inject()
        assert host.broken.exists()
        return fault

    async def scenario() -> None:
        fault = await injected("1")
        await fault.restore()
        assert await fault.is_gone()
        assert not host.broken.exists()
        await fault.close()

        fault = await injected("2")
        assert await undo(host.own, host.settings, "2") == ""
        assert not host.broken.exists()
        await fault.close()

        await (await injected("3")).close()
        await until(lambda: not host.broken.exists())
        assert await undo(host.own, host.settings, "3") == ""

        fault = await injected("4", 5)
        await until(fault.lost)
        assert not host.broken.exists()
        await fault.close()

        fault = await injected("5")
        host.process.kill()
        await until(fault.lost)
        await fault.close()

    asyncio.run(scenario())
    wait_for(lambda: not host.broken.exists(), 30, "the restore")


def test_it_says_whether_the_descendants_are_stopped(host, tmp_path: Path) -> None:
    async def scenario(child: int) -> None:
        fault = fault_of(host.settings.chaos["hang"], host.settings, "1")
        await fault.arm(100)
        await fault.inject()
        assert await fault.why_incomplete() == ""
        os.kill(child, signal.SIGCONT)
        assert f"process {child} was continued" in await fault.why_incomplete()
        await fault.restore()
        assert await fault.is_gone()
        await fault.close()

    words = ["sh", "-c", f"echo $$ >{tmp_path}/pid; sleep 600 & echo $!; wait"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, start_new_session=True) as parent:
        try:
            asyncio.run(scenario(int(parent.stdout.readline())))
        finally:
            kill_group(parent)


def test_it_runs_only_its_own_file_for_its_own_cluster(host) -> None:
    """Each refusal names its cause, and a client without a certificate gets no answer."""
    own, settings = host.own, host.settings
    stranger = replace(settings, cluster=replace(settings.cluster, secrets=(Secret("another"),)))
    edited = replace(own, action=replace(own.action, argv=("true",)))

    async def scenario() -> None:
        with pytest.raises(FaultError, match="not the peers' secret"):
            await Agent({}, direct_fault).listen(settings.cluster, "127.0.0.1", 0)
        assert agent_keys(settings.cluster, "a", 1) != agent_keys(settings.cluster, "b", 1)
        for experiment, known, why in (
            (own, stranger, "different key"),
            (replace(own, name="elsewhere"), settings, "no experiment elsewhere"),
            (edited, settings, "differs in the agent's file"),
        ):
            fault = fault_of(experiment, known, "1")
            with pytest.raises(FaultError, match=why):
                await fault.arm(60)
            await fault.close()
            assert why in await undo(experiment, known, "1")
        fault = fault_of(own, settings, "1")
        with pytest.raises(FaultError, match="guardian has not been started"):
            await fault.inject()
        await fault.close()

        anonymous = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        anonymous.check_hostname, anonymous.verify_mode = False, ssl.CERT_NONE
        fault._stream = await asyncio.open_connection(own.on.host, own.on.port, ssl=anonymous)
        fault.lost = lambda: ""  # or it would connect again, with its certificate
        with pytest.raises(FaultError):
            await fault.arm(60)

    asyncio.run(scenario())
    assert not host.broken.exists()
