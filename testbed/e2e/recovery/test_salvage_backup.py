"""`holdfastd salvage` on the copies of a backup (INV-SALVAGE-2)."""

import contextlib
import itertools
import os
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError
from harness import costly, run, until
from support.backups import Nodes
from support.salvaging import INCOMPLETE, Salvage


@pytest.fixture(scope="module")
def copies(tmp_path_factory):
    """Two backups of 4 nodes with 4 drives. Objects are added during `added`, and changed during `changed`."""
    nodes = Nodes(tmp_path_factory.mktemp("copies"), 4, 4)

    def back_up(name, meanwhile):
        nodes.ask("backup", "start")
        for node in nodes.all:
            nodes.back_up(node)
            (nodes.folder / f"backup{node}").rename(nodes.folder / f"{name}{node}")
            meanwhile(node)
        nodes.admin("backup", "finish")

    def add(node):
        bodies.update(nodes.put(f"after-{node}", 1000))
        if node == 2:
            bodies.update(nodes.put_parts("after-parts"))

    def change(node):
        if node == 2:
            nodes.put("small", 100)
            nodes.s3().copy_object(Bucket="data", Key="renamed", CopySource="data/large")
            nodes.s3().delete_object(Bucket="data", Key="large")

    try:
        nodes.start()
        nodes.wait_healthy()
        nodes.s3().create_bucket(Bucket="data")
        bodies = nodes.put("small", 100) | nodes.put("large", 2 << 20) | nodes.put_parts("parts")
        # A write that left out a slow node needs fewer shards, and the backup would pause its re-encoding.
        until("it should need 12 shards", lambda: nodes.ask("object", "locate", "data", "large")["data_shards"] == 12)
        back_up("added", add)
        back_up("changed", change)
    finally:
        nodes.stop(how=signal.SIGKILL)
    yield nodes.folder, bodies
    shutil.rmtree(nodes.folder)


def drives_in(folder, *names):
    return [drive for name in names for drive in sorted((folder / name).glob("[0-9]"))]


@costly
def test_a_backup_during_which_objects_were_added_is_intact(copies, folder):
    root, bodies = copies
    result = Salvage(drives_in(root, "added0", "added1", "added2", "added3"), folder / "out")
    assert result.code == 0, result.output
    # Whether half of the copies are enough depends on the encoding.
    late = {line["key"] for line in result.lines if line["status"] == "after-backup"}
    assert {"after-2", "after-parts"} <= late <= {"after-1", "after-2", "after-parts"}
    assert result.current() == {key: body for key, body in bodies.items() if key not in {*late, "after-3"}}


def test_a_backup_with_too_few_shards_is_not_intact(copies, folder):
    root, _ = copies
    result = Salvage(drives_in(root, "added0", "added1", "added3")[1:], folder / "out")
    assert result.code == INCOMPLETE and result.statuses()["large"] == "lost", result.output


def test_overwrites_and_deletes_between_the_copies_are_reported(copies, folder):
    root, _ = copies
    result = Salvage(drives_in(root, "changed0", "changed1", "changed2", "changed3"), folder / "out")
    assert {line.get("key") for line in result.problems} == {"small", "large"}, result.output


def test_copies_of_different_times_are_not_one_backup(copies, folder):
    root, _ = copies
    for name, later in [("mixed", "changed3"), ("live", "node3/data")]:
        result = Salvage(drives_in(root, "added0", "added1", "added2", later), folder / name)
        assert result.code == INCOMPLETE and result.statuses()["after-2"] == "lost", result.output


@costly
@pytest.mark.parametrize("groups", [[[0, 1, 2, 3]], [[0], [1], [2], [3]]], ids=["together", "one-by-one"])
def test_snapshots_with_writes_in_flight_are_intact(folder, groups):
    """Nodes are frozen while they are copied, and clients keep adding objects."""
    nodes = Nodes(folder, 4, 2)
    acknowledged = []
    is_done = threading.Event()

    def write(writer):
        s3 = nodes.s3(writer % 4)
        for number in itertools.takewhile(lambda _: not is_done.is_set(), itertools.count()):
            key = f"{writer}-{number}"
            with contextlib.suppress(ClientError):
                s3.put_object(Bucket="data", Key=key, Body=key.encode() * (10 if writer % 2 else 100_000))
                acknowledged.append(key)

    def wait_for_writes():
        count = len(acknowledged)
        until("writes should succeed", lambda: len(acknowledged) > count + 8)
        return set(acknowledged)

    with ThreadPoolExecutor(4) as writers:
        try:
            nodes.start()
            nodes.wait_healthy()
            nodes.s3().create_bucket(Bucket="data")
            nodes.ask("backup", "start")
            writers.map(write, range(4))
            before = wait_for_writes()
            for group in groups:
                for node in group:
                    nodes.running[node].process.send_signal(signal.SIGSTOP)
                for node in group:
                    os.waitpid(nodes.running[node].process.pid, os.WUNTRACED)
                    run("cp", "-a", "--sparse=always", nodes.data(node), folder / f"copy{node}")
                for node in group:
                    nodes.running[node].process.send_signal(signal.SIGCONT)
                wait_for_writes()
        finally:
            is_done.set()
            nodes.stop(how=signal.SIGKILL)
    result = Salvage(drives_in(folder, "copy0", "copy1", "copy2", "copy3"), folder / "out")
    assert result.code == 0 and before <= set(result.current()), result.output


@costly
def test_a_backup_of_several_erasure_sets_is_intact(folder):
    """Only the first set stores the record of the backup."""
    nodes = Nodes(folder, 3, 6)
    try:
        nodes.start()
        nodes.wait_healthy()
        nodes.s3().create_bucket(Bucket="data")
        bodies = {key: body for n in range(10) for key, body in nodes.put(f"key{n}", 30_000).items()}
        assert len(nodes.ask("set", "list")) > 1
        nodes.ask("backup", "start")
        for node in nodes.all:
            nodes.back_up(node)
    finally:
        nodes.stop(how=signal.SIGKILL)
    result = Salvage(drives_in(folder, "backup0", "backup1", "backup2"), folder / "out")
    assert (result.code, result.current()) == (0, bodies), result.output
