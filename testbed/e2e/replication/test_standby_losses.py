"""Sites that were restored, replaced or damaged: no last copy is destroyed, and the status stays true."""

import os
import shutil
import time

import boto3
import pytest
from botocore.exceptions import ClientError
from harness import client, is_ready, run, shared, until
from rotting import flip, places
from support.destination_proxy import proxy_to
from support.replication import add_destination, root_keys, versions, with_keys
from support.s3_calls import allow_public_acls, read
from support.sites import (
    add_user,
    bucket_names,
    can_sign_in,
    keys_in,
    port_of,
    refusal,
    status,
    two_sites,
    wait_caught_up,
    wait_for,
)
from support.snapshots import restore_snapshot, take_snapshot


@pytest.fixture
def sites():
    with two_sites() as sites:
        sites.a.s3().create_bucket(Bucket="data", ACL="public-read")
        allow_public_acls(sites.a.s3(), "data")
        put(sites.a, "key", b"first")
        yield sites


def put(cluster, key, body=b"", bucket="data"):
    cluster.s3().put_object(Bucket=bucket, Key=key, Body=body)


def is_primary(cluster):
    return is_ready(port_of(cluster), "/_health/primary")


def assert_demoted(cluster, user):
    """INV-SITE-7 and INV-SITE-8."""
    assert not is_primary(cluster)
    with pytest.raises(ClientError, match="read-only"):
        put(cluster, "refused")
    with pytest.raises(ClientError, match="AccessDenied"):
        read(client(cluster.endpoints[0], *user), "data", "key")
    assert not is_ready(port_of(cluster), "/data")
    sts = boto3.Session(*user, region_name="us-east-1").client("sts", endpoint_url=cluster.endpoints[0])
    with pytest.raises(ClientError, match="serves only root"):
        sts.assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="late")


@pytest.mark.parametrize("kept", ["standby", pytest.param("primary", marks=pytest.mark.long)])
def test_a_restored_primary_that_took_writes_is_refused_and_both_histories_survive(sites, kept):
    """INV-SITE-6."""
    a, b = sites.a, sites.b
    revoked = add_user(a, "revoked")
    sites.add()
    take_snapshot(a)
    a.s3().create_bucket(Bucket="newer")
    put(a, "only", b"last copy", "newer")
    put(a, "key", b"second")
    a.adminctl("user", "remove", "revoked")
    wait_caught_up(b)
    with sites.partition(b"/site/link"):
        restored_micros = time.time() * 1e6
        restore_snapshot(a)
        put(a, "key", b"after the restore")
        wait_for(a, "the primary should work alone", lambda it: "cannot reach" in it["problem"])
    for site in (a, b):
        wait_for(site, "the loss should be reported", lambda it: "went back in time" in it["problem"])
    assert_demoted(a, revoked)
    assert "not verified" in a.adminctl("replicate", "verify", check=False).stdout
    assert status(a)["recovery_point_micros"] is None
    assert status(b)["recovery_point_micros"] < restored_micros
    assert (read(b.s3(), "data", "key"), read(b.s3(), "newer", "only")) == (b"second", b"last copy")
    assert not can_sign_in(b, revoked)
    assert "promote --force" in refusal(a.adminctl("site", "rejoin", "--yes", check=False))

    winner, loser = (b, a) if kept == "standby" else (a, b)
    winner.adminctl("site", "promote", "--force")
    rescue = loser.ask("site", "rejoin", "--yes")["rescue_bucket"]
    wait_caught_up(loser)
    saved = {key: read(loser.s3(), rescue, key) for key in keys_in(loser, rescue)}
    if kept == "standby":
        assert saved == {"data/null/key": b"after the restore"}
        assert read(a.s3(), "newer", "only") == b"last copy"
    else:
        assert saved == {"data/null/key": b"second", "newer/null/only": b"last copy"}
    assert versions(a.s3(), "data") == versions(b.s3(), "data")
    assert can_sign_in(loser, revoked) == (kept == "primary")
    assert is_ready(port_of(loser), "/data")
    for site in (a, b):
        wait_for(site, "the problem should end", lambda it: not it["problem"])


@pytest.mark.long
def test_a_primary_that_is_restored_from_before_the_pairing_is_refused(sites):
    a, b = sites.a, sites.b
    take_snapshot(a)
    put(a, "newer")
    sites.add()
    restore_snapshot(a)
    with_keys(a, root_keys(b), "site", "add", b.endpoints[0], check=False)
    wait_for(b, "the loss should be reported", lambda it: "went back in time" in it["problem"])
    assert keys_in(b, "data") == {"key", "newer"}


@pytest.mark.long("CI abandons a pool of a standby")
def test_a_restored_standby_is_complete_before_its_recovery_point_advances(sites):
    a, b = sites.a, sites.b
    a.s3().create_bucket(Bucket="deleted")
    sites.add()
    # The worst case: the snapshot has a position that the primary has not seen yet, and the standby fails
    # after a single round of the primary.
    sites.relays[1].blocked = b"/site/link"
    wait_for(a, "the primary's messages should fail", lambda it: "cannot reach" in it["problem"])
    time.sleep(1.5)
    sites.relays[0].blocked = b"/site/link"
    take_snapshot(b)
    put(a, "newer")
    a.s3().delete_object(Bucket="data", Key="key")
    until("the objects should arrive", lambda: keys_in(b, "data") == {"newer"})
    a.s3().delete_bucket(Bucket="deleted")
    written_micros = time.time() * 1e6
    sites.relays[1].blocked = None
    until("the recovery point should pass", lambda: (status(b)["recovery_point_micros"] or 0) > written_micros)
    restore_snapshot(b)
    sites.relays[0].blocked = None
    wait_caught_up(b)
    assert (bucket_names(b), keys_in(b, "data")) == ({"data"}, {"newer"})


@pytest.mark.parametrize("is_removed", [True, pytest.param(False, marks=pytest.mark.long)])
def test_a_replaced_primary_serves_no_client_when_it_starts(sites, is_removed):
    a, b = sites.a, sites.b
    user = add_user(a, "ann")
    sites.add()
    a.fault("kill-node", 1)
    b.adminctl("site", "promote", "--force")
    if is_removed:
        b.adminctl("site", "remove", "--yes")
    sites.relays[0].blocked = b""
    a.start(1)
    assert_demoted(a, user)
    assert is_primary(b)
    a.adminctl("site", "remove", "--yes")
    assert not is_primary(a)
    assert read(client(a.endpoints[0], *user), "data", "key") == b"first"


def test_a_switch_sends_what_the_standby_lacks_and_names_the_mirror_that_stops(sites):
    """INV-SITE-3."""

    def swallow(request):
        if request.method == "PUT":
            request.refusal = (412, "PreconditionFailed")

    a, b = sites.a, sites.b
    with shared(1, 1) as cloud, proxy_to(b.endpoints[0]) as proxy:
        cloud.s3().create_bucket(Bucket="backup")
        url = f"{cloud.endpoints[0]}/backup"
        add_destination(a, "data", url, root_keys(cloud), command="mirror")
        with_keys(a, root_keys(b), "site", "add", proxy.url)
        wait_caught_up(a)
        proxy.intercept = swallow
        put(a, "swallowed")
        wait_caught_up(a)
        proxy.intercept = lambda _: None
        assert keys_in(b, "data") == {"key"}
        assert url not in a.adminctl("site", "status").stdout
        switched = a.adminctl("site", "switch")
        assert keys_in(b, "data") == {"key", "swallowed"}
        mirror = f"mirror of bucket data to {url}"
        assert f"{mirror} stops" in switched.stderr
        for site in (a, b):
            assert mirror in site.adminctl("status", check=False).stdout


@pytest.mark.long
def test_a_bucket_is_deleted_only_after_the_objects_that_were_moved_out_have_arrived(sites):
    a, b = sites.a, sites.b
    s3 = a.s3()
    s3.create_bucket(Bucket="target")
    sites.add()
    with sites.partition(b"/target/key"):
        s3.copy_object(Bucket="target", Key="key", CopySource="data/key")
        s3.delete_object(Bucket="data", Key="key")
        s3.delete_bucket(Bucket="data")
        s3.create_bucket(Bucket="later")
        until("later changes should arrive", lambda: "later" in bucket_names(b))
        assert "data" in bucket_names(b)
    wait_caught_up(b)
    assert (bucket_names(b), keys_in(b, "target")) == ({"later", "target"}, {"key"})


@pytest.mark.long
def test_a_rejoin_keeps_equal_objects_and_lists_unreadable_ones(sites):
    a, b = sites.a, sites.b
    s3 = a.s3()
    put(a, "overwritten", b"old")
    sites.add()
    corrupt = {key: os.urandom(300_000) for key in ("overwritten", "new")}
    with sites.partition():
        b.adminctl("site", "promote", "--force")
        for key, body in corrupt.items():
            put(a, key, body)
        s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
        s3.put_object_lock_configuration(Bucket="data", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
        unsent = s3.put_object(Bucket="data", Key="key", Body=b"unsent")["VersionId"]
        a.fault("kill-node", 1)
        for body in corrupt.values():
            flip(*next(places(a.drive(1, 1), body[1000:1032])))
        a.start(1)
    report = a.ask("site", "rejoin", "--yes")
    assert keys_in(a, report["rescue_bucket"]) == {f"data/{unsent}/key"}
    for key in corrupt:
        assert f"data/{key} is unreadable" in "\n".join(report["notes"])
    assert "Status" not in s3.get_bucket_versioning(Bucket="data")
    assert read(s3, "data", "key") == b"first"
    put(b, "key", b"second")
    wait_caught_up(b)
    assert [read(s3, "data", key) for key in ("key", "overwritten")] == [b"second", b"old"]


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("faketime"), reason="needs faketime")
def test_a_standby_refuses_a_recovery_point_in_its_future(tmp_path):
    library = run("faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD").stdout.strip()
    offset = tmp_path / "offset"
    offset.write_text("+0")
    faked = {"FAKETIME_TIMESTAMP_FILE": str(offset), "FAKETIME_CACHE_DURATION": "1", "DONT_FAKE_MONOTONIC": "1"}
    with shared(1, 1, env=faked | {"LD_PRELOAD": library}) as a, shared(1, 1) as b:
        with_keys(a, root_keys(b), "site", "add", b.endpoints[0])
        wait_caught_up(b)
        offset.write_text("+5m")
        wait_for(a, "the clock should be reported", lambda it: "synchronize the clocks" in it["problem"])
        assert all(status(site)["recovery_point_micros"] < time.time() * 1e6 for site in (a, b))


def test_a_standby_that_is_paired_again_saves_what_only_it_has(sites):
    """INV-SITE-4. To the standby, changes that were never sent look like a loss that nobody noticed."""
    a, b = sites.a, sites.b
    s3 = a.s3()
    for bucket in ("gone", "rescue-term-2"):
        s3.create_bucket(Bucket=bucket)
    put(a, "equal")
    for bucket in ("data", "gone"):
        put(a, "only", b"last copy", bucket)
    sites.add()
    a.adminctl("site", "remove", "--yes")
    put(a, "key", b"second")
    for bucket in ("data", "gone"):
        s3.delete_object(Bucket=bucket, Key="only")
    s3.delete_bucket(Bucket="gone")
    sites.add()
    rescue = status(b)["rescue_bucket"]
    assert bucket_names(b) == {"data", "rescue-term-2", rescue}
    saved = {key: read(b.s3(), rescue, key) for key in keys_in(b, rescue)}
    assert saved == {"data/null/key": b"first", "data/null/only": b"last copy", "gone/null/only": b"last copy"}
    assert versions(b.s3(), "data") == versions(s3, "data")
    assert "rescue bucket" in a.adminctl("site", "status").stdout


@pytest.mark.long
def test_a_restored_primary_is_still_refused_when_it_is_paired_again(sites):
    a, b = sites.a, sites.b
    sites.add()
    take_snapshot(a)
    put(a, "newer", b"last copy")
    wait_caught_up(b)
    with sites.partition():
        restore_snapshot(a)
        a.adminctl("site", "remove", "--yes")
    with_keys(a, root_keys(b), "site", "add", b.endpoints[0], check=False)
    wait_for(b, "the loss should be reported", lambda it: "went back in time" in it["problem"])
    b.adminctl("site", "promote", "--force")
    a.adminctl("site", "rejoin", "--yes")
    wait_caught_up(b)
    assert read(a.s3(), "data", "newer") == b"last copy"


def test_a_removed_standby_passes_the_primary_check_only_after_a_promotion(sites):
    """INV-SITE-9."""
    a, b = sites.a, sites.b
    sites.add()
    removed = b.adminctl("site", "remove", "--yes")
    put(b, "independent")
    assert "site promote --force" in removed.stdout
    assert "both would get clients" in refusal(b.adminctl("site", "promote", "--force", check=False))
    assert (is_primary(a), is_primary(b)) == (True, False)
    with sites.partition():
        assert "may pass it too" in b.adminctl("site", "promote", "--force").stdout
    assert is_primary(b)
    until("the former primary should step down", lambda: not is_primary(a))


@pytest.mark.long("it needs a third cluster")
def test_a_removed_standby_that_gets_its_own_standby_names_the_former_primary(sites):
    """INV-SITE-9."""
    sites.add()
    sites.b.adminctl("site", "remove", "--yes")
    with shared(1, 1) as third:
        added = with_keys(sites.b, root_keys(third), "site", "add", third.endpoints[0])
    assert "still passes /_health/primary" in added.stdout


def test_a_standby_is_not_promoted_beside_a_removed_primary(sites):
    """INV-SITE-9."""
    a, b = sites.a, sites.b
    sites.add()
    assert "may pass it too" in a.adminctl("site", "remove", "--yes").stdout
    assert "both would get clients" in refusal(b.adminctl("site", "promote", "--force", check=False))
    assert (is_primary(a), is_primary(b)) == (True, False)
    with sites.partition():
        assert "has not confirmed the promotion" in b.adminctl("site", "promote", "--force").stdout
    wait_for(b, "both primaries should be reported", lambda it: "both sites accept writes" in it["problem"])


@pytest.mark.long
@pytest.mark.parametrize("is_cut_off", [False, True])
def test_a_primary_that_is_removed_right_after_a_promotion_fails_the_primary_check(sites, is_cut_off):
    """INV-SITE-9."""
    a, b = sites.a, sites.b
    sites.add()
    with sites.partition(b"" if is_cut_off else None):
        notes = b.ask("site", "promote", "--force")["notes"]
    assert bool(notes) == is_cut_off
    a.adminctl("site", "remove", "--yes")
    until("the former primary should step down", lambda: not is_primary(a))
    assert is_primary(b)
