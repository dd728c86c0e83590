"""From bare disks to a cluster and back, with the commands of docs/deploy.md: on loop devices of files, which are taken
only when they are named."""

import json
import os
import random
import shutil
import signal
import socket
import string
import sys
from pathlib import Path

import pytest
from containers import own_mounts
from harness import BIN, client, free_port, run, wait_ready

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="file systems need root"),
    pytest.mark.skipif(not shutil.which("mkfs.xfs"), reason="needs xfsprogs"),
]
KEYS = ("someuser", "somepassword")
ENV = {"HOLDFAST_ROOT_USER": KEYS[0], "HOLDFAST_ROOT_PASSWORD": KEYS[1]}
OWNER = "nobody"
# The first sector of a disk with one partition of Linux, of 64 MiB from the first mebibyte on.
PARTITIONED = bytes(446) + bytes.fromhex("00 202100 83 000000 00080000 00000200") + bytes(48) + b"\x55\xaa"

# A view of the machine in which a loop device is its only disk, by the name of an NVMe drive, and `nvme` a program that
# notes what it is told and erases where signatures lie, unless the file `broken` is there.
AS_NVME = """
set -e
folder=$1 sys=/sys/block/${2#/dev/} number=$(cat "/sys/block/${2#/dev/}/dev") && shift 2
mkdir -p "$folder/bin" "$folder/block/nvme9n1"
for fact in size ro removable dev; do cat "$sys/$fact" > "$folder/block/nvme9n1/$fact"; done
for place in /sys/block /sys/class/block; do mount --bind "$folder/block" "$place"; done
mount -t tmpfs tmpfs /dev && mknod /dev/null c 1 3 && mknod /dev/nvme9n1 b "${number%:*}" "${number#*:}"
mknod /dev/zero c 1 5
cat > "$folder/bin/nvme" <<END
#!/bin/sh
[ ! -e "$folder/broken" ] || { echo "it does not answer" >&2; exit 1; }
echo "\\$@" > "$folder/told" && head -c 8M /dev/zero > "\\$2"
END
chmod +x "$folder/bin/nvme"
PATH=$folder/bin:$PATH exec "$@"
"""

# A view of the machine with a table of file systems of its own, in which a disk was mounted by hand. What preflight
# prints of it is typed as it stands; then the machine starts again.
AS_READER = """
import json, subprocess, sys
disk, fstab, point, adminctl = sys.argv[1:]

def typed(commands):
    subprocess.run(["bash", "-exc", commands], check=True)

def check():
    asked = subprocess.run([adminctl, "--json", "preflight", "--volumes", point], stdout=subprocess.PIPE)
    return next(check for check in json.loads(asked.stdout)["checks"] if check["name"] == "fstab")

typed(f"mount --bind {fstab} /etc/fstab; mount {disk} {point}")
assert check()["verdict"] == "fail", check()
typed(check()["cure"])
assert check()["verdict"] == "pass", check()
typed(f"umount {point}; mount --all; mountpoint {point}; umount {point}")
"""


@pytest.fixture
def disks(folder):
    """Two empty disks, mounted for this test alone."""
    made = []
    for name in ("one", "two"):
        image = folder / name
        image.touch()
        os.truncate(image, 512 << 20)
        made.append(run("losetup", "--find", "--show", image).stdout.strip())
    with own_mounts():
        yield made
    # Their last mounts went with the namespace.
    for disk in made:
        run("losetup", "--detach", disk, check=False)


class Machine:
    """`adminctl drive prepare` with a table of file systems and mount points of a test's own."""

    def __init__(self, folder):
        self.fstab, self.points = folder / "fstab", folder / "mnt" / "d"
        self.fstab.write_bytes(b"# \xc3\xa4\n/dev/none /none ext4 noauto 0 0")
        self.before = ()
        self.label = "".join(random.choices(string.ascii_uppercase, k=6)) + "-"

    def prepare(self, *args, check=True):
        names = ("--mount-prefix", self.points, "--label-prefix", self.label, "--owner", OWNER, "--fstab", self.fstab)
        return run(*self.before, BIN / "adminctl", "drive", "prepare", *names, *args, check=check)

    def refused(self, *args):
        done = self.prepare(*args, check=False)
        assert done.returncode == 1, (args, done)
        return done.stderr

    def point(self, number):
        return Path(f"{self.points}{number}")


def source(point):
    return run("findmnt", "--noheadings", "--output", "SOURCE,FSTYPE,OPTIONS", "--mountpoint", point).stdout.split()


def test_drives_are_prepared_once_and_lose_nothing(folder, disks):
    """Plan, refusals, two file systems, a repetition, a disk that holds data, a drive that is mounted again."""
    machine, before = Machine(folder), (folder / "one").read_bytes()[:4096]
    system = Path(run("findmnt", "--noheadings", "--output", "SOURCE", "/").stdout.strip())
    if system.is_block_device():
        for more in ((), ("--erase", system)):
            assert "skipped" not in machine.refused("--dry-run", system, *more)
    assert "mkfs.xfs" in machine.prepare("--dry-run", *disks).stdout
    assert "--yes" in machine.refused(*disks)
    assert (folder / "one").read_bytes()[:4096] == before and not machine.point(1).exists()

    table = machine.fstab.read_bytes()
    machine.prepare("--yes", *disks)
    assert machine.fstab.read_bytes().startswith(table)
    assert (folder / "fstab.before-holdfast-1").read_bytes() == table
    for number, disk in enumerate(disks, start=1):
        device, kind, options = source(machine.point(number))
        assert (device, kind) == (disk, "xfs") and "noatime" in options
        assert machine.point(number).owner() == OWNER
    table = machine.fstab.read_bytes()
    assert "already prepared" in machine.prepare("--yes", *disks).stdout
    assert machine.fstab.read_bytes() == table

    # In use, it is never erased; out of use, only on a double order. A drive of ours is mounted again as it is.
    (machine.point(1) / "kept").write_text("data")
    assert "mounted" in machine.refused("--yes", disks[0], "--erase", disks[0])
    run("umount", machine.point(1))
    machine.prepare("--yes", disks[0])
    assert (machine.point(1) / "kept").read_text() == "data"
    run("umount", machine.point(1))
    other = Machine(folder)
    other.points = folder / "other" / "d"
    assert "--erase" in other.refused("--yes", disks[0])
    other.prepare("--yes", disks[0], "--erase", disks[0])
    assert list(other.point(1).iterdir()) == []
    run("umount", other.point(1))
    run("wipefs", "--all", disks[0])
    with Path(disks[0]).open("r+b") as disk:
        disk.write(PARTITIONED)
    assert "partition table" in other.refused("--yes", disks[0])
    other.prepare("--yes", disks[0], "--erase", disks[0])
    assert source(other.point(1))[:2] == [disks[0], "xfs"]


@pytest.mark.parametrize("tag", ["LABEL", "UUID", "DEVNAME"])
def test_erasing_a_disk_removes_its_old_fstab_line(folder, disks, tag):
    """A line without `nofail` for a file system that no longer exists would stop the next boot."""
    machine = Machine(folder)
    run("mkfs.xfs", "-q", "-L", f"{machine.label}old", disks[0])
    facts = dict(line.split("=") for line in run("blkid", "--probe", "--output", "export", disks[0]).stdout.split())
    old = facts[tag] if tag == "DEVNAME" else f"{tag}={facts[tag]}"
    kept = f"LABEL=another {folder}/another xfs defaults 0 0\n"
    machine.fstab.write_text(f"{old} {folder}/old xfs defaults 0 0\n{kept}")
    assert f"remove line 1: {old}" in machine.prepare("--dry-run", disks[0], "--erase", disks[0]).stdout
    assert old in machine.fstab.read_text()
    machine.prepare("--yes", disks[0], "--erase", disks[0])
    new = f"LABEL={machine.label}1 {machine.point(1)} xfs defaults,noatime,nofail 0 0\n"
    assert machine.fstab.read_text() == kept + new


def test_a_replacement_gets_the_mount_point_of_the_dead_disk(folder, disks):
    machine = Machine(folder)
    machine.prepare("--yes", disks[0])
    assert "volumes" in machine.refused("--yes", "--volumes", machine.point(1), disks[1])
    run("xfs_io", "-x", "-c", "shutdown", machine.point(1))
    assert f"umount --lazy {machine.point(1)}" in machine.refused("--yes", disks[1])
    run("umount", "--lazy", machine.point(1))
    run("wipefs", "--all", "--force", disks[0])
    machine.prepare("--yes", disks[1])
    assert source(machine.point(1))[0] == disks[1]


def test_a_drive_without_a_label_is_back_after_a_restart(folder, disks):
    """The story: what preflight printed for one wrote a line that named nothing, and then it passed."""
    run("mkfs.xfs", "-q", disks[0])
    # No other drive of the machine may have its label. The last line of the table lacks its end.
    fstab, point = folder / "fstab", folder / f"data{random.randrange(100, 999)}"
    fstab.write_text("# /etc/fstab")
    point.mkdir()
    view = ("unshare", "--mount", "--propagation=private", sys.executable, "-c", AS_READER)
    run(*view, disks[0], fstab, point, BIN / "adminctl")
    assert fstab.read_text().startswith("# /etc/fstab\nLABEL=HOLDFAST"), fstab.read_text()


def test_a_drive_erases_itself_when_that_is_asked(folder, disks):
    """Refused for a disk that is no NVMe drive. One with data erases itself when it is named twice, and only then:
    nothing else removes the signature that `mkfs.xfs` would refuse."""
    machine, disk = Machine(folder), "/dev/nvme9n1"
    assert "not an NVMe drive" in machine.refused("--yes", "--secure-erase", disks[0])
    run("mkfs.ext4", "-q", "-L", "old", disks[0])
    machine.before = ("unshare", "--mount", "--propagation=private", "sh", "-c", AS_NVME, "sh", folder, disks[0])
    assert "it contains ext4" in machine.refused("--yes", "--secure-erase", disk)
    twice = ("--secure-erase", disk, "--erase", disk)
    plan = machine.prepare("--dry-run", *twice).stdout
    assert "cannot be undone" in plan and f"nvme format {disk} --ses=1" in plan
    (folder / "broken").touch()
    assert "it does not answer" in machine.refused("--yes", *twice)
    (folder / "broken").unlink()
    assert "ready: 1 drive" in machine.prepare("--yes", *twice).stdout
    assert (folder / "told").read_text().startswith(f"format {disk} --ses=1 ")


def test_a_cluster_is_wiped_and_nothing_else(folder, disks, start):
    """Refused while the daemon runs and for another cluster's id; then its files go, and a file of others stays. A
    repetition has nothing to do."""
    machine, port = Machine(folder), free_port()
    machine.prepare("--yes", *disks)
    volumes = f"http://127.0.0.1:{port}{machine.points}{{1...2}}"
    secret = {"HOLDFAST_CLUSTER_SECRET": "ab" * 32}
    daemon = start("server", "--address", f"127.0.0.1:{port}", volumes, env=ENV | secret)
    wait_ready(daemon, port)
    s3 = client(f"http://127.0.0.1:{port}", *KEYS)
    s3.create_bucket(Bucket="bucket")
    s3.put_object(Bucket="bucket", Key="key", Body=b"body" * 100_000)
    asked = ("--endpoint", f"http://127.0.0.1:{port}", "--user", KEYS[0], "--password", KEYS[1])
    cluster = json.loads(run(BIN / "adminctl", "--json", *asked, "cluster", "info").stdout)["cluster"]

    wiping = (BIN / "adminctl", "cluster", "wipe", "--volumes")

    def wipe(*args):
        return run(*wiping, volumes, *args, check=False)

    running = wipe("--cluster", cluster)
    assert running.returncode == 1 and "a daemon is using" in running.stderr
    daemon.stop(signal.SIGTERM)
    with socket.create_server(("127.0.0.2", port)):
        others = run(*wiping, volumes.replace("127.0.0.1", "127.0.0.{1...2}"), "--cluster", cluster, check=False)
    assert others.returncode == 1 and "127.0.0.2 is still listening" in others.stderr, "another node runs"
    (machine.point(1) / "volumes" / "notes.txt").write_text("mine")
    for wrong in ((), ("--cluster", "0" * 32), ("--cluster", cluster[:8])):
        refused = wipe(*wrong)
        assert refused.returncode == 1 and "nothing was removed" in refused.stderr, refused
    assert (machine.point(1) / "identity").exists()
    # A disk that is not mounted keeps its data, so the wipe is not complete.
    run("umount", machine.point(2))
    for _ in range(2):
        partial = wipe("--cluster", cluster)
        assert partial.returncode == 1 and f"no disk is mounted at {machine.point(2)}" in partial.stderr, partial
    run("mount", disks[1], machine.point(2))
    wiped = wipe("--cluster", cluster)
    assert wiped.returncode == 0, wiped
    left = [path for number in (1, 2) for path in machine.point(number).rglob("*") if path.is_file()]
    assert left == [machine.point(1) / "volumes" / "notes.txt"]
    again = wipe("--cluster", cluster)
    assert again.returncode == 0 and "nothing to wipe" in again.stdout, again
    volumes = f"{folder}/none{{1...2}}"
    assert wipe("--cluster", cluster).returncode == 1, "whoever mistypes the volumes has to know"
