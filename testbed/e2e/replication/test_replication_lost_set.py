"""A primary or its standby loses a pool."""

import json
import os

import pytest
from harness import BIN, costly, run, shared, until
from support.destination_proxy import proxy_to
from support.pools import ROOT, Site, fill, stored
from support.replication import refuse, root_keys, with_keys
from support.s3_calls import read
from support.sites import keys_in, refusal, wait_caught_up, wait_for


@pytest.mark.parametrize("kept", ["standby", pytest.param("primary", marks=pytest.mark.long)])
def test_a_primary_that_abandons_a_pool_is_refused_and_nothing_is_lost(start, folder, kept):
    """INV-REPAIR-1, INV-REPAIR-2 and INV-SITE-6."""
    primary = Site(start, folder, [2, 2]).form()
    admin = primary.admin()
    objects = fill(primary.s3(), 30)

    def status():
        return json.loads(admin("--json", "replicate", "status").stdout)[0]

    with shared(1, 1) as standby:
        access_key, secret_key = root_keys(standby)
        env = os.environ | ROOT | {"DESTINATION_ACCESS_KEY": access_key, "DESTINATION_SECRET_KEY": secret_key}
        run(BIN / "adminctl", "--endpoint", primary.urls[0], "site", "add", standby.endpoints[0], env=env)
        until("the first copy should end", lambda: status()["recovery_point_micros"], details=status)
        admin("jobs", "pace", "repair", 0)
        primary.kill(1)
        admin("pool", "abandon", 1, "--yes")
        assert status()["recovery_point_micros"] is None
        admin("jobs", "pace", "repair", 100)
        wait_for(standby, "the standby should refuse", lambda it: "site promote --force" in it["problem"])
        left = stored(primary.s3())
        assert len(left) < len(objects)
        assert "has lost objects" in refusal(admin("site", "switch", check=False))
        primary.s3().put_object(Bucket="data", Key="later", Body=b"after the loss")
        until("the write should be refused", lambda: "refuses" in status()["error"], details=status)
        until("the repair should end", lambda: not status()["resync"], details=status)
        assert status()["recovery_point_micros"] is None
        assert stored(standby.s3()) == objects

        if kept == "standby":
            standby.adminctl("site", "promote", "--force")
            admin("site", "rejoin", "--yes")
            wait_caught_up(standby)
            assert stored(primary.s3()) == objects
            assert read(primary.s3(), "rescue-term-2", "data/null/later") == b"after the loss"
        else:
            admin("site", "promote", "--force")
            wait_caught_up(standby)
            assert stored(standby.s3()) == left | {"later": b"after the loss"}
            assert keys_in(standby, "rescue-term-3") == {f"data/null/{key}" for key in objects.keys() - left.keys()}


@costly
def test_a_standby_that_abandons_a_pool_has_no_recovery_point_until_it_is_complete(start, folder):
    """INV-SITE-6."""
    standby = Site(start, folder, [2, 2]).form()
    admin = standby.admin()
    with shared(1, 1) as primary:
        objects = fill(primary.s3(), 30)
        with_keys(primary, tuple(ROOT.values()), "site", "add", standby.urls[0])
        wait_caught_up(primary)
        primary.adminctl("jobs", "pace", "repair", 0)
        standby.kill(1)
        admin("pool", "abandon", 1, "--yes")
        assert json.loads(admin("--json", "site", "status").stdout)["recovery_point_micros"] is None
        assert "the standby has lost" in refusal(primary.adminctl("site", "switch", check=False))
        assert primary.ask("site", "status")["recovery_point_micros"] is None
        assert len(stored(standby.s3())) < len(objects)
        primary.adminctl("jobs", "pace", "repair", 100)
        wait_caught_up(primary)
        assert stored(standby.s3()) == objects


@pytest.mark.long
def test_a_waiting_write_of_a_lost_object_deletes_nothing_at_a_mirror(start, folder):
    """INV-REPAIR-2."""
    source = Site(start, folder, [2, 2]).form()
    admin = source.admin()
    s3 = source.s3()
    objects = fill(s3, 20)

    def status():
        return json.loads(admin("--json", "replicate", "status").stdout)[0]

    with shared(1, 1) as mirror, proxy_to(mirror.endpoints[0]) as proxy:
        mirror.s3().create_bucket(Bucket="data")
        access_key, secret_key = root_keys(mirror)
        env = os.environ | ROOT | {"DESTINATION_ACCESS_KEY": access_key, "DESTINATION_SECRET_KEY": secret_key}
        command = ("replicate", "mirror", "data", f"{proxy.url}/data", "--delete")
        run(BIN / "adminctl", "--endpoint", source.urls[0], *command, env=env)
        until("the first copy should end", lambda: status()["recovery_point_micros"], details=status)
        admin("jobs", "pace", "repair", 0)
        # Pool 1 keeps its objects, but their changes are stored in pool 0 and so survive them.
        admin("pool", "pause")
        admin("pool", "decommission", 1, "--yes")
        refuse(proxy, *objects)
        for key in objects:
            s3.put_object(Bucket="data", Key=key, Body=b"later")
        source.kill(1)
        admin("pool", "abandon", 1, "--yes")
        left = stored(s3)
        assert len(left) < len(objects) <= status()["waiting"]
        refuse(proxy)

        def is_sent():
            # The writes whose objects are gone would wait for the paused repair.
            admin("replicate", "unblock", status()["id"], "data/")
            return status()["waiting"] == 0

        until("the backlog should be sent", is_sent, details=status)
        assert stored(mirror.s3()) == objects | left
