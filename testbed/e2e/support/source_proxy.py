"""A proxy that makes MinIO behave like a different or a faulty source of an import."""

import http.client
import threading
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@dataclass
class Exchange:
    """A request, and the response that a test may change."""

    method: str
    path: str
    query: dict[str, str]
    is_conditional: bool
    status: int
    headers: dict[str, str]
    body: bytes

    def refuse(self, status: int, code: str) -> None:
        self.status = status
        self.headers = {}
        self.body = f"<Error><Code>{code}</Code></Error>".encode() if code else b"<html>error</html>"


class SourceProxy(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, upstream: str) -> None:
        super().__init__(("127.0.0.1", 0), ProxyHandler)
        self.upstream = upstream
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.hides_minio = False
        self.change: Callable[[Exchange], None] | None = None
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()


class ProxyHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: SourceProxy

    def do_GET(self) -> None:
        upstream = http.client.HTTPConnection(self.server.upstream, timeout=120)
        upstream.request(self.command, self.path, headers=dict(self.headers))
        response = upstream.getresponse()
        url = urllib.parse.urlsplit(self.path)
        query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        headers = {name.lower(): value for name, value in response.getheaders() if name != "Transfer-Encoding"}
        exchange = Exchange(
            self.command, url.path, query, "If-Match" in self.headers, response.status, headers, response.read()
        )
        upstream.close()
        if self.server.hides_minio and url.path == "/":
            exchange.headers["server"] = "unknown"
            exchange.body = exchange.body.replace(b"<ID>0", b"<ID>1")
        if self.server.change:
            self.server.change(exchange)
        if self.command == "GET":
            exchange.headers["content-length"] = str(len(exchange.body))
        self.send_response_only(exchange.status)
        for name, value in exchange.headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(exchange.body)

    def do_HEAD(self) -> None:
        self.do_GET()
