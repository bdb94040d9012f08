"""A walk of the real `apply` and `decide` on three peers, without time: the invariants of the ledger.

Proposals are delayed, lost or duplicated, and their answers are never trusted. A crash loses all volatile
state. A claim may expire at any instant, and a rival waits until it has. The text of a vote says which
process cast it, and its number. The sender is a model: `switches` turns its rules off, and `storms` on.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Final
from unittest.mock import patch

from msgspec import Struct
from msgspec.structs import replace
from support.core.builders import NEVER_FLAPS, WALL, instant, service, settings, unchanged, view
from support.walks.driver import PEERS, Inbox, Log, Walk

from watchtower.core import commands as c
from watchtower.core.alerting import digests, muting
from watchtower.core.commands import Command, Entry
from watchtower.core.decide import decide
from watchtower.core.ledger import outbox, state_machine
from watchtower.core.model import (
    Acknowledgement,
    Arrival,
    Matcher,
    NoticeKind,
    Notification,
    Opinion,
    Outcome,
    Silence,
    SilenceKind,
    Stage,
    State,
    Vote,
)
from watchtower.core.settings import Alerting
from watchtower.core.verdicts import evaluate

SERVICES: Final = ("web", "api", "db")
"""All fail and recover together, so that there is something to notify by one digest."""
SERVICE: Final = SERVICES[0]

CONFIGS: Final = {
    (peer, config): settings(
        *map(service, SERVICES), me=peer, config_hash=config, alerting=Alerting(flap=NEVER_FLAPS)
    )
    for peer in PEERS
    for config in ("h1", "h2")
}
BOOT: Final = 1000.0
ALWAYS_YOUNG_WALL: Final = WALL + 1e9
"""Votes never get old enough to make a status partial: the walk knows up and down only.

Nor does anything flap, because without time it could not settle.
"""
FLIGHT_MAX: Final = 3
HEALING_SWEEPS: Final = 60
FAULTS: Final = {
    "crash": 4, "lose": 4, "double": 4, "lease": 12, "gone": 3, "reload": 2, "flip": 14, "expire": 6,
    "fault": 6, "silence": 6, "unsilence": 4, "ack": 4,
}  # fmt: skip
STORMY = {**FAULTS, "flip": 12, "double": 30, "expire": 30, "fault": 20, "lease": 15, "crash": 2}
"""Few crashes, but many duplicate entries, expired claims and lost responses."""
SILENCING = {
    **STORMY, "flip": 30, "fault": 60, "expire": 60, "silence": 10, "unsilence": 10, "lease": 6, "crash": 1,
}  # fmt: skip
"""Frequent changes of silences and acknowledgements while responses are lost."""
BAD_CHANNEL = {**dict.fromkeys(FAULTS, 0), "flip": 80, "fault": 200, "expire": 100, "lease": 2}
"""Only outages, recoveries and an unreliable channel."""
CALM = {**dict.fromkeys(FAULTS, 0), "flip": 20, "lease": 3}
LONG_S: Final = 1e6
SILENCES_END: Final = 0.7
"""The share of walks in which all silences end at the healing."""
FAULTY_STEPS: Final = 0.07


class Right(Struct, kw_only=True):
    """A proposed claim. The process may send while it is unexpired and is the applied claim."""

    claim_id: str
    attempt: int
    is_valid: bool = True
    has_sent: bool = False


class Peer(Struct, kw_only=True):
    """One peer: its place in the log, and what it loses when it crashes."""

    name: str
    at: int = 0
    boot: int = 1
    is_up: bool = True
    opinion: Opinion = Opinion.UP
    turns: int = 0
    config: str = "h1"
    claims: int = 0
    rights: dict[str, Right] = {}
    results: list[c.Settle] = []

    @property
    def boot_id(self) -> str:
        """The id of this process."""
        return f"{self.name}{self.boot}"


class ProtocolWalk(Walk):
    """The log, the peers, what is in flight, and what the channel has received."""

    def __init__(self, seed: int, faults: Mapping[str, int] = FAULTS, switches: Collection[str] = ()) -> None:
        super().__init__(seed)
        self.left = dict(faults)
        # In half of the walks, any backlog on a busy channel counts as a storm. In the others, none does.
        self.waiting_max = 0 if "storms" in switches else seed % 2 * 3
        self.switches = frozenset(switches)
        self.log = Log(State())
        self.peers = {name: Peer(name=name) for name in PEERS}
        self.flight: list[Entry] = []
        self.told: set[str] = set()
        self.claimed_at: dict[str, int] = {}
        self.inbox = Inbox(self.log)
        self.append(self.entry("a", c.Found(cluster="test", members=PEERS, at_wall=WALL)))
        faults_left = self.left
        self.heal()
        self.left = faults_left

    def state(self, peer: Peer) -> State:
        """The state as `peer` has applied it."""
        return self.log.states[peer.at]

    def session(self, peer: Peer) -> int:
        """The session of this process, by what the peer has applied; 0 before its join."""
        row = self.state(peer).row(peer.name)
        return row.session if row.boot_id == peer.boot_id else 0

    def entry(self, name: str, command: Command) -> Entry:
        """The command as this process of the peer proposes it."""
        peer = self.peers[name]
        return Entry(v=1, by=name, boot=peer.boot_id, seq=0, session=self.session(peer), command=command)

    def spend(self, fault: str) -> bool:
        """True when one more fault of this kind is allowed; it is then used up."""
        if self.left[fault] <= 0:
            return False
        self.left[fault] -= 1
        return True

    # ---- walking

    def run(self) -> None:
        """Take random steps with faults, then heal."""
        acts = (
            *(self.act_append,) * 4, *(self.act_apply,) * 8, self.act_join, *(self.act_report,) * 2,
            *(self.act_decide,) * 3, *(self.act_claim,) * 3, *(self.act_send,) * 3, *(self.act_settle,) * 3,
        )  # fmt: skip
        faults = (
            self.act_lease, self.fault_crash, self.fault_crash, self.fault_reload, self.fault_flip,
            self.fault_flip, self.fault_expire, self.fault_expire, self.fault_lose, self.fault_double,
            self.fault_silence, self.fault_unsilence, self.fault_ack,
        )  # fmt: skip
        for _ in range(self.random.randint(200, 2000)):
            among = faults if self.random.random() < FAULTY_STEPS else acts
            self.random.choice(among)(self.random.choice(tuple(self.peers.values())))
        self.heal()

    def heal(self) -> None:
        """Run without faults until nothing changes, then check that no work is left."""
        self.left = dict.fromkeys(self.left, 0)
        if self.random.random() < SILENCES_END:
            self.unsilence()
        for _ in range(HEALING_SWEEPS):
            before = len(self.steps)
            self._restore_lease()
            peers = list(self.peers.values())
            self.random.shuffle(peers)
            for peer in peers:
                self._drain(peer)
            rights = [right for peer in peers for right in peer.rights.values()]
            if len(self.steps) == before and not any(right.is_valid for right in rights):
                opinions = {
                    peer.name: peer.opinion for peer in peers if peer.config == self.log.head.config.hash
                }
                check_rest(self.log.head, self.inbox.received, self.told, opinions)
                return
        raise AssertionError("does not come to rest")

    def _restore_lease(self) -> None:
        lease, live = self.log.head.lease, [peer for peer in self.peers.values() if peer.is_up]
        holder = self.peers.get(lease.holder)
        fits = holder is not None and self.log.head.row(lease.holder).session == lease.session
        fits = (
            fits
            and holder is not None
            and holder.config in (self.log.head.config.hash, self._majority_config())
        )
        if not fits and live and not any(isinstance(e.command, c.ClaimLease) for e in self.flight):
            wanted = [peer for peer in live if peer.config == self._majority_config()] or live
            self.left["lease"] = 1
            self.act_lease(wanted[0])

    def _majority_config(self) -> str:
        configs = [peer.config for peer in self.peers.values()]
        return max(sorted(configs), key=configs.count)

    def _drain(self, peer: Peer) -> None:
        """Everything a healthy peer does, until it has nothing to do."""
        if not peer.is_up:
            self.restart(peer)
        while self.flight:
            self.act_append(peer)
        while peer.at + 1 < len(self.log.states):
            self.act_apply(peer)
        for act in (self.act_join, self.act_report, self.act_decide, self.act_settle, self.act_send):
            act(peer)
        for right in peer.rights.values():
            if right.is_valid and not right.has_sent and self.random.random() < 0.5:
                right.is_valid = False
                self.steps.append(f"{peer.name}'s claim {right.claim_id} runs out")
        self.act_claim(peer)

    # ---- what peers do

    def propose(self, peer: Peer, command: Command) -> None:
        """Put an entry in flight, unless an identical one already is or too many are."""
        entry = self.entry(peer.name, command)
        if entry not in self.flight and len(self.flight) < FLIGHT_MAX:
            self.flight.append(entry)
            self.steps.append(f"{peer.name} proposes {command}")

    def act_append(self, _peer: Peer) -> None:
        """Something in flight reaches the log."""
        if self.flight:
            self.append(self.flight.pop(self.random.randrange(len(self.flight))))

    def act_apply(self, peer: Peer) -> None:
        """The peer applies the next entry."""
        if peer.is_up and peer.at + 1 < len(self.log.states):
            peer.at += 1

    def act_join(self, peer: Peer) -> None:
        """A process that is not in the row joins."""
        if peer.is_up and not self.session(peer):
            join = c.Join(boot_id=peer.boot_id, version="", command_version=1, at_wall=WALL)
            self.propose(peer, join)

    def act_report(self, peer: Peer) -> None:
        """Report what differs from the own row. The text names the process and numbers its opinions."""
        if not peer.is_up or not self.session(peer):
            return
        row, text = self.state(peer).row(peer.name), f"{peer.boot_id} {peer.turns:04}"
        vote = Vote(opinion=peer.opinion, text=text, since_wall=ALWAYS_YOUNG_WALL)
        votes = dict.fromkeys(SERVICES, vote)
        if (row.config_hash, row.votes) == (peer.config, votes):
            return
        full = row.config_hash != peer.config
        self.propose(
            peer,
            c.Report(seq=row.report_seq, full=full, config_hash=peer.config, at_wall=WALL, votes=dict(votes)),
        )

    def act_lease(self, peer: Peer) -> None:
        """Any peer may take the lease at any time, because this walk has no clocks."""
        if peer.is_up and self.session(peer) and self.spend("lease"):
            lease = self.state(peer).lease
            claim = c.ClaimLease(epoch=lease.epoch, renewals=lease.renewals, length_ms=1, id=str(lease.epoch))
            self.propose(peer, claim)

    def act_decide(self, peer: Peer) -> None:
        """Run one pass of the lease holder on its applied state. It sometimes considers another peer dead."""
        holder = self.peers.get(self.state(peer).lease.holder, peer)
        peer = self.random.choice((peer, holder, holder))
        state = self.state(peer)
        if not peer.is_up or (state.lease.holder, state.lease.session) != (peer.name, self.session(peer)):
            return
        heard = list(PEERS)
        if self.left["gone"] > 0 and self.random.random() < 0.1 and self.spend("gone"):
            heard.remove(self.random.choice([name for name in PEERS if name != peer.name]))
        config, early = CONFIGS[peer.name, peer.config], view(peer.name, BOOT - 10, heard)
        first = evaluate.observe(state, config, early, instant(BOOT - 10))
        seen = view(peer.name, BOOT, heard, held_verdicts=first)
        seen = replace(seen, held_verdicts=evaluate.observe(state, config, seen, instant(BOOT)))
        with patch.object(digests, "WAITING_MAX", self.waiting_max):
            commands = decide(state, config, seen, instant(BOOT))
        for command in commands:
            self.propose(peer, command)

    def act_claim(self, peer: Peer) -> None:
        """Claim a notification assigned to this peer, once any earlier claim has expired."""
        state, session = self.state(peer), self.session(peer)
        for item in state.notifications.values() if peer.is_up and session else ():
            is_due = (
                item.sender == peer.name and not item.stage.finished and outbox.is_head_of_lane(state, item)
            )
            right = peer.rights.get(item.id)
            is_trying = right is not None and right.is_valid and right.attempt == item.attempt + 1
            is_settling = any(result.id == item.id for result in peer.results)
            if (
                not is_due
                or is_trying
                or is_settling
                or (self._must_wait(item) and "wait" not in self.switches)
            ):
                continue
            peer.claims += 1
            claim_id = f"{peer.boot_id}.{peer.claims}"
            peer.rights[item.id] = Right(claim_id=claim_id, attempt=item.attempt + 1)
            rev = state.policy_rev
            claim = c.Claim(id=item.id, attempt=item.attempt, hold_ms=1, claim_id=claim_id, policy_rev=rev)
            self.propose(peer, claim)

    def _must_wait(self, item: Notification) -> bool:
        """True while the applied claim gives its process a right to send."""
        rights = [peer.rights.get(item.id) for peer in self.peers.values() if peer.is_up]
        live = [right for right in rights if right and right.is_valid and right.claim_id == item.claim_id]
        return item.stage is not Stage.PENDING and bool(live)

    def act_send(self, peer: Peer) -> None:
        """Send under a right whose claim is applied here, once."""
        if not peer.is_up:
            return
        for identifier, right in tuple(peer.rights.items()):
            item = self.state(peer).notifications.get(identifier)
            if item is not None and not right.has_sent and self._is_mine(peer, item, right):
                self._attempt(peer, item, right)

    def _is_mine(self, peer: Peer, item: Notification, right: Right) -> bool:
        is_owner = (item.owner, item.session) == (peer.name, self.session(peer))
        is_very_claim = item.claim_id == right.claim_id or "match_claim" in self.switches
        return item.stage is Stage.CLAIMED and is_owner and is_very_claim

    def _attempt(self, peer: Peer, item: Notification, right: Right) -> None:
        """Rules 3 to 7 of the sender."""
        state, outcome = self.state(peer), None
        if item.arrival is Arrival.PROOF:
            outcome = Outcome.ACCEPTED
        elif self.unwanted(state, item):
            outcome = Outcome.NOT_SENT if item.arrival is Arrival.NO else Outcome.SUPERSEDED
        elif not right.is_valid and "fence" not in self.switches:
            outcome = Outcome.NOT_SENT
        right.has_sent = True
        if outcome is None:
            outcome = self._through_the_channel(state, item, right)
        peer.results.append(c.Settle(id=item.id, attempt=item.attempt, outcome=outcome, at_wall=WALL))
        self.steps.append(f"{peer.name} ends {item.kind} #{item.incident}: {outcome}")

    def _through_the_channel(self, state: State, item: Notification, right: Right) -> Outcome:
        fault = self.random.choice(("lost", "ambiguous", "refused")) if self.left["fault"] > 0 else ""
        if fault and self.random.random() < 0.4:
            self.left["fault"] -= 1
        else:
            fault = ""
        if fault in ("lost", "ambiguous"):
            self.inbox.may_repeat.add(item.id)
        if fault in ("", "lost"):
            self.receive(state, item, right)
        return {"": Outcome.ACCEPTED, "refused": Outcome.REJECTED}.get(fault, Outcome.AMBIGUOUS)

    def act_settle(self, peer: Peer) -> None:
        """Propose every outcome until the applied state shows it, or the claim is no longer ours."""
        for result in tuple(peer.results) if peer.is_up else ():
            item, right = self.state(peer).notifications.get(result.id), peer.rights.get(result.id)
            is_mine = item is not None and right is not None and self._is_mine(peer, item, right)
            is_done = not is_mine
            if result.outcome is Outcome.ACCEPTED and item is not None:
                is_over = item.stage.finished and item.stage is not Stage.SUPERSEDED
                # Proof of delivery is enough if the claim was lost. Its current holder must still settle it.
                is_done = is_over or (item.arrival is Arrival.PROOF and not is_mine)
            if is_done:
                self.steps.append(f"{peer.name} has settled attempt {result.attempt}")
                peer.results.remove(result)
                peer.rights.pop(result.id, None)
            else:
                self.propose(peer, result)

    # ---- faults

    def fault_crash(self, peer: Peer) -> None:
        """A peer dies, or a dead one starts again."""
        if not peer.is_up:
            self.restart(peer)
        elif self.spend("crash"):
            sent = {key for key, right in peer.rights.items() if right.has_sent}
            self.inbox.may_repeat |= sent | {result.id for result in peer.results}
            peer.is_up, peer.rights, peer.results = False, {}, []
            self.steps.append(f"{peer.name} crashes")

    def restart(self, peer: Peer) -> None:
        """Another process, which has lost everything but the log."""
        peer.is_up, peer.boot, peer.turns = True, peer.boot + 1, 0
        self.steps.append(f"{peer.name} restarts")

    def fault_reload(self, peer: Peer) -> None:
        """The peer reads the other configuration."""
        if peer.is_up and self.spend("reload"):
            peer.config = "h2" if peer.config == "h1" else "h1"
            self.steps.append(f"{peer.name} loads {peer.config}")

    def fault_flip(self, peer: Peer) -> None:
        """The peer, or all of them, change their vote."""
        if self.spend("flip"):
            opinion = Opinion.DOWN if peer.opinion is Opinion.UP else Opinion.UP
            for one in self.peers.values() if self.random.random() < 0.8 else (peer,):
                one.turns += one.opinion is not opinion
                one.opinion = opinion
            self.steps.append(f"{peer.name} and others see {opinion}")

    def fault_expire(self, peer: Peer) -> None:
        """A claim runs out, perhaps right after the message left."""
        for identifier, right in peer.rights.items():
            if right.is_valid and self.spend("expire"):
                right.is_valid = False
                self.inbox.may_repeat |= {identifier} if right.has_sent else set()
                self.steps.append(f"{peer.name}'s claim {right.claim_id} runs out")

    def fault_lose(self, _peer: Peer) -> None:
        """Something in flight is lost."""
        if self.flight and self.spend("lose"):
            self.flight.pop(self.random.randrange(len(self.flight)))

    def fault_double(self, _peer: Peer) -> None:
        """Something in flight arrives, and stays in flight to arrive again."""
        if self.flight and self.spend("double"):
            self.append(self.random.choice(self.flight))

    # ---- silences and acknowledgements

    def fault_silence(self, peer: Peer) -> None:
        """Silence one service, or all."""
        if not peer.is_up or not self.spend("silence"):
            return
        silence = Silence(
            id=f"s{self.left['silence']}",
            kind=SilenceKind.SILENCE,
            matchers=(Matcher(label="service", patterns=(self.random.choice((*SERVICES, "*")),)),),
            author="ops",
            reason="test",
            starts_wall=WALL,
            ends_wall=WALL + LONG_S,
            created_wall=WALL,
        )
        self.propose(peer, c.SetSilence(silence=silence))

    def fault_unsilence(self, peer: Peer) -> None:
        """A silence is over."""
        known = [one for one in self.state(peer).silences.values() if one.ends_wall > instant(BOOT).wall]
        if peer.is_up and known and self.spend("unsilence"):
            one = self.random.choice(known)
            self.propose(peer, c.EndSilence(id=one.id, by="ops", at_wall=WALL + 1.0))

    def unsilence(self) -> None:
        """End every silence by appending directly to the log."""
        for one in self.log.head.silences.values():
            if one.ends_wall > instant(BOOT).wall:
                self.append(self.entry("a", c.EndSilence(id=one.id, by="ops", at_wall=WALL + 1.0)))

    def fault_ack(self, peer: Peer) -> None:
        """An incident is acknowledged, or its acknowledgement is withdrawn."""
        known = [one for one in self.state(peer).incidents.values() if one.is_open]
        if peer.is_up and known and self.spend("ack"):
            incident = self.random.choice(known)
            ack = None if incident.ack else Acknowledgement(by="ops", note="", at_wall=WALL)
            self.propose(peer, c.Acknowledge(incident=incident.number, ack=ack, by="ops", at_wall=WALL))

    def unwanted(self, state: State, item: Notification) -> str:
        """Why the claimed item must not be sent, by the state that the sender has applied."""
        return muting.unwanted(state, CONFIGS["a", "h1"], item, instant(BOOT).wall)

    # ---- invariants

    def receive(self, state: State, item: Notification, right: Right) -> None:
        """The channel accepts a message; `state` is what its sender had applied."""
        told = (item,) if item.kind.is_of_incident else outbox.listed_members(state, item)
        self.inbox.receive(item, told, has_claim=right.is_valid)
        for one in told:
            self._read(one)
            if item.arrival is Arrival.NO and one.kind is not NoticeKind.RESOLVED:
                self._check_not_silenced(state, one, item.claim_id)

    def _read(self, one: Notification) -> None:
        """Check one notification, which arrived alone or in a digest."""
        self.told.add(one.id)
        if one.kind is not NoticeKind.RESOLVED and not outbox.may_be_delivered(self.log.head, one):
            raise AssertionError("told, and the ledger is certain that it was not")

    def _check_not_silenced(self, state: State, one: Notification, claim_id: str) -> None:
        """Fail if it was silenced when its claim entered the log, and still was as far as its sender knew."""
        for known in (self.log.states[self.claimed_at[claim_id]], state):
            incident = known.incidents[one.incident]
            if not muting.Silences(known, CONFIGS["a", "h1"], instant(BOOT).wall).matching(incident):
                return
        raise AssertionError("told although it had been silenced before the claim")

    def append(self, entry: Entry) -> None:
        """Append the entry, and check everything that must hold at an index."""
        before = self.log.head
        answer = self.log.append(entry)
        after = self.log.head
        self.steps.append(f"{len(self.log.applied)}: {entry.command} of {entry.by}: {answer.reason or 'ok'}")
        if isinstance(entry.command, c.Claim) and answer.ok:
            self.claimed_at[entry.command.claim_id] = len(self.log.states) - 2
        if not unchanged(after, state_machine.apply(after, entry)[0]):
            raise AssertionError("applied twice is not applied once")
        check_entry(before, after, entry, self.inbox.received)


# ---- invariants of the ledger


def counted_vote(state: State, peer: str) -> Opinion:
    """The peer's vote as it counts."""
    row = state.row(peer)
    is_heard = row.config_hash == state.config.hash or SERVICE in row.votes
    counts = bool(row.boot_id) and is_heard
    return row.vote(SERVICE).opinion if counts else Opinion.UNKNOWN


def counted(state: State, opinion: Opinion) -> int:
    """How many votes of this opinion count."""
    return sum(counted_vote(state, peer) is opinion for peer in PEERS)


def check_entry(before: State, after: State, entry: Entry, sent: Collection[str]) -> None:
    """Fail when `entry` has broken an invariant. `sent` are the ids that have arrived."""
    for check in (_unjustified, _stale_votes):
        for broken in check(before, after, entry):
            raise AssertionError(broken)
    if any(item.stage is Stage.CANCELLED and item.id in sent for item in after.notifications.values()):
        raise AssertionError("cancelled, yet it had been sent")


def _unjustified(before: State, after: State, entry: Entry) -> Iterator[str]:
    command = entry.command
    if isinstance(command, c.Open) and after.last_incident > before.last_incident:
        if before.service(command.service).open:
            yield "opened twice"
        if counted(before, Opinion.DOWN) < 2:
            yield "opened without a majority of current votes"
    was_open, is_open = ({name for name in SERVICES if one.service(name).open} for one in (before, after))
    if was_open - is_open and counted(before, Opinion.UP) < 2:
        yield "closed without a majority of current votes"


def _stale_votes(before: State, after: State, _entry: Entry) -> Iterator[str]:
    for name, row in after.peers.items():
        vote, old_row = row.votes.get(SERVICE), before.row(name)
        old = old_row.votes.get(SERVICE)
        if vote is not None and vote.text.split()[0] != row.boot_id:
            yield "a vote of an earlier boot counts"
        if vote and old and row.boot_id == old_row.boot_id and vote.text < old.text:
            yield "an older report replaced a newer one"


def check_rest(
    state: State, sent: Collection[str], told: Collection[str], opinions: Mapping[str, Opinion]
) -> None:
    """Fail when work remains after the cluster has converged.

    `sent` are the ids of messages that have arrived, `told` those of all their parts. `opinions` are those of
    the peers that run the config in force.
    """
    for broken in (*_unfinished(state, sent), *_undone(state, opinions), *_untold(state, told)):
        raise AssertionError(f"at rest: {broken}")


def _unfinished(state: State, sent: Collection[str]) -> Iterator[str]:
    items = state.notifications.values()
    if any(outbox.is_unfinished(state, item) for item in items):
        yield "an unfinished notification"
    if any(item.stage is Stage.DELIVERED and item.id not in sent for item in items):
        yield "delivered but never accepted: lost"


def _undone(state: State, opinions: Mapping[str, Opinion]) -> Iterator[str]:
    for name in SERVICES:
        is_open = state.service(name).open
        for opinion, wanted in ((Opinion.DOWN, True), (Opinion.UP, False)):
            if counted(state, opinion) >= 2 and is_open is not wanted:
                yield f"most peers see {opinion}, and open is {is_open}"
    if any(counted_vote(state, peer) is not opinion for peer, opinion in opinions.items()):
        yield "the ledger's votes are not the peers' opinions"


def _untold(state: State, told: Collection[str]) -> Iterator[str]:
    items = state.notifications.values()
    for number, incident in state.incidents.items():
        kinds = [item.kind for item in items if item.incident == number and item.id in told]
        if incident.is_open and NoticeKind.FIRING not in kinds and incident.muted is None:
            yield "an open incident that nobody was told of"
        if not incident.is_open and NoticeKind.FIRING in kinds and NoticeKind.RESOLVED not in kinds:
            yield "announced, closed, and no resolved notice"
