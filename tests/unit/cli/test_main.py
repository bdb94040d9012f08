"""Lazy loading of commands, their help texts, and their sections in docs/reference/cli.md."""

from __future__ import annotations

import re
import subprocess
import sys

import click
import pytest
from click.testing import CliRunner
from reference.cli_page import commands
from reference.pages import PAGES

from watchtower.cli.cluster import cluster
from watchtower.cli.main import main

COMMANDS = {context.command_path: context.command for context in commands()}


def sections() -> dict[str, str]:
    """The document's sections by command."""
    parts = re.split(
        r"^## `(watchtower [^`]+)`$", PAGES["cli"].read_text(encoding="utf-8"), flags=re.MULTILINE
    )
    return dict(zip(parts[1::2], parts[2::2], strict=True))


def options_of(command: click.Command) -> set[str]:
    """The long names of the options that are not hidden."""
    return {
        name
        for option in command.params
        if isinstance(option, click.Option) and not option.hidden
        for name in (*option.opts, *option.secondary_opts)
        if name.startswith("--")
    }


def test_every_command_has_its_section_and_no_other() -> None:
    """A new command needs a section, and a removed one must lose it."""
    assert set(sections()) == set(COMMANDS)


@pytest.mark.parametrize(("call", "command"), COMMANDS.items(), ids=list(COMMANDS))
def test_every_option_is_documented(call: str, command: click.Command) -> None:
    """A section names exactly the options of its command, apart from the shared ones."""
    shared = set(re.findall(r"`(--[a-z-]+)", PAGES["cli"].read_text(encoding="utf-8").partition("## `")[0]))
    named = set(re.findall(r"(?:`|[/,] )(--[a-z-]+)", sections()[call]))
    assert options_of(command) - shared == (named & options_of(command)) - shared
    assert named <= options_of(command)


@pytest.mark.parametrize("call", ["watchtower status", "watchtower probe"])
def test_nagios_exit_codes_are_documented(call: str) -> None:
    section = " ".join(sections()[call].split())
    assert all(word in section for word in ("0 OK", "1 WARNING", "2 CRITICAL", "3 UNKNOWN"))


def test_every_command_explains_itself() -> None:
    for call, command in COMMANDS.items():
        assert command.help, call
        for option in command.params:
            assert not isinstance(option, click.Option) or option.help, f"{call} {option.name}"


@pytest.mark.parametrize("group", [main, cluster])
def test_placeholders_match_their_commands(group):
    """The list in --help is written without importing the commands, and must say what they say."""
    for name, placeholder in group.commands.items():
        command = group.get_command(click.Context(group), name)
        assert (command.name, command.get_short_help_str(200)) == (name, placeholder.get_short_help_str(200))


def test_lazy_commands_are_suggested_and_completed():
    assert "Did you mean 'silence'?" in CliRunner().invoke(main, ["silnece"]).output
    context = click.Context(main, **main.context_settings)
    for typed, expected in (("dr", ["drain", "drill"]), ("--v", ["--version"])):
        assert [item.value for item in main.shell_complete(context, typed)] == expected


SLOW_LIBRARIES = {"aiohttp", "apprise", "asyncio", "pycurl", "rich"}


@pytest.mark.slow
@pytest.mark.parametrize("command", ["", "status", "incidents", "notifications", "silence", "cluster"])
def test_client_commands_import_no_slow_library(command):
    """These commands run in cron jobs and Nagios checks."""
    code = (
        "import sys; from watchtower.cli.main import main; main(standalone_mode=False); print(*sys.modules)"
    )
    output = subprocess.check_output([sys.executable, "-c", code, *command.split(), "--help"], text=True)
    assert not SLOW_LIBRARIES & set(output.split())


@pytest.mark.slow
def test_finding_the_peers_in_a_file_imports_no_slow_library():
    code = "import sys, watchtower.cli.revisions_stored; print(*sys.modules)"
    output = subprocess.check_output([sys.executable, "-c", code], text=True)
    assert not SLOW_LIBRARIES & set(output.split())


def test_completion_works_as_the_manual_says():
    line = re.search(r"`(eval .*bash_source.*?)`", PAGES["cli"].read_text(encoding="utf-8"))[1]
    tab = (
        "COMP_WORDS=(watchtower silence pre) COMP_CWORD=2; _watchtower_completion watchtower; echo $COMPREPLY"
    )
    script = f"PATH={sys.prefix}/bin:$PATH; {line}; {tab}"
    assert subprocess.check_output(["bash", "-c", script], text=True) == "preview\n"
