"""Adding tiers, and moving objects to them without waiting for a day."""

import itertools
import json
import os
import subprocess
from typing import Any, NamedTuple

from harness import BIN, Cluster, run, until
from objects import listed

from support.replication import root_keys

# Smaller objects stay on the drives.
SIZE_MIN = 128 << 10
numbers = itertools.count(1)


class TierServer(NamedTuple):
    """An S3 server that stores tiers."""

    url: str
    keys: tuple[str, str]
    s3: Any

    @classmethod
    def of(cls, cluster: Cluster) -> "TierServer":
        return cls(cluster.endpoints[0], root_keys(cluster), cluster.s3())

    def new_bucket(self) -> str:
        name = f"tier-{next(numbers)}"
        self.s3.create_bucket(Bucket=name)
        return name

    def bodies(self, bucket: str) -> list[str]:
        """The keys of the remote objects that have the data of versions."""
        return [key for key in listed(self.s3, bucket) if key.endswith(".data")]


def tier_command(
    cluster: Cluster, keys: tuple[str, str], *arguments: object, check: bool = True
) -> subprocess.CompletedProcess[str]:
    env = os.environ | cluster.login | {"TIER_ACCESS_KEY": keys[0], "TIER_SECRET_KEY": keys[1]}
    return run(BIN / "adminctl", "--endpoint", cluster.endpoints[0], "tier", *arguments, env=env, check=check)


def add_tier(cluster: Cluster, server: TierServer, *options: object, name: str = "") -> tuple[str, str]:
    """Adds a tier in a new remote bucket. Returns the names of both."""
    bucket = server.new_bucket()
    name = name or bucket.upper()
    tier_command(cluster, server.keys, "add", name, f"{server.url}/{bucket}", *options)
    return name, bucket


def tier_view(cluster: Cluster, name: str) -> Any:
    return next((tier for tier in cluster.ask("tier", "list") if tier["settings"]["name"] == name), None)


def transitions(tier: str) -> dict[str, Any]:
    """The lifecycle configuration by which all versions are due for a tier at once."""
    rule = {
        "ID": "move",
        "Status": "Enabled",
        "Filter": {"Prefix": ""},
        "Transitions": [{"Days": 0, "StorageClass": tier}],
        "NoncurrentVersionTransitions": [{"NoncurrentDays": 0, "StorageClass": tier}],
    }
    return {"Rules": [rule]}


def set_transitions(s3: Any, bucket: str, tier: str) -> None:
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration=transitions(tier))


def run_lifecycle(cluster: Cluster, bucket: str) -> Any:
    """Runs a lifecycle job to its end, after any that is running, and returns it."""

    def start() -> Any:
        done = cluster.adminctl("--json", "jobs", "lifecycle", bucket, "--now", check=False)
        assert done.returncode == 0 or "is working on" in done.stderr, done.stderr
        return json.loads(done.stdout).get("id")

    def ended() -> Any:
        job = cluster.ask("jobs", "show", started)
        return job["state"] not in ("waiting", "running") and job

    started = until("a lifecycle job should start", start)
    return until("the lifecycle job should end", ended)


def storage_classes(s3: Any, bucket: str) -> list[tuple[str, str]]:
    """The key and storage class of each version, as they are listed."""
    return [(it["Key"], it["StorageClass"]) for it in s3.list_object_versions(Bucket=bucket)["Versions"]]


def move_all(cluster: Cluster, bucket: str, tier: str) -> None:
    set_transitions(cluster.s3(), bucket, tier)
    job = run_lifecycle(cluster, bucket)
    assert job["state"] == "done" and not job["progress"]["findings"], job
