"""Measures how a fleet of caches gets one model from a store whose link is as fast as one of theirs. Needs root.

    PYTHONPATH=testbed/e2e python -m benchmarks.bench_fleet [--machines 8] [--mib 512] [--mbit 200]

The programs come from $HOLDFAST_BIN, and the disks are in $TMPDIR. Each row has a new store, which is one node with
four drives, and new caches, each in its own network namespace. Every copy is compared with the model. Caches hear of
`cache warm` within five seconds, which would flatter the ratios, so its time starts when the first one begins.

With bad peers, one cache already has a forged copy, so that it is the first of every chain. Another one gets SIGSTOP
once it has passed on a tenth of the model. The time is that of the others, which must have passed over both.
"""

import argparse
import contextlib
import os
import signal
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Sequence
from dataclasses import astuple, dataclass
from functools import partial
from pathlib import Path

from harness import BIN, TIMEOUT, Daemon, client, run, until
from links import KEYS, MIB, network, on, wait_ready
from support.hub_models import read_files
from support.metrics import samples
from support.peer_caches import assert_same, forge, upload, weights
from support.relay import relay_to

from benchmarks.bench_cold_start import cpu_seconds
from benchmarks.bench_rebuild import client_network, port_bytes
from benchmarks.bench_shared_move import limit_link

STORE = 1
STORE_ADDRESS = f"10.78.0.{STORE}:9000"
BRIDGE_IP = "10.78.0.100"
LOGIN = KEYS["HOLDFAST_ROOT_USER"], KEYS["HOLDFAST_ROOT_PASSWORD"]
PREFIX = "model"
TARGET = f"s3://models/{PREFIX}/"
COMMANDS = ["path", "warm"]
COLUMNS = ["Fill", "MiB", "Seconds", "Copies from the store", "Cache CPU s/GiB", "Store CPU s/GiB", "Cores busy"]
AIMS = {
    "Copies that leave the store": 1.2,
    "Time until all have the model, against one machine alone": 1.6,
    "The same with one frozen and one lying peer": 2.5,
    "CPU of a fill, against one without sharing": 1.8,
}
FILL_SECONDS_MAX = 1800


@dataclass
class Filled:
    """One fill of all machines. CPU is in seconds for each GiB that a machine has got."""

    mib: int
    seconds: float
    copies: float
    cache_cpu: float
    store_cpu: float
    busy_cores: float

    def slowdown(self, alone: "Filled") -> float:
        return (self.seconds / self.mib) / (alone.seconds / alone.mib)


@dataclass
class Machine:
    host: int
    daemon: Daemon
    # The running `adminctl cache path`.
    command: subprocess.Popen[str] | None = None

    @property
    def ip(self) -> str:
        return f"10.78.0.{self.host}"

    def metric(self, name: str) -> float:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.ip}:9000/_metrics", timeout=TIMEOUT) as response:
            found = samples(response.read().decode())
        return sum(value for series, value in found.items() if series.startswith(f"holdfast_{name}"))


def store_sent_bytes() -> int:
    """What the bridge has received from the store, with all headers."""
    return port_bytes(STORE, is_from_node=True)


def busy_seconds() -> float:
    """The CPU time of this whole computer, which shows whether it was the limit instead of the links."""
    user, nice, system, _, _, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


class Fleet:
    """A store with the model, and the caches of one row. They all end with `stack`."""

    def __init__(self, stack: contextlib.ExitStack, count: int, files: dict[str, bytes], command: str) -> None:
        self.stack = stack
        self.files = files
        self.size = sum(map(len, files.values()))
        self.command = command
        self.hosts = range(STORE + 1, STORE + 1 + count)
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-fleet-")))
        stack.enter_context(network([STORE, *self.hosts]))
        stack.enter_context(client_network())
        self.store = self.start(STORE, KEYS, "server", "--allow-root-disk", "drive{1...4}")
        wait_ready(f"http://{STORE_ADDRESS}", self.store)
        s3 = client(f"http://{STORE_ADDRESS}", *LOGIN, proxies={})
        s3.create_bucket(Bucket="models")
        upload(s3, PREFIX, files)

    def start(self, host: int, env: dict[str, str], *args: str) -> Daemon:
        (home := self.directory / str(host)).mkdir()
        daemon = Daemon(home, *args, env=env | {"HOLDFAST_MEMORY": "2GiB"}, before=on(host))
        self.stack.callback(daemon.stop, signal.SIGKILL)
        return daemon

    def start_caches(self, hosts: Sequence[int], shares: bool, upstream: str = STORE_ADDRESS) -> list[Machine]:
        machines = []
        for host in hosts:
            env = {
                "HOLDFAST_CACHE_NAME": f"gpu{host}",
                "HOLDFAST_CACHE_DIR": str(self.directory / f"{host}/disk"),
                "HOLDFAST_CACHE_SIZE": str(max(1 << 30, 2 * self.size)),
                "HOLDFAST_CACHE_MIN_FREE": "5%",
                "HOLDFAST_CACHE_ACCESS_KEY": LOGIN[0],
                "HOLDFAST_CACHE_SECRET_KEY": LOGIN[1],
            }
            if shares:
                env["HOLDFAST_CACHE_PEER_ADDRESS"] = f"10.78.0.{host}:9002"
            args = ["cache", "--address", "0.0.0.0:9000", "--upstream", f"http://{upstream}"]
            machines.append(Machine(host, self.start(host, env, *args)))
        for machine in machines:
            self.wait_for(machine)
        return machines

    def wait_for(self, machine: Machine) -> None:
        def is_ready() -> bool:
            return machine.metric("disk_cache_healthy") > machine.metric("cache_peer_discovery_failed")

        wait_ready(f"http://{machine.ip}:9000", machine.daemon)
        until("the cache should have its disk and its tracker", is_ready, details=machine.daemon.output)

    def begin(self, machines: Sequence[Machine]) -> None:
        env = {"PATH": os.environ["PATH"]} | KEYS
        if self.command == "warm":
            names = ",".join(f"gpu{machine.host}" for machine in machines)
            args = ["--endpoint", f"http://{STORE_ADDRESS}", "cache", "warm", TARGET, "--no-wait", "--on", names]
            run(BIN / "adminctl", *args, env=env)
            return
        for machine in machines:
            args = [*on(machine.host), str(BIN / "adminctl"), "cache", "path", TARGET]
            machine.command = subprocess.Popen(args, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            self.stack.enter_context(machine.command)
            self.stack.callback(machine.command.kill)

    def wait_until_filled(self, machines: Sequence[Machine]) -> None:
        def is_filled(machine: Machine) -> bool:
            if machine.command:
                assert not machine.command.poll(), machine.command.communicate()
                return machine.command.returncode == 0
            # Earlier scrapes would only add to the cache's CPU time.
            return port_bytes(machine.host) >= self.size and machine.metric('disk_cache_requests{state="ready"}') > 0

        for machine in machines:
            until(f"{machine.ip} should have the model", partial(is_filled, machine), FILL_SECONDS_MAX)

    def check_copy(self, machine: Machine) -> None:
        if machine.command and machine.command.stdout:
            assert_same(read_files(machine.command.stdout.read().strip()), self.files)
            return
        run(*on(machine.host), "tc", "qdisc", "delete", "dev", "eth0", "root")
        s3 = client(f"http://{machine.ip}:9000", *LOGIN, proxies={})
        before = store_sent_bytes()
        found = {path: s3.get_object(Bucket="models", Key=f"{PREFIX}/{path}")["Body"].read() for path in self.files}
        assert_same(found, self.files)
        assert store_sent_bytes() - before < MIB, f"{machine.ip} did not have the whole model"

    def start_liar(self, host: int) -> Machine:
        relay = self.stack.enter_context(relay_to(f"http://{STORE_ADDRESS}", edit=forge, host=BRIDGE_IP))
        [liar] = self.start_caches([host], shares=True, upstream=relay.address)
        self.begin([liar])
        self.wait_until_filled([liar])
        return liar

    def freeze_one(self, machines: Sequence[Machine]) -> Machine:
        """Stops a machine from the middle of a chain."""

        def passed_on(machine: Machine) -> float:
            return min(machine.metric(f"cache_peer_{way}_bytes_total") for way in ("received", "sent"))

        def candidates() -> list[Machine]:
            return [machine for machine in machines if passed_on(machine) >= self.size / 10]

        frozen = until("a machine should pass blocks on", candidates, FILL_SECONDS_MAX)[0]
        frozen.daemon.process.send_signal(signal.SIGSTOP)
        return frozen

    def measure(self, mbit: int, shares: bool, has_bad_peers: bool) -> Filled:
        def counters() -> list[float]:
            cpu = cpu_seconds([machine.daemon for machine in machines]), cpu_seconds([self.store]), busy_seconds()
            return [time.monotonic(), store_sent_bytes(), *cpu]

        liar = self.start_liar(self.hosts[0]) if has_bad_peers else None
        machines = self.start_caches(self.hosts[1:] if liar else self.hosts, shares)
        for host in (STORE, *self.hosts):
            limit_link(host, mbit)
        os.sync()
        before = counters()
        self.begin(machines)
        while self.command == "warm" and store_sent_bytes() < before[1] + MIB / 4:
            assert time.monotonic() < before[0] + TIMEOUT, "no cache has begun"
            time.sleep(0.01)
        begun = time.monotonic()
        frozen = self.freeze_one(machines) if has_bad_peers else None
        honest = [machine for machine in machines if machine is not frozen]
        self.wait_until_filled(honest)
        seconds = time.monotonic() - begun
        elapsed, sent, cache_cpu, store_cpu, busy = (now - then for now, then in zip(counters(), before, strict=True))
        if liar and frozen:
            logs = "".join(machine.daemon.output() for machine in honest)
            assert f"the peer {liar.ip}:9002 has sent wrong bytes" in logs, logs
            assert f"the peer {frozen.ip}:9002 " in logs, logs
        for machine in honest:
            self.check_copy(machine)
        gib = len(honest) * self.size / (1 << 30)
        return Filled(self.size // MIB, seconds, sent / self.size, cache_cpu / gib, store_cpu / gib, busy / elapsed)


def measure_aims(command: str, options: argparse.Namespace) -> tuple[list[float], list[float]]:
    """Prints a row for each fill. Returns the figures of `AIMS`, and the first two of them without sharing."""

    def row(name: str, count: int, mib: int, shares: bool = False, has_bad_peers: bool = False) -> Filled:
        files = {f"model-{number}.safetensors": weights(mib * MIB // options.files) for number in range(options.files)}
        with contextlib.ExitStack() as stack:
            filled = Fleet(stack, count, files, command).measure(options.mbit, shares, has_bad_peers)
        figures = " | ".join(f"{figure:.2f}" for figure in astuple(filled)[1:])
        print(f"| `cache {command}`, {name} | {mib} | {figures} |", flush=True)
        return filled

    count = options.machines
    alone = row("one machine without sharing", 1, options.mib)
    unshared = row(f"{count} without sharing", count, options.unshared_mib or options.mib // 4)
    shared = row(f"{count} that share", count, options.mib, shares=True)
    faulty = row(f"{count} that share, one frozen and one lying", count, options.mib, shares=True, has_bad_peers=True)
    figures = [shared.copies, shared.slowdown(alone), faulty.slowdown(alone), shared.cache_cpu / alone.cache_cpu]
    return figures, [unshared.copies, unshared.slowdown(alone)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--machines", type=int, default=8, help="caches in the fleet, at least 4")
    parser.add_argument("--mib", type=int, default=512, help="the model's size")
    parser.add_argument(
        "--unshared-mib", type=int, help="its size for the slow fleet without sharing; default: a quarter"
    )
    parser.add_argument("--files", type=int, default=4, help="the model's files")
    parser.add_argument("--mbit", type=int, default=200, help="Mbit/s of every link, in each direction")
    parser.add_argument("--commands", nargs="+", choices=COMMANDS, default=COMMANDS, help="how the caches are filled")
    options = parser.parse_args()
    if options.machines < 4:
        parser.error("--machines must be at least 4, so that a frozen peer can be between two honest ones")
    print(f"| {' | '.join(COLUMNS)} |\n{'|---' * len(COLUMNS)}|", flush=True)
    results = {command: measure_aims(command, options) for command in options.commands}
    print(f"\n| | Aim | {' | '.join(f'`cache {command}`' for command in results)} |\n{'|---' * (2 + len(results))}|")
    for number, (name, aim) in enumerate(AIMS.items()):
        cells = [
            f"{figures[number]:.2f}" + (f" ({unshared[number]:.2f} without sharing)" if number < len(unshared) else "")
            for figures, unshared in results.values()
        ]
        print(f"| {name} | at most {aim} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
