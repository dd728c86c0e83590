"""The holder of a presigned URL can do only what its signer has signed."""

import base64
import hashlib
import json
from urllib.parse import quote

import pytest
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import shared
from support.console_api import send

DELETE = "<Delete><Object><Key>{}</Key></Object></Delete>"


@pytest.fixture(scope="module")
def node():
    with shared(1, 1) as cluster:
        cluster.s3().create_bucket(Bucket="docs", ObjectLockEnabledForBucket=True)
        cluster.s3().put_object(Bucket="docs", Key="secret", Body=b"kept")
        yield cluster


def presign(node, method, target, headers=None):
    """A URL of Version 4 that signs the query of `target` and these headers."""
    request = AWSRequest(method, node.endpoints[0] + target, headers)
    keys = Credentials(node.facts["access_key"], node.facts["secret_key"])
    S3SigV4QueryAuth(keys, "s3", "us-east-1").add_auth(request)
    return request.url


def md5(text):
    return base64.b64encode(hashlib.md5(text.encode()).digest()).decode()


def code_of(response):
    return response.data.decode().partition("<Code>")[2].partition("<")[0] or response.status


@pytest.mark.parametrize(
    "operation", ["list_objects", "list_objects_v2", "list_object_versions", "list_multipart_uploads", "list_buckets"]
)
def test_a_listing_needs_version_4(node, operation):
    parameters = {"Prefix": "shared"} | ({} if operation == "list_buckets" else {"Bucket": "docs"})
    url = node.s3().generate_presigned_url(operation, parameters)
    assert "AWSAccessKeyId=" in url and "prefix=shared&" in url
    response = send(url.replace("prefix=shared&", ""))
    assert response.status in (400, 403) and b"secret" not in response.data
    url = node.s3(signature_version="s3v4").generate_presigned_url(operation, parameters)
    assert [send(it).status for it in (url, url.replace("prefix=shared&", ""))] == [200, 403]


def test_version_2_cannot_hide_a_signed_part_in_its_neighbour(node):
    s3, at = node.s3(), {"Bucket": "docs", "Key": "draft"}
    first = s3.put_object(**at, Body=b"first")["VersionId"]
    s3.put_object(**at, Body=b"second")
    url = s3.generate_presigned_url("get_object", at | {"VersionId": first, "ResponseContentType": "a/b&c"})
    assert send(url).data == b"first"
    hidden = url.replace(f"versionId={first}&", "").replace("%26c", f"%26c%26versionId%3D{first}")
    assert code_of(send(hidden)) == "InvalidRequest"

    def add_header(request, **_):
        request.headers["x-amz-sdk-version"] = "1"

    s3.meta.events.register("before-sign.s3.PutObject", add_header)
    url = s3.generate_presigned_url("put_object", at | {"Tagging": "a=b"})
    assert send(url, "PUT", "third").status == 200
    hidden = url.replace("&x-amz-sdk-version=1", "").replace("x-amz-tagging", "x-amz-sdk-version%3A1%0Ax-amz-tagging")
    assert code_of(send(hidden, "PUT", "untagged")) == "InvalidArgument"


def test_a_body_that_deletes_or_grants_must_be_signed(node):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::docs/*"}
    for method, target, body in [
        ("POST", "/docs?delete", DELETE.format("secret")),
        ("PUT", "/docs?policy", json.dumps({"Version": "2012-10-17", "Statement": [statement]})),
        ("PUT", "/docs/secret?legal-hold", "<LegalHold><Status>OFF</Status></LegalHold>"),
        ("PUT", "/minio/admin/v3/add-canned-policy?name=new", "{}"),
        ("POST", "/?Action=GetCallerIdentity", "Action=AssumeRole"),
    ]:
        url = presign(node, method, target)
        own = {"Content-MD5": md5(body), "x-amz-content-sha256": hashlib.sha256(body.encode()).hexdigest()}
        for response in (
            send(url, method, body),
            send(url, method, body, own),
            send(url, method, iter([body.encode()])),
        ):
            assert response.status == 403 and b"does not sign its body" in response.data, target
    url = node.s3().generate_presigned_url("put_bucket_versioning", {"Bucket": "docs", "VersioningConfiguration": {}})
    assert "AWSAccessKeyId=" in url and send(url, "PUT", "<VersioningConfiguration/>").status == 403

    body, other = DELETE.format("old"), DELETE.format("secret")
    url = presign(node, "POST", "/docs?delete", {"Content-MD5": md5(body)})
    assert [code_of(send(url, "POST", it, {"Content-MD5": md5(body)})) for it in (body, other)] == [200, "BadDigest"]
    url = presign(node, "PUT", "/docs/secret?acl&x-amz-acl=private")
    assert send(url, "PUT").status == 200
    assert node.s3().get_object(Bucket="docs", Key="secret")["Body"].read() == b"kept"


def test_an_unsigned_header_does_not_replace_a_signed_parameter(node):
    url = presign(node, "PUT", f"/docs/photo?Content-Type=image%2Fpng&Content-MD5={quote(md5('photo'), '')}")
    assert code_of(send(url, "PUT", "page", {"Content-MD5": md5("page")})) == "BadDigest"
    assert send(url, "PUT", "photo", {"Content-Type": "text/html"}).status == 200
    assert node.s3().head_object(Bucket="docs", Key="photo")["ContentType"] == "image/png"


def test_a_hash_in_the_url_cannot_be_turned_off(node):
    url = presign(node, "PUT", f"/docs/photo?X-Amz-Content-Sha256={hashlib.sha256(b'photo').hexdigest()}")
    unsigned = {"x-amz-content-sha256": "UNSIGNED-PAYLOAD"}
    assert [code_of(send(url, "PUT", it, unsigned)) for it in ("photo", "page")] == [200, "XAmzContentSHA256Mismatch"]


@pytest.mark.parametrize("version", [None, "s3v4"])
def test_added_headers_are_refused(node, version):
    s3, at = node.s3(signature_version=version), {"Bucket": "docs", "Key": "secret"}
    assert send(s3.generate_presigned_url("get_object", at), headers={"x-holdfast-record": "true"}).status == 403
    url = s3.generate_presigned_url("put_object", at | {"Key": "upload"})
    for name, value in {
        "x-amz-copy-source": "/docs/secret",
        "x-amz-acl": "public-read",
        "x-amz-grant-read": "id=other",
        "x-amz-tagging": "a=b",
        "x-amz-object-lock-legal-hold": "ON",
    }.items():
        assert send(url, "PUT", "", {name: value}).status == 403, name
        assert send(f"{url}&{name}={quote(value, '')}", "PUT", "").status == 403, name
