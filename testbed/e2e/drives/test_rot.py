"""Bytes flipped in the files of real drives: served right from the others, recorded by the drive, healed to full
width."""

import concurrent.futures
import itertools
import os

import pytest
from harness import costly, until
from objects import assert_served_everywhere, digest, full_width, listed, put_in_parts, wait_full_width
from rotting import drive_of, flip, places, scrub_all, scrub_status

# What rots heals between drives, whatever clients speak.
pytestmark = pytest.mark.parametrize("cluster", ["https"], indirect=True)

simulated = pytest.mark.long("crates/storage/drive/tests/corruption shows the drive's part on a simulated device")

INLINE, VOLUME = 200 << 10, 2 << 20


def put_all(s3, bucket, bodies):
    """Puts all, then an eighth of them again with other bytes, which `bodies` has afterwards."""

    def put(key):
        s3.put_object(Bucket=bucket, Key=key, Body=bodies[key])

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(put, bodies))
        again = [key for n, key in enumerate(bodies) if n % 8 == 0]
        bodies |= {key: os.urandom(1500) for key in again}
        list(pool.map(put, again))


def delete_some(s3, bucket, bodies):
    """Deletes an eighth, those that were not put again, and takes them out of `bodies`."""
    gone = [key for n, key in enumerate(bodies) if n % 8 == 1]
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in gone]})
    for key in gone:
        del bodies[key]


def rot_runs(cluster, harmed, places_of):
    """Flips bytes in the runs of drives, where `places_of` its runs says, and has every drive read over."""
    for node, drive in harmed:
        # What a drive holds goes into a run when its node ends.
        cluster.fault("stop-node", node)
        runs = sorted((cluster.drive(node, drive) / "runs").glob("*.run"))
        assert runs, "no run to rot"
        for run, at in places_of(runs):
            flip(run, at)
        cluster.fault("start-node", node)
    # A harmed drive may not be open yet, which gives exit code 1.
    for command in (["rate", 256 << 20], ["start"]):
        assert "sent to" in cluster.adminctl("scrub", *command, check=False).stdout


@costly
def test_rot_is_served_around_and_healed(cluster):
    """The first data shard of each object rots; every node serves it right; the drive has a whole copy again."""
    s3 = cluster.s3(1)
    cluster.pause_reencoding()
    s3.create_bucket(Bucket="rotten")
    bodies = {f"{kind}/{n}": os.urandom(size) for kind, size in (("log", INLINE), ("volume", VOLUME)) for n in range(4)}
    for key, body in bodies.items():
        s3.put_object(Bucket="rotten", Key=key, Body=body)
    wait_full_width(cluster, "rotten", bodies)
    harmed = {}
    for key, body in bodies.items():
        # Shard 0 begins with the body's first bytes.
        drive, place = drive_of(cluster, "rotten", key, 0)
        assert place == ("inline" if key.startswith("log") else "volume")
        found = list(places(drive, body[:2048]))
        assert found, f"{key}: no copy in {drive}"
        for path, at in found:
            flip(path, at + 1000)
        assert not list(places(drive, body[:2048]))
        harmed[key] = drive

    def is_whole(key):
        return full_width(cluster, "rotten", key) and any(places(harmed[key], bodies[key][:2048]))

    def all_healed():
        assert_served_everywhere(cluster, "rotten", bodies)
        return all(is_whole(key) for key in harmed)

    until("whole copies should be back", all_healed)


@costly
def test_rot_in_a_part_of_an_object_heals(cluster):
    """One shard of each part of a completed object rots; every node serves it right; whole copies come back."""
    s3 = cluster.s3(1)
    cluster.pause_reencoding()
    s3.create_bucket(Bucket="parts")
    pieces = [os.urandom(5 << 20), os.urandom(5 << 20), os.urandom(INLINE)]
    put_in_parts(s3, "parts", "multi", pieces)
    wait_full_width(cluster, "parts", ["multi"])
    drives = [cluster.drive(node, drive) for node in (1, 2, 3, 4) for drive in (1, 2, 3, 4)]
    # Shard 0 of a part begins with the part's first bytes.
    harmed = []
    for sample in (piece[:2048] for piece in pieces):
        found = [(drive, place) for drive in drives for place in places(drive, sample)]
        assert found, "the part lies on no drive"
        for drive, (path, at) in found:
            flip(path, at + 1000)
            harmed.append((drive, sample))

    def all_healed():
        assert_served_everywhere(cluster, "parts", {"multi": b"".join(pieces)})
        return all(any(places(drive, sample)) for drive, sample in harmed)

    until("whole copies should be back", all_healed)


@simulated
def test_rot_in_a_run_heals(cluster):
    """Blocks of registers rot in the runs of two drives of one set: both are filled from the others, at full width
    again, and nothing that was deleted or overwritten comes back."""
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="runs")
    bodies = {f"run/{n:06}": os.urandom(2000) for n in range(800)}
    put_all(s3, "runs", bodies)
    delete_some(s3, "runs", bodies)
    wait_full_width(cluster, "runs", list(bodies)[::50])

    def two_places(runs):
        return [(runs[0], runs[0].stat().st_size * part // 100) for part in (15, 40)]

    rot_runs(cluster, ((2, 1), (3, 2)), two_places)

    def all_filled():
        return all("corrupt key ranges are restored" in cluster.log(node) for node in (2, 3))

    until("ranges of rot should be filled", all_filled, details=lambda: [cluster.log(node)[-6000:] for node in (2, 3)])

    # A drive builds its index anew once nothing void is left in its runs: until then it says "reindexing", and serves.
    cluster.wait_healthy()
    wait_full_width(cluster, "runs", list(bodies)[::7])
    assert_served_everywhere(cluster, "runs", bodies)
    # What is left is deleted like anything else, and the bucket is empty.
    keys = list(bodies)
    for at in range(0, len(keys), 500):
        batch = {"Objects": [{"Key": key} for key in keys[at : at + 500]]}
        assert not cluster.s3(2).delete_objects(Bucket="runs", Delete=batch).get("Errors")
    assert listed(cluster.s3(3), "runs") == []
    cluster.s3(4).delete_bucket(Bucket="runs")


def varint(data, at):
    """A number in LEB128, and where it ends."""
    number = shift = 0
    while True:
        byte, at = data[at], at + 1
        number, shift = number | (byte & 0x7F) << shift, shift + 7
        if byte < 0x80:
            return number, at


def blocks_of_places(run):
    """Offsets of a run's blocks that hold places alone (docs/internals/format/index.md)."""
    data = run.read_bytes()
    footer = data[-160:]
    count, at = (int.from_bytes(footer[where : where + 8], "big") for where in (48, 72))
    fences = []
    for _ in range(count):
        offset, at = varint(data, at)
        _, at = varint(data, at)
        length, at = varint(data, at)
        fences.append((offset, data[at]))
        at += length + 28
    follows = [*fences[1:], (0, 0x81)]
    return [offset for (offset, kind), (_, after) in zip(fences, follows, strict=True) if kind == after == 0x81]


@simulated
def test_rot_of_places_heals(cluster):
    """Blocks rot in the runs of two drives of one set that say where shards lie: each drive finds out by itself whose
    shards these were, the healer brings them, and the drives have nothing on record of it in the end."""
    s3 = cluster.s3(1)
    s3.create_bucket(Bucket="places")
    bodies = {f"place/{n:06}": os.urandom(2000) for n in range(900)}
    bodies |= {f"large/{n}": os.urandom(VOLUME) for n in range(12)}
    put_all(s3, "places", bodies)
    pieces = [os.urandom(5 << 20), os.urandom(5 << 20), os.urandom(INLINE)]
    put_in_parts(s3, "places", "multi", pieces)
    bodies["multi"] = b"".join(pieces)
    delete_some(s3, "places", bodies)
    plain = [key for key in bodies if key != "multi"]
    wait_full_width(cluster, "places", plain[::50])

    def two_blocks(runs):
        found = [(run, offset + 100) for run in runs for offset in blocks_of_places(run)]
        assert len(found) > 3, runs
        return found[0], found[2]

    rot_runs(cluster, ((2, 1), (3, 2)), two_blocks)
    keys = itertools.cycle(plain)

    def all_healed():
        for node in (1, 2, 3, 4):
            key = next(keys)
            got = cluster.s3(node).get_object(Bucket="places", Key=key)["Body"].read()
            assert digest(got) == digest(bodies[key]), (node, key)
        return all("corrupt key ranges are healed" in cluster.log(node) for node in (2, 3))

    until("ranges of rot should be healed", all_healed, details=lambda: [cluster.log(node)[-6000:] for node in (2, 3)])
    for node in (2, 3):
        assert "shard locations are lost to corruption" in cluster.log(node)
        assert "space usage was recomputed" in cluster.log(node)

    def healers():
        workers = [worker for view in cluster.ask("heal", "status") for worker in view["workers"]]
        return {(worker["doing"], worker["left"]) for worker in workers if worker["name"] == "healer"}

    until("no drive should have a shard on record that is lacking", lambda: healers() == {("idle", 0)}, details=healers)
    wait_full_width(cluster, "places", plain[::10])

    def conditions():
        return {(row["state"], row["detail"]) for row in cluster.ask("drive", "list")}

    until("there should be nothing to tell of any drive", lambda: conditions() == {("healthy", "")}, details=conditions)
    assert_served_everywhere(cluster, "places", bodies)
    # The count of what is live is right again: a pass owes nothing in the end.
    until("the scrub should end", lambda: {row["state"] for row in scrub_status(cluster)} == {"idle"})
    done = scrub_all(cluster)
    assert all(one["complete"] and one["found"] == 0 for one in done), done


@simulated
def test_lost_volumes_heal(cluster):
    """All volumes of a drive are gone, as a repair of its file system may leave it: the drive keeps its place, finds
    out by itself whose shards these were, and has whole copies again."""
    s3 = cluster.s3(1)
    cluster.pause_reencoding()
    s3.create_bucket(Bucket="lost")
    bodies = {f"volume/{n}": os.urandom(VOLUME) for n in range(32)}
    for key, body in bodies.items():
        s3.put_object(Bucket="lost", Key=key, Body=body)
    wait_full_width(cluster, "lost", bodies)
    # Shard 0 begins with the body's first bytes.
    first = {key: drive_of(cluster, "lost", key, 0)[0] for key in bodies}
    drives = {cluster.drive(node, drive): node for node in (1, 2, 3, 4) for drive in (1, 2, 3, 4)}
    drive = first["volume/0"]
    node = drives[drive]
    held = [key for key in bodies if first[key] == drive]
    cluster.fault("stop-node", node)
    for volume in drive.glob("volumes/*.vol"):
        volume.unlink()
    cluster.fault("start-node", node)

    def all_healed():
        assert_served_everywhere(cluster, "lost", bodies)
        return all(any(places(drive, bodies[key][:2048])) for key in held)

    until("whole copies should be back", all_healed, details=lambda: cluster.log(node)[-6000:])
    assert "volumes are lost" in cluster.log(node)
    wait_full_width(cluster, "lost", bodies)
