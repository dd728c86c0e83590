"""A primary and its standby, with a link that tests can cut."""

import contextlib
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from botocore.exceptions import ClientError
from harness import Cluster, client, until

from support.replication import root_keys, two_clusters, versions, with_keys


def port_of(cluster: Cluster) -> int:
    return int(cluster.endpoints[0].rsplit(":", 1)[1])


class Relay:
    """Forwards TCP to a cluster, and closes each connection that carries the bytes in `blocked`.
    It changes those in `garbled` to upper case, so that a request with them in its path is refused."""

    def __init__(self, cluster: Cluster) -> None:
        self.blocked: bytes | None = None
        self.garbled = b""
        self.port = port_of(cluster)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with self.listener, contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=self.listener.accept()[:1], daemon=True).start()

    def serve(self, near: socket.socket) -> None:
        with near, contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port)) as far:
            replies = threading.Thread(target=self.copy, args=(far, near), daemon=True)
            replies.start()
            self.copy(near, far)
            replies.join()

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if (blocked := self.blocked) is not None and blocked in data:
                    break
                sink.sendall(data.replace(garbled := self.garbled, garbled.upper()))
        for end in (source, sink):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class Sites:
    def __init__(self, a: Cluster, b: Cluster) -> None:
        self.a = a
        self.b = b
        self.relays = [Relay(a), Relay(b)]

    def add(self) -> None:
        with_keys(self.a, root_keys(self.b), "site", "add", self.relays[1].url, "--primary-url", self.relays[0].url)
        wait_caught_up(self.a)

    @contextlib.contextmanager
    def partition(self, blocked: bytes = b"") -> Iterator[None]:
        for relay in self.relays:
            relay.blocked = blocked
        try:
            yield
        finally:
            for relay in self.relays:
                relay.blocked = None


@contextlib.contextmanager
def two_sites(nodes: int = 1) -> Iterator[Sites]:
    with two_clusters(nodes) as clusters:
        sites = Sites(*clusters)
        yield sites
        for relay in sites.relays:
            relay.listener.shutdown(socket.SHUT_RDWR)


def status(cluster: Cluster) -> Any:
    return cluster.ask("site", "status")


def wait_for(cluster: Cluster, what: str, holds: Callable[[dict[str, Any]], object]) -> None:
    def check() -> object:
        time.sleep(0.3)
        return holds(status(cluster))

    until(what, check, details=lambda: (status(cluster), cluster.ask("replicate", "status")))


def wait_caught_up(cluster: Cluster) -> None:
    now_micros = time.time() * 1e6
    wait_for(cluster, "the recovery point should pass", lambda it: (it["recovery_point_micros"] or 0) > now_micros)


def wait_role(cluster: Cluster, role: str) -> None:
    wait_for(cluster, f"the role should be {role}", lambda it: it["role"] == role and not it.get("is_comparing"))


def keys_in(cluster: Cluster, bucket: str) -> set[str]:
    return {key for key, *_ in versions(cluster.s3(), bucket)}


def bucket_names(cluster: Cluster) -> set[str]:
    return {bucket["Name"] for bucket in cluster.s3().list_buckets()["Buckets"]}


def add_user(cluster: Cluster, name: str) -> tuple[str, str]:
    return name, cluster.ask("user", "add", name, "--policy", "readwrite")["secret_key"]


def can_sign_in(cluster: Cluster, keys: tuple[str, str]) -> bool:
    try:
        return bool(client(cluster.endpoints[0], *keys).list_buckets())
    except ClientError as error:
        if error.response["Error"]["Code"] != "InvalidAccessKeyId":
            raise
        return False


def refusal(result: subprocess.CompletedProcess[str]) -> str:
    assert result.returncode == 1, result.stdout
    return result.stderr
