"""Nodes whose disks are full, blank, covered by another mount, offline or of different sizes."""

import json
import os
import shutil
import time
from typing import Any

import pytest
from harness import costly, is_ready, run, until
from support.mounted_node import SCALED, Node, needs_mounts, needs_xfs
from support.mounted_node import node as node
from support.units import MIB

in_long_run = pytest.mark.long("CI covers drives that are directories")


def test_too_many_blank_disks_get_one_short_reason(node):
    """Each blank drive's status quoted those of the others, and tripled every two seconds."""
    node.serve("1...8")
    node.s3.create_bucket(Bucket="data")
    body = os.urandom(MIB)
    assert node.put("k", body)
    node.daemon.stop()
    for drive in range(1, 5):
        shutil.rmtree(node.path(drive))
        node.path(drive).mkdir()
    node.start("1...8")
    node.wait_detail([1, 2, 3, 4], "adminctl set recover 0")
    blank = node.drives()[:4]
    logged = node.daemon.output().count("set recover")
    time.sleep(5)
    details = {row["detail"] for row in blank + node.drives()[:4]}
    assert len(details) == 1 and len(details.pop()) < 300
    assert node.daemon.output().count("set recover") == logged
    node.adminctl("set", "recover", "--yes", 0, "--dead", *(row["drive"] for row in blank))
    node.wait_healthy()
    assert node.get("k") == body


def test_readiness_follows_the_drives_of_an_idle_node(node):
    """Readiness counted nodes, so a node with one drive of four was ready."""
    node.serve("1...4")
    ids = [row["drive"] for row in node.drives()]
    for drive in ids[:2]:
        node.adminctl("drive", "offline", "--yes", drive)
    node.until("two drives of four should not be ready", lambda: not is_ready(node.port))
    assert "not ready: set 0 has 2 of the 3 drives" in node.daemon.output()
    node.adminctl("drive", "online", ids[0])
    node.until("three drives of four should be ready", lambda: is_ready(node.port))


@needs_mounts
@pytest.mark.parametrize("disks", ["directories", pytest.param("xfs", marks=[needs_xfs, in_long_run])])
def test_covered_drive_is_missing_and_serves_again(node, disks):
    """A tmpfs over a serving drive became a drive. Three of them and a restart lost an object."""
    if disks == "xfs":
        for drive in range(1, 5):
            node.mount_xfs(drive)
    node.serve("1...4")
    node.s3.create_bucket(Bucket="data")
    assert node.put("k", b"kept")
    ids = [row["drive"] for row in node.drives()]
    node.mount_memory(1, 400)
    node.wait_detail([1], "hides the drive")
    assert "hides the drive" in node.adminctl("status", "problems", check=False)
    node.unmount(1)
    node.wait_healthy()

    node.daemon.stop()
    node.mount(2, "-t", "ramfs", "disk")
    node.serve("1...4")
    node.wait_detail([2], "hides the drive")
    assert not os.listdir(node.path(2))
    node.unmount(2)
    node.wait_healthy()
    assert [row["drive"] for row in node.drives()] == ids

    node.mount_memory(3, 400)
    node.wait_detail([3], "hides the drive")
    node.adminctl("drive", "replace", "--yes", node.path(3))
    node.wait_healthy()
    assert node.drives()[2]["drive"] != ids[2]
    node.until("status should warn", lambda: "in memory" in node.adminctl("status", "problems", check=False))
    assert node.get("k") == b"kept"


@costly
@needs_mounts
def test_full_store_accepts_what_frees_or_fixes_it(node):
    """A full store refused everything but deletes, and deleting a few objects freed nothing. One
    drive is larger, so that refused PUTs leave entries behind that lists have to resolve."""
    for drive, mib in enumerate([40, 40, 40, 60], 1):
        node.mount_memory(drive, mib)
    node.serve("1...4", env=SCALED)
    s3 = node.s3
    for bucket in ("data", "empty"):
        s3.create_bucket(Bucket=bucket)
    node.adminctl("user", "add", "alice")
    aborted = {"Bucket": "data", "Key": "aborted"}
    aborted["UploadId"] = s3.create_multipart_upload(**aborted)["UploadId"]
    completed = {"Bucket": "data", "Key": "completed"}
    completed["UploadId"] = s3.create_multipart_upload(**completed)["UploadId"]
    s3.upload_part(**aborted, PartNumber=1, Body=b"part")
    etag = s3.upload_part(**completed, PartNumber=1, Body=b"part")["ETag"]
    body = os.urandom(100_000)
    stored = node.fill(body)

    node.adminctl("user", "disable", "alice")
    s3.delete_bucket(Bucket="empty")
    s3.put_public_access_block(Bucket="data", PublicAccessBlockConfiguration={"BlockPublicAcls": True})
    s3.abort_multipart_upload(**aborted)
    s3.complete_multipart_upload(**completed, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert node.get("completed") == b"part"
    assert set(stored) <= set(node.keys())

    deleted = stored[::12]
    s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": key} for key in deleted]})
    again = []

    def has_refilled() -> bool:
        again.extend(node.fill(body))
        return 3 * len(again) >= len(deleted)

    node.until(f"deleting {len(deleted)} objects should free space", has_refilled)

    node.daemon.stop()
    node.unmount(1)
    node.mount_memory(1, 40)
    node.serve("1...4", env=SCALED)
    node.wait_healthy()

    date = "2020-01-01T00:00:00Z"
    rule = {"ID": "all", "Filter": {}, "Status": "Enabled", "Expiration": {"Date": date}}
    s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": [rule]})
    node.daemon.stop()
    node.serve("1...4", env=SCALED)
    node.until("all objects should expire", lambda: not node.keys())
    node.until("the store should take objects again", lambda: node.put("k", body))


@costly
@needs_mounts
def test_new_pools_are_weighted_by_bytes_and_keep_their_weights(node):
    """Two pools of four drives got half of the objects each, whatever their sizes."""
    for drive in range(1, 9):
        node.mount_memory(drive, 58 if drive <= 4 else 458)
    node.serve("1...4", "5...8", env=SCALED)
    pools = json.loads(node.adminctl("--json", "pool", "list"))
    assert [pool["weight"] for pool in pools] == [2 * 50, 2 * 450]
    table = node.adminctl("pool", "list")
    assert "10.0%" in table and "90.0%" in table, table
    node.s3.create_bucket(Bucket="data")
    keys = [str(n) for n in range(200)]
    assert all(node.put(key, key.encode() * 1000) for key in keys)
    small, large = json.loads(node.adminctl("--json", "pool", "list"))
    assert 3 * small["used_bytes"] < large["used_bytes"], (small, large)

    node.daemon.stop()
    for drive in range(1, 5):
        run("mount", "-o", "remount,size=900m", node.path(drive))
    node.serve("1...4", "5...8", env=SCALED)
    assert [pool["weight"] for pool in json.loads(node.adminctl("--json", "pool", "list"))] == [100, 900]
    assert all(node.get(key) == key.encode() * 1000 for key in keys)


def pool_status(node: Node) -> dict[str, Any]:
    return json.loads(node.adminctl("--json", "pool", "status"))


def wait_until_equally_full(node: Node, *usable_mib: int, within: float = 0.05) -> None:
    def are_even() -> bool:
        status = pool_status(node)
        stored = [pool["usable_bytes"] - pool["usable_free_bytes"] for pool in status["pools"]]
        first, second = (size / (usable * MIB) for size, usable in zip(stored, usable_mib, strict=True))
        return not status["in_progress"] and abs(first - second) < within

    until("the pools should be equally full", are_even, 300, details=lambda: pool_status(node))


@costly
@needs_mounts
def test_a_full_node_takes_a_pool_six_times_its_size_and_both_end_up_equally_full(node):
    for drive in range(1, 11):
        node.mount_memory(drive, 40 if drive <= 4 else 136)
    node.serve("1...4", env=SCALED)
    node.s3.create_bucket(Bucket="data")
    body = os.urandom(60_000)
    keys = node.fill(body)
    node.daemon.stop()
    node.serve("1...4", "5...10", env=SCALED)
    node.until("the pool should be added", lambda: 0 < pool_status(node)["pools"][-1]["share_goal"] < 1)
    assert "no write quorum" not in str(pool_status(node)["obstacles"]), "a full set blocks no move"
    later = [f"later-{n}" for n in range(50)]
    assert all(node.put(key, body) for key in later)
    wait_until_equally_full(node, 2 * 32, 3 * 128)
    assert sorted(node.keys()) == sorted(keys + later)


@needs_mounts
@pytest.mark.long("the tests of placement check when a rebalance starts")
def test_a_rebalance_starts_by_itself_when_one_pool_fills_up(node):
    for drive in range(1, 9):
        node.mount_memory(drive, 72)
    node.serve("1...4", "5...8", env=SCALED)
    node.daemon.stop()
    for drive in range(5, 9):
        run("mount", "-o", "remount,size=264m", node.path(drive))
    node.serve("1...4", "5...8", env=SCALED)
    node.s3.create_bucket(Bucket="data")
    # Taken while the pools are empty, because a tiny drive's log later holds some of its free space.
    usable_mib = [pool["usable_bytes"] // MIB for pool in pool_status(node)["pools"]]
    keys, body = [], os.urandom(60_000)
    while (first := pool_status(node)["pools"][0])["usable_free_bytes"] > first["usable_bytes"] / 8:
        if pool_status(node)["command"]:
            break
        keys += [key for n in range(20) if node.put(key := f"{len(keys)}-{n}", body)]
    until("a rebalance should start", lambda: pool_status(node)["command"] == "rebalance")
    # The pools start about 65 points apart. The weights follow their sizes when the first is full, which leaves
    # 3 points, and hashing 3,300 keys adds a standard deviation of 1.3.
    wait_until_equally_full(node, *usable_mib, within=0.1)
    assert sorted(node.keys()) == sorted(keys)
