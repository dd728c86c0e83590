"""Object lock on versions that cannot be read any more."""

import os

import pytest
from botocore.exceptions import ClientError
from harness import shared, until
from rotting import flip, places


@pytest.mark.parametrize("drives", [1, pytest.param(4, marks=pytest.mark.long)])
def test_a_quarantined_version_can_be_deleted_once_its_legal_hold_is_lifted(drives):
    """Lifting the hold once failed, because it read a small body to store it again."""
    with shared(1, drives, env={"HOLDFAST_READ_CACHE": "off"}) as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="held", ObjectLockEnabledForBucket=True)
        versions, spots = [], []
        for key, size in (("small", 8_000), ("large", 900_000)):
            # With equal data shards, the parity shards have the pattern too.
            pattern = os.urandom(8)
            put = s3.put_object(Bucket="held", Key=key, Body=pattern * (size // 8), ObjectLockLegalHoldStatus="ON")
            versions.append({"Bucket": "held", "Key": key, "VersionId": put["VersionId"]})
            for drive in range(1, min(drives, 3) + 1):
                path = cluster.drive(1, drive)
                spots.append(until("the shard should be stored", lambda d=path, p=pattern: next(places(d, p), None)))
        for spot in spots:
            flip(*spot)

        def quarantined():
            cluster.adminctl("heal", "start")
            return {row["key"] for view in cluster.ask("quarantine", "list") for row in view["entries"]}

        for version in versions:
            with pytest.raises(ClientError):
                s3.get_object(**version)
        until("both should be quarantined", lambda: quarantined() == {"small", "large"})
        for version in versions:
            with pytest.raises(ClientError, match="AccessDenied"):
                s3.delete_object(**version)
            s3.put_object_legal_hold(**version, LegalHold={"Status": "OFF"})
            with pytest.raises(ClientError) as unreadable:
                s3.get_object(**version)
            assert unreadable.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503
        until("both should stay quarantined", lambda: quarantined() == {"small", "large"})
        for version in versions:
            s3.delete_object(**version)
        s3.delete_bucket(Bucket="held")
        until("the quarantine should be empty", lambda: not quarantined())
