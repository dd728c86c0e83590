"""The real image under rootless Podman: the manual's Compose file, and throwaway servers."""

import os
import re
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml
from harness import BIN, ROOT, client, is_ready, run, until
from support.packages import NATIVE, need
from support.podman import COMPOSE, rootless_podman
from support.recipes import Page

pytestmark = [pytest.mark.long("CI runs the image without an engine"), pytest.mark.timeout(1200)]
KEYS = ("admin", "a-long-password")
BODIES = {"small": b"kept", "large": os.urandom(5 << 20)}
MANUAL = (ROOT / "docs/containers.md").read_text()
COMPOSE_FILE = re.search(r"```yaml\n(.*?)```", MANUAL, re.DOTALL)[1]
IMAGE = re.search(r"image: (\S+)", COMPOSE_FILE)[1]
HARDENED = "--read-only --read-only-tmpfs=false --cap-drop ALL --security-opt no-new-privileges"


def build_image(folder):
    tree = folder / "tree"
    for path in ("usr/bin", "usr/share/doc/holdfast"):
        (tree / path).mkdir(parents=True)
    for name in ("holdfastd", "adminctl"):
        run("strip", "-o", tree / "usr/bin" / name, BIN / name)
    command = (ROOT / "packaging/image.py", folder, IMAGE.partition(":")[2], f"{NATIVE}={tree}")
    run(sys.executable, *command, env=os.environ | {"GZIP_LEVEL": "1"}, timeout=900)


@pytest.fixture(scope="module")
def podman():
    need("mmdebstrap", "podman", "runc", "newuidmap", "ip", str(COMPOSE))
    with tempfile.TemporaryDirectory(prefix="holdfast-", ignore_cleanup_errors=True) as home:
        build_image(Path(home))
        with rootless_podman(Path(home)) as podman:
            for archive in Path(home).glob("*.oci.tar"):
                podman("load", "--input", archive)
            yield podman


def store():
    s3 = client("http://127.0.0.1:9000", *KEYS)
    s3.create_bucket(Bucket="data")
    for key, body in BODIES.items():
        s3.put_object(Bucket="data", Key=key, Body=body)


def verify():
    s3 = client("http://127.0.0.1:9000", *KEYS)
    for key, body in BODIES.items():
        assert s3.get_object(Bucket="data", Key=key)["Body"].read() == body


def wait_healthy(podman, name):
    def is_healthy():
        state = podman("inspect", "--format={{.State.Status}}", name).stdout.strip()
        assert state == "running", podman.logs(name)
        return podman("exec", name, "healthy", check=False).returncode == 0

    until("it should be healthy", is_healthy, details=lambda: podman.logs(name))


@contextmanager
def server(podman, options, directory="/data", image=IMAGE):
    keys = ("-e", f"MINIO_ROOT_USER={KEYS[0]}", "-e", f"MINIO_ROOT_PASSWORD={KEYS[1]}")
    arguments = (*keys, *options.split(), image, "server", directory)
    name = podman("run", "--detach", "--pull=never", *arguments).stdout.strip()
    try:
        wait_healthy(podman, name)
        yield name
        podman("stop", "--time=60", name)
        assert podman("wait", name).stdout.strip() == "0", podman.logs(name)
    finally:
        podman.logs(name)
        podman("rm", "--force", "--volumes", name)


def test_the_manuals_compose_file_keeps_objects_in_a_new_container(podman):
    def compose(*args):
        return podman.compose(COMPOSE_FILE, "minio", *args)

    for step in (store, verify):
        try:
            compose("up", "--detach")
            name = compose("ps", "--all", "--quiet").strip()
            wait_healthy(podman, name)
            step()
            podman("healthcheck", "run", name)
            assert is_ready(9001, "/"), "the console is served"
            assert "Uid:\t65532" in podman("exec", name, "cat", "/proc/1/status").stdout
            assert "healthy" in podman("exec", name, "adminctl", "drive", "list").stdout
            assert "except for tests" not in podman.logs(name)
        finally:
            compose("down")


@pytest.mark.parametrize(
    ("options", "directory", "tag"),
    [
        ("", "/tmp/store", ""),
        ("--read-only -v named:/data", "/data", ""),
        ("--read-only -v several:/data", "/data/d{1...4}", ""),
        ("--read-only", "/tmp/store", ""),
        ("--tmpfs /data:size=32m", "/data", ""),
        (f"{HARDENED} --tmpfs /data:size=64m", "/data", ""),
        (f"{HARDENED} --user 1234", "/data", ""),
        (HARDENED, "/data", "-nonroot"),
    ],
)
def test_a_throwaway_container_stores_objects(podman, options, directory, tag):
    with server(podman, options, directory, IMAGE + tag):
        store()
        verify()


def test_the_manuals_service_container_has_its_bucket_when_it_is_healthy(podman):
    """The options are those that a runner of GitHub Actions passes to Docker."""
    [service] = yaml.safe_load(*Page("one-machine.md").blocks("A service container for CI"))["services"].values()
    assert service["image"].endswith(f"/{IMAGE}")
    variables = [f"--env={name}={value}" for name, value in service["env"].items()]
    options = (*service["options"].split(), *variables, *(f"--publish={port}" for port in service["ports"]))
    name = podman("run", "--detach", "--pull=never", *options, IMAGE).stdout.strip()
    try:
        wait_healthy(podman, name)
        client("http://127.0.0.1:9000", *KEYS).put_object(Bucket="test", Key="large", Body=BODIES["large"])
    finally:
        podman("rm", "--force", "--volumes", name)


def test_a_volume_from_a_container_without_capabilities_works_in_an_ordinary_one(podman):
    with server(podman, "--cap-drop ALL -v shared:/data"):
        store()
    for options in ("--cap-drop ALL", "", "--cap-drop ALL --user 65532"):
        with server(podman, f"{options} -v shared:/data"):
            verify()
