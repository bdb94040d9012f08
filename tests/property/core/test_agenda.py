"""Random hours of a cluster with every alerting feature, in which each pass is compared with a full one.

Commands get lost, clocks jump, and most passes follow nothing but the passing of time. Each batch is also
compared with its commands applied one by one.
"""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace
from support.core.builders import PEERS, WALL, Book, service, settings
from support.core.checked_passes import CheckedAgenda, CheckedObserver, agenda_pass

from watchtower.core import agenda
from watchtower.core import commands as c
from watchtower.core.alerting import queue
from watchtower.core.alerting.context import Context
from watchtower.core.decide import decide
from watchtower.core.ledger import state_machine
from watchtower.core.ledger.batches import rounds
from watchtower.core.model import (
    Acknowledgement,
    Instant,
    Matcher,
    Opinion,
    Outcome,
    Severity,
    Signal,
    Silence,
    SilenceKind,
    Stage,
    Vote,
)
from watchtower.core.records.oncall import Rotation, Swap
from watchtower.core.records.prometheus import Alert
from watchtower.core.records.revisions import base_of
from watchtower.core.rules.priority import SHARE
from watchtower.core.schema.hours import Hours
from watchtower.core.schema.parts import Need
from watchtower.core.schema.routes import Inhibition, Route
from watchtower.core.settings import Alerting, EscalationStep, Settings, Window
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts.other_configs import after_reload
from watchtower.core.view import View, listen
from watchtower.probes.kinds.tcp import TcpTarget

PROBED = ("db", "api", "shop", "blog", "wiki", "mail")
MINUTE = int(WALL % 86_400 // 60)


def named(*names: str) -> tuple[Matcher, ...]:
    """Matchers for these subjects."""
    return (Matcher(label="service", patterns=names),)


def configuration(random: Random) -> Settings:
    """Dependencies, hours, a rotation, escalation, groups, inhibition and maintenance, with short times."""
    chat = random.choice(("chat", "chat", "room"))
    services = [
        service("shop", needs=(Need(names=("api",)),)),
        service("api", needs=(Need(names=("db",)), Need(names=("job",)))),
        service("db", severity=random.choice((Severity.CRITICAL, Severity.CRITICAL, Severity.WARNING))),
        service("job", HeartbeatTarget(period_s=120.0, grace_s=30.0)),
        service("blog", severity=Severity.WARNING),
        service("mail"),
        service("wiki", severity=Severity.INFO),
    ]
    hours = Hours(days=frozenset(range(7)), from_minute=MINUTE + 3, until_minute=MINUTE + 9, timezone="UTC")
    grouping = random.choice(({}, {"group_by": (), "group_wait_s": 5.0, "group_interval_s": 20.0}))
    made = settings(
        *services[: random.choice((6, 7, 7))],
        channels={chat: random.choice(("", "ann", "duty")), "ann": "", "bob": "", "pager": ""},
        alerting=Alerting(suppress_s=90.0, repeat_s=100.0),
        routes=(
            Route(match=named("blog"), notify=("bob",), active=(hours,)),
            Route(match=named("shop", "mail", "alert/*"), notify=("ladder",), **grouping),
        ),
        inhibitions=(Inhibition(source=named("mail", "alert/x/*"), target=named("wiki", "db", "alert/*")),)
        * random.randrange(2),
        escalations={
            "ladder": (
                EscalationStep(after_s=0.0, notify=(chat,)),
                EscalationStep(after_s=20.0, notify=("duty",)),
                EscalationStep(after_s=70.0, notify=("pager",)),
            )
        },
        rotations={"duty": Rotation(people=("ann", "bob"), weekday=None, minute=MINUTE + 6, timezone="UTC")},
        maintenance=(Window(match=named("db"), start_wall=WALL + 400, end_wall=WALL + 470),),
    )
    return replace(
        made, channels=made.channels | {"pager": replace(made.channels["pager"], schema="pagerduty")}
    )


class Walk:
    """The alerter `a`, and all that happens around it."""

    def __init__(self, seed: int) -> None:
        self.random, self.book = Random(seed), Book()  # noqa: S311 - repeated by its seed
        self.settings, self.now = configuration(self.random), Instant(wall=WALL, boot=1.0)
        self.view = View(me="a", started_boot=1.0)
        self.observer, self.agenda = CheckedObserver(), CheckedAgenda()
        self.silent: list[str] = []
        self.other_file: list[str] = []
        self.broken: list[str] = []
        self.proposed: set[type] = set()

    def run(self, steps: int) -> None:
        """Time passes, the peers report, something may happen, and the alerter decides."""
        random = self.random
        events = (
            *[self.vote] * 5,
            self.post,
            self.ping,
            self.silence,
            self.acknowledge,
            self.swap,
            self.fault,
            self.revise,
        )
        for _ in range(steps):
            passed_s = random.choice((0.25, 0.25, 1.0, 3.0, 7.0))
            self.now = Instant(wall=self.now.wall + passed_s, boot=self.now.boot + passed_s)
            for peer in PEERS:
                if peer == "a" or random.random() < 0.9:
                    self.report(peer, {})
            if random.random() < 0.2:
                random.choice(events)()
            self.send()
            self.decide(loss=0.1)

    def decide(self, loss: float) -> None:
        book, state = self.book, self.book.state
        view = listen(self.view, state, self.now)
        self.view = replace(view, held_verdicts=self.observer.observe(state, self.settings, view, self.now))
        if loss and state.entries % 41 == 0:  # the lease has run out in the middle of a pass
            self.agenda.update(Context(state, self.settings, self.view, self.now))
        commands = agenda_pass(self.agenda, state, self.settings, self.view, self.now)
        kept = [one for one in commands if self.random.random() >= loss]
        for entry in (one for some in rounds(kept) for one in some):
            self.proposed.add(type(entry))
            singly = book.state
            for one in entry.commands if isinstance(entry, c.Batch) else (entry,):
                self.proposed.add(type(one))
                singly, _ = state_machine.apply(singly, book.entry("a", one))
            book.do("a", entry)
            assert book.state == replace(singly, entries=book.state.entries)

    def report(self, peer: str, votes: dict[str, Vote | None]) -> None:
        """A report, unless the peer is silent."""
        if peer in self.silent:
            return
        if not self.book.state.row(peer).boot_id:
            self.book.join(peer)
        row, number = self.book.state.row(peer), base_of(self.book.state.revisions)
        file = "other" if peer in self.other_file else self.settings.config_hash
        if row.config_hash and row.revision != number and self.random.random() < 0.6:  # it switches later
            file, number = row.config_hash, row.revision or 0
        self.book.report(peer, row.votes | votes, at_wall=self.now.wall, config_hash=file, revision=number)

    def vote(self) -> None:
        """Some peers change their votes on some services."""
        random = self.random
        opinion = random.choice((Opinion.DOWN, Opinion.DOWN, *Opinion, None, None))
        vote = opinion and Vote(opinion=opinion, since_wall=self.now.wall, suspect=random.random() < 0.2)
        names = random.sample(PROBED, random.choice((1, 1, 2, 6)))
        for peer in random.sample(PEERS, random.choice((1, 2, 3, 3))):
            self.report(peer, dict.fromkeys(names, vote))

    def post(self) -> None:
        """Prometheus sends or ends an alert."""
        name, wall = self.random.choice("xy"), self.now.wall
        ends_wall = wall + self.random.choice((0, 5, 60, 240))
        alert = Alert(labels={"alertname": name}, starts_wall=wall, ends_wall=ends_wall, received_wall=wall)
        self.book.do("a", c.PutAlerts(alerts={f"alert/{name}/0": alert}))

    def ping(self) -> None:
        """The job pings."""
        self.book.do(
            "a", c.Ping(service="job", at_wall=self.now.wall, signal=self.random.choice(list(Signal)))
        )

    def silence(self) -> None:
        """A silence or maintenance, now or soon."""
        random, kind = self.random, self.random.choice(list(SilenceKind))
        wall = self.now.wall + random.choice((0, 20))
        times = {"starts_wall": wall, "ends_wall": wall + random.choice((5, 60)), "created_wall": wall}
        matchers = named(random.choice((*PROBED, "*")))
        silence = Silence(id=kind, kind=kind, matchers=matchers, author="", reason="", **times)
        self.book.do("a", c.SetSilence(silence=silence))

    def acknowledge(self) -> None:
        """An acknowledgement is given or withdrawn."""
        number, wall = self.book.state.service(self.random.choice(PROBED)).incident, self.now.wall
        ack = self.random.choice((Acknowledgement(by="ops", note="", at_wall=wall), None))
        self.book.do("a", c.Acknowledge(incident=number, ack=ack, by="ops", at_wall=wall))

    def swap(self) -> None:
        """Somebody is soon on call out of turn."""
        wall, person = self.now.wall, self.random.choice(("ann", "bob"))
        swap = Swap(id=str(wall), rotation="duty", person=person, starts_wall=wall + 10, ends_wall=wall + 90)
        self.book.do("a", c.AddSwap(swap=swap, at_wall=wall))

    def fault(self) -> None:
        """Change which peers and channels fail. Sometimes also set the clock or reload the file."""
        random = self.random
        self.silent = random.sample("bc", random.choice((0, 0, 0, 1, 2)))
        self.other_file = random.sample("bc", random.choice((0, 0, 0, 1)))
        self.broken = random.sample(list(self.settings.channels), random.randrange(4))
        self.now = replace(self.now, wall=self.now.wall + random.choice((0, 0, 0, 0, -100, 100)))
        if random.random() < 0.3:
            self.settings = configuration(random)

    def revise(self) -> None:
        """A revision changes one service, and may add or remove another."""
        random, old = self.random, self.settings
        change = random.choice(
            (
                {"severity": random.choice(list(Severity))},
                {"target": TcpTarget(host="192.0.2.1", port=random.randrange(1, 9))},
                {"needs": (Need(names=("job",)),) * random.randrange(2)},
                {"alert": random.choice((None, (), ("ladder",)))},
                {"interval_s": random.choice((5.0, 120.0))},
                {"voters": tuple(sorted(random.sample(PEERS, 2))), "is_pinned": True},
            )
        )
        name = random.choice([one for one in PROBED if one in old.services])
        services = old.services | {name: replace(old.services[name], **change)}
        if random.random() < 0.3 and not services.pop("wiki", None):
            services["wiki"] = service("wiki")
        self.book.revise(self.now.wall)
        self.settings = replace(old, services=services, config_hash=f"r{base_of(self.book.state.revisions)}")
        view = replace(self.view, kinds_before={name: one.kind for name, one in old.services.items()})
        self.view = after_reload(view, self.book.state, old, self.settings, self.now)

    def send(self) -> None:
        """The next message of each channel may be claimed or settled."""
        book, random = self.book, self.random
        for item in {one.channel: one for one in queue.sendable(book.state, self.settings)[::-1]}.values():
            if random.random() < 0.4 or item.id not in book.state.notifications:
                continue
            if item.stage is Stage.CLAIMED and item.session == book.state.row(item.owner).session:
                outcomes = (*[Outcome.NOT_SENT] * 10, *Outcome)
                outcome = random.choice(outcomes) if item.channel in self.broken else Outcome.ACCEPTED
                book.settle(item, outcome, item.owner, at_wall=self.now.wall)
            else:
                book.claim(item, item.sender, policy_rev=book.state.policy_rev)


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, *(pytest.param(seed, marks=pytest.mark.full) for seed in (4, 8, 12))])
def test_each_pass_equals_the_full_one(first: int) -> None:
    """Statuses, commands and their order are equal, so no reminder or escalation is even one pass late."""
    proposed: set[type] = set()
    for seed in range(first, first + 4):
        walk = Walk(seed)
        walk.run(400)
        proposed |= walk.proposed
    assert proposed >= {c.Open, c.Shift, c.Close, c.Mute, c.Enqueue, c.Drop, c.Coalesce, c.Flush, c.Batch}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_an_agenda_that_is_behind_forgets_nothing(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """With room for one subject of each queue, enough passes leave nothing for a full one."""
    for limit in ("URGENT_MAX", "ENDED_MAX", "CHANGED_MAX", "REST_MAX"):
        monkeypatch.setattr(agenda, limit, 1)
    walk = Walk(seed)
    for _ in range(5):
        walk.run(50)
        for _ in range(SHARE**2 + 20):  # the least severe of three gets one turn in SHARE**2
            walk.decide(loss=0.0)
        assert decide(walk.book.state, walk.settings, walk.view, walk.now) == ()
