"""`holdfastd cache` in front of Holdfast and of MinIO, with clients in their default configuration."""

import json
import os
import shutil
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import boto3
import pytest
from botocore.exceptions import ClientError
from harness import TIMEOUT, client, free_port, is_ready, shared, until
from minio_server import ACCESS_KEY, MC, MINIO, SECRET_KEY, find_program, running_minio
from support.hub_models import push, read_files
from support.metrics import samples
from support.model_hub import SETTINGS, HubClient, hub_client
from support.processes import status_field
from support.s3_calls import error_of, set_versioning, tag_set
from support.users import add_user

MIB = 1 << 20
MODEL = os.urandom(20 * MIB + 12345)
# These differ between any two responses, or only the cache and its upstream use them.
IGNORED_HEADERS = ("date", "x-amz-request-id", "x-amz-id-2", "x-ratelimit-", "x-holdfast-")


class Cache:
    def __init__(self, start, folder, *options, **env):
        self.port = free_port()
        self.url = f"http://localhost:{self.port}"
        self.directory = folder / "disk"
        env = {"HOLDFAST_CACHE_DIR": str(self.directory), "HOLDFAST_CACHE_SIZE": "1GiB"} | env
        env["HOLDFAST_CACHE_MIN_FREE"] = "5%"
        self.launch = lambda: start("cache", "--address", f"127.0.0.1:{self.port}", *options, env=env)
        self.start()

    def start(self):
        self.daemon = self.launch()
        until("the cache should listen", lambda: is_ready(self.port, "/_health/serving"), details=self.daemon.output)
        until("the disk should open", lambda: self.metric("disk_cache_healthy"), details=self.daemon.output)

    def restart(self):
        self.flush()
        self.daemon.stop()
        assert self.daemon.ended() == 0
        self.start()

    def flush(self):
        until("the writes should end", lambda: self.metric("disk_cache_queued_bytes") == 0)

    def metric(self, name):
        with urllib.request.urlopen(f"{self.url}/_metrics", timeout=TIMEOUT) as response:
            found = samples(response.read().decode())
        values = [value for series, value in found.items() if series.startswith(f"holdfast_{name}")]
        assert values, name
        return sum(values)

    def fetched(self):
        return self.metric("cache_upstream_bytes_total")

    def s3(self, keys):
        return boto3.client("s3", endpoint_url=self.url, aws_access_key_id=keys[0], aws_secret_access_key=keys[1])


class Holdfast:
    """Two nodes with TLS."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.s3 = cluster.s3()
        self.keys = cluster.facts["access_key"], cluster.facts["secret_key"]
        self.urls = cluster.endpoints
        self.ca = cluster.facts["ca"]

    def add_reader(self, name, document):
        self.cluster.adminctl("policy", "set", name, document)
        return add_user(self.cluster, name, name)

    def disable(self, name):
        self.cluster.adminctl("user", "disable", name)

    def let_age(self):
        pass


class Minio:
    def __init__(self, server):
        self.server = server
        self.s3 = server.s3
        self.keys = ACCESS_KEY, SECRET_KEY
        self.urls = [server.url]
        self.ca = server.ca

    def add_reader(self, name, document):
        self.server.mc("admin", "policy", "create", "old", name, document)
        self.server.mc("admin", "user", "add", "old", name, "password")
        self.server.mc("admin", "policy", "attach", "old", name, "--user", name)
        return name, "password"

    def disable(self, name):
        self.server.mc("admin", "user", "disable", "old", name)

    def let_age(self):
        """An object is cached once its Last-Modified is two seconds old."""
        time.sleep(2)


@pytest.fixture(scope="module")
def holdfast():
    with shared(2, 2, tls=True, env=SETTINGS) as cluster:
        cluster.s3().create_bucket(Bucket="models")
        yield Holdfast(cluster)


def serve_minio(directory, program):
    if not (program and MC):
        pytest.skip("MinIO is not installed")
    with running_minio(directory, tls=True, program=program) as server:
        server.s3.create_bucket(Bucket="models")
        yield Minio(server)


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    yield from serve_minio(tmp_path_factory.mktemp("minio"), MINIO)


@pytest.fixture
def minio_2023(folder):
    yield from serve_minio(folder / "minio", find_program("minio", "ci-minio-2023"))


@pytest.fixture(params=["holdfast", "minio"])
def store(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def cache_of(start, folder):
    def start_cache(store, *more_urls, **env):
        (folder / "certs/CAs").mkdir(parents=True)
        shutil.copy(store.ca, folder / "certs/CAs/ca.crt")
        return Cache(start, folder, "--certs-dir", folder / "certs", "--upstream", *store.urls, *more_urls, **env)

    return start_cache


def get(s3, key, bucket="models", **options):
    """The cache's result, and all that a client sees of the response."""
    try:
        response = s3.get_object(Bucket=bucket, Key=key, **options)
        body = response["Body"].read()
    except ClientError as error:
        response, body = error.response, error.response["Error"]["Code"]
        del response["ResponseMetadata"]["HTTPHeaders"]["date"]
        response["ResponseMetadata"]["HTTPHeaders"].pop("content-length", None)
    metadata = response["ResponseMetadata"]
    headers = {name: value for name, value in metadata["HTTPHeaders"].items() if not name.startswith(IGNORED_HEADERS)}
    headers.pop("connection", None)
    return metadata["HTTPHeaders"].get("x-holdfast-cache"), (metadata["HTTPStatusCode"], headers, body)


def test_a_model_crosses_the_link_once_even_with_a_node_down(store, cache_of, folder):
    cache = cache_of(store, f"https://127.0.0.1:{free_port()}")
    s3 = cache.s3(store.keys)
    (folder / "model").write_bytes(MODEL)
    s3.upload_file(folder / "model", "models", "loaded")
    store.let_age()

    def load_range(first):
        return s3.get_object(Bucket="models", Key="loaded", Range=f"bytes={first}-{first + 3_000_000}")["Body"].read()

    before = cache.fetched()
    with ThreadPoolExecutor(8) as pool:
        assert b"".join(pool.map(load_range, range(0, len(MODEL), 3_000_001))) == MODEL
    assert cache.fetched() - before == len(MODEL)
    cache.restart()
    s3.download_file("models", "loaded", folder / "copy")
    assert (folder / "copy").read_bytes() == MODEL
    url = s3.generate_presigned_url("get_object", {"Bucket": "models", "Key": "loaded"})
    assert urllib.request.urlopen(url, timeout=TIMEOUT).read() == MODEL
    assert cache.fetched() == 0
    assert cache.metric("disk_cache_hit_bytes_total") >= len(MODEL)
    assert cache.metric("cache_upstream_up") == len(store.urls)


@pytest.mark.parametrize("versioned", [False, True])
def test_responses_equal_the_stores_after_every_change(store, cache_of, versioned):
    s3 = cache_of(store).s3(store.keys)
    bucket = "versioned" if versioned else "models"
    if versioned:
        s3.create_bucket(Bucket=bucket)
        set_versioning(s3, bucket)
    name = {"Bucket": bucket, "Key": "a b/ü+changed"}
    changes = [
        lambda: s3.put_object(**name, Body=MODEL[:MIB], Metadata={"a": "1"}, ContentType="a/b", CacheControl="public"),
        lambda: s3.copy_object(**name, CopySource=name, MetadataDirective="REPLACE", Metadata={"b": "2"}),
        lambda: s3.put_object_tagging(**name, Tagging=tag_set(a="1")),
        lambda: s3.put_object(**name, Body=MODEL[1 : MIB + 1]),
        lambda: s3.delete_object(**name),
    ]
    for change in changes:
        etag = change().get("ETag", '"other"')
        store.let_age()
        cached = [{}, {"Range": "bytes=5-700000"}, {"Range": "bytes=-200000"}]
        others = [{"IfMatch": etag}, {"IfNoneMatch": etag}, {"PartNumber": 1}, {"ResponseContentType": "c/d"}]
        for options in [*cached, *others, {"Range": f"bytes={MIB}-"}]:
            _, expected = get(store.s3, name["Key"], bucket, **options)
            for _ in range(2):
                result, seen = get(s3, name["Key"], bucket, **options)
                assert seen[:2] == expected[:2], options
                assert seen[2] == expected[2], options
            assert result == "hit" or options not in cached or change is changes[-1]


@pytest.mark.parametrize("store", ["holdfast", "minio", "minio_2023"], indirect=True)
def test_the_store_authorizes_every_hit(store, cache_of, folder):
    """MinIO of 2023 returns 304 to anyone who knows an object's ETag."""
    cache = cache_of(store)
    allow = {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::models/*"]}
    allow["Condition"] = {"StringEquals": {"s3:ExistingObjectTag/open": "yes"}}
    (folder / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
    keys = store.add_reader("reader", folder / "policy")
    reader = cache.s3(keys)
    name = {"Bucket": "models", "Key": "guarded"}
    store.s3.put_object(**name, Body=MODEL[:MIB], Tagging="open=yes")
    store.let_age()
    assert [get(reader, "guarded")[0] for _ in range(2)] == ["miss", "hit"]

    assert error_of(cache.s3((keys[0], "wrong")).get_object, **name) == "SignatureDoesNotMatch"
    with pytest.raises(urllib.error.HTTPError, match="403"):
        urllib.request.urlopen(f"{cache.url}/models/guarded", timeout=TIMEOUT)
    assert error_of(reader.put_object, **name, Body=MODEL) == "AccessDenied"
    store.s3.put_object_tagging(**name, Tagging=tag_set(open="no"))
    assert error_of(reader.get_object, **name) == "AccessDenied"
    store.s3.put_object_tagging(**name, Tagging=tag_set(open="yes"))
    assert get(reader, "guarded")[0] == "hit"
    store.disable("reader")
    assert get(reader, "guarded")[1][0] == 403


def test_encrypted_objects_are_never_on_the_disk_in_the_clear(store, cache_of):
    cache = cache_of(store)
    s3 = cache.s3(store.keys)
    customer = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    s3.put_object(Bucket="models", Key="sse-c", Body=MODEL[:MIB], **customer)
    s3.put_object(Bucket="models", Key="sse-s3", Body=MODEL[:MIB], ServerSideEncryption="AES256")
    store.let_age()
    for key, options, results in [
        ("sse-c", customer, ["pass", "pass"]),
        ("sse-s3", {}, ["miss", "hit"]),
    ]:
        _, expected = get(store.s3, key, **options)
        assert [get(s3, key, **options) for _ in results] == [(result, expected) for result in results]
    assert get(s3, "sse-c")[1][0] == 400
    cache.flush()
    files = list(cache.directory.rglob("*.blocks"))
    assert files
    assert not any(MODEL[:32] in file.read_bytes() for file in files)


def test_a_removed_kms_key_ends_the_hits(holdfast, cache_of):
    cache = cache_of(holdfast)
    s3 = cache.s3(holdfast.keys)
    hub = HubClient(cache.url, hub_client(holdfast.cluster).token)
    holdfast.cluster.adminctl("kms", "create", "doomed")
    with suppress(s3.exceptions.BucketAlreadyOwnedByYou):
        s3.create_bucket(Bucket="hub")
    key = "models/acme/secret/main/weights"
    s3.put_object(Bucket="hub", Key=key, Body=MODEL[:MIB], ServerSideEncryption="aws:kms", SSEKMSKeyId="doomed")

    def results():
        return get(s3, key, "hub")[0], hub.get("acme/secret/resolve/main/weights").headers["x-holdfast-cache"]

    # The file of a plain directory is cached as its object.
    assert [results(), results()] == [("miss", "hit"), ("hit", "hit")]
    cache.flush()
    assert not any(MODEL[:32] in file.read_bytes() for file in cache.directory.rglob("*.blocks"))
    holdfast.cluster.adminctl("kms", "remove", "doomed", "--force", "--yes")
    until("the store's errors should pass through", lambda: results() == ("pass", "pass"))


def test_hf_download_fetches_only_the_files_that_a_commit_changes(holdfast, cache_of, folder):
    cache = cache_of(holdfast)
    hub = HubClient(cache.url, hub_client(holdfast.cluster).token)
    for number, (readme, most) in enumerate([(b"first", len(MODEL)), (b"first", 0), (b"second", 0)]):
        files = {"model.safetensors": MODEL, "README.md": readme}
        commit = push(holdfast.cluster, folder, "acme/model", files)
        before = cache.fetched()
        home = folder / f"home{number}"
        hub.hf(home, "download", "acme/model")
        assert read_files(home / "hub/models--acme--model/snapshots" / commit) == files
        assert most <= cache.fetched() - before < most + 10_000

    path = f"acme/model/resolve/{commit}/model.safetensors"
    reply = hub.request("GET", path, {"Range": "bytes=7-"})
    assert (reply.status, reply.headers["x-holdfast-cache"], reply.body == MODEL[7:]) == (206, "hit", True)
    for token, status in [(hub.token, 304), ("", 404)]:
        assert (
            HubClient(cache.url, token).request("GET", path, {"If-None-Match": reply.headers["etag"]}).status == status
        )
    assert HubClient(cache.url, "").get(path).status == 404


def test_a_commit_that_claims_another_files_hash_does_not_supply_that_files_bytes(holdfast, cache_of, folder):
    hub = HubClient(cache_of(holdfast).url, hub_client(holdfast.cluster).token)
    s3 = holdfast.cluster.s3()
    honest = push(holdfast.cluster, folder, "acme/claimed", {"model.py": b"right"})
    forged = "a" * 40
    directory = "models/acme/claimed"
    listed = json.load(s3.get_object(Bucket="hub", Key=f"{directory}/.commits/{honest}")["Body"])
    written = s3.put_object(Bucket="hub", Key=f"{directory}/{forged}/model.py", Body=b"wrong")
    listed["files"]["model.py"]["etag"] = written["ETag"]
    s3.put_object(Bucket="hub", Key=f"{directory}/.commits/{forged}", Body=json.dumps(listed).replace(honest, forged))
    for commit, body in [(forged, b"wrong"), (honest, b"right")] * 2:
        assert hub.get(f"acme/claimed/resolve/{commit}/model.py").body == body


def test_200_readers_stay_within_the_memory(holdfast, cache_of):
    cache = cache_of(holdfast, HOLDFAST_MEMORY="256MiB")
    part = os.urandom(8 * MIB)
    holdfast.s3.put_object(Bucket="models", Key="large", Body=part * 40)
    url = cache.s3(holdfast.keys).generate_presigned_url("get_object", {"Bucket": "models", "Key": "large"})

    def read_part(number):
        first = number % 40 * len(part)
        request = urllib.request.Request(url, headers={"Range": f"bytes={first + 9}-{first + len(part) - 1}"})
        while True:
            # A busy machine may keep a reader queued until it gets SlowDown.
            with suppress(urllib.error.HTTPError), urllib.request.urlopen(request, timeout=TIMEOUT) as response:
                # The cache's buffers for this reader fill meanwhile.
                time.sleep(0.5)
                return response.read() == part[9:]

    with ThreadPoolExecutor(200) as pool:
        assert all(pool.map(read_part, range(400)))
    assert status_field(cache.daemon.process.pid, "VmHWM") << 10 < 256 * MIB


def test_errors_say_that_the_store_is_down(start, folder):
    port = free_port()
    cache = Cache(start, folder, HOLDFAST_UPSTREAM=f"http://127.0.0.{{1...2}}:{port}", HOLDFAST_CLUSTER_SECRET="s" * 32)
    with pytest.raises(ClientError, match=f"ServiceUnavailable.*cannot reach the store.*127.0.0.[12]:{port}"):
        client(cache.url, "user", "password").get_object(Bucket="models", Key="model")
    reply = HubClient(cache.url, "").request("HEAD", "acme/model/resolve/main/config.json")
    assert (reply.status, "cannot reach the store" in reply.headers["x-error-message"]) == (503, True)
    assert not is_ready(cache.port)
    for text in ["HOLDFAST_CLUSTER_SECRET is set, but a cache needs no secret", f"http://127.0.0.2:{port} is down"]:
        until("the log should explain", lambda text=text: text in cache.daemon.output(), details=cache.daemon.output)

    start("--address", f"127.0.0.1:{port}")
    until("the cache should find the store", lambda: is_ready(cache.port), details=cache.daemon.output)
