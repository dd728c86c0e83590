"""Versioning with stock clients against two nodes. Days last ten seconds."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import pytest
import urllib3
from harness import retry_on, run, shared, until
from support.mc import find_mc
from support.s3_calls import ids, read, write

DAY = 10


@pytest.fixture(scope="module")
def cluster():
    with shared(2, 2, scale=f"1/{24 * 3600 // DAY}", env={"HOLDFAST_AUDIT_FILE": "audit.jsonl"}) as made:
        yield made


@pytest.fixture
def s3(cluster):
    return cluster.s3(1)


@pytest.fixture
def bucket(s3, request):
    name = request.node.name.removeprefix("test_").replace("_", "-")[:50].strip("-")
    s3.create_bucket(Bucket=name)
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    return name


@pytest.fixture
def mc(cluster, tmp_path):
    command = [find_mc(), "--config-dir", tmp_path / "mc", "--no-color"]
    run(
        *command,
        "alias",
        "set",
        "store",
        cluster.endpoints[1],
        cluster.facts["access_key"],
        cluster.facts["secret_key"],
    )
    return lambda *args, **options: run(*command, *args, cwd=tmp_path, **options).stdout


def audited(cluster, bucket, operation):
    logs = [(Path(node["dir"]) / "audit.jsonl").read_text() for node in cluster.facts["nodes"]]
    records = [json.loads(line) for log in logs for line in log.split("\n")[:-1]]
    return [record for record in records if (record.get("bucket"), record.get("operation")) == (bucket, operation)]


def test_both_nodes_agree_on_concurrent_versions(cluster, bucket):
    nodes = [cluster.s3(1), cluster.s3(2)]
    bodies = [bytes([n]) * (300_000 if n % 5 == 0 else 10) for n in range(20)]

    def add_version(n):
        # See "Overtaken writes" in docs/internals/protocol/writes.md.
        return retry_on("outcome unknown", write, s3=nodes[n % 2], bucket=bucket, key="k", body=bodies[n]), bodies[n]

    with ThreadPoolExecutor(4) as pool:
        written = dict(pool.map(add_version, range(20)))
    order = ids(nodes[0], bucket)
    assert set(written) <= set(order)
    assert ids(nodes[1], bucket, page_size=3) == order
    for n, version in enumerate(order):
        current = nodes[n % 2].get_object(Bucket=bucket, Key="k")
        body = current["Body"].read()
        assert (current["VersionId"], body) == (version, written.get(version, body))
        nodes[n % 2].delete_object(Bucket=bucket, Key="k", VersionId=version)
    nodes[0].delete_bucket(Bucket=bucket)


def test_a_conditional_delete_fails_on_a_delete_marker(s3, bucket):
    write(s3, bucket, "k", b"v")
    marker = s3.delete_object(Bucket=bucket, Key="k", IfMatch="*")["VersionId"]
    with pytest.raises(s3.exceptions.ClientError, match="PreconditionFailed"):
        s3.delete_object(Bucket=bucket, Key="k", IfMatch="*")
    assert ids(s3, bucket, "DeleteMarkers") == [marker]


def test_a_form_upload_returns_its_version(s3, bucket):
    form = s3.generate_presigned_post(bucket, "k")
    response = urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("k", b"sent")})
    assert [response.headers["x-amz-version-id"]] == ids(s3, bucket)


def test_the_audit_log_has_version_ids(cluster, s3, bucket):
    versions = [write(s3, bucket, "k", b"v") for _ in range(2)]
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", "VersionId": version} for version in versions]})
    [bulk] = until("the delete should be logged", lambda: audited(cluster, bucket, "DeleteObjects"))
    assert {(part["action"], part["version_id"]) for part in bulk["parts"]} == {
        ("s3:DeleteObjectVersion", version) for version in versions
    }
    assert {record["version_id"] for record in audited(cluster, bucket, "PutObject")} == set(versions)


def test_mc_lists_copies_undoes_and_removes_versions(mc, s3, tmp_path):
    mc("mb", "--with-versioning", "store/history")
    assert "enabled" in mc("version", "info", "store/history")
    first = write(s3, "history", "k", b"first")
    # Listings have whole seconds.
    time.sleep(1.1)
    between = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    time.sleep(1.1)
    second = write(s3, "history", "k", b"second")
    mc("rm", "store/history/k")
    rows = [json.loads(line) for line in mc("ls", "--versions", "--json", "store/history").splitlines()]
    assert [row.get("isDeleteMarker", False) or row["versionId"] for row in rows] == [True, second, first]

    mc("cp", "--version-id", first, "store/history/k", "by-id")
    mc("cp", "--rewind", between, "store/history/k", "by-time")
    assert [(tmp_path / name).read_bytes() for name in ("by-id", "by-time")] == [b"first"] * 2
    for expected in (b"second", b"first"):
        mc("undo", "store/history/k")
        assert read(s3, "history", "k") == expected

    write(s3, "history", "k", b"third")
    mc("cp", "--version-id", first, "store/history/k", "store/history/k")
    assert read(s3, "history", "k") == b"first"
    mc("version", "suspend", "store/history")
    mc("rm", "--versions", "--force", "store/history/k")
    assert ids(s3, "history") == []
    s3.delete_object(Bucket="history", Key="k")
    mc("rb", "--force", "store/history")


def test_mc_exports_and_imports_versioning_and_rules(mc, s3, bucket, tmp_path):
    mc("ilm", "rule", "add", "--noncurrent-expire-days", 7, "--noncurrent-expire-newer", 2, f"store/{bucket}")
    mc("ilm", "rule", "add", "--expire-delete-marker", f"store/{bucket}")
    mc("ilm", "rule", "add", "--expire-days", 30, "--expire-all-object-versions", f"store/{bucket}")
    rules = json.loads(mc("ilm", "rule", "export", f"store/{bucket}"))
    assert [rule.get("NoncurrentVersionExpiration") or rule["Expiration"] for rule in rules["Rules"]] == [
        {"NoncurrentDays": 7, "NewerNoncurrentVersions": 2},
        {"ExpiredObjectDeleteMarker": True},
        {"Days": 30, "ExpiredObjectAllVersions": True},
    ]
    mc("admin", "cluster", "bucket", "export", f"store/{bucket}")
    [archive] = tmp_path.glob("**/*.zip")
    s3.delete_bucket(Bucket=bucket)
    mc("admin", "cluster", "bucket", "import", "store", archive)
    assert s3.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"
    assert json.loads(mc("ilm", "rule", "export", f"store/{bucket}")) == rules


@pytest.mark.long("it waits for days to pass; CI runs the rules on a clock that is set")
def test_lifecycle_expires_noncurrent_versions_and_audits_it(cluster, s3, bucket):
    rule = {
        "ID": "tidy",
        "Filter": {},
        "Status": "Enabled",
        "NoncurrentVersionExpiration": {"NoncurrentDays": 1},
        "Expiration": {"ExpiredObjectDeleteMarker": True},
    }
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    began = time.time()
    expired = [write(s3, bucket, key, b"old") for key in ("kept", "gone")]
    current = write(s3, bucket, "kept", b"new")
    expired.append(s3.delete_object(Bucket=bucket, Key="gone")["VersionId"])

    def left():
        return ids(s3, bucket) + ids(s3, bucket, "DeleteMarkers")

    def logged():
        return [record for record in audited(cluster, bucket, "DeleteObject") if record["identity"] == "lifecycle"]

    until("only the current version should be left", lambda: left() == [current], details=left)
    until(
        "each deletion should be logged", lambda: {it["version_id"] for it in logged()} == set(expired), details=logged
    )
    assert {record["why"] for record in logged()} == {'lifecycle rule "tidy"'}
    assert min(record["began_at"] for record in logged()) / 1e6 > began + DAY
