"""Times `adminctl import run` beside `mc mirror`, and `rclone sync` if it is installed, between the same MinIO and
Holdfast on loopback. Exits with 1 if the import is slower than one of them.

    HOLDFAST_BIN=target/release python testbed/e2e/bench_import.py --load 10KiB:10000 64MiB:16
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from boto3.s3.transfer import TransferConfig
from harness import Cluster, shared
from minio_server import ACCESS_KEY, MC, SECRET_KEY, Minio, running_minio

IMPORT = "adminctl import"


def fill(source: Minio, bucket: str, size: int, count: int) -> None:
    """Objects above 16 MiB get parts of that size, as `mc cp` gives them."""
    source.s3.create_bucket(Bucket=bucket)
    body = source.dir / "body"
    body.write_bytes(os.urandom(size))
    parts = TransferConfig(multipart_threshold=16 << 20, multipart_chunksize=16 << 20, use_threads=False)

    def put(number: int) -> None:
        source.s3.upload_file(str(body), bucket, f"{number % 100:02}/{number:08}", Config=parts)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(put, range(count)))


def commands(source: Minio, cluster: Cluster, bucket: str) -> dict[str, tuple[list[str], dict[str, str]]]:
    """Each tool with its default settings."""
    access_key, secret_key = cluster.facts["access_key"], cluster.facts["secret_key"]
    sides = {"old": (source.url, ACCESS_KEY, SECRET_KEY), "new": (cluster.endpoints[0], access_key, secret_key)}
    env = dict(os.environ)
    for name, (url, user, secret) in sides.items():
        env[f"MC_HOST_{name}"] = url.replace("://", f"://{user}:{secret}@")
        remote = {
            "TYPE": "s3",
            "PROVIDER": "Minio",
            "ENDPOINT": url,
            "ACCESS_KEY_ID": user,
            "SECRET_ACCESS_KEY": secret,
        }
        env |= {f"RCLONE_CONFIG_{name.upper()}_{option}": value for option, value in remote.items()}
    mirror = [str(MC), "--config-dir", str(source.dir / "mc"), "--quiet", "mirror", f"old/{bucket}", f"new/{bucket}"]
    tools = {IMPORT: source.import_command(cluster, "run", "--bucket", bucket), "mc mirror": (mirror, env)}
    if rclone := shutil.which("rclone"):
        tools["rclone sync"] = ([rclone, "--quiet", "sync", f"old:{bucket}", f"new:{bucket}"], env)
    return tools


def peak_memory(pid: int) -> int:
    """In KiB. `wait4` would report the memory that the process had as a copy of this one."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    except OSError:
        return 0
    return next((int(line.split()[1]) for line in lines if line.startswith("VmHWM:")), 0)


def measure(command: list[str], env: dict[str, str]) -> tuple[float, float, float]:
    """The seconds, CPU seconds and peak MiB of a command."""
    started = time.monotonic()
    process = subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL)
    peak = 0
    while (ended := os.wait4(process.pid, os.WNOHANG))[0] == 0:
        peak = max(peak, peak_memory(process.pid))
        time.sleep(0.02)
    _, status, usage = ended
    if status != 0:
        sys.exit(f"{command[0]} failed")
    return time.monotonic() - started, usage.ru_utime + usage.ru_stime, peak / 1024


def compare(source: Minio, load: str, rounds: int) -> bool:
    """Prints the medians of each tool, which gets a new cluster each time. Returns whether the import is fastest."""
    amount, count = load.split(":")
    size = int(amount[:-3]) << {"KiB": 10, "MiB": 20}[amount[-3:]]
    bucket = f"load-{size}-{count}"
    fill(source, bucket, size, int(count))
    results: dict[str, list[tuple[float, float, float]]] = {}
    names = [IMPORT, "mc mirror"] + ["rclone sync"] * bool(shutil.which("rclone"))
    for turn in range(rounds):
        for name in names[:: -1 if turn % 2 else 1]:
            with shared(1, 4) as cluster:
                cluster.s3().create_bucket(Bucket=bucket)
                results.setdefault(name, []).append(measure(*commands(source, cluster, bucket)[name]))
                [usage] = cluster.ask("bucket", "usage", bucket)
                if usage["objects"] != int(count):
                    sys.exit(f"{name} copied {usage['objects']} of {count} objects")
    medians = {
        name: [statistics.median(column) for column in zip(*runs, strict=True)] for name, runs in results.items()
    }
    for name, (seconds, cpu, memory) in medians.items():
        print(f"| {count} x {amount} | `{name}` | {seconds:.1f} | {cpu:.1f} | {memory:.0f} |", flush=True)
    return medians[IMPORT][0] <= min(seconds for seconds, _, _ in medians.values())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--load", nargs="+", default=["10KiB:10000", "64MiB:16"], metavar="SIZE:COUNT")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print("| Objects | Tool | Seconds | CPU seconds of the tool | Peak MiB of the tool |\n|---|---|---|---|---|")
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as directory, running_minio(Path(directory)) as source:
        fastest = [compare(source, load, options.rounds) for load in options.load]
    return 0 if all(fastest) else 1


if __name__ == "__main__":
    sys.exit(main())
