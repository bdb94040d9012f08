"""Conditions on JSON: every operator on every type of value, and paths to several items."""

from __future__ import annotations

import subprocess
import sys

import pytest

from watchtower.config.conditions import OPERATORS, parse_condition
from watchtower.config.masking import mask_value
from watchtower.core.keys import InvalidValue
from watchtower.core.probing.conditions import judge


def result(line: str, document: object) -> str:
    """`+` if the condition holds, `-` if it fails, and `?` if that is unknown."""
    unmet = judge(parse_condition(line, "http", is_strict=True), {"json": document, "now": 100.0})
    return "+" if unmet is None else "-" if unmet.is_certain else "?"


VALUES = [None, True, 5, "5", "up", [], ["up", 5], [{"s": "up"}], {}, {"s": "up"}]
RESULTS = {
    # Five scalars, three lists and two objects.
    "== up": "----+ ??? ??",
    "!= up": "++++- ??? ??",
    "== 5": "--++- ??? ??",
    "== true": "-+--- ??? ??",
    "== null": "+---- --- --",
    "!= null": "-++++ +++ ++",
    "== []": "----- +-- ??",
    "!= []": "+++++ -++ ??",
    "== {}": "----- ??? +-",
    '== ["up", 5.0]': "----- -+- ??",
    '== {"s": "up"}': "----- ??? -+",
    "== [up]": "----- ??? ??",
    "< 6": "--++- ??? ??",
    "<= 4": "----- ??? ??",
    "> 5": "----- ??? ??",
    ">= 5": "--++- ??? ??",
    "in up 5": "--+++ ??? ??",
    "in null []": "+---- +-- ??",
    "contains up": "----+ -++ -+",
    "contains u": "----+ --+ -+",
    "contains 5": "---+- -+- --",
    "~ ^up$": "----+ -++ -+",
    "~ dict|list": "----- --- --",
    "exists": "+++++ +++ ++",
    "newer 5m": "--++- ??? ??",
    "older 1m": "--++- ??? ??",
}


def test_the_table_has_every_operator() -> None:
    assert {comparison.split()[0] for comparison in RESULTS} == set(OPERATORS["loose"])


@pytest.mark.parametrize("comparison", RESULTS)
@pytest.mark.parametrize("path", ["json[0]", "json[*]", "any json[*]"])
def test_every_operator_on_every_type(path: str, comparison: str) -> None:
    wanted = RESULTS[comparison].replace(" ", "")
    negated = wanted.translate(str.maketrans("+-", "-+"))
    if comparison.startswith(("newer", "older")):  # what is not a time does not pass with `not` either
        negated = negated.replace("+", "?" if path.startswith("any") else "-")
    assert "".join(result(f"{path} {comparison}", [one]) for one in VALUES) == wanted
    assert "".join(result(f"not {path} {comparison}", [one]) for one in VALUES) == negated
    assert result(f"{path} {comparison}", []) == "-"
    assert result(f"not json[0] {comparison}", []) == "+"


UP, DOWN = {"s": "up"}, {"s": "down"}
LISTS = [[UP, UP], {"a": UP}, [UP, DOWN], [UP, {}], [UP, {"s": {}}], [{"s": {}}, DOWN], [{}], [], "text"]


@pytest.mark.parametrize(
    ("line", "results"),
    [
        ("json.q[*].s == up", "++--?- ----"),
        ("json.q.*.s == up", "++--?- ----"),
        ("json.q[*].s != down", "++--?- ----"),
        ("not json.q[*].s == down", "++-+?- ----"),
        ("not json.q.*.s == down", "++-+?- ----"),
        ("any json.q[*].s == up", "+++++? ----"),
        ("any json.q[*].s != up", "--+-?+ ----"),
        ("not any json.q[*].s == down", "++-+?- ++++"),
        ("json.q[*].s exists", "+++-++ ----"),
        ("not json.q[?@.s == 'down'] exists", "++-++- ++++"),
        ("not json.q[?@.s == 'other'].s == down", "------ ----"),
        ("json..s == up", "++-+?- ----"),
        ("length(json.q) >= 2", "+-++++ --+-"),
        ("length( json.q[?@.s == 'down'] ) == 0", "++-++- ++--"),
        ("length(json.q[*].s) == 2", "++---- ----"),
        ("json.q.length > 0", "+-++++ +---"),
        ("not json.q.length > 0", "-?---- -+?+"),
    ],
)
def test_several_items(line: str, results: str) -> None:
    """In the last four documents, no item has the key."""
    documents = [*({"q": one} for one in LISTS), {}]
    assert "".join(result(line, one) for one in documents) == results.replace(" ", "")


@pytest.mark.parametrize(
    ("line", "document", "wanted"),
    [
        ("json.* == 1", {"*": 1, "b": 2}, "+"),
        ('not json["*"] exists', {"b": 2}, "+"),
        ("json.length == 7", {"length": 7}, "+"),
        ("not json.length exists", {"a": 7}, "+"),
        ('not json["length"] > 0', {"a": 7}, "+"),
        ("json.a-b[*].0.c'd == 1", {"a-b": [[{"c'd": 1}]]}, "+"),
        ("json[-1]['a b'] == 2", [1, {"a b": 2}], "+"),
        ("not json[-1] == 2", [], "+"),
        ("json[1:] > 1", [1, 2, 3], "+"),
        ("json[*][*] == 1", [[1], []], "-"),
        ("json[?(@.n == 'a or ]' && @['x-y'] > 1)].x-y == 2 or json == 1", [{"n": "a or ]", "x-y": 2}], "+"),
        ('json.q[?@.n==$.main || @.n=="c"].v==1', {"main": "b", "q": [{"n": "a"}, {"n": "b", "v": 1}]}, "+"),
        ("json[?match(@, 'd.')] == db", ["db", "dbx", 5], "+"),
        ("length(json[?search(@, 'b')]) == 2", ["db", "dbx", 5], "+"),
        ("not length(json) > 0", None, "?"),
        ("json == [1]", [True], "-"),
        ('json == {"a": 1, "b": 2}', {"b": 2, "a": 1}, "+"),
        ('json contains {"a": 1, "b": 2}', [{"b": 2, "a": 1}], "+"),
        ("""json contains '"s":"gestört"'""", {"a": {"s": "gestört"}}, "+"),
        ("""json contains '"s": "故障"'""", [{"s": "故障"}], "+"),
        (r"json contains C:\data", {"disk": r"C:\data is full"}, "+"),
        ("json ~ ^(?!.*DOWN)", {"a": "UP", "b": "DOWN"}, "-"),
        ("json ~ ^(?!.*DOWN)", {"a": "UP"}, "+"),
        ("json ~ ^DOWN(?!STREAM)", {"a": "DOWN"}, "+"),
        ("json contains up", ["backup", {}], "-"),
    ],
)
def test_paths_and_content(line: str, document: object, wanted: str) -> None:
    assert result(line, document) == wanted


def test_a_document_that_is_too_deep_to_search_is_unknown() -> None:
    document: object = DOWN
    for _ in range(200):
        document = [document]
    assert result("not any json..s == down", document) == "?"


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("any json.tags == a", "any json.items[*]"),
        ("any status == 200", "any json.items[*]"),
        ("all json[*] == 1", "leave it out"),
        ("len(json.a) > 1", "length(json.items)"),
        ("length(json.a > 1", "length(json.items)"),
        ("length(json.a) == many", "write it like 5"),
        ("json.a[].b == 1", "json.items[*].name"),
        ("json.a[?name = db] exists", "[?@.name == 'db'"),
        ("json[?match(@.a, '(')] exists", "invalid regular expression"),
        ("json[?match(@.a, @.b)] exists", "must be in quotes"),
        ("json.a == x and any json.b[*].c contains y", "one condition per item"),
        ("json.a == x, length(json.b) > 1", "one condition per item"),
    ],
)
def test_mistakes_are_refused(line: str, hint: str) -> None:
    with pytest.raises(InvalidValue) as caught:
        result(line, {})
    assert hint in f"{caught.value.what}: {caught.value.fix}"


def test_a_filter_is_not_masked_like_a_login() -> None:
    path, line = ("services", "shop", "expect", 0), "any json.c[?(@.n == 'db' && !@['a'])].s == "
    assert mask_value(path, f"{line}up") == f"{line}up"
    assert mask_value(path, f"{line}me:hunter2@db") == "***@db"


def test_plain_paths_do_not_import_the_library() -> None:
    code = (
        "import sys; from watchtower.core.probing.conditions import parse_path;"
        "parse_path('json.a[0][*].b'); sys.exit('jsonpath' in sys.modules)"
    )
    subprocess.run([sys.executable, "-c", code], check=True)


@pytest.mark.parametrize(
    ("written", "key"),
    [
        (r"caf\u00E9", "café"),
        (r"\uD834\uDD1E", "\U0001d11e"),
        (r"\b\f\n\r\t\/", "\b\f\n\r\t/"),
        (r"App\\Jobs", "App\\Jobs"),
        (r"a\"] or \"b", 'a"] or "b'),
        (r"C:\temp", "C:\\temp"),
        (r"SHOP\user", "SHOP\\user"),
        ("C:\\", "C:\\"),
        (r"\uD834", "\\uD834"),
    ],
)
def test_escapes_in_a_quoted_key(written: str, key: str) -> None:
    line = f'json["{written}"]["n"] == 1 or json["x"] exists'
    assert [result(line, document) for document in ({key: {"n": 1}}, {key: {"n": 2}}, {})] == ["+", "-", "-"]


def test_the_path_in_a_reason_can_be_pasted_into_a_condition() -> None:
    document = {'a"b\\n': 2}
    unmet = judge(parse_condition("json[*] == 1", "http"), {"json": document})
    assert result(f"{unmet.text.partition(' is ')[0]} == 2", document) == "+"
