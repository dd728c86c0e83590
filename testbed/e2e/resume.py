"""The option --passed-tests, with which `.ci/run --long` continues where it stopped.

The file lists the tests that have passed, one on each line. They are left out, and each test that passes is added at
once, so an interrupted run loses only the tests in progress. A skipped test has not passed.
"""

from pathlib import Path
from typing import Any

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--passed-tests", type=Path, help="skip the tests in this file, and add those that pass")


def pytest_configure(config: pytest.Config) -> None:
    if file := config.getoption("--passed-tests"):
        config.pluginmanager.register(PassedTests(config, file))


class PassedTests:
    def __init__(self, config: pytest.Config, file: Path) -> None:
        self.file = file
        self.unsuccessful: set[str] = set()
        # All workers must collect the same tests, so they use the list that their controller has read.
        worker_input = getattr(config, "workerinput", None)
        self.is_worker = worker_input is not None
        if worker_input is not None:
            self.earlier = set(worker_input["passed_tests"])
        else:
            self.earlier = set(file.read_text().splitlines()) if file.exists() else set()

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        node.workerinput["passed_tests"] = sorted(self.earlier)

    def pytest_report_header(self) -> str:
        return f"{len(self.earlier)} tests have passed in earlier runs"

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in self.earlier])
        items[:] = [item for item in items if item.nodeid not in self.earlier]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed:
            self.unsuccessful.add(report.nodeid)
        if report.when == "teardown" and report.nodeid not in self.unsuccessful and not self.is_worker:
            with self.file.open("a") as file:
                file.write(f"{report.nodeid}\n")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.earlier:
            session.exitstatus = pytest.ExitCode.OK
