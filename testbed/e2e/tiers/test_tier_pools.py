"""Moved versions while pools are drained or given up. Days last 1.3 seconds."""

import json
import os
import time

import pytest
from harness import BIN, run, shared, until
from support.pools import ROOT, Site, stored
from support.tiers import SIZE_MIN, TierServer, storage_classes, transitions

pytestmark = pytest.mark.long("it waits for days to pass; CI moves and reads versions on one pool")
# An unused remote object is deleted within this time.
SWEEP_SECONDS = 8


@pytest.fixture
def moved(start, folder):
    """Two pools whose objects are all in a tier, those objects, and a function that lists the remote ones."""
    site = Site(start, folder, [2, 2]).form(env={"HOLDFAST_SCALE": "1/65536"})
    s3 = site.s3()
    s3.create_bucket(Bucket="data")
    objects = {f"key/{n}": os.urandom(SIZE_MIN) for n in range(24)}
    for key, body in objects.items():
        s3.put_object(Bucket="data", Key=key, Body=body)
    with shared(1, 1) as remote:
        server = TierServer.of(remote)
        bucket = server.new_bucket()
        env = os.environ | ROOT | {"TIER_ACCESS_KEY": server.keys[0], "TIER_SECRET_KEY": server.keys[1]}
        add = ["tier", "add", "COLD", f"{server.url}/{bucket}", "--keep-days", "1"]
        run(BIN / "adminctl", "--endpoint", site.urls[0], *add, env=env)
        s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration=transitions("COLD"))
        until("all should move", lambda: {name for _, name in storage_classes(s3, "data")} == {"COLD"})
        yield site, objects, lambda: server.bodies(bucket)


def test_a_drained_pool_hands_over_its_moved_versions(moved):
    site, objects, bodies = moved
    until("only used objects should be left", lambda: len(bodies()) == len(objects))
    before = bodies()
    site.admin()("pool", "decommission", 1, "--yes")
    until("the pool should be drained", lambda: not site.admin().status()["in_progress"])
    time.sleep(SWEEP_SECONDS)
    assert bodies() == before and stored(site.s3()) == objects


def test_the_last_copies_of_a_lost_pool_stay_until_the_tier_is_resumed(moved):
    """INV-TIER-4."""
    site, objects, bodies = moved
    admin = site.admin()
    admin("pool", "pause")
    admin("pool", "decommission", 1, "--yes")
    site.kill(1)
    admin("pool", "abandon", 1, "--yes")
    left = stored(site.s3())
    time.sleep(SWEEP_SECONDS)
    assert len(left) < len(objects) <= len(bodies())
    assert json.loads(admin("--json", "tier", "list").stdout)[0]["pause"] == "loss"
    assert "permanently deleted" in admin("tier", "resume", "COLD", check=False).stderr
    assert json.loads(admin("--json", "tier", "list").stdout)[0]["pause"] == "loss"
    admin("tier", "resume", "COLD", "--yes")
    until("the lost versions' objects should go", lambda: len(bodies()) == len(left))
    assert stored(site.s3()) == left
