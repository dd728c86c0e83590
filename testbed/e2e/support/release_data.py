"""The data sets that earlier releases have written, and their comparison with what a cluster serves.

A set is an archive of drives and a record, `release_data/VERSION/NAME.tar.xz` and `NAME.json`. The record has:

- `nodes`: the drive directories of each node. `ports`, if present, are the ports that the nodes must have.
- `env`: further settings, in which `{directory}` stands for the unpacked archive.
- `buckets`: a description of every current object.
- `calls`: S3 calls with their credentials and responses, for settings, versions and permissions.
- `uploads`: unfinished multipart uploads, whose parts come from `pattern`.
- `hub`: the SHA-256 hashes of the hub's files, by path."""

import hashlib
import json
import random
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any

import botocore
from botocore.exceptions import BotoCoreError, ClientError
from harness import BIN, Cluster, Daemon, client, free_port, run, wait_ready

from support.model_hub import hub_client

DIRECTORY = Path(__file__).parents[1] / "release_data"
ROOT_KEYS = ("corpus-user", "corpus-secret")
SECRETS = {
    "HOLDFAST_ROOT_USER": ROOT_KEYS[0],
    "HOLDFAST_ROOT_PASSWORD": ROOT_KEYS[1],
    "HOLDFAST_CLUSTER_SECRET": "corpus-cluster-secret-0123456789",
}
CONTENT_HEADERS = ("ContentDisposition", "ContentEncoding", "ContentLanguage", "ContentType")
HEADERS = ("CacheControl", *CONTENT_HEADERS, "ServerSideEncryption", "TagCount", "VersionId")

Record = dict[str, Any]


def names() -> list[str]:
    """Each set as VERSION/NAME."""
    return sorted(f"{path.parent.name}/{path.stem}" for path in DIRECTORY.glob("*/*.json"))


def unpack(name: str, directory: Path) -> Record:
    run("tar", "--extract", "--no-same-owner", "--file", DIRECTORY / f"{name}.tar.xz", "--directory", directory)
    return dict(json.loads((DIRECTORY / f"{name}.json").read_text()))


def pack(directory: Path, members: list[str], archive: Path) -> None:
    """Most of a drive is preallocated space, which the archive stores as holes."""
    files = [path for member in members for path in (directory / member).rglob("*") if path.is_file()]
    for file in files:
        if file.stat().st_size > 1 << 16:
            run("fallocate", "--dig-holes", file)
    anonymous = ["--owner=0", "--group=0", "--numeric-owner", "--sort=name"]
    options = ["--sparse", "--use-compress-program=xz --lzma2=preset=6,dict=128MiB", *anonymous]
    run("tar", "--create", *options, "--file", archive, "--directory", directory, *members, timeout=900)


def pattern(seed: str, size: int) -> bytes:
    """Bytes that compress well, and in which a shifted block is noticed."""
    return (random.Random(seed).randbytes(1009) * (size // 1009 + 1))[:size]


class DataCluster(Cluster):
    """Nodes on the drives of a set. `testbed` does not know them, so `fault` and `bench` do not work."""

    def __init__(self, directory: Path, record: Record) -> None:
        self.dir = directory
        self.ports = record.get("ports") or [free_port()]
        self.daemons: dict[int, Daemon] = {}
        env = {name: value.format(directory=directory) for name, value in record["env"].items()}
        self.facts = {
            "endpoints": [f"http://127.0.0.1:{port}" for port in self.ports],
            "access_key": ROOT_KEYS[0],
            "secret_key": ROOT_KEYS[1],
            "ca": None,
            "env": SECRETS | {"HOLDFAST_MEMORY": "1GiB"} | env,
            "nodes": [
                {"dir": directory / f"node{number}", "drives": [directory / it for it in drives], "pid": None}
                for number, drives in enumerate(record["nodes"], 1)
            ],
        }

    def launch(self, number: int, holdfastd: Path) -> None:
        nodes = self.facts["nodes"]
        prefixes = self.endpoints if len(nodes) > 1 else [""]
        volumes = [f"{url}{drive}" for url, node in zip(prefixes, nodes, strict=True) for drive in node["drives"]]
        flags = ["--allow-root-disk", "--console-address=off", f"--address=127.0.0.1:{self.ports[number - 1]}"]
        node = nodes[number - 1]
        node["dir"].mkdir(exist_ok=True)
        self.daemons[number] = Daemon(node["dir"], "server", *flags, *volumes, env=self.facts["env"], binary=holdfastd)
        node["pid"] = self.daemons[number].process.pid

    def wait_ready(self) -> None:
        for number, daemon in self.daemons.items():
            wait_ready(daemon, self.ports[number - 1])

    def down(self) -> None:
        for daemon in self.daemons.values():
            daemon.stop(signal.SIGKILL)


@contextmanager
def serving(directory: Path, record: Record, holdfastd: Path = BIN / "holdfastd") -> Iterator[DataCluster]:
    """The nodes are killed at the end. A set with `ports` needs `own_network`."""
    cluster = DataCluster(directory, record)
    try:
        for number in range(1, len(record["nodes"]) + 1):
            cluster.launch(number, holdfastd)
        cluster.wait_ready()
        yield cluster
    finally:
        cluster.down()


def to_json(value: Any) -> Any:
    """A response as a record has it: with times to the second, and a body as its hash."""
    if isinstance(value, dict):
        return {name: to_json(item) for name, item in value.items() if name != "ResponseMetadata"}
    if isinstance(value, list):
        return [to_json(item) for item in value]
    if isinstance(value, datetime):
        return str(value.replace(microsecond=0))
    return hashlib.sha256(value.read()).hexdigest() if hasattr(value, "read") else value


class S3Reader:
    """Reads from one node what a record describes. A failed request gives its error instead."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.root = client(url, *ROOT_KEYS)
        self.clients = {ROOT_KEYS: self.root, ("", ""): client(url, "", "", signature_version=botocore.UNSIGNED)}

    def call(self, keys: list[str] | None, operation: str, arguments: dict[str, Any]) -> Any:
        """Without `keys`, the request is anonymous."""
        pair = (keys[0], keys[1]) if keys else ("", "")
        if pair not in self.clients:
            self.clients[pair] = client(self.url, *pair)
        try:
            return to_json(getattr(self.clients[pair], operation)(**arguments))
        except ClientError as error:
            return {"error": error.response["Error"]["Code"]}

    def describe(self, bucket: str, key: str) -> dict[str, Any]:
        try:
            found = self.root.get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED")
            body = found["Body"].read()
        except (BotoCoreError, ClientError) as error:
            return {"error": str(error)}
        return {
            "size": len(body),
            "sha256": hashlib.sha256(body).hexdigest(),
            "etag": found["ETag"],
            "modified": found["LastModified"].isoformat(),
            "metadata": found["Metadata"],
            "headers": {name: found[name] for name in HEADERS if name in found},
            "checksums": {name: value for name, value in found.items() if name.startswith("Checksum")},
        }

    def buckets(self) -> dict[str, dict[str, Any]]:
        def objects(bucket: str) -> dict[str, Any]:
            pages = self.root.get_paginator("list_objects_v2").paginate(Bucket=bucket)
            return {it["Key"]: self.describe(bucket, it["Key"]) for page in pages for it in page.get("Contents", [])}

        return {bucket["Name"]: objects(bucket["Name"]) for bucket in self.root.list_buckets()["Buckets"]}


def differences(place: str, found: Any, recorded: Any) -> list[str]:
    """Fields that the record lacks are no difference, because a later release may add some."""
    if isinstance(recorded, dict) and isinstance(found, dict) and ("error" in found) == ("error" in recorded):
        return [it for name in recorded for it in differences(f"{place}/{name}", found.get(name), recorded[name])]
    if isinstance(recorded, list) and isinstance(found, list) and len(found) == len(recorded):
        return [it for n, item in enumerate(recorded) for it in differences(f"{place}/{n}", found[n], item)]
    return [] if found == recorded else [f"{place} is {found!r:.200}, and was {recorded!r:.200}"]


def compare(cluster: Cluster, record: Record, node: int = 1, unrecorded: str = "hub") -> list[str]:
    """Returns the differences, and changes nothing. The bucket `unrecorded` may exist too."""
    reader = S3Reader(cluster.endpoints[node - 1])
    buckets = reader.buckets()
    found = differences("buckets", buckets, record["buckets"])
    found += [f"buckets/{bucket} did not exist" for bucket in buckets.keys() - {unrecorded, *record["buckets"]}]
    for bucket, objects in record["buckets"].items():
        found += [f"buckets/{bucket}/{key} did not exist" for key in buckets.get(bucket, {}).keys() - objects.keys()]
    for call in record["calls"]:
        response = reader.call(call["keys"], call["call"], call["args"])
        found += differences(f"{call['call']} {call['args']} with {call['keys']}", response, call["answer"])
    if record["hub"]:
        hub = hub_client(cluster, node=node)
        hashes = {path: hashlib.sha256(hub.get(path).body).hexdigest() for path in record["hub"]}
        found += differences("hub", hashes, record["hub"])
    return found


def complete_uploads(s3: Any, record: Record) -> None:
    """Checks that the unfinished uploads have their parts, and give the right objects."""
    for upload in record["uploads"]:
        address = {"Bucket": upload["bucket"], "Key": upload["key"]}
        listed = s3.list_parts(**address, UploadId=upload["id"])["Parts"]
        expected = [(part["number"], part["etag"], part["size"]) for part in upload["parts"]]
        assert [(part["PartNumber"], part["ETag"], part["Size"]) for part in listed] == expected
        parts = [{"PartNumber": number, "ETag": etag} for number, etag, _ in expected]
        s3.complete_multipart_upload(**address, UploadId=upload["id"], MultipartUpload={"Parts": parts})
        body = b"".join(pattern(part["seed"], part["size"]) for part in upload["parts"])
        assert s3.get_object(**address)["Body"].read() == body
