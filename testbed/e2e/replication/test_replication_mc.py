"""`mc replicate` with Holdfast as the source."""

import json
import os

import pytest
from console import add_user, allow
from harness import run, until
from minio_server import ACCESS_KEY, MC, MINIO, SECRET_KEY, running_minio
from support.replication import (
    add_destination,
    create_versioned,
    root_keys,
    status,
    versions,
    wait_equal,
    wait_replicated,
)

pytestmark = pytest.mark.skipif(not (MC and MINIO), reason="MinIO is not installed")


@pytest.fixture
def mc(pair, tmp_path):
    """Runs `mc replicate` with the aliases `one` and `two`, and returns its output."""

    def url(cluster, keys=None):
        return cluster.endpoints[0].replace("://", f"://{':'.join(keys or root_keys(cluster))}@")

    def call(*arguments, fails=False, keys=None, **options):
        env = os.environ | {"MC_HOST_one": url(pair.source, keys), "MC_HOST_two": url(pair.destination)}
        done = run(MC, "--config-dir", tmp_path, "replicate", *arguments, env=env, check=False, **options)
        assert (done.returncode != 0) == fails, done
        return done.stdout + done.stderr

    return call


def test_rules_are_added_changed_exported_and_removed(pair, mc):
    source, destination = pair
    bucket = pair.new_bucket()
    own = f"one/{bucket}"
    remote = ["--remote-bucket", f"two/{bucket}"]
    source.s3().put_object(Bucket=bucket, Key="existing", Body=b"12345")
    assert "adminctl replicate allow" in mc("add", own, *remote, fails=True)
    destination.adminctl("replicate", "allow", bucket, root_keys(destination)[0])
    assert "asynchronous" in mc("add", own, *remote, "--sync", fails=True)
    mc("add", own, *remote)
    wait_equal(source.s3(), destination.s3(), bucket)
    # mc stores the destination before its rule, and nothing needs a repair in between.
    assert [job["kind"] for job in source.ask("jobs", "list")["jobs"] if job["bucket"] == bucket] == ["repair"]
    assert f"{destination.endpoints[0].removeprefix('http://')}/{bucket}" in mc("ls", own)

    mc("add", f"{own}/logs", *remote, "--id", "logs", "--priority", 5, "--tags", "a=b")
    mc("update", own, "--id", "logs", "--state", "disable", *remote, "--bandwidth", "200M")
    assert status(source, bucket)["bandwidth"] == 200_000_000
    exported = mc("export", own)
    assert sorted(rule["Status"] for rule in json.loads(exported)["Rules"]) == ["Disabled", "Enabled"]
    mc("rm", own, "--id", "logs")
    assert status(source, bucket)["is_used"]

    mc("rm", own, "--all", "--force")
    assert status(source, bucket)["unknown_reason"] == "no enabled rule uses it"
    source.s3().put_object(Bucket=bucket, Key="meanwhile")
    mc("import", own, input=exported)
    assert mc("export", own) == exported
    wait_replicated(source, bucket)
    destination.s3().head_object(Bucket=bucket, Key="meanwhile")

    other = pair.new_bucket()
    destination.adminctl("replicate", "allow", other, root_keys(destination)[0])
    mc("add", own, "--remote-bucket", f"two/{other}", "--id", "other", "--priority", 9)
    assert "name one of" in source.adminctl("replicate", "remove", bucket, "--yes", check=False).stderr
    mc("rm", own, "--id", "other")
    assert status(source, bucket)["url"].endswith(bucket)


def test_status_backlog_and_resync_report_what_has_not_arrived(pair, mc):
    source, destination = pair
    bucket = pair.replicated_bucket()
    own = f"one/{bucket}"
    arn = status(source, bucket)["arn"]
    permit = ["replicate", "allow", bucket, root_keys(destination)[0]]
    wait_replicated(source, bucket)
    destination.adminctl(*permit, "--revoke")
    version = source.s3().put_object(Bucket=bucket, Key="late", Body=b"12345")["VersionId"]
    until("the link should be offline", lambda: "offline" in mc("status", own))
    until("one object should be queued", lambda: "1 objects, 5 B" in mc("status", own))
    for options in ([], ["--full"]):
        assert version in mc("backlog", own, "--json", *options)
    assert mc("backlog", f"{own}/other", "--json", "--full") == ""
    mc("resync", "start", own, "--remote-bucket", arn)
    assert "Ongoing" in mc("resync", "status", own)

    destination.adminctl(*permit)
    until("the resync should end", lambda: "Completed" in mc("resync", "status", own))
    destination.s3().head_object(Bucket=bucket, Key="late", VersionId=version)
    wait_replicated(source, bucket)
    assert "online" in mc("status", own) and mc("backlog", own, "--json") == ""

    keys = add_user(source, "reader", allow("s3:GetBucketLocation", "*"))
    for command in (["status"], ["resync", "status"], ["resync", "start", "--remote-bucket", arn]):
        assert "Denied" in mc(*command, own, keys=keys, fails=True)


@pytest.mark.long("CI replicates to MinIO without an import")
def test_an_imported_bucket_is_replicated_back_to_minio(pair, folder):
    source = pair.source
    with running_minio(folder) as old:
        create_versioned(old.s3, "imported")
        first = old.s3.put_object(Bucket="imported", Key="a", Body=b"1")["VersionId"]
        old.s3.put_object(Bucket="imported", Key="a", Body=b"2", Tagging="a=b")
        old.s3.delete_object(Bucket="imported", Key="a")
        for step in (["run", "--last-pass"], ["finish"]):
            command, env = old.import_command(source, *step, "--bucket", "imported")
            run(*command, env=env)
        assert add_destination(source, "imported", f"{old.url}/imported", (ACCESS_KEY, SECRET_KEY))["kind"] == "minio"
        wait_replicated(source, "imported")
        assert status(source, "imported")["sent_bytes"] == 0
        source.s3().put_object(Bucket="imported", Key="a", Body=b"3")
        source.s3().delete_object(Bucket="imported", Key="a", VersionId=first)
        wait_replicated(source, "imported")
        assert [it[:2] for it in versions(old.s3, "imported")] == [it[:2] for it in versions(source.s3(), "imported")]
        assert old.s3.get_object(Bucket="imported", Key="a")["Body"].read() == b"3"
        source.adminctl("replicate", "verify", "imported", "--content")
