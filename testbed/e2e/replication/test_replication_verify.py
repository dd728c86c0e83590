"""`adminctl replicate verify` finds planted differences and no others, and repairs fix them."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import costly, until
from minio_server import ACCESS_KEY, MINIO, SECRET_KEY, running_minio
from objects import listed
from support.destination_proxy import proxy_to
from support.replicated_objects import set_tags
from support.replication import (
    EXTRA,
    MISSING,
    add_destination,
    create_versioned,
    put,
    replicate,
    root_keys,
    status,
    verify,
    versions,
    wait_replicated,
    with_keys,
)

AWKWARD = "dir/ä +&<%2F"
ATTRIBUTES = "different metadata, tags, ACL or lock"


def forge(source, destination, at, body, **options):
    """Stores other bytes under the ID, time and ETag of a version."""
    [original] = source.list_object_versions(Bucket=at["Bucket"], Prefix=at["Key"])["Versions"]

    def as_replica(request, **_):
        request.url += f"?versionId={at['VersionId']}"
        request.headers["x-minio-source-replication-request"] = "true"
        request.headers["x-amz-replication-status"] = "REPLICA"
        request.headers["x-minio-source-mtime"] = original["LastModified"].strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        request.headers["x-minio-source-etag"] = original["ETag"].strip('"')

    destination.meta.events.register("before-sign.s3.PutObject", as_replica)
    put(destination, at["Bucket"], at["Key"], body, **options)
    destination.meta.events.unregister("before-sign.s3.PutObject", as_replica)


def swallow_writes(request):
    """The sender takes the change for delivered."""
    if request.method in ("PUT", "DELETE") and request.key.startswith("lost-"):
        request.refusal = (412, "PreconditionFailed")


def plant_differences(cluster, remote, bucket, start_replication):
    s3 = cluster.s3()
    at = {key: put(s3, bucket, key) for key in ("content", "size", "metadata", "tags", "hold", "equal", AWKWARD)}
    put(s3, bucket, AWKWARD)
    marker = s3.delete_object(Bucket=bucket, Key="equal")["VersionId"]
    forge(s3, remote, at["content"], b"BODY")
    forge(s3, remote, at["size"], b"longer body")
    forge(s3, remote, at["metadata"], b"body", Metadata={"planted": "yes"})
    start_replication()
    wait_replicated(cluster, bucket)
    remote.delete_object(**at[AWKWARD])
    remote.delete_object(**at["equal"] | {"VersionId": marker})
    set_tags(remote, at["tags"], planted="yes")
    remote.put_object_legal_hold(**at["hold"], LegalHold={"Status": "ON"})
    put(remote, bucket, "zz-extra")
    return {AWKWARD: MISSING, "equal": MISSING, "size": "different size", "zz-extra": EXTRA}


def test_every_planted_difference_is_found(pair):
    """INV-REPAIR-2: the first repair has fixed the metadata, but deleted no forged copy."""
    bucket = pair.new_bucket(ObjectLockEnabledForBucket=True)
    pair.destination.adminctl("replicate", "allow", bucket, root_keys(pair.destination)[0])
    planted = plant_differences(pair.source, pair.destination.s3(), bucket, lambda: replicate(*pair, bucket))
    planted |= {"tags": ATTRIBUTES, "hold": ATTRIBUTES}
    result = verify(pair.source, bucket, "--content")
    assert result["found"] == planted | {"content": "different content"}
    assert (result["counts"]["source_versions"], result["counts"]["destination_versions"]) == (9, 8)
    assert result["digests"]["source"] != result["digests"]["destination"]
    shown = pair.source.adminctl("replicate", "verify", bucket, check=False)
    assert shown.returncode == 1 and ": 6 differences" in shown.stdout and f"{bucket}/{AWKWARD}" in shown.stdout


@pytest.mark.skipif(not MINIO, reason="MinIO is not installed")
@pytest.mark.long("CI plants them in Holdfast, and verifies an equal MinIO")
def test_planted_differences_are_found_and_repaired_at_minio(pair, folder):
    with running_minio(folder) as minio:
        for s3 in (pair.source.s3(), minio.s3):
            create_versioned(s3, "planted", ObjectLockEnabledForBucket=True)

        def start():
            add_destination(pair.source, "planted", f"{minio.url}/planted", (ACCESS_KEY, SECRET_KEY))

        planted = plant_differences(pair.source, minio.s3, "planted", start)
        planted |= {"tags": "different tags", "hold": "different lock", "content": "different content"}
        planted["metadata"] = "different metadata"
        assert verify(pair.source, "planted", "--content")["found"] == planted
        assert set(verify(pair.source, "planted", "--repair")["found"]) == {"size", "metadata", "zz-extra"}
        pair.source.adminctl("replicate", "remove", "planted", "--yes")


def test_a_mirror_is_repaired_but_never_emptied(pair):
    """INV-REPAIR-2: `older` stands for the objects of a source that was reinstalled."""
    bucket = pair.new_bucket()
    source, mirror = (cluster.s3() for cluster in pair)
    put(mirror, bucket, "older")
    for key in ("content", "replaced", "tags", AWKWARD):
        put(source, bucket, key, Tagging="a=b")
    url = f"{pair.destination.endpoints[0]}/{bucket}"
    add_destination(pair.source, bucket, url, root_keys(pair.destination), "--delete", command="mirror")
    wait_replicated(pair.source, bucket)
    metadata = mirror.head_object(Bucket=bucket, Key="content")["Metadata"]
    put(mirror, bucket, "content", b"BODY", Metadata=metadata, Tagging="a=b")
    put(mirror, bucket, "replaced", b"BODY", Tagging="a=b")
    mirror.delete_object_tagging(Bucket=bucket, Key="tags")
    mirror.delete_object(Bucket=bucket, Key=AWKWARD)
    assert set(verify(pair.source, bucket, "--content")["found"]) == {"content", "replaced", "tags", AWKWARD, "older"}
    assert verify(pair.source, bucket, "--content", "--repair")["found"] == {"older": EXTRA}
    assert mirror.get_object(Bucket=bucket, Key="content")["Body"].read() == b"body"


@costly
def test_a_standby_gets_lost_writes_and_loses_extra_versions(own_pair):
    primary, standby = own_pair
    s3 = primary.s3()
    s3.create_bucket(Bucket="plain")
    create_versioned(s3, "versioned")
    for key in ("lost-null-delete", "lost-overwrite"):
        s3.put_object(Bucket="plain", Key=key, Body=b"old")
    deleted, tagged = (put(s3, "versioned", key) for key in ("lost-delete", "lost-tags"))
    with proxy_to(standby.endpoints[0]) as proxy:
        with_keys(primary, root_keys(standby), "site", "add", proxy.url, "--primary-url", primary.endpoints[0])
        until("the site should be a destination", lambda: primary.ask("replicate", "status"))
        wait_replicated(primary)
        proxy.intercept = swallow_writes
        s3.delete_object(Bucket="plain", Key="lost-null-delete")
        s3.put_object(Bucket="plain", Key="lost-overwrite", Body=b"new")
        s3.delete_object(**deleted)
        set_tags(s3, tagged, a="b")
        put(s3, "versioned", "lost-write")
        assert verify(primary)["found"] == {
            "lost-null-delete": EXTRA,
            "lost-overwrite": "different ETag",
            "lost-delete": EXTRA,
            "lost-tags": ATTRIBUTES,
            "lost-write": MISSING,
        }
        proxy.intercept = lambda _: None
        result = verify(primary, "--repair", "--unmatched", "remove", "--content")
    assert listed(standby.s3(), "plain") == ["lost-overwrite"]
    assert not result["found"] and result["digests"]["source"] == result["digests"]["destination"]
    for bucket in ("plain", "versioned"):
        assert versions(standby.s3(), bucket) == versions(s3, bucket)


def test_under_load_only_the_planted_difference_is_reported(pair):
    bucket = pair.new_bucket()
    s3 = pair.source.s3()
    lost, tagged = (put(s3, bucket, "hot") for _ in range(2))
    stop = threading.Event()

    def write():
        for number in itertools.takewhile(lambda _: not stop.wait(0.02), itertools.count()):
            set_tags(s3, tagged, parity=str(number % 2))
            s3.delete_object(**put(s3, bucket, "hot"))
            put(s3, bucket, f"new-{number}")

    with proxy_to(pair.destination.endpoints[0]) as proxy, ThreadPoolExecutor() as pool:
        replicate(*pair, bucket, endpoint=proxy.url)
        wait_replicated(pair.source, bucket)
        pair.destination.s3().delete_object(**lost)
        proxy.intercept = lambda request: request.method == "GET" or stop.wait(0.3)
        writer = pool.submit(write)
        try:
            until("writes should be on their way", lambda: proxy.requests_for("new-1"))
            findings = verify(pair.source, bucket)["findings"]
        finally:
            stop.set()
        writer.result()
        pair.source.adminctl("replicate", "remove", bucket, "--yes")
    assert findings == [f"{bucket}/hot (version {lost['VersionId']}): {MISSING}"]


def test_writes_under_a_disabled_rule_arrive_before_there_is_a_recovery_point(pair):
    """INV-REPAIR-1."""
    bucket = pair.replicated_bucket()
    s3 = pair.source.s3()
    rules = s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]

    def set_rule(**fields):
        rules["Rules"][0] |= fields
        s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=rules)

    set_rule()
    wait_replicated(pair.source, bucket)
    pair.source.adminctl("jobs", "pace", "repair", 0)
    set_rule(Status="Disabled")
    put(s3, bucket, "in-between")
    set_rule(Status="Enabled")
    point = status(pair.source, bucket)["recovery_point_micros"]
    pair.source.adminctl("jobs", "pace", "repair", 50)
    assert point is None
    wait_replicated(pair.source, bucket)
    assert listed(pair.destination.s3(), bucket) == ["in-between"]

    set_rule(Status="Disabled", ExistingObjectReplication={"Status": "Disabled"})
    put(s3, bucket, "paused")
    refused = pair.source.adminctl("replicate", "verify", bucket, check=False)
    assert refused.returncode == 1 and "no enabled rule" in refused.stdout
    set_rule(Status="Enabled")
    wait_replicated(pair.source, bucket)
    assert listed(pair.destination.s3(), bucket) == ["in-between", "paused"]


def test_what_the_settings_leave_out_is_neither_reported_nor_repaired(pair):
    bucket = pair.new_bucket()
    source, destination = (cluster.s3() for cluster in pair)
    rule = {"Filter": {"Prefix": "in/tmp"}, "Status": "Enabled", "Expiration": {"Date": "2020-01-01T00:00:00Z"}}
    # Expiration alone deletes no version, so only the oldest of the three is left out.
    rule["NoncurrentVersionExpiration"] = {"NewerNoncurrentVersions": 1}
    pair.destination.adminctl("jobs", "pace", "lifecycle", 0)
    destination.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    at = {key: put(source, bucket, key) for key in ("in/deleted", "in/tmp", "in/tmp", "in/tmp", "out")}
    replicate(*pair, bucket, "--prefix", "in/", "--no-deletes")
    wait_replicated(pair.source, bucket)
    source.delete_object(**at["in/deleted"])
    result = verify(pair.source, bucket)
    assert (result["found"], result["counts"]["skipped"], result["counts"]["source_versions"]) == ({}, 1, 2)
    assert result["counts"]["kept"] == result["counts"]["outside_prefix"] == 1
    copied = destination.list_object_versions(Bucket=bucket)["Versions"]
    assert [version["Key"] for version in copied] == ["in/deleted", "in/tmp", "in/tmp"]


@pytest.mark.long("writes 2,500 versions, and waits for a retry")
def test_a_failed_repair_continues_from_its_position(pair):
    bucket = pair.new_bucket()
    s3 = pair.source.s3()
    for start in range(0, 2500, 500):
        s3.delete_objects(
            Bucket=bucket, Delete={"Objects": [{"Key": f"{n % 834:03}"} for n in range(start, start + 500)]}
        )

    def refuse_later_pages(request):
        if request.query.get("key-marker", "") > "500":
            request.refusal = (403, "AccessDenied")

    with proxy_to(pair.destination.endpoints[0]) as proxy:
        replicate(*pair, bucket, endpoint=proxy.url)
        wait_replicated(pair.source, bucket)
        proxy.intercept = refuse_later_pages
        for flags in ([], ["--repair"]):
            failed = pair.source.adminctl("replicate", "verify", bucket, *flags, check=False)
            assert failed.returncode == 1 and "not verified" in failed.stdout
        assert status(pair.source, bucket)["recovery_point_micros"] is None
        proxy.requests.clear()
        proxy.intercept = lambda _: None
        wait_replicated(pair.source, bucket)
        assert all("key-marker" in request.query for request in proxy.requests if "versions" in request.query)
        result = verify(pair.source, bucket)
    assert (result["found"], result["counts"]["destination_versions"]) == ({}, 2500)


def test_a_new_destination_gets_existing_replicas(pair):
    """This is how a lost source is restored."""
    bucket = pair.replicated_bucket()
    put(pair.source.s3(), bucket, "key")
    pair.source.s3().delete_object(Bucket=bucket, Key="key")
    wait_replicated(pair.source, bucket)
    keys = root_keys(pair.source)
    create_versioned(pair.source.s3(), "restored")
    pair.source.adminctl("replicate", "allow", "restored", keys[0])
    add_destination(pair.destination, bucket, f"{pair.source.endpoints[0]}/restored", keys)
    wait_replicated(pair.destination, bucket)
    assert versions(pair.source.s3(), "restored") == versions(pair.source.s3(), bucket)


def test_a_bucket_without_destinations_does_not_pass(pair):
    refused = pair.source.adminctl("replicate", "verify", pair.new_bucket(), check=False)
    assert refused.returncode == 1 and "no replication destination matches" in refused.stderr
