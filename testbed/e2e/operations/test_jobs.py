"""Bucket jobs keep their position, follow their pace, and move to another node."""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import costly, run, shared, until
from support.mc import find_mc
from support.releases import NEW, RELEASED_LEVEL
from support.releases import old as old
from support.releases import restart as restart_with
from support.replication import create_versioned, root_keys, versions

REMOVE_MARKERS = {"Rules": [{"Filter": {}, "Status": "Enabled", "Expiration": {"ExpiredObjectDeleteMarker": True}}]}


def jobs_of(cluster, kind, node=1):
    return [job for job in cluster.ask("jobs", "list", node=node)["jobs"] if job["kind"] == kind]


def healed(cluster, config_dir, *arguments):
    """Runs `mc admin heal`, and counts the versions that it reports."""
    alias = cluster.endpoints[0].replace("://", "://{}:{}@".format(*root_keys(cluster)))
    command = [find_mc(), "--config-dir", config_dir, "--json", "admin", "heal", *arguments]
    lines = run(*command, env=os.environ | {"MC_HOST_store": alias}).stdout.splitlines()
    return sum(json.loads(line).get("type") == "object" for line in lines)


def test_lifecycle_continues_after_a_restart():
    """The rule removes lone delete markers. One that is added behind the position survives the job."""
    with shared(1, 1, scale="1/500") as cluster:
        s3 = cluster.s3()
        create_versioned(s3, "markers")
        for page in range(3):
            s3.delete_objects(Bucket="markers", Delete={"Objects": [{"Key": f"{page}/{n}"} for n in range(1000)]})
        cluster.adminctl("jobs", "pace", "lifecycle", 1)
        s3.put_bucket_lifecycle_configuration(Bucket="markers", LifecycleConfiguration=REMOVE_MARKERS)

        def restart():
            cluster.fault("kill-node", 1)
            cluster.start(1)

        def advanced():
            return [job for job in jobs_of(cluster, "lifecycle") if job["progress"]["key"]]

        # A node starts a round soon after its own start.
        restart()
        [job] = until("the job should store a position", advanced)
        cluster.adminctl("jobs", "pace", "lifecycle", 0)
        s3.delete_object(Bucket="markers", Key="!behind")
        before = cluster.ask("jobs", "show", job["id"])
        restart()
        assert "paused" in cluster.adminctl("jobs", "list").stdout
        left = len(versions(s3, "markers"))
        stored = cluster.ask("jobs", "show", job["id"])["progress"]
        assert stored["key"] >= before["progress"]["key"] and left > 1
        cluster.adminctl("jobs", "pace", "lifecycle", 100)
        until("the job should end", lambda: cluster.ask("jobs", "show", job["id"])["state"] == "done")
        deleted = cluster.ask("jobs", "show", job["id"])["progress"]["counts"]["deleted"]
        assert deleted == stored["counts"]["deleted"] + left - 1


@costly
def test_lifecycle_divides_a_large_bucket_into_parts():
    with shared(2, 1) as cluster:
        s3 = cluster.s3()
        create_versioned(s3, "markers")
        for page in range(8):
            s3.delete_objects(Bucket="markers", Delete={"Objects": [{"Key": f"{page}/{n}"} for n in range(1000)]})
        cluster.adminctl("jobs", "pace", "lifecycle", 100)
        s3.put_bucket_lifecycle_configuration(Bucket="markers", LifecycleConfiguration=REMOVE_MARKERS)
        cluster.adminctl("jobs", "lifecycle", "markers", "--now")
        until("all jobs should end", lambda: {job["state"] for job in jobs_of(cluster, "lifecycle")} == {"done"})
        whole, *parts = jobs_of(cluster, "lifecycle")
        assert whole["verdict"].endswith("2 parts started for the rest") and not versions(s3, "markers")
        assert sum(job["progress"]["counts"]["deleted"] for job in (whole, *parts)) == 8000
        assert [part["verdict"].split(" in ")[1] for part in parts] == ["part 1 of 2", "part 2 of 2"]


@pytest.fixture(scope="module")
def node():
    with shared(1, 4) as cluster:
        create_versioned(cluster.s3(), "docs")
        yield cluster


def test_heal_covers_noncurrent_versions(node, tmp_path):
    s3 = node.s3()
    written = [s3.put_object(Bucket="docs", Key=key, Body=b"body")["VersionId"] for key in ("a", "a", "ab")]
    s3.delete_object(Bucket="docs", Key="a")
    assert healed(node, tmp_path, "--recursive", "store/docs") == len(written)
    assert healed(node, tmp_path, "store/docs/a") == 2
    assert [job["progress"]["counts"]["examined"] for job in jobs_of(node, "heal")] == [3, 2]


def test_a_cancelled_job_fails_the_command_that_waits_for_it(node):
    node.adminctl("jobs", "pace", "rewrap", 0)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(node.adminctl, "kms", "rewrap", "docs", check=False)
        [job] = until("the job should be listed", lambda: jobs_of(node, "rewrap"))
        node.adminctl("jobs", "cancel", job["id"])
        assert waiting.result().returncode == 1 and "cancelled" in waiting.result().stderr
    until("its owner should stop", lambda: "rewrap job ended: it was cancelled" in node.log(1))


def test_unknown_jobs_and_kinds_are_refused(node):
    assert "there is no job 12" in node.adminctl("jobs", "cancel", 12, check=False).stderr
    assert "use one of heal, lifecycle" in node.adminctl("jobs", "pace", "scrub", 5, check=False).stderr


@pytest.mark.long("waits 30 s for the owner")
def test_another_node_takes_over_from_a_dead_owner():
    with shared(4, 1) as cluster, ThreadPoolExecutor() as pool:
        cluster.s3().create_bucket(Bucket="docs")
        cluster.s3().put_object(Bucket="docs", Key="a")
        cluster.adminctl("jobs", "pace", "rewrap", 0)
        waiting = pool.submit(cluster.ask, "kms", "rewrap", "docs")
        [job] = until("the job should be listed", lambda: jobs_of(cluster, "rewrap"))
        cluster.fault("kill-node", 1)
        cluster.adminctl("jobs", "pace", "rewrap", 100, node=2)
        until("the job should end", lambda: jobs_of(cluster, "rewrap", node=2)[0]["state"] == "done")
        assert jobs_of(cluster, "rewrap", node=2)[0]["owner"] != job["owner"]
        cluster.start(1)
        assert waiting.result()["examined"] == 1


@pytest.mark.long("it needs the previous release; CI runs jobs at the newest level")
def test_jobs_run_beside_nodes_of_the_previous_release_and_survive_a_rollback(old, tmp_path):
    """The level is never raised."""
    with shared(3, 1, holdfastd=old, scale="1/5000") as cluster:
        s3 = cluster.s3(2)
        create_versioned(s3, "docs")
        for body in (b"first", b"second"):
            s3.put_object(Bucket="docs", Key="a", Body=body)
        s3.delete_object(Bucket="docs", Key="marker")
        restart_with(cluster, 1, NEW)
        assert healed(cluster, tmp_path, "--recursive", "store/docs") == 2
        assert cluster.ask("kms", "rewrap", "docs")["examined"] == 2
        cluster.adminctl("jobs", "pace", "rewrap", 7)
        stored = cluster.ask("jobs", "list")

        restart_with(cluster, 1, old)
        assert cluster.s3(1).get_object(Bucket="docs", Key="a")["Body"].read() == b"second"
        restart_with(cluster, 1, NEW)
        assert cluster.ask("jobs", "list") == stored

        for number in (2, 3):
            restart_with(cluster, number, NEW)
        s3 = cluster.s3()
        s3.put_bucket_lifecycle_configuration(Bucket="docs", LifecycleConfiguration=REMOVE_MARKERS)
        until("the marker should expire", lambda: len(versions(s3, "docs")) == 2)
        until("its job should be listed", lambda: jobs_of(cluster, "lifecycle"))
        assert cluster.ask("level", "show")["level"] == RELEASED_LEVEL
