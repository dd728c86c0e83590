"""Files for pull-through, and what a fetch leaves in the hub's bucket."""

import random
import re
from typing import Any
from urllib.request import Request, urlopen

from harness import Cluster, until

from support.model_hub import HubClient
from support.units import MIB

LARGE = random.Random(1).randbytes(18 * MIB + 5)
WEIGHTS = LARGE[: 2 * MIB]
FILES = {"config.json": b"{}", "empty": b"", "a b/ü+%#.txt": b"odd", "w.bin": WEIGHTS}
DEAD = [0] * 1000


def open_weights(hub: HubClient, name: str, **headers: str) -> Any:
    headers["Authorization"] = f"Bearer {hub.token}"
    return urlopen(Request(f"{hub.endpoint}/{name}/resolve/main/w.bin", None, headers), timeout=60)


def keys(cluster: Cluster, prefix: str) -> list[str]:
    """Includes old versions, delete markers and open uploads."""
    s3 = cluster.s3(len(cluster.endpoints))
    found = s3.list_object_versions(Bucket="hub", Prefix=prefix)
    found |= s3.list_multipart_uploads(Bucket="hub", Prefix=prefix)
    kinds = ("Versions", "DeleteMarkers", "Uploads")
    return [it["Key"] for kind in kinds for it in found.get(kind, [])]


def is_lfs_key(key: str) -> bool:
    return re.search(r"/\.files/[0-9a-f]{64}$", key) is not None


def wait_for_copies(cluster: Cluster, name: str, count: int) -> None:
    def copies() -> list[str]:
        return [key for key in keys(cluster, f"models/{name}/") if is_lfs_key(key)]

    until(f"{count} should be left", lambda: len(copies()) == count, details=copies)


def wait_for_parts(cluster: Cluster, name: str, count: int) -> None:
    s3 = cluster.s3()
    (upload,) = s3.list_multipart_uploads(Bucket="hub", Prefix=f"models/{name}/")["Uploads"]
    where = {"Bucket": "hub", "Key": upload["Key"], "UploadId": upload["UploadId"]}
    until(f"{count} parts should be stored", lambda: len(s3.list_parts(**where).get("Parts", [])) == count)
