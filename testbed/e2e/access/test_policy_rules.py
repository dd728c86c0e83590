"""A policy from MinIO keeps its meaning when it is saved again, but not MinIO's security holes."""

import io
import json
import os
import urllib.request
import zipfile

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from console import add_user, allow, console_url, root_keys
from harness import BIN, client, costly, run, shared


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


def test_edited_bucket_policy_keeps_its_rules(cluster):
    user = import_policy(cluster, "resaved")
    policy = json.loads(user.get_bucket_policy(Bucket="resaved")["Policy"])
    [deny] = policy["Statement"]
    deny.update(Sid="", Action=deny["Action"][::-1], Resource=deny["Resource"][0])
    user.put_bucket_policy(Bucket="resaved", Policy=json.dumps(policy, indent=4, sort_keys=True))
    user.put_object(Bucket="resaved", Key="k")
    deny["Action"] = "s3:PutObject"
    user.put_bucket_policy(Bucket="resaved", Policy=json.dumps(policy))
    user.put_object(Bucket="resaved", Key="k")
    deny["Principal"] = {"AWS": "resaved"}
    with pytest.raises(user.exceptions.ClientError, match="would not apply to users"):
        user.put_bucket_policy(Bucket="resaved", Policy=json.dumps(policy))
    user.delete_bucket_policy(Bucket="resaved")
    user.put_bucket_policy(Bucket="resaved", Policy=json.dumps(policy))
    with pytest.raises(user.exceptions.ClientError, match="AccessDenied"):
        user.put_object(Bucket="resaved", Key="k")


def test_provisioning_keeps_the_rules_of_a_bucket_policy(cluster, tmp_path):
    user = import_policy(cluster, "applied")
    deny = allow("s3:PutObject", "applied/*", Effect="Deny", Principal="*")
    (tmp_path / "file").write_text(json.dumps({"buckets": [{"name": "applied", "policy": {"Statement": [deny]}}]}))
    assert cluster.ask("apply", tmp_path / "file")["changes"]
    user.put_object(Bucket="applied", Key="k")


@costly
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


def add_minio_user(cluster, name, *statements):
    document = cluster.dir / f"{name}.json"
    document.write_text(json.dumps({"Statement": statements}))
    cluster.adminctl("policy", "set", name, document, "--minio")
    return client(cluster.endpoints[0], name, cluster.ask("user", "add", name, "--policy", name)["secret_key"])


def test_permissions_on_objects_do_not_change_the_bucket(cluster):
    bucket = {"Bucket": "objects"}
    cluster.s3().create_bucket(**bucket)
    user = add_minio_user(cluster, "objects", allow("s3:*", "objects/*"))
    user.list_objects_v2(**bucket)
    user.get_bucket_versioning(**bucket)
    public = json.dumps({"Statement": [allow("s3:GetObject", "objects/*", Principal="*")]})
    expiry = {"Rules": [{"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}]}
    for change, arguments in [
        (user.put_bucket_policy, {"Policy": public}),
        (user.put_bucket_acl, {"ACL": "public-read"}),
        (user.put_bucket_versioning, {"VersioningConfiguration": {"Status": "Suspended"}}),
        (user.put_bucket_lifecycle_configuration, {"LifecycleConfiguration": expiry}),
        (user.put_bucket_notification_configuration, {"NotificationConfiguration": {}}),
        (user.delete_public_access_block, {}),
        (user.delete_bucket_encryption, {}),
        (user.delete_bucket_replication, {}),
        (user.delete_bucket_tagging, {}),
        (user.delete_bucket_cors, {}),
        (user.delete_bucket, {}),
    ]:
        with pytest.raises(user.exceptions.ClientError, match="AccessDenied"):
            change(**bucket, **arguments)
    assert "policy objects: it allows less than in MinIO" in cluster.adminctl("policy", "list").stderr


def test_enabling_and_disabling_are_separate_permissions(cluster):
    def is_allowed(keys, kind, verb):
        env = os.environ | dict(zip(("HOLDFAST_ROOT_USER", "HOLDFAST_ROOT_PASSWORD"), keys, strict=True))
        command = (BIN / "adminctl", "--endpoint", cluster.endpoints[0], kind, verb, "target")
        return run(*command, env=env, check=False).returncode == 0

    cluster.adminctl("user", "add", "target")
    cluster.adminctl("group", "add", "target", "target")
    enabler = add_user(cluster, "enabler", allow("admin:EnableUser admin:EnableGroup"))
    disabler = add_user(cluster, "disabler", allow("admin:DisableUser admin:DisableGroup"))
    for kind in ("user", "group"):
        assert not is_allowed(enabler, kind, "disable")
        assert not is_allowed(disabler, kind, "enable")
        assert is_allowed(enabler, kind, "enable")
    assert is_allowed(disabler, "user", "disable")
