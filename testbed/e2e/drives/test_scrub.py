"""The scrub of real drives: rot that no reader meets is found, told of, healed, and each pass proves what it read."""

import os

import pytest
from harness import costly, until
from objects import assert_served_everywhere, put_in_parts, wait_full_width
from rotting import drive_of, flip, places, scrub_all, scrub_status

# A scrub reads the same, whatever clients speak.
pytestmark = pytest.mark.parametrize("cluster", ["http"], indirect=True)

INLINE, VOLUME = 200 << 10, 2 << 20
RATE = 256 << 20


def test_rot_that_nobody_reads_is_found_and_healed(cluster):
    """Blocks of three drives flip, read as zeros, or stand in each other's place; nobody reads; a scrub finds them
    all."""
    s3 = cluster.s3(1)
    cluster.pause_reencoding()
    s3.create_bucket(Bucket="quiet")
    bodies = {
        f"{kind}/{n}": os.urandom(size) for kind, size in (("log", INLINE), ("volume", VOLUME)) for n in range(12)
    }
    for key, body in bodies.items():
        s3.put_object(Bucket="quiet", Key=key, Body=body)
    pieces = [os.urandom(5 << 20), os.urandom(1 << 20)]
    put_in_parts(s3, "quiet", "multi", pieces)
    bodies["multi"] = b"".join(pieces)
    wait_full_width(cluster, "quiet", bodies)
    cluster.adminctl("scrub", "rate", RATE, node=2)
    clean = scrub_all(cluster)
    assert all(one["complete"] and one["found"] == 0 and one["shards"] > 0 for one in clean), clean
    for node in (1, 2, 3):
        cluster.fault("rot", node, 1, "--count", 40, "--area", "volumes")
    # Small shards lie in the log; shard 0 begins with the body's first bytes.
    flipped = 0
    for key in (key for key in bodies if key.startswith("log/")):
        drive, place = drive_of(cluster, "quiet", key, 0)
        assert place == "inline"
        for path, at in places(drive, bodies[key][:2048]):
            flip(path, at + 1000)
            flipped += 1
    assert flipped >= 12
    rotten = scrub_all(cluster, node=2)
    assert all(one["complete"] for one in rotten), rotten
    assert sum(one["found"] for one in rotten) > 12, "blocks of three drives and a dozen inline shards"
    wait_full_width(cluster, "quiet", bodies)
    # Nothing rotten is left, by a pass that read every live byte of every drive.
    until("a pass should find nothing", lambda: all(p["complete"] and not p["found"] for p in scrub_all(cluster)))
    assert_served_everywhere(cluster, "quiet", bodies)
    table = cluster.adminctl("scrub", "status").stdout
    assert "never" not in table and "did not read" not in table, table


@costly
def test_a_scrub_is_held_and_goes_on(cluster):
    """Paused through one node, every drive stops, over a restart too, and goes on to a whole pass."""
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="slow")
    for n in range(16):
        s3.put_object(Bucket="slow", Key=str(n), Body=os.urandom(VOLUME))

    def states():
        return {row["state"] for row in scrub_status(cluster)}

    # At this rate a pass takes most of an hour.
    cluster.adminctl("scrub", "rate", 1 << 10)
    cluster.adminctl("scrub", "start")
    until("all drives should read", lambda: states() == {"shards"}, details=states)
    cluster.adminctl("scrub", "pause", node=4)
    assert states() == {"paused"}
    cluster.fault("kill-node", 2)
    cluster.fault("start-node", 2)
    cluster.wait_healthy()
    held = scrub_status(cluster)
    assert all(row["state"] == "paused" and row["shards_left"] > 0 for row in held), held
    cluster.adminctl("scrub", "rate", RATE)
    cluster.adminctl("scrub", "resume")

    def all_complete():
        return all(row["last_complete"] for row in scrub_status(cluster))

    until("every drive should end its pass", all_complete, details=lambda: scrub_status(cluster))
