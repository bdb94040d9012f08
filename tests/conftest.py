"""What every folder shares: which tests a run selects, the rules for all tests, and the end of the report.

The markers are described in pyproject.toml. Plain `pytest` runs the tests that have none of them. With a
path or `-m` it runs what that names, but tests marked `full` or `timing` only with `--full`.
"""

from __future__ import annotations

import gc
import os
import re
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.database import DirectoryBasedExampleDatabase, ReadOnlyDatabase
from support import loopback

from watchtower.outbound import patches

EXAMPLES = DirectoryBasedExampleDatabase(Path(__file__).parent / "property" / "examples")
# The limits on time would fail on a busy machine.
PATIENT = settings(print_blob=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])
# The same examples in every run, so that a test fails for what a change does and for nothing else.
settings.register_profile("same", PATIENT, derandomize=True)
# The search saves what fails. It reuses nothing, since hypothesis would delete the examples that now pass.
settings.register_profile(
    "fresh", PATIENT, derandomize=False, database=EXAMPLES, phases=[Phase.generate, Phase.shrink]
)
settings.register_profile(
    "saved", PATIENT, derandomize=False, database=ReadOnlyDatabase(EXAMPLES), phases=[Phase.reuse]
)
settings.load_profile("same")

SYSTEM_FOLDERS = ("cluster", "compat", "readme", "e2e", "contract")
"""Their tests are `system` unless they are marked `quick`. Those with the longest tests come first."""
LONG_TIMEOUT_S = 3_600
COSTLIEST_SHOWN = 10
CPU_AT_START_S = pytest.StashKey[float]()
ALLOWED_SKIP = re.compile(r"\bkernel\b|terraform is missing")
LEFT_OUT = """\
Left out: the tests that need servers, a browser or root, and the slow ones. To run them: .ci/run
Left out: the release check, and the long tests that are run by name. To list them: tests/run parts"""

sys.addaudithook(loopback.refuse_others)
# It comes before any test replaces a function of socket, since undoing that would remove a later patch.
patches.install()
# With thousands of collected tests in memory, the default threshold costs a tenth of the time.
gc.set_threshold(20_000)


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add --full and --cpu-table."""
    parser.addoption("--full", action="store_true", help="add the long tests, and run all at full length")
    parser.addoption("--cpu-table", type=Path, help="write the CPU time of each test to this file")


def pytest_configure(config: pytest.Config) -> None:
    """Free the tests from the user's proxy, and report from the main process."""
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Report(config))
        if config.option.cpu_table:
            config.pluginmanager.register(CpuTable(config.option.cpu_table))
        # CI systems cancel with SIGTERM. As after Ctrl-C, pytest then cleans up and prints its summary.
        signal.signal(signal.SIGTERM, signal.default_int_handler)


def is_quick_run(config: pytest.Config) -> bool:
    """Whether nothing on the command line chooses tests."""
    chooses = config.args_source is pytest.Config.ArgsSource.ARGS or config.option.markexpr
    return not (chooses or config.option.keyword or config.option.full)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare each worker of `tests/run` the imports of files in which it would select nothing."""
    if not collection_path.match("test_*.py"):
        return None
    is_system = collection_path.relative_to(config.rootpath).parts[1] in SYSTEM_FOLDERS
    if is_system and is_quick_run(config):
        return b"mark.quick" not in collection_path.read_bytes() or None
    if not is_system and config.option.markexpr == "system or slow":
        return not re.search(rb"mark\.(system|slow)", collection_path.read_bytes()) or None
    return None


def pytest_collection_finish() -> None:
    """Modules and collected tests live until the end, so the garbage collector need not scan them."""
    gc.collect()
    gc.freeze()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Iterator[None]:
    """Mark the system and long tests before `-m` looks at them. Afterwards deselect and sort."""
    for item in items:
        if _folder(item) in SYSTEM_FOLDERS and not item.get_closest_marker("quick"):
            item.add_marker("system")
        if item.get_closest_marker("full") or "full" in item.fixturenames:
            item.add_marker("long")
            if config.option.full:
                item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_S), append=False)
        if _shares_a_fixture(item):
            item.add_marker(pytest.mark.xdist_group(f"{item.path.parent.name}-{item.path.stem}"))
    yield
    unwanted = set() if config.option.full else {"full", "timing"}
    unwanted |= {"slow", "system"} if is_quick_run(config) else set()
    left_out = {item: None for item in items if unwanted & {mark.name for mark in item.iter_markers()}}
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = sorted((item for item in items if item not in left_out), key=_place)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Only the tests of the pages share a browser. Others may assert that this process has no children."""
    if _folder(item) != "e2e" and (chromium := sys.modules.get("support.web.chromium")):
        chromium.end_browser()


def _folder(item: pytest.Item) -> str:
    return item.nodeid.split("/")[1]


def _shares_a_fixture(item: pytest.Item) -> bool:
    """Tests that share a cluster or a server stay in one process, which then starts it once."""
    definitions = item._fixtureinfo.name2fixturedefs.values()
    return any(one[-1].scope == "module" for one in definitions)


def _place(item: pytest.Item) -> int:
    if item.get_closest_marker("early"):
        return -1
    return (*SYSTEM_FOLDERS, _folder(item)).index(_folder(item))


def _cpu_s() -> float:
    """The CPU time of this process, and of the descendants whose parents have waited for their end."""
    times = os.times()
    return time.process_time() + times.children_user + times.children_system


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Note the CPU time before the test's fixtures start."""
    item.stash[CPU_AT_START_S] = _cpu_s()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    """Fail a test that left loopback, or that was skipped for something that can be installed."""
    report = yield
    # Only the report reaches the main process.
    report.cpu_s = _cpu_s() - item.stash[CPU_AT_START_S]
    if report.skipped and not hasattr(report, "wasxfail") and not _may_skip(item, report.longrepr[2]):
        report.outcome, report.longrepr = "failed", f"{report.longrepr[2]}; .ci/run installs what tests need"
    if loopback.REFUSED and not report.failed:
        report.outcome, report.longrepr = (
            "failed",
            f"left loopback: {', '.join(sorted(set(loopback.REFUSED)))}",
        )
    loopback.REFUSED.clear()
    return report


def _may_skip(item: pytest.Item, reason: str) -> bool:
    """Hypothesis skips a property for which the search has saved no example."""
    is_replay = item.config.getoption("hypothesis_profile", None) == "saved"
    return bool(ALLOWED_SKIP.search(reason)) or (is_replay and "told to run no" in reason)


class Report:
    """Names each failure at once, since a run may be killed; at the end, figures and what was left out."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._measured: list[str] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Print a failure, and keep what a test measured."""
        if report.failed:
            self._print(f"\nFAILED {report.nodeid}")
        if report.when == "teardown":
            self._measured.extend(f"{name}: {figure}" for name, figure in report.user_properties)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Print what was measured."""
        if self._measured:
            terminalreporter.section("measured")
            self._print("\n".join(self._measured))

    def pytest_unconfigure(self) -> None:
        """Say, below pytest's last line, what a quick run left out."""
        if is_quick_run(self._config):
            self._print(LEFT_OUT)

    def _print(self, text: str) -> None:
        if terminal := self._config.pluginmanager.get_plugin("terminalreporter"):
            terminal.write(f"{text}\n", flush=True)


class CpuTable:
    """Writes what each test has cost, with its fixtures, and prints the most expensive ones."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._cpu_s = Counter[str]()
        self._wall_s = Counter[str]()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Keep the times."""
        self._wall_s[report.nodeid] += report.duration
        if report.when == "teardown":
            self._cpu_s[report.nodeid] = report.cpu_s

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Write the table, and print its first rows."""
        rows = ["cpu_s\twall_s\ttest\n"]
        for test, cpu_s in self._cpu_s.most_common():
            rows.append(f"{cpu_s:.3f}\t{self._wall_s[test]:.3f}\t{test}\n")
        self._file.parent.mkdir(parents=True, exist_ok=True)
        self._file.write_text("".join(rows), encoding="utf-8")
        terminalreporter.section(f"{self._cpu_s.total():.0f} s of CPU: {self._file}")
        terminalreporter.write("".join(rows[: 1 + COSTLIEST_SHOWN]))


@pytest.fixture(scope="session")
def full(request: pytest.FixtureRequest) -> bool:
    """Whether the long rounds run at full length."""
    return bool(request.config.getoption("--full"))


@pytest.fixture(params=[False, pytest.param(True, marks=pytest.mark.timing)], ids=["untimed", "timed"])
def is_timed(request: pytest.FixtureRequest) -> bool:
    """Runs a test once for its outcome, and with --full once more, alone, for the times it promises."""
    return request.param


@pytest.fixture(scope="session", autouse=True)
def state_home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keeps the reports that `watchtower audit` remembers out of the home folder."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        yield


@pytest.fixture
def measured(
    request: pytest.FixtureRequest, record_property: Callable[[str, object], None]
) -> Callable[[str], None]:
    """Note a figure of this test; the run prints all of them at its end, whichever process it ran in."""
    return lambda figure: record_property(request.node.name, figure)
