"""A repair replaces the bytes that one side has lost, and a known loss ends the recovery point."""

import os

import pytest
from harness import until
from rotting import flip, places
from support.destination_proxy import proxy_to
from support.replicated_objects import MIB
from support.replication import mirror, put, read, refuse, replicate, status, verify, versions, wait_replicated
from support.sites import two_sites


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


def assert_repair_fetches_bodies(source, bucket, bodies):
    """Corrupts these objects at the source, and expects a repair to restore them in place."""
    s3 = source.s3()
    before = versions(s3, bucket)
    wait_replicated(source)
    for body in bodies.values():
        for place in list(places(source.drive(1, 1), body[1000:1032])):
            flip(*place)
    done = source.adminctl("replicate", "verify", "--content", "--repair")
    assert f"queued 0 versions and 0 removals, fetched {len(bodies)}" in done.stdout
    assert {key: read(source, bucket, key) for key in bodies} == bodies
    assert versions(s3, bucket) == before
    wait_replicated(source)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["replica", "mirror"])
def test_a_repair_fetches_a_body_that_is_corrupt_at_the_source(own_pair, kind):
    source, destination = own_pair
    bucket = own_pair.new_bucket(ObjectLockEnabledForBucket=True)
    body = os.urandom(2000)
    at = put(source.s3(), bucket, "k", body, ObjectLockLegalHoldStatus="ON", ChecksumAlgorithm="CRC32")
    if kind == "mirror":
        mirror(own_pair, bucket, f"{destination.endpoints[0]}/{bucket}", "--delete")
    else:
        replicate(source, destination, bucket)
    assert_repair_fetches_bodies(source, bucket, {"k": body})
    assert source.s3().get_object_legal_hold(**at)["LegalHold"]["Status"] == "ON"


@pytest.mark.long
def test_a_primary_fetches_its_corrupt_bodies_from_the_standby():
    bodies = {"small": os.urandom(2000), "large": os.urandom(9 * MIB)}
    with two_sites() as sites:
        sites.a.s3().create_bucket(Bucket="data")
        for key, body in bodies.items():
            sites.a.s3().put_object(Bucket="data", Key=key, Body=body)
        sites.add()
        assert_repair_fetches_bodies(sites.a, "data", bodies)


@pytest.mark.long("verify waits 40 s for a stalled backlog")
@pytest.mark.parametrize("has_loss", [True, False])
def test_a_failing_write_does_not_hide_the_loss_of_another_object(pair, has_loss):
    """INV-REPAIR-1."""
    bucket = pair.new_bucket()
    source, copy = (cluster.s3() for cluster in pair)
    with proxy_to(pair.destination.endpoints[0]) as proxy:
        replicate(*pair, bucket, endpoint=proxy.url)
        old = put(source, bucket, "old")
        retagged = put(source, bucket, "failing")
        wait_replicated(pair.source, bucket)
        refuse(proxy, "failing")
        source.put_object_tagging(**retagged, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        if has_loss:
            copy.delete_object(**old)
        assert verify(pair.source, bucket)["counts"]["stalled_backlog"]
        assert (status(pair.source, bucket)["recovery_point_micros"] is None) == has_loss
        pair.source.adminctl("replicate", "remove", bucket, "--yes")


@pytest.mark.parametrize("has_new_object", [True, pytest.param(False, marks=pytest.mark.long)])
def test_a_recreated_mirror_is_noticed_without_its_creation_date(pair, has_new_object):
    """INV-REPAIR-1. A key that is limited to a bucket or prefix cannot list buckets."""
    bucket = f"undated-{has_new_object}".lower()
    source, copy = (cluster.s3() for cluster in pair)
    for s3 in (source, copy):
        s3.create_bucket(Bucket=bucket)

    def hide_buckets(request):
        if not (request.key or request.query):
            request.refusal = (403, "AccessDenied")

    with proxy_to(pair.destination.endpoints[0]) as proxy:
        proxy.intercept = hide_buckets
        source.put_object(Bucket=bucket, Key="old", Body=b"body")
        mirror(pair, bucket, f"{proxy.url}/{bucket}")
        wait_replicated(pair.source, bucket)
        copy.delete_object(Bucket=bucket, Key="old")
        copy.delete_bucket(Bucket=bucket)
        copy.create_bucket(Bucket=bucket)
        if has_new_object:
            source.put_object(Bucket=bucket, Key="new")
            until("the new object should arrive", lambda: versions(copy, bucket))
        until(
            "the old object should be sent again",
            lambda: status(pair.source, bucket) and "old" in [it[0] for it in versions(copy, bucket)],
        )
        wait_replicated(pair.source, bucket)
        pair.source.adminctl("replicate", "remove", bucket, "--yes")
