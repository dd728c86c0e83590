"""`mc anonymous set` of the container image, compared with MinIO's client."""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest
import urllib3
from botocore.exceptions import ClientError
from harness import ROOT, run, shared
from support.mc import archive, find_mc, image_mc


@pytest.fixture(scope="module")
def node():
    with shared(1, 1) as cluster:
        yield cluster


@pytest.fixture
def mc(node, tmp_path):
    command = [find_mc(), "--config-dir", tmp_path]
    keys = node.facts["access_key"], node.facts["secret_key"]
    run(*command, "alias", "set", "s", node.endpoints[0], *keys)
    return lambda *args: run(*command, *args).stdout


def set_access(node, access, path):
    done = image_mc(node, "anonymous", "set", access, f"s/{path}")
    assert done.returncode == 0, done.stderr
    return done.stderr


def statements(s3, bucket):
    try:
        return json.loads(s3.get_bucket_policy(Bucket=bucket)["Policy"])["Statement"]
    except ClientError as error:
        assert error.response["Error"]["Code"] == "NoSuchBucketPolicy"
        return []


def grants(s3, bucket):
    return {
        (action, resource.removeprefix(f"arn:aws:s3:::{bucket}"), prefix)
        for it in statements(s3, bucket)
        for action in it["Action"]
        for resource in it["Resource"]
        for prefix in it.get("Condition", {}).get("StringEquals", {}).get("s3:prefix", [None])
    }


def test_prefixes_get_the_same_grants_as_from_mc(node, mc):
    s3 = node.s3()
    mc("mb", "s/ours", "s/theirs")
    odd = '/a "b"/ü&$c*'
    steps = [("public", ""), ("upload", "/"), ("none", ""), ("download", "/pub")]
    steps += [("download", "/pub"), ("upload", "/in/"), ("public", odd), ("upload", "/pub")]
    steps += [("private", "/in/"), ("none", odd), ("none", "/pub"), ("none", "/pub")]
    for access, prefix in steps:
        assert not set_access(node, access, f"ours{prefix}")
        mc("anonymous", "set", access, f"s/theirs{prefix}")
        assert grants(s3, "ours") == grants(s3, "theirs"), (access, prefix)


def test_private_bucket_keeps_only_its_public_prefix(node, mc):
    s3 = node.s3()
    s3.create_bucket(Bucket="site")
    for key in ("pub/a", "secret"):
        s3.put_object(Bucket="site", Key=key)
    mc("anonymous", "set", "download", "s/site")
    refused = image_mc(node, "anonymous", "set", "private", "s/site/secret")
    assert refused.returncode and "site/* is public" in refused.stderr
    set_access(node, "download", "site/pub/")
    assert "site/pub/*" in set_access(node, "private", "site")
    assert "`download`" in mc("anonymous", "get", "s/site/pub/")
    for path, status in {"/pub/a": 200, "?prefix=pub/": 200, "/secret": 403, "": 403}.items():
        assert urllib3.request("GET", f"{node.endpoints[0]}/site{path}").status == status, path


def test_custom_statements_and_minio_rules_are_kept(node, mc, folder):
    s3 = node.s3()
    read = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    read["Resource"] = "arn:aws:s3:::custom/*"
    custom = [
        read | {"Effect": "Deny", "Sid": "closed"},
        read | {"Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}},
        read | {"Action": "s3:GetObjectTagging"},
    ]
    policy = json.dumps({"Version": "2012-10-17", "Statement": custom}, indent=2)
    mc("admin", "cluster", "bucket", "import", "s", archive(folder, {"custom/policy.json": policy}))
    for access in ("public", "private"):
        set_access(node, access, "custom")
        assert statements(s3, "custom")[:3] == custom
    headers = s3.get_bucket_policy(Bucket="custom")["ResponseMetadata"]["HTTPHeaders"]
    assert headers["x-holdfast-policy-rules"] == "minio"
    assert "NoSuchBucket" in image_mc(node, "anonymous", "set", "public", "s/missing/a").stderr


def test_concurrent_changes_are_all_kept(node):
    s3 = node.s3()
    s3.create_bucket(Bucket="busy")
    with ThreadPoolExecutor(5) as pool:
        list(pool.map(lambda prefix: set_access(node, "download", f"busy/{prefix}"), "abcde"))
    assert {prefix for *_, prefix in grants(s3, "busy")} == {None, *"abcde"}


def test_config_dir_replaces_an_unwritable_home(node, tmp_path):
    env = {"PATH": os.environ["PATH"], "HOME": "/dev/null"}
    keys = node.facts["access_key"], node.facts["secret_key"]
    program = ROOT / "packaging/mc"
    run("bash", program, "-C", tmp_path, "alias", "set", "s", node.endpoints[0], *keys, env=env)
    run("bash", program, f"--config-dir={tmp_path}", "mb", "s/configured", env=env)
    node.s3().head_bucket(Bucket="configured")
