"""Runs `adminctl import`, and compares both sides with a stock client."""

import hashlib
import json
import os
from datetime import UTC, datetime
from typing import Any

from harness import Cluster, run
from minio_server import Minio

PART = 5 << 20
LATER = datetime(2099, 1, 1, 0, 0, 0, 123000, tzinfo=UTC)
COMPARED = [
    "CacheControl",
    "ContentDisposition",
    "ContentEncoding",
    "ContentType",
    "ETag",
    "ExpiresString",
    "LastModified",
    "ObjectLockLegalHoldStatus",
    "ObjectLockMode",
    "ObjectLockRetainUntilDate",
    "ServerSideEncryption",
]


def import_step(minio: Minio, cluster: Cluster, name: str, *args: object, code: int = 0) -> Any:
    command, env = minio.import_command(cluster, name, "--json", *args)
    done = run(*command, env=env, check=False, timeout=500)
    assert done.returncode == code, done.stdout + done.stderr
    return json.loads(done.stdout)


def changes(summary: dict[str, Any]) -> dict[str, int]:
    names = ("copied", "updated", "removed", "settings_changed")
    totals = {name: sum(counts[name] for counts in summary["buckets"].values()) for name in names}
    return {name: total for name, total in totals.items() if total}


def problems(summary: dict[str, Any]) -> list[tuple[str, str]]:
    return sorted((problem["key"], problem["message"]) for problem in summary["problems"])


def warnings(summary: dict[str, Any]) -> str:
    return "\n".join(warning["message"] for warning in summary["warnings"])


def put_parts(s3: Any, bucket: str, key: str, sizes: dict[int, int], **options: Any) -> None:
    """`sizes` is by part number."""
    at = {"Bucket": bucket, "Key": key}
    at["UploadId"] = s3.create_multipart_upload(**at, **options)["UploadId"]
    parts = [
        {"PartNumber": number, "ETag": s3.upload_part(**at, PartNumber=number, Body=os.urandom(size))["ETag"]}
        for number, size in sizes.items()
    ]
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})


def contents(s3: Any, bucket: str, reads: bool = True) -> dict[str, list[dict[str, Any]]]:
    """All that a client sees of a bucket's versions, in their order."""
    seen: dict[str, list[dict[str, Any]]] = {"Versions": [], "DeleteMarkers": []}
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        for kind, rows in seen.items():
            for row in page.get(kind, []):
                at = {"Bucket": bucket, "Key": row["Key"], "VersionId": row["VersionId"]}
                facts = at | {"latest": row["IsLatest"], "time": row["LastModified"].replace(microsecond=0)}
                if kind == "Versions":
                    facts |= {"size": row["Size"], "etag": row["ETag"]}
                if kind == "Versions" and reads:
                    read = s3.get_object(**at)
                    facts |= {name: read.get(name) for name in COMPARED}
                    facts["metadata"] = {name.lower(): value for name, value in read["Metadata"].items()}
                    facts["body"] = hashlib.sha256(read["Body"].read()).hexdigest()
                    facts["tags"] = {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(**at)["TagSet"]}
                rows.append(facts)
    return seen
