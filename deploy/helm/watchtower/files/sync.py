"""Syncs the Ingresses and HTTPRoutes of this cluster, and reports the result to a heartbeat.

The argument is JSON with the values of `discovery`. The image has no kubectl, so this queries the API itself.
"""

import json
import os
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from http import HTTPStatus
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
GATEWAY_API = "gateway.networking.k8s.io"
PAUSES_S = (0, 10, 20)
"""Before each attempt. A restart of the API server or of a peer should not raise an alert."""
TIMEOUT_S = 30
MESSAGE_MAX = 120


class SyncError(Exception):
    """The message is the cause, for the alert."""


def get(path: str, what: str, *, is_optional: bool = False) -> Any:
    """A document of the Kubernetes API; None if it is optional and does not exist."""
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
    server = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    try:
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ACCOUNT / "ca.crt"))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        opener.addheaders = [("Authorization", f"Bearer {(ACCOUNT / 'token').read_text().strip()}")]
        with opener.open(f"https://{server}/apis/{path}", timeout=TIMEOUT_S) as response:
            return json.load(response)
    except (OSError, HTTPException, ValueError) as error:
        if is_optional and isinstance(error, urllib.error.HTTPError) and error.code == HTTPStatus.NOT_FOUND:
            return None
        raise SyncError(f"cannot list {what}: {error}") from None


def objects(api: str, resource: str, namespace: str, selector: str) -> Iterator[dict[str, Any]]:
    """All objects of a resource, without the large fields that the import does not read."""
    path = f"{api}/namespaces/{namespace}/{resource}" if namespace else f"{api}/{resource}"
    query = {"limit": 500, "labelSelector": selector, "continue": ""}
    while True:
        page = get(f"{path}?{urlencode(query)}", resource)
        for item in page["items"]:
            item["metadata"].pop("managedFields", None)
            yield item | {"apiVersion": api, "kind": page["kind"].removesuffix("List"), "status": None}
        query["continue"] = page["metadata"].get("continue")
        if not query["continue"]:
            return


def manifests(namespaces: list[str], selector: str) -> list[dict[str, Any]]:
    """Everything or nothing: what a partial list lacks would look deleted."""
    resources = [("networking.k8s.io/v1", "ingresses", selector)]
    if group := get(GATEWAY_API, "the versions of the Gateway API", is_optional=True):
        api = group["preferredVersion"]["groupVersion"]
        installed = {one["name"] for one in get(api, "the kinds of the Gateway API")["resources"]}
        wanted = {"httproutes": selector, "gateways": "", "listenersets": ""}
        resources += [(api, name, labels) for name, labels in wanted.items() if name in installed]
    return [
        item
        for api, resource, labels in resources
        for namespace in namespaces or [""]
        for item in objects(api, resource, namespace, labels)
    ]


def watchtower(words: list[str], given: str) -> subprocess.CompletedProcess[str]:
    """Run a command that must succeed. All that it prints goes to the log, except imported services."""
    command = ["watchtower", *words]
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False)  # noqa: S603 - the chart makes the words
    print(done.stderr if words[0] == "import" else done.stdout + done.stderr, end="")
    if done.returncode:
        raise SyncError(done.stderr.strip().rpartition("\n")[2] or f"{words[0]} ended with {done.returncode}")
    return done


def sync(options: dict[str, Any]) -> str:
    """Returns the summary of the import, which counts what was not converted. Raises SyncError."""
    found = manifests(options.get("namespaces", []), options.get("selector", ""))
    scheme = [f"--scheme={options['scheme']}"] if options.get("scheme") else []
    imported = watchtower(["import", "kubernetes", "-", *scheme], json.dumps(found))
    words = ["service", "sync", "kubernetes", "-", "--override-files", "--author=discovery", "--wait=2m"]
    watchtower([*words, "--prune"] if options.get("prune") else words, imported.stdout)
    return imported.stderr.partition("\n")[0]


def ping(message: str, *, has_failed: bool) -> bool:
    """Report the result. Returns whether a peer has recorded it."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    path = f"/ping/{os.environ['PING_KEY'].strip()}/kubernetes-discovery" + ("/fail" if has_failed else "")
    for pause_s in PAUSES_S:
        time.sleep(pause_s)
        for url in os.environ["WATCHTOWER_URL"].split():
            try:
                opener.open(url + path, message[:MESSAGE_MAX].encode(), timeout=TIMEOUT_S).close()
            except (OSError, HTTPException) as error:
                # The text of an InvalidURL has the key.
                cause = error if isinstance(error, OSError) else type(error).__name__
                print(f"{url} has not recorded the heartbeat: {cause}")
            else:
                return True
    return False


def run(options: dict[str, Any]) -> bool:
    """Returns whether an attempt has succeeded, and the peers know it."""
    for pause_s in PAUSES_S:
        time.sleep(pause_s)
        try:
            return ping(sync(options), has_failed=False)
        except SyncError as error:
            cause = str(error)
            print(f"The sync has failed: {cause}")
    ping(cause, has_failed=True)
    return False


if __name__ == "__main__":
    sys.exit(0 if run(json.loads(sys.argv[1])) else 1)
