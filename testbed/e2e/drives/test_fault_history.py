"""Failing disks, slow drives and crashing nodes stay in `adminctl status` until they are dealt with."""

import os
from contextlib import suppress
from pathlib import Path

from botocore.exceptions import ClientError
from harness import costly, shared, until
from rotting import drive_of, flip, places
from support.preloads import compile_library


def problems(cluster, code, node=1):
    return [it for it in cluster.ask("status", "problems", node=node) if it["code"] == code]


def restart(cluster, node=1, how="stop-node"):
    cluster.fault(how, node)
    cluster.fault("start-node", node)


def preload(folder, name):
    return compile_library(Path(__file__).with_name(f"{name}.c"), folder)


def test_corrupt_shards_are_remembered_until_the_disk_is_swapped():
    """Neither healing, a restart nor a rebuild on the same disk ends the problem."""
    with shared(1, 4) as cluster:
        s3 = cluster.s3()
        body = os.urandom(2 << 20)
        cluster.pause_reencoding()
        s3.create_bucket(Bucket="data")
        s3.put_object(Bucket="data", Key="key", Body=body)
        drive, _ = drive_of(cluster, "data", "key", 0)
        path, at = until("the shard should be written", lambda: next(places(drive, body[:2048]), None))
        flip(path, at)
        cluster.adminctl("scrub", "start")
        [problem] = until("the disk should be named", lambda: problems(cluster, "disk-failing"))
        assert str(drive) in problem["what"] and "1 corrupt shard" in problem["what"], problem

        def drive_id():
            return cluster.ask("drive", "show", drive)["drive"]

        def wait_for_successor(old):
            until("a new drive should take the slot", lambda: drive_id() != old)
            cluster.wait_healthy()

        old = drive_id()
        until(
            "the set should spare it",
            lambda: cluster.adminctl("drive", "replace", "--yes", old, check=False).returncode == 0,
        )
        wait_for_successor(old)
        restart(cluster)
        cluster.wait_healthy()
        [problem] = problems(cluster, "disk-failing")
        assert str(drive) in problem["what"], problem
        old = drive_id()
        cluster.fault("wipe-drive", 1, [cluster.drive(1, n) for n in range(1, 5)].index(drive) + 1)
        wait_for_successor(old)
        restart(cluster)
        cluster.wait_healthy()
        assert not problems(cluster, "disk-failing")


def test_a_drive_that_keeps_failing_is_named_until_its_faults_are_cleared(folder):
    """The drive cannot store its own failures, and each one ends only with a restart of its node."""
    link = folder / "failing"
    env = {"LD_PRELOAD": preload(folder, "failing_sync"), "FAILING_SYNC_LINK": link}
    with shared(1, 4, env=env) as cluster:
        drive = cluster.drive(1, 2)
        cluster.s3().create_bucket(Bucket="data")

        def has_failed():
            """Makes the syncs of each of the drive's log segments fail in turn."""
            for segment in drive.glob("log/*.seg"):
                link.hardlink_to(segment)
                with suppress(ClientError):
                    cluster.s3().put_object(Bucket="data", Key="key", Body=b"x")
                state = cluster.ask("drive", "show", drive)["state"]
                link.unlink()
                if state == "faulty":
                    return True
            return False

        for _ in range(3):
            assert not problems(cluster, "disk-failing")
            until("the drive should be measured", lambda: (drive / "manifest/faults").exists())
            until("the drive should fail", has_failed)
            restart(cluster)
            cluster.wait_healthy()
        [problem] = until("the disk should be named", lambda: problems(cluster, "disk-failing"))
        assert "3 temporary failures" in problem["what"], problem
        unknown = cluster.adminctl("cluster", "clear-faults", cluster.endpoints[0], "/nowhere", check=False)
        assert unknown.returncode == 1 and "no drive at /nowhere" in unknown.stderr, unknown
        cluster.adminctl(*problem["remedy"]["command"][1:])
        restart(cluster)
        assert not problems(cluster, "disk-failing")


@costly
def test_repeated_crashes_are_named_and_ordinary_restarts_are_not():
    with shared(3, 1) as cluster:
        record = cluster.drive(2, 1) / "manifest/faults"
        for how in ["stop-node"] * 3 + ["kill-node"] * 3:
            until("the start should be stored", lambda: record.exists() and '"is_running":true' in record.read_text())
            assert not problems(cluster, "node-crashing")
            restart(cluster, 2, how)
        restart(cluster, 2)
        [problem] = until("the node should be named", lambda: problems(cluster, "node-crashing"))
        assert f"{cluster.endpoints[1]} has crashed 3 times" in problem["what"], problem
        cluster.adminctl(*problem["remedy"]["command"][1:], node=3)
        assert not problems(cluster, "node-crashing")


@costly
def test_the_only_drive_of_a_node_is_compared_with_its_set(folder):
    control = folder / "slow"
    with shared(4, 1, env={"LD_PRELOAD": preload(folder, "slow_disk"), "SLOW_DISK": control}) as cluster:
        s3 = cluster.s3()
        s3.create_bucket(Bucket="data")

        def slow_after_a_write():
            s3.put_object(Bucket="data", Key="key", Body=b"x")
            return problems(cluster, "drive-slow")

        control.write_text(f"sync {cluster.drive(3, 1)}/log/ 1000")
        drive = f"{cluster.endpoints[2]}{cluster.drive(3, 1)}"
        until("the drive should be named", lambda: [drive in it["what"] for it in slow_after_a_write()] == [True])
        control.unlink()
        until("the problem should end", lambda: not slow_after_a_write())
