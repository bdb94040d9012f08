"""`watchtower service` and its API, against three real peers. Only a and c have the variable TEAM."""

from __future__ import annotations

import json
import re
import signal
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from support.cli.commands import Done, in_process, refusing_address, watchtower
from support.cluster.processes import ADMIN_TOKEN, Cluster, running, wait_for

pytestmark = pytest.mark.timeout(300)

CONFIG = "/api/v1/config"
TARGET = f"http://{refusing_address()}/"


@pytest.fixture(scope="module")
def peers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """The tests share the peers, so each uses service names of its own."""
    made = Cluster(
        tmp_path_factory.mktemp("service"),
        services="database: {heartbeat: 1d}  # ask Ann first",
        notify=f"hook: json://{refusing_address()}/",
    )
    made.environ = {name: {"TEAM": "web"} for name in "ac"}
    with running(made, timeout_s=60):
        yield made
        for peer in made.names:
            assert "Traceback" not in made.log(peer)
            assert "hunter2" not in made.log(peer)


in_parallel = partial(watchtower, timeout_s=200)
"""A command that runs beside other work needs a process of its own."""


def typed(
    peers: Cluster, line: str, code: int = 0, at: str = "a", run: Callable[..., Done] = in_process
) -> str:
    """Standard output and then error of a command that has only a token and the addresses of `at`."""
    urls = (f"--url=127.0.0.1:{peers.http[peer]}" for peer in at)
    done = run(*line.split(), *urls, cwd=peers.folder, WATCHTOWER_TOKEN=ADMIN_TOKEN)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def send(
    peers: Cluster,
    method: str,
    name: str,
    keys: object = None,
    *,
    at: str = "a",
    etag: str | None = None,
    token: str = ADMIN_TOKEN,
    by: str = "",
) -> HTTPConnection:
    """A connection on which a request for one service has been sent."""
    connection = HTTPConnection("127.0.0.1", peers.http[at], timeout=200)
    headers = {"Authorization": f"Bearer {token}"} | ({} if etag is None else {"If-Match": etag})
    body = None if keys is None else json.dumps({"keys": keys, "author": by})
    connection.request(method, f"{CONFIG}/services/{name}", body, headers)
    return connection


def call(*arguments: Any, **options: Any) -> tuple[int, Any]:
    """The status and the document that answer `send`."""
    with closing(send(*arguments, **options)) as connection:
        response = connection.getresponse()
        doc = json.load(response)
    etag = (doc.get("service") or doc).get("etag")
    assert response.headers["ETag"] == (etag and f'"{etag}"')
    return response.status, doc


def latest(peers: Cluster) -> int:
    """The revision in force."""
    return int(peers.get("a", f"{CONFIG}/revisions")["in_force"])


@contextmanager
def frozen_follower(peers: Cluster) -> Iterator[tuple[str, str]]:
    """Keeps a revision pending. Yields the leader and the other follower."""
    leader = wait_for(lambda: peers.get("a", "/api/v1/cluster")["leader"], 60, "a leader")
    frozen, other = (peer for peer in peers.names if peer != leader)
    peers.signal(frozen, signal.SIGSTOP)
    try:
        yield leader, other
    finally:
        peers.signal(frozen, signal.SIGCONT)


def test_a_dry_run_in_the_query_changes_nothing(peers: Cluster) -> None:
    status, doc = call(peers, "PUT", "tried?dry_run=true", {"heartbeat": "1d"})
    assert (status, doc["revision"], bool(doc["changes"])) == (200, None, True)
    assert call(peers, "GET", "tried")[0] == 404


def test_a_service_is_added_once(peers: Cluster) -> None:
    add = f"service add checkout {TARGET} --needs database"
    said = typed(peers, add)
    assert f"+ services.checkout   {TARGET}\nin force on a, b, c" in said
    assert ("overrides the local files" in said) == ("(revision 1," in said)
    assert peers.get("c", "/api/v1/services/checkout")["name"] == "checkout"
    assert "needs: [database]" in typed(peers, "service show checkout", at="c")
    assert "# ask Ann first" in typed(peers, "config show")
    assert "Nothing to change" in typed(peers, add, at="b")
    assert "already exists with different keys" in typed(peers, f"{add} --interval 1m", code=1)


def test_a_new_host_keeps_the_kind(peers: Cluster) -> None:
    first, second = refusing_address(), refusing_address().replace("127.0.0.1", "localhost")
    typed(peers, f"service add queue tcp://{first} --set enabled=false")
    assert f"-> tcp://{second}\n" in typed(peers, f"service change queue {second} --dry-run")
    assert f"-> {TARGET}\n" in typed(peers, f"service change queue {TARGET} --dry-run")
    typed(peers, "service change queue dns:localhost")
    assert "-> dns:a.localhost\n" in typed(peers, "service change queue a.localhost --dry-run")
    assert "has no service nothing" in typed(peers, f"service change nothing {second}", code=1)


def test_change_pause_resume_and_remove(peers: Cluster) -> None:
    typed(peers, f"service add cart {TARGET} --set labels.team=shop --set labels.v=1.10 --set title=a,b=c")
    before = latest(peers)
    typed(peers, "service change cart --set confirm.peers=[a,b] --unset labels.team", at="b")
    assert "was not applied" in typed(peers, "service remove cart --dry-run")
    assert "enabled (unset) -> false" in typed(peers, "service pause cart", at="c")
    keys = {"url": TARGET, "labels": {"v": "1.10"}, "title": "a,b=c", "confirm": {"peers": ["a", "b"]}}
    assert call(peers, "GET", "cart")[1]["keys"] == keys | {"enabled": "false"}
    assert "cart stays paused" in typed(peers, f"service add cart {TARGET} --replace")
    typed(peers, "service resume cart")
    assert call(peers, "GET", "cart")[1]["keys"] == {"url": TARGET}
    typed(peers, "service remove cart")
    assert "cart does not exist" in typed(peers, "service remove cart", at="b")
    assert "has no service cart" in typed(peers, "service pause cart", code=1)
    assert latest(peers) == before + 5


def test_if_match_is_about_this_service_and_its_secrets(peers: Cluster) -> None:
    keys = {"url": TARGET, "headers": {"X-Key": "hunter2"}}
    status, added = call(peers, "PUT", "login", keys)
    assert (status, "hunter2" in str(added)) == (201, False)
    for same in (keys, added["service"]["keys"]):
        assert call(peers, "PUT", "login", same, at="b")[1]["revision"] is None
    call(peers, "PUT", "unrelated", {"heartbeat": "1d"})
    etag, rotated = added["service"]["etag"], {"headers": {"X-Key": "hunter22"}}
    assert call(peers, "PATCH", "login", rotated, at="c", etag=f'W/"{etag}-gzip"')[1]["revision"]
    assert call(peers, "PATCH", "login", rotated, etag=etag)[1]["revision"] is None
    assert "has changed since" in typed(peers, f"service remove login --if-match {etag}", code=1)
    assert call(peers, "DELETE", "login", etag="")[0] == 412
    assert (
        "would be visible"
        in call(peers, "PATCH", "login", {"title": added["service"]["keys"]["headers"]["X-Key"]})[1]["detail"]
    )

    etag = call(peers, "GET", "login")[1]["etag"]
    with ThreadPoolExecutor() as pool:
        racing = pool.map(lambda at: call(peers, "PATCH", "login", {"title": at}, at=at, etag=etag)[0], "abc")
        assert sorted(racing) == [200, 412, 412]


def test_the_form_keeps_what_only_the_api_can_set(peers: Cluster) -> None:
    keys = {"url": TARGET, "confirm": {"peers": ["a", "b"]}}
    call(peers, "PUT", "wiki", keys)
    url = f"http://127.0.0.1:{peers.http['a']}/config/service?name=wiki"
    for form in (None, b"act=try", b"act=pause&title=Wiki"):
        request = urllib.request.Request(url, form, {"Authorization": f"Bearer {ADMIN_TOKEN}"})
        urllib.request.urlopen(request, timeout=90).close()  # noqa: S310 - it begins with http
    after = call(peers, "PATCH", "wiki", {})[1]  # waits for the revision of the form
    assert after["service"]["keys"] == keys | {"title": "Wiki", "enabled": "false"}


def test_what_is_refused_changes_nothing(peers: Cluster) -> None:
    call(peers, "PUT", "report", {"heartbeat": "1d", "needs": "database"})
    (peers.folder / "private").write_text("hunter2")
    before = latest(peers)
    for keys, status, reason in (
        ({"exec": ["/bin/true"]}, 409, "allow"),
        ({"url": TARGET, "title": "${file:private}"}, 409, "allow"),
        ({"url": TARGET, "title": "${TEAM}"}, 409, "b cannot run it"),
        ({"url": TARGET, "needs": ["databse"]}, 409, "did you mean"),
        ({}, 409, "nothing to probe"),
        ({"url": json.loads("[" * 20 + "]" * 20)}, 400, "nested"),
    ):
        found, doc = call(peers, "PUT", "refused", keys)
        assert (found, reason in doc["detail"]) == (status, True), doc
    assert call(peers, "DELETE", "database")[1]["error"] == "still needed"
    assert latest(peers) == before


def test_apply_refuses_to_undo_what_the_file_has_missed(peers: Cluster) -> None:
    file, text = peers.folder / "mine.yaml", peers.get("a", CONFIG, token=ADMIN_TOKEN)["text"]
    file.write_text(text.replace("services:\n", "services:\n  mine: {heartbeat: 1d}\n"))
    typed(peers, "apply mine.yaml --yes --no-overwrite --author jane")
    number = call(peers, "PUT", "theirs", {"heartbeat": "1d"}, at="b")[1]["revision"]["number"]
    file.write_text(text)
    plan = "- services.mine     {heartbeat: 1d}\n- services.theirs   {heartbeat: 1d}\n"
    plan += f"  ! undoes revision {number} by ops\n"
    assert plan in typed(peers, "apply mine.yaml --yes --author jane", code=1)
    for body in ({"text": text}, {"text": text, "base": number}):
        with pytest.raises(urllib.error.HTTPError) as refused:
            peers.act("a", f"{CONFIG}/revisions", body)
        with refused.value as answer:
            assert (answer.code, b"services.theirs undoes" in answer.read()) == (409, True)
    assert latest(peers) == number
    (peers.folder / "cöpy&#.yaml").write_text(
        peers.get("b", CONFIG, token=ADMIN_TOKEN)["text"] + "# A copy.\n"
    )
    assert "in force on" in typed(peers, "apply cöpy&#.yaml --yes --author jane")
    assert f"{plan}in force" in typed(peers, "apply mine.yaml --yes --overwrite --author jane")


def test_a_pipeline_that_has_taken_over_an_edit_may_change_it(peers: Cluster) -> None:
    def apply(text: str) -> None:
        number = peers.act("a", f"{CONFIG}/revisions?file=ci.yaml", {"text": text}, timeout_s=60)["number"]
        wait_for(lambda: peers.get("a", f"{CONFIG}/revisions")["running"] == number, 60, "the revision")

    def plan(text: str) -> Any:
        return peers.act("a", f"{CONFIG}/check?file=ci.yaml", {"text": text}, timeout_s=60)

    apply(without := peers.get("a", CONFIG, token=ADMIN_TOKEN)["text"])
    call(peers, "PUT", "adopted", {"heartbeat": "1d"})
    pulled = peers.get("a", CONFIG, token=ADMIN_TOKEN)["text"]
    assert ("--overwrite" in plan(without)["refusal"], plan(pulled)["has_new_edits"]) == (True, True)
    apply(pulled)
    assert (plan(without)["refusal"], plan(pulled)["has_new_edits"]) == ("", False)


@pytest.mark.full
def test_twenty_commands_at_once_all_succeed(peers: Cluster) -> None:
    def add(number: int) -> str:
        return typed(
            peers, f"service add job-{number} --set heartbeat=1d", at="abc"[number % 3], run=in_parallel
        )

    with ThreadPoolExecutor(20) as pool:
        said = "".join(pool.map(add, range(20)))
    assert len(re.findall(r"\(revision \d+,", said)) == 20
    assert len(re.findall(r"job-\d+:", typed(peers, "config show"))) == 20


def test_a_waiting_request_ends_with_its_token_or_its_client(peers: Cluster) -> None:
    text, token = peers.get("a", CONFIG, token=ADMIN_TOKEN)["text"], ADMIN_TOKEN[::-1]
    with_token = text.replace("  tokens:\n", f"  tokens:\n    ci: {{token: {token}, scope: admin}}\n")
    peers.act("a", f"{CONFIG}/revisions", {"text": with_token})
    call(peers, "DELETE", "late")  # returns after that revision
    assert call(peers, "DELETE", "late", token=token)[0] == 200
    with frozen_follower(peers) as (at, _):
        peers.act(at, f"{CONFIG}/revisions", {"text": text})
        first = send(peers, "PUT", "early", {"heartbeat": "1d"}, at=at)
        revoked = send(peers, "PUT", "late", {"heartbeat": "1d"}, at=at, token=token)
        with closing(send(peers, "PUT", "left", {"heartbeat": "1d"}, at=at)):
            assert call(peers, "GET", "late", at=at)[0] == 404
    with closing(revoked), closing(first):
        assert (first.getresponse().status, revoked.getresponse().status) == (201, 401)
    for name in ("late", "left"):
        assert call(peers, "DELETE", name, at=at)[1]["revision"] is None


def together(peers: Cluster, *requests: tuple[str, str, object]) -> list[tuple[int, Any]]:
    """The answers to requests that have waited at one peer, in this order. Each has an author of its own."""
    for peer in peers.names:
        call(peers, "DELETE", "nothing", at=peer)  # returns after any earlier revision
    text = peers.get("a", CONFIG, token=ADMIN_TOKEN)["text"]
    with ExitStack() as stack:
        with frozen_follower(peers) as awake:
            at = next(peer for peer in awake if peer != "b")
            peers.act(at, f"{CONFIG}/revisions", {"text": text})
            sent = []
            for number, request in enumerate(requests):
                sent.append(stack.enter_context(closing(send(peers, *request, at=at, by=f"user{number}"))))
                call(peers, "GET", "database", at=at)  # by its answer, the peer has read the request
        answers = [(response.status, json.load(response)) for response in (one.getresponse() for one in sent)]
    call(peers, "DELETE", "nothing")
    return answers


def test_changes_that_wait_together_share_a_revision_and_keep_their_authors(peers: Cluster) -> None:
    (peers.folder / "before.yaml").write_text(peers.get("a", CONFIG, token=ADMIN_TOKEN)["text"])
    adds = (("PUT", f"shared-{number}", {"heartbeat": "1d"}) for number in range(8))
    *answers, (_, needless) = together(peers, *adds, ("DELETE", "nothing", None))
    assert needless["revision"] is None
    revision = latest(peers)
    history, undo = typed(peers, "config history"), typed(peers, "config rollback --dry-run")
    plan = typed(peers, "apply before.yaml --dry-run --overwrite --author newcomer")
    with urllib.request.urlopen(f"http://127.0.0.1:{peers.http['a']}/config", timeout=60) as response:
        page = response.read().decode()
    for number, (status, doc) in enumerate(answers):
        name, by = f"shared-{number}", f"user{number} (ops)"
        assert (status, doc["changes"]) == (201, [f"+ services.{name}  {{heartbeat: 1d}}"])
        assert (doc["revision"]["number"], doc["revision"]["by"]) == (revision, by)
        assert any(by in line and name in line for line in history.splitlines())
        assert f"undoes the change of {name} by {by}" in undo
        assert f"{name}   {{heartbeat: 1d}}\n  ! undoes revision {revision} by {by}\n" in plan
        assert f"by {by}<" in page
        assert f"proposed by {by}: + services.{name}" in peers.log("a")


def test_a_bad_change_fails_none_of_those_that_wait_with_it(peers: Cluster) -> None:
    job = {"heartbeat": "1d"}
    cases = (
        ("PUT", "good", job, 201, "+ services.good"),
        ("PUT", "typo", job | {"gracee": "1h"}, 409, "gracee"),
        ("PUT", "variable", job | {"title": "${TEAM}"}, 409, "b cannot run it"),
        ("PUT", "child", job | {"needs": "good"}, 201, "+ services.child"),
        ("PUT", "dry?dry_run=true", job, 200, "+ services.dry"),
        ("PATCH", "absent", job, 404, "no service absent"),
        ("PATCH", "good", {"title": "One"}, 200, "(unset) -> One"),
        ("PATCH", "good", {"title": "Two"}, 200, "One -> Two"),
        ("DELETE", "good", None, 409, "child needs it"),
    )
    answers = together(peers, *(case[:3] for case in cases))
    for (*_, status, said), (found, doc) in zip(cases, answers, strict=True):
        assert (found, said in str(doc.get("detail") or doc["changes"])) == (status, True), doc
    assert answers[0][1]["revision"]["number"] == answers[3][1]["revision"]["number"]
    assert {call(peers, "GET", name)[0] for name in ("typo", "variable", "dry")} == {404}


def test_an_error_that_names_no_change_is_found_by_halves(peers: Cluster) -> None:
    call(peers, "PUT", "heir", {"heartbeat": "1d", "formerly": "taken"})
    answers = together(peers, *(("PUT", name, {"heartbeat": "1d"}) for name in ("free", "taken", "vacant")))
    assert [status for status, _ in answers] == [201, 409, 201]


def test_the_command_outlives_the_peer_that_took_it(peers: Cluster) -> None:
    with ThreadPoolExecutor() as pool:
        with frozen_follower(peers) as (other, dying):
            adding = pool.submit(
                typed, peers, "service add survivor --set heartbeat=1d", at=dying + other, run=in_parallel
            )
            wait_for(lambda: "survivor" in str(peers.get(other, f"{CONFIG}/revisions")), 60, "the proposal")
            peers.kill(dying)
        peers.start(dying)
        adding.result()
    peers.wait_ready(timeout_s=60)
    revisions = peers.get(other, f"{CONFIG}/revisions")["revisions"]
    assert [one["stage"] for one in revisions if "survivor" in one["summary"]].count("applied") == 1


@pytest.mark.full
def test_a_differing_file_is_not_spread_and_a_minority_refuses(tmp_path: Path) -> None:
    made = Cluster(tmp_path, services="job: {heartbeat: 1d}", notify=f"hook: json://{refusing_address()}/")
    made.file("c").write_text(made.file("c").read_text().replace("job:", "outdated:"))
    try:
        made.start()
        wait_for(lambda: all(made.is_true(peer, "/quorum") for peer in "abc"), 60, "a majority")
        wait_for(
            lambda: call(made, "DELETE", "new", at="c")[1].get("error") == "file differs", 60, "c refuses"
        )
        typed(made, "service add new --set heartbeat=1d", at="ca")
        assert call(made, "GET", "job")[0] == 200
        made.kill("b", "c")
        wait_for(lambda: not made.is_true("a", "/quorum"), 60, "no majority")
        assert call(made, "DELETE", "new")[1]["error"] == "no majority"
        assert re.search("not applied: .* no majority", typed(made, "service remove new --wait 1s", code=1))
    finally:
        made.kill()
