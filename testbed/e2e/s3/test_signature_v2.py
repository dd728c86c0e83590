"""Signature Version 2 in headers: real clients, and the parts of a request that it leaves out."""

import base64
import hmac
import json
import os
import time
from email.utils import formatdate

import boto3
import pytest
import urllib3
from botocore.config import Config
from botocore.exceptions import ClientError
from harness import client, run, shared
from support.mc import find_mc

KEY = "a b/ü+%&=~(1).bin"
MISMATCH = "SignatureDoesNotMatch"


@pytest.fixture(scope="module")
def node():
    with shared(1, 1) as cluster:
        cluster.s3().create_bucket(Bucket="old")
        cluster.s3().put_object(Bucket="old", Key="k", Body=b"kept")
        yield cluster


def root_keys(node):
    return node.facts["access_key"], node.facts["secret_key"]


def send(node, method, resource, signed=None, path=None, unsigned=None):
    """Signs `resource` and the headers in `signed`. Returns the error code, or else the status."""
    signed = {"date": formatdate(usegmt=True)} if signed is None else signed
    amz = [f"{name}:{value}" for name, value in sorted(signed.items()) if name != "date"]
    text = "\n".join([method, "", "", signed.get("date", ""), *amz, resource])
    key, secret = root_keys(node)
    signature = base64.b64encode(hmac.digest(secret.encode(), text.encode(), "sha1")).decode()
    headers = {"authorization": f"AWS {key}:{signature}"} | signed | (unsigned or {})
    response = urllib3.request(method, node.endpoints[0] + (path or resource), headers=headers)
    return response.data.decode().partition("<Code>")[2].partition("<")[0] or response.status


def test_boto3(checked, tmp_path):
    s3 = checked[0].s3(signature_version="s3")
    body = os.urandom(9 << 20)
    (tmp_path / "file").write_bytes(body)
    s3.create_bucket(Bucket="boto")
    s3.upload_file(tmp_path / "file", "boto", KEY)
    s3.copy({"Bucket": "boto", "Key": KEY}, "boto", "copy")
    read = s3.get_object(Bucket="boto", Key="copy", ResponseContentDisposition='a; name="b c+ü"')
    assert read["Body"].read() == body
    s3.put_object(Bucket="boto", Key=KEY, Body=b"x", Metadata={"a": "b  c"}, Tagging="t=1")
    s3.copy_object(Bucket="boto", Key="copy", CopySource={"Bucket": "boto", "Key": KEY})
    assert s3.get_object_tagging(Bucket="boto", Key="copy")["TagSet"][0]["Key"] == "t"
    found = s3.get_object_attributes(Bucket="boto", Key=KEY, ObjectAttributes=["ObjectSize"])
    assert found["ObjectSize"] == 1
    assert s3.list_objects_v2(Bucket="boto", Prefix="a b/")["Contents"][0]["Key"] == KEY
    s3.delete_objects(Bucket="boto", Delete={"Objects": [{"Key": KEY}, {"Key": "copy"}]})
    s3.delete_bucket(Bucket="boto")
    assert [it["Name"] for it in s3.list_buckets()["Buckets"]] == ["sums"]


def test_mc(node, tmp_path):
    def mc(*args, **options):
        return run(find_mc(), "--config-dir", tmp_path, *args, **options).stdout

    mc("alias", "set", "s", node.endpoints[0], *root_keys(node), "--api", "S3v2")
    mc("mb", "--with-versioning", "s/first", "s/second")
    mc("pipe", "--part-size", "5MiB", f"s/first/{KEY}", input="text")
    mc("cp", f"s/first/{KEY}", "s/first/copy")
    mc("mirror", "s/first", "s/second")
    mc("anonymous", "set", "download", "s/second")
    assert mc("cat", "s/second/copy", f"s/second/{KEY}") == "texttext"
    assert "Enabled" in mc("stat", "s/second")
    mc("rb", "--force", "s/first", "s/second")
    assert "first" not in mc("ls", "s")


def test_rclone(node):
    remote = {"TYPE": "s3", "PROVIDER": "Minio", "ENDPOINT": node.endpoints[0], "V2_AUTH": "true"}
    remote["ACCESS_KEY_ID"], remote["SECRET_ACCESS_KEY"] = root_keys(node)
    env = os.environ | {f"RCLONE_CONFIG_S_{name}": value for name, value in remote.items()}
    rclone = ["rclone", "--config", ""]
    body = "x" * (6 << 20)
    run(*rclone, "rcat", f"s:rclone/{KEY}", env=env, input=body)
    run(*rclone, "moveto", f"s:rclone/{KEY}", "s:rclone/moved", env=env)
    assert run(*rclone, "cat", "s:rclone", env=env).stdout == body


def test_signed_date_must_be_recent(node):
    now = formatdate(usegmt=True)
    past, future = (formatdate(time.time() + skew, usegmt=True) for skew in (-1200, 1200))
    for signed, unsigned, expected in [
        ({"x-amz-date": now.replace("GMT", "+0000")}, {}, 200),
        ({"x-amz-date": now}, {"date": past}, 200),
        ({"x-amz-date": now, "date": now}, {}, 200),
        ({"date": past}, {}, "RequestTimeTooSkewed"),
        ({"date": future}, {}, "RequestTimeTooSkewed"),
        ({"x-amz-date": past}, {"date": now}, "RequestTimeTooSkewed"),
        ({"date": past}, {"x-amz-date": now}, MISMATCH),
        ({"x-amz-date": now, "date": "1175139620"}, {}, MISMATCH),
        ({}, {"date": now}, MISMATCH),
        ({}, {}, "AccessDenied"),
    ]:
        assert send(node, "GET", "/old/k", signed, unsigned=unsigned) == expected, signed


def test_unsigned_parts_cannot_change_the_operation(node):
    """INV-GATE-2 and INV-GATE-4."""
    for method, resource, path, unsigned, expected in [
        ("GET", "/old/k", "/k?1723456789", {"host": "old.localhost"}, 200),
        ("GET", "/old/k", "/old/k", {"host": "other.localhost"}, MISMATCH),
        ("GET", "/old/k", "/old/k?acl", {}, MISMATCH),
        ("GET", "/old/k", None, {"authorization": "AWS no-colon"}, "InvalidArgument"),
        ("PUT", "/old/k", None, {"x-amz-acl": "public-read"}, MISMATCH),
        ("PUT", "/old/k", "/old/k?X-Amz-Acl=public-read", {}, "AccessDenied"),
        ("PUT", "/old/k", "/old/k?retention", {}, "InvalidRequest"),
        ("PUT", "/old", "/old?replication-reset", {}, "InvalidRequest"),
        ("GET", "/old", "/old?events=", {}, "InvalidRequest"),
        ("DELETE", "/old", "/old?publicAccessBlock", {}, "InvalidRequest"),
        ("DELETE", "/old", None, {"x-minio-force-delete": "true"}, "AccessDenied"),
        ("POST", "/", "/?Action=AssumeRole&Version=2011-06-15", {}, "InvalidRequest"),
        ("GET", "/_admin/v1/cluster", None, {}, "InvalidRequest"),
        ("GET", "/minio/admin/v3/info", None, {}, 400),
        ("GET", "/minio/v2/metrics/bucket", None, {}, 403),
    ]:
        found = send(node, method, resource, path=path, unsigned=unsigned)
        assert found == expected, (method, path or resource, unsigned)
    hashed = {"date": formatdate(), "x-amz-content-sha256": "0" * 64}
    assert send(node, "PUT", "/old/k", hashed) == "XAmzContentSHA256Mismatch"
    assert node.s3().get_object(Bucket="old", Key="k")["Body"].read() == b"kept"


def test_session_tokens_and_condition_keys(node):
    url = node.endpoints[0]
    facts = {"s3:signatureversion": "AWS", "s3:authType": "REST-HEADER"}
    facts["s3:x-amz-content-sha256"] = "UNSIGNED-PAYLOAD"
    allow = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::old/*"}
    allow["Condition"] = {"StringEquals": facts, "NumericLessThan": {"s3:signatureAge": "600000"}}
    sts = boto3.Session(*root_keys(node)).client("sts", "us-east-1", endpoint_url=url)
    session = sts.assume_role(
        RoleArn="arn:aws:iam::000000000000:role/any",
        RoleSessionName="old",
        Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}),
    )["Credentials"]
    keys = session["AccessKeyId"], session["SecretAccessKey"]
    temporary = boto3.Session(*keys, session["SessionToken"], "us-east-1")
    old = temporary.client("s3", endpoint_url=url, config=Config(signature_version="s3"))
    assert old.get_object(Bucket="old", Key="k")["Body"].read() == b"kept"
    for s3, code in [
        (temporary.client("s3", endpoint_url=url), "AccessDenied"),
        (client(url, *keys, signature_version="s3"), "InvalidAccessKeyId"),
        (client(url, root_keys(node)[0], "wrong", signature_version="s3"), MISMATCH),
    ]:
        with pytest.raises(ClientError, match=code):
            s3.get_object(Bucket="old", Key="k")
