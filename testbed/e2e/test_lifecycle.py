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
    assert 'rule-id="tmp"' in cluster.s3(2).head_object(Bucket="old", Key="tmp/29")["Expiration"]
    kept = {"log/a", "tmp", "blue"}
    for key in kept:
        s3.put_object(Bucket="old", Key=key, Body=b"k", Tagging="colour=blue")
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
