"""Measures pull-through on three nodes: the time in which many clients load a missing model from a
slow upstream, and the nodes' memory for files of two sizes.

    HOLDFAST_BIN=target/release python testbed/e2e/bench_hub_pull.py
"""

import argparse
import os
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from harness import Cluster, shared
from hub_upstream import PullUpstream, pull_upstream
from huggingface_hub import HfApi
from huggingface_hub.utils.tqdm import disable_progress_bars
from model_hub import hub_client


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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=20)
    parser.add_argument("--mib", type=int, default=128, help="the size of the model")
    parser.add_argument("--rate", type=float, default=4, help="upstream's MiB/s")
    parser.add_argument("--memory-mib", type=int, nargs="*", default=[256, 1024])
    args = parser.parse_args()
    disable_progress_bars()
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
