"""The manual as a site, built by the command of CONTRIBUTING.md."""

from __future__ import annotations

import asyncio
import subprocess
import sys

import pytest
from support.repo.source import ROOT
from support.web.chromium import chromium

pytestmark = pytest.mark.timeout(600)

SEARCHES = {"replace+dead+host": "operations/replace-a-host", "mute+database": "guide/muting"}


def test_the_site_has_no_dead_link_and_can_be_searched(tmp_path):
    build = [sys.executable, "-m", "sphinx", "--quiet", "-W", "-c", "docs", ".", tmp_path]
    done = subprocess.run(build, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr

    async def search():
        async with chromium() as tab:
            for words, page in SEARCHES.items():
                await tab.open(f"{(tmp_path / 'search.html').as_uri()}?q={words}")
                await tab.wait(f"!!document.querySelector('#search-results a[href*=\"{page}\"]')", 60)

    asyncio.run(search())
