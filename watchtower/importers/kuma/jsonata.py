"""Translates the part of JSONata that conditions can express: paths, filters, counts and comparisons."""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from watchtower.importers.logic import either, http_clauses, matching, negated, scalar
from watchtower.importers.result import CannotImport
from watchtower.importers.text import literal_pattern, operand

NUMBER: Final = r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?"
_TEXT: Final = r"""'[^'\\]*'|"[^"\\]*\""""
_LITERAL: Final = rf"{_TEXT}|{NUMBER}|true|false|null"
_KEY: Final = rf"[^\W\d]\w*|`[^`\\]+`|{_TEXT}"
_TOKEN: Final = re.compile(rf"{_KEY}|{NUMBER}|\$\w*|[!<>]=|\*\*|\S")
_TOKENS_MAX: Final = 120
_COMPARISON: Final = "=|!=|[<>]=?"
_OPERATORS: Final = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


class Value(NamedTuple):
    """The value at a path, or its `$count` or `$length`."""

    field: str
    function: str = ""

    def compared(self, op: str, literal: str) -> list[str]:
        """The lines that compare it with a value in the syntax of conditions."""
        if not self.function:
            return [f"{self.field} {op} {literal}"]
        if op not in _OPERATORS or not re.fullmatch(NUMBER, literal):
            raise CannotImport(f"`{self.function}` is not compared with a number")
        may_be_missing = self.function == "$count" and _OPERATORS[op](0, float(literal))
        condition = f"length({self.field}) {op} {literal}"
        return [f"{condition} or not {self.field} exists" if may_be_missing else condition]


class Choice(NamedTuple):
    """A result that is the text `then` if the lines hold."""

    lines: list[str]
    then: str = "true"
    otherwise: str = "false"
    defined: tuple[str, ...] = ()
    """Unless these lines hold, there is no result at all."""

    def opposite(self) -> list[str]:
        """The lines that hold if the result is `otherwise`."""
        return [*self.defined, *negated([one for one in self.lines if one not in self.defined])]

    def only_if(self, line: str) -> Choice:
        """The same choice, without a result unless `line` holds."""
        return self._replace(lines=[*self.lines, line], defined=(*self.defined, line))


class Query:
    """A parsed query and its `result`. One that cannot be translated raises CannotImport."""

    def __init__(self, text: str) -> None:
        self._tokens: list[str] = _TOKEN.findall(text)
        self._paths: list[list[str]] = []
        self._counted: list[str] = []
        self._context = ["json"]
        self.lost: list[str] = []
        if len(self._tokens) > _TOKENS_MAX:
            raise CannotImport("it is too long")
        self.result = self._expression()
        if self._tokens:
            raise self._unsupported()

    def shape_lines(self, lines: list[str]) -> Iterator[str]:
        """The lines that keep `lines` from passing merely because the document has another shape.

        JSONata looks for a key in each item of a list, and takes any other value for a list of one.
        """
        optional = {one.field for line in lines for one in http_clauses(line) if one.negated}
        for steps in (one for one in self._paths if "".join(one) in optional):
            for at in range(1, len(steps)):
                parent = "".join(steps[:at])
                if steps[at].startswith((".", '["')) and steps[at - 1].startswith(("json", ".", '["')):
                    yield f"not {parent}[0] exists or not {parent}[*]{steps[at]} exists"
                elif re.match(r"\[[?\d-]", steps[at]) and steps[at - 1]:
                    yield f"{parent}[0] exists or {parent} in null [] or not {parent} exists"
        yield from (f"{one}[0] exists or {one} == [] or not {one} exists" for one in self._counted)

    def _take(self, pattern: str) -> str:
        return self._tokens.pop(0) if self._tokens and re.fullmatch(pattern, self._tokens[0]) else ""

    def _need(self, pattern: str) -> str:
        if token := self._take(pattern):
            return token
        raise self._unsupported()

    def _unsupported(self) -> CannotImport:
        return CannotImport(f"`{self._tokens[0]}` has no equivalent" if self._tokens else "it is incomplete")

    def _expression(self) -> Value | Choice:
        result = self._conjunction()
        while self._take("or"):
            result = Choice(either(_truth(result).lines, _truth(self._conjunction()).lines))
        if self._take(r"\?"):
            then, _, otherwise = self._need(_LITERAL), self._need(":"), self._need(_LITERAL)
            return Choice(_truth(result).lines, _unquoted(then), _unquoted(otherwise))
        return result

    def _conjunction(self) -> Value | Choice:
        result = self._comparison()
        while self._take("and"):
            result = Choice(_truth(result).lines + _truth(self._comparison()).lines)
        return result

    def _comparison(self) -> Value | Choice:
        left = self._term()
        if not (op := self._take(_COMPARISON)):
            return left
        if isinstance(left, Choice) and op in ("=", "!="):
            is_kept = (op == "=") == (self._need("true|false") == "true")
            return Choice(_truth(left).lines if is_kept else _truth(left).opposite())
        if isinstance(left, Choice):
            raise CannotImport("it orders the result of a comparison")
        literal = self._need(_LITERAL)
        written = operand(literal[1:-1]) if re.fullmatch(_TEXT, literal) else literal
        defined = () if op in ("=", "!=") or left.function == "$count" else (f"{left.field} != null",)
        return Choice(left.compared("==" if op == "=" else op, written), defined=defined)

    def _term(self) -> Value | Choice:
        if function := self._take(r"\$(count|length|exists|not|contains|number)"):
            self._need(r"\(")
            result = self._call(function)
        elif self._take(r"\("):
            result = self._expression()
        else:
            return self._path()
        self._need(r"\)")
        return result

    def _call(self, function: str) -> Value | Choice:
        if function == "$not":
            inner = _truth(self._expression())
            return inner._replace(lines=inner.opposite())
        if not isinstance(value := self._path(), Value) or value.function:
            raise CannotImport(f"`{function}` is not applied to a path")
        steps = self._paths[-1]
        selectors = [at for at, step in enumerate(steps) if step.startswith(("[?", "[*"))]
        if function == "$exists":
            return Choice([f"any {value.field} exists" if selectors else f"{value.field} exists"])
        if function == "$contains":
            self._need(",")
            pattern = literal_pattern(self._need(_TEXT)[1:-1])
            found = Choice([matching(value.field, pattern)], defined=(f"{value.field} != null",))
            return found.only_if(scalar(value.field))
        if function == "$count":
            if selectors not in ([], [len(steps) - 1]):
                raise CannotImport("it counts across several items")
            if not selectors:
                self._counted.append(value.field)
        return value if function == "$number" else Value(value.field, function)

    def _path(self) -> Value | Choice:
        steps = list(self._context)
        if self._tokens[1:2] != ["."] and self._take(_LITERAL):
            raise CannotImport("it has a fixed value in place of a path")
        if not self._take(r"\$"):
            steps.append(self._key())
        while mark := self._take(r"[.\[]"):
            if mark == "[":
                self._selector(steps)
            elif bracket := self._take(r"[(\[]"):
                outer, self._context = self._context, steps
                result, self._context = self._expression(), outer
                self._need(r"\)" if bracket == "(" else r"\]")
                return result.only_if(f"{''.join(steps)} != null") if isinstance(result, Choice) else result
            else:
                steps.append(self._key())
        self._paths.append(steps)
        return Value("".join(steps))

    def _key(self) -> str:
        if self._take(r"\*"):
            return "[*]"
        key = _unquoted(self._need(_KEY))
        if '"' in key:
            raise CannotImport("a key has a double quote")
        return f".{key}" if re.fullmatch(r"(?a)(?!length$)[A-Za-z_]\w*", key) else f'["{key}"]'

    def _selector(self, steps: list[str]) -> None:
        """Add an index or a filter. After `*` or a filter, it applies to what that has selected."""
        is_filtered = steps[-1].startswith("[?")
        if index := self._take("-?[0-9]+"):
            if is_filtered or steps[-1] == "[*]":
                self.lost.append(f"every selected item is checked, not only `[{index}]`")
            else:
                steps.append(f"[{index}]")
        elif is_filtered:
            steps[-1] = f"[?({steps[-1][2:-1]}) && ({self._filter()})]"
        elif steps[-1] == "[*]":
            # The empty step marks a filter that is meant for the members of an object.
            steps[-1:] = ["", f"[?{self._filter()}]"]
        else:
            steps.append(f"[?{self._filter()}]")
        self._need(r"\]")

    def _filter(self) -> str:
        text = self._test()
        while joint := self._take("and|or"):
            text += f" {'&&' if joint == 'and' else '||'} {self._test()}"
        return text

    def _test(self) -> str:
        if self._take(r"\("):
            return f"({self._filter()}" + self._need(r"\)")
        member = "@" if self._take(r"\$") else f"@{self._key()}"
        while self._take(r"\."):
            member += self._key()
        op, literal = self._need(_COMPARISON), self._need(_LITERAL)
        if re.fullmatch(_TEXT, literal):
            literal = json.dumps(literal[1:-1], ensure_ascii=False)
        test = f"{member} {'==' if op == '=' else op} {literal}"
        # In JSONata a missing key is not unequal either.
        return f"{member} && {test}" if op == "!=" and member != "@" else test


def _truth(result: Value | Choice) -> Choice:
    if isinstance(result, Value) or (result.then, result.otherwise) != ("true", "false"):
        raise CannotImport("it uses a value as true or false without comparing it")
    return result


def _unquoted(token: str) -> str:
    return token[1:-1] if token[0] in "'\"`" else token
