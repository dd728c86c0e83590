"""Destinations keep what their source has lost or never had, and a failing write has a way out."""

import contextlib
import re
import shlex

import pytest
from harness import costly, shared, until
from minio_server import ACCESS_KEY, KMS_KEY, MINIO, SECRET_KEY, running_minio
from objects import listed
from support.destination_proxy import proxy_to
from support.replicated_objects import HEADERS, MIB, put_all_shapes, put_parts, seen, tags_of
from support.replication import (
    EXTRA,
    Pair,
    add_destination,
    create_versioned,
    history,
    mirror,
    purge,
    put,
    read,
    refuse,
    replicate,
    root_keys,
    status,
    verify,
    wait_replicated,
)
from support.sites import two_sites, wait_caught_up
from support.snapshots import restore_snapshot, take_snapshot


def start_mirror(pair, bucket, *arguments):
    mirror(pair, bucket, f"{pair.destination.endpoints[0]}/{bucket}", *arguments)
    wait_replicated(pair.source, bucket)


def errors(source, bucket):
    return {it["key"]: it["error"] for it in status(source, bucket)["failing_keys"]}


def described(s3, bucket, keys):
    fields = [*HEADERS, "ServerSideEncryption"]
    return {key: (seen(s3, bucket, key, *fields), tags_of(s3, Bucket=bucket, Key=key)) for key in keys}


def test_a_mirrors_later_or_extra_object_passes_only_as_it_was_sent(pair):
    bucket = pair.new_bucket()
    source, copy = (cluster.s3() for cluster in pair)
    put(source, bucket, "overwritten", b"mine")
    at = {key: put(source, bucket, key) for key in ("reverted", "reverted", "altered", "other")}
    start_mirror(pair, bucket)
    source.delete_object(**at["reverted"])
    source.delete_object(**at["altered"])
    for key in ("overwritten", "planted"):
        copy.copy_object(Bucket=bucket, Key=key, CopySource=f"{bucket}/other")
    put(copy, bucket, "altered", b"BODY", Metadata=copy.head_object(Bucket=bucket, Key="altered")["Metadata"])
    assert set(verify(pair.source, bucket)["found"]) == {"overwritten", "planted", "altered"}
    assert verify(pair.source, bucket, "--repair")["found"] == {"planted": EXTRA, "altered": EXTRA}
    assert read(pair.destination, bucket, "overwritten") == b"mine"


@pytest.mark.long("CI has two buckets of one cluster")
def test_a_bucket_of_the_same_name_in_another_cluster_must_take_the_mirror_over(pair):
    bucket = pair.new_bucket()
    for key in ("written", "deleted"):
        put(pair.source.s3(), bucket, key)
    start_mirror(pair, bucket)
    with shared(1, 1) as other:
        s3 = other.s3()
        s3.create_bucket(Bucket=bucket)
        start_mirror(Pair(other, pair.destination), bucket, "--delete")
        s3.delete_object(Bucket=bucket, Key="deleted")
        wait_replicated(other, bucket)
        assert listed(pair.destination.s3(), bucket) == ["deleted", "written"]
        s3.put_object(Bucket=bucket, Key="written", Body=b"other")
        assert "--take-over" in until("the key should fail", lambda: errors(other, bucket))["written"]
        assert read(pair.destination, bucket, "written") == b"body"
        start_mirror(Pair(other, pair.destination), bucket, "--take-over")
        assert read(pair.destination, bucket, "written") == b"other"


@pytest.mark.long("needs three clusters and two switches")
def test_a_standby_continues_a_mirror_and_its_unsent_deletes_need_a_decision(pair):
    pair.destination.s3().create_bucket(Bucket="data")
    with two_sites() as sites:
        sites.a.s3().create_bucket(Bucket="data")
        for key in ("written", "deleted"):
            sites.a.s3().put_object(Bucket="data", Key=key)
        start_mirror(Pair(sites.a, pair.destination), "data", "--delete")
        sites.add()
        sites.a.adminctl("site", "switch")
        sites.b.s3().put_object(Bucket="data", Key="written", Body=b"new")
        sites.b.s3().delete_object(Bucket="data", Key="deleted")
        start_mirror(Pair(sites.b, pair.destination), "data")
        assert read(pair.destination, "data", "written") == b"new"
        wait_caught_up(sites.b)
        sites.b.adminctl("site", "switch")
        until("a decision should be needed", lambda: "--unmatched" in status(sites.a, "data")["unknown_reason"])
        assert not verify(sites.a, "data", "--repair", "--unmatched", "remove")["found"]
        assert listed(pair.destination.s3(), "data") == ["written"]


@costly
def test_a_restored_source_does_not_revert_its_mirror_and_fetches_from_it(pair):
    """INV-REPAIR-2."""
    with shared(1, 1) as source:
        own = Pair(source, pair.destination)
        for cluster in own:
            cluster.s3().create_bucket(Bucket="restored")
        start_mirror(own, "restored", "--delete")
        source.s3().put_object(Bucket="restored", Key="changed", Body=b"old")
        take_snapshot(source)
        for key in ("changed", "added"):
            source.s3().put_object(Bucket="restored", Key=key, Body=b"new")
        wait_replicated(source, "restored")
        restore_snapshot(source)
        assert set(verify(source, "restored", "--repair")["found"]) == {"changed", "added"}
        assert "--unmatched" in status(source, "restored")["unknown_reason"]
        assert not verify(source, "restored", "--repair", "--unmatched", "restore")["found"]
        assert {read(cluster, "restored", key) for cluster in own for key in ("changed", "added")} == {b"new"}


@pytest.mark.long("CI fetches small objects from a mirror")
def test_a_mirror_without_deletes_gives_intact_objects_back_only_with_restore_all(pair):
    bucket = pair.new_bucket()
    s3 = pair.source.s3()

    def corrupt(request):
        if request.key == "corrupt" and "range" in request.headers:
            request.rewrite = lambda _, body: body.upper()

    with proxy_to(pair.destination.endpoints[0]) as proxy:
        proxy.intercept = corrupt
        mirror(pair, bucket, f"{proxy.url}/{bucket}")
        keys = put_all_shapes(s3, bucket, ServerSideEncryption="aws:kms")
        for key in ("hidden", "corrupt"):
            put(s3, bucket, key)
        before = described(s3, bucket, keys)
        wait_replicated(pair.source, bucket)
        s3.delete_object(Bucket=bucket, Key="hidden")
        for key in (*keys, "corrupt"):
            purge(pair.source, bucket, key)
        verify(pair.source, bucket, "--repair", "--unmatched", "restore")
        assert listed(s3, bucket) == []
        done = pair.source.adminctl("replicate", "verify", bucket, "--repair", "--unmatched=restore-all", check=False)
    assert done.returncode == 1 and "do not match their ETag" in done.stdout, done.stdout
    assert described(s3, bucket, listed(s3, bucket)) == before


@pytest.mark.long("CI checks the hashes in a unit test")
@pytest.mark.parametrize("server", ["mirror", "encrypted mirror", "minio"])
def test_a_fetched_multipart_body_is_verified_or_reported(pair, server):
    if server == "minio" and not MINIO:
        pytest.skip("MinIO is not installed")
    bucket = pair.new_bucket()
    s3 = pair.source.s3()

    def disturb(request):
        if request.key.startswith("corrupt") and "range" in request.headers:
            request.rewrite = lambda _, body: body[:-1] + bytes([body[-1] ^ 1])
        if request.key == "no-parts" and request.method == "HEAD" and "partNumber" in request.query:
            request.refusal = (400, "InvalidArgument")

    with contextlib.ExitStack() as stack:
        if server == "minio":
            minio = stack.enter_context(running_minio(pair.source.dir / "minio"))
            create_versioned(minio.s3, bucket)
            proxy = stack.enter_context(proxy_to(minio.url))
            add_destination(pair.source, bucket, f"{proxy.url}/{bucket}", (ACCESS_KEY, SECRET_KEY), "--no-deletes")
        else:
            if server == "encrypted mirror":
                rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
                pair.destination.s3().put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=rules)
            proxy = stack.enter_context(proxy_to(pair.destination.endpoints[0]))
            mirror(pair, bucket, f"{proxy.url}/{bucket}")
        put_parts(s3, bucket, "intact", {1: 5 * MIB, 2: 4 * MIB})
        put_parts(s3, bucket, "corrupt-parts", {1: 5 * MIB, 2: 1})
        put_parts(s3, bucket, "no-parts", {1: 10})
        put(s3, bucket, "corrupt-whole", bytes(8 * MIB + 1))
        before = described(s3, bucket, ["intact", "no-parts"])
        wait_replicated(pair.source, bucket)
        for key in listed(s3, bucket):
            purge(pair.source, bucket, key)
        proxy.intercept = disturb
        done = pair.source.adminctl("replicate", "verify", bucket, "--repair", "--unmatched=restore-all", check=False)
        pair.source.adminctl("replicate", "remove", bucket, "--yes")
    assert done.returncode == 1 and done.stdout.count("do not match their ETag") == 2, done.stdout
    assert re.findall(r"/(\S+) .*without a hash check", done.stdout) == ["no-parts"], done.stdout
    assert "1 fetched bodies could not be verified" in done.stdout
    assert described(s3, bucket, listed(s3, bucket)) == before


@pytest.mark.long("CI fetches from a mirror and a standby")
@pytest.mark.skipif(not MINIO, reason="MinIO is not installed")
def test_a_restored_source_fetches_its_versions_from_minio():
    with shared(1, 1, env={"HOLDFAST_KMS_KEY": KMS_KEY}) as source, running_minio(source.dir / "minio") as minio:
        s3 = source.s3()
        for side in (s3, minio.s3):
            create_versioned(side, "data", ObjectLockEnabledForBucket=True)
        add_destination(source, "data", f"{minio.url}/data", (ACCESS_KEY, SECRET_KEY))
        take_snapshot(source)
        keys = [*put_all_shapes(s3, "data"), "secret"]
        put(s3, "data", "secret", ServerSideEncryption="aws:kms")
        held = put(s3, "data", "held", ObjectLockLegalHoldStatus="ON", ChecksumAlgorithm="CRC32")
        s3.delete_object(Bucket="data", Key="held")
        before = history(s3, "data"), described(s3, "data", keys)
        wait_replicated(source, "data")
        restore_snapshot(source)
        assert not verify(source, "data", "--repair", "--unmatched", "restore")["found"]
        assert (history(s3, "data"), described(s3, "data", keys)) == before
        assert s3.get_object_legal_hold(**held)["LegalHold"]["Status"] == "ON"


@pytest.mark.parametrize("way", ["unblock", pytest.param("delete", marks=pytest.mark.long)])
def test_status_names_the_write_that_holds_back_deletes_and_both_ways_out_work(pair, way):
    """INV-FEED-5."""
    bucket = pair.new_bucket()
    source, copy = (cluster.s3() for cluster in pair)
    with proxy_to(pair.destination.endpoints[0]) as proxy:
        mirror(pair, bucket, f"{proxy.url}/{bucket}", "--delete")
        put(source, bucket, "old")
        wait_replicated(pair.source, bucket)
        refuse(proxy, "it's bad")
        bad = put(source, bucket, "it's bad")
        source.delete_object(Bucket=bucket, Key="old")
        advice = until("the write should be named", lambda: status(pair.source, bucket)["blocking_write"])
        assert bad["VersionId"] in advice and listed(copy, bucket) == ["old"]
        if way == "unblock":
            pair.source.adminctl(*shlex.split(re.search("`adminctl (.*)`", advice)[1]))
        else:
            source.delete_object(**bad)
        until("the delete should arrive", lambda: not listed(copy, bucket))
        refuse(proxy)
        until("the backlog should be sent", lambda: not status(pair.source, bucket)["waiting"])
        assert listed(copy, bucket) == listed(source, bucket)


@pytest.mark.long("waits for several passes over the backlog")
def test_a_destination_keeps_its_own_null_versions(pair):
    source, replica = (cluster.s3() for cluster in pair)
    for s3 in (source, replica):
        s3.create_bucket(Bucket="nulls")
    replica.put_object(Bucket="nulls", Key="older", Body=b"theirs")
    for key in ("older", "newer", "free"):
        source.put_object(Bucket="nulls", Key=key, Body=b"ours")
    replica.put_object(Bucket="nulls", Key="newer", Body=b"theirs")
    for s3 in (source, replica):
        s3.put_bucket_versioning(Bucket="nulls", VersioningConfiguration={"Status": "Enabled"})
    replicate(*pair, "nulls")
    until("the first copy should be sent", lambda: "free" in listed(replica, "nulls"))
    until("both keys should fail", lambda: set(errors(pair.source, "nulls")) == {"older", "newer"})
    for key in ("older", "newer", "free"):
        source.delete_object(Bucket="nulls", Key=key, VersionId="null")
    wait_replicated(pair.source, "nulls")
    assert [read(pair.destination, "nulls", key) for key in listed(replica, "nulls")] == [b"theirs"] * 2


def test_another_buckets_archived_replica_survives_a_new_prefix_and_a_repair(pair):
    bucket = pair.replicated_bucket()
    other = pair.new_bucket()
    url = f"{pair.destination.endpoints[0]}/{bucket}"
    for arguments in (["--prefix=a/", "--no-deletes"], ["--prefix=b/"]):
        add_destination(pair.source, other, url, root_keys(pair.destination), *arguments)
    archived = put(pair.source.s3(), other, "b/k")
    wait_replicated(pair.source, other)
    pair.source.s3().delete_object(**archived)
    wait_replicated(pair.source, other)
    done = pair.source.adminctl("replicate", "verify", bucket, "--repair", "--unmatched", "remove", check=False)
    assert f"{other} replicates there too" in done.stdout
    assert listed(pair.destination.s3(), bucket) == ["b/k"]


def test_an_unreadable_replica_ends_the_recovery_point(pair):
    """INV-REPAIR-1."""
    bucket = pair.new_bucket()
    with proxy_to(pair.destination.endpoints[0]) as proxy:
        replicate(*pair, bucket, endpoint=proxy.url)
        put(pair.source.s3(), bucket, "k")
        wait_replicated(pair.source, bucket)
        proxy.intercept = lambda it: (it.method, it.key) == ("GET", "k") and setattr(it, "refusal", (409, "Corrupt"))
        assert "unreadable" in verify(pair.source, bucket, "--content")["found"]["k"]
        assert status(pair.source, bucket)["recovery_point_micros"] is None
        done = pair.source.adminctl("replicate", "verify", bucket, "--repair", check=False)
        assert "k: the copy is still bad" in done.stdout
        assert done.returncode == 1
        assert "corrupt" in status(pair.source, bucket)["unknown_reason"]
        proxy.intercept = lambda _: None
        pair.source.adminctl("replicate", "verify", bucket, "--repair")
        wait_replicated(pair.source, bucket)
