"""Makes the peers that are given as NAME=URL the members. The admin token is in WATCHTOWER_TOKEN.

A rollout cannot bring the new list to the old peers: it waits for the new ones, which are not ready before
they are members. So this reloads each peer until the kubelet has updated its file.
"""

import json
import os
import subprocess
import sys
import time
import urllib.request
from typing import Any

PAUSE_S = 3


def request(method: str, url: str) -> Any:
    """The response of a peer, or None. A new peer accepts no token until it is a member."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.addheaders = [("Authorization", f"Bearer {os.environ['WATCHTOWER_TOKEN'].strip()}")]
    try:
        with opener.open(url, b"" if method == "POST" else None, timeout=30) as response:
            return json.load(response)
    except OSError as error:
        print(f"{url}: {error}")
        return None


def advance(peers: dict[str, str]) -> bool:
    """Take the next step. Returns whether every peer has the wanted list and members."""
    docs = {url: doc for url in peers.values() if (doc := request("GET", f"{url}/api/v1/cluster"))}
    outdated = [url for url, doc in docs.items() if set(doc["file_peers"]) != set(peers)]
    for url in outdated:
        print(f"reloading {url}, which has the previous list of peers")
        request("POST", f"{url}/-/reload")
    if outdated:
        return False
    if all(set(doc["members"]) == set(peers) for doc in docs.values()):
        return len(docs) == len(peers)
    members = max(docs.values(), key=lambda doc: doc["members_gen"])["members"]
    if sum(doc["peer"] in members for doc in docs.values()) <= len(members) // 2:
        # Only the peers that stay count, or this would remove those that return to restore the majority.
        print("there is no majority; if you have lowered `peers`, set the previous number again")
        return False
    command = ["watchtower", "cluster", "resize", "--yes", *(f"--url={url}" for url in docs)]
    subprocess.run(command, check=False)  # noqa: S603 - the chart makes the URLs
    return False


if __name__ == "__main__":
    wanted = dict(argument.split("=", 1) for argument in sys.argv[1:])
    while not advance(wanted):
        time.sleep(PAUSE_S)
    print(f"All {len(wanted)} peers are members.")
