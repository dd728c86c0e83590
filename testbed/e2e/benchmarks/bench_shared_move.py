"""Measures how fast one bucket moves over narrow links, between pools of one node and between pools of four nodes.
Needs root. docs/benchmarks.md describes the method.

    PYTHONPATH=testbed/e2e python -m benchmarks.bench_shared_move
"""

import argparse
import contextlib
import json
import os
import tempfile
import time
from pathlib import Path
from typing import Any

from bench_pools import MOVE_SECONDS_MAX, report, seconds_of
from harness import BIN, Daemon, run, until
from links import KEYS, network, on, wait_ready

POOL_DRIVES = 4


def endpoint(node: int) -> str:
    return f"http://10.78.0.{node}:9000"


def adminctl(node: int, *args: str) -> str:
    return run(*on(0), BIN / "adminctl", "--endpoint", endpoint(node), *args, env=os.environ | KEYS).stdout


def bench(node: int, operation: str, objects: int) -> None:
    load = [operation, "--size", "1MiB", "--objects", str(objects), "--endpoint", endpoint(node)]
    run(*on(0), BIN / "testbed", "bench", *load, env=os.environ | KEYS, timeout=MOVE_SECONDS_MAX)


def create_volumes(directory: Path, nodes: range) -> list[str]:
    volumes = []
    for drive in range(POOL_DRIVES):
        node = nodes[drive % len(nodes)]
        path = directory / f"node{node}" / f"drive{drive}"
        path.mkdir(parents=True)
        volumes.append(f"{endpoint(node)}{path}")
    return volumes


def limit_link(node: int, mbit: int) -> None:
    limit = f"root tbf rate {mbit}mbit burst 256kb latency 50ms".split()
    run(*on(node), "tc", "qdisc", "add", "dev", "eth0", *limit)
    run(*on(0), "tc", "qdisc", "add", "dev", f"port{node}", *limit)


def finished_move(node: int) -> Any:
    time.sleep(1)
    progress = json.loads(adminctl(node, "--json", "pool", "status"))["progress"]
    return progress if progress["finished_micros"] else None


def measure(pool_nodes: int, options: argparse.Namespace) -> float:
    """Decommissions one pool into another of the same shape, and returns the MiB per second."""
    nodes = range(1, 2 * pool_nodes + 1)
    with network(nodes), tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        old = create_volumes(Path(name), nodes[:pool_nodes])
        new = create_volumes(Path(name), nodes[pool_nodes:])
        env = KEYS | {"HOLDFAST_MEMORY": "2GiB", "HOLDFAST_READ_CACHE": "off"}
        for pool, volumes in ((nodes[:pool_nodes], old), (nodes[pool_nodes:], old + new)):
            for node in pool:
                command = ["server", "--allow-root-disk", *volumes]
                daemon = Daemon(Path(name), *command, env=env, before=on(node), binary=options.holdfastd)
                stack.callback(daemon.stop)
            wait_ready(endpoint(1), daemon)
        bench(1, "put", options.objects * pool_nodes)
        adminctl(1, "pool", "pause")
        adminctl(1, "pool", "add", *new, "--yes")
        for node in nodes:
            wait_ready(endpoint(node), daemon)
            limit_link(node, options.mbit)
        adminctl(1, "pool", "decommission", "0", "--yes")
        adminctl(1, "pool", "resume")
        progress = until("the move should finish", lambda: finished_move(nodes[-1]), MOVE_SECONDS_MAX)
    return int(options.objects) * pool_nodes / seconds_of(progress)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mbit", type=int, default=50, help="Mbit/s of each node's link, in each direction")
    parser.add_argument("--objects", type=int, default=100, help="objects of 1 MiB for each node of a pool")
    parser.add_argument("--holdfastd", type=Path, default=BIN / "holdfastd", help="absolute path of the daemon")
    options = parser.parse_args()
    print("| Measurement | Result |\n|---|---|")
    one = measure(1, options)
    report("Pools of one node", f"{one:.1f} MiB/s")
    four = measure(4, options)
    report("Pools of four nodes", f"{four:.1f} MiB/s")
    report("Speedup", f"{four / one:.1f}")


if __name__ == "__main__":
    main()
