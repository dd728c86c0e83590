"""Measures model directories (`adminctl cache path`) beside plain files, `rclone mount` and `hf download`.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_directories

A load reads every byte once, after the files have left the page cache. Its CPU time is that of the loader, adminctl,
the cache, rclone and the node together. The figures are medians of rounds that alternate. `rclone mount` needs FUSE
and `fusermount3`, and reads through the same warm cache.
"""

import argparse
import os
import random
import resource
import shutil
import signal
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from harness import Cluster, Daemon, shared, until
from support.model_hub import SETTINGS, hub_client, write_files
from support.model_paths import PathCache

MODEL = "bench/weights"
SHARDS = 4


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float


def measure(work: Callable[[], object], pids: list[int]) -> Cost:
    """The CPU time is that of this process, of the commands that `work` runs, and of `pids`."""

    def cpu_seconds() -> float:
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        running = sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)
        return time.process_time() + ended.ru_utime + ended.ru_stime + running

    began = time.monotonic()
    before = cpu_seconds()
    work()
    return Cost(time.monotonic() - began, cpu_seconds() - before)


def report(costs: dict[str, list[Cost]], size: int) -> list[float]:
    """Prints each median, and returns those of the CPU time."""
    medians = {name: Cost(*map(statistics.median, zip(*rounds, strict=True))) for name, rounds in costs.items()}
    for name, cost in medians.items():
        print(f"{name}: {cost.seconds:.2f} s, {cost.cpu_seconds / size * (1 << 30):.2f} CPU s/GiB", flush=True)
    return [cost.cpu_seconds for cost in medians.values()]


def load(directory: Path, size: int) -> None:
    """Copies the files into new memory, as a loader does."""
    assert sum(len(path.read_bytes()) for path in directory.iterdir()) == size


def drop_pages(directory: Path) -> None:
    for path in filter(Path.is_file, directory.rglob("*")):
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextmanager
def new_cache(cluster: Cluster, size: int) -> Iterator[PathCache]:
    start = partial(Daemon, cluster.dir)
    capacity = f"{3 * (size >> 20) + 64}MiB"
    settings = {"HOLDFAST_CACHE_SIZE": capacity, "HOLDFAST_MEMORY": "512MiB"}
    cache = PathCache(start, cluster.dir, cluster.endpoints[0], cluster.login, **settings)
    try:
        yield cache
    finally:
        cache.daemon.stop(signal.SIGKILL)
        shutil.rmtree(cache.directory)


@contextmanager
def rclone_mount(cluster: Cluster, cache: PathCache, prefix: str) -> Iterator[tuple[Path, int]]:
    """The mounted directory, and the process that serves it."""
    mounted = cluster.dir / "mounted"
    mounted.mkdir(exist_ok=True)
    env = {
        "PATH": os.environ["PATH"],
        "RCLONE_CONFIG": os.devnull,
        "RCLONE_S3_PROVIDER": "Other",
        "RCLONE_S3_ENDPOINT": cache.url,
        "RCLONE_S3_ACCESS_KEY_ID": cluster.facts["access_key"],
        "RCLONE_S3_SECRET_ACCESS_KEY": cluster.facts["secret_key"],
    }
    with subprocess.Popen(["rclone", "mount", "--read-only", f":s3:{prefix}", mounted], env=env) as rclone:
        try:
            until("rclone should mount", lambda: rclone.poll() is not None or mounted.is_mount())
            assert rclone.poll() is None, "rclone cannot mount; install fuse3, or pass --no-rclone"
            yield mounted, rclone.pid
        finally:
            rclone.terminate()


def node_pids(cluster: Cluster) -> list[int]:
    return [node["pid"] for node in cluster.facts["nodes"]]


def compare_fills(cluster: Cluster, size: int, rounds: int) -> None:
    """The node's CPU time is left out, because it is not on the loader's machine."""
    hub = hub_client(cluster)
    home = cluster.dir / "home"
    fills, downloads = [], []
    for _ in range(rounds):
        with new_cache(cluster, size) as cache:
            fills.append(measure(partial(cache.path, MODEL), [cache.daemon.process.pid]))
        downloads.append(measure(partial(hub.hf, home, "download", MODEL), []))
        shutil.rmtree(home)
    fill, download = report({"first fill": fills, "hf download from a node": downloads}, size)
    print(f"CPU of a first fill against hf download: {fill / download:.2f} (aim: at most 0.5)")


def compare_loads(cluster: Cluster, plain: Path, prefix: str | None, size: int, rounds: int) -> None:
    """The first round fills the cache and does not count."""
    with new_cache(cluster, size) as cache, ExitStack() as stack:
        pids = [*node_pids(cluster), cache.daemon.process.pid]
        finders: dict[str, Callable[[], Path]] = {"directory": lambda: cache.path(MODEL), "plain files": lambda: plain}
        stored = [cache.directory, plain]
        if prefix:
            mounted, pid = stack.enter_context(rclone_mount(cluster, cache, prefix))
            finders["rclone mount"] = lambda: mounted
            pids.append(pid)
            stored.append(mounted)

        def find_and_load(name: str) -> None:
            load(finders[name](), size)

        costs: dict[str, list[Cost]] = {name: [] for name in finders}
        for number in range(rounds + 1):
            # A load's cost depends on the one before it, which leaves the memory and the disk in its own state.
            for name in random.Random(number).sample(list(costs), len(costs)):
                until("the writes should end", lambda: cache.metric("disk_cache_queued_bytes") == 0)
                for directory in stored:
                    drop_pages(directory)
                costs[name].append(measure(partial(find_and_load, name), pids))
    ours, *others = report({name: measured[1:] for name, measured in costs.items()}, size)
    for other, name, aim in zip(others, ("plain files", "rclone mount"), (1.1, 0.2), strict=False):
        print(f"CPU of a warm load against {name}: {ours / other:.2f} (aim: at most {aim})")


def push(cluster: Cluster, directory: Path, name: str) -> str:
    """Returns the bucket and the prefix of the commit's directory."""
    return f"hub/models/{name}/{cluster.ask('hub', 'push', directory, name)['commit']}"


def time_handouts(cluster: Cluster, count: int, rounds: int) -> None:
    files = {f"shard-{number}": os.urandom(64 << 10) for number in range(count)}
    prefix = push(cluster, write_files(cluster.dir / "many", files), "bench/many")
    with new_cache(cluster, count << 20) as cache:
        for kind, model in {"by name": "bench/many", "by prefix": f"s3://{prefix}"}.items():
            cache.path(model)
            seconds = statistics.median(measure(partial(cache.path, model), []).seconds for _ in range(rounds))
            print(f"handing out {count} warm files {kind}: {seconds:.3f} s (aim: under 0.2 for 200)")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=2048, help="the size of the model")
    parser.add_argument("--files", type=int, default=200, help="the files of the model that is only handed out")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--no-rclone", action="store_true")
    args = parser.parse_args()
    size = args.mib << 20
    with shared(1, 4, env=SETTINGS) as cluster:
        plain = cluster.dir / "plain"
        for number in range(SHARDS):
            write_files(plain, {f"shard-{number}.safetensors": os.urandom(size // SHARDS)})
        prefix = push(cluster, plain, MODEL)
        compare_loads(cluster, plain, None if args.no_rclone else prefix, size, args.rounds)
        time_handouts(cluster, args.files, 3 * args.rounds)
        compare_fills(cluster, size, args.rounds)


if __name__ == "__main__":
    main()
