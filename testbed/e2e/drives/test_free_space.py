"""The space of deleted objects serves objects of other sizes, on real file systems."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from harness import run
from support.metrics import metric_value
from support.mounted_node import needs_mounts
from support.mounted_node import node as node
from support.units import MIB


def hole_bytes(drive):
    return sum(max(0, stat.st_size - stat.st_blocks * 512) for stat in map(Path.stat, drive.glob("volumes/*.vol")))


@needs_mounts
@pytest.mark.long("crates/storage/drive/tests/drive/free_space.rs does the same on a simulated disk")
def test_small_objects_use_the_space_between_long_shards(node):
    """A drive that was half empty refused all writes, because each volume had a shard above 64 MiB."""
    env = {"HOLDFAST_SCALE": "1/4", "HOLDFAST_METRICS": "public", "HOLDFAST_READ_CACHE": "off"}
    node.mount_memory(1, 450)
    node.serve("1...1", env=env)
    node.s3.create_bucket(Bucket="data")
    long = os.urandom(65 * MIB)
    small = os.urandom(63_000)
    assert all(node.put(f"long{n}", long) for n in range(5))
    for n in (1, 3):
        node.s3.delete_object(Bucket="data", Key=f"long{n}")
    node.until("the space should be free", lambda: node.drives()[0]["free_bytes"] > 150 * MIB)
    count = int(node.drives()[0]["free_bytes"] * 0.9) // len(small)
    keys = [f"small{n}" for n in range(count)]
    with ThreadPoolExecutor(4) as pool:
        assert all(pool.map(lambda key: node.put(key, small), keys))
    assert hole_bytes(node.path(1)) > 64 * MIB
    metrics = run("curl", "-fsS", f"http://127.0.0.1:{node.port}/_metrics").stdout
    assert metric_value(metrics, "holdfast_drive_stranded_bytes") < 32 * MIB

    node.daemon.stop(signal.SIGKILL)
    node.serve("1...1", env=env)
    for at in range(0, count, 1000):
        node.s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": key} for key in keys[at : at + 1000]]})
    node.until("the space should be free again", lambda: node.drives()[0]["free_bytes"] > 100 * MIB)
    assert node.put("long1", long)
    assert all(node.get(f"long{n}") == long for n in (0, 1, 2, 4))
