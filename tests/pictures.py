"""Renews the pictures of the README: `python -m tests.pictures`. It needs Chromium."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent))

from support.children import started
from support.cluster.processes import wait_for
from support.notify.samples import SAMPLES
from support.repo.source import ROOT
from support.web.chromium import chromium

from watchtower.cli.demo_socket import Access, find_demo
from watchtower.notify.providers.mail.body import mail_parts

DEMO = (sys.executable, "-m", "watchtower", "demo")
LINES_S = 40
"""The services stay up for this long, so that their lines of latency have enough points."""


async def overview(demo: Access) -> bytes:
    async with chromium() as tab:
        await tab.emulate(1200, 830)
        await tab.open(f"{demo.url}/login")
        await tab.evaluate(f"token.value = {json.dumps(demo.token)}; token.form.submit()")
        await asyncio.sleep(LINES_S)  # noqa: TID251 - the picture needs this much history
        await asyncio.to_thread(subprocess.run, [*DEMO, "break", "redis"], check=True)
        await tab.wait(r"/down for [2-5]\d s/.test(document.body.innerText)", 90)
        await tab.open(f"{demo.url}/")
        # A server's default font is wider than that of any desktop.
        await tab.evaluate("document.body.style.fontFamily = 'Roboto'")
        return await tab.picture()


async def alert() -> bytes:
    with tempfile.NamedTemporaryFile("w", suffix=".html") as file:
        file.write(mail_parts(SAMPLES["cause_with_dependents"]()).html)
        file.flush()
        async with chromium() as tab:
            await tab.emulate(440, 490)
            await tab.open(Path(file.name).as_uri())
            return await tab.picture()


def main() -> None:
    if find_demo():
        sys.exit("stop the running demo first")
    (ROOT / "docs" / "alert.png").write_bytes(asyncio.run(alert()))
    with started(DEMO, stdout=subprocess.DEVNULL):
        demo = wait_for(find_demo, 60, "the demo")
        (ROOT / "docs" / "overview.png").write_bytes(asyncio.run(overview(demo)))


if __name__ == "__main__":
    main()
