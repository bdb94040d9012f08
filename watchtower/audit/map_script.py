"""Finds the dependency map in a JavaScript or TypeScript file, and reads it as JSON5. Nothing is run.

This module only locates the object literal. Computed values in it are rejected, because a map that is
only partly read could wrongly pass the audit.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any, Final

from watchtower.config.sources import normalized
from watchtower.core.formatting import clean, invisible
from watchtower.core.keys import InvalidValue

SUFFIXES: Final = (".js", ".mjs", ".cjs", ".jsx", ".ts", ".mts", ".cts", ".tsx", ".json5", ".jsonc")
BYTES_MAX: Final = 1_048_576
"""The library reads about 80 kB a second."""
_CONVERT: Final = "the file is never run, so write plain values, or save the map with JSON.stringify"
_TOKEN: Final = re.compile(
    r"""(?P<comment>//[^\n]*|/\*.*?(?:\*/|\Z))|(?P<text>'(?:\\.|[^'\\\n])*+'?|"(?:\\.|[^"\\\n])*+"?|`(?:\\.|[^`\\])*+`?)"""
    # A slash where a value belongs begins a regular expression, whose quotes and braces mean nothing.
    r"|(?:(?<=[=(,:!&|])|(?<=[=(,:&|>] )|(?<=return ))/(?:\\.|\[[^\]\n]{0,99}\]|[^/\\\n]){1,200}+/"
    r"|[\w$]+|=>|\.\.\.|\S",
    re.DOTALL,
)
_BEFORE_VALUE: Final = ("=", "default", "(", "return")
_CHANGE: Final = (
    r"(?<!\. )(?<!\S)NAME(?: \. \S+| \[ [^]]{1,200} \]){1,9} (?:= (?!=)|\. (?:push|unshift) )"
    r"|, \.\.\. NAME [,}]|\.\.\. NAME , [^}]|Object \. assign \( (?:[^()]{0,200} , )?NAME [,)]"
)
"""Statements that extend the map, matched against space-separated tokens.

Examples are `map.a = b`, `map.a.dependents.push(b)` and `{...map, ...more}`.
"""
_POSITION: Final = re.compile(r"<string>:(\d+) ")
_Tokens = list[re.Match[str]]


def read_literal(raw: bytes, on_object: Callable[[Any], Any]) -> object:
    """The literal that lists dependents. Raises InvalidValue, UnicodeDecodeError, RecursionError."""
    import json5  # noqa: PLC0415 - only this format needs it

    if len(raw) > BYTES_MAX:
        raise InvalidValue("larger than 1 MiB", "save the map with JSON.stringify")
    text = normalized(raw.decode())
    code = [one for one in _TOKEN.finditer(text) if not one["comment"]]
    maps = list(filter(_lists_dependents, _literals(code)))
    if not maps:
        raise InvalidValue("no object literal has a list of `dependents`", _CONVERT)
    first, *others = (text.count("\n", 0, tokens[0].start()) + 1 for tokens in maps[:2])
    if others:
        raise InvalidValue(
            f"the objects in lines {first} and {others[0]} both list `dependents`",
            "keep the whole map in one object",
        )
    if change := _change(code, maps[0]):
        number = text.count("\n", 0, change.start()) + 1
        raise InvalidValue(f"line {number} adds to the map", _CONVERT)
    try:
        return json5.loads(_as_json5(maps[0], text), object_pairs_hook=on_object)
    except ValueError as error:
        if (position := _POSITION.match(str(error))) is None:  # the library passes on the text of `on_object`
            raise InvalidValue(clean(str(error)), "correct the literal") from None
        number = first + int(position[1]) - 1
        unseen = invisible(text.split("\n")[number - 1])
        raise InvalidValue(
            f"line {number} " + (f"has {unseen}" if unseen else "is not a plain literal"), _CONVERT
        ) from None


def _literals(tokens: _Tokens) -> Iterator[_Tokens]:
    """The outermost object literals, without type declarations."""
    start = depth = 0
    for at, token in enumerate(tokens):
        if token[0] == "{" and (depth or at == 0 or tokens[at - 1][0] in _BEFORE_VALUE):
            start, depth = start if depth else at, depth + 1
        elif token[0] == "}" and depth:
            depth -= 1
            if not depth and (start < 3 or tokens[start - 3][0] != "type"):
                yield tokens[start : at + 1]
    if depth:
        yield tokens[start:]


def _lists_dependents(tokens: _Tokens) -> bool:
    """Whether the literal names a dependent.

    A function may return an object with an empty or a computed list.
    """
    is_nested = any(token[0] == "{" for token in tokens[1:])
    return any(
        key[0].strip("'\"") == "dependents"
        and colon[0] == ":"
        and (
            value["text"]
            or (value[0] == "[" and (item["text"] or (is_nested and item[0] not in ("]", "..."))))
        )
        for key, colon, value, item in zip(tokens, tokens[1:], tokens[2:], tokens[3:], strict=False)
    )


def _change(code: _Tokens, literal: _Tokens) -> re.Match[str] | None:
    """The first token of a statement that extends the map beyond its literal, if there is one."""
    start = code.index(literal[0])
    declared = [at for at in range(start) if code[at][0] in ("const", "let", "var")]
    name = code[declared[-1] + 1][0] if declared else ""
    if not declared or sum(one[0] in ("=", "default") for one in code[declared[-1] : start]) != 1:
        name = "<map>"
    around = code[: start + 1] + code[start + len(literal) :]
    words = " ".join(name if one is literal[0] else one[0].partition(" ")[0] for one in around)
    found = re.search(_CHANGE.replace("NAME", re.escape(name)), words)
    return around[words.count(" ", 0, found.start())] if found else None


def _as_json5(tokens: _Tokens, text: str) -> str:
    """The literal on the same lines, without type assertions, and with plain templates as strings."""
    parts, end = [], tokens[0].start()
    type_depth = None
    for token, following in zip(tokens, [*tokens[1:], tokens[-1]], strict=True):
        word = token[0]
        if line_breaks := text.count("\n", end, token.start()):
            parts.append("\n" * line_breaks)
        elif token.start() > end:
            parts.append(" ")
        end = token.end()
        if word in ("as", "satisfies") and following[0] != ":":
            type_depth = 0
        if type_depth is not None and (type_depth or word not in ",]}"):
            type_depth += (word in "[{<") - (word in "]}>")
            continue
        type_depth = None
        if word[0] == "`" and "${" not in word:
            word = (
                '"'
                + re.sub(
                    r'\\.|["\n]',
                    lambda one: {'"': '\\"', "\n": " \\\n"}.get(one[0], one[0]),
                    word[1:-1],
                    flags=re.DOTALL,
                )
                + '"'
            )
        parts.append("null" if word == "undefined" and following[0] != ":" else word)
    return "".join(parts)
