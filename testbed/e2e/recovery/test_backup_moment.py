"""A backup that `adminctl backup finish` accepts is one moment in time (INV-BACKUP-2)."""

import itertools
import json
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from harness import BIN, Daemon, client, costly, free_port, run, until, wait_ready
from support.backups import ROOT, SECRETS, SETTINGS, Nodes, keys_of
from support.backups import form as form


@pytest.fixture
def start_gateway(folder):
    started = []

    def start(nodes, binary=BIN / "holdfastd"):
        port = free_port()
        arguments = ["gateway", "--address", f"127.0.0.1:{port}", "--nodes", *map(nodes.url, nodes.all)]
        started.append(gateway := Daemon(folder, *arguments, env=SECRETS | SETTINGS, binary=binary))
        wait_ready(gateway, port)
        return gateway, client(f"http://127.0.0.1:{port}", *ROOT)

    yield start
    for gateway in started:
        gateway.stop(signal.SIGKILL)


def succeed(nodes, *words):
    done = nodes.admin(*words)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def refusal_of_finish(nodes):
    done = nodes.admin("backup", "finish")
    assert done.returncode == 1, done.stdout
    assert "--hold" in done.stderr
    return done.stderr


def codes_of(nodes):
    return {it["code"] for it in json.loads(nodes.admin("--json", "status", "problems").stdout)}


def wait_until_ended(nodes):
    """Asks twice, because a node leaves the backup out of its report if reading it takes too long."""
    until("the backup should end itself", lambda: "backup-unfinished" not in codes_of(nodes) | codes_of(nodes))


@pytest.fixture
def mirrored(form, folder, request):
    """A single node, and its mirror."""
    mirror = Nodes(folder / "mirror", 1, 1)
    request.addfinalizer(lambda: mirror.stop(how=signal.SIGKILL))
    mirror.start()
    mirror.wait_healthy()
    mirror.s3().create_bucket(Bucket="data")
    nodes = form(1, 1)
    keys = {"DESTINATION_ACCESS_KEY": ROOT[0], "DESTINATION_SECRET_KEY": ROOT[1]}
    command = ["--endpoint", nodes.url(0), "replicate", "mirror", "data", f"{mirror.url(0)}/data"]
    run(BIN / "adminctl", *command, env=os.environ | SECRETS | keys)
    return nodes, mirror


def restart(nodes):
    nodes.stop()
    nodes.start()
    nodes.wait_healthy()


def test_a_void_backup_ends_itself_and_a_restart_then_replicates(mirrored):
    """A forgotten hold used to pause replication at the next restart."""
    nodes, mirror = mirrored
    succeed(nodes, "backup", "start", "--hold", "3s")
    nodes.put("after-hold", 10)
    wait_until_ended(nodes)
    restart(nodes)
    nodes.put("after-restart", 10)
    until("it should replicate", lambda: keys_of(mirror.s3()) == ["after-hold", "after-restart"])
    assert "after the hold of writes had ended" in refusal_of_finish(nodes)


@pytest.mark.long("waits for a minute after the hold")
def test_an_expired_hold_ends_its_backup_although_nothing_is_written(mirrored):
    nodes, mirror = mirrored
    succeed(nodes, "backup", "start", "--hold", "3s")
    until("the backup should end", lambda: "backup-unfinished" not in codes_of(nodes) | codes_of(nodes), seconds=120)
    restart(nodes)
    nodes.put("after-restart", 10)
    until("it should replicate", lambda: keys_of(mirror.s3()) == ["after-restart"])
    assert "within a minute after its hold" in refusal_of_finish(nodes)


def test_a_copy_does_not_end_its_void_backup(mirrored):
    """INV-BACKUP-4. Drives that were copied under a hold look like these, and the first write makes the backup void."""
    nodes, mirror = mirrored
    succeed(nodes, "backup", "start", "--hold", "5s")
    restart(nodes)
    nodes.put("drill", 10)

    def last_check():
        [report] = nodes.ask("status", "workers")
        return next(it["last_success_micros"] for it in report["workers"] if it["name"] == "backup-check")

    for _ in range(2):
        before = last_check()
        until("the worker should run", lambda before=before: last_check() != before)
    until("replication should stay paused", lambda: {"backup-unfinished", "replication-paused"} <= codes_of(nodes))
    assert keys_of(mirror.s3()) == []


@costly
def test_a_delete_is_remembered_after_its_gateway_and_all_nodes_were_killed(form, start_gateway):
    """The gateway is suspended during the start, so nothing can tell it about the backup."""
    nodes = form(3, 1)
    gateway, s3 = start_gateway(nodes)
    s3.put_object(Bucket="data", Key="staging", Body=b"x")
    gateway.process.send_signal(signal.SIGSTOP)
    succeed(nodes, "backup", "start")
    gateway.process.send_signal(signal.SIGCONT)
    s3.delete_object(Bucket="data", Key="staging")
    gateway.stop(signal.SIGKILL)
    nodes.stop(how=signal.SIGKILL)
    nodes.start()
    nodes.wait_healthy()
    wait_until_ended(nodes)
    extension = nodes.admin("backup", "start", "--limit", "48h")
    assert extension.returncode == 1 and '"staging" was deleted' in extension.stderr
    assert "no backup is in progress" in refusal_of_finish(nodes)


@costly
def test_new_objects_and_restarts_do_not_spoil_a_backup(form):
    nodes = form(3, 1)
    nodes.s3().create_bucket(Bucket="versioned")
    nodes.s3().put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    nodes.put("key", 10, "versioned")
    succeed(nodes, "user", "add", "alice")
    is_done = threading.Event()

    def ingest(s3):
        for number in itertools.takewhile(lambda _: not is_done.is_set(), itertools.count()):
            s3.put_object(Bucket="data", Key=f"new-{number}", Body=b"x")

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(ingest, nodes.s3())
        try:
            succeed(nodes, "backup", "start")
        finally:
            is_done.set()
        writer.result()
    assert "`adminctl backup finish` ends it" in nodes.admin("status").stdout
    nodes.back_up(1)
    nodes.put("large", 400_000)
    nodes.put_parts("parts")
    nodes.put("other", 10, "versioned")
    nodes.s3(1).delete_object(Bucket="data", Key="absent")
    nodes.s3(1).create_bucket(Bucket="later")
    succeed(nodes, "backup", "finish")


def test_each_kind_of_change_spoils_a_backup(form):
    nodes = form(1, 1)
    s3 = nodes.s3()
    s3.create_bucket(Bucket="versioned")
    s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    s3.create_bucket(Bucket="empty")
    nodes.put("key", 10)
    nodes.put("key", 10, "versioned")
    succeed(nodes, "user", "add", "alice")
    changes = {
        '"key" was overwritten': lambda: nodes.put_parts("key"),
        'object "key" was overwritten': lambda: nodes.put("key", 10, "versioned"),
        '"key" was deleted': lambda: s3.delete_object(Bucket="versioned", Key="key"),
        "the bucket empty was": lambda: s3.delete_bucket(Bucket="empty"),
        "a user, group or policy was changed": lambda: succeed(nodes, "user", "disable", "alice"),
    }
    for reason, change in changes.items():
        succeed(nodes, "backup", "start")
        change()
        assert reason in refusal_of_finish(nodes)


def test_a_replaced_drive_spoils_a_backup(form):
    nodes = form(1, 4)
    succeed(nodes, "backup", "start")
    succeed(nodes, "drive", "replace", "--yes", nodes.data(0) / "3")
    wait_until_ended(nodes)
    assert "a drive was replaced" in refusal_of_finish(nodes)


def test_snapshots_under_a_hold_restore_every_renamed_object(form, start_gateway):
    """Clients rename objects all the time, and each node's snapshot is taken at another time."""
    nodes = form(4, 1)
    _, through_gateway = start_gateway(nodes)
    clients = [through_gateway, nodes.s3(1), nodes.s3(2)]
    bodies = [nodes.put(f"{number}/0", 100_000)[f"{number}/0"] for number in range(len(clients))]
    nodes.put("fixed", 100_000)
    is_done = threading.Event()

    def rename(number):
        for step in itertools.takewhile(lambda _: not is_done.is_set(), itertools.count()):
            clients[number].copy_object(Bucket="data", Key=f"{number}/{step + 1}", CopySource=f"data/{number}/{step}")
            clients[number].delete_object(Bucket="data", Key=f"{number}/{step}")

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(rename, number) for number in range(len(clients))]
        try:
            assert "writes are held" in succeed(nodes, "backup", "start", "--hold", "2m")
            held = keys_of(nodes.s3())
            assert "holds all writes" in nodes.admin("status").stdout
            for node in nodes.all:
                nodes.running[node].process.send_signal(signal.SIGSTOP)
                os.waitpid(nodes.running[node].process.pid, os.WUNTRACED)
                run("cp", "-a", "--sparse=always", nodes.data(node), nodes.folder / f"backup{node}")
                nodes.running[node].process.send_signal(signal.SIGCONT)
                assert len(through_gateway.get_object(Bucket="data", Key="fixed")["Body"].read()) == 100_000
            assert keys_of(through_gateway) == held
            succeed(nodes, "backup", "finish")
            until("writes should continue", lambda: set(keys_of(nodes.s3())) & set(held) == {"fixed"})
        finally:
            is_done.set()
        for writer in writers:
            writer.result()
    nodes.stop()
    nodes.restore()
    nodes.start()
    assert nodes.accept("--restored") == {}
    assert keys_of(nodes.s3()) == held
    for key in set(held) - {"fixed"}:
        assert nodes.s3().get_object(Bucket="data", Key=key)["Body"].read() == bodies[int(key[0])]
    # The restored hold has minutes left, and must not delay this.
    nodes.put("afterwards", 10)


def test_a_hold_ends_by_itself_and_then_only_an_unchanged_cluster_is_accepted(form):
    nodes = form(1, 1)
    assert "5 minutes" in nodes.admin("backup", "start", "--hold", "1h").stderr
    succeed(nodes, "backup", "start", "--hold", "3s")
    until("the hold should end", lambda: "a backup is in progress" in nodes.admin("status").stdout)
    succeed(nodes, "backup", "finish")
    succeed(nodes, "backup", "start", "--hold", "3s")
    nodes.put("new", 10)
    assert "after the hold of writes had ended" in refusal_of_finish(nodes)


def test_a_hold_outlasts_a_restart(form):
    nodes = form(1, 1)
    succeed(nodes, "backup", "start", "--hold", "2m")
    nodes.stop(how=signal.SIGKILL)
    nodes.start()
    nodes.wait_healthy()
    with ThreadPoolExecutor() as pool:
        writes = [pool.submit(nodes.put, "key", 400_000), pool.submit(succeed, nodes, "user", "add", "bob")]
        assert not wait(writes, timeout=2).done
        assert keys_of(nodes.s3()) == []
        succeed(nodes, "backup", "finish")
        for write in writes:
            write.result()


def test_a_backup_restores_without_an_error_after_its_time_limit(form):
    nodes = form(1, 4)
    expected = nodes.put("kept", 100_000)
    succeed(nodes, "backup", "start", "--limit", "1s")
    nodes.back_up(0)
    assert "reached its time limit" in refusal_of_finish(nodes)
    nodes.stop()
    nodes.restore()
    nodes.start()
    nodes.accept("--restored")
    assert "backup finish" not in nodes.admin("status").stdout
    assert "was restored" in succeed(nodes, "backup", "finish")
    assert "no backup is in progress" in refusal_of_finish(nodes)
    nodes.assert_contents(expected)
