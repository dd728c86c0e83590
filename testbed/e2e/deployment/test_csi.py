"""`holdfastd csi` gives pods their models as volumes. The tests take the kubelet's part."""

import hashlib
import json
import os
import re
import signal
import subprocess
import threading
import time
from contextlib import suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import yaml
from harness import ROOT, free_port, is_ready, run, until
from huggingface_hub import snapshot_download
from support import csi
from support.csi import field
from support.model_hub import SETTINGS, write_files
from support.recipes import Page
from support.single_node import KEYS, SingleNode

FILES = {"config.json": b"{}", "part/model.safetensors": os.urandom(3_000_001), "optimizer.pt": b"state"}
KEY = {"accessKey": KEYS["HOLDFAST_ROOT_USER"], "secretKey": KEYS["HOLDFAST_ROOT_PASSWORD"]}
PREFIX = "s3://models/llm/"
SANITY = ROOT / "target/ci-csi-sanity/bin/csi-sanity"


@pytest.fixture
def store(start, folder):
    node = SingleNode(start, folder)
    node.restart(**SETTINGS)
    node.s3.create_bucket(Bucket="models")
    for name, body in FILES.items():
        node.s3.put_object(Bucket="models", Key=f"llm/{name}", Body=body)
    return node


class Cache:
    def __init__(self, start, folder, store):
        self.port = free_port()
        self.directory = folder / "disk"
        env = {"DIR": str(self.directory), "SIZE": "64MiB", "MIN_FREE": "5%"}
        env = {f"HOLDFAST_CACHE_{name}": value for name, value in env.items()}
        self.launch = partial(start, "cache", f"--address=127.0.0.1:{self.port}", "--upstream", store.url, env=env)
        self.start()

    def start(self, *before):
        self.daemon = self.launch(before=before)
        until("the cache should listen", lambda: is_ready(self.port, "/_health/serving"), details=self.daemon.output)


@pytest.fixture
def cache(start, folder, store):
    return Cache(start, folder, store)


@pytest.fixture
def kubelet(start, folder, cache):
    with csi.kubelet(start, folder, f"http://127.0.0.1:{cache.port}", cache.directory) as made:
        yield made


class FakeCache(BaseHTTPRequestHandler):
    """Lists one key. It names the server's `directory`, or without one reports progress forever."""

    def do_GET(self):
        entry = "<Key>llm/a</Key><Size>4096</Size><ETag>1</ETag><LastModified>2020-01-01T00:00:00Z</LastModified>"
        self.send_response(200)
        self.end_headers()
        listing = f"<ListBucketResult><IsTruncated>false</IsTruncated><Contents>{entry}</Contents></ListBucketResult>"
        self.wfile.write(listing.encode())

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        with suppress(ConnectionError):
            while not self.server.directory:
                self.send(event="progress", done_bytes=1024, total_bytes=4096)
                time.sleep(0.1)
            facts = {"root": "/cache/holdfast-models", "id": "1", "was_filled": False, "is_private": True}
            self.send(event="ready", path=self.server.directory, hub_cache=None, **facts)

    def send(self, **event):
        self.wfile.write(json.dumps(event).encode() + b"\n")

    def log_message(self, *_):
        pass


@pytest.fixture
def fake(start, folder):
    """A fake cache with the directory `1`, and a kubelet."""
    write_files(folder / "disk/holdfast-models", {"dirs/1/model/a": b"a", "dirs/1/other/a": b"", "holds/other": b""})
    with ThreadingHTTPServer(("127.0.0.1", 0), FakeCache) as server:
        server.directory = None
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with csi.kubelet(start, folder, f"http://127.0.0.1:{server.server_port}", folder / "disk") as kubelet:
            yield server, kubelet
        server.shutdown()


def read(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def kill(*daemons):
    for daemon in daemons:
        daemon.stop(signal.SIGKILL)


def test_the_plugin_registers_and_deregisters(fake):
    _, kubelet = fake
    info = kubelet.call("pluginregistration.Registration/GetInfo")
    assert info.message == field(1, "CSIPlugin") + field(2, "holdfast") + field(4, "1.0.0")
    assert kubelet.call("csi.v1.Node/NodeGetInfo").message == field(1, "gpu1")
    assert kubelet.call("pluginregistration.Registration/NotifyRegistrationStatus", field(2, "a cause")).code == "OK"
    until("the cause should be logged", lambda: "will retry: a cause" in kubelet.plugin.output())
    assert kubelet.call("csi.v1.Controller/CreateVolume").code == "Unimplemented"
    assert kubelet.socket.stat().st_mode & 0o077 == 0
    kubelet.plugin.stop()
    assert (kubelet.plugin.ended(), kubelet.socket.exists()) == (0, False)


def test_a_volume_outlasts_the_plugin_the_cache_and_the_store(kubelet, cache, store):
    target = kubelet.mount("a", KEY, model=PREFIX)
    [options] = kubelet.mounts()
    assert {"ro", "nosuid", "nodev"} <= options
    [hold] = kubelet.holds.iterdir()
    name, boot = hold.read_text().split()
    assert (kubelet.holds.parent / "dirs" / name / "model").samefile(target)
    assert (boot, hold.stat().st_mode & 0o777) == (Path("/proc/sys/kernel/random/boot_id").read_text().strip(), 0o644)
    kill(kubelet.plugin, cache.daemon, store.daemon)
    assert read(target) == FILES
    kubelet.start_plugin()
    kubelet.mount("a", KEY, model=PREFIX)
    assert (len(kubelet.mounts()), hold.exists()) == (1, True)
    assert kubelet.publish("b", KEY, timeout="1S", model=PREFIX).code == "Unavailable"
    for _ in range(2):
        assert kubelet.unpublish("a").code == "OK"
        assert (kubelet.mounts(), target.exists(), list(kubelet.holds.iterdir())) == ([], False, [])


def test_a_mounted_model_is_not_evicted_by_a_cache_that_cannot_see_the_mount(kubelet, cache, store):
    """INV-CACHE-5. Only one of the models fits, and the cache restarts in namespaces like a pod's."""
    bodies = {name: os.urandom(33 << 20) for name in "ab"}
    for name, body in bodies.items():
        store.s3.put_object(Bucket="models", Key=f"{name}/weights", Body=body)
    target = kubelet.mount("a", KEY, model="s3://models/a")
    kill(cache.daemon)
    [manifest] = cache.directory.glob("holdfast-models/dirs/*/manifest.json")
    os.utime(manifest, (time.time() - 3600,) * 2)
    hide_mounts = ["sh", "-c", 'umount -R "$0" && exec "$@"', kubelet.root / "pods"]
    cache.start("unshare", "--pid", "--mount-proc", "--kill-child", *hide_mounts)
    # The cache's check after a start opens the file, which would keep it too.
    counters = Path("/proc", run("pgrep", "-P", cache.daemon.process.pid).stdout.strip(), "io")
    until("the file should be checked", lambda: int(counters.read_text().split()[1]) >= len(bodies["a"]))
    assert kubelet.publish("b", KEY, model="s3://models/b").code == "ResourceExhausted"
    assert read(target) == {"weights": bodies["a"]}
    assert kubelet.unpublish("a").code == "OK"
    assert read(kubelet.mount("b", KEY, model="s3://models/b")) == {"weights": bodies["b"]}


def test_the_manuals_volume_has_both_layouts_and_credentials_are_not_kept(kubelet, store, folder):
    [block] = Page("kubernetes.md").blocks("Models as volumes")
    attributes = yaml.safe_load(block)["volumes"][0]["csi"]["volumeAttributes"]
    store.adminctl("hub", "push", write_files(folder / "source", FILES), "acme/llm")
    token = store.adminctl("hub", "token").stdout.strip()
    wanted = {name: body for name, body in FILES.items() if name != "optimizer.pt"}
    assert read(kubelet.mount("a", KEY, **attributes)) == wanted
    hub = kubelet.mount("b", {"HF_TOKEN": f"{token}\n"}, model="acme/llm", exclude="*.pt", layout="huggingface")
    assert read(Path(snapshot_download("acme/llm", cache_dir=hub, local_files_only=True))) == wanted
    kubelet.plugin.stop()
    kept = b"".join([kubelet.plugin.log.read_bytes(), *read(folder / "disk").values()])
    assert token.encode() not in kept and KEY["secretKey"].encode() not in kept


def test_a_refused_volume_names_the_cause_and_leaves_nothing(kubelet):
    kubelet.mount("first", KEY, model=PREFIX)
    for secret, options, code, word in [
        ({}, {}, "PermissionDenied", ""),
        (KEY | {"secretKey": "another-password"}, {}, "PermissionDenied", ""),
        (KEY, {"model": "s3://models/other/"}, "NotFound", "other"),
        ({"password": "misplaced"}, {}, "InvalidArgument", "accessKey and secretKey, or token"),
        (KEY, {"read_only": False}, "InvalidArgument", "readOnly: true"),
        (KEY, {"includes": "*"}, "InvalidArgument", "unknown volume attribute includes"),
        (KEY, {"layout": "huggingface"}, "InvalidArgument", "remove `layout`"),
        (KEY, {"layout": "flat"}, "InvalidArgument", "plain or huggingface"),
    ]:
        reply = kubelet.publish("a", secret, **{"model": PREFIX} | options)
        assert reply.code == code and word in reply.error, (options, reply)
        assert not kubelet.target("a").exists()
    assert len(kubelet.mounts()) == len(list(kubelet.holds.iterdir())) == 1


def test_a_slow_fetch_reports_its_progress_in_time(fake):
    server, kubelet = fake

    def progress():
        reply = kubelet.publish("a", KEY, timeout="1000m", model=PREFIX)
        return reply.code == "Aborted" and reply.error

    assert re.search(r"fetched 1(\.0+)? KiB of 4(\.0+)? KiB", until("there should be progress", progress))
    server.directory = "/cache/holdfast-models/dirs/1/model"
    assert read(kubelet.mount("a", KEY, model=PREFIX)) == {"a": b"a"}


def test_a_lost_mount_is_published_again_or_released(fake):
    """A reboot leaves mount points and holds, but no mounts."""
    server, kubelet = fake
    server.directory = "/cache/holdfast-models/dirs/1/model"
    for pod in "abc":
        run("umount", kubelet.mount(pod, KEY, model=PREFIX))
    assert read(kubelet.mount("a", KEY, model=PREFIX)) == {"a": b"a"}
    kill(kubelet.plugin)
    kubelet.start_plugin()
    assert sorted(hold.name[:5] for hold in kubelet.holds.iterdir()) == ["csi-a", "other"]
    assert (kubelet.unpublish("b").code, kubelet.target("b").exists()) == ("OK", False)
    assert read(kubelet.mount("c", KEY, model=PREFIX)) == {"a": b"a"}


def test_only_a_models_directory_is_mounted_and_only_for_a_pod(fake, folder):
    server, kubelet = fake
    outside = write_files(folder / "outside", {"model/a": b""})
    directories = folder / "disk/holdfast-models/dirs"
    (directories / "2").symlink_to(outside)
    (directories / "1/model/link").symlink_to("../other")
    inner = ["", "1", "1/other", "1/model/../..", "../../../outside/model", "2/model", "1/model/link", "1/model/a"]
    for server.directory in [str(outside), f"{folder}/disk", *(f"{directories}/{path}" for path in inner)]:
        assert kubelet.publish("a", KEY, model=PREFIX).code == "Internal", server.directory
    server.directory = f"{directories}/1/model"
    for reply in kubelet.publish("../../outside", KEY, model=PREFIX), kubelet.unpublish("../../outside"):
        assert reply.code == "InvalidArgument" and "--kubelet-dir" in reply.error
    assert (kubelet.mounts(), [hold.name for hold in kubelet.holds.iterdir()]) == ([], ["other"])


@pytest.mark.long("the other tests call the same methods")
def test_csi_sanity_passes(fake):
    if not SANITY.exists():
        pytest.skip("csi-sanity is not installed")
    _, kubelet = fake
    paths = [f"--csi.{name}dir={kubelet.root}/pods/{name}" for name in ("mount", "staging")]
    # That test creates its volume with a controller, without asking whether there is one.
    tests = ["--ginkgo.focus=Node Service|Identity Service", "--ginkgo.skip=should remove target path"]
    done = run(SANITY, f"--csi.endpoint=unix://{kubelet.socket}", *paths, *tests, "--ginkgo.no-color", check=False)
    assert done.returncode == 0 and int(re.search(r"(\d+) Passed", done.stdout)[1]) >= 10, done.stdout


def container(folder, volume):
    """The command for a shell of an ordinary user, with this machine's programs and the volume at /model."""
    bundle = folder / "bundle"
    (bundle / "rootfs").mkdir(parents=True)
    run("runc", "spec", cwd=bundle)
    spec = json.loads((bundle / "config.json").read_text())
    spec["process"] |= {"terminal": False, "user": {"uid": 1234, "gid": 1234}}
    binds = {path: path for path in ("/usr", "/bin", "/lib", "/lib64") if Path(path).exists()} | {"/model": str(volume)}
    spec["mounts"] = [mount for mount in spec["mounts"] if mount["destination"] in ("/proc", "/dev")] + [
        {"destination": path, "source": source, "type": "bind", "options": ["rbind", "rprivate", "ro"]}
        for path, source in binds.items()
    ]
    (bundle / "config.json").write_text(json.dumps(spec))
    return ["runc", "--root", folder / "runc", "run", "--bundle", bundle, folder.name]


@pytest.mark.long("another test reads a volume without a container")
def test_a_container_reads_its_model_while_everything_is_killed(kubelet, cache, store, folder):
    command = container(folder, kubelet.mount("a", KEY, model=PREFIX))
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as shell:

        def ask(line):
            print(line, file=shell.stdin, flush=True)
            return shell.stdout.readline()

        def check():
            for name, body in FILES.items():
                assert ask(f"sha256sum /model/{name} 2>&1").split()[0] == hashlib.sha256(body).hexdigest()

        check()
        assert "Read-only file system" in ask("touch /model/new 2>&1 && echo written")
        store.s3.put_object(Bucket="models", Key="llm/config.json", Body=b"new")
        for daemon in (cache.daemon, store.daemon, kubelet.plugin):
            kill(daemon)
            check()
        store.restart(**SETTINGS)
        cache.start()
        kubelet.start_plugin()
        assert read(kubelet.mount("b", KEY, model=PREFIX)) == FILES | {"config.json": b"new"}
        check()
    assert (shell.returncode, kubelet.unpublish("a").code, len(kubelet.mounts())) == (0, "OK", 1)
