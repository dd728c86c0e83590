"""What works on MinIO works in a Holdfast that has imported it. Both stores get the same generated requests,
directly, through nginx and as presigned URLs. They must agree on the status, the error code and what is stored
afterwards, unless a row of `differences.py` says why not.

DIFFERENCES_SEED and DIFFERENCES_SAMPLES select other requests, or more."""

import os
import re
import shutil
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import boto3
import pytest
from botocore.exceptions import ClientError
from harness import ROOT, client, costly
from minio_server import MC, MINIO

from compatibility.cases import generate, run_all
from compatibility.differences import DIFFERENCES, OPERATIONAL_TOPICS, explain
from compatibility.operations import xml
from compatibility.stores import MINIMAL, PASSWORD, Connection, Request, both_stores, policy

SEED = int(os.environ.get("DIFFERENCES_SEED", "1"))
SAMPLES = int(os.environ.get("DIFFERENCES_SAMPLES", "3000"))
PUBLIC = {"x-amz-acl": "public-read"}


@pytest.fixture(scope="module")
def stores():
    if not (MINIO and MC):
        pytest.skip("needs MinIO and mc")
    # Thousands of small writes would spend most of their time waiting for a disk.
    memory = "/dev/shm" if shutil.disk_usage("/dev/shm").free > 2 << 30 else None
    with TemporaryDirectory(dir=memory) as directory, both_stores(Path(directory)) as both:
        yield both


@pytest.fixture
def holdfast(stores):
    with closing(Connection(stores[1])) as connection:
        yield connection


@costly
def test_every_difference_from_minio_has_a_reason(stores):
    cases = generate(SEED, SAMPLES)
    with ThreadPoolExecutor() as pool:
        outcomes = list(pool.map(lambda store: run_all(store, cases), stores))
    found = defaultdict(list)
    for case, minio, holdfast in zip(cases, *outcomes, strict=True):
        if minio != holdfast:
            found[explain(case, minio, holdfast)].append(f"{case}: MinIO {minio}, Holdfast {holdfast}")
    if unexplained := found[None]:
        pytest.fail("\n".join([f"{len(unexplained)} differences with seed {SEED}:", *sorted(set(unexplained))]), False)
    unused = [row.explanation for row in DIFFERENCES if row.case is not None and not found[row]]
    assert not unused, "these differences no longer occur, so remove their rows"


def test_an_internal_bucket_stays_internal_behind_nginx(stores):
    def status(store, source, **headers):
        with closing(Connection(store, "through nginx", source)) as connection:
            return connection.send(Request("GET", "/intranet/private", headers=headers), "anonymous").status

    for store in stores:
        assert [status(store, source) for source in ("127.0.0.7", "127.9.9.9")] == [200, 403]
    assert [status(store, "127.9.9.9", **{"x-forwarded-for": "127.0.0.7"}) for store in stores] == [200, 403]


@pytest.mark.parametrize("version", [None, "s3v4"], ids=["default", "version-4"])
def test_the_presigned_urls_of_boto3_work_alike_behind_nginx(stores, version):
    """The client adds to what its signer does: it escapes keys, and signs some paths in another form."""
    name = {"Bucket": "plain", "Key": f"presigned/{version} é+%"}
    calls = [
        ("PUT", "put_object", name),
        ("GET", "get_object", name | {"ResponseContentDisposition": 'attachment; filename="a b"'}),
        ("HEAD", "head_object", name),
        ("DELETE", "delete_object", name),
        ("GET", "list_objects", {"Bucket": "listed", "Prefix": "dir/"}),
        ("GET", "list_objects_v2", {"Bucket": "listed", "Prefix": "dir/"}),
    ]
    for store in stores:
        s3 = client(store.proxy_url, *store.root_keys, signature_version=version)
        statuses = []
        with closing(Connection(store, "through nginx")) as connection:
            for method, operation, parameters in calls:
                target = s3.generate_presigned_url(operation, parameters).removeprefix(store.proxy_url)
                statuses.append(connection.exchange(method, target, {}, b"new" * (method == "PUT")).status)
        assert statuses[:4] == [200, 200, 200, 204]
        assert [status == 200 for status in statuses[4:]] == [version == "s3v4"] * 2


def test_the_manual_lists_the_differences_of_the_table():
    section = (ROOT / "docs/minio.md").read_text().split("## Differences from MinIO")[1].split("\n## ")[0]
    first_cells = re.findall(r"^\| (.+?) \|", section, re.MULTILINE)[1:]
    topics = {re.sub(r"\[(.+?)\]\(.+?\)", r"\1", cell) for cell in first_cells}
    assert topics == {row.topic for row in DIFFERENCES} | OPERATIONAL_TOPICS


def test_an_ignored_acl_stays_without_effect_when_the_bucket_honours_acls(holdfast):
    """A user who may not set ACLs never publishes an object, not even later."""

    def status(method, path, caller="root", **more):
        return holdfast.send(Request(method, path, **more), caller).status

    block = {"query": {"publicAccessBlock": ""}}
    assert status("PUT", "/plain/by-app", "app", headers=PUBLIC) == 200
    assert status("PUT", "/plain/by-root", headers=PUBLIC) == 200
    assert status("DELETE", "/plain", **block) == 204
    try:
        assert [status("GET", path, "anonymous") for path in ("/plain/by-app", "/plain/by-root")] == [403, 200]
        assert status("PUT", "/plain/by-app", "app", headers=PUBLIC) == 403
    finally:
        status("PUT", "/plain", body=xml("PublicAccessBlockConfiguration/IgnorePublicAcls", "true"), **block)


def test_policies_with_aws_rules_gain_nothing(stores, holdfast):
    """What the imported user `app` may do, a bucket policy with AWS's rules neither grants nor fails to deny."""
    store = stores[1]
    root = client(store.url, *store.root_keys, ca=store.ca)

    def statuses(caller):
        requests = [Request("GET", "/listed/missing"), Request("PUT", "/listed/dir/a", headers=PUBLIC, body="old")]
        return [holdfast.send(request, caller).status for request in requests]

    assert statuses("app") == [404, 200]
    resources = {"Resource": ["arn:aws:s3:::listed", "arn:aws:s3:::listed/*"]}
    allow = {"Principal": {"AWS": "diagnostics"}, "Action": ["s3:GetObject", "s3:PutObject"]}
    deny = {"Effect": "Deny", "Principal": {"AWS": "app"}, "Action": ["s3:ListBucket", "s3:PutObjectAcl"]}
    root.delete_bucket_policy(Bucket="listed")
    root.put_bucket_policy(Bucket="listed", Policy=policy(allow | resources, deny | resources))
    try:
        client(store.url, "diagnostics", PASSWORD, ca=store.ca).head_object(Bucket="listed", Key="z")
        assert statuses("diagnostics") == statuses("app") == [403, 403]
    finally:
        root.delete_bucket_policy(Bucket="listed")


def test_a_new_bucket_of_an_imported_user_publishes_nothing(stores):
    for store in stores:
        with closing(Connection(store)) as connection:
            assert connection.send(Request("PUT", "/by-imported"), "readwrite").status == 200
            assert connection.send(Request("PUT", "/by-imported/k", headers=PUBLIC), "readwrite").status == 200
            assert connection.send(Request("GET", "/by-imported/k"), "anonymous").status == 403


def test_a_session_policy_keeps_what_it_allowed(stores):
    limit = policy({"Action": MINIMAL["app"], "Resource": "arn:aws:s3:::plain/*"})
    for store in stores:
        options = {"endpoint_url": store.url, "verify": store.ca}
        sts = boto3.Session("app", PASSWORD, region_name="us-east-1").client("sts", **options)
        keys = sts.assume_role(RoleArn="arn:aws:iam::1:role/any", RoleSessionName="any", Policy=limit)["Credentials"]
        s3 = boto3.Session(keys["AccessKeyId"], keys["SecretAccessKey"], keys["SessionToken"]).client("s3", **options)
        s3.put_object(Bucket="plain", Key="app/by-session", ACL="public-read", Tagging="a=b")
        for bucket, code in [("plain", "NoSuchKey"), ("listed", "AccessDenied")]:
            with pytest.raises(ClientError, match=code):
                s3.get_object(Bucket=bucket, Key="missing")
