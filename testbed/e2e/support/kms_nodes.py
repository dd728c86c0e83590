"""Nodes that restart with other root keys, and a Vault for them."""

import base64
import json
import os
import signal
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from harness import BIN, Daemon, client, free_port, run, until, wait_ready
from vault import Vault, find_vault

KEYS = ("someuser", "somepassword")
ENV = {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1], "HOLDFAST_METRICS": "public"}
SECRET = {"HOLDFAST_CLUSTER_SECRET": "the first cluster secret"}
FIRST, SECOND = (f"main:{base64.b64encode(bytes(range(start, start + 32))).decode()}" for start in (0, 100))
BODY = b"a secret that must not be readable on the drives. " * 20


class Node:
    """A node that can be started again with other settings."""

    def __init__(self, folder: Path, port: int, volumes: list[str]) -> None:
        folder.mkdir(exist_ok=True)
        self.folder, self.port, self.volumes = folder, port, volumes
        self.url = f"http://127.0.0.1:{port}"
        self.s3 = client(self.url, *KEYS)
        self.daemon: Daemon | None = None
        self.binary = BIN / "holdfastd"

    def launch(self, **settings: str) -> None:
        self.stop()
        flags = ["--address", f"127.0.0.1:{self.port}", "--console-address", "off", "--allow-root-disk"]
        env = ENV | {"HOLDFAST_SCALE": "1/64"} | settings
        self.daemon = Daemon(self.folder, "server", *flags, *self.volumes, env=env, binary=self.binary)

    def start(self, **settings: str) -> None:
        self.launch(**settings)
        assert self.daemon
        wait_ready(self.daemon, self.port)

    def start_without_key(self, **settings: str) -> None:
        self.launch(**settings)
        assert self.daemon
        until("it should miss a key", self.misses_key, details=self.daemon.output)

    def misses_key(self) -> bool:
        try:
            urllib.request.urlopen(f"{self.url}/_health/ready").close()
        except urllib.error.HTTPError as error:
            return b"the keys of encrypted objects" in error.read()
        except OSError:
            pass  # The node is starting.
        return False

    def stop(self) -> None:
        if self.daemon:
            self.daemon.stop(signal.SIGKILL)

    def adminctl(self, *args: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        return run(BIN / "adminctl", "--endpoint", self.url, *args, env=os.environ | ENV, check=check)

    def send(self, method: str, path: str, keys: tuple[str, str] = KEYS) -> bytes:
        request = AWSRequest(method, self.url + path)
        S3SigV4Auth(Credentials(*keys), "s3", "us-east-1").add_auth(request)
        signed = urllib.request.Request(request.url, b"", dict(request.headers), method=method)
        return bytes(urllib.request.urlopen(signed).read())

    def refused(self, *args: object) -> str:
        done = self.adminctl(*args, check=False)
        assert done.returncode == 1, done.stdout
        return done.stderr

    def status(self, exit_code: int = 0) -> Any:
        done = self.adminctl("kms", "status", "--json", check=False)
        assert done.returncode == exit_code, done.stdout + done.stderr
        return json.loads(done.stdout)

    def reaches_all(self) -> object:
        shown = self.adminctl("kms", "status", check=False).stdout
        return shown and "no status from" not in shown

    def problems(self) -> str:
        return self.adminctl("status", "problems").stdout

    def metric(self, name: str) -> float:
        lines = urllib.request.urlopen(f"{self.url}/_metrics").read().decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"holdfast_kms_{name} "))

    def put(self, key: str, kms_key: str | None = None) -> Any:
        mode = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": kms_key} if kms_key else {}
        return self.s3.put_object(Bucket="safe", Key=key, Body=BODY, **mode or {"ServerSideEncryption": "AES256"})

    def get(self, key: str, **version: str) -> int:
        """The HTTP status of reading an object, whose bytes must be right."""
        try:
            assert self.s3.get_object(Bucket="safe", Key=key, **version)["Body"].read() == BODY
        except ClientError as error:
            return int(error.response["ResponseMetadata"]["HTTPStatusCode"])
        return 200

    def listed(self) -> list[str]:
        return [one["Key"] for one in self.s3.list_objects_v2(Bucket="safe").get("Contents", [])]

    def start_with_object(self, **settings: str) -> None:
        self.start(**settings)
        self.s3.create_bucket(Bucket="safe")
        self.put("old")

    def store_unprotected_object(self, release: Path) -> None:
        """Releases up to 0.5 encrypt without a root key. The node is stopped afterwards."""
        current, self.binary = self.binary, release
        self.start_with_object()
        self.stop()
        self.binary = current


@pytest.fixture
def nodes(folder: Path) -> Iterator[Callable[[int], list[Node]]]:
    """Returns the nodes of a new cluster, not started yet."""
    made: list[Node] = []

    def cluster(count: int) -> list[Node]:
        ports = [free_port() for _ in range(count)]
        volumes = [f"http://127.0.0.1:{port}{folder}/{port}/d{drive}" for drive in (1, 2) for port in ports]
        made.extend(Node(folder / str(port), port, volumes) for port in ports)
        return made[-count:]

    yield cluster
    for one in made:
        one.stop()


@pytest.fixture
def node(nodes: Callable[[int], list[Node]]) -> Node:
    return nodes(1)[0]


@pytest.fixture
def vault(folder: Path, request: pytest.FixtureRequest) -> Iterator[Vault]:
    server = Vault(
        find_vault() or pytest.skip("vault is not installed"), folder, getattr(request, "param", "") == "tls"
    )
    try:
        server.prepare()
        server.call("transit/keys/default")
        yield server
    finally:
        server.stop()


def start_all(nodes: list[Node], *settings: dict[str, str]) -> None:
    for one, own in zip(nodes, settings, strict=True):
        one.launch(**SECRET | own)
    for one in nodes:
        assert one.daemon
        wait_ready(one.daemon, one.port)
    for one in nodes:
        until("the nodes should reach each other", one.reaches_all)


def raise_level(node: Node) -> None:
    until(
        "the level should be the newest", lambda: not node.adminctl("level", "raise", "--yes", check=False).returncode
    )
