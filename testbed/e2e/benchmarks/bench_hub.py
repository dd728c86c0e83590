"""Measures the nodes' CPU time for the model hub. It compares a download with the same S3 GET,
and a HEAD in a large repository with one in a repository of 10 files. The figures are
medians with warm caches: they leave out the first read of a commit's list, and the periodic listing of a directory.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_hub
"""

import argparse
import os
from concurrent.futures import ThreadPoolExecutor

from harness import Cluster, shared
from support.model_hub import SETTINGS, hub_client, write_files

from benchmarks.request_cpu import TimedRequest, compare, node_pids


def push(cluster: Cluster, name: str, files: dict[str, bytes]) -> str:
    return str(cluster.ask("hub", "push", write_files(cluster.dir / name, files), f"bench/{name}")["commit"])


def compare_downloads(cluster: Cluster, token: dict[str, str], mib: int, rounds: int) -> None:
    commit = push(cluster, "weights", {"w": os.urandom(mib << 20)})
    url = cluster.s3().generate_presigned_url(
        "get_object", {"Bucket": "hub", "Key": f"models/bench/weights/{commit}/w"}
    )
    of_s3 = TimedRequest(node_pids(cluster), "GET", url, {})
    of_hub = of_s3._replace(url=f"{cluster.endpoints[0]}/_hub/bench/weights/resolve/{commit}/w", headers=token)
    compare(f"GET of {mib} MiB from S3 and from the hub", [of_s3, of_hub], rounds)


def fill(cluster: Cluster, count: int) -> dict[str, str]:
    """Creates a repository with `count` files in each revision, and returns a file's URL by each kind of revision."""
    commit = push(cluster, str(count), {str(number): b"x" for number in range(count)})
    s3 = cluster.s3()
    keys = [f"models/bench/{count}/plain/{number}" for number in range(count)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket="hub", Key=key, Body=b"x"), keys))
    revisions = {"commit": commit, "tag": "main", "directory": "plain"}
    return {
        kind: f"{cluster.endpoints[0]}/_hub/bench/{count}/resolve/{revision}/9" for kind, revision in revisions.items()
    }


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
            requests = [TimedRequest(node_pids(cluster), "HEAD", urls[kind], token) for urls in repositories]
            title = f"HEAD by {kind} among 10 and {args.files:,} files"
            compare(title, requests, args.rounds)


if __name__ == "__main__":
    main()
