"""`holdfastd csi`, and the calls that the kubelet makes to it."""

import re
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote, unquote

from containers import own_mounts
from harness import TIMEOUT, Daemon, run, until

CODES = {0: "OK", 3: "InvalidArgument", 5: "NotFound", 7: "PermissionDenied", 8: "ResourceExhausted"}
CODES |= {10: "Aborted", 12: "Unimplemented", 13: "Internal", 14: "Unavailable"}


class Reply(NamedTuple):
    code: str
    error: str
    message: bytes


def field(number: int, value: str | bytes) -> bytes:
    """A string or a message in protobuf's encoding."""
    data = value.encode() if isinstance(value, str) else value
    assert len(data) < 1 << 14
    length = [len(data)] if len(data) < 128 else [len(data) & 127 | 128, len(data) >> 7]
    return bytes([number << 3 | 2, *length]) + data


def map_field(number: int, entries: dict[str, str]) -> bytes:
    return b"".join(field(number, field(1, name) + field(2, value)) for name, value in entries.items())


class Kubelet:
    """The plugin has a mount namespace of its own, as in a container. Tests see only the mounts that propagate."""

    def __init__(self, start: Callable[..., Daemon], root: Path, cache_url: str, cache_directory: Path) -> None:
        self.root = root
        self.socket = root / "plugins_registry/holdfast.sock"
        self.holds = cache_directory / "holdfast-models/holds"
        options = ["--kubelet-dir", root, "--cache", cache_url, "--cache-dir", cache_directory, "--node-name", "gpu1"]
        unshare = ["unshare", "--mount", "--propagation=unchanged"]
        self.launch = partial(start, "csi", *options, before=unshare, env={"HOLDFAST_LOG": "trace"})
        self.start_plugin()

    def start_plugin(self) -> None:
        def is_listening() -> bool:
            with socket.socket(socket.AF_UNIX) as probe:
                return probe.connect_ex(str(self.socket)) == 0

        self.plugin = self.launch()
        until("the plugin should listen", is_listening, details=self.plugin.output)

    def call(self, method: str, message: bytes = b"", timeout: str = "2M") -> Reply:
        """Sends the socket's path as the authority, as the kubelet does when it registers a plugin."""
        headers = ["content-type: application/grpc", "te: trailers", f"grpc-timeout: {timeout}"]
        headers.append(f"host: {quote(str(self.socket), safe='')}")
        command = ["curl", "-sS", "--http2-prior-knowledge", "--unix-socket", str(self.socket), "--noproxy", "*"]
        command += [f"-H{header}" for header in headers]
        command += ["-D", "/dev/stderr", "--data-binary", "@-", f"http://localhost/{method}"]
        frame = len(message).to_bytes(5, "big") + message
        done = subprocess.run(command, input=frame, capture_output=True, timeout=120 + TIMEOUT, check=False)
        found: dict[str, str] = dict(re.findall(r"^grpc-(\w+): (.*?)\r$", done.stderr.decode(), re.MULTILINE))
        assert "status" in found, done
        return Reply(
            CODES.get(int(found["status"]), found["status"]), unquote(found.get("message", "")), done.stdout[5:]
        )

    def target(self, pod: str) -> Path:
        return self.root / f"pods/{pod}/volumes/kubernetes.io~csi/model/mount"

    def publish(
        self, pod: str, secret: dict[str, str], read_only: bool = True, timeout: str = "2M", **attributes: str
    ) -> Reply:
        self.target(pod).parent.mkdir(parents=True, exist_ok=True)
        message = field(1, f"csi-{pod}") + field(4, str(self.target(pod))) + field(5, field(2, b""))
        message += bytes([6 << 3, read_only]) + map_field(7, secret)
        message += map_field(8, attributes | {"csi.storage.k8s.io/ephemeral": "true"})
        return self.call("csi.v1.Node/NodePublishVolume", message, timeout)

    def mount(self, pod: str, secret: dict[str, str], **attributes: str) -> Path:
        reply = self.publish(pod, secret, True, "2M", **attributes)
        assert reply.code == "OK", reply
        return self.target(pod)

    def unpublish(self, pod: str) -> Reply:
        return self.call("csi.v1.Node/NodeUnpublishVolume", field(1, f"csi-{pod}") + field(2, str(self.target(pod))))

    def mounts(self) -> list[set[str]]:
        """The options of each mount of a pod."""
        rows = [line.split() for line in Path("/proc/thread-self/mountinfo").read_text().splitlines()]
        return [set(row[5].split(",")) for row in rows if row[4].startswith(f"{self.root}/pods/")]


@contextmanager
def kubelet(start: Callable[..., Daemon], folder: Path, cache_url: str, cache_directory: Path) -> Iterator[Kubelet]:
    root = folder / "kubelet"
    for name in ("pods", "plugins_registry"):
        (root / name).mkdir(parents=True)
    with own_mounts():
        run("mount", "--bind", "--make-shared", root / "pods", root / "pods")
        yield Kubelet(start, root, cache_url, cache_directory)
