"""Filling in forms in a browser."""

from __future__ import annotations

import json

import pytest
from support.web.axe import violations
from support.web.chromium import Tab

WITHIN_S = 60.0


async def press(tab: Tab, label: str, then: str, **fields: str) -> None:
    """Fill in fields, press a button or link, and wait for a new page that says `then`."""
    for name, value in fields.items():
        await tab.evaluate(f"document.getElementById('{name}').value = {json.dumps(value)}")
    found = f"[...document.querySelectorAll('button, a')].find(one => one.textContent === {label!r})"
    await tab.evaluate(f"window.isOld = true; {found}.click()")
    try:
        await tab.wait(f"!window.isOld && document.body.innerText.includes({then!r})", WITHIN_S)
    except TimeoutError:
        pytest.fail(f"no {then!r} in: {await tab.evaluate('document.body.innerText')}")


async def check_page(tab: Tab) -> None:
    """The page fits a phone and is accessible."""
    await tab.emulate(360)
    assert await tab.evaluate("document.documentElement.scrollWidth") <= 360
    await tab.emulate(1280)
    assert await violations(tab) == []
