"""A kind of probe for watchtower that counts the files in a folder."""

import asyncio
import fnmatch
import os
from typing import TYPE_CHECKING, Annotated

from msgspec import Struct

from watchtower.core.keys import Key, Value
from watchtower.core.targets import Target
from watchtower.core.values import line
from watchtower.probes.failures import RefusalError
from watchtower.probes.kind import Field, ProbeKind, times
from watchtower.probes.probe import Observation, ProbeRun

if TYPE_CHECKING:  # it imports libcurl, which only workers need
    from watchtower.probes.tools import Tools


class SpoolTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind", tag="spool"):
    folder: str
    pattern: Annotated[str, Key(line(), "which files to count")] = "*"

    proves_network = False

    def instance(self) -> str:
        return self.folder


async def probe(target: SpoolTarget, _tools: "Tools", run: ProbeRun) -> Observation:
    try:
        names = await asyncio.to_thread(os.listdir, target.folder)
    except FileNotFoundError:
        raise RefusalError("no such folder") from None
    files = len(fnmatch.filter(names, target.pattern))
    return Observation(text=f"{files} files", facts={"files": files, **run.times()})


KIND = ProbeKind(
    target=SpoolTarget,
    probe=probe,
    selector=Key(Value(lambda text: SpoolTarget(folder=text), "path"), "folder whose files are counted"),
    fields=(*times(), Field("files", "number")),
    syntax=("spool: /var/mail",),
    succeeds="any number of files",
)
