"""Clusters with several pools, and the data that a move must keep."""

import json
import os
import random
import signal
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

from harness import BIN, Cluster, Daemon, client, free_port, run, until, wait_ready

ROOT = {"HOLDFAST_ROOT_USER": "root-user", "HOLDFAST_ROOT_PASSWORD": "root-password"}
SECRET = {"HOLDFAST_CLUSTER_SECRET": "0123456789abcdef0123456789abcdef"}
MOVE_TIMEOUT = 300


class Operator:
    """Runs `adminctl` against one node."""

    def __init__(self, endpoint: str, login: dict[str, str]) -> None:
        self.endpoint, self.login = endpoint, login

    def __call__(self, *args: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        return run(BIN / "adminctl", "--endpoint", self.endpoint, *args, env=os.environ | self.login, check=check)

    def status(self) -> Any:
        return json.loads(self("--json", "pool", "status").stdout)

    def states(self) -> list[str]:
        return [pool["state"] for pool in self.status()["pools"]]

    def wait_for(self, *states: str) -> Any:
        def is_reached() -> Any:
            status = self.status()
            is_moving = status["in_progress"] and not {"filling", "draining"} & set(states)
            return [pool["state"] for pool in status["pools"]] == list(states) and not is_moving and status

        return until(f"the pools should be {states}", is_reached, MOVE_TIMEOUT, details=self.status)

    def refusal(self, *args: object) -> str:
        done = self("pool", *args, check=False)
        assert done.returncode != 0, done.stdout
        return done.stderr


def operator(cluster: Cluster, node: int = 1) -> Operator:
    return Operator(cluster.endpoints[node - 1], cluster.login)


def fill(s3: Any, count: int = 40) -> dict[str, bytes]:
    s3.create_bucket(Bucket="data")
    objects = {f"key/{n}": random.Random(n).randbytes(300_000 if n % 10 == 0 else 20_000) for n in range(count)}
    for key, body in objects.items():
        s3.put_object(Bucket="data", Key=key, Body=body)
    return objects


def stored(s3: Any, bucket: str = "data") -> dict[str, bytes]:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    keys = [one["Key"] for page in pages for one in page.get("Contents", [])]
    assert len(keys) == len(set(keys))
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def history(s3: Any) -> tuple[Any, ...]:
    """Everything about the versions in the bucket `locked` that a move must keep."""
    page = s3.list_object_versions(Bucket="locked")
    details = []
    for version in page["Versions"]:
        where = {"Bucket": "locked", "Key": version["Key"], "VersionId": version["VersionId"]}
        got = s3.get_object(**where)
        lock = got.get("ObjectLockLegalHoldStatus")
        details.append((got["Body"].read(), got["Metadata"], lock, s3.get_object_tagging(**where)["TagSet"]))
    return page["Versions"], page["DeleteMarkers"], details


def write_history(s3: Any) -> None:
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    for n in range(6):
        where = {"Bucket": "locked", "Key": f"doc{n}"}
        s3.put_object(**where, Body=b"held", ObjectLockLegalHoldStatus="ON", Tagging="a=b", Metadata={"n": str(n)})
        s3.put_object(**where, Body=b"secret", ServerSideEncryption="AES256")
        s3.delete_object(**where)


def add_user(admin: Operator, folder: Path) -> None:
    (folder / "password").write_text("alice-password")
    admin("user", "add", "alice", "--password-file", folder / "password", "--policy", "readonly")


def is_formatted(cluster: Cluster, node: int) -> bool:
    return (cluster.drive(node, 1) / "identity").exists()


class Site:
    """One node for each pool. Nodes and pools have the same numbers."""

    def __init__(self, start: Callable[..., Daemon], folder: Path, drives: Sequence[int]) -> None:
        self.start = start
        self.ports = [free_port() for _ in drives]
        self.urls = [f"http://127.0.0.1:{port}" for port in self.ports]
        self.pools = [f"{url}{folder}/n{n}/d{{1...{drives[n]}}}" for n, url in enumerate(self.urls)]
        self.daemons: dict[int, Daemon] = {}

    def serve(
        self,
        node: int,
        pools: list[str] | None = None,
        env: dict[str, str] | None = None,
        binary: Path = BIN / "holdfastd",
    ) -> None:
        options = ("--address", f"127.0.0.1:{self.ports[node]}", "--allow-root-disk", *(pools or self.pools))
        self.daemons[node] = self.start(*options, env=ROOT | SECRET | (env or {}), binary=binary)

    def form(self, **options: Any) -> Self:
        for node in range(len(self.pools)):
            self.serve(node, **options)
        self.wait_ready(*self.daemons)
        return self

    def wait_ready(self, *nodes: int) -> None:
        for node in nodes:
            wait_ready(self.daemons[node], self.ports[node])

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.daemons[node].stop(signal.SIGKILL)

    def s3(self, node: int = 0, **options: Any) -> Any:
        return client(self.urls[node], ROOT["HOLDFAST_ROOT_USER"], ROOT["HOLDFAST_ROOT_PASSWORD"], **options)

    def admin(self, node: int = 0) -> Operator:
        return Operator(self.urls[node], ROOT)
