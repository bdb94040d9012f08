"""Messages without a majority keep the subjects, webhook fields and page keys that releases have sent."""

from __future__ import annotations

from pathlib import Path

import pytest
from compat.notices import notices
from compat.promised import keep, sent_without_majority

pytestmark = pytest.mark.timeout(600)


@pytest.mark.parametrize("kind", ["webhook", pytest.param("pager", marks=pytest.mark.full)])
def test_the_messages_of_a_lost_majority(kind: str, tmp_path: Path) -> None:
    record = sent_without_majority()
    before = {subject: words for subject, words in record.items() if subject.startswith(kind)}
    keep(before, notices(tmp_path, kind))
