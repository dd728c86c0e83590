"""A node whose work a test can count, and whose background workers it can run one round at a time."""

import http.client
import json
import socket
import time
import urllib.parse
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import TIMEOUT, Daemon, client, free_port, wait_ready

from support.single_node import KEYS

LOGIN = KEYS["HOLDFAST_ROOT_USER"], KEYS["HOLDFAST_ROOT_PASSWORD"]

# The node's names for the counts.
COUNTS = ("entries_read", "bytes_read", "bytes_written", "drive_requests", "allocations")


class MeteredNode:
    """One node with four drives. daemon/src/faults/meter.rs describes its commands."""

    def __init__(self, start: Callable[..., Daemon], folder: Path, **env: str) -> None:
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(str(folder / "meter"))
            listener.listen()
            listener.settimeout(TIMEOUT)
            options = [f"--address=127.0.0.1:{self.port}", "--console-address=off", "--allow-root-disk"]
            # The routes for KMS keys need a secret.
            secret = {"HOLDFAST_CLUSTER_SECRET": "the secret of a metered node, 32+ bytes"}
            env = KEYS | secret | {"HOLDFAST_FAULTS": str(folder), "HOLDFAST_MEMORY": "2GiB"} | env
            self.daemon = start("server", *options, "drive{1...4}", env=env)
            meter, _ = listener.accept()
        meter.settimeout(TIMEOUT)
        self.meter = meter.makefile("rw")
        wait_ready(self.daemon, self.port)
        self.s3 = client(self.url, *LOGIN, parameter_validation=False)
        self.requests = 0

    def command(self, line: str) -> Any:
        print(line, file=self.meter, flush=True)
        return json.loads(self.meter.readline())

    def count(self, work: Callable[[], object]) -> Counter[str]:
        """What the node does while `work` runs."""
        before = self.command("counts")
        work()
        after = self.command("counts")
        return Counter({name: after[name] - before[name] for name in COUNTS})

    def count_round(self, worker: str, has_tasks: bool = False) -> Counter[str]:
        """Runs the next round of a stopped worker. With `has_tasks`, it includes the tasks that the round starts."""
        deadline = time.monotonic() + TIMEOUT
        has_run = False

        def step() -> None:
            nonlocal has_run
            has_run = self.command(f"step {worker}")
            if has_run and has_tasks:
                self.wait_until_idle()

        while True:
            counts = self.count(step)
            if has_run:
                return counts
            assert time.monotonic() < deadline, f"the worker {worker} starts no round"
            time.sleep(0.01)

    def wait_until_idle(self) -> None:
        """Waits until all threads sleep. On a busy machine, a thread that waits for a processor is not asleep."""
        deadline = time.monotonic() + TIMEOUT
        idle_samples = 0
        while idle_samples < 3:
            assert time.monotonic() < deadline, "the node stays busy"
            is_working = self.count(lambda: time.sleep(0.005))["drive_requests"] > 0
            for stat in Path(f"/proc/{self.daemon.process.pid}/task").glob("*/stat"):
                with suppress(FileNotFoundError, ProcessLookupError):
                    is_working |= stat.read_text().rsplit(") ", 1)[1][0] != "S"
            idle_samples = 0 if is_working else idle_samples + 1

    def admin(self, method: str, path: str, body: object = None, **query: object) -> bytes:
        """Sends an admin request, which must succeed."""
        # A node refuses a change whose signature it has seen before.
        self.requests += 1
        target = f"{path}?{urllib.parse.urlencode(query, quote_via=urllib.parse.quote)}"
        data = b"" if body is None else json.dumps(body).encode()
        request = AWSRequest(method, self.url + target, data=data, headers={"x-number": str(self.requests)})
        S3SigV4Auth(Credentials(*LOGIN), "s3", "us-east-1").add_auth(request)
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)
        connection.request(method, target, data, dict(request.headers))
        response = connection.getresponse()
        text = response.read()
        connection.close()
        assert response.status // 100 == 2, (method, target, response.status, text)
        return text
