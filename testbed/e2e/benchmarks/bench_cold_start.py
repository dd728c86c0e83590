r"""Measures how several GPU nodes load one model at the same time with the Run:ai Model Streamer. Needs root.

    PYTHONPATH=testbed/e2e python -m benchmarks.bench_cold_start --python PATH \
        [--holdfastd PATH] [--baseline PATH] [--minio PATH] [--first-loads]

`--python` is an interpreter that has `runai-model-streamer[s3]`, for which PyTorch needs no CUDA. Each store is 4 nodes
with 4 drives and TLS. Each GPU node is a network namespace with a loader, and its own cache or gateway, which serves
plain HTTP. MinIO is read directly. Every load is compared with the generated tensors.
"""

import argparse
import contextlib
import hashlib
import io
import itertools
import json
import math
import os
import random
import shutil
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Sequence
from dataclasses import astuple, dataclass
from pathlib import Path
from typing import Any

from harness import BIN, Daemon, client, run, until
from links import KEYS, MIB, NODES, network, on

from benchmarks.bench_rebuild import MINIO_ENV, client_network, port_bytes
from benchmarks.bench_shared_move import limit_link

BUCKET = "models"
KEY = "model.safetensors"
DRIVES = range(4)
# The weights of a transformer layer with 1,024 dimensions. The small ones shift the others off any block boundary.
LAYER_SHAPES = {"norm": [1024], "qkv": [3072, 1024], "out": [1024, 1024], "up": [5632, 1024], "down": [1024, 2816]}
F16_BYTES = 2
COLUMNS = ["Load", "Seconds", "Loader CPU s/GB", "Front CPU s/GB", "Storage CPU s/GB", "Bytes over the link"]
MODES = ["cache", "gateway"]
PORTS = itertools.count(9000, 10)


@dataclass
class Model:
    body: bytes
    digests: dict[str, str]


@dataclass
class Store:
    program: Path
    endpoints: list[str]
    daemons: list[Daemon]


@dataclass
class Route:
    """How the loaders reach a store: an endpoint for each, and the caches or gateways that serve them, if any."""

    store: Store
    endpoints: list[str]
    fronts: list[Daemon]


@dataclass
class Loaded:
    """One load on all GPU nodes. CPU is in seconds per loaded GB."""

    seconds: float
    loader_cpu: float
    front_cpu: float
    storage_cpu: float
    link_share: float


def generate_model(size: int) -> Model:
    """A safetensors file with random tensors of at least `size` bytes together."""
    chance = random.Random(1)
    header: dict[str, Any] = {}
    tensors: dict[str, bytes] = {}
    offset = 0
    for number, (kind, shape) in enumerate(itertools.cycle(LAYER_SHAPES.items())):
        if offset >= size:
            break
        name = f"layers.{number // len(LAYER_SHAPES)}.{kind}"
        tensors[name] = chance.randbytes(F16_BYTES * math.prod(shape))
        header[name] = {"dtype": "F16", "shape": shape, "data_offsets": [offset, offset + len(tensors[name])]}
        offset += len(tensors[name])
    text = json.dumps(header).encode()
    text += b" " * (-len(text) % 8)
    body = b"".join([len(text).to_bytes(8, "little"), text, *tensors.values()])
    return Model(body, {name: hashlib.sha256(data).hexdigest() for name, data in tensors.items()})


def cpu_seconds(daemons: Sequence[Daemon]) -> float:
    """Reads the clocks that clock_getcpuclockid(3) names, which are finer than /proc."""
    return sum(time.clock_gettime(~daemon.process.pid << 3 | 2) for daemon in daemons)


class Site:
    """The processes of one benchmark, which all end with `stack`."""

    def __init__(self, stack: contextlib.ExitStack, options: argparse.Namespace) -> None:
        self.stack = stack
        self.hosts = range(NODES.stop, NODES.stop + options.gpu_nodes)
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-cold-start-")))
        stack.enter_context(network([*NODES, *self.hosts]))
        stack.enter_context(client_network())
        self.certs = self.directory / "certs"
        names = [f"--host=10.78.0.{node}" for node in NODES]
        self.ca = run(BIN / "testbed", "certs", "--dir", self.certs, *names).stdout.strip()
        shutil.copytree(self.certs / "CAs", self.directory / "ca-only/CAs")
        self.loaders = [self.start_loader(host, options.python) for host in self.hosts]
        self.model = generate_model(options.mib * MIB)

    def start_loader(self, host: int, python: Path) -> subprocess.Popen[str]:
        env = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.directory),
            "AWS_ACCESS_KEY_ID": KEYS["HOLDFAST_ROOT_USER"],
            "AWS_SECRET_ACCESS_KEY": KEYS["HOLDFAST_ROOT_PASSWORD"],
            "AWS_REGION": "us-east-1",
            "AWS_CA_BUNDLE": self.ca,
            "AWS_EC2_METADATA_DISABLED": "true",
            "RUNAI_STREAMER_S3_USE_VIRTUAL_ADDRESSING": "0",
            "RUNAI_STREAMER_LOG_LEVEL": "WARNING",
            "RUNAI_STREAMER_LOG_TO_STDERR": "1",
        }
        command = [*on(host), str(python), str(Path(__file__).with_name("streamer_loader.py"))]
        loader = subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.stack.enter_context(loader)
        self.stack.callback(loader.kill)
        return loader

    def start(self, host: int, program: Path, args: Sequence[object], env: dict[str, str]) -> Daemon:
        daemon = Daemon(self.directory, *args, env=env, before=on(host), binary=program.resolve())
        self.stack.callback(daemon.stop, signal.SIGKILL)
        return daemon

    def wait_for(self, host: int, url: str, daemon: Daemon) -> None:
        check = [*on(host), "curl", "--noproxy", "*", "--cacert", self.ca, "-fsm", "5", url]
        until(f"{url} should respond", lambda: run(*check, check=False).returncode == 0, details=daemon.output)

    def start_store(self, program: Path, is_minio: bool = False) -> Store:
        """Starts 4 x 4, and uploads the model in parts of 8 MiB, as the AWS CLI does."""
        port = next(PORTS)
        endpoints = [f"https://10.78.0.{node}:{port}" for node in NODES]
        volumes = []
        for drive, (node, endpoint) in itertools.product(DRIVES, zip(NODES, endpoints, strict=True)):
            path = self.directory / f"store{port}/node{node}/drive{drive}"
            path.mkdir(parents=True)
            volumes.append(f"{endpoint}{path}")
        flag = "--quiet" if is_minio else "--allow-root-disk"
        args = ["server", flag, "--address", f"0.0.0.0:{port}", "--certs-dir", self.certs, *volumes]
        env = MINIO_ENV | {"HOME": str(self.directory)} if is_minio else KEYS | {"HOLDFAST_MEMORY": "2GiB"}
        daemons = [self.start(node, program, args, env) for node in NODES]
        for endpoint, daemon in zip(endpoints, daemons, strict=True):
            self.wait_for(0, f"{endpoint}/minio/health/cluster", daemon)
        keys = KEYS["HOLDFAST_ROOT_USER"], KEYS["HOLDFAST_ROOT_PASSWORD"]
        # MinIO refuses requests for a while after it has reported ready.
        s3 = client(endpoints[0], *keys, attempts=9 if is_minio else 1, ca=self.ca, proxies={})
        s3.create_bucket(Bucket=BUCKET)
        s3.upload_fileobj(io.BytesIO(self.model.body), BUCKET, KEY)
        return Store(program, endpoints, daemons)

    def start_fronts(self, mode: str, store: Store, read_cache: str, disk: str | None = None) -> Route:
        """Starts a `cache` or a `gateway` on each GPU node. `disk` names the directories of their disk caches."""
        address = f"127.0.0.1:{next(PORTS)}"
        flag, keys = ("--upstream", {}) if mode == "cache" else ("--nodes", KEYS)
        args = [mode, "--address", address, "--certs-dir", self.directory / "ca-only", flag, *store.endpoints]
        fronts = []
        for host in self.hosts:
            env = keys | {
                "HOLDFAST_MEMORY": str(max(8 << 30, 8 * len(self.model.body))),
                "HOLDFAST_READ_CACHE": read_cache,
            }
            if disk:
                env["HOLDFAST_CACHE_DIR"] = str(self.directory / f"{disk}{host}")
                env["HOLDFAST_CACHE_SIZE"] = str(2 * len(self.model.body))
            fronts.append(self.start(host, store.program, args, env))
        for host, front in zip(self.hosts, fronts, strict=True):
            self.wait_for(host, f"http://{address}/_health/ready", front)
        return Route(store, [f"http://{address}"] * len(fronts), fronts)

    def direct(self, store: Store) -> Route:
        """Gives the loaders different storage nodes, as a load balancer would."""
        return Route(store, list(itertools.islice(itertools.cycle(store.endpoints), len(self.hosts))), [])

    def command(self, lines: Sequence[str]) -> list[Any]:
        """Sends a line to each loader, and waits for all replies."""
        for loader, line in zip(self.loaders, lines, strict=True):
            print(line, file=loader.stdin, flush=True)
        replies = [loader.stdout.readline() for loader in self.loaders if loader.stdout]
        assert all(replies), "a loader failed; see its message above"
        return [json.loads(reply) for reply in replies]

    def load(self, route: Route, then_kill: bool = False) -> Loaded:
        def counters() -> list[float]:
            return [cpu_seconds(route.fronts), cpu_seconds(route.store.daemons), sum(map(port_bytes, self.hosts))]

        before = counters()
        loads = self.command([f"load {endpoint} s3://{BUCKET}/{KEY}" for endpoint in route.endpoints])
        front_cpu, storage_cpu, link_bytes = (now - then for now, then in zip(counters(), before, strict=True))
        if then_kill:
            kill(route)
        for digests in self.command(["digest"] * len(self.loaders)):
            assert digests == self.model.digests, "the loaded tensors differ from the model"
        size = len(self.model.body) * len(self.loaders)
        cpu = (sum(load["cpu_seconds"] for load in loads), front_cpu, storage_cpu)
        loader_cpu, front_cpu, storage_cpu = (seconds / size * 1e9 for seconds in cpu)
        return Loaded(max(load["seconds"] for load in loads), loader_cpu, front_cpu, storage_cpu, link_bytes / size)


def kill(route: Route) -> None:
    for front in route.fronts:
        front.stop(signal.SIGKILL)


def report(name: str, loads: Sequence[Loaded]) -> None:
    """Prints the median of each column."""
    *figures, share = map(statistics.median, zip(*map(astuple, loads), strict=True))
    print(f"| {name} | {' | '.join(f'{figure:.2f}' for figure in figures)} | {100 * share:.2f} % |", flush=True)


def compare(site: Site, kind: str, routes: dict[str, Route], rounds: int) -> None:
    """Loads through the routes in turn, after a load to warm up."""
    loads: dict[str, list[Loaded]] = {name: [] for name in routes}
    for number in range(-1, rounds):
        for name in list(routes)[:: 1 if number % 2 else -1]:
            loaded = site.load(routes[name])
            loads[name] += [loaded] if number >= 0 else []
    for name, route in routes.items():
        report(f"{name}, {kind}", loads[name])
        kill(route)


def fill_disks(site: Site, mode: str, store: Store, link: str) -> Route:
    """Loads into empty disk caches, kills the fronts at once, and starts them again. Memory holds 1/8 of the model."""
    settings = mode, store, str(len(site.model.body) // 8), f"cache{next(PORTS)}-"
    report(f"{mode}, first load, {link}", [site.load(site.start_fronts(*settings), then_kill=True)])
    return site.start_fronts(*settings)


def compare_first_loads(site: Site, store: Store, direct: dict[str, Route], options: argparse.Namespace) -> None:
    """Loads over the narrow link through new caches, and then directly. Each load has a row, because the streamer can
    give up on a direct one, which ends the run."""
    for host in site.hosts:
        limit_link(host, options.mbit)
    for _ in range(options.rounds):
        cache = site.start_fronts("cache", store, str(len(site.model.body) // 8), f"cache{next(PORTS)}-")
        report(f"cache, first load, {options.mbit} Mbit/s", [site.load(cache, then_kill=True)])
    for name, route in reversed(direct.items()):
        for _ in range(options.rounds):
            report(f"{name}, read directly, {options.mbit} Mbit/s", [site.load(route)])


def measure(site: Site, options: argparse.Namespace) -> None:
    holdfast = site.start_store(options.holdfastd)
    direct = {"Holdfast": site.direct(holdfast)}
    if options.baseline:
        direct["Baseline"] = site.direct(site.start_store(options.baseline))
    if options.minio:
        direct["MinIO"] = site.direct(site.start_store(options.minio, is_minio=True))
    print(f"The model has {len(site.model.body) / MIB:.0f} MiB in {len(site.model.digests)} tensors.\n")
    print(f"| {' | '.join(COLUMNS)} |\n{'|---' * len(COLUMNS)}|")
    if options.first_loads:
        compare_first_loads(site, holdfast, direct, options)
        return
    compare(site, "read directly", direct, options.rounds)
    whole = str(2 * len(site.model.body))
    compare(site, "from memory", {mode: site.start_fronts(mode, holdfast, whole) for mode in MODES}, options.rounds)
    for host in site.hosts:
        limit_link(host, options.mbit)
    link = f"{options.mbit} Mbit/s"
    restarted = {mode: fill_disks(site, mode, holdfast, link) for mode in MODES}
    for name, route in direct.items():
        report(f"{name}, read directly, {link}", [site.load(route)])
    compare(site, f"from disk after kill -9, {link}", restarted, options.rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--python", type=Path, required=True, help="the interpreter for the loaders")
    parser.add_argument("--holdfastd", type=Path, default=BIN / "holdfastd", help="the daemon to measure")
    parser.add_argument("--baseline", type=Path, help="an older holdfastd to compare with")
    parser.add_argument("--minio", type=Path, help="a MinIO server to compare with")
    parser.add_argument("--gpu-nodes", type=int, default=2, help="machines that load at once")
    parser.add_argument("--mib", type=int, default=512, help="the model's size")
    parser.add_argument("--rounds", type=int, default=5, help="measured loads for each row that repeats")
    parser.add_argument("--mbit", type=int, default=200, help="Mbit/s of each GPU node's link in the last rows")
    parser.add_argument("--first-loads", action="store_true", help="repeat only the loads that fill the narrow link")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        measure(Site(stack, options), options)


if __name__ == "__main__":
    main()
