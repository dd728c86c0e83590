"""A real MinIO replicates into Holdfast, set up with `mc replicate add`."""

import base64
import hashlib
import io
import os
import uuid
from datetime import UTC, datetime

import pytest
from harness import run, shared, until
from minio_server import KMS_KEY, MC, MINIO, find_program, running_minio
from support.replication import root_keys, versions, wait_equal

pytestmark = pytest.mark.skipif(not (MINIO and MC), reason="MinIO's server and client are not installed")

LATER = datetime(2090, 1, 1, tzinfo=UTC)
COMPARED = [
    "CacheControl",
    "ContentType",
    "ObjectLockLegalHoldStatus",
    "ObjectLockMode",
    "ObjectLockRetainUntilDate",
    "ServerSideEncryption",
]


def add_md5(params, **_):
    """Older releases require it."""
    params["headers"]["Content-MD5"] = base64.b64encode(hashlib.md5(params["body"]).digest()).decode()


@pytest.fixture(scope="module", params=["server", pytest.param("2023", marks=pytest.mark.long("a second MinIO"))])
def minio(request, tmp_path_factory):
    program = find_program("minio", f"ci-minio-{request.param}")
    with running_minio(tmp_path_factory.mktemp("minio"), program=program, MINIO_SCANNER_SPEED="fastest") as server:
        for operation in ("PutObjectLegalHold", "PutObjectRetention"):
            server.s3.meta.events.register(f"before-call.s3.{operation}", add_md5)
        yield server


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1, env={"HOLDFAST_KMS_KEY": KMS_KEY}) as made:
        yield made


@pytest.fixture
def bucket(minio):
    name = f"bucket-{uuid.uuid4()}"
    minio.s3.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
    return name


def add_rule(minio, cluster, bucket):
    access_key, secret_key = root_keys(cluster)
    cluster.adminctl("replicate", "allow", bucket, access_key)
    url = cluster.endpoints[0].replace("://", f"://{access_key}:{secret_key}@")
    minio.mc("replicate", "add", f"old/{bucket}", "--remote-bucket", f"{url}/{bucket}")


def attributes(s3, at):
    head = s3.head_object(**at)
    metadata = {name.lower(): value for name, value in head["Metadata"].items()}
    return [head.get(name) for name in COMPARED], metadata, s3.get_object_tagging(**at)["TagSet"]


def wait_completed(minio, cluster, at):
    def is_completed():
        return minio.s3.head_object(**at).get("ReplicationStatus") == "COMPLETED"

    until(f"MinIO should report {at} as replicated", is_completed, details=(minio.dir / "log").read_text)
    assert attributes(cluster.s3(), at) == attributes(minio.s3, at)


def test_versions_arrive_with_their_ids_and_attributes(minio, cluster, bucket):
    cluster.s3().create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    add_rule(minio, cluster, bucket)
    described = {"ContentType": "a/b", "CacheControl": "no-cache", "Metadata": {"colour": "red"}, "Tagging": "a=b"}
    locked = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": LATER, "ChecksumAlgorithm": "SHA256"}
    described |= {"ChecksumAlgorithm": "CRC32", "ChecksumType": "FULL_OBJECT"}
    kinds = [described, locked, {"ServerSideEncryption": "AES256"}]
    # The release of 2023 does not say that an object has SSE-KMS.
    if minio.process.args[0] == MINIO:
        kinds.append({"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "main"})
    for number, options in enumerate(kinds):
        for size in (0, 1000, 9 << 20):
            at = {"Bucket": bucket, "Key": f"é +{number}/{size}"}
            body = os.urandom(size)
            minio.s3.upload_fileobj(io.BytesIO(body), **at, ExtraArgs=dict(options))
            wait_completed(minio, cluster, at)
            read = cluster.s3().get_object(**at)
            assert read["Body"].read() == body and read["ReplicationStatus"] == "REPLICA"
    assert versions(cluster.s3(), bucket) == versions(minio.s3, bucket)


@pytest.mark.parametrize("is_imported", [False, True], ids=["new", "imported"])
def test_changes_and_deletes_arrive(minio, cluster, bucket, is_imported):
    old = minio.s3
    key = {"Bucket": bucket, "Key": "k"}
    if not is_imported:
        cluster.s3().create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
        add_rule(minio, cluster, bucket)
    at = key | {"VersionId": old.put_object(**key, Body=b"1", Tagging="a=b")["VersionId"]}
    if is_imported:
        for step in ("run", "finish"):
            command, env = minio.import_command(cluster, step, "--bucket", bucket)
            run(*command, env=env)
        add_rule(minio, cluster, bucket)
    # A new rule also sends existing versions, and MinIO may never send tags that change meanwhile.
    wait_completed(minio, cluster, at)
    for change, options in [
        (old.put_object_tagging, {"Tagging": {"TagSet": [{"Key": "c", "Value": "d"}]}}),
        (old.delete_object_tagging, {}),
        (old.put_object_legal_hold, {"LegalHold": {"Status": "ON"}}),
        (old.put_object_legal_hold, {"LegalHold": {"Status": "OFF"}}),
        (old.put_object_retention, {"Retention": {"Mode": "GOVERNANCE", "RetainUntilDate": LATER}}),
    ]:
        change(**at, **options)
        wait_completed(minio, cluster, at)
    marker = old.delete_object(**key)["VersionId"]
    wait_equal(old, cluster.s3(), bucket)
    old.delete_object(**key, VersionId=marker)
    until("the marker should be removed", lambda: len(versions(cluster.s3(), bucket)) == 1)
    old.delete_object(**at, BypassGovernanceRetention=True)
    until("the version should be removed", lambda: not versions(cluster.s3(), bucket))
