"""Repairs of versions that one side has deleted or lost, and the other side still has."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError
from harness import TIMEOUT, costly, shared, until
from objects import listed
from support.destination_proxy import proxy_to
from support.replicated_objects import put_all_shapes, put_parts, seen
from support.replication import (
    EXTRA,
    MISSING,
    create_versioned,
    purge,
    put,
    replicate,
    root_keys,
    status,
    verify,
    versions,
    wait_replicated,
    with_keys,
)


@costly
def test_a_repair_fetches_what_the_primary_lost_but_not_what_it_deleted(own_pair):
    """INV-REPAIR-2. Deletes that never reach the standby stand for the loss."""
    primary, standby = own_pair
    s3 = primary.s3()
    s3.create_bucket(Bucket="plain")
    create_versioned(s3, "versioned", ObjectLockEnabledForBucket=True)
    shapes = [("plain", key) for key in put_all_shapes(s3, "plain")]
    shapes += [("versioned", key) for key in put_all_shapes(s3, "versioned", ServerSideEncryption="aws:kms")]
    held = put(s3, "versioned", "held", ObjectLockLegalHoldStatus="ON", ChecksumAlgorithm="CRC32")
    s3.delete_object(Bucket="versioned", Key="held")
    listings = {bucket: versions(s3, bucket) for bucket in ("plain", "versioned")}
    objects = {name: seen(s3, *name) for name in shapes}
    s3.put_object(Bucket="plain", Key="deleted", Body=b"body")
    released = threading.Event()

    def swallow(request):
        if request.method in ("PUT", "DELETE"):
            request.refusal = (412, "PreconditionFailed")

    with proxy_to(standby.endpoints[0]) as proxy, ThreadPoolExecutor() as pool:
        with_keys(primary, root_keys(standby), "site", "add", proxy.url, "--primary-url", primary.endpoints[0])
        until("the site should be a destination", lambda: primary.ask("replicate", "status"))
        wait_replicated(primary)
        proxy.intercept = swallow
        s3.put_object_legal_hold(**held, LegalHold={"Status": "OFF"})
        for bucket, listing in listings.items():
            for key, version, *_ in listing:
                s3.delete_object(Bucket=bucket, Key=key, VersionId=version)
        wait_replicated(primary)
        proxy.requests.clear()
        proxy.intercept = lambda request: request.method == "DELETE" and released.wait(TIMEOUT)
        s3.delete_object(Bucket="plain", Key="deleted")
        repair = pool.submit(verify, primary, "--repair", "--content")
        until("the repair should list the standby", lambda: any("versions" in it.query for it in proxy.requests))
        released.wait(2)
        released.set()
        assert not repair.result()["found"], primary.adminctl("--json", "jobs", "list").stdout
        assert {request.method for request in proxy.requests_for("deleted")} == {"DELETE"}
    for bucket, listing in listings.items():
        assert versions(s3, bucket) == versions(standby.s3(), bucket) == listing
    assert {name: seen(s3, *name) for name in shapes} == objects
    assert s3.get_object_legal_hold(**held)["LegalHold"]["Status"] == "ON"


def test_a_two_way_repair_restores_a_version_only_on_request(pair):
    """INV-REPAIR-3."""
    one, other = pair
    bucket = pair.replicated_bucket()
    replicate(other, one, bucket)
    for cluster, key in ((one, "own"), (other, "replica")):
        put(cluster.s3(), bucket, key)
        wait_replicated(cluster, bucket)
    for key in ("own", "replica"):
        purge(one, bucket, key)
    assert verify(other, bucket, "--repair")["found"] == {"own": MISSING, "replica": MISSING}
    assert "--unmatched" in status(other, bucket)["unknown_reason"]
    verify(other, bucket, "--repair", "--unmatched", "keep")
    wait_replicated(other, bucket)
    assert listed(one.s3(), bucket) == []
    assert not verify(other, bucket, "--repair", "--unmatched", "restore")["found"]
    assert listed(one.s3(), bucket) == ["own", "replica"]


@costly
@pytest.mark.parametrize(("choice", "left"), [("remove", []), ("restore", ["deleted"])])
def test_a_delete_under_a_disabled_rule_holds_the_recovery_point_until_a_decision(pair, choice, left):
    """INV-REPAIR-1 and INV-REPAIR-2: a version that was written at the destination is left alone."""
    bucket = pair.replicated_bucket()
    source, replica = (cluster.s3() for cluster in pair)
    deleted = put(source, bucket, "deleted")
    put(replica, bucket, "foreign")
    wait_replicated(pair.source, bucket)
    [rule] = source.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]["Rules"]

    def set_rule(state):
        rules = {"Role": "", "Rules": [rule | {"Status": state}]}
        source.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=rules)

    pair.source.adminctl("jobs", "pace", "repair", 0)
    set_rule("Disabled")
    source.delete_object(**deleted)
    set_rule("Enabled")
    # The SDK has dropped the element that replicates deletes.
    replicate(*pair, bucket, "--no-deletes=false")
    pair.source.adminctl("jobs", "pace", "repair", 50)
    until(
        "the repair should ask for a decision", lambda: "--unmatched" in status(pair.source, bucket)["unknown_reason"]
    )
    assert verify(pair.source, bucket, "--repair", "--unmatched", choice)["found"] == {"foreign": EXTRA}
    assert (listed(source, bucket), listed(replica, bucket)) == (left, [*left, "foreign"])
    wait_replicated(pair.source, bucket)


@pytest.mark.long("needs three clusters")
def test_a_repair_removes_another_clusters_replicas_only_if_their_list_is_confirmed(pair):
    """INV-REPAIR-2. Both sources have a bucket of the same name."""
    bucket = pair.replicated_bucket("--no-deletes")
    source, replica = (cluster.s3() for cluster in pair)
    put(source, bucket, "own")
    put_parts(source, bucket, "own-parts", {1: 10})
    source.delete_object(Bucket=bucket, Key="own")
    wait_replicated(pair.source, bucket)
    for key in ("own", "own-parts"):
        purge(pair.source, bucket, key)
    replicate(*pair, bucket, "--no-deletes=false")

    def remove(*arguments):
        command = ["replicate", "verify", bucket, "--repair", "--unmatched", "remove", *arguments]
        return pair.source.adminctl(*command, check=False)

    with shared(1, 1) as other:
        s3 = other.s3()
        create_versioned(s3, bucket)
        replicate(other, pair.destination, bucket)
        put(s3, bucket, "theirs")
        s3.delete_object(Bucket=bucket, Key="theirs")
        wait_replicated(other, bucket)
        done = remove()
        assert versions(replica, bucket) == versions(s3, bucket)
        assert done.returncode == 1 and "2 versions were not removed" in done.stdout, done.stdout
        put(s3, bucket, "unseen")
        wait_replicated(other, bucket)
    assert "there is no job" in remove("--confirm", "wrong").stderr
    done = remove("--confirm", re.search(r"--confirm (\w+)", done.stdout)[1])
    assert "1 versions were not removed" in done.stdout, done.stdout
    assert [key for key, *_ in versions(replica, bucket)] == ["unseen"]


def test_only_a_replica_writer_reads_the_record_of_a_version(pair):
    s3 = pair.source.s3()
    at = put(s3, pair.new_bucket(), "key")

    def ask_for_record(request, **_):
        request.headers["x-holdfast-record"] = "true"

    s3.meta.events.register("before-sign.s3.GetObject", ask_for_record)
    with pytest.raises(ClientError, match="InvalidBucketState"):
        s3.get_object(**at)
    s3.meta.events.unregister("before-sign.s3.GetObject", ask_for_record)
