"""Shows where the memory of one node levels off under a light, mixed load on a data set of constant size.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_memory --minutes 60

Each sample is a line of JSON with the process's memory and the node's gauges that count bytes.
"""

import argparse
import json
import random
import time
from contextlib import suppress
from typing import Any

from harness import Cluster, shared
from support.metrics import samples, scrape
from support.processes import status_field

KIB = 1 << 10
MIB = 1 << 20
BUCKET = "load"
# `testbed` turns the read cache off. This is its default size with that much memory.
SETTINGS = {"HOLDFAST_MEMORY": "4GiB", "HOLDFAST_READ_CACHE": "256MiB"}
# For each kind of object: its share of the requests, the number of keys, and the range of sizes.
KINDS = {
    "small": (90, 20_000, (KIB, 32 * KIB)),
    "medium": (9, 500, (130 * KIB, 2 * MIB)),
    "large": (1, 30, (8 * MIB, 24 * MIB)),
}
OPERATIONS = {"put": 35, "get": 50, "list": 5, "delete": 10}


def send_request(s3: Any, choice: random.Random, content: bytes) -> None:
    [kind] = choice.choices(list(KINDS), [share for share, _, _ in KINDS.values()])
    [operation] = choice.choices(list(OPERATIONS), list(OPERATIONS.values()))
    _, keys, sizes = KINDS[kind]
    key = f"{kind}/{choice.randrange(keys)}"
    if operation == "put":
        s3.put_object(Bucket=BUCKET, Key=key, Body=content[: choice.randint(*sizes)])
    elif operation == "get":
        with suppress(s3.exceptions.NoSuchKey):
            s3.get_object(Bucket=BUCKET, Key=key)["Body"].read()
    elif operation == "list":
        s3.list_objects_v2(Bucket=BUCKET, StartAfter=key, MaxKeys=20)
    else:
        s3.delete_object(Bucket=BUCKET, Key=key)


def sample(cluster: Cluster) -> dict[str, float]:
    pid = cluster.facts["nodes"][0]["pid"]
    found = {name: float(status_field(pid, name)) for name in ("RssAnon", "RssFile", "Threads")}
    for series, value in samples(scrape(cluster)[1]).items():
        name = series.partition("{")[0]
        if name.startswith("holdfast_") and name.endswith("_bytes"):
            found[name] = found.get(name, 0) + value
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--rate", type=float, default=15, help="requests per second")
    args = parser.parse_args()
    choice = random.Random(1)
    content = choice.randbytes(24 * MIB)
    with shared(1, 4, env=SETTINGS) as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket=BUCKET)
        began = time.monotonic()
        requests = 0
        for seconds in range(0, int(args.minutes * 60) + 1, 30):
            while (elapsed := time.monotonic() - began) < seconds:
                time.sleep(max(0, requests / args.rate - elapsed))
                send_request(s3, choice, content)
                requests += 1
            print(json.dumps({"seconds": seconds, "requests": requests} | sample(cluster)), flush=True)


if __name__ == "__main__":
    main()
