"""Real daemons and a stock client: clusters made by `testbed`, nodes started by hand, and waiting for what they do.
Binaries come from the workspace's target folder (or $HOLDFAST_BIN)."""

import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

import boto3
import botocore.config
import daemon_logs
import pytest
import urllib3
from botocore.exceptions import ClientError

ROOT = Path(__file__).resolve().parents[2]
BIN = Path(os.environ.get("HOLDFAST_BIN", ROOT / "target" / "debug"))
# For what takes seconds on a quiet machine, and is waited for beside a compiler.
TIMEOUT = 120
# Go and Python clients read these; over http they must not matter.
for name in ("SSL_CERT_FILE", "SSL_CERT_DIR", "AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
    os.environ.pop(name, None)
# No client retries, including those that tests create without `client`.
os.environ["AWS_MAX_ATTEMPTS"] = "1"
urllib3.Retry.DEFAULT = urllib3.Retry(connect=0, read=0, other=0, respect_retry_after_header=False)

Seen = TypeVar("Seen")


def until(what: str, is_so: Callable[[], Seen], seconds: float = TIMEOUT, details: Callable[[], Any] = str) -> Seen:
    """Asks until the answer is true, and returns it; fails with `what` should be so, and what `details` says then."""
    deadline = time.monotonic() + seconds
    while not (seen := is_so()):
        assert time.monotonic() < deadline, f"{what}, and is not after {seconds} s: {details()}"
        time.sleep(0.2)
    return seen


def retry_on(message: str, call: Callable[..., Seen], **arguments: Any) -> Seen:
    """Sends a request up to five times while it gets a 503 with `message`, which the manual must allow for it."""
    for _ in range(4):
        try:
            return call(**arguments)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] != 503 or message not in str(error.response):
                raise
    return call(**arguments)


def run(*args: object, check: bool = True, timeout: float = 120, **kwargs: Any) -> subprocess.CompletedProcess[str]:
    done = subprocess.run([str(a) for a in args], capture_output=True, text=True, timeout=timeout, **kwargs)
    assert not check or done.returncode == 0, f"{args}: exit {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done


def client(
    endpoint: str, access_key: str, secret_key: str, attempts: int = 1, ca: str | None = None, **options: Any
) -> Any:
    """A stock S3 client that does not retry. Only a test that is about retries passes `attempts`."""
    config = botocore.config.Config(
        retries={"total_max_attempts": attempts, "mode": "standard"},
        # This one also applies to sending a body, which may have to wait in a queue.
        connect_timeout=TIMEOUT,
        read_timeout=TIMEOUT,
        s3={"addressing_style": "path"},
        max_pool_connections=64,
        **options,
    )
    return boto3.client(
        "s3",
        endpoint_url=endpoint,
        aws_access_key_id=access_key,
        aws_secret_access_key=secret_key,
        region_name="us-east-1",
        config=config,
        verify=ca or True,
    )


class Cluster:
    """Daemons on free ports below one folder, as `testbed up` makes them. Nodes and drives count from 1."""

    def __init__(
        self,
        folder: Path,
        nodes: int,
        drives: int,
        tls: bool = False,
        scale: str | None = None,
        holdfastd: Path | None = None,
        env: dict[str, str] | None = None,
        ready_within: int = TIMEOUT,
    ) -> None:
        self.dir = Path(folder)
        certs = ["--certs-dir", self.dir / "certs"] if tls else []
        scaled = ["--scale", scale] if scale else []
        binary = ["--holdfastd", holdfastd] if holdfastd else []
        size = ["--nodes", nodes, "--drives", drives]
        settings = [f"--env={name}={value}" for name, value in (env or {}).items()]
        started = ["--dir", self.dir, "--detach", "--timeout", ready_within]
        run(BIN / "testbed", "up", *size, *started, *certs, *scaled, *binary, *settings, timeout=ready_within + 60)
        self.facts = self.read_facts()
        self.watch_logs()
        try:
            self.wait_healthy()
        except BaseException:
            self.down()
            raise

    def watch_logs(self) -> None:
        for node in self.facts["nodes"]:
            daemon_logs.watch(Path(node["dir"]) / "log")

    def read_facts(self) -> dict[str, Any]:
        return json.loads((self.dir / "cluster.json").read_text())

    @property
    def endpoints(self) -> list[str]:
        return self.facts["endpoints"]

    def s3(self, node: int = 1, **kwargs: Any) -> Any:
        keys = self.facts["access_key"], self.facts["secret_key"]
        return client(self.endpoints[node - 1], *keys, ca=self.facts["ca"], **kwargs)

    def bench(self, *args: object) -> dict[str, Any]:
        return json.loads(run(BIN / "testbed", "bench", *args, "--dir", self.dir, "--json").stdout)

    def fault(self, *args: object) -> None:
        run(BIN / "testbed", "fault", "--dir", self.dir, *args, timeout=3 * TIMEOUT)
        self.facts = self.read_facts()

    def start(self, *nodes: int) -> None:
        """Starts stopped nodes in parallel, because they may need each other to become ready."""
        with ThreadPoolExecutor(len(nodes)) as pool:
            list(pool.map(lambda node: self.fault("start-node", node), nodes))
        self.facts = self.read_facts()

    def start_pool(self, nodes: int, drives: int, *options: str) -> list[str]:
        """Starts the waiting nodes of one more pool, and returns its volumes."""
        done = run(BIN / "testbed", "pool", "--dir", self.dir, "--nodes", nodes, "--drives", drives, *options)
        self.facts = self.read_facts()
        self.watch_logs()
        return done.stdout.split()

    @property
    def login(self) -> dict[str, str]:
        """Root's keys, and the CA if there is one, as `adminctl` takes them from its environment."""
        ca = {"HOLDFAST_CA": self.facts["ca"]} if self.facts["ca"] else {}
        return {"HOLDFAST_ROOT_USER": self.facts["access_key"], "HOLDFAST_ROOT_PASSWORD": self.facts["secret_key"]} | ca

    @property
    def secrets(self) -> list[str]:
        """All that nodes must keep to themselves."""
        return [self.facts["env"][name] for name in ("HOLDFAST_ROOT_PASSWORD", "HOLDFAST_CLUSTER_SECRET")]

    def adminctl(self, *args: object, node: int = 1, check: bool = True) -> subprocess.CompletedProcess[str]:
        env = os.environ | self.login
        return run(BIN / "adminctl", "--endpoint", self.endpoints[node - 1], *args, env=env, check=check)

    def ask(self, *args: object, node: int = 1) -> Any:
        """What `adminctl --json` answers."""
        return json.loads(self.adminctl("--json", *args, node=node).stdout)

    def wait_healthy(self) -> None:
        """Waits until each running node finds all drives healthy. A node is ready as soon as it reaches a quorum,
        and a drive that stalled for some seconds is suspect until its next probe."""

        def wait_at(node: int) -> None:
            def states() -> set[str]:
                return {drive["state"] for drive in self.ask("cluster", "info", node=node)["drives"]}

            until(f"all drives should be healthy at node {node}", lambda: states() == {"healthy"}, details=states)

        for number, node in enumerate(self.facts["nodes"], 1):
            if node["pid"]:
                wait_at(number)

    def pause_reencoding(self) -> None:
        """Keeps shards where they were written. On a busy machine, a write may leave out a slow drive, and the object
        is then re-encoded. A backup prevents that, while missing and corrupt shards are still healed."""
        self.adminctl("backup", "start")

    def drive(self, node: int, drive: int) -> Path:
        """The folder of a drive."""
        return Path(self.facts["nodes"][node - 1]["drives"][drive - 1])

    def log(self, node: int) -> str:
        return (Path(self.facts["nodes"][node - 1]["dir"]) / "log").read_text()

    def down(self) -> None:
        run(BIN / "testbed", "down", "--dir", self.dir, check=False)


# `.ci/run` has a time limit, and most tests take less than a CPU second.
costly = pytest.mark.long("it takes more than four CPU seconds")


def in_ci_over(transport: str) -> pytest.MarkDecorator:
    """For a costly test that asks for a `cluster`: the other transport is left to the long run."""
    [other] = {"http", "https"} - {transport}
    later = pytest.param(other, marks=pytest.mark.long(f"CI runs it over {transport}"))
    return pytest.mark.parametrize("cluster", [transport, later], indirect=True)


@contextmanager
def shared(nodes: int, drives: int, parent: Path | None = None, **kwargs: Any) -> Iterator[Cluster]:
    """A cluster for all tests of a module, in a folder that goes with it."""
    folder = Path(tempfile.mkdtemp(prefix="holdfast-e2e-", dir=parent))
    made = Cluster(folder, nodes, drives, **kwargs)
    try:
        yield made
    finally:
        made.down()
        shutil.rmtree(folder, ignore_errors=True)


class Daemon:
    """One `holdfastd` started by hand, as the README tells."""

    def __init__(
        self,
        cwd: Path,
        *args: object,
        env: dict[str, str] | None = None,
        before: Sequence[str] = (),
        binary: Path = BIN / "holdfastd",
    ) -> None:
        self.log = Path(cwd) / "daemon.log"
        clean = {k: v for k, v in os.environ.items() if not k.startswith(("HOLDFAST_", "MINIO_"))}
        command = [*before, str(binary), *map(str, args)]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(command, cwd=cwd, stdout=log, stderr=log, env=clean | (env or {}))
        daemon_logs.watch(self.log)

    def output(self) -> str:
        return self.log.read_text()

    def ended(self, timeout: float = TIMEOUT) -> int:
        """Waits until it ends by itself; its exit status."""
        return self.process.wait(timeout)

    def stop(self, how: signal.Signals = signal.SIGTERM, timeout: float = 60) -> float:
        """Sends a signal and waits for the end; the seconds that took."""
        started = time.monotonic()
        if self.process.poll() is None:
            self.process.send_signal(how)
        try:
            self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            raise AssertionError(f"not gone {timeout} s after the signal\n{self.output()[-4000:]}") from None
        return time.monotonic() - started


def port_range(half: int) -> range:
    """Each pytest worker has its own ports, because the port of a stopped daemon looks free. The first half is for
    `free_port`, and the second for `testbed`."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    size = 22_000 // (2 * int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))
    first = 10_000 + (2 * worker + half) * size
    return range(first, first + size)


os.environ["TESTBED_PORTS"] = f"{port_range(1).start}..{port_range(1).stop}"
given: set[int] = set()


def is_taken(port: int) -> bool:
    """Whether somebody listens there."""
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", port)) == 0


def free_port() -> int:
    """Not one of the kernel's own (32768 and up): those come twice, also to connections."""
    while (port := random.choice(port_range(0))) in given or is_taken(port):
        pass
    given.add(port)
    return port


def is_ready(port: int, path: str = "/_health/ready", host: str = "127.0.0.1") -> bool:
    try:
        return urllib.request.urlopen(f"http://{host}:{port}{path}", timeout=2).status == 200
    except OSError:
        return False


def wait_ready(daemon: Daemon, port: int, seconds: float = TIMEOUT) -> None:
    def ready() -> bool:
        assert daemon.process.poll() is None, daemon.output()
        return is_ready(port)

    until("it should be ready", ready, seconds, details=lambda: daemon.output()[-4000:])
