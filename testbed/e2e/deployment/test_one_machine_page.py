"""The table and the commands of docs/one-machine.md. `test_podman.py` runs its service container."""

import os
import re
import shlex
import shutil
from collections.abc import Iterator

import pytest
from containers import own_network
from harness import ROOT, Daemon, client, run, until, wait_ready
from support.mounted_node import Node, needs_mounts, needs_xfs
from support.mounted_node import node as node
from support.pools import fill, stored
from support.recipes import Page, Terminal

PAGE = Page("one-machine.md")
BLOCKS = {"Start the node": 1, "Back up with restic": 2, "A service container for CI": 1}
RESTIC = ROOT / "target/ci-restic/bin"
ROWS = re.findall(r"^\| (\d) \| .+ \| (\d) disks? \| (.+) \|$", PAGE.text, re.MULTILINE)


class Machine:
    """Runs the page's commands on real mounts. It takes the place of systemd, and root that of the service's user."""

    def __init__(self, node: Node) -> None:
        self.node, self.settings = node, node.dir / "settings"
        self.values = {
            "/mnt/holdfast": f"{node.dir}/d",
            "/etc/default/holdfast": str(self.settings),
            "holdfast: ": "root ",
        }
        self.terminal = Terminal(node.dir / "home", self.values)
        self.terminal.env["PATH"] = f"{RESTIC}:{self.terminal.env['PATH']}"

    def mount_disks(self, count: int, kind: str) -> None:
        for drive in range(1, count + 1):
            image = self.node.dir / f"{drive}.img"
            image.unlink(missing_ok=True)
            run("truncate", "-s", "1G", image)
            run(f"mkfs.{kind}", "-q", image)
            self.node.mount(drive, "-o", "loop", image)
        self.values["d{1...3}"] = "d1" if count == 1 else f"d{{1...{count}}}"

    def run(self, block: str) -> None:
        for part in re.split(r"^(systemctl .*)\n", block, flags=re.MULTILINE):
            if part.startswith("systemctl stop"):
                assert self.node.daemon
                self.node.daemon.stop()
            elif part.startswith("systemctl"):
                self.start()
            elif part:
                self.terminal.run(part)

    def start(self) -> None:
        env = dict(line.split("=", 1) for line in shlex.split(self.settings.read_text()))
        self.node.daemon = Daemon(self.node.dir, "server", env=env | {"STATE_DIRECTORY": str(self.node.dir / "state")})
        wait_ready(self.node.daemon, 9000)
        self.terminal.env |= env
        self.s3 = self.node.s3 = client("http://127.0.0.1:9000", "admin", env["HOLDFAST_ROOT_PASSWORD"])


@pytest.fixture
def machine(node: Node) -> Iterator[Machine]:
    (node.dir / "state").mkdir()
    with own_network():
        yield Machine(node)


def test_every_block_is_run() -> None:
    assert PAGE.count_blocks() == BLOCKS
    assert [disks for disks, _, _ in ROWS] == ["1", "2", "3"]


@pytest.mark.long("CI takes nodes with few disks through their faults")
@needs_mounts
@needs_xfs
@pytest.mark.parametrize(("disks", "usable", "outcome"), ROWS[1:], ids=["two", "three"])
def test_the_table_says_what_a_failed_disk_does(machine: Machine, disks: str, usable: str, outcome: str) -> None:
    machine.mount_disks(int(disks), "xfs")
    machine.run(*PAGE.blocks("Start the node"))
    objects = fill(machine.s3, 10)
    assert f"({usable} + 1)" in machine.terminal.run(f"adminctl pool plan --nodes 1 --drives {disks}")
    machine.terminal.run("adminctl drive offline /mnt/holdfast2 --yes")
    assert stored(machine.s3) == objects
    assert machine.node.put("later", b"new") == ("writes continue" in outcome)


@pytest.mark.long("CI restores copies of the drives")
@needs_mounts
@needs_xfs
@pytest.mark.parametrize(("disks", "kind"), [(1, "ext4"), (3, "xfs")])
@pytest.mark.parametrize("is_new_machine", [False, True], ids=["same-machine", "new-machine"])
def test_a_backup_with_restic_is_restored(machine: Machine, disks: int, kind: str, is_new_machine: bool) -> None:
    if not RESTIC.exists():
        pytest.skip("restic is not installed; run .ci/install-tools --long")
    machine.mount_disks(disks, kind)
    machine.run(*PAGE.blocks("Start the node"))
    objects = fill(machine.s3, 10) | {"encrypted": os.urandom(3 << 20)}
    machine.s3.put_object(Bucket="data", Key="encrypted", Body=objects["encrypted"], ServerSideEncryption="AES256")
    machine.terminal.run("adminctl app add reader --bucket data --read-only > app.env")
    machine.terminal.env |= {"RESTIC_REPOSITORY": str(machine.node.dir / "backups"), "RESTIC_PASSWORD": "secret"}
    machine.terminal.run(*PAGE.inline("Back up with restic", "restic "))
    back_up, restore = PAGE.blocks("Back up with restic")
    machine.run(back_up)
    machine.s3.delete_object(Bucket="data", Key="encrypted")

    assert machine.node.daemon
    machine.node.daemon.stop()
    for drive in range(1, disks + 1):
        machine.node.unmount(drive)
    machine.mount_disks(disks, kind)
    if is_new_machine:
        machine.settings.write_text("")
        shutil.rmtree(machine.node.dir / "state")
        (machine.node.dir / "state").mkdir()
    machine.run(restore)
    keys = dict(line.split("=", 1) for line in (machine.terminal.home / "app.env").read_text().splitlines())
    assert stored(client(keys["AWS_ENDPOINT_URL"], keys["AWS_ACCESS_KEY_ID"], keys["AWS_SECRET_ACCESS_KEY"])) == objects
    until("writes should work", lambda: machine.node.put("later", b"new"))
