"""The command version from which each effect of `apply` exists.

All peers must derive the same state from the log, also during an upgrade. So a new effect is used only when
`State.gate` has reached its version, which happens when every member knows it (docs/internals/cluster.md).
The newest version is `model.COMMAND_VERSION`.
"""

from typing import Final

HOURLY_SLOWDOWN_SINCE: Final = 2
"""The default hourly limit slows a channel down. Older senders stop until the next hour."""

MARKED_IDS_SINCE: Final = 3
"""Delivery ids, mail threads, on-call keys and action links contain a mark of the cluster's founding.
Older incidents keep unmarked ids until they end."""
MISSED_SUMMARIES_SINCE: Final = 3
"""Missed alerts are summarized."""
JOB_RUNS_SINCE: Final = 3
"""The runs of a job are tracked separately."""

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
DIGEST_PAGES_SINCE: Final = 5
"""A digest has a page of its own."""
GROUPING_PAUSES_SINCE: Final = 5
"""An incident records for how long the limit of grouping was paused."""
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

ROUTE53_FALLBACKS_SINCE: Final = 12
"""The sides of a reading have `fallbacks`."""

ORIGINAL_LABELS_SINCE: Final = 13
"""Alerts keep their labels as sent and their latest annotations. Silences have Alertmanager's matchers."""
GROUPS_SINCE: Final = 13
"""Notifications can wait for a group or be inhibited, and channels can decline recoveries."""

PLACEMENT_SINCE: Final = 14
"""The ledger lists the peers that have substitutes. An incident can change in its reason alone."""
LARGE_REVISIONS_SINCE: Final = 14
"""Every peer can load a revision of more than 10,000 services or 4 MiB. `apply` does not depend on this."""

HELD_SUMMARIES_SINCE: Final = 15
"""An outage that ends while it waits for a cause is summarized."""
EXTRA_PAGES_SINCE: Final = 15
"""An incident can have several pages on a channel, each with a recovery of its own."""
PASTED_PAGERS_SINCE: Final = 15
"""Every peer knows an on-call service by its pasted https:// URL. `apply` does not depend on this."""
PINNED_VOTES_SINCE: Final = 15
"""While configurations differ, a peer lists its up votes on the services that name it. `apply` does not
depend on this."""
ARMING_SINCE: Final = 15
"""The ledger records that a heartbeat was added, paused, resumed or renamed."""

ROUTE53_VIEWS_SINCE: Final = 16
"""A reading has the requests of health checks, target health, nested records and the sides for IPv6."""
FOLLOWED_SINCE: Final = 16
"""A run records the services that went down with its fault against the map, and is kept for them."""

DIGEST_ACKS_SINCE: Final = 17
"""One entry acknowledges the members of a digest."""

KEPT_VOTES_SINCE: Final = 18
"""A report can change the hash of its row and keep the votes that it does not name."""
SHARED_REVISIONS_SINCE: Final = 18
"""A revision records the author of each of the changes that share it."""
RARE_PRUNING_SINCE: Final = 18
"""While many incidents are open, only some closings, withdrawals and deliveries prune the ledger."""

PROBLEMS_SINCE: Final = 19
"""An incident has a `course`: its outages and its warning each have their own alerts, pages and end. Votes
name the failing conditions, and count the failed probes."""

TOGETHER_SINCE: Final = 20
"""Alerts that follow each other on a channel for people wait for a digest, and dependents wait for a minute
after the recovery of their cause. An incident records when a condition has joined its warning."""

CERTIFICATES_SINCE: Final = 21
"""The ledger holds the certificates that expire soon."""
INTERNAL_WARNINGS_SINCE: Final = 21
"""Every peer can read the layer INTERNAL of the uptime history. `apply` does not depend on this."""

MAINTENANCE_HISTORY_SINCE: Final = 22
"""Maintenance has a text for customers and the time of its last edit. Status pages record its history."""

MEANINGS_SINCE: Final = 23
"""A record stores the meaning of its text as a value. core/phrases.py reads the text of older ones."""

FIRST_PINGS_SINCE: Final = 24
"""A job that has never pinged can be down. Older alerters would close its incident. `apply` does not depend
on this."""
LAST_FILE_SINCE: Final = 24
"""The history keeps the last revision that came from a file, however many edits follow it."""
