"""What common clients send and expect beyond the basics: Terraform, browsers, Bun, rclone."""

import datetime
import json

import pytest
import urllib3
from botocore.exceptions import ClientError
from harness import Cluster, client, shared


@pytest.fixture(scope="module")
def node():
    with shared(1, 4) as cluster:
        yield cluster


def code_of(call, **arguments):
    with pytest.raises(ClientError) as refused:
        call(**arguments)
    return refused.value.response["Error"]["Code"]


def test_create_bucket_stores_its_tags(node):
    s3 = node.s3()
    tags = [{"Key": "team", "Value": "web"}, {"Key": "tier", "Value": ""}]
    s3.create_bucket(Bucket="tagged", CreateBucketConfiguration={"Tags": tags})
    assert s3.get_bucket_tagging(Bucket="tagged")["TagSet"] == tags
    twice = {"Tags": [tags[0], tags[0]]}
    assert code_of(s3.create_bucket, Bucket="twice", CreateBucketConfiguration=twice) == "InvalidTag"
    assert code_of(s3.get_bucket_location, Bucket="twice") == "NoSuchBucket"


def test_tags_at_creation_need_the_permission_to_tag(node, tmp_path):
    allow = {"Effect": "Allow", "Action": "s3:CreateBucket", "Resource": "arn:aws:s3:::*"}
    deny = {"Effect": "Deny", "Action": "s3:PutBucketTagging", "Resource": "arn:aws:s3:::*"}
    (tmp_path / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]}))
    (tmp_path / "secret").write_text("creator-secret")
    node.adminctl("policy", "set", "creator", tmp_path / "policy.json")
    node.adminctl("user", "add", "creator", "--policy", "creator", "--password-file", tmp_path / "secret")
    s3 = client(node.endpoints[0], "creator", "creator-secret")
    tags = {"Tags": [{"Key": "a", "Value": "b"}]}
    assert code_of(s3.create_bucket, Bucket="denied", CreateBucketConfiguration=tags) == "AccessDenied"
    s3.create_bucket(Bucket="denied")


def test_requests_for_the_default_are_accepted(node):
    s3 = node.s3()
    s3.create_bucket(Bucket="defaults")
    s3.put_object(Bucket="defaults", Key="k", Body=b"v", StorageClass="REDUCED_REDUNDANCY")
    assert s3.get_object(Bucket="defaults", Key="k")["Body"].read() == b"v"
    s3.put_bucket_notification_configuration(Bucket="defaults", NotificationConfiguration={})
    s3.put_bucket_logging(Bucket="defaults", BucketLoggingStatus={})
    s3.put_bucket_request_payment(Bucket="defaults", RequestPaymentConfiguration={"Payer": "BucketOwner"})
    queue = {"QueueConfigurations": [{"QueueArn": "arn:minio:sqs::1:webhook", "Events": ["s3:ObjectCreated:*"]}]}
    unknown_target = {"Bucket": "defaults", "NotificationConfiguration": queue}
    assert code_of(s3.put_bucket_notification_configuration, **unknown_target) == "InvalidArgument"
    for call, arguments in [
        (s3.put_bucket_logging, {"BucketLoggingStatus": {"LoggingEnabled": {"TargetBucket": "b", "TargetPrefix": ""}}}),
        (s3.put_bucket_request_payment, {"RequestPaymentConfiguration": {"Payer": "Requester"}}),
    ]:
        assert code_of(call, Bucket="defaults", **arguments) == "NotImplemented"


def test_a_missing_bucket_is_reported_first(node):
    s3 = node.s3()
    for call, arguments in [
        (s3.put_bucket_versioning, {"VersioningConfiguration": {"Status": "Enabled"}}),
        (s3.put_bucket_policy, {"Policy": "not JSON"}),
        (s3.put_bucket_tagging, {"Tagging": {"TagSet": [{"Key": "aws:x", "Value": ""}]}}),
        (s3.put_object, {"Key": "k", "StorageClass": "GLACIER"}),
        (s3.put_object, {"Key": "k", "ServerSideEncryption": "AES256"}),
        (s3.get_object, {"Key": "k", "VersionId": "not a version"}),
        (s3.get_object_retention, {"Key": "k"}),
        (s3.list_parts, {"Key": "k", "UploadId": "not an id"}),
    ]:
        assert code_of(call, Bucket="missing", **arguments) == "NoSuchBucket", arguments


@pytest.mark.parametrize("key", ["a\x01b", "a\x1b[0m", "a\uffff", "a\r\n<&>"])
def test_errors_can_be_parsed_whatever_the_key_holds(node, key):
    s3 = node.s3()
    s3.create_bucket(Bucket="errors")
    assert code_of(s3.get_object, Bucket="errors", Key=key) == "NoSuchKey"


def test_multipart_responses_say_when_lifecycle_aborts_the_upload(node):
    s3 = node.s3()
    s3.create_bucket(Bucket="aborts")
    rule = {
        "ID": "stale uploads",
        "Status": "Enabled",
        "Filter": {"Prefix": "tmp/"},
        "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 2},
    }
    s3.put_bucket_lifecycle_configuration(Bucket="aborts", LifecycleConfiguration={"Rules": [rule]})
    created = s3.create_multipart_upload(Bucket="aborts", Key="tmp/a")
    listed = s3.list_parts(Bucket="aborts", Key="tmp/a", UploadId=created["UploadId"])
    for response in (created, listed):
        left = response["AbortDate"] - datetime.datetime.now(datetime.UTC)
        assert datetime.timedelta(days=1, hours=23) < left <= datetime.timedelta(days=3)
        assert response["AbortRuleId"] == "stale uploads"
    assert "AbortDate" not in s3.create_multipart_upload(Bucket="aborts", Key="kept")


def preflight(url, origin):
    asked = {"Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "content-type"}
    return urllib3.request("OPTIONS", url, headers={"Origin": origin, **asked})


@pytest.mark.parametrize(
    "settings, allowed",
    [
        ({}, {}),
        ({"MINIO_REGION": "us-east-1"}, {"https://a.app.example:8443": "*", "https://other.example": "*"}),
        ({"MINIO_REGION": "us-east-1", "HOLDFAST_CORS_ALLOW_ORIGIN": "off"}, {}),
        (
            {"MINIO_API_CORS_ALLOW_ORIGIN": "https://*.app.example:*,https://b.example"},
            {"https://a.app.example:8443": "https://a.app.example:8443"},
        ),
    ],
)
def test_buckets_without_cors_rules_use_the_default(folder, request, settings, allowed):
    node = Cluster(folder, 1, 1, env=settings)
    request.addfinalizer(node.down)
    s3 = node.s3(signature_version="s3v4")
    s3.create_bucket(Bucket="web")
    url = s3.generate_presigned_url("put_object", {"Bucket": "web", "Key": "k"})
    for origin in ("https://a.app.example:8443", "https://other.example"):
        upload = urllib3.request("PUT", url, body=b"v", headers={"Origin": origin})
        assert upload.status == 200
        for response in (preflight(url, origin), upload):
            assert response.headers.get("Access-Control-Allow-Origin") == allowed.get(origin)
            assert "Access-Control-Allow-Credentials" not in response.headers
        assert ("ETag" in upload.headers.get("Access-Control-Expose-Headers", "")) == (origin in allowed)
    own = {"AllowedOrigins": ["https://own.example"], "AllowedMethods": ["PUT"], "AllowedHeaders": ["*"]}
    s3.put_bucket_cors(Bucket="web", CORSConfiguration={"CORSRules": [own]})
    assert preflight(url, "https://a.app.example:8443").status == 403
    assert preflight(url, "https://own.example").status == 200
