"""Faults for a running cluster, one function each. Each records what it does and when.

A fault begins at a random moment, or between the sending and the settling of a message. `Rig.heal` restarts
and reconnects the peers afterwards. These functions assert only the direct effects of the fault; judging.py
checks the messages that users receive.
"""

from __future__ import annotations

import signal
from collections.abc import Callable
from functools import partial

from support.cluster.judging import EVERYBODY
from support.cluster.networks import SlowLink
from support.cluster.processes import wait_for
from support.cluster.rig import POLL_S, Rig

Break = Callable[[Rig], None]

NOTICED_S = 20.0
IN_FLIGHT_S = 45.0
"""Sending a mail may take 31 s, so other peers wait that long before they take over from a dead sender."""
PEER_NOTIFIED_S = 25.0


def kill_alerter(rig: Rig) -> None:
    """Kill -9 the alerter at a random moment; it is back after some seconds."""
    rig.wait_well()
    rig.elapse(0.5, (0.0, 3.0))
    _kill(rig, "kill -9 of the alerter", rig.cluster.alerter())


def kill_sender(rig: Rig) -> None:
    """Kill -9 whoever sent a message, between its arrival and the answer."""
    rig.wait_well()
    sender = rig.wait_for_message()
    _kill(rig, "kill -9 while sending", sender or rig.cluster.alerter(), is_long=rig.is_long)


def kill_any(rig: Rig) -> None:
    """Kill -9 any peer at a random moment."""
    rig.wait_well()
    rig.elapse(0.5, (0.0, 3.0))
    _kill(rig, "kill -9 of any peer", rig.rng.choice(tuple(rig.cluster.processes)))


def _kill(rig: Rig, kind: str, victim: str, *, is_long: bool = True) -> None:
    """Kill the victim, and check that its messages in flight are delivered in time, before the next fault.

    It stays dead for a few seconds or, unless `is_long`, until users have been notified of its death.
    """
    with rig.broken(kind, victim):
        rig.cluster.kill(victim)
        rig.outages.begin_one()
        in_flight = rig.held_by(victim)
        if is_long:
            rig.elapse(3.0, (3.0, 8.0))
        else:
            wait_for(
                lambda: rig.has_alert_for(victim),
                PEER_NOTIFIED_S,
                f"the death of peer {victim} is notified",
                POLL_S,
            )
        rig.heal()
        wait_for(
            lambda: not in_flight & rig.held_by(victim), IN_FLIGHT_S, "what was in flight at the kill", 0.25
        )


def kill_all(rig: Rig) -> None:
    """Kill -9 all peers at once while messages are in flight."""
    rig.wait_for_message()
    with rig.broken("kill -9 of all at once", EVERYBODY):
        rig.cluster.kill()
        rig.cluster.start()
        rig.heal()


def lose_majority(rig: Rig) -> None:
    """A majority, the alerter among it, is gone for a while and comes back."""
    count = len(rig.cluster.processes)
    gone = _some(rig, count // 2 + 1)
    with rig.broken("majority lost and regained", EVERYBODY):
        rig.cluster.kill(*gone)
        rig.elapse(6.0, (6.0, 10.0))
        rig.heal()


def kill_minority(rig: Rig) -> None:
    """Kill the largest possible minority, including the alerter."""
    gone = _some(rig, (len(rig.cluster.processes) - 1) // 2)
    with rig.broken("kill -9 of a minority at once", *gone):
        rig.cluster.kill(*gone)
        for victim in gone:
            wait_for(
                partial(rig.has_alert_for, victim), PEER_NOTIFIED_S, f"the death of peer {victim}", POLL_S
            )
        rig.heal()


def _some(rig: Rig, count: int) -> tuple[str, ...]:
    """This many peers, the alerter first."""
    alerter = rig.cluster.alerter()
    others = list(rig.others(alerter))
    rig.rng.shuffle(others)
    return (alerter, *others[: count - 1])


def stop_alerter(rig: Rig) -> None:
    """SIGSTOP the alerter for 1 to 20 s at a random moment."""
    rig.elapse(0.5, (0.0, 3.0))
    _stop(rig, "SIGSTOP of the alerter", rig.cluster.alerter())


def stop_sender(rig: Rig) -> None:
    """SIGSTOP whoever sent a message, between its arrival and the answer, for 1 to 20 s."""
    sender = rig.wait_for_message()
    _stop(rig, "SIGSTOP while sending", sender or rig.cluster.alerter())


def _stop(rig: Rig, kind: str, victim: str) -> None:
    with rig.broken(kind, victim):
        rig.cluster.signal(victim, signal.SIGSTOP)
        rig.elapse(6.0, (1.0, 20.0))
        rig.cluster.signal(victim, signal.SIGCONT)


def cut_off_with_backlog(rig: Rig) -> None:
    """Isolate the alerter while messages wait for a failing channel, then repair the channel."""
    rig.hook.set_mode("500")
    rig.elapse(4.0)
    alerter = rig.cluster.alerter()
    with rig.broken("cut off, with a backlog", alerter):
        rig.networks.isolate(alerter)
        rig.hook.set_mode("late")
        rig.elapse(8.0, (8.0, 14.0))
        rig.networks.repair()


def cut_off_sender(rig: Rig) -> None:
    """Whoever sent a message is cut off before it can settle it."""
    sender = rig.wait_for_message() or rig.cluster.alerter()
    with rig.broken("cut off while sending", sender):
        rig.networks.isolate(sender)
        rig.elapse(6.0, (6.0, 20.0))
        rig.networks.repair()


def mute(rig: Rig) -> None:
    """The alerter receives everything, and nothing that it sends arrives."""
    alerter = rig.cluster.alerter()
    with rig.broken("cut off one way: mute", alerter):
        for other in rig.others(alerter):
            rig.networks.cut(alerter, other)
        rig.elapse(6.0, (6.0, 12.0))
        rig.networks.repair()


def deafen(rig: Rig) -> None:
    """What the alerter sends arrives, and it receives nothing."""
    alerter = rig.cluster.alerter()
    with rig.broken("cut off one way: deaf", alerter):
        for other in rig.others(alerter):
            rig.networks.cut(other, alerter)
        rig.elapse(6.0, (6.0, 12.0))
        rig.networks.repair()


def cut_pair(rig: Rig) -> None:
    """Cut the link between the alerter and one other peer, in one direction or both."""
    alerter = rig.cluster.alerter()
    other = rig.rng.choice(rig.others(alerter))
    with rig.broken("one link cut", alerter, other):
        directions = ((alerter, other), (other, alerter))
        for sender, receiver in rig.rng.choice((directions[:1], directions[1:], directions)):
            rig.networks.cut(sender, receiver)
        rig.elapse(5.0, (6.0, 12.0))
        rig.networks.repair()


def cut_sites(rig: Rig) -> None:
    """Cut the links between the alerter's site and the other site. Peers of a site share a name prefix.

    A peer in neither site, such as a witness, still reaches both.
    """
    alerter = rig.cluster.alerter()
    names = [name for name in rig.cluster.names if not name.startswith("w")]
    near = [name for name in names if name[0] == alerter[0]]
    far = [name for name in names if name not in near]
    with rig.broken("two sites cut apart", *names):
        for one in near:
            for other in far:
                rig.networks.cut(one, other)
                rig.networks.cut(other, one)
        rig.elapse(6.0, (6.0, 12.0))
        rig.networks.repair()


def slow_link(rig: Rig) -> None:
    """Every packet between the alerter and another takes 0.2 s more, give or take 0.1 s."""
    alerter = rig.cluster.alerter()
    other = rig.rng.choice(rig.others(alerter))
    with rig.broken("slow link", alerter, other), SlowLink(rig.networks, alerter, other, 0.2, 0.1):
        rig.elapse(6.0, (8.0, 12.0))


def fill_disk(rig: Rig) -> None:
    """Fill the alerter's disk. It must report that, step down, and recover when space is freed."""
    alerter = rig.cluster.alerter()

    def is_reported() -> bool:
        # The peer may free some space and recover between the two requests, so they are repeated together.
        is_ready = rig.cluster.is_true(alerter, "/readyz")
        return not is_ready and "space" in rig.cluster.get(alerter, "/api/v1/cluster")["trouble"]

    with rig.broken("full disk", alerter):
        _wait_while_full(rig, alerter, is_reported, "it is reported")
        _wait_while_full(rig, alerter, lambda: rig.cluster.alerter() != alerter, "another alerter")
        rig.elapse(3.0)
        rig.disks[alerter].free()
        rig.cluster.wait_ready(alerter)


def _wait_while_full(rig: Rig, full: str, condition: Callable[[], bool], what: str) -> None:
    """Wait until `condition` is true, while the disk of peer `full` stays full.

    Space that the peer frees is filled again. It deletes a snapshot that did not fit and empties the log of
    an unwritable history, which would make room for many seconds of journal.
    """

    def filled() -> bool:
        rig.disks[full].fill()
        return condition()

    wait_for(filled, NOTICED_S, f"the disk of {full} is full: {what}")


def wipe_disk(rig: Rig) -> None:
    """A peer comes back with an empty disk."""
    victim = rig.rng.choice((rig.cluster.alerter(), *rig.cluster.processes))
    with rig.broken("wiped disk", victim):
        rig.cluster.kill(victim)
        rig.disks[victim].wipe()
        rig.elapse(0.5, (0.5, 3.0))
        rig.heal()


def step_clock(rig: Rig) -> None:
    """Shift the alerter's wall clock by an hour. It must keep using the time of the other peers."""
    alerter = rig.cluster.alerter()
    with rig.broken("wall clock +-1 h", alerter):
        rig.cluster.inject(alerter, f"clock {rig.rng.choice((3600, -3600))}")
        rig.elapse(20.0)
        assert rig.cluster.alerter() == alerter, "it gave up the lease for a clock that nobody follows"
        rig.cluster.inject(alerter, "clock 0")


def block_loops(rig: Rig) -> None:
    """Block each peer's event loop in turn for 2 s. The leader must not change."""
    before = rig.term()
    with rig.broken("app loop blocked for 2 s", *rig.cluster.processes):
        for peer in tuple(rig.cluster.processes):
            rig.cluster.inject(peer, "block 2")
            rig.elapse(2.2)
        assert rig.term() == before, "a Raft leader changed because app loops stood still for 2 s"


def restart_in_turn(rig: Rig) -> None:
    """Restart each peer gracefully. The first one is drained beforehand."""
    rig.wait_well()
    for number, peer in enumerate(tuple(rig.cluster.processes)):
        with rig.broken("planned stop", peer):
            if number == 0:
                rig.cluster.act(peer, "/-/drain?for=60s")
                wait_for(lambda name=peer: not rig.cluster.is_true(name, "/readyz"), 5, "it says so")  # type: ignore[misc] # the default binds the name
            rig.outages.begin_one()
            codes = rig.cluster.stop(peer)
            assert codes[peer] == 0, f"peer {peer} ended with code {codes[peer]}"
            rig.cluster.start(peer)
            rig.cluster.wait_ready()
            # The restarted peer needs two failed probes to vote again. Until then a majority needs both
            # others.
            rig.elapse(4.0)


SHORT: tuple[Break, ...] = (
    restart_in_turn, kill_sender, kill_alerter, stop_sender, cut_off_with_backlog, mute, cut_pair,
    slow_link, fill_disk, wipe_disk, step_clock, lose_majority, kill_all, block_loops,
)  # fmt: skip
"""One of each, in this order."""


def long_plan(rig: Rig) -> list[Break]:
    """50 kills, 50 stops, 20 cuts and five of everything else, in a random order."""
    plan: list[Break] = [
        *[kill_alerter] * 25, *[kill_sender] * 15, *[kill_any] * 10,
        *[stop_alerter] * 30, *[stop_sender] * 20,
        *[cut_off_with_backlog] * 5, *[cut_off_sender] * 5, *[mute] * 3, *[deafen] * 3, *[cut_pair] * 4,
        *[slow_link, fill_disk, wipe_disk, step_clock, lose_majority, kill_all, restart_in_turn] * 5,
        *[block_loops] * 3,
    ]  # fmt: skip
    rig.rng.shuffle(plan)
    return plan
