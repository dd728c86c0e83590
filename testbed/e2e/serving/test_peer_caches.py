"""Caches with HOLDFAST_CACHE_PEER_ADDRESS fill each other, and trust only the store."""

import base64
import json
import os
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial

import pytest
from harness import TIMEOUT, shared, until
from minio_server import ACCESS_KEY, SECRET_KEY, running_minio
from support.hub_models import push, read_files
from support.model_hub import SETTINGS
from support.model_paths import aws_keys
from support.peer_caches import (
    FORGED_MARKER,
    MARKER,
    LoopbackFleet,
    PeerCache,
    assert_same,
    forge,
    upload,
    weights,
)
from support.recipes import Page
from support.relay import relay_to
from support.units import MIB
from support.users import add_key

# The large file has three ranges, and a short last block. The small one is not shared.
FILES = {"model.safetensors": weights(17 * MIB + 1), "adapter.bin": weights(MIB), "config.json": b"{}"}
CACHE_POLICY = Page("serving-models.md").blocks("Warm and pin models")[0]
SIZE = 18 * MIB + 1


def key_with(cluster, policy):
    (file := cluster.dir / "policy.json").write_text(policy)
    return add_key(cluster, "--policy", file)


def prepare(cluster):
    """Returns the caches' key."""
    cluster.s3().create_bucket(Bucket="models")
    return key_with(cluster, CACHE_POLICY)


@pytest.fixture(scope="module")
def store():
    key = "root:" + base64.b64encode(os.urandom(32)).decode()
    with shared(1, 1, env=SETTINGS | {"HOLDFAST_KMS_KEY": key}) as cluster:
        yield cluster, prepare(cluster)


@pytest.fixture
def fleet(store, start, folder):
    with ExitStack() as stack:
        yield LoopbackFleet(*store, start, folder, stack)


@pytest.fixture
def model(fleet, folder):
    """The URL of a model that no cache has."""
    return upload(fleet.cluster.s3(), folder.name, FILES)


@pytest.fixture
def get_model(fleet, model):
    return partial(fleet.check_directory, target=model, files=FILES)


@pytest.fixture
def holder(fleet, get_model):
    """A cache that has the model."""
    get_model(cache := fleet.add())
    return cache


def is_from_peers(cache):
    return cache.received == SIZE and cache.from_store < SIZE / 2


def test_directories_and_warming_fill_each_other_and_the_status_shows_it(fleet, model, get_model, holder):
    assert holder.received == 0
    assert holder.from_store >= SIZE
    warmed = fleet.join(PeerCache.wait_warmed, is_from_peers, warms=model)
    fleet.check_cached(warmed, model, FILES)
    until("the status should show the uploads", lambda: (fleet.status(holder) or {}).get("sent_bytes", 0) >= SIZE)
    until("the status should show the fill", lambda: (fleet.status(warmed) or {}).get("received_bytes") == SIZE)
    assert holder.sent >= SIZE
    status = fleet.status(warmed)
    assert status["store_bytes"] < SIZE / 2
    assert (status["address"], status["problem"]) == (warmed.peer_address, "")
    assert fleet.status(holder)["store_bytes"] >= SIZE

    holder.daemon.stop(signal.SIGKILL)
    fleet.join(get_model, is_from_peers)
    assert warmed.sent > SIZE / 2


def test_a_model_of_the_hub_is_shared_under_its_name_and_its_url(fleet, folder):
    commit = push(fleet.cluster, folder, "acme/shared", FILES)
    fleet.add(warms="acme/shared").wait_warmed()
    for name in ("acme/shared", f"s3://hub/models/acme/shared/{commit}"):
        fleet.join(partial(fleet.check_directory, target=name, files=FILES), is_from_peers)


def test_a_restarted_cache_is_not_asked_with_the_keys_of_its_last_start(fleet, get_model, holder):
    holder.daemon.stop(signal.SIGKILL)
    holder.start()
    holder.wait_for_tracker()
    get_model(late := fleet.add())
    assert "is unreachable" not in late.daemon.output()


@pytest.mark.long("it waits for two announcements")
@pytest.mark.parametrize("command", ["path", "warm"])
def test_a_cache_shares_again_after_a_restart(fleet, model, get_model, command):
    replies = []

    def count(piece):
        replies.extend([piece] * (b"needs_held" in piece))
        return piece

    holder = fleet.add(upstream=fleet.edited_store(count), warms=model if command == "warm" else "")
    (get_model if command == "path" else PeerCache.wait_warmed)(holder)
    holder.daemon.stop(signal.SIGKILL)
    holder.start()
    replies.clear()
    # The first one may have been sent before the disk was open.
    until("the cache should announce itself", lambda: len(replies) >= 2)
    fleet.join(get_model, is_from_peers)
    assert holder.from_store < MIB


def test_a_key_that_may_not_read_gets_nothing_from_a_peer(fleet, model, holder):
    policy = json.loads(CACHE_POLICY)
    policy["Statement"][0]["Action"] = ["s3:ListBucket"]
    keys = key_with(fleet.cluster, json.dumps(policy))
    assert "AccessDenied" in (permitted := fleet.add()).refusal(model, env=aws_keys(keys))
    restricted = fleet.add(keys=keys, warms=model)
    until("the request should fail", lambda: "needs s3:ListBucket and s3:GetObject" in fleet.status_text())
    assert (permitted.received, restricted.received, holder.sent) == (0, 0, 0)


def test_an_encrypted_object_is_not_shared_but_a_plain_one_beside_it_is(fleet):
    files = {"secret.bin": weights(3 * MIB), "plain.bin": weights(MIB)}
    s3 = fleet.cluster.s3()
    s3.put_object(Bucket="models", Key="mixed/secret.bin", Body=files["secret.bin"], ServerSideEncryption="AES256")
    model = upload(s3, "mixed", {"plain.bin": files["plain.bin"]})
    get_model = partial(fleet.check_directory, target=model, files=files)
    get_model(fleet.add(HOLDFAST_CACHE_PLAINTEXT="on"))
    warmed = fleet.join(PeerCache.wait_warmed, lambda it: it.received, warms=model)
    last = fleet.join(get_model, lambda it: it.received, HOLDFAST_CACHE_PLAINTEXT="on")
    assert max(warmed.received, last.received) <= MIB


def test_nothing_readable_crosses_the_network_between_peers(fleet, get_model, holder):
    pieces = []

    def record(piece):
        pieces.append(piece)
        return piece

    with relay_to(f"http://{holder.peer_address}", edit=record) as tap:
        # Both ports have five digits, so the tracker's reply keeps its length.
        upstream = fleet.edited_store(lambda piece: piece.replace(holder.peer_address.encode(), tap.address.encode()))
        fleet.join(get_model, is_from_peers, upstream=upstream)
    traffic = b"".join(pieces)
    assert len(traffic) > SIZE
    assert traffic.count(MARKER) == 0


def test_a_peers_copy_of_an_overwritten_object_is_not_used(fleet, model, holder, folder):
    changed = {"model.safetensors": weights(len(FILES["model.safetensors"]))}
    upload(fleet.cluster.s3(), folder.name, changed)
    cache = fleet.join(partial(fleet.check_directory, target=model, files=FILES | changed), lambda it: it.received)
    assert holder.sent < SIZE / 2
    assert "wrong bytes" not in cache.daemon.output()


def test_a_dead_and_a_frozen_peer_are_passed_over_for_the_next_one(fleet, model, get_model, holder):
    get_model(frozen := fleet.add())
    get_model(dead := fleet.add())
    frozen.daemon.process.send_signal(signal.SIGSTOP)
    dead.daemon.stop(signal.SIGKILL)
    reasons = {dead.peer_address: "is unreachable", frozen.peer_address: "does not respond"}

    def has_reached_holder(cache):
        return cache.received > 0 and reasons.items() <= fleet.passed_over(cache).items()

    cache = fleet.join(PeerCache.wait_warmed, has_reached_holder, warms=model)
    text = fleet.status_text()
    assert all(f"passes over {address} " in text for address in reasons), text
    fleet.check_cached(cache, model, FILES)


def test_no_byte_of_a_lying_peer_is_kept_or_passed_on(fleet, model, get_model):
    """INV-CACHE-6."""
    liar = fleet.add(upstream=fleet.edited_store(forge))
    assert read_files(liar.path(model))["model.safetensors"].count(FORGED_MARKER) > 100

    def has_caught_it(cache):
        return fleet.passed_over(cache).get(liar.peer_address) == "has sent wrong bytes"

    fleet.check_cached(fleet.join(PeerCache.wait_warmed, has_caught_it, warms=model), model, FILES)
    fleet.join(get_model, is_from_peers)


def test_uploads_keep_to_their_limit(fleet, get_model):
    limited = fleet.add(HOLDFAST_CACHE_PEER_UPLOAD="2MiB")
    get_model(limited)
    begun = time.monotonic()
    fleet.join(get_model, lambda it: it.received)
    # A busy machine only makes this bound easier to keep.
    assert 0 < limited.sent <= 2 * MIB * (time.monotonic() - begun) + MIB


def connect(cache):
    connection = socket.create_connection(("127.0.0.1", cache.peer_port), TIMEOUT)
    assert connection.recv(24).startswith(b"HFPEERS1")
    return connection


def test_the_peer_port_closes_on_bad_input(fleet, get_model, holder):
    def reply_to(request):
        with connect(holder) as connection, suppress(ConnectionError):
            connection.sendall(request)
            return connection.recv(1)
        return b""

    # One block of a content of 1 MiB, without a valid MAC.
    unsigned = b"HFPEERS1" + bytes(32) + b"".join(it.to_bytes(8) for it in (MIB, 1 << 40, 1, 0, 1)) + bytes(32)
    for request in (b"GET / HTTP/1.1\r\n\r\n", os.urandom(1000), unsigned, unsigned[:48] + b"\xff" * 72):
        assert reply_to(request) == b""
    with connect(holder) as flooding, pytest.raises(ConnectionError):
        flooding.sendall(b"HFPEERS1" + bytes(64 * MIB))
    assert holder.sent == 0
    fleet.join(get_model, is_from_peers)


@pytest.mark.long("CI checks what the port closes on, but not how soon")
def test_the_peer_port_closes_on_http_at_once_and_on_silence_after_seconds(fleet):
    cache = fleet.add()
    begun = time.monotonic()
    with connect(cache) as silent, connect(cache) as browser:
        browser.sendall(b"GET ")
        assert browser.recv(1) == b""
        assert time.monotonic() - begun < 4
        assert silent.recv(1) == b""
        assert time.monotonic() - begun < 15


def test_in_front_of_minio_a_cache_with_a_peer_address_reads_from_the_store(start, folder):
    keys = ACCESS_KEY, SECRET_KEY
    with running_minio(folder / "minio") as minio:
        minio.s3.create_bucket(Bucket="models")
        model = upload(minio.s3, "v1", FILES)
        first = PeerCache(start, folder, minio.url, aws_keys(keys), keys)
        assert_same(read_files(first.path(model)), FILES)
        pinned = PeerCache(start, folder, minio.url, aws_keys(keys), keys, HOLDFAST_CACHE_PINS=model)
        pinned.wait_warmed()
        assert pinned.from_store >= SIZE
        assert (first.sent, pinned.received) == (0, 0)


def test_caches_at_different_nodes_find_each_other(start, folder):
    with shared(2, 2) as cluster, ExitStack() as stack:
        fleet = LoopbackFleet(cluster, prepare(cluster), start, folder, stack)
        get_model = partial(fleet.check_directory, target=upload(cluster.s3(), "v1", FILES), files=FILES)
        get_model(fleet.add(upstream=cluster.endpoints[0]))
        for endpoint in reversed(cluster.endpoints):
            fleet.join(get_model, is_from_peers, upstream=endpoint)


@pytest.mark.long("CI checks the limit, and the trials in the tests of the crate")
def test_a_slow_peer_is_passed_over(fleet):
    files = {"model.bin": weights(96 * MIB)}
    get_model = partial(fleet.check_directory, target=upload(fleet.cluster.s3(), "slow", files), files=files)
    get_model(slow := fleet.add(HOLDFAST_CACHE_PEER_UPLOAD="1MiB"))
    get_model(cache := fleet.add())
    assert 0 < slow.sent < 32 * MIB
    assert fleet.passed_over(cache) == {slow.peer_address: "is slow"}


@pytest.mark.long("CI fills one cache after the other")
@pytest.mark.alone
@pytest.mark.parametrize("command", ["path", "warm"])
def test_eight_caches_that_start_at_once_take_about_one_copy_from_the_store(fleet, command):
    files = {f"model-{number}.bin": weights(24 * MIB) for number in range(2)}
    model = upload(fleet.cluster.s3(), f"eight-{command}", files)
    caches = [fleet.add() for _ in range(8)]
    if command == "path":
        with ThreadPoolExecutor(len(caches)) as pool:
            list(pool.map(partial(fleet.check_directory, target=model, files=files), caches))
    else:
        for cache in caches:
            fleet.wait_until_listed(cache)
        fleet.cluster.adminctl("cache", "warm", model, "--on", ",".join(cache.name for cache in caches))
    # On loopback, the store wins some trials.
    assert sum(cache.from_store for cache in caches) < 3 * 48 * MIB
    for cache in caches:
        fleet.check_cached(cache, model, files)
