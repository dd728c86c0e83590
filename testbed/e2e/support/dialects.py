"""Policies that allow a request only as long as their stored dialect is read correctly."""

import json
from pathlib import Path
from typing import Any

import botocore
from harness import Cluster, client

from support.backups import error_of
from support.mc import archive
from support.minio_admin import send, signed

PASSWORD = "a-long-password"
BUCKETS = ("for-users", "for-anyone", "for-bob")
HEADER = b'{"dialect":'


def allow_reads(bucket: str, **fields: Any) -> str:
    statement = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*", **fields}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]}, indent=1)


DOCUMENTS = {
    "for-anyone": allow_reads("for-anyone", Principal="*"),
    "for-bob": allow_reads("for-bob", Principal={"AWS": "arn:aws:iam::bob:root"}),
}


def write_policies(cluster: Cluster, folder: Path) -> None:
    """The user `minio` and the bucket `for-anyone` get MinIO's rules. The user `aws` has the same document."""
    s3 = cluster.s3()
    for bucket in BUCKETS:
        s3.create_bucket(Bucket=bucket)
        s3.put_object(Bucket=bucket, Key="key", Body=b"")
    (folder / "policy").write_text(allow_reads("for-users"))
    (folder / "password").write_text(PASSWORD)
    for dialect in ("aws", "minio"):
        cluster.adminctl("policy", "set", dialect, folder / "policy", f"--{dialect}")
        cluster.adminctl("user", "add", dialect, "--password-file", folder / "password", "--policy", dialect)
    cluster.adminctl("user", "add", "bob", "--password-file", folder / "password")
    s3.put_bucket_policy(Bucket="for-bob", Policy=DOCUMENTS["for-bob"])
    body = archive(folder, {"for-anyone/policy.json": DOCUMENTS["for-anyone"]}).read_bytes()
    assert send(signed(cluster, "PUT", "/minio/admin/v3/import-bucket-metadata", body=body)).status == 200


def check_policies(cluster: Cluster) -> None:
    """Only under MinIO's rules does s3:GetObject allow reading a version by its ID."""
    url = cluster.endpoints[0]
    version = {"Key": "key", "VersionId": "null"}
    assert error_of(client(url, "minio", PASSWORD).get_object, Bucket="for-users", **version) == ""
    assert "AccessDenied" in error_of(client(url, "aws", PASSWORD).get_object, Bucket="for-users", **version)
    anonymous = client(url, "", "", signature_version=botocore.UNSIGNED)
    assert error_of(anonymous.get_object, Bucket="for-anyone", **version) == ""
    assert error_of(client(url, "bob", PASSWORD).get_object, Bucket="for-bob", Key="key") == ""
    for bucket, rules in [("for-anyone", "minio"), ("for-bob", "aws")]:
        found = cluster.s3().get_bucket_policy(Bucket=bucket)
        assert found["Policy"] == DOCUMENTS[bucket]
        assert found["ResponseMetadata"]["HTTPHeaders"]["x-holdfast-policy-rules"] == rules


def rewrite_policies(cluster: Cluster, folder: Path) -> None:
    """Stores each policy again without naming its dialect. The same document keeps its rules."""
    for bucket, document in DOCUMENTS.items():
        cluster.s3().put_bucket_policy(Bucket=bucket, Policy=document)
    (folder / "policy").write_text(allow_reads("for-users") + "\n")
    for name in ("aws", "minio"):
        cluster.adminctl("policy", "set", name, folder / "policy")


def count_headers(cluster: Cluster) -> int:
    """The number of policies whose dialect the first drive's log has as a field."""
    logs = b"".join(path.read_bytes() for path in Path(cluster.drive(1, 1)).glob("log/*.seg"))
    return len({text.partition(b"/*")[0] for text in logs.split(HEADER)[1:]})
