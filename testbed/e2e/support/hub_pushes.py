"""Counts what a push to the hub costs: the bytes that its client sends, and the bytes that the bucket holds."""

import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from botocore.exceptions import ClientError
from harness import TIMEOUT

from support.model_hub import HubClient

MIB = 1 << 20


class MeteredLink:
    """Forwards connections to a node. It stops forwarding requests when `sent` reaches `limit`."""

    def __init__(self, hub: HubClient) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.node = ("127.0.0.1", urlsplit(hub.node).port)
        self.hub = HubClient(f"http://127.0.0.1:{self.listener.getsockname()[1]}", hub.token)
        self.sent = 0
        self.limit = float("inf")
        self.is_full = threading.Event()
        self.lock = threading.Lock()
        self.before_sending: Callable[[bytes], None] = lambda _: None

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with client, socket.create_connection(self.node) as node:
            responses = threading.Thread(target=self.copy, args=(node, client, False), daemon=True)
            responses.start()
            self.copy(client, node, True)
            responses.join()

    def copy(self, source: socket.socket, target: socket.socket, is_request: bool) -> None:
        is_cut = False
        with suppress(OSError):
            while data := source.recv(MIB // 4):
                if is_request:
                    self.before_sending(data)
                with self.lock:
                    is_cut |= is_request and self.sent >= self.limit
                    self.sent += len(data) * (is_request and not is_cut)
                if is_cut:
                    self.is_full.set()
                else:
                    target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)

    def upload(self, home: Path, *args: object) -> int:
        """Runs `hf upload`, and returns the bytes that it has sent."""
        before = self.sent
        self.hub.hf(home, "upload", *args)
        return self.sent - before

    def interrupt_upload(self, home: Path, after_bytes: int, *args: object) -> None:
        """Runs `hf upload`, and presses Ctrl-C once the node has got this many bytes."""
        self.is_full.clear()
        self.limit = self.sent + after_bytes
        command = [str(Path(sys.executable).with_name("hf")), "upload", *map(str, args)]
        env = self.hub.environment(home) | {"HF_HUB_DISABLE_UPDATE_CHECK": "1"}
        with subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as client:
            try:
                assert self.is_full.wait(4 * TIMEOUT), "the client has sent too little"
                client.send_signal(signal.SIGINT)
                with suppress(subprocess.TimeoutExpired):
                    client.wait(2)
            finally:
                client.kill()
        self.limit = float("inf")


@contextmanager
def metered_link(hub: HubClient) -> Iterator[MeteredLink]:
    link = MeteredLink(hub)
    threading.Thread(target=link.accept, daemon=True).start()
    with link.listener:
        yield link
        link.listener.shutdown(socket.SHUT_RDWR)


def make_weights(size: int) -> bytes:
    """Numbers in bfloat16, with few different exponents as in a trained model."""
    exponents = bytes((0x39 + it % 7 // 2) | (it & 0x80) for it in range(256))
    weights = bytearray(os.urandom(size))
    weights[1::2] = weights[1::2].translate(exponents)
    return bytes(weights)


def open_uploads(s3: Any, name: str) -> list[dict[str, Any]]:
    return list(s3.list_multipart_uploads(Bucket="hub", Prefix=f"models/{name}/").get("Uploads", []))


def part_sizes(s3: Any, upload: dict[str, Any]) -> dict[int, int]:
    """The result is empty if the upload has ended."""
    with suppress(ClientError):
        parts = s3.list_parts(Bucket="hub", Key=upload["Key"], UploadId=upload["UploadId"]).get("Parts", [])
        return {part["PartNumber"]: part["Size"] for part in parts}
    return {}


def object_sizes(s3: Any, name: str) -> dict[str, int]:
    listing = s3.list_objects_v2(Bucket="hub", Prefix=f"models/{name}/")
    return {it["Key"]: it["Size"] for it in listing.get("Contents", [])}


def held_bytes(s3: Any, name: str) -> int:
    """A repository's objects and open uploads. Data moves from pieces to copies to objects, so reading them in the
    opposite order counts nothing that was already freed."""
    stored = sum(object_sizes(s3, name).values())
    uploads = sorted(open_uploads(s3, name), key=lambda it: "/.uploads/" in it["Key"])
    return stored + sum(sum(part_sizes(s3, upload).values()) for upload in uploads)


@contextmanager
def watching_space(s3: Any, name: str) -> Iterator[list[int]]:
    """Yields a list that gets samples of `held_bytes`."""
    samples = [0]
    has_ended = threading.Event()

    def watch() -> None:
        while not has_ended.wait(0.05):
            samples.append(held_bytes(s3, name))

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield samples
    finally:
        has_ended.set()
        watcher.join()
