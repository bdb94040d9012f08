"""A guard against catastrophic work that a busy machine does not trigger."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator


@contextlib.contextmanager
def cpu_at_most(limit_s: float) -> Iterator[None]:
    """Fails if the block, or each call of the decorated function, takes more CPU time of this thread."""
    began_s = time.thread_time()
    yield
    assert time.thread_time() - began_s < limit_s
