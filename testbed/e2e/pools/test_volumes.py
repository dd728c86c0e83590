"""Volumes that list more drives than the cluster has, or fewer."""

import json
import re
import shlex
import shutil

import pytest
from harness import BIN, costly, is_ready, run, until
from support.mounted_node import ENV, SCALED, needs_mounts
from support.mounted_node import node as node
from support.pools import Operator, Site, fill, stored
from support.releases import old as old

# Directories on one file system add no space, and such a widening must be forced.
SHARED_DISK = "--force"


def problems(admin):
    done = admin("--json", "status", "problems", check=False)
    return " ".join(f"{it['what']} {it['cure']}" for it in json.loads(done.stdout or "[]"))


def run_advised(admin, command, *options):
    """Runs the command as `adminctl status` prints it."""
    pattern = re.compile(f"`adminctl ({command}[^`]*)`")
    found = until(
        f"status should name {command}", lambda: pattern.search(problems(admin)), details=lambda: problems(admin)
    )
    words = (*shlex.split(found[1]), "--yes", *options)
    until(
        "the command should succeed", lambda: admin(*words, check=False).returncode == 0, details=lambda: admin(*words)
    )


def restart(site, volumes, **options):
    site.daemons[0].stop()
    site.serve(0, volumes, **options)
    site.wait_ready(0)


def wait_for_idle_worker(admin):
    """Waits until the worker that adds appended pools has had a round."""

    def has_run():
        nodes = json.loads(admin("--json", "status", "workers").stdout)
        return any(
            it["name"] == "appended-pools" and it["last_success_micros"] for report in nodes for it in report["workers"]
        )

    until("the worker should run", has_run)


def assert_survives_loss(site, volumes, objects):
    site.daemons[0].stop()
    shutil.rmtree(volumes[0])
    site.serve(0, volumes)
    site.wait_ready(0)
    assert stored(site.s3()) == objects


def test_listed_disks_wait_and_then_protect_the_first(start, folder):
    """Regression: the new disks became a second pool, and the first disk stayed without parity."""
    site, disks = Site(start, folder, [1]), [folder / f"d{n}" for n in range(4)]
    site.serve(0, disks[:1])
    site.wait_ready(0)
    objects, admin = fill(site.s3(), 10), site.admin()
    restart(site, disks)
    wait_for_idle_worker(admin)
    assert admin.states() == ["active"]
    assert "it is blank" not in site.daemons[0].output()
    run_advised(admin, "pool widen", SHARED_DISK)
    admin.wait_for("retired", "active")
    assert "volumes" not in problems(admin)
    assert_survives_loss(site, disks, objects)


@costly
def test_listed_hosts_wait_and_a_blank_node_with_the_old_volumes_creates_no_store(start, folder):
    """Regression: the first node formed a cluster of its own after it had lost its disk."""
    site = Site(start, folder, [1] * 4)
    hosts = [f"{url}{folder}/n{n}" for n, url in enumerate(site.urls)]
    site.serve(0, hosts[:1])
    site.wait_ready(0)
    objects, admin = fill(site.s3(), 10), site.admin()
    for added in (1, 2, 3):
        site.serve(added, hosts)
    restart(site, hosts)
    wait_for_idle_worker(admin)
    assert admin.states() == ["active"]
    run_advised(admin, "pool widen", SHARED_DISK)
    admin.wait_for("retired", "active")
    site.wait_ready(1, 2, 3)

    site.kill(0)
    shutil.rmtree(folder / "n0")
    site.serve(0, hosts[:1])
    blank = site.daemons[0]
    until("the node should decide", lambda: blank.process.poll() is not None or is_ready(site.ports[0]))
    assert blank.process.poll(), "it must not serve"
    assert "cannot create a new store: this node belongs to cluster" in blank.output()
    assert not list((folder / "n0").iterdir())
    site.serve(0, hosts)
    site.wait_ready(0)
    assert stored(site.s3()) == objects


def test_a_blank_node_that_starts_first_stops_when_its_cluster_calls(start, folder):
    """Regression: it kept serving an empty store."""
    site = Site(start, folder, [1] * 3)
    hosts = [f"{url}{folder}/n{n}" for n, url in enumerate(site.urls)]
    for member in (0, 1, 2):
        site.serve(member, hosts)
    site.wait_ready(0, 1, 2)
    objects = fill(site.s3(), 3)
    for member in (0, 1, 2):
        site.kill(member)
    shutil.rmtree(folder / "n0")
    site.serve(0, hosts[:1])
    site.wait_ready(0)
    for member in (1, 2):
        site.serve(member, hosts)

    def assert_stops():
        until("the node should stop", lambda: site.daemons[0].process.poll())
        assert "cannot serve this store: this node belongs to cluster" in site.daemons[0].output()

    assert_stops()
    for volumes in (hosts[:1], hosts):
        site.serve(0, volumes)
        assert_stops()
    (folder / "n0").rename(folder / "aside")
    site.serve(0, hosts)
    site.wait_ready(0)
    assert stored(site.s3()) == objects


def test_a_new_node_with_a_list_and_a_range_waits_for_the_old_node(start, folder):
    """Regression: it exited, because such volumes cannot form a new cluster."""
    site = Site(start, folder, [1, 1])
    volumes = [f"{site.urls[0]}{folder}/old", f"{site.urls[1]}{folder}/new{{1...2}}"]
    site.serve(1, volumes)
    new = site.daemons[1]
    until("the node should decide", lambda: "has a range" in new.output())
    assert "to join an existing cluster, this node needs" in new.output()
    assert new.process.poll() is None


@needs_mounts
@pytest.mark.parametrize("subdirectory", ["", "holdfast"])
def test_a_node_that_lost_the_only_disk_in_its_volumes_finds_the_added_ones(node, subdirectory):
    """Regression: it created an empty store on the replacement disk."""
    for disk in (1, 2, 3, 4):
        node.mount_memory(disk, 128)
    node.serve("1...1", env=SCALED)
    objects, admin = fill(node.s3, 10), Operator(f"http://127.0.0.1:{node.port}", ENV)
    added = [node.dir / f"d{disk}" / subdirectory for disk in (2, 3, 4)]
    for disk in (2, 3, 4):
        (node.path(disk) / subdirectory).mkdir(exist_ok=True)
    admin("pool", "widen", node.dir / "d1", *added, "--yes")
    admin.wait_for("retired", "active")
    node.daemon.stop()
    node.unmount(1)
    node.mount_memory(1, 128)
    node.serve("1...1", env=SCALED)
    assert stored(node.s3) == objects
    assert "leave out drives" in problems(admin)
    until("the disk should get a drive", (node.path(1) / "pool@1/identity").exists)


@pytest.mark.long("test_pools.py runs a list of two pools with this release")
def test_the_two_pools_that_the_previous_release_made_of_a_list_work_and_can_be_merged(start, folder, old):
    site, disks = Site(start, folder, [1]), [folder / f"d{n}" for n in range(4)]
    site.serve(0, disks[:1], binary=old)
    site.wait_ready(0)
    objects, admin = fill(site.s3(), 10), site.admin()
    restart(site, disks, binary=old)
    admin("pool", "add", *disks[1:], "--yes", SHARED_DISK)
    admin.wait_for("active", "active")
    restart(site, disks)
    assert stored(site.s3()) == objects
    assert "volumes" not in problems(admin)

    run_advised(admin, "pool decommission 0")
    admin.wait_for("retired", "active")
    cluster = json.loads(admin("--json", "cluster", "info").stdout)["cluster"]
    site.daemons[0].stop()
    run(BIN / "adminctl", "cluster", "wipe", "--cluster", cluster, "--volumes", disks[0])
    restart(site, disks)
    admin("pool", "widen", *disks, "--yes", SHARED_DISK)
    admin.wait_for("retired", "retired", "active")
    assert "parity" not in problems(admin)
    assert_survives_loss(site, disks, objects)
