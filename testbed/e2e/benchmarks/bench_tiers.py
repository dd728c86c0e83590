"""Measures the CPU time of a transition and of a read of a moved object, with Holdfast and MinIO as the source.

Each source is one process with 4 drives, and its tier is a Holdfast node on loopback. The CPU time and
the memory are those of the source alone, which is restarted after the objects are written. MinIO moves stored objects
when its scanner passes them. The wait for that is not counted, except for the last second.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_tiers
"""

import argparse
import sys
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

from harness import shared, until
from minio_server import ACCESS_KEY, MC, MINIO, SECRET_KEY, running_minio
from objects import listed
from support.tiers import TierServer, add_tier, set_transitions

from benchmarks.bench_replication import Server, first_node

BUCKET = "data"
READERS = 4


class Source(NamedTuple):
    server: Server
    start_transitions: Callable[[], object]


@contextmanager
def holdfast(tier: TierServer, size: str, count: int) -> Iterator[Source]:
    with shared(1, 4) as cluster:
        add_tier(cluster, tier, name="WARM")
        fill(first_node(cluster), size, count)
        cluster.fault("kill-node", 1)
        cluster.start(1)
        cluster.wait_healthy()
        yield Source(first_node(cluster), lambda: cluster.adminctl("jobs", "lifecycle", BUCKET, "--now", check=False))


@contextmanager
def minio(tier: TierServer, size: str, count: int) -> Iterator[Source]:
    keys = (ACCESS_KEY, SECRET_KEY)
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as directory:
        with running_minio(Path(directory), volumes=["d{1...4}"]) as first:
            place = ["--endpoint", tier.url, "--bucket", tier.new_bucket()]
            login = ["--access-key", tier.keys[0], "--secret-key", tier.keys[1]]
            first.mc("ilm", "tier", "add", "minio", "old", "WARM", *place, *login)
            fill(Server(first.url, keys, first.process.pid), size, count)
        with running_minio(Path(directory), volumes=["d{1...4}"], MINIO_SCANNER_SPEED="fastest") as second:
            yield Source(Server(second.url, keys, second.process.pid), lambda: None)


def fill(server: Server, size: str, count: int) -> None:
    server.s3.create_bucket(Bucket=BUCKET)
    server.load(BUCKET, size, count)


def measure(server: Server, phase: Callable[[], float]) -> tuple[float, float]:
    """The CPU milliseconds of a phase, and the peak MiB during it. A phase returns the CPU time at its start."""
    ended = threading.Event()

    def watch() -> float:
        peak = server.memory_mib()
        while not ended.wait(0.01):
            peak = max(peak, server.memory_mib())
        return peak

    with ThreadPoolExecutor(1) as pool:
        peak = pool.submit(watch)
        try:
            before = phase()
        finally:
            ended.set()
        return 1000 * (server.cpu_seconds() - before), peak.result()


def show(name: str, started: AbstractContextManager[Source], size: str, remote: Server) -> None:
    with started as (server, start_transitions):
        keys = listed(server.s3, BUCKET)
        [remote_bucket] = [it["Name"] for it in remote.s3.list_buckets()["Buckets"]]

        def is_moved() -> bool:
            pages = server.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
            return all(it["StorageClass"] == "WARM" for page in pages for it in page["Contents"])

        def move() -> float:
            samples = deque([server.cpu_seconds()], maxlen=10)
            written = remote.written_bytes()
            set_transitions(server.s3, BUCKET, "WARM")
            start_transitions()
            while remote.written_bytes() < written + (1 << 20):
                samples.append(server.cpu_seconds())
                time.sleep(0.1)
            # Polling the source would add to its time, so it is asked only once the tier has everything.
            until("the tier should get the objects", lambda: len(listed(remote.s3, remote_bucket)) >= len(keys), 1800)
            while not is_moved():
                time.sleep(1)
            return samples[0]

        def read(key: str) -> None:
            for _ in server.s3.get_object(Bucket=BUCKET, Key=key)["Body"].iter_chunks(1 << 20):
                pass

        def read_all() -> float:
            before = server.cpu_seconds()
            with ThreadPoolExecutor(READERS) as pool:
                list(pool.map(read, keys))
            return before

        idle_mib = server.memory_mib()
        (move_ms, move_mib), (read_ms, read_mib) = measure(server, move), measure(server, read_all)
        times = f"{move_ms / len(keys):.2f} | {read_ms / len(keys):.2f}"
        print(
            f"| {name} | {len(keys)} x {size} | {times} | {idle_mib:.0f} | {move_mib:.0f} | {read_mib:.0f} |",
            flush=True,
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("loads", nargs="*", default=["800x1MiB", "16x64MiB", "2x512MiB"], help="each as COUNTxSIZE")
    options = parser.parse_args()
    if not (MINIO and MC):
        sys.exit("minio and mc must be on the PATH; conda-forge has minio-server and minio-client")
    print(
        "| Source | Objects | CPU ms per transition | CPU ms per read | Idle MiB | Peak MiB in transitions "
        "| Peak MiB in reads |\n|---|---|---|---|---|---|---|"
    )
    for load in options.loads:
        count, size = load.split("x")
        for name, start in {"Holdfast": holdfast, "MinIO": minio}.items():
            with shared(1, 1) as remote:
                show(name, start(TierServer.of(remote), size, int(count)), size, first_node(remote))


if __name__ == "__main__":
    main()
