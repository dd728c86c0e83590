"""Measures a reader's latency alone and beside slow uploads, and the server's memory before, during and after them.
Holdfast runs as a node with 1 GiB of memory. MinIO runs too if it is installed. Both have four drives.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_isolation
"""

import argparse
import os
import re
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError
from harness import shared
from minio_server import MINIO, running_minio
from support.slow_clients import slow_uploads

MIB = 1 << 20
BODY = os.urandom(4 * MIB)
# Longer than the allocator keeps free memory.
REST_SECONDS = 25


def resident_mib(pid: int) -> int:
    return int(re.findall(r"VmRSS:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) // 1024


def read_for(s3: Any, seconds: float) -> str:
    """Reads one object repeatedly, and describes the latencies."""
    latencies: list[float] = []
    refused = 0
    end = time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        try:
            assert s3.get_object(Bucket="bkt", Key="model")["Body"].read() == BODY
        except ClientError:
            refused += 1
        latencies.append((time.monotonic() - began) * 1000)
    p99 = sorted(latencies)[len(latencies) * 99 // 100]
    return f"p50 {statistics.median(latencies):.1f} ms, p99 {p99:.1f} ms, {refused} of {len(latencies)} refused"


def measure(name: str, s3: Any, pid: int, uploads: int, seconds: float) -> None:
    s3.create_bucket(Bucket="bkt")
    print(f"{name}: idle: {resident_mib(pid)} MiB")
    s3.put_object(Bucket="bkt", Key="model", Body=BODY)
    print(f"{name}: GET of 4 MiB alone: {read_for(s3, seconds)}")
    with slow_uploads(s3, uploads, 256 * MIB, MIB, step=10_000):
        time.sleep(2)
        print(f"{name}: beside {uploads} uploads of 50 kB/s: {read_for(s3, seconds)}; {resident_mib(pid)} MiB")
    time.sleep(REST_SECONDS)
    print(f"{name}: {REST_SECONDS} s later: {resident_mib(pid)} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--uploads", type=int, default=200)
    parser.add_argument("--seconds", type=float, default=8, help="of reads in each phase")
    args = parser.parse_args()
    with shared(1, 4, env={"HOLDFAST_MEMORY": "1GiB"}) as cluster:
        s3 = cluster.s3(signature_version="s3v4")
        measure("Holdfast", s3, cluster.facts["nodes"][0]["pid"], args.uploads, args.seconds)
    if MINIO:
        with (
            tempfile.TemporaryDirectory() as directory,
            running_minio(Path(directory), volumes=["d{1...4}"], MINIO_KMS_SECRET_KEY="") as minio,
        ):
            measure("MinIO", minio.s3, minio.process.pid, args.uploads, args.seconds)


if __name__ == "__main__":
    main()
