"""Caches that fill each other, and what makes one of them lie."""

import io
import itertools
import os
import signal
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from boto3.s3.transfer import TransferConfig
from harness import Cluster, Daemon, client, free_port, until

from support.hub_models import read_files
from support.model_paths import PathCache
from support.relay import relay_to

# Weights have this text in every block, so that a relay can find and change it without parsing HTTP.
MARKER = b"<the store's bytes>"
FORGED_MARKER = b"<some forged bytes>"
MARKER_DISTANCE = 32 << 10

# A cache asks another source only after it has waited for a peer for this long.
PATIENCE_SECONDS = 2
JOINS_MAX = 5
NUMBERS = itertools.count(1)


def weights(size: int) -> bytes:
    body = bytearray(os.urandom(size))
    for offset in range(0, size - len(MARKER), MARKER_DISTANCE):
        body[offset : offset + len(MARKER)] = MARKER
    return bytes(body)


def upload(s3: Any, prefix: str, files: dict[str, bytes]) -> str:
    """Uses multipart uploads, whose ETags would not show a cache that its relay has changed the bytes."""
    for path, body in files.items():
        s3.upload_fileobj(io.BytesIO(body), "models", f"{prefix}/{path}", Config=TransferConfig(multipart_threshold=1))
    return f"s3://models/{prefix}/"


def forge(piece: bytes) -> bytes:
    """A cache that reads the store through this keeps wrong blocks, and seals them correctly for its peers."""
    return piece.replace(MARKER, FORGED_MARKER)


class PeerCache(PathCache):
    """A cache on loopback that shares. `keys` are its own, and `login` has the caller's."""

    def __init__(
        self,
        start: Callable[..., Daemon],
        folder: Path,
        upstream: str,
        login: dict[str, str],
        keys: tuple[str, str],
        **env: str,
    ) -> None:
        self.name = env.get("HOLDFAST_CACHE_NAME", "peer")
        self.peer_port = free_port()
        self.peer_address = f"127.0.0.1:{self.peer_port}"
        settings = {
            "HOLDFAST_CACHE_PEER_ADDRESS": self.peer_address,
            "HOLDFAST_CACHE_ACCESS_KEY": keys[0],
            "HOLDFAST_CACHE_SECRET_KEY": keys[1],
        }
        super().__init__(start, folder, upstream, login, **settings | env)

    def wait_for_tracker(self) -> None:
        until(
            "the cache should find the tracker",
            lambda: self.metric("cache_peer_discovery_failed") == 0,
            details=self.daemon.output,
        )

    def wait_warmed(self) -> None:
        series = 'disk_cache_requests{state="ready"}'
        until("the request should be ready", lambda: self.metric(series), details=self.daemon.output)

    @property
    def received(self) -> float:
        return self.metric("cache_peer_received_bytes_total")

    @property
    def sent(self) -> float:
        return self.metric("cache_peer_sent_bytes_total")

    @property
    def from_store(self) -> float:
        return self.metric("cache_upstream_bytes_total")


class LoopbackFleet:
    """The caches of one test. Its relays end with `stack`."""

    def __init__(
        self, cluster: Cluster, keys: tuple[str, str], start: Callable[..., Daemon], folder: Path, stack: ExitStack
    ) -> None:
        self.cluster = cluster
        self.keys = keys
        self.start = start
        self.folder = folder
        self.stack = stack

    def add(self, upstream: str = "", keys: tuple[str, str] | None = None, warms: str = "", **env: str) -> PeerCache:
        """`warms` is requested before the cache starts, because a running one hears of it only after seconds."""
        name = env["HOLDFAST_CACHE_NAME"] = f"peer{next(NUMBERS)}"
        if warms:
            self.cluster.adminctl("cache", "warm", warms, "--no-wait", "--on", name)
        upstream = upstream or self.cluster.endpoints[0]
        cache = PeerCache(self.start, self.folder, upstream, self.cluster.login, keys or self.keys, **env)
        cache.wait_for_tracker()
        return cache

    def join(
        self, fill: Callable[[PeerCache], object], is_expected: Callable[[PeerCache], object], **options: Any
    ) -> PeerCache:
        """Fills a new cache. A busy machine can make it give up on a good peer, so a fill that was slow enough for
        that is repeated with another cache."""
        for _ in range(JOINS_MAX):
            begun = time.monotonic()
            fill(cache := self.add(**options))
            if is_expected(cache):
                return cache
            figures = f"{cache.received} bytes came from peers, and {cache.from_store} from the store"
            assert time.monotonic() - begun >= PATIENCE_SECONDS, figures
            cache.daemon.stop(signal.SIGKILL)
        raise AssertionError(figures)

    def edited_store(self, edit: Callable[[bytes], bytes]) -> str:
        """An upstream whose responses pass through `edit`."""
        return self.stack.enter_context(relay_to(self.cluster.endpoints[0], edit=edit)).url

    def wait_until_listed(self, cache: PeerCache) -> None:
        until("the cache should be listed", lambda: self.status(cache), details=cache.daemon.output)

    def status(self, cache: PeerCache) -> Any:
        """Its `peers` in `adminctl cache status`."""
        machines = self.cluster.ask("cache", "status")["gateways"]
        return next((it["peers"] for it in machines if it["name"] == f"{cache.name}:{cache.port}"), None)

    def status_text(self) -> str:
        return self.cluster.adminctl("cache", "status").stdout

    def passed_over(self, cache: PeerCache) -> dict[str, str]:
        """The reason for each address, once the status has caught up with the cache."""

        def current() -> Any:
            status = self.status(cache)
            return status and len(status["passed_over"]) == cache.metric("cache_peers_passed_over") and status

        return {it["address"]: it["reason"] for it in until("the status should be current", current)["passed_over"]}

    def check_directory(self, cache: PeerCache, target: str, files: dict[str, bytes]) -> None:
        assert_same(read_files(cache.path(target)), files)

    def check_cached(self, cache: PeerCache, target: str, files: dict[str, bytes]) -> None:
        """The proxy must serve the objects below an s3:// URL from its disk."""
        bucket, _, prefix = target.removeprefix("s3://").partition("/")
        s3 = client(cache.url, self.cluster.facts["access_key"], self.cluster.facts["secret_key"])
        before = cache.from_store
        assert_same({path: s3.get_object(Bucket=bucket, Key=prefix + path)["Body"].read() for path in files}, files)
        assert cache.from_store - before < 1 << 20


def assert_same(found: dict[str, bytes], files: dict[str, bytes]) -> None:
    """Names the files that differ. pytest would take minutes to compare their bytes."""
    assert [path for path in found.keys() | files.keys() if found.get(path) != files.get(path)] == []
