"""`adminctl pool widen` on separate file systems, judged by an S3 client."""

import hashlib
import itertools
import json
import os
import random
import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from harness import BIN, Daemon, client, costly, free_port, is_ready, run, until, wait_ready
from support.mounted_node import ENV, KEYS, SCALED, needs_mounts, needs_xfs
from support.pools import MOVE_TIMEOUT, SECRET, Operator
from support.units import MIB

pytestmark = needs_mounts
in_long_run = pytest.mark.long("fills loop devices, and restarts nodes many times")


class Disks:
    """The mount points `d1`, `d2`, ... with one node that has all of them, or with one node for each."""

    def __init__(self, folder):
        self.dir, self.port = folder, free_port()
        self.mounted, self.daemons, self.objects = set(), {}, {}
        self.is_cluster, self.xfs_mib, self.env = False, None, SCALED
        self.admin = Operator(f"http://127.0.0.1:{self.port}", ENV)

    def path(self, disk):
        return self.dir / f"d{disk}"

    def mount(self, *disks, mib=128):
        for disk in disks:
            self.path(disk).mkdir(exist_ok=True)
            if self.xfs_mib:
                image = self.dir / f"{disk}.img"
                image.unlink(missing_ok=True)
                run("truncate", "-s", f"{self.xfs_mib}M", image)
                run("mkfs.xfs", "-q", image)
                run("mount", "-o", "loop", image, self.path(disk))
            else:
                run("mount", "-t", "tmpfs", "-o", f"size={mib}m", "disk", self.path(disk))
            self.mounted.add(disk)

    def unmount(self, disk):
        run("umount", "-l", self.path(disk))
        self.mounted.remove(disk)

    def volumes(self, count):
        if self.is_cluster:
            return f"http://127.0.0.{{1...{count}}}:{self.port}{self.dir}/disk"
        return f"{self.dir}/d{{1...{count}}}" if count > 1 else str(self.path(1))

    def start(self, *volumes, node=1):
        before = []
        if self.is_cluster:
            # All nodes have their disk at the same path, as on separate machines.
            (self.dir / "disk").mkdir(exist_ok=True)
            before = ["unshare", "-m", "sh", "-c", f'mount --bind {self.path(node)} {self.dir}/disk && exec "$@"', "sh"]
        arguments = ("server", "--address", f"127.0.0.{node}:{self.port}", *volumes)
        self.daemons[node] = Daemon(self.dir, *arguments, env=ENV | SECRET | self.env, before=before)

    def kill(self, *nodes):
        for node in nodes or list(self.daemons):
            self.daemons.pop(node).stop(signal.SIGKILL)

    def restart(self, count):
        self.kill()
        self.start(self.volumes(count))
        wait_ready(self.daemons[1], self.port)

    def s3(self, node=1):
        return client(f"http://127.0.0.{node}:{self.port}", *KEYS)

    def ask(self, *args):
        """The JSON of a command; None while the node does not serve."""
        done = self.admin("--json", *args, check=False)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def until(self, what, is_so):
        def details():
            return self.ask("pool", "status"), self.ask("drive", "list"), (self.dir / "daemon.log").read_text()[-4000:]

        return until(what, is_so, MOVE_TIMEOUT, details)

    def wait_healthy(self, count):
        def states():
            return [drive["state"] for drive in self.ask("drive", "list") or []]

        self.until(f"{count} drives should be healthy", lambda: states() == ["healthy"] * count)

    def wait_for_files(self, *names):
        """Waits until the disks have only these subdirectories of pools, where '' is a drive in the disk itself."""

        def found(disk):
            names = set(os.listdir(self.path(disk)))
            pools = {name for name in names if name.startswith("pool@")}
            return " ".join(sorted(pools | ({""} if names - pools - {"aside"} else set()))) if names else None

        self.until(f"the disks should have {names}", lambda: [found(disk) for disk in sorted(self.mounted)] == [*names])

    def problems(self):
        return " ".join(problem["what"] for problem in self.ask("status", "problems"))

    def steady_capacity(self):
        """Drives measure their disk's free space once a second. Until then, a new volume also counts as free space."""

        def read_twice():
            first = self.ask("status", "capacity")
            time.sleep(2)
            return first == self.ask("status", "capacity") and first

        return self.until("the capacity should stop changing", read_twice)

    def fill(self, percent=0):
        """Stores small and large objects, at least 30, until the cluster is this full."""
        s3 = self.s3()
        s3.create_bucket(Bucket="data")

        def put(_):
            key, body = os.urandom(8).hex(), os.urandom(random.choice([100, 30_000, 300_000, MIB]))
            s3.put_object(Bucket="data", Key=key, Body=body)
            self.objects[key] = {hashlib.sha256(body).digest()}

        with ThreadPoolExecutor(4) as pool:
            while not self.objects or self.ask("status", "capacity")["percent"] < percent:
                list(pool.map(put, range(30 if percent == 0 else 12)))

    def verify(self, node=1):
        """Each key has one of its possible bodies, where None is absence, and the listing has no other key."""
        s3 = self.s3(node)
        pages = s3.get_paginator("list_objects_v2").paginate(Bucket="data")
        listed = {found["Key"] for page in pages for found in page.get("Contents", [])}
        assert listed <= set(self.objects)
        for key, possible in self.objects.items():
            body = s3.get_object(Bucket="data", Key=key)["Body"].read() if key in listed else None
            assert (body and hashlib.sha256(body).digest()) in possible, key

    @contextmanager
    def load(self, nodes=(1,), may_fail=False):
        """Overwrites, deletes and reads keys throughout the bucket. A failed change may or may not take effect."""
        stop, clients = threading.Event(), [self.s3(node) for node in nodes]
        keys, old = [os.urandom(8).hex() for _ in range(30)], list(self.objects)

        def step(s3):
            key = random.choice(keys)
            body = random.choice([None, os.urandom(2000), os.urandom(200_000)])
            digest = body and hashlib.sha256(body).digest()
            self.objects.setdefault(key, {None}).add(digest)
            s3.put_object(Bucket="data", Key=key, Body=body) if body else s3.delete_object(Bucket="data", Key=key)
            self.objects[key] = {digest}
            key = random.choice(old)
            assert hashlib.sha256(s3.get_object(Bucket="data", Key=key)["Body"].read()).digest() in self.objects[key]

        def work():
            while not stop.wait(0.05):
                try:
                    step(random.choice(clients))
                except BotoCoreError:
                    assert may_fail
                except ClientError as error:
                    assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 503, error
                    assert may_fail or "outcome unknown" in str(error.response), error

        with ThreadPoolExecutor(1) as pool:
            working = pool.submit(work)
            try:
                yield
            finally:
                stop.set()
            working.result()

    def serve(self, count, percent=0):
        for node in range(1, count + 1) if self.is_cluster else [1]:
            self.start(self.volumes(count), node=node)
        self.wait_healthy(count)
        wait_ready(self.daemons[1], self.port)
        self.fill(percent)

    def widen(self, *args):
        return self.admin("pool", "widen", *args, "--yes").stdout

    def move_a_part(self, count, *options):
        """Starts a widening, and pauses it when some objects are in each pool."""
        self.admin("pool", "rate", "100K")
        self.widen(self.volumes(count), *options)
        self.until("some objects should move", lambda: self.admin.status()["pools"][-1]["used_bytes"] > 0)
        self.admin("pool", "pause")
        self.admin("pool", "rate", "0")


@pytest.fixture
def disks(folder):
    made = Disks(folder)
    yield made
    made.kill()
    for disk in list(made.mounted):
        made.unmount(disk)


@pytest.mark.parametrize("percent", [0, pytest.param(75, marks=pytest.mark.long("fills the disks"))])
def test_four_disks_grow_to_five_while_clients_work(disks, percent):
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(4, percent)
    before = disks.steady_capacity()
    assert "3 + 2" in disks.widen(disks.volumes(5), "--dry-run")
    assert os.listdir(disks.path(5)) == []
    with disks.load():
        assert disks.volumes(5) in disks.widen(disks.volumes(5))
        disks.admin.wait_for("retired", "active")
        disks.wait_for_files(*["pool@1"] * 5)
    disks.verify()
    # Three data shards instead of two give at most 1.5. The old drives' space shows with the next measurement.
    grown = 1.3 * before["usable_bytes"]
    until("the capacity should grow", lambda: disks.ask("status", "capacity")["usable_bytes"] > grown)
    assert "already has" in disks.widen(disks.volumes(5))


def write_until_refused(disks):
    """Uploads objects of 1 MiB while the move is paused, and returns their size."""
    s3, written = disks.s3(), 0
    while True:
        key, body = os.urandom(8).hex(), os.urandom(MIB)
        try:
            s3.put_object(Bucket="data", Key=key, Body=body)
        except ClientError as error:
            assert "no space" in str(error), error
            return written
        disks.objects[key] = {hashlib.sha256(body).digest()}
        written += MIB


@costly
@pytest.mark.parametrize("ending", ["finish", pytest.param("cancel", marks=pytest.mark.long("it takes much CPU time"))])
def test_a_widening_ends_although_clients_fill_the_cluster(disks, ending):
    """Regression (INV-SPACE-2): clients took the space of the move, and `pool cancel` was then refused."""
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(4, percent=70)
    disks.move_a_part(5)
    promised = disks.steady_capacity()["usable_free_bytes"]
    assert write_until_refused(disks) == pytest.approx(promised, abs=8 * MIB)
    disks.until("status should name the reserve", lambda: "reserved for the copies of `pool widen`" in disks.problems())
    if ending == "cancel":
        disks.admin("pool", "cancel", "--yes")
    disks.admin("pool", "resume")
    disks.admin.wait_for(*(("active", "retired") if ending == "cancel" else ("retired", "active")))
    disks.verify()
    disks.until("the reserve should end", lambda: disks.ask("status", "capacity")["usable_reserved_bytes"] == 0)


@pytest.mark.long("fills the disks")
def test_a_widening_finishes_although_one_key_has_a_third_of_the_data_and_a_disk_dies(disks):
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(4, percent=48)
    s3, body = disks.s3(), os.urandom(MIB)
    s3.create_bucket(Bucket="history")
    s3.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Enabled"})
    versions = []
    while disks.ask("status", "capacity")["percent"] < 72:
        versions += [s3.put_object(Bucket="history", Key="k", Body=body)["VersionId"] for _ in range(4)]
    # At this fill level, the room for a `pool cancel` depends on the random sizes of the objects.
    disks.move_a_part(5, "--force")
    before = disks.steady_capacity()
    disks.unmount(5)
    disks.until("the disk should fail", lambda: "faulty" in disks.problems())
    disks.restart(4)
    assert disks.steady_capacity()["percent"] == pytest.approx(before["percent"], abs=5)
    disks.mount(5)
    disks.wait_healthy(9)
    disks.admin("pool", "resume")
    disks.admin.wait_for("retired", "active")
    disks.verify()
    assert all(s3.get_object(Bucket="history", Key="k", VersionId=it)["Body"].read() == body for it in versions)


@costly
def test_a_widening_is_refused_beforehand_if_a_key_could_not_move(disks):
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(4)
    s3, body = disks.s3(), os.urandom(MIB)
    s3.create_bucket(Bucket="history")
    s3.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Enabled"})

    def plan_at(percent, *args):
        while disks.ask("status", "capacity")["percent"] < percent:
            for _ in range(3):
                s3.put_object(Bucket="history", Key="k", Body=body)
        done = disks.admin("pool", "widen", disks.volumes(5), "--dry-run", *args, check=False)
        return done.returncode == 0, done.stdout + done.stderr

    assert plan_at(30)[0]
    is_accepted, shown = plan_at(68, "--force")
    assert not is_accepted and "history/k moves with all its versions" in shown, shown
    assert os.listdir(disks.path(5)) == []


@costly
def test_shared_disks_count_once_and_a_dead_one_is_replaced(disks):
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(4, percent=5)
    before = disks.steady_capacity()
    disks.move_a_part(5)
    during = disks.steady_capacity()
    assert during["capacity_bytes"] == 5 * 128 * MIB
    assert 1.2 < during["usable_bytes"] / before["usable_bytes"] < 1.6
    shown = disks.ask("drive", "show", disks.path(1))
    assert isinstance(shown, list), shown
    assert {drive["path"] for drive in shown} == {f"{disks.path(1)}", f"{disks.path(1)}/pool@1"}
    assert "on one" not in disks.problems()
    disks.unmount(2)
    disks.until(
        "both drives should fail", lambda: [it["state"] for it in disks.ask("drive", "list")].count("faulty") == 2
    )
    assert disks.problems().count(f"{disks.path(2)}") == 1
    assert os.listdir(disks.path(2)) == []
    disks.mount(2)
    disks.wait_healthy(9)
    disks.admin("drive", "offline", disks.path(1), "--yes")
    assert [drive["state"] for drive in disks.ask("drive", "list")].count("offline") == 2
    disks.admin("drive", "online", disks.path(1))
    disks.wait_healthy(9)
    disks.admin("pool", "resume")
    disks.wait_for_files(*["pool@1"] * 5)
    disks.verify()


@costly
def test_old_and_new_volumes_work_before_during_and_after(disks):
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(4)
    disks.restart(5)
    assert "adminctl pool widen" in disks.problems()
    disks.move_a_part(5)
    for count in (5, 4):
        disks.restart(count)
        disks.wait_healthy(9)
        disks.verify()
    disks.admin("pool", "resume")
    disks.wait_for_files(*["pool@1"] * 5)
    for count in (4, 5):
        disks.restart(count)
        disks.wait_healthy(5)
        disks.verify()
        assert ("leave out" in disks.problems()) == (count == 4)


@costly
def test_one_drive_grows_to_four_and_then_five(disks):
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(1)
    assert "2 + 2" in disks.widen(disks.volumes(4), "--dry-run")
    disks.widen(disks.volumes(4))
    disks.admin.wait_for("retired", "active")
    disks.widen(disks.volumes(5))
    disks.wait_for_files(*["pool@2"] * 5)
    disks.restart(1)
    disks.wait_healthy(5)
    disks.verify()


def test_a_widened_pool_is_rebuilt_salvaged_and_wiped(disks):
    disks.mount(1, 2, 3, 4)
    disks.serve(4)
    assert "--force" in disks.admin.refusal("widen", 0, "--parity", 1, "--yes")
    disks.widen(0, "--parity", 1, "--force")
    disks.wait_for_files(*["pool@1"] * 4)
    assert [one["parity"] for one in disks.ask("set", "list")] == [1]
    disks.kill()
    disks.unmount(3)
    disks.restart(4)
    disks.until("the disk should be missed", lambda: "nothing is mounted" in str(disks.ask("drive", "list")))
    assert os.listdir(disks.path(3)) == []
    disks.mount(3)
    disks.wait_healthy(4)
    assert disks.ask("drive", "show", disks.path(3))["path"] == f"{disks.path(3)}/pool@1"
    cluster = disks.ask("cluster", "info")["cluster"]
    disks.daemons.pop(1).stop()
    # With parity 1, these three include the rebuilt drive's shards in every object.
    saved = disks.dir / "saved"
    run(BIN / "holdfastd", "salvage", "--to", saved, f"{disks.dir}/d{{2...4}}", env=ENV | SECRET)
    assert {it.name: {hashlib.sha256(it.read_bytes()).digest()} for it in (saved / "data").iterdir()} == disks.objects
    run(BIN / "adminctl", "cluster", "wipe", "--cluster", cluster, "--volumes", disks.volumes(4))
    assert [os.listdir(disks.path(disk)) for disk in disks.mounted] == [[]] * 4


def test_drives_that_are_restored_beside_a_newer_disk_are_not_deleted(disks):
    """INV-WIDEN-1: the added disk still says that the old pool is empty."""
    disks.mount(1, 2, 3, 4)
    disks.serve(1)
    disks.kill()
    run("cp", "-a", "--sparse=always", disks.path(1), disks.dir / "copy")
    disks.restart(1)
    disks.widen(disks.volumes(4))
    disks.wait_for_files(*["pool@1"] * 4)
    disks.kill()
    for disk in (1, 2, 3):
        shutil.rmtree(disks.path(disk) / "pool@1")
    run("cp", "-a", "--sparse=always", f"{disks.dir}/copy/.", disks.path(1))
    disks.start(disks.volumes(4))
    disks.until("the files should be kept", lambda: "are kept until" in disks.daemons[1].output())
    disks.restart(1)
    disks.verify()


@costly
def test_restored_drives_are_kept_after_the_loss_is_accepted(disks):
    """INV-WIDEN-1: the snapshots are from the middle of the move, and the added disk has none."""
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(4)
    disks.move_a_part(5)
    disks.kill()
    for disk in (1, 2, 3, 4):
        run("cp", "-a", "--sparse=always", disks.path(disk), disks.dir / f"copy{disk}")
    disks.restart(5)
    disks.wait_healthy(9)
    disks.admin("pool", "resume")
    disks.wait_for_files(*["pool@1"] * 5)
    disks.kill()
    for disk in (1, 2, 3, 4):
        shutil.rmtree(disks.path(disk) / "pool@1")
        run("cp", "-a", "--sparse=always", f"{disks.dir}/copy{disk}/.", disks.path(disk))
    disks.start(disks.volumes(5))
    accept = ("drive", "accept", "--restored", "--yes")
    disks.until("the drives should be accepted", lambda: disks.admin(*accept, check=False).returncode == 0)
    disks.until("the files should be kept", lambda: "are kept, because" in str(disks.ask("status", "problems")))
    assert all((disks.path(disk) / "volumes").exists() for disk in (1, 2, 3, 4))


@costly
def test_a_cancelled_widening_leaves_the_old_pool(disks):
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(4)
    disks.move_a_part(5)
    assert "widening" in disks.admin.refusal("decommission", 1, "--yes")
    with disks.load():
        disks.admin("pool", "cancel", "--yes")
        assert "already cancelled" in disks.admin("pool", "cancel", 0, "--yes").stdout
        disks.admin("pool", "resume")
        disks.admin.wait_for("active", "retired")
        disks.wait_for_files("", "", "", "", None)
    disks.unmount(5)
    disks.restart(4)
    disks.verify()


def test_one_of_two_pools_on_one_file_system_is_widened_after_a_cancel(disks):
    disks.mount(1, mib=1024)
    first, second, wider = (f"{disks.path(1)}/{name}" for name in ("a{1...2}", "b{1...2}", "a{1...3}"))
    disks.start(first, second)
    disks.wait_healthy(4)
    wait_ready(disks.daemons[1], disks.port)
    disks.fill()
    disks.admin("pool", "pause")
    disks.widen(wider)
    disks.admin("pool", "cancel", first, "--yes")
    assert disks.admin.states()[2] == "draining"
    disks.widen(wider)
    disks.admin("pool", "resume")
    disks.admin.wait_for("retired", "active", "active")
    disks.until("the old drive should be deleted", lambda: os.listdir(disks.path(1) / "a1") == ["pool@2"])
    assert (disks.path(1) / "b1/identity").exists()
    disks.verify()


@costly
def test_a_widening_that_cannot_work_changes_nothing(disks):
    disks.mount(1, 2, 3, 4)
    disks.serve(4, percent=40)

    def refusal(*volumes):
        return disks.admin.refusal("widen", *volumes, "--force", "--dry-run")

    old = [disks.path(disk) for disk in (1, 2, 3, 4)]
    assert "leave out" in refusal(disks.volumes(3))
    assert "pool add" in refusal(f"{disks.dir}/d{{5...8}}")
    disks.mount("4/more")
    assert "is inside" in refusal(*old, disks.path("4/more"))
    disks.unmount("4/more")
    disks.path(5).mkdir()
    assert "no disk is mounted" in refusal(disks.volumes(5))
    disks.mount(5, mib=36)
    (disks.path(5) / "notes").touch()
    assert "not empty" in refusal(disks.volumes(5))
    (disks.path(5) / "notes").unlink()
    assert "does not fit" in refusal(disks.volumes(5))
    assert "does not fit" in disks.admin.refusal("widen", disks.volumes(5), "--yes")
    assert disks.admin.states() == ["active"]
    assert not list(disks.dir.glob("d*/pool@*"))


def test_a_pool_in_subdirectories_of_mounted_disks_is_added(disks):
    disks.mount(1, 2, 3)
    first, second = (f"{disks.dir}/d{{{numbers}}}/minio" for numbers in ("1...2", "3...4"))
    for disk in (1, 2, 3, 4):
        (disks.path(disk) / "minio").mkdir(parents=True)
    disks.start(first)
    disks.wait_healthy(2)
    disks.kill()
    disks.start(first, second)
    disks.until("the disk should be missed", lambda: "d4/minio: no disk is mounted" in str(disks.ask("pool", "status")))
    disks.mount(4)
    disks.wait_healthy(4)


@costly
def test_four_nodes_grow_to_five(disks):
    disks.is_cluster = True
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(4)
    assert "unreachable" in disks.admin.refusal("widen", disks.volumes(5), "--dry-run")
    disks.start(disks.volumes(5), node=5)
    disks.until("the node should wait", lambda: disks.ask("pool", "widen", disks.volumes(5), "--dry-run"))
    with disks.load(nodes=(1, 2)):
        disks.widen(disks.volumes(5))
        disks.wait_for_files(*["pool@1"] * 5)
    disks.verify(node=5)


def stage(disks):
    """What the disks show of the widening's steps."""
    generations = [0]
    for path in [*disks.dir.glob("d[0-9]/layout"), *disks.dir.glob("d[0-9]/pool@1/layout")]:
        with suppress(OSError):
            generations.append(json.loads(path.read_text())["layout"]["generation"])
    files = ("pool@1/layout.proposed", "pool@1/identity", "volumes", "identity")
    return max(generations), *((disks.path(1) / name).exists() for name in files)


def widen_with_faults(disks):
    """Kills all nodes whenever a step shows on the disks. In the move, also kills single nodes and swaps a disk."""
    nodes, counts = list(disks.daemons), itertools.cycle([4, 5])

    def kill_and_start(*victims):
        for node in victims:
            disks.daemons[node].process.kill()
        disks.kill(*victims)
        count = next(counts)
        for node in victims:
            disks.start(disks.volumes(5 if node == 5 else count), node=node)

    def kill_at_each_step(until_stage):
        last, deadline = stage(disks), time.monotonic() + 4 * MOVE_TIMEOUT
        while not until_stage(last):
            assert time.monotonic() < deadline, (last, disks.ask("pool", "status"), disks.daemons[1].output()[-4000:])
            if (now := stage(disks)) != last:
                kill_and_start(*nodes)
                print("killed at", last := now)
            time.sleep(0.002)

    def moved():
        status = disks.ask("pool", "status")
        return status["progress"]["bytes_moved"] / max(status["planned_bytes"], 1) if status else 0

    disks.admin("pool", "rate", "10M")
    with ThreadPoolExecutor(1) as pool:
        command = ("pool", "widen", disks.volumes(5), "--yes")
        started = pool.submit(disks.until, "the command should succeed", lambda: disks.ask(*command))
        # Generation 4 has the map that starts the move.
        kill_at_each_step(lambda now: now[0] >= 4)
        started.result()
    disks.until("a fifth should move", lambda: moved() > 0.2)
    kill_and_start(nodes[-1])
    disks.until("two fifths should move", lambda: moved() > 0.4)
    victim = 2 if disks.is_cluster else 1
    disks.kill(victim)
    disks.unmount(2)
    disks.mount(2)
    disks.start(disks.volumes(4), node=victim)
    disks.until("the disk should get new drives", lambda: len(list(disks.path(2).glob("**/manifest"))) == 2)
    kill_at_each_step(lambda now: not now[-1])


@in_long_run
@needs_xfs
@pytest.mark.timeout(2400)
@pytest.mark.parametrize("is_cluster", [False, True], ids=["disks", "nodes"])
def test_a_full_pool_is_widened_under_load_and_faults(disks, is_cluster):
    disks.is_cluster, disks.xfs_mib, disks.env = is_cluster, 500, {}
    disks.mount(1, 2, 3, 4, 5)
    disks.serve(4, percent=75)
    if is_cluster:
        disks.start(disks.volumes(5), node=5)
    with disks.load(nodes=list(disks.daemons), may_fail=True):
        widen_with_faults(disks)
        disks.wait_for_files(*["pool@1"] * 5)
        disks.wait_healthy(5)
    disks.until("the node should be ready", lambda: is_ready(disks.port))
    disks.verify()
    # Every object must have all its shards, so that any two disks can be lost.
    disks.admin("heal", "start")
    disks.until("all shards should be healed", lambda: "lack" not in disks.problems())
    if is_cluster:
        disks.kill(3, 4)
    else:
        for disk in (3, 4):
            shutil.rmtree(disks.path(disk) / "pool@1/volumes")
        disks.restart(5)
    disks.verify()
