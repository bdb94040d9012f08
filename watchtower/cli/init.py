"""`watchtower init`: ask five questions and write a first configuration file and its bundle.

Secrets go into separate files with mode 0600, so that the configuration can be shared. The result is loaded
from a temporary folder first, so an unusable answer leaves nothing behind.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import secrets
import shlex
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final
from urllib.parse import urlsplit

import click
from msgspec import Struct
from msgspec.structs import replace

from watchtower.cli.check import send_test_messages
from watchtower.cli.files import NewFile, in_place_of, write_files, write_private
from watchtower.cli.options import DEFAULT_CONFIG, FILE, json_option, read_settings
from watchtower.config.loader import service_from_url
from watchtower.config.urls import as_provider, parse_channel_url
from watchtower.core.addresses import parse_endpoint
from watchtower.core.diagnostics.doctor import Tried
from watchtower.core.keys import InvalidValue
from watchtower.core.revisions.typed_targets import completed_url
from watchtower.core.settings import Channel, Settings
from watchtower.core.values import read_name, read_timezone, similar_name
from watchtower.errors import ConfigError, DeliveryError
from watchtower.install.bundle import SECRETS, gather, pack
from watchtower.notify import channels
from watchtower.outbound.proxies import is_loopback

RAFT_PORT: Final = 7700
HTTP_PORT: Final = 8080
_PEER_NAMES: Final = "abcdefghi"
_TOKEN_FILE: Final = "watchtower.admin-token"  # noqa: S105 - the name of a file
_SCRAPE_TOKEN_FILE: Final = "watchtower.prometheus-token"  # noqa: S105 - the name of a file
_CHANNEL_FILE: Final = f"{SECRETS}/chat"

_CHANNEL_HELP: Final = """\
Where should alerts go? Give a notification URL, for example
  slack://T0000/B0000/secret                   a Slack incoming webhook (or paste its https:// address)
  mailtos://user:password@smtp.example.com/?from=alerts@example.com&to=ops@example.com
  ntfys://ntfy.sh/your-topic                   also discord://, tgram://, pagerduty://, json:// ...
Leave it empty to add one later in the browser; no alerts are sent until then."""

_NOTIFY: Final = "  chat: ${file:secrets/chat}"
_NO_NOTIFY: Final = "  # chat: ${file:secrets/chat}   # which holds a URL like slack://T0000/B0000/secret"
_NO_TIMEZONE: Final = "# alerting: {timezone: Europe/Berlin}   # without it, UTC"
_TEMPLATE: Final = """\
# The configuration of the cluster, identical on every peer. --peer says which peer a process is.
# After a change: `watchtower apply` with this file. Before the peers are installed: `watchtower bundle`.

cluster:
  name: {name}
  # The peers authenticate each other with this secret. It has its own file, so that this one can be shared.
  secret: ${{file:watchtower.secret}}
  # Choose hosts in different zones, or better with different providers. Two of three must be running.
  peers:
{peers}
  # A peer checks its own network against the hosts of the channels. To use other targets instead:
  # reference: ["tcp://1.1.1.1:53", "tcp://8.8.8.8:53"]

http:
  # Dashboard, API, metrics.
  {listen}
  # anonymous_read: true   # anyone who reaches the port could then read them without a token
  # The key in the addresses that jobs ping: watchtower heartbeat list
  ping_key: ${{file:watchtower.ping-key}}
  # Commands take their token from here; paste one to log in to the web pages.
  tokens:
    admin: {{scope: admin, token: "${{file:watchtower.admin-token}}"}}
    prometheus: {{scope: read, token: "${{file:watchtower.prometheus-token}}"}}

storage:
  # For an installed peer, this is below /var/lib/watchtower.
  path: data

# The files that a change from `watchtower apply` or the browser may read. Put other secrets there.
allow:
  files: [secrets]

# Notification channels. The first one gets all alerts that no route or `alert:` sends elsewhere.
notify:
{notify}
  # mail: ${{file:secrets/mail}}   # mailtos://user:password@smtp.example.com/?from=...&to=...

# The time zone of messages, routes, maintenance and status pages. A job's schedule has its own `tz`.
{alerting}

# Services to monitor. The scheme selects the probe: http https tcp tls dns ... A URL is enough.
services:
  {service}: {watch}

  # More, when you are ready:
  # api:
  #   url: https://api.example.com/healthz
  #   interval: 10s
  #   expect: [status == 200, json.db == up, time < 2s]
  #   warn: [time < 500ms, cert.expires > 21d]
  # orders-db: tcp://db.example.com:5432
  # www-dns: {{dns: www.example.com, type: A}}
  # nightly-backup: {{heartbeat: 1d, grace: 1h}}
"""


class Answers(Struct, frozen=True, kw_only=True):
    """The answers as they were typed. Without `port_base`, the default ports are used."""

    name: str
    peers: str
    watch: str
    alert: str
    timezone: str = "UTC"
    port_base: int | None = None


class InvalidNameError(ConfigError):
    """A name that cannot be used; `suggestion` is a similar one that can, or ""."""

    def __init__(self, text: str, suggestion: str) -> None:
        super().__init__(text)
        self.suggestion = suggestion


class Endpoint(Struct, frozen=True):
    """Where a peer listens."""

    host: str
    raft_port: int
    http_port: int


class Written(Struct, frozen=True, kw_only=True):
    """The files that were written, and the settings loaded from them."""

    config: Path
    bundle: Path
    secret_files: tuple[Path, ...]
    settings: Settings


@click.command
@click.option("--name", help="Name of the cluster.")
@click.option("--peers", help="Addresses of the peers, separated by commas: HOST or HOST:RAFT_PORT.")
@click.option("--watch", help="The first service to monitor: a URL, a host or HOST:PORT.")
@click.option("--alert", help="Notification URL for alerts; empty for none yet.")
@click.option("--timezone", help="Time zone, such as Europe/Berlin.  [default: that of this machine]")
@click.option(
    "--port-base",
    type=click.IntRange(1, 65_000),
    help="Use the ports from this one upwards: HTTP first, then Raft.  [default: 8080 and 7700]",
)
@click.option(
    "--output",
    type=FILE,
    default=DEFAULT_CONFIG,
    show_default=True,
    help="File to write. Its secrets and the bundle are written beside it.",
)
@click.option("--force", is_flag=True, help="Overwrite existing files.")
@click.option("--no-test", is_flag=True, help="Do not send a test message.")
@json_option
def init(
    *,
    name: str | None,
    peers: str | None,
    watch: str | None,
    alert: str | None,
    timezone: str | None,
    port_base: int | None,
    output: Path,
    force: bool,
    no_test: bool,
    as_json: bool,
) -> None:
    """Write a first configuration file. Asks five questions, and also writes the bundle for `install`."""
    if not force:
        _check_absent(output)
    has_questions = None in (name, peers, watch, alert)
    name = _ask(name, "Name of the cluster", "prod", _check_name)
    peers = _ask(peers, "Hosts of the peers", "10.0.1.10, 10.0.2.10, 10.0.3.10", _endpoints)
    watch = _ask(watch, "URL to monitor first", "https://example.com", _watched_url)
    if alert is None:
        click.echo(_CHANNEL_HELP, err=True)
    alert = _ask(alert, "URL", "", _check_channel)
    if timezone is None:
        timezone = _ask_timezone() if has_questions else _machine_timezone()
    answers = Answers(
        name=name, peers=peers, watch=watch, alert=alert, timezone=timezone, port_base=port_base
    )
    written = write(answers, output, force=force)
    test = asyncio.run(send_test_messages(written.settings))[0] if alert and not no_test else None
    click.echo(explain(written, test, as_json=as_json, test_skipped=no_test))


def _ask(given: str | None, question: str, default: str, check: Callable[[str], object]) -> str:
    """The value of the option if it was given; else prompt until `check` raises no ConfigError."""
    if given is not None:
        return given.strip()
    while True:
        answer = str(click.prompt(question, default=default, show_default=bool(default), err=True)).strip()
        try:
            check(answer)
        except ConfigError as error:
            click.echo(f"  {error}", err=True)
            default = getattr(error, "suggestion", "") or default
        else:
            return answer


def _ask_timezone() -> str:
    default = _machine_timezone()
    try:
        return _ask(None, "Time zone", default, _timezone)
    except click.Abort:
        if sys.stdin.isatty():
            raise
        click.echo(err=True)
        return default  # a script may pipe in only the other answers


def _machine_timezone() -> str:
    """The zone of this machine; UTC if it has no name in the tz database."""
    setting = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    names = [os.path.realpath(setting) if setting.startswith("/") else setting]
    with suppress(OSError):  # the name in the link is the chosen one, which may be a link in turn
        names.insert(0, str(Path(setting).readlink()))
    if setting == "/etc/localtime":
        with suppress(OSError, ValueError):
            names.append(Path("/etc/timezone").read_text(encoding="ascii"))
    for name in names:
        with suppress(ConfigError):
            return _timezone(re.sub(r".*/zoneinfo[^/]*/(?:posix/)?", "", name)).replace("Etc/UTC", "UTC")
    return "UTC"


def _timezone(text: str) -> str:
    try:
        return read_timezone(text.strip())
    except InvalidValue as error:
        raise ConfigError(f"{error.what} ({error.fix})") from None


def _watched_url(text: str) -> str:
    url = completed_url(text)
    service_from_url(url)
    return url


def write(answers: Answers, path: Path, *, force: bool) -> Written:
    """Write the files. Raises ConfigError before anything is written when an answer cannot be used."""
    _check_name(answers.name)
    endpoints = _endpoints(answers.peers, answers.port_base)
    answers = replace(answers, watch=_watched_url(answers.watch), timezone=_timezone(answers.timezone))
    _check_channel(answers.alert)
    contents = {
        "watchtower.secret": secrets.token_hex(32),
        "watchtower.ping-key": secrets.token_hex(16),
        _TOKEN_FILE: secrets.token_hex(32),
        _SCRAPE_TOKEN_FILE: secrets.token_hex(32),
    }
    if answers.alert:
        contents[_CHANNEL_FILE] = answers.alert
    secret_files = tuple(path.parent / name for name in contents)
    bundle = path.with_name(f"{answers.name}.bundle")
    if not force:
        _check_absent(path, bundle, *secret_files)
    text = _config_text(answers, endpoints)
    try:
        # The bundle is made of the new files alone: a `secrets` folder may already exist.
        with TemporaryDirectory(prefix="watchtower-init-") as scratch:
            _write_all(trial := Path(scratch) / path.name, text, contents)
            packed = pack(gather(trial, read_settings(trial), {}).files)
        # First, so that no failure leaves a secret that git would take.
        _keep_out_of_git(
            path.parent, [*contents, *(f"data/{name}/" for name in _PEER_NAMES[: len(endpoints)])]
        )
        _write_all(path, text, contents)
        write_private(bundle, packed)
    except OSError as error:
        raise ConfigError(f"{error.filename or path} cannot be written: {error.strerror}") from None
    return Written(config=path, bundle=bundle, secret_files=secret_files, settings=read_settings(path))


def _write_all(path: Path, text: str, contents: dict[str, str]) -> None:
    """Write the configuration to `path` and the secrets beside it."""
    path.with_name(SECRETS).mkdir(0o700, parents=True, exist_ok=True)
    private = (NewFile(path.parent / name, f"{one}\n".encode(), 0o600) for name, one in contents.items())
    write_files([*private, in_place_of(path, text.encode())])


def _keep_out_of_git(folder: Path, names: list[str]) -> None:
    """Add these files, bundles and pulled secrets to .gitignore, even if there is no repository yet."""
    file = folder / ".gitignore"
    present = file.read_bytes() if file.exists() else b""
    own = (f"/{name}" for name in names if name != _CHANNEL_FILE)
    patterns = (one.encode() for one in (*own, f"/{SECRETS}/", "/*.bundle", "/pulled/"))
    if missing := [one for one in patterns if one not in present.splitlines()]:
        lines = [
            *([present.rstrip(b"\r\n"), b""] if present else []),
            b"# The secrets and data of watchtower",
            *missing,
        ]
        folder.mkdir(parents=True, exist_ok=True)
        write_files([in_place_of(file, b"\n".join([*lines, b""]))])


def _check_absent(*files: Path) -> None:
    existing = [str(file) for file in files if file.exists()]
    if existing:
        verb = "exists" if len(existing) == 1 else "exist"
        raise ConfigError(
            f"{', '.join(existing)} already {verb}; add --force to overwrite, or choose another --output"
        )


def _check_name(name: str) -> None:
    try:
        read_name(name)
    except InvalidValue:
        similar = similar_name(name)
        hint = f"; try `{similar}`" if similar else ""
        raise InvalidNameError(
            f"a cluster name may contain only lower-case letters, digits, `.`, `_` and `-`{hint}", similar
        ) from None


def _check_channel(url: str) -> None:
    if not url:
        return
    try:
        schema, secret = as_provider(parse_channel_url(url)[1])
        channels.validate(Channel(name="chat", url=secret, schema=schema))
    except InvalidValue as error:
        raise ConfigError(f"the notification URL: {error.what} ({error.fix})") from None
    except DeliveryError as error:
        raise ConfigError(str(error)) from None


def _endpoints(text: str, port_base: int | None = None) -> list[Endpoint]:
    """Where each peer listens. Peers that share a host get consecutive ports."""
    addresses = []
    for part in re.split(r"[,\s]+", text.strip(", ")):
        try:
            is_bare_ipv6 = part.count(":") > 1 and not re.search(r"[\[/]", part)
            addresses.append(parse_endpoint(f"[{part}]" if is_bare_ipv6 else part, default_port=0))
        except InvalidValue as error:
            raise ConfigError(f"peer address '{part}': {error.what} ({error.fix})") from None
    count = len(addresses)
    if count > len(_PEER_NAMES):
        raise ConfigError(
            f"{count} peers are too many; most clusters need 3, and the limit is {len(_PEER_NAMES)}"
        )
    if count % 2 == 0:
        raise ConfigError(
            f"use an odd number of peers, usually 3; {count} tolerate no more failures than {count - 1}"
        )
    hosts = [host for host, _ in addresses]
    endpoints = []
    for at, (host, port) in enumerate(addresses):
        before = hosts[:at].count(host)
        if port_base is None:
            endpoints.append(Endpoint(host, port or RAFT_PORT + before, HTTP_PORT + before))
        else:
            endpoints.append(Endpoint(host, port_base + hosts.count(host) + before, port_base + before))
    return endpoints


def _config_text(answers: Answers, endpoints: list[Endpoint]) -> str:
    """The text of watchtower.yaml. Values from the user are quoted."""
    return _TEMPLATE.format(
        name=_quoted(answers.name),
        peers="\n".join(_peer_line(name, peer) for name, peer in zip(_PEER_NAMES, endpoints, strict=False)),
        listen=_listen_line(endpoints),
        notify=_NOTIFY if answers.alert else _NO_NOTIFY,
        alerting=_NO_TIMEZONE if answers.timezone == "UTC" else f"alerting:\n  timezone: {answers.timezone}",
        service=_service_name(answers.watch),
        watch=_quoted(answers.watch),
    )


def _listen_line(endpoints: list[Endpoint]) -> str:
    first, hosts = endpoints[0].http_port, [one.host for one in endpoints]
    port = f"${{HTTP_PORT:-{first}}}" if _share_a_host(hosts) else first
    if not all(map(is_loopback, hosts)):
        host = "0.0.0.0" if all(one.replace(".", "").isdigit() for one in hosts) else "::"  # noqa: S104 - peers on other hosts
    elif len(set(hosts)) == 1:
        host = hosts[0]
    else:
        return "# Without `listen`, each peer listens on its own loopback address."
    return f'listen: "[{host}]:{port}"' if ":" in host else f"listen: {host}:{port}"


def _peer_line(name: str, peer: Endpoint) -> str:
    host = f"[{peer.host}]" if ":" in peer.host else peer.host
    return (
        f'    {name}: {{raft: "{host}:{peer.raft_port}", http: "http://{host}:{peer.http_port}", zone: ""}}'
    )


def _share_a_host(hosts: list[str]) -> bool:
    return len(set(hosts)) < len(hosts)


def _service_name(url: str) -> str:
    """A name from the host: `shop` for https://www.shop.example.com, `tcp-5432` for tcp://10.0.0.5:5432."""
    scheme, _, rest = url.lower().partition(":")
    address = re.split(r"[/?#]", rest.removeprefix("//"))[0].rpartition("@")[2]
    host, _, port = address.rpartition("]")[2].partition(":")  # what is in brackets is an IPv6 address
    labels = [label for label in host.split(".") if label not in ("www", "")]
    is_named = host != "localhost" and not all(label.isdigit() for label in labels)
    name = labels[0] if is_named else f"{scheme}-{port}"
    name = re.sub(r"[^a-z0-9-]", "-", name).strip("-")
    return name if name and name != "cluster" else "first"


def _quoted(text: str) -> str:
    return json.dumps(text.replace("${", "$${"), ensure_ascii=False)


def explain(written: Written, test: Tried | None, *, as_json: bool, test_skipped: bool) -> str:
    """The report: the files, the result of the test message, and the next steps."""
    files = [str(file) for file in written.secret_files]
    if as_json:
        ok, detail = (test.ok, test.text) if test else (None, "")
        return json.dumps(
            {
                "config": str(written.config),
                "bundle": str(written.bundle),
                "secret_files": files,
                "test": ok,
                "detail": detail,
            }
        )
    option = "" if written.config == Path(DEFAULT_CONFIG) else f" --config {shlex.quote(str(written.config))}"
    lines = [f"Wrote {written.config} and {len(files)} files with secrets that only you can read:"]
    lines += [f"  {file}" for file in files]
    lines.append(f"{written.bundle} holds them all. If you edit one, rebuild it: watchtower bundle{option}")
    lines.append(f"{written.config.with_name('.gitignore')} keeps them out of git.")
    lines.append(f"The time zone is {written.settings.alerting.timezone} (`alerting.timezone`).")
    if test and test.ok:
        lines += ["", "A test message was accepted. Check that it arrived."]
    elif test:
        lines += ["", "The test message was not delivered:", f"  {test.what}: {test.text}"]
        lines.append(f"Correct the URL in {_CHANNEL_FILE}, then try again: watchtower check --send{option}")
    elif not test_skipped:
        lines += ["", "No channel yet: no alerts are sent. Add one in the browser, or under `notify:`."]
    steps = [f"  {number}. {step}" for number, step in enumerate(_next_steps(written, option), 1)]
    return "\n".join([*lines, "", "Next:", *steps])


def _next_steps(written: Written, option: str) -> list[str]:
    peers = written.settings.cluster.peers
    hosts = [peer.raft_host for peer in peers]
    if hosts[1:] and (len(set(hosts)) == 1 or all(map(is_loopback, hosts))):
        start = f"Start the peers: watchtower run --all{option}"
    elif _share_a_host(hosts):
        start = "Start the peers:" + "".join(
            f"\n       HTTP_PORT={urlsplit(peer.http_url).port} watchtower run{option} --peer {peer.name}"
            for peer in peers
        )
    elif all(map(is_loopback, hosts)):
        start = f"Start the peer: watchtower run{option}"
    else:
        start = (
            "Install the peers, with the installer from the checkout and a wheel built from that:\n"
            f"       deploy/install.sh watchtower_ha-*.whl {written.bundle} --hosts {' '.join(hosts)}\n"
            f"     Where the program is installed already: sudo watchtower install {written.bundle.name}"
        )
    return [
        start,
        f"Check the result: watchtower doctor{option}",
        f"Open {peers[0].http_url} and log in with the token in {written.config.with_name(_TOKEN_FILE)}.",
        f"To scrape /metrics, give Prometheus the token in {written.config.with_name(_SCRAPE_TOKEN_FILE)}.",
    ]
