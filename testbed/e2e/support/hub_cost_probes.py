"""The model hub's data in the growth test, and the requests whose work it counts."""

import hashlib
import itertools
import json
import os
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from harness import BIN, run

from support.cost_probes import PAGE, Probe
from support.meter import MeteredNode
from support.model_hub import HubClient
from support.single_node import KEYS

API = "api/models/o/m"
LARGE = b"a large file"
XORB = "1" * 64


class GrowingHub:
    """One repository, with a history of `commits` and a branch of `files`."""

    def __init__(self, node: MeteredNode) -> None:
        self.node = node
        self.sizes: Counter[str] = Counter()
        self.numbers = itertools.count()
        token = run(BIN / "adminctl", "--endpoint", node.url, "hub", "token", "--write", env=os.environ | KEYS)
        self.hub = HubClient(node.url, token.stdout.strip())
        self.send("POST", "api/repos/create", {"organization": "o", "name": "m"})
        self.push_by_lfs(LARGE, "large")

    def grow(self, size: str, count: int) -> None:
        numbers = range(self.sizes[size], count)
        if size == "files":
            self.commit({f"files/{number}": str(number) for number in numbers})
        else:
            for number in numbers:
                self.commit({"log": f"step {number}"})
        self.sizes[size] = count

    def send(self, method: str, path: str, body: object = None, statuses: tuple[int, ...] = (200, 307)) -> Any:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        reply = self.hub.request(method, path.removeprefix(self.node.url), body=data)
        assert reply.status in statuses, (path, reply)
        return json.loads(reply.body) if reply.body.startswith((b"{", b" ")) else None

    def count(self, method: str, path: str, body: object = None, status: int = 200) -> Counter[str]:
        return self.node.count(lambda: self.send(method, path, body, (status,)))

    def commit(self, files: dict[str, str]) -> None:
        lines = [json.dumps({"key": "file", "value": {"path": path, "content": it}}) for path, it in files.items()]
        self.send("POST", f"{API}/commit/main", "\n".join(lines).encode())

    def push_by_lfs(self, content: bytes, path: str) -> dict[str, Counter[str]]:
        file = {"oid": hashlib.sha256(content).hexdigest(), "size": len(content)}
        batch = "POST", "o/m.git/info/lfs/objects/batch", {"operation": "upload", "objects": [file]}
        upload = self.send(*batch)["objects"][0]["actions"]["upload"]
        return {
            "LfsBatch": self.count(*batch),
            "LfsPart": self.count("PUT", upload["header"]["1"], content),
            "LfsEnd": self.count("POST", upload["href"]),
            "Commit": self.count("POST", f"{API}/commit/main", {"key": "lfsFile", "value": file | {"path": path}}),
        }

    def send_by_xet(self) -> dict[str, Counter[str]]:
        """Sends one chunk, and a shard without files."""
        url = self.send("GET", f"{API}/xet-write-token/main")["casUrl"]
        end = b"\xff" * 32 + bytes(16)
        return {
            "XetChunks": self.count("GET", f"{url}/v1/chunks/default/{XORB}", status=404),
            "Xorb": self.count("POST", f"{url}/v1/xorbs/default/{XORB}", b"\0\1\0\0\0\1\0\0x"),
            "Shard": self.count("POST", f"{url}/v1/shards", bytes(48) + end + bytes.fromhex(XORB) + bytes(16) + end),
        }

    def change_names(self) -> dict[str, Counter[str]]:
        counts = {
            "CreateBranch": self.count("POST", f"{API}/branch/other", {}),
            "CreateTag": self.count("POST", f"{API}/tag/main", {"tag": "v1"}),
            "DeleteName": self.count("DELETE", f"{API}/branch/other"),
        }
        self.send("DELETE", f"{API}/tag/v1")
        return counts

    def count_read(self, method: str, route: str, body: object = None) -> Counter[str]:
        """The first read of a commit fills the node's cache."""
        path = route.format(self.send("GET", API)["sha"])
        self.send(method, path, body)
        return self.count(method, path, body)

    def probes(self) -> Iterator[Probe]:
        requests: dict[str, tuple[Any, ...]] = {
            "Info": ("GET", API),
            "Tree": ("GET", f"{API}/tree/main"),
            "PathsInfo": ("POST", f"{API}/paths-info/main", {"paths": ["large"]}),
            "Refs": ("GET", f"{API}/refs"),
            "Commits": ("GET", f"{API}/commits/main?limit={PAGE}"),
            "AuthCheck": ("GET", f"{API}/auth-check"),
            "File": ("GET", "o/m/resolve/{}/large"),
            "XetToken": ("GET", f"{API}/xet-write-token/main"),
            "Xet": ("GET", f"{API}/xet-read/{{}}/v1/reconstructions/{hashlib.sha256(LARGE).hexdigest()}"),
            "Preupload": ("POST", f"{API}/preupload/main", {"files": [{"path": "new", "size": 12345}]}),
            "Settings": ("PUT", f"{API}/settings", {"private": False}),
            "ValidateCard": ("POST", "api/validate-yaml", {}),
        }
        for name, request in requests.items():
            yield Probe("Hub", name, partial(self.count_read, *request))
        for name, path in {"Ping": "", "SignIn": "token"}.items():
            yield Probe("Hub", name, partial(self.node.count, partial(self.hub.request, "GET", f"/v2/{path}")))
        existing = {"organization": "o", "name": "m"}
        yield Probe("Hub", "CreateRepository", partial(self.count, "POST", "api/repos/create", existing, 409))

        def count_step(steps: Callable[[], dict[str, Counter[str]]], name: str) -> Counter[str]:
            return steps()[name]

        def push_new_file() -> dict[str, Counter[str]]:
            return self.push_by_lfs(b"%d" % next(self.numbers), "w")

        for steps in (push_new_file, self.send_by_xet, self.change_names):
            for name in steps():
                yield Probe("Hub", name, partial(count_step, steps, name))
