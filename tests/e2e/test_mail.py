"""Every kind of mail in a real Chromium, at the widths of a phone and of a reading pane, light and dark."""

from __future__ import annotations

import asyncio
import re
from itertools import product
from pathlib import Path

import pytest
from support.notify.samples import SAMPLES
from support.web.axe import violations
from support.web.chromium import chromium, chromium_path

from watchtower.notify.providers.mail.body import mail_parts

pytestmark = [pytest.mark.skipif(chromium_path() is None, reason="needs chromium"), pytest.mark.timeout(600)]

BUTTONS = "[...document.querySelectorAll('a.button')].map(one => one.getBoundingClientRect().bottom)"
SCREEN_PX = 640
HEADER_PX = 200
"""What a mail client takes of the screen for its bars, the subject and the sender."""


def test_a_mail_fits_the_screen_and_has_its_button_on_the_first(tmp_path: Path) -> None:
    async def main() -> None:
        async with chromium() as tab:
            for name, sample in SAMPLES.items():
                path = tmp_path / f"{name}.html"
                path.write_text(mail_parts(sample()).html)
                await tab.open(path.as_uri())
                for width, style in ((700, "all"), (360, "all"), (360, "none")):
                    await tab.emulate(width, SCREEN_PX)
                    await tab.evaluate(f"document.querySelector('style').media = '{style}'")
                    assert await tab.evaluate("document.documentElement.scrollWidth") <= width, name
                    bottoms = await tab.evaluate(BUTTONS)
                    assert len(bottoms) <= 1, name
                    assert sum(bottoms) <= SCREEN_PX - HEADER_PX * (name != "longest"), name

    asyncio.run(main())


def test_a_mail_is_readable_in_light_and_dark(tmp_path: Path) -> None:
    async def main() -> None:
        names = ("repeat", "degraded", "digest_of_recoveries", "test", "post")
        async with chromium() as tab:
            for name, scheme in product(names, ("light", "dark")):
                path = tmp_path / f"{name}-{scheme}.html"
                path.write_text(mail_parts(SAMPLES[name]()).html)
                await tab.open(path.as_uri())
                await tab.emulate(360, scheme=scheme)
                found = [one for one in await violations(tab) if not re.match(r"\w+ (landmark|region)", one)]
                assert not found, path.name

    asyncio.run(main())
