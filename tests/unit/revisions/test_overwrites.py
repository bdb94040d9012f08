"""Which lines of a plan are marked as undoing somebody else's change. Jane is the one who applies."""

from __future__ import annotations

import asyncio

import pytest
from msgspec import UNSET

from watchtower.core.records.revisions import Revision, RevisionStage, file_id_prefix
from watchtower.revisions.overwrites import COMPARED_CHARACTERS_MAX, overwrites, unapplied
from watchtower.revisions.texts import MissingTextError


def _marks(
    local: str,
    history: list[tuple[str, str]],
    new: str,
    *,
    file: str = "",
    pulled: int = 0,
    dropped: int = 0,
    padding: int = 0,
) -> list[str]:
    """`history` has authors and services. "jane edits" did not come from a file; "jane x" is from x."""

    def text(services: str) -> str:
        return f"services: {{{services}}}\n" + "#" * padding

    async def read(revision: Revision) -> str:
        if revision.text_hash == "lost":
            raise MissingTextError
        return text(revision.text_hash)

    revisions = tuple(
        Revision(
            number=number,
            id=file_id_prefix(by.partition(" ")[2]) * ("edits" not in by) + str(number),
            text_hash=services,
            by=by.split()[0],
            peer="a",
            summary="",
            at_wall=0.0,
            stage=RevisionStage.APPLIED,
            local_hash=local if number == 1 else UNSET,
        )
        for number, (by, services) in enumerate(history, 1)
    )
    found, warnings = asyncio.run(
        overwrites(
            revisions[dropped:], "jane", text(history[-1][1]), text(new), file=file, pulled=pulled, read=read
        )
    )
    return [*(f"{one.path} {one.text}" for one in found), *warnings]


@pytest.mark.parametrize(
    ("before", "bobs", "janes", "verb"),
    [
        ("z: u", "z: u, a: u", "z: v", "undoes"),
        ("z: u, a: u", "z: u", "z: u, a: u", "undoes"),
        ("a: u", "a: {url: u, enabled: false}", "a: u", "undoes"),
        ("a: {password: x}", "a: {password: y}", "a: {password: x}", "undoes"),
        ("a: u", "a: v", "a: w", "overwrites"),
        ("a: u", "a: v", "", "overwrites"),
        ("a: u", "a: {url: u, enabled: false}", "", ""),
        ("a: {needs: x}", "a: {needs: [x, y]}", "a: {needs: [x, z]}", "overwrites"),
        ("a: {needs: [x, y]}", "a: {needs: [x]}", "a: {needs: [x, y, z]}", "overwrites"),
        ("a: {needs: [x]}", "a: {needs: [x, y]}", "a: {needs: [z, y, x]}", ""),
        ("a: u", "a: {url: u, title: t}", "a: {url: v, title: t}", ""),
        ("z: u", "z: u, a: u", "a: {url: u, title: t}", ""),
        ("a: u", "a: {url: u}", "a: u", ""),
        ("a: {needs: x}", "a: {needs: [y]}", "a: {needs: y}", ""),
        ("a: {needs: x}", "a: {needs: [x]}", "a: {needs: x}", ""),
        ("a: {needs: [x]}", "a: {needs: y}", "a: {needs: x}", "undoes"),
        ("a: {needs: x}", "a: {needs: [y]}", "a: {needs: z}", "overwrites"),
    ],
)
def test_only_what_loses_the_other_change_is_marked(before: str, bobs: str, janes: str, verb: str) -> None:
    assert _marks(before, [("bob edits", bobs)], janes) == [f"services.a {verb} revision 1 by bob"] * bool(
        verb
    )


def test_only_an_own_file_shows_what_the_author_knows() -> None:
    history = [("bob", "a: u"), ("jane", "a: u, b: u"), ("jane edits", "a: u, b: u, c: u")]
    assert _marks("z: u", history, "") == ["services.c undoes revision 3 by jane"]


@pytest.mark.parametrize(
    ("first", "second", "file", "is_marked"),
    [
        ("jane prod.yaml", "jane copy.yaml", "prod.yaml", True),
        ("ann edits", "jane copy.yaml", "watchtower.yaml", True),
        ("jane prod.yaml", "jane prod.yaml", "prod.yaml", False),
        ("jane tmp.1", "jane tmp.2", "tmp.3", False),
        ("jane", "jane", "watchtower.yaml", False),
    ],
)
def test_a_file_lacks_what_went_into_a_copy(first: str, second: str, file: str, is_marked: bool) -> None:
    history = [(first, "a: u"), ("bob edits", "a: u, b: u"), (second, "a: v, b: u")]
    assert _marks("z: u", history, "a: v", file=file) == ["services.b undoes revision 2 by bob"] * is_marked


@pytest.mark.parametrize(
    ("later", "new", "is_marked"),
    [
        ([], "a: u", True),
        ([("jane", "a: u, shop: u")], "a: u", False),
        ([("bob", "a: u, shop: u, blog: u")], "a: u", True),
        ([("bob", "a: u, shop: u, blog: u")], "a: u, blog: u", False),
        ([("bob", "a: u, shop: v")], "a: u", True),
        ([("bob", "a: u, shop: v")], "a: u, shop: w", False),
        ([("bob", "a: u")], "a: v", False),
    ],
)
def test_an_edit_is_protected_until_the_file_has_had_it(
    later: list[tuple[str, str]], new: str, is_marked: bool
) -> None:
    history = [("jane", "a: u"), ("cy edits", "a: u, shop: u"), *later]
    assert _marks("z: u", history, new) == ["services.shop undoes revision 2 by cy"] * is_marked


def test_people_who_share_a_file_may_change_what_the_others_wrote() -> None:
    assert _marks("z: u", [("jane", "a: u"), ("bob", "a: v, b: u")], "a: w") == []


@pytest.mark.parametrize(
    ("new", "marks"),
    [("a: v, b: u", []), ("b: u", []), ("a: u", ["services.b undoes revision 2 by cy"])],
)
def test_a_pull_counts_only_if_the_file_still_shows_it(new: str, marks: list[str]) -> None:
    assert _marks("", [("cy edits", "a: u"), ("cy edits", "a: u, b: u")], new, pulled=2) == marks


def test_a_history_with_gaps_says_what_it_cannot_tell() -> None:
    history = [("ann", "a: u"), ("bob", "a: u, b: u"), ("cy", "lost"), ("di", "a: u, b: u, c: u")]
    *marks, warning = _marks("z: u", [(f"{by} edits", text) for by, text in history], "a: v", dropped=1)
    assert marks == [
        "services.c undoes one of revisions 3 to 4 by di, cy",
        "services.b may undo revision 2 or an earlier one",
    ]
    assert "whether this undoes revision 2 or earlier" in warning


def test_a_change_that_was_taken_back_does_not_show_that_the_file_has_seen_it() -> None:
    history = [
        ("jane x", "z: u"),
        ("ann edits", "z: u, a: u"),
        ("bob x", "z: v, a: u"),
        ("bob x", "z: u, a: u"),
    ]
    assert _marks("z: w", history, "z: u", file="x") == ["services.a undoes revision 2 by ann"]


def test_of_large_texts_only_the_newest_and_the_oldest_are_read() -> None:
    history = [("ci edits", ", ".join(f"{name}: u" for name in "abcde"[:count])) for count in range(1, 6)]
    assert _marks("z: u", history, "a: u, b: u, d: u", dropped=1, padding=COMPARED_CHARACTERS_MAX // 2) == [
        "services.e undoes revision 5 by ci",
        "services.c undoes one of revisions 3 to 4 by ci",
    ]


@pytest.mark.parametrize(
    ("before", "after", "running", "is_lacking"),
    [
        ("a: u", "a: u, b: u", "a: u", True),
        ("a: u, b: u", "b: u", "a: u, b: u", True),
        ("a: u", "a: v", "a: w", True),
        ("a: u", "a: {url: u}", "b: u", False),
        ("a: u", "a: v", "a: {url: v, enabled: false}", False),
        ("a: u", "a: u, b: u", "b: {url: u, title: t}", False),
        ("a: {needs: [x]}", "a: {needs: [x, y]}", "a: {needs: [x, y, z]}", False),
        ("a: {needs: [x, y]}", "a: {needs: [x]}", "a: {needs: [x, y, z]}", True),
    ],
)
def test_an_edit_of_the_local_file_counts_if_the_revision_lacks_it(
    before: str, after: str, running: str, is_lacking: bool
) -> None:
    assert bool(unapplied(*(f"services: {{{one}}}" for one in (before, after, running)))) == is_lacking
