"""Writes the container image for several architectures as an OCI archive: docker, podman and skopeo read it.

packaging/image.py FOLDER VERSION amd64=TREE arm64=TREE

An image is one layer: the two programs, what compose files for MinIO call beside its server, the libraries that all of
them load, and authorities for TLS. All but the programs comes from Debian's packages by mmdebstrap, which needs neither
root nor the architecture's processor. Tools that build images need a store and rights.

Containers start as root, as those of MinIO's image do, for engines make volumes and the host's folders for root alone.
The node gives its drives' folders to a user without rights and serves as this one
(`crates/operations/node/src/drives/handover.rs`).
A second archive has the same files, and starts as this user: for places that let nothing begin as root.
"""

import gzip
import hashlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

DEBIAN = "bookworm"
PACKAGES = ("libc6", "libgcc-s1", "ca-certificates", "bash", "busybox-static", "curl")
# Compose files make folders, wait and check health with these. MinIO's image has bash for `sh`, too: some write
# `bash -c ':> /dev/tcp/127.0.0.1/9000'`, and a signal to `sh -c 'mkdir ... && minio ...'` has to reach the server.
PROGRAMS = {"usr/bin/bash": "bin/bash", "usr/bin/busybox": "bin/busybox", "usr/bin/curl": "usr/bin/curl"}
BUSYBOX = """
[ awk basename cat chmod chown cp cut date df dirname du echo env expr false find grep head hostname id kill ln ls mkdir
mktemp mv nc printf ps pwd readlink rm rmdir sed seq sleep sort stat tail tar tee test timeout touch tr true uname wc
wget whoami xargs"""
# Commands that begin with a shell start the server by one of two names.
LINKS = {
    "bin": "usr/bin",
    "usr/bin/sh": "bash",
    "usr/bin/minio": "holdfastd",
    "usr/bin/docker-entrypoint.sh": "holdfastd",
} | {f"usr/bin/{name}": "busybox" for name in BUSYBOX.split()}
LOADERS = {"amd64": "lib64/ld-linux-x86-64.so.2", "arm64": "lib/ld-linux-aarch64.so.1"}
OURS = ("adminctl", "holdfastd")
# Who serves. The Helm chart starts the container as this user.
USER = 65532
# Who starts, by what is added to the version.
STARTERS = {"": "0:0", "-nonroot": f"{USER}:{USER}"}
# Whose it is tells the node as whom to serve.
SIGN = "usr/lib/holdfast/user"
TIME = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))
CREATED = datetime.fromtimestamp(TIME, UTC).isoformat()
# Tests pack fast.
GZIP_LEVEL = int(os.environ.get("GZIP_LEVEL", "6"))
FILES = {
    "etc/passwd": f"root:x:0:0:root:/root:/bin/sh\nholdfast:x:{USER}:{USER}::/data:/bin/sh\n",
    "etc/group": f"root:x:0:\nholdfast:x:{USER}:\n",
    # A pod knows its own name by /etc/hosts before any server does.
    "etc/nsswitch.conf": "hosts: files dns\n",
}
# Durations are in nanoseconds.
SECOND = 10**9
CONFIG = {
    "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
    "Entrypoint": ["/usr/bin/holdfastd"],
    # Without arguments a node keeps everything below its working directory.
    "WorkingDir": "/data",
    "Volumes": {"/data": {}},
    "ExposedPorts": {"9000/tcp": {}, "9001/tcp": {}},
    "StopSignal": "SIGTERM",
    # Docker's addition to the format: tools that build images drop it.
    # Swarm publishes a container's name after the first success, so checks are frequent. It
    # replaces a container that stays unhealthy, so drives get time to recover after a crash.
    "Healthcheck": {
        "Test": ["CMD", "/usr/bin/healthy"],
        "Interval": 5 * SECOND,
        "Timeout": 15 * SECOND,
        "StartPeriod": 600 * SECOND,
        "Retries": 24,
    },
}


class Archive:
    """A tar file in memory whose bytes depend on its contents alone."""

    def __init__(self) -> None:
        self.bytes = io.BytesIO()
        self.tar = tarfile.TarFile(fileobj=self.bytes, mode="w")

    def folder(self, name: str, mode: int = 0o755, owner: int = 0) -> None:
        self.add(name, b"", mode, tarfile.DIRTYPE, owner=owner)

    def link(self, name: str, to: str) -> None:
        self.add(name, b"", 0o777, tarfile.SYMTYPE, to)

    def add(
        self, name: str, data: bytes, mode: int = 0o644, kind: bytes = tarfile.REGTYPE, to: str = "", owner: int = 0
    ) -> None:
        info = tarfile.TarInfo(name)
        info.size, info.mode, info.type, info.linkname, info.mtime = len(data), mode, kind, to, TIME
        info.uid = info.gid = owner
        self.tar.addfile(info, io.BytesIO(data))

    def done(self) -> bytes:
        self.tar.close()
        return self.bytes.getvalue()


class Debian:
    """Debian's packages for one architecture, and those that something was taken from."""

    def __init__(self, arch: str, root: Path) -> None:
        self.root, self.taken = root, {}
        what = ["--variant=extract", "--skip=cleanup/apt/cache", f"--architectures={arch}"]
        subprocess.run(["mmdebstrap", "--quiet", *what, f"--include={','.join(PACKAGES)}", DEBIAN, root], check=True)
        self.packages = {}
        for package in sorted((root / "var/cache/apt/archives").glob("*.deb")):
            held = subprocess.run(["dpkg-deb", "--fsys-tarfile", package], stdout=subprocess.PIPE, check=True).stdout
            with tarfile.open(fileobj=io.BytesIO(held)) as files:
                self.packages |= {name.removeprefix("./"): package for name in files.getnames()}

    def take(self, name: str) -> bytes:
        package = self.packages[name]
        self.taken[package.name.split("_")[0]] = package
        return (self.root / name).read_bytes()

    def library(self, name: str) -> str:
        """Where a library is."""
        is_it = re.compile(rf"(usr/)?lib/[^/]+-linux-gnu/{re.escape(name)}").fullmatch
        return next(path for path in self.packages if is_it(path))

    def libraries(self, programs: list[Path]) -> dict[str, str]:
        """All that the programs load, by name, and where it is."""
        found, left = {}, list(programs)
        while left:
            told = subprocess.run(["readelf", "-dW", left.pop()], stdout=subprocess.PIPE, text=True, check=True).stdout
            for name in re.findall(r"\(NEEDED\).*\[(.+)]", told):
                if name not in found:
                    found[name] = self.library(name)
                    left.append(self.root / found[name])
        return found


def layer(arch: str, tree: Path, debian: Debian) -> bytes:
    """The image's files, as a tar."""
    archive = Archive()
    # Files for MinIO mount certificates in a folder of root's home, which the node has to pass.
    archive.folder("root")
    archive.folder("tmp", 0o1777)
    # A new volume gets owner and rights of the folder that it covers: any user may start a node on one.
    archive.folder("data", 0o1777, USER)
    archive.add(SIGN, b"", owner=USER)
    for name, text in FILES.items():
        archive.add(name, text.encode())
    authorities = sorted(name for name in debian.packages if re.fullmatch(r"usr/share/ca-certificates/.+\.crt", name))
    archive.add("etc/ssl/certs/ca-certificates.crt", b"".join(map(debian.take, authorities)))
    ours = [tree / "usr/bin" / name for name in OURS]
    for path in [*ours, *(Path(__file__).with_name(name) for name in ("healthy", "mc"))]:
        archive.add(f"usr/bin/{path.name}", path.read_bytes(), 0o755)
    for name, path in PROGRAMS.items():
        archive.add(name, debian.take(path), 0o755)
    libraries = debian.libraries([*ours, *(debian.root / path for path in PROGRAMS.values())])
    loader = LOADERS[arch]
    archive.add(loader, debian.take(debian.library(Path(loader).name)), 0o755)
    for name, path in sorted(libraries.items()):
        if name != Path(loader).name:
            archive.add(f"lib/{name}", debian.take(path))
    for name, to in LINKS.items():
        archive.link(name, to)
    for path in sorted((tree / "usr/share/doc/holdfast").rglob("*")):
        if path.is_dir():
            archive.folder(str(path.relative_to(tree)))
        else:
            archive.add(str(path.relative_to(tree)), path.read_bytes())
    add_licences(archive, debian)
    return archive.done()


def add_licences(archive: Archive, debian: Debian) -> None:
    """The licences of Debian's packages, and their versions, where scanners for known faults look for them."""
    for path in sorted((debian.root / "usr/share/common-licenses").iterdir()):
        archive.add(f"usr/share/common-licenses/{path.name}", path.read_bytes())
    for name, package in sorted(debian.taken.items()):
        licence = f"usr/share/doc/{name}/copyright"
        archive.add(licence, (debian.root / licence).read_bytes())
        facts = subprocess.run(["dpkg-deb", "--field", package], stdout=subprocess.PIPE, check=True).stdout
        archive.add(f"var/lib/dpkg/status.d/{name}", facts)


class Layer(NamedTuple):
    """All files of an image."""

    digest: str
    packed: bytes


def make_layer(arch: str, tree: Path) -> Layer:
    with tempfile.TemporaryDirectory() as debian:
        files = layer(arch, tree, Debian(arch, Path(debian)))
    return Layer(f"sha256:{hashlib.sha256(files).hexdigest()}", gzip.compress(files, GZIP_LEVEL, mtime=TIME))


def image(version: str, user: str, layers: dict[str, Layer]) -> bytes:
    """The archive of an image that `user` starts, with a layer for each architecture."""
    archive = Archive()

    def blob(kind: str, data: bytes, **more: object) -> dict:
        """Stores bytes by their hash, and describes them."""
        digest = hashlib.sha256(data).hexdigest()
        archive.add(f"blobs/sha256/{digest}", data)
        return {
            "mediaType": f"application/vnd.oci.image.{kind}",
            "digest": f"sha256:{digest}",
            "size": len(data),
        } | more

    def document(kind: str, content: dict, **more: object) -> dict:
        return blob(f"{kind}+json", json.dumps(content).encode(), **more)

    def one(arch: str, files: Layer) -> dict:
        platform = {"architecture": arch, "os": "linux"}
        rootfs = {"type": "layers", "diff_ids": [files.digest]}
        settings = {"created": CREATED, "config": {"User": user} | CONFIG, "rootfs": rootfs}
        config = document("config.v1", platform | settings)
        packed = blob("layer.v1.tar+gzip", files.packed)
        return document("manifest.v1", {"schemaVersion": 2, "config": config, "layers": [packed]}, platform=platform)

    # By these names docker and containerd list what they load.
    names = {
        "org.opencontainers.image.ref.name": version,
        "io.containerd.image.name": f"docker.io/library/holdfast:{version}",
    }
    images = [one(arch, files) for arch, files in layers.items()]
    both = document("index.v1", {"schemaVersion": 2, "manifests": images}, annotations=names)
    archive.add("index.json", json.dumps({"schemaVersion": 2, "manifests": [both]}).encode())
    archive.add("oci-layout", b'{"imageLayoutVersion": "1.0.0"}')
    return archive.done()


def main(out: str, version: str, *trees: str) -> None:
    layers = {arch: make_layer(arch, Path(tree)) for arch, tree in (given.split("=", 1) for given in trees)}
    for added, user in STARTERS.items():
        name = f"{version}{added}"
        (Path(out) / f"holdfast-{name}.oci.tar").write_bytes(image(name, user, layers))


if __name__ == "__main__":
    main(*sys.argv[1:])
