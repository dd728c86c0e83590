"""Goal: `holdfastd cache` is never worse than a node. Method: each scenario runs the same faults and clients against
the nodes and through a cache, and returns what its clients saw."""

import hashlib
import os
import threading
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from itertools import count

import pytest
from botocore.exceptions import ClientError
from harness import TIMEOUT, client, costly, free_port, shared, until, wait_ready
from support.cache_gateway import put_parts
from support.destination_proxy import proxy_to
from support.metrics import samples
from support.relay import relay_to

MIB = 1 << 20
# It is larger than a cache's memory for blocks, which is 25 MiB here, and than the buffers of the sockets.
MODEL = os.urandom(40 * MIB)
NUMBERS = count()
# Neither boto3's default session nor `free_port` is safe for threads.
SETUP = threading.Lock()


def digest(body):
    return len(body), hashlib.sha256(body).hexdigest()


class Trial:
    """One run of a scenario, with a key of its own, either at the nodes or through a cache."""

    def __init__(self, cluster, start, is_cached, env):
        self.cluster = cluster
        self.node = cluster.endpoints[0]
        with SETUP:
            self.store = cluster.s3()
        self.start = start
        self.is_cached = is_cached
        self.env = env
        self.name = {"Bucket": "models", "Key": f"key{next(NUMBERS)}"}

    def clients(self, *urls):
        """A client for each endpoint that there is to choose from."""
        urls = urls or [self.node]
        if self.is_cached:
            urls = [self.start_cache(urls)]
        keys = self.cluster.facts["access_key"], self.cluster.facts["secret_key"]
        with SETUP:
            return [client(url, *keys, signature_version="s3v4") for url in urls]

    def start_cache(self, upstreams):
        with SETUP:
            port = free_port()
        options = ["--address", f"127.0.0.1:{port}", "--upstream", *upstreams]
        wait_ready(self.start("cache", *options, env={"HOLDFAST_MEMORY": "256MiB"} | self.env(port)), port)
        url = f"http://127.0.0.1:{port}"
        until("all nodes should be up", lambda: metric(url, "upstream_up") == len(upstreams))
        return url

    def put(self, body):
        self.store.put_object(**self.name, Body=body)

    def open(self, s3, **options):
        return s3.get_object(**self.name, **options)["Body"]


def metric(url, name):
    with urllib.request.urlopen(f"{url}/_metrics", timeout=TIMEOUT) as response:
        found = samples(response.read().decode())
    return sum(value for series, value in found.items() if series.startswith(f"holdfast_cache_{name}"))


def overwrite_while_downloads_pause(trial):
    [s3] = trial.clients()
    trial.put(MODEL)
    paused = [trial.open(s3) for _ in range(2)]
    starts = [body.read(MIB) for body in paused]
    seen = [digest(trial.open(s3).read())]
    trial.put(b"new")
    return seen + [digest(start + body.read()) for start, body in zip(starts, paused, strict=True)]


def delete_and_evict_while_a_hit_pauses(trial):
    [s3] = trial.clients()
    trial.put(MODEL[: 16 * MIB])
    trial.open(s3).read()
    paused = trial.open(s3)
    trial.store.delete_object(**trial.name)
    s3.get_object(Bucket="models", Key="model")["Body"].read()
    return digest(paused.read())


def signature_expires_while_a_download_pauses(trial):
    [s3] = trial.clients()
    name = {"Bucket": "models", "Key": "model"}

    def open_signed():
        url = s3.generate_presigned_url("get_object", name, ExpiresIn=3)
        with suppress(urllib.error.HTTPError):
            return urllib.request.urlopen(url, timeout=TIMEOUT)

    def has_expired(url):
        with suppress(urllib.error.HTTPError):
            urllib.request.urlopen(urllib.request.Request(url, headers={"Range": "bytes=0-0"}), timeout=TIMEOUT).close()
            return False
        return True

    with until("a URL should work before it expires", open_signed) as paused:
        s3.get_object(**name)["Body"].read()
        until("the URL should expire", lambda: has_expired(paused.url))
        return digest(paused.read())


def one_of_two_downloads_meets_a_silent_connection(trial):
    trial.put(MODEL[: 12 * MIB])
    with ThreadPoolExecutor(2) as pool, relay_to(trial.node, silent_after=MIB) as relay:
        [s3] = trial.clients(relay.url)
        downloads = [pool.submit(body.read) for body in [trial.open(s3), trial.open(s3)]]

        def list_and_check():
            s3.list_objects_v2(Bucket="models", MaxKeys=1)
            return wait(downloads, timeout=0).done

        return digest(until("a download should end", list_and_check, seconds=TIMEOUT / 2).pop().result())


def overwrite_while_a_connection_is_silent(trial):
    trial.put(MODEL[: 4 * MIB])
    with ThreadPoolExecutor(1) as pool, relay_to(trial.node, silent_after=MIB) as relay:
        [s3] = trial.clients(relay.url)
        body = trial.open(s3)
        trial.put(b"new")
        download = pool.submit(body.read)
        # A cache gives up on a connection after 2 s.
        wait([download], timeout=4)
        relay.resume.set()
        return digest(download.result())


def one_node_refuses_writes(trial):
    def upload(endpoints, number):
        for attempt in range(2):
            with suppress(ClientError):
                s3 = endpoints[(number + attempt) % len(endpoints)]
                body = MODEL[: 100_000 if number % 2 else 1000]
                return bool(s3.put_object(Bucket="models", Key=f"{trial.name['Key']}/{number}", Body=body))
        return False

    def refuse(request):
        request.refusal = (503, "ServiceUnavailable") if request.method == "PUT" else None

    with proxy_to(trial.node) as sick:
        sick.intercept = refuse
        endpoints = trial.clients(sick.url, trial.node)
        return [upload(endpoints, number) for number in range(20)]


def uploads_reuse_their_connection(trial):
    with relay_to(trial.node) as relay:
        [s3] = trial.clients(relay.url)
        for _ in range(30):
            s3.put_object(**trial.name, Body=MODEL[:100_000])
        return "reused" if relay.connections < 15 else f"{relay.connections} connections"


def repeat(trial, s3, requests):
    """What a client sees when it sends the requests twice. The second time, no byte may pass a cache uncached."""
    seen = []
    for is_repeated in (False, True):
        for options in requests:
            response = s3.get_object(**trial.name, **options)
            metadata = response.pop("ResponseMetadata")
            is_fetched = is_repeated and metadata["HTTPHeaders"].get("x-holdfast-cache", "hit") != "hit"
            fields = [response.get(name) for name in ("ContentLength", "ContentRange", "ETag", "PartsCount")]
            seen.append((metadata["HTTPStatusCode"], fields, digest(response["Body"].read()), is_fetched))
    return seen


def java_sdk_downloads(trial):
    [s3] = trial.clients()
    put_parts(trial.store, trial.name["Key"], [MODEL[: 5 * MIB], MODEL[7 : 6 * MIB], MODEL[9:200_000]])
    s3.meta.events.register(
        "before-sign.s3.GetObject", lambda request, **_: request.headers.add_header("x-amz-te", "append-md5")
    )
    return repeat(trial, s3, [{"PartNumber": 1}, {"PartNumber": 3}, {"PartNumber": 2}, {}])


def two_caches_share_a_parent(trial):
    trial.put(MODEL[:MIB])
    parent = trial.start_cache([trial.node]) if trial.is_cached else trial.node
    seen = [repeat(trial, trial.clients(parent)[0], [{}]) for _ in range(2)]
    copies_fetched = metric(parent, "upstream_bytes_total") // MIB if trial.is_cached else 1
    return seen, copies_fetched


SCENARIOS = [
    one_of_two_downloads_meets_a_silent_connection,
    overwrite_while_a_connection_is_silent,
    signature_expires_while_a_download_pauses,
    overwrite_while_downloads_pause,
    delete_and_evict_while_a_hit_pauses,
    one_node_refuses_writes,
    uploads_reuse_their_connection,
    java_sdk_downloads,
    two_caches_share_a_parent,
]


@costly
@pytest.mark.parametrize("has_disk", [False, pytest.param(True, marks=pytest.mark.long("CI runs it without a disk"))])
def test_clients_see_the_same_through_a_cache_as_at_a_node(start, folder, has_disk):
    def env(port):
        disk = {"HOLDFAST_CACHE_DIR": str(folder / str(port)), "HOLDFAST_CACHE_SIZE": "1GiB"}
        return disk | {"HOLDFAST_CACHE_MIN_FREE": "5%"} if has_disk else {}

    with shared(1, 1) as cluster, ThreadPoolExecutor(4) as pool:
        cluster.s3().create_bucket(Bucket="models")
        cluster.s3().put_object(Bucket="models", Key="model", Body=MODEL)
        runs = {
            scenario.__name__: [
                pool.submit(scenario, Trial(cluster, start, is_cached, env)) for is_cached in (False, True)
            ]
            for scenario in SCENARIOS
        }
        at_node = {name: direct.result() for name, (direct, _) in runs.items()}
        through_cache = {name: cached.exception() or cached.result() for name, (_, cached) in runs.items()}
    different = [name for name in runs if through_cache[name] != at_node[name]]
    assert not different, "\n".join(f"{name}: {through_cache[name]!r}, not {at_node[name]}" for name in different)
