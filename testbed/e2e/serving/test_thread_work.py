"""Counts what a process's threads do: their reads of the cache's disk, and their wake-ups while there is no work.
A busy machine only lowers both counts."""

import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from harness import Cluster, Daemon, client, shared, until
from support.model_paths import PathCache

MIB = 1 << 20


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with shared(1, 4) as made:
        yield made


def thread_sum(pid: int, names: tuple[str, ...], file: str, field: str) -> int:
    total = 0
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            if (thread / "comm").read_text().startswith(names):
                total += int(re.findall(rf"^{field}:\s+(\d+)", (thread / file).read_text(), re.MULTILINE)[0])
    return total


def test_the_drives_and_workers_of_an_idle_node_share_their_wake_ups(cluster: Cluster) -> None:
    """With a timer for each drive and worker, these threads woke up 110 times a second."""
    pid = cluster.facts["nodes"][0]["pid"]
    rates = []

    def wake_ups() -> int:
        return thread_sum(pid, ("tokio-rt", "actix-rt"), "status", "voluntary_ctxt_switches")

    def is_calm() -> bool:
        began, before = time.monotonic(), wake_ups()
        time.sleep(2)
        rates.append((wake_ups() - before) / (time.monotonic() - began))
        return 0 < rates[-1] < 70

    until("the node should be calm", is_calm, 60, details=lambda: rates)


def test_a_cache_reads_several_blocks_at_once(cluster: Cluster, start: Callable[..., Daemon], folder: Path) -> None:
    """The cache's memory is empty after its restart. The range starts and ends within a block."""
    body = os.urandom(9 * MIB)
    cluster.s3().create_bucket(Bucket="models")
    cluster.s3().put_object(Bucket="models", Key="model", Body=body)
    cache = PathCache(start, folder, cluster.endpoints[0], cluster.login, HOLDFAST_MEMORY="1GiB")
    s3 = client(cache.url, cluster.facts["access_key"], cluster.facts["secret_key"])
    assert s3.get_object(Bucket="models", Key="model")["Body"].read() == body
    until("the writes should end", lambda: cache.metric("disk_cache_queued_bytes") == 0)
    cache.daemon.stop()
    cache.start()

    read = s3.get_object(Bucket="models", Key="model", Range=f"bytes=7-{len(body) - 8}")["Body"].read()
    assert read == body[7:-7]
    assert 0 < thread_sum(cache.daemon.process.pid, ("cache-read",), "io", "syscr") <= 3
