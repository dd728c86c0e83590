"""`adminctl cache path`, with a node and with MinIO behind the cache."""

import json
import os
import signal
import threading
from functools import partial
from subprocess import PIPE, Popen

import boto3
import pytest
from harness import BIN, TIMEOUT, free_port, run, shared, until
from minio_server import ACCESS_KEY, SECRET_KEY, running_minio
from support.hub_models import push, read_files
from support.hub_upstream import pull_upstream
from support.model_hub import hub_client
from support.model_paths import NOBODY, PathCache, as_user, aws_keys, cache_path
from support.releases import old as old
from support.source_proxy import SourceProxy
from support.users import add_user

FILES = {
    "config.json": b"{}",
    "empty": b"",
    "model.safetensors": os.urandom((3 << 20) + 1),
    "checkpoint-1/optimizer.pt": os.urandom(1000),
    "docs/a b+c%20ü?.md": b"awkward",
}


@pytest.fixture(scope="module")
def upstream():
    with pull_upstream() as made:
        yield made


@pytest.fixture(scope="module")
def cluster(upstream):
    with shared(1, 2, env=upstream.settings("pulled/*")) as made:
        made.s3().create_bucket(Bucket="models")
        yield made


@pytest.fixture
def cache(cluster, start, folder):
    return PathCache(start, folder, cluster.endpoints[0], cluster.login)


@pytest.fixture
def watched(cluster, start, folder):
    """A cache, and the proxy through which it reaches the node."""
    with SourceProxy(cluster.endpoints[0].removeprefix("http://")) as proxy:
        yield PathCache(start, folder, proxy.url, cluster.login), proxy
        proxy.shutdown()


def put(s3, prefix, files):
    for path, content in files.items():
        s3.put_object(Bucket="models", Key=f"{prefix}/{path}", Body=content)


def only(*paths):
    return {path: FILES[path] for path in paths}


def check_prefix(cache, s3):
    put(s3, "v1", FILES | {"": b"", "docs/": b""})
    put(s3, "v10", {"other": b"another model"})
    first = cache.path("s3://models/v1")
    assert read_files(first) == FILES
    assert cache.path("s3://models/v1/") == first
    selected = cache.path("s3://models/v1", "--include", "*.json", "--include", "*t*", "--exclude", "checkpoint-*/")
    assert read_files(selected) == only("config.json", "empty", "model.safetensors")
    put(s3, "v1", {"config.json": b"[]"})
    assert read_files(cache.path("s3://models/v1")) == FILES | {"config.json": b"[]"}
    assert read_files(first) == FILES
    assert "--include '*.gguf' selects no file" in cache.refusal("s3://models/v1", "--include", "*.gguf")
    assert "s3://models/absent/: it has no files" in cache.refusal("s3://models/absent")
    assert "NoSuchBucket" in cache.refusal("s3://absent/v1")
    assert "s3:ListBucket" in cache.refusal("s3://models/v1", env={})


def test_a_prefix_becomes_a_directory(cluster, cache):
    check_prefix(cache, cluster.s3())
    assert "needs a model of the hub" in cache.refusal("s3://models/v1", "--hub-cache")
    assert "only one of" in cache.refusal("s3://models/v1", env={"AWS_ACCESS_KEY_ID": "alone"})


def test_a_prefix_of_minio_in_another_region_becomes_a_directory(start, folder):
    with running_minio(folder / "minio", MINIO_SITE_REGION="eu-west-1") as minio:
        minio.mc("mb", "old/models")
        cache = PathCache(start, folder, minio.url, aws_keys((ACCESS_KEY, SECRET_KEY)))
        check_prefix(cache, minio.s3)
        assert "the store has no model hub" in cache.refusal("acme/model")
        assert (
            "offers no model directories"
            in cache_path(minio.url, "s3://models/v1", env=cache.login, check=False).stderr
        )


def test_a_revision_becomes_a_directory_and_a_hugging_face_cache(cluster, cache, folder):
    first = push(cluster, folder, "acme/model", FILES)
    cluster.adminctl("hub", "tag", "acme/model", "v1")
    cluster.adminctl("hub", "alias", "acme/model", "acme/former")
    push(cluster, folder, "acme/model", {"config.json": b"[]"})
    token = {"HF_TOKEN": hub_client(cluster).token}
    assert read_files(cache.path("acme/model", env=token)) == FILES | {"config.json": b"[]"}
    for name in (f"acme/model@{first[:10]}", f"s3://hub/models/acme/model/{first}"):
        assert read_files(cache.path(name)) == FILES
    assert read_files(cache.path("acme/model@v1", "--include", "*.json")) == only("config.json")

    root = cache.path("acme/former@v1", "--hub-cache")
    snapshot = root / "models--acme--former/snapshots" / first
    assert read_files(root / "models--acme--former/refs") == {"main": first.encode(), "v1": first.encode()}
    assert read_files(snapshot) == FILES
    view = json.loads(cache_path(cache.url, "acme/former@v1", "--json", env=token).stdout)
    assert view == {"path": str(snapshot), "hub_cache": str(root), "commit": first}
    assert "RevisionNotFound" in cache.refusal("acme/model@absent")
    assert "RepoNotFound" in cache.refusal("acme/absent")
    assert "cannot get acme/model@main" in cache.refusal("acme/model", env={})


def test_only_the_selected_files_are_pulled_through(upstream, cache):
    model = upstream.add("pulled/model", {"config.json": b"{}", "a.bin": b"a" * 5000, "b.bin": b"b" * 70000})
    assert read_files(cache.path(model.name, "--exclude", "b.bin")) == {"config.json": b"{}", "a.bin": b"a" * 5000}
    assert model.sent_bytes < 70000


def test_the_callers_key_is_checked_each_time(cluster, cache, folder):
    put(cluster.s3(), "checked", FILES)
    push(cluster, folder, "acme/checked", FILES)
    keys = aws_keys(add_user(cluster, "loader", "readwrite"))
    login = {name.lower(): value for name, value in keys.items()}
    sts = boto3.client("sts", endpoint_url=cluster.endpoints[0], region_name="us-east-1", **login)
    issued = sts.assume_role(RoleArn="arn:aws:iam::0:role/unused", RoleSessionName="loader")["Credentials"]
    temporary = aws_keys((issued["AccessKeyId"], issued["SecretAccessKey"]))
    temporary["AWS_SESSION_TOKEN"] = issued["SessionToken"]
    callers = [("s3://models/checked", keys), ("s3://models/checked", temporary), ("acme/checked", keys)]
    for model, env in callers:
        assert read_files(cache.path(model, env=env)) == FILES
    assert "the hub takes no temporary credentials" in cache.refusal("acme/checked", env=temporary)
    cluster.adminctl("user", "disable", "loader")
    for model, env in callers:
        refusal = cache.refusal(model, env=env)
        assert "use an access key" in refusal
        assert env["AWS_SECRET_ACCESS_KEY"] not in refusal


def test_only_the_named_reader_can_enter(cluster, cache):
    def can_read(*options):
        path = cache.path("s3://models/readers", *options) / "config.json"
        return run(*as_user(NOBODY), "cat", path, check=False).returncode == 0

    put(cluster.s3(), "readers", only("config.json"))
    assert not can_read()
    assert not can_read("--reader", NOBODY - 1)
    assert can_read("--reader", NOBODY)
    assert can_read("--any-reader")


@pytest.mark.parametrize("written", [["index"], ["a", "b"]], ids=["added", "overwritten"])
def test_a_prefix_that_changes_during_the_fill_is_not_mixed(cluster, watched, written):
    """The store changes once it has sent the first file."""
    cache, proxy = watched
    s3 = cluster.s3()
    prefix = f"changing-{written[0]}"
    before = {"a": b"old a", "b": b"old b"}
    new = {path: f"new {path}".encode() for path in written}
    once = threading.Lock()

    def change(exchange):
        if exchange.path == f"/models/{prefix}/a" and once.acquire(blocking=False):
            put(s3, prefix, new)

    put(s3, prefix, before)
    proxy.change = change
    assert read_files(cache.path(f"s3://models/{prefix}")) == before | new


def test_the_command_shows_progress_and_outlasts_a_restart_of_the_cache(cluster, watched):
    cache, proxy = watched
    put(cluster.s3(), "restart", FILES)
    asked = threading.Event()
    restarted = threading.Event()

    def stall(exchange):
        if exchange.path.endswith("safetensors") and len(exchange.body) > 1:
            asked.set()
            restarted.wait(TIMEOUT)

    proxy.change = stall
    line = [BIN / "adminctl", "--endpoint", cache.url, "cache", "path", "s3://models/restart"]
    with Popen(line, env=cache.login, stdout=PIPE, stderr=PIPE, text=True) as command:
        assert " %, " in command.stderr.readline()
        assert asked.wait(TIMEOUT)
        cache.daemon.stop(signal.SIGKILL)
        restarted.set()
        cache.start()
        output, errors = command.communicate(timeout=TIMEOUT)
    assert command.returncode == 0, errors
    assert read_files(output.strip()) == FILES


def test_a_wrong_endpoint_is_named(cluster):
    put(cluster.s3(), "wrong", FILES)
    node = cache_path(cluster.endpoints[0], "s3://models/wrong", env=cluster.login, check=False)
    assert (node.returncode, node.stdout) == (1, "")
    assert "so it is a node" in node.stderr
    assert "run `holdfastd cache` on this machine" in node.stderr
    closed = cache_path(f"http://127.0.0.1:{free_port()}", "acme/model", env={}, check=False)
    assert "check that `holdfastd cache` runs there" in closed.stderr


@pytest.mark.parametrize("release", ["this", pytest.param("last", marks=pytest.mark.long("it needs the last release"))])
def test_a_cache_warms_only_the_selected_files(cluster, start, folder, release, request):
    if release == "last":
        start = partial(start, binary=request.getfixturevalue("old"))
    key = {
        "HOLDFAST_CACHE_ACCESS_KEY": "warmer",
        "HOLDFAST_CACHE_SECRET_KEY": add_user(cluster, "warmer", "consoleAdmin")[1],
    }
    cache = PathCache(start, folder, cluster.endpoints[0], cluster.login, **key)
    files = {"model.bin": os.urandom(1 << 20), "checkpoint-1/model.bin": os.urandom(2 << 20)}
    put(cluster.s3(), "warmed", files)
    push(cluster, folder, "acme/warmed", files)
    expected = {}
    for target in ("s3://models/warmed", "acme/warmed@main"):
        for option, size in (("--exclude", 1 << 20), ("--include", 2 << 20)):
            cluster.adminctl("cache", "warm", target, "--pin", "--no-wait", option, "checkpoint-*/")
            expected[f"{target} {option} checkpoint-*/*"] = size
        refused = cluster.adminctl("cache", "warm", target, "--include", "*.gguf", check=False)
        assert "--include '*.gguf' selects no file" in refused.stderr

    def ready():
        machines = cluster.ask("cache", "status")["gateways"]
        requests = [request for machine in machines for request in machine["requests"].items()]
        return {name: it["total_bytes"] for name, it in requests if it["state"] == "ready"}

    until("the selected files should be cached", lambda: ready() == expected, details=ready)
    assert cache.metric("disk_cache_pinned_bytes") >= 6 << 20
    cluster.adminctl("cache", "forget", "s3://models/warmed")
    cluster.adminctl("cache", "forget", "acme/warmed --include checkpoint-*/*")
    [left] = cluster.ask("cache", "status")["requests"]
    assert left["target"] == "acme/warmed@main --exclude checkpoint-*/*"
    cluster.adminctl("cache", "forget", "acme/warmed")
    cache.daemon.stop()
