"""Compares how soon new versions, new unversioned keys and unversioned overwrites reach a standby site.

The three kinds of probes take turns, beside a steady load of 10 KiB PUTs to new unversioned keys.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_standby_lag
"""

import argparse
import itertools
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from botocore.exceptions import ClientError
from support.replication import create_versioned, root_keys, two_clusters, wait_replicated, with_keys

from benchmarks.bench_replication import Server, first_node


def lag_of(primary: Server, standby: Server, bucket: str, key: str, body: str) -> float:
    """The seconds from the start of a PUT until the standby has its object."""
    began = time.monotonic()
    etag = primary.s3.put_object(Bucket=bucket, Key=key, Body=body.ljust(10 << 10))["ETag"]
    while time.monotonic() < began + 60:
        try:
            standby.s3.head_object(Bucket=bucket, Key=key, IfMatch=etag)
            return time.monotonic() - began
        except ClientError:
            time.sleep(0.001)
    raise TimeoutError(f"{bucket}/{key} did not arrive")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rate", type=int, default=200, help="PUT requests a second")
    parser.add_argument("--seconds", type=int, default=15, help="duration of the load")
    options = parser.parse_args()
    with two_clusters(1, 4) as pair, ThreadPoolExecutor() as pool:
        primary, standby = map(first_node, pair)
        create_versioned(primary.s3, "versioned")
        for bucket in ("load", "new", "overwritten"):
            primary.s3.create_bucket(Bucket=bucket)
        with_keys(pair.source, root_keys(pair.destination), "site", "add", standby.url)
        wait_replicated(pair.source)
        lags: dict[str, list[float]] = {"versioned": [], "new": [], "overwritten": []}
        load = pool.submit(primary.load, "load", "10KiB", options.rate * options.seconds, "--rate", options.rate)
        for number in itertools.takewhile(lambda _: not load.done(), itertools.count()):
            for bucket, found in lags.items():
                key = "key" if bucket == "overwritten" else f"key-{number}"
                found.append(lag_of(primary, standby, bucket, key, str(number)))
                time.sleep(0.02)
        load.result()
    print("| Write | Median lag in ms | Ratio |\n|---|---|---|")
    for bucket, found in lags.items():
        median = statistics.median(found)
        print(f"| {bucket} | {1000 * median:.1f} | {median / statistics.median(lags['versioned']):.2f} |")


if __name__ == "__main__":
    main()
