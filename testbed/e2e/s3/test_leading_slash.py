"""Buckets that drop the leading slash of keys, as MinIO does (INV-GATE-5)."""

import pytest
import urllib3
from botocore.exceptions import ClientError
from harness import shared
from minio_server import MC, MINIO, running_minio
from support.imports import import_step
from support.s3_calls import error_of


@pytest.fixture(scope="module")
def cluster():
    with shared(2, 2) as made:
        yield made


def keys(s3, bucket, **options):
    return [found["Key"] for found in s3.list_objects_v2(Bucket=bucket, **options).get("Contents", [])]


def use_slashes(s3, bucket):
    """Uses keys with leading slashes in every kind of request, and returns what it saw."""
    at = {"Bucket": bucket}
    seen = [s3.get_object(**at, Key="/old")["Body"].read()]
    for key in ("/a", "//b", "/c//d", "/e/", "/f//"):
        s3.put_object(**at, Key=key, Body=b"" if key.endswith("/") else key.encode())
    for key in ("/", "/./g", "/x/../h"):
        with pytest.raises(ClientError) as refused:
            s3.put_object(**at, Key=key)
        seen.append(refused.value.response["ResponseMetadata"]["HTTPStatusCode"])
    s3.copy_object(**at, Key="/copy", CopySource={**at, "Key": "/c//d"})
    s3.put_object_tagging(**at, Key="/copy", Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    seen.append(s3.get_object_tagging(**at, Key="copy")["TagSet"])
    created = s3.create_multipart_upload(**at, Key="/parts")
    s3.create_multipart_upload(**at, Key="/parts-2")
    upload = {**at, "Key": "/parts", "UploadId": created["UploadId"]}
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
    seen += [[it["Key"] for it in s3.list_multipart_uploads(**at, Prefix="/parts")["Uploads"]], created["Key"]]
    seen.append(
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})["Key"]
    )
    form = s3.generate_presigned_post(bucket, "/form")
    with urllib3.PoolManager() as pool:
        seen.append(pool.request("POST", form["url"], fields=form["fields"] | {"file": ("f", b"posted")}).status)
        seen.append(pool.request("GET", s3.generate_presigned_url("get_object", {**at, "Key": "/form"})).data)
    seen += [keys(s3, bucket), keys(s3, bucket, Prefix="/c/"), keys(s3, bucket, StartAfter="/c")]
    s3.delete_object(**at, Key="/a")
    deleted = s3.delete_objects(**at, Delete={"Objects": [{"Key": "/b"}, {"Key": "/c//d"}]})["Deleted"]
    return [*seen, sorted(it["Key"] for it in deleted), keys(s3, bucket)]


@pytest.mark.skipif(not (MINIO and MC), reason="MinIO's server and client are not installed")
def test_an_imported_bucket_treats_slashes_as_minio_does(cluster, tmp_path):
    with running_minio(tmp_path) as minio:
        for bucket, options in [("uploads", []), ("skipped", ["--skip-setting", "leading-slash"])]:
            minio.s3.create_bucket(Bucket=bucket)
            minio.s3.put_object(Bucket=bucket, Key="/old", Body=b"old")
            import_step(minio, cluster, "run", "--bucket", bucket, *options)
            import_step(minio, cluster, "finish", "--bucket", bucket)
        assert use_slashes(cluster.s3(), "uploads") == use_slashes(minio.s3, "uploads")
    assert [cluster.ask("bucket", "leading-slash", name) for name in ("uploads", "skipped")] == ["drop", "keep"]


def test_no_node_uses_the_earlier_value(cluster):
    """A node that has it cached may ask for a retry, but must not act on the wrong object."""
    s3 = cluster.s3(2, attempts=3)
    s3.create_bucket(Bucket="changed")
    s3.put_object(Bucket="changed", Key="a")
    s3.delete_object(Bucket="changed", Key="/a")
    cluster.adminctl("bucket", "leading-slash", "changed", "drop")
    s3.put_object(Bucket="changed", Key="/b")
    cluster.adminctl("bucket", "leading-slash", "changed", "keep")
    s3.delete_object(Bucket="changed", Key="/a")
    assert keys(s3, "changed") == ["a", "b"]


def test_a_provisioning_file_sets_it_unless_a_key_would_be_hidden(cluster, tmp_path):
    s3 = cluster.s3()
    s3.create_bucket(Bucket="declared")
    s3.put_object(Bucket="declared", Key="/a")
    file = tmp_path / "buckets.yaml"
    file.write_text("buckets:\n  - name: declared\n    leadingSlash: drop\n")
    refused = cluster.adminctl("apply", file, check=False)
    assert refused.returncode != 0 and "keys with a leading slash" in refused.stdout + refused.stderr
    s3.delete_object(Bucket="declared", Key="/a")
    cluster.adminctl("apply", file)
    s3.put_object(Bucket="declared", Key="/b")
    assert keys(s3, "declared") == ["b"]
    file.write_text(file.read_text().replace("drop", "keep"))
    cluster.adminctl("apply", file)
    assert error_of(s3.get_object, Bucket="declared", Key="/b") == "NoSuchKey"
