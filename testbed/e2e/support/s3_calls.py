"""Short forms of common S3 calls, and the errors that they raise."""

from collections.abc import Callable
from typing import Any

import pytest
from botocore.exceptions import ClientError


def status_of(request: Callable[[], object]) -> int:
    with pytest.raises(ClientError) as raised:
        request()
    return int(raised.value.response["ResponseMetadata"]["HTTPStatusCode"])


def write(s3: Any, bucket: str, key: str, body: bytes) -> str:
    return str(s3.put_object(Bucket=bucket, Key=key, Body=body)["VersionId"])


def read(s3: Any, bucket: str, key: str, **version: str) -> bytes:
    return bytes(s3.get_object(Bucket=bucket, Key=key, **version)["Body"].read())


def ids(s3: Any, bucket: str, kind: str = "Versions", page_size: int = 1000) -> list[str]:
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": page_size})
    return [version["VersionId"] for page in pages for version in page.get(kind, [])]


def error_of(call: Callable[..., object], **kwargs: Any) -> str:
    """The code with which a call is refused."""
    with pytest.raises(ClientError) as caught:
        call(**kwargs)
    return str(caught.value.response["Error"]["Code"])


def set_versioning(s3: Any, bucket: str, status: str = "Enabled") -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def tag_set(**tags: str) -> dict[str, list[dict[str, str]]]:
    return {"TagSet": [{"Key": key, "Value": value} for key, value in tags.items()]}


def allow_public_acls(s3: Any, bucket: str) -> None:
    """A new bucket ignores them."""
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"IgnorePublicAcls": False})
