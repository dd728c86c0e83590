"""Uploads that take their time."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit


@contextlib.contextmanager
def slow_uploads(s3: Any, count: int, size: int, first_bytes: int, step: int = 1) -> Iterator[list[socket.socket]]:
    """Uploads to the bucket `bkt` that send `first_bytes`, and then `step` bytes five times a second."""
    unsent: dict[socket.socket, int] = {}
    done = threading.Event()

    def send() -> None:
        for connection, left in unsent.items():
            with contextlib.suppress(OSError):
                unsent[connection] -= connection.send(bytes(max(left, step)))

    def trickle() -> None:
        while not done.wait(0.2):
            send()

    with contextlib.ExitStack() as stack:
        for n in range(count):
            url = urlsplit(s3.generate_presigned_url("put_object", {"Bucket": "bkt", "Key": f"slow/{n}"}))
            connection = stack.enter_context(socket.create_connection((url.hostname, url.port)))
            head = f"PUT {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\nContent-Length: {size}\r\n\r\n"
            connection.sendall(head.encode())
            connection.setblocking(False)
            unsent[connection] = first_bytes
        send()
        thread = threading.Thread(target=trickle)
        thread.start()
        stack.callback(thread.join)
        stack.callback(done.set)
        yield list(unsent)
