"""A pytest plugin that fails a test for a defect in a daemon's log and, if $CI is set, for an unexpected skip."""

import os
from collections.abc import Generator

import daemon_logs
import pytest

# `.ci/install-tools` cannot prevent these skips: they depend on the hardware, or on a program that it does not install.
ALLOWED_SKIPS = ("of free space in /dev/shm", "needs an x86-64 processor", "set HOLDFAST_WARP")
LOG_TAIL_CHARACTERS = 2000


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "provokes(pattern): causes a 500 or a panic whose log entry matches `pattern`")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Runs after the setup, the call and the teardown of each test."""
    report = yield
    fail_unexpected_skip(report)
    logs = daemon_logs.take_unchecked()
    if defects := daemon_logs.find_defects(logs, [mark.args[0] for mark in item.iter_markers("provokes")]):
        text = "\n".join(defects[:10])
        if report.failed:
            report.sections.append(("defects in the logs", text))
        else:
            fail(report, f"a daemon logged a panic or an internal error:\n{text}")
    if report.failed:
        report.sections += [(f"end of {name}", text[-LOG_TAIL_CHARACTERS:]) for name, text in logs.items()]
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """A whole module can skip itself while it is imported."""
    report = yield
    fail_unexpected_skip(report)
    return report


def fail_unexpected_skip(report: pytest.TestReport | pytest.CollectReport) -> None:
    if report.skipped and os.environ.get("CI") and not any(text in str(report.longrepr) for text in ALLOWED_SKIPS):
        fail(report, f"CI does not allow this skip: {report.longrepr}")


def fail(report: pytest.TestReport | pytest.CollectReport, message: str) -> None:
    report.outcome = "failed"
    report.longrepr = message
