"""Tokens that change while a peer runs."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import ssl
from urllib.parse import parse_qsl

import pytest
from support.probes.probing import PATIENCE_S, probe_once
from support.servers.targets import Authority, HttpServer, Listener, http
from support.servers.tls import tls_server

from watchtower.clock import SystemClock
from watchtower.config.loader import service_from_url
from watchtower.errors import ConfigError
from watchtower.probes.net import tokens
from watchtower.probes.prober import Prober

FIRST, SECOND = "first-0123456789", "second-0123456789"


@contextlib.asynccontextmanager
async def _probing(answer, **keys):
    """A function that probes, and returns the result and the tokens that the service has received."""
    prober = Prober(SystemClock(), "a", lambda _: True)
    async with HttpServer({"/": answer}) as server:
        service = service_from_url(server.url(), options=keys)

        async def probe():
            server.heads.clear()
            result = await prober.probe(service, SystemClock().now().boot + PATIENCE_S)
            return result, re.findall(r"Authorization: Bearer (.*)\r", "".join(server.heads))

        yield probe
    await prober.close()


def test_a_rotated_token_is_sent_and_each_is_masked(tmp_path):
    """The link is replaced, as in a volume of Kubernetes."""
    link = tmp_path / "token"

    async def run():
        echo = http(200, f"{FIRST} {SECOND}".encode())
        async with _probing(echo, auth={"bearer_file": str(link)}, expect="body == ok") as probe:
            for token in (FIRST, SECOND):
                (tmp_path / token).write_text(f"\ufeff{token}\r\n")
                link.unlink(missing_ok=True)
                link.symlink_to(token)
                result, sent = await probe()
                assert sent == [token]
            assert result.text == 'body is "*** ***" (expected ok)'

    asyncio.run(run())


@pytest.mark.parametrize(
    ("spoil", "problem"),
    [
        (lambda path: path.write_text("\n"), "is empty"),
        (lambda _: None, "cannot be read (No such file or directory)"),
        (lambda path: path.write_text("one\nX-Other: two"), "is not one line of ASCII, up to 16 KiB"),
        (lambda path: path.write_text(SECOND, "utf-16"), "is not one line of ASCII, up to 16 KiB"),
        (os.mkfifo, "does not respond"),
    ],
)
def test_a_file_without_a_token_keeps_the_last(tmp_path, spoil, problem):
    path = tmp_path / "token"
    path.write_text(FIRST)

    async def run():
        async with _probing(http(401), auth={"bearer_file": str(path)}) as probe:
            await probe()
            path.unlink()
            spoil(path)
            result, sent = await probe()
            assert sent == [FIRST]
            assert result.text.endswith(f"is refused, and the token file {problem}")
        async with _probing(http(200), auth={"bearer_file": str(path)}) as probe:
            result, sent = await probe()
            assert (result.opinion, result.text, sent) == ("unknown", f"the token file {problem}", [])

    asyncio.run(run())
    if path.is_fifo():
        path.write_text("")  # ends the threads that wait for it


def test_a_token_without_a_lifetime_is_renewed_after_an_outage_of_its_issuer(monkeypatch):
    monkeypatch.setattr(tokens, "_TOKEN_RETRY_S", 0.0)
    first, second = (http(200, f'{{"access_token": "{one}"}}'.encode()) for one in (FIRST, SECOND))

    async def run():
        async with HttpServer({}) as issuer:
            auth = {"oauth2": {"token_url": issuer.url(), "client_id": "me", "client_secret": "s"}}
            async with _probing(http(401), auth=auth) as probe:
                for answer, sent in ((first, [FIRST]), (http(503), []), (second, [SECOND])):
                    issuer.answers["/"] = answer
                    assert (await probe())[1] == sent

    asyncio.run(run())


@pytest.mark.parametrize("method", ["client_secret_basic", "client_secret_post"])
def test_the_request_for_a_token(method):
    client = {"client_id": "me", "client_secret": "a+b&c=d %"}
    api = {"audience": "https://api.example.com/", "resource": "urn:example:orders"}
    requests = []

    async def issue(reader, writer):
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        body = await reader.readexactly(int(re.search(r"Content-Length: (\d+)", head)[1]))
        requests.append(
            ("Authorization: Basic" in head, dict(parse_qsl(body.decode(), keep_blank_values=True)))
        )
        writer.write(http(200, f'{{"access_token": "{FIRST}"}}'.encode()))

    async def run():
        async with Listener(issue) as issuer:
            auth = {"oauth2": {"token_url": issuer.url(), "auth_method": method, **client, **api}}
            async with _probing(http(200, FIRST.encode()), auth=auth, expect="body == ok") as probe:
                return await probe()

    result, sent = asyncio.run(run())
    form = {"grant_type": "client_credentials", **api}
    assert requests == [(True, form) if method == "client_secret_basic" else (False, form | client)]
    assert (sent, result.text) == ([FIRST], 'body is "***" (expected ok)')


GRANT = http(201, f'{{"access_token": "{FIRST}"}}'.encode())
CLIENT = {"client_id": "me", "client_secret": "hunter22"}


@pytest.fixture
def authorities(tmp_path, monkeypatch):
    """`public` is the system's, and `company` that of the service."""
    made = {}
    for name in ("public", "company", "other"):
        (tmp_path / name).mkdir()
        made[name] = Authority(tmp_path / name, name)
    monkeypatch.setenv("SSL_CERT_FILE", str(made["public"].ca_file))
    return made


def _with_issuer(context, company, oauth2, *, is_same_origin=False, **keys):
    """The result for a service of `company`, and the requests that reached the token endpoint."""

    async def run():
        async with (
            HttpServer({"/": http(200), "/token": GRANT}, context) as issuer,
            HttpServer({"/": http(200)}, company.context("127.0.0.1")) as api,
        ):
            auth = {"oauth2": {"token_url": issuer.url("/token"), **oauth2}}
            url = (issuer if is_same_origin else api).url()
            service = service_from_url(url, options={"ca": str(company.ca_file), "auth": auth, **keys})
            return await probe_once(service.target), [head for head in issuer.heads if "/token" in head]

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("signer", "ca", "is_trusted"),
    [
        ("company", "", True),
        ("public", "", False),
        ("public", "system", True),
        ("company", "system", False),
        ("other", "other", True),
        ("public", "other", False),
    ],
)
def test_the_secret_goes_only_to_a_trusted_endpoint(authorities, signer, ca, is_trusted):
    own = {"ca": str(authorities[ca].ca_file) if ca in authorities else ca} if ca else {}
    result, asked = _with_issuer(
        authorities[signer].context("127.0.0.1"), authorities["company"], CLIENT | own
    )
    assert (result.opinion, len(asked)) == (("up", 1) if is_trusted else ("unknown", 0)), result.text
    assert is_trusted or "its certificate is not trusted; set `auth.oauth2.ca` to" in result.text


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_token_endpoint_that_requires_a_client_certificate(authorities, version):
    company = authorities["company"]
    context, cert = company.context("127.0.0.1"), {"cert": str(company.pem("monitor"))}
    context.load_verify_locations(company.ca_file)
    context.verify_mode, context.maximum_version = ssl.CERT_REQUIRED, version

    assert _with_issuer(context, company, CLIENT | cert)[0].opinion == "up"
    assert _with_issuer(context, company, CLIENT, is_same_origin=True, **cert)[0].opinion == "up"
    elsewhere, _ = _with_issuer(context, company, CLIENT, **cert)
    assert elsewhere.text.endswith("`auth.oauth2.cert`"), elsewhere.text
    with tls_server("https", context) as port:  # unlike asyncio, it sends an alert
        refused, _ = _with_issuer(context, company, CLIENT | {"token_url": f"https://127.0.0.1:{port}/"})
    assert refused.text.endswith("the server requires a client certificate; set `auth.oauth2.cert`")
    result, (head,) = _with_issuer(
        context, company, {"client_id": "me", "auth_method": "tls_client_auth"} | cert
    )
    assert (result.opinion, "Authorization" in head) == ("up", False)


def test_a_long_url_does_not_push_the_reason_out(authorities):
    oauth2 = {"token_url": "http://127.0.0.1:1/" + "tenant/" * 40, **CLIENT}
    service = service_from_url("http://127.0.0.1:1/", options={"auth": {"oauth2": oauth2}})
    assert asyncio.run(probe_once(service.target)).text.endswith("…: connection refused by 127.0.0.1:1")


@pytest.mark.parametrize(
    ("keys", "what"),
    [
        ({"client_id": "me"}, "`client_secret` is missing"),
        (CLIENT | {"key": "/etc/a.pem"}, "a key without its certificate"),
        (CLIENT | {"ca": "public"}, "or write system"),
        (CLIENT | {"cert": "/etc/a.pem", "token_url": "http://id.test/"}, "`cert` needs TLS"),
        (CLIENT | {"cert": "/etc/a.pem", "auth_method": "tls_client_auth"}, "sends no secret"),
        ({"client_id": "me", "auth_method": "tls_client_auth"}, "needs a client certificate"),
    ],
)
def test_keys_that_do_not_go_together(keys, what):
    with pytest.raises(ConfigError, match=what):
        service_from_url(
            "https://api.test/", options={"auth": {"oauth2": {"token_url": "https://id.test/"} | keys}}
        )
