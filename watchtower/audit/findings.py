"""The outcomes that audit rules return. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from watchtower.core.dependencies.inferred import InferenceRule
from watchtower.core.model import Severity


class Proof(Struct, frozen=True, kw_only=True):
    """The last experiment that broke a part: its date `on` (ISO 8601), and whether its expectations held."""

    on: str
    by: str = ""
    held: bool = True
    fell: tuple[str, ...] = ()
    """The services that went down. An experiment can fail without any, for example if no alert arrives."""


class Unproven(Struct, frozen=True, kw_only=True):
    """An experiment that passed `on` a date (ISO 8601), and the `reason` why it proved nothing."""

    on: str
    by: str
    reason: str


class Acceptance(Struct, frozen=True, kw_only=True):
    """The acceptance of a risk by `owner`, up to and including the date `until` (ISO 8601)."""

    owner: str
    until: str
    reason: str = ""
    expired: bool = False


class Finding(Struct, frozen=True, kw_only=True, rename={"is_from_experiment": "from_experiment"}):
    """A violation of a rule by `subject`. `topic` is the checklist line that it fails.

    `down` and `degraded` are the services affected when the subject fails. For `fail-together`, `down` has
    the services that did, and `guess` the one on which the others may depend.
    """

    rule: str
    subject: str
    summary: str
    fix: str
    severity: Severity = Severity.WARNING
    evidence: str = ""
    topic: str = ""
    down: tuple[str, ...] = ()
    degraded: tuple[str, ...] = ()
    mitigation: str = ""
    owner: str = ""
    proven: Proof | None = None
    accepted: Acceptance | None = None
    is_from_experiment: bool = False
    guess: str = ""

    @property
    def subjects(self) -> tuple[str, ...]:
        """What accepted risks and saved reports may call it. Before 0.17.0 a guess was the subject."""
        return (self.subject, self.guess) if self.guess else (self.subject,)

    @property
    def is_open(self) -> bool:
        """Whether the finding calls for action."""
        return self.severity is not Severity.INFO and not self.is_accepted

    @property
    def counts(self) -> bool:
        """Whether it makes the audit fail. Past outages only suggest a cause; an experiment shows it."""
        return self.is_open and (self.is_from_experiment or not self.is_inferred)

    @property
    def is_accepted(self) -> bool:
        """Whether an acceptance of the risk is in force."""
        return self.accepted is not None and not self.accepted.expired

    @property
    def is_inferred(self) -> bool:
        """Whether it comes from what the peers have observed, and not from what was declared."""
        return self.rule in tuple(InferenceRule)

    @property
    def disputes_map(self) -> bool:
        """Whether it is an inference from failures that nobody has accepted."""
        return self.is_inferred and not self.is_accepted and self.rule != InferenceRule.SHARED_ADDRESS


class Gap(
    Struct,
    frozen=True,
    rename={"is_essential": "essential", "is_tolerated": "tolerated"},
):
    """Something that could not be checked. With an essential gap the audit is never clean.

    The checklist line `topic` cannot pass. A tolerated gap does not change the exit code.
    A subject that ends with `*` matches every subject with that prefix.
    If the subject summarizes several `resources`, they are listed in full.
    """

    subject: str
    reason: str
    fix: str = ""
    topic: str = ""
    is_essential: bool = False
    is_tolerated: bool = False
    resources: tuple[str, ...] = ()


class Passed(Struct, frozen=True):
    """A check that found nothing wrong."""

    subject: str
    summary: str
    topic: str = ""


class Failed(Struct, frozen=True):
    """A practice of the checklist that is not followed. Unlike a finding, it names no new way to fail."""

    subject: str
    summary: str
    fix: str
    topic: str


Outcome = Finding | Gap | Passed | Failed
Outcomes = Iterator[Outcome]
