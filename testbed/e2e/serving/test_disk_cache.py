"""A gateway's cache on its own disk: restarts, damage, a disk that is full, slow or missing, and expiry."""

import base64
import contextlib
import json
import os
import random
import shutil
import signal

import pytest
from botocore.exceptions import ClientError
from harness import BIN, costly, free_port, run, shared, until
from support.cache_gateway import Gateway, put, put_parts
from support.units import MIB


@pytest.fixture(scope="module")
def nodes():
    key = "root:" + base64.b64encode(os.urandom(32)).decode()
    with shared(2, 2, env={"HOLDFAST_KMS_KEY": key}) as cluster:
        cluster.pause_reencoding()
        cluster.s3(1).create_bucket(Bucket="models")
        yield cluster


def test_a_model_is_served_from_disk_after_kill_9(nodes, start, folder):
    model = put_parts(nodes.s3(1), "model", [os.urandom(size) for size in (20 * MIB, 20 * MIB, 8 * MIB + 5)])
    first = Gateway(nodes, start, folder / "cache", "1GiB").healthy()
    assert first.load("model", model) >= len(model)
    first.daemon.stop(signal.SIGKILL)
    second = Gateway(nodes, start, folder / "cache", "1GiB").healthy()
    assert second.load("model", model, step=5_000_000) < len(model) / 100
    assert second.metric("disk_cache_hit_bytes_total") >= len(model)
    hits = second.metric("disk_cache_hit_bytes_total")
    assert second.get("model", Range="bytes=5-9") == model[5:10]
    assert second.metric("disk_cache_hit_bytes_total") > hits


@costly
def test_a_scan_evicts_no_model_and_a_second_load_is_cached(nodes, start, folder):
    gateway = Gateway(nodes, start, folder / "cache", "24MiB").healthy()
    model = put(nodes, "kept", 12 * MIB)
    gateway.load("kept", model)
    for number in range(8):
        gateway.load(f"data{number}", put(nodes, f"data{number}", 5 * MIB), step=700_001)
    assert gateway.metric("disk_cache_evicted_bytes_total") == 0
    assert gateway.load("kept", model) < MIB
    new = put(nodes, "new", 6 * MIB)
    assert [gateway.load("new", new, step=len(new)) < MIB for _ in range(3)] == [False, False, True]
    assert gateway.load("kept", model) < MIB


def test_a_full_cache_keeps_a_first_load_in_place_of_idle_data(nodes, start, folder):
    gateway = Gateway(nodes, start, folder / "cache", "16MiB").healthy()
    gateway.load("idle", put(nodes, "idle", 14 * MIB))
    gateway.daemon.stop()
    for path in gateway.files():
        os.utime(path, (path.stat().st_mtime - 3600,) * 2)
    gateway = Gateway(nodes, start, folder / "cache", "16MiB").healthy()
    new = put(nodes, "first", 10 * MIB)
    assert [gateway.load("first", new) < MIB for _ in range(2)] == [False, True]


def test_a_fifth_of_the_disk_stays_free_also_when_others_fill_it(nodes, start, folder):
    disk = folder / "disk"
    disk.mkdir()
    if run("mount", "-t", "tmpfs", "-o", "size=40m", "tmpfs", disk, check=False).returncode:
        pytest.skip("mounting is not permitted")
    try:
        gateway = Gateway(nodes, start, disk / "cache", "1GiB", HOLDFAST_CACHE_MIN_FREE="")
        until("it should open", lambda: gateway.metric("disk_cache_capacity_bytes") <= 32 * MIB)
        gateway.load("large", put(nodes, "large", 40 * MIB))
        assert 8 * MIB <= shutil.disk_usage(disk).free < 10 * MIB
        (disk / "other").write_bytes(bytes(7 * MIB))
        until("the cache should shrink", lambda: shutil.disk_usage(disk).free >= 8 * MIB)
        assert gateway.files()
    finally:
        run("umount", "--lazy", disk)


def test_encrypted_objects_stay_encrypted_and_deleted_ones_expire(nodes, start, folder):
    gateway = Gateway(nodes, start, folder / "cache", "64MiB").healthy()
    secret = put(nodes, "secret", 2 * MIB, ServerSideEncryption="AES256")
    plain = put(nodes, "plain", 2 * MIB)
    for key, body in [("secret", secret), ("plain", plain)]:
        gateway.load(key, body)
        assert gateway.load(key, body) < MIB
        nodes.s3(1).delete_object(Bucket="models", Key=key)
    stored = b"".join(path.read_bytes() for path in gateway.files())
    assert plain[1000:1064] in stored
    assert secret[1000:1064] not in stored
    assert all(path.stat().st_mode & 0o077 == 0 for path in gateway.files())
    other = gateway.files()[0].with_name("notes.txt")
    other.write_text("mine")
    gateway.daemon.stop()
    gateway = Gateway(nodes, start, folder / "cache", "64MiB", HOLDFAST_CACHE_EXPIRY="1s")
    until("the files should expire", lambda: not gateway.files())
    assert other.exists()


def damage(chance, files):
    """Damages one file, unless the gateway deletes it first or the disk is full."""
    path = chance.choice(files)
    with contextlib.suppress(OSError), path.open("r+b") as file:
        file.seek(chance.randrange(path.stat().st_size + 1))
        match chance.randrange(4):
            case 0:
                file.write(chance.randbytes(chance.choice([1, 5000])))
            case 1:
                file.truncate()
            case 2:
                path.unlink()
            case 3:
                file.seek(0)
                file.write(chance.choice(files).read_bytes())


@costly
@pytest.mark.parametrize(("seed", "memory"), [(1, "off"), (2, "4MiB")])
def test_seeded_changes_behind_the_cache_cause_no_wrong_byte_or_error(nodes, start, folder, seed, memory):
    """INV-CACHE-1, INV-CACHE-3: objects are overwritten and deleted at a node, while the cache's files are damaged,
    its disk is filled, and the gateway is killed."""
    disk = folder / "disk"
    disk.mkdir()
    if run("mount", "-t", "tmpfs", "-o", "size=24m", "tmpfs", disk, check=False).returncode:
        pytest.skip("mounting is not permitted")
    try:
        run_seed(
            random.Random(seed),
            nodes.s3(2),
            lambda: Gateway(nodes, start, disk / "cache", "16MiB", HOLDFAST_READ_CACHE=memory),
            f"seed{seed}-",
        )
    finally:
        run("umount", "--lazy", disk)


def fill_disk(path):
    with path.open("ab", buffering=0) as file, pytest.raises(OSError, match="No space"):
        file.writelines([bytes(MIB)] * 26)


def run_seed(chance, writer, start_gateway, prefix):
    gateway = start_gateway().healthy()
    filler = gateway.directory.with_name("filler")
    objects = {}
    hits = errors = 0
    for step in range(1, 301):
        key = prefix + str(chance.randrange(8))
        action = chance.random()
        if action < 0.1:
            objects[key] = chance.randbytes(chance.randrange(1, 5 * MIB))
            options = chance.choice([{}, {"ServerSideEncryption": "AES256"}])
            writer.put_object(Bucket="models", Key=key, Body=objects[key], **options)
        elif action < 0.13:
            writer.delete_object(Bucket="models", Key=key)
            objects.pop(key, None)
        elif action < 0.3 and (files := gateway.files()):
            damage(chance, files)
        elif key not in objects:
            with pytest.raises(ClientError, match="NoSuchKey"):
                gateway.get(key)
        else:
            body = objects[key]
            first, last = sorted(chance.randrange(len(body)) for _ in range(2))
            assert gateway.get(key, Range=f"bytes={first}-{last}") == body[first : last + 1], step
            assert gateway.get(key) == body, step
        if step % 100 == 70:
            fill_disk(filler)
        if step % 100 == 90:
            filler.unlink()
        if step % 100 == 0:
            hits += gateway.metric("disk_cache_hit_bytes_total")
            errors += gateway.metric("disk_cache_errors_total")
            gateway.daemon.stop(signal.SIGKILL)
            gateway = start_gateway()
    assert hits > 16 * MIB
    assert errors > 0
    gateway.healthy()

    def stays_full():
        """The gateway may still be deleting files that the killed one left beyond the cache's size."""
        fill_disk(filler)
        return gateway.metric("disk_cache_capacity_bytes") < 16 * MIB

    until("the cache should shrink", stays_full)
    gateway.wait_for_problem("the disk is too full for")


@costly
def test_a_missing_or_shared_directory_is_reported_and_retried(nodes, start, folder):
    body = put(nodes, "shared", 2 * MIB)
    first = Gateway(nodes, start, folder / "disk/cache", "64MiB")
    first.wait_for_problem("No such file or directory")
    first.load("shared", body)

    def problems():
        command = [BIN / "adminctl", "--endpoint", first.url, "--json", "status", "problems"]
        return json.dumps(json.loads(run(*command, env=os.environ | nodes.login, check=False).stdout))

    until("status should report it", lambda: "check HOLDFAST_CACHE_DIR" in problems(), details=problems)
    (folder / "disk").mkdir()
    first.healthy().load("shared", body)
    second = Gateway(nodes, start, folder / "disk/cache", "64MiB")
    second.wait_for_problem("another process uses it")
    assert second.load("shared", body) > MIB
    first.daemon.stop()
    assert second.healthy().load("shared", body) < MIB
    # It is moved first, because the gateway would recreate its lock file during the deletion.
    shutil.rmtree((folder / "disk/cache/holdfast-cache").rename(folder / "removed"))
    second.load("shared", body)
    until("it should start again", lambda: second.load("shared", body) < MIB)


def test_a_hung_disk_fails_no_get_and_does_not_block_a_stop(nodes, start, folder):
    """Opening a FIFO blocks as a hung disk does."""
    body = put(nodes, "hung", 12 * MIB)
    gateway = Gateway(nodes, start, folder / "cache", "64MiB").healthy()
    gateway.load("hung", body)
    for path in gateway.files():
        path.unlink()
        os.mkfifo(path)
    assert gateway.get("hung") == body
    gateway.wait_for_problem("reads are too slow")
    gateway.daemon.stop()
    assert gateway.daemon.ended() == 0


@pytest.mark.parametrize(
    ("role", "env", "message"),
    [
        ("gateway", {"HOLDFAST_CACHE_SIZE": ""}, "only one of"),
        ("gateway", {"HOLDFAST_CACHE_SIZE": "500"}, "at least 1MiB"),
        ("gateway", {"HOLDFAST_CACHE_EXPIRY": "7"}, "a duration with a unit"),
        ("gateway", {"HOLDFAST_CACHE_MIN_FREE": "20GiB"}, "a percentage"),
        ("server", {}, "only for a gateway"),
    ],
)
def test_invalid_settings_are_refused(nodes, start, role, env, message):
    cache = {"HOLDFAST_CACHE_DIR": "cache", "HOLDFAST_CACHE_SIZE": "1GiB"}
    options = ["--nodes", *nodes.endpoints] if role == "gateway" else []
    daemon = start(role, "--address", f"127.0.0.1:{free_port()}", *options, env=nodes.facts["env"] | cache | env)
    assert daemon.ended() != 0
    assert message in daemon.output()
