"""Measures the nodes' CPU time for the model hub. It compares a download with the same S3 GET,
and a HEAD in a large repository with one in a repository of 10 files. The figures are
medians with warm caches: they leave out the first read of a commit's list, and the periodic listing of a directory.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_hub
"""

import argparse
import http.client
import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import NamedTuple
from urllib.parse import urlsplit

from harness import Cluster, shared
from support.model_hub import SETTINGS, hub_client, write_files

ROUND_SECONDS = 0.2


class Request(NamedTuple):
    method: str
    path: str
    headers: dict[str, str]


def cpu_seconds(cluster: Cluster) -> float:
    """Reads Linux's CPU clock of each process, because the ticks in /proc are too coarse for short rounds."""
    return sum(time.clock_gettime(~node["pid"] << 3 | 2) for node in cluster.facts["nodes"])


def measure(cluster: Cluster, request: Request) -> float:
    """Microseconds of CPU for each request of one round."""
    buffer = bytearray(1 << 20)
    count = 0
    with closing(http.client.HTTPConnection(urlsplit(cluster.endpoints[0]).netloc)) as connection:
        before = cpu_seconds(cluster)
        end = time.monotonic() + ROUND_SECONDS
        while count == 0 or time.monotonic() < end:
            connection.request(request.method, request.path, headers=request.headers)
            response = connection.getresponse()
            assert response.status in (200, 307), (request.path, response.status)
            while response.readinto(buffer):
                pass
            count += 1
    return (cpu_seconds(cluster) - before) / count * 1e6


def compare(cluster: Cluster, title: str, requests: list[Request], rounds: int) -> None:
    """Alternates between two requests. The first round fills the caches and does not count."""
    costs = [[measure(cluster, request) for request in requests] for _ in range(rounds + 1)][1:]
    first, second = map(statistics.median, zip(*costs, strict=True))
    print(f"{title}: {first:,.0f} and {second:,.0f} µs, ratio {second / first:.3f}", flush=True)


def push(cluster: Cluster, name: str, files: dict[str, bytes]) -> str:
    return str(cluster.ask("hub", "push", write_files(cluster.dir / name, files), f"bench/{name}")["commit"])


def compare_downloads(cluster: Cluster, token: dict[str, str], mib: int, rounds: int) -> None:
    commit = push(cluster, "weights", {"w": os.urandom(mib << 20)})
    url = cluster.s3().generate_presigned_url(
        "get_object", {"Bucket": "hub", "Key": f"models/bench/weights/{commit}/w"}
    )
    of_s3 = Request("GET", url.removeprefix(cluster.endpoints[0]), {})
    of_hub = Request("GET", f"/_hub/bench/weights/resolve/{commit}/w", token)
    compare(cluster, f"GET of {mib} MiB from S3 and from the hub", [of_s3, of_hub], rounds)


def fill(cluster: Cluster, count: int) -> dict[str, str]:
    """Creates a repository with `count` files in each revision, and returns a file's path by each kind of revision."""
    commit = push(cluster, str(count), {str(number): b"x" for number in range(count)})
    s3 = cluster.s3()
    keys = [f"models/bench/{count}/plain/{number}" for number in range(count)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket="hub", Key=key, Body=b"x"), keys))
    revisions = {"commit": commit, "tag": "main", "directory": "plain"}
    return {kind: f"/_hub/bench/{count}/resolve/{revision}/9" for kind, revision in revisions.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=64, help="the size of the download")
    parser.add_argument("--files", type=int, default=10_000, help="the files of the large repository")
    parser.add_argument("--rounds", type=int, default=15)
    args = parser.parse_args()
    with shared(1, 4, env=SETTINGS) as cluster:
        token = {"Authorization": f"Bearer {hub_client(cluster).token}"}
        compare_downloads(cluster, token, args.mib, 3 * args.rounds)
        repositories = [fill(cluster, count) for count in (10, args.files)]
        for kind in repositories[0]:
            requests = [Request("HEAD", paths[kind], token) for paths in repositories]
            title = f"HEAD by {kind} among 10 and {args.files:,} files"
            compare(cluster, title, requests, args.rounds)


if __name__ == "__main__":
    main()
