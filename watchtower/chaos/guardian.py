"""Faults on a host: commands, blocked ports and stopped processes, here or through ssh.

One shell on that host, guardian.sh, runs every step. So no fault exists without the process that undoes it,
and the restore never overtakes the action. Scripts are sent on stdin, because arguments are visible in `ps`.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import re
import shlex
import socket
import subprocess
import threading
from collections.abc import Callable, Sequence
from importlib import resources
from typing import Final

from msgspec import Struct, structs

from watchtower.chaos.fault import FaultError
from watchtower.core.formatting import clean
from watchtower.core.schema.chaos_masking import EXIT_CODE

STEP_S: Final = 120
"""The time limit for one command. systemd gives a unit 90 s to stop."""
PROCESSES_MAX: Final = 5_000
"""The most processes that one action stops."""
LOCAL: Final = ("sh", "-c", 'IFS= read -r guardian && eval "$(printf %b "$guardian")"')

_ANSWER: Final = re.compile(rb"watchtower: (\d{1,3}) ((?:[0-9a-f]{2})*)\n")
_SSH_OPTIONS: Final = (
    "BatchMode=yes",
    "ConnectTimeout=10",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=3",
    "ClearAllForwardings=yes",
    "ControlMaster=no",
    "RemoteCommand=none",
)
_AS_ROOT: Final = 'as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo -n "$@"; fi; }\n'


class Scripts(Struct, frozen=True, kw_only=True):
    """The steps of a fault as sh scripts. The output of `prepare` is $WATCHTOWER_TARGET in the others.

    `verify` fails, and prints its reasons, unless the fault is completely in place.
    """

    prepare: str = ":"
    inject: str
    verify: str = ""
    restore: str
    check: str = ":"


def through_ssh(host: str, user: str, port: int) -> tuple[str, ...]:
    """The command that starts a guardian on `host`. Keys and known hosts are left to ssh."""
    words = ["ssh", "-T", *(f"-o{option}" for option in _SSH_OPTIONS)]
    words += ["-l", user] if user else []
    words += ["-p", str(port)] if port else []
    return (*words, "--", host, f"exec {shlex.join(LOCAL)}")


def require(program: str, shown: str = "") -> str:
    """A script that fails unless `program` can be run. Its error names it as `shown`."""
    missing = shlex.quote(f"{shown or program}: command not found")
    return f"command -v -- {shlex.quote(program)} >/dev/null || {{ printf %s {missing} >&2; exit 127; }}\n"


def block_port(port: int) -> Scripts:
    """Drop TCP and UDP to `port` in a table of its own, so that the host's rules are never edited."""
    table = f"inet watchtower_chaos_{port}"
    # Priority -300 is before connection tracking and NAT: open connections and containers are hit too.
    chains = "".join(
        f"chain {hook} {{ type filter hook {hook} priority -300; "
        f"tcp dport {port} drop; udp dport {port} drop; }}; "
        for hook in ("prerouting", "output")
    )
    own_port = f'[ "${{SSH_CONNECTION##* }}" != {port} ] || {{ echo "ssh needs port {port}" >&2; exit 1; }}\n'
    return Scripts(
        prepare=f"{own_port}{_AS_ROOT}{require('nft')}as_root nft --check 'table {table} {{ {chains}}}'",
        inject=f"{_AS_ROOT}as_root nft 'table {table} {{ {chains}}}'",
        restore=f"{_AS_ROOT}as_root nft 'add table {table}; delete table {table}'",
        check=f"{_AS_ROOT}all=$(as_root nft list tables) && ! echo \"$all\" | grep -qx 'table {table}'",
    )


def stop_process(process: str) -> Scripts:
    """Scripts that stop and continue processes given by id, pid file or name, and their descendants."""
    quoted = shlex.quote(process)
    if process.isdecimal():
        find = f"echo {quoted}"
    elif "/" in process:
        find = f"head -n 1 -- {quoted} | tr -d '\\r'"
    else:
        # Linux keeps 15 characters of a name.
        find = f"pgrep -x -- {shlex.quote(re.escape(process[:15]).replace(chr(92) + '-', '-'))}"
    # To kill(1), 0 and negative numbers mean groups of processes.
    common = f"""{_AS_ROOT}
        process={quoted} limit={PROCESSES_MAX} tree_program={shlex.quote(_source("process_tree.awk"))}
        find_targets() {{ echo $({find} | grep -x ' *[1-9][0-9]* *'); }}
        {_source("stop_process.sh")}
    """
    return Scripts(
        prepare=f"{require('ps')}{require('awk')}{common}prepare_tree",
        inject=f"{common}stop_tree",
        verify=f"{common}verify_tree",
        restore=f"{common}continue_tree",
        check=f"{common}is_tree_running",
    )


def _source(name: str) -> str:
    return resources.files(__package__).joinpath(name).read_text()


class GuardedFault:
    """A fault whose guardian is started by `command`. `hide` masks secrets in the output of a step."""

    def __init__(
        self, command: Sequence[str], scripts: Scripts, run_id: str, hide: Callable[[str], str]
    ) -> None:
        self._command = command
        self._hide = hide
        self._variables = structs.asdict(scripts) | {"run": re.sub(r"\W", "_", run_id), "step_s": STEP_S}
        self._stream: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._is_untouched = False
        self._is_restored = False

    async def arm(self, deadline_s: float) -> None:
        """Start the guardian and its timer."""
        self._is_untouched = True
        self._variables["deadline_s"] = math.ceil(deadline_s)
        await self._connect()
        status, output = await self._request("arm")
        if status:  # none of the user's commands has run, so this output can be recorded
            raise FaultError(clean(output.decode(errors="replace")) or f"exit code {status}")

    async def inject(self) -> None:
        """Run the action, but only through the guardian that was armed."""
        if why := self.lost():
            raise FaultError(why)
        self._is_untouched = False
        await self._run("inject")

    async def why_incomplete(self) -> str:
        """Run `verify`. It runs none of the user's commands, so its output can be recorded."""
        if not self._variables["verify"]:
            return ""
        if why := self.lost():
            raise FaultError(why)
        status, output = await self._request("verify")
        if not status:
            return ""
        return clean("; ".join(output.decode(errors="replace").splitlines())) or f"exit code {status}"

    async def restore(self) -> None:
        """Run the restore, unless a guardian has done so."""
        if not self._is_untouched:
            await self._connect()
            await self._run("restore")
            self._is_restored = True

    async def is_gone(self) -> bool:
        """Whether the restore has succeeded and the check passes."""
        if not self._is_restored:
            return self._is_untouched
        await self._connect()
        return (await self._request("check"))[0] == 0

    def lost(self) -> str:
        """The reason if the guardian or ssh has exited, or else ""."""
        if self._stream and self._process and self._process.returncode is None:
            return ""
        return "the guardian has exited" if self._command == LOCAL else "the ssh connection was closed"

    async def close(self) -> None:
        """Close the guardian's input."""
        if self._stream:
            (_, writer), self._stream = self._stream, None
            writer.write(b"close\n")
            writer.close()
            with contextlib.suppress(OSError):
                await writer.wait_closed()

    async def _connect(self) -> None:
        if not self.lost():
            return
        await self.close()
        ours, theirs = socket.socketpair()
        try:
            self._start(theirs.fileno())
            _, writer = self._stream = await asyncio.open_connection(sock=ours)
        except FaultError:
            ours.close()
            raise
        finally:
            # Close after the first request: if ssh has already exited, a failed write would discard its
            # error.
            asyncio.get_running_loop().call_soon(theirs.close)
        script = "".join(
            f"unset {name}; {name}={shlex.quote(str(value))}\n" for name, value in self._variables.items()
        )
        script += _source("guardian.sh")
        writer.write(script.replace("\\", "\\\\").replace("\n", "\\n").encode() + b"\n")

    def _start(self, end: int) -> None:
        """Start the guardian in a new session, out of reach of Ctrl-C.

        asyncio is not used, because it kills its child processes on exit.
        """
        try:
            self._process = subprocess.Popen(  # noqa: S603 - sh or ssh
                self._command, stdin=end, stdout=end, stderr=end, start_new_session=True
            )
        except OSError as error:
            raise FaultError(f"cannot start {self._command[0]}: {error.strerror}") from None
        threading.Thread(target=self._process.wait, name="guardian", daemon=True).start()

    async def _run(self, request: str) -> None:
        status, output = await self._request(request)
        if status:
            raise FaultError(self._explain(f"{EXIT_CODE} {status}", output))

    async def _request(self, request: str) -> tuple[int, bytes]:
        assert self._stream is not None  # noqa: S101 - every caller has connected
        reader, writer = self._stream
        answer, other = None, b""
        try:
            writer.write(f"{request}\n".encode())
            # A restore may have to wait for that of another guardian.
            async with asyncio.timeout(2 * STEP_S + 30):
                while (line := await reader.readline()) and not (answer := _ANSWER.fullmatch(line)):
                    other = (other + line)[-16_000:]
        except (OSError, ValueError):
            answer = None
        finally:
            # This includes cancellation: a late response would be mistaken for that of the next request.
            if answer is None:
                await self.close()
        if answer is None:
            raise FaultError(self._explain(self.lost(), other))
        return int(answer[1]), bytes.fromhex(answer[2].decode())

    def _explain(self, what: str, output: bytes) -> str:
        lines = self._hide(output.decode(errors="replace")).strip().splitlines()
        return f"{what}: {clean(' '.join(lines[-3:]))}" if lines else what
