"""An operator's year: the steps, as the runbooks in docs/operations give them, and their seeded order."""

from __future__ import annotations

import json
import os
import random
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from support.cluster.operating import new_secret
from support.cluster.processes import running, wait_for
from support.sinks.http import HttpSink
from support.year import checks
from support.year.checks import WITHIN_S, Fact, RevokedTokens, eventually, incidents, notified, read
from support.year.hosts import FAILING, HOSTS, LASTING, Content, Hosts, Shop

from watchtower.core.formatting import rfc3339

STEPS_MAX = 90
"""A longer walk would reach the limits of a status page: 100 posts and 50 outages."""
NOISE = 210
"""More resolved incidents than the ledger keeps."""


@dataclass(frozen=True)
class Backup:
    """A file, and what the cluster had when it was taken."""

    file: Path
    number: int
    content: Content
    history: frozenset[Fact]
    has_placeholder: bool
    lost_tokens: frozenset[str]


class Year:
    """A cluster and its expected state. Each step returns a description of what it did."""

    def __init__(self, hosts: Hosts, sink: HttpSink, revoked: RevokedTokens, seed: int) -> None:
        self.hosts = hosts
        self.history: set[Fact] = set()
        self._sink = sink
        self._revoked = revoked
        self._random = random.Random(seed)  # noqa: S311 - a walk repeats itself
        self._week = 0
        self._number = 0
        self._content = replace(hosts.local, anonymous_read=seed % 3 == 0)
        self._revisions: dict[int, Content] = {}
        """The revisions that can be rolled back to."""
        self._issued = set(hosts.local.tokens.values())
        self._lost_tokens = frozenset[str]()
        """Those that a restore has disabled, until the next revision."""
        self._backups: list[Backup] = []
        self._outages = Counter[str]()
        self._lasting = Counter([LASTING])
        """The alerts about the lasting outage: the first, and one after each restore."""

    def begin(self) -> str:
        """Acknowledge the lasting outage and revoke a token, so that every step has something to lose."""
        hosts, query = self.hosts, f"service={LASTING}"
        wait_for(lambda: notified(self._sink, "DOWN"), WITHIN_S, "the first alert")
        (incident,) = wait_for(lambda: list(incidents(hosts, "a", query)), WITHIN_S, "its incident")
        hosts.act("a", f"/api/v1/incidents/{incident['number']}/ack", {})
        return f"revoke {self.revoke()}"

    def check(self) -> None:
        """Cause an outage, write about it, and check all that must hold after a step."""
        hosts = self.hosts
        hosts.wait_ready()
        eventually(lambda: checks.check_configuration(hosts, self._number, self._content))
        eventually(lambda: checks.check_no_fault(hosts, self._lost_tokens))
        self._write_about(self._outage())
        eventually(lambda: checks.check_history(hosts, self.history))
        self._revoked.check()
        for state, due in (("DOWN", self._outages + self._lasting), ("RECOVERED", self._outages)):
            sent = notified(self._sink, state)
            assert sent == due, f"{state} was sent for {dict(sent)}, not for {dict(due)}"
        for peer in hosts.names:
            assert "Traceback" not in hosts.log(peer), f"the log of {peer} has a traceback"
        self._week += 1

    def _outage(self) -> int:
        hosts, peer, service = self.hosts, self._any_peer(), FAILING[self._week % len(FAILING)]
        self._outages[service] += 1
        hosts.shop.broken.add(service)
        wait_for(lambda: notified(self._sink, "DOWN") >= self._outages, WITHIN_S, f"the alert of {service}")
        query = f"state=open&service={service}"
        (incident,) = wait_for(lambda: list(incidents(hosts, peer, query)), WITHIN_S, "its incident")
        if not self._week:  # uptime begins some seconds after a start, and the first step must have some
            wait_for(lambda: read(hosts, peer, f"uptime/{service}")["outages"], WITHIN_S, "its downtime")
        hosts.shop.broken.remove(service)
        wait_for(lambda: notified(self._sink, "RECOVERED") >= self._outages, WITHIN_S, "its recovery")
        eventually(lambda: checks.check_no_fault(hosts, self._lost_tokens))
        self.history |= {("alert", incident["number"], kind, "delivered") for kind in ("firing", "resolved")}
        return int(incident["number"])

    def _write_about(self, incident: int) -> None:
        """A note goes to an earlier incident too, which may have left the ledger."""
        act, peer, text = self.hosts.act, self._any_peer(), f"Week {self._week}"
        earlier = sorted({one[1] for one in self.history if one[0] == "alert"})
        for number in {incident, self._random.choice(earlier)}:
            act(peer, f"/api/v1/incidents/{number}/notes", {"text": text})
            self.history.add(("note", number, text))
        post = act(peer, "/api/v1/status-pages/customers/posts", {"text": text, "status": "notice"})["post"]
        body = {"matchers": ["service=cache"], "for": f"{self._week + 1}d", "reason": text}
        silence = act(peer, "/api/v1/silences", body)["silence"]
        self.history |= {("post", post["id"], text), ("silence", silence["id"], silence["ends_at"])}

    def _any_peer(self) -> str:
        return self._random.choice(self.hosts.names)

    def _spare_hosts(self, count: int) -> list[str]:
        return self._random.sample([one for one in HOSTS if one not in self.hosts.names], count)

    # Revisions

    def apply(self) -> str:
        """Add a service, remove an earlier one, and retitle the status page."""
        fixed, name = self.hosts.local.services, f"week-{self._week}"
        kept = self._content.services[len(fixed) :][-1:]
        return self._apply(replace(self._content, services=(*fixed, *kept, name), title=self._week))

    def revoke(self) -> str:
        """Remove a token, or give it a new value."""
        tokens = dict(self._content.tokens)
        name = next(iter(tokens))
        del tokens[name]
        if self._random.random() < 0.5:
            tokens[name] = f"{name}-of-week-{self._week}-0123456789abcdef"
        return f"{name}, {self._apply(replace(self._content, tokens=tokens))}"

    def roll_back(self) -> str:
        """The plan must name the tokens that work again."""
        while not (earlier := [number for number, one in self._revisions.items() if one != self._content]):
            self._apply(replace(self._content, title=self._content.title + 100))
        number = self._random.choice(earlier)
        content = self._revisions[number]
        revived = [name for name, value in content.tokens.items() if value in self._revoked.values]
        plan = self._revise(content, "config", "rollback", str(number))
        assert all(name in plan for name in revived), f"the plan does not name {revived}: {plan}"
        return f"to revision {number}"

    def _apply(self, content: Content) -> str:
        file = self.hosts.folder / "applied.yaml"
        file.write_text(self.hosts.text(content))
        self._revise(content, "apply", str(file), "--overwrite")
        return f"revision {self._number}"

    def _revise(self, content: Content, *command: str) -> str:
        peer = self._any_peer()
        self._revoked.values = [one for one in self._revoked.values if one not in content.tokens.values()]
        printed = self.hosts.must(*command, "--yes", peer=peer)
        # A command that revokes its own token cannot wait until the news has reached every peer.
        wait_for(lambda: self._in_force() == {self._number + 1}, WITHIN_S, "the revision in every ledger")
        self._expect(self._number + 1, content)
        self._revisions[self._number] = content
        self._lost_tokens = frozenset()
        return printed

    def _in_force(self) -> set[int | None]:
        answers = (self.hosts.get(peer, "/api/v1/config/revisions") or {} for peer in self.hosts.names)
        return {one.get("in_force") for one in answers}

    def _expect(self, number: int, content: Content) -> None:
        self._number, self._content = number, content
        self._issued.update(content.tokens.values())
        self._revoked.values = sorted(self._issued.difference(content.tokens.values()))

    # Hosts

    def rotate_secret(self) -> str:
        """Rotate the secret in three rounds of restarts, or all at once as after a leak."""
        hosts, old, new = self.hosts, self.hosts.secrets[0], new_secret()
        has_leaked = self._random.random() < 0.5
        for secrets in [[new]] if has_leaked else [[old, new], [new, old], [new]]:
            hosts.secrets = secrets
            hosts.write(*hosts.names)
            for peers in [hosts.names] if has_leaked else [(one,) for one in hosts.names]:
                self._stop(*peers)
                hosts.start(*peers)
                hosts.wait_ready()
        return "at once" if has_leaked else "in three rounds"

    def kill(self) -> str:
        """Kill the alerter, alone or as part of a majority."""
        hosts, alerter = self.hosts, self.hosts.alerter()
        others = [one for one in hosts.names if one != alerter]
        killed = [alerter, *self._random.sample(others, self._random.randrange(2))]
        hosts.kill(*killed)
        hosts.start(*killed)
        return ", ".join(killed)

    def wipe(self) -> str:
        """Replace a host."""
        peer = self._any_peer()
        self._destroy(peer)
        self.hosts.alerter()  # the runbook waits until its lease has expired
        self.hosts.start(peer)
        return peer

    def resize(self) -> str:
        """Add one or two peers, and remove as many of the old ones."""
        hosts, old = self.hosts, self.hosts.names
        added = self._spare_hosts(self._random.randint(1, 2))
        removed = self._random.sample(old, len(added))
        hosts.write(*old, *added)
        hosts.reload(*old)
        self._add(added, at=old[0])
        hosts.write(*(one for one in hosts.names if one not in removed))
        hosts.reload(*hosts.names)
        hosts.must("cluster", "resize", "--yes", peer=self._any_peer())
        self._stop(*removed)
        hosts.wipe(*removed)
        return f"to {', '.join(hosts.names)}"

    def _add(self, peers: list[str], *, at: str) -> None:
        self.hosts.start(*peers)
        self.hosts.must("cluster", "resize", "--yes", peer=at)
        self.hosts.wait_ready()

    def _stop(self, *peers: str) -> None:
        codes = self.hosts.stop(*peers)
        assert not any(codes.values()), f"exit codes {codes}"

    def _destroy(self, *peers: str) -> None:
        self.hosts.kill(*peers)
        self.hosts.wipe(*peers)

    # Recovery

    def back_up(self) -> str:
        """Take a backup, which must contain the history of all peers."""
        file = self.hosts.folder / f"week-{self._week}.backup"
        result = self.hosts.verb("cluster", "backup", str(file), "--json", peer=self._any_peer())
        done = json.loads(result.stdout)
        assert result.returncode == bool(done["missing_secrets"]), result.stderr
        assert not done["history_gap"], done
        has_placeholder = self._number not in self._revisions
        self._backups.append(
            Backup(
                file, self._number, self._content, frozenset(self.history), has_placeholder, self._lost_tokens
            )
        )
        return file.name

    def restore(self) -> str:
        """All disks are lost."""
        return self._restore(list(self.hosts.names))

    def restore_elsewhere(self) -> str:
        """All hosts are lost. The new ones have other names and another secret."""
        self.hosts.secrets = [new_secret()]
        return self._restore(self._spare_hosts(3))

    def _restore(self, peers: list[str]) -> str:
        if not self._backups:
            self.back_up()
        hosts, backup, first = self.hosts, self._backups[-1], self._random.choice(peers)
        self._destroy(*hosts.names)
        hosts.write(*peers)
        # A backup has no secrets, so a token whose value is not in the local file is gone.
        tokens = {name: one for name, one in backup.content.tokens.items() if one == hosts.local.tokens[name]}
        self._expect(backup.number, replace(backup.content, tokens=tokens))
        self._lost_tokens = backup.lost_tokens | (backup.content.tokens.keys() - tokens.keys())
        # It leaves a placeholder in the text, which is then refused as a new revision.
        is_whole = self._content == backup.content and not backup.has_placeholder
        self._revisions = {backup.number: backup.content} if is_whole else {}
        self.history = set(backup.history)
        self._recover(first, "restore", str(backup.file))
        self._lasting[LASTING] += 1
        wait_for(lambda: notified(self._sink, "DOWN") >= self._lasting, WITHIN_S, "the alert after a restore")
        return f"{backup.file.name} on {first} of {', '.join(hosts.names)}"

    def rescue(self) -> str:
        """Two hosts are lost. One of the new ones has a new name."""
        hosts = self.hosts
        survivor, *lost = self._random.sample(hosts.names, 3)
        self._destroy(*lost)
        self._stop(survivor)
        hosts.write(survivor, lost[0], *self._spare_hosts(1))
        self._recover(survivor, "rescue")
        return f"{survivor} of {', '.join(hosts.names)}"

    def _recover(self, first: str, *command: str) -> None:
        self.hosts.must("cluster", *command, "--yes", peer=first, name=True)
        self.hosts.start(first)
        self.hosts.wait_ready()
        self._add([one for one in self.hosts.names if one != first], at=first)

    # Experiments and noise

    def experiment(self) -> str:
        """Run an experiment that breaks the cache for a few seconds."""
        peer = self._any_peer()
        self.hosts.must(*self._chaos_run("brief"), peer=peer)
        assert not self.hosts.shop.broken, "the runner has left its fault"
        return f"from {peer}"

    def kill_runner(self) -> str:
        """Kill the runner and its guardian, so that only the peers can end the fault."""
        hosts, peer = self.hosts, self._any_peer()
        with hosts.begin(*self._chaos_run("lasting"), peer=peer) as runner:
            wait_for(lambda: hosts.shop.broken or runner.poll() is not None, WITHIN_S, "the fault")
            assert runner.poll() is None, runner.communicate()
            runner.send_signal(signal.SIGSTOP)
            children = subprocess.run(["pgrep", "-P", str(runner.pid)], capture_output=True, check=False)
            for pid in children.stdout.split():
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
        return f"on {peer}"

    def _chaos_run(self, name: str) -> tuple[str, ...]:
        return "chaos", "run", name, "--yes", "--report", str(self.hosts.folder / f"week-{self._week}.md")

    def noise(self) -> str:
        """Alerts from Prometheus push all earlier incidents out of the ledger."""
        hosts, peer = self.hosts, self._any_peer()
        labels = {"alertname": f"Week{self._week}", "severity": "info"}
        alerts = [{"labels": {**labels, "pod": str(number)}} for number in range(NOISE)]
        hosts.act(peer, "/api/v2/alerts", alerts)
        wait_for(lambda: len(list(incidents(hosts, peer, "state=open"))) > NOISE, WITHIN_S, "the noise")
        hosts.act(peer, "/api/v2/alerts", [{**one, "endsAt": rfc3339(time.time())} for one in alerts])
        return f"{NOISE} incidents"


STEPS = (
    Year.apply,
    Year.roll_back,
    Year.revoke,
    Year.rotate_secret,
    Year.kill,
    Year.wipe,
    Year.back_up,
    Year.restore,
    Year.restore_elsewhere,
    Year.rescue,
    Year.resize,
    Year.experiment,
    Year.kill_runner,
    Year.noise,
)


def steps_of(seed: int, count: int) -> list[Callable[[Year], str]]:
    """Every kind equally often, as far as `count` allows, in any order."""
    assert count <= STEPS_MAX, f"a walk has at most {STEPS_MAX} steps"
    chance = random.Random(seed)  # noqa: S311 - a walk repeats itself
    rounds, rest = divmod(count, len(STEPS))
    return chance.sample([*STEPS * rounds, *chance.sample(STEPS, rest)], count)


@contextmanager
def new_year(folder: Path, seed: int) -> Iterator[Year]:
    """Three peers that run their local files.

    Odd seeds have a literal secret. By the seed's remainder of 3, reading without a token is allowed (0),
    forbidden by the revisions only (1), or by the local files too (2).
    """
    tokens = {f"job{number}": f"job{number}-0123456789abcdef" for number in range(9)}
    local = Content(tokens, anonymous_read=seed % 3 != 2)
    with ExitStack() as stack:
        sink, shop = stack.enter_context(HttpSink()), stack.enter_context(closing(Shop()))
        hosts = Hosts(folder, shop, sink.port, local, is_literal=seed % 2 == 1)
        revoked = stack.enter_context(closing(RevokedTokens(hosts)))
        stack.enter_context(running(hosts))
        yield Year(hosts, sink, revoked, seed)
