"""`holdfastd cache` in front of Holdfast and of MinIO, with clients in their default configuration."""

import hashlib
import json
import os
import re
import shutil
import signal
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import count

import boto3
import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from harness import BIN, ROOT, TIMEOUT, client, costly, free_port, is_ready, run, shared, until
from minio_server import ACCESS_KEY, MC, MINIO, SECRET_KEY, find_program, running_minio
from support.hub_models import content_hash, content_key, damage, download_original, push, read_files
from support.metrics import documented, samples
from support.model_hub import SETTINGS, HubClient, hub_client
from support.processes import status_field
from support.recipes import Page
from support.releases import old as old
from support.s3_calls import error_of, set_versioning, tag_set
from support.users import add_user

MIB = 1 << 20
MODEL = os.urandom(20 * MIB + 12345)
# These differ between any two responses, or only the cache and its upstream use them.
IGNORED_HEADERS = ("date", "x-amz-request-id", "x-amz-id-2", "x-ratelimit-", "x-holdfast-")
MANUAL = Page("serving-models.md")
LOADERS = ROOT / "target/ci-loaders/bin"
NUMBERS = count()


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

    def wait_for_requests(self, ready):
        def is_done():
            return self.metric('disk_cache_requests{state="ready"}') == ready

        until("the requests should be ready", is_done, details=self.daemon.output)

    def hits(self, s3, key, body, bucket="models"):
        """Reads unaligned ranges, as a loader does, and returns whether none came from the store."""
        before = self.metric("disk_cache_miss_bytes_total")
        for first in range(0, len(body), 3_000_001):
            _, (_, _, part) = get(s3, key, bucket, Range=f"bytes={first}-{first + 3_000_000}")
            assert part == body[first : first + 3_000_001]
        return self.metric("disk_cache_miss_bytes_total") == before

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
        home = folder / f"cache{next(NUMBERS)}"
        (home / "certs/CAs").mkdir(parents=True)
        shutil.copy(store.ca, home / "certs/CAs/ca.crt")
        return Cache(start, home, "--certs-dir", home / "certs", "--upstream", *store.urls, *more_urls, **env)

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
                if "content-security-policy" not in expected[1]:
                    # The cache adds the sandbox that MinIO does not send.
                    assert seen[1].pop("content-security-policy", "sandbox ").startswith("sandbox ")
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


@costly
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
    cache = cache_of(holdfast)
    hub = HubClient(cache.url, hub_client(holdfast.cluster).token)
    s3 = holdfast.cluster.s3()
    right, wrong = os.urandom(MIB), os.urandom(MIB)
    forged = "a" * 40
    directory = "models/acme/claimed"
    push(holdfast.cluster, folder, "acme/other", {"w.bin": right})
    claim = {"hub-hash": content_hash(right)}
    written = s3.put_object(Bucket="hub", Key=f"{directory}/{forged}/w.bin", Body=wrong, Metadata=claim)
    honest = push(holdfast.cluster, folder, "acme/claimed", {"w.bin": right})
    listed = json.load(s3.get_object(Bucket="hub", Key=f"{directory}/.commits/{honest}")["Body"])
    listed["files"]["w.bin"] |= {"etag": written["ETag"], "by_content": False}
    s3.put_object(Bucket="hub", Key=f"{directory}/.commits/{forged}", Body=json.dumps(listed))
    for commit, body in [(forged, wrong), (honest, right)] * 2:
        assert hub.get(f"acme/claimed/resolve/{commit}/w.bin").body == body
        assert get(cache.s3(holdfast.keys), f"{directory}/{commit}/w.bin", "hub", Range="bytes=0-")[1][2] == body


@costly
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
    for text in ["HOLDFAST_CLUSTER_SECRET is set, but a cache does not need it", f"http://127.0.0.2:{port} is down"]:
        until("the log should explain", lambda text=text: text in cache.daemon.output(), details=cache.daemon.output)

    start("--address", f"127.0.0.1:{port}")
    until("the cache should find the store", lambda: is_ready(cache.port), details=cache.daemon.output)


def add_cache_key(store, folder, may_report=True):
    """A new user with the manual's policy, as the cache's settings."""
    policy = json.loads(MANUAL.blocks("Warm and pin models")[0])
    if isinstance(store, Minio) or not may_report:
        policy["Statement"].pop()
    (folder / "cache-policy").write_text(json.dumps(policy))
    keys = store.add_reader(f"cache{next(NUMBERS)}", folder / "cache-policy")
    return {"HOLDFAST_CACHE_ACCESS_KEY": keys[0], "HOLDFAST_CACHE_SECRET_KEY": keys[1]}


@pytest.fixture
def nodes(holdfast):
    """The cluster, without the requests and the killed caches of earlier tests."""
    view = holdfast.cluster.ask("cache", "status")
    for request in view["requests"]:
        holdfast.cluster.adminctl("cache", "forget", request["target"])
    for name in {machine["name"] for machine in view["gateways"]}:
        holdfast.cluster.adminctl("cache", "forget", "--machine", name)
    return holdfast.cluster


@costly
def test_pins_reach_the_chosen_caches_also_if_they_join_or_restart_later(holdfast, nodes, cache_of, folder):
    secret = os.urandom(9 * MIB + 1)
    bodies = {"warm/a b+ü": MODEL, "warm/secret": secret, "warm/config": b"{}", "warm/empty": b""}
    for name, body in bodies.items():
        options = {"ServerSideEncryption": "AES256"} if "secret" in name else {}
        holdfast.s3.put_object(Bucket="models", Key=name, Body=body, **options)
    key = add_cache_key(holdfast, folder)
    first, other = (cache_of(holdfast, HOLDFAST_CACHE_NAME=name, **key) for name in ("a1", "b1"))
    done = nodes.ask("cache", "warm", "s3://models/warm/", "--pin", "--on", "a*")
    assert [(it["name"], it["progress"]["objects"]) for it in done["gateways"]] == [(f"a1:{first.port}", 3)]
    late = cache_of(holdfast, HOLDFAST_CACHE_NAME="a2", **key)
    late.wait_for_requests(1)

    first.daemon.stop(signal.SIGKILL)
    for path in first.directory.rglob("*.blocks"):
        with path.open("r+b") as file:
            file.write(b"corrupt")
    first.start()
    first.wait_for_requests(1)
    # The encrypted object, and the first chunk of the others.
    assert 9 * MIB < first.metric("disk_cache_written_bytes_total") < 18 * MIB
    for cache in (first, late):
        assert all(cache.hits(cache.s3(holdfast.keys), name, body) for name, body in bodies.items())
    assert not any(secret[:32] in path.read_bytes() for path in late.directory.rglob("*.blocks"))
    assert other.metric("disk_cache_files") == 0

    late.daemon.stop()
    assert [it["name"][:2] for it in nodes.ask("cache", "status")["gateways"]] == ["a1", "b1"]
    nodes.adminctl("cache", "unpin", "s3://models/warm/")
    until("the pin should end", lambda: first.metric("disk_cache_pinned_bytes") == 0)


@pytest.mark.long("it waits until a cache counts as gone, and for a pin's next pass")
def test_a_killed_cache_is_no_problem_and_a_pin_outlasts_an_outage_and_follows_its_keys(cache_of, folder):
    with shared(1, 2, tls=True) as nodes:
        store = Holdfast(nodes)
        store.s3.create_bucket(Bucket="models")
        store.s3.put_object(Bucket="models", Key="followed", Body=MODEL[:MIB])
        key = add_cache_key(store, folder)
        cache, killed = (cache_of(store, **key) for _ in range(2))
        killed.daemon.stop(signal.SIGKILL)
        warm = nodes.adminctl("cache", "warm", "s3://models", "--pin", check=False)
        assert warm.returncode == 1 and f":{killed.port} is unreachable" in warm.stdout
        assert [it for it in nodes.ask("status", "problems") if it["area"] == "caches"] == []
        nodes.fault("stop-node", 1)
        until("the reports should fail", lambda: cache.metric("cache_report_failed"))
        assert (
            error_of(client(cache.url, *store.keys).get_object, Bucket="models", Key="followed") == "ServiceUnavailable"
        )
        assert cache.metric("disk_cache_pinned_bytes") >= MIB
        nodes.fault("start-node", 1)
        nodes.wait_healthy()
        store.s3.put_object(Bucket="models", Key="followed", Body=MODEL)
        written = partial(cache.metric, "disk_cache_written_bytes_total")
        until("the pin should follow", lambda: written() > len(MODEL) + MIB, seconds=300 + TIMEOUT)
        cache.wait_for_requests(1)
        assert cache.hits(cache.s3(store.keys), "followed", MODEL)


def test_the_key_of_a_cache_makes_no_other_key_and_keeps_its_password(holdfast, nodes, folder):
    user, password = add_cache_key(holdfast, folder).values()
    (folder / "password").write_text("new-password")
    for command in (("accesskey", "create"), ("user", "set-password", user, "--password-file", folder / "password")):
        done = nodes.adminctl("--user", user, "--password", password, *command, check=False)
        assert "AccessDenied" in done.stderr, done


@costly
def test_local_pins_need_only_s3_and_one_that_fails_is_reported(store, nodes, cache_of, folder):
    store.s3.put_object(Bucket="models", Key="local/a b+ü", Body=MODEL)
    store.s3.put_object(Bucket="models", Key="local/empty", Body=b"")
    pins = "s3://models/absent/ s3://models/local/"
    cache = cache_of(store, HOLDFAST_CACHE_PINS=pins, **add_cache_key(store, folder, may_report=False))
    cache.wait_for_requests(1)
    assert cache.metric("disk_cache_pinned_bytes") >= len(MODEL)
    assert cache.hits(cache.s3(store.keys), "local/a b+ü", MODEL)
    until("the other pin should fail", lambda: cache.metric("disk_cache_failed_pins") == 1)
    until(
        "the log should explain", lambda: "cannot warm s3://models/absent/: it has no objects" in cache.daemon.output()
    )
    assert cache.metric("cache_report_failed") == 0
    # Warmed data is no more current or public than other data.
    store.s3.put_object(Bucket="models", Key="local/a b+ü", Body=b"new")
    assert get(cache.s3(store.keys), "local/a b+ü")[1][2] == b"new"
    assert get(cache.s3(("nobody", "password")), "local/a b+ü")[1][0] == 403


@pytest.mark.long("it needs the last release")
def test_a_local_pin_works_in_front_of_the_last_release(cache_of, folder, old):
    with shared(1, 2, tls=True, holdfastd=old) as nodes:
        store = Holdfast(nodes)
        store.s3.create_bucket(Bucket="models")
        store.s3.put_object(Bucket="models", Key="model", Body=MODEL)
        cache = cache_of(store, HOLDFAST_CACHE_PINS="s3://models", **add_cache_key(store, folder))
        cache.wait_for_requests(1)
        assert cache.hits(cache.s3(store.keys), "model", MODEL)


@costly
def test_a_local_pin_finds_the_region_of_minio(cache_of, folder):
    if not (MINIO and MC):
        pytest.skip("MinIO is not installed")
    with running_minio(folder / "minio", tls=True, MINIO_SITE_REGION="eu-west-7") as server:
        store = Minio(server)
        (folder / "model").write_bytes(MODEL[:MIB])
        server.mc("mb", "old/models")
        server.mc("cp", folder / "model", "old/models/model")
        cache_of(store, HOLDFAST_CACHE_PINS="s3://models", **add_cache_key(store, folder)).wait_for_requests(1)


@costly
def test_after_a_new_readme_hub_and_s3_clients_hit_the_weights_that_were_warmed(holdfast, nodes, cache_of, folder):
    cache = cache_of(holdfast, **add_cache_key(holdfast, folder))
    s3 = cache.s3(holdfast.keys)
    hub = HubClient(cache.url, hub_client(nodes).token)
    commits = []
    for readme in (b"first", b"second"):
        commits.append(push(nodes, folder, "acme/warmed", {"model.safetensors": MODEL, "README.md": readme}))
        nodes.adminctl("cache", "warm", "acme/warmed", "--pin")
        old, new = (f"models/acme/warmed/{commit}/model.safetensors" for commit in (commits[0], commits[-1]))
        assert cache.hits(s3, new, MODEL, "hub")
        assert hub.request("GET", "acme/warmed/resolve/main/model.safetensors", {"Range": "bytes=7-"}).body == MODEL[7:]
        assert cache.metric("disk_cache_miss_bytes_total") == 0
        assert cache.metric("disk_cache_written_bytes_total") < len(MODEL) + MIB
    assert get(s3, new, "hub")[1] == get(holdfast.s3, new, "hub")[1]

    # A caller who may read one commit gets no other, although both have the cached bytes.
    allow = {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": [f"arn:aws:s3:::hub/{new}"]}
    (folder / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
    reader = cache.s3(holdfast.add_reader("claimant", folder / "policy"))
    assert get(reader, old, "hub")[1][0] == 403
    assert cache.hits(reader, new, MODEL, "hub")

    # The cached bytes do not depend on the older commit.
    nodes.adminctl("hub", "remove", f"acme/warmed@{commits[0]}", "--yes")
    assert cache.hits(s3, new, MODEL, "hub")

    # Nor are they served for a private repository, or for a file that was rewritten.
    holdfast.s3.put_object(Bucket="hub", Key="models/acme/warmed/.private")
    assert get(reader, new, "hub")[1][0] == 403
    damage(nodes, content_key("acme/warmed", MODEL, lfs=True), MODEL[::-1])
    assert get(s3, new, "hub")[1][0] == 409


def send_report(cache, keys, view):
    body = json.dumps({"instance": "1", "is_new": True, "view": view}).encode()
    request = AWSRequest("POST", f"{cache.url}/minio/admin/holdfast/v1/cache/report", data=body)
    S3SigV4Auth(Credentials(*keys), "s3", "us-east-1").add_auth(request)
    sent = urllib.request.Request(request.url, body, dict(request.headers))
    return urllib.request.urlopen(sent, timeout=TIMEOUT).read().decode()


def test_the_status_shows_sharing_and_limits_what_a_cache_reports_of_it(holdfast, nodes, cache_of, folder):
    key = add_cache_key(holdfast, folder)
    cache = cache_of(holdfast, **key)
    [machine] = until("the cache should be listed", lambda: nodes.ask("cache", "status")["gateways"])
    assert "peers" not in machine and "PEER" not in nodes.adminctl("cache", "status").stdout

    slow = [{"address": f"192.0.2.{number}:9002", "reason": "is slow"} for number in range(10, 99)]
    liar = {"address": "192.0.2.2:9002\x1b", "reason": "has sent wrong bytes"}
    peers = {"address": "192.0.2.1:9002", "received_bytes": 3 * MIB, "store_bytes": 2 * MIB, "sent_bytes": MIB}
    peers |= {"passed_over": [*slow, liar], "problem": "no\x1b tracker", "problem_seconds": 60, "notes": ["forged"]}
    send_report(cache, key.values(), {"name": "sharer", "has_cache": True, "peers": peers})
    text = nodes.adminctl("cache", "status").stdout
    assert re.search(r"FROM PEERS\W+FROM STORE\W+TO PEERS", text), text
    assert re.search(r"sharer\W+192.0.2.1:9002\W+3\S* MiB\W+2\S* MiB\W+1\S* MiB", text), text
    notes = re.findall(r"^note: sharer (.*)", text, re.MULTILINE)
    assert len(notes) == 9 and "forged" not in text
    assert notes[0].startswith("cannot find peers (no tracker): its key needs")
    assert re.match("passes over 192.0.2.2:9002 .* has sent wrong bytes: check", notes[1])
    problems = nodes.adminctl("status", "problems", check=False).stdout
    assert re.findall(r"\[cache-peers-failing\] machine sharer: (.*?): ", problems) == [
        "cannot find peers (no tracker)",
        "the peer 192.0.2.2:9002 has sent wrong bytes",
    ], problems


def test_a_cache_that_is_set_to_share_starts_while_the_stores_name_does_not_resolve(start, folder):
    key = {"HOLDFAST_CACHE_ACCESS_KEY": "cache", "HOLDFAST_CACHE_SECRET_KEY": "password"}
    # A name that is too long fails without a DNS query.
    store = f"http://{'a' * 64}:9000"
    cache = Cache(start, folder, "--upstream", store, HOLDFAST_CACHE_PEER_ADDRESS=f":{free_port()}", **key)
    until("the log should say why", lambda: "does not share until the store's name" in cache.daemon.output())


def test_a_caches_key_changes_only_its_own_reports_and_learns_only_what_it_may_read(holdfast, nodes, cache_of, folder):
    holdfast.s3.create_bucket(Bucket="private")
    for bucket in ("models", "private"):
        holdfast.s3.put_object(Bucket=bucket, Key="plans/a", Body=b"a")
    key, other_key = (add_cache_key(holdfast, folder) for _ in range(2))
    cache = cache_of(holdfast, HOLDFAST_CACHE_NAME="a1", **key)
    done = nodes.adminctl("cache", "warm", "s3://models/plans/", "--pin", "--on", "a1,hidden", check=False)
    assert done.returncode == 1 and "no machine matches hidden" in done.stdout
    done = nodes.adminctl("cache", "warm", "s3://private/plans/", check=False)
    assert done.returncode == 1
    assert "needs s3:ListBucket and s3:GetObject for private/plans/*" in done.stdout + done.stderr

    def report(keys, name):
        return send_report(cache, keys, {"name": name, "fault": "\x1b[2J" * 999})

    assigned = report(other_key.values(), f"a1:{cache.port}")
    assert [request["target"]["bucket"] for request in json.loads(assigned)] == ["models"]
    assert "hidden" not in assigned
    faults = sorted(it["fault"] for it in nodes.ask("cache", "status")["gateways"])
    assert faults == ["", ("[2J" * 999)[:400]]
    with pytest.raises(urllib.error.HTTPError, match="403"):
        report(add_user(nodes, "loader", "readonly"), "a2")
    user, password = key.values()
    for command in (["status"], ["warm", "s3://models/plans/"], ["forget", "s3://models/plans/"]):
        done = nodes.adminctl("--user", user, "--password", password, "cache", *command, check=False)
        assert (done.returncode, "do not allow admin:" in done.stderr) == (1, True)

    holdfast.disable(user)
    until("the pin should end", lambda: cache.metric("disk_cache_pinned_bytes") == 0)
    assert cache.metric("cache_report_failed") == 1
    assert get(cache.s3(holdfast.keys), "plans/a")[1][2] == b"a"


def test_the_charts_example_user_can_report_and_the_metrics_are_documented(holdfast, nodes, cache_of, folder):
    example = re.search(
        r"^policies:.*?(?=^users:)", (ROOT / "docs/kubernetes.md").read_text(), re.DOTALL | re.MULTILINE
    )
    users = "users: [{accessKey: cache, secretKey: password, policy: cache}]"
    (folder / "provision.yaml").write_text(example[0] + users)
    nodes.adminctl("apply", folder / "provision.yaml")
    key = {"HOLDFAST_CACHE_ACCESS_KEY": "cache", "HOLDFAST_CACHE_SECRET_KEY": "password"}
    port = free_port()
    cache = cache_of(holdfast, HOLDFAST_CACHE_PEER_ADDRESS=f":{port}", **key)

    def sharing():
        found = [it.get("peers", {}) for it in nodes.ask("cache", "status")["gateways"]]
        return [(it.get("address"), it.get("problem")) for it in found]

    until("the cache should share", lambda: sharing() == [(f"127.0.0.1:{port}", "")], details=cache.daemon.output)
    text = urllib.request.urlopen(f"{cache.url}/_metrics", timeout=TIMEOUT).read().decode()
    assert sorted(re.findall(r"^# TYPE (holdfast_cache_\w+)", text, re.MULTILINE)) == sorted(
        documented("holdfast_cache_")
    )


def tensor_digests(path):
    data = path.read_bytes()
    start = 8 + int.from_bytes(data[:8], "little")
    tensors = json.loads(data[8:start])
    tensors.pop("__metadata__", None)
    ranges = {name: tensor["data_offsets"] for name, tensor in tensors.items()}
    return {name: hashlib.sha256(data[start + a : start + b]).hexdigest() for name, (a, b) in ranges.items()}


@pytest.mark.long("it downloads PyTorch and a model; CI reads the same kinds of ranges with boto3")
def test_real_loaders_load_a_real_model_with_the_manuals_settings(store, nodes, cache_of, folder):
    if not (LOADERS / "aws").exists():
        pytest.skip("the loaders are not installed; run .ci/install-tools --long")
    name = "sentence-transformers/all-MiniLM-L6-v2"
    snapshot = download_original(name, ["config.json", "model.safetensors"], folder / "download")
    original = shutil.copytree(snapshot, folder / "original")
    files = read_files(original)
    if isinstance(store, Holdfast):
        commit = nodes.ask("hub", "push", original, name)["commit"]
        url = f"s3://hub/models/{name}/{commit}"
    else:
        url = "s3://models/real"
        for path in files:
            store.s3.upload_file(original / path, "models", f"real/{path}")
    store.let_age()
    [recipe] = MANUAL.blocks("vLLM's Run:ai streamer")
    settings = dict(re.findall(r"(\w+)=(\S+)", recipe))
    del settings["AWS_CA_BUNDLE"]
    settings |= {"AWS_ACCESS_KEY_ID": store.keys[0], "AWS_SECRET_ACCESS_KEY": store.keys[1], "HOME": str(folder)}

    def stream(cache, _):
        commands = f"load {cache.url} {url}/model.safetensors\ndigest\n"
        loader = ROOT / "testbed/e2e/benchmarks/streamer_loader.py"
        output = run(
            LOADERS / "python", loader, env=settings | {"AWS_ENDPOINT_URL": cache.url}, input=commands, timeout=600
        ).stdout
        assert json.loads(output.splitlines()[-1]) == tensor_digests(original / "model.safetensors")

    def copy(cache, target):
        run(LOADERS / "aws", "s3", "cp", "--recursive", url, target, env=settings | {"AWS_ENDPOINT_URL": cache.url})
        assert read_files(target) == files

    def download(cache, home):
        HubClient(cache.url, hub_client(nodes).token).hf(home, "download", name)
        [snapshot] = home.glob("hub/models--*/snapshots/*")
        assert read_files(snapshot) == files

    size = len(files["model.safetensors"])
    for is_warmed in (False, True):
        pins = {"HOLDFAST_CACHE_PINS": f"{url}/"} | add_cache_key(store, folder) if is_warmed else {}
        cache = cache_of(store, **pins)
        if is_warmed:
            cache.wait_for_requests(1)
        for load in (stream, copy, download)[: 3 if isinstance(store, Holdfast) else 2]:
            load(cache, folder / f"loaded{next(NUMBERS)}")
        assert cache.fetched() < 1.05 * size
        assert (cache.metric("disk_cache_miss_bytes_total") < size / 100) == is_warmed


def test_the_help_lists_what_a_cache_reads_and_no_secret_of_the_cluster():
    text = run(BIN / "holdfastd", "cache", "--help").stdout
    assert all(f"HOLDFAST_{name}" in text for name in ("UPSTREAM", "CACHE_PINS", "CACHE_SECRET_KEY", "MEMORY"))
    assert not any(f"HOLDFAST_{name}" in text for name in ("CLUSTER_SECRET", "ROOT_PASSWORD", "VOLUMES"))
