"""`adminctl replicate verify` fails whenever a reader of the destination would get something else."""

import gzip
import itertools
import os

import pytest
from console import console_url, expect
from harness import costly
from objects import listed
from support.destination_proxy import proxy_to
from support.replicated_objects import MIB, put_parts
from support.replication import EXTRA, add_destination, purge, put, root_keys, status, verify, wait_replicated

HIDDEN = "a delete marker hides the object at the destination"


@pytest.fixture
def proxy(pair):
    with proxy_to(pair.destination.endpoints[0]) as server:
        yield server


def set_lifecycle(cluster, bucket, prefix="", **actions):
    """Its jobs are paused, so that the test decides what is deleted."""
    cluster.adminctl("jobs", "pace", "lifecycle", 0)
    rules = [{"Filter": {"Prefix": prefix}, "Status": "Enabled", **actions}]
    cluster.s3().put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})


def start_mirror(pair, bucket, url):
    add_destination(pair.source, bucket, f"{url}/{bucket}", root_keys(pair.destination), command="mirror")
    wait_replicated(pair.source, bucket)


def test_no_deletes_excuses_only_versions_that_the_source_had(pair):
    bucket = pair.replicated_bucket("--no-deletes")
    source, replica = (cluster.s3() for cluster in pair)
    at = {key: put(source, bucket, key) for key in ("deleted", "reverted", "reverted", "hidden", "overwritten")}
    wait_replicated(pair.source, bucket)
    source.delete_object(**at["deleted"])
    source.delete_object(**at["reverted"])
    replica.delete_object(Bucket=bucket, Key="hidden")
    put(replica, bucket, "overwritten")
    put(replica, bucket, "foreign")
    assert verify(pair.source, bucket)["found"] == {"hidden": HIDDEN, "overwritten": EXTRA, "foreign": EXTRA}
    [job] = [it for it in pair.source.ask("jobs", "list")["jobs"] if (it["kind"], it["bucket"]) == ("verify", bucket)]
    shown = pair.source.adminctl("jobs", "show", job["id"]).stdout
    assert "result: 3 differences, 3 versions compared, 2 not compared" in shown


def test_a_source_lifecycle_rule_excuses_only_versions_that_are_due(pair):
    bucket = pair.replicated_bucket()
    put(pair.source.s3(), bucket, "gone")
    wait_replicated(pair.source, bucket)
    purge(pair.source, bucket, "gone")
    set_lifecycle(pair.source, bucket, NoncurrentVersionExpiration={"NoncurrentDays": 30})
    assert verify(pair.source, bucket)["found"] == {"gone": EXTRA}
    set_lifecycle(pair.source, bucket, NoncurrentVersionExpiration={"NewerNoncurrentVersions": 1})
    assert verify(pair.source, bucket)["counts"] == {"kept": 1}


def test_a_destination_lifecycle_rule_does_not_excuse_a_current_object(pair):
    bucket = pair.new_bucket()
    expiry = {"Expiration": {"Date": "2020-01-01T00:00:00Z"}}
    set_lifecycle(pair.destination, bucket, **expiry)
    put(pair.source.s3(), bucket, "old")
    start_mirror(pair, bucket, pair.destination.endpoints[0])
    assert listed(pair.destination.s3(), bucket) == ["old"]
    pair.destination.s3().delete_object(Bucket=bucket, Key="old")
    assert verify(pair.source, bucket)["found"] == {"old": "missing at the destination, whose lifecycle expires it"}
    set_lifecycle(pair.source, bucket, **expiry)
    assert verify(pair.source, bucket)["counts"] == {"skipped": 1}


def test_a_mirror_is_compared_by_content_and_a_loss_ends_its_recovery_point(pair, proxy):
    """INV-REPAIR-1. The changed objects keep the metadata that names their original."""
    bucket = pair.new_bucket()
    source, mirror = (cluster.s3() for cluster in pair)
    start_mirror(pair, bucket, proxy.url)
    for key in ("bytes", "parts", "type", "deleted"):
        put(source, bucket, key, ContentType="a/b")
    put(source, bucket, "large", os.urandom(8 * MIB + 1), ServerSideEncryption="aws:kms")
    wait_replicated(pair.source, bucket)
    source.delete_object(Bucket=bucket, Key="deleted")

    def metadata(key):
        return mirror.head_object(Bucket=bucket, Key=key)["Metadata"]

    put(mirror, bucket, "bytes", b"BODY", ContentType="a/b", Metadata=metadata("bytes"))
    put_parts(mirror, bucket, "parts", {1: 4}, ContentType="a/b", Metadata=metadata("parts"))
    put(mirror, bucket, "type", ContentType="c/d", Metadata=metadata("type"))
    put(mirror, bucket, "foreign")
    proxy.requests.clear()
    assert verify(pair.source, bucket)["found"] == {
        "bytes": "different content",
        "parts": "different content",
        "type": "different metadata",
        "foreign": EXTRA,
    }
    assert {request.method for request in proxy.requests_for("large")} == {"HEAD"}
    assert status(pair.source, bucket)["recovery_point_micros"] is None
    assert verify(pair.source, bucket, "--repair")["found"] == {"foreign": EXTRA}
    wait_replicated(pair.source, bucket)


def test_a_gzip_object_verifies_at_a_mirror_that_decompresses_and_has_no_tags(pair, proxy):
    def decompress(headers, body):
        if headers.pop("content-encoding", "") != "gzip":
            return body
        del headers["content-length"]
        return gzip.decompress(body)

    def intercept(request):
        assert "accept-encoding" not in request.headers["authorization"]
        if "tagging" in request.query:
            request.refusal = (501, "NotImplemented")
        elif "gzip" not in request.headers.get("accept-encoding", ""):
            request.rewrite = decompress

    bucket = pair.new_bucket()
    proxy.intercept = intercept
    put(pair.source.s3(), bucket, "page", gzip.compress(b"text" * 100), ContentEncoding="gzip", Tagging="a=b")
    start_mirror(pair, bucket, proxy.url)
    shown = pair.source.adminctl("replicate", "verify", bucket).stdout
    assert "not compared: 1 bodies" in shown and "not compared: 1 tag sets" in shown
    assert "bodies" not in pair.source.adminctl("replicate", "verify", bucket, "--content").stdout


def test_a_listing_whose_markers_form_a_cycle_fails(pair, proxy):
    bucket = pair.new_bucket()
    start_mirror(pair, bucket, proxy.url)
    tokens = itertools.islice(itertools.cycle("ab"), 50)

    def intercept(request):
        if "list-type" in request.query and (token := next(tokens, None)):
            page = f"<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>"
            request.refusal = (200, "")
            request.rewrite = lambda *_: f"<ListBucketResult>{page}</ListBucketResult>".encode()

    proxy.intercept = intercept
    failed = pair.source.adminctl("replicate", "verify", bucket, check=False)
    assert failed.returncode == 1 and "the listing does not advance" in failed.stdout


def test_the_first_copy_has_started_when_add_returns(pair):
    for _ in range(3):
        bucket = pair.replicated_bucket()
        assert bucket in [job["bucket"] for job in pair.source.ask("jobs", "list")["jobs"] if job["kind"] == "repair"]


@costly
def test_the_console_adds_a_destination_and_shows_the_verdict_of_its_first_copy(pair, tabs):
    bucket = pair.new_bucket()
    for key in ("in/a", "out"):
        put(pair.source.s3(), bucket, key)
    access_key, secret_key = root_keys(pair.destination)
    tab = tabs(console_url(pair.source.log(1))).sign_in(*root_keys(pair.source))
    tab.open("replication")
    tab.click("Add destination")
    tab.field("Source bucket").fill(bucket)
    tab.field("Destination URL").fill(f"{pair.destination.endpoints[0]}/{bucket}")
    tab.field("Access key").fill(access_key)
    tab.field("Secret key").fill(secret_key)
    tab.field("Key prefix").fill("in/")
    tab.check_accessibility()
    tab.click("Add")
    expect(tab.scope()).to_contain_text(f"replicate allow {bucket}")
    pair.destination.adminctl("replicate", "allow", bucket, access_key)
    tab.submit("Add")
    wait_replicated(pair.source, bucket)
    assert listed(pair.destination.s3(), bucket) == ["in/a"]
    tab.open("jobs")
    expect(tab.page.get_by_role("row").filter(has_text=f"repair of {bucket}Found 1 version to send")).to_be_visible()
