"""A pool's parity is chosen when the pool is created, and the pool then survives what it promises."""

import json
import os
import shutil
import signal
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from harness import BIN, Cluster, Daemon, client, costly, free_port, run, until, wait_ready
from support.salvaging import KEYS, LOGIN, SECRET, Salvage, Store

MINIO = "MINIO_STORAGE_CLASS_STANDARD"
# Tiny, stored in the log, and stored in a volume.
BODIES = {f"size-{size}": os.urandom(size) for size in (100, 60_000, 1_500_000)}


class Node:
    """A single node that can be started with different settings."""

    def __init__(self, folder, start):
        self.folder = folder
        self.launch = start
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.s3 = client(self.url, *KEYS)

    def spawn(self, env, *volumes, **options):
        address = ["--address", f"127.0.0.1:{self.port}", "--allow-root-disk"]
        paths = [self.folder / volume for volume in volumes]
        self.daemon = self.launch(*address, *paths, env=LOGIN | SECRET | {"HOLDFAST_SCALE": "8"} | env, **options)
        return self.daemon

    def start(self, env, *volumes):
        wait_ready(self.spawn(env, *volumes), self.port)
        until("all drives should be healthy", lambda: {it["state"] for it in self.drives()} == {"healthy"})

    def adminctl(self, *args):
        return run(BIN / "adminctl", "--endpoint", self.url, *args, env=LOGIN).stdout

    def ask(self, *args):
        return json.loads(self.adminctl("--json", *args))

    def drives(self):
        return self.ask("cluster", "info")["drives"]

    def parities(self):
        return [pool["tolerance"]["parity"] for pool in self.ask("cluster", "info")["pools"]]


@pytest.fixture
def node(folder, start):
    return Node(folder, start)


def put_all(s3, prefix):
    for key, body in BODIES.items():
        s3.put_object(Bucket="data", Key=prefix + key, Body=body)


def check_all(s3, prefix):
    for key, body in BODIES.items():
        assert s3.get_object(Bucket="data", Key=prefix + key)["Body"].read() == body


def wait_full_width(ask, prefix, parity):
    """On a busy machine, a write may leave out a slow drive. The object is then healed or re-encoded."""

    def is_done():
        located = [ask("object", "locate", "data", prefix + key) for key in BODIES]
        is_complete = all(shard["state"] == "present" for it in located for shard in it["shards"])
        return is_complete and located[-1]["parity_shards"] == parity

    until("the objects should have all their shards", is_done)


@pytest.mark.parametrize(
    ("drives", "env", "parity", "offline"),
    [(8, {MINIO: "EC:2"}, 2, 2), (10, {"HOLDFAST_PARITY": "5"}, 5, 4), (16, {"HOLDFAST_PARITY": "1"}, 1, 1)],
    ids=["low", "half", "one"],
)
def test_a_pool_survives_exactly_the_promised_drives(node, drives, env, parity, offline):
    node.start(env, f"d{{1...{drives}}}")
    promise = f"survives the loss of {parity} drive"
    assert f"{drives - parity} + {parity} drives, and {promise}" in node.daemon.output()
    assert promise in node.adminctl("status")
    node.s3.create_bucket(Bucket="data")
    put_all(node.s3, "healthy/")
    wait_full_width(node.ask, "healthy/", parity)
    ids = [drive["drive"] for drive in node.drives()]

    for drive in ids[:offline]:
        node.adminctl("drive", "offline", "--yes", drive)
    put_all(node.s3, "degraded/")
    for drive in ids[offline:parity]:
        node.adminctl("drive", "offline", "--yes", drive)
    check_all(node.s3, "healthy/")
    if offline == parity:
        check_all(node.s3, "degraded/")
        node.adminctl("drive", "offline", "--yes", ids[parity])
    with pytest.raises(ClientError) as refused:
        node.s3.put_object(Bucket="data", Key="refused", Body=b"x")
    assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503

    for drive in ids[: offline + 1]:
        node.adminctl("drive", "online", drive)
    wait_full_width(node.ask, "degraded/", parity)
    check_all(node.s3, "degraded/")


def test_a_replaced_drive_gets_the_parity_of_its_set(node):
    node.start({"HOLDFAST_PARITY": "1"}, "d{1...4}")
    node.s3.create_bucket(Bucket="data")
    put_all(node.s3, "")
    wait_full_width(node.ask, "", 1)
    lost = node.drives()[0]
    node.daemon.stop()
    shutil.rmtree(lost["path"])
    Path(lost["path"]).mkdir()
    wait_ready(node.spawn({}, "d{1...4}"), node.port)
    run(BIN / "adminctl", "--endpoint", node.url, "drive", "replace", lost["drive"], "--yes", env=LOGIN, check=False)
    until("the drive should be rebuilt", lambda: {it["state"] for it in node.drives()} == {"healthy"})
    wait_full_width(node.ask, "", 1)
    assert {path.read_bytes()[42] for path in node.folder.glob("d?/identity")} == {1}


@pytest.mark.parametrize(("first", "parity", "version"), [({MINIO: "EC:1"}, 1, 5), ({MINIO: "EC:2"}, 2, 2)])
def test_an_existing_pool_keeps_its_parity_whatever_the_settings_say(node, first, parity, version):
    node.start(first, "d{1...4}")
    assert json.loads((node.folder / "d1/layout").read_text())["version"] == version
    node.s3.create_bucket(Bucket="data")
    put_all(node.s3, "")
    for env, warning in [
        ({"HOLDFAST_PARITY": str(3 - parity)}, f"pool 0 keeps its parity of {parity}"),
        ({MINIO: "nonsense"}, "existing pools keep their parity"),
    ]:
        node.daemon.stop()
        node.start(env, "d{1...4}")
        assert node.daemon.output().count(warning) == 1
        assert node.parities() == [parity]
        check_all(node.s3, "")


@pytest.mark.parametrize(
    ("env", "volume", "cause"),
    [
        ({"HOLDFAST_PARITY": "5"}, "d{1...8}", "allow a parity from 1 to 4"),
        ({MINIO: "EC:0"}, "d{1...8}", "allow a parity from 1 to 4"),
        ({MINIO: "two"}, "d{1...8}", f"{MINIO}=two"),
        ({MINIO: "EC:2", "HOLDFAST_PARITY": "3"}, "d{1...8}", "conflicts"),
        ({MINIO: "EC:2"}, "d1", "a single drive has no parity"),
    ],
)
def test_an_invalid_parity_formats_nothing(node, env, volume, cause):
    assert node.spawn(env, volume).ended() != 0
    assert cause in node.daemon.output()
    assert not list(node.folder.glob("d*/*"))


def test_nodes_that_disagree_format_nothing(folder):
    ports = [free_port(), free_port()]
    volumes = [f"http://127.0.0.1:{port}{folder}/{port}/d{drive}" for port in ports for drive in (1, 2)]
    daemons = []
    try:
        for port, env in zip(ports, [{"HOLDFAST_PARITY": "1"}, {}], strict=True):
            (folder / str(port)).mkdir()
            options = ["--address", f"127.0.0.1:{port}", "--allow-root-disk"]
            daemons.append(Daemon(folder / str(port), *options, *volumes, env=LOGIN | SECRET | env))
        [ended, *_] = until("a node should exit", lambda: [it for it in daemons if it.process.poll()])
        assert "disagree on the parity of pool 0" in ended.output()
        assert "has parity 1 (HOLDFAST_PARITY=1)" in ended.output() and "has parity 2 (the default)" in ended.output()
    finally:
        for daemon in daemons:
            daemon.stop(signal.SIGKILL)
    assert not list(folder.glob("*/d?/identity"))


def test_a_pool_that_is_appended_to_the_volumes_gets_the_setting(node):
    node.start({"HOLDFAST_PARITY": "1"}, "a{1...4}")
    node.daemon.stop()
    node.start({"HOLDFAST_PARITY": "1,2"}, "a{1...4}", "b{1...6}")
    until("the pool should be added", lambda: node.parities() == [1, 2])


@costly
def test_pool_add_chooses_the_parity_and_objects_move_to_it(folder):
    cluster = Cluster(folder, 2, 2)
    try:
        cluster.s3().create_bucket(Bucket="data")
        put_all(cluster.s3(), "")
        volumes = cluster.start_pool(4, 1)
        add = ["pool", "add", *volumes, "--yes", "--parity"]
        assert "from 1 to 2" in cluster.adminctl(*add, 3, "--force", check=False).stderr
        assert "fewer drives may fail" in cluster.adminctl(*add, 1, check=False).stderr
        plan = cluster.adminctl(*add, 1, "--force", "--dry-run").stdout
        assert "3 + 1 drives" in plan and "survives the loss of 1 drive or 1 node" in plan
        assert not (cluster.drive(3, 1) / "identity").exists()
        cluster.adminctl(*add, 1, "--force")
        cluster.adminctl("pool", "decommission", 0, "--yes")
        until("the first pool should retire", lambda: cluster.ask("pool", "list")[0]["state"] == "retired")
        wait_full_width(lambda *args: cluster.ask(*args, node=3), "", 1)
        cluster.fault("kill-node", 6)
        check_all(cluster.s3(3), "")
        put_all(cluster.s3(3), "degraded/")
    finally:
        cluster.down()


@pytest.mark.parametrize(("drives", "parity"), [(8, 2), (10, 5)])
def test_salvage_needs_only_the_data_shards(folder, drives, parity):
    store = Store(folder / "store", drives, options=["--parity", str(parity)])
    with store.running() as s3:
        put_all(s3, "")
        wait_full_width(lambda *args: json.loads(store.adminctl("--json", *args)), "", parity)
    left = store.drives[parity:]
    for to in ("with-layout", "without-layout"):
        salvage = Salvage(left, folder / to)
        assert salvage.current() == BODIES, salvage.output
        assert set(salvage.statuses().values()) == {"ok"}, salvage.output
        for drive in left:
            for name in ("layout", "manifest/layout"):
                (drive / name).unlink(missing_ok=True)
