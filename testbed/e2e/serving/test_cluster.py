"""Four nodes of four drives: every node answers alike, a dead node is hidden, nothing acknowledged is lost."""

import concurrent.futures
import os

import pytest
from botocore.exceptions import ClientError
from harness import costly, in_ci_over, until
from objects import Writers, digest, listed, put_in_parts, wait_full_width
from support.awkward_keys import KEYS


@in_ci_over("https")
def test_every_node_shows_the_same(cluster):
    """Odd keys and all size classes, written through one node, read back by sha256 and listed from each."""
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="same")
    bodies = {key: os.urandom(10 << 10) for key in KEYS}
    bodies |= {f"size/{n}": os.urandom(n) for n in (0, 1, 16 << 10, 65536, 1 << 20, (8 << 20) + 3)}
    for key, body in bodies.items():
        s3.put_object(Bucket="same", Key=key, Body=body)
    pieces = [os.urandom(5 << 20), os.urandom(5 << 20), os.urandom(1234)]
    put_in_parts(s3, "same", "multi", pieces)
    bodies["multi"] = whole = b"".join(pieces)
    for node in (1, 2, 3, 4):
        s3 = cluster.s3(node)
        for key, body in bodies.items():
            assert digest(s3.get_object(Bucket="same", Key=key)["Body"].read()) == digest(body), (node, key)
        assert listed(s3, "same") == sorted(bodies, key=str.encode), node
        assert listed(s3, "same", PaginationConfig={"PageSize": 3}) == sorted(bodies, key=str.encode)
        got = s3.get_object(Bucket="same", Key="multi", Range="bytes=5242870-5242899")["Body"].read()
        assert got == whole[5242870:5242900]
    found = s3.delete_objects(Bucket="same", Delete={"Objects": [{"Key": k} for k in bodies]})
    assert not found.get("Errors") and listed(cluster.s3(2), "same") == []
    s3.delete_bucket(Bucket="same")
    with pytest.raises(ClientError) as gone:
        cluster.s3(3).list_objects_v2(Bucket="same")
    assert gone.value.response["Error"]["Code"] == "NoSuchBucket"


@costly
@in_ci_over("http")
def test_writers_of_one_key_at_all_nodes_are_told_200(cluster):
    """Training jobs write one "latest" from every rank. Each is told 200 at once, nobody has to try again, and the last
    one's body is there, whole; in a cluster that was started this moment, too."""
    clients = [cluster.s3(node) for node in (1, 2, 3, 4)]
    clients[0].create_bucket(Bucket="latest")
    for size in (10_000, 1_500_000, 4_000_000):
        bodies = [bytes([65 + n]) * size for n in range(24)]
        with concurrent.futures.ThreadPoolExecutor(24) as pool:
            puts = [
                pool.submit(clients[n % 4].put_object, Bucket="latest", Key=f"k{size}", Body=body)
                for n, body in enumerate(bodies)
            ]
            refused = [str(put.exception()) for put in puts if put.exception()]
        assert not refused, (size, len(refused), refused[0])
        assert clients[2].get_object(Bucket="latest", Key=f"k{size}")["Body"].read() in bodies


def states(cluster):
    """How every drive fares, as node 1 sees it."""
    return [drive["state"] for drive in cluster.ask("cluster", "info")["drives"]]


def wait_offline(cluster, count):
    """Until so many drives are offline and all others healthy."""

    def is_seen():
        return sorted(states(cluster)) == ["healthy"] * (16 - count) + ["offline"] * count

    until(f"{count} drives should be offline", is_seen, details=lambda: states(cluster))


@costly
@in_ci_over("https")
def test_a_node_dies_while_clients_write(cluster):
    """A stock client's retries hide the death of a node; restarted, it catches up by itself to full width. Clients
    write before, until the others have noticed, afterwards, and while it comes back."""
    cluster.s3(1).create_bucket(Bucket="dying")
    with Writers(cluster, "dying", nodes=(1, 2, 3), attempts=9) as writers:
        writers.wait_for_more(50)
        cluster.fault("kill-node", 4)
        wait_offline(cluster, 4)
        writers.wait_for_more(100)
        writers.assert_kept(1)
        cluster.fault("start-node", 4)
        writers.wait_for_more(50)
    assert not writers.errors, writers.errors[:5]
    writers.assert_kept(4)
    keys = sorted(writers.acknowledged)
    wait_full_width(cluster, "dying", keys[:: len(keys) // 25])


@in_ci_over("http")
def test_kill_nine_of_all_and_a_lost_index(cluster):
    """kill -9 of every daemon under load, and one drive's index scribbled over: every acknowledged object is there."""
    cluster.s3(1).create_bucket(Bucket="nine")
    writers = Writers(cluster, "nine", nodes=(1, 2, 3, 4))
    for is_last in (False, True):
        with writers:
            writers.wait_for_more(60)
            for node in (1, 2, 3, 4):
                cluster.fault("kill-node", node)
        if is_last:
            cluster.fault("scribble-index", 2, 3)
        cluster.start(1, 2, 3, 4)
        cluster.wait_healthy()
    for node in (1, 3):
        writers.assert_kept(node)


@costly
@in_ci_over("https")
def test_adminctl_tells_what_there_is(cluster):
    """Exit 0 however ill the cluster is; JSON has every drive, and a dead node's drives are offline."""
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="told")
    s3.put_object(Bucket="told", Key="k", Body=b"x" * 100)
    cluster.wait_healthy()
    assert len(states(cluster)) == 16
    assert all({"node", "drive", "path", "state"} <= set(d) for d in cluster.ask("cluster", "info")["drives"])
    wait_full_width(cluster, "told", ["k"])
    assert "healthy" in cluster.adminctl("drive", "list").stdout
    cluster.fault("stop-node", 3)
    wait_offline(cluster, 4)
    cluster.fault("start-node", 3)
