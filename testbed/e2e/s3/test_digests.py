"""Which uploads get an MD5, and what a change of metadata writes to the drives."""

import base64
import hashlib
import os
import re
from pathlib import Path

import pytest
from harness import BIN, Daemon, client, free_port, run, wait_ready
from support import replication
from support.s3_calls import error_of
from support.salvaging import LOGIN, Salvage, Store, put_all, put_parts
from support.single_node import KEYS
from support.sse import MODES, SETTINGS

BODY = os.urandom(6 << 20)
OPAQUE = re.compile(r'"[0-9a-f]{24}0{8}-(\d+)"')


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node that was started with MinIO's flag, and its client."""
    port = free_port()
    options = [f"--address=127.0.0.1:{port}", "--console-address=off", "--allow-root-disk", "--no-compat"]
    daemon = Daemon(tmp_path_factory.mktemp("digests"), "server", *options, "data", env=KEYS | SETTINGS)
    try:
        wait_ready(daemon, port)
        s3 = client(f"http://127.0.0.1:{port}", *KEYS.values())
        s3.create_bucket(Bucket="data")
        yield daemon, s3
    finally:
        daemon.stop()


def md5_etag(body):
    return f'"{hashlib.md5(body).hexdigest()}"'


def content_md5(body):
    return base64.b64encode(hashlib.md5(body).digest()).decode()


def test_no_compat_computes_only_the_md5s_that_clients_send(node):
    _, s3 = node
    at = {"Bucket": "data", "Key": "k"}
    for body in (b"small", BODY[: 2 << 20]):
        etags = {s3.put_object(**at, Body=body, **MODES[mode])["ETag"] for mode in ("s3", "plain", "plain")}
        assert [OPAQUE.fullmatch(etag)[1] for etag in etags] == ["1"] * 3
        copied = s3.copy_object(Bucket="data", Key="copy", CopySource=at)
        assert copied["CopyObjectResult"]["ETag"] == md5_etag(body)
        assert s3.put_object(**at, Body=body, ContentMD5=content_md5(body))["ETag"] == md5_etag(body)
        assert error_of(s3.put_object, **at, Body=body, ContentMD5=content_md5(b"other")) == "BadDigest"
    assert s3.put_object(**at)["ETag"] == md5_etag(b"")


def test_a_part_without_an_md5_keeps_its_etag_if_it_is_sent_again(node):
    _, s3 = node
    upload = {"Bucket": "data", "Key": "again"}
    for mode in ("kms", "plain"):
        upload["UploadId"] = s3.create_multipart_upload(Bucket="data", Key="again", **MODES[mode])["UploadId"]
        other, first, second = (s3.upload_part(**upload, PartNumber=1, Body=it)["ETag"] for it in (b"a", b"b", b"b"))
        assert other != first == second
        done = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": first}]})
    assert OPAQUE.fullmatch(first) and OPAQUE.fullmatch(done["ETag"])


@pytest.mark.parametrize("mode", ["plain", "kms"])
def test_new_metadata_for_a_multipart_object_writes_no_data(node, mode):
    daemon, s3 = node

    def written():
        return int(re.search(r"wchar: (\d+)", Path(f"/proc/{daemon.process.pid}/io").read_text())[1])

    at = {"Bucket": "data", "Key": mode}
    put_parts(s3, mode, BODY, **MODES[mode])
    etag, before = s3.head_object(**at)["ETag"], written()
    s3.copy_object(**at, CopySource=at, MetadataDirective="REPLACE", ContentType="video/mp4")
    assert written() - before < len(BODY) / 2
    got = s3.get_object(**at, PartNumber=1)
    assert (got["ETag"], got["ContentType"], got["PartsCount"]) == (etag, "video/mp4", 2)
    assert s3.get_object(**at)["Body"].read() == BODY


def put_both_ways(s3):
    put_all(s3, {"small": b"small", "large": BODY})
    put_parts(s3, "parts", BODY)
    assert all(OPAQUE.fullmatch(it["ETag"]) for it in s3.list_objects_v2(Bucket="data")["Contents"])


@pytest.mark.long("the forms of the ETags")
def test_objects_without_an_md5_are_replicated_and_verified():
    with replication.two_clusters(env={"HOLDFAST_MD5_ETAGS": "off"}) as pair:
        for cluster in pair:
            replication.create_versioned(cluster.s3(), "data")
        replication.replicate(*pair, "data")
        put_both_ways(pair.source.s3())
        replication.wait_equal(pair.source.s3(), pair.destination.s3(), "data")
        assert replication.verify(pair.source, "data")["found"] == {}
        assert replication.read(pair.destination, "data", "parts") == BODY


@pytest.mark.long("the forms of the ETags")
def test_objects_without_an_md5_are_salvaged_and_imported(folder):
    source, target = (Store(folder / name, 1, options=["--no-compat"]) for name in ("source", "target"))
    with source.running() as s3:
        put_both_ways(s3)
        expected = replication.versions(s3, "data")
    saved = Salvage(source.drives, folder / "saved")
    with target.running() as s3:
        for step in (["run"], ["verify", "--content"]):
            done = run(BIN / "adminctl", "--endpoint", target.url, "import", *step, saved.to, env=LOGIN)
            assert "does not match" not in done.stdout + done.stderr
        assert replication.versions(s3, "data") == expected
        assert s3.get_object(Bucket="data", Key="parts")["Body"].read() == BODY
