"""`adminctl import` from a real MinIO. Both sides are compared with a stock client, not only by `verify`."""

import base64
import json
import os
import random
import subprocess
import threading
import urllib.parse
import urllib.request
from datetime import UTC, datetime, timedelta

import pytest
from botocore.exceptions import ClientError
from event_targets import Webhook
from harness import BIN, client, costly, free_port, run, shared, until
from minio_server import ACCESS_KEY, KMS_KEY, MC, MINIO, SECRET_KEY, running_minio
from support.imports import LATER, PART, changes, contents, import_step, problems, put_parts, warnings
from support.replica_requests import send
from support.s3_calls import error_of, set_versioning, tag_set
from support.tiers import SIZE_MIN, run_lifecycle, tier_command

pytestmark = pytest.mark.skipif(not (MINIO and MC), reason="MinIO's server and client are not installed")

UUID = "8ad9a33a-0360-450a-b04e-0e6ad025d570"
REPLICA = {"x-minio-source-replication-request": "true", "x-minio-source-mtime": "2001-02-03T04:05:06.5Z"}


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    with running_minio(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture(scope="module")
def cluster():
    with shared(2, 2, env={"HOLDFAST_KMS_KEY": KMS_KEY}) as made:
        yield made


@pytest.fixture
def bucket():
    return f"bucket-{random.getrandbits(48)}"


@pytest.fixture
def step(minio, cluster, bucket):
    """Runs a step for the test's bucket, and returns its summary."""
    return lambda name, *args, **kwargs: import_step(minio, cluster, name, "--bucket", bucket, *args, **kwargs)


def test_versions_arrive_with_ids_order_times_and_metadata(minio, cluster, bucket, step):
    old, new = minio.s3, cluster.s3(2)
    old.create_bucket(Bucket=bucket)
    described = {
        "Metadata": {"two_spaces": "a  b", "encoded": "=?UTF-8?B?w6k=?="},
        "Tagging": "a%20b=c%2Bd&empty=",
        "CacheControl": "no-store",
        "ContentType": "text/x-a",
        "ContentEncoding": "gzip",
        "Expires": LATER,
    }
    for key in ("a b+c%20&<\u00e9>?#", "history", "suspended", "dir/", "dir-x", "dir/x"):
        old.put_object(Bucket=bucket, Key=key, Body=b"" if key == "dir/" else b"null", **described)
    set_versioning(old, bucket)
    for number in range(3):
        old.put_object(Bucket=bucket, Key="history", Body=os.urandom(number * 200_000))
        old.delete_object(Bucket=bucket, Key="history")
    old.put_object(Bucket=bucket, Key="suspended", Body=b"between")
    old.put_object(Bucket=bucket, Key="sse-s3", Body=b"secret", ServerSideEncryption="AES256")
    old.put_object(Bucket=bucket, Key="sse-kms", Body=b"secret", ServerSideEncryption="aws:kms", SSEKMSKeyId="main")
    put_parts(old, bucket, "parts", {1: PART + 1, 2: PART, 3: 7}, **described)
    put_parts(old, bucket, "parts-one", {1: 9})
    put_parts(old, bucket, "parts-gaps", {2: PART, 5: 7})
    put_parts(old, bucket, "parts-s3", {1: PART, 2: 7}, ServerSideEncryption="AES256")
    put_parts(old, bucket, "parts-kms", {1: PART, 2: 7}, ServerSideEncryption="aws:kms", SSEKMSKeyId="main")
    set_versioning(old, bucket, "Suspended")
    old.delete_object(Bucket=bucket, Key="suspended")
    before = contents(old, bucket)
    count = len(before["Versions"]) + len(before["DeleteMarkers"])

    plan = step("plan")
    assert changes(plan)["copied"] == count
    [(_, need)] = problems(step("plan", "--kms-key", "absent", code=1))
    assert "adminctl kms create absent" in need
    assert error_of(new.head_bucket, Bucket=bucket) == "404"
    first = step("run")
    assert (changes(first)["copied"], warnings(first)) == (count, "")
    assert contents(new, bucket) == before == contents(old, bucket)
    assert new.head_object(Bucket=bucket, Key="parts", PartNumber=1)["ContentLength"] == PART + 1
    assert changes(step("run")) == {}
    step("verify", "--content")

    assert step("finish")["finished"] == [bucket]
    assert step("verify")["buckets"][bucket]["versions"] == len(before["Versions"])
    set_versioning(new, bucket)
    own = new.put_object(Bucket=bucket, Key="history", Body=b"own")["VersionId"]
    [_, imported, *_] = new.list_object_versions(Bucket=bucket, Prefix="history")["Versions"]
    assert new.head_object(Bucket=bucket, Key="history")["VersionId"] == own
    source = {"Bucket": bucket, "Key": "history", "VersionId": imported["VersionId"]}
    copy = new.copy_object(Bucket=bucket, Key="history", CopySource=source)
    assert copy["CopySourceVersionId"] == imported["VersionId"] != copy["VersionId"]
    assert new.head_object(Bucket=bucket, Key="history")["VersionId"] == copy["VersionId"]
    assert "finished" in warnings(step("run"))
    assert new.get_object(Bucket=bucket, Key="history", VersionId=own)["Body"].read() == b"own"


def test_verify_finds_each_difference_and_run_removes_it(minio, cluster, bucket, step, tmp_path):
    old = minio.s3
    old.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    governed = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": LATER}
    options = {"removed": governed | {"ObjectLockLegalHoldStatus": "ON"}, "shortened": governed}
    at = {}
    for key in ("tagged", "held", "shortened", "removed", "marked", "lost", "reordered"):
        version = old.put_object(Bucket=bucket, Key=key, Body=key, **options.get(key, {}))["VersionId"]
        at[key] = {"Bucket": bucket, "Key": key, "VersionId": version}
    newer = old.put_object(Bucket=bucket, Key="reordered", Body=b"reordered")["VersionId"]
    step("run")

    old.put_object_tagging(**at["tagged"], Tagging=tag_set(a="b"))
    old.put_object_legal_hold(**at["held"], LegalHold={"Status": "ON"})
    shorter = {"Mode": "GOVERNANCE", "RetainUntilDate": LATER - timedelta(days=1)}
    old.put_object_retention(**at["shortened"], Retention=shorter, BypassGovernanceRetention=True)
    old.put_object_legal_hold(**at["removed"], LegalHold={"Status": "OFF"})
    old.delete_object(**at["removed"], BypassGovernanceRetention=True)
    old.delete_object(Bucket=bucket, Key="marked")
    old.put_bucket_tagging(Bucket=bucket, Tagging=tag_set(team="x"))
    assert send(cluster, "DELETE", f"/{bucket}/lost?versionId={at['lost']['VersionId']}", REPLICA)[0] == 204
    path = f"/{bucket}/reordered?versionId={newer}"
    time = old.list_object_versions(Bucket=bucket, Prefix="reordered")["Versions"][0]["LastModified"]
    assert send(cluster, "DELETE", path, REPLICA)[0] == 204
    assert (
        send(cluster, "PUT", path, REPLICA | {"x-amz-holdfast-last-modified": time.isoformat()}, b"reordered")[0] == 200
    )

    assert problems(step("verify", "--report", tmp_path / "report", code=1)) == [
        ("", "different tagging setting"),
        ("held", "different legal hold"),
        ("lost", "missing"),
        ("marked", "missing"),
        ("removed", "the source does not have it"),
        ("reordered", "different order"),
        ("shortened", "different retention"),
        ("tagged", "different tags"),
    ]
    lines = [json.loads(line) for line in (tmp_path / "report").read_text().splitlines()]
    assert sum(line.get("level") == "problem" for line in lines) == lines[-1]["problem_count"] == 8
    assert step("finish", code=1)["finished"] == []
    assert changes(step("run")) == {"copied": 3, "updated": 3, "removed": 1, "settings_changed": 1}
    assert contents(cluster.s3(2), bucket) == contents(old, bucket)
    step("verify")

    # Other bytes under the same ETag are found only by reading them.
    row = old.list_object_versions(Bucket=bucket, Prefix="lost")["Versions"][0]
    path = f"/{bucket}/lost?versionId={row['VersionId']}"
    forged = {"x-minio-source-mtime": row["LastModified"].isoformat(), "x-minio-source-etag": row["ETag"].strip('"')}
    send(cluster, "DELETE", path, REPLICA)
    send(cluster, "PUT", path, REPLICA | forged | {"content-type": "binary/octet-stream"}, b"LOST")
    step("verify")
    assert problems(step("verify", "--content", code=1)) == [("lost", "different content")]
    assert changes(step("run", "--content")) == {"copied": 1}
    assert cluster.s3().get_object(**at["lost"])["Body"].read() == b"lost"


def test_settings_arrive_and_apply_only_after_finish(minio, cluster, bucket, step):
    old, new = minio.s3, cluster.s3(2)
    old.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    old.put_object(Bucket=bucket, Key="unlocked", Body=os.urandom(5000))
    soon = datetime.now(UTC) + timedelta(seconds=1)
    ended = old.put_object(Bucket=bucket, Key="ended", Body=b"x")["VersionId"]
    while True:
        try:
            retention = {"Mode": "COMPLIANCE", "RetainUntilDate": soon}
            old.put_object_retention(Bucket=bucket, Key="ended", VersionId=ended, Retention=retention)
            break
        except ClientError:
            assert soon < datetime.now(UTC)
            soon = datetime.now(UTC) + timedelta(seconds=3)
    until("the retention should have ended", lambda: datetime.now(UTC) > soon)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}}
    old.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=lock)
    rules = [
        {"ID": "tmp", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 3}},
        {"ID": "old", "Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 9}},
    ]
    old.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
    old.put_bucket_tagging(Bucket=bucket, Tagging=tag_set(team="x"))
    minio.mc("anonymous", "set", "download", f"old/{bucket}")
    minio.mc("quota", "set", f"old/{bucket}", "--size", "1KiB")

    assert "compliance retention" in warnings(step("plan"))
    step("run")
    assert contents(new, bucket) == contents(old, bucket)
    assert new.get_object_lock_configuration(Bucket=bucket)["ObjectLockConfiguration"] == lock
    assert [rule["ID"] for rule in new.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]] == ["tmp", "old"]
    assert urllib.request.urlopen(f"{cluster.endpoints[1]}/{bucket}/ended").read() == b"x"
    assert changes(step("run")) == {}

    old.delete_bucket_tagging(Bucket=bucket)
    old.delete_bucket_policy(Bucket=bucket)
    minio.mc("encrypt", "set", "sse-s3", f"old/{bucket}")
    assert changes(step("run", "--skip-setting", "tagging")) == {"settings_changed": 2}
    assert changes(step("run")) == {"settings_changed": 1}
    assert error_of(new.get_bucket_policy, Bucket=bucket) == "NoSuchBucketPolicy"
    step("finish")
    with pytest.raises(ClientError, match="XMinioAdminBucketQuotaExceeded"):
        new.put_object(Bucket=bucket, Key="k", Body=b"x")


def test_notification_rules_arrive_once_their_target_exists(cluster, bucket, folder):
    """Imported objects cause no events, and those that clients write after the cut-over do."""
    with Webhook() as hook:
        target = {"MINIO_NOTIFY_WEBHOOK_ENABLE_jobs": "on", "MINIO_NOTIFY_WEBHOOK_ENDPOINT_jobs": hook.url}
        with running_minio(folder, **target) as source:
            source.s3.create_bucket(Bucket=bucket)
            source.s3.put_object(Bucket=bucket, Key="in/old", Body=b"x")
            source.mc(
                "event", "add", f"old/{bucket}", "arn:minio:sqs::jobs:webhook", "--prefix", "in/", "--event", "put"
            )
            [(_, need)] = problems(import_step(source, cluster, "plan", "--bucket", bucket, code=1))
            assert "needs the target jobs:webhook" in need
            cluster.adminctl("events", "set", "jobs:webhook", f"endpoint={hook.url}")
            assert changes(import_step(source, cluster, "run", "--bucket", bucket)) == {
                "copied": 1,
                "settings_changed": 1,
            }
            import_step(source, cluster, "finish", "--bucket", bucket)
        for key in ("other", "in/new"):
            cluster.s3().put_object(Bucket=bucket, Key=key, Body=b"x")
        hook.expect({("s3:ObjectCreated:Put", "in/new")})


def test_plan_names_what_cannot_come_and_the_rest_arrives(minio, cluster, bucket, folder):
    """The source has TLS and compression, and the module's MinIO is its tier."""
    minio.s3.create_bucket(Bucket=f"{bucket}-tier")
    with running_minio(folder, tls=True, MINIO_COMPRESSION_ENABLE="on") as source:
        old, new = source.s3, cluster.s3(2)
        old.create_bucket(Bucket=bucket)
        tier = ["--endpoint", minio.url, "--access-key", ACCESS_KEY, "--secret-key", SECRET_KEY]
        source.mc("ilm", "tier", "add", "minio", "old", "WARM", *tier, "--bucket", f"{bucket}-tier")
        moves = {
            "Status": "Enabled",
            "Filter": {"Prefix": "tiered"},
            "Transitions": [{"Days": 0, "StorageClass": "WARM"}],
        }
        rules = [moves | {"ID": "moves"}, moves | {"ID": "expires", "Expiration": {"Days": 9}}]
        old.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
        old.put_object(Bucket=bucket, Key="tiered", Body=b"far away")
        old.put_object(Bucket=bucket, Key="sse-c", Body=b"x", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
        old.put_object(Bucket=bucket, Key="compressed.txt", Body=b"text " * 100_000)
        put_parts(old, bucket, "compressed-parts.txt", {1: PART, 2: 7})
        many = ";".join(f"a{number}=1" for number in range(110))
        source.mc("cp", "--attr", f"{many};name=caf\u00e9", __file__, f"old/{bucket}/described")
        until(
            "it should be in the tier",
            lambda: old.head_object(Bucket=bucket, Key="tiered").get("StorageClass") == "WARM",
        )

        plan = import_step(source, cluster, "plan", "--bucket", bucket, code=1)
        assert "the tier or storage class WARM" in warnings(plan)
        assert f"adminctl tier add WARM {minio.url}/{bucket}-tier" in warnings(plan)
        for summary in (
            plan,
            import_step(source, cluster, "run", "--bucket", bucket, code=1),
            import_step(source, cluster, "verify", "--bucket", bucket, "--content", code=1),
        ):
            [(key, message)] = problems(summary)
            assert key == "sse-c" and "SSE-C" in message and "ETag" not in warnings(summary)
        assert new.get_object(Bucket=bucket, Key="tiered")["Body"].read() == b"far away"
        assert new.get_object(Bucket=bucket, Key="compressed.txt")["Body"].read() == b"text " * 100_000
        [rule] = new.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
        assert (rule["ID"], rule["Expiration"]) == ("expires", {"Days": 9})

        # With a tier of that name, the transitions arrive too, and apply before the import is finished.
        tier_command(cluster, (ACCESS_KEY, SECRET_KEY), "add", "WARM", f"{minio.url}/{bucket}-tier")
        old.delete_object(Bucket=bucket, Key="sse-c")
        old.put_object(Bucket=bucket, Key="tiered-large", Body=bytes(SIZE_MIN))
        import_step(source, cluster, "run", "--bucket", bucket)
        assert len(new.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]) == 2
        run_lifecycle(cluster, bucket)
        assert new.head_object(Bucket=bucket, Key="tiered-large")["StorageClass"] == "WARM"
        import_step(source, cluster, "verify", "--bucket", bucket, "--content")


@pytest.mark.long("CI has the quota and the default retention, which rest in the same way")
def test_lifecycle_rules_rest_until_finish(minio, bucket):
    """A day lasts ten seconds. Two expiries in another bucket show that a whole scan has passed."""
    rule = {"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    minio.s3.create_bucket(Bucket=bucket)
    minio.s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    minio.s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    with shared(1, 1, scale=f"1/{24 * 3600 // 10}") as cluster:
        new = cluster.s3()
        import_step(minio, cluster, "run", "--bucket", bucket)
        new.create_bucket(Bucket="control")
        new.put_bucket_lifecycle_configuration(Bucket="control", LifecycleConfiguration={"Rules": [rule]})
        for _ in range(2):
            new.put_object(Bucket="control", Key="k", Body=b"x")
            until("the control should expire", lambda: not new.list_objects_v2(Bucket="control")["KeyCount"])
        import_step(minio, cluster, "finish", "--bucket", bucket)
        until("the imported object should expire", lambda: not new.list_objects_v2(Bucket=bucket)["KeyCount"])


def test_only_the_importer_writes_to_an_importing_bucket(minio, cluster, bucket, step):
    """INV-REPLICA-2."""
    new = cluster.s3(2)
    minio.s3.create_bucket(Bucket=bucket)
    set_versioning(minio.s3, bucket)
    minio.s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    path = f"/{bucket}/k?versionId={UUID}"
    new.create_bucket(Bucket=bucket)
    assert send(cluster, "PUT", path, REPLICA)[0] == 409
    new.put_object(Bucket=bucket, Key="own", Body=b"mine")
    for name in ("plan", "run"):
        assert "not empty" in problems(step(name, code=1))[0][1]
    new.delete_object(Bucket=bucket, Key="own")
    step("run")

    at = {"Bucket": bucket, "Key": "k"}
    for call, more in [
        (new.put_object, at),
        (new.delete_object, at),
        (new.create_multipart_upload, at),
        (new.copy_object, {"Bucket": bucket, "Key": "copy", "CopySource": at}),
        (new.put_object_tagging, at | {"Tagging": tag_set(a="b")}),
        (new.delete_objects, {"Bucket": bucket, "Delete": {"Objects": [{"Key": "k"}]}}),
    ]:
        assert error_of(call, **more) == "InvalidBucketState"
    new.create_bucket(Bucket=f"{bucket}-other")
    new.copy_object(Bucket=f"{bucket}-other", Key="k", CopySource=at)

    writer = cluster.ask("user", "add", bucket, "--policy", "writeonly")
    assert send(cluster, "PUT", path, REPLICA, keys=(bucket, writer["secret_key"]))[0] == 403
    in_an_hour = (datetime.now(UTC) + timedelta(hours=1)).isoformat()
    for target, headers, status in [
        (f"/{bucket}/k", {}, 400),
        (f"/{bucket}/k?versionId=7", {}, 400),
        (path, {"x-minio-source-mtime": "yesterday"}, 400),
        (path, {"x-minio-source-mtime": "9999-01-01T00:00:00Z"}, 400),
        (path, {"x-minio-source-mtime": in_an_hour}, 503),
        (path, {"x-minio-source-etag": 'a"b'}, 400),
        (path, {"content-md5": base64.b64encode(bytes(16)).decode()}, 400),
        (path, {"x-amz-acl": "public-read"}, 409),
        (path, {"if-none-match": "*"}, 501),
        (path, {}, 200),
        (path, {}, 412),
    ]:
        assert send(cluster, "PUT", target, REPLICA | headers, b"body")[0] == status, (target, headers)
    other = {"x-minio-source-replication-request": "true", "x-amz-copy-source": f"/{bucket}-other/k"}
    assert send(cluster, "PUT", path, other)[0] == 400

    command, env = minio.import_command(cluster, "run", "--bucket", bucket)
    done = run(
        *[word.replace(minio.url, minio.url.replace("127.0.0.1", "localhost")) for word in command],
        env=env,
        check=False,
    )
    assert done.returncode == 1 and f"its import is from {minio.url}" in done.stdout
    step("finish", "--force")
    new.put_object(**at)
    assert send(cluster, "DELETE", path, REPLICA)[0] == 409


@pytest.mark.parametrize("versioned", [False, True])
def test_keys_below_an_object_are_found_and_imported(minio, cluster, bucket, step, versioned):
    minio.s3.create_bucket(Bucket=bucket)
    if versioned:
        minio.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    hidden = ["report/2026.pdf", "report/2026.pdf/note", "report/a [1/b/c/d/caf\u00e9", "report/empty/", "x/y/z"]
    # The bodies are stored with the metadata, so that MinIO's response has many pieces.
    bodies = {key: b"" if key.endswith("/") else os.urandom(40_000) for key in ["report", "x/y", *hidden]}
    for key, body in bodies.items():
        minio.s3.put_object(Bucket=bucket, Key=key, Body=body)
    step("run")
    assert problems(step("finish", code=1)) == [(key, "missing") for key in hidden]
    assert changes(step("run", "--last-pass")) == {"copied": len(hidden)}
    assert step("finish")["finished"] == [bucket]
    assert {key: cluster.s3().get_object(Bucket=bucket, Key=key)["Body"].read() for key in bodies} == bodies


def test_keys_that_minio_hides_are_imported_by_name_and_never_removed(minio, cluster, bucket, step, tmp_path):
    minio.s3.create_bucket(Bucket=bucket)
    minio.s3.put_object(Bucket=bucket, Key="a/early", Body=b"1")
    step("run")
    minio.s3.put_object(Bucket=bucket, Key="a", Body=b"2")
    minio.s3.put_object(Bucket=bucket, Key="a/late", Body=b"3", Tagging="t=1")
    assert "the source has it although it does not list it" in warnings(step("run"))
    (tmp_path / "keys").write_text("".join(f"{bucket}/{key}\n" for key in ("a", "a/early", "a/late", "none")))
    assert problems(step("verify", "--keys", tmp_path / "keys", code=1)) == [("a/late", "missing")]
    assert changes(step("run", "--keys", tmp_path / "keys")) == {"copied": 1}
    step("finish", "--keys", tmp_path / "keys")
    assert [row["Key"] for row in cluster.s3().list_objects_v2(Bucket=bucket)["Contents"]] == ["a", "a/early", "a/late"]


@costly
def test_a_source_under_load_arrives_although_the_import_is_killed(minio, cluster, bucket, step):
    old, new = minio.s3, cluster.s3(2)
    old.create_bucket(Bucket=bucket)
    dice = random.Random(1)
    for number in range(150):
        old.put_object(Bucket=bucket, Key=f"k{number:03}", Body=dice.randbytes(1000))
    put_parts(old, bucket, "a-large", {1: PART, 2: PART, 3: 1})
    set_versioning(old, bucket)
    stop, written = threading.Event(), []

    def load():
        while not stop.wait(0.02):
            at = {"Bucket": bucket, "Key": f"k{dice.randrange(20):03}"}
            choice = dice.random()
            if choice < 0.2 and written:
                old.delete_object(**written.pop(dice.randrange(len(written))))
            elif choice < 0.4:
                written.append(at | {"VersionId": old.delete_object(**at)["VersionId"]})
            else:
                written.append(at | {"VersionId": old.put_object(**at, Body=dice.randbytes(3000))["VersionId"]})

    def stored():
        return sum(usage["versions"] for usage in cluster.ask("bucket", "usage") if usage["bucket"] == bucket)

    loader = threading.Thread(target=load)
    loader.start()
    try:
        for _ in range(4):
            before = stored()
            command, env = minio.import_command(cluster, "run", "--bucket", bucket, "--workers", 2)
            with subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL) as importer:
                try:
                    until("it should copy", lambda: stored() > before or importer.poll() is not None)  # noqa: B023
                finally:
                    importer.kill()
        step("run")
        assert loader.is_alive()
    finally:
        stop.set()
        loader.join()
    new_upload = send(cluster, "POST", f"/{bucket}/left?uploads=", {"x-minio-source-replication-request": "true"})
    assert new_upload[0] == 200
    step("run", "--last-pass")
    step("verify", "--content")
    assert contents(new, bucket, reads=False) == contents(old, bucket, reads=False)
    assert "Uploads" not in new.list_multipart_uploads(Bucket=bucket)


@costly
def test_listings_of_several_pages_split_by_prefix(minio, cluster, bucket, step, tmp_path):
    """The pages of both sides end within the versions of a key."""
    minio.s3.create_bucket(Bucket=bucket)
    set_versioning(minio.s3, bucket)
    for number in range(990):
        (tmp_path / f"a {number:03}").write_text("x")
    minio.mc("cp", "--quiet", "--recursive", f"{tmp_path}/", f"old/{bucket}/")
    for number in range(20):
        minio.s3.put_object(Bucket=bucket, Key="b +", Body=str(number))
    assert changes(step("run", "--prefix", "b"))["copied"] == 20
    assert changes(step("run")) == {"copied": 990}
    assert changes(step("run")) == {}
    assert contents(cluster.s3(), bucket, reads=False) == contents(minio.s3, bucket, reads=False)


@costly
def test_versions_keep_their_ids_and_order_while_a_pool_is_added(minio, bucket):
    old = minio.s3
    old.create_bucket(Bucket=bucket)
    for status in ("Suspended", "Enabled"):
        set_versioning(old, bucket, status)
        # Each key moves with a chance of one half, and at least one of the first half must.
        for key in (f"{half}{number}" for half in "ab" for number in range(20)):
            old.put_object(Bucket=bucket, Key=key, Body=os.urandom(200_000))
    with shared(1, 2) as cluster:
        import_step(minio, cluster, "run", "--bucket", bucket, "--prefix", "a")
        cluster.adminctl("pool", "add", *cluster.start_pool(1, 2), "--yes")
        import_step(minio, cluster, "run", "--bucket", bucket)

        def has_moved():
            status = cluster.ask("pool", "status")
            return not status["in_progress"] and [pool["state"] for pool in status["pools"]] == ["active", "active"]

        until("the move should end", has_moved)
        assert cluster.ask("pool", "status")["progress"]["bytes_moved"] > 0
        import_step(minio, cluster, "verify", "--bucket", bucket, "--content")
        assert contents(cluster.s3(), bucket, reads=False) == contents(old, bucket, reads=False)


@costly
def test_users_follow_the_source_until_finish(folder):
    def policy(bucket):
        statement = {"Effect": "Allow", "Action": ["s3:ListBucket"], "Resource": [f"arn:aws:s3:::{bucket}"]}
        (folder / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        minio.mc("admin", "policy", "create", "old", "lists", folder / "policy.json")

    def can_list(user, secret, bucket):
        try:
            return bool(client(cluster.endpoints[0], user, secret).list_objects_v2(Bucket=bucket))
        except ClientError:
            return False

    with running_minio(folder / "minio") as minio, shared(1, 1) as cluster:
        own = cluster.ask("user", "add", "own", "--policy", "readwrite")["secret_key"]
        for name in ("one", "two"):
            minio.s3.create_bucket(Bucket=name)
        policy("one")
        for name in ("anna", "bert", "carl"):
            minio.mc("admin", "user", "add", "old", name, f"{name}-secret")
        minio.mc("admin", "policy", "attach", "old", "readwrite", "--user", "carl")
        minio.mc("admin", "group", "add", "old", "team", "anna", "bert")
        minio.mc("admin", "policy", "attach", "old", "lists", "--group", "team")
        for owner, key in (("anna", "anna-key"), ("old-root", "root-key"), ("carl", "revoked")):
            minio.mc(
                "admin", "user", "svcacct", "add", "old", owner, "--access-key", key, "--secret-key", f"{key}-secret"
            )
        names = ("anna", "bert", "carl", "anna-key", "root-key", "revoked")

        assert import_step(minio, cluster, "plan")["identities_changed"] > 0
        assert [user["user"] for user in cluster.ask("user", "list")] == ["own"]
        import_step(minio, cluster, "run")
        assert all(can_list(name, f"{name}-secret", "one") for name in names)
        assert not can_list("anna", "anna-secret", "two")
        assert import_step(minio, cluster, "run")["identities_changed"] == 0

        policy("two")
        minio.mc("admin", "user", "add", "old", "anna", "another-secret")
        minio.mc("admin", "group", "remove", "old", "team", "bert")
        minio.mc("admin", "policy", "detach", "old", "readwrite", "--user", "carl")
        minio.mc("admin", "user", "svcacct", "disable", "old", "root-key")
        minio.mc("admin", "user", "svcacct", "remove", "old", "revoked")
        found = {message.split(":")[0] for _, message in problems(import_step(minio, cluster, "verify", code=1))}
        assert found == {
            "policy lists",
            "user anna",
            "group team",
            "policies of user carl",
            "access key root-key",
            "access key revoked",
        }
        minio.mc("admin", "user", "add", "old", "own", "another-user")
        [(_, message)] = problems(import_step(minio, cluster, "run", "--prune-users", code=1))[-1:]
        assert message.startswith("user own:")
        assert [name for name in names if can_list(name, f"{name}-secret", "two")] == ["anna-key"]
        assert can_list("anna", "another-secret", "two") and can_list("own", own, "one")
        assert "revoked" not in json.dumps(cluster.ask("accesskey", "list"))
        minio.mc("admin", "user", "remove", "old", "own")
        assert import_step(minio, cluster, "finish")["finished"] == ["one", "two"]
        minio.mc("admin", "user", "disable", "old", "anna")
        assert import_step(minio, cluster, "run")["identities_changed"] == 0


def test_another_s3_server_over_tls_is_asked_for_each_version_in_the_last_pass(cluster, bucket):
    with shared(1, 1, tls=True) as source:
        old = source.s3()
        # The key can only read, and cannot list the buckets.
        reads = {"Effect": "Allow", "Action": ["s3:Get*", "s3:ListBucket*"], "Resource": [f"arn:aws:s3:::{bucket}*"]}
        (source.dir / "reads.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [reads]}))
        source.adminctl("policy", "set", "reads", source.dir / "reads.json")
        secret = source.ask("user", "add", "reader", "--policy", "reads")["secret_key"]
        keys = {"SOURCE_ACCESS_KEY": "reader", "SOURCE_SECRET_KEY": secret}

        def step(name, *args, code=0):
            where = [source.endpoints[0], "--source-ca", source.facts["ca"], "--bucket", bucket, "--json"]
            command = [BIN / "adminctl", "--endpoint", cluster.endpoints[0], "import", name, *where, *args]
            done = run(*command, env=os.environ | cluster.login | keys, check=False)
            assert done.returncode == code, done.stdout + done.stderr
            return json.loads(done.stdout)

        old.create_bucket(Bucket=bucket)
        old.put_object(Bucket=bucket, Key="k//../x", Body=b"first", Metadata={"a": "b"}, Tagging="t=1")
        cors = [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://example.org"]}]
        old.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": cors})
        step("run")
        for status in ("Enabled", "Suspended", "Enabled"):
            set_versioning(old, bucket, status)
            old.put_object(Bucket=bucket, Key="k", Body=status, ContentType="text/plain")
        put_parts(old, bucket, "parts", {1: PART, 2: 7})
        step("run")
        old.put_object_tagging(Bucket=bucket, Key="k", Tagging=tag_set(a="b"))
        assert changes(step("run")) == {}
        assert problems(step("verify", code=1)) == [("k", "different tags")]
        assert changes(step("run", "--last-pass")) == {"updated": 1}
        step("finish")
        assert contents(cluster.s3(), bucket) == contents(old, bucket)
        assert cluster.s3().get_bucket_cors(Bucket=bucket)["CORSRules"] == cors


def test_mistakes_are_explained(minio, cluster):
    def fails(step, *args, url=minio.url, **more):
        command, env = minio.import_command(cluster, step, *args)
        done = run(*[url if word == minio.url else word for word in command], env=env | more, check=False)
        assert done.returncode == 1
        return done.stdout + done.stderr

    assert "set SOURCE_ACCESS_KEY and SOURCE_SECRET_KEY" in fails("plan", SOURCE_SECRET_KEY="")
    refusal = fails("plan", SOURCE_SECRET_KEY="wrong-secret")
    assert "the source returned SignatureDoesNotMatch" in refusal and "check SOURCE_ACCESS_KEY" in refusal
    assert "cannot reach the source" in fails("run", url=f"http://127.0.0.1:{free_port()}")
    assert "the same as --endpoint" in fails("run", url=cluster.endpoints[0])
    assert "hunter2" not in fails("run", url=minio.url.replace("//", "//user:hunter2@"))
    assert "the source does not list this bucket" in fails("run", "--bucket", "absent")
    assert "absent is not being imported" in fails("finish", "--force", "--bucket", "absent")
    assert "whole buckets" in fails("finish", "--bucket", "absent", "--prefix", "a")
