"""Nodes that are backed up, restored and damaged."""

import base64
import json
import os
import random
import re
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from harness import BIN, Daemon, client, free_port, run, until, wait_ready

ROOT = ("backupadmin", "backup-password")
SECRETS = {
    "HOLDFAST_ROOT_USER": ROOT[0],
    "HOLDFAST_ROOT_PASSWORD": ROOT[1],
    "HOLDFAST_CLUSTER_SECRET": "5e" * 32,
    "HOLDFAST_KMS_KEY": "backup:" + base64.b64encode(bytes(range(32))).decode(),
}
SETTINGS = {
    "HOLDFAST_CONSOLE_ADDRESS": "off",
    "HOLDFAST_READ_CACHE": "off",
    "HOLDFAST_MEMORY": "2GiB",
    "HOLDFAST_SCALE": "1/64",
}
COMMAND = "adminctl drive accept"


class Nodes:
    """Nodes that are started one by one, because they may not become ready."""

    def __init__(self, folder: Path, count: int, drives: int) -> None:
        self.folder = folder
        self.all = range(count)
        self.drives = range(drives)
        self.ports = [free_port() for _ in self.all]
        self.running: dict[int, Daemon] = {}

    def data(self, node: int) -> Path:
        return self.folder / f"node{node}" / "data"

    def url(self, node: int) -> str:
        return f"http://127.0.0.1:{self.ports[node]}"

    def start(self, *nodes: int, binary: Path = BIN / "holdfastd") -> None:
        hosts = [self.url(node) if len(self.all) > 1 else "" for node in self.all]
        volumes = [f"{hosts[n]}{self.data(n)}/{d}" for d in self.drives for n in self.all]
        for node in nodes or self.all:
            for drive in self.drives:
                (self.data(node) / str(drive)).mkdir(parents=True, exist_ok=True)
            address = f"127.0.0.1:{self.ports[node]}"
            arguments = ["server", "--address", address, "--allow-root-disk", *volumes]
            self.running[node] = Daemon(self.data(node).parent, *arguments, env=SECRETS | SETTINGS, binary=binary)
        for node in nodes or self.all:
            until("it should respond", partial(self.responds, node))

    def responds(self, node: int) -> bool:
        return bool(self.admin("drive", "list", node=node).stdout)

    def stop(self, *nodes: int, how: signal.Signals = signal.SIGTERM) -> None:
        for node in nodes or list(self.running):
            self.running.pop(node).stop(how)

    def wait_healthy(self) -> None:
        def uses_all_drives(node: int) -> bool:
            # A drive reports its own state, but a node leaves it out of requests until a probe has reached it.
            return all(it["drives_serving"] == it["drives"] for it in self.ask("set", "list", node=node))

        def serves(node: int) -> bool:
            return set(self.states(node)) == {"healthy"} and uses_all_drives(node)

        for node in self.all:
            wait_ready(self.running[node], self.ports[node])
            until("drives should serve", partial(serves, node))

    def wait_healed(self) -> None:
        def is_healed() -> bool:
            self.admin("heal", "start")
            nodes = self.ask("heal", "status")
            return all(worker["left"] == 0 for node in nodes for worker in node["workers"])

        until("healing should end", is_healed, details=lambda: self.ask("heal", "status"))

    def states(self, node: int = 0) -> list[str]:
        return [drive["state"] for drive in self.ask("drive", "list", node=node)]

    def admin(self, *words: object, node: int = 0) -> subprocess.CompletedProcess[str]:
        command = [BIN / "adminctl", "--endpoint", self.url(node), *words]
        return run(*command, env=os.environ | SECRETS, check=False, input="")

    def ask(self, *words: object, node: int = 0) -> Any:
        done = self.admin("--json", *words, node=node)
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)

    def accept(self, *flags: object) -> dict[tuple[str, str], str]:
        """Returns the outcomes by bucket and key."""
        self.wait_connected()
        losses = self.ask("drive", "accept", "--yes", *flags)["losses"]
        self.wait_healthy()
        losses.sort(key=lambda loss: loss["outcome"] == "lost")
        return {(loss["bucket"], loss["key"]): loss["outcome"] for loss in losses}

    def wait_connected(self) -> None:
        def obstacles() -> Any:
            return self.ask("drive", "accept", "--dry-run", "--restored")["obstacles"]

        until("all nodes should report", lambda: not obstacles(), details=obstacles)

    def s3(self, node: int = 0) -> Any:
        return client(self.url(node), *ROOT)

    def back_up(self, node: int) -> None:
        self.wait_healed()
        self.stop(node)
        run("cp", "-a", "--sparse=always", self.data(node), self.folder / f"backup{node}")
        self.start(node)
        self.wait_healthy()

    def restore(self, *nodes: int) -> None:
        for node in nodes or self.all:
            shutil.rmtree(self.data(node))
            run("cp", "-a", "--sparse=always", self.folder / f"backup{node}", self.data(node))

    def put(self, key: str, size: int, bucket: str = "data", **options: Any) -> dict[str, bytes]:
        body = random.randbytes(size)
        self.s3().put_object(Bucket=bucket, Key=key, Body=body, **options)
        return {key: body}

    def put_parts(self, key: str) -> dict[str, bytes]:
        s3 = self.s3()
        where = {"Bucket": "data", "Key": key}
        where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
        body = random.randbytes(600_000)
        part = {"PartNumber": 1, "ETag": s3.upload_part(**where, PartNumber=1, Body=body)["ETag"]}
        s3.complete_multipart_upload(**where, MultipartUpload={"Parts": [part]})
        return {key: body}

    def assert_contents(self, expected: dict[str, bytes], bucket: str = "data") -> None:
        for node in self.running:
            s3 = self.s3(node)
            assert keys_of(s3, bucket) == sorted(expected), node
            for key, body in expected.items():
                is_intact = s3.get_object(Bucket=bucket, Key=key)["Body"].read() == body
                assert is_intact, (node, key)


@pytest.fixture
def form(folder: Path) -> Iterator[Callable[..., Nodes]]:
    formed = []

    def form_one(count: int, drives: int, **options: Any) -> Nodes:
        formed.append(nodes := Nodes(folder, count, drives))
        nodes.start(**options)
        nodes.wait_healthy()
        nodes.s3().create_bucket(Bucket="data")
        return nodes

    yield form_one
    for nodes in formed:
        nodes.stop(how=signal.SIGKILL)


def keys_of(s3: Any, bucket: str = "data") -> list[str]:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    return [item["Key"] for page in pages for item in page.get("Contents", [])]


def error_of(call: Callable[..., object], **arguments: Any) -> str:
    try:
        call(**arguments)
    except ClientError as error:
        return str(error.response)
    return ""


def assert_command_is_named(nodes: Nodes) -> None:
    s3 = nodes.s3()

    def texts() -> list[str]:
        commands = [["status"], ["drive", "list"]]
        outputs = [nodes.admin(*words).stdout for words in commands]
        return [*outputs, error_of(keys_of, s3=s3) or error_of(s3.create_bucket, Bucket="probe")]

    until("errors should name it", lambda: all(COMMAND in it for it in texts()), details=texts)
    assert "abandon" not in str(texts())


def flip(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, offset)[0] ^ 1]), offset)


def damage_first(files: Iterable[Path], text: bytes) -> None:
    path = next(path for path in sorted(files) if text in path.read_bytes())
    offsets = [found.start() for found in re.finditer(re.escape(text), path.read_bytes())]
    # A single drive stores some blocks of a run twice.
    for offset in offsets if path.suffix == ".run" else offsets[:1]:
        flip(path, offset)
