"""notify/channels.py: which channel URLs are accepted, what a refusal says, and that it says no secret."""

from __future__ import annotations

import subprocess
import sys

import pytest
from apprise.manager_plugins import NotificationManager
from apprise.plugins.ntfy import NotifyNtfy

from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.errors import DeliveryError
from watchtower.notify import channels

WEBHOOK = "slack://T1JJ3T3L2/A1BRTD4JD/XXXXXXXXXXXXXXXXXXXXXXXX"
BOT = "slack://xoxb-1234-1234-4ddbc191d40ee098cbaae6f3523ada2d"
MAIL = "mailtos://ops:S3cretPassw0rd@smtp.example.com"


def channel(url: str) -> Channel:
    """A channel with that URL."""
    return Channel(name="chat", url=Secret(url), schema=url.partition(":")[0])


@pytest.mark.parametrize(
    "url",
    [
        WEBHOOK,
        f"{WEBHOOK}/#ops",
        f"{BOT}/#ops",
        "https://hooks.slack.com/services/T1JJ3T3L2/A1BRTD4JD/XXXXXXXXXXXXXXXXXXXXXXXX",
        f"{WEBHOOK}/?server=https://chat.example.com",
        f"{WEBHOOK}/?server=http://127.0.0.1:9999&image=no",
        f"{MAIL}/?to=ops@example.com&from=watchtower@example.com",
        f"{MAIL}/?to=ops@example.com&+X-Team=platform",
        "mailto://relay.example.com?from=a@example.com&to=b@example.com",
        "mailto://u:pw12345@127.0.0.1:2525?from=a@example.com&to=b@example.com",
        "json://hooks.example.com/in?+Authorization=Bearer%20abc&method=PUT&:team=ops",
        "jsons://user:pw@hooks.example.com:8443/in",
        "pagerduty://0123456789abcdef0123456789abcdef@apikey0123456789",
        "pagerduty://0123456789abcdef0123456789abcdef",
        "ntfys://ntfy.example.com/alerts",
        "tgram://123456789:abcdefg_hijklmnop/1234/",
        "rockets://user:password@chat.example.com/#ops",
    ],
)
def test_usable_urls_are_accepted(url: str) -> None:
    channels.validate(channel(url))
    plugin = channels.build(channel(url))
    assert plugin.request_timeout == (4.0, 15.0 if url.startswith("mailto") else 10.0)
    assert plugin.request_rate_per_sec == 0
    assert not plugin.redirects
    assert plugin.verify_certificate


@pytest.mark.parametrize(
    ("url", "words"),
    [
        ("nosuch://host/S3cretPassw0rd", ["no notification service", "nosuch://"]),
        ("growl://S3cretPassw0rd@127.0.0.1", ["Growl", "pip install 'gntp'"]),
        ("windows://S3cretPassw0rd", ["Windows", "cannot be used on this machine"]),
        ("slack://T1JJ3T3L2/A1BRTD4JD/S3cretPassw0rd_bad", ["chat", "Token"]),
        (f"{WEBHOOK}/?retry=3", ["retry=", "itself"]),
        (f"{WEBHOOK}/?wait=1", ["wait=", "itself"]),
        (f"{WEBHOOK}/?optional=yes", ["optional=", "undelivered"]),
        (f"{WEBHOOK}/?overflow=split", ["overflow=", "arrive incomplete"]),
        (f"{WEBHOOK}/?verify=no", ["verify=", "CA"]),
        (f"{WEBHOOK}/?redirect=yes", ["redirect=", "credentials"]),
        (f"{WEBHOOK}/?rto=abc", ["rto=", "timeouts"]),
        (f"{WEBHOOK}/?template=/etc/passwd", ["template="]),
        (f"{WEBHOOK}/?imgae=no", ["imgae=", "did you mean image="]),
        (f"{WEBHOOK}/?server=http://chat.example.com", ["server=", "https"]),
        (f"{WEBHOOK}/?server=chat", ["server=", "https://"]),
        (f"{WEBHOOK}/#ops/#dev", ["2 recipients", "one channel per recipient"]),
        (f"{BOT}/#ops/#dev", ["2 recipients", "one channel per recipient"]),
        (f"{MAIL}/?to=a@example.com&cc=b@example.com", ["cc=", "one channel per recipient"]),
        (f"{MAIL}/?to=a@example.com&pgp=encrypt", ["pgp=", "encrypt"]),
        (f"{MAIL}/?to=nobody", ["recipient"]),
        (f"{MAIL}/?to=a@example.com&+Message-ID=x", ["Message-ID"]),
        ("mailto://u:S3cretPassw0rd@smtp.example.com?to=a@example.com", ["unencrypted", "mailtos"]),
        ("json://hooks.example.com/in?server=http://127.0.0.1:1", ["server="]),
        ("https://hooks.slack.com/workflows/T1JJ3T3L2/A1BRTD4JD/1234567/abcdefghij", ["workflows"]),
    ],
)
def test_unusable_urls_are_refused_with_a_reason_but_no_secret(url: str, words: list[str]) -> None:
    with pytest.raises(DeliveryError) as raised:
        channels.validate(channel(url))
    text = str(raised.value)
    assert text.startswith("channel chat: ")
    for word in words:
        assert word in text
    for secret in ("S3cretPassw0rd", "XXXXXXXX", "4ddbc191d40ee098cbaae6f3523ada2d"):
        assert secret not in text


def test_every_plugin_can_be_restricted() -> None:
    """Pace, retries, redirects and timeouts of apprise can be switched off in each of its plugins."""
    plugins = set(NotificationManager().plugins())
    assert len(plugins) > 150
    for plugin in plugins:
        # Without its __init__, which would want a URL, and so without what that has to clean up.
        made = object.__new__(type("Bare", (channels.unpaced(plugin),), {"__del__": lambda _: None}))
        channels.restrict(made)
        options = (made.request_rate_per_sec, made.service_retry, made.redirects, made.request_timeout)
        assert options == (0, 0, False, (4.0, 10.0)), plugin


def test_a_plugin_that_cannot_be_restricted_is_refused_beforehand(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NotifyNtfy, "socket_read_timeout", property(lambda _: 60.0))
    with pytest.raises(DeliveryError) as raised:
        channels.validate(channel("ntfys://S3cretPassw0rd@ntfy.example.com/alerts"))
    assert (
        str(raised.value)
        == "channel chat: watchtower itself failed (AttributeError) with ntfy in this apprise"
    )


def test_the_table_of_schemes_agrees_with_apprise() -> None:
    plugins = NotificationManager()  # type: ignore[no-untyped-call] # apprise is untyped
    for scheme, (module, name) in channels.MODULES.items():
        plugin = plugins[scheme]
        assert (plugin.__module__.split(".")[2], plugin.__name__) == (module, name), scheme


@pytest.mark.slow
def test_known_schemes_do_not_load_all_plugins() -> None:
    """A peer with Slack, mail and a webhook keeps 170 plugins out of its memory."""
    code = (
        "import sys; from watchtower.core.settings import Channel, Secret\n"
        "from watchtower.notify import channels\n"
        f"urls = [{WEBHOOK!r}, {MAIL + '/?to=a@example.com'!r}, 'json://127.0.0.1/x']\n"
        "made = [Channel(name='c', url=Secret(url), schema='x') for url in urls]\n"
        "assert channels.warm(made) == {}\n"
        "print(sum(name.startswith('apprise.plugins.') for name in sys.modules))\n"
    )
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert int(loaded.stdout) < 20


@pytest.mark.parametrize(
    "url",
    [
        "u:ab/Secr3t@example.com/?smtp=smtp.example.com&from=a@example.com",
        "u:12/Secr3t@example.com/?from=a@example.com",
        "u:p@ss/Secr3t@example.com/?from=a@example.com",
        "smtp.example.com/?from=a@example.com&to=ops@example.com?pass=Secr3t",
    ],
)
def test_a_mistyped_mail_url_is_named_without_its_password(url: str) -> None:
    """The password stands where a recipient is expected."""
    one = channel(f"mailtos://{url}")
    warnings = list(channels.cautions(one))
    assert warnings
    assert "Secr3t" not in f"{warnings} {channels.addressing(one)}"


def test_a_server_that_is_called_like_a_domain_keeps_its_sender() -> None:
    """The login may be a directory's name for the user."""
    one = channel("mailtos://svc%40ad.local:pw@example.com?to=o@example.com")
    assert channels.build(one).addresses.sender.address == "svc@example.com"
    assert any("from=" in warning for warning in channels.cautions(one))
