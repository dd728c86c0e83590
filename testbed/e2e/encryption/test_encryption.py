"""Encryption at rest with stock clients, and what is then on the drives and in the logs."""

import base64
import hashlib
import hmac
import io
import json
import random
import re
import shutil
import struct
import subprocess
import zlib
from pathlib import Path

import pytest
import tink
from boto3.s3.transfer import TransferConfig
from botocore.exceptions import ClientError
from harness import BIN, Cluster, client, run, shared, until
from rotting import written
from support.mc import find_mc
from support.sse import CUSTOMER_KEY, MODES, ROOT_KEY, SETTINGS, SSE_C, customer
from tink import secret_key_access, streaming_aead
from tink.proto import aes_gcm_hkdf_streaming_pb2, common_pb2, tink_pb2

PART = 5 << 20


@pytest.fixture(scope="module")
def cluster():
    """One drive, whose shards are whole bodies. It logs all that it can."""
    with shared(1, 1, tls=True, env=SETTINGS | {"HOLDFAST_AUDIT_FILE": "audit.jsonl", "HOLDFAST_LOG": "debug"}) as made:
        yield made


@pytest.fixture
def s3(cluster):
    return cluster.s3()


@pytest.fixture
def bucket(s3):
    name = f"bucket-{random.getrandbits(48)}"
    s3.create_bucket(Bucket=name)
    return name


def reading(mode):
    return SSE_C if mode == "customer" else {}


def copying(mode):
    return {f"CopySource{name}": value for name, value in reading(mode).items()}


def inherited(mode):
    return "s3" if mode == "customer" else mode


def mode_of(response):
    if "SSECustomerAlgorithm" in response:
        assert response["SSECustomerKeyMD5"] == SSE_C["SSECustomerKeyMD5"]
        return "customer"
    shown = {name: response[name] for name in ("ServerSideEncryption", "SSEKMSKeyId") if name in response}
    return next(mode for mode, headers in MODES.items() if headers == shown)


def refusal(call, **arguments):
    with pytest.raises(ClientError) as raised:
        call(**arguments)
    return raised.value.response["ResponseMetadata"]["HTTPStatusCode"], raised.value.response["Error"]["Code"]


def crc32(body):
    return base64.b64encode(struct.pack(">I", zlib.crc32(body))).decode()


def upload(s3, at, mode, bodies):
    """A multipart upload of `bodies` by part number. It is completed twice, as after a lost response."""
    created = s3.create_multipart_upload(**at, **MODES[mode], ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")
    at = at | reading(mode) | {"UploadId": created["UploadId"]}
    sent = {number: s3.upload_part(**at, PartNumber=number, Body=body) for number, body in bodies.items()}
    listed = [part["ChecksumCRC32"] for part in s3.list_parts(**at)["Parts"]]
    assert listed == [crc32(body) for body in bodies.values()]
    parts = [
        {"PartNumber": n, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]} for n, part in sent.items()
    ]
    done = s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})
    repeated = s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})
    assert (repeated["ETag"], repeated["ChecksumCRC32"]) == (done["ETag"], done["ChecksumCRC32"])
    assert {mode_of(response) for response in (created, *sent.values())} == {mode}
    assert done["ChecksumCRC32"] == crc32(b"".join(bodies.values()))


@pytest.mark.parametrize("mode", ["s3", "kms", "customer"])
def test_ranges_parts_and_checksums_are_those_of_the_plaintext(s3, bucket, mode):
    at = {"Bucket": bucket, "Key": "k"}
    for body in (b"", random.randbytes(200_000)):
        put = s3.put_object(**at, Body=body, **MODES[mode])
        got = s3.get_object(**at, **reading(mode), ChecksumMode="ENABLED")
        assert (mode_of(put), mode_of(got), got["ChecksumCRC32"], got["Body"].read()) == (mode, mode, crc32(body), body)
        assert (got["ETag"].strip('"') == hashlib.md5(body).hexdigest()) == (mode == "s3")
    bodies = {1: random.randbytes(PART + 1), 3: random.randbytes(70_000)}
    upload(s3, at, mode, bodies)
    whole = bodies[1] + bodies[3]
    assert [one["Size"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]] == [len(whole)]
    at |= reading(mode)
    for first, last in [(0, 0), (65_479, 65_480), (PART - 70_000, PART + 65_481)]:
        assert s3.get_object(**at, Range=f"bytes={first}-{last}")["Body"].read() == whole[first : last + 1]
    assert s3.get_object(**at, Range="bytes=-5")["Body"].read() == whole[-5:]
    assert s3.get_object(**at, PartNumber=3)["Body"].read() == bodies[3]
    shown = s3.get_object_attributes(**at, ObjectAttributes=["Checksum", "ObjectParts"])
    assert shown["Checksum"]["ChecksumCRC32"] == crc32(whole)
    assert [part["ChecksumCRC32"] for part in shown["ObjectParts"]["Parts"]] == [crc32(bodies[1]), crc32(bodies[3])]


def test_each_version_keeps_its_own_mode_and_can_be_copied(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    at = {"Bucket": bucket, "Key": "k"}
    versions = {mode: s3.put_object(**at, Body=mode.encode(), **MODES[mode])["VersionId"] for mode in MODES}
    for source, version in versions.items():
        s3.put_object_tagging(**at, VersionId=version, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        assert mode_of(s3.head_object(**at, VersionId=version, **reading(source))) == source
        for target, headers in MODES.items():
            copied = s3.copy_object(**at, CopySource=at | {"VersionId": version}, **copying(source), **headers)
            got = s3.get_object(**at, **reading(target))
            mode = inherited(source) if target == "plain" else target
            assert (mode_of(copied), mode_of(got), got["Body"].read()) == (mode, mode, source.encode())


@pytest.mark.parametrize("source", ["s3", "kms", "customer"])
def test_a_copy_without_encryption_headers_keeps_the_encryption_of_its_source(cluster, s3, bucket, source):
    """INV-CRYPT-9. boto3 copies a large object in several parts at once, as `aws s3 mv` does."""
    marker = random.randbytes(16).hex().encode()
    body = marker * (3 * PART // len(marker))
    at = {"Bucket": bucket, "Key": "k"}
    s3.put_object(**at, Body=body, **MODES[source])
    in_parts = TransferConfig(multipart_threshold=PART, multipart_chunksize=PART)
    s3.copy(at, bucket, "parts", ExtraArgs=copying(source), Config=in_parts)
    s3.copy_object(**at, CopySource=at, MetadataDirective="REPLACE", ContentType="a/b", **copying(source))
    for key in ("k", "parts"):
        got = s3.get_object(Bucket=bucket, Key=key)
        assert (mode_of(got), got["Body"].read() == body) == (inherited(source), True), key
    assert got["ETag"].endswith('-3"')
    files = [path for path in Path(cluster.facts["nodes"][0]["drives"][0]).glob("volumes/*") if path.is_file()]
    assert files and not any(marker in piece for path in files for _, piece in written(path))


def test_an_encrypted_part_is_not_copied_into_an_upload_with_unencrypted_parts(s3, bucket):
    s3.put_object(Bucket=bucket, Key="source", Body=b"secret", **MODES["s3"])
    at = {"Bucket": bucket, "Key": "k"}
    at["UploadId"] = s3.create_multipart_upload(**at)["UploadId"]
    s3.upload_part(**at, PartNumber=1, Body=b"plain")
    with pytest.raises(ClientError, match="create the upload with x-amz-server-side-encryption"):
        s3.upload_part_copy(**at, PartNumber=2, CopySource=f"{bucket}/source")
    assert len(s3.list_parts(**at)["Parts"]) == 1


def test_a_copy_prefers_its_bucket_to_its_source_and_its_source_to_the_default_of_the_cluster():
    with shared(1, 1, env=SETTINGS | {"HOLDFAST_ENCRYPTION": "s3"}) as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="docs")
        s3.put_object(Bucket="docs", Key="k", Body=b"secret", **MODES["kms"])
        assert mode_of(s3.copy_object(Bucket="docs", Key="copy", CopySource="docs/k")) == "kms"
        rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
        s3.put_bucket_encryption(Bucket="docs", ServerSideEncryptionConfiguration=rules)
        assert mode_of(s3.copy_object(Bucket="docs", Key="copy", CopySource="docs/k")) == "s3"


def test_bad_headers_are_refused_and_store_nothing(s3, bucket):
    at = {"Bucket": bucket, "Key": "k"}
    for headers, code in [
        (SSE_C | MODES["s3"], "InvalidArgument"),
        (customer(b"short"), "InvalidArgument"),
        (SSE_C | {"SSECustomerKeyMD5": "c2hvcnQ="}, "InvalidArgument"),
        (SSE_C | {"SSECustomerAlgorithm": "AES192"}, "InvalidEncryptionAlgorithmError"),
        ({"SSECustomerAlgorithm": "AES256"}, "InvalidArgument"),
        ({"ServerSideEncryption": "aws:kms:dsse"}, "InvalidArgument"),
        (MODES["s3"] | {"SSEKMSKeyId": "main"}, "InvalidArgument"),
        (MODES["kms"] | {"SSEKMSKeyId": "../main"}, "InvalidArgument"),
        (MODES["kms"] | {"SSEKMSEncryptionContext": "W10="}, "InvalidArgument"),
        (MODES["kms"] | {"SSEKMSKeyId": "other"}, "KMS.NotFoundException"),
    ]:
        assert refusal(s3.put_object, **at, **headers) == (400, code), headers
        assert refusal(s3.create_multipart_upload, **at, **headers) == (400, code), headers
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    s3.put_object(**at, Body=b"x", **SSE_C)
    assert refusal(s3.get_object, **at) == (400, "InvalidRequest")
    assert refusal(s3.get_object, **at, **customer(bytes(32))) == (400, "InvalidArgument")
    assert refusal(s3.copy_object, Bucket=bucket, Key="copy", CopySource=at) == (400, "InvalidRequest")


def test_a_policy_that_demands_encryption_allows_the_parts_of_an_encrypted_upload(cluster, s3, bucket):
    secret = cluster.ask("user", "add", "ann", "--policy", "readwrite")["secret_key"]
    ann = client(cluster.endpoints[0], "ann", secret, ca=cluster.facts["ca"])
    at = {"Bucket": bucket, "Key": "k"}
    begun_before = ann.create_multipart_upload(**at)["UploadId"]
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    deny["Condition"] = {"StringNotEquals": {"s3:x-amz-server-side-encryption": "aws:kms"}}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": deny}))
    for headers in ({}, MODES["s3"], {"ServerSideEncryption": "AES192"}):
        assert refusal(ann.put_object, **at, **headers) == (403, "AccessDenied")
    upload(ann, at, "kms", {1: b"part"})
    claim = {"x-amz-server-side-encryption": "aws:kms"}
    ann.meta.events.register("before-call.s3.UploadPart", lambda params, **_: params["headers"].update(claim))
    assert refusal(ann.upload_part, **at, UploadId=begun_before, PartNumber=1) == (403, "AccessDenied")


def test_an_sse_c_upload_is_completed_without_the_key_unless_it_has_checksums(s3, bucket):
    at = {"Bucket": bucket, "Key": "k"}
    bodies = [random.randbytes(PART), b"end"]

    def send_parts(**options):
        upload = at | {"UploadId": s3.create_multipart_upload(**at, **SSE_C, **options)["UploadId"]}
        sent = [s3.upload_part(**upload, **SSE_C, PartNumber=n, Body=body) for n, body in enumerate(bodies, 1)]
        parts = [{"PartNumber": n, "ETag": part["ETag"]} for n, part in enumerate(sent, 1)]
        return upload | {"MultipartUpload": {"Parts": parts}}

    complete = s3.complete_multipart_upload
    assert refusal(complete, **send_parts(ChecksumAlgorithm="CRC32")) == (400, "InvalidRequest")
    completion = send_parts()
    assert refusal(complete, **completion, **customer(ROOT_KEY)) == (400, "InvalidArgument")
    assert refusal(complete, **completion, ChecksumCRC64NVME="AAAAAAAAAAA=") == (400, "InvalidRequest")
    assert len({complete(**completion, **key)["ETag"] for key in ({}, {}, SSE_C)}) == 1
    assert refusal(s3.get_object, **at) == (400, "InvalidRequest")
    assert s3.get_object(**at, **SSE_C, PartNumber=2)["Body"].read() == b"end"
    old_key = {f"CopySource{name}": value for name, value in SSE_C.items()}
    s3.copy_object(**at, CopySource=at, **old_key, **customer(ROOT_KEY))
    assert s3.get_object(**at, **customer(ROOT_KEY))["Body"].read() == b"".join(bodies)


def test_a_policy_that_denies_a_key_stops_an_upload_that_has_begun(cluster, s3, bucket):
    secret = cluster.ask("user", "add", "bob", "--policy", "readwrite")["secret_key"]
    bob = client(cluster.endpoints[0], "bob", secret, ca=cluster.facts["ca"])
    at = {"Bucket": bucket, "Key": "k"}
    begun = bob.create_multipart_upload(**at, **MODES["kms"])["UploadId"]
    parts = [{"PartNumber": 1, "ETag": bob.upload_part(**at, UploadId=begun, PartNumber=1)["ETag"]}]
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    deny["Condition"] = {"StringLike": {"s3:x-amz-server-side-encryption-aws-kms-key-id": "*main"}}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": deny}))
    assert refusal(bob.upload_part, **at, UploadId=begun, PartNumber=2) == (403, "AccessDenied")
    assert refusal(bob.complete_multipart_upload, **at, UploadId=begun, MultipartUpload={"Parts": parts})[0] == 403
    upload(bob, at, "s3", {1: b"part"})


def test_mc_sets_a_default_that_forms_and_archives_follow(cluster, s3, bucket, tmp_path):
    (tmp_path / "certs/CAs").mkdir(parents=True)
    shutil.copy(cluster.facts["ca"], tmp_path / "certs/CAs")
    command = [find_mc(), "--config-dir", tmp_path, "--no-color"]

    def mc(*arguments):
        return run(*command, *arguments, cwd=tmp_path).stdout

    mc("alias", "set", "store", cluster.endpoints[0], cluster.facts["access_key"], cluster.facts["secret_key"])
    assert run(*command, "encrypt", "set", "sse-kms", "other", f"store/{bucket}", check=False).returncode
    mc("encrypt", "set", "sse-kms", "main", f"store/{bucket}")
    mc("admin", "cluster", "bucket", "export", f"store/{bucket}")
    mc("encrypt", "clear", f"store/{bucket}")
    assert mode_of(s3.put_object(Bucket=bucket, Key="plain")) == "plain"
    s3.put_object(Bucket=bucket, Key="before", Body=b"secret", **MODES["kms"])
    mc("mv", f"store/{bucket}/before", f"store/{bucket}/after")
    assert mode_of(s3.head_object(Bucket=bucket, Key="after")) == "kms"
    mc("admin", "cluster", "bucket", "import", f"store/{bucket}", *tmp_path.rglob("*.zip"))
    assert "main" in mc("encrypt", "info", f"store/{bucket}")
    form = s3.generate_presigned_post(bucket, "posted")
    fields = [word for name, value in form["fields"].items() for word in ("--form-string", f"{name}={value}")]
    run("curl", "-sSf", "--cacert", cluster.facts["ca"], *fields, "-F", "file=from a form", form["url"])
    assert mc("cat", f"store/{bucket}/posted") == "from a form"
    assert "SSE-KMS (main)" in mc("stat", f"store/{bucket}/posted")
    assert mode_of(s3.put_object(Bucket=bucket, Key="own", **MODES["s3"])) == "s3"


def test_no_node_stores_plaintext_after_a_default_is_set(folder):
    cluster = Cluster(folder, 2, 2)
    try:
        one, other = cluster.s3(1), cluster.s3(2)
        one.create_bucket(Bucket="docs")
        at = {"Bucket": "docs", "Key": "k"}
        assert mode_of(other.put_object(**at, Body=b"x")) == "plain"
        assert refusal(other.put_object, **at, **SSE_C) == (400, "InvalidRequest"), "SSE-C needs TLS"
        assert other.put_object(**at, ServerSideEncryption="aws:kms")["SSEKMSKeyId"] == "default"
        cluster.adminctl("kms", "create", "named")
        named = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "named"}}
        one.put_bucket_encryption(Bucket="docs", ServerSideEncryptionConfiguration={"Rules": [named]})
        assert other.put_object(**at, ServerSideEncryption="aws:kms")["SSEKMSKeyId"] == "named"
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}, "BucketKeyEnabled": True}
        for size in (0, 10, 64 << 10, 1 << 20):
            body = random.randbytes(size)
            one.put_bucket_encryption(Bucket="docs", ServerSideEncryptionConfiguration={"Rules": [rule]})
            assert mode_of(other.put_object(**at, Body=body)) == "s3"
            assert one.get_object(**at)["Body"].read() == body
            assert mode_of(one.head_object(**at)) == "s3"
            assert other.get_bucket_encryption(Bucket="docs")["ServerSideEncryptionConfiguration"] == {"Rules": [rule]}
            other.delete_bucket_encryption(Bucket="docs")
            assert mode_of(one.put_object(**at, Body=b"x")) == "plain"
            assert other.get_object(**at)["Body"].read() == b"x"
    finally:
        cluster.down()


def test_a_node_that_missed_a_new_default_encrypts_a_large_body_at_the_first_attempt(folder):
    """It used to store the plaintext on the drives, and only then answer 503."""
    cluster = Cluster(folder, 2, 2)
    try:
        cluster.wait_healthy()
        one = cluster.s3(1)
        one.create_bucket(Bucket="docs")
        cluster.s3(2).put_object(Bucket="docs", Key="before", Body=b"x")
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
        one.put_bucket_encryption(Bucket="docs", ServerSideEncryptionConfiguration={"Rules": [rule]})
        marker = random.randbytes(16)
        assert mode_of(cluster.s3(2).put_object(Bucket="docs", Key="k", Body=marker * 100_000)) == "s3"
        assert marker not in stored(cluster)
    finally:
        cluster.down()


def test_the_benchmark_compares_a_plain_and_an_encrypted_bucket(folder):
    cluster = Cluster(folder, 1, 1)
    try:
        flags = ["--dir", cluster.dir, "--sizes", "100KiB,1MiB", "--bytes", "1MiB", "--rounds", 1]
        rows = [line.split() for line in run(BIN / "testbed", "bench", "encryption", *flags).stdout.splitlines()[2:]]
        assert [(row[0], row[5]) for row in rows] == [("put", "us"), ("get", "us"), ("put", "s/GB"), ("get", "s/GB")]
        s3 = cluster.s3()
        for name, mode in (("testbed-plain", "plain"), ("testbed-encrypted", "s3")):
            keys = [one["Key"] for one in s3.list_objects_v2(Bucket=name)["Contents"]]
            assert [mode_of(s3.head_object(Bucket=name, Key=key)) for key in keys] == [mode] * 11
    finally:
        cluster.down()


def stored(cluster):
    """All that was written to the files of the drive."""
    files = sorted(path for path in cluster.drive(1, 1).rglob("*") if path.is_file())
    return b"".join(content for path in files for _, content in written(path))


def tink_decrypt(key, associated, stream):
    streaming_aead.register()
    parameters = {"ciphertext_segment_size": 65_536, "derived_key_size": 32, "hkdf_hash_type": common_pb2.SHA256}
    data = tink_pb2.KeyData(
        type_url="type.googleapis.com/google.crypto.tink.AesGcmHkdfStreamingKey",
        value=aes_gcm_hkdf_streaming_pb2.AesGcmHkdfStreamingKey(key_value=key, params=parameters).SerializeToString(),
        key_material_type=tink_pb2.KeyData.SYMMETRIC,
    )
    entry = tink_pb2.Keyset.Key(key_id=1, status=tink_pb2.ENABLED, output_prefix_type=tink_pb2.RAW, key_data=data)
    keyset = tink_pb2.Keyset(primary_key_id=1, key=[entry]).SerializeToString()
    primitive = tink.proto_keyset_format.parse(keyset, secret_key_access.TOKEN).primitive(streaming_aead.StreamingAead)
    with primitive.new_decrypting_stream(io.BytesIO(stream), associated) as plain:
        return plain.read()


def tink_find(key, candidates):
    """The plaintext of the first pair of associated data and stream that is authentic."""
    for associated, stream in candidates:
        try:
            return tink_decrypt(key, associated, stream)
        except tink.TinkError:
            continue
    raise AssertionError("Tink decrypts none of them")


def shards(drive, size):
    """For each extent on the drive, the first `size` bytes of its blocks without their checksums."""
    for header in re.finditer(b"HFEXTNT", drive):
        start = header.start() + 4096
        yield b"".join(drive[at : at + (128 << 10) - 16] for at in range(start, start + 2 * size, 128 << 10))[:size]


def test_tink_decrypts_the_drive_with_the_root_key_alone(cluster, s3, bucket):
    """Follows docs/internals/format/encryption.md from the root key to a body of several segments, and to a part."""
    body = random.randbytes(300_000)
    context = base64.b64encode(b'{"made for": "Tink"}')
    kms = MODES["kms"] | {"SSEKMSEncryptionContext": context.decode()}
    md5 = base64.b64encode(hashlib.md5(body).digest()).decode()
    etag = s3.put_object(Bucket=bucket, Key="whole", Body=body, ContentMD5=md5, **kms)["ETag"].strip('"')
    at = {"Bucket": bucket, "Key": "parts"}
    at["UploadId"] = s3.create_multipart_upload(**at, **kms)["UploadId"]
    part = {"PartNumber": 7, "ETag": s3.upload_part(**at, PartNumber=7, Body=body)["ETag"]}
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": [part]})
    drive = stored(cluster)
    ring = json.loads(re.search(rb'\{"format":1,"root":"key:.*?\]\}\}\}', drive)[0])
    wrapped = base64.b64decode(ring["keys"]["main"]["versions"][0]["wrapped"])
    ring_key = tink_decrypt(ROOT_KEY, b"holdfast ring key 1main", wrapped)
    # The end of an envelope with this context, and the header that follows it in an object's record.
    records = re.findall(re.escape(context) + rb"\x2a\x58(.{88})\x12\x28(.{40})", drive, re.DOTALL)
    assert len(records) >= 2
    for name, number in ((b"whole", 0), (b"parts", 7)):
        # In a register's key, the bucket's ID comes before the name.
        ids = {drive[found.start() - 16 : found.start()] for found in re.finditer(name, drive)}
        tail = struct.pack(">I", len(name)) + name + context
        bindings = [b"holdfast object key 1" + struct.pack(">I", 1) + bucket_id + tail for bucket_id in ids]
        object_key = tink_find(ring_key, ((binding, key) for binding in bindings for key, _ in records))
        streams = (header + shard for shard in shards(drive, len(body) + 5 * 16) for _, header in records)
        assert tink_find(object_key, ((b"body" + struct.pack(">I", number), stream) for stream in streams)) == body
        assert object_key not in drive and ring_key not in drive and ROOT_KEY not in drive
        if number == 0:
            etag_key = hmac.digest(object_key, b"holdfast etag 1", "sha256")
            assert hmac.digest(etag_key, hashlib.md5(body).hexdigest().encode(), "sha256")[:16].hex() == etag


def test_no_plaintext_checksum_or_key_is_on_the_drive_or_in_logs_and_traces(cluster, s3, bucket, tmp_path):
    trace = tmp_path / "trace"
    command = [BIN / "adminctl", "--endpoint", cluster.endpoints[0], "--json", "trace"]
    with trace.open("w") as output, subprocess.Popen(command, stdout=output, env=cluster.login) as tracing:
        try:
            until("the trace should run", lambda: s3.head_bucket(Bucket=bucket) and bucket in trace.read_text())
            secrets = {}
            for mode, headers in MODES.items():
                marker = random.randbytes(16)
                bodies = [marker, marker * 20_000, marker * 30_000]
                for index, body in enumerate(bodies[:2]):
                    s3.put_object(Bucket=bucket, Key=f"{mode}{index}", Body=body, **headers)
                upload(s3, {"Bucket": bucket, "Key": mode}, mode, {1: bodies[2]})
                s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/{mode}", **copying(mode), **headers)
                md5s = [hashlib.md5(body).hexdigest() for body in bodies if mode != "s3"]
                secrets[mode] = [marker] + [text.encode() for text in [*map(crc32, bodies), *md5s]]
            forger = client(cluster.endpoints[0], cluster.facts["access_key"], "wrong", ca=cluster.facts["ca"])
            refusal(forger.get_object, Bucket=bucket, Key="forged", **SSE_C)
            until("the trace should have the last request", lambda: "forged" in trace.read_text())
        finally:
            tracing.kill()
    drive = stored(cluster)
    assert all(secret in drive for secret in secrets.pop("plain")), "the search finds what is not encrypted"
    assert [secret for some in secrets.values() for secret in some if secret in drive] == []
    audit = Path(cluster.facts["nodes"][0]["dir"]) / "audit.jsonl"
    until("the audit log should have the copies", lambda: "CopyObject" in audit.read_text())
    everything = drive + cluster.log(1).encode() + audit.read_bytes() + trace.read_bytes()
    for key in (CUSTOMER_KEY, hashlib.md5(CUSTOMER_KEY).digest(), ROOT_KEY):
        assert not any(form in everything for form in (key, base64.b64encode(key), key.hex().encode()))
