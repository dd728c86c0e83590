"""Two clusters, and the steps that tests of replication share.

Tests ask for the fixture `pair`, which a module shares, or `own_pair` if they stop or reconfigure a cluster.
"""

import itertools
import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from harness import BIN, Cluster, run, shared, until

bucket_numbers = itertools.count(1)


class Pair(NamedTuple):
    source: Cluster
    destination: Cluster

    def new_bucket(self, **options: Any) -> str:
        """Creates a versioned bucket of the same name on both sides, without replication."""
        name = f"bucket-{next(bucket_numbers)}"
        for cluster in self:
            create_versioned(cluster.s3(), name, **options)
        return name

    def replicated_bucket(self, *arguments: object) -> str:
        """Creates such a bucket, and replicates it from the source to the destination."""
        name = self.new_bucket()
        replicate(self.source, self.destination, name, *arguments)
        return name


@contextmanager
def two_clusters(nodes: int = 1, drives: int = 1, **options: Any) -> Iterator[Pair]:
    with shared(nodes, drives, **options) as source, shared(nodes, drives, **options) as destination:
        yield Pair(source, destination)


def create_versioned(s3: Any, bucket: str, **options: Any) -> None:
    s3.create_bucket(Bucket=bucket, **options)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def root_keys(cluster: Cluster) -> tuple[str, str]:
    return cluster.facts["access_key"], cluster.facts["secret_key"]


def with_keys(
    source: Cluster, keys: tuple[str, str], *arguments: object, check: bool = True, node: int = 1
) -> subprocess.CompletedProcess[str]:
    """Runs `adminctl` with the keys of a destination in its environment."""
    env = os.environ | source.login | {"DESTINATION_ACCESS_KEY": keys[0], "DESTINATION_SECRET_KEY": keys[1]}
    return run(BIN / "adminctl", "--endpoint", source.endpoints[node - 1], *arguments, env=env, check=check)


def add_destination(
    source: Cluster, bucket: str, url: str, keys: tuple[str, str], *arguments: object, command: str = "add"
) -> dict[str, Any]:
    """Runs `adminctl replicate add` or `mirror`, and returns the destination. `url` ends with the remote bucket."""
    done = with_keys(source, keys, "--json", "replicate", command, bucket, url, *arguments)
    return dict(json.loads(done.stdout))


def replicate(
    source: Cluster, destination: Cluster, bucket: str, *arguments: object, endpoint: str | None = None
) -> dict[str, Any]:
    """Replicates a bucket into the one of the same name, directly or through a proxy at `endpoint`."""
    keys = root_keys(destination)
    destination.adminctl("replicate", "allow", bucket, keys[0])
    return add_destination(source, bucket, f"{endpoint or destination.endpoints[0]}/{bucket}", keys, *arguments)


def status(source: Cluster, bucket: str) -> dict[str, Any]:
    """The state of a bucket's only destination."""
    [destination] = source.ask("replicate", "status", bucket)
    return dict(destination)


def wait_replicated(source: Cluster, *bucket: str) -> None:
    """Waits until the recovery points of a bucket's destinations, or of all, have passed the present."""
    now_micros = time.time() * 1e6

    def destinations() -> list[dict[str, Any]]:
        return list(source.ask("replicate", "status", *bucket))

    def has_passed() -> bool:
        return min(it["recovery_point_micros"] or 0 for it in destinations()) >= now_micros

    until("the recovery point should pass the last write", has_passed, details=destinations)


def versions(s3: Any, bucket: str) -> list[tuple[Any, ...]]:
    """The key, ID, time, ETag and size of every version and delete marker, and whether it is the latest."""
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket)
    entries = (entry for page in pages for entry in page.get("Versions", []) + page.get("DeleteMarkers", []))
    fields = ("Key", "VersionId", "LastModified", "ETag", "Size", "IsLatest")
    return sorted(tuple(entry.get(field) for field in fields) for entry in entries)


def wait_equal(one: Any, other: Any, bucket: str) -> None:
    """Waits until two S3 clients list the same versions."""

    def differences() -> set[tuple[Any, ...]]:
        return set(versions(one, bucket)) ^ set(versions(other, bucket))

    until("both sides should have the same versions", lambda: not differences(), details=differences)
