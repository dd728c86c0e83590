"""INV-FEED-7: a new object under an old name does not replace the only copy of a renamed one."""

import contextlib
import itertools
import os

import pytest
from botocore.exceptions import ClientError
from harness import until
from support.destination_proxy import proxy_to
from support.pools import stored
from support.replicated_objects import MIB
from support.replication import mirror, refuse, replicate, root_keys, status, wait_replicated, with_keys

OLD = {"a": b"old a", "b": b"old b", "plain": b"old"}


@pytest.fixture(params=["standby", pytest.param("mirror", marks=pytest.mark.long)])
def proxy(request, own_pair):
    source, destination = own_pair
    source.s3().create_bucket(Bucket="data")
    for key, body in OLD.items():
        source.s3().put_object(Bucket="data", Key=key, Body=body)
    with proxy_to(destination.endpoints[0]) as server:
        if request.param == "standby":
            with_keys(source, root_keys(destination), "site", "add", server.url)
        else:
            destination.s3().create_bucket(Bucket="data")
            if request.param == "kms-mirror":
                rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}]}
                destination.s3().put_bucket_encryption(Bucket="data", ServerSideEncryptionConfiguration=rules)
            mirror(own_pair, "data", f"{server.url}/data", "--delete")
        wait_replicated(source)
        yield server


def rename(s3, *steps):
    for old, new in steps:
        s3.copy_object(Bucket="data", Key=new, CopySource=f"data/{old}")
        s3.delete_object(Bucket="data", Key=old)


def wait_retried(proxy, key):
    """An attempt takes up to two requests."""
    goal = len(proxy.requests_for(key)) + 3
    until(f"{key} should be retried", lambda: len(proxy.requests_for(key)) >= goal)


def test_a_new_object_under_the_old_name_waits_for_the_new_name(own_pair, proxy):
    source, destination = (cluster.s3() for cluster in own_pair)
    refuse(proxy, "c")
    rename(source, ("a", "c"))
    proxy.requests.clear()
    source.put_object(Bucket="data", Key="a", Body=b"new")
    until("the write should be tried", lambda: len(proxy.requests_for("a")) > 1 or stored(destination) != OLD)
    assert "PUT" not in {request.method for request in proxy.requests_for("a")}
    assert stored(destination) == OLD


@pytest.mark.long
def test_rotated_logs_arrive_oldest_first_and_other_overwrites_do_not_wait(own_pair, proxy):
    source, destination = (cluster.s3() for cluster in own_pair)
    refuse(proxy, "c")
    rename(source, ("b", "c"), ("a", "b"))
    for key in ("a", "plain"):
        source.put_object(Bucket="data", Key=key, Body=b"new")
    until("the overwrite should arrive", lambda: stored(destination)["plain"] == b"new")
    wait_retried(proxy, "c")
    assert stored(destination) == OLD | {"plain": b"new"}
    refuse(proxy, "b")
    until("the oldest log should arrive", lambda: "c" in stored(destination))
    wait_retried(proxy, "b")
    assert stored(destination)["a"] == OLD["a"]
    refuse(proxy)
    wait_replicated(own_pair.source)
    assert stored(destination) == stored(source)


@pytest.mark.long
@pytest.mark.parametrize("size", [5, 8 * MIB + 1])
@pytest.mark.parametrize("proxy", ["standby", "mirror", "kms-mirror"], indirect=True)
def test_swapped_objects_both_stay_at_the_destination(own_pair, proxy, size):
    """INV-FEED-8. The temporary name is gone before it is sent, and the last write keeps failing."""
    source, destination = (cluster.s3() for cluster in own_pair)
    old = OLD | {"a": os.urandom(size)}
    source.put_object(Bucket="data", Key="a", Body=old["a"])
    wait_replicated(own_pair.source)
    refuse(proxy, "a", "b", "temporary")
    rename(source, ("a", "temporary"), ("b", "a"), ("temporary", "b"))
    refuse(proxy, "b")
    until("the first write should arrive", lambda: stored(destination)["a"] == old["b"])
    wait_retried(proxy, "b")
    [spare] = (key for key, body in stored(destination).items() if body == old["a"])
    assert spare.startswith("b.holdfast-swap-")
    refuse(proxy)
    wait_replicated(own_pair.source)
    assert stored(destination) == old | {"a": old["b"], "b": old["a"]}


@pytest.mark.long
@pytest.mark.parametrize("proxy", ["standby"], indirect=True)
def test_a_reused_key_is_not_replaced_while_its_object_cannot_be_looked_up(own_pair, proxy):
    source, destination = (cluster.s3() for cluster in own_pair)
    refuse(proxy, "a", "b", "temporary")
    rename(source, ("a", "temporary"), ("b", "a"), ("temporary", "b"))

    def fail_lookups(request):
        if request.key == "b" or (request.key, request.method) == ("a", "HEAD"):
            request.refusal = (500, "InternalError")

    proxy.intercept = fail_lookups
    goal = len(proxy.requests_for("a")) + 8
    until("it should be retried", lambda: len(proxy.requests_for("a")) >= goal or stored(destination) != OLD)
    assert stored(destination) == OLD


@pytest.mark.long
@pytest.mark.parametrize("proxy", ["standby"], indirect=True)
def test_a_reused_key_replaces_a_null_delete_marker(own_pair, proxy):
    """Its lookup at the standby returns 405."""
    source, destination = (cluster.s3() for cluster in own_pair)
    source.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Suspended"})
    source.delete_object(Bucket="data", Key="a")
    wait_replicated(own_pair.source)
    refuse(proxy, "a")
    source.delete_object(Bucket="data", Key="a", VersionId="null")
    source.put_object(Bucket="data", Key="a", Body=b"new")
    wait_retried(proxy, "a")
    refuse(proxy)
    wait_replicated(own_pair.source)
    assert destination.get_object(Bucket="data", Key="a")["Body"].read() == b"new"


@pytest.mark.parametrize("proxy", ["standby"], indirect=True)
def test_a_write_of_a_key_that_is_not_reused_is_one_request(own_pair, proxy):
    """The sender falls back to a HEAD while its feed is slow, as it can be on a busy machine."""
    s3 = own_pair.source.s3()
    rounds = itertools.count()

    def methods():
        proxy.requests.clear()
        keys = [f"new-{next(rounds)}", "plain"]
        for key in keys:
            s3.put_object(Bucket="data", Key=key, Body=keys[0])
        wait_replicated(own_pair.source)
        return [request.method for key in keys for request in proxy.requests_for(key)]

    until("a new key and an overwrite should need a PUT each", lambda: methods() == ["PUT", "PUT"], details=methods)


@pytest.mark.long
@pytest.mark.parametrize("proxy", ["standby"], indirect=True)
def test_a_standby_has_no_recovery_point_while_it_lacks_objects_that_moved_into_a_recreated_bucket(own_pair, proxy):
    primary, standby = own_pair
    s3 = primary.s3()
    s3.create_bucket(Bucket="parked")
    until("the standby should have a recovery point", lambda: standby.ask("site", "status")["recovery_point_micros"])

    def move(source, target):
        for key in OLD:
            s3.copy_object(Bucket=target, Key=key, CopySource=f"{source}/{key}")
            s3.delete_object(Bucket=source, Key=key)

    def is_emptied():
        with contextlib.suppress(ClientError):
            return standby.s3().list_objects_v2(Bucket="data")["KeyCount"] == 0

    refuse(proxy, *OLD)
    move("data", "parked")
    s3.delete_bucket(Bucket="data")
    s3.create_bucket(Bucket="data")
    move("parked", "data")
    until("the bucket should be recreated", is_emptied)
    assert standby.ask("site", "status")["recovery_point_micros"] is None
    refuse(proxy)
    wait_replicated(primary)
    assert stored(standby.s3()) == OLD


@pytest.mark.long
@pytest.mark.parametrize("proxy", ["standby"], indirect=True)
@pytest.mark.parametrize("is_deleted_again", [False, True])
def test_a_reused_key_and_a_recreated_bucket_do_not_wait_for_each_other(own_pair, proxy, is_deleted_again):
    primary, standby = own_pair
    s3 = primary.s3()
    s3.create_bucket(Bucket="scratch")
    wait_replicated(primary)
    proxy.intercept = lambda request: setattr(request, "refusal", (503, "SlowDown"))
    if not is_deleted_again:
        s3.delete_object(Bucket="data", Key="a")
    s3.put_object(Bucket="data", Key="a", Body=b"second")
    s3.delete_bucket(Bucket="scratch")
    s3.create_bucket(Bucket="scratch")
    s3.put_object(Bucket="scratch", Key="new", Body=b"other" if is_deleted_again else OLD["a"])
    if is_deleted_again:
        s3.delete_object(Bucket="data", Key="a")
        s3.put_object(Bucket="data", Key="a", Body=b"third")
    refuse(proxy)
    wait_replicated(primary)
    assert stored(standby.s3()) == stored(s3)


@pytest.mark.long
@pytest.mark.parametrize("unblocks", [False, True])
def test_a_delete_waits_for_a_new_name_that_was_written_while_the_rule_was_disabled(own_pair, unblocks):
    """INV-FEED-5. The repair must not take the waiting delete for a loss either."""
    source, destination = own_pair
    s3 = source.s3()
    bucket = own_pair.new_bucket()
    where = {"Bucket": bucket, "Key": "old"}
    version = s3.put_object(**where, Body=b"only copy")["VersionId"]

    def set_rule(state):
        config = s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]
        config["Rules"][0]["Status"] = state
        s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=config)

    def names():
        return [it["Key"] for it in destination.s3().list_objects_v2(Bucket=bucket).get("Contents", [])]

    with proxy_to(destination.endpoints[0]) as proxy:
        replicate(source, destination, bucket, endpoint=proxy.url)
        wait_replicated(source, bucket)
        set_rule("Disabled")
        s3.copy_object(Bucket=bucket, Key="new", CopySource=f"{bucket}/old")
        source.adminctl("jobs", "pace", "repair", 0)
        refuse(proxy, "new")
        set_rule("Enabled")
        replicate(source, destination, bucket, "--no-deletes=false", endpoint=proxy.url)
        s3.delete_object(**where, VersionId=version)
        until("the status should say why", lambda: "repair" in status(source, bucket).get("blocking_write", ""))
        if unblocks:
            source.adminctl("replicate", "unblock", status(source, bucket)["id"], f"{bucket}/")
            until("the delete should pass", lambda: names() == [])
        source.adminctl("jobs", "pace", "repair", 100)
        wait_retried(proxy, "new")
        assert names() == ([] if unblocks else ["old"])
        refuse(proxy)
        wait_replicated(source, bucket)
        assert names() == ["new"]
