"""A primary abandons a pool, and gets its objects back from the standby."""

import json
import os

import pytest
from harness import BIN, run, shared, until
from support.pools import ROOT, Site, fill, stored
from support.replication import root_keys


@pytest.mark.long("CI fetches versions whose deletes never reached the standby")
def test_a_repair_fetches_the_objects_of_an_abandoned_pool(start, folder):
    """INV-REPAIR-2. The standby refuses the primary's writes, so a later delete stays in the backlog."""
    primary = Site(start, folder, [2, 2]).form()
    admin = primary.admin()
    s3 = primary.s3()
    objects = fill(s3, 30)
    [bucket] = (it["Name"] for it in s3.list_buckets()["Buckets"])

    def status():
        return json.loads(admin("--json", "replicate", "status").stdout)[0]

    with shared(1, 1) as standby:
        access_key, secret_key = root_keys(standby)
        env = os.environ | ROOT | {"DESTINATION_ACCESS_KEY": access_key, "DESTINATION_SECRET_KEY": secret_key}
        run(BIN / "adminctl", "--endpoint", primary.urls[0], "site", "add", standby.endpoints[0], env=env)
        until("the first copy should end", lambda: status()["recovery_point_micros"], details=status)
        primary.kill(1)
        admin("pool", "abandon", 1, "--yes")
        until("the standby should refuse the primary", lambda: standby.ask("site", "status")["problem"])
        left = stored(s3)
        assert len(left) < len(objects)
        deleted = min(left)
        s3.delete_object(Bucket=bucket, Key=deleted)
        admin("jobs", "pace", "repair", 100)
        # The repair and the verification each wait 40 s for the backlog.
        command = [BIN / "adminctl", "--endpoint", primary.urls[0], "replicate", "verify", "--repair"]
        done = run(*command, env=env, check=False, timeout=240)
        assert f"0 removals, fetched {len(objects) - len(left)}" in done.stdout, done.stdout
        assert stored(standby.s3()) == objects
        del objects[deleted]
        assert stored(s3) == objects
