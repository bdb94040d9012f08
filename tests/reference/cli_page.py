"""docs/reference/cli.md: the list of commands, and usage and options of each, from click."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import click
from reference.pages import table

from watchtower.cli.main import main


def blocks() -> dict[str, str]:
    """The index, the options that commands with `--url` share, and one block per command."""
    contexts = {context.command_path: context for context in commands()}
    shared = option_rows(contexts["watchtower channels"])
    index = [
        (f"[`{path.partition(' ')[2]}`](#{path.replace(' ', '-')})", context.command.get_short_help_str(200))
        for path, context in contexts.items()
    ]
    return {
        "commands": table(("command", "purpose"), index),
        "client options": option_table(shared),
        **{path: synopsis(context, shared) for path, context in contexts.items()},
    }


def commands(parent: click.Context | None = None) -> Iterator[click.Context]:
    """A context for every command that does something by itself."""
    parent = parent or click.Context(main, info_name="watchtower", **main.context_settings)
    for name in parent.command.list_commands(parent):
        context = click.Context(parent.command.get_command(parent, name), parent, name)
        if context.command.hidden:
            continue
        is_group = isinstance(context.command, click.Group)
        if not is_group or context.command.invoke_without_command:
            yield context
        if is_group:
            yield from commands(context)


def synopsis(context: click.Context, shared: list[tuple[str, str]]) -> str:
    """Usage and options of one command, with a link in place of the shared options."""
    usage = " ".join([context.command_path, *context.command.collect_usage_pieces(context)])
    text, rows = f"Usage: `{usage}`", option_rows(context)
    if set(shared) <= set(rows):
        text += ", with the [client options](#client-options)"
        rows = [row for row in rows if row not in shared]
    return f"{text}\n\n{option_table(rows)}" if rows else text


def option_rows(context: click.Context) -> list[tuple[str, str]]:
    """The visible options as `--help` shows them."""
    options = (param for param in context.command.params if isinstance(param, click.Option))
    return [row for option in options if (row := option.get_help_record(context))]


def option_table(rows: Iterable[tuple[str, str]]) -> str:
    """The options as Markdown."""
    return table(("option", "meaning"), ((f"`{names}`", meaning) for names, meaning in rows))
