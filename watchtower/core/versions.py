"""The command version from which each effect of `apply` exists.

A stored journal must replay to the state that its release derived, so `apply` keeps every version and reads
`State.gate`. No other code does: it runs at `model.COMMAND_VERSION` (upgrade.py).
"""

from typing import Final

MARKED_IDS_SINCE: Final = 3
"""Delivery ids, mail threads, on-call keys and action links contain a mark of the cluster's founding.
Older incidents keep unmarked ids until they end."""

PROMETHEUS_SINCE: Final = 4
"""The ledger holds alerts from Prometheus."""
AUDITS_SINCE: Final = 4
"""The ledger records the scheduled audit."""
CHAOS_SINCE: Final = 4
"""The ledger records the runs of experiments."""
FINDINGS_SINCE: Final = 4
"""Votes have findings, and the ledger has readings from AWS."""
NOTES_SINCE: Final = 4
"""Incidents have notes."""
POSTS_SINCE: Final = 4
"""Status pages have posts."""
REVISIONS_SINCE: Final = 4
"""The ledger holds revisions of the configuration."""
SWAPS_SINCE: Final = 4
"""On-call turns can be swapped."""

LATE_PINGS_SINCE: Final = 5
"""A refused ping can be recorded later."""
MISDATED_ALERTS_SINCE: Final = 5
"""A resend corrects a resolution that was due to a wrong clock."""
RETRACTIONS_SINCE: Final = 5
"""Alerts can be retracted."""
STORMS_SINCE: Final = 5
"""Digests overtake each other, missed alerts are kept for their summary,
and a delivery does not end a Retry-After."""
WORST_LEVEL_SINCE: Final = 5
"""A resolved incident keeps its worst status."""

ATTEMPT_DURATIONS_SINCE: Final = 6
"""An attempt records how long it took."""
LATER_ACKS_SINCE: Final = 6
"""An acknowledgement can outlast a retraction."""
MISDATED_PINGS_SINCE: Final = 6
"""A ping replaces one from the future."""

PAGE_OPENERS_SINCE: Final = 7
"""Pruning keeps the notification that has opened a page, and the copies of those that it keeps."""

DIGEST_SPLITS_SINCE: Final = 8
"""A digest can be split."""

BATCHES_SINCE: Final = 9
"""One entry can hold a batch of decisions."""
PARTIAL_DIGESTS_SINCE: Final = 9
"""A digest is made without the lanes whose message was sent meanwhile."""
RESERVED_PLACES_SINCE: Final = 9
"""Each channel has some places even in a full outbox."""
LAZY_PRUNING_SINCE: Final = 9
"""Not every delivery prunes a large outbox."""

ARCHIVE_NOTES_SINCE: Final = 10
"""A note can be added to an incident that has left the ledger."""
REVISION_DETAILS_SINCE: Final = 10
"""A revision has `local_hash` and `handovers`."""
CHAOS_HASHES_SINCE: Final = 10
"""A run has hashes, can be `inconclusive` or `unchecked`, and waits for a revision."""
STATUSPAGE_ROWS_SINCE: Final = 10
"""The ledger records the rows of status pages and their announced maintenance."""

POST_EDITS_SINCE: Final = 11
"""Posts can be edited and can mark rows."""

ORIGINAL_LABELS_SINCE: Final = 13
"""Alerts keep their labels as sent and their latest annotations. Silences have Alertmanager's matchers."""

PLACEMENT_SINCE: Final = 14
"""The ledger lists the peers that have substitutes. An incident can change in its reason alone."""

ARMING_SINCE: Final = 15
"""The ledger records that a heartbeat was added, paused, resumed or renamed."""

DIGEST_ACKS_SINCE: Final = 17
"""One entry acknowledges the members of a digest."""

KEPT_VOTES_SINCE: Final = 18
"""A report can change the hash of its row and keep the votes that it does not name."""
SHARED_REVISIONS_SINCE: Final = 18
"""A revision records the author of each of the changes that share it."""
RARE_PRUNING_SINCE: Final = 18
"""While many incidents are open, only some closings, withdrawals and deliveries prune the ledger."""

TOGETHER_SINCE: Final = 20
"""Alerts that follow each other on a channel for people wait for a digest, and dependents wait for a minute
after the recovery of their cause. An incident records when a condition has joined its warning."""

CERTIFICATES_SINCE: Final = 21
"""The ledger holds the certificates that expire soon."""

MAINTENANCE_HISTORY_SINCE: Final = 22
"""Maintenance has a text for customers and the time of its last edit. Status pages record its history."""

MEANINGS_SINCE: Final = 23
"""A record stores the meaning of its text as a value. core/phrases.py reads the text of older ones."""

LAST_FILE_SINCE: Final = 24
"""The history keeps the last revision that came from a file, however many edits follow it."""
EACH_FAILURE_SINCE: Final = 24
"""A program gets recoveries while their problem is open. Pruning keeps the unsent, and drops the old."""
RELAPSE_ACKS_SINCE: Final = 24
"""Whoever has acknowledged a problem can do so again for its relapse."""
