"""Tiers that are down, full or missing objects, and a standby. Days last ten seconds."""

import json
import os

import pytest
from botocore.exceptions import ClientError
from harness import shared, until
from objects import listed
from support.replication import create_versioned
from support.s3_calls import read
from support.sites import two_sites, wait_caught_up
from support.tiers import (
    TierServer,
    add_tier,
    move_all,
    run_lifecycle,
    set_transitions,
    storage_classes,
    tier_command,
    tier_view,
)

pytestmark = pytest.mark.long("it waits for days to pass; CI reads a version whose remote object is lost")
BODY = os.urandom(300_000)


@pytest.fixture
def cluster():
    with shared(2, 2, scale="1/8640") as made:
        yield made


@pytest.fixture
def remote():
    with shared(1, 1) as made:
        yield made


def wait_problem(cluster, code, is_there=True):
    def status():
        return json.dumps(cluster.ask("status", node=2))

    until(f"{code} should be reported: {is_there}", lambda: (f'"{code}"' in status()) == is_there, details=status)


def wait_classes(s3, bucket, expected):
    def found():
        return dict(storage_classes(s3, bucket))

    until(f"the storage classes should be {expected}", lambda: found() == expected, details=found)


def test_a_tier_that_is_down_gives_503_and_does_not_stop_expiration(cluster, remote):
    s3 = cluster.s3(2)
    tier, _ = add_tier(cluster, TierServer.of(remote))
    s3.create_bucket(Bucket="data")
    s3.put_object(Bucket="data", Key="moved", Body=BODY)
    move_all(cluster, "data", tier)
    remote.fault("kill-node", 1)
    with pytest.raises(ClientError, match=f"ServiceUnavailable.*{tier}"):
        read(s3, "data", "moved")
    assert s3.head_object(Bucket="data", Key="moved")["ContentLength"] == len(BODY)
    wait_problem(cluster, "tier-unreachable")
    assert cluster.adminctl("tier", "check", tier, check=False).returncode == 1
    assert cluster.adminctl("tier", "recall", tier, check=False).returncode == 1
    cluster.adminctl("tier", "resume", tier, check=False)

    for key in ("new", "tmp/a"):
        s3.put_object(Bucket="data", Key=key, Body=BODY)
    rules = s3.get_bucket_lifecycle_configuration(Bucket="data")["Rules"]
    rules.append({"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 1}})
    s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": rules})
    wait_classes(s3, "data", {"moved": tier, "new": "STANDARD"})
    assert read(s3, "data", "new") == BODY

    remote.start(1)
    cluster.adminctl("tier", "resume", tier)
    wait_classes(s3, "data", {"moved": tier, "new": tier})
    assert read(s3, "data", "moved") == BODY
    wait_problem(cluster, "tier-unreachable", False)


def test_objects_stay_on_the_drives_while_the_tier_is_full(cluster, remote):
    s3 = cluster.s3(2)
    tier, remote_bucket = add_tier(cluster, TierServer.of(remote))
    remote.adminctl("bucket", "quota", "set", remote_bucket, "100KiB")
    s3.create_bucket(Bucket="data")
    s3.put_object(Bucket="data", Key="a", Body=BODY)
    set_transitions(s3, "data", tier)
    job = run_lifecycle(cluster, "data")
    assert "1 not moved" in job["verdict"] and "quota" in job["progress"]["findings"][0].lower()
    wait_problem(cluster, "tier-failing")
    assert (storage_classes(s3, "data"), read(s3, "data", "a")) == ([("a", "STANDARD")], BODY)
    remote.adminctl("bucket", "quota", "clear", remote_bucket)
    wait_classes(s3, "data", {"a": tier})
    wait_problem(cluster, "tier-failing", False)


def test_status_names_a_missing_object_before_a_client_reads_it(cluster, remote):
    s3, server = cluster.s3(), TierServer.of(remote)
    tier, remote_bucket = add_tier(cluster, server)
    s3.create_bucket(Bucket="data")
    s3.put_object(Bucket="data", Key="a", Body=BODY)
    move_all(cluster, "data", tier)
    [key] = server.bodies(remote_bucket)
    saved = read(server.s3, remote_bucket, key)
    server.s3.delete_object(Bucket=remote_bucket, Key=key)
    wait_problem(cluster, "tier-objects-lost")
    assert "data/a" in cluster.adminctl("tier", "list").stdout
    server.s3.put_object(Bucket=remote_bucket, Key=key, Body=saved[:9] + bytes([saved[9] ^ 1]) + saved[10:])
    with pytest.raises(ClientError, match="ServiceUnavailable"):
        read(s3, "data", "a")
    server.s3.put_object(Bucket=remote_bucket, Key=key, Body=saved)
    assert read(s3, "data", "a") == BODY
    wait_problem(cluster, "tier-objects-lost", False)


def test_a_loss_stays_reported_and_keeps_older_versions_until_it_is_repaired(cluster, remote):
    s3, server = cluster.s3(), TierServer.of(remote)
    tier, remote_bucket = add_tier(cluster, server)
    create_versioned(s3, "data")
    for key, body in [("a", b"older"), ("a", BODY), ("b", b"older"), ("b", b"newer")]:
        s3.put_object(Bucket="data", Key=key, Body=body)
    move_all(cluster, "data", tier)
    [key] = server.bodies(remote_bucket)
    saved = read(server.s3, remote_bucket, key)
    server.s3.delete_object(Bucket=remote_bucket, Key=key)
    wait_problem(cluster, "tier-objects-lost")
    server.s3.put_object(Bucket=remote_bucket, Key=key, Body=b"")

    def wait_versions(*expected):
        until(f"only {expected} should be left", lambda: tuple(storage_classes(s3, "data")) == expected)

    rule = {"Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": [rule]})
    wait_versions(("a", tier), ("a", "STANDARD"), ("b", "STANDARD"))
    until("a check should read it", lambda: any(it["is_corrupt"] for it in tier_view(cluster, tier)["lost"]))
    server.s3.put_object(Bucket=remote_bucket, Key=key, Body=saved)
    wait_versions(("a", tier), ("b", "STANDARD"))


def test_status_names_an_object_that_the_tier_lists_and_refuses_to_return(cluster, remote):
    s3, server = cluster.s3(2), TierServer.of(remote)
    remote_bucket = server.new_bucket()
    keys = "hot", "a-long-secret"
    (remote.dir / "users").write_text(
        json.dumps({"users": [{"accessKey": keys[0], "secretKey": keys[1], "policy": "readwrite"}]})
    )
    remote.adminctl("apply", remote.dir / "users")
    tier_command(cluster, keys, "add", "WARM", f"{server.url}/{remote_bucket}")
    s3.create_bucket(Bucket="data")
    s3.put_object(Bucket="data", Key="a", Body=BODY)
    move_all(cluster, "data", "WARM")
    objects = f"arn:aws:s3:::{remote_bucket}/*"
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": objects}
    server.s3.put_bucket_policy(
        Bucket=remote_bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]})
    )
    with pytest.raises(ClientError, match=r"ServiceUnavailable.*AccessDenied"):
        read(s3, "data", "a")
    wait_problem(cluster, "tier-failing")
    assert "cannot read data/a: AccessDenied" in tier_view(cluster, "WARM")["check_error"]
    server.s3.delete_bucket_policy(Bucket=remote_bucket)
    wait_problem(cluster, "tier-failing", False)


def test_a_standby_gets_the_bytes_and_may_have_its_own_tier(remote):
    server = TierServer.of(remote)
    with two_sites() as sites:
        primary, standby = sites.a.s3(), sites.b.s3()
        _, of_primary = add_tier(sites.a, server, name="WARM")
        primary.create_bucket(Bucket="data")
        primary.put_object(Bucket="data", Key="a", Body=BODY)
        primary.put_object(Bucket="data", Key="tmp/a", Body=b"expired")
        move_all(sites.a, "data", "WARM")
        sites.a.adminctl("jobs", "pace", "lifecycle", 0)
        sites.add()
        assert (dict(storage_classes(standby, "data"))["a"], read(standby, "data", "a")) == ("STANDARD", BODY)
        assert not run_lifecycle(sites.b, "data")["progress"]["findings"]

        rules = primary.get_bucket_lifecycle_configuration(Bucket="data")["Rules"]
        rules.append({"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Date": "2020-01-01"}})
        primary.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": rules})
        until(
            "the rule should arrive",
            lambda: len(standby.get_bucket_lifecycle_configuration(Bucket="data")["Rules"]) == 2,
        )
        _, of_standby = add_tier(sites.b, server, name="WARM")
        assert run_lifecycle(sites.b, "data")["verdict"].startswith("deleted no versions")
        wait_caught_up(sites.a)
        assert listed(standby, "data") == ["a", "tmp/a"]
        assert (dict(storage_classes(standby, "data"))["a"], read(standby, "data", "a")) == ("WARM", BODY)
        assert [len(server.bodies(bucket)) for bucket in (of_primary, of_standby)] == [1, 1]
