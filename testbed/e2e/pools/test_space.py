"""Objects of an outage get their usual size back, and clients leave space for that and for moves (INV-SPACE-2)."""

import json
import os
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import BIN, costly, until
from objects import put_in_parts
from support.mounted_node import SCALED, needs_mounts
from support.mounted_node import node as node
from support.releases import make as make
from support.releases import old as old
from support.releases import restart
from support.units import MIB


def write_all_kinds(s3):
    """Writes 6 encrypted and 6 plain versions, and returns their size."""
    sizes = [20_000, 600_000]
    for bucket in ("plain", "secret"):
        s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
        retention = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
        lock = {"ObjectLockEnabled": "Enabled", "Rule": retention}
        s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=lock)
        if bucket == "secret":
            rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
            s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
        for size in sizes * 2:
            s3.put_object(Bucket=bucket, Key="k", Body=os.urandom(size), Tagging="a=b", Metadata={"c": "d"})
        put_in_parts(s3, bucket, "parts", [os.urandom(5 * MIB), os.urandom(1000)])
        put_in_parts(s3, bucket, "one-part", [os.urandom(1000)])
        s3.delete_object(Bucket=bucket, Key="k")
    return 2 * (2 * sum(sizes) + 5 * MIB + 2000)


def seen_by_clients(s3):
    seen = []
    for bucket in ("plain", "secret"):
        page = s3.list_object_versions(Bucket=bucket)
        seen += [page["Versions"], page["DeleteMarkers"], s3.list_multipart_uploads(Bucket=bucket).get("Uploads")]
        requests = [{"Key": it["Key"], "VersionId": it["VersionId"]} for it in page["Versions"]]
        for request in [*requests, {"Key": "parts", "PartNumber": 2}]:
            got = s3.get_object(Bucket=bucket, **request)
            seen.append(got | {"Body": hash(got["Body"].read()), "ResponseMetadata": None})
    return seen


def wait_for_usual_size(cluster, size):
    def factor():
        return sum(drive["used_bytes"] for drive in cluster.ask("drive", "list")) / size

    def status():
        return cluster.adminctl("heal", "status").stdout

    cluster.wait_healthy()
    until("nothing should wait", lambda: pending(cluster) == 0, details=status)
    until("2 + 1 shards should take 1.5 times the size", lambda: 1.49 < factor() < 1.52, details=factor)


def pending(cluster):
    metrics = cluster.adminctl("metrics", "show").stdout
    found = re.search(r'holdfast_reencode_pending_versions\{set="0"\} (\d+)', metrics)
    return found and int(found[1])


def test_objects_of_an_outage_are_reencoded_and_clients_see_no_change(make):
    cluster = make(3, 1)
    cluster.fault("kill-node", 3)
    size = write_all_kinds(cluster.s3())
    before = seen_by_clients(cluster.s3())
    until("the metric should count the versions", lambda: pending(cluster) == 12)
    reason = re.compile(r"\b12\b.*MiB.*drives are offline")
    until("the status should say why they wait", lambda: reason.search(cluster.adminctl("heal", "status").stdout))
    cluster.fault("start-node", 3)
    wait_for_usual_size(cluster, size)
    cluster.fault("kill-node", 1)
    assert seen_by_clients(cluster.s3(3)) == before


@pytest.mark.long("it needs the previous release")
def test_objects_that_the_previous_release_left_are_reencoded(old, make):
    cluster = make(3, 1, holdfastd=old)
    cluster.fault("kill-node", 3)
    size = write_all_kinds(cluster.s3())
    before = seen_by_clients(cluster.s3())
    cluster.fault("start-node", 3)
    for number in (1, 2, 3):
        restart(cluster, number, BIN / "holdfastd")
    wait_for_usual_size(cluster, size)
    assert seen_by_clients(cluster.s3(3)) == before


def space_problem(node):
    """The problem that stops uploads or a move for lack of space, or nothing."""
    problems = json.loads(node.adminctl("--json", "status", "problems"))
    found = [it for it in problems if it["code"] in ("space-full", "move-lacks-space")]
    assert len(found) <= 1, problems
    return found[0] if found else {}


@costly
@needs_mounts
def test_a_cluster_that_fills_up_during_an_outage_frees_its_extra_parity(node):
    """Regression: clients took the space that re-encoding needed, so the cluster stayed full for good."""
    for drive in (1, 2, 3):
        node.mount_memory(drive, 256)
    node.serve("1...3", env=SCALED)
    node.wait_healthy()
    node.s3.create_bucket(Bucket="data")
    body = os.urandom(MIB)
    keys = [f"before-{at}" for at in range(340)]
    assert all(node.put(key, body) for key in keys)
    node.adminctl("drive", "offline", node.path(3), "--yes")
    # Free space is measured once a second, and the reserve of these small drives is only 12 MiB.
    while node.put(key := f"during-{len(keys)}", body):
        keys.append(key)
        time.sleep(0.15)
    node.until("status should explain the refusals", lambda: space_problem(node))
    problem = space_problem(node)
    assert "extra parity" in problem["what"] and "bring the missing drives back" in problem["cure"], problem

    node.adminctl("drive", "online", node.path(3))
    after = [f"after-{at}" for at in range(6)]
    until("uploads should work again", lambda: all(node.put(key, body) for key in after), 240, lambda: node.drives())
    assert all(node.get(key) == body for key in keys + after)


def pool_status(node):
    return json.loads(node.adminctl("--json", "pool", "status"))


def fill_first_pool(node, pools, size, count):
    """Stores objects in the first pool, and then adds the second one with moves paused."""
    node.serve(pools[0], env=SCALED)
    node.s3.create_bucket(Bucket="data")
    body = os.urandom(size)
    with ThreadPoolExecutor(8) as threads:
        assert all(threads.map(lambda at: node.put(f"{at:05}", body), range(count)))
    node.adminctl("pool", "pause")
    node.daemon.stop()
    node.serve(*pools, env=SCALED)

    def has_joined():
        return pool_status(node)["pools"][-1]["state"] == "filling"

    until("the pool should join", has_joined, details=lambda: node.adminctl("pool", "status"))
    return body


@costly
@needs_mounts
@pytest.mark.parametrize("size", [MIB // 2, pytest.param(60_000, marks=pytest.mark.long("it takes much CPU time"))])
def test_a_move_waits_when_its_target_is_full_and_continues_with_more_space(node, size):
    for drive in (1, 2, 3, 4):
        node.mount_memory(drive, 128)
    count = 48 * MIB // size
    body = fill_first_pool(node, ("1...2", "3...4"), size, count)
    node.adminctl("pool", "decommission", 0, "--yes")
    ballast = [node.path(drive) / "ballast" for drive in (3, 4)]
    for file in ballast:
        file.write_bytes(bytes(76 * MIB))
    node.until("the drives should notice", lambda: all(it["free_bytes"] < 48 * MIB for it in node.drives()[2:]))
    node.adminctl("pool", "resume")
    node.until("the move should wait", lambda: pool_status(node)["obstacles"])

    node.until("status should name the wait", lambda: space_problem(node))
    assert "pool add" not in space_problem(node).get("cure", "")
    shown = node.adminctl("pool", "status")
    assert "waits for free space" in shown and "accept-loss" not in shown
    for file in ballast:
        file.unlink()
    until("the move should finish", lambda: not pool_status(node)["in_progress"], 240, lambda: pool_status(node))
    assert all(node.get(f"{at:05}") == body for at in range(count))


def test_a_plan_counts_the_parity_and_records_of_small_objects(node):
    fill_first_pool(node, ("1...2", "3...14"), 1000, 100)
    plan = json.loads(node.adminctl("--json", "pool", "decommission", 0, "--dry-run"))
    # Each of 8 data drives gets a fifth of an object and at least 300 bytes of records.
    assert plan["pools"][1]["final_bytes"] > 100 * 8 * (200 + 300)
    assert 100_000 <= plan["planned_bytes"] < 120_000


@pytest.mark.long("it waits for a move that must not begin")
def test_a_backup_pauses_a_move(node):
    """INV-BACKUP-1."""
    body = fill_first_pool(node, ("1...2", "3...4"), 1000, 20)
    node.adminctl("backup", "start")
    node.adminctl("pool", "decommission", 0, "--yes")
    node.adminctl("pool", "resume")
    time.sleep(5)
    assert pool_status(node)["progress"]["versions_moved"] == 0
    assert "a backup is in progress" in node.adminctl("pool", "status")
    node.adminctl("backup", "finish")
    until("the move should finish", lambda: not pool_status(node)["in_progress"], details=lambda: pool_status(node))
    assert all(node.get(f"{at:05}") == body for at in range(20))
