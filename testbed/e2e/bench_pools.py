"""Measures moves between pools: the bytes moved, the rate, clients' latency and the mover's memory.
docs/benchmarks.md describes the method.

    HOLDFAST_BIN=target/release python testbed/e2e/bench_pools.py
"""

import argparse
import json
import time
from pathlib import Path
from typing import Any

from harness import BIN, Cluster, run, shared, until

MIB = 1 << 20
MOVE_SECONDS_MAX = 3600
SMALL_BYTES = 1 << 10
LARGE_BYTES = 64 << 10
# With more memory, the memtables of the drives come and go in steps that are larger than the mover.
SMALLEST_NODE = {"HOLDFAST_MEMORY": "256MiB"}


def bench(cluster: Cluster, *args: object) -> dict[str, Any]:
    """Fails if a request fails or returns wrong data."""
    done = run(BIN / "testbed", "bench", *args, "--dir", cluster.dir, "--json", timeout=MOVE_SECONDS_MAX)
    return json.loads(done.stdout)


def add_paused_pool(cluster: Cluster, options: argparse.Namespace) -> None:
    cluster.adminctl("pool", "pause")
    cluster.adminctl("pool", "add", *cluster.start_pool(options.nodes, options.drives), "--yes")
    until("all nodes should serve", lambda: all(node["answers"] for node in cluster.ask("cluster", "info")["nodes"]))


def finish_move(cluster: Cluster) -> tuple[dict[str, Any], set[str]]:
    """Waits for the end of the move, and returns its status and the nodes that were seen moving."""
    movers: set[str] = set()

    def finished() -> dict[str, Any] | None:
        status = cluster.ask("pool", "status")
        # The nodes that copy for the bucket's mover are listed after it.
        movers.update(active["node"] for active in status["progress"]["active"][:1])
        time.sleep(0.5)
        return status if status["progress"]["finished_micros"] else None

    return until("the move should finish", finished, MOVE_SECONDS_MAX), movers


def seconds_of(progress: dict[str, Any]) -> float:
    return (progress["finished_micros"] - progress["started_micros"]) / 1e6


def memory_mib(pid: int, field: str) -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024


def report(what: str, value: str) -> None:
    print(f"| {what} | {value} |", flush=True)


def measure_throttled_move(options: argparse.Namespace) -> None:
    """Runs the same open-loop load with the move paused, and then with the move running at its rate limit."""
    rate = options.rate * MIB
    shape = ("--size", LARGE_BYTES, "--objects", 2 * options.seconds * rate // LARGE_BYTES)
    load = ("mixed", *shape, "--rate", options.requests, "--concurrency", 64)
    with shared(options.nodes, options.drives) as cluster:
        bench(cluster, "put", *shape)
        cluster.adminctl("pool", "rate", rate)
        add_paused_pool(cluster, options)
        before = bench(cluster, *load, "--duration", f"{options.seconds}s")
        cluster.adminctl("pool", "resume")
        # The load also covers the start of the mover, and the last hand-over.
        during = bench(cluster, *load, "--duration", f"{options.seconds + 3}s")
        progress = finish_move(cluster)[0]["progress"]
    achieved = progress["bytes_moved"] / seconds_of(progress)
    p99_before, p99_during = before["latency_ms"]["p99"], during["latency_ms"]["p99"]
    report(f"Rate with a limit of {options.rate} MiB/s", f"{achieved / MIB:.2f} MiB/s")
    report("Clients' p99 while the move is paused", f"{p99_before:.1f} ms")
    report("Clients' p99 during the move", f"{p99_during:.1f} ms")
    report("Slowest request during the move", f"{during['latency_ms']['max']:.0f} ms")


def measure_full_speed_move(options: argparse.Namespace, count: int) -> float:
    """Returns the mover's memory in MiB."""
    with shared(options.nodes, options.drives, env=SMALLEST_NODE) as cluster:
        bench(cluster, "put", "--size", SMALL_BYTES, "--objects", count, "--concurrency", 64)
        add_paused_pool(cluster, options)
        pids = [node["pid"] for node in cluster.facts["nodes"]]
        for pid in pids:
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # Resets the peak.
        before = [memory_mib(pid, "VmRSS") for pid in pids]
        cluster.adminctl("pool", "resume")
        status, movers = finish_move(cluster)
        growth = [memory_mib(pid, "VmHWM") - start for pid, start in zip(pids, before, strict=True)]
        mover = max(map(cluster.endpoints.index, movers), key=lambda node: growth[node])
    # The drives' own caches and indexes grow alike on all nodes of a pool.
    first = mover - mover % options.nodes
    memory = growth[mover] - min(growth[first : first + options.nodes])
    progress = status["progress"]
    ratio = progress["bytes_moved"] / (status["pools"][1]["share_goal"] * count * SMALL_BYTES)
    report(f"{count:,} objects: bytes moved", f"{ratio:.1%} of the pool's share")
    report(
        f"{count:,} objects: speed without a limit",
        f"{progress['versions_moved'] / seconds_of(progress):,.0f} objects/s",
    )
    report(f"{count:,} objects: memory of the mover", f"{memory:.0f} MiB")
    return memory


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=2, choices=range(2, 17), metavar="N", help="nodes of each pool")
    parser.add_argument("--drives", type=int, default=2, help="drives of each node")
    parser.add_argument("--rate", type=int, default=4, help="limit of the throttled move in MiB/s")
    parser.add_argument("--seconds", type=int, default=25, help="length of the throttled move")
    parser.add_argument("--requests", type=int, default=200, help="client requests per second")
    parser.add_argument("--objects", type=int, nargs=2, default=[40_000, 120_000], help="for the moves at full speed")
    options = parser.parse_args()
    print("| Measurement | Result |\n|---|---|")
    measure_throttled_move(options)
    fewer, more = (measure_full_speed_move(options, count) for count in options.objects)
    report("Growth of the mover's memory", f"{more - fewer:+.0f} MiB")


if __name__ == "__main__":
    main()
