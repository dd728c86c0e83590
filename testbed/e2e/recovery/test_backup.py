"""The steps of docs/backup.md, and `adminctl drive accept` after damage (INV-ACCEPT-1)."""

import json
import random
import re
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import BIN, client, costly, free_port, is_ready, run, until
from support.backups import COMMAND, assert_command_is_named, damage_first, error_of, flip, keys_of
from support.backups import form as form

# With this, a block of a sorted run holds about five keys.
PADDING = {"padding": "p" * 1500}


@costly
def test_copies_taken_node_by_node_restore_on_other_hosts(form):
    """INV-ACCEPT-2. Each change after the third copy is on 2 of 8 drives, and objects need 4."""
    nodes = form(4, 2)
    s3 = nodes.s3()
    expected = nodes.put("small", 100) | nodes.put("replaced", 400_000) | nodes.put_parts("parts")
    expected |= nodes.put("encrypted", 90_000, ServerSideEncryption="aws:kms")
    expected |= nodes.put("tagged", 400_000)
    nodes.put("deleted", 1000)
    s3.create_bucket(Bucket="removed")
    added = nodes.admin("user", "add", "alice", "--policy", "readwrite").stdout
    nodes.back_up(0)
    nodes.s3().create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    held = nodes.put("held", 90_000, "locked", ObjectLockLegalHoldStatus="ON")
    nodes.back_up(1)
    expected |= nodes.put("halfway", 400_000) | nodes.put("halfway-small", 30_000)
    expected |= nodes.put_parts("halfway-parts")
    nodes.back_up(2)
    s3 = nodes.s3()

    def has_full_width():
        # A narrower encoding, as just after a restart, could be restored from the last copy.
        nodes.put("late", 400_000)
        return nodes.ask("object", "locate", "data", "late")["data_shards"] == 4

    until("writes should reach all drives", has_full_width)
    nodes.put("replaced", 400_000)
    nodes.put_parts("parts")
    nodes.put("held", 90_000, "locked", ObjectLockLegalHoldStatus="ON")
    tags = [{"Key": "kept", "Value": "yes"}]
    s3.put_object_tagging(Bucket="data", Key="tagged", Tagging={"TagSet": tags})
    s3.delete_object(Bucket="data", Key="deleted")
    s3.delete_bucket(Bucket="removed")
    s3.create_bucket(Bucket="newest")
    nodes.back_up(3)
    nodes.stop()

    nodes.restore()
    nodes.ports = [free_port() for _ in nodes.all]
    nodes.start(3, 0, 1, 2)
    nodes.wait_connected()
    listed = {(it["bucket"], it["key"]) for it in nodes.ask("drive", "accept", "--restored", "--dry-run")["keys"]}
    assert listed >= {("data", "late"), ("data", "parts"), ("data", "replaced"), ("locked", "held")}
    assert not listed & {("data", "small"), ("data", "encrypted")}
    assert "maybe lost or reverted: data/late\n" in nodes.admin("drive", "accept", "--restored").stderr
    losses = nodes.accept("--restored")

    assert {name: it for name, it in losses.items() if "multipart upload" not in name[1]} == {
        ("data", "late"): "lost",
        ("data", "parts"): "reverted",
        ("data", "replaced"): "reverted",
        ("locked", "held"): "lost",
        ("removed", ""): "deleted",
    }
    nodes.assert_contents(expected)
    nodes.assert_contents(held, "locked")
    for node in nodes.all:
        s3 = nodes.s3(node)
        assert [it["Name"] for it in s3.list_buckets()["Buckets"]] == ["data", "locked", "newest"]
        assert s3.get_object_tagging(Bucket="data", Key="tagged")["TagSet"] == tags
    alice = client(nodes.url(1), "alice", re.search(r"secret key: (\S+)", added)[1])
    until("users should be restored", lambda: not error_of(alice.head_bucket, Bucket="data"))
    alice.delete_object(Bucket="data", Key="small")
    del expected["small"]
    expected |= nodes.put("late", 1000)
    assert "nothing to accept" in nodes.admin("drive", "accept").stdout
    nodes.wait_healed()
    nodes.stop(3)
    nodes.assert_contents(expected)


@costly
def test_a_drive_that_its_set_can_rebuild_is_not_accepted(form):
    nodes = form(4, 1)
    nodes.back_up(3)
    expected = nodes.put("later", 100_000)
    outdated = next(it for it in nodes.ask("drive", "list") if it["node"] == nodes.url(3))["drive"]
    nodes.stop(2, 3)
    nodes.restore(3)
    nodes.start(3)
    refused = nodes.admin("drive", "accept", "--yes")
    assert refused.returncode == 1
    assert f"no report from {nodes.url(2)}" in refused.stdout
    nodes.start(2)
    nodes.wait_connected()
    assert json.loads(nodes.admin("--json", "drive", "accept", "--yes").stdout)["plans"] == []
    nodes.wait_healthy()
    assert outdated not in [it["drive"] for it in nodes.ask("drive", "list")]
    nodes.assert_contents(expected)


@pytest.mark.parametrize(("drives", "damaged"), [(1, 1), (4, 3)])
def test_a_log_is_accepted_up_to_its_gap(form, drives, damaged):
    nodes = form(1, drives)
    expected = nodes.put("before", 300_000) | nodes.put("replaced", 20_000)
    nodes.stop()
    nodes.start()
    nodes.wait_healthy()
    for key in ("in-the-gap", "replaced", "after"):
        nodes.put(key, 20_000)

    def segments(drive):
        return list(nodes.data(0).glob(f"{drive}/log/*.seg"))

    def is_settled(drive):
        return sum(path.read_bytes().count(b"after\0\1") for path in segments(drive)) > 1

    until("the last write should be settled", lambda: all(map(is_settled, nodes.drives)))
    nodes.stop(how=signal.SIGKILL)
    for drive in range(damaged):
        damage_first(segments(drive), b"in-the-gap")
    nodes.start()
    assert_command_is_named(nodes)
    assert COMMAND in nodes.running[0].output()
    unconfirmed = nodes.admin("drive", "accept")
    assert unconfirmed.returncode != 0
    assert unconfirmed.stdout.count("its log is damaged") == damaged
    assert nodes.states().count("faulty") == damaged
    assert not is_ready(nodes.ports[0])

    losses = nodes.accept()

    reported = {key for bucket, key in losses if bucket == "data"}
    assert reported == {"in-the-gap", "replaced", "after"}
    nodes.assert_contents(expected)
    expected |= nodes.put("after", 300_000)
    nodes.stop(how=signal.SIGKILL)
    nodes.start()
    nodes.wait_healthy()
    nodes.assert_contents(expected)


def test_an_object_whose_blocks_were_reused_behind_the_gap_is_reported(form):
    nodes = form(1, 1)
    start = nodes.put("freed", 300_000)["freed"][:32]
    nodes.stop()
    nodes.start()
    nodes.wait_healthy()
    nodes.put("in-the-gap", 10)
    nodes.s3().delete_object(Bucket="data", Key="freed")

    def is_reused():
        nodes.put(f"filler-{random.random()}", 300_000)
        return not any(start in path.read_bytes() for path in nodes.data(0).glob("0/volumes/*"))

    until("the blocks should be reused", is_reused)
    nodes.stop(how=signal.SIGKILL)
    damage_first(nodes.data(0).glob("0/log/*.seg"), b"in-the-gap")
    nodes.start()
    if nodes.accept()["data", "freed"] != "lost":
        until("a scrub should find it", lambda: "freed" in nodes.admin("quarantine", "list").stdout)
    nodes.s3().delete_object(Bucket="data", Key="freed")
    nodes.assert_contents({})


def test_an_unfinished_command_is_reported_after_a_restart_and_can_be_repeated(form):
    nodes = form(1, 4)
    expected = nodes.put("kept", 1000)
    nodes.admin("drive", "offline", "--yes", nodes.data(0) / "3")
    failed = nodes.admin("drive", "accept", "--restored", "--yes")
    assert failed.returncode == 1
    assert str(nodes.data(0) / "3") in failed.stdout
    nodes.stop(how=signal.SIGKILL)
    nodes.start()
    nodes.wait_healthy()
    assert "has not finished" in nodes.admin("status", "problems").stdout
    assert nodes.accept() == {}
    assert "has not finished" not in nodes.admin("status", "problems").stdout
    nodes.assert_contents(expected)


@costly
@pytest.mark.parametrize(("drives", "damaged"), [(1, 1), (4, 3)])
def test_a_lost_range_shows_no_older_values_and_takes_writes_again(form, drives, damaged):
    nodes = form(1, drives)
    keys = [f"{number:03}-of-{number:03}" for number in range(80, 130)]
    for body in (b"old", b"new"):
        s3 = nodes.s3()

        def put(key, s3=s3, body=body):
            s3.put_object(Bucket="data", Key=key, Body=body * 3000, Metadata=PADDING)

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(put, keys if body == b"old" else keys[10:40]))
        nodes.wait_healed()
        nodes.stop()
        nodes.start()
        nodes.wait_healthy()
    nodes.stop()
    for drive in range(damaged):
        runs = nodes.data(0).glob(f"{drive}/runs/*.run")
        newest = max(it for it in runs if b"-of-100" in it.read_bytes())
        # Only the register's block. An unsettled write is also named in a block with the shard locations of other keys.
        flip(newest, newest.read_bytes().index(b"-of-100"))
    nodes.start()
    assert_command_is_named(nodes)
    assert "may be lost with a key range" in nodes.admin("drive", "accept", "--dry-run").stdout

    losses = nodes.accept()

    left = keys_of(nodes.s3())
    assert {key for _, key in losses} == set(keys) - set(left)
    assert set(keys[:10] + keys[30:]) <= set(left)
    assert drives > 1 or keys[20] not in left
    expected = {key: (b"new" if key in keys[10:40] else b"old") * 3000 for key in left}
    expected |= nodes.put(keys[20], 10)
    nodes.s3().delete_object(Bucket="data", Key=keys[21])
    expected.pop(keys[21], None)
    nodes.stop(how=signal.SIGKILL)
    nodes.start()
    nodes.wait_healthy()
    nodes.assert_contents(expected)


def test_intact_objects_in_a_lost_range_can_be_salvaged_and_survive_its_acceptance(form, folder):
    nodes = form(1, 1)
    intact = {}
    for number in range(20):
        intact |= nodes.put(f"intact-{number}", 300_000 if number % 2 else 20_000)
    nodes.stop()
    nodes.start()
    nodes.wait_healthy()
    # The next run has one block, which spans all older objects and most shard locations.
    for number in range(8):
        nodes.put(f"damaged-{number}", 20_000, Metadata={"note": f"marker-{number}"})
    nodes.put("intact-3", 100)
    nodes.s3().delete_object(Bucket="data", Key="intact-4")
    del intact["intact-3"], intact["intact-4"]
    nodes.stop()
    damage_first(nodes.data(0).glob("0/runs/*.run"), b"marker-0")
    nodes.start()
    assert_command_is_named(nodes)
    # The keys are searched in the drive's files, which record a range a moment after it is found.
    until("the plan should list keys", lambda: "  lost: " in nodes.admin("drive", "accept", "--dry-run").stdout)
    plan = nodes.admin("drive", "accept", "--dry-run").stdout
    daemon = nodes.running[0]
    nodes.stop()
    assert "blocks are freed" not in daemon.output()

    target = folder / "salvaged"
    run(BIN / "holdfastd", "salvage", nodes.data(0) / "0", "--to", target, check=False)

    saved = {path.name: path.read_bytes() for path in target.glob("data/*")}
    assert [key for key, body in intact.items() if saved.get(key) != body] == []
    nodes.start()
    losses = nodes.accept()
    nodes.assert_contents(intact)
    assert losses == {("data", key): "lost" for key in ["intact-3", *(f"damaged-{n}" for n in range(8))]}
    assert "provably current" in plan and "cannot be named" in plan
    # The range hides the bucket's name until it is accepted, so the plan has its ID.
    assert re.search(r"lost: [0-9a-f]{32}/damaged-0\n", plan)
    until("space should return", lambda: "blocks are freed" in nodes.running[0].output())
    nodes.s3().create_bucket(Bucket="again")
    nodes.assert_contents(nodes.put("new", 300_000, "again"), "again")
    nodes.stop(how=signal.SIGKILL)
    nodes.start()
    nodes.wait_healthy()
    nodes.assert_contents(intact)


@pytest.mark.long("it takes much CPU time")
def test_intact_objects_survive_a_range_that_every_drive_has_lost(form):
    nodes = form(1, 4)
    intact = {}
    for number in range(20):
        intact |= nodes.put(f"intact-{number}", 300_000 if number % 2 else 20_000)
    nodes.wait_healed()
    nodes.stop()
    nodes.start()
    nodes.wait_healthy()
    # The next run has one block, which spans all older objects and most shard locations.
    for key in ("a", "b", "c", "y", "z"):
        nodes.put(key, 20_000, Metadata={"note": "marker"})
    nodes.wait_healed()
    nodes.stop()
    for drive in nodes.drives:
        damage_first(nodes.data(0).glob(f"{drive}/runs/*.run"), b"marker")
    nodes.start()
    assert_command_is_named(nodes)
    nodes.accept()
    nodes.assert_contents(intact)


def test_a_bucket_whose_record_is_lost_keeps_its_objects_under_a_new_name(form):
    nodes = form(1, 1)
    # Two large records give the second one a block of its own.
    nodes.s3().create_bucket(Bucket="before")
    tags = [{"Key": str(number), "Value": "v" * 250} for number in range(40)]
    for bucket in ("before", "data"):
        marker = {"Key": "marker", "Value": f"record-of-{bucket}"}
        nodes.s3().put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [marker, *tags]})
    expected = nodes.put("small", 1000) | nodes.put("large", 300_000)
    nodes.stop()
    damage_first(nodes.data(0).glob("0/runs/*.run"), b"record-of-data")
    nodes.start()
    assert_command_is_named(nodes)
    losses = nodes.accept()
    assert losses.pop(("data", "")) == "lost"
    [((bucket, _), outcome)] = losses.items()
    assert outcome == "renamed"
    nodes.assert_contents(expected, bucket)
    nodes.s3().create_bucket(Bucket="data")


@pytest.mark.long("it takes much CPU time")
@pytest.mark.parametrize(("missing", "other_hosts"), [(False, False), (True, False), (True, True)])
def test_a_backup_restores_oldest_first_and_without_one_node(form, missing, other_hosts):
    nodes = form(4, 2)
    expected = nodes.put("small", 100) | nodes.put("large", 400_000)
    for node in nodes.all:
        nodes.back_up(node)
        expected |= nodes.put(f"after-{node}", 400_000) if node < 3 else {}
    nodes.stop()
    nodes.restore()
    if missing:
        shutil.rmtree(nodes.data(3))
    if other_hosts:
        nodes.ports = [free_port() for _ in nodes.all]
        # If all addresses are new, a node responds only once most nodes run.
        nodes.start(0, 1, 2)
        nodes.start(3)
    else:
        for node in nodes.all:
            nodes.start(node)
    losses = nodes.accept("--restored")
    assert {key for _, key in losses} <= {"after-1", "after-2"}
    if missing:
        del expected["after-2"]
    nodes.assert_contents({key: it for key, it in expected.items() if ("data", key) not in losses})


@pytest.mark.long("it restarts each node")
def test_copies_are_accepted_on_other_nodes_than_their_own(form):
    nodes = form(4, 1)
    expected = nodes.put("small", 100) | nodes.put("large", 400_000)
    for node in nodes.all:
        nodes.back_up(node)
    nodes.stop()
    for node in nodes.all:
        shutil.rmtree(nodes.data(node))
        (nodes.folder / f"backup{(node + 1) % 4}").rename(nodes.data(node))
    nodes.start()

    def planned():
        plan = nodes.ask("drive", "accept", "--dry-run", "--restored")
        return [drive for it in plan["sets"] for drive in it["drives"]]

    until("the three older copies should be found", lambda: len(planned()) == 3, 60, planned)
    assert nodes.accept("--restored") == {}
    nodes.stop()
    nodes.start()
    nodes.wait_healthy()
    nodes.assert_contents(expected)


@pytest.mark.long("it restarts each node")
def test_objects_of_an_outage_are_not_reencoded_between_the_copies(form):
    """INV-BACKUP-1. Half of the drives would have too few shards of either encoding."""
    nodes = form(4, 4)
    drive = nodes.ask("drive", "list")[0]["drive"]
    nodes.admin("drive", "offline", "--yes", drive)
    expected = {}
    for number in range(8):
        expected |= nodes.put(f"narrow-{number}", 400_000)

    def widths():
        return {nodes.ask("object", "locate", "data", key)["data_shards"] for key in expected}

    def heal_status():
        return nodes.admin("heal", "status").stdout

    assert "are paused until" in nodes.admin("backup", "start").stdout
    nodes.admin("drive", "online", drive)
    nodes.wait_healthy()
    for node in nodes.all:
        until("it should say why", lambda: "backup is in" in heal_status(), details=heal_status)
        nodes.back_up(node)
    assert widths() == {11}
    assert nodes.admin("backup", "finish").returncode == 0
    until("re-encoding should resume", lambda: widths() == {12}, details=heal_status)
    assert "no backup is in progress" in nodes.admin("backup", "finish").stderr
    nodes.stop()
    nodes.restore()
    nodes.start()
    assert nodes.accept("--restored") == {}
    nodes.assert_contents(expected)


@pytest.mark.long("it waits for the time limit")
def test_a_backup_that_outlasts_its_time_limit_does_not_finish_with_success(form):
    nodes = form(1, 1)
    assert "1 second to 90 days" in nodes.admin("backup", "start", "--limit", "1year").stderr
    for command in ("finish", "start"):
        assert nodes.admin("backup", "start", "--limit", "1s").returncode == 0
        late = nodes.admin("backup", command)
        assert (late.returncode, "reached its time limit" in late.stderr) == (1, True)
