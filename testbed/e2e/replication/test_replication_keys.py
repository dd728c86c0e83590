"""Keys that a mirror would take for other keys. No write, delete, comparison or repair may touch the other key."""

from contextlib import contextmanager

import pytest
from harness import client, until
from minio_server import ACCESS_KEY, MINIO, SECRET_KEY, running_minio
from objects import listed
from support.garage_server import GARAGE, GARAGE_KEYS, running_garage
from support.replication import add_destination, root_keys, status, wait_replicated
from support.seaweedfs_server import WEED, running_seaweedfs

PLAIN = {"z": b"plain", "a/b": b"plain", "d/": b""}
UNCLEAN = {"/z", "a//b", "a/./b", "a/../z"}
UNUSUAL = UNCLEAN | {"a\\b", "d__XLDIR__"}
UNSTORABLE = {"holdfast": set(), "garage": {"/z"}, "minio": UNCLEAN | {"d__XLDIR__"}, "seaweedfs": UNCLEAN | {"a\\b"}}
REFUSAL = ": the destination cannot store this key"
SLOW = pytest.mark.long("verify waits 40 s for the failing keys")


@contextmanager
def running(server, pair, folder, bucket):
    """Yields the URL and keys of a server that has the bucket."""
    if server == "holdfast":
        pair.destination.s3().create_bucket(Bucket=bucket)
        yield pair.destination.endpoints[0], root_keys(pair.destination)
    elif server == "garage" and GARAGE:
        with running_garage(folder, bucket) as url:
            yield url, GARAGE_KEYS
    elif server == "minio" and MINIO:
        with running_minio(folder) as minio:
            minio.s3.create_bucket(Bucket=bucket)
            yield minio.url, (ACCESS_KEY, SECRET_KEY)
    elif server == "seaweedfs" and WEED:
        with running_seaweedfs(folder) as url:
            client(url, ACCESS_KEY, SECRET_KEY, attempts=9).create_bucket(Bucket=bucket)
            yield url, (ACCESS_KEY, SECRET_KEY)
    else:
        pytest.skip(f"{server} is not installed")


@pytest.mark.parametrize(
    ("server", "repairs"),
    [
        ("holdfast", True),
        ("garage", False),
        pytest.param("minio", True, marks=SLOW),
        pytest.param("seaweedfs", True, marks=SLOW),
    ],
)
def test_a_mirror_gets_only_the_keys_that_it_keeps_apart(pair, folder, server, repairs):
    source = pair.source
    s3 = source.s3()
    bucket = f"to-{server}"
    unstorable = UNSTORABLE[server]
    s3.create_bucket(Bucket=bucket)
    for key, body in PLAIN.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    with running(server, pair, folder, bucket) as (url, keys):
        mirror = client(url, *keys)
        add_destination(source, bucket, f"{url}/{bucket}", keys, "--delete", command="mirror")
        wait_replicated(source, bucket)
        for key in UNUSUAL:
            s3.put_object(Bucket=bucket, Key=key, Body=b"unusual")
        if repairs:
            done = source.adminctl("replicate", "verify", bucket, "--repair", check=False)
            printed = done.stdout + done.stderr
            assert "delete that copy" not in printed
            assert {key for key in UNUSUAL if f"{bucket}/{key}{REFUSAL}" in printed} == unstorable
            assert done.returncode == bool(unstorable), printed

        def read_plain():
            return {key: mirror.get_object(Bucket=bucket, Key=key)["Body"].read() for key in PLAIN}

        def has_tried_all():
            assert read_plain() == PLAIN
            failing = {it["key"] for it in status(source, bucket)["failing_keys"]}
            return failing == unstorable and set(listed(mirror, bucket)) == set(PLAIN) | (UNUSUAL - unstorable)

        until("each key should arrive or fail", has_tried_all, details=lambda: status(source, bucket))
        for key in UNUSUAL:
            s3.delete_object(Bucket=bucket, Key=key)
        wait_replicated(source, bucket)
        assert read_plain() == PLAIN
        source.adminctl("replicate", "verify", bucket, "--content")
