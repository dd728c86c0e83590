"""A TCP relay on loopback, which counts its connections and can silence one of them."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit


class TcpRelay:
    """The first connection that has carried `silent_after` bytes delivers no more until `resume` is set."""

    def __init__(self, url: str, silent_after: float) -> None:
        self.target = ("127.0.0.1", urlsplit(url).port or 80)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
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
                for source, target in ((near, far), (far, near)):
                    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self.pump, args=(source, target), daemon=True).start()

    def pump(self, source: socket.socket, target: socket.socket) -> None:
        carried = 0
        with suppress(OSError):
            while chunk := source.recv(1 << 18):
                carried += len(chunk)
                if carried > self.silent_after and self.silenced.acquire(blocking=False):
                    self.resume.wait()
                target.sendall(chunk)
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)


@contextmanager
def relay_to(url: str, silent_after: float = float("inf")) -> Iterator[TcpRelay]:
    relay = TcpRelay(url, silent_after)
    threading.Thread(target=relay.accept, daemon=True).start()
    try:
        yield relay
    finally:
        for open_socket in [relay.listener, *relay.sockets]:
            with open_socket, suppress(OSError):
                open_socket.shutdown(socket.SHUT_RDWR)
        relay.resume.set()
