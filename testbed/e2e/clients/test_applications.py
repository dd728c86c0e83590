"""What web applications do with their buckets, step by step: the calls and headers of the clients that they use, with
the rights that their guides give them."""

import hashlib
import io
import json
import os

import boto3
import botocore.auth
import botocore.config
import pytest
import urllib3
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from harness import BIN, client, run, shared
from support.s3_calls import allow_public_acls

PART = 5 << 20
XML = {"content-type": "application/xml"}


@pytest.fixture(scope="module")
def store():
    with shared(1, 1) as cluster:
        yield cluster


def keys(store):
    """Root's, as clients of AWS's take them."""
    return {"aws_access_key_id": store.facts["access_key"], "aws_secret_access_key": store.facts["secret_key"]}


def allow(action, resource, **more):
    """A policy of one statement."""
    statement = {"Effect": "Allow", "Action": action, "Resource": resource} | more
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def add_user(store, name, policy, folder):
    """A user with a policy of his own; his keys."""
    (folder / "policy.json").write_text(policy)
    store.adminctl("policy", "set", f"{name}-readwrite", folder / "policy.json")
    command = ("user", "add", name, "--password-file", "-", "--policy", f"{name}-readwrite")
    run(BIN / "adminctl", "--endpoint", store.endpoints[0], *command, env=os.environ | store.login, input="pass-word")
    return name, "pass-word"


def refused(call, **kwargs):
    """The code with which a call is refused."""
    with pytest.raises(ClientError) as error:
        call(**kwargs)
    return error.value.response["Error"]["Code"]


def test_mastodon(store, folder):
    """Uploads media for everybody, fetches large ones by their parts, hides those of suspended accounts, and deletes in
    batches. It may do all with objects, and nothing with their bucket."""
    root = store.s3()
    root.create_bucket(Bucket="mastodata")
    allow_public_acls(root, "mastodata")
    of_objects = allow("s3:*", "arn:aws:s3:::mastodata/*")
    s3 = client(store.endpoints[0], *add_user(store, "mastodon", of_objects, folder))
    picture = {"Bucket": "mastodata", "Key": "accounts/avatars/109/001/original/9f8e.png"}
    video = {"Bucket": "mastodata", "Key": "media_attachments/files/109/002/original/7d6c.mp4"}
    headers = {"ACL": "public-read", "CacheControl": "public, max-age=315576000, immutable"}

    def seen(path, **kwargs):
        return urllib3.request("GET", f"{store.endpoints[0]}/mastodata/{path}", **kwargs)

    s3.put_object(**picture, **headers, ContentType="image/png", Body=b"a picture")
    parts = [os.urandom(PART), b"the end"]
    upload = s3.create_multipart_upload(**video, **headers, ContentType="video/mp4", ChecksumAlgorithm="CRC32")
    upload = {"UploadId": upload["UploadId"], **video}
    sent = []
    for number, part in enumerate(parts, 1):
        answer = s3.upload_part(**upload, PartNumber=number, Body=part, ChecksumAlgorithm="CRC32")
        sent.append({"PartNumber": number, "ETag": answer["ETag"], "ChecksumCRC32": answer["ChecksumCRC32"]})
    size = sum(map(len, parts))
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": sent}, MpuObjectSize=size)

    shown = seen(video["Key"])
    assert (shown.status, shown.data) == (200, b"".join(parts))
    assert (shown.headers["content-type"], shown.headers["cache-control"]) == ("video/mp4", headers["CacheControl"])
    assert s3.head_object(**video, PartNumber=1)["PartsCount"] == 2
    fetched = [s3.get_object(**video, PartNumber=number) for number in (1, 2)]
    assert [part["Body"].read() for part in fetched] == parts
    assert fetched[1]["ContentRange"] == f"bytes {PART}-{size - 1}/{size}", "where it writes the part"

    s3.put_object_acl(**picture, ACL="private")
    assert seen(picture["Key"]).status == 403
    s3.put_object_acl(**picture, ACL="public-read")
    assert seen(picture["Key"]).data == b"a picture"
    assert refused(s3.put_object_acl, Bucket="mastodata", Key="gone", ACL="private") == "NoSuchKey", "which it expects"

    # For those who upload without access control lists.
    everybody = allow("s3:GetObject", "arn:aws:s3:::mastodata/*", Principal={"AWS": "*"})
    root.put_bucket_policy(Bucket="mastodata", Policy=everybody)
    rule = {"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}
    root.put_bucket_cors(Bucket="mastodata", CORSConfiguration={"CORSRules": [rule]})
    s3.put_object(**picture, Body=b"another")
    shown = seen(picture["Key"], headers={"origin": "https://social.example"})
    assert (shown.data, shown.headers["access-control-allow-origin"]) == (b"another", "*")
    assert seen("").status == 403, "nobody lists them"

    keys = [picture["Key"], video["Key"], *(f"media_attachments/{number}" for number in range(998))]
    batch = {"Objects": [{"Key": key} for key in keys], "Quiet": True}
    assert "Deleted" not in s3.delete_objects(Bucket="mastodata", Delete=batch)
    assert root.list_objects_v2(Bucket="mastodata")["KeyCount"] == 0


def test_gitlab(store, folder):
    """Rails signs URLs, by which Workhorse uploads what runners send it. Rails then copies the file to its place, in
    parts if it is large. Logs and archives are read in ranges."""
    store.s3().create_bucket(Bucket="artifacts")
    rights = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListBucket"]
    keys = add_user(store, "gitlab", allow(rights, ["arn:aws:s3:::artifacts", "arn:aws:s3:::artifacts/*"]), folder)
    s3 = client(store.endpoints[0], *keys)

    def ask(method, key, query="", headers=None, body=None, **unsigned):
        """Uses a URL that is signed with some headers."""
        request = AWSRequest(method, f"{store.endpoints[0]}/artifacts/{key}{query}", headers=headers)
        botocore.auth.S3SigV4QueryAuth(Credentials(*keys), "s3", "us-east-1", expires=15_300).add_auth(request)
        return urllib3.request(method, request.url, headers=(headers or {}) | unsigned, body=body)

    parts = [os.urandom(PART), os.urandom(PART), b"the end"]
    archive, uploaded, final = b"".join(parts), "tmp/uploads/1766-12-0001", "@hashed/6b/86/6b86b2/1/artifacts.zip"
    upload = s3.create_multipart_upload(Bucket="artifacts", Key=uploaded)["UploadId"]
    listed = ""
    for number, part in enumerate(parts, 1):
        tag = ask("PUT", uploaded, f"?partNumber={number}&uploadId={upload}", body=part).headers["etag"].strip('"')
        assert tag == hashlib.md5(part).hexdigest(), "Workhorse compares them"
        listed += f"<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>"
    answer = ask("POST", uploaded, f"?uploadId={upload}", XML, body)
    assert answer.status == 200 and b"<CompleteMultipartUploadResult" in answer.data, answer.data

    copy = {"Bucket": "artifacts", "Key": final}
    copy["UploadId"] = s3.create_multipart_upload(**copy, ACL="private", ContentType="application/zip")["UploadId"]
    # Both ends are part of a range, so its parts are a byte larger than their size.
    ranges = [(0, PART), (PART + 1, 2 * PART + 1), (2 * PART + 2, len(archive) - 1)]
    copied = []
    for number, (first, last) in enumerate(ranges, 1):
        source = {"CopySource": f"artifacts/{uploaded}", "CopySourceRange": f"bytes={first}-{last}"}
        tag = s3.upload_part_copy(**copy, **source, PartNumber=number)["CopyPartResult"]["ETag"]
        copied.append({"PartNumber": number, "ETag": tag})
    s3.complete_multipart_upload(**copy, MultipartUpload={"Parts": copied})
    assert ask("DELETE", uploaded).status == 204

    whole = ask("GET", final)
    assert (whole.data, whole.headers["accept-ranges"], whole.headers["content-type"]) == (
        archive,
        "bytes",
        "application/zip",
    )
    directory = ask("GET", final, range=f"bytes={2 * PART}-")
    assert (directory.status, directory.data) == (206, b"the end"), "how it finds the files in an archive"

    log = b"a line of the log\n" * 8_000
    answer = ask("PUT", f"{uploaded}-log", body=log)
    assert answer.headers["etag"].strip('"') == hashlib.md5(log).hexdigest()
    s3.copy_object(Bucket="artifacts", Key="job.log", CopySource=f"/artifacts/{uploaded}-log", ACL="private")
    s3.delete_object(Bucket="artifacts", Key=f"{uploaded}-log")
    chunks = [ask("GET", "job.log", range=f"bytes={first}-{first + (128 << 10) - 1}") for first in (0, 128 << 10)]
    assert b"".join(chunk.data for chunk in chunks) == log
    assert chunks[1].headers["content-range"] == f"bytes {128 << 10}-{len(log) - 1}/{len(log)}"
    name = "?response-content-disposition=attachment%3B%20filename%3D%22job.log%22&response-content-type=text%2Fplain"
    saved = ask("GET", "job.log", name).headers
    assert (saved["content-disposition"], saved["content-type"]) == ('attachment; filename="job.log"', "text/plain")

    given_up = s3.create_multipart_upload(Bucket="artifacts", Key=uploaded)["UploadId"]
    assert ask("DELETE", uploaded, f"?uploadId={given_up}").status == 204
    there = s3.list_objects_v2(Bucket="artifacts")["Contents"]
    assert [entry["Key"] for entry in there] == [final, "job.log"]


def test_plane(store, monkeypatch):
    """Its example of variables leaves the region empty, and so requests are signed for none. People upload by signed
    forms and read by signed URLs; Plane looks at what has come, and keeps copies and exports."""
    # Signers in Python, which Plane has; the tests' own refuse to sign for no region.
    for kind, signer in {"s3v4": "S3SigV4Auth", "s3v4-query": "S3SigV4QueryAuth"}.items():
        monkeypatch.setitem(botocore.auth.AUTH_TYPE_MAPS, kind, getattr(botocore.auth, signer))
    s3 = boto3.client(
        "s3",
        endpoint_url=store.endpoints[0],
        aws_access_key_id=store.facts["access_key"],
        aws_secret_access_key=store.facts["secret_key"],
        region_name="",
        config=botocore.config.Config(signature_version="s3v4"),
    )
    assert refused(s3.head_bucket, Bucket="uploads") == "404"
    s3.create_bucket(Bucket="uploads")

    asset, image = {"Bucket": "uploads", "Key": "5f1c/0a1b-über uns.png"}, b"a picture"
    fields = {"Content-Type": "image/png", "key": asset["Key"]}
    conditions = [{"bucket": "uploads"}, ["content-length-range", 1, 20], *({name: fields[name]} for name in fields)]
    form = s3.generate_presigned_post(**asset, Fields=fields, Conditions=conditions)

    def send(file):
        chosen = {"file": ("über uns.png", file, "image/png")}
        return urllib3.request("POST", form["url"], fields=form["fields"] | chosen, headers={"origin": "http://plane"})

    assert (send(image * 3).status, send(image).status) == (400, 204)
    known = s3.head_object(**asset)
    assert (known["ContentLength"], known["ContentType"], known["Metadata"]) == (len(image), "image/png", {})
    how = "inline; filename*=UTF-8''%C3%BCber%20uns.png"
    url = s3.generate_presigned_url("get_object", asset | {"ResponseContentDisposition": how})
    shown = urllib3.request("GET", url)
    assert (shown.data, shown.headers["content-disposition"]) == (image, how)

    s3.copy_object(Bucket="uploads", Key="5f1c/copy.png", CopySource=asset)
    export = {"ACL": "public-read", "ContentType": "application/zip"}
    s3.upload_fileobj(io.BytesIO(b"an export"), "uploads", "5f1c/export.zip", ExtraArgs=export)
    url = s3.generate_presigned_url("get_object", {"Bucket": "uploads", "Key": "5f1c/export.zip"}, ExpiresIn=604_800)
    assert urllib3.request("GET", url).data == b"an export"

    # Its command for older installations: what is there stays public, what comes is not.
    there = [entry["Key"] for entry in s3.list_objects_v2(Bucket="uploads")["Contents"]]
    assert there == [asset["Key"], "5f1c/copy.png", "5f1c/export.zip"]
    public = allow("s3:GetObject", [f"arn:aws:s3:::uploads/{key}" for key in there], Principal="*")
    s3.put_bucket_policy(Bucket="uploads", Policy=public)
    s3.put_object(Bucket="uploads", Key="5f1c/later.png", Body=b"")
    statuses = [
        urllib3.request("GET", f"{store.endpoints[0]}/uploads/5f1c/{name}.png").status for name in ("copy", "later")
    ]
    assert statuses == [200, 403]
    deleted = s3.delete_objects(Bucket="uploads", Delete={"Objects": [{"Key": key} for key in there]})["Deleted"]
    assert [entry["Key"] for entry in deleted] == there


def test_urls_as_boto3_signs_them(store):
    """Unless it is told otherwise, boto3 signs URLs for us-east-1 by version 2."""
    s3, file = store.s3(), {"Bucket": "old", "Key": "über uns+1.txt"}
    s3.create_bucket(Bucket="old")
    how = {"ContentType": "text/plain", "Metadata": {"colour": "red"}}
    url = s3.generate_presigned_url("put_object", file | how)
    assert "AWSAccessKeyId=" in url and "X-Amz-" not in url
    headers = {"content-type": "text/plain", "x-amz-meta-colour": "red"}
    assert urllib3.request("PUT", url, body=b"text", headers=headers | {"x-amz-meta-colour": "blue"}).status == 403
    assert urllib3.request("PUT", url, body=b"text", headers=headers).status == 200
    assert s3.head_object(**file)["Metadata"] == {"colour": "red"}
    name = 'attachment; filename="a b.txt"'
    url = s3.generate_presigned_url("get_object", file | {"ResponseContentDisposition": name})
    shown = urllib3.request("GET", url)
    assert (shown.data, shown.headers["content-disposition"]) == (b"text", name)
    assert urllib3.request("GET", f"{url}&acl").status == urllib3.request("DELETE", url).status == 403
    ended = urllib3.request("GET", s3.generate_presigned_url("get_object", file, ExpiresIn=-5))
    assert ended.status == 403 and b"Request has expired" in ended.data
    listed = urllib3.request("GET", s3.generate_presigned_url("list_objects_v2", {"Bucket": "old", "Prefix": "ü"}))
    assert listed.status == 400 and b"signature_version = s3v4" in listed.data

    session = boto3.client("sts", endpoint_url=store.endpoints[0], region_name="us-east-1", **keys(store))
    lent = session.assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="any")["Credentials"]
    borrowed = boto3.client(
        "s3",
        endpoint_url=store.endpoints[0],
        region_name="us-east-1",
        aws_access_key_id=lent["AccessKeyId"],
        aws_secret_access_key=lent["SecretAccessKey"],
        aws_session_token=lent["SessionToken"],
    )
    assert urllib3.request("GET", borrowed.generate_presigned_url("get_object", file)).data == b"text"
