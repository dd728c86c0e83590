"""A TCP relay, which counts its connections, and can silence one of them or edit the responses."""

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit


class TcpRelay:
    """The first connection that has carried `silent_after` bytes delivers no more until `resume` is set."""

    def __init__(self, url: str, silent_after: float, edit: Callable[[bytes], bytes], host: str) -> None:
        self.target = (urlsplit(url).hostname, urlsplit(url).port or 80)
        self.listener = socket.create_server((host, 0))
        self.address = f"{host}:{self.listener.getsockname()[1]}"
        self.url = f"http://{self.address}"
        self.edit = edit
        self.silent_after = silent_after
        self.silenced = threading.Lock()
        self.resume = threading.Event()
        self.sockets: list[socket.socket] = []
        self.connections = 0

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                near = self.listener.accept()[0]
                far = socket.create_connection(self.target)
                self.connections += 1
                self.sockets += [near, far]
                for source, target, edit in ((near, far, bytes), (far, near, self.edit)):
                    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self.pump, args=(source, target, edit), daemon=True).start()

    def pump(self, source: socket.socket, target: socket.socket, edit: Callable[[bytes], bytes]) -> None:
        carried = 0
        with suppress(OSError):
            while chunk := source.recv(1 << 18):
                carried += len(chunk)
                if carried > self.silent_after and self.silenced.acquire(blocking=False):
                    self.resume.wait()
                target.sendall(edit(chunk))
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)


@contextmanager
def relay_to(
    url: str, silent_after: float = float("inf"), edit: Callable[[bytes], bytes] = bytes, host: str = "127.0.0.1"
) -> Iterator[TcpRelay]:
    """The relay listens on `host`. Responses pass through `edit` piece by piece."""
    relay = TcpRelay(url, silent_after, edit, host)
    threading.Thread(target=relay.accept, daemon=True).start()
    try:
        yield relay
    finally:
        for open_socket in [relay.listener, *relay.sockets]:
            with open_socket, suppress(OSError):
                open_socket.shutdown(socket.SHUT_RDWR)
        relay.resume.set()
