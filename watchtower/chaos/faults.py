"""Creates the fault for an experiment, based on its action and on where it runs."""

from __future__ import annotations

import contextlib
import shlex
from functools import partial

from msgspec.structs import replace

from watchtower.chaos import calls, guardian
from watchtower.chaos.agent import AgentFault
from watchtower.chaos.fault import Fault, FaultError
from watchtower.core.schema.chaos import AwsAction, BlockPort, Command, Experiment, HttpCall, StopProcess
from watchtower.core.schema.chaos_masking import masked_output
from watchtower.core.settings import Settings

__all__ = ["Fault", "FaultError", "direct_fault", "fault_of", "undo"]


def fault_of(experiment: Experiment, settings: Settings, run_id: str) -> Fault:
    """Create the fault for one run, without side effects. Raises FaultError."""
    if experiment.on.kind == "agent":
        return AgentFault(experiment, settings.cluster, run_id)
    return direct_fault(experiment, run_id)


async def undo(experiment: Experiment, settings: Settings, run_id: str) -> str:
    """Try once to undo a fault that another process injected. Return the reason if it remains, or ""."""
    try:
        async with contextlib.AsyncExitStack() as stack:
            fault = fault_of(experiment, settings, run_id)
            stack.push_async_callback(fault.close)
            await fault.restore()
            return "" if await fault.is_gone() else "the check finds the fault still in place"
    except FaultError as error:
        return str(error)


def direct_fault(experiment: Experiment, run_id: str) -> Fault:
    """The fault as this process runs it, without an agent. Raises FaultError."""
    match experiment.action, experiment.restore, experiment.check:
        case AwsAction(kind="rds") as action, None, None:
            return calls.RdsFailover(action.id, action.region)
        case AwsAction(kind="elasticache") as action, None, None:
            return calls.ElastiCacheFailover(action.id, action.region, action.node_group)
        case AwsAction() as action, None, None:
            return calls.Route53Inversion(action.id, action.region)
        case HttpCall() as call, HttpCall() as restore, (HttpCall() | None) as check:
            return calls.HttpFault(_request(call), _request(restore), _request(check) if check else None)
    on = experiment.on
    command = guardian.through_ssh(on.host, on.user, on.port) if on.kind == "ssh" else guardian.LOCAL
    return guardian.GuardedFault(command, _scripts(experiment), run_id, partial(_hide, experiment))


def _request(call: HttpCall) -> calls.Request:
    headers = {name: value.reveal() for name, value in call.headers}
    return calls.Request(call.method, call.url.reveal(), headers, call.body.reveal() if call.body else "")


def _scripts(experiment: Experiment) -> guardian.Scripts:
    mixed = FaultError("action, restore and check must be all commands or all HTTP calls")
    match experiment.action:
        case Command(argv=argv) as action:
            scripts = guardian.Scripts(prepare=_require(action), inject=_script(argv), restore=":")
        case BlockPort(port=port):
            scripts = guardian.block_port(port)
        case StopProcess(process=process):
            scripts = guardian.stop_process(process)
        case _:
            raise mixed
    for name, step in (("restore", experiment.restore), ("check", experiment.check)):
        if isinstance(step, HttpCall):
            raise mixed
        if step:
            # A mistyped restore must be detected before anything is broken.
            prepare = _require(step) + scripts.prepare
            script = f"( {getattr(scripts, name)} ) && {_script(step.argv)}"
            scripts = replace(scripts, prepare=prepare, **{name: script})
    return scripts


def _require(command: Command) -> str:
    return guardian.require(command.argv[0], command.text.partition(" ")[0])


def _script(argv: tuple[str, ...]) -> str:
    return f"command -- {shlex.join(argv)}"


def _hide(experiment: Experiment, text: str) -> str:
    steps = (experiment.action, experiment.restore, experiment.check)
    arguments = [word for step in steps if isinstance(step, Command) for word in step.argv[1:]]
    # A whole command may have been written as the only item of a list.
    arguments += [step.argv[0].partition(" ")[2] for step in steps if isinstance(step, Command)]
    return masked_output(text, [*arguments, *(secret.reveal() for secret in experiment.secrets)])
