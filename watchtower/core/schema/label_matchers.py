"""Alertmanager's matchers, like `team="db"` and `job=~"api.*"`: their text and their regular expressions."""

from __future__ import annotations

import codecs
import re
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache, partial
from typing import Any, Final

from msgspec import UNSET

from watchtower.core.formatting import is_line
from watchtower.core.model import Matcher, Syntax
from watchtower.core.schema import passwords
from watchtower.core.schema.globs import NoGlobsError, globs_of

NAME_MAX: Final = 1_000
VALUE_MAX: Final = 20_000
LIST_MAX: Final = 200
"""The limit of matchers in one `match`. An imported route also has those of all its ancestors."""
_SMALL_BYTES: Final = 2**16
_LARGE_BYTES: Final = 2**21
_COMPILED_MAX: Final = 2_048
_GLOBS_MAX: Final = 200
_NAME: Final = "[a-zA-Z_:][a-zA-Z0-9_:]*+"
_QUOTED: Final = r'"(?:\\.|[^"\\])*+"'
_WORD: Final = rf"""{_QUOTED}|[^\s{{}}!=~,\\"'`]++"""
_OPERATOR: Final = r"\s*+(=~|!~|!=|=)\s*+"
_CLASSIC: Final = re.compile(rf'({_NAME})(?>{_OPERATOR})({_QUOTED}|(?:\\.?|[^"\\])*+)', re.DOTALL)
_UTF8: Final = re.compile(rf"({_WORD}){_OPERATOR}({_WORD})")
_PART: Final = re.compile(r'(?:"(?:\\.|[^"\\])*+"?|\\[^,]|[^,])*+', re.DOTALL)
_GO_ESCAPE: Final = re.compile(
    r'((?:\\x[0-9a-fA-F]{2}|\\[0-3][0-7]{2})+)|(\\[abfnrtv\\"]|\\u[0-9a-fA-F]{4}|\\U[0-9a-fA-F]{8})|\\'
)
_Triple = tuple[str, str, str]


class NoMatcher(ValueError):  # noqa: N818 - invalid input, not a fault
    """A matcher is invalid or could never match: what is wrong, and how to fix it."""

    def __init__(self, what: str, fix: str = "") -> None:
        super().__init__(f"{what}; {fix}" if fix else what)
        self.what = what
        self.fix = fix


def make(label: str, operator: str, value: str, key: bytes = b"") -> Matcher:
    """The matcher for `=`, `!=`, `=~` or `!~`. Without `key` any password matches. Raises NoMatcher."""
    if not 1 <= len(label) <= NAME_MAX or len(value) > VALUE_MAX:
        raise NoMatcher(f"a label name has 1 to {NAME_MAX} characters, and a value at most {VALUE_MAX}")
    if re.search("[\ud800-\udfff]", label + value):
        raise NoMatcher("a matcher must be valid UTF-8")
    is_regex = "~" in operator
    stored = passwords.masked_regex(value) if is_regex else passwords.masked(value)
    if is_regex and isinstance(problem := _compiled(stored), str):
        raise NoMatcher(f"not a valid regular expression: {problem}", "the syntax is RE2's, as in Prometheus")
    return Matcher(
        label=label,
        patterns=(stored,),
        is_not="!" in operator,
        syntax=Syntax.REGEX if is_regex else Syntax.TEXT,
        keyed_hash=passwords.keyed_hash(key, value) if key and stored != value and not is_regex else UNSET,
    )


def parse(text: str, key: bytes = b"") -> tuple[Matcher, ...]:
    """The matchers of `a="b"` or `{a=b, "c.d"=~"e"}`. Raises NoMatcher."""
    inner = text.strip().removeprefix("{").removesuffix("}")
    return tuple(make(*one, key) for one in _triples(list(_parts(inner))))


def parse_one(text: str, key: bytes = b"") -> Matcher:
    """One matcher, whose value may have commas without quotes. Raises NoMatcher."""
    return make(*_triples([text.strip()])[0], key)


def is_alertmanager_syntax(text: str) -> bool:
    """True for a text that is written Alertmanager's way, and not as globs: with `~`, quotes or braces."""
    return re.match(r'\s*+[{"]|[^=]*(=~|!~|=\s*")', text) is not None


def parse_typed(text: str, key: bytes = b"") -> tuple[Matcher, ...]:
    """One matcher, or several within braces. Raises NoMatcher."""
    return parse(text, key) if text.lstrip().startswith("{") else (parse_one(text, key),)


def _parts(text: str) -> Iterator[str]:
    start, end = 0, len(text.rstrip())
    while start < end and (found := _PART.match(text, start)):
        yield found[0].strip()
        start = found.end() + 1


def _triples(parts: list[str]) -> list[_Triple]:
    """Parse the parts. If both of Alertmanager's grammars accept them, the classic one wins."""
    if len(parts) > LIST_MAX:
        raise NoMatcher(f"more than {LIST_MAX} matchers", "remove some")
    for grammar, unescaped in ((_CLASSIC, _classic_text), (_UTF8, _go_text)):
        found = list(filter(None, map(grammar.fullmatch, parts)))
        if len(found) == len(parts):
            return [(_unquoted(one[1], unescaped), one[2], _unquoted(one[3], unescaped)) for one in found]
    raise NoMatcher("not a valid matcher", 'write it like team="db" or job=~"api.*"')


def _unquoted(word: str, unescaped: Callable[[str], str]) -> str:
    return unescaped(word[1:-1] if word.startswith('"') else word)


def _classic_text(text: str) -> str:
    return re.sub(r'\\([n"\\])', lambda found: found[1].replace("n", "\n"), text)


def _go_text(text: str) -> str:
    def character(found: re.Match[str]) -> str:
        decoded = codecs.decode(found[0], "unicode_escape")
        return decoded.encode("latin-1").decode() if found[1] else decoded

    try:
        return _GO_ESCAPE.sub(character, text)
    except UnicodeError:
        raise NoMatcher("invalid escape sequence", "double the backslash to match it literally") from None


def operator_of(matcher: Matcher) -> str:
    """The matcher's operator: `=`, `!=`, `=~` or `!~`."""
    return (("=~", "!~") if matcher.syntax is Syntax.REGEX else ("=", "!="))[matcher.is_not]


def text_of(matcher: Matcher) -> str:
    """One printable line, which `parse` reads as the same matcher."""
    label, value = matcher.label, matcher.patterns[0]
    is_classic = re.fullmatch(_NAME, label) and is_line(value.replace("\n", ""))
    return (label if is_classic else quoted(label)) + operator_of(matcher) + quoted(value)


def quoted(text: str) -> str:
    """The text in double quotes, with Go's escapes."""
    text = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return '"' + "".join(one if is_line(one) else f"\\u{ord(one):04x}" for one in text) + '"'


def accepts(matcher: Matcher, value: str, keyed_hash: str = "") -> bool:
    """Whether the matcher accepts a stored value, which is "" for a missing label."""
    pattern = matcher.patterns[0]
    if matcher.syntax is Syntax.REGEX:
        is_found = (_is_match_cached if len(pattern) + len(value) <= NAME_MAX else _is_match)(pattern, value)
    else:
        is_found = value == pattern and not passwords.differ(matcher.keyed_hash or "", keyed_hash)
    return is_found != matcher.is_not


def _is_match(regex: str, value: str) -> bool:
    compiled = _compiled(regex)
    return not isinstance(compiled, str) and compiled.search(value.encode(errors="replace")) is not None


_is_match_cached: Final = lru_cache(maxsize=32_768)(_is_match)


def _compiled(regex: str) -> Any:
    """The compiled, anchored expression, or an error message."""
    small = _small(regex)
    return _large(regex) if isinstance(small, str) else small


def load_re2() -> Any:
    """The library of regular expressions. A peer loads it at its start."""
    import re2  # noqa: PLC0415 - three megabytes, which a probe worker never needs

    return re2


def _options(memory_bytes: int) -> Any:
    options = load_re2().Options()
    options.log_errors, options.never_capture, options.max_mem = False, True, memory_bytes
    return options


def _anchored(regex: str) -> bytes:
    return f"^(?:{regex})$".encode()


def _compile(memory_bytes: int, regex: str) -> Any:
    re2 = load_re2()
    try:
        return re2.compile(_anchored(regex), _options(memory_bytes))
    except re2.error as error:
        return error.args[0].decode(errors="replace").partition(":")[0]  # the rest quotes the expression


# Any reader can submit expressions, so only a few large ones are cached.
_small: Final = lru_cache(maxsize=_COMPILED_MAX)(partial(_compile, _SMALL_BYTES))
_large: Final = lru_cache(maxsize=64)(partial(_compile, _LARGE_BYTES))


@lru_cache(maxsize=64)
def sieve(regexes: tuple[str, ...]) -> Callable[[str], Iterable[str]]:
    """A function that finds the `regexes` that may match a value in one pass.

    If they are too large to be combined, it returns all of them.
    """
    re2 = load_re2()
    together = re2.Set.SearchSet(_options(_LARGE_BYTES))
    try:
        for regex in (*regexes, "(?s).*"):
            together.Add(_anchored(regex))
        together.Compile()
    except re2.error:
        return lambda _: regexes

    def matching(value: str) -> Iterable[str]:
        # The last one always matches, so no result means that RE2 gave up.
        places = together.Match(value.encode(errors="replace"))
        return [regexes[place] for place in places if place < len(regexes)] if places else regexes

    return matching


@lru_cache(maxsize=256)
def examples(matcher: Matcher) -> tuple[str, ...]:
    """Values that the patterns of any matcher match; none if its regular expression is too intricate."""
    if matcher.syntax is not Syntax.REGEX:
        return matcher.patterns
    regex = simple = matcher.patterns[0]
    for intricate, plain in (
        (r"\(\?[ims]+\)", ""),
        (r"\\\?", "."),
        (r"\(\?[ims]+:", "("),
        (r"\\[wS]|\[\^[^\]\[]*\]", "a"),
        (r"\\d|\[0-9\]", "1"),
        (r"\[(\w)[^\]\[]*\](?=[*+{])", r"\1"),
        (r"(?<![.\\])[*+]", ""),
    ):
        simple = re.sub(intricate, plain, simple)
    simple = re.sub(r"([\w.])\{(\d\d?)(,\d*)?\}", lambda found: found[1] * int(found[2]), simple)
    for text in (regex, simple):
        try:
            return tuple(one for one in globs_of(text, _GLOBS_MAX) if _is_match(regex, one))
        except NoGlobsError:
            continue
    return ()
