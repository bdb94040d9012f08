"""The rows of the `speed` table for an outage of the largest configuration without a majority.

A message names at most 1,000 services, so what was sent is read from the survivor's file of records.
"""

from __future__ import annotations

from collections.abc import Iterator

from benchmarks import outage, timed_peer
from benchmarks.outage import Phase, phase
from benchmarks.placement import RealPeers, numbered
from benchmarks.table import Row, Run
from support.estate import Estate

from watchtower.cluster.storage.quorum_loss import FILE
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.peer.quorum_loss import SavedAlerts, parse_alert_file


def rows(run: Run) -> Iterator[Row]:
    """Related services fail during one loss of the majority, and recover during the next."""
    estate = Estate(numbered(run.options.outage), are_related=True)
    return outage.rows(run, f"{len(estate.names):,} related services, no majority", estate, _two_losses, {})


def _two_losses(real: RealPeers) -> Iterator[Phase]:
    cluster, alerted = real.cluster, real.estate.alerted
    lost = cluster.names[len(cluster.names) // 2 :]
    for peer in lost:
        cluster.kill(peer)
    real.fail()
    yield phase(real, "all fail, until each is alerted", lambda: _open(real) >= alerted)
    _start(real, lost[0])
    yield phase(real, "it returns, until the ledger has taken over", lambda: not _open(real))
    cluster.kill(lost[0])
    yield phase(real, "it is lost while all are down", lambda: CLUSTER_SUBJECT in _open(real))
    real.recover()
    yield phase(real, outage.RECOVERY, lambda: _recovered(real) >= alerted)
    _start(real, lost[0])
    yield phase(real, "it returns, until the ledger's alerts are retracted", lambda: _is_settled(real))


def _start(real: RealPeers, peer: str) -> None:
    real.cluster.start(peer)
    while not real.cluster.get(peer, "/healthz"):
        real.wait_a_second()
    timed_peer.take_longest_s(real.cluster.disk(peer))  # it has loaded its file


def _saved(real: RealPeers) -> SavedAlerts:
    path = real.cluster.disk("a") / "a" / FILE
    return parse_alert_file(path.read_bytes() if path.exists() else b"", "test")


def _open(real: RealPeers) -> set[str]:
    return {name for alert in _saved(real).alerts if alert.taken_by for name in alert.subjects}


def _recovered(real: RealPeers) -> set[str]:
    return {recovery.service for recovery in _saved(real).recoveries} - _open(real)


def _is_settled(real: RealPeers) -> bool:
    return not any(alert.replaces for alert in _saved(real).alerts)
