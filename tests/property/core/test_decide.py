"""`decide` as a reconciliation loop: its passes converge from any state that the log can produce.

Applied commands are not proposed again at the same instant, no command is refused forever, and every entry
fits into the log.
"""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.core.builders import Book, instant, peer_services, service, settings, view
from support.core.strategies import Deed, deeds, entry_of

from watchtower.core import commands as c
from watchtower.core.commands import Command
from watchtower.core.decide import COMMANDS_MAX, decide
from watchtower.core.ledger import state_machine
from watchtower.core.model import NoticeKind, State
from watchtower.core.rules.matching import read_text
from watchtower.core.settings import Window
from watchtower.core.verdicts import evaluate
from watchtower.core.view import View

START = Book().state
CONFIG = settings(
    service("web", alert=("chat", "mail")),
    service("api"),
    *peer_services(),
    channels={"chat": "sms", "mail": "", "sms": ""},
    maintenance=(Window(match=read_text("service=api"), cron="*/10 * * * *", for_s=300.0, reason="disks"),),
)
plans = st.lists(deeds, max_size=50) | st.lists(deeds, min_size=30, max_size=80)
BOOT = 1000.0
ROUNDS_MAX = 6


def lived(plan: list[Deed]) -> Book:
    """A cluster after `plan`, in which a is a live alerter under the config in force."""
    book = Book()
    book.state = START
    for deed in plan:
        book.state, _ = state_machine.apply(book.state, entry_of(book.state, deed))
    if not book.state.row("a").boot_id:
        book.join("a")
    book.report("a", config_hash="h1")
    book.lease("a")
    lease, config = book.state.lease, book.state.config
    if config.hash != "h1":
        activate = c.Activate(epoch=lease.epoch, gen=config.gen, config_hash="h1", at_wall=0)
        book.must("a", activate)
    return book


def passed(book: Book, peer_view: View) -> tuple[tuple[Command, ...], View]:
    """One pass at BOOT, keeping the held statuses."""
    held_verdicts = evaluate.observe(book.state, CONFIG, peer_view, instant(BOOT))
    peer_view = replace(peer_view, held_verdicts=held_verdicts)
    return decide(book.state, CONFIG, peer_view, instant(BOOT)), peer_view


heard_sets = st.sets(st.sampled_from(("b", "c"))).map(lambda some: ("a", *sorted(some)))


@given(plans, heard_sets)
def test_passes_converge(plan: list[Deed], reporting: tuple[str, ...]) -> None:
    book = lived(plan)
    early = view(boot=BOOT - 10, reporting=reporting)
    held_verdicts = evaluate.observe(book.state, CONFIG, early, instant(BOOT - 10))
    peer_view = view(boot=BOOT, reporting=reporting, held_verdicts=held_verdicts)
    done: list[Command] = []
    for _ in range(ROUNDS_MAX):
        commands, peer_view = passed(book, peer_view)
        assert len(commands) <= COMMANDS_MAX
        assert not [command for command in commands if command in done]
        if not commands:
            return
        for command in commands:
            c.encode(book.entry("a", command))
            if book.do("a", command).ok:
                done.append(command)
    raise AssertionError([type(command).__name__ for command in passed(book, peer_view)[0]])


@given(plans, heard_sets)
def test_a_pass_is_deterministic(plan: list[Deed], reporting: tuple[str, ...]) -> None:
    """Equal facts give equal commands, also when the rows of the ledger are in another order."""
    book = lived(plan)
    peer_view = view(boot=BOOT, reporting=reporting)
    turned = State(
        **{name: getattr(book.state, name) for name in book.state.__struct_fields__}
        | {"notifications": dict(sorted(book.state.notifications.items()))}
    )
    first, _ = passed(book, peer_view)
    book.state = turned
    again, _ = passed(book, peer_view)
    assert sorted(map(repr, first)) == sorted(map(repr, again))


@given(plans)
def test_after_convergence_every_notification_has_a_live_sender(plan: list[Deed]) -> None:
    book = lived(plan)
    peer_view = view(boot=BOOT, reporting=("a",))
    for _ in range(ROUNDS_MAX):
        commands, peer_view = passed(book, peer_view)
        for command in commands:
            book.do("a", command)
    in_force = book.state.config.hash == CONFIG.config_hash
    items = book.state.notifications.values()
    # A test message stays with its peer, because it must show that this peer can send.
    waiting = [one for one in items if not one.stage.finished and one.kind is not NoticeKind.TEST]
    assert not in_force or all(item.sender == "a" for item in waiting)
