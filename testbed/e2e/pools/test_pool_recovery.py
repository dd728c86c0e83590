"""Pools leave the cluster, dead or alive, and the nodes that stay keep serving."""

import base64
import json
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import botocore.exceptions
import pytest
from harness import costly, is_ready, run, until
from support.mc import find_mc
from support.pools import ROOT, Site, fill, stored
from support.releases import ADDS_A_LEVEL, LEVEL
from support.releases import old as old


def readable(s3, keys):
    """The objects that can be read. Any other key must be unavailable, and not absent."""
    objects = {}
    for key in keys:
        try:
            objects[key] = s3.get_object(Bucket="data", Key=key)["Body"].read()
        except botocore.exceptions.ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 503
    return objects


def test_a_pool_is_retired_only_when_the_other_nodes_can_do_without_it(start, folder):
    """INV-RETIRE-1."""
    site = Site(start, folder, [2, 2])
    key = {"HOLDFAST_KMS_KEY": "main:" + base64.b64encode(bytes(range(32))).decode()}
    site.serve(0, env=key)
    site.serve(1)
    site.wait_ready(0, 1)
    objects = fill(site.s3(), 5) | {"secret": b"text"}
    site.s3().put_object(Bucket="data", Key="secret", Body=b"text", ServerSideEncryption="AES256")
    admin = site.admin()
    admin("pool", "decommission", 0, "--yes")

    def names_the_node():
        views = [site.admin(node).status() for node in (0, 1)]
        assert views[0]["pools"][0]["state"] == "draining"
        return all(f"{site.urls[1]} cannot unwrap the key ring" in str(view["obstacles"]) for view in views)

    until("both nodes should say why the pool stays", names_the_node, details=admin.status)
    until("the way out should be named", lambda: "kms remove" in str(admin.status()["obstacles"]))
    until("discard should give the same reason", lambda: "cannot unwrap" in admin.refusal("discard", 0, "--yes"))
    site.kill(1)
    site.serve(1, env=key)
    admin.wait_for("retired", "active")
    site.kill(0)
    site.s3(1).create_bucket(Bucket="at-once")
    site.kill(1)
    for drive in (folder / "n1").iterdir():
        assert json.loads((drive / "layout").read_text())["layout"]["registry"] == 1
    site.serve(1, site.pools[1:], env=key)
    site.wait_ready(1)
    assert stored(site.s3(1)) == objects


@costly
def test_a_dead_pool_is_abandoned_and_brings_nothing_back(start, folder):
    site = Site(start, folder, [2, 2]).form()
    admin = site.admin()
    objects = fill(site.s3(), 30)
    admin("pool", "pause")
    assert "pool decommission 1" in admin.refusal("abandon", 1, "--yes")
    assert "there is no pool 7" in admin.refusal("abandon", 7, "--yes")
    assert "pool 1 has no set 0" in admin.refusal("abandon", 1, "--set", 0, "--yes")
    site.kill(1)
    kept = readable(site.s3(), objects)
    assert 0 < len(kept) < len(objects)
    until("the status should show it", lambda: "of pool 1 has no write quorum" in admin("pool", "status").stdout)
    plan = admin.refusal("abandon", 1)
    assert "bucket data: about" in plan and "not confirmed" in plan
    assert "its keys cannot be named" in plan
    assert admin.states() == ["active", "active"]

    [loss] = json.loads(admin("--json", "pool", "abandon", 1, "--yes").stdout)["losses"]
    assert (loss["bucket"], loss["share_max"]) == ("data", pytest.approx(0.5, abs=0.05))
    assert stored(site.s3()) == kept
    site.s3().create_bucket(Bucket="later")
    site.wait_ready(0)
    assert "already" in admin("pool", "abandon", site.pools[1], "--yes").stdout
    lost = min(objects.keys() - kept.keys())
    site.s3().put_object(Bucket="data", Key=lost, Body=b"new")

    site.kill(0)
    site.serve(1)
    expected = "set 0 stores the only copy of the bucket registry"
    until("the dead pool should not take over", lambda: expected in site.admin(1).refusal("abandon", 0, "--yes"))
    assert readable(site.s3(1), [lost]) == {}
    site.serve(0, site.pools[:1])
    site.wait_ready(0, 1)
    admin("pool", "resume")
    assert admin.wait_for("active", "retired")["pools"][1]["lost_sets"] == [1]
    assert stored(site.s3(1)) == stored(site.s3(0)) == kept | {lost: b"new"}


@pytest.mark.long("the engine's tests lose a set at every step of a move")
@pytest.mark.parametrize("emptied", [0, 1], ids=["target", "source"])
def test_a_pool_dies_during_a_move_and_the_node_that_abandons_it_is_killed(start, folder, emptied):
    site = Site(start, folder, [2, 2]).form()
    admin = site.admin()
    objects = fill(site.s3(), 60)
    admin("pool", "rate", "60KiB")
    admin("pool", "decommission", emptied, "--yes")
    until("objects should be copied", lambda: admin.status()["progress"]["bytes_moved"], details=admin.status)
    site.kill(1)
    kept = readable(site.s3(), objects)
    with ThreadPoolExecutor() as background:
        command = background.submit(admin, "pool", "abandon", 1, "--yes", check=False)
        while "abandoned pool 1" not in site.daemons[0].output() and not command.done():
            time.sleep(0.002)
        site.kill(0)
    site.serve(0)
    site.wait_ready(0)
    admin.wait_for("active", "retired")
    assert stored(site.s3()) == kept
    for key in objects.keys() - kept.keys():
        site.s3().put_object(Bucket="data", Key=key, Body=objects[key])
    assert stored(site.s3()) == objects


@pytest.mark.long("every check of a suspended node waits for a timeout")
def test_a_suspended_node_serves_nothing_from_its_abandoned_pool(start, folder):
    site = Site(start, folder, [2, 2]).form()
    s3 = site.s3(1)
    objects = fill(s3, 30)
    site.daemons[1].process.send_signal(signal.SIGSTOP)
    site.admin()("pool", "abandon", 1, "--yes")
    lost = objects.keys() - stored(site.s3()).keys()
    site.kill(0)
    site.daemons[1].process.send_signal(signal.SIGCONT)
    assert lost and readable(site.s3(1), lost) == {}


@pytest.mark.long("a pool of two sets has at least 18 drives; the tests of placement cover single sets")
def test_a_single_set_is_abandoned_and_the_rest_of_its_pool_is_decommissioned(start, folder):
    site = Site(start, folder, [2, 18]).form()
    admin = site.admin()
    objects = fill(site.s3(), 30)
    drives = json.loads(admin("--json", "drive", "list").stdout)
    site.kill(1)
    for drive in drives:
        if drive["set"] == 1:
            shutil.rmtree(drive["path"])
    site.serve(1)
    until("set 2 should serve", lambda: json.loads(admin("--json", "set", "list").stdout)[2]["drives_serving"] == 9)
    assert "abandon 1 --set 1" in admin.refusal("abandon", 1, "--yes")
    kept = readable(site.s3(1), objects)
    assert 0 < len(kept) < len(objects)
    admin("pool", "abandon", 1, "--set", 1, "--yes")
    site.wait_ready(0, 1)
    assert stored(site.s3(1)) == kept
    for key in objects.keys() - kept.keys():
        site.s3().put_object(Bucket="data", Key=key, Body=objects[key])
    assert {drive["state"] for drive in json.loads(admin("--json", "drive", "list").stdout)} == {"healthy"}
    admin("pool", "decommission", 1, "--yes")
    admin.wait_for("active", "retired")
    assert stored(site.s3()) == objects


@pytest.mark.long("it needs the previous release")
def test_pools_that_died_before_an_upgrade_are_abandoned(start, folder, old):
    site = Site(start, folder, [2, 2, 2]).form(binary=old)
    admin = site.admin()
    objects = fill(site.s3(), 30)
    site.kill(1, 2)
    kept = readable(site.s3(), objects)
    site.kill(0)
    site.serve(0)
    # A raise waits for the dead nodes, and names the way out.
    expected = "pool abandon" if ADDS_A_LEVEL else f"at level {LEVEL}"
    until("the level should be shown", lambda: expected in admin("level", "show", check=False).stdout)
    assert "level is raised" not in admin("pool", "abandon", 1, "--yes").stderr
    admin("pool", "abandon", 2, "--yes")
    until("the level should be raised", lambda: admin("level", "raise", "--yes", check=False).returncode == 0)
    site.wait_ready(0)
    assert stored(site.s3()) == kept
    if ADDS_A_LEVEL:
        site.serve(1, binary=old)
        until("the old node should be refused", lambda: f"the cluster is at level {LEVEL}" in site.daemons[1].output())
        assert not is_ready(site.ports[1])


def test_cancel_ends_the_decommission_of_the_named_pool(start, folder):
    site = Site(start, folder, [2, 2, 2]).form()
    admin = site.admin()
    admin("pool", "pause")
    admin("pool", "decommission", 1, "--yes")
    admin("pool", "decommission", 2, "--yes")

    def has_weight():
        return [pool["share_goal"] > 0 for pool in admin.status()["pools"]]

    mc = [find_mc(), "--config-dir", folder / "mc"]
    run(*mc, "alias", "set", "store", site.urls[0], *ROOT.values())
    run(*mc, "admin", "decommission", "cancel", "store", site.pools[1])
    assert has_weight() == [True, True, False]
    assert admin.status()["progress"]["paused"], "pool 2 must not start to drain"
    assert "pool 1 is not being decommissioned" in admin.refusal("cancel", 1, "--yes")
    admin("pool", "decommission", 0, "--yes")
    assert "Pool 0 is still being decommissioned" in admin("pool", "cancel", 2, "--yes").stderr
    assert has_weight() == [False, True, True]


def test_a_node_says_that_its_volumes_leave_out_a_host(start, folder):
    site = Site(start, folder, [1] * 4)
    volumes = [f"{url}{folder}/n{n}" for n, url in enumerate(site.urls)]
    for node in range(4):
        site.serve(node, volumes[:3] if node == 1 else volumes)
    site.wait_ready(0, 1)
    expected = f"this node's volumes name 3 of the 4 hosts of pool 0, and leave out {site.urls[3]}"
    assert expected in site.daemons[1].output()
    assert f"{site.urls[1]}: {expected}" in site.admin()("status", "problems", check=False).stdout
