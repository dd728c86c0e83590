"""Replication removes no last copy, and claims no recovery point for objects that a destination lacks."""

import datetime
import json
import shutil
import time

import pytest
from botocore.exceptions import ClientError
from console import add_user, allow
from harness import run, shared, until
from objects import listed
from support.destination_proxy import proxy_to
from support.replicated_objects import MIB, put_parts, seen, set_tags
from support.replication import (
    Pair,
    add_destination,
    create_versioned,
    mirror,
    read,
    refuse,
    replicate,
    root_keys,
    status,
    versions,
    wait_replicated,
    with_keys,
)
from support.snapshots import restore_snapshot, take_snapshot


@pytest.fixture
def proxy(pair):
    with proxy_to(pair.destination.endpoints[0]) as server:
        yield server


def purge(s3, bucket):
    for key, version, *_ in versions(s3, bucket):
        s3.delete_object(Bucket=bucket, Key=key, VersionId=version)


def test_an_object_that_is_renamed_twice_always_has_a_name_at_the_destination(pair, proxy):
    """INV-FEED-5: the second name is deleted before it is sent."""
    bucket = pair.new_bucket()
    source, destination = (cluster.s3() for cluster in pair)
    source.put_object(Bucket=bucket, Key="first", Body=b"body")
    mirror(pair, bucket, f"{proxy.url}/{bucket}", "--delete")
    wait_replicated(pair.source, bucket)
    refuse(proxy, "second", "third")
    for old, new in (("first", "second"), ("second", "third")):
        source.copy_object(Bucket=bucket, Key=new, CopySource=f"{bucket}/{old}")
        source.delete_object(Bucket=bucket, Key=old)
    refuse(proxy, "third")
    until("the last write should be retried twice", lambda: len(proxy.requests_for("third")) >= 3)
    assert listed(destination, bucket) == ["first"]
    assert "deletes wait" in pair.source.adminctl("replicate", "status", bucket).stdout
    refuse(proxy)
    wait_replicated(pair.source, bucket)
    assert listed(destination, bucket) == ["third"]


def test_lifecycle_waits_for_the_first_copy(pair):
    """INV-FEED-6."""
    rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    rule["NoncurrentVersionExpiration"] = {"NoncurrentDays": 1}
    with shared(1, 1, env={"HOLDFAST_SCALE": "1/43200"}) as source:
        own = Pair(source, pair.destination)
        s3 = source.s3()
        mirrored, replicated, local = buckets = [own.new_bucket() for _ in range(3)]
        for bucket in buckets:
            s3.put_object(Bucket=bucket, Key="k", Body=b"body")
        source.adminctl("jobs", "pace", "repair", 0)
        mirror(own, mirrored, f"{pair.destination.endpoints[0]}/{mirrored}")
        replicate(*own, replicated)
        for bucket in buckets:
            s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
        until("the local object should expire", lambda: not versions(s3, local))
        assert listed(s3, mirrored) == listed(s3, replicated) == ["k"]
        source.adminctl("jobs", "pace", "repair", 100)
        until("the others should expire", lambda: not listed(s3, mirrored) + listed(s3, replicated))
        assert read(pair.destination, mirrored, "k") == read(pair.destination, replicated, "k") == b"body"


@pytest.mark.long("it restores a source")
@pytest.mark.parametrize("is_versioned", [False, True])
def test_lifecycle_at_a_restored_source_leaves_a_later_object_at_the_mirror(pair, is_versioned):
    """INV-REPLICA-5: the rule expires the old object, so it says nothing about the one that the source has lost."""
    rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    with shared(1, 1, env={"HOLDFAST_SCALE": "1/43200"}) as source:
        bucket = "restored-versions" if is_versioned else "restored"
        for cluster in (source, pair.destination):
            cluster.s3().create_bucket(Bucket=bucket)
        if is_versioned:
            source.s3().put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        for key in ("rewritten", "unchanged"):
            source.s3().put_object(Bucket=bucket, Key=key, Body=b"old")
        mirror(Pair(source, pair.destination), bucket, f"{pair.destination.endpoints[0]}/{bucket}", "--delete")
        wait_replicated(source, bucket)
        take_snapshot(source)
        source.s3().put_object(Bucket=bucket, Key="rewritten", Body=b"last copy")
        wait_replicated(source, bucket)
        restore_snapshot(source)
        source.s3().put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
        until("the objects should expire", lambda: not listed(source.s3(), bucket))
        wait_replicated(source, bucket)
        assert listed(pair.destination.s3(), bucket) == ["rewritten"]
        assert read(pair.destination, bucket, "rewritten") == b"last copy"


def test_a_mirror_without_deletes_keeps_the_last_content(pair, proxy):
    bucket = pair.new_bucket()
    s3 = pair.source.s3()
    mirror(pair, bucket, f"{proxy.url}/{bucket}")
    for body in (b"old", b"new"):
        newest = s3.put_object(Bucket=bucket, Key="purged", Body=body)["VersionId"]
    wait_replicated(pair.source, bucket)
    s3.delete_object(Bucket=bucket, Key="purged", VersionId=newest)
    refuse(proxy, "hidden")
    for body in (b"old", b"new"):
        s3.put_object(Bucket=bucket, Key="hidden", Body=body)
    for _ in range(5):
        s3.delete_object(Bucket=bucket, Key="hidden")
    refuse(proxy)
    wait_replicated(pair.source, bucket)
    assert read(pair.destination, bucket, "purged") == read(pair.destination, bucket, "hidden") == b"new"


def test_a_destinations_default_retention_protects_replicas(pair):
    source, destination = (cluster.s3() for cluster in pair)
    create_versioned(source, "vault")
    destination.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 3}}}
    destination.put_object_lock_configuration(Bucket="vault", ObjectLockConfiguration=lock)
    replicate(*pair, "vault")
    source.put_object(Bucket="vault", Key="whole", Body=b"body")
    put_parts(source, "vault", "parts", {1: 10})
    wait_replicated(pair.source, "vault")
    set_tags(source, {"Bucket": "vault", "Key": "whole"}, a="b")
    pair.source.adminctl("replicate", "verify", "vault")
    purge(source, "vault")
    wait_replicated(pair.source, "vault")
    assert "not compared: 2 versions only" in pair.source.adminctl("replicate", "verify", "vault").stdout
    for key in ("whole", "parts"):
        head = destination.head_object(Bucket="vault", Key=key)
        assert (head["ObjectLockRetainUntilDate"] - head["LastModified"]) // datetime.timedelta(hours=1) == 72
    with pytest.raises(ClientError):
        purge(destination, "vault")


def test_two_buckets_do_not_overwrite_each_other_in_one_mirror(pair, proxy):
    first, second = (pair.new_bucket() for _ in range(2))
    s3 = pair.source.s3()
    url = f"{pair.destination.endpoints[0]}/{first}"
    for bucket in (first, second):
        s3.put_object(Bucket=bucket, Key="k", Body=bucket)
    mirror(pair, first, url)
    for taken in (url, f"{url}/below"):
        done = with_keys(pair.source, root_keys(pair.destination), "replicate", "mirror", second, taken, check=False)
        assert "overwrite each other" in done.stderr
    wait_replicated(pair.source, first)
    # Another address of the same server is noticed only when a key collides.
    mirror(pair, second, f"{proxy.url}/{first}", "--delete")
    [failing] = until("the key should fail", lambda: status(pair.source, second)["failing_keys"])
    assert "another bucket" in failing["error"]
    purge(s3, second)
    wait_replicated(pair.source, second)
    assert read(pair.destination, first, "k") == first.encode()


def test_a_mirror_with_a_prefix_needs_no_other_access_and_gets_equal_parts(pair, proxy):
    bucket = pair.new_bucket()
    source, destination = (cluster.s3() for cluster in pair)
    may_list = allow("s3:ListBucket", bucket, Condition={"StringLike": {"s3:prefix": "site/a/in/*"}})
    keys = add_user(pair.destination, "limited", allow("s3:*", f"{bucket}/site/a/in/*"), may_list)

    def hide_missing_keys(request):
        """AWS does this for a key that may list only a prefix."""
        if request.method == "HEAD" and request.key not in listed(destination, bucket):
            request.refusal = (403, "AccessDenied")

    proxy.intercept = hide_missing_keys
    destination.put_object(Bucket=bucket, Key="in/deleted")
    for key in ("in/deleted", "in/odd//key", "out"):
        source.put_object(Bucket=bucket, Key=key, Metadata={"spaces": "a  b"})
    mirror(pair, bucket, f"{proxy.url}/{bucket}/site/a", "--prefix", "in/", "--delete", keys=keys)
    wait_replicated(pair.source, bucket)
    source.delete_object(Bucket=bucket, Key="in/deleted")
    put_parts(source, bucket, "in/parts", {1: 5 * MIB, 2: 6 * MIB})
    wait_replicated(pair.source, bucket)
    assert listed(destination, bucket) == ["in/deleted", "site/a/in/odd//key", "site/a/in/parts"]
    assert seen(destination, bucket, "site/a/in/odd//key")["Metadata"]["spaces"] == "a  b"
    sizes = {it.query["partNumber"]: len(it.body) for it in proxy.requests if "partNumber" in it.query}
    assert sizes == {"1": 8 * MIB, "2": 3 * MIB}
    pair.source.adminctl("replicate", "verify", bucket, "--content")
    destination.put_object(Bucket=bucket, Key="site/a/in/extra")
    assert f"{bucket}/in/extra" in pair.source.adminctl("replicate", "verify", bucket, check=False).stdout


@pytest.mark.parametrize("command", ["add", "mirror"])
def test_a_recreated_destination_is_filled_before_it_has_a_recovery_point(pair, command):
    """INV-REPAIR-1."""
    bucket = pair.new_bucket()
    destination = pair.destination.s3()
    keys = root_keys(pair.destination)
    pair.source.s3().put_object(Bucket=bucket, Key="k")
    pair.destination.adminctl("replicate", "allow", bucket, keys[0])
    add_destination(pair.source, bucket, f"{pair.destination.endpoints[0]}/{bucket}", keys, command=command)
    wait_replicated(pair.source, bucket)
    purge(destination, bucket)
    destination.delete_bucket(Bucket=bucket)
    # A mirror knows its bucket by the creation date, which has whole seconds.
    time.sleep(1)
    create_versioned(destination, bucket)
    pair.destination.adminctl("replicate", "allow", bucket, keys[0])
    until("it should be noticed", lambda: status(pair.source, bucket)["unknown_reason"] or listed(destination, bucket))
    wait_replicated(pair.source, bucket)
    assert listed(destination, bucket) == ["k"]


def test_new_rules_do_not_cancel_the_first_copy(pair):
    """INV-REPAIR-1."""
    bucket = pair.new_bucket()
    s3 = pair.source.s3()
    for key in ("owed/k", "other/k"):
        s3.put_object(Bucket=bucket, Key=key)
    pair.source.adminctl("jobs", "pace", "repair", 0)
    replicate(*pair, bucket, "--prefix", "owed/")
    rules = s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]
    rules["Rules"][0] |= {"Filter": {"Prefix": ""}, "ExistingObjectReplication": {"Status": "Disabled"}}
    s3.delete_bucket_replication(Bucket=bucket)
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=rules)
    pair.source.adminctl("jobs", "pace", "repair", 50)
    wait_replicated(pair.source, bucket)
    assert listed(pair.destination.s3(), bucket) == ["owed/k"]
    done = pair.source.adminctl("--json", "replicate", "verify", bucket, check=False)
    assert json.loads(done.stdout)[-1]["progress"]["counts"]["skipped"] == 1


@pytest.mark.skipif(not shutil.which("faketime"), reason="needs faketime")
def test_a_write_from_a_clock_that_was_ahead_is_sent_before_there_is_a_recovery_point(pair, proxy, folder):
    """INV-FEED-4."""

    def set_clock(seconds):
        (folder / "next").write_text(f"+{seconds}\n")
        (folder / "next").replace(folder / "offset")

    def write_is_ahead(key):
        s3.put_object(Bucket=bucket, Key=key)
        return s3.head_object(Bucket=bucket, Key=key)["LastModified"].timestamp() > time.time() + 60

    set_clock(0)
    library = run("faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD").stdout.strip()
    env = {"LD_PRELOAD": library, "FAKETIME_TIMESTAMP_FILE": str(folder / "offset")}
    with shared(1, 1, env=env | {"FAKETIME_CACHE_DURATION": "1", "DONT_FAKE_MONOTONIC": "1"}) as source:
        own = Pair(source, pair.destination)
        s3 = source.s3()
        bucket = own.new_bucket()
        mirror(own, bucket, f"{proxy.url}/{bucket}", "--prefix", "sent")
        wait_replicated(source, bucket)
        refuse(proxy, "sent")
        set_clock(500)
        until("the clock should jump", lambda: write_is_ahead("local"))
        assert write_is_ahead("sent")
        set_clock(0)
        until("the step should be noticed", lambda: "clock" in status(source, bucket)["unknown_reason"])
        refuse(proxy)
        wait_replicated(source, bucket)
    assert listed(pair.destination.s3(), bucket) == ["sent"]
