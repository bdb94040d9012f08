"""No task or thread can fail unnoticed: it has a supervisor, or a line here says where its failure goes."""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterator

import pytest
from support.repo.source import ROOT, python_files, refuse, tree_of

STARTERS = ("create_task", "ensure_future", "Task", "Thread", "Timer", "run_coroutine_threadsafe")

# One line for each call in the file.
UNSUPERVISED = (
    ("supervision.py", "the supervisor itself"),
    ("peer/shutdown.py", "awaited after the handover"),
    ("revisions/editor.py", "awaited by the plan"),
    ("chaos/runner.py", "awaited by the guard of the experiment"),
    ("cluster/net/links.py", "the writer of a link ends with its connection, which ends the reader"),
    ("history/shared.py", "awaited by every request for these latencies"),
    ("history/shared.py", "awaited by every request for the list of certificates"),
    ("audit/map_check.py", "awaited by every request for the inferences"),
    ("probes/health.py", "awaited by the check"),
    ("probes/package_probes.py", "awaited by the probe, which makes any failure its result"),
    ("probes/kinds/http/probe.py", "the transfer takes its result, or cancels it"),
    ("probes/net/authoritative.py", "awaited by the race"),
    ("probes/kinds/udp.py", "awaited by the race"),
    ("probes/kinds/postgres/cancellation.py", "a request that fails is dropped; awaited at shutdown"),
    ("web/api/heartbeat.py", "awaited by every request with this ping"),
    ("chaos/guardian.py", "thread: only reaps a process"),
    ("cluster/storage/quorum_loss.py", "thread: its result goes to the caller"),
    ("cluster/net/link_thread.py", "thread: an essential task watches it"),
    ("cluster/raft/node.py", "thread: an essential task watches it"),
    ("history/store.py", "thread: a failed pass is logged, shown as trouble, and followed by the next"),
    ("outbound/threads.py", "thread: its result or exception goes to the caller"),
    ("log_output.py", "thread: counts what it cannot write"),
    ("probes/tools.py", "thread: probes that need the CA file say that it has not been read"),
    ("process.py", "thread: only waits for the end of the parent process"),
)


def starts(tree: ast.AST) -> Iterator[int]:
    """The lines that start a task or a thread. A task group hands failures to its owner, so it is exempt."""
    for node in ast.walk(tree):
        called = ast.unparse(node.func) if isinstance(node, ast.Call) else ""
        if called.rpartition(".")[2] in STARTERS and called != "group.create_task":
            yield node.lineno


@pytest.mark.slow
def test_every_task_has_a_supervisor_or_a_reason() -> None:
    """A running peer starts tasks through TaskSupervisor. The commands are exempt."""
    package = ROOT / "watchtower"
    files = {path.relative_to(package).as_posix(): path for path in python_files("watchtower")}
    found = Counter(
        name for name, path in files.items() if not name.startswith("cli/") for _ in starts(tree_of(path))
    )
    listed = Counter(name for name, _ in UNSUPERVISED)
    refuse(found - listed, "files that start a task without TaskSupervisor")
    refuse(listed - found, "listed files that no longer start one")


def test_each_way_to_start_a_task_is_found() -> None:
    """Tasks started by a task group or by the supervisor do not count."""
    code = (
        "asyncio.create_task(a)",
        "asyncio.get_running_loop().create_task(a)",
        "ensure_future(a)",
        "threading.Thread(target=a).start()",
        "group.create_task(a)",
        "tasks.once('a', a)",
    )
    assert sorted(starts(ast.parse("\n".join(code)))) == [1, 2, 3, 4]
