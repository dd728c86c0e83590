"""A single node whose drives are real mounts."""

import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from harness import BIN, Daemon, client, free_port, run, until, wait_ready

needs_mounts = pytest.mark.skipif(os.geteuid() != 0, reason="mounts need root")
needs_xfs = pytest.mark.skipif(not shutil.which("mkfs.xfs"), reason="needs xfsprogs")
KEYS = ("someuser", "somepassword")
ENV = {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1]}
# Segments of 2 MiB and a reserve of 8 MiB, so that a small disk fills up as a large one does.
# A lifecycle day lasts 84 seconds.
SCALED = {"HOLDFAST_SCALE": "1024"}


class Node:
    """One daemon with drives `d1`, `d2`, ... in a directory, and the mounts made for it."""

    def __init__(self, folder: Path) -> None:
        self.dir = folder
        self.port = free_port()
        self.mounted: list[Path] = []
        self.daemon: Daemon | None = None
        self.s3 = client(f"http://127.0.0.1:{self.port}", *KEYS)

    def path(self, drive: int) -> Path:
        return self.dir / f"d{drive}"

    def mount(self, drive: int, *args: object) -> None:
        self.path(drive).mkdir(exist_ok=True)
        run("mount", *args, self.path(drive))
        self.mounted.append(self.path(drive))

    def mount_memory(self, drive: int, mib: int) -> None:
        self.mount(drive, "-t", "tmpfs", "-o", f"size={mib}m", "disk")

    def mount_xfs(self, drive: int) -> None:
        image = self.dir / f"{drive}.img"
        run("truncate", "-s", "400M", image)
        run("mkfs.xfs", "-q", image)
        self.mount(drive, "-o", "loop", image)

    def unmount(self, drive: int) -> None:
        run("umount", "-l", self.path(drive))
        self.mounted.remove(self.path(drive))

    def start(self, *pools: str, env: dict[str, str] | None = None) -> None:
        volumes = [f"{self.dir}/d{{{pool}}}" for pool in pools]
        flags = ("--address", f"127.0.0.1:{self.port}", "--allow-root-disk")
        self.daemon = Daemon(self.dir, "server", *flags, *volumes, env=ENV | (env or {}))

    def serve(self, *pools: str, env: dict[str, str] | None = None) -> None:
        self.start(*pools, env=env)
        assert self.daemon
        wait_ready(self.daemon, self.port)

    def adminctl(self, *args: object, check: bool = True) -> str:
        command = (BIN / "adminctl", "--endpoint", f"http://127.0.0.1:{self.port}", *args)
        return run(*command, env=os.environ | ENV, check=check, input="").stdout

    def drives(self) -> list[dict[str, Any]]:
        """The drives in the order of their paths; none while the node starts."""
        rows = json.loads(self.adminctl("--json", "drive", "list", check=False))
        return sorted(rows, key=lambda row: row["path"]) if isinstance(rows, list) else []

    def until(self, what: str, is_so: Callable[[], Any]) -> None:
        until(what, is_so, details=lambda: (self.drives(), self.daemon and self.daemon.output()[-3000:]))

    def wait_healthy(self) -> None:
        def states() -> set[str]:
            return {row["state"] for row in self.drives()}

        self.until("all drives should be healthy", lambda: states() == {"healthy"})

    def wait_detail(self, drives: list[int], text: str) -> None:
        def is_shown() -> bool:
            rows = self.drives()
            return bool(rows) and all(text in rows[drive - 1]["detail"] for drive in drives)

        self.until(f"drives {drives} should show '{text}'", is_shown)

    def put(self, key: str, body: bytes) -> bool:
        """Whether the object was stored; False for a 503."""
        try:
            self.s3.put_object(Bucket="data", Key=key, Body=body)
        except ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 503, error
            return False
        return True

    def get(self, key: str) -> bytes:
        return bytes(self.s3.get_object(Bucket="data", Key=key)["Body"].read())

    def keys(self) -> list[str]:
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket="data")
        return [found["Key"] for page in pages for found in page.get("Contents", [])]

    def fill(self, body: bytes) -> list[str]:
        """Writes objects until they are refused for two seconds; returns their keys."""

        def write(writer: int) -> list[str]:
            stored, refused = [], 0
            while refused < 10:
                key = f"{writer}-{time.time_ns()}"
                if self.put(key, body):
                    stored.append(key)
                    refused = 0
                else:
                    refused += 1
                    time.sleep(0.2)
            return stored

        with ThreadPoolExecutor(4) as pool:
            return [key for keys in pool.map(write, range(4)) for key in keys]


@pytest.fixture
def node(folder: Path) -> Iterator[Node]:
    made = Node(folder)
    yield made
    if made.daemon:
        made.daemon.stop(signal.SIGKILL)
    for path in reversed(made.mounted):
        subprocess.run(["umount", "-l", path], check=False)
