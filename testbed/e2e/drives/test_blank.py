"""A blank disk, node or volume never stands in for the real one (INV-MEMBER-5, INV-FORM-KNOWN)."""

import json
import os
import re
import shlex
import shutil
import signal

import pytest
from containers import Container
from harness import BIN, client, costly, free_port, is_ready, run, until, wait_ready
from rotting import flip, places
from support.mounted_node import ENV, KEYS, needs_mounts, needs_xfs
from support.mounted_node import node as node
from support.pools import Site, fill, stored

REFUSAL = "cannot create a new store: this node belongs to cluster"


def problem(node, code):
    def find():
        found = json.loads(node.adminctl("--json", "status", "problems", check=False) or "[]")
        return next((it for it in found if it["code"] == code), None)

    return until(f"status should show {code}", find, details=node.drives)


def refusal(daemon, port):
    """The output of a node that must exit instead of serving."""
    until("the node should decide", lambda: daemon.process.poll() is not None or is_ready(port))
    assert daemon.process.poll(), "it must not serve"
    return daemon.output()


def start_over(output):
    """Runs the command that the last refusal names."""
    run(*shlex.split(re.findall("`(rm [^`]+)`", output)[-1]))


def test_a_failing_only_disk_is_copied_and_a_blank_one_needs_a_confirmed_command(node):
    node.serve("1...1")
    node.s3.create_bucket(Bucket="data")
    body, drive, old = os.urandom(500_000), node.path(1), node.dir / "old"
    assert node.put("bad", body) and node.put("good", b"intact")
    flip(*until("the object should be written", lambda: next(places(drive, body[1000:3000]), None)))
    node.adminctl("scrub", "start")
    advice = problem(node, "disk-failing")["cure"]
    assert "copied its files" in advice and "swap" not in advice, advice

    def swap():
        drive.rename(old)
        drive.mkdir()
        node.wait_detail([1], "no other drive has its objects")
        assert not node.put("new", b"") and not (drive / "identity").exists()

    swap()
    drive.rmdir()
    old.rename(drive)
    node.wait_healthy()
    node.daemon.stop()
    drive.rename(node.dir / "failing")
    run("cp", "-a", node.dir / "failing", drive)
    node.serve("1...1")
    assert node.get("good") == b"intact"

    swap()
    remedy = problem(node, "no-quorum")["remedy"]
    assert remedy["loses_data"] and remedy["command"][1:3] == ["drive", "replace"], remedy
    with pytest.raises(AssertionError, match="not confirmed"):
        node.adminctl(*remedy["command"][1:])
    node.adminctl(*remedy["command"][1:], "--yes")
    node.wait_healthy()
    node.until("the store should be empty", lambda: is_ready(node.port) and not node.s3.list_buckets()["Buckets"])


def test_a_pool_of_one_drive_admits_no_blank_disk_at_a_start(start, folder):
    site = Site(start, folder, [2, 1]).form()
    objects = fill(site.s3(), 20)
    site.kill(1)
    (folder / "n1").rename(folder / "old")
    (folder / "n1/d1").mkdir(parents=True)
    site.serve(1)

    def drives():
        return site.admin()("drive", "list").stdout

    until("the drive should be missed", lambda: "no other drive has its objects" in drives(), details=drives)
    site.kill(1)
    shutil.rmtree(folder / "n1")
    (folder / "old").rename(folder / "n1")
    site.serve(1)
    site.wait_ready(0, 1)
    assert stored(site.s3()) == objects


@needs_mounts
@needs_xfs
def test_a_disk_that_is_swapped_between_two_starts_gets_no_new_store(node):
    node.mount_xfs(1)
    node.serve("1...1")
    node.daemon.stop()
    node.unmount(1)
    (node.dir / "1.img").rename(node.dir / "old.img")
    node.mount_xfs(1)
    node.start("1...1")
    output = refusal(node.daemon, node.port)
    assert REFUSAL in output and not os.listdir(node.path(1))
    start_over(output)
    node.serve("1...1")


def test_a_service_creates_no_store_in_a_mistyped_path_until_its_cluster_is_wiped(node):
    env = {"STATE_DIRECTORY": str(node.dir / "state")}
    node.serve("1...2", env=env)
    cluster = json.loads(node.adminctl("--json", "cluster", "info"))["cluster"]
    node.daemon.stop()
    node.start("11...12", env=env)
    assert f"{REFUSAL} {cluster}" in refusal(node.daemon, node.port)
    wipe = ("cluster", "wipe", "--cluster", cluster, "--volumes", f"{node.dir}/d{{1...2}}")
    run(BIN / "adminctl", *wipe, env=os.environ | env)
    node.serve("11...12", env=env)


@costly
@pytest.mark.parametrize("listed", [1, 2])
def test_blank_nodes_with_old_volumes_create_no_store_before_their_peers_start(start, folder, listed):
    """Only the last of the listed nodes has kept its system disk."""
    site = Site(start, folder, [1] * 5)
    hosts = [f"{url}{folder}/n{n}" for n, url in enumerate(site.urls)]

    def serve(members, volumes):
        for member in members:
            site.serve(member, volumes, env={"STATE_DIRECTORY": str(folder / f"state{member}")})

    serve(range(5), hosts)
    site.wait_ready(*range(5))
    objects = fill(site.s3(), 3)
    for member in range(5):
        site.daemons[member].stop()
    for member in range(listed):
        shutil.rmtree(folder / f"n{member}")
    if listed > 1:
        shutil.rmtree(folder / "state0", ignore_errors=True)
    serve(range(listed), hosts[:listed])
    until("the node should decide", lambda: REFUSAL in site.daemons[0].output() or is_ready(site.ports[0]))
    assert not list(folder.glob("n0/identity"))
    site.kill(*range(listed))
    serve(range(5), hosts)
    site.wait_ready(*range(5))
    assert stored(site.s3()) == objects
    until("the blank drives should be rebuilt", lambda: site.admin()("drive", "list").stdout.count("healthy") == 5)


@pytest.fixture
def container(folder):
    made = Container(folder)
    yield made
    made.remove(signal.SIGKILL)


def launch(container, port, **env):
    return container.launch("server", "/data", "--address", f"127.0.0.1:{port}", env=ENV | env)


@needs_mounts
def test_a_container_whose_volume_was_emptied_must_be_recreated(container):
    port = free_port()
    container.make({"/data": "store"})
    wait_ready(launch(container, port), port)
    container.daemon.stop()
    run("find", container.volumes / "store/_data", "-mindepth", 1, "-delete")
    output = refusal(launch(container, port), port)
    assert REFUSAL in output and "recreate the container" in output
    container.remove()
    container.make({"/data": "store"})
    wait_ready(launch(container, port), port)


@needs_mounts
def test_no_store_is_created_in_an_anonymous_volume_beside_bitnamis(container):
    port, anonymous = free_port(), "0a" * 32
    bitnami = {"/bitnami/minio/data": "minio"}

    def recreate(mounts):
        container.remove()
        container.make(mounts)
        return launch(container, port)

    unused = "the volume at /bitnami/minio/data is not used"
    assert unused in refusal(recreate(bitnami | {"/data": anonymous}), port)
    wait_ready(recreate(bitnami | {"/data": "named"}), port)
    wait_ready(recreate({"/data": anonymous}), port)
    s3 = client(f"http://127.0.0.1:{port}", *KEYS)
    s3.create_bucket(Bucket="kept")
    wait_ready(recreate(bitnami | {"/data": anonymous}), port)
    assert [it["Name"] for it in s3.list_buckets()["Buckets"]] == ["kept"]
    until("the log should have a warning", lambda: unused in container.daemon.output())


@pytest.mark.parametrize(("name", "value"), [("MINIO_SCHEME", "https"), ("MINIO_DISTRIBUTED_MODE_ENABLED", "yes")])
def test_bitnamis_variables_for_tls_and_clusters_are_not_ignored(node, name, value):
    node.start("1...1", env={name: value})
    assert f"invalid settings: {name}" in refusal(node.daemon, node.port)
