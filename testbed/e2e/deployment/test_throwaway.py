"""A server for tests starts without flags, while clusters and known disks stay protected
(INV-MEMBER-5)."""

import os
import signal

import pytest
from botocore.exceptions import ClientError
from containers import Container
from harness import client, costly, free_port, is_ready, run, until, wait_ready

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounts need root")
ENV = {"MINIO_ROOT_USER": "someuser", "MINIO_ROOT_PASSWORD": "somepassword"}
# Only its presence matters.
POD = {"KUBERNETES_SERVICE_HOST": "127.0.0.1"}
BODY = os.urandom(1 << 20)


class Machine(Container):
    """A root file system of the test's own, without a container's marker file."""

    def __init__(self, folder):
        super().__init__(folder)
        self.port = free_port()
        self.s3 = client(f"http://127.0.0.1:{self.port}", *ENV.values())
        self.make({})
        (self.root / ".dockerenv").unlink()

    def restart(self, *volumes, **env):
        if self.daemon:
            self.daemon.stop()
        options = ("--address", f"127.0.0.1:{self.port}", "--console-address", "off")
        return self.launch("server", *options, *volumes, env=ENV | env)

    def serve(self, *volumes, **env):
        wait_ready(self.restart(*volumes, **env), self.port)

    def expect_no_drive(self, reason):
        log = self.daemon.output
        until("the node should object", lambda: reason in log(), details=log)
        assert not is_ready(self.port) and not os.listdir(self.root / "data")


@pytest.fixture
def machine(folder):
    made = Machine(folder)
    yield made
    made.remove(signal.SIGKILL)


@pytest.mark.parametrize("stray", ["", ".lock", "session.lock"])
def test_one_directory_on_the_root_disk_only_warns_at_each_start(machine, stray):
    (machine.root / "data" / stray).touch()
    machine.serve("/data")
    machine.s3.create_bucket(Bucket="data")
    machine.s3.put_object(Bucket="data", Key="key", Body=BODY)
    machine.serve("/data")
    assert machine.s3.get_object(Bucket="data", Key="key")["Body"].read() == BODY
    assert machine.daemon.output().count("root file system; except for tests") == 2
    assert (machine.root / "data" / stray).exists()


def test_a_home_that_is_not_a_directory_is_ignored(machine):
    (machine.root / "file").touch()
    machine.serve("/data", HOME="/file")
    assert machine.s3.list_buckets()["Buckets"] == []


def test_one_directory_that_had_a_disk_waits_for_it(machine):
    machine.bind("/data", "tmpfs")
    machine.serve("/data")
    machine.daemon.stop()
    run("umount", machine.mounted.pop())
    machine.restart("/data")
    machine.expect_no_drive("where a drive used to be")


def test_the_only_drive_of_a_clusters_node_needs_a_disk(machine):
    volumes = [f"http://127.0.0.1:{port}/data/{port}" for port in (machine.port, free_port())]
    machine.restart(*volumes, HOLDFAST_CLUSTER_SECRET="ab" * 16)
    machine.expect_no_drive("--allow-root-disk")


def test_an_engines_volume_is_accepted_without_a_marker_file(machine):
    machine.bind("/data", "named")
    machine.serve("/data/d{1...2}")


def test_a_pod_gets_advice_for_pods_and_can_use_an_empty_dir(machine):
    machine.bind("/data", "./pods/1/volumes/kubernetes.io~empty-dir/data")
    assert machine.restart("/data/d{1...2}", **POD).ended() == 1
    machine.expect_no_drive("drives.allowRootDisk=true")
    run("mount", "-o", "remount,bind,ro", machine.root / "data")
    assert machine.restart("/data", **POD).ended() == 1
    machine.expect_no_drive("without `readOnly`")
    run("mount", "-o", "remount,bind,rw", machine.root / "data")
    machine.serve("/data", **POD)
    log = machine.daemon.output()
    assert "except for tests, use a PersistentVolume" in log
    assert not [it for it in ("fstab", "`-v ", "drive prepare", "remount", "ulimit") if it in log]


def test_a_new_empty_dir_replaces_the_previous_one(machine):
    volumes = ("--allow-root-disk", "/d{1...4}")
    for drive in range(1, 5):
        machine.bind(f"/d{drive}", f"./pods/1/kubernetes.io~empty-dir/d{drive}")
    machine.serve(*volumes, **POD)
    machine.daemon.stop()
    run("umount", machine.mounted.pop())
    machine.bind("/d4", "./pods/2/kubernetes.io~empty-dir/d4")
    machine.serve(*volumes, **POD)
    identity = machine.root / "d4/identity"
    until("a new drive should be created", identity.exists, details=machine.daemon.output)


@costly
@pytest.mark.parametrize(("mib", "size"), [(32, 1 << 20), (32, 60_000), (100, 1 << 20)])
def test_a_small_tmpfs_stores_objects_and_recovers_from_being_full(machine, mib, size):
    machine.mount("-t", "tmpfs", "-o", f"size={mib}m", "small", machine.root / "data")
    machine.serve("/data")
    s3 = machine.s3
    s3.create_bucket(Bucket="data")

    def put(key):
        try:
            return s3.put_object(Bucket="data", Key=key, Body=BODY[:size])
        except ClientError as error:
            assert "no space" in str(error)
            return None

    keys = []
    while put(key := str(len(keys))):
        keys.append(key)
    assert len(keys) * size > (mib << 20) / 3
    machine.serve("/data")
    assert s3.get_object(Bucket="data", Key=keys[-1])["Body"].read() == BODY[:size]
    s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": key} for key in keys]})
    until("deletes should free space", lambda: put("again"), 180)
