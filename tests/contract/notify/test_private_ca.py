"""The `ca` of a channel or the watchdog is trusted besides the public authorities."""

from __future__ import annotations

import asyncio
import os
import ssl
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, pkcs7
from msgspec.structs import replace
from requests.utils import DEFAULT_CA_BUNDLE_PATH
from support.notify.builders import MESSAGE, settings
from support.sinks.authority import make_ca
from support.sinks.http import HttpSink
from support.sinks.mail import MailSink

from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.notify import watchdog
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.claims import Trace
from watchtower.notify.delivery.recorder import Recorder
from watchtower.outbound import private_ca, public_roots
from watchtower.outbound.failures import CaFileError

PUBLIC = Path(DEFAULT_CA_BUNDLE_PATH)
VARIABLES = ("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")


@pytest.fixture
def ca(tmp_path):
    """The private authority."""
    return make_ca(tmp_path)


@pytest.fixture(autouse=True)
def public(tmp_path_factory, monkeypatch):
    """An authority in the place of the public ones."""
    made = make_ca(tmp_path_factory.mktemp("public"))
    monkeypatch.setenv("SSL_CERT_FILE", str(made.ca_file))
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(made.ca_file))
    return made


def _channel(url, path):
    return replace(settings({"chat": url}).channels["chat"], ca_file=str(path), search="json" in url)


def _is_sent(url, path):
    return transport.attempt(_channel(url, path), MESSAGE, Recorder(lambda: True)).outcome is Outcome.ACCEPTED


def _post(port, path):
    return _is_sent(f"jsons://127.0.0.1:{port}/hook", path)


def _mail(port, path):
    return _is_sent(f"mailtos://127.0.0.1:{port}/?from=wt@example.com&to=ops@example.com", path)


def _search(port, path):
    channel = _channel(f"jsons://127.0.0.1:{port}/hook", path)
    return transport.search(channel, "ab12", 0.0, Recorder(lambda: True)).trace is Trace.ABSENT


def _ping(port, path):
    return not asyncio.run(watchdog._request(Secret(f"https://127.0.0.1:{port}/ping"), str(path)))


@pytest.mark.parametrize("reaches", [_post, _search, _mail, _ping])
def test_a_private_ca_is_trusted_only_by_its_channel(ca, public, reaches):
    """Public servers stay trusted, and other channels do not gain the authority."""
    sink = MailSink if reaches is _mail else HttpSink
    with sink(tls=ca.context) as inside, sink(tls=public.context) as outside:
        assert reaches(inside.port, ca.ca_file)
        assert reaches(outside.port, ca.ca_file)
        assert not reaches(inside.port, "")


def test_a_changed_file_counts_and_a_damaged_one_does_not(ca, public, tmp_path, caplog):
    path, pem = tmp_path / "corp.pem", ca.ca_file.read_text()
    with HttpSink(tls=ca.context) as sink:
        assert not _post(sink.port, path)
        assert "no such file" in caplog.text
        for content in (pem, "", public.ca_file.read_text() + pem[:200]):
            path.write_text(content)
            assert _post(sink.port, path)
        path.unlink()
        assert _post(sink.port, path)
        path.write_text(public.ca_file.read_text())
        assert not _post(sink.port, path)


def _chain(pem, encoding):
    return pkcs7.serialize_certificates(x509.load_pem_x509_certificates(pem.encode()), encoding)


def test_ca_files_in_common_formats_are_accepted(ca, public, tmp_path):
    pem = ca.ca_file.read_text()
    both = public.ca_file.read_text().strip() + pem
    forms = {
        "der": ssl.PEM_cert_to_DER_cert(pem),
        "notepad": pem.replace("\n", "\r\n").encode("utf-8-sig"),
        "comment": f"# Behörde\n{pem}".encode(),
        "one line": pem.replace("\n", " ").encode(),
        "joined": both.encode(),
        "p7b": _chain(both, Encoding.DER),
        "p7b as text": _chain(both, Encoding.PEM),
        "the server's own, with its key": (tmp_path / "server.pem").read_bytes(),
    }
    with HttpSink(tls=ca.context) as sink:
        for name, content in forms.items():
            (tmp_path / name).write_bytes(content)
            assert _post(sink.port, tmp_path / name), name


@pytest.mark.parametrize(
    ("make", "cause"),
    [
        (Path.exists, "no such file"),
        (Path.mkdir, "a folder"),
        (os.mkfifo, "not a file"),
        (Path.touch, "no certificate"),
        (lambda path: path.write_text("<html>Sign in</html>"), "no certificate"),
        (lambda path: path.write_text("-----BEGIN EC PRIVATE KEY-----\nAAAA"), "holds a key"),
        (lambda path: path.write_text("-----BEGIN CERTIFICATE REQUEST-----\nAAAA"), "signing request"),
        (lambda path: path.write_text("-----BEGIN CERTIFICATE-----\nAAAA"), "truncated"),
        (lambda path: path.write_text("-----BEGIN CERTIFICATE-----\n", "utf-16"), "save it as UTF-8"),
        (lambda path: path.write_bytes(bytes(private_ca.BYTES_MAX + 1)), "larger than 2 MiB"),
    ],
)
def test_an_unusable_file_is_refused_with_the_cause(tmp_path, make, cause):
    make(tmp_path / "file")
    with pytest.raises(CaFileError, match=cause):
        private_ca.read(str(tmp_path / "file"))


@pytest.mark.parametrize("name", VARIABLES)
def test_a_variable_is_named_unless_it_includes_the_public_roots(ca, tmp_path, name):
    file = ca.ca_file.rename(tmp_path / "0123abcd.0")
    environ = {name: str(tmp_path if name.endswith("DIR") else file)}
    (warning,) = public_roots.warnings(environ)
    assert [one for one in VARIABLES if one in warning] == [name]
    assert "`ca:`" in warning
    file.write_bytes(file.read_bytes() + PUBLIC.read_bytes())
    assert not [*public_roots.warnings(environ)]


def test_the_other_variable_of_a_pair_may_have_the_public_roots(ca, tmp_path):
    """OpenSSL joins its two, and requests takes the first."""
    values = map(str, (PUBLIC, tmp_path, PUBLIC, ca.ca_file))
    assert not [*public_roots.warnings(dict(zip(VARIABLES, values, strict=True)))]
