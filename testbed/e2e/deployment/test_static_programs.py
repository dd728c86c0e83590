"""The static programs of a release, installed as docs/install.md says, in a system that has no library."""

import os
import shutil
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from containers import own_network
from harness import BIN, ROOT, client, run, until
from support.packages import NATIVE, build, need
from support.recipes import Page

# `.ci/run --long` links them. HOLDFAST_STATIC_BIN names another directory that packaging/link-static has filled.
STATIC = Path(os.environ.get("HOLDFAST_STATIC_BIN", ROOT / "target/ci-static"))
KEYS = ("someuser", "somepassword")
LOGIN = {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1]}
# Only DNS knows node2.
FILES = {
    "etc/hosts": "127.0.0.1 localhost node1\n",
    "etc/resolv.conf": "nameserver 127.0.0.1\n",
    # A program that tried to load this module would resolve no name.
    "etc/nsswitch.conf": "hosts: myhostname [UNAVAIL=return] files dns\n",
}
# Static programs read random numbers from the devices.
ENTER = """
for device in /dev/random /dev/urandom; do touch "$0$device" && mount --bind "$device" "$0$device"; done
mount -t proc proc "$0/proc" && exec chroot "$0" "$@"
"""


@contextmanager
def name_server() -> Iterator[None]:
    """Gives node2 the address 127.0.0.1, and knows no other record."""

    def serve() -> None:
        while (received := server.recvfrom(512))[0]:
            query, sender = received
            question = query[12 : query.index(0, 12) + 5]
            is_known = question == b"\5node2\0\0\1\0\1"
            record = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4\x7f\0\0\1" if is_known else b""
            server.sendto(query[:2] + b"\x81\x80\0\1\0" + bytes([is_known]) + bytes(4) + question + record, sender)

    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 53))
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield
        finally:
            server.sendto(b"", server.getsockname())
            thread.join()


@pytest.fixture
def system(folder: Path) -> Path:
    """A root directory with the two programs, and with a test CA as its only trusted one."""
    need("unshare")
    if not (STATIC / "adminctl").exists():
        pytest.skip(f"{STATIC} has no adminctl: `.ci/run --long` links it")
    programs, downloads, root = folder / "programs", folder / "downloads", folder / "root"
    for directory in (programs, *(root / name for name in ("bin", "dev", "etc/ssl/certs", "proc"))):
        directory.mkdir(parents=True)
    (programs / "static").symlink_to(STATIC)
    for name in ("holdfastd", "adminctl"):
        shutil.copy("/bin/true", programs / name)
    build("static", downloads, {NATIVE: programs})
    [commands] = Page("install.md").blocks("Static programs")
    run("bash", "-ec", commands.replace("/usr/local/bin", str(root / "bin")), cwd=downloads)
    [notice] = downloads.glob("*/NOTICE")
    assert "GNU LESSER GENERAL PUBLIC LICENSE" in notice.read_text()

    for name, text in FILES.items():
        (root / name).write_text(text)
    run(BIN / "testbed", "certs", "--dir", root / "certs", "--host", "node1", "--host", "node2")
    shutil.copy(root / "certs/CAs/ca.crt", root / "etc/ssl/certs/ca-certificates.crt")
    return root


@pytest.mark.long("the programs must be linked again; CI checks that a dynamic one is refused")
def test_static_programs_form_a_cluster_by_host_names_in_an_empty_system(system: Path, start) -> None:
    inside = ("unshare", "--mount", "sh", "-c", ENTER, str(system))
    volumes = [f"https://node{node}:900{node}/drives/{node}-{drive}" for node in (1, 2) for drive in (1, 2)]
    env = LOGIN | {"HOLDFAST_CLUSTER_SECRET": os.urandom(32).hex(), "HOLDFAST_CONSOLE_ADDRESS": "off"}
    with own_network(), name_server():
        for node in (1, 2):
            flags = ("--address", f":900{node}", "--certs-dir", "/certs", "--allow-root-disk")
            daemon = start(*flags, *volumes, env=env, before=inside, binary=Path("/bin/holdfastd"))
        for node in (1, 2):
            info = (*inside, "/bin/adminctl", "--endpoint", f"https://node{node}:900{node}", "cluster", "info")
            until(
                f"node{node} should see all drives",
                lambda info=info: "4 of 4 drives serving" in run(*info, env=os.environ | LOGIN, check=False).stdout,
                seconds=60,
                details=lambda: daemon.output()[-4000:],
            )
        ca, body = str(system / "certs/CAs/ca.crt"), os.urandom(3 << 20)
        first, second = (client(f"https://127.0.0.1:900{node}", *KEYS, ca=ca) for node in (1, 2))
        first.create_bucket(Bucket="kept")
        first.put_object(Bucket="kept", Key="k", Body=body)
        assert second.get_object(Bucket="kept", Key="k")["Body"].read() == body
