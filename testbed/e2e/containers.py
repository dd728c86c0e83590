"""Containers as an engine makes them, without an engine: a root folder on an overlay, with the mounts that compose
files ask for. And the image that they are made of."""

import ctypes
import json
import os
import shutil
import signal
import subprocess
import tarfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import daemon_logs
import pytest
from botocore.exceptions import ClientError
from harness import Daemon, run

# As unshare(2) calls them.
NAMESPACES = {"mnt": 0x00020000, "net": 0x40000000}
# What engines leave to root in a container.
CAPABILITIES = """chown dac_override fowner fsetid kill setgid setuid setpcap net_bind_service net_raw sys_chroot
mknod audit_write setfcap"""


class Container:
    """A container that is made anew at each start. Its volumes are folders of the host, where engines make them."""

    def __init__(self, folder: Path, image: Path = Path("/"), anonymous: tuple[str, ...] = ()) -> None:
        """`anonymous` are paths that get a new volume when a file names none, as the image wants it."""
        self.dir, self.image, self.anonymous = folder, image, anonymous
        self.mounted: list[Path] = []
        self.daemon: Daemon | None = None
        self.volumes = folder / "engine" / "volumes"
        self.secrets = folder / "secrets"
        self.secrets.mkdir()
        self.root = folder
        self.count = 0

    def mount(self, *args: object) -> None:
        run("mount", *args)
        self.mounted.append(Path(str(args[-1])))

    def make(self, mounts: Mapping[str, str]) -> None:
        """Makes the container. `mounts` are named volumes, folders of the project with `./`, or `tmpfs`, by path."""
        self.count += 1
        layer, root = self.dir / f"layer{self.count}", self.dir / f"root{self.count}"
        layer.mkdir()
        self.mount("-t", "tmpfs", "-o", "size=2g", "layer", layer)
        for made in (root, layer / "upper", layer / "work"):
            made.mkdir()
        options = f"lowerdir={self.image},upperdir={layer}/upper,workdir={layer}/work"
        self.mount("-t", "overlay", "-o", options, "overlay", root)
        self.root = root
        (root / ".dockerenv").touch()
        for made in ("data", "dev", "proc", "run/secrets"):
            (root / made).mkdir(parents=True, exist_ok=True)
        lent = self.dir / "hosts"
        lent.write_text("127.0.0.1 localhost\n")
        (root / "etc/hosts").touch()
        self.mount("--rbind", "/proc", root / "proc")
        self.mount("--bind", "/dev", root / "dev")
        self.mount("--bind", lent, root / "etc/hosts")
        self.mount("--bind", self.secrets, root / "run/secrets")
        new = {path: f"anonymous{self.count}" for path in self.anonymous if path not in mounts}
        for path, source in (mounts | new).items():
            self.bind(path, source)

    def bind(self, path: str, source: str) -> None:
        """Mounts a volume or a folder of the host. What is not there is made for root; a new volume gets owner and
        rights of the image's folder."""
        kept = self.dir / source if source.startswith("./") else self.volumes / source / "_data"
        target = self.root / path.lstrip("/")
        if source == "tmpfs":
            target.mkdir(parents=True, exist_ok=True)
            return self.mount("-t", "tmpfs", "tmpfs", target)
        is_new = not kept.exists()
        kept.mkdir(parents=True, exist_ok=True)
        if is_new and target.exists() and not source.startswith("./"):
            kept.chmod(target.stat().st_mode & 0o7777)
            shutil.chown(kept, target.stat().st_uid, target.stat().st_gid)
        target.mkdir(parents=True, exist_ok=True)
        self.mount("--bind", kept, target)

    def start(self, *args: str, volume: str | None = None, env: dict[str, str]) -> Daemon:
        """Makes a container and starts the node in it, with a volume at /data."""
        self.make({"/data": volume} if volume else {})
        return self.launch(*args, env=env)

    def launch(self, *args: str, env: dict[str, str]) -> Daemon:
        """Starts the node in the container that is there."""
        self.daemon = Daemon(self.dir, *args, env={"HOME": "/root"} | env, before=("chroot", str(self.root)))
        return self.daemon

    def enter(self, settings: dict[str, Any]) -> tuple[list[str], dict[str, str]]:
        """What starts commands in the container, and the variables that an image sets."""
        user, group = settings["User"].split(":")
        as_user = ["--setgid", group, "--setuid", user] if user != "0" else []
        rights = ",".join(f"+{name}" for name in CAPABILITIES.split())
        before = ["setpriv", f"--bounding-set=-all,{rights}", "--inh-caps=-all"]
        before += ["unshare", *as_user, "--root", str(self.root), "--wd", settings["WorkingDir"]]
        return before, {"HOME": "/root"} | dict(variable.split("=", 1) for variable in settings["Env"])

    def processes(self) -> Iterator[Path]:
        """Those of the container, below `/proc`."""
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # It is gone, or nobody may look at it.
                if (process / "root").readlink() == self.root:
                    yield process

    def remove(self, how: signal.Signals = signal.SIGTERM) -> str:
        """Ends the container with its own layer; what it said."""
        said = ""
        if self.daemon:
            self.daemon.stop(how)
            said = self.daemon.output()
            daemon_logs.clear(self.daemon.log)
        for at in reversed(self.mounted):
            subprocess.run(["umount", "-l", at], check=False)
        self.mounted.clear()
        return said


def unpack(archive: Path, root: Path, arch: str) -> dict[str, Any]:
    """Lays out the files of an image for one architecture, and returns its settings."""
    with tarfile.open(archive) as stored:

        def blob(described: dict[str, Any]) -> Any:
            return stored.extractfile(f"blobs/sha256/{described['digest'].removeprefix('sha256:')}")

        [both] = json.load(stored.extractfile("index.json"))["manifests"]
        [one] = [one for one in json.load(blob(both))["manifests"] if one["platform"]["architecture"] == arch]
        manifest = json.load(blob(one))
        for layer in manifest["layers"]:
            with tarfile.open(fileobj=blob(layer)) as files:
                # Debian 12's Python has no `filter` argument, and Python 3.14 drops owners without one.
                files.extraction_filter = lambda member, _: member
                files.extractall(root, numeric_owner=True)
        return json.load(blob(manifest["config"]))["config"]


@contextmanager
def own(kind: str) -> Iterator[None]:
    """This thread and what it starts have a namespace of their own: `net` or `mnt`."""
    libc = ctypes.CDLL(None, use_errno=True)
    before = os.open(f"/proc/thread-self/ns/{kind}", os.O_RDONLY)
    if libc.unshare(NAMESPACES[kind]):
        pytest.skip(f"no namespace of its own ({kind}): {os.strerror(ctypes.get_errno())}")
    try:
        yield
    finally:
        assert libc.setns(before, NAMESPACES[kind]) == 0, os.strerror(ctypes.get_errno())
        os.close(before)


@contextmanager
def own_network() -> Iterator[None]:
    """With a loopback where usual ports are free."""
    with own("net"):
        run("ip", "link", "set", "lo", "up")
        yield


@contextmanager
def own_mounts() -> Iterator[None]:
    """With mounts that nobody else sees. A container that is made beside a test copies those that it sees, and keeps
    their disks busy."""
    with own("mnt"):
        run("mount", "--make-rprivate", "/")
        yield


def make_bucket(s3: Any, name: str) -> None:
    """What init containers do: `mc alias set`, then `mc mb --ignore-existing`."""
    with pytest.raises(ClientError) as probed:
        s3.get_bucket_location(Bucket="probe-bsign-0a1b2c")
    assert probed.value.response["Error"]["Code"] == "NoSuchBucket"
    s3.create_bucket(Bucket=name)
