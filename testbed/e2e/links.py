"""Measures reads over narrow and long links, and prints JSON: `python testbed/e2e/links.py narrow|delayed`.

`narrow` needs root. It puts 4 nodes with 4 drives into network namespaces, limits what each node sends, and reports the
share of that bandwidth that reaches clients. `delayed` reads one object at a time while links or drives add 5 ms.
`delayed` needs a `holdfastd` with fault injection: a development build, or one with `--features testing`.
"""

import argparse
import contextlib
import io
import json
import os
import random
import secrets
import statistics
import tempfile
import time
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from boto3.s3.transfer import TransferConfig
from harness import BIN, Cluster, Daemon, run, shared, until
from support.metrics import samples, scrape

MIB = 1 << 20
NODES = range(1, 5)
ENDPOINTS = [f"http://10.78.0.{node}:9000" for node in NODES]
LINK_BITS_PER_SECOND = 200_000_000
PART_BYTES = 8 * MIB
KEYS = {
    "HOLDFAST_ROOT_USER": "links",
    "HOLDFAST_ROOT_PASSWORD": secrets.token_hex(16),
    "HOLDFAST_CLUSTER_SECRET": secrets.token_hex(32),
}


def namespace(host: int) -> str:
    """Host 0 has the bridge and the clients, and the others are the nodes."""
    return f"links-{os.getpid()}-{host}"


def on(host: int) -> list[str]:
    return ["ip", "netns", "exec", namespace(host)]


@contextlib.contextmanager
def network(nodes: Sequence[int] = NODES) -> Iterator[None]:
    def ip(host: int, command: str) -> None:
        run("ip", "-n", namespace(host), *command.split())

    with contextlib.ExitStack() as stack:
        for host in (0, *nodes):
            run("ip", "netns", "add", namespace(host))
            stack.callback(run, "ip", "netns", "delete", namespace(host))
            ip(host, "link set lo up")
        ip(0, "link add name br0 mtu 9000 up type bridge")
        ip(0, "address add 10.78.0.100/24 dev br0")
        for node in nodes:
            ip(0, f"link add name port{node} type veth peer name eth0 netns {namespace(node)}")
            ip(0, f"link set port{node} mtu 9000 master br0 up")
            ip(node, "link set eth0 mtu 9000 up")
            ip(node, f"address add 10.78.0.{node}/24 dev eth0")
        yield


def wait_ready(endpoint: str, daemon: Daemon) -> None:
    check = [*on(0), "curl", "--noproxy", "*", "-fsm", "5", f"{endpoint}/_health/ready"]
    until(f"{endpoint} should be ready", lambda: run(*check, check=False).returncode == 0, details=daemon.output)


@contextlib.contextmanager
def servers(read_cache: str, with_gateway: bool) -> Iterator[list[str]]:
    """Starts the nodes, and yields the endpoints for clients."""
    with tempfile.TemporaryDirectory(prefix="holdfast-links-") as directory, contextlib.ExitStack() as stack:

        def start(host: int, *args: str) -> Daemon:
            env = KEYS | {"HOLDFAST_READ_CACHE": read_cache, "HOLDFAST_MEMORY": "4GiB"}
            daemon = Daemon(Path(directory), *args, env=env, before=on(host))
            stack.callback(daemon.stop)
            return daemon

        volumes = []
        for node, endpoint in zip(NODES, ENDPOINTS, strict=True):
            for drive in range(4):
                path = Path(directory, f"node{node}", f"drive{drive}")
                path.mkdir(parents=True)
                volumes.append(f"{endpoint}{path}")
        nodes = [start(node, "server", "--allow-root-disk", *volumes) for node in NODES]
        for endpoint, daemon in zip(ENDPOINTS, nodes, strict=True):
            wait_ready(endpoint, daemon)
        if with_gateway:
            gateway = start(0, "gateway", "--address", "127.0.0.1:9000", "--nodes", *ENDPOINTS)
            wait_ready("http://127.0.0.1:9000", gateway)
        yield ["http://127.0.0.1:9000"] if with_gateway else ENDPOINTS


def download(endpoints: Sequence[str], *args: str) -> float:
    """Reads a model of 64 MiB with 16 clients, and returns the bytes per second."""
    load = ["get", "--size", "8MiB", "--objects", "8", "--concurrency", "16", "--endpoint", ",".join(endpoints)]
    report = run(*on(0), BIN / "testbed", "bench", *load, *args, "--json", env=os.environ | KEYS)
    return json.loads(report.stdout)["mib_per_second"] * MIB


def measure_narrow(seconds: int) -> Iterator[dict[str, Any]]:
    for path, read_cache in (("nodes", "off"), ("nodes", "256MiB"), ("gateway", "off")):
        with network(), servers(read_cache, with_gateway=path == "gateway") as endpoints:
            # Fill the read caches, and the page caches, which takes two reads.
            for endpoint in 2 * endpoints:
                download([endpoint])
            for node in NODES:
                limit = f"root tbf rate {LINK_BITS_PER_SECOND}bit burst 256kb latency 50ms"
                run(*on(node), "tc", "qdisc", "add", "dev", "eth0", *limit.split())
            rate = download(endpoints, "--duration", f"{seconds}s")
        share = 8 * rate / (len(NODES) * LINK_BITS_PER_SECOND)
        yield {"path": path, "read_cache": read_cache, "mb_per_second": rate / 1e6, "share": share}


def time_read(url: str, ranges: Sequence[str], body: bytes) -> tuple[float, float]:
    """Reads the ranges in turn, and returns the seconds until the first byte and until the last one."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    received = bytearray(len(body))
    rest = memoryview(received)
    first_bytes = []
    begun = time.monotonic()
    for wanted in ranges:
        with opener.open(urllib.request.Request(url, headers={"Range": wanted})) as response:
            rest = rest[response.readinto(rest[:1]) :]
            first_bytes.append(time.monotonic() - begun)
            rest = rest[response.readinto(rest) :]
    took = time.monotonic() - begun
    assert received == body
    return first_bytes[0], took


def device_seconds(cluster: Cluster) -> float:
    """The durations of all I/O calls so far, on all drives."""
    scraped = [samples(scrape(cluster, node=node)[1]) for node in NODES]
    total = "holdfast_drive_call_seconds_sum"
    return sum(value for node in scraped for name, value in node.items() if name.startswith(total))


def measure_delayed(repeats: int) -> Iterator[dict[str, Any]]:
    """The set has only four drives, so that the delay limits a stream before the CPU does."""
    body = random.Random(1).randbytes(8 * PART_BYTES)
    parts = [f"bytes={start}-{start + PART_BYTES - 1}" for start in range(0, len(body), PART_BYTES)]
    reads = {"single": ("single", ["bytes=0-"]), "multipart": ("parts", ["bytes=0-"]), "ranges": ("single", parts)}
    with shared(4, 1, env={"HOLDFAST_MEMORY": "4GiB"}) as cluster:
        s3 = cluster.s3(signature_version="s3v4")
        s3.create_bucket(Bucket="links")
        s3.put_object(Bucket="links", Key="single", Body=body)
        s3.upload_fileobj(io.BytesIO(body), "links", "parts", Config=TransferConfig(multipart_chunksize=PART_BYTES))
        for delayed in ("links", "drives"):
            cluster.fault("delay", delayed)
            for read, (key, ranges) in reads.items():
                url = s3.generate_presigned_url("get_object", {"Bucket": "links", "Key": key})
                before = device_seconds(cluster)
                times = [time_read(url, ranges, body) for _ in range(repeats)]
                depth = (device_seconds(cluster) - before) / sum(took for _, took in times) / len(NODES)
                first_byte, took = map(statistics.median, zip(*times, strict=True))
                rate = len(body) / took / 1e6
                figures = {"first_byte_ms": 1000 * first_byte, "mb_per_second": rate, "queue_depth": depth}
                yield {"delayed": delayed, "read": read} | figures
            cluster.fault("delay", delayed, "--off")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("links", choices=["narrow", "delayed"])
    parser.add_argument("--seconds", type=int, default=20, help="duration of each narrow run")
    parser.add_argument("--repeats", type=int, default=5, help="delayed reads of each kind")
    args = parser.parse_args()
    rows = measure_narrow(args.seconds) if args.links == "narrow" else measure_delayed(args.repeats)
    print(json.dumps(list(rows), indent=1))


if __name__ == "__main__":
    main()
