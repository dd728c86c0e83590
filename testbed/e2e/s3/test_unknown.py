"""What is not there says so and touches nothing, asked by a stock client as new as there is. Every operation that its
model of S3 has and Holdfast has not is sent, so that a newer client asks more of this test by itself."""

import os

import boto3
import botocore.auth
import botocore.awsrequest
import botocore.session
import pytest
import urllib3
from botocore.exceptions import ClientError
from harness import run
from minio_server import MC
from support.s3_calls import allow_public_acls
from support.served import SERVED


def others():
    """Method and path of what the client knows and Holdfast does not serve."""
    model = botocore.session.get_session().get_service_model("s3")
    routes = {
        name: (model.operation_model(name).http["method"], model.operation_model(name).http["requestUri"])
        for name in model.operation_names
    }
    served = {routes[name] for name in SERVED}
    return sorted((name, *route) for name, route in routes.items() if route not in served and "{Bucket}" in route[1])


def send(cluster, method, path, body=b"<X/>", headers=None):
    keys = boto3.Session(cluster.facts["access_key"], cluster.facts["secret_key"]).get_credentials()
    request = botocore.awsrequest.AWSRequest(method, cluster.endpoints[0] + path, data=body, headers=headers)
    request.headers["x-amz-content-sha256"] = "UNSIGNED-PAYLOAD"
    botocore.auth.S3SigV4Auth(keys, "s3", "us-east-1").add_auth(request)
    sent = request.prepare()
    with urllib3.PoolManager(ca_certs=cluster.facts["ca"]) as pool:
        return pool.request(method, sent.url, body=sent.body, headers=dict(sent.headers), retries=False)


def test_operations_that_are_not_there_touch_nothing(checked):
    """Each is refused; object and bucket stay what they are. The story: annotations, which S3 got later than we did our
    router, were put in the place of the objects."""
    cluster, _ = checked
    s3, body = cluster.s3(1), b"precious bytes"
    s3.create_bucket(Bucket="empty")
    s3.put_object(Bucket="sums", Key="precious", Body=body)
    asked = others()
    assert len(asked) >= 28, "the model of S3 was not found"
    for name, method, uri in asked:
        bucket = "sums" if "{Key+}" in uri else "empty"
        answer = send(cluster, method, uri.replace("{Bucket}", bucket).replace("{Key+}", "precious"))
        code = answer.data.partition(b"<Code>")[2].partition(b"<")[0]
        # S3 has no torrents either. A known name with the wrong method is the client's mistake, as with S3.
        said = (
            {(404, b"NoSuchKey")}
            if name == "GetObjectTorrent"
            else {(501, b"NotImplemented"), (400, b"InvalidArgument")}
        )
        assert (answer.status, code) in said, (name, answer.data)
        assert s3.get_object(Bucket="sums", Key="precious")["Body"].read() == body, name
        s3.head_bucket(Bucket="empty")
    s3.delete_bucket(Bucket="empty")


@pytest.mark.parametrize(
    "call, options",
    [
        ("put_object_annotation", {"AnnotationName": "n", "AnnotationPayload": b"note"}),
        ("delete_object_annotation", {"AnnotationName": "n"}),
        ("get_object_annotation", {"AnnotationName": "n"}),
        ("list_object_annotations", {}),
        ("update_object_encryption", {"ObjectEncryption": {"SSEKMS": {"KMSKeyArn": "arn:aws:kms:us-east-1:1:key/x"}}}),
    ],
)
def test_a_stock_client_is_told(checked, call, options):
    """The calls that destroyed objects, as a program makes them."""
    cluster, _ = checked
    s3 = cluster.s3(1)
    if not hasattr(s3, call):
        pytest.skip(f"this boto3 has no {call}")
    s3.put_object(Bucket="sums", Key="precious", Body=b"precious bytes")
    with pytest.raises(ClientError) as refused:
        getattr(s3, call)(Bucket="sums", Key="precious", **options)
    assert refused.value.response["Error"]["Code"] in ("NotImplemented", "InvalidArgument")
    assert s3.get_object(Bucket="sums", Key="precious")["Body"].read() == b"precious bytes"


def test_reads_ignore_cache_busters(checked):
    cluster, _ = checked
    allow_public_acls(cluster.s3(), "sums")
    cluster.s3().put_object(Bucket="sums", Key="a.jpg", Body=b"image", ACL="public-read")
    signable = "1723456789 v= v v=2&v=1&v download id= = %FF v=%E9%00 events=1 Signature=x"
    with urllib3.PoolManager(ca_certs=cluster.facts["ca"]) as pool:
        for method, body in [("GET", b"image"), ("HEAD", b"")]:
            for query in signable.split():
                response = send(cluster, method, f"/sums/a.jpg?{query}", b"")
                assert (response.status, response.data) == (200, body), query
            for query in [*signable.split(), "&&", "a;b", "1.2?3", "a+b"]:
                response = pool.request(method, f"{cluster.endpoints[0]}/sums/a.jpg?{query}")
                assert (response.status, response.data) == (200, body), query
            for query in ("1723456789&annotation", "annotation=", "v=&lambdaArn=a"):
                assert send(cluster, method, f"/sums/a.jpg?{query}", b"").status == 501


def test_a_write_is_refused_only_for_what_could_change_its_meaning(checked):
    """Names that no S3 has yet. A response shows its standard headers in their usual case."""
    cluster, _ = checked
    harmless = {"x-amz-invented": "1", "x-amz-storage-class": "", "x-amz-meta-lock": "1"}
    assert send(cluster, "PUT", "/sums/extras?trace=1", b"precious", harmless).status == 200
    topics = "server-side-encryption object-lock if grant acl append rename copy-source expected checksum"
    for name in [*(f"x-amz-{topic}-invented" for topic in topics.split()), "x-minio-invented", "if-invented"]:
        # A DELETE has no data that a checksum could protect.
        for method in ("PUT", "DELETE") if "checksum" not in name else ("PUT",):
            assert send(cluster, method, "/sums/extras", b"", {name: "1"}).status in (400, 501), (method, name)
    response = send(cluster, "GET", "/sums/extras", b"")
    assert response.data == b"precious"
    assert {"ETag", "Content-Length", "Last-Modified", "x-amz-meta-lock"} <= set(response.headers)


@pytest.mark.skipif(not MC, reason="MinIO's client is not installed")
def test_mc_uploads_in_parts_only_if_the_object_does_not_exist(checked, tmp_path):
    cluster, _ = checked
    keys = f"{cluster.facts['access_key']}:{cluster.facts['secret_key']}"
    env = os.environ | {"MC_HOST_new": cluster.endpoints[0].replace("://", f"://{keys}@")}
    env |= {"SSL_CERT_FILE": cluster.facts["ca"]} if cluster.facts["ca"] else {}
    put = [MC, "--config-dir", tmp_path / "mc", "put", "--if-not-exists", tmp_path / "file", "new/sums/once"]
    for size, is_stored in [(17 << 20, True), (18 << 20, False)]:
        (tmp_path / "file").write_bytes(bytes(size))
        done = run(*put, env=env, check=False)
        assert (done.returncode == 0) == is_stored, done.stdout + done.stderr
    stored = cluster.s3().head_object(Bucket="sums", Key="once")
    assert stored["ContentLength"] == 17 << 20 and "-" in stored["ETag"]


def test_blocked_encryption_types_are_accepted_only_if_they_block_nothing(checked):
    s3 = checked[0].s3(1)
    s3.create_bucket(Bucket="unblocked")

    def put(kind):
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
        rules = [rule | {"BlockedEncryptionTypes": {"EncryptionType": [kind]}}]
        s3.put_bucket_encryption(Bucket="unblocked", ServerSideEncryptionConfiguration={"Rules": rules})

    with pytest.raises(ClientError, match="NotImplemented"):
        put("SSE-C")
    put("NONE")
    assert s3.put_object(Bucket="unblocked", Key="k")["ServerSideEncryption"] == "AES256"
