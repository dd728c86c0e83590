"""An upstream for pull-through on loopback: repositories, ranges, a slow link and faults."""

import hashlib
import json
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import quote, unquote, urlsplit

from support.model_hub import SETTINGS, Upstream

TOKEN = "hf_upstreamSecret"
CHUNK_BYTES = 64 << 10


@dataclass
class Model:
    """The fields after `info` make the upstream misbehave, and can be changed at any time."""

    name: str
    files: dict[str, bytes]
    entries: list[dict[str, Any]]
    commit: str
    info: dict[str, Any]
    # For the next requests, one each. With 0, the connection is closed without a response.
    statuses: list[int] = field(default_factory=list)
    # For all requests for files, until it is set to None again.
    refusal: tuple[int, dict[str, str]] | None = None
    # Downloads wait at this offset, unless they start at `stall_end` or later.
    stall_at: int = sys.maxsize
    stall_end: int = sys.maxsize
    # An earlier commit that is still served by its ID.
    earlier: "Model | None" = None
    has_ranges: bool = True
    bytes_per_second: float = float("inf")
    sent_bytes: int = 0
    busy_until: float = 0


class PullUpstream:
    def __init__(self) -> None:
        self.url = ""
        self.cdn_url = ""
        self.models: dict[str, Model] = {}
        # The path and the Authorization header.
        self.requests: list[tuple[str, str | None]] = []
        self.lock = threading.Lock()

    def add(self, name: str, files: dict[str, bytes], **info: Any) -> Model:
        entries = [Upstream(files).entry(path) for path in files]
        for entry in entries:
            if "lfs" in entry:
                entry["xetHash"] = entry["lfs"]["oid"][::-1]
                entry["lfs"] |= {"size": entry["size"], "pointerSize": 134}
        commit = hashlib.sha1(json.dumps(entries).encode()).hexdigest()
        self.models[name.lower()] = Model(name, dict(files), entries, commit, info)
        return self.models[name.lower()]

    def settings(self, allow: str = "o/*") -> dict[str, str]:
        upstream = {"HOLDFAST_HUB_UPSTREAM": self.url, "HOLDFAST_HUB_UPSTREAM_TOKEN": TOKEN}
        return SETTINGS | upstream | {"HOLDFAST_HUB_ALLOW": allow}

    def count(self, text: str) -> int:
        return sum(text in path.lower() for path, _ in self.requests)


class PullHandler(BaseHTTPRequestHandler):
    hub: PullUpstream

    def do_GET(self) -> None:
        path = unquote(urlsplit(self.path).path)
        self.hub.requests.append((path, self.headers["Authorization"]))
        parts = path.split("/")[1:]
        skipped = {"api": 2, "datasets": 1, "kernels": 1}.get(parts[0], 0)
        owner, name, operation, *rest = parts[skipped:]
        model = self.hub.models.get(f"{owner}/{name}".lower())
        if model and model.earlier and model.earlier.commit in self.path:
            model = model.earlier
        with suppress(ConnectionError):
            if not model:
                self.begin(404, {"X-Error-Code": "RepoNotFound"})
            elif model.statuses:
                if status := model.statuses.pop(0):
                    self.begin(status, {"Retry-After": "1" if status == 429 else "0"})
            elif model.refusal and operation in ("resolve", "blobs"):
                self.begin(*model.refusal)
            elif operation == "blobs":
                self.send_file(model, model.files["/".join(rest)])
            elif rest and rest[0] not in ("main", "v1") and not model.commit.startswith(rest[0]):
                self.begin(404, {"X-Error-Code": "RevisionNotFound"})
            elif operation == "resolve":
                self.redirect(model, "/".join(rest[1:]))
            else:
                self.describe(model, operation)

    def do_HEAD(self) -> None:
        self.do_GET()

    def redirect(self, model: Model, path: str) -> None:
        (entry,) = (it for it in model.entries if it["path"] == path)
        facts = {"X-Linked-Size": str(entry["size"]), "X-Linked-ETag": entry["oid"]}
        location = f"{self.hub.cdn_url}/{model.name}/blobs/{quote(path)}?commit={model.commit}"
        self.begin(302, facts | {"X-Repo-Commit": model.commit, "Location": location})

    def describe(self, model: Model, operation: str) -> None:
        siblings = [{"rfilename": path} for path in model.files]
        branches = [{"name": name, "targetCommit": model.commit} for name in ("main", "v1")]
        documents = {
            "revision": {"id": model.name, "sha": model.commit, "siblings": siblings} | model.info,
            "tree": model.entries,
            "refs": {"branches": branches},
        }
        body = json.dumps(documents[operation]).encode()
        self.begin(200, {"Content-Length": str(len(body))})
        self.wfile.write(body)

    def send_file(self, model: Model, content: bytes) -> None:
        asked = self.headers["Range"] if model.has_ranges else None
        first, last = (asked or "0-").removeprefix("bytes=").split("-")
        end = min(len(content), int(last or len(content)) + 1)
        facts = {"Content-Length": str(end - int(first)), "ETag": str(len(content))}
        self.begin(206 if asked else 200, facts | {"X-Repo-Commit": model.commit})
        for offset in range(int(first), end if self.command == "GET" else 0, CHUNK_BYTES):
            while model.stall_at <= offset and int(first) < model.stall_end:
                time.sleep(0.02)
            chunk = content[offset : min(end, offset + CHUNK_BYTES)]
            # All connections share one link, which has a buffer of 50 ms.
            with self.hub.lock:
                model.sent_bytes += len(chunk)
                due = max(model.busy_until, time.monotonic() - 0.05)
                due = model.busy_until = due + len(chunk) / model.bytes_per_second
            time.sleep(max(0, due - time.monotonic()))
            self.wfile.write(chunk)

    def begin(self, status: int, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in ({"Content-Length": "0"} | headers).items():
            self.send_header(name, value)
        self.end_headers()

    def log_message(self, format: str, *args: Any) -> None:
        pass


class RoomyServer(ThreadingHTTPServer):
    request_queue_size = 128


@contextmanager
def pull_upstream() -> Iterator[PullUpstream]:
    hub = PullUpstream()
    handler = type("Handler", (PullHandler,), {"hub": hub})
    servers = [RoomyServer(("127.0.0.1", 0), handler) for _ in range(2)]
    hub.url, hub.cdn_url = (f"http://127.0.0.1:{server.server_port}" for server in servers)
    for server in servers:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    try:
        yield hub
    finally:
        for server in servers:
            server.shutdown()
            server.server_close()
