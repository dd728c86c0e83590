"""Measures what `hf upload` costs with its default settings: the nodes' CPU time against an S3 upload, the requests of
a late commit against an early one, the bytes of a repeated push, and the space that a push needs at its peak.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_hub_push
"""

import argparse
import json
import statistics
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness import Cluster, shared
from support.hub_pushes import MIB, make_weights, metered_link, watching_space
from support.metrics import samples, scrape
from support.model_hub import SETTINGS, HubClient, hub_client, write_files

from benchmarks.request_cpu import cpu_seconds, node_pids

SHARDS = 2


def write_model(cluster: Cluster, mib: int) -> Path:
    weights = {f"model-{it}.safetensors": make_weights(mib * MIB // SHARDS) for it in range(SHARDS)}
    return write_files(cluster.dir / "model", weights | {"README.md": b"first"})


def compare_cpu(cluster: Cluster, hub: HubClient, mib: int, rounds: int) -> None:
    def measure(work: Callable[[], object]) -> float:
        before = cpu_seconds(node_pids(cluster))
        work()
        return cpu_seconds(node_pids(cluster)) - before

    def upload_by_s3(model: Path, number: int) -> None:
        for file in model.iterdir():
            cluster.s3().upload_file(str(file), "hub", f"plain/{number}/{file.name}")

    costs = []
    for number in range(rounds):
        model = write_model(cluster, mib)
        by_hub = partial(hub.hf, cluster.dir / "home", "upload", f"bench/cpu-{number}", model)
        costs.append((measure(partial(upload_by_s3, model, number)), measure(by_hub)))
    of_s3, of_hub = map(statistics.median, zip(*costs, strict=True))
    print(f"CPU for {mib} MiB: {of_s3:.2f} s by S3 and {of_hub:.2f} s by the hub, ratio {of_hub / of_s3:.2f}")


def count_requests(cluster: Cluster) -> int:
    counts = samples(scrape(cluster)[1])
    return int(sum(count for name, count in counts.items() if name.startswith("holdfast_s3_requests_total")))


def compare_commits(cluster: Cluster, hub: HubClient, commits: int) -> None:
    hub.request("POST", "api/repos/create", body=json.dumps({"organization": "bench", "name": "history"}))
    counts = []
    for number in range(1, commits + 1):
        is_counted = number in (10, commits)
        before = count_requests(cluster) if is_counted else 0
        change = {"key": "file", "value": {"path": f"logs/{number}", "content": str(number)}}
        assert hub.request("POST", "api/models/bench/history/commit/main", body=json.dumps(change)).status == 200
        counts += [count_requests(cluster) - before] if is_counted else []
    print(f"S3 requests of commits 10 and {commits}: {counts[0]} and {counts[1]}, ratio {counts[1] / counts[0]:.2f}")


def count_bytes(cluster: Cluster, hub: HubClient, mib: int) -> None:
    model = write_model(cluster, mib)
    home = cluster.dir / "home"
    with metered_link(hub) as link:
        with watching_space(cluster.s3(), "bench/whole") as held:
            whole = link.upload(home, "bench/whole", model)
        print(f"Peak space of a push of {mib} MiB: {max(held) / MIB:.0f} MiB, ratio {max(held) / MIB / mib:.2f}")
        again = link.upload(home, "bench/whole", write_files(model, {"README.md": b"second"}))
        print(f"Bytes for a new README: {again:,}, {again / whole:.2%} of the first push")
        link.interrupt_upload(home, whole * 9 // 10, "bench/resumed", model)
        rest = link.upload(home, "bench/resumed", model)
        print(f"Bytes after Ctrl-C at 90 %: {rest:,}, {rest / whole:.2%} of a whole push")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024, help="the size of the weights")
    parser.add_argument("--commits", type=int, default=1_000)
    parser.add_argument("--rounds", type=int, default=3, help="the measurements of CPU time; 0 leaves them out")
    args = parser.parse_args()
    with shared(1, 4, env=SETTINGS) as cluster:
        cluster.s3().create_bucket(Bucket="hub")
        hub = hub_client(cluster, write=True)
        if args.rounds:
            compare_cpu(cluster, hub, args.mib, args.rounds)
        compare_commits(cluster, hub, args.commits)
        count_bytes(cluster, hub, args.mib)


if __name__ == "__main__":
    main()
