"""Objects of a cluster: written in number or all the time, looked for on every node, and at what width they are
kept."""

import concurrent.futures
import hashlib
import os
import threading
import time
from collections.abc import Iterable, Sequence
from typing import Any

from harness import TIMEOUT, Cluster, until

Bodies = dict[str, bytes]


def digest(body: bytes) -> str:
    return hashlib.sha256(body).hexdigest()


def listed(s3: Any, bucket: str, **kwargs: Any) -> list[str]:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, **kwargs)
    return [o["Key"] for page in pages for o in page.get("Contents", [])]


def put_in_parts(s3: Any, bucket: str, key: str, pieces: Iterable[bytes]) -> None:
    upload, parts = s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"], []
    for number, piece in enumerate(pieces, 1):
        part = s3.upload_part(Bucket=bucket, Key=key, UploadId=upload, PartNumber=number, Body=piece)
        parts.append({"PartNumber": number, "ETag": part["ETag"]})
    s3.complete_multipart_upload(Bucket=bucket, Key=key, UploadId=upload, MultipartUpload={"Parts": parts})


def fill(cluster: Cluster, bucket: str, prefix: str, count: int, node: int = 1) -> Bodies:
    """Objects that ride in the log and in volumes, in turn."""
    s3 = cluster.s3(node)
    bodies = {f"{prefix}/{n:03}": os.urandom((9 << 10, 300 << 10, 1 << 20)[n % 3] + n) for n in range(count)}
    for key, body in bodies.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    return bodies


def assert_served_everywhere(cluster: Cluster, bucket: str, bodies: Bodies) -> None:
    """Every node lists what is there, and nothing else, and serves it; hundreds of objects take turns at the nodes."""
    clients = [cluster.s3(node) for node in (1, 2, 3, 4)]

    def is_wrong(read: tuple[int, str]) -> bool:
        node, key = read
        return clients[node].get_object(Bucket=bucket, Key=key)["Body"].read() != bodies[key]

    for node, s3 in enumerate(clients, 1):
        assert listed(s3, bucket) == sorted(bodies, key=str.encode), node
    reads = [(node, key) for at, key in enumerate(bodies) for node in range(4) if len(bodies) < 100 or at % 4 == node]
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        wrong = [(node + 1, key) for (node, key), bad in zip(reads, pool.map(is_wrong, reads), strict=True) if bad]
    assert not wrong, wrong[:5]


def full_width(cluster: Cluster, bucket: str, key: str) -> bool:
    """Every drive has its shard, of each part when there are several."""
    shards = cluster.ask("object", "locate", bucket, key)["shards"]
    parts = max(1, len({shard.get("part") for shard in shards}))
    return len(shards) == 16 * parts and all(shard["state"] == "present" for shard in shards)


def wait_full_width(cluster: Cluster, bucket: str, keys: Iterable[str], seconds: float = TIMEOUT) -> None:
    left = list(keys)

    def all_wide() -> bool:
        left[:] = [key for key in left if not full_width(cluster, bucket, key)]
        return not left

    until("objects should be at full width", all_wide, seconds, details=lambda: left)


class Writers:
    """Four clients that write all the time, through `nodes` in turn, while the `with` lasts. What was acknowledged is
    remembered, by key, as its digest; every error, too."""

    def __init__(self, cluster: Cluster, bucket: str, nodes: Sequence[int], attempts: int = 1) -> None:
        self.cluster, self.bucket, self.nodes, self.attempts = cluster, bucket, nodes, attempts
        self.acknowledged: dict[str, str] = {}
        self.errors: list[str] = []
        self.rounds = 0

    def __enter__(self) -> "Writers":
        self.rounds, self.stopped = self.rounds + 1, threading.Event()
        self.threads = [threading.Thread(target=self.write, args=(worker,)) for worker in range(4)]
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def write(self, worker: int) -> None:
        s3, count = self.cluster.s3(self.nodes[worker % len(self.nodes)], attempts=self.attempts), 0
        while not self.stopped.is_set():
            key = f"{self.rounds:02}/{worker}/{count:05}"
            body = os.urandom(10 << 10 if count % 10 else 600 << 10)
            try:
                s3.put_object(Bucket=self.bucket, Key=key, Body=body)
                self.acknowledged[key] = digest(body)
            except Exception as error:
                self.errors.append(f"{key}: {error!r}"[:300])
                time.sleep(0.02)
            count += 1

    def wait_for_more(self, count: int) -> None:
        """Until so many more are acknowledged than now."""
        enough = len(self.acknowledged) + count
        until(
            f"{count} more writes should succeed", lambda: len(self.acknowledged) >= enough, details=lambda: self.errors
        )

    def assert_kept(self, node: int) -> None:
        """All that was acknowledged until now is listed and served by a node."""
        s3, kept = self.cluster.s3(node, attempts=self.attempts), self.acknowledged.copy()

        def lost(key: str) -> bool:
            return digest(s3.get_object(Bucket=self.bucket, Key=key)["Body"].read()) != kept[key]

        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            wrong = [key for key, bad in zip(kept, pool.map(lost, kept), strict=True) if bad]
        missing = kept.keys() - set(listed(s3, self.bucket))
        assert not wrong and not missing, (node, wrong[:5], sorted(missing)[:5])
