"""Order: within a lane (one service on one channel) messages arrive in the order of the events.

A recovery follows an alert on the same channel, however short the outage was.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulation import delays
from simulation.channels import Receipt
from simulation.exemptions import Exemption, longer
from simulation.history import History
from simulation.receivers import DOUBT, OWN, Delivery, Word, read
from simulation.replay import Item, Replay

from watchtower.core.model import NoticeKind


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every message that arrives after a newer one in its lane, and every recovery without its alert."""
    yield from _overtaken(history, replay)
    for recovery in (*_ends_without_alert(history), *_closings_without_page(history)):
        if not _may_have_been_alerted(history, recovery):
            yield f"{recovery.at:.2f} {recovery.channel} gets {recovery.subject!r}, and has had no alert"


def _ends_without_alert(history: History) -> Iterator[Delivery]:
    """Each recovery from the ledger has an alert of its own. Several peers may end an unconfirmed one."""
    ended_by: dict[tuple[str, str], str] = {}
    for delivery in (delivery for delivery in history.deliveries if not delivery.key):
        for name, word in read(delivery).items():
            lane = delivery.channel, name
            if word is Word.DOWN or delivery.is_summary:
                ended_by[lane] = ""
            elif name != OWN:
                is_ended = delivery.is_confirmed and ended_by.get(lane) not in ("", delivery.id)
                if is_ended or lane not in ended_by:
                    yield delivery
                elif delivery.is_confirmed and not delivery.leaves_warning(name):
                    ended_by[lane] = delivery.id


def _closings_without_page(history: History) -> Iterator[Delivery]:
    opened: set[tuple[str, str]] = set()
    for delivery in history.deliveries:
        page = delivery.channel, delivery.key
        if not delivery.closes:
            opened.add(page)
        elif page not in opened:
            yield delivery


def _may_have_been_alerted(history: History, recovery: Delivery) -> bool:
    """Whether a fault has struck during an outage that the message ends. The ledger then says so."""
    if recovery.is_confirmed and not recovery.key and DOUBT not in recovery.text:
        return False
    faults = history.hindrances(recovery.channel)
    outages = [span for name in read(recovery) for span in delays.believed_failing(history, name)]
    struck = [outage for outage in outages if any(delays.overlaps([outage], faults))]
    uncertain = longer(faults + struck, history.pause_s)
    return history.exemptions.grant(Exemption.UNCERTAIN_ALERT, recovery.at, uncertain)


def _overtaken(history: History, replay: Replay) -> Iterator[str]:
    youngest: dict[tuple[str, str], Item] = {}
    for receipt in history.receipts:
        for item in _latest_parts(receipt, replay):
            lane = item.service or item.group, item.channel  # each group has its own summaries
            last = youngest.get(lane)
            if last is not None and item.order < last.order:
                yield (
                    f"{receipt.at:.2f} {receipt.channel} gets {item.kind.value} #{item.incident} of "
                    f"{item.service} after {last.kind.value} #{last.incident}"
                )
            else:
                youngest[lane] = item


def _latest_parts(receipt: Receipt, replay: Replay) -> list[Item]:
    """The notification, or for each service in a digest its latest one."""
    item = replay.items.get(receipt.delivery_id)
    if item is None or item.kind is not NoticeKind.DIGEST:
        return [item] if item else []
    listed = {service for service, _ in receipt.about}
    sent = sorted((one for one in replay.parts(item.id) if one.service in listed), key=lambda one: one.order)
    return list({one.service: one for one in sent}.values())
