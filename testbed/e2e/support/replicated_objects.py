"""Objects of every shape that a sender must handle, and what a client sees of them."""

import os
from typing import Any

from objects import digest

from support.units import MIB

HEADERS = {"ContentType": "text/plain", "CacheControl": "max-age=1", "Metadata": {"color": "dark  red"}}
ODD_KEY = "odd/a b+c%20&?é=#"


def put_parts(s3: Any, bucket: str, key: str, sizes: dict[int, int], **options: Any) -> None:
    """Uploads random parts, whose sizes are given by their numbers."""
    at = {"Bucket": bucket, "Key": key}
    at["UploadId"] = s3.create_multipart_upload(**at, **options)["UploadId"]
    algorithm = {name: value for name, value in options.items() if name == "ChecksumAlgorithm"}
    names = ["ETag", *(f"Checksum{name}" for name in algorithm.values())]
    parts = []
    for number, size in sizes.items():
        sent = s3.upload_part(**at, **algorithm, PartNumber=number, Body=os.urandom(size))
        parts.append({"PartNumber": number} | {name: sent[name] for name in names})
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})


def put_all_shapes(s3: Any, bucket: str, **options: Any) -> list[str]:
    """Returns the keys."""
    options |= HEADERS | {"Tagging": "a%20b=c%2Bd&empty="}
    sizes = {"empty": 0, "directory/": 0, ODD_KEY: 10, "medium": MIB + 1, "large": 8 * MIB + 1}
    for key, size in sizes.items():
        s3.put_object(Bucket=bucket, Key=key, Body=os.urandom(size), ChecksumAlgorithm="SHA256", **options)
    put_parts(s3, bucket, "one-part", {1: 10}, **options)
    put_parts(s3, bucket, "crc", {1: 10}, ChecksumAlgorithm="CRC64NVME", **options)
    put_parts(s3, bucket, "gaps", {2: 5 * MIB, 7: 1}, **options)
    put_parts(s3, bucket, "parts", {1: 8 * MIB + 3, 2: 5}, ChecksumAlgorithm="SHA256", **options)
    return [*sizes, "one-part", "crc", "gaps", "parts"]


def tags_of(s3: Any, **at: str) -> dict[str, str]:
    return {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(**at)["TagSet"]}


def set_tags(s3: Any, at: dict[str, str], **tags: str) -> None:
    s3.put_object_tagging(**at, Tagging={"TagSet": [{"Key": key, "Value": value} for key, value in tags.items()]})


def seen(s3: Any, bucket: str, key: str, *fields: str) -> dict[str, Any]:
    """These fields of a GET, or all that a copy should share, and a digest of the body."""
    response = s3.get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED")
    names = fields or response.keys() - {"ResponseMetadata", "ReplicationStatus"}
    return {name: response.get(name) for name in names} | {"Body": digest(response["Body"].read())}
