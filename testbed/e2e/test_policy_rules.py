"""A policy from MinIO keeps its meaning when it is saved again."""

import io
import json
import urllib.request
import zipfile

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from console import add_user, allow, console_url, root_keys
from harness import client, shared


@pytest.fixture(scope="module")
def cluster():
    with shared(1, 1) as made:
        yield made


def import_policy(cluster, bucket):
    """Imports a Deny of uploads for `*`, which MinIO does not apply to users. Returns a user's client."""
    deny = allow("s3:PutObject s3:DeleteObject", f"{bucket}/*", Effect="Deny", Principal={"AWS": ["*"]})
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w") as files:
        files.writestr(f"{bucket}/policy.json", json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    url = f"{cluster.endpoints[0]}/minio/admin/v3/import-bucket-metadata"
    signed = AWSRequest("PUT", url, {"Content-Type": "application/zip"}, archive.getvalue())
    S3SigV4Auth(Credentials(*root_keys(cluster)), "s3", "us-east-1").add_auth(signed)
    urllib.request.urlopen(urllib.request.Request(url, signed.data, dict(signed.headers), method="PUT")).close()
    user = client(cluster.endpoints[0], *add_user(cluster, bucket, allow("s3:*", "*")))
    user.put_object(Bucket=bucket, Key="k")
    return user


def test_unchanged_bucket_policy_keeps_its_rules(cluster):
    user = import_policy(cluster, "resaved")
    policy = json.loads(user.get_bucket_policy(Bucket="resaved")["Policy"])
    [deny] = policy["Statement"]
    deny.update(Sid="", Action=deny["Action"][::-1], Resource=deny["Resource"][0])
    user.put_bucket_policy(Bucket="resaved", Policy=json.dumps(policy, indent=4, sort_keys=True))
    user.put_object(Bucket="resaved", Key="k")
    deny["Action"] = "s3:PutObject"
    user.put_bucket_policy(Bucket="resaved", Policy=json.dumps(policy))
    with pytest.raises(user.exceptions.ClientError, match="AccessDenied"):
        user.put_object(Bucket="resaved", Key="k")


def test_console_keeps_the_rules_until_they_are_switched(cluster, tabs):
    user = import_policy(cluster, "edited")
    tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
    for opener, button in [("Edit policy", "Save"), ("Make public", "Make public"), ("Make private", "Make private")]:
        tab.open("settings", bucket="edited")
        tab.click(opener)
        tab.submit(button)
        user.put_object(Bucket="edited", Key="k")
    tab.open("settings", bucket="edited")
    tab.sees("applies only to anonymous requests")
    tab.click("Edit policy")
    tab.field("Switch to AWS").check()
    tab.submit("Save")
    with pytest.raises(user.exceptions.ClientError, match="AccessDenied"):
        user.put_object(Bucket="edited", Key="k")


def test_adminctl_keeps_the_rules_of_an_unchanged_policy(cluster, tmp_path):
    path = tmp_path / "policy"
    path.write_text(json.dumps({"Statement": [allow("s3:*", "secret/*", Effect="Deny")]}))
    cluster.adminctl("policy", "set", "imported", path, "--minio")
    path.write_text(cluster.adminctl("policy", "show", "imported").stdout)
    assert "warning" not in cluster.adminctl("policy", "set", "imported", path).stderr
    assert cluster.ask("policy", "show", "imported")["is_minio"]
    cluster.adminctl("policy", "set", "imported", path, "--aws")
    assert not cluster.ask("policy", "show", "imported")["is_minio"]
