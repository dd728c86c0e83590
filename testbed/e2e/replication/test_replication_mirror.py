"""Mirrors: to Garage and SeaweedFS, and through a faulty link to a plain bucket."""

import threading

import pytest
from harness import TIMEOUT, client, costly, shared, until
from minio_server import ACCESS_KEY, SECRET_KEY
from objects import listed
from support.destination_proxy import lose_first_responses, proxy_to
from support.garage_server import GARAGE, GARAGE_KEYS, running_garage
from support.replicated_objects import put_all_shapes, seen, set_tags, tags_of
from support.replication import add_destination, create_versioned, root_keys, status, versions, wait_replicated
from support.seaweedfs_server import WEED, running_seaweedfs


@pytest.fixture
def proxy(pair):
    with proxy_to(pair.destination.endpoints[0]) as server:
        yield server


def mirror(source, bucket, url, keys, *arguments):
    add_destination(source, bucket, f"{url}/{bucket}", keys, *arguments, command="mirror")
    wait_replicated(source, bucket)


def check_mirror_to(source, bucket, url, keys, folds_spaces=False, without_metadata=()):
    s3 = source.s3()
    remote = client(url, *keys)
    s3.create_bucket(Bucket=bucket)
    for key in ("existing", "medium", "deleted"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"old", ContentType="text/plain")
    mirror(source, bucket, url, keys, "--delete", "--allow-unencrypted")
    names = ["existing", *put_all_shapes(s3, bucket, ServerSideEncryption="aws:kms")]
    s3.delete_object(Bucket=bucket, Key="deleted")
    wait_replicated(source, bucket)
    assert sorted(listed(remote, bucket)) == sorted(names)
    for key in set(names) - set(without_metadata):
        copy, original = (seen(it, bucket, key, "ContentType", "CacheControl", "Metadata") for it in (remote, s3))
        del copy["Metadata"]["holdfast-source"]
        if folds_spaces:
            original["Metadata"] = {name: " ".join(value.split()) for name, value in original["Metadata"].items()}
        assert copy == original, key
    source.adminctl("replicate", "verify", bucket, "--content")


@pytest.mark.skipif(not GARAGE, reason="Garage is not installed")
def test_a_mirror_to_garage_verifies(pair, folder):
    with running_garage(folder, "garage") as url:
        check_mirror_to(pair.source, "garage", url, GARAGE_KEYS, folds_spaces=True)


def test_an_encrypted_object_stays_encrypted_at_a_mirror(pair):
    source, destination = (cluster.s3() for cluster in pair)
    rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}]}
    for mode in ("AES256", "aws:kms"):
        bucket = pair.new_bucket()
        if mode == "aws:kms":
            destination.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=rules)
        source.put_object(Bucket=bucket, Key="k", Body=b"secret", ServerSideEncryption="aws:kms")
        mirror(pair.source, bucket, pair.destination.endpoints[0], root_keys(pair.destination))
        assert destination.head_object(Bucket=bucket, Key="k").get("ServerSideEncryption") == mode


@costly
@pytest.mark.parametrize("refused", ["GET", "PUT"], ids=["like Garage", "like MinIO without a KMS"])
def test_a_mirror_that_cannot_encrypt_gets_encrypted_objects_only_on_request(pair, proxy, refused):
    def refuse(request):
        is_about_encryption = "encryption" in request.query or "x-amz-server-side-encryption" in request.headers
        if request.method == refused and is_about_encryption:
            request.refusal = (501, "NotImplemented")

    bucket = pair.new_bucket()
    source, destination = (cluster.s3() for cluster in pair)
    keys = root_keys(pair.destination)
    proxy.intercept = refuse
    mirror(pair.source, bucket, proxy.url, keys)
    source.put_object(Bucket=bucket, Key="k", Body=b"secret", ServerSideEncryption="AES256")
    [failing] = until("the key should fail", lambda: status(pair.source, bucket)["failing_keys"])
    assert "--allow-unencrypted" in failing["error"] and listed(destination, bucket) == []
    mirror(pair.source, bucket, proxy.url, keys, "--allow-unencrypted")
    assert listed(destination, bucket) == ["k"]


@pytest.mark.long("CI mirrors to Garage")
@pytest.mark.skipif(not WEED, reason="SeaweedFS is not installed")
def test_a_mirror_to_seaweedfs_verifies(pair, folder):
    with running_seaweedfs(folder) as url:
        client(url, ACCESS_KEY, SECRET_KEY, attempts=9).create_bucket(Bucket="seaweedfs")
        check_mirror_to(pair.source, "seaweedfs", url, (ACCESS_KEY, SECRET_KEY), without_metadata=["directory/"])


def test_a_mirror_follows_the_current_version_and_retries_add_none(pair, proxy):
    bucket = pair.new_bucket()
    source, destination = (cluster.s3() for cluster in pair)
    mirror(pair.source, bucket, proxy.url, root_keys(pair.destination), "--delete")
    lose_first_responses(proxy)
    at = {"Bucket": bucket, "Key": "k"}

    def mirrored():
        wait_replicated(pair.source, bucket)
        return len(versions(destination, bucket)), [tags_of(destination, **at) for _ in listed(destination, bucket)]

    source.put_object(**at, Body=b"body", Tagging="a=b")
    assert mirrored() == (1, [{"a": "b"}])
    set_tags(source, at)
    assert mirrored() == (1, [{}])
    marker = source.delete_object(**at)["VersionId"]
    assert mirrored() == (2, [])
    source.delete_object(**at, VersionId=marker)
    assert mirrored() == (3, [{}])
    assert not any("versionId" in request.query for request in proxy.requests_for("k"))


@pytest.mark.parametrize(("arguments", "left"), [([], ["k"]), (["--delete"], [])])
def test_a_delete_during_an_outage_arrives_only_if_the_mirror_deletes(pair, proxy, arguments, left):
    """Some proxies return 404 for everything while their server is down."""
    bucket = pair.new_bucket()
    source = pair.source.s3()
    source.put_object(Bucket=bucket, Key="k", Body=b"body")
    mirror(pair.source, bucket, proxy.url, root_keys(pair.destination), *arguments)
    proxy.intercept = lambda request: setattr(request, "refusal", (404, ""))
    source.delete_object(Bucket=bucket, Key="k")
    until("the delete should fail", lambda: left or status(pair.source, bucket)["failed"])
    proxy.intercept = lambda _: None
    wait_replicated(pair.source, bucket)
    assert listed(pair.destination.s3(), bucket) == left


def test_a_late_write_of_another_node_is_corrected(pair, proxy):
    bucket = "overtaken"
    destination = pair.destination.s3()
    create_versioned(destination, bucket)
    released = threading.Event()
    with shared(2, 2) as cluster:
        cluster.s3().create_bucket(Bucket=bucket)
        mirror(cluster, bucket, proxy.url, root_keys(pair.destination))
        proxy.intercept = lambda request: request.body == b"old" and released.wait(TIMEOUT)
        cluster.s3(1).put_object(Bucket=bucket, Key="k", Body=b"old")
        until("the first write should be held", lambda: any(it.body == b"old" for it in proxy.requests))
        cluster.s3(2).put_object(Bucket=bucket, Key="k", Body=b"new")
        until("the second write should arrive", lambda: listed(destination, bucket))
        released.set()
        wait_replicated(cluster, bucket)
    assert destination.get_object(Bucket=bucket, Key="k")["Body"].read() == b"new"


def test_an_excluded_sse_c_object_removes_the_copy_of_the_one_that_it_replaces(pair):
    bucket = "excluded"
    destination = pair.destination.s3()
    destination.create_bucket(Bucket=bucket)
    with shared(1, 1, tls=True) as cluster:
        source = cluster.s3()
        source.create_bucket(Bucket=bucket)
        source.put_object(Bucket=bucket, Key="k", Body=b"plain")
        mirror(
            cluster, bucket, pair.destination.endpoints[0], root_keys(pair.destination), "--delete", "--exclude-sse-c"
        )
        assert listed(destination, bucket) == ["k"]
        source.put_object(
            Bucket=bucket, Key="k", Body=b"secret", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32
        )
        wait_replicated(cluster, bucket)
    assert listed(destination, bucket) == []
