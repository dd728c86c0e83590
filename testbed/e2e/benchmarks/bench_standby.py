"""Measures the CPU cost, the lag and the recovery point of a standby site under a steady load of 10 KiB PUTs.

Each site is one node with 4 drives on loopback. Exits with 1 unless the sites end equal.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_standby
"""

import argparse
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from harness import Cluster, until
from support.replication import root_keys, two_clusters, with_keys

from benchmarks.bench_replication import Server, first_node, probe_lags

# This does not divide the second between two recovery points, so the samples cover all of it.
SAMPLE_SECONDS = 0.23


def cpu_ms_per_put(servers: list[Server], bucket: str, rate: int, seconds: int) -> list[float]:
    """All CPU time of each server, including its background work, while only the first gets requests."""
    before = [server.cpu_seconds() for server in servers]
    servers[0].load(bucket, "10KiB", rate * seconds, "--rate", rate)
    return [1000 * (it.cpu_seconds() - used) / (rate * seconds) for it, used in zip(servers, before, strict=True)]


def recovery_point_age(standby: Cluster) -> float:
    """The seconds of writes that a promotion at this moment could not guarantee."""
    point_micros = int(standby.ask("site", "status")["recovery_point_micros"])
    return time.time() - point_micros / 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rate", type=int, default=200, help="PUT requests a second")
    parser.add_argument("--seconds", type=int, default=15, help="duration of each of the four loads")
    options = parser.parse_args()
    load = (options.rate, options.seconds)
    with two_clusters(1, 4) as (primary, standby), ThreadPoolExecutor() as pool:
        source, destination = first_node(primary), first_node(standby)
        for bucket in ("warm-up", "alone", "paired", "probed"):
            source.s3.create_bucket(Bucket=bucket)
        cpu_ms_per_put([source], "warm-up", *load)
        [alone] = cpu_ms_per_put([source], "alone", *load)
        with_keys(primary, root_keys(standby), "site", "add", standby.endpoints[0])
        until("the first copy should end", lambda: standby.ask("site", "status")["recovery_point_micros"])
        sending, receiving = cpu_ms_per_put([source, destination], "paired", *load)
        probing = pool.submit(probe_lags, source, destination, "probed", *load)
        ages = []
        while not probing.done():
            ages.append(recovery_point_age(standby))
            time.sleep(SAMPLE_SECONDS)
        lags = probing.result()
        primary.adminctl("replicate", "verify")
    print(f"| At {options.rate} PUT/s | Milliseconds |\n|---|---|")
    for name, cpu_ms in {"without a standby": alone, "at the primary": sending, "at the standby": receiving}.items():
        print(f"| CPU per PUT {name} | {cpu_ms:.2f} |")
    for name, seconds in {"lag": lags, "age of the recovery point": ages}.items():
        print(f"| Median {name} | {1000 * statistics.median(seconds):.0f} |")
        print(f"| Largest {name} | {1000 * max(seconds):.0f} |")


if __name__ == "__main__":
    main()
