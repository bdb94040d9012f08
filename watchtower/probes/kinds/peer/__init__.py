"""Another peer. The probe is in probe.py, because it needs libcurl."""

from __future__ import annotations

from typing import Final

from watchtower.core.targets import PeerTarget
from watchtower.probes.kind import ProbeKind

KIND: Final = ProbeKind(
    target=PeerTarget,
    probe=f"{__name__}.probe",
    cost_ms=0.25,  # assumed to equal HTTP; not measured
)
