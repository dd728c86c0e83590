"""The comparison of a set's drives, in clusters whose healer ignores its repair records."""

import json
import os

import pytest
from console import console_url, root_keys
from harness import costly, run, shared, until
from support.mc import find_mc
from support.metrics import samples, scrape

SIZES = {"empty": 0, "inline": 5_000, "streamed": 1_500_000}
BODIES = {key: os.urandom(size) for key, size in SIZES.items()}
SET = '{pool="0",set="0"}'


@pytest.fixture
def broken():
    """Node 4 has missed some objects, and the planted bug keeps them from being healed."""
    with shared(4, 1, scale="1/64", env={"HOLDFAST_SABOTAGE": "repairs-dropped"}) as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="data")
        cluster.fault("stop-node", 4)
        for key, body in BODIES.items():
            s3.put_object(Bucket="data", Key=key, Body=body)
        until("the writes should be settled", lambda: total(cluster, "holdfast_drive_repairs") >= len(BODIES))
        cluster.start(4)
        cluster.wait_healthy()
        assert short(cluster) == list(BODIES)
        yield cluster


def short(cluster):
    def is_short(key):
        return any(shard["state"] != "present" for shard in cluster.ask("object", "locate", "data", key)["shards"])

    return [key for key in BODIES if is_short(key)]


def total(cluster, name):
    return sum(value for sample, value in metrics(cluster).items() if sample.split("{")[0] == name)


def metrics(cluster):
    return samples(scrape(cluster)[1])


def redundancy(cluster):
    return cluster.ask("status")["redundancy"]


def compare(cluster, state):
    def is_done():
        seen = redundancy(cluster)
        return not seen["running"] and seen["state"] == state and seen["last"]

    cluster.adminctl("heal", "start", check=state != "partial")
    return until(f"the redundancy should be {state}", is_done, details=lambda: redundancy(cluster))


def test_the_comparison_heals_what_the_healer_has_dropped(broken):
    until("it should be unmeasured", lambda: "has no result yet" in broken.adminctl("status").stdout)
    assert f"holdfast_set_spare_shards{SET}" not in metrics(broken)

    last = compare(broken, "full")
    assert last["spare_shards"] == 2 and short(broken) == []
    for command in (["status"], ["heal", "status"]):
        until("all nodes should show it", lambda c=command: "full redundancy" in broken.adminctl(*c, node=3).stdout)
    until("the metric should follow", lambda: metrics(broken).get(f"holdfast_set_spare_shards{SET}") == 2)

    broken.fault("stop-node", 2)
    assert compare(broken, "partial")["spare_shards"] == 1
    assert "full redundancy" not in broken.adminctl("status").stdout
    broken.fault("stop-node", 3)
    for key, body in BODIES.items():
        assert broken.s3().get_object(Bucket="data", Key=key)["Body"].read() == body


@costly
def test_status_claims_no_more_than_the_unhealed_objects_survive(broken):
    def survives():
        return broken.ask("status")["survives"]

    until("it should count the missing shards", lambda: survives() == {"drives": 1, "nodes": 1, "is_estimate": False})
    until("the status should say so", lambda: "1 drive or 1 node can fail" in broken.adminctl("status").stdout)
    until("it should be a problem", lambda: "drives lack shards" in broken.adminctl("status", "problems").stdout)
    compare(broken, "full")
    until("the sets should recover", lambda: "2 drives, 2 nodes" in broken.adminctl("set", "list").stdout)


@costly
def test_mc_admin_heal_reports_and_restores_the_missing_shards(broken, tmp_path):
    def missing(*options):
        alias = broken.endpoints[0].replace("://", "://{access_key}:{secret_key}@".format(**broken.facts))
        command = [find_mc(), "--config-dir", tmp_path, "--json", "admin", "heal", "-r", *options, "store/data"]
        lines = run(*command, env=os.environ | {"MC_HOST_store": alias}).stdout.splitlines()
        items = [item for item in map(json.loads, lines) if item.get("type") == "object"]
        return [(item["before"]["missing"], item["after"]["missing"]) for item in items]

    assert missing("--dry-run") == [(1, 1)] * len(BODIES)
    assert missing() == [(1, 0)] * len(BODIES)
    assert short(broken) == []


@costly
def test_zeroed_volumes_are_found_among_small_objects_and_healed():
    with shared(4, 1, scale="1/64") as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="data")
        for number in range(100):
            s3.put_object(Bucket="data", Key=f"a{number}", Body=b"small")
        s3.put_object(Bucket="data", Key="large", Body=BODIES["streamed"])
        compare(cluster, "full")
        cluster.adminctl("scrub", "pause")
        for volume in (cluster.drive(4, 1) / "volumes").glob("*.vol"):
            with volume.open("r+b") as file:
                file.write(bytes(volume.stat().st_size))

        last = compare(cluster, "reduced")
        assert (last["shards_corrupt"], last["spare_shards"]) == (1, 1)
        assert "(1 were corrupt)" in cluster.adminctl("status", check=False).stdout
        problems = cluster.adminctl("status", "problems", check=False).stdout
        assert str(cluster.drive(4, 1)) in problems
        cluster.adminctl("scrub", "resume")
        until("it should heal", lambda: redundancy(cluster)["state"] == "full", seconds=120)
        for node in (2, 3):
            cluster.fault("stop-node", node)
        assert s3.get_object(Bucket="data", Key="large")["Body"].read() == BODIES["streamed"]


@pytest.mark.long("CI checks that the disk notices the deletion")
@pytest.mark.parametrize("directory", ["volumes", "log"])
def test_files_that_are_deleted_under_a_running_drive_are_restored(directory):
    """Open descriptors keep the files readable, so the drive could look healthy until its next start."""
    with shared(4, 1, scale="1/64") as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="data")
        for key, body in BODIES.items():
            s3.put_object(Bucket="data", Key=key, Body=body)
        compare(cluster, "full")
        for file in (cluster.drive(4, 1) / directory).iterdir():
            file.unlink()
        cause = "another program has deleted its file"
        until("the drive should be faulty", lambda: cause in cluster.adminctl("drive", "list", check=False).stdout)
        assert f"{cluster.drive(4, 1)} is faulty" in cluster.adminctl("status", check=False).stdout
        cluster.fault("stop-node", 4)
        cluster.start(4)
        cluster.wait_healthy()
        cluster.adminctl("scrub", "start")
        until("the scrub should end", lambda: compare(cluster, "full")["scrubbed_since"])
        until("the shards should be healed", lambda: short(cluster) == [])
        for node in (2, 3):
            cluster.fault("stop-node", node)
        assert {key: s3.get_object(Bucket="data", Key=key)["Body"].read() for key in BODIES} == BODIES


@costly
def test_the_console_shows_the_result(tabs):
    with shared(1, 4, scale="1/64") as cluster:
        tab = tabs(console_url(cluster.log(1))).sign_in(*root_keys(cluster))
        tab.open("drives")
        tab.sees("not measured")
        compare(cluster, "full")
        tab.sees("2 spare shards at 2")
