"""`python -m support.cluster.faulty_peer run ...` is `watchtower`, but SIGUSR1 injects a fault.

On the signal it reads the file named in WT_FAULT: `block 2` holds its app loop for two seconds while its
Raft thread goes on, `clock 3600` shifts its wall clock by that many seconds from its true time.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from pathlib import Path

from watchtower.cli.main import main

_true_time = time.time


def inject(_number: int, _frame: object) -> None:
    """Inject the fault that the file describes, in the thread of the event loop."""
    kind, amount = Path(os.environ["WT_FAULT"]).read_text().split()
    if kind == "block":
        # The signal may have come while the loop holds a lock that the Raft and links threads need.
        asyncio.get_running_loop().call_soon_threadsafe(time.sleep, float(amount))
    elif kind == "clock":
        shift_s = float(amount)
        time.time = lambda: _true_time() + shift_s


if __name__ == "__main__":
    signal.signal(signal.SIGUSR1, inject)
    sys.argv[0] = "watchtower"
    main()
