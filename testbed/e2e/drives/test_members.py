"""Drives that are wiped, moved, or come back older than they were, under real daemons: noticed unasked, and nothing is
lost."""

import concurrent.futures
import contextlib
import shutil

import pytest
from harness import costly, until
from objects import assert_served_everywhere, fill, wait_full_width
from support.members import drives, wait_taken_in

# Drives come and go the same, whatever clients speak.
pytestmark = pytest.mark.parametrize("cluster", ["https"], indirect=True)


def wait_healthy(cluster, expected, node):
    """Until the drives of `expected` are healthy, each at the path it names, and as many drives as folders are."""

    def in_place():
        rows = drives(cluster, node).values()
        healthy = {row["drive"]: row["path"] for row in rows if row["state"] == "healthy"}
        return len(healthy) == len(rows) == 16 and expected.items() <= healthy.items()

    until("each drive should serve in its place", in_place, details=lambda: drives(cluster, node))


def proofs(cluster):
    """What each rebuild proved, by the drive's path."""
    return {one["path"]: one for view in cluster.ask("heal", "status") for one in view["rebuilds"]}


def swap(one, other):
    """The disks of two folders are mounted in each other's place."""
    spare = one.with_name("spare")
    one.rename(spare)
    other.rename(one)
    spare.rename(other)


@contextlib.contextmanager
def stopped(cluster, *nodes):
    """Started together, as after maintenance: neither may be ready without the other."""
    for node in nodes:
        cluster.fault("stop-node", node)
    yield
    cluster.start(*nodes)


@costly
def test_wiped_drives_are_rebuilt_with_proof(cluster):
    """One drive is wiped under its running node, another while its node is stopped; stock clients write meanwhile."""
    cluster.s3(1).create_bucket(Bucket="wiped")
    bodies = fill(cluster, "wiped", "before", 24)
    one, other = cluster.drive(2, 1), cluster.drive(3, 4)
    before = drives(cluster)
    cluster.fault("wipe-drive", 2, 1)
    bodies |= fill(cluster, "wiped", "during", 12)
    wait_taken_in(cluster, {one: before[str(one)]["drive"]})
    with stopped(cluster, 3):
        cluster.fault("wipe-drive", 3, 4)
        bodies |= fill(cluster, "wiped", "away", 6)
    wait_taken_in(cluster, {other: before[str(other)]["drive"]})
    for path in (one, other):
        # A drive counts before the rest of its proof is told.
        ended = lambda path=path: proofs(cluster)[str(path)]["phase"] == "done"  # noqa: E731
        until("the proof should be whole", ended, details=lambda: proofs(cluster))
        proof = proofs(cluster)[str(path)]
        assert proof["versions"] >= 24, proof
        assert proof["whole"] + proof["short_count"] == proof["versions"], proof
    wait_full_width(cluster, "wiped", bodies)
    assert_served_everywhere(cluster, "wiped", bodies)


@costly
def test_drives_replaced_at_a_time_take_turns(cluster):
    """An operator has two drives of a set replaced, at two nodes at the same moment: one goes first, the other serves
    until it is whole, and is refused with the reason or waits; clients notice nothing."""
    cluster.s3(1).create_bucket(Bucket="turns")
    bodies = fill(cluster, "turns", "before", 12)
    wait_full_width(cluster, "turns", bodies)
    before = drives(cluster)
    gone = {path: before[str(path)]["drive"] for path in (cluster.drive(2, 3), cluster.drive(3, 2))}

    def is_replaced(drive):
        reported = cluster.adminctl("drive", "replace", "--yes", drive, check=False)
        assert reported.returncode == 0 or "rebuilt" in reported.stderr or "lacks drives" in reported.stderr, (
            reported.stderr
        )
        return reported.returncode == 0

    with concurrent.futures.ThreadPoolExecutor() as pool:
        orders = [
            pool.submit(until, "it should be replaced", lambda drive=drive: is_replaced(drive))
            for drive in gone.values()
        ]
        during = 0
        while during < 8 or not all(order.done() for order in orders):
            bodies |= fill(cluster, "turns", f"during/{during:03}", 3, node=1 + during % 4)
            during += 1
        for order in orders:
            order.result()
    wait_taken_in(cluster, gone)
    for path in gone:
        assert (path / "aside" / "1" / "identity").exists() and not (path / "aside" / "2").exists(), "moved aside once"
    wait_full_width(cluster, "turns", bodies)
    assert_served_everywhere(cluster, "turns", bodies)


@costly
def test_drives_that_change_places_stay_themselves(cluster):
    """Two drives of a node are mounted in each other's place: each is served under its own identity, nothing is
    rebuilt."""
    cluster.s3(1).create_bucket(Bucket="moved")
    bodies = fill(cluster, "moved", "o", 18)
    wait_full_width(cluster, "moved", bodies)
    at = {row["drive"]: path for path, row in drives(cluster).items()}
    named = {path: drive for drive, path in at.items()}
    one, other = cluster.drive(2, 1), cluster.drive(2, 3)
    with stopped(cluster, 2):
        swap(one, other)
    # Nobody was made anew: the cluster has the identities it had.
    wait_healthy(cluster, at | {named[str(one)]: str(other), named[str(other)]: str(one)}, node=3)
    assert not proofs(cluster)
    wait_full_width(cluster, "moved", bodies)
    assert_served_everywhere(cluster, "moved", bodies)
    assert cluster.log(2).count("drive moved from") == 2, cluster.log(2)[-4000:]


@costly
def test_a_drive_that_comes_back_older_is_taken_in_anew(cluster):
    """A drive's folder is put back as it was before its last start and what was written since: it must not serve as if
    nothing had happened, though all it says is in itself true."""
    cluster.s3(1).create_bucket(Bucket="stale")
    bodies = fill(cluster, "stale", "first", 9)
    path = cluster.drive(2, 2)
    identity = drives(cluster)[str(path)]["drive"]
    copy = path.with_name("copy")
    with stopped(cluster, 2):
        shutil.copytree(path, copy)
    bodies |= fill(cluster, "stale", "second", 12)
    # Overwritten and deleted, too: an old drive would remember what is gone.
    s3, gone = cluster.s3(3), sorted(bodies)[0]
    s3.delete_object(Bucket="stale", Key=gone)
    del bodies[gone]
    wait_full_width(cluster, "stale", bodies)
    with stopped(cluster, 2):
        shutil.rmtree(path)
        copy.rename(path)
    wait_taken_in(cluster, {path: identity})
    assert "older than the other drives expect" in cluster.log(2), cluster.log(2)[-4000:]
    assert (path / "aside" / "1" / "identity").exists(), "its files are kept for people"
    wait_full_width(cluster, "stale", bodies)
    assert_served_everywhere(cluster, "stale", bodies)


@pytest.mark.long("it takes much CPU time")
def test_drives_that_change_places_between_nodes_are_found(cluster):
    """After maintenance two drives are back in the wrong machines, each in the other's slot: both serve where they are,
    every node finds them, nothing is rebuilt. Then a drive dies, and one of another node is put into its slot: a new
    drive in the folder that became free takes the place of the dead one, not of the one that went away."""
    cluster.s3(1).create_bucket(Bucket="carried")
    bodies = fill(cluster, "carried", "before", 18)
    wait_full_width(cluster, "carried", bodies)
    at = {row["drive"]: path for path, row in drives(cluster).items()}
    named = {path: drive for drive, path in at.items()}
    one, other = cluster.drive(2, 1), cluster.drive(3, 4)
    with stopped(cluster, 2, 3):
        swap(one, other)
    first, second = named[str(one)], named[str(other)]
    at |= {first: str(other), second: str(one)}
    for node in (1, 2, 3, 4):
        wait_healthy(cluster, at, node)
        moved = {row["drive"]: row["moved_from"] for row in drives(cluster, node).values() if row["moved_from"]}
        assert sorted(moved) == sorted([first, second]) and moved[first].endswith(str(one)), moved
    assert "moved here from" in cluster.adminctl("drive", "list").stdout
    bodies |= fill(cluster, "carried", "after", 18, node=4)
    wait_full_width(cluster, "carried", bodies)
    assert_served_everywhere(cluster, "carried", bodies)
    assert not proofs(cluster), "nobody was made anew"

    dead, leaves = cluster.drive(2, 2), cluster.drive(3, 1)
    with stopped(cluster, 2, 3):
        shutil.rmtree(dead)
        leaves.rename(dead)
    del at[named[str(dead)]]
    at[named[str(leaves)]] = str(dead)
    wait_healthy(cluster, at, node=1)
    assert list(proofs(cluster)) == [str(leaves)], "one new drive, in the free folder"
    wait_full_width(cluster, "carried", bodies)
    assert_served_everywhere(cluster, "carried", bodies)
    assert "unevenly" not in cluster.adminctl("cluster", "info").stdout
