"""Kinds from other packages: what is imported when, broken packages, and probes that misbehave."""

from __future__ import annotations

import asyncio
import json
import shutil
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import jsonschema
import pytest
from support.cli.commands import in_process, refusing_address
from support.probes.packages import EXAMPLE, install
from support.servers.targets import Authority

from watchtower.clock import SystemClock
from watchtower.config.loader import load, service_from_url
from watchtower.config.placeholders import mask
from watchtower.core.model import Result
from watchtower.core.settings import Service
from watchtower.errors import ConfigError
from watchtower.probes import package_probes
from watchtower.probes.kinds import packages
from watchtower.probes.prober import Prober
from watchtower.probes.worker import Frames, Start, decode_request, frame
from watchtower.revisions.service_forms import kind_forms

pytestmark = pytest.mark.quick

SPOOL = (EXAMPLE / "watchtower_spool.py").read_text()
SECRET = "hunter2-0123456789"


def forget() -> None:
    """Be like a new process."""
    packages.INSTALLED.__init__()
    for name in [name for name in sys.modules if name.startswith("pkg_")]:
        getattr(sys.modules.pop(name), "RELEASE", threading.Event()).set()


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    (tmp_path / "site").mkdir()
    monkeypatch.syspath_prepend(tmp_path / "site")
    yield tmp_path / "site"
    forget()


def written(site: Path, services: str) -> Path:
    path = site.with_name("watchtower.yaml")
    path.write_text(f"services: {{{services}}}\n")
    return path


def loaded(site: Path, services: str):
    return load(written(site, services), peer=None, environ={})


def refusal(site: Path, services: str) -> str:
    """The only error."""
    with pytest.raises(ConfigError) as refused:
        loaded(site, services)
    assert str(refused.value).endswith(": 1 error"), refused.value
    assert SECRET not in str(refused.value)
    return refused.value.summary


def probed(*rounds: list[Service], timeout_s: float = 30.0) -> list[Result]:
    """The results of one prober. The services of a round are probed at once."""

    async def run() -> list[Result]:
        clock, results = SystemClock(), []
        prober = Prober(clock, "a", lambda _peer: False)
        try:
            for services in rounds:
                results += await asyncio.gather(
                    *(prober.probe(one, clock.now().boot + timeout_s) for one in services)
                )
        finally:
            await prober.close()
        return results

    return asyncio.run(run())


def odd(does: str, address: str = "", name: str = "probe", **keys: str) -> Service:
    keys |= {"does": does, "token": SECRET, "pin": SECRET[::-1]}
    return service_from_url(f"odd://{address or refusing_address()}", name, keys)


def test_the_manual_shows_the_example() -> None:
    page = (EXAMPLE.parents[1] / "internals/extending.md").read_text()
    assert SPOOL[SPOOL.index("import asyncio") :] in page
    assert page.partition("```toml\n")[2].partition("```")[0] in (EXAMPLE / "pyproject.toml").read_text()


def test_built_in_kinds_need_no_scan(site: Path) -> None:
    program = f"""
import sys
from watchtower.config.loader import load
from watchtower.config.placeholders import mask
from watchtower.probes.kinds.packages import INSTALLED
import watchtower.probes.worker, watchtower.probes.prober
INSTALLED._scan = None
path = {str(written(site, "a: 'mariadb://u:p@db/x', b: {dns: example.com}, c: 'https://shop'"))!r}
load(path, peer=None, environ={{}})
mask(open(path).read())
assert not {{"importlib.metadata", "watchtower.probes.package_probes"}} & sys.modules.keys()
"""
    subprocess.run([sys.executable, "-c", program], check=True)


def test_only_a_kind_that_is_named_is_imported(site: Path) -> None:
    install(site)
    install(site, "spool", SPOOL)
    for services in ("a: {spol: /tmp}", "a: 'od://x'", "a: {url: 'tcp://x:1', does: x}", "a: [", "a: {}"):
        refusal(site, services)
    assert "Kinds from other packages: odd, spool." in " ".join(in_process("probe", "--help").stdout.split())
    assert [(form.kind, form.keys) for form in kind_forms("services: {}")[-2:]] == [
        ("odd", {}),
        ("spool", {}),
    ]
    assert not {"pkg_odd", "pkg_spool"} & sys.modules.keys()
    assert (
        "pattern"
        in next(one for one in kind_forms("services: {}", picked="spool") if one.kind == "spool").keys
    )
    assert "pkg_odd" not in sys.modules
    assert loaded(site, "a: 'odds://x'").services["a"].kind == "odd"


def test_keys_are_checked_and_in_the_schema(site: Path) -> None:
    install(site, "spool", f"print('hello')\n{SPOOL}")
    install(site, "broken", "raise SystemExit(0)")
    install(site, "redis", "")
    done = in_process("config", "schema")
    assert "`broken` of the package pkg-broken cannot be imported" in done.stderr
    assert "`redis` of the package pkg-redis has the name of a built-in kind" in done.stderr
    schema = jsonschema.Draft7Validator(json.loads(done.stdout))
    assert schema.is_valid({"services": {"a": {"spool": "/var/mail", "pattern": "*"}}})
    assert not schema.is_valid({"services": {"a": {"spool": "/var/mail", "patern": "*"}}})
    assert "did you mean `pattern`" in refusal(site, "a: {spool: /var/mail, patern: x}")
    assert "did you mean `files`" in refusal(site, "a: {spool: /var/mail, expect: filez < 1}")
    assert "exclude each other" in refusal(site, "a: {spool: /var/mail, url: 'tcp://x:1'}")
    assert "hides that of a package" in refusal(site, "a: {url: 'redis://x', shard: 1}")


def test_only_secret_keys_are_masked_unless_the_package_is_missing(site: Path) -> None:
    services = f"a: {{url: 'odd://x', does: nothing, token: {SECRET}, pin: {SECRET}}}"
    assert "neither built in nor from an installed package" in refusal(site, services)
    assert "no kind `ntp` or `pin` is built in or installed" in refusal(site, f"a: {{ntp: x, pin: {SECRET}}}")
    assert mask(f"services: {{{services}}}").count("__secret_") == 3
    install(site)
    assert mask(f"services: {{{services}}}").count("__secret_") == 2
    install(site, "spool", SPOOL)
    assert "__secret_" not in mask("services: {a: {pattern: '*.eml', spool: /var/mail}}")


def spool_with(old: str, new: str) -> str:
    assert old in SPOOL
    return SPOOL.replace(old, new)


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ("import not_there", "cannot be imported: No module named 'not_there'"),
        ("def (", "cannot be imported: invalid syntax"),
        (f"import sys; sys.exit('{SECRET}')", "cannot be imported: SystemExit in pkg_spool.py, line 1"),
        ("", "has no attribute 'KIND'"),
        ("KIND = {}", "is a dict, not a ProbeKind"),
        (spool_with('tag="spool"', 'tag="http"'), 'tag="spool"'),
        (spool_with("frozen=True, ", ""), "frozen=True"),
        (spool_with("target=SpoolTarget", "target=str"), "both a Struct and a Target"),
        (spool_with("probe=probe", "probe=None"), "needs a `probe`"),
        (spool_with('("spool: /var/mail",)', "()"), "an example in `syntax`"),
        (
            spool_with("    fields=", "    schemes=('ftp',), parse_url=str, fields="),
            "`schemes` such as spool",
        ),
        (spool_with("pattern: Ann", "title: Ann"), "the key `title`, which every service has"),
        (spool_with("pattern: Ann", "domain: Ann"), "the key `domain`, which selects a kind"),
        (spool_with('count")', 'count", name="user", secret=True)'), "the secret key `user`"),
        (spool_with("Key(line(),", "Key(str,"), "has invalid keys"),
        (spool_with("SpoolTarget(folder=text)", f"int('{SECRET}')"), "ValueError in pkg_spool.py, line"),
        (spool_with("SpoolTarget(folder=text)", "SpoolTarget(folder=[text])"), "do not fit their types"),
        (spool_with("return self.folder", "raise SystemExit"), "cannot read this service: SystemExit"),
    ],
    ids=lambda value: value[-24:] if len(value) < 99 else "",
)
def test_a_broken_package_is_one_error_of_the_files_that_use_it(site: Path, source: str, error: str) -> None:
    install(site, "spool", source)
    install(site)
    said = refusal(site, "a: {spool: /var/mail}")
    assert "the kind `spool` of the package pkg-spool" in said
    assert error in said
    assert len(loaded(site, "a: 'odd://x', b: 'https://shop'").services) == 2


def test_an_import_that_hangs_is_an_error(site: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packages, "IMPORT_MAX_S", 0.2)
    install(site, "spool", "import threading\nRELEASE = threading.Event()\nRELEASE.wait()")
    assert "was not imported within" in refusal(site, "a: {spool: /var/mail}")
    forget()


def test_names_that_clash(site: Path) -> None:
    install(site, "spool", SPOOL)
    for name in ("timeout", "pattern", "http", "dns"):
        install(site, name, "raise SystemExit")
    assert "a key that every service has" in refusal(site, "a: {timeout: 1s}")
    loaded(site, "a: {timeout: 1s, pattern: x, spool: /var/mail}, b: 'http://x', c: {dns: example.com}")
    forget()
    install(site, "spool", SPOOL, "pkg_other")
    assert "the packages pkg-other and pkg-spool each have" in refusal(site, "a: {spool: /var/mail}")


def test_damaged_and_repeated_metadata_is_ignored(site: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(site)
    install(site / "again")
    (site / "again/pkg_odd-0.9.dist-info").mkdir()
    (site / "bad-1.dist-info").mkdir()
    (site / "bad-1.dist-info/entry_points.txt").write_bytes(b"[console_scripts]\nno value\n\xff")
    monkeypatch.syspath_prepend(site / "again")
    assert loaded(site, "a: 'odd://x'").services["a"].kind == "odd"


def test_a_worker_survives_a_package_that_was_removed_or_changed(site: Path) -> None:
    install(site, "spool", SPOOL)
    (body,) = Frames().feed(frame(Start(loaded(site, f"a: {{spool: '{site.parent}', pattern: '*.yaml'}}"))))
    for source, text in (
        (None, "no installed package has the kind `spool`"),
        (spool_with("folder: str", "folder: int"), "has changed (restart this peer)"),
        (SPOOL, "1 files"),
    ):
        forget()
        shutil.rmtree(site, ignore_errors=True)
        if source:
            install(site, "spool", source)
        (result,) = probed([decode_request(body).settings.services["a"]])
        assert text in result.text
        assert result.opinion == ("up" if source is SPOOL else "unknown")


def test_what_a_probe_returns_or_raises(site: Path) -> None:
    install(site)
    cases = {
        "pass": "up: fine",
        "seen = Observation(text=f'{target.token.reveal()} {target.pin}')": "unknown: level cannot be read",
        "seen = Observation(text='', facts={'level': 'high'})": "unknown: level cannot be read",
        "seen = Observation(text='', facts={'level': 9})": "down: level is 9",
        "raise RefusalError(f'no {target.token.reveal()} {target.pin}')": "down: no *** ***",
        "await connect()": "down: connection refused",
        "raise LocalError('no licence')": "unknown: no licence",
        "int(target.token.reveal())": "failed: ValueError in does.py, line 1",
        "await asyncio.to_thread(int, 'x')": "failed: ValueError in does.py, line 1",
        "run.enter('query'); open('/not/there')": "failed: FileNotFoundError",
        "b'\\xff'.decode()": "failed: UnicodeDecodeError",
        "sys.exit(0)": "failed: SystemExit",
        "async def end(): sys.exit(0)\nawait asyncio.create_task(end())": "failed: SystemExit",
        "await asyncio.to_thread(sys.exit)": "failed: RuntimeError",
        "raise asyncio.CancelledError": "failed: CancelledError",
        "seen = True": "returned a bool, not an Observation",
        "seen = Observation(text=None)": "the wrong type",
        "seen = Observation(text='', facts=[1])": "the wrong type",
        "seen = Observation(text='', kept={'a': target.token})": "the wrong type",
        "seen = Observation(text='', kept={'a': '\\ud800'})": "the wrong type",
        "seen = Observation(text='', kept={'a': 'x' * 9000})": "more than 8192 bytes",
        "seen = Observation(text='', failure='broken')": "the wrong type",
        "seen = Observation(text='', failure=Failure(Opinion.UP, ResultKind.OK, ''))": "neither down",
    }
    results = probed(*([odd(does, expect="level < 5")] for does in cases))
    for (does, expected), result in zip(cases.items(), results, strict=True):
        assert expected in f"{result.opinion}: {result.text}", does
        assert result.opinion == "unknown" or expected.startswith(result.opinion), does
        assert SECRET not in repr(result)


def test_a_certificate_is_watched_and_its_rejection_explained(site: Path, tmp_path: Path) -> None:
    install(site)
    authority = Authority(tmp_path)

    def result(context: ssl.SSLContext) -> Result:
        with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
            listener.settimeout(30)
            pool.submit(lambda: context.wrap_socket(listener.accept()[0], server_side=True).close())
            url = f"odds://127.0.0.1:{listener.getsockname()[1]}"
            keys = {"does": "await connect()", "ca": str(authority.ca_file)}
            return probed([service_from_url(url, "probe", keys)])[0]

    good = result(authority.context("127.0.0.1"))
    assert (good.opinion, len(good.certificates), good.is_verified) == ("up", 1, True)
    expired = result(authority.context("127.0.0.1", begins_days=-9, ends_days=-2))
    assert (expired.opinion, expired.text) == ("down", "certificate has expired")
    assert result(authority.context("other.example")).text == "certificate is not for 127.0.0.1"


def test_a_timeout_is_down_only_while_waiting_for_the_service(site: Path) -> None:
    install(site)
    forever = "await asyncio.Event().wait()"
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        cases = {
            "await (await connect()).line()": "down",
            f"run.enter('query'); {forever}": "down",
            f"run.enter('transfer'); {forever}": "unknown",
            forever: "unknown",
            f"try: {forever}\nexcept BaseException: pass": "unknown",
            "await asyncio.to_thread(RELEASE.wait)": "unknown",
        }
        services = [odd(does, address, f"s{at}") for at, does in enumerate(cases)]
        assert [result.opinion for result in probed(services, timeout_s=1.0)] == list(cases.values())


def test_a_probe_that_blocks_holds_up_only_its_kind(site: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(package_probes, "GRACE_S", 0.05)
    install(site)
    install(site, "spool", SPOOL)
    mail = loaded(site, f"mail: {{spool: '{site}'}}").services["mail"]
    blocking = odd("run.enter('query'); RELEASE.wait()")
    *blocked, other = probed(*[[blocking]] * 5, [mail], timeout_s=0.3)
    assert {result.opinion for result in blocked} == {"unknown"}
    assert "blocks its event loop" in blocked[0].text
    assert "4 earlier ones have not ended" in blocked[-1].text
    assert other.opinion == "up"


def test_time_lost_to_a_blocked_loop_is_not_held_against_a_service(site: Path) -> None:
    install(site)
    waiting = odd("run.enter('query'); await asyncio.Event().wait()", name="waiting")
    slow = odd("RELEASE.wait(0.8); seen = Observation(text='', facts=run.times())", expect="time < 500ms")
    assert [result.opinion for result in probed([waiting, slow], timeout_s=1.0)] == ["unknown", "unknown"]


def test_the_probe_command(site: Path) -> None:
    install(site)
    install(site, "spool", SPOOL)
    done = in_process("probe", f"odd://{refusing_address()}", "--set", "does=pass", "--warn", "level > 1")
    assert (done.returncode, done.stdout[:11]) == (1, "ODD WARNING")
    done = in_process("probe", "mail", "--config", str(written(site, f"mail: {{spool: '{site}/gone'}}")))
    assert done.returncode == 2
    assert "no such folder" in done.stdout
