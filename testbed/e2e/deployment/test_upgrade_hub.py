"""The steps of docs/upgrade.md for a cluster with a pull-through hub, a gateway, a cache and a standby."""

import itertools
import json
import os
import random
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import pytest
from harness import client, free_port, shared, until, wait_ready
from huggingface_hub import HfApi
from support.balancer import balancer
from support.hub_pushes import open_uploads
from support.hub_upstream import pull_upstream
from support.model_hub import SETTINGS, HubClient, hub_client, write_files
from support.model_paths import PathCache, aws_keys
from support.recipes import Page
from support.releases import LEVEL, NEW, RELEASED_LEVEL, Load, marks, restart
from support.releases import old as old
from support.replication import create_versioned, root_keys, two_clusters, wait_equal, with_keys
from support.s3_calls import read
from support.sites import wait_caught_up
from support.users import add_user

NODES = (1, 2, 3, 4)
GATEWAY = len(NODES) + 1
# The largest file is fetched in two parts.
WEIGHT_SIZES = (9 << 20, *[5_000, 200_000, 1_200_000] * 4)
PINNED_OBJECT = os.urandom(3 << 20)


def check_model(url, token, model):
    def get(path):
        reply = HubClient(url, token).get(path)
        assert reply.status == 200, (url, path, reply.body)
        return reply.body

    assert json.loads(get(f"api/models/{model.name}"))["sha"] == model.commit
    for path, content in model.files.items():
        is_intact = get(f"{model.name}/resolve/{model.commit}/{path}") == content
        assert is_intact, (url, model.name, path)


class PrimaryLoad(Load):
    """Each step also fetches a new model at two endpoints at once. Every second step uses the gateway."""

    STEPS_PER_PHASE = 2
    PAUSE_SECONDS = 0.5

    def __init__(self, cluster, gateway_url, upstream):
        self.upstream = upstream
        self.token = hub_client(cluster).token
        self.numbers = itertools.count()
        self.models = []
        super().__init__(cluster, [gateway_url])

    def step(self, writer, reader):
        gateway = self.clients[GATEWAY - 1]
        if self.steps % 2 and self.avoided != GATEWAY and reader is not gateway:
            writer = gateway
        super().step(writer, reader)
        self.fetch_new_model(writer, reader)
        check_model(reader.meta.endpoint_url, self.token, random.choice(self.models))

    def fetch_new_model(self, *clients):
        number = next(self.numbers)
        files = {"config.json": b"{}", "w.bin": os.urandom(WEIGHT_SIZES[number % len(WEIGHT_SIZES)])}
        model = self.upstream.add(f"o/model-{number}", files)
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda s3: check_model(s3.meta.endpoint_url, self.token, model), clients))
        self.models.append(model)

    def fetch_at_each_endpoint(self):
        with self.busy:
            for s3 in self.clients:
                self.fetch_new_model(s3)


class StandbyLoad(Load):
    """Reads the objects and models that the primary had when this load began."""

    STEPS_PER_PHASE = 2
    PAUSE_SECONDS = 0.5

    def __init__(self, primary, standby, written):
        self.token = hub_client(standby).token
        with written.busy:
            self.replicas = list(written.objects.items())
            self.models = list(written.models)
            wait_caught_up(primary)
        super().__init__(standby)

    def step(self, one, other):
        key, body = random.choice(self.replicas)
        assert read(one, "data", key) == body, key
        check_model(other.meta.endpoint_url, self.token, random.choice(self.models))


class CacheLoad(Load):
    """Reads the primary's objects and models through a cache, which also pulls new models through."""

    STEPS_PER_PHASE = 2
    PAUSE_SECONDS = 0.5

    def __init__(self, primary, cache, written):
        self.written = written
        self.cached = client(cache.url, *root_keys(primary))
        super().__init__(primary)

    def step(self, *_nodes):
        key, body = random.choice(list(self.written.objects.items()))
        assert read(self.cached, "data", key) == body, key
        check_model(self.cached.meta.endpoint_url, self.written.token, random.choice(self.written.models))
        if self.steps % 4 == 0:
            self.written.fetch_new_model(self.cached)


def start_cache(primary, start, folder):
    """A cache with a disk and the manual's key. It has every node as its upstream, also one that is restarting."""
    (folder / "policy.json").write_text(Page("serving-models.md").blocks("Warm and pin models")[0])
    primary.adminctl("policy", "set", "cache", folder / "policy.json")
    access_key, secret_key = add_user(primary, "cache", "cache")
    key = {"HOLDFAST_CACHE_ACCESS_KEY": access_key, "HOLDFAST_CACHE_SECRET_KEY": secret_key}
    settings = key | {"HOLDFAST_CACHE_NAME": "gpu", "HOLDFAST_READ_CACHE": "off"}
    cache = PathCache(start, folder, " ".join(primary.endpoints), aws_keys(root_keys(primary)), **settings)
    until("the cache should report", lambda: f"gpu:{cache.port}" in primary.adminctl("cache", "status").stdout)
    return cache


def pin_model_and_object(primary, upstream):
    model = upstream.add("o/pinned", {"w.bin": os.urandom(1 << 20)})
    check_model(primary.endpoints[0], hub_client(primary).token, model)
    primary.s3().create_bucket(Bucket="models")
    primary.s3().put_object(Bucket="models", Key="pinned", Body=PINNED_OBJECT)
    for target in (model.name, "s3://models"):
        primary.adminctl("cache", "warm", target, "--pin", "--on", "gpu")
    return model


def upgrade_cache(cache, s3, token, model):
    """The pinned object stays on the disk. The model may be fetched again, because its content IDs have changed."""
    cache.daemon.stop()
    cache.launch = partial(cache.launch, binary=NEW)
    cache.start()
    until("both pins should be ready", lambda: cache.metric('disk_cache_requests{state="ready"}') == 2)
    fetched = cache.metric("cache_upstream_bytes_total")
    check_model(cache.url, token, model)
    is_intact = read(s3, "models", "pinned") == PINNED_OBJECT
    assert is_intact and cache.metric('cache_requests_total{result="hit"}') == 2
    assert fetched < len(PINNED_OBJECT)


@pytest.mark.long("it needs the previous release")
@pytest.mark.timeout(1800)
def test_a_hub_with_a_gateway_a_cache_and_a_standby_is_upgraded_without_a_failed_request(old, start, folder):
    """No client retries. A process gets no client requests while it restarts, as behind a load balancer."""
    with ExitStack() as running:
        upstream = running.enter_context(pull_upstream())
        primary, standby = running.enter_context(two_clusters(len(NODES), holdfastd=old, env=upstream.settings()))
        create_versioned(primary.s3(), "data")
        primary.s3().create_bucket(Bucket="hub")
        cache = start_cache(primary, partial(start, binary=old), folder)
        pinned = pin_model_and_object(primary, upstream)
        own_urls = [f"--primary-url={url}" for url in primary.endpoints]
        with_keys(primary, root_keys(standby), "site", "add", *standby.endpoints, *own_urls)
        wait_caught_up(primary)
        port = free_port()

        def start_gateway(binary):
            options = ["--address", f"127.0.0.1:{port}", "--nodes", *primary.endpoints]
            daemon = start("gateway", *options, env=primary.facts["env"], binary=binary)
            wait_ready(daemon, port)
            return daemon

        gateway = start_gateway(old)
        writes = PrimaryLoad(primary, f"http://127.0.0.1:{port}", upstream)
        running.callback(writes.stop)
        writes.avoid(None)
        reads = StandbyLoad(primary, standby, writes)
        running.callback(reads.stop)
        loads = {standby: reads, primary: writes}
        cached_reads = CacheLoad(primary, cache, writes)
        running.callback(cached_reads.stop)

        for site, load in loads.items():
            for node in NODES:
                load.avoid(node)
                restart(site, node, NEW)
                if site is primary:
                    writes.fetch_at_each_endpoint()
                    cached_reads.avoid(None)
            load.avoid(None)
        writes.avoid(GATEWAY)
        gateway.stop()
        start_gateway(NEW)
        writes.avoid(None)
        with cached_reads.busy:
            upgrade_cache(cache, cached_reads.cached, writes.token, pinned)
        cached_reads.avoid(None)
        for site, load in loads.items():
            assert set(marks(site)) == {RELEASED_LEVEL}
            site.adminctl("level", "raise", "--yes")
            assert set(marks(site)) == {LEVEL}
            load.avoid(None)
        writes.fetch_at_each_endpoint()
        cached_reads.avoid(None)
        for load in (cached_reads, *loads.values()):
            load.stop()
            assert load.failures == []
        print(f"{len(writes.objects)} objects, {len(writes.models)} models, {reads.steps} steps at the standby")
        print(f"{cached_reads.steps} steps at the cache")
        assert (cache.path(pinned.name) / "w.bin").read_bytes() == pinned.files["w.bin"]

        upstream.models.clear()
        wait_caught_up(primary)
        for bucket in ("data", "hub"):
            wait_equal(primary.s3(), standby.s3(), bucket)
        primary.adminctl("replicate", "verify", "--content")
        for load in loads.values():
            for key, body in writes.objects.items():
                assert read(random.choice(load.clients), "data", key) == body, key
            for model in writes.models:
                check_model(random.choice(load.clients).meta.endpoint_url, load.token, model)


@pytest.mark.long("it needs the previous release")
def test_nodes_of_both_releases_share_one_fetch(old):
    with pull_upstream() as upstream, shared(3, 1, holdfastd=old, env=upstream.settings()) as cluster:
        restart(cluster, 1, NEW)
        cluster.wait_healthy()
        token = hub_client(cluster).token
        for number in range(12):
            model = upstream.add(f"o/raced-{number}", {"w.bin": os.urandom(WEIGHT_SIZES[number % 4])})
            model.stall_at = 0
            blobs = f"{model.name}/blobs/"
            with ThreadPoolExecutor() as pool:
                loads = [pool.submit(check_model, url, token, model) for url in cluster.endpoints]
                try:
                    until("the download should begin", lambda blobs=blobs: upstream.count(blobs))
                finally:
                    model.stall_at = sys.maxsize
                for load in loads:
                    load.result()
            # Each part is one request.
            assert upstream.count(blobs) == (2 if number % 4 == 0 else 1)


@pytest.mark.long("it needs the previous release")
def test_nodes_of_both_releases_share_one_push_whose_weights_are_later_skipped(old, folder):
    files = {"w.bin": os.urandom(2 << 20)}
    xorbs = []

    def push(url, readme):
        HfApi(f"{url}/_hub", token).upload_folder(repo_id="o/m", folder_path=write_files(folder, files | readme))
        for node in cluster.endpoints:
            assert HubClient(node, token).files("o/m") == files | readme

    with shared(3, 1, holdfastd=old, env=SETTINGS) as cluster:
        restart(cluster, 1, NEW)
        cluster.wait_healthy()
        token = hub_client(cluster, write=True).token
        HfApi(f"{cluster.endpoints[1]}/_hub", token).create_repo("o/m")
        for order in (cluster.endpoints, cluster.endpoints[::-1]):
            files[f"{len(files)}.bin"] = os.urandom(1 << 20)
            with balancer(order) as url:
                push(url, {"README.md": b"mixed"})
        for node in (2, 3):
            restart(cluster, node, NEW)
        cluster.wait_healthy()
        cluster.adminctl("level", "raise", "--yes")
        # A node's hub learns the level some seconds after its drives.
        hubs = [HubClient(node, token) for node in cluster.endpoints]
        until("each hub should know", lambda: all(b'"list_version":3' in it.get("api/holdfast").body for it in hubs))
        left = open_uploads(cluster.s3(), "o/m")
        with balancer(cluster.endpoints, lambda path, _: xorbs.append("/xorbs/" in path)) as url:
            push(url, {"README.md": b"records the chunks"})
            xorbs.clear()
            push(url, {"README.md": b"sends no weights"})
        assert not any(xorbs) and len(open_uploads(cluster.s3(), "o/m")) <= len(left)
