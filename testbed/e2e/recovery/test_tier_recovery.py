"""Salvage, backups and restored copies of a cluster that has moved versions to a tier."""

import os
import shutil
import signal
import time

import pytest
from harness import BIN, run, until
from support.backups import ROOT, SECRETS, SETTINGS, Nodes, damage_first, flip, keys_of
from support.salvaging import INCOMPLETE, Salvage

DAY_SECONDS = 2
# An unused remote object is deleted within this time, if `--keep-days` is 1.
SWEEP_SECONDS = 6 * DAY_SECONDS
LARGE = 300_000


@pytest.fixture
def node(folder, monkeypatch):
    """Returns single nodes by name. They are not started."""
    monkeypatch.setitem(SETTINGS, "HOLDFAST_SCALE", f"1/{86_400 // DAY_SECONDS}")
    nodes = {}
    yield lambda name: nodes.setdefault(name, Nodes(folder / name, 1, 1))
    for one in nodes.values():
        one.stop(how=signal.SIGKILL)


@pytest.fixture
def tier(node):
    return with_bucket(node("tier"))


@pytest.fixture
def live(node, tier):
    """A node whose rules move all versions at once."""
    live = with_bucket(node("live"))
    keys = {"TIER_ACCESS_KEY": ROOT[0], "TIER_SECRET_KEY": ROOT[1]}
    add = ["tier", "add", "COLD", f"{tier.url(0)}/data/moved", "--keep-days", "1"]
    run(BIN / "adminctl", "--endpoint", live.url(0), *add, env=os.environ | SECRETS | keys)
    rule = {"Status": "Enabled", "Filter": {}, "Transitions": [{"Days": 0, "StorageClass": "COLD"}]}
    live.s3().put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": [rule]})
    return live


def with_bucket(nodes):
    start(nodes).s3().create_bucket(Bucket="data")
    return nodes


def start(nodes):
    nodes.start()
    nodes.wait_healthy()
    return nodes


def moved(nodes, bodies):
    s3 = nodes.s3()
    for key in bodies:
        until(f"{key} should move", lambda key=key: s3.head_object(Bucket="data", Key=key).get("StorageClass"))
    return bodies


def copy_drives(live, copy):
    live.stop()
    copy.data(0).parent.mkdir(parents=True)
    run("cp", "-a", "--sparse=always", live.data(0), copy.data(0))
    start(live)
    return copy


def back_up(live, copy):
    started = live.admin("backup", "start")
    copy_drives(live, copy)
    for done in (started, live.admin("backup", "finish")):
        assert done.returncode == 0 and "do not contain the bodies in tier COLD" in done.stdout, done
    return copy


def download(tier, directory):
    s3 = tier.s3()
    for key in keys_of(s3):
        path = directory / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(s3.get_object(Bucket="data", Key=key)["Body"].read())
    return directory / "moved"


def pause_of(nodes):
    return nodes.ask("tier", "list")[0]["pause"]


def remote_objects(tier):
    return {key for key in keys_of(tier.s3()) if key.endswith(".data")}


def test_salvage_copies_a_moved_version_only_with_verified_bytes_from_its_tier(live, tier, folder):
    """INV-SALVAGE-1, INV-SALVAGE-2."""
    remote = live.put("plain", LARGE) | live.put("encrypted", LARGE, ServerSideEncryption="AES256")
    remote = moved(live, remote | live.put_parts("parts"))
    local = live.put("small", 1000)
    live.ask("kms", "export", folder / "ring.json")
    live.stop()
    drives = [live.data(0) / "0"]

    def salvage(name, *options, drives=drives, env=SECRETS):
        return Salvage(drives, folder / name, *options, env=env)

    def assert_left_in_tier(result, keys, reason):
        assert result.code == INCOMPLETE and sorted(it["key"] for it in result.problems) == sorted(keys)
        assert all(it["status"] == "in-tier" and reason in it["reason"] for it in result.problems), result.problems
        assert not any((result.to / "data" / key).exists() for key in keys)

    result = salvage("out")
    assert_left_in_tier(result, remote, "--fetch-tiers")
    assert result.current() == local
    other_secret = SECRETS | {"HOLDFAST_CLUSTER_SECRET": "77" * 32}
    assert_left_in_tier(salvage("out", "--fetch-tiers", env=other_secret), remote, "HOLDFAST_CLUSTER_SECRET")
    result = salvage("out", "--fetch-tiers")
    assert (result.code, result.current()) == (0, remote | local)

    copy = download(tier, folder / "download")
    tier.stop()
    result = salvage("from-copy", "--tier-copy", copy)
    assert (result.code, result.current()) == (0, remote | local)
    result = salvage("no-drives", "--tier-copy", copy, "--key-ring", folder / "ring.json", drives=[])
    assert {it["key"]: result.body(it) for it in result.lines if it["status"] == "orphan"} == remote
    assert salvage("wrong-directory", "--tier-copy", copy.parent).code == 1

    for path in copy.rglob("*.data"):
        flip(path, LARGE - 100)
    assert_left_in_tier(salvage("corrupt", "--tier-copy", copy), remote, "checksum")


@pytest.mark.long("it waits for several checks of the tier; CI has drills without tiers")
def test_a_drill_reads_the_tier_and_changes_nothing_in_it(live, tier, node):
    """The drill deletes a version that the original has, and lacks one that the original moves later."""
    expected = moved(live, live.put("kept", LARGE) | live.put("deleted-in-the-drill", LARGE))
    drill = back_up(live, node("drill"))
    later = moved(live, live.put("later", LARGE))
    live.stop()
    before = keys_of(tier.s3())

    start(drill).assert_contents(expected)
    time.sleep(SWEEP_SECONDS)
    drill.accept("--restored")
    drill.assert_contents(expected)
    drill.s3().delete_object(Bucket="data", Key="deleted-in-the-drill")
    drill.put("only-in-the-drill", LARGE)
    until("it should say why it only reads", lambda: pause_of(drill) == "restored")
    assert drill.admin("tier", "resume", "COLD", "--yes").returncode == 1
    drill.admin("tier", "check", "COLD")
    time.sleep(SWEEP_SECONDS)
    assert keys_of(tier.s3()) == before

    start(live).assert_contents(expected | later)
    moved(live, live.put("after-the-drill", LARGE))
    assert pause_of(live) is None


@pytest.mark.long("it waits for several checks of the tier; CI has drills without tiers")
def test_a_restored_cluster_keeps_newer_remote_objects_until_the_tier_is_resumed(live, tier, node, folder):
    expected = moved(live, live.put("old", LARGE))
    restored = back_up(live, node("restored"))
    later = moved(live, live.put("later", LARGE))
    known = set(keys_of(tier.s3()))
    until("the original should claim the tier again", lambda: set(keys_of(tier.s3())) - known)
    live.stop(how=signal.SIGKILL)
    shutil.rmtree(live.data(0))
    before = remote_objects(tier)

    start(restored).accept("--restored")
    assert restored.admin("backup", "finish", "--resume-replication").returncode == 0
    time.sleep(SWEEP_SECONDS)
    assert remote_objects(tier) == before
    assert "tier resume COLD" in restored.admin("status").stdout

    restored.stop()
    copy = download(tier, folder / "download")
    result = Salvage([restored.data(0) / "0"], folder / "out", "--tier-copy", copy, env=SECRETS)
    assert {it["key"]: result.body(it) for it in result.problems} == later
    assert start(restored).admin("tier", "resume", "COLD", "--yes").returncode == 0
    until("the newer object should be deleted", lambda: len(remote_objects(tier)) == 1)
    restored.assert_contents(expected | moved(restored, restored.put("new", LARGE)))


@pytest.mark.long("it waits for several checks of the tier; CI has drills without tiers")
def test_a_copy_that_was_never_accepted_deletes_none_of_the_running_original(live, tier, node):
    """Without `backup start`, the copy of a single node looks like a restart."""
    expected = moved(live, live.put("old", LARGE))
    clone = copy_drives(live, node("clone"))
    expected |= moved(live, live.put("later", LARGE))
    start(clone).s3().delete_object(Bucket="data", Key="old")
    until("the copy should notice the original", lambda: pause_of(clone) == "other-cluster")
    time.sleep(SWEEP_SECONDS)
    assert len(remote_objects(tier)) == 2
    live.assert_contents(expected)


@pytest.mark.long("it waits for several checks of the tier; CI has a renamed bucket without tiers")
def test_a_bucket_that_has_lost_its_name_keeps_its_moved_versions(live, tier, folder):
    """INV-TIER-3."""
    s3 = live.s3()
    kept = moved(live, live.put("kept", LARGE, ServerSideEncryption="AES256"))
    both = kept | moved(live, live.put("deleted", LARGE))
    # Large records give that of `data` a block of its own.
    tags = [{"Key": str(number), "Value": "v" * 250} for number in range(40)]
    s3.create_bucket(Bucket="before")
    for bucket in ("before", "data"):
        marker = {"Key": "marker", "Value": f"record-of-{bucket}"}
        s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [marker, *tags]})
    live.stop()
    damage_first(live.data(0).glob("0/runs/*.run"), b"record-of-data")
    result = Salvage([live.data(0) / "0"], folder / "out", "--fetch-tiers", env=SECRETS)
    assert {it["key"]: result.body(it) for it in result.lines if it.get("path")} == both

    def stored():
        return {key for key in keys_of(tier.s3()) if "/claims/" not in key}

    before = stored()
    live.start()
    time.sleep(SWEEP_SECONDS)
    assert stored() == before, "an unreadable record says nothing about the bucket's objects"
    [renamed] = [bucket for (bucket, _), outcome in live.accept().items() if outcome == "renamed"]
    live.assert_contents(both, renamed)

    s3.create_bucket(Bucket="data")
    s3.delete_object(Bucket=renamed, Key="deleted")
    assert live.admin("tier", "resume", "COLD", "--yes").returncode == 0
    until("only the deleted version's object should go", lambda: len(stored()) == 1)
    time.sleep(SWEEP_SECONDS)
    [view] = live.ask("tier", "list")
    assert [view["check"][it] for it in ("versions", "missing", "unused")] == [1, 0, 0], view
    assert len(stored()) == 1 and f"{renamed}/kept" in live.admin("tier", "remove", "COLD").stderr
    for command in ("recall", "remove"):
        assert live.admin("tier", command, "COLD").returncode == 0
    tier.stop()
    live.assert_contents(kept, renamed)
