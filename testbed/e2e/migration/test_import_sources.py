"""`adminctl import` from an older MinIO in another region, and from SeaweedFS."""

import json
import os

import pytest
from botocore.exceptions import ClientError
from harness import BIN, client, run, shared
from minio_server import ACCESS_KEY, MC, SECRET_KEY, find_program, running_minio
from support.destination_proxy import proxy_to
from support.imports import import_step
from support.replication import root_keys
from support.s3_calls import set_versioning
from support.seaweedfs_server import WEED, running_seaweedfs

OLD_MINIO = find_program("minio", "ci-minio-2023")


@pytest.mark.skipif(not (OLD_MINIO and MC), reason="MinIO of 2023 is not installed")
def test_minio_of_2023_in_another_region_needs_no_flags(folder):
    (folder / "file").write_text("content")
    with running_minio(folder / "old", program=OLD_MINIO, MINIO_SITE_REGION="eu-west-3") as minio, shared(1, 1) as new:
        minio.mc("mb", "--with-lock", "--region", "eu-west-3", "old/site")
        minio.mc("cp", "--tags", "a=b", folder / "file", "old/site/")
        minio.mc("anonymous", "set", "download", "old/site")
        minio.mc("ilm", "rule", "add", "--prefix", "tmp/", "--expire-days", 3, "old/site")
        minio.mc("admin", "user", "add", "old", "alice", "alice-secret")
        minio.mc("admin", "policy", "attach", "old", "readwrite", "--user", "alice")
        for name in ("plan", "run", "finish"):
            import_step(minio, new, name)
        s3 = client(new.endpoints[0], "alice", "alice-secret")
        assert s3.get_object(Bucket="site", Key="file")["TagCount"] == 1
        assert "s3:GetObject" in s3.get_bucket_policy(Bucket="site")["Policy"]
        assert s3.get_bucket_lifecycle_configuration(Bucket="site")["Rules"][0]["Expiration"] == {"Days": 3}


@pytest.mark.long("CI imports from MinIO")
@pytest.mark.skipif(not WEED, reason="SeaweedFS is not installed")
def test_seaweedfs_gives_the_versions_that_its_pages_skip(folder):
    """The first page ends within `run/`, and SeaweedFS's second one has no key that sorts before that."""
    with running_seaweedfs(folder) as url, shared(1, 1) as cluster:
        old = client(url, ACCESS_KEY, SECRET_KEY, attempts=9)
        old.create_bucket(Bucket="runs")
        old.put_object(Bucket="runs", Key="early", Body=b"before versioning")
        set_versioning(old, "runs")
        keys = ["early", "run", "run", "run-old/a", "run.log", "z", *(f"run/{number}" for number in range(1010))]
        for key in keys:
            old.put_object(Bucket="runs", Key=key, Body=b"x")
        old.delete_object(Bucket="runs", Key="run-old/a")
        env = os.environ | cluster.login | {"SOURCE_ACCESS_KEY": ACCESS_KEY, "SOURCE_SECRET_KEY": SECRET_KEY}
        for name in ("run", "finish"):
            command = [BIN / "adminctl", "--endpoint", cluster.endpoints[0], "import", name, url, "--json"]
            counts = json.loads(run(*command, env=env, timeout=500).stdout)["buckets"]["runs"]
            assert (counts["versions"], counts["delete_markers"]) == (len(keys) + 1, 1)
        early = cluster.s3().get_object(Bucket="runs", Key="early", VersionId="null")
        assert early["Body"].read() == b"before versioning"


def test_a_policy_is_not_imported_without_the_block_of_public_access(pair):
    source, destination = pair
    source.s3().create_bucket(Bucket="private")
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::private/*"}
    source.s3().put_bucket_policy(Bucket="private", Policy=json.dumps({"Statement": [allow]}))

    def deny(request):
        if "publicAccessBlock" in request.query:
            request.refusal = (403, "AccessDenied")

    names = ("SOURCE_ACCESS_KEY", "SOURCE_SECRET_KEY", "HOLDFAST_ROOT_USER", "HOLDFAST_ROOT_PASSWORD")
    env = dict(zip(names, (*root_keys(source), *root_keys(destination)), strict=True))
    with proxy_to(source.endpoints[0]) as proxy:
        proxy.intercept = deny
        command = ["--endpoint", destination.endpoints[0], "import", "run", proxy.url]
        done = run(BIN / "adminctl", *command, env=env, check=False)
    with pytest.raises(ClientError, match="NoSuchBucketPolicy"):
        destination.s3().get_bucket_policy(Bucket="private")
    assert "could make the bucket public" in done.stdout + done.stderr
