"""Clients that never retry see no error during a rolling restart, or when they all write one key."""

import contextlib
import http.client
import itertools
import os
import shutil
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from harness import costly, shared, until
from objects import listed, put_in_parts, wait_full_width

MIB = 1 << 20
# Nodes keep bodies up to 8 MiB in memory, and read larger ones back from the drives.
SIZES = (1000, 300_000, 2 * MIB, 9 * MIB)
TMPFS = Path("/dev/shm")


@pytest.fixture(scope="module")
def cluster():
    with shared(4, 4) as made:
        made.s3(1).create_bucket(Bucket="strict")
        yield made


@pytest.fixture
def cluster_in_memory():
    """A cluster whose drives cannot stall. Drives on the machine's disk can, and a stalled drive plus a stopped node
    is 5 of 16 drives, which is more than the parity covers."""
    if not TMPFS.is_dir() or shutil.disk_usage(TMPFS).free < 4096 * MIB:
        pytest.skip(f"needs 4 GiB of free space in {TMPFS}")
    with shared(4, 4, parent=TMPFS) as made:
        made.s3(1).create_bucket(Bucket="strict")
        yield made


def read(s3, key):
    return s3.get_object(Bucket="strict", Key=key)["Body"].read()


def use_every_operation(s3, prefix, body):
    s3.put_object(Bucket="strict", Key=f"{prefix}put", Body=body)
    s3.copy_object(Bucket="strict", Key=f"{prefix}copy", CopySource=f"strict/{prefix}put")
    put_in_parts(s3, "strict", f"{prefix}parts", [body])
    keys = [f"{prefix}{name}" for name in ("copy", "parts", "put")]
    assert listed(s3, "strict", Prefix=prefix) == keys
    for key in keys:
        assert read(s3, key) == body, key
        s3.delete_object(Bucket="strict", Key=key)


def send_first_half(cluster, key, body):
    """Starts a PUT at node 1 and returns its connection."""
    url = cluster.s3(1, signature_version="s3v4").generate_presigned_url("put_object", {"Bucket": "strict", "Key": key})
    url = urlsplit(url)
    connection = http.client.HTTPConnection(url.netloc, timeout=120)
    connection.putrequest("PUT", f"{url.path}?{url.query}")
    connection.putheader("Content-Length", len(body))
    connection.endheaders(body[: len(body) // 2])
    return connection


def send_second_half(connection, body, stop):
    """Sends a byte a second until `stop`, because nodes disconnect idle clients, and then the rest. Returns the
    response, which may have come early."""
    sent = len(body) // 2
    with contextlib.suppress(ConnectionError):
        while not stop.wait(1):
            connection.send(body[sent : sent + 1])
            sent += 1
        connection.send(body[sent:])
    return connection.getresponse()


@pytest.mark.alone
def test_rolling_restart_fails_no_request(cluster_in_memory):
    """Nodes 2 to 4 are stopped or killed in turn. One upload is in flight during all three."""
    cluster = cluster_in_memory
    stop = threading.Event()
    rounds = Counter()

    def work(size):
        s3 = cluster.s3(1)
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            use_every_operation(s3, f"{size}/{number}/", os.urandom(size))
            rounds[size] += 1

    def wait_for_a_round(workers):
        before = rounds[SIZES[1]]
        until(
            "clients should make progress",
            lambda: rounds[SIZES[1]] > before or any(worker.done() for worker in workers),
        )

    long_body = os.urandom(24 * MIB)
    long_upload = send_first_half(cluster, "long", long_body)
    with ThreadPoolExecutor(len(SIZES) + 1) as pool:
        sending = pool.submit(send_second_half, long_upload, long_body, stop)
        workers = [pool.submit(work, size) for size in SIZES]
        try:
            for node, fault in ((2, "stop-node"), (3, "kill-node"), (4, "stop-node")):
                wait_for_a_round(workers)
                cluster.fault(fault, node)
                wait_for_a_round(workers)
                cluster.fault("start-node", node)
        finally:
            stop.set()
        for worker in workers:
            worker.result()
    response = sending.result()
    assert response.status == 200, response.read().decode()
    assert read(cluster.s3(4), "long") == long_body
    wait_full_width(cluster, "strict", ["long"])


@costly
@pytest.mark.parametrize(("size", "rounds"), [(1000, 60), (9 * MIB, 4)])
def test_unconditional_writers_of_a_hot_key_all_succeed(cluster, size, rounds):
    bodies = [bytes([number]) * size for number in range(8)]
    clients = [cluster.s3(1 + number % 4) for number in range(8)]
    key = f"hot-{size}"

    def write(number):
        s3 = clients[number]
        for step in range(number, number + rounds):
            if step % 5 == 0:
                s3.delete_object(Bucket="strict", Key=key)
            elif step % 5 == 1:
                put_in_parts(s3, "strict", key, [bodies[number]])
            else:
                s3.put_object(Bucket="strict", Key=key, Body=bodies[number])
        s3.put_object(Bucket="strict", Key=key, Body=bodies[number])

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(write, range(8)))
    assert read(clients[0], key) in bodies
