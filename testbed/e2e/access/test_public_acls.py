"""Public ACLs have no effect in a new bucket, until its owner or a setting allows them."""

import pytest
import urllib3
from harness import client
from support.s3_calls import allow_public_acls, error_of
from support.single_node import SingleNode
from support.sites import two_sites, wait_role


@pytest.fixture
def node(start, folder):
    return SingleNode(start, folder)


def status_of_public_upload(s3, bucket):
    """The status that an anonymous client gets for an object that was uploaded as `public-read`."""
    s3.put_object(Bucket=bucket, Key="invoice", Body=b"private", ACL="public-read")
    return urllib3.request("GET", f"{s3.meta.endpoint_url}/{bucket}/invoice").status


def create_in_every_way(node, **env):
    file = "buckets: [{name: by-file}, {name: with-block, publicAccessBlock: {BlockPublicPolicy: true}}]"
    node.restart_with(file, HOLDFAST_DEFAULT_BUCKETS="by-variable", **env)
    node.s3.create_bucket(Bucket="by-root", ACL="public-read")
    node.adminctl("bucket", "create", "by-adminctl")
    node.apply("users: [{accessKey: tenant, secretKey: a-password, policy: ownbuckets}]")
    client(node.url, "tenant", "a-password").create_bucket(Bucket="by-user")
    assert len(node.buckets()) == 6
    return node.buckets()


def test_new_buckets_ignore_public_acls_until_their_owner_allows_them(node):
    for bucket in create_in_every_way(node):
        assert status_of_public_upload(node.s3, bucket) == 403, bucket
    assert node.anonymous("GET", "by-root") == 403
    question = ("policy", "explain", "--anonymous", "--action", "s3:GetObject", "--resource", "by-root/invoice")
    assert "IgnorePublicAcls" in node.adminctl(*question).stdout

    node.s3.put_public_access_block(Bucket="by-root", PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
    assert node.anonymous("GET", "by-root/invoice") == 403, "turning on another switch publishes nothing"
    allow_public_acls(node.s3, "by-root")
    node.s3.delete_public_access_block(Bucket="by-user")
    node.apply("buckets: [{name: by-file, publicAccessBlock: {IgnorePublicAcls: false}}]")
    assert {node.anonymous("GET", f"{bucket}/invoice") for bucket in ("by-root", "by-user", "by-file")} == {200}


def test_the_setting_applies_to_new_buckets_only(node):
    buckets = create_in_every_way(node, HOLDFAST_PUBLIC_ACCESS="allow-acls")
    assert error_of(node.s3.get_public_access_block, Bucket="by-root") == "NoSuchPublicAccessBlockConfiguration"
    node.restart()
    assert {status_of_public_upload(node.s3, bucket) for bucket in buckets} == {200}
    node.s3.create_bucket(Bucket="later")
    node.restart(HOLDFAST_PUBLIC_ACCESS="allow-acls")
    assert status_of_public_upload(node.s3, "later") == 403


def test_a_bucket_from_an_empty_directory_ignores_public_acls(node, folder):
    (folder / "data/uploads").mkdir(parents=True)
    node.restart(MINIO_SITE_REGION="us-east-1")
    assert status_of_public_upload(node.s3, "uploads") == 403


def test_public_acls_are_ignored_after_a_switch_of_sites():
    with two_sites() as sites:
        sites.a.s3().create_bucket(Bucket="before")
        sites.add()
        sites.a.adminctl("site", "switch")
        wait_role(sites.b, "primary")
        sites.b.s3().create_bucket(Bucket="after")
        assert [status_of_public_upload(sites.b.s3(), bucket) for bucket in ("before", "after")] == [403, 403]
