"""The receiver's rules (docs/internals/protocol/replication.md, "Replica writes").

The tests act as a late or repeating sender.
"""

import base64
import hashlib
import random
import re
import time
import uuid
from datetime import UTC, datetime

import pytest
from harness import shared, until
from minio_server import KMS_KEY
from support.replica_requests import send
from support.replication import add_destination, root_keys, versions, wait_replicated

WRITTEN = 1_600_000_000
REQUEST = {"x-minio-source-replication-request": "true"}
MARKER = {"x-minio-source-deletemarker": "true"}
DUPLICATE = "PreconditionFailed"
STALE = "StaleReplica"
CONFLICT = "ReplicaLockConflict"


def date(seconds):
    return datetime.fromtimestamp(seconds, UTC).isoformat()


def changed(attribute, seconds):
    return {f"x-minio-source-replication-{attribute}-timestamp": date(WRITTEN + seconds)}


def tags(value, seconds):
    return {"x-amz-tagging": f"t={value}" if value else ""} | changed("tagging", seconds)


def hold(status, seconds):
    return {"x-amz-object-lock-legal-hold": status} | changed("legalhold", seconds)


def retention(mode, year, seconds):
    lock = {"x-amz-object-lock-mode": mode, "x-amz-object-lock-retain-until-date": f"{year}-01-01T00:00:00Z"}
    return lock | changed("retention", seconds)


def outcome(response):
    status, text = response
    return "OK" if status < 300 else re.search("<Code>(.*)</Code>", text)[1]


class Version:
    """One version in a new bucket that accepts replicas. `null` gets a bucket without versions."""

    def __init__(self, cluster, version_id):
        self.cluster = cluster
        self.s3 = cluster.s3()
        self.bucket = f"bucket-{uuid.uuid4()}"
        self.s3.create_bucket(Bucket=self.bucket, ObjectLockEnabledForBucket=version_id != "null")
        cluster.adminctl("replicate", "allow", self.bucket, root_keys(cluster)[0])
        self.at = {"Bucket": self.bucket, "Key": "k", "VersionId": version_id}
        self.path = f"/{self.bucket}/k?versionId={version_id}"

    def request(self, method, headers=None, body=b"", read=None, order=0, query=""):
        times = {
            "x-amz-holdfast-read-time": date(read or time.time()),
            "x-amz-holdfast-order": str(((WRITTEN * 10**6) << 12) + order),
        }
        return send(self.cluster, method, self.path + query, REQUEST | times | (headers or {}), body)

    def send(self, *arguments, **options):
        return outcome(self.request(*arguments, **options))

    def count(self):
        return len(versions(self.s3, self.bucket))

    def tag(self):
        return "".join(tag["Value"] for tag in self.s3.get_object_tagging(**self.at)["TagSet"])

    def body(self):
        return self.s3.get_object(**self.at)["Body"].read()


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 4, env={"HOLDFAST_KMS_KEY": KMS_KEY}) as made:
        yield made


@pytest.fixture
def version(cluster):
    return Version(cluster, str(uuid.uuid4()))


def test_only_named_keys_replicate_and_a_trial_stores_nothing(cluster, version):
    trial = {"x-minio-source-replication-check": "true"}
    assert version.send("PUT", trial) == "ReplicationPermissionCheck"
    assert version.count() == 0
    assert version.send("PUT") == "OK"
    assert version.send("DELETE", trial) == "ReplicationPermissionCheck"
    # An import's delete follows none of the rules.
    assert outcome(send(cluster, "DELETE", version.path, REQUEST)) == "InvalidBucketState"
    cluster.adminctl("replicate", "allow", version.bucket, root_keys(cluster)[0], "--revoke")
    for method, headers in [("PUT", trial), ("PUT", {}), ("DELETE", {}), ("DELETE", MARKER)]:
        status, text = version.request(method, headers)
        assert status == 409 and f"adminctl replicate allow {version.bucket}" in text
    assert send(cluster, "GET", f"/{version.bucket}?versions=&digests=true", {})[0] == 409
    assert version.count() == 1


def test_a_replica_cannot_bring_a_blocked_acl(version):
    version.s3.put_public_access_block(Bucket=version.bucket, PublicAccessBlockConfiguration={"BlockPublicAcls": True})
    assert version.send("PUT", {"x-amz-acl": "public-read"}) == "AccessDenied"


def test_a_request_that_was_read_long_ago_or_in_the_future_is_refused(version):
    for seconds in (-61, 600):
        assert version.send("PUT", read=time.time() + seconds) == STALE
    assert version.count() == 0


@pytest.mark.parametrize("write", [("PUT", {}), ("DELETE", MARKER)], ids=["object", "marker"])
def test_a_delete_that_overtakes_its_version_keeps_it_out(version, write):
    read = time.time()
    assert version.send("DELETE") == "OK"
    assert version.send(*write, read=read + 9) == STALE
    assert version.count() == 0
    until("a version that is read later should arrive", lambda: version.send(*write, read=time.time() + 9.9) == "OK")
    assert version.send(*write) == DUPLICATE
    assert version.count() == 1


def test_the_newer_tags_win_and_removed_tags_stay_removed(version):
    copy = {"x-amz-copy-source": version.path}
    assert version.send("PUT", copy) == "NoSuchVersion"
    assert version.send("PUT", tags("a", 1)) == "OK"
    for headers, result, tag in [
        (tags("b", 3), DUPLICATE, "b"),
        (tags("c", 2) | copy, "OK", "b"),
        (tags("", 4) | copy, "OK", ""),
        (tags("b", 3), DUPLICATE, ""),
    ]:
        assert (version.send("PUT", headers), version.tag()) == (result, tag)
    from_fast_clock = tags("z", time.time() + 3600 - WRITTEN)
    version.send("PUT", from_fast_clock)
    version.s3.put_object_tagging(**version.at, Tagging={"TagSet": [{"Key": "t", "Value": "local"}]})
    version.send("PUT", from_fast_clock)
    assert version.tag() == "local"


def test_a_version_whose_lock_refuses_a_delete_is_sent_back(cluster, version):
    """The other side lifted the hold and deleted the version, and got it back before its delete arrived."""
    other = Version(cluster, version.at["VersionId"])
    for side in (version, other):
        assert side.send("PUT", hold("ON", 1) | retention("GOVERNANCE", 2090, 3)) == "OK"
    add_destination(cluster, version.bucket, f"{cluster.endpoints[0]}/{other.bucket}", root_keys(cluster))
    wait_replicated(cluster, version.bucket)
    assert version.send("DELETE", hold("OFF", 2)) == CONFLICT
    wait_replicated(cluster, version.bucket)
    for side in (version, other):
        assert side.s3.head_object(**side.at)["ObjectLockLegalHoldStatus"] == "OFF", side.bucket


def test_compliance_retention_only_grows(version):
    version.send("PUT", retention("GOVERNANCE", 2095, 5))
    for headers, year in [
        (retention("COMPLIANCE", 2090, 2), 2090),
        (retention("COMPLIANCE", 2080, 6), 2090),
        (retention("GOVERNANCE", 2099, 7), 2090),
        (changed("retention", 8), 2090),
        (retention("COMPLIANCE", 2091, 1), 2091),
    ]:
        assert version.send("PUT", headers) == DUPLICATE
        assert version.s3.head_object(**version.at)["ObjectLockRetainUntilDate"].year == year
    assert version.send("DELETE", changed("retention", 9)) == CONFLICT
    assert version.send("DELETE", retention("COMPLIANCE", 2091, 1)) == STALE
    assert version.count() == 1


@pytest.mark.parametrize(
    ("stored", "outdated", "current"),
    [
        (hold("ON", 2), hold("OFF", 1), hold("OFF", 3)),
        (hold("ON", 0), {}, hold("OFF", 1)),
        (retention("GOVERNANCE", 2091, 2), retention("GOVERNANCE", 2090, 1), retention("GOVERNANCE", 2091, 2)),
    ],
)
def test_a_delete_overrides_only_a_lock_that_its_sender_knew(version, stored, outdated, current):
    version.send("PUT", stored)
    assert (version.send("DELETE", outdated), version.count()) == (CONFLICT, 1)
    assert (version.send("DELETE", current), version.count()) == ("OK", 0)


def test_null_gives_way_only_to_a_later_order(cluster):
    null = Version(cluster, "null")

    def put(text, **options):
        return null.send("PUT", {"x-minio-source-etag": text} | tags(text, 1), text.encode(), **options)

    read = time.time()
    assert [put("a", order=1), put("b", order=3), put("c", order=2)] == ["OK", "OK", DUPLICATE]
    assert null.send("DELETE", order=2) == "OK"
    assert put("d", order=3, read=read) == STALE
    assert (null.body(), null.tag()) == (b"b", "b")
    until("a later read should decide a tie", lambda: put("d", order=3, read=time.time() + 9.9) == "OK")
    assert (null.send("DELETE", order=3, read=read), null.body()) == (STALE, b"d")
    until("a later read should allow the delete", lambda: null.send("DELETE", order=3, read=time.time() + 9.9) == "OK")
    assert null.count() == 0


def test_a_foreign_id_is_stored_once_whatever_its_time(version):
    assert [version.send("PUT"), version.send("PUT", order=5000)] == ["OK", DUPLICATE]
    assert (version.send("DELETE", order=9000), version.count()) == ("OK", 0)


def test_a_change_from_minio_without_a_time_sets_tags_but_removes_nothing(cluster, version):
    version.send("PUT", tags("a", 1) | hold("ON", 1))
    copy = {"x-amz-replication-status": "REPLICA", "x-minio-source-mtime": date(WRITTEN)}
    copy |= REQUEST | {"x-amz-copy-source": version.path}
    for headers, tag in [({}, "a"), ({"x-amz-tagging": "t=b"}, "b"), (tags("", 1), "")]:
        assert (send(cluster, "PUT", version.path, copy | headers)[0], version.tag()) == (200, tag)
    assert version.s3.head_object(**version.at)["ObjectLockLegalHoldStatus"] == "ON"


def test_a_marker_from_minio_is_removed_only_by_a_later_time(cluster, version):
    for seconds, count in [(0, 1), (0, 1), (0.0009, 1), (1, 0)]:
        headers = {"x-amz-replication-status": "REPLICA", "x-minio-source-mtime": date(WRITTEN + seconds)}
        assert send(cluster, "DELETE", version.path, REQUEST | MARKER | headers)[0] == 204
        assert version.count() == count


@pytest.mark.parametrize("encryption", [{}, {"x-amz-server-side-encryption": "AES256"}], ids=["plain", "encrypted"])
def test_an_object_sent_in_parts_keeps_its_checksum_and_takes_fresh_tags(cluster, version, encryption):
    parts = [b"a" * (5 << 20), b"end"]
    checksum = base64.b64encode(hashlib.sha256(b"".join(parts)).digest()).decode()
    _, text = version.request("POST", tags("old", 1) | encryption, query="&uploads=")
    upload = re.search("<UploadId>(.*)</UploadId>", text)[1]
    for number, part in enumerate(parts, 1):
        send(cluster, "PUT", f"/{version.bucket}/k?partNumber={number}&uploadId={upload}", REQUEST, part)
    listed = version.s3.list_parts(Bucket=version.bucket, Key="k", UploadId=upload)["Parts"]
    rows = "".join(
        "<Part><PartNumber>{PartNumber}</PartNumber><ETag>{ETag}</ETag></Part>".format(**it) for it in listed
    )
    body = f"<CompleteMultipartUpload>{rows}</CompleteMultipartUpload>".encode()
    headers = tags("new", 2) | {"x-amz-holdfast-single-part": f"SHA256:{checksum}", "x-minio-source-etag": "e"}
    for age, result in [(61, STALE), (0, "OK"), (0, "OK")]:
        assert version.send("POST", headers, body, read=time.time() - age, query=f"&uploadId={upload}") == result
    read = version.s3.get_object(**version.at, PartNumber=1, ChecksumMode="ENABLED")
    assert read["Body"].read() == b"".join(parts)
    assert (read["ChecksumSHA256"], read["ETag"], read.get("PartsCount")) == (checksum, '"e"', None)
    assert version.tag() == "new"


def test_the_listed_digest_changes_with_each_attribute(cluster, version):
    digests = []
    for headers in [{}, {"x-amz-meta-a": "b"}, tags("a", 1), hold("ON", 1), {"x-amz-acl": "public-read"}, {}]:
        version.send("PUT", headers)
        _, text = send(cluster, "GET", f"/{version.bucket}?versions=&digests=true", {})
        digests += re.findall("<AttributesDigest>(.*?)<", text)
    assert len(set(digests)) == 5 and digests[5] == digests[3]


def test_damaged_headers_cause_no_internal_error(version):
    dice = random.Random(57)
    valid = tags("a", 1) | hold("OFF", 1) | retention("GOVERNANCE", 2001, 1)
    valid |= {"x-amz-holdfast-read-time": date(WRITTEN), "x-amz-holdfast-order": str(2**64 - 1)}
    valid |= {"x-amz-holdfast-last-modified": date(WRITTEN), "x-amz-holdfast-acl-timestamp": date(WRITTEN)}
    for _ in range(200):
        name, value = dice.choice(list(valid.items()))
        at = dice.randrange(len(value))
        damaged = {name: value[:at] + dice.choice(["", "0", "9", "-", ":", "%", "9" * 30]) + value[at + 1 :]}
        assert version.request(dice.choice(["PUT", "DELETE"]), damaged)[0] != 500, damaged
