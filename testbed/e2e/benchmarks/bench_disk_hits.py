"""Compares the CPU time of a hit on the disk of `holdfastd cache` with that of nginx, which reads a file of the same
size with direct I/O. The cache's memory is too small to hold an object. The node, which authorizes each request, is
not counted.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_disk_hits
"""

import argparse
import io
import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from harness import Cluster, Daemon, client, free_port, shared, until
from support.model_paths import PathCache
from support.nginx import running_nginx

from benchmarks.request_cpu import TimedRequest, measure, medians


@contextmanager
def running_cache(cluster: Cluster, **env: str) -> Iterator[PathCache]:
    cache = PathCache(partial(Daemon, cluster.dir), cluster.dir, cluster.endpoints[0], cluster.login, **env)
    try:
        yield cache
    finally:
        cache.daemon.stop()


def cached_get(cluster: Cluster, cache: PathCache, bucket: str, key: str) -> TimedRequest:
    s3 = client(cache.url, cluster.facts["access_key"], cluster.facts["secret_key"], signature_version="s3v4")
    url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": key})
    return TimedRequest([cache.daemon.process.pid], "GET", url, {})


@contextmanager
def file_server(root: Path, settings: str) -> Iterator[TimedRequest]:
    """A request for the root directory of an nginx."""
    address = f"127.0.0.1:{free_port()}"
    with running_nginx(f"server {{ listen {address}; root {root}; keepalive_requests 1000000; {settings} }}") as pid:
        yield TimedRequest([pid], "GET", f"http://{address}/", {})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=256, help="the size of the objects")
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    with (
        shared(1, 1) as cluster,
        running_cache(cluster, HOLDFAST_READ_CACHE="64MiB", HOLDFAST_MEMORY="4GiB") as cache,
        file_server(cluster.dir, "directio 1; directio_alignment 4k; output_buffers 2 1m;") as nginx,
    ):
        cluster.s3().create_bucket(Bucket="models")
        for key in ("blocks", "directory/file"):
            body = os.urandom(args.mib << 20)
            cluster.s3().upload_fileobj(io.BytesIO(body), "models", key)
        (cluster.dir / "plain").write_bytes(body)
        os.sync()
        cache.path("s3://models/directory/")
        requests = {
            "nginx": nginx._replace(url=nginx.url + "plain"),
            "cached blocks": cached_get(cluster, cache, "models", "blocks"),
            "a file of a model directory": cached_get(cluster, cache, "models", "directory/file"),
        }

        def is_filled() -> bool:
            before = cache.metric("cache_upstream_bytes_total")
            measure(requests["cached blocks"], 0)
            return cache.metric("cache_upstream_bytes_total") - before < 1 << 20

        until("the disk should have all blocks", is_filled)
        fetched = cache.metric("cache_upstream_bytes_total")
        costs = medians(list(requests.values()), args.rounds, seconds=1)
        for name, micros in zip(requests, costs, strict=True):
            print(f"{name}: {micros * 1000 / (args.mib << 20):.2f} CPU seconds per GB, ratio {micros / costs[0]:.2f}")
        if (fetched := cache.metric("cache_upstream_bytes_total") - fetched) > 1 << 20:
            raise SystemExit(f"the result is void: the disk was slow, and {fetched:,.0f} bytes came from the node")


if __name__ == "__main__":
    main()
