"""Requests to Holdfast's model hub, and an upstream hub on loopback that can misbehave."""

import hashlib
import http.client
import json
import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any, NamedTuple
from urllib.parse import parse_qs, unquote, urlsplit

from harness import Cluster, run

SETTINGS = {"HOLDFAST_HUB_BUCKET": "hub"}
COMMIT = "c0ffee00" * 5
PAGE_ENTRIES = 2


class Reply(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def error(self) -> tuple[int, str | None]:
        return self.status, self.headers["X-Error-Code"]


@dataclass
class HubClient:
    node: str
    token: str

    @property
    def endpoint(self) -> str:
        return f"{self.node}/_hub"

    def request(
        self, method: str, path: str, headers: dict[str, str] | None = None, body: str | bytes | None = None
    ) -> Reply:
        """Does not follow redirects."""
        authorization = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        connect = http.client.HTTPSConnection if self.node.startswith("https") else http.client.HTTPConnection
        with closing(connect(urlsplit(self.node).netloc, timeout=60)) as connection:
            target = path if path.startswith(("/_hub/", "/v2/")) else f"/_hub/{path}"
            connection.request(method, target, body, authorization | (headers or {}))
            response = connection.getresponse()
            return Reply(response.status, response.headers, response.read())

    def get(self, path: str) -> Reply:
        return self.request("GET", path)

    def files(self, repository: str, revision: str = "main") -> dict[str, bytes]:
        info = json.loads(self.get(f"api/models/{repository}/revision/{revision}").body)
        paths = [sibling["rfilename"] for sibling in info["siblings"]]
        return {path: self.get(f"{repository}/resolve/{info['sha']}/{path}").body for path in paths}

    def hf(self, home: Path, *args: object, check: bool = True) -> CompletedProcess[str]:
        """Runs Hugging Face's command with its default settings, except for its update check."""
        env = self.environment(home) | {"HF_HUB_DISABLE_UPDATE_CHECK": "1"}
        return run(Path(sys.executable).with_name("hf"), *args, env=env, check=check)

    def environment(self, home: Path) -> dict[str, str]:
        env = {name: value for name, value in os.environ.items() if not name.startswith("HF_")}
        return env | {"HF_ENDPOINT": self.endpoint, "HF_TOKEN": self.token, "HF_HOME": str(home)}


def hub_client(cluster: Cluster, keys: tuple[str, str] | None = None, node: int = 1, write: bool = False) -> HubClient:
    login = ["--user", keys[0], "--password", keys[1]] if keys else []
    token = cluster.adminctl(*login, "hub", "token", *["--write"] * write).stdout.strip()
    return HubClient(cluster.endpoints[node - 1], token)


def write_files(directory: Path, files: dict[str, bytes]) -> Path:
    for path, content in files.items():
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_bytes(content)
    return directory


@dataclass
class Upstream:
    """Serves `files` under every name. Those that end with .bin are LFS files on a second port."""

    files: dict[str, bytes]
    url: str = ""
    cdn_url: str = ""
    # By the end of a path: what to do instead of the usual response, each once.
    faults: dict[str, list[Callable[["UpstreamHandler"], object]]] = field(default_factory=dict)
    requests: list[tuple[str, Any]] = field(default_factory=list)

    def entry(self, path: str) -> dict[str, Any]:
        content = self.files[path]
        oid = hashlib.sha1(b"blob %d\0" % len(content) + content).hexdigest()
        lfs = {"lfs": {"oid": hashlib.sha256(content).hexdigest()}, "xetHash": "0" * 64}
        return {"type": "file", "path": path, "size": len(content), "oid": oid} | (lfs if path.endswith(".bin") else {})


class UpstreamHandler(BaseHTTPRequestHandler):
    upstream: Upstream

    def do_GET(self) -> None:
        hub = self.upstream
        url = urlsplit(self.path)
        path = unquote(url.path)
        hub.requests.append((path, self.headers))
        if faults := next((faults for end, faults in hub.faults.items() if faults and path.endswith(end)), None):
            faults.pop(0)(self)
        elif "/revision/" in path:
            self.reply(200, json.dumps({"sha": COMMIT}).encode())
        elif "/tree/" in path:
            end = int(parse_qs(url.query).get("cursor", ["0"])[0]) + PAGE_ENTRIES
            page = [hub.entry(name) for name in list(hub.files)[end - PAGE_ENTRIES : end]]
            # As a mirror's does, the link leads to another server.
            link = {"Link": f'<{hub.cdn_url}/elsewhere?cursor={end}>; rel="next"'}
            self.reply(200, json.dumps(page).encode(), link if end < len(hub.files) else {})
        elif "/resolve/" in path:
            server = hub.cdn_url if path.endswith(".bin") else ""
            self.reply(302, b"", {"Location": f"{server}/blobs/{url.path.split(f'{COMMIT}/')[1]}"})
        else:
            content = hub.files[path.removeprefix("/blobs/")]
            first, last = self.headers.get("Range", "0-").removeprefix("bytes=").split("-")
            part = content[int(first) : int(last) + 1 if last else None]
            span = {"Content-Range": f"bytes {first}-{int(first) + len(part) - 1}/{len(content)}"}
            is_range = "Range" in self.headers
            self.reply(206 if is_range else 200, part, span if is_range else {})

    def reply(self, status: int, body: bytes = b"", headers: dict[str, str] | None = None) -> None:
        self.send_response(status)
        for name, value in ({"Content-Length": str(len(body))} | (headers or {})).items():
            self.send_header(name, value)
        with suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        pass


@contextmanager
def running_upstream(files: dict[str, bytes]) -> Iterator[Upstream]:
    upstream = Upstream(dict(files))
    handler = type("Handler", (UpstreamHandler,), {"upstream": upstream})
    servers = [ThreadingHTTPServer(("127.0.0.1", 0), handler) for _ in range(2)]
    upstream.url, upstream.cdn_url = (f"http://127.0.0.1:{server.server_port}" for server in servers)
    for server in servers:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    try:
        yield upstream
    finally:
        for server in servers:
            server.shutdown()
            server.server_close()
