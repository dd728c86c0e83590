"""Drives under a load of writes: what they write, what reads wait for, and when they count as stuck."""

import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from harness import BIN, run, shared, until
from support.metrics import metric_sum
from support.preloads import compile_library
from support.units import MIB

FOREVER_MS = 1_000_000


@contextmanager
def slow_node(folder, drives):
    """Yields a node and the control file of slow_disk.c."""
    control = folder / "slow"
    library = compile_library(Path(__file__).with_name("slow_disk.c"), folder)
    env = {"LD_PRELOAD": library, "SLOW_DISK": control, "HOLDFAST_MEMORY": "16GiB"}
    with shared(1, drives, env=env) as cluster:
        cluster.s3().create_bucket(Bucket="data")
        yield cluster, control


def written_bytes(cluster):
    counters = Path(f"/proc/{cluster.facts['nodes'][0]['pid']}/io").read_text()
    return int(re.search(r"wchar: (\d+)", counters)[1])


def test_the_fault_layer_does_not_fill_new_volumes_with_zeros():
    with shared(1, 1) as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="data")
        before = written_bytes(cluster)
        s3.put_object(Bucket="data", Key="large", Body=bytes(16 * MIB))
        # The first volume has 64 MiB. The node may still be zeroing up to 48 MiB of log segments.
        assert 16 * MIB <= written_bytes(cluster) - before < (16 + 56) * MIB


def test_a_cluster_for_benchmarks_has_no_fault_layer(folder):
    testbed = BIN / "testbed"
    run(testbed, "up", "--dir", folder, "--nodes", 1, "--drives", 1, "--detach", "--no-faults")
    try:
        assert "fault injection" not in (folder / "node1" / "log").read_text()
        refused = run(testbed, "fault", "--dir", folder, "hang-drive", 1, 1, check=False)
        assert refused.returncode and "without --no-faults" in refused.stderr
    finally:
        run(testbed, "down", "--dir", folder)


@pytest.mark.parametrize("call", ["write", "sync"])
def test_reads_complete_while_uploads_hold_all_their_threads(folder, call):
    bodies = {"small": os.urandom(10_240), "large": os.urandom(MIB + 1)}
    uploads = min(max(os.cpu_count(), 4), 16) + 2
    with slow_node(folder, 1) as (cluster, control), ThreadPoolExecutor(uploads) as pool:
        s3 = cluster.s3()
        for key, body in bodies.items():
            s3.put_object(Bucket="data", Key=key, Body=body)
        # No read of a delayed drive is served from the page cache without an I/O thread.
        cluster.fault("delay", "drives")
        control.write_text(f"{call} /volumes/ {FOREVER_MS}")
        try:
            puts = [pool.submit(s3.put_object, Bucket="data", Key=str(n), Body=bodies["large"]) for n in range(uploads)]
            until("uploads wait for a thread", lambda: metric_sum(cluster, "holdfast_drive_queue_length") >= 2)
            for key, body in bodies.items():
                assert s3.get_object(Bucket="data", Key=key)["Body"].read() == body
            assert not any(put.done() for put in puts), "no upload is acknowledged before it is durable"
        finally:
            control.unlink()
        for n, put in enumerate(puts):
            put.result()
            assert s3.get_object(Bucket="data", Key=str(n))["Body"].read() == bodies["large"]


@pytest.mark.long("it depends on real time; the engine has such tests on a virtual clock")
def test_a_drive_is_stuck_only_when_it_completes_nothing(folder):
    """With syncs of 1.8 s, a write that just misses one batch of the log waits for 3.6 s."""
    with slow_node(folder, 4) as (cluster, control), ThreadPoolExecutor(32) as pool:
        s3 = cluster.s3()

        def write_steadily(count):
            for _ in range(count):
                pool.submit(s3.put_object, Bucket="data", Key=os.urandom(8).hex(), Body=b"x")
                time.sleep(0.1)

        try:
            # Ramps up, so that every long sync has writes waiting for it.
            for millis, count in [(800, 20), (1800, 80)]:
                control.write_text(f"sync /drive1/log/ {millis}")
                write_steadily(count)
            assert "drive is stuck" not in cluster.log(1)
            control.write_text(f"sync /drive1/log/ {FOREVER_MS}")
            write_steadily(60)
            assert "drive is stuck" in cluster.log(1)
        finally:
            control.unlink()
