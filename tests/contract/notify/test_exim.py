"""Mail from the `watchtower` command through Debian's Exim, with STARTTLS, a login and a private CA."""

from __future__ import annotations

import re
import subprocess
import sys
from email import message_from_string, policy
from pathlib import Path

import pytest
from support.children import started
from support.cluster.processes import Target, wait_for
from support.ports import free_port
from support.servers.daemons import exim
from support.sinks.authority import make_ca

from watchtower.notify.providers.mail.headers import OWN_HEADERS

pytestmark = pytest.mark.full

USER, PASSWORD = "alerts@example.test", "CANARY-of-the-mailbox"
WATCHTOWER = str(Path(sys.executable).with_name("watchtower"))


@pytest.fixture
def setup(tmp_path):
    """A configuration, its one service, and what returns the delivered mails."""
    ca, target, path = make_ca(tmp_path), Target(), tmp_path / "watchtower.yaml"
    with exim(tmp_path / "server.pem", USER, PASSWORD) as (port, delivered):
        options = (
            "to=Müller, Pat <pat.o'neill@example.test>&name=Acme, Inc.&ehlo=mon.example.test&+X-Team=ops"
        )
        path.write_text(
            f"services:\n  web: {{url: {target.url}, interval: 1s}}\n"
            f"notify:\n  mail:\n    url: mailtos://{USER}:{PASSWORD}@127.0.0.1:{port}/?{options}\n"
            f"    ca: {ca.ca_file}\n"
            f"http: {{listen: '127.0.0.1:{free_port()}'}}\nstorage: {{path: {tmp_path}/data}}\n"
        )
        yield path, target, delivered
    target.close()


def test_an_outage_arrives_with_the_headers_that_we_wrote(setup):
    path, target, delivered = setup
    with started([WATCHTOWER, "run", "--config", path]):
        wait_for(lambda: target.hits > 1, 50, "the first probes")
        target.close()
        wait_for(delivered, 50, "the alert")
        target.open()
        wait_for(lambda: len(delivered()) == 2, 50, "the recovery")
    mails = [message_from_string(raw.decode("ascii"), policy=policy.default) for raw in delivered()]
    assert sorted(mail["Subject"].split()[0] for mail in mails) == ["[DOWN]", "[RECOVERED]"]
    names = OWN_HEADERS - {"content-transfer-encoding"} | {"x-team", "received", "return-path", "envelope-to"}
    for mail in mails:
        assert sorted(map(str.lower, mail)) == sorted(names)
        assert re.search(r"helo=mon\.example\.test.*with esmtpsa", mail["Received"])
        assert (mail["Return-Path"], mail["Envelope-To"]) == (f"<{USER}>", "pat.o'neill@example.test")
        assert mail["From"] == f'"Acme, Inc." <{USER}>'
        assert mail["To"] == '"Müller, Pat" <pat.o\'neill@example.test>'
        domain = mail["List-Id"].removeprefix("<alerts.")
        assert mail["Message-ID"] == f"<{mail['X-Watchtower-Delivery-Id']}@{domain}"
        assert mail["In-Reply-To"] == mail["References"] == mails[0]["References"]
        assert (mail["Auto-Submitted"], mail["X-Team"]) == ("auto-generated", "ops")
        assert [part.get_content_type() for part in mail.iter_parts()] == ["text/plain", "text/html"]


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("pat.o'neill", "jörg", "accepted"),
        ("ca:", "#", "a private CA in the channel's `ca`"),
        (PASSWORD, "mistyped", "SMTP 535: Incorrect authentication data; check the user"),
        ("neill@example.test", "neill@other.test", "SMTP 550: relay not permitted"),
        ("&ehlo", "&mode=ssl&ehlo", "mode=starttls"),
        ("ehlo=mon", "ehlo=m_n", "set the EHLO name"),
    ],
)
def test_what_check_says(setup, old, new, words):
    path, _, delivered = setup
    path.write_text(path.read_text().replace(old, new))
    command = [WATCHTOWER, "check", "--config", path, "--send"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert words in " ".join((done.stdout + done.stderr).split())
    assert len(delivered()) == (words == "accepted")
