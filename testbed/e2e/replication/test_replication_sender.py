"""The sender between two Holdfast clusters: what arrives, in how many requests, and over a bad link."""

import os
import threading
import time

import pytest
from harness import TIMEOUT, costly, shared, until
from objects import listed
from support.destination_proxy import lose_first_responses, proxy_to
from support.replicated_objects import MIB, put_all_shapes, put_parts, seen, set_tags, tags_of
from support.replication import Pair, replicate, status, versions, wait_equal, wait_replicated


@pytest.fixture(scope="module")
def proxied(pair):
    with proxy_to(pair.destination.endpoints[0]) as proxy:
        yield bucket_through(pair, proxy), proxy


@pytest.fixture
def link(proxied):
    """A bucket that is replicated through a proxy, and that proxy."""
    yield proxied
    proxied[1].intercept = lambda _: None


def bucket_through(pair, proxy, *arguments):
    """The first repair has ended, so that it sends nothing that a test counts."""
    bucket = pair.new_bucket()
    replicate(*pair, bucket, *arguments, endpoint=proxy.url)
    wait_replicated(pair.source, bucket)
    return bucket


def wait_status(s3, bucket, key, wanted, seconds=TIMEOUT):
    def has_it():
        return s3.head_object(Bucket=bucket, Key=key)["ReplicationStatus"] == wanted

    until(f"{key} should be {wanted}", has_it, seconds)


def part_numbers(proxy, key):
    return sorted(int(it.query["partNumber"]) for it in proxy.requests_for(key) if "partNumber" in it.query)


@pytest.mark.parametrize(
    "options",
    [
        {},
        pytest.param({"ServerSideEncryption": "AES256"}, marks=pytest.mark.long("CI has SSE-KMS")),
        {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "named"},
    ],
    ids=["plain", "s3", "kms"],
)
def test_a_copy_keeps_headers_checksums_parts_and_encryption(pair, link, options):
    bucket, proxy = link
    source, destination = (cluster.s3() for cluster in pair)
    for cluster in pair if "SSEKMSKeyId" in options else ():
        cluster.adminctl("kms", "create", "named")
    keys = put_all_shapes(source, bucket, **options)
    wait_replicated(pair.source, bucket)

    def described(s3, key):
        parts = s3.get_object_attributes(Bucket=bucket, Key=key, ObjectAttributes=["ObjectParts"]).get("ObjectParts")
        return seen(s3, bucket, key), tags_of(s3, Bucket=bucket, Key=key), parts

    for key in keys:
        assert described(destination, key) == described(source, key), key
    assert all("content-md5" in request.headers for request in proxy.requests if request.body)
    assert "Uploads" not in destination.list_multipart_uploads(Bucket=bucket)


def test_a_quota_at_the_destination_stops_no_replica(pair):
    bucket = pair.new_bucket()
    replicate(*pair, bucket)
    pair.destination.adminctl("bucket", "quota", "set", bucket, "1MiB")
    for size in (2 * MIB, 9 * MIB):
        pair.source.s3().put_object(Bucket=bucket, Key=str(size), Body=bytes(size))
    wait_equal(pair.source.s3(), pair.destination.s3(), bucket)


def test_a_small_version_and_new_tags_take_one_request_each(pair, link):
    bucket, proxy = link
    at = {"Bucket": bucket, "Key": "counted"}
    pair.source.s3().put_object(**at, Body=b"body")
    wait_replicated(pair.source, bucket)
    set_tags(pair.source.s3(), at, a="b")
    wait_replicated(pair.source, bucket)
    assert tags_of(pair.destination.s3(), **at) == {"a": "b"}
    assert [(it.method, it.body) for it in proxy.requests_for("counted")] == [("PUT", b"body"), ("PUT", b"")]


def test_a_body_that_is_corrupted_on_the_way_is_never_stored_and_blocks_nothing(pair, link):
    bucket, proxy = link
    source, destination = (cluster.s3() for cluster in pair)
    keys = ["corrupt/part", "corrupt/whole"]

    def corrupt(request):
        if request.key in keys and request.method == "PUT":
            request.body = request.body[::-1]

    proxy.intercept = corrupt
    put_parts(source, bucket, keys[0], {1: 100})
    source.put_object(Bucket=bucket, Key=keys[1], Body=b"body")
    for key in keys:
        wait_status(source, bucket, key, "FAILED")
    source.put_object(Bucket=bucket, Key="corrupt/not", Body=b"body")
    wait_status(source, bucket, "corrupt/not", "COMPLETED")
    assert listed(destination, bucket, Prefix="corrupt/") == ["corrupt/not"]
    failing = status(pair.source, bucket)["failing_keys"]
    assert sorted(it["key"] for it in failing if "BadDigest" in it["error"]) == keys
    proxy.intercept = lambda _: None
    wait_replicated(pair.source, bucket)
    assert all(seen(destination, bucket, key) == seen(source, bucket, key) for key in keys)
    assert not status(pair.source, bucket)["failing_keys"]
    assert "Uploads" not in destination.list_multipart_uploads(Bucket=bucket)


def test_retries_add_no_version_or_marker(pair, link):
    bucket, proxy = link
    source = pair.source.s3()
    lose_first_responses(proxy)
    source.put_object(Bucket=bucket, Key="retried", Body=b"body")
    source.delete_object(Bucket=bucket, Key="retried")
    wait_replicated(pair.source, bucket)
    assert len(proxy.requests_for("retried")) >= 4
    assert versions(pair.destination.s3(), bucket) == versions(source, bucket)


@costly
def test_changes_during_a_transfer_arrive_and_leave_no_upload(pair, link):
    bucket, proxy = link
    source, destination = (cluster.s3() for cluster in pair)
    released = threading.Event()
    proxy.intercept = lambda request: "partNumber" in request.query and released.wait(TIMEOUT)
    keys = ["deleted", "tagged"]
    ids = [source.put_object(Bucket=bucket, Key=key, Body=bytes(9 * MIB))["VersionId"] for key in keys]
    until("both should be in transit", lambda: all(part_numbers(proxy, key) for key in keys))
    source.delete_object(Bucket=bucket, Key="deleted", VersionId=ids[0])
    set_tags(source, {"Bucket": bucket, "Key": "tagged"}, a="b")
    source.put_object(Bucket=bucket, Key="overtaking", Body=b"body")
    wait_status(source, bucket, "overtaking", "COMPLETED")
    released.set()
    wait_replicated(pair.source, bucket)
    assert versions(destination, bucket) == versions(source, bucket)
    assert tags_of(destination, Bucket=bucket, Key="tagged") == {"a": "b"}
    assert part_numbers(proxy, "tagged") == [1]
    assert "Uploads" not in destination.list_multipart_uploads(Bucket=bucket)


def test_a_transfer_resumes_after_the_source_is_killed(pair, link):
    bucket, proxy = link

    def refuse_last_part(request):
        if request.query.get("partNumber") == "3":
            request.refusal = (400, "QuotaExceeded")

    proxy.intercept = refuse_last_part
    # A client's upload to the same key must be neither used nor aborted.
    foreign = {"Bucket": bucket, "Key": "resumed"}
    foreign["UploadId"] = pair.destination.s3().create_multipart_upload(**foreign)["UploadId"]
    put_parts(pair.source.s3(), bucket, "resumed", {1: 5 * MIB, 2: 5 * MIB, 3: 1})
    wait_status(pair.source.s3(), bucket, "resumed", "FAILED")
    pair.source.fault("kill-node", 1)
    proxy.intercept = lambda _: None
    pair.source.start(1)
    wait_replicated(pair.source, bucket)
    assert part_numbers(proxy, "resumed")[:3] == [1, 2, 3]
    assert seen(pair.destination.s3(), bucket, "resumed") == seen(pair.source.s3(), bucket, "resumed")
    assert "Parts" not in pair.destination.s3().list_parts(**foreign)
    pair.destination.s3().abort_multipart_upload(**foreign)


def test_a_hung_destination_fails_no_request_and_has_a_bounded_load(pair, link):
    bucket, proxy = link
    source = pair.source.s3()
    released = threading.Event()
    held = []
    proxy.intercept = lambda request: (held.append(len(request.body)), released.wait(TIMEOUT))
    for number in range(10):
        source.put_object(Bucket=bucket, Key=f"hung/{number}", Body=bytes(4 * MIB))
    until("the sender should fill its window", lambda: sum(held) >= 32 * MIB)
    other = pair.replicated_bucket()
    source.put_object(Bucket=other, Key="elsewhere", Body=b"body")
    wait_status(source, other, "elsewhere", "COMPLETED")
    assert sum(held) == 32 * MIB
    released.set()
    wait_equal(source, pair.destination.s3(), bucket)


def test_another_endpoint_takes_over_and_the_bandwidth_limit_covers_all_sizes(pair):
    source = pair.source.s3()
    with proxy_to(pair.destination.endpoints[0]) as first:
        bucket = bucket_through(pair, first, pair.destination.endpoints[0], "--bandwidth", "1MiB")
        first.intercept = lambda request: setattr(request, "refusal", (503, "ServiceUnavailable"))
        began = time.monotonic()
        for number, size in enumerate([1, 1, MIB // 2, MIB // 2, 2 * MIB + 1]):
            source.put_object(Bucket=bucket, Key=str(number), Body=bytes(size))
        wait_equal(source, pair.destination.s3(), bucket)
        assert time.monotonic() - began > 2.8
        assert any(request.refusal for request in first.requests)


def test_a_destination_that_refuses_a_body_early_has_its_cause_shown(pair):
    """No proxy reads the body here, so the refusal comes while it is being sent."""
    bucket = pair.replicated_bucket()
    source = pair.source.s3()
    pair.source.adminctl("kms", "create", "only-here")
    encryption = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "only-here"}
    source.put_object(Bucket=bucket, Key="k", Body=bytes(8 * MIB), **encryption)
    [failing] = until("the key should fail", lambda: status(pair.source, bucket)["failing_keys"])
    assert "only-here" in failing["error"]


@pytest.mark.long("CI resumes a short transfer on one node")
@pytest.mark.timeout(1800)
def test_a_ten_minute_transfer_survives_restarts_and_is_sent_about_once(pair):
    size = 150 * MIB
    with shared(3, 1) as cluster, proxy_to(pair.destination.endpoints[0]) as proxy:
        bucket = bucket_through(Pair(cluster, pair.destination), proxy, "--bandwidth", "768KiB")
        cluster.s3().put_object(Bucket=bucket, Key="slow", Body=os.urandom(size))
        for node in (1, 2, 3):
            until("the transfer should go on", lambda node=node: 4 * node in part_numbers(proxy, "slow"), 600)
            cluster.s3(node).put_object(Bucket=bucket, Key="small", Body=b"body")
            wait_status(cluster.s3(), bucket, "small", "COMPLETED")
            assert listed(pair.destination.s3(), bucket) == ["small"]
            cluster.fault("kill-node", node)
            cluster.start(node)
        wait_status(cluster.s3(), bucket, "slow", "COMPLETED", 600)
        assert sum(len(request.body) for request in proxy.requests_for("slow")) < 1.2 * size
        assert seen(pair.destination.s3(), bucket, "slow") == seen(cluster.s3(), bucket, "slow")
