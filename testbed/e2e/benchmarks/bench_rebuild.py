"""Measures how a lost node is rebuilt on 8 nodes with 2 drives each (12 + 4) and narrow links. Needs root.

    PYTHONPATH=testbed/e2e python -m benchmarks.bench_rebuild [--holdfastd PATH] [--baseline PATH] [--minio PATH]

Each server gets objects of 1 MiB, loses both drives of one node, and rebuilds them. The rebuild is timed from its first
traffic, and CPU and traffic are those of all nodes. The first server then rebuilds once more while clients read.
Holdfast also catches up on objects that were written while the node was stopped.
"""

import argparse
import concurrent.futures
import contextlib
import ctypes
import itertools
import json
import os
import random
import shutil
import signal
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench_pools import report
from harness import BIN, Daemon, client, run, until
from links import KEYS, MIB, namespace, network, on

from benchmarks.bench_shared_move import endpoint, limit_link

NODES = range(1, 9)
LOST = NODES[-1]
DRIVES = (1, 2)
DATA_SHARDS = 12
WAIT_SECONDS = 600
CLONE_NEWNET = 0x40000000
BODY = random.Random(1).randbytes(MIB)
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
MINIO_ENV = {
    "MINIO_ROOT_USER": KEYS["HOLDFAST_ROOT_USER"],
    "MINIO_ROOT_PASSWORD": KEYS["HOLDFAST_ROOT_PASSWORD"],
    "MINIO_BROWSER": "off",
    "MINIO_UPDATE": "off",
    "MINIO_CI_CD": "on",
}


@dataclass
class Rebuilt:
    began: float
    seconds: float
    seconds_since_start: float
    cpu_seconds: float
    traffic_bytes: int


@contextlib.contextmanager
def client_network() -> Iterator[None]:
    """Moves this thread, and those that it starts, to the clients' namespace."""

    def enter(file: Any) -> None:
        assert ctypes.CDLL(None).setns(file.fileno(), CLONE_NEWNET) == 0

    with Path("/proc/thread-self/ns/net").open() as home, Path("/run/netns", namespace(0)).open() as clients:
        enter(clients)
        try:
            yield
        finally:
            enter(home)


def port_bytes(node: int, is_from_node: bool = False) -> int:
    """The bytes that the bridge has sent to a node, or has received from it."""
    rows = map(str.split, Path("/proc/thread-self/net/dev").read_text().splitlines())
    return next(int(row[1 if is_from_node else 9]) for row in rows if row[0] == f"port{node}:")


def traffic_bytes() -> int:
    return sum(map(port_bytes, NODES))


class Holdfast:
    ready_path = "/_health/ready"

    def __init__(self, program: Path, directory: Path) -> None:
        self.program = program
        self.directory = directory
        self.daemons: dict[int, Daemon] = {}
        self.lost_drives: set[str] = set()
        self.signers = {node: self.signer(node) for node in NODES}
        for node, drive in itertools.product(NODES, DRIVES):
            self.drive(node, drive).mkdir(parents=True)

    def signer(self, node: int) -> Any:
        keys = KEYS["HOLDFAST_ROOT_USER"], KEYS["HOLDFAST_ROOT_PASSWORD"]
        return client(endpoint(node), *keys, signature_version="s3v4")

    def drive(self, node: int, drive: int) -> Path:
        return self.directory / f"node{node}" / f"drive{drive}"

    def volumes(self) -> list[str]:
        return [f"{endpoint(node)}{self.drive(node, drive)}" for drive in DRIVES for node in NODES]

    def start(self, node: int) -> None:
        env = KEYS | {"HOLDFAST_MEMORY": "2GiB", "HOLDFAST_READ_CACHE": "off"}
        command = ["server", "--allow-root-disk", *self.volumes()]
        self.daemons[node] = Daemon(self.directory, *command, env=env, before=on(node), binary=self.program)

    def stop_all(self) -> None:
        for daemon in self.daemons.values():
            daemon.stop(signal.SIGKILL)

    def is_ready(self) -> bool:
        with contextlib.suppress(OSError):
            return all(OPENER.open(endpoint(node) + self.ready_path, timeout=5).status == 200 for node in NODES)
        return False

    def request(self, node: int, method: str, operation: str, key: str = "", body: bytes | None = None) -> bytes:
        names = {"Bucket": "bench"} | ({"Key": key} if key else {})
        url = self.signers[node].generate_presigned_url(operation, names)
        headers = {"Content-Type": "application/octet-stream"}
        return bytes(OPENER.open(urllib.request.Request(url, body, headers, method=method), timeout=60).read())

    def fill(self, prefix: str, count: int) -> None:
        def put(number: int) -> None:
            self.request(1 + number % (LOST - 1), "PUT", "put_object", f"{prefix}{number}", BODY)

        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(put, range(count)))

    def cpu_seconds(self) -> float:
        stats = [Path(f"/proc/{it.process.pid}/stat").read_text().split() for it in self.daemons.values()]
        return sum(int(stat[13]) + int(stat[14]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    def ask(self, *args: str) -> Any:
        command = [BIN / "adminctl", "--endpoint", endpoint(1), "--json", *args]
        return json.loads(run(*command, env=os.environ | KEYS, check=False).stdout or "[]")

    def lose_node(self) -> None:
        self.daemons[LOST].stop()
        for drive in DRIVES:
            shutil.rmtree(self.drive(LOST, drive))
            self.drive(LOST, drive).mkdir()

    def note_drives(self) -> None:
        self.lost_drives = {row["drive"] for row in self.ask("drive", "list") if f"/node{LOST}/" in row["path"]}

    def is_rebuilt(self, objects: int) -> bool:
        rows = self.ask("drive", "list")
        return bool(rows) and all(row["state"] == "healthy" and row["drive"] not in self.lost_drives for row in rows)

    def is_idle(self) -> bool:
        views = self.ask("heal", "status")
        workers = [worker for view in views for worker in view["workers"] if worker["name"] == "healer"]
        waiting = [row["pending_versions"] for view in views for row in view["reencoding"]]
        return len(workers) == len(NODES) and not any(it["left"] for it in workers) and set(waiting) == {0}


class Minio(Holdfast):
    ready_path = "/minio/health/cluster"

    def start(self, node: int) -> None:
        env = MINIO_ENV | {"HOME": str(self.directory)}
        command = ["server", "--quiet", "--address", ":9000", *self.volumes()]
        self.daemons[node] = Daemon(self.directory, *command, env=env, before=on(node), binary=self.program)

    def note_drives(self) -> None:
        pass

    def is_rebuilt(self, objects: int) -> bool:
        return all(len(list(self.drive(LOST, drive).glob("bench/*/xl.meta"))) >= objects for drive in DRIVES)

    def is_idle(self) -> bool:
        return True


def rebuild(server: Holdfast, objects: int) -> Rebuilt:
    server.note_drives()
    server.lose_node()
    received = port_bytes(LOST)
    started = time.monotonic()
    server.start(LOST)
    while port_bytes(LOST) - received < MIB:
        assert time.monotonic() - started < WAIT_SECONDS, "the rebuild should begin"
        began, cpu, traffic = time.monotonic(), server.cpu_seconds(), traffic_bytes()
        time.sleep(0.05)
    # Status requests cost CPU and traffic too, so they begin when nearly all shards have arrived.
    shards = objects * MIB * len(DRIVES) / DATA_SHARDS
    until("the shards should arrive", lambda: port_bytes(LOST) - received >= shards, WAIT_SECONDS)
    until("the rebuild should finish", lambda: server.is_rebuilt(objects), WAIT_SECONDS)
    now = time.monotonic()
    return Rebuilt(began, now - began, now - started, server.cpu_seconds() - cpu, traffic_bytes() - traffic)


def rebuild_with_clients(server: Holdfast, options: argparse.Namespace) -> tuple[Rebuilt, float, float]:
    """Returns the rebuild, and the p99 of GET requests before and during it. The load is an open loop."""
    samples: list[tuple[float, float]] = []
    is_over = threading.Event()

    def get(number: int, due: float) -> None:
        assert server.request(1 + number % (LOST - 1), "GET", "get_object", f"k{number % options.objects}") == BODY
        samples.append((due, time.monotonic() - due))

    def load(pool: concurrent.futures.Executor) -> None:
        sent: list[concurrent.futures.Future[None]] = []
        while not is_over.wait(1 / options.requests):
            sent.append(pool.submit(get, len(sent), time.monotonic()))
        for request in sent:
            request.result()

    def p99(first: float, last: float) -> float:
        times = sorted(took for due, took in samples if first <= due <= last)
        return times[len(times) * 99 // 100]

    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        loading = pool.submit(load, pool)
        try:
            time.sleep(10)
            healthy_until = time.monotonic() - 1
            rebuilt = rebuild(server, options.objects)
        finally:
            is_over.set()
        loading.result()
    return rebuilt, p99(0, healthy_until), p99(rebuilt.began, rebuilt.began + rebuilt.seconds)


def catch_up(server: Holdfast, objects: int) -> float:
    """The traffic until the missed objects are healed and re-encoded, as a multiple of their size."""
    server.daemons[LOST].stop()
    server.fill("missed", objects)
    time.sleep(1)
    before = traffic_bytes()
    server.start(LOST)
    until("the node should be ready", server.is_ready, WAIT_SECONDS)

    def is_quiet() -> bool:
        last = traffic_bytes()
        time.sleep(1)
        return traffic_bytes() - last < MIB and server.is_idle()

    until("the node should catch up", is_quiet, WAIT_SECONDS)
    return (traffic_bytes() - before) / (objects * MIB)


def create_bucket(server: Holdfast) -> bool:
    """MinIO refuses requests for a while after it has reported ready."""
    with contextlib.suppress(OSError):
        server.request(1, "PUT", "create_bucket")
        return True
    return False


@contextlib.contextmanager
def running(kind: type[Holdfast], program: Path, options: argparse.Namespace) -> Iterator[Holdfast]:
    with network(NODES), client_network(), tempfile.TemporaryDirectory() as name:
        server = kind(program.resolve(), Path(name))
        try:
            for node in NODES:
                server.start(node)
            until("all nodes should be ready", server.is_ready, WAIT_SECONDS)
            until("the bucket should be created", lambda: create_bucket(server))
            server.fill("k", options.objects)
            until("no repairs should be left", server.is_idle, WAIT_SECONDS)
            for node in NODES:
                limit_link(node, options.mbit)
            yield server
        finally:
            server.stop_all()


def measure(name: str, server: Holdfast, options: argparse.Namespace) -> float:
    rebuilt = rebuild(server, options.objects)
    restored = options.objects * MIB * len(DRIVES) / DATA_SHARDS
    report(f"{name}: rebuild", f"{rebuilt.seconds:.1f} s")
    report(f"{name}: from the node's start", f"{rebuilt.seconds_since_start:.1f} s")
    report(f"{name}: CPU for each GB rebuilt", f"{rebuilt.cpu_seconds / restored * 1e9:.0f} s")
    report(f"{name}: traffic for each byte rebuilt", f"{rebuilt.traffic_bytes / restored:.1f} bytes")
    return rebuilt.seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--holdfastd", type=Path, default=BIN / "holdfastd", help="the daemon to measure")
    parser.add_argument("--baseline", type=Path, help="an older holdfastd to compare with")
    parser.add_argument("--minio", type=Path, help="a MinIO server to compare with")
    parser.add_argument("--mbit", type=int, default=50, help="Mbit/s of each node's link, in each direction")
    parser.add_argument("--objects", type=int, default=128, help="objects of 1 MiB")
    parser.add_argument("--missed", type=int, default=96, help="objects that are written while the node is stopped")
    parser.add_argument("--requests", type=int, default=5, help="GET requests per second")
    options = parser.parse_args()
    print("| Measurement | Result |\n|---|---|")
    with running(Holdfast, options.holdfastd, options) as server:
        seconds = measure("Holdfast", server, options)
        rebuilt, before, during = rebuild_with_clients(server, options)
        report("Holdfast: rebuild with clients", f"{rebuilt.seconds:.1f} s")
        report("Holdfast: GET p99 before", f"{1000 * before:.0f} ms")
        report("Holdfast: GET p99 during", f"{1000 * during:.0f} ms")
        times = catch_up(server, options.missed)
        report("Holdfast: traffic for each missed byte", f"{times:.2f} bytes")
    if options.baseline:
        with running(Holdfast, options.baseline, options) as server:
            speedup = measure("Baseline", server, options) / seconds
            report("Baseline: traffic for each missed byte", f"{catch_up(server, options.missed):.2f} bytes")
        report("Speedup over the baseline", f"{speedup:.1f}")
    if options.minio:
        with running(Minio, options.minio, options) as server:
            speedup = measure("MinIO", server, options) / seconds
        report("Speedup over MinIO", f"{speedup:.1f}")


if __name__ == "__main__":
    main()
