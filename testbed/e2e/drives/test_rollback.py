"""Drives that are put back to a snapshot of their running node (INV-MEMBER-3, INV-MEMBER-6, INV-MEMBER-10)."""

import json
import os
import shutil
import signal
from contextlib import contextmanager

import pytest
from harness import BIN, Daemon, client, costly, free_port, is_ready, run, until, wait_ready
from objects import listed
from support.mounted_node import needs_mounts
from support.units import MIB

KEYS = ("someuser", "somepassword")
ENV = {
    "HOLDFAST_ROOT_USER": KEYS[0],
    "HOLDFAST_ROOT_PASSWORD": KEYS[1],
    "HOLDFAST_CLUSTER_SECRET": "a-secret-for-the-tests-of-rollbacks",
    "HOLDFAST_CONSOLE_ADDRESS": "off",
    "HOLDFAST_READ_CACHE": "off",
    "HOLDFAST_SCALE": "1024",
}
STALE = "older than the other drives expect"


class Store:
    """Nodes that can be started without becoming ready. Nodes and drives count from 0."""

    def __init__(self, folder, nodes, drives):
        self.ports = [free_port() for _ in range(nodes)]
        self.homes = [folder / f"n{node}" for node in range(nodes)]
        self.paths = [home / f"d{drive}" for home in self.homes for drive in range(drives)]
        hosts = [f"http://127.0.0.1:{port}" * (nodes > 1) for port in self.ports]
        self.volumes = [f"{hosts[at // drives]}{path}" for at, path in enumerate(self.paths)]
        self.daemons = {}
        self.bodies = {}

    def start(self, *nodes):
        for node in nodes:
            self.homes[node].mkdir(exist_ok=True)
            flags = ("--address", f"127.0.0.1:{self.ports[node]}", "--allow-root-disk")
            self.daemons[node] = Daemon(self.homes[node], "server", *flags, *self.volumes, env=ENV)

    def kill(self, *nodes):
        for node in nodes:
            self.daemons.pop(node).stop(signal.SIGKILL)

    def s3(self, node=0):
        return client(f"http://127.0.0.1:{self.ports[node]}", *KEYS)

    def adminctl(self, *args, node=0):
        endpoint = ("--endpoint", f"http://127.0.0.1:{self.ports[node]}")
        return run(BIN / "adminctl", *endpoint, *args, env=os.environ | ENV, check=False, input="")

    def column(self, name, node=0):
        rows = json.loads(self.adminctl("--json", "drive", "list", node=node).stdout or "{}")
        by_path = {row["path"]: row[name] for row in rows} if isinstance(rows, list) else {}
        return [by_path.get(str(path), "") for path in self.paths]

    def until(self, what, is_so):
        until(what, is_so, details=lambda: self.column("detail"))

    def wait_healthy(self):
        for node, daemon in self.daemons.items():
            wait_ready(daemon, self.ports[node])
            self.until("all should be healthy", lambda n=node: set(self.column("state", n)) == {"healthy"})

    def wait_rebuilt(self, *drives):
        self.until("the stale drives should be set aside", lambda: self.set_aside() == list(drives))
        self.wait_healthy()
        assert self.set_aside() == list(drives)

    def set_aside(self):
        return [at for at, path in enumerate(self.paths) if (path / "aside").exists()]

    def put(self, prefix):
        s3 = self.s3()
        for key in (f"{prefix}{number}" for number in range(6)):
            self.bodies[key] = os.urandom(200_000)
            s3.put_object(Bucket="data", Key=key, Body=self.bodies[key])

    def assert_intact(self, node):
        s3 = self.s3(node)
        assert listed(s3, "data") == sorted(self.bodies)
        for key, body in self.bodies.items():
            assert s3.get_object(Bucket="data", Key=key)["Body"].read() == body, key

    @contextmanager
    def paused(self, node):
        process = self.daemons[node].process
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        yield
        process.send_signal(signal.SIGCONT)

    def snapshot(self, node, *drives):
        with self.paused(node):
            for drive in drives:
                run("cp", "-a", self.paths[drive], self.paths[drive].with_suffix(".old"))

    def restore(self, *drives):
        for drive in drives:
            shutil.rmtree(self.paths[drive])
            self.paths[drive].with_suffix(".old").rename(self.paths[drive])

    def write_past_snapshots(self, *drives, witness=0):
        """Writes until drive `witness` has stored, for each of `drives`, a batch that its snapshot lacks."""
        self.put("new")
        self.s3().delete_object(Bucket="data", Key="old0")
        del self.bodies["old0"]
        for drive in drives:
            last = last_batch(self.paths[drive].with_suffix(".old"))
            identity = self.column("drive")[drive]
            self.until("a mark should be stored", lambda i=identity, b=last: marked_batch(self.paths[witness], i) > b)


def last_batch(drive):
    logs = [segment.read_bytes() for segment in drive.glob("log/*.seg")]
    headers = [log[at : at + 40] for log in logs for at in range(0, len(log), 4096)]
    return max(int.from_bytes(header[32:], "big") for header in headers if header.startswith(b"HFBATCH"))


def marked_batch(witness, identity):
    lines = [line.split() for line in (witness / "manifest/progress").read_text().splitlines()]
    return max((int(words[3]) for words in lines if words[:2] == ["mark", identity] and words[5:]), default=0)


@pytest.fixture
def store(folder, request):
    made = Store(folder, *request.param)
    try:
        made.start(*range(len(made.ports)))
        made.wait_healthy()
        made.s3().create_bucket(Bucket="data")
        made.put("old")
        yield made
    finally:
        made.kill(*made.daemons)


def shape(nodes, drives):
    return pytest.mark.parametrize("store", [(nodes, drives)], indirect=True, ids=[f"{nodes}x{drives}"])


@shape(3, 2)
def test_a_node_that_was_rolled_back_is_rebuilt(store):
    store.snapshot(2, 4, 5)
    store.write_past_snapshots(4, 5)
    store.kill(2)
    store.restore(4, 5)
    store.start(2)
    store.wait_rebuilt(4, 5)
    store.kill(0)
    store.assert_intact(2)


@pytest.fixture
def crowded_store(folder):
    """Three nodes with a small disk each, which has no space for a second copy of its data."""
    made = Store(folder, 3, 1)
    try:
        for path in made.paths:
            path.mkdir(parents=True)
            run("mount", "-t", "tmpfs", "-o", "size=64m", "disk", path)
        made.start(0, 1, 2)
        made.wait_healthy()
        s3 = made.s3()
        s3.create_bucket(Bucket="data")
        made.put("old")

        def put_with_full_width(key):
            # A write that leaves out a slow node stores whole copies, so one corrupt shard would not matter.
            made.bodies[key] = os.urandom(2 * MIB)
            s3.put_object(Bucket="data", Key=key, Body=made.bodies[key])
            return json.loads(made.adminctl("--json", "object", "locate", "data", key).stdout)["data_shards"] == 2

        for number in range(30):
            made.until("a write should reach all drives", lambda n=number: put_with_full_width(f"large{n}"))
        yield made
    finally:
        made.kill(*made.daemons)
        for path in made.paths:
            run("umount", "-l", path, check=False)


def corrupt_shard(drives, body):
    """Changes some bytes of a data shard of `body` on one of `drives`."""
    for volume in (volume for drive in drives for volume in drive.glob("volumes/*.vol")):
        stored = volume.read_bytes()
        for offset in range(1000, len(body), 128 << 10):
            if (at := stored.find(body[offset : offset + 32])) >= 0:
                with volume.open("r+b") as file:
                    file.seek(at)
                    file.write(bytes(32))
                return
    pytest.fail("no data shard was found")


@costly
@needs_mounts
def test_old_files_make_space_for_the_rebuild_unless_an_object_needs_them(crowded_store):
    store = crowded_store
    stale = store.paths[2]
    store.snapshot(2, 2)
    store.write_past_snapshots(2)
    store.kill(2)
    run("find", stale, "-mindepth", "1", "-delete")
    run("cp", "-a", f"{stale}.old/.", stale)
    corrupt_shard(store.paths[:2], store.bodies.pop("large7"))
    store.start(2)
    # That is the reserve and less than one volume. A drive with a few free blocks may not report that it is full.
    store.until("the new drive should fill up", lambda: shutil.disk_usage(stale).free < 8 * MIB)

    def is_named():
        return "cannot read large7" in store.adminctl("--json", "status", "workers").stdout

    store.until("the object should be named", is_named)
    assert list(stale.glob("aside/1/volumes/*.vol"))
    store.s3().delete_object(Bucket="data", Key="large7")
    store.until("the old files should be deleted", lambda: not (stale / "aside/1").exists())
    store.wait_healthy()
    store.kill(0)
    store.assert_intact(2)


@costly
@shape(3, 1)
def test_a_node_that_restarted_alone_closes_its_drive_when_a_peer_connects(store):
    store.snapshot(2, 2)
    store.write_past_snapshots(2)
    store.kill(0, 1, 2)
    store.restore(2)
    store.start(2)
    store.until("nothing should keep it from opening", lambda: store.column("state", 2)[2] == "healthy")
    store.start(0)

    def is_refused():
        assert not is_ready(store.ports[0]), "the stale drive completed a quorum"
        return "adminctl drive accept" in store.column("detail")[2]

    store.until("the drive should be refused", is_refused)
    assert store.set_aside() == []
    store.start(1)
    store.wait_rebuilt(2)
    store.assert_intact(2)


@shape(1, 4)
def test_a_drive_that_is_replaced_by_its_snapshot_under_a_single_node_is_rebuilt(store):
    store.snapshot(0, 3)
    store.write_past_snapshots(3, witness=3)
    with store.paused(0):
        store.restore(3)
    store.wait_rebuilt(3)
    store.assert_intact(0)


@shape(1, 4)
def test_drives_that_the_set_cannot_spare_stay_closed_and_unchanged(store):
    store.snapshot(0, 1, 2)
    store.write_past_snapshots(1, 2)
    store.kill(0)
    store.restore(1, 2)
    before = [last_batch(path) for path in store.paths[1:3]]
    store.start(0)
    words = (STALE, "cannot be rebuilt yet", "adminctl drive accept")
    store.until("both should be refused", lambda: all(w in it for it in store.column("detail")[1:3] for w in words))
    assert store.column("state")[1:3] == ["faulty"] * 2
    assert store.set_aside() == []
    assert [last_batch(path) for path in store.paths[1:3]] == before


@costly
@shape(3, 1)
def test_a_stale_drive_is_kept_while_an_object_needs_its_shard(store):
    """Drive 1 misses some objects, and drive 0 loses its shards of them. Only the stale drive has any."""
    store.kill(1)
    store.put("rare")
    store.snapshot(2, 2)
    store.write_past_snapshots(2)
    store.kill(0, 2)
    store.restore(2)
    for volume in store.paths[0].glob("volumes/*.vol"):
        volume.unlink()
    store.start(0, 1)
    wait_ready(store.daemons[0], store.ports[0])
    store.start(2)
    store.until("the drive should be kept", lambda: "may need its shards" in store.column("detail")[2])
    assert store.set_aside() == []
    assert store.adminctl("status", "stop").returncode == 1
    assert store.adminctl("drive", "replace", "--yes", store.column("drive")[2]).returncode == 0
    store.until("an operator should be able to give it up", lambda: store.set_aside() == [2])


@costly
@shape(3, 1)
def test_a_stale_drive_is_rebuilt_once_the_others_are_healed(store):
    store.kill(1)
    store.snapshot(2, 2)
    store.write_past_snapshots(2)
    store.kill(2)
    store.restore(2)
    store.start(2, 1)
    store.wait_rebuilt(2)
    store.kill(0)
    store.assert_intact(1)


@pytest.mark.long("it rebuilds a drive twice")
@shape(3, 1)
def test_a_snapshot_from_before_a_rebuild_is_rebuilt_too(store):
    store.snapshot(2, 2)
    store.write_past_snapshots(2)
    replaced = [store.column("drive")[2]]
    store.adminctl("drive", "replace", "--yes", replaced[0])
    store.wait_rebuilt(2)
    replaced.append(store.column("drive")[2])
    store.kill(2)
    store.restore(2)
    store.start(2)
    store.wait_rebuilt(2)
    assert store.column("drive")[2] not in replaced
    store.kill(0)
    store.assert_intact(2)


@pytest.mark.long("it restarts the nodes three times")
@shape(3, 1)
def test_a_majority_that_was_rolled_back_is_noticed_after_it_wrote_and_restarted(store):
    store.kill(0, 1, 2)
    for path in store.paths[1:]:
        run("cp", "-a", path, path.with_suffix(".old"))
    store.start(0, 1, 2)
    store.wait_healthy()
    store.write_past_snapshots(1, 2)
    identities = store.column("drive")
    store.kill(0, 1, 2)
    store.restore(1, 2)
    store.start(1, 2)
    wait_ready(store.daemons[1], store.ports[1])
    s3 = store.s3(1)

    def has_overtaken():
        s3.put_object(Bucket="data", Key="other", Body=b"")
        marks = [[marked_batch(store.paths[at], identities[drive]) for at in (0, drive)] for drive in (1, 2)]
        return all(theirs < own for theirs, own in marks)

    store.until("the batch numbers should pass those of the lost writes", has_overtaken)
    store.kill(1, 2)
    store.start(1, 2)
    wait_ready(store.daemons[1], store.ports[1])
    store.start(0)
    store.until("both should be refused", lambda: all(STALE in it for it in store.column("detail")[1:]))
