"""Unfinished uploads hold up neither reads nor other users' uploads."""

import contextlib
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import client, shared
from support.processes import status_field
from support.slow_clients import slow_uploads

MIB = 1 << 20
BODY = os.urandom(4 * MIB)


@pytest.fixture
def node():
    with shared(1, 4, env={"HOLDFAST_MEMORY": "256MiB", "HOLDFAST_REQUESTS": "1024"}) as cluster:
        cluster.s3().create_bucket(Bucket="bkt")
        cluster.s3().put_object(Bucket="bkt", Key="model", Body=BODY)
        yield cluster


def is_unanswered(connection):
    try:
        connection.recv(1)
    except BlockingIOError:
        return True
    return False


def write_and_read(s3):
    for size in (1000, 100_000, len(BODY)):
        s3.put_object(Bucket="bkt", Key="new", Body=BODY[:size])
        assert s3.get_object(Bucket="bkt", Key="new")["Body"].read() == BODY[:size]


@pytest.mark.parametrize(("size", "first_bytes"), [(256 * MIB, MIB), (128_000, 100_000)])
def test_slow_uploads_block_neither_reads_nor_another_user(node, size, first_bytes):
    """The uploads want more memory than the node has. The others finish before the queue times out."""
    secret = node.ask("user", "add", "batch", "--policy", "readwrite")["secret_key"]
    batch = client(node.endpoints[0], "batch", secret)
    with slow_uploads(batch, 200, size, first_bytes) as uploads:
        assert batch.get_object(Bucket="bkt", Key="model")["Body"].read() == BODY
        write_and_read(node.s3())
        # On a busy machine, the few that have a reservation may count as stalled.
        assert sum(map(is_unanswered, uploads)) > 170


def test_bytes_that_have_not_arrived_take_no_memory(node):
    with slow_uploads(node.s3(), 50, 256 * MIB, 1000) as uploads:
        write_and_read(node.s3())
        assert all(map(is_unanswered, uploads))


def test_small_uploads_beyond_the_request_limit_block_neither_reads_nor_another_user():
    with shared(1, 4, env={"HOLDFAST_REQUESTS": "32"}) as cluster:
        cluster.s3().create_bucket(Bucket="bkt")
        secret = cluster.ask("user", "add", "batch", "--policy", "readwrite")["secret_key"]
        batch = client(cluster.endpoints[0], "batch", secret)
        with slow_uploads(batch, 100, 60_000, 4000, step=300) as uploads:
            write_and_read(cluster.s3())
            assert batch.get_object(Bucket="bkt", Key="new")["Body"].read() == BODY
            assert all(map(is_unanswered, uploads))


@pytest.mark.long
def test_uploads_to_all_nodes_leave_streams_for_reads_and_other_users():
    """The uploads of three nodes would need more than the 1,024 streams that the fourth accepts."""
    with shared(4, 1, env={"HOLDFAST_MEMORY": "16GiB"}) as cluster, contextlib.ExitStack() as stack:
        cluster.s3().create_bucket(Bucket="bkt")
        secret = cluster.ask("user", "add", "batch", "--policy", "readwrite")["secret_key"]
        for endpoint in cluster.endpoints:
            stack.enter_context(slow_uploads(client(endpoint, "batch", secret), 360, 32 * MIB, 200_000))
        for _ in range(5):
            write_and_read(cluster.s3())


@pytest.mark.long
def test_tiny_pieces_of_a_body_do_not_keep_the_buffers_of_their_connection(node):
    """Without a copy, each of the 20,000 pieces keeps 4 KiB."""
    pid = node.facts["nodes"][0]["pid"]
    with slow_uploads(node.s3(), 20, 256 * MIB, 1) as uploads:
        before = status_field(pid, "RssAnon")
        for _ in range(1000):
            for connection in uploads:
                connection.send(bytes(100))
            time.sleep(0.015)
        assert status_field(pid, "RssAnon") - before < 24 << 10


@pytest.mark.long
def test_more_copies_than_fit_in_memory_all_finish():
    with shared(1, 16, env={"HOLDFAST_MEMORY": "256MiB"}) as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="bkt")

        def copy(n):
            s3.put_object(Bucket="bkt", Key=f"put/{n}", Body=BODY)
            s3.copy_object(Bucket="bkt", Key=f"copy/{n}", CopySource=f"bkt/put/{n}")
            return s3.get_object(Bucket="bkt", Key=f"copy/{n}")["Body"].read() == BODY

        with ThreadPoolExecutor(40) as pool:
            assert all(pool.map(copy, range(40)))
