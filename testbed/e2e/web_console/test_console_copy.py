"""Copy and rename in the web console, which must never lose or replace an object."""

import uuid

import pytest
from console import console_url, expect, root_keys
from harness import costly, shared

ODD = "a b+c?d#%20 日本.txt"


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1) as made:
        yield made


@pytest.fixture
def s3(cluster):
    return cluster.s3()


@pytest.fixture
def tab(tabs, cluster):
    return tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))


def create(s3, objects):
    bucket = uuid.uuid4().hex
    s3.create_bucket(Bucket=bucket)
    for key, body in objects.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    return bucket


def contents(s3, bucket):
    keys = [item["Key"] for item in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def try_rename(tab, name, shown):
    tab.field("New name").fill(name)
    tab.click("Rename")
    tab.sees(shown)


@costly
def test_rename_keeps_the_attributes_and_refuses_a_name_in_use(tab, s3):
    bucket = create(s3, {"taken": b"other"})
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    kept = {"ContentType": "text/x-a", "Metadata": {"a": "1"}, "WebsiteRedirectLocation": "/b"}
    s3.put_object(Bucket=bucket, Key=ODD, Body=b"mine", Tagging="k=v", ACL="public-read", **kept)
    tab.open("object", bucket=bucket, key=ODD)
    tab.click("Rename")
    tab.sees("stay under the old name")
    try_rename(tab, ODD, "Enter a different name")
    try_rename(tab, "../up", "from the top of the bucket")
    try_rename(tab, "taken", "already exists")
    tab.check_accessibility()
    try_rename(tab, "moved/", "Renamed 1 object")
    assert contents(s3, bucket) == {"taken": b"other", f"moved/{ODD}": b"mine"}
    at = {"Bucket": bucket, "Key": f"moved/{ODD}"}
    assert kept.items() <= s3.head_object(**at).items()
    assert s3.get_object_tagging(**at)["TagSet"] == [{"Key": "k", "Value": "v"}]
    assert "AllUsers" in str(s3.get_object_acl(**at)["Grants"])


@costly
def test_folders_are_renamed_and_copied_around_existing_objects(tab, s3):
    bucket = create(s3, {"a/": b"", "a/1": b"1", "a/d/2": b"2", "ab": b"3", "b/": b"", "b/1": b"old"})
    other = create(s3, {})
    tab.open("objects", bucket=bucket)
    tab.field("Select all").check()
    tab.click("Copy")
    tab.field("To bucket").fill(other)
    tab.submit("Copy")
    assert contents(s3, other) == contents(s3, bucket)
    expect(tab.field("Select all")).not_to_be_checked()
    tab.page.get_by_label("Select a/").check()
    tab.click("Rename")
    try_rename(tab, "a/d", "inside itself")
    try_rename(tab, "b", "Renamed 2 of 3 objects. The others")
    tab.sees("b/1” already exists")
    assert contents(s3, bucket) == {"a/1": b"1", "b/d/2": b"2", "ab": b"3", "b/": b"", "b/1": b"old"}


@costly
def test_rename_keeps_an_original_whose_copy_is_unconfirmed_or_outdated(tab, s3):
    bucket = create(s3, {"a": b"first"})

    def interfere(route):
        if route.request.method == "PUT" and "%2Fcut" in route.request.url:
            return route.fulfill(status=200, body="  ")
        if route.request.method == "DELETE":
            s3.put_object(Bucket=bucket, Key="a", Body=b"second")
        return route.continue_()

    tab.open("object", bucket=bucket, key="a")
    tab.page.route(lambda url: "api/request" in url, interfere)
    tab.click("Rename")
    try_rename(tab, "cut", "did not confirm the copy")
    try_rename(tab, "b", "it has changed since")
    assert contents(s3, bucket) == {"a": b"second", "b": b"first"}
