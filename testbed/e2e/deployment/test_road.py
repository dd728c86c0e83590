"""The whole road of docs/deploy.md, from eight bare machines to a cluster and back: every block of commands is typed as
it stands there, except those that test_warp.py types. A block that this test does not know fails it."""

import json
import shutil
import time

import daemon_logs
import pytest
from harness import run, until
from rack import TOOLS, Rack, disks, rack
from support.packages import build_two, need
from support.recipes import Page

PAGE = Page("deploy.md")
NODES = range(1, 9)
DISK_BYTES = 1_000_000_000
# A disk with somebody's data, which the page takes by name.
USED = 3

# What readers fill in for themselves: what the page has, and what they have.
VALUES = {
    "15.36TB": "1GB",
    "/mnt/holdfast{1...8}": "/mnt/holdfast{1...2}",
    "client in storage-node{1..8}": "client in storage-node{1..2}",
    "--cluster ID": "--cluster $CLUSTER",
}
# Drives answer whoever may open them, which a node may not.
NVME = """#!/bin/sh
[ "$1" = smart-log ] && : < "$2" && echo '{"critical_warning":0,"percent_used":3,"media_errors":0}'
"""
# What they change in the plan of a benchmark, so that it takes seconds: `sed`'s commands.
PLAN = r"""
/^"(8|64)MiB"/d; s/100_000/50/; s/^operations .*/operations = ["GET"]/; s/^(seconds|warm_up) .*/\1 = 1/
s/storage-node\{1\.\.\.8}/storage-node{1...2}/
"""


class Road:
    """The operator, and what is seen on the way."""

    def __init__(self, machines: Rack):
        self.machines, self.began = machines, time.monotonic()

    def type(self, block):
        code, said = self.machines.typed(block)
        print(f"{time.monotonic() - self.began:.0f} s: {block}\n{said}")
        assert code == 0, f"exit code {code}\n{self.machines.typed('all journalctl -u holdfast -n 20 -o cat')[1]}"
        return said

    def info(self):
        return json.loads(self.type("adminctl --json cluster info"))

    # What the page says of each of its blocks, in order.

    def names(self, said):
        pass

    def install(self, said):
        assert said.count("Setting up holdfast") == len(NODES) + 1

    def plan_drives(self, said):
        assert said.count("mkfs.xfs -L HOLDFAST1 /dev/nvme2n1") == len(NODES)
        assert "/dev/nvme3n1  skipped: it contains ext4 with the label old; to erase it, pass " in said

    def prepare_drives(self, said):
        assert (said.count("ready: 2 drives"), said.count("ready: 1 drive\n")) == (len(NODES) - 1, 1)

    def erase(self, said):
        assert "ERASES ext4 with the label old" in said
        again = self.type(f"all adminctl drive prepare --size {VALUES['15.36TB']} --yes")
        assert again.count("already prepared, no changes") == 2 * len(NODES)

    def preflight(self, said):
        assert "FAIL" not in said

    def keys(self, said):
        pass

    def copy_keys(self, said):
        assert self.type("all stat -c %a /etc/default/holdfast").count("600\n") == len(NODES)

    def start(self, said):
        pass

    def ask(self, said):
        assert "16 of 16 drives serving" in said and "warning" not in said
        written = "all test -s /run/holdfast/hardware.json"
        until("root should read drives and cards", lambda: self.machines.typed(written)[0] == 0)

    def compare(self, said):
        assert "FAIL" not in said and "WARN  same" not in said
        for found in (
            "8 responding",
            "56 links between nodes",
            "8 host names resolved identically",
            "a daemon listens on 7",
        ):
            assert found in said, found
        # What a node cannot ask by itself.
        for found in ("2 drives, at most 3 % worn", "packets of 9000 bytes reach 7 other nodes"):
            assert found in said, found

    def first_object(self, said):
        hosts = (self.machines.desk / "root/hosts").read_text()
        assert said == hosts
        self.lose_a_node()

    def lose_a_node(self):
        """It comes back by itself, with its drives. Meanwhile the others serve."""
        wait = "timeout 60 sh -c 'until adminctl status stop storage-node5; do sleep 1; done'"
        assert "may stop now" in self.type(wait)
        self.machines.kill(5)
        self.type("head -c 3000000 /dev/urandom > body && s3 --upload-file body https://storage-node6:9000/first/body")
        self.machines.boot(5)
        self.type("ssh root@storage-node5 systemctl start holdfast")
        until("all drives should serve", lambda: "16 of 16 drives serving" in self.type("adminctl cluster info"))
        self.type("s3 https://storage-node5:9000/first/body | cmp body")
        files = self.type("adminctl support bundle --out bundle.tar.gz && tar -tzf bundle.tar.gz")
        assert files.count("/log.txt") == len(NODES) and "errors.txt" not in files
        self.type("cp next.deb holdfast_*.deb")

    def define_without_tls(self, said):
        assert said == ""

    def plan_runs(self, said):
        assert "STAT 64 MiB, TLS" in said
        self.type(f"sed -Ei '{PLAN}' cluster.toml")

    def measure(self, said):
        assert "GET 10 KiB, cold, TLS" in said and "2 runs, 0 of them with faults" in said
        assert "2/2 GET 10 KiB, cold  " in said and "4 runs, 0 of them with faults" in said
        self.type("grep 'All 2 runs succeeded' tls.html && grep 'All 4 runs succeeded' both.html")
        assert "16 of 16 drives serving" in self.type("adminctl cluster info")

    def upgrade(self, said):
        assert said.count("Setting up holdfast (1:") == said.count("\nactive\n") == len(NODES)
        self.type("s3 https://storage-node5:9000/first/body | cmp body")
        self.type(f"export CLUSTER={self.info()['cluster']}")

    def wipe(self, said):
        assert said.count("was removed from 2 directories on this machine") == len(NODES)


KNOWN = {
    "1. Name the nodes": [Road.names],
    "2. Install": [Road.install],
    "3. Prepare the drives": [Road.plan_drives, Road.prepare_drives, Road.erase],
    "4. Check the machines": [Road.preflight],
    "5. Create credentials and certificates": [Road.keys, Road.copy_keys],
    "6. Start": [Road.start, Road.ask, Road.compare, Road.first_object],
    "7. Measure": [Road.define_without_tls, Road.plan_runs, Road.measure],
    "8. Compare with AIStor": [None, None],
    "Upgrade": [Road.upgrade],
    "Start over": [Road.wipe],
}


def test_every_block_is_known():
    found = PAGE.count_blocks()
    assert found == {heading: len(checks) for heading, checks in KNOWN.items()}, "tell KNOWN what changed on the page"
    assert [value for value in VALUES if value not in PAGE.text] == [], "the page has other values to fill in"


@pytest.fixture
def road(folder):
    """Eight bare machines, and a folder of the operator's with the packages."""
    need(*TOOLS)
    first, second = build_two(folder)
    # Settings that both sides changed: dpkg asks which to keep, and nobody is there to answer.
    with (folder / "tree/etc/default/holdfast").open("a") as settings:
        settings.write("# A newer package says more.\n")
    run("dpkg-deb", "-Znone", "--build", folder / "tree", second)
    with rack() as machines, disks(machines, 2 * len(NODES), DISK_BYTES) as devices:
        run("mkfs.ext4", "-q", "-L", "old", devices[2 * USED - 1])
        machines.install(as_if=("chrony", "smartmontools", "iputils-ping"))
        machines.add_program("nvme", NVME)
        for number in NODES:
            machines.add_node(number, {"nvme2n1": devices[2 * number - 2], "nvme3n1": devices[2 * number - 1]})
        machines.boot(*NODES)
        for package in (first, second, *folder.glob("holdfast-testbed_*.deb")):
            shutil.copy(package, machines.desk / "root")
        yield Road(machines)
        daemon_logs.add("journals", machines.typed("all journalctl -u holdfast -o cat")[1])


@pytest.mark.long("CI installs the packages on one machine, and runs clusters without them")
@pytest.mark.timeout(1800)
def test_the_page_leads_to_a_cluster_and_back(road):
    checks = {heading: iter(known) for heading, known in KNOWN.items()}
    for heading, block in PAGE.all_blocks():
        for theirs, ours in VALUES.items():
            block = block.replace(theirs, ours)
        if check := next(checks[heading]):
            check(road, road.type(block))
