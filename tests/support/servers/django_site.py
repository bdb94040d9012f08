"""Starts django_app.py, and writes the services that log in to it."""

from __future__ import annotations

import contextlib
import json
import ssl
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

from support.ports import free_port
from support.servers.daemons import running
from support.servers.targets import Authority

PASSWORD = 'c0rrect "horse" & b+ttery\\=100%'


class DjangoSite:
    """The site at `url`, whose user `probe` has PASSWORD."""

    def __init__(self, url: str, ca_file: str) -> None:
        self.url, self.ca_file = url, ca_file

    def control(self, **changes: str) -> dict[str, Any]:
        """Set `password` or `log_out`. Returns the `refused` logins, and the `secrets` that were sent."""
        context = ssl.create_default_context(cafile=self.ca_file)
        with urlopen(f"{self.url}/control?{urlencode(changes)}", timeout=30, context=context) as answer:  # noqa: S310 - our own server
            return json.load(answer)

    def form_service(self) -> dict[str, Any]:
        """It has no conditions, so the login page must not pass for the orders."""
        login = f"{self.url}/accounts/login/"
        fields = {"username": "probe", "password": "${PASSWORD}", "csrfmiddlewaretoken": "{{csrf}}"}
        steps = [
            {"url": login, "keep": {"csrf": 'body ~ name="csrfmiddlewaretoken" value="([^"]+)"'}},
            {"url": login, "form": fields},
        ]
        return {"url": f"{self.url}/orders/", "ca": self.ca_file, "before": steps}

    def api_service(self) -> dict[str, Any]:
        body = '{"username": "probe", "password": "${PASSWORD}"}'
        step = {
            "url": f"{self.url}/api/token/",
            "method": "POST",
            "body": body,
            "keep": {"token": "json.token"},
        }
        return {
            "url": f"{self.url}/api/orders/",
            "ca": self.ca_file,
            "headers": {"Authorization": "Token {{token}}"},
            "before": [step],
            "expect": ["status == 200", "length(json.orders) > 0"],
        }


@contextlib.contextmanager
def django_site(folder: Path) -> Iterator[DjangoSite]:
    """Over TLS, where Django also checks the origin of a form."""
    port, authority = free_port(), Authority(folder)
    app = Path(__file__).with_name("django_app.py")
    words = [
        sys.executable,
        "-P",
        str(app),
        str(folder),
        str(port),
        PASSWORD,
        str(authority.pem("localhost")),
    ]
    with running(words, port):
        yield DjangoSite(f"https://localhost:{port}", str(authority.ca_file))
