"""Fails the upgrade if a revision overrides what it has changed in the ConfigMap.

The values are not applied, because a revision may hold much more than they do. A peer that does not answer
fails nothing: the upgrade may be what repairs it.
"""

import json
import os
import sys
import urllib.request
from typing import Any

from watchtower.revisions.flatten import flatten

FILE = os.environ["WATCHTOWER_CONFIG"]


def comparison(url: str, text: str) -> Any:
    """How the peer compares the text with its revision, or None."""
    headers = {
        "Authorization": f"Bearer {os.environ['WATCHTOWER_TOKEN'].strip()}",
        "Content-Type": "application/json",
    }
    body = json.dumps({"text": text}).encode()
    request = urllib.request.Request(f"{url}/api/v1/config/compare", body, headers)  # noqa: S310 - the chart makes the URLs
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
            request, timeout=20
        ) as response:
            return json.load(response)
    except OSError as error:
        print(f"{url} cannot tell whether a revision overrides the values: {error}")
        return None


if __name__ == "__main__":
    values = flatten(FILE, os.environ)
    for peer in os.environ["WATCHTOWER_URL"].split():
        if (found := comparison(peer, values)) and found.get("overridden"):
            sys.exit(
                f"The values are not in force: revision {found['revision']} overrides "
                f"{', '.join(found['overridden'][:10])}. Once the pods have restarted, run "
                f"`watchtower apply {FILE}` in one of them, "
                "or `watchtower config use-files` to drop the revision."
            )
