"""A repair replaces a replica whose bytes the destination has lost."""

import os

import pytest
from replicated_objects import MIB
from replication import replicate, versions, wait_replicated
from rotting import flip, places


@pytest.mark.long
@pytest.mark.parametrize("size", [2000, 9 * MIB])
def test_a_repair_replaces_a_corrupt_replica_and_keeps_its_lock(own_pair, size):
    """INV-REPAIR-1."""
    source, destination = own_pair
    bucket = own_pair.new_bucket(ObjectLockEnabledForBucket=True)
    replicate(source, destination, bucket)
    body = os.urandom(size)
    where = {"Bucket": bucket, "Key": "k"}
    where["VersionId"] = source.s3().put_object(**where, Body=body)["VersionId"]
    source.s3().put_object(Bucket=bucket, Key="k", Body=b"later")
    wait_replicated(source, bucket)
    source.s3().put_object_legal_hold(**where, LegalHold={"Status": "ON"})
    wait_replicated(source, bucket)
    for place in list(places(destination.drive(1, 1), body[1000:1032])):
        flip(*place)
    assert "queued 1 versions" in source.adminctl("replicate", "verify", bucket, "--content", "--repair").stdout
    copy = destination.s3().get_object(**where)
    assert (copy["Body"].read(), copy["ObjectLockLegalHoldStatus"]) == (body, "ON")
    assert versions(destination.s3(), bucket) == versions(source.s3(), bucket)
    wait_replicated(source, bucket)
