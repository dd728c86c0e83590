"""Old objects go by themselves. Days last ten seconds: the cluster's sizes are scaled down, and its days with them."""

import time

import pytest
from harness import shared, until
from objects import listed

DAY = 10


@pytest.fixture(scope="module")
def cluster():
    with shared(2, 2, scale=f"1/{24 * 3600 // DAY}") as made:
        yield made


def test_old_objects_go_and_others_stay(cluster):
    """A stock client sets the rules, as Budibase does for its temporary files; nobody does anything more."""
    s3 = cluster.s3(1)
    rules = [
        {"ID": "tmp", "Prefix": "tmp/", "Status": "Enabled", "Expiration": {"Days": 1}},
        {"ID": "log", "Filter": {"Prefix": "log/"}, "Status": "Enabled", "Expiration": {"Days": 1000}},
        {
            "ID": "red",
            "Filter": {"And": {"Prefix": "", "Tags": [{"Key": "colour", "Value": "red"}]}},
            "Status": "Enabled",
            "Expiration": {"Days": 1},
        },
        {"ID": "off", "Filter": {"Prefix": ""}, "Status": "Disabled", "Expiration": {"Days": 1}},
        {
            "ID": "parts",
            "Filter": {"Prefix": "up/"},
            "Status": "Enabled",
            "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1},
        },
    ]
    s3.create_bucket(Bucket="old")
    s3.put_bucket_lifecycle_configuration(Bucket="old", LifecycleConfiguration={"Rules": rules})
    assert cluster.s3(2).get_bucket_lifecycle_configuration(Bucket="old")["Rules"] == rules
    began = time.time()
    for n in range(30):
        s3.put_object(Bucket="old", Key=f"tmp/{n}", Body=b"t")
    kept = {"log/a", "tmp", "blue"}
    for key in kept:
        s3.put_object(Bucket="old", Key=key, Body=b"k", Tagging="colour=blue")
    assert 'rule-id="log"' in cluster.s3(2).head_object(Bucket="old", Key="log/a")["Expiration"]
    s3.put_object(Bucket="old", Key="red", Body=b"r", Tagging="colour=red")
    s3.create_multipart_upload(Bucket="old", Key="up/1")
    s3.create_multipart_upload(Bucket="old", Key="tmp/upload")

    def left():
        uploads = s3.list_multipart_uploads(Bucket="old").get("Uploads", [])
        return set(listed(s3, "old")), [upload["Key"] for upload in uploads]

    until("what is old should be gone", lambda: left() == (kept, ["tmp/upload"]), details=left)
    assert time.time() - began > DAY, "nothing may go before its day is over"
    # Behind the last of a walk's deletions.
    until("it should be told", lambda: "lifecycle rules deleted expired items" in cluster.log(1) + cluster.log(2))
    assert left()[0] == kept


def test_a_bucket_with_nothing_due_is_skipped_until_an_operator_asks(cluster):
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="young")
    s3.put_object(Bucket="young", Key="kept")
    assert "has no lifecycle rules" in cluster.adminctl("jobs", "lifecycle", "young", "--now", check=False).stderr
    rule = {"Filter": {}, "Status": "Enabled", "Expiration": {"Days": 1000}}
    s3.put_bucket_lifecycle_configuration(Bucket="young", LifecycleConfiguration={"Rules": [rule]})

    def scan():
        [shown] = cluster.ask("jobs", "lifecycle", "young", node=2)["buckets"]
        return shown

    until("the bucket should be skipped", lambda: scan()["skipped_until_micros"], details=scan)
    first = scan()
    assert first["skipped_until_micros"] > first["last_scan_micros"] + 29 * DAY * 10**6
    assert "once in 30 days" in cluster.adminctl("jobs", "lifecycle").stdout
    job = cluster.ask("jobs", "lifecycle", "young", "--now")
    until("the job should end", lambda: cluster.ask("jobs", "show", job["id"])["state"] == "done")
    assert scan()["last_scan_micros"] > first["last_scan_micros"] and list(listed(s3, "young")) == ["kept"]


def test_repeated_deletes_do_not_use_up_the_versions_that_a_rule_keeps(cluster):
    """Four DELETEs erased all versions under "keep 3". Histories are newest first: `v` is an object, `m` a marker."""
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="stacked")
    s3.put_bucket_versioning(Bucket="stacked", VersioningConfiguration={"Status": "Enabled"})
    # The numbers of objects and markers that stay.
    kept = {"mmmmvvv": (3, 4), "mmmmmmmmvvvv": (3, 5), "vmmmmvvv": (3, 4), "vmvmvmv": (2, 2), "mmvmmvvv": (2, 4)}
    for history in kept:
        for kind in reversed(history):
            (s3.delete_object if kind == "m" else s3.put_object)(Bucket="stacked", Key=history)
    rule = {"Filter": {}, "Status": "Enabled", "NoncurrentVersionExpiration": {"NewerNoncurrentVersions": 3}}
    s3.put_bucket_lifecycle_configuration(Bucket="stacked", LifecycleConfiguration={"Rules": [rule]})

    def left(key):
        page = s3.list_object_versions(Bucket="stacked", Prefix=key)
        return len(page.get("Versions", [])), len(page.get("DeleteMarkers", []))

    # Three scans, so that one node has finished one, and another has seen its result.
    for _ in range(3):
        for _ in range(5):
            s3.put_object(Bucket="stacked", Key="witness")
        until("the rule should run", lambda: left("witness") == (4, 0))
    assert {key: left(key) for key in kept} == kept
