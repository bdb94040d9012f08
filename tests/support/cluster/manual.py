"""Reads the commands of the manual, and types those of docs/install.md on hosts with a real systemd."""

from __future__ import annotations

import contextlib
import re
import subprocess
import sys
import textwrap
import time
from dataclasses import dataclass
from pathlib import Path

from support.children import started
from support.cluster.machines import Machines, machines
from support.cluster.networks import Networks
from support.cluster.processes import PEERS, Target
from support.ports import free_port
from support.repo.source import ROOT

OWN = "o"
"""The operator's own machine, which alone has the checkout."""


def section(page, heading):
    """The text of a page of docs/ from a heading to the next."""
    text = (ROOT / "docs" / page).read_text().partition(f"\n## {heading}\n")[2].partition("\n##")[0]
    assert text, f"{page} has no section {heading}"
    return text


def steps(markdown):
    """The items of a numbered list by their numbers. Item 0 is the text before it."""
    return re.split(r"(?m)^\d\. ", markdown)


def blocks(markdown, language="sh"):
    """The code blocks in one language."""
    return [textwrap.dedent(one) for one in re.findall(rf"```{language}\n(.*?) *```", markdown, re.DOTALL)]


def lines(markdown, language="sh"):
    """The lines of those blocks."""
    return "".join(blocks(markdown, language)).splitlines()


def recipe():
    """The commands from a checkout to three hosts."""
    return lines(section("install.md", "Three hosts"))


@dataclass
class Installation:
    """`alerts` is the file into which the channel of `init` prints; `shop` is its service."""

    hosts: Machines
    networks: Networks
    shop: Target
    alerts: Path
    began: float


@contextlib.contextmanager
def channel(networks, file):
    """The URL of a channel that prints its messages into `file`."""
    port = free_port()
    with (
        file.open("w") as opened,
        started([sys.executable, ROOT / "deploy/sink.py", str(port)], stdout=opened),
    ):
        yield f"json://{networks.gateway}:{networks.forward(port)}"


def check_out(hosts, commit):
    """Give the operator's machine, which has no git, the files of a commit."""
    archive = subprocess.check_output(["git", "archive", "--prefix=watchtower/", commit], cwd=ROOT)
    unpack = ["ssh", "-F", hosts.ssh_config, f"host-{OWN}", "rm -rf watchtower && tar x"]
    subprocess.run(unpack, input=archive, check=True)


@contextlib.contextmanager
def installed(folder, spare=(), commit="HEAD"):
    """Follow the recipe with a checkout of `commit`."""
    with contextlib.ExitStack() as stack:
        networks = stack.enter_context(Networks((*PEERS, OWN, *spare)))
        hosts = stack.enter_context(machines(folder, networks))
        shop = stack.enter_context(contextlib.closing(Target(networks.gateway)))
        url = stack.enter_context(channel(networks, folder / "alerts"))
        answers = f"\nhost-a host-b host-c\n{shop.url}\n{url}\n"
        check_out(hosts, commit)

        began = time.monotonic()
        printed = "".join(hosts.output(OWN, line, answers * line.endswith("init")) for line in recipe())
        assert "a is running and waiting for b and c." in printed
        assert "b is running and waiting for c." in printed
        assert printed.rstrip().endswith(*lines(section("install.md", "Three hosts"), "text"))
        yield Installation(hosts, networks, shop, folder / "alerts", began)
