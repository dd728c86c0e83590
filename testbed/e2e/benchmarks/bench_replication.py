"""Measures replication between two Holdfast nodes and between two MinIO servers, each with 4 drives on loopback.

It prints the lag, the speed at which a backlog drains, and the memory that a backlog takes.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_replication
"""

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from botocore.exceptions import ClientError
from harness import BIN, Cluster, client, run
from minio_server import ACCESS_KEY, MC, MINIO, SECRET_KEY, running_minio
from objects import listed
from support.replication import create_versioned, replicate, root_keys, two_clusters

DRAIN_SECONDS_MAX = 300


class Server:
    def __init__(self, url: str, keys: tuple[str, str], pid: int) -> None:
        self.url = url
        self.keys = keys
        self.pid = pid
        self.s3: Any = client(url, *keys, attempts=5)

    def load(self, bucket: str, size: str, count: int, *options: object) -> None:
        env = os.environ | {"HOLDFAST_ROOT_USER": self.keys[0], "HOLDFAST_ROOT_PASSWORD": self.keys[1]}
        load = ["--endpoint", self.url, "--bucket", bucket, "--size", size, "--objects", count]
        run(BIN / "testbed", "bench", "put", *load, *options, env=env, timeout=3600)

    def has(self, bucket: str, key: str) -> bool:
        try:
            self.s3.head_object(Bucket=bucket, Key=key)
        except ClientError:
            return False
        return True

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def written_bytes(self) -> int:
        return int(Path(f"/proc/{self.pid}/io").read_text().partition("wchar:")[2].split()[0])

    def memory_mib(self) -> float:
        return int(Path(f"/proc/{self.pid}/status").read_text().partition("RssAnon:")[2].split()[0]) / 1024


def first_node(cluster: Cluster) -> Server:
    return Server(cluster.endpoints[0], root_keys(cluster), cluster.facts["nodes"][0]["pid"])


class Product(NamedTuple):
    source: Server
    destination: Server
    add_rule: Callable[[str], None]

    def new_bucket(self, name: str) -> str:
        for server in (self.source, self.destination):
            create_versioned(server.s3, name)
        return name

    def filled_bucket(self, name: str, size: str, count: int) -> str:
        self.source.load(self.new_bucket(name), size, count)
        return name


@contextmanager
def holdfast() -> Iterator[Product]:
    with two_clusters(1, 4) as pair:

        def add_rule(bucket: str) -> None:
            replicate(pair.source, pair.destination, bucket)

        source, destination = map(first_node, pair)
        yield Product(source, destination, add_rule)


@contextmanager
def minio() -> Iterator[Product]:
    with (
        tempfile.TemporaryDirectory(prefix="holdfast-bench-") as directory,
        running_minio(Path(directory) / "source", volumes=["d{1...4}"]) as one,
        running_minio(Path(directory) / "destination", volumes=["d{1...4}"]) as other,
    ):

        def add_rule(bucket: str) -> None:
            url = f"http://{ACCESS_KEY}:{SECRET_KEY}@{other.address}/{bucket}"
            one.mc("replicate", "add", f"old/{bucket}", "--remote-bucket", url)
            arn = json.loads(one.mc("replicate", "export", f"old/{bucket}"))["Rules"][0]["Destination"]["Bucket"]
            one.mc("replicate", "resync", "start", f"old/{bucket}", "--remote-bucket", arn)

        source, destination = (Server(it.url, (ACCESS_KEY, SECRET_KEY), it.process.pid) for it in (one, other))
        yield Product(source, destination, add_rule)


class Drain(NamedTuple):
    seconds_to_start: float
    objects_per_second: float
    source_cpu_ms: float
    destination_cpu_ms: float
    source_mib: float


def drain(product: Product, bucket: str) -> Drain:
    """The backlog is a bucket's existing objects, because MinIO leaves that of an outage to its scanner."""
    source, destination, add_rule = product
    keys = listed(source.s3, bucket)
    count = len(keys)
    cpu = [source.cpu_seconds(), destination.cpu_seconds()]
    written = destination.written_bytes()
    add_rule(bucket)
    added = time.monotonic()
    deadline = added + DRAIN_SECONDS_MAX
    while destination.written_bytes() < written + (1 << 20) and time.monotonic() < deadline:
        time.sleep(0.01)
    began = time.monotonic()
    memory = source.memory_mib()
    # Listings would slow the destination down, so they only confirm the end.
    missing = keys
    while True:
        for key in missing[-20:]:
            while not destination.has(bucket, key) and time.monotonic() < deadline:
                memory = max(memory, source.memory_mib())
                time.sleep(0.05)
        ended = time.monotonic()
        used = [source.cpu_seconds() - cpu[0], destination.cpu_seconds() - cpu[1]]
        missing = sorted(set(keys) - set(listed(destination.s3, bucket)))
        if not missing:
            return Drain(began - added, count / (ended - began), 1000 * used[0] / count, 1000 * used[1] / count, memory)
        if ended > deadline:
            sys.exit(f"{len(missing)} of {count} objects did not arrive within {DRAIN_SECONDS_MAX} s")


def lags(product: Product, rate: int, seconds: int) -> list[float]:
    source, destination, add_rule = product
    bucket = product.new_bucket("lag")
    add_rule(bucket)
    return probe_lags(source, destination, bucket, rate, seconds)


def probe_lags(source: Server, destination: Server, bucket: str, rate: int, seconds: int) -> list[float]:
    """The times from the response to a PUT until the destination has the object, beside other PUTs of 10 KiB."""
    found: list[float] = []
    with ThreadPoolExecutor() as pool:
        load = pool.submit(source.load, bucket, "10KiB", rate * seconds, "--rate", rate)
        while not load.done():
            key = f"probe-{len(found)}"
            source.s3.put_object(Bucket=bucket, Key=key, Body=bytes(10 << 10))
            began = time.monotonic()
            while not destination.has(bucket, key):
                if time.monotonic() > began + DRAIN_SECONDS_MAX:
                    sys.exit(f"{key} did not arrive within {DRAIN_SECONDS_MAX} s")
                time.sleep(0.005)
            found.append(time.monotonic() - began)
            time.sleep(0.1)
        load.result()
    return found


def show(name: str, product: Product, size: str, count: int) -> None:
    result = drain(product, product.filled_bucket(f"backlog-{size.lower()}", size, count))
    print(f"| {name} | {count} x {size} | {' | '.join(f'{value:.2f}' for value in result)} |", flush=True)


def measure_memory(count: int) -> None:
    """A node's memory also depends on how much it has written, so both runs write and send the same objects."""
    print("| Backlogs of 10 KiB objects | MiB after the writes | Peak MiB during each backlog |\n|---|---|---|")
    for backlogs in (4, 1):
        with holdfast() as product:
            buckets = [product.filled_bucket(f"part-{it}", "10KiB", count // backlogs) for it in range(backlogs)]
            written = product.source.memory_mib()
            peaks = [round(drain(product, bucket).source_mib) for bucket in buckets]
        print(f"| {backlogs} x {count // backlogs} | {written:.0f} | {', '.join(map(str, peaks))} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--small", type=int, default=5000, help="objects of 10 KiB in a backlog")
    parser.add_argument("--large", type=int, default=12, help="objects of 64 MiB in a backlog")
    parser.add_argument("--rate", type=int, default=50, help="PUT requests a second while the lag is measured")
    parser.add_argument("--seconds", type=int, default=15, help="duration of that load")
    parser.add_argument("--memory-only", action="store_true", help="skip the comparison with MinIO")
    options = parser.parse_args()
    if options.memory_only:
        measure_memory(4 * options.small)
        return
    if not (MINIO and MC):
        sys.exit("minio and mc must be on the PATH; conda-forge has minio-server and minio-client")
    print(
        "| Server | Backlog | Seconds until it starts | Objects/s from then on | Source: CPU ms per object "
        "| Destination: CPU ms per object | Source: peak MiB |\n|---|---|---|---|---|---|---|"
    )
    lag: dict[str, list[float]] = {}
    for name, start in {"Holdfast": holdfast, "MinIO": minio}.items():
        with start() as product:
            show(name, product, "10KiB", options.small)
            show(name, product, "64MiB", options.large)
            lag[name] = lags(product, options.rate, options.seconds)
    print(f"\n| Server | Median lag at {options.rate} PUT/s (ms) | Largest lag (ms) |\n|---|---|---|")
    for name, seconds in lag.items():
        print(f"| {name} | {1000 * statistics.median(seconds):.0f} | {1000 * max(seconds):.0f} |")
    print()
    measure_memory(4 * options.small)


if __name__ == "__main__":
    main()
