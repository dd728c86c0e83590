"""`adminctl import` from the output of `holdfastd salvage`."""

import json
import os
import shutil
from datetime import UTC, datetime, timedelta

import pytest
from harness import BIN, costly, run
from support.releases import old as released_binary  # noqa: F401
from support.salvaging import LOGIN, SECRET, Salvage, Store, put_all, put_parts

DETAILS = {"ContentType": "a/b", "CacheControl": "no-cache", "Metadata": {"n": "v w"}, "Tagging": "t=1&u=a%20b"}
POLICY = {
    "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/p"}]
}
ENCRYPTION = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "own"}}
EXPIRY = {"ID": "e", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 9}}
CORS = {"AllowedOrigins": ["https://a", "https://b"], "AllowedMethods": ["GET"], "MaxAgeSeconds": 5}
EVENTS = {
    "Id": "n",
    "QueueArn": "arn:minio:sqs::hook:webhook",
    "Events": ["s3:ObjectCreated:*"],
    "Filter": {"Key": {"FilterRules": [{"Name": "prefix", "Value": "never/"}]}},
}
LOCK = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}}
SETTINGS = [
    ("data", "bucket_policy", {"Policy": json.dumps(POLICY)}),
    ("data", "bucket_tagging", {"Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}}),
    ("data", "bucket_cors", {"CORSConfiguration": {"CORSRules": [CORS]}}),
    ("data", "bucket_lifecycle_configuration", {"LifecycleConfiguration": {"Rules": [EXPIRY]}}),
    ("data", "bucket_notification_configuration", {"NotificationConfiguration": {"QueueConfigurations": [EVENTS]}}),
    ("empty", "bucket_encryption", {"ServerSideEncryptionConfiguration": {"Rules": [ENCRYPTION]}}),
    ("data", "bucket_versioning", {"VersioningConfiguration": {"Status": "Enabled"}}),
    ("locked", "object_lock_configuration", {"ObjectLockConfiguration": LOCK}),
    ("locked", "public_access_block", {"PublicAccessBlockConfiguration": {"BlockPublicAcls": True}}),
    (
        "locked",
        "bucket_ownership_controls",
        {"OwnershipControls": {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}},
    ),
]


def prepare(store):
    store.adminctl("kms", "create", "own")
    store.adminctl("events", "set", "hook:webhook", f"endpoint={store.url}/_health/live")


def contents(store, s3):
    """All that clients see of the versions and the settings."""

    def plain(response):
        return {
            name: value
            for name, value in response.items()
            if not name.startswith(("Response", "Checksum", "Replication"))
        }

    found = [plain(getattr(s3, f"get_{name}")(Bucket=bucket)) for bucket, name, _ in SETTINGS]
    found += [it["quota_bytes"] for it in json.loads(store.adminctl("--json", "bucket", "usage"))]
    for bucket in ("data", "locked"):
        for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
            found += [(it["Key"], it["VersionId"], it["IsLatest"]) for it in page.get("DeleteMarkers", [])]
            for it in page["Versions"]:
                found.append([it[name] for name in ("Key", "VersionId", "IsLatest", "LastModified", "ETag")])
                if not it["Key"].startswith("many/"):
                    where = {"Bucket": bucket, "Key": it["Key"], "VersionId": it["VersionId"]}
                    read = plain(s3.get_object(**where))
                    found.append(read | {"Body": hash(read["Body"].read())} | plain(s3.get_object_tagging(**where)))
    return found


def write_source(root, binary):
    """Returns the drives of a stopped node, and their contents."""
    store = Store(root, 4)
    with store.running(binary=binary) as s3:
        prepare(store)
        put_all(s3, {f"many/{n}": b"x" for n in range(600)})
        put_all(s3, {"a": b"file", "a/b": b"below", "../odd ü": b"odd", "dir/": b""}, **DETAILS)
        put_all(s3, {"s3": b"secret"}, ServerSideEncryption="AES256")
        put_parts(s3, "parts", os.urandom(6 << 20), **DETAILS)
        put_parts(s3, "kms-parts", os.urandom(6 << 20), ServerSideEncryption="aws:kms", SSEKMSKeyId="own")
        for status in ("Enabled", "Suspended", "Enabled"):
            s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": status})
            put_all(s3, {"history": status.encode(), "hidden": b"old"}, **DETAILS)
            s3.delete_object(Bucket="data", Key="hidden")
        s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        s3.create_bucket(Bucket="empty")
        until = datetime.now(UTC) + timedelta(days=1)
        s3.put_object(Bucket="locked", Key="kept", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)
        s3.put_object(Bucket="locked", Key="held", Body=b"held", ObjectLockLegalHoldStatus="ON")
        for bucket, name, arguments in SETTINGS:
            getattr(s3, f"put_{name}")(Bucket=bucket, **arguments)
        store.adminctl("bucket", "quota", "set", "data", "1GiB")
        return store.drives, contents(store, s3)


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    root = tmp_path_factory.mktemp("source")
    yield write_source(root, BIN / "holdfastd")
    shutil.rmtree(root)


@pytest.fixture
def target(folder):
    store = Store(folder / "target", 1)
    with store.running() as store.s3:
        prepare(store)
        yield store


def step(target, name, directory, *flags, code=0):
    command = [BIN / "adminctl", "--endpoint", target.url, "--json", "import", name, directory, *flags]
    done = run(*command, env=LOGIN, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return json.loads(done.stdout)


def problems(report):
    return {it["key"]: it["message"] for it in report["problems"]}


@costly
@pytest.mark.parametrize("release", ["this", pytest.param("previous", marks=pytest.mark.long)])
def test_versions_metadata_locks_and_settings_are_imported(request, target, folder, release):
    if release == "this":
        binary = BIN / "holdfastd"
        drives, expected = request.getfixturevalue("source")
    else:
        # A release cannot salvage the drives of a later cluster level, so it writes its own.
        binary = request.getfixturevalue("released_binary")
        drives, expected = write_source(folder / "source", binary)
    out = folder / "out"
    for selection in (["data", "--prefix", "many/1"], ["data"], ["locked"], ["empty"], ["data", "--prefix", "h"]):
        run(binary, "salvage", *drives, "--to", out, "--bucket", *selection, env=SECRET)
    step(target, "plan", out)
    step(target, "run", out, "--bucket", "data", "--prefix", "many/2")
    step(target, "verify", out, code=1)
    step(target, "run", out)
    step(target, "verify", out, "--content")
    step(target, "finish", out)
    assert contents(target, target.s3) == expected


@costly
def test_changed_and_foreign_files_are_not_imported(source, target, folder):
    out = folder / "out"
    Salvage(source[0], out)
    (out / "data/a/b").write_bytes(b"BELOW")
    (out / "data/parts").write_bytes(b"short")
    (out / "locked/held").rename(folder / "outside")
    (out / "locked/held").symlink_to(folder / "outside")
    found = problems(step(target, "run", out, code=1))
    assert found.keys() == {"a/b", "parts", "held"}
    assert "ETag" in found["a/b"] and "bytes" in found["parts"] and "outside" in found["held"]

    (Salvage(source[0], out).reports / "finished.jsonl").unlink()
    assert "did not finish" in step(target, "run", out, code=1)["error"]
    assert "is not the target" in step(target, "run", folder, code=1)["error"]
    Salvage(source[0], out)
    step(target, "run", out)
    step(target, "finish", out)


def test_what_the_salvage_lacks_or_doubts_fails_the_import(target, folder):
    store = Store(folder / "store", 4)
    with store.running() as s3:
        put_all(s3, dict.fromkeys(["kept", "changed", "deleted"], b"old"))
    run("cp", "-a", store.root, folder / "old")
    old = [folder / "old" / drive.name for drive in store.drives]
    with store.running() as s3:
        put_all(s3, {"changed": b"new"})
        s3.delete_object(Bucket="data", Key="deleted")
    out = folder / "out"
    Salvage(old, out)
    Salvage(old[:3] + store.drives[3:], out)
    assert problems(step(target, "run", out, code=1)).keys() == {"", "kept", "changed"}
    found = problems(step(target, "finish", out, "--accept-unknown", "stale,leftovers", code=1))
    assert found.keys() == {"", "changed"} and "`lost`" in found["changed"] and "`unknown`" in found[""]

    Salvage(store.drives, out)
    step(target, "run", out)
    step(target, "finish", out)
    listed = target.s3.list_objects_v2(Bucket="data")["Contents"]
    bodies = {it["Key"]: target.s3.get_object(Bucket="data", Key=it["Key"])["Body"].read() for it in listed}
    assert bodies == {"kept": b"old", "changed": b"new"}


def test_a_bucket_whose_name_is_lost_is_imported_under_a_new_one(target, folder):
    store = Store(folder / "store", 2, pools="ab")
    with store.running() as s3:
        s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
        put_all(s3, {f"key{n}": b"x" for n in range(20)})
    salvaged = Salvage(store.drives[2:], folder / "out")
    step(target, "run", folder / "out", code=1)
    bucket = salvaged.lines[0]["bucket"].replace("unnamed+", "recovered-")
    versions = target.s3.list_object_versions(Bucket=bucket)["Versions"]
    assert [it["VersionId"] for it in versions] == [line["version_id"] for line in salvaged.lines]


def test_a_later_salvage_of_fewer_drives_removes_no_copy(target, folder):
    store = Store(folder / "store", 2, pools="ab")
    with store.running() as s3:
        put_all(s3, {f"key{n}": b"x" for n in range(40)})
    out = folder / "out"
    Salvage(store.drives, out)
    step(target, "run", out)
    Salvage(store.drives[:2], out)
    assert "`unknown`" in problems(step(target, "run", out, "--allow-mass-delete", code=1))[""]
    assert target.s3.list_objects_v2(Bucket="data")["KeyCount"] == 40
