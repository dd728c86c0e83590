"""Object lock with stock clients and real drives, on four nodes."""

import json
import os
import zipfile
from datetime import UTC, datetime, timedelta

import pytest
import urllib3
from botocore.exceptions import ClientError
from harness import run, shared, until
from support.mc import find_mc


@pytest.fixture(scope="module")
def cluster():
    with shared(4, 1) as made:
        yield made


@pytest.fixture
def mc(cluster, tmp_path):
    command = [find_mc(), "--config-dir", tmp_path / "mc", "--no-color"]
    keys = cluster.facts["access_key"], cluster.facts["secret_key"]
    run(*command, "alias", "set", "store", cluster.endpoints[1], *keys)

    def call(*args, check=True):
        done = run(*command, *args, cwd=tmp_path, check=check)
        return done.stdout + done.stderr

    return call


def assert_locked(s3, **version):
    with pytest.raises(ClientError) as caught:
        s3.delete_object(**version, BypassGovernanceRetention=True)
    assert caught.value.response["Error"]["Code"] == "AccessDenied"


def test_mc_sets_and_clears_retention_and_legal_hold(cluster, mc, tmp_path):
    s3 = cluster.s3()
    (tmp_path / "a").write_text("precious")
    mc("mb", "--with-lock", "store/vault")
    mc("retention", "set", "--default", "GOVERNANCE", "3d", "store/vault")
    assert "3DAYS" in mc("retention", "info", "--default", "store/vault")
    mc("cp", "a", "store/vault/a")
    head = s3.head_object(Bucket="vault", Key="a")
    assert (head["ObjectLockRetainUntilDate"] - head["LastModified"]).days == 3
    remove = ("rm", "--version-id", head["VersionId"], "store/vault/a")
    assert "governance retention has not ended" in mc(*remove, check=False)
    mc("retention", "set", "GOVERNANCE", "9d", "store/vault/a")
    assert "GOVERNANCE" in mc("retention", "info", "store/vault/a")
    extended = s3.get_object_retention(Bucket="vault", Key="a")["Retention"]["RetainUntilDate"]
    assert extended - head["LastModified"] > timedelta(days=8)
    mc("legalhold", "set", "store/vault/a")
    assert "ON" in mc("legalhold", "info", "store/vault/a")
    mc("retention", "clear", "store/vault/a")
    assert "legal hold" in mc(*remove, "--bypass", check=False)
    mc("rb", "--force", "store/vault", check=False)
    assert s3.get_object(Bucket="vault", Key="a", VersionId=head["VersionId"])["Body"].read() == b"precious"
    mc("legalhold", "clear", "--version-id", head["VersionId"], "store/vault/a")
    mc(*remove)
    assert "Versions" not in s3.list_object_versions(Bucket="vault")
    mc("cp", "--retention-mode", "compliance", "--retention-duration", "1d", "--legal-hold", "on", "a", "store/vault/b")
    head = s3.head_object(Bucket="vault", Key="b")
    assert (head["ObjectLockMode"], head["ObjectLockLegalHoldStatus"]) == ("COMPLIANCE", "ON")


def test_bucket_archives_carry_the_lock_configuration(cluster, mc, tmp_path):
    s3 = cluster.s3()
    mc("mb", "--with-lock", "store/archived")
    mc("retention", "set", "--default", "COMPLIANCE", "2y", "store/archived")
    mc("admin", "cluster", "bucket", "export", "store/archived")
    (archive,) = tmp_path.rglob("*.zip")
    with zipfile.ZipFile(archive) as files:
        assert "archived/object-lock.xml" in files.namelist()
    s3.delete_bucket(Bucket="archived")
    report = json.loads(mc("--json", "admin", "cluster", "bucket", "import", "store", archive))
    assert report["archived"]["olock"] == {"isSet": True}
    rule = s3.get_object_lock_configuration(Bucket="archived")["ObjectLockConfiguration"]["Rule"]
    assert rule == {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 2}}


def test_a_form_sets_a_retention(cluster):
    s3 = cluster.s3()
    s3.create_bucket(Bucket="forms", ObjectLockEnabledForBucket=True)
    date = (datetime.now(UTC) + timedelta(days=1)).replace(microsecond=0)
    fields = {"x-amz-object-lock-mode": "COMPLIANCE", "x-amz-object-lock-retain-until-date": date.isoformat()}
    form = s3.generate_presigned_post("forms", "k", fields, [{name: value} for name, value in fields.items()])
    pool = urllib3.PoolManager(ca_certs=cluster.facts["ca"] or None)
    assert pool.request("POST", form["url"], fields={**form["fields"], "file": ("k", b"v")}).status == 204
    head = s3.head_object(Bucket="forms", Key="k")
    assert head["ObjectLockRetainUntilDate"] == date
    assert_locked(s3, Bucket="forms", Key="k", VersionId=head["VersionId"])


@pytest.mark.long
def test_locks_change_while_nodes_are_offline(cluster):
    """Node 4 misses the object and its hold, and node 3 later misses the release of that hold."""
    s3 = cluster.s3()
    s3.create_bucket(Bucket="offline", ObjectLockEnabledForBucket=True)
    body = os.urandom(3 << 20)

    def shards():
        return cluster.ask("object", "locate", "offline", "k")["shards"]

    def places():
        return {shard["place"] for shard in shards() if shard["state"] == "present"}

    cluster.fault("kill-node", 4)
    written = s3.put_object(Bucket="offline", Key="k", Body=body)
    version = {"Bucket": "offline", "Key": "k", "VersionId": written["VersionId"]}
    before = places()
    s3.put_object_legal_hold(**version, LegalHold={"Status": "ON"})
    assert places() == before, "the bytes should not be copied"
    cluster.fault("start-node", 4)
    cluster.wait_healthy()
    until("node 4 should be healed", lambda: {shard["state"] for shard in shards()} == {"present"}, details=shards)

    cluster.fault("kill-node", 3)
    assert_locked(cluster.s3(4), **version)
    read = cluster.s3(4).get_object(**version)
    assert (read["ETag"], read["Body"].read()) == (written["ETag"], body)
    s3.put_object_legal_hold(**version, LegalHold={"Status": "OFF"})
    cluster.fault("start-node", 3)
    cluster.wait_healthy()
    cluster.fault("kill-node", 2)
    s3.delete_object(**version)
    cluster.fault("start-node", 2)
    cluster.wait_healthy()
    for node in range(1, 5):
        assert "Versions" not in cluster.s3(node).list_object_versions(Bucket="offline")
    s3.delete_bucket(Bucket="offline")
