"""Reports each test to `cargo xtask test`, in the format of `xtask/src/results.rs`."""

import json
from collections import defaultdict
from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--results", type=Path, help="append one line of JSON for each test to this file")


def pytest_configure(config: pytest.Config) -> None:
    # The controller of xdist receives the reports of all workers.
    if config.getoption("results") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Results(config.getoption("results")))


class Results:
    """Combines the reports of a test's setup, subtests, call and teardown into one result."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.reports: defaultdict[str, list[pytest.TestReport]] = defaultdict(list)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if isinstance(report, pytest.SubtestReport):
            if report.skipped:
                self.write(f"{report.nodeid} {report.head_line}", [report])
            if not report.failed:
                return
        self.reports[report.nodeid].append(report)
        # A test whose worker has crashed has no teardown.
        if report.when not in ("setup", "call"):
            self.write(report.nodeid, self.reports.pop(report.nodeid))

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if not report.passed:
            self.write(report.nodeid, [report])

    def write(self, name: str, reports: list[pytest.TestReport] | list[pytest.CollectReport]) -> None:
        timed = [report for report in reports if not isinstance(report, pytest.SubtestReport)]
        result = {"name": name, "outcome": "passed", "seconds": sum(getattr(report, "duration", 0) for report in timed)}
        for outcome in ("skipped", "failed"):
            if found := [report for report in reports if report.outcome == outcome]:
                result |= {"outcome": outcome, "reason": reason(found[0])}
        with self.path.open("a") as file:
            print(json.dumps(result), file=file)


def reason(report: pytest.TestReport | pytest.CollectReport) -> str:
    """Why a test was skipped, or the error with which it failed."""
    if isinstance(report.longrepr, tuple):
        text = report.longrepr[2].removeprefix("Skipped: ")
    elif crash := getattr(report.longrepr, "reprcrash", None):
        text = f"{Path(crash.path).name}:{crash.lineno}: {crash.message}"
    else:
        text = report.longreprtext
    # JSON that holds a lone surrogate is not valid.
    return text.encode(errors="replace").decode()
