"""The recipes for oauth2-proxy and Authelia in a real nginx and Chromium. A stand-in knows the sessions."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.servers.daemons import nginx
from support.web.chromium import Tab, chromium, chromium_path
from support.web.proxies import MANUAL, blocks, localized, with_locations
from support.web.world import READ, TOKENS, World, serving, world

from watchtower.config.loader import load
from watchtower.core.model import Level

pytestmark = [pytest.mark.skipif(chromium_path() is None, reason="needs chromium"), pytest.mark.timeout(300)]

LOGIN = MANUAL.with_name("login.md")
ACK = "/api/v1/incidents/1/ack"
OTHERS = """
map $cookie_session $member_of { jane "staff,on-call"; joe staff; default ""; }
server {
  listen {1};
  location = /oauth2/auth {
    add_header X-Auth-Request-Email $cookie_session always;
    add_header X-Auth-Request-Groups $member_of always;
    if ($cookie_session) { return 202; }
    return 401;
  }
  location = /api/authz/auth-request {
    add_header Remote-User $cookie_session; add_header Remote-Groups $member_of;
    add_header Location http://{1}/ always;
    if ($cookie_session) { return 200; }
    return 401;
  }
  location / { default_type text/html; return 200 "<body>Sign in"; }
}
"""


async def _other_site(tab: Tab, made: World, other: str, base: str, peer: str) -> None:
    """It may read with a token. The browser sends its changes with Jane's cookie, and they are refused."""
    await tab.open(f"{other}/")
    read = (
        f"fetch('{peer}/api/v1/health', {{headers: {{Authorization: 'Bearer {READ}'}}, credentials: '%s'}})"
    )
    for credentials, status in (("omit", 503), ("include", 0)):
        assert await tab.evaluate(f"{read % credentials}.then(one => one.status, () => 0)") == status
    for path in (ACK, "/incidents/1/ack"):
        await tab.open(f"{other}/")
        form = f"<form method=post enctype=text/plain action={base}{path}></form>"
        await tab.evaluate(f"document.body.innerHTML = '{form}'; document.forms[0].submit()")
        await tab.wait("document.body.innerText.includes('origin is neither http.public_url')")
    assert made.submitted == []


@pytest.mark.parametrize("recipe", blocks("nginx", LOGIN), ids=["oauth2-proxy", "authelia"])
def test_groups_come_only_from_the_login(tmp_path: Path, recipe: str) -> None:
    """A client's own headers grant nothing, and Jane acknowledges without a token."""

    async def main() -> None:
        made = world(applies=True)
        made.judge("shop", Level.DOWN, "3 of 3 peers see it down", down=3)
        made.open("shop", 1)
        async with serving(made) as (server, http), chromium() as tab:
            text = with_locations(re.sub(r"127.0.0.1:\d+", "{1}", recipe))
            with nginx(tmp_path, localized(text, tmp_path, [server.port] * 3) + OTHERS, 2) as (ports, _):
                base, other = f"https://127.0.0.1:{ports[0]}", f"http://127.0.0.1:{ports[1]}"
                keys = blocks("yaml", LOGIN)[0].replace("https://watch.example.com", base)
                file = tmp_path / "watchtower.yaml"
                file.write_text(keys.replace("10.0.1.5", "127.0.0.1") + f"  cors_origins: {other.upper()}/\n")
                said = replace(load(file, peer=None, environ={}).http, tokens=TOKENS)
                made.turn(settings=replace(made.snap.settings, http=said))
                server.reload(made.snap.settings)

                for user, expected in (("", "Sign in"), ("guest", "token needed"), ("joe", "none of your")):
                    own = ("X-Remote-Groups", "X_Remote_Groups", "Remote-Groups", "X-Auth-Request-Groups")
                    headers = dict.fromkeys(own, "platform") | {"Cookie": f"session={user}"}
                    async with http.post(base + ACK, headers=headers, ssl=False) as answer:
                        assert expected in await answer.text()
                async with http.get(f"{base}/status/none", ssl=False) as answer:
                    assert answer.status == 404

                await tab.call("Security.setIgnoreCertificateErrors", ignore=True)
                cookie = {"name": "session", "value": "jane", "secure": True, "sameSite": "None"}
                await tab.call("Network.setCookie", url=base, **cookie)
                await _other_site(tab, made, other, base, f"http://127.0.0.1:{server.port}")
                await tab.open(f"{base}/incidents/1")
                await tab.wait("document.getElementById('link-state').textContent === 'live'")
                await tab.evaluate("document.querySelector('#ack button').click()")
                await tab.wait("document.body.innerText.toLowerCase().includes('acknowledged by')")
                assert made.snap.state.incidents[1].ack.by == "jane"

    asyncio.run(main())
