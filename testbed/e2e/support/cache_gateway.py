"""A gateway with a disk cache, and objects for it to read."""

import os
import socket
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

from harness import TIMEOUT, Cluster, Daemon, client, free_port, until, wait_ready

from support.metrics import samples


class Gateway:
    """A gateway with a disk cache, and by default without a cache in memory."""

    def __init__(
        self,
        nodes: Cluster,
        start: Callable[..., Daemon],
        directory: Path,
        size: str,
        port: int | None = None,
        **env: str,
    ) -> None:
        self.nodes = nodes
        self.directory = directory
        self.port = port = port or free_port()
        self.name = f"{env.get('HOLDFAST_CACHE_NAME', socket.gethostname())}:{port}"
        self.url = f"http://127.0.0.1:{port}"
        cache = {"HOLDFAST_CACHE_DIR": str(directory), "HOLDFAST_CACHE_SIZE": size, "HOLDFAST_READ_CACHE": "off"}
        # The tests must also pass on a machine whose disk is rather full.
        cache["HOLDFAST_CACHE_MIN_FREE"] = "5%"
        env = nodes.facts["env"] | {"HOLDFAST_METRICS": "public", "HOLDFAST_MEMORY": "1GiB"} | cache | env
        options = ["--address", f"127.0.0.1:{port}", "--nodes", *nodes.endpoints]
        self.daemon = start("gateway", *options, env=env)
        wait_ready(self.daemon, port)
        self.s3 = client(self.url, nodes.facts["access_key"], nodes.facts["secret_key"])

    def output(self) -> str:
        """The log since this gateway started. The gateways of a test share one file."""
        return self.daemon.output().rpartition("starting holdfastd")[2]

    def metric(self, name: str) -> float:
        with urllib.request.urlopen(f"{self.url}/_metrics", timeout=TIMEOUT) as response:
            found = samples(response.read().decode())
        values = [value for series, value in found.items() if series.startswith(f"holdfast_{name}")]
        assert values, name
        return sum(values)

    def healthy(self) -> Self:
        until("the cache should open", lambda: self.metric("disk_cache_healthy"), details=self.output)
        return self

    def get(self, key: str, **options: Any) -> bytes:
        return bytes(self.s3.get_object(Bucket="models", Key=key, **options)["Body"].read())

    def load(self, key: str, body: bytes, step: int = 3_000_001) -> float:
        """Reads unaligned ranges in parallel, as a loader does. Returns the bytes that came from the nodes."""
        before = self.metric("peer_received_bytes_total")
        ranges = [f"bytes={first}-{first + step - 1}" for first in range(0, len(body), step)]
        with ThreadPoolExecutor(4) as pool:
            assert b"".join(pool.map(lambda wanted: self.get(key, Range=wanted), ranges)) == body
        received = self.metric("peer_received_bytes_total") - before
        until("the writes should end", lambda: self.metric("disk_cache_queued_bytes") == 0)
        return received

    def files(self) -> list[Path]:
        return sorted(self.directory.glob("holdfast-cache/*/*.blocks"))

    def wait_for_problem(self, text: str) -> None:
        until(f"the log should say {text}", lambda: text in self.output(), details=self.output)
        assert self.metric("disk_cache_healthy") == 0


def put(nodes: Cluster, key: str, size: int, **options: Any) -> bytes:
    body = os.urandom(size)
    nodes.s3(1).put_object(Bucket="models", Key=key, Body=body, **options)
    return body


def put_parts(s3: Any, key: str, parts: list[bytes]) -> bytes:
    upload = {"Bucket": "models", "Key": key}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    done = [
        {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=part)["ETag"]}
        for number, part in enumerate(parts, 1)
    ]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": done})
    return b"".join(parts)
