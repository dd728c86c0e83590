"""Reads of large objects: the read cache, direct I/O, and nodes with different transfer sizes."""

import concurrent.futures
import ctypes
import mmap
import random
import socket
import ssl
from urllib.parse import urlsplit

import pytest
from harness import client, costly, free_port, shared, wait_ready
from support.metrics import metric_sum
from support.units import MIB

BODY = random.Random(1).randbytes(12 * MIB + 1234)


def get(s3, key, **options):
    return s3.get_object(Bucket="large", Key=key, **options)["Body"].read()


def page_cache_bytes(folder):
    """Bytes of the volume files below `folder` that are in the page cache."""
    total = 0
    for path in folder.glob("**/volumes/*"):
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) as mapped:
            pages = (ctypes.c_ubyte * -(-len(mapped) // mmap.PAGESIZE))()
            address = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapped)))
            assert ctypes.CDLL(None).mincore(address, ctypes.c_size_t(len(mapped)), pages) == 0
            total += sum(page & 1 for page in pages) * mmap.PAGESIZE
    return total


def test_cached_reads_fetch_nothing_from_peers_and_are_never_stale():
    with shared(2, 2, env={"HOLDFAST_READ_CACHE": "32MiB"}) as cluster:
        reader, writer = cluster.s3(1), cluster.s3(2)
        cluster.pause_reencoding()
        writer.create_bucket(Bucket="large")
        writer.put_object(Bucket="large", Key="model", Body=BODY)
        assert get(reader, "model") == BODY
        received = metric_sum(cluster, "holdfast_peer_received_bytes_total")
        fetched = metric_sum(cluster, "holdfast_read_cache_miss_bytes_total")
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            assert all(read == BODY for read in pool.map(lambda _: get(reader, "model"), range(8)))
        assert metric_sum(cluster, "holdfast_read_cache_hit_bytes_total") >= 8 * len(BODY)
        assert metric_sum(cluster, "holdfast_read_cache_miss_bytes_total") == fetched
        assert metric_sum(cluster, "holdfast_peer_received_bytes_total") - received < MIB
        assert len(BODY) <= metric_sum(cluster, "holdfast_read_cache_used_bytes") <= 32 * MIB
        writer.put_object(Bucket="large", Key="model", Body=BODY[::-1])
        assert get(reader, "model") == BODY[::-1]


@costly
def test_small_ranges_cross_the_network_without_their_blocks():
    with shared(4, 1) as cluster:
        s3 = cluster.s3(1)
        cluster.pause_reencoding()
        s3.create_bucket(Bucket="large")
        s3.put_object(Bucket="large", Key="model", Body=BODY)
        costs = []
        for first in range(0, len(BODY), 399_000):
            before = metric_sum(cluster, "holdfast_peer_received_bytes_total")
            assert get(s3, "model", Range=f"bytes={first}-{first + 4095}") == BODY[first : first + 4096]
            costs.append(metric_sum(cluster, "holdfast_peer_received_bytes_total") - before)
    # At least half of the ranges are on other nodes. A busy machine hedges a few, with whole blocks.
    assert sum(4096 < cost < 64 << 10 for cost in costs) >= len(costs) // 4, costs


def test_a_small_range_of_a_corrupt_block_is_reconstructed():
    with shared(4, 1) as cluster:
        cluster.pause_reencoding()
        cluster.s3(1).create_bucket(Bucket="large")
        cluster.s3(1).put_object(Bucket="large", Key="model", Body=BODY)
        corrupted = 0
        for path in cluster.dir.glob("**/volumes/*.vol"):
            with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
                if (at := mapped.find(BODY[5000:5064])) >= 0:
                    mapped[at] ^= 1
                    mapped.flush()
                    corrupted += 1
        assert corrupted == 1
        for node in range(1, 5):
            assert get(cluster.s3(node), "model", Range="bytes=4096-8191") == BODY[4096:8192]


def test_only_a_repeated_read_from_a_slow_drive_fills_the_page_cache():
    with shared(1, 1) as cluster:
        s3 = cluster.s3(1)
        s3.create_bucket(Bucket="large")
        s3.put_object(Bucket="large", Key="model", Body=BODY)
        cluster.fault("delay", "drives")
        before = page_cache_bytes(cluster.dir)
        assert get(s3, "model") == BODY
        assert page_cache_bytes(cluster.dir) - before < MIB
        assert get(s3, "model") == BODY
        assert page_cache_bytes(cluster.dir) > len(BODY) - MIB
        cluster.fault("delay", "drives", "--off")


@pytest.mark.parametrize(("nodes", "gateway"), [("16GiB", "1GiB"), ("1GiB", "16GiB")])
def test_processes_with_different_memory_read_from_each_other(start, nodes, gateway):
    """On a machine with 16 GiB, one side uses chunks of 1 MiB and the other chunks of 256 KiB."""
    with shared(2, 1, env={"HOLDFAST_MEMORY": nodes}) as cluster:
        port = free_port()
        env = cluster.facts["env"] | {"HOLDFAST_MEMORY": gateway}
        wait_ready(start("gateway", "--address", f"127.0.0.1:{port}", "--nodes", *cluster.endpoints, env=env), port)
        keys = cluster.facts["access_key"], cluster.facts["secret_key"]
        through_gateway = client(f"http://127.0.0.1:{port}", *keys)
        through_gateway.create_bucket(Bucket="large")
        through_gateway.put_object(Bucket="large", Key="model", Body=BODY)
        for s3 in (through_gateway, cluster.s3(1)):
            assert get(s3, "model") == BODY
            assert get(s3, "model", Range="bytes=1000001-9000000") == BODY[1000001:9000001]


def test_large_tls_buffers_carry_uploads_and_downloads():
    with shared(2, 1, tls=True, env={"HOLDFAST_MEMORY": "16GiB"}) as cluster:
        writer, reader = cluster.s3(1), cluster.s3(2)
        writer.create_bucket(Bucket="large")
        writer.put_object(Bucket="large", Key="model", Body=BODY)
        assert get(reader, "model") == get(writer, "model") == BODY


@pytest.mark.parametrize(
    ("offered", "chosen"), [(None, "TLS_AES_128_GCM_SHA256"), ("ECDHE+AES256+AESGCM", "AES256-GCM-SHA384")]
)
def test_tls_prefers_aes_128_and_accepts_aes_256(offered, chosen):
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if offered:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(offered)
    with shared(2, 1, tls=True, env={"HOLDFAST_MEMORY": "16GiB"}) as cluster:
        url = urlsplit(cluster.endpoints[0])
        with socket.create_connection((url.hostname, url.port)) as raw, context.wrap_socket(raw) as connection:
            assert connection.cipher()[0].endswith(chosen)


@pytest.mark.parametrize("part", ["drives", "links"])
def test_a_delay_slows_every_write_and_changes_no_byte(part):
    with shared(2, 1) as cluster:
        cluster.bench("put", "--objects", 1)
        cluster.fault("delay", part)
        assert cluster.bench("put", "--objects", 20, "--concurrency", 1)["latency_ms"]["p50"] >= 5
        assert cluster.bench("get", "--size", "4MiB", "--objects", 2)["objects_done"] == 2
        cluster.fault("delay", part, "--off")
        assert cluster.bench("get", "--size", "4MiB", "--objects", 2)["objects_done"] == 2


def test_small_requests_stay_within_their_budget_of_calls():
    """A PUT is an Accept and a Settle for each peer, and a GET asks each drive at most once."""
    with shared(2, 2) as cluster:
        put = cluster.bench("put", "--objects", 1000, "--serial")["serial"]
        get = cluster.bench("get", "--objects", 1000, "--serial")["serial"]
    # The budgets are twice that, because probes and the resolver add work on a slow machine.
    assert 0 < put["peer_calls_per_object"] < 4 and 3 <= put["drive_requests_per_object"] < 16, put
    assert get["peer_calls_per_object"] < 2 and 2 <= get["drive_requests_per_object"] < 8, get
    shares = {resource["name"]: resource["share"] for resource in put["resources"]}
    for name in ("drive lock", "log thread", "serving exchange", "calling exchange"):
        assert 0 < shares[name] < 1, shares


def test_bench_reports_threads_and_a_tcp_copy():
    with shared(1, 2) as cluster:
        report = cluster.bench("put", "--size", "2MiB", "--objects", 8, "--concurrency", 2)
    assert report["threads"]["switches_per_object"] > 1 and report["threads"]["usable_cores_by_log_threads"] > 1
    servers = report["cost"]["server_cpu_seconds"] / (8 * 2 * MIB / 1e9)
    assert report["server_cpu_per_tcp_copy"] == pytest.approx(servers / report["tcp_copy_cpu_seconds_per_gb"])
    assert 0.01 < report["tcp_copy_cpu_seconds_per_gb"] < 20
