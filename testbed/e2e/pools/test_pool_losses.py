"""Moves between pools go past unreadable objects, and list those that are given up."""

import random

from harness import costly, shared, until
from support.doomed_shards import DOOMED, corrupt_doomed_shards
from support.pools import MOVE_TIMEOUT, operator, stored


@costly
def test_intact_objects_move_first_and_losses_are_accepted_with_a_drive_offline():
    with shared(1, 4) as cluster:
        s3 = cluster.s3(1)
        s3.create_bucket(Bucket="data")
        intact = {f"{n:02}-intact": random.Random(n).randbytes(1000) for n in range(36)}
        doomed = [key.replace("intact", "doomed") for key in intact]
        for key, body in (intact | dict.fromkeys(doomed, (DOOMED + bytes(9_001)) * 17)).items():
            s3.put_object(Bucket="data", Key=key, Body=body)
        admin = operator(cluster)
        for drive in range(1, 5):
            corrupt_doomed_shards(cluster.drive(1, drive))
        admin("drive", "offline", "--yes", cluster.drive(1, 4))
        admin("pool", "pause")
        admin("pool", "add", *cluster.start_pool(1, 4), "--yes")
        admin("pool", "decommission", 0, "--yes")
        assert "pool resume" in admin.refusal("accept-loss", "--yes")
        admin("pool", "resume")

        def is_blocked():
            progress = admin.status()["progress"]
            return progress["versions_compared"] >= len(intact) and progress["blockers"]

        until("only unreadable objects should be left", is_blocked, MOVE_TIMEOUT, details=admin.status)
        assert cluster.ask("pool", "lost-versions") == []
        listed = {loss["key"] for loss in cluster.ask("pool", "accept-loss", "--dry-run")["keys"]}

        def accept_loss():
            """The command is refused until the drives have checked the shards that the move reported as corrupt."""
            done = admin("pool", "accept-loss", "--yes", check=False)
            assert done.returncode == 0 or "the drives confirm no lost version" in done.stderr, done.stderr
            return done.returncode == 0 and done.stdout

        assert str(cluster.drive(1, 4)) in until("the drives should confirm the loss", accept_loss, 10)
        admin.wait_for("retired", "active")

        lost = {version["key"] for version in cluster.ask("pool", "lost-versions", node=2)}
        left = stored(cluster.s3(2))
        assert lost and lost == set(doomed) - set(left) and intact.items() <= left.items()
        assert listed == lost
        assert min(lost) in operator(cluster, 2)("pool", "lost-versions").stdout
