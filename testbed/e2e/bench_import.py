"""Times `adminctl import run` beside `mc mirror` and `rclone sync`, between the same MinIO and Holdfast on loopback,
and measures the import's memory for a growing number of objects.

    HOLDFAST_BIN=target/release python testbed/e2e/bench_import.py
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from harness import BIN, Cluster, run, shared
from minio_server import ACCESS_KEY, MC, MINIO, SECRET_KEY, Minio, find_program, running_minio

IMPORT = "adminctl import"
TOOLS = [IMPORT, "mc mirror", "rclone sync"]
RCLONE = find_program("rclone", "ci-rclone")


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float
    peak_mib: float


def fill(source: Minio, bucket: str, size: str, count: int) -> None:
    load = ["--endpoint", source.url, "--bucket", bucket, "--size", size, "--objects", count]
    keys = {"HOLDFAST_ROOT_USER": ACCESS_KEY, "HOLDFAST_ROOT_PASSWORD": SECRET_KEY}
    run(BIN / "testbed", "bench", "put", *load, env=os.environ | keys, timeout=3600)


def command_of(tool: str, source: Minio, cluster: Cluster, bucket: str) -> tuple[list[str], dict[str, str]]:
    """Each tool has its default settings."""
    if tool == IMPORT:
        return source.import_command(cluster, "run", "--bucket", bucket)
    access_key, secret_key = cluster.facts["access_key"], cluster.facts["secret_key"]
    sides = {"old": (source.url, ACCESS_KEY, SECRET_KEY), "new": (cluster.endpoints[0], access_key, secret_key)}
    env = dict(os.environ)
    for name, (url, user, secret) in sides.items():
        env[f"MC_HOST_{name}"] = url.replace("://", f"://{user}:{secret}@")
        remote = {"TYPE": "s3", "PROVIDER": "Minio", "ENDPOINT": url}
        remote |= {"ACCESS_KEY_ID": user, "SECRET_ACCESS_KEY": secret}
        env |= {f"RCLONE_CONFIG_{name.upper()}_{option}": value for option, value in remote.items()}
    if tool == "mc mirror":
        options = ["--config-dir", str(source.dir / "mc"), "--quiet"]
        return [str(MC), *options, "mirror", f"old/{bucket}", f"new/{bucket}"], env
    return [str(RCLONE), "--config", os.devnull, "--quiet", "sync", f"old:{bucket}", f"new:{bucket}"], env


def peak_memory(pid: int) -> int:
    """In KiB. `wait4` would report the memory that the process had as a copy of this one."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    except OSError:
        return 0
    return next((int(line.split()[1]) for line in lines if line.startswith("VmHWM:")), 0)


def measure(command: list[str], env: dict[str, str]) -> Cost:
    started = time.monotonic()
    process = subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL)
    peak = 0
    while (ended := os.wait4(process.pid, os.WNOHANG))[0] == 0:
        peak = max(peak, peak_memory(process.pid))
        time.sleep(0.02)
    _, status, usage = ended
    if status != 0:
        sys.exit(f"{command[0]} failed")
    return Cost(time.monotonic() - started, usage.ru_utime + usage.ru_stime, peak / 1024)


def copy(tool: str, source: Minio, bucket: str, count: int) -> Cost:
    """Copies a bucket into a new cluster."""
    with shared(1, 4) as cluster:
        cluster.s3().create_bucket(Bucket=bucket)
        cost = measure(*command_of(tool, source, cluster, bucket))
        [usage] = cluster.ask("bucket", "usage", bucket)
        if usage["objects"] != count:
            sys.exit(f"{tool} copied {usage['objects']} of {count} objects")
    return cost


def show(size: str, count: int, tool: str, cost: Cost) -> None:
    print(
        f"| {count} x {size} | `{tool}` | {cost.seconds:.1f} | {cost.cpu_seconds:.1f} | {cost.peak_mib:.0f} |",
        flush=True,
    )


def compare_tools(source: Minio, load: str, rounds: int) -> None:
    """Prints the medians of each tool."""
    size, count = load.split(":")
    bucket = f"load-{size.lower()}-{count}"
    fill(source, bucket, size, int(count))
    costs: dict[str, list[Cost]] = {tool: [] for tool in TOOLS}
    for turn in range(rounds):
        for tool in TOOLS[:: -1 if turn % 2 else 1]:
            costs[tool].append(copy(tool, source, bucket, int(count)))
    medians = {tool: Cost(*map(statistics.median, zip(*runs, strict=True))) for tool, runs in costs.items()}
    for tool, cost in medians.items():
        show(size, int(count), tool, cost)


def measure_memory(source: Minio, counts: list[int]) -> None:
    for count in counts:
        fill(source, f"memory-{count}", "1KiB", count)
        cost = copy(IMPORT, source, f"memory-{count}", count)
        show("1KiB", count, IMPORT, cost)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--load", nargs="*", default=["10KiB:3000", "64MiB:8"], metavar="SIZE:COUNT")
    parser.add_argument("--memory", nargs="*", type=int, default=[4000, 16000], metavar="COUNT")
    parser.add_argument("--rounds", type=int, default=1, help="copies with each tool, of which the median counts")
    options = parser.parse_args()
    if not (MINIO and MC and RCLONE):
        sys.exit("minio, mc and rclone must be on the PATH; conda-forge has minio-server, minio-client and rclone")
    print("| Objects | Tool | Seconds | CPU seconds of the tool | Peak MiB of the tool |\n|---|---|---|---|---|")
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as directory, running_minio(Path(directory)) as source:
        for load in options.load:
            compare_tools(source, load, options.rounds)
        measure_memory(source, options.memory)


if __name__ == "__main__":
    main()
