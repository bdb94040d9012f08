"""The pysyncobj version is pinned. Any other version is refused with an error."""

from __future__ import annotations

import pytest

from watchtower.cluster.raft import internals
from watchtower.errors import ClusterError


def test_another_version_of_the_library_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """The private attributes are known for one version only; another gives a clear error."""
    monkeypatch.setattr(internals, "VERSION", "0.3.18")
    with pytest.raises(ClusterError, match=r"pysyncobj 0\.3\.18 is installed.*pip install"):
        internals.check_version()
