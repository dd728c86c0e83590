"""What a small request costs in counts, which a busy machine does not change, and the bench that counts them."""

import json
import os
import shutil

import pytest
from harness import BIN, run, shared

OBJECTS = 1000

# For each count: the budgets of a PUT, a GET and a HEAD, and what the cluster's periodic work may add in a second.
# They are close to what a debug build needs, except where a count depends on timing: a PUT wakes threads and shares
# its Settle with others, and a GET waits for an I/O thread if its shard is not in the page cache.
DAEMON_BUDGETS = {"allocations": (350, 166, 148, 7_500)}
PERF_BUDGETS = {
    "system_calls": (90, 22, 5, 1_800),
    "timers": (8, 2, 0.2, 120),
    "semaphore_releases": (15, 3.2, 2.2, 60),
}


@pytest.fixture(scope="module")
def nodes():
    with shared(2, 2, env={"HOLDFAST_ARBITERS": "2"}) as cluster:
        cluster.bench("put", "--objects", 1)
        yield cluster


def check_budgets(cluster, option, budgets):
    """Requests are sent one at a time, so that none shares a flush or a frame with another."""
    for index, operation in enumerate(("put", "get", "stat")):
        report = cluster.bench(operation, "--objects", OBJECTS, "--concurrency", 1, "--bucket", option, f"--{option}")
        for name, budget in budgets.items():
            periodic = budget[-1] * (report["seconds"] + 1) / OBJECTS
            assert 0 < report[option][f"{name}_per_object"] <= budget[index] + periodic, (operation, report[option])


def test_small_requests_stay_within_their_budget_of_allocations(nodes):
    check_budgets(nodes, "serial", DAEMON_BUDGETS)


@pytest.mark.alone
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("perf"), reason="tracepoints need root and perf")
def test_small_requests_stay_within_their_budget_of_system_calls_timers_and_releases(nodes):
    check_budgets(nodes, "events", PERF_BUDGETS)


@pytest.mark.parametrize("section", ["drive-lock", "serving-exchange", "calling-exchange"])
def test_slowed_section_delays_every_write_until_the_run_ends(nodes, section):
    report = nodes.bench("put", "--objects", 20, "--concurrency", 1, "--serial", "--slow", section)
    slept_ms = report["serial"]["side_by_side"] * len(nodes.endpoints) * report["seconds"] * 1000
    assert slept_ms >= 19.9 and report["latency_ms"]["p50"] >= 1, report
    assert nodes.bench("put", "--objects", 20, "--serial")["serial"]["side_by_side"] is None


def test_queue_depth_counts_the_time_of_delayed_writes(nodes):
    nodes.fault("delay", "drives")
    report = nodes.bench("put", "--objects", 20, "--concurrency", 1, "--serial")
    nodes.fault("delay", "drives", "--off")
    # Each write waits at least 5 ms for each of the three drives of its quorum.
    assert report["serial"]["queue_depth"] * 4 * report["seconds"] >= 20 * 3 * 0.005, report


def test_bench_takes_keys_from_the_environment_and_its_subcommands_ignore_them(nodes, tmp_path):
    env = os.environ | nodes.login
    load = ["put", "--objects", 2, "--endpoint", nodes.endpoints[0], "--json"]
    report = tmp_path / "report.json"
    report.write_text(run(BIN / "testbed", "bench", *load, env=env).stdout)
    assert json.loads(report.read_text())["objects_done"] == 2
    assert "put" in run(BIN / "testbed", "bench", "compare", report, report, env=env | {"HOLDFAST_CA": "ca"}).stdout
