"""docs/reference/cli.md: the list of commands, and usage and options of each, from click."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator

import click
from reference.pages import table

from watchtower.cli.main import main

Row = tuple[str, str]
COMMON_FROM = 3
"""An option that this many commands have, with the same help, is described once."""
MODELS = {
    "watchtower service change": "watchtower service add",
    "watchtower maintenance add": "watchtower silence add",
    "watchtower statuspage edit": "watchtower statuspage post",
    "watchtower route53 audit": "watchtower probe",
}
"""Commands that refer to a similar one for the options that both have."""


def blocks() -> dict[str, str]:
    """The index, the options that commands share, and one block per command."""
    contexts = {context.command_path: context for context in commands()}
    client = option_rows(contexts["watchtower channels"])
    uses = Counter(row for context in contexts.values() for row in rows_besides(client, context))
    common = sorted(row for row, count in uses.items() if count >= COMMON_FROM)
    index = [(link(path), context.command.get_short_help_str(200)) for path, context in contexts.items()]
    return {
        "commands": table(("command", "purpose"), index),
        "client options": option_table(client),
        "common options": option_table(common),
        **{path: synopsis(context, client, common, contexts) for path, context in contexts.items()},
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


def synopsis(
    context: click.Context, client: list[Row], common: list[Row], contexts: dict[str, click.Context]
) -> str:
    """Usage and options of one command, with links in place of those that are described elsewhere."""
    usage = " ".join([context.command_path, *context.command.collect_usage_pieces(context)])
    rows = rows_besides(client, context)
    links = []
    if rows != option_rows(context):
        links.append("the [client options](#client-options)")
    if shared := [row for row in rows if row in common]:
        links.append(f"[{names(shared, common)}](#common-options)")
    own = [row for row in rows if row not in common]
    if model := MODELS.get(context.command_path):
        described = option_rows(contexts[model])
        same = [row for row in own if row in described]
        links.append(f"{names(same, described)} as for {link(model)}")
        own = [row for row in own if row not in same]
    text = f"Usage: `{usage}`"
    if links:
        text += f", with {(' and ' if len(links) == 2 else '; ').join(links)}"
    return f"{text}\n\n{option_table(own)}" if own else text


def link(path: str) -> str:
    """A link to the section of a command."""
    return f"[`{path.partition(' ')[2]}`](#{path.replace(' ', '-')})"


def names(rows: list[Row], described: list[Row]) -> str:
    """The names of options, in full where the table that describes them has two of that name."""
    uses = Counter(bare_name(row) for row in described)
    return ", ".join(f"`{bare_name(row) if uses[bare_name(row)] == 1 else row[0]}`" for row in rows)


def bare_name(row: Row) -> str:
    """`--author, --by` for `--author, --by TEXT`."""
    return re.split(r"(?<!,) ", row[0])[0]


def rows_besides(client: list[Row], context: click.Context) -> list[Row]:
    """The options of a command, without the client options if it has all of them."""
    rows = option_rows(context)
    return [row for row in rows if row not in client] if set(client) <= set(rows) else rows


def option_rows(context: click.Context) -> list[Row]:
    """The visible options as `--help` shows them."""
    options = (param for param in context.command.params if isinstance(param, click.Option))
    return [row for option in options if (row := option.get_help_record(context))]


def option_table(rows: Iterable[Row]) -> str:
    """The options as Markdown."""
    return table(("option", "meaning"), ((f"`{option}`", meaning) for option, meaning in rows))
