"""Capacity as `status`, `pool list`, `mc admin info` and the metrics report it, and abandoned uploads."""

import json
import os
import re

import pytest
from harness import costly, run, shared, until
from support.mc import find_mc
from support.metrics import metric_value, samples, scrape
from support.mounted_node import KEYS, SCALED, needs_mounts
from support.mounted_node import node as node
from support.units import MIB


def capacity(node):
    return json.loads(node.adminctl("--json", "status", "capacity"))


@costly
@needs_mounts
@pytest.mark.parametrize("disks", ["unequal", "shared"])
def test_reports_agree_and_predict_what_fits(node, disks):
    if disks == "unequal":
        for drive, mib in enumerate([256, 64, 64, 64], 1):
            node.mount_memory(drive, mib)
        raw = 448 * MIB
    else:
        node.mount_memory(0, 256)
        raw = 256 * MIB
        node.dir = node.path(0)
    node.serve("1...4", env=SCALED | {"HOLDFAST_METRICS": "public"})
    node.wait_healthy()
    node.s3.create_bucket(Bucket="data")
    url = f"http://127.0.0.1:{node.port}"
    mc = [find_mc(), "--config-dir", node.dir / "mc", "--no-color"]
    run(*mc, "alias", "set", "store", url, *KEYS)

    def usable():
        """The usable MiB in each report."""
        own = run("curl", "-fsS", f"{url}/_metrics").stdout
        minio = run("curl", "-fsS", f"{url}/minio/v2/metrics/cluster").stdout
        return [
            float(re.search(r"total: ([\d.]+) MiB", run(*mc, "admin", "info", "store").stdout)[1]),
            capacity(node)["usable_bytes"] / MIB,
            json.loads(node.adminctl("--json", "pool", "list"))[0]["usable_bytes"] / MIB,
            metric_value(own, "holdfast_cluster_usable_bytes") / MIB,
            metric_value(minio, "minio_cluster_capacity_usable_total_bytes") / MIB,
        ]

    # New drives are still creating their first files.
    node.until("all reports should agree", lambda: max(seen := usable()) - min(seen) <= 1)
    promised = capacity(node)
    assert promised["capacity_bytes"] == raw
    stored = len(node.fill(os.urandom(MIB))) * MIB
    assert stored == pytest.approx(promised["usable_free_bytes"], rel=0.2)
    node.until("it should be full", lambda: capacity(node)["percent"] >= 95)
    assert capacity(node)["usable_used_bytes"] == pytest.approx(stored, rel=0.1)
    assert "do not belong to Holdfast" not in node.adminctl("status", "problems")


@needs_mounts
def test_paused_lifecycle_jobs_are_shown_on_a_full_cluster(node):
    def codes():
        problems = json.loads(node.adminctl("--json", "status", "problems"))
        return [it["code"] for it in problems if it["severity"] != "risk" and "part_of" not in it]

    for drive in range(1, 5):
        node.mount_memory(drive, 32)
    node.serve("1...4", env=SCALED)
    node.wait_healthy()
    node.s3.create_bucket(Bucket="data")
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 1}}
    node.adminctl("jobs", "pace", "lifecycle", "0")
    node.s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": [rule]})
    node.adminctl("jobs", "lifecycle", "data", "--now")
    for drive in range(1, 5):
        with pytest.raises(OSError, match="No space"):
            (node.path(drive) / "other").write_bytes(bytes(32 * MIB))
    node.fill(os.urandom(MIB))
    node.until("both should be shown", lambda: codes() == ["space-full", "jobs-paused"])


@needs_mounts
def test_exhausted_inodes_are_named(node):
    for drive in range(1, 5):
        node.mount(drive, "-t", "tmpfs", "-o", "size=128m,nr_inodes=200", "disk")
    node.serve("1...4", env=SCALED)
    node.wait_healthy()
    with pytest.raises(OSError, match="No space"):
        for n in range(200):
            (node.path(1) / f"other-{n}").touch()
    node.wait_detail([1], "no free inodes")
    problems = node.adminctl("status", "problems")
    assert "no free inodes" in problems and "delete objects" not in problems, problems
    for other in node.path(1).glob("other-*"):
        other.unlink()
    node.until("the drive should recover", lambda: "inodes" not in node.adminctl("status", "problems"))


@needs_mounts
def test_objects_beside_a_full_drive_get_more_parity_until_it_has_space(node):
    """INV-QUORUM-4."""

    def shape():
        found = json.loads(node.adminctl("--json", "object", "locate", "data", "k"))
        return found["data_shards"], sum(shard["state"] == "present" for shard in found["shards"])

    for drive in range(1, 4):
        node.mount_memory(drive, 128)
    node.serve("1...3", env=SCALED)
    node.wait_healthy()
    node.s3.create_bucket(Bucket="data")
    other = node.path(1) / "other"
    with pytest.raises(OSError, match="No space"):
        other.write_bytes(bytes(128 * MIB))
    node.wait_detail([1], "deletes only")
    body = os.urandom(2 * MIB)
    assert node.put("k", body) and shape() == (1, 2)
    # The number is unknown if the drives take more than half a second to list their repair records.
    node.until("status should count the parity", lambda: "1 drive, but no whole node" in node.adminctl("status"))
    other.unlink()
    node.until("the object should be re-encoded", lambda: shape() == (2, 3))
    assert node.get("k") == body


def test_an_offline_node_does_not_change_the_figures():
    with shared(4, 1) as cluster:
        cluster.wait_healthy()
        cluster.s3().create_bucket(Bucket="data")
        cluster.s3().put_object(Bucket="data", Key="k", Body=os.urandom(8 * MIB))
        before = cluster.ask("status", "capacity")
        assert before["capacity_bytes"] == pytest.approx(cluster.ask("drive", "list")[0]["capacity_bytes"])
        cluster.fault("stop-node", 4)
        until("a drive should be offline", lambda: cluster.ask("status", "capacity")["estimated_drives"] == 1)
        after = cluster.ask("status", "capacity")
        assert after["usable_used_bytes"] == pytest.approx(8 * MIB, rel=0.05)
        assert after["capacity_bytes"] == pytest.approx(before["capacity_bytes"], rel=0.01)
        assert after["usable_free_bytes"] == pytest.approx(before["usable_free_bytes"], rel=0.1)


def upload(s3, key):
    """Starts an upload, and returns a function that sends a part of 1,000 bytes."""
    names = {"Bucket": "parts", "Key": key}
    names["UploadId"] = s3.create_multipart_upload(**names)["UploadId"]
    return lambda: s3.upload_part(**names, PartNumber=1, Body=b"x" * 1000)


def open_uploads(s3):
    return [found["Key"] for found in s3.list_multipart_uploads(Bucket="parts").get("Uploads", [])]


def test_abandoned_uploads_are_shown_and_kept_by_default():
    # A day lasts five seconds.
    with shared(2, 2, scale="1/17280") as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="parts")
        upload(s3, "left")()

        def problems():
            return cluster.adminctl("status", "problems").stdout

        until("the upload should be shown", lambda: "abandoned multipart" in problems(), details=problems)
        assert "(1, idle for over a day) occupy 1000 B" in problems() and "bucket parts" in problems()
        reported = [samples(scrape(cluster, node=node)[1]).get("holdfast_abandoned_upload_bytes", 0) for node in (1, 2)]
        assert sum(reported) == 1000
        assert open_uploads(s3) == ["left"]


@costly
def test_abandoned_uploads_are_found_in_every_bucket_that_has_one():
    """The drives name those buckets, in more than one page. Later uploads are in buckets that the count has not met."""
    with shared(2, 2, scale="1/65536") as cluster:
        s3 = cluster.s3()

        def problems():
            return cluster.adminctl("status", "problems").stdout

        for first, total in ((0, 20), (40, 40)):
            for number in range(first, first + 40):
                s3.create_bucket(Bucket=f"bucket-{number}")
                if number % 2:
                    s3.create_multipart_upload(Bucket=f"bucket-{number}", Key="left")
            until("all should be shown", lambda total=total: f"({total}, idle" in problems(), details=problems)


def test_the_expiry_aborts_only_idle_uploads():
    with shared(2, 2, env={"MINIO_API_STALE_UPLOADS_EXPIRY": "0h0m8s"}) as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="parts")
        send_active = upload(s3, "active")
        upload(s3, "left")()
        until("the idle upload should be aborted", lambda: send_active() and open_uploads(s3) == ["active"])
        until("the other should follow", lambda: open_uploads(s3) == [])
