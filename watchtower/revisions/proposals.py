"""Writes the proposal of a revision to the log, and withdraws it if no majority confirms it in time."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from msgspec import UNSET

from watchtower.cluster.raft.node import Cluster
from watchtower.config.sources import normalized
from watchtower.core.commands import ProposeRevision
from watchtower.core.ledger.revisions import proposal_refusal
from watchtower.core.records.revisions import (
    SUMMARY_MAX,
    Handovers,
    Revision,
    Share,
    by_id,
    file_id_prefix,
)
from watchtower.core.status import Clock
from watchtower.errors import ConfigError, UnconfirmedError
from watchtower.revisions.texts import RETRY_S, RevisionTexts

PROPOSE_FOR_S: Final = 10.0
_WITHDRAWN_KEPT: Final = 100


class Proposer:
    """Proposes revisions on behalf of the admins who send them to this peer."""

    def __init__(
        self, texts: RevisionTexts, cluster: Cluster, clock: Clock, new_id: Callable[[], str]
    ) -> None:
        self._texts = texts
        self._cluster = cluster
        self._clock = clock
        self._new_id = new_id
        self._withdrawn: deque[str] = deque(maxlen=_WITHDRAWN_KEPT)

    async def propose(
        self,
        text: str | None,
        *,
        base: int,
        by: str,
        summary: str,
        local: str | None,
        handovers: Handovers,
        file: str | None,
        shares: tuple[Share, ...],
    ) -> Revision:
        """Propose a revision, and return as soon as the ledger has it. See Revision for the arguments."""
        text = text and normalized(text)  # as masking does, so that a restored text has the same hash
        with self._texts.offering(text) as text_hash, self._texts.offering(local) as local_hash:
            now = self._clock.now()
            command = ProposeRevision(
                id=("" if file is None else file_id_prefix(file)) + self._new_id(),
                base=base,
                text_hash=text_hash,
                by=by,
                summary=summary[:SUMMARY_MAX],
                at_wall=now.wall,
                local_hash=local_hash or UNSET,
                handovers=handovers if handovers.text else UNSET,
                shares=shares or UNSET,
            )
            while (made := by_id(self._cluster.state.revisions, command.id)) is None:
                if refusal := proposal_refusal(self._cluster.state, command):
                    raise ConfigError(refusal)
                if self._clock.now().boot > now.boot + PROPOSE_FOR_S:
                    self._withdrawn.append(command.id)  # the entry may still be committed
                    raise UnconfirmedError(
                        "a majority of the peers has not confirmed the revision, so it is withdrawn. "
                        "Apply it again when there is a majority"
                    )
                for kept in filter(None, (text, local)):
                    await self._texts.keep(kept)
                answer = await self._cluster.submit(command)
                if answer is None or not answer.ok:
                    await asyncio.sleep(RETRY_S)  # noqa: TID251 - an election or a join takes a moment
            return made

    def is_withdrawn(self, revision: Revision) -> bool:
        """Whether this peer has answered the request for this revision with an error."""
        return revision.id in self._withdrawn
