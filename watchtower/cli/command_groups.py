"""Groups of commands, with a default command, aliases, and imports on demand."""

from __future__ import annotations

import importlib
import keyword
from collections.abc import Mapping
from typing import Any, Final

import click
from click.shell_completion import CompletionItem

_SYNONYMS: Final = ("end", "delete")


class Group(click.Group):
    """Runs `default` without a command, and accepts `end` and `delete` for each other."""

    def __init__(self, *args: Any, default: str = "", **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._default = default
        if default:
            self.epilog = f"The default command is `{default}`."

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert the default command, except for shell completion."""
        is_bare = not args or (args[0].startswith("-") and args[0] not in ctx.help_option_names)
        takes_default = self._default and is_bare and not ctx.resilient_parsing
        return super().parse_args(ctx, [self._default, *args] if takes_default else args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Replace an alias with the name of its command."""
        word = args[0]
        synonyms = _SYNONYMS if word in _SYNONYMS else ()
        name = next((one for one in (word, *synonyms) if one in self.commands), word)
        return super().resolve_command(ctx, [name, *args[1:]])


class Listing(click.Command):
    """A command that lists things, and may be called like a group: `incidents list`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Drop the verb, also after options."""
        with_value = {name for one in self.params if not getattr(one, "is_flag", True) for name in one.opts}
        words = (at for at, word in enumerate(args) if word[:1] != "-" and ["", *args][at] not in with_value)
        first = next(words, None)
        kept = [word for at, word in enumerate(args) if at != first or word != "list"]
        return super().parse_args(ctx, kept)


class LazyGroup(Group):
    """A group that imports commands on demand.

    `lazy` maps a command's name to its module in this package and the first sentence of its help. For these,
    `commands` holds only placeholders, which serve `--help` and "Did you mean"; use `get_command`.
    """

    def __init__(self, *args: Any, lazy: Mapping[str, tuple[str, str]], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._modules = {name: module for name, (module, _) in lazy.items()}
        for name, (_, summary) in lazy.items():
            self.add_command(click.Command(name, help=summary))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the command, importing its module if necessary."""
        if cmd_name not in self._modules:
            return super().get_command(ctx, cmd_name)
        module = importlib.import_module(f"watchtower.cli.{self._modules[cmd_name]}")
        command: click.Command = getattr(module, f"{cmd_name}_" if keyword.iskeyword(cmd_name) else cmd_name)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands without importing them."""
        click.Group(commands=self.commands).format_commands(ctx, formatter)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete the name of a command or an option without importing the commands."""
        commands = [
            CompletionItem(name, help=command.get_short_help_str())
            for name, command in sorted(self.commands.items())
            if name.startswith(incomplete)
        ]
        return commands + click.Command.shell_complete(self, ctx, incomplete)
