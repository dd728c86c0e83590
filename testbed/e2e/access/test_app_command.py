"""`adminctl app`: a bucket and a key that is limited to it, and their later life."""

import json
import os
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from botocore.exceptions import ClientError
from harness import BIN, Cluster, client, run, shared


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with shared(1, 1, tls=True, env={"HOLDFAST_REGION": "eu-home-1"}) as made:
        yield made


def connect(settings: dict[str, Any]) -> Any:
    return client(settings["endpoint"], settings["access_key"], settings["secret_key"], ca=settings["ca_file"])


def refusal(cluster: Cluster, *args: str) -> str:
    done = cluster.adminctl("app", *args, check=False)
    assert done.returncode == 1 and not done.stdout
    return str(done.stderr)


def test_the_printed_variables_are_all_that_boto3_needs(cluster: Cluster) -> None:
    variables = dict(line.split("=", 1) for line in cluster.adminctl("app", "add", "printed").stdout.splitlines())
    assert (variables["AWS_REGION"], variables["S3_BUCKET"]) == ("eu-home-1", "printed")
    program = "import boto3; boto3.client('s3').put_object(Bucket='printed', Key='k', ACL='private', Tagging='a=b')"
    run(sys.executable, "-c", program, env=variables | {"AWS_EC2_METADATA_DISABLED": "true"})
    cluster.s3().head_object(Bucket="printed", Key="k")


def test_a_key_reaches_only_the_objects_of_its_bucket(cluster: Cluster) -> None:
    root = cluster.s3()
    for bucket in ("photos", "photos-private"):
        root.create_bucket(Bucket=bucket)
        root.put_object(Bucket=bucket, Key="old", Body=b"old")
    root.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    settings = cluster.ask("app", "add", "gallery", "--bucket", "photos")
    writer, reader = connect(settings), connect(cluster.ask("app", "add", "frame", "--bucket=photos", "--read-only"))
    version = writer.put_object(Bucket="photos", Key="new", Body=b"new")["VersionId"]
    assert writer.head_object(Bucket="photos", Key="new", VersionId=version)["ContentLength"] == 3
    assert [it["Key"] for it in reader.list_objects_v2(Bucket="photos")["Contents"]] == ["new", "old"]
    assert reader.get_object(Bucket="photos", Key="old")["Body"].read() == b"old"
    for forbidden in [
        lambda: reader.put_object(Bucket="photos", Key="new"),
        lambda: reader.delete_object(Bucket="photos", Key="new"),
        lambda: writer.get_object(Bucket="photos-private", Key="old"),
        lambda: writer.delete_object(Bucket="photos", Key="new", VersionId=version),
        lambda: writer.delete_bucket_policy(Bucket="photos"),
        lambda: writer.create_bucket(Bucket="another"),
    ]:
        with pytest.raises(ClientError, match="AccessDenied"):
            forbidden()
    keys = {"HOLDFAST_ROOT_USER": settings["access_key"], "HOLDFAST_ROOT_PASSWORD": settings["secret_key"]}
    options = ("--endpoint", settings["endpoint"], "--ca", settings["ca_file"])
    another = run(BIN / "adminctl", *options, "accesskey", "create", env=os.environ | keys, check=False)
    assert "AccessDenied" in another.stderr
    assert {"name": "frame", "bucket": "photos", "access": "read-only", "access_keys": 1} in cluster.ask("app", "list")


def test_a_repeated_add_changes_nothing_and_finishes_an_interrupted_one(cluster: Cluster) -> None:
    first = cluster.ask("app", "add", "again")
    assert "app rotate" in refusal(cluster, "add", "again")
    assert "other access" in refusal(cluster, "add", "again", "--bucket", "typo")
    cluster.adminctl("user", "add", "person")
    assert "not an application" in refusal(cluster, "add", "person")
    assert "no application person" in refusal(cluster, "remove", "person")
    assert not {"typo", "person"} & {it["Name"] for it in cluster.s3().list_buckets()["Buckets"]}
    connect(first).put_object(Bucket="again", Key="k")
    # The states after the last steps but one and two.
    for undo in [("accesskey", "remove", first["access_key"]), ("user", "remove", "again")]:
        cluster.adminctl(*undo)
        connect(cluster.ask("app", "add", "again")).head_object(Bucket="again", Key="k")


def test_keys_are_rotated_without_a_pause_and_end_with_their_application(cluster: Cluster) -> None:
    old = cluster.ask("app", "add", "rotated", "--bucket", "kept")
    connect(old).put_object(Bucket="kept", Key="k")
    done = cluster.adminctl("--json", "app", "rotate", "rotated")
    new = json.loads(done.stdout)
    assert new["bucket"] == "kept" and f"`adminctl accesskey remove {old['access_key']}`" in done.stderr
    for settings in (old, new):
        connect(settings).head_object(Bucket="kept", Key="k")
    cluster.adminctl("app", "remove", "rotated")
    for settings in (old, new):
        with pytest.raises(ClientError, match="InvalidAccessKeyId"):
            connect(settings).list_objects_v2(Bucket="kept")
    assert "app-rotated" not in [it["policy"] for it in cluster.ask("policy", "list")]
    cluster.s3().head_object(Bucket="kept", Key="k")
