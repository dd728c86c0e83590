"""Replication to a real MinIO, and in both directions with it."""

from datetime import UTC, datetime, timedelta

import pytest
from harness import costly, run, shared, until
from minio_server import ACCESS_KEY, KMS_KEY, MINIO, SECRET_KEY, running_minio
from support.destination_proxy import lose_first_responses, proxy_to
from support.replicated_objects import HEADERS, MIB, put_all_shapes, put_parts, seen, set_tags, tags_of
from support.replication import (
    add_destination,
    bucket_numbers,
    create_versioned,
    history,
    root_keys,
    status,
    wait_replicated,
)

pytestmark = pytest.mark.skipif(not MINIO, reason="MinIO is not installed")


@pytest.fixture(scope="module")
def source():
    with shared(1, 1, env={"HOLDFAST_KMS_KEY": KMS_KEY}) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def minio(source):
    with running_minio(source.dir / "minio") as server:
        yield server


def replicated(source, minio, url=None, **options):
    bucket = f"bucket-{next(bucket_numbers)}"
    for s3 in (source.s3(), minio.s3):
        create_versioned(s3, bucket, **options)
    added = add_destination(source, bucket, f"{url or minio.url}/{bucket}", (ACCESS_KEY, SECRET_KEY))
    assert added["kind"] == "minio"
    return bucket


def assert_arrives(source, minio, bucket):
    wait_replicated(source, bucket)
    assert history(minio.s3, bucket) == history(source.s3(), bucket)


@pytest.mark.parametrize(
    "options",
    [
        {},
        pytest.param({"ServerSideEncryption": "AES256"}, marks=pytest.mark.long("CI has SSE-KMS")),
        {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "arn:aws:kms:main"},
    ],
    ids=["plain", "s3", "kms"],
)
def test_versions_keep_their_ids_and_encryption_also_when_their_tags_change(source, minio, options):
    bucket = replicated(source, minio)
    s3 = source.s3()
    keys = put_all_shapes(s3, bucket, **options)
    assert_arrives(source, minio, bucket)
    set_tags(s3, {"Bucket": bucket, "Key": "parts"}, new="tags")
    s3.delete_object_tagging(Bucket=bucket, Key="medium")
    assert_arrives(source, minio, bucket)
    fields = ["VersionId", "ETag", *HEADERS, *options]
    for key in keys:
        assert seen(minio.s3, bucket, key, *fields) == seen(s3, bucket, key, *fields), key
        assert tags_of(minio.s3, Bucket=bucket, Key=key) == tags_of(s3, Bucket=bucket, Key=key), key
    source.adminctl("replicate", "verify", bucket, "--content")


def test_a_large_object_is_readable_in_a_bucket_that_minio_encrypts(source, minio):
    bucket = replicated(source, minio)
    minio.mc("encrypt", "set", "sse-s3", f"old/{bucket}")
    source.s3().put_object(Bucket=bucket, Key="k", Body=bytes(9 * MIB))
    wait_replicated(source, bucket)
    assert seen(minio.s3, bucket, "k", "ETag") == seen(source.s3(), bucket, "k", "ETag")
    assert "Uploads" not in minio.s3.list_multipart_uploads(Bucket=bucket, Prefix="k")


@pytest.mark.parametrize("options", [{}, {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "main"}])
def test_an_upload_resumes_with_the_parts_that_minio_has(source, minio, options):
    with proxy_to(minio.url) as proxy:
        bucket = replicated(source, minio, proxy.url)
        proxy.intercept = lambda request: setattr(request, "loses_response", request.query.get("partNumber") == "2")
        put_parts(source.s3(), bucket, "k", {1: 8 * MIB, 2: 1}, **options)
        wait_replicated(source, bucket)
        assert sum(request.query.get("partNumber") == "1" for request in proxy.requests) == 1
    assert seen(minio.s3, bucket, "k", "ETag") == seen(source.s3(), bucket, "k", "ETag")


def test_markers_and_deletes_arrive_once_although_responses_are_lost(source, minio):
    s3 = source.s3()
    with proxy_to(minio.url) as proxy:
        bucket = replicated(source, minio, proxy.url)
        lose_first_responses(proxy)
        written = [(key, s3.put_object(Bucket=bucket, Key=key, Body=b"body")) for key in ("k", "k")]
        written += [(key, s3.delete_object(Bucket=bucket, Key=key)) for key in ("k", "only-marker")]
        assert_arrives(source, minio, bucket)
        for key, response in written[1:]:
            s3.delete_object(Bucket=bucket, Key=key, VersionId=response["VersionId"])
        assert_arrives(source, minio, bucket)
        assert len(history(minio.s3, bucket)) == 1


def test_locks_follow_the_source_and_a_lock_set_at_minio_keeps_its_version(source, minio):
    bucket = replicated(source, minio, ObjectLockEnabledForBucket=True)
    s3 = source.s3()
    date = datetime.now(UTC).replace(microsecond=0) + timedelta(days=2)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": date, "ObjectLockLegalHoldStatus": "ON"}
    ours, theirs = ({"Bucket": bucket, "Key": key} for key in ("ours", "theirs"))
    ours["VersionId"] = s3.put_object(**ours, **lock, Body=b"body")["VersionId"]
    theirs["VersionId"] = s3.put_object(**theirs, Body=b"body")["VersionId"]
    shorter = {"Mode": "GOVERNANCE", "RetainUntilDate": date - timedelta(days=1)}
    wait_replicated(source, bucket)
    for change in (
        lambda: set_tags(s3, ours, a="b"),
        lambda: s3.put_object_retention(**ours, Retention=shorter, BypassGovernanceRetention=True),
        lambda: s3.put_object_legal_hold(**ours, LegalHold={"Status": "OFF"}),
        lambda: s3.put_object_retention(**ours, Retention={}, BypassGovernanceRetention=True),
    ):
        change()
        assert_arrives(source, minio, bucket)
        assert seen(minio.s3, bucket, "ours", *lock) == seen(s3, bucket, "ours", *lock)
    minio.s3.put_object_legal_hold(**theirs, LegalHold={"Status": "ON"})
    s3.delete_object(**ours)
    s3.delete_object(**theirs)
    wait_replicated(source, bucket)
    assert [key for key, *_ in history(minio.s3, bucket)] == ["theirs"]
    [conflict] = status(source, bucket)["failing_keys"]
    assert conflict["key"] == "theirs" and "legal hold" in conflict["error"]


@pytest.mark.long("it waits for two repairs")
def test_replicas_without_a_retention_get_the_default_of_the_bucket_at_minio(source, minio):
    bucket = f"bucket-{next(bucket_numbers)}"
    s3 = source.s3()
    create_versioned(s3, bucket)
    create_versioned(minio.s3, bucket, ObjectLockEnabledForBucket=True)
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 3}}
    config = {"ObjectLockEnabled": "Enabled", "Rule": rule}
    minio.s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=config)
    add_destination(source, bucket, f"{minio.url}/{bucket}", (ACCESS_KEY, SECRET_KEY))
    version = s3.put_object(Bucket=bucket, Key="small", Body=b"body")["VersionId"]
    s3.put_object(Bucket=bucket, Key="large", Body=bytes(9 * MIB))
    assert_arrives(source, minio, bucket)
    set_tags(minio.s3, {"Bucket": bucket, "Key": "small"}, makes="a repair send its attributes")
    source.adminctl("replicate", "verify", bucket, "--repair")
    for key in ("small", "large"):
        found = minio.s3.head_object(Bucket=bucket, Key=key)
        left = found["ObjectLockRetainUntilDate"] - datetime.now(UTC)
        assert (found["ObjectLockMode"], round(left / timedelta(hours=1))) == ("GOVERNANCE", 72)
    s3.delete_object(Bucket=bucket, Key="small", VersionId=version)
    wait_replicated(source, bucket)
    assert [key for key, *_ in history(minio.s3, bucket)] == ["large", "small"]
    source.adminctl("replicate", "verify", bucket)


@pytest.mark.long("CI removes a retention that was set by a request")
def test_the_removal_of_a_default_retention_of_the_source_reaches_minio(source, minio):
    bucket = replicated(source, minio, ObjectLockEnabledForBucket=True)
    s3 = source.s3()
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 3}}
    s3.put_object_lock_configuration(
        Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    s3.put_object(Bucket=bucket, Key="k", Body=b"body")
    wait_replicated(source, bucket)
    s3.put_object_retention(Bucket=bucket, Key="k", Retention={}, BypassGovernanceRetention=True)
    wait_replicated(source, bucket)
    assert "ObjectLockMode" not in minio.s3.head_object(Bucket=bucket, Key="k")


def test_two_way_replication_converges(source, minio):
    bucket = replicated(source, minio)
    sides = [source.s3(), minio.s3]
    access_key, secret_key = root_keys(source)
    source.adminctl("replicate", "allow", bucket, access_key)
    url = source.endpoints[0].replace("://", f"://{access_key}:{secret_key}@")
    minio.mc("replicate", "add", f"old/{bucket}", "--remote-bucket", f"{url}/{bucket}")
    at = {"Bucket": bucket, "Key": "k"}

    def converges(read, is_expected):
        def both():
            return [read(s3) for s3 in sides]

        def agree():
            one, other = both()
            return one == other and is_expected(one)

        until("both sides should agree", agree, details=both)
        wait_replicated(source, bucket)
        assert agree(), both()

    def have_versions(count):
        converges(lambda s3: history(s3, bucket), lambda found: len(found) == count)

    def have_tags(**tags):
        converges(lambda s3: tags_of(s3, **at), lambda found: found == tags)

    for s3 in sides:
        s3.put_object(**at, Body=b"kept")
    have_versions(2)
    for one, other in (sides, sides[::-1]):
        version = one.put_object(**at, Body=b"body")["VersionId"]
        have_versions(3)
        set_tags(one, at, a="b")
        have_tags(a="b")
        other.delete_object_tagging(**at)
        have_tags()
        marker = one.delete_object(**at)["VersionId"]
        have_versions(4)
        other.delete_object(**at, VersionId=marker)
        have_versions(3)
        other.delete_object(**at, VersionId=version)
        have_versions(2)
    source.adminctl("replicate", "verify", bucket, "--content")


def test_an_imported_bucket_replicates_back_without_sending_what_minio_has(source, minio):
    bucket = "imported"
    minio.s3.create_bucket(Bucket=bucket)
    minio.s3.put_object(Bucket=bucket, Key="k", Body=b"null")
    minio.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old = minio.s3.put_object(Bucket=bucket, Key="k", Body=b"old")["VersionId"]
    minio.s3.delete_object(Bucket=bucket, Key="k")
    for step in ("run", "finish"):
        command, env = minio.import_command(source, step, "--bucket", bucket)
        run(*command, env=env)
    s3 = source.s3()
    s3.put_object(Bucket=bucket, Key="k", Body=b"new")
    add_destination(source, bucket, f"{minio.url}/{bucket}", (ACCESS_KEY, SECRET_KEY))
    assert_arrives(source, minio, bucket)
    set_tags(s3, {"Bucket": bucket, "Key": "k", "VersionId": old}, a="b")
    s3.delete_object(Bucket=bucket, Key="k", VersionId="null")
    assert_arrives(source, minio, bucket)
    assert status(source, bucket)["sent_bytes"] == len(b"new")
    source.adminctl("replicate", "verify", bucket, "--content")


@costly
@pytest.mark.parametrize("arguments", [["add"], ["mirror", "--delete"]], ids=["replica", "mirror"])
def test_keys_that_minio_cannot_store_harm_no_other_and_fail_until_they_are_deleted(source, minio, arguments):
    bucket = f"bucket-{next(bucket_numbers)}"
    s3 = source.s3()
    for side in (s3, minio.s3):
        create_versioned(side, bucket)
    s3.put_object(Bucket=bucket, Key="z", Body=b"valid")
    refused = {key: s3.put_object(Bucket=bucket, Key=key)["VersionId"] for key in ("/z", "a//b", "a/../b", "x" * 300)}
    url = f"{minio.url}/{bucket}"
    add_destination(source, bucket, url, (ACCESS_KEY, SECRET_KEY), *arguments[1:], command=arguments[0])

    def names_all():
        printed = source.adminctl("replicate", "status", bucket).stdout
        return all(f"{bucket}/{key}: the destination cannot store this key" in printed for key in refused)

    until("the status should name the keys", names_all, details=lambda: status(source, bucket))
    for key, version in refused.items():
        s3.delete_object(Bucket=bucket, Key=key, VersionId=version)
    wait_replicated(source, bucket)
    assert [(key, size) for key, _, size, _ in history(minio.s3, bucket)] == [("z", 5)]
    source.adminctl("replicate", "verify", bucket, "--content")
