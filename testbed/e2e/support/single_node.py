"""A node with one drive, for tests of provisioning."""

import json
import os
import signal
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import urllib3
from botocore.exceptions import ClientError
from harness import BIN, Daemon, client, free_port, run, until, wait_ready

KEYS = {"HOLDFAST_ROOT_USER": "admin", "HOLDFAST_ROOT_PASSWORD": "a-long-password"}


class SingleNode:
    """A node with one drive that restarts with other variables."""

    def __init__(self, start: Callable[..., Daemon], folder: Path) -> None:
        self.start_daemon = start
        self.file = folder / "provision.yaml"
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.s3 = client(self.url, KEYS["HOLDFAST_ROOT_USER"], KEYS["HOLDFAST_ROOT_PASSWORD"])
        self.daemon: Daemon | None = None
        self.binary = BIN / "holdfastd"

    def launch(self, **env: str) -> Daemon:
        if self.daemon:
            self.daemon.stop(signal.SIGKILL)
        addresses = [f"--address=127.0.0.1:{self.port}", "--console-address=off"]
        self.daemon = self.start_daemon(
            "server", *addresses, "--allow-root-disk", "data", env=KEYS | env, binary=self.binary
        )
        return self.daemon

    def restart(self, **env: str) -> None:
        wait_ready(self.launch(**env), self.port)

    def restart_with(self, text: str, **env: str) -> None:
        self.file.write_text(text)
        self.restart(HOLDFAST_PROVISION_FILE=str(self.file), **env)

    def wait_skipped(self, *changes: str) -> None:
        def is_reported(change: str) -> bool:
            assert self.daemon
            return f"skipped `{change}`" in self.daemon.output()

        for change in changes:
            until(f"{change} should be reported", partial(is_reported, change))

    def adminctl(self, *args: object, check: bool = True, **env: str) -> subprocess.CompletedProcess[str]:
        return run(BIN / "adminctl", "--endpoint", self.url, *args, env=os.environ | KEYS | env, check=check)

    def apply(self, text: str, *flags: object, **env: Any) -> list[str]:
        """Returns the changes."""
        self.file.write_text(text)
        report = json.loads(self.adminctl("--json", "apply", self.file, *flags, **env).stdout)
        return [f"{change['subject']}: {change['action']}" for change in report["changes"]]

    def buckets(self) -> list[str]:
        return [bucket["Name"] for bucket in self.s3.list_buckets()["Buckets"]]

    def put(self, user: str, password: str, bucket: str, key: str = "key") -> str | None:
        """Returns the error code, if any."""
        try:
            client(self.url, user, password).put_object(Bucket=bucket, Key=key, Body=b"data")
        except ClientError as error:
            return str(error.response["Error"]["Code"])
        return None

    def anonymous(self, method: str, path: str) -> int:
        return urllib3.request(method, f"{self.url}/{path}").status
