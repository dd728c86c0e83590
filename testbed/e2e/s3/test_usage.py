"""The usage of buckets, and quotas."""

import json

import pytest
from botocore.exceptions import ClientError
from harness import BIN, Cluster, run, shared, until
from support.mc import find_mc
from support.releases import old as old
from support.releases import restart

EXCEEDED = "XMinioAdminBucketQuotaExceeded"


@pytest.fixture(scope="module")
def cluster():
    with shared(2, 2) as made:
        yield made


def usage(cluster, bucket, node=1):
    """Objects, versions, delete markers and bytes; None while they are unknown."""
    done = cluster.adminctl("--json", "bucket", "usage", bucket, node=node, check=False)
    if done.returncode:
        return None
    [shown] = json.loads(done.stdout)
    return shown["objects"], shown["versions"], shown["delete_markers"], shown["bytes"]


def test_usage_is_exact_at_once_and_after_kill(cluster):
    s3 = cluster.s3(1)
    at = {"Bucket": "counted"}
    s3.create_bucket(**at)
    for body in (b"1", b"12"):
        s3.put_object(**at, Key="a", Body=body)
    assert usage(cluster, "counted", node=2) == (1, 1, 0, 2)
    s3.put_bucket_versioning(**at, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(**at, Key="a", Body=bytes(300_000))
    s3.put_object(**at, Key="b", Body=b"123")
    marker = s3.delete_object(**at, Key="a")["VersionId"]
    assert usage(cluster, "counted", node=2) == (1, 3, 1, 300_005)
    for node in (1, 2):
        cluster.fault("kill-node", node)
    # Neither node becomes ready without the other.
    cluster.start(1, 2)
    cluster.wait_healthy()
    assert until("the usage should be known", lambda: usage(cluster, "counted")) == (1, 3, 1, 300_005)
    cluster.s3(2).delete_object(**at, Key="a", VersionId=marker)
    assert usage(cluster, "counted") == (2, 3, 0, 300_005)
    assert "NoSuchBucket" in cluster.adminctl("bucket", "usage", "absent", check=False).stderr


def test_quota_by_adminctl_is_enforced_at_every_node(cluster):
    one, two = cluster.s3(1), cluster.s3(2)
    at = {"Bucket": "limited"}
    one.create_bucket(**at)
    two.put_object(**at, Key="a", Body=bytes(600))
    assert "1.0 KiB" in cluster.adminctl("bucket", "quota", "set", "limited", "1KiB").stdout
    for s3 in (two, one):
        for size in (425, 3_000_000):
            with pytest.raises(ClientError, match=EXCEEDED):
                s3.put_object(**at, Key="b", Body=bytes(size))
        with pytest.raises(ClientError, match=EXCEEDED):
            s3.copy_object(**at, Key="b", CopySource="limited/a")
    two.put_object(**at, Key="b", Body=bytes(424))
    assert cluster.adminctl("bucket", "quota", "set", "limited", "0", check=False).returncode == 2
    cluster.adminctl("bucket", "quota", "clear", "limited")
    two.put_object(**at, Key="c", Body=b"1")
    assert usage(cluster, "limited") == (3, 3, 0, 1025)


def test_mc_sets_and_exports_quotas(cluster, tmp_path):
    command = [find_mc(), "--config-dir", tmp_path / "config", "--no-color"]

    def mc(*args, **options):
        return run(*command, *args, cwd=tmp_path, **options)

    def quota():
        return json.loads(mc("--json", "quota", "info", "store/moved").stdout).get("quota", 0)

    mc("alias", "set", "store", cluster.endpoints[0], cluster.facts["access_key"], cluster.facts["secret_key"])
    mc("mb", "store/moved")
    mc("quota", "set", "store/moved", "--size", "1KiB")
    (tmp_path / "file").write_bytes(bytes(1025))
    assert "quota exceeded" in mc("cp", "file", "store/moved", check=False).stderr
    mc("admin", "cluster", "bucket", "export", "store/moved")
    mc("quota", "clear", "store/moved")
    assert quota() == 0
    mc("admin", "cluster", "bucket", "import", "store", *tmp_path.rglob("*.zip"))
    assert quota() == 1024


@pytest.mark.long
def test_rebuilt_drive_lists_and_counts_many_versions(folder):
    """The newest versions are deleted, so that the latest one lies behind the front that a listing gets."""
    cluster = Cluster(folder, 2, 1)
    try:
        s3 = cluster.s3(1)
        at = {"Bucket": "deep"}
        s3.create_bucket(**at)
        s3.put_bucket_versioning(**at, VersioningConfiguration={"Status": "Enabled"})
        ids = [s3.put_object(**at, Key="k", Body=b"12")["VersionId"] for _ in range(100)][::-1]
        s3.delete_objects(**at, Delete={"Objects": [{"Key": "k", "VersionId": it} for it in ids[:30]]})
        before = {drive["drive"] for drive in cluster.ask("drive", "list")}
        cluster.fault("wipe-drive", 2, 1)
        until("the drive should be replaced", lambda: {it["drive"] for it in cluster.ask("drive", "list")} != before)
        cluster.wait_healthy()
        cluster.fault("kill-node", 1)
        s3 = cluster.s3(2)
        pages = s3.get_paginator("list_object_versions").paginate(**at, PaginationConfig={"PageSize": 9})
        listed = [(it["VersionId"], it["IsLatest"]) for page in pages for it in page["Versions"]]
        assert listed == [(it, it == ids[30]) for it in ids[30:]]
        assert s3.list_objects_v2(**at)["KeyCount"] == 1
        assert usage(cluster, "deep", node=2) == (1, 70, 0, 140)
    finally:
        cluster.down()


@pytest.mark.long
def test_objects_of_the_previous_release_are_counted(folder, old):
    cluster = Cluster(folder, 3, 1, holdfastd=old)
    try:
        s3 = cluster.s3(1)
        s3.create_bucket(Bucket="old")
        for number in range(20):
            s3.put_object(Bucket="old", Key=str(number), Body=bytes(number))
        s3.delete_object(Bucket="old", Key="19")
        restart(cluster, 1, BIN / "holdfastd")
        assert until("the usage should be known", lambda: usage(cluster, "old")) == (19, 19, 0, 171)
        cluster.adminctl("bucket", "quota", "set", "old", "1G")
    finally:
        cluster.down()
