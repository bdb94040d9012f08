"""Accessibility checks with axe-core."""

from __future__ import annotations

import hashlib
from functools import cache

from support.downloads import downloads
from support.web.chromium import Tab

SHA256 = "29348999450cdf2849a8e70b7912fc2da85a849da39c0d0d5394f51d4a9ed95c"
# Without `preload`, which fetches the style sheets again and may run into the Content-Security-Policy.
_RUN = """axe.run({preload: false, resultTypes: ['violations']}).then(found => found.violations.map(
    one => `${one.impact} ${one.id}: ${one.nodes[0].html.slice(0, 200)} ${one.nodes[0].failureSummary}`))"""


@cache
def _source() -> str:
    script = (downloads() / "node_modules/axe-core/axe.min.js").read_bytes()
    assert hashlib.sha256(script).hexdigest() == SHA256
    return script.decode()


async def violations(tab: Tab) -> list[str]:
    """What axe finds in the open page, one line for each rule, beginning with its impact."""
    if await tab.evaluate("typeof axe === 'undefined'"):
        await tab.evaluate(_source() + ";0")
    return list(await tab.evaluate(_RUN))
