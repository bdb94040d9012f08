"""Messages without a majority keep the subjects, webhook fields and page keys that releases have sent."""

from __future__ import annotations

from pathlib import Path

import pytest
from compat import facts
from compat.notices import notices
from compat.promised import keep
from compat.release import RELEASES

pytestmark = pytest.mark.timeout(600)


@pytest.mark.parametrize("kind", ["webhook", pytest.param("pager", marks=pytest.mark.full)])
def test_the_messages_of_a_lost_majority(kind: str, tmp_path: Path) -> None:
    record = facts.merged(*(facts.read(one.notices.read_text()) for one in RELEASES if one.has_revisions))
    before = {subject: words for subject, words in record.items() if subject.startswith(kind)}
    keep(before, notices(tmp_path, kind))
