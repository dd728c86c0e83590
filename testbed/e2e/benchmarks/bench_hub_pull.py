"""Measures pull-through on three nodes: the time in which many clients load a missing model from a
slow upstream, the nodes' memory for files of two sizes, and counts that depend on no machine.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_hub_pull
"""

import argparse
import os
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path

from harness import Cluster, shared
from huggingface_hub import HfApi
from huggingface_hub.utils.tqdm import disable_progress_bars
from support.hub_upstream import PullUpstream, pull_upstream
from support.metrics import samples, scrape
from support.model_hub import hub_client


def load(endpoints: list[str], token: str, name: str) -> float:
    """The seconds until one client at each endpoint has the model."""
    with tempfile.TemporaryDirectory() as home, ThreadPoolExecutor(len(endpoints)) as pool:

        def download(number: int) -> None:
            HfApi(endpoints[number], token).snapshot_download(name, cache_dir=f"{home}/{number}")

        started = time.monotonic()
        list(pool.map(download, range(len(endpoints))))
        return time.monotonic() - started


def memory_mib(cluster: Cluster) -> int:
    status = Path(f"/proc/{cluster.facts['nodes'][0]['pid']}/status").read_text()
    return int(status.split("RssAnon:")[1].split()[0]) >> 10


def measure_memory(cluster: Cluster, upstream: PullUpstream, mib: int) -> None:
    hub = hub_client(cluster)
    upstream.add(f"o/{mib}", {"w.bin": os.urandom(1 << 20) * mib})
    peak = memory_mib(cluster)
    with ThreadPoolExecutor(1) as pool:
        loading = pool.submit(load, [hub.endpoint], hub.token, f"o/{mib}")
        while wait([loading], 0.05).not_done:
            peak = max(peak, memory_mib(cluster))
    print(f"a file of {mib} MiB: {loading.result():.1f} s, at most {peak} MiB in the fetching node")


def count_work(cluster: Cluster) -> tuple[float, ...]:
    """The S3 requests of all nodes, the hub's own among them, and the bytes that they have written and read."""
    nodes = [samples(scrape(cluster, node=node + 1)[1]) for node in range(len(cluster.endpoints))]
    names = [f"holdfast_s3_{name}_total" for name in ("requests", "received_bytes", "sent_bytes")]
    series = [(key, value) for node in nodes for key, value in node.items() if "Object" in key or "Part" in key]
    return tuple(sum(value for key, value in series if key.startswith(name)) for name in names)


def cost_of_files(cluster: Cluster, upstream: PullUpstream, count: int, size: int) -> tuple[float, ...]:
    """`count_work` for one file of a dataset with `count` files, once the dataset's list is known."""
    files = {f"{number}.bin": os.urandom(size if number < 10 else 8) for number in range(count)}
    name = f"o/of-{count}-{size}"
    prefix = f"datasets/{name}/resolve/{upstream.add(name, files).commit}"
    hub = hub_client(cluster)
    assert hub.request("HEAD", f"{prefix}/0.bin").status == 200
    before = count_work(cluster)
    paths = list(files)[:5]
    assert [hub.get(f"{prefix}/{path}").body for path in paths] == [files[path] for path in paths]
    return tuple((new - old) / len(paths) for new, old in zip(count_work(cluster), before, strict=True))


def cycle_models(cluster: Cluster, upstream: PullUpstream, shard_bytes: int, clients: int) -> tuple[int, int, float]:
    """Clients load ten models in turn, with room for four. Returns the loads, the failed ones, and the bucket's
    size at the end as a share of its limit. The bucket must have no other files that could be evicted."""

    def used_bytes() -> int:
        pages = cluster.s3().get_paginator("list_object_versions").paginate(Bucket="hub")
        return sum(it["Size"] for page in pages for it in page.get("Versions", []))

    models = [
        upstream.add(f"o/cycled-{number}", {"config.json": b"{}"} | {f"{n}.bin": os.urandom(shard_bytes) for n in "ab"})
        for number in range(10)
    ]
    limit = used_bytes() + 8 * shard_bytes + (64 << 10)
    cluster.adminctl("hub", "limit", limit)
    token = hub_client(cluster).token

    def fails(turn: int) -> bool:
        model = models[turn % len(models)]
        api = HfApi(f"{cluster.endpoints[turn % len(cluster.endpoints)]}/_hub", token)
        with tempfile.TemporaryDirectory() as home, suppress(Exception):
            loaded = Path(api.snapshot_download(model.name, cache_dir=home))
            return any((loaded / path).read_bytes() != content for path, content in model.files.items())
        return True

    with ThreadPoolExecutor(clients) as pool:
        outcomes = list(pool.map(fails, range(2 * len(models))))
    cluster.adminctl("hub", "limit", "off")
    return len(outcomes), sum(outcomes), used_bytes() / limit


def measure_counts(upstream: PullUpstream) -> None:
    with shared(3, 1, env=upstream.settings("o/*,datasets/o/*")) as cluster:
        cluster.s3().create_bucket(Bucket="hub")
        cluster.s3().put_bucket_versioning(Bucket="hub", VersioningConfiguration={"Status": "Enabled"})
        loads, failed, share = cycle_models(cluster, upstream, 10 << 20, clients=6)
        print(f"ten models in room for four: {failed} of {loads} loads failed; {share:.0%} of the limit is used")
        for count, size in ((10, 2 << 20), (10_000, 2 << 20), (10, 40 << 20)):
            requests, written, read = cost_of_files(cluster, upstream, count, size)
            amounts = f"{written / size:.4f} bytes written and {read / size:.4f} read for each byte"
            print(f"a file of {size >> 20} MiB among {count}: {requests:.1f} S3 requests, {amounts}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=20)
    parser.add_argument("--mib", type=int, default=128, help="the size of the model")
    parser.add_argument("--rate", type=float, default=4, help="upstream's MiB/s")
    parser.add_argument("--memory-mib", type=int, nargs="*", default=[256, 1024])
    parser.add_argument("--only-counts", action="store_true", help="what a debug build can measure")
    args = parser.parse_args()
    disable_progress_bars()
    with pull_upstream() as upstream:
        measure_counts(upstream)
    if args.only_counts:
        return
    # The read cache would grow with the file, up to its own limit.
    no_cache = {"HOLDFAST_READ_CACHE": "0"}
    with pull_upstream() as upstream, shared(3, 1, env=upstream.settings() | no_cache) as cluster:
        for mib in args.memory_mib:
            measure_memory(cluster, upstream, mib)
        model = upstream.add("o/m", {"config.json": b"{}", "w.bin": os.urandom(args.mib << 20)})
        model.bytes_per_second = args.rate * (1 << 20)
        direct = load([upstream.url], "hf_direct", "o/m")
        model.sent_bytes = 0
        endpoints = [f"{cluster.endpoints[number % 3]}/_hub" for number in range(args.clients)]
        pulled = load(endpoints, hub_client(cluster).token, "o/m")
    print(f"one direct download: {direct:.1f} s; {args.clients} through the hub: {pulled:.1f} s")
    print(f"ratio {pulled / direct:.2f}; upstream sent {model.sent_bytes >> 20} MiB")


if __name__ == "__main__":
    main()
