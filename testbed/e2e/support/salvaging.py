"""Single nodes whose drives the salvage tests read, and the result of a salvage."""

import json
import os
import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import BIN, Daemon, client, free_port, run, until, wait_ready

KEYS = ("someuser", "somepassword")
LOGIN = {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1]}
SECRET = {"HOLDFAST_CLUSTER_SECRET": "a-cluster-secret-for-salvage-tests"}
INCOMPLETE = 3


class Store:
    """A node with small files and the bucket `data`. It runs only within `running`."""

    def __init__(self, root: Path, drives: int, pools: str = "d", options: Sequence[str] = ()) -> None:
        root.mkdir(exist_ok=True)
        self.root = root
        self.options = options
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.drives = [root / f"{pool}{n + 1}" for pool in pools for n in range(drives)]
        numbers = f"{{1...{drives}}}" if drives > 1 else "1"
        self.volumes = [f"{root}/{pool}{numbers}" for pool in pools]

    @contextmanager
    def running(self, stop: signal.Signals = signal.SIGTERM, binary: Path = BIN / "holdfastd") -> Iterator[Any]:
        is_new = not self.drives[0].exists()
        env = LOGIN | SECRET | {"HOLDFAST_SCALE": "8", "HOLDFAST_TRUSTED_PROXIES": "127.0.0.1"}
        options = ["--address", f"127.0.0.1:{self.port}", "--allow-root-disk", *self.options]
        daemon = Daemon(self.root, *options, *self.volumes, env=env, binary=binary)
        try:
            wait_ready(daemon, self.port)
            self.wait_healthy()
            s3 = client(self.url, *KEYS)
            if is_new:
                s3.create_bucket(Bucket="data")
            yield s3
        finally:
            daemon.stop(stop)

    def adminctl(self, *args: object) -> str:
        return run(BIN / "adminctl", "--endpoint", self.url, *args, env=LOGIN).stdout

    def wait_healthy(self) -> None:
        def is_healthy() -> bool:
            drives = json.loads(self.adminctl("--json", "cluster", "info"))["drives"]
            return all(drive["state"] == "healthy" for drive in drives)

        until("all drives should be healthy", is_healthy)


class Salvage:
    """Runs the command, and checks that the drives stay unchanged (INV-SALVAGE-1)."""

    def __init__(self, drives: Sequence[Path], to: Path, *args: object, env: Any = SECRET) -> None:
        before = file_states(drives)
        done = run(BIN / "holdfastd", "salvage", *drives, "--to", to, *args, env=env, check=False)
        assert file_states(drives) == before
        assert done.returncode in (0, 1, INCOMPLETE), done.stderr
        self.to = to
        self.code = done.returncode
        self.output = done.stderr + done.stdout
        if self.code != 1:
            self.reports = max(to.glob("_salvage/run-*"))
            self.lines = self.read("objects")
            self.problems = self.read("problems")
            assert bool(self.problems) == (self.code == INCOMPLETE)

    def read(self, report: str) -> list[dict[str, Any]]:
        lines = (self.reports / f"{report}.jsonl").read_bytes().splitlines()
        return [json.loads(line) for line in lines]

    def body(self, line: dict[str, Any]) -> bytes:
        return (self.to / str(line["path"])).read_bytes()

    def current(self) -> dict[str, bytes]:
        """The content of the latest versions by key."""
        written = [line for line in self.lines if line.get("is_latest") and "path" in line]
        return {line["key"]: self.body(line) for line in written}

    def statuses(self) -> dict[str, str]:
        return {line["key"]: line["status"] for line in reversed(self.lines)}


def file_states(directories: Sequence[Path]) -> dict[Path, tuple[int, int, int]]:
    paths = [path for top in directories if top.exists() for path in [top, *top.rglob("*")]]
    states = zip(paths, map(os.lstat, paths), strict=True)
    return {path: (state.st_size, state.st_mtime_ns, state.st_ctime_ns) for path, state in states}


def put_all(s3: Any, bodies: dict[str, bytes], **options: Any) -> dict[str, bytes]:
    for key, body in bodies.items():
        s3.put_object(Bucket="data", Key=key, Body=body, **options)
    return bodies


def put_parts(s3: Any, key: str, body: bytes, **options: Any) -> dict[str, bytes]:
    """Uploads a body of more than 5 MiB in two parts."""
    upload = {"Bucket": "data", "Key": key}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **options)["UploadId"]
    parts = [
        {"PartNumber": n, "ETag": s3.upload_part(**upload, PartNumber=n, Body=part)["ETag"]}
        for n, part in ((1, body[: 5 << 20]), (3, body[5 << 20 :]))
    ]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    return {key: body}
