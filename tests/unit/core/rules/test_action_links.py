"""Links in messages work on any peer, survive a secret rotation, and are valid for one incident only."""

from __future__ import annotations

from msgspec.structs import replace
from support.web.world import http_service, settings

from watchtower.core.rules import action_links
from watchtower.core.secret import Secret
from watchtower.core.settings import Settings

OLD, NEW = Secret("k" * 32), Secret("n" * 32)


def _with(*secrets: Secret, **http: object) -> Settings:
    made = settings(http_service("shop"))
    return replace(made, cluster=replace(made.cluster, secrets=secrets), http=replace(made.http, **http))


def test_a_code_fits_its_incident_and_no_other() -> None:
    made = _with(OLD)
    word = action_links.code(made, 17, "")
    assert len(word) == action_links.CODE_CHARS
    assert action_links.is_code(made, 17, "", word)
    assert not action_links.is_code(made, 18, "", word)
    assert not action_links.is_code(made, 17, "3fa92c01", word), "of another founding"
    for wrong in ("", word[:-1], word + "A", word.swapcase(), "é" * 16, "\udcff" * 16):
        assert not action_links.is_code(made, 17, "", wrong)


def test_every_secret_is_accepted_and_the_first_one_signs() -> None:
    """Rotating the secret keeps links valid that were already sent. Removing the old secret revokes them."""
    before, during, after = _with(OLD), _with(NEW, OLD), _with(NEW)
    word = action_links.code(before, 17, "")
    assert action_links.is_code(during, 17, "", word)
    assert action_links.code(during, 17, "") == action_links.code(after, 17, "")
    assert not action_links.is_code(after, 17, "", word)


def test_other_clusters_with_the_same_secret_make_other_codes() -> None:
    """Staging often shares what it should not."""
    made = _with(OLD)
    other = replace(made, cluster=replace(made.cluster, name="staging"))
    assert action_links.code(made, 17, "") != action_links.code(other, 17, "")


def test_without_a_cluster_secret_the_tokens_that_may_act_make_the_code() -> None:
    assert action_links.is_code(_with(), 17, "", action_links.code(_with(), 17, ""))
    nobody = _with(tokens=())
    assert action_links.code(nobody, 17, "") == ""
    assert not action_links.is_code(nobody, 17, "", "")
