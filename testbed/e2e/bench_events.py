"""Compares the nodes' CPU time for a small PUT from 32 clients, without rules and with one webhook rule. The time
includes the delivery.

    HOLDFAST_BIN=target/release python testbed/e2e/bench_events.py
"""

import argparse
import asyncio
import os
import re
import statistics
import threading
from pathlib import Path

from event_targets import set_rule
from harness import Cluster, free_port, shared, until


async def accept_events(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """A webhook that takes little CPU from the nodes."""
    try:
        while head := await reader.readuntil(b"\r\n\r\n"):
            await reader.readexactly(int(re.findall(rb"content-length: (\d+)", head)[0]))
            writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
    except (asyncio.IncompleteReadError, ConnectionError):
        writer.close()


async def serve(port: int) -> None:
    await (await asyncio.start_server(accept_events, "127.0.0.1", port)).serve_forever()


def cpu_seconds(cluster: Cluster) -> float:
    stats = (
        Path(f"/proc/{node['pid']}/stat").read_text().rpartition(")")[2].split() for node in cluster.facts["nodes"]
    )
    return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")


def measure(cluster: Cluster, bucket: str, objects: int) -> float:
    """Microseconds of CPU for each PUT."""
    before = cpu_seconds(cluster)
    cluster.bench("put", "--bucket", bucket, "--size", "10KiB", "--concurrency", 32, "--objects", objects)
    until("all events should be delivered", lambda: cluster.ask("events", "status")[0]["waiting"] == 0)
    return (cpu_seconds(cluster) - before) / objects * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=4)
    parser.add_argument("--drives", type=int, default=4)
    parser.add_argument("--objects", type=int, default=5000, help="in each of three rounds")
    args = parser.parse_args()
    port = free_port()
    threading.Thread(target=lambda: asyncio.run(serve(port)), daemon=True).start()
    costs: dict[str, list[float]] = {"no-rule": [], "one-rule": []}
    with shared(args.nodes, args.drives) as cluster:
        cluster.adminctl("events", "set", "bench:webhook", f"endpoint=http://127.0.0.1:{port}/")
        for bucket in costs:
            cluster.s3().create_bucket(Bucket=bucket)
        set_rule(cluster.s3(), "one-rule", "bench:webhook")
        for bucket in [*costs] * 3:
            costs[bucket].append(measure(cluster, bucket, args.objects))
        assert cluster.ask("events", "status")[0]["delivered"] >= 3 * args.objects
    without, with_rule = (statistics.median(rounds) for rounds in costs.values())
    print(
        f"CPU for each PUT: {without:.0f} us without rules, {with_rule:.0f} us with one ({with_rule / without:.2f} x)"
    )


if __name__ == "__main__":
    main()
