"""An object with fewer good shards than its bytes need: on record cluster-wide, over a restart, never deleted, gone by
itself."""

import os
import time
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from harness import TIMEOUT, costly, until
from rotting import flip, places

# What is on record is the same, whatever clients speak.
pytestmark = pytest.mark.parametrize("cluster", ["http"], indirect=True)

SIZE = 2 << 20


def on_record(cluster, node=1):
    """What each node has on record, as one of them tells."""
    views = cluster.ask("quarantine", "list", node=node)
    assert len(views) == 4 and not any(view["error"] for view in views), views
    return [view["entries"] for view in views]


def rows(cluster, node=1):
    return [row for entries in on_record(cluster, node) for row in entries]


def is_kept(cluster):
    """Whether the nodes' drives have on record what the nodes have: it outlives them then."""
    files = [cluster.drive(node, 1) / "quarantine" for node in (1, 2, 3, 4)]
    return all(
        not entries or (file.exists() and all(row["operation"] in file.read_text() for row in entries))
        for file, entries in zip(files, on_record(cluster), strict=True)
    )


def put_wide(cluster, s3, key):
    """An object of twelve data shards and four of parity, and where they lie. One that is written while drives are slow
    has more parity."""

    def put():
        body = os.urandom(SIZE)
        s3.put_object(Bucket="lost", Key=key, Body=body)
        facts = cluster.ask("object", "locate", "lost", key)
        is_wide = facts["data_shards"] == 12 and all(shard["state"] == "present" for shard in facts["shards"])
        return (body, facts["shards"]) if is_wide else None

    return until("it should have twelve data shards", put)


@costly
def test_what_nobody_can_restore_is_on_record_until_it_is_gone(cluster):
    """Five of sixteen shards of one object rot, one more than its parity; of another, four. A reader meets the rot; the
    one is quarantined."""
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="lost")
    bodies, spots = {}, []
    for key, count in (("beyond", 5), ("healed", 4)):
        bodies[key], shards = put_wide(cluster, s3, key)
        for number, shard in enumerate(shards[:count]):
            # Data shards hold the body's blocks in turn; the first stripe's block of each is looked for.
            assert shard["place"] == "volume", shard
            found = list(places(Path(shard["path"]), bodies[key][number * 131056 :][:2048]))
            assert found, shard
            spots += found
    # All at once: what rots alone is healed.
    for path, at in spots:
        flip(path, at + 1000)
    cluster.adminctl("scrub", "rate", 1 << 30)
    cluster.adminctl("scrub", "start")
    found = until("it should be on record", lambda: rows(cluster))
    assert {(row["bucket"], row["key"], row["good"], row["need"]) for row in found} == {("lost", "beyond", 11, 12)}, (
        found
    )
    since = min(row["since"] for row in found)
    assert abs(since - time.time()) < TIMEOUT and all(row["why"] for row in found), found
    with pytest.raises(ClientError) as refused:
        cluster.s3(2).get_object(Bucket="lost", Key="beyond")["Body"].read()
    assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503
    assert s3.get_object(Bucket="lost", Key="healed")["Body"].read() == bodies["healed"]
    table = cluster.adminctl("quarantine", "list", node=3).stdout
    assert "lost/beyond (null)" in table, table
    restore = cluster.adminctl("quarantine", "restore", "lost", "beyond", node=2, check=False)
    assert restore.returncode == 1 and "still incomplete: 11 good shards of the 12" in restore.stdout, restore
    until("the record should be on the drives", lambda: is_kept(cluster), details=lambda: on_record(cluster))
    for node in (1, 2, 3, 4):
        cluster.fault("stop-node", node)
        cluster.fault("start-node", node)
        cluster.wait_healthy()
    found = until("it should be on record after a restart", lambda: rows(cluster, node=4))
    assert min(row["since"] for row in found) == since, found
    s3.put_object(Bucket="lost", Key="beyond", Body=b"anew")
    until("it should be off the record", lambda: not rows(cluster), details=lambda: rows(cluster))
    assert cluster.s3(3).get_object(Bucket="lost", Key="beyond")["Body"].read() == b"anew"
