"""`adminctl drive accept` with several erasure sets, with busy clients, and with a standby site."""

import random
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import until
from support.backups import Nodes, damage_first, error_of
from support.sites import keys_in, two_sites, wait_caught_up, wait_for

pytestmark = pytest.mark.long("CI accepts the drives of one idle set")


@pytest.fixture
def nodes(request, folder):
    nodes = Nodes(folder, *request.param)
    try:
        nodes.start()
        nodes.wait_healthy()
        nodes.s3().create_bucket(Bucket="data")
        yield nodes
    finally:
        nodes.stop(how=signal.SIGKILL)


def put_many(nodes, prefix, count, bucket="data"):
    s3 = nodes.s3()
    bodies = {f"{prefix}-{number}": random.randbytes(40_000) for number in range(count)}
    for key, body in bodies.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    return bodies


@pytest.mark.parametrize("nodes", [(3, 6)], indirect=True)
def test_several_sets_are_restored_and_every_loss_names_its_bucket(nodes):
    assert {drive["set"] for drive in nodes.ask("drive", "list")} == {0, 1}
    expected = put_many(nodes, "early", 16)
    for bucket in ("removed", "recreated"):
        nodes.s3().create_bucket(Bucket=bucket)
        put_many(nodes, "old", 6, bucket)
    nodes.back_up(0)
    nodes.back_up(1)
    s3 = nodes.s3()
    for bucket in ("removed", "recreated"):
        s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": f"old-{n}"} for n in range(6)]})
        s3.delete_bucket(Bucket=bucket)
    until("the name should be free", lambda: not error_of(s3.create_bucket, Bucket="recreated"))
    late = put_many(nodes, "late", 16, "recreated")
    nodes.back_up(2)
    nodes.stop()
    nodes.restore()
    nodes.start()

    losses = nodes.accept("--restored")

    lost = {("recreated", key): "lost" for key in late if ("recreated", key) in losses}
    assert lost and losses == lost | {("removed", ""): "deleted", ("recreated", ""): "deleted"}
    nodes.assert_contents(expected)
    kept = {key: body for key, body in late.items() if ("recreated", key) not in lost}
    nodes.assert_contents(kept | put_many(nodes, "new", 8, "recreated"), "recreated")


@pytest.mark.parametrize("nodes", [(4, 1)], indirect=True)
def test_concurrent_writes_are_kept_and_are_not_reported_as_lost(nodes):
    stop = threading.Event()

    def write(writer, s3):
        """Every read must return the last acknowledged write, or a later one that failed."""
        where = {"Bucket": "data", "Key": f"key-{writer}"}
        allowed = []
        acknowledged = 0
        while not stop.is_set():
            body = random.randbytes(40_000)
            if error_of(s3.put_object, **where, Body=body):
                allowed.append(body)
                continue
            allowed = [body]
            acknowledged += 1
            if acknowledged % 4 == 0:
                is_current = s3.get_object(**where)["Body"].read() == body
                assert is_current, where
        return where, allowed, acknowledged

    with ThreadPoolExecutor(8) as pool:
        writers = [pool.submit(write, writer, nodes.s3(writer % 4)) for writer in range(8)]
        try:
            losses = [nodes.accept("--restored") for _ in range(5)]
        finally:
            stop.set()
    assert losses == [{}] * 5
    for where, allowed, acknowledged in (writer.result() for writer in writers):
        is_current = nodes.s3().get_object(**where)["Body"].read() in allowed
        assert is_current and acknowledged > 1, where


@pytest.mark.parametrize("damaged", ["primary", "standby"])
def test_the_other_site_brings_back_what_an_accepted_log_has_lost(damaged):
    with two_sites() as sites, ThreadPoolExecutor(1) as pool:
        a, b = sites.a, sites.b
        a.s3().create_bucket(Bucket="data")
        sites.add()
        keys = ["before", "in-the-gap", "after"]
        for key in keys:
            a.s3().put_object(Bucket="data", Key=key, Body=b"body")
            wait_caught_up(b)
        site = a if damaged == "primary" else b
        site.fault("kill-node", 1)
        damage_first(site.drive(1, 1).glob("log/*.seg"), b"in-the-gap")
        started = pool.submit(site.start, 1)

        def plan():
            return site.adminctl("drive", "accept", "--dry-run", check=False)

        until("the gap should be found", lambda: "log is damaged" in plan().stdout, details=plan)
        assert "change lost: data/after" in site.adminctl("drive", "accept", "--yes").stdout
        started.result()

        if site is a:
            wait_for(b, "the standby should refuse", lambda it: "promote --force" in it["problem"])
            assert keys_in(b, "data") == set(keys)
            b.adminctl("site", "promote", "--force")
            a.adminctl("site", "rejoin", "--yes")
        wait_caught_up(site)
        assert keys_in(a, "data") == keys_in(b, "data") == set(keys)
