"""INV-FEED-6 and INV-FEED-9: lifecycle rules and deletes wait only for what a destination lacks, and status says so."""

import json
import time

import pytest
from harness import costly, shared, until
from objects import listed
from support.destination_proxy import proxy_to
from support.replication import (
    Pair,
    mirror,
    refuse,
    replicate,
    root_keys,
    status,
    two_clusters,
    wait_replicated,
    with_keys,
)
from support.sites import wait_caught_up, wait_role

# A lifecycle day of two seconds.
SHORT_DAYS = {"HOLDFAST_SCALE": "1/43200"}


@pytest.fixture
def sites():
    """A primary with the bucket `data`, its standby, and the proxy in front of the standby."""
    with two_clusters(env=SHORT_DAYS) as (primary, standby), proxy_to(standby.endpoints[0]) as proxy:
        primary.s3().create_bucket(Bucket="data")
        with_keys(primary, root_keys(standby), "site", "add", proxy.url)
        wait_caught_up(primary)
        assert listed(standby.s3(), "data") == []
        yield primary, standby, proxy


def expire(cluster, bucket, prefix=""):
    rule = {"Status": "Enabled", "Filter": {"Prefix": prefix}, "Expiration": {"Days": 1}}
    cluster.s3().put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})


def problems(cluster, text):
    found = json.loads(cluster.adminctl("--json", "status", "problems", check=False).stdout)
    return [problem for problem in found if text in f"{problem['what']}: {problem['cure']}"]


def wait_for_command(cluster, text):
    """The arguments of the command that status names for the problem with this text."""
    found = until(f"status should say {text!r}", lambda: problems(cluster, text), details=lambda: problems(cluster, ""))
    return found[0]["remedy"]["command"][1:]


def wait_for_keys(cluster, bucket, keys):
    s3 = cluster.s3()
    until(f"{bucket} should have {keys}", lambda: listed(s3, bucket) == keys, details=lambda: listed(s3, bucket))


def test_an_unreadable_object_holds_back_only_itself(sites):
    primary, standby, proxy = sites
    s3 = primary.s3()
    s3.put_object(Bucket="data", Key="deleted", Body=b"another size")
    s3.put_object(Bucket="data", Key="renamed", Body=b"body")
    wait_caught_up(primary)
    primary.adminctl("kms", "create", "former")
    refuse(proxy, "due/unreadable")
    encryption = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "former"}
    s3.copy_object(Bucket="data", Key="due/unreadable", CopySource="data/renamed", **encryption)
    primary.adminctl("kms", "remove", "former", "--force", "--yes")
    for key in ("renamed", "deleted"):
        s3.delete_object(Bucket="data", Key=key)
    s3.put_object(Bucket="data", Key="due/later", Body=b"written after it")
    expire(primary, "data", "due/")
    wait_for_keys(primary, "data", ["due/unreadable"])
    # The old name is the last copy that can be read.
    wait_for_keys(standby, "data", ["renamed"])
    refuse(proxy)

    unblock = wait_for_command(primary, "the recovery point waits for data/due/unreadable; ")
    primary.adminctl(*unblock)
    wait_caught_up(primary)
    assert listed(standby.s3(), "data") == []
    assert "lacks version null of data/due/unreadable" in primary.adminctl("site", "switch", check=False).stderr
    assert problems(primary, "it lacks unblocked versions such as data/due/unreadable")
    assert "version null of data/due/unreadable" in standby.adminctl("site", "promote", check=False).stderr
    release = wait_for_command(primary, "lifecycle rules keep expired versions such as data/due/unreadable")
    assert listed(s3, "data") == ["due/unreadable"]
    primary.adminctl(*release)
    wait_for_keys(primary, "data", [])
    until("the problems should end", lambda: not problems(primary, proxy.url), details=lambda: problems(primary, ""))


@costly
def test_deletes_reach_a_full_standby_and_a_renamed_object_keeps_a_name(sites):
    primary, standby, proxy = sites
    s3 = primary.s3()
    s3.create_bucket(Bucket="dropped")
    s3.put_object(Bucket="dropped", Key="key", Body=b"in a bucket that is deleted")
    s3.put_object(Bucket="data", Key="renamed", Body=b"other")
    for number in range(4):
        s3.put_object(Bucket="data", Key=f"old/{number}", Body=b"alike")
    wait_caught_up(primary)
    proxy.intercept = lambda it: it.method == "PUT" and setattr(it, "refusal", (507, "XMinioStorageFull"))
    s3.put_object(Bucket="data", Key="new", Body=b"alike")
    s3.copy_object(Bucket="data", Key="new-name", CopySource="data/renamed")
    assert wait_for_command(primary, "fails, because the destination is full") == ["site", "remove"]
    for key in ["renamed", *(f"old/{number}" for number in range(4))]:
        s3.delete_object(Bucket="data", Key=key)
    s3.delete_object(Bucket="dropped", Key="key")
    s3.delete_bucket(Bucket="dropped")
    # One of the equal objects may have been renamed to `new`.
    wait_for_keys(standby, "data", ["old/3", "renamed"])
    wait_for_keys(standby, "dropped", [])
    refuse(proxy)
    wait_caught_up(primary)
    assert listed(standby.s3(), "data") == ["new", "new-name"]


@costly
def test_a_full_standby_keeps_every_renamed_object_of_one_size(sites):
    primary, standby, proxy = sites
    s3 = primary.s3()
    old = [f"old/{number:02}" for number in range(40)]
    for key in [*old, "unused"]:
        s3.put_object(Bucket="data", Key=key, Body=key.encode())
    wait_caught_up(primary)
    proxy.intercept = lambda it: it.method == "PUT" and setattr(it, "refusal", (507, "XMinioStorageFull"))
    for key in old:
        s3.copy_object(Bucket="data", Key=f"new/{key}", CopySource=f"data/{key}")
    wait_for_command(primary, "fails, because the destination is full")
    proxy.requests.clear()
    for key in [*old, "unused"]:
        s3.delete_object(Bucket="data", Key=key)
    until("each delete should be tried twice", lambda: all(len(proxy.requests_for(key)) > 1 for key in old))
    wait_for_keys(standby, "data", old)


@costly
def test_the_recovery_point_waits_for_an_unblocked_write_that_the_standby_refuses(sites):
    primary, standby, proxy = sites
    refuse(proxy, "refused")
    primary.s3().put_object(Bucket="data", Key="refused", Body=b"body")
    written_micros = time.time() * 1e6
    primary.adminctl(*wait_for_command(primary, "the recovery point waits for data/refused; "))
    assert wait_for_command(primary, "deletes pass data/refused, but") == ["site", "remove"]
    [view] = json.loads(primary.adminctl("--json", "replicate", "status", check=False).stdout)
    assert (view["recovery_point_micros"] or 0) < written_micros
    refuse(proxy)
    wait_caught_up(primary)
    assert listed(standby.s3(), "data") == ["refused"]


def test_a_promoted_site_expires_what_the_former_primary_has(sites):
    primary, standby, _ = sites
    primary.s3().put_object(Bucket="data", Key="at-both")
    wait_caught_up(primary)
    wait_caught_up(standby)
    primary.fault("kill-node", 1)
    standby.adminctl("site", "promote", "--force")
    standby.s3().put_object(Bucket="data", Key="only-here")
    expire(standby, "data")
    remove = wait_for_command(standby, "lifecycle rules keep expired versions such as data/only-here")
    wait_for_keys(standby, "data", ["only-here"])
    standby.adminctl(*remove, "--yes")
    wait_for_keys(standby, "data", [])


@pytest.mark.long("it switches twice")
def test_lifecycle_goes_on_after_a_switch_and_back_and_status_names_the_decision(sites, pair):
    primary, standby, _ = sites
    pair.destination.s3().create_bucket(Bucket="data")
    mirror(Pair(primary, pair.destination), "data", f"{pair.destination.endpoints[0]}/data", "--delete")
    for key in ("deleted", "due/old"):
        primary.s3().put_object(Bucket="data", Key=key)
    wait_replicated(primary)
    primary.adminctl("site", "switch")
    wait_role(standby, "primary")
    standby.s3().delete_object(Bucket="data", Key="deleted")
    standby.s3().put_object(Bucket="data", Key="due/new")
    wait_caught_up(standby)
    standby.adminctl("site", "switch")
    decide = wait_for_command(primary, "accept the difference")
    expire(primary, "data", "due/")
    wait_for_keys(primary, "data", [])
    primary.adminctl(*decide, check=False)
    wait_replicated(primary)
    assert listed(pair.destination.s3(), "data") == ["deleted"]


def test_a_disabled_rule_is_named_and_a_change_of_rules_holds_back_only_unsent_versions(pair):
    with shared(1, 1, env=SHORT_DAYS) as source:
        s3 = source.s3()
        bucket = Pair(source, pair.destination).new_bucket()
        replicate(source, pair.destination, bucket)
        s3.put_object(Bucket=bucket, Key="sent")
        wait_replicated(source, bucket)
        [rule] = s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]["Rules"]

        def set_rule(state):
            rules = {"Role": "", "Rules": [rule | {"Status": state}]}
            s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=rules)

        source.adminctl("jobs", "pace", "repair", 0)
        set_rule("Disabled")
        s3.put_object(Bucket=bucket, Key="unsent")
        set_rule("Enabled")
        expire(source, bucket)
        wait_for_keys(source, bucket, ["unsent"])
        assert status(source, bucket)["recovery_point_micros"] is None
        set_rule("Disabled")
        release = wait_for_command(source, "their replication rule is disabled")
        assert listed(s3, bucket) == ["unsent"]
        source.adminctl(*release)
        assert not problems(source, "lifecycle rules keep")
        wait_for_keys(source, bucket, [])
