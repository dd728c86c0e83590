"""Pools are added, rebalanced and retired while the cluster serves, and nodes change their addresses."""

import json
import os
import random
import shutil
import signal
import threading
from contextlib import contextmanager

import pytest
from harness import Cluster, client, costly, free_port, is_ready, retry_on, run, until, wait_ready
from support.mc import find_mc
from support.pools import (
    MOVE_TIMEOUT,
    ROOT,
    SECRET,
    Operator,
    Site,
    add_user,
    fill,
    history,
    is_formatted,
    operator,
    stored,
    write_history,
)
from support.sse import SETTINGS


@pytest.fixture
def make(folder):
    made = []

    def make_cluster(nodes, drives, **options):
        made.append(Cluster(folder / "cluster", nodes, drives, **options))
        return made[-1]

    yield make_cluster
    for cluster in made:
        cluster.down()


@contextmanager
def load(s3):
    """Overwrites keys and reads each back, and yields what the bucket `load` must contain."""
    s3.create_bucket(Bucket="load")
    latest, failures, stop = {}, [], threading.Event()

    def work():
        try:
            while not stop.wait(0.05):
                key, body = str(random.randrange(20)), os.urandom(1000)
                # The key may change its set after some drives have accepted the write
                # (docs/internals/protocol/moves.md).
                retry_on("outcome unknown", s3.put_object, Bucket="load", Key=key, Body=body)
                latest[key] = body
                assert s3.get_object(Bucket="load", Key=key)["Body"].read() == body
        except Exception as error:
            failures.append(error)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield latest
    finally:
        stop.set()
        thread.join()
    assert failures == []


def kill_and_start(cluster, nodes):
    for node in nodes:
        cluster.fault("kill-node", node)
    cluster.start(*nodes)


@pytest.mark.parametrize(
    ("nodes", "drives", "new_drives"),
    [(2, 2, 3), pytest.param(4, 4, 4, marks=pytest.mark.long("CI runs it with pools of two nodes"))],
)
def test_a_cluster_gets_a_second_pool_and_retires_its_first(make, folder, start, nodes, drives, new_drives):
    cluster = make(nodes, drives)
    new = nodes + 1
    s3, admin = cluster.s3(1), operator(cluster)
    objects = fill(s3)
    write_history(s3)
    before = history(s3)
    add_user(admin, folder)
    upload = {"Bucket": "data", "Key": "upload"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"part" * 50_000)["ETag"]
    port = free_port()
    options = ("--address", f"127.0.0.1:{port}", "--nodes", cluster.endpoints[0])
    wait_ready(start("gateway", *options, env=cluster.facts["env"]), port)
    pids = [node["pid"] for node in cluster.facts["nodes"]]

    volumes = cluster.start_pool(nodes, new_drives)
    with load(s3) as latest:
        assert "will move to it" in admin("pool", "add", *volumes, "--yes").stderr
        status = admin.wait_for("active", "active")
        assert all(pool["share_now"] > 0.1 for pool in status["pools"]), status
        assert stored(cluster.s3(new)) == objects
        assert len(cluster.ask("cluster", "info")["nodes"]) == 2 * nodes
        admin("pool", "decommission", 0, "--yes")
        admin.wait_for("retired", "active")
    assert [node["pid"] for node in cluster.read_facts()["nodes"][:nodes]] == pids
    admin = operator(cluster, new)
    admin.wait_for("retired", "active")
    assert "pool 0 is retired" in admin("pool", "status").stdout

    for node in range(1, new + 1):
        cluster.fault("kill-node", node)
    for node in range(1, new):
        shutil.rmtree(cluster.drive(node, 1).parent)
    cluster.fault("start-node", new)
    cluster.wait_healthy()
    s3 = cluster.s3(new)
    assert (stored(s3), stored(s3, "load"), history(s3)) == (objects, latest, before)
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    alice = client(cluster.endpoints[-1], "alice", "alice-password")
    assert alice.get_object(Bucket="data", Key="upload")["Body"].read() == b"part" * 50_000
    cluster.s3(new + 1).create_bucket(Bucket="later")
    cluster.s3(new + 1).put_object(Bucket="later", Key="k", Body=b"v")
    # This gateway was told only of a node that is gone now.
    until("the gateway should reach the new pool", lambda: is_ready(port, "/minio/health/cluster"))
    assert stored(client(f"http://127.0.0.1:{port}", *cluster.login.values()), "later") == {"k": b"v"}
    assert {drive["state"] for drive in cluster.ask("cluster", "info", node=new)["drives"]} == {"healthy"}


@costly
def test_a_decommission_survives_crashes_of_all_nodes_and_a_dead_drive_in_each_set(make, folder):
    cluster = make(2, 3)
    s3, admin = cluster.s3(1), operator(cluster)
    objects = fill(s3)
    write_history(s3)
    before = history(s3)
    add_user(admin, folder)
    everyone = [1, 2, 3, 4]
    admin("pool", "rate", "100KiB")
    admin("pool", "add", *cluster.start_pool(2, 3), "--yes")
    admin("pool", "decommission", 0, "--yes")
    until("objects should be copied", lambda: admin.status()["progress"]["bytes_moved"], details=admin.status)
    kill_and_start(cluster, everyone)
    cluster.wait_healthy()
    for node in (2, 4):
        cluster.adminctl("drive", "offline", "--yes", cluster.drive(node, 1), node=node)
    admin("pool", "rate", 0)

    def buckets_have_moved():
        return admin.status()["progress"]["buckets_left"] == 0

    # The registry moves next, and then the pool is scanned.
    until("the buckets should move", buckets_have_moved, MOVE_TIMEOUT, details=admin.status)
    kill_and_start(cluster, everyone)
    operator(cluster, 3).wait_for("retired", "active")
    for node in (1, 2):
        cluster.fault("kill-node", node)
    assert (stored(cluster.s3(3)), history(cluster.s3(4))) == (objects, before)
    alice = client(cluster.endpoints[2], "alice", "alice-password")
    assert alice.get_object(Bucket="data", Key="key/1")["Body"].read() == objects["key/1"]


def test_status_names_the_drives_that_block_a_move(make):
    cluster = make(1, 4)
    fill(cluster.s3(1), 5)
    admin = operator(cluster)
    admin("pool", "pause")
    admin("pool", "add", *cluster.start_pool(1, 4), "--yes")
    admin.wait_for("active", "filling")
    cluster.fault("kill-node", 2)
    expected = f"set 1 of pool 1 has no write quorum; bring back its drives {cluster.endpoints[1]}{cluster.drive(2, 1)}"
    until("the drives should be named", lambda: expected in admin("pool", "status").stdout, details=admin.status)


def test_bad_commands_are_refused_and_format_nothing(make):
    cluster = make(2, 2)
    admin = operator(cluster)
    volumes = cluster.start_pool(1, 2)
    old = f"{cluster.endpoints[0]}{cluster.drive(1, 1)}"
    for args, cause in [
        (["add", *volumes, "--yes"], "fewer drives may fail in the new pool than in the cluster now (1 instead of 2)"),
        (["add", *volumes, "--force"], "not confirmed"),
        (["add", f"{volumes[0]}x", f"{volumes[1]}x", "--yes"], "not in that node's volumes"),
        (["add", f"http://127.0.0.1:{free_port()}/d{{1...4}}", "--yes"], "is unreachable"),
        (["add", f"{cluster.endpoints[2]}/d{{1..4}}", "--yes"], "three dots"),
        (["add", "/mnt/d{1...4}", "--yes"], "http://HOST:PORT/PATH"),
        (["add", old, "--yes"], "already a drive of pool 0"),
        (["decommission", "0", "--yes"], "no pool would be left"),
        (["decommission", "7", "--yes"], "no active pool 7"),
        (["rebalance", "--weight", "0=heavy", "--yes"], "POOL=WEIGHT"),
        (["rebalance", "--weight", "1=3", "--yes"], "add --weight 0=WEIGHT"),
        (["cancel", "--yes"], "nothing to cancel"),
        (["discard", "0", "--yes"], "not being decommissioned"),
    ]:
        refusal = admin.refusal(*args)
        assert cause in refusal and "journalctl" not in refusal, args
    assert "1 set of 1 + 1 drives" in admin("pool", "add", *volumes, "--force", "--dry-run").stdout
    (cluster.drive(3, 2) / "photo.jpg").write_text("precious")
    assert "photo.jpg" in admin.refusal("add", *volumes, "--force", "--yes")
    assert [os.listdir(cluster.drive(3, drive)) for drive in (1, 2)] == [[], ["photo.jpg"]]
    assert admin.states() == ["active"]


def form_two_of_three_pools(start, folder):
    site = Site(start, folder, [2, 2, 2])
    for node in (0, 1):
        site.serve(node, site.pools[:2])
    site.wait_ready(0, 1)
    return site, fill(site.s3(), 20), site.admin()


@costly
def test_appending_the_argument_adds_the_pool_once_most_nodes_list_it(start, folder):
    site, objects, admin = form_two_of_three_pools(start, folder)
    site.serve(2)
    site.daemons[0].stop()
    site.serve(0)
    site.wait_ready(0)
    until("node 0 should wait for the majority", lambda: "1 of 2 nodes" in admin("pool", "status").stdout)
    assert not (folder / "n2/d1/identity").exists()
    site.daemons[1].stop()
    site.serve(1)
    admin.wait_for("active", "active", "active")
    site.wait_ready(2)
    assert stored(site.s3(2)) == objects


def test_appending_the_argument_works_when_the_old_nodes_restart_first(start, folder):
    site, objects, admin = form_two_of_three_pools(start, folder)
    site.kill(0, 1)
    for node in (0, 1):
        site.serve(node)
    site.wait_ready(0, 1)
    until("the old nodes should wait for the new one", lambda: "is unreachable" in admin("pool", "status").stdout)
    assert stored(site.s3(1)) == objects
    site.serve(2)
    admin.wait_for("active", "active", "active")
    site.wait_ready(2)
    assert stored(site.s3(2)) == objects


@costly
def test_a_longer_list_becomes_a_separate_pool_on_command(make):
    cluster = make(2, 2)
    objects = fill(cluster.s3(1), 20)
    volumes = cluster.start_pool(2, 2, "--append")
    kill_and_start(cluster, [1, 2])
    admin = operator(cluster)
    advice = "`adminctl pool add " + " ".join(f"'{it}'" for it in volumes)
    until("status should name the command", lambda: advice in admin("status", "problems", check=False).stdout)
    assert not is_formatted(cluster, 3)
    admin("pool", "add", *volumes, "--yes")
    admin.wait_for("active", "active")
    assert "pool add" not in admin("status", "problems", check=False).stdout
    assert stored(cluster.s3(4)) == objects


@costly
def test_a_paused_move_outlasts_a_restart_and_mc_controls_moves(make, folder):
    cluster = make(1, 4)
    objects = fill(cluster.s3(1), 20)
    admin = operator(cluster)
    program = [find_mc(), "--config-dir", folder / "mc", "--no-color"]
    run(*program, "alias", "set", "store", cluster.endpoints[0], *cluster.login.values())

    def mc(*args):
        return run(*program, "admin", *args).stdout

    admin("pool", "pause")
    admin("pool", "rate", "1GiB")
    admin("pool", "add", *cluster.start_pool(1, 4), "--yes")
    admin.wait_for("active", "filling")
    cluster.fault("kill-node", 1)
    cluster.fault("start-node", 1)
    progress = admin.status()["progress"]
    assert (progress["paused"], progress["rate_limit"], progress["bytes_moved"]) == (True, 1 << 30, 0)
    assert json.loads(mc("rebalance", "status", "store", "--json"))["pools"][0]["status"] == "Stopped"
    mc("rebalance", "start", "store")
    admin.wait_for("active", "active")

    admin("pool", "pause")
    admin("pool", "decommission", 1, "--yes")
    name = json.loads(mc("decommission", "status", "store", "--json"))[1]["cmdline"]
    assert "Draining" in mc("decommission", "status", "store")
    mc("decommission", "cancel", "store", name)
    admin.wait_for("active", "active")
    mc("decommission", "start", "store", name)
    admin.wait_for("active", "retired")
    assert "complete" in mc("decommission", "status", "store", name)
    assert stored(cluster.s3(1)) == objects


@pytest.mark.long("the tests of placement check the share that a new pool gets")
def test_only_the_new_pools_share_moves_and_at_the_given_rate(make):
    cluster = make(1, 4)
    count, size, rate = 8000, 10 << 10, 1 << 20
    cluster.bench("put", "--size", size, "--objects", count)
    admin = operator(cluster)
    admin("pool", "rate", rate)
    admin("pool", "add", *cluster.start_pool(1, 4), "--yes")
    until("the move should finish", lambda: admin.status()["progress"]["finished_micros"], MOVE_TIMEOUT)
    status = admin.status()
    progress = status["progress"]
    assert progress["bytes_moved"] == pytest.approx(status["pools"][1]["share_goal"] * count * size, rel=0.05)
    assert progress["bytes_moved"] / (progress["finished_micros"] - progress["started_micros"]) * 1e6 < 1.1 * rate


@costly
def test_a_single_drive_grows_into_a_cluster(start, folder):
    ports = [free_port() for _ in range(3)]
    urls = [f"http://127.0.0.1:{port}" for port in ports]

    def serve(node, *volumes, env):
        return start("--address", f"127.0.0.1:{ports[node]}", "--allow-root-disk", *volumes, env=env | SETTINGS)

    first = serve(0, folder / "only", env=ROOT)
    wait_ready(first, ports[0])
    s3, admin = client(urls[0], *ROOT.values()), Operator(urls[0], ROOT)
    objects = fill(s3, 20)
    s3.put_object(Bucket="data", Key="sealed", Body=b"text", ServerSideEncryption="AES256")
    add_user(admin, folder)
    pool = [f"{urls[node]}{folder}/n{node}d{drive}" for node in (1, 2) for drive in (1, 2)]
    assert "restart it with a cluster secret" in admin.refusal("add", *pool, "--yes")
    first.stop()

    own = f"http://localhost:{ports[0]}{folder}/only"
    first = serve(0, own, env=ROOT | SECRET)
    wait_ready(first, ports[0])
    new = [serve(node, own, *pool, env=ROOT | SECRET) for node in (1, 2)]
    until("the new nodes should wait", lambda: admin("pool", "add", *pool, "--dry-run", check=False).returncode == 0)
    admin("pool", "add", *pool, "--yes")
    admin("pool", "decommission", 0, "--yes")
    Operator(urls[1], ROOT).wait_for("retired", "active")
    for daemon in (first, *new):
        daemon.stop(signal.SIGKILL)
    shutil.rmtree(folder / "only")
    for node, daemon in [(node, serve(node, *pool, env=ROOT | SECRET)) for node in (1, 2)]:
        wait_ready(daemon, ports[node])
    assert stored(client(urls[2], *ROOT.values())) == objects | {"sealed": b"text"}
    alice = client(urls[1], "alice", "alice-password")
    assert alice.get_object(Bucket="data", Key="key/1")["Body"].read() == objects["key/1"]


def test_new_drives_in_a_node_replace_its_old_ones(start, folder):
    port = free_port()
    url, old, new = f"http://127.0.0.1:{port}", f"{folder}/old{{1...4}}", f"{folder}/new{{1...6}}"

    def serve(*volumes):
        daemon = start("--address", f"127.0.0.1:{port}", "--allow-root-disk", *volumes, env=ROOT)
        wait_ready(daemon, port)
        return daemon

    daemon = serve(old)
    objects = fill(client(url, *ROOT.values()), 20)
    daemon.stop()
    daemon = serve(old, new)
    admin = Operator(url, ROOT)
    admin.wait_for("active", "active")
    admin("pool", "decommission", old, "--yes")
    admin.wait_for("retired", "active")
    daemon.stop()
    serve(new)
    assert stored(client(url, *ROOT.values())) == objects


@costly
def test_nodes_follow_new_addresses(start, folder):
    def serve(node, ports):
        volumes = [f"http://127.0.0.1:{port}{folder}/n{n}d{drive}" for n, port in enumerate(ports) for drive in (1, 2)]
        return start("--address", f"127.0.0.1:{ports[node]}", "--allow-root-disk", *volumes, env=ROOT | SECRET)

    def online(port):
        info = Operator(f"http://127.0.0.1:{port}", ROOT)("--json", "cluster", "info").stdout
        drives = json.loads(info)["drives"]
        return sorted({int(drive["node"].rpartition(":")[2]) for drive in drives if drive["state"] == "healthy"})

    def wait_for(ports):
        def see_each_other():
            return all(is_ready(port) and online(port) == sorted(ports) for port in ports)

        until("the nodes should see each other", see_each_other, details=lambda: daemons[0].output()[-4000:])

    ports = [free_port() for _ in range(3)]
    daemons = [serve(node, ports) for node in range(3)]
    wait_for(ports)
    objects = fill(client(f"http://127.0.0.1:{ports[0]}", *ROOT.values()), 10)
    for daemon in daemons:
        daemon.stop()
    ports = [free_port() for _ in range(3)]
    daemons = [serve(node, ports) for node in range(3)]
    wait_for(ports)
    # One node moves while the others keep running with its old address in their volumes.
    daemons[2].stop()
    ports[2] = free_port()
    serve(2, ports)
    wait_for(ports)
    assert stored(client(f"http://127.0.0.1:{ports[2]}", *ROOT.values())) == objects
