"""mc, rclone and minio-py in their default configuration, and the listings that they depend on."""

import base64
import json
import os
import shutil
import time

import pytest
from botocore.exceptions import ClientError
from harness import costly, run, shared
from minio import Minio
from minio.lifecycleconfig import Expiration, LifecycleConfig, Rule
from support.mc import find_mc

TAGS = {"keep": "for ever", "a+b": "c=d/e"}
LIVE = ["a", "logs/live", "z/live"]


@pytest.fixture(scope="module")
def node():
    with shared(1, 1) as cluster:
        yield cluster


def root_keys(node):
    return node.facts["access_key"], node.facts["secret_key"]


def minio_py(node, keys):
    return Minio(node.endpoints[0].removeprefix("http://"), *keys, secure=False, region="us-east-1")


@pytest.fixture
def mc(node, tmp_path):
    """With two aliases for the node, between which mc copies as between two stores."""
    command = [find_mc(), "--config-dir", tmp_path / "mc"]
    for alias in ("store", "other"):
        run(*command, "alias", "set", alias, node.endpoints[0], *root_keys(node))
    return lambda *args: run(*command, *args).stdout


@pytest.fixture
def rclone(node):
    if not shutil.which("rclone"):
        pytest.skip("rclone is not installed")
    remote = {"TYPE": "s3", "PROVIDER": "Minio", "ENDPOINT": node.endpoints[0]}
    remote["ACCESS_KEY_ID"], remote["SECRET_ACCESS_KEY"] = root_keys(node)
    env = os.environ | {f"RCLONE_CONFIG_STORE_{name}": value for name, value in remote.items()}
    return lambda *args: run("rclone", "--config", "", *args, env=env).stdout


def create_versioned(s3, bucket):
    s3.create_bucket(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def put_tagged(s3, bucket, key):
    s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    s3.put_object_tagging(Bucket=bucket, Key=key, Tagging={"TagSet": [{"Key": k, "Value": v} for k, v in TAGS.items()]})


def test_mc_mirrors_and_finds_tags(node, mc):
    mc("mb", "store/original", "store/copy")
    put_tagged(node.s3(), "original", "file")
    mc("mirror", "-a", "store/original", "other/copy")
    assert minio_py(node, root_keys(node)).get_object_tags("copy", "file") == TAGS
    mc("cp", "-a", "store/original/file", "other/copy/single")
    assert minio_py(node, root_keys(node)).get_object_tags("copy", "single") == TAGS
    assert mc("find", "store/original", "--tags", "keep=ever").split() == ["store/original/file"]


def test_mc_reads_an_object_with_tags_that_it_cannot_copy(node, mc):
    mc("mb", "store/accents", "store/plain")
    node.s3().put_object(Bucket="accents", Key="file", Body=b"x", Tagging="name=Zo%C3%A9")
    mc("mirror", "store/accents", "other/plain")
    assert mc("cat", "store/accents/file", "store/plain/file") == "xx"
    assert "file" in mc("stat", "store/accents/file")


def test_listings_and_reads_show_only_the_tags_that_the_caller_may_read(node):
    s3 = node.s3()
    create_versioned(s3, "tagged")
    for key in ("open", "open", "secret"):
        put_tagged(s3, "tagged", key)
    keys = "ann", node.ask("user", "add", "ann", "--policy", "readwrite")["secret_key"]
    denials = [
        {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::tagged/{key}"}
        for action, key in (("s3:GetObjectTagging", "secret"), ("s3:GetObjectVersionTagging", "open"))
    ]
    s3.put_bucket_policy(Bucket="tagged", Policy=json.dumps({"Version": "2012-10-17", "Statement": denials}))
    ann = minio_py(node, keys)
    assert [bool(row.tags) for row in ann.list_objects("tagged", include_user_meta=True)] == [True, False]
    versions = ann.list_objects("tagged", include_version=True, extra_query_params={"metadata": "true"})
    assert [bool(row.tags) for row in versions] == [True, False, False]
    access = {"x-amz-tagging-directive": "ACCESS"}
    for key, headers, is_shown in (("open", access, True), ("open", {}, False), ("secret", access, False)):
        assert ("x-amz-tagging" in ann.stat_object("tagged", key, extra_headers=headers).metadata) == is_shown


def test_rclone_saves_versions_that_were_written_within_a_second(node, rclone, tmp_path):
    s3 = node.s3()
    create_versioned(s3, "history")
    for body in "12345":
        s3.put_object(Bucket="history", Key="file", Body=body)
        time.sleep(0.002)
    rclone("copy", "--s3-versions", "store:history", tmp_path)
    assert sorted(path.read_text() for path in tmp_path.iterdir()) == list("12345")
    [listed] = s3.list_objects_v2(Bucket="history")["Contents"]
    assert listed["LastModified"] == s3.head_object(Bucket="history", Key="file")["LastModified"]


def test_minio_py_sets_and_reads_a_lifecycle_rule_without_a_filter(node):
    store = minio_py(node, root_keys(node))
    store.make_bucket("expiring")
    store.set_bucket_lifecycle(
        "expiring", LifecycleConfig([Rule("Enabled", rule_id="all", expiration=Expiration(days=3))])
    )
    assert [rule.expiration.days for rule in store.get_bucket_lifecycle("expiring").rules] == [3]
    assert 'rule-id="all"' in node.s3().put_object(Bucket="expiring", Key="any/key")["Expiration"]


@pytest.fixture(scope="module")
def littered(node):
    """A bucket with 5,000 delete markers in `gone/`, and as many before the only object in `logs/`."""
    s3 = node.s3()
    create_versioned(s3, "littered")
    for key in LIVE:
        s3.put_object(Bucket="littered", Key=key)
    deleted = [{"Key": f"{directory}/{n}"} for directory in ("gone", "logs") for n in range(5000)]
    for first in range(0, len(deleted), 1000):
        assert "Errors" not in s3.delete_objects(Bucket="littered", Delete={"Objects": deleted[first : first + 1000]})
    return "littered"


def names(page):
    return [row["Key"] for row in page.get("Contents", [])] + [row["Prefix"] for row in page.get("CommonPrefixes", [])]


@costly
def test_delete_markers_end_a_page_early_with_a_token_that_names_no_key(node, littered):
    s3 = node.s3()
    pages = list(s3.get_paginator("list_objects_v2").paginate(Bucket=littered, Delimiter="/"))
    # A drive reads markers in steps, so where later pages end depends on what it has settled and flushed by now.
    assert names(pages[0]) == ["a"]
    assert [name for page in pages[1:] for name in names(page)] == ["logs/", "z/"]
    token = pages[0]["NextContinuationToken"]
    assert b"gone/" not in base64.urlsafe_b64decode(token + "==")
    with pytest.raises(ClientError, match="InvalidArgument"):
        s3.list_objects_v2(Bucket=littered, Delimiter="/", ContinuationToken=token[:-4])


def test_version_1_and_probes_get_no_empty_page_before_the_end(node, littered):
    s3 = node.s3()
    assert names(s3.list_objects(Bucket=littered, Delimiter="/")) == ["a", "logs/", "z/"]
    assert names(s3.list_objects_v2(Bucket=littered, Prefix="logs/", MaxKeys=2)) == ["logs/live"]


def test_clients_find_all_objects_behind_delete_markers(node, littered, mc, rclone):
    assert mc("find", f"store/{littered}").split() == [f"store/{littered}/{key}" for key in LIVE]
    assert sorted(rclone("lsf", "-R", "--files-only", f"store:{littered}").split()) == LIVE
    listed = minio_py(node, root_keys(node)).list_objects(littered)
    assert [row.object_name for row in listed] == ["a", "logs/", "z/"]
