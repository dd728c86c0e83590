"""A proxy in front of a replication destination, which records requests and can hold, change or lose them."""

import http.client
import threading
import urllib.parse
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@dataclass
class Request:
    method: str
    key: str
    query: dict[str, str]
    headers: dict[str, str]
    body: bytes
    # A status and an error code to respond with instead of forwarding it.
    refusal: tuple[int, str] | None = None
    loses_response: bool = False
    # Gets the response's headers, which it may change, and returns the body to send.
    rewrite: Callable[[dict[str, str], bytes], bytes] | None = None


class DestinationProxy(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self, upstream_url: str) -> None:
        super().__init__(("127.0.0.1", 0), ForwardingHandler)
        self.upstream = upstream_url.removeprefix("http://")
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests: list[Request] = []
        # Runs before a request is forwarded, and may block.
        self.intercept: Callable[[Request], None] = lambda _: None

    def requests_for(self, key: str) -> list[Request]:
        return [request for request in self.requests if request.key == key]


class ForwardingHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: DestinationProxy

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def forward(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        key = urllib.parse.unquote(url.path[1:].partition("/")[2])
        length = int(self.headers.get("content-length", 0))
        request = Request(self.command, key, query, dict(self.headers), self.rfile.read(length))
        self.server.requests.append(request)
        if len(request.body) < length:
            raise ConnectionResetError
        self.server.intercept(request)
        if request.refusal:
            body = f"<Error><Code>{request.refusal[1]}</Code></Error>".encode()
            self.respond(request.refusal[0], {}, request.rewrite({}, body) if request.rewrite else body)
            return
        upstream = http.client.HTTPConnection(self.server.upstream, timeout=120)
        upstream.request(self.command, self.path, request.body, request.headers)
        response = upstream.getresponse()
        body = response.read()
        upstream.close()
        if request.loses_response:
            raise ConnectionResetError
        headers = {name.lower(): value for name, value in response.getheaders()}
        self.respond(response.status, headers, request.rewrite(headers, body) if request.rewrite else body)

    def respond(self, status: int, headers: dict[str, str], body: bytes) -> None:
        headers.pop("transfer-encoding", None)
        if self.command != "HEAD":
            headers["content-length"] = str(len(body))
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


@contextmanager
def proxy_to(url: str) -> Iterator[DestinationProxy]:
    with DestinationProxy(url) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()


def lose_first_responses(proxy: DestinationProxy) -> None:
    """Each write takes effect, but its sender learns that only if it repeats the request."""
    seen = set()

    def intercept(request: Request) -> None:
        name = (request.method, request.key, str(request.query))
        request.loses_response = request.method in ("PUT", "DELETE") and name not in seen
        seen.add(name)

    proxy.intercept = intercept
