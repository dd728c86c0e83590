"""A primary loses a pool, and with it a part of the changes that wait for its standby."""

import json
import os

from harness import BIN, run, shared, until
from replication import root_keys
from test_pool_recovery import Site
from test_pools import ROOT, fill, stored


def test_an_abandoned_pool_ends_the_recovery_point_until_a_repair_that_removes_nothing(start, folder):
    """INV-REPAIR-1 and INV-REPAIR-2."""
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
        until("the repair should end", lambda: status()["recovery_point_micros"], details=status)
        assert len(stored(primary.s3())) < len(objects)
        assert stored(standby.s3()) == objects
