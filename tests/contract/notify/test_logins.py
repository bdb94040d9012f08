"""A failed login or lookup has delivered nothing. A proxy on loopback leads every provider to one sink."""

from __future__ import annotations

import importlib
import inspect
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from aiohttp import web
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from support.cluster.processes import wait_for
from support.notify.builders import MESSAGE, settings
from support.servers.proxies import Proxy, in_thread
from support.sinks.authority import make_ca
from support.sinks.http import HttpSink

from watchtower.core.model import Outcome
from watchtower.notify.delivery import logins, transport
from watchtower.notify.delivery.recorder import Recorder

HOSTS = (
    "chat.test", "public.api.bsky.app", "plc.directory", "fcm.googleapis.com", "api.sendpulse.com",
    "*.reddit.com", "sns.us-east-1.amazonaws.com", "api.telegram.org", "qyapi.weixin.qq.com",
)  # fmt: skip
URLS = {
    "matrix": "matrixs://me:pw123456@chat.test/#ops?discovery=no&e2ee=no",
    "rocket": "rockets://me:pw123456@chat.test/#ops",
    "bluesky": "bluesky://me@app-password",
    "fcm": "fcm://project/device?keyfile={key}",
    "sendpulse": "sendpulse://wt@example.com/id/secret/ops@example.com",
    "reddit": "reddit://me:pw123456@id/secret/ops",
    "sns": "sns://AKIAEXAMPLE/secret/us-east-1/#ops",
    "telegram": "tgram://123456789:abcdefg_hijklmnop/",
    "wechat": "wechat://corp:secret@1000002/@ann",
}
WELCOME = {
    "ok": True, "status": "success", "errcode": 0, "access_token": "t", "expires_in": 3600,
    "data": {"authToken": "t", "userId": "u"}, "user_id": "@me:chat.test", "room_id": "!r:chat.test",
    "did": "did:plc:me", "accessJwt": "t", "refreshJwt": "t", "json": {"errors": []},
    "service": [{"type": "AtprotoPersonalDataServer", "serviceEndpoint": "https://chat.test"}],
    "result": [{"message": {"from": {"id": 1, "first_name": "Ann"}}}],
}  # fmt: skip


class Provider(HttpSink):
    """Fails with `login` until it gets the message, with `message` for that, and with `logout` after it."""

    login = message = logout = "200"

    async def _answer(self, request, _mode, body):
        how = self.message if "Checkout" in body + request.path_qs else self.login
        how = {"logout": self.logout, "register": "403"}.get(request.path.rpartition("/")[2], how)
        if not how.isdigit():
            return await super()._answer(request, how, body)
        if "Action=" in body:
            return web.Response(status=int(how), text="<R><TopicArn>arn:ops</TopicArn></R>")
        return web.json_response(WELCOME if how == "200" else {}, status=int(how))


@pytest.fixture(scope="module")
def key(tmp_path_factory):
    """The key file of a service account at Google."""
    pem = rsa.generate_private_key(65537, 2048).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    account = {"type": "service_account", "project_id": "project", "client_email": "wt@example.com"}
    account |= {"private_key": pem.decode(), "private_key_id": "1", "token_uri": "https://chat.test/token"}
    path = tmp_path_factory.mktemp("fcm") / "key.json"
    path.write_text(json.dumps(account))
    return path


@pytest.fixture
def provider(tmp_path, monkeypatch):
    """The sink, as every host."""
    ca = make_ca(tmp_path, *HOSTS)
    with Provider(tls=ca.context) as sink, in_thread(Proxy(onward={"*": sink.port})) as proxy:
        monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{proxy.port}")
        monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(ca.ca_file))
        monkeypatch.delenv("NO_PROXY", raising=False)
        yield sink


def send(url, seen=None):
    """One attempt."""
    return transport.attempt(
        settings({"chat": url}).channels["chat"], MESSAGE, seen or Recorder(lambda: True)
    )


@pytest.mark.parametrize("name", URLS)
def test_only_the_request_with_the_message_may_have_delivered_it(provider, key, name):
    for provider.login, provider.message, outcome, words in (
        ("504", "200", Outcome.NOT_SENT, "the login or lookup failed: HTTP 504"),
        ("reset", "200", Outcome.NOT_SENT, "the login or lookup failed"),
        ("503", "200", Outcome.REJECTED, "HTTP 503"),
        ("200", "504", Outcome.AMBIGUOUS, "sent, then HTTP 504"),
        ("200", "200", Outcome.ACCEPTED, "HTTP 200"),
    ):
        ending = send(URLS[name].format(key=key))
        assert (ending.outcome, ending.is_permanent) == (outcome, False), ending.detail
        assert words in ending.detail


def test_a_refused_login_is_permanent(provider):
    provider.login = "401"
    assert send(URLS["rocket"]).is_permanent


@pytest.mark.parametrize(("message", "outcome"), [("200", Outcome.ACCEPTED), ("403", Outcome.REJECTED)])
def test_a_lost_logout_changes_nothing(provider, message, outcome):
    provider.message, provider.logout = message, "504"
    assert send(URLS["rocket"]).outcome is outcome


@pytest.mark.parametrize("url", ["jsons://chat.test/oauth2/token", "forms://chat.test/login?method=get"])
def test_neither_path_nor_method_makes_a_login(provider, url):
    provider.message = "504"
    assert send(url).outcome is Outcome.AMBIGUOUS


@pytest.mark.parametrize(
    ("step", "count", "outcome"),
    [("login", 1, Outcome.NOT_SENT), ("message", 2, Outcome.AMBIGUOUS), ("logout", 3, Outcome.AMBIGUOUS)],
)
def test_nothing_is_sent_after_a_hanging_request_is_abandoned(provider, step, count, outcome):
    setattr(provider, step, "hang")
    seen = Recorder(lambda: True)
    with ThreadPoolExecutor() as pool:
        pool.submit(send, URLS["rocket"], seen)
        wait_for(lambda: len(provider.received) == count, 10, "the request")
        assert seen.abandon().outcome is outcome
    assert len(provider.received) == count


@pytest.mark.parametrize("name", logins.FUNCTIONS)
def test_the_listed_functions_exist_and_are_not_given_the_message(name):
    """Another release of apprise may rename them."""
    module = importlib.import_module(logins.PACKAGE + name)
    classes = [one for one in vars(module).values() if inspect.isclass(one)]
    for function in logins.FUNCTIONS[name]:
        (found,) = (vars(one)[function] for one in classes if function in vars(one))
        parameters = inspect.signature(getattr(found, "fget", found)).parameters
        assert parameters.keys().isdisjoint(("body", "title", "payload"))
