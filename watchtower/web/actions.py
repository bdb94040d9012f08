"""What the recipient of a message may do without a login, by its links or by its buttons in Slack.

The holder of a link may acknowledge that one incident and silence its service, until a day after it is
resolved. A digest's link acknowledges its members. See docs/internals/alerting.md.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from typing import Final

from msgspec.structs import replace

from watchtower.clock import next_tick
from watchtower.core.commands import AcknowledgeDigest
from watchtower.core.formatting import clean, listed, plural, utc_and_local
from watchtower.core.ledger import outbox
from watchtower.core.ledger.acknowledgements import UNCHANGED, Members, members_of
from watchtower.core.model import REASON_MAX, Acknowledgement, Incident, Matcher, Silence, SilenceKind
from watchtower.core.rules import action_links
from watchtower.core.rules.action_links import Click
from watchtower.core.status import Snapshot
from watchtower.web.api.incidents import IncidentsApi, incident_docs
from watchtower.web.api.silences import SilenceBody, SilencesApi, timed_silence
from watchtower.web.routes import (
    CLOCK_IS_OFF,
    NOT_KNOWN,
    BadBody,
    Control,
    HttpError,
    NotFound,
    Resource,
    whole_number,
)

LINK_GRACE_S: Final = 86_400.0
LINK_SILENCE_MAX_S: Final = 7 * 86_400.0
ELECTION_S: Final = 10.0
"""A click is tried again for this long, because Slack delivers it only once."""
RETRY_EVERY_S: Final = 0.5


class Actions(Resource):
    """Checks the codes of links, and proposes their commands."""

    def __init__(self, snapshot: Callable[[], Snapshot], control: Control) -> None:
        super().__init__(snapshot, control)
        self._incidents = IncidentsApi(snapshot, control)
        self._silences = SilencesApi(snapshot, control)

    def incident(self, written: str, code: str) -> Incident | None:
        """The incident with the `written` number; None if the link is invalid or has expired."""
        number, snap = whole_number(written), self._snapshot()
        if number is None:
            return None
        state, incident = snap.state, snap.archive.incident(snap.state, number)
        if number not in state.incidents and (record := snap.archive.get(number)):
            state = replace(state, notifications={item.id: item for item in record.notifications})
        is_code = action_links.is_code(snap.settings, number, outbox.ledger_mark_of(state, number), code)
        if incident is None or not is_code:
            return None
        return incident if incident.is_open or snap.now.wall < incident.closed_wall + LINK_GRACE_S else None

    def members(self, digest: str, code: str) -> Members | None:
        """The members of the digest with this id; None if the link is invalid or has expired."""
        snap = self._snapshot()
        item = snap.state.notifications.get(digest)
        if item is None or not action_links.is_code(snap.settings, action_links.of_digest(digest), "", code):
            return None
        return members_of(snap.state, item)

    async def acknowledge(self, incident: Incident, by: str, note: str = "") -> Incident:
        """Acknowledge the incident, and return it as it is then. Raises HttpError."""
        return await self._incidents.acknowledge(incident.number, by, note, by_link=True)

    async def acknowledge_all(self, digest: str, by: str, note: str = "") -> None:
        """Acknowledge the members of a digest, if any are left. Raises HttpError."""
        ack = Acknowledgement(by=by, note=clean(note, REASON_MAX), at_wall=self._snapshot().now.wall)
        try:
            await self._propose(AcknowledgeDigest(id=digest, ack=ack), "not acknowledged")
        except HttpError as error:
            if error.detail != UNCHANGED:
                raise

    async def silence(self, incident: Incident, by: str, body: SilenceBody) -> Silence:
        """Silence the incident's service. Raises HttpError."""
        if not action_links.may_silence(incident.service):
            raise HttpError(409, "not set", f"{incident.service} can be acknowledged, not silenced")
        snap = self._snapshot()
        only = (Matcher(label="service", patterns=(incident.service,)),)
        # A link always replaces its own silence, so that its holder cannot fill the ledger.
        silence = replace(
            timed_silence(body, only, SilenceKind.SILENCE, by, snap), id=f"link-{incident.number}"
        )
        if silence.ends_wall - silence.starts_wall > LINK_SILENCE_MAX_S:
            raise BadBody("a silence set by a link lasts at most 7 days: log in to set a longer one")
        await self._silences.save(silence)
        return silence

    async def answer(self, click: Click) -> str:
        """Do what the button's link would do. Returns the sentences for the person who has clicked."""
        loop, may_be_done = asyncio.get_running_loop(), False
        until_s = loop.time() + ELECTION_S
        while True:
            try:
                return await self._clicked(click)
            except HttpError as error:
                may_be_done |= error.error == NOT_KNOWN
                # If a double click was applied first, the next attempt finds its result.
                if error.status != 503 and error.detail != UNCHANGED:
                    return f"Not done: {error.detail}."
                if loop.time() >= until_s or not self._snapshot().cluster.is_linked:
                    return _unavailable(self._snapshot(), error, may_be_done=may_be_done)
            await next_tick(RETRY_EVERY_S)

    async def _clicked(self, click: Click) -> str:
        # Without a majority, this peer may not know the incident, or what has become of it.
        await self._require_writable()
        subject, _, code = click.link.removeprefix("/a/").rpartition("/")
        digest, snap = subject.removeprefix(action_links.of_digest("")), self._snapshot()
        if incident := self.incident(subject, code):
            return await self._clicked_incident(click, incident)
        if not click.silence_for and self.members(digest, code):
            await self.acknowledge_all(digest, click.by)
            return " ".join(summary(self.members(digest, code) or Members()))
        if snap.cluster.applied_index < snap.cluster.commit_index:
            raise HttpError(503, "not ready", "this peer is catching up")
        raise NotFound(
            f"cluster {snap.settings.cluster.name} does not know this alert. It has expired, or comes from "
            "another cluster that uses the same Slack app. Use the link in the message"
        )

    async def _clicked_incident(self, click: Click, incident: Incident) -> str:
        """Unlike the link's page, a button does not show the present state first. So the answer names it."""
        snap = self._snapshot()
        if not incident.is_open:  # a silence would hide the next outage
            newer = snap.state.open_incident(incident.service)
            again = f" It has failed again, as incident {newer.number}." if newer else ""
            return f"Not done: incident {incident.number} is already resolved.{again}"
        if click.silence_for:
            silence = await self.silence(incident, click.by, SilenceBody([], for_=click.silence_for))
            done = f"silenced until {utc_and_local(silence.ends_wall, snap.settings.alerting.timezone)}"
        else:
            ack = incident.current_ack or (await self.acknowledge(incident, click.by)).ack
            done = f"acknowledged by {ack.by if ack else click.by}"
        (doc,) = incident_docs(snap, [incident])
        # A drill is not down, and an alert from Prometheus only fires.
        status = f", now {doc.level}" if incident.service in snap.settings.services else ""
        return f"Incident {doc.number} ({doc.title}{status}) is {done}."


def summary(members: Members) -> Iterator[str]:
    """Sentences on the members of a digest that its link does not acknowledge now."""
    if names := sorted({one.ack.by for one in members.acknowledged if one.ack}):
        some_are = plural(len(members.acknowledged), "alert is", "alerts are")
        yield f"{some_are} acknowledged by {listed(names, 3)}."
    if worse := [one.service for one in members.worsened]:
        yield f"Not acknowledged, because of a change for the worse since this message: {listed(worse, 10)}."
    if members.ended:
        yield f"{plural(len(members.ended), 'alert has', 'alerts have')} ended."
    if members.forgotten or members == Members():
        yield "Not acknowledged: alerts that a newer message has repeated. Use that one."


def _unavailable(snap: Snapshot, error: HttpError, *, may_be_done: bool) -> str:
    outcome = "Not confirmed" if may_be_done else "Not done"
    why = "has no majority" if not snap.cluster.has_quorum else "got no confirmation from a majority in time"
    why = "has a wrong clock" if error.error == CLOCK_IS_OFF else why
    return f"{outcome}: peer {snap.settings.me} {why}. Click again, as another peer may be able to do it."
