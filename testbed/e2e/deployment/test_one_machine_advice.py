"""One machine with one to three disks has bad days, and its owner does only what `adminctl status` prints."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from daemon_logs import SLED_IO_PANIC
from harness import Daemon, is_ready, run, until
from rotting import flip, places
from support.mounted_node import ENV, SCALED, needs_mounts, needs_xfs
from support.mounted_node import node as node

pytestmark = needs_mounts
OBJECT_BYTES = 1 << 20


class Owner:
    """Disks are file systems in memory, which keep their files while they are unplugged."""

    def __init__(self, node, sizes):
        self.node, self.objects, self.plugged, self.disks = node, {}, {}, 100
        self.volumes = [node.path(number + 1) for number in range(len(sizes))]
        for path, mib in zip(self.volumes, sizes, strict=True):
            self.plug(path, self.buy(mib))
        self.start()
        node.s3.create_bucket(Bucket="data")

    def buy(self, mib):
        self.disks += 1
        self.node.mount_memory(self.disks, mib)
        return self.node.path(self.disks)

    def size(self, path):
        space = os.statvfs(self.plugged[Path(path)])
        return space.f_blocks * space.f_frsize >> 20

    def plug(self, path, disk):
        self.unplug(path)
        self.node.mount(int(Path(path).name[1:]), "--bind", disk)
        self.plugged[Path(path)] = disk

    def unplug(self, path):
        if Path(path) in self.node.mounted:
            self.node.unmount(int(Path(path).name[1:]))

    def start(self):
        flags = ("--address", f"127.0.0.1:{self.node.port}")
        self.node.daemon = Daemon(self.node.dir, "server", *flags, *self.volumes, env=ENV | SCALED)
        self.node.until("the node should be ready", lambda: is_ready(self.node.port))

    def restart(self):
        self.node.daemon.stop()
        self.start()

    def add(self, mib):
        path = self.node.path(len(self.volumes) + 1)
        self.plug(path, self.buy(mib))
        self.volumes.append(path)
        self.restart()

    def store(self, key):
        body = os.urandom(OBJECT_BYTES)
        if is_stored := self.node.put(key, body):
            self.objects[key] = body
        return is_stored

    def status(self):
        return self.node.adminctl("status", check=False)

    def problems(self):
        """The lines of `status` that say something has failed, besides the requests that failed with it."""
        status = self.status()
        lines = re.findall(r"(?:critical|warning) \[.*", status) if status else ["no status"]
        return [line for line in lines if "[requests-failed]" not in line]

    def follow_status(self, *codes):
        """Waits for a problem with one of the codes, and follows the advice until all is well."""
        self.node.until(f"status should show {codes}", lambda: any(f"[{code}]" in self.status() for code in codes))
        done = []

        def is_well():
            problems = self.problems()
            if problems:
                self.act_on(problems[0], done)
            return not problems and self.store("probe")

        until("the advice should end the problems", is_well, 90, details=lambda: (self.status(), done))
        assert {key: self.node.get(key) for key in self.objects} == self.objects

    def act_on(self, problem, done):
        path = r"(?:http://[\d.:]+)?(/\S+/d\d)"
        for advice, action in {
            rf"disk at {path}.* copied its files to a new disk": lambda it: self.copy(it, self.size(it)),
            r"after a copy.* run `adminctl (cluster clear-faults [^`]+)`": self.run,
            rf"copy the files of {path} to a larger disk": lambda it: self.copy(it, 2 * self.size(it)),
            rf"disk at {path}.*: swap the disk": self.swap,
            rf"{path} back, or mount an empty disk there": self.swap,
            rf"{path}.* keep its disk": lambda it: self.plug(it, self.plugged[Path(it)]),
            rf"\[drive-down] drive {path}.* a new disk is mounted there": self.swap,
            rf"swap that disk for one of ([\d.]+) MiB or more: run `umount --lazy {path}`": self.swap_for,
            r"swap the disks at (.*) for larger, empty ones": self.swap_each,
            r"`adminctl (pool widen [^`]+)`": lambda it: self.run(f"{it} --yes"),
            r"`adminctl (quarantine list)` lists them; upload them again": self.upload_again,
        }.items():
            if (found := re.search(advice, problem)) and (advice, found.groups()) not in done:
                done.append((advice, found.groups()))
                action(*found.groups())
                return

    def run(self, command):
        self.node.adminctl(*shlex.split(command))

    def copy(self, path, mib):
        self.node.daemon.stop()
        disk = self.buy(mib)
        run("cp", "-a", f"{path}/.", disk)
        self.plug(path, disk)
        self.start()

    def swap(self, path):
        self.plug(path, self.buy(self.size(path)))

    def swap_for(self, mib, path):
        self.plug(path, self.buy(round(float(mib))))

    def swap_each(self, paths):
        for path in re.split(", | and ", paths):
            before = {row["drive"] for row in self.node.drives()}
            self.swap_for(2 * self.size(path), path)
            self.node.until(
                "the disk should be used", lambda old=before: {it["drive"] for it in self.node.drives()} - old
            )
            self.node.wait_healthy()

    def upload_again(self, command):
        listed = self.node.adminctl(*command.split())
        for key in [key for key in self.objects if key in listed]:
            assert self.node.put(key, self.objects[key])


def bad_sector(owner):
    assert owner.store("rotten")
    sample = owner.objects["rotten"][1000:3000]
    found = until("the object should be written", lambda: [at for it in owner.volumes for at in places(it, sample)])
    flip(*found[0])
    owner.node.adminctl("scrub", "start")
    if len(owner.volumes) == 1:
        owner.node.until("the object should be named", lambda: "[objects-unreadable]" in owner.status())
    owner.follow_status("disk-failing")


def missing_disk(owner):
    owner.unplug(owner.volumes[0])
    owner.node.until("status should miss the disk", lambda: "[drive-down]" in owner.status())
    assert "set recover" not in owner.status()
    owner.follow_status("drive-down")


def full_disk(owner):
    until("the disks should fill up", lambda: not all(owner.store(os.urandom(4).hex()) for _ in range(8)))
    owner.follow_status("space-full", "space-low")


def added_disk(owner):
    owner.add(max(map(owner.size, owner.volumes)))
    assert "--force" not in owner.status()
    owner.follow_status("volumes-differ")
    drives = len(owner.volumes)
    owner.node.until("all disks should be used", lambda: f"{drives} of {drives} drives" in owner.status())
    assert {key: owner.node.get(key) for key in owner.objects} == owner.objects and owner.store("last")


def test_a_mirror_is_added_without_force_and_a_blank_disk_replaces_its_missing_half(node):
    owner = Owner(node, [64])
    assert owner.store("first")
    added_disk(owner)
    missing_disk(owner)


@pytest.mark.long("CI adds a mirror to one disk, and replaces a missing disk of it")
@pytest.mark.parametrize("sizes", [[64], [64, 64], [64, 64, 64], [128, 64], [160, 128, 48]], ids=str)
def test_the_advice_of_status_keeps_every_object_and_restores_writes(node, sizes):
    owner = Owner(node, sizes)
    assert owner.store("first")
    if len(set(sizes)) > 1:
        named = f"{owner.volumes[-1]} has only {sizes[-1]}.0 MiB"
        assert named in owner.status()
        node.until("the log should name the small disk", lambda: named in node.daemon.output())
    for bad_day in (bad_sector, missing_disk, full_disk, added_disk):
        bad_day(owner)


@pytest.mark.long("CI adds a mirror to a disk that has room")
def test_status_makes_room_on_a_disk_that_is_too_full_to_begin_a_widening(node):
    owner = Owner(node, [64])
    until("the disk should fill up", lambda: not owner.store(os.urandom(4).hex()))
    owner.add(128)
    [advice] = [line for line in owner.problems() if "[volumes-differ]" in line]
    assert f"make room: http://127.0.0.1:{node.port}{owner.volumes[0]} has" in advice
    owner.act_on(advice, [])
    assert "make room" not in owner.status()
    owner.follow_status("volumes-differ")


@needs_xfs
@pytest.mark.provokes(SLED_IO_PANIC)
@pytest.mark.long("CI checks the advice for a drive whose device has failed")
def test_the_advice_after_xfs_has_shut_down_releases_the_disk(node):
    node.mount_xfs(1)
    node.mount_xfs(2)
    node.serve("1...2", env=SCALED)
    node.s3.create_bucket(Bucket="data")
    assert node.put("kept", b"kept")
    run("xfs_io", "-x", "-c", "shutdown", node.path(2))
    steps = r"`adminctl (drive offline \w+)`, run `(umount \S+)`, mount .* run `adminctl (drive online \w+)`"
    found = until(
        "status should name the steps", lambda: not node.put("new", b"") and re.search(steps, node.adminctl("status"))
    )
    node.adminctl(*found[1].split(), "--yes")
    node.until("the disk should be released", lambda: subprocess.run(found[2].split(), check=False).returncode == 0)
    run("mount", "-o", "loop", node.dir / "2.img", node.path(2))
    node.adminctl(*found[3].split())
    node.wait_healthy()
    node.until("writes should work", lambda: node.put("new", b""))
    assert node.get("kept") == b"kept"
