"""The guarantees of a cache's model directories (INV-CACHE-5), with a real node, a cache without privileges, and the
request itself instead of `adminctl`. DIRECTORY_SEED and DIRECTORY_STEPS select another trial, or a longer one."""

import ctypes
import http.client
import json
import mmap
import os
import random
import signal
import subprocess
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import boto3
import pytest
from botocore.config import Config
from harness import TIMEOUT, costly, free_port, is_ready, shared, until
from support.hub_models import push, read_files
from support.metrics import samples
from support.model_hub import SETTINGS
from support.model_paths import cache_path
from support.users import add_user

MIB = 1 << 20
SEED = int(os.environ.get("DIRECTORY_SEED", "1"))
STEPS = int(os.environ.get("DIRECTORY_STEPS", "27"))
# Root without capabilities obeys the modes of its own files, as any other user does.
UNPRIVILEGED = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
LIBC = ctypes.CDLL(None)


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 2, env=SETTINGS) as made:
        made.s3().create_bucket(Bucket="models")
        yield made


class Cache:
    def __init__(self, start, folder, cluster, size, *, before=UNPRIVILEGED, **env):
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.root = folder / "disk/holdfast-models"
        self.keys = cluster.facts["access_key"], cluster.facts["secret_key"]
        self.s3 = cluster.s3()
        self.signers = {}
        env |= {"HOLDFAST_CACHE_DIR": str(folder / "disk"), "HOLDFAST_CACHE_SIZE": size}
        env["HOLDFAST_CACHE_MIN_FREE"] = "5%"
        args = "cache", "--address", f"127.0.0.1:{self.port}", "--upstream", cluster.endpoints[0]
        self.launch = lambda: start(*args, env=env, before=before)
        self.start()

    def start(self):
        self.daemon = self.launch()
        until("the cache should be ready", lambda: is_ready(self.port), details=self.daemon.output)
        until("the disk should open", lambda: self.metric("disk_cache_capacity_bytes"))

    def kill(self, *, age=0):
        self.stop(age=age)
        self.start()

    def stop(self, *, age):
        """`age` moves all hand-outs that many seconds into the past."""
        self.daemon.stop(signal.SIGKILL)
        for manifest in self.root.glob("dirs/*/manifest.json"):
            os.utime(manifest, (time.time() - age,) * 2)

    def metric(self, name):
        with urllib.request.urlopen(f"{self.url}/_metrics", timeout=TIMEOUT) as response:
            found = samples(response.read().decode())
        return sum(value for series, value in found.items() if series.startswith(f"holdfast_{name}"))

    def sign(self, key, keys):
        if keys not in self.signers:
            login = {"aws_access_key_id": keys[0], "aws_secret_access_key": keys[1]}
            config = Config(signature_version="s3v4")
            self.signers[keys] = boto3.client("s3", "us-east-1", endpoint_url=self.url, config=config, **login)
        return self.signers[keys].generate_presigned_url("get_object", {"Bucket": "models", "Key": key})

    def request(self, prefix, keys=None):
        """Root lists the files, so only the cache can refuse a caller."""
        files = [
            {
                "path": row["Key"].removeprefix(prefix),
                "target": self.sign(row["Key"], keys or self.keys).removeprefix(self.url),
                "size": row["Size"],
                "etag": row["ETag"],
            }
            for row in self.s3.list_objects_v2(Bucket="models", Prefix=prefix)["Contents"]
        ]
        return json.dumps({"model": f"s3://models/{prefix}", "reader_uid": os.geteuid(), "files": files}).encode()

    def post(self, request):
        """The last event, or a failure if the cache was killed."""
        url = f"{self.url}/_cache/directory"
        with suppress(OSError, http.client.HTTPException), urllib.request.urlopen(url, request, TIMEOUT) as response:
            return json.loads(response.read().splitlines()[-1])
        return {"event": "failed", "kind": "killed"}

    def path(self, prefix):
        last = self.post(self.request(prefix))
        assert last["event"] == "ready", last
        return Path(last["path"])


def put(s3, prefix, files):
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda path: s3.put_object(Bucket="models", Key=prefix + path, Body=files[path]), files))


def own_key(cluster):
    return {f"HOLDFAST_CACHE_{name.upper()}": cluster.facts[name] for name in ("access_key", "secret_key")}


def corrupt(path, offset, *, is_silent):
    """A failing disk leaves the mtime alone, and another program does not."""
    before = path.stat()
    path.chmod(0o644)
    with path.open("r+b", buffering=0) as file:
        [byte] = os.pread(file.fileno(), 1, offset)
        os.pwrite(file.fileno(), bytes([byte ^ 0xFF]), offset)
    if is_silent:
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def map_and_close(path):
    """Python's own mmap would keep the file open."""
    LIBC.mmap.restype = ctypes.c_void_p
    with path.open("rb") as file:
        arguments = ctypes.c_size_t(MIB), mmap.PROT_READ, mmap.MAP_SHARED, file.fileno(), ctypes.c_long(0)
        return ctypes.c_void_p(LIBC.mmap(None, *arguments))


def test_a_warm_hand_out_moves_no_data(cluster, start, folder):
    files = {f"{number}.bin": os.urandom(5000) for number in range(200)}
    put(cluster.s3(), "many/", files)
    cache = Cache(start, folder, cluster, "64MiB")
    path = cache.path("many/")
    assert read_files(path) == files
    before = cache.metric("cache_upstream_bytes_total")
    request = cache.request("many/")
    began = time.monotonic()
    last = cache.post(request)
    print(f"a warm hand-out of 200 files took {time.monotonic() - began:.3f} s")
    assert (last["path"], last["was_filled"], last["is_private"]) == (str(path), False, True)
    assert cache.metric("cache_upstream_bytes_total") == before
    assert cache.metric('cache_directory_requests_total{result="hit"}') == 1


def test_mapped_and_mounted_directories_are_not_evicted(cluster, start, folder):
    for number in range(4):
        put(cluster.s3(), f"used/{number}/", {"w": os.urandom(20 * MIB)})
    cache = Cache(start, folder, cluster, "64MiB")
    mapped, mounted, idle = (cache.path(f"used/{number}/") for number in range(3))
    (folder / "volume").mkdir()
    script = 'mount --bind "$0" "$1" && echo mounted && exec cat'
    command = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, mounted, folder / "volume"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as container:
        assert container.stdout.readline() == b"mounted\n"
        mapping = map_and_close(mapped / "w")
        cache.kill(age=3600)
        cache.path("used/3/")
        assert [path.exists() for path in (mapped, mounted, idle)] == [True, True, False]
        assert cache.post(cache.request("used/2/"))["kind"] == "no_space"
    cache.path("used/2/")
    assert [path.exists() for path in (mapped, mounted)] == [True, False]
    LIBC.munmap(mapping, ctypes.c_size_t(MIB))


@costly
@pytest.mark.parametrize("options", [[], ["--pin"]], ids=["unpinned", "pinned"])
def test_idle_directories_make_way_for_warming(cluster, start, folder, options):
    """The oldest directory is in use, as that of a long-running server is."""
    for number in range(5):
        put(cluster.s3(), f"way/{number}/", {"w": os.urandom(3 * MIB)})
    for name, mib in (("fits", 9), ("large", 14)):
        put(cluster.s3(), f"way/{name}/", {"w": os.urandom(mib * MIB)})
    machine = f"way-{len(options)}"
    cache = Cache(start, folder, cluster, "16MiB", HOLDFAST_CACHE_NAME=machine, **own_key(cluster))
    used, *idle = (cache.path(f"way/{number}/") for number in range(5))
    with (used / "w").open("rb"):
        cache.stop(age=3600)
        os.utime(used.parent / "manifest.json", (time.time() - 30 * 86400,) * 2)
        cache.start()
        try:
            if not options:
                cluster.adminctl("cache", "warm", "s3://models/way/large/", "--on", machine, "--no-wait")
                why = "does not fit beside the directories"
                until("status should say why", lambda: why in json.dumps(cluster.ask("cache", "status")))
                cluster.adminctl("cache", "forget", "s3://models/way/large/")
                assert all(path.exists() for path in idle)
            cluster.adminctl("cache", "warm", "s3://models/way/fits/", "--on", machine, *options)
            assert cache.metric("cache_upstream_bytes_total") < 10 * MIB
            assert used.exists() and len(list(cache.root.glob("files/*.sums"))) == 2
        finally:
            cache.daemon.stop()
            for name in ("fits", "large"):
                cluster.adminctl("cache", "forget", f"s3://models/way/{name}/", check=False)


def test_an_anonymous_request_takes_little_memory_and_few_directories(cluster, start, folder):
    cache = Cache(start, folder, cluster, "16MiB")

    def refusal(model, host, paths):
        files = [{"path": path, "target": "/models/w", "size": 1} for path in paths]
        body = json.dumps({"model": model, "files": files}).encode()
        request = urllib.request.Request(f"{cache.url}/_cache/directory", body, {"Host": host})
        with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
            return json.loads(response.read().splitlines()[-1])["message"]

    assert "Host is too long" in refusal("m", "a." * 4000, ["w"])
    assert len(refusal("\1" * 2000, "localhost", ["w"])) < 400, "each file's name has all of the model's"
    assert "subdirectories" in refusal("m", "localhost", [f"{number}/" * 63 + "w" for number in range(400)])


def test_a_reader_that_an_acl_cannot_name_opens_the_directory_to_nobody(cluster, start, folder):
    put(cluster.s3(), "unmapped/", {"w": b"weights"})
    cache = Cache(start, folder, cluster, "16MiB", before=["unshare", "--map-root-user"])
    last = cache.post(json.dumps(json.loads(cache.request("unmapped/")) | {"reader_uid": 4321}).encode())
    assert "user 4321 is not in its user namespace" in last.get("message", ""), last
    assert not list(cache.root.glob("dirs/*"))


def test_the_slow_pass_does_not_keep_a_directory_in_use(cluster, start, folder):
    """The pass starts with the cache. Its open file once made the only other model count as in use."""
    cache = Cache(start, folder, cluster, "48MiB")
    for number in range(2):
        put(cluster.s3(), f"turns/{number}/", {"w": os.urandom(32 * MIB)})
    requests = [cache.request(f"turns/{number}/") for number in range(2)]
    for request in requests * 3:
        cache.stop(age=3600)
        cache.daemon = cache.launch()
        deadline = time.monotonic() + TIMEOUT
        while (last := cache.post(request)).get("kind") in ("killed", "unavailable"):
            assert time.monotonic() < deadline, last
        assert last["event"] == "ready", last


def test_a_pin_uses_the_directory_and_status_names_a_repair(cluster, start, folder):
    weights = os.urandom(40 * MIB)
    put(cluster.s3(), "pinned/", {"w": weights})
    cache = Cache(start, folder, cluster, "64MiB", **own_key(cluster))
    cluster.adminctl("cache", "warm", "s3://models/pinned/", "--pin")
    path = cache.path("pinned/")
    assert cache.metric("cache_upstream_bytes_total") < 41 * MIB
    assert cache.metric("disk_cache_used_bytes") < 41 * MIB
    corrupt(path / "w", 35 * MIB, is_silent=True)
    cache.kill(age=30 * 86400)
    named = '"w" of "s3://models/pinned/" was corrupt'
    until("status should name the file", lambda: named in " ".join(cluster.adminctl("cache", "status").stdout.split()))
    assert read_files(path) == {"w": weights}
    cluster.adminctl("cache", "forget", "s3://models/pinned/")


def test_the_caches_key_repairs_a_commit_that_was_fetched_once(cluster, start, folder):
    files = {"config.json": os.urandom(MIB), "model.safetensors": os.urandom(11 * MIB)}
    push(cluster, folder, "acme/model", files)
    cache = Cache(start, folder, cluster, "64MiB", **own_key(cluster))
    path = Path(cache_path(cache.url, "acme/model", env=cluster.login).stdout.strip())
    assert cache.metric("cache_upstream_bytes_total") < 12.5 * MIB, "a hash has not matched"
    corrupt(path / "model.safetensors", 5, is_silent=True)
    cache.kill()
    until(
        "the file should be repaired", lambda: cache.metric("cache_repaired_files_total"), details=cache.daemon.output
    )
    assert read_files(path) == files


class Trial:
    """Models of the same names and sizes in a cache that has space for only some of them."""

    def __init__(self, cluster, cache):
        self.cluster = cluster
        self.cache = cache
        self.random = random.Random(SEED)
        self.users = {name: add_user(cluster, name, "readonly") for name in ("ann", "bob")}
        self.revoked = set()
        self.models = {f"trial/{number}/": {} for number in range(3)}
        self.given = {}
        self.refusals = 0
        for prefix in self.models:
            for name in ("config", "a/weights", "b/weights"):
                self.overwrite(prefix, name)

    def overwrite(self, prefix, name=None):
        name = name or self.random.choice(sorted(self.models[prefix]))
        size = self.random.choice([0, 900] if name == "config" else [MIB, 9 * MIB + 1])
        self.models[prefix][name] = self.random.randbytes(size)
        put(self.cache.s3, prefix, {name: self.models[prefix][name]})

    def revoke(self, _prefix):
        self.revoked ^= {"bob"}
        self.cluster.adminctl("user", "disable" if self.revoked else "enable", "bob")

    def ask_around_revocation(self, prefix):
        self.ask(prefix, name="bob")
        self.revoke(prefix)
        self.ask(prefix, name="bob")

    def ask(self, prefix, meanwhile=None, name=None):
        name = name or self.random.choice(sorted(self.users))
        request = self.cache.request(prefix, tuple(self.users[name]))
        files = dict(self.models[prefix])
        was_revoked = name in self.revoked
        with ThreadPoolExecutor(2) as pool:
            replies = [pool.submit(self.cache.post, request) for _ in range(2)]
            if meanwhile:
                time.sleep(self.random.random() / 10)
                meanwhile(prefix)
        for last in (reply.result() for reply in replies):
            if last["event"] == "ready":
                assert not (was_revoked and name in self.revoked), "a wrong grant"
                assert self.given.setdefault(Path(last["path"]), files) == files
                assert read_files(Path(last["path"])) == files, "a wrong byte"
            elif not meanwhile:
                assert last["kind"] == ("denied" if was_revoked else "no_space"), last
                self.refusals += was_revoked

    def disturb(self, prefix):
        self.overwrite(prefix, "b/weights")
        self.ask(prefix, self.random.choice([self.kill, self.overwrite, self.revoke]))

    def kill(self, _prefix):
        self.cache.kill(age=3600)

    def damage(self, prefix):
        """A hand-out notices silent corruption only after a read of the proxy or the slow pass."""
        paths = [path / "a/weights" for path, files in self.given.items() if files == self.models[prefix]]
        paths = [path for path in paths if path.exists()]
        if not paths:
            return
        is_silent = self.random.random() < 0.5
        corrupt(paths[0], self.random.randrange(MIB), is_silent=is_silent)
        if is_silent:
            self.cache.kill()
            with urllib.request.urlopen(self.cache.sign(f"{prefix}a/weights", self.cache.keys)) as response:
                assert response.read() == self.models[prefix]["a/weights"], "a wrong byte from the proxy"
        assert self.cache.path(prefix) == paths[0].parents[1]

    def check_directories(self):
        """A directory is whole and unchanged, or gone."""
        for path, files in self.given.items():
            with suppress(FileNotFoundError):
                assert read_files(path) == files or not path.exists()


def test_a_seeded_trial_has_no_wrong_byte_and_no_wrong_grant(cluster, start, folder):
    trial = Trial(cluster, Cache(start, folder, cluster, "40MiB"))
    actions = [trial.ask, trial.disturb] * 3 + [trial.overwrite, trial.ask_around_revocation, trial.damage]
    for step in range(STEPS):
        if step % len(actions) == 0:
            trial.random.shuffle(actions)
        actions[step % len(actions)](trial.random.choice(sorted(trial.models)))
        trial.check_directories()
    assert len(trial.given) > 3 and trial.refusals > 0, "the trial has tested too little"
