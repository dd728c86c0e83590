"""Records the drives of a real MinIO, with what its clients saw, as fixtures for `adminctl import --drives`.

    PYTHONPATH=testbed/e2e python -m support.minio_drives NAME PROGRAM VOLUME...

The fixtures `pools` and `single` are from MinIO of 2025-01-20 with 'a{1...8}' 'b{1...4}', and of 2023-08-23 with d1.
"""

import hashlib
import json
import sys
import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from harness import ROOT
from minio_server import ACCESS_KEY, Minio, running_minio

FIXTURES = ROOT / "crates/features/minio-drives/tests/fixtures"
SETTINGS = {
    "MINIO_KMS_SECRET_KEY": "",
    "MINIO_COMPRESSION_ENABLE": "on",
    "MINIO_COMPRESSION_EXTENSIONS": ".log",
    "MINIO_COMPRESSION_MIME_TYPES": "text/x-log",
}
# Key order differs from directory order.
ODD_KEYS = ["d-e", "d/", "d/e", "d/e.f/g", "d0", "dA", "empty/", "sp ace+%2F&<é☃>"]


def pattern(size: int) -> bytes:
    """Bytes that compress well, with a period that divides no block."""
    return (bytes(range(251)) * (size // 251 + 1))[:size]


def fill_objects(s3: Any) -> None:
    s3.create_bucket(Bucket="plain")
    for key in ODD_KEYS:
        s3.put_object(Bucket="plain", Key=key, Body=b"" if key.endswith("/") else key.encode())
    for key, size in {"zero": 0, "blocks": (1 << 20) + 77, "packed.log": 2_500_000}.items():
        s3.put_object(Bucket="plain", Key=key, Body=pattern(size))
    # After a copy onto itself, the drives record wrong shard indexes.
    for key, size in {"recopied": 300_000, "recopied-inline": 99}.items():
        s3.put_object(Bucket="plain", Key=key, Body=pattern(size))
        s3.copy_object(Bucket="plain", Key=key, CopySource=f"plain/{key}", MetadataDirective="REPLACE")
    later = datetime(2099, 1, 1, tzinfo=UTC)
    headers = {"ContentType": "a/b", "CacheControl": "no-cache", "Expires": later, "Metadata": {"colour": "red"}}
    s3.put_object(Bucket="plain", Key="headers", Body=pattern(999), Tagging="a=b%20c&d=", **headers)
    for key in ("parts", "parts.log"):
        at = {"Bucket": "plain", "Key": key}
        at["UploadId"] = s3.create_multipart_upload(**at)["UploadId"]
        parts = [
            {"PartNumber": number, "ETag": s3.upload_part(**at, PartNumber=number, Body=pattern(size))["ETag"]}
            for number, size in {1: 5 << 20, 3: 7001}.items()
        ]
        s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})
    s3.create_bucket(Bucket="history")
    s3.put_object(Bucket="history", Key="doc", Body=b"before versioning")
    s3.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Enabled"})
    for key in ("doc", "gone"):
        s3.put_object(Bucket="history", Key=key, Body=pattern(200_001))
        s3.delete_object(Bucket="history", Key=key)
    s3.put_object(Bucket="history", Key="doc", Body=b"current")
    s3.put_object(Bucket="history", Key="grown", Body=b"versioned")
    s3.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Suspended"})
    s3.put_object(Bucket="history", Key="grown", Body=b"inline")
    s3.delete_object(Bucket="history", Key="grown")
    s3.put_object(Bucket="history", Key="grown", Body=pattern(300_000))
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": later, "ObjectLockLegalHoldStatus": "ON"}
    s3.put_object(Bucket="locked", Key="held", Body=b"", ContentMD5="1B2M2Y8AsgTpgAmY7PhCfg==", **lock)
    s3.create_bucket(Bucket="unused")


def fill_settings(minio: Minio) -> None:
    policy = minio.dir / "policy.json"
    statement = {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::history/*"]}
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    for command in [
        "anonymous set download old/plain",
        "tag set old/plain team=data",
        "quota set old/plain --size 1GiB",
        "ilm rule add old/history --prefix tmp/ --expire-days 30",
        "retention set --default governance 1d old/locked",
        f"admin policy create old historian {policy}",
        "admin user add old anna anna-secret",
        "admin user add old bert bert-secret",
        "admin user add old carl carl-secret",
        "admin group add old readers bert carl",
        "admin user disable old carl",
        "admin policy attach old readwrite --user anna",
        "admin policy attach old historian --group readers",
        f"admin user svcacct add old anna --access-key limited --secret-key limited-secret --policy {policy}",
        f"admin user svcacct add old {ACCESS_KEY} --access-key deputy --secret-key deputy-secret",
    ]:
        minio.mc(*command.split())


def versions(s3: Any) -> list[list[str]]:
    """The bucket, key, ID and MD5 of every version, sorted. A delete marker has no MD5."""
    rows = []
    for bucket in (it["Name"] for it in s3.list_buckets()["Buckets"]):
        page = s3.list_object_versions(Bucket=bucket)
        rows += [[bucket, row["Key"], row["VersionId"], ""] for row in page.get("DeleteMarkers", [])]
        for row in page.get("Versions", []):
            body = s3.get_object(Bucket=bucket, Key=row["Key"], VersionId=row["VersionId"])["Body"].read()
            rows.append([bucket, row["Key"], row["VersionId"], hashlib.md5(body).hexdigest()])
    return sorted(rows)


def without_temporary_files(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    return None if ".minio.sys/tmp/" in entry.name else entry


def record(name: str, program: str, *volumes: str) -> None:
    sets = {"MINIO_ERASURE_SET_DRIVE_COUNT": "4" if len(volumes) > 1 else ""}
    with tempfile.TemporaryDirectory() as temporary:
        top = Path(temporary)
        with running_minio(top, False, [f"old/{it}" for it in volumes], program, **SETTINGS, **sets) as minio:
            fill_objects(minio.s3)
            fill_settings(minio)
            (top / "versions.json").write_text(json.dumps(versions(minio.s3)))
        with tarfile.open(FIXTURES / f"{name}.tar.gz", "w:gz", format=tarfile.GNU_FORMAT) as archive:
            for member in ("old", "versions.json"):
                archive.add(top / member, member, filter=without_temporary_files)


if __name__ == "__main__":
    record(*sys.argv[1:])
