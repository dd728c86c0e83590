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

from botocore.awsrequest import AWSRequest
from harness import BIN, Cluster, run, shared, until

from support.destination_proxy import DestinationProxy, Request

MISSING = "missing at the destination"
EXTRA = "only at the destination"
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


def refuse(proxy: DestinationProxy, *keys: str) -> None:
    """Makes all requests for these keys fail, and no others."""

    def intercept(request: Request) -> None:
        if request.key in keys:
            request.refusal = (409, "Refused")

    proxy.intercept = intercept


def mirror(pair: Pair, bucket: str, url: str, *arguments: object, keys: tuple[str, str] | None = None) -> None:
    add_destination(pair.source, bucket, url, keys or root_keys(pair.destination), *arguments, command="mirror")


def read(cluster: Cluster, bucket: str, key: str) -> bytes:
    return bytes(cluster.s3().get_object(Bucket=bucket, Key=key)["Body"].read())


def purge(cluster: Cluster, bucket: str, key: str) -> None:
    """A forced delete is not sent to a bucket's destinations."""
    s3 = cluster.s3()

    def force(request: AWSRequest, **_: object) -> None:
        request.headers["x-minio-force-delete"] = "true"

    s3.meta.events.register("before-sign.s3.DeleteObject", force)
    s3.delete_object(Bucket=bucket, Key=key)
    s3.meta.events.unregister("before-sign.s3.DeleteObject", force)


def history(s3: Any, bucket: str) -> list[tuple[Any, ...]]:
    return [(key, version, size or 0, is_latest) for key, version, _, _, size, is_latest in versions(s3, bucket)]


def verify(source: Cluster, *arguments: object) -> dict[str, Any]:
    """The results of the verify job, and its findings by key."""
    done = source.adminctl("--json", "replicate", "verify", *arguments, check=False)
    job = json.loads(done.stdout)[-1]
    assert (job["kind"], job["state"]) == ("verify", "done"), job
    findings = [line.partition("/")[2].split(": ", 1) for line in job["progress"]["findings"]]
    assert done.returncode == bool(findings)
    return dict(job["progress"] | {"found": {name.partition(" (version")[0]: problem for name, problem in findings}})


def put(s3: Any, bucket: str, key: str, body: bytes = b"body", **options: Any) -> dict[str, str]:
    version = s3.put_object(Bucket=bucket, Key=key, Body=body, **options)["VersionId"]
    return {"Bucket": bucket, "Key": key, "VersionId": version}
