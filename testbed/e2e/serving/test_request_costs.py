"""What a request costs in counts, which a busy machine does not change, and the bench that counts them."""

import json
import os
import re
import shutil
import subprocess
import time
from contextlib import suppress
from pathlib import Path

import pytest
from harness import BIN, run, shared

OBJECTS = 1000

# For each count: the budgets of a PUT, a GET and a HEAD, and what the cluster's periodic work may add in a second.
# They are close to what a debug build needs, except where a count depends on timing: a PUT wakes threads and shares
# its Settle with others, and a GET waits for an I/O thread if its shard is not in the page cache.
DAEMON_BUDGETS = {"allocations": (355, 171, 153, 7_500)}
PERF_BUDGETS = {
    "system_calls": (90, 22, 5, 1_800),
    "timers": (8, 2, 0.2, 120),
    "semaphore_releases": (15, 3.2, 2.2, 60),
}

# For each MiB of large PUTs on four nodes with four drives each, and what periodic work may add in a second.
LARGE_PUT_BUDGETS = {"socket calls": (15, 400), "file writes": (2.5, 10), "thread sleeps": (10, 700)}
SYSTEM_CALLS = {
    "socket calls": ("recvfrom", "recvmsg", "sendto", "sendmsg", "writev"),
    "file writes": ("pwrite64", "pwritev"),
}

needs_perf = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("perf"), reason="tracepoints need root and perf")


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


@pytest.mark.alone
def test_small_requests_stay_within_their_budget_of_allocations(nodes):
    check_budgets(nodes, "serial", DAEMON_BUDGETS)


@pytest.mark.alone
@needs_perf
def test_small_requests_stay_within_their_budget_of_system_calls_timers_and_releases(nodes):
    check_budgets(nodes, "events", PERF_BUDGETS)


def thread_sleeps(pids):
    """Voluntary context switches of each thread."""
    sleeps = {}
    for status in (path for pid in pids for path in Path(f"/proc/{pid}/task").glob("*/status")):
        with suppress(FileNotFoundError, ProcessLookupError):
            sleeps[status] = int(status.read_text().split("voluntary_ctxt_switches:")[1].split()[0])
    return sleeps


def count_costs(cluster, work):
    """The counts of `LARGE_PUT_BUDGETS` for all nodes while `work` runs, and the seconds that it takes."""
    pids = [str(node["pid"]) for node in cluster.facts["nodes"]]
    events = [f"syscalls:sys_enter_{call}" for calls in SYSTEM_CALLS.values() for call in calls]
    command = ["perf", "stat", "-x", ",", "-p", ",".join(pids), "-e", ",".join(events), "--", "cat"]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, text=True, **pipes) as perf:
        # perf counts from before the first echo of `cat` until its input ends.
        print(file=perf.stdin, flush=True)
        assert perf.stdout.readline(), perf.stderr.read()
        began, before = time.monotonic(), thread_sleeps(pids)
        work()
        sleeps = sum(count - before.get(thread, 0) for thread, count in thread_sleeps(pids).items())
        seconds = time.monotonic() - began
        output = perf.communicate()[1]
    counts = {call: int(count) for count, call in re.findall(r"^(\d+),,syscalls:sys_enter_(\w+)", output, re.M)}
    totals = {name: sum(counts.get(call, 0) for call in calls) for name, calls in SYSTEM_CALLS.items()}
    return totals | {"thread sleeps": sleeps}, seconds


@pytest.mark.alone
@pytest.mark.long("CI counts the writes of a drive in the tests of its crate")
@needs_perf
def test_large_puts_stay_within_their_budgets_for_each_mebibyte():
    with shared(4, 4, env={"HOLDFAST_MEMORY": "4GiB"}) as cluster:
        cluster.bench("put", "--size", "8MiB", "--objects", 16)
        load = ("put", "--size", "64MiB", "--objects", 12, "--concurrency", 12, "--bucket", "large")
        counts, seconds = count_costs(cluster, lambda: cluster.bench(*load))
    mebibytes = 12 * 64
    print({name: round(count / mebibytes, 1) for name, count in counts.items()}, f"for each MiB, in {seconds:.1f} s")
    for name, (budget, periodic) in LARGE_PUT_BUDGETS.items():
        assert 0 < counts[name] <= budget * mebibytes + periodic * seconds, name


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
