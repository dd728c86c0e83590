"""A forward proxy and a scripted HTTP server, both on loopback."""

import base64
import contextlib
import select
import socket
import ssl
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

PASSWORD = "password-of-the-proxy"


class RecordingHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: "ScriptedServer"

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.seen.append(self.path)
        self.serve(body)

    do_POST = do_HEAD = do_CONNECT = do_GET

    def serve(self, body: bytes) -> None:
        status, headers = self.server.by_path.get(self.path, self.server.response)
        self.respond(status, {name: value.format(path=self.path) for name, value in headers.items()})

    def respond(self, status: int, headers: dict[str, str], body: bytes = b"") -> None:
        self.server.statuses.add(status)
        self.send_response_only(status)
        for name, value in ({"content-length": str(len(body))} | headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class ProxyHandler(RecordingHandler):
    server: "ForwardProxy"

    def serve(self, body: bytes) -> None:
        if self.headers["Proxy-Authorization"] != "Basic " + base64.b64encode(f"me:{PASSWORD}".encode()).decode():
            self.respond(407, {})
        elif self.command == "CONNECT":
            self.tunnel()
        else:
            url = urlsplit(self.path)
            with contextlib.closing(HTTPConnection("127.0.0.1", url.port)) as link:
                path = self.path.partition(url.netloc)[2]
                link.request(self.command, path, body, dict(self.headers) | self.server.added_headers)
                response = link.getresponse()
                headers = {name.lower(): value for name, value in response.getheaders()}
                headers.pop("transfer-encoding", None)
                self.respond(response.status, headers, response.read())

    def tunnel(self) -> None:
        self.close_connection = True
        near = self.connection
        port = int(self.path.rpartition(":")[2])
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as far:
            self.respond(200, {})
            while data := (ready := select.select([near, far], [], [])[0][0]).recv(1 << 16):
                (far if ready is near else near).sendall(data)


class ScriptedServer(ThreadingHTTPServer):
    """Sends `response`, a status and headers in which `{path}` is the request's. `seen` has the paths."""

    request_queue_size = 128
    handler = RecordingHandler

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), self.handler)
        self.seen: list[str] = []
        self.statuses: set[int] = set()
        self.response: tuple[int, dict[str, str]] = (200, {})
        self.by_path: dict[str, tuple[int, dict[str, str]]] = {}
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class ForwardProxy(ScriptedServer):
    """Requires a password, and takes every host name for 127.0.0.1."""

    handler = ProxyHandler

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(tls)
        self.added_headers: dict[str, str] = {}
        url = self.url.replace("://", f"://me:{PASSWORD}@")
        self.variables = {"HTTP_PROXY": url, "HTTPS_PROXY": url, "NO_PROXY": "", "no_proxy": ""}
